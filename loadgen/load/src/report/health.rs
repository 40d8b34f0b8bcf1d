//! Checks that the load generator kept up. If it was the bottleneck, the run is invalid.

use super::Percentiles;
use crate::drive::Outcome;
use crate::measure::{Latency, Measurements};
use serde::Serialize;

/// The generator's own p99 send delay counts as noise up to this value.
const OWN_LATENESS_FINE_NS: u64 = 5_000_000;
/// The report adds a note if the generator's lateness exceeds the switch's p99 divided by this.
const OWN_SHARE_MAX: u64 = 4;
/// Above this p99 send delay the run is invalid, however slow the switch is.
const OWN_LATENESS_MAX_NS: u64 = 100_000_000;

/// Whether the generator kept up.
#[derive(Debug, Serialize)]
pub(super) struct Health {
    pub(super) valid: bool,
    pub(super) reason: Option<String>,
    /// A caveat about the tail latency of a valid run.
    pub(super) note: Option<String>,
    pub(super) own_lateness_us: Percentiles,
}

/// Whether the generator was the bottleneck of a phase.
pub fn was_bottleneck(measure: &Measurements) -> bool {
    let (_, raw) = measure.overall();
    let p99 = |latency: &Latency| latency.quantile(0.99);
    is_too_late(p99(&measure.own_lateness).unwrap_or(0), p99(&raw).unwrap_or(u64::MAX))
}

/// The generator is the bottleneck when its own lateness exceeds the switch's latency. Both are
/// 99th percentiles.
fn is_too_late(late_ns: u64, raw_ns: u64) -> bool {
    late_ns > OWN_LATENESS_MAX_NS || late_ns > raw_ns.max(OWN_LATENESS_FINE_NS)
}

/// Evaluates whether the generator kept up.
pub(super) fn health(measure: &Measurements, raw: &Latency, outcome: &Outcome) -> Health {
    let late = measure.own_lateness.quantile(0.99).unwrap_or(0);
    let raw = raw.quantile(0.99).unwrap_or(u64::MAX);
    let reason = if measure.ok == 0 {
        Some("no data: no request succeeded".to_owned())
    } else if is_too_late(late, raw) {
        let ms = |ns: u64| match ns {
            u64::MAX => "infinite (no response)".to_owned(),
            ns => format!("{:.1} ms", ns as f64 / 1e6),
        };
        Some(format!(
            "the generator was the bottleneck: 1 % of its requests were sent at least {} late \
             without backpressure, and the switch's own p99 is {}; it used {:.1} CPU seconds; \
             host: {}",
            ms(late),
            ms(raw),
            outcome.cpu_s,
            outcome.host
        ))
    } else {
        None
    };
    let own_lateness_us = Percentiles::of(&measure.own_lateness);
    let note = (reason.is_none() && late > OWN_LATENESS_FINE_NS && late > raw / OWN_SHARE_MAX)
        .then(|| {
            let percent = late.saturating_mul(100) / raw.max(1);
            format!(
                "kept up, but its send delay is {percent} % of the raw p99, so tail latency may \
                 be overstated"
            )
        });
    Health { valid: reason.is_none(), reason, note, own_lateness_us }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::outcome_of;

    #[test]
    fn a_delay_that_skews_the_tail_is_noted_but_the_run_is_valid() {
        let health = |late_ms: u64, raw_ms: u64| {
            let mut measure = Measurements::new(0, 1_000_000_000);
            let mut raw = Latency::new();
            measure.own_lateness.record(late_ms * 1_000_000);
            raw.record(raw_ms * 1_000_000);
            measure.ok = 1;
            let outcome = outcome_of(measure);
            let health = health(&outcome.measure, &raw, &outcome);
            (health.valid, health.note.is_some())
        };
        assert_eq!(health(4, 5), (true, false));
        assert_eq!(health(20, 100), (true, false));
        assert_eq!(health(30, 100), (true, true));
        assert_eq!(health(101, 1_000), (false, false));
    }
}
