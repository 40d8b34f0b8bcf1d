//! Probes between workers: they measure round trips, and find slow and flapping sites and wrong
//! clocks.
//!
//! A probe takes the same path as a heartbeat, but needs no leader. It also carries the sender's
//! priority, so that sites agree on the order of preference while their configurations differ.
//! Probes affect only timeouts and the choice of leader; no lease depends on their being right.

mod backoff;
mod clocks;
mod packet;
mod slowness;
mod stalls;

use std::sync::atomic::Ordering;

use storage::disk::Disk;
use tracing::{info, warn};

use super::{Shared, Worker, WorkerSettings};
use crate::engine::Now;
use crate::engine::mutation::Mutation;
use crate::queues::cluster_view::Urgency;
use crate::queues::reach::Path;
use crate::replica::{Distances, Members, Priorities, Timing};
use backoff::Backoff;
use packet::Condition;
pub(super) use packet::Probe;
use slowness::{Cause, Slowness};

/// Time between two rounds of probes. Silence is counted in rounds, and missed rounds are not made
/// up, so a paused process does not blame its peers.
const ROUND_US: u64 = 50_000;
/// A round waits this long for a heartbeat, to share its packets and wake-ups.
const WAIT_US: u64 = 16_000;
/// The round-trip time is the minimum of this many samples, so an outlier delays no failover.
const SAMPLES: usize = 4;
/// The shortest time without a response that counts as a failure. `stalls` finds shorter ones.
const SILENT_MIN_US: u64 = 250_000;

#[derive(Default)]
struct Peer {
    condition: Condition,
    samples_us: [u32; SAMPLES],
    /// The time since the peer's last probe response, or `None` if it is down.
    since_response_us: Option<u64>,
    /// The time since the peer's last packet of any kind, or `None` if that amounts to a stall.
    since_packet_us: Option<u64>,
    /// The remaining time for which the peer's silence is attributed to load, not to a failure.
    grace_left_us: u64,
    backoff: Backoff,
    clock: Option<clocks::Offset>,
    /// Whether the peer was flapping at the last report, so that it is logged only once.
    flapping: bool,
}

impl Peer {
    fn round_trip_us(&self) -> Option<u32> {
        self.since_response_us.and(self.samples_us.into_iter().min())
    }

    /// Returns the round-trip time that timeouts and leases allow for. Between busy sites it varies
    /// widely, so only the longest sample is ignored.
    fn expected_us(&self, is_busy: bool) -> Option<u32> {
        if self.grace_left_us > 0 {
            return Some(Timing::ROUND_TRIP_CAP_US as u32);
        }
        let mut sorted_us = self.samples_us;
        sorted_us.sort_unstable();
        self.since_response_us
            .map(|_| sorted_us[if is_busy && self.condition.busy { SAMPLES - 2 } else { 0 }])
    }

    /// Returns how long the peer may be silent before it counts as down.
    fn timeout_us(&self, timing: &Timing) -> u64 {
        timing.extended_for(self.round_trip_us().unwrap_or(0)).election_us().max(SILENT_MIN_US)
    }
}

pub(super) struct Probes {
    site: u64,
    timing: Timing,
    /// What this site reports about itself.
    own: Condition,
    slowness: Slowness,
    /// Indexed by site ID - 1.
    peers: Vec<Peer>,
    /// The sites' current leadership priorities.
    pub(super) priorities: Priorities,
    /// A bitmask of the slow and flapping sites.
    demoted: u64,
    last_tick_us: Option<u64>,
    busy_until_us: u64,
    ignore_stalls_until_us: u64,
    due_us: u64,
    /// Whether this site has compared its clock with a majority since its start.
    is_clock_compared: bool,
    /// Whether this site's clock agreed with the last majority of clocks, if there was one.
    is_clock_confirmed: Option<bool>,
    /// How far the host's clock is ahead of the site clock.
    pub(super) host_ahead_us: i64,
}

impl Probes {
    pub(super) fn new(settings: &WorkerSettings) -> Self {
        Self {
            site: settings.site,
            timing: settings.timing,
            own: Condition { priority: settings.leader_priority, ..Condition::default() },
            slowness: Slowness::default(),
            peers: (0..settings.sites).map(|_| Peer::default()).collect(),
            priorities: Priorities::default(),
            demoted: 0,
            last_tick_us: None,
            busy_until_us: 0,
            ignore_stalls_until_us: 0,
            due_us: 0,
            is_clock_compared: false,
            is_clock_confirmed: None,
            host_ahead_us: 0,
        }
    }

    /// Returns the time at which the next round runs even without a heartbeat.
    pub(super) fn deadline_us(&self) -> u64 {
        self.due_us + WAIT_US
    }

    /// Whether the other leaders' leases outlast a deferred heartbeat response and two lost ones.
    /// All members must be up and near, and none may have shorter timeouts than this site.
    pub(super) fn leases_have_slack(&self, members: u64) -> bool {
        let near_us = (self.timing.round_trip_max_us() / 2) as u32;
        let is_near = |it: &Peer| {
            it.since_response_us.is_some() && it.samples_us.iter().all(|us| *us <= near_us)
        };
        let others = members & !(1 << self.site);
        self.timing == Timing::default()
            && (1..).zip(&self.peers).all(|(site, peer)| others >> site & 1 == 0 || is_near(peer))
    }

    pub(super) fn grow(&mut self, sites: u8) {
        self.peers.resize_with(sites.into(), Peer::default);
    }

    pub(super) fn receive(&mut self, from: u8, probe: Probe, shared: &Shared, now: Now) {
        let own = self.read_clocks(now);
        let Some(peer) = self.peers.get_mut(usize::from(from).wrapping_sub(1)) else { return };
        peer.condition = probe.sender;
        if !probe.is_response {
            let (sender, clocks) = (self.own, Some(own));
            return send(shared, from, Probe { is_response: true, sender, clocks, ..probe });
        }
        // A response to an earlier process of this site may have a send time in the future.
        let Some(sample_us) = now.mono_us.checked_sub(probe.sent_us) else { return };
        let Some(reading) = probe.clocks else { return };
        peer.clock = Some(clocks::Offset::measured(reading, sample_us, now));
        peer.samples_us.rotate_right(1);
        peer.samples_us[0] = sample_us.try_into().unwrap_or(u32::MAX);
        if self.timing.extended_for(peer.samples_us[0]) != self.timing {
            shared.cluster_view.pings.request(from.into());
        }
        if peer.since_response_us.replace(0).is_none() {
            peer.backoff.note_return(now.mono_us);
        }
    }

    /// Counts a round of silence, and the failures of sites that have timed out.
    fn count_silence(&mut self, members: &Members, drained: u64, now: Now) {
        let is_connected = self.reaches_majority(members);
        for (site, peer) in (1..).zip(&mut self.peers) {
            let elapsed_us = if peer.grace_left_us == 0 { ROUND_US } else { 0 };
            peer.since_response_us = peer.since_response_us.map(|silent_us| silent_us + elapsed_us);
            if peer.since_response_us > Some(peer.timeout_us(&self.timing)) {
                peer.since_response_us = None;
                if is_connected && members.is_voter(site) {
                    peer.backoff.note_failure(now.mono_us);
                }
            }
            if peer.condition.leaving || drained >> site & 1 == 1 {
                peer.backoff = Backoff::default();
            }
        }
    }

    /// Returns a bitmask of this site and the sites that are not known to be down.
    pub(super) fn live(&self) -> u64 {
        let live = (1..).zip(&self.peers).filter(|(_, peer)| peer.since_response_us.is_some());
        live.fold(1 << self.site, |sites, (site, _)| sites | 1 << site)
    }

    /// Whether a majority has responded recently. If not, a timeout is probably this site's fault.
    fn reaches_majority(&self, members: &Members) -> bool {
        self.has_majority(members, |peer| {
            peer.since_response_us <= Some(peer.timeout_us(&self.timing) / 2)
        })
    }

    fn has_majority(&self, members: &Members, is_recent: impl Fn(&Peer) -> bool) -> bool {
        let recent = self.distances_by(|_, peer| peer.round_trip_us().filter(|_| is_recent(peer)));
        recent.to_majority(self.site, members).is_some()
    }

    fn distances_by(&self, round_trip_us: impl Fn(u64, &Peer) -> Option<u32>) -> Distances {
        let mut distances = Distances::default();
        (1..).zip(&self.peers).for_each(|(at, peer)| distances.set(at, round_trip_us(at, peer)));
        distances
    }

    /// Returns the round-trip time to a majority, excluding the workers' queueing. Under load,
    /// probes queue at the workers, so a faster TCP ping is used instead. Otherwise pings are
    /// ignored, because TCP may be fast where UDP is not.
    fn network_us(&self, members: &Members, shared: &Shared, is_loaded: bool) -> Option<u32> {
        let network = self.distances_by(|site, peer| {
            let uses_ping = (is_loaded || self.own.busy || peer.condition.busy)
                && shared
                    .cluster_view
                    .route(site as u8)
                    .is_some_and(|it| it.path() == Path::Direct);
            let ping_us =
                shared.metrics.peer(site as u8).map_or(0, |it| it.probe_us.value() as u32);
            peer.round_trip_us()
                .map(|it| if uses_ping && ping_us > 0 { it.min(ping_us) } else { it })
        });
        network.to_majority(self.site, members)
    }

    /// Returns the round-trip time if it is long enough to extend the timeouts.
    fn excess_us(&self, round_trip_us: Option<u32>) -> Option<u32> {
        round_trip_us.filter(|it| self.timing.extended_for(*it) != self.timing)
    }

    /// Decides whether this site is slow. When all links are slow or all sites busy, none is.
    fn compare_with_peers(&mut self, members: &Members, network_us: Option<u32>, now: Now) {
        let distances = self.distances_by(|_, peer| peer.round_trip_us());
        self.own.majority_us = distances.to_majority(self.site, members);
        let live = || self.peers.iter().filter(|it| it.since_response_us.is_some());
        let is_faster = |peer: &Peer, own_us| {
            self.excess_us(own_us)
                .zip(peer.condition.majority_us)
                .is_some_and(|(own, other)| own / 2 > other)
        };
        let has_capacity = |peer: &Peer| {
            peer.condition.has_capacity
                && !peer.backoff.is_waiting(now.mono_us)
                && is_faster(peer, self.own.majority_us)
        };
        let cause = match live().any(|peer| is_faster(peer, network_us)) {
            true => Some(Cause::Links),
            false => live().any(has_capacity).then_some(Cause::Cpu),
        };
        let slow = self.slowness.update(cause);
        if std::mem::replace(&mut self.own.slow, slow) != slow {
            let action = "moving leadership to other sites where possible";
            match cause.filter(|_| slow) {
                Some(Cause::Links) => warn!("this site's network links are slow: {action}"),
                Some(Cause::Cpu) => warn!("this site is busy, and others are not: {action}"),
                None => info!("this site is no longer slow"),
            }
        }
    }

    /// Updates the order of preference. Only a mutation keeps slow sites in their place.
    fn rank(&mut self, demotes_slow: bool, now: Now) {
        self.demoted = 0;
        for (site, peer) in (1..).zip(&self.peers) {
            let condition = if site == self.site { self.own } else { peer.condition };
            self.demoted |=
                u64::from(demotes_slow && condition.slow || peer.backoff.is_waiting(now.mono_us))
                    << site;
            self.priorities.set(site, condition.priority);
        }
    }

    #[cfg(test)]
    pub(super) fn is_flapping(&self, site: u8) -> bool {
        self.peers[usize::from(site) - 1].flapping
    }

    /// Returns a bitmask of the sites that must not lead yet, even if they reach more providers.
    pub(super) fn in_backoff(&self, now: Now) -> u64 {
        let waiting = (1..).zip(&self.peers).filter(|(_, peer)| {
            // A site that returns may catch up before it responds to a probe.
            peer.backoff.waits_although_needed(now.mono_us)
                || peer.since_response_us.is_none() && peer.backoff.will_wait(now.mono_us)
        });
        waiting.fold(0, |sites, (site, _)| sites | 1 << site)
    }

    fn report_flapping(&mut self, shared: &Shared, now: Now) {
        for (site, peer) in (1..).zip(&mut self.peers) {
            let flapping = peer.backoff.is_flapping(now.mono_us);
            shared.metrics.peer(site).inspect(|it| it.flapping.set(flapping.into()));
            if !std::mem::replace(&mut peer.flapping, flapping) && flapping {
                warn!(kind = "SiteFlapping", peer = site, "site {site} is flapping");
            }
        }
    }
}

fn send(shared: &Shared, to: u8, probe: Probe) {
    if let Some(route) = shared.cluster_view.route(to).filter(|route| route.is_up()) {
        // The next round replaces a probe that is dropped.
        route.offer(Urgency::Urgent, probe.encode());
    }
}

impl<D: Disk> Worker<D> {
    /// Runs a round of probes when it is due, or at once to announce a shutdown.
    pub(super) fn run_probes(&mut self, now: Now) {
        let (probes, leaving) = (&mut self.probes, self.shared.leave.load(Ordering::Acquire));
        let due_us =
            if self.ticks.is_heartbeat_due(now) { probes.due_us } else { probes.deadline_us() };
        if now.mono_us < due_us && leaving == probes.own.leaving {
            return;
        }
        let waited_us = now.mono_us.saturating_sub(probes.due_us).min(WAIT_US);
        (probes.due_us, probes.own.leaving) = (now.mono_us + ROUND_US - waited_us, leaving);
        let Some(first) = self.shards.first() else { return };
        let members = first.replica.members();
        probes.own.cannot_lead =
            self.reach.disk.is_hung() || self.shards.iter().any(|shard| shard.gap.is_some());
        probes.count_silence(&members, first.engine.drained(), now);
        let network_us = probes.network_us(&members, &self.shared, self.rounds.is_busy());
        probes.compare_with_peers(&members, network_us, now);
        let eligible = first.replica.candidates() & !self.withdrawn & !probes.demoted;
        probes.own.has_capacity =
            eligible >> probes.site & 1 == 1 && !probes.own.busy && !probes.own.cannot_lead;
        probes.rank(!first.engine.mutated(Mutation::LeadsWithoutLease), now);
        probes.report_flapping(&self.shared, now);
        self.capacity.set_round_trip(network_us.unwrap_or(0));
        self.load.set_round_trip(probes.excess_us(network_us).unwrap_or(0).into());

        let probe =
            Probe { is_response: false, sent_us: now.mono_us, sender: probes.own, clocks: None };
        for site in self.shared.cluster_view.others() {
            send(&self.shared, site, probe);
        }
    }

    /// Passes the probes' results to the replicas. Call it once a tick.
    pub(super) fn adapt_replicas(&mut self, now: Now) {
        self.probes.measure_lateness(now);
        self.probes.grant_grace(&self.shards, &self.shared);
        self.probes.count_stalls(&self.shards, &self.settings.witnesses, now);
        self.probes.compare_clocks(&mut self.shards, &self.settings.witnesses, now);
        let distances = self.probes.distances_by(|_, peer| peer.expected_us(self.probes.own.busy));
        for shard in &mut self.shards {
            shard.replica.set_distances(&distances);
            shard.replica.set_ranks(&self.probes.priorities, self.probes.demoted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_allow_for_varying_round_trips_only_between_busy_sites() {
        let mut peer =
            Peer { samples_us: [40, 900, 2, 30], since_response_us: Some(0), ..Peer::default() };
        assert_eq!(peer.expected_us(true), Some(2));
        peer.condition.busy = true;
        assert_eq!([false, true].map(|it| peer.expected_us(it)), [Some(2), Some(40)]);
    }

    #[test]
    fn a_stall_is_longer_than_an_election_timeout_and_a_heartbeat() {
        let timing = Timing::default();
        let mut probes = Probes {
            site: 2,
            timing,
            own: Condition::default(),
            slowness: Slowness::default(),
            peers: vec![Peer::default()],
            priorities: Priorities::default(),
            demoted: 0,
            last_tick_us: None,
            busy_until_us: 0,
            ignore_stalls_until_us: 0,
            due_us: 0,
            is_clock_compared: false,
            is_clock_confirmed: None,
            host_ahead_us: 0,
        };
        probes.record_packet(1);
        let limit = timing.election_ticks + timing.heartbeat_ticks;
        for tick in 1..=limit + 1 {
            probes.count_stalls(&[], &[], Now::default());
            assert_eq!(probes.peers[0].since_packet_us.is_none(), tick > limit, "{tick}");
        }
    }
}
