//! Reports the checkpoints that were set aside. The files are the alarm's only state, so it
//! survives restarts and ends when an operator deletes them.

use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{io, thread};

use storage::Checkpoints;
use tracing::error;

use crate::metrics::Metrics;

const INTERVAL: Duration = Duration::from_secs(5);

/// Starts the thread, which exits when `metrics` is dropped.
pub(super) fn start(checkpoints: Checkpoints, metrics: &Arc<Metrics>) -> io::Result<()> {
    let (thread, metrics) = (thread::Builder::new(), Arc::downgrade(metrics));
    thread.name("damage-watch".into()).spawn(move || watch(checkpoints, &metrics)).map(drop)
}

fn watch(mut checkpoints: Checkpoints, metrics: &Weak<Metrics>) {
    let mut reported = Vec::new();
    while let Some(metrics) = metrics.upgrade() {
        // The last count stays while the directory cannot be listed.
        if let Ok(files) = checkpoints.list_damaged() {
            for file in files.iter().filter(|file| !reported.contains(*file)) {
                error!(
                    "{} is damaged and was set aside: see docs/RUNBOOK.md, Checkpoint damaged",
                    file.display()
                );
            }
            metrics.checkpoints_damaged.set(files.len() as u64);
            reported = files;
        }
        drop(metrics);
        thread::sleep(INTERVAL);
    }
}
