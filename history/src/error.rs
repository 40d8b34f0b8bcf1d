//! What can go wrong with a store, said to the people who run a site.

use std::error::Error;
use std::io;
use std::path::PathBuf;

/// Why a store could not be opened, written or read.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The caller's mistake: rows out of order, or a state that is empty or too long.
    #[error("payment {sequence} of shard {shard} is out of order, or its state has a wrong size")]
    Row {
        /// Shard.
        shard: u16,
        /// Sequence.
        sequence: u64,
    },
    /// What is stored can still be read.
    #[error("the history's disk is full: free some space, and it goes on by itself")]
    Full,
    /// Two processes, or one twice, opened the same directory.
    #[error("the history is open already: stop the process that uses it")]
    Locked,
    /// It would take the numbers of this cluster for new ones.
    #[error("the history is that of cluster {0:016x}")]
    Foreign(u64),
    /// Never taken for a payment that is not there.
    #[error("the history is damaged: {0}")]
    Damaged(Damage),
    /// The disk refused, for another reason than space.
    #[error("the history's disk failed: {0}")]
    Disk(#[source] io::Error),
    /// Merging tables failed in the background; the next put starts it again.
    #[error("the history stopped merging its tables: its disk is full, or one of them is damaged")]
    Stopped,
}

impl HistoryError {
    /// Whether something that was stored is lost, so that trying again is of no use.
    pub fn is_damage(&self) -> bool {
        const EIO: i32 = 5;
        match self {
            Self::Disk(error) => error.raw_os_error() == Some(EIO),
            other => matches!(other, Self::Damaged(_)),
        }
    }
}

/// What is damaged.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    /// A file that has to be there is not.
    #[error("{} is missing", .0.display())]
    Missing(PathBuf),
    /// A file does not match its checksum.
    #[error("{} does not match its checksum", .0.display())]
    Checksum(PathBuf),
    /// A table does not check out.
    #[error("{0}")]
    Table(#[source] fjall::Error),
    /// A row checks out and is not what was written.
    #[error("a row is missing or has a wrong form")]
    Row,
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

/// What the disk said, if it was the disk: a file that is missing or too short is damage.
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
