//! Measures the ages of this site's backups, and publishes those of the cluster.

use std::fs::{self, Metadata};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::{loss_path, stamp_path, tail_stamp_path};
use crate::clock;
use crate::config::Config;
use crate::metrics::Metrics;
use crate::metrics::backups::Ages;

/// How long a starting site waits for the others' reports before it assumes that none has a backup.
const REPORTS_WAIT: Duration = Duration::from_secs(60);

pub(super) struct AgeMonitor {
    full_stamp: PathBuf,
    tail_stamp: PathBuf,
    loss_marker: PathBuf,
    /// A file that was written when the log was created, and so gives its age.
    identity: PathBuf,
    expects_backups: bool,
    sites: usize,
    started: Instant,
}

impl AgeMonitor {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            full_stamp: stamp_path(config),
            tail_stamp: tail_stamp_path(config),
            loss_marker: loss_path(config),
            identity: config.worker_log().dir.join("identity"),
            expects_backups: config.log.expect_backups,
            sites: config.sites.len(),
            started: Instant::now(),
        }
    }

    pub(super) fn update(&self, metrics: &Metrics) {
        metrics.backup_lost.set(self.loss_marker.exists().into());
        let [full, tail, log] = [&self.full_stamp, &self.tail_stamp, &self.identity]
            .map(|path| fs::metadata(path).ok());
        let Ok(mut backups) = metrics.backups.lock() else { return };
        let succeeded = full.as_ref().filter(|stamp| stamp.len() > 0);
        backups.own = Some(Ages { full_s: succeeded.map(age_s), tail_s: tail.as_ref().map(age_s) });
        let has_reports =
            backups.reports.len() + 1 >= self.sites || self.started.elapsed() > REPORTS_WAIT;
        let log = log.filter(|_| self.expects_backups && has_reports);
        let without_backup_s = full.iter().chain(&log).map(age_s).max();
        let newest = backups.newest(clock::mono_us());
        metrics.backup_age_s.set(newest.full_s.or(without_backup_s).unwrap_or(0));
        metrics.backup_lag_s.set(newest.tail_s.unwrap_or(0));
    }
}

fn age_s(file: &Metadata) -> u64 {
    file.modified().ok().and_then(|time| time.elapsed().ok()).unwrap_or_default().as_secs()
}
