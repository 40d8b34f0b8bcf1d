//! The exercise of docs/operate/cities.md: a planned switch to the second city, and back.
//!
//! The first city has the smallest majority of the sites, which are preferred as leaders.

use super::slow_providers;
use crate::drill::action::{Action, Sequence};
use crate::drill::catalogue::{self, Drill};
use crate::drill::losses::LossGoal;
use crate::drill::script::{Fault, Script};
use crate::drill::targets::Targets;
use futures_util::future::try_join_all;
use loadgen_cluster::Deployment;
use loadgen_common::{Exit, Failure};
use std::time::Duration;

pub(crate) fn drill() -> Drill {
    let about = "an operator switches to the second city, the first city is powered off and \
                 returns, and the operator switches back";
    let targets = Targets {
        losses: Some(LossGoal::Handover),
        no_failure: true,
        cannot_pay_ms: Some(500.0),
        ..Targets::default()
    };
    let texts = ["city-switch", about, "how long merchants could not take payments"];
    catalogue::drill(texts, Sequence::One(Action::SwitchCities), targets)
}

/// The sites of the first city, and those of the second.
fn cities(deployment: &Deployment) -> (Vec<u8>, Vec<u8>) {
    let majority = deployment.sites().count() / 2 + 1;
    deployment.sites().partition(|site| usize::from(*site) <= majority)
}

pub(crate) fn configure(deployment: &Deployment) -> Result<(), Failure> {
    deployment.prefer_sites(cities(deployment).0.len() as u8)?;
    // A custom mix has no slow providers.
    match deployment.read("site-1.toml")?.contains("iso8583") {
        true => slow_providers::configure(deployment),
        false => Ok(()),
    }
}

impl Script<'_> {
    pub(in crate::drill) async fn switch_cities(&self, hold: Duration) -> Result<Fault, Failure> {
        let (stage, (first, second)) = (self.stage, cities(&self.stage.deployment));
        self.check_led_by(&first).await?;
        let mut fault = self.begin(0, "switch to the second city").await;
        let ids = Vec::from_iter(second.iter().map(u8::to_string));
        let mut command = vec!["switch", "to"];
        command.extend(ids.iter().map(String::as_str));
        command.extend((second.len() == 1).then_some("--single-voter"));
        stage.deployment.run_admin(second[0], &command).await?;
        // The first city completes the requests that it has taken.
        tokio::time::sleep(hold.max(slow_providers::RESPONDED_WITHIN)).await;
        self.check_led_by(&second).await?;

        stage.session.note("the first city is powered off".to_owned());
        try_join_all(first.iter().map(|site| stage.kill(*site))).await?;
        tokio::time::sleep(hold).await;
        self.check_led_by(&second).await?;

        stage.session.note("the first city returns".to_owned());
        try_join_all(first.iter().map(|site| stage.start_serving(*site))).await?;
        self.check_voters(second[0], second.len()).await?;
        stage.deployment.run_admin(second[0], &["switch", "back"]).await?;
        stage.deployment.wait_balanced(slow_providers::BALANCED_MAX).await?;
        self.check_led_by(&first).await?;
        self.check_voters(second[0], first.len() + second.len()).await?;
        self.end(&mut fault, "switched back");
        Ok(fault)
    }

    /// Fails unless a site sees `count` voters in every shard.
    async fn check_voters(&self, site: u8, count: usize) -> Result<(), Failure> {
        let status = self.stage.deployment.status(site).await;
        if status.is_some_and(|it| it.shards.iter().all(|shard| shard.voters.len() == count)) {
            return Ok(());
        }
        let text = format_args!("site {site} does not report {count} voters for every shard");
        Err(Failure::new(Exit::Missed, text))
    }

    async fn check_led_by(&self, city: &[u8]) -> Result<(), Failure> {
        let leaders = self.stable_leaders().await?;
        if leaders.iter().all(|leader| city.contains(leader)) {
            return Ok(());
        }
        let text =
            format_args!("sites {city:?} should lead every shard; the leaders are {leaders:?}");
        Err(Failure::new(Exit::Missed, text))
    }
}
