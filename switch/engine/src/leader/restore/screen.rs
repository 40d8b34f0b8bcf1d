//! Intercepts a restored shard's requests, in case they concern records that the restore lost. Such
//! a request waits while a *probe* queries the providers about its payment.

use super::UNAVAILABLE;
use super::probe::{PROBE_ORDINAL, Probe};
use super::verdict::Verdict;
use crate::input::{Input, Now, Operation, OrderInput, Origin, PayInput, QueryRefundInput};
use crate::leader::{CANNOT_WAIT, Rejected};
use crate::state::restore::Digest;
use crate::{Engine, Mutation, Outputs};
use protocol::id::OutRefundNo;
use protocol::message::{OrderRef, kind};

/// An owned copy of a request that waits for a probe.
pub(super) struct HeldRequest {
    pub(super) origin: Origin,
    input: Input<'static>,
    content: Box<[u8]>,
}

impl HeldRequest {
    fn of(input: &Input<'_>) -> Option<Self> {
        let content = if let Input::Pay(pay) = input { pay.content.into() } else { Box::default() };
        let copy = match input {
            Input::Pay(pay) => Input::Pay(PayInput { content: &[], ..*pay }),
            Input::Query(of) => Input::Query(OrderInput { rate_counted: true, ..*of }),
            Input::QueryRefund(of) => {
                Input::QueryRefund(QueryRefundInput { rate_counted: true, ..*of })
            }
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
pub(crate) fn named_order(input: &Input<'_>) -> Option<(OrderRef, Digest)> {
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
    /// Applies the restore's rules to an input. Returns whether they have consumed it.
    #[cold]
    pub(crate) fn screen_input(&mut self, input: &Input<'_>, now: Now, out: &mut Outputs) -> bool {
        if let Input::Evidence { operation: id, evidence } = input
            && id.ordinal == PROBE_ORDINAL
            && self.term.is_some()
        {
            match id.operation {
                Operation::Charge => self.on_lost_callback(id.sequence, evidence, now, out),
                _ => self.on_probe_response(id.sequence, evidence, now, out),
            }
            return true;
        }
        let Some((origin, (order, digest))) = input.origin().zip(named_order(input)) else {
            return false;
        };
        if self.mutated(Mutation::AbsentIsUnpaid) {
            return false;
        }
        self.try_screen(input, origin, order, digest, now, out).unwrap_or_else(|rejection| {
            out.replies.push(rejection.reply(origin.waiter));
            true
        })
    }

    fn try_screen(
        &mut self,
        input: &Input<'_>,
        origin: &Origin,
        order: OrderRef,
        digest: Digest,
        now: Now,
        out: &mut Outputs,
    ) -> Result<bool, Rejected> {
        let merchant = self.merchant_of(origin)?;
        let known = self.find_order(merchant, &order, &digest).ok();
        let (only_reads, has_other_rate) = match input {
            Input::Query(of) => (true, of.rate_counted),
            Input::QueryRefund(of) => (true, of.rate_counted),
            Input::Pay(_) => (known.is_some(), true),
            _ => (false, false),
        };
        // Reject instead of queueing: the restore may have lost the revocation of this request's
        // token, and a queued request would still run after operators revoke it again.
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
        if self.leader.probes.has_order(&digest) {
            self.take_query_rate(origin, has_other_rate, now)?;
            return self.wait_for_probe(&digest, input).map(|()| true);
        }
        let mut probe = Probe::new(merchant, digest, out_trade_no, known, now);
        match self.verdict(&probe, Some(input), now) {
            Verdict::Proceed => Ok(false),
            Verdict::Reject(rejection) => Err(rejection),
            verdict => {
                self.take_query_rate(origin, has_other_rate, now)?;
                probe.request = HeldRequest::of(input);
                self.apply_verdict(probe, verdict, now, out);
                Ok(true)
            }
        }
    }

    /// Queues a request behind a probe, so that a cancellation cannot overtake its payment.
    fn wait_for_probe(&mut self, digest: &Digest, input: &Input<'_>) -> Result<(), Rejected> {
        let max = usize::from(self.config.waiters_per_order_max);
        let probe = self.leader.probes.open.get_mut(digest).filter(|it| it.waiting.len() < max);
        probe.ok_or(CANNOT_WAIT)?.waiting.extend(HeldRequest::of(input));
        Ok(())
    }
}
