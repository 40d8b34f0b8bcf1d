//! Keeps the reachability table, so that shards move to the sites that can serve their payments.
//! Each site measures and shares one *row*: the sites and channels that it reaches, its disk's
//! state and its lag. A shard's *demand* is its recent payments by *target*: a channel and a signer
//! (the account whose keys sign the requests). From rows and demand, each replica learns which
//! sites would serve more of its payments.

mod diagnosis;
mod disk;
mod lag;
mod packet;
mod provider_faults;
mod ranking;

use super::Shared;
use super::shard::Shard;
use crate::engine::capacity::Capacity;
use crate::engine::{ALL_FAIL, Engine, Now};
use crate::metrics::reach::SiteHealth;
use crate::queues::cluster_view::{PeerRoute, Urgency};
use crate::queues::reach::{Health, PeerReach, Row, Table};
use diagnosis::{Diagnosis, Symptoms};
use disk::DiskMonitor;
pub(super) use lag::NewestBlock;
use lag::{LagMeter, Lags, Progress};
pub(super) use packet::is_reach;
use protocol::id::ShortText;
use provider_faults::ProviderFaults;
use ranking::Ranking;
use std::cmp::Ordering;

const MEASURE_EVERY_US: u64 = 100_000;
/// A row is sent when it changes, and at this interval.
const SEND_EVERY_US: u64 = 500_000;
const ROW_EXPIRES_US: u64 = 2_000_000;
const DECAY_DEMAND_EVERY_US: u64 = 1_000_000;
/// Leaders send their demand at this interval, and as often as rows while sites differ in health.
const SEND_DEMAND_EVERY_US: u64 = 10_000_000;
/// Bounds the size of a row.
const FAILING_SIGNERS_MAX: usize = 1_024;

/// Bitmasks of the sites that should lead no shards.
#[derive(Clone, Copy)]
pub(super) struct Excluded {
    /// The sites that are drained or stopping.
    pub(super) withdrawn: u64,
    /// The sites that must wait because they have failed repeatedly.
    pub(super) in_backoff: u64,
}

/// What this site knows about another.
#[derive(Default)]
struct Peer {
    received_at_us: u64,
    diagnosis: Diagnosis,
    meter: LagMeter,
    /// Indexed by shard.
    rankings: Vec<Ranking>,
}

pub(super) struct Reachability {
    table: Table,
    /// Whether the table differs from the published one.
    has_changed: bool,
    /// The buffers for the next measurement.
    spare: Row,
    /// Indexed by site ID - 1.
    peers: Vec<Peer>,
    pub(super) disk: DiskMonitor,
    lags: Lags,
    is_witness: bool,
    next_measure_us: u64,
    next_send_us: u64,
    started_us: Option<u64>,
    next_decay_us: u64,
    demand_sent_us: u64,
    /// The time until which this site's failure rates are probably the provider's fault.
    common_fault_until_us: u64,
    providers: ProviderFaults,
    /// For each shard, whether this site led it at the last measurement.
    has_led: Vec<bool>,
    /// For each shard, whether an absent site came back while this one led. That site did not lose
    /// the shard because of a provider's fault, so such a fault does not postpone the handback.
    owes_handback: Vec<bool>,
}

impl Reachability {
    pub(super) fn new(sites: u8, is_witness: bool) -> Self {
        Self {
            table: Table(vec![None; sites.into()]),
            has_changed: false,
            spare: Row::default(),
            peers: (0..sites).map(|_| Peer::default()).collect(),
            disk: DiskMonitor::default(),
            lags: Lags::default(),
            is_witness,
            next_measure_us: 0,
            next_send_us: 0,
            started_us: None,
            next_decay_us: 0,
            demand_sent_us: 0,
            common_fault_until_us: 0,
            providers: ProviderFaults::default(),
            has_led: Vec::new(),
            owes_handback: Vec::new(),
        }
    }

    pub(super) fn grow(&mut self, sites: u8) {
        self.peers.resize_with(sites.into(), Peer::default);
        self.table.0.resize(sites.into(), None);
    }

    /// Whether leaders take this site's health (missing keys and failing channels) into account.
    /// Just after a start they may still have the row of the previous process.
    pub(super) fn is_health_known(&self, now: Now) -> bool {
        self.started_us.is_some_and(|it| now.mono_us > it + ROW_EXPIRES_US)
    }

    /// Handles another site's row or demand packet. Returns `None` if it is malformed.
    pub(super) fn receive(
        &mut self,
        site: u8,
        packet: &[u8],
        shards: &mut [Shard],
        now: Now,
    ) -> Option<()> {
        if packet::is_demand(packet) {
            let (shard, demand) = packet::decode_demand(packet)?;
            let engine = &mut shards.get_mut(usize::from(shard))?.engine;
            demand.into_iter().for_each(|(target, weight)| engine.raise_demand(target, weight));
            return Some(());
        }
        let (at, (row, progress)) = (usize::from(site).checked_sub(1)?, packet::decode(packet)?);
        let (peer, row) = (self.peers.get_mut(at)?, Some(row));
        peer.received_at_us = now.mono_us;
        peer.meter.receive(progress, shards.iter().map(|shard| shard.newest), now);
        if self.table.0[at].is_none() {
            self.owes_handback.clone_from(&self.has_led);
        }
        self.has_changed |= self.table.0[at] != row;
        self.table.0[at] = row;
        Some(())
    }

    /// Measures and sends this site's row when due, and ranks the sites. Call this once per tick.
    pub(super) fn run(
        &mut self,
        shards: &mut [Shard],
        capacity: &Capacity,
        shared: &Shared,
        excluded: Excluded,
        now: Now,
    ) {
        let (now_us, site) = (now.mono_us, shared.cluster_view.site());
        let Some(first) = shards.first().filter(|_| now_us >= self.next_measure_us) else { return };
        self.next_measure_us = now_us + MEASURE_EVERY_US;
        self.started_us.get_or_insert(now_us);
        let mut own = std::mem::take(&mut self.spare);
        self.expire(site, now_us);
        self.measure_links(&mut own, shared, now_us);
        self.measure_lags(shards, site, now);
        own.health =
            if self.is_witness { Health::default() } else { measure_health(shards, capacity) };
        self.measure_channels(&mut own, &first.engine, shared, now_us);
        self.providers.record_limits(&mut own, &first.engine, capacity, now_us);
        own.gateways = shared.metrics.connections.value().try_into().unwrap_or(u16::MAX);
        own.has_remote_gateway = shared.metrics.remote_connections.value() > 0;
        let is_new = self.table.row(site) != Some(&own);
        if is_new || now_us >= self.next_send_us {
            self.next_send_us = now_us + SEND_EVERY_US;
            send(&own, &self.progress(shards), shared);
        }
        let serves = !self.is_witness && first.replica.members().is_voter(site.into());
        self.spare = self.table.0[usize::from(site) - 1].replace(own).unwrap_or_default();
        self.share_demand(shards, shared, now_us);
        self.rank(shards, site, excluded, now_us);
        let hung_disks = self.hung_disks(site, now);
        shards.iter_mut().for_each(|shard| shard.replica.set_hung_disks(hung_disks));
        shared.metrics.gateways_missing.set((serves && self.table.lacks_gateways(site)).into());
        if std::mem::take(&mut self.has_changed) || is_new {
            shared.cluster_view.publish_reach(self.table.clone());
        }
    }

    /// Returns the disk state and the lag of this site and of the other members.
    pub(super) fn sites(&self, shards: &[Shard], own: u8, now: Now) -> Vec<SiteHealth> {
        let hung_disks = self.hung_disks(own, now);
        let health_of = |site: u8| {
            let is_member = shards.iter().any(|it| it.replica.members().contains(site.into()));
            let disk_hung = hung_disks >> site & 1 == 1;
            let lag_s = self.lags.of(site, site == own, now).filter(|_| is_member);
            (is_member || site == own).then_some(SiteHealth { site, disk_hung, lag_s })
        };
        (1..=self.peers.len() as u8).filter_map(health_of).collect()
    }

    /// Returns a bitmask of the sites whose disks hang.
    fn hung_disks(&self, own: u8, now: Now) -> u64 {
        let is_hung = |peer: &Peer| peer.meter.recent(now).is_some_and(|it| it.disk_hung);
        let others = (1_u8..).zip(&self.peers).filter(|(_, peer)| is_hung(peer));
        others.fold(u64::from(self.disk.is_hung()) << own, |all, (site, _)| all | 1 << site)
    }

    fn measure_lags(&mut self, shards: &[Shard], own: u8, now: Now) {
        for peer in &mut self.peers {
            peer.meter.measure(shards.iter().map(|shard| shard.newest), now);
        }
        let has_row = |leader: u8| leader == own || self.table.row(leader).is_some();
        if !shards.iter().all(|shard| has_row(shard.replica.leader() as u8)) {
            return;
        }
        let leads_all = shards.iter().all(|shard| shard.replica.leads());
        let highest = |(at, peer): (usize, &Peer)| {
            let reports = self.peers.iter().filter_map(|other| other.meter.recent(now));
            let reported = reports.filter_map(|it| *it.lags_s.get(at)?).max();
            let is_own = at + 1 == usize::from(own);
            reported.max(if is_own { leads_all.then_some(0) } else { peer.meter.lag_s })
        };
        self.lags.update(self.peers.iter().enumerate().map(highest), now);
    }

    fn progress(&self, shards: &[Shard]) -> Progress {
        Progress {
            disk_hung: self.disk.is_hung(),
            positions: shards.iter().map(|it| it.newest.position(it.engine.applied())).collect(),
            lags_s: self.peers.iter().map(|peer| peer.meter.lag_s).collect(),
        }
    }

    fn expire(&mut self, own: u8, now_us: u64) {
        for ((site, peer), row) in (1..).zip(&self.peers).zip(&mut self.table.0) {
            if site != own && now_us > peer.received_at_us + ROW_EXPIRES_US {
                self.has_changed |= row.take().is_some();
            }
        }
    }

    fn measure_links(&mut self, own: &mut Row, shared: &Shared, now_us: u64) {
        let view = &shared.cluster_view;
        own.links.clear();
        for (site, peer) in (1..).zip(&mut self.peers) {
            let path = view.route(site).map(PeerRoute::path).unwrap_or_default();
            let metrics = shared.metrics.peer(site).filter(|_| site != view.site());
            let fault = metrics.and_then(|metrics| {
                let others_reach = self.table.is_reached(site, view.site());
                let symptoms = Symptoms::of(path, others_reach, metrics, now_us);
                let fault = peer.diagnosis.update(symptoms, now_us);
                metrics.fault.set(fault.map_or(0, |fault| fault as u64));
                fault
            });
            own.links.push(PeerReach { path, fault });
        }
    }

    fn measure_channels(&self, own: &mut Row, engine: &Engine, shared: &Shared, now_us: u64) {
        own.unreachable.clear();
        for channel_id in engine.routed_channels().filter(|_| !self.is_witness) {
            let provider = shared.metrics.channel(channel_id);
            let others =
                || self.table.rows().filter(|(site, _)| *site != shared.cluster_view.site());
            if others().any(|(_, row)| row.unreachable.contains(&channel_id)) {
                provider.inspect(|it| it.provider.contact.suspect(now_us));
            }
            if others().any(|(_, row)| row.limited.contains(&channel_id)) {
                provider.inspect(|it| it.provider.contact.spare(now_us));
            }
            let target = (channel_id, ShortText::EMPTY);
            if provider.is_some_and(|it| it.provider.contact.watch(now_us)) {
                own.health.failing.insert(target, ALL_FAIL);
            }
            if own.health.failure_rate(target) == ALL_FAIL {
                own.unreachable.push(channel_id);
            }
        }
        for (channel_id, channel) in (1..).map_while(|it| Some((it, shared.metrics.channel(it)?))) {
            // `watch` would start probes of a channel that is not routed.
            let is_listed = own.unreachable.contains(&channel_id);
            channel.silent.set((is_listed && channel.provider.contact.watch(now_us)).into());
        }
    }

    /// Sends each shard's demand to its followers. They need it to report the health of its
    /// signers, and, if they become leader, to rank the sites as this one did.
    fn share_demand(&mut self, shards: &mut [Shard], shared: &Shared, now_us: u64) {
        if now_us >= self.next_decay_us {
            self.next_decay_us = now_us + DECAY_DEMAND_EVERY_US;
            shards.iter_mut().for_each(|shard| shard.engine.age_demand());
        }
        let view = &shared.cluster_view;
        let health = |site| self.table.row(site).map(|row| &row.health);
        let candidates = shards.iter().fold(0, |all, shard| all | shard.replica.candidates());
        let readers =
            || view.others().filter(|it| candidates >> it & 1 == 1 && health(*it).is_some());
        let differs = readers().any(|site| health(site) != health(view.site()));
        let is_due = now_us
            >= self.demand_sent_us + if differs { SEND_EVERY_US } else { SEND_DEMAND_EVERY_US };
        if is_due {
            self.demand_sent_us = now_us;
        }
        self.has_led.resize(shards.len(), false);
        for (Shard { engine, replica, .. }, has_led) in shards.iter().zip(&mut self.has_led) {
            let was_leader = std::mem::replace(has_led, replica.leads());
            // A successor also needs what was counted since the last packet.
            let sends = if replica.leads() { is_due } else { was_leader };
            if !sends || engine.demand().len() == 0 {
                continue;
            }
            let packet = packet::encode_demand(engine.shard(), engine.demand());
            for route in readers().filter_map(|site| view.route(site)).filter(|it| it.is_up()) {
                route.offer(Urgency::Bulk, packet.clone());
            }
        }
    }

    /// Informs each replica which sites would serve more of its payments, and which fewer.
    fn rank(&mut self, shards: &mut [Shard], site: u8, excluded: Excluded, now_us: u64) {
        if ranking::shares_a_fault(&self.table, site) {
            self.common_fault_until_us = now_us + ranking::COMMON_FAULT_US;
        }
        let candidates = shards.iter().fold(0, |all, shard| all | shard.replica.candidates());
        self.providers.record_outages(&self.table, candidates, now_us);
        self.owes_handback.resize(shards.len(), false);
        let mut peers = std::mem::take(&mut self.peers);
        peers.iter_mut().for_each(|it| it.rankings.resize_with(shards.len(), Ranking::default));
        for (at, Shard { engine, replica, .. }) in shards.iter_mut().enumerate() {
            let eligible =
                replica.candidates() & !excluded.withdrawn & !excluded.in_backoff | 1 << site;
            let (mut better, mut worse) = (0, 0);
            for (other, peer) in (1_u8..).zip(&mut peers).filter(|(other, _)| *other != site) {
                let rows = self.table.row(site).zip(self.table.row(other));
                let order = rows.map_or(Ordering::Equal, |(own, theirs)| {
                    self.compare(engine, own, theirs, eligible)
                });
                let ranking = &mut peer.rankings[at];
                ranking.update(
                    order,
                    rows.is_some_and(|(own, theirs)| !theirs.covers(own)),
                    now_us,
                );
                let may_be_common = rows.is_some_and(|(own, theirs)| {
                    self.may_be_common(own, theirs, now_us)
                        || self.providers.explain_advantage(engine, own, theirs)
                });
                better |= u64::from(ranking.is_worth_a_move(may_be_common, now_us)) << other;
                worse |= u64::from(ranking.is_worse(now_us)) << other;
            }
            replica.set_reach(better & eligible, worse, engine.demand().len() > 0);
            // A provider's fault postpones the shard's return to its preferred site, which would
            // fare no better, and would soon pass the shard on again.
            let is_failing = self.table.row(site).is_some_and(|own| {
                now_us < self.common_fault_until_us
                    && engine.demand().any(|(target, _)| own.health.failure_rate(target) > 0)
            });
            let is_queued = self.providers.is_limited(engine);
            self.owes_handback[at] &= replica.leads();
            if (is_failing || is_queued) && !self.owes_handback[at]
                || engine.rations_queries(now_us)
            {
                replica.postpone_return();
            }
        }
        self.peers = peers;
    }

    /// Whether a recent fault of the provider can explain why another site seems better.
    fn may_be_common(&self, own: &Row, theirs: &Row, now_us: u64) -> bool {
        now_us < self.common_fault_until_us
            && ranking::differ_in_rates_only(&own.health, &theirs.health)
    }

    fn compare(&self, engine: &Engine, own: &Row, theirs: &Row, eligible: u64) -> Ordering {
        if own.health == theirs.health {
            return Ordering::Equal;
        }
        let eligible = self.table.rows().filter(|(site, _)| eligible >> site & 1 == 1);
        let eligible = Vec::from_iter(eligible.map(|(_, row)| &row.health));
        ranking::by_demand(engine, &own.health, &theirs.health, &eligible)
    }
}

/// Collects the failures that the channels' links and recent charges have shown.
fn measure_health(shards: &[Shard], capacity: &Capacity) -> Health {
    let (mut health, engines) = (Health::default(), shards.iter().map(|shard| &shard.engine));
    let unconfirmed = engines.clone().flat_map(Engine::unconfirmed_demand);
    let down = engines.clone().take(1).flat_map(Engine::failed_links).chain(unconfirmed);
    for (target, rate) in down.map(|it| (it, ALL_FAIL)).chain(capacity.unavoided_failures()) {
        let fits = target.1.is_empty() || health.failing.len() < FAILING_SIGNERS_MAX;
        if fits && rate > health.failure_rate(target) {
            health.failing.insert(target, rate);
        }
    }
    health.shards_without_keys.extend(engines.filter(|it| !it.has_all_keys()).map(Engine::shard));
    health
}

fn send(row: &Row, progress: &Progress, shared: &Shared) {
    let view = &shared.cluster_view;
    for route in view.others().filter_map(|site| view.route(site)).filter(|route| route.is_up()) {
        // The next row replaces a lost one.
        route.offer(Urgency::Urgent, packet::encode(row, progress));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::init::testing::Cluster;

    fn failing(channel: u16, rate: u8) -> Row {
        let failing = [((channel, ShortText::EMPTY), rate)].into();
        Row { health: Health { failing, ..Health::default() }, ..Row::default() }
    }

    #[test]
    fn a_fault_is_shared_if_another_site_fails_in_part_on_the_same_channel() {
        for (own, theirs, expected) in [
            (50, failing(1, 10), true),
            (50, failing(2, 50), false),
            (50, failing(1, ALL_FAIL), false),
            (50, Row::default(), false),
            (ALL_FAIL, failing(1, 50), false),
        ] {
            let table = Table(vec![Some(failing(1, own)), None, Some(theirs)]);
            assert_eq!(ranking::shares_a_fault(&table, 1), expected);
        }
    }

    #[test]
    fn only_a_site_that_may_lead_shows_that_a_fault_is_local() {
        let mut engine = Engine::new(Cluster::new(1).configs[0].engine(0));
        engine.raise_demand((1, ShortText::EMPTY), 1.0);
        let (mut reach, own, theirs) =
            (Reachability::new(3, false), failing(1, 50), failing(1, 30));
        reach.table = Table(vec![Some(own.clone()), Some(theirs.clone()), Some(Row::default())]);
        assert_eq!(reach.compare(&engine, &own, &theirs, 0b1110), Ordering::Greater);
        assert_eq!(reach.compare(&engine, &own, &theirs, 0b0110), Ordering::Equal);
    }

    #[test]
    fn a_shared_fault_explains_failure_rates_for_a_while_but_no_lost_channel() {
        let (mut reach, theirs) = (Reachability::new(2, false), failing(1, 10));
        reach.table = Table(vec![Some(failing(1, 50)), Some(theirs.clone())]);
        reach.rank(&mut [], 1, Excluded { withdrawn: 0, in_backoff: 0 }, 1);
        let last_us = ranking::COMMON_FAULT_US;
        for (rate, now_us, expected) in
            [(50, last_us, true), (50, last_us + 1, false), (ALL_FAIL, 1, false)]
        {
            assert_eq!(reach.may_be_common(&failing(1, rate), &theirs, now_us), expected);
        }
    }
}
