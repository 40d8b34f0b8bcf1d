//! Keeps a site that a forced quorum has removed from serving as part of a second cluster.
//!
//! Only the survivors know of the removal. So a site waits for the members before it serves, and a
//! marker file keeps it stopped once one has reported the removal.

use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, io};

use tracing::warn;

use super::{Event, log_rollback};
use crate::failure::{ServeError, environment};
use crate::queues::cluster_view::ClusterView;

/// The marker file's name in the site's `data_dir`.
const FILE: &str = "forced-out";
const REMEDY: &str = "It must not serve again. Its log is intact, and may have payments that the \
                      survivors lack (docs/operate/cities.md#the-lost-city-returns)";
/// Long enough for one connection attempt with each of the timeouts.
const MEMBERS_WAIT_MAX: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(2);

/// Rejects a start if the marker file exists.
pub(super) fn check(data_dir: &Path) -> Result<(), ServeError> {
    let path = data_dir.join(FILE);
    match path.try_exists().map_err(|error| environment(&path, &error))? {
        false => Ok(()),
        true => Err(ServeError::Damaged(format!(
            "{}: a forced quorum has removed this site. {REMEDY}",
            path.display()
        ))),
    }
}

/// Writes the marker file, and returns the error that stops the site.
pub(super) fn record(data_dir: &Path, by: u8) -> ServeError {
    let what = format!("site {by} reports that a forced quorum has removed this site");
    ServeError::Damaged(match log_rollback::write_marker(data_dir, FILE, &what) {
        Ok(()) => format!("{what}. {REMEDY}"),
        Err(error) => format!("{what}. {REMEDY}. Cannot write the file {FILE}: {error}"),
    })
}

/// Deletes the marker file, because operators have forced a quorum at this site after all.
pub(crate) fn clear(data_dir: &Path) -> io::Result<()> {
    match fs::remove_file(data_dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Waits until each of `members` has accepted this site's connection, or for a short time. Returns
/// an event that ends the wait.
pub(super) fn wait_for_members(
    members: u64,
    view: &ClusterView,
    inbox: &mpsc::Receiver<Event>,
) -> Option<Event> {
    let started = Instant::now();
    let is_unconnected =
        |site: &u8| members >> site & 1 == 1 && view.route(*site).is_some_and(|it| !it.is_up());
    while view.others().any(|site| is_unconnected(&site)) {
        if let Ok(event) = inbox.recv_timeout(POLL) {
            return Some(event);
        }
        if started.elapsed() > MEMBERS_WAIT_MAX {
            for peer in view.others().filter(is_unconnected) {
                warn!(peer, "peer site {peer}: no link at startup; continuing without it");
            }
            break;
        }
    }
    None
}
