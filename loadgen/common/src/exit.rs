//! How a command ends: an exit code that scripts may rely on and one line that
//! says what happened and what to do.

use std::fmt;
use std::io::Write;
use std::path::Path;

/// Exit codes; 0 is success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// A goal or a drill's target was missed, or a tested provider broke its contract.
    Missed = 1,
    /// Wrong usage or configuration.
    Usage = 2,
    /// The environment: port taken, disk full, switch not reachable.
    Environment = 3,
    /// The audit found a violation.
    Audit = 4,
    /// The run is inconclusive: the generator was the bottleneck, or there is no data.
    Invalid = 5,
}

/// Prints a message to stderr, and ignores a failure to write it.
pub fn print_error(message: &str) {
    drop(writeln!(std::io::stderr(), "loadgen: {message}"));
}

/// Checks a result's path before the work starts, so that a bad path fails early.
pub fn check_writable(path: &Path) -> Result<(), Failure> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if dir.is_dir() && !path.is_dir() {
        return Ok(());
    }
    let reason = if path.is_dir() { "it is a folder" } else { "its folder does not exist" };
    Err(Failure::environment(format_args!("cannot write {}: {reason}", path.display())))
}

/// How a command failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Exit code.
    pub exit: Exit,
    /// The cause and the remedy.
    pub message: String,
}

impl Failure {
    /// A failure with this code.
    pub fn new(exit: Exit, message: impl fmt::Display) -> Self {
        Self { exit, message: message.to_string() }
    }

    /// Wrong usage or configuration.
    pub fn usage(message: impl fmt::Display) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// A failure of the environment.
    pub fn environment(message: impl fmt::Display) -> Self {
        Self::new(Exit::Environment, message)
    }
}
