//! Tests of orders with an offer: the QR code, link or SDK parameters that the payer needs
//! (docs/internals/state-machine.md, C16).

mod abandoned;
pub(crate) mod checkout;
mod irrevocable;

use super::adapters::{next, provider, world_with};
use super::*;
use crate::order::{AttemptState, Class};
use crate::output::{Fields, ReplyBody};
use crate::record::{Outcome, Record, Records, append};
use crate::{Engine, Input};
use protocol::channel::ChannelStatus;
use protocol::code::{OrderState, Reason};
use protocol::message::{Offer, OfferKind};
use std::sync::Arc;

/// Returns a channel that is configured like WeChat Pay's orders.
pub(crate) fn orders(channel_id: u16) -> ChannelConfig {
    ChannelConfig { rules: switch_channel::wechatpay::ORDER.contract.rules, ..provider(channel_id) }
}

pub(crate) fn qr_code(text: &str) -> Arc<Offer> {
    let (kind, until_ms) = (OfferKind::QrCode, START_WALL / 1000 + 600_000);
    Arc::new(Offer { kind, until_ms, text: text.to_owned() })
}

/// Responds to a charge with an offer.
fn offer(world: &mut World, charge: &Send, text: &str) {
    let (charge_no, offer) = (charge.request.charge_no, qr_code(text));
    world.evidence(charge.operation, Evidence::Offered { charge_no, offer });
}

/// Starts an order and gives it an offer, so that it awaits its payer.
fn awaiting(world: &mut World, order_id: &str) -> u64 {
    let request = world.pay(order_id, 100);
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    offer(world, &charge, order_id);
    request
}

/// Leaves the order unpaid until the switch closes it. Returns the query times in seconds from now.
fn unpaid(world: &mut World) -> (Vec<u64>, Send) {
    let (from_us, mut times) = (world.now.mono_us, Vec::new());
    loop {
        world.advance(SECOND);
        let Some(operation) = world.out.sends.first().map(|send| send.operation.operation) else {
            continue;
        };
        let send = world.sent(operation);
        if operation == Operation::Reverse {
            return (times, send);
        }
        times.push((world.now.mono_us - from_us) / SECOND);
        world.respond(&send, ChannelStatus::Pending);
    }
}

fn reply_to(world: &mut World, request: u64) -> (OrderState, Option<String>) {
    let ReplyBody { fields, offer, .. } = world.take_reply(request).expect("a response");
    let Fields::Order(reply) = fields else { panic!("a refund reply") };
    (reply.state, offer.map(|offer| offer.text.clone()))
}

fn query_offer(world: &mut World, order_id: &str) -> (OrderState, Option<String>) {
    let request = world.send_query(order_id);
    reply_to(world, request)
}

#[test]
fn an_offer_is_in_every_reply_until_the_payment_ends() {
    let mut world = world_with(vec![orders(1)]);
    let waits = (OrderState::WaitPayer, Some("a".to_owned()));
    let request = awaiting(&mut world, "a");
    assert_eq!(reply_to(&mut world, request), waits);
    assert_eq!(query_offer(&mut world, "a"), waits);
    let again = world.pay("a", 100);
    assert_eq!(reply_to(&mut world, again), waits);

    // Another leader has the offer from the log, or from a checkpoint.
    world.crash_at(world.log.len());
    assert_eq!(query_offer(&mut world, "a"), waits);
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    world.engine = Engine::restore(world.config.clone(), chunks).expect("sound");
    world.lead();
    assert_eq!(query_offer(&mut world, "a"), waits);
    world.assert_follower_agrees();

    world.out.sends.clear();
    let query = next(&mut world, Operation::Query);
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(query_offer(&mut world, "a"), (OrderState::Paid, None));
    assert!(world.engine.state.offers.is_empty(), "nothing is kept of what is over");
    world.assert_follower_agrees();
}

#[test]
fn an_expired_offer_is_in_no_reply_but_its_payment_can_be_paid_or_closed() {
    for pays in [true, false] {
        let mut world = world_with(vec![orders(1)]);
        let charge = world.pay_until_sent("a", 100);
        let until_ms = START_WALL / 1000 + 300_000;
        let offer = Arc::new(Offer { kind: OfferKind::Link, until_ms, text: "link".into() });
        let charge_no = charge.request.charge_no;
        world.evidence(charge.operation, Evidence::Offered { charge_no, offer });
        world.jump(world.now.mono_us + 300 * SECOND - 1);
        assert_eq!(query_offer(&mut world, "a"), (OrderState::WaitPayer, Some("link".into())));
        assert_eq!(world.query("a").reason, Reason::None);
        world.jump(world.now.mono_us + 1);
        for request in [world.send_query("a"), world.pay("a", 100)] {
            assert_eq!(reply_to(&mut world, request), (OrderState::WaitPayer, None));
        }
        assert_eq!(world.query("a").reason, Reason::Expired);

        if !pays {
            world.close("a");
            world.run_until_idle();
            let close = world.sent(Operation::Reverse);
            world.respond(&close, ChannelStatus::Unavailable);
        }
        let query = next(&mut world, Operation::Query);
        world.respond(&query, if pays { ChannelStatus::Success } else { ChannelStatus::Reversed });
        let ended = if pays { OrderState::Paid } else { OrderState::Closed };
        assert_eq!(world.query("a").state, ended);
    }
}

#[test]
fn an_order_without_an_offer_ends_with_its_response_and_is_closed_once() {
    let responses = [
        Some(ChannelStatus::Pending),
        Some(ChannelStatus::Unavailable),
        Some(ChannelStatus::NotFound),
        None,
    ];
    for response in responses {
        let mut world = world_with(vec![orders(1)]);
        let request = world.pay("a", 100);
        world.run_until_idle();
        let first = world.sent(Operation::Charge);
        world.evidence(first.operation, Evidence::Lost);
        world.sent(Operation::Reverse);
        let charge = world.sent(Operation::Charge);
        match response {
            Some(status) => world.respond(&charge, status),
            None => world.advance(6 * SECOND),
        }
        let reply = world.order_reply(request).expect("a response");
        assert_eq!((reply.state, reply.reason), (OrderState::Failed, Reason::NotSent));
        let close = world.sent(Operation::Reverse);
        assert_eq!(close.request.charge_no, charge.request.charge_no);
        world.respond(&close, ChannelStatus::Unavailable);
        // The response arrives after all, but its offer is never shown.
        offer(&mut world, &charge, "late");
        world.respond(&charge, ChannelStatus::Pending);
        world.advance(1_000 * SECOND);
        world.assert_nothing_sent();
        assert!(world.engine.state.offers.is_empty());
        // If the payer paid all the same, the charge is refunded.
        world.respond(&charge, ChannelStatus::Success);
        world.sent(Operation::FollowUp);
        world.assert_follower_agrees();
    }
}

#[test]
fn the_next_channel_is_tried_and_has_an_offer_of_its_own() {
    let mut world = world_with(vec![orders(1), orders(2)]);
    let request = world.pay("a", 100);
    world.run_until_idle();
    let first = world.sent(Operation::Charge);
    world.evidence(first.operation, Evidence::Lost);
    assert_eq!(world.sent(Operation::Reverse).channel, 1);
    let second = world.sent(Operation::Charge);
    let payer = &second.provider.as_ref().expect("a service").payer;
    assert_eq!((second.channel, payer.is_some()), (2, true));
    offer(&mut world, &second, "second");
    assert_eq!(reply_to(&mut world, request), (OrderState::WaitPayer, Some("second".into())));
    world.assert_follower_agrees();
}

/// An offer from one channel is not valid at the next channel.
#[test]
fn an_offer_ends_with_its_attempt() {
    let mut world = world_with(vec![orders(1), channel(2)]);
    awaiting(&mut world, "a");
    let query = next(&mut world, Operation::Query);
    world.respond(&query, ChannelStatus::Declined);
    let second = world.sent(Operation::Charge);
    world.respond(&second, ChannelStatus::Pending);
    assert_eq!(query_offer(&mut world, "a"), (OrderState::WaitPayer, None));
    world.assert_follower_agrees();
}

#[test]
fn a_shown_order_that_has_failed_stays_until_its_provider_has_closed_it() {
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
    world.respond(&query, ChannelStatus::Reversed);
    assert_eq!(world.sent(Operation::Charge).channel, 2);
    world.assert_follower_agrees();
}

#[test]
fn a_new_leader_abandons_an_attempt_whose_offer_was_never_shown() {
    let mut world = world_with(vec![orders(1)]);
    let charge = world.pay_until_sent("a", 100);
    world.crash_at(world.log.len());
    assert_eq!(world.sent(Operation::Reverse).request.charge_no, charge.request.charge_no);
    let view = world.view("a");
    assert_eq!((view.state, view.reason), (OrderState::Failed, Reason::NotSent));
    world.assert_nothing_sent();
}

#[test]
fn an_unpaid_order_is_queried_after_10_s_then_every_30_s_and_at_expiry() {
    let mut world = world_with(vec![orders(1)]);
    awaiting(&mut world, "a");
    let (times, close) = unpaid(&mut world);
    let expected: Vec<u64> = (10..600).step_by(30).chain([600]).collect();
    assert_eq!(times, expected);
    // An accepted close proves nothing: only the order's state does.
    world.respond(&close, ChannelStatus::Unavailable);
    let query = next(&mut world, Operation::Query);
    world.respond(&query, ChannelStatus::Reversed);
    let view = world.view("a");
    assert_eq!((view.state, view.reason), (OrderState::Closed, Reason::Expired));
    world.assert_nothing_sent();
}

/// Expires an order while its payer pays. The close is rejected; returns the query that follows.
fn paid_at_the_last_moment(world: &mut World) -> Send {
    awaiting(world, "a");
    let (_, close) = unpaid(world);
    world.respond(&close, ChannelStatus::Unavailable);
    next(world, Operation::Query)
}

#[test]
fn a_merely_expired_order_is_paid_if_its_charge_succeeded() {
    let mut world = world_with(vec![orders(1)]);
    let query = paid_at_the_last_moment(&mut world);
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
    world.assert_nothing_sent();
    world.assert_follower_agrees();
}

#[test]
fn a_cancelled_order_that_was_paid_is_refunded() {
    for expired in [false, true] {
        let mut world = world_with(vec![orders(1)]);
        let query = if expired {
            let query = paid_at_the_last_moment(&mut world);
            world.close("a");
            world.run_until_idle();
            query
        } else {
            awaiting(&mut world, "a");
            world.close("a");
            world.run_until_idle();
            let close = world.sent(Operation::Reverse);
            world.respond(&close, ChannelStatus::Unavailable);
            next(&mut world, Operation::Query)
        };
        world.respond(&query, ChannelStatus::Success);
        assert_eq!(world.view("a").state, OrderState::Processing);
        let refund = next(&mut world, Operation::FollowUp);
        world.respond(&refund, ChannelStatus::Success);
        let view = world.view("a");
        assert_eq!((view.state, view.reason), (OrderState::Closed, Reason::Cancelled));
        world.assert_follower_agrees();
    }
}

#[test]
fn an_offer_that_arrives_after_a_cancel_is_never_shown() {
    let mut world = world_with(vec![orders(1), orders(2)]);
    let paying = world.pay("a", 100);
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    let closing = world.close("a");
    world.run_until_idle();
    world.assert_nothing_sent();
    offer(&mut world, &charge, "unseen");
    assert_eq!(reply_to(&mut world, paying), (OrderState::Closed, None));
    assert_eq!(reply_to(&mut world, closing), (OrderState::Closed, None));
    world.sent(Operation::Reverse);
    world.assert_nothing_sent();
}

#[test]
fn an_offer_that_races_an_uncommitted_cancel_is_no_longer_awaited() {
    let mut world = world_with(vec![orders(1)]);
    world.pay("a", 100);
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    world.close("a");
    let (charge_no, offer) = (charge.request.charge_no, qr_code("a"));
    let evidence = Evidence::Offered { charge_no, offer };
    world.feed(Input::Evidence { operation: charge.operation, evidence });
    world.run_until_idle();
    assert_eq!(world.view("a").state, OrderState::Closed);
    assert!(world.engine.state.offers.is_empty());
}

#[test]
fn an_offer_has_these_bytes_in_the_log_and_no_text_in_dumps() {
    let outcome = |offer| Outcome {
        sequence: 7,
        attempt: 1,
        is_reversal: false,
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

/// A native channel that makes its payer wait returns no offer, and none is stored.
#[test]
fn payments_without_an_offer_are_as_before() {
    let mut world = World::with(config(vec![channel(1)]));
    world.out.admin.clear();
    world.put_account(None, "1900000109").unwrap();
    let charge = world.pay_until_sent("a", 100);
    world.respond(&charge, ChannelStatus::Pending);
    assert_eq!(query_offer(&mut world, "a"), (OrderState::WaitPayer, None));
    assert!(world.engine.state.offers.is_empty());
}

fn with_details(channel_id: u16) -> ChannelConfig {
    ChannelConfig { takes_payer_details: true, idempotent_pay: false, ..channel(channel_id) }
}

#[test]
fn a_native_channel_gets_the_payers_details_once_and_may_return_an_offer() {
    let mut world = World::with(config(vec![with_details(1)]));
    let charge = world.pay_until_sent("a", 100);
    let details = charge.provider.as_ref().unwrap();
    assert_eq!(
        (details.mch_id, &*details.payer.as_ref().unwrap().2.content),
        (mch(), &b"content"[..])
    );
    world.evidence(charge.operation, Evidence::Lost);
    let query = next(&mut world, Operation::Query);
    assert!(query.provider.as_ref().unwrap().payer.is_none());
    offer(&mut world, &query, "code");
    world.crash_at(world.log.len());
    assert_eq!(query_offer(&mut world, "a"), (OrderState::WaitPayer, Some("code".to_owned())));
    world.assert_follower_agrees();
}

#[test]
fn a_cancel_of_an_expired_order_is_recorded_while_its_channel_has_another_name() {
    let mut world = world_with(vec![orders(1)]);
    let query = paid_at_the_last_moment(&mut world);
    super::channels::rename(&mut world, 1, "other").unwrap();
    world.close("a");
    world.run_until_idle();
    super::channels::rename(&mut world, 1, "channel-1").unwrap();
    world.out.sends.clear();
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Processing);
    world.sent(Operation::FollowUp);
}
