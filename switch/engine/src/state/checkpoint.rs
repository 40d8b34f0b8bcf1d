//! Writes a checkpoint while the state changes. `codec/checkpoint/` has its bytes.
//!
//! A large shard must not stall the worker. [`Engine::begin_checkpoint`] freezes the state and
//! writes the head. [`Engine::checkpoint_slice`] writes a few merchants at a time
//! (`merchants/frozen.rs`), then the shut numbers, then a few payments at a time; from level 4 on
//! it also yields the store's rows for settled payments. The rest is copy-on-write: before a record
//! changes a payment that is not written yet, the engine saves the payment's bytes and writes those
//! in its turn. Every record is about one payment, so the cost is one check per record while no
//! checkpoint runs, and one encoding per *touched* payment while one does. Memory: about 250 bytes
//! per payment that is older than the checkpoint and changes before its turn. Payments begun after
//! the checkpoint are ignored.
//!
//! Tested in `tests/checkpoint.rs` and, on every block of every seed of the
//! model, in `testing/replicas.rs`.

use super::eviction::WARM_AHEAD;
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
pub enum Slice {
    /// No checkpoint is under way.
    None,
    /// There is more to write.
    More,
    /// The checkpoint is complete.
    Done {
        /// The state's hash.
        hash: [u8; 32],
    },
}

/// A state that is being written while it changes.
pub(crate) struct Freeze {
    chunks: Chunks,
    window: FrozenWindow,
    keys: FrozenKeys,
    /// The shut numbers, until they are written.
    shut: Vec<([u8; 16], Tombstone)>,
    /// Payments that come before `next`, ascending: older ones that the store lacks.
    early: std::vec::IntoIter<u64>,
    /// The next payment to write.
    next: u64,
    /// The first payment that did not exist yet.
    end: u64,
    /// The saved bytes of payments that changed before their turn.
    kept: HashMap<u64, Kept>,
    /// Events that were given up, newest first.
    given_up: Vec<UndeliveredEvent>,
}

/// The bytes of a payment.
enum Kept {
    /// An item of the checkpoint.
    Open(Vec<u8>),
    /// A row for the store.
    Settled(Vec<u8>),
}

impl Freeze {
    /// The payment whose turn it is.
    fn turn(&mut self) -> Option<u64> {
        let early = self.early.next();
        early.or_else(|| {
            let sequence = self.next;
            self.next += u64::from(sequence < self.end);
            (sequence < self.end).then_some(sequence)
        })
    }

    /// Whether the payment is still to be written.
    fn awaits(&self, sequence: u64) -> bool {
        let early = self.early.as_slice();
        (self.next..self.end).contains(&sequence) || early.binary_search(&sequence).is_ok()
    }

    fn is_whole(&self) -> bool {
        self.early.as_slice().is_empty() && self.next == self.end
    }
}

/// A slice's results for the store.
#[derive(Default)]
pub(crate) struct Aside {
    /// Settled payments, as [`crate::rows`] reads them.
    pub(crate) rows: Vec<u8>,
    /// The sequences of the payments that are not settled.
    pub(crate) outside: Vec<u64>,
}

impl Engine {
    /// Writes the whole committed state in one call, chunk by chunk, and returns its hash. See
    /// [`Self::begin_checkpoint`] for the incremental way.
    pub fn checkpoint(&self, out: &mut dyn FnMut(&[u8])) -> [u8; 32] {
        let mut freeze = self.freeze_now(out);
        freeze.window.write(&mut freeze.chunks, u64::MAX, out);
        freeze.keys.write(&mut freeze.chunks, u64::MAX, out);
        let mut merchants = FrozenMerchants::new(self.state.merchants.entries(), self.state.level);
        self.state.write_merchants(&mut freeze, &mut merchants, u64::MAX, out);
        self.state.write_payments(&mut freeze, u64::MAX, &mut Aside::default(), out);
        self.state.write_end(freeze, out)
    }

    /// SHA-256 over the replicated state: equal on every replica at the same
    /// applied index. Walks everything: for checks, not for the hot path.
    pub fn state_hash(&self) -> [u8; 32] {
        self.checkpoint(&mut |_| {})
    }

    /// Begins a checkpoint of the current state and returns its index. Abandons any checkpoint
    /// under way.
    pub fn begin_checkpoint(&mut self, out: &mut dyn FnMut(&[u8])) -> u64 {
        // Free the old checkpoint's memory before allocating the new one.
        self.state.freeze = None;
        let freeze = self.freeze_now(out);
        self.state.stored.expect(self.state.level.forgets().then_some(freeze.end));
        self.state.freeze = Some(Box::new(freeze));
        let merchants = FrozenMerchants::new(self.state.merchants.entries(), self.state.level);
        self.state.inner.merchants.frozen = Some(merchants);
        self.state.applied
    }

    /// Writes the next `items` merchants or payments of the checkpoint under way.
    /// [`Self::checkpoint_rows`] then returns the rows for the store.
    pub fn checkpoint_slice(&mut self, items: u64, out: &mut dyn FnMut(&[u8])) -> Slice {
        let Some(mut freeze) = self.state.freeze.take() else { return Slice::None };
        if !freeze.window.write(&mut freeze.chunks, items, out)
            || !freeze.keys.write(&mut freeze.chunks, items, out)
        {
            self.state.freeze = Some(freeze);
            return Slice::More;
        }
        if let Some(mut merchants) = self.state.inner.merchants.frozen.take() {
            self.state.write_merchants(&mut freeze, &mut merchants, items, out);
            if merchants.remaining() > 0 {
                (self.state.inner.merchants.frozen, self.state.freeze) =
                    (Some(merchants), Some(freeze));
                return Slice::More;
            }
        }
        let mut aside = Aside::default();
        self.state.write_payments(&mut freeze, items, &mut aside, out);
        self.state.stored.put_aside(aside);
        if freeze.is_whole() {
            return Slice::Done { hash: self.state.write_end(*freeze, out) };
        }
        self.state.freeze = Some(freeze);
        Slice::More
    }

    /// Abandons the checkpoint under way.
    pub fn abandon_checkpoint(&mut self) {
        (self.state.freeze, self.state.inner.merchants.frozen) = (None, None);
        self.state.stored.expect(None);
    }

    /// Restores an engine from a checkpoint. It starts as a follower.
    ///
    /// # Errors
    /// [`RestoreError`] for anything but the whole of one checkpoint of this
    /// shard, unaltered.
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
        self.look_at_channels();
        self.delivery.subscribers = std::mem::take(&mut from.delivery.subscribers);
        self.state.stored.follow(&from.state.stored);
        self.break_rule(from.mutation);
    }

    fn freeze_now(&self, out: &mut dyn FnMut(&[u8])) -> Freeze {
        let mut chunks =
            Chunks::new(self.state.level.number(), self.config.shard, self.state.applied);
        chunks.item(Kind::Head, out, |bytes| self.state.encode_head(bytes));
        let window = self.state.freeze_window(&mut chunks, out);
        let shut = self.state.tombstones.iter().map(|(digest, it)| (*digest, *it)).collect();
        let given_up = self.state.outbox.given_up().copied().collect();
        let (early, next) = match self.state.level.forgets() {
            true => self.state.stored.lacks(),
            false => (Vec::new(), 1),
        };
        let (early, end) = (early.into_iter(), self.state.orders.committed);
        let keys = self.state.keys.freeze();
        Freeze { chunks, window, keys, shut, early, next, end, kept: HashMap::new(), given_up }
    }

    /// Keeps the bytes of the payment that a record is about to change, when the
    /// checkpoint under way still needs them.
    #[inline]
    pub(super) fn preserve(&mut self, record: &Record<'_>) {
        if self.state.freeze.is_some() {
            self.keep_payment(record);
        }
    }

    fn keep_payment(&mut self, record: &Record<'_>) {
        let Some(mut freeze) = self.state.freeze.take() else { return };
        // A given-up event may push the oldest off the list, which settles that one's payment.
        let pushed_off = match record {
            Record::Delivered { taken: false, .. } => self.state.inner.outbox.oldest_given_up(),
            _ => None,
        };
        // A restore marks all open follow-ups.
        let open = matches!(record, Record::FirstId(_)).then(|| self.state.orders.busy.ones());
        let others = pushed_off.into_iter().chain(open.into_iter().flatten());
        for sequence in record.sequence().into_iter().chain(others) {
            if freeze.awaits(sequence) {
                freeze.kept.entry(sequence).or_insert_with(|| self.state.kept(sequence));
            }
        }
        self.state.freeze = Some(freeze);
    }
}

impl Replicated {
    /// Writes up to `count` merchants, and the shut numbers after the last one.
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
            for (digest, number) in std::mem::take(&mut freeze.shut) {
                freeze.chunks.item(Kind::Shut, out, |bytes| encode::shut(bytes, &digest, &number));
            }
        }
    }

    fn write_payments(&self, freeze: &mut Freeze, payments: u64, aside: &mut Aside, out: Sink<'_>) {
        for _ in 0..payments {
            let Some(sequence) = freeze.turn() else { return };
            self.orders.warm(sequence + WARM_AHEAD);
            let kept = if freeze.kept.is_empty() { None } else { freeze.kept.remove(&sequence) };
            match kept {
                Some(Kept::Settled(row)) => aside.rows.extend(row),
                None if self.is_for_store(sequence) => self.add_row(&mut aside.rows, sequence),
                Some(Kept::Open(item)) => {
                    freeze.chunks.item(Kind::Payments, out, |bytes| bytes.extend(item));
                    aside.outside.push(sequence);
                }
                None => {
                    freeze.chunks.item(Kind::Payments, out, |b| self.encode_item(b, sequence));
                    aside.outside.push(sequence);
                }
            }
        }
    }

    fn is_for_store(&self, sequence: u64) -> bool {
        self.level.forgets() && self.is_evictable(sequence)
    }

    /// A payment as an item of a checkpoint.
    fn encode_item(&self, b: &mut Vec<u8>, sequence: u64) {
        if self.level.forgets() {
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

    fn kept(&self, sequence: u64) -> Kept {
        let mut bytes = Vec::with_capacity(256);
        if self.is_for_store(sequence) {
            self.add_row(&mut bytes, sequence);
            return Kept::Settled(bytes);
        }
        self.encode_item(&mut bytes, sequence);
        Kept::Open(bytes)
    }
}
