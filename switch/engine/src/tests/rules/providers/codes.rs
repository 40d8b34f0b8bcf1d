//! Tests that a provider's result code and its retry advice reach the caller.

use super::adapters::{next, provider, world_with};
use super::*;
use protocol::channel::ChannelStatus;
use protocol::code::{OrderState, Reason, RefundState};
use protocol::message::{OrderReply, RetryAdvice};
use switch_channel::alipay;
use switch_contract::code::with_advice;

fn inconclusive(world: &mut World, send: &Send, code: &str) {
    world.evidence(send.operation, Evidence::Inconclusive { code: short(code) });
}

#[track_caller]
fn assert_shown(world: &mut World, state: OrderState, reason: Reason, code: &str) {
    let reply = world.query("a");
    assert_eq!((reply.state, reply.reason, reply.channel_ref.as_str()), (state, reason, code));
    assert_eq!(world.view("a").attempts[0].channel_ref.as_str(), code);
}

#[test]
fn the_code_of_a_charge_outlasts_later_codes_and_the_reversal() {
    let mut world = world_with(vec![provider(1)]);
    let charge = world.pay_until_sent("a", 100);
    inconclusive(&mut world, &charge, "NEW");
    assert_shown(&mut world, OrderState::Processing, Reason::None, "NEW");
    while world.out.sends.is_empty() {
        let query = next(&mut world, Operation::Query);
        inconclusive(&mut world, &query, "OF_QUERY");
    }
    let reversal = world.sent(Operation::Reverse);
    inconclusive(&mut world, &reversal, "OF_REVERSAL");
    let query = next(&mut world, Operation::Query);
    world.respond(&query, ChannelStatus::Reversed);
    world.crash_at(world.log.len());
    assert_shown(&mut world, OrderState::Failed, Reason::ChannelDeclined, "NEW");
}

#[test]
fn a_success_replaces_the_code() {
    let mut world = world_with(vec![provider(1)]);
    let charge = world.pay_until_sent("a", 100);
    inconclusive(&mut world, &charge, "NEW");
    let query = next(&mut world, Operation::Query);
    world.respond(&query, ChannelStatus::Success);
    assert_shown(&mut world, OrderState::Paid, Reason::None, "ref-1");

    world.refund("a", "r", 10);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    inconclusive(&mut world, &refund, "NEW");
    let open = world.query_refund("a", "r");
    assert_eq!((open.state, open.channel_ref.as_str()), (RefundState::Processing, "NEW"));
    let query = next(&mut world, Operation::QueryFollowUp);
    world.evidence(query.operation, success(&query, 10));
    let done = world.query_refund("a", "r");
    assert_eq!((done.state, done.channel_ref.as_str()), (RefundState::Success, ""));
}

#[test]
fn an_order_that_gets_no_offer_fails_with_its_code() {
    let orders = provider(1).under_contract("wechatpay", &alipay::ORDER.contract, String::new());
    let mut world = world_with(vec![orders]);
    let charge = world.pay_until_sent("a", 100);
    inconclusive(&mut world, &charge, "NEW");
    assert_shown(&mut world, OrderState::Failed, Reason::ChannelDeclined, "NEW");
}

#[test]
fn retry_advice_is_stored_and_never_shown_as_part_of_the_code() {
    let advice = Some(RetryAdvice::Authenticate);
    let mut world = World::with(config(vec![channel(1)]));
    let charge = world.pay_until_sent("a", 100);
    let declined = Evidence::Response {
        status: ChannelStatus::Declined,
        detail: 0,
        charge_no: charge.request.charge_no,
        amount: 0,
        currency: cny(),
        channel_ref: with_advice(short("1A"), advice),
        discount: None,
    };
    world.evidence(charge.operation, declined);
    world.crash_at(world.log.len());
    assert_shown(&mut world, OrderState::Failed, Reason::ChannelDeclined, "1A");
    let (request, mut body) = (world.send_query("a"), Vec::new());
    world.take_reply(request).unwrap().encode(&mut body);
    assert_eq!(RetryAdvice::of(OrderReply::decode_with_parts(&body).unwrap().1), advice);
}

#[test]
fn a_refund_that_always_gets_an_inconclusive_code_stays_manual_and_shows_it() {
    for was_accepted in [false, true] {
        let mut world = world_with(vec![provider(1)]);
        world.paid("a", 100);
        world.refund("a", "r", 10);
        world.run_until_idle();
        if was_accepted {
            let first = world.sent(Operation::FollowUp);
            world.respond(&first, ChannelStatus::Pending);
        }
        for second in 0..12_000 {
            while let Some(send) = world.out.sends.pop() {
                let mut evidence = success(&send, 0);
                if let Evidence::Response { status, channel_ref, .. } = &mut evidence {
                    (*status, *channel_ref) = match send.operation.operation {
                        Operation::FollowUp => (ChannelStatus::Unavailable, short("SETTLE_ERROR")),
                        _ => (ChannelStatus::NotFound, short("NOT_EXIST")),
                    };
                }
                world.evidence(send.operation, evidence);
            }
            if second == 11_000 {
                world.hand_over(false);
            }
            world.advance(SECOND + 7);
        }
        let reply = world.query_refund("a", "r");
        assert_eq!(
            (reply.state, reply.channel_ref.as_str()),
            (RefundState::Manual, "SETTLE_ERROR")
        );
    }
}
