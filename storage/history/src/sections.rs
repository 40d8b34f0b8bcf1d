//! Parses the section directory at the end of fjall's tables and table lists.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_128;

use crate::error::{Damage, HistoryError};
use crate::files;

/// Magic and version (6 bytes), then the directory's checksum (16), position (8) and length (8).
const TRAILER_BYTES: usize = 38;
/// An upper bound on the size of a file's directory and trailer.
const TAIL_BYTES: u64 = 1024;

/// A section's name and its bytes in the file.
pub(crate) type Section = (Vec<u8>, Range<u64>);

/// Reads a file's directory and verifies its checksum.
pub(crate) fn read(path: &Path) -> Result<Vec<Section>, HistoryError> {
    let failed = |error| files::read_error(path, error);
    let file = File::open(path).map_err(failed)?;
    let end = file.metadata().map_err(failed)?.len();
    let start = end.saturating_sub(TAIL_BYTES);
    let mut tail = vec![0; (end - start) as usize];
    file.read_exact_at(&mut tail, start).map_err(failed)?;
    Ok(decode(&tail, start).ok_or_else(|| Damage::Checksum(path.to_owned()))?)
}

/// Decodes the directory from `tail`, which is the file's content from offset `start`.
pub(crate) fn decode(tail: &[u8], start: u64) -> Option<Vec<Section>> {
    let (body, trailer) = tail.split_last_chunk::<TRAILER_BYTES>()?;
    let mut trailer = trailer.strip_prefix(b"SFA!\x01\0")?;
    let sum = u128::from_le_bytes(take(&mut trailer)?);
    let position = u64::from_le_bytes(take(&mut trailer)?).checked_sub(start)?;
    let directory = body.get(position as usize..).filter(|bytes| xxh3_128(bytes) == sum)?;
    let mut rest = directory.strip_prefix(b"TOC!")?;
    let count = u32::from_le_bytes(take(&mut rest)?);
    let section = |_| {
        let first = u64::from_le_bytes(take(&mut rest)?);
        let bytes = u64::from_le_bytes(take(&mut rest)?);
        let name_bytes = usize::from(u16::from_le_bytes(take(&mut rest)?));
        Some((rest.split_off(..name_bytes)?.to_vec(), first..first + bytes))
    };
    (0..count).map(section).collect()
}

/// Removes the first bytes and returns them.
pub(crate) fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}
