//! Encodes the steps of a restore from a backup (record Q), and the restore window in checkpoints.
//! That window is the time in which providers may know more than the log, and operators import a
//! list of the lost charges. A list "covers" the period for which it is complete.

use super::checkpoint::{Chunks, Kind, Sink};
use super::record::{Body, put_text, put_u16, put_u64};
use crate::collections::Pages;
use crate::state::Replicated;
use crate::state::restore::{ChannelWindow, LostEntry, LostKey};
use protocol::id::{OutTradeNo, ShortText};
use protocol::money::Currency;
use std::sync::Arc;

/// The tags with which the window's items begin in a checkpoint.
const HEAD: u8 = 0;
const CHANNEL: u8 = 1;
const ENTRY: u8 = 2;
const CANCELLED: u8 = 3;
const ACCOUNT: u8 = 4;
const CLAIMED: u8 = 5;
const EARLIEST: u8 = 6;
const FORMER: u8 = 7;
const NAME: u8 = 16;
const DISMISSED: u8 = 17;
const LOST_LINK: u8 = 18;

/// Record Q: a step of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreRecord {
    /// The operator, or empty if a provider's callback caused the step.
    pub operator: ShortText,
    /// The channel's ID, or 0 for all. With [`RestoreStep::Open`], the highest channel ID.
    pub channel: u16,
    /// What changes.
    pub step: RestoreStep,
}

/// What a Q record does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    /// Puts traffic on hold, and opens a restore window for every channel.
    Open {
        /// The start of the lost period, Unix milliseconds.
        lost_from_ms: u64,
        /// Whether the log predates hashed refund IDs.
        has_sequential_refunds: bool,
    },
    /// Ends the hold on traffic.
    Resume,
    /// Ends the hold, and also allows what is safe only with a complete list of lost charges. Only
    /// versions up to 0.9.0 wrote this, for `channel release`.
    Release,
    /// Changes the list of lost charges and refunds.
    Lost(Box<LostEntry>),
    /// Ends a batch of an import, when further batches follow.
    Importing,
    /// Ends an import.
    Imported {
        /// The time up to which the channel's imports have no gap, in Unix milliseconds.
        covered_ms: u64,
    },
    /// Ends a channel's restore window.
    Finish,
    /// Records one account's progress, before [`Self::Imported`]. From format level 10 on.
    Covered {
        /// An account whose lost charges must be imported.
        account: Box<str>,
        /// The time up to which the account's imports have no gap, in Unix milliseconds.
        covered_ms: u64,
    },
    /// Adds a possible order ID for a lost order, of which the list has only this digest.
    Named([u8; 16], OutTradeNo),
    /// Stops reporting that the lost charge with this ID has no payment.
    Dismissed(ShortText),
    /// Records losses since this Unix time in ms, without opening a window. From format level 11.
    /// Only versions up to 0.9.0 wrote this, for `recover` without `--hold`.
    Unlisted(u64),
}

impl RestoreStep {
    /// Returns the step's byte in records, and its name in dumps.
    pub(crate) fn code(&self) -> (u8, &'static str) {
        match self {
            Self::Open { .. } => (1, "open"),
            Self::Resume => (2, "resume"),
            Self::Release => (3, "release"),
            Self::Lost(_) => (4, "lost"),
            Self::Importing => (5, "importing"),
            Self::Imported { .. } => (6, "imported"),
            Self::Finish => (7, "finish"),
            Self::Covered { .. } => (8, "covered"),
            Self::Named(..) => (16, "named"),
            Self::Dismissed(_) => (17, "dismissed"),
            Self::Unlisted(_) => (18, "unlisted"),
        }
    }
}

impl RestoreRecord {
    pub(crate) fn write(&self, b: &mut Vec<u8>) {
        put_text(b, self.operator.as_bytes());
        put_u16(b, self.channel);
        b.push(self.step.code().0);
        match &self.step {
            RestoreStep::Open { lost_from_ms, has_sequential_refunds } => {
                put_u64(b, *lost_from_ms);
                b.push(u8::from(*has_sequential_refunds));
            }
            RestoreStep::Lost(entry) => entry.write(b),
            RestoreStep::Imported { covered_ms } => put_u64(b, *covered_ms),
            RestoreStep::Covered { account, covered_ms } => {
                put_text(b, account.as_bytes());
                put_u64(b, *covered_ms);
            }
            RestoreStep::Named(order, name) => {
                b.extend_from_slice(order);
                put_text(b, name.as_bytes());
            }
            RestoreStep::Dismissed(id) => put_text(b, id.as_bytes()),
            RestoreStep::Unlisted(from_ms) => put_u64(b, *from_ms),
            _ => {}
        }
    }

    pub(crate) fn read(b: &mut Body<'_>) -> Option<Self> {
        let (operator, channel) = (b.short()?, b.u16()?);
        let step = match b.u8()? {
            1 => RestoreStep::Open { lost_from_ms: b.u64()?, has_sequential_refunds: b.flag()? },
            2 => RestoreStep::Resume,
            3 => RestoreStep::Release,
            4 => RestoreStep::Lost(Box::new(LostEntry::read(b)?)),
            5 => RestoreStep::Importing,
            6 => RestoreStep::Imported { covered_ms: b.u64()? },
            7 => RestoreStep::Finish,
            8 => RestoreStep::Covered { account: b.account()?.into(), covered_ms: b.u64()? },
            16 => RestoreStep::Named(b.array()?, OutTradeNo::parse(b.text()?).ok()?),
            17 => RestoreStep::Dismissed(b.short()?),
            18 => RestoreStep::Unlisted(b.u64()?),
            _ => return None,
        };
        Some(Self { operator, channel, step })
    }
}

impl LostEntry {
    fn write(&self, b: &mut Vec<u8>) {
        b.extend([self.is_refund, self.is_imported, self.order.is_some()].map(u8::from));
        b.extend(self.order.iter().flatten());
        put_u64(b, self.amount as u64);
        b.extend_from_slice(&self.currency.bytes());
        for text in [self.id.as_bytes(), self.account.as_bytes(), self.reference.as_bytes()] {
            put_text(b, text);
        }
    }

    fn read(b: &mut Body<'_>) -> Option<Self> {
        Some(Self {
            is_refund: b.flag()?,
            is_imported: b.flag()?,
            order: if b.flag()? { Some(b.array()?) } else { None },
            amount: b.i64()?,
            currency: Currency::new(b.array()?)?,
            id: b.short()?,
            account: b.account()?.into(),
            reference: b.short()?,
        })
    }
}

/// A snapshot of the restore window's remaining items, which a checkpoint writes in steps.
pub(crate) struct FrozenWindow {
    lost: Pages<LostKey, LostEntry>,
    order_ids: Pages<([u8; 16], ShortText), ()>,
    /// The encoded items that follow the list of lost charges.
    rest: Vec<Vec<u8>>,
}

impl FrozenWindow {
    /// Writes about `count` entries, and returns whether the window is complete.
    pub(crate) fn write(&mut self, chunks: &mut Chunks, mut count: u64, out: Sink<'_>) -> bool {
        while count > 0
            && let Some(page) = self.lost.pop_page()
        {
            for ((_, channel, ..), entry) in page.iter() {
                chunks.item(Kind::Window, out, |b| {
                    b.push(ENTRY);
                    put_u16(b, *channel);
                    entry.write(b);
                });
            }
            count = count.saturating_sub(page.len() as u64);
        }
        while count > 0
            && let Some(page) = self.order_ids.pop_page()
        {
            for (digest, name) in page.keys() {
                chunks.item(Kind::Window, out, |b| {
                    b.push(NAME);
                    b.extend_from_slice(digest);
                    put_text(b, name.as_bytes());
                });
            }
            count = count.saturating_sub(page.len() as u64);
        }
        let is_complete = self.lost.is_empty() && self.order_ids.is_empty();
        if is_complete {
            self.rest.drain(..).for_each(|it| chunks.item(Kind::Window, out, |b| b.extend(it)));
        }
        is_complete
    }
}

impl Replicated {
    /// Writes the window's first items, and returns the others.
    pub(crate) fn freeze_window(&self, chunks: &mut Chunks, out: Sink<'_>) -> FrozenWindow {
        self.encode_window(|write| chunks.item(Kind::Window, out, write));
        let mut rest = Vec::new();
        self.encode_after_list(|write| {
            let mut item = Vec::new();
            write(&mut item);
            rest.push(item);
        });
        FrozenWindow {
            lost: self.restore.lost.clone(),
            order_ids: self.restore.order_id_candidates.clone(),
            rest,
        }
    }

    /// Emits the items that precede the list. A log that was never restored has none.
    fn encode_window(&self, mut item: impl FnMut(&dyn Fn(&mut Vec<u8>))) {
        let window = &*self.restore;
        let Some(since_ms) = window.since_ms() else { return };
        item(&|b| {
            b.extend([HEAD, u8::from(window.is_held)]);
            put_u64(b, since_ms);
            b.push(u8::from(window.follows_unlisted));
            put_u64(b, window.listed_at_ms);
            b.push(u8::from(window.has_sequential_refunds));
        });
        for (channel, it) in &window.channels {
            item(&|b| {
                b.extend([CHANNEL, u8::from(it.is_imported), u8::from(it.is_released)]);
                put_u64(b, it.covered_ms);
                put_u16(b, *channel);
            });
        }
        for (channel, accounts) in &window.accounts {
            for (account, covered_ms) in accounts.iter() {
                item(&|b| {
                    b.push(ACCOUNT);
                    put_u16(b, *channel);
                    put_text(b, account.as_bytes());
                    put_u64(b, *covered_ms);
                });
            }
        }
        for (digest, amount) in window.claimed.iter() {
            item(&|b| {
                b.push(CLAIMED);
                b.extend_from_slice(digest);
                put_u64(b, *amount as u64);
            });
        }
    }

    fn encode_after_list(&self, mut item: impl FnMut(&dyn Fn(&mut Vec<u8>))) {
        if self.restore.since_ms().is_none() && self.former_accounts.iter().next().is_none() {
            return;
        }
        for (digest, order) in &self.tombstones.since_restore {
            item(&|b| {
                b.push(CANCELLED);
                b.extend_from_slice(digest);
                put_text(b, order.as_bytes());
            });
        }
        for (channel, id) in self.restore.dismissed() {
            item(&|b| {
                b.push(DISMISSED);
                put_u16(b, channel);
                put_text(b, id.as_bytes());
            });
        }
        if self.restore.earliest_ms != 0 {
            item(&|b| {
                b.push(EARLIEST);
                put_u64(b, self.restore.earliest_ms);
            });
        }
        for (owner, (set, account), restored_ms) in self.former_accounts.iter() {
            item(&|b| {
                b.extend([FORMER, u8::from(owner.is_some())]);
                if let Some(mch_id) = owner {
                    put_text(b, mch_id.as_bytes());
                }
                put_text(b, set.as_bytes());
                put_text(b, account.as_bytes());
                put_u64(b, restored_ms);
            });
        }
        for digest in &self.tombstones.lost_links {
            item(&|b| b.extend([LOST_LINK].iter().chain(digest)));
        }
    }

    /// Reads one item of the window.
    pub(super) fn read_window(&mut self, b: &mut Body<'_>) -> Option<()> {
        let window = Arc::make_mut(&mut self.restore);
        match b.u8()? {
            HEAD => {
                (window.is_held, window.since_ms) = (b.flag()?, b.u64()?);
                (window.follows_unlisted, window.listed_at_ms) = (b.flag()?, b.u64()?);
                window.has_sequential_refunds = b.flag()?;
            }
            CHANNEL => {
                let open = ChannelWindow {
                    is_imported: b.flag()?,
                    is_released: b.flag()?,
                    covered_ms: b.u64()?,
                };
                window.channels.insert(b.u16()?, open);
            }
            ENTRY => window.add(b.u16()?, LostEntry::read(b)?),
            ACCOUNT => window.cover(b.u16()?, b.account()?, b.u64()?),
            CLAIMED => window.claimed.insert(b.array()?, b.i64()?),
            EARLIEST => window.earliest_ms = b.u64()?,
            FORMER => {
                let owner = if b.flag()? { Some(b.mch_id()?) } else { None };
                self.former_accounts.add(owner, (b.short()?, b.account()?.into()), b.u64()?);
            }
            CANCELLED => {
                let (digest, id) = (b.array()?, OutTradeNo::parse(b.text()?).ok()?);
                self.tombstones.since_restore.insert(digest, id);
            }
            NAME => window.order_id_candidates.insert((b.array()?, b.short()?), ()),
            DISMISSED => window.dismissed.insert((b.u16()?, b.short()?), ()),
            LOST_LINK => _ = self.tombstones.lost_links.insert(b.array()?),
            _ => return None,
        }
        Some(())
    }
}
