//! How long merchants could not pay.
//!
//! A degraded site still responds: it serves queries, and reports payments as FAILED with code OK.
//! So only new payments count here, and only those that succeed.

use super::repetition::{SAMPLES_MIN, Span};
use loadgen_load::measure::trace::{Availability, Gap, TraceEntry};
use loadgen_load::plan::Op;
use serde::Serialize;
use std::fmt;

/// The effect of a repetition's faults on new payments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(super) struct Outage {
    /// For the worst shard: the sum of the gaps between two successes in which payments failed, or
    /// the longest wait for a success if that is longer.
    pub(super) ms: f64,
    /// New payments from the first fault on.
    payments: usize,
    /// The payments whose response reported neither PAID nor an offer for the payer.
    unpaid: usize,
    /// Mean time between the payments of the quietest shard.
    spacing_ms: f64,
}

impl Outage {
    /// `None` if a shard had no payment in the span.
    pub(super) fn of(trace: &[TraceEntry], shards: u16, span: Span) -> Option<Self> {
        (0..shards).try_fold(Self::default(), |all, shard| {
            let one = Self::of_shard(trace, shard, span)?;
            Some(Self {
                ms: all.ms.max(one.ms),
                payments: all.payments + one.payments,
                unpaid: all.unpaid + one.unpaid,
                spacing_ms: all.spacing_ms.max(one.spacing_ms),
            })
        })
    }

    fn of_shard(trace: &[TraceEntry], shard: u16, (from_ns, end_ns): Span) -> Option<Self> {
        let all = trace.iter().filter(|done| done.shard == shard && done.op == Op::Pay);
        let availability = Availability::of(all.clone(), |done| done.is_payable, end_ns);
        let payments = all.filter(|done| (from_ns..end_ns).contains(&done.planned_ns));
        let unpaid = payments.clone().filter(|done| !done.is_payable);
        let mut unpaid: Vec<u64> = unpaid.map(|done| done.planned_ns).collect();
        unpaid.sort_unstable();
        let unpaid_before = |at_ns| unpaid.partition_point(|planned_ns| *planned_ns < at_ns);
        let has_failure = |gap: &Gap| unpaid_before(gap.from_ns) < unpaid_before(gap.until_ns);
        let gaps = || availability.gaps().filter(|gap| gap.until_ns > from_ns);
        let failing_ns = gaps().filter(has_failure).map(|gap| gap.length_ns()).sum();
        Some(Self {
            ms: gaps().map(|gap| gap.length_ns()).fold(failing_ns, u64::max) as f64 / 1e6,
            payments: payments.count(),
            unpaid: unpaid.len(),
            spacing_ms: availability.spacing_ns((from_ns, end_ns))? / 1e6,
        })
    }

    /// Returns the outage's length, if payments were frequent enough to compare it with `bound_ms`.
    pub(super) fn measured_ms(self, bound_ms: f64) -> Option<f64> {
        (self.spacing_ms <= bound_ms / SAMPLES_MIN).then_some(self.ms)
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ms, payments, unpaid, .. } = self;
        write!(f, "merchants could not pay for {ms:.0} ms; {unpaid} of {payments} payments unpaid")
    }
}
