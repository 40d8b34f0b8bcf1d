//! The merchants of a shard: their entries, operators' changes to them, and their limits.

pub mod merchant;

pub(super) mod daily;
pub(super) mod directory;
pub(super) mod entry;
pub(super) mod hits;
pub(super) mod limit;
