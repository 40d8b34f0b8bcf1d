//! The merchants of the shard and their usage of their limits.
//!
//! Records and replicated usage change only by applied records; the volatile
//! usage is the leader's. Tested through the engine's limit tests.

use super::accounts::Accounts;
use super::level::Level;
use super::limit::{Gcra, Usage};
use super::merchant::Merchant;
use protocol::id::MchId;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

pub(super) struct Entry {
    pub(super) merchant: Merchant,
    /// Its accounts at payment services.
    pub(super) accounts: Accounts,
    /// Usage as updated by applied records.
    pub(super) applied: Usage,
    /// Volatile: usage as updated at admission on the leader.
    pub(super) admitted: Usage,
    /// Volatile.
    pub(super) query: Gcra,
}

impl Entry {
    /// An entry with the usage from the log, and nothing admitted since.
    pub(super) fn restored(merchant: Merchant, applied: Usage) -> Self {
        let accounts = Accounts::default();
        Self { merchant, accounts, admitted: applied.clone(), applied, query: Gcra::default() }
    }
}

/// An entry that this leader has proposed.
pub(super) struct ProposedEntry {
    pub(super) merchant: Merchant,
    /// The ticket of its command.
    pub(super) ticket: u64,
    /// How many commands wait behind that ticket to hear that the entry is kept.
    pub(super) kept: usize,
}

#[derive(Default)]
pub(super) struct Directory {
    by_id: HashMap<MchId, u32, BuildHasherDefault<FoldHasher>>,
    entries: Vec<Entry>,
    /// Volatile, in log order.
    pub(super) proposed: VecDeque<ProposedEntry>,
}

impl Directory {
    #[inline]
    pub(super) fn find(&self, mch_id: &MchId) -> Option<u32> {
        self.by_id.get(mch_id).copied()
    }

    pub(super) fn at(&self, place: u32) -> &Entry {
        &self.entries[place as usize]
    }

    pub(super) fn at_mut(&mut self, place: u32) -> &mut Entry {
        &mut self.entries[place as usize]
    }

    /// Creates or replaces a merchant's record. Its usage, accounts and suspension are kept.
    pub(super) fn put(&mut self, merchant: Merchant, level: Level) -> &Merchant {
        let place = match self.find(&merchant.mch_id) {
            Some(place) => {
                let known = &mut self.at_mut(place).merchant;
                let suspended = known.suspended.take();
                *known = Merchant { suspended, ..merchant };
                place
            }
            None => {
                let place = self.entries.len() as u32;
                self.by_id.insert(merchant.mch_id, place);
                self.entries.push(Entry::restored(merchant, Usage::none(level)));
                place
            }
        };
        &self.at(place).merchant
    }

    /// Forgets what was admitted or proposed and not applied: a new leader starts from the log.
    pub(super) fn forget_admitted(&mut self) {
        self.proposed.clear();
        for entry in &mut self.entries {
            entry.admitted.clone_from(&entry.applied);
        }
    }

    /// Switches the daily sums to one for each currency.
    pub(super) fn split_sums(&mut self) {
        for entry in &mut self.entries {
            entry.applied.daily.split();
            entry.admitted.daily.split();
        }
    }

    /// All entries in order of creation, which is the order of their indexes.
    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Adds an entry of a checkpoint; `None` when the merchant is there already.
    pub(super) fn add(&mut self, entry: Entry) -> Option<()> {
        let place = u32::try_from(self.entries.len()).ok()?;
        if self.by_id.insert(entry.merchant.mch_id, place).is_some() {
            return None;
        }
        self.entries.push(entry);
        Some(())
    }
}

/// Folds eight bytes at a time. Only operators create keys of the map, so clients cannot flood it
/// with collisions.
#[derive(Default)]
pub(crate) struct FoldHasher(u64);

impl Hasher for FoldHasher {
    fn write(&mut self, bytes: &[u8]) {
        let mut chunks = bytes.chunks_exact(8);
        for chunk in &mut chunks {
            self.write_u64(chunk.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte)));
        }
        for byte in chunks.remainder() {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u8(&mut self, value: u8) {
        self.write_u64(u64::from(value));
    }

    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }

    fn write_u64(&mut self, value: u64) {
        let wide = u128::from(self.0 ^ value ^ 0xf39c_c060_5ced_c835) * 0x9e37_79b9_7f4a_7c15;
        self.0 = (wide as u64) ^ ((wide >> 64) as u64);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
