//! `overload --wallets` and `--sweep`: confines the sites to a few cores, and offers them multiples
//! of their peak. That series of steps is a *sweep*.
//!
//! The *peak* is the rate of sales that the sites complete when just overloaded. Short probes raise
//! the rate until the sites fall behind, and a full step slightly above that measures it.

mod step;

use super::catalogue::{self, Drill};
use super::preparation::Preparation;
use super::scenarios::{peak_day, slow_providers::BALANCED_MAX, steady::Baseline};
use super::{DrillArgs, stopped};
use crate::peak::{self, Day, SaleStream, Sample, SampleOutcome, Traffic, now_ms};
use crate::stage::Stage;
use loadgen_common::{Exit, Failure, Stop};
use loadgen_load::drive::Phase;
use loadgen_load::measure::trace::{End, TraceEntry};
use loadgen_load::plan::{Mix, Op};
use loadgen_load::report::was_bottleneck;
use protocol::code::Code;
use serde::Serialize;
use std::rc::Rc;
use std::time::Duration;
pub(super) use step::Step;

/// Multiples of the peak, and the length of each step.
const FULL: (&[f64], Duration) = (&[0.5, 1.0, 1.5, 2.0, 3.0, 5.0, 10.0], Duration::from_secs(15));
/// The same for `--quick`. Above these, rejections alone can fill the core of a debug build.
const QUICK: (&[f64], Duration) = (&[2.0, 3.0], Duration::from_secs(9));
const PROBE: Duration = Duration::from_secs(2);
/// The peak is at least this share of a sustained probe, so that a collapse cannot lower the goals.
const PROBE_SHARE: f64 = 0.85;
const PROBES_MAX: usize = 30;
/// Sales must be back to normal this long after the overload.
const RECOVERY: Duration = Duration::from_secs(2);
/// Large merchants cause the overload. The small ones offer this fraction of the peak in every
/// step.
const SMALL_SHARE: f64 = 0.1;
/// A simulator that runs, or waits for a core, for more of a step may be the bottleneck.
const BUSY_MAX: f64 = 0.9;
/// Of a thousand admitted sales, this many may fail.
pub(super) const FAILED_PER_MILLE: u64 = 1;

/// The command line's choices.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Options {
    is_quick: bool,
    first_rate: f64,
    peak: Option<u32>,
    label: Option<String>,
}

pub(super) fn drill(args: &DrillArgs) -> Drill {
    let about = ["overload", "multiples of the peak of sites that have their own cores", ""];
    let mut base = catalogue::drill(about, catalogue::planned(&[], 0), Default::default());
    if args.quick {
        base.needs.settings = peak_day::needs().settings;
    }
    if args.wallets {
        // Payers are prompt, so that each step bears the cost of its own callbacks.
        let latency = format!("--latency={}", peak::LATENCY);
        let faults = [latency.as_str(), "--payers=uniform:1s..3s", "--barcode-payers=0%:1s"];
        base.needs.providers = peak::wallets_with(&faults);
    }
    let first_rate = if args.wallets { 20.0 } else { args.full_rate() / 4.0 };
    let (is_quick, peak, label) = (args.quick, args.peak, args.label.clone());
    let preparation = Preparation::Sweep(Options { is_quick, first_rate, peak, label });
    let share = first_rate / args.full_rate();
    Drill { preparation, share, mix: Mix::of(1, 0, 0), channel: Vec::new(), ..base }
}

/// The result of a sweep.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Sweep {
    pub(super) label: String,
    /// Completed sales per second.
    pub(super) peak: f64,
    /// The limit on response times: the provider's latency plus a second.
    pub(super) response_max_ms: f64,
    pub(super) search: Vec<Step>,
    pub(super) steps: Vec<Step>,
    /// Half of the peak, from [`RECOVERY`] after the last step.
    pub(super) recovery: Step,
    pub(super) leader_changes: u64,
    pub(super) wallets: Option<Day>,
}

impl Sweep {
    /// Fails unless the sites were the bottleneck. On a shared machine the simulators often wait
    /// for a core, which spoils the times, but excuses no failed sale. So a sweep with failures
    /// stays valid and misses its targets; otherwise a lucky repeat would hide them.
    pub(super) fn check(&self, waives_timing: bool) -> Result<(), Failure> {
        let is_late = self.wallets.as_ref().is_some_and(|day| !day.is_valid());
        let text = if is_late || self.steps.iter().any(|it| it.generator_late) {
            "the generator was the bottleneck; stop other programs, or lower --cores"
        } else if !waives_timing && self.steps.iter().any(|it| it.simulator_busy > BUSY_MAX) {
            "a simulator was the bottleneck; stop other programs, or lower --cores"
        } else if self.steps.iter().all(|it| it.is_sustained(self.response_max_ms)) {
            "no step overloaded the sites; raise --peak"
        } else {
            return Ok(());
        };
        if self.has_failures() {
            println!("warning     {text}");
            return Ok(());
        }
        Err(Failure::new(Exit::Invalid, text))
    }

    /// The sum of a count over the search and the steps.
    pub(super) fn sum(&self, of: fn(&Step) -> u64) -> u64 {
        self.steps.iter().chain(&self.search).map(of).sum()
    }

    pub(super) fn admitted(&self) -> u64 {
        self.sum(|it| it.sales.offered - it.sales.rejected)
    }

    fn has_failures(&self) -> bool {
        self.sum(|it| it.sales.failed) * 1_000 > self.admitted() * FAILED_PER_MILLE
            || self.recovery.sales.failed > 0
            || self.wallets.as_ref().is_some_and(|day| day.missing_events > 0)
    }
}

pub(super) async fn run(stage: &Stage, options: &Options, stop: &Stop) -> Result<Sweep, Failure> {
    let (multiples, length) = if options.is_quick { QUICK } else { FULL };
    let mut load = Load::open(stage, stop).await?;
    let response_max_ms = 1e3 + load.wallets.as_ref().map_or(0.0, |_| peak::LATENCY_S * 1e3);
    let baseline = Baseline::take(stage).await?;
    let peak = match options.peak {
        Some(peak) => peak.into(),
        None => load.find_peak(options.first_rate, length, response_max_ms).await?,
    };
    println!("peak        {peak:.0} sales/s; offering {multiples:?} times that, {length:?} each");
    let mut steps = Vec::new();
    for times in multiples {
        steps.push(load.offer(*times, peak, length).await?);
    }
    let mut recovery = load.offer(0.5, peak, RECOVERY + length / 2).await?;
    let overload_end_ms = steps[steps.len() - 1].span_ms.end;
    recovery.span_ms.start =
        recovery.span_ms.start.max(overload_end_ms + RECOVERY.as_millis() as u64);
    let leader_changes = baseline.changes(stage).await?.elections;
    let wallets = match load.wallets {
        Some((traffic, _)) => Some(unless_stopped(stop, traffic.finish(None, None)).await??),
        None => None,
    };
    println!("{}", step::HEADER);
    for step in steps.iter_mut().chain([&mut recovery]) {
        step.count(wallets.as_ref().map_or(&load.samples, |day| &day.samples));
        println!("{:<12}{step}", step.times_peak);
    }
    let label = options.label.clone().or_else(|| stage.version()).unwrap_or_default();
    let search = load.search;
    Ok(Sweep { label, peak, response_max_ms, search, steps, recovery, leader_changes, wallets })
}

async fn unless_stopped<T>(stop: &Stop, work: impl Future<Output = T>) -> Result<T, Failure> {
    tokio::select! {
        done = work => Ok(done),
        () = stop.notified() => Err(stopped()),
    }
}

struct Load<'a> {
    stage: &'a Stage,
    stop: &'a Stop,
    /// Wallet traffic with its large and small merchants, or `None` for native payments.
    wallets: Option<(Traffic<'a>, [Rc<SaleStream>; 2])>,
    samples: Vec<Sample>,
    search: Vec<Step>,
}

impl<'a> Load<'a> {
    async fn open(stage: &'a Stage, stop: &'a Stop) -> Result<Self, Failure> {
        stage.deployment.wait_balanced(BALANCED_MAX).await?;
        let mut wallets = None;
        if !stage.providers.is_empty() {
            let traffic = Traffic::open(stage, peak::ORDER_EXPIRY).await?;
            let merchants = traffic.large_and_small()?;
            wallets = Some((traffic, merchants));
        }
        Ok(Self { stage, stop, wallets, samples: Vec::new(), search: Vec::new() })
    }

    async fn find_peak(&mut self, first: f64, full: Duration, max_ms: f64) -> Result<f64, Failure> {
        println!("{}", step::HEADER);
        let (mut rate, mut length, mut floor) = (first, PROBE, 0.0);
        for _ in 0..PROBES_MAX {
            let mut step = self.offer(1.0, rate, length).await?;
            if let Some((traffic, _)) = &self.wallets {
                self.samples = traffic.responses().await;
            }
            step.count(&std::mem::take(&mut self.samples));
            println!("search      {step}");
            self.search.push(step.clone());
            let peak = step.completed_rate.max(floor);
            (rate, length) = match step.is_sustained(max_ms) {
                true => {
                    floor = step.completed_rate * PROBE_SHARE;
                    (rate * 1.5, PROBE)
                }
                false if length == PROBE => ((step.completed_rate * 1.2).max(rate / 1.5), full),
                false if peak > 0.0 => return Ok(peak),
                false => break,
            };
        }
        Err(Failure::new(Exit::Invalid, "cannot find the peak; set it with --peak"))
    }

    /// Runs a step, whose sales are counted later.
    async fn offer(&mut self, times: f64, peak: f64, length: Duration) -> Result<Step, Failure> {
        let (before, from_ms, rate) = (self.stage.simulators_busy()?, now_ms(), times * peak);
        let span_ms = from_ms..from_ms + length.as_millis() as u64;
        let mut step = Step { times_peak: times, span_ms, ..Step::default() };
        if let Some((traffic, [large, small])) = &self.wallets {
            traffic.begin_phase("step", None);
            let few = SMALL_SHARE * peak;
            let both =
                async { tokio::join!(large.sell(rate - few, length), small.sell(few, length)) };
            unless_stopped(self.stop, both).await?;
        } else {
            let phase = Phase { rate, traced: true, ..self.stage.phase(length) };
            let outcome = self.stage.session.run(&phase, self.stop).await?;
            if outcome.interrupted {
                return Err(stopped());
            }
            let sales = outcome.trace.iter().filter(|done| done.op == Op::Pay);
            self.samples.extend(sales.map(|done| native_sample(done, from_ms)));
            step.generator_late = was_bottleneck(&outcome.measure);
        }
        let busy =
            self.stage.simulators_busy()?.into_iter().zip(before).map(|(now, then)| now - then);
        step.simulator_busy = busy.max().unwrap_or_default().div_duration_f64(length);
        Ok(step)
    }
}

/// The provider responds at once, so `PROCESSING` is a failure. A throttled gateway rejects a
/// payment without sending it.
fn native_sample(done: &TraceEntry, from_ms: u64) -> Sample {
    use Code::{ChannelUnavailable, Overloaded, TooManyInFlight};
    let outcome = match done.end {
        _ if done.is_payable => SampleOutcome::Completed,
        End::NotSent | End::Responded(Overloaded | TooManyInFlight | ChannelUnavailable) => {
            SampleOutcome::Rejected
        }
        _ => SampleOutcome::Failed,
    };
    let wait_ms = done.done_ns.saturating_sub(done.planned_ns).div_ceil(1_000_000) as u32;
    Sample { sent_ms: from_ms + done.planned_ns / 1_000_000, wait_ms, outcome, is_bystander: false }
}
