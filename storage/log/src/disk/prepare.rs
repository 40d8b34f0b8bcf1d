//! The background thread that keeps zero-filled segments ready.
//!
//! Zero-filling happens here and never on the worker's path: writing into blocks that already hold
//! zeros makes a flush twice as fast as extending a file. The thread also watches the free space.
//! Before the file system is full it deletes the oldest archives. When there are none, it reports
//! that and shrinks the *reserve*, a file that only holds space.

use std::cell::Cell;
use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::directory::Directory;
use super::files::DirFiles;
use super::{Buffer, DiskError, DiskOp, DiskUsage, SegmentFile, Space, segment_path, sys};
use crate::archive::evict;
use crate::notify::Notify;

/// The number of prepared segments (spares) to keep ready.
pub(super) const SPARES: usize = 2;
/// Size of one write of zeros. A log write may have to wait for it and flush it too.
const FILL_BYTES: usize = 128 << 10;
/// The larger size, used when there is no time for many small writes.
const FILL_BYTES_MAX: usize = 512 << 10;
/// The minimum pause between small writes while a spare is ready: at most 262 MB/s.
const FILL_PAUSE_MIN: Duration = Duration::from_micros(500);
/// The minimum fill rate while a spare is ready, in bytes per microsecond. A sudden load then finds
/// the next spare ready, and the free space is checked between two segments.
const FILL_RATE_MIN: u64 = 64;
/// How often free space is checked while the thread is idle.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Free bytes left to others on the file system.
const MARGIN_BYTES: u64 = 1 << 20;
/// The unit in which `stat` counts the space of a file.
const STAT_BLOCK_BYTES: u64 = 512;

/// The settings of the preparing thread.
#[derive(Debug, Clone)]
pub(super) struct PreparerConfig {
    pub(super) dir: PathBuf,
    pub(super) segment_bytes: u64,
    pub(super) reserve_bytes: u64,
    pub(super) direct: bool,
    pub(super) next_id: u64,
    /// The number of spare segments that already exist.
    pub(super) existing: usize,
    /// Whether to delete archives before the log runs out of space.
    pub(super) evict_archives: bool,
    /// Allocates space without writing it. Not every file system can.
    pub(super) allocate: fn(&File, u64) -> io::Result<()>,
    /// How many bytes the file system has free, and how many it would have when empty.
    pub(super) available: fn(&Path) -> io::Result<(u64, u64)>,
}

#[derive(Debug, Default)]
struct Shared {
    ready: AtomicUsize,
    stop: AtomicBool,
    on_reserve: AtomicBool,
    /// The time that the log took to fill its last segment, or 0 if unknown.
    lasted_us: AtomicU64,
    /// This and the next three fields are the latest values of [`DiskUsage`].
    free: AtomicU64,
    total: AtomicU64,
    needed: AtomicU64,
    archives_removed: AtomicU64,
    /// The error number that ended the thread; 0 while it works.
    failed: AtomicI32,
}

impl Shared {
    /// Returns the size of each write of zeros into a segment of `bytes`, and the pause before it.
    /// The pauses add up to half the time that the log needs to fill a segment, because evenly
    /// spread writes disturb the log least.
    fn pace(&self, bytes: u64) -> (usize, Duration) {
        let lasted_us = self.lasted_us.load(Ordering::Relaxed);
        if lasted_us == 0 {
            return (FILL_BYTES, FILL_PAUSE_MIN);
        }
        let pauses_us = (lasted_us / 2).min(bytes / FILL_RATE_MIN);
        let pause =
            |part: usize| Duration::from_micros(pauses_us / bytes.div_ceil(part as u64).max(1));
        let short_pause = pause(FILL_BYTES);
        if short_pause >= FILL_PAUSE_MIN {
            (FILL_BYTES, short_pause)
        } else {
            (FILL_BYTES_MAX, pause(FILL_BYTES_MAX))
        }
    }
}

/// A segment that can be written to.
#[derive(Debug)]
pub(super) struct Prepared {
    pub(super) segment: SegmentFile,
    pub(super) file: File,
}

#[derive(Debug)]
pub(super) struct Preparer {
    shared: Arc<Shared>,
    /// When the log last took a segment.
    last_taken: Cell<Option<Instant>>,
    inbox: mpsc::Receiver<Prepared>,
    thread: Option<JoinHandle<()>>,
}

impl Preparer {
    pub(super) fn start(config: PreparerConfig, notify: Notify) -> Result<Preparer, DiskError> {
        let shared = Arc::new(Shared::default());
        shared.ready.store(config.existing, Ordering::Release);
        let (outbox, inbox) = mpsc::sync_channel(SPARES);
        let work = PreparerThread { config, shared: Arc::clone(&shared), outbox, notify };
        let thread = std::thread::Builder::new()
            .name("log-prepare".into())
            .spawn(move || work.run())
            .map_err(|error| DiskError::io(DiskOp::Start, &error))?;
        Ok(Preparer { shared, last_taken: Cell::new(None), inbox, thread: Some(thread) })
    }

    /// Takes a prepared segment, if one is ready.
    pub(super) fn take(&self) -> Result<Option<Prepared>, DiskError> {
        if let Ok(prepared) = self.inbox.try_recv() {
            self.on_taken();
            return Ok(Some(prepared));
        }
        self.failure().map_or(Ok(None), Err)
    }

    /// The error that ended the thread, if any.
    pub(super) fn failure(&self) -> Option<DiskError> {
        match self.shared.failed.load(Ordering::Acquire) {
            0 => None,
            errno => Some(DiskError { op: DiskOp::Prepare, errno: Some(errno) }),
        }
    }

    /// Notifies the thread that a spare was taken.
    pub(super) fn on_taken(&self) {
        // The first interval is unknown: the log may have started near the end of a segment.
        if let Some(before) = self.last_taken.replace(Some(Instant::now())) {
            let lasted_us = before.elapsed().as_micros() as u64;
            self.shared.lasted_us.store(lasted_us.max(1), Ordering::Relaxed);
        }
        self.shared.ready.fetch_sub(1, Ordering::AcqRel);
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
    }

    pub(super) fn ready(&self) -> usize {
        self.shared.ready.load(Ordering::Acquire)
    }

    pub(super) fn usage(&self) -> DiskUsage {
        let read = |bytes: &AtomicU64| bytes.load(Ordering::Acquire);
        let Shared { free, total, needed, archives_removed, .. } = &*self.shared;
        DiskUsage {
            free_bytes: read(free),
            total_bytes: read(total),
            needed_bytes: read(needed),
            archives_removed: read(archives_removed),
        }
    }

    pub(super) fn space(&self) -> Space {
        match self.shared.on_reserve.load(Ordering::Acquire) {
            true => Space::Reserve,
            false => Space::Ok,
        }
    }
}

impl Drop for Preparer {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

struct PreparerThread {
    config: PreparerConfig,
    shared: Arc<Shared>,
    outbox: mpsc::SyncSender<Prepared>,
    notify: Notify,
}

impl PreparerThread {
    fn run(mut self) {
        sys::become_background();
        self.reset_sparse_reserve();
        while !self.stopped() {
            match self.round() {
                Ok(true) => {}
                Ok(false) => std::thread::park_timeout(SPACE_CHECK_INTERVAL),
                Err(error) => {
                    let errno = error.raw_os_error().unwrap_or(libc::EIO);
                    self.shared.failed.store(errno, Ordering::Release);
                    self.notify.wake();
                    return;
                }
            }
        }
    }

    /// Prepares at most one segment. Returns whether there is more to do now.
    fn round(&mut self) -> io::Result<bool> {
        self.watch_space()?;
        let ready = self.shared.ready.load(Ordering::Acquire);
        if ready >= SPARES {
            return Ok(false);
        }
        let full = self.available()? < self.config.segment_bytes + MARGIN_BYTES;
        if full {
            self.set_reserve(true);
            // The reserve is for the segment without which the log would stop.
            if ready > 0 || !self.release_reserve()? {
                return Ok(false);
            }
        }
        match self.prepare(ready) {
            Ok(Some(prepared)) => {
                self.config.next_id += 1;
                self.shared.ready.fetch_add(1, Ordering::AcqRel);
                let delivered = self.outbox.send(prepared).is_ok();
                self.notify.wake();
                Ok(delivered)
            }
            Ok(None) => Ok(false),
            Err(error) if is_full(&error) => {
                let _ = std::fs::remove_file(self.temporary());
                self.set_reserve(true);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    fn stopped(&self) -> bool {
        self.shared.stop.load(Ordering::Acquire)
    }

    fn available(&self) -> io::Result<u64> {
        let (free, total) = (self.config.available)(&self.config.dir)?;
        self.shared.free.store(free, Ordering::Release);
        self.shared.total.store(total, Ordering::Release);
        Ok(free)
    }

    fn set_reserve(&self, reserve: bool) {
        if self.shared.on_reserve.swap(reserve, Ordering::AcqRel) != reserve {
            self.notify.wake();
        }
    }

    /// Keeps the reserve file at its full size while there is space for it and for the spares.
    /// Otherwise reports [`Space::Reserve`].
    fn watch_space(&self) -> io::Result<()> {
        let kept = self.reserve_size();
        let spares = SPARES.saturating_sub(self.shared.ready.load(Ordering::Acquire)) as u64;
        let missing = self.config.reserve_bytes.saturating_sub(kept);
        let wanted = missing + spares.max(1) * self.config.segment_bytes + MARGIN_BYTES;
        self.shared.needed.store(wanted, Ordering::Release);
        let free = self.available()?;
        if free < wanted && !self.free_from_archives(wanted - free) {
            self.set_reserve(true);
            return Ok(());
        }
        let kept = match missing {
            0 => Ok(()),
            _ => self.fill_reserve(kept),
        };
        match kept {
            Ok(()) => self.set_reserve(false),
            Err(error) if is_full(&error) => self.set_reserve(true),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Deletes the oldest archives. Returns whether that freed `missing` bytes. Some file systems
    /// return the space only a little later.
    fn free_from_archives(&self, missing: u64) -> bool {
        if !self.config.evict_archives {
            return false;
        }
        let mut files = DirFiles::new(self.config.dir.clone());
        // Archives that cannot be removed are no reason to stop the log.
        let Ok((removed, bytes)) = evict(&mut files, missing) else { return false };
        self.shared.archives_removed.fetch_add(removed, Ordering::AcqRel);
        bytes >= missing
    }

    /// Grows the reserve file from `kept` bytes to its full size. Writes zeros if the file system
    /// cannot allocate without writing.
    fn fill_reserve(&self, kept: u64) -> io::Result<()> {
        let mut options = OpenOptions::new();
        let file = options.create(true).truncate(false).write(true).open(self.reserve_path())?;
        if self.try_allocate(&file, self.config.reserve_bytes)? {
            return Ok(());
        }
        let next_size = &mut || (!self.stopped()).then_some(FILL_BYTES_MAX);
        write_zeros(&file, kept, self.config.reserve_bytes, next_size)?;
        file.sync_all()
    }

    /// Returns `false` if the file system cannot allocate space without writing it.
    fn try_allocate(&self, file: &File, bytes: u64) -> io::Result<bool> {
        match (self.config.allocate)(file, bytes) {
            Ok(()) => Ok(true),
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn reserve_path(&self) -> PathBuf {
        self.config.dir.join("reserve")
    }

    /// Empties a reserve with holes, as a restored backup may have, so that it is filled again.
    /// This runs only once, because on a file system that compresses, zeros never take space.
    fn reset_sparse_reserve(&self) {
        let path = self.reserve_path();
        let is_sparse = |file: Metadata| file.blocks() * STAT_BLOCK_BYTES < file.len();
        if std::fs::metadata(&path).is_ok_and(is_sparse) {
            // A reserve that cannot be changed is no reason to stop the log.
            let _ = File::create(&path);
        }
    }

    fn reserve_size(&self) -> u64 {
        std::fs::metadata(self.reserve_path()).map_or(0, |metadata| metadata.len())
    }

    /// Shrinks the reserve by the space that one more segment needs.
    fn release_reserve(&self) -> io::Result<bool> {
        let kept = self.reserve_size();
        if kept == 0 {
            return Ok(false);
        }
        let file = OpenOptions::new().write(true).open(self.reserve_path())?;
        let wanted = self.config.segment_bytes + MARGIN_BYTES;
        let missing = wanted.saturating_sub(self.available()?);
        file.set_len(kept.saturating_sub(missing))?;
        Ok(true)
    }

    fn temporary(&self) -> PathBuf {
        segment_path(&self.config.dir, self.config.next_id).with_extension("tmp")
    }

    /// Zero-fills, syncs and renames a new segment. Returns `None` if the thread is stopped.
    fn prepare(&self, ready: usize) -> io::Result<Option<Prepared>> {
        let temporary = self.temporary();
        let path = segment_path(&self.config.dir, self.config.next_id);
        let bytes = self.config.segment_bytes;
        let file = create(&temporary, self.config.direct)?;
        self.try_allocate(&file, bytes)?;
        let whole = write_zeros(&file, 0, bytes, &mut || {
            // Fills at full speed when no spare is ready.
            let hurry = ready == 0 || self.shared.ready.load(Ordering::Acquire) == 0;
            let (part, pause) = match hurry {
                true => (FILL_BYTES_MAX, Duration::ZERO),
                false => self.shared.pace(bytes),
            };
            if !pause.is_zero() {
                std::thread::park_timeout(pause);
            }
            (!self.stopped()).then_some(part)
        })?;
        if !whole {
            drop(file);
            std::fs::remove_file(&temporary)?;
            return Ok(None);
        }
        file.sync_all()?;
        std::fs::rename(&temporary, &path)?;
        let directory = Directory::new(&self.config.dir);
        directory.sync()?;
        directory.store_prepared(self.config.next_id)?;
        let file = open_for_writing(&path, self.config.direct)?;
        let segment = SegmentFile { id: self.config.next_id, bytes };
        Ok(Some(Prepared { segment, file }))
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT))
}

/// Writes zeros from `at` to `end`, in pieces of the size that `next` returns. Stops when it
/// returns `None`. Returns whether all were written.
fn write_zeros(
    file: &File,
    mut at: u64,
    end: u64,
    next: &mut dyn FnMut() -> Option<usize>,
) -> io::Result<bool> {
    let zeros = Buffer::new(FILL_BYTES_MAX.min(end.saturating_sub(at) as usize));
    while at < end {
        let Some(part) = next() else { return Ok(false) };
        let part = (end - at).min(part.min(zeros.len()) as u64) as usize;
        file.write_all_at(&zeros[..part], at)?;
        at += part as u64;
    }
    Ok(true)
}

/// Durably extends a spare segment from `from` to `to` bytes, and returns its new size. On a full
/// disk it keeps its old size. The file grows only by writes, so it is a valid spare without holes
/// at every moment.
pub(super) fn extend_spare(path: &Path, from: u64, to: u64, direct: bool) -> io::Result<u64> {
    let flags = if direct { libc::O_DIRECT } else { 0 };
    let file = OpenOptions::new().write(true).custom_flags(flags).open(path)?;
    let bytes = match write_zeros(&file, from, to, &mut || Some(FILL_BYTES_MAX)) {
        Ok(_) => to,
        Err(error) if is_full(&error) => {
            file.set_len(from)?;
            from
        }
        Err(error) => return Err(error),
    };
    file.sync_all()?;
    Ok(bytes)
}

fn create(path: &Path, direct: bool) -> io::Result<File> {
    let flags = if direct { libc::O_DIRECT } else { 0 };
    OpenOptions::new().write(true).create(true).truncate(true).custom_flags(flags).open(path)
}

/// Opens a segment so that each write is durable when it returns.
pub(super) fn open_for_writing(path: &Path, direct: bool) -> io::Result<File> {
    let flags = libc::O_DSYNC | if direct { libc::O_DIRECT } else { 0 };
    OpenOptions::new().write(true).custom_flags(flags).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: u64 = 128 << 10;
    const RESERVE: u64 = 1 << 20;

    type Allocate = fn(&File, u64) -> io::Result<()>;

    fn prepare_in(dir: &tempfile::TempDir, allocate: Allocate, count: u64) {
        let notify = Notify::new().unwrap();
        let config = PreparerConfig {
            dir: dir.path().to_owned(),
            segment_bytes: SEGMENT,
            reserve_bytes: RESERVE,
            direct: false,
            next_id: 1,
            existing: 0,
            evict_archives: true,
            allocate,
            available: sys::available_bytes,
        };
        let preparer = Preparer::start(config, notify.clone()).unwrap();
        for id in 1..=count {
            let prepared = loop {
                match preparer.take().unwrap() {
                    Some(prepared) => break prepared,
                    None => assert!(notify.wait(20_000_000), "no segment became ready"),
                }
            };
            assert_eq!(prepared.segment, SegmentFile { id, bytes: SEGMENT });
            assert_eq!(prepared.file.metadata().unwrap().len(), SEGMENT);
        }
        assert_eq!((preparer.failure(), preparer.space()), (None, Space::Ok));
    }

    fn assert_reserve_takes_space(dir: &tempfile::TempDir) {
        let reserve = std::fs::metadata(dir.path().join("reserve")).unwrap();
        assert_eq!(reserve.len(), RESERVE);
        assert!(reserve.blocks() * 512 >= RESERVE, "{} blocks", reserve.blocks());
    }

    /// A copy may make holes of space that was allocated and never written.
    #[test]
    fn a_sparse_reserve_from_a_backup_is_allocated_again() {
        let dir = tempfile::tempdir().unwrap();
        File::create(dir.path().join("reserve")).unwrap().set_len(RESERVE).unwrap();
        prepare_in(&dir, sys::allocate, 1);
        assert_reserve_takes_space(&dir);
    }

    #[test]
    fn the_reserve_is_written_if_fallocate_is_unsupported() {
        let reject: Allocate = |_, _| Err(io::Error::from_raw_os_error(libc::EOPNOTSUPP));
        for allocate in [sys::allocate, reject] {
            let dir = tempfile::tempdir().unwrap();
            prepare_in(&dir, allocate, 4);
            assert_reserve_takes_space(&dir);
        }
    }

    /// A file system of 2 MiB that holds nothing but the log's directory.
    fn small_disk(dir: &Path) -> io::Result<(u64, u64)> {
        let files = std::fs::read_dir(dir)?.map(|entry| Ok(entry?.metadata()?.len()));
        let used: u64 = files.sum::<io::Result<u64>>()?;
        Ok(((2_u64 << 20).saturating_sub(used), 2 << 20))
    }

    #[test]
    fn the_oldest_archives_are_deleted_before_the_disk_is_full() {
        for evict_archives in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let archive = |segment| dir.path().join(crate::archive::archive_name(segment));
            for segment in 1..=4 {
                std::fs::write(archive(segment), vec![1; 200 << 10]).unwrap();
            }
            let notify = Notify::new().unwrap();
            let config = PreparerConfig {
                dir: dir.path().to_owned(),
                segment_bytes: SEGMENT,
                reserve_bytes: 0,
                direct: false,
                next_id: 5,
                existing: 0,
                evict_archives,
                allocate: sys::allocate,
                available: small_disk,
            };
            let preparer = Preparer::start(config, notify.clone()).unwrap();
            let is_done = || preparer.ready() == SPARES || preparer.space() == Space::Reserve;
            while !is_done() {
                assert!(notify.wait(20_000_000), "neither ready nor full");
            }
            let expected = if evict_archives { Space::Ok } else { Space::Reserve };
            assert_eq!(preparer.space(), expected);
            assert_eq!(preparer.usage().archives_removed > 0, evict_archives);
            let left: Vec<u64> = (1..=4).filter(|segment| archive(*segment).exists()).collect();
            let expected = if evict_archives { &[2, 3, 4][..] } else { &[1, 2, 3, 4] };
            assert_eq!(left, expected);
        }
    }

    #[test]
    fn zero_filling_is_spread_over_half_a_segments_lifetime() {
        let shared = Shared::default();
        let bytes = 64 << 20;
        assert_eq!(shared.pace(bytes), (FILL_BYTES, FILL_PAUSE_MIN), "nothing is known yet");
        for (lasted_ms, part, pause_us) in [
            (100, FILL_BYTES_MAX, 390),
            (512, FILL_BYTES, 500),
            (1_024, FILL_BYTES, 1_000),
            (60_000, FILL_BYTES, 2_048),
        ] {
            shared.lasted_us.store(lasted_ms * 1_000, Ordering::Relaxed);
            let pause = Duration::from_micros(pause_us);
            assert_eq!(shared.pace(bytes), (part, pause), "{lasted_ms} ms");
        }
    }

    #[test]
    fn how_long_a_segment_lasts_is_known_from_the_second_one_on() {
        let (_outbox, inbox) = mpsc::sync_channel(1);
        let shared = Arc::new(Shared::default());
        shared.ready.store(2, Ordering::Release);
        let last_taken = Cell::new(None);
        let preparer = Preparer { shared: Arc::clone(&shared), last_taken, inbox, thread: None };
        preparer.on_taken();
        assert_eq!(shared.lasted_us.load(Ordering::Relaxed), 0);
        preparer.on_taken();
        assert!(shared.lasted_us.load(Ordering::Relaxed) > 0);
    }

    #[test]
    fn the_error_that_ends_the_thread_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let notify = Notify::new().unwrap();
        let config = PreparerConfig {
            dir: dir.path().to_owned(),
            segment_bytes: SEGMENT,
            reserve_bytes: RESERVE,
            direct: false,
            next_id: 1,
            existing: 0,
            evict_archives: true,
            allocate: |_, _| Err(io::Error::from_raw_os_error(libc::EPERM)),
            available: sys::available_bytes,
        };
        let preparer = Preparer::start(config, notify.clone()).unwrap();
        while preparer.failure().is_none() {
            assert!(notify.wait(20_000_000), "it goes on");
        }
        assert_eq!(preparer.failure().and_then(|error| error.errno), Some(libc::EPERM));
        assert!(preparer.take().is_err());
    }
}
