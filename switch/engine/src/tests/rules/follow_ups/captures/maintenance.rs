//! Tests of card refunds and captures while the acquirer has six hours of scheduled maintenance,
//! the window (docs/internals/state-machine.md, C11). A refund advice may be retried, but a refund
//! request is sent only once.

use super::*;
use crate::input::AdminCommand;
use protocol::code::RefundState;

const HOUR_S: u64 = 3_600;

fn acquirer(refunds: CardRefunds) -> ChannelConfig {
    let hour_us = HOUR_S * SECOND;
    ChannelConfig {
        manual_after_us: 2 * hour_us,
        authorise_max_us: 24 * hour_us,
        ..host(1, refunds)
    }
}

fn schedule(world: &mut World, scheduled: bool) {
    let periods = vec![(START_WALL / 1000, START_WALL / 1000 + 6 * HOUR_S * 1000)];
    world.command(AdminCommand::PlanMaintenance { channel: 1, scheduled, periods }).unwrap();
}

fn refunding_by(refunds: CardRefunds) -> World {
    let mut world = World::with(config(vec![acquirer(refunds)]));
    world.put_account(None, "SHOP/T1/5411").unwrap();
    world.paid("a", 100);
    schedule(&mut world, true);
    assert_eq!(refund_code(&mut world, "a", "r", 40), Code::Ok);
    world.run_until_idle();
    world
}

fn refunding() -> World {
    refunding_by(CardRefunds::Advice)
}

fn inconclusive(code: &str) -> Evidence {
    Evidence::Inconclusive { code: short(code) }
}

/// Gives all requests this result until the window is `age_s` seconds old. Returns their count.
fn fail_until(world: &mut World, age_s: u64, result: &Evidence) -> usize {
    let mut copies = 0;
    while world.now.wall_us < START_WALL + age_s * SECOND {
        while let Some(send) = world.out.sends.pop() {
            world.evidence(send.operation, result.clone());
            copies += 1;
        }
        world.advance(SECOND);
    }
    copies
}

fn refund_state(world: &mut World) -> RefundState {
    world.query_refund("a", "r").state
}

/// Fails all requests during the window, and approves the retry that must be sent at its end.
fn outlast(world: &mut World, result: &Evidence, change_leader: fn(&mut World)) -> Send {
    fail_until(world, HOUR_S + 7, result);
    change_leader(world);
    fail_until(world, 6 * HOUR_S, result);
    let copy = world.sent(Operation::FollowUp);
    world.respond(&copy, Success);
    assert_eq!(world.out.alarms, []);
    world.assert_follower_agrees();
    copy
}

const LEADER_CHANGES: [fn(&mut World); 4] =
    [|_| {}, |it| it.hand_over(false), |it| it.crash_at(it.log.len()), restart_from_checkpoint];

#[test]
fn an_unprocessed_refund_outlasts_the_window_under_any_leader() {
    for change in LEADER_CHANGES {
        for (refunds, result) in [
            (CardRefunds::Advice, inconclusive("91")),
            (CardRefunds::Advice, Evidence::NotSent),
            (CardRefunds::Request, Evidence::NotSent),
        ] {
            let world = &mut refunding_by(refunds);
            let copy = outlast(world, &result, change);
            assert_eq!(copy.provider.unwrap().may_be_retry, !result.is_unsent());
            assert_eq!(refund_state(world), RefundState::Success);
            assert!(world.log.len() < 100);
        }
    }
}

#[test]
fn a_capture_outlasts_the_window_whatever_its_copies_got() {
    for change in LEADER_CHANGES {
        let world = &mut authorised(world_with(vec![acquirer(CardRefunds::Off)]));
        schedule(world, true);
        capture(world, 60);
        world.run_until_idle();
        outlast(world, &Evidence::Lost, change);
        assert_eq!(state(world).0, Paid);
    }
}

#[test]
fn a_refund_that_may_be_booked_keeps_its_limit() {
    let doubts: [fn(&mut World, Send); 4] = [
        |_, _| {},
        |world, copy| world.evidence(copy.operation, inconclusive("96")),
        |world, _| world.crash_at(world.log.len()),
        |world, _| world.restore_at(world.log.len() - 1),
    ];
    for doubt in doubts {
        let world = &mut refunding();
        fail_until(world, 1, &inconclusive("91"));
        let copy = next(world, REFUND);
        doubt(world, copy);
        // This shard stands in for shard 0.
        world.engine.site.shard0.newest_restore = world.engine.newest_restore();
        fail_until(world, 2 * HOUR_S + 120, &inconclusive("91"));
        assert_eq!(refund_state(world), RefundState::Manual);
        assert_eq!(fail_until(world, 7 * HOUR_S, &inconclusive("91")), 0);
    }
    let world = &mut refunding_by(CardRefunds::Request);
    assert_eq!(fail_until(world, 7 * HOUR_S, &inconclusive("91")), 1);
    assert_eq!(refund_state(world), RefundState::Manual);
}

#[test]
fn the_clock_runs_after_a_window_has_ended_or_is_cancelled() {
    for (end_h, up) in [(3, true), (6, true), (3, false), (6, false)] {
        let world = &mut refunding();
        world.feed(Input::ChannelUp { channel: 1, up });
        fail_until(world, end_h * HOUR_S, &inconclusive("91"));
        if end_h < 6 {
            schedule(world, false);
        }
        fail_until(world, (end_h + 2) * HOUR_S - 1, &inconclusive("91"));
        assert_eq!(refund_state(world), RefundState::Processing);
        fail_until(world, (end_h + 2) * HOUR_S + 61, &inconclusive("91"));
        assert_eq!(refund_state(world), RefundState::Manual);
    }
}

#[test]
fn new_refunds_are_rejected_only_while_the_acquirer_fails() {
    let world = &mut refunding();
    for age_s in [1, 100, 200, HOUR_S, 3 * HOUR_S] {
        fail_until(world, age_s, &inconclusive("91"));
        if matches!(age_s, 100 | 200) {
            // So far, only single issuers may be down.
            assert_eq!(refund_code(world, "a", &format!("r{age_s}"), 1), Code::Ok);
            world.run_until_idle();
            fail_until(world, age_s + 1, &inconclusive("91"));
        }
        let request = world.refund("a", "s", 1);
        let reply = world.refund_reply(request).expect("rejected");
        assert_eq!((reply.code, reply.retry_after_ms), (Code::ChannelUnavailable, 60_000));
    }
    world.advance(600 * SECOND);
    let copy = world.sent(Operation::FollowUp);
    world.respond(&copy, Success);
    assert_eq!(refund_code(world, "a", "s", 1), Code::Ok);
}

#[test]
fn refunds_are_tried_again_although_no_retry_can_detect_the_recovery() {
    let world = &mut refunding_by(CardRefunds::Request);
    for age_s in [100, 200] {
        fail_until(world, age_s, &inconclusive("91"));
        assert_eq!(refund_code(world, "a", &format!("r{age_s}"), 1), Code::Ok);
        world.run_until_idle();
    }
    fail_until(world, HOUR_S, &inconclusive("91"));
    assert_eq!(refund_code(world, "a", "s", 1), Code::ChannelUnavailable);
    fail_until(world, 2 * HOUR_S, &inconclusive("91"));
    assert_eq!(refund_code(world, "a", "s", 1), Code::Ok);
}

#[test]
fn a_paid_sale_is_reversed_while_the_acquirer_fails() {
    let world = &mut refunding();
    schedule(world, false);
    let refund = world.sent(Operation::FollowUp);
    world.paid("b", 100);
    schedule(world, true);
    world.evidence(refund.operation, inconclusive("91"));
    world.run_until_idle();
    assert_eq!(refund_code(world, "b", "s", 1), Code::ChannelUnavailable);
    world.reverse("b");
    world.run_until_idle();
    assert_ne!(world.sent(Operation::FollowUp).operation.sequence, refund.operation.sequence);
}
