//! Operators' decisions about money (C5), and their effects.

use super::offers::{orders, qr_code};
use super::services::service;
use super::*;
use crate::input::{Input, Waiter, Word};
use crate::order::AttemptState;
use crate::record::{Money, Record, Records};
use crate::{Engine, Level, OrderView};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState, Reason, RefundState};
use protocol::message::{Moved, kind};
use protocol::money::{Amount, Currency};

/// An order of 100 for which the channel took another amount.
fn took(amount: i64) -> (World, Send) {
    let mut world = World::new();
    let charge = world.charged("a", 100);
    world.evidence(charge.operation, success(&charge, amount));
    assert_eq!(world.view("a").state, OrderState::Manual);
    (world, charge)
}

/// A MANUAL order of 100 about which the channel said nothing.
fn silent(mut world: World) -> (World, Send) {
    let charge = world.charged("a", 100);
    world.evidence(charge.operation, Evidence::Lost);
    world.pass(7300 * SECOND);
    assert_eq!(world.view("a").state, OrderState::Manual);
    world.out.sends.clear();
    (world, charge)
}

/// A world whose channel cannot reverse, so that attempts in doubt go to operators.
fn irreversible() -> World {
    let mut channel = channel(1);
    channel.reversible = false;
    World::with(config(vec![channel]))
}

/// Makes a decision as two operators and returns the answer.
fn say(world: &mut World, refund: Option<&str>, word: Word) -> Result<String, String> {
    world.decide_as(refund, word, "ben");
    world.settle();
    world.out.admin.pop().expect("answered").1.map_err(|why| why.to_string())
}

fn amount(minor: i64) -> Option<Amount> {
    Some(Amount::new(minor).expect("positive"))
}

fn ended(view: &OrderView) -> (OrderState, Reason, i64) {
    (view.state, view.reason, view.refunded)
}

#[test]
fn c5_whatever_operators_decide_takes_two() {
    let (mut world, _) = silent(irreversible());
    let mut not_moved = |second: &str| {
        world.decide(None, false, second);
        world.settle();
        world.out.admin.pop().expect("answered").1
    };
    assert!(not_moved("").is_err(), "needs a second person");
    assert!(not_moved("anna").is_err(), "needs another person");
    assert!(not_moved("ben").is_ok());
    assert_eq!(world.view("a").state, OrderState::Failed);
}

#[test]
fn c5_refunds_stay_within_what_was_charged() {
    for moved in [60, 150] {
        let (mut world, _) = took(moved);
        say(&mut world, None, Word::Moved(None)).expect("decided");
        let reply = world.query("a");
        assert_eq!((reply.state, reply.amount), (OrderState::Paid, moved));
        assert_eq!(refund_code(&mut world, "a", "r0", moved + 1), Code::RefundExceedsPaid);
        for part in ["r1", "r2"] {
            assert_eq!(refund_code(&mut world, "a", part, moved / 2), Code::Ok);
            world.settle();
            let refund = world.sent(Operation::Refund);
            world.answer(&refund, ChannelStatus::Success);
        }
        assert_eq!(refund_code(&mut world, "a", "r3", 1), Code::RefundExceedsPaid);
        assert_eq!(world.query("a").refunded, moved);
        world.assert_follower_agrees();
    }
}

/// In replies and events alike, `amount` is the amount that moved, and a part marks a difference.
#[test]
fn c5_gateways_are_told_what_moved() {
    for (moved, part) in [(60, Some(Moved(60))), (100, None)] {
        let mut world = World::new();
        let waiter = Waiter { connection: 1, stream: 1, kind: kind::SUBSCRIBE, correlation: 1 };
        world.give(Input::Subscribe { waiter, gateway: 1 });
        let charge = world.charged("a", 100);
        world.evidence(charge.operation, success(&charge, 60));
        say(&mut world, None, Word::Moved(amount(moved))).expect("decided");
        let (_, event, said) = world.out.events.remove(0);
        assert_eq!((event.state, event.amount, said.moved), (OrderState::Paid, moved, part));
        world.ask_order("a");
        let reply = world.out.replies.pop().expect("answered").body;
        assert_eq!(reply.moved, part);
    }
}

#[test]
fn c10_a_reverse_gives_back_what_was_charged() {
    for moved in [60, 150] {
        let (mut world, _) = took(moved);
        say(&mut world, None, Word::Moved(None)).expect("decided");
        world.reverse("a");
        world.settle();
        let refund = world.sent(Operation::Refund);
        assert_eq!(refund.request.amount.minor(), moved);
        world.answer(&refund, ChannelStatus::Success);
        assert_eq!(world.query("a").refunded, moved);
        world.assert_follower_agrees();
    }
}

#[test]
fn c5_the_log_says_how_much_moved_before_and_after_a_decision() {
    for (word, moved) in [(Word::Moved(None), 60), (Word::Moved(amount(90)), 90)] {
        let (mut world, _) = took(60);
        say(&mut world, None, word).expect("decided");
        assert_eq!(world.query("a").amount, moved);
        let block = world.log.last().expect("a decision");
        let record = Records::new(block).expect("whole").next().expect("one").expect("sound");
        let Record::Decision(decision) = record.record else { panic!("{record:?}") };
        assert_eq!(decision.money, Some(Money { said: 60, moved, give_back: false }));
        assert_eq!((decision.operator.as_str(), decision.second.as_str()), ("anna", "ben"));
        let notes = (decision.note.as_str(), decision.second_note.as_str());
        assert_eq!(notes, ("bill of today", "ledger"), "both say why");
    }
}

#[test]
fn c5_an_amount_that_the_channel_did_not_question_is_the_one_asked() {
    for (named, counts) in [(None, 100), (amount(70), 70)] {
        let (mut world, _) = silent(irreversible());
        say(&mut world, None, Word::Moved(named)).expect("decided");
        assert_eq!(world.query("a").amount, counts);
    }
}

/// The log keeps the amount from level 2 on, and never one of another currency.
#[test]
fn c5_an_amount_in_doubt_has_to_be_named() {
    let mut released = World::released(config(vec![channel(1)]));
    let charge = released.charged("a", 100);
    released.evidence(charge.operation, success(&charge, 60));
    released.raise(Level::NEWEST);
    let mut dollars = World::new();
    let charge = dollars.charged("a", 100);
    let mut evidence = success(&charge, 60);
    if let Evidence::Answered { currency, .. } = &mut evidence {
        *currency = Currency::new(*b"USD").expect("letters");
    }
    dollars.evidence(charge.operation, evidence);
    for mut world in [released, dollars] {
        for word in [Word::Moved(None), Word::GiveBack(None)] {
            let refused = say(&mut world, None, word).expect_err("how much?");
            assert!(refused.contains("--amount"), "{refused}");
        }
        say(&mut world, None, Word::Moved(amount(60))).expect("decided");
        assert_eq!(world.query("a").amount, 60);
        world.assert_follower_agrees();
    }
}

#[test]
fn c5_at_level_1_a_decision_is_the_released_one() {
    let mut world = World::released(config(vec![channel(1)]));
    let charge = world.charged("a", 100);
    world.evidence(charge.operation, success(&charge, 60));
    for word in [Word::Moved(amount(60)), Word::GiveBack(None)] {
        let refused = say(&mut world, None, word).expect_err("has no place in the log");
        assert!(refused.contains("level 2"), "{refused}");
    }
    say(&mut world, None, Word::Moved(None)).expect("decided");
    let view = world.view("a");
    assert_eq!((view.state, view.attempts[0].charged), (OrderState::Paid, 0));
    assert_eq!(refund_code(&mut world, "a", "r1", 100), Code::Ok);
    world.settle();
    world.assert_follower_agrees();
}

#[test]
fn c5_what_is_given_back_closes_the_payment() {
    for (moved, word) in [(60, None), (150, None), (60, amount(80))] {
        let (mut world, _) = took(moved);
        let back = word.map_or(moved, Amount::minor);
        world.decide_as(None, Word::GiveBack(word), "ben");
        world.commit();
        assert_eq!(world.view("a").state, OrderState::Processing);
        // The leader dies before the refund is durable: the next one makes it.
        world.crash_at(world.log.len());
        let refund = world.sent(Operation::Refund);
        assert_eq!(refund.request.amount.minor(), back);
        world.answer(&refund, ChannelStatus::Success);
        assert_eq!(ended(&world.view("a")), (OrderState::Closed, Reason::Operator, back));
        let reply = world.query("a");
        assert_eq!((reply.amount, reply.refunded), (back, back));
        assert_eq!(world.engine.stats().outbox, 1, "the end of the payment, and nothing else");
        world.nothing_sent();
        world.assert_follower_agrees();
    }
}

/// The merchant had cancelled the payment, so the cancel stays the reason why it is closed.
#[test]
fn c5_a_cancelled_payment_is_closed_by_its_cancel() {
    let (mut world, _) = took(60);
    world.close("a");
    world.settle();
    say(&mut world, None, Word::GiveBack(None)).expect("decided");
    let refund = world.sent(Operation::Refund);
    world.answer(&refund, ChannelStatus::Success);
    assert_eq!(ended(&world.view("a")), (OrderState::Closed, Reason::Cancelled, 60));
}

#[test]
fn c5_money_that_the_channel_does_not_take_back_is_decided_again() {
    for returned in [true, false] {
        let (mut world, _) = took(60);
        say(&mut world, None, Word::GiveBack(None)).expect("decided");
        let refund = world.sent(Operation::Refund);
        world.out.alarms.clear();
        world.answer(&refund, ChannelStatus::Declined);
        assert_eq!(world.view("a").state, OrderState::Manual);
        assert!(has_alarm(&world, AlarmKind::Manual));
        let word = if returned { Word::Moved(None) } else { Word::NotMoved };
        say(&mut world, None, word).expect("decided");
        let expected = match returned {
            true => (OrderState::Closed, Reason::Operator, 60),
            false => (OrderState::Paid, Reason::Operator, 0),
        };
        assert_eq!(ended(&world.view("a")), expected);
        assert_eq!(world.query("a").amount, 60);
        world.assert_follower_agrees();
    }
}

#[test]
fn c5_not_moved_is_refused_while_a_charge_stands() {
    let (mut world, _) = took(60);
    let refused = say(&mut world, None, Word::NotMoved).expect_err("60 stand");
    assert!(refused.contains("60 CNY") && refused.contains("--give-back"), "{refused}");
    // The refusal sent a query, which finds the charge reversed at the channel.
    let query = world.sent(Operation::Query);
    world.answer(&query, ChannelStatus::Reversed);
    assert_eq!(world.view("a").state, OrderState::Failed);
    world.assert_follower_agrees();
}

/// Without a fence "reversed" is not final, but it is enough for operators to decide.
#[test]
fn c5_what_was_undone_at_a_channel_without_a_fence_may_be_called_not_moved() {
    let mut channel = channel(1);
    channel.fence_on_cancel = false;
    let mut world = World::with(config(vec![channel]));
    let charge = world.charged("a", 100);
    world.evidence(charge.operation, success(&charge, 60));
    say(&mut world, None, Word::NotMoved).expect_err("60 stand");
    let query = world.sent(Operation::Query);
    world.answer(&query, ChannelStatus::Reversed);
    assert_eq!(world.view("a").state, OrderState::Manual);
    world.crash_at(world.log.len());
    say(&mut world, None, Word::NotMoved).expect("nothing stands");
    assert_eq!(world.view("a").state, OrderState::Failed);
    world.assert_follower_agrees();
}

/// The channel's answer arrives when the payment is already MANUAL.
#[test]
fn c5_what_the_channel_says_meanwhile_counts() {
    let (mut world, charge) = silent(irreversible());
    world.evidence(charge.operation, success(&charge, 60));
    assert_eq!(world.view("a").state, OrderState::Manual);
    world.crash_at(world.log.len());
    say(&mut world, None, Word::NotMoved).expect_err("60 stand");
    say(&mut world, None, Word::Moved(None)).expect("decided");
    assert_eq!(world.query("a").amount, 60);
    world.assert_follower_agrees();
}

/// The reversal never ended, and the charge was seen to stand meanwhile.
#[test]
fn c5_a_charge_that_no_reversal_undid_stands() {
    let mut world = World::new();
    let charge = world.charged("a", 100);
    world.evidence(charge.operation, Evidence::Lost);
    world.close("a");
    world.settle();
    world.evidence(charge.operation, success(&charge, 100));
    assert_eq!(world.view("a").attempts[0].state, AttemptState::Reversing);
    world.pass(7300 * SECOND);
    assert_eq!(world.view("a").state, OrderState::Manual);
    let refused = say(&mut world, None, Word::NotMoved).expect_err("1.00 stands");
    assert!(refused.contains("took 1.00 CNY"), "{refused}");
}

#[test]
fn c8_without_queries_a_late_success_is_refunded_only_if_no_reversal_can_have_undone_it() {
    for is_reversible in [true, false] {
        let (mut world, charge) = silent(world_of(|it| {
            (it.queryable, it.idempotent_pay, it.reversible) = (false, false, is_reversible);
        }));
        say(&mut world, None, Word::NotMoved).expect("decided");
        world.out.alarms.clear();
        world.answer(&charge, ChannelStatus::Success);
        assert_eq!(world.view("a").refunds.is_empty(), is_reversible);
        assert_eq!(has_alarm(&world, AlarmKind::Unverified), is_reversible);
    }
}

#[test]
fn c8_after_a_decision_only_another_amount_is_a_contradiction() {
    for (late, contradicts) in [(60, false), (100, true)] {
        let (mut world, charge) = took(60);
        say(&mut world, None, Word::Moved(None)).expect("decided");
        world.out.alarms.clear();
        world.evidence(charge.operation, success(&charge, late));
        assert_eq!(has_alarm(&world, AlarmKind::Conflict), contradicts);
        assert_eq!(world.query("a").amount, 60);
        world.assert_follower_agrees();
    }
}

/// An order of 100 with a refund of 40 that the channel worked on before it fell silent.
fn slow_refund() -> (World, Send) {
    let mut world = World::new();
    world.paid("a", 100);
    world.refund("a", "r1", 40);
    world.settle();
    let refund = world.sent(Operation::Refund);
    world.answer(&refund, ChannelStatus::Pending);
    world.pass(8000 * SECOND);
    assert_eq!(world.view("a").refunds[0].state, RefundState::Manual);
    world.out.sends.clear();
    (world, refund)
}

#[test]
fn c5_a_refund_that_the_channel_still_works_on_is_not_given_twice() {
    let (mut world, refund) = slow_refund();
    world.crash_at(world.log.len());
    let refused = say(&mut world, Some("r1"), Word::NotMoved).expect_err("it may still move");
    assert!(refused.contains("twice"), "{refused}");
    let query = world.sent(Operation::QueryRefund);
    assert_eq!(refund_code(&mut world, "a", "r2", 61), Code::RefundExceedsPaid);
    world.answer(&query, ChannelStatus::Pending);
    world.answer(&refund, ChannelStatus::Success);
    assert_eq!(world.query("a").refunded, 40);
    world.assert_follower_agrees();
}

#[test]
fn c5_a_refund_that_moved_other_money_is_not_given_twice() {
    let mut world = World::new();
    world.paid("a", 100);
    world.refund("a", "r1", 40);
    world.settle();
    let refund = world.sent(Operation::Refund);
    world.give(Input::Evidence { operation: refund.operation, evidence: success(&refund, 30) });
    world.settle();
    for word in [Word::NotMoved, Word::Moved(amount(30)), Word::GiveBack(None)] {
        say(&mut world, Some("r1"), word).expect_err("it says what to do instead");
    }
    say(&mut world, Some("r1"), Word::Moved(None)).expect("decided");
    assert_eq!(world.query("a").refunded, 40);
}

#[test]
fn an_overdue_close_is_answered_when_a_decision_cancels_the_payment() {
    let (mut world, _) = took(60);
    world.decide_as(None, Word::GiveBack(None), "ben");
    world.wait_us = 1_000;
    let close = world.close("a");
    world.jump(world.now.mono_us + 2_000);
    world.give(Input::Tick);
    assert!(world.order_reply(close).is_none(), "no cancel is durable yet");
    world.settle();
    assert_eq!(world.order_reply(close).expect("answered").code, Code::Ok);
}

/// No refund could carry such an amount, so the payment would never end.
#[test]
fn c5_an_amount_that_no_payment_can_have_has_to_be_named() {
    for said in [Amount::MAX + 1, i64::MAX, -1] {
        let (mut world, _) = took(said);
        for word in [Word::GiveBack(None), Word::Moved(None)] {
            let refused = say(&mut world, None, word).expect_err("how much?");
            assert!(refused.contains("--amount"), "{refused}");
        }
        assert_eq!(world.engine.doubt_views(10).len(), 1);
        say(&mut world, None, Word::GiveBack(amount(100))).expect("decided");
        let refund = world.sent(Operation::Refund);
        world.answer(&refund, ChannelStatus::Success);
        assert_eq!(ended(&world.view("a")), (OrderState::Closed, Reason::Operator, 100));
    }
}

/// A MANUAL order of 100 that expired while it waited for its payer. The service fell silent then.
fn expired(level: Level, mut channel: ChannelConfig) -> World {
    channel.reverse_after_us = 0;
    let offers = channel.rules.offers;
    let mut world = World::at_level(level, config(vec![channel]), None);
    world.put_account(Some(mch()), "1900000109").expect("done");
    let charge = world.charged("a", 100);
    if offers {
        let (charge_no, offer) = (charge.request.charge_no, qr_code("qr"));
        world.evidence(charge.operation, Evidence::Offered { charge_no, offer });
    } else {
        world.answer(&charge, ChannelStatus::Pending);
    }
    while world.out.sends.iter().all(|send| send.operation.operation != Operation::Reverse) {
        for question in std::mem::take(&mut world.out.sends) {
            world.answer(&question, ChannelStatus::Pending);
        }
        world.pass(SECOND);
    }
    world.pass(3 * 3600 * SECOND);
    assert_eq!(world.view("a").state, OrderState::Manual);
    world.out.sends.clear();
    world
}

#[test]
fn c16_an_order_that_had_only_expired_is_paid_when_operators_say_moved() {
    let mut world = expired(Level::NEWEST, orders(1));
    // A leader that began at a checkpoint decides as one that has read the log.
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    world.engine = Engine::restore(world.config.clone(), chunks).expect("sound");
    world.lead();
    let told = say(&mut world, None, Word::Moved(None)).expect("decided");
    assert!(told.contains("becomes PAID for 1.00"), "{told}");
    let view = world.view("a");
    assert_eq!((view.state, view.refunds.len()), (OrderState::Paid, 0));
    world.assert_follower_agrees();
}

#[test]
fn c16_every_other_expired_payment_gives_back_what_moved() {
    let mut closed = expired(Level::NEWEST, orders(1));
    closed.close("a");
    closed.settle();
    let (moved, before) = (Word::Moved(None), Level::known(4).expect("released"));
    for (mut world, word, reason) in [
        (closed, moved, Reason::Cancelled),
        (expired(Level::NEWEST, orders(1)), Word::GiveBack(None), Reason::Operator),
        (expired(Level::NEWEST, service(1)), moved, Reason::Expired),
        (expired(before, orders(1)), moved, Reason::Expired),
        (expired(before, orders(1)), Word::GiveBack(None), Reason::Expired),
    ] {
        let told = say(&mut world, None, word).expect("decided");
        assert!(told.contains("is refunded"), "{told}");
        let refund = world.sent(Operation::Refund);
        world.answer(&refund, ChannelStatus::Success);
        assert_eq!(ended(&world.view("a")), (OrderState::Closed, reason, 100));
        world.assert_follower_agrees();
    }
}

#[test]
fn staff_cannot_close_a_payment_that_needs_a_decision() {
    let (mut world, _) = took(60);
    assert_eq!(world.act("a", crate::Action::Close), Err(crate::Ground::NeedsDecision));
}

#[test]
fn c5_a_refund_with_a_mismatch_from_level_1_cannot_be_decided_as_failed() {
    let mut world = World::released(config(vec![channel(1)]));
    world.paid("a", 100);
    world.refund("a", "r1", 40);
    world.settle();
    let refund = world.sent(Operation::Refund);
    world.evidence(refund.operation, success(&refund, 30));
    for level in [Level::FIRST, Level::NEWEST] {
        world.raise(level);
        let why = say(&mut world, Some("r1"), Word::NotMoved).unwrap_err();
        assert!(why.contains("twice"), "{why}");
    }
}
