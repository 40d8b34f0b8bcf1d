//! What drills with HTTPS services add: kills with payments in every state, and operators for
//! refunds that a service closes and for charges that never reach UnionPay.

use crate::drill::operators::{Doubt, MANUAL, doubts};
use crate::drill::script::{Fault, POLL, Script};
use crate::stage::Stage;
use loadgen_cluster::{Channels, Deployment};
use loadgen_common::number::Number;
use loadgen_common::{Exit, Failure};
use loadgen_simulators::web::ledger;
use loadgen_simulators::{unionpay, wechatpay};
use protocol::channel::order_digest;
use protocol::id::{MchId, OutTradeNo};
use std::collections::HashSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

/// The number of the channel that is no HTTPS service.
const NATIVE: &str = "1";
/// The states that are open at the service: three of attempts, and the last one of refunds.
const OPEN_STATES: [&str; 4] = ["AWAITING", "UNKNOWN", "REVERSING", "PROCESSING"];
/// Longest time for which a kill waits for them.
const STATES_IN: Duration = Duration::from_secs(1);
/// Between two tries of an operator.
const PAUSE: Duration = Duration::from_secs(1);

/// Sends half of the barcodes over API v2. WeChat Pay must be the drill's only provider.
pub(crate) fn add_wechat_v2(deployment: &Deployment) -> Result<(), Failure> {
    let (v3, v2) = (Channels::at(0).code, Channels::at(1).order);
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

/// The states in which a drill's kills must meet a leader.
pub(crate) fn open_states(stage: &Stage) -> Vec<&'static str> {
    match stage.services.iter().map(|(served, _)| served.kind).find(|kind| kind.is_wallet()) {
        Some(_) => OPEN_STATES.to_vec(),
        None => super::cards::OPEN_STATES.to_vec(),
    }
}

impl Script<'_> {
    /// Kills a site once it leads payments in the states that no kill has met yet.
    pub(crate) async fn kill_in_every_state(
        &self,
        site: u8,
        hold: Duration,
    ) -> Result<Fault, Failure> {
        let started = Instant::now();
        let mut unmet = self.unmet.borrow().clone();
        while !unmet.is_empty() {
            let states = self.states_at(site).await;
            unmet = self.unmet.borrow().clone();
            unmet.retain(|state| !states.iter().any(|met| met == state));
            if unmet.is_empty() || started.elapsed() > STATES_IN {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        self.unmet.replace(unmet);
        self.kill(site, hold).await
    }

    /// The states of the open attempts and refunds at the service, in shards that `site` leads.
    async fn states_at(&self, site: u8) -> Vec<String> {
        let deployment = &self.stage.deployment;
        let leaders = deployment.leaders().await;
        let counts = |doubt: &Doubt| {
            leaders.get(usize::from(doubt.shard)) == Some(&site) && doubt.channel != NATIVE
        };
        // If the query fails, no state counts as met.
        let doubts = doubts(deployment, site).await.unwrap_or_default();
        doubts.into_iter().filter(counts).map(|doubt| doubt.state).collect()
    }

    /// Fails unless the kills covered every open state.
    pub(crate) fn every_state_was_met(&self) -> Result<(), Failure> {
        match self.unmet.borrow().first() {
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
/// refunds such an orphan charge. If the service closes that refund, it waits for operators.
pub(crate) async fn attend(stage: &Stage) -> Infallible {
    loop {
        // A refund that they never decide stays open and fails the drill.
        if let Err(failure) = repay_closed_refunds(stage).await.and(fail_lost_charges(stage).await)
        {
            println!("   operators try again: {}", failure.message);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// As the runbook says: first the payer gets the money, then the switch is told.
async fn repay_closed_refunds(stage: &Stage) -> Result<(), Failure> {
    let deployment = &stage.deployment;
    for doubt in doubts(deployment, 1).await?.iter().filter(|doubt| doubt.state == MANUAL) {
        let Some(refund) = doubt.out_refund_no.as_ref().filter(|no| is_orphan(no)) else {
            continue;
        };
        let channel: u16 = doubt.channel.parse().unwrap_or_default();
        let place = (0..stage.services.len()).rfind(|place| Channels::at(*place).order <= channel);
        if let Some(place) = place
            && deployment.repay(stage.services[place].0.kind, refund).await?
        {
            doubt.decide(deployment, 1, &["--refund", refund, "--moved"]).await?;
            println!("   operators repaid refund {refund}, which the provider has closed");
        }
    }
    Ok(())
}

/// UnionPay never proves that a barcode payment has not arrived. Its ledger stands in for the bill
/// that operators would read.
async fn fail_lost_charges(stage: &Stage) -> Result<(), Failure> {
    let place = stage.services.iter().position(|(served, _)| *served.kind == unionpay::KIND);
    let Some(channel) = place.map(|place| Channels::at(place).code.to_string()) else {
        return Ok(());
    };
    let deployment = &stage.deployment;
    let mut waiting = doubts(deployment, 1).await?;
    waiting.retain(|it| it.state == MANUAL && it.channel == channel && it.out_refund_no.is_none());
    if waiting.is_empty() {
        return Ok(());
    }
    let mut booked = HashSet::new();
    ledger::read(&deployment.file("data/channel"), unionpay::KIND.name, |entry| {
        booked.insert(entry.charge.digest);
    })?;
    for doubt in waiting.iter().filter(|it| digest(it).is_some_and(|it| !booked.contains(&it))) {
        doubt.decide(deployment, 1, &["--not-moved"]).await?;
        println!(
            "   operators failed payment {}, which never reached UnionPay",
            doubt.out_trade_no
        );
    }
    Ok(())
}

fn digest(doubt: &Doubt) -> Option<[u8; 16]> {
    let mch_id = MchId::parse(doubt.mch_id.as_bytes()).ok()?;
    Some(order_digest(&mch_id, &OutTradeNo::parse(doubt.out_trade_no.as_bytes()).ok()?))
}

fn is_orphan(refund: &str) -> bool {
    Number::parse_text(refund.as_bytes()).is_some_and(|number| number.kind == b'X')
}
