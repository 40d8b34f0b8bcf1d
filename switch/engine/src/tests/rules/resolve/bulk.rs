//! Tests of request priorities, and of the backlog in which bulk work (polls and batches of
//! refunds) waits. The window limits the bulk requests in flight (docs/internals/state-machine.md,
//! C26).

use super::adapters::{next, provider, world_with};
use super::offers::orders;
use super::polls::{unpaid, wallet};
use super::*;
use crate::input::{Input, OrderInput, PayInput, RefundInput};
use crate::merchant::Merchant;
use crate::output::Priority;
use crate::output::Priority::{Bulk, Normal, Recovery, Urgent};
use protocol::channel::ChannelStatus::{NotFound, Pending, Success, Unavailable};
use protocol::channel::order_digest;
use protocol::code::{OrderState, RefundState};
use protocol::id::MchId;
use std::mem::take;

const BY_LINK: Evidence = Evidence::Throttled { by_provider: false };
const BY_PROVIDER: Evidence = Evidence::Throttled { by_provider: true };

/// Requests `count` refunds at once, five per payment. Returns how many were rejected.
fn batch(world: &mut World, count: usize) -> usize {
    for at in 0..count.div_ceil(5) {
        world.paid(&format!("p{at}"), 100);
    }
    for at in 0..count {
        world.refund(&format!("p{}", at / 5), &format!("r{at}"), 10);
        if at % 3 == 2 {
            world.run_until_idle();
        }
    }
    world.run_until_idle();
    take(&mut world.out.replies).iter().filter(|it| it.code() == Code::ChannelUnavailable).count()
}

/// Another merchant takes a payment and refunds it. Returns the refund's request.
fn bystander(world: &mut World) -> Send {
    let (mch_id, held) = (MchId::parse(b"other").unwrap(), take(&mut world.out.sends));
    world.put_merchant(Merchant { mch_id, ..merchant() });
    world.run_until_idle();
    if world.config.channels[0].provider.is_some() {
        world.put_account(Some(mch_id), "1900000110").unwrap();
    }
    let digest = order_digest(&mch_id, &no("a"));
    let mut pay = PayInput { digest, ..world.pay_input("a", 100) };
    pay.origin.mch_id = mch_id;
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, Success);
    let mut refund = RefundInput { digest, ..world.refund_input("a", "r", 10, "") };
    refund.origin.mch_id = mch_id;
    world.feed(Input::Refund(refund));
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    world.out.sends = held;
    refund
}

fn with_window(bulk_in_flight_max: u32) -> World {
    world_with(vec![ChannelConfig { bulk_in_flight_max, in_flight_max: 20_000, ..provider(1) }])
}

fn priorities(world: &World) -> Vec<Priority> {
    world.out.sends.iter().map(|send| send.priority).collect()
}

fn refunded(world: &World, count: usize) -> usize {
    let refunds = (0..count.div_ceil(5)).flat_map(|at| world.view(&format!("p{at}")).follow_ups);
    refunds.filter(|it| it.state == RefundState::Success).count()
}

#[test]
fn each_request_has_the_priority_of_its_purpose() {
    let world = &mut world_with(vec![provider(1)]);
    assert_eq!(in_doubt(world, "a").1.priority, Normal);
    let query = next(world, Operation::Query);
    world.respond(&query, Pending);
    let confirming = next(world, Operation::Query);
    world.respond(&confirming, Success);
    world.reverse("a");
    world.run_until_idle();
    let reversal = world.sent(Operation::FollowUp);
    assert_eq!([query, confirming, reversal].map(|it| it.priority), [Urgent; 3]);

    for (detail, later) in [(Evidence::PROVIDER_ERROR, Recovery), (Evidence::FOUND, Urgent)] {
        let world = &mut world_with(vec![provider(1)]);
        in_doubt(world, "a");
        let queries = [(); 3].map(|()| {
            let query = next(world, Operation::Query);
            world.respond_as(query.operation, &query, Unavailable, detail);
            query.priority
        });
        assert_eq!(queries, [Urgent, later, later]);
    }

    let world = &mut world_with(vec![orders(1)]);
    unpaid(world, "closed", 600);
    world.close("closed");
    world.run_until_idle();
    assert_eq!(priorities(world), [Urgent]);

    let world = &mut world_with(vec![orders(1)]);
    unpaid(world, "expires", 5);
    let last = next(world, Operation::Query);
    world.respond(&last, Pending);
    assert_eq!([last, next(world, Operation::Reverse)].map(|it| it.priority), [Bulk; 2]);

    let world = &mut with_window(32);
    batch(world, 10);
    assert_eq!(priorities(world), [Normal, Normal, Normal, Normal, Bulk, Bulk]);
}

#[test]
fn a_refresh_of_a_charge_that_stays_in_doubt_is_urgent() {
    let world = &mut world_with(vec![provider(1)]);
    in_doubt(world, "a");
    let first = next(world, Operation::Query);
    world.respond_as(first.operation, &first, Unavailable, Evidence::PROVIDER_ERROR);
    let query = world.order_input("a", protocol::message::kind::QUERY);
    world.feed(Input::Query(OrderInput { refresh: true, ..query }));
    world.run_until_idle();
    assert_eq!(priorities(world), [Urgent]);
}

#[test]
fn the_requested_close_of_an_offer_stays_urgent() {
    let world = &mut world_with(vec![orders(1)]);
    unpaid(world, "a", 600);
    world.close("a");
    world.run_until_idle();
    let close = world.sent(Operation::Reverse);
    world.evidence(close.operation, Evidence::Lost);
    world.advance(10 * SECOND);
    assert_eq!(priorities(world).first(), Some(&Urgent));
}

#[test]
fn a_batch_of_refunds_leaves_capacity_for_others_and_finishes() {
    let world = &mut with_window(64);
    assert_eq!(batch(world, 10_000), 0);
    assert_eq!(bystander(world).priority, Normal);
    while !world.out.sends.is_empty() {
        assert!(world.engine.stats().channels[0].in_flight <= 64 + 4 + 1);
        for send in take(&mut world.out.sends) {
            world.respond_uncommitted(&send, Success);
        }
        world.run_until_idle();
        world.advance(SECOND / 3);
    }
    assert_eq!((refunded(world, 10_000), world.engine.stats().backlog), (10_000, 0));
}

#[test]
fn polls_fill_only_a_quarter_of_a_channel_and_a_close_overtakes_them() {
    let world = &mut world_with(vec![ChannelConfig { in_flight_max: 8, ..wallet() }]);
    for at in 0..50 {
        unpaid(world, &format!("o{at}"), 600);
    }
    world.advance(11 * SECOND);
    assert!((1..=2).contains(&take(&mut world.out.sends).len()));
    world.pay_until_sent("new", 100);
    world.close("o49");
    world.run_until_idle();
    assert_eq!(world.sent(Operation::Reverse).priority, Urgent);
}

#[test]
fn merchants_take_turns() {
    let world = &mut with_window(1);
    batch(world, 100);
    let other = bystander(world);
    world.respond(&other, Pending);
    // The other merchant's query waits behind 98 refunds, none of which gets a response.
    for _ in 0..5 {
        world.advance(5 * SECOND);
    }
    assert!(world.out.sends.iter().any(|it| it.operation.sequence == other.operation.sequence));
}

#[test]
fn waiting_in_the_backlog_does_not_count_as_the_providers_silence() {
    let world = &mut with_window(1);
    batch(world, 20);
    let first = world.sent(Operation::FollowUp);
    world.respond(&first, Success);
    while world.now.mono_us < 3 * 3_600 * SECOND {
        take(&mut world.out.sends).iter().for_each(|it| world.evidence(it.operation, BY_LINK));
        world.advance(SECOND);
    }
    let stats = world.engine.stats();
    assert_eq!((stats.manual, stats.backlog_overdue), (0, 1));
    assert!(stats.backlog_age_s > 10_000 && !has_alarm(world, AlarmKind::InDoubtTooLong));
    for _ in 0..40 {
        for send in take(&mut world.out.sends) {
            assert!(!send.provider.as_ref().unwrap().may_be_retry, "no copy has ever left");
            world.respond(&send, Success);
        }
        world.advance(SECOND);
    }
    assert_eq!((refunded(world, 20), world.engine.stats().backlog_overdue), (20, 0));
    assert!(!has_alarm(world, AlarmKind::InDoubtTooLong));
}

#[test]
fn an_expired_order_outlasts_a_busy_link() {
    let world = &mut world_with(vec![wallet()]);
    unpaid(world, "a", 60);
    while world.now.mono_us < 3 * 3_600 * SECOND {
        take(&mut world.out.sends).iter().for_each(|it| world.evidence(it.operation, BY_LINK));
        world.advance(SECOND);
    }
    assert_eq!(world.view("a").state, OrderState::WaitPayer);
    let query = next(world, Operation::Query);
    world.respond(&query, Success);
    assert!(world.view("a").state == OrderState::Paid && world.out.alarms.is_empty());
}

/// UnionPay has one code for "too frequent" and for "too many queries of this order".
#[test]
fn an_order_that_is_always_throttled_reaches_an_operator() {
    let world = &mut world_with(vec![wallet()]);
    unpaid(world, "a", 60);
    while world.now.mono_us < 3 * 3_600 * SECOND {
        take(&mut world.out.sends).iter().for_each(|it| world.evidence(it.operation, BY_PROVIDER));
        world.advance(SECOND + 1);
    }
    assert_eq!((world.engine.stats().manual, world.engine.stats().backlog), (1, 0));
}

#[test]
fn a_batch_of_refunds_does_not_wait_for_the_budget_of_queries() {
    let world = &mut world_with(vec![ChannelConfig {
        resolver_per_second: 1,
        bulk_in_flight_max: 16,
        ..provider(1)
    }]);
    batch(world, 50);
    for _ in 0..50 {
        take(&mut world.out.sends).iter().for_each(|it| world.respond(it, Success));
        world.advance(SECOND / 20);
    }
    assert_eq!(refunded(world, 50), 50);
}

#[test]
fn the_clock_runs_while_the_channel_is_down() {
    let world = &mut with_window(1);
    batch(world, 10);
    world.feed(Input::ChannelUp { channel: 1, up: false });
    world.advance(7_300 * SECOND);
    assert_eq!(world.engine.stats().manual, 10);
}

#[test]
fn a_backlog_survives_its_leader() {
    let world = &mut with_window(4);
    batch(world, 200);
    world.crash_at(world.log.len());
    for _ in 0..400 {
        for send in take(&mut world.out.sends) {
            let is_refund = send.operation.operation == Operation::FollowUp;
            world.respond(&send, if is_refund { Success } else { NotFound });
        }
        world.advance(SECOND);
    }
    assert!(refunded(world, 200) == 200 && world.out.alarms.is_empty());
}

#[test]
fn a_throttled_merchant_uses_most_of_its_quota_and_slows_no_other() {
    const QUOTA: u64 = 33;
    let world = &mut with_window(128);
    batch(world, 3_000);
    let (start_us, mut throttled, mut done) = (world.now.mono_us, 0, 0);
    while done < 3_000 {
        let mut left = QUOTA;
        for _ in 0..20 {
            for send in take(&mut world.out.sends) {
                if let Some(rest) = left.checked_sub(1) {
                    (left, done) = (rest, done + 1);
                    world.respond(&send, Success);
                } else {
                    throttled += 1;
                    world.evidence(send.operation, BY_PROVIDER);
                }
            }
            world.advance(SECOND / 20);
        }
        if (1_000..1_000 + QUOTA - left).contains(&done) {
            let other = bystander(world);
            world.respond(&other, Success);
        }
    }
    // The last throttled refund is repeated after a minute.
    let seconds = (world.now.mono_us - start_us) / SECOND - 60;
    println!("{throttled} throttled, {seconds} s");
    assert!(throttled < 600 && seconds < 3_000 / QUOTA * 3 / 2, "{throttled} in {seconds} s");
}

#[test]
fn the_backlog_of_a_merchant_is_bounded() {
    let world = &mut world_with(vec![ChannelConfig { in_flight_max: 30, ..provider(1) }]);
    assert!((60..=66).contains(&batch(world, 100)));
    assert_eq!(bystander(world).priority, Normal);
}

#[test]
fn follow_ups_without_queries_are_rejected_instead_of_waiting() {
    let world = &mut world_of(|it| (it.queryable, it.bulk_in_flight_max) = (false, 8));
    assert_eq!(batch(world, 100), 92);
    assert_eq!((priorities(world), world.engine.stats().refunds), (vec![Normal; 8], 8));
    bystander(world);
}

/// After a handover, a refund that a query may miss could only become MANUAL.
#[test]
fn follow_ups_that_a_query_may_miss_are_rejected_instead_of_waiting() {
    let mut channel = ChannelConfig { bulk_in_flight_max: 8, ..provider(1) };
    channel.rules.may_miss_refunds = true;
    let world = &mut world_with(vec![channel]);
    assert_eq!((batch(world, 100), world.engine.stats().backlog), (92, 0));
}

#[test]
fn a_duplicate_response_leaves_nothing_in_the_backlog() {
    let world = &mut with_window(1);
    batch(world, 2);
    world.crash_at(world.log.len());
    let mut queries = Vec::new();
    let bulk = loop {
        let Some(send) = world.out.sends.pop() else {
            world.advance(SECOND / 10);
            continue;
        };
        match (send.operation.operation, send.priority) {
            (Operation::FollowUp, Bulk) => break send,
            (Operation::FollowUp, _) => {}
            _ => {
                world.respond(&send, NotFound);
                queries.push(send);
            }
        }
    };
    world.advance(SECOND / 10);
    let query = queries.iter().find(|it| it.operation.ordinal == bulk.operation.ordinal).unwrap();
    world.respond(query, NotFound);
    world.evidence(bulk.operation, BY_LINK);
    for _ in 0..100 {
        take(&mut world.out.sends).iter().for_each(|it| world.respond(it, Success));
        world.advance(SECOND);
    }
    assert_eq!((refunded(world, 2), world.engine.stats().backlog), (2, 0));
}

#[test]
fn new_native_refunds_do_not_wait_behind_a_new_leaders_queries() {
    let world = &mut world_of(|it| it.resolver_per_second = 1);
    batch(world, 30);
    for at in 0..10 {
        world.out.sends.clear();
        world.paid(&format!("q{at}"), 100);
    }
    world.crash_at(world.log.len());
    for at in 0..10 {
        world.out.sends.clear();
        world.refund(&format!("q{at}"), "new", 1);
        world.run_until_idle();
        world.sent(Operation::FollowUp);
    }
}

#[test]
fn a_throttled_poll_pauses_for_two_timeouts() {
    let world = &mut world_with(vec![wallet()]);
    unpaid(world, "a", 600);
    let poll = next(world, Operation::Query);
    world.evidence(poll.operation, BY_LINK);
    let throttled_us = world.now.mono_us;
    next(world, Operation::Query);
    assert!(world.now.mono_us - throttled_us >= 2 * wallet().reply_timeout_us);
}

/// A duplicate response has queued a refund whose resend is in flight, and fills the window.
fn queued_in_flight() -> World {
    let mut world = world_of(|it| it.bulk_in_flight_max = 1);
    batch(&mut world, 1);
    let first = world.sent(Operation::FollowUp);
    world.evidence(first.operation, Evidence::Lost);
    world.advance(SECOND);
    let query = world.sent(Operation::QueryFollowUp);
    world.refund("p0", "other", 10);
    world.run_until_idle();
    let other = world.sent(Operation::FollowUp);
    world.respond(&query, NotFound);
    assert_eq!(world.sent(Operation::FollowUp).priority, Bulk);
    world.respond(&query, NotFound);
    world.respond(&other, Success);
    world.assert_nothing_sent();
    world
}

#[test]
fn a_lost_request_frees_the_window_although_a_late_response_has_queued_its_refund() {
    let mut world = queued_in_flight();
    world.advance(world.config.channels[0].reply_timeout_us);
    let last = world.sent(Operation::FollowUp);
    world.respond(&last, Success);
    assert_eq!(refunded(&world, 1), 2);
}

#[test]
fn a_refund_queued_in_flight_reaches_the_operators_while_the_channel_is_down() {
    let mut world = queued_in_flight();
    world.feed(Input::ChannelUp { channel: 1, up: false });
    world.advance(7_300 * SECOND);
    assert_eq!(world.engine.stats().manual, 1);
}

#[test]
fn a_reversal_queued_behind_a_query_reaches_the_operators_while_the_channel_is_down() {
    let mut world = world_of(|_| ());
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, Evidence::Lost);
    next(&mut world, Operation::Query);
    world.feed(Input::ChannelUp { channel: 1, up: false });
    world.reverse("a");
    world.run_until_idle();
    world.advance(7_300 * SECOND);
    assert_eq!(world.engine.stats().manual, 1);
}
