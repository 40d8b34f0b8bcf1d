//! Accounts that were replaced or removed after a restore. The lost log may have charged them.
//! From format level 12 on.
//!
//! Only shard 0 knows when the windows are finished, so a shard keeps them all, and readers skip
//! those of earlier restores.

use protocol::id::{MchId, ShortText};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A set, and an account in it. A merchant's empty account stands for the set's default.
pub(crate) type Assignment = (ShortText, Arc<str>);

/// By merchant; `None`: the default accounts. Each has the time of the restore after which it
/// ended, Unix milliseconds.
#[derive(Default)]
pub(crate) struct FormerAccounts(BTreeMap<Option<MchId>, BTreeMap<Assignment, u64>>);

impl FormerAccounts {
    pub(crate) fn add(&mut self, owner: Option<MchId>, ended: Assignment, restored_ms: u64) {
        self.0.entry(owner).or_default().insert(ended, restored_ms);
    }

    /// Those that ended after the restore at this time, or a later one.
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
