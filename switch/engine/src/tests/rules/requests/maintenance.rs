//! Tests of maintenance windows (docs/providers/routing.md).

use super::*;
use crate::Engine;
use crate::input::AdminCommand;
use crate::record::{ChannelDrain, Record};

fn world() -> World {
    World::with(config(vec![channel(1), channel(2)]))
}

/// Changes the windows of channel 1, in hours since the world began.
fn change(world: &mut World, scheduled: bool, hours: &[(u64, u64)]) -> Result<String, String> {
    let ms = |hour: u64| START_WALL / 1000 + hour * 3_600_000;
    let periods = hours.iter().map(|&(start, end)| (ms(start), ms(end))).collect();
    world.command(AdminCommand::PlanMaintenance { channel: 1, scheduled, periods })
}

fn channel_at(world: &mut World, hour: u64) -> u16 {
    world.jump(
        world.now.mono_us + (START_WALL + hour * 3_600 * SECOND).saturating_sub(world.now.wall_us),
    );
    world.paid(&format!("order-{}", world.log.len()), 100).channel
}

#[test]
fn windows_start_and_end_across_failovers_and_checkpoints() {
    let mut world = world();
    change(&mut world, true, &[(5, 6), (1, 3), (2, 4)]).unwrap();
    for (hour, expected) in (0..).zip([1, 2, 2, 2, 1, 2, 1]) {
        assert_eq!(channel_at(&mut world, hour), expected, "hour {hour}");
        world.assert_follower_agrees();
        world.crash_at(world.log.len());
        assert_eq!(channel_at(&mut world, hour), expected, "replayed, hour {hour}");
        let mut chunks = Vec::new();
        world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
        world.engine = Engine::restore(world.config.clone(), chunks).unwrap();
        world.lead();
    }
}

#[test]
fn an_idle_shard_follows_the_windows_of_shard_0() {
    let (mut first, mut other) = (world(), world());
    change(&mut first, true, &[(1, 2)]).unwrap();
    other.engine.sync_drains(&first.engine);
    for expected in [false, true, false] {
        other.engine.set_time(other.now);
        assert_eq!(other.engine.is_drained(1), expected);
        other.jump(other.now.mono_us + 3_600 * SECOND);
    }
}

#[test]
fn neither_the_end_nor_a_cancellation_lifts_a_drain_or_a_hold() {
    let own = ChannelDrain { operator: short("ben"), channel: 1, drained: true };
    for drain in [own, ChannelDrain::hold(1)[1]] {
        let mut world = world();
        change(&mut world, true, &[(0, 1), (2, 3)]).unwrap();
        Record::ChannelDrain(drain).append(world.now.wall_us, &mut world.out.block);
        world.run_until_idle();
        assert_eq!([1, 2].map(|hour| channel_at(&mut world, hour)), [2, 2]);
        assert!(change(&mut world, false, &[(2, 3)]).unwrap().contains("drained by"));
        assert_eq!(channel_at(&mut world, 2), 2);
    }
}

#[test]
fn only_its_cancellation_ends_a_window_early() {
    let mut world = world();
    change(&mut world, true, &[(0, 2), (1, 3)]).unwrap();
    let undrained = world.command(AdminCommand::DrainChannel { channel: 1, drained: false });
    assert!(undrained.unwrap().contains("--window now"));
    assert!(change(&mut world, false, &[(0, 1)]).unwrap_err().contains("no such"));
    assert_eq!(channel_at(&mut world, 0), 2);
    change(&mut world, false, &[(0, 2)]).unwrap();
    assert_eq!([0, 1].map(|hour| channel_at(&mut world, hour)), [1, 2]);
}

#[test]
fn windows_are_bounded() {
    let mut world = world();
    assert_eq!(channel_at(&mut world, 1), 1);
    for bad in [(0, 1), (3, 3), (3, 2), (2, 171), (9_000, 9_001)] {
        change(&mut world, true, &[(1, 2), bad]).unwrap_err();
    }
    change(&mut world, true, &[]).unwrap_err();
    assert_eq!(channel_at(&mut world, 1), 1);
    let most = Vec::from_iter((1..=64).map(|hour| (hour, hour + 1)));
    for _retry in 0..2 {
        change(&mut world, true, &most).unwrap();
    }
    change(&mut world, true, &[(70, 71)]).unwrap_err();
    channel_at(&mut world, 2);
    change(&mut world, true, &[(70, 71)]).unwrap();
    assert_eq!(world.engine.drains().maintenance.of(1, 0).count(), 64, "the ended one is deleted");
}

#[test]
fn a_skip_names_the_window_unless_the_channel_is_drained_anyway() {
    let mut world = world();
    change(&mut world, true, &[(0, 1)]).unwrap();
    for (order, drained, detail) in [("a", false, Some("maintenance")), ("b", true, None)] {
        world.command(AdminCommand::DrainChannel { channel: 1, drained }).unwrap();
        world.paid(order, 100);
        let digest = protocol::channel::order_digest(&mch(), &no(order));
        let skip = world.engine.skips(&digest, &world.view(order).attempts[0]).unwrap()[0];
        let why = crate::routing::SkipReason::NAMES[usize::from(skip.reason)];
        assert_eq!((skip.channel, why, skip.detail), (1, "drained", detail));
    }
}

#[test]
fn the_retry_delay_follows_the_earliest_channel() {
    let world = &mut world();
    let retry_ms = |world: &mut World| {
        let request = world.pay("a", 100);
        world.order_reply(request).unwrap().retry_after_ms
    };
    change(world, true, &[(0, 1), (1, 2), (3, 4)]).unwrap();
    world.feed(crate::Input::ChannelUp { channel: 2, up: false });
    assert_eq!(retry_ms(world), 200);
    world.command(AdminCommand::DrainChannel { channel: 2, drained: true }).unwrap();
    for (seconds, expected) in [(0, 60_000), (3_593, 60_000), (3_600, 7_000)] {
        world.advance(seconds * SECOND);
        assert_eq!(retry_ms(world), expected);
    }
}
