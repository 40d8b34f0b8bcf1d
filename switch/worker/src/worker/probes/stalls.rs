//! Finds stalls that are too short for the probes, but long enough to cost a leader its shards.
//!
//! A stall shows as a gap in Raft heartbeats or their responses, so no extra packets are needed.
//! Only leaders decide who gets a shard back, and they exchange heartbeats with every voter.
//!
//! A site whose own ticks are late is *busy*. A silent peer may then be just as overloaded, and a
//! failover would not help. So the site pings the peer over TCP, bypassing its worker, and grants
//! it a *grace period* while the pings return: the replicas then use their longest timeouts. A
//! frozen or isolated site returns no pings, so its failover is not delayed.

use std::sync::atomic::Ordering;

use super::Probes;
use crate::engine::Now;
use crate::replica::Members;
use crate::worker::Shared;
use crate::worker::shard::Shard;

/// How long a site ignores its peers' stalls after one of its own. They may share a busy machine,
/// in which case this site would lead no better than they do.
const IGNORE_STALLS_US: u64 = 10_000_000;
/// A late tick makes a site busy for this multiple of the delay, up to `IGNORE_STALLS_US`.
const BUSY_FACTOR: u64 = 50;
/// A worker that is silent for this many election timeouts counts as hung, whatever the load.
const GRACE_ELECTIONS: u64 = 6;

impl Probes {
    /// Records that a packet of any kind has arrived from a site's worker.
    pub(in crate::worker) fn record_packet(&mut self, from: u8) {
        if let Some(peer) = self.peers.get_mut(usize::from(from).wrapping_sub(1)) {
            peer.since_packet_us = Some(0);
        }
    }

    /// Detects late ticks. Call this, `grant_grace` and `count_stalls` once per tick.
    pub(super) fn measure_lateness(&mut self, Now { mono_us, .. }: Now) {
        let gap_us = self.last_tick_us.replace(mono_us).map_or(0, |it| mono_us.saturating_sub(it));
        if gap_us > self.timing.election_us() {
            self.ignore_stalls_until_us = mono_us + IGNORE_STALLS_US;
        }
        if gap_us > 2 * self.timing.tick_us {
            let added_us = BUSY_FACTOR * (gap_us - self.timing.tick_us);
            self.busy_until_us =
                (self.busy_until_us.max(mono_us) + added_us).min(mono_us + IGNORE_STALLS_US);
        }
        self.own.busy = mono_us < self.busy_until_us;
    }

    pub(super) fn grant_grace(&mut self, shards: &[Shard], shared: &Shared) {
        let (timing, returned) =
            (self.timing, shared.cluster_view.pings.returned.swap(0, Ordering::Relaxed));
        let overdue_us = 2 * timing.heartbeat_us()..GRACE_ELECTIONS * timing.election_us();
        for (site, peer) in (1..).zip(&mut self.peers) {
            peer.grace_left_us = peer.grace_left_us.saturating_sub(timing.tick_us);
            if self.own.busy
                && peer.since_packet_us.is_some_and(|it| overdue_us.contains(&it))
                && shards.iter().any(|it| it.replica.leader() == site || it.replica.is_elected())
            {
                shared.cluster_view.pings.request(site);
                if returned >> site & 1 == 1 {
                    peer.grace_left_us = timing.election_us();
                }
            }
        }
    }

    pub(super) fn count_stalls(&mut self, shards: &[Shard], witnesses: &[u64], now: Now) {
        let timing = self.timing;
        for (site, at) in (1..).zip(0..self.peers.len()) {
            let peer = &mut self.peers[at];
            // On a congested link, a gap says little about the site.
            let slowest_us = peer.samples_us.into_iter().max().unwrap_or(0);
            // The last packet may have left a whole heartbeat before the stall.
            let limit_us = timing.extended_for(slowest_us).election_us() + timing.heartbeat_us();
            peer.since_packet_us = peer.since_packet_us.map(|quiet_us| quiet_us + timing.tick_us);
            let has_stalled = peer.grace_left_us == 0
                && peer.since_packet_us.take_if(|it| *it > limit_us).is_some()
                && now.mono_us >= self.ignore_stalls_until_us
                && !witnesses.contains(&site)
                && shards.iter().any(|shard| self.expects_packets(site, shard));
            let peer = &mut self.peers[at];
            if has_stalled && peer.since_response_us.take().is_some() {
                peer.backoff.note_failure(now.mono_us);
            }
        }
    }

    /// Whether a shard expects heartbeats or responses from a site, and the fault is not local.
    fn expects_packets(&self, site: u64, Shard { replica, .. }: &Shard) -> bool {
        let members = replica.members();
        (replica.leader() == site || replica.is_elected() || replica.is_candidate())
            && members.is_voter(site)
            && self.has_recent_majority(&members)
    }

    fn has_recent_majority(&self, members: &Members) -> bool {
        let recent_us = self.timing.election_us() / 4 * 3;
        self.has_majority(members, |peer| peer.since_packet_us.is_some_and(|it| it <= recent_us))
    }
}
