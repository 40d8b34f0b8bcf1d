//! Tests of what an idempotency conflict reveals about the existing payment.

use super::*;
use protocol::message::{Existing, OrderReply};

/// Pays "a" with another amount. Returns the reply's result code and its existing payment.
fn conflict(world: &mut World, by: Option<Checkout>) -> (Code, Option<OrderReply>) {
    let mut pay = PayInput { flags: PayFlags::of_checkout(by), ..world.pay_input("a", 101) };
    pay.origin.checkout = by;
    world.feed(Input::Pay(pay));
    let mut body = Vec::new();
    world.take_reply(pay.origin.waiter.correlation).unwrap().encode(&mut body);
    let (reply, parts) = OrderReply::decode_with_parts(&body).unwrap();
    assert_eq!((reply.state, reply.transaction_id), (OrderState::None, None));
    let existing = Existing::of(parts);
    assert!(existing.is_none_or(|it| it.parts.encoded().is_empty()), "no offer or wallet");
    (reply.code, existing.map(|it| it.reply))
}

#[test]
fn a_conflict_has_the_payment_without_its_offer() {
    let mut world = shop();
    show(&mut world, "a", 100, LINK).unwrap();
    let payment = world.query("a");
    assert_eq!(payment.state, OrderState::WaitPayer);
    assert_eq!(conflict(&mut world, None), (Code::IdempotencyConflict, Some(payment)));
}

#[test]
fn a_conflict_has_only_committed_state() {
    let mut world = shop();
    world.pay("a", 100);
    assert_eq!(conflict(&mut world, None), (Code::Overloaded, None));
    world.run_until_idle();
    let send = world.sent(Operation::Charge);
    world.feed(Input::Evidence { operation: send.operation, evidence: success(&send, 100) });
    assert_eq!(conflict(&mut world, None).1.unwrap().state, OrderState::Processing);
    world.run_until_idle();
    assert_eq!(conflict(&mut world, None).1.unwrap().state, OrderState::Paid);
}

#[test]
fn a_conflict_has_nothing_that_the_caller_may_not_query() {
    for (query_per_minute, by) in [(60, Some(LINK)), (60, Some(CODE)), (0, None)] {
        let mut world = shop_with(orders(2), Limits { query_per_minute, ..limits() });
        start(&mut world, "a", 100, None).unwrap();
        assert_eq!(conflict(&mut world, by), (Code::IdempotencyConflict, None));
    }
}
