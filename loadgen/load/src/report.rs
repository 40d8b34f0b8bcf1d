//! A run's result: a text summary and an HTML page for people, and JSON for scripts.
//!
//! `text` prints the summary, and `page` builds pages from the JSON of one or more results.
//!
//! The verdict checks the generator's health first, then the goals. A run in which the generator
//! was the bottleneck says nothing about the switch and is invalid.

mod conclusion;
mod health;
mod page;
mod plot;
mod text;

use crate::acks::Tally;
use crate::backlog::{Load, Monitor, Scope, Sustained};
use crate::drive::{EventCounts, Outcome, Phase};
use crate::measure::goal::{Figures, Goal, Verdict};
use crate::measure::host::Host;
use crate::measure::machine::{self, Machine};
use crate::measure::sales::{Sales, joined};
use crate::measure::series::Columns;
use crate::measure::{Latency, Second, hlog};
use crate::pace::Pacing;
use crate::plan::{Op, Params};
pub use conclusion::Conclusion;
use health::Health;
pub use health::was_bottleneck;
use loadgen_common::{Exit, Failure};
pub use page::{ReportArgs, run, write_page, write_plot, write_summary};
use protocol::code::Code;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Percentiles in microseconds; `null` is infinite or without data.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Percentiles {
    p50: Option<u64>,
    p90: Option<u64>,
    p99: Option<u64>,
    p999: Option<u64>,
    max: Option<u64>,
    count: u64,
}

impl Percentiles {
    /// Returns the 99th percentile, or `None` if it is infinite or there is no data.
    pub fn p99_us(&self) -> Option<u64> {
        self.p99
    }

    /// The percentiles of a distribution.
    pub fn of(latency: &Latency) -> Self {
        let us = |ns: Option<u64>| ns.map(|ns| ns / 1_000);
        Self {
            p50: us(latency.quantile(0.5)),
            p90: us(latency.quantile(0.9)),
            p99: us(latency.quantile(0.99)),
            p999: us(latency.quantile(0.999)),
            max: us(latency.max()),
            count: latency.count(),
        }
    }
}

impl Percentiles {
    /// Returns the maximum in microseconds.
    pub(crate) fn max(&self) -> Option<u64> {
        self.max
    }
}

impl std::fmt::Display for Percentiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (name, us) in [("p50", self.p50), ("p99", self.p99), ("max", self.max)] {
            let text = us.map_or_else(|| "-".to_owned(), |us| format!("{:.2}", us as f64 / 1e3));
            write!(f, "{name} {text:>9}  ")?;
        }
        write!(f, "ms of {}", self.count)
    }
}

/// The number of points on a curve per "nine", such as from p90 to p99.
const STEPS_PER_NINE: u32 = 20;

/// A distribution as pairs of quantile and microseconds; `null` where the value is infinite.
pub type Curve = Vec<(f64, Option<u64>)>;

/// Samples a distribution with equally many points for each nine, as far as the data reaches.
pub fn curve(latency: &Latency) -> Curve {
    let count = latency.count();
    let point = |share: f64| (share, latency.quantile(share).map(|ns| ns / 1_000));
    let shares = (0..9 * STEPS_PER_NINE)
        .map(|step| 1.0 - 10_f64.powf(-f64::from(step) / f64::from(STEPS_PER_NINE)))
        .take_while(|share| (1.0 - share) * count as f64 >= 1.0);
    let mut curve: Curve = shares.map(point).collect();
    if count > 0 {
        curve.push((1.0 - 1.0 / (count as f64 + 1.0), latency.max().map(|ns| ns / 1_000)));
    }
    curve
}

/// A fault on the timeline, with times since the load began.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct FaultMark {
    /// When the fault was injected.
    pub at_ms: u64,
    /// When the fault was removed.
    pub until_ms: Option<u64>,
    /// The affected site, or 0 if there is no particular one.
    pub site: u8,
    /// A description of the fault.
    pub text: String,
}

/// A period in which a shard had requests but served none.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct ShardOutage {
    /// The shard.
    pub shard: u16,
    /// The start of the outage, relative to the start of the load.
    pub from_ms: f64,
    /// The time at which the shard served a request again.
    pub until_ms: f64,
}

/// The origin of a result: the details needed to repeat it.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Origin {
    command: String,
    started_unix: u64,
    machine: Machine,
    /// The version of payswitch, if this program started it.
    payswitch: Option<String>,
}

impl Origin {
    /// The origin of this process, at the current time.
    pub fn now() -> Self {
        Self {
            command: machine::command(),
            started_unix: machine::unix_seconds(),
            machine: Machine::read(),
            payswitch: None,
        }
    }

    /// Adds the switch's version.
    pub fn with_version(self, payswitch: Option<String>) -> Self {
        Self { payswitch, ..self }
    }
}

/// The results of one operation.
#[derive(Debug, Serialize)]
struct Operation {
    sent: u64,
    ok: u64,
    #[serde(rename = "refused")]
    rejected: u64,
    not_sent: u64,
    latency_us: Percentiles,
    latency_admitted_us: Percentiles,
    latency_raw_us: Percentiles,
}

/// The whole result, as written to the JSON.
#[derive(Debug, Serialize)]
pub struct Report {
    version: &'static str,
    /// The name of this run's series in a plot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) label: Option<String>,
    seed: u64,
    run_id: u64,
    closed_loop: bool,
    /// Planned requests per second, excluding skipped ones.
    pub(crate) offered_rate: f64,
    /// Requests per second that got the expected response.
    pub(crate) achieved_rate: f64,
    /// Requests per second that ended without an error.
    pub(crate) served_rate: f64,
    /// Sales per second that were paid.
    pub(crate) completed_rate: f64,
    completed_with_warmup: u64,
    pub(crate) sales: Sales,
    /// Rejected, failed and replayed sales, and other requests without their expected response.
    pub(crate) errors: u64,
    /// Like `latency_us`, but up to each sale's outcome, not its first response. Goals use this.
    pub(crate) outcome_latency_us: Percentiles,
    /// The verdict, or `None` if this report is part of a larger result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conclusion: Option<Conclusion>,
    duration_s: f64,
    warmup_s: f64,
    sent: u64,
    acked: u64,
    ok: u64,
    #[serde(rename = "refused")]
    rejected: u64,
    #[serde(rename = "unanswered")]
    timed_out: u64,
    not_sent: u64,
    /// The part of `not_sent` that a site's throttle held back.
    throttled: u64,
    skipped: u64,
    resent: u64,
    retried_by_code: BTreeMap<&'static str, u64>,
    #[serde(rename = "second_answers")]
    second_responses: u64,
    #[serde(rename = "differing_answers")]
    differing_responses: u64,
    silences: u64,
    late_replies: u64,
    malformed_replies: u64,
    by_code: BTreeMap<&'static str, u64>,
    by_state: BTreeMap<&'static str, u64>,
    /// Planned-time latency; infinite for rejected, timed-out and unsent requests.
    pub(crate) latency_us: Percentiles,
    /// Like `latency_us`, but without rejected and unsent requests.
    latency_admitted_us: Percentiles,
    latency_raw_us: Percentiles,
    lateness_us: Percentiles,
    #[serde(rename = "refusal_latency_us")]
    rejection_latency_us: Percentiles,
    operations: BTreeMap<&'static str, Operation>,
    cpu_s: f64,
    cpu_us_per_request: f64,
    generator: Health,
    host: Host,
    goals: Vec<Verdict>,
    /// Outcome events, when they were subscribed to.
    #[serde(skip_serializing_if = "Option::is_none")]
    events: Option<EventCounts>,
    interrupted: bool,
    /// How the sends were paced; `null` for a closed loop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pace: Option<String>,
    seconds: Vec<Second>,
    #[serde(flatten)]
    origin: Origin,
    /// Figures over time; those of a search are left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    timeline: Option<Columns>,
    marks: Vec<FaultMark>,
    windows: Vec<ShardOutage>,
    leaders_before: Vec<u8>,
    distribution: BTreeMap<&'static str, Curve>,
    #[serde(skip_serializing_if = "Option::is_none")]
    audit: Option<serde_json::Value>,
    /// The payments on which acknowledgements, charges and books agree.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tally: Option<Tally>,
    /// Whether the rate was sustained, or `None` if faults were injected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sustained: Option<Sustained>,
}

/// The faults and outages of a run, as the drill or demo recorded them.
#[derive(Clone, Debug, Default)]
pub struct FaultHistory {
    /// The injected faults.
    pub marks: Vec<FaultMark>,
    /// When shards were unavailable.
    pub windows: Vec<ShardOutage>,
    /// The leader of each shard before the first fault.
    pub leaders_before: Vec<u8>,
}

impl Report {
    /// Evaluates a phase against `goals`.
    pub fn new(params: &Params, phase: &Phase, outcome: &Outcome, goals: &[Goal]) -> Self {
        let measure = &outcome.measure;
        // The span is shorter than planned if the run was stopped.
        let span = measure.span_ns() as f64 / 1e9;
        let per_second = |count: u64| if span > 0.0 { count as f64 / span } else { 0.0 };
        let (overall, raw) = measure.overall();
        let planned = measure.planned();
        let achieved_rate = per_second(measure.ok_in_span);
        let offered_rate = match phase.closed_loop {
            Some(_) => achieved_rate,
            None => per_second(planned),
        };
        let outcomes = measure.overall_outcome_latency();
        let errors = outcomes.infinite();
        let served_rate = per_second(measure.outcomes.served_in_span);
        let figures = Figures {
            overall: &outcomes,
            of: &|op| measure.outcome_latency(op),
            errors: (planned > 0).then(|| errors as f64 / planned as f64),
            // A closed loop has no offered rate to compare with.
            rate: (offered_rate > 0.0 && phase.closed_loop.is_none())
                .then(|| served_rate / offered_rate),
        };
        let operation = |op: Op| {
            let figures = &measure.ops[op as usize];
            let value = Operation {
                sent: figures.sent,
                ok: figures.ok,
                rejected: figures.rejected,
                not_sent: figures.not_sent,
                latency_us: Percentiles::of(&figures.planned),
                latency_admitted_us: Percentiles::of(&figures.admitted()),
                latency_raw_us: Percentiles::of(&figures.raw),
            };
            (op.name(), value)
        };
        let used = |op: &Op| measure.ops[*op as usize].planned.count() > 0;
        Self {
            version: env!("CARGO_PKG_VERSION"),
            label: None,
            seed: params.seed,
            run_id: params.run_id,
            closed_loop: phase.closed_loop.is_some(),
            offered_rate,
            achieved_rate,
            served_rate,
            completed_rate: per_second(measure.outcomes.completed_in_span),
            completed_with_warmup: measure.outcomes.completed_with_warmup,
            sales: measure.sales().clone(),
            errors,
            outcome_latency_us: Percentiles::of(&outcomes),
            conclusion: None,
            duration_s: phase.warmup.as_secs_f64() + span,
            warmup_s: phase.warmup.as_secs_f64(),
            sent: measure.sent,
            acked: measure.responded,
            ok: measure.ok,
            rejected: measure.rejected,
            timed_out: measure.timed_out,
            not_sent: measure.not_sent,
            throttled: measure.throttled,
            skipped: measure.skipped,
            resent: measure.resent,
            retried_by_code: measure.retried_by_code(),
            second_responses: measure.second_responses,
            differing_responses: measure.differing_responses,
            silences: measure.silences,
            late_replies: measure.late_replies,
            malformed_replies: measure.malformed,
            by_code: measure.by_code(),
            by_state: measure.by_state(),
            latency_us: Percentiles::of(&overall),
            latency_admitted_us: Percentiles::of(&measure.admitted()),
            latency_raw_us: Percentiles::of(&raw),
            lateness_us: Percentiles::of(&measure.lateness),
            rejection_latency_us: Percentiles::of(&measure.rejections),
            operations: Op::ALL.into_iter().filter(used).map(operation).collect(),
            cpu_s: outcome.cpu_s,
            cpu_us_per_request: outcome.cpu_s * 1e6 / measure.all_sent().max(1) as f64,
            generator: health::health(measure, &raw, outcome),
            host: outcome.host,
            goals: goals.iter().map(|goal| goal.evaluate(&figures)).collect(),
            events: None,
            interrupted: outcome.interrupted,
            pace: None,
            seconds: measure.seconds.clone(),
            origin: Origin::default(),
            timeline: None,
            marks: Vec::new(),
            windows: Vec::new(),
            leaders_before: Vec::new(),
            distribution: BTreeMap::new(),
            audit: None,
            tally: None,
            sustained: None,
        }
    }

    /// Adds the details that a report page shows beyond the totals.
    pub fn with_details(mut self, outcome: &Outcome, origin: Origin, faults: FaultHistory) -> Self {
        let outcomes = outcome.measure.overall_outcome_latency();
        let (planned, raw) = outcome.measure.overall();
        let admitted = outcome.measure.admitted();
        let all =
            [("outcome", &outcomes), ("planned", &planned), ("admitted", &admitted), ("raw", &raw)];
        self.distribution = all.map(|(name, latency)| (name, curve(latency))).into();
        // The charts leave out the wait for the last responses.
        let mut timeline = outcome.timeline.clone();
        timeline.truncate((self.duration_s * 1e9) as u64);
        self.timeline = Some(timeline.smoothed().columns());
        self.origin = origin;
        (self.marks, self.windows) = (faults.marks, faults.windows);
        self.leaders_before = faults.leaders_before;
        self
    }

    /// Adds how its sends were paced.
    pub(crate) fn with_pacing(self, pacing: Option<Pacing>) -> Self {
        Self { pace: pacing.map(|pacing| pacing.to_string()), ..self }
    }

    /// Adds the event counts.
    pub fn with_events(self, events: Option<EventCounts>) -> Self {
        Self { events, ..self }
    }

    /// Adds the audit's result.
    pub fn set_audit(&mut self, audit: &impl Serialize) {
        self.audit = serde_json::to_value(audit).ok();
    }

    /// Adds whether the rate was sustained.
    pub(crate) fn with_backlogs(self, monitor: Monitor, outcome: &Outcome, scope: Scope) -> Self {
        let rounds = monitor.finish(outcome.start + Duration::from_secs_f64(self.duration_s));
        // Declines are not errors, but a run with only declines does not sustain its rate.
        let failed = self.errors + self.sales.warning().map_or(0, |_| self.sales.declined);
        let load = Load {
            duration_s: self.duration_s,
            ok: self.outcome_latency_us.count - failed,
            failed,
            is_valid: self.is_valid() && !self.interrupted,
            scope,
        };
        Self { sustained: Some(Sustained::evaluate(rounds, load)), ..self }
    }

    /// Whether the generator kept up and there is data.
    pub(crate) fn is_valid(&self) -> bool {
        self.generator.valid
    }

    /// Whether every goal was met.
    pub(crate) fn goals_met(&self) -> bool {
        self.goals.iter().all(|verdict| verdict.met)
    }

    /// Returns the ratio of the served rate to the offered rate.
    pub(crate) fn rate_share(&self) -> f64 {
        if self.offered_rate > 0.0 { self.served_rate / self.offered_rate } else { 0.0 }
    }

    /// 50th and 99th percentile, microseconds.
    pub(crate) fn p50_p99_us(&self) -> (Option<u64>, Option<u64>) {
        (self.outcome_latency_us.p50, self.outcome_latency_us.p99)
    }

    /// Whether payments were rejected because the sites' capacity or storage was exhausted.
    pub(crate) fn is_full(&self) -> bool {
        let full = [Code::CapacityReached, Code::StorageFull];
        full.iter().any(|code| self.by_code.contains_key(code.name()))
    }

    /// Returns the counts of successful, rejected, timed-out and unsent requests.
    pub(crate) fn counts(&self) -> (u64, u64, u64, u64) {
        (self.ok, self.rejected, self.timed_out, self.not_sent)
    }

    /// Also requires a sustained rate. A definite failure takes precedence over an unknown result.
    pub fn sustained_verdict(&self) -> Result<(), Failure> {
        let sustained = self.sustained.clone().unwrap_or_default().require();
        let failures = [sustained, self.verdict()].into_iter().filter_map(Result::err);
        failures.min_by_key(|failure| failure.exit != Exit::Missed).map_or(Ok(()), Err)
    }

    /// Sums up the run, which ended with `result`.
    pub fn conclude(&self, result: &Result<(), Failure>) -> Conclusion {
        let missed = self.goals.iter().filter(|goal| !goal.met && !self.interrupted);
        let unsustained = self.sustained.as_ref().filter(|it| it.verdict == Some(false));
        let unsustained = unsustained.and_then(|it| it.require().err()).map(|it| it.message);
        let warnings = self.sales.warning().map(str::to_owned).into_iter().chain(unsustained);
        let headline = result.as_ref().err().map(|failure| &failure.message);
        let warnings =
            warnings.filter(|it| Some(it) != headline).map(|it| format!("warning: {it}"));
        Conclusion::new(result, &self.sales, missed.map(Verdict::to_string).chain(warnings))
    }

    /// The exit status. A run is invalid if it was stopped or the generator was the bottleneck.
    pub fn verdict(&self) -> Result<(), Failure> {
        if self.interrupted {
            let text = format_args!(
                "stopped after {:.1} s: the goals were not evaluated",
                self.duration_s
            );
            return Err(Failure::new(Exit::Invalid, text));
        }
        if let Some(warning) = self.sales.warning().filter(|_| !self.goals.is_empty()) {
            return Err(Failure::new(Exit::Missed, warning));
        }
        if let Some(reason) = &self.generator.reason {
            let advice = match self.counts() {
                (0, 0, 0, 0) => "raise --rate or --duration".to_owned(),
                (0, 0, ..) => "check that the sites are ready, or raise --deadline".to_owned(),
                (0, ..) => format!("responses: {}", joined(&self.by_code)),
                _ => "lower the rate or give the generator a core".to_owned(),
            };
            let text = format_args!("the run is invalid: {reason} ({advice})");
            return Err(Failure::new(Exit::Invalid, text));
        }
        if let Some(events) = self.events.filter(|events| events.missing + events.malformed > 0) {
            return Err(Failure::new(Exit::Missed, format_args!("events: {events}")));
        }
        let missed: Vec<&str> = self
            .goals
            .iter()
            .filter(|verdict| !verdict.met)
            .map(|verdict| verdict.goal.as_str())
            .collect();
        if missed.is_empty() {
            return Ok(());
        }
        Err(Failure::new(Exit::Missed, format_args!("goals missed: {}", missed.join(", "))))
    }
}

/// Writes the JSON of a result.
pub fn write_json(result: &impl Serialize, path: &Path) -> Result<(), Failure> {
    let json = serde_json::to_string_pretty(result).map_err(std::io::Error::from);
    json.and_then(|json| std::fs::write(path, json + "\n")).map_err(|error| {
        Failure::environment(format_args!("cannot write {}: {error}", path.display()))
    })
}

/// Writes a phase's latency histograms: planned-time, admitted and raw for every operation, and one
/// for every interval.
pub(crate) fn write_hlog(path: &Path, phase: &Phase, outcome: &Outcome) -> Result<(), Failure> {
    let (measure, from) = (&outcome.measure, phase.warmup);
    // The span is shorter than planned if the run was stopped.
    let length = Duration::from_nanos(measure.span_ns());
    let part = |name: &str, kind: &str, latency: &Latency| hlog::Part {
        tag: format!("{name}.{kind}"),
        from,
        length,
        latency: latency.clone(),
    };
    let (planned, raw) = measure.overall();
    let mut parts = vec![
        part("all", "planned", &planned),
        part("all", "admitted", &measure.admitted()),
        part("all", "raw", &raw),
    ];
    for op in Op::ALL {
        let figures = &measure.ops[op as usize];
        parts.push(part(op.name(), "planned", &figures.planned));
        parts.push(part(op.name(), "admitted", &figures.admitted()));
        parts.push(part(op.name(), "raw", &figures.raw));
    }
    let began = SystemTime::now().checked_sub(outcome.start.elapsed()).unwrap_or(UNIX_EPOCH);
    let intervals = hlog::Intervals { timeline: &outcome.timeline, from, until: from + length };
    hlog::write(path, began, Some(&intervals), &parts)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::backlog::tests::with;
    use crate::drive::SiteResponse;
    use crate::measure::sales::{Sale, tests::ok_response};
    use crate::measure::{Measurements, Sample};
    use crate::plan::schedule::Arrival;
    use crate::testing::{outcome_of, params};
    use protocol::code::{OrderState, Reason};

    fn report(late_ns: u64, goals: &[&str], responses: u64) -> Report {
        report_of(late_ns, goals, &vec![Code::Ok; responses as usize])
    }

    /// Returns the report of a run whose payments got these result codes in turn.
    pub(crate) fn report_of(late_ns: u64, goals: &[&str], responses: &[Code]) -> Report {
        let mut measure = Measurements::new(0, 1_000_000_000);
        for (n, code) in (0..).zip(responses) {
            let planned_ns = n * 1_000_000;
            let sample = Sample { op: Op::Pay, planned_ns, sent_ns: planned_ns + late_ns };
            measure.record_due(planned_ns, planned_ns + late_ns);
            measure.sent(sample);
            let paid = SiteResponse { code: *code, ..ok_response(OrderState::Paid, Reason::None) };
            measure.first_response(sample, (&paid, false), 1, planned_ns + late_ns + 500_000);
        }
        report_of_measure(measure, goals)
    }

    fn report_of_measure(measure: Measurements, goals: &[&str]) -> Report {
        let phase = Phase {
            arrival: Arrival::Constant,
            rate: 100.0,
            duration: Duration::from_secs(1),
            warmup: Duration::ZERO,
            closed_loop: None,
            live: crate::measure::live::Progress::Silent,
            traced: false,
        };
        let goals: Vec<Goal> = goals.iter().map(|goal| Goal::parse(goal).unwrap()).collect();
        Report::new(&params(), &phase, &outcome_of(measure), &goals)
    }

    fn exit(report: &Report) -> Option<Exit> {
        report.verdict().err().map(|failure| failure.exit)
    }

    /// A run with these immediate responses. Those without an outcome never get one.
    pub(crate) fn report_of_sales(goals: &[&str], responses: &[&SiteResponse]) -> Report {
        let mut measure = Measurements::new(0, 1_000_000_000);
        let sample = Sample { op: Op::Pay, planned_ns: 0, sent_ns: 0 };
        for response in responses {
            measure.sent(sample);
            if measure.first_response(sample, (response, false), 1, 1_000) {
                measure.end_sale(0, Sale::OVERDUE, 2_000);
            }
        }
        report_of_measure(measure, goals)
    }

    #[test]
    fn goals_count_sales_and_a_run_without_goals_only_warns() {
        let paid = ok_response(OrderState::Paid, Reason::None);
        let declined = ok_response(OrderState::Failed, Reason::ChannelDeclined);
        let waiting = ok_response(OrderState::WaitPayer, Reason::None);
        for (responses, is_missed, warns) in [
            ([&paid, &declined], false, false),
            ([&waiting, &waiting], false, false),
            ([&paid, &ok_response(OrderState::Processing, Reason::None)], true, false),
            ([&paid, &ok_response(OrderState::Failed, Reason::NotSent)], true, false),
            ([&declined, &declined], true, true),
            ([&SiteResponse { replayed: true, ..paid }, &paid], true, true),
        ] {
            for goal in ["errors=1%", "rate=99%", "p99=1s", "p99@pay=1s"] {
                let report = report_of_sales(&[goal], &responses);
                assert_eq!(
                    exit(&report),
                    is_missed.then_some(Exit::Missed),
                    "{goal} {}",
                    report.sales
                );
            }
            let report = report_of_sales(&[], &responses);
            assert_eq!((exit(&report), report.ok), (None, 2));
            assert_eq!(format!("{:?}", report.conclude(&Ok(()))).contains("warning"), warns);
        }
    }

    #[test]
    fn a_run_without_data_suggests_a_fix() {
        let failure = report(0, &["p99=1s"], 0).verdict().unwrap_err();
        assert!(failure.message.contains("raise --rate"), "{}", failure.message);
        assert!(report(0, &["p99@refund=1s"], 9).goals[0].to_string().contains("--mix"));
    }

    #[test]
    fn the_generators_health_comes_before_the_goals() {
        assert_eq!(exit(&report(0, &["p99=1ms"], 100)), None);
        assert_eq!(exit(&report(0, &["p99=100us"], 100)), Some(Exit::Missed));
        assert_eq!(exit(&report(20_000_000, &["p99=100us"], 100)), Some(Exit::Invalid));
        assert_eq!(exit(&report(0, &[], 0)), Some(Exit::Invalid));
    }

    #[test]
    fn missing_or_malformed_events_fail_the_run() {
        let events = |missing, malformed| {
            let counts = EventCounts { received: 100, others: 3, malformed, missing };
            exit(&report(0, &[], 100).with_events(Some(counts)))
        };
        assert_eq!(events(0, 0), None);
        assert_eq!((events(1, 0), events(0, 1)), (Some(Exit::Missed), Some(Exit::Missed)));
        let subscribed = report(0, &[], 100).with_events(Some(EventCounts::default()));
        assert_eq!(serde_json::to_value(subscribed).unwrap()["events"]["missing"], 0);
    }

    /// Returns the report of one second with these numbers of OK, rejected and unsent requests.
    fn with_failures(goals: &[&str], ok: u64, rejected: u64, not_sent: u64) -> Report {
        let mut measure = Measurements::new(0, 1_000_000_000);
        let paid = ok_response(OrderState::Paid, Reason::None);
        for n in 0..ok + rejected {
            let sample = Sample { op: Op::Pay, planned_ns: n, sent_ns: n };
            let code = if n < ok { Code::Ok } else { Code::Overloaded };
            measure.sent(sample);
            measure.first_response(sample, (&SiteResponse { code, ..paid }, false), 1, n + 500_000);
        }
        (0..not_sent).for_each(|n| measure.not_sent(Op::Query, n));
        report_of_measure(measure, goals)
    }

    #[test]
    fn rejected_and_unsent_requests_count_against_latency_goals() {
        for goal in ["p99=10ms", "max=10ms"] {
            assert_eq!(exit(&with_failures(&[goal], 1_000, 0, 0)), None, "{goal}");
            for (rejected, not_sent) in [(3_000, 0), (0, 3_000), (20, 20)] {
                let report = with_failures(&[goal], 1_000, rejected, not_sent);
                assert_eq!(exit(&report), Some(Exit::Missed), "{goal} {rejected} {not_sent}");
            }
        }
        // With 1 % failed, the 99th percentile is still finite and the error goal is just met.
        assert_eq!(exit(&with_failures(&["p99=10ms", "errors=1%"], 990, 5, 5)), None);
        let more = with_failures(&["p99=10ms", "errors=1%"], 989, 5, 6);
        assert!(more.goals.iter().all(|goal| !goal.met), "{:?}", more.goals);
        // Each operation is judged only by its own requests.
        let of_pay = with_failures(&["p99@pay=10ms"], 1_000, 0, 3_000);
        assert_eq!(exit(&of_pay), None);
        assert_eq!(exit(&with_failures(&["p99@query=10ms"], 1_000, 0, 3_000)), Some(Exit::Missed));
    }

    #[test]
    fn admitted_latency_is_reported_separately() {
        let report = with_failures(&[], 1_000, 3_000, 500);
        let rows = report.latencies();
        let names: Vec<&str> = rows.iter().map(|(name, _)| name.as_str()).collect();
        let expected = [
            "outcome",
            "planned, all",
            "planned, admitted",
            "raw, admitted",
            "send delay",
            "time to rejection",
            "planned, pay",
            "  admitted",
            "planned, query",
            "  admitted",
        ];
        assert_eq!(names, expected);
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["latency_us"]["count"], 4_500);
        assert!(json["latency_us"]["p50"].is_null());
        assert_eq!(json["latency_admitted_us"]["count"], 1_000);
        assert_eq!(json["latency_admitted_us"]["max"], json["latency_raw_us"]["max"]);
        let query = &json["operations"]["query"];
        assert_eq!((&query["sent"], &query["not_sent"]), (&0.into(), &500.into()));
        let all = with_failures(&[], 1_000, 0, 0);
        assert!(all.latencies().iter().all(|(name, _)| *name != "planned, admitted"));
    }

    #[test]
    fn curves_extend_as_far_as_the_data() {
        let mut latency = Latency::new();
        (1..=1_000).for_each(|ms| latency.record(ms * 1_000_000));
        let of_thousand = curve(&latency);
        let deepest = of_thousand.iter().rev().nth(1).unwrap().0;
        assert!((0.998..=0.9991).contains(&deepest), "{deepest}");
        assert!(of_thousand.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1));
        latency.record_infinite();
        assert_eq!(curve(&latency).last().unwrap().1, None);
        assert!(curve(&Latency::new()).is_empty());
    }

    #[test]
    fn the_json_has_what_scripts_rely_on() {
        let json = serde_json::to_value(report(0, &["p99=1ms"], 100)).unwrap();
        for key in [
            "offered_rate",
            "achieved_rate",
            "sent",
            "acked",
            "not_sent",
            "unanswered",
            "by_code",
            "latency_us",
            "latency_raw_us",
            "lateness_us",
            "operations",
            "duration_s",
            "cpu_s",
            "seed",
            "host",
            "version",
            "goals",
        ] {
            assert!(!json[key].is_null(), "{key}");
        }
        assert_eq!(json["by_code"]["OK"], 100);
        let p99 = json["latency_us"]["p99"].as_u64().unwrap();
        assert!((499..502).contains(&p99), "{p99}");
    }

    #[test]
    fn a_rate_needs_both_its_goals_and_its_backlogs() {
        let exit = |goal: &str, books_lag: Option<u64>| {
            let mut report = report_of(0, &[goal], &[Code::Ok; 10]);
            report.sustained = books_lag.map(|lag| with(&["books_lag_seconds"], |_| lag));
            report.sustained_verdict().err().map(|failure| failure.exit)
        };
        assert_eq!(exit("p99.9=1s", Some(0)), None);
        assert_eq!(exit("p99.9=1s", Some(9)), Some(Exit::Missed));
        assert_eq!(exit("p99.9=1s", None), Some(Exit::Invalid));
        assert_eq!(exit("p99.9=1us", Some(0)), Some(Exit::Missed));
        assert_eq!(exit("p99.9=1us", None), Some(Exit::Missed));
    }
}
