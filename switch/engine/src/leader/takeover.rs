//! The walks over the open payments when leadership begins and ends (docs/internals/state-machine.md, C7).
//!
//! They run in slices, because one long step would cost the site its leases. An input that names a
//! payment moves it to the front of a takeover. Tested in `tests/rules/failover/slices.rs`.

use super::named;
use crate::input::{AdminCommand, Input, Now, OperationId, PayInput};
use crate::order::PayFlags;
use crate::{Engine, Outputs};
use protocol::channel::order_digest;
use protocol::code::Code;

impl Engine {
    pub(super) fn begin_takeover(&mut self, now: Now, out: &mut Outputs) {
        self.leader.untouched = self.state.orders.busy.snapshot();
        self.continue_takeover(now, out);
        // Their requests count as in flight from the start.
        for id in Vec::from_iter(self.leader.inherited.iter().copied()) {
            self.touch(OperationId::unpack(id).sequence, now, out);
        }
    }

    pub(super) fn continue_takeover(&mut self, now: Now, out: &mut Outputs) {
        for _ in 0..self.config.takeover_slice {
            let Some(sequence) = self.leader.untouched.pop_first() else { return };
            self.take_over(sequence, now, out);
        }
    }

    /// Whether a walk is unfinished.
    #[inline]
    pub(crate) fn is_walking(&self) -> bool {
        !(self.leader.untouched.is_empty() && self.state.is_cleared())
    }

    fn touch(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        if self.leader.untouched.remove(sequence) {
            self.take_over(sequence, now, out);
        }
    }

    /// Takes over the payment that an input is about to act on.
    #[cold]
    pub(crate) fn take_over_named(&mut self, input: &Input<'_>, now: Now, out: &mut Outputs) {
        if let Some(sequence) = self.payment_of(input) {
            self.touch(sequence, now, out);
        }
    }

    fn payment_of(&self, input: &Input<'_>) -> Option<u64> {
        let (mch_id, id) = match input {
            Input::Evidence { operation, .. } | Input::Forwarded { operation, .. } => {
                return Some(operation.sequence);
            }
            Input::Admin(admin) => match &admin.command {
                AdminCommand::Weigh { mch_id, out_trade_no, .. }
                | AdminCommand::Decide { mch_id, out_trade_no, .. } => (mch_id, out_trade_no),
                AdminCommand::Refund(it) => (&it.mch_id, &it.out_trade_no),
                AdminCommand::Act(it) => (&it.mch_id, &it.out_trade_no),
                AdminCommand::Returned(it) => (&it.mch_id, &it.out_trade_no),
                _ => return None,
            },
            _ => {
                let (origin, (order, digest)) = input.origin().zip(named(input))?;
                let merchant = self.state.merchants.find(&origin.mch_id)?;
                return self.find_order(merchant, &order, &digest).ok();
            }
        };
        self.state.orders.find(&order_digest(mch_id, id), self.state.merchants.find(mch_id)?, id)
    }

    /// The limits on authorisations and code payments count the open ones, so new ones wait for the
    /// walk. Sites and clients retry `NOT_LEADER` by themselves.
    pub(super) fn require_counts(&self, pay: &PayInput<'_>) -> Result<(), Code> {
        let is_counted = pay.flags.has(PayFlags::AUTHORISE) || pay.flags.has(PayFlags::CODE);
        if is_counted && !self.leader.untouched.is_empty() { Err(Code::NotLeader) } else { Ok(()) }
    }
}
