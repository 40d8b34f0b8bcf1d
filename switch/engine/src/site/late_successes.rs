//! Successes that reach a site which no longer leads (docs/internals/state-machine.md, C8).
//!
//! The next leader asks about what is open, but not about what has ended without money. Such a
//! success raises an alarm. Tested in `tests/rules/failover/step_downs.rs`.

use crate::Engine;
use crate::input::{Evidence, Operation, OperationId, Phase};
use crate::order::{AttemptState, Class};
use crate::output::{AlarmKind, Outputs, raise};
use protocol::channel::ChannelStatus;
use protocol::code::RefundState;

/// Most successes that wait for the end of their attempt or refund; the oldest is forgotten first.
const OVERHEARD_MAX: usize = 4096;

impl Engine {
    /// Handles a statement on a follower.
    pub(crate) fn overhear(&mut self, id: OperationId, evidence: &Evidence, out: &mut Outputs) {
        let Evidence::Answered { status: ChannelStatus::Success, charge_no, .. } = evidence else {
            return;
        };
        let order =
            self.state.orders.committed(id.sequence).filter(|_| id.shard == self.config.shard);
        let is_of_it = order.is_some_and(|order| {
            (1..=order.attempt.ordinal)
                .any(|at| *charge_no == self.state.orders.charge_number(id.sequence, at))
        });
        if is_of_it && self.judge_overheard(id, out) {
            if self.site.late_successes.len() >= OVERHEARD_MAX {
                self.site.late_successes.pop_front();
            }
            self.site.late_successes.push_back(id);
        }
    }

    /// Looks at the overheard successes again, after a block. An outcome that was proposed before
    /// they came may have been in it.
    pub(crate) fn follow_overheard(&mut self, out: &mut Outputs) {
        for _ in 0..self.site.late_successes.len() {
            let Some(id) = self.site.late_successes.pop_front() else { return };
            if self.judge_overheard(id, out) {
                self.site.late_successes.push_back(id);
            }
        }
    }

    /// Raises the alarm if the log contradicts a success. Returns whether it has yet to decide.
    fn judge_overheard(&self, id: OperationId, out: &mut Outputs) -> bool {
        let (sequence, ordinal) = (id.sequence, id.ordinal);
        let (is_open, is_denied) = match id.operation {
            Operation::Refund | Operation::QueryRefund => {
                let mut refunds = self.refunds_of(sequence).map(|(_, refund)| refund);
                let Some(refund) = refunds.find(|it| it.ordinal == ordinal) else { return false };
                (refund.is_open(), refund.state == RefundState::Failed)
            }
            Operation::Charge | Operation::Query | Operation::Reverse => {
                let attempt = self.state.orders.attempt(sequence, ordinal);
                let Some(attempt) = attempt else { return false };
                let is_unpaid =
                    matches!(attempt.state, AttemptState::Declined | AttemptState::Void);
                let is_overtaken = attempt.class == Class::Reversed && id.phase != Phase::Ended;
                let is_known = is_overtaken || self.is_compensated((sequence, ordinal));
                (!attempt.state.is_definitive(), is_unpaid && !is_known)
            }
        };
        if is_denied {
            raise(out, AlarmKind::Unverified, sequence, ordinal);
        }
        is_open
    }
}
