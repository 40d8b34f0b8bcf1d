//! The drill `lifecycle`: kills the leader in each state of authorisations and of profit sharing.
//!
//! An authorisation is captured or voided. A *share* pays a part of a wallet payment to another
//! receiver, and a *finish* then releases the rest to the merchant. `shops` sends these requests
//! over HTTP to the `stage`, the running test deployment. The log shows which states each kill has
//! hit, and the audit checks the money.

mod shops;

use crate::drill::action::{Needs, Sequence};
use crate::drill::catalogue::{self, Drill};
use crate::drill::script::{Fault, Script};
use crate::drill::targets::Targets;
use loadgen_audit::Source;
use loadgen_cluster::{ChannelIds, Deployment, ProviderSetup};
use loadgen_common::{Exit, Failure};
use loadgen_simulators::{acquirer, alipay, wechatpay};
use serde::Deserialize;
use shops::Shops;
use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The options of all simulated providers. They are slow, so that every state lasts, and their late
/// responses come after the timeout.
const FAULTS: [&str; 5] = [
    "--latency=uniform:300ms..800ms",
    "--drop-request=3%",
    "--drop-reply=4%",
    "--late=3%:5500",
    "--duplicate=5%",
];
/// For channel 1, the provider on payswitch's own QUIC protocol. It pays any refund unchecked.
const NATIVE_FAULTS: [&str; 2] = ["--decline=8%", "--unchecked-refunds=100%"];
/// For WeChat Pay. `--time-lapse` divides a wallet's waiting times, as between callbacks, by 600.
const WALLET_FAULTS: [&str; 3] = ["--time-lapse=600", "--system-error=5%", "--refund-closed=10%"];
/// Alipay's queries miss a paid share, so the share is resent and rejected.
const ALIPAY_FAULTS: [&str; 5] = [
    "--time-lapse=600",
    "--system-error=15%",
    "--sharing=slow-query",
    "--sharing=query-error",
    "--sharing=rejects-repeats",
];
/// For the card acquirer's server, the *host*, which approves some amounts only in part.
const HOST_FAULTS: [&str; 3] = ["--decline=3%", "--host-partial=3%", "--system-error=3%"];
/// How long the shops sell before each kill. A payment must have time to reach its finish, after
/// two shares that are sent three seconds apart.
const LEAD: Duration = Duration::from_secs(10);
const DOWN: Duration = Duration::from_secs(2);
/// The most kills in a drill. About every second kill hits the shortest state.
const KILLS_MAX: usize = 15;

/// The state of a payment, with its channel ID. In `finishing`, its finish is in progress.
type State = (&'static str, u16);

fn faults(own: &[&str]) -> Vec<String> {
    FAULTS.iter().chain(own).map(ToString::to_string).collect()
}

pub(crate) fn drill() -> Drill {
    let about = [
        "lifecycle",
        "captures race voids and shares are retried, under lost and late responses; the leader is \
         killed in each of their states",
        "whether each capture and share moves money once",
    ];
    // Requests may fail only with this error code.
    let targets =
        Targets { only: Some(vec!["CHANNEL_UNAVAILABLE".to_owned()]), ..Targets::default() };
    let base = catalogue::drill(about, Sequence::Lifecycle, targets);
    // This `share` is the fraction of the usual background load, which matters less than the shops.
    Drill { share: 0.0025, channel: faults(&NATIVE_FAULTS), ..base }
}

pub(crate) fn needs() -> Needs {
    // A barcode that never reaches Alipay takes minutes to close.
    let mut at_alipay = faults(&ALIPAY_FAULTS);
    at_alipay.retain(|it| !it.starts_with("--drop-request"));
    let providers = vec![
        ProviderSetup { kind: &wechatpay::KIND, faults: faults(&WALLET_FAULTS) },
        ProviderSetup { kind: &alipay::KIND, faults: at_alipay },
        ProviderSetup { kind: &acquirer::KIND, faults: faults(&HOST_FAULTS) },
    ];
    Needs { providers, ..super::cards::host(&[]) }
}

/// Enables authorisations and sharing on the channels.
pub(crate) fn configure(deployment: &Deployment) -> Result<(), Failure> {
    for (kind, keys) in [
        ("native", "authorise_max_h = 1"),
        ("iso8583", "authorise_max_h = 1"),
        ("wechatpay", "sharing = true\nshare_after_ms = 500"),
        ("alipay", "sharing = true\nshare_after_ms = 500"),
    ] {
        let line = format!("\nkind = \"{kind}\"\n");
        deployment.configure(&line, &format!("{line}{keys}\n"))?;
    }
    deployment.configure("keys = \"channels/acquirer-", "keys = \"channels/acquirer-authorise-")
}

fn all_states() -> BTreeSet<State> {
    let [wallet, host] = [0, 2].map(|index| ChannelIds::at(index).order);
    let reserving = ["authorising", "authorised", "capturing", "voiding"];
    let reserving = reserving.into_iter().flat_map(|state| [(state, 1), (state, host)]);
    let sharing =
        [wallet, ChannelIds::at(1).barcode].map(|it| [("sharing", it), ("finishing", it)]);
    reserving.chain(sharing.into_iter().flatten()).collect()
}

fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

impl Script<'_> {
    /// Kills one leader after another, until each state was hit.
    pub(crate) async fn lifecycle(&self) -> Result<Vec<Fault>, Failure> {
        let _server = self.stage.deployment.start_api_server().await?;
        let (mut untested, mut faults, mut victim) = (all_states(), Vec::new(), 0);
        while !untested.is_empty() && faults.len() < KILLS_MAX {
            // A site that was killed repeatedly must wait before it leads again. So the last victim
            // may be the only leader, and is then killed again.
            let site = self.pick(&self.stable_leaders().await?, victim).unwrap_or(victim);
            let (fault, hit) = self.kill_during_sales(site).await?;
            (untested, victim) = (&untested - &hit, fault.site);
            println!("   site {victim} was killed; states still to test: {}", untested.len());
            faults.push(fault);
        }
        match untested.first() {
            None => Ok(faults),
            Some((state, channel)) => {
                let text = format_args!(
                    "no leader was killed while {state} at channel {channel}: try another --seed"
                );
                Err(Failure::new(Exit::Invalid, text))
            }
        }
    }

    /// Returns the states that the kill has hit, once all sales have ended. A card's void needs the
    /// same leader for twice `max_msg_life_ms`, so faster kills would leave every shop waiting for
    /// a void.
    async fn kill_during_sales(&self, site: u8) -> Result<(Fault, BTreeSet<State>), Failure> {
        let deployment = &self.stage.deployment;
        let selling = self.shards_of(site).await?;
        let shops = Shops::open(deployment, &selling).await?;
        tokio::time::sleep(LEAD).await;
        // The shards may have moved meanwhile.
        let leaders = self.stable_leaders().await?;
        let victim = selling.first().map_or(site, |shard| leaders[usize::from(*shard)]);
        let shards = self.shards_of(victim).await?;
        let mut fault = self.begin(victim, format!("kill -9 of site {victim}")).await;
        let killed_us = now_us();
        self.stage.kill(victim).await?;
        tokio::time::sleep(DOWN).await;
        fault.healed = std::time::Instant::now();
        self.stage.start(victim).await?;
        self.await_catch_up(&mut fault).await?;
        shops.close().await?;
        let log = Source::Dump {
            payswitch: deployment.payswitch.clone(),
            data: deployment.data(victim % 3 + 1),
        };
        let hit = tokio::task::spawn_blocking(move || states_at(&log, &shards, killed_us)).await;
        Ok((fault, hit.map_err(Failure::environment)??))
    }

    async fn shards_of(&self, site: u8) -> Result<Vec<u16>, Failure> {
        let leaders = (0..).zip(self.stable_leaders().await?);
        Ok(leaders.filter(|(_, leader)| *leader == site).map(|(shard, _)| shard).collect())
    }
}

/// The fields of a log record that determine a payment's state.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Record {
    shard: u16,
    sequence: u64,
    at_us: u64,
    kind: String,
    #[serde(rename = "for")]
    purpose: String,
    channel: u16,
    authorise: bool,
    sharing: bool,
}

/// The states that authorisations and payments with sharing of these shards had at a time.
fn states_at(log: &Source, shards: &[u16], at_us: u64) -> Result<BTreeSet<State>, Failure> {
    let mut states: HashMap<(u16, u64), State> = HashMap::new();
    log.read(&mut |_, line| {
        let record: Record = serde_json::from_str(line).map_err(Failure::environment)?;
        let key = (record.shard, record.sequence);
        if record.at_us > at_us || !shards.contains(&record.shard) {
            return Ok(());
        }
        if record.authorise || record.sharing {
            states.insert(key, ("authorising", record.channel));
        } else if let Some((state, _)) = states.get_mut(&key) {
            *state = match (&*record.kind, &*record.purpose) {
                ("awaiting", _) => "authorised",
                ("cancel", _) if *state == "authorised" => "voiding",
                ("refund", "CAPTURE") => "capturing",
                ("refund", "SHARE") => "sharing",
                ("refund", "FINISH") => "finishing",
                ("cancel" | "end" | "refund_end", _) => "other",
                _ => *state,
            };
        }
        Ok(())
    })?;
    Ok(states.into_values().collect())
}
