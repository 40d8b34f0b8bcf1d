//! The directories that a restore fills.
//!
//! A marker file in `data_dir` is written first and removed last. While it exists no site starts
//! there, and the same command may delete what its earlier run has left.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use storage::disk::make_dir;

use super::{Error, crash_point, file_names, lock, remove_file, sync, write_file};
use crate::config::{Config, HISTORY};

/// The name of the marker file.
pub const INCOMPLETE: &str = "restore-incomplete";

/// A locked `data_dir` with its marker.
pub struct Destination {
    dir: PathBuf,
    _lock: File,
}

impl Destination {
    /// Whether an interrupted restore has used the paths of this configuration.
    pub fn is_interrupted(config: &Config) -> bool {
        fs::read_to_string(config.data_dir.join(INCOMPLETE)).is_ok_and(|it| it == marker(config))
    }

    /// Checks that a restore would overwrite no data.
    ///
    /// # Errors
    /// [`Error::Mismatch`] names a file that would be overwritten.
    pub fn check(config: &Config) -> Result<(), Error> {
        if Self::is_interrupted(config) {
            return Ok(());
        }
        require_empty(&config.data_dir)?;
        config.books.iter().try_for_each(|books| require_empty(&books.dir))
    }

    /// Writes the marker, and deletes the data of an interrupted restore.
    ///
    /// # Errors
    /// As [`Self::check`], or the disk fails.
    pub fn prepare(config: &Config) -> Result<Self, Error> {
        let dir = config.data_dir.clone();
        make_dir(&dir).map_err(Error::io(&dir))?;
        let _lock = lock(&dir)?;
        Self::check(config)?;
        write_file(&dir.join(INCOMPLETE), marker(config).as_bytes())?;
        clear(&config.worker_log().dir)?;
        clear(&dir.join(HISTORY))?;
        config.books.iter().try_for_each(|books| clear(&books.dir))?;
        Ok(Self { dir, _lock })
    }

    /// Removes the marker, so that the site can start.
    ///
    /// # Errors
    /// The disk fails.
    pub fn complete(self) -> Result<(), Error> {
        sync(&self.dir)?;
        remove_file(&self.dir.join(INCOMPLETE))?;
        sync(&self.dir)
    }
}

/// Returns the marker's text: the paths of the configuration and the books. A rerun deletes data
/// only if its paths match, so it never clears a directory that this restore did not fill.
fn marker(config: &Config) -> String {
    let paths = [&config.path].into_iter().chain(config.books.iter().map(|books| &books.dir));
    let absolute = paths.map(|path| std::path::absolute(path).unwrap_or_else(|_| path.clone()));
    absolute.map(|path| path.display().to_string() + "\n").collect()
}

/// Returns the entries of a directory, except hidden ones and `lost+found`.
fn content(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let own = file_names(dir)?.into_iter().filter(|it| !it.starts_with('.') && it != "lost+found");
    Ok(own.map(|name| dir.join(name)).collect())
}

/// Checks that a directory is missing or empty.
///
/// # Errors
/// [`Error::Mismatch`] names its first entry.
pub fn require_empty(dir: &Path) -> Result<(), Error> {
    let why = "exists, and a restore needs an empty directory: move the old content away";
    content(dir)?.first().map_or(Ok(()), |path| Err(Error::mismatch(path, why)))
}

/// Empties a directory, but keeps it because it may be a mount point.
fn clear(dir: &Path) -> Result<(), Error> {
    for path in content(dir)? {
        crash_point()?;
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(Error::io(&path))?;
    }
    Ok(())
}
