//! Orders with an offer that the payer acts on (docs/internals/state-machine.md, C16).

mod abandoned;
mod checkout;
mod standing;

use super::services::{next, service, world_with};
use super::*;
use crate::order::{AttemptState, Class};
use crate::output::{Fields, ReplyBody};
use crate::record::{Outcome, Record, Records, append};
use crate::{Engine, Input};
use protocol::channel::ChannelStatus;
use protocol::code::{OrderState, Reason};
use protocol::message::{Offer, OfferKind};
use std::sync::Arc;

/// A channel as orders at WeChat Pay are configured.
pub(crate) fn orders(number: u16) -> ChannelConfig {
    ChannelConfig { rules: switch_channel::wechatpay::ORDER.contract.rules, ..service(number) }
}

pub(crate) fn qr_code(text: &str) -> Arc<Offer> {
    let (kind, until_ms) = (OfferKind::QrCode, START_WALL / 1000 + 600_000);
    Arc::new(Offer { kind, until_ms, text: text.to_owned() })
}

/// The service answers a charge with an offer.
fn offer(world: &mut World, charge: &Send, text: &str) {
    let (charge_no, offer) = (charge.request.charge_no, qr_code(text));
    world.evidence(charge.operation, Evidence::Offered { charge_no, offer });
}

/// An order that its payer can pay.
fn awaiting(world: &mut World, number: &str) -> u64 {
    let asked = world.pay(number, 100);
    world.settle();
    let charge = world.sent(Operation::Charge);
    offer(world, &charge, number);
    asked
}

/// Leaves the order unpaid until the switch closes it. Returns the query times, seconds from now.
fn unpaid(world: &mut World) -> (Vec<u64>, Send) {
    let (from_us, mut asked) = (world.now.mono_us, Vec::new());
    loop {
        world.pass(SECOND);
        let Some(operation) = world.out.sends.first().map(|send| send.operation.operation) else {
            continue;
        };
        let send = world.sent(operation);
        if operation == Operation::Reverse {
            return (asked, send);
        }
        asked.push((world.now.mono_us - from_us) / SECOND);
        world.answer(&send, ChannelStatus::Pending);
    }
}

fn told(world: &mut World, asked: u64) -> (OrderState, Option<String>) {
    let ReplyBody { fields, offer, .. } = world.take_reply(asked).expect("answered");
    let Fields::Order(reply) = fields else { panic!("a refund reply") };
    (reply.state, offer.map(|offer| offer.text.clone()))
}

fn asked_now(world: &mut World, number: &str) -> (OrderState, Option<String>) {
    let asked = world.ask_order(number);
    told(world, asked)
}

#[test]
fn an_offer_stands_in_every_reply_until_the_payment_ends() {
    let mut world = world_with(vec![orders(1)]);
    let waits = (OrderState::WaitPayer, Some("a".to_owned()));
    let asked = awaiting(&mut world, "a");
    assert_eq!(told(&mut world, asked), waits);
    assert_eq!(asked_now(&mut world, "a"), waits);
    let again = world.pay("a", 100);
    assert_eq!(told(&mut world, again), waits);

    // Another leader has it from the log, or from a checkpoint.
    world.crash_at(world.log.len());
    assert_eq!(asked_now(&mut world, "a"), waits);
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    world.engine = Engine::restore(world.config.clone(), chunks).expect("sound");
    world.lead();
    assert_eq!(asked_now(&mut world, "a"), waits);
    world.assert_follower_agrees();

    world.out.sends.clear();
    let question = next(&mut world, Operation::Query);
    world.answer(&question, ChannelStatus::Success);
    assert_eq!(asked_now(&mut world, "a"), (OrderState::Paid, None));
    assert!(world.engine.state.offers.is_empty(), "nothing is kept of what is over");
    world.assert_follower_agrees();
}

#[test]
fn an_offer_that_has_ended_is_in_no_reply_and_its_payment_can_still_be_paid_or_closed() {
    for pays in [true, false] {
        let mut world = world_with(vec![orders(1)]);
        let charge = world.charged("a", 100);
        let until_ms = START_WALL / 1000 + 300_000;
        let offer = Arc::new(Offer { kind: OfferKind::Link, until_ms, text: "link".into() });
        let charge_no = charge.request.charge_no;
        world.evidence(charge.operation, Evidence::Offered { charge_no, offer });
        world.jump(world.now.mono_us + 300 * SECOND - 1);
        assert_eq!(asked_now(&mut world, "a"), (OrderState::WaitPayer, Some("link".into())));
        assert_eq!(world.query("a").reason, Reason::None);
        world.jump(world.now.mono_us + 1);
        for asked in [world.ask_order("a"), world.pay("a", 100)] {
            assert_eq!(told(&mut world, asked), (OrderState::WaitPayer, None));
        }
        assert_eq!(world.query("a").reason, Reason::Expired);

        if !pays {
            world.close("a");
            world.settle();
            let close = world.sent(Operation::Reverse);
            world.answer(&close, ChannelStatus::Unavailable);
        }
        let question = next(&mut world, Operation::Query);
        world
            .answer(&question, if pays { ChannelStatus::Success } else { ChannelStatus::Reversed });
        let ended = if pays { OrderState::Paid } else { OrderState::Closed };
        assert_eq!(world.query("a").state, ended);
    }
}

#[test]
fn what_nobody_was_shown_ends_with_its_answer_and_is_closed_once() {
    let answers = [
        Some(ChannelStatus::Pending),
        Some(ChannelStatus::Unavailable),
        Some(ChannelStatus::NotFound),
        None,
    ];
    for answer in answers {
        let mut world = world_with(vec![orders(1)]);
        let asked = world.pay("a", 100);
        world.settle();
        let first = world.sent(Operation::Charge);
        world.evidence(first.operation, Evidence::Lost);
        world.sent(Operation::Reverse);
        let charge = world.sent(Operation::Charge);
        match answer {
            Some(status) => world.answer(&charge, status),
            None => world.pass(6 * SECOND),
        }
        let reply = world.order_reply(asked).expect("answered");
        assert_eq!((reply.state, reply.reason), (OrderState::Failed, Reason::NotSent));
        let close = world.sent(Operation::Reverse);
        assert_eq!(close.request.charge_no, charge.request.charge_no);
        world.answer(&close, ChannelStatus::Unavailable);
        // The answer comes after all, but its offer is never shown.
        offer(&mut world, &charge, "late");
        world.answer(&charge, ChannelStatus::Pending);
        world.pass(1_000 * SECOND);
        world.nothing_sent();
        assert!(world.engine.state.offers.is_empty());
        // If the payer paid all the same, the charge is refunded.
        world.answer(&charge, ChannelStatus::Success);
        world.sent(Operation::Refund);
        world.assert_follower_agrees();
    }
}

#[test]
fn the_next_channel_is_tried_and_has_an_offer_of_its_own() {
    let mut world = world_with(vec![orders(1), orders(2)]);
    let asked = world.pay("a", 100);
    world.settle();
    let first = world.sent(Operation::Charge);
    world.evidence(first.operation, Evidence::Lost);
    assert_eq!(world.sent(Operation::Reverse).channel, 1);
    let second = world.sent(Operation::Charge);
    let payer = &second.service.as_ref().expect("a service").payer;
    assert_eq!((second.channel, payer.is_some()), (2, true));
    offer(&mut world, &second, "second");
    assert_eq!(told(&mut world, asked), (OrderState::WaitPayer, Some("second".into())));
    world.assert_follower_agrees();
}

/// An offer from one channel is not valid at the next channel.
#[test]
fn an_offer_goes_with_its_attempt() {
    let mut world = world_with(vec![orders(1), channel(2)]);
    awaiting(&mut world, "a");
    let question = next(&mut world, Operation::Query);
    world.answer(&question, ChannelStatus::Declined);
    let second = world.sent(Operation::Charge);
    world.answer(&second, ChannelStatus::Pending);
    assert_eq!(asked_now(&mut world, "a"), (OrderState::WaitPayer, None));
    world.assert_follower_agrees();
}

#[test]
fn a_shown_order_that_has_failed_stays_until_its_service_has_closed_it() {
    let mut world = world_with(vec![orders(1), orders(2)]);
    awaiting(&mut world, "a");
    let failed = Evidence::NeedsReversal { detail: Reason::ChannelDeclined.wire() };
    for _ in 0..5 {
        let query = next(&mut world, Operation::Query);
        world.evidence(query.operation, failed.clone());
        assert_eq!(world.view("a").attempts.len(), 1, "the payer may try the first again");
        let close = next(&mut world, Operation::Reverse);
        world.evidence(close.operation, Evidence::Lost);
    }
    let query = next(&mut world, Operation::Query);
    world.answer(&query, ChannelStatus::Reversed);
    assert_eq!(world.sent(Operation::Charge).channel, 2);
    world.assert_follower_agrees();
}

#[test]
fn a_new_leader_gives_up_what_nobody_was_shown() {
    let mut world = world_with(vec![orders(1)]);
    let charge = world.charged("a", 100);
    world.crash_at(world.log.len());
    assert_eq!(world.sent(Operation::Reverse).request.charge_no, charge.request.charge_no);
    let view = world.view("a");
    assert_eq!((view.state, view.reason), (OrderState::Failed, Reason::NotSent));
    world.nothing_sent();
}

#[test]
fn a_payer_is_asked_about_after_10_s_then_every_30_and_at_the_end() {
    let mut world = world_with(vec![orders(1)]);
    awaiting(&mut world, "a");
    let (asked, close) = unpaid(&mut world);
    let expected: Vec<u64> = (10..600).step_by(30).chain([600]).collect();
    assert_eq!(asked, expected);
    // An accepted close proves nothing: only the order's state does.
    world.answer(&close, ChannelStatus::Unavailable);
    let question = next(&mut world, Operation::Query);
    world.answer(&question, ChannelStatus::Reversed);
    let view = world.view("a");
    assert_eq!((view.state, view.reason), (OrderState::Closed, Reason::Expired));
    world.nothing_sent();
}

/// An order that expired while its payer paid: the close is refused, and a question says why.
fn paid_at_the_last_moment(world: &mut World) -> Send {
    awaiting(world, "a");
    let (_, close) = unpaid(world);
    world.answer(&close, ChannelStatus::Unavailable);
    next(world, Operation::Query)
}

#[test]
fn an_order_that_had_only_expired_is_paid_when_its_charge_stands() {
    let mut world = world_with(vec![orders(1)]);
    let question = paid_at_the_last_moment(&mut world);
    world.answer(&question, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
    world.nothing_sent();
    world.assert_follower_agrees();
}

#[test]
fn a_cancelled_order_gives_back_what_was_paid() {
    for expired in [false, true] {
        let mut world = world_with(vec![orders(1)]);
        let question = if expired {
            let question = paid_at_the_last_moment(&mut world);
            world.close("a");
            world.settle();
            question
        } else {
            awaiting(&mut world, "a");
            world.close("a");
            world.settle();
            let close = world.sent(Operation::Reverse);
            world.answer(&close, ChannelStatus::Unavailable);
            next(&mut world, Operation::Query)
        };
        world.answer(&question, ChannelStatus::Success);
        assert_eq!(world.view("a").state, OrderState::Processing);
        let refund = next(&mut world, Operation::Refund);
        world.answer(&refund, ChannelStatus::Success);
        let view = world.view("a");
        assert_eq!((view.state, view.reason), (OrderState::Closed, Reason::Cancelled));
        world.assert_follower_agrees();
    }
}

#[test]
fn a_cancel_that_comes_before_the_offer_keeps_it_from_everybody() {
    let mut world = world_with(vec![orders(1), orders(2)]);
    let paying = world.pay("a", 100);
    world.settle();
    let charge = world.sent(Operation::Charge);
    let closing = world.close("a");
    world.settle();
    world.nothing_sent();
    offer(&mut world, &charge, "unseen");
    assert_eq!(told(&mut world, paying), (OrderState::Closed, None));
    assert_eq!(told(&mut world, closing), (OrderState::Closed, None));
    world.sent(Operation::Reverse);
    world.nothing_sent();
}

/// An answer that crosses a cancel which is not durable yet.
#[test]
fn an_offer_that_crosses_a_cancel_is_not_waited_for_any_more() {
    let mut world = world_with(vec![orders(1)]);
    world.pay("a", 100);
    world.settle();
    let charge = world.sent(Operation::Charge);
    world.close("a");
    let (charge_no, offer) = (charge.request.charge_no, qr_code("a"));
    let evidence = Evidence::Offered { charge_no, offer };
    world.give(Input::Evidence { operation: charge.operation, evidence });
    world.settle();
    assert_eq!(world.view("a").state, OrderState::Closed);
    assert!(world.engine.state.offers.is_empty());
}

#[test]
fn an_offer_has_these_bytes_in_the_log_and_no_text_in_dumps() {
    let outcome = |offer| Outcome {
        sequence: 7,
        attempt: 1,
        cancel_result: false,
        class: Class::Pending,
        attempt_state: AttemptState::Awaiting,
        order_state: OrderState::WaitPayer,
        reason: Reason::None,
        amount: 0,
        channel_ref: short("r"),
        offer,
        discount: None,
    };
    let bytes = |record: &Record<'_>| {
        let mut block = Vec::new();
        append(&mut block, 0, record);
        block.split_off(8)
    };
    let kept = qr_code("weixin://x");
    let (without, with) = (Record::Outcome(outcome(None)), Record::Outcome(outcome(Some(kept))));
    let (plain, whole) = (bytes(&without), bytes(&with));
    assert_eq!((plain[1], whole[1]), (0, 1));
    let until = (START_WALL / 1000 + 600_000).to_le_bytes();
    assert_eq!(whole[8..], [&plain[8..], &[1, 19, 0, 1], &until, b"weixin://x"].concat());

    let block = [&[0; 8][..], &whole].concat();
    let read = Records::new(&block).unwrap().next().unwrap().unwrap();
    assert_eq!(read.record, with);
    let mut line = String::new();
    read.to_json(&mut line);
    assert!(line.contains("\"offer\":\"QR_CODE\"") && !line.contains("weixin"), "{line}");
}

/// A native channel that makes its payer wait brings no offer, and none is stored.
#[test]
fn payments_without_an_offer_are_as_before() {
    let mut world = World::with(config(vec![channel(1)]));
    world.out.admin.clear();
    world.put_account(None, "1900000109").unwrap();
    let charge = world.charged("a", 100);
    world.answer(&charge, ChannelStatus::Pending);
    assert_eq!(asked_now(&mut world, "a"), (OrderState::WaitPayer, None));
    assert!(world.engine.state.offers.is_empty());
}

fn with_details(number: u16) -> ChannelConfig {
    ChannelConfig { details: true, idempotent_pay: false, ..channel(number) }
}

#[test]
fn a_native_channel_with_details_hears_once_who_pays_and_may_bring_an_offer() {
    let mut world = World::with(config(vec![with_details(1)]));
    let charge = world.charged("a", 100);
    let asked = charge.service.as_ref().unwrap();
    assert_eq!((asked.mch_id, &*asked.payer.as_ref().unwrap().2.content), (mch(), &b"content"[..]));
    world.evidence(charge.operation, Evidence::Lost);
    let question = next(&mut world, Operation::Query);
    assert!(question.service.as_ref().unwrap().payer.is_none());
    offer(&mut world, &question, "code");
    world.crash_at(world.log.len());
    assert_eq!(asked_now(&mut world, "a"), (OrderState::WaitPayer, Some("code".to_owned())));
    world.assert_follower_agrees();
}

#[test]
fn below_their_level_details_are_not_sent_and_offers_not_recorded() {
    let mut world = World::released(config(vec![with_details(1), channel(2)]));
    let charge = world.charged("a", 100);
    assert_eq!(charge.channel, 2);
    offer(&mut world, &charge, "code");
    assert_eq!(asked_now(&mut world, "a"), (OrderState::WaitPayer, None));
}

#[test]
fn a_cancel_of_an_expired_order_is_recorded_while_its_channel_has_another_name() {
    let mut world = world_with(vec![orders(1)]);
    let question = paid_at_the_last_moment(&mut world);
    super::channels::rename(&mut world, 1, "other").unwrap();
    world.close("a");
    world.settle();
    super::channels::rename(&mut world, 1, "channel-1").unwrap();
    world.out.sends.clear();
    world.answer(&question, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Processing);
    world.sent(Operation::Refund);
}
