//! `loadgen sandbox`: a whole deployment to play with, until Ctrl-C.
//!
//! The sandbox is an endless drill whose faults the user types: `keyboard` reads commands and
//! `commands` runs them. `shops` send payments to the HTTP API server, and `webhook` receives the
//! outcomes.

mod checkout;
mod commands;
mod first_start;
mod hong_kong;
mod keyboard;
mod payer;
mod portal;
mod ready;
mod saved;
pub(crate) mod setup;
mod shops;
pub(crate) mod webhook;

use crate::drill;
use crate::stage::{Extras, ScenarioArgs, Stage, StageConfig};
use checkout::Checkout;
use clap::Args;
use first_start::FirstStart;
use loadgen_cluster::{Deployment, Process, ProviderSetup, shim};
use loadgen_common::{Failure, Stop, Watch};
use loadgen_load::drive::Phase;
use loadgen_load::measure::live::Progress;
use loadgen_load::plan::Mix;
use loadgen_simulators::providers::{self, WALLETS};
use loadgen_simulators::web::Kind;
use portal::Portal;
use ready::ReadyFile;
use saved::SavedState;
use shops::Shops;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use webhook::Webhook;

const SITES: u8 = 3;
/// The first port of the manual's examples.
const DEFAULT_PORT_BASE: u16 = 7400;
const DAY_S: i64 = 86_400;
/// `--time-lapse` allows profit sharing a second after a payment, instead of a minute.
const WALLET_ARGS: [&str; 5] = [
    "--latency=exp:30ms",
    "--test-values",
    "--time-lapse=100",
    "--bill-early",
    loadgen_cluster::MANUAL_PAYERS,
];
const ACQUIRER_ARGS: [&str; 2] = ["--latency=exp:30ms", "--test-values"];
/// The native channel, a simulated provider on QUIC, never responds to a charge of this amount. No
/// other payment is so large.
const IN_DOUBT_AMOUNT: i64 = 444_444;
/// The mix of a gateway that sends one request per second alongside the shops. The audit compares
/// its responses with the logs.
const MIX: Mix = Mix { card: 25, ..Mix::of(0, 70, 5) };
/// The merchants that get no load from the gateway: the four shops and the application's.
const IDLE_MERCHANTS: u32 = 5;
/// The gateway's load runs in phases of this length, whose measurements are discarded.
const PHASE_DURATION: Duration = Duration::from_secs(600);
/// How long to wait for open payments to become final.
const FINAL_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the sites have to share the shards evenly.
const BALANCE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the first payments of a resumed sandbox are retried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
const RESUME_NOTE: &str =
    "Outages have ended, and the simulated\nWeChat Pay has forgotten the receivers that you added.";

/// Arguments of `loadgen sandbox`.
#[derive(Args, Clone, Debug)]
pub struct SandboxArgs {
    #[command(flatten)]
    scenario: ScenarioArgs,
    /// The first of the 100 ports to use, or 0 for any free range. Default: 7400 if those are free.
    #[arg(long)]
    port_base: Option<u16>,
    /// Start faster by not creating sample sales for yesterday.
    #[arg(long)]
    no_yesterday: bool,
    /// Deliver the webhook events of merchant M000005 to your application, for example at
    /// `http://127.0.0.1:8000/webhook`.
    #[arg(long, value_name = "URL", value_parser = webhook::parse_url)]
    webhook: Option<String>,
    /// Write addresses and credentials to this JSON file once payments succeed. It is removed when
    /// the sandbox stops.
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
}

struct Sandbox {
    api_server: Process,
    shops: Rc<Shops>,
    webhook: Webhook,
    checkout: Checkout,
    portal: Rc<Portal>,
    saved: SavedState,
    /// Must be dropped last, because it removes the folder.
    stage: Stage,
}

/// Runs the command.
pub async fn run(args: &SandboxArgs, stop: &Stop) -> Result<(), Failure> {
    let ready_file = args.ready_file.as_deref().map(ReadyFile::claim).transpose()?;
    let sandbox = Sandbox::start(args).await?;
    sandbox.greet().await;
    if let Some(file) = &ready_file {
        file.publish(&sandbox.describe()?)?;
    }
    let result = sandbox.interact(stop, ready_file).await;
    drill::worst_failure(sandbox.end(stop).await, result)
}

impl Sandbox {
    async fn start(args: &SandboxArgs) -> Result<Self, Failure> {
        let saved = SavedState::next(args.scenario.dir.as_deref(), args.port_base).await?;
        let resumes = saved.run > 0;
        let new_dir = args.scenario.dir.as_deref().filter(|_| !resumes);
        let _first_start = new_dir.map(FirstStart::claim).transpose()?;
        if resumes {
            println!("Resuming with the same ports, credentials and payments. {RESUME_NOTE}");
        }
        println!("Starting three sites, an HTTP API server, and simulated wallets and cards ...");
        let has_yesterday = !resumes && !args.no_yesterday && can_turn_back_the_clock();
        let providers = providers::in_sandbox().map(|kind| {
            let faults = if kind.is_wallet() { &WALLET_ARGS[..] } else { &ACQUIRER_ARGS };
            ProviderSetup { kind, faults: faults.iter().map(ToString::to_string).collect() }
        });
        let mute = format!("--mute-amount={IN_DOUBT_AMOUNT}");
        let gear = Extras {
            resumes,
            patient: true,
            configure: Some(match (resumes, has_yesterday) {
                (true, _) => setup::stay_on_loopback,
                (false, true) => |deployment| setup::configure(deployment, -DAY_S),
                (false, false) => |deployment| setup::configure(deployment, 0),
            }),
            providers: &Vec::from_iter(providers),
            port_base: if resumes { Some(saved.port_base) } else { port_base(args.port_base)? },
            ahead_s: if has_yesterday { -DAY_S } else { 0 },
            no_events: true,
            no_accounts: true,
            idle_merchants: IDLE_MERCHANTS,
            checkout: !resumes,
            ..Extras::default()
        };
        let cast = StageConfig {
            sites: SITES,
            relay: false,
            rate: 1.0,
            mix: MIX,
            expire: Some(PHASE_DURATION),
            faults: &["--latency=exp:30ms", &mute],
            extras: gear,
        };
        // The seed decides the gateway's order IDs and the payers' barcodes.
        let seed = args.scenario.seed ^ (u64::from(saved.run) << 32);
        let stage = Stage::build(&ScenarioArgs { seed, ..args.scenario.clone() }, &cast).await?;
        let opened = Self::open(stage, saved, has_yesterday, args);
        let sandbox = Watch::new().unless_interrupted("start-up", opened).await?;
        // Commands cannot be interrupted, and `start` would wait for ever without a majority.
        sandbox.stage.deployment.set_patient(false);
        Ok(sandbox)
    }

    /// Starts the HTTP API server and its clients, and creates yesterday's sample sales.
    async fn open(
        stage: Stage,
        mut saved: SavedState,
        has_yesterday: bool,
        args: &SandboxArgs,
    ) -> Result<Self, Failure> {
        let deployment = &stage.deployment;
        let webhook = Webhook::listen().await?;
        let is_new = saved.run == 0;
        if is_new {
            println!("Onboarding the merchants ...");
            let onboarded = async {
                setup::assign_accounts(&stage).await?;
                setup::open_hong_kong_shop(deployment).await?;
                shops::set_limits(deployment).await
            };
            deployment.wait_for("their accounts and limits", onboarded).await?;
        }
        shops::subscribe(deployment, &webhook, &mut saved).await?;
        if let Some(url) = &args.webhook {
            saved.set_webhook(deployment, shops::APPLICATION, url).await?;
            saved.webhook = Some(url.clone());
        }
        let shops = Rc::new(Shops::new(deployment, args.scenario.seed, saved.run.into())?);
        portal::enable(deployment)?;
        let mut api_server = deployment.start_api_server().await?;
        if has_yesterday {
            println!("Creating sample sales for yesterday ...");
            // A site on the true clock would book them today.
            deployment.faults(1)?;
            saved.samples_s = Some(shops::now_s() - DAY_S);
            let sold = async {
                shops.sell_yesterday().await;
                deployment.wait_final(FINAL_TIMEOUT).await;
                Ok(deployment.wait_delivered(FINAL_TIMEOUT).await)
            };
            deployment.wait_for("the sample sales", sold).await?;
            api_server.kill().await;
            stage.restart_in_the_present().await?;
            api_server = deployment.start_api_server().await?;
        }
        if is_new {
            [saved.code_url, saved.store_url] = Checkout::create(deployment).await?;
            saved.port_base = deployment.port_base();
        }
        saved.write(deployment)?;
        FirstStart::finish(&deployment.file(""));
        let checkout = Checkout::open(deployment, &saved).await?;
        let portal = Portal::listen(saved.port_base, Rc::clone(&shops)).await?;
        println!("Checking that every provider takes a payment ...");
        deployment.wait_balanced(BALANCE_TIMEOUT).await?;
        let probe = async || shops.probe().await.and(check_channels(deployment).await);
        let probe = deployment.retry("the first payments", probe);
        if is_new {
            probe.await?;
        } else if tokio::time::timeout(PROBE_TIMEOUT, probe).await != Ok(Ok(())) {
            // Start anyway: the user needs a running sandbox to undo these causes.
            println!("Some payments fail. Did an earlier run leave a drain, limit or suspension?");
        }
        Ok(Self { api_server, shops, webhook, checkout, portal, saved, stage })
    }

    /// Resets a wallet to its default faults, plus `fault` if there is one.
    async fn set_fault(&self, kind: &Kind, fault: Option<&str>) -> Result<(), Failure> {
        let more: Vec<String> = fault.into_iter().map(str::to_owned).collect();
        self.stage.set_provider_faults(kind, &more).await
    }

    async fn greet(&self) {
        let (webhook_url, secret) =
            (&self.saved.webhook, self.saved.secrets.get(shops::APPLICATION));
        println!("\nThe sandbox is running. Four shops are selling, and no real money moves.\n");
        if let Err(failure) = self.login().await {
            println!("{}", failure.message);
        }
        let merchant = if webhook_url.is_some() { shops::APPLICATION } else { shops::FIRST_SHOP };
        println!("\nTake a payment by QR code:\n{}", self.shops.curl_to_pay(merchant));
        println!("A simulated payer scans the code and pays within seconds. Wait for that:");
        println!("{}\n", self.shops.curl_to_wait(merchant));
        self.checkout.print(&self.shops).await;
        self.portal.print();
        if let (Some(url), Some(secret)) = (webhook_url, secret) {
            println!("Events of {} go to {url}. Your application needs:", shops::APPLICATION);
            let api_server = self.stage.deployment.api_address();
            println!("  export PAYSWITCH_URL=http://{api_server}");
            println!("  export PAYSWITCH_MERCHANT={}", shops::APPLICATION);
            println!("  export PAYSWITCH_TOKEN=\"{}\"", self.shops.token_in_shell());
            println!("  export PAYSWITCH_WEBHOOK_SECRET={secret}\n");
        }
        println!("Type a command here:\n{}", commands::help());
    }

    /// Generates sales and runs the user's commands until stopped.
    async fn interact(&self, stop: &Stop, ready_file: Option<ReadyFile>) -> Result<(), Failure> {
        let (gateway_stop, shops_stop, failed) = (Stop::new(), Stop::new(), Stop::new());
        let gateway = async {
            let phase = Phase { live: Progress::Silent, ..self.stage.phase(PHASE_DURATION) };
            loop {
                match self.stage.session.run(&phase, &gateway_stop).await {
                    Ok(outcome) if outcome.interrupted => return Ok(()),
                    Ok(_) => {}
                    Err(failure) => {
                        failed.notify_one();
                        return Err(failure);
                    }
                }
            }
        };
        let commands = async {
            let mut typed = keyboard::lines();
            loop {
                // A command is never cut short: it would leave a site half started.
                let line = tokio::select! {
                    Some(line) = typed.recv() => line,
                    () = stop.notified() => break,
                    () = failed.notified() => break,
                };
                if self.handle_line(&line).await.is_break() {
                    break;
                }
            }
            drop(ready_file);
            println!("\nStopping: waiting for open payments, then auditing ...");
            gateway_stop.notify_one();
            shops_stop.notify_one();
            self.heal().await
        };
        let (driven, healed, ()) = tokio::join!(gateway, commands, self.shops.sell(&shops_stop));
        driven.and(healed)
    }

    /// Ends all wallet outages and restarts all stopped sites.
    async fn heal(&self) -> Result<(), Failure> {
        for wallet in WALLETS {
            self.set_fault(wallet.kind, None).await?;
        }
        for site in
            self.stage.deployment.sites().filter(|site| self.stage.check_running(*site).is_err())
        {
            self.restart(site).await?;
        }
        Ok(())
    }

    async fn end(self, stop: &Stop) -> Result<(), Failure> {
        let still_open = async {
            self.decide_remaining().await?;
            self.stage.await_final_within(FINAL_TIMEOUT, stop).await
        };
        let still_open = still_open.await;
        match &still_open {
            Ok(0) => {}
            Ok(open) => println!("{open} payments are still open, which the audit allows."),
            Err(failure) => println!("{}", failure.message),
        }
        self.print_sales();
        self.api_server.kill().await;
        let (audit, ended) = self.stage.finish_with(still_open == Ok(0)).await;
        let audit = audit?;
        audit.print();
        // The gateway may not have sent anything yet, so only violations fail the audit.
        let verdict = if audit.violation_count > 0 { audit.verdict() } else { Ok(()) };
        drill::worst_failure(verdict, ended)?;
        println!("clean: nothing acknowledged was lost, and nothing was charged twice.");
        Ok(())
    }
}

/// Fails unless every site reaches every provider: any of them may lead a caller's shard.
async fn check_channels(deployment: &Deployment) -> Result<(), Failure> {
    for site in deployment.sites() {
        let status = deployment.status(site).await;
        if !status.is_some_and(|status| status.channels.iter().all(|channel| channel.up)) {
            return Err(Failure::environment(format_args!("site {site} has a channel down")));
        }
    }
    Ok(())
}

/// Whether the clock can be set back. Prints the reason if it cannot.
fn can_turn_back_the_clock() -> bool {
    let possible = shim::check_compiler();
    if let Err(failure) = &possible {
        println!("No sample sales for yesterday: turning the clock back {}", failure.message);
    }
    possible.is_ok()
}

fn port_base(requested: Option<u16>) -> Result<Option<u16>, Failure> {
    match requested.unwrap_or(DEFAULT_PORT_BASE) {
        0 => Ok(None),
        base if loadgen_cluster::ports_are_free(base, SITES) => Ok(Some(base)),
        base if requested.is_none() => {
            println!("Ports from {base} on are in use; using other ports.");
            Ok(None)
        }
        base => Err(Failure::environment(format_args!(
            "ports from {base} on are in use: choose another --port-base, or 0 for any"
        ))),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn requested_ports_that_are_in_use_are_rejected() {
        let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let failure = super::port_base(Some(taken.local_addr().unwrap().port())).unwrap_err();
        assert!(failure.message.contains("--port-base"), "{}", failure.message);
    }
}
