//! Counters, gauges and histograms of a site, and their Prometheus text.
//!
//! Lock-free and without allocation once created: recording is one relaxed add, so workers and
//! network threads may share it.

pub mod alarms;
pub mod backups;
pub mod bills;
pub mod books;
pub mod contact;
mod cpu;
mod histogram;
pub mod page;
pub mod provider;
pub mod reach;
mod reading;
mod render;
pub mod risk;
mod stalls;
#[cfg(test)]
mod tests;

pub use histogram::Histogram;
pub use reading::Reading;
pub use stalls::Stalls;

use crate::config::{Config, PerSite};
use crate::engine::capacity::{Bottleneck, ChannelLoad};
use crate::engine::input::{Evidence, Operation};
use crate::engine::routing::SkipReason;
use histogram::Scale;
use page::{Series, exported};
use prometheus_client::metrics::{counter::ConstCounter, gauge::ConstGauge};
use protocol::code::{Code, OrderState, RefundState};
use provider::ProviderState;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// A value that only grows.
#[derive(Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `n`.
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Relaxed);
    }

    /// Adopts a total that is counted elsewhere.
    pub fn set(&self, total: u64) {
        self.0.store(total, Relaxed);
    }

    /// The count.
    pub fn value(&self) -> u64 {
        self.0.load(Relaxed)
    }

    fn series(&self) -> Series<ConstCounter> {
        page::counter(self.value())
    }
}

/// A value that goes up and down.
#[derive(Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    /// Sets the value.
    pub fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    /// Adds `n`.
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Relaxed);
    }

    /// Subtracts `n`, which the caller must have added before.
    pub fn sub(&self, n: u64) {
        self.0.fetch_sub(n, Relaxed);
    }

    /// The value.
    pub fn value(&self) -> u64 {
        self.0.load(Relaxed)
    }

    fn series(&self) -> Series<ConstGauge<u64>> {
        page::gauge(self.value())
    }
}

/// Operations of gateways.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum Op {
    /// Pay.
    Pay,
    /// Query.
    Query,
    /// Refund.
    Refund,
    /// Refund query.
    QueryRefund,
    /// Close.
    Close,
    /// Reverse.
    Reverse,
    /// Authorise.
    Authorise,
    /// Capture.
    Capture,
    /// Share or finish.
    Share,
    /// Share query.
    QueryShare,
    /// Creation of a payment link.
    PaymentLink,
    /// Ping.
    Ping,
    /// Subscription to events.
    Subscribe,
    /// Acknowledgement of an event.
    Ack,
}

impl Op {
    /// All operations, in the order of their discriminants.
    pub const ALL: [Self; 14] = [
        Self::Pay,
        Self::Query,
        Self::Refund,
        Self::QueryRefund,
        Self::Close,
        Self::Reverse,
        Self::Authorise,
        Self::Capture,
        Self::Share,
        Self::QueryShare,
        Self::PaymentLink,
        Self::Ping,
        Self::Subscribe,
        Self::Ack,
    ];

    /// The label.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pay => "pay",
            Self::Query => "query",
            Self::Refund => "refund",
            Self::QueryRefund => "query_refund",
            Self::Close => "close",
            Self::Reverse => "reverse",
            Self::Authorise => "authorise",
            Self::Capture => "capture",
            Self::Share => "share",
            Self::QueryShare => "query_share",
            Self::PaymentLink => "link",
            Self::Ping => "ping",
            Self::Subscribe => "subscribe",
            Self::Ack => "ack",
        }
    }

    /// The operation of a request's message kind; `None` for other kinds.
    pub fn from_kind(raw: u8) -> Option<Self> {
        use protocol::message::kind;
        Some(match raw {
            kind::PAY => Self::Pay,
            kind::QUERY => Self::Query,
            kind::REFUND => Self::Refund,
            kind::QUERY_REFUND => Self::QueryRefund,
            kind::CLOSE => Self::Close,
            kind::REVERSE => Self::Reverse,
            kind::AUTHORISE => Self::Authorise,
            kind::CAPTURE => Self::Capture,
            kind::SHARE => Self::Share,
            kind::QUERY_SHARE => Self::QueryShare,
            kind::LINK => Self::PaymentLink,
            kind::PING => Self::Ping,
            kind::SUBSCRIBE => Self::Subscribe,
            kind::ACK => Self::Ack,
            _ => return None,
        })
    }
}

/// A fixed array of counters, one per label value.
pub struct Table<const N: usize>([Counter; N]);

impl<const N: usize> Default for Table<N> {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Counter::default()))
    }
}

impl<const N: usize> Table<N> {
    /// The sum of all counters.
    pub fn sum(&self) -> u64 {
        self.0.iter().map(Counter::value).sum()
    }

    /// The value of each counter.
    pub fn values(&self) -> [u64; N] {
        self.0.each_ref().map(Counter::value)
    }

    fn series(&self, label: &'static str, names: [&str; N]) -> Series<ConstCounter> {
        page::by(label, names.into_iter().zip(&self.0)).each(Counter::series)
    }
}

impl Table<{ Op::ALL.len() }> {
    /// The operation's counter.
    pub fn of(&self, op: Op) -> &Counter {
        &self.0[op as usize]
    }
}

/// A counter per reply code.
#[derive(Default)]
pub struct CodeCounters(Table<CODES>);

const CODES: usize = Code::ALL.len();
const CODE_SLOTS: usize = 701;

/// Position of each code in `Code::ALL`, so that counting a rejection is one load and one add even
/// in a flood of them.
const CODE_INDEX: [u8; CODE_SLOTS] = {
    assert!(CODES < 256);
    let mut index = [0; CODE_SLOTS];
    let mut at = 0;
    while at < CODES {
        index[Code::ALL[at] as usize] = at as u8;
        at += 1;
    }
    index
};

impl CodeCounters {
    /// The code's counter.
    pub fn of(&self, code: Code) -> &Counter {
        &self.0.0[usize::from(CODE_INDEX[code as usize])]
    }
}

/// A counter per order state and per refund state, for final responses.
#[derive(Default)]
pub struct OutcomeCounters {
    orders: Table<{ OrderState::ALL.len() }>,
    refunds: Table<{ RefundState::ALL.len() }>,
}

impl OutcomeCounters {
    /// Responses with this order state.
    pub fn order(&self, state: OrderState) -> &Counter {
        &self.orders.0[state as usize]
    }

    /// Responses with this refund state.
    pub fn refund(&self, state: RefundState) -> &Counter {
        &self.refunds.0[state as usize]
    }
}

exported! {
    /// A shard's current state, set by its worker.
    pub struct ShardMetrics {
        /// 1 if this site leads the shard.
        pub leader: Gauge => "shard_leader",
        /// Raft term.
        pub term: Gauge => "shard_term",
        /// Last committed Raft index.
        pub commit_index: Gauge => "shard_commit_index",
        /// Last applied Raft index.
        pub applied_index: Gauge => "shard_applied_index",
        /// Leader elections that this site started.
        pub campaigns: Gauge => "shard_campaigns",
        /// Leader elections that this site won.
        pub elections: Gauge => "shard_elections",
        /// Leadership transfers that this site started.
        pub transfers: Gauge => "shard_transfers",
        /// Payments recorded in the shard.
        pub orders: Gauge => "orders",
        /// Payments in memory, plus 1 per 300 tag bytes.
        pub in_memory: Gauge => "orders_in_memory",
        /// Limit on payments in memory.
        pub orders_max: Gauge => "orders_max",
        /// Payments without a final state.
        pub open: Gauge => "orders_open",
        /// Payments and refunds with no result yet.
        pub in_doubt: Gauge => "orders_in_doubt",
        /// Orders in doubt that await a payer or a delay.
        pub unpaid: Gauge => "orders_unpaid",
        /// Unpaid orders whose delayed charge waits.
        pub delayed: Gauge => "orders_delayed",
        /// Payments and refunds needing a manual decision.
        pub manual: Gauge => "orders_manual",
        /// Refunds blocked at the provider.
        /// Only the leader counts them.
        pub stuck_refunds: Gauge => "refunds_stuck",
        /// Polls, closes, refunds and shares awaiting their turn.
        /// Only the leader counts them.
        pub backlog: Gauge => "backlog",
        /// Longest wait in the backlog.
        pub backlog_age_s: Gauge => "backlog_age_seconds",
        /// Channels whose backlog is too old.
        pub backlog_overdue: Gauge => "backlog_overdue",
        /// Requests waiting for a payment or refund result.
        pub waiters: Gauge => "waiters",
        /// Undelivered events.
        pub outbox: Gauge => "outbox_events",
        /// Limit on undelivered events.
        pub outbox_max: Gauge => "outbox_events_max",
        /// Age of the oldest undelivered event.
        pub outbox_age_s: Gauge => "outbox_age_seconds",
        /// Events without a subscriber.
        pub events_unsubscribed: Gauge => "events_unsubscribed",
        /// Undelivered events no longer retried.
        pub events_given_up: Gauge => "events_given_up",
        /// Raft index of the last checkpoint.
        pub checkpoint_index: Gauge => "checkpoint_index",
        /// Age of the last checkpoint.
        pub checkpoint_age_s: Gauge => "checkpoint_age_seconds",
        /// Duration of the last checkpoint.
        pub checkpoint_ms: Gauge => "checkpoint_milliseconds",
        /// Lagging sites that need a snapshot.
        pub beyond_log: Gauge => "shard_beyond_log",
    }
}

/// How an attempt at a channel ends: `void` is one that charged nothing, without a decline.
pub const OUTCOMES: [&str; 3] = ["approved", "declined", "void"];
/// What can be the first to report that an offer is paid. A refresh is a query for a caller.
pub const FOUND_BY: [&str; 3] = ["callback", "poll", "refresh"];

exported! {
    /// The metrics of a channel and its link, the connection to its provider.
    pub struct ChannelMetrics {
        /// The channel's name, used as a label.
        pub name: String,
        /// 1 if the channel can take requests.
        pub up: Gauge => "channel_up",
        /// Identifies a native channel's newest connection; 0 if there was none. Not exported.
        pub tls_binding: Gauge,
        /// The highest failure rate that its link reports, in percent.
        pub failing: Gauge,
        /// 1 while its provider or vault responds to no probe of the cluster.
        pub silent: Gauge,
        /// 1 if the channel's ID conflicts with stored data.
        pub id_conflict: Gauge => "channel_misfit",
        /// 1 if no route, open payment or refund uses the channel, or it has no account.
        pub unused: Gauge => "channel_unused",
        /// 1 during a maintenance window.
        pub maintenance: Gauge => "channel_maintenance",
        /// 1 if its restore window blocks payments.
        /// It covers only the shards led here.
        pub blocking: Gauge => "channel_blocking",
        /// The former accounts whose failing queries block payments, each with one merchant.
        pub failing_accounts: Mutex<BTreeMap<String, String>>,
        /// Requests awaiting the provider's response.
        pub in_flight: Gauge => "channel_in_flight",
        /// Limit on requests in flight to the provider.
        /// It covers all shards.
        pub in_flight_max: Gauge => "channel_in_flight_max",
        /// Requests sent to the provider.
        pub sent: Counter => "channel_sent",
        /// Responses received from the provider.
        pub responses: Counter => "channel_answered",
        /// Provider requests that timed out.
        pub timeouts: Counter => "channel_timeouts",
        /// Paid orders, by what reported the payment first.
        pub found_by: Table<{ FOUND_BY.len() }> => "channel_paid_offers" with("found_by", FOUND_BY),
        /// 1 if paid orders should cause callbacks.
        pub expects_callbacks: Gauge => "channel_expects_callbacks",
        /// Requests whose connection closed before the response.
        pub lost: Counter => "channel_lost",
        /// Requests, except queries, that could not be sent to the provider.
        pub not_sent: Counter => "channel_not_sent",
        /// 1 if a provider account in use has no keys, or rejected keys stop most traffic.
        pub account_missing: Gauge => "channel_account_missing",
        /// The accounts without keys, at most one for each shard.
        pub missing_accounts: Mutex<Vec<String>>,
        /// 1 if the provider's timestamps disagree with our clock.
        pub clock_off: Gauge => "channel_clock_off",
        /// Responses that were malformed or matched no request.
        pub unmatched: Counter => "channel_unmatched",
        /// Payment attempts that this site completed, by outcome.
        pub outcomes: Table<{ OUTCOMES.len() }> => "channel_outcomes" with("outcome", OUTCOMES),
        /// Payments for which this site's routing skipped the channel.
        pub skipped: Table<{ SkipReason::NAMES.len() }>
            => "route_passed" with("why", SkipReason::NAMES),
        /// Usage of the channel's closest capacity limit.
        pub load_percent: Gauge => "channel_load_percent",
        /// 1 if the channel has lacked capacity in the last 10 s.
        pub full: Gauge => "channel_full",
        /// New payments that the channel could not carry, by limit.
        pub over_capacity: Table<{ Bottleneck::NAMES.len() }>
            => "channel_over_capacity" with("limit", Bottleneck::NAMES),
        /// What the channel's link knows about the provider.
        pub provider: Arc<ProviderState>,
    }
}

impl ChannelMetrics {
    /// The failure rate of the channel or its worst account, in percent; 0 while it is healthy.
    pub fn failing_percent(&self) -> u64 {
        self.failing.value().max(100 * self.silent.value())
    }

    /// Records the channel's load, which is `None` if it has no limits.
    pub fn set_load(&self, load: Option<&ChannelLoad>) {
        self.load_percent.set(load.map_or(0, |it| it.percent.into()));
        self.full.set(load.is_some_and(|it| it.is_full).into());
        let rejected = load.into_iter().flat_map(|it| it.rejected);
        self.over_capacity.0.iter().zip(rejected).for_each(|(total, count)| total.set(count));
    }

    /// Counts the outcome of a request. An unsent query is merely repeated, and fails no payment.
    pub fn count(&self, operation: Operation, evidence: &Evidence) {
        match evidence {
            Evidence::NotSent
                if matches!(operation, Operation::Query | Operation::QueryFollowUp) => {}
            Evidence::NotSent | Evidence::NotSentYet(_) => self.not_sent.add(1),
            Evidence::Lost => self.lost.add(1),
            Evidence::RefundedTotal { .. } | Evidence::Throttled { by_provider: false } => {}
            _ => self.responses.add(1),
        }
    }
}

/// The expiry of a certificate that the site presents, Unix seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// To whom the certificate is presented, used as a label.
    pub shown_to: String,
    /// The certificate's own expiry.
    pub certificate: Option<i64>,
    /// The next expiry of a CA that verifies the other side.
    pub ca: Option<i64>,
}

exported! {
    /// The metrics of the connections to and from a peer site.
    pub struct PeerMetrics {
        /// 1 if the link to the peer site is up.
        pub up: Gauge => "peer_up",
        /// 1 if the link from the peer is up.
        pub inbound: Gauge => "peer_inbound_up",
        /// 1 if the TCP link that detects a peer's crash is up.
        pub liveness_up: Gauge => "peer_watched",
        /// When the peer's liveness connection last carried data, in monotonic microseconds.
        pub heartbeat_us: Gauge,
        /// 1 if our last direct connection attempt got a response, but failed.
        pub rejected: Gauge,
        /// Share of our connection's recent packets that were lost.
        pub loss_percent: Gauge,
        /// The direct connection's [`reach::LinkFault`] as an integer, or 0 if there is none.
        pub fault: Gauge,
        /// Smoothed round trip of our connection, microseconds.
        pub round_trip_us: Gauge,
        /// 1 if latency to the peer is too high.
        pub too_far: Gauge => "peer_too_far",
        /// The [`reach::LatencyCause`] as an integer.
        pub latency_cause: Gauge,
        /// Round trip of the liveness connection's last probe, microseconds, or 0 if unknown.
        pub probe_us: Gauge,
        /// The settings in which it differs from this site, a bit each.
        pub differing_settings: Gauge,
        /// 1 if the peer keeps failing and recovering.
        pub flapping: Gauge => "peer_flapping",
        /// 1 if the peer is running although a forced quorum has separated it from this site.
        pub second_cluster: Gauge => "peer_second_cluster",
        /// 1 if the peer is a cluster member.
        pub member: Gauge => "peer_member",
        /// Clock skew between this site and the peer.
        pub clock_offset_s: Gauge => "peer_clock_offset_seconds",
        /// Packets sent to the peer.
        pub packets_sent: Counter => "peer_packets_sent",
        /// Bytes sent to the peer.
        pub bytes_sent: Counter => "peer_bytes_sent",
        /// Packets received from the peer.
        pub packets_received: Counter => "peer_packets_received",
        /// Bytes received from the peer.
        pub bytes_received: Counter => "peer_bytes_received",
        /// Outgoing packets dropped: link down or congested.
        pub dropped: Counter => "peer_dropped",
        /// Incoming packets dropped: worker busy.
        pub dropped_received: Counter => "peer_dropped_received",
        /// Requests forwarded to the peer.
        pub forwarded: Counter => "peer_forwarded",
        /// Requests forwarded by the peer.
        pub forwarded_here: Counter => "peer_forwarded_here",
        /// Malformed packets from the peer.
        pub malformed: Counter => "peer_malformed",
        /// Detected exits of the peer's process.
        pub gone: Counter => "peer_gone",
    }
}

exported! {
    /// Everything a site measures.
    pub struct Metrics {
        /// This site's ID.
        site: u16,
        /// By shard.
        shards: Vec<ShardMetrics>,
        /// In the order of their IDs.
        channels: Vec<ChannelMetrics>,
        /// By site; empty in a deployment of one.
        peers: PerSite<PeerMetrics>,
        /// This site's copy of the encrypted provider keys, from the worker to the links.
        pub stored_keys: tokio::sync::watch::Sender<crate::engine::keys::KeyStore>,
        /// 1 if the site accepts new payments.
        pub ready: Gauge => "ready",
        /// Requests that wait for their shard to have a leader.
        pub leaderless: Gauge,
        /// Requests received.
        pub requests: Table<{ Op::ALL.len() }> => "requests" with("op", Op::ALL.map(Op::name)),
        /// Responses sent.
        pub replies: Table<{ Op::ALL.len() }> => "replies" with("op", Op::ALL.map(Op::name)),
        /// Replies by code, OK included; the metric shows the others.
        pub rejections: CodeCounters,
        /// Payment and refund states sent in responses.
        pub outcomes: OutcomeCounters,
        /// Retries that got the stored result.
        pub replayed: Counter => "replayed",
        /// Card payments whose token looks like a card number.
        pub card_like_tokens: Counter => "card_like_tokens",
        /// Merchants whose keys, webhook or Alipay tokens cannot be decrypted.
        pub merchants_locked_out: Gauge => "merchants_locked_out",
        /// Events sent to subscribers.
        /// Repetitions are included.
        pub events: Counter => "events",
        /// Alarms raised, by `AlarmKind` in its order of declaration.
        pub alarms: Table<9>,
        /// Log records synced to disk.
        pub records: Counter => "log_records",
        /// Log batches synced to disk.
        pub batches: Counter => "log_batches",
        /// Bytes written to the log.
        pub log_written_bytes: Counter => "log_written_bytes",
        /// Checkpoints synced to disk.
        pub checkpoints: Counter => "checkpoints",
        /// Seconds since checkpointing was last idle. Grows while it fails or lags.
        pub checkpoint_busy_s: Gauge => "checkpoint_busy_seconds",
        /// Checkpoints that failed because of a full disk or a write error.
        pub checkpoint_failures: Counter => "checkpoint_failures",
        /// Corrupt or unreadable checkpoint files in quarantine.
        pub checkpoints_damaged: Gauge => "checkpoints_damaged",
        /// Time since any site's last full backup, or else since the log was created.
        pub backup_age_s: Gauge => "backup_age_seconds",
        /// How far the newest continuous backup of any site is behind; 0 without one.
        pub backup_lag_s: Gauge => "backup_lag_seconds",
        /// The source of `backup_age_s` and `backup_lag_s`.
        pub backups: Mutex<backups::Backups>,
        /// 1 if the off-site storage has lost backups of this site.
        pub backup_lost: Gauge => "backup_lost",
        /// Lookups of final payments in the on-disk history.
        pub history_reads: Counter => "history_reads",
        /// History lookups that failed.
        pub history_failures: Counter => "history_failures",
        /// History compactions that failed: full disk, write error or corruption.
        pub history_merge_failures: Counter => "history_merge_failures",
        /// Full scans of the history that found no corruption.
        pub history_scrubs: Counter => "history_scrubs",
        /// Memory used by the history's lookup filters and indexes.
        pub history_filter_bytes: Gauge => "history_filter_bytes",
        /// Order IDs not in a memory filter. Above 0, each new payment reads the disk.
        pub history_cold_keys: Gauge => "history_cold_keys",
        /// Keys that pending history compactions still have to write.
        pub history_merge_backlog_keys: Gauge => "history_merge_backlog_keys",
        /// Finished periods (epochs) of the history that await compaction.
        pub history_unsealed_epochs: Gauge => "history_unsealed_epochs",
        /// History table files that the site must open at startup.
        pub history_tables: Gauge => "history_tables",
        /// 1 if the history is corrupt.
        pub history_damaged: Gauge => "history_damaged",
        /// Shards whose past payments must still be copied from other sites.
        pub history_incomplete: Gauge => "history_incomplete_shards",
        /// Age of an unfinished restore, or 0 if there is none.
        pub restore_window_age_s: Gauge => "restore_window_age_seconds",
        /// Charges that a restore has lost, and that no merchant was told about.
        pub unclaimed_charges: Gauge => "unclaimed_charges",
        /// The days whose bills need a person.
        pub bills: bills::BillMetrics,
        /// Snapshots sent to sites that were too far behind to catch up from the log.
        pub snapshots_sent: Counter => "snapshots_sent",
        /// Snapshots received from other sites and installed.
        pub snapshots_installed: Counter => "snapshots_installed",
        /// Snapshot transfers between sites that failed. They are retried.
        pub snapshot_failures: Counter => "snapshot_failures",
        /// Total size of the log's segment files.
        pub log_bytes: Gauge => "log_bytes",
        /// Segment files of the log.
        pub log_segments: Gauge => "log_segments",
        /// Free space on the log's file system.
        pub disk_free_bytes: Gauge => "disk_free_bytes",
        /// Free space below which new payments are rejected.
        pub disk_free_bytes_min: Gauge => "disk_free_bytes_min",
        /// 1 if disk space is too low to accept new payments.
        pub disk_full: Gauge => "disk_full",
        /// 1 if log writes repeatedly take over 250 ms.
        pub disk_slow: Gauge => "disk_slow",
        /// This site and the other members.
        pub sites: Mutex<Vec<reach::SiteHealth>>,
        /// Open gateway connections.
        pub connections: Gauge => "connections",
        /// Gateway connections from other machines.
        pub remote_connections: Gauge,
        /// 1 while gateways reach other sites, but not this one.
        pub gateways_missing: Gauge,
        /// 1 if this site has not been added to the cluster yet, or was removed.
        pub non_member: Gauge => "non_member",
        /// Members that copy the log but lack a vote in at least one shard.
        pub sites_without_vote: Gauge => "sites_without_vote",
        /// Limit on gateway connections.
        pub connections_max: Gauge => "connections_max",
        /// Gateway connections rejected.
        pub connections_rejected: Counter => "connections_refused",
        /// Throttle signals sent to gateways; ten per second during overload.
        pub throttles: Counter => "throttles",
        /// Certificates and keys read again.
        pub tls_reloads: Counter,
        /// Reloads that were rejected because a file was not usable.
        pub tls_reloads_rejected: Counter,
        /// What HTTP API servers report about their webhooks.
        pub stalls: Stalls,
        /// The books.
        pub books: books::BooksMetrics,
        /// The risk rules.
        pub risk: risk::RiskMetrics,
        /// The certificates that the site presents.
        pub certificates: Mutex<Vec<CertificateExpiry>>,
        /// Offset between the host clock and the site's clock, which follows it gradually.
        pub clock_offset_s: Gauge => "clock_offset_seconds",
        /// Capacity limits currently reached.
        pub limits_reached: Gauge => "limits_reached",
        /// A description of the limit that was reached last.
        pub limit_reached_last: Mutex<String>,
        /// 1 if idle CPU cores are kept awake.
        pub cores_awake: Gauge => "cores_awake",
        /// Invalid replication packets received from other sites.
        pub packets_rejected: Counter => "replica_packets_refused",
        /// Log messages dropped because their reader was slow or the disk was full.
        pub messages_dropped: Counter => "messages_dropped",
        /// Gateway handshakes in progress.
        pub handshakes: Gauge => "handshakes",
        /// Batches queued for the worker thread.
        pub inbox_batches: Gauge => "inbox_batches",
        /// Resident memory.
        /// It is 0 if the kernel does not report it.
        pub resident_memory_bytes: Gauge => "resident_memory_bytes",
        /// CPU times. Only scrapes take this lock.
        cpu: Mutex<cpu::CpuTimes>,
        /// Gateway requests awaiting a response.
        pub in_flight: Gauge => "in_flight",
        /// Requests queued for the worker thread or a log write.
        pub waiting: Gauge => "waiting",
        /// Limit on queued requests, above which new ones are rejected.
        pub waiting_max: Gauge => "waiting_max",
        /// Time from receiving a request until the worker thread starts on it.
        pub queue_delay: Histogram => "queue_delay_seconds" with(Scale::Time),
        /// Time to commit a new payment to the log. Samples 1 payment in 16.
        pub begin_durable: Histogram => "begin_durable_seconds" with(Scale::Time),
        /// Time from sending a request to a provider until its response.
        pub channel_round_trip: Histogram => "channel_round_trip_seconds" with(Scale::Time),
        /// Time to commit a payment's result to the log. Samples 1 payment in 16.
        pub end_durable: Histogram => "end_durable_seconds" with(Scale::Time),
        /// Latency of payment requests that wait for the result, provider included.
        pub total: Histogram => "total_seconds" with(Scale::Time),
        /// Time to write and sync one log batch.
        pub fsync: Histogram => "fsync_seconds" with(Scale::Time),
        /// Time that the worker thread spends on one step of a checkpoint.
        pub checkpoint_slice: Histogram => "checkpoint_slice_seconds" with(Scale::Time),
        /// Records per log batch.
        pub batch_records: Histogram => "batch_records" with(Scale::Size),
        /// Bytes per log batch.
        pub batch_bytes: Histogram => "batch_bytes" with(Scale::Size),
    }
}

impl Metrics {
    /// Creates zeroed metrics for the shards and channels of a site's configuration.
    pub fn new(config: &Config) -> Self {
        // A witness has no links to channels.
        let linked = config.channels.iter().filter(|_| !config.this_site().witness);
        let channels = linked.map(|channel| channel.name.clone());
        let metrics = Self::sized(config.site, config.shards, channels);
        if config.sites.len() > 1 {
            metrics.grow_peers(config.sites.len() as u8);
        }
        metrics.connections_max.set(config.gateway.connections_max.into());
        for shard in &metrics.shards {
            shard.orders_max.set(config.engine.orders_max_per_shard);
            shard.outbox_max.set(config.engine.outbox_max_per_shard.into());
        }
        for (channel, of) in config.channels.iter().zip(&metrics.channels) {
            of.provider.contact.set_idle_interval(channel.idle_probe_ms * 1_000);
            of.expects_callbacks.set(channel.expects_callbacks().into());
            of.in_flight_max.set(u64::from(channel.in_flight_max) * u64::from(config.shards));
        }
        metrics
    }

    /// Creates zeroed metrics for `shards` shards, and for `channels` with IDs from 1.
    pub fn sized(site: u16, shards: u16, channels: impl IntoIterator<Item = String>) -> Self {
        let channel = |name| ChannelMetrics { name, ..ChannelMetrics::default() };
        Self {
            site,
            shards: (0..shards).map(|_| ShardMetrics::default()).collect(),
            channels: channels.into_iter().map(channel).collect(),
            ..Self::default()
        }
    }

    /// The metrics of a shard, if it exists.
    pub fn shard(&self, shard: u16) -> Option<&ShardMetrics> {
        self.shards.get(usize::from(shard))
    }

    /// The metrics of the channel with this ID, if it exists.
    pub fn channel(&self, id: u16) -> Option<&ChannelMetrics> {
        self.channels.get(usize::from(id).checked_sub(1)?)
    }

    /// The metrics of the peer with this site ID, if it exists.
    pub fn peer(&self, site: u8) -> Option<&PeerMetrics> {
        self.peers.get(site)
    }

    /// Creates the missing metrics of sites 1 to `sites`.
    pub fn grow_peers(&self, sites: u8) {
        self.peers.grow(sites, PeerMetrics::default);
    }

    /// Requests that other sites forwarded to this one.
    pub fn forwarded_here(&self) -> u64 {
        self.peers.iter().map(|peer| peer.forwarded_here.value()).sum()
    }

    /// Counts a channel's ended attempts, by [`OUTCOMES`].
    pub fn count_outcomes(&self, channel: u16, outcomes: [u64; OUTCOMES.len()]) {
        let Some(channel) = self.channel(channel) else { return };
        channel.outcomes.0.iter().zip(outcomes).for_each(|(counter, n)| counter.add(n));
    }

    /// Counts a channel's paid offers, by [`FOUND_BY`].
    pub fn count_found(&self, channel: u16, found: [u64; FOUND_BY.len()]) {
        let Some(channel) = self.channel(channel) else { return };
        channel.found_by.0.iter().zip(found).for_each(|(counter, n)| counter.add(n));
    }

    /// Counts the payments that skipped a channel, by [`SkipReason::NAMES`].
    pub fn count_skipped(&self, channel: u16, reasons: [u64; SkipReason::NAMES.len()]) {
        let Some(channel) = self.channel(channel) else { return };
        channel.skipped.0.iter().zip(reasons).for_each(|(counter, n)| counter.add(n));
    }

    /// The counter of an alarm kind.
    pub fn alarm(&self, kind: crate::engine::output::AlarmKind) -> &Counter {
        &self.alarms.0[kind as usize]
    }

    /// The channels, in the order of their IDs.
    pub fn channels(&self) -> &[ChannelMetrics] {
        &self.channels
    }
}
