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
use protocol::code::{Code, OrderState, RefundState};
use provider::ProviderState;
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

    /// The count.
    pub fn value(&self) -> u64 {
        self.0.load(Relaxed)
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

/// A shard's current state, set by its worker.
#[derive(Default)]
pub struct ShardMetrics {
    /// 1 when this site leads it.
    pub leader: Gauge,
    /// Raft term.
    pub term: Gauge,
    /// Highest committed index.
    pub commit_index: Gauge,
    /// Highest applied index.
    pub applied_index: Gauge,
    /// Times this site stood for election, since its start.
    pub campaigns: Gauge,
    /// Times this site became leader, since its start.
    pub elections: Gauge,
    /// Leadership transfers that this site started, since its start.
    pub transfers: Gauge,
    /// Payments.
    pub orders: Gauge,
    /// Payments in memory.
    pub in_memory: Gauge,
    /// The limit on payments in memory.
    pub orders_max: Gauge,
    /// Payments without a final state.
    pub open: Gauge,
    /// Payments in doubt.
    pub in_doubt: Gauge,
    /// Payments in doubt that merely wait for their payer, or for a delayed charge to execute.
    pub unpaid: Gauge,
    /// Those of `unpaid` that wait for a delayed charge.
    pub delayed: Gauge,
    /// Payments and refunds that wait for an operator.
    pub manual: Gauge,
    /// Refunds that cannot go on without a person; only at the leader.
    pub stuck_refunds: Gauge,
    /// Bulk work that waits for its turn; only at the leader.
    pub backlog: Gauge,
    /// The age of the oldest work in the backlog, in seconds.
    pub backlog_age_s: Gauge,
    /// The number of channels whose backlog has waited too long.
    pub backlog_overdue: Gauge,
    /// Requests waiting for an outcome.
    pub waiters: Gauge,
    /// Undelivered events.
    pub outbox: Gauge,
    /// The limit on undelivered events.
    pub outbox_max: Gauge,
    /// The age of the oldest undelivered event, seconds.
    pub outbox_age_s: Gauge,
    /// Undelivered events that no subscriber may receive.
    pub events_unsubscribed: Gauge,
    /// Events that were given up.
    pub events_given_up: Gauge,
    /// Last block that its newest checkpoint covers.
    pub checkpoint_index: Gauge,
    /// Seconds since the state of its newest checkpoint.
    pub checkpoint_age_s: Gauge,
    /// Milliseconds that its newest checkpoint took.
    pub checkpoint_ms: Gauge,
    /// Sites that need blocks which the leader's log no longer holds.
    pub beyond_log: Gauge,
}

/// How an attempt at a channel ends: `void` is one that charged nothing, without a decline.
pub const OUTCOMES: [&str; 3] = ["approved", "declined", "void"];
/// What can be the first to report that an offer is paid. A refresh is a query for a caller.
pub const FOUND_BY: [&str; 3] = ["callback", "poll", "refresh"];

/// The metrics of a channel and its link, the connection to its provider.
pub struct ChannelMetrics {
    /// The channel's name, used as a label.
    pub name: String,
    /// 1 while the channel can take requests.
    pub up: Gauge,
    /// Identifies a native channel's newest connection; 0 if there was none. Not exported.
    pub tls_binding: Gauge,
    /// The highest failure rate that its link reports, in percent.
    pub failing: Gauge,
    /// 1 while its provider or vault responds to no probe of the cluster.
    pub silent: Gauge,
    /// 1 while the log records another provider under this channel's ID.
    pub id_conflict: Gauge,
    /// 1 if no route names the channel, and shards led here have nothing open on it.
    pub unused: Gauge,
    /// 1 during a maintenance window.
    pub maintenance: Gauge,
    /// 1 while its restore window blocks payments in shards led here.
    pub blocking: Gauge,
    /// The former accounts whose failing queries block payments there, each with one merchant.
    pub failing_accounts: std::sync::Mutex<std::collections::BTreeMap<String, String>>,
    /// Operations that await a response.
    pub in_flight: Gauge,
    /// The limit on those operations, over all shards.
    pub in_flight_max: Gauge,
    /// Requests sent.
    pub sent: Counter,
    /// Responses received.
    pub responses: Counter,
    /// Operations without a response by their deadline.
    pub timeouts: Counter,
    /// Offers that were paid in shards led here, by [`FOUND_BY`].
    pub found_by: Table<{ FOUND_BY.len() }>,
    /// 1 if its provider should send a callback for every paid offer.
    pub expects_callbacks: Gauge,
    /// Operations lost with their connection.
    pub lost: Counter,
    /// Operations proven not sent, except queries.
    pub not_sent: Counter,
    /// 1 if a needed account has no keys.
    pub account_missing: Gauge,
    /// The accounts without keys, at most one for each shard.
    pub missing_accounts: std::sync::Mutex<Vec<String>>,
    /// 1 if the provider's responses are rejected only because of their timestamps.
    pub clock_off: Gauge,
    /// Responses that could not be parsed or matched.
    pub unmatched: Counter,
    /// Attempts that ended in shards led here, by [`OUTCOMES`].
    pub outcomes: Table<{ OUTCOMES.len() }>,
    /// Payments that skipped this channel in shards led here, by [`SkipReason::NAMES`].
    pub skipped: Table<{ SkipReason::NAMES.len() }>,
    /// How much of its closest capacity limit is in use.
    pub load_percent: Gauge,
    /// 1 while it rejects new payments for lack of capacity.
    pub full: Gauge,
    /// New payments that it could not carry, by [`Bottleneck::NAMES`].
    pub over_capacity: [Gauge; Bottleneck::NAMES.len()],
    /// What the channel's link knows about the provider.
    pub provider: Arc<ProviderState>,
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
        self.over_capacity.iter().zip(rejected).for_each(|(total, count)| total.set(count));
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

/// The metrics of the connections to and from a peer site.
#[derive(Default)]
pub struct PeerMetrics {
    /// 1 while our connection to the peer is up.
    pub up: Gauge,
    /// 1 while its connection to us is up.
    pub inbound: Gauge,
    /// 1 while the liveness connection, which detects the end of its process, is up.
    pub liveness_up: Gauge,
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
    /// 1 while the round trip is too long for the configured time-outs.
    pub too_far: Gauge,
    /// The [`reach::LatencyCause`] as an integer.
    pub latency_cause: Gauge,
    /// Round trip of the liveness connection's last probe, microseconds, or 0 if unknown.
    pub probe_us: Gauge,
    /// The settings in which it differs from this site, a bit each.
    pub differing_settings: Gauge,
    /// 1 while it has failed repeatedly.
    pub flapping: Gauge,
    /// 1 while it runs although a forced quorum has removed it.
    pub second_cluster: Gauge,
    /// 1 while it holds a shard.
    pub member: Gauge,
    /// Distance of its clock from this site's, seconds.
    pub clock_offset_s: Gauge,
    /// Packets sent.
    pub packets_sent: Counter,
    /// Bytes sent.
    pub bytes_sent: Counter,
    /// Packets received.
    pub packets_received: Counter,
    /// Bytes received.
    pub bytes_received: Counter,
    /// Outgoing packets dropped because the connection was down or behind. Only grows.
    pub dropped: Gauge,
    /// Incoming packets dropped because the worker was behind.
    pub dropped_received: Counter,
    /// Gateways' requests forwarded to the peer.
    pub forwarded: Counter,
    /// Requests that the peer forwarded to this site.
    pub forwarded_here: Counter,
    /// Packets from the peer that could not be parsed.
    pub malformed: Counter,
    /// Indications that its process has ended.
    pub gone: Counter,
}

/// Everything a site measures.
pub struct Metrics {
    site: u16,
    shards: Vec<ShardMetrics>,
    channels: Vec<ChannelMetrics>,
    /// By site; empty in a deployment of one.
    peers: PerSite<PeerMetrics>,
    /// This site's copy of the encrypted provider keys, from the worker to the links.
    pub stored_keys: tokio::sync::watch::Sender<crate::engine::keys::KeyStore>,
    /// 1 while the site takes new payments.
    pub ready: Gauge,
    /// Requests that wait for their shard to have a leader.
    pub leaderless: Gauge,
    /// Requests received, by operation.
    pub requests: Table<{ Op::ALL.len() }>,
    /// Replies sent, by operation.
    pub replies: Table<{ Op::ALL.len() }>,
    /// Replies by code, OK included; the metric shows the others.
    pub rejections: CodeCounters,
    /// Payment and refund states sent in responses.
    pub outcomes: OutcomeCounters,
    /// Retried requests whose response came from the log.
    pub replayed: Counter,
    /// Card payments whose token has the form of a card number.
    pub card_like_tokens: Counter,
    /// Merchants with no key that can be unwrapped.
    pub merchants_locked_out: Gauge,
    /// Events handed to subscribers, repetitions included.
    pub events: Counter,
    /// Alarms raised, by `AlarmKind` in its order of declaration.
    pub alarms: Table<9>,
    /// Records made durable.
    pub records: Counter,
    /// Batches made durable.
    pub batches: Counter,
    /// Bytes written to the log.
    pub log_written_bytes: Counter,
    /// Checkpoints made durable.
    pub checkpoints: Counter,
    /// How long checkpoints have been running or failing without a break, seconds.
    pub checkpoint_busy_s: Gauge,
    /// Checkpoints given up.
    pub checkpoint_failures: Counter,
    /// Checkpoint files that were set aside and not yet deleted.
    pub checkpoints_damaged: Gauge,
    /// Seconds since any site's last full backup, or else since the log was created.
    pub backup_age_s: Gauge,
    /// Seconds by which the continuous backup is behind; 0 without one.
    pub backup_lag_s: Gauge,
    /// The source of `backup_age_s` and `backup_lag_s`.
    pub backups: Mutex<backups::Backups>,
    /// 1 if the remote has lost backups of this site.
    pub backup_lost: Gauge,
    /// Lookups of payments that are no longer in memory.
    pub history_reads: Counter,
    /// History lookups that failed.
    pub history_failures: Counter,
    /// Merges of the history's tables that failed.
    pub history_merge_failures: Counter,
    /// Times that all of the history was read and found sound.
    pub history_scrubs: Counter,
    /// Memory of the history's filters and fences.
    pub history_filter_bytes: Gauge,
    /// Order IDs without a filter. Above 0, every new payment needs a disk read.
    pub history_cold_keys: Gauge,
    /// Keys that the history's due seals, merges and folds still have to write.
    pub history_merge_backlog_keys: Gauge,
    /// Ended epochs of the history that wait to be sealed.
    pub history_unsealed_epochs: Gauge,
    /// Tables of the history that a start opens.
    pub history_tables: Gauge,
    /// 1 once damage was found in the history.
    pub history_damaged: Gauge,
    /// Shards for which the history lacks payments.
    pub history_incomplete: Gauge,
    /// Seconds since a restore whose window is still open, or 0 if there is none.
    pub restore_window_age_s: Gauge,
    /// The charges in a restore's list that no merchant was notified of.
    pub unclaimed_charges: Gauge,
    /// The days whose bills need a person.
    pub bills: bills::BillMetrics,
    /// Snapshots that reached another site.
    pub snapshots_sent: Counter,
    /// Snapshots from other sites that this one installed.
    pub snapshots_installed: Counter,
    /// Snapshot transfers that either side abandoned.
    pub snapshot_failures: Counter,
    /// Bytes of the log's segments on disk.
    pub log_bytes: Gauge,
    /// Segment files.
    pub log_segments: Gauge,
    /// Free bytes of the log's file system.
    pub disk_free_bytes: Gauge,
    /// Free bytes below which no new payment is admitted.
    pub disk_free_bytes_min: Gauge,
    /// 1 while no new payment is admitted for lack of disk space.
    pub disk_full: Gauge,
    /// 1 while log writes are repeatedly slow.
    pub disk_slow: Gauge,
    /// This site and the other members.
    pub sites: Mutex<Vec<reach::SiteHealth>>,
    /// Gateway connections.
    pub connections: Gauge,
    /// Gateway connections from other machines.
    pub remote_connections: Gauge,
    /// 1 while gateways reach other sites, but not this one.
    pub gateways_missing: Gauge,
    /// 1 while this site awaits `member add`, or after its removal.
    pub non_member: Gauge,
    /// Members that lack a vote in any shard.
    pub sites_without_vote: Gauge,
    /// The limit on gateway connections.
    pub connections_max: Gauge,
    /// Gateway connections rejected.
    pub connections_rejected: Counter,
    /// Times that gateways were throttled.
    pub throttles: Counter,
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
    /// The distance between the host's clock and the site's slewed clock, in seconds.
    pub clock_offset_s: Gauge,
    /// Limits that are used up.
    pub limits_reached: Gauge,
    /// A description of the limit that was reached last.
    pub limit_reached_last: Mutex<String>,
    /// 1 while idle cores are kept awake.
    pub cores_awake: Gauge,
    /// Packets from other sites that could not be understood.
    pub packets_rejected: Counter,
    /// Log messages that were lost. Only grows.
    pub messages_dropped: Gauge,
    /// Handshakes in progress.
    pub handshakes: Gauge,
    /// Batches in the worker's inbox.
    pub inbox_batches: Gauge,
    /// Resident memory of the process; 0 if the kernel does not report it.
    pub resident_memory_bytes: Gauge,
    /// CPU times. Only scrapes take this lock.
    cpu: Mutex<cpu::CpuTimes>,
    /// Outstanding requests of all gateway connections.
    pub in_flight: Gauge,
    /// Requests that wait for the worker or its log.
    pub waiting: Gauge,
    /// The limit on waiting requests, above which new ones are rejected.
    pub waiting_max: Gauge,
    /// From a request's reception until the worker takes it.
    pub queue_delay: Histogram,
    /// From the decision to admit a pay to its durable BEGIN, one payment in 16.
    pub begin_durable: Histogram,
    /// From sending a request to the provider's response.
    pub channel_round_trip: Histogram,
    /// From the deciding evidence to its durable outcome, one payment in 16.
    pub end_durable: Histogram,
    /// From reception to the reply, for payments that waited for their outcome.
    pub total: Histogram,
    /// Write and fdatasync of one batch.
    pub fsync: Histogram,
    /// The time that one turn of the worker spends on a checkpoint.
    pub checkpoint_slice: Histogram,
    /// Records per batch.
    pub batch_records: Histogram,
    /// Bytes per batch.
    pub batch_bytes: Histogram,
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
        let channels = channels.into_iter().map(ChannelMetrics::new).collect();
        Self {
            site,
            shards: (0..shards).map(|_| ShardMetrics::default()).collect(),
            channels,
            peers: PerSite::default(),
            stored_keys: tokio::sync::watch::Sender::new(Default::default()),
            ready: Gauge::default(),
            leaderless: Gauge::default(),
            requests: Table::default(),
            replies: Table::default(),
            rejections: CodeCounters::default(),
            outcomes: OutcomeCounters::default(),
            replayed: Counter::default(),
            card_like_tokens: Counter::default(),
            merchants_locked_out: Gauge::default(),
            events: Counter::default(),
            alarms: Table::default(),
            records: Counter::default(),
            batches: Counter::default(),
            log_written_bytes: Counter::default(),
            checkpoints: Counter::default(),
            checkpoint_busy_s: Gauge::default(),
            checkpoint_failures: Counter::default(),
            checkpoints_damaged: Gauge::default(),
            backup_age_s: Gauge::default(),
            backup_lag_s: Gauge::default(),
            backups: Mutex::default(),
            backup_lost: Gauge::default(),
            history_reads: Counter::default(),
            history_failures: Counter::default(),
            history_merge_failures: Counter::default(),
            history_scrubs: Counter::default(),
            history_filter_bytes: Gauge::default(),
            history_cold_keys: Gauge::default(),
            history_merge_backlog_keys: Gauge::default(),
            history_unsealed_epochs: Gauge::default(),
            history_tables: Gauge::default(),
            history_damaged: Gauge::default(),
            history_incomplete: Gauge::default(),
            restore_window_age_s: Gauge::default(),
            unclaimed_charges: Gauge::default(),
            bills: bills::BillMetrics::default(),
            snapshots_sent: Counter::default(),
            snapshots_installed: Counter::default(),
            snapshot_failures: Counter::default(),
            log_bytes: Gauge::default(),
            log_segments: Gauge::default(),
            disk_free_bytes: Gauge::default(),
            disk_free_bytes_min: Gauge::default(),
            disk_full: Gauge::default(),
            disk_slow: Gauge::default(),
            sites: Mutex::default(),
            connections: Gauge::default(),
            remote_connections: Gauge::default(),
            gateways_missing: Gauge::default(),
            non_member: Gauge::default(),
            sites_without_vote: Gauge::default(),
            connections_max: Gauge::default(),
            connections_rejected: Counter::default(),
            throttles: Counter::default(),
            packets_rejected: Counter::default(),
            messages_dropped: Gauge::default(),
            tls_reloads: Counter::default(),
            tls_reloads_rejected: Counter::default(),
            stalls: Stalls::default(),
            books: books::BooksMetrics::default(),
            risk: risk::RiskMetrics::default(),
            certificates: Mutex::default(),
            clock_offset_s: Gauge::default(),
            limits_reached: Gauge::default(),
            limit_reached_last: Mutex::default(),
            cores_awake: Gauge::default(),
            handshakes: Gauge::default(),
            inbox_batches: Gauge::default(),
            resident_memory_bytes: Gauge::default(),
            cpu: Mutex::default(),
            in_flight: Gauge::default(),
            waiting: Gauge::default(),
            waiting_max: Gauge::default(),
            queue_delay: Histogram::default(),
            begin_durable: Histogram::default(),
            channel_round_trip: Histogram::default(),
            end_durable: Histogram::default(),
            total: Histogram::default(),
            fsync: Histogram::default(),
            checkpoint_slice: Histogram::default(),
            batch_records: Histogram::default(),
            batch_bytes: Histogram::default(),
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
}

impl Metrics {
    /// The channels, in the order of their IDs.
    pub fn channels(&self) -> &[ChannelMetrics] {
        &self.channels
    }
}

impl ChannelMetrics {
    fn new(name: String) -> Self {
        Self {
            name,
            up: Gauge::default(),
            tls_binding: Gauge::default(),
            failing: Gauge::default(),
            silent: Gauge::default(),
            id_conflict: Gauge::default(),
            unused: Gauge::default(),
            maintenance: Gauge::default(),
            blocking: Gauge::default(),
            failing_accounts: Default::default(),
            in_flight: Gauge::default(),
            in_flight_max: Gauge::default(),
            sent: Counter::default(),
            responses: Counter::default(),
            timeouts: Counter::default(),
            found_by: Table::default(),
            expects_callbacks: Gauge::default(),
            lost: Counter::default(),
            not_sent: Counter::default(),
            account_missing: Gauge::default(),
            missing_accounts: Default::default(),
            clock_off: Gauge::default(),
            unmatched: Counter::default(),
            outcomes: Table::default(),
            skipped: Table::default(),
            load_percent: Gauge::default(),
            full: Gauge::default(),
            over_capacity: Default::default(),
            provider: Arc::default(),
        }
    }
}
