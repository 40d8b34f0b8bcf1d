//! Publishes to other threads which sites were removed, and whether this one is cut off.

use storage::disk::Disk;

use super::Worker;
use super::shard::Shard;
use crate::queues::cluster_view::{ClusterView, PeerRoute};

/// The time without any leader after which a site counts as cut off. This is longer than an
/// election, or each election would take all HTTP API servers out of their load balancer.
const CUT_OFF_AFTER_US: u64 = 2_000_000;
const CUT_OFF_AFTER_ELECTIONS: u64 = 4;

pub(super) fn publish_removals(shards: &[Shard], view: &ClusterView) {
    let (mut removed, mut forced_out) = (0, 0);
    for Shard { engine, replica, .. } in shards {
        removed |= replica.members().removed;
        // `forced_out` lists the sites that a forced quorum has excluded. After a restore it
        // includes the old cluster's, whose IDs may now belong to other sites. So only IDs that
        // this cluster has removed count.
        forced_out |= replica.members().removed & engine.forced_out();
    }
    view.publish_removed(removed);
    view.publish_forced_out(forced_out);
}

impl<D: Disk> Worker<D> {
    /// Returns a bitmask of the sites that are members of any shard.
    pub fn members(&self) -> u64 {
        self.shards.iter().fold(0, |all, shard| all | shard.replica.members().all())
    }

    /// Publishes the removed sites, and whether this one is cut off. Call this once per tick.
    pub(super) fn publish_site_state(&mut self) {
        let (view, timing) = (&*self.shared.cluster_view, self.settings.timing);
        publish_removals(&self.shards, view);
        // A site without a vote never campaigns, so it keeps naming a leader that it has lost.
        let is_reached =
            |site| site == view.site() || view.route(site).is_some_and(PeerRoute::is_up);
        let has_leader = self.shards.iter().any(|it| is_reached(it.replica.leader() as u8));
        self.leaderless_us = if has_leader { 0 } else { self.leaderless_us + timing.tick_us };
        let limit_us = CUT_OFF_AFTER_US.max(CUT_OFF_AFTER_ELECTIONS * timing.election_us());
        view.publish_cut_off(self.leaderless_us > limit_us);
    }
}
