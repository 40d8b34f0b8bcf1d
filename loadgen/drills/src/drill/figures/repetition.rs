//! The figures of one repetition of a drill, computed from its *trace*: the outcome of every
//! request. A *gap* is a time in which a shard did not respond.

use super::super::script::{Failback, Fault, ScenarioData, ScriptRecord};
use super::outage::Outage;
use super::{Counts, Spread};
use loadgen_load::drive::Outcome;
use loadgen_load::measure::host::Host;
use loadgen_load::measure::series::Columns;
use loadgen_load::measure::trace::{Availability, End, TraceEntry, failures, longest_gaps};
use loadgen_load::measure::{Latency, Measurements};
use loadgen_load::plan::Op;
use loadgen_load::report::{FaultHistory, FaultMark, ShardOutage};
use protocol::code::{Code, Method};
use serde::Serialize;
use std::fmt;
use std::time::{Duration, Instant};

/// The very end of the load is ignored: requests due then were never sent.
const END_SLACK: Duration = Duration::from_millis(100);
/// The baseline excludes the start, while the load generator still learns the leaders.
const WARM_UP_NS: u64 = 500_000_000;

/// The baseline ends this early, because a fault's gaps begin with requests sent just before it.
const BASELINE_END_NS: u64 = 100_000_000;

/// Length of the final period, over which `goodput_at_end` is measured.
const END_NS: u64 = 1_000_000_000;

/// Shorter gaps between responses are not drawn in the report.
const WINDOW_NS: u64 = 20_000_000;
/// A drawn gap is also at least this multiple of the longest gap before the fault.
const BASELINE_FACTOR: f64 = 1.2;
/// Maximum number of gaps drawn for one shard.
const WINDOWS_MAX: usize = 12;

/// To check unavailability against a bound, a shard needs this many requests within the bound.
pub(in crate::drill) const SAMPLES_MIN: f64 = 2.0;

/// The start and end of a period, in nanoseconds since the load began.
pub(super) type Span = (u64, u64);

#[derive(Serialize)]
pub(in crate::drill) struct Repetition {
    /// Sites that were hit, in order; 0 for none in particular.
    pub(super) victims: Vec<u8>,
    /// Start of each fault, milliseconds since the load began.
    pub(super) at_ms: Vec<u64>,
    /// Catch-up time of each site, milliseconds after it was healed.
    pub(super) level_ms: Vec<Option<u64>>,
    /// Number of healed sites that did not lead a shard again; `None` if none was expected to.
    pub(super) not_home: Option<usize>,
    pub(super) leaders_before: Vec<u8>,
    pub(super) leaders_after: Vec<u8>,
    /// Each affected shard's longest gap between responses.
    pub(super) unavailability_ms: Vec<Affected>,
    /// The longest such gap of any shard before the first fault: the baseline at this load.
    pub(super) calm_gap_ms: Option<f64>,
    /// How long new payments did not succeed, on any shard.
    pub(super) cannot_pay: Option<Outage>,
    /// Failed requests, by code.
    pub(super) failed_by_code: Counts,
    /// Responses with code OK, by the state that they reported.
    pub(super) by_state: Counts,
    /// Requests that failed after the first fault, on shards that no faulted site led, and outside
    /// a provider's outages.
    pub(super) failed_elsewhere: u64,
    /// Successful responses per second: before the fault, during it and at the end.
    #[serde(rename = "answered_before")]
    pub(super) goodput_before: f64,
    #[serde(rename = "answered_during")]
    pub(super) goodput_during: f64,
    #[serde(rename = "answered_at_end")]
    pub(super) goodput_at_end: f64,
    /// 99th percentile of successful requests, before and during the fault.
    pub(super) admitted_p99_ms: [Option<f64>; 2],
    #[serde(flatten)]
    pub(super) found: ScenarioData,
    /// Overload rejections during the fault, and those of the whole load that lack a retry hint.
    pub(super) hints: [u64; 2],
    /// The number of payments that are not final, or of events that did not arrive.
    #[serde(rename = "unsettled")]
    pub(super) not_final: usize,
    pub(super) resent: u64,
    pub(super) retried_by_code: Counts,
    #[serde(rename = "second_answers")]
    pub(super) second_responses: u64,
    #[serde(rename = "differing_answers")]
    pub(super) differing_responses: u64,
    /// How often the generator found a link to a site silent.
    pub(super) silences: u64,
    pub(super) generator_late_ms_p99: f64,
    pub(super) host: Host,
    /// Each fault, with its start and end.
    pub(super) marks: Vec<FaultMark>,
    /// Every long gap between responses, of all shards.
    pub(super) windows: Vec<ShardOutage>,
    /// Figures over time, of the worst repetitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) timeline: Option<Columns>,
    #[serde(skip)]
    pub(super) latency: [Latency; 3],
    /// The time spans that `latency` covers.
    #[serde(skip)]
    pub(super) spans: [Span; 3],
    /// When the load began.
    #[serde(skip)]
    pub(super) began: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Affected {
    pub(super) shard: u16,
    /// Which fault of the repetition, from 1.
    pub(super) fault: usize,
    /// The longest gap after the fault; `null` if the shard never responded.
    pub(super) ms: Option<f64>,
    /// Start of that gap, milliseconds after the fault: at the failover or at the site's return.
    pub(super) began_ms: Option<f64>,
    /// Mean time between the shard's requests meanwhile; `null` if there were none.
    pub(super) spacing_ms: Option<f64>,
}

impl Affected {
    /// The gap's length, if requests were frequent enough to check it against `bound` ms.
    pub(super) fn measured_ms(&self, bound: f64) -> Option<f64> {
        self.ms.filter(|_| self.spacing_ms.is_some_and(|ms| ms <= bound / SAMPLES_MIN))
    }
}

impl Repetition {
    /// Reads the trace of a load that was stopped at `ended`.
    pub(in crate::drill) fn new(
        outcome: &Outcome,
        record: &ScriptRecord,
        ended: Instant,
        shards: u16,
        not_final: usize,
    ) -> Self {
        let at =
            |instant: Instant| instant.saturating_duration_since(outcome.start).as_nanos() as u64;
        let end_ns = at(ended).saturating_sub(END_SLACK.as_nanos() as u64);
        let first = record.faults.first();
        let begun_ns = first.map_or(end_ns, |fault| at(fault.at));
        let healed_ns = record.faults.iter().map(|fault| at(fault.healed)).max().unwrap_or(end_ns);
        let during = fault_spans(&record.faults, at);
        let after = [(healed_ns, end_ns)];
        let trace: Vec<TraceEntry> =
            outcome.trace.iter().filter(|done| done.planned_ns < end_ns).copied().collect();
        let cannot_pay = Outage::of(&outcome.trace, shards, (begun_ns, end_ns));
        let mut timed = timed(&outcome.trace, &record.found);
        let shards: Vec<Availability> =
            (0..shards).map(|shard| Availability::new(&timed, shard, end_ns)).collect();
        timed.retain(|done| done.planned_ns < end_ns);
        let impacts = impact_spans(&record.faults, at, end_ns);
        let affected = |done: &TraceEntry| {
            let meets = |span: &Span| done.planned_ns < span.1 && done.done_ns >= span.0;
            let mut all = record.faults.iter().zip(&impacts);
            all.any(|(fault, span)| fault.affects(done.shard) && meets(span))
                || record.found.outages.iter().any(|it| meets(&(at(it.start), at(it.end))))
        };
        let elsewhere = trace.iter().filter(|done| !affected(done));
        let calm_until_ns = begun_ns.saturating_sub(BASELINE_END_NS);
        let baseline = [(WARM_UP_NS.min(calm_until_ns), calm_until_ns)];
        let calm_gap_ms = shards.iter().filter_map(|of| gap_ms(of, baseline[0])).reduce(f64::max);
        let measure = &outcome.measure;
        let mut timeline = outcome.timeline.clone();
        timeline.truncate(end_ns);
        Self {
            victims: record.faults.iter().map(|fault| fault.site).collect(),
            at_ms: record.faults.iter().map(|fault| at(fault.at) / 1_000_000).collect(),
            level_ms: record.faults.iter().map(|fault| fault.catch_up.map(millis)).collect(),
            not_home: not_leading_again(&record.faults),
            leaders_before: first.map_or_else(Vec::new, |fault| fault.leaders.clone()),
            leaders_after: record.leaders.clone(),
            unavailability_ms: unavailability(&shards, &record.faults, &impacts, at),
            calm_gap_ms,
            cannot_pay,
            failed_by_code: failures(trace.iter(), 0, end_ns),
            by_state: measure.by_state(),
            failed_elsewhere: failures(elsewhere, begun_ns, end_ns).values().sum(),
            goodput_before: goodput(&trace, &baseline),
            goodput_during: goodput(&trace, &during),
            goodput_at_end: goodput(&trace, &[(end_ns.saturating_sub(END_NS), end_ns)]),
            admitted_p99_ms: [&baseline[..], &during].map(|spans| admitted_p99(&timed, spans)),
            found: record.found.clone(),
            hints: [rejections(&trace, &during), measure.hints[1]],
            not_final,
            resent: measure.resent,
            retried_by_code: measure.retried_by_code(),
            second_responses: measure.second_responses,
            differing_responses: measure.differing_responses,
            silences: measure.silences,
            generator_late_ms_p99: measure
                .own_lateness
                .quantile(0.99)
                .map_or(0.0, |ns| ns as f64 / 1e6),
            host: outcome.host,
            marks: marks(&record.faults, at),
            windows: windows(
                &shards,
                calm_gap_ms.map_or(0, |ms| (ms * BASELINE_FACTOR * 1e6) as u64),
            ),
            timeline: Some(timeline.smoothed().columns()),
            latency: [&baseline[..], &during, &after].map(|spans| latency(&timed, spans)),
            spans: [baseline[0], (begun_ns, healed_ns), after[0]],
            began: outcome.start,
        }
    }

    /// Fills in the figures from `measure`, for a load without a trace.
    pub(in crate::drill) fn fill_from(&mut self, measure: &Measurements) {
        self.failed_by_code = measure.failed_by_code();
        let span_s = measure.span_ns() as f64 / 1e9;
        self.goodput_during = if span_s > 0.0 { measure.ok_in_span as f64 / span_s } else { 0.0 };
        // Failed requests count as infinitely slow, as in a trace.
        let (all, _) = measure.overall();
        self.latency = [Latency::new(), all, Latency::new()];
        self.spans = [(0, 0), (0, measure.span_ns()), (0, 0)];
    }

    /// The events to show on a run's report page.
    pub(in crate::drill) fn events(&self) -> FaultHistory {
        FaultHistory {
            marks: self.marks.clone(),
            windows: self.windows.clone(),
            leaders_before: self.leaders_before.clone(),
        }
    }

    /// The longest unavailability of any shard; infinite if one never responded. Shards without
    /// requests are ignored.
    pub(super) fn worst_ms(&self) -> f64 {
        let all = self.unavailability_ms.iter();
        let used = all.filter(|shard| shard.ms.is_some() || shard.spacing_ms.is_some());
        used.map(|shard| shard.ms.unwrap_or(f64::INFINITY)).fold(0.0, f64::max)
    }

    /// Whether payments resumed well before the first fault was repaired.
    pub(super) fn has_failed_over(&self) -> bool {
        let fault_ms = self.marks.first().and_then(|it| Some(it.until_ms? - it.at_ms));
        self.cannot_pay.zip(fault_ms).is_some_and(|(outage, ms)| outage.ms < 0.75 * ms as f64)
    }

    pub(super) fn failed(&self) -> u64 {
        self.failed_by_code.values().sum()
    }
}

impl fmt::Display for Repetition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hit = self.victims.iter().any(|site| *site != 0);
        match hit {
            true => write!(f, "sites {:?} at {:?} ms", self.victims, self.at_ms)?,
            false => write!(f, "at {:?} ms", self.at_ms)?,
        }
        let catch_up: Vec<u64> = self.level_ms.iter().flatten().copied().collect();
        if !catch_up.is_empty() {
            write!(f, ", caught up {catch_up:?} ms after recovery")?;
        }
        if hit {
            let spread = Spread::of(self.unavailability_ms.iter().map(|shard| shard.ms));
            let gaps = spread.map_or_else(|| "-".to_owned(), |spread| spread.to_string());
            let began = Spread::of(self.unavailability_ms.iter().map(|shard| shard.began_ms));
            let began = began.map_or(f64::NAN, |began| began.p50);
            write!(f, "; their shards unavailable {gaps}, starting at {began:+.0} ms")?;
        }
        if let Some(losses) = self.found.losses {
            write!(f, "; failed sales {}", losses.total().lost)?;
        }
        if let Some(calm) = self.calm_gap_ms {
            write!(f, "; baseline gap {calm:.1} ms")?;
        }
        if let Some(changes) = &self.found.changes {
            write!(f, "; {changes}")?;
        }
        if let Some(wallets) = &self.found.wallets {
            write!(f, "; {wallets}")?;
        }
        if let Some(sizes) = &self.found.sizes {
            write!(f, "; {sizes}")?;
        }
        write!(
            f,
            "; failed {} ({} on unaffected shards); retried {}",
            self.failed(),
            self.failed_elsewhere,
            self.resent,
        )
    }
}

/// The requests that measure gaps and latency. Waits for a slow provider would hide both.
fn timed(trace: &[TraceEntry], found: &ScenarioData) -> Vec<TraceEntry> {
    let is_prompt = |done: &&TraceEntry| done.method == Method::Wallet || done.op == Op::Query;
    trace.iter().filter(|done| found.losses.is_none() || is_prompt(done)).copied().collect()
}

fn marks(faults: &[Fault], at: impl Fn(Instant) -> u64) -> Vec<FaultMark> {
    let mark = |fault: &Fault| FaultMark {
        at_ms: at(fault.at) / 1_000_000,
        until_ms: (fault.healed > fault.at).then(|| at(fault.healed) / 1_000_000),
        site: fault.site,
        text: fault.what.clone(),
    };
    faults.iter().map(mark).collect()
}

/// The gaps to draw for every shard: those after the warm-up that are longer than the baseline.
fn windows(shards: &[Availability], normal_ns: u64) -> Vec<ShardOutage> {
    let mut windows = Vec::new();
    for (shard, availability) in shards.iter().enumerate() {
        let gaps = longest_gaps(availability, WINDOW_NS.max(normal_ns), WINDOWS_MAX);
        windows.extend(gaps.iter().filter(|gap| gap.from_ns >= WARM_UP_NS).map(|gap| {
            ShardOutage {
                shard: shard as u16,
                from_ms: gap.from_ns as f64 / 1e6,
                until_ms: gap.until_ns as f64 / 1e6,
            }
        }));
    }
    windows
}

/// The span in which each fault accounts for failures on its shards. It lasts until the next fault,
/// or until its site has caught up if that is later. The last span lasts until the end.
fn impact_spans(faults: &[Fault], at: impl Fn(Instant) -> u64, end_ns: u64) -> Vec<Span> {
    let impact = |(index, fault): (usize, &Fault)| {
        let next = faults.get(index + 1).map(|next| at(next.at.max(fault.ended_at())));
        (at(fault.at), next.unwrap_or(end_ns))
    };
    faults.iter().enumerate().map(impact).collect()
}

pub(super) fn not_leading_again(faults: &[Fault]) -> Option<usize> {
    let mut expected =
        faults.iter().filter(|fault| fault.failback != Failback::NotExpected).peekable();
    expected.peek()?;
    Some(expected.filter(|fault| fault.failback == Failback::Never).count())
}

/// The union of the spans from each fault until it was healed. Time between faults is excluded.
fn fault_spans(faults: &[Fault], at: impl Fn(Instant) -> u64) -> Vec<Span> {
    let mut spans: Vec<Span> =
        faults.iter().map(|fault| (at(fault.at), at(fault.healed))).collect();
    spans.sort_unstable();
    let mut union: Vec<Span> = Vec::new();
    for (from_ns, until_ns) in spans {
        match union.last_mut().filter(|last| from_ns <= last.1) {
            Some(last) => last.1 = last.1.max(until_ns),
            None => union.push((from_ns, until_ns)),
        }
    }
    union
}

/// Whether a time is in one of these spans, which are sorted and disjoint.
fn within(spans: &[Span], at_ns: u64) -> bool {
    let begun = spans.partition_point(|(from_ns, _)| *from_ns <= at_ns);
    begun.checked_sub(1).is_some_and(|last| at_ns < spans[last].1)
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis() as u64
}

fn gap_ms(availability: &Availability, span: Span) -> Option<f64> {
    availability.longest_gap(span).map(|gap| gap.length_ns() as f64 / 1e6)
}

/// The unavailability of every shard that a fault affects, within the fault's span. The span is
/// extended until the site leads again.
fn unavailability(
    shards: &[Availability],
    faults: &[Fault],
    impacts: &[Span],
    at: impl Fn(Instant) -> u64,
) -> Vec<Affected> {
    let mut affected = Vec::new();
    for (index, (fault, (from_ns, until_ns))) in faults.iter().zip(impacts).enumerate() {
        let span = (*from_ns, at(fault.failback_at()).max(*until_ns));
        for (shard, availability) in shards.iter().enumerate() {
            let shard = shard as u16;
            if fault.affects(shard) {
                let gap = availability.longest_gap(span);
                let ms = gap.as_ref().map(|gap| gap.length_ns() as f64 / 1e6);
                let began_ms = gap.map(|gap| (gap.from_ns as f64 - span.0 as f64) / 1e6);
                let spacing_ms = availability.spacing_ns(span).map(|ns| ns / 1e6);
                affected.push(Affected { shard, fault: index + 1, ms, began_ms, spacing_ms });
            }
        }
    }
    affected
}

/// Returns the successful responses per second within these spans.
fn goodput(trace: &[TraceEntry], spans: &[Span]) -> f64 {
    let count = trace.iter().filter(|done| done.is_ok() && within(spans, done.done_ns)).count();
    let length_ns: u64 = spans.iter().map(|(from_ns, until_ns)| until_ns - from_ns).sum();
    if length_ns > 0 { count as f64 * 1e9 / length_ns as f64 } else { 0.0 }
}

/// The requests planned within these spans.
fn planned<'a>(trace: &'a [TraceEntry], spans: &[Span]) -> impl Iterator<Item = &'a TraceEntry> {
    trace.iter().filter(move |done| within(spans, done.planned_ns))
}

/// Overload rejections among the requests planned within these spans.
fn rejections(trace: &[TraceEntry], spans: &[Span]) -> u64 {
    let rejected = |end| matches!(end, End::Responded(Code::Overloaded | Code::RateLimited));
    planned(trace, spans).filter(|done| rejected(done.end)).count() as u64
}

/// Latency of the requests planned within these spans; a failed one counts as infinite.
fn latency(trace: &[TraceEntry], spans: &[Span]) -> Latency {
    let mut latency = Latency::new();
    for done in planned(trace, spans) {
        match done.is_ok() {
            true => latency.record(done.done_ns.saturating_sub(done.planned_ns)),
            false => latency.record_infinite(),
        }
    }
    latency
}

/// 99th percentile of the successful requests planned within these spans.
fn admitted_p99(trace: &[TraceEntry], spans: &[Span]) -> Option<f64> {
    let mut latency = Latency::new();
    for done in planned(trace, spans).filter(|done| done.is_ok()) {
        latency.record(done.done_ns.saturating_sub(done.planned_ns));
    }
    latency.quantile(0.99).map(|ns| ns as f64 / 1e6)
}
