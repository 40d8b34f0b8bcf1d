//! Tests of the lists of charges that operators import from providers after a restore: with typing
//! errors, of several accounts, and huge. A channel's restore window (its search for lost payments)
//! can finish only when the lists span the lost time for every account.

use super::*;
use crate::merchant::Merchant;
use crate::{CheckpointProgress, IMPORT_BATCH_MAX, ListPeriod};
use protocol::id::MchId;

const HOUR: u64 = 3_600 * SECOND;

/// Imports periods for a channel with the accounts A and B, and finishes it.
fn finish_with(it: &mut Restored, periods: &[(&str, u64, u64)]) -> Result<String, String> {
    let period = |&(account, from_ms, to_ms): &(&str, u64, u64)| ListPeriod {
        provider: "wechatpay".into(),
        account: account.into(),
        from_ms,
        to_ms,
    };
    let mut import = full_import(1, vec![]);
    if let AdminCommand::ImportLost { periods: own, accounts, .. } = &mut import {
        (*own, *accounts) = (periods.iter().map(period).collect(), vec!["A".into(), "B".into()]);
    }
    it.world.command(import)?;
    it.assert_replicas_agree();
    it.world.command(AdminCommand::FinishRestore { channel: 1 })
}

fn at_unionpay() -> (Restored, u64, u64) {
    let config = config(vec![wallet(1, &unionpay::BARCODE.contract)]);
    let it = Restored::resumed(World::with(config));
    let end = it.world.engine.restore_window().since_ms().unwrap();
    (it, START_WALL / 1000, end)
}

#[test]
fn a_window_ends_only_with_a_list_of_every_account() {
    let (mut it, start, end) = at_unionpay();
    for (periods, missing) in [
        (vec![("other", start, end)], "for accounts A, B:"),
        (vec![("A", start, end)], "for account B:"),
        (vec![("B", start + 1, end)], "for account B:"),
        (vec![("B", start, end - 1)], "for account B:"),
    ] {
        let error = finish_with(&mut it, &periods).unwrap_err();
        assert!(error.contains(missing), "{periods:?}: {error}");
        it.world.hand_over(false);
    }
    finish_with(&mut it, &[("B", end - 1, end)]).unwrap();
}

#[test]
fn a_period_without_an_account_counts_for_all() {
    let (mut it, start, end) = at_unionpay();
    finish_with(&mut it, &[("A", start, end), ("B", start, start + 5), ("", start + 5, end)])
        .unwrap();
}

#[test]
fn a_second_restore_needs_every_account_again() {
    let (mut it, start, _) = at_unionpay();
    finish_with(&mut it, &[("A", start, u64::MAX)]).unwrap_err();
    let mut it = Restored::resumed(it.world);
    let error = finish_with(&mut it, &[("B", start, u64::MAX)]).unwrap_err();
    assert!(error.contains("for account A:"), "{error}");
}

fn purchase(order: &'static str, amount: i64) -> impl FnOnce(&mut World) -> u64 {
    purchase_of(mch(), order, amount)
}

fn purchase_of(mch_id: MchId, order: &'static str, amount: i64) -> impl FnOnce(&mut World) -> u64 {
    move |world| {
        let content = &content("tok_1", "", &[]);
        let mut pay = PayInput { method: Method::Card, content, ..world.pay_input(order, amount) };
        // An undelivered event would keep the payment in memory.
        pay.notify = false;
        (pay.origin.mch_id, pay.digest) = (mch_id, order_digest(&mch_id, &no(order)));
        world.feed(Input::Pay(pay));
        pay.origin.waiter.correlation
    }
}

fn card_world() -> World {
    cards::world_with(vec![cards::host(1, CardRefunds::Advice)])
}

/// Returns an entry that names its order, as the admin API prepares it.
fn entry_for(
    it: &Restored,
    order: &str,
    is_refund: bool,
    amount: i64,
) -> Result<LostEntry, String> {
    let order = Some(order_digest(&mch(), &no(order)));
    let entry = LostEntry { order, ..lost(short("rrn"), is_refund, amount) };
    it.world.engine.check_card_order(&mch(), entry, false).map_err(|why| why.message)
}

#[test]
fn an_unclaimed_card_charge_guards_its_merchants_amount() {
    let (mut world, other) = (card_world(), MchId::parse(b"other").unwrap());
    world.put_merchant(Merchant { mch_id: other, ..merchant() });
    world.run_until_idle();
    let mut it = Restored::resumed(world);
    it.finish(1, vec![entry_for(&it, "456", false, 100).unwrap()]);
    it.world.advance(2 * HOUR);
    assert_eq!(it.reply_to(|world| world.close("000456")), UNAVAILABLE);
    assert_eq!(
        [it.reply_to(purchase("000456", 100)), it.reply_to(purchase("b", 99))],
        [MANUAL, PAID]
    );
    assert_eq!(it.reply_to(purchase_of(other, "c", 100)), PAID);
    // The corrected row replaces the wrong one.
    it.import(1, vec![entry_for(&it, "000456", false, 100).unwrap()]).unwrap();
    assert_eq!(it.world.engine.restore_window().lost_count(), 1);
    assert_eq!(it.reply_to(purchase("d", 100)), PAID);
    assert_eq!(it.reply_to(|world| world.close("e")), CLOSED);
}

#[test]
fn a_claimed_card_charge_guards_nothing_even_after_its_payment_has_left_memory() {
    let mut it = Restored::resumed(card_world());
    it.finish(1, vec![entry_for(&it, "a", false, 100).unwrap()]);
    it.world.advance(2 * HOUR);
    assert_eq!(it.reply_to(purchase("a", 100)), MANUAL);
    it.world.decide(None, true, "ben");
    it.wait(600);
    it.world.evict();
    assert!(it.world.engine.order_view(&mch(), &no("a")).is_none(), "it is still in memory");
    assert_eq!(it.reply_to(purchase("b", 100)), PAID);
}

#[test]
fn a_guard_ends_with_the_lost_orders_and_does_not_return_with_the_next_restore() {
    let mut it = Restored::resumed(card_world());
    it.finish(1, vec![entry_for(&it, "456", false, 100).unwrap()]);
    it.world.advance(200 * HOUR);
    assert_eq!(it.reply_to(purchase("a", 100)), PAID);
    let mut it = Restored::resumed(it.world);
    it.finish(1, vec![]);
    it.world.advance(2 * HOUR);
    assert_eq!(
        [it.reply_to(purchase("b", 100)), it.reply_to(purchase("456", 100))],
        [PAID, MANUAL]
    );
}

#[test]
fn a_card_charge_in_a_mistyped_currency_still_matches() {
    let mut it = Restored::resumed(card_world());
    let currency = protocol::money::Currency::new(*b"USD").unwrap();
    it.finish(1, vec![LostEntry { currency, ..lost(short("rrn"), false, 100) }]);
    it.world.advance(2 * HOUR);
    assert_eq!(it.reply_to(purchase("a", 100)), MANUAL);
}

#[test]
fn a_card_refund_is_manual_while_its_payment_has_an_unmatched_entry() {
    for (listed, later) in [(25, RefundState::Manual), (2_500, RefundState::Success)] {
        let mut world = card_world();
        world.jump(RESTORABLE);
        let mut it = Restored { world, ledger: BTreeMap::new(), moved: Vec::new() };
        assert_eq!(it.reply_to(purchase("a", 9_000)), PAID);
        let mut it = Restored::resumed(it.world);
        assert!(entry_for(&it, "b", true, listed).unwrap_err().contains("neither the log nor"));
        it.finish(1, vec![entry_for(&it, "a", true, listed).unwrap()]);
        it.world.advance(2 * HOUR);
        assert_eq!(it.refund(|world| world.refund("a", "lost", 2_500)).1, RefundState::Manual);
        assert_eq!(it.moved, []);
        it.world.decide(Some("lost"), true, "ben");
        assert_eq!(it.refund(|world| world.refund("a", "new", 700)).1, later, "{listed}");
    }
}

#[test]
fn a_card_refund_whose_charge_has_the_same_wrong_order_guards_its_merchants_amount() {
    let mut world = card_world();
    world.jump(RESTORABLE);
    let mut it = Restored { world, ledger: BTreeMap::new(), moved: Vec::new() };
    assert_eq!(it.reply_to(purchase("000123", 9_000)), PAID);
    let mut it = Restored::resumed(it.world);
    it.import(1, vec![entry_for(&it, "123", false, 9_000).unwrap()]).unwrap();
    it.finish(1, vec![entry_for(&it, "123", true, 2_500).unwrap()]);
    it.world.advance(2 * HOUR);
    assert_eq!(it.refund(|world| world.refund("000123", "lost", 2_500)).1, RefundState::Manual);
    assert_eq!(it.moved, []);
    assert_eq!(it.refund(|world| world.refund("000123", "new", 700)).1, RefundState::Success);
}

#[test]
fn an_account_that_becomes_known_later_has_no_list_yet() {
    let (mut it, start, end) = at_unionpay();
    finish_with(&mut it, &[("A", start, end), ("B", start, end - 1)]).unwrap_err();
    let window = it.world.engine.restore_window();
    assert_eq!(
        ["B", "C"].map(|account| window.covered_ms(1, account)),
        [Some(end - 1), Some(start)]
    );
}

#[test]
fn a_list_holds_more_than_65_536_entries_and_is_checkpointed_in_slices() {
    let mut it = Restored::wallets();
    let charge = |order: usize| lost(charge_no(&order.to_string(), 1), false, 100);
    let all: Vec<_> = (0..65_537).map(charge).collect();
    for batch in all.chunks(IMPORT_BATCH_MAX) {
        it.import(1, batch.to_vec()).unwrap();
    }
    it.finish(1, vec![]);
    it.finish(2, vec![charge(0)]);
    let (hash, mut chunks, mut slices) = (it.world.engine.state_hash(), Vec::new(), 0);
    it.world.engine.begin_checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    it.import(2, vec![charge(1)]).unwrap();
    while it.world.engine.checkpoint_slice(1_000, &mut |it| chunks.push(it.to_vec()))
        == CheckpointProgress::More
    {
        slices += 1;
    }
    let restored = Engine::restore(it.world.config.clone(), chunks).unwrap();
    assert_eq!((restored.state_hash(), restored.restore_window().lost_count()), (hash, 65_538));
    assert!(slices > 50, "{slices}");
}

#[test]
fn a_second_card_charge_under_one_order_guards_its_amount_and_is_unclaimed() {
    let mut it = Restored::resumed(card_world());
    let first = entry_for(&it, "a", false, 100).unwrap();
    let second = LostEntry { id: short("of-b"), ..first.clone() };
    it.finish(1, vec![first, second.clone()]);
    it.world.advance(2 * HOUR);
    assert_eq!([it.reply_to(purchase("a", 100)), it.reply_to(purchase("b", 100))], [MANUAL; 2]);
    assert_eq!(it.world.engine.is_reported(1, &second), None);
    it.import(1, vec![LostEntry { id: second.id, ..entry_for(&it, "b", false, 100).unwrap() }])
        .unwrap();
    it.world.decide(None, true, "ben");
    it.world.run_until_idle();
    assert_eq!(it.reply_to(purchase("c", 100)), PAID);
}

#[test]
fn a_card_charge_under_an_order_of_another_amount_is_unclaimed() {
    let mut it = Restored::resumed(card_world());
    it.finish(1, vec![]);
    it.world.advance(2 * HOUR);
    assert_eq!(it.reply_to(purchase("a", 100)), PAID);
    let entries = [100, 250].map(|amount| entry_for(&it, "a", false, amount).unwrap());
    assert_eq!(entries.map(|entry| it.world.engine.is_reported(1, &entry)), [Some(true), None]);
}

#[test]
fn a_charge_that_is_listed_in_major_units_makes_its_retry_manual() {
    let mut it = Restored::resumed(card_world());
    it.finish(1, vec![entry_for(&it, "a", false, 34).unwrap()]);
    it.world.advance(2 * HOUR);
    assert_eq!(it.reply_to(purchase("a", 3_400)), MANUAL);
    assert!(entry_for(&it, "a", false, 3_400).unwrap_err().contains("first decide"));
    it.world.decide_as(
        None,
        crate::input::Ruling::Moved(protocol::money::Amount::new(3_400)),
        "ben",
    );
    it.world.run_until_idle();
    assert_eq!(it.reply_to(purchase("a", 3_400)), PAID);
    assert_eq!(it.reply_to(purchase("a", 99)).0, Code::IdempotencyConflict);
    assert!(entry_for(&it, "a", false, 99).unwrap_err().contains("adopted with 34.00 CNY"));
    it.import(1, vec![entry_for(&it, "a", false, 3_400).unwrap()]).unwrap();
    assert_eq!(it.moved, []);
}

#[test]
fn a_card_charge_that_operators_deny_stays_unclaimed_and_guards_its_amount() {
    let mut it = Restored::resumed(card_world());
    let entry = entry_for(&it, "a", false, 100).unwrap();
    it.finish(1, vec![entry.clone()]);
    it.world.advance(2 * HOUR);
    assert_eq!(it.reply_to(purchase("a", 250)), MANUAL);
    // The same row proves nothing by matching the payment that it has created.
    it.import(1, vec![entry_for(&it, "a", false, 100).unwrap()]).unwrap();
    it.world.decide(None, false, "ben");
    it.wait(600);
    assert_eq!(it.world.engine.is_reported(1, &entry), None);
    it.assert_replicas_agree();
    it.world.evict();
    assert_eq!((it.reply_to(purchase("b", 100)), it.moved), (MANUAL, vec![]));
}
