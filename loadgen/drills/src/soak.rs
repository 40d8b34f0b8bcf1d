//! `loadgen demo` and `loadgen soak`: put real processes under load, kill a site with SIGKILL in
//! the middle, and audit at the end.
//!
//! Both run the same round: load, a kill under it, a restart, a wait until all payments are final
//! (the *drain*), and the audit. The demo is one narrated round; the soak repeats it with kills at
//! random times.

use crate::drill::{self, ScenarioResult};
use crate::space::{self, Workload};
use crate::stage::{Extras, MERCHANTS, MIX, Requery, ScenarioArgs, Stage, StageConfig};
use clap::Args;
use loadgen_audit::Audit;
use loadgen_common::config::SITES_MAX;
use loadgen_common::rng::Stream;
use loadgen_common::units::{SECONDS, whole};
use loadgen_common::{Exit, Failure, Stop, Watch, exit, interrupt};
use loadgen_load::drive::{Outcome, Phase};
use loadgen_load::measure::live::Progress;
use loadgen_load::measure::sales::Sales;
use loadgen_load::report::{self, FaultHistory, FaultMark, Origin, Report};
use loadgen_load::run::FOLLOW_S;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The site that the soak and the single-site demo kill.
const VICTIM: u8 = 1;
/// The demo's requests per second, low enough for a debug build on a busy machine.
const DEMO_RATE: f64 = if cfg!(debug_assertions) { 400.0 } else { 4_000.0 };
/// The percentage of the demo's sales that must complete, despite its declines and its kill.
const COMPLETED_MIN: u64 = 80;
/// The duration of the load in one round of the soak.
const ROUND: Duration = Duration::from_secs(4);
/// The message for a scenario that ends early.
const ABORTED: &str = "aborted: auditing the work done so far";

/// Arguments of `loadgen demo`.
#[derive(Args, Clone, Debug)]
pub struct DemoArgs {
    #[command(flatten)]
    scenario: ScenarioArgs,
    /// Requests per second.
    #[arg(long, default_value_t = DEMO_RATE)]
    rate: f64,
    /// Number of sites.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=i64::from(SITES_MAX)))]
    sites: u8,
    /// Seconds of load, 4 to 30.
    #[arg(long, default_value_t = 12, value_parser = whole::<u64>(SECONDS, 4..=30))]
    seconds: u64,
    /// Write the HTML report here. Default: a file in the temporary folder.
    #[arg(long)]
    report: Option<PathBuf>,
    /// Write the result to this JSON file.
    #[arg(long)]
    json: Option<PathBuf>,
}

/// Arguments of `loadgen soak`.
#[derive(Args, Clone, Debug)]
pub struct SoakArgs {
    #[command(flatten)]
    scenario: ScenarioArgs,
    /// Requests per second.
    #[arg(long, default_value_t = 4_000.0)]
    rate: f64,
    /// Number of sites.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=i64::from(SITES_MAX)))]
    sites: u8,
    /// How many times to kill a site.
    #[arg(long, default_value_t = 5)]
    kills: u32,
}

/// When a kill happened, and how long the restart took.
#[derive(Clone, Copy, Debug)]
struct Kill {
    at: Duration,
    downtime: Duration,
}

/// Runs the demo.
pub async fn demo(args: &DemoArgs, stop: &Stop) -> Result<(), Failure> {
    for path in [&args.json, &args.report].into_iter().flatten() {
        exit::check_writable(path)?;
    }
    let faults = ["--drop-reply=1%", "--late=1%:300", "--duplicate=0.5%", "--decline=2%"];
    let config = StageConfig {
        sites: args.sites,
        relay: false,
        rate: args.rate,
        mix: MIX,
        expire: None,
        faults: &faults,
        extras: Extras::default(),
    };
    let span = Duration::from_secs(args.seconds);
    config.check()?;
    space::check(args.scenario.dir.as_deref(), workload(&config, span).bytes())?;
    let sites = match args.sites {
        1 => "One site".to_owned(),
        sites => format!("{sites} sites, each leading its share of the merchants"),
    };
    println!("1. {sites}, one simulated provider in its own process, {MERCHANTS} merchants.");
    println!("   Injected provider faults: {}.", faults.join(" ").replace("--", ""));
    let stage = Stage::build(&args.scenario, &config).await?;
    stage.session.set_follow(Duration::from_secs_f64(FOLLOW_S));
    println!(
        "2. {} requests/s for {} s, with 2 % retries and 1 % conflicting retries; kill -9 of {} \
         in the middle.",
        args.rate,
        args.seconds,
        if args.sites == 1 { "the switch" } else { "one site (then restarted)" },
    );
    let origin = Origin::now().with_version(stage.version());
    let result = match args.sites {
        1 => kill_and_restart(&stage, span, stop).await,
        _ => drill::run_demo(&stage, args.scenario.seed, span, stop).await,
    };
    match result {
        Ok(result) => finish_demo(args, stage, result, origin, stop).await,
        Err(failure) => Err(audit_aborted(stage, failure, stop).await),
    }
}

/// Ends the demo, even after a failure: audit, summary, JSON result and page.
async fn finish_demo(
    args: &DemoArgs,
    stage: Stage,
    result: ScenarioResult,
    origin: Origin,
    stop: &Stop,
) -> Result<(), Failure> {
    let ScenarioResult { outcome, phase, events, not_final: left, failure: mut broke } = result;
    if broke.is_none() {
        println!("3. Drain: queried every open payment until it was final.");
        if left > 0 {
            println!("   {left} payments are still not final");
        }
        println!(
            "4. Audit: compared the gateway's acknowledgements, the provider's ledger and every \
             log."
        );
        broke = stage.requery_all(stop).await.and_then(Requery::check).err();
    }
    let report = Report::new(stage.plan.params(), &phase, &outcome, &[]);
    let mut report = report.with_details(&outcome, origin, events);
    let audit = match broke {
        None => stage.end().await,
        Some(_) => {
            println!("{ABORTED}");
            stage.audit_aborted(stop).await
        }
    };
    match &audit {
        Ok(audit) => report.set_audit(audit),
        Err(failure) => println!("not audited: {}", failure.message),
    }
    report.print();
    if let Ok(audit) = &audit {
        audit.print();
    }
    let verdict = audit.and_then(|audit| verdict(&outcome, left, &audit));
    let verdict = verdict.and_then(|()| check_completed(outcome.measure.sales()));
    let ended = broke.map_or(Ok(()), Err);
    report.conclusion =
        Some(report.conclude(&drill::worst_failure(verdict.clone(), ended.clone())));
    // A failure to write one file does not stop the other.
    let json = args.json.as_ref().map_or(Ok(()), |path| report::write_json(&report, path));
    let page =
        report::write_page(&report, &args.report.clone().unwrap_or_else(default_report_path));
    report.print_conclusion();
    drill::worst_failure(verdict, ended.and(json).and(page))?;
    println!("clean: nothing acknowledged was lost, nothing was charged twice, the books agree.");
    Ok(())
}

/// Fails unless most sales completed. The audit is also clean if the sites reject every sale.
fn check_completed(&Sales { offered, completed, .. }: &Sales) -> Result<(), Failure> {
    if completed * 100 >= offered * COMPLETED_MIN {
        return Ok(());
    }
    let text = format!(
        "only {completed} of {offered} sales completed, but {COMPLETED_MIN} % must; stop other \
         programs, or lower --rate"
    );
    Err(Failure::new(Exit::Missed, text))
}

/// Audits a scenario that ended early, and returns the failure to report.
async fn audit_aborted(stage: Stage, failure: Failure, stop: &Stop) -> Failure {
    println!("{ABORTED}");
    let audit = stage.audit_aborted(stop).await;
    match &audit {
        Ok(audit) => audit.print(),
        Err(failure) => println!("not audited: {}", failure.message),
    }
    let verdict = audit.and_then(|audit| audit.verdict());
    drill::worst_failure(verdict, Err(failure.clone())).err().unwrap_or(failure)
}

/// Describes a load of this length, for the estimate of disk space.
fn workload<'a>(config: &StageConfig<'a>, length: Duration) -> Workload<'a> {
    let (seconds, settings) = (length.as_secs_f64(), config.extras.settings);
    let requests = config.rate * seconds;
    Workload { requests, mix: config.mix, seconds, sites: config.sites, settings }
}

fn default_report_path() -> PathBuf {
    std::env::temp_dir().join(format!("payswitch-demo-{}.html", std::process::id()))
}

/// The single-site scenario: the site is killed and restarted under load.
async fn kill_and_restart(
    stage: &Stage,
    span: Duration,
    stop: &Stop,
) -> Result<ScenarioResult, Failure> {
    let live = Progress::Always;
    let (outcome, kill) = round(stage, span, span.mul_f64(0.4), live, stop).await?;
    let kill = match kill {
        Ok(kill) => kill,
        Err(failure) => return Ok(ScenarioResult::aborted(outcome, stage.phase(span), failure)),
    };
    println!(
        "   killed at {:.2} s, ready again {} ms later with every acknowledged payment.",
        kill.at.as_secs_f64(),
        kill.downtime.as_millis()
    );
    let left = match stage.await_final(stop).await {
        Ok(left) => left,
        Err(failure) => return Ok(ScenarioResult::aborted(outcome, stage.phase(span), failure)),
    };
    let mark = FaultMark {
        at_ms: kill.at.as_millis() as u64,
        until_ms: Some((kill.at + kill.downtime).as_millis() as u64),
        site: VICTIM,
        text: "kill -9 of the switch".to_owned(),
    };
    let events = FaultHistory { marks: vec![mark], ..FaultHistory::default() };
    let phase = stage.phase(span);
    Ok(ScenarioResult { outcome, phase, events, not_final: left, failure: None })
}

/// Runs the soak.
pub async fn soak(args: &SoakArgs, stop: &Stop) -> Result<(), Failure> {
    if !(1..=10_000).contains(&args.kills) {
        return Err(Failure::usage("--kills: expected 1 to 10000"));
    }
    let faults = ["--drop-reply=1%", "--late=1%:300", "--duplicate=0.5%"];
    let config = StageConfig {
        sites: args.sites,
        relay: false,
        rate: args.rate,
        mix: MIX,
        expire: None,
        faults: &faults,
        extras: Extras::default(),
    };
    config.check()?;
    space::check(args.scenario.dir.as_deref(), workload(&config, ROUND * args.kills).bytes())?;
    let stage = Stage::build(&args.scenario, &config).await?;
    let kill_times = Stream::new(args.scenario.seed, 200);
    let mut slowest = Duration::ZERO;
    for index in 1..=args.kills {
        let at = Duration::from_millis(300 + kill_times.below(index.into(), 2_500));
        let (outcome, kill, left) = match soak_round(&stage, at, stop).await {
            Ok(killed) => killed,
            Err(failure) => return Err(audit_aborted(stage, failure, stop).await),
        };
        slowest = slowest.max(kill.downtime);
        let audit = stage.audit()?;
        println!(
            "kill {index:>4}/{}  at {:>5} ms  back after {:>4} ms  ok {:>6}  rejected {:>4}  \
             unanswered {:>4}  payments {:>8}  violations {}",
            args.kills,
            kill.at.as_millis(),
            kill.downtime.as_millis(),
            outcome.measure.ok,
            outcome.measure.rejected,
            outcome.measure.timed_out,
            audit.checked.payments,
            audit.violation_count
        );
        if audit.violation_count > 0 {
            audit.print();
        }
        verdict(&outcome, left, &audit)?;
    }
    if let Err(failure) = stage.requery_all(stop).await.and_then(Requery::check) {
        return Err(audit_aborted(stage, failure, stop).await);
    }
    let audit = stage.end().await?;
    audit.print();
    audit.verdict()?;
    println!(
        "clean: {} kills, slowest restart {} ms, nothing acknowledged was lost or charged twice.",
        args.kills,
        slowest.as_millis()
    );
    Ok(())
}

/// Runs a round of the soak and waits for its payments. Also returns how many are still open.
async fn soak_round(
    stage: &Stage,
    at: Duration,
    stop: &Stop,
) -> Result<(Outcome, Kill, usize), Failure> {
    let (outcome, kill) = round(stage, ROUND, at, Progress::Terminal, stop).await?;
    let kill = kill?;
    Ok((outcome, kill, stage.await_final(stop).await?))
}

/// Checks the audit first, and then that the load completed and all payments are final.
fn verdict(outcome: &Outcome, left: usize, audit: &Audit) -> Result<(), Failure> {
    audit.verdict()?;
    if outcome.interrupted {
        return Err(Failure::new(Exit::Invalid, "stopped before the end"));
    }
    if outcome.measure.ok == 0 {
        return Err(Failure::new(Exit::Invalid, "no data: no request succeeded"));
    }
    if left > 0 {
        let text = format_args!("{left} payments are not final");
        return Err(Failure::new(Exit::Missed, text));
    }
    Ok(())
}

/// Runs load for `span`, with a kill after `at` and a restart. Returns the load's outcome even if
/// the kill or restart failed.
async fn round(
    stage: &Stage,
    span: Duration,
    at: Duration,
    live: Progress,
    stop: &Stop,
) -> Result<(Outcome, Result<Kill, Failure>), Failure> {
    let phase = Phase { live, ..stage.phase(span) };
    let watch = Watch::new();
    let load = stage.session.drive(&phase, stop);
    let fault = async {
        tokio::select! {
            () = tokio::time::sleep(at) => {}
            // The load consumes the signal.
            () = watch.interrupted() => return Err(interrupt::stopped("the load")),
        }
        let killed = Instant::now();
        stage.kill(VICTIM).await?;
        stage.start(VICTIM).await?;
        Ok(Kill { at, downtime: killed.elapsed() })
    };
    let (driven, kill) = tokio::join!(load, fault);
    let (outcome, ended) = driven?;
    Ok((outcome, ended.and(kill)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_demo_fails_unless_most_sales_complete() {
        let exit = |completed| {
            let sales = Sales { offered: 100, completed, ..Sales::default() };
            check_completed(&sales).err().map(|it| it.exit)
        };
        assert_eq!([50, 79, 80].map(exit), [Some(Exit::Missed), Some(Exit::Missed), None]);
    }
}
