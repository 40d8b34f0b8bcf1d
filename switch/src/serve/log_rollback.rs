//! Keeps a site out of the cluster, even across restarts, if its log has lost acknowledged blocks.
//!
//! Only the leader that got the acknowledgements can detect the loss, and only in the same term
//! (`replica`): the next leader knows nothing of them. So the site records the finding in a marker
//! file, and will not start again with this `data_dir`. Only the file's presence counts, not its
//! content.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use super::WorkerError;
use crate::failure::{ServeError, environment};

/// The marker file's name in the site's `data_dir`.
const FILE: &str = "forgotten";

/// Rejects a start if the marker file exists.
///
/// # Errors
/// [`ServeError::Damaged`], or an error from checking for the file.
pub(super) fn check(data_dir: &Path, site: u16) -> Result<(), ServeError> {
    let path = data_dir.join(FILE);
    match fs::symlink_metadata(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(environment(&path, &error)),
        Ok(_) => Err(ServeError::Damaged(format!(
            "{}: this log has lost data that it had acknowledged (see that file), so the site \
             must not rejoin. Run `payswitch admin member remove {site}` at a running site, then \
             add this one with an empty data_dir under a new ID with `member add` \
             (docs/operate/sites.md#replace-a-site)",
            path.display()
        ))),
    }
}

/// Writes the marker file durably, and returns the error to report.
pub(super) fn record(data_dir: &Path, error: &WorkerError) -> ServeError {
    match write_marker(data_dir, FILE, &error.to_string()) {
        Ok(()) => ServeError::Damaged(error.to_string()),
        Err(failed) => ServeError::Damaged(format!(
            "{error}. Cannot write the marker {} ({failed}), so nothing prevents a restart: do \
             not start this site again",
            data_dir.join(FILE).display()
        )),
    }
}

/// Durably writes a marker file, with its cause for operators.
pub(super) fn write_marker(data_dir: &Path, name: &str, cause: &str) -> io::Result<()> {
    let mut file = File::create(data_dir.join(name))?;
    writeln!(file, "{cause}")?;
    file.sync_all()?;
    File::open(data_dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOST: WorkerError = WorkerError::LostBlocks { site: 3, shard: 5, last: 7, known: 9 };

    #[test]
    fn a_recorded_rollback_rejects_every_later_start() {
        let dir = tempfile::tempdir().unwrap();
        assert!(check(dir.path(), 3).is_ok());
        let error = record(dir.path(), &LOST);
        assert!(
            matches!(&error, ServeError::Damaged(text) if *text == LOST.to_string()),
            "{error}"
        );
        for content in [None, Some(&b""[..]), Some(&b"\xff\0"[..])] {
            if let Some(content) = content {
                fs::write(dir.path().join(FILE), content).unwrap();
            }
            let rejected = check(dir.path(), 3).unwrap_err();
            let ServeError::Damaged(text) = &rejected else { panic!("{rejected}") };
            assert!(text.contains("member remove 3") && text.contains("member add"), "{text}");
        }
        let text = record(dir.path(), &LOST).to_string();
        assert_eq!(fs::read_to_string(dir.path().join(FILE)).unwrap(), format!("{text}\n"));
    }

    #[test]
    fn a_failure_to_write_the_marker_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(FILE)).unwrap();
        let error = record(dir.path(), &LOST);
        let ServeError::Damaged(text) = &error else { panic!("{error}") };
        assert!(text.contains("block 9") && text.contains("Cannot write the marker"), "{text}");
    }
}
