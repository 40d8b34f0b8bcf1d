//! Divides the limit on open files, so that connections never leave the log without a file
//! descriptor.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

/// The files reserved for the log, the history, the books, webhooks and the smaller ports.
const RESERVED: u64 = 2_048;
/// The console's connection limit. A browser opens six, and 400 may share one address.
pub const CONSOLE_MAX: usize = 4_096;

/// Raises the limit to the hard one, and warns if that is too low for the site's own connections.
pub fn raise(site_connections: u64) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        warn!("note: the limit on open files cannot be raised: {error}");
    }
    let (limit, needed) = (limit(), RESERVED + site_connections);
    if limit < needed {
        warn!("note: {needed} open files may be needed, but `ulimit -Hn` allows {limit}; raise it");
    }
}

/// How many files are left for callers' connections. Under a very low limit, a quarter of it.
pub fn for_callers(site_connections: u64) -> usize {
    let limit = limit();
    let left = limit.saturating_sub(RESERVED + site_connections).max(limit / 4);
    left.try_into().unwrap_or(usize::MAX)
}

/// How many files are left for webhooks beside these other connections. They always get a
/// part of the reserve.
pub fn for_webhooks(other_connections: u64) -> usize {
    let limit = limit();
    let left = limit.saturating_sub(RESERVED + other_connections) + (limit / 8).min(RESERVED / 4);
    left.try_into().unwrap_or(usize::MAX)
}

/// How many connections each listener of the console may have. Payments need most of the files.
pub fn for_console() -> usize {
    (hard_limit() / 16).clamp(64, CONSOLE_MAX as u64) as usize
}

/// How many of the `wanted` connections the callback listener may have.
pub fn for_callbacks(wanted: usize) -> usize {
    (hard_limit() / 8).max(256).min(wanted as u64) as usize
}

/// The limit after [`raise`], for results that are needed before it.
pub fn hard_limit() -> u64 {
    getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX)
}

fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}
