//! Makes consensus refuse blocks early. The product refuses them when 64 MiB are uncommitted, which
//! no seed reaches. It also keeps a shard's alarms for the checker.

use crate::engine::output::Alarm;
use crate::replica::Replica;

/// Test settings of one shard's proposals. The default changes nothing.
#[derive(Default)]
pub(in crate::worker) struct Rig {
    /// A block is refused while so many are uncommitted.
    pub(super) uncommitted_max: Option<u64>,
    /// Split blocks that were refused for that reason.
    pub(super) refused_parts: u64,
    /// The flaw: a refused part is joined with the stamp of the rest, and no block is parsed.
    pub(in crate::worker) joins_stamp: bool,
    /// The alarms that the checker has not seen yet.
    pub(in crate::worker) alarms: Vec<Alarm>,
}

impl Rig {
    /// Whether the next block is refused.
    pub(in crate::worker) fn refuses(&mut self, replica: &Replica, is_part: bool) -> bool {
        let uncommitted = replica.last() - replica.committed();
        let refuses = self.uncommitted_max.is_some_and(|max| uncommitted >= max);
        self.refused_parts += u64::from(refuses && is_part);
        refuses
    }
}
