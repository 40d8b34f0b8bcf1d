//! Test hooks that make Raft reject blocks (its entries) early, and keep a shard's alarms for the
//! checker. In production, blocks are rejected once 64 MiB are uncommitted, which no seed reaches.

use crate::engine::output::Alarm;
use crate::replica::Replica;

/// Test settings of one shard's proposals. The default changes nothing.
#[derive(Default)]
pub(in crate::worker) struct Rig {
    /// A block is rejected while this many blocks are uncommitted.
    pub(super) uncommitted_max: Option<u64>,
    /// The number of split blocks that this limit rejected.
    pub(super) rejected_parts: u64,
    /// Injects a bug. When Raft rejects the first part of a split block, the parts are rejoined
    /// with the second's timestamp left between them, and the leader skips its parse check.
    pub(in crate::worker) joins_stamp: bool,
    /// The alarms that the checker has not seen yet.
    pub(in crate::worker) alarms: Vec<Alarm>,
}

impl Rig {
    pub(in crate::worker) fn rejects(&mut self, replica: &Replica, is_part: bool) -> bool {
        let uncommitted = replica.last() - replica.committed();
        let rejects = self.uncommitted_max.is_some_and(|max| uncommitted >= max);
        self.rejected_parts += u64::from(rejects && is_part);
        rejects
    }
}
