//! The restore window: the time after a restore in which providers know more than the log
//! (docs/internals/state-machine.md, C23). From format level 9 on.
//!
//! Every shard records the window's opening. Shard 0 records all later steps and *the list* of
//! charges and refunds that the log may lack. Its state applies to all shards of a site. To *adopt*
//! a lost payment is to recreate it in the log; its listed charge is then *claimed*. A period is
//! *covered* if the log or an imported list has all of its transactions. *Twins* are different
//! charges with one ID, at different accounts.

use crate::collections::Pages;
use crate::leader::restore::commands::ordinal_of;
use crate::order::FollowUpKind;
use crate::parse_digest;
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::money::Currency;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) type Digest = [u8; 16];
/// An entry's order digest, channel, `is_refund` and ID, and an index among entries that share
/// those.
pub(crate) type LostKey = (Option<Digest>, u16, bool, ShortText, u32);

/// The merchant, channel, `is_refund`, amount, order and ID of a [guard](LostEntry::make_guard).
type GuardKey = (ShortText, u16, bool, i64, Digest, ShortText);

/// The `account` prefix of an entry that also matches by merchant and amount.
const GUARD: char = '@';
/// The most accounts that a message names.
const NAMED_MAX: usize = 10;

/// A charge or refund that a provider has made, and that the log may lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostEntry {
    /// The hash of merchant ID and order ID, if known. Acquirers do not know it.
    pub order: Option<Digest>,
    /// Whether this is a refund rather than a charge.
    pub is_refund: bool,
    /// Our ID at the provider; at a card channel, any unique text.
    pub id: ShortText,
    /// The amount in minor units, or 0 to remove the entry.
    pub amount: i64,
    /// Currency.
    pub currency: Currency,
    /// The prefix of the accounts concerned, or `@MERCHANT` after [`Self::make_guard`].
    pub account: Box<str>,
    /// The provider's transaction ID, which may be empty.
    pub reference: ShortText,
    /// Whether the entry comes from an import rather than a callback.
    pub is_imported: bool,
}

impl LostEntry {
    /// Makes the entry a *guard*, which also matches the merchant's other payments or refunds until
    /// its own order claims it. This is needed because people type a card entry's order ID, so it
    /// may be wrong.
    pub fn make_guard(&mut self, mch_id: &MchId) {
        self.account = format!("{GUARD}{mch_id}").into();
    }

    fn guard_key(&self, channel: u16) -> Option<GuardKey> {
        let mch_id = ShortText::new(self.account.strip_prefix(GUARD)?.as_bytes())?;
        Some((mch_id, channel, self.is_refund, self.amount, self.order?, self.id))
    }

    pub(crate) fn key(&self, channel: u16, index: u32) -> LostKey {
        (self.order, channel, self.is_refund, self.id, index)
    }

    /// Whether the two are different charges with one ID.
    pub fn is_twin_of(&self, other: &Self) -> bool {
        let is_charge =
            |it: &Self| !it.is_refund && it.order.is_some() && !it.account.starts_with(GUARD);
        self.id == other.id
            && is_charge(self)
            && is_charge(other)
            && are_twins(self.id.as_str(), self.source(), other.source())
    }

    pub(crate) fn source(&self) -> ChargeSource<'_> {
        ChargeSource { account: &self.account, reference: self.reference.as_str() }
    }
}

/// What a report knows of a charge besides its ID.
#[derive(Clone, Copy, Debug)]
pub struct ChargeSource<'a> {
    /// A prefix of the account; may be empty.
    pub account: &'a str,
    /// The provider's transaction ID; may be empty.
    pub reference: &'a str,
}

/// Whether two reports with one charge ID are about different charges. A provider keeps IDs unique
/// only within an account.
pub fn are_twins(id: &str, one: ChargeSource<'_>, other: ChargeSource<'_>) -> bool {
    let ChargeSource { account, reference } = one;
    let ChargeSource { account: other_account, reference: other_reference } = other;
    let differ = match reference.is_empty() || other_reference.is_empty() {
        true => !account.starts_with(other_account) && !other_account.starts_with(account),
        false => reference != other_reference && (account.is_empty() || account != other_account),
    };
    differ && ordinal_of(id.as_bytes()).is_some()
}

/// The open window of one channel.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChannelWindow {
    /// Whether the last batch of an import has arrived.
    pub(crate) is_imported: bool,
    /// Whether an old [`crate::RestoreStep::Release`] lets requests proceed without the list.
    pub(crate) is_released: bool,
    /// The Unix time up to which the log and imports are complete, even for unknown accounts.
    pub(crate) covered_ms: u64,
}

/// The state of the newest restore that opened a window, as all do after version 0.9.0.
#[derive(Clone, Debug, Default)]
pub struct RestoreWindow {
    pub(crate) since_ms: u64,
    /// `since_ms` of the earliest restore whose unfinished windows this one continues, or its own.
    /// It is 0 if that restore was below level 12.
    pub(crate) earliest_ms: u64,
    pub(crate) is_held: bool,
    /// When operators last imported or finished, Unix milliseconds.
    pub(crate) listed_at_ms: u64,
    /// Whether an earlier restore had no window, so that no list has its losses.
    pub(crate) follows_unlisted: bool,
    /// When the earliest loss of a restore without a window began, in Unix milliseconds, or 0 if
    /// unknown. It is stored in a checkpoint's head, because it can exist without any window.
    pub(crate) unlisted_from_ms: u64,
    /// Whether any lost log may have numbered refund IDs in sequence, instead of hashing them.
    pub(crate) has_sequential_refunds: bool,
    pub(crate) channels: BTreeMap<u16, ChannelWindow>,
    /// As [`ChannelWindow::covered_ms`], for the accounts of a channel. From level 10 on.
    pub(crate) accounts: BTreeMap<u16, Arc<BTreeMap<Box<str>, u64>>>,
    /// The list. It outlasts the windows, so that an unclaimed charge is never taken for absent. It
    /// is paged because each change clones this struct for the other shards.
    pub(crate) lost: Pages<LostKey, LostEntry>,
    /// Derived: the number of entries at each channel.
    counts: BTreeMap<u16, usize>,
    /// Derived: the [guarding](LostEntry::make_guard) entries.
    guards: Pages<GuardKey, ()>,
    /// Derived: the guarding entries' orders, by channel, kind and ID.
    guard_orders: Pages<(u16, bool, ShortText, Digest), ()>,
    /// The card orders that this shard has adopted, which may have left memory, with the amount
    /// that operators have confirmed, or 0. From level 10 on.
    pub(crate) claimed: Pages<Digest, i64>,
    /// What providers give as the order IDs of listed charges. Some are mere product names.
    pub(crate) order_id_candidates: Pages<(Digest, ShortText), ()>,
    /// The listed charges that operators have dealt with, by channel and ID.
    pub(crate) dismissed: Pages<(u16, ShortText), ()>,
}

impl RestoreWindow {
    /// The time of the restore in Unix milliseconds, or `None` if there was none.
    #[inline]
    pub fn since_ms(&self) -> Option<u64> {
        (self.since_ms != 0).then_some(self.since_ms)
    }

    /// Whether no request may move money.
    pub fn is_held(&self) -> bool {
        self.is_held
    }

    /// The channels whose window is open, and whether each has a complete import.
    pub fn channels(&self) -> impl Iterator<Item = (u16, bool)> {
        self.channels.iter().map(|(channel, it)| {
            (*channel, it.is_imported && self.least_covered_ms(*channel) >= Some(self.since_ms))
        })
    }

    /// Whether an import has added entries to an open channel, but its last batch has not arrived.
    pub fn is_importing(&self, channel: u16) -> bool {
        self.channels.get(&channel).is_some_and(|it| !it.is_imported)
            && self.listed_at_ms > self.since_ms
            && self.lost.iter().any(|(key, it)| key.1 == channel && it.is_imported)
    }

    /// The number of listed charges and refunds.
    pub fn lost_count(&self) -> usize {
        self.lost.len()
    }

    /// The listed charges, with their channels.
    pub fn all_charges(&self) -> impl Iterator<Item = (u16, &LostEntry)> {
        self.lost.iter().filter(|(_, it)| !it.is_refund).map(|(key, it)| (key.1, it))
    }

    /// Whether the list shows that the lost log has cancelled and refunded a charge.
    pub fn is_undone(&self, charge: &LostEntry) -> bool {
        let id = charge.id.as_bytes();
        let Some((digest, attempt)) = parse_digest(id).zip(ordinal_of(id)) else { return false };
        let own = [FollowUpKind::Reversal, FollowUpKind::Orphan]
            .map(|kind| ShortText::from(kind.provider_id(&digest, kind.ordinal(0, 0, attempt))));
        self.entries(charge.order).any(|(_, it)| it.is_refund && own.contains(&it.id))
            && self.twins(charge).next().is_none()
    }

    /// The other listed charges with this one's ID.
    pub(crate) fn twins(&self, charge: &LostEntry) -> impl Iterator<Item = &LostEntry> {
        self.entries(charge.order).map(|(_, it)| it).filter(move |it| it.is_twin_of(charge))
    }

    /// The candidates for an order's ID.
    pub fn order_id_candidates(&self, order: Digest) -> impl Iterator<Item = OutTradeNo> {
        let own =
            self.order_id_candidates.iter_from((order, ShortText::EMPTY)).map(|(key, ())| key);
        own.take_while(move |it| it.0 == order)
            .filter_map(|(_, name)| OutTradeNo::parse(name.as_bytes()).ok())
    }

    /// The channels and IDs of the charges that operators have dismissed.
    pub fn dismissed(&self) -> impl Iterator<Item = (u16, ShortText)> {
        self.dismissed.iter().map(|(key, ())| *key)
    }

    pub(crate) fn is_open(&self, channel: u16) -> bool {
        self.channels.contains_key(&channel)
    }

    /// The entries of an order, or those without one, with their channels.
    pub(crate) fn entries(&self, order: Option<Digest>) -> impl Iterator<Item = (u16, &LostEntry)> {
        let rest = self.lost.iter_from((order, 0, false, ShortText::EMPTY, 0));
        rest.take_while(move |(key, _)| key.0 == order).map(|(key, entry)| (key.1, entry))
    }

    pub(crate) fn charges(&self, order: Digest) -> impl Iterator<Item = (u16, &LostEntry)> {
        self.entries(Some(order)).filter(|(_, entry)| !entry.is_refund)
    }

    pub(crate) fn count_at(&self, channel: u16) -> usize {
        self.counts.get(&channel).copied().unwrap_or_default()
    }

    /// Whether some entry can match by its amount.
    pub(crate) fn matches_amounts(&self) -> bool {
        !self.guards.is_empty() || self.entries(None).next().is_some()
    }

    /// A merchant's guarding charges or refunds at a channel: all, or those of one amount.
    pub(crate) fn guards(
        &self,
        mch_id: MchId,
        channel: u16,
        is_refund: bool,
        amount: Option<i64>,
    ) -> impl Iterator<Item = &LostEntry> {
        let mch_id = ShortText::truncated(mch_id.as_bytes()).unwrap_or_default();
        let first = (mch_id, channel, is_refund, amount.unwrap_or(0), [0; 16], ShortText::EMPTY);
        let keys = self.guards.iter_from(first).map(|(key, ())| *key).take_while(move |key| {
            (key.0, key.1, key.2) == (mch_id, channel, is_refund)
                && amount.is_none_or(|amount| key.3 == amount)
        });
        keys.filter_map(move |key| self.lost.get(&(Some(key.4), channel, is_refund, key.5, 0)))
    }

    /// The orders of the guarding entries with this one's kind and ID.
    pub(crate) fn guard_orders(
        &self,
        channel: u16,
        entry: &LostEntry,
    ) -> impl Iterator<Item = Digest> {
        let (is_refund, id) = (entry.is_refund, entry.id);
        let keys = self.guard_orders.iter_from((channel, is_refund, id, [0; 16]));
        keys.map(|(key, ())| *key)
            .take_while(move |key| (key.0, key.1, key.2) == (channel, is_refund, id))
            .map(|key| key.3)
    }

    /// Lists an entry. An imported one replaces those with its ID; one from a callback does not.
    pub(super) fn put(&mut self, channel: u16, entry: LostEntry, keeps_twins: bool) {
        if entry.is_imported {
            self.remove((None, channel, entry.is_refund, entry.id, 0));
            let earlier = (0..).map_while(|index| self.remove(entry.key(channel, index)));
            let (twins, replaced): (Vec<_>, Vec<_>) =
                earlier.partition(|it| keeps_twins && it.is_twin_of(&entry));
            if replaced.is_empty() && !twins.is_empty() && entry.amount > 0 {
                // Operators have not seen this charge yet.
                self.dismissed.remove(&(channel, entry.id));
            }
            for twin in twins {
                self.add(channel, twin);
            }
        } else if self.lost.contains_key(&entry.key(channel, 0)) {
            return;
        }
        if entry.amount > 0 {
            self.add(channel, entry);
        }
    }

    /// Adds an entry at its key's first free index, so a checkpoint need not store indexes.
    pub(crate) fn add(&mut self, channel: u16, entry: LostEntry) {
        let mut key = entry.key(channel, 0);
        while self.lost.contains_key(&key) {
            key.4 += 1;
        }
        if let Some(guard) = entry.guard_key(channel) {
            self.guards.insert(guard, ());
            self.guard_orders.insert((channel, entry.is_refund, entry.id, guard.4), ());
        }
        *self.counts.entry(channel).or_default() += 1;
        self.lost.insert(key, entry);
    }

    fn remove(&mut self, key: LostKey) -> Option<LostEntry> {
        let entry = self.lost.remove(&key)?;
        if let Some(guard) = entry.guard_key(key.1) {
            self.guards.remove(&guard);
            self.guard_orders.remove(&(key.1, entry.is_refund, entry.id, guard.4));
        }
        self.counts.entry(key.1).and_modify(|count| *count -= 1);
        Some(entry)
    }

    /// Keeps an earlier restore's card charges from matching new payments again.
    pub(super) fn stop_matching_by_amount(&mut self, includes_guards: bool) {
        let matches = |it: &LostEntry| {
            !it.is_refund
                && (it.order.is_none() || includes_guards && it.account.starts_with(GUARD))
        };
        for (key, entry) in self.lost.clone().iter().filter(|(_, it)| matches(it)) {
            self.remove(*key);
            if entry.order.is_some() {
                self.add(key.1, LostEntry { account: "".into(), ..entry.clone() });
            }
        }
    }

    /// The time up to which the log and the imports are complete for an account. An empty account
    /// stands for any that is not known yet.
    pub fn covered_ms(&self, channel: u16, account: &str) -> Option<u64> {
        let own = self.accounts.get(&channel).and_then(|it| it.get(account).copied());
        Some(self.channels.get(&channel)?.covered_ms.max(own.unwrap_or_default()))
    }

    /// The accounts whose progress is recorded.
    pub fn recorded_accounts(&self, channel: u16) -> impl Iterator<Item = (&str, u64)> {
        let accounts = self.accounts.get(&channel).into_iter().flat_map(|it| it.iter());
        accounts.map(|(name, covered_ms)| (&**name, *covered_ms))
    }

    /// The time up to which all recorded accounts are complete.
    fn least_covered_ms(&self, channel: u16) -> Option<u64> {
        let least_ms = self.recorded_accounts(channel).map(|it| it.1).min();
        Some(self.channels.get(&channel)?.covered_ms.max(least_ms.unwrap_or_default()))
    }

    pub(crate) fn cover(&mut self, channel: u16, account: &str, covered_ms: u64) {
        let accounts = Arc::make_mut(self.accounts.entry(channel).or_default());
        let known_ms = accounts.entry(account.into()).or_default();
        *known_ms = covered_ms.max(*known_ms);
    }

    pub(super) fn open(&mut self, channel: u16, lost_from_ms: u64) {
        self.accounts.remove(&channel);
        // An unfinished earlier restore still needs its list.
        let covered_ms =
            self.channels.get(&channel).map_or(lost_from_ms, |it| it.covered_ms.min(lost_from_ms));
        self.channels
            .insert(channel, ChannelWindow { is_imported: false, is_released: false, covered_ms });
    }

    /// Records a batch of an import, and returns the response. Only the last has `covered_ms`.
    pub(super) fn import(
        &mut self,
        channel: u16,
        covered_ms: Option<u64>,
        end_ms: u64,
        at_ms: u64,
    ) -> String {
        self.listed_at_ms = at_ms;
        if let Some(open) = self.channels.get_mut(&channel) {
            open.is_imported = covered_ms.is_some();
            open.covered_ms = open.covered_ms.max(covered_ms.unwrap_or_default());
        }
        let gap = self.gap(channel, end_ms).map(|gap| format!("; {gap}")).unwrap_or_default();
        format!("imported; total entries for all channels: {}{gap}", self.lost.len())
    }

    /// Describes the time before `end_ms` that an open channel's imports lack.
    pub(crate) fn gap(&self, channel: u16, end_ms: u64) -> Option<String> {
        let from_ms = self.least_covered_ms(channel)?;
        let [from, to] = [from_ms, end_ms].map(|ms| books::rfc3339(ms, BILL_OFFSET_MIN));
        let behind = self.recorded_accounts(channel).filter(|it| it.1 < end_ms);
        let behind = behind.map(|it| it.0);
        (from_ms < end_ms).then(|| {
            format!(
                "channel {channel} lacks a list from {from} to {to}{}: run `payswitch admin \
                 restore bills`, or import a list with such a `period` row \
                 (docs/reference/restore-window.md)",
                for_accounts(&behind.collect::<Vec<_>>())
            )
        })
    }
}

/// The part of a message that names accounts; empty without any.
pub fn for_accounts(names: &[&str]) -> String {
    match names.len() {
        0 => String::new(),
        1 => format!(" for account {}", names[0]),
        2..=NAMED_MAX => format!(" for accounts {}", names.join(", ")),
        all => format!(" for {all} accounts, such as {}", names[..NAMED_MAX].join(", ")),
    }
}

/// Bills use Beijing time.
pub(crate) const BILL_OFFSET_MIN: i16 = 8 * 60;

#[cfg(test)]
impl super::State {
    /// Fakes the count, so that a test need not add a million entries.
    pub(crate) fn set_lost_count(&mut self, channel: u16, count: usize) {
        Arc::make_mut(&mut self.inner.restore).counts.insert(channel, count);
    }
}
