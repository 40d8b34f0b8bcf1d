//! Trials: single resends of follow-ups (such as refunds) that wait for operators (MANUAL) because
//! the provider's queries never found them (docs/internals/state-machine.md, C11). A case is the
//! leader's state for one follow-up.
//!
//! The provider responds to queries, so either its endpoint for the follow-up had an outage, or
//! this request always fails. Only a resend can tell which. Trials are rare and short, because
//! operators cannot decide a follow-up during its trial.

use super::{Case, Recovery};
use crate::order::{Class, FollowUp};
use crate::{Engine, Now};
use protocol::code::{Reason, RefundState};

/// The delay before the first trial, if another request has since succeeded at the endpoint. The
/// delay doubles with each trial.
const DELAY_MIN_US: u64 = 3_600_000_000;
const DELAY_MAX_US: u64 = 24 * DELAY_MIN_US;

/// A channel, and the kind of request that executes a follow-up.
pub(super) type Endpoint = (u16, u8);

fn endpoint(open: &Case, follow_up: &FollowUp) -> Endpoint {
    (open.channel, follow_up.kind.requests().0)
}

impl Engine {
    pub(crate) fn on_follow_up_success(&mut self, case: u32, now: Now) {
        if let Some(endpoint) = self.case_follow_up(case).map(|(open, it)| endpoint(open, it)) {
            self.leader.resolver.succeeded_us.insert(endpoint, now.mono_us);
        }
    }

    /// Discounts the next "not found", because the last request never left this site. If none has
    /// left, nothing is in doubt, and the retry needs neither a query nor a longer pause.
    pub(crate) fn discount_miss(&mut self, case: u32) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.retries.on_unsent();
            if !open.sends.any() {
                open.retries.set_next(true);
                open.step = 0;
            }
        }
    }

    /// Whether queries find a follow-up or may yet do so, and no resend is due.
    pub(crate) fn may_be_found(&self, case: u32) -> bool {
        self.case_follow_up(case).is_some_and(|(open, it)| {
            self.contract(open.channel).queryable
                && (open.retries.misses(), open.retries.is_next()) == (0, false)
                && (it.state == RefundState::Processing || it.class == Class::Pending)
        })
    }

    /// Whether a follow-up is MANUAL because queries did not find it, and a resend is safe.
    pub(super) fn awaits_trial(&self, case: u32) -> bool {
        self.case_follow_up(case).is_some_and(|(open, it)| {
            (it.state, it.reason) == (RefundState::Manual, Reason::BudgetSpent)
                && it.class == Class::NotFound
                && self.contract(open.channel).queryable
                && !self.contract(open.channel).rules.may_miss_refunds
                // Operators may have decided it in the records that a restore lost.
                && !self.has_lost_records(it.sequence)
        })
    }

    fn trial_delay_us(&self, open: &Case, follow_up: &FollowUp) -> u64 {
        let succeeded_us = self.leader.resolver.succeeded_us.get(&endpoint(open, follow_up));
        if open.recovery == Some(Recovery::Declared) {
            0
        } else if succeeded_us.is_some_and(|it| *it > open.since_us) {
            DELAY_MIN_US
                .saturating_mul(2_u64.saturating_pow(open.retries.reopened()))
                .min(DELAY_MAX_US)
        } else {
            DELAY_MAX_US
        }
    }

    /// Starts a trial if one is due. The caller then proposes the record that ends MANUAL.
    pub(crate) fn start_trial(&mut self, case: u32, now: Now) -> bool {
        let due_us = self
            .case_follow_up(case)
            .map(|(open, it)| open.since_us + self.trial_delay_us(open, it));
        let starts = self.awaits_trial(case) && due_us.is_some_and(|it| it <= now.mono_us);
        if starts && let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.retries.start_trial();
        }
        starts
    }

    /// Whether a query did not find a request that must not be resent: a trial, or a profit share
    /// that was open at a restore.
    pub(crate) fn last_copy_is_missing(&self, case: u32) -> bool {
        self.case_follow_up(case).is_some_and(|(open, it)| {
            open.retries.misses() > 1 && (open.retries.is_on_trial() || self.is_restored_share(it))
        })
    }

    /// As [`Self::last_copy_is_missing`], and the request can no longer reach the provider.
    pub(super) fn last_copy_is_lost(&self, case: u32) -> bool {
        let is_late = |open: &Case| {
            let life_us = self.contract(open.channel).max_msg_life_us;
            open.requests.pending().is_none()
                && open.requests.is_acked_from(open.departed_us.saturating_add(life_us))
        };
        self.last_copy_is_missing(case) && self.leader.resolver.cases.get(case).is_some_and(is_late)
    }
}
