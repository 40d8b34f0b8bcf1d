//! The drill `bad-days`: a scorecard of the sales that the switch completes while providers, shops
//! or sites have an incident.
//!
//! Each scenario has its own merchants, channels and simulators. So several run side by side in a
//! *round*, and none inherits what the sites have learnt from another.

mod score;
mod table;
#[cfg(test)]
mod tests;

use super::slow_providers::{BALANCED_MAX, SHARDS};
use crate::drill::action::{Needs, Sequence};
use crate::drill::catalogue::{self, Drill};
use crate::drill::script::{Fault, Script};
use crate::drill::targets::Targets;
use crate::peak::{self, Product, SaleOutcome, SaleStream, Traffic};
use crate::sandbox::setup::set_webhook;
use crate::stage::{Extras, Stage};
use futures_util::future::join_all;
use loadgen_cluster::{DedicatedRoute, Deployment, ProviderSetup};
use loadgen_common::{Failure, admin};
use loadgen_simulators::web::ledger::instance_dir;
use loadgen_simulators::wechatpay;
use protocol::id::MchId;
pub(crate) use score::Score;
use std::rc::Rc;
use std::time::Duration;
use table::{BLOCKED, Extra, ROUNDS, Scenario, Standby, Step};
use tokio::time::{Instant, sleep, sleep_until};

/// The number of merchants: enough for one on each shard in each round.
const MERCHANTS: u32 = 240;
/// A healthy wallet, whose payers all pay.
const HEALTHY: [&str; 3] =
    ["--latency=uniform:200ms..400ms", "--payers=1s", "--barcode-payers=0%:1s"];
/// Longer than every deadline, so that the query at an order's expiry saves no sale.
const ORDER_EXPIRY: Duration = Duration::from_secs(150);
/// A barcode payment that never reached its wallet ends after two minutes, or up to six under a
/// scarce quota.
const OPEN_MAX: Duration = Duration::from_secs(360);
/// The wallet retries a callback that a frozen site has missed within this time. Simulated payers
/// also pay orders whose QR code was lost, so that retry can start a refund when nothing is open.
const CALLBACK_RETRY_MAX: Duration = Duration::from_secs(30);
const FREEZES_MS: [u64; 10] = [1_200, 100, 1_000, 1_200, 400, 1_100, 1_200, 700, 1_000, 1_200];
const FREEZE_EVERY: Duration = Duration::from_millis(2_500);
/// Requests per second of the background load on the native (QUIC) channel, which is not scored.
pub(crate) const NATIVE_RATE: f64 = 2.0;
const REFUNDS_PER_SECOND: f64 = 50.0;

pub(crate) const GOALS: &str = "95 % of each scenario's possible sales (80 % under random \
    shedding, 85 % beside a worse standby or at a queue with a budget, 75 to 79 % without one, \
    all where only sites stall) or else its floor, and normal service \
    ten seconds after its trouble (twenty after a queue)";

/// The command line's choices.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Options {
    /// The scenarios to run, instead of the usual ones.
    pub(crate) only: Vec<String>,
    /// Whether to run fewer scenarios, and not to wait for payments in doubt.
    pub(crate) is_quick: bool,
}

/// One scenario of a round, with its shards and route, which do not depend on which other scenarios
/// run.
struct Lane {
    scenario: &'static Scenario,
    run_id: u64,
    shards: Vec<u16>,
    route: DedicatedRoute,
}

pub(crate) fn names() -> Vec<&'static str> {
    ROUNDS.iter().copied().flatten().map(|scenario| scenario.name).collect()
}

pub(crate) fn drill() -> Drill {
    let about = [
        "bad-days",
        "wallets shed, throttle, fail, hang, slow down, queue and lose messages; sites freeze; a \
         refund batch runs; a webhook hangs",
        "each scenario's share of the possible sales, provider requests, elections and recovery",
    ];
    let targets = Targets { bad_days: true, ..Targets::default() };
    let Drill { share, mix, channel, .. } = super::peak_day::drill();
    Drill {
        share,
        mix,
        channel,
        ..catalogue::drill(about, Sequence::BadDays(Options::default()), targets)
    }
}

pub(crate) fn needs() -> Needs {
    let providers = vec![ProviderSetup { kind: &wechatpay::KIND, faults: Vec::new() }];
    Needs { providers, ..super::peak_day::needs() }
}

impl Options {
    fn rounds(&self) -> Vec<Vec<Lane>> {
        let lanes = |round: usize| {
            let is_chosen = |lane: &Lane| match self.only.as_slice() {
                [] => !self.is_quick || round == 0 || round == ROUNDS.len() - 1,
                only => only.iter().any(|name| name == lane.scenario.name),
            };
            Vec::from_iter(
                (0..ROUNDS[round].len()).map(|at| Lane::new(round, at)).filter(is_chosen),
            )
        };
        (0..ROUNDS.len()).map(lanes).filter(|lanes| !lanes.is_empty()).collect()
    }

    pub(crate) fn routes(&self) -> Vec<DedicatedRoute> {
        self.rounds().into_iter().flatten().map(|lane| lane.route).collect()
    }

    pub(crate) fn configure<'a>(&self, gear: &mut Extras<'a>, routes: &'a [DedicatedRoute]) {
        (gear.dedicated, gear.idle_merchants) = (routes, MERCHANTS);
        (gear.no_events, gear.one_account, gear.leaves_open) = (true, true, self.is_quick);
        gear.configure = Some(Deployment::allow_local_webhooks);
    }
}

impl Script<'_> {
    pub(crate) async fn bad_days(
        &self,
        options: &Options,
    ) -> Result<(Vec<Fault>, Vec<Score>), Failure> {
        // Orders that stay open must not expire during the audit.
        let life = if options.is_quick { peak::ORDER_EXPIRY } else { ORDER_EXPIRY };
        let traffic = Traffic::open(self.stage, life).await?;
        self.stage.deployment.wait_balanced(BALANCED_MAX).await?;
        let (mut faults, mut scores) = (Vec::new(), Vec::new());
        println!("{}\n{}", crate::drill::known_misses::LIST, score::HEADER);
        for (number, lanes) in (1..).zip(options.rounds()) {
            self.stable_leaders().await?;
            let mut fault = self.begin(0, format!("round {number}")).await;
            let before = elections(&self.stage.deployment).await?;
            let running = lanes.iter().map(|lane| lane.run(self.stage, &traffic));
            let receipts = join_all(running).await;
            let after = elections(&self.stage.deployment).await?;
            for (lane, receipts) in lanes.iter().zip(receipts) {
                let shards = lane.shards.iter().map(|shard| usize::from(*shard));
                let held = shards.map(|shard| after[shard] - before[shard]).sum();
                let score = Score::new(lane.scenario, &receipts?, held);
                println!("{score}");
                scores.push(score);
            }
            self.end(&mut fault, "the round has ended");
            faults.push(fault);
        }
        if !options.is_quick {
            sleep(CALLBACK_RETRY_MAX).await;
        }
        traffic.close((!options.is_quick).then_some(OPEN_MAX)).await?;
        Ok((faults, scores))
    }
}

impl Lane {
    fn new(round: usize, at: usize) -> Self {
        let scenario = &ROUNDS[round][at];
        // With a shard of its own, a scenario's elections can be told from its neighbours'.
        let is_alone = ROUNDS[round].len() == 1;
        let shards = if is_alone { (0..SHARDS as u16).collect() } else { vec![at as u16] };
        let merchant = |shard: &u16| {
            let shard_of = |id: &str| MchId::parse(id.as_bytes()).map(|id| id.shard(SHARDS as u16));
            let all = (1..=MERCHANTS).map(|number| format!("M{number:06}"));
            all.filter(|id| shard_of(id).ok() == Some(*shard)).nth(round).expect("there are enough")
        };
        let name = scenario.name.replace('.', "-");
        let standby = (scenario.standby != Standby::None).then(|| format!("{name}-2"));
        let route = DedicatedRoute {
            kind: &wechatpay::KIND,
            is_barcode: scenario.product != Product::QrOrder,
            queue_budget_ms: scenario.budget_ms,
            merchants: shards.iter().map(merchant).collect(),
            channels: [name].into_iter().chain(standby).collect(),
        };
        Self { scenario, run_id: (1 + round * SHARDS as usize + at) as u64, shards, route }
    }

    async fn run(&self, stage: &Stage, traffic: &Traffic<'_>) -> Result<Vec<SaleOutcome>, Failure> {
        let (Self { scenario, route, .. }, deployment) = (self, &stage.deployment);
        let shop = traffic.shop(&route.merchants, scenario.product, self.run_id)?;
        let [before, incident, after] = scenario.periods();
        self.sell(stage, &shop, &before).await?;
        tokio::try_join!(self.sell(stage, &shop, &incident), self.disturb(stage, traffic, &shop))?;
        self.sell(stage, &shop, &after).await?;
        let ledger = |name: &String| instance_dir(&deployment.gateway.channel_ledger_dir, name);
        let ledgers: Vec<_> = route.channels.iter().map(ledger).collect();
        let receipts = shop.outcomes(seconds(scenario.deadline_s), &ledgers).await?;
        if scenario.extra == Extra::WebhookHangs {
            traffic.webhook.hang_on_refunds_of(None);
        }
        Ok(receipts)
    }

    async fn sell(
        &self,
        stage: &Stage,
        shop: &Rc<SaleStream>,
        steps: &[Step],
    ) -> Result<(), Failure> {
        let scenario = self.scenario;
        let (_, account) = stage.deployment.accounts(self.route.kind)?.remove(0);
        for &step @ (length_s, faults, _) in steps {
            let of_standby = match scenario.standby {
                Standby::Bad => faults,
                Standby::Blocked if !faults.is_empty() => BLOCKED,
                _ => "",
            };
            let plans = [(scenario.always, faults), ("", of_standby)];
            for (channel, (always, faults)) in self.route.channels.iter().zip(plans) {
                let faults = faults.replace("ACCOUNT", &account);
                stage.set_dedicated_faults(channel, &plan(always, &faults)).await?;
            }
            let start = Instant::now();
            for sale in scenario.sales(step) {
                sleep_until(start + Duration::from_secs_f64(sale.at_s)).await;
                shop.sell_once(sale.then, seconds(scenario.deadline_s));
            }
            sleep_until(start + seconds(length_s)).await;
        }
        Ok(())
    }

    /// Causes the part of the incident that is not at the provider.
    async fn disturb(
        &self,
        stage: &Stage,
        traffic: &Traffic<'_>,
        shop: &Rc<SaleStream>,
    ) -> Result<(), Failure> {
        let (merchant, webhook) = (self.route.merchants[0].as_str(), &traffic.webhook);
        match self.scenario.extra {
            Extra::Nothing | Extra::ShopPolls => return Ok(()),
            Extra::Freeze(sites) => return freeze(stage, sites).await,
            Extra::RefundBatch => {
                let defaults = ["limit", "set", merchant, "--refund-per-minute=50", "--burst=20"];
                stage.retry_admin(1, &defaults).await?;
            }
            Extra::WebhookHangs => {
                webhook.accept(&set_webhook(&stage.deployment, merchant, &webhook.url).await?)?;
                webhook.hang_on_refunds_of(Some(merchant));
            }
        }
        shop.refund_all(REFUNDS_PER_SECOND).await;
        Ok(())
    }
}

/// Returns each shard's number of leader changes, including handovers.
async fn elections(deployment: &Deployment) -> Result<[u64; SHARDS as usize], Failure> {
    let mut sums = [0; SHARDS as usize];
    for site in deployment.sites() {
        let silent = || Failure::environment(format_args!("cannot read site {site}'s metrics"));
        // A busy host can delay a response beyond its timeout.
        let page = deployment
            .retry("metrics", async || deployment.metrics(site).await.ok_or_else(silent))
            .await?;
        let mut won = admin::values::<u64>(&page, "payswitch_shard_elections");
        for sum in &mut sums {
            *sum += won.next().ok_or_else(silent)?;
        }
    }
    Ok(sums)
}

/// Freezes `count` sites at a time, in turns.
async fn freeze(stage: &Stage, count: u8) -> Result<(), Failure> {
    let sites: Vec<_> = stage.deployment.sites().collect();
    for (turn, length) in FREEZES_MS.map(Duration::from_millis).into_iter().enumerate() {
        for (is_frozen, time) in [(true, length), (false, FREEZE_EVERY - length)] {
            let mut chosen = sites.iter().cycle().skip(turn).take(count.into());
            chosen.try_for_each(|site| stage.freeze(*site, is_frozen))?;
            sleep(time).await;
        }
    }
    Ok(())
}

/// A simulator's options: `faults`, and the healthy ones that they do not replace.
fn plan(always: &str, faults: &str) -> Vec<String> {
    let is_kept = |option: &&str| option.split_once('=').is_none_or(|it| !faults.contains(it.0));
    HEALTHY.into_iter().filter(is_kept).chain([always, faults]).map(str::to_owned).collect()
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}
