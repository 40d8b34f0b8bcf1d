//! Renders the metrics in Prometheus's text format (version 0.0.4).

use super::bills::BillMetrics;
use super::reach::LinkFault;
use super::risk::RiskMetrics;
use super::{
    CertificateExpiry, ChannelMetrics, Counter, FOUND_BY, Gauge, Histogram, Metrics, OUTCOMES, Op,
    PeerMetrics, ShardMetrics,
};
use crate::engine::capacity::Bottleneck;
use crate::engine::output::AlarmKind;
use crate::engine::routing::SkipReason;
use crate::risk::{Mode, Rule};
use protocol::code::{Code, OrderState, RefundState};
use std::fmt::Write;
use std::path::Path;
use std::time::Instant;

/// Upper bounds of times: 16 us to 67 s, two per octave. Each is an edge of
/// [`Histogram`]'s buckets, so that the counts are exact.
const TIME_BOUNDS: [u64; 46] = bounds::<46>(4);
/// Upper bounds of sizes: 1, 2, 4 ... 2^26.
const SIZE_BOUNDS: [u64; 27] = {
    let mut bounds = [0; 27];
    let mut at = 0;
    while at < 27 {
        bounds[at] = 1 << at;
        at += 1;
    }
    bounds
};

const fn bounds<const N: usize>(first_bits: u32) -> [u64; N] {
    let mut bounds = [0; N];
    let mut at = 0;
    while at < N {
        let power = 1 << (first_bits + at as u32 / 2);
        bounds[at] = if at % 2 == 0 { power } else { power + power / 2 };
        at += 1;
    }
    bounds
}

const ALARMS: [(AlarmKind, &str); 9] = [
    (AlarmKind::InDoubtTooLong, "in_doubt_too_long"),
    (AlarmKind::Manual, "manual"),
    (AlarmKind::Integrity, "integrity"),
    (AlarmKind::OrphanSuccess, "orphan_success"),
    (AlarmKind::Conflict, "conflict"),
    (AlarmKind::Unverified, "unverified"),
    (AlarmKind::EventsGivenUp, "events_given_up"),
    (AlarmKind::LimitReached, "limit_reached"),
    (AlarmKind::InvariantViolated, "invariant_violated"),
];

struct Page<'a> {
    out: &'a mut String,
    site: u16,
}

// Writing to a String cannot fail: the results are dropped on purpose.
impl Page<'_> {
    fn head(&mut self, name: &str, kind: &str, help: &str) {
        let _ =
            writeln!(self.out, "# HELP payswitch_{name} {help}\n# TYPE payswitch_{name} {kind}");
    }

    /// `labels` is empty or starts with a comma; its values are escaped.
    fn sample(&mut self, name: &str, labels: &str, value: impl std::fmt::Display) {
        let site = self.site;
        let _ = writeln!(self.out, "payswitch_{name}{{site=\"{site}\"{labels}}} {value}");
    }

    fn counter(&mut self, name: &str, help: &str, counter: &Counter) {
        self.head(name, "counter", help);
        self.sample(name, "", counter.value());
    }

    fn gauge(&mut self, name: &str, help: &str, gauge: &Gauge) {
        self.head(name, "gauge", help);
        self.sample(name, "", gauge.value());
    }

    fn family<'c>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        counters: impl Iterator<Item = (&'static str, &'c Counter)>,
    ) {
        self.head(name, "counter", help);
        for (value, counter) in counters {
            self.sample(name, &format!(",{label}=\"{value}\""), counter.value());
        }
    }

    /// `unit` divides recorded values: 10^6 turns microseconds into seconds.
    fn histogram(&mut self, name: &str, help: &str, unit: f64, bounds: &[u64], from: &Histogram) {
        self.head(name, "histogram", help);
        let (site, out) = (self.site, &mut *self.out);
        let (count, sum) = from.read(bounds, |bound, below| {
            let le = bound as f64 / unit;
            let _ = writeln!(out, "payswitch_{name}_bucket{{site=\"{site}\",le=\"{le}\"}} {below}");
        });
        let sum = sum / unit;
        let _ = writeln!(out, "payswitch_{name}_bucket{{site=\"{site}\",le=\"+Inf\"}} {count}");
        let _ = writeln!(out, "payswitch_{name}_sum{{site=\"{site}\"}} {sum}");
        let _ = writeln!(out, "payswitch_{name}_count{{site=\"{site}\"}} {count}");
    }

    fn risk(&mut self, risk: &RiskMetrics) {
        self.head("risk_findings_total", "counter", "Times that a risk rule flagged a merchant.");
        for rule in Rule::ALL {
            for mode in [Mode::Observe, Mode::Alarm, Mode::Freeze] {
                let labels = format!(",rule=\"{}\",mode=\"{}\"", rule.name(), mode.name());
                self.sample("risk_findings_total", &labels, risk.findings(rule, mode));
            }
        }
        self.gauge("risk_frozen_merchants", "Merchants that a risk rule has frozen.", &risk.frozen);
        let help = "Devices evicted early from risk tracking because its table was full.";
        self.counter("risk_devices_evicted_total", help, &risk.devices_evicted);
    }

    fn time(&mut self, name: &str, help: &str, from: &Histogram) {
        self.histogram(name, help, 1e6, &TIME_BOUNDS, from);
    }

    fn size(&mut self, name: &str, help: &str, from: &Histogram) {
        self.histogram(name, help, 1.0, &SIZE_BOUNDS, from);
    }
}

impl Metrics {
    /// Appends all metrics as Prometheus text.
    pub fn render(&self, out: &mut String) {
        let mut page = Page { out, site: self.site };
        self.operations(&mut page);
        self.queues(&mut page);
        self.cpu_times(&mut page);
        self.certificate_expiry(&mut page);
        self.webhooks(&mut page);
        self.log(&mut page);
        self.site_health(&mut page);
        self.books_metrics(&mut page);
        self.stages(&mut page);
        self.shard_gauges(&mut page);
        self.channel_links(&mut page);
        self.rejected_callbacks(&mut page);
        self.rejected_secrets(&mut page);
        self.paid_offers(&mut page);
        self.peer_links(&mut page);
    }

    fn operations(&self, page: &mut Page<'_>) {
        let by_op = |table: &'_ super::Table<{ Op::ALL.len() }>| {
            Op::ALL.map(|op| (op.name(), table.of(op).value()))
        };
        page.head("requests_total", "counter", "Requests received.");
        for (op, n) in by_op(&self.requests) {
            page.sample("requests_total", &format!(",op=\"{op}\""), n);
        }
        page.head("replies_total", "counter", "Responses sent.");
        for (op, n) in by_op(&self.replies) {
            page.sample("replies_total", &format!(",op=\"{op}\""), n);
        }
        let rejections = Code::ALL.iter().filter(|code| **code != Code::Ok);
        let rejections = rejections.map(|code| (code.name(), self.rejections.of(*code)));
        page.family("refusals_total", "Error responses, by code.", "code", rejections);
        let orders = OrderState::ALL.iter().map(|s| (s.name(), self.outcomes.order(*s)));
        page.family("order_states_total", "Payment states sent to gateways.", "state", orders);
        let refunds = RefundState::ALL.iter().map(|s| (s.name(), self.outcomes.refund(*s)));
        page.family("refund_states_total", "Refund states sent to gateways.", "state", refunds);
        let alarms = ALARMS.iter().map(|(kind, name)| (*name, self.alarm(*kind)));
        page.family("alarms_total", "Alarms raised, by kind.", "kind", alarms);
        page.counter("replayed_total", "Retries that got the stored result.", &self.replayed);
        let help = "Card payments whose token looks like a card number.";
        page.counter("card_like_tokens_total", help, &self.card_like_tokens);
        let help = "Merchants whose keys, webhook or Alipay tokens cannot be decrypted.";
        page.gauge("merchants_locked_out", help, &self.merchants_locked_out);
        page.counter("events_total", "Events sent to subscribers.", &self.events);
    }

    fn cpu_times(&self, page: &mut Page<'_>) {
        let Ok(mut times) = self.cpu.lock() else { return };
        times.update(Path::new("/proc/self"));
        page.head("cpu_seconds_total", "counter", "User and system CPU time, by kind of work.");
        for (work, seconds) in times.seconds() {
            page.sample("cpu_seconds_total", &format!(",work=\"{work}\""), seconds);
        }
    }

    fn certificate_expiry(&self, page: &mut Page<'_>) {
        let Ok(certificates) = self.certificates.lock() else { return };
        let mut family = |name: &str, help: &str, end: fn(&CertificateExpiry) -> Option<i64>| {
            page.head(name, "gauge", help);
            for of in certificates.iter() {
                if let Some(end) = end(of) {
                    page.sample(name, &format!(",shown_to=\"{}\"", of.shown_to), end);
                }
            }
        };
        let help = "Expiry of this site's certificate, as Unix time.";
        family("certificate_end_timestamp_seconds", help, |of| of.certificate);
        let help = "Earliest expiry of a trusted CA, as Unix time.";
        family("authority_end_timestamp_seconds", help, |of| of.ca);
    }

    fn webhooks(&self, page: &mut Page<'_>) {
        let now = Instant::now();
        page.head("webhook_stalled", "gauge", "1 if all deliveries to the webhook are failing.");
        for name in self.stalls.webhooks(now) {
            page.sample("webhook_stalled", &format!(",webhook=\"{}\"", escape(&name)), 1);
        }
        page.head("events_without_webhook", "gauge", "1 if queued events have no webhook.");
        page.sample("events_without_webhook", "", u8::from(self.stalls.uncovered(now)));
    }

    fn books_metrics(&self, page: &mut Page<'_>) {
        let books = &self.books;
        page.head(
            "books_stopped",
            "gauge",
            "1 if an error has stopped the books (reporting data).",
        );
        page.sample("books_stopped", "", u8::from(books.stopped().is_some()));
        let help = "1 if the books are paused because disk space is low.";
        page.gauge("books_short_of_disk", help, &books.short_of_disk);
        page.gauge(
            "books_lost",
            "1 if the books have payments that the log has lost.",
            &books.lost,
        );
        page.gauge(
            "books_filling_shards",
            "Shards whose books are being backfilled.",
            &books.filling,
        );
        page.head("books_lag_seconds", "gauge", "How far the books lag behind payments.");
        page.sample("books_lag_seconds", "", books.lag_ms() as f64 / 1e3);
        page.counter("books_lines_total", "Records written to the books.", &books.records);
        let help = "Batches that the books had to reread from the log after falling behind.";
        page.counter("books_dropped_total", help, &books.dropped);
        let help = "Time from logging a record until reports include it.";
        page.time("books_delay_seconds", help, &books.delay);
        page.risk(&self.risk);
    }

    fn queues(&self, page: &mut Page<'_>) {
        page.gauge("ready", "1 if the site accepts new payments.", &self.ready);
        let help = "1 if this site has not been added to the cluster yet, or was removed.";
        page.gauge("non_member", help, &self.non_member);
        let help = "Members that copy the log but lack a vote in at least one shard.";
        page.gauge("sites_without_vote", help, &self.sites_without_vote);
        let help = "Age of an unfinished restore, or 0 if there is none.";
        page.gauge("restore_window_age_seconds", help, &self.restore_window_age_s);
        let help = "Charges that a restore has lost, and that no merchant was told about.";
        page.gauge("unclaimed_charges", help, &self.unclaimed_charges);
        page.gauge("connections", "Open gateway connections.", &self.connections);
        page.gauge("connections_max", "Limit on gateway connections.", &self.connections_max);
        page.gauge("handshakes", "Gateway handshakes in progress.", &self.handshakes);
        let help = "Invalid replication packets received from other sites.";
        page.counter("replica_packets_refused_total", help, &self.packets_rejected);
        let name = "messages_dropped_total";
        page.head(
            name,
            "counter",
            "Log messages dropped because their reader was slow or the disk was full.",
        );
        page.sample(name, "", self.messages_dropped.value());
        let help = "Gateway connections rejected.";
        page.counter("connections_refused_total", help, &self.connections_rejected);
        let help = "Throttle signals sent to gateways; ten per second during overload.";
        page.counter("throttles_total", help, &self.throttles);
        let results = [("done", &self.tls_reloads), ("refused", &self.tls_reloads_rejected)];
        let help = "Reloads of certificates and keys, by result.";
        page.family("tls_reloads_total", help, "result", results.into_iter());
        let help =
            "Offset between the host clock and the site's clock, which follows it gradually.";
        page.gauge("clock_offset_seconds", help, &self.clock_offset_s);
        page.gauge("limits_reached", "Capacity limits currently reached.", &self.limits_reached);
        page.gauge("cores_awake", "1 if idle CPU cores are kept awake.", &self.cores_awake);
        page.gauge("in_flight", "Gateway requests awaiting a response.", &self.in_flight);
        let help = "Requests queued for the worker thread or a log write.";
        page.gauge("waiting", help, &self.waiting);
        let help = "Limit on queued requests, above which new ones are rejected.";
        page.gauge("waiting_max", help, &self.waiting_max);
        page.gauge("inbox_batches", "Batches queued for the worker thread.", &self.inbox_batches);
        page.gauge("resident_memory_bytes", "Resident memory.", &self.resident_memory_bytes);
    }

    fn log(&self, page: &mut Page<'_>) {
        page.counter("log_records_total", "Log records synced to disk.", &self.records);
        page.counter("log_batches_total", "Log batches synced to disk.", &self.batches);
        let help = "Bytes written to the log.";
        page.counter("log_written_bytes_total", help, &self.log_written_bytes);
        page.counter("checkpoints_total", "Checkpoints synced to disk.", &self.checkpoints);
        let help = "Seconds since checkpointing was last idle. Grows while it fails or lags.";
        page.gauge("checkpoint_busy_seconds", help, &self.checkpoint_busy_s);
        let help = "Checkpoints that failed because of a full disk or a write error.";
        page.counter("checkpoint_failures_total", help, &self.checkpoint_failures);
        let help = "Corrupt or unreadable checkpoint files in quarantine.";
        page.gauge("checkpoints_damaged", help, &self.checkpoints_damaged);
        let help = "Time since any site's last full backup, or else since the log was created.";
        page.gauge("backup_age_seconds", help, &self.backup_age_s);
        let help = "How far the newest continuous backup of any site is behind; 0 without one.";
        page.gauge("backup_lag_seconds", help, &self.backup_lag_s);
        let help = "1 if the off-site storage has lost backups of this site.";
        page.gauge("backup_lost", help, &self.backup_lost);
        let help = "Lookups of final payments in the on-disk history.";
        page.counter("history_reads_total", help, &self.history_reads);
        let help = "History lookups that failed.";
        page.counter("history_failures_total", help, &self.history_failures);
        let help = "History compactions that failed: full disk, write error or corruption.";
        page.counter("history_merge_failures_total", help, &self.history_merge_failures);
        let help = "Full scans of the history that found no corruption.";
        page.counter("history_scrubs_total", help, &self.history_scrubs);
        let help = "Memory used by the history's lookup filters and indexes.";
        page.gauge("history_filter_bytes", help, &self.history_filter_bytes);
        let help = "Order IDs not in a memory filter. Above 0, each new payment reads the disk.";
        page.gauge("history_cold_keys", help, &self.history_cold_keys);
        let help = "Keys that pending history compactions still have to write.";
        page.gauge("history_merge_backlog_keys", help, &self.history_merge_backlog_keys);
        let help = "Finished periods (epochs) of the history that await compaction.";
        page.gauge("history_unsealed_epochs", help, &self.history_unsealed_epochs);
        let help = "History table files that the site must open at startup.";
        page.gauge("history_tables", help, &self.history_tables);
        page.gauge("history_damaged", "1 if the history is corrupt.", &self.history_damaged);
        let help = "Shards whose past payments must still be copied from other sites.";
        page.gauge("history_incomplete_shards", help, &self.history_incomplete);
        let BillMetrics { differing, overdue } = &self.bills;
        for (name, help, days) in [
            ("bills_differing_days", "Bills with differences that nobody has accepted.", differing),
            ("bills_overdue_days", "Bills not reconciled within 24 hours.", overdue),
        ] {
            page.head(name, "gauge", help);
            page.sample(name, "", days.value().count);
        }
        let help = "Snapshots sent to sites that were too far behind to catch up from the log.";
        page.counter("snapshots_sent_total", help, &self.snapshots_sent);
        let help = "Snapshots received from other sites and installed.";
        page.counter("snapshots_installed_total", help, &self.snapshots_installed);
        let help = "Snapshot transfers between sites that failed. They are retried.";
        page.counter("snapshot_failures_total", help, &self.snapshot_failures);
        page.gauge("log_bytes", "Total size of the log's segment files.", &self.log_bytes);
        page.gauge("log_segments", "Segment files of the log.", &self.log_segments);
        let help = "Free space on the log's file system.";
        page.gauge("disk_free_bytes", help, &self.disk_free_bytes);
        let help = "Free space below which new payments are rejected.";
        page.gauge("disk_free_bytes_min", help, &self.disk_free_bytes_min);
        let help = "1 if disk space is too low to accept new payments.";
        page.gauge("disk_full", help, &self.disk_full);
        page.gauge("disk_slow", "1 if log writes repeatedly take over 250 ms.", &self.disk_slow);
    }

    /// `peer` includes this site, so that one rule covers what it and the others report.
    fn site_health(&self, page: &mut Page<'_>) {
        let Ok(sites) = self.sites.lock() else { return };
        let label = |site: u8| format!(",peer=\"{site}\"");
        page.head("disk_hung", "gauge", "1 if a log write at the peer has taken over 5 s.");
        for it in sites.iter() {
            page.sample("disk_hung", &label(it.site), u8::from(it.disk_hung));
        }
        let name = "replication_lag_seconds";
        page.head(name, "gauge", "Age of the oldest committed change that the peer lacks.");
        for (site, lag_s) in sites.iter().filter_map(|it| Some((it.site, it.lag_s?))) {
            page.sample(name, &label(site), lag_s);
        }
    }

    fn stages(&self, page: &mut Page<'_>) {
        let help = "Time from receiving a request until the worker thread starts on it.";
        page.time("queue_delay_seconds", help, &self.queue_delay);
        let help = "Time to commit a new payment to the log. Samples 1 payment in 16.";
        page.time("begin_durable_seconds", help, &self.begin_durable);
        let help = "Time from sending a request to a provider until its response.";
        page.time("channel_round_trip_seconds", help, &self.channel_round_trip);
        let help = "Time to commit a payment's result to the log. Samples 1 payment in 16.";
        page.time("end_durable_seconds", help, &self.end_durable);
        let help = "Latency of payment requests that wait for the result, provider included.";
        page.time("total_seconds", help, &self.total);
        page.time("fsync_seconds", "Time to write and sync one log batch.", &self.fsync);
        let help = "Time that the worker thread spends on one step of a checkpoint.";
        page.time("checkpoint_slice_seconds", help, &self.checkpoint_slice);
        page.size("batch_records", "Records per log batch.", &self.batch_records);
        page.size("batch_bytes", "Bytes per log batch.", &self.batch_bytes);
    }

    fn shard_gauges(&self, page: &mut Page<'_>) {
        type Field = fn(&ShardMetrics) -> &Gauge;
        let fields: [(&str, &str, Field); 29] = [
            ("shard_leader", "1 if this site leads the shard.", |s| &s.leader),
            ("shard_term", "Raft term.", |s| &s.term),
            ("shard_commit_index", "Last committed Raft index.", |s| &s.commit_index),
            ("shard_applied_index", "Last applied Raft index.", |s| &s.applied_index),
            ("shard_campaigns", "Leader elections that this site started.", |s| &s.campaigns),
            ("shard_elections", "Leader elections that this site won.", |s| &s.elections),
            ("shard_transfers", "Leadership transfers that this site started.", |s| &s.transfers),
            ("orders", "Payments recorded in the shard.", |s| &s.orders),
            ("orders_in_memory", "Payments in memory, plus 1 per 300 tag bytes.", |s| &s.in_memory),
            ("orders_max", "Limit on payments in memory.", |s| &s.orders_max),
            ("orders_open", "Payments without a final state.", |s| &s.open),
            ("orders_in_doubt", "Payments and refunds with no result yet.", |s| &s.in_doubt),
            ("orders_unpaid", "Orders in doubt that await a payer or a delay.", |s| &s.unpaid),
            ("orders_delayed", "Unpaid orders whose delayed charge waits.", |s| &s.delayed),
            ("orders_manual", "Payments and refunds needing a manual decision.", |s| &s.manual),
            ("refunds_stuck", "Refunds blocked at the provider.", |s| &s.stuck_refunds),
            ("backlog", "Polls, closes, refunds and shares awaiting their turn.", |s| &s.backlog),
            ("backlog_age_seconds", "Longest wait in the backlog.", |s| &s.backlog_age_s),
            ("backlog_overdue", "Channels whose backlog is too old.", |s| &s.backlog_overdue),
            ("waiters", "Requests waiting for a payment or refund result.", |s| &s.waiters),
            ("outbox_events", "Undelivered events.", |s| &s.outbox),
            ("outbox_events_max", "Limit on undelivered events.", |s| &s.outbox_max),
            ("outbox_age_seconds", "Age of the oldest undelivered event.", |s| &s.outbox_age_s),
            ("events_unsubscribed", "Events without a subscriber.", |s| &s.events_unsubscribed),
            ("events_given_up", "Undelivered events no longer retried.", |s| &s.events_given_up),
            ("checkpoint_index", "Raft index of the last checkpoint.", |s| &s.checkpoint_index),
            ("checkpoint_age_seconds", "Age of the last checkpoint.", |s| &s.checkpoint_age_s),
            ("shard_beyond_log", "Lagging sites that need a snapshot.", |s| &s.beyond_log),
            ("checkpoint_milliseconds", "Duration of the last checkpoint.", |s| &s.checkpoint_ms),
        ];
        for (name, help, field) in fields {
            page.head(name, "gauge", help);
            for (shard, metrics) in self.shards.iter().enumerate() {
                page.sample(name, &format!(",shard=\"{shard}\""), field(metrics).value());
            }
        }
    }

    fn rejected_secrets(&self, page: &mut Page<'_>) {
        let name = "channel_app_secrets_rejected";
        page.head(name, "gauge", "Accounts whose AppSecret WeChat rejects.");
        for channel in &self.channels {
            let label = format!(",channel=\"{}\"", escape(&channel.name));
            page.sample(name, &label, channel.provider.rejected_secrets().len() as u64);
        }
    }

    fn rejected_callbacks(&self, page: &mut Page<'_>) {
        let name = "notices_refused_total";
        page.head(name, "counter", "Provider callbacks that failed verification.");
        for channel in &self.channels {
            let counts = channel.provider.callbacks_rejected();
            for ((_, cause), n) in crate::channel::Unverified::NAMES.iter().zip(counts) {
                let labels = format!(",channel=\"{}\",cause=\"{cause}\"", escape(&channel.name));
                page.sample(name, &labels, n);
            }
        }
    }

    fn paid_offers(&self, page: &mut Page<'_>) {
        let name = "channel_paid_offers_total";
        page.head(name, "counter", "Paid orders, by what reported the payment first.");
        for channel in &self.channels {
            for (by, n) in FOUND_BY.iter().zip(channel.found_by.values()) {
                let labels = format!(",channel=\"{}\",found_by=\"{by}\"", escape(&channel.name));
                page.sample(name, &labels, n);
            }
        }
    }

    fn channel_links(&self, page: &mut Page<'_>) {
        type Field = fn(&ChannelMetrics) -> u64;
        let fields: [(&str, &str, &str, Field); 25] = [
            (
                "channel_load_percent",
                "gauge",
                "Usage of the channel's closest capacity limit.",
                |c| c.load_percent.value(),
            ),
            (
                "channel_full",
                "gauge",
                "1 if the channel has lacked capacity in the last 10 s.",
                |c| c.full.value(),
            ),
            ("channel_up", "gauge", "1 if the channel can take requests.", |c| c.up.value()),
            ("channel_failing", "gauge", "1 if many requests fail or get no response.", |c| {
                (c.failing_percent() > 0).into()
            }),
            (
                "channel_unused",
                "gauge",
                "1 if no route, open payment or refund uses the channel, or it has no account.",
                |c| c.unused.value(),
            ),
            ("channel_maintenance", "gauge", "1 during a maintenance window.", |c| {
                c.maintenance.value()
            }),
            ("channel_blocking", "gauge", "1 if its restore window blocks payments.", |c| {
                c.blocking.value()
            }),
            (
                "channel_former_accounts_failing",
                "gauge",
                "Former accounts that block payments.",
                |c| c.failing_accounts.lock().map_or(0, |all| all.len() as u64),
            ),
            ("channel_misfit", "gauge", "1 if the channel's ID conflicts with stored data.", |c| {
                c.id_conflict.value()
            }),
            ("channel_unknown_codes_total", "counter", "Responses with an unknown code.", |c| {
                c.provider.unknown_codes.value()
            }),
            ("channel_in_flight", "gauge", "Requests awaiting the provider's response.", |c| {
                c.in_flight.value()
            }),
            (
                "channel_in_flight_max",
                "gauge",
                "Limit on requests in flight to the provider.",
                |c| c.in_flight_max.value(),
            ),
            ("channel_sent_total", "counter", "Requests sent to the provider.", |c| c.sent.value()),
            ("channel_answered_total", "counter", "Responses received from the provider.", |c| {
                c.responses.value()
            }),
            ("channel_timeouts_total", "counter", "Provider requests that timed out.", |c| {
                c.timeouts.value()
            }),
            (
                "channel_found_by_poll_total",
                "counter",
                "Paid orders that a poll found before any callback arrived.",
                |c| {
                    let [_callback, poll, refresh] = c.found_by.values();
                    poll + refresh
                },
            ),
            (
                "channel_expects_callbacks",
                "gauge",
                "1 if paid orders should cause callbacks.",
                |c| c.expects_callbacks.value(),
            ),
            (
                "channel_lost_total",
                "counter",
                "Requests whose connection closed before the response.",
                |c| c.lost.value(),
            ),
            (
                "channel_not_sent_total",
                "counter",
                "Requests, except queries, that could not be sent to the provider.",
                |c| c.not_sent.value(),
            ),
            (
                "channel_account_missing",
                "gauge",
                "1 if a provider account in use has no keys, or rejected keys stop most traffic.",
                |c| c.account_missing.value(),
            ),
            (
                "channel_accounts_out",
                "gauge",
                "Provider accounts that cannot take payments.",
                |c| c.provider.accounts_out().len() as u64,
            ),
            (
                "channel_trace_overlap",
                "gauge",
                "1 if another channel may use the same STANs.",
                |c| c.provider.trace_overlap.value(),
            ),
            ("channel_on_standby", "gauge", "1 if the channel is using a standby address.", |c| {
                c.provider.on_standby.value()
            }),
            (
                "channel_clock_off",
                "gauge",
                "1 if the provider's timestamps disagree with our clock.",
                |c| c.clock_off.value(),
            ),
            (
                "channel_unmatched_total",
                "counter",
                "Responses that were malformed or matched no request.",
                |c| c.unmatched.value(),
            ),
        ];
        for (name, kind, help, field) in fields {
            page.head(name, kind, help);
            for channel in &self.channels {
                let label = format!(",channel=\"{}\"", escape(&channel.name));
                page.sample(name, &label, field(channel));
            }
        }
        let name = "route_passed_total";
        page.head(name, "counter", "Payments for which this site's routing skipped the channel.");
        for channel in &self.channels {
            for (why, n) in SkipReason::NAMES.iter().zip(channel.skipped.values()) {
                let labels = format!(",channel=\"{}\",why=\"{why}\"", escape(&channel.name));
                page.sample(name, &labels, n);
            }
        }
        let name = "channel_over_capacity_total";
        page.head(name, "counter", "New payments that the channel could not carry, by limit.");
        for channel in &self.channels {
            for (limit, n) in Bottleneck::NAMES.iter().zip(&channel.over_capacity) {
                let labels = format!(",channel=\"{}\",limit=\"{limit}\"", escape(&channel.name));
                page.sample(name, &labels, n.value());
            }
        }
        let name = "channel_outcomes_total";
        page.head(name, "counter", "Payment attempts that this site completed, by outcome.");
        for channel in &self.channels {
            for (outcome, n) in OUTCOMES.iter().zip(channel.outcomes.values()) {
                let labels =
                    format!(",channel=\"{}\",outcome=\"{outcome}\"", escape(&channel.name));
                page.sample(name, &labels, n);
            }
        }
    }
}

impl Metrics {
    /// Renders nothing in a deployment of one site.
    fn peer_links(&self, page: &mut Page<'_>) {
        type Field = fn(&PeerMetrics) -> u64;
        let fields: [(&str, &str, &str, Field); 19] = [
            ("peer_up", "gauge", "1 if the link to the peer site is up.", |p| p.up.value()),
            ("peer_inbound_up", "gauge", "1 if the link from the peer is up.", |p| {
                p.inbound.value()
            }),
            ("peer_member", "gauge", "1 if the peer is a cluster member.", |p| p.member.value()),
            (
                "peer_watched",
                "gauge",
                "1 if the TCP link that detects a peer's crash is up.",
                |p| p.liveness_up.value(),
            ),
            ("peer_flapping", "gauge", "1 if the peer keeps failing and recovering.", |p| {
                p.flapping.value()
            }),
            (
                "peer_second_cluster",
                "gauge",
                "1 if the peer is running although a forced quorum has separated it from this site.",
                |p| p.second_cluster.value(),
            ),
            (
                "peer_settings_differ",
                "gauge",
                "Settings that must match but differ at the peer.",
                |p| p.differing_settings.value().count_ones().into(),
            ),
            ("peer_too_far", "gauge", "1 if latency to the peer is too high.", |p| {
                p.too_far.value()
            }),
            (
                "peer_clock_offset_seconds",
                "gauge",
                "Clock skew between this site and the peer.",
                |p| p.clock_offset_s.value(),
            ),
            ("peer_packets_sent_total", "counter", "Packets sent to the peer.", |p| {
                p.packets_sent.value()
            }),
            ("peer_bytes_sent_total", "counter", "Bytes sent to the peer.", |p| {
                p.bytes_sent.value()
            }),
            ("peer_packets_received_total", "counter", "Packets received from the peer.", |p| {
                p.packets_received.value()
            }),
            ("peer_bytes_received_total", "counter", "Bytes received from the peer.", |p| {
                p.bytes_received.value()
            }),
            (
                "peer_dropped_total",
                "counter",
                "Outgoing packets dropped: link down or congested.",
                |p| p.dropped.value(),
            ),
            (
                "peer_dropped_received_total",
                "counter",
                "Incoming packets dropped: worker busy.",
                |p| p.dropped_received.value(),
            ),
            ("peer_forwarded_total", "counter", "Requests forwarded to the peer.", |p| {
                p.forwarded.value()
            }),
            ("peer_forwarded_here_total", "counter", "Requests forwarded by the peer.", |p| {
                p.forwarded_here.value()
            }),
            ("peer_malformed_total", "counter", "Malformed packets from the peer.", |p| {
                p.malformed.value()
            }),
            ("peer_gone_total", "counter", "Detected exits of the peer's process.", |p| {
                p.gone.value()
            }),
        ];
        if self.peers.count() == 0 {
            return;
        }
        page.gauge("leaderless", "Requests waiting for a leader.", &self.leaderless);
        let others = || (1..).zip(self.peers.iter()).filter(|(site, _)| *site != self.site);
        for (name, kind, help, field) in fields {
            page.head(name, kind, help);
            for (site, peer) in others() {
                page.sample(name, &format!(",peer=\"{site}\""), field(peer));
            }
        }
        let help = "1 if remote gateways are connected to other sites, but not to this one.";
        page.gauge("gateways_missing", help, &self.gateways_missing);
        page.head("peer_link_fault", "gauge", "1 if the direct link to the peer has this fault.");
        for (site, peer) in others() {
            for fault in LinkFault::ALL {
                let labels = format!(",peer=\"{site}\",cause=\"{}\"", fault.name());
                let holds = peer.member.value() == 1 && peer.fault.value() == fault as u64;
                page.sample("peer_link_fault", &labels, u64::from(holds));
            }
        }
        let name = "peer_round_trip_seconds";
        page.head(name, "gauge", "Smoothed round-trip time to the peer.");
        for (peer, metrics) in others() {
            let seconds = metrics.round_trip_us.value() as f64 / 1e6;
            let site = self.site;
            let _ =
                writeln!(page.out, "payswitch_{name}{{site=\"{site}\",peer=\"{peer}\"}} {seconds}");
        }
    }
}

fn escape(label: &str) -> String {
    label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
