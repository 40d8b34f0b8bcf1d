//! Payers who act late, services that are away for hours, refunds that take days.

use super::*;
use crate::input::{AdminCommand, AdminInput, Input};
use crate::output::Alarm;
use crate::record::Records;
use protocol::channel::ChannelStatus;
use protocol::code::{OrderState, RefundState};
use protocol::id::ShortText;
use protocol::message::kind;

const HOUR: u64 = 3600 * SECOND;

/// The defaults of the configuration.
fn as_shipped(number: u16) -> ChannelConfig {
    let mut c = channel(number);
    c.query_plan_us = [1, 2, 4, 8, 15, 30, 60, 300].map(|s| s * SECOND).to_vec();
    c.reverse_after_us = 30 * SECOND;
    c
}

/// The configuration that `payswitch init` writes.
fn as_init(number: u16) -> ChannelConfig {
    let mut c = as_shipped(number);
    (c.reply_timeout_us, c.first_query_after_us, c.max_msg_life_us) = (SECOND, SECOND / 10, 0);
    let plan = [200, 400, 800, 1500, 3000, 6000, 15000, 60000];
    c.query_plan_us = plan.map(|ms| ms * 1000).to_vec();
    c
}

fn refresh(world: &mut World) {
    let mut input = world.order_input("a", kind::QUERY);
    input.refresh = true;
    world.give(Input::Query(input));
    world.settle();
}

/// An honest channel whose payer pays at `paid_at` (s), while the merchant asks for
/// news every second until `refresh_until`. Returns when the payment ended.
fn payer_pays(world: &mut World, paid_at: u64, refresh_until: u64) -> u64 {
    let mut reversed = false;
    for second in 1..=1200 {
        world.pass(SECOND);
        if second <= refresh_until {
            refresh(world);
        }
        for send in std::mem::take(&mut world.out.sends) {
            reversed |= send.operation.operation == Operation::Reverse;
            let status = match reversed {
                true => ChannelStatus::Reversed,
                false if second >= paid_at => ChannelStatus::Success,
                false => ChannelStatus::Pending,
            };
            world.answer(&send, status);
        }
        if world.view("a").state.is_final() {
            return second;
        }
    }
    panic!("still {:?}", world.view("a").state);
}

fn waits_for_payer(expire_s: u64, channel: ChannelConfig) -> World {
    let mut world = World::with(config(vec![channel]));
    let mut pay = world.pay_input("a", 100);
    pay.time_expire_ms = (world.now.wall_us + expire_s * SECOND) / 1000;
    world.give(Input::Pay(pay));
    world.settle();
    let send = world.sent(Operation::Charge);
    world.answer(&send, ChannelStatus::Pending);
    assert_eq!(world.view("a").state, OrderState::WaitPayer);
    world
}

/// The names of all records in the log.
fn names(world: &World) -> Vec<&'static str> {
    let blocks = world.log.iter().flat_map(|block| Records::new(block).expect("whole"));
    blocks.map(|stamped| stamped.expect("sound").record.name()).collect()
}

/// The channel cannot be reached for so long.
fn away(world: &mut World, micros: u64) {
    world.give(Input::LinkLost { channel: 1 });
    world.give(Input::ChannelUp { channel: 1, up: false });
    world.settle();
    world.pass(micros);
    world.out.sends.clear();
    world.give(Input::ChannelUp { channel: 1, up: true });
    world.settle();
}

#[test]
fn c10_who_pays_before_the_expiry_has_paid() {
    for (channel, paid_at) in
        [(as_shipped(1), 150), (as_init(1), 280), (as_init(1), 300), (as_shipped(1), 299)]
    {
        let mut world = waits_for_payer(300, channel);
        payer_pays(&mut world, paid_at, 0);
        assert_eq!(world.view("a").state, OrderState::Paid, "at {paid_at} s");
    }
}

#[test]
fn c10_a_last_question_without_answer_is_repeated_within_seconds() {
    let mut world = waits_for_payer(300, as_shipped(1));
    for _ in 0..299 {
        world.pass(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            world.answer(&send, ChannelStatus::Pending);
        }
    }
    world.pass(SECOND);
    world.sent(Operation::Query);
    let mut asked_again = None;
    for second in 1..=30 {
        world.pass(SECOND);
        if asked_again.is_none() && !world.out.sends.is_empty() {
            asked_again = Some(second);
            let again = world.sent(Operation::Query);
            world.answer(&again, ChannelStatus::Success);
        }
    }
    assert!(asked_again.is_some_and(|seconds| seconds <= 6), "{asked_again:?}");
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn c10_who_never_pays_is_reversed_once_the_channel_was_asked_behind_the_expiry() {
    let mut world = waits_for_payer(300, as_shipped(1));
    for _ in 0..299 {
        world.pass(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            world.answer(&send, ChannelStatus::Pending);
        }
    }
    world.pass(SECOND);
    let last = world.sent(Operation::Query);
    world.nothing_sent();
    world.answer(&last, ChannelStatus::Pending);
    let reverse = world.sent(Operation::Reverse);
    world.answer(&reverse, ChannelStatus::Reversed);
    assert_eq!(world.view("a").state, OrderState::Closed);
}

/// Silence at the expiry does not tell whether the payer has paid.
#[test]
fn c10_a_channel_that_is_silent_at_the_expiry_is_asked_until_it_answers() {
    let mut world = waits_for_payer(300, as_shipped(1));
    world.pass(600 * SECOND);
    assert!(world.out.sends.iter().all(|send| send.operation.operation == Operation::Query));
    let query = world.out.sends.pop().expect("asked");
    world.answer(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn c11_paid_is_known_within_half_a_minute() {
    let mut world = waits_for_payer(3600, as_shipped(1));
    let known = payer_pays(&mut world, 125, 0);
    assert_eq!(world.view("a").state, OrderState::Paid);
    assert!(known < 125 + 30, "paid at 125 s, known at {known} s");
}

#[test]
fn c11_a_refresh_takes_no_step_of_the_plan() {
    let mut world = waits_for_payer(300, as_shipped(1));
    payer_pays(&mut world, 20, 10);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

/// A till asks ten times for news, then stops.
#[test]
fn c11_a_refresh_puts_no_reversal_off() {
    for refreshes in [0, 10] {
        let mut world = World::with(config(vec![as_shipped(1)]));
        let charge = world.charged("a", 100);
        world.evidence(charge.operation, Evidence::Lost);
        let mut reversed_at = None;
        for second in 1..=900 {
            world.pass(SECOND);
            if second <= refreshes {
                refresh(&mut world);
            }
            for send in std::mem::take(&mut world.out.sends) {
                if send.operation.operation == Operation::Reverse {
                    reversed_at.get_or_insert(second);
                }
                world.answer(&send, ChannelStatus::Unavailable);
            }
        }
        assert!(reversed_at.is_some_and(|at| at <= 65), "{refreshes} refreshes: {reversed_at:?}");
    }
}

/// The first answer is lost with the old leader; the payer needs 45 s of ten minutes.
#[test]
fn c7_a_takeover_does_not_take_the_payers_time_away() {
    let mut world = World::with(config(vec![as_shipped(1)]));
    world.charged("a", 100);
    world.crash_at(world.log.len());
    payer_pays(&mut world, 45, 0);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

/// `init` waits one second for the first answer. This one takes 1.2 s.
#[test]
fn c3_a_first_answer_that_is_late_does_not_take_the_payers_time_away() {
    let mut world = World::with(config(vec![as_init(1)]));
    let charge = world.charged("a", 100);
    world.pass(1_200_000);
    world.answer(&charge, ChannelStatus::Pending);
    assert_eq!(world.view("a").state, OrderState::WaitPayer);
    payer_pays(&mut world, 45, 0);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

/// The charge was done in time, the answer was lost with the process, which comes back late.
#[test]
fn c7_a_restart_behind_the_expiry_asks_before_it_reverses() {
    let mut world = World::with(config(vec![as_shipped(1)]));
    world.charged("a", 100);
    world.jump(world.now.mono_us + 700 * SECOND);
    world.crash_at(world.log.len());
    world.pass(SECOND);
    let query = world.sent(Operation::Query);
    world.answer(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn c11_after_an_outage_the_channel_is_asked_at_once_and_payments_end() {
    for reversible in [true, false] {
        for paid in [true, false] {
            let mut c = as_shipped(1);
            c.reversible = reversible;
            let mut world = World::with(config(vec![c]));
            world.charged("a", 100);
            away(&mut world, 3 * HOUR);
            assert_eq!(world.view("a").state, OrderState::Manual);
            let query = world.sent(Operation::Query);
            let status = if paid { ChannelStatus::Success } else { ChannelStatus::NotFound };
            world.answer(&query, status);
            for _ in 0..600 {
                world.pass(SECOND);
                for send in std::mem::take(&mut world.out.sends) {
                    let reversal = send.operation.operation == Operation::Reverse;
                    world.answer(&send, if reversal { ChannelStatus::Reversed } else { status });
                }
            }
            let state = world.view("a").state;
            assert_eq!(state, if paid { OrderState::Paid } else { OrderState::Closed });
            world.assert_follower_agrees();
        }
    }
}

/// Before its level rises a shard writes no record that the released version refuses.
#[test]
fn c11_a_log_of_the_released_version_leaves_to_operators_what_no_answer_settles() {
    let mut world = World::released(config(vec![as_shipped(1)]));
    world.charged("a", 100);
    away(&mut world, 3 * HOUR);
    let query = world.sent(Operation::Query);
    let blocks = world.log.len();
    world.answer(&query, ChannelStatus::NotFound);
    assert_eq!((world.view("a").state, world.log.len()), (OrderState::Manual, blocks));
    refresh(&mut world);
    let query = world.sent(Operation::Query);
    world.answer(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

/// The cancel is in the log, and the channel never answered the reversal.
#[test]
fn c11_an_interrupted_reversal_is_sent_again_after_an_outage() {
    let mut world = World::with(config(vec![as_shipped(1)]));
    world.charged("a", 100);
    world.close("a");
    world.settle();
    world.sent(Operation::Reverse);
    away(&mut world, 3 * HOUR);
    assert_eq!(world.view("a").state, OrderState::Manual);
    let query = world.sent(Operation::Query);
    world.answer(&query, ChannelStatus::Success);
    assert!(names(&world).contains(&"reopened"), "as dumps tell it");
    let reverse = world.sent(Operation::Reverse);
    world.answer(&reverse, ChannelStatus::Reversed);
    assert_eq!(world.view("a").state, OrderState::Closed);
}

/// The channel is silent but its link stays up. Its first answer to any request shows it is back.
#[test]
fn c11_a_channel_that_was_silent_is_asked_about_everything_at_its_first_answer() {
    let mut world = World::with(config(vec![as_shipped(1)]));
    let charge = world.charged("a", 100);
    world.pass(3 * HOUR);
    assert_eq!(world.view("a").state, OrderState::Manual);
    world.out.sends.clear();
    world.paid("b", 100);
    world.pass(SECOND);
    let query = world.sent(Operation::Query);
    assert_eq!(query.operation.sequence, charge.operation.sequence);
}

#[test]
fn c11_who_asks_after_an_outage_ends_the_payment() {
    let mut world = World::with(config(vec![as_shipped(1)]));
    world.charged("a", 100);
    away(&mut world, 3 * HOUR);
    refresh(&mut world);
    // The charge stands until it is reversed.
    let mut stands = true;
    for _ in 0..60 {
        for send in std::mem::take(&mut world.out.sends) {
            stands &= send.operation.operation != Operation::Reverse;
            let status = if stands { ChannelStatus::Success } else { ChannelStatus::Reversed };
            world.answer(&send, status);
        }
        world.pass(SECOND);
    }
    let state = world.view("a").state;
    assert!(state.is_final(), "{state:?}: only two people can end it");
    assert_eq!(state == OrderState::Paid, stands);
}

/// An operator knows that the channel is repaired before anything tells the switch.
#[test]
fn c11_operators_can_have_everything_asked_at_once() {
    let mut c = as_shipped(1);
    c.reversible = false;
    let mut world = World::with(config(vec![c]));
    world.charged("a", 100);
    world.pass(3 * HOUR);
    world.out.sends.clear();
    world.give(Input::Admin(AdminInput {
        ticket: 7,
        operator: ShortText::new(b"ops").expect("short"),
        command: AdminCommand::AskChannel { channel: 1 },
    }));
    let created = (1, Ok("merchant shop created".into()));
    assert_eq!(world.out.admin, [created, (7, Ok("1".into()))]);
    let query = world.sent(Operation::Query);
    world.answer(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn c9_a_refund_that_the_channel_works_on_for_a_day_ends_by_itself() {
    let mut world = World::with(config(vec![as_shipped(1)]));
    world.paid("a", 100);
    world.refund("a", "r1", 60);
    world.settle();
    let refund = world.sent(Operation::Refund);
    world.answer(&refund, ChannelStatus::Pending);
    let mut questions = 0;
    for second in 0..26 * 3600 {
        world.pass(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            questions += 1;
            let done = second >= 24 * 3600;
            world.answer(&send, if done { ChannelStatus::Success } else { ChannelStatus::Pending });
        }
    }
    assert_eq!(world.view("a").refunds[0].state, RefundState::Success);
    assert_eq!(world.out.alarms, Vec::<Alarm>::new());
    assert!(questions < 50, "{questions} questions");
}

#[test]
fn c9_a_refund_that_waits_for_an_operator_goes_on_when_the_channel_is_back() {
    let mut world = World::with(config(vec![as_shipped(1)]));
    world.paid("a", 100);
    world.refund("a", "r1", 60);
    world.settle();
    away(&mut world, 3 * HOUR);
    assert_eq!(world.view("a").refunds[0].state, RefundState::Manual);
    let query = world.sent(Operation::QueryRefund);
    // The channel never received the refund: it is sent again under its number.
    world.answer(&query, ChannelStatus::NotFound);
    assert_eq!(world.view("a").refunds[0].state, RefundState::Processing);
    let query = world.sent(Operation::QueryRefund);
    world.answer(&query, ChannelStatus::NotFound);
    let refund = world.sent(Operation::Refund);
    world.answer(&refund, ChannelStatus::Success);
    assert_eq!(world.view("a").refunded, 60);
    world.assert_follower_agrees();
}

/// Operators try to decide a refund that the channel is still processing.
#[test]
fn c9_a_refund_that_the_channel_works_on_is_not_given_twice() {
    let mut world = World::with(config(vec![as_shipped(1)]));
    world.paid("a", 100);
    world.refund("a", "r1", 40);
    world.settle();
    let first = world.sent(Operation::Refund);
    world.answer(&first, ChannelStatus::Pending);
    for _ in 0..130 {
        world.pass(60 * SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            world.answer(&send, ChannelStatus::Pending);
        }
    }
    // The money has not moved yet when the operators look.
    world.decide(Some("r1"), false, "ben");
    world.settle();
    world.refund("a", "r2", 40);
    world.settle();
    let second = world.sent(Operation::Refund);
    world.answer(&second, ChannelStatus::Success);
    world.answer(&first, ChannelStatus::Success);
    assert_eq!(world.view("a").refunded, 80, "the channel gave back 80");
}

#[test]
fn c11_a_full_channel_does_not_keep_the_worker_awake() {
    let mut config = config(vec![channel(1)]);
    config.channels[0].in_flight_max = 1;
    let mut world = World::with(config);
    world.charged("a", 100);
    world.give(Input::LinkLost { channel: 1 });
    world.settle();
    world.charged("b", 100);
    world.jump(world.now.mono_us + SECOND);
    world.give(Input::Tick);
    let due = world.engine.next_due().expect("due");
    assert!(due > world.now.mono_us, "due {due}, now {}", world.now.mono_us);
}
