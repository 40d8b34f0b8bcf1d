//! The resolver, which drives open operations to an outcome (docs/internals/state-machine.md, C11).
//!
//! A *case* is the leader's in-memory state for one open attempt (a charge on one channel) or
//! follow-up (a refund, capture or profit share). Its *plan* is the channel's schedule of queries.
//! A due case queues at its channel, oldest first, and sends its request when the channel is up and
//! has capacity and budget (its limit on queries and retries per second). Routine work queues in
//! the channel's backlog instead. A case that stays unresolved becomes MANUAL, and waits for the
//! operators' decision (`deadline.rs`).

mod abandoned;
mod backlog;
mod bulk;
mod deadline;
mod delayed;
mod delayed_follow_ups;
mod dispatch;
mod inherited;
mod isolation;
mod maintenance;
mod manual;
mod missing;
mod next_request;
mod parking;
mod polls;
mod quiet_period;
mod renewals;
mod repeats;
mod requests;
mod result_codes;
mod retries;
mod reversal;
mod silence;
mod spacing;
mod throttled;
mod unfenced;

pub(crate) use abandoned::Abandoned;
pub(crate) use backlog::Backlog;
pub use inherited::FirstSend;
pub(crate) use manual::Recovery;

use super::refund::REJECTION_WAIT_US;
use super::{decline_reason, is_response};
use crate::collections::{Heap, NIL, Slab};
use crate::config::ChannelConfig;
use crate::input::{Evidence, Now, Operation, OperationId, Phase};
use crate::order::AttemptState;
use crate::record::Record;
use crate::{Engine, Outputs};
use inherited::FirstCopy;
use maintenance::Copies;
use protocol::channel::ChannelStatus;
use protocol::code::{OrderState, Reason, RefundState};
use protocol::id::ShortText;
use quiet_period::QuietPeriod;
use requests::{Ending, Requests};
use retries::{Retries, Sends};
use reversal::Reversal;
use std::collections::{BTreeMap, BTreeSet};

/// The attempt or follow-up of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The newest attempt of the payment with this sequence.
    Attempt(u64),
    /// The follow-up in this slot of the follow-ups' table.
    FollowUp(u32),
}

pub(crate) struct Case {
    pub(crate) subject: Subject,
    pub(crate) channel: u16,
    /// The time since which the subject is in doubt.
    pub(crate) since_us: u64,
    /// The subject's age at `since_us`, if that counts towards its reversal and alarm. It is kept
    /// apart, because the subject may be older than this process's monotonic clock.
    prior_age_us: u64,
    /// When the case's timer fires next.
    pub(crate) due_us: u64,
    /// When the query plan sends its next request.
    pub(crate) plan_us: u64,
    pub(crate) requests: Requests,
    sends: Sends,
    retries: Retries,
    reversal: Reversal,
    /// Queries in a row that got no response, although other requests did.
    ignored_queries: u8,
    /// When a wallet last reported that the charge has no outcome yet, or 0 if it never did.
    unconfirmed_us: u64,
    quiet: QuietPeriod,
    /// The latest time at which the charge or refund can have been sent, unless it is in flight.
    departed_us: u64,
    /// The provider's result code that the caller is shown. It may be empty.
    code: ShortText,
    /// The ID of the case's current timer.
    timer: u64,
    /// The position in the query plan.
    step: u16,
    /// Whether the provider has reported that it has the charge, or is processing the refund.
    pub(crate) known: bool,
    /// The amount that the provider last reported as charged during the reversal, or 0.
    pub(crate) charged: i64,
    /// Whether the provider had the charge before any leader sent a reversal.
    has_arrived: bool,
    /// The best sign of the channel's recovery since the follow-up or reversal was last sent.
    recovery: Option<Recovery>,
    /// Whether the next query is an extra one, which does not advance the plan.
    is_extra_query: bool,
    pub(crate) alarmed: bool,
    /// Whether the case waits in its channel's `ready` queue, or in a lane of its backlog.
    queued: bool,
    bulk: bulk::Bulk,
    /// The effect of the provider's maintenance windows on the case.
    window: maintenance::WindowState,
    /// Whether a record is proposed that marks the follow-up as unsent ("parked"), or ends that.
    is_parking: bool,
    backoff: throttled::Backoff,
    first_copy: FirstCopy,
    repeats: renewals::Repeats,
    /// Whether a query after its deadline has shown the delayed charge open, since the last close.
    is_close_due: bool,
    /// Until when polls are skipped while callbacks work.
    skip_until_us: u64,
    /// Until when no poll is skipped, because a caller has queried the payment.
    wanted_until_us: u64,
    /// Whether an offer's payer or a delayed charge still has time, so that nothing is in doubt.
    is_unpaid: bool,
    /// The merchant, if `is_unpaid` is due to a delayed charge.
    delayed_for: Option<u32>,
}

#[derive(Default)]
pub(crate) struct Resolver {
    pub(crate) cases: Slab<Case>,
    /// The number of cases, by channel. Entries stay, so only a channel's first case allocates.
    per_channel: BTreeMap<u16, u32>,
    due: Heap<(u32, u32)>,
    /// What a person must do so that a refund can go on, by case.
    advice: BTreeMap<u32, &'static str>,
    /// The acquirers' responses to follow-ups whose outcome is only proposed, by case.
    pub(crate) uncommitted: BTreeMap<u32, Evidence>,
    /// The cases of authorisations that only wait for their expiry.
    idle: BTreeSet<u32>,
    /// When a follow-up last succeeded, by channel and kind of request.
    succeeded_us: BTreeMap<missing::Endpoint, u64>,
    /// The outages during maintenance windows, by channel ID.
    outages: BTreeMap<u16, maintenance::Outage>,
    callbacks: BTreeMap<crate::Target, polls::CallbackScore>,
    /// When the provider last throttled a query about a charge in doubt.
    throttled_us: BTreeMap<crate::Target, u64>,
    /// The number of cases that only wait for their payer, or for a delayed charge to execute.
    pub(crate) unpaid: u64,
    /// The part of `unpaid` that is delayed charges.
    pub(crate) delayed: u64,
    /// The same by merchant. Entries stay, so only a merchant's first charge allocates.
    delayed_by_merchant: BTreeMap<u32, u64>,
}

/// The number of stale timers that is not worth a sweep.
const STALE_TIMERS: usize = 64;
/// The limit for pauses that double.
const PAUSE_MAX_US: u64 = 3_600_000_000;

impl Case {
    /// Whether its next request is neither in flight nor queued as urgent.
    fn can_expedite(&self) -> bool {
        self.requests.pending().is_none() && (!self.queued || self.bulk.lane.is_some())
    }

    /// Clears and returns the pending request, after its response or timeout.
    fn end_request(&mut self) -> Option<Operation> {
        self.reversal.on_request_end(self.requests.sent_us());
        self.requests.end()
    }

    /// Whether the newest request is a query that must be repeated.
    fn repeats_query(&self) -> bool {
        self.requests.must_repeat_query()
            && self.requests.sent_us() > self.reversal.sent_us().unwrap_or(0)
    }
}

impl Resolver {
    pub(crate) fn count(&self) -> u32 {
        self.cases.used() - self.idle.len() as u32
    }

    pub(crate) fn has_case_at(&self, channel: u16) -> bool {
        self.per_channel.get(&channel).is_some_and(|count| *count > 0)
    }

    pub(crate) fn next_due(&self) -> Option<u64> {
        self.due.first().map(|(due, _)| due)
    }

    /// Returns the monotonic time since which a case is open.
    pub(crate) fn since_us(&self, case: u32) -> Option<u64> {
        self.cases.get(case).map(|open| open.since_us)
    }

    pub(crate) fn schedule(&mut self, case: u32, due_us: u64) {
        let generation = self.cases.generation(case);
        if let Some(open) = self.cases.get_mut(case) {
            open.due_us = due_us;
            open.timer = self.due.push(due_us, (case, generation));
        }
        self.sweep();
    }

    /// Drops timers that were replaced or whose case is closed, once they are the majority. Such a
    /// timer may be set for `time_expire`, a week ahead.
    fn sweep(&mut self) {
        if self.due.len() > 2 * self.cases.used() as usize + STALE_TIMERS {
            let cases = &self.cases;
            self.due.retain(|timer, (case, generation)| {
                cases.live(case, generation).is_some_and(|open| open.timer == timer)
            });
        }
    }
}

impl Engine {
    /// Opens a case, or finds the open one.
    fn open_case(&mut self, subject: Subject, due_us: u64, now: Now) -> u32 {
        let (existing, channel) = match subject {
            Subject::Attempt(sequence) => {
                let order = &self.state.orders[sequence];
                (order.live.case, order.attempt.channel)
            }
            Subject::FollowUp(slot) => {
                let Some(refund) = self.state.orders.follow_ups.get(slot) else { return NIL };
                let attempt = self.state.orders.attempt(refund.sequence, refund.attempt);
                (refund.live.case, attempt.map_or(0, |attempt| attempt.channel))
            }
        };
        if existing != NIL {
            return existing;
        }
        *self.leader.resolver.per_channel.entry(channel).or_default() += 1;
        let prior_age_us = self.logged_age_us(subject, now).unwrap_or(0);
        let case = self.leader.resolver.cases.insert(Case {
            subject,
            channel,
            since_us: now.mono_us,
            prior_age_us,
            due_us,
            plan_us: due_us,
            requests: Requests::default(),
            sends: Sends::UNKNOWN,
            retries: Retries::default(),
            reversal: Reversal::default(),
            ignored_queries: 0,
            unconfirmed_us: 0,
            quiet: QuietPeriod::since(now),

            departed_us: now.mono_us,
            code: ShortText::EMPTY,
            timer: 0,
            step: 0,
            known: false,
            charged: 0,
            has_arrived: false,
            recovery: Some(Recovery::Connected),
            is_extra_query: false,
            alarmed: false,
            queued: false,
            bulk: bulk::Bulk::default(),
            window: maintenance::WindowState::default(),
            is_parking: false,
            backoff: throttled::Backoff::default(),
            first_copy: FirstCopy::MaybeSent,
            repeats: renewals::Repeats::default(),
            is_close_due: false,
            skip_until_us: 0,
            wanted_until_us: 0,
            is_unpaid: false,
            delayed_for: None,
        });
        self.link_case(subject, case);
        self.leader.resolver.schedule(case, due_us);
        case
    }

    fn link_case(&mut self, subject: Subject, case: u32) {
        match subject {
            Subject::Attempt(sequence) => self.state.live_mut(sequence).case = case,
            Subject::FollowUp(slot) => {
                if let Some(live) = self.state.follow_up_live_mut(slot) {
                    live.case = case;
                }
            }
        }
    }

    /// Closes a case; its queue entries go stale.
    pub(super) fn close_case(&mut self, case: u32) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        if open.requests.pending().is_some() {
            self.release_request(case, open.channel);
        }
        self.leave_backlog(case);
        let Some(closed) = self.leader.resolver.cases.remove(case) else { return };
        self.leader.resolver.per_channel.entry(closed.channel).and_modify(|count| *count -= 1);
        self.leader.resolver.unpaid -= u64::from(closed.is_unpaid);
        self.leader.resolver.recount_delayed(closed.delayed_for, None);
        self.link_case(closed.subject, NIL);
        self.leader.resolver.idle.remove(&case);
        self.leader.resolver.advice.remove(&case);
        self.leader.resolver.uncommitted.remove(&case);
        self.leader.resolver.sweep();
    }

    /// Ends the case's pending request, with or without a response from the provider.
    pub(super) fn end_case_request(&mut self, case: u32, id: OperationId, evidence: &Evidence) {
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        let responded = is_response(evidence);
        let ending = match evidence {
            _ if responded => Ending::Response,
            _ if open.backoff.is_only_throttled() => Ending::Throttled,
            Evidence::Response { detail: Evidence::FOUND | Evidence::UNPAID, .. } => Ending::Unpaid,
            _ => Ending::Failed,
        };
        if responded {
            open.quiet.on_response(id.phase);
        }
        if responded && id.operation == Operation::Reverse {
            open.reversal.on_response();
        }
        if open.requests.on_result(id.operation, ending, self.now) {
            open.end_request();
            let channel = open.channel;
            self.release_request(case, channel);
        }
    }

    /// Returns whether a response in this phase dates from after the charge could last arrive, and
    /// whether the reversal is rejected for good. An outstanding reversal may still be executed, so
    /// a success that was reported before it proves nothing.
    pub(super) fn case_facts(
        &self,
        case: u32,
        phase: Phase,
        channel: &ChannelConfig,
        now: Now,
    ) -> (bool, bool) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return (false, false) };
        let is_conclusive = open.quiet.is_conclusive(phase, channel.max_msg_life_us, now);
        let is_pending = open.requests.pending() == Some(Operation::Reverse);
        (is_conclusive, open.reversal.is_always_rejected() && !is_pending)
    }

    /// Whether a reversal is outstanding, so that a response may belong to an earlier one.
    pub(super) fn reversal_is_open(&self, case: u32) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| open.reversal.is_outstanding())
    }

    /// Notes that the provider has the charge, or is processing the refund.
    pub(super) fn mark_case_known(&mut self, case: u32) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.known = true;
        }
    }

    /// Notes the amount that the provider reports as charged, or 0 if the charge is undone.
    pub(super) fn set_case_charged(&mut self, case: u32, amount: i64) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.charged = amount;
        }
    }

    /// Notes that the charge has failed, and that the provider requires its reversal.
    pub(super) fn set_case_failure(&mut self, case: u32, reason: Reason) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.reversal.on_charge_failed(reason);
        }
    }

    /// Notes a query that never left this site.
    pub(super) fn on_query_unsent(&mut self, case: u32) {
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        open.requests.on_query_unsent(self.now);
        // If the query was to verify a reversal, repeat the query, not the reversal. The query may
        // have expired in a full send queue, which more reversals would keep full.
        if open.reversal.may_have_arrived() {
            open.reversal.query_next();
        }
    }

    /// Discounts the last reversal or close, which never left this site.
    pub(super) fn on_reversal_unsent(&mut self, case: u32) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.reversal.on_missed();
            // In MANUAL, each sign of a recovery allows one retry. An unsent one does not count.
            if open.reversal.effect_by_us().is_some() {
                open.recovery.get_or_insert(Recovery::Connected);
            }
        }
    }

    /// A query has found a cancelled payment's order still open, so the next step is another close.
    pub(super) fn allow_another_close(&mut self, sequence: u64) {
        let order = &self.state.orders[sequence];
        if self.wants_close(order)
            && let Some(open) = self.leader.resolver.cases.get_mut(order.live.case)
        {
            open.reversal.on_missed();
        }
    }

    pub(super) fn case_failure(&self, case: u32) -> Option<Reason> {
        self.leader.resolver.cases.get(case)?.reversal.failure()
    }

    /// Whether a failed charge is unchanged after enough reversals for its decline to be final.
    pub(super) fn reversals_exhausted(&self, case: u32) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| open.reversal.is_exhausted())
    }

    pub(super) fn case_is_known(&self, case: u32) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| open.known)
    }

    /// Marks the attempt as in doubt, and schedules its first query for `first_us`.
    pub(super) fn mark_in_doubt(
        &mut self,
        sequence: u64,
        first_us: u64,
        now: Now,
        out: &mut Outputs,
    ) {
        let attempt = &self.state.orders[sequence].attempt;
        let (state, ordinal) = (attempt.state, attempt.ordinal);
        let case = self.open_case(Subject::Attempt(sequence), first_us, now);
        self.count_unpaid(case, now);
        if state == AttemptState::Started {
            self.propose(now, &Record::Doubt { sequence, attempt: ordinal }, out);
        }
    }

    /// Applies the deadlines after an inconclusive response, then schedules the next request.
    pub(super) fn continue_case(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let case = self.state.orders[sequence].live.case;
        self.run_deadlines(case, now, out);
        self.next_step(case, now);
    }

    /// Schedules the next request. An extra query does not advance the plan.
    pub(super) fn next_step(&mut self, case: u32, now: Now) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        if open.requests.pending().is_some() || open.queued {
            return;
        }
        let is_urgent = self.needs_request(case, now);
        let delay =
            if is_urgent { 0 } else { self.pause(open, now).max(self.parked_pause_us(open, now)) };
        self.end_wait(case, now);
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        if !std::mem::take(&mut open.is_extra_query) || is_urgent || open.plan_us <= now.mono_us {
            open.step = open.step.saturating_add(1);
            open.plan_us = now.mono_us.saturating_add(delay);
        }
        // The alarm has no timer while a request is in flight, so it may have fallen due unnoticed.
        if self.leader.resolver.cases.get(case).is_some_and(|it| self.is_alarm_due(it, now)) {
            return self.leader.resolver.schedule(case, now.mono_us);
        }
        self.schedule_next(case, now);
    }

    /// Returns how long the plan waits before its next request, in microseconds.
    fn pause(&self, open: &Case, now: Now) -> u64 {
        let repeat_us = self.repeat_pause_us(open.subject, now);
        if let Some(pause_us) = repeat_us.or_else(|| self.delayed_pause_us(open, now)) {
            return pause_us;
        }
        let channel = self.channel(open.channel);
        let (payer, grows) = match open.subject {
            Subject::Attempt(sequence) => {
                let order = &self.state.orders[sequence];
                let is_manual = order.attempt.state == AttemptState::Manual;
                (self.payer_may_act(order, now), is_manual || self.outcome_awaits_list(sequence))
            }
            // A refund may take days. A provider's own refund plan allows for that.
            Subject::FollowUp(slot) => {
                let refund = self.state.orders.follow_ups.get(slot);
                let manual = refund.is_some_and(|refund| refund.state == RefundState::Manual);
                let has_own_plan = !self.contract(open.channel).refund_plan_us.is_empty();
                (false, manual || open.known && !has_own_plan)
            }
        };
        let is_follow_up = matches!(open.subject, Subject::FollowUp(_));
        let rejected_until =
            open.retries.rejection().map(|(since_us, _)| since_us + REJECTION_WAIT_US);
        let held_until = open.retries.is_next().then_some(open.retries.at_us()).or(rejected_until);
        if let Some(until_us) = held_until.filter(|until_us| *until_us > now.mono_us) {
            return until_us - now.mono_us;
        }
        if let Some(by_us) = open.reversal.effect_by_us() {
            return by_us.saturating_sub(now.mono_us).max(1000);
        }
        let close_wait_us = self.close_wait_us(open, now);
        let plan = match channel {
            // The payer can still pay an order that cannot be closed yet, so it is polled as before.
            Some(it) if close_wait_us > 0 => {
                let poll_us = it.payer_plan_us.last().copied().unwrap_or(close_wait_us);
                return poll_us.min(close_wait_us).max(1000);
            }
            // An accepted reversal proves nothing; only the state of the charge does.
            Some(it)
                if open.reversal.needs_query()
                    && it.queries_reversals()
                    && !open.repeats_query() =>
            {
                return 1000;
            }
            Some(channel) if is_follow_up && !channel.refund_plan_us.is_empty() => {
                &channel.refund_plan_us
            }
            Some(channel) if payer => &channel.payer_plan_us,
            Some(channel) => &channel.query_plan_us,
            None => return PAUSE_MAX_US,
        };
        let last = plan.len().saturating_sub(1);
        let step = usize::from(open.step);
        // One millisecond at least, so that an empty or zero plan cannot spin.
        let delay = plan.get(step.min(last)).copied().unwrap_or(1_000_000).max(1000);
        if !grows {
            return delay.saturating_mul(open.reversal.backoff());
        }
        let doubled = delay.saturating_mul(1 << (step - step.min(last)).min(20));
        doubled.min(PAUSE_MAX_US.max(delay))
    }

    /// Resends a charge that the provider never received, under the same charge ID.
    pub(super) fn resend(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        if self.has_had_last_copy(sequence, now) {
            return self.continue_case(sequence, now, out);
        }
        let case = self.state.orders[sequence].live.case;
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.retries.set_next(true);
        }
        self.start_now(case, now, out);
    }

    /// Counts a rejected reversal, and makes the next request a query about the charge.
    pub(super) fn on_reversal_rejected(&mut self, sequence: u64, now: Now) {
        let case = self.state.orders[sequence].live.case;
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.reversal.on_rejected();
            open.reversal.query_next();
        }
        self.next_step(case, now);
    }

    /// Makes a case due now. If it fell due while its cancellation was only proposed, it had
    /// nothing to send, and would otherwise sleep until its next deadline.
    pub(super) fn wake_case(&mut self, sequence: u64, now: Now) {
        let case = self.state.orders[sequence].live.case;
        if self.leader.resolver.cases.get(case).is_some_and(Case::can_expedite) {
            self.leader.resolver.schedule(case, now.mono_us);
        }
    }

    /// Sends one extra query at once, within the budget.
    pub(super) fn query_soon(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let case = self.state.orders[sequence].live.case;
        let channel = self.channel(self.state.orders[sequence].attempt.channel);
        // Queueing replaces the case's timer, and without a response nothing would set it again.
        let has_request = channel.is_some_and(|it| self.next_operation(case, it, now).is_some());
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        if has_request && open.can_expedite() {
            open.is_extra_query = true;
            let channel = open.channel;
            self.queue(case, now);
            self.run_ready(channel, now, out);
        }
    }

    /// Opens or restarts the case of an attempt that has become AWAITING, REVERSING or MANUAL.
    pub(super) fn restart_case(&mut self, sequence: u64, due_us: u64, now: Now) -> u32 {
        let case = self.open_case(Subject::Attempt(sequence), due_us, now);
        self.update_idle(case, now);
        self.count_unpaid(case, now);
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            (open.since_us, open.step, open.plan_us) = (now.mono_us, 0, due_us);
            (open.alarmed, open.prior_age_us) = (false, 0);
            open.retries.set_next(false);
            open.reversal.reverse_next();
        }
        self.schedule_next(case, now);
        case
    }

    /// Records and returns whether the case is an authorisation that only awaits its capture.
    fn update_idle(&mut self, case: u32, now: Now) -> bool {
        let subject = self.leader.resolver.cases.get(case).map(|open| open.subject);
        let is_idle =
            matches!(subject, Some(Subject::Attempt(it)) if self.awaits_capture(it, now.wall_us));
        let idle = &mut self.leader.resolver.idle;
        if is_idle {
            idle.insert(case);
        } else {
            idle.remove(&case);
        }
        is_idle
    }

    /// Starts the polling plan for an attempt that waits for its payer.
    pub(super) fn await_payer(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let case = self.restart_case(sequence, now.mono_us, now);
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        let pause_us = self.pause(open, now);
        // Most payers pay within 1.5 pauses, and their callbacks make the first poll needless.
        let skip_us = (pause_us + pause_us / 2).min(self.contract(open.channel).slow_poll_us);
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            (open.step, open.plan_us) = (1, now.mono_us.saturating_add(pause_us));
            open.skip_until_us = now.mono_us + skip_us;
        }
        self.run_deadlines(case, now, out);
        self.schedule_next(case, now);
    }

    /// Sends a case's request at once, or queues it when its channel is down or full. First sends
    /// do not count in the resolver's budget.
    pub(crate) fn start_now(&mut self, case: u32, now: Now, out: &mut Outputs) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        match self.starts_as_bulk(case, open.channel, now) {
            Some(is_bulk) => self.send_next(case, is_bulk, now, out),
            None => self.queue(case, now),
        }
    }

    /// Opens a follow-up's case. `resend` is set if the follow-up has yet to be sent.
    pub(crate) fn open_follow_up_case(
        &mut self,
        slot: u32,
        resend: bool,
        due_us: u64,
        now: Now,
    ) -> u32 {
        let case = self.open_case(Subject::FollowUp(slot), due_us, now);
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.retries.set_next(resend);
        }
        case
    }

    /// Notes that the case's refund or reversal has not been sent yet.
    pub(crate) fn mark_never_sent(&mut self, case: u32) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.sends.mark_never_sent();
            open.window.copies = Copies::Unprocessed;
        }
    }

    /// Notes that a provider rejected a follow-up that may have been sent before. That proves nothing
    /// about the earlier request.
    pub(super) fn note_follow_up_rejection(&mut self, case: u32, evidence: &Evidence, now: Now) {
        let channel = self.leader.resolver.cases.get(case).map_or(0, |open| open.channel);
        if !self.contract(channel).rules.rejected_repeat_counts {
            return;
        }
        if let Evidence::Response {
            status: ChannelStatus::Unavailable, detail, channel_ref, ..
        } = evidence
            && *detail != 0
            && let Some(open) = self.leader.resolver.cases.get_mut(case)
        {
            open.retries.on_rejected(decline_reason(*detail), now);
            open.code = *channel_ref;

            self.leader.resolver.advice.remove(&case);
        }
    }

    pub(super) fn case_rejection(&self, case: u32) -> Option<(u64, Reason)> {
        self.leader.resolver.cases.get(case).and_then(|open| open.retries.rejection())
    }

    /// Keeps querying a MANUAL case, with growing pauses.
    pub(super) fn query_slowly(&mut self, case: u32, now: Now) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        let steps = self.channel(open.channel).map_or(1, |channel| channel.query_plan_us.len());
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            (open.since_us, open.step, open.is_extra_query) = (now.mono_us, steps as u16, false);
        }
        self.leader.resolver.advice.remove(&case);
        self.next_step(case, now);
    }

    /// Restarts the case of a follow-up that has left MANUAL.
    pub(super) fn restart_follow_up(&mut self, slot: u32, now: Now, out: &mut Outputs) {
        let case = self.open_follow_up_case(slot, false, now.mono_us, now);
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            (open.since_us, open.step, open.alarmed) = (now.mono_us, 0, false);
            open.retries.on_reopened();
        }
        self.start_now(case, now, out);
    }

    /// Resumes a payment at a new leader (docs/internals/state-machine.md, C7). Each open operation
    /// is in doubt unless its response will be forwarded, so it is queried before any resend.
    pub(super) fn take_over(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let order = &self.state.orders[sequence];
        if !order.state.is_final() {
            self.leader.payer_usage.opened(order);
        }
        if order.is_authorisation() && !order.state.is_final() {
            self.leader.authorisations.insert(sequence);
        }
        for attempt in self.state.orders.abandoned(sequence) {
            self.leader.abandoned.add((sequence, attempt.ordinal), now);
        }
        let state = order.attempt.state;
        match state {
            AttemptState::Awaiting if self.is_capturing(sequence) => {}
            AttemptState::Awaiting | AttemptState::Unknown
                if self.resume_delayed(sequence, now) => {}
            AttemptState::Awaiting if self.resume_polls(sequence, now) => {}
            AttemptState::Started => self.take_over_started(sequence, now, out),
            AttemptState::Unknown
            | AttemptState::Awaiting
            | AttemptState::Reversing
            | AttemptState::Manual => {
                self.open_case(Subject::Attempt(sequence), now.mono_us, now);
            }
            AttemptState::Succeeded | AttemptState::Declined | AttemptState::Void => {
                if self.state.orders[sequence].state == OrderState::Processing {
                    self.advance(sequence, now, out);
                }
            }
        }
        let open: Vec<u32> = self
            .follow_ups_of(sequence)
            .filter(|(_, refund)| refund.is_open() && !refund.proposed)
            .map(|(slot, _)| slot)
            .collect();
        for slot in open {
            let case = self.open_follow_up_case(slot, false, now.mono_us, now);
            self.inherit_parked(case);
            self.inherit_follow_up(slot, now);
        }
    }

    fn take_over_started(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let lacks_offer = self.lacks_offer(sequence);
        if lacks_offer {
            self.leader.interrupted.insert(sequence);
        }
        match self.inherit_charge(sequence) {
            true => {}
            false if lacks_offer => self.apply_no_response(sequence, now, out),
            false => {
                self.mark_in_doubt(sequence, now.mono_us, now, out);
                let case = self.state.orders[sequence].live.case;
                if let Some(open) = self.leader.resolver.cases.get_mut(case) {
                    open.first_copy = FirstCopy::WithPredecessor;
                }
            }
        }
    }
}
