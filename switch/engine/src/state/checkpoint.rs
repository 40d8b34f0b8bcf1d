//! Writes a checkpoint while the state changes. `codec/checkpoint/` defines the format.
//!
//! A large shard must not stall its thread. [`Engine::begin_checkpoint`] freezes the state and
//! writes the head. [`Engine::checkpoint_slice`] writes a few merchants at a time
//! (`merchants/frozen.rs`), then the tombstones (blocked order IDs), then a few payments at a time;
//! from format level 4 on it also yields the history's rows for *evictable* payments: final ones
//! without open work. The rest is copy-on-write: before a record changes a payment that is not
//! written yet, the engine saves the payment's bytes and writes those in its turn. Every record is
//! about one payment, so the cost is one check per record while no checkpoint runs, and one
//! encoding per *touched* payment while one does. Memory: about 250 bytes per payment that is older
//! than the checkpoint and changes before its turn. Later payments are ignored.

use super::eviction::PREFETCH_AHEAD;
use super::keys::FrozenKeys;
use super::{Replicated, Tombstone, UndeliveredEvent};
use crate::codec::checkpoint::{Chunks, Kind, Sink, encode};
use crate::codec::restore::FrozenWindow;
use crate::record::{Record, put_u64};
use crate::state::merchants::frozen::FrozenMerchants;
use crate::{Engine, EngineConfig, Restore, RestoreError};
use std::collections::HashMap;

/// The progress of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointProgress {
    /// No checkpoint is in progress.
    None,
    /// There is more to write.
    More,
    /// The checkpoint is complete.
    Done {
        /// The state's hash.
        hash: [u8; 32],
    },
}

/// A checkpoint in progress: a frozen view of the state, and how far it has been written.
pub(crate) struct Freeze {
    chunks: Chunks,
    window: FrozenWindow,
    keys: FrozenKeys,
    /// The tombstones, until they are written.
    tombstones: Vec<([u8; 16], Tombstone)>,
    /// Older payments that the history lacks, ascending. They are written before `next`.
    older: std::vec::IntoIter<u64>,
    /// The next payment to write.
    next: u64,
    /// The first payment sequence that was unused when the checkpoint began.
    end: u64,
    /// The saved bytes of payments that changed before their turn.
    saved: HashMap<u64, SavedPayment>,
    /// Events whose delivery was given up, newest first.
    given_up: Vec<UndeliveredEvent>,
}

enum SavedPayment {
    /// An item of the checkpoint.
    Open(Vec<u8>),
    /// A row for the history.
    Evictable(Vec<u8>),
}

impl Freeze {
    fn next_payment(&mut self) -> Option<u64> {
        let older = self.older.next();
        older.or_else(|| {
            let sequence = self.next;
            self.next += u64::from(sequence < self.end);
            (sequence < self.end).then_some(sequence)
        })
    }

    fn is_unwritten(&self, sequence: u64) -> bool {
        let older = self.older.as_slice();
        (self.next..self.end).contains(&sequence) || older.binary_search(&sequence).is_ok()
    }

    fn is_complete(&self) -> bool {
        self.older.as_slice().is_empty() && self.next == self.end
    }
}

/// The output of one checkpoint slice for the history.
#[derive(Default)]
pub(crate) struct HistoryBatch {
    /// Evictable payments, as [`crate::rows`] reads them.
    pub(crate) rows: Vec<u8>,
    /// The sequences of the other payments, which stay in the checkpoint.
    pub(crate) unstored: Vec<u64>,
}

impl Engine {
    /// Writes the whole committed state in one call, chunk by chunk, and returns its hash. See
    /// [`Self::begin_checkpoint`] to write it incrementally.
    pub fn checkpoint(&self, out: &mut dyn FnMut(&[u8])) -> [u8; 32] {
        let mut freeze = self.freeze_now(out);
        freeze.window.write(&mut freeze.chunks, u64::MAX, out);
        freeze.keys.write(&mut freeze.chunks, u64::MAX, out);
        let mut merchants = FrozenMerchants::new(self.state.merchants.entries(), self.state.level);
        self.state.write_merchants(&mut freeze, &mut merchants, u64::MAX, out);
        self.state.write_payments(&mut freeze, u64::MAX, &mut HistoryBatch::default(), out);
        self.state.write_end(freeze, out)
    }

    /// SHA-256 over the replicated state: equal on every replica at the same
    /// applied index. Walks everything: for checks, not for the hot path.
    pub fn state_hash(&self) -> [u8; 32] {
        self.checkpoint(&mut |_| {})
    }

    /// Begins a checkpoint of the current state and returns its index. Abandons any checkpoint in
    /// progress.
    pub fn begin_checkpoint(&mut self, out: &mut dyn FnMut(&[u8])) -> u64 {
        // Free the old checkpoint's memory before allocating the new one.
        self.state.freeze = None;
        let freeze = self.freeze_now(out);
        self.state.stored.track_checkpoint(self.state.level.evicts().then_some(freeze.end));
        self.state.freeze = Some(Box::new(freeze));
        let merchants = FrozenMerchants::new(self.state.merchants.entries(), self.state.level);
        self.state.inner.merchants.frozen = Some(merchants);
        self.state.applied
    }

    /// Writes the next `items` merchants or payments of the checkpoint in progress.
    /// [`Self::take_checkpoint_rows`] then returns the rows for the history.
    pub fn checkpoint_slice(
        &mut self,
        items: u64,
        out: &mut dyn FnMut(&[u8]),
    ) -> CheckpointProgress {
        let Some(mut freeze) = self.state.freeze.take() else { return CheckpointProgress::None };
        if !freeze.window.write(&mut freeze.chunks, items, out)
            || !freeze.keys.write(&mut freeze.chunks, items, out)
        {
            self.state.freeze = Some(freeze);
            return CheckpointProgress::More;
        }
        if let Some(mut merchants) = self.state.inner.merchants.frozen.take() {
            self.state.write_merchants(&mut freeze, &mut merchants, items, out);
            if merchants.remaining() > 0 {
                (self.state.inner.merchants.frozen, self.state.freeze) =
                    (Some(merchants), Some(freeze));
                return CheckpointProgress::More;
            }
        }
        let mut batch = HistoryBatch::default();
        self.state.write_payments(&mut freeze, items, &mut batch, out);
        self.state.stored.add_batch(batch);
        if freeze.is_complete() {
            return CheckpointProgress::Done { hash: self.state.write_end(*freeze, out) };
        }
        self.state.freeze = Some(freeze);
        CheckpointProgress::More
    }

    /// Abandons the checkpoint in progress.
    pub fn abandon_checkpoint(&mut self) {
        (self.state.freeze, self.state.inner.merchants.frozen) = (None, None);
        self.state.stored.track_checkpoint(None);
    }

    /// Restores an engine from a checkpoint. It starts as a follower.
    ///
    /// # Errors
    /// [`RestoreError`] unless the chunks are one complete, unaltered checkpoint of this shard.
    pub fn restore<C: AsRef<[u8]>>(
        config: EngineConfig,
        chunks: impl IntoIterator<Item = C>,
    ) -> Result<Self, RestoreError> {
        let mut restore = Restore::new(config);
        for chunk in chunks {
            restore.chunk(chunk.as_ref())?;
        }
        restore.finish()
    }

    /// Takes over the local, unreplicated state of the engine that this one replaces:
    /// subscriptions, and which channels are up. Both engines must be followers.
    pub fn inherit(&mut self, from: &mut Self) {
        debug_assert!(self.term.is_none() && from.term.is_none(), "only followers are brought up");
        self.site.inherit(&mut from.site);
        self.recheck_channels();
        self.delivery.subscribers = std::mem::take(&mut from.delivery.subscribers);
        self.delivery.file_webhooks = std::mem::take(&mut from.delivery.file_webhooks);
        self.state.stored.invalidate_reads(&from.state.stored);
        self.break_rule(from.mutation);
    }

    fn freeze_now(&self, out: &mut dyn FnMut(&[u8])) -> Freeze {
        let mut chunks =
            Chunks::new(self.state.level.number(), self.config.shard, self.state.applied);
        chunks.item(Kind::Head, out, |bytes| self.state.encode_head(bytes));
        let window = self.state.freeze_window(&mut chunks, out);
        let tombstones = self.state.tombstones.iter().map(|(digest, it)| (*digest, *it)).collect();
        let given_up = self.state.outbox.given_up().copied().collect();
        let (older, next) = match self.state.level.evicts() {
            true => self.state.stored.unstored(),
            false => (Vec::new(), 1),
        };
        let (older, end) = (older.into_iter(), self.state.orders.committed);
        let keys = self.state.keys.freeze();
        Freeze {
            chunks,
            window,
            keys,
            tombstones,
            older,
            next,
            end,
            saved: HashMap::new(),
            given_up,
        }
    }

    /// Saves the payment that a record is about to change, if a checkpoint still needs it.
    #[inline]
    pub(super) fn preserve(&mut self, record: &Record<'_>) {
        if self.state.freeze.is_some() {
            self.save_payments(record);
        }
    }

    fn save_payments(&mut self, record: &Record<'_>) {
        let Some(mut freeze) = self.state.freeze.take() else { return };
        // A given-up event may push the oldest off the list, making its payment evictable.
        let pushed_off = match record {
            Record::Delivered { acked: false, .. } => self.state.inner.outbox.oldest_given_up(),
            _ => None,
        };
        // This record follows a restore, and marks all open refunds, captures and profit shares.
        let open = matches!(record, Record::FirstId(_)).then(|| self.state.orders.busy.ones());
        let others = pushed_off.into_iter().chain(open.into_iter().flatten());
        for sequence in record.sequence().into_iter().chain(others) {
            if freeze.is_unwritten(sequence) {
                freeze.saved.entry(sequence).or_insert_with(|| self.state.saved_payment(sequence));
            }
        }
        self.state.freeze = Some(freeze);
    }
}

impl Replicated {
    /// Writes up to `count` merchants, and the tombstones after the last one.
    fn write_merchants(
        &self,
        freeze: &mut Freeze,
        merchants: &mut FrozenMerchants,
        count: u64,
        out: Sink<'_>,
    ) {
        let entries = self.merchants.entries();
        for _ in 0..count.min(merchants.remaining()) {
            freeze.chunks.item(Kind::Merchants, out, |bytes| merchants.write_next(entries, bytes));
        }
        if merchants.remaining() == 0 {
            for (digest, tombstone) in std::mem::take(&mut freeze.tombstones) {
                freeze.chunks.item(Kind::Tombstones, out, |bytes| {
                    encode::tombstone_item(bytes, &digest, &tombstone)
                });
            }
        }
    }

    fn write_payments(
        &self,
        freeze: &mut Freeze,
        payments: u64,
        batch: &mut HistoryBatch,
        out: Sink<'_>,
    ) {
        for _ in 0..payments {
            let Some(sequence) = freeze.next_payment() else { return };
            self.orders.prefetch(sequence + PREFETCH_AHEAD);
            let saved = if freeze.saved.is_empty() { None } else { freeze.saved.remove(&sequence) };
            match saved {
                Some(SavedPayment::Evictable(row)) => batch.rows.extend(row),
                None if self.is_for_history(sequence) => self.add_row(&mut batch.rows, sequence),
                Some(SavedPayment::Open(item)) => {
                    freeze.chunks.item(Kind::Payments, out, |bytes| bytes.extend(item));
                    batch.unstored.push(sequence);
                }
                None => {
                    freeze.chunks.item(Kind::Payments, out, |b| self.encode_item(b, sequence));
                    batch.unstored.push(sequence);
                }
            }
        }
    }

    fn is_for_history(&self, sequence: u64) -> bool {
        self.level.evicts() && self.is_evictable(sequence)
    }

    /// Encodes a payment as an item of a checkpoint.
    fn encode_item(&self, b: &mut Vec<u8>, sequence: u64) {
        if self.level.evicts() {
            put_u64(b, sequence);
        }
        self.encode_payment(b, sequence);
    }

    fn write_end(&self, mut freeze: Freeze, out: &mut dyn FnMut(&[u8])) -> [u8; 32] {
        for event in freeze.given_up.iter().rev() {
            freeze.chunks.item(Kind::GivenUp, out, |bytes| self.encode_given_up(bytes, event));
        }
        freeze.chunks.end(out)
    }

    fn saved_payment(&self, sequence: u64) -> SavedPayment {
        let mut bytes = Vec::with_capacity(256);
        if self.is_for_history(sequence) {
            self.add_row(&mut bytes, sequence);
            return SavedPayment::Evictable(bytes);
        }
        self.encode_item(&mut bytes, sequence);
        SavedPayment::Open(bytes)
    }
}
