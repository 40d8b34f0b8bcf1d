//! The data structures that hold a shard's payments in memory.

pub(super) mod hasher;
pub(super) mod index;
pub(super) mod orders;
pub mod prefetch;
pub(super) mod slab;
