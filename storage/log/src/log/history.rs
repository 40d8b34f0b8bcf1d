//! A log's older data: reading blocks back, checkpoints, and log compaction.

use super::Log;
use crate::block_index::{NotInLog, ReadPlan};
use crate::checkpoint::{Checkpoint, Checkpoints};
use crate::disk::Disk;
use crate::error::LogError;
use crate::reader::BlockReader;
use crate::release::{Release, advance_anchors};

/// A [`Release`] of a log on this disk.
pub type LogRelease<D> = Release<<D as Disk>::Files, <D as Disk>::Pages>;

impl<D: Disk> Log<D> {
    /// Plans a read of a shard's durable blocks `from..to`. The plan may end earlier: at the end of
    /// the durable data, where an unwritten block replaces them, or at its maximum number of runs.
    /// The caller then plans again from there.
    ///
    /// # Errors
    /// [`NotInLog`] when the log does not reach back that far.
    pub fn plan_read(&self, shard: u16, from: u64, to: u64) -> Result<ReadPlan, NotInLog> {
        self.block_index.plan_read(shard, from, to, self.durable_end)
    }

    /// The first block of a shard that can be read back.
    pub fn first_index(&self, shard: u16) -> Option<u64> {
        self.block_index.first(shard)
    }

    /// Returns a reader that executes this log's read plans, on any thread.
    pub fn reader(&self) -> BlockReader<D::Pages> {
        BlockReader::new(self.disk.pages(), self.identity)
    }

    /// Plans which segments can be deleted, given these committed and durable checkpoints; `None`
    /// if none can. A segment is kept while it holds a block above its shard's checkpoint (a shard
    /// that is not named keeps all of its blocks), or the newest hard state or note of any shard.
    /// The caller periodically appends those of quiet shards again. After this call no block at or
    /// below a named index is accepted or read back from those segments.
    ///
    /// # Errors
    /// [`LogError::IndexGap`] for a checkpoint beyond the shard's last block.
    pub fn plan_release(
        &mut self,
        checkpoints: &[Checkpoint],
    ) -> Result<Option<LogRelease<D>>, LogError> {
        self.plan_release_before(checkpoints, u64::MAX)
    }

    /// [`Self::plan_release`] of segments before `segment` only.
    ///
    /// # Errors
    /// As [`Self::plan_release`].
    pub fn plan_release_before(
        &mut self,
        checkpoints: &[Checkpoint],
        segment: u64,
    ) -> Result<Option<LogRelease<D>>, LogError> {
        self.check_poison()?;
        for Checkpoint { shard, index, .. } in checkpoints.iter().copied() {
            if !self.spans.release(shard, index) {
                return Err(LogError::IndexGap { shard, index });
            }
        }
        advance_anchors(&mut self.anchors, checkpoints);
        let last = self.durable_end.segment.min(segment);
        let first = self.contents.first_needed(&self.anchors, last);
        if first <= self.first_segment {
            return Ok(None);
        }
        self.first_segment = first;
        self.block_index.release(first);
        self.contents.release(first);
        Ok(Some(Release {
            files: self.disk.files(),
            pages: self.disk.pages(),
            identity: self.identity,
            first,
            anchors: self.anchors.clone(),
        }))
    }

    /// Returns a handle to this log's checkpoint files, which any thread may use.
    pub fn checkpoints(&self) -> Checkpoints<D::Files> {
        Checkpoints::new(self.disk.files(), self.identity)
    }
}
