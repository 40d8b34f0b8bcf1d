//! Why the books could not be read or written.

use std::io;
use std::path::{Path, PathBuf};

/// The maximum number of groups in the result of a totals query.
pub const GROUPS_MAX: usize = 100_000;

/// Why the books could not be read or written. A query fails rather than skip an unreadable file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file is corrupt or was modified.
    #[error("{} is damaged: {cause}", file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The check that failed.
        cause: String,
    },
    /// A seal exists, but its file does not.
    #[error("{} is missing: only its seal (signature file) exists", file.display())]
    Missing {
        /// The file.
        file: PathBuf,
    },
    /// The file has no seal, so no receipt can be issued from it.
    #[error("{} has no seal (signature file): it is still being written, or the seal was lost", file.display())]
    Unsealed {
        /// The file.
        file: PathBuf,
    },
    /// The file was replaced or deleted during the query.
    #[error("{} changed while it was being read; retry", file.display())]
    Changed {
        /// The file.
        file: PathBuf,
    },
    /// A file system operation failed.
    #[error("{}: {source}", file.display())]
    Io {
        /// The file or directory.
        file: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The query's range includes deleted days, all of which are before this UTC day.
    #[error(
        "the books have deleted days before {0}T00:00:00Z; start the range at or after that time"
    )]
    NotKept(crate::Day),
    /// An export's filter on tags has met a record whose tags are unknown.
    #[error("some records' tags are unknown; remove the tag filter, or choose other days")]
    TagsMissing,
    /// A totals query has more than [`GROUPS_MAX`] groups.
    #[error("by: more than {GROUPS_MAX} groups; request fewer days or add filters")]
    TooManyGroups,
}

impl Error {
    pub(crate) fn damaged(file: &Path, cause: impl ToString) -> Self {
        Self::Damaged { file: file.into(), cause: cause.to_string() }
    }

    pub(crate) fn io(file: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { file: file.into(), source }
    }
}
