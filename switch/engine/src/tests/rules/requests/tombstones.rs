//! Cancels that overtake their pay (C10).

use super::*;
use crate::merchant::{Limits, Merchant};
use crate::{Engine, Input, Level, Slice};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState, Reason};
use protocol::id::TransactionId;
use protocol::message::{OrderRef, kind};

/// The answer to a request, if any.
fn told(world: &mut World, asked: u64) -> Option<(Code, OrderState)> {
    world.order_reply(asked).map(|reply| (reply.code, reply.state))
}

const CLOSED: Option<(Code, OrderState)> = Some((Code::Ok, OrderState::Closed));
const NOT_FOUND: Option<(Code, OrderState)> = Some((Code::OrderNotFound, OrderState::None));

/// Milliseconds of the world's clock, which callers sign by.
fn moment(world: &World) -> u64 {
    world.now.wall_us / 1000
}

/// A pay of 100 that was signed then; whether it is taken.
fn pays(world: &mut World, number: &str, signed_ms: u64) -> bool {
    world.signed_ms = signed_ms;
    let asked = world.pay(number, 100);
    world.settle();
    match told(world, asked) {
        None => true,
        told => {
            assert_eq!(told, CLOSED);
            world.nothing_sent();
            false
        }
    }
}

#[test]
fn c10_a_pay_behind_its_own_reverse_charges_nobody() {
    for kind in [kind::CLOSE, kind::REVERSE] {
        for signed in [false, true] {
            let mut world = World::new();
            let pay_signed_ms = if signed { moment(&world) } else { 0 };
            world.pass(SECOND);
            world.signed_ms = if signed { moment(&world) } else { 0 };
            let cancel = world.order_input("a", kind);
            world.give(if kind == kind::CLOSE {
                Input::Close(cancel)
            } else {
                Input::Reverse(cancel)
            });
            let asked = cancel.origin.waiter.correlation;
            assert_eq!(told(&mut world, asked), None, "not durable yet");
            world.settle();
            let reply = world.order_reply(asked).expect("durable");
            assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Closed));
            assert_eq!((reply.reason, reply.transaction_id), (Reason::Cancelled, None));
            assert_eq!((reply.out_trade_no.as_str(), reply.replayed), ("a", false));
            world.pass(599 * SECOND);
            assert!(!pays(&mut world, "a", pay_signed_ms));
            assert!(world.out.events.is_empty() && world.engine.stats().orders == 0);
            world.assert_follower_agrees();
        }
    }
}

#[test]
fn c10_a_copy_is_told_what_a_copy_of_a_cancelled_payment_is_told() {
    let mut world = World::new();
    world.close("a");
    world.settle();
    world.pay("b", 100);
    world.close("b");
    world.settle();
    let [overtaken, cancelled] = ["a", "b"].map(|number| {
        let asked = world.pay(number, 100);
        world.order_reply(asked).expect("told at once")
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
    let asking = world.ask_order("a");
    let paying = world.pay("a", 100);
    for asked in [closing, asking, paying] {
        assert_eq!(told(&mut world, asked), None, "a crash could still forget it");
    }
    world.settle();
    for asked in [closing, asking, paying] {
        assert_eq!(told(&mut world, asked), CLOSED);
    }
    world.nothing_sent();
    // The same when leadership is lost: no request learns of the cancel.
    let [closing, paying] = [world.close("b"), world.pay("b", 100)];
    world.give(Input::StepDown);
    for asked in [closing, paying] {
        assert_eq!(told(&mut world, asked), Some((Code::NotLeader, OrderState::None)));
    }
}

#[test]
fn c10_a_pay_that_was_signed_behind_the_cancel_is_a_new_payment() {
    let mut world = World::new();
    let first_ms = moment(&world);
    world.signed_ms = first_ms + 5;
    world.reverse("a");
    world.settle();
    assert!(!pays(&mut world, "a", first_ms + 5), "equal: the pay may be the earlier one");
    assert!(!pays(&mut world, "a", 0), "unsigned: nobody knows");
    assert!(pays(&mut world, "a", first_ms + 6));
    let charge = world.sent(Operation::Charge);
    world.answer(&charge, ChannelStatus::Success);
    // The delayed copy finds the payment and starts nothing.
    world.signed_ms = first_ms;
    let copy = world.pay("a", 100);
    assert_eq!(told(&mut world, copy), Some((Code::Ok, OrderState::Paid)));
    assert_eq!(world.query("a").state, OrderState::Paid);
    world.nothing_sent();
    world.assert_follower_agrees();
}

#[test]
fn c10_a_cancel_without_signature_stops_every_pay_of_its_number() {
    let mut world = World::new();
    world.close("a");
    world.settle();
    let later_ms = moment(&world) + 60_000;
    assert!(!pays(&mut world, "a", later_ms));
    // A later signed cancel does not reveal which pay the unsigned one was meant for.
    world.signed_ms = later_ms;
    world.close("a");
    world.settle();
    assert!(!pays(&mut world, "a", later_ms + 1));
}

fn signed_close(world: &mut World, signed_ms: u64, blocks_order: bool) -> u64 {
    let mut close = world.order_input("a", kind::CLOSE);
    (close.signed_ms, close.blocks_order) = (signed_ms, blocks_order);
    world.give(Input::Close(close));
    close.origin.waiter.correlation
}

#[test]
fn c10_a_signed_cancel_can_block_later_pays_for_ten_minutes() {
    let mut world = World::new();
    let slow_ms = moment(&world) - 5_000;
    for blocks_order in [false, true] {
        signed_close(&mut world, slow_ms, blocks_order);
        world.settle();
    }
    world.crash_at(world.log.len());
    for _ in 0..2 {
        world.pass(599 * SECOND);
        let now_ms = moment(&world);
        assert!(!pays(&mut world, "a", now_ms));
        // A new cancel renews the block.
        signed_close(&mut world, now_ms, true);
        world.settle();
    }
    world.pass(world.config.shut_us);
    let now_ms = moment(&world);
    assert!(pays(&mut world, "a", now_ms));
    world.assert_follower_agrees();
}

#[test]
fn c10_replays_of_a_blocking_cancel_take_no_rate_whatever_the_signers_clock() {
    for ahead_ms in [-200_000, 0, 200_000] {
        let mut world = World::new();
        let limits = Limits { pay_per_minute: 1, refund_per_minute: 1, burst: 1, ..limits() };
        world.put_merchant(Merchant { limits, ..merchant() });
        world.settle();
        let signed_ms = moment(&world).saturating_add_signed(ahead_ms);
        for _ in 0..2 {
            let closes = [true, true, false].map(|it| signed_close(&mut world, signed_ms, it));
            world.settle();
            assert_eq!(closes.map(|it| told(&mut world, it)), [CLOSED; 3], "{ahead_ms}");
            world.pass(SECOND);
        }
    }
}

#[test]
fn c10_a_second_cancel_stops_what_was_signed_since_the_first() {
    let mut world = World::new();
    let start_ms = moment(&world);
    let cancel = |world: &mut World, signed_ms: u64| {
        world.signed_ms = signed_ms;
        let asked = world.reverse("a");
        world.settle();
        assert_eq!(told(world, asked), CLOSED);
        world.log.len()
    };
    let once = cancel(&mut world, start_ms + 10);
    assert_eq!(cancel(&mut world, start_ms + 10), once, "the same again writes nothing");
    assert_eq!(cancel(&mut world, start_ms + 9), once, "nor does an older one");
    assert_eq!(cancel(&mut world, start_ms + 30), once + 1);
    assert!(!pays(&mut world, "a", start_ms + 20));
    assert!(pays(&mut world, "a", start_ms + 31));
    world.assert_follower_agrees();
}

#[test]
fn c10_a_cancel_that_was_answered_survives_a_crash_at_any_moment() {
    let mut life = World::new();
    life.paid("x", 100);
    life.reverse("a");
    life.settle();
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
    // And in a state that came from a checkpoint, begun before the next records.
    let (mut chunks, until) = (Vec::new(), life.log.len());
    life.engine.begin_checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    life.close("b");
    life.settle();
    while life.engine.checkpoint_slice(1, &mut |chunk| chunks.push(chunk.to_vec())) == Slice::More {
    }
    let mut restored = World::with(life.config.clone());
    restored.engine = Engine::restore(life.config.clone(), &chunks).expect("whole");
    restored.log = life.log[..until].to_vec();
    restored.out = Default::default();
    restored.term += 1;
    restored.lead();
    assert!(!pays(&mut restored, "a", 0) && pays(&mut restored, "b", 0));
}

#[test]
fn c10_a_number_is_free_again_when_no_copy_is_accepted_any_more() {
    let mut world = World::new();
    world.close("a");
    world.settle();
    world.pass(world.config.shut_us - SECOND);
    assert!(!pays(&mut world, "a", 0));
    assert_eq!(world.query("a").state, OrderState::Closed);
    world.pass(SECOND);
    let asked = world.ask_order("a");
    assert_eq!(told(&mut world, asked), NOT_FOUND);
    assert!(pays(&mut world, "a", 0));
    assert_eq!(world.engine.state.tombstones.last(), None, "forgotten by the stamp of that record");
    world.assert_follower_agrees();
}

#[test]
fn c10_invented_numbers_fill_no_memory() {
    let mut world = World::new();
    let all = (0..).map(|nth| world.close(&format!("n{nth}")));
    let shut = all.take(16_384).count();
    world.settle();
    assert_eq!(world.engine.state.tombstones.iter().count(), shut);
    world.pass(SECOND);
    let asked = world.close("more");
    let reply = world.order_reply(asked).expect("at once");
    let left_ms = (world.config.shut_us / 1000 - 1000) as u32;
    assert_eq!((reply.code, reply.retry_after_ms), (Code::RateLimited, left_ms));
    // Pays still work, and so do cancels of known numbers.
    assert!(pays(&mut world, "more", 0));
    let known = world.close("n7");
    world.settle();
    assert_eq!(told(&mut world, known), CLOSED);
    // Nothing was written meanwhile: the refusal ends with the time that it named.
    world.pass(world.config.shut_us);
    let asked = world.close("later");
    world.settle();
    assert_eq!(told(&mut world, asked), CLOSED);
    assert_eq!(world.engine.state.tombstones.iter().count(), 1);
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
        world.settle();
        for id in ["a", "b"] {
            let refund = world.refund("paid", id, 1);
            assert_eq!(world.refund_reply(refund).is_none(), refund_per_minute > 0);
            let asked = world.reverse(id);
            world.settle();
            assert_eq!(told(&mut world, asked), CLOSED);
        }
        let asked = world.reverse("c");
        let reply = world.order_reply(asked).unwrap();
        assert_eq!((reply.code, reply.retry_after_ms), (Code::RateLimited, wait_ms));
        world.assert_follower_agrees();
    }
}

#[test]
fn c10_what_has_no_number_of_the_merchants_or_an_old_level_is_not_found() {
    let mut world = World::new();
    let mut input = world.order_input("a", kind::CLOSE);
    (input.order, input.digest) = (OrderRef::TransactionId(TransactionId::new(3, 9)), [0; 16]);
    world.give(Input::Close(input));
    assert_eq!(told(&mut world, input.origin.waiter.correlation), NOT_FOUND);
    let mut world = World::released(config(vec![channel(1)]));
    assert_eq!(world.engine.level(), Level::FIRST);
    for asked in [world.close("a"), world.reverse("a")] {
        assert_eq!(told(&mut world, asked), NOT_FOUND);
    }
    assert!(!world.commit(), "the released version knows no record of it");
    assert!(pays(&mut world, "a", 0));
}

#[test]
fn c10_refunds_are_told_what_those_of_a_cancelled_payment_are_told() {
    let mut world = World::new();
    let codes = |world: &mut World| {
        let asked = world.refund("a", "r", 1);
        (world.refund_reply(asked).expect("at once").code, world.query_refund("a", "r").code)
    };
    world.close("a");
    assert_eq!(codes(&mut world), (Code::OrderNotFound, Code::OrderNotFound), "not durable yet");
    world.settle();
    assert_eq!(codes(&mut world), (Code::NotPaid, Code::RefundNotFound));
    world.pass(3_600 * SECOND);
    assert_eq!(codes(&mut world), (Code::OrderNotFound, Code::OrderNotFound));
}

#[test]
fn c10_a_new_leader_counts_no_unknown_id_as_a_refund_from_level_11_on() {
    for (level, code) in [(Level::FORCED_REMOVALS, Some(Code::RateLimited)), (Level::NEWEST, None)]
    {
        let mut world = World::at_level(level, config(vec![channel(1)]), None);
        world.paid("paid", 100);
        let limits = Limits { refund_per_minute: 1, burst: 1, ..limits() };
        world.put_merchant(Merchant { limits, ..merchant() });
        world.settle();
        world.reverse("unknown");
        world.settle();
        world.crash_at(world.log.len());
        let refund = world.refund("paid", "r", 1);
        assert_eq!(world.refund_reply(refund).map(|it| it.code), code);
    }
}
