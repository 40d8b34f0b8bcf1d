//! Tests of profit shares at Alipay, whose queries cannot prove that a share does not exist.

use super::*;
use crate::input::AdminCommand;
use crate::routing::{ChannelFilter, Routes};
use crate::settings::{Change, Edit, Owner};
use crate::tests::rules::adapters::assign;
use protocol::code::Reason;
use protocol::message::{OrderReply, Parts, PayerWallet};
use std::sync::Arc;
use switch_channel::alipay::BARCODE;

pub(crate) const USER: &str = "ALIPAY_USER_ID:2088000000000110";

fn edit(world: &mut World, change: Change) -> Result<String, String> {
    let owner = Owner::Merchant(mch());
    let edit = Edit::new(owner, world.engine.settings(owner).unwrap().clone(), vec![change]);
    world.command(AdminCommand::EditSettings(Box::new(edit)))
}

pub(crate) fn allow(world: &mut World, is_on: bool) {
    edit(world, Change::alipay_sharing(is_on)).unwrap();
}

pub(crate) fn seller() -> World {
    let channel = sharing(1).under_contract("alipay", &BARCODE.contract, String::new());
    let mut world = world_with(vec![channel]);
    assign(&mut world, true, "alipay", "2021").unwrap();
    world
}

pub(super) fn paid() -> World {
    paid_at(Level::NEWEST)
}

pub(super) fn paid_at(level: Level) -> World {
    let mut world = World::at_level(level, seller().config, None);
    world.jump(RESTORABLE);
    assign(&mut world, true, "alipay", "2021").unwrap();
    allow(&mut world, true);
    pay_tagged(&mut world);
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, Success);
    world
}

pub(super) fn state(world: &World) -> RefundState {
    world.view("a").follow_ups[0].state
}

/// Loses the first request for a share, finish or refund, and returns it with its retry.
fn two_copies(world: &mut World) -> [Send; 2] {
    world.run_until_idle();
    let first = next(world, Operation::FollowUp);
    world.evidence(first.operation, Evidence::Lost);
    let query = next(world, Operation::QueryFollowUp);
    world.respond(&query, NotFound);
    let repeat = next(world, Operation::FollowUp);
    assert_eq!(repeat.request.refund_no, first.request.refund_no);
    [first, repeat]
}

/// Responds to an hour of queries.
pub(super) fn serve_queries(world: &mut World, status: ChannelStatus) -> RefundState {
    for _ in 0..3_600 {
        for query in std::mem::take(&mut world.out.sends) {
            assert_eq!(query.operation.operation, Operation::QueryFollowUp);
            world.respond(&query, status);
        }
        world.advance(SECOND);
    }
    state(world)
}

fn reject_repeat(world: &mut World) {
    let [_, repeat] = two_copies(world);
    let detail = Reason::ChannelDeclined.wire();
    world.respond_as(repeat.operation, &repeat, ChannelStatus::Unavailable, detail);
}

#[test]
fn a_rejected_repeat_fails_a_refund_but_never_a_share() {
    let world = &mut paid();
    request(world, "s", 30, USER);
    reject_repeat(world);
    assert_eq!(serve_queries(world, NotFound), RefundState::Manual);
    restart_from_checkpoint(world);
    assert_eq!(serve_queries(world, NotFound), RefundState::Manual);
    assert_eq!(serve_queries(world, Success), RefundState::Success);

    let world = &mut paid();
    world.refund("a", "r", 30);
    reject_repeat(world);
    assert_eq!(serve_queries(world, NotFound), RefundState::Failed);
}

#[test]
fn operators_can_fail_such_a_share_and_the_merchant_then_finishes() {
    let world = &mut paid();
    request(world, "s", 30, USER);
    reject_repeat(world);
    serve_queries(world, NotFound);
    world.decide(Some("s"), false, "ben");
    world.run_until_idle();
    assert_eq!((state(world), share(world, "f", 0)), (RefundState::Failed, Code::Ok));
}

#[test]
fn a_first_copys_rejection_is_final_unless_a_retry_was_sent() {
    let world = &mut paid();
    request(world, "s", 30, USER);
    assert!(!responds(world, SHARE, Declined).provider.unwrap().may_be_retry);
    assert_eq!(state(world), RefundState::Failed);

    let world = &mut paid();
    request(world, "s", 30, USER);
    let [first, repeat] = two_copies(world);
    world.respond(&first, Declined);
    world.respond(&repeat, Success);
    assert_eq!(state(world), RefundState::Success);
}

#[test]
fn a_throttled_copy_counts_only_after_a_lost_one() {
    for was_lost in [false, true] {
        let world = &mut paid();
        request(world, "s", 30, USER);
        world.run_until_idle();
        let copy =
            if was_lost { two_copies(world)[1].clone() } else { next(world, Operation::FollowUp) };
        world.evidence(copy.operation, Evidence::RetryLater { advice: None });
        assert_eq!(next(world, Operation::FollowUp).provider.unwrap().may_be_retry, was_lost);
    }
}

#[test]
fn a_finish_whose_repeat_is_rejected_fails_and_can_be_requested_again() {
    let world = &mut paid();
    share(world, "f", 0);
    reject_repeat(world);
    assert_eq!(serve_queries(world, NotFound), RefundState::Failed);
    assert_eq!(share(world, "g", 0), Code::Ok);
    responds(world, FINISH, Success);
}

#[test]
fn after_a_restore_every_share_is_a_repeat() {
    let world = &mut paid();
    world.restore_at(world.log.len());
    request(world, "s", 30, USER);
    assert!(responds(world, SHARE, Success).provider.unwrap().may_be_retry);
}

#[test]
fn another_wallets_receiver_is_rejected_before_the_log() {
    for (mut world, receiver) in [(paid(), STORE), (frozen(), USER)] {
        let blocks = world.log.len();
        let call = request(&mut world, "s", 30, receiver);
        world.run_until_idle();
        let body = world.take_reply(call).unwrap();
        assert_eq!((body.code(), body.field_at_fault), (Code::InvalidField, Some("receiver")));
        assert_eq!(world.log.len(), blocks);
    }
}

#[test]
fn a_merchant_that_stops_sharing_still_shares_what_is_frozen() {
    let world = &mut paid();
    allow(world, false);
    request(world, "s", 30, USER);
    responds(world, SHARE, Success);
}

#[test]
fn only_a_paid_payment_and_its_event_name_the_wallet() {
    for (status, expected) in [(Success, Some(PayerWallet(short("alipay")))), (Declined, None)] {
        let world = &mut seller();
        let takes =
            vec![ChannelFilter { wallet: Some(short("alipay")), ..ChannelFilter::default() }];
        world.feed(Input::Routes(Arc::new(Routes {
            filters: takes,
            ..Routes::new(Vec::new(), vec![1])
        })));
        world.feed(Input::Subscribe { waiter: Default::default(), gateway: 1 });
        let charge = world.pay_until_sent("a", 100);
        world.respond(&charge, status);
        let (call, mut body, mut parts) = (world.send_query("a"), Vec::new(), Vec::new());
        world.take_reply(call).unwrap().encode(&mut body);
        assert_eq!(PayerWallet::of(OrderReply::decode_with_parts(&body).unwrap().1), expected);
        world.out.events[0].2.encode(&mut parts);
        assert_eq!(PayerWallet::of(Parts::new(&parts)), expected);
    }
}
