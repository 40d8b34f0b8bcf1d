//! Tests of failed charges that the provider requires to be reversed
//! (docs/internals/state-machine.md, C16).

use super::adapters::{next, provider, world_with};
use super::*;
use protocol::channel::ChannelStatus;
use protocol::code::{OrderState, Reason};

const FAILED: Evidence = Evidence::NeedsReversal { detail: Reason::ChannelDeclined as u16 };

/// Simulates a provider whose charge has failed, and that loses the first `lost` reversals, until
/// the payment ends. Returns the charge's age at each reversal, in seconds.
fn reversals(world: &mut World, lost: usize) -> Vec<u64> {
    let mut ages = Vec::new();
    for _ in 0..600 {
        while let Some(operation) = world.out.sends.first().map(|send| send.operation.operation) {
            let send = world.sent(operation);
            if operation == Operation::Reverse {
                ages.push((world.now.wall_us / 1000 - world.view("a").created_at_ms) / 1000);
                world.respond(&send, ChannelStatus::Unavailable);
            } else if ages.len() > lost {
                world.respond(&send, ChannelStatus::Reversed);
            } else {
                world.evidence(send.operation, FAILED);
            }
        }
        world.advance(SECOND / 10);
    }
    world.assert_follower_agrees();
    ages
}

fn outcome(world: &World) -> (OrderState, Reason) {
    (world.view("a").state, world.view("a").reason)
}

#[test]
fn a_failed_charge_is_reversed_once_and_then_declined() {
    for in_first_response in [true, false] {
        let mut world = world_with(vec![provider(1), channel(2)]);
        let charge = world.pay_until_sent("a", 100);
        world.evidence(charge.operation, if in_first_response { FAILED } else { Evidence::Lost });
        assert!(matches!(reversals(&mut world, 0)[..], [15..=20]));
        assert_eq!(outcome(&world), (OrderState::Failed, Reason::ChannelDeclined));
        assert_eq!(world.out.alarms, []);
    }
}

#[test]
fn a_new_leader_sends_the_reversal_of_a_failed_charge() {
    let mut world = world_with(vec![provider(1)]);
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, FAILED);
    world.crash_at(world.log.len());
    assert_eq!(reversals(&mut world, 0).len(), 1);
    assert_eq!(outcome(&world), (OrderState::Failed, Reason::ChannelDeclined));
}

#[test]
fn a_cancelled_charge_that_fails_is_reversed_all_the_same() {
    let mut world = world_with(vec![provider(1)]);
    let charge = world.pay_until_sent("a", 100);
    world.respond(&charge, ChannelStatus::Unavailable);
    world.close("a");
    world.run_until_idle();
    assert_eq!(reversals(&mut world, 0).len(), 1);
    assert_eq!(outcome(&world), (OrderState::Closed, Reason::Cancelled));
}

#[test]
fn a_reversal_without_effect_is_repeated_twice_at_most() {
    for (lost, sent) in [(1, 2), (usize::MAX, 3)] {
        let mut world = world_with(vec![provider(1)]);
        let charge = world.pay_until_sent("a", 100);
        world.evidence(charge.operation, FAILED);
        assert_eq!(reversals(&mut world, lost).len(), sent);
        assert_eq!(outcome(&world), (OrderState::Failed, Reason::ChannelDeclined));
    }
}

#[test]
fn a_failure_that_is_reported_after_a_long_outage_is_reversed() {
    let mut world =
        world_with(vec![ChannelConfig { manual_after_us: 100 * SECOND, ..provider(1) }]);
    world.pay_until_sent("a", 100);
    world.advance(200 * SECOND);
    assert_eq!(world.view("a").state, OrderState::Manual);
    world.out.sends.clear();
    let query = next(&mut world, Operation::Query);
    world.evidence(query.operation, FAILED);
    assert_eq!(reversals(&mut world, 0).len(), 1);
    assert_eq!(outcome(&world), (OrderState::Failed, Reason::ChannelDeclined));
}

#[test]
fn a_failure_is_final_at_once_where_nothing_can_be_reversed() {
    let mut world = world_with(vec![ChannelConfig { reversible: false, ..provider(1) }]);
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, FAILED);
    assert_eq!(outcome(&world), (OrderState::Failed, Reason::ChannelDeclined));
    world.assert_nothing_sent();
}

#[test]
fn an_unsent_reversal_does_not_count() {
    let mut world = world_with(vec![provider(1)]);
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, FAILED);
    for _ in 0..600 {
        while let Some(operation) = world.out.sends.first().map(|send| send.operation.operation) {
            let send = world.sent(operation);
            let is_reversal = operation == Operation::Reverse;
            world.evidence(send.operation, if is_reversal { Evidence::NotSent } else { FAILED });
        }
        world.advance(SECOND / 10);
    }
    assert_eq!(world.view("a").state, OrderState::Processing);
    assert_eq!(reversals(&mut world, 0).len(), 1);
    assert_eq!(outcome(&world), (OrderState::Failed, Reason::ChannelDeclined));
}
