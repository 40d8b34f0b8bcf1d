//! `loadgen sustain --wallets`: the ordinary traffic of a peak day, at one rate.

use super::{SustainArgs, WAIT_TIMEOUT, keep_mib};
use crate::drill::worst_failure;
use crate::peak::{self, ABANDONED, Day, LATENCY, Traffic};
use crate::stage::{Extras, MIX, Stage, StageConfig};
use loadgen_common::{Exit, Failure, Watch};
use loadgen_load::backlog::{Load, Monitor, Scope, Sustained};
use loadgen_load::measure::sales::Sales;
use loadgen_load::report::{self, Conclusion};
use serde_json::json;
use std::time::{Duration, Instant};

pub(super) async fn run(args: &SustainArgs) -> Result<(), Failure> {
    let extras = Extras {
        providers: &peak::wallets(),
        configure: Some(peak::configure),
        port_base: args.port_base,
        cores: args.cores,
        no_events: true,
        one_account: true,
        leaves_open: true,
        ..Extras::default()
    };
    let (sites, rate) = (args.sites, args.rate.into());
    let config =
        StageConfig { sites, relay: false, rate, mix: MIX, expire: None, faults: &[], extras };
    let stage = Stage::build(&args.scenario, &config).await?;
    let (day, sustained) = Watch::new().unless_interrupted("the load", sell(args, &stage)).await?;
    println!("{day}");
    sustained.print();
    let kept = args.scenario.dir.as_ref().map(|dir| dir.join("result.json"));
    let (audit, ended) = stage.finish().await;
    let audit = audit?;
    audit.print();
    let verdict = audit.verdict().and(check_complete(&day)).and(sustained.require());
    let sales = sales(&day);
    let conclusion = Conclusion::new(&worst_failure(verdict.clone(), ended.clone()), &sales, []);
    conclusion.print();
    let result = json!({
        "rate": rate, "wallets": day, "sustained": sustained, "audit": audit,
        "sales": sales, "conclusion": conclusion,
    });
    let path = args.json.clone().or(kept);
    let written = path.map_or(Ok(()), |path| report::write_json(&result, &path));
    worst_failure(verdict, ended.and(written))
}

/// The sales after the warm-up.
fn sales(day: &Day) -> Sales {
    let counts = day.phases[1].bystanders;
    Sales {
        offered: counts.offered,
        completed: counts.completed,
        awaiting_payer: counts.abandoned,
        rejected: counts.rejected,
        failed: counts.failed,
        ..Sales::default()
    }
}

async fn sell(args: &SustainArgs, stage: &Stage) -> Result<(Day, Sustained), Failure> {
    let latency = args.latency.as_deref().unwrap_or(LATENCY);
    for wallet in peak::WALLETS {
        peak::set_wallet(stage, wallet, (latency, ABANDONED), None).await?;
    }
    stage.deployment.wait_balanced(WAIT_TIMEOUT).await?;
    let traffic = Traffic::open(stage, peak::ORDER_EXPIRY).await?;
    let [warmup, all] = [args.warmup, args.duration].map(|it| Duration::from_secs(it.into()));
    let merchants = traffic.bystanders()?;
    let monitor = Monitor::start(&stage.deployment.gateway.sites, all)?;
    for (phase, length) in [("warm-up", warmup), ("ordinary", all - warmup)] {
        traffic.begin_phase(phase, None);
        merchants.sell(args.rate.into(), length).await;
    }
    let rounds = monitor.finish(Instant::now());
    let day = traffic.finish(None, None).await?;
    let sales = day.phases[1].bystanders;
    let keep_mib = keep_mib(&stage.deployment)?.and_then(|mib| mib.try_into().ok());
    let load = Load {
        duration_s: all.as_secs_f64(),
        ok: sales.completed + sales.abandoned,
        failed: sales.rejected + sales.failed,
        is_valid: day.is_valid(),
        scope: Scope { keep_mib, events: true },
    };
    Ok((day, Sustained::evaluate(rounds, load)))
}

fn check_complete(day: &Day) -> Result<(), Failure> {
    let refunds: u64 = day.phases.iter().map(|it| it.refunds - it.refunds_succeeded).sum();
    match (day.missing_events, refunds) {
        (0, 0) => Ok(()),
        (events, refunds) => {
            let text =
                format_args!("{events} events are missing; {refunds} refunds did not succeed");
            Err(Failure::new(Exit::Missed, text))
        }
    }
}
