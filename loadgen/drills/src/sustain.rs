//! `loadgen sustain`: tests whether a new deployment with `init`'s defaults can hold a rate.

mod wallets;
mod webhooks;

use crate::space;
use crate::stage::{ScenarioArgs, start_all, stop_all};
use clap::{Args, FromArgMatches};
use loadgen_audit::{AuditConditions, EventsDue, Evidence, Source};
use loadgen_cluster::{Deployment, Process, Setup};
use loadgen_common::config::SITES_MAX;
use loadgen_common::units::{MICROS, SECONDS, whole};
use loadgen_common::{Exit, Failure, Stop, Watch, exit};
use loadgen_load::measure::goal::Goal;
use loadgen_load::pace::TICK_US;
use loadgen_load::report::{self, Report};
use loadgen_load::run::{self, RunArgs};
use loadgen_simulators::Distribution;
use std::path::PathBuf;
use std::time::Duration;
use webhooks::Deliveries;

/// The default of `init`.
const MERCHANTS: u32 = 1_000;
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Arguments of `loadgen sustain`.
#[derive(Args, Clone, Debug)]
pub struct SustainArgs {
    #[command(flatten)]
    scenario: ScenarioArgs,
    /// Payments per second.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: u32,
    /// Number of sites.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=i64::from(SITES_MAX)))]
    sites: u8,
    /// Seconds of load, or a duration such as 10m. A rate counts as sustained only after a minute.
    #[arg(long, default_value_t = 600, value_parser = whole::<u32>(SECONDS, 2..=86_400))]
    duration: u32,
    /// Seconds at the start that are not measured.
    #[arg(long, default_value_t = 1, value_parser = whole::<u32>(SECONDS, 0..=86_400))]
    warmup: u32,
    /// A goal that the whole run must meet, such as p99=10ms or p99.9=25ms. Latency includes the
    /// provider's.
    #[arg(long = "goal", value_parser = Goal::parse)]
    goals: Vec<Goal>,
    /// Seconds, from its first send, for which a PROCESSING payment is followed to its outcome.
    /// After that it counts as failed.
    #[arg(long, default_value_t = run::FOLLOW_S, value_parser = run::parse_follow)]
    follow: f64,
    /// Pay over HTTP instead of QUIC. Several sites get one HTTP API server.
    #[arg(long)]
    http: bool,
    /// Receive a webhook event for every payment, and fail if one is missing.
    #[arg(long, requires = "http")]
    webhooks: bool,
    /// Send the ordinary traffic of `drill peak-day`: QR orders and barcodes at two wallets, over
    /// HTTP and with webhooks.
    #[arg(long, conflicts_with_all = ["follow", "goals", "label", "report", "tick_us"])]
    wallets: bool,
    /// Cores to reserve for the sites and the HTTP API server. Default: they share all cores with
    /// the generator and the simulators.
    #[arg(long, requires = "wallets", value_parser = clap::value_parser!(u8).range(1..))]
    cores: Option<u8>,
    /// How long the provider takes: 300ms, uniform:100ms..500ms or exp:300ms.
    #[arg(long, value_parser = parse_latency)]
    latency: Option<String>,
    /// The result's series in a plot of `loadgen report`. Default: a summary of the deployment.
    #[arg(long)]
    label: Option<String>,
    /// Microseconds between batches of requests. The wait counts as latency.
    #[arg(long, default_value_t = TICK_US, value_parser = whole::<u64>(MICROS, 10..=10_000))]
    tick_us: u64,
    /// Audit the logs even if acknowledgements, charges and books agree. Takes about 5 s for each
    /// million payments at one site.
    #[arg(long)]
    full_audit: bool,
    /// First of the deployment's hundred ports. Default: any free ones.
    #[arg(long)]
    port_base: Option<u16>,
    /// Write the result here, with the figures of each second. Default: result.json in --dir.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Write a report here: one HTML file that needs no network.
    #[arg(long)]
    report: Option<PathBuf>,
}

/// Validates the text, which is passed on to the simulator.
fn parse_latency(text: &str) -> Result<String, String> {
    Distribution::parse(text).map(|_| text.to_owned())
}

/// Returns the MiB of log that stay uncompressed, or `None` if the whole log does.
fn keep_mib(deployment: &Deployment) -> Result<Option<i64>, Failure> {
    let text = std::fs::read_to_string(deployment.site_file(1)).map_err(Failure::environment)?;
    let file: toml::Table = toml::from_str(&text).map_err(Failure::environment)?;
    Ok(file.get("log").and_then(|log| log.get("keep_mib")?.as_integer()).filter(|mib| *mib > 0))
}

impl SustainArgs {
    fn label(&self) -> String {
        let mut parts = vec![run::label(self.sites.into(), self.http)];
        parts.extend(self.webhooks.then(|| "webhooks".to_owned()));
        parts.extend(self.latency.as_ref().map(|latency| format!("provider {latency}")));
        self.label.clone().unwrap_or_else(|| parts.join(", "))
    }

    /// The equivalent `loadgen run`, with that command's defaults.
    fn load(&self, deployment: &Deployment) -> Result<RunArgs, Failure> {
        let mut args = vec![
            "run".to_owned(),
            format!("--config={}", deployment.file("gateway.toml").display()),
            format!("--acks={}", deployment.file("acks").display()),
            format!("--rate={}", self.rate),
            format!("--duration={}", self.duration),
            format!("--tick-us={}", self.tick_us),
            format!("--seed={}", self.scenario.seed),
            format!("--warmup={}", self.warmup),
            format!("--follow={}", self.follow),
            format!("--label={}", self.label()),
            // The deployment is new, and the webhook receiver must know the order IDs.
            "--run-id=1".to_owned(),
        ];
        args.extend(self.goals.iter().map(|goal| format!("--goal={goal}")));
        args.extend(keep_mib(deployment)?.map(|mib| format!("--keep-mib={mib}")));
        args.extend(self.http.then(|| format!("--http={}", deployment.api_address())));
        args.extend(self.webhooks.then(|| "--notify".to_owned()));
        let matches = RunArgs::augment_args(clap::Command::new("run")).try_get_matches_from(args);
        matches.and_then(|matches| RunArgs::from_arg_matches(&matches)).map_err(Failure::usage)
    }
}

/// Runs the command.
pub async fn run(args: &SustainArgs, stop: &Stop) -> Result<(), Failure> {
    for path in [&args.json, &args.report].into_iter().flatten() {
        exit::check_writable(path)?;
    }
    if args.warmup >= args.duration {
        return Err(Failure::usage("--warmup: must be less than --duration"));
    }
    let payments = f64::from(args.rate) * f64::from(args.duration);
    space::check(args.scenario.dir.as_deref(), space::for_payments(payments, args.sites))?;
    if args.wallets {
        return wallets::run(args).await;
    }
    let deployment = Deployment::init(Setup {
        payswitch: args
            .scenario
            .payswitch
            .clone()
            .map_or_else(loadgen_audit::payswitch_beside, Ok)?,
        dir: args.scenario.dir.clone(),
        port_base: args.port_base,
        merchants: MERCHANTS,
        founders: args.sites,
        ..Setup::default()
    })?;
    let load = args.load(&deployment)?;
    let deliveries = match args.webhooks {
        true => Some(Deliveries::listen(&deployment, &load, payments as usize).await?),
        false => None,
    };
    let latency = args.latency.as_ref().map(|latency| format!("--latency={latency}"));
    let simulator = deployment.start_channel(latency.as_slice()).await?;
    let servers =
        Watch::new().unless_interrupted("start-up", start(&deployment, args.http)).await?;
    let mut report = run::run(&load, stop).await?;
    let stopping = shut_down(&deployment, servers, args.webhooks);
    let stopped = Watch::new().unless_interrupted("shutdown", stopping).await;
    // Frees the simulator's memory for the audit.
    drop(simulator);
    let checked = stopped.and_then(|()| check(&deployment, args.full_audit, &mut report));
    let events = deliveries.map(|it| it.compare(&deployment.file("acks"))).transpose();
    let mut report = report.with_events(events.as_ref().ok().copied().flatten());
    if let Ok(Some(events)) = &events {
        println!("webhooks  {events}");
    }
    let checked = checked.and(events).map(drop);
    report.conclusion = Some(report.conclude(&checked.clone().and(report.sustained_verdict())));
    let json = args.json.clone().unwrap_or_else(|| deployment.file("result.json"));
    let json = report::write_json(&report, &json);
    let page = args.report.as_ref().map_or(Ok(()), |path| report::write_page(&report, path));
    report.print_conclusion();
    checked.and(json).and(page).and(report.sustained_verdict())
}

/// Starts the sites and their HTTP API server, and waits until the leaders have stopped moving.
async fn start(deployment: &Deployment, is_http: bool) -> Result<Vec<Process>, Failure> {
    let mut servers = start_all(deployment, None).await?;
    deployment.wait_balanced(WAIT_TIMEOUT).await?;
    if is_http && servers.len() > 1 {
        servers.push(deployment.start_api_server().await?);
    }
    Ok(servers)
}

/// Stops the servers once every payment is final and booked.
async fn shut_down(
    deployment: &Deployment,
    servers: Vec<Process>,
    has_webhooks: bool,
) -> Result<(), Failure> {
    if deployment.wait_final(WAIT_TIMEOUT).await > 0 {
        return Err(Failure::new(Exit::Missed, "payments are still open, or a site is down"));
    }
    if has_webhooks {
        // The receiver reports any events that are still missing after this wait.
        deployment.wait_delivered(WAIT_TIMEOUT).await;
    }
    for site in deployment.sites() {
        deployment.wait_booked(site).await?;
    }
    stop_all(servers).await
}

/// Checks that no payment was lost or charged twice, and adds the result to the report.
fn check(deployment: &Deployment, is_full: bool, report: &mut Report) -> Result<(), Failure> {
    let dump = |site| Source::Dump {
        payswitch: deployment.payswitch.clone(),
        data: deployment.data(site),
    };
    let evidence = Evidence {
        acks: deployment.file("acks"),
        ledger: deployment.gateway.channel_ledger_dir.clone(),
        logs: deployment.sites().map(dump).collect(),
        cell: 0,
    };
    report.tally = loadgen_audit::tally(&evidence)?;
    match report.tally {
        Some(tally) => println!(
            "tally     {} payments: acknowledgements, charges and every site's books agree",
            tally.payments
        ),
        None => println!("tally     acknowledgements, charges and books differ: auditing the logs"),
    }
    if report.tally.is_some() && !is_full {
        return Ok(());
    }
    deployment.sites().try_for_each(|site| deployment.verify_log(site))?;
    let state = AuditConditions { drained: true, events: EventsDue::None, stopped: true };
    let audit = loadgen_audit::audit(&evidence, state)?;
    audit.print();
    report.set_audit(&audit);
    audit.verdict()
}
