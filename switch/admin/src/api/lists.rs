//! Merges the lists that the shards' leaders return into one list for the cluster.

use super::{GivenUpEvent, InDoubt, LIST_ITEMS_MAX, Status};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// `GET /v1/cluster/in-doubt` and `GET /v1/cluster/events`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(rename = "{T}List"))]
pub struct ClusterList<T> {
    /// The entries.
    pub items: Vec<T>,
    /// Whether the list was truncated at `limit`.
    pub more: bool,
    /// The leaders that did not respond.
    pub silent: Vec<SilentLeader>,
}

/// A leader that did not respond. The responding site used its own replica of those shards, which
/// may lag and lacks what only a leader knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SilentLeader {
    /// The site; 0 stands for shards that have no leader.
    pub site: u16,
    /// The cause, as text.
    pub why: String,
}

impl SilentLeader {
    /// Returns the entry for shards that have no leader.
    pub fn no_leader() -> Self {
        Self { site: 0, why: "a shard has no leader".to_owned() }
    }
}

/// An entry of a list to which each shard contributes.
pub trait ListEntry: DeserializeOwned + Send + 'static {
    /// The sort key. Higher ranks come first.
    fn rank(&self) -> u64;
}

impl ListEntry for InDoubt {
    fn rank(&self) -> u64 {
        self.age_s
    }
}

impl ListEntry for GivenUpEvent {
    fn rank(&self) -> u64 {
        self.given_up_at_ms
    }
}

/// The part of a list that is requested from one site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListPart {
    /// The leader's site ID, or 0 if these shards have no leader.
    pub leader: u16,
    /// The shards that it leads.
    pub shards: BTreeSet<u16>,
    /// The maximum number of entries: one more than is shown, to detect truncation.
    pub limit: usize,
}

impl ListPart {
    /// Splits a list of at most `limit` entries by leader. `only` restricts it to one shard.
    pub fn by_leader(status: &Status, only: Option<u16>, limit: usize) -> Vec<Self> {
        let mut by_leader = BTreeMap::<u16, BTreeSet<u16>>::new();
        for shard in status.shards.iter().filter(|it| only.is_none_or(|only| only == it.shard)) {
            by_leader.entry(shard.leader).or_default().insert(shard.shard);
        }
        let limit = (limit + 1).min(LIST_ITEMS_MAX);
        by_leader.into_iter().map(|(leader, shards)| Self { leader, shards, limit }).collect()
    }

    /// The path that requests this part. `list` is a path with or without a query.
    pub fn path(&self, list: &str) -> String {
        let separator = if list.contains('?') { '&' } else { '?' };
        let shards: Vec<_> = self.shards.iter().map(u16::to_string).collect();
        format!("{list}{separator}limit={}&shards={}", self.limit, shards.join(","))
    }
}

impl<T> Default for ClusterList<T> {
    fn default() -> Self {
        Self { items: Vec::new(), more: false, silent: Vec::new() }
    }
}

impl<T: ListEntry> ClusterList<T> {
    /// Merges a part's entries into the list, and keeps the first `limit`.
    pub fn add(&mut self, part: &ListPart, items: Vec<T>, limit: usize) {
        self.more |= items.len() >= part.limit;
        self.items.extend(items);
        self.items.sort_by_key(|item| Reverse(item.rank()));
        self.more |= self.items.len() > limit;
        self.items.truncate(limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ShardStatus;

    fn status(leaders: &[u16]) -> Status {
        let shard = |(shard, leader): (u16, &u16)| ShardStatus {
            shard,
            leader: *leader,
            ..ShardStatus::default()
        };
        Status { shards: (0..).zip(leaders).map(shard).collect(), ..Status::default() }
    }

    #[test]
    fn each_leader_is_queried_for_its_shards_and_one_extra_entry() {
        let paths = |only| -> Vec<_> {
            let parts = ListPart::by_leader(&status(&[2, 1, 2, 0]), only, 5);
            parts.iter().map(|part| format!("{} {}", part.leader, part.path("/l?a=b"))).collect()
        };
        let all = [
            "0 /l?a=b&limit=6&shards=3",
            "1 /l?a=b&limit=6&shards=1",
            "2 /l?a=b&limit=6&shards=0,2",
        ];
        assert_eq!(paths(None), all);
        assert_eq!(paths(Some(2)), ["2 /l?a=b&limit=6&shards=2"]);
    }

    #[test]
    fn parts_are_merged_by_rank() {
        let item = |(shard, age_s)| InDoubt { shard, age_s, ..InDoubt::default() };
        let merged = |limit| {
            let (parts, mut list) =
                (ListPart::by_leader(&status(&[1, 2]), None, limit), ClusterList::default());
            list.add(&parts[0], [(0, 9), (0, 3)].map(item).into(), limit);
            list.add(&parts[1], [(1, 5)].map(item).into(), limit);
            (list.items.iter().map(|item| item.age_s).collect::<Vec<_>>(), list.more)
        };
        assert_eq!(merged(3), (vec![9, 5, 3], false));
        assert_eq!(merged(2), (vec![9, 5], true));
    }
}
