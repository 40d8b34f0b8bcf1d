//! Errors that prevent a site's start or stop it, with their remedies.

use std::fmt::Display;
use std::path::Path;

/// Why a site cannot serve. The variant decides the exit code that a supervisor sees.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// A file of the configuration cannot be used.
    #[error("{0}")]
    Config(String),
    /// A problem with the host, such as a port in use or a directory that is not writable.
    #[error("{0}")]
    Environment(String),
    /// The log is damaged or belongs elsewhere.
    #[error("{0}")]
    Damaged(String),
    /// The log cannot be opened.
    #[error("{0}")]
    Log(String),
    /// The worker failed while serving.
    #[error("stopped: {0}")]
    Worker(String),
}

/// Wraps a system error about a file or directory.
pub fn environment(path: &Path, error: &dyn Display) -> ServeError {
    ServeError::Environment(format!("{}: {error}", path.display()))
}
