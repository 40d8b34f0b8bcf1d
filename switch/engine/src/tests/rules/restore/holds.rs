//! Tests of held channels, which get no charges or refunds after a restore until operators release
//! them (docs/internals/state-machine.md, C18). Their providers would not recognise the retry of a
//! request that the restore has lost.

use super::adapters::{next, provider, world_with};
use super::*;
use crate::record::{ChannelDrain, Record};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState};

fn world() -> World {
    let rules = switch_channel::unionpay::BARCODE.contract.rules;
    world_with(vec![ChannelConfig { rules, reversible: false, ..provider(1) }])
}

fn record(world: &mut World, record: &Record<'_>) {
    record.append(world.now.wall_us, &mut world.out.block);
    world.run_until_idle();
}

fn hold(world: &mut World) {
    ChannelDrain::hold(1).map(Record::ChannelDrain).iter().for_each(|it| record(world, it));
}

fn drain(world: &mut World, drained: bool) {
    let drain = ChannelDrain { operator: short("alice"), channel: 1, drained };
    record(world, &Record::ChannelDrain(drain));
}

/// Asserts that a new payment, and a refund or reversal of the paid payment "a", are rejected.
fn assert_held(world: &mut World) {
    for request in [world.pay("new", 100), world.refund("a", "r", 10), world.reverse("a")] {
        assert_eq!(world.take_reply(request).map(|it| it.code()), Some(Code::ChannelUnavailable));
    }
    world.run_until_idle();
    world.assert_nothing_sent();
}

fn assert_refunds(world: &mut World, order_id: &str) {
    world.refund(order_id, "r", 10);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    world.respond(&refund, ChannelStatus::Success);
}

#[test]
fn a_held_channel_takes_no_charge_and_no_refund_until_it_is_released() {
    let mut world = world();
    world.paid("a", 100);
    hold(&mut world);
    assert_held(&mut world);
    world.crash_at(world.log.len());
    assert_held(&mut world);
    drain(&mut world, false);
    assert_refunds(&mut world, "a");
    world.paid("new", 100);
    world.assert_follower_agrees();
}

#[test]
fn a_drain_before_or_after_the_hold_does_not_weaken_it() {
    let mut world = world();
    world.paid("a", 100);
    world.paid("early", 100);
    drain(&mut world, true);
    assert_refunds(&mut world, "early");
    hold(&mut world);
    drain(&mut world, true);
    assert_held(&mut world);
}

#[test]
fn queries_continue_and_an_automatic_refund_waits_for_the_release() {
    let mut world = world();
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, Evidence::Lost);
    world.close("a");
    world.run_until_idle();
    hold(&mut world);
    let query = next(&mut world, Operation::Query);
    world.respond(&query, ChannelStatus::Success);
    world.advance(86_400 * SECOND);
    world.assert_nothing_sent();
    assert_eq!(world.query("a").state, OrderState::Processing);
    drain(&mut world, false);
    for _ in 0..300 {
        world.advance(if world.out.sends.is_empty() { SECOND } else { 0 });
    }
    let refund = world.sent(Operation::FollowUp);
    assert!(!refund.provider.as_ref().unwrap().may_be_retry);
    world.respond(&refund, ChannelStatus::Success);
    assert_eq!(world.query("a").state, OrderState::Closed);
}

#[test]
fn operators_confirm_a_waiting_refund_that_the_lost_log_has_paid() {
    let mut world = world();
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, Evidence::Lost);
    world.close("a");
    world.run_until_idle();
    hold(&mut world);
    let query = next(&mut world, Operation::Query);
    world.respond(&query, ChannelStatus::Success);
    let refund_id = world.view("a").follow_ups[0].out_refund_no;
    for (moved, state) in [(false, OrderState::Processing), (true, OrderState::Closed)] {
        world.decide(Some(refund_id.as_str()), moved, "ben");
        world.run_until_idle();
        assert_eq!(world.query("a").state, state);
    }
    drain(&mut world, false);
    world.advance(3_600 * SECOND);
    // A query precedes every decision.
    world.sent(Operation::QueryFollowUp);
    world.assert_nothing_sent();
    assert_eq!(world.query("a").refunded, 100);
    world.assert_follower_agrees();
}

#[test]
fn operators_cannot_decide_an_open_refund_without_a_hold() {
    let mut world = world();
    world.paid("a", 100);
    drain(&mut world, true);
    world.refund("a", "r", 10);
    world.run_until_idle();
    world.decide(Some("r"), true, "ben");
    world.run_until_idle();
    assert_eq!(world.query("a").refunded, 0);
}

#[test]
fn a_shard_that_is_ahead_of_shard_0_holds_the_channel() {
    let (mut first, mut other) = (world(), world());
    other.paid("a", 100);
    record(&mut other, &Record::FirstId(5_000));
    other.engine.sync_drains(&first.engine);
    assert_held(&mut other);
    hold(&mut first);
    record(&mut first, &Record::FirstId(5_000));
    other.engine.sync_drains(&first.engine);
    assert_held(&mut other);
    drain(&mut first, false);
    other.engine.sync_drains(&first.engine);
    assert_refunds(&mut other, "a");
}

#[test]
fn a_drain_keeps_its_operator_and_time_after_a_restart() {
    let mut world = world();
    drain(&mut world, true);
    world.crash_at(world.log.len());
    let drain = world.engine.drains().of(1).unwrap();
    assert_eq!((drain.operator, drain.since_ms), (short("alice"), START_WALL / 1000));
}

#[test]
fn an_operators_drain_outlasts_the_hold_from_level_11_on() {
    use crate::{Engine, Level, input::AdminCommand};
    for level in [Level::known(10).unwrap(), Level::NEWEST] {
        for drained_before in 0..2 {
            let mut world = World::at_level(level, world().config, None);
            for recovery in 0..2 {
                if recovery == drained_before {
                    drain(&mut world, true);
                }
                hold(&mut world);
            }
            let mut chunks = Vec::new();
            world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
            world.engine = Engine::restore(world.config.clone(), chunks).unwrap();
            world.lead();
            assert!(world.engine.is_held(1));
            world.command(AdminCommand::DrainChannel { channel: 1, drained: false }).unwrap();
            let left = world.engine.drains().of(1).map(|it| it.operator);
            assert_eq!(left, (level == Level::NEWEST).then(|| short("alice")));
            drain(&mut world, false);
            assert!(!world.engine.is_drained(1));
        }
    }
}
