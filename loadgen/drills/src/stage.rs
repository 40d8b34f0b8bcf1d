//! [`Stage`]: a running test deployment under load, into which drills and the demo inject faults.
//!
//! The stage owns the site and simulator processes, and the load generator's gateway session. The
//! *native channel* is the simulated provider on payswitch's own QUIC protocol, which every stage
//! has. A *relay* is a proxy that can delay or drop the sites' packets.

mod processes;

use clap::Args;
use futures_util::future::try_join_all;
use loadgen_audit::{Audit, AuditConditions, EventsDue, Evidence, Source};
use loadgen_cluster::{
    DedicatedRoute, Deployment, Process, Provider, ProviderSetup, Relay, Setup, Stats,
};
use loadgen_common::admin::values;
use loadgen_common::ca::Ca;
use loadgen_common::rng::Stream;
use loadgen_common::{Exit, Failure, Stop, Watch, interrupt};
use loadgen_load::acks::AckWriter;
use loadgen_load::drive::{KnownState, Options, Part, Phase, Session};
use loadgen_load::measure::live::Progress;
use loadgen_load::pace::{Pace, TICK};
use loadgen_load::plan::encode::Encoder;
use loadgen_load::plan::schedule::Arrival;
use loadgen_load::plan::{Mix, Params, Plan, REACH, SEEDED_BELOW};
use loadgen_simulators::web::Kind;
use loadgen_simulators::{PLAN_LOADED, PLAN_REJECTED};
use processes::SiteProcesses;
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const DAY_MS: u64 = 86_400_000;
/// The random stream that the run id is drawn from.
const RUN_ID_STREAM: u64 = 400;
pub(crate) const MERCHANTS: u32 = 200;
/// The exponent of the load's distribution over the merchants.
pub(crate) const ZIPF: f64 = 0.5;
/// The default request mix: payments, queries and refunds.
pub(crate) const MIX: Mix = Mix::of(80, 15, 5);
/// The name of the native channel's *fault plan*, the file with its simulator's options.
const CHANNEL: &str = "channel";
/// How long a process may take to reload after SIGHUP.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(5);
const RELOAD_POLL: Duration = Duration::from_millis(5);
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);
/// How often an operator's command is tried, and the pause between tries.
const OPERATOR_TRIES: u32 = 4;
const OPERATOR_PAUSE: Duration = Duration::from_millis(500);
const FINAL_TIMEOUT: Duration = Duration::from_secs(20);

/// The arguments that drills, the demo and the soak share.
#[derive(Args, Clone, Debug)]
pub(crate) struct ScenarioArgs {
    /// Path to the `payswitch` binary. Default: next to `loadgen`.
    #[arg(long)]
    pub(crate) payswitch: Option<PathBuf>,
    /// Create the deployment in this folder, and keep it. Default: a temporary folder.
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// Seed for all random choices.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct StageConfig<'a> {
    pub(crate) sites: u8,
    pub(crate) relay: bool,
    pub(crate) rate: f64,
    pub(crate) mix: Mix,
    /// The time until a payment expires, or `None` for a few days.
    pub(crate) expire: Option<Duration>,
    /// The native channel's faults, as arguments for its simulator.
    pub(crate) faults: &'a [&'a str],
    pub(crate) extras: Extras<'a>,
}

impl StageConfig<'_> {
    pub(crate) fn check(&self) -> Result<(), Failure> {
        match (1.0..=1_000_000.0).contains(&self.rate) {
            true => Ok(()),
            false => Err(Failure::usage("--rate: expected 1 to 1000000")),
        }
    }
}

pub(crate) type Configure = fn(&Deployment) -> Result<(), Failure>;

/// Options that only some drills need.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extras<'a> {
    /// Whether every site preloads the fault injection library.
    pub(crate) shim: bool,
    /// Whether there is a spare site, which can replace a member.
    pub(crate) spare: bool,
    /// Whether the drill has its own CA, which all sites trust in addition to the original.
    pub(crate) ca: bool,
    /// The binary of an earlier version, which all sites run at first.
    pub(crate) earlier: Option<&'a Path>,
    /// Lines of the sites' configurations, and their replacements.
    pub(crate) settings: &'a [(String, String)],
    /// The simulated HTTPS providers.
    pub(crate) providers: &'a [ProviderSetup],
    /// Routes with simulators of their own.
    pub(crate) dedicated: &'a [DedicatedRoute],
    /// Whether half of the card payments go to a second acquirer.
    pub(crate) second_acquirer: bool,
    /// Like `settings`, but for the providers' channels and routes.
    pub(crate) tuning: &'a [(String, String)],
    /// Changes the sites' configurations once they have the providers' channels.
    pub(crate) configure: Option<Configure>,
    /// The provider that the sites reach through a relay.
    pub(crate) relayed: Option<Provider>,
    /// Whether the last site is a witness.
    pub(crate) witness: bool,
    /// Whether the gateway connects only to site 1.
    pub(crate) local_gateway: bool,
    /// The first of the deployment's 100 ports, or `None` for any free range.
    pub(crate) port_base: Option<u16>,
    /// The initial clock offset, in seconds, of every process except the gateway.
    pub(crate) ahead_s: i64,
    /// Whether the gateway leaves all events to the HTTP API server's webhooks.
    pub(crate) no_events: bool,
    /// Whether the gateway rejects excess requests instead of queueing them.
    pub(crate) rejects_excess: bool,
    /// Whether the HTTP API server has a hosted checkout.
    pub(crate) checkout: bool,
    /// Whether all merchants share the first account of each provider.
    pub(crate) one_account: bool,
    /// The currency of the load, or `None` for CNY.
    pub(crate) currency: Option<&'a str>,
    /// Whether the drill assigns the accounts itself.
    pub(crate) no_accounts: bool,
    /// Whether abandoned orders outlast the run. Nothing waits for them, and the audit allows them.
    pub(crate) leaves_open: bool,
    /// The number of merchants that get load, or `None` for [`MERCHANTS`].
    pub(crate) merchants: Option<u32>,
    /// The number of additional merchants, which come first and get no load.
    pub(crate) idle_merchants: u32,
    /// The number of cores reserved for the sites and the HTTP API server.
    pub(crate) cores: Option<u8>,
    /// Whether to reuse the deployment and providers that an earlier run left in the folder.
    pub(crate) resumes: bool,
    /// Whether the deployment begins [patient](Deployment::set_patient).
    pub(crate) patient: bool,
}

pub(crate) struct Stage {
    pub(crate) session: Session,
    /// The load plan, which defines every request of the run.
    pub(crate) plan: Rc<Plan>,
    evidence: Evidence,
    pub(crate) ca: Option<Ca>,
    relay: Option<Relay>,
    provider_relay: Option<Relay>,
    witness: Option<u8>,
    channel: Process,
    pub(crate) providers: Vec<(ProviderSetup, Process)>,
    /// When the providers were ready, and the clocks of their timed faults began.
    providers_started: Instant,
    dedicated: Vec<(String, Process)>,
    base_faults: Vec<String>,
    /// The site whose damaged log the audit skips, or 0 if there is none.
    excluded: Cell<u8>,
    /// Whether the spare site has become a member.
    joined: Cell<bool>,
    /// Whether all events had been delivered after the last wait for final states.
    delivered: Cell<bool>,
    pub(crate) leaves_open: bool,
    sites: SiteProcesses,
    rate: f64,
    /// Must be dropped last, because the processes above write to its folder.
    pub(crate) deployment: Deployment,
}

impl Stage {
    /// Starts everything and connects the gateway, unless interrupted.
    pub(crate) async fn build(
        args: &ScenarioArgs,
        config: &StageConfig<'_>,
    ) -> Result<Self, Failure> {
        Watch::new().unless_interrupted("start-up", Self::launch(args, config)).await
    }

    async fn launch(args: &ScenarioArgs, config: &StageConfig<'_>) -> Result<Self, Failure> {
        config.check()?;
        let payswitch = args.payswitch.clone().map_or_else(loadgen_audit::payswitch_beside, Ok)?;
        let open = if config.extras.resumes { Deployment::reopen } else { Deployment::init };
        let mut deployment = open(Setup {
            cell: None,
            payswitch,
            earlier: config.extras.earlier.map(Path::to_owned),
            dir: args.dir.clone(),
            merchants: config.extras.idle_merchants + config.extras.merchants.unwrap_or(MERCHANTS),
            founders: config.sites,
            spares: config.extras.spare.into(),
            port_base: config.extras.port_base,
            ..Setup::default()
        })?;
        deployment.set_patient(config.extras.patient);
        deployment.cores = config.extras.cores.map(loadgen_cluster::Cores::reserve).transpose()?;
        for (from, to) in config.extras.settings {
            deployment.configure(from, to)?;
        }
        // `init --witness` would leave it out of the gateway's file, which lists the sites to start.
        let witness = config.extras.witness.then_some(config.sites);
        if let Some(entry) = witness.map(|site| format!("\nid = {site}\n")) {
            deployment.configure(&entry, &format!("{entry}witness = true\n"))?;
        }
        if config.extras.shim {
            deployment.install_shim()?;
        }
        if config.extras.ahead_s != 0 {
            deployment.set_clock(config.extras.ahead_s)?;
        }
        let ca = match config.extras.ca {
            true => Some(Ca::append_to(&deployment.file("certs/ca.pem"))?),
            false => None,
        };
        let base_faults: Vec<String> = config.faults.iter().map(ToString::to_string).collect();
        deployment.write_plan(CHANNEL, &base_faults)?;
        let plan = format!("--plan={}", deployment.plan_file(CHANNEL).display());
        let channel = deployment.start_channel(&[plan, format!("--seed={}", args.seed)]).await?;
        let processes = match config.extras.resumes {
            true => deployment.resume_providers(config.extras.providers, args.seed).await?,
            false => deployment.start_providers(config.extras.providers, args.seed).await?,
        };
        let providers_started = Instant::now();
        let providers = config.extras.providers.iter().cloned().zip(processes).collect();
        let mut dedicated = deployment
            .add_dedicated_routes(config.extras.providers, config.extras.dedicated, args.seed)
            .await?;
        if config.extras.second_acquirer {
            dedicated.push(deployment.add_acquirer(args.seed).await?);
        }
        if config.extras.checkout {
            deployment.add_checkout(config.extras.providers)?;
        }
        config.extras.tuning.iter().try_for_each(|(from, to)| deployment.configure(from, to))?;
        config.extras.configure.map_or(Ok(()), |configure| configure(&deployment))?;
        let relay = match config.relay {
            true => Some(deployment.relay(args.seed).await?),
            false => None,
        };
        let provider_relay = match config.extras.relayed {
            Some(provider) => Some(deployment.provider_relay(provider, args.seed).await?),
            None => None,
        };
        let sites = start_all(&deployment, witness).await?;
        let mut gateway = deployment.gateway.clone();
        gateway.sites.retain(|site| site.id == 1 || !config.extras.local_gateway);
        let merchants = gateway.load_merchants()?.split_off(config.extras.idle_merchants as usize);
        let ids = merchants.iter().map(|merchant| merchant.id.as_str().to_owned()).collect();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let params = params(args.seed, now.as_millis() as u64, config, ids);
        let acks = deployment.file("acks");
        let writer = AckWriter::create(&acks, &params)?;
        let plan = Plan::new(params).ok_or_else(|| Failure::usage("invalid load parameters"))?;
        let plan = Rc::new(plan);
        let options = Options {
            connections: 2,
            grow_to: None,
            streams: 16,
            in_flight_max: 100_000,
            ignores_throttle: false,
            rejects_excess: config.extras.rejects_excess,
            deadline: Duration::from_secs(10),
            follow: Duration::ZERO,
            pace: Pace::Tick,
            tick: TICK,
            part: Part::ALL,
            stops_early: true,
            events: !config.extras.no_events,
        };
        let encoder = Encoder::new(merchants);
        let session = Session::open(&gateway, Rc::clone(&plan), encoder, Some(writer), options)?;
        let connect = async || session.wait_connected().await;
        match config.extras.patient {
            true => deployment.retry("the gateway to connect", connect).await?,
            false => connect().await?,
        }
        let dump = |site| Source::Dump {
            payswitch: deployment.payswitch.clone(),
            data: deployment.data(site),
        };
        let logs = deployment.all_sites().map(dump).collect();
        let ledger = gateway.channel_ledger_dir.clone();
        let absent = deployment.all_sites().count() - deployment.sites().count();
        let sites = SiteProcesses::new(sites, absent);
        let evidence = Evidence { acks, ledger, logs, cell: 0 };
        let stage = Self {
            deployment,
            session,
            plan,
            evidence,
            ca,
            relay,
            provider_relay,
            witness,
            channel,
            providers,
            providers_started,
            dedicated,
            base_faults,
            excluded: Cell::new(0),
            joined: Cell::new(false),
            delivered: Cell::new(false),
            leaves_open: config.extras.leaves_open,
            sites,
            rate: config.rate,
        };
        for ProviderSetup { kind, .. } in
            config.extras.providers.iter().filter(|_| !config.extras.no_accounts)
        {
            let accounts = stage.deployment.accounts(kind)?.into_iter();
            for (merchant, account) in
                accounts.take(if config.extras.one_account { 1 } else { usize::MAX })
            {
                stage.retry_admin(1, &["account", &merchant, kind.name, &account]).await?;
            }
        }
        Ok(stage)
    }

    pub(crate) fn phase(&self, duration: Duration) -> Phase {
        Phase {
            arrival: Arrival::Poisson,
            rate: self.rate,
            duration,
            warmup: Duration::ZERO,
            closed_loop: None,
            live: Progress::Terminal,
            traced: false,
        }
    }

    pub(crate) fn version(&self) -> Option<String> {
        let output =
            std::process::Command::new(&self.deployment.payswitch).arg("--version").output();
        let output = output.ok().filter(|output| output.status.success())?;
        let text = String::from_utf8_lossy(&output.stdout);
        text.lines().next().map(|line| line.trim().trim_start_matches("payswitch ").to_owned())
    }

    pub(crate) fn check_running(&self, site: u8) -> Result<(), Failure> {
        self.sites.running(site, |_| Ok(()))
    }

    pub(crate) async fn kill(&self, site: u8) -> Result<(), Failure> {
        self.sites.take(site)?.kill().await;
        self.sites.release(site)
    }

    pub(crate) async fn stop(&self, site: u8) -> Result<(), Failure> {
        self.sites.take(site)?.stop().await?;
        self.sites.release(site)
    }

    pub(crate) async fn start(&self, site: u8) -> Result<(), Failure> {
        self.sites.claim(site)?;
        let process = self.deployment.start(site)?;
        self.deployment.wait_ready(site, &process).await?;
        self.sites.put(site, process)
    }

    /// As [`Self::start`], and waits until the site reaches its providers.
    pub(crate) async fn start_serving(&self, site: u8) -> Result<(), Failure> {
        self.sites.claim(site)?;
        let process = self.deployment.start(site)?;
        self.deployment.wait_ready(site, &process).await?;
        self.deployment.wait_channels_up(site, &process).await?;
        self.sites.put(site, process)
    }

    /// Stops all members, removes the offset of [`Extras::ahead_s`], and restarts them. A running
    /// site would take days to follow the clock's jump.
    pub(crate) async fn restart_in_the_present(&self) -> Result<(), Failure> {
        let sites = || self.deployment.sites();
        let running = sites().map(|site| self.sites.take(site));
        let running = running.collect::<Result<Vec<_>, _>>()?;
        try_join_all(running.into_iter().map(|site| self.deployment.stop(site))).await?;
        self.deployment.set_clock(0)?;
        let mut started = sites().zip(start_all(&self.deployment, self.witness).await?);
        started.try_for_each(|(site, process)| self.sites.put(site, process))
    }

    /// Starts a site and does not wait for it.
    pub(crate) fn spawn(&self, site: u8) -> Result<(), Failure> {
        self.sites.claim(site)?;
        self.sites.put(site, self.deployment.start(site)?)
    }

    /// Waits for a site to exit on its own. Returns its exit code and output.
    pub(crate) async fn wait_for_exit(&self, site: u8) -> Result<(Option<i32>, String), Failure> {
        let process = self.sites.take_ended(site)?;
        let code = process.wait_exit(EXIT_TIMEOUT).await?;
        self.sites.release(site)?;
        Ok((code, self.output(site)))
    }

    pub(crate) fn output(&self, site: u8) -> String {
        let output = self.deployment.file(&format!("site-{site}.out"));
        std::fs::read_to_string(output).unwrap_or_default()
    }

    /// Sends SIGHUP to a site, and waits until `check` sees the effect.
    pub(crate) async fn reload(
        &self,
        site: u8,
        check: impl AsyncFn() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let before = self.output(site).len();
        self.sites.running(site, Process::hang_up)?;
        let started = Instant::now();
        while let Err(failure) = check().await {
            if started.elapsed() > RELOAD_TIMEOUT {
                let printed = self.output(site);
                let logged = printed.get(before..).unwrap_or_default().trim();
                let text = format!("{}; after SIGHUP it logged: {logged}", failure.message);
                return Err(Failure::new(failure.exit, text));
            }
            tokio::time::sleep(RELOAD_POLL).await;
        }
        Ok(())
    }

    /// Sets the native channel's faults. `None` restores its base faults.
    pub(crate) async fn set_faults(&self, faults: Option<&[String]>) -> Result<(), Failure> {
        self.reload_plan(CHANNEL, &self.channel, faults.unwrap_or(&self.base_faults)).await
    }

    /// The periods in which a provider's base faults make it serve nobody.
    pub(crate) fn outages(&self) -> Vec<std::ops::Range<Instant>> {
        let at = |s: &str| Some(self.providers_started + Duration::from_secs(s.parse().ok()?));
        let period = |fault: &String| {
            let seconds = fault.strip_prefix("--outage=").or(fault.strip_prefix("--unavailable="));
            let (from, until) = seconds?.split_once(':')?;
            Some(at(from)?..at(until)?)
        };
        self.providers.iter().flat_map(|it| &it.0.faults).filter_map(period).collect()
    }

    /// Sets the faults that a provider has in addition to its base faults.
    pub(crate) async fn set_provider_faults(
        &self,
        kind: &Kind,
        more: &[String],
    ) -> Result<(), Failure> {
        let found = self.providers.iter().find(|(served, _)| served.kind == kind);
        let (served, process) =
            found.ok_or_else(|| Failure::usage("this deployment has no such provider"))?;
        self.reload_plan(kind.name, process, &[&served.faults, more].concat()).await
    }

    /// Replaces the faults of a channel of [`Extras::dedicated`], or of the second acquirer.
    pub(crate) async fn set_dedicated_faults(
        &self,
        name: &str,
        faults: &[String],
    ) -> Result<(), Failure> {
        let found = self.dedicated.iter().find(|it| it.0 == name);
        let (_, process) = found.ok_or_else(|| Failure::usage("there is no such channel"))?;
        self.reload_plan(name, process, faults).await
    }

    /// Writes a channel's fault plan, and waits until its simulator has loaded it.
    async fn reload_plan(
        &self,
        name: &str,
        channel: &Process,
        faults: &[String],
    ) -> Result<(), Failure> {
        self.deployment.write_plan(name, faults)?;
        let before = channel.printed().len();
        channel.hang_up()?;
        let started = Instant::now();
        loop {
            let printed = channel.printed();
            let new = printed.get(before..).unwrap_or_default();
            if new.contains(PLAN_LOADED) {
                return Ok(());
            }
            if let Some(line) = new.lines().find(|line| line.starts_with(PLAN_REJECTED)) {
                return Err(Failure::usage(line));
            }
            if started.elapsed() > RELOAD_TIMEOUT {
                return Err(channel.failure("did not reload its fault plan"));
            }
            tokio::time::sleep(RELOAD_POLL).await;
        }
    }

    /// Leaves a site with a damaged log out of the audit. All acknowledged payments must be in the
    /// other logs.
    pub(crate) fn leave_out(&self, site: u8) {
        self.excluded.set(site);
    }

    fn evidence(&self) -> Evidence {
        let members: Vec<PathBuf> = self.members().map(|site| self.deployment.data(site)).collect();
        let mut evidence = self.evidence.clone();
        evidence
            .logs
            .retain(|log| matches!(log, Source::Dump { data, .. } if members.contains(data)));
        evidence
    }

    /// Returns the sites whose logs are audited.
    fn members(&self) -> impl Iterator<Item = u8> + use<> {
        let (excluded, joined, founders) =
            (self.excluded.get(), self.joined.get(), self.deployment.sites().count() as u8);
        self.deployment
            .all_sites()
            .filter(move |site| *site != excluded && (*site <= founders || joined))
    }

    /// Replaces a lost site by the spare, as operators would: under the spare's own site ID, with
    /// an empty disk.
    pub(crate) async fn replace(&self, lost: u8) -> Result<u8, Failure> {
        let spare = self.deployment.spare();
        let spare = spare.ok_or_else(|| Failure::usage("this deployment has no spare site"))?;
        let other = self.deployment.sites().find(|site| *site != lost).unwrap_or(1);
        self.sites.claim(spare)?;
        let process = self.deployment.start(spare)?;
        for (verb, site) in [("add", spare), ("remove", lost)] {
            self.retry_admin(other, &["member", verb, &site.to_string()]).await?;
        }
        self.deployment.wait_ready(spare, &process).await?;
        self.deployment.wait_channels_up(spare, &process).await?;
        self.sites.put(spare, process)?;
        self.joined.set(true);
        Ok(spare)
    }

    /// Retries an operator's command, which can fail during a leadership transfer.
    pub(crate) async fn retry_admin(&self, site: u8, args: &[&str]) -> Result<(), Failure> {
        for _ in 1..OPERATOR_TRIES {
            if self.deployment.run_admin(site, args).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(OPERATOR_PAUSE).await;
        }
        self.deployment.run_admin(site, args).await
    }

    pub(crate) async fn raise_level(&self) -> Result<(), Failure> {
        self.retry_admin(1, &["level", "raise"]).await
    }

    pub(crate) fn process_id(&self, site: u8) -> Result<u32, Failure> {
        self.sites.running(site, |process| Ok(process.id()))
    }

    pub(crate) fn simulators_busy(&self) -> Result<Vec<Duration>, Failure> {
        self.providers
            .iter()
            .map(|it| &it.1)
            .chain([&self.channel])
            .map(Process::busy_time)
            .collect()
    }

    pub(crate) fn freeze(&self, site: u8, frozen: bool) -> Result<(), Failure> {
        self.sites.running(site, |process| match frozen {
            true => process.pause(),
            false => process.resume(),
        })
    }

    pub(crate) async fn relay(&self, line: &str) -> Result<(), Failure> {
        self.site_relay()?.command(line).await
    }

    pub(crate) fn site_relay(&self) -> Result<&Relay, Failure> {
        self.relay.as_ref().ok_or_else(|| Failure::usage("this deployment has no relay"))
    }

    pub(crate) fn provider_relay(&self) -> Result<&Relay, Failure> {
        self.provider_relay.as_ref().ok_or_else(|| Failure::usage("no provider has a relay"))
    }

    pub(crate) fn relay_process(&self) -> Option<u32> {
        self.relay.as_ref().map(Relay::id)
    }

    pub(crate) async fn relay_stats(&self) -> Result<Stats, Failure> {
        self.site_relay()?.stats().await
    }

    pub(crate) async fn round_trips(&self) -> Vec<f64> {
        let mut all = Vec::new();
        for site in self.deployment.sites() {
            all.extend(self.round_trips_of(site).await);
        }
        all
    }

    pub(crate) async fn round_trips_of(&self, site: u8) -> Vec<f64> {
        let page = self.deployment.metrics(site).await.unwrap_or_default();
        values(&page, "payswitch_peer_round_trip_seconds").collect()
    }

    /// Whether a site has caught up: it has applied everything that the others had a moment ago.
    pub(crate) async fn is_caught_up(&self, site: u8) -> bool {
        let mut wanted = vec![0; self.deployment.gateway.shards.into()];
        for other in self.deployment.all_sites().filter(|other| *other != site) {
            let Some(status) = self.deployment.status(other).await else { continue };
            for shard in &status.shards {
                if let Some(wanted) = wanted.get_mut(usize::from(shard.shard)) {
                    *wanted = shard.applied.max(*wanted);
                }
            }
        }
        // Under load, a site whose status is older than the others' would always seem behind.
        for _ in 0..12 {
            let Some(status) = self.deployment.status(site).await else { return false };
            let reached = status.shards.iter().filter(|shard| {
                wanted.get(usize::from(shard.shard)).is_some_and(|w| shard.applied >= *w)
            });
            if reached.count() == wanted.len() {
                return true;
            }
            tokio::time::sleep(loadgen_cluster::STATUS_AGE / 6).await;
        }
        false
    }

    /// Queries payments until they are final, and waits for refunds in doubt and for events.
    /// Returns how many remain.
    pub(crate) async fn await_final(&self, stop: &Stop) -> Result<usize, Failure> {
        // A barcode payment that never reached its provider ends after two minutes. An unpaid order
        // at UnionPay ends five minutes after its expiry.
        let bound = if self.providers.is_empty() { FINAL_TIMEOUT } else { FINAL_TIMEOUT * 20 };
        self.await_final_within(bound, stop).await
    }

    /// Like [`Self::await_final`], but waits at most `bound` for open payments.
    pub(crate) async fn await_final_within(
        &self,
        bound: Duration,
        stop: &Stop,
    ) -> Result<usize, Failure> {
        self.delivered.set(false);
        let watch = Watch::new();
        let left = self.session.await_final(bound, stop).await?;
        watch.check("the wait for open payments")?;
        if self.leaves_open {
            return Ok(left);
        }
        let all_final = async { Ok(self.deployment.wait_final(bound).await) };
        let open = watch.unless_interrupted("the wait for open payments", all_final).await?;
        // A refund's event may come long after its payment's. The sites know both.
        let delivered = async { Ok(self.deployment.wait_delivered(FINAL_TIMEOUT).await) };
        let held = watch.unless_interrupted("the wait for events", delivered).await?;
        self.delivered.set(held == 0);
        Ok(left.max(open as usize).max(held as usize))
    }

    fn events_due(&self) -> EventsDue {
        if self.delivered.get() { EventsDue::All } else { EventsDue::None }
    }

    /// Audits while the sites are running.
    pub(crate) fn audit(&self) -> Result<Audit, Failure> {
        let state = AuditConditions {
            drained: !self.leaves_open,
            events: self.events_due(),
            stopped: false,
        };
        loadgen_audit::audit(&self.evidence(), state)
    }

    /// Audits the logs of killed sites, in which payments may be open.
    pub(crate) fn audit_killed(&self) -> Result<Audit, Failure> {
        let state = AuditConditions { drained: false, events: EventsDue::None, stopped: false };
        loadgen_audit::audit(&self.evidence(), state)
    }

    /// Audits an aborted drill. After a short wait for open payments, it kills the sites so that
    /// nothing changes during the audit.
    pub(crate) async fn audit_aborted(self, stop: &Stop) -> Result<Audit, Failure> {
        // The drill has already failed, so errors here are ignored. Earlier signals do not end this
        // wait. It is short, because all sites may be gone.
        interrupt::discard_pending();
        drop(tokio::time::timeout(FINAL_TIMEOUT, self.await_final(stop)).await);
        let evidence = self.evidence();
        self.session.close().await;
        for process in self.sites.take_all() {
            process.kill().await;
        }
        loadgen_audit::audit(
            &evidence,
            AuditConditions { drained: false, events: EventsDue::None, stopped: false },
        )
    }

    /// Queries every payment once more. All sites run, have caught up and know every payment, so a
    /// missing response would hide evidence from the audit. [`Requery::check`] fails on one.
    pub(crate) async fn requery_all(&self, stop: &Stop) -> Result<Requery, Failure> {
        let all = self.session.payments(|known| known != KnownState::Nothing);
        let responses = self.session.query(&all, stop).await?;
        println!("   {} payments queried again, {} responses.", all.len(), responses.responded);
        Ok(Requery { sent: all.len() as u64, responded: responses.responded })
    }

    /// Stops the sites, checks their logs and audits.
    pub(crate) async fn end(self) -> Result<Audit, Failure> {
        let (audit, ended) = self.finish().await;
        ended.and(audit)
    }

    /// Like [`Self::end`], but returns the audit and the shutdown's result separately. After a
    /// failed shutdown, the audit allows open payments.
    pub(crate) async fn finish(self) -> (Result<Audit, Failure>, Result<(), Failure>) {
        let all_final = !self.leaves_open;
        self.finish_with(all_final).await
    }

    /// Like [`Self::finish`]. Unless `all_final` is set, the audit allows open payments.
    pub(crate) async fn finish_with(
        self,
        all_final: bool,
    ) -> (Result<Audit, Failure>, Result<(), Failure>) {
        let (evidence, events) = (self.evidence(), self.events_due());
        let mut members = self.members();
        let mut booked = Ok(());
        for site in self.members().filter(|site| self.check_running(*site).is_ok()) {
            let waited = self.deployment.wait_booked(site);
            booked = Watch::new().unless_interrupted("the wait for the books", waited).await;
            if booked.is_err() {
                break;
            }
        }
        self.session.close().await;
        let stopped = stop_all(self.sites.take_all()).await;
        let ended =
            stopped.and_then(|()| members.try_for_each(|site| self.deployment.verify_log(site)));
        let state = match ended {
            Ok(()) => AuditConditions { drained: all_final, events, stopped: true },
            Err(_) => AuditConditions { drained: false, events: EventsDue::None, stopped: false },
        };
        (loadgen_audit::audit(&evidence, state), ended.and(booked))
    }
}

/// Starts all members at once: no site is ready until a majority runs.
pub(crate) async fn start_all(
    deployment: &Deployment,
    witness: Option<u8>,
) -> Result<Vec<Process>, Failure> {
    let started = deployment.sites().map(|site| deployment.start(site));
    let processes = started.collect::<Result<Vec<_>, _>>()?;
    for (site, process) in deployment.sites().zip(&processes) {
        deployment.wait_ready(site, process).await?;
        if witness != Some(site) {
            deployment.wait_channels_up(site, process).await?;
        }
    }
    Ok(processes)
}

/// Stops all processes at the same time, even if one fails.
pub(crate) async fn stop_all(processes: Vec<Process>) -> Result<(), Failure> {
    let mut stopping = Vec::new();
    for process in processes {
        stopping.push(tokio::task::spawn_local(process.stop()));
    }
    let mut all = Ok(());
    for stopped in stopping {
        let lost = |_| Failure::environment("a site's exit was not observed");
        all = all.and(stopped.await.map_err(lost).flatten());
    }
    all
}

/// The counts of the final queries.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub(crate) struct Requery {
    sent: u64,
    responded: u64,
}

impl Requery {
    /// Fails unless every query got a response.
    pub(crate) fn check(self) -> Result<(), Failure> {
        let Self { sent, responded } = self;
        match sent.saturating_sub(responded) {
            0 => Ok(()),
            missing => {
                let text =
                    format_args!("no data: {missing} of {sent} payment queries got no response");
                Err(Failure::new(Exit::Invalid, text))
            }
        }
    }
}

/// In a fresh deployment the seed alone decides the order IDs, and so the channel's reaction to
/// each charge.
fn params(seed: u64, now_ms: u64, config: &StageConfig<'_>, merchants: Vec<String>) -> Params {
    Params {
        seed,
        run_id: Stream::new(seed, RUN_ID_STREAM).below(0, SEEDED_BELOW),
        expire_ms: (now_ms / DAY_MS + 3) * DAY_MS,
        expire_after_ms: config.expire.map_or(0, |time| time.as_millis() as u64),
        mix: config.mix,
        duplicates_ppm: 20_000,
        conflicts_ppm: 10_000,
        bad_signatures_ppm: 0,
        hot_ppm: 0,
        notify: !config.extras.no_events,
        tags: true,
        zipf: ZIPF,
        lag: (config.rate / 2.0).ceil() as u64,
        reach: REACH,
        known: 0,
        currency: config.extras.currency.map(str::to_owned),
        merchants,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_without_a_response_invalidates_the_run() {
        assert_eq!(Requery { sent: 7, responded: 7 }.check(), Ok(()));
        let failure = Requery { sent: 7, responded: 5 }.check().err().unwrap();
        assert_eq!(failure.exit, Exit::Invalid);
        assert!(failure.message.contains("2 of 7 payment queries"));
    }

    #[tokio::test]
    async fn all_processes_are_stopped_even_if_one_fails() {
        let dir = tempfile::tempdir().unwrap();
        let process = |name: &str, script: &str| {
            let mut command = std::process::Command::new("sh");
            let out = dir.path().join(name);
            Process::start(name, command.args(["-c", script]), &out).ok().unwrap()
        };
        let done = dir.path().join("done");
        let ends = format!(
            "trap 'touch {}; exit 0' TERM; echo up; while :; do sleep 0.02; done",
            done.display()
        );
        let processes = vec![process("bad", "echo up; exit 7"), process("good", &ends)];
        while !processes.iter().all(|process| process.printed().contains("up")) {
            tokio::time::sleep(RELOAD_POLL).await;
        }
        let local = tokio::task::LocalSet::new();
        let failure = local.run_until(stop_all(processes)).await.err().unwrap();
        assert!(failure.message.starts_with("bad "), "{}", failure.message);
        assert!(done.exists());
        assert_eq!(local.run_until(stop_all(Vec::new())).await, Ok(()));
    }

    #[test]
    fn order_ids_depend_only_on_the_seed() {
        let config = StageConfig {
            sites: 3,
            relay: false,
            rate: 100.0,
            mix: MIX,
            expire: None,
            faults: &[],
            extras: Extras::default(),
        };
        let merchants = || vec!["M000001".to_owned(), "M000002".to_owned()];
        let order_ids = |seed, now_ms| {
            let plan = Plan::new(params(seed, now_ms, &config, merchants())).unwrap();
            let order_id = |n| plan.out_trade_no(n).as_str().to_owned();
            (0..50).map(order_id).collect::<Vec<String>>()
        };
        // The simulator decides each charge's outcome from its order ID.
        let (now_ms, later_ms) = (1_700_000_000_000, 1_700_000_054_321);
        assert_eq!(order_ids(1, now_ms), order_ids(1, later_ms));
        assert_ne!(order_ids(1, now_ms), order_ids(2, now_ms));
        assert!(params(1, now_ms, &config, merchants()).run_id < SEEDED_BELOW);
    }
}
