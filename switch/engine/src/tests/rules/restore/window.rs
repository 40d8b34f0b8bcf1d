//! Tests of the restore window (docs/internals/state-machine.md, C23): the time in which an unknown
//! order may be one that a restore lost. The leader probes (queries) providers for it, or consults
//! their imported lists of lost charges, and adopts (records) what it finds.

mod account_sets;
mod checkout;
mod claims;
mod delayed;
mod former_accounts;
mod lists;
mod open_payments;
mod outcomes;

use super::adapters::{provider, world_with};
use super::*;
use crate::config::{CardRefunds, Contract};
use crate::input::{AdminCommand, Input, PayInput};
use crate::order::FollowUpKind;
use crate::{Engine, LostEntry, lost_callback};
use protocol::channel::ChannelStatus::{self, NotFound, Pending, Reversed, Success, Unavailable};
use protocol::channel::{hashed_refund_number, order_digest};
use protocol::code::{Method, OrderState, RefundState};
use protocol::id::{ChannelNo, OutRefundNo};
use protocol::message::{Checkout, CheckoutRole, OrderRef, kind};
use std::collections::BTreeMap;
use switch_channel::{alipay, unionpay, wechatpay};
use switch_contract::testing::content;

const RESUME: AdminCommand = AdminCommand::ResumeRestore;
const UNAVAILABLE: (Code, OrderState) = (Code::ChannelUnavailable, OrderState::None);
const PAID: (Code, OrderState) = (Code::Ok, OrderState::Paid);
const CLOSED: (Code, OrderState) = (Code::Ok, OrderState::Closed);
const MANUAL: (Code, OrderState) = (Code::Ok, OrderState::Manual);

/// A restored shard, and mock providers that remember what the restore lost.
struct Restored {
    world: World,
    /// The status and amount of each charge and refund, by channel and ID.
    ledger: BTreeMap<(u16, ChannelNo), (ChannelStatus, i64)>,
    /// The charges and refunds sent since the restore.
    moved: Vec<ChannelNo>,
}

fn wallet(channel_id: u16, contract: &Contract) -> ChannelConfig {
    provider(channel_id).under_contract("wechatpay", contract, String::new())
}

fn refund_id(id: &str) -> ChannelNo {
    hashed_refund_number(
        &order_digest(&mch(), &no("a")),
        &OutRefundNo::parse(id.as_bytes()).unwrap(),
    )
}

/// Returns the provider's ID for a refund of this kind that the switch itself makes for order "a".
fn own_id(kind: FollowUpKind) -> ChannelNo {
    kind.provider_id(&order_digest(&mch(), &no("a")), kind.ordinal(0, 0, 1))
}

fn with_payment(channel: ChannelConfig) -> World {
    let mut world = world_with(vec![channel]);
    world.jump(RESTORABLE);
    world.paid("a", 100);
    world
}

impl Restored {
    /// Restores the whole log. The shard is on hold, and changes no payment, until `RESUME`.
    fn held(mut world: World) -> Self {
        world.jump(RESTORABLE.max(world.now.mono_us + SECOND));
        world.restore_with_hold(world.log.len());
        Self { world, ledger: BTreeMap::new(), moved: Vec::new() }
    }

    /// Restores and resumes, then waits until no lost request can still arrive.
    fn resumed(world: World) -> Self {
        let mut it = Self::held(world);
        it.world.command(RESUME).unwrap();
        it.world.advance(300 * SECOND);
        it
    }

    /// Commits the records that `channel release` wrote up to version 0.9.0.
    fn release(&mut self) {
        use crate::record::{ChannelDrain, Record};
        let (world, operator) = (&mut self.world, short("anna"));
        let held = world.engine.drains().by(crate::RECOVERY);
        let undrains = held.map(|channel| ChannelDrain { operator, channel, drained: false });
        let release =
            crate::RestoreRecord { operator, channel: 0, step: crate::RestoreStep::Release };
        for record in undrains.map(Record::ChannelDrain).chain([Record::Restore(release)]) {
            record.append(world.now.wall_us, &mut world.out.block);
        }
        world.run_until_idle();
    }

    fn wallets() -> Self {
        let contracts = [&wechatpay::ORDER.contract, &alipay::ORDER.contract];
        Self::resumed(world_with((1..).zip(contracts).map(|(at, it)| wallet(at, it)).collect()))
    }

    fn has(&mut self, channel: u16, id: ChannelNo, status: ChannelStatus, amount: i64) {
        self.ledger.insert((channel, id), (status, amount));
    }

    fn serve(&mut self) {
        self.world.run_until_idle();
        while !self.world.out.sends.is_empty() {
            let Send { channel, operation, request, .. } = self.world.out.sends.remove(0);
            let key = (channel, request.refund_no.unwrap_or(request.charge_no));
            match (operation.operation, self.ledger.get_mut(&key)) {
                (Operation::Charge | Operation::FollowUp, _) => {
                    self.moved.push(key.1);
                    self.ledger.entry(key).or_insert((Success, request.amount.minor()));
                }
                (Operation::Reverse, Some((status @ Pending, _))) => *status = Reversed,
                _ => {}
            }
            let (status, amount) = self.ledger.get(&key).copied().unwrap_or((NotFound, 0));
            self.world.evidence(operation, evidence_of(request.charge_no, status, amount));
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.serve();
            self.world.advance(SECOND);
        }
        self.serve();
    }

    fn reply_to(&mut self, request: impl FnOnce(&mut World) -> u64) -> (Code, OrderState) {
        let call = request(&mut self.world);
        self.wait(1);
        let reply = self.world.order_reply(call).expect("a response");
        self.assert_replicas_agree();
        (reply.code, reply.state)
    }

    fn refund(&mut self, request: impl FnOnce(&mut World) -> u64) -> (Code, RefundState) {
        let call = request(&mut self.world);
        self.wait(1);
        let reply = self.world.refund_reply(call).expect("a response");
        self.assert_replicas_agree();
        (reply.code, reply.state)
    }

    fn assert_replicas_agree(&self) {
        self.world.assert_follower_agrees();
        let mut chunks = Vec::new();
        let hash = self.world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
        assert_eq!(Engine::restore(self.world.config.clone(), chunks).unwrap().state_hash(), hash);
    }

    fn import(&mut self, channel: u16, entries: Vec<LostEntry>) -> Result<String, String> {
        self.world.command(full_import(channel, entries))
    }

    fn finish(&mut self, channel: u16, entries: Vec<LostEntry>) {
        self.import(channel, entries).unwrap();
        self.world.command(AdminCommand::FinishRestore { channel }).unwrap();
    }
}

fn evidence_of(charge_no: ChannelNo, status: ChannelStatus, amount: i64) -> Evidence {
    let (currency, channel_ref) = (cny(), short("ref"));
    let detail = if status == Reversed && amount > 0 { Evidence::WAS_PAID } else { 0 };
    Evidence::Response {
        status,
        detail,
        charge_no,
        amount,
        currency,
        channel_ref,
        discount: crate::input::Discount::new(1),
    }
}

fn late_pay(world: &mut World) -> u64 {
    let pay = PayInput { time_expire_ms: START_WALL / 1000, ..world.pay_input("a", 100) };
    world.feed(Input::Pay(pay));
    pay.origin.waiter.correlation
}

#[test]
fn nothing_moves_money_until_the_resume() {
    let mut world = with_payment(provider(1));
    world.refund("a", "open", 10);
    world.run_until_idle();
    let mut it = Restored::held(world);
    assert_eq!(it.reply_to(|world| world.pay("b", 100)), UNAVAILABLE);
    assert_eq!(it.reply_to(|world| world.reverse("a")), UNAVAILABLE);
    assert_eq!(it.refund(|world| world.refund("a", "r", 10)).0, Code::ChannelUnavailable);
    assert!(staff_refunds::rejection(&mut it.world, "s", 10, 10).contains("restore finish 1"));
    assert_eq!(it.reply_to(|world| world.send_query("a")), PAID);
    it.wait(200);
    assert_eq!(it.moved, []);
    it.world.command(RESUME).unwrap();
    it.wait(100);
    assert_eq!(it.moved, [refund_id("open")]);
    assert_eq!(it.reply_to(|world| world.pay("b", 100)), PAID);
}

#[test]
fn a_shard_is_held_until_shard_0_has_resumed_from_the_same_restore() {
    let mut other = Restored::held(World::new());
    other.world.engine.sync_drains(&World::new().engine);
    assert_eq!(other.reply_to(|world| world.pay("a", 100)), UNAVAILABLE);
    other.world.engine.sync_drains(&Restored::resumed(World::new()).world.engine);
    assert_eq!(other.reply_to(|world| world.pay("a", 100)), PAID);
}

#[test]
fn every_request_finds_a_lost_payment_under_every_ordinal() {
    let requests: [fn(&mut World) -> u64; 4] =
        [|it| it.pay("a", 100), late_pay, |it| it.send_query("a"), |it| it.close("a")];
    for request in requests {
        for (channel, ordinal) in [(1, 1), (1, 2), (2, 3)] {
            let mut it = Restored::wallets();
            it.has(channel, charge_no("a", ordinal), Success, 100);
            assert_eq!(it.reply_to(request).1, OrderState::Paid);
            assert_eq!(it.reply_to(|world| world.pay("a", 100)), PAID);
            assert_eq!(it.reply_to(|world| world.pay("a", 99)).0, Code::IdempotencyConflict);
            assert_eq!(it.moved, []);
            let attempt = it.world.view("a").attempts.pop().unwrap();
            assert_eq!((attempt.channel, attempt.charge_no), (channel, charge_no("a", ordinal)));
        }
    }
}

#[test]
fn absence_needs_every_provider_and_the_end_of_the_message_lifetime() {
    let mut it = Restored::held(world_of(|_| {}));
    it.world.command(RESUME).unwrap();
    assert_eq!([it.reply_to(late_pay), it.reply_to(|world| world.close("a"))], [UNAVAILABLE; 2]);
    assert_eq!(it.reply_to(|world| world.pay("b", 100)), PAID);
    it.wait(60);
    it.has(2, charge_no("a", 2), Unavailable, 0);
    assert_eq!(it.reply_to(|world| world.pay("a", 100)), UNAVAILABLE);
    it.ledger.clear();
    let silent = it.world.close("a");
    it.world.advance(11 * SECOND);
    assert_eq!(it.world.order_reply(silent).unwrap().code, Code::ChannelUnavailable);
    assert_eq!(it.reply_to(late_pay).0, Code::Expired);
    assert_eq!(it.reply_to(|world| world.close("a")), CLOSED);
}

#[test]
fn a_lost_transaction_id_is_not_denied() {
    let mut it = Restored::resumed(World::new());
    let id = with_payment(provider(1)).query("a").transaction_id.unwrap();
    let reply = it.reply_to(|world| {
        let mut query = world.order_input("a", kind::QUERY);
        query.order = OrderRef::TransactionId(id);
        world.feed(Input::Query(query));
        query.origin.waiter.correlation
    });
    assert_eq!(reply, UNAVAILABLE);
}

#[test]
fn an_open_order_gets_no_second_offer_and_is_closed_before_it_is_reported_so() {
    let mut it = Restored::wallets();
    for order in ["a", "b"] {
        it.has(1, charge_no(order, 1), Pending, 0);
    }
    assert_eq!(it.reply_to(|world| world.send_query("a")).0, Code::OrderNotFinal);
    assert_eq!(it.reply_to(|world| world.pay("a", 100)), (Code::Ok, OrderState::WaitPayer));
    it.has(1, charge_no("a", 1), Success, 100);
    it.wait(60);
    assert_eq!(it.reply_to(|world| world.send_query("a")), PAID);
    assert_eq!(it.reply_to(|world| world.close("b")), CLOSED);
    assert_eq!((it.ledger[&(1, charge_no("b", 1))].0, it.moved), (Reversed, vec![]));
}

#[test]
fn two_charges_stay_with_operators_but_two_views_of_one_do_not() {
    for (ordinal, expected) in [(2, MANUAL), (1, PAID)] {
        let mut it = Restored::wallets();
        it.has(1, charge_no("a", 1), Success, 100);
        it.has(2, charge_no("a", ordinal), Success, 100);
        assert_eq!(it.reply_to(late_pay), expected);
        it.wait(120);
        assert_eq!(it.reply_to(late_pay), expected);
    }
}

#[test]
fn a_charge_that_the_lost_log_has_undone_is_not_paid() {
    for is_in_backup in [false, true] {
        let mut world = world_of(|it| it.reversible = false);
        world.jump(RESTORABLE);
        if is_in_backup {
            world.pay_until_sent("a", 100);
        }
        let mut it = Restored::resumed(world);
        it.has(1, charge_no("a", 1), Success, 100);
        it.has(1, own_id(FollowUpKind::Reversal), Success, 100);
        it.wait(20);
        assert_eq!(it.reply_to(|world| world.pay("a", 100)), CLOSED);
        assert_eq!(it.ledger.len(), 2);
    }
}

#[test]
fn an_open_payment_needs_operators_only_if_a_later_attempt_exists() {
    for (is_paid, expected) in [(false, CLOSED), (true, MANUAL)] {
        let mut world = world_with(vec![
            wallet(1, &wechatpay::ORDER.contract),
            wallet(2, &alipay::ORDER.contract),
        ]);
        world.jump(RESTORABLE);
        world.pay_until_sent("a", 100);
        let mut it = Restored::held(world);
        it.has(1, charge_no("a", 1), Reversed, 0);
        it.wait(500);
        assert_eq!(it.reply_to(|world| world.send_query("a")).1, OrderState::Processing);
        if is_paid {
            it.has(2, charge_no("a", 3), Success, 100);
        }
        it.wait(500);
        assert_eq!((it.reply_to(|world| world.send_query("a")), it.moved), (expected, vec![]));
    }
}

#[test]
fn an_open_payment_does_not_expire_while_its_probe_has_no_result() {
    let cases = [
        (Success, (1, own_id(FollowUpKind::Reversal)), NotFound, PAID),
        (Reversed, (2, charge_no("a", 2)), Success, MANUAL),
    ];
    for (first, (probed, id), result, expected) in cases {
        let mut world = world_of(|_| {});
        world.jump(RESTORABLE);
        let charge = world.pay_until_sent("a", 100);
        world.respond(&charge, Pending);
        let mut it = Restored::held(world);
        it.has(1, charge_no("a", 1), first, 100);
        it.has(probed, id, Unavailable, 0);
        it.wait(700);
        it.world.hand_over(false);
        it.has(probed, id, result, 100);
        it.wait(60);
        assert_eq!((it.reply_to(|world| world.send_query("a")), it.moved), (expected, vec![]));
    }
}

#[test]
fn an_adopted_payment_is_shared_at_alipay_only_if_it_may_be_frozen() {
    use super::shares::alipay::{USER, allow, seller};
    for (is_allowed, has_untagged_retry, code) in
        [(true, false, Code::Ok), (true, true, Code::InvalidField), (false, false, Code::NoRoute)]
    {
        let mut world = seller();
        allow(&mut world, is_allowed);
        let mut it = Restored::resumed(world);
        it.has(1, charge_no("a", 1), Success, 100);
        if has_untagged_retry {
            it.world.pay("a", 100);
        }
        assert_eq!(it.reply_to(|world| world.send_query("a")), PAID);
        it.wait(60);
        assert_eq!(it.refund(|world| shares::request(world, "s", 30, USER)).0, code);
    }
}

#[test]
fn a_frozen_payment_is_shared_although_another_product_adopts_it() {
    let barcodes = ChannelConfig { sharing: true, ..provider(1) };
    let mut it =
        Restored::resumed(world_with(vec![barcodes, wallet(2, &wechatpay::ORDER.contract)]));
    (1..=2).for_each(|channel| it.has(channel, charge_no("a", 1), Success, 100));
    let reply = it.refund(|world| shares::request(world, "s", 30, "MERCHANT_ID:86"));
    assert_eq!(reply, (Code::Ok, RefundState::Success));
}

#[test]
fn an_adoption_has_the_providers_discount_and_only_a_retrys_tags() {
    for is_retry in [false, true] {
        let mut it = Restored::resumed(World::new());
        it.has(1, charge_no("a", 1), Success, 100);
        it.world.feed(Input::Subscribe { waiter: Default::default(), gateway: 1 });
        let content = switch_contract::testing::content("", "", &[("cart", "7")]);
        let retry = PayInput { content: &content, ..it.world.pay_input("a", 100) };
        if is_retry {
            it.world.feed(Input::Pay(retry));
        }
        assert_eq!(it.reply_to(|world| world.send_query("a")), PAID);
        let (.., parts) = &it.world.out.events[0];
        assert_eq!(parts.labels.as_ref().map(|it| it.split().1.count), is_retry.then_some(1));
        assert_eq!(parts.payer_amount.map(|it| it.0), Some(99));
    }
}

#[test]
fn a_failover_at_any_step_of_an_adoption_sends_no_charge() {
    for is_kept in [false, true] {
        let mut it = Restored::resumed(World::new());
        it.has(1, charge_no("a", 1), Success, 100);
        let calls = [it.world.pay("a", 100), it.world.close("a")];
        while let Some(send) = it.world.out.sends.pop() {
            let status = if send.request.refund_no.is_some() { NotFound } else { Success };
            let evidence = evidence_of(send.request.charge_no, status, 100);
            it.world.feed(Input::Evidence { operation: send.operation, evidence });
        }
        it.world.hand_over(is_kept);
        assert_eq!(calls.map(|id| it.world.order_reply(id).unwrap().code), [Code::NotLeader; 2]);
        assert_eq!((it.reply_to(late_pay), it.moved), (PAID, vec![]));
    }
}

#[test]
fn an_offer_that_is_paid_after_its_cancellation_is_refunded() {
    let mut it = Restored::wallets();
    assert_eq!(it.reply_to(|world| world.close("a")), CLOSED);
    (1..=2).for_each(|channel| it.finish(channel, vec![]));
    it.world.advance(3_600 * SECOND);
    it.has(2, charge_no("a", 1), Success, 100);
    it.world.evidence(lost_callback(2), evidence_of(charge_no("a", 1), Success, 100));
    assert!(it.world.engine.lists_charge(2, charge_no("a", 1)));
    it.wait(20);
    assert_eq!(it.moved, [own_id(FollowUpKind::Reversal)]);
    assert_eq!(it.reply_to(|world| world.send_query("a")), CLOSED);
}

#[test]
fn a_link_reaches_its_paid_try_past_one_that_no_provider_knows() {
    let mut it = Restored::wallets();
    it.has(1, charge_no("a*3", 1), Success, 100);
    it.finish(1, vec![lost(charge_no("a*3", 1), false, 100)]);
    for (order, expected) in [("a*1", CLOSED), ("a*2", CLOSED), ("a*3", PAID)] {
        let reply = it.reply_to(|world| {
            let mut query = world.order_input(order, kind::QUERY);
            query.origin.checkout = Some(Checkout {
                role: CheckoutRole::Link,
                time_ms: 0,
                code: [0; 16],
                profile: None,
            });
            world.feed(Input::Query(query));
            query.origin.waiter.correlation
        });
        assert_eq!(reply, expected);
    }
}

#[test]
fn a_lost_refund_is_found_even_if_it_has_closed_its_charge() {
    for (charge, amount) in [(Success, 30), (Reversed, 100)] {
        let mut it = Restored::wallets();
        it.has(2, charge_no("a", 1), charge, 100);
        it.has(2, refund_id("r"), Success, amount);
        assert_eq!(it.refund(|world| world.send_refund_query("a", "r")).1, RefundState::Success);
        assert_eq!(it.refund(|world| world.refund("a", "r", amount)).1, RefundState::Success);
        assert_eq!((it.world.query("a").refunded, it.moved), (amount, vec![]));
    }
}

#[test]
fn a_payment_stays_in_memory_while_its_refund_is_probed() {
    let mut world = world_with(vec![provider(1)]);
    world.jump(RESTORABLE);
    let mut it = Restored::resumed(world);
    it.has(1, charge_no("a", 1), Success, 100);
    assert_eq!(it.reply_to(|world| world.send_query("a")), PAID);
    let reply = it.refund(|world| {
        let call = world.refund("a", "r", 10);
        world.evict();
        call
    });
    assert_eq!(reply.1, RefundState::Success);
}

#[test]
fn unionpay_waits_for_its_list_and_repeats_nothing() {
    let mut it = Restored::resumed(with_payment(wallet(1, &unionpay::BARCODE.contract)));
    assert_eq!(it.reply_to(|world| world.close("b")), UNAVAILABLE);
    assert_eq!(it.refund(|world| world.refund("a", "r", 30)).0, Code::ChannelUnavailable);
    assert_eq!(it.refund(|world| world.send_refund_query("a", "r")).0, Code::ChannelUnavailable);
    it.finish(1, vec![lost(refund_id("r"), true, 30), lost(charge_no("b", 1), false, 100)]);
    assert!(staff_refunds::rejection(&mut it.world, "s", 30, 0).contains("admin returned"));
    assert_eq!(it.refund(|world| world.refund("a", "r", 30)).1, RefundState::Success);
    assert_eq!(it.reply_to(|world| world.pay("b", 100)), MANUAL);
    it.wait(600);
    assert_eq!(it.reply_to(|world| world.send_query("b")), MANUAL);
    assert_eq!(it.moved, []);
    staff_refunds::request(&mut it.world, "s", 30, 30);
    assert_eq!(it.reply_to(|world| world.pay("c", 100)), PAID);
    assert_eq!(it.moved, [refund_id("s"), charge_no("c", 1)]);
}

#[test]
fn undrain_lifts_only_an_operators_drain() {
    let channels = vec![wallet(1, &unionpay::BARCODE.contract), provider(2)];
    let mut it = Restored::resumed(world_with(channels));
    let [held, drained] = [1, 2].map(|channel| {
        it.world.command(AdminCommand::DrainChannel { channel, drained: true }).unwrap();
        it.world.command(AdminCommand::DrainChannel { channel, drained: false })
    });
    assert!(held.unwrap_err().contains("restore finish 1"));
    assert!(drained.unwrap().contains("window stays open"));
    assert_eq!([1, 2].map(|channel| it.world.engine.is_drained(channel)), [true, false]);
}

#[test]
fn a_listed_reversal_is_not_sent_again() {
    let mut it = Restored::resumed(with_payment(wallet(1, &unionpay::BARCODE.contract)));
    it.finish(1, vec![lost(own_id(FollowUpKind::Reversal), true, 100)]);
    assert_eq!(it.reply_to(|world| world.reverse("a")), PAID);
    assert_eq!((it.world.query("a").refunded, it.moved), (100, vec![]));
}

#[test]
fn a_queryable_channel_blocks_only_while_it_is_down_and_unfinished() {
    let mut it = Restored::wallets();
    it.finish(2, Vec::new());
    for (up, cause) in [(false, Some("is down")), (true, None)] {
        for (channel, expected) in [(1, cause), (2, None)] {
            it.world.feed(Input::ChannelUp { channel, up });
            assert_eq!(it.world.engine.blocking_cause(channel), expected);
        }
    }
    assert_eq!(it.world.replay(it.world.log.len()).blocking_cause(1), None, "a follower");
}

#[test]
fn an_unqueryable_channel_blocks_only_its_routes_and_only_until_a_release() {
    for (route, expected) in [(vec![1, 2], UNAVAILABLE), (vec![2], PAID)] {
        let mut config = config(vec![wallet(1, &unionpay::BARCODE.contract), provider(2)]);
        config.default_route = route;
        let mut world = World::with(config);
        world.put_account(None, "1").unwrap();
        let mut it = Restored::resumed(world);
        assert_eq!(it.reply_to(|world| world.pay("a", 100)), expected);
        assert_eq!(it.world.engine.stats().channels[0].is_blocking, expected == UNAVAILABLE);
        it.release();
        assert_eq!(it.reply_to(|world| world.pay("a", 100)), PAID);
        assert!(!it.world.engine.stats().channels[0].is_blocking);
    }
}

#[test]
fn a_finish_that_is_repeated_before_its_commit_leaves_the_operators_drain() {
    let mut world = with_payment(wallet(1, &unionpay::BARCODE.contract));
    world.command(AdminCommand::DrainChannel { channel: 1, drained: true }).unwrap();
    let mut it = Restored::resumed(world);
    it.import(1, vec![]).unwrap();
    for ticket in 1..=2 {
        let (operator, command) = (short("ben"), AdminCommand::FinishRestore { channel: 1 });
        it.world.feed(Input::Admin(crate::input::AdminInput { ticket, operator, command }));
    }
    it.world.run_until_idle();
    assert_eq!(it.world.engine.drains().of(1).map(|it| it.operator), Some(short("anna")));
}

#[test]
fn a_sequential_refund_that_the_list_could_have_is_neither_sent_nor_queried() {
    let mut it = Restored::resumed(with_payment(channel(1)));
    it.has(1, own_id(FollowUpKind::Merchant), Success, 30);
    assert_eq!(it.refund(|world| world.refund("a", "new", 20)).0, Code::ChannelUnavailable);
    it.finish(1, vec![lost(own_id(FollowUpKind::Merchant), true, 30)]);
    for (id, amount) in [("new", 20), ("lost", 30)] {
        assert_eq!(it.refund(|world| world.refund("a", id, amount)).1, RefundState::Manual);
    }
    it.world.hand_over(false);
    it.world.advance(600 * SECOND);
    it.world.assert_nothing_sent();
    assert_eq!(it.refund(|world| world.refund("a", "other", 10)).1, RefundState::Success);
    assert_eq!(it.moved.len(), 1);
}

#[test]
fn a_card_entry_matches_by_amount_until_it_is_assigned() {
    let purchase = |order: &'static str, amount| {
        move |world: &mut World| {
            let content = &content("tok_1", "", &[]);
            let pay = PayInput { method: Method::Card, content, ..world.pay_input(order, amount) };
            world.feed(Input::Pay(pay));
            pay.origin.waiter.correlation
        }
    };
    let mut it = Restored::resumed(cards::world_with(vec![cards::host(1, CardRefunds::Advice)]));
    let entry = LostEntry { account: "SHOP/T1".into(), ..lost(short("rrn"), false, 100) };
    it.finish(1, vec![entry.clone()]);
    it.world.advance(7_200 * SECOND);
    assert_eq!(it.reply_to(|world| world.close("a")), UNAVAILABLE);
    assert_eq!([it.reply_to(purchase("a", 100)), it.reply_to(purchase("b", 99))], [MANUAL, PAID]);
    it.world.decide(None, true, "ben");
    it.import(1, vec![LostEntry { order: Some(order_digest(&mch(), &no("a"))), ..entry }]).unwrap();
    assert_eq!(it.reply_to(purchase("c", 100)), PAID);
    assert_eq!(it.refund(|world| world.refund("a", "r", 10)).1, RefundState::Manual);
    assert_eq!(it.moved, [charge_no("b", 1), charge_no("c", 1)]);
}

#[test]
fn a_window_ends_only_after_a_valid_import_and_then_probes_only_listed_orders() {
    let finish = || AdminCommand::FinishRestore { channel: 1 };
    let mut it = Restored::held(World::new());
    assert!(it.world.command(finish()).unwrap_err().contains("resume"));
    it.world.command(RESUME).unwrap();
    for wrong in [lost(short("4200001"), false, 1), lost(charge_no("a", 1), true, 1)] {
        assert!(it.import(1, vec![wrong]).unwrap_err().contains("not in payswitch's format"));
    }
    assert!(it.world.command(finish()).unwrap_err().contains("import"));
    it.finish(1, ["a", "b", "c"].map(|order| lost(charge_no(order, 1), false, 100)).to_vec());
    it.import(1, vec![lost(charge_no("c", 1), false, 0)]).unwrap();
    it.has(1, charge_no("a", 1), Success, 100);
    assert_eq!(it.reply_to(late_pay), PAID);
    assert_eq!(it.reply_to(|world| world.send_query("b")), MANUAL, "under another account");
    assert_eq!(it.world.query("c").code, Code::OrderNotFound);
}

#[test]
fn probes_keep_to_their_rate_and_shed_the_rest() {
    let mut it = Restored::resumed(world_of(|it| it.resolver_per_second = 10));
    for order in 0..100 {
        it.world.send_query(&order.to_string());
    }
    assert_eq!((it.world.out.sends.len(), it.world.out.replies.len()), (20, 90));
    it.wait(2);
    let denied = it.world.out.replies.iter().filter(|it| it.code() == Code::OrderNotFound);
    assert_eq!(denied.count(), 10);
}

#[test]
fn a_slow_provider_is_not_flooded_with_probes() {
    let mut it = Restored::resumed(world_of(|it| it.resolver_per_second = 10_000));
    for order in 0..100 {
        it.world.send_query(&order.to_string());
    }
    assert_eq!((it.world.out.sends.len(), it.world.out.replies.len()), (64, 84));
}

#[test]
fn one_merchant_cannot_take_all_probes() {
    for per_second in [10, 10_000] {
        let mut world = world_of(|it| it.resolver_per_second = per_second);
        let (mut other, mch_id) = (merchant(), protocol::id::MchId::parse(b"other").unwrap());
        other.mch_id = mch_id;
        world.put_merchant(other);
        world.run_until_idle();
        let mut it = Restored::resumed(world);
        for order in 0..100 {
            it.world.pay(&order.to_string(), 100);
        }
        let mut pay = it.world.pay_input("a", 100);
        (pay.origin.mch_id, pay.digest) = (mch_id, order_digest(&mch_id, &no("a")));
        it.world.feed(Input::Pay(pay));
        it.wait(3);
        let reply = it.world.order_reply(pay.origin.waiter.correlation).unwrap();
        assert_eq!((reply.code, reply.state), PAID);
    }
}

#[test]
fn a_refund_from_before_hashed_ids_is_not_repeated_after_an_adoption() {
    let mut hashing = channel(1);
    hashing.rules.hashed_refund_ids = true;
    let mut it = Restored::resumed(World::at_level_1(config(vec![hashing])));
    it.has(1, charge_no("a", 1), Success, 100);
    it.has(1, own_id(FollowUpKind::Merchant), Success, 30);
    assert_eq!(it.reply_to(|world| world.send_query("a")), PAID);
    let (code, _) = it.refund(|world| world.refund("a", "r", 30));
    assert_eq!((code, &it.moved), (Code::ChannelUnavailable, &vec![]));
    it.finish(1, vec![lost(own_id(FollowUpKind::Merchant), true, 30)]);
    assert_eq!(it.refund(|world| world.refund("a", "r", 30)).1, RefundState::Manual);
    assert_eq!(it.moved, []);
}

#[test]
fn the_finish_queries_open_payments_in_every_shard() {
    let [mut first, mut other] = [(); 2].map(|()| {
        let mut slow = channel(1);
        (slow.query_plan_us, slow.payer_plan_us) = (vec![200 * SECOND], vec![200 * SECOND]);
        let mut world = World::with(config(vec![slow]));
        world.jump(RESTORABLE);
        world.pay_until_sent("a", 100);
        let mut it = Restored::held(world);
        it.world.command(RESUME).unwrap();
        it.has(1, charge_no("a", 1), Pending, 100);
        it.wait(20);
        it.has(1, charge_no("a", 1), Success, 100);
        it
    });
    other.world.engine.sync_drains(&first.world.engine);
    first.finish(1, vec![]);
    other.world.engine.sync_drains(&first.world.engine);
    for mut it in [first, other] {
        it.wait(2);
        assert_eq!(it.world.view("a").state, OrderState::Paid);
    }
}

#[test]
fn a_window_ends_only_with_its_providers_list_of_the_whole_lost_period() {
    let mut it = Restored::wallets();
    let (start, end) = (START_WALL / 1000, it.world.engine.restore_window().since_ms().unwrap());
    let mut finish = |periods: &[(&str, u64, u64)]| {
        let periods = periods
            .iter()
            .map(|&(provider, from_ms, to_ms)| crate::ListPeriod {
                provider: provider.into(),
                account: String::new(),
                from_ms,
                to_ms,
            })
            .collect();
        it.world.command(AdminCommand::ImportLost {
            channel: 1,
            entries: vec![],
            order_ids: vec![],
            periods,
            accounts: vec![],
            is_complete: true,
        })?;
        it.assert_replicas_agree();
        it.world.command(AdminCommand::FinishRestore { channel: 1 })
    };
    let own = "wechatpay";
    for other in ["alipay", "channel 2"] {
        assert!(finish(&[(other, start, end)]).unwrap_err().contains("needs `wechatpay`"));
    }
    assert!(finish(&[(own, start, end), ("alipay", start, end)]).is_err());
    for (periods, missing) in [
        (vec![], start),
        (vec![(own, start + 1, end), ("channel 2", start, end)], start),
        (vec![(own, 0, start + 5), (own, start + 6, end)], start + 5),
        (vec![(own, start + 9, end - 1), (own, start + 5, start + 9)], end - 1),
    ] {
        let error = finish(&periods).unwrap_err();
        assert!(error.contains(&format!("from {}", books::rfc3339(missing, 480))), "{error}");
    }
    finish(&[(own, end - 1, end)]).unwrap();
}

#[test]
fn an_import_rejects_a_charge_under_another_orders_id() {
    let mut it = Restored::held(World::new());
    let [own, other] = ["a", "b"].map(|id| {
        let order = Some(order_digest(&mch(), &no(id)));
        vec![LostEntry { order, ..lost(charge_no("a", 1), false, 100) }]
    });
    assert!(it.import(1, other).unwrap_err().contains("another order"));
    assert!(!it.world.engine.lists_charge(1, charge_no("a", 1)));
    it.import(1, own).unwrap();
    assert!(it.world.engine.lists_charge(1, charge_no("a", 1)));
}

#[test]
fn a_listed_reversal_keeps_the_providers_reference() {
    let mut it = Restored::resumed(with_payment(wallet(1, &unionpay::BARCODE.contract)));
    let reference = short("from-bill");
    it.finish(1, vec![LostEntry { reference, ..lost(own_id(FollowUpKind::Reversal), true, 100) }]);
    assert_eq!(it.reply_to(|world| world.reverse("a")), PAID);
    assert_eq!(it.world.view("a").follow_ups[0].channel_ref, reference);
}

#[test]
fn a_wallet_is_probed_for_an_unknown_order_under_the_merchants_account() {
    let mut it = Restored::wallets();
    it.world.send_query("a");
    it.world.run_until_idle();
    let probe = it.world.sent(Operation::Query);
    assert_eq!(&*probe.provider.expect("a wallet needs it").account, "1900000109/19");
}

#[test]
fn an_order_that_a_query_adopts_has_no_time_left() {
    let mut it = Restored::wallets();
    it.has(1, charge_no("a", 1), Success, 100);
    it.reply_to(|world| world.send_query("a"));
    assert!(it.world.view("a").time_expire_ms <= it.world.now.wall_us / 1000);
}
