//! The health of a provider, for any transport. It does no I/O, and time is an argument.

pub(super) mod addresses;

/// How often a link checks its health for a change.
pub(super) const REPORT_EVERY: std::time::Duration = std::time::Duration::from_millis(200);
