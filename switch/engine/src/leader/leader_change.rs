//! Resumes the open payments when this site becomes leader (docs/internals/state-machine.md, C7).
//!
//! The scan runs in slices, because one long step would cost the site its leases. A payment that an
//! input names is resumed first.

use super::named_order;
use crate::input::{AdminCommand, Input, Now, OperationId, PayInput};
use crate::order::PayFlags;
use crate::{Engine, Outputs};
use protocol::channel::order_digest;
use protocol::code::Code;

impl Engine {
    pub(super) fn begin_resuming(&mut self, now: Now, out: &mut Outputs) {
        self.leader.to_resume = self.state.orders.busy.snapshot();
        self.continue_resuming(now, out);
        // Resume at once the payments whose responses a former leader will forward, so that their
        // requests count as in flight.
        for id in Vec::from_iter(self.leader.inherited.iter().copied()) {
            self.ensure_resumed(OperationId::unpack(id).sequence, now, out);
        }
    }

    pub(super) fn continue_resuming(&mut self, now: Now, out: &mut Outputs) {
        for _ in 0..self.config.leader_change_batch {
            let Some(sequence) = self.leader.to_resume.pop_first() else { return };
            self.take_over(sequence, now, out);
        }
    }

    /// Whether payments are still being resumed after an election, or cleared after a step-down.
    #[inline]
    pub(crate) fn is_changing_role(&self) -> bool {
        !(self.leader.to_resume.is_empty() && self.state.is_cleared())
    }

    fn ensure_resumed(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        if self.leader.to_resume.remove(sequence) {
            self.take_over(sequence, now, out);
        }
    }

    /// Takes over the payment that an input is about to act on.
    #[cold]
    pub(crate) fn take_over_named(&mut self, input: &Input<'_>, now: Now, out: &mut Outputs) {
        if let Some(sequence) = self.payment_of(input) {
            self.ensure_resumed(sequence, now, out);
        }
    }

    fn payment_of(&self, input: &Input<'_>) -> Option<u64> {
        let (mch_id, id) = match input {
            Input::Evidence { operation, .. } | Input::Forwarded { operation, .. } => {
                return Some(operation.sequence);
            }
            Input::Admin(admin) => match &admin.command {
                AdminCommand::PreviewDecision { mch_id, out_trade_no, .. }
                | AdminCommand::Decide { mch_id, out_trade_no, .. } => (mch_id, out_trade_no),
                AdminCommand::Refund(it) => (&it.mch_id, &it.out_trade_no),
                AdminCommand::Act(it) => (&it.mch_id, &it.out_trade_no),
                AdminCommand::ExternalRefund(it) => (&it.mch_id, &it.out_trade_no),
                _ => return None,
            },
            _ => {
                let (origin, (order, digest)) = input.origin().zip(named_order(input))?;
                let merchant = self.state.merchants.find(&origin.mch_id)?;
                return self.find_order(merchant, &order, &digest).ok();
            }
        };
        self.state.orders.find(&order_digest(mch_id, id), self.state.merchants.find(mch_id)?, id)
    }

    /// Rejects new authorisations and payments of collection codes (printed QR codes) until all
    /// payments are resumed, because their limits count the open ones. Sites and clients retry
    /// `NOT_LEADER` by themselves.
    pub(super) fn require_counts(&self, pay: &PayInput<'_>) -> Result<(), Code> {
        let is_counted = pay.flags.has(PayFlags::AUTHORISE) || pay.flags.has(PayFlags::CODE);
        if is_counted && !self.leader.to_resume.is_empty() { Err(Code::NotLeader) } else { Ok(()) }
    }
}
