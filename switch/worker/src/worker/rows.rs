//! Writes final payments (*rows*) to the site's history, and reads them for other sites. A row's
//! *sequence* is its payment's number in the shard. A history is *covered* up to a block (Raft
//! entry) if it has all payments that were final by then.
//!
//! A chunk of rows consists of the magic `rows`, a block index that no row is newer than (u64), and
//! the rows in the format that [`rows`] reads.

use std::sync::Arc;

use bytes::Bytes;
use history::{Damage, Extent, History, HistoryError, Row};

use crate::engine::{CHUNK_BYTES_MAX, digest_of, put_row, rows};

/// The size of one write to the history. A few large writes cost the store least.
const WRITE_BYTES: usize = 32 << 20;
/// The prefix of a chunk of rows. Checkpoint chunks start differently.
const MAGIC: &[u8; 4] = b"rows";
const HEADER_LEN: usize = MAGIC.len() + 8;
/// The size of a chunk. It is small in tests, which need several chunks of few payments.
const CHUNK_BYTES: usize = if cfg!(test) { 512 } else { CHUNK_BYTES_MAX };

/// A gap in a shard's history at this site: the payments that became final after block `since`, up
/// to block `through`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(super) since: u64,
    pub(super) through: u64,
}

impl Gap {
    /// Returns the gap, if any, for a checkpoint at `through` that omits `evicted` payments.
    pub(crate) fn of(extent: Extent, through: u64, evicted: u64) -> Option<Self> {
        if extent.covered < through {
            return Some(Self { since: extent.covered, through });
        }
        (extent.payments < evicted).then_some(Self { since: 0, through })
    }
}

/// Whether a chunk has final payments, not a part of a checkpoint.
pub(super) fn is_rows(chunk: &[u8]) -> bool {
    chunk.starts_with(MAGIC)
}

/// Splits a chunk into the block index that no row is newer than, and the rows.
pub(crate) fn split_chunk(chunk: &[u8]) -> Option<(u64, &[u8])> {
    let (newest, body) = chunk.strip_prefix(MAGIC)?.split_first_chunk()?;
    Some((u64::from_le_bytes(*newest), body))
}

/// Reads a chunk of the rows newer than `since`, starting at sequence `from`. Returns the chunk,
/// empty if there are no rows, and the sequence at which the next chunk starts.
pub(crate) fn read_chunk(
    history: &dyn History,
    shard: u16,
    since: u64,
    from: u64,
) -> Result<(Bytes, Option<u64>), HistoryError> {
    let (mut chunk, mut next) = ([&MAGIC[..], &[0; 8]].concat(), None);
    history.rows(shard, since, from, &mut |sequence, state| {
        let end = chunk.len();
        put_row(&mut chunk, sequence, state);
        if chunk.len() > CHUNK_BYTES && end > HEADER_LEN {
            chunk.truncate(end);
            next = Some(sequence);
        }
        next.is_none()
    })?;
    chunk[MAGIC.len()..HEADER_LEN].copy_from_slice(&history.extent(shard).newest.to_le_bytes());
    Ok((if chunk.len() > HEADER_LEN { chunk.into() } else { Bytes::new() }, next))
}

/// Writes the rows that bring a shard's history up to block `through`, in sequence order.
pub(crate) struct RowWriter {
    history: Arc<dyn History>,
    shard: u16,
    through: u64,
    /// The newest block of any row. Rows from another site may be newer than `through`, in which
    /// case the log has those later changes.
    newest: u64,
    /// The buffered rows that are not written yet.
    parts: Vec<Vec<u8>>,
    bytes: usize,
}

impl RowWriter {
    pub(crate) fn new(history: &Arc<dyn History>, shard: u16, through: u64) -> Self {
        let history = Arc::clone(history);
        Self { history, shard, through, newest: through, parts: Vec::new(), bytes: 0 }
    }

    /// Buffers rows in the format that [`rows`] reads, and writes them at `WRITE_BYTES`.
    pub(crate) fn add(&mut self, part: Vec<u8>) -> Result<(), HistoryError> {
        self.bytes += part.len();
        self.parts.push(part);
        if self.bytes < WRITE_BYTES { Ok(()) } else { self.write() }
    }

    /// Adds a chunk from [`read_chunk`]. Skips rows already stored, which would take space twice.
    pub(super) fn add_chunk(&mut self, chunk: &[u8]) -> Result<(), HistoryError> {
        if chunk.is_empty() {
            return Ok(());
        }
        let (newest, body) = split_chunk(chunk).ok_or(Damage::Row)?;
        self.newest = self.newest.max(newest);
        let mut part = Vec::new();
        for (sequence, state) in rows(body) {
            if self.history.state(self.shard, sequence)?.as_deref() != Some(state) {
                put_row(&mut part, sequence, state);
            }
        }
        self.add(part)
    }

    /// Makes the rows so far durable.
    pub(crate) fn write(&mut self) -> Result<(), HistoryError> {
        if std::mem::take(&mut self.bytes) == 0 {
            return Ok(());
        }
        // The history is ahead if a later snapshot arrived but was not installed. These rows may
        // overwrite that snapshot's newer ones, so the history is complete only up to `through`.
        if self.history.extent(self.shard).covered > self.through {
            self.history.cover(self.shard, self.through)?;
        }
        let parts = std::mem::take(&mut self.parts);
        let with_digest = |(sequence, state)| Some((sequence, digest_of(state)?, state));
        // The rows are collected first, so that the store knows their count.
        let all: Vec<_> =
            parts.iter().flat_map(|part| rows(part)).filter_map(with_digest).collect();
        let row = |&(sequence, digest, state): &(_, _, &[u8])| Row {
            sequence,
            digest,
            state: state.to_vec(),
        };
        self.history.put(self.shard, self.newest, &mut all.iter().map(row))
    }

    /// Writes the remaining rows and marks the history as covered up to `through`.
    pub(super) fn finish(mut self) -> Result<(), HistoryError> {
        self.write()?;
        self.history.cover(self.shard, self.through)
    }
}
