//! A drill's row in the summary table of `loadgen drill all`.

use super::{Latencies, Report};
use loadgen_load::report::Percentiles;

#[derive(Clone, Debug, PartialEq)]
pub(in crate::drill) struct Row {
    pub(in crate::drill) drill: String,
    pub(in crate::drill) verdict: String,
    /// Violations that the audit found; `None` without an audit.
    pub(in crate::drill) violations: Option<u64>,
    /// Payments that the audit checked.
    pub(in crate::drill) payments: u64,
    /// Unavailability, median and maximum.
    pub(in crate::drill) gap_ms: Option<[f64; 2]>,
    /// Failed sales, if the drill counts them.
    pub(in crate::drill) lost: Option<u64>,
    pub(in crate::drill) failed: u64,
    /// Latency before, during and after the fault, or `None` if fewer than 99 % succeeded.
    pub(in crate::drill) p99_ms: [Option<f64>; 3],
}

impl Report {
    pub(in crate::drill) fn row(&self) -> Row {
        let missed = self.targets.iter().find(|target| target.fails());
        let verdict = match (&self.ended, missed) {
            _ if self.passed => "passed".to_owned(),
            (Some(ended), _) => format!("failed: {}", ended.lines().next().unwrap_or_default()),
            (None, Some(missed)) => missed.explanation(),
            (None, None) => "failed".to_owned(),
        };
        let latency = self.latency_us.as_ref();
        let p99_ms = |of: fn(&Latencies) -> &Percentiles| {
            latency.and_then(|all| of(all).p99_us()).map(|us| us as f64 / 1e3)
        };
        Row {
            drill: self.drill.clone(),
            verdict,
            violations: self.audit.as_ref().map(|audit| audit.violation_count),
            payments: self.audit.as_ref().map_or(0, |audit| audit.checked.payments),
            gap_ms: self.unavailability.map(|spread| [spread.p50, spread.max]),
            lost: self.losses.map(|all| all.total().lost),
            failed: self.errors_by_code.values().sum(),
            p99_ms: [
                p99_ms(|all| &all.before),
                p99_ms(|all| &all.during),
                p99_ms(|all| &all.after),
            ],
        }
    }
}
