//! A drill's measurements per shard and per request, as clients see them, and the verdict on its
//! targets.
//!
//! A *target* is a pass criterion, such as a bound on unavailability. One without data never
//! passes.

mod conclusion;
mod outage;
mod repetition;
mod row;
#[cfg(test)]
mod tests;
mod verdicts;

use super::DrillArgs;
use super::catalogue::Drill;
use super::losses::Losses;
use super::preparation::Prepared;
use super::targets::Targets;
use loadgen_audit::Audit;
use loadgen_common::Failure;
use loadgen_load::measure::{Latency, hlog};
use loadgen_load::report::{Conclusion, Curve, Origin, Percentiles, curve};
pub(super) use repetition::{Repetition, SAMPLES_MIN};
pub(super) use row::Row;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Placeholder for a missing figure; the reason may follow.
const NO_DATA: &str = "no data";
const MORE_LOAD: &str = "raise --rate, or the plan's `rate`";
/// Names of a drill's phases, relative to its fault.
const PHASES: [&str; 3] = ["before", "during", "after"];
/// Only this many repetitions, the worst, keep their timelines.
const TIMELINES_MAX: usize = 20;

type Counts = BTreeMap<&'static str, u64>;

/// Percentiles over shards and repetitions, milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
struct Spread {
    p50: f64,
    p99: f64,
    max: f64,
    count: usize,
}

impl Spread {
    /// Returns `None` without data, or if a shard never responded.
    fn of(values: impl Iterator<Item = Option<f64>>) -> Option<Self> {
        let mut values: Vec<f64> = values.collect::<Option<_>>()?;
        values.sort_unstable_by(f64::total_cmp);
        let rank = |share: f64| {
            let rank = (share * values.len() as f64).ceil().max(1.0) as usize;
            values.get(rank - 1).copied()
        };
        let (p50, p99, max) = (rank(0.5)?, rank(0.99)?, rank(1.0)?);
        Some(Self { p50, p99, max, count: values.len() })
    }
}

/// The result of checking one target.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct Verdict {
    #[serde(serialize_with = "released_label")]
    target: String,
    met: bool,
    measured: String,
    /// Without data, the drill is invalid rather than failed.
    #[serde(skip)]
    has_data: bool,
    /// Whether a slow machine can explain a miss.
    #[serde(skip)]
    is_timing: bool,
    /// Whether the target was missed, and `--waive-timing` excuses that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    waived: bool,
    /// What to change if there is no data.
    #[serde(skip)]
    remedy: &'static str,
}

impl Verdict {
    /// `met` is `None` without data.
    fn new(target: String, met: Option<bool>, measured: String) -> Self {
        let (met, has_data, remedy) = (met == Some(true), met.is_some(), MORE_LOAD);
        Self { target, met, measured, has_data, is_timing: false, waived: false, remedy }
    }

    /// Marks a time or throughput as waivable, unless it has no data: its event may never have
    /// come.
    fn timing(self) -> Self {
        Self { is_timing: self.has_data, ..self }
    }

    fn timing_if(self, is_timing: bool) -> Self {
        if is_timing { self.timing() } else { self }
    }

    fn fails(&self) -> bool {
        !self.met && !self.waived
    }

    fn label(&self) -> &'static str {
        match self {
            Self { met: true, .. } => "met",
            Self { waived: true, .. } => "waived",
            Self { has_data: true, .. } => "MISSED",
            _ => "UNKNOWN",
        }
    }
}

/// Scripts find a target by its label, so the JSON keeps the released name for failed sales.
fn released_label<S: serde::Serializer>(label: &str, json: S) -> Result<S::Ok, S::Error> {
    match label.strip_prefix("failed sales") {
        Some(rest) => json.collect_str(&format_args!("payments lost{rest}")),
        None => json.serialize_str(label),
    }
}

#[derive(Serialize)]
struct Latencies {
    before: Percentiles,
    during: Percentiles,
    after: Percentiles,
}

/// The whole result, as written to the JSON.
#[derive(Serialize)]
pub(super) struct Report {
    drill: String,
    about: String,
    version: &'static str,
    seed: u64,
    sites: u8,
    rate: f64,
    load_rate: f64,
    /// Each affected shard's unavailability in every repetition.
    unavailability_ms: BTreeMap<u16, Vec<Option<f64>>>,
    unavailability: Option<Spread>,
    /// One entry for each fault of the sequence, over all repetitions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unavailability_by_fault: Vec<Option<Spread>>,
    /// The failed sales of all repetitions of a site drill.
    #[serde(skip_serializing_if = "Option::is_none")]
    losses: Option<Losses>,
    /// The number of charges that a provider approved and then had to reverse.
    #[serde(skip_serializing_if = "Option::is_none")]
    reversed_approvals: Option<u64>,
    #[serde(flatten)]
    pub(super) prepared: Prepared,
    errors_by_code: Counts,
    errors_elsewhere: u64,
    latency_us: Option<Latencies>,
    audit: Option<Audit>,
    /// Number of repetitions that the last audit covered.
    audited: u32,
    targets: Vec<Verdict>,
    passed: bool,
    conclusion: Option<Conclusion>,
    /// The error, if the drill ended early.
    ended: Option<String>,
    repetitions: Vec<Repetition>,
    distribution: BTreeMap<&'static str, Curve>,
    #[serde(flatten)]
    origin: Origin,
    #[serde(skip)]
    wanted: Targets,
    #[serde(skip)]
    waives_timing: bool,
    #[serde(skip)]
    began: Instant,
}

impl Report {
    pub(super) fn new(drill: &Drill, args: &DrillArgs, sites: u8, rate: f64) -> Self {
        Self {
            drill: drill.name.clone(),
            about: drill.about.clone(),
            version: env!("CARGO_PKG_VERSION"),
            seed: args.scenario.seed,
            sites,
            rate,
            load_rate: rate * drill.share,
            unavailability_ms: BTreeMap::new(),
            unavailability: None,
            unavailability_by_fault: Vec::new(),
            losses: None,
            reversed_approvals: None,
            prepared: Prepared::default(),
            errors_by_code: Counts::new(),
            errors_elsewhere: 0,
            latency_us: None,
            audit: None,
            audited: 0,
            targets: Vec::new(),
            passed: false,
            conclusion: None,
            repetitions: Vec::new(),
            distribution: BTreeMap::new(),
            origin: Origin::now(),
            ended: None,
            wanted: drill.targets.clone(),
            waives_timing: args.waive_timing,
            began: Instant::now(),
        }
    }

    /// Adds a repetition and its audit, if any, and prints its line.
    pub(super) fn add(&mut self, number: u32, repetition: Repetition, audit: Option<Audit>) {
        let audited = audit.as_ref().map_or_else(
            || "audited later".to_owned(),
            |audit| {
                let (payments, violations) = (audit.checked.payments, audit.violation_count);
                format!("payments {payments}, violations {violations}")
            },
        );
        println!("{number:>4}  {repetition}; {audited}");
        // In other drills, declines and cancellations would count as an outage.
        if let Some(outage) = repetition.cannot_pay.filter(|_| self.wanted.cannot_pay_ms.is_some())
        {
            println!("      {outage}");
        }
        for shard in &repetition.unavailability_ms {
            self.unavailability_ms.entry(shard.shard).or_default().push(shard.ms);
        }
        for (code, count) in &repetition.failed_by_code {
            *self.errors_by_code.entry(code).or_default() += count;
        }
        self.errors_elsewhere += repetition.failed_elsewhere;
        self.repetitions.push(repetition);
        self.keep_worst();
        if let Some(audit) = audit {
            self.audit = Some(audit);
            self.audited = number;
        }
    }

    /// Timelines are large, so this drops that of the mildest repetition when there are too many.
    fn keep_worst(&mut self) {
        let kept = || self.repetitions.iter().filter(|one| one.timeline.is_some());
        if kept().count() <= TIMELINES_MAX {
            return;
        }
        let worst_ms = |one: &Repetition| one.worst_ms();
        let kept = self.repetitions.iter_mut().filter(|one| one.timeline.is_some());
        let mildest = kept.min_by(|a, b| worst_ms(a).total_cmp(&worst_ms(b)));
        mildest.into_iter().for_each(|one| one.timeline = None);
    }

    /// Records the version of the switch under test.
    pub(super) fn set_version(&mut self, version: Option<String>) {
        self.origin = std::mem::take(&mut self.origin).with_version(version);
    }

    /// Writes the latency histograms before, during and after the fault of every repetition.
    pub(super) fn write_hlog(&self, path: &Path) -> Result<(), Failure> {
        let began = SystemTime::now().checked_sub(self.began.elapsed()).unwrap_or(UNIX_EPOCH);
        hlog::write(path, began, None, &self.phases())
    }

    fn phases(&self) -> Vec<hlog::Part> {
        let mut parts = Vec::new();
        for (index, repetition) in self.repetitions.iter().enumerate() {
            let load = repetition.began.saturating_duration_since(self.began);
            let phases = PHASES.iter().zip(repetition.latency.iter().zip(repetition.spans));
            parts.extend(phases.map(|(phase, (latency, (from_ns, until_ns)))| hlog::Part {
                tag: format!("{}.{phase}.planned", index + 1),
                from: load + Duration::from_nanos(from_ns),
                length: Duration::from_nanos(until_ns.saturating_sub(from_ns)),
                latency: latency.clone(),
            }));
        }
        parts
    }

    pub(super) fn record_abort(&mut self, failure: &Failure) {
        self.ended = Some(failure.message.clone());
    }

    /// Records the final audit, or prints why there was none.
    pub(super) fn record_final_audit(&mut self, audit: Result<Audit, Failure>) {
        match audit {
            Ok(audit) => self.record_audit(audit),
            Err(failure) => println!("not audited: {}", failure.message),
        }
    }

    /// Records an audit, unless an earlier one found more violations. This one may be less strict,
    /// and a violation counts even if it was repaired since.
    fn record_audit(&mut self, audit: Audit) {
        let found = |audit: &Audit| audit.violation_count;
        match self.audit.as_ref().map(found) {
            Some(before) if before > found(&audit) => {
                println!("violations  {before} before, {} in the last audit", found(&audit));
            }
            _ => {
                self.audit = Some(audit);
                self.audited = self.repetitions.len() as u32;
            }
        }
    }

    /// Whether the audit found anything.
    pub(super) fn has_violations(&self) -> bool {
        self.audit.as_ref().is_some_and(|audit| audit.violation_count > 0)
    }

    /// Evaluates the targets over all repetitions.
    pub(super) fn evaluate(&mut self) {
        let mut latencies = [Latency::new(), Latency::new(), Latency::new()];
        for repetition in &self.repetitions {
            latencies.iter_mut().zip(&repetition.latency).for_each(|(all, one)| all.add(one));
        }
        let all = self.repetitions.iter().flat_map(|one| &one.unavailability_ms);
        self.unavailability = Spread::of(all.map(|shard| shard.ms));
        self.unavailability_by_fault = self.by_fault();
        self.losses =
            self.repetitions.iter().filter_map(|one| one.found.losses).reduce(Losses::plus);
        self.reversed_approvals =
            self.losses.and(self.audit.as_ref()).map(|audit| audit.checked.reversed_approvals);
        let sweep = self.prepared.sweep.as_ref();
        self.targets = sweep.map_or_else(|| self.verdicts(&latencies), verdicts::of_sweep);
        for target in &mut self.targets {
            target.waived = self.waives_timing && target.is_timing && !target.met;
        }
        self.distribution = PHASES.into_iter().zip(latencies.iter().map(curve)).collect();
        let [before, during, after] = latencies.map(|latency| Percentiles::of(&latency));
        self.latency_us = sweep.is_none().then_some(Latencies { before, during, after });
        self.passed = (sweep.is_some() || !self.repetitions.is_empty())
            && self.ended.is_none()
            && !self.targets.iter().any(Verdict::fails)
            && self.audit.as_ref().is_some_and(|audit| audit.verdict().is_ok());
    }

    /// Returns one spread per fault, or none if that would only repeat the overall spread.
    fn by_fault(&self) -> Vec<Option<Spread>> {
        let faults = self.repetitions.iter().map(|one| one.victims.len()).max().unwrap_or(0);
        if faults < 2 && !self.wanted.each_fault {
            return Vec::new();
        }
        let all = || self.repetitions.iter().flat_map(|one| &one.unavailability_ms);
        let of = |fault| all().filter(move |shard| shard.fault == fault).map(|shard| shard.ms);
        (1..=faults.max(1)).map(|fault| Spread::of(of(fault))).collect()
    }

    pub(super) fn set_prepared(&mut self, prepared: Prepared) {
        if let Some(maximum) = &prepared.maximum {
            self.load_rate = maximum.goodput;
        }
        self.prepared = prepared;
    }

    /// Returns the load in requests per second.
    pub(super) fn load_rate(&self) -> f64 {
        self.load_rate
    }

    pub(super) fn print(&self) {
        if let Some(spread) = self.unavailability {
            println!("unavailable {spread} over {} shards and repetitions", spread.count);
        }
        for (number, spread) in (1..).zip(&self.unavailability_by_fault) {
            let gaps = spread.map_or_else(|| "nothing".to_owned(), |spread| spread.to_string());
            println!("   fault {number}  {gaps}");
        }
        if let Some(losses) = self.losses {
            println!("{}", losses.to_string().trim_end());
        }
        if let Some(count) = self.reversed_approvals {
            println!("reversed    {count} approvals");
        }
        if let Some(Latencies { before, during, after }) = &self.latency_us {
            let (all, elsewhere) = (&self.errors_by_code, self.errors_elsewhere);
            println!("failed      {all:?}, on unaffected shards {elsewhere}");
            for (name, latency) in [("before", before), ("during", during), ("after", after)] {
                println!("latency     {name:<8}{latency}");
            }
        }
        // An abort explains all missing data.
        for verdict in self.targets.iter().filter(|it| it.has_data || self.ended.is_none()) {
            let label = verdict.label();
            println!("target      {label:<6} {} (measured {})", verdict.target, verdict.measured);
        }
        if self.prepared.sweep.is_none() {
            println!("audited     {} of {} repetitions", self.audited, self.repetitions.len());
        }
        if let Some(audit) = &self.audit {
            audit.print();
        }
        if let Some(ended) = &self.ended {
            println!("aborted     {}", ended.lines().next().unwrap_or_default());
        }
        self.conclusion.iter().for_each(Conclusion::print);
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p50 {:.1} p99 {:.1} max {:.1} ms", self.p50, self.p99, self.max)
    }
}
