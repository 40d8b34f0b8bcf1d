//! Tests of operators' decisions on whether a MANUAL payment or refund has moved money
//! (docs/internals/state-machine.md, C5).

use super::adapters::provider;
use super::offers::{orders, qr_code};
use super::*;
use crate::input::{Input, Ruling, Waiter};
use crate::order::AttemptState;
use crate::record::{Money, Record, Records};
use crate::{Engine, Level, OrderView};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState, Reason, RefundState};
use protocol::message::{Moved, kind};
use protocol::money::{Amount, Currency};

/// Returns an order of 100 for which the channel charged `amount` instead.
fn mismatched(amount: i64) -> (World, Send) {
    let mut world = World::new();
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, success(&charge, amount));
    assert_eq!(world.view("a").state, OrderState::Manual);
    (world, charge)
}

/// Returns an order of 100 that is MANUAL because the channel never responded.
fn silent(mut world: World) -> (World, Send) {
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, Evidence::Lost);
    world.advance(7300 * SECOND);
    assert_eq!(world.view("a").state, OrderState::Manual);
    world.out.sends.clear();
    (world, charge)
}

/// Returns a world whose channel cannot reverse, so that attempts in doubt go to operators.
fn irreversible() -> World {
    let mut channel = channel(1);
    channel.reversible = false;
    World::with(config(vec![channel]))
}

/// Makes a decision as two operators and returns the response.
fn decide(world: &mut World, refund: Option<&str>, decision: Ruling) -> Result<String, String> {
    world.decide_as(refund, decision, "ben");
    world.run_until_idle();
    world.out.admin.pop().expect("a response").1.map_err(|why| why.to_string())
}

fn amount(minor: i64) -> Option<Amount> {
    Some(Amount::new(minor).expect("positive"))
}

fn outcome(view: &OrderView) -> (OrderState, Reason, i64) {
    (view.state, view.reason, view.refunded)
}

#[test]
fn c5_every_decision_needs_two_operators() {
    let (mut world, _) = silent(irreversible());
    let mut not_moved = |second: &str| {
        world.decide(None, false, second);
        world.run_until_idle();
        world.out.admin.pop().expect("a response").1
    };
    assert!(not_moved("").is_err(), "needs a second person");
    assert!(not_moved("anna").is_err(), "needs another person");
    assert!(not_moved("ben").is_ok());
    assert_eq!(world.view("a").state, OrderState::Failed);
}

#[test]
fn c5_refunds_stay_within_what_was_charged() {
    for moved in [60, 150] {
        let (mut world, _) = mismatched(moved);
        decide(&mut world, None, Ruling::Moved(None)).expect("decided");
        let reply = world.query("a");
        assert_eq!((reply.state, reply.amount), (OrderState::Paid, moved));
        assert_eq!(refund_code(&mut world, "a", "r0", moved + 1), Code::RefundExceedsPaid);
        for part in ["r1", "r2"] {
            assert_eq!(refund_code(&mut world, "a", part, moved / 2), Code::Ok);
            world.run_until_idle();
            let refund = world.sent(Operation::FollowUp);
            world.respond(&refund, ChannelStatus::Success);
        }
        assert_eq!(refund_code(&mut world, "a", "r3", 1), Code::RefundExceedsPaid);
        assert_eq!(world.query("a").refunded, moved);
        world.assert_follower_agrees();
    }
}

/// In replies and events, `amount` is the amount that moved. A `Moved` part marks a difference.
#[test]
fn c5_gateways_receive_the_amount_that_moved() {
    for (moved, part) in [(60, Some(Moved(60))), (100, None)] {
        let mut world = World::new();
        let waiter = Waiter { connection: 1, stream: 1, kind: kind::SUBSCRIBE, correlation: 1 };
        world.feed(Input::Subscribe { waiter, gateway: 1 });
        let charge = world.pay_until_sent("a", 100);
        world.evidence(charge.operation, success(&charge, 60));
        decide(&mut world, None, Ruling::Moved(amount(moved))).expect("decided");
        let (_, event, parts) = world.out.events.remove(0);
        assert_eq!((event.state, event.amount, parts.moved), (OrderState::Paid, moved, part));
        world.send_query("a");
        let reply = world.out.replies.pop().expect("a response").body;
        assert_eq!(reply.moved, part);
    }
}

#[test]
fn c10_a_reverse_refunds_what_was_charged() {
    for moved in [60, 150] {
        let (mut world, _) = mismatched(moved);
        decide(&mut world, None, Ruling::Moved(None)).expect("decided");
        world.reverse("a");
        world.run_until_idle();
        let refund = world.sent(Operation::FollowUp);
        assert_eq!(refund.request.amount.minor(), moved);
        world.respond(&refund, ChannelStatus::Success);
        assert_eq!(world.query("a").refunded, moved);
        world.assert_follower_agrees();
    }
}

#[test]
fn c5_the_log_has_the_moved_amount_before_and_after_a_decision() {
    for (choice, moved) in [(Ruling::Moved(None), 60), (Ruling::Moved(amount(90)), 90)] {
        let (mut world, _) = mismatched(60);
        decide(&mut world, None, choice).expect("decided");
        assert_eq!(world.query("a").amount, moved);
        let block = world.log.last().expect("a decision");
        let record = Records::new(block).expect("whole").next().expect("one").expect("sound");
        let Record::Decision(decision) = record.record else { panic!("{record:?}") };
        assert_eq!(decision.money, Some(Money { reported: 60, moved, refund_payer: false }));
        assert_eq!((decision.operator.as_str(), decision.second.as_str()), ("anna", "ben"));
        let notes = (decision.note.as_str(), decision.second_note.as_str());
        assert_eq!(notes, ("bill of today", "ledger"), "both say why");
    }
}

#[test]
fn c5_an_undisputed_amount_defaults_to_the_requested_one() {
    for (named, counts) in [(None, 100), (amount(70), 70)] {
        let (mut world, _) = silent(irreversible());
        decide(&mut world, None, Ruling::Moved(named)).expect("decided");
        assert_eq!(world.query("a").amount, counts);
    }
}

/// The log keeps the amount from level 2 on, and never one of another currency.
#[test]
fn c5_an_amount_in_doubt_has_to_be_named() {
    let mut released = World::at_level_1(config(vec![channel(1)]));
    let charge = released.pay_until_sent("a", 100);
    released.evidence(charge.operation, success(&charge, 60));
    released.raise(Level::NEWEST);
    let mut dollars = World::new();
    let charge = dollars.pay_until_sent("a", 100);
    let mut evidence = success(&charge, 60);
    if let Evidence::Response { currency, .. } = &mut evidence {
        *currency = Currency::new(*b"USD").expect("letters");
    }
    dollars.evidence(charge.operation, evidence);
    for mut world in [released, dollars] {
        for decision in [Ruling::Moved(None), Ruling::Refund(None)] {
            let rejection = decide(&mut world, None, decision).expect_err("how much?");
            assert!(rejection.contains("--amount"), "{rejection}");
        }
        decide(&mut world, None, Ruling::Moved(amount(60))).expect("decided");
        assert_eq!(world.query("a").amount, 60);
        world.assert_follower_agrees();
    }
}

#[test]
fn c5_a_decision_to_refund_closes_the_payment() {
    for (moved, named) in [(60, None), (150, None), (60, amount(80))] {
        let (mut world, _) = mismatched(moved);
        let back = named.map_or(moved, Amount::minor);
        world.decide_as(None, Ruling::Refund(named), "ben");
        world.commit();
        assert_eq!(world.view("a").state, OrderState::Processing);
        // The leader crashes before the refund is durable, so the next leader starts it.
        world.crash_at(world.log.len());
        let refund = world.sent(Operation::FollowUp);
        assert_eq!(refund.request.amount.minor(), back);
        world.respond(&refund, ChannelStatus::Success);
        assert_eq!(outcome(&world.view("a")), (OrderState::Closed, Reason::Operator, back));
        let reply = world.query("a");
        assert_eq!((reply.amount, reply.refunded), (back, back));
        assert_eq!(world.engine.stats().outbox, 1, "the end of the payment, and nothing else");
        world.assert_nothing_sent();
        world.assert_follower_agrees();
    }
}

/// The merchant had cancelled the payment, so the cancel stays the reason why it is closed.
#[test]
fn c5_a_cancelled_payment_is_closed_by_its_cancel() {
    let (mut world, _) = mismatched(60);
    world.close("a");
    world.run_until_idle();
    decide(&mut world, None, Ruling::Refund(None)).expect("decided");
    let refund = world.sent(Operation::FollowUp);
    world.respond(&refund, ChannelStatus::Success);
    assert_eq!(outcome(&world.view("a")), (OrderState::Closed, Reason::Cancelled, 60));
}

#[test]
fn c5_a_declined_refund_of_a_decision_is_decided_again() {
    for returned in [true, false] {
        let (mut world, _) = mismatched(60);
        decide(&mut world, None, Ruling::Refund(None)).expect("decided");
        let refund = world.sent(Operation::FollowUp);
        world.out.alarms.clear();
        world.respond(&refund, ChannelStatus::Declined);
        assert_eq!(world.view("a").state, OrderState::Manual);
        assert!(has_alarm(&world, AlarmKind::Manual));
        let decision = if returned { Ruling::Moved(None) } else { Ruling::NotMoved };
        decide(&mut world, None, decision).expect("decided");
        let expected = match returned {
            true => (OrderState::Closed, Reason::Operator, 60),
            false => (OrderState::Paid, Reason::Operator, 0),
        };
        assert_eq!(outcome(&world.view("a")), expected);
        assert_eq!(world.query("a").amount, 60);
        world.assert_follower_agrees();
    }
}

#[test]
fn c5_not_moved_is_rejected_while_the_channel_reports_a_charge() {
    let (mut world, _) = mismatched(60);
    let rejection = decide(&mut world, None, Ruling::NotMoved).expect_err("60 stand");
    assert!(rejection.contains("60 CNY") && rejection.contains("--give-back"), "{rejection}");
    // The rejection sent a query, which finds the charge reversed at the channel.
    let query = world.sent(Operation::Query);
    world.respond(&query, ChannelStatus::Reversed);
    assert_eq!(world.view("a").state, OrderState::Failed);
    world.assert_follower_agrees();
}

/// Without a fence "reversed" is not final, but it is enough for operators to decide.
#[test]
fn c5_a_charge_that_was_reversed_without_a_fence_may_be_decided_as_not_moved() {
    let mut channel = channel(1);
    channel.fence_on_cancel = false;
    let mut world = World::with(config(vec![channel]));
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, success(&charge, 60));
    decide(&mut world, None, Ruling::NotMoved).expect_err("60 stand");
    let query = world.sent(Operation::Query);
    world.respond(&query, ChannelStatus::Reversed);
    assert_eq!(world.view("a").state, OrderState::Manual);
    world.crash_at(world.log.len());
    world.advance(60 * SECOND);
    decide(&mut world, None, Ruling::NotMoved).expect("nothing stands");
    assert_eq!(world.view("a").state, OrderState::Failed);
    world.assert_follower_agrees();
}

#[test]
fn c5_a_response_counts_even_if_the_payment_is_already_manual() {
    let (mut world, charge) = silent(irreversible());
    world.evidence(charge.operation, success(&charge, 60));
    assert_eq!(world.view("a").state, OrderState::Manual);
    world.crash_at(world.log.len());
    decide(&mut world, None, Ruling::NotMoved).expect_err("60 stand");
    decide(&mut world, None, Ruling::Moved(None)).expect("decided");
    assert_eq!(world.query("a").amount, 60);
    world.assert_follower_agrees();
}

/// The reversal was never confirmed, and meanwhile the channel reported the charge as successful.
#[test]
fn c5_a_charge_that_no_reversal_undid_counts_as_moved() {
    let mut world = World::new();
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, Evidence::Lost);
    world.close("a");
    world.run_until_idle();
    world.evidence(charge.operation, success(&charge, 100));
    assert_eq!(world.view("a").attempts[0].state, AttemptState::Reversing);
    world.advance(7300 * SECOND);
    assert_eq!(world.view("a").state, OrderState::Manual);
    let rejection = decide(&mut world, None, Ruling::NotMoved).expect_err("1.00 stands");
    assert!(rejection.contains("took 1.00 CNY"), "{rejection}");
}

#[test]
fn c8_without_queries_a_late_success_is_refunded_only_if_no_reversal_can_have_undone_it() {
    for is_reversible in [true, false] {
        let (mut world, charge) = silent(world_of(|it| {
            (it.queryable, it.idempotent_pay, it.reversible) = (false, false, is_reversible);
        }));
        decide(&mut world, None, Ruling::NotMoved).expect("decided");
        world.out.alarms.clear();
        world.respond(&charge, ChannelStatus::Success);
        assert_eq!(world.view("a").follow_ups.is_empty(), is_reversible);
        assert_eq!(has_alarm(&world, AlarmKind::Unverified), is_reversible);
    }
}

#[test]
fn c8_after_a_decision_only_another_amount_is_a_contradiction() {
    for (late, contradicts) in [(60, false), (100, true)] {
        let (mut world, charge) = mismatched(60);
        decide(&mut world, None, Ruling::Moved(None)).expect("decided");
        world.out.alarms.clear();
        world.evidence(charge.operation, success(&charge, late));
        assert_eq!(has_alarm(&world, AlarmKind::Conflict), contradicts);
        assert_eq!(world.query("a").amount, 60);
        world.assert_follower_agrees();
    }
}

/// Returns an order of 100 whose refund of 40 was pending when the channel stopped responding.
fn slow_refund() -> (World, Send) {
    let mut world = World::new();
    world.paid("a", 100);
    world.refund("a", "r1", 40);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    world.respond(&refund, ChannelStatus::Pending);
    world.advance(8000 * SECOND);
    assert_eq!(world.view("a").follow_ups[0].state, RefundState::Manual);
    world.out.sends.clear();
    (world, refund)
}

/// The engine cannot tell whether the decline is older than a refund that operators made by hand.
#[test]
fn c8_a_decline_after_operators_decided_that_a_refund_moved_raises_an_alarm() {
    let (mut world, refund) = slow_refund();
    decide(&mut world, Some("r1"), Ruling::Moved(None)).expect("decided");
    world.out.alarms.clear();
    world.respond_as(refund.operation, &refund, ChannelStatus::Declined, 4);
    assert!(has_alarm(&world, AlarmKind::Conflict));
    assert_eq!(world.query("a").refunded, 40);
}

#[test]
fn c5_a_pending_refund_is_not_paid_twice() {
    let (mut world, refund) = slow_refund();
    world.crash_at(world.log.len());
    let rejection =
        decide(&mut world, Some("r1"), Ruling::NotMoved).expect_err("it may still move");
    assert!(rejection.contains("twice"), "{rejection}");
    let query = world.sent(Operation::QueryFollowUp);
    assert_eq!(refund_code(&mut world, "a", "r2", 61), Code::RefundExceedsPaid);
    world.respond(&query, ChannelStatus::Pending);
    world.respond(&refund, ChannelStatus::Success);
    assert_eq!(world.query("a").refunded, 40);
    world.assert_follower_agrees();
}

#[test]
fn c5_a_refund_that_moved_another_amount_is_not_paid_twice() {
    let mut world = World::new();
    world.paid("a", 100);
    world.refund("a", "r1", 40);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    world.feed(Input::Evidence { operation: refund.operation, evidence: success(&refund, 30) });
    world.run_until_idle();
    for decision in [Ruling::NotMoved, Ruling::Moved(amount(30)), Ruling::Refund(None)] {
        decide(&mut world, Some("r1"), decision).expect_err("it says what to do instead");
    }
    decide(&mut world, Some("r1"), Ruling::Moved(None)).expect("decided");
    assert_eq!(world.query("a").refunded, 40);
}

#[test]
fn an_overdue_close_gets_its_reply_when_a_decision_cancels_the_payment() {
    let (mut world, _) = mismatched(60);
    world.decide_as(None, Ruling::Refund(None), "ben");
    world.wait_us = 1_000;
    let close = world.close("a");
    world.jump(world.now.mono_us + 2_000);
    world.feed(Input::Tick);
    assert!(world.order_reply(close).is_none(), "no cancel is durable yet");
    world.run_until_idle();
    assert_eq!(world.order_reply(close).expect("a response").code, Code::Ok);
}

/// No refund could carry such an amount, so the payment would never end.
#[test]
fn c5_an_amount_that_no_payment_can_have_has_to_be_named() {
    for reported in [Amount::MAX + 1, i64::MAX, -1] {
        let (mut world, _) = mismatched(reported);
        for decision in [Ruling::Refund(None), Ruling::Moved(None)] {
            let rejection = decide(&mut world, None, decision).expect_err("how much?");
            assert!(rejection.contains("--amount"), "{rejection}");
        }
        assert_eq!(world.engine.doubt_views(10).len(), 1);
        decide(&mut world, None, Ruling::Refund(amount(100))).expect("decided");
        let refund = world.sent(Operation::FollowUp);
        world.respond(&refund, ChannelStatus::Success);
        assert_eq!(outcome(&world.view("a")), (OrderState::Closed, Reason::Operator, 100));
    }
}

/// Returns a MANUAL order of 100 whose provider stopped responding when it expired unpaid.
fn expired(level: Level, mut channel: ChannelConfig) -> World {
    channel.reverse_after_us = 0;
    let offers = channel.rules.offers;
    let mut world = World::at_level(level, config(vec![channel]), None);
    world.put_account(Some(mch()), "1900000109").expect("done");
    let charge = world.pay_until_sent("a", 100);
    if offers {
        let (charge_no, offer) = (charge.request.charge_no, qr_code("qr"));
        world.evidence(charge.operation, Evidence::Offered { charge_no, offer });
    } else {
        world.respond(&charge, ChannelStatus::Pending);
    }
    while world.out.sends.iter().all(|send| send.operation.operation != Operation::Reverse) {
        for query in std::mem::take(&mut world.out.sends) {
            world.respond(&query, ChannelStatus::Pending);
        }
        world.advance(SECOND);
    }
    world.advance(3 * 3600 * SECOND);
    assert_eq!(world.view("a").state, OrderState::Manual);
    world.out.sends.clear();
    world
}

#[test]
fn c16_a_merely_expired_order_is_paid_when_operators_decide_moved() {
    let mut world = expired(Level::NEWEST, orders(1));
    // A leader that began at a checkpoint decides as one that has read the log.
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    world.engine = Engine::restore(world.config.clone(), chunks).expect("sound");
    world.lead();
    let text = decide(&mut world, None, Ruling::Moved(None)).expect("decided");
    assert!(text.contains("becomes PAID for 1.00"), "{text}");
    let view = world.view("a");
    assert_eq!((view.state, view.follow_ups.len()), (OrderState::Paid, 0));
    world.assert_follower_agrees();
}

#[test]
fn c16_every_other_expired_payment_refunds_what_moved() {
    let mut closed = expired(Level::NEWEST, orders(1));
    closed.close("a");
    closed.run_until_idle();
    let (moved, before) = (Ruling::Moved(None), Level::known(4).expect("released"));
    for (mut world, decision, reason) in [
        (closed, moved, Reason::Cancelled),
        (expired(Level::NEWEST, orders(1)), Ruling::Refund(None), Reason::Operator),
        (expired(Level::NEWEST, provider(1)), moved, Reason::Expired),
        (expired(before, orders(1)), moved, Reason::Expired),
        (expired(before, orders(1)), Ruling::Refund(None), Reason::Expired),
    ] {
        let text = decide(&mut world, None, decision).expect("decided");
        assert!(text.contains("is refunded"), "{text}");
        let refund = world.sent(Operation::FollowUp);
        world.respond(&refund, ChannelStatus::Success);
        assert_eq!(outcome(&world.view("a")), (OrderState::Closed, reason, 100));
        world.assert_follower_agrees();
    }
}

#[test]
fn staff_cannot_close_a_payment_that_needs_a_decision() {
    let (mut world, _) = mismatched(60);
    assert_eq!(world.act("a", crate::Action::Close), Err(crate::RejectKind::NeedsDecision));
}

#[test]
fn c5_a_refund_with_a_mismatch_from_level_1_cannot_be_decided_as_failed() {
    let mut world = World::at_level_1(config(vec![channel(1)]));
    world.paid("a", 100);
    world.refund("a", "r1", 40);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    world.evidence(refund.operation, success(&refund, 30));
    for level in [Level::FIRST, Level::NEWEST] {
        world.raise(level);
        let why = decide(&mut world, Some("r1"), Ruling::NotMoved).unwrap_err();
        assert!(why.contains("twice"), "{why}");
    }
}
