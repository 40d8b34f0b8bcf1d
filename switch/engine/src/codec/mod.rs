//! The bytes of records and checkpoints, and the format levels that version them. It reads a state
//! or builds a new one, and never changes that of an engine.

pub(crate) mod checkpoint;
pub mod level;
pub mod record;
pub(crate) mod restore;
