//! Opens the site's history (its on-disk store of final payments), and runs the threads that merge
//! its index, scrub it for damage, and report on its background work.

use std::path::Path;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use history::{DiskHistory, History, HistoryError, HistoryLoader, HistoryWarning, Scrub, Status};
use storage::disk::become_background;
use storage::pace::{Backlog, Job};
use tracing::{error, info, warn};

use super::ServeError;
use crate::clock;
use crate::config::{Config, HISTORY};
use crate::engine::digest_of;
use crate::metrics::Metrics;
use crate::worker::Recovering;

/// The time from the end of one scrub to the start of the next.
const SCRUB_PAUSE: Duration = Duration::from_secs(24 * 3600);
/// The interval between polls of the history's events.
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// The delay before a failed merge step is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// Added to the nice value of the thread that merges. It must keep up with the checkpoints' thread.
const MERGE_NICE: i32 = 5;
/// The remedy for a single site with a damaged or incomplete history.
const RESTORE: &str = "`payswitch history copy DIR` rebuilds the history from the log: see \
                       docs/operate/storage.md#restore-the-history";

/// Loads the history's filters while the caller reads the log.
pub(super) fn start_opening(config: &Config) -> HistoryLoader {
    HistoryLoader::start(&config.data_dir.join(HISTORY))
        .with_filter_mib(config.history.filter_mib)
        .at_site(config.site.into())
}

/// Opens the history and starts its threads. It may be incomplete if other sites can supply the
/// rest.
pub(super) fn open(
    opening: HistoryLoader,
    config: &Config,
    recovering: &Recovering,
    metrics: &Arc<Metrics>,
) -> Result<Arc<dyn History>, ServeError> {
    let (dir, alone) = (config.data_dir.join(HISTORY), recovering.is_alone());
    let began = Instant::now();
    let opened = opening.finish(config.cluster, config.history.generation_keys);
    let opened = match opened.and_then(|history| history.with_checked_keys(digest_of)) {
        Err(error) if error.is_damage() && !alone => recreate(&dir, config, &error),
        opened => opened,
    };
    let dir = dir.display();
    let history = Arc::new(opened.map_err(|error| match error {
        HistoryError::OtherCluster(_) => {
            ServeError::Damaged(format!("{dir}: {error}: move this directory elsewhere"))
        }
        _ if error.is_damage() => ServeError::Damaged(format!("{dir}: {error}. {RESTORE}")),
        _ => ServeError::Environment(format!("{dir}: {error}")),
    })?);
    info!("history: opened in {} ms", began.elapsed().as_millis());
    if !recovering.is_history_complete(&*history) {
        let lacks = format!("{dir} lacks final payments");
        if alone {
            let why = "it was removed, or is an older copy";
            return Err(ServeError::Damaged(format!("{lacks}: {why}. {RESTORE}")));
        }
        warn!(
            "{lacks}: this site is copying them from the other sites, and leads no shards until \
             then"
        );
    }
    let started = start_threads(&history, config.history.scrub_mib_s, metrics);
    started.map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))?;
    Ok(history)
}

/// The threads end when the history is closed.
fn start_threads(history: &Arc<DiskHistory>, mib_s: u32, metrics: &Arc<Metrics>) -> io::Result<()> {
    let named = |name: &str| thread::Builder::new().name(name.into());
    let (scrub_now, scrub_requests) = mpsc::sync_channel(1);
    let (weak, counters, trigger) =
        (Arc::downgrade(history), Arc::clone(metrics), scrub_now.clone());
    named("history-merge").spawn(move || merge(&weak, &counters, &trigger))?;
    if mib_s > 0 {
        let (history, metrics) = (Arc::downgrade(history), Arc::clone(metrics));
        named("history-scrub").spawn(move || scrub(&history, mib_s, &metrics, &scrub_requests))?;
    }
    let (history, metrics) = (Arc::downgrade(history), Arc::clone(metrics));
    named("history-watch").spawn(move || watch(&history, &metrics, &scrub_now)).map(drop)
}

/// Merges the history's keys into generations, once the worker has allowed that.
fn merge(history: &Weak<DiskHistory>, metrics: &Metrics, scrub_now: &SyncSender<()>) {
    // Best effort: the lower priority only helps other threads.
    let _ = rustix::process::nice(MERGE_NICE);
    let (mut was_converting, mut backlog) = (false, Backlog::default());
    while let Some(history) = history.upgrade() {
        backlog.begin();
        let stepped = Job::Merge.run(&backlog, || history.merge_step());
        backlog.end();
        let is_converting = history.is_converting();
        drop(history);
        match (std::mem::replace(&mut was_converting, is_converting), is_converting) {
            (false, true) => info!("history: converting to generations"),
            (true, false) => info!("history: converted to generations"),
            _ => {}
        }
        match stepped {
            Ok(true) => {}
            Ok(false) => thread::sleep(WATCH_PAUSE),
            Err(error) => {
                error!(
                    "history: cannot merge index files: {error}: see \
                     docs/RUNBOOK.md#checkpoint-fails"
                );
                metrics.history_merge_failures.add(1);
                if error.is_damage() {
                    // A table's error names no file, so a scrub must find it.
                    let _ = scrub_now.try_send(());
                }
                thread::sleep(RETRY_PAUSE);
            }
        }
    }
}

/// Logs the history's events. A merge does not say why it failed, so a scrub looks for damage.
fn watch(history: &Weak<DiskHistory>, metrics: &Metrics, scrub_now: &SyncSender<()>) {
    let poll = |history: Arc<DiskHistory>| (history.take_warnings(), history.status());
    while let Some((events, status)) = history.upgrade().map(poll) {
        if let Ok(status) = status {
            publish(status, metrics);
        }
        for event in events {
            match event {
                HistoryWarning::Moved { .. } => warn!("{event}"),
                HistoryWarning::MergeFailed => {
                    error!("{event}: see docs/RUNBOOK.md#checkpoint-fails");
                    metrics.history_merge_failures.add(1);
                    // This fails harmlessly if a scrub is already requested, or scrubbing is off.
                    let _ = scrub_now.try_send(());
                }
            }
        }
        thread::sleep(WATCH_PAUSE);
    }
}

fn publish(status: Status, metrics: &Metrics) {
    if status.cold_keys > 0 && metrics.history_cold_keys.value() == 0 {
        info!(
            "history: the lookup filters have reached their memory limit, so each new payment \
             now reads the disk: see docs/operate/sizing.md#memory"
        );
    }
    metrics.history_filter_bytes.set(status.filter_bytes);
    metrics.history_cold_keys.set(status.cold_keys);
    metrics.history_merge_backlog_keys.set(status.backlog_keys);
    metrics.history_unsealed_epochs.set(status.unsealed_epochs);
    metrics.history_tables.set(status.tables);
}

/// Starts an empty history. The damaged one is kept, as the other sites' may be damaged too.
fn recreate(
    dir: &Path,
    config: &Config,
    error: &HistoryError,
) -> Result<DiskHistory, HistoryError> {
    let aside = dir.with_extension(format!("damaged-{}", clock::now().wall_us / 1_000_000));
    fs::rename(dir, &aside)?;
    error!(
        "{error}. It was moved to {}: delete that once this site leads shards again",
        aside.display()
    );
    start_opening(config).finish(config.cluster, config.history.generation_keys)
}

/// Reads the whole history repeatedly, until it is closed or found damaged. A request ends the
/// pause between two scrubs.
fn scrub(
    history: &Weak<DiskHistory>,
    mib_s: u32,
    metrics: &Metrics,
    scrub_requests: &Receiver<()>,
) {
    become_background();
    let mut scrub = Scrub::default();
    while let Some(read) = history.upgrade().map(|history| history.scrub(&mut scrub)) {
        thread::sleep(match read {
            Ok(Some(bytes)) => Duration::from_secs(bytes as u64) / (1 << 20) / mib_s,
            Ok(None) => {
                metrics.history_scrubs.add(1);
                scrub = Scrub::default();
                let _ = scrub_requests.recv_timeout(SCRUB_PAUSE);
                continue;
            }
            Err(error) if error.is_damage() => {
                error!("{error}: see docs/RUNBOOK.md#history-damaged");
                return;
            }
            Err(_) => Duration::from_secs(60),
        });
    }
}

#[cfg(test)]
mod tests {
    use history::Row;

    use super::*;
    use crate::serve::testing::{Cluster, eventually};

    fn opened(dir: &Path) -> (Arc<DiskHistory>, Arc<Metrics>) {
        let metrics = Metrics::new(Cluster::new(1).config(1));
        (Arc::new(DiskHistory::open(dir, 7).unwrap()), Arc::new(metrics))
    }

    #[test]
    fn a_failed_merge_is_counted_and_requests_a_scrub() {
        let dir = tempfile::tempdir().unwrap();
        let (history, metrics) = opened(dir.path());
        let (scrub_now, scrub_requests) = mpsc::sync_channel(1);
        let (watched, counted) = (Arc::downgrade(&history), Arc::clone(&metrics));
        thread::spawn(move || watch(&watched, &counted, &scrub_now));
        let put = |index: u64| {
            // Each row gets its own page, so that no put reads an earlier one.
            let row = Row { sequence: index * 64, digest: [index as u8; 16], state: vec![1] };
            history.put(0, 1, &mut [row].into_iter())
        };
        (0..20).try_for_each(put).unwrap();
        let table = dir.path().join("store/keyspaces/1/tables/15");
        let mut bytes = fs::read(&table).unwrap();
        bytes[40] ^= 1;
        fs::write(table, bytes).unwrap();
        // A merge begins when 64 tables wait. A put after its failure may meet the damage too.
        drop((20..80).try_for_each(put));
        eventually("a scrub is called for", || scrub_requests.try_recv().is_ok());
        assert!(metrics.history_merge_failures.value() > 0);
    }

    #[test]
    fn a_failed_step_towards_generations_is_counted() {
        let dir = tempfile::tempdir().unwrap();
        let (history, metrics) = opened(dir.path());
        fs::write(dir.path().join("store/generations.new"), "no directory").unwrap();
        history.allow_generations();
        start_threads(&history, 0, &metrics).unwrap();
        eventually("it is counted", || metrics.history_merge_failures.value() > 0);
    }

    #[test]
    fn a_request_ends_the_pause_between_two_scrubs() {
        let dir = tempfile::tempdir().unwrap();
        let (history, metrics) = opened(dir.path());
        let (scrub_now, scrub_requests) = mpsc::sync_channel(1);
        let (scrubbed, counted) = (Arc::downgrade(&history), Arc::clone(&metrics));
        thread::spawn(move || scrub(&scrubbed, 100, &counted, &scrub_requests));
        scrub_now.send(()).unwrap();
        eventually("two scrubs end", || metrics.history_scrubs.value() == 2);
        drop(history);
    }
}
