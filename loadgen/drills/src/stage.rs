//! A deployment under load, on which drills and the demo act.
//!
//! It owns the processes and the gateway's session.

mod switches;

use clap::Args;
use loadgen_audit::{Audit, EventsDue, Evidence, Moment, Source};
use loadgen_cluster::{DedicatedRoute, Deployment, Process, Provider, Relay, Served, Setup, Stats};
use loadgen_common::admin::values;
use loadgen_common::authority::Authority;
use loadgen_common::rng::Stream;
use loadgen_common::{Exit, Failure, Stop, Watch, interrupt};
use loadgen_load::acks::AckWriter;
use loadgen_load::drive::{Known, Options, Part, Phase, Session};
use loadgen_load::measure::live::Progress;
use loadgen_load::pace::{Pace, TICK};
use loadgen_load::plan::encode::Encoder;
use loadgen_load::plan::schedule::Arrival;
use loadgen_load::plan::{Mix, Params, Plan, REACH, SEEDED_BELOW};
use loadgen_simulators::web::Kind;
use loadgen_simulators::{PLAN_LOADED, PLAN_REJECTED};
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use switches::Switches;

const DAY_MS: u64 = 86_400_000;
/// The random stream that the run id is drawn from.
const RUN_ID_STREAM: u64 = 400;
pub(crate) const MERCHANTS: u32 = 200;
/// The default.
pub(crate) const MIX: Mix = Mix::of(80, 15, 5);
/// The name of the native channel's plan of faults.
const CHANNEL: &str = "channel";
/// Longest wait until a process confirms a signal.
const TOLD_IN: Duration = Duration::from_secs(5);
const TOLD_POLL: Duration = Duration::from_millis(5);
const ENDS_IN: Duration = Duration::from_secs(15);
/// How often an operator's command is tried, and the pause between.
const OPERATOR_TRIES: u32 = 4;
const OPERATOR_PAUSE: Duration = Duration::from_millis(500);
const SETTLE_MAX: Duration = Duration::from_secs(20);

/// The arguments that drills, the demo and the soak share.
#[derive(Args, Clone, Debug)]
pub(crate) struct StoryArgs {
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
pub(crate) struct Cast<'a> {
    pub(crate) sites: u8,
    pub(crate) relay: bool,
    pub(crate) rate: f64,
    pub(crate) mix: Mix,
    /// Time until a payment expires; `None`: days.
    pub(crate) expire: Option<Duration>,
    /// Faults of the channel, as its arguments.
    pub(crate) faults: &'a [&'a str],
    pub(crate) gear: Gear<'a>,
}

impl Cast<'_> {
    pub(crate) fn check(&self) -> Result<(), Failure> {
        match (1.0..=1_000_000.0).contains(&self.rate) {
            true => Ok(()),
            false => Err(Failure::usage("--rate: expected 1 to 1000000")),
        }
    }
}

pub(crate) type Configure = fn(&Deployment) -> Result<(), Failure>;

/// Equipment that only some drills need.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Gear<'a> {
    /// The fault library under every site.
    pub(crate) shim: bool,
    /// One more site, which may take another's place.
    pub(crate) spare: bool,
    /// An authority of the drill's own, which all sites trust beside the first.
    pub(crate) authority: bool,
    /// The version that all sites run at first.
    pub(crate) earlier: Option<&'a Path>,
    /// Lines of the sites' configurations, and their replacements.
    pub(crate) settings: &'a [(String, String)],
    /// The simulated HTTPS services.
    pub(crate) services: &'a [Served],
    /// Routes with simulators of their own.
    pub(crate) dedicated: &'a [DedicatedRoute],
    /// Half of the cards go to a second acquirer.
    pub(crate) second_acquirer: bool,
    /// As `settings`, for the services' channels and routes.
    pub(crate) tuning: &'a [(String, String)],
    /// Changes the sites' configurations once they have the services' channels.
    pub(crate) configure: Option<Configure>,
    /// The provider that the sites reach through a relay.
    pub(crate) relayed: Option<Provider>,
    /// The last site is a witness.
    pub(crate) witness: bool,
    /// The gateway reaches only site 1.
    pub(crate) local_gateway: bool,
    /// The first of the hundred ports; `None`: any free ones.
    pub(crate) port_base: Option<u16>,
    /// Everything but the gateway starts on a clock that is so many seconds ahead.
    pub(crate) ahead_s: i64,
    /// The gateway leaves all events to a front's webhooks.
    pub(crate) is_deaf: bool,
    /// The gateway has no queue of its own.
    pub(crate) rejects_excess: bool,
    /// The HTTP API server has a hosted checkout.
    pub(crate) checkout: bool,
    /// All merchants share the first account of each service.
    pub(crate) one_account: bool,
    /// The drill assigns the accounts itself.
    pub(crate) no_accounts: bool,
    /// Abandoned orders outlast the run, so nothing waits for them and the audit allows them.
    pub(crate) leaves_open: bool,
    /// The merchants of the load; `None`: [`MERCHANTS`].
    pub(crate) merchants: Option<u32>,
    /// So many further merchants come first, and get no load.
    pub(crate) idle_merchants: u32,
    /// So many cores are reserved for the sites and the HTTP API server.
    pub(crate) cores: Option<u8>,
    /// The folder has the deployment and the services of an earlier run.
    pub(crate) resumes: bool,
}

pub(crate) struct Stage {
    pub(crate) session: Session,
    pub(crate) plan: Rc<Plan>,
    evidence: Evidence,
    pub(crate) authority: Option<Authority>,
    relay: Option<Relay>,
    provider_relay: Option<Relay>,
    witness: Option<u8>,
    channel: Process,
    pub(crate) services: Vec<(Served, Process)>,
    dedicated: Vec<(String, Process)>,
    usual: Vec<String>,
    /// A site with a damaged log: it is left out.
    out: Cell<u8>,
    /// The spare is a member.
    joined: Cell<bool>,
    /// All events had come when the load last settled.
    delivered: Cell<bool>,
    pub(crate) leaves_open: bool,
    switches: Switches,
    rate: f64,
    /// Last, because the processes above write there.
    pub(crate) deployment: Deployment,
}

impl Stage {
    /// Starts everything and connects the gateway, unless told to stop.
    pub(crate) async fn build(args: &StoryArgs, cast: &Cast<'_>) -> Result<Self, Failure> {
        Watch::new().unless_told("start-up", Self::started(args, cast)).await
    }

    async fn started(args: &StoryArgs, cast: &Cast<'_>) -> Result<Self, Failure> {
        cast.check()?;
        let payswitch = args.payswitch.clone().map_or_else(loadgen_audit::payswitch_beside, Ok)?;
        let open = if cast.gear.resumes { Deployment::reopen } else { Deployment::init };
        let mut deployment = open(Setup {
            cell: None,
            payswitch,
            earlier: cast.gear.earlier.map(Path::to_owned),
            dir: args.dir.clone(),
            merchants: cast.gear.idle_merchants + cast.gear.merchants.unwrap_or(MERCHANTS),
            founders: cast.sites,
            spares: cast.gear.spare.into(),
            port_base: cast.gear.port_base,
            ..Setup::default()
        })?;
        deployment.cores = cast.gear.cores.map(loadgen_cluster::Cores::reserve).transpose()?;
        for (from, to) in cast.gear.settings {
            deployment.configure(from, to)?;
        }
        // `init --witness` would leave it out of the gateway's file, which lists the sites to start.
        let witness = cast.gear.witness.then_some(cast.sites);
        if let Some(entry) = witness.map(|site| format!("\nid = {site}\n")) {
            deployment.configure(&entry, &format!("{entry}witness = true\n"))?;
        }
        if cast.gear.shim {
            deployment.install_shim()?;
        }
        if cast.gear.ahead_s != 0 {
            deployment.set_clock(cast.gear.ahead_s)?;
        }
        let authority = match cast.gear.authority {
            true => Some(Authority::beside(&deployment.file("certs/ca.pem"))?),
            false => None,
        };
        let usual: Vec<String> = cast.faults.iter().map(ToString::to_string).collect();
        deployment.write_plan(CHANNEL, &usual)?;
        let plan = format!("--plan={}", deployment.plan_file(CHANNEL).display());
        let channel = deployment.channel(&[plan, format!("--seed={}", args.seed)]).await?;
        let processes = match cast.gear.resumes {
            true => deployment.resume_services(cast.gear.services, args.seed).await?,
            false => deployment.services(cast.gear.services, args.seed).await?,
        };
        let services = cast.gear.services.iter().cloned().zip(processes).collect();
        let mut dedicated =
            deployment.dedicate(cast.gear.services, cast.gear.dedicated, args.seed).await?;
        if cast.gear.second_acquirer {
            dedicated.push(deployment.add_acquirer(args.seed).await?);
        }
        if cast.gear.checkout {
            deployment.add_checkout(cast.gear.services)?;
        }
        cast.gear.tuning.iter().try_for_each(|(from, to)| deployment.configure(from, to))?;
        cast.gear.configure.map_or(Ok(()), |configure| configure(&deployment))?;
        let relay = match cast.relay {
            true => Some(deployment.relay(args.seed).await?),
            false => None,
        };
        let provider_relay = match cast.gear.relayed {
            Some(provider) => Some(deployment.provider_relay(provider, args.seed).await?),
            None => None,
        };
        let switches = all_started(&deployment, witness).await?;
        let mut gateway = deployment.gateway.clone();
        gateway.sites.retain(|site| site.id == 1 || !cast.gear.local_gateway);
        let merchants = gateway.load_merchants()?.split_off(cast.gear.idle_merchants as usize);
        let ids = merchants.iter().map(|merchant| merchant.id.as_str().to_owned()).collect();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let params = params(args.seed, now.as_millis() as u64, cast, ids);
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
            rejects_excess: cast.gear.rejects_excess,
            deadline: Duration::from_secs(10),
            follow: Duration::ZERO,
            pace: Pace::Tick,
            tick: TICK,
            part: Part::ALL,
            stops_early: true,
            events: !cast.gear.is_deaf,
        };
        let encoder = Encoder::new(merchants);
        let session =
            Session::connect(&gateway, Rc::clone(&plan), encoder, Some(writer), options).await?;
        let dump = |site| Source::Dump {
            payswitch: deployment.payswitch.clone(),
            data: deployment.data(site),
        };
        let logs = deployment.places().map(dump).collect();
        let ledger = gateway.channel_ledger_dir.clone();
        let absent = deployment.places().count() - deployment.sites().count();
        let switches = Switches::new(switches, absent);
        let evidence = Evidence { acks, ledger, logs, cell: 0 };
        let stage = Self {
            deployment,
            session,
            plan,
            evidence,
            authority,
            relay,
            provider_relay,
            witness,
            channel,
            services,
            dedicated,
            usual,
            out: Cell::new(0),
            joined: Cell::new(false),
            delivered: Cell::new(false),
            leaves_open: cast.gear.leaves_open,
            switches,
            rate: cast.rate,
        };
        for Served { kind, .. } in cast.gear.services.iter().filter(|_| !cast.gear.no_accounts) {
            let accounts = stage.deployment.accounts(kind)?.into_iter();
            for (merchant, account) in
                accounts.take(if cast.gear.one_account { 1 } else { usize::MAX })
            {
                stage.insist(1, &["account", &merchant, kind.name, &account]).await?;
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
            closed: None,
            live: Progress::Terminal,
            traced: false,
        }
    }

    pub(crate) fn version(&self) -> Option<String> {
        let told = std::process::Command::new(&self.deployment.payswitch).arg("--version").output();
        let told = told.ok().filter(|told| told.status.success())?;
        let text = String::from_utf8_lossy(&told.stdout);
        text.lines().next().map(|line| line.trim().trim_start_matches("payswitch ").to_owned())
    }

    /// Fails unless the site runs.
    pub(crate) fn runs(&self, site: u8) -> Result<(), Failure> {
        self.switches.running(site, |_| Ok(()))
    }

    pub(crate) async fn kill(&self, site: u8) -> Result<(), Failure> {
        self.switches.take(site)?.kill().await;
        self.switches.leave(site)
    }

    pub(crate) async fn stop(&self, site: u8) -> Result<(), Failure> {
        self.switches.take(site)?.stop().await?;
        self.switches.leave(site)
    }

    pub(crate) async fn start(&self, site: u8) -> Result<(), Failure> {
        self.switches.claim(site)?;
        let mut process = self.deployment.start(site)?;
        self.deployment.ready(site, &mut process).await?;
        self.switches.put(site, process)
    }

    /// Stops all members, sets the clock of [`Gear::ahead_s`] right, and starts them again. A
    /// running site would take days to follow its clock.
    pub(crate) async fn restart_in_the_present(&self) -> Result<(), Failure> {
        let sites = || self.deployment.sites();
        let running = sites().map(|site| self.switches.take(site));
        all_stopped(running.collect::<Result<_, _>>()?).await?;
        self.deployment.set_clock(0)?;
        let mut started = sites().zip(all_started(&self.deployment, self.witness).await?);
        started.try_for_each(|(site, process)| self.switches.put(site, process))
    }

    /// Starts a site and does not wait for it.
    pub(crate) fn start_only(&self, site: u8) -> Result<(), Failure> {
        self.switches.claim(site)?;
        self.switches.put(site, self.deployment.start(site)?)
    }

    /// Waits for a site to exit on its own. Returns its exit code and output.
    pub(crate) async fn end_of(&self, site: u8) -> Result<(Option<i32>, String), Failure> {
        let process = self.switches.take_ended(site)?;
        let code = process.end_by_itself(ENDS_IN).await?;
        self.switches.leave(site)?;
        Ok((code, self.printed(site)))
    }

    pub(crate) fn printed(&self, site: u8) -> String {
        let output = self.deployment.file(&format!("site-{site}.out"));
        std::fs::read_to_string(output).unwrap_or_default()
    }

    /// Sends SIGHUP to a site, and waits until `check` sees the effect.
    pub(crate) async fn reload(
        &self,
        site: u8,
        check: impl AsyncFn() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let before = self.printed(site).len();
        self.switches.running(site, Process::hang_up)?;
        let started = Instant::now();
        while let Err(failure) = check().await {
            if started.elapsed() > TOLD_IN {
                let printed = self.printed(site);
                let logged = printed.get(before..).unwrap_or_default().trim();
                let text = format!("{}; after SIGHUP it logged: {logged}", failure.message);
                return Err(Failure::new(failure.exit, text));
            }
            tokio::time::sleep(TOLD_POLL).await;
        }
        Ok(())
    }

    /// Gives the channel these faults; `None`: its usual ones.
    pub(crate) async fn spoil(&self, faults: Option<&[String]>) -> Result<(), Failure> {
        self.replan((CHANNEL, &self.channel), faults.unwrap_or(&self.usual)).await
    }

    /// Gives a service these faults beside its usual ones.
    pub(crate) async fn spoil_service(&self, kind: &Kind, more: &[String]) -> Result<(), Failure> {
        let found = self.services.iter().find(|(served, _)| served.kind == kind);
        let (served, process) =
            found.ok_or_else(|| Failure::usage("this deployment has no such provider"))?;
        self.replan((kind.name, process), &[&served.faults, more].concat()).await
    }

    /// Replaces the faults of a channel of [`Gear::dedicated`], or of the second acquirer.
    pub(crate) async fn spoil_dedicated(
        &self,
        name: &str,
        faults: &[String],
    ) -> Result<(), Failure> {
        let found = self.dedicated.iter().find(|it| it.0 == name);
        let (_, process) = found.ok_or_else(|| Failure::usage("there is no such channel"))?;
        self.replan((name, process), faults).await
    }

    /// Writes a channel's plan of faults, and waits until it counts.
    async fn replan(
        &self,
        (name, channel): (&str, &Process),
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
            if started.elapsed() > TOLD_IN {
                return Err(channel.failure("did not reload its fault plan"));
            }
            tokio::time::sleep(TOLD_POLL).await;
        }
    }

    /// Leaves a site with a damaged log out of the audit. All acknowledged payments must be in the
    /// other logs.
    pub(crate) fn leave_out(&self, site: u8) {
        self.out.set(site);
    }

    fn evidence(&self) -> Evidence {
        let members: Vec<PathBuf> = self.members().map(|site| self.deployment.data(site)).collect();
        let mut evidence = self.evidence.clone();
        evidence
            .logs
            .retain(|log| matches!(log, Source::Dump { data, .. } if members.contains(data)));
        evidence
    }

    /// The sites whose logs count.
    fn members(&self) -> impl Iterator<Item = u8> + use<> {
        let (out, joined, founders) =
            (self.out.get(), self.joined.get(), self.deployment.sites().count() as u8);
        self.deployment.places().filter(move |site| *site != out && (*site <= founders || joined))
    }

    /// Replaces a lost site by the spare, as operators would: under the spare's own number, with an
    /// empty disk.
    pub(crate) async fn replace(&self, lost: u8) -> Result<u8, Failure> {
        let spare = self.deployment.spare();
        let spare = spare.ok_or_else(|| Failure::usage("this deployment has no spare site"))?;
        let other = self.deployment.sites().find(|site| *site != lost).unwrap_or(1);
        self.switches.claim(spare)?;
        let mut process = self.deployment.start(spare)?;
        for (verb, site) in [("add", spare), ("remove", lost)] {
            self.insist(other, &["member", verb, &site.to_string()]).await?;
        }
        self.deployment.ready(spare, &mut process).await?;
        self.deployment.linked(spare, &mut process).await?;
        self.switches.put(spare, process)?;
        self.joined.set(true);
        Ok(spare)
    }

    /// Retries an operator's command, which can fail during a leadership transfer.
    pub(crate) async fn insist(&self, at: u8, words: &[&str]) -> Result<(), Failure> {
        for _ in 1..OPERATOR_TRIES {
            if self.deployment.operate(at, words).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(OPERATOR_PAUSE).await;
        }
        self.deployment.operate(at, words).await
    }

    pub(crate) async fn raise_level(&self) -> Result<(), Failure> {
        self.insist(1, &["level", "raise"]).await
    }

    pub(crate) fn process_id(&self, site: u8) -> Result<u32, Failure> {
        self.switches.running(site, |process| Ok(process.id()))
    }

    pub(crate) fn simulators_busy(&self) -> Result<Vec<Duration>, Failure> {
        self.services.iter().map(|it| &it.1).chain([&self.channel]).map(Process::busy).collect()
    }

    pub(crate) fn freeze(&self, site: u8, frozen: bool) -> Result<(), Failure> {
        self.switches.running(site, |process| match frozen {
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
        for other in self.deployment.places().filter(|other| *other != site) {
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

    /// Asks for payments until they have a final answer, and waits for refunds in doubt and for
    /// events. Returns how many are left.
    pub(crate) async fn settle(&self, stop: &Stop) -> Result<usize, Failure> {
        // A code payment that never arrived there ends after two minutes.
        // An unpaid order at UnionPay ends five minutes after its expiry.
        let bound = if self.services.is_empty() { SETTLE_MAX } else { SETTLE_MAX * 20 };
        self.settle_within(bound, stop).await
    }

    /// As [`Self::settle`], and open payments have only so much time.
    pub(crate) async fn settle_within(
        &self,
        bound: Duration,
        stop: &Stop,
    ) -> Result<usize, Failure> {
        self.delivered.set(false);
        let watch = Watch::new();
        let left = self.session.settle(bound, stop).await?;
        watch.check("the wait for open payments")?;
        if self.leaves_open {
            return Ok(left);
        }
        let settled = async { Ok(self.deployment.settled(bound).await) };
        let open = watch.unless_told("the wait for open payments", settled).await?;
        // A refund's event may come long after its payment's. The sites know both.
        let delivered = async { Ok(self.deployment.delivered(SETTLE_MAX).await) };
        let held = watch.unless_told("the wait for events", delivered).await?;
        self.delivered.set(held == 0);
        Ok(left.max(open as usize).max(held as usize))
    }

    fn events_due(&self) -> EventsDue {
        if self.delivered.get() { EventsDue::All } else { EventsDue::None }
    }

    /// Audits beside the running sites.
    pub(crate) fn audit(&self) -> Result<Audit, Failure> {
        let moment =
            Moment { settled: !self.leaves_open, events: self.events_due(), at_rest: false };
        loadgen_audit::audit(&self.evidence(), moment)
    }

    /// Audits the logs of killed sites, in which payments may be open.
    pub(crate) fn audit_killed(&self) -> Result<Audit, Failure> {
        let moment = Moment { settled: false, events: EventsDue::None, at_rest: false };
        loadgen_audit::audit(&self.evidence(), moment)
    }

    /// Audits a drill that broke off. Payments that are about to end may end. Then the sites are
    /// killed, so that nothing changes during the audit.
    pub(crate) async fn broken_off(self, stop: &Stop) -> Result<Audit, Failure> {
        // The drill has already failed, so a failure to settle is ignored. Earlier signals do not
        // end this wait. It is short, because all sites may be gone.
        interrupt::forget();
        drop(tokio::time::timeout(SETTLE_MAX, self.settle(stop)).await);
        let evidence = self.evidence();
        self.session.close().await;
        for process in self.switches.take_all() {
            process.kill().await;
        }
        loadgen_audit::audit(
            &evidence,
            Moment { settled: false, events: EventsDue::None, at_rest: false },
        )
    }

    /// Queries every payment once more. All sites run, have caught up and know every payment, so a
    /// missing answer would hide evidence from the audit. [`Again::check`] fails on one.
    pub(crate) async fn ask_again(&self, stop: &Stop) -> Result<Again, Failure> {
        let all = self.session.payments(|known| known != Known::Nothing);
        let answers = self.session.query(&all, stop).await?;
        println!("   {} payments queried again, {} responses.", all.len(), answers.answered);
        Ok(Again { asked: all.len() as u64, answered: answers.answered })
    }

    /// Stops the sites, checks their logs and audits.
    pub(crate) async fn end(self) -> Result<Audit, Failure> {
        let (audit, ended) = self.ended().await;
        ended.and(audit)
    }

    /// As [`Self::end`]. If a site does not end as it should, the audit still runs, and allows open
    /// payments.
    pub(crate) async fn ended(self) -> (Result<Audit, Failure>, Result<(), Failure>) {
        let settled = !self.leaves_open;
        self.ended_as(settled).await
    }

    /// As [`Self::ended`]. Unless everything has `settled`, the audit allows open payments.
    pub(crate) async fn ended_as(
        self,
        settled: bool,
    ) -> (Result<Audit, Failure>, Result<(), Failure>) {
        let (evidence, events) = (self.evidence(), self.events_due());
        let mut members = self.members();
        let mut booked = Ok(());
        for site in self.members().filter(|site| self.runs(*site).is_ok()) {
            let waited = self.deployment.booked(site);
            booked = Watch::new().unless_told("the wait for the books", waited).await;
            if booked.is_err() {
                break;
            }
        }
        self.session.close().await;
        let stopped = all_stopped(self.switches.take_all()).await;
        let ended =
            stopped.and_then(|()| members.try_for_each(|site| self.deployment.verify_log(site)));
        let moment = match ended {
            Ok(()) => Moment { settled, events, at_rest: true },
            Err(_) => Moment { settled: false, events: EventsDue::None, at_rest: false },
        };
        (loadgen_audit::audit(&evidence, moment), ended.and(booked))
    }
}

/// Starts all members at once: no site is ready until a majority runs.
pub(crate) async fn all_started(
    deployment: &Deployment,
    witness: Option<u8>,
) -> Result<Vec<Process>, Failure> {
    let started = deployment.sites().map(|site| deployment.start(site));
    let mut switches = started.collect::<Result<Vec<_>, _>>()?;
    for (site, switch) in deployment.sites().zip(&mut switches) {
        deployment.ready(site, switch).await?;
        if witness != Some(site) {
            deployment.linked(site, switch).await?;
        }
    }
    Ok(switches)
}

/// Stops all processes at the same time, even if one fails.
pub(crate) async fn all_stopped(processes: Vec<Process>) -> Result<(), Failure> {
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
pub(crate) struct Again {
    asked: u64,
    answered: u64,
}

impl Again {
    /// Fails unless every query was answered.
    pub(crate) fn check(self) -> Result<(), Failure> {
        let Self { asked, answered } = self;
        match asked.saturating_sub(answered) {
            0 => Ok(()),
            missing => {
                let text =
                    format_args!("no data: {missing} of {asked} payment queries got no response");
                Err(Failure::new(Exit::Invalid, text))
            }
        }
    }
}

/// In a fresh deployment the seed alone decides the payments' numbers, and so the channel's
/// reaction to each charge.
fn params(seed: u64, now_ms: u64, cast: &Cast<'_>, merchants: Vec<String>) -> Params {
    Params {
        seed,
        run_id: Stream::new(seed, RUN_ID_STREAM).below(0, SEEDED_BELOW),
        expire_ms: (now_ms / DAY_MS + 3) * DAY_MS,
        expire_after_ms: cast.expire.map_or(0, |time| time.as_millis() as u64),
        mix: cast.mix,
        duplicates_ppm: 20_000,
        conflicts_ppm: 10_000,
        bad_signatures_ppm: 0,
        hot_ppm: 0,
        notify: !cast.gear.is_deaf,
        tags: true,
        zipf: 0.5,
        lag: (cast.rate / 2.0).ceil() as u64,
        reach: REACH,
        known: 0,
        merchants,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payment_that_was_asked_for_in_vain_is_no_data() {
        assert_eq!(Again { asked: 7, answered: 7 }.check(), Ok(()));
        let failure = Again { asked: 7, answered: 5 }.check().err().unwrap();
        assert_eq!(failure.exit, Exit::Invalid);
        assert!(failure.message.contains("2 of 7 payment queries"));
    }

    #[tokio::test]
    async fn all_are_stopped_whatever_becomes_of_one() {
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
            tokio::time::sleep(TOLD_POLL).await;
        }
        let local = tokio::task::LocalSet::new();
        let failure = local.run_until(all_stopped(processes)).await.err().unwrap();
        assert!(failure.message.starts_with("bad "), "{}", failure.message);
        assert!(done.exists());
        assert_eq!(local.run_until(all_stopped(Vec::new())).await, Ok(()));
    }

    #[test]
    fn numbers_of_payments_are_the_seeds() {
        let cast = Cast {
            sites: 3,
            relay: false,
            rate: 100.0,
            mix: MIX,
            expire: None,
            faults: &[],
            gear: Gear::default(),
        };
        let merchants = || vec!["M000001".to_owned(), "M000002".to_owned()];
        let numbers = |seed, now_ms| {
            let plan = Plan::new(params(seed, now_ms, &cast, merchants())).unwrap();
            let number = |n| plan.out_trade_no(n).as_str().to_owned();
            (0..50).map(number).collect::<Vec<String>>()
        };
        // The channel decides the fates of charges by their numbers.
        let (now_ms, later_ms) = (1_700_000_000_000, 1_700_000_054_321);
        assert_eq!(numbers(1, now_ms), numbers(1, later_ms));
        assert_ne!(numbers(1, now_ms), numbers(2, now_ms));
        assert!(params(1, now_ms, &cast, merchants()).run_id < SEEDED_BELOW);
    }
}
