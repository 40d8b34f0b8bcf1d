//! Applies the records of a payment: its beginning, its attempts, their outcomes, its cancel.

use super::{ApplyError, At};
use crate::Engine;
use crate::admit::{new_attempt, order_of};
use crate::cards::Purchase;
use crate::channel_answer::Statement;
use crate::input::Now;
use crate::mutation::Mutation;
use crate::order::{
    Attempt, AttemptState, CancelCause, Class, EarlierAttempt, FollowUpKind, PayFlags,
};
use crate::output::{Outputs, Stage};
use crate::payer::token_of;
use crate::record::{Begin, CancelStart, NextAttempt, Outcome, Record};
use crate::waiter::Owner;
use protocol::code::{OrderState, Reason};
use std::sync::Arc;

/// One payment in so many is timed.
const TIMED: u64 = 16;

/// Notes how long ago the record that is durable now was proposed.
fn time_stage(stage: Stage, sequence: u64, at: At, now: Now, out: &mut Outputs) {
    if sequence.is_multiple_of(TIMED) {
        out.stages.push((stage, now.wall_us.saturating_sub(at.us)));
    }
}

impl Engine {
    pub(super) fn apply_begin(
        &mut self,
        begin: &Begin<'_>,
        at: At,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        let (sequence, expected) = (begin.sequence, self.orders.committed);
        if sequence != expected {
            return Err(ApplyError::SequenceGap { expected, found: sequence });
        }
        let merchant;
        if let Some(proposed) = self.orders.get(sequence) {
            if proposed.digest != begin.digest || proposed.fingerprint != begin.fingerprint {
                return Err(ApplyError::KeyMismatch { sequence });
            }
            // The digest covers the merchant: no need to look it up again.
            merchant = proposed.merchant;
        } else {
            merchant = self.merchants.find(&begin.mch_id).ok_or(ApplyError::UnknownMerchant)?;
            if self.orders.find(&begin.digest, merchant, &begin.out_trade_no).is_some() {
                return Err(ApplyError::KeyMismatch { sequence });
            }
            self.orders.push(order_of(begin, merchant));
        }
        self.orders[sequence].created_ms = at.us / 1000;
        if begin.is_marker() {
            self.apply_marker(begin);
            return Ok(());
        }
        let account = begin.service.map_or(0, |service| self.accounts.place(service.account));
        let began_ms = self.began_ms(at);
        let attempt = &mut self.orders[sequence].attempt;
        (attempt.began_ms, attempt.account) = (began_ms, account);
        if let Some(trace) = begin.service.and_then(|service| service.trace) {
            let token = token_of(begin.content).into();
            self.orders.purchases.insert(sequence, Purchase { trace, token });
        }
        if begin.notify && self.level.keeps_context() {
            self.orders.keep_labels(begin);
        }
        self.orders.committed += 1;
        self.orders.busy.put(sequence, true);
        let counts = !self.mutated(Mutation::LimitsStayUnused);
        let entry = self.merchants.at_mut(merchant);
        if counts {
            let limits = entry.merchant.limits_at(at.us / 1000);
            let money = (begin.amount.minor(), begin.currency);
            match begin.flags.has(PayFlags::CHECKOUT) {
                true => entry.applied.daily.add(at.us, money, limits),
                false => entry.applied.take_pay(at.us, money, limits),
            }
        }
        self.remember_payer(begin, merchant);
        let cancelled = &mut self.shut.since_restore;
        let is_cancelled = !cancelled.is_empty() && cancelled.remove(&begin.digest).is_some();
        if begin.flags.has(PayFlags::ADOPTED) {
            self.apply_adoption(begin, is_cancelled);
            if at.leads {
                self.conclude_adoption(sequence, now, out);
            }
        } else if at.leads {
            out.begun += 1;
            time_stage(Stage::Begin, sequence, at, now, out);
            if std::mem::take(&mut self.orders[sequence].live.overdue) {
                self.answer_overdue(Owner::Order(sequence), out);
            }
            self.start_attempt(sequence, now, out);
        }
        Ok(())
    }

    /// When an attempt that starts now began, as the level keeps it.
    fn began_ms(&self, at: At) -> u64 {
        if self.level.dates_attempts() { at.us / 1000 } else { 0 }
    }

    /// The newest attempt is durable: send it, unless a cancel or a channel
    /// that is down makes that pointless. Nothing was handed to any transport yet.
    fn start_attempt(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let order = &self.orders[sequence];
        let (number, ordinal) = (order.attempt.channel, order.attempt.ordinal);
        let unwanted = order.cancel_wish().is_cancel() || order.expired(now.wall_us);
        let timeout = self.channel(number).map_or(0, |channel| channel.reply_timeout_us);
        let up = self.is_up(number);
        let is_lost = self.may_have_been_paid(sequence);
        if unwanted || !up || is_lost {
            self.set_charge_in_flight(sequence, false);
            self.release_in_flight(number);
            if is_lost {
                return self.resume_lost_attempt(sequence, now, out);
            }
            let statement = Statement::plain(Class::NotSent, Reason::NotSent);
            return self.conclude(sequence, AttemptState::Void, &statement, now, out);
        }
        if !self.mutated(Mutation::SendBeforeCommitted) {
            self.send_charge(sequence, out);
        }
        if let Some(channel) = self.live_channel(number) {
            channel.replies.push(now.mono_us + timeout, (sequence, ordinal));
        }
    }

    pub(super) fn apply_next_attempt(
        &mut self,
        next: &NextAttempt<'_>,
        at: At,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        let order = self.committed_mut(next.sequence, 0)?;
        let before = order.attempt;
        let over = matches!(before.state, AttemptState::Declined | AttemptState::Void);
        let fits = over
            && order.state == OrderState::Processing
            && !order.cancel.is_cancel()
            && next.ordinal == before.ordinal + 1;
        if !fits {
            self.counters.ignored_records += 1;
            if at.leads {
                self.orders[next.sequence].live.starting = false;
                self.release_in_flight(next.channel);
                self.advance(next.sequence, now, out);
            }
            return Ok(());
        }
        let rest = order.earlier;
        let (account, began_ms) = (self.accounts.place(next.account), self.began_ms(at));
        let place = self.orders.earlier.insert(EarlierAttempt { attempt: before, next: rest });
        let order = &mut self.orders[next.sequence];
        order.earlier = place;
        let (hashed_refunds, started) =
            (next.hashed_refunds, new_attempt(next.ordinal, next.channel));
        order.attempt = Attempt { account, began_ms, hashed_refunds, ..started };
        order.live.starting = false;
        self.set_charge_in_flight(next.sequence, at.leads);
        self.forget_offer(next.sequence);
        if let Some((trace, token)) = next.purchase {
            self.orders.purchases.insert(next.sequence, Purchase { trace, token: token.into() });
        }
        if at.leads {
            self.start_attempt(next.sequence, now, out);
        }
        Ok(())
    }

    pub(crate) fn apply_outcome(
        &mut self,
        outcome: &Outcome,
        at: At,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        let (sequence, ordinal) = (outcome.sequence, outcome.attempt);
        debug_assert!(!self.leading.untouched.has(sequence));
        let unknown = ApplyError::UnknownPayment { sequence, ordinal };
        if self.orders.committed(sequence).is_none() {
            return Err(unknown);
        }
        if outcome.class == Class::Noted {
            self.orders.attempt_mut(sequence, ordinal).ok_or(unknown)?.noted = true;
            return Ok(());
        }
        let order = &mut self.orders[sequence];
        if ordinal > order.attempt.ordinal || ordinal == 0 {
            return Err(unknown);
        }
        let changes_attempt = outcome.class != Class::RouteEnded;
        let stale = ordinal != order.attempt.ordinal
            || order.state.is_final()
            || changes_attempt && order.attempt.state.is_definitive();
        if stale {
            self.counters.ignored_records += 1;
            return Ok(());
        }
        if changes_attempt {
            self.set_attempt(outcome)?;
        }
        if let Some(discount) = outcome.discount.filter(|_| self.level.keeps_context()) {
            self.orders.keep_discount(sequence, discount);
        }
        if let Some(offer) = &outcome.offer {
            self.offers.insert(sequence, Arc::clone(offer));
        }
        self.set_order_state(sequence, outcome.order_state, outcome.reason, at);
        if at.leads && changes_attempt {
            self.count_end(sequence);
            self.close_unseen(sequence, out);
        }
        if at.leads {
            time_stage(Stage::End, sequence, at, now, out);
            let live = &mut self.orders[sequence].live;
            (live.ending, live.settling, live.becomes) = (false, false, None);
            self.follow_outcome(sequence, now, out);
        }
        Ok(())
    }

    fn set_attempt(&mut self, outcome: &Outcome) -> Result<(), ApplyError> {
        let attempt = &mut self.orders[outcome.sequence].attempt;
        let legal = match outcome.attempt_state {
            AttemptState::Succeeded | AttemptState::Declined | AttemptState::Void => true,
            AttemptState::Awaiting
                if matches!(attempt.state, AttemptState::Started | AttemptState::Unknown) =>
            {
                true
            }
            AttemptState::Awaiting | AttemptState::Unknown | AttemptState::Reversing => {
                self.level.reopens() && attempt.state == AttemptState::Manual
            }
            AttemptState::Manual => true,
            _ => false,
        };
        if !legal {
            return Err(ApplyError::Impossible { sequence: outcome.sequence });
        }
        let was_manual = attempt.state == AttemptState::Manual;
        attempt.state = outcome.attempt_state;
        attempt.class = outcome.class;
        attempt.reason = outcome.reason;
        attempt.channel_ref = outcome.channel_ref;
        if self.level.keeps_what_moved() {
            let known =
                matches!(outcome.attempt_state, AttemptState::Succeeded | AttemptState::Manual);
            attempt.charged = if known { outcome.amount } else { 0 };
        }
        let is_manual = attempt.state == AttemptState::Manual;
        self.counters.manual_attempts += u64::from(is_manual && !was_manual);
        self.counters.manual_attempts -= u64::from(was_manual && !is_manual);
        Ok(())
    }

    /// The order's state; final ones get their time and their event.
    pub(super) fn set_order_state(
        &mut self,
        sequence: u64,
        state: OrderState,
        reason: Reason,
        at: At,
    ) {
        let order = &mut self.orders[sequence];
        if order.state.is_final() {
            return;
        }
        (order.state, order.reason) = (state, reason);
        if state.is_final() {
            order.finished_ms = at.us / 1000;
            // Strangers could displace a merchant's real events with unpaid tries.
            let has_event = state == OrderState::Paid || !order.flags.has(PayFlags::CHECKOUT);
            if at.leads {
                self.leading.payer_usage.ended(order);
            }
            if order.is_authorisation() {
                self.leading.authorisations.remove(&sequence);
            }
            if state != OrderState::Paid {
                self.give_back_cap(sequence, at);
            }
            self.orders.settle_busy(sequence);
            if !self.payers.is_empty() {
                self.payers.remove(&sequence);
            }
            self.forget_offer(sequence);
            if has_event {
                self.create_event(sequence, None, at.us / 1000);
            }
            self.note_ending(sequence, 0);
        }
    }

    /// The payment moved no money: its part of the day on which it was accepted is free.
    fn give_back_cap(&mut self, sequence: u64, at: At) {
        let order = &self.orders[sequence];
        let (created_ms, money) = (order.created_ms, (order.amount, order.currency));
        let entry = self.merchants.at_mut(order.merchant);
        entry.applied.daily.give_back(created_ms, money, self.level);
        if at.leads {
            entry.admitted.daily.give_back(created_ms, money, self.level);
        }
    }

    /// The leader's steps after an outcome of the newest attempt.
    fn follow_outcome(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let order = &self.orders[sequence];
        let (case, state) = (order.live.case, order.attempt.state);
        match state {
            AttemptState::Awaiting => self.await_payer(sequence, now, out),
            AttemptState::Manual => {
                let case = self.restart_case(sequence, now.mono_us, now);
                self.ask_on_slowly(case, now);
            }
            _ if state.is_definitive() => self.close_case(case),
            // The channel answers again.
            _ => {
                let case = self.restart_case(sequence, now.mono_us, now);
                self.start_now(case, now, out);
            }
        }
        if self.orders[sequence].live.in_flight && state.is_definitive() {
            // Settled by another path while the first send was unanswered.
            let channel = self.orders[sequence].attempt.channel;
            self.set_charge_in_flight(sequence, false);
            self.release_in_flight(channel);
        }
        self.answer_settled(sequence, now, out);
        self.deliver_new(now, out);
        if self.orders[sequence].state == OrderState::Processing {
            // The outcome may be an operators' decision that cancels the payment.
            self.answer_overdue(Owner::Order(sequence), out);
            self.advance(sequence, now, out);
        }
        self.cancel_if_asked(sequence, now, out);
    }

    /// An order between attempts, or cancelled with money standing: the next
    /// record it needs.
    pub(crate) fn advance(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let order = &self.orders[sequence];
        if order.live.ending || order.live.starting || order.state != OrderState::Processing {
            return;
        }
        let ordinal = order.attempt.ordinal;
        match order.attempt.state {
            AttemptState::Succeeded => {
                let amount = order.counted();
                let started =
                    self.orders.refunds_of(sequence).any(|(_, r)| r.kind == FollowUpKind::Reversal);
                if !started {
                    let kind = FollowUpKind::Reversal;
                    self.start_refund_of_our_own(sequence, kind, ordinal, amount, now, out);
                }
            }
            AttemptState::Declined | AttemptState::Void => self.next_or_end(sequence, now, out),
            _ => {}
        }
    }

    /// Proposes the next attempt; its channel's room is taken from now on.
    pub(crate) fn start_next(&mut self, sequence: u64, channel: u16, now: Now, out: &mut Outputs) {
        let ordinal = self.orders[sequence].attempt.ordinal + 1;
        if self.check_next_attempt(sequence, ordinal, out).is_err() {
            return;
        }
        self.orders[sequence].live.starting = true;
        if let Some(live) = self.live_channel(channel) {
            live.in_flight += 1;
            live.later_attempts = live.later_attempts.saturating_add(1);
        }
        let is_sent = !self.may_have_been_paid(sequence);
        let trace = is_sent.then(|| self.take_trace(channel, sequence, now, out)).flatten();
        let purchase = trace.map(|trace| {
            (trace, self.payers.get(&sequence).map_or("", |payer| token_of(&payer.content)))
        });
        let account = self.account(self.orders[sequence].merchant, channel);
        let account = account.map_or("", |account| &**account);
        let hashed_refunds = self.hashes_refunds(channel);
        let next = NextAttempt { sequence, ordinal, channel, account, hashed_refunds, purchase };
        self.propose(now, &Record::NextAttempt(next), out);
    }

    fn next_or_end(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let order = &self.orders[sequence];
        let (attempt, wish) = (order.attempt, order.cancel_wish());
        let expired = order.expired(now.wall_us);
        // A lost attempt may have started before the expiry.
        let goes_on = !wish.is_cancel() && (!expired || self.may_have_been_paid(sequence));
        if goes_on && let Some(channel) = self.next_channel(sequence) {
            return self.start_next(sequence, channel, now, out);
        }
        let (order_state, reason) = if wish.is_cancel() {
            (OrderState::Closed, wish.reason())
        } else if expired && attempt.state == AttemptState::Void {
            (OrderState::Closed, Reason::Expired)
        } else if attempt.class != Class::Declined {
            (OrderState::Failed, Reason::NotSent)
        } else if attempt.reason == Reason::None {
            // Its record has no reason, because another attempt was expected.
            (OrderState::Failed, Reason::ChannelDeclined)
        } else {
            (OrderState::Failed, attempt.reason)
        };
        let live = &mut self.orders[sequence].live;
        (live.ending, live.settling) = (true, true);
        let record = Outcome {
            sequence,
            attempt: attempt.ordinal,
            cancel_result: false,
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

    pub(super) fn apply_doubt(&mut self, sequence: u64, ordinal: u8) -> Result<(), ApplyError> {
        let order = self.committed_mut(sequence, ordinal)?;
        if order.attempt.ordinal == ordinal && order.attempt.state == AttemptState::Started {
            order.attempt.state = AttemptState::Unknown;
        } else {
            self.counters.ignored_records += 1;
        }
        Ok(())
    }

    pub(super) fn apply_cancel(
        &mut self,
        cancel: &CancelStart,
        at: At,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        let sequence = cancel.sequence;
        debug_assert!(!self.leading.untouched.has(sequence));
        let outranks = self.level.keeps_offers() && cancel.cause == CancelCause::Merchant;
        let is_excluded = self.excludes_void(sequence);
        let order = self.committed_mut(sequence, cancel.attempt)?;
        let merchant = order.merchant;
        if order.live.cancelling == cancel.cause {
            order.live.cancelling = CancelCause::None;
        }
        order.live.reversing &= !cancel.reversing;
        if is_excluded {
            self.counters.ignored_records += 1;
            return Ok(());
        }
        let is_final = order.state.is_final();
        let is_first =
            !order.cancel.is_cancel() || outranks && order.cancel == CancelCause::Expired;
        if !is_final && cancel.cause.is_cancel() && is_first {
            order.cancel = cancel.cause;
        }
        let open = matches!(
            order.attempt.state,
            AttemptState::Started | AttemptState::Unknown | AttemptState::Awaiting
        );
        let reverses = cancel.reversing && open && order.attempt.ordinal == cancel.attempt;
        if reverses {
            order.attempt.state = AttemptState::Reversing;
            order.attempt.reversal_started = true;
            order.state = OrderState::Processing;
        }
        // A final payment may have left memory at some sites, so no site counts its cancel.
        if cancel.counted && !(is_final && self.level.forgets()) {
            let entry = self.merchants.at_mut(merchant);
            let limits = entry.merchant.limits_at(at.us / 1000);
            entry.applied.refund.take(at.us, limits.refund_per_minute, limits.burst);
        }
        if is_final || cancel.reversing && !reverses {
            self.counters.ignored_records += 1;
        }
        if at.leads && !is_final {
            // The cancel is durable, so overdue callers may be told that it is under way.
            self.answer_overdue(Owner::Order(sequence), out);
            self.follow_cancel(sequence, reverses, now, out);
        }
        Ok(())
    }

    pub(super) fn follow_cancel(
        &mut self,
        sequence: u64,
        reverses: bool,
        now: Now,
        out: &mut Outputs,
    ) {
        if self.orders[sequence].state == OrderState::Manual {
            self.answer_settled(sequence, now, out);
        }
        if self.orders[sequence].live.ending {
            return;
        }
        if reverses {
            let case = self.restart_case(sequence, now.mono_us, now);
            self.was_never_sent(case);
            self.start_now(case, now, out);
        } else {
            self.advance(sequence, now, out);
            self.look_again(sequence, now);
        }
    }
}
