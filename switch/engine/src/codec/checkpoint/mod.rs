//! Checkpoints: the committed state of a shard, serialized and restored.
//!
//! The bytes are canonical: all replicas that applied the same blocks write the same bytes and
//! chunk borders, whether they led, restarted or were restored. The last chunk's sum is therefore
//! the state's hash. A checkpoint holds nothing volatile: no proposals, waiters, cases, deliveries
//! or admitted limits.
//!
//! ## Bytes
//! A checkpoint is a sequence of chunks of at most 256 KiB, little endian:
//!
//! | at | field | type |
//! |---|---|---|
//! | 0 | magic `PSWK` | 4 bytes |
//! | 4 | version: the level of the state ([`super::Level`]) | u16 |
//! | 6 | kind: 1 head, 7 restore window, 2 merchants, 5 numbers that are shut, 3 payments, 6 events that were given up, 4 end | u8 |
//! | 7 | zero | u8 |
//! | 8 | shard | u16 |
//! | 10 | zero | u16 |
//! | 12 | number of the chunk, from 0 | u32 |
//! | 16 | index of the last block applied | u64 |
//! | 24 | bytes of the body | u32 |
//! | 28 | items in the body | u32 |
//! | 32 | SHA-256(sum of the chunk before, zeros at first; bytes 0-31; body) | 32 bytes |
//! | 64 | body | |
//!
//! The head comes first: payments (u64), merchants (u32), then ignored records, MANUAL attempts,
//! MANUAL refunds and drained sites (u64 each). Level 2 adds the count of given-up events (u64) and
//! the channel names after a count (u16). Level 3 adds the default accounts, level 5 what I
//! records have said of ids, and level 6 the drained channels after a count (u16). Level 7 adds the
//! counts of trace numbers, and level 8 the settings, here and in each merchant. Then follow the
//! merchants in order of creation, the shut numbers by digest (from level 2 on), the payments by
//! sequence (from level 4 on only unsettled ones, each after its sequence, u64), the given-up
//! events, oldest first (from level 2 on), and one end without items. An item never crosses a
//! chunk: the first item that does not fit closes the chunk. `encode.rs` writes the items and
//! `restore.rs` reads them, field by field in the same order. Undelivered events are stored with
//! their payment. The key index and all other derived data are rebuilt on restore.
//!
//! From level 9 on, the namespace (16 bytes) follows the drained sites, at a fixed offset. A
//! restored log has its window between the head and the merchants (`window/codec.rs`).
//!
//! ## Slices
//! A large shard must not stall the worker. [`Engine::begin_checkpoint`] freezes the state and
//! writes the head. [`Engine::checkpoint_slice`] writes a few merchants at a time (`merchants.rs`),
//! then the shut numbers, then a few payments at a time; from level 4 on
//! it also yields the store's rows for settled payments. The rest is copy-on-write: before a record
//! changes a payment that is not written yet, the engine saves the payment's bytes and writes those
//! in its turn. Every record is about one payment, so the cost is one check per record while no
//! checkpoint runs, and one encoding per *touched* payment while one does. Memory: about 250 bytes
//! per payment that is older than the checkpoint and changes before its turn. Payments begun after
//! the checkpoint are ignored.
//!
//! Tested in `tests/checkpoint.rs` and, on every block of every seed of the
//! model, in `tests/replicas.rs`.

mod encode;
mod merchants;
mod restore;

pub(crate) use merchants::FrozenMerchants;
pub use restore::{Restore, RestoreError, checkpoint_namespace};

use super::Engine;
use super::merchant::Merchant;
use super::outbox::UndeliveredEvent;
use super::record::{Record, put_u64};
use super::settled::WARM_AHEAD;
use super::shut::Number;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::sync::Arc;

/// Largest chunk in bytes, its header included.
pub const CHUNK_BYTES_MAX: usize = 256 << 10;
const MAGIC: [u8; 4] = *b"PSWK";
const HEADER_LEN: usize = 64;
/// The part of the header that is summed.
const SUMMED_LEN: usize = 32;

/// The kind of items in a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Kind {
    Head = 1,
    Merchants = 2,
    Payments = 3,
    End = 4,
    Shut = 5,
    GivenUp = 6,
    Window = 7,
}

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
pub(super) struct Freeze {
    chunks: Chunks,
    /// The shut numbers, until they are written.
    shut: Vec<([u8; 16], Number)>,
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
pub(super) struct Aside {
    /// Settled payments, as [`super::rows`] reads them.
    pub(super) rows: Vec<u8>,
    /// The sequences of the payments that are not settled.
    pub(super) outside: Vec<u64>,
}

/// Puts items into chunks.
struct Chunks {
    version: u16,
    shard: u16,
    applied: u64,
    number: u32,
    kind: Kind,
    items: u32,
    /// Room for the header, and the body so far.
    buffer: Vec<u8>,
    sum: [u8; 32],
}

impl Chunks {
    fn new(version: u16, shard: u16, applied: u64) -> Self {
        let (number, kind, items) = (0, Kind::Head, 0);
        let buffer = vec![0; HEADER_LEN];
        Self { version, shard, applied, number, kind, items, buffer, sum: [0; 32] }
    }

    /// Adds the bytes that `write` appends as one item.
    fn item(&mut self, kind: Kind, out: &mut dyn FnMut(&[u8]), write: impl FnOnce(&mut Vec<u8>)) {
        if kind != self.kind {
            self.close(self.buffer.len(), out);
            self.kind = kind;
        }
        let start = self.buffer.len();
        write(&mut self.buffer);
        if self.buffer.len() > CHUNK_BYTES_MAX {
            self.close(start, out);
        }
        debug_assert!(self.buffer.len() <= CHUNK_BYTES_MAX, "an item fits into a chunk");
        self.items += 1;
    }

    /// Closes the chunk at `end`; the remaining bytes begin the next one.
    fn close(&mut self, end: usize, out: &mut dyn FnMut(&[u8])) {
        let header = &mut self.buffer[..HEADER_LEN];
        header[..4].copy_from_slice(&MAGIC);
        header[4..6].copy_from_slice(&self.version.to_le_bytes());
        header[6] = self.kind as u8;
        header[8..10].copy_from_slice(&self.shard.to_le_bytes());
        header[12..16].copy_from_slice(&self.number.to_le_bytes());
        header[16..24].copy_from_slice(&self.applied.to_le_bytes());
        header[24..28].copy_from_slice(&((end - HEADER_LEN) as u32).to_le_bytes());
        header[28..32].copy_from_slice(&self.items.to_le_bytes());
        self.sum = sum_of(&self.sum, &self.buffer[..end]);
        self.buffer[SUMMED_LEN..HEADER_LEN].copy_from_slice(&self.sum);
        out(&self.buffer[..end]);
        self.buffer.drain(HEADER_LEN..end);
        (self.number, self.items) = (self.number + 1, 0);
    }

    /// Closes the open chunk and writes the end chunk.
    fn end(&mut self, out: &mut dyn FnMut(&[u8])) -> [u8; 32] {
        self.close(self.buffer.len(), out);
        self.kind = Kind::End;
        self.close(self.buffer.len(), out);
        self.sum
    }
}

fn sum_of(before: &[u8; 32], chunk: &[u8]) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(before);
    hash.update(&chunk[..SUMMED_LEN]);
    hash.update(&chunk[HEADER_LEN..]);
    hash.finalize().into()
}

impl Engine {
    /// Writes the whole committed state in one call, chunk by chunk, and returns its hash. See
    /// [`Self::begin_checkpoint`] for the incremental way.
    pub fn checkpoint(&self, out: &mut dyn FnMut(&[u8])) -> [u8; 32] {
        let mut freeze = self.freeze_now(out);
        let mut merchants = FrozenMerchants::new(self.merchants.entries(), self.level);
        self.write_merchants(&mut freeze, &mut merchants, u64::MAX, out);
        self.write_payments(&mut freeze, u64::MAX, &mut Aside::default(), out);
        self.write_end(freeze, out)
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
        self.freeze = None;
        let freeze = self.freeze_now(out);
        self.stored.expect(self.level.forgets().then_some(freeze.end));
        self.freeze = Some(Box::new(freeze));
        self.merchants.frozen = Some(FrozenMerchants::new(self.merchants.entries(), self.level));
        self.applied
    }

    /// Writes the next `items` merchants or payments of the checkpoint under way.
    /// [`Self::checkpoint_rows`] then returns the rows for the store.
    pub fn checkpoint_slice(&mut self, items: u64, out: &mut dyn FnMut(&[u8])) -> Slice {
        let Some(mut freeze) = self.freeze.take() else { return Slice::None };
        if let Some(mut merchants) = self.merchants.frozen.take() {
            self.write_merchants(&mut freeze, &mut merchants, items, out);
            if merchants.remaining() > 0 {
                (self.merchants.frozen, self.freeze) = (Some(merchants), Some(freeze));
                return Slice::More;
            }
        }
        let mut aside = Aside::default();
        self.write_payments(&mut freeze, items, &mut aside, out);
        self.stored.put_aside(aside);
        if freeze.is_whole() {
            return Slice::Done { hash: self.write_end(*freeze, out) };
        }
        self.freeze = Some(freeze);
        Slice::More
    }

    /// Abandons the checkpoint under way.
    pub fn abandon_checkpoint(&mut self) {
        (self.freeze, self.merchants.frozen) = (None, None);
        self.stored.expect(None);
    }

    /// Restores an engine from a checkpoint. It starts as a follower.
    ///
    /// # Errors
    /// [`RestoreError`] for anything but the whole of one checkpoint of this
    /// shard, unaltered.
    pub fn restore<C: AsRef<[u8]>>(
        config: super::EngineConfig,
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
        for (channel, old) in self.channels.iter_mut().zip(&mut from.channels) {
            (channel.up, channel.reached) = (old.up, old.reached);
            channel.missed_us = old.missed_us;
            channel.health = Arc::clone(&old.health);
            channel.signers.inherit(&mut old.signers);
        }
        self.demand = std::mem::take(&mut from.demand);
        self.guide = Arc::clone(&from.guide);
        self.drains_of_first = Arc::clone(&from.drains_of_first);
        self.window_of_first = Arc::clone(&from.window_of_first);
        self.restore_of_first = from.restore_of_first;
        self.routes = Arc::clone(&from.routes);
        self.look_at_channels();
        self.outbox.inherit(&mut from.outbox);
        self.stored.follow(&from.stored);
        self.break_rule(from.mutation);
    }

    /// The committed merchants, in no particular order. A restore does not report them through
    /// [`super::Outputs::merchants`].
    pub fn merchants(&self) -> impl Iterator<Item = &Merchant> {
        self.merchants.entries().iter().map(|entry| &entry.merchant)
    }

    fn freeze_now(&self, out: &mut dyn FnMut(&[u8])) -> Freeze {
        let mut chunks = Chunks::new(self.level.number(), self.config.shard, self.applied);
        chunks.item(Kind::Head, out, |bytes| self.encode_head(bytes));
        self.encode_window(|write| chunks.item(Kind::Window, out, write));
        let shut = self.shut.iter().map(|(digest, number)| (*digest, *number)).collect();
        let given_up = self.outbox.given_up().copied().collect();
        let (early, next) = match self.level.forgets() {
            true => self.stored.lacks(),
            false => (Vec::new(), 1),
        };
        let (early, end) = (early.into_iter(), self.orders.committed);
        Freeze { chunks, shut, early, next, end, kept: HashMap::new(), given_up }
    }

    /// Writes up to `count` merchants, and the shut numbers after the last one.
    fn write_merchants(
        &self,
        freeze: &mut Freeze,
        merchants: &mut FrozenMerchants,
        count: u64,
        out: &mut dyn FnMut(&[u8]),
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

    fn write_payments(
        &self,
        freeze: &mut Freeze,
        payments: u64,
        aside: &mut Aside,
        out: &mut dyn FnMut(&[u8]),
    ) {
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
        self.level.forgets() && self.is_settled(sequence)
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

    /// Keeps the bytes of the payment that a record is about to change, when the
    /// checkpoint under way still needs them.
    #[inline]
    pub(super) fn preserve(&mut self, record: &Record<'_>) {
        if self.freeze.is_some() {
            self.keep_payment(record);
        }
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

    fn keep_payment(&mut self, record: &Record<'_>) {
        let Some(mut freeze) = self.freeze.take() else { return };
        // A given-up event may push the oldest off the list, which settles that one's payment.
        let pushed_off = match record {
            Record::Delivered { taken: false, .. } => self.outbox.oldest_given_up(),
            _ => None,
        };
        for sequence in record.sequence().into_iter().chain(pushed_off) {
            if freeze.awaits(sequence) {
                freeze.kept.entry(sequence).or_insert_with(|| self.kept(sequence));
            }
        }
        self.freeze = Some(freeze);
    }
}

#[cfg(test)]
pub(super) mod testing {
    use super::*;

    /// Chunks with any kinds, counts and bodies, and the sums that fit.
    pub(crate) fn sealed(
        version: u16,
        shard: u16,
        applied: u64,
        bodies: &[(u8, u32, Vec<u8>)],
    ) -> Vec<Vec<u8>> {
        let (mut chunks, mut sum) = (Vec::<Vec<u8>>::new(), [0; 32]);
        for (kind, items, body) in bodies {
            let mut chunk = MAGIC.to_vec();
            chunk.extend_from_slice(&version.to_le_bytes());
            chunk.extend_from_slice(&[*kind, 0]);
            chunk.extend_from_slice(&shard.to_le_bytes());
            chunk.extend_from_slice(&[0; 2]);
            chunk.extend_from_slice(&(chunks.len() as u32).to_le_bytes());
            chunk.extend_from_slice(&applied.to_le_bytes());
            chunk.extend_from_slice(&(body.len() as u32).to_le_bytes());
            chunk.extend_from_slice(&items.to_le_bytes());
            chunk.extend_from_slice(&[0; SUMMED_LEN]);
            chunk.extend_from_slice(body);
            sum = sum_of(&sum, &chunk);
            chunk[SUMMED_LEN..HEADER_LEN].copy_from_slice(&sum);
            chunks.push(chunk);
        }
        chunks
    }
}
