//! The cold run: a keyspace's oldest keys, sorted on disk, with no Bloom filter in memory.
//!
//! The cold run consists of [`PARTS`] files, divided by the digest's first bits. A *fold* merges
//! the oldest runs (sorted key files) into it. A fold rewrites one part at a time, in order, and
//! commits each in the manifest. The runs stay until the last part has their keys. So a fold needs
//! little free disk, and the parts' epochs show where to resume after a crash.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::HistoryError;
use crate::index::View;
use crate::manifest::Part;
use crate::run::{BLOCK_ENTRIES, Run, RunWriter};

/// The digest bits that select a part. Tests use few, since they start a process per fold step.
const PART_BITS: u32 = if cfg!(test) { 2 } else { 6 };
pub(crate) const PARTS: usize = 1 << PART_BITS;
/// The maximum fences (sparse index entries) per part: 64 MiB for all parts together.
const FENCES_MAX: u64 = 1 << 16;
/// The minimum blocks between fences. Interpolating over so few rarely needs a second read.
const STRIDE_MIN: u64 = 16;

/// The parts, in order. Some are missing until the first fold ends.
#[derive(Clone, Default)]
pub(crate) struct ColdRun(pub(crate) Vec<Arc<Run>>);

impl ColdRun {
    /// Returns the first epoch that is not completely folded.
    pub(crate) fn end(&self) -> u32 {
        self.0.get(PARTS - 1).map_or(0, |part| part.meta.epochs.end)
    }

    /// What [`Self::end`] will be after the fold in progress, if there is one.
    pub(crate) fn target(&self) -> u32 {
        self.0.first().map_or(0, |part| part.meta.epochs.end)
    }

    /// Returns the number of cold keys, or 0 until the first fold has ended.
    pub(crate) fn keys(&self) -> u64 {
        if self.end() == 0 { 0 } else { self.0.iter().map(|part| part.meta.keys).sum() }
    }

    /// Looks up a digest. The first fold must have ended.
    pub(crate) fn find(&self, digest: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError> {
        self.0[usize::from(digest[0] >> (u8::BITS - PART_BITS))].find(digest)
    }

    pub(crate) fn replace(&mut self, index: usize, part: Arc<Run>) {
        self.0.splice(index..self.0.len().min(index + 1), [part]);
    }
}

/// One step of a fold: it writes one part.
pub(crate) struct Fold {
    index: usize,
    /// The part's previous version, if any, and the runs being folded, oldest first.
    sources: Vec<Arc<Run>>,
}

impl Fold {
    /// The next step of the fold in progress.
    pub(crate) fn resume(view: &View) -> Option<Fold> {
        let target = view.cold.target();
        (view.cold.end() < target).then(|| Fold::up_to(view, target))
    }

    /// If the filters exceed `limit` bytes, starts to fold half or more of the larger keyspace.
    pub(crate) fn begin(views: &[View], limit: u64) -> Option<Fold> {
        if views.iter().map(View::run_bytes).sum::<u64>() <= limit {
            return None;
        }
        let view = views.iter().max_by_key(|view| view.run_bytes())?;
        let (kept_max, mut kept) = (view.run_bytes().min(limit) / 2, 0);
        let newest = view.runs.iter().rfind(|run| {
            kept += run.memory_bytes();
            kept > kept_max
        })?;
        Some(Fold::up_to(view, newest.meta.epochs.end))
    }

    fn up_to(view: &View, target: u32) -> Fold {
        let index = view.cold.0.partition_point(|part| part.meta.epochs.end == target);
        let runs = view.runs.iter().take_while(|run| run.meta.epochs.end <= target);
        Fold { index, sources: view.cold.0.get(index).into_iter().chain(runs).cloned().collect() }
    }

    fn digests(&self) -> RangeInclusive<u128> {
        let first = (self.index as u128) << (u128::BITS - PART_BITS);
        first..=first | (u128::MAX >> PART_BITS)
    }

    /// The new part has at most this many blocks.
    fn blocks(&self) -> u64 {
        self.sources.iter().map(|run| run.blocks_of(&self.digests()).len() as u64).sum()
    }

    /// Estimates how many keys this step and the following ones will write.
    pub(crate) fn keys_left(&self) -> u64 {
        self.blocks() * (BLOCK_ENTRIES * (PARTS - self.index)) as u64
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<Run, HistoryError> {
        // The seed depends on the content, so blocks of another part, fold or site fail their
        // checksums. It is not random: a failed commit may already have listed the file, so a
        // repeated step must write identical bytes.
        let sums = self.sources.iter().map(|run| run.meta.checksum.to_le_bytes());
        let seed = sums.fold(self.index as u64, |seed, sum| xxh3_64_with_seed(&sum, seed));
        let stride = self.blocks().div_ceil(FENCES_MAX).max(STRIDE_MIN);
        let part = Part { index: self.index as u8, seed, stride };
        let mut writer = RunWriter::cold(dir, self.blocks() * BLOCK_ENTRIES as u64, part)?;
        writer.push_merged(&self.sources, &self.digests())?;
        let newest = &self.sources[self.sources.len() - 1].meta;
        writer.finish(newest.kind, 0..newest.epochs.end)
    }
}
