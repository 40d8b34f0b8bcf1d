//! An append-only file, written in batches with steady write-back.
//!
//! By default the kernel keeps dirty pages for half a minute and then writes them all at once. At
//! 100,000 payments a second, that stalled a switch's log on the same disk for 100 ms. Starting
//! write-back can block, so one background thread does it for all files.

use std::fs::File;
use std::io::{Seek, SeekFrom, Write};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};

use rustix::fs::{Advice, fadvise};

use crate::exit::Failure;

/// Write-back is requested in pieces of this size, bytes.
const PIECE: u64 = 256 << 10;
/// Bytes at the end of a file that stay in the page cache. Older pages are freed for reuse, because
/// a virtual machine's first touch of a page is slow.
const CACHED: u64 = 16 * PIECE;
/// Most pieces queued for write-back; further ones are left to the kernel.
const WAITING_MAX: usize = 64;

/// A file and the offset of a piece in it.
type Piece = (Arc<File>, u64);

/// An append-only file with steady write-back.
pub struct GrowingFile {
    file: Arc<File>,
    path: PathBuf,
    buffer: Vec<u8>,
    /// The file's length in bytes.
    written: u64,
    /// Bytes for which write-back was requested: whole pieces.
    written_back: u64,
}

impl GrowingFile {
    /// Appends to `file`, with a buffer for `capacity` bytes between two flushes.
    ///
    /// # Errors
    /// Seeking to the end of the file fails.
    pub fn new(mut file: File, path: &Path, capacity: usize) -> std::io::Result<Self> {
        let written = file.seek(SeekFrom::End(0))?;
        let written_back = written / PIECE * PIECE;
        Ok(Self {
            file: Arc::new(file),
            path: path.to_path_buf(),
            buffer: Vec::with_capacity(capacity),
            written,
            written_back,
        })
    }

    /// The bytes that the next [`Self::flush`] writes.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Writes the buffer to the file.
    ///
    /// # Errors
    /// The write fails. The buffered bytes are then lost.
    pub fn flush(&mut self) -> Result<(), Failure> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let written = (&*self.file).write_all(&self.buffer);
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        written.map_err(|error| {
            Failure::environment(format_args!("cannot write {}: {error}", self.path.display()))
        })?;
        self.start_write_back();
        Ok(())
    }

    fn start_write_back(&mut self) {
        while self.written - self.written_back >= PIECE {
            let piece = (Arc::clone(&self.file), self.written_back);
            // Best effort: the kernel writes a skipped piece later.
            drop(pieces().map(|pieces| pieces.try_send(piece)));
            self.written_back += PIECE;
        }
    }
}

/// The queue of the write-back thread. `None` if the thread cannot be started.
fn pieces() -> Option<&'static SyncSender<Piece>> {
    static PIECES: OnceLock<Option<SyncSender<Piece>>> = OnceLock::new();
    let start = || {
        let (sender, receiver) = sync_channel::<Piece>(WAITING_MAX);
        let run = move || {
            // `DontNeed` starts write-back of the range and evicts only the pages already on disk
            // (posix_fadvise(2)), so none that were just written.
            while let Ok((file, offset)) = receiver.recv() {
                let _ = fadvise(&*file, offset, NonZeroU64::new(PIECE), Advice::DontNeed);
                if let Some(old) = offset.checked_sub(CACHED) {
                    let _ = fadvise(&*file, old, NonZeroU64::new(PIECE), Advice::DontNeed);
                }
            }
        };
        std::thread::Builder::new().name("write-out".into()).spawn(run).ok().map(|_| sender)
    };
    PIECES.get_or_init(start).as_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_appended_once_and_each_piece_is_written_back_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("growing");
        std::fs::write(&path, vec![1; 300 << 10]).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        let mut growing = GrowingFile::new(file, &path, 16).unwrap();
        assert_eq!((growing.written, growing.written_back), (300 << 10, PIECE));
        growing.flush().unwrap();
        for (bytes, written_back) in [(200 << 10, 1), (12 << 10, 2), (600 << 10, 4)] {
            growing.buffer().resize(bytes, 2);
            growing.flush().unwrap();
            assert_eq!(growing.written_back, PIECE * written_back);
        }
        let content = std::fs::read(&path).unwrap();
        assert_eq!(content.len() as u64, growing.written);
        assert!(content[..300 << 10].iter().all(|byte| *byte == 1));
        assert!(content[300 << 10..].iter().all(|byte| *byte == 2));
    }

    #[test]
    fn a_write_that_fails_names_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("read-only");
        std::fs::write(&path, "").unwrap();
        let mut growing = GrowingFile::new(File::open(&path).unwrap(), &path, 16).unwrap();
        growing.buffer().push(1);
        let error = growing.flush().err().unwrap().message;
        assert!(error.contains("read-only"), "{error}");
    }
}
