//! Counts the outcomes of sales, that is, of new payments. An OK response does not prove a sale: it
//! may say `PROCESSING`, report a payment that never reached a provider, or replay an earlier run.

use super::{BusinessState, Counts, Latency, Measurements, Sample};
use crate::drive::SiteResponse;
use crate::plan::Op;
use protocol::code::{Code, OrderState, Reason};
use serde::Serialize;
use std::fmt;

/// New payments by outcome. The other counts add up to `offered`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Sales {
    /// All planned sales, whether sent or not.
    pub offered: u64,
    /// Sales that were paid.
    pub completed: u64,
    /// Sales that only wait for the payer to act.
    pub awaiting_payer: u64,
    /// Sales that the load itself closed.
    pub cancelled: u64,
    /// Sales that a provider declined.
    pub declined: u64,
    /// Sales that got an error response.
    pub rejected: u64,
    /// Sales that failed for a technical reason, or had no outcome in time.
    pub failed: u64,
    /// Sales that got the stored result of an earlier run.
    pub replayed: u64,
    /// The rejected and failed sales, by cause.
    pub causes: Counts,
}

impl Sales {
    /// Adds the sales of another worker or phase.
    pub fn add(&mut self, other: &Self) {
        self.offered += other.offered;
        self.completed += other.completed;
        self.awaiting_payer += other.awaiting_payer;
        self.cancelled += other.cancelled;
        self.declined += other.declined;
        self.rejected += other.rejected;
        self.failed += other.failed;
        self.replayed += other.replayed;
        other.causes.iter().for_each(|(name, more)| *self.causes.entry(name).or_default() += more);
    }

    /// Returns the reason if these sales can meet no goal, however fast the responses were.
    pub(crate) fn warning(&self) -> Option<&'static str> {
        if self.replayed > 0 {
            Some("this run replays an earlier run: use another --run-id, or an empty cluster")
        } else if self.offered > 0 && self.completed + self.awaiting_payer == 0 {
            Some("no sale was completed: check the provider and the merchants' accounts")
        } else {
            None
        }
    }

    fn count(&mut self, sale: Sale) {
        self.offered += 1;
        *match sale {
            Sale::Completed => &mut self.completed,
            Sale::AwaitingPayer => &mut self.awaiting_payer,
            Sale::Cancelled => &mut self.cancelled,
            Sale::Declined => &mut self.declined,
            Sale::Rejected(_) => &mut self.rejected,
            Sale::Failed(_) => &mut self.failed,
            Sale::Replayed => &mut self.replayed,
        } += 1;
        if let Sale::Rejected(cause) | Sale::Failed(cause) = sale {
            *self.causes.entry(cause).or_default() += 1;
        }
    }
}

impl fmt::Display for Sales {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { offered, completed, declined, rejected, failed, .. } = self;
        write!(f, "{offered} sales offered, {completed} completed, ")?;
        let rare = [
            (self.awaiting_payer, "awaiting the payer"),
            (self.cancelled, "cancelled"),
            (self.replayed, "replayed"),
        ];
        for (count, name) in rare.into_iter().filter(|(count, _)| *count > 0) {
            write!(f, "{count} {name}, ")?;
        }
        write!(f, "{declined} declined, {rejected} rejected, {failed} failed")?;
        if self.causes.is_empty() { Ok(()) } else { write!(f, " ({})", joined(&self.causes)) }
    }
}

pub(crate) fn joined(counts: &Counts) -> String {
    let parts: Vec<String> = counts.iter().map(|(name, count)| format!("{name} {count}")).collect();
    if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
}

/// The outcome of one sale; see [`Sales`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sale {
    Completed,
    AwaitingPayer,
    Cancelled,
    Declined,
    Rejected(&'static str),
    Failed(&'static str),
    Replayed,
}

impl Sale {
    /// A sale that was still `PROCESSING` when the generator stopped following it.
    pub(crate) const OVERDUE: Self = Self::Failed("PROCESSING");

    /// The outcome of an accepted payment, if this response has one. An error has none: rejecting
    /// a retry does not end the payment.
    pub(crate) fn of(response: &SiteResponse) -> Option<Self> {
        let (Code::Ok, BusinessState::Order(state)) = (response.code, response.state) else {
            return None;
        };
        Some(match (state, response.reason) {
            (OrderState::Processing, _) => return None,
            (OrderState::Paid, _) => Self::Completed,
            (_, Reason::NotSent | Reason::Expired | Reason::Operator) => {
                Self::Failed(response.reason.name())
            }
            (OrderState::WaitPayer, _) => Self::AwaitingPayer,
            (OrderState::Closed, Reason::Cancelled) => Self::Cancelled,
            (OrderState::Failed, _) => Self::Declined,
            _ => Self::Failed(state.name()),
        })
    }
}

/// The measurements that count outcomes instead of first responses.
#[derive(Default)]
pub(crate) struct Outcomes {
    sales: Sales,
    /// The time from a sale's planned start to its outcome, which is infinite for an error.
    latency: Latency,
    /// Requests of any kind that ended without an error within the measured span.
    pub(crate) served_in_span: u64,
    pub(crate) completed_in_span: u64,
    pub(crate) completed_with_warmup: u64,
    /// Accepted payments that were marked as replays, minus those that were not.
    replay_lead: i64,
    is_rerun: bool,
}

impl Outcomes {
    pub(super) fn add(&mut self, other: &Self) {
        self.sales.add(&other.sales);
        self.latency.add(&other.latency);
        self.served_in_span += other.served_in_span;
        self.completed_in_span += other.completed_in_span;
        self.completed_with_warmup += other.completed_with_warmup;
    }

    /// Whether a response replays an earlier run. A few new payments are marked as replays too,
    /// after a failover or if their duplicate overtakes them. Only in a rerun are they the
    /// majority.
    fn is_replay(&mut self, is_marked: bool) -> bool {
        self.replay_lead += if is_marked { 1 } else { -1 };
        self.is_rerun |= self.replay_lead > 0;
        is_marked && self.is_rerun
    }
}

impl Measurements {
    /// The sales that were planned in the measured span.
    pub fn sales(&self) -> &Sales {
        &self.outcomes.sales
    }

    /// Counts a request's first response. Returns true if that leaves a sale open, which the caller
    /// must pass to [`Self::end_sale`] later.
    pub(crate) fn first_response(
        &mut self,
        sample: Sample,
        (response, was_retried): (&SiteResponse, bool),
        site: u8,
        now_ns: u64,
    ) -> bool {
        self.record_response(sample, (response.code, response.state), site, now_ns);
        if sample.op != Op::Pay || response.code != Code::Ok {
            return false;
        }
        let is_replay = !was_retried && self.outcomes.is_replay(response.replayed);
        let sale = if is_replay { Some(Sale::Replayed) } else { Sale::of(response) };
        let Some(sale) = sale else { return true };
        self.end_sale(sample.planned_ns, sale, now_ns);
        false
    }

    pub(crate) fn end_sale(&mut self, planned_ns: u64, sale: Sale, now_ns: u64) {
        if matches!(sale, Sale::Rejected(_) | Sale::Failed(_) | Sale::Replayed) {
            return self.lose_sale(Op::Pay, planned_ns, sale);
        }
        let (is_in_span, is_completed) = (self.is_in_span(now_ns), sale == Sale::Completed);
        self.outcomes.served_in_span += u64::from(is_in_span);
        self.outcomes.completed_in_span += u64::from(is_in_span && is_completed);
        self.outcomes.completed_with_warmup += u64::from(is_completed);
        if self.is_measured(planned_ns) {
            self.outcomes.sales.count(sale);
            self.outcomes.latency.record(now_ns.saturating_sub(planned_ns));
        }
    }

    /// Counts an error, if the request was a sale.
    pub(super) fn lose_sale(&mut self, op: Op, planned_ns: u64, sale: Sale) {
        if op == Op::Pay && self.is_measured(planned_ns) {
            self.outcomes.sales.count(sale);
            self.outcomes.latency.record_infinite();
        }
    }

    /// The time to a sale's outcome, or to any other request's response. Errors are infinite.
    pub(crate) fn outcome_latency(&self, op: Op) -> &Latency {
        if op == Op::Pay { &self.outcomes.latency } else { &self.ops[op as usize].planned }
    }

    /// Returns the outcome latency over all operations.
    pub(crate) fn overall_outcome_latency(&self) -> Latency {
        let mut all = Latency::new();
        Op::ALL.into_iter().for_each(|op| all.add(self.outcome_latency(op)));
        all
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn ok_response(state: OrderState, reason: Reason) -> SiteResponse {
        SiteResponse { state: BusinessState::Order(state), reason, ..SiteResponse::bare(Code::Ok) }
    }

    const PAY: Sample = Sample { op: Op::Pay, planned_ns: 10, sent_ns: 10 };

    #[test]
    fn every_sale_has_one_outcome_and_only_errors_are_infinite() {
        let mut measure = Measurements::new(10, 1_000);
        for response in [
            ok_response(OrderState::Paid, Reason::None),
            ok_response(OrderState::WaitPayer, Reason::None),
            ok_response(OrderState::Closed, Reason::Cancelled),
            ok_response(OrderState::Failed, Reason::InsufficientFunds),
            ok_response(OrderState::Failed, Reason::NotSent),
            ok_response(OrderState::Closed, Reason::Expired),
            ok_response(OrderState::Manual, Reason::BudgetSpent),
            SiteResponse::bare(Code::Overloaded),
        ] {
            let no_sales = [Sample { op: Op::Duplicate, ..PAY }, Sample { planned_ns: 0, ..PAY }];
            for sample in no_sales.into_iter().chain([PAY]) {
                assert!(!measure.first_response(sample, (&response, false), 1, 20));
            }
        }
        measure.timed_out(PAY);
        measure.not_sent(Op::Pay, 10);
        let mut merged = Measurements::new(10, 1_000);
        merged.add(&measure);
        assert_eq!(
            merged.sales().to_string(),
            "10 sales offered, 1 completed, 1 awaiting the payer, 1 cancelled, 1 declined, \
             1 rejected, 5 failed (DROPPED 1, EXPIRED 1, MANUAL 1, NOT_SENT 1, OVERLOADED 1, \
             UNANSWERED 1)"
        );
        assert_eq!(merged.outcome_latency(Op::Pay).infinite(), 6);
        assert_eq!(merged.outcomes.completed_with_warmup, 2);
    }

    #[test]
    fn only_a_rerun_has_replays() {
        // N is new, M is marked as a replay, and R is marked after the generator's own retry.
        let replays = |responses: &str| {
            let mut measure = Measurements::new(0, 1_000);
            for it in responses.chars() {
                let paid = SiteResponse {
                    replayed: it != 'N',
                    ..ok_response(OrderState::Paid, Reason::None)
                };
                measure.first_response(PAY, (&paid, it == 'R'), 1, 20);
            }
            measure.sales().replayed
        };
        assert_eq!(replays("MMNNNNNM"), 3, "an earlier run that was shorter, or lost requests");
        assert_eq!(replays("NNNMMN"), 0, "a failover");
        assert_eq!(replays("RRRN"), 0, "a lost connection");
    }
}
