//! The worker's status for the admin API: its shards and its log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use storage::disk::Disk;
use storage::{LogStats, Space};
use tracing::{error, info, warn};

use super::Worker;
use super::checkpoint::Last;
use super::level::Outlook;
use super::limits::{Limit, News};
use crate::engine::capacity::ChannelLoad;
use crate::engine::output::AlarmKind;
use crate::engine::settings::{Owner, Settings};
use crate::engine::{
    ChannelMismatch, Drains, Engine, EngineConfig, Namespace, Now, OpenBreakers, RestoreWindow,
};
use crate::metrics::Metrics;
use crate::metrics::alarms::Alarm;
use crate::metrics::reach::SiteHealth;
use crate::replica;

/// Time between two refreshes, microseconds.
const REPORT_US: u64 = 200_000;

/// The worker's status for the admin API.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// When the worker made it, monotonic microseconds.
    pub at_us: u64,
    /// Per shard.
    pub shards: Vec<ShardReport>,
    /// Sites that shall not lead, a bit per site number.
    pub drained: u64,
    /// Channels that get no new charges.
    pub drained_channels: Arc<Drains>,
    /// The time that decides which of their maintenance windows are active, Unix milliseconds.
    pub wall_ms: u64,
    /// The restore window.
    pub window: Arc<RestoreWindow>,
    /// The cluster's settings; `None`: this is not a worker's report yet.
    pub settings: Option<Settings>,
    /// The settings contain all that was committed by this time, monotonic microseconds.
    pub settings_current_us: Option<u64>,
    /// The status of the format levels.
    pub levels: Outlook,
    /// The namespace of provider IDs, if all shards have it.
    pub namespace: Option<Namespace>,
    /// The leadership priorities in force.
    pub priorities: replica::Priorities,
    /// How full each channel is, by its number - 1; `None`: it has no limits.
    pub channel_loads: Vec<Option<ChannelLoad>>,
    /// Each channel's open breakers, by its number - 1.
    pub breakers: Vec<OpenBreakers>,
    /// The channels that payments or refunds have needed in about the last hour.
    pub used_channels: BTreeSet<u16>,
    /// This site and the other members.
    pub sites: Vec<SiteHealth>,
    /// Log figures.
    pub log: Option<LogStats>,
}

impl Report {
    /// The entry of a site.
    pub fn site(&self, site: u16) -> Option<&SiteHealth> {
        self.sites.iter().find(|it| u16::from(it.site) == site)
    }

    /// Whether the channel is in a maintenance window.
    pub fn is_in_maintenance(&self, channel: u16) -> bool {
        self.drained_channels.maintenance.is_active(channel, self.wall_ms)
    }

    fn set_cluster_state(&mut self, first: &Engine, now: Now) {
        self.wall_ms = now.wall_us / 1000;
        self.drained = first.drained();
        self.window = Arc::clone(first.restore_window());
        self.drained_channels = Arc::clone(first.drains());
        self.settings = first.settings(Owner::CLUSTER).cloned();
    }
}

/// One shard.
#[derive(Clone, Debug, Default)]
pub struct ShardReport {
    /// Shard.
    pub shard: u16,
    /// Whether this site leads it.
    pub leads: bool,
    /// Whether this site stands for election.
    pub candidate: bool,
    /// The site that leads; 0: none known.
    pub leader: u16,
    /// Term.
    pub term: u64,
    /// The shard's members.
    pub members: replica::Members,
    /// The members that may lead, a bit each.
    pub candidates: u64,
    /// While leading: the sites to which a switch would not hand the shard, a bit each.
    pub unfit_successors: u64,
    /// The site is stopping, and a provider has yet to respond to a charge or follow-up.
    pub awaits_provider: bool,
    /// Format level.
    pub level: u16,
    /// Highest committed index.
    pub committed: u64,
    /// Highest applied index.
    pub applied: u64,
    /// Elections and leadership transfers.
    pub counters: replica::Counters,
    /// Engine figures.
    pub engine: crate::engine::Stats,
    /// The last checkpoint.
    pub checkpoint: Last,
    /// Sites that need blocks which the log no longer holds, while leading.
    pub beyond_log: u64,
    /// The history lacks some of its payments.
    pub incomplete: bool,
}

impl<D: Disk> Worker<D> {
    /// Reports shard 0's drains and settings before its answers leave. An operator who is told that
    /// a channel is released must not find it held in the status. Followers report a change of the
    /// drains at once too: the next command is checked against it, often by a new leader.
    pub(super) fn report_drains(&mut self, now: Now) {
        let Some(first) = self.shards.first() else { return };
        if !self.reported_keys.is_same(first.engine.stored_keys()) {
            self.reported_keys = first.engine.stored_keys().clone();
            self.shared.metrics.stored_keys.send_replace(self.reported_keys.clone());
        }
        let (sites, channels) = (first.engine.drained(), first.engine.drains());
        let is_reported =
            self.reported_drains.0 == sites && Arc::ptr_eq(&self.reported_drains.1, channels);
        if !(is_reported && first.out.admin.is_empty())
            && let Ok(mut report) = self.shared.report.lock()
        {
            report.set_cluster_state(&first.engine, now);
            self.reported_drains = (sites, Arc::clone(channels));
            if !is_reported {
                // The refresh closes an undrained channel's breakers before the next payment.
                self.report_due_us = 0;
            }
        }
    }

    /// Refreshes the report periodically.
    pub(super) fn refresh_report(&mut self, now: Now) {
        if now.mono_us < self.report_due_us {
            return;
        }
        self.report_due_us = now.mono_us + REPORT_US;
        let full = self.log.space() == Space::Reserve;
        self.shared.storage_full.store(full, Ordering::Relaxed);
        self.shared.metrics.disk_slow.set(self.reach.disk.is_slow().into());
        let Ok(mut report) = self.shared.report.lock() else { return };
        report.at_us = now.mono_us;
        report.log = Some(self.log.stats());
        if let Some(first) = self.shards.first() {
            report.set_cluster_state(&first.engine, now);
            let current = self.first_horizon.look(std::slice::from_ref(first), now);
            report.settings_current_us = current.map(|current| current.mono_us);
        }
        report.priorities = self.probes.priorities;
        report.sites = self.reach.sites(&self.shards, self.shared.cluster_view.site(), now);
        report.used_channels.clear();
        report.used_channels.extend(self.shards.iter().flat_map(|it| it.engine.used_channels()));
        report.levels.clone_from(self.levels.outlook());
        let mut namespaces = self.shards.iter().map(|shard| shard.engine.namespace());
        report.namespace =
            namespaces.next().filter(|first| first.is_set() && namespaces.all(|it| it == *first));
        for shard in &mut self.shards {
            for (channel, ended) in shard.engine.take_ended() {
                self.shared.metrics.ended(channel, ended);
            }
            for (channel, passed) in shard.engine.take_skip_counts() {
                self.shared.metrics.passed(channel, passed);
            }
            for (channel, timeouts) in shard.engine.take_timeouts() {
                self.shared.metrics.channel(channel).inspect(|it| it.timeouts.add(timeouts));
            }
            for (channel, found) in shard.engine.take_found_by_poll() {
                self.shared.metrics.channel(channel).inspect(|it| it.found_by_poll.add(found));
            }
        }
        if let Some(first) = self.shards.first() {
            let rates = self.capacity.age_failures(&first.engine, now);
            rates
                .zip(self.shared.metrics.channels())
                .for_each(|(rate, it)| it.failing.set(rate.into()));
        }
        let engine = |shard: u16| self.shards.get(usize::from(shard)).map(|it| &it.engine);
        report.breakers.clear();
        report.breakers.extend(self.capacity.open_breakers(engine));
        report.channel_loads.clear();
        report.channel_loads.extend(self.capacity.loads(now));
        for (metrics, load) in self.shared.metrics.channels().iter().zip(&report.channel_loads) {
            metrics.set_load(load.as_ref());
        }
        report.shards.clear();
        let checkpoints = &self.checkpoints;
        let is_stopping = self.shared.leave.load(Ordering::Acquire);
        report.shards.extend(self.shards.iter_mut().enumerate().map(|(at, shard)| ShardReport {
            shard: shard.engine.shard(),
            leads: shard.replica.leads(),
            candidate: shard.replica.is_candidate(),
            leader: shard.replica.leader() as u16,
            counters: shard.replica.counters(),
            term: shard.replica.term(),
            members: shard.replica.members(),
            candidates: shard.replica.candidates(),
            unfit_successors: shard.replica.unfit_successors(),
            awaits_provider: is_stopping
                && shard.engine.first_sends(now).iter().any(|it| it.is_sent),
            level: shard.engine.level().number(),
            committed: shard.replica.committed(),
            applied: shard.engine.applied(),
            engine: shard.engine.stats(),
            checkpoint: checkpoints.as_ref().map_or_else(Last::default, |all| all.last(at)),
            beyond_log: shard.look_beyond(),
            incomplete: shard.gap.is_some(),
        }));
        if self.shards.first().is_some_and(|shard| shard.parking.history.is_damaged()) {
            self.shared.metrics.history_damaged.set(1);
        }
        // One shard is enough: no earlier version can read this site's log any more.
        if let Some(shard) = self.shards.iter().find(|it| it.engine.level().has_generations()) {
            shard.parking.history.allow_generations();
            if shard.engine.level().folds_history() {
                shard.parking.history.allow_folding();
            }
        }
        let incomplete = report.shards.iter().filter(|shard| shard.incomplete);
        self.shared.metrics.history_incomplete.set(incomplete.count() as u64);
        let misfits = misfits(&report);
        let mut used = used(&report, &self.settings.engines, &self.shared.metrics);
        drop(report);
        used.extend(self.traces_used(now));
        self.say_misfits(misfits);
        self.say_missing_keys(now);
        self.say_limits(used);
        self.say_archives_removed();
    }

    /// The usage and the maximum of each card channel's trace numbers.
    fn traces_used(&self, now: Now) -> impl Iterator<Item = (Limit, u64, u64)> {
        let channels = self.settings.engines.first().into_iter().flat_map(|it| &it.channels);
        channels.filter_map(move |channel| {
            let all = self.shards.iter().filter_map(|it| it.engine.trace_usage(channel.id, now));
            // Shards have different ranges in the period of a change.
            let fullest = all.min_by_key(|it| it.purchases_max() as i64 - it.used as i64)?;
            Some((Limit::TraceNumbers(channel.id), fullest.used, fullest.purchases_max()))
        })
    }

    /// Logs each account without keys once.
    fn say_missing_keys(&mut self, now: Now) {
        let missing = self.shards.iter_mut().flat_map(|shard| shard.engine.missing_keys(now));
        let known = std::mem::replace(&mut self.missing_keys, missing.collect());
        for channel in self.settings.engines.first().into_iter().flat_map(|it| &it.channels) {
            let Some(service) = &channel.provider else { continue };
            let (name, keys) = (&channel.name, &service.keys);
            let engines = self.shards.iter().map(|shard| &shard.engine);
            let rejected = crate::engine::Engine::dominant_rejection(engines, channel.id);
            self.missing_keys.extend(rejected.map(|signer| (channel.id, signer)));
            let mut missing = self.missing_keys.iter().filter(|it| it.0 == channel.id).peekable();
            if let Some(metrics) = self.shared.metrics.channel(channel.id) {
                if let Ok(mut accounts) = metrics.missing_accounts.lock() {
                    *accounts = missing.clone().map(|it| it.1.to_string()).collect();
                }
                metrics.account_missing.set(missing.peek().is_some().into());
            }
            for (_, account) in missing.filter(|it| !known.contains(it)) {
                error!(
                    kind = "AccountMissing",
                    channel = name,
                    %account,
                    "channel {name}: {keys} has no account {account} whose keys the provider has \
                     confirmed, so leadership moves to other sites where possible: add its keys \
                     and send SIGHUP, or choose another account with `payswitch admin account`"
                );
            }
        }
    }

    /// Logs that archives were deleted because the disk is nearly full.
    fn say_archives_removed(&mut self) {
        let removed = self.log.stats().room.map_or(0, |room| room.archives_removed);
        let more = removed - self.archives_removed;
        if more > 0 {
            warn!(more, "the disk is nearly full: deleted the {more} oldest log archives");
            self.archives_removed = removed;
        }
    }

    /// Logs which limits are near or reached, when that changes.
    fn say_limits(&mut self, all: Vec<(Limit, u64, u64)>) {
        let reached = all.iter().filter(|(limit, used, max)| limit.refuses() && used >= max);
        if let Some((limit, ..)) = reached.clone().next()
            && let Ok(mut last) = self.shared.metrics.limit_reached_last.lock()
        {
            *last = limit.describe();
        }
        self.shared.metrics.limits_reached.set(reached.count() as u64);
        for (limit, used, max) in all {
            let Some(news) = self.limits.look(limit, used, max) else { continue };
            let (refuses, (limit, shard, channel)) = (limit.refuses(), limit.labels());
            match news {
                News::Near => {
                    warn!(%limit, shard, channel, used, max, "capacity limit nearly reached")
                }
                // Dropped events raise their own alarm, which does not page an operator.
                News::Reached if !refuses => {
                    error!(%limit, shard, used, max, "capacity limit reached")
                }
                News::Reached => {
                    let kind = AlarmKind::LimitReached;
                    self.shared.metrics.alarm(kind).add(1);
                    let sentence = Alarm::from(kind).row().sentence;
                    error!(?kind, %limit, shard, channel, used, max, "{sentence}");
                }
                News::Over => {
                    info!(%limit, shard, channel, used, max, "below the capacity limit again")
                }
            }
        }
    }

    /// Logs which channels' configuration contradicts the log, when that changes.
    fn say_misfits(&mut self, misfits: Vec<(u16, ChannelMismatch)>) {
        if misfits == self.misfits {
            return;
        }
        for (number, misfit) in misfits.iter().filter(|found| !self.misfits.contains(found)) {
            let name = self.shared.metrics.channel(*number).map_or("", |channel| &channel.name);
            error!(channel = number, "{}", misfit.describe(*number, name));
        }
        if misfits.is_empty() {
            info!("channels: all configured channel IDs match the log again");
        }
        self.misfits = misfits;
    }
}

/// The usage and the maximum of each limit.
fn used(report: &Report, engines: &[EngineConfig], metrics: &Metrics) -> Vec<(Limit, u64, u64)> {
    let mut all = Vec::with_capacity(2 * engines.len() + 8);
    for (ShardReport { shard, engine, .. }, config) in report.shards.iter().zip(engines) {
        all.push((Limit::Orders(*shard), engine.held, config.orders_max));
        all.push((Limit::OutboxEvents(*shard), engine.outbox, config.outbox_max as u64));
    }
    let channels = engines.first().map_or(&[][..], |config| &config.channels);
    for (at, channel) in channels.iter().enumerate() {
        let in_flight = report.shards.iter().filter_map(|shard| shard.engine.channels.get(at));
        let fullest = in_flight.map(|of| of.in_flight).max().unwrap_or(0);
        let limit = Limit::ChannelInFlight(channel.id);
        all.push((limit, fullest.into(), channel.in_flight_max.into()));
    }
    let connections_max = metrics.connections_max.value();
    if connections_max > 0 {
        all.push((Limit::Connections, metrics.connections.value(), connections_max));
    }
    if let Some(room) = report.log.and_then(|log| log.room) {
        let used = room.total_bytes.saturating_sub(room.free_bytes);
        all.push((Limit::Disk, used, room.total_bytes.saturating_sub(room.needed_bytes)));
    }
    all
}

/// The channels whose configuration contradicts some shard's log.
fn misfits(report: &Report) -> Vec<(u16, ChannelMismatch)> {
    let channels = report.shards.iter().flat_map(|shard| &shard.engine.channels);
    let found = channels.filter_map(|channel| Some((channel.id, channel.mismatch?)));
    let mut misfits: Vec<_> = found.collect();
    misfits.sort_by_key(|(number, _)| *number);
    misfits.dedup_by_key(|(number, _)| *number);
    misfits
}
