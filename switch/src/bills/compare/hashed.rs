//! The hash tables that are searched for every row or record, for which SipHash is too slow.

use crate::engine::FoldHasher;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, Hasher, RandomState};

pub(super) type FastMap<K, V> = HashMap<K, V, Seed>;
pub(super) type FastSet<T> = HashSet<T, Seed>;

/// A random start for each table's hashes, so that a bill cannot choose keys that collide.
pub(super) struct Seed(u64);

impl Default for Seed {
    fn default() -> Self {
        Self(RandomState::new().hash_one(0_u8))
    }
}

impl BuildHasher for Seed {
    type Hasher = FoldHasher;

    fn build_hasher(&self) -> FoldHasher {
        let mut hasher = FoldHasher::default();
        hasher.write_u64(self.0);
        hasher
    }
}
