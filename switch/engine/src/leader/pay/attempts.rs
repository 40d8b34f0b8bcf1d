//! The leader's next step once an attempt or its outcome is committed: send, fail over or end. An
//! attempt is one charge on one channel. A MANUAL one waits for the operators' decision.

use crate::input::Obstacle;
use crate::leader::{Owner, Statement};
use crate::order::{AttemptState, Class, FollowUpKind};
use crate::payer::token_of;
use crate::record::{NextAttempt, Outcome, Record};
use crate::{Engine, Mutation, Now, Outputs};
use protocol::code::{OrderState, Reason};

impl Engine {
    /// Sends, delays or voids the newest attempt, which is now durable but has not been sent.
    pub(crate) fn start_attempt(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let order = &self.state.orders[sequence];
        let (channel_id, ordinal) = (order.attempt.channel, order.attempt.ordinal);
        let unwanted = order.effective_cancel().is_cancel()
            || order.expired(now.wall_us)
            || self.is_too_late_to_send(order, now);
        let up = self.is_up(channel_id);
        if !up && self.plan_retry(sequence, Obstacle::Connection, now) {
            return;
        }
        // The records that a restore lost may have sent this charge already.
        let may_be_paid = self.may_have_been_paid(sequence);
        if unwanted || !up || may_be_paid {
            self.set_charge_in_flight(sequence, false);
            self.release_in_flight(channel_id);
            if may_be_paid {
                return self.resume_lost_attempt(sequence, now, out);
            }
            if self.may_repeat_delayed(sequence, now) {
                return self.mark_in_doubt(sequence, 0, now, out);
            }
            let statement = Statement::plain(Class::NotSent, Reason::NotSent);
            return self.conclude(sequence, AttemptState::Void, &statement, now, out);
        }
        let is_repeat = ordinal == 2
            && self.state.orders.attempt(sequence, 1).is_some_and(|it| it.channel == channel_id);
        if let Some(channel) = self.live_channel(channel_id).filter(|_| !is_repeat) {
            channel.retry_budget.credit_payment();
        }
        if self.leader.lacks_lease && self.plan_retry(sequence, Obstacle::Lease, now) {
            return;
        }
        if !self.mutated(Mutation::SendBeforeCommitted) {
            self.send_charge(sequence, out);
        }
        self.start_reply_timer(sequence, now);
    }

    /// Starts the timer of a charge that was just sent. Returns the time at which it is overdue.
    #[inline]
    pub(super) fn start_reply_timer(&mut self, sequence: u64, now: Now) -> u64 {
        let attempt = &self.state.orders[sequence].attempt;
        let (channel_id, ordinal) = (attempt.channel, attempt.ordinal);
        let overdue_us = now.mono_us + self.contract(channel_id).overdue_us();
        if let Some(channel) = self.live_channel(channel_id) {
            channel.reply_deadlines.push(overdue_us, (sequence, ordinal));
        }
        overdue_us
    }

    /// Continues a payment after an outcome of its newest attempt has committed.
    pub(crate) fn after_outcome(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        if !self.leader.uncommitted.is_empty() {
            self.leader.uncommitted.remove(&sequence);
        }
        let order = &self.state.orders[sequence];
        let (case, state) = (order.live.case, order.attempt.state);
        match state {
            AttemptState::Awaiting => self.await_payer(sequence, now, out),
            AttemptState::Manual => {
                let case = self.restart_case(sequence, now.mono_us, now);
                self.query_slowly(case, now);
            }
            _ if state.is_definitive() => self.close_case(case),
            // A MANUAL attempt has reopened, because the channel responds again.
            _ => {
                let case = self.restart_case(sequence, now.mono_us, now);
                self.start_now(case, now, out);
            }
        }
        if self.state.orders[sequence].live.in_flight && state.is_definitive() {
            // The attempt was resolved by other means while its first request was outstanding.
            let channel = self.state.orders[sequence].attempt.channel;
            self.set_charge_in_flight(sequence, false);
            self.release_in_flight(channel);
        }
        self.reply_to_waiters(sequence, now, out);
        self.deliver_new(now, out);
        if self.state.orders[sequence].state == OrderState::Processing {
            // The outcome may be an operators' decision that cancels the payment.
            self.reply_overdue(Owner::Order(sequence), out);
            self.advance(sequence, now, out);
        }
        self.cancel_if_requested(sequence, now, out);
        if !self.leader.interrupted.is_empty() {
            self.leader.interrupted.remove(&sequence);
        }
    }

    /// Proposes the next record of a payment that is between attempts, or cancelled but charged.
    pub(crate) fn advance(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let order = &self.state.orders[sequence];
        if order.live.ending || order.live.starting || order.state != OrderState::Processing {
            return;
        }
        let ordinal = order.attempt.ordinal;
        match order.attempt.state {
            AttemptState::Succeeded => {
                let amount = order.effective_amount();
                let started =
                    self.follow_ups_of(sequence).any(|(_, r)| r.kind == FollowUpKind::Reversal);
                if !started {
                    let kind = FollowUpKind::Reversal;
                    self.start_auto_refund(sequence, kind, ordinal, amount, now, out);
                }
            }
            AttemptState::Declined | AttemptState::Void => self.next_or_end(sequence, now, out),
            _ => {}
        }
    }

    /// Proposes the next attempt, which counts as in flight at its channel from now on.
    pub(crate) fn start_next(&mut self, sequence: u64, channel: u16, now: Now, out: &mut Outputs) {
        let ordinal = self.state.orders[sequence].attempt.ordinal + 1;
        if self.check_next_attempt(sequence, ordinal, out).is_err() {
            return;
        }
        self.state.live_mut(sequence).starting = true;
        if let Some(live) = self.live_channel(channel) {
            live.in_flight += 1;
            live.later_attempts = live.later_attempts.saturating_add(1);
        }
        let will_send = !self.may_have_been_paid(sequence);
        let trace = will_send.then(|| self.take_trace(channel, now, out)).flatten();
        let purchase = trace.map(|trace| {
            (trace, self.site.payers.get(&sequence).map_or("", |payer| token_of(&payer.content)))
        });
        let merchant = self.state.orders[sequence].merchant;
        let account = match will_send {
            true => self.account(merchant, channel),
            false => self.possible_accounts(merchant, channel).next(),
        };
        let account = account.map_or("", |account| &**account);
        let hashed_refunds = match will_send {
            true => self.hashes_refunds(channel),
            false => self.hashes_refunds_of_lost_failover(sequence, channel),
        };
        let next = NextAttempt { sequence, ordinal, channel, account, hashed_refunds, purchase };
        self.propose(now, &Record::NextAttempt(next), out);
    }

    fn next_or_end(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let order = &self.state.orders[sequence];
        let (attempt, cancel) = (order.attempt, order.effective_cancel());
        let expired = order.expired(now.wall_us);
        // After a restore, continue past the expiry: the lost log may have started the next attempt
        // in time.
        let may_retry = !cancel.is_cancel() && (!expired || self.may_have_been_paid(sequence));
        if may_retry && let Some(channel) = self.next_channel(sequence, now) {
            return self.start_next(sequence, channel, now, out);
        }
        let (order_state, reason) = if cancel.is_cancel() {
            (OrderState::Closed, cancel.reason())
        } else if expired && attempt.state == AttemptState::Void {
            (OrderState::Closed, Reason::Expired)
        } else if attempt.class != Class::Declined {
            (OrderState::Failed, Reason::NotSent)
        } else if attempt.reason == Reason::None {
            // The decline's record has no reason, because another attempt was expected.
            (OrderState::Failed, Reason::ChannelDeclined)
        } else {
            (OrderState::Failed, attempt.reason)
        };
        let live = self.state.live_mut(sequence);
        (live.ending, live.finalizing) = (true, true);
        let record = Outcome {
            sequence,
            attempt: attempt.ordinal,
            is_reversal: false,
            class: Class::RouteEnded,
            attempt_state: attempt.state,
            order_state,
            reason,
            amount: 0,
            channel_ref: attempt.channel_ref,
            offer: None,
            discount: None,
        };
        self.propose(now, &Record::Outcome(record), out);
    }
}
