//! The merchants of the shard and their usage of their limits.
//!
//! Only applied records change entries and replicated usage. Other usage is the leader's own.

use super::accounts::{Accounts, Payee, payee};
use super::frozen::FrozenMerchants;
use super::limit::{Gcra, Usage};
use super::merchant::Merchant;
use crate::Level;
use crate::collections::FoldHasher;
use crate::leader::limit_hits::Hits;
use crate::settings::Kind;
use protocol::id::MchId;
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// A merchant and its usage.
pub(crate) struct Entry {
    pub(crate) merchant: Merchant,
    /// The merchant's accounts at providers.
    pub(crate) accounts: Accounts,
    /// Usage as updated by applied records.
    pub(crate) applied: Usage,
    /// Usage as updated when the leader admits a request. Not replicated.
    pub(crate) admitted: Usage,
    /// The rate limiter for queries. Not replicated.
    pub(crate) query: Gcra,
    /// The periods in which limits have rejected requests. Not replicated.
    pub(crate) hits: Hits,
}

impl Entry {
    /// An entry with the usage from the log, and nothing admitted since.
    pub(crate) fn restored(merchant: Merchant, applied: Usage) -> Self {
        let (accounts, query, hits) = (Accounts::default(), Gcra::default(), Hits::default());
        Self { merchant, accounts, admitted: applied.clone(), applied, query, hits }
    }
}

#[derive(Default)]
pub(crate) struct Directory {
    by_id: HashMap<MchId, u32, BuildHasherDefault<FoldHasher>>,
    entries: Vec<Entry>,
    /// The entries whose new account awaits a second operator, as derived from their settings.
    pub(crate) with_proposals: BTreeSet<u32>,
    /// An index of (payee hash, entry index), for current and past accounts. A payee is a terminal
    /// or seller.
    by_account: BTreeSet<(u32, u32)>,
    /// Present while a checkpoint writes the merchants.
    pub(crate) frozen: Option<FrozenMerchants>,
}

impl Directory {
    #[inline]
    pub(crate) fn find(&self, mch_id: &MchId) -> Option<u32> {
        self.by_id.get(mch_id).copied()
    }

    pub(crate) fn at(&self, index: u32) -> &Entry {
        &self.entries[index as usize]
    }

    pub(crate) fn id_at(&self, index: u32) -> Option<MchId> {
        self.entries.get(index as usize).map(|it| it.merchant.mch_id)
    }

    pub(crate) fn at_mut(&mut self, index: u32) -> &mut Entry {
        let entry = &mut self.entries[index as usize];
        if let Some(frozen) = &mut self.frozen {
            frozen.preserve(index, entry);
        }
        entry
    }

    /// Creates or replaces a merchant. Its usage, accounts, settings and suspension are kept.
    pub(crate) fn put(&mut self, merchant: Merchant, level: Level) -> &Merchant {
        let index = match self.find(&merchant.mch_id) {
            Some(index) => {
                let known = &mut self.at_mut(index).merchant;
                let suspended = known.suspended.take();
                let settings = std::mem::take(&mut known.settings);
                *known = Merchant { suspended, settings, ..merchant };
                index
            }
            None => {
                let index = self.entries.len() as u32;
                self.by_id.insert(merchant.mch_id, index);
                self.entries.push(Entry::restored(merchant, Usage::zero(level)));
                index
            }
        };
        &self.at(index).merchant
    }

    /// Must follow each change of an entry's settings or accounts.
    pub(crate) fn reindex(&mut self, index: u32) {
        let accounts = self.entries[index as usize].accounts.iter();
        self.by_account.extend(accounts.map(|(set, it)| (hash_of(payee(set, it)), index)));
        if self.at(index).merchant.settings.of(Kind::AccountProposal).next().is_some() {
            self.with_proposals.insert(index);
        } else {
            self.with_proposals.remove(&index);
        }
    }

    /// A superset of the entries that have an account of this payee.
    pub(crate) fn by_payee(&self, payee: Payee<'_>) -> impl Iterator<Item = &Entry> {
        let hash = hash_of(payee);
        self.by_account.range((hash, 0)..=(hash, u32::MAX)).map(|(_, index)| self.at(*index))
    }

    pub(crate) fn reset_admitted(&mut self) {
        for entry in &mut self.entries {
            entry.admitted.clone_from(&entry.applied);
        }
    }

    /// Switches the daily sums to one for each currency.
    pub(crate) fn split_sums(&mut self) {
        for entry in &mut self.entries {
            entry.applied.daily.split();
            entry.admitted.daily.split();
        }
    }

    /// All entries in order of creation, which is the order of their indexes.
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Adds an entry of a checkpoint; `None` when the merchant is there already.
    pub(crate) fn add(&mut self, entry: Entry) -> Option<()> {
        let index = u32::try_from(self.entries.len()).ok()?;
        if self.by_id.insert(entry.merchant.mch_id, index).is_some() {
            return None;
        }
        self.entries.push(entry);
        self.reindex(index);
        Some(())
    }
}

fn hash_of(payee: Payee<'_>) -> u32 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(payee) as u32
}
