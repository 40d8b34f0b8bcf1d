//! A store's errors and warnings, worded for operators.

use std::error::Error;
use std::path::PathBuf;
use std::{fmt, io};

/// Why a store could not be opened, written or read.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The caller's mistake: rows out of order, or a state that is empty or too long.
    #[error("payment {sequence} of shard {shard} is out of order, or its state has a wrong size")]
    Row {
        /// The row's shard.
        shard: u16,
        /// The row's sequence.
        sequence: u64,
    },
    /// The disk is full. Stored payments can still be read.
    #[error("the history's disk is full: free some space, and writing resumes automatically")]
    Full,
    /// The directory is already open, in this process or another.
    #[error("the history is already open: stop the process that uses it")]
    Locked,
    /// The store is another cluster's. It would treat this cluster's order IDs as new.
    #[error("the history belongs to another cluster, {0:016x}")]
    OtherCluster(u64),
    /// Another program's file or directory keeps the store from opening.
    #[error("{} does not belong in the history's directory, and cannot be moved: {}. Remove it", .0.display(), .1)]
    ForeignFile(PathBuf, #[source] io::Error),
    /// Stored data is damaged. Damage is never reported as a missing payment.
    #[error("the history is damaged: {0}")]
    Damaged(Damage),
    /// The disk failed for a reason other than space.
    #[error("the history's disk failed: {0}")]
    Disk(#[source] io::Error),
    /// Merging tables failed in the background; the next put starts it again.
    #[error("the history stopped merging its tables: its disk is full, or one of them is damaged")]
    Stopped,
}

impl HistoryError {
    /// Whether stored data is lost, so that a retry cannot help.
    pub fn is_damage(&self) -> bool {
        const EIO: i32 = 5;
        match self {
            Self::Disk(error) => error.raw_os_error() == Some(EIO),
            other => matches!(other, Self::Damaged(_)),
        }
    }
}

/// The kind of damage.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    /// A required file is missing.
    #[error("{} is missing", .0.display())]
    Missing(PathBuf),
    /// A file does not match its checksum.
    #[error("{} does not match its checksum", .0.display())]
    Checksum(PathBuf),
    /// The disk cannot read a file.
    #[error("{} cannot be read: {}", .0.display(), .1)]
    Unreadable(PathBuf, #[source] io::Error),
    /// Data that was deleted from the tables is missing from the files that should replace it.
    #[error("{} is missing, or older than the rest of the history", .0.display())]
    Outdated(PathBuf),
    /// One keyspace is older than the others.
    #[error("its {0} are older than the rest, as in a copy taken while the site was running")]
    Torn(&'static str),
    /// A table is corrupt.
    #[error("{0}")]
    Table(#[source] fjall::Error),
    /// A row passes its checksum but has invalid content.
    #[error("a row is missing or malformed")]
    Row,
}

/// An event that operators should know about, although no call failed.
#[derive(Debug, PartialEq, Eq)]
pub enum HistoryWarning {
    /// Another program's file or directory was moved out of the store.
    Moved {
        /// The original path.
        from: PathBuf,
        /// The new path.
        to: PathBuf,
    },
    /// Merging tables failed in the background. The next put starts it again.
    MergeFailed,
}

impl fmt::Display for HistoryWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Moved { from, to } => {
                let (from, to) = (from.display(), to.display());
                write!(f, "{from} does not belong in the history's directory: moved it to {to}")
            }
            Self::MergeFailed => f.write_str(
                "the history could not merge its tables, and will retry at the next write: its \
                 disk is full or failing, or a table is damaged",
            ),
        }
    }
}

impl From<Damage> for HistoryError {
    fn from(damage: Damage) -> HistoryError {
        HistoryError::Damaged(damage)
    }
}

impl From<io::Error> for HistoryError {
    fn from(error: io::Error) -> HistoryError {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => HistoryError::Full,
            _ => HistoryError::Disk(error),
        }
    }
}

impl From<fjall::Error> for HistoryError {
    fn from(error: fjall::Error) -> HistoryError {
        match error {
            fjall::Error::Locked => HistoryError::Locked,
            fjall::Error::Poisoned => HistoryError::Stopped,
            _ => match disk_error(&error) {
                Some(disk) => disk.into(),
                None => HistoryError::Damaged(Damage::Table(error)),
            },
        }
    }
}

/// The underlying disk error, if any. A missing or truncated file counts as damage instead.
fn disk_error(error: &fjall::Error) -> Option<io::Error> {
    let mut source = error.source();
    while let Some(cause) = source {
        if let Some(disk) = cause.downcast_ref::<io::Error>() {
            let damaged = [
                io::ErrorKind::NotFound,
                io::ErrorKind::UnexpectedEof,
                io::ErrorKind::InvalidData,
                io::ErrorKind::InvalidInput,
            ];
            let system = disk.raw_os_error().map(io::Error::from_raw_os_error);
            return system.filter(|_| !damaged.contains(&disk.kind()));
        }
        source = cause.source();
    }
    None
}
