//! The capture of an authorisation (docs/internals/state-machine.md, C20).
//!
//! It is a follow-up, so `leader/refund/` sends and resolves it. A capture and a void exclude each
//! other: the first proposal wins. Tested in `tests/rules/follow_ups/captures.rs`.

use crate::input::{CaptureInput, Now};
use crate::leader::{Owner, Postponed, Refused, TOO_MANY_ASK};
use crate::merchant::MerchantStatus;
use crate::order::{AttemptState, CancelCause, FollowUp, FollowUpKind};
use crate::record::RefundedBy;
use crate::{Engine, Mutation, Outputs};
use protocol::code::{Code, OrderState, Reason, RefundState};

impl Engine {
    pub(crate) fn capture(&mut self, input: &CaptureInput, now: Now, out: &mut Outputs) {
        if let Err(refused) = self.try_capture(input, now, out) {
            let mut reply = self.refusal(&input.origin, (&input.order, &input.digest), refused);
            if refused.0 == Code::InvalidField {
                reply.body.field_at_fault = Some("capture");
            }
            out.replies.push(reply);
        }
    }

    fn try_capture(
        &mut self,
        input: &CaptureInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Refused> {
        let merchant = self.merchant_of(&input.origin)?;
        let found = self.find_order(merchant, &input.order, &input.digest);
        let sequence = self.or_shut(found, &input.digest, Code::NotPaid, now)?;
        let order = self.state.orders.committed(sequence).ok_or(TOO_MANY_ASK)?;
        let is_voiding = order.live.cancelling != CancelCause::None
            && !self.mutated(Mutation::CaptureIgnoresVoid);
        let known = self.capture_of(sequence).filter(|_| !self.mutated(Mutation::CapturesTwice));
        if let Some((place, capture)) = known {
            let same = (capture.amount, order.currency) == (input.amount.minor(), input.currency);
            return self.retry_follow_up(place, same, &input.origin, now, out);
        }
        if order.live.ending || is_voiding {
            self.leader.postponed.push(Postponed::Capture(*input));
            return Ok(());
        }
        let place = self.start_capture(sequence, input, None, now, out)?;
        self.attach(Owner::Refund(place), input.origin.waiter, input.origin.wait_us, false, now);
        Ok(())
    }

    /// Validates and proposes the first capture. No outcome or void may be proposed.
    pub(crate) fn start_capture(
        &mut self,
        sequence: u64,
        input: &CaptureInput,
        by: Option<RefundedBy<'_>>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<u32, Refused> {
        self.check_capturable(sequence, input, now)?;
        self.judge_channel(sequence, now)?;
        let attempt = self.state.orders[sequence].attempt.ordinal;
        let capture = (sequence, FollowUpKind::Capture, attempt, input.amount.minor());
        let place = self.propose_refund((by, ""), capture, None, false, now, out)?;
        // Without its case the attempt cannot expire.
        self.close_case(self.state.orders[sequence].live.case);
        Ok(place)
    }

    fn check_capturable(&self, sequence: u64, input: &CaptureInput, now: Now) -> Result<(), Code> {
        let order = &self.state.orders[sequence];
        let status = self.state.merchants.at(order.merchant).merchant.status_now();
        let has_expired = match order.state.is_final() {
            true => order.reason == Reason::Expired,
            false => order.cancel == CancelCause::Expired || order.expired(now.wall_us),
        };
        let obstacles = [
            (!order.is_authorisation() && !self.is_adopted(sequence), Code::InvalidField),
            // Operators have confirmed a capture that has no record.
            (order.state == OrderState::Paid, Code::OrderPaid),
            (has_expired, Code::WindowClosed),
            (order.state.is_final(), Code::NotPaid),
            (order.cancel.is_cancel(), Code::OrderCancelling),
            (!self.awaits_capture(sequence, now.wall_us), Code::OrderNotFinal),
            (order.currency != input.currency, Code::CurrencyMismatch),
            (input.amount.minor() > order.amount, Code::InvalidAmount),
            (
                matches!(status, MerchantStatus::Suspended | MerchantStatus::Dormant),
                Code::MerchantNotActive,
            ),
        ];
        obstacles.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, code)| Err(code))
    }

    /// The payment's capture, proposed or committed, with its slab index.
    #[inline]
    pub(crate) fn capture_of(&self, sequence: u64) -> Option<(u32, &FollowUp)> {
        self.refunds_of(sequence).find(|(_, it)| it.kind == FollowUpKind::Capture)
    }

    /// The amount of a capture that only operators have declared failed. It may be booked.
    pub(crate) fn unconfirmed_capture(&self, sequence: u64) -> Option<i64> {
        let (_, capture) = self.capture_of(sequence)?;
        ((capture.state, capture.reason) == (RefundState::Failed, Reason::Operator))
            .then_some(capture.amount)
    }

    /// Whether a capture may still succeed. Nothing else then changes the attempt.
    #[inline]
    pub(crate) fn is_capturing(&self, sequence: u64) -> bool {
        self.capture_of(sequence).is_some_and(|(_, capture)| capture.is_open())
    }

    /// The leader's steps after an outcome of the capture.
    pub(super) fn follow_capture(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        match self.state.orders[sequence].attempt.state {
            AttemptState::Succeeded => self.count_end(sequence),
            AttemptState::Reversing => self.follow_cancel(sequence, true, now, out),
            _ => {}
        }
    }
}
