//! Compressed archives of the log's deleted segment files. A *patch* replaces a lost archive with
//! blocks from another site.
//!
//! `NNNN.wal.zst` holds the segment `NNNN.wal` byte for byte: `unzstd` restores it. The archive
//! gets this name only when it is complete and durable, and the segment is deleted only after that,
//! so a crash at any time leaves at least one of them. Recovery never reads archives.

use std::io::{self, Write};

use zstd::stream::raw::CParameter;
use zstd::stream::write::Encoder;

use crate::disk::{Buffer, DiskError, DiskOp, Files, PageFault, Pages};
use crate::patch::{patch_name, patches};
use crate::release::{Release, segment_name, segment_of};
use crate::scan::Position;

const SUFFIX: &str = ".zst";
/// The marker file that names the first archive that backups still need.
pub(crate) const KEPT_FROM: &str = "keep-archives-from";
/// The marker file that names the first archive that the books still need.
pub(crate) const HELD_FROM: &str = "hold-archives-from";
/// The fastest zstd level: nearly all of a segment is padding, and the rest hardly compresses.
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
    let id_of = |name: &String| segment_of(name.strip_suffix(SUFFIX)?);
    let mut all: Vec<u64> = names.iter().filter_map(id_of).collect();
    all.sort_unstable();
    Ok(all)
}

/// Removes the oldest archives until `bytes` are freed. Returns their count and total size.
pub(crate) fn evict<F: Files>(files: &mut F, bytes: u64) -> Result<(u64, u64), DiskError> {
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

/// Reads the segment ID from the marker file [`KEPT_FROM`] or [`HELD_FROM`].
pub(crate) fn kept_from<F: Files>(files: &mut F, marker: &str) -> Result<Option<u64>, DiskError> {
    let mut text = [0; 32];
    let length = files.read(marker, 0, &mut text)?.unwrap_or(0);
    Ok(String::from_utf8_lossy(&text[..length]).trim().parse().ok())
}

/// The first archive that a history copy or the books need.
fn first_needed<F: Files>(files: &mut F) -> u64 {
    let mut read = |marker| match kept_from(files, marker) {
        Ok(Some(kept)) => kept,
        Ok(None) if files.size(marker) == Ok(None) => u64::MAX,
        // An unreadable marker keeps all archives, but does not block the deletion of segments.
        Ok(None) | Err(_) => 0,
    };
    read(KEPT_FROM).min(read(HELD_FROM))
}

/// Removes the oldest archives and patches while their file `is_old`, except those that must be
/// kept. Returns their count.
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
    let (mut total, mut removable) = (0_u64, 0);
    for segment in archives(files)? {
        total += files.size(&archive_name(segment))?.unwrap_or(0);
        removable = if segment < kept { total } else { removable };
    }
    evict(files, total.saturating_sub(max_bytes).min(removable)).map(drop)
}

impl<F: Files, P: Pages> Release<F, P> {
    /// Compresses the segments that [`Self::run`] is going to delete, then removes the oldest
    /// archives beyond `max_bytes` (0 for no limit). Returns the segments that cannot be read,
    /// which are deleted without an archive.
    ///
    /// # Errors
    /// [`DiskError`] if some segments were not archived. The caller should retry.
    pub fn archive(&mut self, max_bytes: u64) -> Result<Vec<u64>, DiskError> {
        let names = self.files.list()?;
        let ids = names.iter().filter_map(|name| segment_of(name));
        let mut segments: Vec<u64> = ids.filter(|segment| *segment < self.first).collect();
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

/// A writer that appends to the most recently created file.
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
