//! The worker's status for the admin API: its shards and its log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use storage::disk::Disk;
use storage::{LogStats, Space};
use tracing::{error, info, warn};

use super::Worker;
use super::checkpoint::LastCheckpoint;
use super::level::LevelReport;
use super::limits::{Limit, LimitEvent};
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

const REFRESH_INTERVAL_US: u64 = 200_000;

/// The worker's status for the admin API.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The time of the last refresh, in monotonic microseconds.
    pub at_us: u64,
    /// The status of each shard.
    pub shards: Vec<ShardReport>,
    /// A bitmask of the drained sites, which should not lead.
    pub drained: u64,
    /// Channels that get no new charges.
    pub drained_channels: Arc<Drains>,
    /// The time that decides which maintenance windows are active, in Unix milliseconds.
    pub wall_ms: u64,
    /// The newest restore, after which providers may know payments that the log has lost.
    pub window: Arc<RestoreWindow>,
    /// Since when operators could have finished some channel's restore, in Unix milliseconds.
    pub unfinished_since_ms: Option<u64>,
    /// The cluster's settings, or `None` before the worker's first report.
    pub settings: Option<Settings>,
    /// The time up to which `settings` has every committed change, in monotonic microseconds.
    pub settings_current_us: Option<u64>,
    /// The status of the format levels.
    pub levels: LevelReport,
    /// The deployment's mask for the IDs that it sends to providers, if all shards have it.
    pub namespace: Option<Namespace>,
    /// The sites' current leadership priorities.
    pub priorities: replica::Priorities,
    /// Each channel's load, indexed by channel ID - 1, or `None` if it has no limits.
    pub channel_loads: Vec<Option<ChannelLoad>>,
    /// Each channel's open circuit breakers, indexed by channel ID - 1.
    pub breakers: Vec<OpenBreakers>,
    /// The channels that payments or refunds have needed in about the last hour.
    pub used_channels: BTreeSet<u16>,
    /// The disk state and lag of this site and of the other members.
    pub sites: Vec<SiteHealth>,
    /// The log's statistics.
    pub log: Option<LogStats>,
}

impl Report {
    /// Returns a site's health.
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
        self.unfinished_since_ms = first.unfinished_since_ms();
        self.drained_channels = Arc::clone(first.drains());
        self.settings = first.settings(Owner::CLUSTER).cloned();
    }
}

/// The status of one shard at this site.
#[derive(Clone, Debug, Default)]
pub struct ShardReport {
    /// The shard ID.
    pub shard: u16,
    /// Whether this site leads the shard.
    pub leads: bool,
    /// Whether this site is a Raft candidate.
    pub candidate: bool,
    /// The leader's site ID, or 0 if no leader is known.
    pub leader: u16,
    /// The current Raft term.
    pub term: u64,
    /// The shard's members.
    pub members: replica::Members,
    /// A bitmask of the members that may lead.
    pub candidates: u64,
    /// While this site leads, a bitmask of the sites to which it would not hand the shard over.
    pub unfit_successors: u64,
    /// Whether the site is stopping while a request, such as a charge, awaits its provider's
    /// response.
    pub awaits_provider: bool,
    /// The active format level, which is the version of the log's records.
    pub level: u16,
    /// Highest committed index.
    pub committed: u64,
    /// Highest applied index.
    pub applied: u64,
    /// Counts of elections and leadership transfers.
    pub counters: replica::Counters,
    /// The engine's statistics.
    pub engine: crate::engine::Stats,
    /// The last checkpoint.
    pub checkpoint: LastCheckpoint,
    /// While this site leads, how many sites need blocks that the log no longer holds.
    pub beyond_log: u64,
    /// Whether this site's history lacks some of the shard's payments.
    pub incomplete: bool,
}

impl<D: Disk> Worker<D> {
    /// Reports shard 0's drains and settings before its responses are sent. An operator who has
    /// just undrained a channel must not find it drained in the status. Followers also report a
    /// change at once, because the next command is checked against it, often by a new leader.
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

    pub(super) fn refresh_report(&mut self, now: Now) {
        if now.mono_us < self.report_due_us {
            return;
        }
        self.report_due_us = now.mono_us + REFRESH_INTERVAL_US;
        let full = self.log.space() == Space::Reserve;
        self.shared.storage_full.store(full, Ordering::Relaxed);
        self.shared.metrics.disk_slow.set(self.reach.disk.is_slow().into());
        let Ok(mut report) = self.shared.report.lock() else { return };
        report.at_us = now.mono_us;
        report.log = Some(self.log.stats());
        if let Some(first) = self.shards.first() {
            report.set_cluster_state(&first.engine, now);
            let current = self.first_horizon.update(std::slice::from_ref(first), now);
            report.settings_current_us = current.map(|current| current.mono_us);
        }
        report.priorities = self.probes.priorities;
        report.sites = self.reach.sites(&self.shards, self.shared.cluster_view.site(), now);
        report.used_channels.clear();
        report.used_channels.extend(self.shards.iter().flat_map(|it| it.engine.used_channels()));
        report.levels.clone_from(self.levels.report());
        let mut namespaces = self.shards.iter().map(|shard| shard.engine.namespace());
        report.namespace =
            namespaces.next().filter(|first| first.is_set() && namespaces.all(|it| it == *first));
        for shard in &mut self.shards {
            for (channel, ended) in shard.engine.take_ended() {
                self.shared.metrics.count_outcomes(channel, ended);
            }
            for (channel, skipped) in shard.engine.take_skip_counts() {
                self.shared.metrics.count_skipped(channel, skipped);
            }
            for (channel, timeouts) in shard.engine.take_timeouts() {
                self.shared.metrics.channel(channel).inspect(|it| it.timeouts.add(timeouts));
            }
            for (channel, found) in shard.engine.take_found_by() {
                self.shared.metrics.count_found(channel, found);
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
            checkpoint:
                checkpoints.as_ref().map_or_else(LastCheckpoint::default, |all| all.last(at)),
            beyond_log: shard.count_beyond_log(),
            incomplete: shard.gap.is_some(),
        }));
        if self.shards.first().is_some_and(|shard| shard.parking.history.is_damaged()) {
            self.shared.metrics.history_damaged.set(1);
        }
        // Once any shard has this level, no earlier version can run on this site's log. So the
        // history, which all shards share, may use the new formats.
        if let Some(shard) = self.shards.iter().find(|it| it.engine.level().has_generations()) {
            shard.parking.history.allow_generations();
            if shard.engine.level().folds_history() {
                shard.parking.history.allow_folding();
            }
        }
        let incomplete = report.shards.iter().filter(|shard| shard.incomplete);
        self.shared.metrics.history_incomplete.set(incomplete.count() as u64);
        let mismatches = find_mismatches(&report);
        let mut used = limit_usage(&report, &self.settings.engines, &self.shared.metrics);
        drop(report);
        used.extend(self.traces_used(now));
        self.log_mismatches(mismatches);
        self.log_missing_keys(now);
        self.log_limits(used);
        self.log_removed_archives();
    }

    /// Returns the usage and the maximum of each card channel's trace numbers.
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
    fn log_missing_keys(&mut self, now: Now) {
        let missing = self.shards.iter_mut().flat_map(|shard| shard.engine.missing_keys(now));
        let known = std::mem::replace(&mut self.missing_keys, missing.collect());
        for channel in self.settings.engines.first().into_iter().flat_map(|it| &it.channels) {
            let Some(provider) = &channel.provider else { continue };
            let (name, keys) = (&channel.name, &provider.keys);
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
    fn log_removed_archives(&mut self) {
        let removed = self.log.stats().usage.map_or(0, |space| space.archives_removed);
        let more = removed - self.archives_removed;
        if more > 0 {
            warn!(more, "the disk is nearly full: deleted the {more} oldest log archives");
            self.archives_removed = removed;
        }
    }

    /// Logs which limits are near or reached, when that changes.
    fn log_limits(&mut self, all: Vec<(Limit, u64, u64)>) {
        let reached = all.iter().filter(|(limit, used, max)| limit.rejects() && used >= max);
        if let Some((limit, ..)) = reached.clone().next()
            && let Ok(mut last) = self.shared.metrics.limit_reached_last.lock()
        {
            *last = limit.describe();
        }
        self.shared.metrics.limits_reached.set(reached.count() as u64);
        for (limit, used, max) in all {
            let Some(change) = self.limits.check(limit, used, max) else { continue };
            let (rejects, (limit, shard, channel)) = (limit.rejects(), limit.labels());
            match change {
                LimitEvent::Near => {
                    warn!(%limit, shard, channel, used, max, "capacity limit nearly reached")
                }
                // Dropped events raise their own alarm, which does not page an operator.
                LimitEvent::Reached if !rejects => {
                    error!(%limit, shard, used, max, "capacity limit reached")
                }
                LimitEvent::Reached => {
                    let kind = AlarmKind::LimitReached;
                    self.shared.metrics.alarm(kind).add(1);
                    let sentence = Alarm::from(kind).row().sentence;
                    error!(?kind, %limit, shard, channel, used, max, "{sentence}");
                }
                LimitEvent::Cleared => {
                    info!(%limit, shard, channel, used, max, "below the capacity limit again")
                }
            }
        }
    }

    /// Logs which channels' configuration contradicts the log, when that changes.
    fn log_mismatches(&mut self, mismatches: Vec<(u16, ChannelMismatch)>) {
        if mismatches == self.channel_mismatches {
            return;
        }
        for (channel_id, mismatch) in
            mismatches.iter().filter(|found| !self.channel_mismatches.contains(found))
        {
            let name = self.shared.metrics.channel(*channel_id).map_or("", |channel| &channel.name);
            error!(channel = channel_id, "{}", mismatch.describe(*channel_id, name));
        }
        if mismatches.is_empty() {
            info!("channels: all configured channel IDs match the log again");
        }
        self.channel_mismatches = mismatches;
    }
}

/// Returns the usage and the maximum of each limit.
fn limit_usage(
    report: &Report,
    engines: &[EngineConfig],
    metrics: &Metrics,
) -> Vec<(Limit, u64, u64)> {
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
    if let Some(space) = report.log.and_then(|log| log.usage) {
        let used = space.total_bytes.saturating_sub(space.free_bytes);
        all.push((Limit::Disk, used, space.total_bytes.saturating_sub(space.needed_bytes)));
    }
    all
}

/// Returns the channels whose configuration contradicts some shard's log.
fn find_mismatches(report: &Report) -> Vec<(u16, ChannelMismatch)> {
    let channels = report.shards.iter().flat_map(|shard| &shard.engine.channels);
    let found = channels.filter_map(|channel| Some((channel.id, channel.mismatch?)));
    let mut mismatches: Vec<_> = found.collect();
    mismatches.sort_by_key(|(channel_id, _)| *channel_id);
    mismatches.dedup_by_key(|(channel_id, _)| *channel_id);
    mismatches
}
