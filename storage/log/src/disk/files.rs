//! Access to the files beside the log's segments, which are written once and then only read.
//!
//! Checkpoints and archives use it, off the worker's thread. A file's content is durable after
//! [`Files::sync`], and its name after [`Files::sync_dir`].

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use super::remove::remove_gradually;
use super::{DiskError, DiskOp, sys};

/// The bytes after which writeback is started. Otherwise the kernel would write a whole file at the
/// sync, and the log's writes would wait behind it.
const WRITE_OUT_BYTES: u64 = 1 << 20;

/// The files of a log's directory.
pub trait Files: Clone + Send {
    /// Returns the directory's path, for messages.
    fn dir(&self) -> PathBuf;
    /// Lists the names of all files.
    fn list(&mut self) -> Result<Vec<String>, DiskError>;
    /// Length of a file in bytes; `None` when there is no such file.
    fn size(&mut self, name: &str) -> Result<Option<u64>, DiskError>;
    /// Creates a file, or truncates an existing one.
    fn create(&mut self, name: &str) -> Result<(), DiskError>;
    /// Appends to the most recently created file.
    fn append(&mut self, bytes: &[u8]) -> Result<(), DiskError>;
    /// Makes the content of the most recently created file durable.
    fn sync(&mut self) -> Result<(), DiskError>;
    /// Renames a file, replacing any file of that name.
    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError>;
    /// Removes a file. A missing file is not an error.
    fn remove(&mut self, name: &str) -> Result<(), DiskError>;
    /// Makes names and removals durable.
    fn sync_dir(&mut self) -> Result<(), DiskError>;
    /// Fills `buffer` from `offset`; returns the bytes read, fewer only at the
    /// end. `None` when there is no such file.
    fn read(
        &mut self,
        name: &str,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<Option<usize>, DiskError>;
}

/// Files in a directory. A clone has none open.
#[derive(Debug)]
pub struct DirFiles {
    dir: PathBuf,
    writing: Option<File>,
    /// Bytes of the file being written.
    written: u64,
    /// The bytes of that file whose writeback has been started.
    written_out: u64,
    reading: Option<(String, File)>,
}

impl DirFiles {
    pub(crate) fn new(dir: PathBuf) -> DirFiles {
        DirFiles { dir, writing: None, written: 0, written_out: 0, reading: None }
    }

    fn open_file(&mut self) -> io::Result<&mut File> {
        self.writing.as_mut().ok_or_else(|| ErrorKind::NotFound.into())
    }
}

impl Clone for DirFiles {
    fn clone(&self) -> DirFiles {
        DirFiles::new(self.dir.clone())
    }
}

fn failed(op: DiskOp) -> impl Fn(io::Error) -> DiskError {
    move |error| DiskError::io(op, &error)
}

impl Files for DirFiles {
    fn dir(&self) -> PathBuf {
        self.dir.clone()
    }

    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        let names = || -> io::Result<Vec<String>> {
            let entries = std::fs::read_dir(&self.dir)?;
            let name = |entry: io::Result<std::fs::DirEntry>| {
                entry.map(|entry| entry.file_name().to_string_lossy().into_owned())
            };
            entries.map(name).collect()
        };
        names().map_err(failed(DiskOp::Directory))
    }

    fn size(&mut self, name: &str) -> Result<Option<u64>, DiskError> {
        match std::fs::metadata(self.dir.join(name)) {
            Ok(metadata) => Ok(Some(metadata.len())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(DiskError::io(DiskOp::Directory, &error)),
        }
    }

    fn create(&mut self, name: &str) -> Result<(), DiskError> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true);
        let file = options.open(self.dir.join(name)).map_err(failed(DiskOp::Open))?;
        (self.writing, self.written, self.written_out) = (Some(file), 0, 0);
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), DiskError> {
        self.open_file().and_then(|file| file.write_all(bytes)).map_err(failed(DiskOp::Write))?;
        self.written += bytes.len() as u64;
        let waiting = self.written - self.written_out;
        if waiting >= WRITE_OUT_BYTES
            && let Some(file) = &self.writing
        {
            // Only a hint: the sync reports any write error.
            sys::start_writeback(file, self.written_out, waiting);
            self.written_out = self.written;
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.open_file().and_then(|file| file.sync_all()).map_err(failed(DiskOp::Sync))
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        std::fs::rename(self.dir.join(from), self.dir.join(to)).map_err(failed(DiskOp::Directory))
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        match remove_gradually(&self.dir, name) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            other => other.map_err(failed(DiskOp::Directory)),
        }
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        File::open(&self.dir).and_then(|dir| dir.sync_all()).map_err(failed(DiskOp::Sync))
    }

    fn read(
        &mut self,
        name: &str,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<Option<usize>, DiskError> {
        let file = match self.reading.take() {
            // A read at offset 0 reopens the file, because the name may refer to another file.
            Some((known, file)) if known == name && offset > 0 => file,
            _ => match File::open(self.dir.join(name)) {
                Ok(file) => file,
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(DiskError::io(DiskOp::Open, &error)),
            },
        };
        let (_, file) = self.reading.insert((name.to_owned(), file));
        let mut filled = 0;
        while filled < buffer.len() {
            match file.read_at(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(bytes) => filled += bytes,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(DiskError::io(DiskOp::Read, &error)),
            }
        }
        Ok(Some(filled))
    }
}
