//! The encoding of log records and checkpoints, and the format levels that version it. This module
//! reads a state or builds a new one, but never changes an engine's state.

pub(crate) mod checkpoint;
pub mod level;
pub mod record;
pub(crate) mod restore;
