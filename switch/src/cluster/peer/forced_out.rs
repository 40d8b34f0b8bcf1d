//! Keeps the survivors of a forced quorum apart from the sites that it removed.
//!
//! A survivor closes every connection with a removed site before any packet passes. The close code
//! tells that site to stop. The greeting cannot carry this: released versions reject a changed
//! greeting, but ignore an unknown code.

use std::time::{Duration, Instant};

use quinn::ApplicationClose;

use super::PeerCore;

/// Only peer links use this close code. Its reason is [`REASON`] and the removed sites' IDs.
const FORCED_OUT: u32 = 66;
const REASON: &str = "a forced quorum has removed these sites:";
/// How long a removed site counts as running after a contact. It exceeds the redial interval.
const RUNNING_FOR: Duration = Duration::from_secs(4);

impl PeerCore {
    /// Returns whether an authenticated site was forced out, and if so records that it still runs.
    pub(super) fn note_if_forced_out(&self, site: u8) -> bool {
        let is_forced_out = self.shared.cluster_view.is_forced_out(site);
        if is_forced_out {
            self.peer(site).second_cluster_seen.set(Some(Instant::now()));
        }
        is_forced_out
    }

    /// Fails with a close code and reason if `site` was forced out.
    pub(super) fn reject_forced_out(&self, site: u8) -> Result<(), (u32, String)> {
        if !self.note_if_forced_out(site) {
            return Ok(());
        }
        let ids = self.forced_out().map(|site| format!(" {site}"));
        Err((FORCED_OUT, REASON.to_owned() + &ids.collect::<String>()))
    }

    /// Stops this site if `site`'s close says that a forced quorum has removed this one.
    pub(super) fn stop_if_forced_out(&self, site: u8, close: &ApplicationClose) {
        let reason = String::from_utf8_lossy(&close.reason);
        let ids = reason.strip_prefix(REASON).filter(|_| close.error_code == FORCED_OUT.into());
        let Some(ids) = ids else { return };
        let theirs: Vec<u8> = ids.split(' ').filter_map(|id| id.parse().ok()).collect();
        // Stop only if the peer's cluster succeeds ours: we never removed the peer, and it lists
        // every site that we know as forced out. Otherwise each side has removed the other, each
        // may have payments of its own, and operators must choose.
        let is_former_member = self.shared.cluster_view.is_removed(site);
        if !is_former_member && self.forced_out().all(|site| theirs.contains(&site)) {
            (self.log.on_forced_out)(site);
        } else {
            self.peer(site).second_cluster_seen.set(Some(Instant::now()));
        }
    }

    pub(super) fn runs_second_cluster(&self, site: u8) -> bool {
        self.peer(site).second_cluster_seen.get().is_some_and(|seen| seen.elapsed() < RUNNING_FOR)
    }

    fn forced_out(&self) -> impl Iterator<Item = u8> {
        let sites = u64::from(self.shared.cluster_view.forced_out()) << 1;
        crate::replica::sites(sites).map(|site| site as u8)
    }
}
