//! The transition table of an attempt (one charge on one channel): one pure function from state,
//! event and facts to the next step (docs/internals/state-machine.md, C3 and C8).
//!
//! A provider has a *fence* if it never charges an ID whose reversal it has confirmed. An attempt
//! is AWAITING while its payer must act, MANUAL while operators must decide, and VOID if it ended
//! without a charge or decline. A response's class is `Silent` if it is inconclusive, and
//! `Integrity` for a success that differs from the request. `BudgetSpent` means that the time to
//! resolve the attempt is over. `tests/table.rs` compares the table for one set of facts,
//! illegal pairs included, with a snapshot.

use crate::order::{AttemptState, Class};

/// The step that the table has chosen for a response, and the facts that it used.
#[derive(Clone, Copy)]
pub(crate) struct Transition<'a> {
    pub(crate) step: Step,
    pub(crate) facts: &'a Facts,
}

/// The kind of request that the provider has responded to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttemptOp {
    Charge,
    Query,
    Reverse,
}

/// The inputs of a transition besides the state and the response.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Facts {
    /// The provider never charges one charge ID twice.
    pub(crate) idempotent_pay: bool,
    /// The provider supports reversals.
    pub(crate) reversible: bool,
    /// After a confirmed reversal, the charge ID can never be charged.
    pub(crate) fences: bool,
    /// The payment is neither cancelled nor expired.
    pub(crate) wanted: bool,
    /// The provider responded when the charge could no longer reach it.
    pub(crate) lifetime_over: bool,
    /// The provider has acknowledged the charge, so a later "not found" is stale or contradictory.
    pub(crate) known: bool,
    /// The provider has rejected the reversal so often that a success is final.
    pub(crate) reversal_rejected: bool,
    /// A reversal is still outstanding, so this response may belong to an earlier one.
    pub(crate) reversal_open: bool,
    /// The attempt is MANUAL only because the provider did not respond.
    pub(crate) reopens: bool,
    /// A reversal of the attempt has been started at some time.
    pub(crate) reversal_started: bool,
    /// The attempt became VOID after a reversal, so a success may be stale.
    pub(crate) void_by_reversal: bool,
    /// Only the charge's state makes the attempt final, and the payer may still confirm a charge
    /// that the provider does not know yet. So a deadline decides when to reverse it.
    pub(crate) final_by_state: bool,
    /// The response is a decline that counts only after a reversal.
    pub(crate) needs_reversal: bool,
    /// A restore may have lost an earlier charge with the same ID.
    pub(crate) may_repeat_lost: bool,
}

impl Facts {
    /// Whether a query may show the failure of a lost charge, while this one is still in transit.
    pub(crate) fn may_be_stale(&self, request: AttemptOp, class: Class) -> bool {
        let may_arrive = self.may_repeat_lost && !self.idempotent_pay && !self.lifetime_over;
        let is_failure = class == Class::Declined || class == Class::Reversed && !self.fences;
        may_arrive && is_failure && request == AttemptOp::Query
    }
}

/// The next step for an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Do nothing: the response is expected or adds nothing new.
    Ignore,
    /// Propose this state.
    To(AttemptState),
    /// Mark the attempt as in doubt and start to query it.
    Doubt,
    /// There is no result yet: keep querying.
    Wait,
    /// The provider charged a different amount or currency while the reversal is in progress: raise
    /// the alarm, and let the reversal finish.
    Alarm,
    /// Resend a charge that the provider never received, under the same charge ID.
    Resend,
    /// Start reversing.
    Fence,
    /// The provider responds again: the attempt leaves MANUAL.
    Reopen,
    /// The reversal was rejected: query the state of the charge.
    QueryCharge,
    /// A charge succeeded after its attempt ended: refund it.
    Orphan,
    /// The payer may still pay an attempt that has ended: keep querying it.
    Watch,
    /// The provider reports success for a reversed charge: verify the reversal.
    Residue,
    /// A final state is contradicted: record that, query once, and raise the alarm.
    Conflict,
}

/// Returns the next step for an attempt that has got a response of this class.
#[inline]
pub(crate) fn step(state: AttemptState, request: AttemptOp, class: Class, facts: &Facts) -> Step {
    use AttemptState as S;
    match state {
        S::Started | S::Unknown | S::Awaiting => step_from_open(state, request, class, facts),
        S::Reversing => step_from_reversing(request, class, facts),
        S::Manual => step_from_manual(request, class, facts),
        S::Succeeded => match class {
            Class::Declined | Class::Reversed if request != AttemptOp::Reverse => Step::Conflict,
            Class::Integrity => Step::Conflict,
            _ => Step::Ignore,
        },
        S::Declined | S::Void => match class {
            Class::Success if facts.void_by_reversal => Step::Residue,
            Class::Success => Step::Orphan,
            Class::Pending => Step::Watch,
            Class::Integrity => Step::Conflict,
            _ => Step::Ignore,
        },
    }
}

fn step_from_open(state: AttemptState, request: AttemptOp, class: Class, facts: &Facts) -> Step {
    use AttemptState as S;
    // After an inconclusive response, STARTED enters doubt and the other states stay.
    let wait = if state == S::Started { Step::Doubt } else { Step::Wait };
    match class {
        Class::Success => Step::To(S::Succeeded),
        Class::Integrity => Step::To(S::Manual),
        Class::Declined if facts.needs_reversal => Step::Fence,
        _ if facts.may_be_stale(request, class) => wait,
        // A declined reversal proves nothing about the charge.
        Class::Declined if request != AttemptOp::Reverse => Step::To(S::Declined),
        Class::Reversed => Step::To(S::Void),
        Class::Pending if state != S::Awaiting => Step::To(S::Awaiting),
        Class::NotSent if state == S::Started && request == AttemptOp::Charge => Step::To(S::Void),
        Class::NotFound if request == AttemptOp::Query => not_found(state, facts).unwrap_or(wait),
        Class::BudgetSpent => Step::To(S::Manual),
        _ => wait,
    }
}

/// Handles "not found", which is no proof while the charge may still be in transit.
fn not_found(state: AttemptState, facts: &Facts) -> Option<Step> {
    let is_proof = facts.lifetime_over && !facts.known;
    if is_proof && !facts.wanted {
        return Some(Step::To(AttemptState::Void));
    }
    if state == AttemptState::Awaiting {
        return None;
    }
    if facts.idempotent_pay && facts.wanted {
        return Some(Step::Resend);
    }
    if is_proof {
        return Some(Step::To(AttemptState::Void));
    }
    (facts.reversible && !facts.final_by_state).then_some(Step::Fence)
}

fn step_from_reversing(request: AttemptOp, class: Class, facts: &Facts) -> Step {
    use AttemptState as S;
    match (request, class) {
        // Without a fence a delayed charge could still land after the reversal.
        (_, Class::Reversed) if facts.fences || facts.lifetime_over => Step::To(S::Void),
        (AttemptOp::Reverse, Class::Success) if facts.reversal_open => Step::QueryCharge,
        (AttemptOp::Reverse, Class::Success) => Step::To(S::Succeeded),
        (AttemptOp::Reverse, Class::Declined) => Step::QueryCharge,
        (_, Class::Declined) if facts.needs_reversal => Step::Wait,
        _ if facts.may_be_stale(request, class) => Step::Wait,
        (AttemptOp::Charge | AttemptOp::Query, Class::Declined) => Step::To(S::Void),
        // A success counts only once the reversal is rejected: the reversal must finish first.
        (AttemptOp::Query, Class::Success) if facts.reversal_rejected => Step::To(S::Succeeded),
        (AttemptOp::Query, Class::NotFound)
            if facts.final_by_state && facts.lifetime_over && !facts.known =>
        {
            Step::To(S::Void)
        }
        // Where a success would be final, a mismatched one goes to operators: no rule covers it.
        (AttemptOp::Reverse, Class::Integrity) => Step::To(S::Manual),
        (AttemptOp::Query, Class::Integrity) if facts.reversal_rejected => Step::To(S::Manual),
        (_, Class::Integrity) => Step::Alarm,
        (_, Class::BudgetSpent) => Step::To(S::Manual),
        _ => Step::Wait,
    }
}

fn step_from_manual(request: AttemptOp, class: Class, facts: &Facts) -> Step {
    use AttemptState as S;
    match class {
        // A delayed reversal may still undo the charge.
        Class::Success if facts.reversal_started && facts.reopens => Step::Reopen,
        Class::Success if facts.reversal_started => Step::Ignore,
        Class::Success if request != AttemptOp::Reverse => Step::To(S::Succeeded),
        Class::Declined if facts.needs_reversal && facts.reopens => Step::Reopen,
        Class::Declined if request != AttemptOp::Reverse => Step::To(S::Declined),
        // Without a fence only time makes a reversal final, and MANUAL runs no timer for that.
        Class::Reversed if facts.fences => Step::To(S::Void),
        Class::Reversed if facts.reopens && facts.lifetime_over => Step::To(S::Void),
        // Reopen only if the response allows progress, or the attempt would return to MANUAL.
        Class::Pending if facts.reopens && (facts.wanted || facts.reversible) => Step::Reopen,
        Class::NotFound if facts.reopens => match not_found(S::Unknown, facts) {
            Some(Step::Resend | Step::Fence) => Step::Reopen,
            Some(proof) => proof,
            None => Step::Ignore,
        },
        _ => Step::Ignore,
    }
}
