//! Successes that reach a site which no longer leads (docs/internals/state-machine.md, C8).
//!
//! The next leader asks about what is open, but not about what has ended without money. Such a
//! success raises an alarm. Tested in `tests/rules/step_downs.rs`.

use super::Engine;
use super::channel_answer::raise;
use super::input::{Evidence, Operation, OperationId, Phase};
use super::order::{AttemptState, Class};
use super::output::{AlarmKind, Outputs};
use protocol::channel::ChannelStatus;
use protocol::code::RefundState;

/// Most successes that wait for the end of their attempt or refund; the oldest is forgotten first.
const OVERHEARD_MAX: usize = 4096;

impl Engine {
    /// Handles a statement on a follower.
    pub(super) fn overhear(&mut self, id: OperationId, evidence: &Evidence, out: &mut Outputs) {
        let Evidence::Answered { status: ChannelStatus::Success, charge_no, .. } = evidence else {
            return;
        };
        let order = self.orders.committed(id.sequence).filter(|_| id.shard == self.config.shard);
        let is_of_it = order.is_some_and(|order| {
            (1..=order.attempt.ordinal)
                .any(|at| *charge_no == self.orders.charge_number(id.sequence, at))
        });
        if is_of_it && self.judge_overheard(id, out) {
            if self.overheard.len() >= OVERHEARD_MAX {
                self.overheard.pop_front();
            }
            self.overheard.push_back(id);
        }
    }

    /// Looks at the overheard successes again, after a block. An outcome that was proposed before
    /// they came may have been in it.
    pub(super) fn follow_overheard(&mut self, out: &mut Outputs) {
        for _ in 0..self.overheard.len() {
            let Some(id) = self.overheard.pop_front() else { return };
            if self.judge_overheard(id, out) {
                self.overheard.push_back(id);
            }
        }
    }

    /// Raises the alarm if the log contradicts a success. Returns whether it has yet to decide.
    fn judge_overheard(&self, id: OperationId, out: &mut Outputs) -> bool {
        let (sequence, ordinal) = (id.sequence, id.ordinal);
        let (is_open, is_denied) = match id.operation {
            Operation::Refund | Operation::QueryRefund => {
                let mut refunds = self.orders.refunds_of(sequence).map(|(_, refund)| refund);
                let Some(refund) = refunds.find(|it| it.ordinal == ordinal) else { return false };
                (refund.is_open(), refund.state == RefundState::Failed)
            }
            Operation::Charge | Operation::Query | Operation::Reverse => {
                let Some(attempt) = self.orders.attempt(sequence, ordinal) else { return false };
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
