//! Reads blocks back from the log, for a follower that needs to catch up.
//!
//! A reader runs outside the worker's thread, and reads only what was durable when the log made its
//! [`ReadPlan`]. It verifies every header, batch body and chain value that it passes.

use crate::block_index::{NotInLog, ReadPlan};
use crate::config::BATCH_BYTES_LIMIT;
use crate::disk::{Buffer, DiskError, FilePages, PageFault, Pages, segment_path};
use crate::error::{Damage, DamageCause};
use crate::format::{
    BATCH_HEADER_BYTES, BLOCK_BYTES, BatchHeader, HeaderFault, Identity, SegmentHeader, batch_hash,
    decode_frame, is_zero,
};
use crate::frame::{Frame, FrameKind, Lsn, chain_next};
use crate::scan::Position;

const BLOCK: u64 = BLOCK_BYTES as u64;
/// The size of one read from the disk, unless a batch is larger.
const READ_BYTES: usize = 256 << 10;

/// Why blocks cannot be read back.
#[derive(Debug, thiserror::Error)]
pub enum BlockReadError {
    /// The block never existed, was replaced by a checkpoint, or was deleted meanwhile.
    #[error(transparent)]
    Gone(#[from] NotInLog),
    /// Durable data fails verification.
    #[error("log is damaged: {0}")]
    Damage(Box<Damage>),
    /// A segment cannot be opened.
    #[error(transparent)]
    Disk(DiskError),
}

/// Reads blocks of one log. It can be sent or cloned to any thread that may block on the disk.
#[derive(Debug)]
pub struct BlockReader<P: Pages = FilePages> {
    pages: P,
    identity: Identity,
    window: Window,
    /// The current batch's blocks: index, chain value and offset in the batch.
    found: Vec<(u64, [u8; 32], usize)>,
}

impl<P: Pages> Clone for BlockReader<P> {
    fn clone(&self) -> BlockReader<P> {
        BlockReader::new(self.pages.clone(), self.identity)
    }
}

/// Buffered bytes of one segment.
#[derive(Debug)]
struct Window {
    buffer: Buffer,
    at: Position,
    filled: usize,
}

/// The progress of one [`BlockReader::blocks`] call.
struct Cursor<'r> {
    plan: &'r ReadPlan,
    next_index: u64,
    /// The chain value before the block `next`.
    chain: Option<[u8; 32]>,
    bytes_left: usize,
    delivered: bool,
}

/// The batch that was read last.
#[derive(Clone, Copy)]
struct PreviousBatch {
    batch: u64,
    hash: [u8; 32],
}

/// The content found at a position.
enum Content {
    Batch(BatchHeader),
    SegmentEnd,
}

impl<P: Pages> BlockReader<P> {
    pub(crate) fn new(pages: P, identity: Identity) -> BlockReader<P> {
        let window = Window { buffer: Buffer::new(READ_BYTES), at: Position::default(), filled: 0 };
        BlockReader { pages, identity, window, found: Vec::new() }
    }

    /// Passes the plan's blocks to `each`, in order, until their headers and payloads reach
    /// `max_bytes`; a single block may exceed it. Returns the index to read next: less than
    /// [`ReadPlan::to`] when `max_bytes` or the durable end came first.
    ///
    /// # Errors
    /// [`BlockReadError`]; the blocks passed to `each` before the error are valid.
    pub fn blocks(
        &mut self,
        plan: &ReadPlan,
        max_bytes: usize,
        each: &mut dyn FnMut(Frame<'_>),
    ) -> Result<u64, BlockReadError> {
        // An earlier read may have ended inside these bytes.
        self.window.filled = 0;
        let (next_index, chain) = (plan.from, plan.prev_chain);
        let mut cursor =
            Cursor { plan, next_index, chain, bytes_left: max_bytes, delivered: false };
        for (nth, run) in plan.runs.iter().enumerate() {
            let limit = plan.runs.get(nth + 1).map_or(plan.to, |next| next.index);
            if !self.read_run(&mut cursor, run.at, limit, each)? {
                break;
            }
        }
        Ok(cursor.next_index)
    }

    /// Reads from `at` up to the index `limit`. Returns whether it reached that index.
    fn read_run(
        &mut self,
        cursor: &mut Cursor<'_>,
        mut at: Position,
        limit: u64,
        each: &mut dyn FnMut(Frame<'_>),
    ) -> Result<bool, BlockReadError> {
        let mut previous = None;
        while cursor.next_index < limit {
            if at >= cursor.plan.end {
                return Ok(false);
            }
            match self.read_header(cursor, at, previous)? {
                Content::SegmentEnd => at = self.next_segment(cursor, at, previous)?,
                Content::Batch(header) => {
                    previous = Some(self.load_batch(cursor, at, &header)?);
                    if !self.deliver(cursor, at, &header, limit, each)? {
                        return Ok(false);
                    }
                    at.offset += header.disk_bytes();
                }
            }
        }
        Ok(true)
    }

    /// Reads and validates the batch header at `at`.
    fn read_header(
        &mut self,
        cursor: &Cursor<'_>,
        at: Position,
        previous: Option<PreviousBatch>,
    ) -> Result<Content, BlockReadError> {
        let is_last = at.segment == cursor.plan.end.segment;
        let block = match self.load(cursor, at, BLOCK_BYTES)? {
            Some(bytes) => bytes,
            None if is_last => return Err(damage(&self.pages, at, 0, DamageCause::SegmentLength)),
            None => return Ok(Content::SegmentEnd),
        };
        let header = match BatchHeader::decode(block) {
            Ok(header) => header,
            Err(HeaderFault::Damaged) if !is_last && is_zero(block) => {
                return Ok(Content::SegmentEnd);
            }
            Err(fault) => return Err(self.bad_header(at, fault, DamageCause::BatchHeader)),
        };
        let in_order = previous.is_none_or(|before| {
            header.batch == before.batch + 1 && header.prev_hash == before.hash[..16]
        });
        let belongs_here = header.log == self.identity.log
            && (header.segment, header.offset) == (at.segment, at.offset)
            && header.body_bytes as usize <= BATCH_BYTES_LIMIT;
        if in_order && belongs_here {
            return Ok(Content::Batch(header));
        }
        Err(damage(&self.pages, at, header.batch, DamageCause::Misplaced))
    }

    /// Moves to the next segment, whose header must confirm that this one ends at `at`.
    fn next_segment(
        &mut self,
        cursor: &Cursor<'_>,
        at: Position,
        previous: Option<PreviousBatch>,
    ) -> Result<Position, BlockReadError> {
        let next = Position { segment: at.segment + 1, offset: 0 };
        let Some(block) = self.load(cursor, next, BLOCK_BYTES)? else {
            return Err(damage(&self.pages, next, 0, DamageCause::SegmentLength));
        };
        let header = match SegmentHeader::decode(block) {
            Ok(header) => header,
            Err(fault) => return Err(self.bad_header(next, fault, DamageCause::SegmentHeader)),
        };
        if header.identity != self.identity || header.segment != next.segment {
            return Err(damage(&self.pages, next, 0, DamageCause::Misplaced));
        }
        let continues = header.prev_end == at.offset
            && previous.is_none_or(|before| {
                header.first_batch == before.batch + 1 && header.prev_hash == before.hash
            });
        if continues {
            return Ok(Position { offset: BLOCK, ..next });
        }
        // The next segment's header names a different last batch.
        Err(damage(&self.pages, at, header.first_batch - 1, DamageCause::BatchHeader))
    }

    /// Reads and verifies the whole batch at `at`, which stays in the window.
    fn load_batch(
        &mut self,
        cursor: &Cursor<'_>,
        at: Position,
        header: &BatchHeader,
    ) -> Result<PreviousBatch, BlockReadError> {
        let bytes = header.disk_bytes() as usize;
        let cause = match self.load(cursor, at, bytes)? {
            None => DamageCause::SegmentLength,
            Some(batch) => {
                let (body, padding) = body_of(batch, header);
                if crc32c::crc32c(body) != header.body_crc {
                    DamageCause::BatchBody
                } else if !is_zero(padding) {
                    DamageCause::Padding
                } else {
                    return Ok(PreviousBatch { batch: header.batch, hash: batch_hash(batch) });
                }
            }
        };
        Err(damage(&self.pages, at, header.batch, cause))
    }

    /// Passes the wanted blocks of the buffered batch to `each`. Returns whether to continue.
    fn deliver(
        &mut self,
        cursor: &mut Cursor<'_>,
        at: Position,
        header: &BatchHeader,
        limit: u64,
        each: &mut dyn FnMut(Frame<'_>),
    ) -> Result<bool, BlockReadError> {
        let shard = cursor.plan.shard;
        let (body, _) = body_of(self.window.bytes(at), header);
        if !collect(body, header.frames, shard, &mut self.found) {
            return Err(damage(&self.pages, at, header.batch, DamageCause::Record));
        }
        for &(index, chain, start) in &self.found {
            if index >= limit {
                return Ok(true);
            }
            let bad = |cause| {
                let offset = at.offset + (BATCH_HEADER_BYTES + start) as u64;
                Err(damage(&self.pages, Position { offset, ..at }, header.batch, cause))
            };
            if index > cursor.next_index {
                return bad(DamageCause::IndexGap { shard, index });
            }
            if index < cursor.next_index {
                cursor.chain = (index + 1 == cursor.next_index).then_some(chain).or(cursor.chain);
                continue;
            }
            let Ok((frame, bytes)) = decode_frame(&body[start..], false) else {
                return bad(DamageCause::Record);
            };
            if cursor.chain.is_some_and(|before| chain_next(&before, frame.payload) != chain) {
                return bad(DamageCause::Chain { shard, index });
            }
            if cursor.delivered && bytes > cursor.bytes_left {
                return Ok(false);
            }
            each(frame);
            cursor.delivered = true;
            cursor.bytes_left = cursor.bytes_left.saturating_sub(bytes);
            (cursor.next_index, cursor.chain) = (index + 1, Some(chain));
        }
        Ok(true)
    }

    /// Returns `bytes` bytes at `at`, or `None` if the segment is shorter.
    fn load(
        &mut self,
        cursor: &Cursor<'_>,
        at: Position,
        bytes: usize,
    ) -> Result<Option<&[u8]>, BlockReadError> {
        let window = &mut self.window;
        if !window.holds(at, bytes) {
            let end = cursor.plan.end;
            let durable = if at.segment < end.segment { u64::MAX } else { end.offset };
            let wanted = (bytes.max(READ_BYTES) as u64).min(durable.saturating_sub(at.offset));
            let wanted = wanted as usize;
            if wanted > window.buffer.len() {
                window.buffer = Buffer::new(wanted);
            }
            window.filled = 0;
            window.filled = match self.pages.read(at, &mut window.buffer[..wanted]) {
                Ok(filled) => filled,
                Err(PageFault::Gone) => {
                    let (shard, index) = (cursor.plan.shard, cursor.next_index);
                    return Err(NotInLog { shard, index, first: None }.into());
                }
                Err(PageFault::Unreadable) => {
                    return Err(damage(&self.pages, at, 0, DamageCause::Unreadable));
                }
                Err(PageFault::Failed(error)) => return Err(BlockReadError::Disk(error)),
            };
            window.at = at;
        }
        Ok(self.window.holds(at, bytes).then(|| &self.window.bytes(at)[..bytes]))
    }

    fn bad_header(&self, at: Position, fault: HeaderFault, damaged: DamageCause) -> BlockReadError {
        let cause = match fault {
            HeaderFault::Damaged => damaged,
            HeaderFault::Version(version) => DamageCause::UnknownVersion(version),
        };
        damage(&self.pages, at, 0, cause)
    }
}

impl Window {
    fn holds(&self, at: Position, bytes: usize) -> bool {
        at.segment == self.at.segment
            && at.offset >= self.at.offset
            && at.offset + bytes as u64 <= self.at.offset + self.filled as u64
    }

    /// Returns the buffered bytes from `at` on, which must be within the window.
    fn bytes(&self, at: Position) -> &[u8] {
        &self.buffer[(at.offset - self.at.offset) as usize..self.filled]
    }
}

fn body_of<'a>(batch: &'a [u8], header: &BatchHeader) -> (&'a [u8], &'a [u8]) {
    let batch = &batch[BATCH_HEADER_BYTES..header.disk_bytes() as usize];
    batch.split_at(header.body_bytes as usize)
}

/// Collects the shard's blocks that are not replaced within this batch, in order. Returns `false`
/// if a frame cannot be decoded.
fn collect(body: &[u8], frames: u32, shard: u16, found: &mut Vec<(u64, [u8; 32], usize)>) -> bool {
    found.clear();
    let mut at = 0;
    for _ in 0..frames {
        let Some((frame, bytes)) = body.get(at..).and_then(|rest| decode_frame(rest, false).ok())
        else {
            return false;
        };
        if frame.shard == shard && frame.kind == FrameKind::Base {
            found.clear();
        }
        if frame.shard == shard && frame.kind == FrameKind::Block {
            found.truncate(found.partition_point(|(index, ..)| *index < frame.index));
            found.push((frame.index, frame.chain, at));
        }
        at += bytes;
    }
    at == body.len()
}

fn damage<P: Pages>(pages: &P, at: Position, batch: u64, cause: DamageCause) -> BlockReadError {
    let file = segment_path(&pages.dir(), at.segment);
    let record: Option<Lsn> = None;
    let damage = Damage { file, offset: at.offset, batch, record, cause, durable: None };
    BlockReadError::Damage(Box::new(damage))
}
