//! `loadgen live-drill`: sends payments of test merchants at a deployed cluster that operators
//! disrupt.
//!
//! The simulated provider runs in this process. `guard` ensures that no load reaches a real
//! provider, `caller` sends it, and `figures` and `verdict` evaluate it. Nothing here can change
//! the cluster.

mod caller;
mod figures;
mod guard;
mod profile;
mod routes;
mod verdict;

use caller::Caller;
use clap::{Args, value_parser};
use guard::Guard;
use loadgen_audit::live::{Comparison, compare};
use loadgen_common::config::ChannelFile;
use loadgen_common::units::{self, SECONDS, whole};
use loadgen_common::{Failure, Stop, exit, interrupt};
use loadgen_load::acks::AckWriter;
use loadgen_load::drive::{Outcome, Phase};
use loadgen_load::http::HttpArgs;
use loadgen_load::measure::live::Progress;
use loadgen_load::measure::trace::{End, TraceEntry};
use loadgen_load::plan::schedule::{Arrival, Schedule};
use loadgen_load::plan::{Mix, Op, Params, Plan, REACH};
use loadgen_load::report::{self, FaultHistory, Origin, Report};
use loadgen_simulators::native::confined::Simulator;
use protocol::channel::order_digest;
use protocol::code::{Code, Method};
use protocol::id::MchId;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::time::{sleep, timeout};
use verdict::{Findings, list};

/// The most payments in a drill. The audit needs about 300 bytes of memory for each.
const PAYMENTS_MAX: u64 = 2_000_000;
/// The audit counts its progress at least this often.
const ROUND_MAX: Duration = Duration::from_secs(30);

/// Arguments of `loadgen live-drill`.
#[derive(Args, Clone, Debug)]
pub struct LiveArgs {
    /// The test merchants, separated by commas. Each covers one shard.
    #[arg(long, required = true, value_delimiter = ',', value_parser = merchant)]
    merchants: Vec<MchId>,
    /// A viewer's profile, admin.toml. It must list every site.
    #[arg(long, value_name = "FILE")]
    profile: PathBuf,
    /// The configuration of the simulated provider, which runs in this process.
    #[arg(long, value_name = "FILE")]
    simulator: PathBuf,
    /// Pay over QUIC, with this gateway.toml.
    #[arg(long, value_name = "FILE", required_unless_present = "http", conflicts_with = "http")]
    config: Option<PathBuf>,
    #[command(flatten)]
    http: HttpArgs,
    /// Payments per second, for all merchants together.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..=5_000))]
    rate: u32,
    /// Seconds of load. Ctrl-C ends it earlier, and starts the audit.
    #[arg(long, default_value_t = 3_600, value_parser = whole::<u32>(SECONDS, 1..=86_400))]
    duration: u32,
    /// Fail if an interruption is longer.
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    rto: Option<f64>,
    /// Give up when the audit has made no progress for this long.
    #[arg(long, default_value = "300", value_name = "SECONDS", value_parser = seconds)]
    audit_timeout: f64,
    /// Write the result to this JSON file.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Write a report here: one HTML file that needs no network.
    #[arg(long)]
    report: Option<PathBuf>,
}

fn merchant(text: &str) -> Result<MchId, &'static str> {
    MchId::parse(text.as_bytes()).map_err(|_| "expected 1 to 32 of 0-9 A-Z a-z _ -")
}

fn seconds(text: &str) -> Result<f64, &'static str> {
    let seconds = units::seconds(text).ok().filter(|it| (0.001..=86_400.0).contains(it));
    seconds.ok_or("expected 0.001 to 86400 seconds")
}

#[derive(Serialize)]
struct LiveReport {
    #[serde(flatten)]
    load: Report,
    live: Findings,
}

struct LiveDrill<'a> {
    args: &'a LiveArgs,
    plan: Rc<Plan>,
    /// For each merchant, a load plan for the one payment that tests the setup.
    probes: Vec<Rc<Plan>>,
    simulator: Rc<Simulator>,
    guard: Rc<Guard>,
    ledger: PathBuf,
    acks: PathBuf,
}

/// Runs the command.
pub async fn run(args: &LiveArgs, stop: &Stop) -> Result<(), Failure> {
    [&args.json, &args.report]
        .into_iter()
        .flatten()
        .try_for_each(|path| exit::check_writable(path))?;
    let count = u64::from(args.rate) * u64::from(args.duration);
    if count > PAYMENTS_MAX {
        let text = format_args!("--rate times --duration must be at most {PAYMENTS_MAX}");
        return Err(Failure::usage(text));
    }
    if BTreeSet::from_iter(&args.merchants).len() < args.merchants.len() {
        return Err(Failure::usage("--merchants names a merchant twice"));
    }
    let (sites, file) = (profile::load(&args.profile)?, ChannelFile::load(&args.simulator)?);
    let now_ms =
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    let plan = args.plan(&args.merchants, now_ms);
    let probes = Vec::from_iter(args.merchants.iter().map(|id| args.plan(&[*id], now_ms - 1)));
    // Rounding can add a payment to the schedule.
    let orders = (0..=count).map(|k| order_digest(args.merchant(&plan, k), &plan.out_trade_no(k)));
    let first = args.merchants.iter().map(|id| order_digest(id, &probes[0].out_trade_no(0)));
    let simulator = Rc::new(Simulator::open(&file, orders.chain(first))?);
    let guard = Guard::start(sites, simulator.clone(), file.name, plan.params().merchants.clone());
    let (acks, ledger) = (file.ledger_dir.join(format!("acks-{now_ms}")), file.ledger_dir);
    let drill = LiveDrill { args, plan, probes, simulator, guard, ledger, acks };
    drill.simulator.serve_during(drill.run(stop)).await
}

impl LiveArgs {
    /// Wallet payments with made-up payer tokens, spread evenly over the merchants.
    fn plan(&self, merchants: &[MchId], now_ms: u64) -> Rc<Plan> {
        let params = Params {
            seed: 1,
            run_id: now_ms,
            expire_ms: now_ms + (u64::from(self.duration) + 3_600) * 1_000,
            expire_after_ms: 0,
            mix: Mix { wallet: 1, ..Mix::of(0, 0, 0) },
            duplicates_ppm: 0,
            conflicts_ppm: 0,
            bad_signatures_ppm: 0,
            hot_ppm: 0,
            notify: false,
            tags: false,
            zipf: 0.0,
            lag: 1,
            reach: REACH,
            known: 0,
            currency: None,
            merchants: merchants.iter().map(MchId::to_string).collect(),
        };
        Rc::new(Plan::new(params).expect("there is a merchant, and the rest is constant"))
    }

    fn merchant(&self, plan: &Plan, k: u64) -> &MchId {
        &self.merchants[plan.merchant(k) as usize]
    }
}

fn phase(rate: u32, duration: Duration, live: Progress) -> Phase {
    let (arrival, rate, warmup) = (Arrival::Constant, rate.into(), Duration::ZERO);
    Phase { arrival, rate, duration, warmup, closed_loop: None, live, traced: false }
}

impl LiveDrill<'_> {
    async fn run(&self, stop: &Stop) -> Result<(), Failure> {
        let Self { args, plan, .. } = self;
        let (shards, mut caller) = tokio::select! {
            prepared = self.prepare() => prepared?,
            () = stop.notified() => return Err(interrupt::stopped("the checks")),
        };
        let coverage = self.coverage(shards);
        let phase = phase(args.rate, Duration::from_secs(args.duration.into()), Progress::Terminal);
        println!("load      {} payments/s for {} s, or until Ctrl-C", args.rate, args.duration);
        let origin = Origin::now();
        let (outcome, ended) = self.load(&mut caller, &phase, stop).await?;
        let audit = self.audit(&mut caller, outcome.measure.planned(), stop).await?;
        let start_us = caller.start_us;
        caller.close().await;

        let since_start_ns = |at_us: u64| at_us.saturating_sub(start_us) * 1_000;
        let paid_ns = audit.paid_at_us.iter().map(|at| at.map(since_start_ns));
        let end_ns = outcome.measure.span_ns();
        let (windows, interruptions) =
            figures::interruptions(&self.trace(&phase, shards, paid_ns), end_ns);
        let lost_between = audit.lost_between_us.map(<[u64; 2]>::from);
        let mut live = Findings {
            coverage,
            spacing_ms: args.merchants.len() as f64 * 1e3 / phase.rate,
            interruptions,
            leaders: figures::leader_periods(
                &self.guard.leaders.borrow(),
                outcome.start,
                end_ns / 1_000_000,
            ),
            lost_between_ms: lost_between.map(|it| it.map(|at| since_start_ns(at) / 1_000_000)),
            foreign_charges: self.simulator.foreign(),
            audit,
            failure: None,
        };
        let verdict = live.verdict(ended, args.rto);
        live.failure = verdict.clone().err().map(|failure| failure.message);
        live.print();
        let load = Report::new(plan.params(), &phase, &outcome, &[]);
        let load = load.with_details(
            &outcome,
            origin,
            FaultHistory { windows, ..FaultHistory::default() },
        );
        let result = LiveReport { load, live };
        // A failure to write one file does not stop the other.
        let json = args.json.as_ref().map_or(Ok(()), |path| report::write_json(&result, path));
        let page = args.report.as_ref().map_or(Ok(()), |path| report::write_page(&result, path));
        verdict.and(json).and(page)
    }

    /// Returns the number of shards and the load's caller, once it is safe to pay.
    async fn prepare(&self) -> Result<(u16, Caller<'_>), Failure> {
        let shards = self.guard.wait_until_safe().await?;
        let connect = async {
            for (id, plan) in self.args.merchants.iter().zip(&self.probes) {
                self.probe(id, plan).await?;
            }
            let acks = AckWriter::create(&self.acks, self.plan.params())?;
            Caller::connect(self.args, self.plan.clone(), Some(acks)).await
        };
        let caller = tokio::select! {
            biased;
            failure = self.guard.tripped() => return Err(failure),
            caller = connect => caller?,
        };
        println!("checked   at every site, the test merchants reach only this simulator");
        Ok((shards, caller))
    }

    /// One payment shows that the load goes to the cluster that was checked.
    async fn probe(&self, id: &MchId, plan: &Rc<Plan>) -> Result<(), Failure> {
        let mut caller = Caller::connect(self.args, plan.clone(), None).await?;
        let once = phase(1, Duration::from_millis(1), Progress::Silent);
        let (outcome, ended) = caller.pay(&once, &Stop::new()).await?;
        caller.close().await;
        if self.simulator.has_charged(&order_digest(id, &plan.out_trade_no(0))) {
            return ended;
        }
        let (codes, states) = (outcome.measure.failed_by_code(), outcome.measure.by_state());
        Err(Failure::usage(format_args!(
            "not started: the first payment of {id} did not reach the simulator ({}); check the \
             merchant, and that the load's address belongs to the profile's cluster",
            list(codes.keys().chain(states.keys()))
        )))
    }

    /// Prints the shards' coverage, and returns the test merchants of each.
    fn coverage(&self, shards: u16) -> Vec<Vec<String>> {
        let mut coverage = vec![Vec::new(); shards.into()];
        for id in &self.args.merchants {
            coverage[usize::from(id.shard(shards))].push(id.to_string());
        }
        let missing =
            Vec::from_iter((0..shards).filter(|it| coverage[usize::from(*it)].is_empty()));
        println!("shards    {} of {shards} have a test merchant", coverage.len() - missing.len());
        if !missing.is_empty() {
            let ids = (1..100_000).flat_map(|n| merchant(&format!("drill-{n}")));
            let ids = missing.iter().flat_map(|at| ids.clone().find(|id| id.shard(shards) == *at));
            println!("          these IDs would cover the others: {}", list(ids));
        }
        coverage
    }

    /// Sends the load until its time is over, a signal arrives or the guard trips.
    async fn load(
        &self,
        caller: &mut Caller<'_>,
        phase: &Phase,
        stop: &Stop,
    ) -> Result<(Outcome, Result<(), Failure>), Failure> {
        let (halt, mut safe) = (Stop::new(), Ok(()));
        let (mut paying, mut tripped) =
            (pin!(caller.pay(phase, &halt)), pin!(self.guard.tripped()));
        loop {
            tokio::select! {
                paid = &mut paying => return paid.map(|(all, ended)| (all, safe.and(ended))),
                () = stop.notified() => halt.notify_one(),
                failure = &mut tripped, if safe.is_ok() => {
                    // The second stop ends the retries too.
                    (0..2).for_each(|_| halt.notify_one());
                    exit::print_error(&failure.message);
                    safe = Err(failure);
                }
            }
        }
    }

    /// Queries the payments until each has an outcome, or there is no more progress.
    async fn audit(
        &self,
        caller: &mut Caller<'_>,
        count: u64,
        stop: &Stop,
    ) -> Result<Comparison, Failure> {
        let stall_max = Duration::from_secs_f64(self.args.audit_timeout);
        let (mut fewest, mut progressed, mut is_stopped) = (usize::MAX, Instant::now(), false);
        let mut pause = Duration::ZERO;
        loop {
            let comparison = compare(self.plan.params(), count, &self.acks, &self.ledger)?;
            let left = &comparison.unresolved;
            if left.is_empty() || is_stopped {
                return Ok(comparison);
            } else if left.len() < fewest {
                println!("querying  {} payments", left.len());
                (fewest, progressed) = (left.len(), Instant::now());
            } else if progressed.elapsed() > stall_max {
                return Ok(comparison);
            }
            let round = async {
                sleep(pause).await;
                let queried = timeout(ROUND_MAX.min(stall_max), caller.query(left, &self.acks));
                queried.await.unwrap_or(Ok(()))
            };
            tokio::select! {
                biased;
                () = stop.notified() => is_stopped = true,
                queried = round => queried?,
            }
            pause = Duration::from_secs(1);
        }
    }

    /// The payments with their planned times. `paid_ns` says when each was confirmed.
    fn trace(
        &self,
        phase: &Phase,
        shards: u16,
        paid_ns: impl Iterator<Item = Option<u64>>,
    ) -> Vec<TraceEntry> {
        let schedule = Schedule::new(Arrival::Constant, phase.rate, phase.duration, 0);
        let done = |(payment, (planned_ns, paid_ns)): (u64, (u64, Option<u64>))| TraceEntry {
            planned_ns,
            done_ns: paid_ns.unwrap_or(planned_ns),
            shard: self.args.merchant(&self.plan, payment).shard(shards),
            payment,
            method: Method::Wallet,
            op: Op::Pay,
            end: paid_ns.map_or(End::TimedOut, |_| End::Responded(Code::Ok)),
            is_payable: paid_ns.is_some(),
        };
        (0..).zip(schedule.zip(paid_ns)).map(done).collect()
    }
}
