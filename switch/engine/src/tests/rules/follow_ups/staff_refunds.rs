//! Tests of refunds by staff (docs/internals/state-machine.md, C9). Each names the refunded sum
//! that its sender has `seen`, and is rejected if that has changed, so that two clerks cannot
//! refund one complaint twice.

use super::*;
use crate::input::{AdminCommand, AdminInput, Input};
use crate::record::Records;
use crate::text::WireReason;
use crate::{AdminError, AdminResult, RejectKind, StaffRefund};
use protocol::channel::ChannelStatus;
use protocol::code::{Method, RefundState};
use protocol::id::{OutRefundNo, ShortText};
use protocol::money::Amount;

const REFUNDS_CHANGED: &str = RejectKind::RefundsChanged.message();

fn paid() -> World {
    let mut world = World::with(config(vec![channel(1), channel(2)]));
    world.paid("a", 100);
    world.out.admin.clear();
    world
}

fn refund(id: &str, minor: i64, seen: i64) -> StaffRefund {
    StaffRefund {
        mch_id: mch(),
        out_trade_no: no("a"),
        out_refund_no: OutRefundNo::parse(id.as_bytes()).unwrap(),
        amount: Amount::new(minor).unwrap(),
        currency: cny(),
        reason: WireReason::EMPTY,
        card_like_reason: false,
        seen_refunded: seen,
    }
}

pub(crate) fn request(world: &mut World, id: &str, minor: i64, seen: i64) {
    let command = AdminCommand::Refund(Box::new(refund(id, minor, seen)));
    let operator = ShortText::new(b"mei").unwrap();
    world.feed(Input::Admin(AdminInput { ticket: 7, operator, command }));
}

fn responses(world: &mut World) -> Vec<AdminResult> {
    world.run_until_idle();
    world.out.admin.drain(..).map(|(_, response)| response).collect()
}

pub(crate) fn rejection(world: &mut World, id: &str, minor: i64, seen: i64) -> String {
    world.out.admin.clear();
    request(world, id, minor, seen);
    responses(world).remove(0).unwrap_err().to_string()
}

#[test]
fn a_double_click_and_a_second_clerk_refund_nothing_more() {
    let mut world = paid();
    for id in ["r1", "r1", "r2"] {
        request(&mut world, id, 30, 0);
    }
    assert!(world.out.admin.is_empty(), "nothing is committed");
    let [Ok(first), Ok(again), Err(second)] = &responses(&mut world)[..] else { panic!() };
    assert!(first.ends_with("is accepted") && again.contains("accepted earlier"));
    assert!(second.to_string().starts_with(REFUNDS_CHANGED));
    let send = world.sent(Operation::FollowUp);
    world.respond(&send, ChannelStatus::Success);
    assert!(rejection(&mut world, "r2", 30, 0).starts_with(REFUNDS_CHANGED));
    assert!(rejection(&mut world, "r1", 31, 0).starts_with("IDEMPOTENCY_CONFLICT"));
    assert!(rejection(&mut world, "r2", 71, 30).starts_with("REFUND_EXCEEDS_PAID"));
    world.assert_nothing_sent();

    request(&mut world, "r2", 70, 30);
    assert!(responses(&mut world)[0].is_ok());
    assert_eq!(world.sent(Operation::FollowUp).request.amount.minor(), 70);
    world.assert_follower_agrees();
}

#[test]
fn an_uncommitted_refund_of_the_merchant_stops_the_clerk() {
    let mut world = paid();
    world.refund("a", "by-merchant", 30);
    assert!(rejection(&mut world, "r1", 30, 0).starts_with(REFUNDS_CHANGED));
}

#[test]
fn a_retry_after_a_failover_refunds_once() {
    for kept in [false, true] {
        let mut world = paid();
        request(&mut world, "r1", 30, 0);
        world.hand_over(kept);
        assert_eq!(responses(&mut world), [Err(AdminError::NotLeader)]);
        request(&mut world, "r1", 30, 0);
        assert_eq!(responses(&mut world).remove(0).unwrap().contains("earlier"), kept);
        assert_eq!(world.view("a").reserved, 30);
    }
}

#[test]
fn a_retry_of_a_declined_refund_is_no_success() {
    let mut world = paid();
    request(&mut world, "r1", 30, 0);
    responses(&mut world);
    let send = world.sent(Operation::FollowUp);
    world.respond_as(send.operation, &send, ChannelStatus::Declined, 4);
    assert!(rejection(&mut world, "r1", 30, 0).contains("has failed"));
}

#[test]
fn the_record_names_the_clerk() {
    let mut world = paid();
    request(&mut world, "r1", 30, 0);
    let mut dump = String::new();
    Records::new(&world.out.block).unwrap().next().unwrap().unwrap().to_json(&mut dump);
    assert!(dump.contains(r#""operator":"mei""#) && dump.contains(r#""out_trade_no":"a""#));
}

#[test]
fn a_card_number_in_the_reason_of_a_card_refund_is_rejected_as_such() {
    let mut world = World::new();
    let mut pay = world.pay_input("a", 100);
    pay.method = Method::Card;
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, ChannelStatus::Success);
    let refund = StaffRefund { card_like_reason: true, ..refund("r", 30, 0) };
    let why = world.command(AdminCommand::Refund(Box::new(refund))).unwrap_err();
    assert!(why.ends_with(RejectKind::CardNumber.message()), "{why}");
    world.assert_nothing_sent();
}

#[test]
fn the_refundable_amount_counts_only_committed_refunds_and_needs_the_lease() {
    let mut world = paid();
    let read = |world: &World| {
        let payment = world.engine.refund_view(mch(), no("a"))?;
        let states = [30, 31].map(|minor| payment.state_of(&refund("r1", minor, 0)));
        Ok(([payment.paid, payment.taken, payment.left], states))
    };
    request(&mut world, "r1", 30, 0);
    assert_eq!(read(&world), Ok(([100, 0, 100], [None, None])));
    responses(&mut world);
    assert_eq!(read(&world), Ok(([100, 30, 70], [Some(RefundState::Processing), None])));
    let send = world.sent(Operation::FollowUp);
    world.respond_as(send.operation, &send, ChannelStatus::Declined, 4);
    assert_eq!(read(&world), Ok(([100, 0, 100], [Some(RefundState::Failed), None])));
    assert!(world.engine.refund_view(mch(), no("b")).unwrap_err().to_string().contains("no such"));
    world.engine.set_lacks_lease(true);
    assert_eq!(read(&world), Err(AdminError::NotLeader));
}
