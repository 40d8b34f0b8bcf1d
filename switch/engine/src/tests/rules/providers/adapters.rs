//! Tests of providers behind adapters, as opposed to native channels, which use payswitch's own
//! protocol (docs/internals/state-machine.md, C16): accounts, payer details, and reversals that
//! only a query confirms.

mod stuck_refunds;

use super::*;
use crate::order::AttemptState;
use crate::record::{AccountPut, Begin, NextAttempt, ProviderData, Record, Records, append};
use crate::{Input, KeyVerdicts, Level};
use protocol::channel::ChannelStatus;
use protocol::code::{Method, OrderState, Reason, RefundState, Scene};
use protocol::id::MchId;
use protocol::money::Amount;
use std::sync::Arc;
use switch_channel::wechatpay;

/// Returns a channel that is configured like WeChat Pay's barcode payments.
pub(crate) fn provider(channel_id: u16) -> ChannelConfig {
    let times = ChannelConfig {
        first_query_after_us: 3 * SECOND,
        query_plan_us: vec![5 * SECOND],
        reverse_after_us: 45 * SECOND,
        refund_plan_us: vec![10 * SECOND, 60 * SECOND, 300 * SECOND, 1_800 * SECOND],
        ..channel(channel_id)
    };
    times.under_contract(wechatpay::BARCODE.kind, &wechatpay::BARCODE.contract, String::new())
}

/// Returns a world whose merchant has an account at the provider behind these channels.
pub(crate) fn world_with(channels: Vec<ChannelConfig>) -> World {
    let mut world = World::with(config(channels));
    world.out.admin.clear();
    world.put_account(Some(mch()), "1900000109/19").unwrap();
    world
}

/// Puts the channel into a named set of accounts, `KIND:SET`.
pub(crate) fn in_set(mut channel: ChannelConfig, set: &str) -> ChannelConfig {
    channel.name += set.trim_start_matches(crate::kind_of_set(set));
    channel.provider.as_mut().unwrap().set = short(set);
    channel
}

/// Sets the merchant's own account in a set if `is_own`, or else the default account.
pub(crate) fn assign(
    world: &mut World,
    is_own: bool,
    set: &str,
    account: &str,
) -> Result<String, String> {
    use crate::input::{AccountOf, AdminCommand};
    let whose = if is_own { AccountOf::Merchant(mch()) } else { AccountOf::Others(0) };
    world.command(AdminCommand::PutAccount {
        owner: whose,
        kind: short(set),
        account: account.into(),
    })
}

fn account_of(send: &Send) -> &str {
    &send.provider.as_ref().expect("a service is asked").account
}

/// Waits up to some minutes for the next request, which must be `operation`.
pub(crate) fn next(world: &mut World, operation: Operation) -> Send {
    for _ in 0..2_000 {
        if !world.out.sends.is_empty() {
            return world.sent(operation);
        }
        world.advance(SECOND / 10);
    }
    panic!("{operation:?} expected, nothing was sent");
}

#[test]
fn a_charge_is_made_with_the_merchants_account_which_its_attempt_keeps() {
    let mut world = world_with(vec![provider(1)]);
    let charge = world.pay_until_sent("a", 100);
    assert_eq!(account_of(&charge), "1900000109/19");
    let details = charge.provider.as_ref().unwrap();
    let (method, scene, payer) = details.payer.as_ref().expect("who pays is told");
    assert_eq!((*method, *scene, &*payer.content), (Method::Wallet, Scene::App, &b"content"[..]));
    assert_eq!(details.out_trade_no, no("a"));

    world.put_account(Some(mch()), "1900000110").unwrap();
    world.evidence(charge.operation, Evidence::Lost);
    let query = next(&mut world, Operation::Query);
    assert_eq!(account_of(&query), "1900000109/19", "where the charge went");
    assert!(query.provider.as_ref().unwrap().payer.is_none(), "told once");
    world.respond(&query, ChannelStatus::Success);
    let other = world.pay_until_sent("b", 100);
    assert_eq!(account_of(&other), "1900000110");
    world.respond(&other, ChannelStatus::Success);

    // The account survives a restart from the log, or from a checkpoint.
    world.crash_at(world.log.len());
    world.refund("a", "r", 40);
    world.run_until_idle();
    let refund = next(&mut world, Operation::FollowUp);
    assert_eq!(account_of(&refund), "1900000109/19");
    assert_eq!(refund.provider.as_ref().unwrap().total.minor(), 100);
    world.assert_follower_agrees();
}

#[test]
fn a_merchant_without_an_account_skips_the_provider() {
    let mut world = World::with(config(vec![provider(1), channel(2)]));
    world.out.admin.clear();
    assert_eq!(world.pay_until_sent("a", 100).channel, 2);
    world.put_account(None, "1900000109").unwrap();
    assert_eq!(account_of(&world.pay_until_sent("b", 100)), "1900000109", "that of all merchants");
    world.put_account(Some(mch()), "1900000110").unwrap();
    assert_eq!(account_of(&world.pay_until_sent("c", 100)), "1900000110", "its own");
    world.put_account(Some(mch()), "").unwrap();
    assert_eq!(account_of(&world.pay_until_sent("d", 100)), "1900000109");

    let mut only = World::with(config(vec![provider(1)]));
    let request = only.pay("a", 100);
    assert_eq!(only.order_reply(request).unwrap().code, Code::NoRoute);
    for (mch_id, account) in [(Some(MchId::parse(b"other").unwrap()), "1"), (None, "a b")] {
        only.out.admin.clear();
        assert!(only.put_account(mch_id, account).is_err());
    }
}

#[test]
fn records_of_level_3_have_these_bytes() {
    let check = |record: Record<'_>, expected: &[u8]| {
        let mut block = Vec::new();
        append(&mut block, 0, &record);
        assert_eq!(&block[8..], expected, "{record:?}");
        assert_eq!(Records::new(&block).unwrap().next().unwrap().unwrap().record, record);
    };
    let attempt = |account| NextAttempt {
        purchase: None,
        sequence: 7,
        ordinal: 2,
        channel: 1,
        account,
        hashed_refunds: false,
    };
    let fields = [7, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0];
    let plain = [&[b'A', 0, 11, 0, 0, 0, 0, 0][..], &fields].concat();
    check(Record::NextAttempt(attempt("")), &plain);
    let named = [&[b'A', 1, 15, 0, 0, 0, 0, 0][..], &fields, b"\x0319/"].concat();
    check(Record::NextAttempt(attempt("19/")), &named);
    let (operator, kind) = (short("ops"), short("wechatpay"));
    let put = |mch_id| AccountPut { operator, mch_id, kind, account: "19".into() };
    let own = b"W\0\x16\0\0\0\0\0\x03ops\x04shop\x09wechatpay\x0219";
    check(Record::AccountPut(put(Some(mch()))), own);
    check(Record::AccountPut(put(None)), b"W\0\x12\0\0\0\0\0\x03ops\0\x09wechatpay\x0219");

    let begin = |provider| {
        Record::Begin(Begin {
            flags: Default::default(),
            sequence: 1,
            mch_id: mch(),
            out_trade_no: no("a"),
            digest: [1; 16],
            fingerprint: [2; 16],
            amount: Amount::new(100).unwrap(),
            currency: cny(),
            method: Method::Micropay,
            scene: Scene::Pos,
            channel: 1,
            gateway: 1,
            time_expire_ms: 0,
            payer_hash: 0,
            device_hash: 0,
            notify: false,
            second_signature: false,
            after_cancel: false,
            ordinal: 1,
            hashed_refunds: false,
            provider,
            content: b"rest",
        })
    };
    let bytes = |record: Record<'_>| {
        let mut block = Vec::new();
        append(&mut block, 0, &record);
        block.split_off(8)
    };
    let (without, with) = (bytes(begin(None)), |account| {
        bytes(begin(Some(ProviderData { account, client_ip: [9; 16], trace: None })))
    });
    assert_eq!((without[1], with("19")[1]), (0, 8));
    let (head, rest) = without.split_at(without.len() - 4);
    let expected = [&head[8..], b"\x0219", &[9; 16], rest].concat();
    assert_eq!(&with("19")[8..], expected);
}

#[test]
fn a_charge_that_the_payer_never_confirms_stays_in_doubt_and_is_reversed() {
    let mut world = world_with(vec![provider(1), channel(2)]);
    let (request, began_us) = (world.pay("a", 100), world.now.mono_us);
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, ChannelStatus::Unavailable);
    assert_eq!(world.view("a").state, OrderState::Processing);
    // Neither "still paying" nor "no such order" ends the charge or reverses it early.
    let reversal = loop {
        world.advance(SECOND);
        let Some(operation) = world.out.sends.first().map(|send| send.operation.operation) else {
            continue;
        };
        let send = world.sent(operation);
        if operation == Operation::Reverse {
            break send;
        }
        let absent = world.now.mono_us.is_multiple_of(2);
        let status = if absent { ChannelStatus::NotFound } else { ChannelStatus::Unavailable };
        world.respond(&send, status);
    };
    let after_us = world.now.mono_us - began_us;
    assert!((45 * SECOND..60 * SECOND).contains(&after_us), "after {after_us} us");
    // An accepted reversal proves nothing: the switch queries, and reverses a success again.
    world.respond(&reversal, ChannelStatus::Unavailable);
    let query = next(&mut world, Operation::Query);
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Processing);
    let again = next(&mut world, Operation::Reverse);
    world.respond(&again, ChannelStatus::Unavailable);
    let query = next(&mut world, Operation::Query);
    world.respond(&query, ChannelStatus::Reversed);
    let reply = world.order_reply(request).or_else(|| Some(world.query("a"))).unwrap();
    assert!(matches!(reply.state, OrderState::Processing | OrderState::Failed));
    let view = world.view("a");
    assert_eq!((view.state, view.reason), (OrderState::Failed, Reason::NotSent));
    world.assert_nothing_sent();
    assert_eq!(view.attempts.len(), 1, "a payer's code works once");
}

#[test]
fn a_lost_charge_is_void_once_it_can_no_longer_arrive() {
    let mut world = world_with(vec![provider(1)]);
    let charge = world.pay_until_sent("a", 100);
    world.evidence(charge.operation, Evidence::Lost);
    let began_us = world.now.mono_us;
    while world.view("a").state == OrderState::Processing {
        world.advance(SECOND);
        while let Some(operation) = world.out.sends.first().map(|send| send.operation.operation) {
            let send = world.sent(operation);
            let is_query = operation == Operation::Query;
            let status =
                if is_query { ChannelStatus::NotFound } else { ChannelStatus::Unavailable };
            world.respond(&send, status);
        }
    }
    let after_us = world.now.mono_us - began_us;
    assert!((120 * SECOND..140 * SECOND).contains(&after_us), "after {after_us} us");
    assert_eq!(world.view("a").state, OrderState::Failed);
}

#[test]
fn a_cancel_waits_until_a_charge_may_be_reversed() {
    let mut world = world_with(vec![provider(1)]);
    let charge = world.pay_until_sent("a", 100);
    let began_us = world.now.mono_us;
    world.respond(&charge, ChannelStatus::Unavailable);
    world.close("a");
    world.run_until_idle();
    loop {
        world.advance(SECOND / 2);
        let Some(operation) = world.out.sends.first().map(|send| send.operation.operation) else {
            continue;
        };
        let send = world.sent(operation);
        if operation == Operation::Reverse {
            break;
        }
        world.respond(&send, ChannelStatus::Unavailable);
    }
    assert!(world.now.mono_us - began_us >= 15 * SECOND);
}

#[test]
fn a_leader_without_the_payers_details_starts_no_charge() {
    let mut world = world_with(vec![channel(1), provider(2)]);
    let charge = world.pay_until_sent("a", 100);
    assert!(charge.provider.is_none());
    world.respond_as(charge.operation, &charge, ChannelStatus::Declined, 0);
    let second = world.sent(Operation::Charge);
    let payer = &second.provider.as_ref().unwrap().payer;
    assert_eq!(&*payer.as_ref().expect("remembered").2.content, b"content");

    world.pay_until_sent("b", 100);
    super::cards::restart_from_checkpoint(&mut world);
    let query = loop {
        let query = next(&mut world, Operation::Query);
        if query.channel == 1 {
            break query;
        }
    };
    world.respond(&query, ChannelStatus::Declined);
    assert_eq!(world.view("b").state, OrderState::Failed);
    assert_eq!(world.view("b").attempts.len(), 1, "nobody here knows who pays");
}

/// Returns a world in which the provider has just rejected the retry of the refund `r`.
fn with_rejected_retry(channel: ChannelConfig) -> World {
    let mut world = world_with(vec![channel]);
    world.paid("a", 100);
    world.refund("a", "r", 40);
    world.run_until_idle();
    let first = world.sent(Operation::FollowUp);
    assert!(!first.provider.as_ref().unwrap().may_be_retry);
    world.evidence(first.operation, Evidence::Lost);
    let query = next(&mut world, Operation::QueryFollowUp);
    world.respond(&query, ChannelStatus::NotFound);
    let second = next(&mut world, Operation::FollowUp);
    assert_eq!(second.request, first.request, "the same number and amounts");
    assert!(second.provider.as_ref().unwrap().may_be_retry);
    let reason = Reason::ChannelDeclined.wire();
    world.respond_as(second.operation, &second, ChannelStatus::Unavailable, reason);
    world
}

#[test]
fn a_rejected_refund_retry_fails_if_a_query_finds_nothing_a_minute_later() {
    for manual_after_us in [7_200 * SECOND, 60 * SECOND] {
        let mut world = with_rejected_retry(ChannelConfig { manual_after_us, ..provider(1) });
        let rejected_us = world.now.mono_us;
        while world.query_refund("a", "r").state == RefundState::Processing {
            let query = next(&mut world, Operation::QueryFollowUp);
            assert_eq!(world.query_refund("a", "r").state, RefundState::Processing);
            world.respond(&query, ChannelStatus::NotFound);
        }
        assert!(world.now.mono_us - rejected_us >= 60 * SECOND);
        let reply = world.query_refund("a", "r");
        assert_eq!((reply.state, reply.reason), (RefundState::Failed, Reason::ChannelDeclined));
    }
}

#[test]
fn a_rejected_refund_retry_postpones_manual_only_until_its_query_times_out() {
    for is_up in [true, false] {
        let channel = ChannelConfig { manual_after_us: 60 * SECOND, ..provider(1) };
        let seconds = 60 + channel.reply_timeout_us / SECOND;
        let mut world = with_rejected_retry(channel);
        world.feed(Input::ChannelUp { channel: 1, up: is_up });
        for _ in 0..seconds {
            assert_eq!(world.query_refund("a", "r").state, RefundState::Processing);
            world.advance(SECOND);
        }
        assert_eq!(world.query_refund("a", "r").state, RefundState::Manual, "{is_up}");
    }
}

#[test]
fn a_refund_that_is_pending_at_the_provider_never_becomes_manual() {
    let mut world = world_with(vec![provider(1)]);
    world.paid("a", 100);
    world.refund("a", "r", 40);
    world.run_until_idle();
    let first = world.sent(Operation::FollowUp);
    world.respond(&first, ChannelStatus::Pending);
    let (mut times, end_us) = (Vec::new(), world.now.mono_us + 3 * 3_600 * SECOND);
    let from_us = world.now.mono_us;
    while world.now.mono_us < end_us {
        world.advance(SECOND);
        if !world.out.sends.is_empty() {
            let query = world.sent(Operation::QueryFollowUp);
            times.push((world.now.mono_us - from_us) / SECOND);
            world.respond(&query, ChannelStatus::Pending);
        }
    }
    assert_eq!(times[..6], [10, 70, 370, 2_170, 3_970, 5_770]);
    assert_eq!(world.query_refund("a", "r").state, RefundState::Processing);
    assert!(!has_alarm(&world, AlarmKind::InDoubtTooLong));
    assert!(world.view("a").attempts.iter().all(|a| a.state == AttemptState::Succeeded));
}

#[test]
fn a_refund_that_is_accepted_after_long_doubt_is_queried_soon() {
    let mut world = world_with(vec![provider(1)]);
    world.paid("a", 100);
    world.refund("a", "r", 40);
    world.run_until_idle();
    let mut request = world.sent(Operation::FollowUp);
    for _ in 0..2 {
        world.respond(&request, ChannelStatus::Unavailable);
        request = next(&mut world, Operation::QueryFollowUp);
    }
    world.respond(&request, ChannelStatus::Pending);
    world.advance(11 * SECOND);
    world.sent(Operation::QueryFollowUp);
}

#[test]
fn queries_continue_while_new_charges_avoid_the_channel() {
    let mut world = world_with(vec![provider(1), channel(2)]);
    let charge = world.pay_until_sent("a", 100);
    world.feed(Input::ChannelReached { channel: 1, reached: false });
    world.evidence(charge.operation, Evidence::Lost);
    assert_eq!(next(&mut world, Operation::Query).channel, 1);
    assert_eq!(world.pay_until_sent("b", 100).channel, 2, "it is still closed");
}

/// Reports that the site has the keys of this account only.
fn confirm(world: &mut World, signer: &str) {
    let verdicts = KeyVerdicts { confirmed: [short(signer)].into(), ..KeyVerdicts::default() };
    world.feed(Input::ChannelKeys { channel: 1, verdicts: Arc::new(verdicts) });
}

/// Waits a second, and returns the signer whose keys are missing, if any.
fn missing(world: &mut World) -> Option<String> {
    world.advance(SECOND);
    let missing = world.engine.missing_keys(world.now).next();
    assert_eq!(world.engine.has_all_keys(), missing.is_none(), "such a site lets others lead");
    missing.map(|(_, signer)| signer.to_string())
}

#[test]
fn a_site_without_the_keys_of_an_account_starts_nothing_under_it() {
    let mut world = world_with(vec![provider(1)]);
    confirm(&mut world, "1900000109");
    let open = world.pay_until_sent("a", 100);
    assert_eq!(missing(&mut world), None);

    world.put_account(Some(mch()), "1900000110").unwrap();
    assert_eq!(missing(&mut world).unwrap(), "1900000110");
    let request = world.pay("b", 100);
    assert_eq!(world.order_reply(request).unwrap().code, Code::ChannelUnavailable);
    confirm(&mut world, "1900000110");
    world.paid("b", 100);
    assert_eq!(missing(&mut world).unwrap(), "1900000109", "a payment is open there");
    world.respond(&open, ChannelStatus::Success);
    assert_eq!(missing(&mut world), None);

    let request = world.refund("a", "r", 40);
    assert_eq!(world.refund_reply(request).unwrap().code, Code::ChannelUnavailable);
    assert_eq!(missing(&mut world).unwrap(), "1900000109", "another site may have them");
    world.advance(60 * SECOND);
    assert!(missing(&mut world).is_some(), "the merchant's next request moves nothing");
    world.advance(3_600 * SECOND);
    assert_eq!(missing(&mut world), None);
}

#[test]
fn a_suspended_merchants_refund_without_keys_moves_no_shard() {
    let mut world = world_with(vec![provider(1)]);
    world.paid("a", 100);
    world.put_account(Some(mch()), "1900000110").unwrap();
    confirm(&mut world, "1900000110");
    let status = crate::merchant::MerchantStatus::Suspended;
    world.put_merchant(crate::merchant::Merchant { status, ..crate::testing::driver::merchant() });
    world.run_until_idle();
    let request = world.refund("a", "r", 40);
    assert_eq!(world.refund_reply(request).unwrap().code, Code::ChannelUnavailable);
    assert_eq!(missing(&mut world), None);
}

#[test]
fn keys_that_could_not_be_verified_at_the_provider_are_not_missing() {
    let mut world = world_with(vec![provider(1), channel(2)]);
    let verdicts =
        KeyVerdicts { unchecked: [short("1900000109")].into(), ..KeyVerdicts::default() };
    world.feed(Input::ChannelKeys { channel: 1, verdicts: Arc::new(verdicts) });
    assert_eq!(world.engine.missing_keys(world.now).next(), None);
    assert!(!world.engine.has_all_keys(), "a site whose keys are confirmed leads better");
    assert_eq!(world.pay_until_sent("a", 100).channel, 2);
    confirm(&mut world, "1900000109");
    assert_eq!(missing(&mut world), None);
}

#[test]
fn rejected_keys_are_an_outage_only_with_most_of_the_demand_and_an_active_merchant() {
    let mut world = world_with(vec![provider(1)]);
    let [own, other] = ["1900000109", "2"].map(short);
    world.paid("a", 100);
    world.engine.raise_demand((1, other), 10.0);
    let (confirmed, rejected) = ([other].into(), [own].into());
    let verdicts = Arc::new(KeyVerdicts { confirmed, rejected, ..KeyVerdicts::default() });
    world.feed(Input::ChannelKeys { channel: 1, verdicts });
    let outage = |world: &mut World| {
        world.advance(10 * SECOND);
        assert_eq!(world.engine.missing_keys(world.now).next(), None);
        assert!(!world.engine.has_all_keys(), "another site's keys may work");
        crate::Engine::dominant_rejection([&world.engine].into_iter(), 1)
    };
    let request = world.refund("a", "r", 40);
    assert_eq!(world.refund_reply(request).unwrap().code, Code::ChannelUnavailable);
    assert_eq!(outage(&mut world), None);
    world.engine.raise_demand((1, own), 12.0);
    assert_eq!(outage(&mut world), Some(own));
    for suspended in [true, false] {
        let (mch_id, note) = (mch(), Default::default());
        world
            .command(crate::input::AdminCommand::SuspendMerchant { mch_id, note, suspended })
            .unwrap();
        assert_eq!(outage(&mut world).is_none(), suspended);
    }
}

#[test]
fn an_open_payment_alone_prevents_the_removal_of_its_keys() {
    let mut world = world_with(vec![provider(1)]);
    let (open, former) = (world.pay_until_sent("a", 100), short("1900000109"));
    world.put_account(Some(mch()), "1900000110").unwrap();
    assert!(world.engine.uses_keys("wechatpay", former));
    assert!(!world.engine.uses_keys("alipay", former));
    world.respond(&open, ChannelStatus::Success);
    world.advance(SECOND);
    assert!(!world.engine.uses_keys("wechatpay", former));
}

#[test]
fn keys_for_other_products_are_not_missing() {
    let mut world = world_with(vec![provider(1), channel(2)]);
    let verdicts =
        KeyVerdicts { unsupported: [short("1900000109")].into(), ..KeyVerdicts::default() };
    world.feed(Input::ChannelKeys { channel: 1, verdicts: Arc::new(verdicts) });
    assert_eq!((world.pay_until_sent("a", 100).channel, missing(&mut world)), (2, None));
}

#[test]
fn keys_that_nobody_needs_may_wait_for_the_provider() {
    let mut world = world_with(vec![provider(1)]);
    let (confirmed, open) = ([short("1900000109")].into(), [short("1900000110")].into());
    world.feed(Input::ChannelKeys {
        channel: 1,
        verdicts: Arc::new(KeyVerdicts { confirmed, unchecked: open, ..KeyVerdicts::default() }),
    });
    assert_eq!(missing(&mut world), None);
    world.put_account(Some(mch()), "1900000110").unwrap();
    assert_eq!(world.engine.missing_keys(world.now).next(), None);
    assert!(!world.engine.has_all_keys());
    world.put_account(Some(mch()), "1900000109").unwrap();
    world.advance(10 * SECOND);
    assert_eq!(missing(&mut world), None, "the need has ended");
}

#[test]
fn keys_count_as_missing_if_an_accepted_refund_needs_them() {
    let mut world = world_with(vec![provider(1)]);
    world.paid("a", 100);
    world.put_account(Some(mch()), "1900000110").unwrap();
    world.refund("a", "r", 40);
    confirm(&mut world, "1900000110");
    assert_eq!(world.engine.missing_keys(world.now).next(), None, "nothing is open yet");
    world.run_until_idle();
    assert_eq!(missing(&mut world).unwrap(), "1900000109");
}

#[test]
fn an_agreement_is_never_charged_through_the_default_account() {
    let contract = &switch_channel::alipay::AGREEMENT.contract;
    let channel = provider(1).under_contract("wechatpay", contract, String::new());
    let mut world = World::with(config(vec![channel]));
    world.put_account(None, "1").unwrap();
    let blocks = world.log.len();
    world.pay("a", 100);
    world.run_until_idle();
    assert_eq!((world.log.len(), world.out.sends.len()), (blocks, 0));
    world.put_account(Some(mch()), "2").unwrap();
    assert_eq!(account_of(&world.pay_until_sent("a", 100)), "2");
}

#[test]
fn an_agreement_number_is_sent_but_not_logged_and_retries_span_the_upgrade() {
    const NUMBER: &str = "20170322450983769228";
    let contract = &switch_channel::alipay::AGREEMENT.contract;
    let channel = provider(1).under_contract("wechatpay", contract, String::new());
    let mut world = World::at_level(Level::known(8).unwrap(), config(vec![channel]), None);
    world.out.admin.clear();
    world.put_account(Some(mch()), "2").unwrap();
    let content = switch_contract::testing::content(NUMBER, "", &[("plan", "monthly")]);
    let pay = |world: &mut World, id| {
        let plain = world.pay_input(id, 100);
        let pay = crate::input::PayInput { scene: Scene::Recurring, content: &content, ..plain };
        world.feed(Input::Pay(pay));
        world.run_until_idle();
        pay.origin.waiter.correlation
    };
    for (id, is_logged) in [("before", true), ("after", false)] {
        if !is_logged {
            world.raise(Level::NEWEST);
        }
        let start = world.log.len();
        pay(&mut world, id);
        let charge = world.sent(Operation::Charge);
        let (_, _, payer) = charge.provider.as_ref().unwrap().payer.as_ref().unwrap();
        assert_eq!(*payer.content, *content);
        world.respond(&charge, ChannelStatus::Success);
        let log = String::from_utf8_lossy(&world.log[start..].concat()).into_owned();
        assert_eq!([NUMBER, "monthly"].map(|text| log.contains(text)), [is_logged, true]);
    }
    world.crash_at(world.log.len());
    for id in ["before", "after"] {
        let retry = pay(&mut world, id);
        assert_eq!(world.order_reply(retry).unwrap().state, OrderState::Paid);
    }
    world.assert_nothing_sent();
    world.assert_follower_agrees();
}

#[test]
fn another_leader_never_fails_over_without_the_agreement_number() {
    let mut world = world_with(vec![channel(1), provider(2)]);
    let content = switch_contract::testing::content("20170322450983769228", "", &[]);
    let plain = world.pay_input("a", 100);
    world.feed(Input::Pay(crate::input::PayInput {
        scene: Scene::Recurring,
        content: &content,
        ..plain
    }));
    world.run_until_idle();
    assert_eq!(world.engine.site.payers.len(), 1);
    assert!(world.replay(world.log.len()).site.payers.is_empty());
}

#[test]
fn holders_and_proposals_of_accounts_are_found_after_a_checkpoint() {
    use crate::settings::{Change, Edit, Kind, Owner};
    let mut world = world_with(vec![provider(1)]);
    let (owner, kind) = (Owner::Merchant(mch()), short("other"));
    let proposal = Change::set(Kind::AccountProposal, "other", "{}", b"");
    let removal = Change::remove(Kind::AccountProposal, "other");
    for (account, change, found) in [("1/2", proposal, 1), ("1/23", removal, 0)] {
        let edit = Edit::new(owner, world.engine.settings(owner).unwrap().clone(), vec![change]);
        let edit = Edit { accounts: vec![(kind, account.into())], ..edit };
        world.command(crate::input::AdminCommand::EditSettings(edit.into())).unwrap();
        for _ in 0..2 {
            assert_eq!(world.engine.account_holders(&kind, "1/2", 9).len(), found);
            assert_eq!(world.engine.settings_with_proposals().len(), 1 + found);
            super::cards::restart_from_checkpoint(&mut world);
        }
    }
}
