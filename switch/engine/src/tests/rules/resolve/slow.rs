//! Tests of payers who act late, providers that are down for hours, and refunds that take days.

use super::*;
use crate::input::{AdminCommand, AdminInput, Input};
use crate::output::Alarm;
use crate::record::Records;
use protocol::channel::ChannelStatus;
use protocol::code::{OrderState, RefundState};
use protocol::id::ShortText;
use protocol::message::kind;

const HOUR: u64 = 3600 * SECOND;

fn defaults(channel_id: u16) -> ChannelConfig {
    let mut c = channel(channel_id);
    c.query_plan_us = [1, 2, 4, 8, 15, 30, 60, 300].map(|s| s * SECOND).to_vec();
    c.reverse_after_us = 30 * SECOND;
    c
}

/// Returns a channel as `payswitch init` configures it.
fn as_init(channel_id: u16) -> ChannelConfig {
    let mut c = defaults(channel_id);
    (c.reply_timeout_us, c.first_query_after_us, c.max_msg_life_us) = (SECOND, SECOND / 10, 0);
    let plan = [200, 400, 800, 1500, 3000, 6000, 15000, 60000];
    c.query_plan_us = plan.map(|ms| ms * 1000).to_vec();
    c
}

fn refresh(world: &mut World) {
    let mut input = world.order_input("a", kind::QUERY);
    input.refresh = true;
    world.feed(Input::Query(input));
    world.run_until_idle();
}

/// Simulates a payer who pays in second `paid_at`, while the merchant refreshes the payment every
/// second until `refresh_until`. Returns the second in which the payment ended.
fn payer_pays(world: &mut World, paid_at: u64, refresh_until: u64) -> u64 {
    let mut reversed = false;
    for second in 1..=1200 {
        world.advance(SECOND);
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
            world.respond(&send, status);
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
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    let send = world.sent(Operation::Charge);
    world.respond(&send, ChannelStatus::Pending);
    assert_eq!(world.view("a").state, OrderState::WaitPayer);
    world
}

fn record_names(world: &World) -> Vec<&'static str> {
    let blocks = world.log.iter().flat_map(|block| Records::new(block).expect("whole"));
    blocks.map(|stamped| stamped.expect("sound").record.name()).collect()
}

fn outage(world: &mut World, micros: u64) {
    world.feed(Input::LinkLost { channel: 1 });
    world.feed(Input::ChannelUp { channel: 1, up: false });
    world.run_until_idle();
    world.advance(micros);
    world.out.sends.clear();
    world.feed(Input::ChannelUp { channel: 1, up: true });
    world.run_until_idle();
}

#[test]
fn c10_a_payment_made_before_the_expiry_counts() {
    for (channel, paid_at) in
        [(defaults(1), 150), (as_init(1), 280), (as_init(1), 300), (defaults(1), 299)]
    {
        let mut world = waits_for_payer(300, channel);
        payer_pays(&mut world, paid_at, 0);
        assert_eq!(world.view("a").state, OrderState::Paid, "at {paid_at} s");
    }
}

#[test]
fn c10_a_last_query_without_a_response_is_repeated_within_seconds() {
    let mut world = waits_for_payer(300, defaults(1));
    for _ in 0..299 {
        world.advance(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            world.respond(&send, ChannelStatus::Pending);
        }
    }
    world.advance(SECOND);
    world.sent(Operation::Query);
    let mut retried_at = None;
    for second in 1..=30 {
        world.advance(SECOND);
        if retried_at.is_none() && !world.out.sends.is_empty() {
            retried_at = Some(second);
            let again = world.sent(Operation::Query);
            world.respond(&again, ChannelStatus::Success);
        }
    }
    assert!(retried_at.is_some_and(|seconds| seconds <= 6), "{retried_at:?}");
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn c10_an_unpaid_order_is_reversed_only_after_a_query_past_its_expiry() {
    let mut world = waits_for_payer(300, defaults(1));
    for _ in 0..299 {
        world.advance(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            world.respond(&send, ChannelStatus::Pending);
        }
    }
    world.advance(SECOND);
    let last = world.sent(Operation::Query);
    world.assert_nothing_sent();
    world.respond(&last, ChannelStatus::Pending);
    let reverse = world.sent(Operation::Reverse);
    world.respond(&reverse, ChannelStatus::Reversed);
    assert_eq!(world.view("a").state, OrderState::Closed);
}

/// Silence at the expiry does not show whether the payer has paid.
#[test]
fn c10_a_channel_that_is_silent_at_the_expiry_is_queried_until_it_responds() {
    let mut world = waits_for_payer(300, defaults(1));
    world.advance(600 * SECOND);
    assert!(world.out.sends.iter().all(|send| send.operation.operation == Operation::Query));
    let query = world.out.sends.pop().expect("asked");
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn c11_paid_is_known_within_half_a_minute() {
    let mut world = waits_for_payer(3600, defaults(1));
    let known = payer_pays(&mut world, 125, 0);
    assert_eq!(world.view("a").state, OrderState::Paid);
    assert!(known < 125 + 30, "paid at 125 s, known at {known} s");
}

#[test]
fn c11_a_refresh_takes_no_step_of_the_plan() {
    let mut world = waits_for_payer(300, defaults(1));
    payer_pays(&mut world, 20, 10);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

/// A till refreshes the payment ten times, then stops.
#[test]
fn c11_a_refresh_postpones_no_reversal() {
    for refreshes in [0, 10] {
        let mut world = World::with(config(vec![defaults(1)]));
        let charge = world.pay_until_sent("a", 100);
        world.evidence(charge.operation, Evidence::Lost);
        let mut reversed_at = None;
        for second in 1..=900 {
            world.advance(SECOND);
            if second <= refreshes {
                refresh(&mut world);
            }
            for send in std::mem::take(&mut world.out.sends) {
                if send.operation.operation == Operation::Reverse {
                    reversed_at.get_or_insert(second);
                }
                world.respond(&send, ChannelStatus::Unavailable);
            }
        }
        assert!(reversed_at.is_some_and(|at| at <= 65), "{refreshes} refreshes: {reversed_at:?}");
    }
}

/// The first response is lost with the old leader. The payer needs 45 s of the ten minutes.
#[test]
fn c7_a_failover_does_not_shorten_the_payers_time() {
    let mut world = World::with(config(vec![defaults(1)]));
    world.pay_until_sent("a", 100);
    world.crash_at(world.log.len());
    payer_pays(&mut world, 45, 0);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

/// `payswitch init` sets a timeout of one second, and this response takes 1.2 s.
#[test]
fn c3_a_late_first_response_does_not_shorten_the_payers_time() {
    let mut world = World::with(config(vec![as_init(1)]));
    let charge = world.pay_until_sent("a", 100);
    world.advance(1_200_000);
    world.respond(&charge, ChannelStatus::Pending);
    assert_eq!(world.view("a").state, OrderState::WaitPayer);
    payer_pays(&mut world, 45, 0);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

/// The charge succeeded in time, but its response was lost in a crash, and the restart is late.
#[test]
fn c7_a_restart_after_the_expiry_queries_before_it_reverses() {
    let mut world = World::with(config(vec![defaults(1)]));
    world.pay_until_sent("a", 100);
    world.jump(world.now.mono_us + 700 * SECOND);
    world.crash_at(world.log.len());
    world.advance(SECOND);
    let query = world.sent(Operation::Query);
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn c11_after_an_outage_the_channel_is_queried_at_once_and_payments_end() {
    for reversible in [true, false] {
        for paid in [true, false] {
            let mut c = defaults(1);
            c.reversible = reversible;
            let mut world = World::with(config(vec![c]));
            world.pay_until_sent("a", 100);
            outage(&mut world, 3 * HOUR);
            assert_eq!(world.view("a").state, OrderState::Manual);
            let query = world.sent(Operation::Query);
            let status = if paid { ChannelStatus::Success } else { ChannelStatus::NotFound };
            world.respond(&query, status);
            for _ in 0..600 {
                world.advance(SECOND);
                for send in std::mem::take(&mut world.out.sends) {
                    let reversal = send.operation.operation == Operation::Reverse;
                    world.respond(&send, if reversal { ChannelStatus::Reversed } else { status });
                }
            }
            let state = world.view("a").state;
            assert_eq!(state, if paid { OrderState::Paid } else { OrderState::Closed });
            world.assert_follower_agrees();
        }
    }
}

/// The cancel is in the log, and the channel never responded to the reversal.
#[test]
fn c11_an_interrupted_reversal_is_sent_again_after_an_outage() {
    let mut world = World::with(config(vec![defaults(1)]));
    world.pay_until_sent("a", 100);
    world.close("a");
    world.run_until_idle();
    world.sent(Operation::Reverse);
    outage(&mut world, 3 * HOUR);
    assert_eq!(world.view("a").state, OrderState::Manual);
    let query = world.sent(Operation::Query);
    world.respond(&query, ChannelStatus::Success);
    assert!(record_names(&world).contains(&"reopened"), "as dumps tell it");
    let reverse = world.sent(Operation::Reverse);
    world.respond(&reverse, ChannelStatus::Reversed);
    assert_eq!(world.view("a").state, OrderState::Closed);
}

/// The channel's link stays up, so only its first response to any request shows the recovery.
#[test]
fn c11_the_first_response_after_silence_triggers_all_queries() {
    let mut world = World::with(config(vec![defaults(1)]));
    let charge = world.pay_until_sent("a", 100);
    world.advance(3 * HOUR);
    assert_eq!(world.view("a").state, OrderState::Manual);
    world.out.sends.clear();
    world.paid("b", 100);
    world.advance(SECOND);
    let query = world.sent(Operation::Query);
    assert_eq!(query.operation.sequence, charge.operation.sequence);
}

#[test]
fn c11_a_request_after_an_outage_ends_the_payment() {
    let mut world = World::with(config(vec![defaults(1)]));
    world.pay_until_sent("a", 100);
    outage(&mut world, 3 * HOUR);
    refresh(&mut world);
    let mut is_charged = true;
    for _ in 0..60 {
        for send in std::mem::take(&mut world.out.sends) {
            is_charged &= send.operation.operation != Operation::Reverse;
            let status = if is_charged { ChannelStatus::Success } else { ChannelStatus::Reversed };
            world.respond(&send, status);
        }
        world.advance(SECOND);
    }
    let state = world.view("a").state;
    assert!(state.is_final(), "{state:?}: only two people can end it");
    assert_eq!(state == OrderState::Paid, is_charged);
}

/// An operator may know that the channel is repaired before the switch can detect it.
#[test]
fn c11_operators_can_have_everything_queried_at_once() {
    let mut c = defaults(1);
    c.reversible = false;
    let mut world = World::with(config(vec![c]));
    world.pay_until_sent("a", 100);
    world.advance(3 * HOUR);
    world.out.sends.clear();
    world.feed(Input::Admin(AdminInput {
        ticket: 7,
        operator: ShortText::new(b"ops").expect("short"),
        command: AdminCommand::QueryChannel { channel: 1 },
    }));
    let created = (1, Ok("merchant shop created".into()));
    assert_eq!(world.out.admin, [created, (7, Ok("1".into()))]);
    let query = world.sent(Operation::Query);
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn c9_a_refund_that_is_pending_for_a_day_ends_without_operators() {
    let mut world = World::with(config(vec![defaults(1)]));
    world.paid("a", 100);
    world.refund("a", "r1", 60);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    world.respond(&refund, ChannelStatus::Pending);
    let mut queries = 0;
    for second in 0..26 * 3600 {
        world.advance(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            queries += 1;
            let done = second >= 24 * 3600;
            world
                .respond(&send, if done { ChannelStatus::Success } else { ChannelStatus::Pending });
        }
    }
    assert_eq!(world.view("a").follow_ups[0].state, RefundState::Success);
    assert_eq!(world.out.alarms, Vec::<Alarm>::new());
    assert!(queries < 50, "{queries} questions");
}

#[test]
fn c9_a_manual_refund_resumes_when_the_channel_recovers() {
    let mut world = World::with(config(vec![defaults(1)]));
    world.paid("a", 100);
    world.refund("a", "r1", 60);
    world.run_until_idle();
    outage(&mut world, 3 * HOUR);
    assert_eq!(world.view("a").follow_ups[0].state, RefundState::Manual);
    let query = world.sent(Operation::QueryFollowUp);
    // The channel never received the refund: it is sent again under its ID.
    world.respond(&query, ChannelStatus::NotFound);
    assert_eq!(world.view("a").follow_ups[0].state, RefundState::Processing);
    let query = world.sent(Operation::QueryFollowUp);
    world.respond(&query, ChannelStatus::NotFound);
    let refund = world.sent(Operation::FollowUp);
    world.respond(&refund, ChannelStatus::Success);
    assert_eq!(world.view("a").refunded, 60);
    world.assert_follower_agrees();
}

/// Operators try to decide a refund that the channel is still processing.
#[test]
fn c9_a_pending_refund_is_not_paid_twice() {
    let mut world = World::with(config(vec![defaults(1)]));
    world.paid("a", 100);
    world.refund("a", "r1", 40);
    world.run_until_idle();
    let first = world.sent(Operation::FollowUp);
    world.respond(&first, ChannelStatus::Pending);
    for _ in 0..130 {
        world.advance(60 * SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            world.respond(&send, ChannelStatus::Pending);
        }
    }
    // The money has not moved yet when the operators look.
    world.decide(Some("r1"), false, "ben");
    world.run_until_idle();
    world.refund("a", "r2", 40);
    world.run_until_idle();
    let second = world.sent(Operation::FollowUp);
    world.respond(&second, ChannelStatus::Success);
    world.respond(&first, ChannelStatus::Success);
    assert_eq!(world.view("a").refunded, 80, "the channel gave back 80");
}

#[test]
fn c11_a_full_channel_does_not_keep_the_worker_awake() {
    let mut config = config(vec![channel(1)]);
    config.channels[0].in_flight_max = 1;
    let mut world = World::with(config);
    world.pay_until_sent("a", 100);
    world.feed(Input::LinkLost { channel: 1 });
    world.run_until_idle();
    world.pay_until_sent("b", 100);
    world.jump(world.now.mono_us + SECOND);
    world.feed(Input::Tick);
    let due = world.engine.next_due().expect("due");
    assert!(due > world.now.mono_us, "due {due}, now {}", world.now.mono_us);
}
