//! Injects faults into the `stage`, the running test deployment, and undoes them. `Action`
//! describes each fault.

mod certificates;
mod channel;
mod degraded;
mod evidence;
mod log;
mod machine;
mod sites;
pub(super) mod slow_disk;
mod storm;

use super::action::Action;
use super::script::{Fault, Script};
use loadgen_cluster::CutScope;
use loadgen_common::Failure;
use std::time::Duration;

impl Script<'_> {
    /// Injects a fault at a site (0: no particular site), undoes it after `hold` and waits until
    /// the site has caught up. It first waits for an earlier fault on the same site or resource to
    /// end. Fails if the target site is not running.
    pub(super) async fn inject(
        &self,
        action: &Action,
        site: u8,
        hold: Duration,
    ) -> Result<Vec<Fault>, Failure> {
        let _guard = self.locks.acquire(action, site).await;
        if action.hits_a_site() {
            self.stage.check_running(site)?;
        }
        let hold = hold.max(action.min_hold());
        let one = match action {
            Action::Kill => self.kill(site, hold).await,
            Action::KillInRecovery => self.kill_in_recovery(site, hold).await,
            Action::KillInEveryState => self.kill_in_every_state(site, hold).await,
            Action::Pause => self.pause(site, hold).await,
            Action::Drain => self.drain(site, hold).await,
            Action::Restart => self.restart(site).await,
            Action::Isolate => self.cut(site, CutScope::Both(site), hold).await,
            Action::OneWay => {
                let inbound = self.draw(2) == 0;
                let mode = if inbound { CutScope::To(site) } else { CutScope::From(site) };
                self.cut(site, mode, hold).await
            }
            Action::Wan(setting) => self.wan_delay(setting, hold).await,
            Action::SlowSite(setting) => self.slow_site(site, setting, hold).await,
            Action::CutLink => {
                let next = self.stage.deployment.sites().find(|other| *other > site);
                self.cut(site, CutScope::Between(site, next.unwrap_or(1)), hold).await
            }
            Action::CutProvider(provider) => self.cut_provider(site, *provider, hold).await,
            Action::FlapSite => self.flap_site(site, hold).await,
            Action::SlowDisk => self.slow_disk(site, hold).await,
            Action::SyncError => self.sync_error(site, hold).await,
            Action::FullDisk => self.full_disk(site, hold).await,
            Action::ClockStep(seconds) => self.clock_step(site, *seconds, hold).await,
            Action::TornTail => self.torn_tail(site, hold).await,
            Action::DamagedMiddle => self.damaged_middle(site, hold).await,
            Action::LostHistory => self.lost_history(site).await,
            // Certificates: every site gets a new one, or this site's expires.
            Action::Rotate => return self.rotate(hold).await,
            Action::Expire => self.expire(site, hold).await,
            Action::Channel(faults) => self.channel_faults(faults, hold).await,
            Action::WrongAmount(share) => self.wrong_amounts(share, hold).await,
            // The provider alternates between responding and silence.
            Action::Flap => self.flap(hold).await,
            Action::WalletDown(mode) => self.wallet_down(mode, hold).await,
            Action::Reconnect => self.reconnect(hold).await,
            // The shards' leadership moves from site to site.
            Action::Transfers => self.transfers(hold).await,
            Action::SwitchCities => self.switch_cities(hold).await,
            Action::Load(times) => self.load(*times, hold).await,
        };
        one.map(|fault| vec![fault])
    }
}
