//! Requests that wait for a commit, for one of two reasons. First, replicas may evict a final
//! payment from memory, so a refund's record must carry a copy of it. While a proposed outcome may
//! make the payment final, that copy cannot be made yet. Second, a permanent rejection must not
//! rest on another refund that is only proposed, and that a crash could still lose.
//!
//! The list is volatile state of the leader.

use super::Rejected;
use super::waiter::Wait;
use crate::input::{CaptureInput, Now, OrderInput, RefundInput, ShareInput};
use crate::leader::checkout::links::Requester;
use crate::leader::staff::action::PendingAction;
use crate::leader::staff::refund::PendingRefund;
use crate::output::{AdminError, AlarmKind, Outputs, Reply, raise};
use crate::{Engine, Mutation};
use protocol::code::Code;

/// Work that is retried after the next commit.
pub(crate) enum Postponed {
    Capture(CaptureInput),
    Refund(RefundInput),
    Share(ShareInput),
    StaffRefund(PendingRefund),
    StaffAction(PendingAction),
    /// A request about a payment link whose log record (marker) is not committed yet.
    Marker(u64, Requester),
    /// A reverse of a paid payment.
    Reverse(OrderInput),
    /// A reverse that was waiting when the payment became paid.
    WaitingReverse(u64, Wait),
    /// The refund of a charge that succeeded after its attempt had ended: payment and attempt.
    Orphan((u64, u8)),
    /// A payment, and the sum of its refunds according to the provider.
    RefundedTotal(u64, i64),
    /// The requests that wait while a payment that a restore lost is recreated (adopted): its
    /// sequence and digest.
    Adopted(u64, [u8; 16]),
}

impl Engine {
    /// Whether a proposed outcome may end the payment's last open work, and allow its eviction.
    pub(super) fn is_finalizing(&self, sequence: u64) -> bool {
        let may_end = || {
            let mut refunds = self.follow_ups_of(sequence);
            self.state.orders[sequence].live.finalizing
                || self.leader.abandoned.is_ending(sequence)
                || refunds.any(|(_, refund)| refund.live.ending)
        };
        may_end() && !self.mutated(Mutation::RefundsDoNotWait)
    }

    /// Whether a rejection may depend on a refund or reversal that is not committed yet.
    pub(super) fn depends_on_proposal(&self, sequence: u64, Rejected(code, _): Rejected) -> bool {
        let counts_refunds = matches!(
            code,
            Code::HasRefund
                | Code::OrderCancelling
                | Code::RefundExceedsPaid
                | Code::RefundTooMany
                | Code::IdempotencyConflict
        );
        counts_refunds && self.follow_ups_of(sequence).any(|(_, refund)| refund.proposed)
    }

    pub(crate) fn retry_postponed(&mut self, now: Now, out: &mut Outputs) {
        for postponed in std::mem::take(&mut self.leader.postponed) {
            match postponed {
                Postponed::Capture(capture) => self.capture(&capture, now, out),
                Postponed::Refund(refund) => self.refund(&refund, now, out),
                Postponed::StaffRefund(request) => self.staff_refund(request, now, out),
                Postponed::StaffAction(request) => self.staff_action(request, now, out),
                Postponed::Marker(sequence, to) => self.report_marker(sequence, to, out),
                Postponed::Share(share) => self.share(&share, now, out),
                Postponed::Reverse(reverse) => self.cancel(&reverse, now, out),
                Postponed::WaitingReverse(sequence, wait) => {
                    self.resume_reverse(sequence, wait, now, out);
                }
                Postponed::Adopted(sequence, digest) => {
                    self.end_adoption(sequence, digest, now, out)
                }
                Postponed::Orphan(charge) => self.refund_orphan(charge, now, out),
                Postponed::RefundedTotal(sequence, total) => {
                    self.record_refunded_total(sequence, total, now, out)
                }
            }
        }
    }

    /// Rejects postponed requests with `NotLeader` on step-down.
    pub(super) fn reject_postponed(&mut self, out: &mut Outputs) {
        for postponed in std::mem::take(&mut self.leader.postponed) {
            let waiter = match postponed {
                Postponed::Capture(capture) => capture.origin.waiter,
                Postponed::Refund(refund) => refund.origin.waiter,
                Postponed::Share(share) => share.origin.waiter,
                Postponed::Reverse(reverse) => reverse.origin.waiter,
                Postponed::WaitingReverse(_, wait) => wait.waiter,
                // Dropping the total is safe: the provider retries its callback, and the bill has
                // it too.
                Postponed::RefundedTotal(..) => continue,
                // The adoption's probe holds the waiting requests.
                Postponed::Adopted(..) => continue,
                Postponed::Marker(_, requester) => {
                    requester.reject_not_leader(out);
                    continue;
                }
                Postponed::StaffRefund(PendingRefund { ticket, .. })
                | Postponed::StaffAction(PendingAction { ticket, .. }) => {
                    out.admin.push((ticket, Err(AdminError::NotLeader)));
                    continue;
                }
                Postponed::Orphan((sequence, ordinal)) => {
                    // No other leader learns of the charge, so operators must refund it.
                    raise(out, AlarmKind::Conflict, sequence, ordinal);
                    continue;
                }
            };
            out.replies.push(Reply::rejection(waiter, Code::NotLeader, 0));
        }
    }
}
