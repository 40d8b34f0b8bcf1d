//! Tests of order IDs that are closed while a restore's lost offers are payable. Each gets a
//! tombstone, and later its marker (docs/internals/state-machine.md, C10).

use super::*;
use crate::record::{Record, TombstonePut};

const DAY: u64 = 86_400 * SECOND;

impl Restored {
    /// Closes the order ID "a" in the restore window.
    fn with_tombstone() -> Self {
        let mut it = Self::wallets();
        assert_eq!(it.reply_to(|world| world.close("a")), CLOSED);
        it
    }

    /// Lets days pass, with a few sweeps on each.
    fn wait_days(&mut self, days: u64) {
        for _ in 0..days {
            self.world.jump(self.world.now.mono_us + DAY);
            self.wait(11);
        }
    }

    fn finish_all(&mut self) {
        (1..=2).for_each(|channel| self.finish(channel, vec![]));
    }

    fn markers(&self) -> u64 {
        self.world.engine.stats().markers
    }

    fn assert_stays_closed(&mut self) {
        self.wait_days(40);
        self.world.evict();
        assert_eq!(self.reply_to(|world| world.pay("a", 100)), CLOSED);
        assert_eq!((self.markers(), &self.moved), (1, &vec![]));
    }
}

#[test]
fn a_tombstone_gets_its_marker_once_no_lost_offer_can_be_paid() {
    let mut it = Restored::with_tombstone();
    it.finish_all();
    it.wait_days(6);
    let blocks = it.world.log.len();
    assert_eq!(it.reply_to(|world| world.pay("a", 100)), CLOSED);
    assert_eq!(it.reply_to(|world| world.close("a")), CLOSED);
    assert_eq!((it.markers(), it.world.log.len()), (0, blocks));
    it.wait_days(2);
    assert_eq!((it.markers(), it.world.engine.next_due()), (1, None));
    it.assert_stays_closed();
}

#[test]
fn a_later_leader_writes_the_markers_even_after_days_without_one() {
    let mut it = Restored::with_tombstone();
    it.finish_all();
    it.world.jump(it.world.now.mono_us + 14 * DAY);
    // This leader's proposal is lost.
    it.world.feed(Input::Tick);
    it.world.hand_over(false);
    it.world.crash_at(it.world.log.len());
    it.assert_stays_closed();
}

#[test]
fn a_tombstone_is_renewed_until_the_list_has_come_and_its_charge_is_refunded() {
    let mut it = Restored::with_tombstone();
    assert_eq!(it.reply_to(|world| world.close("paid")), CLOSED);
    it.has(2, charge_no("paid", 1), Success, 100);
    it.wait_days(70);
    assert_eq!(it.markers(), 0);
    it.finish(1, vec![]);
    it.finish(2, vec![lost(charge_no("paid", 1), false, 100)]);
    it.wait(20);
    assert_eq!((it.world.view("paid").state, it.moved.drain(..).count()), (OrderState::Closed, 1));
    it.assert_stays_closed();
}

#[test]
fn no_marker_hides_a_listed_charge_whose_provider_is_silent() {
    let mut it = Restored::with_tombstone();
    it.has(2, charge_no("a", 1), Unavailable, 0);
    it.finish(1, vec![]);
    it.finish(2, vec![lost(charge_no("a", 1), false, 100)]);
    it.wait_days(40);
    it.has(2, charge_no("a", 1), Success, 100);
    it.wait(20);
    assert_eq!((it.markers(), it.moved), (0, vec![own_id(FollowUpKind::Reversal)]));
}

/// Version 0.9.0 let a tombstone end with the lost offers, or after ten minutes.
#[test]
fn an_older_leaders_tombstone_is_renewed_and_gets_its_marker() {
    let mut it = Restored::wallets();
    let now_ms = it.world.now.wall_us / 1000;
    let (signed_ms, until_ms) = (now_ms, now_ms + 600_000);
    let put = TombstonePut { mch_id: mch(), out_trade_no: no("a"), signed_ms, until_ms };
    let mut block = Vec::new();
    Record::Tombstone(put).append(it.world.now.wall_us, &mut block);
    it.world.log.push(block);
    it.world.crash_at(it.world.log.len());
    it.wait(1);
    it.finish_all();
    it.assert_stays_closed();
}

#[test]
fn a_close_writes_its_marker_at_once_if_no_lost_offer_is_payable() {
    let mut without_offers = Restored::resumed(world_with(vec![provider(1)]));
    let mut late = Restored::wallets();
    late.wait_days(8);
    for it in [&mut without_offers, &mut late] {
        assert_eq!((it.reply_to(|world| world.close("a")), it.markers()), (CLOSED, 1));
    }
}

#[test]
fn a_second_restore_keeps_the_tombstones_that_await_their_markers() {
    let mut it = Restored::with_tombstone();
    assert_eq!(it.reply_to(|world| world.close("paid")), CLOSED);
    let mut it = Restored::resumed(it.world);
    it.has(2, charge_no("paid", 1), Success, 100);
    it.finish(1, vec![]);
    it.finish(2, vec![lost(charge_no("paid", 1), false, 100)]);
    it.wait(20);
    assert_eq!((it.world.view("paid").state, it.moved.drain(..).count()), (OrderState::Closed, 1));
    it.assert_stays_closed();
}

#[test]
fn a_lost_offer_is_refunded_although_its_account_was_lost_too() {
    let mut it =
        Restored::resumed(World::with(config(vec![wallet(1, &wechatpay::ORDER.contract)])));
    assert_eq!((it.reply_to(|world| world.close("a")), it.markers()), (CLOSED, 0));
    it.world.put_account(Some(mch()), "1900000109/19").unwrap();
    it.has(1, charge_no("a", 1), Success, 100);
    it.finish(1, vec![lost(charge_no("a", 1), false, 100)]);
    it.wait(20);
    assert_eq!((it.world.view("a").state, it.moved.len()), (OrderState::Closed, 1));
}

#[test]
fn a_close_writes_its_marker_at_once_if_no_tombstone_fits() {
    let mut it = Restored::wallets();
    let until_ms = (it.world.now.wall_us + 30 * DAY) / 1000;
    for nth in 0..16_384 {
        let out_trade_no = no(&format!("n{nth}"));
        let put = TombstonePut { mch_id: mch(), out_trade_no, signed_ms: 0, until_ms };
        let mut block = Vec::new();
        Record::Tombstone(put).append(it.world.now.wall_us, &mut block);
        it.world.log.push(block);
    }
    it.world.crash_at(it.world.log.len());
    assert_eq!((it.reply_to(|world| world.reverse("a")), it.markers()), (CLOSED, 1));
    assert_eq!((it.reply_to(|world| world.pay("a", 100)), it.moved), (CLOSED, vec![]));
}

#[test]
fn no_marker_hides_a_listed_try_of_a_closed_link() {
    let mut it = wallets_after(100);
    assert_eq!(it.reply_to(|world| world.close("a")), CLOSED);
    it.has(2, charge_no("a*1", 1), Success, 100);
    it.finish(1, vec![]);
    it.finish(2, vec![lost(charge_no("a*1", 1), false, 100)]);
    it.wait_days(40);
    assert_eq!(it.markers(), 0);
    first_try(&mut it, "a", CheckoutRole::Link);
    it.wait(20);
    assert_eq!((it.world.view("a*1").state, it.moved.len()), (OrderState::Closed, 1));
    assert_eq!(it.markers(), 1);
}
