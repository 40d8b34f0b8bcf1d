//! Faults of a site's process and network.

use super::super::script::{Fault, Script};
use super::evidence;
use loadgen_cluster::Way;
use loadgen_common::{Exit, Failure};
use std::time::{Duration, Instant};

/// How often a site is killed while it recovers.
const KILLS_IN_RECOVERY: u32 = 3;
/// Maximum time from a start to the next kill: about how long a start takes.
const RECOVERS_FOR_MS: u64 = 300;
/// The relay setting for no delay and no loss.
pub(super) const NEAR: &str = "delay=0ms jitter=0ms loss=0%";

impl Script<'_> {
    pub(in crate::drill) async fn kill(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.kill_until_level(site, hold).await?;
        self.returned(&mut fault).await;
        Ok(fault)
    }

    /// Kills a site, restarts it and waits until it has caught up. The catch-up time counts from
    /// the start of the new process, so it includes reading the log.
    pub(in crate::drill) async fn kill_until_level(
        &self,
        site: u8,
        hold: Duration,
    ) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("kill -9 of site {site}")).await;
        self.stage.kill(site).await?;
        tokio::time::sleep(hold).await;
        fault.healed = Instant::now();
        self.stage.start(site).await?;
        self.level(&mut fault).await?;
        Ok(fault)
    }

    pub(super) async fn kill_in_recovery(
        &self,
        site: u8,
        hold: Duration,
    ) -> Result<Fault, Failure> {
        let what = format!("kill -9 of site {site}, {KILLS_IN_RECOVERY} times more in recovery");
        let mut fault = self.begin(site, what).await;
        self.stage.kill(site).await?;
        tokio::time::sleep(hold / 2).await;
        for _ in 0..KILLS_IN_RECOVERY {
            self.stage.start_only(site)?;
            let moment = Duration::from_millis(self.draw(RECOVERS_FOR_MS));
            tokio::time::sleep(moment).await;
            self.stage.kill(site).await?;
        }
        self.stage.start(site).await?;
        self.recover(&mut fault).await?;
        self.returned(&mut fault).await;
        Ok(fault)
    }

    pub(super) async fn pause(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("site {site} is paused")).await;
        self.stage.freeze(site, true)?;
        tokio::time::sleep(hold).await;
        self.stage.freeze(site, false)?;
        self.recover(&mut fault).await?;
        self.returned(&mut fault).await;
        Ok(fault)
    }

    pub(in crate::drill) async fn drain(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("drain of site {site}")).await;
        let number = site.to_string();
        let deployment = &self.stage.deployment;
        deployment.operate(site, &["drain", &number]).await?;
        tokio::time::sleep(hold).await;
        if deployment.leaders().await.contains(&site) {
            let text = format_args!("site {site} still leads after its drain");
            return Err(Failure::new(Exit::Missed, text));
        }
        deployment.operate(site, &["undrain", &number]).await?;
        self.recover(&mut fault).await?;
        self.returned(&mut fault).await;
        Ok(fault)
    }

    pub(super) async fn restart(&self, site: u8) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("restart of site {site}")).await;
        self.stage.stop(site).await?;
        self.stage.start(site).await?;
        self.recover(&mut fault).await?;
        self.returned(&mut fault).await;
        Ok(fault)
    }

    /// Cuts a site off. Afterwards it heals only this cut.
    pub(super) async fn cut(&self, site: u8, way: Way, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("cut {way}")).await;
        evidence::of_cut(way, &self.stage.site_relay()?.cut(way, hold).await?)?;
        self.recover(&mut fault).await?;
        self.returned(&mut fault).await;
        Ok(fault)
    }

    /// Applies `line`, such as `delay=5ms loss=1%`, to every packet at the relay. Afterwards it
    /// undoes only that setting.
    pub(super) async fn distance(&self, line: &str, hold: Duration) -> Result<Fault, Failure> {
        let stage = self.stage;
        let mut fault = self.begin(0, format!("between the sites: {line}")).await;
        let before = stage.relay_stats().await?.all();
        stage.relay(&format!("set *-* {line}")).await?;
        tokio::time::sleep(hold).await;
        let (after, round_trips) = (stage.relay_stats().await?.all(), stage.round_trips().await);
        stage.relay(&format!("set *-* {NEAR}")).await?;
        let left_out = evidence::of_distance(line, hold, [before, after], round_trips)?;
        if let Some(left_out) = left_out {
            println!("{}: {left_out}", fault.what);
            fault.what = format!("{}; {left_out}", fault.what);
        }
        self.over(&mut fault, "the network is back to normal");
        Ok(fault)
    }
}
