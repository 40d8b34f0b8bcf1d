//! The store as maps in memory, for tests and the seeded simulation.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use crate::{Extent, History, HistoryError, Row, check_row};

/// A store that ends with the process. Clones share it, so that a simulated site finds its
/// payments again after a restart.
#[derive(Debug, Clone, Default)]
pub struct MemoryHistory(Arc<RwLock<Maps>>);

#[derive(Debug, Default)]
struct Maps {
    /// Each payment's log block and state, by shard and sequence.
    states: BTreeMap<(u16, u64), (u64, Vec<u8>)>,
    by_digest: HashMap<[u8; 16], (u16, u64)>,
    extents: HashMap<u16, Extent>,
}

impl MemoryHistory {
    fn maps(&self) -> RwLockReadGuard<'_, Maps> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl History for MemoryHistory {
    fn put(
        &self,
        shard: u16,
        block: u64,
        rows: &mut dyn Iterator<Item = Row>,
    ) -> Result<(), HistoryError> {
        let mut last = None;
        for row in rows {
            check_row(shard, last, &row)?;
            last = Some(row.sequence);
            let mut maps = self.0.write().unwrap_or_else(PoisonError::into_inner);
            let key = (shard, row.sequence);
            maps.by_digest.insert(row.digest, key);
            let is_new = maps.states.insert(key, (block, row.state)).is_none();
            let extent = maps.extents.entry(shard).or_default();
            extent.payments += u64::from(is_new);
            extent.newest = extent.newest.max(block);
        }
        Ok(())
    }

    fn cover(&self, shard: u16, block: u64) -> Result<(), HistoryError> {
        let mut maps = self.0.write().unwrap_or_else(PoisonError::into_inner);
        maps.extents.entry(shard).or_default().covered = block;
        Ok(())
    }

    fn state(&self, shard: u16, sequence: u64) -> Result<Option<Vec<u8>>, HistoryError> {
        Ok(self.maps().states.get(&(shard, sequence)).map(|(_, state)| state.clone()))
    }

    fn find(&self, digest: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError> {
        Ok(self.maps().by_digest.get(digest).copied())
    }

    /// Also `true` for one new digest in 16, always the same ones, so that tests on this store meet
    /// false positives.
    fn may_contain(&self, digest: &[u8; 16]) -> bool {
        digest[15].is_multiple_of(16) || self.maps().by_digest.contains_key(digest)
    }

    fn extent(&self, shard: u16) -> Extent {
        self.maps().extents.get(&shard).copied().unwrap_or_default()
    }

    /// Omits every row that the trait allows it to omit.
    fn rows(
        &self,
        shard: u16,
        since: u64,
        from: u64,
        take: &mut dyn FnMut(u64, &[u8]) -> bool,
    ) -> Result<(), HistoryError> {
        let maps = self.maps();
        for ((_, sequence), (block, state)) in maps.states.range((shard, from)..=(shard, u64::MAX))
        {
            if *block > since && !take(*sequence, state) {
                break;
            }
        }
        Ok(())
    }
}
