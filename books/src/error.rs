//! Why the books could not be read or written.

use std::io;
use std::path::{Path, PathBuf};

/// Most groups of one answer with totals.
pub const GROUPS_MAX: usize = 100_000;

/// Why the books could not be read or written. No answer leaves out a file that it cannot read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file is not what was written.
    #[error("{} is damaged: {cause}", file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// How that shows.
        cause: String,
    },
    /// A seal is there, and its file is not.
    #[error("{} is missing: only its seal (signature file) exists", file.display())]
    Missing {
        /// The file.
        file: PathBuf,
    },
    /// A receipt was asked of a file that nobody vouches for.
    #[error("{} has no seal (signature file): it is still being written, or the seal was lost", file.display())]
    Unsealed {
        /// The file.
        file: PathBuf,
    },
    /// The file was replaced or deleted during the question.
    #[error("{} changed while it was being read; retry", file.display())]
    Changed {
        /// The file.
        file: PathBuf,
    },
    /// The file system refused.
    #[error("{}: {source}", file.display())]
    Io {
        /// The file or directory.
        file: PathBuf,
        /// What the file system said.
        source: io::Error,
    },
    /// The question reaches into deleted days, all of which lie before this UTC day.
    #[error(
        "the books have deleted days before {0}T00:00:00Z; start the range at or after that time"
    )]
    NotKept(crate::Day),
    /// An export's filter on tags has met a line whose tags are unknown.
    #[error("some records' tags are unknown; remove the tag filter, or choose other days")]
    TagsMissing,
    /// The question was too wide.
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
