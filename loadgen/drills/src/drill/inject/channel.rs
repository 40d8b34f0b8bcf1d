//! Faults of the native channel, the simulated provider on payswitch's own QUIC protocol. The drill
//! changes the simulator's options while it runs. Each fault lasts for `hold`.

use super::super::action::FLAP;
use super::super::operators::{MANUAL, list_in_doubt};
use super::super::script::{Fault, POLL, Script};
use loadgen_common::{Exit, Failure};
use std::time::{Duration, Instant};

/// Longer than any drill.
const OUTAGE: &str = "--outage=0:3600";

/// Time limit for the operators to decide all payments.
const DECISION_TIMEOUT: Duration = Duration::from_secs(30);
/// After this long with nothing to decide, no more payments will need a decision: only responses
/// that were in flight can cause one.
const QUIET: Duration = Duration::from_millis(1_500);

impl Script<'_> {
    pub(super) async fn channel_faults(
        &self,
        faults: &[String],
        hold: Duration,
    ) -> Result<Fault, Failure> {
        let options = faults.join(" ").replace("--", "");
        let mut fault = self.begin(0, format!("channel: {options}")).await;
        self.stage.set_faults(Some(faults)).await?;
        tokio::time::sleep(hold).await;
        self.stage.set_faults(None).await?;
        self.end(&mut fault, "the provider has recovered");
        Ok(fault)
    }

    pub(super) async fn flap(&self, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.begin(0, "the provider flaps").await;
        let until = Instant::now() + hold;
        let (outage, [silent, healthy]) = ([OUTAGE.to_owned()], FLAP);
        while Instant::now() + silent < until {
            self.stage.set_faults(Some(&outage)).await?;
            tokio::time::sleep(silent).await;
            self.stage.set_faults(None).await?;
            let rest = until.saturating_duration_since(Instant::now());
            tokio::time::sleep(healthy.min(rest)).await;
        }
        self.end(&mut fault, "the provider has recovered");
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
        let mut fault = self.channel_faults(&faults, hold).await?;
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
            if started.elapsed() > DECISION_TIMEOUT {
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
        for doubt in
            list_in_doubt(deployment, site).await?.iter().filter(|doubt| doubt.state == MANUAL)
        {
            let requested = doubt.amount.to_string();
            let mut decision = vec!["--moved"];
            // The channel charged the requested amount; only its reply was wrong.
            if doubt.response.as_ref().is_some_and(|response| response.moved.is_some()) {
                decision.extend(["--amount", &requested]);
            }
            doubt.decide(deployment, site, &decision).await?;
            decided += 1;
        }
        Ok(decided)
    }
}
