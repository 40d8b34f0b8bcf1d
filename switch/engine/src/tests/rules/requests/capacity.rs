//! Tests of new payments at a channel that is full (docs/providers/capacity.md).

use super::*;
use crate::capacity::{Capacity, LinkCapacity, LinkReport, LinkSigning};
use crate::input::{Evidence, Input, Obstacle};
use crate::merchant::{Limits, Merchant};
use protocol::message::Unavailable;

/// Returns a world with two channels on one route, each with a limit on concurrent charges.
fn world_with(charges_max: [u32; 2]) -> World {
    let mut world = World::with(config(vec![channel(1), channel(2)]));
    let mut capacity = Capacity::new(2);
    for (channel, charges_max) in (1..).zip(charges_max) {
        let link = LinkCapacity { charges_max, per_second: 0, provider_rate: None };
        capacity.report(channel, &LinkReport::Capacity(link), world.now);
    }
    world.engine.swap_capacity(&mut capacity);
    world
}

/// Recounts the capacity in use, as the worker does before each batch.
fn count(world: &mut World) {
    let mut capacity = Capacity::default();
    world.engine.swap_capacity(&mut capacity);
    capacity.count([&mut world.engine].into_iter(), world.now);
    world.engine.swap_capacity(&mut capacity);
}

fn channels(world: &World) -> Vec<u16> {
    world.out.sends.iter().map(|send| send.channel).collect()
}

#[test]
fn the_excess_takes_the_next_channel_and_is_then_rejected_without_a_record() {
    let mut world = world_with([2, 1]);
    for order_id in ["a", "b", "c"] {
        world.pay(order_id, 100);
    }
    let (logged, request) = (world.out.block_records, world.pay("d", 100));
    let reply = world.order_reply(request).unwrap();
    assert_eq!((reply.code, world.out.block_records), (Code::ChannelUnavailable, logged));
    assert!(reply.retry_after_ms > 0);
    world.run_until_idle();
    assert_eq!(channels(&world), [1, 1, 2]);

    let first = world.out.sends.remove(0);
    world.feed(Input::Evidence { operation: first.operation, evidence: success(&first, 100) });
    count(&mut world);
    world.pay("d", 100);
    world.run_until_idle();
    assert_eq!(channels(&world), [1, 2, 1], "its order ID is still free");
}

#[test]
fn retries_later_attempts_and_refunds_are_never_rejected_for_capacity() {
    let mut world = world_with([1, 0]);
    world.pay("a", 100);
    world.run_until_idle();
    let first = world.out.sends.remove(0);
    world.feed(Input::Evidence { operation: first.operation, evidence: Evidence::NotSent });
    world.run_until_idle();
    let second = world.out.sends.remove(0);
    assert_eq!(second.channel, 2);
    world.feed(Input::Evidence { operation: second.operation, evidence: success(&second, 100) });
    world.run_until_idle();
    let request = world.pay("a", 100);
    assert_eq!(world.order_reply(request).unwrap().code, Code::Ok);
    world.refund("a", "r", 100);
    world.run_until_idle();
    assert_eq!(channels(&world), [2]);
}

#[test]
fn a_timeout_and_a_step_down_free_their_capacity() {
    for steps_down in [false, true] {
        let mut world = world_with([1, 0]);
        world.pay("a", 100);
        world.run_until_idle();
        if steps_down {
            world.hand_over(false)
        } else {
            world.advance(5 * SECOND)
        }
        count(&mut world);
        let request = world.pay("b", 100);
        assert!(world.order_reply(request).is_none(), "it waits for its charge");
    }
}

#[test]
fn what_exceeds_a_merchants_own_limit_is_no_demand() {
    let mut world = world_with([1, 0]);
    let limits = Limits { pay_per_minute: 1, burst: 1, ..limits() };
    world.put_merchant(Merchant { limits, ..merchant() });
    world.run_until_idle();
    world.pay("a", 100);
    for order_id in ["b", "c", "d"] {
        let request = world.pay(order_id, 100);
        assert_eq!(world.order_reply(request).unwrap().code, Code::RateLimited);
    }
    let mut capacity = Capacity::default();
    world.engine.swap_capacity(&mut capacity);
    assert!(capacity.demand(1, world.now) < 2.0);
}

#[test]
fn the_excess_is_not_sent_to_a_channel_that_fails() {
    let mut world = world_with([1, 100]);
    world.feed(Input::ChannelReached { channel: 2, reached: false });
    world.pay("a", 100);
    let request = world.pay("b", 100);
    assert_eq!(world.order_reply(request).unwrap().code, Code::ChannelUnavailable);
}

#[test]
fn a_rejection_names_a_limit_before_an_outage() {
    let mut world = world_with([0, 0]);
    for (channel, cause) in [(1, Unavailable::Connections), (2, Unavailable::Down)] {
        world.feed(Input::ChannelUp { channel, up: false });
        let request = world.pay("a", 100);
        assert_eq!(world.take_reply(request).unwrap().unavailable, Some(cause));
    }
}

#[test]
fn attempts_from_before_a_rate_was_added_do_not_use_it() {
    let (mut world, mut capacity) = (World::new(), Capacity::new(1));
    world.engine.site.channels[0].later_attempts = 1_000;
    capacity.count([&mut world.engine].into_iter(), world.now);
    capacity.set_rate(1, 10.0, false, world.now);
    world.engine.swap_capacity(&mut capacity);
    count(&mut world);
    world.pay("a", 100);
    world.run_until_idle();
    assert_eq!(channels(&world), [1]);
}

/// Sets each link's charges and requests awaiting a signature, at ten signatures per second.
fn set_signing(world: &mut World, links: [Option<(u32, u32)>; 2]) {
    let link =
        |(charges, waiting)| LinkSigning { charges, waiting, per_second: 10, last_overdue_us: 0 };
    let mut capacity = Capacity::default();
    world.engine.swap_capacity(&mut capacity);
    capacity.set_signing(links.into_iter().map(|it| it.map(link)));
    world.engine.swap_capacity(&mut capacity);
    count(world);
}

/// Pays until a payment is rejected. Returns how many were admitted.
fn fill(world: &mut World, prefix: &str) -> Option<usize> {
    (0..30).position(|index| {
        let request = world.pay(&format!("{prefix}{index}"), 100);
        world.take_reply(request).is_some_and(|it| it.code() == Code::ChannelUnavailable)
    })
}

#[test]
fn channels_share_the_signing_limit_and_only_unsigned_work_counts() {
    let world = &mut world_with([6, 100]);
    set_signing(world, [Some((0, 0)); 2]);
    assert_eq!(fill(world, "a"), Some(10));
    set_signing(world, [Some((0, 0)); 2]);
    assert_eq!(fill(world, "b"), Some(0), "the charges are committing");
    world.run_until_idle();
    // The first provider hangs, and three of the second one's charges are not signed yet.
    set_signing(world, [Some((6, 0)), Some((4, 3))]);
    assert_eq!(fill(world, "b"), Some(7));
    set_signing(world, [Some((6, 50)), None]);
    assert_eq!(fill(world, "c"), None, "a channel that signs nothing is exempt");
}

#[test]
fn an_unsent_charge_keeps_its_retry_and_counts_against_the_signing_limit() {
    let world = &mut world_with([100, 0]);
    world.feed(Input::ChannelUp { channel: 2, up: false });
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, Evidence::NotSentYet(Obstacle::Busy));
    set_signing(world, [Some((0, 0)); 2]);
    assert_eq!(fill(world, "b"), Some(9));
    let request = world.pay("c", 100);
    assert_eq!(world.take_reply(request).unwrap().unavailable, Some(Unavailable::Signing));
    world.advance(SECOND);
    assert!(world.out.sends.iter().any(|it| it.operation == charge.operation));
}

#[test]
fn inherited_charges_need_no_signature() {
    let world = &mut world_with([100, 100]);
    let charge = world.pay_until_sent("a", 100);
    world.feed(Input::StepDown);
    world.engine.expect_responses([charge.operation].into_iter());
    world.term += 1;
    world.lead();
    world.run_until_idle();
    set_signing(world, [Some((0, 0)); 2]);
    assert_eq!(fill(world, "b"), Some(10));
}

#[test]
fn charges_that_are_overdue_only_from_our_queue_do_not_count_against_their_channel() {
    for (waiting, overdue_us, next) in [(50, 0, 1), (50, u64::MAX, 2), (0, 0, 2)] {
        let (mut world, mut capacity) = (world_with([100, 100]), Capacity::default());
        (0..20).for_each(|index| drop(world.pay_until_sent(&format!("a{index}"), 100)));
        world.advance(SECOND / 10);
        world.engine.swap_capacity(&mut capacity);
        for waiting in [waiting, 0] {
            let link =
                LinkSigning { charges: 20, waiting, per_second: 100, last_overdue_us: overdue_us };
            capacity.set_signing([Some(link)].into_iter());
            capacity.count([&mut world.engine].into_iter(), world.now);
        }
        world.engine.swap_capacity(&mut capacity);
        world.advance(5 * SECOND);
        world.out.sends.clear();
        assert_eq!(world.pay_until_sent("b", 100).channel, next);
    }
}

#[test]
fn charges_that_are_replicating_to_distant_sites_are_no_backlog() {
    for (round_trip_us, admitted) in [(0, 4), (400_000, 8)] {
        let (world, mut capacity) = (&mut world_with([100, 100]), Capacity::default());
        (0..6).for_each(|index| drop(world.pay_until_sent(&format!("a{index}"), 100)));
        set_signing(world, [Some((0, 0)); 2]);
        world.engine.swap_capacity(&mut capacity);
        capacity.set_round_trip(round_trip_us);
        world.engine.swap_capacity(&mut capacity);
        count(world);
        assert_eq!(fill(world, "b"), Some(admitted));
    }
}
