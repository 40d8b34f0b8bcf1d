//! Log compaction: deletes (*releases*) the oldest segments.
//!
//! The log tracks each segment's contents. [`crate::Log::plan_release`] decides on the worker's
//! thread, from memory, which segments are no longer needed. [`Release::run`] deletes them on any
//! other thread: it first records the new beginning durably in the file `released`, then removes
//! the segments, oldest first. A crash at any point leaves either the old beginning, or the new one
//! with leftover segments that the next start ignores and removes. A segment that is missing after
//! the recorded beginning is still damage.

use std::collections::VecDeque;

use crate::checkpoint::Checkpoint;
use crate::disk::{Buffer, DiskError, DiskOp, Files, PageFault, Pages};
use crate::format::{
    Anchor, BLOCK_BYTES, HeaderFault, Identity, Released, SegmentHeader, encode_released,
};
use crate::frame::{Frame, FrameKind};
use crate::scan::Position;

/// The file that records where the log begins.
pub(crate) const RELEASED_FILE: &str = "released";
const RELEASED_TEMPORARY: &str = "released.tmp";

/// A summary of one shard's frames in a batch or a segment.
#[derive(Debug, Clone, Copy, Default)]
struct FrameSummary {
    /// The highest index of a block or base frame, or 0 if there is none.
    highest: u64,
    hard_state: bool,
    note: bool,
}

#[derive(Debug)]
struct RetainedSegment {
    id: u64,
    /// Highest index by shard.
    highest: Vec<u64>,
}

/// The IDs of the segments with a shard's newest hard state and note, or 0 if there is none.
#[derive(Debug, Clone, Copy, Default)]
struct Newest {
    hard_state: u64,
    note: u64,
}

/// Tracks the contents of each segment.
#[derive(Debug, Default)]
pub(crate) struct SegmentContents {
    segments: VecDeque<RetainedSegment>,
    /// Where each shard's newest durable hard state and note are.
    newest: Vec<Newest>,
    /// Like `newest`, for the batch in flight.
    in_flight: Vec<Newest>,
    has_in_flight: bool,
    /// The batch being filled, by shard.
    open: Vec<FrameSummary>,
    touched: bool,
}

impl SegmentContents {
    pub(crate) fn record(&mut self, frame: &Frame<'_>) {
        let at = usize::from(frame.shard);
        if at >= self.open.len() {
            self.open.resize(at + 1, FrameSummary::default());
            self.newest.resize(at + 1, Newest::default());
            self.in_flight.resize(at + 1, Newest::default());
        }
        self.touched = true;
        let summary = &mut self.open[at];
        match frame.kind {
            FrameKind::Block | FrameKind::Base => {
                summary.highest = summary.highest.max(frame.index)
            }
            FrameKind::HardState => summary.hard_state = true,
            FrameKind::Note => summary.note = true,
        }
    }

    /// Assigns the batch being filled to `segment`. It is not durable yet and a crash may lose it,
    /// so the earlier frames still count as the newest.
    pub(crate) fn close_batch(&mut self, segment: u64) {
        if !std::mem::take(&mut self.touched) {
            return;
        }
        if self.segments.back().is_none_or(|last| last.id != segment) {
            let highest = vec![0; self.open.len()];
            self.segments.push_back(RetainedSegment { id: segment, highest });
        }
        let Some(last) = self.segments.back_mut() else { return };
        last.highest.resize(self.open.len().max(last.highest.len()), 0);
        let shards = self.open.iter_mut().zip(&mut last.highest).zip(&mut self.in_flight);
        for ((open, highest), in_flight) in shards {
            let summary = std::mem::take(open);
            *highest = (*highest).max(summary.highest);
            self.has_in_flight |= summary.hard_state || summary.note;
            if summary.hard_state {
                in_flight.hard_state = segment;
            }
            if summary.note {
                in_flight.note = segment;
            }
        }
    }

    /// Records that the last closed batch is durable.
    pub(crate) fn on_durable(&mut self) {
        if !std::mem::take(&mut self.has_in_flight) {
            return;
        }
        for (newest, in_flight) in self.newest.iter_mut().zip(&mut self.in_flight) {
            let durable = std::mem::take(in_flight);
            newest.hard_state = newest.hard_state.max(durable.hard_state);
            newest.note = newest.note.max(durable.note);
        }
    }

    /// The first segment that must stay, at most `last`.
    pub(crate) fn first_needed(&self, anchors: &[Anchor], last: u64) -> u64 {
        let released =
            |shard: usize| anchors.iter().find(|anchor| usize::from(anchor.shard) == shard);
        let free = |segment: &RetainedSegment| {
            let mut shards = segment.highest.iter().enumerate();
            shards.all(|(shard, highest)| {
                *highest == 0 || released(shard).is_some_and(|anchor| anchor.index >= *highest)
            })
        };
        let needed = self.segments.iter().find(|segment| !free(segment));
        let newest = self.newest.iter().flat_map(|newest| [newest.hard_state, newest.note]);
        let newest = newest.filter(|segment| *segment > 0);
        newest.chain(needed.map(|segment| segment.id)).fold(last, u64::min)
    }

    pub(crate) fn release(&mut self, first: u64) {
        while self.segments.front().is_some_and(|segment| segment.id < first) {
            self.segments.pop_front();
        }
    }
}

/// Advances the anchors to `checkpoints`.
pub(crate) fn advance_anchors(anchors: &mut Vec<Anchor>, checkpoints: &[Checkpoint]) {
    for checkpoint in checkpoints {
        let Checkpoint { shard, index, chain, .. } = *checkpoint;
        match anchors.iter_mut().find(|anchor| anchor.shard == shard) {
            Some(anchor) if anchor.index < index => *anchor = Anchor { shard, index, chain },
            Some(_) => {}
            None => anchors.push(Anchor { shard, index, chain }),
        }
    }
}

/// Segments that are no longer needed. Any thread can delete them, one release at a time.
/// [`Self::archive`] compresses them first.
#[derive(Debug)]
#[must_use = "nothing is deleted before it runs"]
pub struct Release<F: Files, P: Pages> {
    pub(crate) files: F,
    pub(crate) pages: P,
    pub(crate) identity: Identity,
    pub(crate) first: u64,
    pub(crate) anchors: Vec<Anchor>,
}

impl<F: Files, P: Pages> Release<F, P> {
    /// The segment with which the log will begin.
    pub fn first(&self) -> u64 {
        self.first
    }

    /// Records the new beginning and deletes the segments before it.
    ///
    /// # Errors
    /// After an error, either the old or the new beginning applies, and no needed data is lost.
    /// The call can be repeated. The next release or startup also finishes the work.
    pub fn run(&mut self) -> Result<(), DiskError> {
        let mut block = Buffer::new(BLOCK_BYTES);
        let at = Position { segment: self.first, offset: 0 };
        let unreadable = DiskError::short(DiskOp::Read);
        match self.pages.read(at, &mut block) {
            Ok(BLOCK_BYTES) => {}
            Ok(_) | Err(PageFault::Gone | PageFault::Unreadable) => return Err(unreadable),
            Err(PageFault::Failed(error)) => return Err(error),
        }
        let header = SegmentHeader::decode(&block)
            .ok()
            .filter(|header| header.identity == self.identity && header.segment == self.first)
            .ok_or(unreadable)?;
        let mut bytes = Vec::new();
        let anchors = self.anchors.clone();
        encode_released(&Released { header, anchors }, &mut bytes);
        self.files.create(RELEASED_TEMPORARY)?;
        self.files.append(&bytes)?;
        self.files.sync()?;
        self.files.rename(RELEASED_TEMPORARY, RELEASED_FILE)?;
        remove_before(&mut self.files, self.first)
    }
}

/// Makes the recorded beginning `first` durable and deletes the segments before it, oldest first.
/// Startup may find a record whose writer crashed before it synced the directory.
pub(crate) fn remove_before<F: Files>(files: &mut F, first: u64) -> Result<(), DiskError> {
    if first == 1 {
        return Ok(());
    }
    files.sync_dir()?;
    let names = files.list()?;
    let numbered = names.iter().filter_map(|name| Some((segment_of(name)?, name)));
    let mut old: Vec<_> = numbered.filter(|(segment, _)| *segment < first).collect();
    old.sort_unstable();
    for (_, name) in &old {
        files.remove(name)?;
    }
    if old.is_empty() { Ok(()) } else { files.sync_dir() }
}

/// The file name of a segment.
pub(crate) fn segment_name(segment: u64) -> String {
    format!("{segment:016x}.wal")
}

/// The segment number of a file name.
pub(crate) fn segment_of(name: &str) -> Option<u64> {
    parse_file_id(name.strip_suffix(".wal")?)
}

/// Parses the hexadecimal ID in a file name. A file with any other format is not the log's.
pub(crate) fn parse_file_id(digits: &str) -> Option<u64> {
    u64::from_str_radix(digits, 16).ok().filter(|number| format!("{number:016x}") == digits)
}

/// Decodes the recorded beginning, and checks that it belongs to the log `identity`.
pub(crate) fn decode(block: &[u8], identity: &Identity) -> Result<Released, HeaderFault> {
    let released = crate::format::decode_released(block)?;
    if released.header.identity != *identity || released.header.segment < 2 {
        return Err(HeaderFault::Damaged);
    }
    Ok(released)
}
