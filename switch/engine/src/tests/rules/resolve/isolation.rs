//! Tests that reversals wait while a site is unreachable and the channel does not respond
//! (docs/internals/state-machine.md, C11). This leader may be the one that is cut off. Operators
//! may have restarted the cluster without it, and reported the charge as paid.

use super::adapters::{provider, world_with};
use super::throttled::{inconclusive, serve};
use super::*;
use protocol::channel::ChannelStatus;
use protocol::code::OrderState;

fn barcode_in_doubt(lacks_member: bool) -> World {
    let mut world = world_with(vec![provider(1)]);
    world.engine.set_lacks_member(lacks_member, world.now);
    in_doubt(&mut world, "a");
    world
}

fn reverses_in_silence(world: &mut World, seconds: u64) -> bool {
    serve(world, seconds, |_, _| {}).contains(&Operation::Reverse)
}

#[test]
fn a_silent_channel_is_queried_again_before_a_reversal_after_any_outage() {
    assert!(reverses_in_silence(&mut barcode_in_doubt(false), 100));
    for seconds in [100, 2 * provider(1).manual_after_us / SECOND] {
        // Wallets' adapters report a payer who has not confirmed as `Unavailable`.
        for status in [ChannelStatus::Success, ChannelStatus::Unavailable, ChannelStatus::NotFound]
        {
            let world = &mut barcode_in_doubt(true);
            assert!(!reverses_in_silence(world, seconds));
            assert_eq!(world.view("a").state, OrderState::Processing);
            let requests = serve(world, 100, |world, send| world.respond(send, status));
            let state = world.view("a").state;
            let is_undone = requests.contains(&Operation::Reverse)
                || matches!(state, OrderState::Failed | OrderState::Closed);
            let is_paid = status == ChannelStatus::Success;
            assert_eq!((state == OrderState::Paid, is_undone), (is_paid, !is_paid), "{status:?}");
        }
    }
}

#[test]
fn the_members_return_ends_the_wait_after_one_more_query() {
    let world = &mut barcode_in_doubt(true);
    assert!(!reverses_in_silence(world, 100));
    world.engine.set_lacks_member(false, world.now);
    let requests = serve(world, 100, |_, _| {});
    assert!(requests[0] == Operation::Query && requests.contains(&Operation::Reverse));
}

#[test]
fn a_merchants_cancellation_does_not_wait() {
    let world = &mut barcode_in_doubt(true);
    assert!(!reverses_in_silence(world, 100));
    world.reverse("a");
    assert!(reverses_in_silence(world, 20));
}

#[test]
fn one_silent_barcode_is_reversed_while_another_shard_gets_responses() {
    for every_s in [1, 20] {
        let (world, other) = (&mut barcode_in_doubt(true), &mut barcode_in_doubt(true));
        assert!((0..160 / every_s).any(|_| {
            other.engine.on_channel_response(1, world.now);
            world.engine.sync_response_times(&mut other.engine);
            reverses_in_silence(world, every_s)
        }));
    }
}

#[test]
fn the_errors_of_a_bridge_in_the_same_city_count_as_silence() {
    let requests = serve(&mut barcode_in_doubt(true), 200, |world, send| {
        inconclusive(world, send, Evidence::PROVIDER_ERROR);
    });
    assert!(!requests.contains(&Operation::Reverse));
}

#[test]
fn unsent_queries_do_not_show_that_the_provider_is_reachable() {
    let world = &mut barcode_in_doubt(true);
    serve(world, 100, |world, query| {
        world.evidence(query.operation, Evidence::NotSent);
        world.jump(world.now.mono_us + 1);
        world.engine.on_channel_response(1, world.now);
    });
    super::adapters::next(world, Operation::Query);
    world.advance(SECOND);
    world.engine.on_channel_response(1, world.now);
    assert!(!reverses_in_silence(world, 100));
}
