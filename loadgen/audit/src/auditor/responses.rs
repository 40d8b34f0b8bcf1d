//! Checks the responses that gateways received (*acknowledgements*) against the log and the
//! provider's ledger.
//!
//! Requests are not stored. Each is regenerated from the load's plan, where `k` indexes a payment.

use super::{Auditor, refund_key};
use crate::rule::Rule;
use crate::table::State;
use loadgen_load::acks::{Ack, flag};
use loadgen_load::plan::{Op, Plan};
use protocol::channel::order_digest;
use protocol::code::{Code, OrderState, RefundState};
use protocol::id::MchId;

/// A load run whose acknowledgements are audited.
pub(crate) struct Run {
    /// The plan that generated the run's requests.
    pub(crate) plan: Plan,
    merchants: Vec<MchId>,
}

impl Run {
    /// Returns `None` if one of the plan's merchant IDs is invalid.
    pub(crate) fn new(plan: Plan) -> Option<Self> {
        let parse = |id: &String| MchId::parse(id.as_bytes()).ok();
        let merchants = plan.params().merchants.iter().map(parse).collect::<Option<Vec<_>>>()?;
        Some(Self { plan, merchants })
    }

    /// Merchant of payment `k`.
    pub(crate) fn merchant(&self, k: u64) -> &MchId {
        // The plan draws indices below the number of merchants.
        &self.merchants[self.plan.merchant(k) as usize]
    }

    /// Digest of payment `k`.
    pub(crate) fn digest(&self, k: u64) -> [u8; 16] {
        order_digest(self.merchant(k), &self.plan.out_trade_no(k))
    }
}

/// An acknowledgement, with the operation and payment that it concerns.
pub(crate) struct ResolvedAck {
    pub(crate) ack: Ack,
    op: Op,
    pub(crate) k: u64,
    /// The payment's digest.
    pub(crate) digest: [u8; 16],
}

impl ResolvedAck {
    /// Looks up what an acknowledgement of a run is about.
    pub(crate) fn new(run: &Run, ack: &Ack) -> Self {
        let requery = ack.flags & flag::REQUERY != 0;
        let (op, k) = match requery {
            true => (Op::Query, ack.n),
            false => (run.plan.op(ack.n), run.plan.target(ack.n)),
        };
        Self { ack: *ack, op, k, digest: run.digest(k) }
    }
}

/// Returns the final state that a response or event reports, or `State::None`.
pub(crate) fn final_state(ack: &Ack) -> State {
    match OrderState::from_wire(ack.state) {
        Some(OrderState::Paid) => State::Paid,
        Some(OrderState::Failed) => State::Failed,
        Some(OrderState::Closed) => State::Closed,
        _ => State::None,
    }
}

impl Auditor {
    /// Checks an acknowledgement of a run.
    #[cfg(test)]
    pub(crate) fn ack(&mut self, run: &Run, ack: &Ack) {
        self.check_ack(run, &ResolvedAck::new(run, ack));
    }

    /// As [`Self::ack`], after the acknowledgement's payment has been looked up.
    pub(crate) fn check_ack(&mut self, run: &Run, acked: &ResolvedAck) {
        if acked.ack.flags & flag::EVENT != 0 {
            return self.check_event(run, acked);
        }
        let ResolvedAck { ack, op, k, digest } = acked;
        let (op, k, digest) = (*op, *k, *digest);
        self.checked.acks += 1;
        let found = self.table.find(&digest);
        if let Some(row) = found.filter(|_| !matches!(op, Op::Conflict | Op::BadSignature)) {
            self.check_content(row, run, k);
            self.table.get_mut(row).event_wanted |= run.plan.params().notify;
        }
        if ack.flags & flag::UNKNOWN != 0 {
            self.checked.unknown += 1;
            return;
        }
        if op == Op::BadSignature {
            if found.is_some() || ack.is_ok() {
                let detail =
                    format!("request {} created a payment despite its invalid signature", ack.n);
                self.violation(Rule::Limits, Some(digest), detail);
            }
            return;
        }
        if op == Op::Conflict {
            if ack.is_ok() {
                let detail = format!(
                    "request {} was accepted although it reused an order ID with a different \
                         amount",
                    ack.n
                );
                self.violation(Rule::UniqueId, Some(digest), detail);
            }
            return;
        }
        // A close may overtake the payment it is about.
        if ack.code == Code::OrderNotFound.wire()
            && op != Op::Close
            && found.is_some_and(|row| self.table.get(row).acked != State::None)
        {
            let detail = "an acknowledged payment was not found later".to_owned();
            return self.violation(Rule::ResponsesAgree, Some(digest), detail);
        }
        // A rejection can report the payment's state too, and that is checked: a close that comes
        // too late, or a reverse after a refund.
        let outcome = if op == Op::Refund { State::None } else { final_state(ack) };
        if !ack.is_ok() && outcome == State::None || self.is_tombstone_ack(&digest, ack, outcome) {
            return;
        }
        let Some(row) = found else {
            let detail =
                format!("request {} was acknowledged, but the log has no such payment", ack.n);
            return self.violation(Rule::Durable, Some(digest), detail);
        };
        let transaction = self.transaction(row);
        if ack.transaction != transaction && !self.is_lost_transaction(row, ack.transaction) {
            let acked = ack.transaction;
            let detail =
                format!("the response had transaction ID {acked}, but the log has {transaction}");
            self.report(Rule::ResponsesAgree, row, detail);
        }
        self.note_cancel_ack(row, op, ack, outcome);
        match op {
            Op::Refund => self.check_refund_ack(row, run, ack),
            _ => self.check_order_ack(row, run, k, ack),
        }
    }

    /// Checks that the logged amount and currency are the requested ones.
    fn check_content(&mut self, row: u32, run: &Run, k: u64) {
        let payment = self.table.get(row);
        let (logged, planned) = (payment.amount, run.plan.amount(k).minor());
        if logged != planned || payment.currency != run.plan.currency().bytes() {
            let currency = String::from_utf8_lossy(&payment.currency).into_owned();
            let detail = format!("requested {planned}, logged {logged} {currency}");
            self.report(Rule::Outcome, row, detail);
        }
        self.books.check_tags(row, run.plan.tag(k));
    }

    fn check_order_ack(&mut self, row: u32, run: &Run, k: u64, ack: &Ack) {
        let acked = final_state(ack);
        if acked == State::None {
            // A state that is not final may still become anything.
            return;
        }
        let payment = self.table.get(row);
        let (before, state, logged) = (payment.acked, payment.state, payment.amount);
        let planned = run.plan.amount(k).minor();
        if before != State::None && before != acked {
            let detail = format!("{before:?} was acknowledged, later {acked:?}");
            self.report(Rule::ResponsesAgree, row, detail);
        }
        if acked != state {
            let detail = format!("{acked:?} was acknowledged, but the log says {state:?}");
            self.report(Rule::Durable, row, detail);
        }
        let counted = if logged == planned { self.amount_of(row) } else { planned };
        if ack.amount != counted {
            let detail =
                format!("the amount should be {counted}, but {} was acknowledged", ack.amount);
            self.report(Rule::Outcome, row, detail);
        }
        self.check_refunded(row, ack);
        let payment = self.table.get_mut(row);
        payment.acked = acked;
        payment.acked_in_run |= ack.flags & flag::REQUERY == 0;
    }

    /// Checks that a response reports no more refunded than the log has.
    fn check_refunded(&mut self, row: u32, ack: &Ack) {
        if ack.refunded == 0 {
            return;
        }
        let logged = self.totals.get(&row).map_or(0, |totals| totals.refunded);
        if ack.refunded > logged {
            let detail = format!(
                "a refunded total of {} was acknowledged, but the log has {logged}",
                ack.refunded
            );
            self.report(Rule::Durable, row, detail);
        }
    }

    fn check_refund_ack(&mut self, row: u32, run: &Run, ack: &Ack) {
        let id = run.plan.out_refund_no(ack.n);
        let key = refund_key(&self.table.get(row).digest, id.as_bytes());
        let refund = self.refund_requests.get(&key).and_then(|it| self.refunds.get(it));
        let acked = RefundState::from_wire(ack.state);
        let Some(refund) = refund else {
            let detail = format!("refund {id} was acknowledged but is not in the log");
            return self.report(Rule::Durable, row, detail);
        };
        let (state, amount) = (refund.state, refund.amount);
        if matches!(acked, Some(RefundState::Success | RefundState::Failed)) && acked != Some(state)
        {
            let detail = format!("refund {id}: {acked:?} was acknowledged, the log says {state:?}");
            self.report(Rule::Durable, row, detail);
        }
        self.check_refunded(row, ack);
        if amount != ack.amount {
            let detail = format!("refund {id}: {} acknowledged, {amount} logged", ack.amount);
            self.report(Rule::RefundOnce, row, detail);
        }
    }
}
