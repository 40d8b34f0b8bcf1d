//! Checks the answers that gateways received against the log and the channel's ledger.
//!
//! Each request is reconstructed from the plan; none is stored. Pure. Tested with the books.

use super::{Auditor, refund_key};
use crate::rule::Rule;
use crate::table::State;
use loadgen_load::acks::{Ack, flag};
use loadgen_load::plan::{Op, Plan};
use protocol::channel::order_digest;
use protocol::code::{Code, OrderState, RefundState};
use protocol::id::MchId;

/// A run whose acknowledgements are taken.
pub(crate) struct Run {
    /// Its plan.
    pub(crate) plan: Plan,
    merchants: Vec<MchId>,
}

impl Run {
    /// Prepares a plan; `None` when a merchant's id is not one.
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

/// An acknowledgement, and what it is about.
pub(crate) struct Told {
    pub(crate) ack: Ack,
    op: Op,
    pub(crate) k: u64,
    /// Of the payment.
    pub(crate) digest: [u8; 16],
}

impl Told {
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

/// The final state of a payment that an answer or an event tells.
pub(crate) fn final_state(ack: &Ack) -> State {
    match OrderState::from_wire(ack.state) {
        Some(OrderState::Paid) => State::Paid,
        Some(OrderState::Failed) => State::Failed,
        Some(OrderState::Closed) => State::Closed,
        _ => State::None,
    }
}

impl Auditor {
    /// Takes an acknowledgement of a run.
    #[cfg(test)]
    pub(crate) fn ack(&mut self, run: &Run, ack: &Ack) {
        self.told(run, &Told::new(run, ack));
    }

    /// As [`Self::ack`], of an acknowledgement whose payment was looked up.
    pub(crate) fn told(&mut self, run: &Run, told: &Told) {
        if told.ack.flags & flag::EVENT != 0 {
            return self.event(run, told);
        }
        let Told { ack, op, k, digest } = told;
        let (op, k, digest) = (*op, *k, *digest);
        self.checked.acks += 1;
        let found = self.table.find(&digest);
        if let Some(at) = found.filter(|_| !matches!(op, Op::Conflict | Op::BadSignature)) {
            self.judge_content(at, run, k);
            self.table.get_mut(at).event_wanted |= run.plan.params().notify;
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
            && found.is_some_and(|at| self.table.get(at).acked != State::None)
        {
            let detail = "an acknowledged payment was not found later".to_owned();
            return self.violation(Rule::ResponsesAgree, Some(digest), detail);
        }
        // A refusal can report the payment's state too, and that is checked: a close that comes too
        // late, or a reverse after a refund.
        let outcome = if op == Op::Refund { State::None } else { final_state(ack) };
        if !ack.is_ok() && outcome == State::None || self.is_of_shut(&digest, ack, outcome) {
            return;
        }
        let Some(at) = found else {
            let detail =
                format!("request {} was acknowledged, but the log has no such payment", ack.n);
            return self.violation(Rule::Durable, Some(digest), detail);
        };
        let transaction = self.transaction(at);
        if ack.transaction != transaction && !self.is_lost_transaction(at, ack.transaction) {
            let told = ack.transaction;
            let detail =
                format!("the response had transaction ID {told}, but the log has {transaction}");
            self.about(Rule::ResponsesAgree, at, detail);
        }
        self.confirm(at, op, ack, outcome);
        match op {
            Op::Refund => self.ack_refund(at, run, ack),
            _ => self.ack_order(at, run, k, ack),
        }
    }

    /// Checks that the logged amount and currency are the requested ones.
    fn judge_content(&mut self, at: u32, run: &Run, k: u64) {
        let payment = self.table.get(at);
        let (logged, planned) = (payment.amount, run.plan.amount(k).minor());
        if logged != planned || payment.currency != run.plan.currency().bytes() {
            let currency = String::from_utf8_lossy(&payment.currency).into_owned();
            let detail = format!("requested {planned}, logged {logged} {currency}");
            self.about(Rule::Outcome, at, detail);
        }
        self.due.agrees(at, run.plan.tag(k));
    }

    fn ack_order(&mut self, at: u32, run: &Run, k: u64, ack: &Ack) {
        let told = final_state(ack);
        if told == State::None {
            // Not final: may become anything later.
            return;
        }
        let payment = self.table.get(at);
        let (before, state, logged) = (payment.acked, payment.state, payment.amount);
        let planned = run.plan.amount(k).minor();
        if before != State::None && before != told {
            let detail = format!("{before:?} was acknowledged, later {told:?}");
            self.about(Rule::ResponsesAgree, at, detail);
        }
        if told != state {
            let detail = format!("{told:?} was acknowledged, but the log says {state:?}");
            self.about(Rule::Durable, at, detail);
        }
        let counted = if logged == planned { self.counted(at) } else { planned };
        if ack.amount != counted {
            let detail =
                format!("the amount should be {counted}, but {} was acknowledged", ack.amount);
            self.about(Rule::Outcome, at, detail);
        }
        self.judge_refunded(at, ack);
        let payment = self.table.get_mut(at);
        payment.acked = told;
        payment.told_in_run |= ack.flags & flag::REQUERY == 0;
    }

    /// Checks that the log covers the acknowledged refunded amount.
    fn judge_refunded(&mut self, at: u32, ack: &Ack) {
        if ack.refunded == 0 {
            return;
        }
        let logged = self.totals.get(&at).map_or(0, |totals| totals.refunded);
        if ack.refunded > logged {
            let detail = format!(
                "a refunded total of {} was acknowledged, but the log has {logged}",
                ack.refunded
            );
            self.about(Rule::Durable, at, detail);
        }
    }

    fn ack_refund(&mut self, at: u32, run: &Run, ack: &Ack) {
        let number = run.plan.out_refund_no(ack.n);
        let key = refund_key(&self.table.get(at).digest, number.as_bytes());
        let line = self.refund_requests.get(&key).and_then(|place| self.refunds.get(place));
        let told = RefundState::from_wire(ack.state);
        let Some(line) = line else {
            let detail = format!("refund {number} was acknowledged but is not in the log");
            return self.about(Rule::Durable, at, detail);
        };
        let (state, amount) = (line.state, line.amount);
        if matches!(told, Some(RefundState::Success | RefundState::Failed)) && told != Some(state) {
            let detail =
                format!("refund {number}: {told:?} was acknowledged, the log says {state:?}");
            self.about(Rule::Durable, at, detail);
        }
        self.judge_refunded(at, ack);
        if amount != ack.amount {
            let detail = format!("refund {number}: {} acknowledged, {amount} logged", ack.amount);
            self.about(Rule::RefundOnce, at, detail);
        }
    }
}
