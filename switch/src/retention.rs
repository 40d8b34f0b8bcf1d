//! Deletes log archives and providers' bills by age (docs/operate/storage.md#personal-data).

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, UNIX_EPOCH};
use std::{io, thread};

use storage::WholeLog;
use tracing::{info, warn};

use crate::bills;
use crate::bookkeeper::RetentionClock;
use crate::clock;
use crate::config::Config;
use crate::metrics::Metrics;

const INTERVAL: Duration = Duration::from_secs(600);
const BOOKS_POLL: Duration = Duration::from_secs(1);
const DAY_MS: u64 = 86_400_000;

/// Starts the thread if any age limit is configured. It exits when `metrics` is dropped.
pub(crate) fn start(config: &Config, metrics: &Arc<Metrics>) -> io::Result<()> {
    if config.log.archive_days.or(bill_days(config)).is_none() {
        return Ok(());
    }
    let (config, metrics) = (config.clone(), Arc::downgrade(metrics));
    thread::Builder::new()
        .name("retention".to_owned())
        .spawn(move || run(&config, &metrics))
        .map(drop)
}

fn bill_days(config: &Config) -> Option<u32> {
    config.books.as_ref()?.keep_bills_days
}

fn run(config: &Config, metrics: &Weak<Metrics>) {
    storage::disk::become_background();
    let mut trusted_clock = RetentionClock::open(config.data_dir.join("retention-clock.json"));
    while let Some(as_of_ms) = metrics.upgrade().map(|it| it.books.as_of_ms.value()) {
        // New or rebuilt books may not have marked the archives that they need yet.
        if config.books.is_some() && as_of_ms == 0 {
            thread::sleep(BOOKS_POLL);
            continue;
        }
        let now_ms = trusted_clock.read(clock::now());
        if let Some(days) = config.log.archive_days {
            let before_ms = now_ms.saturating_sub(u64::from(days) * DAY_MS);
            report("archives", delete_archives(&config.worker_log().dir, before_ms));
        }
        if let Some(days) = bill_days(config) {
            let folder = bills::folder(&config.data_dir);
            report("bills", bills::retention::delete_old(&folder, days, now_ms));
        }
        thread::sleep(INTERVAL);
    }
}

/// An archive is written after its last record, so no record is deleted early.
fn delete_archives(dir: &Path, before_ms: u64) -> io::Result<u64> {
    let before = UNIX_EPOCH + Duration::from_millis(before_ms);
    let is_old = |name: &str| {
        dir.join(name).metadata().and_then(|it| it.modified()).is_ok_and(|written| written < before)
    };
    WholeLog::open(dir).map_err(io::Error::other)?.expire_archives(is_old).map_err(io::Error::other)
}

fn report(what: &str, deleted: io::Result<u64>) {
    match deleted {
        Ok(0) => {}
        Ok(count) => info!("retention: deleted {count} of the {what}"),
        Err(error) => warn!("retention: cannot delete old {what}, will retry: {error}"),
    }
}
