//! The engine's settings: resolved and checked by `config`, the same
//! on every replica of a shard.

use protocol::code::Method;
use protocol::id::ShortText;

/// Settings of one engine.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// This shard.
    pub shard: u16,
    /// Longest a pay, close, reverse or refund waits before the early answer
    /// PROCESSING, microseconds.
    pub sync_wait_us: u64,
    /// Most payments held; above it pays are refused with CAPACITY_REACHED.
    pub orders_max: u64,
    /// Most waiters attached to one order.
    pub waiters_per_order_max: u8,
    /// Most refunds of one payment.
    pub refunds_per_order_max: u8,
    /// How long after payment refunds are accepted, microseconds.
    pub refund_window_us: u64,
    /// How long after payment a reverse is accepted, microseconds.
    pub reverse_window_us: u64,
    /// How long a number stays shut after a cancel overtook its pay, microseconds: as long as any
    /// site may still accept a copy of that pay.
    pub shut_us: u64,
    /// Longest allowed distance of `time_expire`, microseconds (7 days).
    pub expire_max_us: u64,
    /// Most undelivered events held. Above it the leader gives up the oldest event of the merchant
    /// that has the most.
    pub outbox_max: usize,
    /// Pause after which an unacknowledged event is delivered again, microseconds;
    /// 0: pauses that grow.
    pub event_retry_us: u64,
    /// Deliveries before an event is given up; 0: it is given up after a day.
    pub event_tries_max: u8,
    /// Most events of a backlog that are offered at a time. All shards share a subscriber's buffer.
    pub event_batch_max: usize,
    /// Names of the gateways, indexed by `Origin::gateway` - 1: merchants name
    /// the gateways that get their events.
    pub gateways: Vec<ShortText>,
    /// Channels, indexed by number - 1.
    pub channels: Vec<ChannelConfig>,
    /// Ordered rules; the first that matches gives the ordered channel list.
    pub routes: Vec<RouteRule>,
    /// Channels tried when no rule matches; never empty.
    pub default_route: Vec<u16>,
}

/// A channel's contract and budgets (docs/STATES.md, C11).
#[derive(Clone, Debug)]
pub struct ChannelConfig {
    /// Number, from 1; part of the log.
    pub number: u16,
    /// Name for people.
    pub name: String,
    /// A repeated charge with the same number does not charge twice.
    pub idempotent_pay: bool,
    /// Charges can be queried.
    pub queryable: bool,
    /// Charges can be reversed.
    pub reversible: bool,
    /// After a confirmed reversal the number can never be charged.
    pub fence_on_cancel: bool,
    /// Longest time a request may be in transit before the channel acts on it, microseconds; 0: the
    /// channel guarantees nothing.
    pub max_msg_life_us: u64,
    /// Time to wait for a reply, microseconds.
    pub reply_timeout_us: u64,
    /// First query after the time-out, microseconds.
    pub first_query_after_us: u64,
    /// Delays between queries, microseconds; the last repeats.
    pub query_plan_us: Vec<u64>,
    /// Delays between queries while the payer must act, microseconds; the last repeats.
    pub payer_plan_us: Vec<u64>,
    /// In-doubt attempts are reversed after this, microseconds; 0: only at expiry.
    pub reverse_after_us: u64,
    /// Alarm after this time in doubt, microseconds.
    pub in_doubt_alarm_us: u64,
    /// Handed to an operator after this time in doubt, microseconds.
    pub manual_after_us: u64,
    /// Most operations without answer on this channel, per shard.
    pub in_flight_max: u32,
    /// Resolver operations per second and shard (the channel's query budget).
    pub resolver_per_second: u32,
    /// Set for a payment service, `None` for a native channel.
    pub service: Option<ServiceConfig>,
    /// Whether this native channel receives payer details.
    pub details: bool,
}

impl ChannelConfig {
    /// Whether its charges carry payer details. Only the leader that accepted a payment has them.
    pub fn hears_payer(&self) -> bool {
        self.details || self.service.is_some()
    }
}

/// The settings of a payment service. Unlike a native channel it charges a merchant's own account,
/// receives the payer details once, and confirms a reversal only through the state of the charge.
#[derive(Clone, Debug)]
pub struct ServiceConfig {
    /// Kind of its accounts.
    pub kind: ShortText,
    /// The file with their keys, for messages.
    pub keys: String,
    /// The answer to a charge brings an offer for the payer to act on. If `false`, the service
    /// charges the payer's single-use code, so no other channel is tried afterwards.
    pub offers: bool,
    /// A charge is not reversed sooner than this after it began, microseconds.
    pub reverse_not_before_us: u64,
    /// Delays between queries about a refund, microseconds; the last repeats.
    pub refund_plan_us: Vec<u64>,
}

/// One routing rule. An empty or zero field matches everything.
#[derive(Clone, Debug, Default)]
pub struct RouteRule {
    /// Methods.
    pub methods: Vec<Method>,
    /// Currencies.
    pub currencies: Vec<protocol::money::Currency>,
    /// Smallest amount, minor units.
    pub amount_min: i64,
    /// Largest amount, minor units; 0: no bound.
    pub amount_max: i64,
    /// Merchants.
    pub merchants: Vec<protocol::id::MchId>,
    /// Channels in order of preference.
    pub channels: Vec<u16>,
}
