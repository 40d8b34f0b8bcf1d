//! What providers have reported about payments that the restore found open.
//!
//! The lost records may have reported such a payment as PAID. Until a provider rules that out, it
//! is neither shown as waiting for its payer nor closed, because closing it would refund it.

use crate::leader::{AttemptOp, Statement};
use crate::order::Class;
use crate::{Engine, Now};
use protocol::code::OrderState;

/// The state of an attempt (one charge) at its provider. A stale response cannot lower it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Finding {
    /// The attempt is still open, so the lost records hold no later one.
    Unpaid,
    /// The attempt has ended unpaid. A later one may be paid.
    Ended,
    /// The attempt is paid. The lost records may hold a refund.
    Paid,
}

impl Engine {
    /// Notes a response about a payment's open attempt.
    #[cold]
    pub(crate) fn note_finding(
        &mut self,
        sequence: u64,
        request: AttemptOp,
        statement: &Statement,
    ) {
        if !self.has_lost_records(sequence) || request == AttemptOp::Reverse {
            return;
        }
        let class = if statement.is_unconfirmed { Class::Pending } else { statement.class };
        let attempt = &self.state.orders[sequence].attempt;
        // An attempt without a recorded offer may have been abandoned while its order stayed open.
        let is_last = self.state.offers.contains_key(&sequence)
            || class == Class::Pending && !self.has_offers(attempt.channel)
            || self.untried_channels(sequence).is_empty();
        let finding = match class {
            Class::Success | Class::Integrity => Finding::Paid,
            Class::Declined | Class::Reversed => Finding::Ended,
            Class::Pending | Class::NotFound if is_last => Finding::Unpaid,
            Class::NotFound => Finding::Ended,
            _ => return,
        };
        let known = self.leader.probes.findings.entry((sequence, attempt.ordinal));
        known.and_modify(|it| *it = finding.max(*it)).or_insert(finding);
    }

    fn finding(&self, sequence: u64) -> Option<Finding> {
        let ordinal = self.state.orders[sequence].attempt.ordinal;
        self.leader.probes.findings.get(&(sequence, ordinal)).copied()
    }

    /// Whether the merchant may have been told that this open payment is PAID.
    #[inline]
    pub(crate) fn may_hide_payment(&self, sequence: u64) -> bool {
        self.state.restore.since_ms().is_some()
            && self.has_lost_records(sequence)
            && !self.awaits_capture(sequence, self.now.wall_us)
            && (self.state.orders[sequence].state == OrderState::Manual
                || self.finding(sequence) != Some(Finding::Unpaid))
    }

    /// Whether the attempt is final at the provider, but the outcome depends on a channel without
    /// queries, whose list of lost charges operators have yet to import.
    pub(crate) fn outcome_awaits_list(&self, sequence: u64) -> bool {
        let awaits = |channel| self.is_unqueryable(channel) && self.awaits_list(channel);
        match self.finding(sequence) {
            Some(Finding::Paid) => awaits(self.state.orders[sequence].attempt.channel),
            Some(Finding::Ended) => self.untried_channels(sequence).into_iter().any(awaits),
            _ => false,
        }
    }

    /// Returns the monotonic time until which a payment waited for a list, and was not in doubt.
    #[inline]
    pub(crate) fn list_wait_end_us(&self, sequence: u64, now: Now) -> u64 {
        if self.finding(sequence) <= Some(Finding::Unpaid) {
            return 0;
        }
        let listed_us = self.restore_window().listed_at_ms * 1000;
        match self.outcome_awaits_list(sequence) {
            true => now.mono_us,
            false => now.mono_us.saturating_sub(now.wall_us.saturating_sub(listed_us)),
        }
    }

    /// Queries the payments that may have waited for another channel's list.
    pub(super) fn query_ended_attempts(&mut self, now: Now) {
        let findings = self.leader.probes.findings.iter();
        let ended = findings.filter(|(_, it)| **it == Finding::Ended).map(|(key, _)| key.0);
        for sequence in ended.collect::<Vec<_>>() {
            let case = self.state.orders.get(sequence).map(|order| order.live.case);
            if let Some(open) = case.and_then(|it| self.leader.resolver.cases.get_mut(it)) {
                open.plan_us = now.mono_us;
                self.wake_case(sequence, now);
            }
        }
    }
}
