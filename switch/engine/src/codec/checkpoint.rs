//! Checkpoints: the committed state of a shard, serialised and restored.
//!
//! The encoding is canonical: all replicas that applied the same log entries write the same chunks,
//! whether they led, restarted or were restored. The last chunk's hash is therefore the state's
//! hash. A checkpoint holds none of the leader's volatile data, such as proposals, waiting
//! requests, scheduled queries and deliveries, or uncommitted use of limits.
//!
//! ## Bytes
//! A checkpoint is a sequence of chunks of at most 256 KiB, little endian:
//!
//! | at | field | type |
//! |---|---|---|
//! | 0 | magic `PSWK` | 4 bytes |
//! | 4 | version: the level of the state ([`crate::Level`]) | u16 |
//! | 6 | kind: 1 head, 7 restore window, 8 provider keys, 2 merchants, 5 tombstones, 3 payments, 6 given-up events, 4 end | u8 |
//! | 7 | zero | u8 |
//! | 8 | shard | u16 |
//! | 10 | zero | u16 |
//! | 12 | index of the chunk, from 0 | u32 |
//! | 16 | index of the last block applied | u64 |
//! | 24 | bytes of the body | u32 |
//! | 28 | items in the body | u32 |
//! | 32 | SHA-256(hash of the previous chunk, zeros at first; bytes 0-31; body) | 32 bytes |
//! | 64 | body | |
//!
//! The head comes first: payments (u64), merchants (u32), then ignored records, MANUAL attempts,
//! MANUAL refunds and drained sites (u64 each). Level 2 adds the count of given-up events (u64) and
//! the channel names after a count (u16). Level 3 adds the default accounts, level 5 the ID offsets
//! from `I` records, and level 6 the drained channels after a count (u16). Level 7 adds the counts
//! of trace numbers, and level 8 the settings, here and in each merchant. Then follow the merchants
//! in order of creation, the tombstones (blocked order IDs) by digest (from level 2 on), the
//! payments by sequence (from level 4 on only open ones, each after its sequence, u64), the
//! given-up events, oldest first (from level 2 on), and an empty end chunk. An item never crosses a
//! chunk: the first item that does not fit closes the chunk. `encode.rs` writes the items and
//! `decode.rs` reads them, field by field in the same order. Undelivered events are stored with
//! their payment. The key index and all other derived data are rebuilt on restore.
//!
//! From level 9 on, the namespace (the 16-byte mask of provider IDs) follows the drained sites at a
//! fixed offset, and then the count of payment link entries (u64). A restored log has its restore
//! window between the head and the merchants (`codec/restore.rs`). Level 10 adds the forcibly
//! removed sites (u64) before the count of given-up events. Level 11 follows the drained channels
//! with the drains of held channels, the maintenance windows and `unlisted_from_ms` (u64). Level 12
//! adds the replaced accounts to the restore window, and the provider keys after it. From level 13
//! on, the top bit of `FollowUp::class` marks an operation that was open at a restore.

pub(crate) mod decode;
pub(crate) mod encode;

use hashing::Sha256;

/// Largest chunk in bytes, its header included.
pub const CHUNK_BYTES_MAX: usize = 256 << 10;
const MAGIC: [u8; 4] = *b"PSWK";
const HEADER_LEN: usize = 64;
/// The number of header bytes that the chunk's hash covers.
const HASHED_LEN: usize = 32;

/// Receives the chunks.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(&[u8]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    Head = 1,
    Merchants = 2,
    Payments = 3,
    End = 4,
    Tombstones = 5,
    GivenUp = 6,
    Window = 7,
    Keys = 8,
}

/// A writer that packs items into hash-chained chunks.
pub(crate) struct Chunks {
    version: u16,
    pub(crate) shard: u16,
    pub(crate) applied: u64,
    index: u32,
    kind: Kind,
    items: u32,
    /// Space for the header, followed by the body so far.
    buffer: Vec<u8>,
    hash: [u8; 32],
}

impl Chunks {
    pub(crate) fn new(version: u16, shard: u16, applied: u64) -> Self {
        let (number, kind, items) = (0, Kind::Head, 0);
        let buffer = vec![0; HEADER_LEN];
        Self { version, shard, applied, index: number, kind, items, buffer, hash: [0; 32] }
    }

    /// Adds the bytes that `write` appends as one item.
    pub(crate) fn item(&mut self, kind: Kind, out: Sink<'_>, write: impl FnOnce(&mut Vec<u8>)) {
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
    fn close(&mut self, end: usize, out: Sink<'_>) {
        let header = &mut self.buffer[..HEADER_LEN];
        header[..4].copy_from_slice(&MAGIC);
        header[4..6].copy_from_slice(&self.version.to_le_bytes());
        header[6] = self.kind as u8;
        header[8..10].copy_from_slice(&self.shard.to_le_bytes());
        header[12..16].copy_from_slice(&self.index.to_le_bytes());
        header[16..24].copy_from_slice(&self.applied.to_le_bytes());
        header[24..28].copy_from_slice(&((end - HEADER_LEN) as u32).to_le_bytes());
        header[28..32].copy_from_slice(&self.items.to_le_bytes());
        self.hash = chunk_hash(&self.hash, &self.buffer[..end]);
        self.buffer[HASHED_LEN..HEADER_LEN].copy_from_slice(&self.hash);
        out(&self.buffer[..end]);
        self.buffer.drain(HEADER_LEN..end);
        (self.index, self.items) = (self.index + 1, 0);
    }

    /// Closes the open chunk and writes the end chunk.
    pub(crate) fn end(&mut self, out: Sink<'_>) -> [u8; 32] {
        self.close(self.buffer.len(), out);
        self.kind = Kind::End;
        self.close(self.buffer.len(), out);
        self.hash
    }
}

fn chunk_hash(previous: &[u8; 32], chunk: &[u8]) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(previous);
    hash.update(&chunk[..HASHED_LEN]);
    hash.update(&chunk[HEADER_LEN..]);
    hash.finalize()
}

#[cfg(test)]
pub(crate) mod testing {
    use super::*;

    /// Builds chunks with arbitrary kinds, item counts and bodies, but valid hashes.
    pub(crate) fn sealed(
        version: u16,
        shard: u16,
        applied: u64,
        bodies: &[(u8, u32, Vec<u8>)],
    ) -> Vec<Vec<u8>> {
        let (mut chunks, mut hash) = (Vec::<Vec<u8>>::new(), [0; 32]);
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
            chunk.extend_from_slice(&[0; HASHED_LEN]);
            chunk.extend_from_slice(body);
            hash = chunk_hash(&hash, &chunk);
            chunk[HASHED_LEN..HEADER_LEN].copy_from_slice(&hash);
            chunks.push(chunk);
        }
        chunks
    }
}
