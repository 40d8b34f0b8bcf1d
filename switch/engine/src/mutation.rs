//! Mutations: tests break one rule at a time, to show that the checker detects it
//! (docs/internals/state-machine.md, C12). In a release build every rule is in force and the checks
//! cost nothing.

use crate::Engine;

/// A mutated rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Reason: a name states the broken rule.
pub enum Mutation {
    TimeoutIsDecline,
    NotFoundIsFinal,
    GiveUpIsFailed,
    SendBeforeCommitted,
    ResponseBeforeCommitted,
    LateSuccessFlipsClosed,
    DoubtDropsReservation,
    CancelIgnoresRefunds,
    NewIdOnRefundRetry,
    /// A late copy of a pay request is accepted, although its order ID was cancelled.
    CopyIsNew,
    /// An order ID that was cancelled before its payment becomes free again.
    CloseExpires,
    StepDownKeepsProposals,
    ReadWithoutBarrier,
    /// Applied payments do not count towards limits, so a new leader grants them again.
    LimitsStayUnused,
    SendWithoutLease,
    /// A leader on slow links keeps its shards and accepts payments.
    LeadsWithoutLease,
    /// A replica leads before it has applied all earlier records.
    LeadsTooEarly,
    /// A payment leaves memory before the history has its newest state.
    LeavesUnstored,
    /// A refund does not wait for a proposed outcome that lets its payment leave memory.
    RefundsDoNotWait,
    CapturesTwice,
    CaptureIgnoresVoid,
    VoidIgnoresCapture,
    AuthorisationIsCharge,
    /// After a partial capture, the whole authorised amount can be refunded.
    UncapturedRestCounts,
    /// A forwarded request executes in a later term than it was sent for.
    StaleForwardExecutes,
    /// Payments that a restore finds open are treated as after any failover.
    RestoreIsFailover,
    /// A restored log is trusted to know every order and refund.
    AbsentIsUnpaid,
    /// A query from before the reversal counts as proof that the charge remains.
    StaleQueryShowsCharge,
    /// An order that its payer has seen ends like one that nobody can pay.
    ShownOfferEndsUnseen,
    /// "No such order" ends an offer that cannot be withdrawn, although the payer may still use it.
    UnknownOrderIsUnpayable,
    /// The history holds a change that no record has, as after a recovery that lost records.
    RowAheadOfLog,
    /// A merchant's retry of a profit share is recorded as another share.
    SharesTwice,
    /// A new share is checked only against the shares that have succeeded.
    OpenSharesDoNotCount,
    /// A charge whose connection broke is retried like one that was not sent.
    LostChargeIsRetried,
    /// A new leader's first failed query permits an overdue reversal.
    FirstFailureReverses,
    /// Operators can decide that no money has moved while a request is in transit.
    DecisionIgnoresTransit,
    /// A delayed charge is resolved like one that executes at once.
    DelayIsIgnored,
    /// A delayed charge that was repeated is declined when any of its copies is.
    RejectedRepeatDeclines,
}

impl Engine {
    /// Selects the rule to break, or none.
    pub fn break_rule(&mut self, rule: Option<Mutation>) {
        self.mutation = rule;
    }

    /// Whether a test has broken this rule. Never true in a release build.
    #[inline(always)]
    pub fn mutated(&self, rule: Mutation) -> bool {
        cfg!(debug_assertions) && self.mutation == Some(rule)
    }

    /// Returns an unused refund number, for the mutation that gives each refund retry a new ID.
    pub(super) fn next_salt(&self) -> u8 {
        self.mutation_salt.set(self.mutation_salt.get().wrapping_add(1));
        64 | (self.mutation_salt.get() & 63)
    }
}
