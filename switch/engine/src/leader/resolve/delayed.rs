//! Delayed charges, which a provider may execute many hours after their request
//! (docs/internals/state-machine.md, C28).
//!
//! Until its *deadline*, such a charge *waits*: the provider may deny that it exists, so "not
//! found" proves nothing, and nothing is in doubt. The deadline and the times of the polls follow
//! from the log, so every leader computes the same ones. `time_expire` limits only the sending.
//!
//! A charge that is still open after its deadline blocks its agreement's next one, so it is closed.
//! The close is not logged: it cannot undo a payment, and only a later query decides.
//!
//! The account's appid may change meanwhile, and the provider may hide the charge from a query
//! under another. So the record that begins the wait stores the appid, for all later queries.

use super::polls::until_next_poll;
use super::{Case, Resolver, Subject};
use crate::collections::NIL;
use crate::config::EXECUTES_WITHIN_MAX_US;
use crate::input::{Evidence, Now, Operation, OperationId, Phase};
use crate::leader::{AttemptOp, Facts, Statement};
use crate::order::{AttemptState, Class, Order};
use crate::{Engine, Mutation, Outputs};
use protocol::code::Scene;
use switch_contract::code;

/// Each early poll comes at this multiple of the charge's age at the previous one.
const POLL_GROWTH: u64 = 4;
/// The interval of the later polls. Callbacks report most outcomes sooner.
const POLL_PERIOD_US: u64 = 3_600_000_000;

impl Engine {
    /// Whether this channel's charges are delayed.
    #[inline]
    pub(crate) fn has_delayed_charges(&self, channel: u16) -> bool {
        self.contract(channel).rules.executes_within_us > 0
            && !self.mutated(Mutation::DelayIsIgnored)
    }

    /// Returns until when the newest attempt's charge may execute, in Unix microseconds, or `None`
    /// if its channel executes charges at once.
    pub(crate) fn executes_until_us(&self, order: &Order) -> Option<u64> {
        let within_us = self.contract(order.attempt.channel).rules.executes_within_us;
        let began_us = order.attempt.began_ms.saturating_mul(1000);
        self.has_delayed_charges(order.attempt.channel).then(|| began_us.saturating_add(within_us))
    }

    /// Whether the newest attempt is a delayed charge without an outcome, and is not MANUAL.
    pub(super) fn is_open_delayed(&self, order: &Order) -> bool {
        use AttemptState::{Awaiting, Started, Unknown};
        matches!(order.attempt.state, Started | Unknown | Awaiting)
            && self.has_delayed_charges(order.attempt.channel)
    }

    /// Whether the newest attempt is a delayed charge that waits for its execution.
    pub(crate) fn awaits_execution(&self, order: &Order, now: Now) -> bool {
        self.is_open_delayed(order) && now.wall_us < self.payable_until_us(order)
    }

    /// Whether the provider has accepted a delayed charge. Its caller need not wait for more.
    #[inline]
    pub(crate) fn is_accepted_delayed(&self, order: &Order) -> bool {
        order.attempt.state == AttemptState::Awaiting
            && self.has_delayed_charges(order.attempt.channel)
    }

    /// Whether a "not found" begins the wait of a charge whose acceptance was lost, so that its
    /// appid is logged. A restore's query comes too late to know that appid.
    pub(crate) fn waits_unconfirmed(&self, sequence: u64, statement: &Statement) -> bool {
        code::appid(&statement.channel_ref).is_some()
            && self.has_delayed_charges(self.state.orders[sequence].attempt.channel)
            && !self.may_have_been_paid(sequence)
            && !self.will_repeat(sequence, self.now)
    }

    /// Whether a delayed charge waits although nothing shows that the provider has accepted it.
    pub(crate) fn lacks_acceptance(&self, order: &Order, now: Now) -> bool {
        let is_accepted = order.attempt.state == AttemptState::Awaiting
            && order.attempt.class == Class::Pending
            || self.case_is_known(order.live.case);
        let is_changing = order.live.in_flight || order.live.ending;
        self.awaits_execution(order, now) && !is_changing && !is_accepted
    }

    /// Returns what a response about a delayed charge proves. Plans a close if the charge is open
    /// after its deadline.
    pub(crate) fn classify_delayed(
        &mut self,
        sequence: u64,
        request: AttemptOp,
        statement: &Statement,
    ) -> Class {
        let case = self.state.orders[sequence].live.case;
        if (request, statement.class, statement.phase)
            == (AttemptOp::Query, Class::Pending, Phase::Quiet)
            && let Some(open) = self.leader.resolver.cases.get_mut(case)
        {
            open.is_close_due = true;
        }
        if request == AttemptOp::Reverse { Class::Silent } else { statement.class }
    }

    /// Whether the evidence is a callback that names a delayed charge, but no outcome.
    #[inline]
    pub(crate) fn is_unclear_callback(&self, id: OperationId, evidence: &Evidence) -> bool {
        matches!(evidence, Evidence::Response { detail: Evidence::FOUND, .. })
            && id.operation == Operation::Charge
            && self.has_delayed_charges(self.state.orders[id.sequence].attempt.channel)
    }

    /// Queries a delayed charge after an unclear callback, which also shows that it has arrived.
    #[cold]
    pub(crate) fn query_after_callback(
        &mut self,
        sequence: u64,
        evidence: &Evidence,
        now: Now,
        out: &mut Outputs,
    ) {
        let live = &self.state.orders[sequence].live;
        if live.in_flight && live.case == NIL && !live.ending {
            self.mark_in_doubt(sequence, now.mono_us, now, out);
        }
        self.note_copy_result(self.state.orders[sequence].live.case, evidence);
        self.query_soon(sequence, now, out);
    }

    /// Whether a delayed charge that was never sent is too old to send. The provider counts its
    /// delay from the request, so it might execute the charge after the deadline.
    #[inline]
    pub(crate) fn is_too_late_to_send(&self, order: &Order, now: Now) -> bool {
        let age_us = now.wall_us.saturating_sub(order.attempt.began_ms.saturating_mul(1000));
        self.has_delayed_charges(order.attempt.channel)
            && age_us > self.contract(order.attempt.channel).max_msg_life_us
    }

    /// Returns the time to a waiting charge's next poll, or `None` for any other case. The early
    /// polls find the charges that execute at once. The later ones are spread over their period.
    pub(super) fn delayed_pause_us(&self, open: &Case, now: Now) -> Option<u64> {
        let Subject::Attempt(sequence) = open.subject else { return None };
        let order =
            Some(&self.state.orders[sequence]).filter(|it| self.awaits_execution(it, now))?;
        let age_us = now.wall_us.saturating_sub(order.attempt.began_ms.saturating_mul(1000));
        let first_us = self.contract(open.channel).payer_plan_us.first().map(|it| 1000.max(*it));
        let early_us = std::iter::successors(first_us, |it| it.checked_mul(POLL_GROWTH))
            .take_while(|at_us| *at_us < POLL_PERIOD_US)
            .find(|at_us| *at_us > age_us);
        Some(match early_us {
            Some(at_us) => at_us - age_us,
            None => 1 + until_next_poll(order, POLL_PERIOD_US, now.wall_us + 1),
        })
    }

    /// Opens a new leader's case for a waiting charge, due when its predecessor's would have been.
    /// Returns `false` if the attempt is of another kind, or should be queried at once.
    pub(super) fn resume_delayed(&mut self, sequence: u64, now: Now) -> bool {
        if !self.awaits_execution(&self.state.orders[sequence], now)
            || !self.is_poll_spread(sequence, now)
        {
            return false;
        }
        let case = self.open_case(Subject::Attempt(sequence), now.mono_us, now);
        self.count_unpaid(case, now);
        self.next_step(case, now);
        true
    }

    /// Whether waiting charges fill their quota of memory. They must not crowd out other sales, nor
    /// may one merchant's crowd out another's for a day.
    pub(crate) fn is_full_of_delayed(&self, merchant: u32) -> bool {
        let own = self.leader.resolver.delayed_by_merchant.get(&merchant).copied().unwrap_or(0);
        let cases = self.leader.resolver.per_channel.iter();
        let delayed = cases.filter(|(channel, _)| self.has_delayed_charges(**channel));
        delayed.map(|(_, count)| u64::from(*count)).sum::<u64>() + own / 4
            >= self.resident_max() / 4
    }

    /// Returns for how much longer a charge may execute, if it may. Without its channel's settings,
    /// any recurring payment may have the longest deadline.
    pub(crate) fn executes_for_us(&self, order: &Order) -> Option<u64> {
        let may_be_delayed =
            self.channel(order.attempt.channel).is_none() && order.scene == Scene::Recurring;
        let longest_us = order.attempt.began_ms.saturating_mul(1000) + EXECUTES_WITHIN_MAX_US;
        let until_us = self.executes_until_us(order).or(may_be_delayed.then_some(longest_us))?;
        until_us.checked_sub(self.now.wall_us).filter(|left_us| *left_us > 0)
    }
}

impl Resolver {
    /// Updates the counts for a case. Each argument is its merchant, if its charge waits then.
    pub(super) fn recount_delayed(&mut self, before: Option<u32>, after: Option<u32>) {
        if let Some(merchant) = before.or(after) {
            for count in [&mut self.delayed, self.delayed_by_merchant.entry(merchant).or_default()]
            {
                *count = *count + u64::from(after.is_some()) - u64::from(before.is_some());
            }
        }
    }
}

impl Facts {
    /// Only a query sent after the deadline shows that a delayed charge is absent, and it does so
    /// even if the provider once showed the charge. That deadline replaces the payment's expiry.
    pub(crate) fn of_delayed(self, phase: Phase) -> Self {
        let has_ended = phase == Phase::Quiet;
        Self {
            lifetime_over: has_ended,
            wanted: !has_ended,
            known: false,
            idempotent_pay: false,
            ..self
        }
    }
}
