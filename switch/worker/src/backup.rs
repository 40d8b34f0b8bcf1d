//! Backups of a running site, and restoring from them (docs/operate/backup.md).
//!
//! For each shard, a backup holds a checkpoint, the final payments that the checkpoint leaves to
//! the history, and the committed blocks (Raft entries) after it. Continuous backup adds later
//! blocks in small files (*tails*). Shards need no common instant, because no payment spans two.
//!
//! | file | purpose |
//! |---|---|
//! | `repository` | the directory: immutable objects, and manifests that are written last |
//! | `manifest` | the list of one backup's objects |
//! | `index` | the part of that list which grows with the history |
//! | `create` | the steps of a backup |
//! | `rows`, `blocks`, `book_files`, `growing` | copying and loading each kind of data |
//! | `follow`, `tail` | continuous backup, and its files |
//! | `ship`, `offsite` | the off-site copy: uploading, fetching and pruning it |
//! | `restore` | rebuilding a data directory |
//! | `destination` | keeping a site from starting on an incomplete restore |

mod blocks;
mod book_files;
mod create;
mod destination;
mod follow;
mod growing;
mod index;
mod manifest;
mod offsite;
mod repository;
mod restore;
mod rows;
mod ship;
mod tail;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

pub use create::{CreatedBackup, Site, Snapshot, create};
pub use destination::{Destination, INCOMPLETE, require_empty};
pub use follow::TailWriter;
pub use manifest::Position;
pub use offsite::{Action, Pruned, Remote, Selection, fetch, folders, prune};
pub use restore::{Backup, Restored};
pub use rows::{RowQuery, read_rows};
pub use ship::{is_shipped, ship};

/// Why a backup or restore failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file of the backup is missing or corrupt.
    #[error("{}: {why} (see docs/operate/backup.md#damaged-backups)", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The defect.
        why: String,
    },
    /// An intact file or directory does not match the command's other input.
    #[error("{}: {why}", path.display())]
    Mismatch {
        /// The file or directory.
        path: PathBuf,
        /// The difference.
        why: String,
    },
    /// A tail is missing or corrupt, so the later ones cannot be restored.
    #[error("{cause}")]
    Gap {
        /// The first unusable tail.
        cause: Box<Error>,
        /// The backup is intact up to this time, Unix milliseconds.
        until_ms: u64,
    },
    /// The site or its storage cannot be used now.
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    /// Adds a path to an I/O error.
    pub fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }

    /// An error that a retry may avoid.
    pub fn unavailable(why: impl Display) -> Self {
        Self::Unavailable(why.to_string())
    }

    fn damaged(path: &Path, why: impl Display) -> Self {
        Self::Damaged { path: path.to_owned(), why: why.to_string() }
    }

    fn mismatch(path: &Path, why: impl Display) -> Self {
        Self::Mismatch { path: path.to_owned(), why: why.to_string() }
    }
}

/// The names in a directory, sorted. A missing directory has none.
fn file_names(dir: &Path) -> Result<Vec<String>, Error> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(Error::io(dir))?,
    };
    let mut names = Vec::new();
    for entry in entries {
        names.push(entry.map_err(Error::io(dir))?.file_name().to_string_lossy().into_owned());
    }
    names.sort_unstable();
    Ok(names)
}

/// Replaces a file durably, and creates its directory if needed.
fn write_file(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    crash_point()?;
    if let Some(dir) = path.parent().filter(|dir| !dir.is_dir()) {
        storage::disk::make_dir(dir).map_err(Error::io(dir))?;
    }
    books::write_atomically(path, bytes).map_err(Error::io(path))
}

fn remove_file(path: &Path) -> Result<(), Error> {
    crash_point()?;
    std::fs::remove_file(path).map_err(Error::io(path))
}

fn sync(path: &Path) -> Result<(), Error> {
    std::fs::File::open(path).and_then(|file| file.sync_all()).map_err(Error::io(path))
}

/// Locks a directory until the result is dropped.
fn lock(dir: &Path) -> Result<std::fs::File, Error> {
    let file = std::fs::File::open(dir).map_err(Error::io(dir))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::Error(error)) => Err(Error::io(dir)(error)),
        Err(std::fs::TryLockError::WouldBlock) => {
            Err(Error::unavailable(format_args!("another process is writing {}", dir.display())))
        }
    }
}

/// Precedes each change on disk. Tests fail each call in turn, which simulates a kill because
/// errors trigger no cleanup.
fn crash_point() -> Result<(), Error> {
    #[cfg(test)]
    tests::count_down()?;
    Ok(())
}
