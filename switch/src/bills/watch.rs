//! Reads the reconciliation results at a site, and reports differing and overdue days as metrics.
//!
//! It runs on its own thread, so that a slow disk blocks nothing else.

use super::Reconciler;
use super::results::Results;
use crate::admin::finance::bills::acceptances;
use crate::clock;
use crate::engine::settings::Settings;
use crate::metrics::Metrics;
use crate::metrics::bills::Days;
use books::Day;
use std::collections::HashMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Watches the results below `bills` for as long as the metrics live, and copies the acceptances in
/// the cluster's `settings` into them.
///
/// # Errors
/// The system cannot create the thread.
pub fn start(
    bills: PathBuf,
    metrics: &Arc<Metrics>,
    settings: impl Fn() -> Option<Settings> + Send + 'static,
) -> io::Result<()> {
    let (metrics, mut watch) = (Arc::downgrade(metrics), Watch::default());
    let run = move || {
        let (mut seen, mut copied) = (None, None);
        while let Some(metrics) = metrics.upgrade() {
            let now_ms = clock::now().wall_us / 1_000;
            let inputs = (version(&bills, now_ms), settings().unwrap_or_default());
            if copied.as_ref() != Some(&inputs) {
                let logged = acceptances::all(&inputs.1);
                let failed = logged
                    .iter()
                    .filter(|it| Reconciler::copy_acceptance(&bills, it, now_ms).is_err());
                copied = (failed.count() == 0).then_some(inputs);
            }
            let current = version(&bills, now_ms);
            if seen.replace(current) != Some(current) {
                let (differing, overdue) = watch.scan(&bills, now_ms);
                metrics.bills.differing.set(differing);
                metrics.bills.overdue.set(overdue);
            }
            drop(metrics);
            std::thread::sleep(POLL_INTERVAL);
        }
    };
    std::thread::Builder::new().name("bills".to_owned()).spawn(run).map(drop)
}

/// Returns a value that changes when the results need a new scan. Results are renamed into their
/// folder, which changes its time; days also become overdue as minutes pass.
pub(super) fn version(bills: &Path, now_ms: u64) -> (Option<SystemTime>, u64) {
    let changed = super::results::folder(bills).metadata().and_then(|it| it.modified());
    (changed.ok(), now_ms / 60_000)
}

/// The files as they were last read, each with its inode and time.
#[derive(Default)]
pub(super) struct Watch(HashMap<PathBuf, ((u64, SystemTime), Results)>);

impl Watch {
    /// The days that differ, and those that are overdue. A file that cannot be read counts as an
    /// overdue day: nothing shows that its account is in order.
    pub(super) fn scan(&mut self, bills: &Path, now_ms: u64) -> (Days, Days) {
        let (mut differing, mut overdue) = (Days::default(), Days::default());
        let unreadable = |path: &Path, error: io::Error| format!("{}: {error}", path.display());
        let paths = Results::files(bills).unwrap_or_else(|error| {
            overdue.add(1, || unreadable(bills, error));
            Vec::new()
        });
        self.0.retain(|path, _| paths.binary_search(path).is_ok());
        for path in paths {
            match self.read(&path) {
                Ok(results) => {
                    add(&mut differing, results, results.differing());
                    add(&mut overdue, results, results.overdue(now_ms));
                }
                Err(error) => overdue.add(1, || unreadable(&path, error)),
            }
        }
        (differing, overdue)
    }

    fn read(&mut self, path: &Path) -> io::Result<&Results> {
        let meta = std::fs::metadata(path)?;
        let version = (meta.ino(), meta.modified()?);
        if self.0.get(path).is_none_or(|(known, _)| *known != version) {
            self.0.insert(path.to_owned(), (version, Results::read(path)?));
        }
        Ok(&self.0[path].1)
    }
}

fn add(sum: &mut Days, results: &Results, mut days: impl Iterator<Item = Day>) {
    if let Some(first) = days.next() {
        let Results { provider, account, .. } = results;
        sum.add(1 + days.count() as u64, || format!("{provider} {account} {first}"));
    }
}
