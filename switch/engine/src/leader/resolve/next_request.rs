//! Chooses and sends the next request of a *case*, the leader's state for one open charge attempt
//! or follow-up (such as a refund).

use super::bulk::Turn;
use super::{Case, FirstCopy, Subject};
use crate::config::ChannelConfig;
use crate::input::{Now, Operation, Phase};
use crate::order::{AttemptState, CancelCause};
use crate::{Engine, Outputs};
use protocol::code::RefundState;

const HELD_ADVICE: &str = "its channel is held since a restore: if the provider's bill shows that the \
    money was already refunded, decide it as moved; only then end the hold with the steps in \
    `payswitch admin status` (docs/providers/setup.md#held-channels)";
const NOT_RESUMED_ADVICE: &str = "it is sent after `payswitch admin restore resume`";

/// A request that a case is about to send.
#[derive(Clone, Copy)]
struct Request {
    operation: Operation,
    timeout_us: u64,
    /// Whether it is the last query before a reversal.
    is_last: bool,
    /// Whether operators must wait for its effect before they decide.
    delays_decision: bool,
}

impl Case {
    /// Notes a request, and returns its phase.
    fn on_sent(&mut self, request: Request, channel: &ChannelConfig, now: Now) -> Phase {
        let Request { operation, timeout_us, .. } = request;
        let phase = self.quiet.on_send(operation, channel.max_msg_life_us, now);
        match operation {
            Operation::Charge => self.on_charge_sent(timeout_us, channel, now),
            Operation::FollowUp => self.on_follow_up_sent(now),
            Operation::Query => {
                self.reversal.reverse_next();
                self.requests.count_query(request.is_last, channel.reply_timeout_us, now);
            }
            Operation::Reverse => self.on_reversal_sent(request, channel, now),
            Operation::QueryFollowUp => {}
        }
        self.requests.on_sent(operation, now);
        self.backoff.on_request_sent();
        phase
    }

    fn on_charge_sent(&mut self, timeout_us: u64, channel: &ChannelConfig, now: Now) {
        self.retries.set_next(false);
        let is_repeat =
            channel.rules.executes_within_us > 0 && self.first_copy != FirstCopy::Unsent;
        self.repeats.sent = self.repeats.sent.saturating_add(is_repeat.into());
        self.first_copy = FirstCopy::MaybeSent;
        self.departed_us = now.mono_us + timeout_us;
    }

    fn on_follow_up_sent(&mut self, now: Now) {
        self.recovery = None;
        self.sends.on_sent(now);
        self.retries.on_sent();
        self.window.on_copy_sent();
        if self.retries.was_rejected() {
            self.step = 0;
        }
    }

    fn on_reversal_sent(&mut self, request: Request, channel: &ChannelConfig, now: Now) {
        let wait_us = channel.max_msg_life_us.max(request.timeout_us);
        let effect_by_us = request.delays_decision.then(|| self.on_manual_reversal(wait_us, now));
        (self.recovery, self.is_close_due) = (None, false);
        self.sends.on_sent(now);
        self.reversal.on_sent(channel, effect_by_us, now);
    }
}

impl Engine {
    /// Sends the request that this case needs next.
    pub(super) fn send_next(&mut self, case: u32, is_bulk: bool, now: Now, out: &mut Outputs) {
        let due_us = self.end_wait(case, now).unwrap_or(now.mono_us);
        let (turn, before) = ((self.lane_of(case, now), is_bulk, due_us), out.sends.len());
        let Some(request) = self.next_request(case, now, out) else { return };
        if request.operation == Operation::FollowUp && self.holds_back(case, turn, now, out) {
            return;
        }
        self.count_ignored_query(case, now);
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        let (subject, channel, again) = (open.subject, open.channel, open.sends.any());
        let phase = open.on_sent(request, &self.config.channels[usize::from(channel) - 1], now);
        if let Some(live) = self.live_channel(channel) {
            live.in_flight += 1;
        }
        self.leader.resolver.schedule(case, now.mono_us + request.timeout_us);
        let priority = self.take_slot(case, turn);
        self.on_poll_sent(case, now);
        match subject {
            Subject::Attempt(it) => self.send_about_attempt(it, request.operation, phase, now, out),
            Subject::FollowUp(it) => {
                self.send_follow_up(channel, it, request.operation, again, out)
            }
        }
        out.sends[before..].iter_mut().for_each(|send| send.priority = priority);
    }

    /// Takes a case out of its queue. Returns its request, or reschedules it if it has none.
    fn next_request(&mut self, case: u32, now: Now, out: &mut Outputs) -> Option<Request> {
        let open = self.leader.resolver.cases.get_mut(case)?;
        open.queued = false;
        let (subject, channel_id) = (open.subject, open.channel);
        // The earlier request is superseded, but its late response still counts.
        if open.requests.end().is_some() {
            self.release_request(case, channel_id);
        }
        if !matches!(subject, Subject::FollowUp(slot) if self.resolve_by_list(slot, now, out)) {
            let channel = self.channel(channel_id)?;
            if let Some(operation) = self.next_operation(case, channel, now) {
                return Some(self.request(case, subject, operation, channel, now));
            }
            self.resume_follow_up(case, now, out);
        }
        self.schedule_deadline(case, now);
        None
    }

    fn request(
        &self,
        case: u32,
        subject: Subject,
        operation: Operation,
        channel: &ChannelConfig,
        now: Now,
    ) -> Request {
        // An offer needs no last query, because closing it cannot undo a payment.
        let is_direct_query = operation == Operation::Query && !self.is_polled(channel.id);
        let is_last = is_direct_query && self.is_last_query(case, now);
        // Other queries time out sooner, because a barcode's payer is waiting for the next one. A
        // response after the timeout still counts.
        let is_short = is_direct_query && !is_last;
        let timeout_us = if is_short { channel.overdue_us() } else { channel.reply_timeout_us };
        let is_manual = |it: u64| self.state.orders[it].attempt.state == AttemptState::Manual;
        let delays_decision =
            channel.queryable && matches!(subject, Subject::Attempt(it) if is_manual(it));
        Request { operation, timeout_us, is_last, delays_decision }
    }

    /// Postpones a follow-up that must not be sent yet. Returns whether it did.
    fn holds_back(&mut self, case: u32, turn: Turn, now: Now, out: &mut Outputs) -> bool {
        let is_held = |open: &Case| self.is_held(open.channel);
        let advice = match self.awaits_resume() {
            true => NOT_RESUMED_ADVICE,
            false if self.leader.resolver.cases.get(case).is_some_and(is_held) => HELD_ADVICE,
            false => {
                return self.postpone_follow_up(case, now) || self.unpark(case, turn, now, out);
            }
        };
        self.retry_follow_up_later(case, Some(advice), now);
        true
    }

    fn send_about_attempt(
        &self,
        sequence: u64,
        operation: Operation,
        phase: Phase,
        now: Now,
        out: &mut Outputs,
    ) {
        let order = &self.state.orders[sequence];
        let by_deadline = self.phase_by_deadline(order, now);
        let phase = by_deadline.filter(|_| operation != Operation::Charge).unwrap_or(phase);
        let attempt = (sequence, order.attempt.ordinal);
        self.send_in_phase(phase, order.attempt.channel, attempt, operation, out);
    }

    /// Returns the case's next operation, or `None` if it has nothing to send now.
    pub(super) fn next_operation(
        &self,
        case: u32,
        channel: &ChannelConfig,
        now: Now,
    ) -> Option<Operation> {
        let open = self.leader.resolver.cases.get(case)?;
        let sequence = match open.subject {
            Subject::FollowUp(slot) => {
                let refund = self.state.orders.follow_ups.get(slot)?;
                if refund.live.ending || !refund.is_open() || self.follow_up_is_unsendable(case) {
                    return None;
                }
                // Only query: operators may be about to declare a MANUAL refund failed, and a
                // profit share may have failed in the records that a restore lost.
                if refund.state == RefundState::Manual || self.is_restored_share(refund) {
                    return channel.queryable.then_some(Operation::QueryFollowUp);
                }
                // A refund ID moves money only once, so without queries the refund is resent.
                let again = open.retries.is_next() || !channel.queryable;
                return Some(if again { Operation::FollowUp } else { Operation::QueryFollowUp });
            }
            Subject::Attempt(sequence) => sequence,
        };
        let order = &self.state.orders[sequence];
        if order.live.ending || order.live.cancelling != CancelCause::None {
            return None;
        }
        let wanted = !order.cancel.is_cancel() && !order.expired(now.wall_us);
        match order.attempt.state {
            AttemptState::Reversing if open.reversal.needs_query() && channel.queryable => {
                Some(Operation::Query)
            }
            AttemptState::Reversing if self.reverses_too_soon(sequence, open, now) => {
                Some(Operation::Query)
            }
            AttemptState::Reversing => Some(Operation::Reverse),
            // This leader repeats a close only if it was not sent, or if a query has found the
            // order still open.
            _ if self.wants_close(order)
                && !open.reversal.may_have_arrived()
                && !open.reversal.needs_query() =>
            {
                Some(Operation::Reverse)
            }
            _ if open.is_close_due && self.is_open_delayed(order) => Some(Operation::Reverse),
            _ if self.will_repeat(sequence, now)
                && !order.live.in_flight
                && !open.is_extra_query =>
            {
                Some(Operation::Charge)
            }
            AttemptState::Started | AttemptState::Unknown | AttemptState::Awaiting => {
                let may_resend = channel.idempotent_pay
                    && !order.live.in_flight
                    && !self.may_have_been_paid(sequence);
                let resends = may_resend && (open.retries.is_next() || !channel.queryable);
                if wanted && (resends || open.first_copy == FirstCopy::Unsent) {
                    return Some(Operation::Charge);
                }
                channel.queryable.then_some(Operation::Query)
            }
            AttemptState::Manual if open.retries.is_next() && order.attempt.reversal_started => {
                Some(Operation::Reverse)
            }
            AttemptState::Manual if channel.queryable => Some(Operation::Query),
            // The reversal is in the log, so it may be sent again.
            AttemptState::Manual if order.attempt.reversal_started => Some(Operation::Reverse),
            _ => None,
        }
    }
}
