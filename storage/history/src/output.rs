//! Writes a large immutable file without disturbing the log, which shares the disk.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3Default;

use crate::{HistoryError, crash_point, files};

/// Bytes between two syncs. The log would wait behind one large sync.
const SYNC_BYTES: usize = 1 << 20;

/// An unfinished file.
pub(crate) struct Output {
    path: PathBuf,
    file: File,
    buffer: Vec<u8>,
    hasher: Xxh3Default,
}

impl Output {
    /// Fails unless the disk has `space` bytes free.
    pub(crate) fn create(dir: &Path, name: &str, space: u64) -> Result<Output, HistoryError> {
        let disk = rustix::fs::statvfs(dir).map_err(io::Error::from)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < space {
            return Err(HistoryError::Full);
        }
        let path = dir.join(name);
        Ok(Output {
            file: File::create(&path)?,
            path,
            buffer: Vec::new(),
            hasher: Xxh3Default::new(),
        })
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() < SYNC_BYTES { Ok(()) } else { self.sync().map(drop) }
    }

    /// Returns the checksum of all bytes so far.
    pub(crate) fn sync(&mut self) -> io::Result<u128> {
        crash_point();
        self.hasher.update(&self.buffer);
        self.file.write_all(&self.buffer)?;
        self.file.sync_data()?;
        storage::pace::transferred(self.buffer.len());
        self.buffer.clear();
        Ok(self.hasher.digest128())
    }

    /// Gives the synced file its final name, durably.
    pub(crate) fn rename(self, name: &str) -> io::Result<PathBuf> {
        assert!(self.buffer.is_empty(), "the file is synced");
        let path = self.path.with_file_name(name);
        files::rename(&self.path, &path)?;
        Ok(path)
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // Free a failed file's space at once. A finished file has already been renamed.
        let _ = fs::remove_file(&self.path);
    }
}
