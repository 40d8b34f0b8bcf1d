//! Keeps a site from starting without its log.
//!
//! Only a peer that remembers the old log can recognise a wiped site. A single site, or a wiped
//! majority, would begin a new log and accept used order IDs.

use storage::disk::{Directory, Source};

use crate::clock;
use crate::config::Config;
use crate::failure::{ServeError, environment};
use crate::init::FirstStart;

/// Fails if the log is missing and the site may not create one, or if a restore is incomplete.
/// Writes nothing.
pub(crate) fn check(config: &Config) -> Result<(), ServeError> {
    let marker = config.data_dir.join(crate::backup::INCOMPLETE);
    if marker.exists() {
        return Err(ServeError::Damaged(format!(
            "{} exists: a restore is running or has failed. Wait for it, or run `payswitch \
             restore` again",
            marker.display()
        )));
    }
    if config.log.create || has_log(config)? || permit(config).is_some() {
        return Ok(());
    }
    Err(ServeError::Damaged(format!(
        "{} has no log. Check that the volume is mounted. If the data is lost, replace the \
         site (docs/operate/sites.md) or restore a single site's backup. Run \
         `payswitch format` only if site {} has never run: a new log accepts used order IDs again",
        config.data_dir.display(),
        config.site
    )))
}

pub(crate) fn has_log(config: &Config) -> Result<bool, ServeError> {
    let dir = config.worker_log().dir;
    let identity = Directory::new(&dir).load_identity();
    Ok(identity.map_err(|error| environment(&dir, &error))?.is_some())
}

/// Revokes the permit to create a log. Called once the log exists, before anything is acknowledged.
pub(super) fn revoke_permit(config: &Config) -> Result<(), ServeError> {
    permit(config).map_or(Ok(()), |it| it.revoke().map_err(|error| environment(&it.path, &error)))
}

fn permit(config: &Config) -> Option<FirstStart> {
    FirstStart::find(config, clock::now().wall_us / 1_000_000)
}
