//! The drill `restore`: all sites are destroyed under load, and rebuilt from the *shipped*
//! (uploaded) backup, which lacks the last seconds.
//!
//! The new cluster is on *hold*, and moves no money, until operators *resume* it. They later
//! *import* the providers' lists of the lost transactions. `shops` keep sending requests over HTTP,
//! and `operators` follow the manual's restore guide. The usual audit needs a complete log, so it
//! covers only the old cluster. `checks` compares every outcome that either cluster has reported
//! with the providers' `ledgers`.

mod checks;
mod collection_code;
mod gateway;
mod ledgers;
mod operators;
mod shops;

use crate::drill::action::{Needs, Sequence};
use crate::drill::catalogue::{self, Drill};
use crate::drill::figures::Report;
use crate::drill::script::{ScenarioData, Script, ScriptRecord};
use crate::drill::targets::Targets;
use crate::drill::{DrillRun, ScriptedLoad, drive, stopped, summarize};
use crate::stage::Stage;
pub(in crate::drill) use checks::RestoreReport;
use ledgers::Ledgers;
use loadgen_cluster::{Deployment, MANUAL_PAYERS, ProviderSetup};
use loadgen_common::{Exit, Failure, Stop};
use loadgen_load::measure::live::Progress;
use loadgen_load::plan::Mix;
use loadgen_simulators::{acquirer, alipay, unionpay, wechatpay};
pub(super) use operators::reconcile_day;
pub(in crate::drill) use shops::MERCHANTS;
use shops::Shops;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::time::sleep;

/// The gateway's load, which stays on the native channel: the simulated provider on QUIC.
const MIX: Mix = Mix { wallet: 80, ..Mix::of(0, 5, 15) };
/// The simulated wallets' options. Slow payers and refunds are open at any time, and declined
/// orders stay unpaid.
const WALLET: [&str; 7] = [
    MANUAL_PAYERS,
    "--latency=exp:20ms",
    "--payers=30%:uniform:500ms..3s",
    "--slow-refunds=20%:uniform:1s..3s",
    "--decline=10%",
    "--time-lapse=600",
    "--bill-early",
];
const UNIONPAY: [&str; 3] = ["--latency=exp:20ms", "--time-lapse=600", "--bill-early"];
/// The fewest backups to take. Pruning keeps three.
const BACKUPS_MIN: u32 = 4;
const BACKUP_TRIES: u32 = 4;
const PAUSE: Duration = Duration::from_secs(1);
/// Time from the last full backup until shipping stops. Only the continuous backup covers it.
const TAILS_ONLY: Duration = Duration::from_secs(3);
/// Shipping stops this long before the disaster, so that every kind of sale is lost.
const UNSHIPPED: Duration = Duration::from_secs(5);
/// The goal for the age of the shipped copy.
pub(crate) const LAG_MAX_S: f64 = 5.0;
/// The time from the resume to the import. Without `--quick`, it outlasts the time for which a lost
/// request could still reach a wallet (`max_msg_life_ms`).
const WINDOW: Duration = Duration::from_secs(70);
const QUICK_WINDOW: Duration = Duration::from_secs(8);
const OUTCOMES_TIMEOUT: Duration = Duration::from_secs(200);

/// When shipping was cut and the sites were killed, Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Disaster {
    cut_ms: u64,
    killed_ms: u64,
}

pub(super) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

fn seconds(from_ms: u64, to_ms: u64) -> f64 {
    to_ms.saturating_sub(from_ms) as f64 / 1e3
}

/// Waits while a bill's day could end during the drill. An account without trade on one of the two
/// days would have no bill for it.
pub(crate) async fn avoid_change_of_day(providers: &[ProviderSetup]) {
    const DAY_MS: u64 = 86_400_000;
    const BEIJING_MS: u64 = 8 * 3_600_000;
    const DRILL_MS: u64 = 600_000;
    for cut_off_ms in providers.iter().map(|it| it.kind.cut_off_ms) {
        let left_ms = DAY_MS - (now_ms() + BEIJING_MS + cut_off_ms) % DAY_MS;
        if left_ms < DRILL_MS {
            println!("   waiting {} s for the providers' next day", left_ms / 1_000);
            sleep(Duration::from_millis(left_ms)).await;
        }
    }
}

pub(crate) fn drill() -> Drill {
    let about = [
        "restore",
        "all sites lose their disks and are restored from the shipped backup, while shops keep \
         retrying, closing and refunding",
        "seconds lost, time to resume, and whether each outcome agrees with the providers",
    ];
    let targets = Targets { restores: true, ..Targets::default() };
    Drill { share: 0.05, mix: MIX, ..catalogue::drill(about, Sequence::Restore, targets) }
}

pub(crate) fn needs() -> Needs {
    let provider = |kind, faults: &[&str]| ProviderSetup {
        kind,
        faults: faults.iter().map(ToString::to_string).collect(),
    };
    let settings = [
        // Early checkpoints put rows of the history into the backup, beside blocks of the log.
        ("[log]", "[log]\nsegment_mib = 8\ncheckpoint_mib = 1"),
        // No failover is timed here, and with a short lease a busy machine loses leaders.
        ("[replication]", "[replication]\nround_trip_ms = 100"),
    ];
    Needs {
        providers: vec![
            provider(&wechatpay::KIND, &WALLET),
            provider(&alipay::KIND, &WALLET),
            provider(&unionpay::KIND, &UNIONPAY),
            provider(&acquirer::KIND, &super::cards::SLOW),
        ],
        settings: settings.map(|(from, to)| (from.to_owned(), to.to_owned())).into(),
        ..Needs::default()
    }
}

impl Script<'_> {
    /// Takes one backup after a pause. Like the backup timer, it retries after a temporary failure.
    async fn back_up(&self) -> Result<(), Failure> {
        let mut tries = 1;
        loop {
            sleep(PAUSE).await;
            match self.stage.deployment.back_up().await {
                Err(failure) if failure.exit == Exit::Environment && tries < BACKUP_TRIES => {
                    println!("   {}", failure.message);
                    tries += 1;
                }
                result => return result,
            }
        }
    }

    /// Ships backups for at least `length`, cuts the shipping, and kills all sites.
    pub(crate) async fn back_up_and_kill(&self, length: Duration) -> Result<ScriptRecord, Failure> {
        let deployment = &self.stage.deployment;
        self.stable_leaders().await?;
        let code_url = collection_code::create(deployment).await?;
        let mut fault = self.begin(0, "backups of site 1").await;
        self.back_up().await?;
        let (follower, mut taken) = (deployment.follow().await?, 1);
        while taken < BACKUPS_MIN || fault.at.elapsed() + TAILS_ONLY < length {
            self.back_up().await?;
            taken += 1;
        }
        deployment.prune().await?;
        sleep(TAILS_ONLY).await;
        follower.kill().await;
        let cut_ms = now_ms();
        self.end(&mut fault, "backup shipping is interrupted");
        let ((), lost_offers) =
            tokio::join!(sleep(UNSHIPPED), collection_code::scan(deployment, &code_url));
        let lost_offers = lost_offers?;
        deployment.sites().try_for_each(|site| self.stage.freeze(site, true))?;
        let disaster = Some(Disaster { cut_ms, killed_ms: now_ms() });
        for site in deployment.sites() {
            self.stage.kill(site).await?;
        }
        println!("   {taken} backups were shipped, and all sites are killed");
        let found = ScenarioData { disaster, lost_offers, ..ScenarioData::default() };
        Ok(ScriptRecord { faults: vec![fault], leaders: Vec::new(), found })
    }
}

/// Runs the drill on a running deployment.
pub(crate) async fn run(
    job: &DrillRun<'_>,
    stage: Stage,
    report: &mut Report,
    stop: &Stop,
) -> Result<(), Failure> {
    let args = job.args;
    let _remote = stage.deployment.prepare_shipping().await?;
    let server = stage.deployment.start_api_server().await?;
    let shops = Shops::open(&stage).await?;
    let script = Script::new(&stage, args.scenario.seed, 0, Duration::from_secs_f64(args.duration));
    let load = (report.load_rate(), Progress::Terminal);
    let ScriptedLoad { outcome, phase, record } =
        drive(&stage, &Sequence::Restore, script, load, stop).await?;
    server.kill().await;
    let mut record = match record {
        Ok(record) => record,
        Err(failure) => {
            report.record_final_audit(stage.audit_aborted(stop).await);
            return Err(failure);
        }
    };
    let audit = stage.audit_killed()?;
    let disaster = record.0.found.disaster.expect("the script kills the sites");
    let offers = std::mem::take(&mut record.0.found.lost_offers);
    let window = if args.quick { QUICK_WINDOW } else { WINDOW };
    let mut restored = RestoreReport::default();
    let not_final = tokio::select! {
        not_final = recover(&stage, &shops, &offers, disaster, window, &mut restored) => not_final,
        () = stop.notified() => Err(stopped()),
    };
    record.0.found.sales.add(outcome.measure.sales());
    record.0.found.restored = Some(restored);
    let finished = summarize(&stage, outcome, phase, record, *not_final.as_ref().unwrap_or(&0));
    report.add(1, finished.repetition, Some(audit));
    match restored.checks().iter().find(|(_, check)| check.failed > 0) {
        Some((what, _)) => {
            Err(Failure::new(Exit::Audit, format_args!("after the restore: {what}")))
        }
        None => not_final.map(drop),
    }
}

/// Restores the cluster and checks the outcomes. Returns how many sales still lack one.
async fn recover(
    stage: &Stage,
    shops: &Shops,
    lost_offers: &[String],
    Disaster { cut_ms, killed_ms }: Disaster,
    window: Duration,
    restored: &mut RestoreReport,
) -> Result<usize, Failure> {
    let before = Ledgers::read(stage)?;
    let began_ms = now_ms();
    shops.follow_up();
    let (new, end_ms) = stage.deployment.wipe_and_restore()?;
    let (lag_s, lost_s) = (seconds(end_ms, cut_ms), seconds(end_ms, killed_ms));
    (restored.lag_s, restored.lost_s) = (Some(lag_s), Some(lost_s));
    println!("   {lost_s:.1} s of data lost, including {lag_s:.1} s of backup lag");
    let _sites = new.start_restored().await?;
    let _server = stage.deployment.start_api_server().await?;
    // Every shop retries while the restored cluster is on hold.
    sleep(2 * PAUSE).await;
    let held = Ledgers::read(stage)?;
    shops.sales().iter().for_each(|sale| restored.check_held(sale, held.of(sale)));

    new.retry_admin(&["restore", "resume"]).await?;
    let resumed = Instant::now();
    let code_charges = collection_code::pay(stage, lost_offers).await?;
    sleep(window).await;
    // New payments share the providers with all retries.
    while shops.resumed_ms().is_none() && resumed.elapsed() < WINDOW {
        sleep(PAUSE).await;
    }
    gateway::check(stage, &new, end_ms, restored).await?;
    restored.resumed_s = shops.resumed_ms().map(|resumed_ms| seconds(began_ms, resumed_ms));
    let (billed, sales) = (Ledgers::read(stage)?, shops.sales());
    let findings = operators::finish(stage, &new, &sales, end_ms).await?;
    for sale in sales.iter().filter(|sale| sale.is_billed()) {
        restored.check_findings(sale, billed.of(sale), &findings, end_ms, cut_ms);
    }
    shops.follow_up_late();
    let ledgers = await_outcomes(stage, &new, shops).await?;
    collection_code::check(stage, &new, &code_charges, restored).await?;
    let sales = shops.sales();
    for sale in &sales {
        restored.check_sale(sale, ledgers.of(sale), end_ms);
        restored.check_kept(sale, before.of(sale), ledgers.of(sale));
    }
    let waiting =
        Vec::from_iter(sales.iter().filter(|sale| checks::is_waiting(sale, ledgers.of(sale))));
    for sale in waiting.iter().take(5) {
        println!("   a sale has no outcome: {sale:?}, {:?}", ledgers.of(sale));
    }
    Ok(waiting.len())
}

/// Lets operators decide MANUAL payments and refunds, until the shops know every outcome.
async fn await_outcomes(
    stage: &Stage,
    new: &Deployment,
    shops: &Shops,
) -> Result<Ledgers, Failure> {
    let (started, mut decided, mut quiet) = (Instant::now(), 0, 0);
    loop {
        decided += operators::decide(stage, new, &shops.sales()).await?;
        sleep(PAUSE).await;
        let ledgers = Ledgers::read(stage)?;
        let waits = shops.sales().iter().any(|sale| checks::is_waiting(sale, ledgers.of(sale)));
        quiet = if waits { 0 } else { quiet + 1 };
        // Three pauses last as long as the slowest payer or refund.
        if quiet == 3 || started.elapsed() > OUTCOMES_TIMEOUT {
            println!("   operators have decided {decided} payments and refunds");
            return Ok(ledgers);
        }
    }
}
