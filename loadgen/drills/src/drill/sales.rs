//! Counts a drill's sales for its verdict.
//!
//! Polling the open payments would add load during the fault, so their outcomes come from the
//! events and responses in the acknowledgement log, where the generator records all that it
//! receives. A payment is *payable* once it has an offer for the payer.

use crate::peak::Counts;
use crate::stage::Stage;
use loadgen_common::Failure;
use loadgen_load::acks::{self, Ack, AckLog, flag};
use loadgen_load::drive::Outcome;
use loadgen_load::measure::sales::Sales;
use loadgen_load::measure::trace::End;
use loadgen_load::plan::Op;
use protocol::code::{Code, OrderState};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// How long a payer waits.
pub(super) const PAYER_WAIT: Duration = Duration::from_secs(6);

/// For each payment that its response did not report as paid or payable: when an event or a later
/// response first did, and whether it was paid then.
pub(super) type LaterReports = HashMap<u64, Option<(Instant, bool)>>;

/// The sales of a scenario's HTTP traffic.
pub(super) fn of_counts(counts: impl Iterator<Item = Counts>) -> Sales {
    let mut all = Sales::default();
    for Counts { offered, completed, abandoned: awaiting_payer, rejected, failed, .. } in counts {
        all.add(&Sales {
            offered,
            completed,
            awaiting_payer,
            rejected,
            failed,
            ..Sales::default()
        });
    }
    all
}

/// The sales of a load, as their merchants knew them after [`PAYER_WAIT`].
pub(super) fn of_load(outcome: &Outcome, later: &LaterReports) -> Sales {
    let first = outcome.measure.sales();
    if outcome.trace.is_empty() {
        return first.clone();
    }
    let mut sales =
        Sales { declined: first.declined, cancelled: first.cancelled, ..Sales::default() };
    let (mut payable, mut unpaid) = (0, first.awaiting_payer);
    for done in outcome.trace.iter().filter(|done| done.op == Op::Pay) {
        let at = |ns| outcome.start + Duration::from_nanos(ns);
        let report =
            if done.is_payable { Some((at(done.done_ns), true)) } else { later[&done.payment] };
        sales.offered += 1;
        match (report, done.end) {
            (Some((when, is_paid)), _) if when <= at(done.planned_ns) + PAYER_WAIT => {
                payable += 1;
                unpaid += u64::from(!is_paid);
            }
            (None, End::Responded(code)) if code != Code::Ok => sales.rejected += 1,
            _ => sales.failed += 1,
        }
    }
    // The trace does not tell offers from paid sales, nor declines from failures.
    sales.awaiting_payer = unpaid.min(payable);
    sales.completed = payable - sales.awaiting_payer;
    sales.failed = sales.failed.saturating_sub(sales.declined + sales.cancelled);
    sales
}

pub(super) fn payable_later(stage: &Stage, outcome: &Outcome) -> Result<LaterReports, Failure> {
    let unpaid = outcome.trace.iter().filter(|done| done.op == Op::Pay && !done.is_payable);
    let epoch = Instant::now() - Duration::from_micros(stage.session.now_us());
    let mut first: LaterReports = unpaid.map(|done| (done.payment, None)).collect();
    for path in acks::logs_of(&stage.deployment.file("acks"))? {
        AckLog::open(&path)?.each(|ack| {
            if let Some(first) = first.get_mut(&ack.n).filter(|_| reports_payable(&ack)) {
                let is_paid = ack.state == OrderState::Paid.wire();
                first.get_or_insert((epoch + Duration::from_micros(ack.at_us), is_paid));
            }
        })?;
    }
    Ok(first)
}

fn reports_payable(ack: &Ack) -> bool {
    let is_event = ack.flags & flag::EVENT != 0;
    let has_state = if is_event { ack.flags & flag::REFUND == 0 } else { ack.is_ok() };
    let state = OrderState::from_wire(ack.state);
    has_state && matches!(state, Some(OrderState::Paid | OrderState::WaitPayer))
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadgen_load::measure::Measurements;
    use loadgen_load::measure::trace::TraceEntry;
    use loadgen_load::testing::outcome_of;
    use protocol::code::Method;

    #[test]
    fn a_sale_counts_by_what_its_merchant_learns_in_time() {
        let mut outcome = outcome_of(Measurements::new(0, 0));
        let after =
            |seconds, is_paid| Some((outcome.start + Duration::from_secs(seconds), is_paid));
        let ok = End::Responded(Code::Ok);
        let cases = [
            (ok, after(6, true)),
            (End::TimedOut, after(3, true)),
            (ok, after(3, false)),
            (End::Responded(Code::Overloaded), None),
            (ok, after(7, true)),
            (ok, None),
            (End::NotSent, None),
        ];
        let mut later = LaterReports::new();
        for (payment, (end, report)) in (0..).zip(cases) {
            let (method, op, is_payable) = (Method::Card, Op::Pay, false);
            let done = TraceEntry {
                planned_ns: 0,
                done_ns: 1,
                shard: 0,
                payment,
                method,
                op,
                end,
                is_payable,
            };
            outcome.trace.extend([done, TraceEntry { op: Op::Query, ..done }]);
            later.insert(payment, report);
        }
        let it = of_load(&outcome, &later);
        assert_eq!(
            [it.offered, it.completed, it.awaiting_payer, it.rejected, it.failed],
            [7, 2, 1, 1, 3]
        );
    }

    #[test]
    fn only_a_report_about_the_payment_itself_makes_it_payable() {
        let reports = |state: OrderState, code, flags| {
            let (state, transaction) = (state.wire(), 1);
            let ack =
                Ack { n: 0, transaction, amount: 1, refunded: 0, at_us: 0, code, state, flags };
            reports_payable(&ack)
        };
        // An event's `code` is its sequence number.
        assert!(reports(OrderState::Paid, 1, flag::EVENT));
        assert!(reports(OrderState::WaitPayer, 0, flag::REQUERY));
        assert!(!reports(OrderState::Paid, 0, flag::EVENT | flag::REFUND));
        assert!(!reports(OrderState::Failed, 0, 0));
    }
}
