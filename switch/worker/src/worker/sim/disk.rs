//! A simulated disk whose writes take virtual time.
//!
//! [`SimDisk`] decides how much of a write survives a crash. A lying disk confirms writes long
//! before they are durable, as if payswitch skipped fsync.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::rc::Rc;

use storage::disk::{
    Buffer, Disk, DiskError, DiskInfo, DiskUsage, SegmentFile, Source, Space, VisitPiece, Write,
    Written,
};
use storage::{Position, SimDisk};

use super::trace::Random;

/// A disk's speed, shared with the fault that slows it down.
pub(super) struct DiskSpeed {
    pub(super) random: Random,
    pub(super) write_us: u64,
    /// Writes are confirmed this long before they are durable.
    pub(super) early_ack_us: u64,
}

/// A confirmed write that is not durable.
#[derive(Debug)]
struct UnsyncedWrite {
    durable_us: u64,
    segment: u64,
    offset: usize,
    bytes: Vec<u8>,
}

/// The disk as one run of a site's process sees it.
pub(super) struct TimedDisk {
    inner: SimDisk,
    clock: Rc<Cell<u64>>,
    speed: Rc<RefCell<DiskSpeed>>,
    /// The time at which the write in flight completes. It is shared with the harness.
    due_us: Rc<Cell<Option<u64>>>,
    segment: u64,
    unsynced: VecDeque<UnsyncedWrite>,
    early_ack: Option<Buffer>,
}

impl std::fmt::Debug for TimedDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(f)
    }
}

impl TimedDisk {
    pub(super) fn new(
        inner: SimDisk,
        clock: Rc<Cell<u64>>,
        speed: Rc<RefCell<DiskSpeed>>,
        due_us: Rc<Cell<Option<u64>>>,
    ) -> Self {
        due_us.set(None);
        Self { inner, clock, speed, due_us, segment: 0, unsynced: VecDeque::new(), early_ack: None }
    }

    fn confirm_early(&mut self, write: Write, early_ack_us: u64) {
        self.unsynced.push_back(UnsyncedWrite {
            durable_us: self.clock.get() + early_ack_us,
            segment: self.segment,
            offset: write.offset as usize,
            bytes: write.buffer[write.from..write.from + write.bytes].to_vec(),
        });
        self.early_ack = Some(write.buffer);
    }

    fn sync_due_writes(&mut self) {
        while self.unsynced.front().is_some_and(|write| write.durable_us <= self.clock.get()) {
            let Some(write) = self.unsynced.pop_front() else { return };
            self.inner.edit(write.segment, |file| {
                file[write.offset..write.offset + write.bytes.len()].copy_from_slice(&write.bytes);
            });
        }
    }
}

impl Source for TimedDisk {
    fn dir(&self) -> PathBuf {
        Source::dir(&self.inner)
    }

    fn load_identity(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
        self.inner.load_identity()
    }

    fn load_prepared(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
        self.inner.load_prepared()
    }

    fn load_released(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
        self.inner.load_released()
    }

    fn segments(&mut self) -> Result<Vec<SegmentFile>, DiskError> {
        self.inner.segments()
    }

    fn scan(
        &mut self,
        from: Position,
        segments: &[SegmentFile],
        visit: &mut VisitPiece<'_>,
    ) -> Result<(), DiskError> {
        self.inner.scan(from, segments, visit)
    }
}

impl Disk for TimedDisk {
    type Pages = SimDisk;
    type Files = SimDisk;

    fn files(&self) -> SimDisk {
        self.inner.files()
    }

    fn pages(&self) -> SimDisk {
        self.inner.pages()
    }

    fn random(&mut self) -> Result<u64, DiskError> {
        self.inner.random()
    }

    fn store_identity(&mut self, block: &[u8]) -> Result<(), DiskError> {
        self.inner.store_identity(block)
    }

    fn erase(&mut self, segment: u64, from: u64, to: u64) -> Result<(), DiskError> {
        self.inner.erase(segment, from, to)
    }

    fn begin(
        &mut self,
        current: Option<SegmentFile>,
        spares: &[SegmentFile],
    ) -> Result<(), DiskError> {
        self.segment = current.map_or(0, |segment| segment.id);
        self.inner.begin(current, spares)
    }

    fn next_segment(&mut self) -> Result<Option<SegmentFile>, DiskError> {
        let next = self.inner.next_segment()?;
        self.segment = next.map_or(self.segment, |segment| segment.id);
        Ok(next)
    }

    fn write(&mut self, write: Write) -> Result<(), DiskError> {
        let (write_us, early_ack_us) = {
            let mut speed = self.speed.borrow_mut();
            let most = speed.write_us;
            (speed.random.between(most / 4, most), speed.early_ack_us)
        };
        self.due_us.set(Some(self.clock.get() + write_us));
        self.sync_due_writes();
        if early_ack_us > 0 {
            self.confirm_early(write, early_ack_us);
            return Ok(());
        }
        self.inner.write(write)
    }

    fn poll(&mut self) -> Option<Written> {
        self.sync_due_writes();
        if self.due_us.get()? > self.clock.get() {
            return None;
        }
        self.due_us.set(None);
        match self.early_ack.take() {
            Some(buffer) => Some(Written { buffer, result: Ok(()), elapsed_us: 1 }),
            None => self.inner.poll(),
        }
    }

    /// Called only at startup, because a turn never waits for the disk.
    fn wait(&mut self, timeout_us: u64) {
        if self.due_us.get().is_some() {
            self.due_us.set(Some(0));
        }
        self.inner.wait(timeout_us);
    }

    fn space(&self) -> Space {
        self.inner.space()
    }

    fn usage(&self) -> Option<DiskUsage> {
        self.inner.usage()
    }

    fn info(&self) -> DiskInfo {
        self.inner.info()
    }
}
