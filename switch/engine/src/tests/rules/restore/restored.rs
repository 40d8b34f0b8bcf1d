//! Tests of payments that are open in a restored backup (docs/internals/state-machine.md, C18). The
//! lost end of the log may have reported them as paid, so they are only queried.

use super::adapters::{next, provider, world_with};
use super::*;
use crate::config::Contract;
use protocol::channel::ChannelStatus::{self, Declined, NotFound, Pending, Reversed, Success};
use protocol::code::OrderState;
use protocol::message::{Offer, OfferKind};
use switch_channel::wechatpay::ORDER;

/// Returns a world with two channels of one product, and a charge at the first.
fn charged(contract: &Contract) -> (World, Send) {
    let channel = |id| provider(id).under_contract("wechatpay", contract, String::new());
    let mut world = world_with(vec![channel(1), channel(2)]);
    let charge = world.pay_until_sent("a", 100);
    (world, charge)
}

fn show_offer(world: &mut World, charge: &Send) {
    let offer = Offer { kind: OfferKind::QrCode, until_ms: 0, text: "code".into() }.into();
    let charge_no = charge.request.charge_no;
    world.evidence(charge.operation, Evidence::Offered { charge_no, offer });
}

/// Runs past the expiry, and allows only queries. Without a `status`, the provider is unreachable.
fn state_after_queries(world: &mut World, status: Option<ChannelStatus>) -> OrderState {
    for _ in 0..1_000 {
        world.advance(SECOND);
        while !world.out.sends.is_empty() {
            let query = world.sent(Operation::Query);
            status.inspect(|status| world.respond(&query, *status));
        }
    }
    world.assert_follower_agrees();
    world.view("a").state
}

#[test]
fn a_paid_payment_stays_paid_at_every_provider_after_an_outage() {
    for product in switch_channel::products().filter(|it| it.contract.queryable) {
        for has_offer in [false, product.contract.rules.offers] {
            let (mut world, charge) = charged(&product.contract);
            if has_offer {
                show_offer(&mut world, &charge);
            }
            world.restore_at(world.log.len());
            assert!(!state_after_queries(&mut world, None).is_final());
            world.hand_over(false);
            assert_eq!(state_after_queries(&mut world, Some(Success)), OrderState::Paid);
        }
    }
}

#[test]
fn an_unpaid_offer_expires_as_usual() {
    let (mut world, charge) = charged(&ORDER.contract);
    show_offer(&mut world, &charge);
    world.jump(world.now.mono_us + 3_600 * SECOND);
    world.restore_at(world.log.len());
    for (operation, status) in [(Operation::Query, Pending), (Operation::Reverse, Reversed)] {
        let request = next(&mut world, operation);
        world.respond(&request, status);
    }
    assert_eq!(world.view("a").state, OrderState::Closed);
}

/// The first channel closes its offer early, and the payment fails over. The restore loses that
/// and comes after the expiry. Returns the lost charge too.
fn lost_failover(others: &[&Contract]) -> (World, Send) {
    let contracts = [&[&ORDER.contract][..], others].concat();
    let channel = |(id, it)| provider(id).under_contract("wechatpay", it, String::new());
    let mut world = world_with((1..).zip(contracts).map(channel).collect());
    let charge = world.pay_until_sent("a", 100);
    show_offer(&mut world, &charge);
    let backup = world.log.len();
    let query = next(&mut world, Operation::Query);
    world.respond(&query, Reversed);
    let lost = world.sent(Operation::Charge);
    world.jump(world.now.mono_us + 3_600 * SECOND);
    world.restore_at(backup);
    (world, lost)
}

#[test]
fn an_offer_that_was_closed_early_is_followed_to_the_only_other_channel() {
    for contract in [&ORDER.contract, &switch_channel::alipay::ORDER.contract] {
        for (status, state) in [(Success, OrderState::Paid), (NotFound, OrderState::Closed)] {
            let (mut world, lost) = lost_failover(&[contract]);
            let first = next(&mut world, Operation::Query);
            world.respond(&first, Reversed);
            let second = next(&mut world, Operation::Query);
            assert_eq!((second.channel, second.request.charge_no), (2, lost.request.charge_no));
            assert_eq!(state_after_queries(&mut world, Some(status)), state);
        }
    }
}

#[test]
fn an_offer_that_was_closed_early_goes_to_operators_if_no_query_can_follow_it() {
    let unionpay = &switch_channel::unionpay::ORDER.contract;
    for others in [&[unionpay][..], &[&ORDER.contract, &ORDER.contract]] {
        let (mut world, _) = lost_failover(others);
        assert_eq!(state_after_queries(&mut world, Some(Reversed)), OrderState::Manual);
    }
}

#[test]
fn a_new_account_does_not_hide_a_lost_failover() {
    let (mut world, _) = lost_failover(&[&ORDER.contract]);
    world.put_account(Some(mch()), "1900000110").unwrap();
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    let first = next(&mut world, Operation::Query);
    world.respond(&first, Reversed);
    assert_eq!(state_after_queries(&mut world, Some(NotFound)), OrderState::Manual);
    assert!(crate::Engine::restore(world.config, chunks).unwrap().had_several_accounts(0, 2));
}

#[test]
fn a_window_keeps_the_former_accounts_of_an_earlier_recovery_without_one() {
    let (mut world, _) = lost_failover(&[&ORDER.contract]);
    world.put_account(Some(mch()), "1900000110").unwrap();
    world.jump(world.now.mono_us + crate::testing::driver::RESTORABLE);
    world.restore_with_hold(world.log.len());
    assert!(world.engine.had_several_accounts(0, 2));
}

#[test]
fn a_close_does_not_hide_that_an_offer_was_closed_early() {
    let (mut world, _) = lost_failover(&[&ORDER.contract]);
    next(&mut world, Operation::Query);
    world.close("a");
    world.run_until_idle();
    let close = next(&mut world, Operation::Reverse);
    world.respond(&close, Reversed);
    assert_eq!(state_after_queries(&mut world, Some(Reversed)), OrderState::Manual);
}

#[test]
fn a_channel_that_has_left_the_route_may_have_charged() {
    let mut world = world_of(|_| ());
    world.pay_until_sent("a", 100);
    world.config.default_route = vec![1];
    world.restore_at(world.log.len());
    assert_eq!(state_after_queries(&mut world, Some(Declined)), OrderState::Manual);
}

#[test]
fn an_unpaid_attempt_fails_the_payment_only_if_no_other_channel_can_have_charged() {
    for status in [Declined, NotFound, Reversed] {
        for (channels, state) in [(1, OrderState::Failed), (2, OrderState::Manual)] {
            let mut world = World::with(config((1..=channels).map(channel).collect()));
            world.pay_until_sent("a", 100);
            world.restore_at(world.log.len());
            assert_eq!(state_after_queries(&mut world, Some(status)), state, "{status:?}");
        }
    }
}

#[test]
fn a_close_does_not_hide_a_charge_at_another_channel() {
    for (channels, state) in [(1, OrderState::Closed), (2, OrderState::Manual)] {
        let mut world = World::with(config((1..=channels).map(channel).collect()));
        world.pay_until_sent("a", 100);
        world.restore_at(world.log.len());
        next(&mut world, Operation::Query);
        world.close("a");
        world.run_until_idle();
        let reversal = next(&mut world, Operation::Reverse);
        world.respond(&reversal, Reversed);
        assert_eq!(state_after_queries(&mut world, Some(Reversed)), state);
    }
}

#[test]
fn a_log_that_ends_between_two_attempts_charges_nothing() {
    for (status, state) in [(Success, OrderState::Paid), (NotFound, OrderState::Manual)] {
        let mut world = world_of(|_| ());
        let first = world.pay_until_sent("a", 100);
        world.respond(&first, Declined);
        world.split_log();
        world.restore_at(world.log.len() - 1);
        assert!(has_alarm(&world, AlarmKind::Manual));
        assert_eq!(state_after_queries(&mut world, Some(status)), state);
    }
}

#[test]
fn payments_after_a_restore_fail_over_as_usual() {
    let mut world = world_of(|_| ());
    world.restore_at(world.log.len());
    let first = world.pay_until_sent("a", 100);
    world.respond(&first, Declined);
    assert_eq!(world.sent(Operation::Charge).channel, 2);
}

/// Retries a lost order, which its provider rejects. Returns the query that follows.
fn rejected_retry(contract: &Contract) -> (World, Send) {
    let channel = |id| provider(id).under_contract("wechatpay", contract, String::new());
    let mut world = world_with(vec![channel(1), channel(2)]);
    world.restore_at(world.log.len());
    let charge = world.pay_until_sent("a", 100);
    let rejection = Evidence::Response {
        status: ChannelStatus::Unavailable,
        detail: 0,
        charge_no: charge.request.charge_no,
        amount: 0,
        currency: charge.request.currency,
        channel_ref: protocol::id::ShortText::new(b"TRADE_HAS_SUCCESS").unwrap(),
        discount: None,
    };
    world.evidence(charge.operation, rejection);
    let query = next(&mut world, Operation::Query);
    assert!(world.out.sends.is_empty(), "no second offer is requested");
    (world, query)
}

#[test]
fn a_retried_order_that_was_paid_is_neither_refunded_nor_offered_again() {
    for contract in [&ORDER.contract, &switch_channel::alipay::ORDER.contract] {
        let (mut world, query) = rejected_retry(contract);
        world.respond(&query, Success);
        assert_eq!(state_after_queries(&mut world, None), OrderState::Paid);
    }
}

#[test]
fn a_retried_order_that_is_unpaid_fails_over_after_its_query() {
    for status in [Pending, NotFound] {
        let (mut world, query) = rejected_retry(&ORDER.contract);
        world.respond(&query, status);
        let is_failover =
            |it: &Send| (it.operation.operation, it.channel) == (Operation::Charge, 2);
        assert!(world.out.sends.iter().any(is_failover), "{status:?}");
    }
}

#[test]
fn an_attempt_without_an_offer_is_sought_under_its_retrys_id() {
    let channel = provider(1).under_contract("wechatpay", &ORDER.contract, String::new());
    let world = &mut world_with(vec![channel]);
    world.pay_until_sent("a", 100);
    world.restore_at(world.log.len());
    for (ordinal, status) in [(1, Reversed), (2, Success)] {
        let query = next(world, Operation::Query);
        assert_eq!(query.operation.ordinal, ordinal);
        world.respond(&query, status);
    }
    assert_eq!(world.view("a").state, OrderState::Paid);
}
