//! Applies the records of a refund: its start reserves the amount, its outcome releases it.

use super::{ApplyError, At};
use crate::Engine;
use crate::input::Now;
use crate::mutation::Mutation;
use crate::order::{Class, FollowUp, FollowUpKind};
use crate::output::Outputs;
use crate::record::{RefundOutcome, RefundStart};
use crate::refund::refund_of;
use crate::waiter::Owner;
use protocol::code::{OrderState, Reason, RefundState};
use protocol::id::ShortText;

impl Engine {
    pub(super) fn apply_refund(
        &mut self,
        start: &RefundStart<'_>,
        at: At,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        let (sequence, ordinal) = (start.sequence, start.ordinal);
        debug_assert!(!self.leading.untouched.has(sequence));
        if !self.make_ready(sequence, start.state).ok_or(ApplyError::Impossible { sequence })? {
            self.counters.ignored_records += 1;
            return Ok(());
        }
        if self.orders.committed(sequence).is_none()
            || self.orders.attempt(sequence, start.attempt).is_none()
        {
            return Err(ApplyError::UnknownPayment { sequence, ordinal: start.attempt });
        }
        let proposed = match self.leading.proposed_refunds.front() {
            Some(&(of, place)) if at.leads => {
                let refund = self.orders.refunds.get(place);
                if of != sequence || refund.is_none_or(|refund| refund.ordinal != ordinal) {
                    return Err(ApplyError::KeyMismatch { sequence });
                }
                self.leading.proposed_refunds.pop_front();
                Some(place)
            }
            _ => None,
        };
        if start.kind == FollowUpKind::Capture {
            self.begin_capture(start, at)?;
        }
        let amount = start.amount.minor();
        let order = &mut self.orders[sequence];
        let merchant = order.merchant;
        if start.kind.reduces_payment() {
            if order.refunded + order.reserved + amount > order.counted()
                && !self.mutated(Mutation::CancelIgnoresRefunds)
            {
                return Err(ApplyError::Impossible { sequence });
            }
            let order = &mut self.orders[sequence];
            order.reserved += amount;
            if proposed.is_some() {
                order.live.reserving -= amount;
            }
        }
        if start.counted {
            let entry = self.merchants.at_mut(merchant);
            let limits = entry.merchant.limits_at(at.us / 1000);
            entry.applied.refund.take(at.us, limits.refund_per_minute, limits.burst);
        }
        let place = match proposed {
            Some(place) => place,
            None => self.orders.add_refund(refund_of(start, 0)),
        };
        if let Some(refund) = self.orders.refunds.get_mut(place) {
            (refund.proposed, refund.created_ms) = (false, at.us / 1000);
        }
        self.orders.busy.put(sequence, true);
        if start.kind.origin().is_some() {
            return self.apply_external(start, at, now, out);
        }
        self.need_keys_of(sequence, start.attempt);
        if at.leads {
            self.answer_overdue(Owner::Refund(place), out);
            let timeout = self
                .orders
                .attempt(sequence, start.attempt)
                .and_then(|attempt| self.channel(attempt.channel))
                .map_or(0, |channel| channel.reply_timeout_us);
            let case = self.open_refund_case(place, true, now.mono_us + timeout, now);
            self.was_never_sent(case);
            self.start_now(case, now, out);
        }
        Ok(())
    }

    /// An external refund ends with the record that starts it.
    fn apply_external(
        &mut self,
        start: &RefundStart<'_>,
        at: At,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        if let Some(by) = start.by {
            let amount = by.currency.display(start.amount.minor());
            self.answer_ticket(at.leads, out, || {
                format!("recorded {amount} as refund {}", start.out_refund_no)
            });
        }
        let outcome = RefundOutcome {
            sequence: start.sequence,
            ordinal: start.ordinal,
            class: Class::Success,
            state: RefundState::Success,
            reason: start.by.map_or(Reason::None, |_| Reason::Operator),
            channel_ref: ShortText::EMPTY,
        };
        self.apply_refund_outcome(&outcome, at, now, out)
    }

    pub(crate) fn apply_refund_outcome(
        &mut self,
        outcome: &RefundOutcome,
        at: At,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        let (sequence, ordinal) = (outcome.sequence, outcome.ordinal);
        debug_assert!(!self.leading.untouched.has(sequence));
        self.committed_mut(sequence, ordinal)?;
        let place = self.committed_refund(sequence, ordinal)?;
        self.settle_refund(place, outcome, at);
        if at.leads {
            self.follow_refund(sequence, place, now, out);
            self.resume_refunded_total(sequence);
        }
        Ok(())
    }

    pub(crate) fn committed_refund(&self, sequence: u64, ordinal: u8) -> Result<u32, ApplyError> {
        self.orders
            .refunds_of(sequence)
            .find(|(_, refund)| refund.ordinal == ordinal && !refund.proposed)
            .map(|(place, _)| place)
            .ok_or(ApplyError::UnknownPayment { sequence, ordinal })
    }

    fn settle_refund(&mut self, place: u32, outcome: &RefundOutcome, at: At) {
        let keeps = !self.mutated(Mutation::DoubtDropsReservation);
        let Some(refund) = self.orders.refunds.get_mut(place) else { return };
        (refund.ending, refund.becomes) = (false, None);
        if !refund.is_open() {
            self.counters.ignored_records += 1;
            return;
        }
        let was_manual = refund.state == RefundState::Manual;
        (refund.state, refund.reason) = (outcome.state, outcome.reason);
        if self.level.keeps_what_moved() {
            refund.class = outcome.class;
        }
        refund.channel_ref = outcome.channel_ref;
        let is_final = !refund.is_open();
        if is_final {
            refund.finished_ms = at.us / 1000;
        }
        let is_manual = refund.state == RefundState::Manual;
        let FollowUp { sequence, ordinal, amount, kind, state, reason, .. } = *refund;
        if is_final {
            self.note_ending(sequence, ordinal);
        }
        self.counters.manual_refunds += u64::from(is_manual && !was_manual);
        self.counters.manual_refunds -= u64::from(was_manual && !is_manual);
        let order = &mut self.orders[sequence];
        if kind.reduces_payment() {
            let released = is_final && (keeps || !was_manual) || is_manual && !keeps;
            order.reserved -= if released { amount } else { 0 };
            order.refunded += if state == RefundState::Success { amount } else { 0 };
        }
        let cancel = order.cancel;
        let undecided = !order.state.is_final();
        if kind.reduces_payment()
            && is_final
            && order.state == OrderState::Paid
            && self.wants_event(sequence, kind)
        {
            self.create_event(sequence, Some(place), at.us / 1000);
        }
        if kind == FollowUpKind::Reversal && undecided {
            let (order_state, reason) = Self::order_after_reversal(cancel, state, reason);
            self.set_order_state(sequence, order_state, reason, at);
        }
        if kind == FollowUpKind::Capture {
            self.settle_capture(outcome, amount, at);
        }
        self.orders.settle_busy(sequence);
    }

    fn follow_refund(&mut self, sequence: u64, place: u32, now: Now, out: &mut Outputs) {
        let Some(refund) = self.orders.refunds.get(place) else { return };
        let (case, kind) = (refund.case, refund.kind);
        match refund.state {
            RefundState::Processing => return self.restart_refund(place, now, out),
            RefundState::Manual => self.ask_on_slowly(case, now),
            _ => self.close_case(case),
        }
        if kind == FollowUpKind::Capture {
            self.follow_capture(sequence, now, out);
        }
        self.answer_refund(place, out);
        self.answer_settled(sequence, now, out);
        self.deliver_new(now, out);
    }
}
