//! Reads the lines of a bill from a plain, gzipped or zip file. Any other format is rejected with a
//! message that identifies it.

use super::{InvalidBill, Layout, Source, decode, printable, zip_limits};
use flate2::read::MultiGzDecoder;
use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Cursor, Read, SeekFrom};

/// A line's length and number, before more lines were appended to it.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    length: usize,
    number: u32,
}

/// The maximum length of a line, in bytes.
pub(crate) const LINE_MAX: usize = 64 << 10;
/// The limit on the unpacked size: a multiple of the file's size, plus a number of bytes. Bills
/// compress to a twentieth, so a file that compresses far more is a decompression bomb.
const UNPACKED_MAX: (u64, u64) = (200, 4 << 20);

const GZIP: &[u8] = b"\x1f\x8b";
const ZIP: &[u8] = b"PK";
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const SAVE_AS_CSV: &str = "use the provider's original file, or save it as CSV in UTF-8";

/// Selects files in a zip archive by name. Returns their indexes, or an error message.
pub(crate) type Choose<'a> = dyn FnMut(&[String]) -> Result<Vec<usize>, String> + 'a;

/// Chooses the only file of an archive.
pub(crate) fn only_file(names: &[String]) -> Result<Vec<usize>, String> {
    match names {
        [_] => Ok(vec![0]),
        _ => Err(format!("expected one file in the archive, but found {}", list_names(names))),
    }
}

/// Calls `read` for the file's text, or for each chosen file if it is a zip archive.
pub(crate) fn each_text(
    layout: &Layout,
    file: &mut dyn Source,
    choose: &mut Choose<'_>,
    read: &mut dyn FnMut(&mut Lines<'_>) -> Result<(), InvalidBill>,
) -> Result<(), InvalidBill> {
    let size = file.seek(SeekFrom::End(0)).map_err(InvalidBill::of_file)?;
    let mut magic = Vec::new();
    let peeked = file.rewind().and_then(|()| (&mut *file).take(2).read_to_end(&mut magic));
    peeked.and_then(|_| file.rewind()).map_err(InvalidBill::of_file)?;
    let mut left = size.saturating_mul(UNPACKED_MAX.0).saturating_add(UNPACKED_MAX.1);
    match &magic[..] {
        GZIP => read(&mut Lines::open(&mut MultiGzDecoder::new(file), &mut left)?),
        ZIP => each_part(layout, file, &mut left, choose, read),
        _ => read(&mut Lines::open(file, &mut left)?),
    }
}

fn each_part(
    layout: &Layout,
    file: &mut dyn Source,
    left: &mut u64,
    choose: &mut Choose<'_>,
    read: &mut dyn FnMut(&mut Lines<'_>) -> Result<(), InvalidBill>,
) -> Result<(), InvalidBill> {
    let mut zip = zip_limits::open(file)?;
    if zip.has_duplicate_names() {
        return Err(InvalidBill::of_file("it contains two files with the same name"));
    }
    let (indexes, names) = files_of(zip.file_names_raw());
    if names.iter().any(|name| name == "[Content_Types].xml" || name == "mimetype") {
        return Err(InvalidBill::of_file(format_args!("it is a workbook: {SAVE_AS_CSV}")));
    }
    for name in &names {
        layout.check_provider(name).map_err(InvalidBill::of_file)?;
    }
    for chosen in choose(&names).map_err(InvalidBill::of_file)? {
        let result = match zip.by_index(indexes[chosen]) {
            Ok(mut part) => Lines::open(&mut part, left)
                .and_then(|lines| read(&mut Lines { name: &names[chosen], ..lines })),
            Err(error) => {
                Err(InvalidBill::of_file(format_args!("it cannot be unpacked ({error})")))
            }
        };
        result
            .map_err(|rejection| InvalidBill { part: Some(names[chosen].clone()), ..rejection })?;
    }
    Ok(())
}

/// Returns the indexes and names of an archive's files, without folders and macOS metadata.
fn files_of<'a>(paths: impl Iterator<Item = &'a [u8]>) -> (Vec<usize>, Vec<String>) {
    let name = |path| printable(decode(path).rsplit('/').next().unwrap_or_default().as_bytes());
    let named = paths.map(name).enumerate();
    named.filter(|(_, name)| !name.is_empty() && !name.starts_with('.')).unzip()
}

/// Lists the first few names, for an error message.
pub(crate) fn list_names(names: &[String]) -> String {
    match names {
        [] => "nothing".to_owned(),
        [a, b, c, _, ..] => format!("{a}, {b}, {c} and more"),
        few => few.join(", "),
    }
}

/// The lines of a text, as bytes: neither UTF-8 nor GBK has a line end or a separator inside a
/// character, and merchants' texts need not be valid in either.
pub(crate) struct Lines<'a> {
    /// The file's name if it is inside a zip archive, otherwise empty.
    pub(crate) name: &'a str,
    text: BufReader<std::io::Chain<Cursor<Vec<u8>>, &'a mut dyn Read>>,
    /// The byte that ends a line.
    end: u8,
    /// How many more bytes may be unpacked.
    left: &'a mut u64,
    line: Vec<u8>,
    /// Bytes that were read ahead, and come before the rest of `text`.
    ahead: VecDeque<u8>,
    number: u32,
}

impl<'a> Lines<'a> {
    fn open(text: &'a mut dyn Read, left: &'a mut u64) -> Result<Self, InvalidBill> {
        let mut head = Vec::new();
        let peeked = (&mut *text).take(LINE_MAX as u64).read_to_end(&mut head);
        peeked.map_err(|error| InvalidBill::of_file(damaged(&error)))?;
        if head.starts_with(BYTE_ORDER_MARK) {
            head.drain(..BYTE_ORDER_MARK.len());
        }
        check_is_text(&head).map_err(InvalidBill::of_file)?;
        let end = if head.contains(&b'\r') && !head.contains(&b'\n') { b'\r' } else { b'\n' };
        let text = BufReader::with_capacity(LINE_MAX, Cursor::new(head).chain(text));
        Ok(Self { name: "", text, end, left, line: Vec::new(), ahead: VecDeque::new(), number: 0 })
    }

    /// Moves to the next line with more than blanks and separators. Returns `false` at the end.
    pub(crate) fn advance(&mut self) -> Result<bool, InvalidBill> {
        loop {
            self.line.clear();
            if !self.append()? {
                return Ok(false);
            }
            if !self.line.iter().all(|byte| b" \t\r\n,;\"\x1a".contains(byte)) {
                return Ok(true);
            }
        }
    }

    /// Appends the next line to the current one. Returns `false` at the end.
    pub(super) fn append(&mut self) -> Result<bool, InvalidBill> {
        let (space, next) =
            ((LINE_MAX + 1 - self.line.len()) as u64, self.number.saturating_add(1));
        let read = (&mut self.ahead)
            .chain(&mut self.text)
            .take(space)
            .read_until(self.end, &mut self.line);
        let count = read.map_err(|error| InvalidBill::at(next, damaged(&error)))?;
        if count == 0 {
            return Ok(false);
        }
        self.number = next;
        if self.line.len() > LINE_MAX {
            return Err(self.reject(format_args!("it is longer than {LINE_MAX} bytes")));
        }
        let too_much = "the file's compression ratio is too high for a bill";
        *self.left = self.left.checked_sub(count as u64).ok_or_else(|| self.reject(too_much))?;
        Ok(true)
    }

    /// Returns the current line's length and number, for [`Self::rewind`].
    pub(super) fn mark(&self) -> Mark {
        Mark { length: self.line.len(), number: self.number }
    }

    /// Puts back the lines that were appended since a mark.
    pub(super) fn rewind(&mut self, Mark { length, number }: Mark) {
        self.line.drain(length..).rev().for_each(|byte| self.ahead.push_front(byte));
        self.number = number;
    }

    /// Returns the current line without its line ending.
    pub(crate) fn line(&self) -> &[u8] {
        let length = self.line.iter().rposition(|byte| !b"\r\n".contains(byte));
        &self.line[..length.map_or(0, |last| last + 1)]
    }

    /// Returns the current line's number, starting at 1.
    pub(crate) fn number(&self) -> u32 {
        self.number
    }

    /// Returns an error at the current line.
    pub(crate) fn reject(&self, cause: impl std::fmt::Display) -> InvalidBill {
        InvalidBill::at(self.number, cause)
    }
}

fn damaged(error: &std::io::Error) -> String {
    format!("the file is truncated or damaged ({error})")
}

fn check_is_text(head: &[u8]) -> Result<(), String> {
    let what = match head {
        _ if head.trim_ascii().is_empty() => return Err("the file is empty".to_owned()),
        [0x1f, 0x8b, ..] | [b'P', b'K', ..] => {
            return Err("it is compressed twice: unpack it".into());
        }
        _ if head.get(257..262) == Some(b"ustar") => {
            return Err("it is a tar file: unpack it".into());
        }
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "UTF-16 text",
        [0xd0, 0xcf, 0x11, 0xe0, ..] => "a workbook",
        [b'%', b'P', b'D', b'F', ..] => "a PDF document",
        [b'<', ..] => "a web page",
        [b'{', ..] => "JSON",
        _ if head.iter().take(64).any(|byte| *byte == 0) => "not UTF-8 or GBK text",
        _ => return Ok(()),
    };
    Err(format!("it is {what}: {SAVE_AS_CSV}"))
}
