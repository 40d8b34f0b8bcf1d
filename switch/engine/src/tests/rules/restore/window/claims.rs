//! Tests of claims (docs/internals/state-machine.md, C23). After a restore, callbacks and imports
//! list the charges that the log has lost. If no merchant retries one, a claim queries the provider
//! and recreates (adopts) it.

use super::super::adapters::assign;
use super::checkout::{restored_with, with_wallets};
use super::*;
use crate::order::PayFlags;
use crate::order_id_callback;

fn callback(it: &mut Restored, channel: u16, order: &str, name: &str) {
    let mut evidence = evidence_of(charge_no(order, 1), Success, 100);
    it.world.evidence(lost_callback(channel), evidence.clone());
    if let Evidence::Response { channel_ref, .. } = &mut evidence {
        *channel_ref = short(name);
    }
    it.world.evidence(order_id_callback(channel), evidence);
    it.assert_replicas_agree();
}

fn claim(it: &mut Restored, order: &str) -> Result<String, String> {
    it.world.command(AdminCommand::Claim { mch_id: mch(), out_trade_no: no(order) })
}

/// Whether the merchant can know of the order's charge, or `None` if no payment in memory has it.
fn is_reported(it: &Restored, channel: u16, order: &str) -> Option<bool> {
    let digest = order_digest(&mch(), &no(order));
    let entry = LostEntry { order: Some(digest), ..lost(charge_no(order, 1), false, 100) };
    it.world.engine.is_reported(channel, &entry)
}

fn names(it: &Restored, order: &str) -> Vec<String> {
    let names =
        it.world.engine.restore_window().order_id_candidates(order_digest(&mch(), &no(order)));
    names.map(|name| name.to_string()).collect()
}

fn wallets() -> Restored {
    let mut it = restored_with(&["wechatpay", "alipay"]);
    it.wait(100);
    it
}

#[test]
fn a_claim_adopts_a_paid_order_once_and_with_its_event() {
    let scan = format!("{}*1", "Q".repeat(25));
    for (order, flag) in
        [("a", PayFlags::ADOPTED), ("a*2", PayFlags::LINK), (&*scan, PayFlags::CODE)]
    {
        let mut it = wallets();
        it.world.feed(Input::Subscribe { waiter: Default::default(), gateway: 1 });
        it.has(1, charge_no(order, 1), Success, 100);
        callback(&mut it, 1, order, order);
        assert_eq!(names(&it, order), [order]);
        claim(&mut it, order).unwrap();
        it.wait(1);
        let view = it.world.view(order);
        assert_eq!((view.state, it.world.out.events.len()), (OrderState::Paid, 1), "{order}");
        assert!(it.world.engine.state.orders[view.sequence].flags.has(flag));
        assert_eq!([1, 2].map(|channel| is_reported(&it, channel, order)), [Some(true), None]);
        claim(&mut it, order).unwrap();
        it.world.assert_nothing_sent();
        assert_eq!(it.moved, []);
    }
}

#[test]
fn an_adoption_without_a_request_or_an_event_is_not_reported() {
    let mut it = wallets();
    for order in ["claimed", "asked"] {
        it.has(1, charge_no(order, 1), Success, 100);
        callback(&mut it, 1, order, order);
    }
    claim(&mut it, "claimed").unwrap();
    assert_eq!(it.reply_to(|world| world.send_query("asked")), PAID);
    assert_eq!(it.world.view("claimed").state, OrderState::Paid);
    let reported = ["claimed", "asked"].map(|order| is_reported(&it, 1, order));
    assert_eq!(reported, [Some(false), Some(true)]);
}

#[test]
fn a_lost_attempts_charge_is_unclaimed_if_the_attempt_in_the_backup_was_paid_too() {
    let mut world = with_wallets(&["alipay", "wechatpay"]);
    world.jump(RESTORABLE);
    world.pay_until_sent("a", 100);
    let mut it = Restored::held(world);
    it.world.command(RESUME).unwrap();
    for attempt in 1..=2 {
        it.has(attempt.into(), charge_no("a", attempt), Success, 100);
    }
    it.wait(100);
    assert_eq!(it.reply_to(|world| world.send_query("a")), PAID);
    let order = Some(order_digest(&mch(), &no("a")));
    let second = LostEntry { order, ..lost(charge_no("a", 2), false, 100) };
    assert_eq!(is_reported(&it, 1, "a"), Some(true));
    assert_ne!(it.world.engine.is_reported(2, &second), Some(true));
}

#[test]
fn a_claim_does_not_adopt_a_payment_that_is_in_the_history() {
    let mut it = wallets();
    it.has(1, charge_no("a", 1), Success, 100);
    callback(&mut it, 1, "a", "a");
    assert_eq!(it.reply_to(|world| world.send_query("a")), PAID);
    it.world.evict();
    claim(&mut it, "a").unwrap();
    it.world.assert_nothing_sent();
}

#[test]
fn the_probes_verdict_decides_a_claim() {
    let mut it = restored_with(&["wechatpay", "unionpay"]);
    it.wait(100);
    callback(&mut it, 2, "unqueryable", "unqueryable");
    callback(&mut it, 1, "foreign", "foreign");
    it.finish(2, vec![]);
    for order in ["unqueryable", "foreign", "unlisted"] {
        claim(&mut it, order).unwrap();
    }
    it.wait(5);
    assert_eq!(it.world.view("unqueryable").state, OrderState::Manual);
    assert_eq!(is_reported(&it, 1, "foreign"), None, "the provider denies the callback");
    claim(&mut it, "foreign").unwrap();
    assert!(it.world.out.sends.is_empty() && it.moved.is_empty());
}

#[test]
fn claims_wait_for_the_resume_and_leave_capacity_for_merchants() {
    let mut it = Restored::held(World::new());
    let orders = ["a", "b", "c", "d", "e"];
    orders.iter().for_each(|order| callback(&mut it, 1, order, order));
    assert!(claim(&mut it, "a").is_err());
    it.world.command(RESUME).unwrap();
    assert_eq!(orders.map(|order| claim(&mut it, order).is_ok()), [true, true, true, true, false]);
}

#[test]
fn names_and_dismissals_are_bounded_and_replicated() {
    let mut it = restored_with(&["wechatpay"]);
    for name in ["1", "1", "2", "3", "4", "5"] {
        callback(&mut it, 1, "a", name);
    }
    assert_eq!(names(&it, "a").len(), 4);
    let id = charge_no("a", 1);
    it.world.command(AdminCommand::DismissCharge { channel: 1, id: id.into() }).unwrap();
    assert_eq!(it.world.engine.restore_window().dismissed().count(), 1);
    assert!(it.world.engine.lists_charge(1, id), "it still guards its order");
    it.assert_replicas_agree();
}

#[test]
fn a_charge_with_its_listed_reversal_is_undone() {
    let mut it = wallets();
    let charges = ["a", "b"].map(|order| lost(charge_no(order, 1), false, 100));
    it.import(1, charges.to_vec()).unwrap();
    let undone = |it: &Restored| {
        let window = it.world.engine.restore_window();
        window.all_charges().filter(|(_, entry)| window.is_undone(entry)).count()
    };
    it.import(1, vec![lost(refund_id("r"), true, 100)]).unwrap();
    assert_eq!(undone(&it), 0);
    it.import(1, vec![lost(own_id(FollowUpKind::Reversal), true, 100)]).unwrap();
    assert_eq!(undone(&it), 1);
}

/// The merchant has only the default account, and the bill has its charge at a sub-merchant.
fn without_its_sub_merchant() -> Restored {
    let mut world = world_with(vec![wallet(1, &wechatpay::ORDER.contract)]);
    assign(&mut world, true, "wechatpay", "").unwrap();
    assign(&mut world, false, "wechatpay", "1").unwrap();
    let mut it = Restored::resumed(world);
    it.finish(1, vec![LostEntry { account: "1/2".into(), ..lost(charge_no("a", 1), false, 100) }]);
    it
}

#[test]
fn a_claim_waits_for_the_sub_merchant_that_the_bill_names() {
    let mut it = without_its_sub_merchant();
    claim(&mut it, "a").unwrap();
    it.wait(5);
    assert_eq!(is_reported(&it, 1, "a"), None);
    assign(&mut it.world, true, "wechatpay", "1/2/wx01").unwrap();
    it.has(1, charge_no("a", 1), Success, 100);
    claim(&mut it, "a").unwrap();
    it.wait(5);
    assert_eq!(it.world.view("a").state, OrderState::Paid);
}

#[test]
fn a_retry_is_not_charged_while_its_sub_merchant_is_unassigned() {
    let mut it = without_its_sub_merchant();
    assert_eq!((it.reply_to(|world| world.pay("a", 100)), it.moved), (MANUAL, vec![]));
}

#[test]
fn a_failed_attempt_accounts_for_its_charge_once_that_is_refunded() {
    let mut world = World::new();
    let order = Some(order_digest(&mch(), &no("a")));
    let send = world.pay_until_sent("a", 100);
    let entry = LostEntry { order, ..lost(send.request.charge_no, false, 100) };
    world.respond_as(send.operation, &send, ChannelStatus::Declined, 1);
    assert_eq!(world.engine.is_reported(send.channel, &entry), None);
    world.respond(&send, Success);
    let refund = world.sent(Operation::FollowUp);
    world.respond(&refund, Success);
    assert_eq!(world.engine.is_reported(send.channel, &entry), Some(true));
}

#[test]
fn a_full_list_takes_corrections_and_removals_but_no_new_charge() {
    let mut it = Restored::wallets();
    let batch = |order: &str, amount: i64| vec![lost(charge_no(order, 1), false, amount)];
    it.import(1, batch("a", 100)).unwrap();
    let engine = &mut it.world.engine;
    engine.state.set_lost_count(1, crate::LOST_MAX);
    for (order, amount, fits) in [("a", 90, true), ("a", 0, true), ("b", 0, true), ("b", 1, false)]
    {
        assert_eq!(engine.entry_steps(1, batch(order, amount)).is_ok(), fits, "{order} {amount}");
    }
}
