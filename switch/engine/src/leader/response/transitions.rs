//! The transition table of an attempt: one pure function from state, event and facts to the next
//! step (docs/internals/state-machine.md, C3 and C8).
//!
//! The function has no side effects. `tests/table.rs` compares the whole table, illegal pairs
//! included, with a snapshot.

use crate::order::{AttemptState, Class};

/// The kind of request that the channel answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asked {
    Charge,
    Query,
    Reverse,
}

/// The inputs of a transition besides state and statement.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Facts {
    /// The channel never charges one number twice.
    pub(crate) idempotent_pay: bool,
    /// The channel can reverse.
    pub(crate) reversible: bool,
    /// A confirmed reversal fences the number.
    pub(crate) fences: bool,
    /// The order is neither cancelled nor expired.
    pub(crate) wanted: bool,
    /// The channel gave this answer when the charge could no longer reach it.
    pub(crate) lifetime_over: bool,
    /// The channel has said that it has the charge. A later "no such number" is then stale or a
    /// contradiction.
    pub(crate) known: bool,
    /// The channel refused the reversal so often that a success stands.
    pub(crate) reversal_refused: bool,
    /// A reversal is still unanswered, so this answer may belong to an earlier one.
    pub(crate) reversal_open: bool,
    /// The attempt is MANUAL only because the channel did not answer.
    pub(crate) reopens: bool,
    /// A reversal was started in the attempt's life.
    pub(crate) reversal_started: bool,
    /// The attempt became void behind a reversal, so a success may be older than that.
    pub(crate) void_by_reversal: bool,
    /// Only the state of the charge settles the attempt, and the payer may still confirm a charge
    /// that the service does not know yet. So a deadline decides when to reverse it.
    pub(crate) settled_by_state: bool,
    /// The statement is a decline that counts only after a reversal.
    pub(crate) needs_reversal: bool,
}

/// The next step for an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing: the statement is expected or says nothing new.
    Ignore,
    /// Propose this state.
    To(AttemptState),
    /// Mark the attempt as in doubt and follow the query plan.
    Doubt,
    /// No answer yet: go on with the plan.
    Wait,
    /// The channel charged a different amount or currency while the reversal is under way: raise
    /// the alarm, and let the reversal finish.
    Alarm,
    /// The channel never received the charge and the order is still wanted: charge again under the
    /// same number.
    Resend,
    /// Start reversing.
    Fence,
    /// The channel answers again: the attempt leaves MANUAL.
    Reopen,
    /// The reversal was refused: query the state of the charge.
    AskCharge,
    /// A charge succeeded after its attempt ended: refund it.
    Orphan,
    /// The payer may still pay an attempt that has ended: keep querying it.
    Watch,
    /// The channel reports success for a reversed charge: verify the reversal.
    Residue,
    /// A definitive state is contradicted: note it, ask once, alarm.
    Conflict,
}

/// The table.
#[inline]
pub(crate) fn step(state: AttemptState, asked: Asked, class: Class, facts: &Facts) -> Step {
    use AttemptState as S;
    match state {
        S::Started | S::Unknown | S::Awaiting => open(state, asked, class, facts),
        S::Reversing => reversing(asked, class, facts),
        S::Manual => manual(asked, class, facts),
        S::Succeeded => match class {
            Class::Declined | Class::Reversed if asked != Asked::Reverse => Step::Conflict,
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

fn open(state: AttemptState, asked: Asked, class: Class, facts: &Facts) -> Step {
    use AttemptState as S;
    // If a statement settles nothing, STARTED enters doubt and the other states stay.
    let wait = if state == S::Started { Step::Doubt } else { Step::Wait };
    match class {
        Class::Success => Step::To(S::Succeeded),
        Class::Integrity => Step::To(S::Manual),
        Class::Declined if facts.needs_reversal => Step::Fence,
        // "Declined" to a reversal says that the reversal was refused, nothing
        // about the charge.
        Class::Declined if asked != Asked::Reverse => Step::To(S::Declined),
        Class::Reversed => Step::To(S::Void),
        Class::Pending if state != S::Awaiting => Step::To(S::Awaiting),
        Class::NotSent if state == S::Started && asked == Asked::Charge => Step::To(S::Void),
        Class::NotFound if asked == Asked::Query => not_found(state, facts).unwrap_or(wait),
        Class::BudgetSpent => Step::To(S::Manual),
        _ => wait,
    }
}

/// "No such number" is no proof while a request may still be under way.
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
    (facts.reversible && !facts.settled_by_state).then_some(Step::Fence)
}

fn reversing(asked: Asked, class: Class, facts: &Facts) -> Step {
    use AttemptState as S;
    match (asked, class) {
        // Without a fence a delayed charge could still land after the reversal.
        (_, Class::Reversed) if facts.fences || facts.lifetime_over => Step::To(S::Void),
        (Asked::Reverse, Class::Success) if facts.reversal_open => Step::AskCharge,
        (Asked::Reverse, Class::Success) => Step::To(S::Succeeded),
        (Asked::Reverse, Class::Declined) => Step::AskCharge,
        (_, Class::Declined) if facts.needs_reversal => Step::Wait,
        (Asked::Charge | Asked::Query, Class::Declined) => Step::To(S::Void),
        // A success counts only once the reversal is refused: the reversal must finish first.
        (Asked::Query, Class::Success) if facts.reversal_refused => Step::To(S::Succeeded),
        (Asked::Query, Class::NotFound)
            if facts.settled_by_state && facts.lifetime_over && !facts.known =>
        {
            Step::To(S::Void)
        }
        // Where a success would be final, a mismatched one goes to operators: no rule covers it.
        (Asked::Reverse, Class::Integrity) => Step::To(S::Manual),
        (Asked::Query, Class::Integrity) if facts.reversal_refused => Step::To(S::Manual),
        (_, Class::Integrity) => Step::Alarm,
        (_, Class::BudgetSpent) => Step::To(S::Manual),
        _ => Step::Wait,
    }
}

fn manual(asked: Asked, class: Class, facts: &Facts) -> Step {
    use AttemptState as S;
    match class {
        // A delayed reversal may still undo the charge.
        Class::Success if facts.reversal_started && facts.reopens => Step::Reopen,
        Class::Success if facts.reversal_started => Step::Ignore,
        Class::Success if asked != Asked::Reverse => Step::To(S::Succeeded),
        Class::Declined if facts.needs_reversal && facts.reopens => Step::Reopen,
        Class::Declined if asked != Asked::Reverse => Step::To(S::Declined),
        // Without a fence only time makes a reversal final, and MANUAL runs no timer for that.
        Class::Reversed if facts.fences => Step::To(S::Void),
        Class::Reversed if facts.reopens && facts.lifetime_over => Step::To(S::Void),
        // Reopen only if the answer allows progress, or the attempt would return to MANUAL.
        Class::Pending if facts.reopens && (facts.wanted || facts.reversible) => Step::Reopen,
        Class::NotFound if facts.reopens => match not_found(S::Unknown, facts) {
            Some(Step::Resend | Step::Fence) => Step::Reopen,
            Some(proof) => proof,
            None => Step::Ignore,
        },
        _ => Step::Ignore,
    }
}
