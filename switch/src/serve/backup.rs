//! Runs a low-priority thread that reads the history for `payswitch backup`, and reports the age of
//! the last backup.

mod age;

use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{io, thread};

use bytes::Bytes;
use history::History;
use tokio::sync::oneshot;

use crate::admin::control::{ControlError, PendingReply};
use crate::backup::{RowQuery, read_rows};
use crate::config::Config;
use crate::metrics::Metrics;
use age::AgeMonitor;

const QUERIES_MAX: usize = 4;
/// The pause after each chunk of 256 KiB, which limits all backups together to 64 MiB/s.
const THROTTLE: Duration = Duration::from_millis(4);
const AGE_INTERVAL: Duration = Duration::from_secs(1);

type Job = (RowQuery, oneshot::Sender<Result<Bytes, ControlError>>);

/// The file whose modification time is that of the last backup. It is empty, and has the time of
/// the first attempt, until one succeeds.
pub(crate) fn stamp_path(config: &Config) -> PathBuf {
    config.data_dir.join("last-backup")
}

/// The file whose modification time is how far the continuous backup reaches, or when it began.
pub(crate) fn tail_stamp_path(config: &Config) -> PathBuf {
    config.data_dir.join("last-tail")
}

/// The file that raises the alarm about a purged remote, until an operator deletes it.
pub(crate) fn loss_path(config: &Config) -> PathBuf {
    config.data_dir.join("backup-lost")
}

/// A handle to the backup thread, which exits when this is dropped.
pub struct RowReader(SyncSender<Job>);

impl RowReader {
    pub(super) fn start(
        config: &Config,
        history: &Arc<dyn History>,
        metrics: &Arc<Metrics>,
    ) -> io::Result<Self> {
        let (sender, jobs) = mpsc::sync_channel(QUERIES_MAX);
        let (history, metrics) = (Arc::downgrade(history), Arc::clone(metrics));
        let (thread, monitor) =
            (thread::Builder::new().name("backup".into()), AgeMonitor::new(config));
        thread.spawn(move || run(&jobs, &history, &monitor, &metrics))?;
        Ok(Self(sender))
    }

    /// Queues a read of the history. Returns `None` if the queue is full.
    pub(super) fn read(&self, query: RowQuery) -> Option<PendingReply<Bytes>> {
        let (sender, response) = oneshot::channel();
        self.0.try_send((query, sender)).ok().map(|()| response)
    }
}

fn run(jobs: &Receiver<Job>, history: &Weak<dyn History>, monitor: &AgeMonitor, metrics: &Metrics) {
    storage::disk::become_background();
    loop {
        monitor.update(metrics);
        let (query, response) = match jobs.recv_timeout(AGE_INTERVAL) {
            Ok(job) => job,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let Some(rows) = history.upgrade().map(|it| read_rows(&*it, query)) else { return };
        drop(response.send(rows.map_err(|error| ControlError::Failed(error.to_string()))));
        thread::sleep(THROTTLE);
    }
}
