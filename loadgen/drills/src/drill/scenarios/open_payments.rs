//! Helpers for drills with HTTPS providers: kills with payments in every open state, and operators
//! who resolve refunds that a provider closes and charges that never reach UnionPay.

use crate::drill::operators::{InDoubtEntry, MANUAL, list_in_doubt};
use crate::drill::script::{Fault, POLL, Script};
use crate::stage::Stage;
use loadgen_cluster::{ChannelIds, Deployment};
use loadgen_common::outbound_id::OutboundId;
use loadgen_common::{Exit, Failure};
use loadgen_simulators::web::ledger;
use loadgen_simulators::{unionpay, wechatpay};
use protocol::channel::order_digest;
use protocol::id::{MchId, OutTradeNo};
use std::collections::HashSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

/// The ID of the native channel, whose simulator uses payswitch's own QUIC protocol.
const NATIVE: &str = "1";
/// The states that are open at a provider: three of charges, then one of refunds.
const OPEN_STATES: [&str; 4] = ["AWAITING", "UNKNOWN", "REVERSING", "PROCESSING"];
/// The longest time that a kill waits for these states.
const STATES_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two rounds of the operators.
const PAUSE: Duration = Duration::from_secs(1);

/// Sends half of the barcodes over API v2. WeChat Pay must be the drill's only provider.
pub(crate) fn add_wechat_v2(deployment: &Deployment) -> Result<(), Failure> {
    let (v3, v2) = (ChannelIds::at(0).barcode, ChannelIds::at(1).order);
    let access = deployment.addresses(&wechatpay::KIND).map(|it| format!("https://{it}"));
    let route = "[[routes]]\nmethods = [\"MICROPAY\"]\nchannels =";
    let tables = format!(
        r#"[[channels]]
number = {v2}
name = "wechat-code-v2"
kind = "wechatpay"
product = "code-v2"
keys = "channels/wechat-v2.toml"
access = {access:?}
ca = "channels/wechat-ca.pem"
reverse_after_ms = 15000
refund_plan_ms = [1000, 3000]

{route} [{v3}, {v2}]
weights = [1, 1]"#
    );
    deployment.configure(&format!("{route} [{v3}]"), &tables)
}

/// Returns the states that a drill's kills must interrupt.
pub(crate) fn open_states(stage: &Stage) -> Vec<&'static str> {
    match stage.providers.iter().map(|(served, _)| served.kind).find(|kind| kind.is_wallet()) {
        Some(_) => OPEN_STATES.to_vec(),
        None => super::cards::OPEN_STATES.to_vec(),
    }
}

impl Script<'_> {
    /// Kills a site once it leads payments in the states that no kill has hit yet.
    pub(crate) async fn kill_in_every_state(
        &self,
        site: u8,
        hold: Duration,
    ) -> Result<Fault, Failure> {
        let started = Instant::now();
        let mut untested = self.untested.borrow().clone();
        while !untested.is_empty() {
            let states = self.states_at(site).await;
            untested = self.untested.borrow().clone();
            untested.retain(|state| !states.iter().any(|met| met == state));
            if untested.is_empty() || started.elapsed() > STATES_TIMEOUT {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        self.untested.replace(untested);
        self.kill(site, hold).await
    }

    /// The states of the open attempts and refunds at the provider, in shards that `site` leads.
    async fn states_at(&self, site: u8) -> Vec<String> {
        let deployment = &self.stage.deployment;
        let leaders = deployment.leaders().await;
        let counts = |entry: &InDoubtEntry| {
            leaders.get(usize::from(entry.shard)) == Some(&site) && entry.channel != NATIVE
        };
        // If the query fails, no state counts as met.
        let entries = list_in_doubt(deployment, site).await.unwrap_or_default();
        entries.into_iter().filter(counts).map(|entry| entry.state).collect()
    }

    /// Fails unless the kills covered every open state.
    pub(crate) fn check_states_covered(&self) -> Result<(), Failure> {
        match self.untested.borrow().first() {
            None => Ok(()),
            Some(state) => {
                let text = format_args!(
                    "no leader was killed while a payment or refund was {state}: raise --rate"
                );
                Err(Failure::new(Exit::Invalid, text))
            }
        }
    }
}

/// Acts as the operators until the future is dropped.
///
/// The simulated payers also pay orders that the switch gave up before showing them. The switch
/// refunds such an orphan charge. If the provider closes that refund, it waits for operators.
pub(crate) async fn act_as_operators(stage: &Stage) -> Infallible {
    loop {
        // A refund that they never decide stays open and fails the drill.
        if let Err(failure) = repay_closed_refunds(stage).await.and(fail_lost_charges(stage).await)
        {
            println!("   operators try again: {}", failure.message);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Follows the runbook: repays the payer first, and then reports that to the switch.
async fn repay_closed_refunds(stage: &Stage) -> Result<(), Failure> {
    let deployment = &stage.deployment;
    for entry in list_in_doubt(deployment, 1).await?.iter().filter(|entry| entry.state == MANUAL) {
        let Some(refund) = entry.out_refund_no.as_ref().filter(|no| is_orphan(no)) else {
            continue;
        };
        let channel: u16 = entry.channel.parse().unwrap_or_default();
        let index =
            (0..stage.providers.len()).rfind(|index| ChannelIds::at(*index).order <= channel);
        if let Some(index) = index
            && deployment.repay(stage.providers[index].0.kind, refund).await?
        {
            entry.decide(deployment, 1, &["--refund", refund, "--moved"]).await?;
            println!("   operators repaid refund {refund}, which the provider has closed");
        }
    }
    Ok(())
}

/// UnionPay never proves that a barcode payment has not arrived. Its ledger stands in for the bill
/// that operators would read.
async fn fail_lost_charges(stage: &Stage) -> Result<(), Failure> {
    let index = stage.providers.iter().position(|(provider, _)| *provider.kind == unionpay::KIND);
    let Some(channel) = index.map(|index| ChannelIds::at(index).barcode.to_string()) else {
        return Ok(());
    };
    let deployment = &stage.deployment;
    let mut waiting = list_in_doubt(deployment, 1).await?;
    waiting.retain(|it| it.state == MANUAL && it.channel == channel && it.out_refund_no.is_none());
    if waiting.is_empty() {
        return Ok(());
    }
    let mut booked = HashSet::new();
    ledger::read(&deployment.file("data/channel"), unionpay::KIND.name, |entry| {
        booked.insert(entry.charge.digest);
    })?;
    for payment in waiting.iter().filter(|it| digest(it).is_some_and(|it| !booked.contains(&it))) {
        payment.decide(deployment, 1, &["--not-moved"]).await?;
        println!(
            "   operators failed payment {}, which never reached UnionPay",
            payment.out_trade_no
        );
    }
    Ok(())
}

fn digest(entry: &InDoubtEntry) -> Option<[u8; 16]> {
    let mch_id = MchId::parse(entry.mch_id.as_bytes()).ok()?;
    Some(order_digest(&mch_id, &OutTradeNo::parse(entry.out_trade_no.as_bytes()).ok()?))
}

fn is_orphan(refund: &str) -> bool {
    OutboundId::parse_text(refund.as_bytes()).is_some_and(|id| id.kind == b'X')
}
