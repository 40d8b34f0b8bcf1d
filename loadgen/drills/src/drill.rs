//! `loadgen drill`: injects faults into a real cluster under load, heals it and audits it.
//!
//! `script` injects and heals, and `figures` evaluates. The verdict rests on what clients saw: the
//! outcome and timing of each shard's requests, to the millisecond. The *audit* compares the sites'
//! logs with the clients' responses and the providers' ledgers.

mod action;
mod all;
mod catalogue;
mod figures;
mod inject;
mod known_misses;
mod locks;
mod losses;
mod maximum;
pub(crate) mod operators;
mod plan;
mod preparation;
mod resolution;
mod sales;
mod scenarios;
mod script;
mod sweep;
mod targets;

use crate::space::{self, Workload};
use crate::stage::{Extras, Requery, ScenarioArgs, Stage, StageConfig};
use action::{Action, Sequence};
use catalogue::{DEFAULT_SHARE, Drill};
use clap::Args;
use figures::{Repetition, Report};
use loadgen_common::config::SITES_MAX;
use loadgen_common::units::{self, MILLIS, whole};
use loadgen_common::{Exit, Failure, Stop};
use loadgen_load::drive::{Outcome, Phase};
use loadgen_load::measure::live::Progress;
use loadgen_load::plan::Mix;
use loadgen_load::plan::schedule::Arrival;
use loadgen_load::report::{self, FaultHistory};
use losses::Losses;
use plan::PlanFile;
use preparation::Preparation;
use scenarios::{
    checkout, cities, lifecycle, open_payments, peak_day, qfpay, restore, risk, slow_providers,
    steady, two_acquirers, wallet_down, wechat_global,
};
use script::Script;
use std::cell::Cell;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// If the load lasts longer than this, the script has hung.
const LOAD_MAX: Duration = Duration::from_secs(600);
const QUICK_RATE: f64 = 4_000.0;
const RATE_MAX: u32 = 400_000;
/// An audit is due when the number of repetitions has grown by this factor since the last one. All
/// audits together then read at most 2.5 times as much as the final one.
const AUDIT_FACTOR: u32 = 3;
/// Length of a step of the search for the maximum.
const STEP: Duration = Duration::from_secs(2);
const QUICK_STEP: Duration = Duration::from_millis(1_000);
/// Approximate time that a repetition adds to its duration: the recovery, and the load before and
/// after the faults.
const OVERHEAD: Duration = Duration::from_secs(5);
/// The limit of `--minutes`: a day.
const MINUTES_MAX: f64 = 1_440.0;

/// Arguments of `loadgen drill`.
#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("sweeps").conflicts_with_all(["plan", "mix", "repeat", "duration", "report", "hlog"]))]
pub struct DrillArgs {
    /// The drill to run. `list` shows the main drills, and `all` runs every drill in turn.
    #[arg(required_unless_present = "plan", conflicts_with = "plan")]
    name: Option<String>,
    /// Describe every drill with its goals (list).
    #[arg(long = "all", conflicts_with = "plan")]
    lists_all: bool,
    /// A custom drill: a file with phases, faults and goals.
    #[arg(long)]
    plan: Option<PathBuf>,
    #[command(flatten)]
    scenario: ScenarioArgs,
    /// Number of sites.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=i64::from(SITES_MAX)))]
    sites: u8,
    /// Full load, in requests per second. Drills send half of it; `overload` measures the maximum
    /// itself.
    #[arg(long, default_value_t = 20_000.0)]
    rate: f64,
    /// Minimum seconds of load in each repetition. The load continues until the cluster recovers.
    #[arg(long, default_value_t = 6.0, value_parser = units::seconds)]
    duration: f64,
    /// Number of repetitions. In `all`, a drill that can run only once runs once.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    repeat: u32,
    /// Payments to create before the drill (second-kill, history-transfer). Default: 1000000, few
    /// with --quick.
    #[arg(long, value_name = "PAYMENTS", conflicts_with = "plan", value_parser = clap::value_parser!(u64).range(1..=20_000_000))]
    history: Option<u64>,
    /// Minutes without a fault (steady). Default: 30, or 0.1 with --quick.
    #[arg(long, conflicts_with = "plan", value_parser = units::minutes)]
    minutes: Option<f64>,
    /// Ordinary sales per second (peak-day). Default: a hundredth of this host's RSA signatures.
    #[arg(long, conflicts_with = "plan", value_parser = clap::value_parser!(u32).range(1..=2_000))]
    sales: Option<u32>,
    /// Find the peak of wallet sales, and offer 0.5 to 10 times that (overload).
    #[arg(long, group = "sweeps", conflicts_with = "rate")]
    wallets: bool,
    /// As --wallets, with native payments over QUIC (overload).
    #[arg(long, group = "sweeps")]
    sweep: bool,
    /// Cores that a sweep reserves for the sites and the HTTP API server.
    #[arg(long, requires = "sweeps", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    cores: u8,
    /// A sweep's peak, in sales per second. Default: it is measured.
    #[arg(long, requires = "sweeps", value_parser = clap::value_parser!(u32).range(1..=200_000))]
    peak: Option<u32>,
    /// Plot a sweep's completed sales and latency in this SVG file.
    #[arg(long, requires = "sweeps")]
    plot: Option<PathBuf>,
    /// A sweep's name in plots. Default: the version of `payswitch`.
    #[arg(long, requires = "sweeps")]
    label: Option<String>,
    /// Run only these scenarios (bad-days).
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', conflicts_with = "plan", value_parser = scenarios::bad_days::names())]
    only: Vec<String>,
    /// Weights of the operations. Default: pay=80,query=15,refund=5; for steady
    /// pay=10,query=88,refund=2. With this option, site drills use only the native channel and do
    /// not count failed sales.
    #[arg(long, conflicts_with = "plan", value_parser = Mix::parse, value_name = "OP=W,...")]
    mix: Option<Mix>,
    /// The binary `payswitch` of an earlier version, which all sites run at first (upgrade).
    #[arg(long, value_name = "PAYSWITCH", conflicts_with = "plan")]
    from: Option<PathBuf>,
    /// The format level at which that version creates the cluster (upgrade). Default: its newest.
    #[arg(long, value_name = "LEVEL", requires = "from", value_parser = clap::value_parser!(u16).range(13..))]
    from_level: Option<u16>,
    /// The sites' `replication.round_trip_ms`. Raise it if a busy machine causes elections.
    #[arg(long, value_name = "MS", conflicts_with = "plan", value_parser = whole::<u16>(MILLIS, 1..=200))]
    round_trip: Option<u16>,
    /// The first of the 100 ports that the cluster uses. Default: any free range.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1_024..=65_400))]
    port_base: Option<u16>,
    /// Audit after every repetition, not only after the first, the third, the ninth and so
    /// on, and the last.
    #[arg(long)]
    audit_each: bool,
    /// Use a light load, for a first look or a busy machine.
    #[arg(long, conflicts_with = "rate")]
    quick: bool,
    /// Report missed times and throughput without failing, for a shared or slow machine. Failed
    /// sales and requests, the audit and all other targets still count.
    #[arg(long)]
    waive_timing: bool,
    /// Write the result to this JSON file.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Write a report here: one HTML file that needs no network.
    #[arg(long)]
    report: Option<PathBuf>,
    /// Write the latency histograms here, in HdrHistogram log format.
    #[arg(long)]
    hlog: Option<PathBuf>,
}

impl DrillArgs {
    fn check(&self) -> Result<(), Failure> {
        if self.lists_all {
            return Err(Failure::usage(
                "--all applies only to `list`; `drill all` runs every drill",
            ));
        }
        if self.is_sweep() && self.name.as_deref() != Some("overload") {
            return Err(Failure::usage("--wallets and --sweep apply only to overload"));
        }
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        if self.is_sweep() && cores <= self.cores.into() {
            let text = format_args!("--cores must leave the simulators one of this host's {cores}");
            return Err(Failure::usage(text));
        }
        if !(3.0..=120.0).contains(&self.duration) {
            return Err(Failure::usage("--duration: expected 3 to 120 seconds"));
        }
        if !(100.0..=RATE_MAX.into()).contains(&self.rate) {
            return Err(Failure::usage(format_args!("--rate: expected 100 to {RATE_MAX}")));
        }
        if self.minutes.is_some_and(|minutes| !(0.05..=MINUTES_MAX).contains(&minutes)) {
            return Err(Failure::usage(format_args!("--minutes: expected 0.05 to {MINUTES_MAX}")));
        }
        Ok(())
    }

    /// Whether the command only lists the drills.
    pub fn is_list(&self) -> bool {
        self.name.as_deref() == Some("list")
    }

    fn is_all(&self) -> bool {
        self.name.as_deref() == Some("all")
    }

    fn is_sweep(&self) -> bool {
        self.wallets || self.sweep
    }

    fn full_rate(&self) -> f64 {
        if self.quick { QUICK_RATE } else { self.rate }
    }
}

/// A drill with its cluster and its load.
struct DrillRun<'a> {
    drill: &'a Drill,
    sites: u8,
    /// The full load, of which the drill sends its share.
    rate: f64,
    args: &'a DrillArgs,
}

/// Runs the command.
pub async fn run(args: &DrillArgs, stop: &Stop) -> Result<(), Failure> {
    if let Some(path) = &args.plan {
        args.check()?;
        let plan = PlanFile::load(path)?;
        let rate = if args.quick { plan.rate.min(QUICK_RATE / 2.0) } else { plan.rate };
        resolution::check(args, rate, |_| vec![plan.drill.clone()])?;
        let job = DrillRun { drill: &plan.drill, sites: plan.sites, rate, args };
        return run_single(&job, stop).await;
    }
    match args.name.as_deref().unwrap_or_default() {
        "list" => {
            if args.lists_all {
                catalogue::list_all()
            } else {
                catalogue::list_main()
            }
            Ok(())
        }
        "all" => all::run(args, stop).await,
        name => {
            let drill = catalogue::named(name, catalogue::for_args(args))?;
            args.check()?;
            let rate = args.full_rate();
            if args.minutes.is_some() && !matches!(drill.sequence, Sequence::Steady(_)) {
                return Err(Failure::usage(format_args!("--minutes does not apply to {name}")));
            }
            if args.history.is_some() && !matches!(drill.preparation, Preparation::History(_)) {
                return Err(Failure::usage(format_args!("--history does not apply to {name}")));
            }
            if args.sales.is_some() && !matches!(drill.sequence, Sequence::PeakDay(_)) {
                return Err(Failure::usage(format_args!("--sales does not apply to {name}")));
            }
            if !args.only.is_empty() && !drill.targets.bad_days {
                return Err(Failure::usage(format_args!("--only does not apply to {name}")));
            }
            if args.from.is_some() && drill.needs.earlier.is_none() {
                return Err(Failure::usage(format_args!("--from does not apply to {name}")));
            }
            check_rate(args)?;
            run_single(&DrillRun { drill: &drill, sites: args.sites, rate, args }, stop).await
        }
    }
}

/// Fails if the load is too light to judge the chosen drills of the catalogue.
fn check_rate(args: &DrillArgs) -> Result<(), Failure> {
    resolution::check(args, args.full_rate(), |rate| {
        let mut drills = catalogue::for_args(&DrillArgs { rate, quick: false, ..args.clone() });
        drills.retain(|drill| args.is_all() || args.name.as_ref() == Some(&drill.name));
        drills
    })
}

/// Runs one drill and writes the requested result files.
async fn run_single(job: &DrillRun<'_>, stop: &Stop) -> Result<(), Failure> {
    let args = job.args;
    space::check(args.scenario.dir.as_deref(), estimate(job)?.bytes())?;
    let (report, ended) = run_drill(job, stop).await;
    // A failure to write one file does not stop the others.
    let json = args.json.as_ref().map_or(Ok(()), |path| report::write_json(&report, path));
    let page = args.report.as_ref().map_or(Ok(()), |path| report::write_page(&report, path));
    let hlog = args.hlog.as_ref().map_or(Ok(()), |path| report.write_hlog(path));
    let plot = args.plot.as_ref().map_or(Ok(()), |path| report::write_plot(&report, path));
    worst_failure(report.verdict(), ended.and(json).and(page).and(hlog).and(plot))
}

/// Picks the failure to report: a violation first, then an early end, then the rest of the verdict.
pub(crate) fn worst_failure(
    verdict: Result<(), Failure>,
    ended: Result<(), Failure>,
) -> Result<(), Failure> {
    match verdict {
        Err(audit) if audit.exit == Exit::Audit => Err(audit),
        verdict => ended.and(verdict),
    }
}

/// Runs one drill. Returns the report so far, even after a failure.
async fn run_drill(job: &DrillRun<'_>, stop: &Stop) -> (Report, Result<(), Failure>) {
    let DrillRun { drill, sites, rate, args } = *job;
    let load_rate = rate * drill.share;
    println!(
        "{}: {}\n{sites} sites, {load_rate:.0} requests/s, repetitions {}, seed {}",
        drill.name, drill.about, args.repeat, args.scenario.seed
    );
    let mut report = Report::new(drill, args, sites, rate);
    let ended = deploy_and_run(job, &mut report, stop).await;
    if let Err(failure) = &ended {
        report.record_abort(failure);
    }
    report.evaluate();
    report.conclude(ended.clone());
    report.print();
    (report, ended)
}

async fn deploy_and_run(
    job: &DrillRun<'_>,
    report: &mut Report,
    stop: &Stop,
) -> Result<(), Failure> {
    let DrillRun { drill, sites, rate, args } = *job;
    drill.needs.check()?;
    if args.repeat > 1 && drill.sequence.runs_once() {
        let text = "--repeat: this drill can run only once, because it changes the cluster \
             permanently (it uses the spare site, raises the format level, freezes a \
             merchant, fills the day's bills or teaches the sites a quota)";
        return Err(Failure::usage(text));
    }
    let faults: Vec<&str> = drill.channel.iter().map(String::as_str).collect();
    let needs = &drill.needs;
    let (shim, spare) = (needs.shim, needs.spare);
    let (ca, earlier) = (needs.ca, needs.earlier.as_deref());
    let (settings, providers) = (&needs.settings, &needs.providers);
    let mut gear = Extras { shim, spare, ca, earlier, settings, providers, ..Extras::default() };
    (gear.relayed, gear.witness) = (needs.relayed, needs.witness);
    // Each site delivers only the events of the shards that it leads.
    (gear.local_gateway, gear.no_events) = (needs.local_gateway, needs.local_gateway);
    gear.port_base = args.port_base;
    gear.rejects_excess = matches!(drill.preparation, Preparation::Sweep(_));
    if drill.targets.losses.is_some() {
        gear.configure = Some(slow_providers::configure);
        gear.one_account = true;
    }
    if drill.sequence == Sequence::One(Action::SwitchCities) {
        gear.configure = Some(cities::configure);
    }
    if drill.name == loadgen_simulators::wechatpay::KIND.name {
        gear.configure = Some(scenarios::open_payments::add_wechat_v2);
    }
    let is_global = wechat_global::prepare(drill, &mut gear);
    if drill.sequence == Sequence::Restore {
        // The old gateway must not consume the new cluster's events.
        (gear.no_accounts, gear.no_events, gear.idle_merchants) = (true, true, restore::MERCHANTS);
        gear.checkout = true;
    }
    if drill.sequence == Sequence::TwoAcquirers {
        (gear.merchants, gear.second_acquirer, gear.one_account) = (Some(1), true, true);
        gear.configure = Some(two_acquirers::configure);
    }
    if drill.targets.qfpay {
        (gear.currency, gear.leaves_open) = (Some("HKD"), args.quick);
    }
    if drill.targets.qfpay || matches!(drill.sequence, Sequence::Restore | Sequence::TwoAcquirers) {
        tokio::select! {
            () = restore::avoid_change_of_day(providers) => {}
            () = stop.notified() => return Err(stopped()),
        }
    }
    if drill.sequence == Sequence::Checkout {
        (gear.checkout, gear.idle_merchants) = (true, checkout::SHOPS);
    }
    if drill.sequence == Sequence::Lifecycle {
        gear.configure = Some(lifecycle::configure);
        gear.no_events = true;
    }
    if args.is_sweep() {
        (gear.cores, gear.no_events, gear.one_account) = (Some(args.cores), true, true);
        gear.configure = args.wallets.then_some(crate::peak::configure);
        // A failed barcode payment can stay open for minutes.
        gear.leaves_open = args.wallets;
    }
    let routes;
    if let Sequence::BadDays(options) = &drill.sequence {
        routes = options.routes();
        options.configure(&mut gear, &routes);
    }
    let tuning;
    if let Sequence::PeakDay(options) = drill.sequence {
        tuning = peak_day::Scale::new(options)?.tuning();
        gear.tuning = &tuning;
        gear.configure = Some(peak_day::configure);
        (gear.no_events, gear.one_account, gear.leaves_open) = (true, true, options.is_quick);
    }
    if drill.sequence == Sequence::Risk {
        (gear.merchants, gear.idle_merchants) = (Some(risk::ORDINARY), risk::SHOPS);
        tokio::select! {
            () = risk::avoid_midnight() => {}
            () = stop.notified() => return Err(stopped()),
        }
    }
    let (relay, rate, mix, expire) = (needs.relay, rate * drill.share, drill.mix, drill.expire);
    let cast = StageConfig { sites, relay, rate, mix, expire, faults: &faults, extras: gear };
    let stage = tokio::select! {
        stage = Stage::build(&args.scenario, &cast) => stage?,
        () = stop.notified() => return Err(stopped()),
    };
    report.set_version(stage.version());
    if is_global {
        wechat_global::assign_accounts(&stage).await?;
    }
    let program = |path: &Path| std::fs::read(path).ok();
    if earlier.is_some_and(|it| program(it) == program(&stage.deployment.payswitch)) {
        println!("warning     --from is the program under test, so it is upgraded from itself");
    }
    if drill.sequence == Sequence::Restore {
        return restore::run(job, stage, report, stop).await;
    }
    match run_load(job, &stage, report, stop).await {
        Ok(requeries) => {
            // The sites run and all payments are final, so the strict audit applies even if a last
            // query got no response.
            let (audit, ended) = stage.finish().await;
            report.record_final_audit(audit);
            ended.and(requeries.check())
        }
        Err(failure) => {
            println!("aborted: auditing the work done so far");
            report.record_final_audit(stage.audit_aborted(stop).await);
            Err(failure)
        }
    }
}

/// Estimates a drill's workload.
fn estimate<'a>(job: &'a DrillRun<'_>) -> Result<Workload<'a>, Failure> {
    let DrillRun { drill, sites, rate, args } = *job;
    let load = rate * drill.share;
    let usual = args.duration + OVERHEAD.as_secs_f64();
    let (seconds, requests) = match &drill.sequence {
        Sequence::Planned { length, shape, .. } => {
            let arrival = Arrival::parse(shape).map_err(Failure::usage)?;
            (length.as_secs_f64(), arrival.expected(load, *length))
        }
        Sequence::Steady(length) => {
            let seconds = length.as_secs_f64() + OVERHEAD.as_secs_f64();
            (seconds, seconds * load)
        }
        Sequence::One(Action::Load(times)) => (usual, usual * load * times),
        _ => (usual, usual * load),
    };
    let (before_s, before) = drill.preparation.estimate(&drill.mix, load, step_length(args));
    Ok(Workload {
        requests: requests * f64::from(args.repeat) + before,
        mix: drill.mix,
        seconds: seconds * f64::from(args.repeat) + before_s,
        sites: sites + u8::from(drill.needs.spare),
        settings: &drill.needs.settings,
    })
}

/// Length of a step of a search for the maximum.
fn step_length(args: &DrillArgs) -> Duration {
    if args.quick { QUICK_STEP } else { STEP }
}

/// Runs the preparation, the repetitions and the final queries, whose counts it returns.
async fn run_load(
    job: &DrillRun<'_>,
    stage: &Stage,
    report: &mut Report,
    stop: &Stop,
) -> Result<Requery, Failure> {
    let DrillRun { drill, rate, args, .. } = *job;
    let first = rate * drill.share * DEFAULT_SHARE;
    report.set_prepared(drill.preparation.prepare(stage, first, step_length(args), stop).await?);
    if let Some(sweep) = &report.prepared.sweep {
        sweep.check(args.waive_timing)?;
        stage.await_final(stop).await?;
        return stage.requery_all(stop).await;
    }
    if drill.targets.losses.is_some() {
        slow_providers::warm_up(stage, stop).await?;
    }
    if let (Sequence::Upgrade, Some(level)) = (&drill.sequence, args.from_level) {
        scenarios::upgrade::check_first_level(&stage.deployment, level).await?;
    }
    if matches!(drill.sequence, Sequence::Steady(_)) {
        slow_providers::await_balance(stage).await?;
    }
    repeat(stage, drill, args, report, stop).await?;
    stage.requery_all(stop).await
}

fn stopped() -> Failure {
    Failure::new(Exit::Invalid, "stopped before the end")
}

async fn repeat(
    stage: &Stage,
    drill: &Drill,
    args: &DrillArgs,
    report: &mut Report,
    stop: &Stop,
) -> Result<(), Failure> {
    let duration = Duration::from_secs_f64(args.duration);
    let mut audited = 0;
    for number in 1..=args.repeat {
        let script = Script::new(stage, args.scenario.seed, (number - 1).into(), duration);
        let load = (report.load_rate(), Progress::Terminal);
        let finished = run_repetition(stage, drill, script, load, stop).await?;
        let due = finished.not_final > 0 || audit_is_due(number, audited, args.repeat);
        // Sites with open payments can begin a refund between the audit's reading of their logs and
        // of the ledgers. The final audit applies the same rules after they have stopped.
        let due = args.audit_each || due && !stage.leaves_open;
        let audit = if due { Some(stage.audit()?) } else { None };
        if due {
            audited = number;
        }
        report.add(number, finished.repetition, audit);
        if report.has_violations() {
            // More load would only hide the violation.
            break;
        }
    }
    Ok(())
}

/// Whether an audit comes after this repetition, when the last came after `audited`.
///
/// Each audit reads everything from the first payment on, so auditing every repetition would take
/// longer than the drill. Acknowledgements, ledger and logs are append-only. So the next audit
/// checks the skipped repetitions by the same rules, while the sites run, and the final audit
/// checks them again.
fn audit_is_due(number: u32, audited: u32, total: u32) -> bool {
    number == total || number >= audited.saturating_mul(AUDIT_FACTOR)
}

/// A load and the result of the script that ran under it.
struct ScriptedLoad {
    outcome: Outcome,
    phase: Phase,
    /// The script's record and its end time.
    record: Result<(script::ScriptRecord, Instant), Failure>,
}

/// A finished repetition: its load and its figures.
struct Finished {
    outcome: Outcome,
    phase: Phase,
    repetition: Repetition,
    not_final: usize,
}

/// Runs a script under load, and waits until every payment is final.
async fn run_repetition(
    stage: &Stage,
    drill: &Drill,
    script: Script<'_>,
    load: (f64, Progress),
    stop: &Stop,
) -> Result<Finished, Failure> {
    let ScriptedLoad { outcome, phase, record } =
        drive(stage, &drill.sequence, script, load, stop).await?;
    let mut record = record?;
    // After a site fault alone, every payment must end without operators.
    let has_operators = !drill.needs.providers.is_empty()
        && drill.targets.losses.is_none()
        && !drill.targets.peak_day
        && !drill.targets.bad_days;
    let not_final = if drill.targets.qfpay {
        let (not_final, goals) = qfpay::finish(stage, stop).await?;
        record.0.found.goals = goals;
        not_final
    } else {
        tokio::select! {
            not_final = stage.await_final(stop) => not_final?,
            never = open_payments::act_as_operators(stage), if has_operators => match never {},
        }
    };
    let later = sales::payable_later(stage, &outcome)?;
    record.0.found.sales.add(&sales::of_load(&outcome, &later));
    if let Some(goal) = drill.targets.losses {
        record.0.found.losses = Some(Losses::count(&outcome, &later, &record.0.faults, goal));
    }
    if drill.targets.wallets {
        record.0.found.wallets = Some(wallet_down::evaluate(stage, &record.0.faults)?);
    }
    if let Some(phases) = record.0.found.phases.take() {
        record.0.found.goals = tokio::select! {
            goals = two_acquirers::evaluate(stage, phases) => goals?,
            () = stop.notified() => return Err(stopped()),
        };
    }
    if let Some(planted) = record.0.found.planted.take() {
        record.0.found.freezes = Some(planted.evaluate(stage).await?);
    }
    Ok(summarize(stage, outcome, phase, record, not_final))
}

/// Runs a script under load. Returns the load's outcome even if the script failed.
async fn drive(
    stage: &Stage,
    sequence: &Sequence,
    script: Script<'_>,
    (rate, live): (f64, Progress),
    stop: &Stop,
) -> Result<ScriptedLoad, Failure> {
    let (halt, done, stop_seen) = (Stop::new(), Notify::new(), Cell::new(false));
    let arrival = script.timing().arrival(sequence)?;
    let phase = match sequence {
        // Too long to keep a trace of every request.
        Sequence::Steady(length) => {
            Phase { arrival, rate, live, ..stage.phase(LOAD_MAX + *length) }
        }
        _ => Phase { arrival, rate, traced: true, live, ..stage.phase(LOAD_MAX) },
    };
    let load = async {
        tokio::select! {
            biased;
            driven = stage.session.drive(&phase, &halt) => driven,
            never = forward_signals(stop, &done, &halt, &stop_seen) => match never {},
        }
    };
    let fault = async {
        let record = tokio::select! {
            record = script.run(sequence) => record,
            () = stop.notified() => Err(stopped()),
        };
        let ended = Instant::now();
        halt.notify_one();
        done.notify_one();
        record.map(|record| (record, ended))
    };
    let (outcome, record) = under_load(load, fault).await?;
    let record = if stop_seen.get() { record.and(Err(stopped())) } else { record };
    let length = match &record {
        Ok((_, ended)) => ended.saturating_duration_since(outcome.start),
        Err(_) => outcome.start.elapsed(),
    };
    Ok(ScriptedLoad { outcome, phase: Phase { duration: length, ..phase }, record })
}

/// Forwards signals to a load that waits for its last responses, once the script has ended and no
/// longer listens for them.
async fn forward_signals(
    stop: &Stop,
    done: &Notify,
    halt: &Stop,
    stop_seen: &Cell<bool>,
) -> Infallible {
    done.notified().await;
    loop {
        stop.notified().await;
        stop_seen.set(true);
        halt.notify_one();
    }
}

/// Computes the figures of a script that ran to its end.
fn summarize(
    stage: &Stage,
    mut outcome: Outcome,
    phase: Phase,
    (mut record, ended): (script::ScriptRecord, Instant),
    not_final: usize,
) -> Finished {
    // The script stopped the load, which is no interruption.
    outcome.interrupted = false;
    let shards = stage.deployment.gateway.shards;
    if !phase.traced {
        record.found.sizes = Some(steady::sizes(stage));
    }
    record.found.outages = stage.outages();
    let mut repetition = Repetition::new(&outcome, &record, ended, shards, not_final);
    if !phase.traced {
        repetition.fill_from(&outcome.measure);
    }
    Finished { outcome, phase, repetition, not_final }
}

/// Runs a load and the script that ends it. Returns the load's outcome and the script's result. If
/// the load fails first, the script is cancelled.
async fn under_load<T>(
    load: impl Future<Output = Result<(Outcome, Result<(), Failure>), Failure>>,
    script: impl Future<Output = Result<T, Failure>>,
) -> Result<(Outcome, Result<T, Failure>), Failure> {
    let mut load = pin!(load);
    let mut script = pin!(script);
    tokio::select! {
        biased;
        ended = &mut load => {
            let (outcome, ended) = ended?;
            match ended {
                Ok(()) => Ok((outcome, script.await)),
                Err(failure) => Ok((outcome, Err(failure))),
            }
        }
        result = &mut script => {
            let (outcome, ended) = load.await?;
            Ok((outcome, ended.and(result)))
        }
    }
}

/// The result of a demo scenario.
pub(crate) struct ScenarioResult {
    pub(crate) outcome: Outcome,
    pub(crate) phase: Phase,
    /// The faults and the shards they affected.
    pub(crate) events: FaultHistory,
    /// The number of payments that are not final.
    pub(crate) not_final: usize,
    /// The failure, if the scenario ended early.
    pub(crate) failure: Option<Failure>,
}

impl ScenarioResult {
    pub(crate) fn aborted(outcome: Outcome, phase: Phase, why: Failure) -> Self {
        Self { outcome, phase, events: FaultHistory::default(), not_final: 0, failure: Some(why) }
    }
}

/// The scenario of `loadgen demo` with several sites: one is killed under load and restarted.
pub(crate) async fn run_demo(
    stage: &Stage,
    seed: u64,
    span: Duration,
    stop: &Stop,
) -> Result<ScenarioResult, Failure> {
    let script = Script::new(stage, seed, 0, span);
    let (load, sequence) =
        ((stage.phase(span).rate, Progress::Always), Sequence::One(Action::Kill));
    let ScriptedLoad { outcome, phase, record } =
        drive(stage, &sequence, script, load, stop).await?;
    let result = match record {
        Ok(record) => stage.await_final(stop).await.map(|not_final| (record, not_final)),
        Err(failure) => Err(failure),
    };
    let (record, not_final) = match result {
        Ok(result) => result,
        Err(failure) => return Ok(ScenarioResult::aborted(outcome, phase, failure)),
    };
    let finished = summarize(stage, outcome, phase, record, not_final);
    println!("   {}", finished.repetition);
    let events = finished.repetition.events();
    let Finished { outcome, phase, not_final, .. } = finished;
    Ok(ScenarioResult { outcome, phase, events, not_final, failure: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadgen_load::measure::Measurements;
    use loadgen_load::testing::outcome_of;

    fn audits(of: u32) -> Vec<u32> {
        let mut audited = Vec::new();
        for number in 1..=of {
            if audit_is_due(number, audited.last().copied().unwrap_or(0), of) {
                audited.push(number);
            }
        }
        audited
    }

    #[test]
    fn a_violation_outweighs_how_a_drill_ended() {
        let failed = |exit| Err(Failure::new(exit, "why"));
        let exit = |verdict, ended| worst_failure(verdict, ended).err().map(|failure| failure.exit);
        assert_eq!(exit(failed(Exit::Audit), failed(Exit::Invalid)), Some(Exit::Audit));
        assert_eq!(exit(failed(Exit::Missed), failed(Exit::Environment)), Some(Exit::Environment));
        assert_eq!(exit(failed(Exit::Missed), Ok(())), Some(Exit::Missed));
        assert_eq!(exit(Ok(()), failed(Exit::Invalid)), Some(Exit::Invalid));
        assert_eq!(exit(Ok(()), Ok(())), None);
    }

    #[tokio::test]
    async fn a_signal_reaches_a_load_that_waits_for_its_last_responses() {
        let (stop, done) = (Stop::new(), Notify::new());
        let (halt, stop_seen) = (Stop::new(), Cell::new(false));
        let load = async {
            tokio::select! {
                biased;
                () = halt.notified() => {}
                never = forward_signals(&stop, &done, &halt, &stop_seen) => match never {},
            }
        };
        let signals = async {
            stop.notify_one();
            tokio::task::yield_now().await;
            assert!(!stop_seen.get(), "the script hears it");
            done.notify_one();
        };
        tokio::join!(load, signals);
        assert!(stop_seen.get());
    }

    #[tokio::test]
    async fn the_outcome_of_a_load_is_returned_however_the_script_ends() {
        let outcome = || Outcome { interrupted: true, ..outcome_of(Measurements::new(0, 0)) };
        let halt = Notify::new();
        let load = async {
            halt.notified().await;
            Ok((outcome(), Ok(())))
        };
        let script = async {
            halt.notify_one();
            Err::<(), _>(stopped())
        };
        let (driven, result) = under_load(load, script).await.ok().unwrap();
        assert!(driven.interrupted);
        assert_eq!(result, Err(stopped()));
        // The acknowledgement log's disk is full, so `under_load` does not wait for the script.
        let full = || Failure::environment("full");
        let load = async { Ok((outcome(), Err(full()))) };
        let (_, result) =
            under_load(load, std::future::pending::<Result<(), Failure>>()).await.ok().unwrap();
        assert_eq!(result, Err(full()));
    }

    #[test]
    fn the_first_and_the_last_repetition_are_always_audited_and_few_between() {
        assert_eq!((audits(1), audits(2), audits(3)), (vec![1], vec![1, 2], vec![1, 3]));
        assert_eq!(audits(20), [1, 3, 9, 20]);
        for of in 1..=1_000 {
            let audited = audits(of);
            assert_eq!((audited[0], audited.last().copied()), (1, Some(of)));
            let read: u32 = audited.iter().sum();
            assert!(read <= of * 5 / 2, "{read} of {of}");
        }
    }
}
