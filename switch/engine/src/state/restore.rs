//! The restore window: the time in which providers know more than the log
//! (docs/internals/state-machine.md, C23). From format level 9 on.
//!
//! Every shard records that it opens. Shard 0 has all later steps and the list of lost charges, and
//! its state holds for all shards of a site.

use protocol::id::ShortText;
use protocol::money::Currency;
use std::collections::BTreeMap;

pub(crate) type Digest = [u8; 16];

/// A charge or refund that a provider has made, and that the log may lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostEntry {
    /// The order's digest. Acquirers do not know it.
    pub order: Option<Digest>,
    /// `false`: a charge.
    pub is_refund: bool,
    /// Our ID at the provider; at a card channel, any unique text.
    pub id: ShortText,
    /// Minor units; 0 removes the entry.
    pub amount: i64,
    /// Currency.
    pub currency: Currency,
    /// Without `order`, it concerns the accounts that begin with this.
    pub account: Box<str>,
    /// The provider's ID; may be empty.
    pub reference: ShortText,
    /// `false`: it comes from a callback.
    pub is_imported: bool,
}

/// The open window of one channel.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChannelWindow {
    pub(crate) is_imported: bool,
    pub(crate) is_released: bool,
    /// Until when the log and the imports have no gap, Unix milliseconds.
    pub(crate) covered_ms: u64,
}

/// The state of the newest restore with a hold.
#[derive(Clone, Debug, Default)]
pub struct RestoreWindow {
    pub(crate) since_ms: u64,
    pub(crate) is_held: bool,
    /// When operators last imported or finished, Unix milliseconds.
    pub(crate) listed_ms: u64,
    /// Whether an earlier restore had no window, so that no list has its losses.
    pub(crate) follows_unlisted: bool,
    /// Whether any lost log may have sent sequential refund IDs for a payment that is adopted.
    pub(crate) has_sequential_refunds: bool,
    pub(crate) channels: BTreeMap<u16, ChannelWindow>,
    /// By order, channel, kind and ID. It outlasts the windows: an unclaimed charge must not become
    /// absent again.
    pub(crate) lost: BTreeMap<(Option<Digest>, u16, bool, ShortText), LostEntry>,
}

impl RestoreWindow {
    /// The time of the restore, Unix milliseconds; `None`: there was none.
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
        self.channels
            .iter()
            .map(|(channel, it)| (*channel, it.is_imported && it.covered_ms >= self.since_ms))
    }

    /// The length of the list.
    pub fn lost_count(&self) -> usize {
        self.lost.len()
    }

    pub(crate) fn is_open(&self, channel: u16) -> bool {
        self.channels.contains_key(&channel)
    }

    /// The entries of an order, or those without one, with their channels.
    pub(crate) fn entries(&self, order: Option<Digest>) -> impl Iterator<Item = (u16, &LostEntry)> {
        let rest = self.lost.range((order, 0, false, ShortText::EMPTY)..);
        rest.take_while(move |(key, _)| key.0 == order).map(|(key, entry)| (key.1, entry))
    }

    pub(crate) fn charges(&self, order: Digest) -> impl Iterator<Item = (u16, &LostEntry)> {
        self.entries(Some(order)).filter(|(_, entry)| !entry.is_refund)
    }

    pub(super) fn put(&mut self, channel: u16, entry: LostEntry) {
        let key = (entry.order, channel, entry.is_refund, entry.id);
        if entry.is_imported {
            self.lost.remove(&(None, channel, entry.is_refund, entry.id));
            self.lost.remove(&key);
        }
        if entry.amount > 0 {
            self.lost.entry(key).or_insert(entry);
        }
    }

    pub(super) fn open(&mut self, channel: u16, lost_from_ms: u64) {
        // An unfinished earlier restore still needs its list.
        let covered_ms =
            self.channels.get(&channel).map_or(lost_from_ms, |it| it.covered_ms.min(lost_from_ms));
        self.channels
            .insert(channel, ChannelWindow { is_imported: false, is_released: false, covered_ms });
    }

    /// Only an import's last batch has `covered_ms`. Returns the response.
    pub(super) fn import(&mut self, channel: u16, covered_ms: Option<u64>, at_ms: u64) -> String {
        self.listed_ms = at_ms;
        if let Some(open) = self.channels.get_mut(&channel) {
            open.is_imported = covered_ms.is_some();
            open.covered_ms = open.covered_ms.max(covered_ms.unwrap_or_default());
        }
        let gap = self.gap(channel).map(|gap| format!("; {gap}")).unwrap_or_default();
        format!("imported; total entries for all channels: {}{gap}", self.lost.len())
    }

    /// Describes the part of the lost period that an open channel's imports lack.
    pub(crate) fn gap(&self, channel: u16) -> Option<String> {
        let from_ms = self.channels.get(&channel)?.covered_ms;
        let [from, to] = [from_ms, self.since_ms].map(|ms| books::rfc3339(ms, BILL_OFFSET_MIN));
        (from_ms < self.since_ms).then(|| {
            format!(
                "channel {channel} lacks a list from {from} to {to}: import the bills of these \
                 dates (UnionPay's next day begins at 23:00), or a list with such a `period` row \
                 (docs/reference/restore-window.md)"
            )
        })
    }
}

/// Bills use Beijing time.
const BILL_OFFSET_MIN: i16 = 8 * 60;
