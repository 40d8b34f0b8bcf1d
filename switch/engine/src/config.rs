//! The engine's settings: resolved and checked by `config`, the same
//! on every replica of a shard.

pub use switch_contract::{CardRefunds, Contract, Rules};

use crate::routing::RouteRule;
use protocol::id::ShortText;

/// The most shares of one payment, not counting failed ones. This is WeChat Pay's limit.
pub const SHARES_MAX: u8 = 20;
/// The finishes for which a payment always has ordinals. Another one follows only a failure.
pub const FINISHES_MIN: u8 = 5;
/// The most refunds of one payment that leave ordinals for all of those.
pub const REFUNDS_MAX_WITH_SHARING: u8 =
    crate::order::REVERSAL_ORDINAL - 1 - SHARES_MAX - FINISHES_MIN;

/// Settings of one engine.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// This shard.
    pub shard: u16,
    /// The cell of its cluster.
    pub cell: crate::Cell,
    /// Longest a pay, close, reverse or refund waits before the early answer
    /// PROCESSING, microseconds.
    pub sync_wait_us: u64,
    /// Most payments held; above it pays are refused with CAPACITY_REACHED.
    pub orders_max: u64,
    /// How long a payment read from the history stays in memory, microseconds.
    pub recalled_stays_us: u64,
    /// Asserts that a payment's row in a record equals the replica's own. For tests only: rows may
    /// differ after a forced quorum.
    pub compares_rows: bool,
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
    /// The most delivery attempts of stored webhooks that the leader keeps.
    pub webhook_attempts_max: usize,
    /// The open payments that a new leader takes over in one step.
    pub takeover_slice: usize,
    /// Names of the gateways, indexed by `Origin::gateway` - 1: merchants name
    /// the gateways that get their events.
    pub gateways: Vec<ShortText>,
    /// The gateways that want the events of links and collection codes.
    pub checkout_gateways: Vec<u16>,
    /// Channels, indexed by number - 1.
    pub channels: Vec<ChannelConfig>,
    /// The routing rules until [`super::Input::Routes`] brings the whole table.
    pub routes: Vec<RouteRule>,
    /// Channels tried when no rule matches; never empty.
    pub default_route: Vec<u16>,
}

/// A channel's contract and budgets (docs/internals/state-machine.md, C11).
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
    /// The last part of that time, in which a charge already counts as overdue, microseconds.
    pub reply_grace_us: u64,
    /// First query after the time-out, microseconds.
    pub first_query_after_us: u64,
    /// Delays between queries, microseconds; the last repeats.
    pub query_plan_us: Vec<u64>,
    /// Delays between queries while the payer must act, microseconds; the last repeats.
    pub payer_plan_us: Vec<u64>,
    /// The delay between polls of an unpaid offer while callbacks work, microseconds; 0: the plan
    /// always applies.
    pub slow_poll_us: u64,
    /// In-doubt attempts are reversed after this, microseconds; 0: only at expiry.
    pub reverse_after_us: u64,
    /// How long it keeps an amount reserved, microseconds; 0: it takes no authorisations.
    pub authorise_max_us: u64,
    /// It takes payments whose money is frozen for profit sharing.
    pub sharing: bool,
    /// No share or finish is sent sooner than this after the payment, microseconds.
    pub share_after_us: u64,
    /// Alarm after this time in doubt, microseconds.
    pub in_doubt_alarm_us: u64,
    /// Handed to an operator after this time in doubt, microseconds.
    pub manual_after_us: u64,
    /// Most operations without answer on this channel, per shard.
    pub in_flight_max: u32,
    /// Most bulk requests among them. They also never exceed a quarter.
    pub bulk_in_flight_max: u32,
    /// Resolver operations per second and shard (the channel's query budget).
    pub resolver_per_second: u32,
    /// Delays between queries about a refund, microseconds; the last repeats. Empty: those of
    /// `query_plan_us`, which grow while the channel works on the refund.
    pub refund_plan_us: Vec<u64>,
    /// How its statements are to be read.
    pub rules: Rules,
    /// Set for a payment service, `None` for a native channel.
    pub service: Option<ServiceConfig>,
    /// Whether this native channel receives payer details.
    pub details: bool,
}

impl ChannelConfig {
    /// This channel's times and budgets under a product's contract. `set` names its accounts, and
    /// `keys` their file.
    pub fn under_contract(self, set: &str, contract: &Contract, keys: String) -> Self {
        let [kind, set] = [crate::kind_of_set(set), set]
            .map(|it| ShortText::new(it.as_bytes()).unwrap_or_default());
        Self {
            idempotent_pay: contract.idempotent,
            queryable: contract.queryable,
            reversible: contract.reversible,
            fence_on_cancel: contract.fences,
            rules: contract.rules,
            service: Some(ServiceConfig { kind, set, keys, cards: None }),
            ..self
        }
    }

    /// As [`Self::under_contract`], for a card channel. Hosts differ in their fence, so the channel
    /// keeps its own.
    pub fn for_cards(
        self,
        set: &str,
        contract: &Contract,
        cards: CardConfig,
        keys: String,
    ) -> Self {
        let fence_on_cancel = self.fence_on_cancel;
        let channel = self.under_contract(set, contract, keys);
        let service =
            channel.service.map(|service| ServiceConfig { cards: Some(cards), ..service });
        Self { fence_on_cancel, service, ..channel }
    }

    /// Its settings as a card channel, if it is one.
    #[inline]
    pub fn cards(&self) -> Option<&CardConfig> {
        self.service.as_ref()?.cards.as_ref()
    }

    /// The time after which a charge without a response is overdue, microseconds.
    pub fn overdue_us(&self) -> u64 {
        self.reply_timeout_us - self.reply_grace_us
    }

    /// Whether a query follows each reversal.
    pub fn takes_turns(&self) -> bool {
        self.rules.settled_by_state && self.queryable
    }

    /// Whether its charges carry payer details. Only the leader that accepted a payment has them.
    pub fn hears_payer(&self) -> bool {
        self.details || self.service.is_some()
    }
}

/// The accounts of a payment service. Unlike a native channel it charges a merchant's own account.
#[derive(Clone, Debug)]
pub struct ServiceConfig {
    /// Kind of its accounts.
    pub kind: ShortText,
    /// The set of its accounts: the kind, or `KIND:SET`.
    pub set: ShortText,
    /// The file with their keys, for messages.
    pub keys: String,
    /// Set for a card channel.
    pub cards: Option<CardConfig>,
}

/// What a card channel adds to its contract (docs/internals/state-machine.md, C19).
#[derive(Clone, Debug)]
pub struct CardConfig {
    /// The shards that share the trace numbers.
    pub shards: u16,
    /// The period in which no trace number may repeat.
    pub period: TracePeriod,
    /// The trace numbers for periods that have not begun yet.
    pub range: TraceRange,
    /// How the host takes refunds.
    pub refunds: CardRefunds,
    /// Patterns that [cover](covers) the channel's terminals.
    pub terminals: Vec<String>,
}

impl CardConfig {
    /// Whether an account, `MERCHANT/TERMINAL/CATEGORY`, is at one of the channel's terminals.
    pub fn charges(&self, account: &str) -> bool {
        let terminal = account.rsplit_once('/').map_or(account, |(terminal, _)| terminal);
        self.terminals.iter().any(|pattern| covers(pattern, terminal))
    }
}

/// Whether a text is the pattern, or begins as a pattern with a closing `*` does.
pub fn covers(pattern: &str, text: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == text, |start| text.starts_with(start))
}

/// The trace numbers of a channel's purchases and refunds, with both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceRange {
    pub(super) first: u32,
    pub(super) last: u32,
}

/// A period of UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TracePeriod {
    /// From one full hour to the next.
    Hour,
    /// From midnight to midnight.
    Day,
}
