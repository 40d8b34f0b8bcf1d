//! The audit without the sites' logs: compares one run's acknowledgements with later queries and
//! with the simulator's ledger. The run must consist of payments only. Other orders are ignored.

use crate::auditor::Violation;
use crate::auditor::responses::{Run, final_state};
use crate::rule::Rule;
use crate::table::State;
use loadgen_common::Failure;
use loadgen_load::acks::{self, Ack, AckLog, flag};
use loadgen_load::plan::{Params, Plan};
use loadgen_simulators::native::book::Entry;
use loadgen_simulators::native::ledger;
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState};
use serde::Serialize;
use std::collections::{BTreeMap, HashMap};
use std::path::Path;

/// The maximum number of violations that are kept with their text. All are counted.
const KEPT_MAX: usize = 1_000;

/// The evidence about one payment.
#[derive(Clone, Copy, Default)]
struct Sale {
    /// The most conclusive response to its payment request.
    response: Option<Ack>,
    /// The state and transaction ID of the first later response that contradicts `response`.
    contradiction: Option<(State, u64)>,
    /// The response to its last query.
    queried: Option<Ack>,
    not_found_count: u8,
    /// A bit for each attempt that has an active charge in the ledger.
    charges: u16,
    /// The amount of the last charge.
    charged: i64,
}

/// What the evidence says about a run.
#[derive(Default, Serialize)]
pub struct Comparison {
    /// Payments that the cluster confirmed with a transaction ID.
    pub acknowledged: u64,
    /// Acknowledged payments that were later not found, or had another outcome or transaction ID.
    pub lost: u64,
    /// Lost payments that the cluster has since imported from the provider.
    pub adopted: u64,
    /// When the first and the last lost payment were acknowledged, by the ack log's clock.
    #[serde(skip)]
    pub lost_between_us: Option<(u64, u64)>,
    /// For each payment, when its own response reported PAID.
    #[serde(skip)]
    pub paid_at_us: Vec<Option<u64>>,
    /// Payments whose response did not report PAID, by what it reported instead.
    pub failed: BTreeMap<&'static str, u64>,
    /// Payments counted in `failed` that were paid nevertheless.
    pub paid_late: u64,
    /// Payments that still need a query.
    #[serde(skip)]
    pub unresolved: Vec<u64>,
    /// Counts of the unresolved payments, by the response to their last query.
    pub unverified: BTreeMap<&'static str, u64>,
    /// Lost payments, and payments that disagree with the ledger.
    pub violation_count: u64,
    violations: Vec<Violation>,
}

/// Compares the evidence so far about the first `count` payments of a run.
pub fn compare(
    params: &Params,
    count: u64,
    acks: &Path,
    ledger: &Path,
) -> Result<Comparison, Failure> {
    let run = Plan::new(params.clone()).and_then(Run::new);
    let run = run.ok_or_else(|| Failure::usage("invalid load parameters"))?;
    let mut sales = vec![Sale::default(); count as usize];
    for path in acks::logs_of(acks)? {
        AckLog::open(&path)?.each(|ack| {
            if let Some(sale) = sales.get_mut(ack.n as usize) {
                sale.add_ack(ack);
            }
        })?;
    }
    let by_digest: HashMap<_, _> = (0..count).map(|k| (run.digest(k), k as usize)).collect();
    ledger::read_native(ledger, |entry| {
        if let Some(&k) = by_digest.get(&entry.charge.digest) {
            sales[k].add_entry(entry);
        }
    })?;
    let mut comparison = Comparison::default();
    (0..).zip(&sales).for_each(|(k, sale)| comparison.add(&run, k, sale));
    Ok(comparison)
}

fn is_acknowledgement(ack: &Ack) -> bool {
    ack.is_ok() && ack.transaction != 0
}

fn is_final(ack: &Ack) -> bool {
    ack.is_ok() && final_state(ack) != State::None
}

fn is_paid(ack: &Ack) -> bool {
    ack.is_ok() && final_state(ack) == State::Paid
}

fn is_not_found(ack: &Ack) -> bool {
    ack.code == Code::OrderNotFound.wire()
}

/// Whether a later response contradicts an earlier one. A changed transaction ID counts, because it
/// shows that a restore lost the payment and imported it again from the provider.
fn contradicts(earlier: &Ack, later: &Ack) -> bool {
    let is_decided = is_final(later) || later.state == OrderState::Manual.wire();
    let has_changed = is_final(earlier) && is_decided && later.state != earlier.state;
    is_not_found(later)
        || is_acknowledgement(later) && later.transaction != earlier.transaction
        || later.is_ok() && has_changed
}

/// The state or error code of a response.
fn name(ack: Option<Ack>) -> &'static str {
    match ack {
        None => "NOT_SENT",
        Some(ack) if ack.flags & flag::UNKNOWN != 0 => "UNANSWERED",
        Some(ack) if ack.is_ok() => OrderState::from_wire(ack.state).map_or("?", |it| it.name()),
        Some(ack) => Code::from_wire(ack.code).map_or("?", |it| it.name()),
    }
}

impl Sale {
    fn acknowledgement(&self) -> Option<Ack> {
        self.response.filter(is_acknowledgement)
    }

    fn add_ack(&mut self, ack: Ack) {
        if self.acknowledgement().is_some_and(|earlier| contradicts(&earlier, &ack)) {
            self.contradiction.get_or_insert((final_state(&ack), ack.transaction));
        }
        if ack.flags & flag::REQUERY != 0 {
            self.not_found_count = self.not_found_count.saturating_add(is_not_found(&ack).into());
            self.queried = self.queried.filter(is_final).or(Some(ack));
            return;
        }
        // A request that was retried at another site can have several responses.
        let rank = |it: &Ack| (is_final(it), is_acknowledgement(it), it.flags & flag::UNKNOWN == 0);
        if self.response.is_none_or(|earlier| rank(&ack) > rank(&earlier)) {
            self.response = Some(ack);
        }
    }

    fn add_entry(&mut self, entry: &Entry) {
        let attempt = 1 << (entry.charge.ordinal % 16);
        match (entry.status, entry.refund) {
            (ChannelStatus::Success, None) => {
                self.charges |= attempt;
                self.charged = entry.amount;
            }
            // An ordinary refund leaves its payment PAID. The other kinds undo the charge.
            (ChannelStatus::Success, Some(refund)) if refund.kind != b'R' => {
                self.charges &= !attempt;
            }
            (ChannelStatus::Reversed, None) => self.charges &= !attempt,
            _ => {}
        }
    }

    fn needs_query(&self) -> bool {
        let is_acknowledged = self.acknowledgement().is_some();
        match self.queried {
            None => self.response.is_some() || self.charges != 0,
            Some(ack) if ack.is_ok() => !is_final(&ack),
            // A charged order is queried twice, as the first query may have overtaken its request.
            Some(ack) if is_not_found(&ack) => {
                !is_acknowledged && self.charges != 0 && self.not_found_count < 2
            }
            // A restored cluster may reject queries for unknown orders for a while. So an error
            // needs another query only if the order was acknowledged or charged.
            Some(_) => is_acknowledged || self.charges != 0,
        }
    }

    /// Describes how its outcome disagrees with the ledger.
    fn mismatch(&self, amount: i64) -> Option<String> {
        let (paid, charges) = (self.queried.filter(is_paid), self.charges.count_ones());
        if charges != u32::from(paid.is_some()) {
            let state = name(self.queried);
            return Some(format!("it is {state}, but the simulator has {charges} charges"));
        }
        let (reported, charged) = (paid?.amount, self.charged);
        (reported != amount || charged != amount)
            .then(|| format!("{amount} was requested, {reported} reported and {charged} charged"))
    }
}

impl Comparison {
    fn add(&mut self, run: &Run, k: u64, sale: &Sale) {
        let is_paid_now = sale.queried.as_ref().is_some_and(is_paid);
        let paid_at_us = sale.response.filter(is_paid).map(|ack| ack.at_us);
        self.paid_at_us.push(paid_at_us);
        self.acknowledged += u64::from(sale.acknowledgement().is_some());
        if paid_at_us.is_none() {
            *self.failed.entry(name(sale.response)).or_default() += 1;
            self.paid_late += u64::from(is_paid_now);
        }
        if let (Some(ack), Some((state, id))) = (sale.acknowledgement(), sale.contradiction) {
            self.lost += 1;
            self.adopted += u64::from(is_paid_now && id != ack.transaction);
            let (from, until) = self.lost_between_us.unwrap_or((u64::MAX, 0));
            self.lost_between_us = Some((from.min(ack.at_us), until.max(ack.at_us)));
            let now = match (state, id) {
                (State::None, 0) => "unknown".to_owned(),
                _ => format!("{} with transaction ID {id}", name(sale.queried)),
            };
            let (was, id) = (name(sale.response), ack.transaction);
            let detail = format!("it was {was} with transaction ID {id}, and later {now}");
            self.violation(Rule::Durable, run, k, detail);
        } else if sale.needs_query() {
            self.unresolved.push(k);
            let last = sale.queried.map_or("UNANSWERED", |ack| name(Some(ack)));
            *self.unverified.entry(last).or_default() += 1;
        } else if let Some(detail) = sale.mismatch(run.plan.amount(k).minor()) {
            self.violation(Rule::Outcome, run, k, detail);
        }
    }

    fn violation(&mut self, invariant: Rule, run: &Run, k: u64, detail: String) {
        self.violation_count += 1;
        if self.violations.len() < KEPT_MAX {
            let payment = format!("{} {}", run.merchant(k), run.plan.out_trade_no(k));
            self.violations.push(Violation { invariant, detail, payment, digest: None });
        }
    }

    /// The first violations, each with its merchant and order ID.
    pub fn violations(&self) -> impl Iterator<Item = String> {
        self.violations.iter().map(|it| format!("{}: {}", it.payment, it.detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use OrderState::{Failed, Manual, Paid, Processing};
    use loadgen_common::outbound_id::OutboundId;
    use protocol::channel::kind;

    fn run() -> Run {
        Plan::new(loadgen_load::testing::params()).and_then(Run::new).unwrap()
    }

    fn ok(state: OrderState, transaction: u64) -> Ack {
        let (code, state, amount) = (Code::Ok.wire(), state.wire(), run().plan.amount(0).minor());
        Ack { n: 0, transaction, amount, refunded: 0, at_us: 0, code, state, flags: 0 }
    }

    fn error(code: Code) -> Ack {
        Ack { code: code.wire(), ..ok(OrderState::None, 0) }
    }

    /// The verdict on a payment with this response, these queries, and these attempts' entries.
    fn verdict(response: Ack, queries: &[Ack], entries: &[(u8, ChannelStatus)]) -> &'static str {
        let (mut sale, mut comparison) = (Sale::default(), Comparison::default());
        sale.add_ack(response);
        queries
            .iter()
            .for_each(|ack| sale.add_ack(Ack { flags: ack.flags | flag::REQUERY, ..*ack }));
        for &(attempt, status) in entries {
            sale.add_entry(&Entry {
                operation: kind::CHARGE,
                charge: OutboundId::new([0; 16], b'P', attempt),
                refund: None,
                status,
                detail: 0,
                steps: 0,
                amount: ok(Paid, 0).amount,
                currency: *b"CNY",
                at_ms: 0,
            });
        }
        comparison.add(&run(), 0, &sale);
        let Comparison { adopted, lost, violation_count, unresolved, .. } = comparison;
        match (adopted, lost, violation_count, unresolved.len()) {
            (1, 1, 1, 0) => "adopted",
            (0, 1, 1, 0) => "lost",
            (0, 0, 1, 0) => "mismatch",
            (0, 0, 0, 1) => "unresolved",
            (0, 0, 0, 0) => "clean",
            counts => panic!("{counts:?}"),
        }
    }

    const CHARGE: (u8, ChannelStatus) = (1, ChannelStatus::Success);

    #[test]
    fn an_acknowledged_payment_is_lost_unless_a_query_confirms_it() {
        let no_response = Ack { flags: flag::UNKNOWN, ..ok(OrderState::None, 0) };
        for (queries, expected) in [
            (&[ok(Paid, 7)][..], "clean"),
            (&[no_response, ok(Processing, 7), ok(Paid, 7)], "clean"),
            (&[], "unresolved"),
            (&[no_response], "unresolved"),
            (&[error(Code::ChannelUnavailable)], "unresolved"),
            (&[ok(Processing, 7)], "unresolved"),
            (&[error(Code::OrderNotFound)], "lost"),
            (&[ok(Failed, 7)], "lost"),
            (&[ok(Manual, 7)], "lost"),
            (&[ok(Paid, 8)], "adopted"),
        ] {
            assert_eq!(verdict(ok(Paid, 7), queries, &[CHARGE]), expected, "{queries:?}");
        }
        assert_eq!(verdict(ok(Processing, 7), &[ok(Paid, 7)], &[CHARGE]), "clean");
        assert_eq!(verdict(ok(Processing, 7), &[error(Code::OrderNotFound)], &[]), "lost");
    }

    #[test]
    fn exactly_the_paid_payments_have_one_charge() {
        let (paid, failed) = (ok(Paid, 7), ok(Failed, 7));
        let (reversal, second) = ((1, ChannelStatus::Reversed), (2, ChannelStatus::Success));
        assert_eq!(verdict(paid, &[paid], &[]), "mismatch");
        assert_eq!(verdict(paid, &[paid], &[CHARGE, second]), "mismatch");
        assert_eq!(verdict(paid, &[paid], &[CHARGE, reversal]), "mismatch");
        assert_eq!(verdict(paid, &[paid], &[CHARGE, reversal, second]), "clean");
        assert_eq!(verdict(paid, &[Ack { amount: 1, ..paid }], &[CHARGE]), "mismatch");
        assert_eq!(verdict(failed, &[failed], &[CHARGE]), "mismatch");
        assert_eq!(verdict(failed, &[failed], &[CHARGE, reversal]), "clean");
    }

    #[test]
    fn a_charge_without_a_response_must_be_known_to_the_cluster() {
        let (unknown, absent) = (error(Code::NoLeader), error(Code::OrderNotFound));
        let held = error(Code::ChannelUnavailable);
        assert_eq!(verdict(unknown, &[absent], &[]), "clean");
        assert_eq!(verdict(unknown, &[held], &[]), "clean");
        assert_eq!(verdict(unknown, &[held], &[CHARGE]), "unresolved");
        assert_eq!(verdict(unknown, &[absent], &[CHARGE]), "unresolved");
        assert_eq!(verdict(unknown, &[absent, ok(Paid, 7)], &[CHARGE]), "clean");
        assert_eq!(verdict(unknown, &[absent, absent], &[CHARGE]), "mismatch");
    }
}
