//! Tests of duplicates (docs/internals/state-machine.md, C6), and of requests about a payment that
//! is not durable yet.

use super::*;
use crate::Input;
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState, RefundState};

#[test]
fn c6_a_duplicate_gets_the_stored_outcome() {
    let mut world = World::new();
    world.paid("a", 100);
    let blocks = world.log.len();
    let mut pay = world.pay_input("a", 100);
    // This also holds after expiry, because the outcome is known.
    world.jump(world.now.mono_us + 3600 * SECOND);
    pay.time_expire_ms = 1;
    world.feed(Input::Pay(pay));
    let reply = world.order_reply(pay.origin.waiter.correlation).expect("stored");
    assert_eq!((reply.code, reply.state, reply.replayed), (Code::Ok, OrderState::Paid, true));
    world.assert_nothing_sent();
    assert!(world.out.block.is_empty() && world.log.len() == blocks);
}

#[test]
fn c6_duplicates_of_an_open_payment_wait_and_the_excess_gets_processing() {
    let mut world = World::new();
    let first = world.pay("a", 100);
    let early = world.pay("a", 100);
    world.run_until_idle();
    let later = [world.pay("a", 100), world.pay("a", 100)];
    let above = world.pay("a", 100);
    let reply = world.order_reply(above).expect("bounded");
    assert_eq!((reply.state, reply.replayed), (OrderState::Processing, true));
    let send = world.sent(Operation::Charge);
    world.assert_nothing_sent();
    world.respond(&send, ChannelStatus::Success);
    for request in [early, later[0], later[1]] {
        assert!(world.order_reply(request).expect("a response to each").replayed);
    }
    assert!(!world.order_reply(first).expect("a response").replayed);
    assert_eq!(world.engine.stats().waiters, 0);
}

#[test]
fn c6_the_same_order_id_with_other_content_conflicts() {
    let mut world = World::new();
    world.paid("a", 100);
    let request = world.pay("a", 101);
    let reply = world.order_reply(request).expect("a rejection");
    assert_eq!((reply.code, reply.state), (Code::IdempotencyConflict, OrderState::None));
    assert_eq!((reply.amount, reply.transaction_id), (0, None), "no details of the original");
}

#[test]
fn c6_an_uncommitted_payment_is_never_reported() {
    let mut world = World::new();
    world.wait_us = 1000;
    let hasty = world.pay("a", 100);
    let querying = world.send_query("a");
    world.jump(world.now.mono_us + 2000);
    world.feed(Input::Tick);
    for request in [hasty, querying] {
        assert!(world.order_reply(request).is_none(), "BEGIN is not durable yet");
    }
    // The transaction ID would be given to the next payment after a crash.
    let more = [world.pay("a", 100), world.pay("a", 100)];
    let above = world.pay("a", 100);
    let rejection = world.order_reply(above).expect("bounded");
    assert_eq!((rejection.code, rejection.transaction_id), (Code::Overloaded, None));
    assert!(rejection.retry_after_ms > 0);
    world.commit();
    for request in [hasty, querying] {
        let reply = world.order_reply(request).expect("durable now");
        assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Processing));
        assert!(reply.transaction_id.is_some());
    }
    for request in more {
        assert!(world.order_reply(request).is_none(), "has time left");
    }
}

#[test]
fn c9_an_uncommitted_refund_is_never_reported() {
    let mut world = World::new();
    world.paid("a", 100);
    world.wait_us = 1000;
    let hasty = world.refund("a", "r1", 10);
    let querying = world.send_refund_query("a", "r1");
    world.jump(world.now.mono_us + 2000);
    world.feed(Input::Tick);
    for request in [hasty, querying] {
        assert!(world.refund_reply(request).is_none(), "the refund is not durable yet");
    }
    world.commit();
    for request in [hasty, querying] {
        let reply = world.refund_reply(request).expect("durable now");
        assert_eq!((reply.code, reply.state), (Code::Ok, RefundState::Processing));
    }
}

#[test]
fn c10_a_slow_reverse_reports_its_payments_state() {
    let mut world = World::new();
    world.paid("a", 100);
    world.wait_us = SECOND;
    let request = world.reverse("a");
    world.run_until_idle();
    world.advance(2 * SECOND);
    let reply = world.order_reply(request).expect("waited long enough");
    assert_eq!((reply.code, reply.state, reply.refunding), (Code::Ok, OrderState::Paid, 100));
}

#[test]
fn c6_the_early_response_is_processing_and_comes_in_time() {
    let mut world = World::new();
    world.wait_us = 2 * SECOND;
    let hasty = world.pay("a", 100);
    world.wait_us = 0;
    let patient = world.pay("a", 100);
    world.run_until_idle();
    world.advance(2 * SECOND);
    assert_eq!(world.order_reply(hasty).expect("early").state, OrderState::Processing);
    assert!(world.order_reply(patient).is_none());
    world.advance(8 * SECOND);
    assert_eq!(world.order_reply(patient).expect("bound").state, OrderState::Processing);
    assert_eq!(world.engine.stats().waiters, 0);
}

#[test]
fn c6_a_closed_connection_is_forgotten() {
    let mut world = World::new();
    let request = world.pay("a", 100);
    world.run_until_idle();
    world.feed(Input::ConnectionClosed { connection: 7 });
    assert_eq!(world.engine.stats().waiters, 0);
    let send = world.sent(Operation::Charge);
    world.respond(&send, ChannelStatus::Success);
    assert!(world.order_reply(request).is_none());
}
