//! Goals of a run: `p99=10ms`, `p50@pay=2ms`, `errors=0.1%`, `rate=99%`.
//!
//! A goal without any data counts as missed.

use crate::measure::Latency;
use crate::plan::Op;
use loadgen_common::units::{parse_duration_ns, parse_percent};
use std::fmt;

const NO_DATA: &str = "no data";

/// A goal of a run.
#[derive(Clone, Debug, PartialEq)]
pub enum Goal {
    /// An upper bound on a percentile of the time to the outcome. Errors count as infinitely slow.
    Latency {
        /// The quantile, where 1.0 is the maximum.
        quantile: f64,
        /// The operation, or `None` for all of them.
        op: Option<Op>,
        /// Bound in nanoseconds.
        at_most_ns: u64,
        /// The goal as the user wrote it.
        text: String,
    },
    /// An upper bound on the share of requests that ended in an error.
    Errors {
        /// Bound, 0 to 1.
        at_most: f64,
        /// The goal as the user wrote it.
        text: String,
    },
    /// A lower bound on the ratio of the achieved rate to the offered rate.
    Rate {
        /// Bound, 0 to 1.
        at_least: f64,
        /// The goal as the user wrote it.
        text: String,
    },
}

/// The measurements that goals are checked against.
pub(crate) struct Figures<'a> {
    /// Latency over all operations.
    pub(crate) overall: &'a Latency,
    /// Latency of one operation.
    pub(crate) of: &'a dyn Fn(Op) -> &'a Latency,
    /// Share of errors; `None` without data.
    pub(crate) errors: Option<f64>,
    /// The ratio of the achieved rate to the offered rate, or `None` without data.
    pub(crate) rate: Option<f64>,
}

/// The result of checking one goal.
#[derive(Clone, Debug, PartialEq, serde::Serialize)]
pub(crate) struct Verdict {
    /// The goal as it was written.
    pub(crate) goal: String,
    pub(crate) met: bool,
    /// The measured value.
    pub(crate) measured: String,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = if self.met { "met   " } else { "MISSED" };
        write!(f, "{label} {} (measured {})", self.goal, self.measured)?;
        if self.measured == NO_DATA {
            f.write_str(": raise --rate or --duration, or add its operation to --mix")?;
        }
        Ok(())
    }
}

impl Goal {
    /// Parses a goal such as `p99=10ms`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let usage = || format!("{text:?}: expected p99=10ms, p50@pay=2ms, errors=0.1% or rate=99%");
        let (name, bound) = text
            .split_once("<=")
            .or_else(|| text.split_once(">="))
            .or_else(|| text.split_once(['=', '<', '>']))
            .ok_or_else(usage)?;
        let (name, bound, text) = (name.trim(), bound.trim(), text.to_owned());
        match name {
            "errors" => Ok(Self::Errors { at_most: parse_percent(bound)?, text }),
            "rate" => Ok(Self::Rate { at_least: parse_percent(bound)?, text }),
            _ => {
                let (percentile, op) = match name.split_once('@') {
                    None => (name, None),
                    Some((percentile, op)) => {
                        let known = Op::ALL.into_iter().find(|known| known.name() == op);
                        (percentile, Some(known.ok_or_else(usage)?))
                    }
                };
                let quantile = match percentile {
                    "p50" => 0.5,
                    "p90" => 0.9,
                    "p99" => 0.99,
                    "p99.9" | "p999" => 0.999,
                    "max" => 1.0,
                    _ => return Err(usage()),
                };
                let at_most_ns = parse_duration_ns(bound).ok_or_else(usage)?;
                Ok(Self::Latency { quantile, op, at_most_ns, text })
            }
        }
    }

    /// Checks a run's measurements against this goal.
    pub(crate) fn evaluate(&self, figures: &Figures<'_>) -> Verdict {
        let share = |value: Option<f64>| {
            value.map_or_else(|| NO_DATA.to_owned(), |share| format!("{:.3} %", share * 100.0))
        };
        match self {
            Self::Latency { quantile, op, at_most_ns, text } => {
                let latency = op.map_or(figures.overall, |op| (figures.of)(op));
                let value = latency.quantile(*quantile);
                let measured = match value {
                    Some(ns) => format!("{:.3} ms", ns as f64 / 1e6),
                    None if latency.count() == 0 => NO_DATA.to_owned(),
                    None => {
                        let share = latency.infinite() as f64 / latency.count() as f64;
                        format!("infinite: {:.3} % failed", share * 100.0)
                    }
                };
                let met = value.is_some_and(|ns| ns <= *at_most_ns);
                Verdict { goal: text.clone(), met, measured }
            }
            Self::Errors { at_most, text } => Verdict {
                goal: text.clone(),
                met: figures.errors.is_some_and(|errors| errors <= *at_most),
                measured: share(figures.errors),
            },
            Self::Rate { at_least, text } => Verdict {
                goal: text.clone(),
                met: figures.rate.is_some_and(|rate| rate >= *at_least),
                measured: share(figures.rate),
            },
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Latency { text, .. } | Self::Errors { text, .. } | Self::Rate { text, .. }) =
            self;
        f.write_str(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_met(goal: &str, latency: &Latency) -> bool {
        let of = |_: Op| latency;
        let figures = Figures { overall: latency, of: &of, errors: Some(0.001), rate: Some(0.995) };
        Goal::parse(goal).unwrap().evaluate(&figures).met
    }

    #[test]
    fn goals_are_checked_against_the_measurements() {
        let mut latency = Latency::new();
        (1..=100).for_each(|ms| latency.record(ms * 1_000_000));
        assert!(is_met("p50=51ms", &latency) && !is_met("p50=49ms", &latency));
        assert!(is_met("p99@pay<=100ms", &latency) && !is_met("max<99ms", &latency));
        assert!(is_met("p99.9=101ms", &latency) && !is_met("p99.9=99.5ms", &latency));
        assert!(is_met("errors=0.1%", &latency) && !is_met("errors<0.05%", &latency));
        assert!(is_met("rate>=99%", &latency) && !is_met("rate=99.9%", &latency));
    }

    #[test]
    fn no_data_and_missing_responses_never_pass() {
        assert!(!is_met("p50=10s", &Latency::new()));
        let mut latency = Latency::new();
        latency.record(1_000_000);
        latency.record_infinite();
        assert!(is_met("p50=2ms", &latency) && !is_met("max=100s", &latency));
        let none = Latency::new();
        let figures = Figures { overall: &none, of: &|_| &none, errors: None, rate: None };
        for goal in ["errors=100%", "rate=0%", "p50=1s"] {
            let verdict = Goal::parse(goal).unwrap().evaluate(&figures);
            assert_eq!((verdict.met, verdict.measured.as_str()), (false, "no data"));
        }
    }

    #[test]
    fn an_infinite_percentile_reports_the_share_of_failures() {
        let mut latency = Latency::new();
        (0..96).for_each(|_| latency.record(1_000_000));
        (0..4).for_each(|_| latency.record_infinite());
        let figures = Figures { overall: &latency, of: &|_| &latency, errors: None, rate: None };
        let verdict = Goal::parse("p99=10ms").unwrap().evaluate(&figures);
        assert_eq!((verdict.met, verdict.measured.as_str()), (false, "infinite: 4.000 % failed"));
        assert!(is_met("p90=10ms", &latency));
    }

    #[test]
    fn bad_goals_are_rejected() {
        for bad in ["", "p99", "p99=10", "p98=1ms", "p99@void=1ms", "errors=x", "rate=101%"] {
            assert!(Goal::parse(bad).is_err(), "{bad}");
        }
        assert_eq!(parse_duration_ns("1.5ms"), Some(1_500_000));
        assert_eq!(parse_duration_ns("-1ms"), None);
    }
}
