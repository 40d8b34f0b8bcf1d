//! Tests of refunds that a provider rejects temporarily, or cannot finish
//! (docs/internals/state-machine.md, C9).

use super::*;
use crate::Progress;
use switch_contract::advice::{AWAIT_SALES, TOP_UP, TOP_UP_AND_REPEAT, UNFREEZE};

const BUSY: Evidence = Evidence::RetryLater { advice: None };
const LOW_BALANCE: Evidence = Evidence::RetryLater { advice: Some("top up") };

/// Refunds 40 of a payment of 100, and returns the refund's first request.
fn refunding() -> (World, Send) {
    let mut world = world_with(vec![provider(1)]);
    world.paid("a", 100);
    world.refund("a", "r", 40);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    (world, refund)
}

/// Returns the next request, which must be `operation` and be sent after exactly `seconds`.
fn after(world: &mut World, seconds: u64, operation: Operation) -> Send {
    world.advance(seconds * SECOND - 1);
    world.assert_nothing_sent();
    world.advance(1);
    world.sent(operation)
}

/// Returns the refund's progress, and the count that raises the alarm.
fn progress(world: &World) -> (Progress, u64) {
    (world.engine.doubt_views(1)[0].progress, world.engine.stats().stuck_refunds)
}

#[test]
fn a_temporarily_rejected_refund_is_retried_after_a_minute_and_queried_10_s_later() {
    let (mut world, first) = refunding();
    let mut refund = first.clone();
    for _ in 0..3 {
        world.evidence(refund.operation, BUSY);
        assert_eq!(progress(&world), (Progress::AwaitingRetry, 0));
        refund = after(&mut world, 60, Operation::FollowUp);
        assert_eq!(refund.request, first.request, "the same number and amount");
    }
    world.respond(&refund, ChannelStatus::Pending);
    assert_eq!(progress(&world), (Progress::Accepted, 0));
    let query = after(&mut world, 10, Operation::QueryFollowUp);
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(world.query_refund("a", "r").state, RefundState::Success);
    assert_eq!(world.out.alarms, []);
    world.assert_follower_agrees();
}

#[test]
fn a_refund_that_the_provider_had_lost_is_queried_10_s_after_it_is_accepted_again() {
    let (mut world, refund) = refunding();
    world.respond(&refund, ChannelStatus::Pending);
    let query = after(&mut world, 10, Operation::QueryFollowUp);
    world.respond(&query, ChannelStatus::NotFound);
    let refund = world.sent(Operation::FollowUp);
    world.respond(&refund, ChannelStatus::Pending);
    after(&mut world, 10, Operation::QueryFollowUp);
}

#[test]
fn a_retry_without_a_response_is_in_doubt() {
    let (mut world, refund) = refunding();
    world.evidence(refund.operation, BUSY);
    let refund = after(&mut world, 60, Operation::FollowUp);
    world.evidence(refund.operation, Evidence::Lost);
    after(&mut world, 10, Operation::QueryFollowUp);
    assert_eq!((progress(&world).0, &*world.out.alarms), (Progress::Unknown, &[][..]));
    world.advance(50 * SECOND);
    assert!(has_alarm(&world, AlarmKind::InDoubtTooLong));
}

#[test]
fn a_low_balance_needs_a_person_until_the_refund_is_accepted_also_after_a_failover() {
    let (mut world, refund) = refunding();
    let stuck = (Progress::Stuck("top up"), 1);
    world.evidence(refund.operation, LOW_BALANCE);
    assert_eq!(progress(&world), stuck);
    let refund = after(&mut world, 60, Operation::FollowUp);
    world.evidence(refund.operation, BUSY);
    assert_eq!(progress(&world), stuck, "a rate limit says nothing about the balance");

    world.hand_over(false);
    assert_eq!(progress(&world), (Progress::Unknown, 0));
    let query = next(&mut world, Operation::QueryFollowUp);
    world.respond(&query, ChannelStatus::NotFound);
    let refund = world.sent(Operation::FollowUp);
    world.evidence(refund.operation, LOW_BALANCE);
    assert_eq!(progress(&world), stuck);

    let refund = after(&mut world, 60, Operation::FollowUp);
    world.respond(&refund, ChannelStatus::Pending);
    assert_eq!(progress(&world), (Progress::Accepted, 0));
}

/// Returns the `DETAIL` of the response to a request.
fn detail(world: &mut World, request: u64) -> Option<String> {
    Some(world.take_reply(request).expect("a response").rare?.detail?.0)
}

fn queried_detail(world: &mut World) -> Option<String> {
    let query = world.send_refund_query("a", "r");
    detail(world, query)
}

#[test]
fn every_response_reports_a_low_balance_until_the_refund_is_accepted() {
    for (advice, end) in [
        (TOP_UP, ChannelStatus::Pending),
        (UNFREEZE, ChannelStatus::Success),
        (AWAIT_SALES, ChannelStatus::Pending),
    ] {
        let world = &mut world_with(vec![provider(1)]);
        world.paid("a", 100);
        let first = world.refund("a", "r", 40);
        world.run_until_idle();
        let refund = world.sent(Operation::FollowUp);
        assert_eq!(queried_detail(world), None);
        world.evidence(refund.operation, Evidence::RetryLater { advice: Some(advice) });
        let retry = world.refund("a", "r", 40);
        let refund = after(world, 60, Operation::FollowUp);
        for response in [detail(world, first), detail(world, retry), queried_detail(world)] {
            assert_eq!(response.as_deref(), Some(advice));
        }
        world.respond(&refund, end);
        assert_eq!(queried_detail(world), None);
    }
}

#[test]
fn advice_for_operators_does_not_reach_the_merchant() {
    for evidence in [
        Evidence::RetryLater { advice: Some("install the current keys") },
        Evidence::Stuck { advice: "another account", channel_ref: short("503") },
    ] {
        let (mut world, refund) = refunding();
        world.evidence(refund.operation, evidence);
        assert_eq!((progress(&world).1, queried_detail(&mut world)), (1, None));
    }
}

#[test]
fn a_refund_that_is_declined_for_a_low_balance_says_so() {
    for (reason, advice) in
        [(Reason::InsufficientFunds, Some(TOP_UP_AND_REPEAT)), (Reason::ChannelDeclined, None)]
    {
        let (mut world, refund) = refunding();
        world.respond_as(refund.operation, &refund, ChannelStatus::Declined, reason.wire());
        world.crash_at(world.log.len());
        assert_eq!(queried_detail(&mut world).as_deref(), advice);
    }
}

#[test]
fn an_accepted_refund_that_is_stuck_needs_a_person_until_it_ends() {
    let (mut world, refund) = refunding();
    let stuck = Evidence::Stuck { advice: "another account", channel_ref: short("503") };
    world.evidence(refund.operation, stuck.clone());
    assert_eq!(progress(&world), (Progress::Stuck("another account"), 1));
    world.crash_at(world.log.len());
    let query = next(&mut world, Operation::QueryFollowUp);
    world.evidence(query.operation, stuck);
    assert_eq!(progress(&world), (Progress::Stuck("another account"), 1));
    let query = after(&mut world, 10, Operation::QueryFollowUp);
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(world.engine.stats().stuck_refunds, 0);
}

#[test]
fn a_refund_that_is_always_deferred_needs_a_person_and_is_never_given_up() {
    let (mut world, mut refund) = refunding();
    for times in 1..=60 {
        world.evidence(refund.operation, BUSY);
        assert_eq!(progress(&world).1, u64::from(times >= 30));
        refund = after(&mut world, if times < 30 { 60 } else { 300 }, Operation::FollowUp);
    }
    assert_eq!(world.query_refund("a", "r").state, RefundState::Processing);
    assert_eq!(world.out.alarms, []);
}

/// The responses arrive out of order. The retry may be in transit when the query finds nothing.
#[test]
fn a_rejection_does_not_count_against_a_later_repeat() {
    let (mut world, refund) = refunding();
    let reason = Reason::ChannelDeclined.wire();
    world.respond_as(refund.operation, &refund, ChannelStatus::Unavailable, reason);
    world.evidence(refund.operation, BUSY);
    let repeat = after(&mut world, 60, Operation::FollowUp);
    world.evidence(repeat.operation, Evidence::Lost);
    let query = next(&mut world, Operation::QueryFollowUp);
    world.respond(&query, ChannelStatus::NotFound);
    assert_eq!(world.query_refund("a", "r").state, RefundState::Processing);
}
