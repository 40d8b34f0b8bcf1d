//! The site's history: how it is opened, and the scrub that looks for damage in it.
//!
//! Tested by `tests/it/history.rs`.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, thread};

use history::{DiskHistory, History, HistoryError, Scrub};
use storage::disk::become_background;
use tracing::{error, warn};

use super::ServeError;
use crate::clock;
use crate::config::{Config, HISTORY};
use crate::metrics::Metrics;
use crate::worker::Recovering;

/// From the end of one scrub to the next.
const SCRUB_PAUSE: Duration = Duration::from_secs(24 * 3600);
/// The remedy for a single site with a damaged or incomplete history.
const RESTORE: &str = "`payswitch history copy DIR` makes one from the log: see docs/HISTORY.md";

/// Opens the history, and starts its scrub. With other sites it need not be whole.
pub(super) fn open(
    config: &Config,
    recovering: &Recovering,
    metrics: &Arc<Metrics>,
) -> Result<Arc<dyn History>, ServeError> {
    let (dir, alone) = (config.data_dir.join(HISTORY), recovering.is_alone());
    let opened = match DiskHistory::open(&dir, config.cluster) {
        Err(error) if error.is_damage() && !alone => begin_anew(&dir, config.cluster, &error),
        opened => opened,
    };
    let dir = dir.display();
    let history = Arc::new(opened.map_err(|error| match error {
        HistoryError::Foreign(_) => ServeError::Damaged(format!("{dir}: {error}: move it away")),
        _ if error.is_damage() => ServeError::Damaged(format!("{dir}: {error}. {RESTORE}")),
        _ => ServeError::Environment(format!("{dir}: {error}")),
    })?);
    if !recovering.has_whole(&*history) {
        let lacks = format!("{dir} lacks settled payments");
        if alone {
            let why = "it was removed, or is an older copy";
            return Err(ServeError::Damaged(format!("{lacks}: {why}. {RESTORE}")));
        }
        warn!("{lacks}: this site copies them from the others, which lead meanwhile");
    }
    if let mib_s @ 1.. = config.history.scrub_mib_s {
        let (history, metrics) = (Arc::downgrade(&history), Arc::clone(metrics));
        let thread = thread::Builder::new().name("history-scrub".into());
        let started = thread.spawn(move || scrub(&history, mib_s, &metrics));
        started.map_err(|error| ServeError::Environment(format!("no thread: {error}")))?;
    }
    Ok(history)
}

/// Starts an empty history. The damaged one is kept, as the other sites' may be damaged too.
fn begin_anew(dir: &Path, cluster: u64, error: &HistoryError) -> Result<DiskHistory, HistoryError> {
    let aside = dir.with_extension(format!("damaged-{}", clock::now().wall_us / 1_000_000));
    fs::rename(dir, &aside)?;
    error!("{error}. It is moved to {}: delete that once this site leads again", aside.display());
    DiskHistory::open(dir, cluster)
}

/// Reads all of the history again and again, until it is closed or found damaged.
fn scrub(history: &Weak<DiskHistory>, mib_s: u32, metrics: &Metrics) {
    become_background();
    let mut scrub = Scrub::default();
    while let Some(read) = history.upgrade().map(|history| history.scrub(&mut scrub)) {
        thread::sleep(match read {
            Ok(Some(bytes)) => Duration::from_secs(bytes as u64) / (1 << 20) / mib_s,
            Ok(None) => {
                metrics.history_scrubs.add(1);
                scrub = Scrub::default();
                SCRUB_PAUSE
            }
            Err(error) if error.is_damage() => {
                error!("{error}: see docs/RUNBOOK.md, History damaged");
                return;
            }
            Err(_) => Duration::from_secs(60),
        });
    }
}
