//! A log's directory: lists its segment files, scans them in order, and stores its metadata files.
//!
//! Reading takes no lock, so that a log can be checked while its site runs. Reads bypass the page
//! cache where the file system can: after a failed flush the cache may show what the medium never
//! got.

use std::collections::VecDeque;
use std::fs::{DirEntry, File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::ops::ControlFlow;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use super::{Buffer, DiskError, DiskOp, Piece, SegmentFile, Source, VisitPiece, segment_path};
use crate::format::{BLOCK_BYTES, RELEASED_BYTES_MAX, encode_prepared};
use crate::release::{RELEASED_FILE, segment_of};
use crate::scan::Position;

/// Bytes per read while scanning.
const PIECE_BYTES: usize = 1 << 20;
/// The number of reads that may run ahead of the verifier.
const PIECES: usize = 4;
/// Segments open while scanning.
const SEGMENTS_OPEN: usize = 16;
/// The file that names the log's owner.
const IDENTITY_FILE: &str = "identity";
/// The file that records how many segments were preallocated.
const PREPARED_FILE: &str = "prepared";

/// A log directory, for reading.
#[derive(Debug, Clone)]
pub struct Directory {
    dir: PathBuf,
}

impl Directory {
    /// The log in `dir`; nothing is touched yet.
    pub fn new(dir: impl Into<PathBuf>) -> Directory {
        Directory { dir: dir.into() }
    }

    pub(super) fn path(&self) -> &Path {
        &self.dir
    }

    /// Syncs the directory itself, so that names in it are durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        File::open(&self.dir)?.sync_all()
    }

    pub(super) fn store_identity(&self, block: &[u8]) -> io::Result<()> {
        self.replace(IDENTITY_FILE, block)
    }

    pub(super) fn store_prepared(&self, segments: u64) -> io::Result<()> {
        let mut block = [0; BLOCK_BYTES];
        encode_prepared(segments, &mut block);
        self.replace(PREPARED_FILE, &block)
    }

    /// Replaces a small file atomically and durably.
    fn replace(&self, name: &str, block: &[u8]) -> io::Result<()> {
        let temporary = self.dir.join(name).with_extension("tmp");
        let file = File::create(&temporary)?;
        file.write_all_at(block, 0)?;
        file.sync_all()?;
        std::fs::rename(&temporary, self.dir.join(name))?;
        self.sync()
    }

    /// Reads at most `max` + 1 bytes of a file. A longer file is not ours and may be of any length.
    fn load(&self, name: &str, max: usize) -> Result<Option<Vec<u8>>, DiskError> {
        let read = || -> io::Result<Vec<u8>> {
            let mut bytes = Vec::new();
            let file = File::open(self.dir.join(name))?;
            file.take(max as u64 + 1).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        match read() {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(DiskError::io(DiskOp::Directory, &error)),
        }
    }
}

/// Creates a directory and its missing parents, and makes their names durable: a log's data is only
/// as durable as its path.
///
/// # Errors
/// Fails if a directory cannot be created, or its parent cannot be synced.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let missing: Vec<&Path> = dir.ancestors().take_while(is_missing).collect();
    std::fs::create_dir_all(dir)?;
    if missing.is_empty() {
        // An earlier start created the directory and may have ended before the sync. Errors are
        // ignored, because the parent may be traversable but not readable.
        let _ = sync_parent(dir);
    }
    missing.into_iter().try_for_each(sync_parent)
}

/// Makes the name of `path` durable.
fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        None => Ok(()),
        Some(parent) if parent.as_os_str().is_empty() => File::open(".")?.sync_all(),
        Some(parent) => File::open(parent)?.sync_all(),
    }
}

/// A segment opened for reading, with direct I/O if the file system supports it. Some report the
/// lack only at the first read.
#[derive(Debug)]
pub(super) struct SegmentReader {
    path: PathBuf,
    file: File,
    direct: bool,
}

impl SegmentReader {
    pub(super) fn open(path: PathBuf) -> io::Result<SegmentReader> {
        match OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(&path) {
            Ok(file) => Ok(SegmentReader { path, file, direct: true }),
            Err(error) if has_no_direct(&error) => {
                let file = File::open(&path)?;
                Ok(SegmentReader { path, file, direct: false })
            }
            Err(error) => Err(error),
        }
    }

    /// Fills `buffer` from `offset`; returns the bytes read, fewer only at the end.
    pub(super) fn read(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.file.read_at(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(bytes) => filled += bytes,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if self.direct && has_no_direct(&error) => {
                    self.file = File::open(&self.path)?;
                    self.direct = false;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }
}

fn has_no_direct(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EINVAL)
}

/// Whether the device reports that it cannot read these blocks. Other errors say nothing about the
/// blocks.
pub(crate) fn is_bad_block(error: &io::Error) -> bool {
    const MEDIUM: [i32; 6] =
        [libc::EIO, libc::ENODATA, libc::EILSEQ, libc::EBADMSG, libc::EUCLEAN, libc::EREMOTEIO];
    error.raw_os_error().is_some_and(|errno| MEDIUM.contains(&errno))
}

struct ReadResult {
    buffer: Buffer,
    bytes: usize,
    segment: SegmentFile,
    unreadable: Vec<u64>,
}

impl Source for Directory {
    fn dir(&self) -> PathBuf {
        self.dir.clone()
    }

    fn load_identity(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
        self.load(IDENTITY_FILE, BLOCK_BYTES)
    }

    fn load_prepared(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
        self.load(PREPARED_FILE, BLOCK_BYTES)
    }

    fn load_released(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
        self.load(RELEASED_FILE, RELEASED_BYTES_MAX)
    }

    fn segments(&mut self) -> Result<Vec<SegmentFile>, DiskError> {
        list(&self.dir).map_err(|error| DiskError::io(DiskOp::Directory, &error))
    }

    fn scan(
        &mut self,
        from: Position,
        segments: &[SegmentFile],
        visit: &mut VisitPiece<'_>,
    ) -> Result<(), DiskError> {
        let (full, results) = mpsc::sync_channel::<ReadResult>(PIECES);
        let (empty, buffers) = mpsc::sync_channel::<Buffer>(PIECES);
        for _ in 0..PIECES {
            let _ = empty.try_send(Buffer::new(PIECE_BYTES));
        }
        std::thread::scope(|scope| {
            let dir = &self.dir;
            let reader = scope.spawn(move || read_ahead(dir, from, segments, &full, &buffers));
            // Moved in here so that leaving the loop ends the reader.
            let (results, empty) = (results, empty);
            deliver(&results, &empty, visit);
            drop((results, empty));
            reader.join().unwrap_or(Err(DiskError::short(DiskOp::Read)))
        })
    }
}

fn deliver(
    results: &mpsc::Receiver<ReadResult>,
    empty: &mpsc::SyncSender<Buffer>,
    visit: &mut VisitPiece<'_>,
) {
    while let Ok(result) = results.recv() {
        if result.bytes == 0 {
            return;
        }
        let piece = Piece {
            segment: result.segment.id,
            segment_bytes: result.segment.bytes,
            bytes: &result.buffer[..result.bytes],
            unreadable: &result.unreadable,
        };
        if visit(piece) == ControlFlow::Break(()) {
            return;
        }
        let _ = empty.try_send(result.buffer);
    }
}

fn list(dir: &Path) -> io::Result<Vec<SegmentFile>> {
    segments_among(std::fs::read_dir(dir)?)
}

fn segments_among(
    entries: impl IntoIterator<Item = io::Result<DirEntry>>,
) -> io::Result<Vec<SegmentFile>> {
    let mut segments = Vec::new();
    for entry in entries {
        let entry = entry?;
        let Some(id) = entry.file_name().to_str().and_then(segment_of) else { continue };
        match entry.metadata() {
            Ok(metadata) => segments.push(SegmentFile { id, bytes: metadata.len() }),
            // A running site has deleted it meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    segments.sort_by_key(|segment| segment.id);
    Ok(segments)
}

/// Opens segments ahead of reading them, so that they stay readable if a running site deletes its
/// oldest segments meanwhile.
fn open_ahead<'s>(
    dir: &Path,
    segments: &mut impl Iterator<Item = &'s SegmentFile>,
    open: &mut VecDeque<(SegmentFile, SegmentReader)>,
) -> Result<(), DiskError> {
    while open.len() < SEGMENTS_OPEN {
        let Some(segment) = segments.next() else { break };
        let reader = SegmentReader::open(segment_path(dir, segment.id));
        let reader = reader.map_err(|error| DiskError::io(DiskOp::Open, &error))?;
        open.push_back((*segment, reader));
    }
    Ok(())
}

/// Reads everything and ends with an empty result. Stops early if the receiver is dropped.
fn read_ahead(
    dir: &Path,
    from: Position,
    segments: &[SegmentFile],
    full: &mpsc::SyncSender<ReadResult>,
    buffers: &mpsc::Receiver<Buffer>,
) -> Result<(), DiskError> {
    let mut segments = segments.iter().filter(|segment| segment.id >= from.segment);
    let mut open = VecDeque::new();
    loop {
        open_ahead(dir, &mut segments, &mut open)?;
        let Some((segment, mut file)) = open.pop_front() else { break };
        let mut offset = if segment.id == from.segment { from.offset } else { 0 };
        let end = segment.bytes - segment.bytes % BLOCK_BYTES as u64;
        while offset < end {
            let Ok(mut buffer) = buffers.recv() else { return Ok(()) };
            let bytes = (end - offset).min(PIECE_BYTES as u64) as usize;
            let mut unreadable = Vec::new();
            if !try_read(&mut file, &mut buffer[..bytes], offset)? {
                read_by_block(&mut file, &mut buffer[..bytes], offset, &mut unreadable)?;
            }
            offset += bytes as u64;
            if full.send(ReadResult { buffer, bytes, segment, unreadable }).is_err() {
                return Ok(());
            }
        }
    }
    let last = ReadResult {
        buffer: Buffer::new(0),
        bytes: 0,
        segment: SegmentFile { id: 0, bytes: 0 },
        unreadable: Vec::new(),
    };
    let _ = full.send(last);
    Ok(())
}

/// Reads whole blocks; `false` when the device cannot read some of them.
fn try_read(file: &mut SegmentReader, buffer: &mut [u8], offset: u64) -> Result<bool, DiskError> {
    match file.read(buffer, offset) {
        Ok(bytes) if bytes == buffer.len() => Ok(true),
        Ok(_) => Err(DiskError::short(DiskOp::Read)),
        Err(error) if is_bad_block(&error) => Ok(false),
        Err(error) => Err(DiskError::io(DiskOp::Read, &error)),
    }
}

/// Retries a failed read block by block, and fills unreadable blocks with zeros.
fn read_by_block(
    file: &mut SegmentReader,
    buffer: &mut [u8],
    offset: u64,
    unreadable: &mut Vec<u64>,
) -> Result<(), DiskError> {
    for (nth, block) in buffer.chunks_mut(BLOCK_BYTES).enumerate() {
        let at = offset + (nth * BLOCK_BYTES) as u64;
        if !try_read(file, block, at)? {
            block.fill(0);
            unreadable.push(at);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A misaligned buffer imitates a file system that reports its lack of direct I/O only at the
    /// first read.
    #[test]
    fn reads_fall_back_to_the_page_cache_without_direct_io() {
        let dir = tempfile::tempdir().unwrap();
        let path = segment_path(dir.path(), 1);
        let bytes: Vec<u8> = (0..3 * BLOCK_BYTES).map(|at| (at / 7) as u8).collect();
        std::fs::write(&path, &bytes).unwrap();
        let mut reader = SegmentReader::open(path).unwrap();
        let mut buffer = Buffer::new(2 * BLOCK_BYTES);
        let read = reader.read(&mut buffer[1..=BLOCK_BYTES], BLOCK_BYTES as u64).unwrap();
        assert_eq!(
            (read, &buffer[1..=BLOCK_BYTES]),
            (BLOCK_BYTES, &bytes[BLOCK_BYTES..][..BLOCK_BYTES])
        );
        let read = reader.read(&mut buffer[..], 2 * BLOCK_BYTES as u64).unwrap();
        assert_eq!((read, &buffer[..read]), (BLOCK_BYTES, &bytes[2 * BLOCK_BYTES..]), "the end");
    }

    #[test]
    fn only_medium_errors_count_as_bad_blocks() {
        let is_bad = |errno| is_bad_block(&io::Error::from_raw_os_error(errno));
        assert!([libc::EIO, libc::ENODATA, libc::EILSEQ].into_iter().all(is_bad));
        let others = [libc::EINVAL, libc::ENOMEM, libc::EACCES, libc::ESTALE, libc::EBADF];
        assert!(!others.into_iter().any(is_bad));
    }

    /// Failures other than bad blocks are not reported as zeros: the file ends before its listed
    /// length, or cannot be read at all.
    #[test]
    fn a_read_that_fails_for_another_reason_ends_the_scan() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(segment_path(dir.path(), 1), vec![1; BLOCK_BYTES]).unwrap();
        std::fs::create_dir(segment_path(dir.path(), 2)).unwrap();
        let scan = |id, bytes| {
            let from = Position { segment: id, offset: 0 };
            let segments = [SegmentFile { id, bytes }];
            let mut seen = 0;
            let mut directory = Directory::new(dir.path());
            let result = directory.scan(from, &segments, &mut |piece| {
                seen += piece.bytes.len();
                ControlFlow::Continue(())
            });
            (seen, result)
        };
        assert_eq!(scan(1, BLOCK_BYTES as u64), (BLOCK_BYTES, Ok(())));
        assert_eq!(scan(1, 2 * BLOCK_BYTES as u64), (0, Err(DiskError::short(DiskOp::Read))));
        let (seen, failed) = scan(2, BLOCK_BYTES as u64);
        assert_eq!((seen, failed.unwrap_err().errno), (0, Some(libc::EISDIR)));
    }

    #[test]
    fn a_segment_that_is_deleted_while_it_is_listed_is_left_out() {
        let dir = tempfile::tempdir().unwrap();
        for segment in [1, 2] {
            std::fs::write(segment_path(dir.path(), segment), b"").unwrap();
        }
        let entries: Vec<_> = std::fs::read_dir(dir.path()).unwrap().collect();
        std::fs::remove_file(segment_path(dir.path(), 1)).unwrap();
        let listed = segments_among(entries).unwrap();
        assert_eq!(listed, [SegmentFile { id: 2, bytes: 0 }]);
    }
}
