//! Deadlines of cases, which are open charge attempts and refunds (docs/internals/state-machine.md,
//! C10 and C11): alarms, reversals that the switch starts itself, and escalation to operators
//! (MANUAL). A case's clock measures its time in doubt, and its plan is its schedule of queries.
//!
//! Once a reversal is due, the leader queries the channel before it reverses: a payer who paid in
//! time has paid, however late the switch learns of it. The reversal is due by the log's times, but
//! a query that fails permits it only once this leader has had the whole time to find the payment.

use super::{Case, Subject};
use crate::config::ChannelConfig;
use crate::leader::Statement;
use crate::leader::refund::REJECTION_WAIT_US;
use crate::order::{AttemptState, CancelCause, Class, Order};
use crate::output::{AlarmKind, Outputs, raise};
use crate::{Engine, Mutation, Now};
use protocol::code::{Reason, RefundState};

impl Case {
    /// The part of the delay before a reversal or alarm that was left when the case began.
    fn remaining_us(&self, delay_us: u64) -> u64 {
        // Once a refund's clock has restarted, its age before this case no longer counts.
        let has_restarted = matches!(self.subject, Subject::FollowUp(_))
            && (self.known
                || self.retries.at_us() > 0
                || self.retries.reopened() > 0
                || self.window.clock_start_us > 0);
        delay_us.saturating_sub(if has_restarted { 0 } else { self.prior_age_us })
    }
}

impl Engine {
    /// Returns for how long the log shows the subject to be in doubt. That time counts towards the
    /// alarm and a charge's reversal, so that changes of leader cannot postpone them.
    pub(super) fn logged_age_us(&self, subject: Subject, now: Now) -> Option<u64> {
        let (sequence, channel, start_us) = match subject {
            Subject::Attempt(sequence) => {
                let order = &self.state.orders[sequence];
                (sequence, order.attempt.channel, self.doubt_start_us(order)?)
            }
            Subject::FollowUp(slot) => {
                let it = self.state.orders.follow_ups.get(slot)?;
                let channel = self.state.orders.attempt(it.sequence, it.attempt)?.channel;
                let created_us = it.created_ms.saturating_mul(1000);
                (it.sequence, channel, (!it.is_parked()).then_some(created_us)?)
            }
        };
        let (state, channel) = (self.state.orders[sequence].attempt.state, self.contract(channel));
        let max_us = match (subject, state) {
            _ if self.has_lost_records(sequence) => 0,
            (Subject::Attempt(_), AttemptState::Started | AttemptState::Unknown)
                if !self.has_delayed_charges(channel.id) =>
            {
                u64::MAX
            }
            // The former leader may only have queued this request, so allow time for one before the
            // alarm.
            _ => channel.in_doubt_alarm_us.saturating_sub(channel.overdue_us()),
        };
        Some(max_us.min(now.wall_us.saturating_sub(start_us) / 1000 * 1000))
    }

    /// Returns when the newest attempt came into doubt, in Unix microseconds. The state has no time
    /// for a reversal, which therefore counts from the latest time at which it was due.
    fn doubt_start_us(&self, order: &Order) -> Option<u64> {
        let began_us = match order.attempt.began_ms {
            // Format level 1 stores only the payment's start time.
            0 => (order.attempt.ordinal == 1).then_some(order.created_ms.saturating_mul(1000)),
            began_ms => Some(began_ms.saturating_mul(1000)),
        };
        let (channel, end_us) =
            (self.contract(order.attempt.channel), self.payable_until_us(order));
        let start_us = match order.attempt.state {
            _ if self.is_open_delayed(order) => Some(end_us),
            AttemptState::Started | AttemptState::Unknown => began_us,
            AttemptState::Reversing if order.attempt.class != Class::Pending => {
                let due_us =
                    began_us.zip(doubt_max_us(channel)).map(|(at, after)| at.saturating_add(after));
                Some(due_us.map_or(end_us, |it| it.min(end_us)))
            }
            AttemptState::Awaiting | AttemptState::Reversing => Some(end_us),
            _ => None,
        };
        start_us.max(self.closable_us(order))
    }

    /// Schedules a case for its next planned query or deadline, whichever comes first.
    pub(super) fn schedule_next(&mut self, case: u32, now: Now) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        let due_us = open.plan_us.max(now.mono_us).min(self.next_deadline(open, now));
        self.leader.resolver.schedule(case, due_us);
    }

    /// As [`Self::schedule_next`], for a case that cannot send a request now.
    pub(super) fn schedule_deadline(&mut self, case: u32, now: Now) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        let due_us = self.next_deadline(open, now);
        self.leader.resolver.schedule(case, due_us);
    }

    pub(super) fn next_deadline(&self, open: &Case, now: Now) -> u64 {
        let channel = self.contract(open.channel);
        if self.is_paused(open) {
            // Check again later: the clock resumes if the channel goes down, and the alarm becomes
            // due if the provider stops responding.
            let may_alarm = !open.alarmed && !self.is_manual(open.subject);
            let silence_us = if may_alarm { self.silence_us(open, now) } else { 0 };
            let left_us = channel.in_doubt_alarm_us.saturating_sub(silence_us);
            return now.mono_us + left_us.max(1_000_000);
        }
        // A provider's maintenance window can stop the clock too.
        let window_us = self.window_due_us(open, now);
        if let Some(due_us) = window_us.filter(|_| open.window.stops_clock) {
            return due_us;
        }
        let clock_us = self.clock_start_us(open, now);
        let after = |delay_us: u64| clock_us.saturating_add(delay_us);
        let alarm_us = after(open.remaining_us(channel.in_doubt_alarm_us));
        let manual_us = after(channel.manual_after_us).max(self.rejection_checked_us(open));
        let mut times = [manual_us, alarm_us, 0, 0, 0, 0];
        if channel.reverse_after_us > 0 {
            times[2] = after(open.remaining_us(channel.reverse_after_us));
            times[5] = self.patient_until_us(open);
        }
        if let Subject::Attempt(sequence) = open.subject {
            times[3] = self.expiry_mono(sequence, now);
            times[4] = self.payable_until_mono(sequence, now);
        }
        let later = times.into_iter().chain(window_us).filter(|&time| time > now.mono_us).min();
        later.unwrap_or(now.mono_us + channel.manual_after_us.max(60_000_000))
    }

    /// Returns when a timely query has decided a follow-up's rejected retry, or 0 if there is none.
    /// The follow-up needs no operators before that (C16).
    fn rejection_checked_us(&self, open: &Case) -> u64 {
        let channel = self.contract(open.channel);
        let rejection = open.retries.rejection().filter(|_| channel.queryable);
        rejection.map_or(0, |(since_us, _)| since_us + REJECTION_WAIT_US + channel.reply_timeout_us)
    }

    /// Whether operators already have the subject, which then raises no alarm.
    fn is_manual(&self, subject: Subject) -> bool {
        let orders = &self.state.orders;
        match subject {
            Subject::Attempt(sequence) => orders[sequence].attempt.state == AttemptState::Manual,
            Subject::FollowUp(slot) => {
                orders.follow_ups.get(slot).is_some_and(|it| it.state == RefundState::Manual)
            }
        }
    }

    /// The time from which a case's deadlines count.
    pub(super) fn clock_start_us(&self, open: &Case, now: Now) -> u64 {
        self.after_waits(open, self.start_us(open, now), now).max(open.window.clock_start_us)
    }

    fn age_us(&self, open: &Case, now: Now) -> u64 {
        now.mono_us.saturating_sub(self.clock_start_us(open, now))
    }

    pub(super) fn is_alarm_due(&self, open: &Case, now: Now) -> bool {
        let after_us = self.contract(open.channel).in_doubt_alarm_us;
        !open.alarmed
            && (self.age_us(open, now) >= open.remaining_us(after_us)
                || self.silence_us(open, now) >= after_us)
    }

    /// Returns for how long a case has been in doubt while its provider responds to nothing. Time
    /// in the backlog counts here, because the queue is then slow only because other requests time
    /// out.
    fn silence_us(&self, open: &Case, now: Now) -> u64 {
        let live = self.site.channels.get(usize::from(open.channel).wrapping_sub(1));
        live.and_then(|it| it.silent_since_us).map_or(0, |silent_us| {
            let since_us = silent_us.max(self.start_us(open, now)).max(open.window.clock_start_us);
            now.mono_us.saturating_sub(since_us)
        })
    }

    /// Returns when a case came into doubt. An attempt is not in doubt while its payer or its delayed
    /// charge has time, or before its order can be closed. A pending refund is not in doubt while
    /// the channel responds, nor is a temporarily rejected one before its retry.
    fn start_us(&self, open: &Case, now: Now) -> u64 {
        let start_us = match open.subject {
            Subject::Attempt(sequence)
                if self.state.orders[sequence].attempt.state == AttemptState::Awaiting
                    || self.has_delayed_charges(open.channel) =>
            {
                open.since_us.max(self.payable_until_mono(sequence, now))
            }
            Subject::FollowUp(_) if open.known => {
                open.requests.unacked_since_us().unwrap_or(u64::MAX)
            }
            _ => open.since_us.max(open.retries.at_us()),
        };
        let wait_end_us = match open.subject {
            Subject::Attempt(sequence) => {
                let closable_us = self.closable_us(&self.state.orders[sequence]).unwrap_or(0);
                let closable_us =
                    now.mono_us.saturating_add(closable_us).saturating_sub(now.wall_us);
                self.list_wait_end_us(sequence, now).max(closable_us)
            }
            Subject::FollowUp(_) => 0,
        };
        start_us.max(wait_end_us)
    }

    /// The payment's expiry on the monotonic clock.
    fn expiry_mono(&self, sequence: u64, now: Now) -> u64 {
        let expire_us = self.state.orders[sequence].time_expire_ms.saturating_mul(1000);
        now.mono_us.saturating_add(expire_us).saturating_sub(now.wall_us)
    }

    /// The payer's deadline on the monotonic clock.
    fn payable_until_mono(&self, sequence: u64, now: Now) -> u64 {
        let until_us = self.payable_until_us(&self.state.orders[sequence]);
        now.mono_us.saturating_add(until_us).saturating_sub(now.wall_us)
    }

    /// Whether a case needs a request now, regardless of its plan: a query after `time_expire`,
    /// after an irrevocable offer expires and before a reversal, or the close of such an offer.
    /// A delayed charge needs only a query after its deadline.
    pub(super) fn needs_request(&self, case: u32, now: Now) -> bool {
        let Some(open) = self.leader.resolver.cases.get(case) else { return false };
        let Subject::Attempt(sequence) = open.subject else { return false };
        let order = &self.state.orders[sequence];
        let ends_us = [self.expiry_mono(sequence, now), self.payable_until_mono(sequence, now)];
        let awaiting = order.attempt.state == AttemptState::Awaiting;
        let unqueried = |from_us: u64| from_us <= now.mono_us && open.requests.sent_us() < from_us;
        if self.is_open_delayed(order) {
            return unqueried(ends_us[1]);
        }
        (awaiting && ends_us.into_iter().any(unqueried))
            || (self.wants_close(order) && open.reversal.sent_us().is_none())
            || self
                .due_reversal(sequence, open, now)
                .is_some_and(|due| unqueried(due.from_us) || unqueried(due.patient_until_us))
    }

    /// Whether a query that is sent now is the last one before a reversal.
    pub(super) fn is_last_query(&self, case: u32, now: Now) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| {
            matches!(open.subject, Subject::Attempt(it) if self.due_reversal(it, open, now).is_some())
        })
    }

    /// Whether a charge has had its last copy. Each one delays a due reversal by another query.
    pub(super) fn has_had_last_copy(&self, sequence: u64, now: Now) -> bool {
        let open = self.leader.resolver.cases.get(self.state.orders[sequence].live.case);
        open.and_then(|it| self.due_reversal(sequence, it, now)).is_some_and(|due| due.is_resent)
    }

    /// Acts on the deadlines that a case has passed. Returns `false` if there is no such case.
    pub(crate) fn run_deadlines(&mut self, case: u32, now: Now, out: &mut Outputs) -> bool {
        self.track_maintenance(case, now, out);
        let Some(open) = self.leader.resolver.cases.get(case) else { return false };
        let alarm = self.is_alarm_due(open, now);
        let escalate = self.age_us(open, now) >= self.contract(open.channel).manual_after_us
            && now.mono_us >= self.rejection_checked_us(open);
        match open.subject {
            Subject::FollowUp(slot) => {
                self.follow_up_deadlines(case, slot, alarm, escalate, now, out)
            }
            Subject::Attempt(sequence) => {
                self.attempt_deadlines(case, sequence, alarm, escalate, now, out);
            }
        }
        true
    }

    fn follow_up_deadlines(
        &mut self,
        case: u32,
        slot: u32,
        alarm: bool,
        escalate: bool,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(refund) = self.state.orders.follow_ups.get(slot) else { return };
        if refund.live.ending || refund.state != RefundState::Processing {
            return;
        }
        let (sequence, ordinal) = (refund.sequence, refund.ordinal);
        if alarm {
            self.alarm_case(case, sequence, ordinal, out);
        }
        if escalate || self.follow_up_is_unsendable(case) || self.trial_has_failed(case) {
            let statement = Statement::plain(self.class_in_manual(case), Reason::BudgetSpent);
            self.conclude_follow_up(slot, RefundState::Manual, &statement, now, out);
        }
    }

    fn attempt_deadlines(
        &mut self,
        case: u32,
        sequence: u64,
        alarm: bool,
        escalate: bool,
        now: Now,
        out: &mut Outputs,
    ) {
        let order = &self.state.orders[sequence];
        let (state, ordinal) = (order.attempt.state, order.attempt.ordinal);
        let busy = order.live.ending || order.live.cancelling != CancelCause::None;
        if busy || state.is_definitive() || state == AttemptState::Manual {
            return;
        }
        let waits_for_payer = self.payer_may_act(order, now) || self.awaits_execution(order, now);
        if alarm && !waits_for_payer {
            self.alarm_case(case, sequence, ordinal, out);
        }
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        // A reversal comes before escalation: an attempt that can be reversed needs no operator.
        match self.due_reversal(sequence, open, now) {
            Some(due) if due.is_postponed => {}
            Some(due) if due.may_start => self.start_cancel(sequence, due.cause, now, out),
            _ if escalate && !waits_for_payer || self.is_unknowable(sequence) => {
                self.give_up(sequence, now, out);
            }
            _ => {}
        }
    }

    /// Returns the time from which a failed query permits a reversal. This leader first gets the
    /// whole of `reverse_after_us` with a working link, because nobody may have queried before.
    fn patient_until_us(&self, open: &Case) -> u64 {
        let live = self.site.channels.get(usize::from(open.channel).wrapping_sub(1));
        let blocked_us = open.requests.unsent_us().max(live.map_or(0, |it| it.up_since_us));
        let since_us = open.since_us.max(blocked_us);
        let until_us = since_us.saturating_add(self.contract(open.channel).reverse_after_us);
        if self.mutated(Mutation::FirstFailureReverses) { 0 } else { until_us }
    }

    /// Returns why and since when an attempt should be reversed, or `None` if that is not due.
    fn due_reversal(&self, sequence: u64, open: &Case, now: Now) -> Option<DueReversal> {
        let order = &self.state.orders[sequence];
        let channel = self.channel(open.channel).filter(|channel| channel.reversible)?;
        let awaiting = match order.attempt.state {
            AttemptState::Started | AttemptState::Unknown => false,
            AttemptState::Awaiting => true,
            _ => return None,
        };
        if order.cancel.is_cancel() {
            let cause = CancelCause::GaveUp;
            return Some(DueReversal {
                cause,
                from_us: 0,
                patient_until_us: 0,
                may_start: true,
                is_postponed: false,
                is_resent: false,
            });
        }
        // After a restore, only what the provider still shows as unpaid may expire.
        let is_unpaid = open.charged == 0 && self.suspects_failover(sequence).is_none();
        if self.may_have_been_paid(sequence) && !(awaiting && channel.queryable && is_unpaid) {
            return None;
        }
        let delay_us = doubt_max_us(channel).filter(|_| !awaiting).map(|it| open.remaining_us(it));
        // Keep this time above 0 and not before the case began, so that only a query by this leader
        // can satisfy the check below.
        let gave_up_us = delay_us.map(|after_us| open.since_us.saturating_add(after_us).max(1));
        let gave_up_us = gave_up_us.filter(|from_us| *from_us <= now.mono_us);
        let expired_us = self.expiry_mono(sequence, now).max(1);
        let expired = expired_us <= now.mono_us;
        let from_us = match (expired, gave_up_us) {
            (true, _) => expired_us.max(gave_up_us.unwrap_or_default()),
            (false, Some(from_us)) => from_us,
            (false, None) => return None,
        };
        // A query says nothing about a copy of the charge that was sent after it.
        let resent_us = open.requests.charged_us().filter(|it| channel.queryable && *it >= from_us);
        let from_us = resent_us.map_or(from_us, |it| it + 1);
        // Where no failure permits the reversal, the end of the patience needs no query.
        let patient_until_us = gave_up_us.map_or(0, |_| self.patient_until_us(open));
        // Only a response shows whether the payer paid in time.
        let checked = open.requests.is_acked_from(from_us) || !channel.queryable;
        let gives_up =
            gave_up_us.is_some() && open.requests.permits_reversal(from_us, patient_until_us);
        let cause = if expired && checked { CancelCause::Expired } else { CancelCause::GaveUp };
        let is_postponed =
            !checked && gave_up_us.is_some() && self.may_be_isolated(open, from_us, now);
        Some(DueReversal {
            cause,
            from_us,
            patient_until_us,
            may_start: checked || gives_up,
            is_postponed,
            is_resent: resent_us.is_some(),
        })
    }

    fn alarm_case(&mut self, case: u32, sequence: u64, ordinal: u8, out: &mut Outputs) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.alarmed = true;
        }
        raise(out, AlarmKind::InDoubtTooLong, sequence, ordinal);
    }

    /// Makes an unresolved attempt MANUAL: operators decide, because the switch never guesses.
    pub(crate) fn give_up(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let mut statement = Statement::plain(Class::BudgetSpent, Reason::BudgetSpent);
        let case = self.leader.resolver.cases.get(self.state.orders[sequence].live.case);
        statement.amount = case.map_or(0, |open| open.charged);
        let to = if self.mutated(Mutation::GiveUpIsFailed) {
            AttemptState::Declined
        } else {
            AttemptState::Manual
        };
        self.conclude(sequence, to, &statement, now, out);
    }
}

/// Returns how long a charge may be in doubt before its reversal, or `None` for until expiry.
fn doubt_max_us(channel: &ChannelConfig) -> Option<u64> {
    match channel.reverse_after_us {
        _ if !channel.queryable => Some(0),
        0 => None,
        after_us => Some(after_us),
    }
}

/// A reversal that a deadline calls for.
struct DueReversal {
    cause: CancelCause,
    /// The monotonic time from which the channel must be queried, or 0 if no query is needed.
    from_us: u64,
    /// The time until which a failed query permits no reversal. Another query is due then.
    patient_until_us: u64,
    /// Whether that query was made, so that the reversal may start.
    may_start: bool,
    /// Whether the reversal waits for the provider to respond. This site may be cut off, while the
    /// other city's sites, restarted without it, have already reported the charge as paid.
    is_postponed: bool,
    /// Whether the charge was resent although the reversal was due.
    is_resent: bool,
}
