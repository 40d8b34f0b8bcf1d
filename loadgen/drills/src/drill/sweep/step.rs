//! Counts the sales of one step of an overload sweep. Each step offers a fixed multiple of the
//! sites' peak rate. The *small* merchants are those that do not cause the overload.

use crate::peak::{Sample, SampleOutcome};
use loadgen_load::measure::sales::Sales;
use serde::Serialize;
use std::fmt;
use std::ops::Range;

pub(super) const HEADER: &str = "times peak  offered/s completed/s rejected  failed  small lost  p50 ms  p99 ms  simulator busy";

#[derive(Clone, Debug, Default, Serialize)]
pub(in crate::drill) struct Step {
    pub(crate) times_peak: f64,
    /// Unix milliseconds.
    pub(crate) span_ms: Range<u64>,
    pub(crate) offered_rate: f64,
    /// Completed sales per second, by response time and without the step's first third, so that
    /// neither a growing queue nor an admitted burst adds to it.
    pub(crate) completed_rate: f64,
    pub(crate) sales: Sales,
    pub(crate) small_offered: u64,
    /// The small merchants' sales that were rejected or failed.
    pub(crate) small_lost: u64,
    /// Response times of the admitted sales.
    pub(crate) p50_ms: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
    /// The busiest simulator's share of the time.
    pub(crate) simulator_busy: f64,
    pub(crate) generator_late: bool,
}

impl Step {
    pub(super) fn count(&mut self, all: &[Sample]) {
        let Range { start, end } = self.span_ms;
        let (measured, mut waits) = (start + (end - start) / 3..end, Vec::new());
        for sale in all.iter().filter(|it| (start..end).contains(&it.sent_ms)) {
            self.sales.offered += 1;
            match sale.outcome {
                SampleOutcome::Completed => self.sales.completed += 1,
                SampleOutcome::Rejected => self.sales.rejected += 1,
                SampleOutcome::Failed => self.sales.failed += 1,
            }
            self.small_offered += u64::from(sale.is_bystander);
            self.small_lost +=
                u64::from(sale.is_bystander && sale.outcome != SampleOutcome::Completed);
            waits.extend((sale.outcome != SampleOutcome::Rejected).then_some(sale.wait_ms));
        }
        waits.sort_unstable();
        [self.p50_ms, self.p99_ms] =
            [50, 99].map(|rank| waits.get(waits.len() * rank / 100).map(|ms| f64::from(*ms)));
        let completed = all.iter().filter(|it| it.outcome == SampleOutcome::Completed);
        let completed =
            completed.filter(|it| measured.contains(&(it.sent_ms + u64::from(it.wait_ms))));
        self.completed_rate = completed.count() as f64 * 1e3 / (end - measured.start) as f64;
        self.offered_rate = self.sales.offered as f64 * 1e3 / (end - start) as f64;
    }

    pub(super) fn is_sustained(&self, response_max_ms: f64) -> bool {
        self.sales.completed as f64 >= self.sales.offered as f64 * crate::drill::maximum::SUSTAINED
            && self.p99_ms <= Some(response_max_ms)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { offered_rate, completed_rate, small_lost, .. } = self;
        let (Sales { rejected, failed, .. }, busy) = (&self.sales, self.simulator_busy * 100.0);
        let [p50, p99] = [self.p50_ms, self.p99_ms].map(|ms| ms.unwrap_or(f64::INFINITY));
        write!(f, "{offered_rate:>9.0}{completed_rate:>12.0}{rejected:>9}{failed:>8}")?;
        write!(f, "{small_lost:>12}{p50:>8}{p99:>8}{busy:>14.0} %")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_adds_no_throughput_and_rejections_hide_no_latency() {
        let sale =
            |sent_ms, wait_ms, outcome| Sample { sent_ms, wait_ms, outcome, is_bystander: false };
        // 20 sales a second arrive, and 10 are served.
        let mut all: Vec<_> =
            (0..60).map(|n| sale(n * 50, n as u32 * 50, SampleOutcome::Completed)).collect();
        all.extend([sale(1_500, 1, SampleOutcome::Rejected); 238]);
        for (at_ms, outcome) in [
            (1_500, SampleOutcome::Rejected),
            (1_500, SampleOutcome::Failed),
            (3_000, SampleOutcome::Failed),
        ] {
            all.push(Sample { is_bystander: true, ..sale(at_ms, 1, outcome) });
        }
        let mut it = Step { span_ms: 0..3_000, ..Step::default() };
        it.count(&all);
        assert_eq!((it.offered_rate, it.completed_rate), (100.0, 10.0));
        assert_eq!((it.p50_ms, it.p99_ms), (Some(1_450.0), Some(2_950.0)));
        assert_eq!([it.sales.completed, it.sales.failed, it.small_lost], [60, 1, 2]);
    }
}
