//! The restore window: the time in which providers know more than the log
//! (docs/internals/state-machine.md, C23). From format level 9 on.
//!
//! Every shard records that it opens. Shard 0 has all later steps and the list of lost charges, and
//! its state holds for all shards of a site. Tested in `tests/rules/window.rs` and
//! `testing/model/windows.rs`.
//!
//! | file | what |
//! |---|---|
//! | `commands`, `codec` | resume, import, finish and callbacks; their bytes |
//! | `coverage` | a list's provider and periods |
//! | `screen` | which requests are rejected, or wait for a probe |
//! | `probe`, `backlog` | the queries in flight; their limit |
//! | `verdict`, `adopt` | what their results mean for an unknown order; its records |
//! | `failovers` | later attempts of payments that the restore found open |
//! | `refunds`, `reversals` | refunds that the lost log may have made |

mod adopt;
mod backlog;
mod codec;
mod commands;
mod coverage;
mod failovers;
mod probe;
mod refunds;
mod reversals;
mod screen;
mod verdict;

pub use commands::{IMPORT_BATCH_MAX, lost_callback, stray_callback};
pub use coverage::ListPeriod;
pub(crate) use probe::Probes;
pub(crate) use screen::named;

use crate::Engine;
use crate::admit::Refused;
use crate::input::Now;
use crate::order::PayFlags;
use protocol::code::Code;
use protocol::id::ShortText;
use protocol::money::Currency;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The response while an outcome cannot be known.
const UNAVAILABLE: Refused = Refused(Code::ChannelUnavailable, 1_000);

type Digest = [u8; 16];

/// Q: a step of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreRecord {
    /// Empty for a callback.
    pub operator: ShortText,
    /// The step's channel; 0: all. With [`RestoreStep::Open`], the highest one.
    pub channel: u16,
    /// What changes.
    pub step: RestoreStep,
}

/// What a Q record does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    /// Starts the hold, and opens a window for every channel.
    Open {
        /// The start of the lost period, Unix milliseconds.
        lost_from_ms: u64,
        /// Whether the log predates hashed refund IDs.
        has_sequential_refunds: bool,
    },
    /// Ends the hold.
    Resume,
    /// Ends the hold, and accepts what only a complete list would make safe.
    Release,
    /// Changes the list.
    Lost(Box<LostEntry>),
    /// Ends a batch of an import that has more.
    Importing,
    /// Ends an import.
    Imported {
        /// Until when the channel's imports have no gap, Unix milliseconds.
        covered_ms: u64,
    },
    /// Ends a window.
    Finish,
}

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
struct ChannelWindow {
    is_imported: bool,
    is_released: bool,
    /// Until when the log and the imports have no gap, Unix milliseconds.
    covered_ms: u64,
}

/// The state of the newest restore with a hold.
#[derive(Clone, Debug, Default)]
pub struct Window {
    since_ms: u64,
    is_held: bool,
    /// When operators last imported or finished, Unix milliseconds.
    listed_ms: u64,
    /// Whether an earlier restore had no window, so that no list has its losses.
    follows_unlisted: bool,
    /// Whether any lost log may have sent sequential refund IDs for a payment that is adopted.
    has_sequential_refunds: bool,
    channels: BTreeMap<u16, ChannelWindow>,
    /// By order, channel, kind and ID. It outlasts the windows: an unclaimed charge must not become
    /// absent again.
    lost: BTreeMap<(Option<Digest>, u16, bool, ShortText), LostEntry>,
}

impl Window {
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

    fn is_open(&self, channel: u16) -> bool {
        self.channels.contains_key(&channel)
    }

    /// The entries of an order, or those without one, with their channels.
    fn entries(&self, order: Option<Digest>) -> impl Iterator<Item = (u16, &LostEntry)> {
        let rest = self.lost.range((order, 0, false, ShortText::EMPTY)..);
        rest.take_while(move |(key, _)| key.0 == order).map(|(key, entry)| (key.1, entry))
    }

    fn charges(&self, order: Digest) -> impl Iterator<Item = (u16, &LostEntry)> {
        self.entries(Some(order)).filter(|(_, entry)| !entry.is_refund)
    }

    fn put(&mut self, channel: u16, entry: LostEntry) {
        let key = (entry.order, channel, entry.is_refund, entry.id);
        if entry.is_imported {
            self.lost.remove(&(None, channel, entry.is_refund, entry.id));
            self.lost.remove(&key);
        }
        if entry.amount > 0 {
            self.lost.entry(key).or_insert(entry);
        }
    }
}

impl Engine {
    /// The state in force. A shard that is ahead of shard 0 at its site stays held by its own.
    pub fn window(&self) -> &Arc<Window> {
        match self.window_of_first.since_ms >= self.window.since_ms {
            true => &self.window_of_first,
            false => &self.window,
        }
    }

    #[inline]
    pub(crate) fn awaits_resume(&self) -> bool {
        self.window.since_ms != 0 && self.window().is_held
    }

    #[inline]
    pub(crate) fn is_adopted(&self, sequence: u64) -> bool {
        self.orders[sequence].flags.has(PayFlags::ADOPTED)
    }

    /// Whether a lost part of the log may have had records of this payment.
    #[inline]
    pub(crate) fn has_lost_records(&self, sequence: u64) -> bool {
        self.ids.have_moved() && (self.ids.predates_restore(sequence) || self.is_adopted(sequence))
    }

    /// Whether no query finds what a lost log has sent to the channel.
    pub(crate) fn is_unqueryable(&self, channel: u16) -> bool {
        let config = self.config.channels.get(usize::from(channel).wrapping_sub(1));
        config.is_none_or(|it| !it.queryable || it.rules.held_after_restore)
    }

    /// Whether requests that depend on the channel's list must wait for it.
    fn awaits_list(&self, channel: u16) -> bool {
        let is_undrained =
            self.contract(channel).rules.held_after_restore && !self.is_held(channel);
        self.window().channels.get(&channel).is_some_and(|it| !it.is_released) && !is_undrained
    }

    /// When every lost order has expired, Unix microseconds.
    fn lost_orders_end_us(&self) -> u64 {
        (self.window.since_ms * 1000).saturating_add(self.config.expire_max_us)
    }

    /// Whether a lost order can still be unlisted, payable or retried. Retries may have waited for
    /// the list.
    pub fn expects_lost_orders(&self, now: Now) -> bool {
        let window = self.window();
        let age_us = now.wall_us.saturating_sub(window.listed_ms * 1000);
        self.window.since_ms != 0
            && (!window.channels.is_empty() || age_us < self.config.expire_max_us)
    }

    /// Whether a restore had no window, so that any later payment may repeat a lost one.
    pub(crate) fn has_unlisted_losses(&self) -> bool {
        self.window.follows_unlisted
            || self.ids.restored_us().is_some_and(|us| us / 1000 > self.window.since_ms)
    }

    /// The entries that name no order, and could be this account's. A refund request never expires.
    fn unassigned<'a>(
        &'a self,
        (channel, account): (u16, &'a str),
        now: Now,
    ) -> impl Iterator<Item = &'a LostEntry> {
        let (counts, is_recent) = (self.is_unqueryable(channel), self.expects_lost_orders(now));
        let entries = self.window().entries(None).take_while(move |_| counts);
        entries
            .filter(move |(at, entry)| *at == channel && account.starts_with(&*entry.account))
            .map(|(_, entry)| entry)
            .filter(move |entry| entry.is_refund || is_recent)
    }

    /// Until when a cancelled order ID stays blocked because a lost offer may be paid, Unix
    /// milliseconds.
    pub(crate) fn lost_offers_end_ms(&self, merchant: u32) -> Option<u64> {
        self.window.since_ms()?;
        let mut channels = self.config.channels.iter();
        let has_offers =
            channels.any(|it| it.rules.offers && self.account(merchant, it.number).is_some());
        has_offers.then(|| self.lost_orders_end_us() / 1000)
    }
}
