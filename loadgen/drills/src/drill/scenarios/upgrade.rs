//! A rolling upgrade under load. The sites are upgraded one by one, one is rolled back and upgraded
//! again, and then the *format level*, the version of the log's records, rises. A last restart
//! tests the handover of leadership at the new level.
//!
//! A cluster below [`FLOOR`] rises to it by itself, as soon as an upgraded site leads shard 0. The
//! earlier version can read that level, so the rollback still works.

use crate::drill::action::Action;
use crate::drill::script::{Fault, POLL, RECOVERY_MAX, Script};
use loadgen_cluster::Deployment;
use loadgen_common::{Exit, Failure};
use std::time::{Duration, Instant};

/// The last release's format level, below which the new version decides nothing.
const FLOOR: u16 = 14;

/// The settings with which the earlier version starts a log at this level, and stays there.
pub(crate) fn settings(level: u16) -> [(String, String); 2] {
    [
        ("\nfirst_level = ".to_owned(), format!("\nfirst_level = {level} # ")),
        ("[replication]".to_owned(), "[replication]\nlevel_after_h = 0".to_owned()),
    ]
}

/// Fails if the earlier version has ignored the [`settings`], because the drill would prove nothing.
pub(crate) async fn check_first_level(deployment: &Deployment, level: u16) -> Result<(), Failure> {
    let found = deployment.levels().await.into_iter().max().unwrap_or(0);
    if found == level {
        return Ok(());
    }
    Err(Failure::usage(format_args!("--from-level: --from began at level {found}, not {level}")))
}

impl Script<'_> {
    pub(crate) async fn upgrade(&self) -> Result<Vec<Fault>, Failure> {
        let sites: Vec<u8> = self.stage.deployment.sites().collect();
        let mut faults = Vec::new();
        for &site in &sites {
            faults.extend(self.swap_version(site, false).await?);
        }
        self.await_floor().await?;
        // An operator can roll a site back until the format level rises further.
        let back = sites[self.draw(sites.len() as u64) as usize];
        for earlier in [true, false] {
            faults.extend(self.swap_version(back, earlier).await?);
        }
        faults.push(self.raise_level().await?);
        faults.extend(self.inject(&Action::Restart, back, Duration::ZERO).await?);
        self.await_floor().await?;
        Ok(faults)
    }

    /// Waits until every replica has reached [`FLOOR`].
    async fn await_floor(&self) -> Result<(), Failure> {
        let started = Instant::now();
        loop {
            let levels = self.stage.deployment.levels().await;
            if levels.iter().min().is_some_and(|lowest| *lowest >= FLOOR) {
                return Ok(());
            }
            if started.elapsed() > RECOVERY_MAX {
                let text = format!("format level {FLOOR} is not in force: {levels:?}");
                return Err(Failure::new(Exit::Missed, text));
            }
            tokio::time::sleep(POLL).await;
        }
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
