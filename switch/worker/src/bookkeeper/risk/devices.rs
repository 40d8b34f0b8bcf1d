//! Tracks the merchants at which each device has paid in a time window. The table is
//! set-associative.
//!
//! Callers choose device IDs, so the table has a fixed size and a keyed hash. A full table can miss
//! a suspicious device, but never reports an innocent one.

use std::hash::{BuildHasher, RandomState};

use super::rules::{Device, MERCHANTS_MAX};
use super::{Figures, Payment};

const BUCKETS: usize = 1 << 16;
const BUCKET_LEN: usize = 4;

const _: () = assert!(BUCKETS * BUCKET_LEN * size_of::<Entry>() <= 16 << 20);

pub(super) struct Devices {
    /// The table, which is allocated on first use.
    buckets: Vec<[Entry; BUCKET_LEN]>,
    keys: RandomState,
    /// The number of entries that were evicted before their window ended.
    pub(super) evicted: u64,
}

/// One device in one time window. Shards advance independently, so two windows may be in use.
#[derive(Clone, Copy, Default)]
struct Entry {
    device: u64,
    window: u32,
    count: u8,
    /// Hashes of the first merchants, in their order.
    merchants: [u32; MERCHANTS_MAX],
}

impl Devices {
    pub(super) fn new(keys: RandomState) -> Self {
        Self { buckets: Vec::new(), keys, evicted: 0 }
    }

    pub(super) fn add(&mut self, payment: &Payment, rule: &Device) -> Option<Figures> {
        let device = payment.source.device?;
        let merchant = self.keys.hash_one(payment.mch_id) as u32;
        let merchants = self.entry(device, payment.window()).add_merchant(merchant) as u32 + 1;
        let device = (device >> 32) as u32;
        (merchants > rule.merchants).then_some(Figures::Device { device, merchants })
    }

    fn entry(&mut self, device: u64, window: u32) -> &mut Entry {
        if self.buckets.is_empty() {
            self.buckets = vec![Default::default(); BUCKETS];
        }
        let bucket = &mut self.buckets[self.keys.hash_one(device) as usize % BUCKETS];
        if let Some(at) = bucket.iter().position(|it| (it.device, it.window) == (device, window)) {
            return &mut bucket[at];
        }
        // Entries are newest first, so a tie evicts the oldest and a new one has time to grow.
        let priority = |at: &usize| (bucket[*at].is_live(window), bucket[*at].count);
        let at = (0..BUCKET_LEN).rev().min_by_key(priority).unwrap_or_default();
        self.evicted += u64::from(bucket[at].is_live(window));
        bucket[..=at].rotate_right(1);
        bucket[0] = Entry { device, window, ..Entry::default() };
        &mut bucket[0]
    }
}

impl Entry {
    fn is_live(&self, window: u32) -> bool {
        self.count > 0 && matches!(self.window.checked_sub(window), Some(0 | 1))
    }

    /// Adds the merchant if it is new. Returns how many came before it, up to `MERCHANTS_MAX`.
    fn add_merchant(&mut self, merchant: u32) -> usize {
        let count = usize::from(self.count);
        if let Some(index) = self.merchants[..count].iter().position(|it| *it == merchant) {
            return index;
        }
        if let Some(free) = self.merchants.get_mut(count) {
            *free = merchant;
            self.count += 1;
        }
        count
    }
}
