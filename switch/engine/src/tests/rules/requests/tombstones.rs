//! Tests of cancels that arrive before their pay request, and so close its order ID
//! (docs/internals/state-machine.md, C10).

use super::*;
use crate::merchant::{Limits, Merchant};
use crate::record::{Record, TombstonePut};
use crate::{CheckpointProgress, Engine, Input};
use protocol::code::{Code, OrderState, Reason};
use protocol::id::TransactionId;
use protocol::message::{OrderRef, kind};

fn reply_to(world: &mut World, request: u64) -> Option<(Code, OrderState)> {
    world.order_reply(request).map(|reply| (reply.code, reply.state))
}

const CLOSED: Option<(Code, OrderState)> = Some((Code::Ok, OrderState::Closed));
const NOT_FOUND: Option<(Code, OrderState)> = Some((Code::OrderNotFound, OrderState::None));

/// Returns the wall clock in milliseconds, as callers use it in signatures.
fn clock_ms(world: &World) -> u64 {
    world.now.wall_us / 1000
}

/// Sends a pay of 100 that was signed at `signed_ms`. Returns whether it is accepted.
fn pays(world: &mut World, order_id: &str, signed_ms: u64) -> bool {
    world.signed_ms = signed_ms;
    let request = world.pay(order_id, 100);
    world.run_until_idle();
    match reply_to(world, request) {
        None => true,
        reply => {
            assert_eq!(reply, CLOSED);
            world.assert_nothing_sent();
            false
        }
    }
}

#[test]
fn c10_a_pay_after_its_own_reverse_charges_nobody() {
    for kind in [kind::CLOSE, kind::REVERSE] {
        for signed in [false, true] {
            let mut world = World::new();
            let pay_signed_ms = if signed { clock_ms(&world) } else { 0 };
            world.advance(SECOND);
            world.signed_ms = if signed { clock_ms(&world) } else { 0 };
            let cancel = world.order_input("a", kind);
            world.feed(if kind == kind::CLOSE {
                Input::Close(cancel)
            } else {
                Input::Reverse(cancel)
            });
            let request = cancel.origin.waiter.correlation;
            assert_eq!(reply_to(&mut world, request), None, "not durable yet");
            world.run_until_idle();
            let reply = world.order_reply(request).expect("durable");
            assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Closed));
            assert_eq!((reply.reason, reply.transaction_id), (Reason::Cancelled, None));
            assert_eq!((reply.out_trade_no.as_str(), reply.replayed), ("a", false));
            assert!(!pays(&mut world, "a", pay_signed_ms));
            let stats = world.engine.stats();
            assert!(world.out.events.is_empty() && stats.orders == stats.markers);
            world.assert_follower_agrees();
        }
    }
}

#[test]
fn c10_an_overtaken_pay_gets_the_same_reply_as_a_cancelled_one() {
    let mut world = World::new();
    world.close("a");
    world.run_until_idle();
    world.pay("b", 100);
    world.close("b");
    world.run_until_idle();
    let [overtaken, cancelled] = ["a", "b"].map(|order_id| {
        let request = world.pay(order_id, 100);
        world.order_reply(request).expect("told at once")
    });
    let facts = |reply: protocol::message::OrderReply| {
        (reply.code, reply.state, reply.reason, reply.amount, reply.currency, reply.replayed)
    };
    assert_eq!(facts(overtaken), facts(cancelled));
}

#[test]
fn c10_a_pay_that_comes_while_its_cancel_is_only_proposed_waits_for_it() {
    let mut world = World::new();
    let closing = world.close("a");
    let querying = world.send_query("a");
    let paying = world.pay("a", 100);
    for request in [closing, querying, paying] {
        assert_eq!(reply_to(&mut world, request), None, "a crash could still forget it");
    }
    world.run_until_idle();
    for request in [closing, querying, paying] {
        assert_eq!(reply_to(&mut world, request), CLOSED);
    }
    world.assert_nothing_sent();
    // The same holds when leadership is lost: no request learns of the cancel.
    let [closing, paying] = [world.close("b"), world.pay("b", 100)];
    world.feed(Input::StepDown);
    for request in [closing, paying] {
        assert_eq!(reply_to(&mut world, request), Some((Code::NotLeader, OrderState::None)));
    }
}

#[test]
fn c10_a_closed_order_id_stays_closed_for_ever() {
    let mut world = World::new();
    world.signed_ms = clock_ms(&world);
    world.close("a");
    world.reverse("b");
    world.run_until_idle();
    let (closed_ms, blocks) = (clock_ms(&world), world.log.len());
    for pause_s in [1, 660, 400 * 86_400] {
        world.advance(pause_s * SECOND);
        for id in ["a", "b"] {
            let now_ms = clock_ms(&world);
            assert!(!pays(&mut world, id, now_ms), "{id} after {pause_s} s");
            for request in [world.send_query(id), world.close(id), world.reverse(id)] {
                let reply = world.order_reply(request).expect("at once");
                assert_eq!((reply.state, reply.finished_at_ms), (OrderState::Closed, closed_ms));
            }
        }
        world.evict();
        world.hand_over(true);
    }
    assert!(world.log[blocks..].iter().all(Vec::is_empty), "repeats write nothing");
}

#[test]
fn c10_repeated_cancels_take_no_rate() {
    let mut world = World::new();
    let limits = Limits { pay_per_minute: 1, refund_per_minute: 1, burst: 1, ..limits() };
    world.put_merchant(Merchant { limits, ..merchant() });
    world.run_until_idle();
    let closes = [(); 3].map(|()| world.close("a"));
    world.run_until_idle();
    let replies = closes.map(|it| world.order_reply(it).map(|it| (it.state, it.replayed)));
    assert_eq!(replies, [false, true, true].map(|it| Some((OrderState::Closed, it))));
}

/// Version 0.9.0 wrote such tombstones at every level. They store no order ID to sweep them by.
#[test]
fn c10_an_older_leaders_tombstone_becomes_a_marker_at_its_next_request() {
    let mut world = World::new();
    let (signed_ms, until_ms) = (clock_ms(&world), clock_ms(&world) + 600_000);
    for id in ["paid", "closed"] {
        let put = TombstonePut { mch_id: mch(), out_trade_no: no(id), signed_ms, until_ms };
        let mut block = Vec::new();
        Record::Tombstone(put).append(world.now.wall_us, &mut block);
        world.log.push(block);
    }
    world.crash_at(world.log.len());
    assert_eq!(world.query("paid").state, OrderState::Closed);
    assert!(!pays(&mut world, "paid", signed_ms + 1));
    world.close("closed");
    world.run_until_idle();
    world.advance(3_600 * SECOND);
    assert!(!pays(&mut world, "closed", 0) && !pays(&mut world, "paid", 0));
    world.assert_follower_agrees();
}

#[test]
fn c10_an_acknowledged_cancel_survives_any_crash() {
    let mut life = World::new();
    life.paid("x", 100);
    life.reverse("a");
    life.run_until_idle();
    let durable = life.log.len();
    life.paid("y", 100);
    let log = life.log.clone();
    for blocks in 2..=log.len() {
        let mut world = World::with(life.config.clone());
        world.log = log[..blocks].to_vec();
        world.crash_at(blocks);
        world.out.sends.clear();
        assert_eq!(pays(&mut world, "a", 0), blocks < durable, "after block {blocks}");
    }
    // The cancel also survives in a checkpoint that began before the next records.
    let (mut chunks, until) = (Vec::new(), life.log.len());
    life.engine.begin_checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    life.close("b");
    life.run_until_idle();
    while life.engine.checkpoint_slice(1, &mut |chunk| chunks.push(chunk.to_vec()))
        == CheckpointProgress::More
    {}
    let mut restored = World::with(life.config.clone());
    restored.engine = Engine::restore(life.config.clone(), &chunks).expect("whole");
    restored.store.put(&life.engine.take_checkpoint_rows());
    restored.log = life.log[..until].to_vec();
    restored.out = Default::default();
    restored.term += 1;
    restored.lead();
    assert!(!pays(&mut restored, "a", 0) && pays(&mut restored, "b", 0));
}

#[test]
fn c10_an_old_logs_tombstone_frees_its_order_id_when_it_expires() {
    let mut world = World::new();
    let until_ms = world.now.wall_us / 1000 + 600_000;
    let put = crate::record::TombstonePut {
        mch_id: mch(),
        out_trade_no: no("a"),
        signed_ms: 0,
        until_ms,
    };
    crate::record::Record::Tombstone(put).append(world.now.wall_us, &mut world.out.block);
    world.run_until_idle();
    world.advance(599 * SECOND);
    assert_eq!(world.query("a").state, OrderState::Closed);
    world.advance(SECOND);
    let request = world.send_query("a");
    assert_eq!(reply_to(&mut world, request), NOT_FOUND);
    assert!(pays(&mut world, "a", 0));
    assert_eq!(world.engine.state.tombstones.last(), None, "forgotten by the stamp of that record");
    world.assert_follower_agrees();
}

#[test]
fn c10_cancels_of_unknown_ids_have_their_own_rate() {
    for (pay_per_minute, refund_per_minute, wait_ms) in
        [(120, 0, 500), (1, 600, 100), (0, 0, 1_000)]
    {
        let mut world = World::new();
        world.paid("paid", 100);
        let limits = Limits { pay_per_minute, refund_per_minute, burst: 2, ..limits() };
        world.put_merchant(Merchant { limits, ..merchant() });
        world.run_until_idle();
        for id in ["a", "b"] {
            let refund = world.refund("paid", id, 1);
            assert_eq!(world.refund_reply(refund).is_none(), refund_per_minute > 0);
            let request = world.reverse(id);
            world.run_until_idle();
            assert_eq!(reply_to(&mut world, request), CLOSED);
        }
        let request = world.reverse("c");
        let reply = world.order_reply(request).unwrap();
        assert_eq!((reply.code, reply.retry_after_ms), (Code::RateLimited, wait_ms));
        world.assert_follower_agrees();
    }
}

#[test]
fn c10_an_unknown_order_is_not_found_by_transaction_id() {
    let mut world = World::new();
    let mut input = world.order_input("a", kind::CLOSE);
    (input.order, input.digest) = (OrderRef::TransactionId(TransactionId::new(3, 9)), [0; 16]);
    world.feed(Input::Close(input));
    assert_eq!(reply_to(&mut world, input.origin.waiter.correlation), NOT_FOUND);
}

#[test]
fn c10_refunds_get_the_same_replies_as_for_a_cancelled_payment() {
    let mut world = World::new();
    let codes = |world: &mut World| {
        let request = world.refund("a", "r", 1);
        world.run_until_idle();
        (world.refund_reply(request).expect("durable").code, world.query_refund("a", "r").code)
    };
    world.close("a");
    assert_eq!(codes(&mut world), (Code::NotPaid, Code::RefundNotFound));
    world.advance(3_600 * SECOND);
    world.evict();
    assert_eq!(codes(&mut world), (Code::NotPaid, Code::RefundNotFound));
}

#[test]
fn c10_a_new_leader_counts_no_close_of_an_unknown_id_as_a_refund() {
    let mut world = World::new();
    world.paid("paid", 100);
    let limits = Limits { refund_per_minute: 1, burst: 1, ..limits() };
    world.put_merchant(Merchant { limits, ..merchant() });
    world.run_until_idle();
    world.reverse("unknown");
    world.run_until_idle();
    world.crash_at(world.log.len());
    let refund = world.refund("paid", "r", 1);
    assert_eq!(world.refund_reply(refund).map(|it| it.code), None);
}
