//! Tests of authorisations, captures and voids (docs/internals/state-machine.md, C20).

mod lists;
mod maintenance;
mod outages;
mod staff;

use super::cards::{host, restart_from_checkpoint, world_with};
use super::*;
use crate::config::{CardRefunds, EngineConfig};
use crate::input::{CaptureInput, Input, OrderInput, PayInput, Ruling};
use crate::leader::resolve::Subject;
use crate::merchant::{Merchant, MerchantStatus};
use crate::order::PayFlags;
use protocol::channel::ChannelStatus::{Declined, NotFound, Pending, Reversed, Success};
use protocol::channel::kind::{AUTHORISE, CAPTURE, QUERY, QUERY_CAPTURE, REFUND, REVERSE};
use protocol::code::OrderState::{self, Closed, Failed, Manual, Paid, Processing};
use protocol::code::Reason;
use protocol::message::{Authorised, kind};
use protocol::money::Amount;

fn authorising(channel: ChannelConfig) -> ChannelConfig {
    ChannelConfig { authorise_max_us: 3_600 * SECOND, ..channel }
}

fn native() -> World {
    World::with(config(vec![authorising(channel(1)), authorising(channel(2))]))
}

/// Returns a world whose acquirer takes no refunds, since captures do not depend on them.
fn cards() -> World {
    world_with(vec![authorising(host(1, CardRefunds::Off))])
}

/// Requests an authorisation of 100 that expires in ten minutes.
fn authorise(world: &mut World, order_id: &str) -> u64 {
    let pay = PayInput { flags: PayFlags::AUTHORISE, ..world.pay_input(order_id, 100) };
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    pay.origin.waiter.correlation
}

fn approve(world: &mut World, send: &Send, amount: i64) {
    let (charge_no, currency, channel_ref) = (send.request.charge_no, cny(), short("A1/R1"));
    world.evidence(
        send.operation,
        Evidence::Authorised { charge_no, amount, currency, channel_ref },
    );
}

fn authorised(mut world: World) -> World {
    let request = authorise(&mut world, "a");
    let send = next(&mut world, AUTHORISE);
    approve(&mut world, &send, 100);
    assert_eq!(world.take_reply(request).unwrap().authorised, Some(Authorised(100)));
    world
}

pub(crate) fn capture(world: &mut World, minor: i64) -> u64 {
    let OrderInput { origin, order, digest, .. } = world.order_input("a", kind::CAPTURE);
    let amount = Amount::new(minor).unwrap();
    world.feed(Input::Capture(CaptureInput { origin, order, digest, amount, currency: cny() }));
    origin.waiter.correlation
}

fn code(world: &mut World, request: impl FnOnce(&mut World) -> u64) -> Code {
    let call = request(world);
    world.order_reply(call).expect("a response").code
}

/// Waits up to a minute for the next request, which must be the only one and of this kind.
#[track_caller]
fn next(world: &mut World, kind: u8) -> Send {
    world.run_until_idle();
    for _ in 0..120 {
        if world.out.sends.is_empty() {
            world.advance(SECOND / 2);
        }
    }
    assert_eq!(Vec::from_iter(world.out.sends.iter().map(|it| it.request.kind)), [kind]);
    world.out.sends.remove(0)
}

#[track_caller]
fn responds(world: &mut World, kind: u8, status: protocol::channel::ChannelStatus) {
    let send = next(world, kind);
    world.respond(&send, status);
}

fn state(world: &World) -> (OrderState, Reason) {
    world.assert_follower_agrees();
    let view = world.view("a");
    (view.state, view.reason)
}

fn is_decided(world: &mut World, decision: Ruling) -> bool {
    world.decide_as(None, decision, "ben");
    world.run_until_idle();
    world.out.admin.pop().unwrap().1.is_ok()
}

#[test]
fn a_partial_capture_has_one_book_record_and_one_event_and_bounds_refunds() {
    let world = &mut authorised(native());
    assert_eq!(refund_code(world, "a", "r", 1), Code::OrderNotFinal);
    assert_eq!(code(world, |it| capture(it, 101)), Code::InvalidAmount);
    let request = capture(world, 60);
    world.assert_nothing_sent();
    responds(world, CAPTURE, Success);
    let reply = world.order_reply(request).unwrap();
    assert_eq!((reply.state, reply.amount, reply.refunded, reply.refunding), (Paid, 60, 0, 0));
    let records =
        world.engine.book_records(1).map(|record| (record.amount, record.moved, record.net));
    assert_eq!((Vec::from_iter(records), world.engine.stats().outbox), (vec![(100, 60, 60)], 1));
    let record = serde_json::to_value(world.engine.book_record(1, 0)).unwrap();
    assert_eq!([&record["channel_ref"], &record["capture_ref"]], ["A1/R1", "ref-1"]);

    restart_from_checkpoint(world);
    assert_eq!(code(world, |it| capture(it, 60)), Code::Ok);
    assert_eq!(code(world, |it| capture(it, 40)), Code::IdempotencyConflict);
    assert_eq!(code(world, |it| it.pay("a", 100)), Code::IdempotencyConflict);
    assert_eq!(refund_code(world, "a", "r", 61), Code::RefundExceedsPaid);
    world.reverse("a");
    assert_eq!(next(world, REFUND).request.amount.minor(), 60);
}

#[test]
fn an_authorisation_is_rejected_without_a_record_where_it_cannot_be_kept() {
    let one = |authorise_max_us| config(vec![ChannelConfig { authorise_max_us, ..channel(1) }]);
    for (config, expected) in [(one(0), Code::NoRoute), (one(599 * SECOND), Code::InvalidField)] {
        let world = &mut World::with(config);
        assert_eq!(code(world, |it| authorise(it, "a")), expected);
        world.paid("a", 100);
        assert_eq!(code(world, |it| authorise(it, "a")), Code::IdempotencyConflict);
        assert_eq!(code(world, |it| capture(it, 100)), Code::InvalidField);
    }
}

#[test]
fn authorisations_take_a_quarter_of_memory_and_half_of_the_trace_numbers() {
    let config = EngineConfig { orders_max: 4, ..config(vec![authorising(channel(1))]) };
    let world = &mut authorised(World::with(config));
    assert_eq!(code(world, |it| authorise(it, "b")), Code::CapacityReached);
    world.hand_over(false);
    assert_eq!(code(world, |it| authorise(it, "b")), Code::CapacityReached);
    world.paid("c", 100);
    capture(world, 100);
    responds(world, CAPTURE, Success);
    authorise(world, "b");
    next(world, AUTHORISE);
    assert_eq!(cards().engine.trace_usage(1, world.now).unwrap().purchases_max(), 45);
}

#[test]
fn an_authorisation_is_neither_queried_nor_in_doubt_until_it_expires() {
    let world = &mut authorised(native());
    for _ in 0..2 {
        assert_eq!((world.engine.stats().in_doubt, world.engine.doubt_views(9).len()), (0, 0));
        world.advance(290 * SECOND);
        world.assert_nothing_sent();
        restart_from_checkpoint(world);
    }
    let query = next(world, QUERY);
    assert_eq!(code(world, |it| capture(it, 100)), Code::WindowClosed);
    assert_eq!(world.query("a").state, Processing, "nobody may rely on it any more");
    approve(world, &query, 100);
    responds(world, REVERSE, Reversed);
    assert_eq!((state(world), world.out.alarms.len()), ((Closed, Reason::Expired), 0));
}

#[test]
fn a_proposed_void_wins_against_a_capture() {
    let world = &mut authorised(cards());
    world.close("a");
    let request = capture(world, 100);
    assert!(world.order_reply(request).is_none(), "the void could still be lost");
    responds(world, REVERSE, NotFound);
    assert_eq!(world.order_reply(request).unwrap().code, Code::OrderCancelling);
    assert_eq!(state(world), (Closed, Reason::Cancelled));
    assert_eq!(code(world, |it| capture(it, 100)), Code::NotPaid);
}

#[test]
fn a_proposed_capture_wins_against_void_and_expiry_across_a_failover() {
    let world = &mut authorised(native());
    capture(world, 100);
    assert_eq!(code(world, |it| it.close("a")), Code::OrderNotFinal);
    world.hand_over(true);
    world.advance(700 * SECOND);
    assert!(world.out.sends.drain(..).all(|it| it.request.kind == QUERY_CAPTURE));
    assert_eq!(code(world, |it| it.reverse("a")), Code::OrderNotFinal);
    responds(world, QUERY_CAPTURE, NotFound);
    responds(world, CAPTURE, Success);
    assert_eq!(state(world), (Paid, Reason::None));
}

#[test]
fn a_declined_capture_is_voided_and_nothing_fails_over() {
    let world = &mut authorised(native());
    capture(world, 100);
    responds(world, CAPTURE, Declined);
    assert_eq!(state(world).0, Processing);
    responds(world, REVERSE, Reversed);
    assert_eq!(state(world), (Failed, Reason::ChannelDeclined));
    authorise(world, "b");
    responds(world, AUTHORISE, Declined);
    assert_eq!(world.view("b").state, Failed);
}

#[test]
fn an_approval_that_its_void_overtakes_needs_no_query_or_alarm() {
    let world = &mut native();
    authorise(world, "a");
    let send = next(world, AUTHORISE);
    approve(world, &send, 100);
    world.close("a");
    responds(world, REVERSE, Reversed);
    approve(world, &send, 100);
    world.advance(700 * SECOND);
    world.assert_nothing_sent();
    assert_eq!((state(world).0, world.out.alarms.len()), (Closed, 0));
}

#[test]
fn a_suspended_merchant_cannot_capture() {
    let world = &mut authorised(native());
    world.put_merchant(Merchant { status: MerchantStatus::Suspended, ..merchant() });
    world.run_until_idle();
    assert_eq!(code(world, |it| capture(it, 100)), Code::MerchantNotActive);
}

#[test]
fn only_the_requested_amount_authorises_and_a_charge_goes_to_operators() {
    let world = &mut native();
    authorise(world, "a");
    responds(world, AUTHORISE, Pending);
    let query = next(world, QUERY);
    approve(world, &query, 50);
    assert_eq!(code(world, |it| capture(it, 50)), Code::OrderNotFinal);
    responds(world, QUERY, Success);
    assert_eq!(state(world), (Manual, Reason::Integrity));
    assert!(is_decided(world, Ruling::Refund(None)));
    next(world, REFUND);
}

#[test]
fn a_late_approval_is_refunded_neither_by_the_switch_nor_by_operators() {
    let world = &mut cards();
    authorise(world, "a");
    let send = next(world, AUTHORISE);
    next(world, REVERSE);
    approve(world, &send, 100);
    world.advance(300 * SECOND);
    assert_eq!(state(world).0, Manual);
    assert!(!is_decided(world, Ruling::Moved(None)) && !is_decided(world, Ruling::Refund(None)));
    let outlook = world.engine.preview_decision(Subject::Attempt(1), Ruling::NotMoved, None);
    assert!(outlook.contains("have the provider release"), "{outlook}");
    assert!(outlook.starts_with("0 failed_without_void\n"), "{outlook}");
    assert!(is_decided(world, Ruling::NotMoved));
    approve(world, &send, 100);
    assert_eq!((state(world).0, world.view("a").follow_ups.len()), (Failed, 0));
}

#[test]
fn a_card_capture_is_retried_under_one_trace_number_and_then_decided() {
    for (decision, expected) in [(Ruling::Moved(None), Paid), (Ruling::NotMoved, Failed)] {
        let world = &mut authorised(cards());
        capture(world, 60);
        for again in [false, true] {
            let provider = next(world, CAPTURE).provider.unwrap();
            let card = provider.card.as_ref().unwrap();
            assert_eq!((card.trace, card.purchase_trace, card.authorised), (9_904, 4, Some(100)));
            assert_eq!((provider.may_be_retry, provider.channel_ref.as_str()), (again, "A1/R1"));
            restart_from_checkpoint(world);
        }
        // The acquirer may have booked an earlier copy.
        responds(world, CAPTURE, Declined);
        world.advance(700 * SECOND);
        assert!(world.out.sends.drain(..).all(|it| it.request.kind == CAPTURE));
        assert_eq!(state(world).0, Manual);
        assert!(is_decided(world, decision));
        if expected == Failed {
            responds(world, REVERSE, Reversed);
        }
        assert_eq!(state(world), (expected, Reason::Operator));
    }
}

#[test]
fn after_a_restore_a_capture_waits_until_a_lost_one_is_ruled_out() {
    for is_lost in [false, true] {
        let world = &mut authorised(native());
        world.restore_at(world.log.len());
        assert_eq!(code(world, |it| capture(it, 100)), Code::OrderNotFinal);
        let query = next(world, QUERY);
        if is_lost {
            world.evidence(query.operation, success(&query, 60));
            assert!(is_decided(world, Ruling::Moved(None)));
        } else {
            approve(world, &query, 100);
            capture(world, 60);
            responds(world, CAPTURE, Success);
        }
        assert_eq!((state(world).0, world.query("a").amount), (Paid, 60));
    }
}

#[test]
fn after_a_restore_a_card_authorisation_goes_to_operators_with_its_approval_code() {
    let world = &mut authorised(cards());
    world.restore_at(world.log.len());
    assert_eq!(code(world, |it| capture(it, 100)), Code::OrderNotFinal);
    world.advance(700 * SECOND);
    world.assert_nothing_sent();
    assert!(is_decided(world, Ruling::Moved(Amount::new(60))));
    let reply = world.query("a");
    assert_eq!((reply.state, reply.amount, reply.channel_ref.as_str()), (Paid, 60, "A1/R1"));
}

#[test]
fn a_void_after_a_restore_never_closes_a_captured_payment() {
    let world = &mut authorised(native());
    world.restore_at(world.log.len());
    world.out.sends.clear();
    world.close("a");
    let void = next(world, REVERSE);
    world.evidence(void.operation, success(&void, 60));
    assert_eq!(state(world), (Manual, Reason::Integrity));
    assert!(!is_decided(world, Ruling::NotMoved));
    next(world, QUERY);
    assert!(is_decided(world, Ruling::Moved(None)));
    assert_eq!(next(world, REFUND).request.amount.minor(), 60);

    let world = &mut authorised(cards());
    world.restore_at(world.log.len());
    for _ in 0..2 {
        world.close("a");
        world.advance(700 * SECOND);
        world.assert_nothing_sent();
        assert_eq!(state(world).0, Manual);
    }
}

#[test]
fn staff_refund_only_what_is_captured() {
    use super::staff_refunds::{rejection, request};
    let world = &mut authorised(native());
    assert!(rejection(world, "r", 1, 0).starts_with("ORDER_NOT_FINAL"));
    capture(world, 60);
    assert!(rejection(world, "r", 1, 0).starts_with("ORDER_NOT_FINAL"));
    responds(world, CAPTURE, Success);
    assert!(rejection(world, "r", 61, 0).starts_with("REFUND_EXCEEDS_PAID"));
    request(world, "r", 60, 0);
    responds(world, REFUND, Success);
    assert_eq!((state(world).0, world.view("a").refunded), (Paid, 60));
}

#[test]
fn a_success_after_a_void_is_no_orphan() {
    let world = &mut native();
    authorise(world, "a");
    let send = next(world, AUTHORISE);
    approve(world, &send, 100);
    world.close("a");
    responds(world, REVERSE, Reversed);
    world.respond(&send, Success);
    let query = next(world, QUERY);
    world.advance(120 * SECOND);
    world.respond(&query, Success);
    assert_eq!((state(world).0, world.view("a").follow_ups.len()), (Closed, 0));
    let alarms = Vec::from_iter(world.out.alarms.iter().map(|it| &it.kind));
    assert_eq!(alarms, [&crate::output::AlarmKind::Conflict]);
}

#[test]
fn an_authorisation_expires_if_a_failover_loses_its_capture() {
    let world = &mut authorised(native());
    capture(world, 100);
    world.hand_over(false);
    world.advance(590 * SECOND);
    let query = next(world, QUERY);
    approve(world, &query, 100);
    responds(world, REVERSE, Reversed);
    assert_eq!(state(world), (Closed, Reason::Expired));
}
