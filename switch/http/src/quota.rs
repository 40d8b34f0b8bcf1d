//! Limits the permits that each party, such as an address or a merchant, holds at once. Memory is
//! fixed, so parties whose hashes collide share a limit.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;

const SLOTS: usize = 1 << 14;

/// A concurrency limit for each party.
pub struct Quota {
    hasher: RandomState,
    /// Each slot's reference count tracks its permits.
    slots: Box<[Arc<()>]>,
    max: usize,
}

/// Counts against its party's limit until it is dropped.
pub struct Permit {
    _slot: Arc<()>,
}

impl Quota {
    /// Allows each party `max` permits.
    pub fn new(max: usize) -> Self {
        Self { hasher: RandomState::new(), slots: (0..SLOTS).map(|_| Arc::new(())).collect(), max }
    }

    /// Takes a permit, or returns `None` if the party is at its limit.
    pub fn take(&self, party: impl Hash) -> Option<Permit> {
        let slot = &self.slots[self.hasher.hash_one(party) as usize % SLOTS];
        (Arc::strong_count(slot) <= self.max).then(|| Permit { _slot: Arc::clone(slot) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_party_at_its_limit_waits_for_its_own_permits() {
        let quota = Quota::new(2);
        let held: Vec<_> = (0..5).filter_map(|_| quota.take(0)).collect();
        assert_eq!(held.len(), 2);
        assert!((1..4).any(|other| quota.take(other).is_some()));
        drop(held);
        assert!(quota.take(0).is_some());
    }
}
