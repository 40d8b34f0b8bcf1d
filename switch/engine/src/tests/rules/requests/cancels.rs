//! Close, reverse, query (C10).

use super::*;
use crate::EngineConfig;
use crate::input::{Input, Waiter};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState, Reason};
use protocol::id::TransactionId;
use protocol::message::{OrderRef, kind};

#[test]
fn c10_close_of_a_paid_order_is_refused_and_of_a_closed_one_repeats() {
    let mut world = World::new();
    world.paid("a", 100);
    let asked = world.close("a");
    assert_eq!(world.order_reply(asked).expect("refused").code, Code::OrderPaid);
    world.pay("b", 100);
    world.settle();
    world.sent(Operation::Charge);
    let first = world.close("b");
    world.settle();
    let second = world.close("b");
    let reverse = world.sent(Operation::Reverse);
    world.answer(&reverse, ChannelStatus::Reversed);
    for asked in [first, second] {
        assert_eq!(world.order_reply(asked).expect("answered").state, OrderState::Closed);
    }
    let third = world.close("b");
    assert!(world.order_reply(third).expect("stored").replayed);
    world.assert_follower_agrees();
}

#[test]
fn c10_a_close_before_begin_is_durable_sends_nothing() {
    let mut world = World::new();
    let paying = world.pay("a", 100);
    let closing = world.close("a");
    world.settle();
    world.nothing_sent();
    for asked in [paying, closing] {
        assert_eq!(world.order_reply(asked).expect("answered").state, OrderState::Closed);
    }
    assert_eq!(world.engine.stats().channels[0].in_flight, 0);
    world.assert_follower_agrees();
}

#[test]
fn c10_reverse_of_a_paid_order_is_a_full_refund_and_excludes_others() {
    let mut world = World::new();
    world.paid("a", 100);
    let asked = world.reverse("a");
    world.settle();
    assert_eq!(refund_code(&mut world, "a", "r1", 1), Code::OrderCancelling);
    let refund = world.sent(Operation::Refund);
    assert_eq!(&refund.request.refund_no.expect("numbered").as_str()[26..27], "V");
    world.answer(&refund, ChannelStatus::Success);
    let reply = world.order_reply(asked).expect("answered");
    assert_eq!((reply.state, reply.refunded), (OrderState::Paid, 100));
    world.paid("b", 100);
    assert_eq!(refund_code(&mut world, "b", "r1", 1), Code::Ok);
    let asked = world.reverse("b");
    world.settle();
    assert_eq!(world.order_reply(asked).expect("refused").code, Code::HasRefund);
    world.settle();
    world.assert_follower_agrees();
}

#[test]
fn c10_a_cancel_of_what_cannot_be_reversed_gives_the_money_back() {
    let mut world = world_of(|c| c.reversible = false);
    let paying = world.pay("a", 100);
    world.settle();
    let charge = world.sent(Operation::Charge);
    let closing = world.close("a");
    world.settle();
    world.nothing_sent();
    world.answer(&charge, ChannelStatus::Success);
    assert!(world.order_reply(paying).is_none(), "not PAID while the wish stands");
    let refund = world.sent(Operation::Refund);
    world.answer(&refund, ChannelStatus::Success);
    for asked in [paying, closing] {
        assert_eq!(world.order_reply(asked).expect("answered").state, OrderState::Closed);
    }
    world.assert_follower_agrees();
}

#[test]
fn c10_a_question_that_falls_due_before_the_cancel_is_durable_is_asked_after_it() {
    let mut world = world_of(|c| c.reversible = false);
    let charge = world.charged("a", 100);
    world.pass(5 * SECOND);
    world.nothing_sent();
    let closing = world.close("a");
    // A slow disk: the first question is due before the cancel is committed.
    world.jump(world.now.mono_us + 2 * SECOND);
    world.give(Input::Tick);
    world.nothing_sent();
    world.settle();
    world.pass(SECOND);
    let query = world.sent(Operation::Query);
    world.answer_as(query.operation, &charge, ChannelStatus::Declined, 1);
    assert_eq!(world.order_reply(closing).expect("answered").state, OrderState::Closed);
}

#[test]
fn c10_a_cancel_that_the_channel_refuses_leaves_the_order_paid() {
    let mut world = world_of(|c| c.reversible = false);
    let charge = world.charged("a", 100);
    let closing = world.close("a");
    world.settle();
    world.answer(&charge, ChannelStatus::Success);
    let refund = world.sent(Operation::Refund);
    world.answer_as(refund.operation, &refund, ChannelStatus::Declined, 4);
    let reply = world.order_reply(closing).expect("answered");
    assert_eq!(
        (reply.code, reply.state, reply.reason),
        (Code::OrderPaid, OrderState::Paid, Reason::CancelRefused)
    );
}

#[test]
fn c10_a_reverse_that_meets_a_proposed_success_becomes_a_refund() {
    let mut world = World::new();
    let charge = world.charged("a", 100);
    world.give(Input::Evidence { operation: charge.operation, evidence: success(&charge, 100) });
    let reversing = world.reverse("a");
    let closing = world.close("a");
    world.settle();
    assert_eq!(world.order_reply(closing).expect("refused").code, Code::OrderPaid);
    let refund = world.sent(Operation::Refund);
    world.answer(&refund, ChannelStatus::Success);
    assert_eq!(world.order_reply(reversing).expect("answered").refunded, 100);
}

#[test]
fn c10_queries_go_by_both_numbers_and_refresh_asks_the_channel() {
    let mut world = World::new();
    in_doubt(&mut world, "a");
    let mut input = world.order_input("a", kind::QUERY);
    input.order = OrderRef::TransactionId(TransactionId::new(3, 1));
    input.refresh = true;
    world.give(Input::Query(input));
    let reply = world.order_reply(input.origin.waiter.correlation).expect("at once");
    assert_eq!((reply.state, reply.out_trade_no.as_str()), (OrderState::Processing, "a"));
    world.sent(Operation::Query);
    input.order = OrderRef::TransactionId(TransactionId::new(4, 1));
    world.give(Input::Query(input));
    assert_eq!(
        world.order_reply(input.origin.waiter.correlation).expect("no").code,
        Code::OrderNotFound
    );
}

#[test]
fn a_follower_answers_nobody_and_a_damaged_block_is_loud() {
    let mut world = World::new();
    world.paid("a", 100);
    world.give(Input::StepDown);
    let asked = world.pay("b", 100);
    assert_eq!(world.order_reply(asked).expect("told").code, Code::NotLeader);
    let waiter = Waiter { connection: 1, stream: 1, kind: kind::SUBSCRIBE, correlation: 1 };
    world.give(Input::Subscribe { waiter, gateway: 1 });
    assert!(world.out.events.is_empty() && world.engine.next_due().is_none());
    let mut block = world.log[2].clone();
    block.truncate(block.len() - 1);
    let index = world.log.len() as u64 + 1;
    let input = Input::Committed { index, term: 1, block: &block };
    assert!(world.engine.handle(input, world.now, &mut world.out).is_err());
    for (index, why) in [(index, "a payment twice"), (index + 1, "a block is missing")] {
        let again = world.log[2].clone();
        let input = Input::Committed { index, term: 1, block: &again };
        assert!(world.engine.handle(input, world.now, &mut world.out).is_err(), "{why}");
    }
}

/// A close or reverse that arrives while another outcome is proposed, and whose wait expires before
/// that outcome is committed.
fn crossing(config: EngineConfig, first: ChannelStatus, reverse: bool) -> (World, Send) {
    let mut world = World::with(config);
    let charge = world.charged("a", 100);
    let mut evidence = success(&charge, 100);
    if let Evidence::Answered { status, .. } = &mut evidence {
        *status = first;
    }
    world.give(Input::Evidence { operation: charge.operation, evidence });
    world.wait_us = 1_000;
    let asked = if reverse { world.reverse("a") } else { world.close("a") };
    world.jump(world.now.mono_us + 2_000);
    world.give(Input::Tick);
    assert!(world.order_reply(asked).is_none(), "a crash could still forget it");
    world.settle();
    let reply = world.order_reply(asked).expect("told once it is durable");
    let expected = match (first, reverse) {
        (ChannelStatus::Success, false) => Code::OrderPaid,
        _ => Code::Ok,
    };
    assert_eq!(reply.code, expected);
    (world, charge)
}

#[test]
fn c10_a_close_while_the_payer_is_called_cancels() {
    let (mut world, charge) = crossing(config(vec![channel(1)]), ChannelStatus::Pending, false);
    world.answer(&charge, ChannelStatus::Success);
    let reverse = world.sent(Operation::Reverse);
    world.answer(&reverse, ChannelStatus::Reversed);
    assert_eq!(world.view("a").state, OrderState::Closed);
}

#[test]
fn c10_a_reverse_while_a_success_is_written_gives_it_back() {
    let (mut world, _) = crossing(config(vec![channel(1)]), ChannelStatus::Success, true);
    let refund = world.sent(Operation::Refund);
    world.answer(&refund, ChannelStatus::Success);
    assert_eq!(world.view("a").refunded, 100);
}

#[test]
fn c10_a_close_while_a_success_is_written_hears_that_it_is_paid() {
    let (world, _) = crossing(config(vec![channel(1)]), ChannelStatus::Success, false);
    assert_eq!(world.view("a").state, OrderState::Paid);
    world.nothing_sent();
}

#[test]
fn c10_a_close_while_a_decline_is_written_starts_no_other_charge() {
    let channels = config(vec![channel(1), channel(2)]);
    let (world, _) = crossing(channels, ChannelStatus::Declined, false);
    world.nothing_sent();
    assert_eq!(world.view("a").state, OrderState::Closed);
}

/// A confirmed cancel is carried out even after a crash.
#[test]
fn c10_a_confirmed_cancel_survives_a_crash() {
    for status in [ChannelStatus::Pending, ChannelStatus::Unavailable] {
        let mut world = World::new();
        let charge = world.charged("a", 100);
        world.answer(&charge, status);
        world.wait_us = 1_000;
        let asked = world.close("a");
        world.jump(world.now.mono_us + 2_000);
        world.give(Input::Tick);
        assert!(world.order_reply(asked).is_none());
        world.commit();
        assert_eq!(world.order_reply(asked).expect("told").code, Code::Ok);
        world.crash_at(world.log.len());
        for _ in 0..60 {
            world.pass(SECOND);
            for send in std::mem::take(&mut world.out.sends) {
                let undone = send.operation.operation == Operation::Reverse;
                let done = if undone { ChannelStatus::Reversed } else { ChannelStatus::Success };
                world.answer(&send, done);
            }
        }
        assert_eq!(world.view("a").state, OrderState::Closed);
    }
}

/// The channel refuses the switch's own reversal three times, and accepts the fourth. The answer to
/// the last query was given before that reversal, and arrives after it is sent.
#[test]
fn c8_a_success_that_was_said_before_the_reversal_does_not_count() {
    let mut c = channel(1);
    c.idempotent_pay = false;
    let mut world = World::with(config(vec![c]));
    let charge = world.charged("a", 100);
    world.evidence(charge.operation, Evidence::Lost);
    world.pass(SECOND);
    let query = world.sent(Operation::Query);
    world.answer(&query, ChannelStatus::NotFound);
    let next = |world: &mut World| {
        while world.out.sends.is_empty() {
            world.pass(SECOND);
        }
        world.out.sends.remove(0)
    };
    let mut last_query = None;
    for round in 1..=3 {
        let reverse = next(&mut world);
        assert_eq!(reverse.operation.operation, Operation::Reverse);
        // The payer is typing: it cannot be reversed at the moment.
        world.answer_as(reverse.operation, &reverse, ChannelStatus::Declined, 4);
        let query = next(&mut world);
        if round < 3 {
            world.answer(&query, ChannelStatus::Pending);
        }
        last_query = Some(query);
    }
    let reverse = next(&mut world);
    assert_eq!(reverse.operation.operation, Operation::Reverse);
    world.answer(&last_query.expect("asked"), ChannelStatus::Success);
    assert_ne!(world.view("a").state, OrderState::Paid);
    world.answer(&reverse, ChannelStatus::Reversed);
    assert_eq!(world.view("a").state, OrderState::Failed);
}

#[test]
fn c10_a_reverse_that_cannot_wait_is_not_confirmed_before_the_reversal_is_durable() {
    let mut world = World::new();
    world.paid("a", 100);
    for _ in 0..world.config.waiters_per_order_max {
        let waits = world.reverse("a");
        assert!(world.order_reply(waits).is_none());
    }
    let early = world.reverse("a");
    assert_eq!(world.order_reply(early).expect("no room to wait").code, Code::Overloaded);
    world.settle();
    let late = world.reverse("a");
    assert_eq!(world.order_reply(late).expect("no room to wait").code, Code::Ok);
}

#[test]
fn c4_a_refund_that_is_only_proposed_is_no_conflict_yet() {
    let mut world = World::new();
    world.paid("a", 100);
    world.refund("a", "r1", 10);
    assert_eq!(refund_code(&mut world, "a", "r1", 20), Code::Overloaded);
    world.settle();
    assert_eq!(refund_code(&mut world, "a", "r1", 20), Code::IdempotencyConflict);
}

#[test]
fn c10_the_reverse_window_includes_its_last_microsecond() {
    for (late_us, expected) in [(0, (None, 1)), (1, (Some(Code::WindowClosed), 0))] {
        let mut world = World::new();
        world.paid("a", 100);
        world.jump(world.now.mono_us + world.config.reverse_window_us + late_us);
        let asked = world.reverse("a");
        world.settle();
        assert_eq!((world.order_reply(asked).map(|it| it.code), world.out.sends.len()), expected);
    }
}
