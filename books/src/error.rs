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
    #[error("{} is missing: only its seal is there", file.display())]
    Missing {
        /// The file.
        file: PathBuf,
    },
    /// A receipt was asked of a file that nobody vouches for.
    #[error("{} has no seal: it is still growing, or the seal was lost", file.display())]
    Unsealed {
        /// The file.
        file: PathBuf,
    },
    /// The file was replaced or deleted during the question.
    #[error("{} changed while it was read: ask again", file.display())]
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
    #[error("the books have deleted days before {0}T00:00:00Z: ask from that time on")]
    NotKept(crate::Day),
    /// The question was too wide.
    #[error("by: more than {GROUPS_MAX} groups; ask for fewer days or lines")]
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
