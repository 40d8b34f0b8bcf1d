//! Tests of the invariant checks (docs/internals/state-machine.md, C13). Each corrupts the leader's
//! state or skips its validation.

use super::*;
use crate::order::FollowUpKind;
use protocol::channel::ChannelStatus;

fn assert_stopped(world: &mut World) {
    assert!(has_alarm(world, AlarmKind::InvariantViolated));
    assert!(!world.commit(), "it reached the log");
    world.out.alarms.clear();
}

#[test]
fn a_refund_beyond_the_charge_is_rejected_although_the_totals_allow_it() {
    let mut world = World::new();
    let sequence = world.paid("a", 100).operation.sequence;
    world.refund("a", "r1", 60);
    world.run_until_idle();
    world.engine.state.corrupt().orders[sequence].reserved = 0;
    assert_eq!(refund_code(&mut world, "a", "r2", 41), Code::Internal);
    assert_stopped(&mut world);
    assert_eq!(refund_code(&mut world, "a", "r2", 40), Code::Ok);
}

#[test]
fn a_reversal_that_would_stop_every_replica_is_rejected() {
    let mut world = World::new();
    let sequence = world.paid("a", 100).operation.sequence;
    world.engine.state.corrupt().orders[sequence].refunded = i64::MAX;
    let request = world.reverse("a");
    assert_eq!(world.order_reply(request).unwrap().code, Code::Internal);
    assert_stopped(&mut world);
}

#[test]
fn an_automatic_refund_needs_a_matching_charge() {
    let mut world = World::new();
    let [paid, open] = [world.paid("a", 100), world.pay_until_sent("b", 100)];
    for (charge, kind, amount) in [
        (&paid, FollowUpKind::Orphan, 100),
        (&paid, FollowUpKind::Reversal, 101),
        (&paid, FollowUpKind::Reversal, -1),
        (&open, FollowUpKind::Reversal, 100),
    ] {
        let World { engine, now, out, .. } = &mut world;
        engine.start_auto_refund(charge.operation.sequence, kind, 1, amount, *now, out);
        assert_stopped(&mut world);
    }
}

#[test]
fn no_attempt_starts_beside_an_open_a_paid_or_a_proposed_one() {
    let mut world = world_of(|_| ());
    let charges =
        [world.pay_until_sent("a", 100), world.paid("b", 100), world.pay_until_sent("c", 100)];
    world.respond_uncommitted(&charges[2], ChannelStatus::Declined);
    world.propose();
    for charge in charges {
        world.engine.start_next(charge.operation.sequence, 2, world.now, &mut world.out);
        assert_stopped(&mut world);
    }
}
