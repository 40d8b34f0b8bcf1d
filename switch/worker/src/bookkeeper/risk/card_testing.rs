//! Detects card testing: counts each payer's declines in a time window, across all merchants.
//!
//! As with devices, the table has a fixed size and a keyed hash. When it is full, the payers with
//! the fewest payments are forgotten.

use std::hash::{BuildHasher, RandomState};

use super::rules::Cards;
use super::{Figures, Payment};

const BUCKETS: usize = 1 << 14;
const BUCKET_LEN: usize = 4;

pub(super) struct CardPayers {
    /// The table, which is allocated on first use.
    buckets: Vec<[Entry; BUCKET_LEN]>,
    keys: RandomState,
}

#[derive(Clone, Copy, Default)]
struct Entry {
    payer: u64,
    window: u32,
    declines: u32,
    approvals: u32,
}

impl CardPayers {
    pub(super) fn new(keys: RandomState) -> Self {
        Self { buckets: Vec::new(), keys }
    }

    pub(super) fn count_approval(&mut self, payment: &Payment) {
        if let Some(entry) = self.entry(payment) {
            entry.approvals = entry.approvals.saturating_add(1);
        }
    }

    pub(super) fn count_decline(&mut self, payment: &Payment, rule: &Cards) -> Option<Figures> {
        let entry = self.entry(payment)?;
        entry.declines = entry.declines.saturating_add(1);
        let Entry { declines, approvals, .. } = *entry;
        // A busy shop or a carrier's shared address has many declines too, among more approvals.
        (declines >= rule.declines && declines > approvals).then_some(Figures::Cards { declines })
    }

    fn entry(&mut self, payment: &Payment) -> Option<&mut Entry> {
        let (payer, window) = (payment.source.card_payer?, payment.window());
        self.buckets.resize(BUCKETS, Default::default());
        let bucket = &mut self.buckets[self.keys.hash_one(payer) as usize % BUCKETS];
        if let Some(at) = bucket.iter().position(|it| (it.payer, it.window) == (payer, window)) {
            return Some(&mut bucket[at]);
        }
        // Another shard may be ahead of this one, so the next window may be in use already.
        let is_live = |it: &Entry| matches!(it.window.checked_sub(window), Some(0 | 1));
        let priority = |it: &Entry| (is_live(it), it.declines.saturating_add(it.approvals));
        // Entries are ordered newest first, so a tie evicts the oldest.
        let at = (0..BUCKET_LEN).rev().min_by_key(|at| priority(&bucket[*at]))?;
        bucket[..=at].rotate_right(1);
        bucket[0] = Entry { payer, window, ..Entry::default() };
        Some(&mut bucket[0])
    }
}
