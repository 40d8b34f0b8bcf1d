//! Tests of profit shares after a restore, which may have lost the record of a paid share.

use super::alipay::{USER, paid, paid_at, serve_queries, state};
use super::*;
use crate::CheckpointProgress;
use crate::input::{AdminCommand, QueryRefundInput};
use crate::tests::rules::adapters::assign;
use crate::tests::rules::offers::qr_code;
use crate::tests::rules::resolve::{polls::wallet, throttled::serve};
use protocol::code::OrderState;
use switch_channel::{Product, alipay, wechatpay};

fn query(world: &mut World, payment: &str) -> Code {
    let OrderInput { origin, order, digest, .. } = world.order_input(payment, kind::QUERY_SHARE);
    world.feed(Input::QueryRefund(QueryRefundInput {
        origin,
        order,
        digest,
        out_refund_no: OutRefundNo::parse(b"s").unwrap(),
        watch: true,
        known_state: None,
        rate_counted: false,
    }));
    world.refund_reply(origin.waiter.correlation).unwrap().code
}

/// Restores the whole log, and lets operators resume the cluster.
fn restore(world: &mut World) {
    world.run_until_idle();
    world.restore_with_hold(world.log.len());
    world.command(AdminCommand::ResumeRestore).unwrap();
}

#[test]
fn an_unknown_share_is_not_denied_after_its_restored_payment_was_reversed() {
    // The provider either reverses a barcode, or reports an offer as paid, which is then refunded.
    for (channel, reversal, charge) in [
        (provider(1), ChannelStatus::Reversed, ChannelStatus::Reversed),
        (wallet(), ChannelStatus::Unavailable, Success),
    ] {
        let channel = ChannelConfig { sharing: true, ..channel };
        let world = &mut world_with(vec![channel]);
        world.jump(RESTORABLE);
        pay_tagged(world);
        world.sent(Operation::Charge);
        restore(world);
        world.reverse("a");
        world.run_until_idle();
        serve(world, 100, |world, send| match send.operation.operation {
            Operation::Reverse => world.respond(send, reversal),
            Operation::Query => world.respond(send, charge),
            Operation::QueryFollowUp => world.respond(send, NotFound),
            _ => world.respond(send, Success),
        });
        assert_eq!(world.view("a").state, OrderState::Closed, "{reversal:?}");
        assert_eq!(query(world, "a"), Code::ChannelUnavailable, "{reversal:?}");
    }
}

/// Restores a backup in which a frozen payment's offer is open.
fn restored_offer(product: &Product) -> World {
    let channel = sharing(1).under_contract(product.kind, &product.contract, String::new());
    let mut world = world_with(vec![channel]);
    world.jump(RESTORABLE);
    assign(&mut world, true, product.kind, "2021").unwrap();
    super::alipay::allow(&mut world, true);
    pay_tagged(&mut world);
    let charge = world.sent(Operation::Charge);
    let (charge_no, offer) = (charge.request.charge_no, qr_code("a"));
    world.evidence(charge.operation, Evidence::Offered { charge_no, offer });
    restore(&mut world);
    world
}

/// Lets a query find the offer unpaid, and then closes it as the merchant.
fn close_offer(world: &mut World) {
    serve(world, 60, |world, send| world.respond(send, ChannelStatus::Pending));
    assert_eq!(query(world, "a"), Code::ChannelUnavailable, "it can still be paid");
    world.close("a");
    world.run_until_idle();
}

#[test]
fn an_offer_that_the_provider_closed_unpaid_has_no_lost_shares() {
    for (product, by_merchant) in
        [(&wechatpay::ORDER, true), (&wechatpay::ORDER, false), (&alipay::ORDER, false)]
    {
        let world = &mut restored_offer(product);
        if by_merchant {
            close_offer(world);
        }
        serve(world, 300, |world, send| world.respond(send, ChannelStatus::Reversed));
        assert_eq!(share(world, "s", 30), Code::NotPaid, "{}", product.kind);
        assert_eq!(query(world, "a"), Code::RefundNotFound, "{}", product.kind);
        restart_from_checkpoint(world);
        assert_eq!(query(world, "a"), Code::RefundNotFound, "{}", product.kind);
    }
}

#[test]
fn an_unknown_share_is_not_denied_if_alipay_has_closed_the_trade_by_a_refund() {
    for (by_merchant, state) in [(true, OrderState::Closed), (false, OrderState::Manual)] {
        let world = &mut restored_offer(&alipay::ORDER);
        if by_merchant {
            close_offer(world);
        }
        serve(world, 300, |world, send| match send.operation.operation {
            Operation::Query => {
                world.respond_as(send.operation, send, ChannelStatus::Reversed, Evidence::WAS_PAID)
            }
            Operation::QueryFollowUp => world.respond(send, NotFound),
            _ => world.respond(send, ChannelStatus::Unavailable),
        });
        assert_eq!(world.view("a").state, state);
        assert_eq!(query(world, "a"), Code::ChannelUnavailable, "{state:?}");
    }
}

#[test]
fn an_unknown_share_of_a_payment_that_is_adopted_as_closed_is_not_denied() {
    let world = &mut world_with(vec![ChannelConfig { sharing: true, ..wallet() }]);
    world.jump(RESTORABLE);
    restore(world);
    world.advance(300 * SECOND);
    pay_tagged(world);
    serve(world, 10, |world, send| match send.request.charge_no == charge_no("a", 1) {
        true => world.respond(send, ChannelStatus::Reversed),
        false => world.respond(send, NotFound),
    });
    assert!(world.engine.is_adopted(1) && world.view("a").state == OrderState::Closed);
    assert_eq!(query(world, "a"), Code::ChannelUnavailable);
}

#[test]
fn an_unknown_share_of_an_older_payment_is_never_denied() {
    for (mut world, receiver) in [(paid(), USER), (frozen(), STORE)] {
        let world = &mut world;
        world.jump(RESTORABLE);
        assert_eq!(query(world, "a"), Code::RefundNotFound);
        restore(world);
        assert_eq!(query(world, "a"), Code::ChannelUnavailable);
        for channel in 1..=world.config.channels.len() as u16 {
            world.command(full_import(channel, Vec::new())).unwrap();
            world.command(AdminCommand::FinishRestore { channel }).unwrap();
        }
        assert_eq!(query(world, "a"), Code::ChannelUnavailable);
        world.assert_nothing_sent();
        request(world, "s", 30, receiver);
        responds(world, SHARE, Success);
        assert_eq!(query(world, "a"), Code::Ok);

        let new = PayInput { flags: PayFlags::SHARING, ..world.pay_input("b", 100) };
        world.feed(Input::Pay(new));
        world.run_until_idle();
        assert_eq!(query(world, "b"), Code::RefundNotFound);
    }
}

#[test]
fn without_a_window_a_later_payment_may_be_the_retry_of_a_shared_one() {
    let world = &mut world_with(vec![sharing(1)]);
    world.restore_at(world.log.len());
    pay_tagged(world);
    assert_eq!(query(world, "a"), Code::ChannelUnavailable);
}

#[test]
fn a_share_that_is_open_in_the_backup_is_only_queried_regardless_of_clocks() {
    // The time of this restore is before one share, and after the other.
    for (mut world, receiver) in [(paid(), USER), (frozen(), STORE)] {
        let world = &mut world;
        request(world, "s", 30, receiver);
        world.run_until_idle();
        world.restore_at(world.log.len());
        restart_from_checkpoint(world);
        let throttled = next(world, Operation::QueryFollowUp);
        world.evidence(throttled.operation, Evidence::RetryLater { advice: None });
        request(world, "s", 30, receiver);
        assert_eq!(serve_queries(world, NotFound), RefundState::Manual);
        world.hand_over(false);
        let blocks = world.log.len();
        assert_eq!(
            (serve_queries(world, NotFound), world.log.len()),
            (RefundState::Manual, blocks)
        );
        assert_eq!(serve_queries(world, Success), RefundState::Success);
    }
}

#[test]
fn a_share_that_was_open_in_a_backup_of_level_12_is_not_sent_again() {
    let world = &mut paid_at(Level::known(12).unwrap());
    request(world, "s", 30, USER);
    restore(world);
    request(world, "later", 30, USER);
    world.run_until_idle();
    let sent = serve_missing(world);
    assert!(sent.contains(&2) && !sent.contains(&1), "{sent:?}");
    assert_eq!(state(world), RefundState::Manual);
    world.assert_follower_agrees();
}

/// Responds "not found" for an hour. Returns the ordinals of the follow-ups that were sent.
fn serve_missing(world: &mut World) -> Vec<u8> {
    let mut sent = Vec::new();
    for _ in 0..3_600 {
        for send in std::mem::take(&mut world.out.sends) {
            let executes = send.operation.operation == Operation::FollowUp;
            sent.extend(executes.then_some(send.operation.ordinal));
            world.respond(&send, if executes { Success } else { NotFound });
        }
        world.advance(SECOND);
    }
    sent
}

#[test]
fn a_finish_that_is_open_in_the_backup_is_sent() {
    let world = &mut paid();
    share(world, "f", 0);
    restore(world);
    assert_eq!((serve_missing(world), state(world)), (vec![1], RefundState::Success));
}

#[test]
fn a_checkpoint_from_before_the_restore_lacks_its_marks() {
    let world = &mut paid();
    request(world, "s", 30, USER);
    world.run_until_idle();
    let (hash, mut block) = (world.engine.state_hash(), Vec::new());
    world.feed(Input::StepDown);
    world.engine.begin_checkpoint(&mut |_| {});
    crate::record::Record::FirstId(5_000).append(world.now.wall_us, &mut block);
    world.apply(&block);
    let mut slices = std::iter::repeat_with(|| world.engine.checkpoint_slice(9, &mut |_| {}));
    assert_eq!(
        slices.find(|it| *it != CheckpointProgress::More),
        Some(CheckpointProgress::Done { hash })
    );
}

#[test]
fn without_a_window_the_share_of_a_retried_payment_is_a_repeat() {
    let world = &mut super::alipay::seller();
    super::alipay::allow(world, true);
    world.restore_at(world.log.len());
    pay_tagged(world);
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, Success);
    assert_eq!(query(world, "a"), Code::ChannelUnavailable);
    request(world, "s", 30, USER);
    assert!(responds(world, SHARE, Success).provider.unwrap().may_be_retry);
}

#[test]
fn an_untagged_or_declined_payment_has_no_lost_shares() {
    for (flags, status) in [(PayFlags::default(), Success), (PayFlags::SHARING, Declined)] {
        let world = &mut world_with(vec![sharing(1)]);
        world.restore_at(world.log.len());
        let pay = PayInput { flags, ..world.pay_input("a", 100) };
        world.feed(Input::Pay(pay));
        world.run_until_idle();
        let charge = world.sent(Operation::Charge);
        world.respond(&charge, status);
        assert_eq!(query(world, "a"), Code::RefundNotFound, "{status:?}");
    }
}
