//! The walks over the open payments when leadership begins and ends (docs/internals/state-machine.md, C7).
//!
//! They run in slices, because one long step would cost the site its leases. An input that names a
//! payment moves it to the front of a takeover. Tested in `tests/rules/slices.rs`.

use super::Engine;
use super::input::{AdminCommand, Input, Now, OperationId, PayInput};
use super::order::{Live, PayFlags};
use super::output::Outputs;
use super::store::slab::NIL;
use super::window::named;
use protocol::channel::order_digest;
use protocol::code::Code;

impl Engine {
    pub(super) fn begin_takeover(&mut self, now: Now, out: &mut Outputs) {
        self.leading.untouched = self.orders.busy.snapshot();
        self.continue_takeover(now, out);
        // Their requests count as in flight from the start.
        for id in Vec::from_iter(self.leading.inherited.iter().copied()) {
            self.touch(OperationId::unpack(id).sequence, now, out);
        }
    }

    pub(super) fn continue_takeover(&mut self, now: Now, out: &mut Outputs) {
        for _ in 0..self.config.takeover_slice {
            let Some(sequence) = self.leading.untouched.pop_first() else { return };
            self.take_over(sequence, now, out);
        }
    }

    /// Clears what a former leadership has left in so many payments. A follower ignores it meanwhile.
    pub(super) fn clear_leader_fields(&mut self, count: usize) {
        for _ in 0..count {
            let Some(sequence) = self.uncleared.pop_first() else { return };
            let Some(order) = self.orders.get_mut(sequence) else { continue };
            order.live = Live::NONE;
            let mut at = order.refunds;
            while let Some(refund) = self.orders.refunds.get_mut(at) {
                (refund.case, refund.ending, refund.becomes) = (NIL, false, None);
                (refund.waiters, refund.waiter_count) = (NIL, 0);
                at = refund.next;
            }
        }
    }

    /// Whether a walk is unfinished.
    #[inline]
    pub(super) fn is_walking(&self) -> bool {
        !(self.leading.untouched.is_empty() && self.uncleared.is_empty())
    }

    fn touch(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        if self.leading.untouched.remove(sequence) {
            self.take_over(sequence, now, out);
        }
    }

    /// Takes over the payment that an input is about to act on.
    #[cold]
    pub(super) fn take_over_named(&mut self, input: &Input<'_>, now: Now, out: &mut Outputs) {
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
                return self.find_order(self.merchants.find(&origin.mch_id)?, &order, &digest).ok();
            }
        };
        self.orders.find(&order_digest(mch_id, id), self.merchants.find(mch_id)?, id)
    }

    /// The limits on authorisations and code payments count the open ones, so new ones wait for the
    /// walk. Sites and clients retry `NOT_LEADER` by themselves.
    pub(super) fn require_counts(&self, pay: &PayInput<'_>) -> Result<(), Code> {
        let is_counted = pay.flags.has(PayFlags::AUTHORISE) || pay.flags.has(PayFlags::CODE);
        if is_counted && !self.leading.untouched.is_empty() { Err(Code::NotLeader) } else { Ok(()) }
    }
}
