//! Deletes large files without stalling the log.
//!
//! A file system mounted with `discard` frees a deleted file in one request, and log writes queue
//! behind it: 40 ms for a segment on a virtual disk. So the space is returned in small steps.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::sys;

const STEP_BYTES: u64 = 1 << 20;
/// Limits the rate to 350 MB/s, several times that of the fastest log.
const PAUSE: Duration = Duration::from_millis(3);

/// As [`fs::remove_file`]: other links and open handles keep the whole content.
pub fn remove_gradually(dir: &Path, name: &str) -> io::Result<()> {
    let path = dir.join(name);
    let file = LargeFile::hold(&path);
    fs::remove_file(&path)?;
    if let Some(file) = file {
        file.free_if_deleted();
    }
    Ok(())
}

/// Holds a file open while it is deleted or replaced, so that its space is not freed at once.
pub struct LargeFile {
    dir: PathBuf,
    file: File,
}

impl LargeFile {
    /// Opens the file. Returns `None` if it is small or cannot be opened.
    pub fn hold(path: &Path) -> Option<Self> {
        fs::symlink_metadata(path).ok().filter(|metadata| metadata.len() > 2 * STEP_BYTES)?;
        let file = OpenOptions::new().write(true).open(path).ok()?;
        Some(Self { dir: path.parent()?.to_owned(), file })
    }

    /// Frees the space in steps, unless the file still has a name or another handle.
    pub fn free_if_deleted(self) {
        // After a failure, closing the file frees the rest at once.
        let _ = shrink(&self.dir, &self.file);
    }
}

fn shrink(dir: &Path, file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 {
        return Ok(());
    }
    // Otherwise a crash could bring the name back with part of the content.
    File::open(dir)?.sync_all()?;
    if !sys::is_only_handle(file) {
        return Ok(());
    }
    for step in (0..metadata.len().div_ceil(STEP_BYTES)).rev() {
        std::thread::sleep(PAUSE);
        file.set_len(step * STEP_BYTES)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 3 * STEP_BYTES + 1;

    fn large_file() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        File::create(dir.path().join("a")).unwrap().set_len(BYTES).unwrap();
        dir
    }

    #[test]
    fn an_unused_file_is_emptied_before_it_is_closed() {
        let dir = large_file();
        let file = OpenOptions::new().write(true).open(dir.path().join("a")).unwrap();
        fs::remove_file(dir.path().join("a")).unwrap();
        shrink(dir.path(), &file).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 0);
    }

    #[test]
    fn a_reader_keeps_the_whole_file() {
        let dir = large_file();
        let reader = File::open(dir.path().join("a")).unwrap();
        remove_gradually(dir.path(), "a").unwrap();
        assert!(!dir.path().join("a").exists());
        assert_eq!(reader.metadata().unwrap().len(), BYTES);
    }

    #[test]
    fn another_link_keeps_the_whole_file() {
        let dir = large_file();
        fs::hard_link(dir.path().join("a"), dir.path().join("b")).unwrap();
        remove_gradually(dir.path(), "a").unwrap();
        assert_eq!(fs::metadata(dir.path().join("b")).unwrap().len(), BYTES);
    }
}
