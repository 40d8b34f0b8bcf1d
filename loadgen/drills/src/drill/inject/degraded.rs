//! Faults that leave a site partly working, for the time `hold`. A *relay* is a proxy that delays
//! or drops the site's packets, and `evidence` checks that it did.

use super::super::action::SITE_FLAP;
use super::super::scenarios::steady::Baseline;
use super::super::script::{Fault, Script};
use super::evidence;
use super::sites::NO_DELAY;
use loadgen_cluster::{CutScope, Provider, STATUS_AGE};
use loadgen_common::Failure;
use std::time::{Duration, Instant};

impl Script<'_> {
    pub(super) async fn cut_provider(
        &self,
        site: u8,
        provider: Provider,
        hold: Duration,
    ) -> Result<Fault, Failure> {
        let (relay, scope) = (self.stage.provider_relay()?, CutScope::Both(site));
        let mut fault = self.begin(site, format!("site {site} cannot reach its provider")).await;
        let (counts, is_down) =
            tokio::join!(relay.cut(scope, hold), self.loses_channel(site, hold));
        match (provider, counts?) {
            (Provider::Native, counts) => evidence::check_cut(scope, &counts)?,
            // The relay counts only datagrams.
            (Provider::Wallet(_), _) if is_down => {}
            _ => {
                return Err(evidence::no_effect(format_args!(
                    "site {site} reported no channel down"
                )));
            }
        }
        self.recover(&mut fault).await?;
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    /// Whether the site reports a channel as down within this time.
    async fn loses_channel(&self, site: u8, within: Duration) -> bool {
        let started = Instant::now();
        while started.elapsed() + STATUS_AGE < within {
            tokio::time::sleep(STATUS_AGE).await;
            let status = self.stage.deployment.status(site).await;
            if status.is_some_and(|status| status.channels.iter().any(|channel| !channel.up)) {
                return true;
            }
        }
        false
    }

    /// Applies `setting`, such as `delay=50ms`, to every packet to and from a site.
    pub(super) async fn slow_site(
        &self,
        site: u8,
        setting: &str,
        hold: Duration,
    ) -> Result<Fault, Failure> {
        let (relay, scope) = (self.stage.site_relay()?, CutScope::Both(site));
        let mut fault = self.begin(site, format!("links of site {site}: {setting}")).await;
        let before = relay.stats().await?.of(scope);
        relay.command(&format!("set {scope} {setting}")).await?;
        tokio::time::sleep(hold).await;
        let after = relay.stats().await?.of(scope);
        let round_trips = self.stage.round_trips_of(site).await;
        relay.command(&format!("set {scope} {NO_DELAY}")).await?;
        if let Some(skipped) = evidence::check_delay(setting, hold, [before, after], round_trips)? {
            fault.what = format!("{}; {skipped}", fault.what);
        }
        self.recover(&mut fault).await?;
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    /// Isolates a site repeatedly. There is no wait for it to lead again, because a site that keeps
    /// failing must stay a follower for a long time.
    pub(super) async fn flap_site(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let (relay, scope) = (self.stage.site_relay()?, CutScope::Both(site));
        let baseline = Baseline::take(self.stage).await;
        let mut fault = self.begin(site, format!("site {site} flaps")).await;
        let [isolated, connected] = SITE_FLAP;
        for _ in 0..hold.as_millis() / (isolated + connected).as_millis() {
            evidence::check_cut(scope, &relay.cut(scope, isolated).await?)?;
            tokio::time::sleep(connected).await;
        }
        // A custom drill may kill another site meanwhile. The leader changes are then unknown, and
        // a goal for them fails for lack of data.
        if let Ok(baseline) = baseline {
            self.flapped.set(baseline.changes(self.stage).await.ok());
        }
        self.recover(&mut fault).await?;
        Ok(fault)
    }
}
