//! The drill `risk`: triggers each risk rule among ordinary merchants, in observe and freeze mode.
//! The drill *plants* a *pattern* of payments that a rule must report as a *finding*. In freeze
//! mode, a finding also suspends (*freezes*) the merchant.
//!
//! A leader freezes a merchant too quickly for a kill to fall between detection and freeze. So the
//! site to be killed is set only to raise alarms, while the others wait for its freezes. It
//! restarts with their rules, and reads the same payments again.

mod patterns;

use crate::drill::script::{Fault, Script};
use crate::stage::Stage;
use loadgen_audit::Source;
use loadgen_cluster::STATUS_AGE;
use loadgen_common::{Exit, Failure};
use patterns::{Pattern, Shops};
use protocol::id::MchId;
use serde::Serialize;
use serde_json::Value;
use std::time::{Duration, Instant, SystemTime};

pub(in crate::drill) use patterns::{SHOPS, avoid_midnight};

/// The number of merchants in the ordinary load.
pub(crate) const ORDINARY: u32 = 1_000;
/// The books have a low priority, so findings come late on a busy machine.
const FINDING_TIMEOUT: Duration = Duration::from_secs(60);

/// Counts of wrong freezes and findings, from the log and the sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Freezes {
    /// Patterns in freeze mode that did not cause exactly one freeze with their rule as its note.
    pub(crate) not_once: usize,
    /// Freezes of other merchants, including those that were only to be observed.
    pub(crate) of_others: usize,
    /// Findings that were not planted.
    pub(crate) stray_findings: usize,
}

/// The findings and freezes that the planted patterns must cause.
#[derive(Clone, Debug)]
pub(crate) struct Planted {
    found: Vec<Hit>,
    frozen: Vec<Hit>,
}

/// A merchant and the name of a rule.
type Hit = (String, String);

fn hit((shop, pattern): &(MchId, Pattern)) -> Hit {
    (shop.to_string(), pattern.rule().to_owned())
}

/// Lines of the sites' configurations, and their replacements.
pub(crate) fn settings() -> Vec<(String, String)> {
    // After an election on a busy machine, the new leader would freeze merchants before the kill.
    let long_lease = "[replication]\nround_trip_ms = 60".to_owned();
    vec![("[books]".to_owned(), rules("observe")), ("[replication]".to_owned(), long_lease)]
}

/// Returns `[risk]` with the default bounds, but the rule `night` applies all day, and `takings`
/// needs only one earlier day for its mean. The ordinary load has no amount that counts as small.
fn rules(mode: &str) -> String {
    let device = if mode == "freeze" { "alarm" } else { mode };
    format!(
        "[risk]\ntakings = {{ mode = {mode:?}, days_min = 1 }}\n\
         night = {{ mode = {mode:?}, hours = [0, 24], small = {{ CNY = 99 }} }}\n\
         addresses.mode = {mode:?}\ndevice.mode = {device:?}\n\n[books]"
    )
}

impl Script<'_> {
    /// Runs the drill with the merchants that this site leads.
    pub(crate) async fn risk(&self, victim: u8) -> Result<(Fault, Planted), Failure> {
        let (stage, leaders) = (self.stage, self.stable_leaders().await?);
        let all: Vec<u8> = stage.deployment.sites().collect();
        let others: Vec<u8> = all.iter().copied().filter(|site| *site != victim).collect();
        let is_led = |shard: u16| leaders.get(usize::from(shard)) == Some(&victim);
        let shops = Shops::connect(&stage.deployment, is_led).await?;

        let observed = shops.plant_all(0).await?;
        self.await_findings(&all, &observed, "observed").await?;
        self.start_freezing(victim, &others).await?;
        // These stay one payment short, and must not be found.
        shops.plant_all(1).await?;
        let planted = shops.plant_all(0).await?;
        let (freezing, device) = planted.split_at(planted.len() - 1);
        self.await_findings(&[victim], &planted, "alarmed").await?;
        self.await_findings(&others, freezing, "pending").await?;

        let what = format!("kill -9 of site {victim}, between detection and freeze");
        let mut fault = self.begin(victim, what).await;
        stage.kill(victim).await?;
        self.await_findings(&others, freezing, "frozen").await?;
        self.await_findings(&others, device, "alarmed").await?;
        self.await_alarm(others[0], "MerchantFrozen", None).await?;
        self.await_alarm(others[0], "RiskFound", Some("device")).await?;
        for (shop, _) in freezing {
            shops.check_suspended(*shop).await?;
        }
        let released = [self.release(&shops, others[0], freezing[0].0).await?];
        self.await_findings(&others, &released, "released").await?;

        self.write_rules(victim, "alarm", "freeze")?;
        fault.healed = Instant::now();
        stage.start(victim).await?;
        self.await_catch_up(&mut fault).await?;
        self.await_failback(&mut fault).await;
        self.await_findings(&[victim], &released, "released").await?;
        let found = observed.iter().chain(&planted).chain(&released).map(hit).collect();
        Ok((fault, Planted { found, frozen: freezing.iter().map(hit).collect() }))
    }

    async fn start_freezing(&self, victim: u8, others: &[u8]) -> Result<(), Failure> {
        let (deployment, before) = (&self.stage.deployment, SystemTime::now());
        let modes = others.iter().map(|site| (*site, "freeze")).chain([(victim, "alarm")]);
        for (site, mode) in modes {
            let old = self.admin_status(site).await?;
            self.write_rules(site, "observe", mode)?;
            let has_changed = async || {
                if self.admin_status(site).await?["risk"]["digest"] == old["risk"]["digest"] {
                    let text = format!("site {site} still has its old risk rules");
                    return Err(Failure::new(Exit::Missed, text));
                }
                Ok(())
            };
            self.stage.reload(site, has_changed).await?;
        }
        let differs = async || {
            let status = self.admin_status(others[0]).await?;
            let sites = status["risk"]["differs_at"].as_array();
            Ok(sites.is_some_and(|sites| sites.contains(&Value::from(victim))))
        };
        until(&format!("the different risk rules of site {victim} are not reported"), differs)
            .await?;
        let is_saved = |shard| {
            let state = deployment.data(victim).join(format!("books/state/s{shard:03}"));
            state.metadata().and_then(|it| it.modified()).is_ok_and(|at| at > before)
        };
        let all = async || Ok((0..deployment.gateway.shards).all(is_saved));
        until(&format!("site {victim} did not save its risk state"), all).await
    }

    fn write_rules(&self, site: u8, from: &str, to: &str) -> Result<(), Failure> {
        let (from, to) = (rules(from), rules(to));
        let change = |text: &str| text.contains(&from).then(|| text.replace(&from, &to));
        self.stage.deployment.rewrite(site, "[risk]", change)
    }

    /// Releases a shop, which then shows another pattern.
    async fn release(
        &self,
        shops: &Shops<'_>,
        site: u8,
        shop: MchId,
    ) -> Result<(MchId, Pattern), Failure> {
        let args = ["merchant", "resume", shop.as_str(), "--note", "drill"];
        self.stage.deployment.run_admin(site, &args).await?;
        shops.plant(Pattern::Addresses, shop, 0).await?;
        Ok((shop, Pattern::Addresses))
    }

    /// Waits until these sites list all these findings with this outcome.
    async fn await_findings(
        &self,
        sites: &[u8],
        planted: &[(MchId, Pattern)],
        outcome: &str,
    ) -> Result<(), Failure> {
        let wanted: Vec<_> = planted.iter().map(hit).collect();
        for site in sites {
            let lists_all = async || {
                let found = findings(self.stage, *site).await?;
                Ok(wanted.iter().all(|hit| found.iter().any(|it| it.0 == *hit && it.1 == outcome)))
            };
            until(&format!("site {site} does not list {wanted:?} as {outcome}"), lists_all).await?;
        }
        Ok(())
    }

    async fn admin_status(&self, site: u8) -> Result<Value, Failure> {
        parse(&self.stage.deployment.admin_output(site, &["--json", "status"]).await?)
    }

    /// Waits for an alarm. With `rule`, the alarm must mention that rule's configuration key.
    async fn await_alarm(&self, site: u8, name: &str, rule: Option<&str>) -> Result<(), Failure> {
        let is_wanted = |alarm: &Value| {
            let text = alarm["text"].as_str().unwrap_or_default();
            alarm["name"] == name && rule.is_none_or(|rule| text.contains(rule))
        };
        let is_raised = async || {
            let status = self.admin_status(site).await?;
            Ok(status["alarms"].as_array().is_some_and(|all| all.iter().any(is_wanted)))
        };
        until(&format!("site {site} did not raise the alarm {name}"), is_raised).await
    }
}

impl Planted {
    /// Compares with the log and with every site's findings, once the load has ended.
    pub(crate) async fn evaluate(&self, stage: &Stage) -> Result<Freezes, Failure> {
        let mut strays = 0;
        for site in stage.deployment.sites() {
            stage.deployment.wait_booked(site).await?;
            let all = findings(stage, site).await?;
            strays += all.iter().filter(|(hit, _)| !self.found.contains(hit)).count();
        }
        Ok(count_errors(&logged_freezes(stage)?, &self.frozen, strays))
    }
}

/// A site's findings, with their outcomes.
async fn findings(stage: &Stage, site: u8) -> Result<Vec<(Hit, String)>, Failure> {
    let args = ["--json", "risk", "--limit=10000"];
    let report = parse(&stage.deployment.admin_output(site, &args).await?)?;
    let all = report["findings"].as_array().into_iter().flatten();
    Ok(all
        .map(|it| {
            ((first_token(it, "mch_id"), first_token(it, "rule")), first_token(it, "outcome"))
        })
        .collect())
}

/// The suspensions in site 1's log, each with the first word of its note.
fn logged_freezes(stage: &Stage) -> Result<Vec<Hit>, Failure> {
    let deployment = &stage.deployment;
    let (payswitch, data) = (deployment.payswitch.clone(), deployment.data(1));
    let mut all = Vec::new();
    Source::Dump { payswitch, data }.read(&mut |_, line| {
        if line.contains(r#""kind":"suspended""#) {
            let record = parse(line)?;
            all.push((first_token(&record, "mch_id"), first_token(&record, "note")));
        }
        Ok(())
    })?;
    Ok(all)
}

fn count_errors(logged: &[Hit], planted: &[Hit], stray_findings: usize) -> Freezes {
    let is_once = |hit: &Hit| logged.iter().filter(|it| it.0 == hit.0).eq([hit]);
    Freezes {
        not_once: planted.iter().filter(|hit| !is_once(hit)).count(),
        of_others: logged.iter().filter(|it| planted.iter().all(|hit| hit.0 != it.0)).count(),
        stray_findings,
    }
}

async fn until(
    problem: &str,
    holds: impl AsyncFn() -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let started = Instant::now();
    while !holds().await? {
        if started.elapsed() > FINDING_TIMEOUT {
            return Err(Failure::new(Exit::Missed, problem));
        }
        tokio::time::sleep(STATUS_AGE).await;
    }
    Ok(())
}

fn parse(text: &str) -> Result<Value, Failure> {
    serde_json::from_str(text).map_err(|error| {
        Failure::environment(format_args!("payswitch printed invalid JSON: {error}"))
    })
}

/// Returns a JSON string field up to its first space.
fn first_token(object: &Value, key: &str) -> String {
    object[key].as_str().and_then(|text| text.split(' ').next()).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_a_second_and_a_stray_freeze_are_noticed() {
        let of = |shop: &str, rule: &str| (shop.to_owned(), rule.to_owned());
        for (logged, expected) in [
            (vec![of("A", "night")], (0, 0)),
            (vec![], (1, 0)),
            (vec![of("A", "takings")], (1, 0)),
            (vec![of("A", "night"), of("A", "addresses")], (1, 0)),
            (vec![of("A", "night"), of("B", "night")], (0, 1)),
        ] {
            let Freezes { not_once, of_others, .. } = count_errors(&logged, &[of("A", "night")], 0);
            assert_eq!((not_once, of_others), expected, "{logged:?}");
        }
    }
}
