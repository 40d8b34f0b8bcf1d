//! When an operation stays in MANUAL, and when it leaves (docs/internals/state-machine.md, C11).
//!
//! A MANUAL charge attempt or follow-up (such as a refund) waits for the operators' decision. One
//! that became MANUAL in an outage resumes ("reopens") afterwards. One that fails at a working
//! provider must stay MANUAL, or operators could never decide it. A case is the leader's state for
//! one such operation.

use super::{Case, Subject};
use crate::input::Now;
use crate::leader::{AttemptOp, Statement, Step, Transition};
use crate::order::{AttemptState, Class, FollowUp, FollowUpKind};
use crate::{Engine, Mutation, Outputs};
use protocol::code::{Reason, RefundState};

/// How often a reopened follow-up is sent to test whether a provider without queries has recovered.
const TRIAL_COPIES: u16 = 4;

/// A reason to believe that an outage is over, weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recovery {
    /// The channel's link is up again, or this leader is new.
    Connected,
    /// The provider has responded to another request.
    Responded,
    /// An operator has declared the outage over.
    Declared,
}

impl Recovery {
    /// Whether this sign may reopen a follow-up that has been reopened `reopened` times. Weaker
    /// signs have lower limits, so that a flapping link leaves reopenings for a real recovery.
    fn allows_reopening(self, reopened: u32) -> bool {
        match self {
            Self::Connected => reopened < 2,
            Self::Responded => reopened < 4,
            Self::Declared => true,
        }
    }
}

impl Case {
    /// Notes a reversal sent in MANUAL, and returns until when it can take effect. Operators cannot
    /// decide meanwhile, so a much longer pause follows.
    pub(super) fn on_manual_reversal(&mut self, life_us: u64, now: Now) -> u64 {
        self.retries.set_next(false);
        self.retries.wait_until(now.mono_us + 10 * life_us);
        now.mono_us + life_us
    }
}

impl Engine {
    pub(super) fn case_follow_up(&self, case: u32) -> Option<(&Case, &FollowUp)> {
        let open = self.leader.resolver.cases.get(case)?;
        let Subject::FollowUp(slot) = open.subject else { return None };
        Some((open, self.state.orders.follow_ups.get(slot)?))
    }

    /// Whether the follow-up is a capture whose retries the provider still recognises.
    pub(super) fn is_timely_capture(&self, follow_up: &FollowUp) -> bool {
        let order = &self.state.orders[follow_up.sequence];
        let life_us = self.contract(order.attempt.channel).authorise_max_us;
        follow_up.kind == FollowUpKind::Capture
            && self.now.wall_us < order.created_ms.saturating_mul(1000).saturating_add(life_us)
    }

    /// Whether only resending can resolve a follow-up, and is safe even after a long time.
    fn resumes_by_resending(&self, case: u32) -> bool {
        let Some((open, follow_up)) = self.case_follow_up(case) else { return false };
        let Some(channel) = self.channel(open.channel) else { return false };
        let is_safe = match follow_up.kind {
            FollowUpKind::Capture => self.is_timely_capture(follow_up),
            // The acquirer may no longer recognise a card refund as a retry, and pay it twice.
            _ => channel.cards().is_none(),
        };
        is_safe
            && !channel.queryable
            && !self.follow_up_is_unsendable(case)
            // Operators may have decided it in the records that a restore lost.
            && !self.has_lost_records(follow_up.sequence)
    }

    /// Returns the response class to log when a follow-up becomes MANUAL. Later leaders read from
    /// the class which event may reopen the follow-up.
    pub(super) fn class_in_manual(&self, case: u32) -> Class {
        let stays_missing = |open: &Case| open.retries.misses() > 1 && self.is_up(open.channel);
        if self.case_is_known(case) {
            Class::Pending
        } else if self.leader.resolver.cases.get(case).is_some_and(stays_missing) {
            Class::NotFound
        } else if self.resumes_by_resending(case) {
            Class::Silent
        } else {
            Class::BudgetSpent
        }
    }

    /// Notes that a request about a follow-up got an error or no response.
    pub(crate) fn on_follow_up_error(&mut self, case: u32, is_query: bool, now: Now) {
        let awaits_recovery = self.resumes_by_resending(case);
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        if is_query {
            open.retries.on_query_failed();
        } else if awaits_recovery {
            let channel = open.channel;
            self.mark_channel_silent(channel, now);
        }
        self.count_window_failure(case, now);
    }

    /// Proposes to reopen a MANUAL follow-up that cannot be queried. It is resent only after that
    /// commit, so no copy races a decision.
    pub(super) fn resume_follow_up(&mut self, case: u32, now: Now, out: &mut Outputs) {
        let Some((open, it)) = self.case_follow_up(case) else { return };
        let (Subject::FollowUp(slot), Some(recovery)) = (open.subject, open.recovery) else {
            return;
        };
        let waits = (it.state, it.reason) == (RefundState::Manual, Reason::BudgetSpent)
            && matches!(it.class, Class::Silent | Class::Pending);
        if !waits || it.live.ending || !self.resumes_by_resending(case) {
            return;
        }
        let (class, channel) = (it.class, open.channel);
        if recovery.allows_reopening(open.retries.reopened()) {
            let statement = Statement::plain(class, Reason::None);
            self.conclude_follow_up(slot, RefundState::Processing, &statement, now, out);
        } else if recovery == Recovery::Connected {
            // Keep the outage open, so that the first response is a new, stronger sign of recovery.
            self.mark_channel_silent(channel, now);
        }
    }

    /// Whether a reopened follow-up has used up its retries without a result.
    pub(super) fn trial_has_failed(&self, case: u32) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| {
            let is_trial = open.retries.reopened() > 0
                && !self.contract(open.channel).queryable
                && !open.window.stops_clock;
            is_trial && !open.known && open.step >= TRIAL_COPIES || self.last_copy_is_lost(case)
        })
    }

    /// Returns a suffix for a decision's preview that changes with each reopening. Two operators
    /// agree only if they saw the same preview, so a reopening voids the first one's decision.
    pub(crate) fn review_label(&self, case: u32) -> String {
        let reopened =
            self.leader.resolver.cases.get(case).map_or(0, |open| open.retries.reopened());
        match reopened > 0 || self.resumes_by_resending(case) || self.awaits_trial(case) {
            true => format!(" (review {}.{reopened})", self.term.unwrap_or(0)),
            false => String::new(),
        }
    }

    /// Handles a response about a reversal that has no effect although the provider responds. Its
    /// attempt stays MANUAL, and the reversal is retried between queries. Returns whether this
    /// replaces the transition table's `step`.
    pub(crate) fn handle_stalled_reversal(
        &mut self,
        sequence: u64,
        request: AttemptOp,
        statement: &Statement,
        Transition { step, facts }: Transition<'_>,
        now: Now,
        out: &mut Outputs,
    ) -> bool {
        let (order, class) = (&self.state.orders[sequence], statement.class);
        let (case, is_manual) = (order.live.case, order.attempt.state == AttemptState::Manual);
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return false };
        if request == AttemptOp::Query && class == Class::Success {
            open.reversal.on_still_paid();
        }
        let is_due = now.mono_us >= open.retries.at_us();
        // Queries about an unpaid barcode may stay inconclusive until it is reversed.
        let is_unclear =
            (request, class, order.attempt.charged) == (AttemptOp::Query, Class::Silent, 0);
        if is_manual && is_unclear && facts.reopens && facts.final_by_state {
            open.retries.set_next(open.retries.is_next() || open.recovery.is_some() && is_due);
        }
        if !is_manual || !open.reversal.is_stalled() {
            if step == Step::Reopen || !is_manual && class != Class::Silent {
                open.reversal.on_stalled();
            }
            return false;
        }
        if request == AttemptOp::Reverse && matches!(class, Class::Declined | Class::Success) {
            open.reversal.on_rejected();
        }
        if step != Step::Reopen || class == Class::Success && facts.reversal_rejected {
            return false;
        }
        open.retries.set_next(request == AttemptOp::Query && is_due);
        self.record_manual_result(sequence, statement, now, out);
        self.next_step(case, now);
        true
    }

    /// Returns the latest time at which the case's charge or follow-up, or a request that was sent
    /// at `sent_us`, can reach the provider. Copies are not logged, so a new leader assumes that
    /// one was sent just before it took over.
    pub(super) fn transit_end_us(&self, open: &Case, sent_us: u64) -> u64 {
        let channel = self.contract(open.channel);
        let life_us = channel.max_msg_life_us.max(channel.reply_timeout_us);
        open.departed_us.max(sent_us).saturating_add(life_us)
    }

    /// Whether a copy of a charge or follow-up may still arrive, and move money.
    pub(crate) fn may_yet_move(&self, subject: Subject) -> bool {
        let (cases, orders) = (&self.leader.resolver.cases, &self.state.orders);
        let end_us = match subject {
            // A late charge only creates an order, whose offer no payer gets.
            Subject::Attempt(it) if self.has_offers(orders[it].attempt.channel) => None,
            Subject::Attempt(it) => {
                cases.get(orders[it].live.case).map(|open| self.transit_end_us(open, 0))
            }
            Subject::FollowUp(slot) => orders.follow_ups.get(slot).and_then(|it| {
                let open = cases.get(it.live.case).filter(|open| open.sends.any())?;
                let has_failed = open.sends.is_first() && it.class == Class::Declined;
                (!has_failed).then(|| self.transit_end_us(open, open.sends.last_us()))
            }),
        };
        end_us.is_some_and(|it| self.now.mono_us < it)
            && !self.mutated(Mutation::DecisionIgnoresTransit)
    }

    /// Whether a reversal may yet undo, or has undone, the charge without a query having shown it.
    pub(crate) fn reversal_may_apply(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        let Some(open) = self.leader.resolver.cases.get(order.live.case) else { return false };
        let channel = self.contract(open.channel);
        // The provider has responded to the only reversal, with a mismatch.
        let has_failed = order.attempt.class == Class::Integrity
            && open.sends.is_first()
            && !open.reversal.is_outstanding();
        // Offers are exempt, because closing one does not undo its payment.
        let may_be_in_transit = channel.queryable
            && !channel.rules.offers
            && order.attempt.reversal_started
            && !has_failed
            && self.now.mono_us < self.transit_end_us(open, open.sends.last_us());
        let is_awaited = |by_us| self.now.mono_us < by_us || self.is_up(open.channel);
        may_be_in_transit || open.reversal.effect_by_us().is_some_and(is_awaited)
    }

    /// As [`Self::review_label`], but warns that a retried reversal may have undone the charge.
    pub(crate) fn reversal_warning(&self, sequence: u64) -> String {
        let open = self.leader.resolver.cases.get(self.state.orders[sequence].live.case);
        match open.map_or(0, |open| open.reversal.unverified()) {
            0 => String::new(),
            retry => format!(" (reversal retry {retry} may have succeeded: check the provider)"),
        }
    }
}
