//! Tests of watches and long polls: queries that wait for an open payment to change.

use super::*;
use crate::input::{Input, OrderInput};
use crate::merchant::{Limits, LimitsChange, Merchant};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState};
use protocol::message::kind;

fn watch(world: &mut World, order_id: &str) -> u64 {
    let query = OrderInput { watch: true, ..world.order_input(order_id, kind::QUERY) };
    world.feed(Input::Query(query));
    query.origin.waiter.correlation
}

fn reply_to(world: &mut World, request: u64) -> Option<(Code, OrderState)> {
    world.order_reply(request).map(|reply| (reply.code, reply.state))
}

/// Returns a world whose merchant has a burst of one query.
fn with_rate(query_per_minute: u32) -> World {
    let (mut world, limits) = (World::new(), Limits { query_per_minute, burst: 1, ..limits() });
    world.put_merchant(Merchant { limits, ..merchant() });
    world.run_until_idle();
    world
}

#[test]
fn a_watch_awaits_the_outcome_and_uses_no_rate_while_a_query_returns_at_once() {
    let mut world = with_rate(1);
    let send = world.pay_until_sent("a", 100);
    let request = watch(&mut world, "a");
    assert_eq!(reply_to(&mut world, request), None);
    let plain = world.query("a");
    assert_eq!((plain.code, plain.state), (Code::Ok, OrderState::Processing));
    world.respond(&send, ChannelStatus::Success);
    assert_eq!(reply_to(&mut world, request), Some((Code::Ok, OrderState::Paid)));
    for order_id in ["a", "unknown"] {
        let request = watch(&mut world, order_id);
        assert_eq!(reply_to(&mut world, request), Some((Code::RateLimited, OrderState::None)));
    }
}

#[test]
fn a_watch_times_out_and_reports_no_uncommitted_state() {
    let mut world = with_rate(1);
    world.pay("a", 100);
    let request = watch(&mut world, "a");
    world.jump(world.now.mono_us + world.engine.config.sync_wait_us);
    world.feed(Input::Tick);
    assert_eq!(reply_to(&mut world, request), None);
    world.run_until_idle();
    world.sent(Operation::Charge);
    assert_eq!(reply_to(&mut world, request), Some((Code::Ok, OrderState::Processing)));
}

#[test]
fn watches_leave_a_slot_for_a_cancel_and_are_forbidden_with_queries() {
    let mut world = with_rate(1);
    world.pay_until_sent("a", 100);
    let slots = world.engine.config.waiters_per_order_max;
    for _ in 0..slots {
        watch(&mut world, "a");
    }
    assert_eq!(world.engine.stats().waiters, u64::from(slots / 2));

    let mut world = with_rate(0);
    world.pay_until_sent("a", 100);
    let request = watch(&mut world, "a");
    assert_eq!(reply_to(&mut world, request), Some((Code::RateLimited, OrderState::None)));
}

fn long_poll(world: &mut World, known: OrderState) -> u64 {
    let mut query = world.order_input("a", kind::QUERY);
    (query.watch, query.known_state, query.origin.wait_us) = (true, Some(known.wire()), u64::MAX);
    world.feed(Input::Query(query));
    world.feed(Input::Tick);
    query.origin.waiter.correlation
}

const WAITING: Option<(Code, OrderState)> = Some((Code::Ok, OrderState::WaitPayer));

/// The payment "a" waits for its payer, and the merchant's query rate is used up.
fn with_payer() -> World {
    let mut world = with_rate(1);
    let send = world.pay_until_sent("a", 100);
    world.respond(&send, ChannelStatus::Pending);
    assert_eq!(world.query("a").state, OrderState::WaitPayer);
    world
}

#[test]
fn a_long_poll_lasts_thirty_seconds_unless_it_missed_a_change() {
    let mut world = with_payer();
    let outdated = long_poll(&mut world, OrderState::Processing);
    assert_eq!(reply_to(&mut world, outdated), WAITING);
    let request = long_poll(&mut world, OrderState::WaitPayer);
    for (seconds, expected) in [(29, None), (1, WAITING)] {
        world.jump(world.now.mono_us + seconds * SECOND);
        world.feed(Input::Tick);
        assert_eq!(reply_to(&mut world, request), expected);
    }
}

#[test]
fn new_long_polls_displace_abandoned_ones() {
    let mut world = with_payer();
    let polls = [(); 20].map(|()| long_poll(&mut world, OrderState::WaitPayer));
    let (displaced, held) = polls.split_at(18);
    assert!(displaced.iter().all(|it| reply_to(&mut world, *it) == WAITING));
    assert!(held.iter().all(|it| reply_to(&mut world, *it).is_none()));
    world.jump(world.now.mono_us + 30 * SECOND);
    world.feed(Input::Tick);
    assert!(held.iter().all(|it| reply_to(&mut world, *it) == WAITING));
}

#[test]
fn a_stop_ends_long_polls_once_their_payment_is_durable() {
    let mut world = with_rate(1);
    let pay = world.pay("a", 100);
    let request = long_poll(&mut world, OrderState::Processing);
    world.feed(Input::EndWatches);
    assert_eq!(reply_to(&mut world, request), None);
    world.run_until_idle();
    assert_eq!(reply_to(&mut world, request), Some((Code::Ok, OrderState::Processing)));
    let request = long_poll(&mut world, OrderState::Processing);
    world.feed(Input::EndWatches);
    assert_eq!(reply_to(&mut world, request), Some((Code::Ok, OrderState::Processing)));
    assert_eq!(reply_to(&mut world, pay), None);
}

#[test]
fn a_merchant_may_watch_again_when_a_temporary_ban_on_queries_ends() {
    let mut world = with_rate(60);
    let ban = LimitsChange { query_per_minute: Some(0), ..LimitsChange::default() };
    world.change_limits(ban, world.now.wall_us / 1000 + 60_000).unwrap();
    for (order_id, is_held) in [("a", false), ("b", true)] {
        world.pay_until_sent(order_id, 100);
        let request = watch(&mut world, order_id);
        assert_eq!(reply_to(&mut world, request).is_none(), is_held);
        world.jump(world.now.mono_us + 61 * SECOND);
        world.out.sends.clear();
    }
}
