//! Reads a log and its archives (compressed old segments) as one, even while the site runs.
//!
//! The part before the log's own beginning may have gaps, where archives were deleted or never
//! made. From the beginning on, nothing may be missing. If a segment is archived during a read, the
//! reader continues in the archive.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::ops::{ControlFlow, RangeInclusive};
use std::path::{Path, PathBuf};

use zstd::stream::read::Decoder;

use crate::archive::{HELD_FROM, KEPT_FROM, archive_name, archives, expire, io_error, kept_from};
use crate::disk::{
    DirFiles, Directory, DiskError, DiskOp, Files, Piece, SegmentFile, Source, VisitPiece,
};
use crate::error::{Damage, DamageCause, ReplayError, VerifyError};
use crate::format::{BLOCK_BYTES, Identity, Released, SegmentHeader, encode_prepared, is_zero};
use crate::frame::Frame;
use crate::patch::{self, patches};
use crate::release::segment_name;
use crate::scan::{Bookmark, FrameLocation, Position, ScanError, ScanStart, scan};
use crate::verify::{FrameAt, beginning, identity, scan_error};

/// Bytes unpacked at once.
const PIECE_BYTES: u64 = 1 << 20;
/// The maximum size of an archive's zstd frame header.
const FRAME_HEADER_MAX: usize = 18;
/// The error for an archive that cannot be decompressed.
const DAMAGED: DiskError = DiskError { op: DiskOp::Read, errno: Some(libc::EBADMSG) };

/// A summary of a read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WholeReport {
    /// Segments with data.
    pub segments: u64,
    /// Segments that are gone.
    pub gaps: Vec<RangeInclusive<u64>>,
}

/// A log and its archives.
#[derive(Debug)]
pub struct WholeLog<S: Source = Directory, F: Files = DirFiles> {
    source: S,
    files: F,
    identity: Identity,
}

impl WholeLog {
    /// The log in `dir`.
    ///
    /// # Errors
    /// [`VerifyError`]: there is no log, or its identity cannot be read.
    pub fn open(dir: impl AsRef<Path>) -> Result<WholeLog, VerifyError> {
        let dir = dir.as_ref();
        WholeLog::with_source(Directory::new(dir), DirFiles::new(dir.to_path_buf()))
    }
}

/// A range of segments without a gap, which one scan reads.
struct Part {
    first: u64,
    /// The last segment, or `None` to read to the end of the log.
    last: Option<u64>,
    /// The first segment of the live log. Earlier ones exist only as archives.
    log_start: u64,
    released: Option<Released>,
}

impl<S: Source, F: Files> WholeLog<S, F> {
    /// [`WholeLog::open`] on any disk.
    ///
    /// # Errors
    /// As [`WholeLog::open`].
    pub fn with_source(mut source: S, files: F) -> Result<WholeLog<S, F>, VerifyError> {
        let identity = identity(&mut source)?;
        Ok(WholeLog { source, files, identity })
    }

    /// Lists the existing segments, compressed or not, in order. The last ones may be empty.
    ///
    /// # Errors
    /// [`VerifyError::Disk`].
    pub fn segments(&mut self) -> Result<Vec<u64>, VerifyError> {
        let patched = patches(&mut self.files).map_err(VerifyError::Disk)?;
        let all: BTreeSet<u64> = self.own_segments()?.into_iter().chain(patched).collect();
        Ok(all.into_iter().collect())
    }

    /// Lists the segments, except those whose blocks came from another site.
    fn own_segments(&mut self) -> Result<Vec<u64>, VerifyError> {
        // List live segments first, so that one that is archived meanwhile is not missed.
        let live = self.source.segments().map_err(VerifyError::Disk)?;
        let archived = archives(&mut self.files).map_err(VerifyError::Disk)?;
        let all: BTreeSet<u64> = live.iter().map(|file| file.id).chain(archived).collect();
        Ok(all.into_iter().collect())
    }

    /// Returns the first segment of the live log.
    ///
    /// # Errors
    /// [`VerifyError`].
    pub fn first_segment(&mut self) -> Result<u64, VerifyError> {
        let released = beginning(&mut self.source, &self.identity)?;
        Ok(released.map_or(1, |released| released.header.segment))
    }

    /// Bytes of all archives.
    ///
    /// # Errors
    /// [`VerifyError::Disk`].
    pub fn archive_bytes(&mut self) -> Result<u64, VerifyError> {
        let mut bytes = 0;
        for segment in archives(&mut self.files).map_err(VerifyError::Disk)? {
            let size = self.files.size(&archive_name(segment)).map_err(VerifyError::Disk)?;
            bytes += size.unwrap_or(0);
        }
        Ok(bytes)
    }

    /// Deletes the oldest archives for as long as `is_old` accepts their file names, except those
    /// that are kept or held. Returns their number. The log may be in use.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn expire_archives(&mut self, is_old: impl Fn(&str) -> bool) -> Result<u64, DiskError> {
        expire(&mut self.files, is_old)
    }

    /// Keeps the archives from this segment on even beyond the size limit, unless the disk is full.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn keep_archives_from(&mut self, segment: u64) -> Result<(), DiskError> {
        self.write_file(KEPT_FROM, format!("{segment}\n").as_bytes())
    }

    /// The segment last passed to [`Self::keep_archives_from`].
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn archives_kept_from(&mut self) -> Result<Option<u64>, DiskError> {
        kept_from(&mut self.files, KEPT_FROM)
    }

    /// As [`Self::keep_archives_from`], for a second reader. `None` ends its hold.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn hold_archives(&mut self, from: Option<u64>) -> Result<(), DiskError> {
        match from {
            Some(segment) => self.write_file(HELD_FROM, format!("{segment}\n").as_bytes()),
            None if self.files.size(HELD_FROM)?.is_none() => Ok(()),
            None => self.files.remove(HELD_FROM),
        }
    }

    /// The segment last passed to [`Self::hold_archives`].
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn archives_held_from(&mut self) -> Result<Option<u64>, DiskError> {
        kept_from(&mut self.files, HELD_FROM)
    }

    /// Writes a file in the log's directory, atomically and durably.
    pub(crate) fn write_file(&mut self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        let temporary = format!("{name}.tmp");
        let files = &mut self.files;
        files.create(&temporary)?;
        let written = files.append(bytes).and_then(|()| files.sync());
        if let Err(error) = written.and_then(|()| files.rename(&temporary, name)) {
            // The disk may be full, and a running node needs the space.
            let _ = files.remove(&temporary);
            return Err(error);
        }
        files.sync_dir()
    }

    /// Verifies these segments and hands their frames to `each`, in order and once, until
    /// it breaks.
    ///
    /// # Errors
    /// [`VerifyError`]. Segments missing before the log's beginning are not an error: see
    /// [`WholeReport::gaps`].
    pub fn read(
        &mut self,
        range: RangeInclusive<u64>,
        each: &mut dyn FnMut(FrameAt<'_>) -> ControlFlow<()>,
    ) -> Result<WholeReport, VerifyError> {
        let (mut next, to) = range.into_inner();
        let mut report = WholeReport::default();
        while let Some(part) = self.plan(next, to)? {
            let gap = next..=to.min(part.first - 1);
            if !gap.is_empty() && self.read_gap(gap, &mut report, each)?.is_break() {
                break;
            }
            if part.first > to {
                break;
            }
            match self.read_part(&part, &mut report, each)? {
                Some(following) => next = following,
                None => break,
            }
        }
        Ok(report)
    }

    /// As [`Self::read`], from a batch of an earlier read to the end of the log.
    ///
    /// # Errors
    /// [`VerifyError`], also if a segment has been deleted since.
    pub fn resume(
        &mut self,
        from: &Bookmark,
        each: &mut dyn FnMut(FrameAt<'_>) -> ControlFlow<()>,
    ) -> Result<(), VerifyError> {
        let mut run = PartSource::new(&mut self.source, &self.files, from.at.segment, None);
        match scan(&mut run, self.identity, ScanStart::Batch(from), true, &mut visitor(each)) {
            Ok(_) | Err(ScanError::Replay(..)) => Ok(()),
            Err(error) => Err(self.with_archive_path(scan_error(error))),
        }
    }

    /// Delivers the blocks that other sites supplied for these segments, and reports the rest.
    fn read_gap(
        &mut self,
        gap: RangeInclusive<u64>,
        report: &mut WholeReport,
        each: &mut dyn FnMut(FrameAt<'_>) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, VerifyError> {
        let patched = patches(&mut self.files).map_err(VerifyError::Disk)?;
        let mut next = *gap.start();
        for segment in patched.into_iter().filter(|segment| gap.contains(segment)) {
            report.gaps.extend((next < segment).then(|| next..=segment - 1));
            if patch::read(&mut self.files, segment, each)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
            report.segments += 1;
            next = segment + 1;
        }
        report.gaps.extend(gap.contains(&next).then(|| next..=*gap.end()));
        Ok(ControlFlow::Continue(()))
    }

    /// The next run of existing segments from `next` on, at most up to `to`.
    fn plan(&mut self, next: u64, to: u64) -> Result<Option<Part>, VerifyError> {
        let segments = self.own_segments()?;
        let released = beginning(&mut self.source, &self.identity)?;
        let log_start = released.as_ref().map_or(1, |released| released.header.segment);
        let end = segments.last().copied().unwrap_or(0).max(log_start);
        if next > to.min(end) {
            return Ok(None);
        }
        let first = segments.iter().copied().find(|segment| *segment >= next).unwrap_or(end);
        // Nothing may be missing from the log's beginning on.
        let first = first.min(log_start.max(next));
        let last = last_of_run(&segments, first, log_start).unwrap_or(u64::MAX).min(to);
        Ok(Some(Part { first, last: (last < end).then_some(last), log_start, released }))
    }

    /// Returns the next segment to read; `None` at the end, or when `each` breaks.
    fn read_part(
        &mut self,
        part: &Part,
        report: &mut WholeReport,
        each: &mut dyn FnMut(FrameAt<'_>) -> ControlFlow<()>,
    ) -> Result<Option<u64>, VerifyError> {
        let Part { first, last, log_start, .. } = *part;
        let header;
        let begin = match &part.released {
            _ if first == 1 => ScanStart::Log,
            // A part that ends before the log does may not reach the anchors.
            Some(released) if first == log_start && last.is_none() => ScanStart::Released(released),
            _ => match self.first_block(first)? {
                Some(block) if is_zero(&block) && self.is_spare(first, log_start) => {
                    return Ok(None);
                }
                Some(block) => {
                    header = self.header(first, &block)?;
                    ScanStart::Segment(&header)
                }
                None if self.is_deleted(first)? => return Ok(Some(first)),
                None => return Err(self.damage(first, DamageCause::MissingSegment)),
            },
        };
        // Read before the scan: from then on the part's last segment no longer grows.
        let following = last.and_then(|last| self.valid_header(last + 1));
        let mut run = PartSource::new(&mut self.source, &self.files, first, last);
        let scanned = scan(&mut run, self.identity, begin, true, &mut visitor(each));
        let at = run.at;
        match scanned {
            // The log continued after this segment, so this is not a torn write.
            Ok((_, Some(_))) if last.is_some_and(|last| last < log_start) => {
                Err(self.damage(at, DamageCause::BatchBody))
            }
            Ok((verified, _))
                if following.is_some_and(|next| next.prev_hash != verified.last_hash) =>
            {
                Err(self.damage(at, DamageCause::BatchHeader))
            }
            Ok((verified, _)) => {
                report.segments += verified.segments;
                Ok(last.map(|last| last + 1))
            }
            Err(ScanError::Replay(..)) => Ok(None),
            Err(ScanError::Disk(DAMAGED)) => Err(self.damage(at, DamageCause::Archive)),
            // The segment was deleted during the read, which continues after it.
            Err(_) if self.is_deleted(at)? => Ok(Some(at)),
            Err(error) => Err(self.with_archive_path(scan_error(error))),
        }
    }

    fn is_deleted(&mut self, segment: u64) -> Result<bool, VerifyError> {
        Ok(!self.own_segments()?.contains(&segment) && segment < self.first_segment()?)
    }

    /// Whether a segment whose first block is zero was never written, rather than damaged.
    fn is_spare(&mut self, segment: u64, log_start: u64) -> bool {
        // Check the later segment first: a running site may have written both meanwhile.
        segment > log_start
            && (self.valid_header(segment + 1).is_none() || self.valid_header(segment).is_some())
    }

    /// Returns a segment's header if it is valid. Damage is reported when the segment is read.
    fn valid_header(&mut self, segment: u64) -> Option<SegmentHeader> {
        let header = SegmentHeader::decode(&self.first_block(segment).ok()??).ok()?;
        (header.identity == self.identity && header.segment == segment).then_some(header)
    }

    /// The first block of a segment; `None` when there is no such segment.
    fn first_block(&mut self, segment: u64) -> Result<Option<Vec<u8>>, VerifyError> {
        let (mut block, mut is_unreadable) = (Vec::new(), false);
        let file = SegmentFile { id: segment, bytes: BLOCK_BYTES as u64 };
        let exists = pieces(&mut self.source, &self.files, file, 0, &mut |piece| {
            block.extend_from_slice(&piece.bytes[..BLOCK_BYTES]);
            is_unreadable = piece.unreadable.contains(&0);
            ControlFlow::Break(())
        });
        match exists {
            Ok(_) if is_unreadable => Err(self.damage(segment, DamageCause::Unreadable)),
            Ok(exists) => Ok(exists.then_some(block)),
            Err(DAMAGED) => Err(self.damage(segment, DamageCause::Archive)),
            Err(error) => Err(VerifyError::Disk(error)),
        }
    }

    fn header(&mut self, segment: u64, block: &[u8]) -> Result<SegmentHeader, VerifyError> {
        let cause = match SegmentHeader::decode(block) {
            Ok(header) if header.identity != self.identity => DamageCause::Foreign,
            Ok(header) if header.segment != segment => DamageCause::Misplaced,
            Ok(header) => return Ok(header),
            Err(_) => DamageCause::SegmentHeader,
        };
        Err(self.damage(segment, cause))
    }

    fn damage(&mut self, segment: u64, cause: DamageCause) -> VerifyError {
        let file = self.source.dir().join(segment_name(segment));
        let (offset, batch, record, durable) = (0, 0, None, None);
        let damage = Damage { file, offset, batch, record, cause, durable };
        self.with_archive_path(VerifyError::Damage(Box::new(damage)))
    }

    /// Puts the archive's path into the error, if the segment's own file is gone.
    fn with_archive_path(&mut self, error: VerifyError) -> VerifyError {
        let VerifyError::Damage(mut damage) = error else { return error };
        let name = damage.file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let archive = format!("{name}.zst");
        if matches!(self.files.size(&name), Ok(None))
            && matches!(self.files.size(&archive), Ok(Some(_)))
        {
            damage.file.set_file_name(archive);
        }
        VerifyError::Damage(damage)
    }
}

fn visitor(
    each: &mut dyn FnMut(FrameAt<'_>) -> ControlFlow<()>,
) -> impl FnMut(FrameLocation, Frame<'_>) -> Result<(), ReplayError> {
    move |found, frame| match each(found.with_frame(frame)) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(ReplayError::new("enough was read")),
    }
}

/// Where the segments from `first` on end, when that is before the log's beginning.
fn last_of_run(segments: &[u64], first: u64, log_start: u64) -> Option<u64> {
    let from = segments.partition_point(|segment| *segment < first);
    let run = (first..).zip(&segments[from..]).take_while(|(expected, found)| expected == *found);
    let last = run.last().map_or(first, |(last, _)| last);
    (last + 1 < log_start).then_some(last)
}

/// The segments of a [`Part`], compressed or not.
struct PartSource<'s, S: Source, F: Files> {
    source: &'s mut S,
    files: &'s F,
    /// The last segment, or `None` to read to the end of the log.
    last: Option<u64>,
    /// The segment that is being read.
    at: u64,
    listed: Vec<SegmentFile>,
}

impl<'s, S: Source, F: Files> PartSource<'s, S, F> {
    fn new(source: &'s mut S, files: &'s F, first: u64, last: Option<u64>) -> PartSource<'s, S, F> {
        PartSource { source, files, last, at: first, listed: Vec::new() }
    }
}

impl<S: Source, F: Files> Source for PartSource<'_, S, F> {
    fn dir(&self) -> PathBuf {
        self.source.dir()
    }

    fn load_identity(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
        self.source.load_identity()
    }

    fn load_prepared(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
        let Some(last) = self.last else { return self.source.load_prepared() };
        let mut block = vec![0; BLOCK_BYTES];
        encode_prepared(last, &mut block);
        Ok(Some(block))
    }

    fn load_released(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
        self.source.load_released()
    }

    /// Segments that were already read stay in the list, even if they are gone.
    fn segments(&mut self) -> Result<Vec<SegmentFile>, DiskError> {
        let (at, last) = (self.at, self.last.unwrap_or(u64::MAX));
        let mut files = self.files.clone();
        let live = self.source.segments()?;
        self.listed.retain(|file| file.id < at);
        for id in archives(&mut files)?.into_iter().filter(|id| (at..=last).contains(id)) {
            if live.binary_search_by_key(&id, |file| file.id).is_err() {
                let bytes = unpacked_bytes(&mut files, id)?;
                self.listed.push(SegmentFile { id, bytes });
            }
        }
        self.listed.extend(live.into_iter().filter(|file| (at..=last).contains(&file.id)));
        self.listed.sort_unstable_by_key(|file| file.id);
        Ok(self.listed.clone())
    }

    fn scan(
        &mut self,
        from: Position,
        segments: &[SegmentFile],
        visit: &mut VisitPiece<'_>,
    ) -> Result<(), DiskError> {
        for segment in segments.iter().filter(|segment| segment.id >= from.segment) {
            let offset = if segment.id == from.segment { from.offset } else { 0 };
            if offset >= segment.bytes {
                continue;
            }
            self.at = segment.id;
            let mut continues = true;
            let exists = pieces(self.source, self.files, *segment, offset, &mut |piece| {
                let flow = visit(piece);
                continues = flow.is_continue();
                flow
            })?;
            if !exists {
                return Err(DiskError { op: DiskOp::Open, errno: Some(libc::ENOENT) });
            }
            if !continues {
                break;
            }
        }
        Ok(())
    }
}

/// Visits the pieces of a segment or of its archive. Returns `false` if neither exists.
fn pieces<S: Source, F: Files>(
    source: &mut S,
    files: &F,
    segment: SegmentFile,
    offset: u64,
    visit: &mut VisitPiece<'_>,
) -> Result<bool, DiskError> {
    let from = Position { segment: segment.id, offset };
    let mut seen = false;
    let read = source.scan(from, &[segment], &mut |piece| {
        seen = true;
        visit(piece)
    });
    match read {
        Ok(()) if seen => Ok(true),
        Err(error) if seen || error.errno != Some(libc::ENOENT) => Err(error),
        _ => unpack(files.clone(), segment, offset, visit),
    }
}

/// Returns a segment's length from its archive's header, or 0 if the header has none.
fn unpacked_bytes<F: Files>(files: &mut F, segment: u64) -> Result<u64, DiskError> {
    let mut header = [0; FRAME_HEADER_MAX];
    let read = files.read(&archive_name(segment), 0, &mut header)?.unwrap_or(0);
    let bytes = zstd::zstd_safe::get_frame_content_size(&header[..read]);
    Ok(bytes.ok().flatten().unwrap_or(0))
}

/// Visits the pieces of an archive. Returns `false` if it does not exist.
fn unpack<F: Files>(
    files: F,
    segment: SegmentFile,
    offset: u64,
    visit: &mut VisitPiece<'_>,
) -> Result<bool, DiskError> {
    let failed = |error: io::Error| DiskError::io(DiskOp::Read, &error);
    let stored = FileReader::new(files, archive_name(segment.id));
    let mut decoder = Decoder::new(stored).map_err(failed)?;
    let mut buffer = vec![0; segment.bytes.min(PIECE_BYTES) as usize];
    let mut at = 0;
    while at < segment.bytes {
        let skips = at < offset;
        let end = if skips { offset } else { segment.bytes };
        let bytes = &mut buffer[..(end - at).min(PIECE_BYTES) as usize];
        match decoder.read_exact(bytes) {
            Ok(()) => at += bytes.len() as u64,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) if is_system_error(&error) => return Err(failed(error)),
            Err(_) => return Err(DAMAGED),
        }
        let (id, segment_bytes, unreadable) = (segment.id, segment.bytes, &[][..]);
        if !skips && visit(Piece { segment: id, segment_bytes, bytes, unreadable }).is_break() {
            break;
        }
    }
    Ok(true)
}

/// Whether this is a system error that does not indicate damaged content.
pub(crate) fn is_system_error(error: &io::Error) -> bool {
    error.raw_os_error().is_some() && !crate::disk::is_bad_block(error)
}

/// Reads a file sequentially.
pub(crate) struct FileReader<F> {
    files: F,
    name: String,
    offset: u64,
}

impl<F> FileReader<F> {
    pub(crate) fn new(files: F, name: String) -> FileReader<F> {
        FileReader { files, name, offset: 0 }
    }
}

impl<F: Files> Read for FileReader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.files.read(&self.name, self.offset, buffer).map_err(io_error)?;
        let read = read.ok_or(io::ErrorKind::NotFound)?;
        self.offset += read as u64;
        Ok(read)
    }
}
