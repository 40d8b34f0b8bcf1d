//! Tests of subscribers that lag behind in reading their event streams.

use super::*;
use std::collections::VecDeque;

/// 1,000 events wait, 15 arrive each second, and the subscribers together handle 25. Returns the
/// unread events after two minutes.
fn backlog_left(subscribers: usize, reports_lag: bool) -> usize {
    let mut config = default_config();
    (config.outbox_max, config.orders_max) = (3_000, 3_000);
    let mut world = World::with(config);
    let mut streams = vec![VecDeque::new(); subscribers];
    for connection in 0..subscribers {
        world.feed(Input::Subscribe { waiter: subscriber(connection as u64), gateway: 1 });
    }
    for second in 0..120 {
        for index in 0..if second == 0 { 1_000 } else { 15 } {
            world.paid(&format!("{second}-{index}"), 100);
        }
        for (to, event, _) in world.out.events.drain(..) {
            streams[to.connection as usize].push_back((to, event.event_id, world.now.mono_us));
        }
        for turn in 0..25 {
            let next = streams[turn % subscribers].pop_front();
            let Some((waiter, event_id, sent_us)) = next else { continue };
            world.feed(Input::EventAck { event_id, waiter });
            if reports_lag && turn < subscribers {
                world.feed(Input::EventLag { waiter, lag_us: world.now.mono_us - sent_us });
            }
        }
        world.run_until_idle();
        world.advance(SECOND);
    }
    streams.iter().map(VecDeque::len).sum()
}

#[test]
fn subscribers_that_outpace_new_events_catch_up() {
    assert!(backlog_left(1, false) > 1_000, "retries alone make the backlog grow");
    assert_eq!([backlog_left(1, true), backlog_left(5, true)], [0, 0]);
}

fn lag_for(world: &mut World, connections: &[u64], lag_us: u64, seconds: u64) {
    for _ in 0..seconds {
        for connection in connections {
            world.feed(Input::EventLag { waiter: subscriber(*connection), lag_us });
        }
        world.advance(SECOND);
    }
}

/// Returns a world whose event has queued behind other shards' for a minute, partly while paused.
fn with_unread_event() -> World {
    let mut world = default_world();
    world.feed(Input::Subscribe { waiter: subscriber(1), gateway: 1 });
    world.paid("a", 100);
    for paused in [true, false] {
        world.feed(Input::PauseEvents { connection: 1, stream: 1, paused });
        lag_for(&mut world, &[1], HOUR, 30);
    }
    assert_eq!(take_events(&mut world).len(), 1);
    world
}

#[test]
fn an_event_is_retried_once_its_subscriber_skips_it_or_is_stuck() {
    for progressing in [&[1][..], &[]] {
        let mut world = with_unread_event();
        lag_for(&mut world, progressing, 20 * SECOND, 25);
        assert_eq!(take_events(&mut world), [(1, "a".to_owned())]);
    }
}

#[test]
fn an_unread_event_moves_to_a_subscriber_that_is_not_behind() {
    let mut world = with_unread_event();
    world.feed(Input::Subscribe { waiter: subscriber(2), gateway: 1 });
    lag_for(&mut world, &[1], HOUR, 16);
    assert_eq!(take_events(&mut world), [(2, "a".to_owned())]);
}

#[test]
fn the_events_of_an_ended_subscription_move_even_to_one_that_is_behind() {
    let mut world = with_unread_event();
    world.feed(Input::Subscribe { waiter: subscriber(2), gateway: 1 });
    lag_for(&mut world, &[1, 2], HOUR, 16);
    assert!(take_events(&mut world).is_empty());
    world.feed(Input::ConnectionClosed { connection: 1 });
    world.advance(SECOND);
    assert_eq!(take_events(&mut world), [(2, "a".to_owned())]);
}
