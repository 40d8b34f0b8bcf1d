//! Measures the sites' maximum throughput with a short search before a drill's load.
//!
//! Each step is an open loop of one or two seconds at a fixed offered rate. The result is the
//! highest goodput at any offered rate, because overloaded sites shed the excess and serve the
//! rest. To measure a WAN's effect, the search is repeated while the *relay*, a proxy between the
//! sites, adds delay.

use super::stopped;
use crate::stage::Stage;
use loadgen_common::units::parse_duration_ns;
use loadgen_common::{Exit, Failure, Stop};
use loadgen_load::drive::{Phase, cpu_of_stat};
use loadgen_load::measure::live::Progress;
use loadgen_load::plan::schedule::Arrival;
use loadgen_load::report::was_bottleneck;
use loadgen_load::search::{Search, SearchState, Verdict};
use serde::Serialize;
use std::fmt;
use std::time::{Duration, Instant};

/// A rate counts as sustained when this share of its requests succeeds.
pub(super) const SUSTAINED: f64 = 0.97;
/// Highest rate that is tried.
const RATE_MAX: f64 = 2_000_000.0;
/// Share of a step that is not measured.
const WARM_UP: f64 = 0.25;
/// The run with delay repeats the lowest rate of the run without, and all rates from this share of
/// the maximum up. The rates in between add no information.
const REPEAT_FROM: f64 = 0.6;
/// The run with delay also offers these shares of the undelayed maximum. They decide the result.
const DECIDING: [f64; 3] = [0.8, 0.9, 1.0];

/// Share of a round trip that client latency must rise by. A short step's median is imprecise.
const LATENCY_RISE_MIN: f64 = 0.5;
/// Share of the round trip that the sites must measure. Their estimate is smoothed.
const MEASURED_MIN: f64 = 0.9;
/// A relay that uses more of a core may be the limit.
const RELAY_CORES_MAX: f64 = 0.9;

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Step {
    /// Requests per second.
    pub(super) offered: f64,
    /// Successful requests per second.
    #[serde(rename = "answered")]
    pub(super) goodput: f64,
    /// Latency from the planned time; `null` if too few requests succeeded.
    pub(super) p50_ms: Option<f64>,
    pub(super) p99_ms: Option<f64>,
    /// Whether the rate was not sustained because the generator was late.
    pub(super) generator_late: bool,
    /// Cores that the relay between the sites used while requests were offered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) relay_cores: Option<f64>,
}

/// The highest goodput, and the steps that found it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Maximum {
    /// Successful requests per second.
    #[serde(rename = "answered")]
    pub(super) goodput: f64,
    pub(super) steps: Vec<Step>,
}

/// The maximum without (`near`) and with (`far`) delay between the sites, at the same rates.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct WanComparison {
    /// The relay setting.
    pub(super) line: String,
    pub(super) near: Maximum,
    pub(super) far: Maximum,
    /// The median round trip that the sites measured with the delay.
    pub(super) round_trip_ms: Option<f64>,
    /// Packets that the relay dropped because its buffers were full.
    pub(super) relay_dropped: u64,
    /// The part of `relay_dropped` from the run without delay.
    pub(super) near_dropped: u64,
    /// UDP buffer errors on the whole machine meanwhile.
    pub(super) udp_buffer_errors: u64,
}

impl Maximum {
    fn of(steps: Vec<Step>) -> Self {
        let goodput = steps.iter().map(|step| step.goodput).fold(0.0, f64::max);
        Self { goodput, steps }
    }

    /// The result of a search. Fails if no request succeeded.
    fn from_search(steps: Vec<Step>) -> Result<Self, Failure> {
        let maximum = Self::of(steps);
        match maximum.goodput > 0.0 {
            true => Ok(maximum),
            false => {
                Err(Failure::new(Exit::Invalid, "cannot measure the maximum: no request succeeded"))
            }
        }
    }

    /// Returns the median latency at the lowest offered rate.
    fn baseline_p50_ms(&self) -> Option<f64> {
        self.steps.iter().min_by(|a, b| a.offered.total_cmp(&b.offered))?.p50_ms
    }

    /// Returns the relay's highest CPU use in any step, in cores.
    fn relay_cores(&self) -> Option<f64> {
        self.steps.iter().filter_map(|step| step.relay_cores).reduce(f64::max)
    }
}

impl WanComparison {
    /// The share of the maximum that remains with the delay. `None` if the relay may have been the
    /// bottleneck, or if the delay had no effect.
    pub(super) fn share(&self) -> Option<f64> {
        let is_valid = self.sites_were_limit() && self.had_effect();
        is_valid.then(|| self.far.goodput / self.near.goodput)
    }

    /// Whether the delay had an effect. Either the median at the lowest rate, far from any limit,
    /// rose by half a round trip, or the sites measured most of the round trip. It also counts if
    /// fewer than half of the requests succeeded at that rate with the delay.
    fn had_effect(&self) -> bool {
        let Some(wanted_ms) = round_trip_ms(&self.line) else { return true };
        match (self.near.baseline_p50_ms(), self.far.baseline_p50_ms()) {
            (Some(near), Some(far)) => {
                far - near >= wanted_ms * LATENCY_RISE_MIN
                    || self.round_trip_ms.is_some_and(|ms| is_measured(ms, wanted_ms))
            }
            (near, None) => near.is_some(),
            (None, Some(_)) => false,
        }
    }

    /// Whether the sites, not the relay, limited the maximum. Packets dropped in the run with delay
    /// only count against the sites.
    fn sites_were_limit(&self) -> bool {
        self.near_dropped == 0 && self.relay_cores().is_none_or(|cores| cores <= RELAY_CORES_MAX)
    }

    /// The relay's peak CPU use in cores, without or with the delay.
    fn relay_cores(&self) -> Option<f64> {
        let both = [self.near.relay_cores(), self.far.relay_cores()];
        both.into_iter().flatten().reduce(f64::max)
    }
}

impl fmt::Display for WanComparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |ms: Option<f64>| ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1}"));
        let cores = |of: &Maximum| of.relay_cores().unwrap_or(f64::NAN);
        write!(
            f,
            "{:.0}/s without and {:.0}/s with {}: {:.1} %; p50 at the lowest rate {} and {} ms; \
             sites measured a round trip of {} ms; the relay used {:.2} and {:.2} of a core at \
             most and dropped {} and {} packets, {} datagrams overflowed UDP buffers",
            self.near.goodput,
            self.far.goodput,
            self.line,
            self.far.goodput / self.near.goodput * 100.0,
            ms(self.near.baseline_p50_ms()),
            ms(self.far.baseline_p50_ms()),
            ms(self.round_trip_ms),
            cores(&self.near),
            cores(&self.far),
            self.near_dropped,
            self.relay_dropped.saturating_sub(self.near_dropped),
            self.udp_buffer_errors,
        )?;
        match (self.sites_were_limit(), self.had_effect()) {
            (true, true) => Ok(()),
            (true, false) => {
                f.write_str(": inconclusive, because the sites did not see the injected latency")
            }
            (false, _) => f.write_str(": inconclusive, because the relay may be the bottleneck"),
        }
    }
}

/// The round trip in milliseconds for the `delay=5ms` in a relay setting; `None` without a delay.
pub(super) fn round_trip_ms(setting: &str) -> Option<f64> {
    let delay = setting.split_whitespace().find_map(|part| part.strip_prefix("delay="))?;
    parse_duration_ns(delay).map(|ns| 2.0 * ns as f64 / 1e6).filter(|ms| *ms > 0.0)
}

/// The median, in milliseconds, of round trips given in seconds. Skips 0, which means unmeasured.
pub(super) fn median_ms(mut round_trips: Vec<f64>) -> Option<f64> {
    round_trips.retain(|seconds| *seconds > 0.0);
    round_trips.sort_unstable_by(f64::total_cmp);
    round_trips.get(round_trips.len() / 2).map(|seconds| seconds * 1e3)
}

/// Whether the round trip that the sites measured is close enough to the injected one.
pub(super) fn is_measured(ms: f64, wanted_ms: f64) -> bool {
    ms >= wanted_ms * MEASURED_MIN
}

/// Searches for the maximum, starting at rate `first`.
pub(super) async fn maximum(
    stage: &Stage,
    first: f64,
    length: Duration,
    stop: &Stop,
) -> Result<Maximum, Failure> {
    let (mut search, mut steps) = (Search::short(first, RATE_MAX), Vec::new());
    while let SearchState::Try(rate) = search.state() {
        let step = run(stage, rate, length, stop).await?;
        steps.push(step);
        search.record(if step.is_sustained() { Verdict::Met } else { Verdict::Missed });
    }
    Maximum::from_search(steps)
}

/// Finds the maximum without delay, then measures the same rates with it.
pub(super) async fn compare_wan(
    stage: &Stage,
    line: &str,
    first: f64,
    length: Duration,
    stop: &Stop,
) -> Result<WanComparison, Failure> {
    let (errors, dropped) = (udp_buffer_errors(), stage.relay_stats().await?.dropped);
    let near = maximum(stage, first, length, stop).await?;
    let near_dropped = stage.relay_stats().await?.dropped.saturating_sub(dropped);
    let mut offered: Vec<f64> = near.steps.iter().map(|step| step.offered).collect();
    let lowest = offered.iter().copied().fold(f64::INFINITY, f64::min);
    offered.retain(|rate| *rate >= REPEAT_FROM * near.goodput || *rate <= lowest);
    offered.extend(DECIDING.map(|share| share * near.goodput));
    offered.sort_unstable_by(f64::total_cmp);
    stage.relay(&format!("set *-* {line}")).await?;
    let mut steps = Vec::new();
    for rate in offered {
        steps.push(run(stage, rate, length, stop).await?);
    }
    let round_trip_ms = median_ms(stage.round_trips().await);
    stage.relay("heal").await?;
    let distance = WanComparison {
        line: line.to_owned(),
        near,
        far: Maximum::of(steps),
        round_trip_ms,
        near_dropped,
        relay_dropped: stage.relay_stats().await?.dropped.saturating_sub(dropped),
        udp_buffer_errors: udp_buffer_errors().saturating_sub(errors),
    };
    println!("WAN delay   {distance}");
    Ok(distance)
}

impl Step {
    fn is_sustained(&self) -> bool {
        self.goodput >= self.offered * SUSTAINED
    }
}

/// Runs a step. Repeats it once if the generator was the bottleneck, because the search is for the
/// sites' maximum.
async fn run(stage: &Stage, offered: f64, length: Duration, stop: &Stop) -> Result<Step, Failure> {
    let step = run_once(stage, offered, length, stop).await?;
    if !step.generator_late {
        return Ok(step);
    }
    println!("maximum     the generator was the bottleneck at {offered:.0}/s: retrying");
    let step = run_once(stage, offered, length, stop).await?;
    match step.generator_late {
        true => Err(Failure::new(
            Exit::Invalid,
            format_args!(
                "cannot measure the maximum: the generator was the bottleneck at {offered:.0}/s; \
                 stop other programs, or use a faster machine"
            ),
        )),
        false => Ok(step),
    }
}

async fn run_once(
    stage: &Stage,
    offered: f64,
    length: Duration,
    stop: &Stop,
) -> Result<Step, Failure> {
    let phase = Phase {
        // Constant arrivals, so that chance does not decide whether a rate is sustained.
        arrival: Arrival::Constant,
        rate: offered,
        warmup: length.mul_f64(WARM_UP),
        live: Progress::Terminal,
        ..stage.phase(length)
    };
    // Measures the relay's CPU use over the step only, not the wait for the last responses.
    let relay = async {
        let (before, started) = (relay_seconds(stage), Instant::now());
        tokio::time::sleep(length).await;
        let used = before.zip(relay_seconds(stage)).map(|(before, after)| after - before);
        used.map(|used| used / started.elapsed().as_secs_f64())
    };
    let (outcome, relay_cores) = tokio::join!(stage.session.run(&phase, stop), relay);
    let outcome = outcome?;
    if outcome.interrupted {
        return Err(stopped());
    }
    let measure = &outcome.measure;
    let (latency, _) = measure.overall();
    let ms = |share| latency.quantile(share).map(|ns| ns as f64 / 1e6);
    let goodput = measure.ok_in_span as f64 * 1e9 / measure.span_ns().max(1) as f64;
    let (p50_ms, p99_ms) = (ms(0.5), ms(0.99));
    let mut step = Step { offered, goodput, p50_ms, p99_ms, generator_late: false, relay_cores };
    // A sustained rate counts even if the generator was late.
    step.generator_late = !step.is_sustained() && was_bottleneck(measure);
    let text = |ms: Option<f64>| ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1}"));
    println!(
        "maximum     offered {offered:>8.0}/s  succeeded {goodput:>8.0}/s  p50 {} p99 {} ms",
        text(step.p50_ms),
        text(step.p99_ms)
    );
    Ok(step)
}

/// CPU seconds of the relay so far; `None` without one.
fn relay_seconds(stage: &Stage) -> Option<f64> {
    let id = stage.relay_process()?;
    cpu_of_stat(&std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?)
}

/// UDP buffer errors on the whole machine; 0 if the kernel does not report them.
fn udp_buffer_errors() -> u64 {
    buffer_errors(&std::fs::read_to_string("/proc/net/snmp").unwrap_or_default())
}

fn buffer_errors(snmp: &str) -> u64 {
    let mut lines = snmp.lines().filter_map(|line| line.strip_prefix("Udp: "));
    let (Some(names), Some(values)) = (lines.next(), lines.next()) else { return 0 };
    let columns = names.split(' ').zip(values.split(' '));
    let errors = columns.filter(|(name, _)| matches!(*name, "RcvbufErrors" | "SndbufErrors"));
    errors.filter_map(|(_, value)| value.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(offered: f64, goodput: f64) -> Step {
        let p50_ms = Some(offered);
        Step { offered, goodput, p50_ms, p99_ms: None, generator_late: false, relay_cores: None }
    }

    #[test]
    fn the_maximum_is_the_highest_goodput_at_any_rate() {
        let maximum = Maximum::of(vec![step(100.0, 100.0), step(300.0, 180.0), step(50.0, 49.0)]);
        assert_eq!((maximum.goodput, maximum.baseline_p50_ms()), (180.0, Some(50.0)));
        assert_eq!(Maximum::from_search(vec![step(9.0, 0.0)]).err().unwrap().exit, Exit::Invalid);
        let far = Maximum { goodput: 90.0, steps: vec![step(70.0, 70.0)] };
        let distance = of(maximum, far);
        assert_eq!((distance.share(), distance.far.baseline_p50_ms()), (Some(0.5), Some(70.0)));
        assert!(distance.to_string().contains(": 50.0 %; p50 at the lowest rate 50.0 and 70.0 ms"));
    }

    fn of(near: Maximum, far: Maximum) -> WanComparison {
        let (line, relay_dropped, near_dropped, udp_buffer_errors) = (String::new(), 0, 0, 0);
        let round_trip_ms = None;
        WanComparison {
            line,
            near,
            far,
            round_trip_ms,
            relay_dropped,
            near_dropped,
            udp_buffer_errors,
        }
    }

    #[test]
    fn no_goodput_is_a_zero_share_and_a_busy_relay_is_inconclusive() {
        let busy = |cores| Step { relay_cores: Some(cores), ..step(100.0, 100.0) };
        let near = Maximum::of(vec![busy(0.5)]);
        let none = of(near.clone(), Maximum::of(vec![step(100.0, 0.0)]));
        assert_eq!(none.share(), Some(0.0));
        for (near_cores, far_cores, is_valid) in
            [(0.5, 0.9, true), (0.5, 0.91, false), (0.91, 0.1, false)]
        {
            let [near, far] = [near_cores, far_cores].map(|cores| Maximum::of(vec![busy(cores)]));
            let distance = of(near, far);
            assert_eq!(distance.share().is_some(), is_valid, "{distance}");
            assert_eq!(distance.to_string().contains("inconclusive"), !is_valid, "{distance}");
        }
        let lossless = of(near.clone(), near);
        assert_eq!(WanComparison { relay_dropped: 3, ..lossless.clone() }.share(), Some(1.0));
        let lossy = WanComparison { relay_dropped: 3, near_dropped: 3, ..lossless };
        assert_eq!(lossy.share(), None);
    }

    #[test]
    fn a_delay_without_effect_proves_nothing() {
        let far_by = |near: Option<f64>, far: Option<f64>| {
            let of = |p50_ms| Maximum::of(vec![Step { p50_ms, ..step(100.0, 100.0) }]);
            let line = "delay=5ms jitter=1ms".to_owned();
            WanComparison { line, ..super::tests::of(of(near), of(far)) }
        };
        for (near, far, is_valid) in [
            (Some(2.0), Some(7.0), true),
            (Some(2.0), Some(6.9), false),
            (Some(2.0), None, true),
            (None, Some(20.0), false),
            (None, None, false),
        ] {
            let distance = far_by(near, far);
            assert_eq!(distance.share().is_some(), is_valid, "{distance}");
            assert_eq!(
                distance.to_string().contains("did not see the injected latency"),
                !is_valid,
                "{distance}"
            );
        }
        // The sites' measurement suffices when client latency does not show the delay.
        for (ms, is_valid) in [(9.0, true), (8.9, false)] {
            let distance = far_by(Some(9.0), Some(6.0));
            let distance = WanComparison { round_trip_ms: Some(ms), ..distance };
            assert_eq!(distance.share().is_some(), is_valid, "{distance}");
        }
        assert_eq!(median_ms(vec![0.0, 0.5, 0.0625, 0.25]), Some(250.0));
        assert_eq!(median_ms(vec![0.0]), None);
        assert_eq!(round_trip_ms("loss=1% delay=2500us"), Some(5.0));
        assert_eq!((round_trip_ms("loss=1%"), round_trip_ms("delay=0ms")), (None, None));
    }

    #[test]
    fn buffer_errors_are_found_by_column_name() {
        let snmp = "Tcp: A B\nTcp: 1 2\nUdp: InDatagrams RcvbufErrors SndbufErrors InCsumErrors\n\
                    Udp: 100 7 3 1\nUdpLite: RcvbufErrors\nUdpLite: 50\n";
        assert_eq!((buffer_errors(snmp), buffer_errors("")), (10, 0));
    }
}
