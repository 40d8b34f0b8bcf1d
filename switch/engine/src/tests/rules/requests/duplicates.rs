//! Tests of duplicates (docs/internals/state-machine.md, C6), and of requests about a payment that
//! is not durable yet.

use super::*;
use crate::Input;
use crate::input::PayInput;
use crate::order::PayFlags;
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState, RefundState};
use protocol::message::{Auth, Pay, Tags};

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

/// A request with a real fingerprint, which covers `time_expire`.
fn expiring_at(world: &mut World, time_expire_ms: u64) -> PayInput<'static> {
    let pay =
        PayInput { time_expire_ms, signed_ms: 0, content: &[0; 4], ..world.pay_input("a", 100) };
    let PayInput { out_trade_no, amount, currency, method, scene, client_ip, .. } = pay;
    let wire = Pay {
        mch_id: pay.origin.mch_id,
        out_trade_no,
        amount,
        currency,
        method,
        scene,
        payer_token: b"",
        device_id: b"",
        client_ip,
        time_expire_ms,
        notify: b"",
        wait_ms: 0,
        tags: Tags::default(),
        auth: Auth::NONE,
        second: Auth::NONE,
    };
    PayInput { fingerprint: wire.fingerprint(), ..pay }
}

fn code_of(world: &mut World, pay: PayInput<'_>) -> Code {
    world.feed(Input::Pay(pay));
    world.order_reply(pay.origin.waiter.correlation).expect("a response").code
}

#[test]
fn c6_another_expiry_replays_only_until_the_stored_one() {
    for is_stated in [true, false] {
        let world = &mut World::new();
        let end_ms = world.now.wall_us / 1000 + 1_800_000;
        let first_ms = if is_stated { end_ms } else { 0 };
        let first = expiring_at(world, first_ms);
        world.feed(Input::Pay(first));
        world.run_until_idle();
        let charge = world.sent(Operation::Charge);
        assert_eq!(charge.request.time_expire_ms, end_ms);
        world.respond(&charge, ChannelStatus::Success);
        for (at_ms, code) in [(end_ms - 1, Code::Ok), (end_ms, Code::IdempotencyConflict)] {
            world.jump(world.now.mono_us + at_ms * 1000 - world.now.wall_us);
            for time_expire_ms in [0, end_ms, end_ms + 1] {
                let again = expiring_at(world, time_expire_ms);
                let expected = if time_expire_ms == first_ms { Code::Ok } else { code };
                assert_eq!(code_of(world, again), expected, "{is_stated} {at_ms} {time_expire_ms}");
            }
        }
        world.assert_nothing_sent();
    }
}

#[test]
fn c6_signed_requests_and_authorisations_get_no_default_expiry() {
    let world = &mut World::new();
    let pay = expiring_at(world, 0);
    assert_eq!(code_of(world, PayInput { signed_ms: 1, ..pay }), Code::InvalidField);
    let pay = expiring_at(world, 0);
    assert_eq!(code_of(world, PayInput { flags: PayFlags::AUTHORISE, ..pay }), Code::InvalidField);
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
