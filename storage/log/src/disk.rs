//! The log's interface to a disk, and its implementations.
//!
//! [`FileDisk`] uses a directory and writes through io_uring or a writer thread. [`SimDisk`] is a
//! deterministic in-memory disk that simulates torn, lost, misdirected, slow and failed writes, bit
//! rot and a full disk. The log is generic over [`Disk`]. After any write error the medium can no
//! longer be trusted, so the log stops permanently.

mod blocking;
mod buffer;
mod directory;
mod file;
mod files;
mod pages;
mod prepare;
mod remove;
mod sim;
mod sim_files;
pub(crate) mod sys;
mod uring;

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use thiserror::Error;

pub use buffer::Buffer;
pub(crate) use directory::is_bad_block;
pub use directory::{Directory, make_dir};
pub use file::FileDisk;
pub use files::{DirFiles, Files};
pub use pages::{FilePages, PageFault, Pages};
pub use remove::{LargeFile, remove_gradually};
pub use sim::{Fault, SimDisk, Tear};
pub(crate) use sys::cpu_time;
pub use sys::{available_bytes, become_background};

use crate::release::segment_name;
use crate::scan::Position;

/// The kind of disk operation that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskOp {
    /// Opening, listing or syncing the directory or the identity file.
    Directory,
    /// Opening a segment.
    Open,
    /// Reading a segment.
    Read,
    /// Creating or zero-filling a segment.
    Prepare,
    /// Writing a batch.
    Write,
    /// Making a write durable.
    Sync,
    /// Setting up the writer thread or the ring.
    Start,
}

/// A failed disk operation. A missing `errno` means a short transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub struct DiskError {
    /// The operation that failed.
    pub op: DiskOp,
    /// The system's error number.
    pub errno: Option<i32>,
}

impl DiskError {
    pub(crate) fn io(op: DiskOp, error: &std::io::Error) -> DiskError {
        DiskError { op, errno: error.raw_os_error() }
    }

    pub(crate) fn short(op: DiskOp) -> DiskError {
        DiskError { op, errno: None }
    }
}

impl std::fmt::Display for DiskError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.errno {
            Some(errno) => {
                write!(f, "{:?} failed: {}", self.op, std::io::Error::from_raw_os_error(errno))
            }
            None => write!(f, "{:?} transferred fewer bytes than requested", self.op),
        }
    }
}

/// Whether the file system has enough free space for the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Space {
    /// New segments can be prepared.
    Ok,
    /// Only the reserve file's space is left: reject new payments, and finish the others.
    Reserve,
}

/// How full the file system is, as last seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskUsage {
    /// Bytes available to an unprivileged process.
    pub free_bytes: u64,
    /// Bytes that would be available on an empty file system.
    pub total_bytes: u64,
    /// With fewer free bytes, only the reserve is left ([`Space::Reserve`]).
    pub needed_bytes: u64,
    /// The number of archives deleted since startup to free space for the log.
    pub archives_removed: u64,
}

/// A segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentFile {
    /// The segment's sequence number, starting at 1.
    pub id: u64,
    /// Length in bytes.
    pub bytes: u64,
}

/// Consecutive bytes of a segment, in whole blocks, that a scan passes to its visitor.
#[derive(Debug, Clone, Copy)]
pub struct Piece<'a> {
    /// The segment.
    pub segment: u64,
    /// Length of the whole segment in bytes.
    pub segment_bytes: u64,
    /// The bytes; zeros where the device could not read.
    pub bytes: &'a [u8],
    /// Offsets of blocks in this piece that the device could not read.
    pub unreadable: &'a [u64],
}

/// Called for each piece in order; stops the scan by breaking.
pub type VisitPiece<'v> = dyn FnMut(Piece<'_>) -> ControlFlow<()> + 'v;

/// The reading side of a disk.
pub trait Source {
    /// Returns the directory's path, for error messages.
    fn dir(&self) -> PathBuf;
    /// Reads the identity block, if there is one.
    fn load_identity(&mut self) -> Result<Option<Vec<u8>>, DiskError>;
    /// Reads the block that counts prepared segments, if there is one. Call this before listing the
    /// segments, so that the count never exceeds the list.
    fn load_prepared(&mut self) -> Result<Option<Vec<u8>>, DiskError>;
    /// Reads the file that records where the log begins, if old segments were deleted.
    fn load_released(&mut self) -> Result<Option<Vec<u8>>, DiskError>;
    /// All segment files in ascending order.
    fn segments(&mut self) -> Result<Vec<SegmentFile>, DiskError>;
    /// Reads `segments` from `from` to the end, in order. A bad block is reported as
    /// unreadable; any other read error ends the scan.
    fn scan(
        &mut self,
        from: Position,
        segments: &[SegmentFile],
        visit: &mut VisitPiece<'_>,
    ) -> Result<(), DiskError>;
}

/// A write to the current segment. Its buffer is returned in [`Written`].
#[derive(Debug)]
pub struct Write {
    /// The buffer.
    pub buffer: Buffer,
    /// Where in the buffer the bytes start; a multiple of 4096.
    pub from: usize,
    /// Bytes to write; a multiple of 4096.
    pub bytes: usize,
    /// Where in the segment they go; a multiple of 4096.
    pub offset: u64,
}

/// A completed write.
#[derive(Debug)]
pub struct Written {
    /// The buffer, for the next batch.
    pub buffer: Buffer,
    /// `Ok` if the write is durable. An error is permanent.
    pub result: Result<(), DiskError>,
    /// Microseconds from start to durable.
    pub elapsed_us: u64,
}

/// How batches reach the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackendKind {
    /// io_uring.
    Uring,
    /// Writer thread.
    Blocking,
    /// Simulated.
    Sim,
}

/// Why a fallback is in use instead of the requested setup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Fallback {
    /// The preferred backend could not start.
    #[error("the log's writer thread could not start ({0}); using io_uring")]
    Backend(DiskError),
    /// The file system has no direct I/O.
    #[error("the file system has no direct I/O: writing through the page cache")]
    Buffered,
    /// No real-time priority for the writer thread.
    #[error("no permission for real-time priority: log latency depends on CPU load")]
    NoPriority,
}

/// How a disk is set up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskInfo {
    /// The backend in use.
    pub backend: BackendKind,
    /// Whether writes bypass the page cache.
    pub direct: bool,
    /// Whether the writer has real-time priority.
    pub realtime: bool,
    /// The most significant fallback in use, if any.
    pub fallback: Option<Fallback>,
    /// The number of prepared segments that are ready for use.
    pub spares: usize,
}

/// A disk that one log writes to. Exactly one write is in flight at a time.
pub trait Disk: Source {
    /// Random access to the segments, from other threads too.
    type Pages: Pages;
    /// See [`Pages`].
    fn pages(&self) -> Self::Pages;
    /// Access to the directory's other files, such as checkpoints, from any thread.
    type Files: Files;
    /// See [`Files`].
    fn files(&self) -> Self::Files;
    /// Returns random bits for a new log's ID.
    fn random(&mut self) -> Result<u64, DiskError>;
    /// Stores the identity block durably.
    fn store_identity(&mut self, block: &[u8]) -> Result<(), DiskError>;
    /// Overwrites a range with zeros, durably.
    fn erase(&mut self, segment: u64, from: u64, to: u64) -> Result<(), DiskError>;
    /// Starts writing, in the segment `current`. `spares` are empty and follow it; each is extended
    /// to the configured segment size if it is smaller.
    fn begin(
        &mut self,
        current: Option<SegmentFile>,
        spares: &[SegmentFile],
    ) -> Result<(), DiskError>;
    /// Makes the next prepared segment the current one. Returns `None` if none is ready yet; the
    /// log's thread is woken when one is.
    fn next_segment(&mut self) -> Result<Option<SegmentFile>, DiskError>;
    /// A zeroed buffer of at least `bytes` for batches.
    fn buffer(&mut self, bytes: usize) -> Buffer {
        Buffer::new(bytes)
    }
    /// Called once, before the first write, with the buffers that will be used.
    fn register(&mut self, _buffers: [&Buffer; 2]) {}
    /// Starts a write. Must not be called while one is in flight.
    fn write(&mut self, write: Write) -> Result<(), DiskError>;
    /// Returns the completed write, if any, without blocking.
    fn poll(&mut self) -> Option<Written>;
    /// Sleeps until a write completes or a segment becomes ready, at most
    /// `timeout_us` microseconds.
    fn wait(&mut self, timeout_us: u64);
    /// The error that has stopped segment preparation, if any.
    fn failure(&self) -> Option<DiskError> {
        None
    }
    /// Returns whether the file system has enough free space.
    fn space(&self) -> Space;
    /// Returns how full the file system is, or `None` if that has not been measured.
    fn usage(&self) -> Option<DiskUsage>;
    /// How the disk is set up.
    fn info(&self) -> DiskInfo;
}

/// The file of a segment in `dir`.
pub fn segment_path(dir: &Path, segment: u64) -> PathBuf {
    dir.join(segment_name(segment))
}
