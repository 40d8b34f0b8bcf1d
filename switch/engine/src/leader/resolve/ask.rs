//! Due cases queue at their channel, and send their next operation when it has room and budget.

use super::{FirstCopy, REFUSALS_MAX, Subject};
use crate::config::ChannelConfig;
use crate::input::{Now, Operation};
use crate::order::{AttemptState, CancelCause};
use crate::{Engine, Outputs};
use protocol::code::RefundState;

const HELD: &str = "its channel is held since a restore: if the provider's bill shows that the \
    money was already refunded, decide it as moved; only then end the hold with the steps in \
    `payswitch admin status` (docs/providers/setup.md#held-channels)";
const NOT_RESUMED: &str = "it is sent after `payswitch admin restore resume`";
/// Bulk work gets at least one request in so many of a channel's budget.
const BULK_EVERY: u64 = 10;

impl Engine {
    /// Queues the cases that are due, then asks as many as the channels can take.
    pub(crate) fn work_due(&mut self, now: Now, out: &mut Outputs) {
        while let Some((case, generation)) = self.leader.resolver.due.pop_due(now.mono_us) {
            let current = self.leader.resolver.cases.live(case, generation);
            if let Some(timer) = current.filter(|it| it.due_us <= now.mono_us).map(|it| it.timer) {
                self.fall_due(case, now, out);
                debug_assert!(
                    self.leader
                        .resolver
                        .cases
                        .live(case, generation)
                        .is_none_or(|it| it.timer != timer),
                    "an open case has no timer"
                );
            }
        }
        for number in 1..=self.site.channels.len() as u16 {
            self.run_ready(number, now, out);
        }
    }

    fn fall_due(&mut self, case: u32, now: Now, out: &mut Outputs) {
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        if let Some(operation) = open.end_request() {
            // Its answer is overdue; the next question comes by the plan.
            open.time_out();
            if operation == Operation::Refund {
                open.left_us = now.mono_us;
            }
            if operation == Operation::Reverse {
                // It may be carried out yet: one more must be refused.
                open.refused = open.refused.min(REFUSALS_MAX - 1);
            }
            let channel = open.channel;
            if let Some(live) = self.live_channel(channel) {
                live.timeouts += 1;
            }
            self.release_request(case, channel);
            self.channel_is_silent(channel, now);
            self.follow_up_is_unanswered(case, operation == Operation::QueryRefund, now);
            self.judge(case, now, out);
            if self.leader.resolver.cases.get(case).is_some_and(|open| open.queued) {
                return self.schedule_deadline(case, now);
            }
            return self.next_step(case, now);
        }
        if !self.judge(case, now, out) {
            return;
        }
        let owed = self.owes_question(case, now);
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        if owed {
            // Silence is followed up by the plan from its start.
            (open.step, open.plan_us) = (0, now.mono_us);
        }
        let is_due = open.plan_us <= now.mono_us && (owed || !self.skip_poll(case, now));
        if is_due && !self.back_off(case, owed, now) {
            self.queue(case, now);
        } else {
            self.schedule_next(case, now);
        }
    }

    pub(super) fn queue(&mut self, case: u32, now: Now) {
        if self.update_resting(case, now) {
            return self.schedule_deadline(case, now);
        }
        self.count_unpaid(case, now);
        let lane = self.waiting_lane(case, now);
        if lane.is_none() {
            self.end_wait(case, now);
        }
        let generation = self.leader.resolver.cases.generation(case);
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        let is_in_flight = open.asked.is_some();
        if !std::mem::replace(&mut open.queued, true) {
            let (mut since, number, subject) = (open.since_us, open.channel, open.subject);
            self.count_doubt(subject);
            if let Subject::Attempt(sequence) = subject {
                since += self.leader.payer_usage.yield_us(&self.state.orders[sequence]);
            }
            if let Some(lane) = lane {
                self.begin_wait(case, lane, now);
            } else if let Some(channel) = self.live_channel(number) {
                channel.ready.push(since, (case, generation));
            }
        }
        // A request in flight keeps its timeout: it may hold the slot for which the case now waits.
        if !is_in_flight {
            self.schedule_deadline(case, now);
        }
    }

    pub(super) fn run_ready(&mut self, number: u16, now: Now, out: &mut Outputs) {
        while self.has_room(number) {
            let channel = &mut self.site.channels[usize::from(number) - 1];
            let first = channel.ready.first().map(|(_, entry)| entry);
            let open = first.and_then(|(case, of)| self.leader.resolver.cases.live(case, of));
            if first.is_some() && !open.is_some_and(|it| it.queued && it.bulk.lane.is_none()) {
                channel.ready.pop();
                continue;
            }
            let has_bulk = channel.backlog.next_due().is_some_and(|due| due <= now.mono_us);
            if first.is_none() && !has_bulk || !channel.budget.take(now.mono_us) {
                return;
            }
            channel.spent += 1;
            let is_bulk = has_bulk && (first.is_none() || channel.spent.is_multiple_of(BULK_EVERY));
            let next = match is_bulk {
                true => channel.backlog.pop(now.mono_us),
                false => channel.ready.pop().map(|(_, (case, _))| case),
            };
            if let Some(case) = next {
                // The budget is for queries and retries.
                if is_bulk && self.leader.resolver.cases.get(case).is_some_and(|it| !it.sent) {
                    channel.budget.give_back();
                }
                self.ask(case, is_bulk, now, out);
            }
        }
    }

    /// Asks the channel what this case needs next.
    pub(super) fn ask(&mut self, case: u32, is_bulk: bool, now: Now, out: &mut Outputs) {
        let due_us = self.end_wait(case, now).unwrap_or(now.mono_us);
        let (turn, before) = ((self.lane_of(case, now), is_bulk, due_us), out.sends.len());
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        open.queued = false;
        let (subject, number) = (open.subject, open.channel);
        // The earlier question is superseded; its late answer still counts.
        if open.asked.take().is_some() {
            self.release_request(case, number);
        }
        if let Subject::Refund(place) = subject
            && self.settle_by_list(place, now, out)
        {
            return self.schedule_deadline(case, now);
        }
        let Some(channel) = self.channel(number) else { return };
        let Some(operation) = self.next_operation(case, channel, now) else {
            self.resume_follow_up(case, now, out);
            return self.schedule_deadline(case, now);
        };
        // Closing an offer undoes no payment.
        let is_direct_query = operation == Operation::Query && !channel.rules.offers;
        let is_last = is_direct_query && self.silence_would_reverse(case, now);
        // A customer waits for a barcode's next query, and a late response still counts.
        let is_hurried = is_direct_query && !is_last;
        let full_timeout = channel.reply_timeout_us;
        let timeout = if is_hurried { channel.overdue_us() } else { full_timeout };
        if operation == Operation::Refund && self.awaits_resume() {
            return self.refund_is_turned_away(case, Some(NOT_RESUMED), now);
        }
        if operation == Operation::Refund && self.is_held(number) {
            return self.refund_is_turned_away(case, Some(HELD), now);
        }
        let is_manual = |it: u64| self.state.orders[it].attempt.state == AttemptState::Manual;
        let delays_decision =
            channel.queryable && matches!(subject, Subject::Attempt(it) if is_manual(it));
        let recalls = channel.rules.recalls_reversals;
        let (takes_turns, life_us) = (channel.takes_turns(), channel.max_msg_life_us);
        if operation == Operation::Refund
            && (self.postpone_refund(case, now) || self.unpark(case, turn, now, out))
        {
            return;
        }
        self.count_ignored_query(case, now);
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        let (again, phase) = (open.sent, open.quiet.send(operation, life_us, now));
        match operation {
            Operation::Charge => {
                (open.resend, open.first_copy) = (false, FirstCopy::MaybeSent);
                open.left_us = now.mono_us + timeout;
            }
            Operation::Refund => {
                // The refusal of an earlier request says nothing about this one.
                (open.resend, open.sent, open.refusal) = (false, true, None);
                (open.repeated, open.recovery) = (again, None);
                open.window.copy_is_sent();
                if open.turned_away > 0 {
                    open.step = 0;
                }
            }
            Operation::Query => {
                open.ask_charge = false;
                open.count_query(is_last, full_timeout, now);
            }
            Operation::Reverse => {
                (open.lands_by_us, open.recovery, open.reversed_us) = (None, None, now.mono_us);
                if delays_decision {
                    open.reverses_in_manual(life_us.max(timeout), now);
                }
                open.reversals = open.reversals.saturating_add(1);
                (open.sent, open.repeated) = (true, again);
                open.ask_charge |= takes_turns;
                (open.has_reversed, open.reversal_left) = (true, !recalls);
                open.recalls = open.recalls.saturating_add(recalls.into());
            }
            Operation::QueryRefund => {}
        }
        (open.asked, open.asked_us, open.is_inherited) = (Some(operation), now.mono_us, false);
        open.backoff.request_is_sent();
        if open.unheard_us == 0 && operation != Operation::Reverse {
            open.unheard_us = now.mono_us;
        }
        if let Some(live) = self.live_channel(number) {
            live.in_flight += 1;
        }
        self.leader.resolver.schedule(case, now.mono_us + timeout);
        let priority = self.take_slot(case, turn);
        self.poll_is_sent(case, now);
        match subject {
            Subject::Attempt(sequence) => {
                let order = &self.state.orders[sequence];
                let phase = self
                    .phase_of_offer(order, now)
                    .filter(|_| operation != Operation::Charge)
                    .unwrap_or(phase);
                self.send_in(phase, number, (sequence, order.attempt.ordinal), operation, out);
            }
            Subject::Refund(place) => self.send_refund(number, place, operation, again, out),
        }
        out.sends[before..].iter_mut().for_each(|send| send.priority = priority);
    }

    /// `None` when the case has nothing to ask now.
    fn next_operation(&self, case: u32, channel: &ChannelConfig, now: Now) -> Option<Operation> {
        let open = self.leader.resolver.cases.get(case)?;
        let sequence = match open.subject {
            Subject::Refund(place) => {
                let refund = self.state.orders.refunds.get(place)?;
                if refund.live.ending || !refund.is_open() || self.refund_is_spent(case) {
                    return None;
                }
                // Operators may be about to say that it failed, or a lost log may have said so.
                if refund.state == RefundState::Manual || self.is_restored_share(refund) {
                    return channel.queryable.then_some(Operation::QueryRefund);
                }
                // A refund number moves money once: without queries it is sent again.
                let again = open.resend || !channel.queryable;
                return Some(if again { Operation::Refund } else { Operation::QueryRefund });
            }
            Subject::Attempt(sequence) => sequence,
        };
        let order = &self.state.orders[sequence];
        if order.live.ending || order.live.cancelling != CancelCause::None {
            return None;
        }
        let wanted = !order.cancel.is_cancel() && !order.expired(now.wall_us);
        match order.attempt.state {
            AttemptState::Reversing if open.ask_charge && channel.queryable => {
                Some(Operation::Query)
            }
            AttemptState::Reversing if self.reverses_too_soon(sequence, open, now) => {
                Some(Operation::Query)
            }
            AttemptState::Reversing => Some(Operation::Reverse),
            // The query after a close goes first, and the plan paces the next one.
            _ if self.wants_close(order) && !open.reversal_left && !open.ask_charge => {
                Some(Operation::Reverse)
            }
            AttemptState::Started | AttemptState::Unknown | AttemptState::Awaiting => {
                let may_resend = channel.idempotent_pay
                    && !order.live.in_flight
                    && !self.may_have_been_paid(sequence);
                let resends = may_resend && (open.resend || !channel.queryable);
                if wanted && (resends || open.first_copy == FirstCopy::Unsent) {
                    return Some(Operation::Charge);
                }
                channel.queryable.then_some(Operation::Query)
            }
            AttemptState::Manual if open.resend && order.attempt.reversal_started => {
                Some(Operation::Reverse)
            }
            AttemptState::Manual if channel.queryable => Some(Operation::Query),
            // The reversal is in the log, so it may be sent again.
            AttemptState::Manual if order.attempt.reversal_started => Some(Operation::Reverse),
            _ => None,
        }
    }
}
