//! Queries that watch an open payment.

use super::*;
use crate::input::{Input, OrderInput};
use crate::merchant::{Limits, LimitsChange, Merchant};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState};
use protocol::message::kind;

fn watch(world: &mut World, number: &str) -> u64 {
    let query = OrderInput { watch: true, ..world.order_input(number, kind::QUERY) };
    world.give(Input::Query(query));
    query.origin.waiter.correlation
}

fn told(world: &mut World, asked: u64) -> Option<(Code, OrderState)> {
    world.order_reply(asked).map(|reply| (reply.code, reply.state))
}

/// A merchant with room for one query.
fn with_rate(query_per_minute: u32) -> World {
    let (mut world, limits) = (World::new(), Limits { query_per_minute, burst: 1, ..limits() });
    world.put_merchant(Merchant { limits, ..merchant() });
    world.settle();
    world
}

#[test]
fn a_watch_is_told_the_outcome_and_takes_no_rate_while_a_query_is_answered_at_once() {
    let mut world = with_rate(1);
    let send = world.charged("a", 100);
    let asked = watch(&mut world, "a");
    assert_eq!(told(&mut world, asked), None);
    let plain = world.query("a");
    assert_eq!((plain.code, plain.state), (Code::Ok, OrderState::Processing));
    world.answer(&send, ChannelStatus::Success);
    assert_eq!(told(&mut world, asked), Some((Code::Ok, OrderState::Paid)));
    for number in ["a", "unknown"] {
        let asked = watch(&mut world, number);
        assert_eq!(told(&mut world, asked), Some((Code::RateLimited, OrderState::None)));
    }
}

#[test]
fn a_watch_ends_with_the_bound_and_tells_nothing_that_a_crash_could_lose() {
    let mut world = with_rate(1);
    world.pay("a", 100);
    let asked = watch(&mut world, "a");
    world.jump(world.now.mono_us + world.engine.config.sync_wait_us);
    world.give(Input::Tick);
    assert_eq!(told(&mut world, asked), None);
    world.settle();
    world.sent(Operation::Charge);
    assert_eq!(told(&mut world, asked), Some((Code::Ok, OrderState::Processing)));
}

#[test]
fn watches_leave_room_for_a_cancel_and_are_forbidden_with_queries() {
    let mut world = with_rate(1);
    world.charged("a", 100);
    let room = world.engine.config.waiters_per_order_max;
    for _ in 0..room {
        watch(&mut world, "a");
    }
    assert_eq!(world.engine.stats().waiters, u64::from(room / 2));

    let mut world = with_rate(0);
    world.charged("a", 100);
    let asked = watch(&mut world, "a");
    assert_eq!(told(&mut world, asked), Some((Code::RateLimited, OrderState::None)));
}

fn long_poll(world: &mut World, known: OrderState) -> u64 {
    let mut query = world.order_input("a", kind::QUERY);
    (query.watch, query.known_state, query.origin.wait_us) = (true, Some(known.wire()), u64::MAX);
    world.give(Input::Query(query));
    world.give(Input::Tick);
    query.origin.waiter.correlation
}

const WAITING: Option<(Code, OrderState)> = Some((Code::Ok, OrderState::WaitPayer));

/// The payment "a" waits for its payer, and the merchant's query rate is used up.
fn with_payer() -> World {
    let mut world = with_rate(1);
    let send = world.charged("a", 100);
    world.answer(&send, ChannelStatus::Pending);
    assert_eq!(world.query("a").state, OrderState::WaitPayer);
    world
}

#[test]
fn a_long_poll_lasts_thirty_seconds_unless_it_missed_a_change() {
    let mut world = with_payer();
    let outdated = long_poll(&mut world, OrderState::Processing);
    assert_eq!(told(&mut world, outdated), WAITING);
    let asked = long_poll(&mut world, OrderState::WaitPayer);
    for (seconds, expected) in [(29, None), (1, WAITING)] {
        world.jump(world.now.mono_us + seconds * SECOND);
        world.give(Input::Tick);
        assert_eq!(told(&mut world, asked), expected);
    }
}

#[test]
fn abandoned_long_polls_make_room_for_new_ones() {
    let mut world = with_payer();
    let polls = [(); 20].map(|()| long_poll(&mut world, OrderState::WaitPayer));
    let (displaced, held) = polls.split_at(18);
    assert!(displaced.iter().all(|it| told(&mut world, *it) == WAITING));
    assert!(held.iter().all(|it| told(&mut world, *it).is_none()));
    world.jump(world.now.mono_us + 30 * SECOND);
    world.give(Input::Tick);
    assert!(held.iter().all(|it| told(&mut world, *it) == WAITING));
}

#[test]
fn a_stop_ends_long_polls_once_their_payment_is_durable() {
    let mut world = with_rate(1);
    let pay = world.pay("a", 100);
    let asked = long_poll(&mut world, OrderState::Processing);
    world.give(Input::EndWatches);
    assert_eq!(told(&mut world, asked), None);
    world.settle();
    assert_eq!(told(&mut world, asked), Some((Code::Ok, OrderState::Processing)));
    let asked = long_poll(&mut world, OrderState::Processing);
    world.give(Input::EndWatches);
    assert_eq!(told(&mut world, asked), Some((Code::Ok, OrderState::Processing)));
    assert_eq!(told(&mut world, pay), None);
}

#[test]
fn a_merchant_may_watch_again_when_a_temporary_ban_on_queries_ends() {
    let mut world = with_rate(60);
    let ban = LimitsChange { query_per_minute: Some(0), ..LimitsChange::default() };
    world.change_limits(ban, world.now.wall_us / 1000 + 60_000).unwrap();
    for (number, is_held) in [("a", false), ("b", true)] {
        world.charged(number, 100);
        let asked = watch(&mut world, number);
        assert_eq!(told(&mut world, asked).is_none(), is_held);
        world.jump(world.now.mono_us + 61 * SECOND);
        world.out.sends.clear();
    }
}
