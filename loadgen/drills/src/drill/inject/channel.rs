//! Channel faults: the drill replaces the channel's fault plan while it runs.

use super::super::action::FLAP;
use super::super::operators::{MANUAL, doubts};
use super::super::script::{Fault, POLL, Script};
use loadgen_common::{Exit, Failure};
use std::time::{Duration, Instant};

/// Longer than any drill.
const OUTAGE: &str = "--outage=0:3600";

/// Time limit for the operators to decide all payments.
const DECIDED_IN: Duration = Duration::from_secs(30);
/// After this long with nothing to decide, no more cases will come: they only arise from replies
/// that were in flight.
const QUIET: Duration = Duration::from_millis(1_500);

impl Script<'_> {
    pub(super) async fn spoil(&self, faults: &[String], hold: Duration) -> Result<Fault, Failure> {
        let words = faults.join(" ").replace("--", "");
        let mut fault = self.begin(0, format!("channel: {words}")).await;
        self.stage.spoil(Some(faults)).await?;
        tokio::time::sleep(hold).await;
        self.stage.spoil(None).await?;
        self.over(&mut fault, "the provider has recovered");
        Ok(fault)
    }

    pub(super) async fn flap(&self, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.begin(0, "the provider flaps").await;
        let until = Instant::now() + hold;
        let (outage, [silent, sound]) = ([OUTAGE.to_owned()], FLAP);
        while Instant::now() + silent < until {
            self.stage.spoil(Some(&outage)).await?;
            tokio::time::sleep(silent).await;
            self.stage.spoil(None).await?;
            let rest = until.saturating_duration_since(Instant::now());
            tokio::time::sleep(sound.min(rest)).await;
        }
        self.over(&mut fault, "the provider has recovered");
        Ok(fault)
    }

    /// The switch must not trust a reply with a wrong amount, so the payment waits for two
    /// operators. They decide, correctly, that the money moved.
    pub(super) async fn wrong_amounts(
        &self,
        share: &str,
        hold: Duration,
    ) -> Result<Fault, Failure> {
        let faults = [format!("--wrong-amount={share}")];
        let mut fault = self.spoil(&faults, hold).await?;
        let (started, mut decided, mut last) = (Instant::now(), 0_u32, Instant::now());
        while last.elapsed() < QUIET {
            let mut found = 0;
            for site in self.stage.deployment.sites() {
                found += self.decide(site).await?;
            }
            decided += found;
            if found > 0 {
                last = Instant::now();
            }
            if started.elapsed() > DECIDED_IN {
                return Err(Failure::new(
                    Exit::Missed,
                    "operators could not resolve all payments in time",
                ));
            }
            tokio::time::sleep(POLL).await;
        }
        fault.what = format!("{}; two operators decided {decided} payments", fault.what);
        match decided {
            0 => Err(Failure::new(
                Exit::Invalid,
                "no payment with a wrong amount was escalated to operators: raise --rate",
            )),
            _ => Ok(fault),
        }
    }

    /// Two operators decide the payments that wait at a site. Returns their number.
    async fn decide(&self, site: u8) -> Result<u32, Failure> {
        let deployment = &self.stage.deployment;
        let mut decided = 0;
        for doubt in doubts(deployment, site).await?.iter().filter(|doubt| doubt.state == MANUAL) {
            let asked = doubt.amount.to_string();
            let mut decision = vec!["--moved"];
            // The channel charged the requested amount; only its reply was wrong.
            if doubt.said.as_ref().is_some_and(|said| said.moved.is_some()) {
                decision.extend(["--amount", &asked]);
            }
            doubt.decide(deployment, site, &decision).await?;
            decided += 1;
        }
        Ok(decided)
    }
}
