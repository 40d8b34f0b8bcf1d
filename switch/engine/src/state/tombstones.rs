//! Tombstones: order IDs that were cancelled before their payment arrived
//! (docs/internals/state-machine.md, C10).

use crate::Now;
use protocol::id::OutTradeNo;
use std::collections::{BTreeMap, BTreeSet};

/// A payment's key: the hash of merchant ID and order ID.
pub(crate) type Digest = [u8; 16];

/// A closed order ID, which blocks a pay request that arrives late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tombstone {
    /// Merchant's index in the directory.
    pub(crate) merchant: u32,
    /// When the newest cancel was signed, in Unix milliseconds. Leaders up to version 0.9.0
    /// accept pay requests that were signed later, unless this is 0.
    pub(crate) signed_ms: u64,
    /// When the order ID was closed, in Unix milliseconds.
    pub(crate) since_ms: u64,
    /// When the tombstone expires, in Unix milliseconds.
    pub(crate) until_ms: u64,
}

/// Merges the signing times of two cancels of one order ID. Returns 0 if either is unsigned.
fn merge_signed_ms(one_ms: u64, other_ms: u64) -> u64 {
    if one_ms == 0 || other_ms == 0 { 0 } else { one_ms.max(other_ms) }
}

#[derive(Default)]
pub(crate) struct Tombstones {
    pub(crate) by_digest: BTreeMap<Digest, Tombstone>,
    pub(crate) by_expiry: BTreeSet<(u64, Digest)>,
    /// The number of tombstones of each merchant.
    pub(crate) counts: BTreeMap<u32, u32>,
    /// The order IDs that were closed since a restore and have no payment or marker. A lost charge
    /// that turns up under one is refunded.
    pub(crate) since_restore: BTreeMap<Digest, OutTradeNo>,
    /// The payment links with a payment that was recreated after a restore. Their IDs get no
    /// tombstone, even if the links' own records are lost.
    pub(crate) lost_links: BTreeSet<Digest>,
}

impl Tombstones {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Digest, &Tombstone)> {
        self.by_digest.iter()
    }

    pub(crate) fn last(&self) -> Option<&Digest> {
        self.by_digest.last_key_value().map(|(digest, _)| digest)
    }

    /// Adds a tombstone, or extends an existing one.
    pub(crate) fn put(&mut self, digest: Digest, mut entry: Tombstone) {
        if let Some(known) = self.remove(&digest) {
            entry.signed_ms = merge_signed_ms(known.signed_ms, entry.signed_ms);
            entry.since_ms = known.since_ms;
            entry.until_ms = entry.until_ms.max(known.until_ms);
        }
        self.by_digest.insert(digest, entry);
        self.by_expiry.insert((entry.until_ms, digest));
        *self.counts.entry(entry.merchant).or_default() += 1;
    }

    pub(crate) fn remove(&mut self, digest: &Digest) -> Option<Tombstone> {
        let entry = self.by_digest.remove(digest)?;
        self.by_expiry.remove(&(entry.until_ms, *digest));
        if let Some(count) = self.counts.get_mut(&entry.merchant) {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&entry.merchant);
            }
        }
        Some(entry)
    }

    /// Drops the tombstones that have expired at a record's timestamp.
    #[inline]
    pub(crate) fn expire(&mut self, at_us: u64) {
        while let Some((until_ms, digest)) = self.by_expiry.first().copied()
            && until_ms <= at_us / 1000
        {
            self.remove(&digest);
            self.since_restore.remove(&digest);
        }
    }

    /// Returns the tombstone, unless it has expired by the leader's clock.
    pub(crate) fn find(&self, digest: &Digest, now: Now) -> Option<&Tombstone> {
        self.by_digest.get(digest).filter(|entry| now.wall_us / 1000 < entry.until_ms)
    }
}
