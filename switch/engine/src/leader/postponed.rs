//! Refunds that wait for a commit. A refund's record carries a copy of a settled payment, so it
//! waits while a proposed outcome may settle that. A refusal that means "never" waits while the
//! refund that it rests on can still be lost.
//!
//! Volatile state of the leader. Tested in `tests/settled.rs`.

use super::Refused;
use super::waiter::Wait;
use crate::input::{CaptureInput, Now, OrderInput, RefundInput, ShareInput};
use crate::leader::checkout::links::Requester;
use crate::leader::staff::action::PendingAction;
use crate::leader::staff::refund::Pending;
use crate::output::{AlarmKind, NotDone, Outputs, Reply, raise};
use crate::{Engine, Mutation};
use protocol::code::Code;

/// Work that is retried after the next commit.
pub(crate) enum Postponed {
    Capture(CaptureInput),
    Refund(RefundInput),
    Share(ShareInput),
    StaffRefund(Pending),
    StaffAction(PendingAction),
    /// A request about a marker that is only proposed.
    Marker(u64, Requester),
    /// A reverse of a paid payment.
    Reverse(OrderInput),
    /// A reverse that was waiting when the payment became paid.
    Waited(u64, Wait),
    /// The refund of an orphan charge: payment and attempt.
    Orphan((u64, u8)),
    /// A payment, and the sum of its refunds according to the provider.
    RefundedTotal(u64, i64),
    /// The requests that wait for an adoption: the payment and its digest.
    Adopted(u64, [u8; 16]),
}

impl Engine {
    /// Whether an outcome is proposed that may settle the payment.
    pub(super) fn is_settling(&self, sequence: u64) -> bool {
        let settles = || {
            let mut refunds = self.refunds_of(sequence);
            self.state.orders[sequence].live.settling
                || self.leader.abandoned.is_ending(sequence)
                || refunds.any(|(_, refund)| refund.live.ending)
        };
        self.state.level.forgets() && settles() && !self.mutated(Mutation::RefundsDoNotWait)
    }

    /// Whether a refusal may rest on a refund or reversal that is only proposed.
    pub(super) fn rests_on_proposal(&self, sequence: u64, Refused(code, _): Refused) -> bool {
        let counts_refunds = matches!(
            code,
            Code::HasRefund
                | Code::OrderCancelling
                | Code::RefundExceedsPaid
                | Code::RefundTooMany
                | Code::IdempotencyConflict
        );
        counts_refunds && self.refunds_of(sequence).any(|(_, refund)| refund.proposed)
    }

    /// Retries the postponed work.
    pub(crate) fn hear_postponed(&mut self, now: Now, out: &mut Outputs) {
        for postponed in std::mem::take(&mut self.leader.postponed) {
            match postponed {
                Postponed::Capture(capture) => self.capture(&capture, now, out),
                Postponed::Refund(refund) => self.refund(&refund, now, out),
                Postponed::StaffRefund(request) => self.staff_refund(request, now, out),
                Postponed::StaffAction(request) => self.staff_action(request, now, out),
                Postponed::Marker(sequence, to) => self.report_marker(sequence, to, out),
                Postponed::Share(share) => self.share(&share, now, out),
                Postponed::Reverse(reverse) => self.cancel(&reverse, now, out),
                Postponed::Waited(sequence, wait) => {
                    self.reverse_settled(sequence, wait, now, out);
                }
                Postponed::Adopted(sequence, digest) => {
                    self.end_adoption((sequence, digest), now, out)
                }
                Postponed::Orphan(charge) => self.compensate(charge, now, out),
                Postponed::RefundedTotal(sequence, total) => {
                    self.record_refunded_total(sequence, total, now, out)
                }
            }
        }
    }

    /// Answers postponed requests with `NotLeader` on step-down.
    pub(super) fn refuse_postponed(&mut self, out: &mut Outputs) {
        for postponed in std::mem::take(&mut self.leader.postponed) {
            let waiter = match postponed {
                Postponed::Capture(capture) => capture.origin.waiter,
                Postponed::Refund(refund) => refund.origin.waiter,
                Postponed::Share(share) => share.origin.waiter,
                Postponed::Reverse(reverse) => reverse.origin.waiter,
                Postponed::Waited(_, wait) => wait.waiter,
                // The provider retries its callback, and the bill has the refund too.
                Postponed::RefundedTotal(..) => continue,
                // Its probe has the requests.
                Postponed::Adopted(..) => continue,
                Postponed::Marker(_, requester) => {
                    requester.redirect(out);
                    continue;
                }
                Postponed::StaffRefund(Pending { ticket, .. })
                | Postponed::StaffAction(PendingAction { ticket, .. }) => {
                    out.admin.push((ticket, Err(NotDone::Moved)));
                    continue;
                }
                Postponed::Orphan((sequence, ordinal)) => {
                    // No other leader hears of the charge, so operators must give it back.
                    raise(out, AlarmKind::Conflict, sequence, ordinal);
                    continue;
                }
            };
            out.replies.push(Reply::refusal(waiter, Code::NotLeader, 0));
        }
    }
}
