//! *Former* accounts: those that were replaced or removed after a restore. Payments that the
//! restore has lost may have used them, so the leader queries them too. Needs format level 12.
//!
//! Only shard 0 knows when the search for lost payments is over, so each shard keeps all former
//! accounts, and readers skip those of earlier restores.

use protocol::id::{MchId, ShortText};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An account set's name and an account. A merchant's empty account means the set's default.
pub(crate) type Assignment = (ShortText, Arc<str>);

/// Former accounts by merchant, with `None` for the default accounts. Each has the time of the
/// restore after which it ended, in Unix milliseconds.
#[derive(Default)]
pub(crate) struct FormerAccounts(BTreeMap<Option<MchId>, BTreeMap<Assignment, u64>>);

impl FormerAccounts {
    pub(crate) fn add(&mut self, owner: Option<MchId>, ended: Assignment, restored_ms: u64) {
        self.0.entry(owner).or_default().insert(ended, restored_ms);
    }

    /// The assignments that ended after the restore at `restored_ms`, or after a later one.
    pub(crate) fn since(
        &self,
        owner: Option<MchId>,
        restored_ms: u64,
    ) -> impl Iterator<Item = &Assignment> {
        let all = self.0.get(&owner).into_iter().flatten();
        all.filter(move |(_, ms)| **ms >= restored_ms).map(|(it, _)| it)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Option<MchId>, &Assignment, u64)> {
        self.0.iter().flat_map(|(owner, all)| all.iter().map(move |(it, ms)| (*owner, it, *ms)))
    }
}
