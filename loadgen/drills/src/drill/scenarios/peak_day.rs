//! The drill `peak-day`: ordinary wallet traffic, while one busy merchant, a provider or a site
//! causes one incident after another. The other merchants are the *bystanders*.
//!
//! A small machine (the *host*) cannot fill a default connection pool to a wallet, so the rate of
//! sales follows the host's RSA speed, and WeChat Pay's pools follow the rate.

use crate::drill::action::{Needs, Sequence};
use crate::drill::catalogue::{self, Drill};
use crate::drill::script::{Fault, Script};
use crate::drill::targets::Targets;
use crate::peak::{self, ABANDONED, LATENCY, LATENCY_S, LEARNING};
use crate::peak::{Capacity, Day, Kill, PhaseFigures, Product, Scope, Traffic};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use loadgen_cluster::{ChannelIds, Deployment};
use loadgen_common::{Exit, Failure};
use loadgen_load::plan::Mix;
use loadgen_simulators::wechatpay::KIND as WECHAT;
use protocol::id::MchId;
use serde::Serialize;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const BUSY_MERCHANT: &str = "M000001";
/// The host's signatures per second for each ordinary sale per second. The sites and the simulators
/// sign about six times for a sale, the peaks are several times higher, and a debug build must fit.
const SIGNATURES_PER_SALE: f64 = 100.0;
/// Each simulator has one thread, so more cores do not help.
const CORES_MAX: usize = 4;
/// The share of a connection pool that new charges can count on.
const CHARGES_SHARE: f64 = 0.75;
const OVERLOAD: f64 = 3.0;
const SLOW_S: f64 = 2.0;
/// Alipay closes an abandoned order two minutes after its expiry.
const OPEN_MAX: Duration = Duration::from_secs(300);

const ORDINARY: &str = "ordinary";
const FLASH_SALE: &str = "flash sale";
const RATE: &str = "configured rate";
const SLOW: &str = "slow provider";
const QUOTA: &str = "quota";
const REFUNDS: &str = "refund batch";
const UNPAID: &str = "unpaid orders";
const DRAIN: &str = "drain";
const KILL: &str = "kill";

pub(crate) const CAPACITY_USED: &str = "% of capacity used";
pub(crate) const GOALS: &str = "no sale fails, except those in flight at the kill and two seconds' \
    excess of a new quota or slowdown; no bystander is rejected before the kill; 90 % of a full \
    pool and 70 % of a quota or configured rate become sales; at most 2.5 provider requests per \
    QR order; every refund succeeds";

/// The command line's choices.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Options {
    /// The bystanders' sales per second. `None`: by the host's speed.
    pub(crate) sales: Option<u32>,
    /// Whether to shorten the phases, and not to wait for abandoned orders to close.
    pub(crate) is_quick: bool,
}

pub(crate) fn drill() -> Drill {
    let about = [
        "peak-day",
        "QR orders and barcodes at two wallets over HTTP; then a flash sale, a configured rate, a \
         slow provider, a quota, a batch of refunds, a drain with many unpaid orders, and a kill",
        "sales completed, rejected and failed in each phase, also for bystanders; provider requests \
         and CPU time per sale",
    ];
    let targets = Targets { peak_day: true, ..Targets::default() };
    let base = catalogue::drill(about, Sequence::PeakDay(Options::default()), targets);
    // The gateway's background load is tiny, because the wallets' sales are what matters.
    Drill { share: 0.001, mix: Mix { wallet: 1, ..Mix::of(0, 0, 0) }, channel: Vec::new(), ..base }
}

pub(crate) fn needs() -> Needs {
    // The peaks keep a small host busy, which must cause no election.
    let long_lease = ("[replication]".to_owned(), "[replication]\nround_trip_ms = 60".to_owned());
    Needs { providers: peak::wallets(), settings: vec![long_lease], ..Needs::default() }
}

/// The drill's rates, per second.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Scale {
    /// The bystanders' sales.
    ordinary: f64,
    /// Each site's connections for WeChat Pay's barcodes. Its QR orders get twice as many.
    connections: u32,
    /// The charge rate of these connections at the usual latency. Alipay gets it as its rate limit.
    capacity: f64,
    /// The quota that the provider enforces in the phase `quota`.
    quota: f64,
}

impl Scale {
    pub(crate) fn new(options: Options) -> Result<Self, Failure> {
        let ordinary = match options.sales {
            Some(sales) => sales.into(),
            None => (signatures_per_second()? / SIGNATURES_PER_SALE).round().max(10.0),
        };
        let connections = 4 * (ordinary / 6.0).round().max(3.0) as u32;
        let capacity = (f64::from(connections) * CHARGES_SHARE / LATENCY_S).round();
        Ok(Self { ordinary, connections, capacity, quota: (capacity / 2.0).round() })
    }

    /// Changes to the sites' channels and routes.
    pub(crate) fn tuning(self) -> Vec<(String, String)> {
        let key = |channel: &str, key: &str, value: u32| {
            let name = format!("\nname = \"{channel}\"\n");
            (name.clone(), format!("{name}{key} = {value}\n"))
        };
        // The busy merchant shows only WeChat Pay's QR codes, so it has no other channel to take.
        let (rule, wechat) = ("[[routes]]\nmethods = [\"QR_CODE\"]\n", ChannelIds::at(0).order);
        let own =
            format!("{rule}merchants = [\"{BUSY_MERCHANT}\"]\nchannels = [{wechat}]\n\n{rule}");
        vec![
            key("wechat", "connections", 2 * self.connections),
            key("wechat-code", "connections", self.connections),
            key("alipay-code", "charges_per_second", self.capacity as u32),
            (rule.to_owned(), own),
        ]
    }

    /// The busy merchant's sales that may fail in a phase, while the sites learn its limit.
    fn failures_max(self, phase: &str) -> f64 {
        let excess = match phase {
            SLOW => self.slowed().0 - self.slowed().1,
            QUOTA => self.quota,
            _ => 0.0,
        };
        (excess * LEARNING.as_secs_f64()).floor()
    }

    /// The busy merchant's rate at the slow provider, and the pool's capacity then.
    fn slowed(self) -> (f64, f64) {
        (self.capacity / 2.0, self.capacity * LATENCY_S / SLOW_S)
    }
}

/// Measures the host's RSA speed once, by the fastest signature, to ignore other programs' load.
fn signatures_per_second() -> Result<f64, Failure> {
    static FASTEST: OnceLock<Option<Duration>> = OnceLock::new();
    let fastest = FASTEST.get_or_init(|| {
        let key = RsaKeyPair::generate(KeySize::Rsa2048).ok()?;
        let sign = |_| {
            let started = Instant::now();
            key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), b"sale", &mut [0; 256]).ok()?;
            Some(started.elapsed())
        };
        (0..200).filter_map(sign).min()
    });
    let fastest = fastest.ok_or_else(|| Failure::environment("cannot sign with an RSA key"))?;
    let cores = std::thread::available_parallelism().map_or(1, |it| it.get().min(CORES_MAX));
    Ok(cores as f64 / fastest.as_secs_f64())
}

pub(crate) fn configure(deployment: &Deployment) -> Result<(), Failure> {
    deployment.set_nice(super::slow_providers::SITE_NICE);
    peak::configure(deployment)
}

/// The drill's result.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PeakDay {
    scale: Scale,
    #[serde(flatten)]
    day: Day,
}

/// A measurement with its bound. A goal without data is not met.
#[derive(Clone, Debug)]
pub(crate) struct Goal {
    pub(crate) what: String,
    pub(crate) is_minimum: bool,
    pub(crate) bound: f64,
    pub(crate) value: Option<f64>,
}

impl PeakDay {
    pub(crate) fn counts(&self) -> impl Iterator<Item = peak::Counts> {
        self.day.phases.iter().flat_map(|it| [it.busy_merchant, it.bystanders])
    }

    /// A late generator spoils the rates, but excuses no failed sale.
    fn is_valid(&self) -> bool {
        let has_failures = |it: &PhaseFigures| {
            let [busy, bystanders] =
                [it.busy_merchant, it.bystanders].map(|it| it.failed - it.in_flight_at_kill);
            bystanders > 0 || busy as f64 > self.scale.failures_max(it.name)
        };
        let Self { day, .. } = self;
        day.is_valid() || day.missing_events > 0 || day.phases.iter().any(has_failures)
    }

    pub(crate) fn goals(&self) -> Vec<Goal> {
        let (Self { scale, day }, mut goals) = (self, Vec::new());
        let mut goal = |what: String, is_minimum, bound: f64, value| {
            goals.push(Goal { what, is_minimum, bound, value });
        };
        for phase in &day.phases {
            let PhaseFigures { name, busy_merchant: busy, bystanders, .. } = *phase;
            let count = |count: u64| (bystanders.offered > 0).then_some(count as f64);
            if busy.offered > 0 {
                let bound = scale.failures_max(name);
                let failed = count(busy.failed - busy.in_flight_at_kill);
                goal(format!("{name}: failed sales of the busy merchant"), false, bound, failed);
            }
            let failed = bystanders.failed - bystanders.in_flight_at_kill;
            let (what, affected) = match name {
                KILL => ("failed sales of bystanders that were not in flight", failed),
                _ => ("failed or rejected sales of bystanders", failed + bystanders.rejected),
            };
            goal(format!("{name}: {what}"), false, 0.0, count(affected));
            let (what, used) = (format!("{name}: {CAPACITY_USED}"), phase.capacity_used);
            let used = used.map(|share| share * 100.0);
            match name {
                FLASH_SALE => goal(what, true, 90.0, used),
                QUOTA => goal(what, true, 70.0, used),
                RATE => {
                    goal(what.clone(), true, 70.0, used);
                    goal(what, false, 110.0, used);
                }
                ORDINARY => {
                    let what = format!("{name}: provider requests per QR order");
                    goal(what, false, 2.5, phase.requests_per_qr_order);
                }
                REFUNDS => {
                    goal(format!("{name}: refunds"), true, scale.capacity, count(phase.refunds))
                }
                UNPAID => goal(
                    format!("{name}: orders left open"),
                    true,
                    scale.capacity,
                    count(busy.abandoned),
                ),
                _ => {}
            }
        }
        let unfinished: u64 = day.phases.iter().map(|it| it.refunds - it.refunds_succeeded).sum();
        goal("refunds that did not succeed".to_owned(), false, 0.0, Some(unfinished as f64));
        goal("missing webhook events".to_owned(), false, 0.0, Some(day.missing_events as f64));
        goals
    }
}

/// What all phases use.
struct Shared<'a> {
    script: &'a Script<'a>,
    traffic: &'a Traffic<'a>,
    scale: Scale,
    length: Duration,
}

impl Script<'_> {
    pub(crate) async fn peak_day(
        &self,
        options: Options,
    ) -> Result<(Vec<Fault>, PeakDay), Failure> {
        let (stage, scale) = (self.stage, Scale::new(options)?);
        let length = Duration::from_secs(if options.is_quick { 8 } else { 20 });
        println!(
            "   bystanders begin {} sales/s; a site's {} connections carry {} barcodes/s",
            scale.ordinary, scale.connections, scale.capacity
        );
        let mut account = String::new();
        for wallet in peak::WALLETS.into_iter().rev() {
            peak::set_wallet(stage, wallet, (LATENCY, ABANDONED), None).await?;
            // At WeChat Pay, the second account is a partner's sub-merchant.
            account = stage.deployment.accounts(wallet)?.swap_remove(1).1;
            stage.retry_admin(1, &["account", BUSY_MERCHANT, wallet.name, &account]).await?;
        }
        stage.deployment.wait_balanced(super::slow_providers::BALANCED_MAX).await?;
        // Unpaid orders must outlive the drain and the kill. If the drill does not wait for their
        // end, they must not expire during the audit either.
        let life = if options.is_quick { peak::ORDER_EXPIRY } else { 4 * length };
        let traffic = Traffic::open(stage, life).await?;
        let (shared, bystanders) =
            (Shared { script: self, traffic: &traffic, scale, length }, traffic.bystanders()?);
        traffic.begin_phase(ORDINARY, None);
        let phases = async {
            sleep(length).await;
            shared.overloads(account.rsplit('/').next().unwrap_or_default()).await?;
            shared.site_faults().await
        };
        let (drain, kill) = tokio::select! {
            faults = phases => faults?,
            () = bystanders.sell(scale.ordinary, crate::drill::LOAD_MAX) => return Err(crate::drill::stopped()),
        };
        let at_ms = peak::now_ms() - kill.at.elapsed().as_millis() as u64;
        let shards = (0..stage.deployment.gateway.shards).filter(|it| kill.affects(*it)).collect();
        let open_max = (!options.is_quick).then_some(OPEN_MAX);
        let day = traffic.finish(Some(Kill { at_ms, shards }), open_max).await?;
        println!("{day}");
        let day = PeakDay { scale, day };
        if !day.is_valid() {
            return Err(Failure::new(Exit::Invalid, "the generator was late; lower --sales"));
        }
        Ok((vec![drain, kill], day))
    }
}

impl Shared<'_> {
    async fn set_wechat(&self, plan: (&str, &str), quota: Option<String>) -> Result<(), Failure> {
        peak::set_wallet(self.script.stage, &WECHAT, plan, quota).await
    }

    /// The site that leads the busy merchant, and all its shards.
    async fn busy_site(&self) -> Result<(u8, Vec<u16>), Failure> {
        let leaders = self.script.stable_leaders().await?;
        let merchant = MchId::parse(BUSY_MERCHANT.as_bytes()).expect("it is a valid ID");
        let site = leaders[usize::from(merchant.shard(leaders.len() as u16))];
        Ok((site, (0..).zip(leaders).filter(|it| it.1 == site).map(|it| it.0).collect()))
    }

    /// The busy merchant exceeds one limit after another, and then refunds what it has sold.
    async fn overloads(&self, sub_merchant: &str) -> Result<(), Failure> {
        let Self { traffic, scale, length, .. } = *self;
        let (wechat, alipay) = (Product::WechatBarcode, Product::AlipayBarcode);
        let (at_wechat, at_alipay) =
            (traffic.busy_merchant(wechat)?, traffic.busy_merchant(alipay)?);
        let limit =
            |per_second, product, scope| Some(Capacity { per_second, product, scope, length });
        let site = Scope::Shards(self.busy_site().await?.1);
        traffic.begin_phase(FLASH_SALE, limit(scale.capacity, wechat, site.clone()));
        at_wechat.sell(OVERLOAD * scale.capacity, length).await;

        traffic.begin_phase(RATE, limit(scale.capacity, alipay, Scope::Cluster));
        at_alipay.sell(OVERLOAD * scale.capacity, length).await;

        self.set_wechat((&format!("{SLOW_S}s"), ABANDONED), None).await?;
        traffic.begin_phase(SLOW, limit(scale.slowed().1, wechat, site));
        at_wechat.sell(scale.slowed().0, length).await;
        // The next phase must find the connections free.
        self.set_wechat((LATENCY, ABANDONED), None).await?;
        sleep(Duration::from_secs_f64(SLOW_S)).await;

        let quota = format!("charges:{}:{sub_merchant}", scale.quota);
        self.set_wechat((LATENCY, ABANDONED), Some(quota)).await?;
        traffic.begin_phase(QUOTA, limit(scale.quota, wechat, Scope::BusyMerchant));
        at_wechat.sell(2.0 * scale.quota, length).await;

        traffic.begin_phase(REFUNDS, None);
        tokio::join!(at_wechat.refund_all(OVERLOAD * scale.capacity), sleep(length));
        Ok(())
    }

    /// Drains and kills the leader of many unpaid orders, whose merchant keeps selling.
    async fn site_faults(&self) -> Result<(Fault, Fault), Failure> {
        let Self { script, traffic, scale, length } = *self;
        let orders = traffic.busy_merchant(Product::QrOrder)?;
        self.set_wechat((LATENCY, "100%"), None).await?;
        traffic.begin_phase(UNPAID, None);
        orders.sell(scale.capacity, length).await;
        let faults = async {
            sleep(Duration::from_secs(1)).await;
            // Polling all these orders at once now takes longer than a charge can wait.
            self.set_wechat(("600ms", ABANDONED), None).await?;
            traffic.begin_phase(DRAIN, None);
            let site = self.busy_site().await?.0;
            let (drain, ()) = tokio::join!(script.drain(site, length / 2), sleep(length));
            let drain = drain?;
            self.set_wechat((LATENCY, ABANDONED), None).await?;
            traffic.begin_phase(KILL, None);
            // Site 1 receives all callbacks, which a deployment's load balancer would move.
            let site = match self.busy_site().await?.0 {
                1 => script.victim(1).await?,
                site => site,
            };
            let (kill, ()) = tokio::join!(script.kill(site, length / 4), sleep(length * 3 / 4));
            Ok((drain, kill?))
        };
        tokio::select! {
            faults = faults => faults,
            () = orders.sell(scale.capacity / 4.0, crate::drill::LOAD_MAX) => Err(crate::drill::stopped()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_with_failed_sales_counts_although_the_generator_was_late() {
        let scale = Scale::new(Options { sales: Some(10), is_quick: true }).unwrap();
        let cases = [(QUOTA, 1, 0, false), (QUOTA, 0, 1, true), (FLASH_SALE, 1, 0, true)];
        for (name, busy, bystanders, is_valid) in cases {
            let mut it = PhaseFigures::default();
            (it.name, it.busy_merchant.failed, it.bystanders.failed) = (name, busy, bystanders);
            let day = Day { phases: vec![it], missing_events: 0, sent_late: 0.02, samples: vec![] };
            assert_eq!(PeakDay { scale, day }.is_valid(), is_valid, "{name}");
        }
    }
}
