//! Checksums of every byte that a search reads.
//!
//! A flipped bit in Parquet can silently change an amount, or make a Bloom filter miss an ID. The
//! file's seal (its signature) would detect that, but only by hashing the whole file. So each block
//! of the body has a CRC-32C, stored in an unreferenced gap before the footer:
//!
//! ```text
//! body | u32 for each block | length of the body: u64 | CRC: u32 | "PSUM" | footer | u32 | "PAR1"
//! ```
//! The single CRC covers the sums, the length and the footer. Numbers are little-endian.

use crate::Error;
use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};
use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The contents of one file, and its path for error messages.
pub(crate) struct FileData {
    pub(crate) path: PathBuf,
    length: usize,
    source: Source,
}

enum Source {
    Disk(File),
    Memory(Bytes),
}

impl FileData {
    pub(crate) fn on_disk(path: &Path, file: File, length: u64) -> Self {
        Self { path: path.into(), length: length as usize, source: Source::Disk(file) }
    }

    pub(crate) fn in_memory(path: &Path, bytes: Bytes) -> Self {
        Self { path: path.into(), length: bytes.len(), source: Source::Memory(bytes) }
    }

    pub(crate) fn damaged(&self, cause: impl ToString) -> Error {
        Error::damaged(&self.path, cause)
    }

    /// Reads a byte range, which must lie within the file.
    fn read(&self, range: Range<usize>) -> Result<Bytes, Error> {
        match &self.source {
            Source::Memory(bytes) => Ok(bytes.slice(range)),
            Source::Disk(file) => {
                let mut bytes = vec![0; range.len()];
                match file.read_exact_at(&mut bytes, range.start as u64) {
                    Ok(()) => Ok(bytes.into()),
                    Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                        Err(self.damaged("it is truncated"))
                    }
                    Err(error) => Err(Error::io(&self.path)(error)),
                }
            }
        }
    }
}

/// The checksums of one file's body.
pub(super) struct Checksums {
    body_len: usize,
    blocks: Box<[u32]>,
    /// The single CRC, which depends on the whole content.
    sum: u32,
}

impl Checksums {
    /// Puts the checksums into a finished Parquet file.
    pub(super) fn insert(parquet: &mut Vec<u8>) {
        let end = parquet.len() - TAIL;
        let footer = parquet.split_off(end - u32_at(parquet, end) as usize);
        let body = parquet.len();
        let sums: Vec<u32> = parquet.chunks(BLOCK).map(crc32c).collect();
        parquet.extend(sums.iter().flat_map(|sum| sum.to_le_bytes()));
        parquet.extend((body as u64).to_le_bytes());
        let sum = crc32c_append(crc32c(&parquet[body..]), &footer[..footer.len() - TAIL]);
        parquet.extend(sum.to_le_bytes());
        parquet.extend(MAGIC);
        parquet.extend(footer);
    }

    /// Reads and verifies the checksums and the footer.
    pub(super) fn read(data: &FileData) -> Result<(Self, Bytes), Error> {
        let unfinished = || data.damaged("it does not end like a Parquet file");
        let end = data.length.checked_sub(TAIL).ok_or_else(unfinished)?;
        let tail = data.read(end..data.length)?;
        let start = end.checked_sub(u32_at(&tail, 0) as usize + TRAILER);
        let start = start.filter(|_| tail.ends_with(b"PAR1")).ok_or_else(unfinished)?;
        let mut trailer = data.read(start..end)?;
        let footer = trailer.split_off(TRAILER);
        if !trailer.ends_with(MAGIC) {
            return Err(data.damaged("it has no checksums; another program may have written it"));
        }
        let wrong = || data.damaged("its footer does not match its checksum");
        let body_len = u64::from_le_bytes(std::array::from_fn(|at| trailer[at])) as usize;
        if body_len.checked_add(body_len.div_ceil(BLOCK) * 4) != Some(start) {
            return Err(wrong());
        }
        let table = data.read(body_len..start)?;
        let sum = crc32c_append(crc32c_append(crc32c(&table), &trailer[..8]), &footer);
        if sum != u32_at(&trailer, 8) {
            return Err(wrong());
        }
        let blocks = table.as_chunks::<4>().0.iter().map(|sum| u32_at(sum, 0)).collect();
        Ok((Self { body_len, blocks, sum }, footer))
    }

    /// Reads a range of the body, and verifies its checksums.
    pub(super) fn read_checked(
        &self,
        data: &FileData,
        range: Range<usize>,
    ) -> Result<Bytes, Error> {
        if range.start > range.end || range.end > self.body_len {
            return Err(data.damaged("its footer has an offset beyond the file's data"));
        }
        let first = range.start / BLOCK;
        let start = first * BLOCK;
        let bytes = data.read(start..range.end.next_multiple_of(BLOCK).min(self.body_len))?;
        let mut sums = bytes.chunks(BLOCK).zip(&self.blocks[first..]);
        match sums.position(|(block, sum)| crc32c(block) != *sum) {
            None => Ok(bytes.slice(range.start - start..range.end - start)),
            Some(block) => Err(data.damaged(format_args!(
                "the block at byte {} does not match its checksum",
                start + block * BLOCK
            ))),
        }
    }

    /// Whether the file still has the single CRC that it had when these checksums were read.
    pub(super) fn is_current(&self, data: &FileData) -> Result<bool, Error> {
        let at = self.body_len + self.blocks.len() * 4 + 8;
        Ok(u32_at(&data.read(at..at + 4)?, 0) == self.sum)
    }

    pub(super) fn check_all(&self, data: &FileData) -> Result<(), Error> {
        self.read_checked(data, 0..self.body_len).map(drop)
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|byte| bytes[at + byte]))
}

/// The bytes covered by each checksum. This is part of the file format.
const BLOCK: usize = 4_096;
const MAGIC: &[u8] = b"PSUM";
/// The size of our trailer: the body's length, the single CRC and [`MAGIC`].
const TRAILER: usize = 16;
/// The size of Parquet's own trailer: the footer's length and `PAR1`.
const TAIL: usize = 8;
