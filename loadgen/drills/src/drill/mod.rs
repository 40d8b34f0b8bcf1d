//! `loadgen drill`: injects faults into a real cluster under load, heals it and audits it.
//!
//! `script` injects and heals, `figures` judges. The verdict rests on what clients saw: the outcome
//! and timing of each shard's requests, to the millisecond.

mod action;
mod all;
mod before;
mod catalogue;
mod figures;
mod inject;
mod losses;
mod maximum;
pub(crate) mod operators;
mod plan;
mod sales;
mod scenarios;
mod script;
mod sweep;
mod targets;
mod turns;

use crate::space::{self, Work};
use crate::stage::{Again, Cast, Gear, Stage, StoryArgs};
use action::{Action, Course};
use before::Before;
use catalogue::{Case, HALF};
use clap::Args;
use figures::{Repetition, Report};
use loadgen_common::config::SITES_MAX;
use loadgen_common::units::{self, MILLIS, whole};
use loadgen_common::{Exit, Failure, Stop};
use loadgen_load::drive::{Outcome, Phase};
use loadgen_load::measure::live::Progress;
use loadgen_load::plan::Mix;
use loadgen_load::plan::schedule::Arrival;
use loadgen_load::report::{self, Events};
use losses::Losses;
use plan::PlanFile;
use scenarios::{
    checkout, lifecycle, peak_day, providers, restore, risk, services, steady, two_acquirers,
    wallet_down,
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
/// An audit is due when the number of repetitions has grown by this factor since the last one. All
/// audits together then read at most 2.5 times as much as the final one.
const AUDIT_FACTOR: u32 = 3;
/// Length of a step of the search for the maximum.
const STEP: Duration = Duration::from_secs(2);
const QUICK_STEP: Duration = Duration::from_millis(1_000);
/// Approximate time that a repetition adds to its duration: lead, recovery and tail.
const ITS_TIME: Duration = Duration::from_secs(5);
/// Longest stretch without a fault: a day.
const MINUTES_MAX: f64 = 1_440.0;

/// Arguments of `loadgen drill`.
#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("sweeps").conflicts_with_all(["plan", "mix", "repeat", "duration", "report", "hlog"]))]
pub struct DrillArgs {
    /// The drill to run. `list` describes the drills, and `all` runs each in turn.
    #[arg(required_unless_present = "plan", conflicts_with = "plan")]
    name: Option<String>,
    /// A custom drill: a file with phases, faults and goals.
    #[arg(long)]
    plan: Option<PathBuf>,
    #[command(flatten)]
    story: StoryArgs,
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
        if !(100.0..=400_000.0).contains(&self.rate) {
            return Err(Failure::usage("--rate: expected 100 to 400000"));
        }
        if self.minutes.is_some_and(|minutes| !(0.05..=MINUTES_MAX).contains(&minutes)) {
            return Err(Failure::usage(format_args!("--minutes: expected 0.05 to {MINUTES_MAX}")));
        }
        Ok(())
    }

    /// Whether the whole catalogue is played.
    fn is_all(&self) -> bool {
        self.name.as_deref() == Some("all")
    }

    fn is_sweep(&self) -> bool {
        self.wallets || self.sweep
    }

    /// The full load.
    fn full_rate(&self) -> f64 {
        if self.quick { QUICK_RATE } else { self.rate }
    }
}

/// A drill with its cluster and its load.
struct Setting<'a> {
    case: &'a Case,
    sites: u8,
    /// The full load, of which the drill drives its share.
    rate: f64,
    args: &'a DrillArgs,
}

/// Runs the command.
pub async fn run(args: &DrillArgs, stop: &Stop) -> Result<(), Failure> {
    if let Some(path) = &args.plan {
        args.check()?;
        let plan = PlanFile::load(path)?;
        let rate = if args.quick { plan.rate.min(QUICK_RATE / 2.0) } else { plan.rate };
        let setting = Setting { case: &plan.case, sites: plan.sites, rate, args };
        return single(&setting, stop).await;
    }
    match args.name.as_deref().unwrap_or_default() {
        "list" => {
            catalogue::list();
            Ok(())
        }
        "all" => all::run(args, stop).await,
        name => {
            let case = catalogue::named(name, catalogue::asked(args))?;
            args.check()?;
            let rate = args.full_rate();
            if args.minutes.is_some() && !matches!(case.course, Course::Steady(_)) {
                return Err(Failure::usage(format_args!("--minutes does not apply to {name}")));
            }
            if args.history.is_some() && !matches!(case.before, Before::History(_)) {
                return Err(Failure::usage(format_args!("--history does not apply to {name}")));
            }
            if args.sales.is_some() && !matches!(case.course, Course::PeakDay(_)) {
                return Err(Failure::usage(format_args!("--sales does not apply to {name}")));
            }
            if !args.only.is_empty() && !case.targets.bad_days {
                return Err(Failure::usage(format_args!("--only does not apply to {name}")));
            }
            if args.from.is_some() && case.needs.earlier.is_none() {
                return Err(Failure::usage(format_args!("--from does not apply to {name}")));
            }
            single(&Setting { case: &case, sites: args.sites, rate, args }, stop).await
        }
    }
}

/// Plays one drill and writes the requested result files.
async fn single(setting: &Setting<'_>, stop: &Stop) -> Result<(), Failure> {
    let args = setting.args;
    space::check(args.story.dir.as_deref(), work(setting)?.bytes())?;
    let (report, ended) = drill(setting, stop).await;
    // A failure to write one file does not stop the others.
    let json = args.json.as_ref().map_or(Ok(()), |path| report::write_json(&report, path));
    let page = args.report.as_ref().map_or(Ok(()), |path| report::write_page(&report, path));
    let hlog = args.hlog.as_ref().map_or(Ok(()), |path| report.write_hlog(path));
    let plot = args.plot.as_ref().map_or(Ok(()), |path| report::write_plot(&report, path));
    weighed(report.verdict(), ended.and(json).and(page).and(hlog).and(plot))
}

/// Picks the failure to report: a violation first, then an early end, then the rest of the verdict.
pub(crate) fn weighed(
    verdict: Result<(), Failure>,
    ended: Result<(), Failure>,
) -> Result<(), Failure> {
    match verdict {
        Err(audit) if audit.exit == Exit::Audit => Err(audit),
        verdict => ended.and(verdict),
    }
}

/// Plays one drill. Returns the report so far, even after a failure.
async fn drill(setting: &Setting<'_>, stop: &Stop) -> (Report, Result<(), Failure>) {
    let Setting { case, sites, rate, args } = *setting;
    let load_rate = rate * case.share;
    println!(
        "{}: {}\n{sites} sites, {load_rate:.0} requests/s, repetitions {}, seed {}",
        case.name, case.about, args.repeat, args.story.seed
    );
    let mut report = Report::new(case, args, sites, rate);
    let ended = told(setting, &mut report, stop).await;
    if let Err(failure) = &ended {
        report.broke_off(failure);
    }
    report.judge();
    report.conclude(ended.clone());
    report.print();
    (report, ended)
}

async fn told(setting: &Setting<'_>, report: &mut Report, stop: &Stop) -> Result<(), Failure> {
    let Setting { case, sites, rate, args } = *setting;
    case.needs.check()?;
    if args.repeat > 1 && case.course.is_for_good() {
        let text = "--repeat: this drill can run only once, because it changes the cluster \
             permanently (it uses the spare site, raises the format level, freezes a \
             merchant, fills the day's bills or teaches the sites a quota)";
        return Err(Failure::usage(text));
    }
    let faults: Vec<&str> = case.channel.iter().map(String::as_str).collect();
    let needs = &case.needs;
    let (shim, spare) = (needs.shim, needs.spare);
    let (authority, earlier) = (needs.authority, needs.earlier.as_deref());
    let (settings, services) = (&needs.settings, &needs.services);
    let mut gear = Gear { shim, spare, authority, earlier, settings, services, ..Gear::default() };
    (gear.relayed, gear.witness) = (needs.relayed, needs.witness);
    // Each site delivers only the events of the shards that it leads.
    (gear.local_gateway, gear.is_deaf) = (needs.local_gateway, needs.local_gateway);
    gear.port_base = args.port_base;
    gear.rejects_excess = matches!(case.before, Before::Sweep(_));
    if case.targets.losses.is_some() {
        gear.configure = Some(providers::configure);
        gear.one_account = true;
    }
    if case.name == loadgen_simulators::wechatpay::KIND.name {
        gear.configure = Some(scenarios::services::add_wechat_v2);
    }
    if case.course == Course::Restore {
        // The old gateway takes no events of the new cluster.
        (gear.no_accounts, gear.is_deaf, gear.idle_merchants) = (true, true, restore::MERCHANTS);
        gear.checkout = true;
    }
    if case.course == Course::TwoAcquirers {
        (gear.merchants, gear.second_acquirer, gear.one_account) = (Some(1), true, true);
        gear.configure = Some(two_acquirers::configure);
    }
    if matches!(case.course, Course::Restore | Course::TwoAcquirers) {
        tokio::select! {
            () = restore::avoid_change_of_day(services) => {}
            () = stop.notified() => return Err(stopped()),
        }
    }
    if case.course == Course::Checkout {
        (gear.checkout, gear.idle_merchants) = (true, checkout::SHOPS);
    }
    if case.course == Course::Lifecycle {
        gear.configure = Some(lifecycle::configure);
        gear.is_deaf = true;
    }
    if args.is_sweep() {
        (gear.cores, gear.is_deaf, gear.one_account) = (Some(args.cores), true, true);
        gear.configure = args.wallets.then_some(crate::peak::configure);
        // A failed barcode payment can stay open for minutes.
        gear.leaves_open = args.wallets;
    }
    let routes;
    if let Course::BadDays(options) = &case.course {
        routes = options.routes();
        options.equip(&mut gear, &routes);
    }
    let tuning;
    if let Course::PeakDay(options) = case.course {
        tuning = peak_day::Scale::new(options)?.tuning();
        gear.tuning = &tuning;
        gear.configure = Some(peak_day::configure);
        (gear.is_deaf, gear.one_account, gear.leaves_open) = (true, true, options.is_quick);
    }
    if case.course == Course::Risk {
        (gear.merchants, gear.idle_merchants) = (Some(risk::ORDINARY), risk::SHOPS);
        tokio::select! {
            () = risk::avoid_midnight() => {}
            () = stop.notified() => return Err(stopped()),
        }
    }
    let (relay, rate, mix, expire) = (needs.relay, rate * case.share, case.mix, case.expire);
    let cast = Cast { sites, relay, rate, mix, expire, faults: &faults, gear };
    let stage = tokio::select! {
        stage = Stage::build(&args.story, &cast) => stage?,
        () = stop.notified() => return Err(stopped()),
    };
    report.of_switch(stage.version());
    let program = |path: &Path| std::fs::read(path).ok();
    if earlier.is_some_and(|it| program(it) == program(&stage.deployment.payswitch)) {
        println!("warning     --from is the program under test, so it is upgraded from itself");
    }
    if case.course == Course::Restore {
        return restore::run(setting, stage, report, stop).await;
    }
    match loaded(setting, &stage, report, stop).await {
        Ok(again) => {
            // The sites run and are settled, so the strict audit applies even if a final query went
            // unanswered.
            let (audit, ended) = stage.ended().await;
            report.last(audit);
            ended.and(again.check())
        }
        Err(failure) => {
            println!("aborted: auditing the work done so far");
            report.last(stage.broken_off(stop).await);
            Err(failure)
        }
    }
}

/// Estimates a drill's workload.
fn work<'a>(setting: &'a Setting<'_>) -> Result<Work<'a>, Failure> {
    let Setting { case, sites, rate, args } = *setting;
    let load = rate * case.share;
    let usual = args.duration + ITS_TIME.as_secs_f64();
    let (seconds, requests) = match &case.course {
        Course::Planned { length, shape, .. } => {
            let arrival = Arrival::parse(shape).map_err(Failure::usage)?;
            (length.as_secs_f64(), arrival.expected(load, *length))
        }
        Course::Steady(length) => {
            let seconds = length.as_secs_f64() + ITS_TIME.as_secs_f64();
            (seconds, seconds * load)
        }
        Course::One(Action::Load(times)) => (usual, usual * load * times),
        _ => (usual, usual * load),
    };
    let (before_s, before) = case.before.work(&case.mix, (load, step(args)));
    Ok(Work {
        requests: requests * f64::from(args.repeat) + before,
        mix: case.mix,
        seconds: seconds * f64::from(args.repeat) + before_s,
        sites: sites + u8::from(case.needs.spare),
        settings: &case.needs.settings,
    })
}

/// Length of a step of a search for the maximum.
fn step(args: &DrillArgs) -> Duration {
    if args.quick { QUICK_STEP } else { STEP }
}

/// Runs the preparation, the repetitions and the final queries, whose counts it returns.
async fn loaded(
    setting: &Setting<'_>,
    stage: &Stage,
    report: &mut Report,
    stop: &Stop,
) -> Result<Again, Failure> {
    let Setting { case, rate, args, .. } = *setting;
    let first = rate * case.share * HALF;
    report.with(case.before.prepare(stage, (first, step(args)), stop).await?);
    if let Some(sweep) = &report.prepared.sweep {
        sweep.check(args.waive_timing)?;
        stage.settle(stop).await?;
        return stage.ask_again(stop).await;
    }
    let mut case = case.clone();
    if let Some(goal) = &mut case.targets.losses {
        providers::warm_up(stage, stop).await?;
        *goal = goal.at_level(stage.deployment.levels().await.into_iter().max());
        report.set_loss_goal(*goal);
    }
    if matches!(case.course, Course::Steady(_)) {
        providers::await_balance(stage).await?;
    }
    repeat(stage, &case, args, report, stop).await?;
    stage.ask_again(stop).await
}

fn stopped() -> Failure {
    Failure::new(Exit::Invalid, "stopped before the end")
}

async fn repeat(
    stage: &Stage,
    case: &Case,
    args: &DrillArgs,
    report: &mut Report,
    stop: &Stop,
) -> Result<(), Failure> {
    let duration = Duration::from_secs_f64(args.duration);
    let mut audited = 0;
    for number in 1..=args.repeat {
        let script = Script::new(stage, args.story.seed, (number - 1).into(), duration);
        let load = (report.load_rate(), Progress::Terminal);
        let played = play(stage, case, script, load, stop).await?;
        let due = played.unsettled > 0 || audit_is_due(number, audited, args.repeat);
        // Unsettled sites can begin a refund between the audit's reading of their logs and of the
        // ledgers. The final audit applies the same rules after they have stopped.
        let due = args.audit_each || due && !stage.leaves_open;
        let audit = if due { Some(stage.audit()?) } else { None };
        if due {
            audited = number;
        }
        report.add(number, played.repetition, audit);
        if report.has_violations() {
            // More load would only hide it.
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
fn audit_is_due(number: u32, audited: u32, of: u32) -> bool {
    number == of || number >= audited.saturating_mul(AUDIT_FACTOR)
}

/// A load and the result of the script that ran under it.
struct Driven {
    outcome: Outcome,
    phase: Phase,
    /// The script's record and its end time.
    told: Result<(script::ScriptRecord, Instant), Failure>,
}

/// A script that was played under load.
struct Played {
    outcome: Outcome,
    phase: Phase,
    repetition: Repetition,
    unsettled: usize,
}

/// Plays a script under load, and waits until every payment has ended.
async fn play(
    stage: &Stage,
    case: &Case,
    script: Script<'_>,
    load: (f64, Progress),
    stop: &Stop,
) -> Result<Played, Failure> {
    let Driven { outcome, phase, told } = drive(stage, &case.course, script, load, stop).await?;
    let mut told = told?;
    // After a site fault alone, every payment must end without operators.
    let has_operators = !case.needs.services.is_empty()
        && case.targets.losses.is_none()
        && !case.targets.peak_day
        && !case.targets.bad_days;
    let unsettled = tokio::select! {
        unsettled = stage.settle(stop) => unsettled?,
        never = services::attend(stage), if has_operators => match never {},
    };
    let later = sales::payable_later(stage, &outcome)?;
    told.0.found.sales.add(&sales::of_load(&outcome, &later));
    if let Some(goal) = case.targets.losses {
        told.0.found.losses = Some(Losses::count(&outcome, &later, &told.0.faults, goal));
    }
    if case.targets.wallets {
        told.0.found.wallets = Some(wallet_down::judge(stage, &told.0.faults)?);
    }
    if let Some(phases) = told.0.found.phases.take() {
        told.0.found.goals = tokio::select! {
            goals = two_acquirers::judge(stage, phases) => goals?,
            () = stop.notified() => return Err(stopped()),
        };
    }
    if let Some(planted) = told.0.found.planted.take() {
        told.0.found.freezes = Some(planted.judge(stage).await?);
    }
    Ok(played(stage, (outcome, phase), told, unsettled))
}

/// Plays a script under load. Returns the load's outcome even if the script failed.
async fn drive(
    stage: &Stage,
    course: &Course,
    script: Script<'_>,
    (rate, live): (f64, Progress),
    stop: &Stop,
) -> Result<Driven, Failure> {
    let (halt, over, again) = (Stop::new(), Notify::new(), Cell::new(false));
    let arrival = script.timing().arrival(course)?;
    let phase = match course {
        // Too long to keep a trace of every request.
        Course::Steady(length) => Phase { arrival, rate, live, ..stage.phase(LOAD_MAX + *length) },
        _ => Phase { arrival, rate, traced: true, live, ..stage.phase(LOAD_MAX) },
    };
    let load = async {
        tokio::select! {
            biased;
            driven = stage.session.drive(&phase, &halt) => driven,
            never = pass_on((stop, &over), (&halt, &again)) => match never {},
        }
    };
    let fault = async {
        let told = tokio::select! {
            told = script.play(course) => told,
            () = stop.notified() => Err(stopped()),
        };
        let ended = Instant::now();
        halt.notify_one();
        over.notify_one();
        told.map(|told| (told, ended))
    };
    let (outcome, told) = under(load, fault).await?;
    let told = if again.get() { told.and(Err(stopped())) } else { told };
    let length = match &told {
        Ok((_, ended)) => ended.saturating_duration_since(outcome.start),
        Err(_) => outcome.start.elapsed(),
    };
    Ok(Driven { outcome, phase: Phase { duration: length, ..phase }, told })
}

/// Forwards signals to a load that waits for its last answers, once the script has ended and no
/// longer listens for them.
async fn pass_on(
    (stop, over): (&Stop, &Notify),
    (halt, again): (&Stop, &Cell<bool>),
) -> Infallible {
    over.notified().await;
    loop {
        stop.notified().await;
        again.set(true);
        halt.notify_one();
    }
}

/// The figures of a script that was played to its end.
fn played(
    stage: &Stage,
    (mut outcome, phase): (Outcome, Phase),
    (mut told, ended): (script::ScriptRecord, Instant),
    unsettled: usize,
) -> Played {
    // The script stopped the load, which is no interruption.
    outcome.interrupted = false;
    let shards = stage.deployment.gateway.shards;
    if !phase.traced {
        told.found.sizes = Some(steady::sizes(stage));
    }
    let mut repetition = Repetition::new(&outcome, &told, ended, shards, unsettled);
    if !phase.traced {
        repetition.of_measure(&outcome.measure);
    }
    Played { outcome, phase, repetition, unsettled }
}

/// Runs a load and the script that ends it. Returns the load's outcome and the script's result. If
/// the load fails first, the script is cancelled.
async fn under<T>(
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
        told = &mut script => {
            let (outcome, ended) = load.await?;
            Ok((outcome, ended.and(told)))
        }
    }
}

/// The result of a demo scenario.
pub(crate) struct ScenarioResult {
    /// The load's outcome.
    pub(crate) outcome: Outcome,
    /// The load.
    pub(crate) phase: Phase,
    /// The faults and the shards they affected.
    pub(crate) events: Events,
    /// Payments that have no final answer.
    pub(crate) unsettled: usize,
    /// The failure, if the scenario ended early.
    pub(crate) broke: Option<Failure>,
}

impl ScenarioResult {
    /// The result of a scenario that ended early.
    pub(crate) fn broken(outcome: Outcome, phase: Phase, why: Failure) -> Self {
        Self { outcome, phase, events: Events::default(), unsettled: 0, broke: Some(why) }
    }
}

/// The scenario of `loadgen demo` with several sites: one is killed under load and restarted.
pub(crate) async fn story(
    stage: &Stage,
    seed: u64,
    span: Duration,
    stop: &Stop,
) -> Result<ScenarioResult, Failure> {
    let script = Script::new(stage, seed, 0, span);
    let (load, course) = ((stage.phase(span).rate, Progress::Always), Course::One(Action::Kill));
    let Driven { outcome, phase, told } = drive(stage, &course, script, load, stop).await?;
    let settled = match told {
        Ok(told) => stage.settle(stop).await.map(|unsettled| (told, unsettled)),
        Err(failure) => Err(failure),
    };
    let (told, unsettled) = match settled {
        Ok(settled) => settled,
        Err(failure) => return Ok(ScenarioResult::broken(outcome, phase, failure)),
    };
    let played = played(stage, (outcome, phase), told, unsettled);
    println!("   {}", played.repetition);
    let events = played.repetition.events();
    let Played { outcome, phase, unsettled, .. } = played;
    Ok(ScenarioResult { outcome, phase, events, unsettled, broke: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadgen_load::measure::Measure;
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
        let exit = |verdict, ended| weighed(verdict, ended).err().map(|failure| failure.exit);
        assert_eq!(exit(failed(Exit::Audit), failed(Exit::Invalid)), Some(Exit::Audit));
        assert_eq!(exit(failed(Exit::Missed), failed(Exit::Environment)), Some(Exit::Environment));
        assert_eq!(exit(failed(Exit::Missed), Ok(())), Some(Exit::Missed));
        assert_eq!(exit(Ok(()), failed(Exit::Invalid)), Some(Exit::Invalid));
        assert_eq!(exit(Ok(()), Ok(())), None);
    }

    #[tokio::test]
    async fn a_load_that_waits_for_its_last_answers_is_told_again() {
        let (stop, over) = (Stop::new(), Notify::new());
        let (halt, again) = (Stop::new(), Cell::new(false));
        let load = async {
            tokio::select! {
                biased;
                () = halt.notified() => {}
                never = pass_on((&stop, &over), (&halt, &again)) => match never {},
            }
        };
        let signals = async {
            stop.notify_one();
            tokio::task::yield_now().await;
            assert!(!again.get(), "the script hears it");
            over.notify_one();
        };
        tokio::join!(load, signals);
        assert!(again.get());
    }

    #[tokio::test]
    async fn what_was_driven_is_told_however_the_script_ended() {
        let outcome = || Outcome { interrupted: true, ..outcome_of(Measure::new(0, 0)) };
        let halt = Notify::new();
        let load = async {
            halt.notified().await;
            Ok((outcome(), Ok(())))
        };
        let script = async {
            halt.notify_one();
            Err::<(), _>(stopped())
        };
        let (driven, told) = under(load, script).await.ok().unwrap();
        assert!(driven.interrupted);
        assert_eq!(told, Err(stopped()));
        // The acknowledgement log's disk is full, so `under` does not wait for the script.
        let full = || Failure::environment("full");
        let load = async { Ok((outcome(), Err(full()))) };
        let (_, told) =
            under(load, std::future::pending::<Result<(), Failure>>()).await.ok().unwrap();
        assert_eq!(told, Err(full()));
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
