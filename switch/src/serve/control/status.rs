//! The site's status and gauges, from the worker's last report.

use std::sync::atomic::Ordering;

use super::NodeControl;
use crate::admin::api::{
    AccountQuota, BooksStatus, BreakerList, ChannelStatus, DrainStatus, LevelStatus,
    LimitedMerchant, LoadStatus, LogStatus, MerchantLoad, RestoreStatus, RiskStatus, ShardStatus,
    Status, WindowStatus,
};
use crate::admin::cluster::ReadyFor;
use crate::clock;
use crate::engine::capacity::ChannelLoad;
use crate::inspect::{reach, sites};
use crate::messages;
use crate::metrics::books::BooksMetrics;
use crate::replica;
use crate::worker::Report;

fn resident_memory_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    Some(kib.trim().parse::<u64>().ok()? * 1024)
}

impl NodeControl {
    /// Returns the worker's last report and updates the gauges, which are refreshed only on a read.
    pub(super) fn report(&self) -> Report {
        let report = self.shared.report.lock().map(|report| report.clone()).unwrap_or_default();
        let metrics = self.metrics();
        for shard in &report.shards {
            let Some(gauges) = metrics.shard(shard.shard) else { continue };
            gauges.leader.set(shard.leads.into());
            gauges.term.set(shard.term);
            gauges.commit_index.set(shard.committed);
            gauges.applied_index.set(shard.applied);
            gauges.campaigns.set(shard.counters.campaigns);
            gauges.elections.set(shard.counters.elections);
            gauges.transfers.set(shard.counters.transfers);
            gauges.orders.set(shard.engine.orders - shard.engine.markers);
            gauges.in_memory.set(shard.engine.held);
            gauges.open.set(shard.engine.open);
            gauges.in_doubt.set(shard.engine.in_doubt);
            gauges.unpaid.set(shard.engine.unpaid);
            gauges.delayed.set(shard.engine.delayed);
            gauges.manual.set(shard.engine.manual);
            gauges.stuck_refunds.set(shard.engine.stuck_refunds);
            gauges.backlog.set(shard.engine.backlog);
            gauges.backlog_age_s.set(shard.engine.backlog_age_s);
            gauges.backlog_overdue.set(shard.engine.backlog_overdue);
            gauges.waiters.set(shard.engine.waiters);
            gauges.outbox.set(shard.engine.outbox);
            gauges.outbox_age_s.set(age_s(shard.engine.outbox_since_ms));
            gauges.events_unsubscribed.set(shard.engine.events_unsubscribed);
            gauges.events_given_up.set(shard.engine.events_given_up);
            let checkpoint = &shard.checkpoint;
            let age_us = match checkpoint.index {
                0 => 0,
                _ => clock::mono_us().saturating_sub(checkpoint.at_us),
            };
            gauges.beyond_log.set(shard.beyond_log);
            gauges.checkpoint_index.set(checkpoint.index);
            gauges.checkpoint_age_s.set(age_us / 1_000_000);
            gauges.checkpoint_ms.set(checkpoint.duration_us / 1000);
        }
        let routed = self.routes().channels;
        for id in 1.. {
            let Some(channel) = metrics.channel(id) else { break };
            let engines = report.shards.iter().flat_map(|shard| &shard.engine.channels);
            let engines = engines.filter(|c| c.id == id);
            channel.in_flight.set(engines.clone().map(|c| u64::from(c.in_flight)).sum());
            let is_routed = routed.contains(&id) && !self.has_no_accounts(id);
            let is_used = is_routed || engines.clone().any(|c| c.has_work);
            channel.unused.set((!is_used).into());
            channel.maintenance.set(report.is_in_maintenance(id).into());
            channel.id_conflict.set(engines.clone().any(|c| c.mismatch.is_some()).into());
            channel.blocking.set(engines.clone().any(|c| c.is_blocking).into());
            if let Ok(mut accounts) = channel.failing_accounts.lock() {
                let all = report.shards.iter().flat_map(|shard| &shard.engine.failing_accounts);
                let own = all.filter(|(at, ..)| *at == id);
                *accounts =
                    own.map(|(_, it, mch_id)| (it.to_string(), mch_id.to_string())).collect();
            }
        }
        if let Some(log) = &report.log {
            let segments =
                (log.segment + 1).saturating_sub(log.first_segment.max(1)) + log.disk.spares as u64;
            metrics.log_segments.set(segments);
            metrics.log_bytes.set(segments * self.segment_bytes);
            let usage = log.usage.unwrap_or_default();
            metrics.disk_free_bytes.set(usage.free_bytes);
            metrics.disk_free_bytes_min.set(usage.needed_bytes);
        }
        let seconds = |us: u64| us / 1_000_000;
        metrics.clock_offset_s.set(seconds(clock::host_ahead_us().unsigned_abs()));
        for site in self.cluster_view().others() {
            let ahead_ms = self.cluster_view().route(site).and_then(|route| route.clock_ahead_ms());
            if let Some(peer) = metrics.peer(site) {
                let is_member =
                    report.shards.iter().any(|shard| shard.members.contains(site.into()));
                peer.member.set(is_member.into());
                peer.clock_offset_s.set(ahead_ms.unwrap_or(0).unsigned_abs() / 1_000);
            }
        }
        metrics.non_member.set(self.is_non_member(&report).into());
        let members = report.shards.iter().map(|shard| shard.members);
        let without_vote = members.fold(0, |all, it| all | it.learners | it.learners_next);
        metrics.sites_without_vote.set(without_vote.count_ones().into());
        metrics.ready.set(self.why_not_ready(ReadyFor::Payments).is_none().into());
        metrics.restore_window_age_s.set(report.unfinished_since_ms.map_or(0, age_s));
        metrics.messages_dropped.set(messages::lost());
        metrics.disk_full.set(self.shared.storage_full.load(Ordering::Relaxed).into());
        if let Ok(mut sites) = metrics.sites.lock() {
            sites.clone_from(&report.sites);
        }
        metrics.inbox_batches.set(self.shared.exchange.waiting() as u64);
        metrics.resident_memory_bytes.set(resident_memory_bytes().unwrap_or(0));
        if let Ok(mut certificates) = metrics.certificates.lock() {
            *certificates = self.certificates.expiries(metrics.channels());
        }
        report
    }

    pub(super) fn site_status(&self) -> Status {
        let reason = self.why_not_ready(ReadyFor::Payments).unwrap_or_default();
        let metrics = self.metrics();
        let report = self.report();
        let shards = report.shards.iter().map(|shard| ShardStatus {
            shard: shard.shard,
            role: match (shard.leads, shard.candidate) {
                _ if !shard.members.contains(u64::from(self.site)) => "none",
                (true, _) => "leader",
                (false, true) => "candidate",
                (false, false) if shard.members.is_voter(u64::from(self.site)) => "follower",
                (false, false) => "learner",
            }
            .into(),
            leader: shard.leader,
            voters: site_ids(shard.members.voters),
            learners: site_ids(shard.members.learners | shard.members.learners_next),
            unfit_successors: site_ids(if shard.leads { shard.unfit_successors } else { 0 }),
            joint: shard.members.is_joint(),
            level: shard.level,
            term: shard.term,
            commit: shard.committed,
            applied: shard.applied,
            checkpoint: shard.checkpoint.index,
            orders: shard.engine.orders,
            open: shard.engine.open,
            in_doubt: shard.engine.in_doubt,
            unpaid: shard.engine.unpaid,
            delayed: shard.engine.delayed,
            manual: shard.engine.manual,
            events: shard.engine.outbox,
            events_age_s: age_s(shard.engine.outbox_since_ms),
            events_given_up: shard.engine.events_given_up,
        });
        let routed = self.routes().channels;
        let channels = (1..).map_while(|id| metrics.channel(id).map(|c| (id, c)));
        let channels = channels.map(|(id, channel)| ChannelStatus {
            number: id,
            name: channel.name.clone(),
            account_set: self
                .account_sets
                .get(usize::from(id) - 1)
                .filter(|it| it.contains(':'))
                .cloned(),
            up: channel.up.value() == 1,
            unrouted: !routed.contains(&id),
            failing_percent: channel.failing_percent() as u8,
            breakers: report
                .breakers
                .get(usize::from(id) - 1)
                .map(|it| BreakerList::new(self.site, it)),
            tls_binding: Some(channel.tls_binding.value())
                .filter(|binding| *binding != 0)
                .map(|binding| format!("{binding:016x}")),
            in_flight: channel.in_flight.value(),
            sent: channel.sent.value(),
            responses: channel.responses.value(),
            no_response: channel.lost.value() + channel.timeouts.value(),
            recently_used: report.used_channels.contains(&id),
            key_notes: channel.provider.keys().map(|it| it.notes.clone()).unwrap_or_default(),
            accounts_out: channel.provider.accounts_out().into_keys().collect(),
            undecryptable_accounts: channel.provider.undecryptable_accounts(),
            rejected_app_secrets: channel.provider.rejected_secrets(),
            drained: drain_status(&report, id),
            maintenance: maintenance(&report, id).collect(),
            in_maintenance: report.is_in_maintenance(id),
            load: report
                .channel_loads
                .get(usize::from(id) - 1)
                .and_then(Option::as_ref)
                .map(load_status),
            misfit: report
                .shards
                .iter()
                .flat_map(|shard| &shard.engine.channels)
                .filter(|of| of.id == id)
                .find_map(|of| of.mismatch)
                .map(|mismatch| mismatch.describe(id, &channel.name))
                .unwrap_or_default(),
        });
        let status = Status {
            site: self.site,
            cluster: format!("{:016x}", self.cluster),
            kek_check: self.keys.check_value(),
            version: env!("CARGO_PKG_VERSION").into(),
            uptime_s: self.started.elapsed().as_secs(),
            sample_age_ms: clock::mono_us().saturating_sub(report.at_us).div_ceil(1000),
            ready: reason.is_empty(),
            reason,
            alarms: Vec::new(),
            limited_merchants: limited_merchants(&report),
            messages_lost: messages::lost(),
            http_shed: self.http_metrics.get().map_or(0, |http| http.shed()),
            drained: site_ids(report.drained),
            sites: sites::status(self.cluster_view(), &report, self.witnesses),
            reach: reach::status(&self.cluster_view().reach(), &report, metrics, self.witnesses),
            shards: shards.collect(),
            channels: channels.collect(),
            unserved: Vec::new(),
            routes: self.routes().status,
            tokens_digest: self.tokens_digest.lock().ok().and_then(|it| it.clone()),
            passkeys_digest: self.passkeys_digest.clone(),
            certificates: self.certificates.status(metrics.channels()),
            log: LogStatus {
                backend: report
                    .log
                    .map(|log| format!("{:?}", log.disk.backend))
                    .unwrap_or_default(),
                dir: self.log_dir.display().to_string(),
                segments: metrics.log_segments.value(),
                bytes: metrics.log_bytes.value(),
                disk_free_bytes: metrics.disk_free_bytes.value(),
                disk_full: metrics.disk_full.value() == 1,
                disk_slow: metrics.disk_slow.value() == 1,
                fsync_us_p50: metrics.fsync.quantile(0.5),
                fsync_us_p99: metrics.fsync.quantile(0.99),
            },
            books: self.books.as_ref().map(|_| books_status(&metrics.books)),
            risk: self.books.as_ref().map(|_| RiskStatus {
                digest: metrics.risk.digest.value(),
                differs_at: Vec::new(),
            }),
            namespace: report.namespace.map(|it| it.to_string()),
            restore: restore_status(&report, &self.billed_channels),
            level: LevelStatus {
                in_force: report.levels.in_force.number(),
                possible: report.levels.possible.number(),
                rises_in_s: report.levels.rises_in_s,
                text: report.levels.to_string(),
                held_up_by: report.levels.held_up_by,
            },
            connections: metrics.connections.value(),
            in_flight: metrics.in_flight.value(),
        };
        Status { unserved: self.routes().unserved(&status), ..status }
    }
}

fn drain_status(report: &Report, channel: u16) -> Option<DrainStatus> {
    let Some(drain) = report.drained_channels.of(channel) else {
        return maintenance(report, channel).find(|it| it.since_ms <= report.wall_ms);
    };
    Some(DrainStatus {
        operator: drain.operator.to_string(),
        since_ms: drain.since_ms,
        until_ms: None,
    })
}

fn maintenance(report: &Report, channel: u16) -> impl Iterator<Item = DrainStatus> {
    let windows = report.drained_channels.maintenance.of(channel, report.wall_ms);
    windows.map(|((since_ms, until_ms), operator)| DrainStatus {
        operator: operator.to_string(),
        since_ms,
        until_ms: Some(until_ms),
    })
}

fn limited_merchants(report: &Report) -> Vec<LimitedMerchant> {
    let now_ms = clock::now().wall_us / 1000;
    let hits = report.shards.iter().flat_map(|shard| shard.engine.limit_hits).flatten();
    let recent = hits.filter(|hit| hit.is_recent(now_ms)).map(|hit| LimitedMerchant {
        mch: hit.mch_id.to_string(),
        limit: hit.limit.to_owned(),
        at_ms: hit.at_ms,
    });
    recent.collect()
}

fn load_status(load: &ChannelLoad) -> LoadStatus {
    let quotas = load.quotas.iter().map(|(account, per_second)| AccountQuota {
        account: account.to_string(),
        per_second: *per_second,
    });
    let merchants = load.merchants.iter().map(|&(mch, requested, admitted)| MerchantLoad {
        mch: mch.to_string(),
        requested,
        admitted,
    });
    LoadStatus {
        limit: load.bottleneck.name().to_owned(),
        provider_per_second: load.provider_rate.map(|it| it.per_second),
        provider_queues: load.provider_rate.is_some_and(|it| it.is_tight),
        percent: load.percent,
        full: load.is_full,
        quotas: quotas.collect(),
        suspended_quotas: load.suspended_quotas.iter().map(ToString::to_string).collect(),
        merchants: merchants.collect(),
    }
}

fn restore_status(Report { window, .. }: &Report, billed: &[u16]) -> Option<RestoreStatus> {
    let windows = window.channels().map(|(channel, imported)| WindowStatus {
        channel,
        imported,
        has_bills: billed.contains(&channel),
    });
    Some(RestoreStatus {
        since_ms: window.since_ms()?,
        held: window.is_held(),
        lost: window.lost_count() as u64,
        windows: windows.collect(),
    })
}

fn books_status(books: &BooksMetrics) -> BooksStatus {
    let (problem, as_of) = (books.stopped(), Some(books.as_of_ms.value()).filter(|ms| *ms > 0));
    let states = [
        ("stopped", problem.is_some()),
        ("short_of_disk", books.short_of_disk.value() > 0),
        ("filling", books.filling.value() > 0),
        ("behind", books.is_behind()),
        ("starting", as_of.is_none()),
    ];
    BooksStatus {
        state: states.iter().find(|(_, holds)| *holds).map_or("current", |it| it.0).to_owned(),
        as_of,
        lag_ms: books.lag_ms(),
        filling: books.filling.value(),
        lines: books.records.value(),
        problem: problem.unwrap_or_default(),
    }
}

/// Returns the seconds elapsed since a Unix time, or 0 if `since_ms` is 0.
fn age_s(since_ms: u64) -> u64 {
    match since_ms {
        0 => 0,
        _ => (clock::now().wall_us / 1000).saturating_sub(since_ms) / 1000,
    }
}

fn site_ids(set: u64) -> Vec<u16> {
    replica::sites(set).map(|site| site as u16).collect()
}
