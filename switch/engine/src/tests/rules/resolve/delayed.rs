//! Tests of delayed charges (docs/internals/state-machine.md, C28). Payments expire after ten
//! minutes, and their charges may execute for 36 hours.

mod repairs;

use super::adapters::{provider, world_with};
use super::*;
use crate::config::Rules;
use crate::input::{AdminCommand, OrderInput, PayInput, Ruling};
use crate::merchant::{Limits, Merchant, MerchantStatus};
use crate::order::AttemptState;
use crate::output::{AdminError, Priority};
use crate::{Input, Level, RejectKind};
use protocol::channel::ChannelStatus::{self, Declined, NotFound, Pending, Success, Unavailable};
use protocol::channel::order_digest;
use protocol::code::{OrderState, Reason, Scene};
use protocol::id::MchId;

const HOUR: u64 = 3_600 * SECOND;
const DEADLINE: u64 = 36 * HOUR;

/// Returns a channel that is configured like WeChat Pay's recurring charges.
pub(crate) fn delayed(channel_id: u16) -> ChannelConfig {
    let wallet = provider(channel_id);
    let rules = Rules { executes_within_us: DEADLINE, may_fail_over: false, ..wallet.rules };
    let payer_plan_us = vec![10 * SECOND, 30 * SECOND];
    ChannelConfig { reversible: false, fence_on_cancel: false, payer_plan_us, rules, ..wallet }
}

/// Starts a recurring payment, and returns its request.
fn renew(world: &mut World, order_id: &str) -> u64 {
    let pay = PayInput { scene: Scene::Recurring, ..world.pay_input(order_id, 100) };
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    pay.origin.waiter.correlation
}

/// Starts a charge that the provider accepts, or whose response is lost.
fn start(world: &mut World, order_id: &str, is_accepted: bool) -> Send {
    renew(world, order_id);
    let charge = world.sent(Operation::Charge);
    match is_accepted {
        true => world.respond(&charge, Pending),
        false => world.evidence(charge.operation, Evidence::Lost),
    }
    charge
}

/// Returns a world in which "a" waits, with a second channel that could take it, and its charge.
fn waiting(is_accepted: bool) -> (World, Send) {
    let mut world = world_with(vec![delayed(1), provider(2)]);
    let charge = start(&mut world, "a", is_accepted);
    (world, charge)
}

fn age_us(world: &World) -> u64 {
    world.now.wall_us - START_WALL
}

/// Responds to queries with `status` until the world is `until_us` old, and returns their times in
/// seconds. Repeats and closes after the deadline are lost, and no other request is expected.
fn respond_until(world: &mut World, until_us: u64, status: ChannelStatus) -> Vec<u64> {
    let mut times = Vec::new();
    loop {
        for query in std::mem::take(&mut world.out.sends) {
            if query.operation.operation != Operation::Query {
                let is_repeat = query.provider.as_ref().is_some_and(|it| it.may_be_retry);
                let is_close = query.operation.operation == Operation::Reverse;
                assert!(is_repeat || is_close && age_us(world) >= DEADLINE, "{query:?}");
                world.evidence(query.operation, Evidence::Lost);
                continue;
            }
            times.push(age_us(world) / SECOND);
            world.respond(&query, status);
        }
        let left_us = until_us.saturating_sub(age_us(world));
        if left_us == 0 {
            return times;
        }
        let due_us = world.engine.next_due().unwrap_or(u64::MAX);
        world.jump(world.now.mono_us + due_us.saturating_sub(world.now.mono_us).clamp(1, left_us));
        world.feed(Input::Tick);
        world.run_until_idle();
    }
}

fn outcome(world: &mut World) -> (OrderState, Reason) {
    let reply = world.query("a");
    (reply.state, reply.reason)
}

const WAITS: (OrderState, Reason) = (OrderState::Processing, Reason::None);

#[test]
fn a_charge_that_executes_a_day_after_its_expiry_is_paid() {
    for is_accepted in [true, false] {
        for meanwhile in [NotFound, Pending, Unavailable] {
            let (mut world, _) = waiting(is_accepted);
            respond_until(&mut world, 24 * HOUR, meanwhile);
            assert_eq!(outcome(&mut world), WAITS, "{is_accepted} {meanwhile:?}");
            respond_until(&mut world, 25 * HOUR + SECOND, Success);
            assert_eq!(outcome(&mut world), (OrderState::Paid, Reason::None));
            assert_eq!((world.view("a").follow_ups.len(), &*world.out.alarms), (0, &[][..]));
            world.assert_follower_agrees();
        }
    }
}

#[test]
fn the_caller_learns_of_the_acceptance_at_once_and_no_payer_is_asked_to_act() {
    let mut world = world_with(vec![delayed(1)]);
    let request = renew(&mut world, "a");
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, Pending);
    let retry = renew(&mut world, "a");
    for request in [request, retry] {
        assert_eq!(world.order_reply(request).map(|it| it.state), Some(OrderState::Processing));
    }
    assert_eq!(world.view("a").state, OrderState::Processing);
    world.assert_nothing_sent();
}

#[test]
fn not_found_ends_a_charge_only_at_its_deadline_whoever_leads() {
    for is_accepted in [true, false] {
        for leaders in [1, 7] {
            let (mut world, _) = waiting(is_accepted);
            respond_until(&mut world, 60 * SECOND, if is_accepted { Pending } else { NotFound });
            for leader in 1..leaders {
                respond_until(&mut world, leader * 5 * HOUR, NotFound);
                assert_eq!(world.out.alarms, []);
                world.crash_at(world.log.len());
            }
            respond_until(&mut world, DEADLINE - 1, NotFound);
            assert_eq!(outcome(&mut world), WAITS);
            respond_until(&mut world, DEADLINE, NotFound);
            assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Expired));
            assert_eq!((world.view("a").attempts.len(), &*world.out.alarms), (1, &[][..]));
        }
    }
}

#[test]
fn the_deadline_also_ends_a_payment_that_expires_later() {
    let mut world = world_with(vec![delayed(1), provider(2)]);
    let time_expire_ms = (START_WALL + 100 * HOUR) / 1000;
    let pay = PayInput { time_expire_ms, ..world.pay_input("a", 100) };
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, Pending);
    respond_until(&mut world, DEADLINE, NotFound);
    assert_eq!((outcome(&mut world).0, world.view("a").attempts.len()), (OrderState::Failed, 1));
}

#[test]
fn a_query_sent_before_the_deadline_proves_nothing() {
    let (mut world, _) = waiting(true);
    respond_until(&mut world, DEADLINE - SECOND, NotFound);
    let refresh =
        OrderInput { refresh: true, ..world.order_input("a", protocol::message::kind::QUERY) };
    world.feed(Input::Query(refresh));
    let early = world.sent(Operation::Query);
    world.advance(2 * SECOND);
    world.respond(&early, NotFound);
    assert_eq!(outcome(&mut world), WAITS);
    respond_until(&mut world, DEADLINE + 2 * SECOND, NotFound);
    assert_eq!(outcome(&mut world).0, OrderState::Closed);
}

#[test]
fn a_charge_that_commits_late_is_not_sent() {
    let mut world = world_with(vec![delayed(1)]);
    let pay = world.pay_input("a", 100);
    world.feed(Input::Pay(pay));
    world.jump(world.now.mono_us + delayed(1).max_msg_life_us + SECOND);
    world.run_until_idle();
    world.assert_nothing_sent();
    assert_eq!(outcome(&mut world), (OrderState::Failed, Reason::NotSent));
}

#[test]
fn polls_slow_to_hourly() {
    let (mut world, _) = waiting(true);
    let times = respond_until(&mut world, DEADLINE - 1, NotFound);
    assert_eq!(times[..5], [10, 40, 160, 640, 2_560]);
    assert!(times[5..].windows(2).all(|it| it[1] - it[0] == 3_600), "{times:?}");
    assert!((40..=41).contains(&times.len()), "{times:?}");
}

#[test]
fn a_charge_that_is_still_open_is_in_doubt_from_its_deadline_on() {
    for (is_accepted, status) in [(true, Pending), (false, Unavailable)] {
        let (mut world, _) = waiting(is_accepted);
        let counts = |world: &World| (world.engine.stats().in_doubt, world.engine.stats().unpaid);
        respond_until(&mut world, DEADLINE - 1, status);
        assert_eq!(counts(&world), (1, 1));
        respond_until(&mut world, DEADLINE + 59 * SECOND, status);
        assert_eq!((counts(&world), &*world.out.alarms), ((1, 0), &[][..]));
        respond_until(&mut world, DEADLINE + 60 * SECOND, status);
        assert!(has_alarm(&world, AlarmKind::InDoubtTooLong));
        respond_until(&mut world, DEADLINE + 2 * HOUR, status);
        assert_eq!(outcome(&mut world).0, OrderState::Manual);
        respond_until(&mut world, DEADLINE + 5 * HOUR, status);
        assert_eq!(decide_not_moved(&mut world), None);
    }
}

#[test]
fn a_waiting_charge_shows_its_deadline_and_is_counted_but_not_listed_as_in_doubt() {
    let shown = |world: &mut World| {
        let query = world.send_query("a");
        world.run_until_idle();
        let rare = world.take_reply(query).unwrap().rare;
        let executes_by_ms = rare.and_then(|it| it.executes_by).map(|it| it.0);
        assert_eq!(executes_by_ms, world.view("a").executes_by_ms);
        (executes_by_ms, world.engine.stats().delayed, world.engine.doubt_views(9).len())
    };
    for (is_accepted, status) in [(true, Pending), (false, Unavailable)] {
        let (mut world, _) = waiting(is_accepted);
        let waits = (Some(world.view("a").attempts[0].began_ms + DEADLINE / 1000), 1, 0);
        assert_eq!(shown(&mut world), waits);
        world.crash_at(world.log.len());
        respond_until(&mut world, DEADLINE - SECOND, status);
        assert_eq!(shown(&mut world), waits);
        respond_until(&mut world, DEADLINE + SECOND, status);
        assert_eq!(shown(&mut world), (None, 0, 1));
    }
    let (mut world, charge) = waiting(true);
    world.respond(&charge, Success);
    assert_eq!(shown(&mut world), (None, 0, 0));
}

#[test]
fn an_outage_of_the_channel_raises_no_alarm_about_a_waiting_charge() {
    for is_accepted in [true, false] {
        let (mut world, _) = waiting(is_accepted);
        world.advance(5 * HOUR);
        world.feed(Input::ChannelUp { channel: 1, up: false });
        world.advance(5 * HOUR);
        assert_eq!((outcome(&mut world), &*world.out.alarms), (WAITS, &[][..]));
    }
}

#[test]
fn failed_requests_count_against_the_channels_health_and_waiting_charges_do_not() {
    for (first, expected) in [((Pending, 0), 1), ((Unavailable, Evidence::PROVIDER_ERROR), 2)] {
        let mut world = world_with(vec![delayed(1), delayed(2)]);
        world.engine.swap_capacity(&mut crate::capacity::Capacity::new(2));
        let channels = Vec::from_iter((0..40).map(|index| {
            renew(&mut world, &format!("o{index}"));
            let charge = world.sent(Operation::Charge);
            let (status, detail) = if charge.channel == 1 { first } else { (Pending, 0) };
            world.respond_as(charge.operation, &charge, status, detail);
            let until_us = age_us(&world) + SECOND;
            respond_until(&mut world, until_us, NotFound);
            charge.channel
        }));
        let served = channels[20..].iter().filter(|it| **it == expected).count();
        assert!(channels[0] == 1 && served > 15, "{first:?}: {channels:?}");
    }
}

#[test]
fn a_success_after_the_end_is_refunded_as_an_orphan() {
    let (mut world, charge) = waiting(true);
    respond_until(&mut world, DEADLINE + HOUR, NotFound);
    world.evict();
    world.respond(&charge, Success);
    assert_eq!(world.sent(Operation::FollowUp).request.amount.minor(), 100);
    assert!(has_alarm(&world, AlarmKind::OrphanSuccess));
    assert_eq!(outcome(&mut world).0, OrderState::Closed);
}

#[test]
fn a_failure_ends_the_payment_without_a_failover() {
    for after_us in [0, 24 * HOUR] {
        let (mut world, charge) = waiting(true);
        respond_until(&mut world, after_us, NotFound);
        world.respond(&charge, Declined);
        assert_eq!(outcome(&mut world), (OrderState::Failed, Reason::ChannelDeclined));
        world.assert_nothing_sent();
    }
}

#[test]
fn a_cancelled_charge_is_closed_only_when_it_cannot_execute() {
    for is_accepted in [true, false] {
        let (mut world, _) = waiting(is_accepted);
        let close = world.close("a");
        world.run_until_idle();
        respond_until(&mut world, DEADLINE - 1, NotFound);
        assert_eq!(world.order_reply(close).map(|it| it.state), Some(OrderState::Processing));
        assert_eq!(outcome(&mut world), WAITS);
        respond_until(&mut world, DEADLINE, NotFound);
        assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Cancelled));
        assert_eq!(world.out.alarms, []);
    }
}

#[test]
fn a_cancelled_charge_that_executes_is_closed_after_its_refund() {
    let (mut world, charge) = waiting(true);
    world.close("a");
    world.run_until_idle();
    respond_until(&mut world, 24 * HOUR, NotFound);
    world.respond(&charge, Success);
    let refund = world.sent(Operation::FollowUp);
    assert_eq!(outcome(&mut world), WAITS);
    world.respond(&refund, Success);
    assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Cancelled));
    assert_eq!(world.out.alarms, []);
}

#[test]
fn the_daily_cap_counts_a_charge_on_the_day_of_its_request() {
    for result in [Success, Declined] {
        let mut world = world_with(vec![delayed(1)]);
        let limits = Limits { daily_cap: 100, ..limits() };
        world.put_merchant(Merchant { limits, ..merchant() });
        world.run_until_idle();
        let is_capped = |world: &mut World| {
            let request = renew(world, "over");
            world.order_reply(request).is_some_and(|it| it.code == Code::DailyCapExceeded)
        };
        let charge = start(&mut world, "a", true);
        assert!(is_capped(&mut world));
        respond_until(&mut world, 24 * HOUR, NotFound);
        if result == Success {
            world.respond(&charge, Success);
        }
        start(&mut world, "b", true);
        world.respond(&charge, result);
        assert!(is_capped(&mut world), "a failure frees nothing of the next day");
    }
}

#[test]
fn neither_a_suspension_nor_a_drain_nor_a_new_account_stops_a_waiting_charge() {
    let (mut world, _) = waiting(true);
    world.put_account(Some(mch()), "1900000222/19").unwrap();
    world.put_merchant(Merchant { status: MerchantStatus::Suspended, ..merchant() });
    world.run_until_idle();
    world.command(AdminCommand::DrainChannel { channel: 1, drained: true }).unwrap();
    respond_until(&mut world, 24 * HOUR, NotFound);
    world.advance(HOUR);
    let query = world.sent(Operation::Query);
    assert_eq!(&*query.provider.as_ref().unwrap().account, "1900000109/19");
    world.respond(&query, Success);
    assert_eq!((world.view("a").state, &*world.out.alarms), (OrderState::Paid, &[][..]));
}

#[test]
fn a_restore_to_level_13_sends_no_retry_to_another_channel() {
    let config = config(vec![delayed(1), channel(2)]);
    let mut world = World::at_level(Level::known(13).unwrap(), config, None);
    world.put_account(Some(mch()), "1900000109/19").unwrap();
    world.now.wall_us += crate::testing::driver::RESTORABLE;
    world.restore_with_hold(world.log.len());
    world.command(AdminCommand::ResumeRestore).unwrap();
    let request = renew(&mut world, "a");
    assert!(world.out.sends.iter().any(|it| it.channel == 1));
    let until_us = age_us(&world) + 60 * SECOND;
    respond_until(&mut world, until_us, NotFound);
    assert_eq!(world.order_reply(request).map(|it| it.code), Some(Code::ChannelUnavailable));
}

#[test]
fn the_contract_id_reaches_the_provider_but_not_the_log() {
    const CONTRACT_ID: &[u8] = b"202701010000000001";
    let content = [&[0, CONTRACT_ID.len() as u8], CONTRACT_ID, &[0, 0]].concat();
    let has_id = |bytes: &[u8]| bytes.windows(CONTRACT_ID.len()).any(|it| it == CONTRACT_ID);
    let mut world = world_with(vec![delayed(1)]);
    let pay = PayInput { scene: Scene::Recurring, content: &content, ..world.pay_input("a", 100) };
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    assert!(has_id(&charge.provider.as_ref().unwrap().payer.as_ref().unwrap().2.content));
    world.respond(&charge, Pending);
    let mut stored = world.log.concat();
    world.engine.checkpoint(&mut |chunk| stored.extend(chunk));
    assert!(!has_id(&stored));
}

/// Returns why operators cannot decide that "a" moved no money.
fn decide_not_moved(world: &mut World) -> Option<RejectKind> {
    world.decide_as(None, Ruling::NotMoved, "ben");
    world.run_until_idle();
    match world.out.admin.pop().expect("a response").1 {
        Ok(_) => None,
        Err(AdminError::Rejected(rejection)) => Some(rejection.kind),
        Err(AdminError::NotLeader) => panic!("it does not lead"),
    }
}

/// Restarts the site with other channels.
fn reconfigure(world: &mut World, channels: Vec<ChannelConfig>) {
    world.config = config(channels);
    world.crash_at(world.log.len());
}

/// Returns a world in which "a" has become MANUAL, because its channel's ID has another provider.
fn stranded(is_accepted: bool) -> World {
    let (mut world, _) = waiting(is_accepted);
    reconfigure(&mut world, vec![ChannelConfig { name: "other".into(), ..provider(1) }]);
    world.advance(3 * HOUR);
    assert_eq!(world.view("a").state, OrderState::Manual);
    world
}

#[test]
fn operators_cannot_deny_a_charge_that_may_still_execute() {
    for is_accepted in [true, false] {
        let mut world = stranded(is_accepted);
        assert_eq!(decide_not_moved(&mut world), Some(RejectKind::RequestInFlight));
        reconfigure(&mut world, vec![delayed(1)]);
        respond_until(&mut world, DEADLINE - 1, NotFound);
        assert_eq!(decide_not_moved(&mut world), Some(RejectKind::RequestInFlight));
        respond_until(&mut world, DEADLINE, Unavailable);
        assert_eq!(decide_not_moved(&mut world), None);
    }
}

#[test]
fn a_charge_whose_channel_is_gone_can_be_decided_after_the_longest_deadline() {
    let mut world = stranded(true);
    world.advance(68 * HOUR);
    assert_eq!(decide_not_moved(&mut world), Some(RejectKind::RequestInFlight));
    world.advance(HOUR);
    assert_eq!(decide_not_moved(&mut world), None);
}

#[test]
fn a_charge_waits_again_when_its_channel_returns() {
    let mut world = stranded(true);
    reconfigure(&mut world, vec![delayed(1)]);
    respond_until(&mut world, 4 * HOUR, Pending);
    assert_eq!(world.view("a").attempts[0].state, AttemptState::Awaiting);
    respond_until(&mut world, DEADLINE, NotFound);
    assert_eq!(outcome(&mut world).0, OrderState::Closed);
}

#[test]
fn a_shorter_deadline_applies_to_waiting_charges_and_their_success_is_refunded() {
    let (mut world, charge) = waiting(true);
    let mut shorter = delayed(1);
    shorter.rules.executes_within_us = HOUR;
    reconfigure(&mut world, vec![shorter]);
    respond_until(&mut world, HOUR, NotFound);
    assert_eq!(outcome(&mut world).0, OrderState::Closed);
    world.respond(&charge, Success);
    world.sent(Operation::FollowUp);
}

/// Returns a world in which `count` charges have waited for two hours. Every tenth lost its response.
fn crowd(channel: ChannelConfig, count: u64) -> World {
    let mut world = world_with(vec![channel]);
    for index in 0..count {
        start(&mut world, &format!("o{index}"), index % 10 != 0);
        let until_us = age_us(&world) + SECOND / 100;
        respond_until(&mut world, until_us, NotFound);
    }
    respond_until(&mut world, 2 * HOUR, NotFound);
    world
}

#[test]
fn a_new_leader_polls_each_charge_when_the_old_one_would_have() {
    let [steady, changed] = [false, true].map(|changes| {
        let mut world = crowd(delayed(1), 120);
        let mut times = Vec::new();
        for minute in 1..=60 {
            if changes {
                world.hand_over(true);
            }
            times.extend(respond_until(&mut world, 2 * HOUR + minute * 60 * SECOND, NotFound));
            assert_eq!(world.engine.stats().unpaid, 120);
        }
        times
    });
    assert_eq!((steady.len(), &steady), (120, &changed));
    assert!(steady.windows(10).all(|it| it[9] - it[0] > 30), "{steady:?}");
}

#[test]
fn overdue_polls_are_bulk_work_and_leave_capacity_for_sales() {
    let mut world = crowd(ChannelConfig { in_flight_max: 8, ..delayed(1) }, 120);
    world.jump(world.now.mono_us + DEADLINE);
    world.crash_at(world.log.len());
    world.advance(SECOND);
    let polls = std::mem::take(&mut world.out.sends);
    assert!(matches!(&polls[..], [only] if only.priority == Priority::Bulk));
    start(&mut world, "new", true);
    world.respond(&polls[0], NotFound);
    respond_until(&mut world, DEADLINE + 2 * HOUR + 30 * SECOND, NotFound);
    assert_eq!((world.engine.stats().in_doubt, &*world.out.alarms), (1, &[][..]));
}

#[test]
fn overdue_charges_in_the_backlog_raise_their_alarms_once_the_provider_has_been_silent() {
    let channel = ChannelConfig { bulk_in_flight_max: 1, ..delayed(1) };
    let alarm_us = channel.overdue_us() + channel.in_doubt_alarm_us;
    let mut world = crowd(channel, 20);
    respond_until(&mut world, DEADLINE - 1, NotFound);
    world.advance(alarm_us + 2 * SECOND);
    assert_eq!(world.out.alarms.len(), 20);
}

#[test]
fn manual_charges_in_the_backlog_do_not_wake_for_an_alarm_that_never_comes() {
    let channel = ChannelConfig { bulk_in_flight_max: 1, ..delayed(1) };
    let (alarm_us, manual_us) = (channel.in_doubt_alarm_us, channel.manual_after_us);
    let mut world = crowd(channel, 40);
    respond_until(&mut world, DEADLINE + manual_us + HOUR, Pending);
    assert_eq!(world.view("o1").attempts[0].state, AttemptState::Manual);
    world.hand_over(true);
    world.advance(2 * alarm_us + 10 * SECOND);
    let end_us = world.now.mono_us + 30 * SECOND;
    let mut wakeups = 0;
    while let Some(due_us) = world.engine.next_due().filter(|it| *it < end_us) {
        world.advance(due_us.saturating_sub(world.now.mono_us).max(1));
        wakeups += 1;
    }
    assert!(wakeups < 20, "{wakeups} wakeups in 30 s");
}

#[test]
fn waiting_charges_leave_memory_for_other_merchants_and_sales() {
    let mut config = config(vec![delayed(1), channel(2)]);
    config.orders_max = 40;
    let mut world = World::with(config);
    world.put_account(Some(mch()), "1900000109/19").unwrap();
    let mut fill = |mch_id: &[u8]| {
        let mch_id = MchId::parse(mch_id).unwrap();
        world.put_merchant(Merchant { mch_id, ..merchant() });
        world.run_until_idle();
        world.put_account(Some(mch_id), "1900000109/19").unwrap();
        let is_admitted = |index: &u32| {
            let mut pay = world.pay_input(&format!("o{index}"), 100);
            (pay.origin.mch_id, pay.digest) = (mch_id, order_digest(&mch_id, &pay.out_trade_no));
            world.feed(Input::Pay(pay));
            world.run_until_idle();
            let charge = world.out.sends.pop().inspect(|it| world.respond(it, Pending));
            let code = world.order_reply(pay.origin.waiter.correlation).map(|it| it.code);
            assert_eq!(code == Some(Code::CapacityReached), charge.is_none());
            charge.is_some()
        };
        (0..).take_while(is_admitted).count()
    };
    assert_eq!([fill(b"first"), fill(b"second"), fill(b"third")], [8, 2, 0]);
    world.put_account(Some(mch()), "").unwrap();
    world.paid("b", 100);
}

mod long {
    use super::*;
    use crate::testing::search::{cpu_seconds, resident_kib};

    const COUNT: u64 = 100_000;

    /// The printed figures are the engine's own only if this test runs alone.
    #[test]
    #[ignore = "slow: .ci/run long"]
    fn a_hundred_thousand_waiting_charges_are_polled_evenly_and_delay_no_sale() {
        let (kib, cpu) = (|| resident_kib().unwrap_or(0), || cpu_seconds().unwrap_or(f64::NAN));
        let empty_kib = kib();
        let mut world = world_with(vec![delayed(1)]);
        world.config.orders_max = 2_000_000;
        world.crash_at(world.log.len());
        for index in 0..COUNT {
            start(&mut world, &format!("o{index}"), index % 10 != 0);
            let until_us = age_us(&world) + SECOND / 100;
            respond_until(&mut world, until_us, NotFound);
            world.out.replies.clear();
        }
        respond_until(&mut world, 2 * HOUR, NotFound);
        let log_kib = world.log.iter().map(|it| it.capacity() as u64).sum::<u64>() / 1024;
        println!("memory: {} MiB", kib().saturating_sub(empty_kib + log_kib) / 1024);

        let before = cpu();
        let steady = respond_until(&mut world, 3 * HOUR, NotFound);
        println!("an hour: {} polls, {:.2} CPU seconds", steady.len(), cpu() - before);

        let before = cpu();
        world.hand_over(true);
        assert!(world.engine.is_changing_role());
        start(&mut world, "sale", true);
        let mut times = respond_until(&mut world, 3 * HOUR + SECOND, NotFound);
        println!("a takeover: {} polls in 1 s, {:.2} CPU seconds", times.len(), cpu() - before);
        assert_eq!(world.engine.stats().unpaid, COUNT + 1);
        times.extend(respond_until(&mut world, 4 * HOUR, NotFound));
        for polls in [steady, times] {
            assert!((COUNT..COUNT + 10).contains(&(polls.len() as u64)), "{}", polls.len());
            assert!(polls.chunk_by(|a, b| a == b).all(|second| second.len() < 60));
        }
        assert_eq!(world.out.alarms, []);
    }
}
