//! Tests of refunds (docs/internals/state-machine.md, C9).

use super::*;
use crate::input::{Input, Waiter};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState, Reason, RefundState};
use protocol::message::kind;

#[test]
fn c9_refunds_are_rejected_by_state_and_sum() {
    let mut world = World::new();
    in_doubt(&mut world, "doubt");
    assert_eq!(refund_code(&mut world, "doubt", "r", 1), Code::OrderNotFinal);
    assert_eq!(world.sent(Operation::Query).operation.sequence, 1, "asked on the fly");
    world.pay("failed", 100);
    world.run_until_idle();
    let send = world.sent(Operation::Charge);
    world.respond_as(send.operation, &send, ChannelStatus::Declined, 1);
    assert_eq!(refund_code(&mut world, "failed", "r", 1), Code::NotPaid);
    assert_eq!(refund_code(&mut world, "nobody", "r", 1), Code::OrderNotFound);
    world.paid("a", 100);
    assert_eq!(refund_code(&mut world, "a", "r1", 101), Code::RefundExceedsPaid);
    assert_eq!(refund_code(&mut world, "a", "r1", 60), Code::Ok);
    let behind = world.refund("a", "r2", 41);
    world.run_until_idle();
    let reply = world.refund_reply(behind).expect("a response");
    assert_eq!(reply.code, Code::RefundExceedsPaid, "sees the proposal");
    assert_eq!(refund_code(&mut world, "a", "r2", 41), Code::RefundExceedsPaid);
    let send = world.sent(Operation::FollowUp);
    world.respond_as(send.operation, &send, ChannelStatus::Declined, 4);
    assert_eq!(refund_code(&mut world, "a", "r2", 100), Code::Ok, "a failed refund releases");
    world.run_until_idle();
    world.assert_follower_agrees();
}

#[test]
fn c9_a_refund_id_moves_money_once() {
    let mut world = World::new();
    world.paid("a", 100);
    let first = world.refund("a", "r1", 40);
    let twin = world.refund("a", "r1", 40);
    world.run_until_idle();
    assert_eq!(refund_code(&mut world, "a", "r1", 41), Code::IdempotencyConflict);
    let send = world.sent(Operation::FollowUp);
    world.assert_nothing_sent();
    world.respond(&send, ChannelStatus::Success);
    assert!(!world.refund_reply(first).expect("a response").replayed);
    assert!(world.refund_reply(twin).expect("a response").replayed);
    let again = world.refund("a", "r1", 40);
    let reply = world.refund_reply(again).expect("stored");
    assert_eq!((reply.state, reply.replayed, reply.refunded), (RefundState::Success, true, 40));
}

#[test]
fn c9_a_refund_without_a_response_stays_reserved_until_operators_decide() {
    let mut world = World::new();
    world.paid("a", 100);
    world.refund("a", "r1", 60);
    world.run_until_idle();
    world.advance(7300 * SECOND);
    let reply = world.query_refund("a", "r1");
    assert_eq!((reply.state, reply.refunding), (RefundState::Manual, 60));
    assert_eq!(refund_code(&mut world, "a", "r2", 41), Code::RefundExceedsPaid);
    assert!(has_alarm(&world, AlarmKind::Manual));
    world.assert_follower_agrees();
}

#[test]
fn c9_count_and_window_are_bounded() {
    let mut world = World::new();
    world.paid("a", 100);
    for at in 0..5 {
        assert_eq!(refund_code(&mut world, "a", &format!("r{at}"), 1), Code::Ok);
    }
    world.run_until_idle();
    assert_eq!(refund_code(&mut world, "a", "r6", 1), Code::RefundTooMany);
    world.paid_late("b");
    assert_eq!(refund_code(&mut world, "b", "r1", 1), Code::WindowClosed);
}

impl World {
    /// Pays an order and lets its refund window pass.
    fn paid_late(&mut self, order_id: &str) {
        self.run_until_idle();
        self.out.sends.clear();
        self.paid(order_id, 100);
        self.jump(self.now.mono_us + 366 * 86_400 * SECOND);
    }
}

/// If the channel rejected the refund of a cancelled order, the merchant can refund it like any
/// other paid order.
#[test]
fn c9_a_paid_order_whose_cancel_was_rejected_is_refunded() {
    let mut world = world_of(|c| c.reversible = false);
    let charge = world.pay_until_sent("a", 100);
    world.close("a");
    world.run_until_idle();
    world.respond(&charge, ChannelStatus::Success);
    let reversal = world.sent(Operation::FollowUp);
    assert_eq!(refund_code(&mut world, "a", "r0", 10), Code::OrderNotFinal, "it may be undone");
    world.respond_as(reversal.operation, &reversal, ChannelStatus::Declined, 4);
    assert_eq!(world.view("a").reason, Reason::CancelRefused);
    let request = world.refund("a", "r1", 60);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    assert_eq!(&refund.request.refund_no.expect("numbered").as_str()[26..27], "R");
    world.respond(&refund, ChannelStatus::Success);
    let reply = world.refund_reply(request).expect("a response");
    assert_eq!((reply.code, reply.state, reply.refunded), (Code::Ok, RefundState::Success, 60));
    assert_eq!(refund_code(&mut world, "a", "r2", 41), Code::RefundExceedsPaid);
    // A cancel's key is its order: a repeated cancel reports the first one's outcome.
    let again = world.reverse("a");
    let reply = world.order_reply(again).expect("stored");
    assert_eq!((reply.code, reply.replayed, reply.refunded), (Code::OrderPaid, true, 60));
    assert_eq!((reply.state, reply.reason), (OrderState::Paid, Reason::CancelRefused));
    world.run_until_idle();
    world.assert_nothing_sent();
    world.assert_follower_agrees();
}

#[test]
fn c9_a_refund_waits_for_a_manual_reversal() {
    let mut world = World::new();
    world.paid("a", 100);
    world.reverse("a");
    world.run_until_idle();
    world.advance(7300 * SECOND);
    world.out.sends.clear();
    assert_eq!(world.view("a").follow_ups[0].state, RefundState::Manual);
    assert_eq!(refund_code(&mut world, "a", "r1", 10), Code::OrderCancelling);
}

/// The order was not PAID when its refund ended, so the order's event is enough.
#[test]
fn c9_the_refund_that_undoes_a_cancelled_order_has_no_event_of_its_own() {
    for status in [ChannelStatus::Success, ChannelStatus::Declined] {
        let mut world = world_of(|c| c.reversible = false);
        let waiter = Waiter { connection: 1, stream: 1, kind: kind::SUBSCRIBE, correlation: 1 };
        world.feed(Input::Subscribe { waiter, gateway: 1 });
        world.pay("a", 100);
        world.run_until_idle();
        let charge = world.sent(Operation::Charge);
        world.close("a");
        world.run_until_idle();
        world.respond(&charge, ChannelStatus::Success);
        let reversal = world.sent(Operation::FollowUp);
        world.respond(&reversal, status);
        let events: Vec<_> =
            world.out.events.iter().map(|(_, e, _)| (e.sequence, e.state, e.reason)).collect();
        let ended = match status {
            ChannelStatus::Success => (1, OrderState::Closed, Reason::Cancelled),
            _ => (1, OrderState::Paid, Reason::CancelRefused),
        };
        assert_eq!(events, [ended]);
    }
}

/// Delivers the `second` response between the proposal and the commit of the `first`.
fn race(world: &mut World, send: &Send, first: ChannelStatus, second: ChannelStatus) {
    for status in [first, second] {
        let mut evidence = success(send, send.request.amount.minor());
        if let Evidence::Response { status: reported, .. } = &mut evidence {
            *reported = status;
        }
        world.feed(Input::Evidence { operation: send.operation, evidence });
    }
    world.run_until_idle();
}

#[test]
fn c8_a_response_that_races_a_proposed_refund_outcome_is_not_lost() {
    use ChannelStatus::{Declined, Success};
    for (first, second, ends) in
        [(Declined, Success, RefundState::Failed), (Success, Declined, RefundState::Success)]
    {
        let mut world = World::new();
        world.paid("a", 100);
        world.refund("a", "r1", 40);
        world.run_until_idle();
        let refund = world.sent(Operation::FollowUp);
        race(&mut world, &refund, first, second);
        assert_eq!(world.view("a").follow_ups[0].state, ends);
        assert!(has_alarm(&world, AlarmKind::Conflict));
    }
}

#[test]
fn c8_a_success_that_races_a_decision_or_the_manual_record_counts() {
    let mut world = World::new();
    world.paid("a", 100);
    world.refund("a", "r1", 40);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    world.advance(7300 * SECOND);
    world.out.alarms.clear();
    world.decide(Some("r1"), false, "ben");
    world.feed(Input::Evidence { operation: refund.operation, evidence: success(&refund, 40) });
    world.run_until_idle();
    assert_eq!(world.view("a").follow_ups[0].state, RefundState::Failed);
    assert!(has_alarm(&world, AlarmKind::Conflict));
    // A response still finalises a refund whose MANUAL state is only proposed.
    world.refund("a", "r2", 40);
    world.run_until_idle();
    world.out.sends.retain(|send| send.operation.operation == Operation::FollowUp);
    let refund = world.sent(Operation::FollowUp);
    world.jump(world.now.mono_us + 7300 * SECOND);
    world.feed(Input::Tick);
    world.feed(Input::Evidence { operation: refund.operation, evidence: success(&refund, 40) });
    world.run_until_idle();
    assert_eq!(world.view("a").follow_ups[1].state, RefundState::Success);
    world.assert_follower_agrees();
}

#[test]
fn c8_a_mismatch_for_a_final_refund_raises_an_alarm() {
    let mut world = World::new();
    world.paid("a", 100);
    world.refund("a", "r1", 40);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    world.respond(&refund, ChannelStatus::Success);
    world.evidence(refund.operation, success(&refund, 41));
    assert!(has_alarm(&world, AlarmKind::Conflict));
    assert_eq!(world.query("a").refunded, 40);
}
