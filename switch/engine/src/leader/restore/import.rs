//! Validates the list of lost charges and refunds that operators import after a restore. An entry
//! (row) that could never match a payment must not count as imported. An *adopted* payment is one
//! that was recreated from a lost charge.

use super::commands::ordinal_of;
use crate::order::AttemptState;
use crate::state::restore::{Digest, LostEntry, are_twins};
use crate::{Engine, RejectKind, Rejection, RestoreStep, is_account};
use protocol::code::{Method, OrderState};
use protocol::id::MchId;
use protocol::money::Amount;

/// The most entries in one import command.
pub const IMPORT_BATCH_MAX: usize = 1_000;
/// The most entries of one channel. Callbacks may fill half of them.
pub const LOST_MAX: usize = 1 << 20;

impl Engine {
    /// Validates a batch of entries, and returns the restore steps that record them.
    pub(crate) fn entry_steps(
        &self,
        channel: u16,
        mut entries: Vec<LostEntry>,
    ) -> Result<Vec<RestoreStep>, Rejection> {
        self.check_import(channel)?;
        let window = &self.state.restore;
        let mut replaced = Vec::new();
        for entry in &mut entries {
            entry.order = self
                .check_entry(channel, entry)
                .map_err(|why| RejectKind::Invalid.because(format!("{}: {why}", entry.id)))?;
            // The order is part of an entry's key, so correcting it must remove the old entry.
            let earlier = window.guard_orders(channel, entry).map(Some);
            let removal = |order| LostEntry { order, amount: 0, ..LostEntry::clone(entry) };
            replaced.extend(earlier.filter(|order| *order != entry.order).map(removal));
        }
        let is_new =
            |it: &&LostEntry| it.amount > 0 && !window.lost.contains_key(&it.key(channel, 0));
        if entries.iter().filter(is_new).count() > LOST_MAX.saturating_sub(window.count_at(channel))
        {
            return Err(RejectKind::Invalid.because(format!(
                "channel {channel} is limited to {LOST_MAX} entries \
                 (docs/reference/restore-window.md#longer-lists)"
            )));
        }
        // Each removal comes first, because it also removes an entry of that ID without an order.
        Ok(replaced.into_iter().chain(entries).map(|it| RestoreStep::Lost(it.into())).collect())
    }

    /// Checks that a list can be imported for this channel.
    ///
    /// # Errors
    /// There was no restore, or there is no such channel.
    pub fn check_import(&self, channel: u16) -> Result<(), Rejection> {
        self.state.restore.since_ms().ok_or_else(|| {
            RejectKind::NotRestored.because("this cluster was not restored with a hold")
        })?;
        if !self.is_configured(channel) && !self.state.restore.is_open(channel) {
            return Err(RejectKind::NoChannel.because(format!("there is no channel {channel}")));
        }
        Ok(())
    }

    /// Validates an entry, and returns its order's digest if that is known.
    ///
    /// # Errors
    /// The entry is invalid in itself.
    pub fn check_entry(
        &self,
        channel: u16,
        entry: &LostEntry,
    ) -> Result<Option<Digest>, &'static str> {
        let id = entry.id.as_bytes();
        if !(0..=Amount::MAX).contains(&entry.amount) || !is_account(entry.account.as_bytes()) {
            return Err("invalid amount or account");
        }
        if entry.amount > 0 && !self.could_charge_in(channel, entry.currency) {
            return Err("currency: expected an ISO 4217 code that the channel takes, such as CNY");
        }
        if self.cards(channel).is_some() {
            return match entry.id.as_str() {
                "" => Err("the ID is empty"),
                // Different rows would replace each other.
                id if id.contains("E+") && entry.amount > 0 => {
                    Err("a spreadsheet has rounded the ID: format its column as text")
                }
                _ => Ok(entry.order),
            };
        }
        let is_ours = match entry.is_refund {
            true => {
                // After the order's 26-character digest come the kind (refund, reversal or refund
                // of a late charge) and a 2-character number, or `R` and a 5-character hash.
                matches!(id.get(26..), Some([b'R' | b'V' | b'X', _, _] | [b'R', _, _, _, _, _]))
                    && !id.iter().any(u8::is_ascii_lowercase)
            }
            false => ordinal_of(id).is_some(),
        };
        match self.order_of_id(channel, id).filter(|_| is_ours) {
            None => Err("the ID is not in payswitch's format for this kind of entry"),
            order if entry.order.is_some() && entry.order != order => {
                Err("the ID belongs to another order")
            }
            order => Ok(order),
        }
    }

    /// The order of a wallet's charge that the list has with another amount.
    pub fn order_with_other_amount(&self, channel: u16, entry: &LostEntry) -> Option<Digest> {
        let order = self.order_of_id(channel, entry.id.as_bytes())?;
        let differs = |it: &LostEntry| {
            let is_twin = are_twins(it.id.as_str(), it.source(), entry.source());
            it.id == entry.id && it.amount != entry.amount && !is_twin
        };
        self.restore_window().charges(order).any(|(_, it)| differs(it)).then_some(order)
    }

    /// Compares a charge with its order's adopted payment, if that is in memory.
    ///
    /// # Errors
    /// The amounts differ. An import changes no payment, so it must not pass for a correction.
    pub fn check_adopted_amount(&self, order: Digest, amount: i64) -> Result<(), Rejection> {
        let adopted = self.view_by_digest(&order).filter(|it| self.is_adopted(it.sequence));
        let Some(view) = adopted.filter(|it| !self.has_amount(it.sequence, amount)) else {
            return Ok(());
        };
        let payment = &self.state.orders[view.sequence];
        let advice = match payment.state {
            OrderState::Paid => "Correct the row's amount or order",
            OrderState::Manual => "Correct the row, or first decide the payment with --amount",
            _ => return Ok(()),
        };
        let adopted = payment.currency.display(payment.effective_amount());
        Err(RejectKind::Invalid
            .because(format!("amount: its order was adopted with {adopted}. {advice}")))
    }

    /// Whether a payment was requested, captured or decided with this amount.
    pub(super) fn has_amount(&self, sequence: u64, amount: i64) -> bool {
        let payment = &self.state.orders[sequence];
        payment.amount == amount || payment.effective_amount() == amount
    }

    /// Whether a card row of this amount is the payment's own charge. An adopted payment has taken
    /// its amount from the row, so only the operators' decision confirms it.
    pub(super) fn explains_charge(&self, sequence: u64, amount: i64) -> bool {
        if !self.is_adopted(sequence) {
            return self.has_amount(sequence, amount);
        }
        let payment = &self.state.orders[sequence];
        payment.attempt.state == AttemptState::Succeeded && payment.effective_amount() == amount
    }

    /// Whether an order has several listed charges. A payment explains only one: any other row is
    /// mistyped, or is a double charge.
    pub(super) fn has_several_charges(&self, channel: u16, order: Digest) -> bool {
        self.restore_window().charges(order).filter(|(at, _)| *at == channel).nth(1).is_some()
    }

    /// Whether this is a card channel, whose entries staff must match to accounts and orders.
    pub fn is_card_channel(&self, channel: u16) -> bool {
        self.cards(channel).is_some()
    }

    /// A card channel's configured terminals, and this shard's accounts there.
    pub fn card_accounts(&self, channel: u16) -> Vec<String> {
        let terminals = self.cards(channel).into_iter().flat_map(|it| &it.terminals);
        let merchants = 0..self.state.merchants.entries().len() as u32;
        let accounts =
            merchants.flat_map(|index| self.possible_accounts(index, channel)).map(|it| &**it);
        terminals.map(|it| it.trim_end_matches('*')).chain(accounts).map(str::to_owned).collect()
    }

    /// Checks a card entry's order in its merchant's shard, with that payment in memory. An entry
    /// whose payment the log lacks is returned as a [guard](LostEntry::make_guard), which also
    /// matches the merchant's other payments in case its order ID is mistyped. `has_charge` means
    /// that the same batch has a charge of the order.
    ///
    /// # Errors
    /// The entry could never match.
    pub fn check_card_order(
        &self,
        mch_id: &MchId,
        mut entry: LostEntry,
        has_charge: bool,
    ) -> Result<LostEntry, Rejection> {
        let rejected = |kind: RejectKind, why: &str| {
            kind.because(format!("{why}. Correct mch and out_trade_no, or empty both"))
        };
        let merchant = self.state.merchants.find(mch_id);
        let merchant =
            merchant.ok_or_else(|| rejected(RejectKind::NoMerchant, "mch: no such merchant"))?;
        let Some(order) = entry.order else { return Ok(entry) };
        let logged = self.view_by_digest(&order).filter(|it| it.method == Method::Card);
        let mut channels = self.config.channels.iter().filter(|it| it.cards().is_some());
        if logged.is_none()
            && !channels.any(|it| self.possible_accounts(merchant, it.id).next().is_some())
        {
            return Err(rejected(RejectKind::NoMerchant, "mch: the merchant has no card account"));
        }
        let is_listed = has_charge || self.restore_window().charges(order).next().is_some();
        if entry.is_refund && logged.is_none() && !is_listed {
            let why = "out_trade_no: neither the log nor the list has this card payment";
            return Err(rejected(RejectKind::NoPayment, why));
        }
        if !entry.is_refund {
            self.check_adopted_amount(order, entry.amount)?;
        }
        entry.account = "".into();
        // A guard stays a guard when its row is imported again. The payment may have been adopted
        // from that same row, so it is no proof that the row is right.
        let is_guard = self.restore_window().charges(order).any(|(_, it)| !it.account.is_empty());
        let is_unproven = |sequence| is_guard || !self.has_amount(sequence, entry.amount);
        if logged.is_none_or(|it| !entry.is_refund && is_unproven(it.sequence)) {
            entry.make_guard(mch_id);
        }
        Ok(entry)
    }

    /// Returns a merchant's [guards](LostEntry::make_guard) that no payment explains, optionally
    /// only those of one amount.
    pub(super) fn unclaimed_guards(
        &self,
        merchant: u32,
        channel: u16,
        is_refund: bool,
        amount: Option<i64>,
    ) -> impl Iterator<Item = &LostEntry> {
        let mch_id = self.state.merchants.at(merchant).merchant.mch_id;
        self.restore_window().guards(mch_id, channel, is_refund, amount).filter(move |entry| {
            let order = entry.order.unwrap_or_default();
            if !is_refund && self.has_several_charges(channel, order) {
                return true;
            }
            let confirmed = self.state.restore.claimed.get(&order);
            !confirmed.is_some_and(|it| is_refund || *it == entry.amount)
                && !self.view_by_digest(&order).is_some_and(|it| {
                    it.method == Method::Card
                        && (is_refund || self.explains_charge(it.sequence, entry.amount))
                })
        })
    }
}
