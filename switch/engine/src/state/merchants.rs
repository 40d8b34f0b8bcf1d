//! The merchants of a shard: their entries, accounts and use of their limits.

pub(crate) mod accounts;
pub(crate) mod daily;
pub(crate) mod directory;
pub(crate) mod former;
pub(crate) mod frozen;
pub(crate) mod limit;
pub mod merchant;
