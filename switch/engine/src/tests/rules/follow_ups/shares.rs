//! Tests of profit sharing (docs/internals/state-machine.md, C21). The provider freezes a payment's
//! funds, a share pays a part of them to another receiver, and a finish releases the rest to the
//! merchant.

pub(crate) mod alipay;
mod parked;
mod restored;

use super::adapters::{next, provider, world_with};
use super::cards::restart_from_checkpoint;
use super::*;
use crate::config::FINISHES_MIN;
use crate::input::{Input, OrderInput, PayInput, ShareInput};
use crate::merchant::{Merchant, MerchantStatus};
use crate::order::PayFlags;
use crate::text::WireReason;
use crate::{Action, Level, RejectKind};
use books::Kind;
use protocol::channel::ChannelStatus::{self, Declined, NotFound, Success};
use protocol::channel::kind::{FINISH, QUERY_SHARE, REFUND, SHARE};
use protocol::code::RefundState;
use protocol::id::OutRefundNo;
use protocol::message::kind;
use protocol::money::Amount;

const STORE: &str = "MERCHANT_ID:86";

fn sharing(channel_id: u16) -> ChannelConfig {
    ChannelConfig { sharing: true, share_after_us: 60 * SECOND, ..provider(channel_id) }
}

fn pay_tagged(world: &mut World) -> u64 {
    let pay = PayInput { flags: PayFlags::SHARING, ..world.pay_input("a", 100) };
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    pay.origin.waiter.correlation
}

/// Returns a world with a payment of 100 that is frozen for sharing.
fn frozen() -> World {
    let mut world = world_with(vec![provider(1), sharing(2)]);
    pay_tagged(&mut world);
    let charge = world.sent(Operation::Charge);
    assert!(charge.channel == 2 && charge.provider.as_ref().unwrap().freezes);
    assert_eq!(share(&mut world, "s", 1), Code::OrderNotFinal);
    world.respond(&charge, Success);
    world
}

/// Requests a share, or a finish if `minor` is 0.
pub(crate) fn request(world: &mut World, id: &str, minor: i64, receiver: &str) -> u64 {
    let OrderInput { origin, order, digest, .. } = world.order_input("a", kind::SHARE);
    world.feed(Input::Share(Box::new(ShareInput {
        origin,
        order,
        digest,
        out_share_no: OutRefundNo::parse(id.as_bytes()).unwrap(),
        payout: Amount::new(minor).map(|amount| (amount, cny(), receiver.into())),
        description: WireReason::EMPTY,
    })));
    origin.waiter.correlation
}

fn share(world: &mut World, id: &str, minor: i64) -> Code {
    let call = request(world, id, minor, STORE);
    world.run_until_idle();
    world.refund_reply(call).map_or(Code::Ok, |reply| reply.code)
}

#[track_caller]
fn responds(world: &mut World, kind: u8, status: ChannelStatus) -> Send {
    world.run_until_idle();
    let send = next(
        world,
        if kind == QUERY_SHARE { Operation::QueryFollowUp } else { Operation::FollowUp },
    );
    assert_eq!(send.request.kind, kind);
    world.respond(&send, status);
    send
}

#[test]
fn a_share_waits_a_minute_and_has_a_book_record_but_no_event() {
    let world = &mut frozen();
    assert_eq!(share(world, "s", 30), Code::Ok);
    world.advance(59 * SECOND);
    world.assert_nothing_sent();
    assert_eq!(share(world, "f", 0), Code::OrderNotFinal);
    let sent = responds(world, SHARE, Success).provider.unwrap();
    assert_eq!((sent.receiver.as_deref(), sent.may_be_retry), (Some(STORE), false));
    assert_eq!(share(world, "f", 0), Code::Ok);
    assert_eq!(share(world, "t", 1), Code::OrderNotFinal);
    responds(world, FINISH, Success);
    assert_eq!(share(world, "t", 1), Code::WindowClosed);
    let records = world.engine.book_records(1).map(|it| (it.kind, it.moved, it.net));
    let expected = [(Kind::Payment, 100, 100), (Kind::Finish, 0, 0), (Kind::Share, 30, 0)];
    assert_eq!(Vec::from_iter(records), expected);
    assert_eq!((world.engine.stats().outbox, world.view("a").refunded), (1, 0));
    assert!(world.out.alarms.is_empty());
    world.assert_follower_agrees();
}

#[test]
fn a_waiting_share_raises_no_alarm_after_a_failover() {
    let channel = ChannelConfig { share_after_us: 3_600 * SECOND, ..sharing(1) };
    let world = &mut World::with(config(vec![channel]));
    world.put_account(None, "1900000109").unwrap();
    pay_tagged(world);
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, Success);
    share(world, "s", 30);
    restart_from_checkpoint(world);
    world.advance(3_590 * SECOND);
    world.assert_nothing_sent();
    responds(world, SHARE, Success);
    assert!(world.out.alarms.is_empty());
}

#[test]
fn a_share_id_is_idempotent_also_after_a_restart() {
    let world = &mut frozen();
    share(world, "s", 30);
    next(world, Operation::FollowUp);
    restart_from_checkpoint(world);
    responds(world, QUERY_SHARE, NotFound);
    assert_eq!(responds(world, SHARE, Success).provider.unwrap().receiver.as_deref(), Some(STORE));
    let retry = request(world, "s", 30, STORE);
    let reply = world.refund_reply(retry).unwrap();
    assert_eq!((reply.state, reply.replayed), (RefundState::Success, true));
    for (minor, receiver) in [(31, STORE), (30, "MERCHANT_ID:87"), (0, "")] {
        let other = request(world, "s", minor, receiver);
        assert_eq!(world.refund_reply(other).unwrap().code, Code::IdempotencyConflict);
    }
    assert_eq!(refund_code(world, "a", "s", 30), Code::IdempotencyConflict);
    assert_eq!(world.query_refund("a", "s").code, Code::RefundNotFound);
    assert_eq!(refund_code(world, "a", "r", 30), Code::Ok);
    assert_eq!(share(world, "r", 30), Code::IdempotencyConflict);
}

#[test]
fn a_share_that_a_restore_lost_keeps_its_id_and_a_finish_never_has_it() {
    let world = &mut frozen();
    let backup = world.log.len();
    share(world, "first", 10);
    responds(world, SHARE, Success);
    share(world, "s", 10);
    let lost = responds(world, SHARE, Success).request.refund_no;
    for (minor, kind) in [(10, SHARE), (0, FINISH)] {
        world.restore_at(backup);
        assert_eq!(share(world, "s", minor), Code::Ok);
        assert_eq!(responds(world, kind, Success).request.refund_no == lost, kind == SHARE);
    }
}

#[test]
fn shares_fit_beside_refunds_and_never_block_one() {
    let world = &mut frozen();
    world.refund("a", "r", 50);
    responds(world, REFUND, Success);
    request(world, "s", 30, STORE);
    let second = request(world, "t", 21, STORE);
    assert!(world.refund_reply(second).is_none(), "the first may still be lost");
    world.run_until_idle();
    assert_eq!(world.refund_reply(second).unwrap().code, Code::RefundExceedsPaid);
    responds(world, SHARE, Declined);
    assert_eq!(share(world, "t", 50), Code::Ok);
    responds(world, SHARE, Success);
    assert_eq!(refund_code(world, "a", "rest", 50), Code::Ok);
    world.put_merchant(Merchant { status: MerchantStatus::Suspended, ..merchant() });
    assert_eq!(share(world, "u", 1), Code::MerchantNotActive);
    assert_eq!(share(world, "f", 0), Code::Ok);
}

#[test]
fn a_share_and_a_reversal_exclude_each_other() {
    let world = &mut frozen();
    request(world, "s", 1, STORE);
    let reverse = world.reverse("a");
    world.run_until_idle();
    assert_eq!(world.order_reply(reverse).unwrap().code, Code::HasRefund);
    let world = &mut frozen();
    world.reverse("a");
    assert_eq!(share(world, "s", 1), Code::OrderCancelling);
}

#[test]
fn rejected_shares_and_finishes_leave_ordinals_for_a_finish_and_all_refunds() {
    let world = &mut frozen();
    let rounds = [(30, 1, SHARE, Declined), (20, 1, SHARE, Success), (44, 0, FINISH, Declined)];
    for (count, minor, kind, status) in rounds {
        for n in 0..count {
            assert_eq!(share(world, &format!("{count}-{n}"), minor), Code::Ok);
            responds(world, kind, status);
        }
        if status == Success {
            assert_eq!(share(world, "more", 1), Code::RefundTooMany);
        }
    }
    // No other finish could follow the last one.
    responds(world, FINISH, Success);
    assert_eq!(share(world, "more", 0), Code::WindowClosed);
    for n in 0..5 {
        assert_eq!(refund_code(world, "a", &format!("r{n}"), 20), Code::Ok);
    }
}

#[test]
fn shares_of_one_payment_are_sent_three_seconds_apart() {
    let world = &mut frozen();
    for id in ["s", "t", "u"] {
        share(world, id, 10);
    }
    for _ in 0..3 {
        responds(world, SHARE, Success);
        world.advance(3 * SECOND - 1);
        world.assert_nothing_sent();
    }
    assert!(world.out.alarms.is_empty());
}

#[test]
fn the_tag_needs_a_sharing_channel() {
    let world = &mut world_with(vec![provider(1)]);
    let call = pay_tagged(world);
    assert_eq!(world.order_reply(call).unwrap().code, Code::NoRoute);
    world.assert_nothing_sent();
}

#[test]
fn a_tagged_payment_that_was_stored_unfrozen_still_replays() {
    let world = &mut world_with(vec![provider(1)]);
    world.paid("a", 100);
    let call = pay_tagged(world);
    let reply = world.order_reply(call).unwrap();
    assert_eq!((reply.code, reply.replayed), (Code::Ok, true));
    let blocks = world.log.len();
    assert_eq!((share(world, "s", 1), world.log.len()), (Code::InvalidField, blocks));
}

#[test]
fn a_staff_refund_cannot_reuse_a_shares_id() {
    let world = &mut frozen();
    request(world, "s", 30, STORE);
    assert!(super::staff_refunds::rejection(world, "s", 30, 0).starts_with("IDEMPOTENCY_CONFLICT"));
    super::staff_refunds::request(world, "r", 70, 0);
    assert_eq!(share(world, "t", 1), Code::RefundExceedsPaid);
    responds(world, REFUND, Success);
    assert_eq!(world.view("a").refunded, 70);
    world.assert_follower_agrees();
}

#[test]
fn staff_finish_once_and_again_after_a_failure() {
    let mut world = frozen();
    for status in [Declined, Success] {
        world.request_action("a", Action::Finish);
        assert!(world.proposed_json().contains(r#""operator":"mei""#));
        assert_eq!(world.act("a", Action::Finish), Ok(()));
        responds(&mut world, FINISH, status);
    }
    assert_eq!(world.act("a", Action::Finish), Ok(()));
    assert_eq!(world.view("a").follow_ups.len(), 2);
    world.paid("b", 100);
    assert_eq!(world.act("b", Action::Finish), Err(RejectKind::NotFrozen));
    world.assert_follower_agrees();
}

#[test]
fn declined_shares_cannot_use_up_the_ordinals_of_finishes_and_refunds() {
    let world = &mut frozen();
    for n in 0..99 - 5 - FINISHES_MIN {
        assert_eq!(share(world, &format!("s{n}"), 1), Code::Ok);
        responds(world, SHARE, Declined);
    }
    assert_eq!(share(world, "more", 1), Code::RefundTooMany);
    assert_eq!(share(world, "f", 0), Code::Ok);
    for n in 0..5 {
        assert_eq!(refund_code(world, "a", &format!("r{n}"), 20), Code::Ok);
    }
}

#[test]
fn operators_cannot_fail_a_share_that_the_provider_reports_as_pending() {
    let world = &mut frozen();
    share(world, "s", 30);
    responds(world, SHARE, ChannelStatus::Pending);
    world.advance(3 * 3_600 * SECOND);
    world.decide(Some("s"), false, "ben");
    world.run_until_idle();
    let rejection = world.out.admin.pop().unwrap().1.unwrap_err().to_string();
    assert!(rejection.contains("this share as pending"), "{rejection}");
}
