//! A rolling upgrade under load. The sites are upgraded one by one, one is rolled back and upgraded
//! again, and then the *format level*, the version of the log's records, rises. A last restart
//! tests the handover of leadership at the new level.

use crate::drill::action::Action;
use crate::drill::script::{Fault, Script};
use loadgen_common::{Exit, Failure};
use std::time::Duration;

impl Script<'_> {
    pub(crate) async fn upgrade(&self) -> Result<Vec<Fault>, Failure> {
        let sites: Vec<u8> = self.stage.deployment.sites().collect();
        let mut faults = Vec::new();
        for &site in &sites {
            faults.extend(self.swap_version(site, false).await?);
        }
        // An operator can roll a site back until the format level rises.
        let back = sites[self.draw(sites.len() as u64) as usize];
        for earlier in [true, false] {
            faults.extend(self.swap_version(back, earlier).await?);
        }
        faults.push(self.raise_level().await?);
        faults.extend(self.inject(&Action::Restart, back, Duration::ZERO).await?);
        Ok(faults)
    }

    /// Stops a site and starts the other version in its place.
    async fn swap_version(&self, site: u8, earlier: bool) -> Result<Vec<Fault>, Failure> {
        self.stable_leaders().await?;
        self.stage.deployment.set_earlier(site, earlier);
        let mut faults = self.inject(&Action::Restart, site, Duration::ZERO).await?;
        let version = if earlier { "earlier" } else { "new" };
        for fault in &mut faults {
            fault.what = format!("the {version} version at site {site}");
        }
        Ok(faults)
    }

    async fn raise_level(&self) -> Result<Fault, Failure> {
        self.stable_leaders().await?;
        let before = self.stage.deployment.levels().await;
        let mut fault = self.begin(0, "raising the format level").await;
        self.stage.raise_level().await?;
        self.end(&mut fault, "the format level was raised");
        // The other sites follow their leaders.
        self.stable_leaders().await?;
        let after = self.stage.deployment.levels().await;
        // Two versions may have the same level. The command succeeds only at the newest, and names it.
        let newest = self.stage.deployment.admin_output(1, &["level", "raise"]).await?;
        let rose = after
            .iter()
            .min()
            .is_some_and(|it| newest.contains(&format!("level {it} is in force")));
        let text = || format!("the format level did not rise: {before:?}, then {after:?}");
        if rose { Ok(fault) } else { Err(Failure::new(Exit::Missed, text())) }
    }
}
