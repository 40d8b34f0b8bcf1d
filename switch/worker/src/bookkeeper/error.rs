//! Errors that stop the bookkeeper.

use std::io;
use std::path::{Path, PathBuf};

use history::HistoryError;

use crate::engine::ApplyError;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The site is shutting down. The state in memory is consistent, and may still be written.
    #[error("interrupted by the site's shutdown")]
    Interrupted,
    #[error("the books' disk is nearly full")]
    DiskFull,
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Books(#[from] books::Error),
    #[error(
        "cannot set aside the records that the log has lost: {0}. Put back an intact file and \
         seal, or add a missing key to receipt-keys.json; see \"Books stopped\" in the runbook"
    )]
    Unverified(books::Error),
    #[error("another process keeps books in {}: each site needs a books.dir of its own", .0.display())]
    Locked(PathBuf),
    #[error("{} belongs to another cluster: give this site another books.dir", .0.display())]
    OtherCluster(PathBuf),
    #[error("the log cannot be read: {0}")]
    Log(String),
    #[error("block {index} of shard {shard} cannot be applied: {source}")]
    Apply { shard: u16, index: u64, source: ApplyError },
    #[error("the history cannot be read: {0}")]
    History(#[from] HistoryError),
    #[error("the history has no readable row of payment {sequence} of shard {shard}")]
    Row { shard: u16, sequence: u64 },
}

impl Error {
    pub(super) fn io(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }

    pub(super) fn log(cause: impl std::fmt::Display) -> Self {
        Self::Log(cause.to_string())
    }
}
