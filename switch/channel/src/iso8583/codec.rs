//! Encodes and decodes messages: the type, one or two bitmaps, and the fields in ascending order.
//!
//! Field values are strings, in hex for binary fields. Decoding copies nothing, so a card number
//! that a response echoes stays in the caller's buffer.

use super::fields::{Format, Kind, Table};
use super::framing::FRAME_MAX;
use serde::Deserialize;
use std::iter::repeat_n;

/// How a host encodes the parts of a message.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Encoding {
    pub(super) text: Charset,
    pub(super) digits: Digits,
    pub(super) lengths: Lengths,
    #[serde(default)]
    pub(super) filler: Filler,
    pub(super) bitmap: Binary,
    pub(super) bytes: Binary,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Charset {
    Ascii,
    Ebcdic,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Digits {
    Text,
    Bcd,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Lengths {
    Text,
    Bcd,
    Binary,
}

/// The spare nibble of an odd number of packed digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
pub(super) enum Filler {
    #[default]
    #[serde(rename = "left_0")]
    LeftZero,
    #[serde(rename = "right_0")]
    RightZero,
    #[serde(rename = "right_f")]
    RightF,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Binary {
    Raw,
    Hex,
}

/// Why a message cannot be decoded or encoded. It gives the location, never the content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The message type is invalid.
    #[error("the message type {0}")]
    Type(Fault),
    /// A bitmap is invalid.
    #[error("the bitmap {0}")]
    Bitmap(Fault),
    /// The field with this number is invalid.
    #[error("field {0} {1}")]
    Field(u8, Fault),
    /// Extra bytes follow the last field, which has this number.
    #[error("unexpected bytes after field {0}")]
    Trailing(u8),
}

/// What is wrong with a part of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("is truncated")]
    Truncated,
    #[error("has a length that its format does not allow")]
    Length,
    #[error("has a character that its format does not allow")]
    Character,
    #[error("is not defined in the profile")]
    Unknown,
}

/// A decoded message. It cannot be printed.
pub struct Message<'a> {
    /// The message type: 210 for `0210`.
    pub mti: u16,
    fields: Vec<(u8, Kind, RawValue<'a>)>,
}

impl Message<'_> {
    /// Returns the value of a field, with `?` for each unprintable byte.
    pub fn field(&self, number: u8) -> Option<String> {
        let (_, kind, raw) = self.fields.iter().find(|(known, ..)| *known == number)?;
        let shown = |it| if (*kind, it) == (Kind::Track, b'D') { '=' } else { char::from(it) };
        Some(raw.characters().map(shown).collect())
    }
}

/// How the characters of a value are encoded on the wire.
#[derive(Clone, Copy)]
enum Packing {
    Bytes(Charset),
    Nibbles(Filler),
}

/// A value of `count` characters in its wire encoding.
#[derive(Clone, Copy)]
struct RawValue<'a> {
    bytes: &'a [u8],
    count: usize,
    packing: Packing,
}

/// The field of the card number. Hosts may mask it, so its content is not validated.
const PAN: u8 = 2;
const MTI: Format = Format { kind: Kind::Digits, prefix: 0, max: 4 };
const PACKED: Packing = Packing::Nibbles(Filler::LeftZero);

/// Returns a field's bit in the two bitmaps combined.
const fn bit(number: u8) -> u128 {
    1 << (128 - number)
}

impl Encoding {
    pub(super) fn read_type(&self, rest: &mut &[u8]) -> Result<u16, CodecError> {
        let mti = self.read_field(MTI, rest).and_then(|it| it.number(10));
        Ok(mti.map_err(CodecError::Type)? as u16)
    }

    /// Reads a whole message. A field that is not used only needs a readable length.
    pub(super) fn decode<'a>(
        &self,
        table: &Table,
        is_used: impl Fn(u8) -> bool,
        mut bytes: &'a [u8],
    ) -> Result<Message<'a>, CodecError> {
        let rest = &mut bytes;
        let mut message = Message { mti: self.read_type(rest)?, fields: Vec::new() };
        let bitmap = self.read_bitmap(rest).map_err(CodecError::Bitmap)?;
        for number in (2..=128).filter(|number| bitmap & bit(*number) != 0) {
            let at_fault = |fault| CodecError::Field(number, fault);
            let mut format = table.format(number).ok_or(at_fault(Fault::Unknown))?;
            if format.prefix > 0 && !is_used(number) {
                format.max = FRAME_MAX;
            }
            let raw = self.read_field(format, rest).map_err(at_fault)?;
            // Hosts put any character set into text fields, and that must not lose an approval.
            let is_unchecked =
                number == PAN || matches!(format.kind, Kind::Alphanumeric | Kind::Text);
            if is_used(number)
                && !is_unchecked
                && !raw.characters().all(|it| allows(format.kind, it))
            {
                return Err(at_fault(Fault::Character));
            }
            message.fields.push((number, format.kind, raw));
        }
        match rest.is_empty() {
            true => Ok(message),
            false => Err(CodecError::Trailing(message.fields.last().map_or(1, |last| last.0))),
        }
    }

    /// Appends a message. `fields` are in ascending order.
    pub(super) fn encode(
        &self,
        table: &Table,
        mti: u16,
        fields: &[(u8, impl AsRef<str>)],
        out: &mut Vec<u8>,
    ) -> Result<(), CodecError> {
        debug_assert!(fields.is_sorted_by(|a, b| a.0 < b.0));
        self.write_field(MTI, &mti.to_string(), out).map_err(CodecError::Type)?;
        let bitmap = match fields.iter().fold(0, |bitmap, (number, _)| bitmap | bit(*number)) {
            first if first as u64 == 0 => format!("{:016X}", first >> 64),
            both => format!("{:032X}", both | bit(1)),
        };
        self.binary(self.bitmap).write(bitmap.bytes(), out);
        fields.iter().try_for_each(|(number, value)| {
            let format = table.format(*number).ok_or(Fault::Unknown);
            let written = format.and_then(|format| self.write_field(format, value.as_ref(), out));
            written.map_err(|fault| CodecError::Field(*number, fault))
        })
    }

    fn read_bitmap(&self, rest: &mut &[u8]) -> Result<u128, Fault> {
        let mut half = || self.binary(self.bitmap).read(16, rest)?.number(16).map(u128::from);
        let first = half()? << 64;
        Ok(if first & bit(1) == 0 { first } else { first | half()? })
    }

    fn read_field<'a>(&self, format: Format, rest: &mut &'a [u8]) -> Result<RawValue<'a>, Fault> {
        let (width, max) = (width(format.kind), format.max * width(format.kind));
        let characters = match self.prefix(format) {
            (_, 0, _) => max,
            (packing, count, radix) => {
                let length = packing.read(count, rest)?.number(radix).map_err(|_| Fault::Length)?;
                length as usize * self.prefix_unit(format)
            }
        };
        if characters > max || !characters.is_multiple_of(width) {
            return Err(Fault::Length);
        }
        self.packing(format).read(characters, rest)
    }

    fn write_field(&self, format: Format, value: &str, out: &mut Vec<u8>) -> Result<(), Fault> {
        if !value.bytes().all(|it| allows(format.kind, it)) {
            return Err(Fault::Character);
        }
        let length = value.len() / width(format.kind);
        let spare = format.max.checked_sub(length).ok_or(Fault::Length)?;
        let (zeros, blanks) = match format.kind {
            Kind::Bytes if !value.len().is_multiple_of(2) => return Err(Fault::Length),
            _ if format.prefix > 0 || spare == 0 => (0, 0),
            Kind::Digits => (spare, 0),
            Kind::Alphanumeric | Kind::Text => (0, spare),
            Kind::Track | Kind::Bytes => return Err(Fault::Length),
        };
        let (packing, count, radix) = self.prefix(format);
        let (length, radix) = (value.len() / self.prefix_unit(format), radix as usize);
        if count > 0 && length >= radix.pow(count as u32) {
            return Err(Fault::Length);
        }
        packing.write((0..count as u32).rev().map(|at| HEX[length / radix.pow(at) % radix]), out);
        let padded = repeat_n(b'0', zeros).chain(value.bytes()).chain(repeat_n(b' ', blanks));
        self.packing(format).write(padded, out);
        Ok(())
    }

    /// Returns the packing, digit count and radix of a field's length prefix.
    fn prefix(&self, format: Format) -> (Packing, usize, u32) {
        match self.lengths {
            Lengths::Text => (Packing::Bytes(self.text), format.prefix, 10),
            Lengths::Bcd => (PACKED, format.prefix.next_multiple_of(2), 10),
            Lengths::Binary => (PACKED, format.prefix.next_multiple_of(2), 16),
        }
    }

    /// Returns the characters per unit of the length prefix. A field in hex counts hex digits.
    fn prefix_unit(&self, format: Format) -> usize {
        match self.bytes {
            Binary::Raw => width(format.kind),
            Binary::Hex => 1,
        }
    }

    fn packing(&self, format: Format) -> Packing {
        match (format.kind, self.digits) {
            (Kind::Digits | Kind::Track, Digits::Bcd) if format.prefix == 0 => PACKED,
            (Kind::Digits | Kind::Track, Digits::Bcd) => Packing::Nibbles(self.filler),
            (Kind::Bytes, _) => self.binary(self.bytes),
            _ => Packing::Bytes(self.text),
        }
    }

    fn binary(&self, form: Binary) -> Packing {
        match form {
            Binary::Raw => PACKED,
            Binary::Hex => Packing::Bytes(self.text),
        }
    }
}

/// Returns the number of characters per unit of a field's length.
fn width(kind: Kind) -> usize {
    if kind == Kind::Bytes { 2 } else { 1 }
}

fn allows(kind: Kind, character: u8) -> bool {
    match kind {
        Kind::Digits => character.is_ascii_digit(),
        Kind::Track => character.is_ascii_digit() || b"=DF".contains(&character),
        Kind::Alphanumeric => character.is_ascii_alphanumeric() || character == b' ',
        Kind::Text => (b' '..=b'~').contains(&character),
        Kind::Bytes => character.is_ascii_hexdigit(),
    }
}

impl Packing {
    fn read<'a>(self, count: usize, rest: &mut &'a [u8]) -> Result<RawValue<'a>, Fault> {
        let size = match self {
            Self::Bytes(_) => count,
            Self::Nibbles(_) => count.div_ceil(2),
        };
        Ok(RawValue {
            bytes: rest.split_off(..size).ok_or(Fault::Truncated)?,
            count,
            packing: self,
        })
    }

    /// Appends characters that their field [allows].
    fn write(self, characters: impl Iterator<Item = u8> + Clone, out: &mut Vec<u8>) {
        match self {
            Self::Bytes(Charset::Ascii) => out.extend(characters),
            Self::Bytes(Charset::Ebcdic) => {
                out.extend(characters.map(|it| EBCDIC[usize::from(it - b' ')]))
            }
            Self::Nibbles(filler) => {
                let left =
                    if filler == Filler::LeftZero { characters.clone().count() % 2 } else { 0 };
                let right = if filler == Filler::RightF { 0xf } else { 0 };
                // The only character that is not a hex digit is a track's separator.
                let nibble = |it| char::from(it).to_digit(16).unwrap_or(0xd) as u8;
                let mut nibbles = repeat_n(0, left).chain(characters.map(nibble));
                while let Some(high) = nibbles.next() {
                    out.push(high << 4 | nibbles.next().unwrap_or(right));
                }
            }
        }
    }
}

impl RawValue<'_> {
    /// Returns the characters as printable ASCII.
    fn characters(self) -> impl Iterator<Item = u8> {
        (0..self.count).map(move |at| match self.packing {
            Packing::Bytes(Charset::Ascii) if allows(Kind::Text, self.bytes[at]) => self.bytes[at],
            Packing::Bytes(Charset::Ascii) => b'?',
            Packing::Bytes(Charset::Ebcdic) => FROM_EBCDIC[usize::from(self.bytes[at])],
            Packing::Nibbles(filler) => {
                let at = at + if filler == Filler::LeftZero { self.count % 2 } else { 0 };
                let byte = self.bytes[at / 2];
                HEX[usize::from(if at.is_multiple_of(2) { byte >> 4 } else { byte & 0xf })]
            }
        })
    }

    /// Parses a number of at most 16 digits.
    fn number(self, radix: u32) -> Result<u64, Fault> {
        self.characters().try_fold(0, |number, character| {
            let digit = char::from(character).to_digit(radix).ok_or(Fault::Character)?;
            Ok(number * u64::from(radix) + u64::from(digit))
        })
    }
}

const HEX: &[u8; 16] = b"0123456789ABCDEF";

const FROM_EBCDIC: [u8; 256] = {
    let (mut table, mut at) = ([b'?'; 256], 0);
    while at < EBCDIC.len() {
        table[EBCDIC[at] as usize] = b' ' + at as u8;
        at += 1;
    }
    table
};

/// The printable ASCII characters in code page 037, starting with the space.
const EBCDIC: [u8; 95] = [
    0x40, 0x5a, 0x7f, 0x7b, 0x5b, 0x6c, 0x50, 0x7d, 0x4d, 0x5d, 0x5c, 0x4e, 0x6b, 0x60, 0x4b, 0x61,
    0xf0, 0xf1, 0xf2, 0xf3, 0xf4, 0xf5, 0xf6, 0xf7, 0xf8, 0xf9, 0x7a, 0x5e, 0x4c, 0x7e, 0x6e, 0x6f,
    0x7c, 0xc1, 0xc2, 0xc3, 0xc4, 0xc5, 0xc6, 0xc7, 0xc8, 0xc9, 0xd1, 0xd2, 0xd3, 0xd4, 0xd5, 0xd6,
    0xd7, 0xd8, 0xd9, 0xe2, 0xe3, 0xe4, 0xe5, 0xe6, 0xe7, 0xe8, 0xe9, 0xba, 0xe0, 0xbb, 0xb0, 0x6d,
    0x79, 0x81, 0x82, 0x83, 0x84, 0x85, 0x86, 0x87, 0x88, 0x89, 0x91, 0x92, 0x93, 0x94, 0x95, 0x96,
    0x97, 0x98, 0x99, 0xa2, 0xa3, 0xa4, 0xa5, 0xa6, 0xa7, 0xa8, 0xa9, 0xc0, 0x4f, 0xd0, 0xa1,
];
