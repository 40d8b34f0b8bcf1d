//! The log's errors, grouped by how the caller can respond.
//!
//! Three kinds matter: the configuration is wrong (fix it), the log is damaged
//! or foreign (an operator decides; never repaired silently), the disk failed
//! (the log is finished; nothing later is ever reported durable).

use std::error::Error;
use std::path::PathBuf;

use thiserror::Error;

use crate::disk::DiskError;
use crate::frame::Lsn;

/// A size in the configuration that cannot work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ConfigFault {
    /// Batch size outside its bounds.
    #[error("batch_max_bytes must be a multiple of 4096 between 4 KiB and 16 MiB")]
    BatchBytes,
    /// Segment size outside its bounds.
    #[error("segment_bytes must be a multiple of 4096 and hold at least one batch and 4 KiB")]
    SegmentBytes,
}

/// The replay callback could not use a frame.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct ReplayError(#[source] Box<dyn Error + Send + Sync>);

impl ReplayError {
    /// Wraps the cause.
    pub fn new(cause: impl Into<Box<dyn Error + Send + Sync>>) -> ReplayError {
        ReplayError(cause.into())
    }
}

/// The kind of damage that prevents a log from being opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DamageCause {
    /// A segment header is invalid although later data exists.
    #[error("segment header does not match its checksum")]
    SegmentHeader,
    /// A batch header is invalid although later data exists.
    #[error("batch header does not match its checksum")]
    BatchHeader,
    /// A batch body is invalid although later data exists.
    #[error("batch content does not match its checksum")]
    BatchBody,
    /// The padding after a batch is not all zeros.
    #[error("padding is not zero")]
    Padding,
    /// A frame inside a valid batch that cannot be decoded.
    #[error("record cannot be decoded")]
    Record,
    /// A block whose chain value does not follow from its predecessor.
    #[error("hash chain of shard {shard} is broken at index {index}")]
    Chain {
        /// Shard of the block.
        shard: u16,
        /// Index of the block.
        index: u64,
    },
    /// A block whose predecessor is not in the log.
    #[error("shard {shard} continues at index {index}, whose predecessor is unknown")]
    IndexGap {
        /// Shard of the block.
        shard: u16,
        /// Index of the block.
        index: u64,
    },
    /// A valid write is at the wrong offset or out of order.
    #[error("a valid write is at the wrong offset or out of order")]
    Misplaced,
    /// Data where nothing was ever written.
    #[error("unexpected data in an unwritten area")]
    UnexpectedData,
    /// The device could not read an acknowledged block.
    #[error("device cannot read the block")]
    Unreadable,
    /// An archive of a segment is damaged.
    #[error(
        "archive cannot be unpacked: move it away, and repair it from another site \
         (docs/operate/storage.md#repair-an-archive)"
    )]
    Archive,
    /// A segment file is missing.
    #[error("segment file is missing")]
    MissingSegment,
    /// A segment file is shorter or longer than its header states.
    #[error("segment file has the wrong length")]
    SegmentLength,
    /// The identity file is missing although segments hold data.
    #[error("identity file is missing")]
    MissingIdentity,
    /// The identity file, or the file that counts segments, cannot be decoded.
    #[error("file does not match its checksum")]
    Identity,
    /// Written by another cluster.
    #[error("belongs to cluster {found:016x}, but the configuration says {configured:016x}")]
    Cluster {
        /// The cluster ID in the log.
        found: u64,
        /// The cluster ID in the configuration.
        configured: u64,
    },
    /// Written by another cluster, worker or log.
    #[error("belongs to another cluster, worker or log")]
    Foreign,
    /// Written in a format version this program does not know.
    #[error("unknown format version {0}")]
    UnknownVersion(u16),
}

/// Where a log is damaged, and how that is known.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub struct Damage {
    /// The file.
    pub file: PathBuf,
    /// Byte offset in the file.
    pub offset: u64,
    /// Sequence number of the batch expected there.
    pub batch: u64,
    /// The damaged record, if it can be identified.
    pub record: Option<Lsn>,
    /// The kind of damage.
    pub cause: DamageCause,
    /// A batch that was provably durable, at or after the damaged one.
    pub durable: Option<u64>,
}

impl std::fmt::Display for Damage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} offset {} batch {}", self.file.display(), self.offset, self.batch)?;
        if let Some(record) = self.record {
            write!(f, " record {record}")?;
        }
        write!(f, ": {}", self.cause)?;
        match self.durable {
            Some(batch) => write!(f, " (batch {batch} was durable)"),
            None => Ok(()),
        }
    }
}

/// Why a log operation failed.
#[derive(Debug, Error)]
pub enum LogError {
    /// The configuration cannot work.
    #[error(transparent)]
    Config(#[from] ConfigFault),
    /// Another process has the log open.
    #[error("{} is in use by another process", .0.display())]
    Locked(PathBuf),
    /// The log is damaged or belongs to another cluster or worker. It is left unchanged.
    #[error("cannot open the log: {0}")]
    Damage(#[from] Box<Damage>),
    /// The replay callback rejected a frame.
    #[error("record {lsn} cannot be replayed: {source}")]
    Replay {
        /// The frame's log sequence number.
        lsn: Lsn,
        /// The callback's error.
        source: ReplayError,
    },
    /// The replay callback rejected the log as a whole. The log is left unchanged.
    #[error("cannot open the log: {0}")]
    Rejected(ReplayError),
    /// The disk failed while opening or closing.
    #[error(transparent)]
    Disk(DiskError),
    /// A write failed. The log is unusable and returns this error from then on.
    #[error("log stopped after a failed write: {0}")]
    Poisoned(DiskError),
    /// The frame does not fit into the open batch; submit first.
    #[error("the current write batch is full")]
    BatchFull,
    /// The frame can never fit into a batch.
    #[error("payload exceeds the largest frame of {max} bytes")]
    PayloadTooLarge {
        /// Largest payload in bytes.
        max: usize,
    },
    /// The caller appended a block that recovery would reject.
    #[error("block {index} of shard {shard} has no predecessor in the log")]
    IndexGap {
        /// Shard of the block.
        shard: u16,
        /// Index of the block.
        index: u64,
    },
    /// No segment became ready in time while closing (disk full).
    #[error("timed out waiting for a new log segment; the disk may be full")]
    NoSegment,
}

/// Why an offline check failed.
#[derive(Debug, Error)]
pub enum VerifyError {
    /// The log is damaged.
    #[error(transparent)]
    Damage(#[from] Box<Damage>),
    /// The files cannot be read.
    #[error(transparent)]
    Disk(DiskError),
    /// The directory holds no log.
    #[error("{} contains no log", .0.display())]
    NoLog(PathBuf),
}
