//! Replaces lost archives with blocks from another site.
//!
//! Each site cuts its log into batches and segments differently, so no site can use another's
//! archive. Their blocks are the same, and the hash chains prove it: the copied blocks must link
//! this log's blocks before the gap to those after it. `NNNN.blocks.zst` holds such frames in
//! sequence. This *patch* file is empty for all but a gap's first segment.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};
use std::ops::{ControlFlow, RangeInclusive};

use zstd::stream::read::Decoder;

use crate::chain::CHAIN_HISTORY;
use crate::config::BATCH_BYTES_LIMIT;
use crate::disk::{DiskError, DiskOp, Files, Source};
use crate::error::{Damage, DamageCause, VerifyError};
use crate::format::{FRAME_HEADER_BYTES, decode_frame, encode_frame, payload_bytes};
use crate::frame::{CHAIN_START, Frame, FrameKind, Lsn, chain_next};
use crate::release::parse_file_id;
use crate::scan::Position;
use crate::verify::FrameAt;
use crate::whole_log::{FileReader, WholeLog, is_system_error};

const SUFFIX: &str = ".blocks.zst";
/// The maximum number of segments in a gap, because their blocks are held in memory.
const GAP_MAX: u64 = 16;

/// Why a gap could not be filled.
#[derive(Debug, thiserror::Error)]
pub enum FillError {
    /// The other log lost this shard's blocks too, never had them, or is another cluster's.
    #[error("the other site's log lacks the missing blocks of shard {0}: try a third site")]
    MissingBlocks(u16),
    /// The gap is too long.
    #[error("cannot repair more than {GAP_MAX} consecutive segments")]
    TooLong,
    /// A log cannot be read, or this one written.
    #[error(transparent)]
    Log(#[from] VerifyError),
}

pub(crate) fn patch_name(segment: u64) -> String {
    format!("{segment:016x}{SUFFIX}")
}

/// The segments that have a patch, oldest first.
pub(crate) fn patches<F: Files>(files: &mut F) -> Result<Vec<u64>, DiskError> {
    let segment_id = |name: &String| parse_file_id(name.strip_suffix(SUFFIX)?);
    let mut all: Vec<u64> = files.list()?.iter().filter_map(segment_id).collect();
    all.sort_unstable();
    Ok(all)
}

/// Passes a patch's frames to `each` until it breaks. They have no LSN or batch in this log.
pub(crate) fn read<F: Files>(
    files: &mut F,
    segment: u64,
    each: &mut dyn FnMut(FrameAt<'_>) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, VerifyError> {
    let name = patch_name(segment);
    let damaged = || {
        let (file, cause) = (files.dir().join(&name), DamageCause::Archive);
        VerifyError::Damage(Box::new(Damage {
            file,
            offset: 0,
            batch: 0,
            record: None,
            cause,
            durable: None,
        }))
    };
    let failed = |error: io::Error| match is_system_error(&error) {
        true => VerifyError::Disk(DiskError::io(DiskOp::Read, &error)),
        false => damaged(),
    };
    let mut decoder = Decoder::new(FileReader::new(files.clone(), name.clone())).map_err(failed)?;
    let (mut bytes, mut offset) = (Vec::new(), 0);
    while next_frame(&mut decoder, &mut bytes).map_err(failed)? {
        let (frame, length) = decode_frame(&bytes, true).map_err(|_| damaged())?;
        let at = Position { segment, offset };
        if each(FrameAt { lsn: Lsn(0), batch: 0, at, bookmark: None, frame }).is_break() {
            return Ok(ControlFlow::Break(()));
        }
        offset += length as u64;
    }
    Ok(ControlFlow::Continue(()))
}

/// Reads the bytes of one frame, unchecked; `false` at the end. The length may be damaged, so it is
/// capped at a batch's size.
fn next_frame(from: &mut impl Read, bytes: &mut Vec<u8>) -> io::Result<bool> {
    bytes.clear();
    from.by_ref().take(FRAME_HEADER_BYTES as u64).read_to_end(bytes)?;
    if let Some(header) = bytes.first_chunk() {
        let payload = payload_bytes(header).min(BATCH_BYTES_LIMIT);
        from.take(payload as u64).read_to_end(bytes)?;
    }
    Ok(!bytes.is_empty())
}

/// A block copied from the other site.
struct CopiedBlock {
    index: u64,
    chain: [u8; 32],
    /// The block's position in the other site's log, which is in time order.
    sequence: u64,
    frame: Vec<u8>,
}

/// A shard's blocks on both sides of a gap, and those copied to fill it.
#[derive(Default)]
struct GapEdges {
    /// Indexes and chain values of its last blocks before the gap. Some may be uncommitted.
    before: VecDeque<(u64, [u8; 32])>,
    /// Index, chain value and payload of its first block after the gap that was not replaced.
    after: Option<(u64, [u8; 32], Vec<u8>)>,
    /// The shard restarts from a snapshot after the gap, so the gap's blocks cannot be verified.
    restarts: bool,
    copied: Vec<CopiedBlock>,
    is_closed: bool,
}

impl GapEdges {
    fn add_local(&mut self, frame: &Frame<'_>, is_before: bool) {
        if is_before {
            while self.before.pop_back_if(|(index, _)| *index >= frame.index).is_some() {}
            if self.before.len() as u64 > CHAIN_HISTORY {
                self.before.pop_front();
            }
            self.before.push_back((frame.index, frame.chain));
        } else if frame.kind == FrameKind::Base {
            self.restarts = true;
        } else if !self.restarts && self.after.as_ref().is_none_or(|it| frame.index <= it.0) {
            // A block that was replaced may follow one that no other site ever had.
            self.after = Some((frame.index, frame.chain, frame.payload.to_vec()));
            self.update_closed();
        }
    }

    fn is_open(&self) -> bool {
        self.after.is_some() && !self.is_closed
    }

    fn local_chain(&self, index: u64) -> Option<[u8; 32]> {
        let at = self.before.binary_search_by_key(&index, |(index, _)| *index);
        at.ok()
            .map(|at| self.before[at].1)
            .or((index == 0 && self.before.is_empty()).then_some(CHAIN_START))
    }

    /// Whether a block chains to the last copied block or, if there is none, to this log's.
    fn follows(&self, index: u64, chain: &[u8; 32], payload: &[u8]) -> bool {
        let last = self.copied.last().map(|last| last.chain);
        let before = last.or_else(|| self.local_chain(index.wrapping_sub(1)));
        before.is_some_and(|before| chain_next(&before, payload) == *chain)
    }

    fn update_closed(&mut self) {
        let Some((index, chain, payload)) = &self.after else { return };
        self.is_closed = self.follows(*index, chain, payload);
    }

    fn add_remote(&mut self, frame: &Frame<'_>, sequence: u64) {
        let Frame { index, chain, payload, .. } = *frame;
        let Some((end, ..)) = self.after else { return };
        while self.copied.pop_if(|copied| copied.index >= index).is_some() {}
        if index < end
            && self.local_chain(index) != Some(chain)
            && self.follows(index, &chain, payload)
        {
            let mut bytes = vec![0; FRAME_HEADER_BYTES + payload.len()];
            encode_frame(frame, &mut bytes);
            self.copied.push(CopiedBlock { index, chain, sequence, frame: bytes });
            if index + 1 == end {
                self.update_closed();
            }
        }
    }
}

impl<S: Source, F: Files> WholeLog<S, F> {
    /// Fills one of [`WholeReport::gaps`](crate::WholeReport::gaps) from another site's log.
    /// Returns how many blocks were copied.
    ///
    /// # Errors
    /// [`FillError`]; it can be tried again.
    pub fn fill(&mut self, gap: RangeInclusive<u64>, other: &mut Self) -> Result<usize, FillError> {
        if gap.end() - gap.start() >= GAP_MAX {
            return Err(FillError::TooLong);
        }
        let mut shards = BTreeMap::<u16, GapEdges>::new();
        self.read(1..=u64::MAX, &mut |FrameAt { at, frame, .. }| {
            if matches!(frame.kind, FrameKind::Block | FrameKind::Base) {
                shards.entry(frame.shard).or_default().add_local(&frame, at.segment < *gap.start());
            }
            ControlFlow::Continue(())
        })?;
        let copied = other.blocks_between(shards)?;
        let mut frames: Vec<u8> = copied.iter().flat_map(|block| &block.frame).copied().collect();
        for segment in gap {
            let packed = zstd::encode_all(&std::mem::take(&mut frames)[..], 1);
            let packed = packed.map_err(|error| DiskError::io(DiskOp::Write, &error));
            packed
                .and_then(|packed| self.write_file(&patch_name(segment), &packed))
                .map_err(VerifyError::Disk)?;
        }
        Ok(copied.len())
    }

    /// Returns this log's blocks between the given edges, in log order.
    fn blocks_between(
        &mut self,
        mut shards: BTreeMap<u16, GapEdges>,
    ) -> Result<Vec<CopiedBlock>, FillError> {
        let mut sequence = 0;
        self.read(1..=u64::MAX, &mut |FrameAt { frame, .. }| {
            sequence += 1;
            let edges = shards.get_mut(&frame.shard).filter(|edges| edges.is_open());
            if let Some(edges) = edges.filter(|_| frame.kind == FrameKind::Block) {
                edges.add_remote(&frame, sequence);
            }
            match shards.values().any(GapEdges::is_open) {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        })?;
        if let Some((shard, _)) = shards.iter().find(|(_, edges)| edges.is_open()) {
            return Err(FillError::MissingBlocks(*shard));
        }
        let mut copied: Vec<_> = shards.into_values().flat_map(|edges| edges.copied).collect();
        copied.sort_unstable_by_key(|block| block.sequence);
        Ok(copied)
    }
}
