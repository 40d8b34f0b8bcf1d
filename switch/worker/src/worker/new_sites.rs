//! Extends the worker's per-site tables when a reload of the configuration appends sites.
//! Membership changes only through the log.

use storage::disk::Disk;

use super::Worker;

impl<D: Disk> Worker<D> {
    /// The shared view may grow in the middle of a turn, so every table tolerates unknown sites.
    pub(super) fn add_new_sites(&mut self) {
        let sites = self.shared.cluster_view.sites();
        if u64::from(sites) <= self.settings.sites {
            return;
        }
        self.settings.sites = sites.into();
        self.peer_outbox.grow(sites);
        self.levels.grow(sites);
        self.probes.grow(sites);
        self.reach.grow(sites);
        self.watermark.grow(sites);
        if let Some(snapshots) = &mut self.snapshots {
            snapshots.grow(sites);
        }
    }
}
