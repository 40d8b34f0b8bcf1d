//! Cancellation: close, reverse and expiry (docs/internals/state-machine.md, C10).
//!
//! A cancel is durable before the leader sends anything for it. It never changes an outcome that
//! was already reported: a paid payment is refunded under a separate ID, and stays PAID. An order
//! is a payment, and an attempt is one of its charges. A close cancels only an unpaid payment,
//! whereas a reverse also undoes a paid one.

pub(crate) mod tombstones;

use super::{CANNOT_WAIT, Owner, Postponed, Rejected};
use crate::collections::NIL;
use crate::input::{Now, OrderInput};
use crate::leader::refund::NewFollowUp;
use crate::order::{AttemptState, CancelCause, FollowUpKind};
use crate::output::{Outputs, Reply};
use crate::record::{CancelStart, Record};
use crate::{Engine, Mutation};
use protocol::code::{Code, OrderState, RefundState};
use protocol::message::{Checkout, kind};

impl Engine {
    /// Handles a close or a reverse.
    pub(crate) fn cancel(&mut self, input: &OrderInput, now: Now, out: &mut Outputs) {
        if let Err(rejected) = self.try_cancel(input, now, out) {
            out.replies.push(self.rejection_reply(
                &input.origin,
                &input.order,
                &input.digest,
                rejected,
            ));
        }
    }

    fn try_cancel(
        &mut self,
        input: &OrderInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let merchant = self.merchant_of(&input.origin)?;
        if input.origin.is_payer() {
            return self.close_for_payer(merchant, input, now, out);
        }
        let Ok(sequence) = self.find_order(merchant, &input.order, &input.digest) else {
            // A permanent close from the hosted checkout ends a payment link.
            if input.origin.checkout.is_some_and(|it| it.time_ms == Checkout::FOREVER) {
                return self.close_link(merchant, input, now, out);
            }
            return self.block_order_id(merchant, input, now, out);
        };
        self.require_try(&input.origin, sequence)?;
        let (waiter, owner) = (input.origin.waiter, Owner::Order(sequence));
        let order = &self.state.orders[sequence];
        if order.state == OrderState::Paid && waiter.kind == kind::REVERSE {
            let started = self.reverse_paid(sequence, Some(input), now, out);
            if started.is_err_and(|rejected| self.depends_on_proposal(sequence, rejected)) {
                self.leader.postponed.push(Postponed::Reverse(*input));
                return Ok(());
            }
            return started;
        }
        let replayed = order.effective_cancel() == CancelCause::Merchant;
        if order.state.is_final() {
            let code = if order.state == OrderState::Paid { Code::OrderPaid } else { Code::Ok };
            let body = self.order_body(sequence, code, replayed);
            out.replies.push(Reply { waiter, body });
            return Ok(());
        }
        self.check_cancellable(sequence)?;
        let is_first_cancel = !self.must_refund(order, order.effective_cancel());
        // After a restore, a payment that looks open may have been paid in the lost log, and a
        // cancel would refund it. A reverse requests such a refund, but a close must never cause
        // one.
        if is_first_cancel && waiter.kind == kind::CLOSE && self.may_hide_payment(sequence) {
            return Err(Code::OrderNotFinal.into());
        }
        // If a proposed outcome ends the payment, there is nothing to cancel: the caller gets that
        // outcome.
        let finalizing = order.live.finalizing;
        let durable = self.is_durable(owner) && self.cancel_is_durable(sequence);
        if !durable && !self.may_wait(owner) {
            return Err(CANNOT_WAIT);
        }
        let waits = self.attach(owner, waiter, input.origin.wait_us, replayed, now);
        if is_first_cancel && !finalizing {
            self.start_cancel(sequence, CancelCause::Merchant, now, out);
        }
        if !waits {
            let body = self.order_body(sequence, Code::Ok, replayed);
            out.replies.push(Reply { waiter, body });
        }
        Ok(())
    }

    /// Rejects a void while a capture may still succeed.
    pub(super) fn check_cancellable(&self, sequence: u64) -> Result<(), Code> {
        if self.is_capturing(sequence) && !self.mutated(Mutation::VoidIgnoresCapture)
            || self.void_may_hide_capture(sequence)
        {
            return Err(Code::OrderNotFinal);
        }
        Ok(())
    }

    /// Whether the payment's cancel or final state is committed, so that a crash cannot lose it.
    pub(super) fn cancel_is_durable(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        self.must_refund(order, order.cancel) || order.state.is_final()
    }

    /// Counts a request towards the rate limit that refunds and reversals of paid payments share.
    pub(super) fn take_refund_rate(&mut self, merchant: u32, now: Now) -> Result<(), Rejected> {
        let entry = self.state.admission(merchant);
        let limits = entry.merchant.limits_at(now.wall_us / 1000);
        if let Err(retry) =
            entry.admitted.refund.check(now.wall_us, limits.refund_per_minute, limits.burst)
        {
            return Err(self.rate_limited(merchant, "refund_per_minute", retry, now));
        }
        entry.admitted.refund.take(now.wall_us, limits.refund_per_minute, limits.burst);
        Ok(())
    }

    /// Proposes the cancel record of a payment that is not final. No rate limit applies: each
    /// admitted payment is cancelled only once, and rejecting the cancel would let its payer be
    /// charged.
    pub(super) fn start_cancel(
        &mut self,
        sequence: u64,
        cause: CancelCause,
        now: Now,
        out: &mut Outputs,
    ) {
        let order = &self.state.orders[sequence];
        let current = order.effective_cancel();
        // A merchant's cancel does not wait for a proposed outcome: it follows it in the log.
        let waits = order.live.ending && cause != CancelCause::Merchant;
        let outranks = cause == CancelCause::Merchant && !self.must_refund(order, current);
        let repeats = current.is_cancel() && cause.is_cancel() && !outranks;
        // The switch's own reversal must not replace a proposed cancel. The attempt is checked
        // again when that cancel is applied.
        let yields = cause == CancelCause::GaveUp && order.live.cancelling != CancelCause::None;
        if repeats || waits || yields || order.live.finalizing {
            return;
        }
        let open = matches!(
            order.attempt.state,
            AttemptState::Started | AttemptState::Unknown | AttemptState::Awaiting
        );
        let reversible = self.channel(order.attempt.channel).is_some_and(|c| c.reversible);
        // No reversal is needed if the charge is unsent (the cancel stops it), or if a proposed
        // cancel already reverses it. An attempt that has no offer yet needs none either: it ends
        // with its response, and `close_unshown` closes any order at the provider.
        let ends_unpaid = order.live.starting
            || self.leader.retries.is_waiting(sequence)
            || self.lacks_offer(sequence);
        let is_first = order.live.cancelling == CancelCause::None;
        let reversing = open && reversible && !ends_unpaid && is_first;
        let attempt = order.attempt.ordinal;
        let live = self.state.live_mut(sequence);
        live.cancelling = cause;
        live.reversing |= reversing;
        let record = CancelStart { sequence, attempt, cause, reversing, counted: false };
        self.propose(now, &Record::CancelStart(record), out);
    }

    /// Reverses a paid payment by a full refund with its own ID.
    fn reverse_paid(
        &mut self,
        sequence: u64,
        input: Option<&OrderInput>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let order = &self.state.orders[sequence];
        let reversal = self.follow_ups_of(sequence).find(|(_, r)| r.kind == FollowUpKind::Reversal);
        if let Some((slot, refund)) = reversal {
            let running = refund.state == RefundState::Processing;
            if let Some(input) = input {
                let origin = &input.origin;
                let owner = Owner::FollowUp(slot);
                if !running || !self.attach(owner, origin.waiter, origin.wait_us, true, now) {
                    if !self.is_durable(owner) {
                        return Err(CANNOT_WAIT);
                    }
                    let body = self.order_body(sequence, self.reverse_code(sequence), true);
                    out.replies.push(Reply { waiter: origin.waiter, body });
                }
            }
            return Ok(());
        }
        if order.follow_ups != NIL && !self.mutated(Mutation::CancelIgnoresRefunds) {
            let has_refund = self
                .follow_ups_of(sequence)
                .any(|(_, r)| r.kind.has_refund_id() || r.kind == FollowUpKind::Share);
            if has_refund {
                return Err(Code::HasRefund.into());
            }
        }
        if now.wall_us > order.finished_ms * 1000 + self.config.reverse_window_us {
            return Err(Code::WindowClosed.into());
        }
        let (attempt, amount, merchant) =
            (order.attempt.ordinal, order.effective_amount(), order.merchant);
        if let Some(input) = input
            && self.is_finalizing(sequence)
        {
            self.leader.postponed.push(Postponed::Reverse(*input));
            return Ok(());
        }
        self.check_follow_up_channel(sequence, now)?;
        if input.is_some() {
            self.take_refund_rate(merchant, now)?;
        }
        let spec = NewFollowUp::new(sequence, FollowUpKind::Reversal, attempt, amount);
        let slot = self.propose_follow_up(None, spec, None, input.is_some(), now, out)?;
        if let Some(input) = input {
            let origin = &input.origin;
            self.attach(Owner::FollowUp(slot), origin.waiter, origin.wait_us, false, now);
        }
        Ok(())
    }

    /// The code for an accepted reverse: `ORDER_PAID` if its refund failed, and the money stays.
    pub(crate) fn reverse_code(&self, sequence: u64) -> Code {
        let has_failed = self
            .follow_ups_of(sequence)
            .any(|(_, it)| it.kind == FollowUpKind::Reversal && it.state == RefundState::Failed);
        let is_paid = self.state.orders[sequence].state == OrderState::Paid;
        if has_failed && is_paid { Code::OrderPaid } else { Code::Ok }
    }

    /// Responds to the requests that wait for the payment, once it is final, WAIT_PAYER or MANUAL,
    /// or its delayed charge is accepted.
    pub(crate) fn reply_to_waiters(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let state = self.state.orders[sequence].state;
        let is_delayed = self.is_accepted_delayed(&self.state.orders[sequence]);
        if state == OrderState::Processing && !is_delayed {
            return;
        }
        let owner = Owner::Order(sequence);
        // A close or reverse keeps waiting while the charge may still succeed, and until its
        // cancel is durable.
        let keep_cancels =
            state == OrderState::WaitPayer || is_delayed || !self.cancel_is_durable(sequence);
        let mut list = self.take_waiters(owner);
        while let Some(wait) = self.next_waiter(&mut list, |w| keep_cancels && w.is_cancel()) {
            if state == OrderState::Paid && wait.waiter.kind == kind::REVERSE {
                self.resume_reverse(sequence, wait, now, out);
                continue;
            }
            let paid_close = state == OrderState::Paid && wait.waiter.kind == kind::CLOSE;
            let code = if paid_close { Code::OrderPaid } else { Code::Ok };
            let body = self.order_body(sequence, code, wait.replayed);
            out.replies.push(Reply { waiter: wait.waiter, body });
        }
    }

    /// Handles a reverse that was waiting when the payment became paid.
    pub(super) fn resume_reverse(
        &mut self,
        sequence: u64,
        wait: super::waiter::Wait,
        now: Now,
        out: &mut Outputs,
    ) {
        if self.is_finalizing(sequence) {
            self.leader.postponed.push(Postponed::WaitingReverse(sequence, wait));
            return;
        }
        let started = self.reverse_paid(sequence, None, now, out);
        if started.is_err_and(|rejected| self.depends_on_proposal(sequence, rejected)) {
            self.leader.postponed.push(Postponed::WaitingReverse(sequence, wait));
            return;
        }
        let reversal = self
            .follow_ups_of(sequence)
            .find(|(_, r)| r.kind == FollowUpKind::Reversal && r.state == RefundState::Processing)
            .map(|(slot, _)| Owner::FollowUp(slot));
        let result = match (started, reversal) {
            (Ok(()), Some(owner)) => {
                // A request whose wait has expired gets its response once the refund is durable.
                let waits = match wait.overdue {
                    true => self.wait_for_commit(owner, wait.waiter, false, now),
                    false => self.attach(owner, wait.waiter, 0, false, now),
                };
                if waits {
                    return;
                }
                if self.is_durable(owner) { Ok(()) } else { Err(CANNOT_WAIT) }
            }
            (started, _) => started,
        };
        let Rejected(code, retry_ms) = result.err().unwrap_or(self.reverse_code(sequence).into());
        let mut body = self.order_body(sequence, code, wait.replayed);
        body.set_retry_after(retry_ms);
        out.replies.push(Reply { waiter: wait.waiter, body });
    }

    /// Starts the cancel for a close or reverse that arrived while an outcome was proposed, if that
    /// outcome left the payment open.
    pub(super) fn cancel_if_requested(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let order = &self.state.orders[sequence];
        let undecided =
            !order.state.is_final() && !self.must_refund(order, order.effective_cancel());
        if undecided && self.has_waiter(order.live.waiters, &[kind::CLOSE, kind::REVERSE]) {
            self.start_cancel(sequence, CancelCause::Merchant, now, out);
        }
    }

    pub(crate) fn after_cancel(
        &mut self,
        sequence: u64,
        reverses: bool,
        now: Now,
        out: &mut Outputs,
    ) {
        if self.state.orders[sequence].state == OrderState::Manual {
            self.reply_to_waiters(sequence, now, out);
        }
        if self.state.orders[sequence].live.ending {
            return;
        }
        if reverses {
            let case = self.restart_case(sequence, now.mono_us, now);
            self.mark_never_sent(case);
            self.start_now(case, now, out);
        } else {
            self.advance(sequence, now, out);
            self.wake_case(sequence, now);
        }
    }
}
