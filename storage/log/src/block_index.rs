//! A sparse index, in bounded memory, of where each shard's blocks are in the log.
//!
//! An entry gives a batch and the index at which the shard's blocks start there. Between two
//! entries the log holds the blocks of the indexes between them, in order and once. That holds
//! because a block that overwrites an earlier index creates its own entry and drops the entries it
//! replaces. So a reader that reads up to the next entry's index and continues at that entry's
//! position never meets a replaced block.

use std::collections::VecDeque;

use crate::format::{BATCH_HEADER_BYTES, BLOCK_BYTES};
use crate::frame::{Frame, FrameKind};
use crate::release::SegmentContents;
use crate::scan::{FrameLocation, Position};

/// The initial distance between a shard's entries. It doubles when they exceed `ENTRIES_MAX`.
const STRIDE_BYTES: u64 = 256 << 10;
/// The maximum number of entries per shard, which take 96 KiB of memory.
const ENTRIES_MAX: usize = 4096;
/// The maximum number of runs in a read plan. A longer range takes several plans.
const RUNS_MAX: usize = 64;

#[derive(Debug, Clone, Copy)]
struct Entry {
    index: u64,
    segment: u64,
    block: u32,
    /// Whether the entry is exempt from thinning, because it replaces earlier blocks or is the
    /// shard's first in its segment.
    pinned: bool,
}

impl Entry {
    fn at(&self) -> Position {
        Position { segment: self.segment, offset: u64::from(self.block) * BLOCK_BYTES as u64 }
    }
}

/// A shard's frames in the batch being filled.
#[derive(Debug, Clone, Copy)]
struct OpenBatch {
    /// Lowest index, and the one after the newest; `None` before the first block.
    span: Option<(u64, u64)>,
    /// The index after which the shard's chain restarts, if this batch has a base frame.
    base: Option<u64>,
}

#[derive(Debug)]
struct ShardIndex {
    /// Sorted by index, and thereby also by position.
    entries: VecDeque<Entry>,
    /// The index after the newest block of a closed batch.
    next: u64,
    open: Option<OpenBatch>,
    stride: u64,
    /// The log's length in bytes when the newest entry was added.
    last_entry_at: u64,
}

impl Default for ShardIndex {
    fn default() -> ShardIndex {
        let entries = VecDeque::new();
        ShardIndex { entries, next: 0, open: None, stride: STRIDE_BYTES, last_entry_at: 0 }
    }
}

/// The sparse index of all shards.
#[derive(Debug, Default)]
pub(crate) struct BlockIndex {
    shards: Vec<ShardIndex>,
    /// Shards with blocks in the batch being filled.
    touched: Vec<u16>,
    /// Bytes of log up to the newest closed batch.
    log_bytes: u64,
    newest: Position,
}

/// A part of a read plan: the blocks from this position up to the next run's index.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BlockRun {
    pub(crate) index: u64,
    pub(crate) at: Position,
}

/// The positions of a shard's blocks `from..to`, valid until their segments are deleted.
#[derive(Debug, Clone)]
pub struct ReadPlan {
    pub(crate) shard: u16,
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) runs: Vec<BlockRun>,
    /// The end of the durable data when the plan was made.
    pub(crate) end: Position,
    pub(crate) prev_chain: Option<[u8; 32]>,
}

impl ReadPlan {
    /// The first index that will be read.
    pub fn from(&self) -> u64 {
        self.from
    }

    /// The index after the last one that can be read.
    pub fn to(&self) -> u64 {
        self.to
    }

    /// Requires the first block to follow this chain value. Otherwise the first block's own chain
    /// value is trusted, because recovery has verified it.
    #[must_use]
    pub fn after(mut self, chain: [u8; 32]) -> ReadPlan {
        self.prev_chain = Some(chain);
        self
    }
}

/// The block is not in the log (any more).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("block {index} of shard {shard} is not in the log, which reaches back to {first:?}")]
pub struct NotInLog {
    /// Shard.
    pub shard: u16,
    /// The requested index.
    pub index: u64,
    /// The first index that can be read, if any.
    pub first: Option<u64>,
}

impl BlockIndex {
    /// Records a frame of the batch being filled.
    pub(crate) fn record(&mut self, frame: &Frame<'_>) {
        if !matches!(frame.kind, FrameKind::Block | FrameKind::Base) {
            return;
        }
        let at = usize::from(frame.shard);
        if at >= self.shards.len() {
            self.shards.resize_with(at + 1, ShardIndex::default);
        }
        if self.shards[at].entries.capacity() == 0 {
            // Reserve everything now, so that later appends never allocate.
            self.shards[at].entries.reserve_exact(ENTRIES_MAX + 1);
            self.touched.reserve(self.shards.len());
        }
        let open = &mut self.shards[at].open;
        if open.is_none() {
            self.touched.push(frame.shard);
        }
        let open = open.get_or_insert(OpenBatch { span: None, base: None });
        if frame.kind == FrameKind::Base {
            *open = OpenBatch { span: None, base: Some(frame.index) };
        } else {
            let low = open.span.map_or(frame.index, |(low, _)| low.min(frame.index));
            open.span = Some((low, frame.index + 1));
        }
    }

    /// Closes the batch being filled, which is written at `at`.
    pub(crate) fn close_batch(&mut self, at: Position) {
        let same = at.segment == self.newest.segment;
        self.log_bytes += at.offset - if same { self.newest.offset } else { 0 };
        self.newest = at;
        for shard in self.touched.drain(..) {
            let shard = &mut self.shards[usize::from(shard)];
            if let Some(open) = shard.open.take() {
                shard.close(open, at, self.log_bytes);
            }
        }
    }

    /// The first index of a shard that can be read.
    pub(crate) fn first(&self, shard: u16) -> Option<u64> {
        Some(self.shards.get(usize::from(shard))?.entries.front()?.index)
    }

    /// Plans a read of a shard's blocks `from..to`, up to any that the open batch replaces.
    pub(crate) fn plan_read(
        &self,
        shard: u16,
        from: u64,
        to: u64,
        end: Position,
    ) -> Result<ReadPlan, NotInLog> {
        let first = self.first(shard);
        let missing = NotInLog { shard, index: from, first };
        let shard_index = self.shards.get(usize::from(shard)).ok_or(missing)?;
        let mut to = to.min(shard_index.next);
        match shard_index.open {
            Some(OpenBatch { base: Some(_), .. }) => {
                return Err(NotInLog { first: None, ..missing });
            }
            Some(OpenBatch { span: Some((low, _)), .. }) => to = to.min(low),
            _ => {}
        }
        let above = shard_index.entries.partition_point(|entry| entry.index <= from);
        let floor = above.checked_sub(1).ok_or(missing)?;
        let mut runs = Vec::new();
        if from < to {
            let run = |entry: &Entry| BlockRun { index: entry.index, at: entry.at() };
            runs.push(run(&shard_index.entries[floor]));
            let pinned = shard_index.entries.range(above..).filter(|entry| entry.pinned).map(run);
            let mut pinned = pinned.take_while(|run| run.index < to);
            runs.extend(pinned.by_ref().take(RUNS_MAX - 1));
            if let Some(next) = pinned.next() {
                to = next.index;
            }
        }
        Ok(ReadPlan { shard, from, to: to.max(from), runs, end, prev_chain: None })
    }

    /// Drops the entries before `segment`, whose segments are about to be deleted.
    pub(crate) fn release(&mut self, segment: u64) {
        for shard in &mut self.shards {
            while shard.entries.front().is_some_and(|entry| entry.segment < segment) {
                shard.entries.pop_front();
            }
        }
    }
}

/// Builds [`BlockIndex`] and [`SegmentContents`] during recovery. A batch ends when the next
/// begins.
#[derive(Debug, Default)]
pub(crate) struct IndexBuilder {
    block_index: BlockIndex,
    contents: SegmentContents,
    batch: Option<(u64, Position)>,
}

impl IndexBuilder {
    pub(crate) fn record(&mut self, found: FrameLocation, frame: &Frame<'_>) {
        if self.batch.is_none_or(|(batch, _)| batch != found.bookmark.batch) {
            // The first frame directly follows its batch's header.
            let offset = found.at.offset - BATCH_HEADER_BYTES as u64;
            let begins = (found.bookmark.batch, Position { offset, ..found.at });
            if let Some((_, at)) = self.batch.replace(begins) {
                self.block_index.close_batch(at);
                self.contents.close_batch(at.segment);
                self.contents.on_durable();
            }
        }
        self.block_index.record(frame);
        self.contents.record(frame);
    }

    pub(crate) fn finish(mut self) -> (BlockIndex, SegmentContents) {
        if let Some((_, at)) = self.batch {
            self.block_index.close_batch(at);
            self.contents.close_batch(at.segment);
            // Recovery makes everything that it read durable before it returns.
            self.contents.on_durable();
        }
        (self.block_index, self.contents)
    }
}

impl ShardIndex {
    fn close(&mut self, open: OpenBatch, at: Position, log_bytes: u64) {
        if let Some(base) = open.base {
            self.entries.clear();
            self.next = base + 1;
        }
        let Some((low, next)) = open.span else { return };
        while self.entries.back().is_some_and(|entry| entry.index >= low) {
            self.entries.pop_back();
        }
        let back = self.entries.back();
        let pinned = low < self.next || back.is_none_or(|entry| entry.segment != at.segment);
        self.next = next;
        if pinned || log_bytes - self.last_entry_at >= self.stride {
            self.last_entry_at = log_bytes;
            let block = (at.offset / BLOCK_BYTES as u64) as u32;
            self.entries.push_back(Entry { index: low, segment: at.segment, block, pinned });
            if self.entries.len() > ENTRIES_MAX {
                self.thin();
            }
        }
    }

    /// Drops every second optional entry. If that is not enough, drops the oldest entries.
    fn thin(&mut self) {
        let mut odd = false;
        self.entries.retain(|entry| {
            odd ^= !entry.pinned;
            entry.pinned || odd
        });
        self.stride = self.stride.saturating_mul(2);
        if self.entries.len() > ENTRIES_MAX / 4 * 3 {
            self.entries.drain(..ENTRIES_MAX / 4);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(index: u64) -> Frame<'static> {
        let chain = [0; 32];
        Frame { kind: FrameKind::Block, shard: 1, term: 1, index, chain, payload: b"" }
    }

    fn at(segment: u64, block: u64) -> Position {
        Position { segment, offset: block * BLOCK_BYTES as u64 }
    }

    const END: Position = Position { segment: u64::MAX, offset: 0 };

    #[test]
    fn memory_stays_bounded_and_every_block_can_be_found() {
        let mut blocks = BlockIndex::default();
        for index in 1..=200_000 {
            blocks.record(&block(index));
            blocks.close_batch(at(1, index * 70));
        }
        let shard = &blocks.shards[1];
        assert!(shard.entries.len() <= ENTRIES_MAX);
        assert!(shard.stride > STRIDE_BYTES);
        for index in [1, 2, 77_777, 200_000] {
            let plan = blocks.plan_read(1, index, index + 1, END).unwrap();
            let run = plan.runs[0];
            assert!(run.index <= index && run.at <= at(1, index * 70));
            let bytes = at(1, index * 70).offset - run.at.offset;
            assert!(bytes <= 2 * shard.stride, "{bytes} bytes to walk");
        }
    }

    #[test]
    fn endless_replacements_evict_the_oldest_entries() {
        let mut blocks = BlockIndex::default();
        for n in 1..=10_000u64 {
            blocks.record(&block(2 * n));
            blocks.record(&block(2 * n + 1));
            blocks.close_batch(at(n, 1));
            blocks.record(&block(2 * n + 1));
            blocks.close_batch(at(n, 2));
        }
        assert!(blocks.shards[1].entries.len() <= ENTRIES_MAX);
        let first = blocks.first(1).unwrap();
        assert!(first > 1);
        let gone = blocks.plan_read(1, first - 1, first, END).unwrap_err();
        assert_eq!(gone, NotInLog { shard: 1, index: first - 1, first: Some(first) });
        let plan = blocks.plan_read(1, first, u64::MAX, END).unwrap();
        assert_eq!(plan.runs.len(), RUNS_MAX);
        assert!(plan.to < 20_001, "a long range is read in several routes");
    }

    #[test]
    fn blocks_that_the_open_batch_replaces_are_not_read() {
        let mut blocks = BlockIndex::default();
        for index in 1..=9 {
            blocks.record(&block(index));
        }
        blocks.close_batch(at(1, 1));
        blocks.record(&block(6));
        assert_eq!(blocks.plan_read(1, 2, 10, END).unwrap().to(), 6);
        assert_eq!(blocks.plan_read(1, 7, 10, END).unwrap().to(), 7);
        blocks.record(&Frame { kind: FrameKind::Base, ..block(50) });
        assert_eq!(blocks.plan_read(1, 2, 10, END).unwrap_err().first, None);
        blocks.close_batch(at(1, 2));
        assert!(blocks.plan_read(1, 2, 10, END).is_err());
    }
}
