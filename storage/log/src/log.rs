//! The log's writer, which fills one batch while the previous one is in flight to the disk.
//!
//! It has no clock or thread. Data is reported durable only after the disk has confirmed it, and
//! never after a failure. A *seal* is an empty batch that proves the previous batch durable.

mod history;
mod open;

pub use history::LogRelease;
pub(crate) use open::load_released;
pub use open::{LockedLog, Replay};
use open::{identity_damage, open_error, shard_ends, start_writing};

use crate::block_index::{BlockIndex, IndexBuilder};
use crate::chain::Spans;
use crate::config::{LogConfig, Settings};
use crate::disk::{
    Buffer, Disk, DiskError, DiskInfo, DiskOp, DiskUsage, FileDisk, SegmentFile, Space, Write,
};
use crate::error::{DamageCause, LogError, ReplayError};
use crate::format::{
    Anchor, BATCH_HEADER_BYTES, BLOCK_BYTES, BatchHeader, FLAG_SEAL, FRAME_HEADER_BYTES, Identity,
    SegmentHeader, batch_hash, encode_frame,
};
use crate::frame::{Frame, Lsn};
use crate::notify::Notify;
use crate::release::{SegmentContents, remove_before};
use crate::scan::{
    FrameLocation, Position, ScanError, ScanStart, ShardEnd, TornTail, Verified, scan,
};

/// Every buffer starts with space for a segment header, so that the header and a segment's first
/// batch take a single write.
const BATCH_START: usize = BLOCK_BYTES;
const BODY_START: usize = BATCH_START + BATCH_HEADER_BYTES;
/// The maximum number of waits, of `WAIT_US` each, for a segment while opening or closing.
const WAIT_ROUNDS: u32 = 1_000;
const WAIT_US: u64 = 20_000;

/// The result of opening a log.
#[derive(Debug, Clone)]
pub struct Recovery {
    /// The log's unique ID, chosen at random when the log is created.
    pub log: u64,
    /// Frames replayed.
    pub frames: u64,
    /// Batches read, seals included.
    pub batches: u64,
    /// Segments that hold data.
    pub segments: u64,
    /// The last frame; [`Lsn`] 0 in a new log.
    pub last: Lsn,
    /// Where the log ended.
    pub end: Position,
    /// Whether the last batch was a seal, as after a clean shutdown or an idle period.
    pub sealed: bool,
    /// The torn tail that was removed, if any.
    pub torn_tail: Option<TornTail>,
    /// Last block of each shard.
    pub shards: Vec<ShardEnd>,
    /// The disk setup in use, and the reason for any fallback.
    pub disk: DiskInfo,
}

/// Counters since the log was opened, and its state.
#[derive(Debug, Clone, Copy)]
pub struct LogStats {
    /// Frames appended.
    pub frames: u64,
    /// Frame bytes appended, headers included.
    pub frame_bytes: u64,
    /// Bytes written, padding and headers included.
    pub written_bytes: u64,
    /// Batches made durable, seals included.
    pub batches: u64,
    /// Seals made durable.
    pub seals: u64,
    /// Times a batch had to wait for a prepared segment.
    pub segment_waits: u64,
    /// The time until the last write was durable, in microseconds.
    pub flush_us_last: u64,
    /// The longest flush time, in microseconds.
    pub flush_us_max: u64,
    /// The sum of all flush times, in microseconds.
    pub flush_us_total: u64,
    /// The current segment; 0 before the first.
    pub segment: u64,
    /// The segment with which the log begins.
    pub first_segment: u64,
    /// The last durable frame.
    pub durable: Lsn,
    /// Whether the file system has enough free space.
    pub space: Space,
    /// How full the file system is, as last seen; `None` when unknown.
    pub usage: Option<DiskUsage>,
    /// The disk setup in use, and the reason for any fallback.
    pub disk: DiskInfo,
}

#[derive(Debug, Clone, Copy)]
struct InFlight {
    last_lsn: u64,
    bytes: usize,
    seal: bool,
}

#[derive(Debug, Default)]
struct Counters {
    frames: u64,
    frame_bytes: u64,
    written_bytes: u64,
    batches: u64,
    seals: u64,
    segment_waits: u64,
    flush_us_last: u64,
    flush_us_max: u64,
    flush_us_total: u64,
}

/// The log of one worker. Not shared: one thread appends, submits and polls.
#[derive(Debug)]
pub struct Log<D: Disk = FileDisk> {
    // Declared first, so that its drop waits for an unfinished write before the buffers are freed.
    disk: D,
    settings: Settings,
    identity: Identity,
    epoch: u64,
    /// The batch being filled, and its end.
    open: Buffer,
    open_end: usize,
    open_frames: u32,
    /// The second buffer, or `None` while a write in flight owns it.
    idle_buffer: Option<Buffer>,
    in_flight: Option<InFlight>,
    next_batch: u64,
    next_lsn: u64,
    durable: u64,
    /// The end of the durable data.
    durable_end: Position,
    /// The segment with which the log begins.
    first_segment: u64,
    last_hash: [u8; 32],
    segment: SegmentFile,
    /// Where the next batch goes in the current segment.
    offset: u64,
    /// Whether data was written since the last seal.
    unsealed: bool,
    quiet_since_us: Option<u64>,
    waiting_for_segment: bool,
    spans: Spans,
    block_index: BlockIndex,
    contents: SegmentContents,
    /// For each shard, the index up to which its blocks may be deleted.
    anchors: Vec<Anchor>,
    poison: Option<DiskError>,
    counters: Counters,
}

impl Log<FileDisk> {
    /// Locks the directory, recovers, calls `replay` for each frame in order,
    /// and is then ready to append. `notify` is woken at every completion.
    ///
    /// A log that is damaged, another owner's, of a newer format or in use is rejected unchanged. A
    /// torn tail is truncated and reported in [`Recovery`].
    pub fn open(
        config: LogConfig,
        notify: Notify,
        replay: &mut dyn FnMut(Frame<'_>) -> Result<(), ReplayError>,
    ) -> Result<(Log<FileDisk>, Recovery), LogError> {
        LockedLog::lock(&config, notify)?.open(replay)
    }
}

impl<D: Disk> Log<D> {
    /// [`Log::open`] on any disk.
    pub fn with_disk(
        disk: D,
        settings: Settings,
        replay: &mut dyn FnMut(Frame<'_>) -> Result<(), ReplayError>,
    ) -> Result<(Log<D>, Recovery), LogError> {
        LockedLog::with_disk(disk, settings)?.open(replay)
    }

    fn recover(
        locked: LockedLog<D>,
        replay: &mut dyn Replay,
    ) -> Result<(Log<D>, Recovery), LogError> {
        let LockedLog { mut disk, settings, stored } = locked;
        let identity = match stored {
            Some(identity) => identity,
            None => Identity {
                log: disk.random().map_err(LogError::Disk)?,
                cluster: settings.cluster,
                worker: settings.worker,
            },
        };
        let released = load_released(&mut disk, &identity)?;
        let mut recovered = IndexBuilder::default();
        let mut visit = |found: FrameLocation, frame: Frame<'_>| {
            recovered.record(found, &frame);
            replay.frame(frame)
        };
        let begin = ScanStart::after(released.as_ref());
        let scanned = scan(&mut disk, identity, begin, false, &mut visit);
        let (verified, torn_tail) = match (stored, scanned) {
            (Some(_), scanned) => scanned.map_err(open_error)?,
            (None, Ok((verified, None))) if verified.batches == 0 => (verified, None),
            (None, Err(ScanError::Disk(error))) => return Err(LogError::Disk(error)),
            (None, _) => return Err(identity_damage(&disk, DamageCause::MissingIdentity)),
        };
        // The last check that can reject the log. From here on the log is changed.
        replay.end(&shard_ends(&verified)).map_err(LogError::Rejected)?;
        if let Some(torn_tail) = &torn_tail {
            let to = torn_tail.offset + torn_tail.bytes;
            disk.erase(torn_tail.segment, torn_tail.offset, to).map_err(LogError::Disk)?;
        }
        remove_before(&mut disk.files(), verified.first_segment).map_err(LogError::Disk)?;
        let current = start_writing(&mut disk, &verified)?;
        let mut log = Log::assemble(disk, settings, identity, &verified, current);
        (log.block_index, log.contents) = recovered.finish();
        log.anchors = released.map_or(Vec::new(), |released| released.anchors);
        log.wait_for_first_segment()?;
        if stored.is_none() {
            // The identity is stored after the first segment, because it implies that one exists.
            log.store_identity()?;
        }
        log.seal_and_wait()?;
        let recovery = Recovery {
            log: identity.log,
            frames: verified.next_lsn - verified.first_lsn,
            batches: verified.batches,
            segments: verified.segments,
            last: Lsn(verified.next_lsn - 1),
            end: verified.end,
            sealed: verified.sealed,
            torn_tail,
            shards: shard_ends(&verified),
            disk: log.disk.info(),
        };
        Ok((log, recovery))
    }

    fn assemble(
        mut disk: D,
        settings: Settings,
        identity: Identity,
        verified: &Verified,
        current: Option<SegmentFile>,
    ) -> Log<D> {
        let bytes = BATCH_START + settings.batch_max_bytes;
        let (open, idle_buffer) = (disk.buffer(bytes), disk.buffer(bytes));
        disk.register([&open, &idle_buffer]);
        Log {
            disk,
            settings,
            identity,
            epoch: verified.epoch.saturating_add(1),
            open,
            open_end: BODY_START,
            open_frames: 0,
            idle_buffer: Some(idle_buffer),
            in_flight: None,
            next_batch: verified.next_batch,
            next_lsn: verified.next_lsn,
            durable: verified.next_lsn - 1,
            durable_end: verified.end,
            first_segment: verified.first_segment,
            last_hash: verified.last_hash,
            segment: current.unwrap_or(SegmentFile { id: 0, bytes: 0 }),
            offset: verified.end.offset,
            unsealed: true,
            quiet_since_us: None,
            waiting_for_segment: false,
            spans: verified.chains.spans(),
            block_index: BlockIndex::default(),
            contents: SegmentContents::default(),
            anchors: Vec::new(),
            poison: None,
            counters: Counters::default(),
        }
    }

    /// Copies a frame into the open batch and returns its LSN. [`Log::poll`] reports when it is
    /// durable.
    pub fn append(&mut self, frame: &Frame<'_>) -> Result<Lsn, LogError> {
        self.check_poison()?;
        let bytes = FRAME_HEADER_BYTES + frame.payload.len();
        if bytes > self.open.len() - self.open_end {
            let max = self.payload_max();
            return Err(match frame.payload.len() > max {
                true => LogError::PayloadTooLarge { max },
                false => LogError::BatchFull,
            });
        }
        if !self.spans.admit(frame) {
            return Err(LogError::IndexGap { shard: frame.shard, index: frame.index });
        }
        self.block_index.record(frame);
        self.contents.record(frame);
        let lsn = Lsn(self.next_lsn);
        self.open_end += encode_frame(frame, &mut self.open[self.open_end..]);
        self.open_frames += 1;
        self.next_lsn += 1;
        self.counters.frames += 1;
        self.counters.frame_bytes += bytes as u64;
        Ok(lsn)
    }

    /// Bytes left in the open batch. A frame takes [`FRAME_HEADER_BYTES`] and
    /// its payload.
    pub fn remaining(&self) -> usize {
        self.open.len() - self.open_end
    }

    /// The largest payload of a single frame, in bytes.
    pub fn payload_max(&self) -> usize {
        self.settings.batch_max_bytes - BATCH_HEADER_BYTES - FRAME_HEADER_BYTES
    }

    /// Starts writing the open batch, unless it is empty, a write is in flight, or no segment is
    /// ready. Returns whether a write was started.
    pub fn submit(&mut self) -> Result<bool, LogError> {
        self.check_poison()?;
        if self.open_frames == 0 {
            return Ok(false);
        }
        self.start(false)
    }

    /// Returns the last durable LSN if a write has completed since the last call. Never blocks.
    pub fn poll(&mut self) -> Result<Option<Lsn>, LogError> {
        self.check_poison()?;
        if self.in_flight.is_none() {
            return Ok(None);
        }
        let Some(written) = self.disk.poll() else { return Ok(None) };
        self.idle_buffer = Some(written.buffer);
        let Some(flight) = self.in_flight.take() else { return Ok(None) };
        if let Err(error) = written.result {
            return Err(self.stop(error));
        }
        self.count(flight, written.elapsed_us);
        debug_assert!(flight.last_lsn >= self.durable, "the durable mark never goes back");
        self.durable = flight.last_lsn;
        self.contents.on_durable();
        // Nothing was started since: this is where the completed write ends.
        self.durable_end = Position { segment: self.segment.id, offset: self.offset };
        Ok(Some(Lsn(self.durable)))
    }

    /// Whether a write is in flight.
    pub fn in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether the open batch holds frames that no write was started for: the
    /// last [`Log::submit`] found no segment ready. Submit again when woken.
    pub fn unsubmitted(&self) -> bool {
        self.open_frames > 0
    }

    /// Returns the last durable LSN.
    pub fn durable(&self) -> Lsn {
        Lsn(self.durable)
    }

    /// The last appended frame.
    pub fn appended(&self) -> Lsn {
        Lsn(self.next_lsn - 1)
    }

    /// Call this periodically. After `idle_seal_us` without traffic, it writes a seal.
    pub fn idle(&mut self, now_us: u64) -> Result<(), LogError> {
        self.check_poison()?;
        if self.in_flight.is_some() || self.open_frames > 0 {
            self.quiet_since_us = None;
            return Ok(());
        }
        if !self.unsealed {
            return Ok(());
        }
        let since = *self.quiet_since_us.get_or_insert(now_us);
        if now_us.saturating_sub(since) >= self.settings.idle_seal_us {
            self.start(true)?;
        }
        Ok(())
    }

    /// Flushes the open batch and a final seal, and waits until both are durable.
    pub fn close(mut self) -> Result<(), LogError> {
        self.check_poison()?;
        self.wait_for_write()?;
        if self.open_frames > 0 {
            self.write_and_wait(false)?;
        }
        if self.unsealed {
            self.seal_and_wait()?;
        }
        Ok(())
    }

    /// Returns whether the file system has enough free space.
    pub fn space(&self) -> Space {
        self.disk.space()
    }

    /// Counters and state.
    pub fn stats(&self) -> LogStats {
        let counters = &self.counters;
        LogStats {
            frames: counters.frames,
            frame_bytes: counters.frame_bytes,
            written_bytes: counters.written_bytes,
            batches: counters.batches,
            seals: counters.seals,
            segment_waits: counters.segment_waits,
            flush_us_last: counters.flush_us_last,
            flush_us_max: counters.flush_us_max,
            flush_us_total: counters.flush_us_total,
            segment: self.segment.id,
            first_segment: self.first_segment,
            durable: Lsn(self.durable),
            space: self.disk.space(),
            usage: self.disk.usage(),
            disk: self.disk.info(),
        }
    }

    fn check_poison(&self) -> Result<(), LogError> {
        self.poison.map_or(Ok(()), |error| Err(LogError::Poisoned(error)))
    }

    fn stop(&mut self, error: DiskError) -> LogError {
        self.poison = Some(error);
        LogError::Poisoned(error)
    }

    fn count(&mut self, flight: InFlight, elapsed_us: u64) {
        let counters = &mut self.counters;
        counters.batches += 1;
        counters.seals += u64::from(flight.seal);
        counters.written_bytes += flight.bytes as u64;
        counters.flush_us_last = elapsed_us;
        counters.flush_us_max = counters.flush_us_max.max(elapsed_us);
        counters.flush_us_total += elapsed_us;
    }

    /// Starts the write of the open batch, empty for a seal.
    fn start(&mut self, seal: bool) -> Result<bool, LogError> {
        let Some(idle_buffer) = self.idle_buffer.take() else { return Ok(false) };
        let bytes = (self.open_end - BATCH_START).next_multiple_of(BLOCK_BYTES);
        let opens_segment = self.offset + bytes as u64 > self.segment.bytes;
        let prev_end = self.offset;
        if opens_segment && !self.enter_next_segment(bytes as u64)? {
            self.idle_buffer = Some(idle_buffer);
            return Ok(false);
        }
        if opens_segment {
            self.write_segment_header(prev_end);
        }
        let batch_offset = self.offset;
        self.block_index.close_batch(Position { segment: self.segment.id, offset: batch_offset });
        self.contents.close_batch(self.segment.id);
        self.write_batch_header(seal, bytes);
        let mut buffer = std::mem::replace(&mut self.open, idle_buffer);
        buffer[self.open_end..BATCH_START + bytes].fill(0);
        let header_bytes = if opens_segment { BLOCK_BYTES } else { 0 };
        let write = Write {
            buffer,
            from: BATCH_START - header_bytes,
            bytes: bytes + header_bytes,
            offset: batch_offset - header_bytes as u64,
        };
        let bytes = write.bytes;
        self.in_flight = Some(InFlight { last_lsn: self.next_lsn - 1, bytes, seal });
        self.open_end = BODY_START;
        self.open_frames = 0;
        self.unsealed = !seal;
        self.quiet_since_us = None;
        self.disk.write(write).map_err(|error| self.stop(error))?;
        Ok(true)
    }

    /// Switches to the next segment, which must hold a batch of `bytes`.
    fn enter_next_segment(&mut self, bytes: u64) -> Result<bool, LogError> {
        let Some(segment) = self.disk.next_segment().map_err(|error| self.stop(error))? else {
            self.counters.segment_waits += u64::from(!self.waiting_for_segment);
            self.waiting_for_segment = true;
            return Ok(false);
        };
        self.waiting_for_segment = false;
        assert_eq!(segment.id, self.segment.id + 1, "segments are used in order");
        if BLOCK_BYTES as u64 + bytes > segment.bytes {
            // A batch written past the segment's end would be rejected at the next start.
            return Err(self.stop(DiskError::short(DiskOp::Prepare)));
        }
        self.segment = segment;
        self.offset = BLOCK_BYTES as u64;
        Ok(true)
    }

    fn write_segment_header(&mut self, prev_end: u64) {
        let header = SegmentHeader {
            identity: self.identity,
            segment: self.segment.id,
            segment_bytes: self.segment.bytes,
            first_batch: self.next_batch,
            first_lsn: self.next_lsn - u64::from(self.open_frames),
            prev_end,
            prev_hash: self.last_hash,
        };
        header.encode(&mut self.open[..BLOCK_BYTES]);
    }

    fn write_batch_header(&mut self, seal: bool, disk_bytes: usize) {
        let (head, body) = self.open.split_at_mut(BODY_START);
        let body = &body[..self.open_end - BODY_START];
        let header = BatchHeader {
            flags: if seal { FLAG_SEAL } else { 0 },
            log: self.identity.log,
            epoch: self.epoch,
            batch: self.next_batch,
            first_lsn: self.next_lsn - u64::from(self.open_frames),
            watermark: self.next_batch - 1,
            segment: self.segment.id,
            offset: self.offset,
            body_bytes: body.len() as u32,
            frames: self.open_frames,
            prev_hash: std::array::from_fn(|i| self.last_hash[i]),
            body_crc: crc32c::crc32c(body),
            write_max: self.settings.batch_max_bytes as u32,
        };
        let head = &mut head[BATCH_START..];
        header.encode(head);
        self.last_hash = batch_hash(head);
        self.next_batch += 1;
        self.offset += disk_bytes as u64;
    }

    /// Waits until a new log has its first segment.
    fn wait_for_first_segment(&mut self) -> Result<(), LogError> {
        for _ in 0..WAIT_ROUNDS {
            if self.segment.id > 0 || self.disk.info().spares > 0 {
                return Ok(());
            }
            if let Some(error) = self.disk.failure() {
                return Err(LogError::Disk(error));
            }
            self.disk.wait(WAIT_US);
        }
        Err(LogError::NoSegment)
    }

    fn store_identity(&mut self) -> Result<(), LogError> {
        let mut block = vec![0; BLOCK_BYTES];
        self.identity.encode(&mut block);
        self.disk.store_identity(&block).map_err(LogError::Disk)
    }

    fn seal_and_wait(&mut self) -> Result<(), LogError> {
        self.write_and_wait(true)
    }

    /// Starts a write, waiting for a segment when needed, and waits for it.
    fn write_and_wait(&mut self, seal: bool) -> Result<(), LogError> {
        for _ in 0..WAIT_ROUNDS {
            if self.start(seal)? {
                return self.wait_for_write();
            }
            self.disk.wait(WAIT_US);
        }
        Err(LogError::NoSegment)
    }

    /// Waits without a timeout, because a write in flight always ends.
    fn wait_for_write(&mut self) -> Result<(), LogError> {
        while self.in_flight.is_some() {
            if self.poll()?.is_none() {
                self.disk.wait(WAIT_US);
            }
        }
        Ok(())
    }
}
