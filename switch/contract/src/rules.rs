//! What a provider's product guarantees.

/// A product's guarantees and rules (docs/internals/state-machine.md, C11 and C16).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contract {
    /// A charge may be sent again under its number, and does not charge twice.
    pub idempotent: bool,
    /// Charges and refunds can be queried.
    pub queryable: bool,
    /// Charges can be undone.
    pub reversible: bool,
    /// A reversed number can never be charged.
    pub fences: bool,
    /// The answer to a charge or a refund only accepts it. A notice or a query tells its outcome.
    pub defers_outcomes: bool,
    /// Longest time that a request may be in transit before the service acts on it, milliseconds.
    pub max_msg_life_ms: u64,
    /// How long a charge stays in doubt before it is reversed, unless the configuration says
    /// otherwise; milliseconds.
    pub reverse_after_ms: u64,
    /// Delays between queries about a charge, unless the configuration says otherwise;
    /// milliseconds. The first also passes before the first query, and the last repeats.
    pub query_plan_ms: &'static [u64],
    /// Delays between queries while the payer must act, unless the configuration says otherwise;
    /// milliseconds. The last repeats.
    pub payer_plan_ms: &'static [u64],
    /// Delays between queries about a refund, unless the configuration says otherwise;
    /// milliseconds. The last repeats.
    pub refund_plan_ms: &'static [u64],
    /// How the engine reads its statements.
    pub rules: Rules,
}

impl Contract {
    /// The `payer_plan_ms` of providers that do not limit queries.
    pub const PAYER_PLAN_MS: &[u64] = &[10_000, 30_000];
}

/// The rules in which payment services differ (docs/internals/state-machine.md, C16). Each product
/// states them all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The answer to a charge brings an offer, and the payer can pay only through it.
    pub offers: bool,
    /// Only the state of a charge settles a reversal, so reversals and queries take turns. The
    /// payer may still confirm a charge that the channel does not know yet.
    pub settled_by_state: bool,
    /// A refund whose repeat is refused has failed, once a later query finds nothing.
    pub refused_repeat_counts: bool,
    /// A query may not find a refund that was paid out. So a refused repeat ends MANUAL, not FAILED.
    pub may_miss_refunds: bool,
    /// The same for a share. Its repeat may also be rejected just because the first copy was paid.
    pub may_miss_shares: bool,
    /// No response proves that a reversal is refused. So a charge that outlasts its reversals stays
    /// MANUAL.
    pub hides_refused_reversals: bool,
    /// The first query about a charge waits even if the channel has answered "busy".
    pub first_query_waits: bool,
    /// Another channel may be tried when an attempt here has ended without money.
    pub may_fail_over: bool,
    /// A charge is not reversed sooner than this after it was sent, microseconds.
    pub reverse_not_before_us: u64,
    /// The least time between two refunds of one payment, microseconds.
    pub refund_spacing_us: u64,
    /// The same for its shares and finishes.
    pub share_spacing_us: u64,
    /// It takes refund numbers of 32 characters, which follow from the merchant's number.
    pub hashed_refund_numbers: bool,
    /// It cannot recognise a lost charge or refund that is sent again. So it gets none after a
    /// restore, until an operator releases it (docs/internals/state-machine.md, C18).
    pub held_after_restore: bool,
    /// The default account is not used, because one merchant could charge another's payers.
    pub needs_own_account: bool,
    /// It says whether to retry a reversal. Only one that needs no retry counts as tried, and the
    /// others back off.
    pub recalls_reversals: bool,
}

impl Rules {
    /// The rules of the native channel protocol (docs/reference/quic-protocol.md).
    pub const NATIVE: Self = Self {
        offers: false,
        settled_by_state: false,
        refused_repeat_counts: false,
        hides_refused_reversals: false,
        may_miss_refunds: false,
        may_miss_shares: false,
        first_query_waits: false,
        may_fail_over: true,
        reverse_not_before_us: 0,
        refund_spacing_us: 0,
        share_spacing_us: 0,
        hashed_refund_numbers: false,
        held_after_restore: false,
        needs_own_account: false,
        recalls_reversals: false,
    };
}

/// How an acquirer's host takes refunds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CardRefunds {
    /// As an advice, which it books once however often it comes.
    Advice,
    /// As a request, which must be sent only once.
    Request,
    /// Not at all.
    Off,
}
