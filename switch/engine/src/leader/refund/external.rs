//! External refunds: money that was returned to the payer without a request in this log
//! (docs/internals/state-machine.md, C9).
//!
//! Callbacks, responses, bills and operators share no ID for such a refund. Each states a total,
//! and only the increase is recorded, so they may repeat and overtake each other.

use crate::leader::Postponed;
use crate::leader::refund::NewFollowUp;
use crate::order::{FollowUpKind, REVERSAL_ORDINAL};
use crate::output::{AlarmKind, Outputs, raise};
use crate::record::{Confirmation, RefundedBy};
use crate::text::Note;
use crate::{Engine, Now, RejectKind, Rejection};
use protocol::channel::order_digest;
use protocol::code::{OrderState, RefundState};
use protocol::id::{ChannelNo, MchId, OutRefundNo, OutTradeNo, ShortText};
use protocol::message::RefundOrigin;
use protocol::money::Amount;

/// An external refund of a payment, as its source reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExternalRefund {
    /// The total of the refunds that were made at the provider.
    Provider(Amount),
    /// The total of the final chargebacks.
    Chargeback(Amount),
    /// One refund that a restore has lost. It keeps its ID, so that a retry replays it.
    Lost(OutRefundNo, Amount),
}

/// The operators' request to record an external refund.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExternalRefundInput {
    /// The merchant.
    pub mch_id: MchId,
    /// The payment.
    pub out_trade_no: OutTradeNo,
    /// The refund to record.
    pub refund: ExternalRefund,
    /// The second operator and the notes of both, or `None` to only describe the effect.
    pub confirmation: Option<(ShortText, [Note; 2])>,
}

/// An external refund that is validated but not yet proposed.
pub(crate) struct Plan {
    sequence: u64,
    kind: FollowUpKind,
    id: OutRefundNo,
    amount: i64,
    /// The part of the increase that exceeds what was left of the payment.
    excess: i64,
}

impl Engine {
    /// Handles the provider's sum of all refunds of a charge, which includes ours.
    pub(crate) fn note_refunded_total(
        &mut self,
        sequence: u64,
        charge_no: ChannelNo,
        total: i64,
        now: Now,
        out: &mut Outputs,
    ) {
        let order = &self.state.orders[sequence];
        let charge = self.charge_view(sequence, order.attempt.ordinal);
        if order.state == OrderState::Paid && charge.is_some_and(|it| it.charge_no == charge_no) {
            self.record_refunded_total(sequence, total, now, out);
        }
    }

    /// Records the external part of a provider's total. A stale total can only understate it.
    pub(crate) fn record_refunded_total(
        &mut self,
        sequence: u64,
        total: i64,
        now: Now,
        out: &mut Outputs,
    ) {
        let attempt = self.state.orders[sequence].attempt.ordinal;
        let Some(recorded) = self.recorded_total(sequence, attempt).filter(|it| *it < total) else {
            return;
        };
        if self.has_open_refund(sequence) || self.is_finalizing(sequence) {
            let waiting = self.leader.refunded_totals.entry(sequence).or_default();
            *waiting = total.max(*waiting);
            return;
        }
        // The total may include the recorded chargeback, as wallets may count disputes as refunds.
        // Recording it twice could not be undone, so only raise an alarm.
        if self.external_total(sequence, RefundOrigin::Chargeback) > 0 {
            return raise(out, AlarmKind::Unverified, sequence, attempt);
        }
        let ours = recorded - self.external_total(sequence, RefundOrigin::Provider);
        let external = Amount::new(total - ours).filter(|_| !self.may_have_lost_refunds(sequence));
        let plan =
            external.and_then(|it| self.plan_external(sequence, ExternalRefund::Provider(it)).ok());
        if plan.is_none_or(|plan| self.propose_external(&plan, None, now, out).is_err()) {
            raise(out, AlarmKind::Unverified, sequence, attempt);
        }
    }

    /// Retries a waiting total after the log block that has changed one of the payment's refunds.
    pub(crate) fn resume_refunded_total(&mut self, sequence: u64) {
        if let Some(total) = self.leader.refunded_totals.remove(&sequence) {
            // The total goes first, so that it also limits the postponed refunds.
            self.leader.postponed.insert(0, Postponed::RefundedTotal(sequence, total));
        }
    }

    /// The committed part of the provider's total, or `None` if no external refund can apply.
    pub(crate) fn recorded_total(&self, sequence: u64, attempt: u8) -> Option<i64> {
        let order = &self.state.orders[sequence];
        let counts = order.attempt.ordinal == attempt
            && !matches!(order.state, OrderState::Failed | OrderState::Closed);
        counts.then(|| order.refunded - self.external_total(sequence, RefundOrigin::Chargeback))
    }

    /// Whether a restore may have lost refunds. If one were recorded as external and the merchant
    /// then retried it, it would count twice.
    fn may_have_lost_refunds(&self, sequence: u64) -> bool {
        self.may_lack_refunds(sequence) || self.has_unlisted_losses()
    }

    /// Handles the operators' request. `Ok(None)` means that the response follows the commit.
    pub(crate) fn external_refund(
        &mut self,
        request: &ExternalRefundInput,
        operator: ShortText,
        ticket: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Result<Option<String>, Rejection> {
        let ExternalRefundInput { mch_id, out_trade_no, refund, confirmation } = request;
        let merchant = self.state.merchants.find(mch_id).ok_or(RejectKind::NoMerchant)?;
        let found =
            self.state.orders.find(&order_digest(mch_id, out_trade_no), merchant, out_trade_no);
        let found = found.filter(|it| !self.state.orders[*it].is_marker());
        let plan = self.plan_external(found.ok_or(RejectKind::NoPayment)?, *refund)?;
        let Some((second, notes)) = confirmation else {
            return Ok(Some(self.describe_external(&plan) + &self.overlap_warning(&plan)));
        };
        if second.is_empty() || *second == operator {
            return Err(RejectKind::SecondOperator.into());
        }
        let notes = notes.each_ref().map(Note::as_str);
        let by = RefundedBy {
            operator: operator.as_str(),
            mch_id: mch_id.as_str(),
            out_trade_no: out_trade_no.as_str(),
            currency: self.state.orders[plan.sequence].currency,
            confirmation: Some(Confirmation { second: second.as_str(), notes }),
        };
        self.propose_external(&plan, Some(by), now, out)?;
        self.leader.tickets.push_back(ticket);
        Ok(None)
    }

    /// Validates an external refund, and caps it at what is left of the payment.
    pub(crate) fn plan_external(
        &self,
        sequence: u64,
        refund: ExternalRefund,
    ) -> Result<Plan, Rejection> {
        let order = &self.state.orders[sequence];
        if order.state != OrderState::Paid {
            return Err(RejectKind::NotPaid
                .because(format!("the payment is {}, not PAID", order.state.name())));
        }
        let (origin, id, increase) = match refund {
            ExternalRefund::Provider(total) => {
                self.increase(sequence, RefundOrigin::Provider, total)?
            }
            ExternalRefund::Chargeback(total) => {
                self.increase(sequence, RefundOrigin::Chargeback, total)?
            }
            ExternalRefund::Lost(..) if !self.state.ids.has_lost_log() => {
                return Err(RejectKind::NotRestored.into());
            }
            ExternalRefund::Lost(id, amount) => (RefundOrigin::Lost, id, amount.minor()),
        };
        let kind = FollowUpKind::External(origin);
        let left = order.effective_amount() - order.refunded - order.reserved - order.reserving;
        let obstacles = [
            (self.is_finalizing(sequence), RejectKind::Busy),
            (self.collides(sequence, kind, &id), RejectKind::RefundExists),
            (left <= 0, RejectKind::FullyRefunded),
            // A lost refund is never capped: the merchant's retry has the full amount, and would be
            // an idempotency conflict.
            (origin == RefundOrigin::Lost && increase > left, RejectKind::ExceedsPaid),
            (order.follow_up_count + 1 >= REVERSAL_ORDINAL, RejectKind::TooMany),
        ];
        if let Some((_, why)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return Err(why.into());
        }
        let amount = increase.min(left);
        Ok(Plan { sequence, kind, id, amount, excess: increase - amount })
    }

    /// The origin, ID and amount of the refund that raises an origin's total to `total`.
    fn increase(
        &self,
        sequence: u64,
        origin: RefundOrigin,
        total: Amount,
    ) -> Result<(RefundOrigin, OutRefundNo, i64), Rejection> {
        let (order, recorded) =
            (&self.state.orders[sequence], self.external_total(sequence, origin));
        let money = |minor| order.currency.display(minor);
        if total.minor() <= recorded {
            return Err(RejectKind::AlreadyRecorded
                .because(format!("a total of {} is already recorded", money(recorded))));
        }
        if total.minor() > order.effective_amount() {
            return Err(RejectKind::ExceedsPaid.because(format!(
                "the total exceeds the {} paid",
                money(order.effective_amount())
            )));
        }
        if self.has_open_refund(sequence) {
            return Err(RejectKind::OpenRefund.into());
        }
        let id =
            format!("external-{}-{}", self.transaction_id(sequence), order.follow_up_count + 1);
        let id = OutRefundNo::parse(id.as_bytes()).expect("at most 31 letters, digits and hyphens");
        Ok((origin, id, total.minor() - recorded))
    }

    fn describe_external(&self, plan: &Plan) -> String {
        let order = &self.state.orders[plan.sequence];
        let [amount, refunded, paid, excess] =
            [plan.amount, order.refunded + plan.amount, order.effective_amount(), plan.excess]
                .map(|minor| order.currency.display(minor));
        let effect = format!("record {amount}, so that {refunded} of {paid} is refunded");
        match plan.excess {
            0 => effect,
            _ => format!("{effect}; another {excess} exceeds the payment and is not recorded"),
        }
    }

    /// The same dispute may be reported both as a refund and as a chargeback.
    fn overlap_warning(&self, plan: &Plan) -> String {
        let (other, how) = match plan.kind.origin() {
            Some(RefundOrigin::Provider) => (RefundOrigin::Chargeback, "charged back"),
            Some(RefundOrigin::Chargeback) => (RefundOrigin::Provider, "refunded at the provider"),
            _ => return String::new(),
        };
        match self.external_total(plan.sequence, other) {
            0 => String::new(),
            total => {
                let total = self.state.orders[plan.sequence].currency.display(total);
                format!("; check that this is not the {total} already recorded as {how}")
            }
        }
    }

    pub(crate) fn propose_external(
        &mut self,
        plan: &Plan,
        by: Option<RefundedBy<'_>>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), RejectKind> {
        let attempt = self.state.orders[plan.sequence].attempt.ordinal;
        let spec = NewFollowUp::new(plan.sequence, plan.kind, attempt, plan.amount);
        let slot = self.propose_follow_up(by, spec, Some((plan.id, "")), false, now, out);
        let slot = slot.map_err(|_| RejectKind::Internal)?;
        // Later follow-ups must wait for the commit. Their records would carry a copy of the
        // payment without this refund, and applying that copy would erase it.
        self.mark_ending(slot, None);
        if plan.excess > 0 {
            raise(out, AlarmKind::Unverified, plan.sequence, attempt);
        }
        Ok(())
    }

    fn external_total(&self, sequence: u64, origin: RefundOrigin) -> i64 {
        let refunds = self.follow_ups(sequence, FollowUpKind::External(origin));
        refunds.filter(|it| it.state == RefundState::Success).map(|it| it.amount).sum()
    }

    pub(crate) fn has_open_refund(&self, sequence: u64) -> bool {
        self.follow_ups_of(sequence).any(|(_, it)| it.kind.reduces_payment() && it.is_open())
    }
}
