//! Compressed archives of deleted segments.
//!
//! `NNNN.wal.zst` holds the segment `NNNN.wal` byte for byte: `unzstd` restores it. The archive
//! gets this name only when it is complete and durable, and the segment is deleted only after that,
//! so a crash at any moment leaves at least one of them. Recovery never reads archives. Tested by
//! `tests/archive.rs`.

use std::io::{self, Write};

use zstd::stream::raw::CParameter;
use zstd::stream::write::Encoder;

use crate::disk::{Buffer, DiskError, DiskOp, Files, PageFault, Pages};
use crate::patch::{patch_name, patches};
use crate::release::{Release, segment_name, segment_of};
use crate::scan::Position;

const SUFFIX: &str = ".zst";
/// The file that names the first archive that must be kept.
pub(crate) const KEPT_FROM: &str = "keep-archives-from";
/// The same for a second reader, which runs beside the log.
pub(crate) const HELD_FROM: &str = "hold-archives-from";
/// The fastest level: nearly all of a segment is padding, and the rest hardly compresses.
const LEVEL: i32 = 1;
/// A record resembles those just before it. So a hash table of 1,024 entries finds as many matches
/// as the level's default, fits in the L1 cache, and saves two fifths of the time.
const HASH_LOG: u32 = 10;
/// Bytes read from a segment at once. A log write may have to wait for one such read.
const READ_BYTES: usize = 256 << 10;

/// The name of a segment's archive.
pub(crate) fn archive_name(segment: u64) -> String {
    segment_name(segment) + SUFFIX
}

/// All archives, oldest first.
pub(crate) fn archives<F: Files>(files: &mut F) -> Result<Vec<u64>, DiskError> {
    let names = files.list()?;
    let number = |name: &String| segment_of(name.strip_suffix(SUFFIX)?);
    let mut all: Vec<u64> = names.iter().filter_map(number).collect();
    all.sort_unstable();
    Ok(all)
}

/// Removes the oldest archives until `bytes` are freed or none is left. Returns their number and
/// their bytes.
pub(crate) fn make_room<F: Files>(files: &mut F, bytes: u64) -> Result<(u64, u64), DiskError> {
    let (mut removed, mut freed, mut last) = (0, 0, 0);
    for segment in archives(files)? {
        if freed >= bytes {
            break;
        }
        let name = archive_name(segment);
        freed += files.size(&name)?.unwrap_or(0);
        files.remove(&name)?;
        (removed, last) = (removed + 1, segment);
    }
    for segment in patches(files)?.into_iter().take_while(|segment| *segment < last) {
        files.remove(&patch_name(segment))?;
    }
    Ok((removed, freed))
}

/// The segment number in [`KEPT_FROM`] or [`HELD_FROM`].
pub(crate) fn kept_from<F: Files>(files: &mut F, note: &str) -> Result<Option<u64>, DiskError> {
    let mut text = [0; 32];
    let length = files.read(note, 0, &mut text)?.unwrap_or(0);
    Ok(String::from_utf8_lossy(&text[..length]).trim().parse().ok())
}

/// The first archive that a history copy or the books need.
fn first_needed<F: Files>(files: &mut F) -> u64 {
    let mut noted = |note| match kept_from(files, note) {
        Ok(Some(kept)) => kept,
        Ok(None) if files.size(note) == Ok(None) => u64::MAX,
        // A note that cannot be read keeps all archives, and does not hold up the release.
        Ok(None) | Err(_) => 0,
    };
    noted(KEPT_FROM).min(noted(HELD_FROM))
}

/// Removes the oldest archives and patches while their file `is_old`, except those that must be
/// kept. Returns their number.
pub(crate) fn expire<F: Files>(
    files: &mut F,
    is_old: impl Fn(&str) -> bool,
) -> Result<u64, DiskError> {
    let mut all = Vec::from_iter(archives(files)?.into_iter().map(|it| (it, archive_name(it))));
    all.extend(patches(files)?.into_iter().map(|it| (it, patch_name(it))));
    all.sort_unstable();
    let mut removed = 0;
    for (at, (segment, name)) in all.iter().enumerate() {
        // A patch can fill all segments up to the next file.
        let is_patch = *name != archive_name(*segment);
        let end = if is_patch { all.get(at + 1).map_or(u64::MAX, |it| it.0) } else { segment + 1 };
        if end > first_needed(files) || !is_old(name) {
            break;
        }
        files.remove(name)?;
        removed += 1;
    }
    Ok(removed)
}

/// Removes the oldest archives until the rest fit in `max_bytes`, except those that must be kept.
fn trim<F: Files>(files: &mut F, max_bytes: u64) -> Result<(), DiskError> {
    let kept = first_needed(files);
    let (mut all, mut spare) = (0_u64, 0);
    for segment in archives(files)? {
        all += files.size(&archive_name(segment))?.unwrap_or(0);
        spare = if segment < kept { all } else { spare };
    }
    make_room(files, all.saturating_sub(max_bytes).min(spare)).map(drop)
}

impl<F: Files, P: Pages> Release<F, P> {
    /// Compresses the segments that [`Self::run`] is going to delete, then removes the oldest
    /// archives beyond `max_bytes` (0: none). Returns the segments that cannot be read, which
    /// go without an archive.
    ///
    /// # Errors
    /// [`DiskError`]: some segments have no archive. To be called again.
    pub fn archive(&mut self, max_bytes: u64) -> Result<Vec<u64>, DiskError> {
        let names = self.files.list()?;
        let numbers = names.iter().filter_map(|name| segment_of(name));
        let mut segments: Vec<u64> = numbers.filter(|segment| *segment < self.first).collect();
        segments.sort_unstable();
        let mut unreadable = Vec::new();
        for segment in segments {
            // A clone for each segment, because a removed file keeps its space while it is open.
            if !compress(&mut self.files.clone(), &mut self.pages, segment)? {
                unreadable.push(segment);
            }
        }
        self.files.sync_dir()?;
        if max_bytes > 0 {
            trim(&mut self.files, max_bytes)?;
        }
        Ok(unreadable)
    }
}

/// Writes one archive; `false` when its segment cannot be read.
fn compress<F: Files, P: Pages>(
    files: &mut F,
    pages: &mut P,
    segment: u64,
) -> Result<bool, DiskError> {
    let name = archive_name(segment);
    // The next start removes a temporary file that a crash left.
    let temporary = format!("{name}.tmp");
    files.create(&temporary)?;
    let written = write(files, pages, segment).and_then(|whole| {
        if whole {
            files.sync()?;
            files.rename(&temporary, &name)?;
        }
        Ok(whole)
    });
    if !matches!(written, Ok(true)) {
        let _ = files.remove(&temporary);
    }
    written
}

fn write<F: Files, P: Pages>(
    files: &mut F,
    pages: &mut P,
    segment: u64,
) -> Result<bool, DiskError> {
    let bytes = files.size(&segment_name(segment))?;
    let failed = |error: io::Error| DiskError::io(DiskOp::Write, &error);
    let mut encoder = Encoder::new(Appending(files), LEVEL).map_err(failed)?;
    encoder.set_pledged_src_size(bytes).map_err(failed)?;
    encoder.set_parameter(CParameter::HashLog(HASH_LOG)).map_err(failed)?;
    encoder.include_checksum(true).map_err(failed)?;
    let mut buffer = Buffer::new(READ_BYTES);
    let mut offset = 0;
    loop {
        match pages.read(Position { segment, offset }, &mut buffer) {
            Ok(0) => break,
            Ok(read) => {
                encoder.write_all(&buffer[..read]).map_err(failed)?;
                offset += read as u64;
                crate::pace::transferred(read);
            }
            Err(PageFault::Gone | PageFault::Unreadable) => return Ok(false),
            Err(PageFault::Failed(error)) => return Err(error),
        }
    }
    encoder.finish().map_err(failed)?;
    Ok(true)
}

/// Adds to the file that was started last.
struct Appending<'f, F>(&'f mut F);

impl<F: Files> Write for Appending<'_, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.append(bytes).map_err(io_error)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn io_error(error: DiskError) -> io::Error {
    error.errno.map_or_else(|| io::Error::other(error), io::Error::from_raw_os_error)
}
