//! Bounds the memory needed to open a zip file. The library allocates space for as many entries as
//! the file declares, and then loads all their names.

use super::{InvalidBill, Source};
use std::cell::Cell;
use std::io::{self, Read, Seek, SeekFrom};
use std::rc::Rc;
use zip::ZipArchive;

const FILES_MAX: u64 = 1_000;
/// The maximum number of bytes that are read to find and load the directory.
const DIRECTORY_MAX: u64 = 4 << 20;
/// The length of a ZIP64 end record up to its two entry counts (APPNOTE 4.3.14). Other end records
/// cannot declare more than 65,535 entries.
const END_RECORD: usize = 40;
const CHUNK: u64 = 64 << 10;

pub(super) fn open(file: &mut dyn Source) -> Result<ZipArchive<impl Source>, InvalidBill> {
    let too_many = || InvalidBill::of_file(format_args!("it contains more than {FILES_MAX} files"));
    if declares_too_many(file).map_err(InvalidBill::of_file)? {
        return Err(too_many());
    }
    let left = Rc::new(Cell::new(DIRECTORY_MAX));
    let zip = ZipArchive::new(LimitedReader { file, left: Rc::clone(&left) }).map_err(|error| {
        let cause = match left.get() {
            0 => format!("its directory is missing or exceeds {DIRECTORY_MAX} bytes"),
            _ => error.to_string(),
        };
        InvalidBill::of_file(format_args!("the zip file is truncated or damaged ({cause})"))
    })?;
    left.set(u64::MAX);
    if zip.len() as u64 > FILES_MAX { Err(too_many()) } else { Ok(zip) }
}

/// Scans the whole file, because the library falls back to earlier end records.
fn declares_too_many(file: &mut dyn Source) -> io::Result<bool> {
    let is_oversized = |record: &[u8]| {
        let u64_at = |at: usize| u64::from_le_bytes(std::array::from_fn(|it| record[at + it]));
        // Compressed data can contain the signature by chance, but hardly a valid length as well.
        matches!(record, [b'P', b'K', 6, 6, ..])
            && u64_at(4) < 1 << 36
            && u64_at(24).max(u64_at(32)) > FILES_MAX
    };
    let mut buffer = Vec::new();
    while (&mut *file).take(CHUNK).read_to_end(&mut buffer)? > 0 {
        if buffer.windows(END_RECORD).any(is_oversized) {
            return Ok(true);
        }
        buffer.drain(..buffer.len().saturating_sub(END_RECORD));
    }
    file.rewind().map(|()| false)
}

/// Fails once `left` bytes have been read.
struct LimitedReader<'a> {
    file: &'a mut dyn Source,
    left: Rc<Cell<u64>>,
}

impl Read for LimitedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left.get() == 0 {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let count = self.file.read(buffer)?;
        self.left.set(self.left.get().saturating_sub(count as u64));
        Ok(count)
    }
}

impl Seek for LimitedReader<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_record_is_oversized_by_either_count_if_its_length_is_plausible() {
        for (length, here, total, expected) in [
            (44, FILES_MAX, FILES_MAX, false),
            (44, FILES_MAX + 1, 0, true),
            ((1 << 36) - 1, 0, FILES_MAX + 1, true),
            (1 << 36, 0, FILES_MAX + 1, false),
        ] {
            let [length, here, total] = [length, here, total].map(u64::to_le_bytes);
            // The record spans two chunks.
            let mut file = vec![0; CHUNK as usize - 20];
            file.extend([&b"PK\x06\x06"[..], &length, &[0; 12], &here, &total].concat());
            assert_eq!(declares_too_many(&mut io::Cursor::new(file)).unwrap(), expected);
        }
    }
}
