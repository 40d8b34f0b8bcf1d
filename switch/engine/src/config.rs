//! The engine's settings. They are already validated, and the same on every replica of a shard.

pub use switch_contract::{CardRefunds, Contract, Rules};

use crate::routing::RouteRule;
use protocol::id::ShortText;

/// WeChat Pay's limit on the profit shares of one payment, not counting failed ones.
pub const SHARES_MAX: u8 = 20;
/// How many of a payment's ordinals are reserved for finishes, the requests that end its profit
/// sharing. Ordinals number a payment's refunds, shares and finishes. A further finish is needed
/// only after one has failed.
pub const FINISHES_MIN: u8 = 5;
/// The most refunds per payment that still leave ordinals for all shares and finishes.
pub const REFUNDS_MAX_WITH_SHARING: u8 =
    crate::order::REVERSAL_ORDINAL - 1 - SHARES_MAX - FINISHES_MIN;

/// The longest deadline that a channel can have for its delayed charges.
pub const EXECUTES_WITHIN_MAX_US: u64 = 72 * 3_600_000_000;

/// Settings of one engine.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// This shard's ID.
    pub shard: u16,
    /// The cluster's cell.
    pub cell: crate::Cell,
    /// How long a pay, close, reverse or refund may wait for its outcome before the response is
    /// PROCESSING, in microseconds.
    pub sync_wait_us: u64,
    /// The maximum number of payments in memory. Further ones are rejected with CAPACITY_REACHED.
    pub orders_max: u64,
    /// How long a payment read from the history stays in memory, microseconds.
    pub history_cache_us: u64,
    /// Whether to assert that the copy of a payment in a record equals the replica's own. Only
    /// tests set this, because the two may differ once a recovery has lost the newest records.
    pub verifies_copies: bool,
    /// The maximum number of requests that wait for one payment's outcome.
    pub waiters_per_order_max: u8,
    /// The maximum number of refunds per payment.
    pub refunds_per_order_max: u8,
    /// How long after payment refunds are accepted, microseconds.
    pub refund_window_us: u64,
    /// How long after payment a reverse is accepted, microseconds.
    pub reverse_window_us: u64,
    /// How far in the future `time_expire` may be, in microseconds.
    pub expire_max_us: u64,
    /// The maximum number of undelivered events. Above it the leader gives up the oldest event of
    /// the merchant that has the most.
    pub outbox_max: usize,
    /// The delay before an unacknowledged event is sent again, in microseconds, or 0 for
    /// exponential back-off.
    pub event_retry_us: u64,
    /// The number of deliveries before an event is given up, or 0 to give it up after a day.
    pub event_tries_max: u8,
    /// The maximum batch of backlogged events. All shards share a subscriber's buffer.
    pub event_batch_max: usize,
    /// How many webhook delivery attempts the leader remembers, for display to operators.
    pub webhook_attempts_max: usize,
    /// The number of open payments that a new leader takes over in one step.
    pub leader_change_batch: usize,
    /// The gateways' names, indexed by `Origin::gateway` - 1. Merchants refer to them by name.
    pub gateways: Vec<ShortText>,
    /// The gateways that want the events of payment links and collection codes.
    pub checkout_gateways: Vec<u16>,
    /// The offset from UTC of a new merchant that states none, in minutes.
    pub utc_offset_min: i16,
    /// The channels, indexed by channel ID - 1.
    pub channels: Vec<ChannelConfig>,
    /// The routing rules until [`super::Input::Routes`] brings the whole table.
    pub routes: Vec<RouteRule>,
    /// Channels tried when no rule matches; never empty.
    pub default_route: Vec<u16>,
}

/// A channel's guarantees, timeouts and rate limits (docs/internals/state-machine.md, C11).
#[derive(Clone, Debug)]
pub struct ChannelConfig {
    /// The channel's ID, from 1. Log records refer to it.
    pub id: u16,
    /// The human-readable name.
    pub name: String,
    /// Whether a repeated charge with the same charge ID is executed only once.
    pub idempotent_pay: bool,
    /// Whether charges can be queried.
    pub queryable: bool,
    /// Whether charges can be reversed.
    pub reversible: bool,
    /// Whether a confirmed reversal prevents any later charge with that charge ID.
    pub fence_on_cancel: bool,
    /// Longest time a request may be in transit before the channel acts on it, in microseconds, or
    /// 0 if the channel guarantees nothing.
    pub max_msg_life_us: u64,
    /// Time to wait for a reply, microseconds.
    pub reply_timeout_us: u64,
    /// The final part of the timeout, in which a charge already counts as overdue, microseconds.
    pub reply_grace_us: u64,
    /// The delay between the timeout and the first query, in microseconds.
    pub first_query_after_us: u64,
    /// Delays between queries, microseconds; the last repeats.
    pub query_plan_us: Vec<u64>,
    /// Delays between queries while the payer must act, microseconds; the last repeats.
    pub payer_plan_us: Vec<u64>,
    /// The delay between polls of an unpaid offer while callbacks work, in microseconds, or 0 to
    /// always use `payer_plan_us`.
    pub slow_poll_us: u64,
    /// The microseconds in doubt after which an attempt is reversed, or 0 to wait for expiry.
    pub reverse_after_us: u64,
    /// How long an authorisation stays valid, in microseconds, or 0 if the channel has none.
    pub authorise_max_us: u64,
    /// Whether the channel accepts payments whose money is frozen for profit sharing.
    pub sharing: bool,
    /// No share or finish is sent sooner than this after the payment, microseconds.
    pub share_after_us: u64,
    /// The time in doubt after which an alarm is raised, in microseconds.
    pub in_doubt_alarm_us: u64,
    /// The time in doubt after which operators must decide (MANUAL), in microseconds.
    pub manual_after_us: u64,
    /// The maximum number of outstanding requests on this channel, per shard.
    pub in_flight_max: u32,
    /// The limit on bulk (low-priority) requests in flight: at most a quarter of `in_flight_max`.
    pub bulk_in_flight_max: u32,
    /// The limit on queries and retries, per second and shard.
    pub resolver_per_second: u32,
    /// Delays between queries about a refund, microseconds; the last repeats. If empty, those of
    /// `query_plan_us` apply, and grow while the channel works on the refund.
    pub refund_plan_us: Vec<u64>,
    /// How the channel's responses are interpreted.
    pub rules: Rules,
    /// The provider's settings, or `None` for a native channel, which speaks payswitch's protocol.
    pub provider: Option<ProviderConfig>,
    /// Whether this native channel receives payer details.
    pub takes_payer_details: bool,
}

impl ChannelConfig {
    pub(crate) fn is_irrevocable(&self) -> bool {
        self.rules.offers && !self.reversible
    }

    /// How long after an attempt's start the provider accepts the close of its order, or 0 if at
    /// once. It includes the time that the provider may have needed to create the order.
    pub(crate) fn close_delay_us(&self) -> u64 {
        match self.rules.reverse_not_before_us {
            delay_us @ 1.. if self.rules.offers => delay_us + self.overdue_us(),
            _ => 0,
        }
    }

    /// How long after its expiry an offer may be paid. Only time ends an irrevocable offer, so it
    /// gets a margin for the provider's rounding and clock, and for a payment in transit.
    pub(crate) fn payable_margin_us(&self) -> u64 {
        if self.is_irrevocable() { 2 * self.max_msg_life_us } else { 0 }
    }

    /// Applies a provider product's contract, and keeps the channel's timeouts and limits. `set`
    /// names its set of accounts, and `keys` their key file.
    pub fn under_contract(self, set: &str, contract: &Contract, keys: String) -> Self {
        let [kind, set] = [crate::kind_of_set(set), set]
            .map(|it| ShortText::new(it.as_bytes()).unwrap_or_default());
        Self {
            idempotent_pay: contract.idempotent,
            queryable: contract.queryable,
            reversible: contract.reversible,
            fence_on_cancel: contract.fences,
            rules: contract.rules,
            provider: Some(ProviderConfig { kind, set, keys, cards: None }),
            ..self
        }
    }

    /// As [`Self::under_contract`], for a card channel. Acquirers differ in `fence_on_cancel`, so
    /// the channel keeps its configured value.
    pub fn for_cards(
        self,
        set: &str,
        contract: &Contract,
        cards: CardConfig,
        keys: String,
    ) -> Self {
        let fence_on_cancel = self.fence_on_cancel;
        let channel = self.under_contract(set, contract, keys);
        let provider =
            channel.provider.map(|provider| ProviderConfig { cards: Some(cards), ..provider });
        Self { fence_on_cancel, provider, ..channel }
    }

    /// Returns the card settings, if this is a card channel.
    #[inline]
    pub fn cards(&self) -> Option<&CardConfig> {
        self.provider.as_ref()?.cards.as_ref()
    }

    /// The time after which a charge without a response is overdue, microseconds.
    pub fn overdue_us(&self) -> u64 {
        self.reply_timeout_us - self.reply_grace_us
    }

    /// Whether a query follows each reversal.
    pub fn queries_reversals(&self) -> bool {
        self.rules.final_by_state && self.queryable
    }

    /// Whether this channel's charges carry payer details.
    pub fn needs_payer(&self) -> bool {
        self.takes_payer_details || self.provider.is_some()
    }
}

/// A provider's account settings. Unlike at a native channel, money goes to merchants' accounts.
#[derive(Clone, Debug)]
pub struct ProviderConfig {
    /// The kind of provider.
    pub kind: ShortText,
    /// The name of the channel's set of accounts: `KIND` or `KIND:SET`.
    pub set: ShortText,
    /// The file with the accounts' keys, for error messages.
    pub keys: String,
    /// Set for a card channel.
    pub cards: Option<CardConfig>,
}

/// What a card channel adds to its contract (docs/internals/state-machine.md, C19).
#[derive(Clone, Debug)]
pub struct CardConfig {
    /// The number of shards that divide the ISO 8583 trace numbers (STANs) among them.
    pub shards: u16,
    /// The period in which no trace number may repeat.
    pub period: TracePeriod,
    /// The trace numbers for periods that have not begun yet.
    pub range: TraceRange,
    /// How the acquirer's host accepts refunds.
    pub refunds: CardRefunds,
    /// [Patterns](matches_pattern) for the channel's terminals.
    pub terminals: Vec<String>,
}

impl CardConfig {
    /// Whether an account, `MERCHANT/TERMINAL/CATEGORY`, is at one of the channel's terminals.
    pub fn serves_account(&self, account: &str) -> bool {
        let terminal = account.rsplit_once('/').map_or(account, |(terminal, _)| terminal);
        self.terminals.iter().any(|pattern| matches_pattern(pattern, terminal))
    }
}

/// Whether a text matches a pattern, in which a trailing `*` matches any suffix.
pub fn matches_pattern(pattern: &str, text: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == text, |start| text.starts_with(start))
}

/// The inclusive range of trace numbers for a channel's purchases and refunds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceRange {
    pub(super) first: u32,
    pub(super) last: u32,
}

/// The period, in UTC, within which trace numbers must be unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TracePeriod {
    /// From one full hour to the next.
    Hour,
    /// From midnight to midnight.
    Day,
}
