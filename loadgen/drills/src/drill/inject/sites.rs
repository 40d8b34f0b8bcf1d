//! Faults of a site's process and network, which last for `hold`. The *relay* is the proxy between
//! the sites, and a *failback* is a healed site's return to leading a shard.

use super::super::script::{Fault, Script};
use super::evidence;
use loadgen_cluster::CutScope;
use loadgen_common::{Exit, Failure};
use std::time::{Duration, Instant};

/// How often a site is killed while it recovers.
const KILLS_IN_RECOVERY: u32 = 3;
/// Maximum time from a start to the next kill: about how long a start takes.
const RECOVERS_FOR_MS: u64 = 300;
/// The relay setting for no delay and no loss.
pub(super) const NO_DELAY: &str = "delay=0ms jitter=0ms loss=0%";

impl Script<'_> {
    pub(in crate::drill) async fn kill(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.kill_and_catch_up(site, hold).await?;
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    /// Kills a site, restarts it and waits until it has caught up. The catch-up time counts from
    /// the start of the new process, so it includes reading the log.
    pub(in crate::drill) async fn kill_and_catch_up(
        &self,
        site: u8,
        hold: Duration,
    ) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("kill -9 of site {site}")).await;
        self.stage.kill(site).await?;
        tokio::time::sleep(hold).await;
        fault.healed = Instant::now();
        self.stage.start(site).await?;
        self.await_catch_up(&mut fault).await?;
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
            self.stage.spawn(site)?;
            let delay = Duration::from_millis(self.draw(RECOVERS_FOR_MS));
            tokio::time::sleep(delay).await;
            self.stage.kill(site).await?;
        }
        self.stage.start(site).await?;
        self.recover(&mut fault).await?;
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    pub(super) async fn pause(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("site {site} is paused")).await;
        self.stage.freeze(site, true)?;
        tokio::time::sleep(hold).await;
        self.stage.freeze(site, false)?;
        self.recover(&mut fault).await?;
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    pub(in crate::drill) async fn drain(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("drain of site {site}")).await;
        let site_id = site.to_string();
        let deployment = &self.stage.deployment;
        deployment.run_admin(site, &["drain", &site_id]).await?;
        tokio::time::sleep(hold).await;
        if deployment.leaders().await.contains(&site) {
            let text = format_args!("site {site} still leads after its drain");
            return Err(Failure::new(Exit::Missed, text));
        }
        deployment.run_admin(site, &["undrain", &site_id]).await?;
        self.recover(&mut fault).await?;
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    pub(super) async fn restart(&self, site: u8) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("restart of site {site}")).await;
        self.stage.stop(site).await?;
        self.stage.start(site).await?;
        self.recover(&mut fault).await?;
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    /// Cuts a site off. Afterwards it heals only this cut.
    pub(super) async fn cut(
        &self,
        site: u8,
        scope: CutScope,
        hold: Duration,
    ) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("cut {scope}")).await;
        evidence::check_cut(scope, &self.stage.site_relay()?.cut(scope, hold).await?)?;
        self.recover(&mut fault).await?;
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    /// Applies `setting`, such as `delay=5ms loss=1%`, to every packet at the relay. Afterwards it
    /// undoes only that setting.
    pub(super) async fn wan_delay(&self, setting: &str, hold: Duration) -> Result<Fault, Failure> {
        let stage = self.stage;
        let mut fault = self.begin(0, format!("between the sites: {setting}")).await;
        let before = stage.relay_stats().await?.all();
        stage.relay(&format!("set *-* {setting}")).await?;
        tokio::time::sleep(hold).await;
        let (after, round_trips) = (stage.relay_stats().await?.all(), stage.round_trips().await);
        stage.relay(&format!("set *-* {NO_DELAY}")).await?;
        let skipped = evidence::check_delay(setting, hold, [before, after], round_trips)?;
        if let Some(skipped) = skipped {
            println!("{}: {skipped}", fault.what);
            fault.what = format!("{}; {skipped}", fault.what);
        }
        self.end(&mut fault, "the network is back to normal");
        Ok(fault)
    }
}
