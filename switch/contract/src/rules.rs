//! What a provider's product guarantees.

/// A product's guarantees and rules (docs/internals/state-machine.md, C11 and C16).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contract {
    /// Whether a charge can be resent with the same ID without charging twice.
    pub idempotent: bool,
    /// Whether charges and refunds can be queried.
    pub queryable: bool,
    /// Whether charges can be reversed.
    pub reversible: bool,
    /// Whether a reversed charge ID can never be charged afterwards.
    pub fences: bool,
    /// Whether responses only accept a charge or refund, and a callback or query has the outcome.
    pub defers_outcomes: bool,
    /// The longest time that a request may be in transit before the provider acts on it.
    pub max_msg_life_ms: u64,
    /// The default time for which a charge stays in doubt before it is reversed.
    pub reverse_after_ms: u64,
    /// The default delays between queries about a charge. The first also applies before the first
    /// query, and the last repeats.
    pub query_plan_ms: &'static [u64],
    /// The default delays between queries while the payer must act. The last repeats.
    pub payer_plan_ms: &'static [u64],
    /// The default delays between queries about a refund. The last repeats.
    pub refund_plan_ms: &'static [u64],
    /// How the engine interprets the provider's responses.
    pub rules: Rules,
}

impl Contract {
    /// The `payer_plan_ms` of providers that do not limit queries.
    pub const PAYER_PLAN_MS: &[u64] = &[10_000, 30_000];
}

/// The rules in which providers differ (docs/internals/state-machine.md, C16). Each product states
/// them all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Whether a charge returns an offer, such as a QR code, without which the payer cannot pay.
    pub offers: bool,
    /// Whether only the charge's state confirms a reversal, so that reversals alternate with
    /// queries. The payer may still confirm a charge that the channel does not know yet.
    pub final_by_state: bool,
    /// Whether a refund has failed if its retry is rejected and a later query finds nothing.
    pub rejected_repeat_counts: bool,
    /// Whether a query may miss a refund that was paid out. A refund whose retry is rejected then
    /// becomes MANUAL, not FAILED.
    pub may_miss_refunds: bool,
    /// Whether a refund that was never accepted is repeated after any query without a result,
    /// because the provider's code for "not found" may be unknown.
    pub repeats_unconfirmed_refunds: bool,
    /// Whether a query may miss a paid share. Its retry may also be rejected just because the first
    /// request was paid.
    pub may_miss_shares: bool,
    /// Whether the provider's responses can never prove that a reversal was rejected. A charge that
    /// is still paid after its reversals then stays MANUAL.
    pub hides_rejected_reversals: bool,
    /// Whether the first query about a charge waits even if the channel has responded "busy".
    pub first_query_waits: bool,
    /// Whether another channel may be tried after an attempt here has ended unpaid.
    pub may_fail_over: bool,
    /// The minimum time between sending a charge and reversing it.
    pub reverse_not_before_us: u64,
    /// The minimum time between two refunds of one payment.
    pub refund_spacing_us: u64,
    /// The minimum time between two shares or finishes of one payment.
    pub share_spacing_us: u64,
    /// Whether the provider gets 32-character refund IDs, hashed from the merchant's refund ID.
    pub hashed_refund_ids: bool,
    /// Whether the channel gets no charges or refunds after a restore until an operator releases
    /// it, because the provider cannot recognise the retry of a lost one (C18).
    pub held_after_restore: bool,
    /// Whether each merchant needs its own account. With the shared default account, one merchant
    /// could charge another's payers.
    pub needs_own_account: bool,
    /// Whether responses state if a reversal needs a retry (WeChat Pay's `recall`). A reversal that
    /// needs a retry does not count as tried, and is resent with backoff.
    pub recalls_reversals: bool,
    /// For how long after an attempt's logged start the provider may execute its charge, while it
    /// denies that the charge exists. It is 0 if charges execute at once.
    pub executes_within_us: u64,
}

impl Rules {
    /// The rules of the native channel protocol (docs/reference/quic-protocol.md).
    pub const NATIVE: Self = Self {
        offers: false,
        final_by_state: false,
        rejected_repeat_counts: false,
        hides_rejected_reversals: false,
        may_miss_refunds: false,
        repeats_unconfirmed_refunds: false,
        may_miss_shares: false,
        first_query_waits: false,
        may_fail_over: true,
        reverse_not_before_us: 0,
        refund_spacing_us: 0,
        share_spacing_us: 0,
        hashed_refund_ids: false,
        held_after_restore: false,
        needs_own_account: false,
        recalls_reversals: false,
        executes_within_us: 0,
    };
}

/// How an acquirer's host takes refunds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CardRefunds {
    /// As an advice, which the host books once however often it is sent.
    Advice,
    /// As a request, which must be sent only once.
    Request,
    /// The host accepts no refunds.
    Off,
}
