//! Screens the requests of a restored shard before the usual rules see them.

use super::UNAVAILABLE;
use super::probe::{ORDINAL, Probe};
use super::verdict::Verdict;
use crate::input::{Input, Now, Operation, OrderInput, Origin, PayInput, QueryRefundInput};
use crate::leader::{Refused, TOO_MANY_ASK};
use crate::state::restore::Digest;
use crate::{Engine, Mutation, Outputs};
use protocol::id::OutRefundNo;
use protocol::message::{OrderRef, kind};

/// A request that outlives its batch.
pub(super) struct Request {
    pub(super) origin: Origin,
    input: Input<'static>,
    content: Box<[u8]>,
}

impl Request {
    fn of(input: &Input<'_>) -> Option<Self> {
        let content = if let Input::Pay(pay) = input { pay.content.into() } else { Box::default() };
        let copy = match input {
            Input::Pay(pay) => Input::Pay(PayInput { content: &[], ..*pay }),
            Input::Query(of) => Input::Query(OrderInput { prepaid: true, ..*of }),
            Input::QueryRefund(of) => Input::QueryRefund(QueryRefundInput { prepaid: true, ..*of }),
            Input::Close(of) => Input::Close(*of),
            Input::Reverse(of) => Input::Reverse(*of),
            Input::Capture(of) => Input::Capture(*of),
            Input::Refund(of) => Input::Refund(*of),
            Input::Share(of) => Input::Share(of.clone()),
            _ => return None,
        };
        Some(Self { origin: *input.origin()?, input: copy, content })
    }

    pub(super) fn input(&self) -> Input<'_> {
        match &self.input {
            Input::Pay(pay) => Input::Pay(PayInput { content: &self.content, ..*pay }),
            other => other.clone(),
        }
    }
}

/// The payment that a request names.
pub(crate) fn named(input: &Input<'_>) -> Option<(OrderRef, Digest)> {
    Some(match input {
        Input::Pay(pay) => (OrderRef::OutTradeNo(pay.out_trade_no), pay.digest),
        Input::Query(of) if of.origin.checkout.is_some_and(|it| it.profile.is_some()) => {
            return None;
        }
        Input::Query(of) | Input::Close(of) | Input::Reverse(of) => (of.order, of.digest),
        Input::Capture(of) => (of.order, of.digest),
        Input::Refund(of) => (of.order, of.digest),
        Input::Share(of) => (of.order, of.digest),
        Input::QueryRefund(of) => (of.order, of.digest),
        _ => return None,
    })
}

/// The refund that a request names.
pub(super) fn refund_id(input: &Input<'_>) -> Option<OutRefundNo> {
    match input {
        Input::Refund(of) => Some(of.out_refund_no),
        Input::QueryRefund(of) if of.origin.waiter.kind != kind::QUERY_SHARE => {
            Some(of.out_refund_no)
        }
        _ => None,
    }
}

impl Engine {
    /// Returns whether the window has consumed the input.
    #[cold]
    pub(crate) fn screen(&mut self, input: &Input<'_>, now: Now, out: &mut Outputs) -> bool {
        if let Input::Evidence { operation: id, evidence } = input
            && id.ordinal == ORDINAL
            && self.term.is_some()
        {
            match id.operation {
                Operation::Charge => self.hear_lost_callback(id.sequence, evidence, now, out),
                _ => self.hear_probe(id.sequence, evidence, now, out),
            }
            return true;
        }
        let Some((origin, named)) = input.origin().zip(named(input)) else { return false };
        if self.mutated(Mutation::AbsentIsUnpaid) {
            return false;
        }
        self.try_screen((input, origin), named, now, out).unwrap_or_else(|refused| {
            out.replies.push(refused.reply(origin.waiter));
            true
        })
    }

    fn try_screen(
        &mut self,
        (input, origin): (&Input<'_>, &Origin),
        (order, digest): (OrderRef, Digest),
        now: Now,
        out: &mut Outputs,
    ) -> Result<bool, Refused> {
        let merchant = self.merchant_of(origin)?;
        let known = self.find_order(merchant, &order, &digest).ok();
        let (only_reads, has_other_rate) = match input {
            Input::Query(of) => (true, of.prepaid),
            Input::QueryRefund(of) => (true, of.prepaid),
            Input::Pay(_) => (known.is_some(), true),
            _ => (false, false),
        };
        // Queueing it would execute a revoked token's request later.
        if self.awaits_resume() && !only_reads {
            return Err(UNAVAILABLE);
        }
        let (digest, out_trade_no) = match (known, order) {
            (Some(it), _) => (self.state.orders[it].digest, self.state.orders[it].out_trade_no),
            (None, OrderRef::OutTradeNo(no)) => (digest, no),
            (None, OrderRef::TransactionId(id)) => {
                let is_lost = self.is_skipped(id) && self.expects_lost_orders(now);
                return if is_lost { Err(UNAVAILABLE) } else { Ok(false) };
            }
        };
        if self.leader.probes.is_about(&digest) {
            self.take_query_rate(origin, has_other_rate, now)?;
            return self.wait_behind(&digest, input).map(|()| true);
        }
        let mut probe = Probe::new(merchant, (digest, out_trade_no), known, now);
        match self.verdict(&probe, Some(input), now) {
            Verdict::Proceed => Ok(false),
            Verdict::Reject(refused) => Err(refused),
            verdict => {
                self.take_query_rate(origin, has_other_rate, now)?;
                probe.request = Request::of(input);
                self.follow_verdict(probe, verdict, now, out);
                Ok(true)
            }
        }
    }

    /// Requests keep their order, so that a cancellation cannot overtake its payment.
    fn wait_behind(&mut self, digest: &Digest, input: &Input<'_>) -> Result<(), Refused> {
        let max = usize::from(self.config.waiters_per_order_max);
        let probe = self.leader.probes.open.get_mut(digest).filter(|it| it.waiting.len() < max);
        probe.ok_or(TOO_MANY_ASK)?.waiting.extend(Request::of(input));
        Ok(())
    }
}
