//! Routing by the rate of charges that fail (docs/providers/routing.md).

use super::services::{service, world_with};
use super::*;
use crate::capacity::Capacity;
use crate::input::Obstacle;
use protocol::channel::ChannelStatus::{self, Declined, Success, Unavailable};

fn site(channels: Vec<ChannelConfig>) -> World {
    let mut world = world_with(channels);
    world.engine.swap_capacity(&mut Capacity::new(2));
    world
}

fn response(send: &Send, said: ChannelStatus, said_detail: u16) -> Option<Evidence> {
    let mut evidence = success(send, 1);
    if let Evidence::Answered { status, detail, .. } = &mut evidence {
        (*status, *detail) = (said, said_detail);
    }
    Some(evidence)
}

/// Fails so many tenths of each channel's charges.
fn failing(tenths: [u64; 2]) -> impl Fn(&Send) -> Option<Evidence> {
    move |send| match send.operation.sequence * 3 % 10 < tenths[usize::from(send.channel) - 1] {
        true => response(send, Unavailable, Evidence::PROVIDER_ERROR),
        false => response(send, Success, 0),
    }
}

/// Ages the rates, and returns how many of them leader placement sees.
fn age(world: &mut World) -> usize {
    let mut capacity = Capacity::default();
    world.engine.swap_capacity(&mut capacity);
    capacity.age_failures(&world.engine, world.now).for_each(drop);
    let unavoided = capacity.unavoided_failures().count();
    world.engine.swap_capacity(&mut capacity);
    unavoided
}

/// Makes 100 payments in ten seconds while queries work. Returns how many began at channel 1.
fn sell(world: &mut World, provider: impl Fn(&Send) -> Option<Evidence>) -> usize {
    let is_at_first = |_: &u32| {
        let charge = world.charged(&format!("p{}", world.now.mono_us), 1);
        provider(&charge).into_iter().for_each(|it| world.evidence(charge.operation, it));
        world.pass(SECOND / 10);
        while let Some(send) = world.out.sends.pop() {
            world.answer(&send, Success);
        }
        age(world);
        charge.channel == 1
    };
    (0..100).filter(is_at_first).count()
}

#[test]
fn traffic_leaves_a_failing_channel_tries_it_rarely_and_returns() {
    for kind in [channel, service] {
        let world = &mut site(vec![kind(1), kind(2)]);
        assert_eq!(sell(world, failing([0, 0])), 100);
        assert!(sell(world, failing([10, 0])) <= 10);
        assert_eq!(sell(world, failing([10, 0])), 5);
        assert_eq!(age(world), 0, "with a standby, no leader needs to move");
        assert!(sell(world, failing([0, 0])) >= 40);
        assert_eq!(sell(world, failing([0, 0])), 100);
    }
}

#[test]
fn silence_counts_once_it_is_overdue_and_trials_go_one_at_a_time() {
    let slow =
        ChannelConfig { reply_timeout_us: 15 * SECOND, reply_grace_us: 10 * SECOND, ..service(1) };
    let world = &mut site(vec![slow, service(2)]);
    let hangs = |send: &Send| response(send, Success, 0).filter(|_| send.channel == 2);
    assert!(sell(world, hangs) < 60);
    assert!(sell(world, hangs) <= 2);
}

#[test]
fn the_lower_rate_wins_and_nothing_is_rejected() {
    let world = &mut site(vec![service(1), service(2)]);
    sell(world, failing([10, 3]));
    assert_eq!(sell(world, failing([10, 3])), 5);
    assert_eq!(age(world), 1, "another site may do better at channel 2");
}

#[test]
fn declines_password_prompts_throttling_and_our_own_stalls_move_nothing() {
    let world = &mut site(vec![service(1), service(2)]);
    for status in [Declined, Unavailable] {
        assert_eq!(sell(world, |send| response(send, status, 0)), 100);
    }
    for obstacle in [Obstacle::Lease, Obstacle::Busy] {
        assert_eq!(sell(world, |_| Some(Evidence::NotSentYet(obstacle))), 100);
    }
}

#[test]
fn a_stall_excuses_missing_responses_but_no_errors() {
    for (fault, expected) in [("timeout", 1), ("short", 1), ("lost", 1), ("error", 2)] {
        let world = &mut site(vec![channel(1), channel(2)]);
        let charges = Vec::from_iter((0..20).map(|at| world.charged(&format!("p{at}"), 1)));
        world.pass(if fault == "short" { 4 * SECOND } else { 0 });
        super::stalls::stall(world, if fault == "short" { SECOND } else { 4 * SECOND });
        for charge in &charges {
            match fault {
                "lost" => world.evidence(charge.operation, Evidence::Lost),
                "error" => world.answer(charge, Unavailable),
                _ => {}
            }
        }
        world.pass(2 * SECOND);
        world.out.sends.clear();
        assert_eq!(world.charged("next", 1).channel, expected, "{fault}");
    }
}
