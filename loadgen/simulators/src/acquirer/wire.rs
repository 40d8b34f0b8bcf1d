//! Encodes and decodes ISO 8583:1987 messages and their frames, in ASCII, BCD and EBCDIC.
//!
//! Only the fields of card-not-present payments are supported.

use crate::web::keys::hex;
use std::collections::BTreeMap;

/// The maximum frame length in bytes.
const FRAME_MAX: usize = 4_096;
/// The TPDU headers from a site to the host, and from the host to a site.
const TPDU: [[u8; 5]; 2] = [[0x60, 0, 1, 0, 2], [0x60, 0, 2, 0, 1]];
/// Code page 037 for the characters from space to tilde.
const EBCDIC: &[u8; 95] = b"\
    \x40\x5a\x7f\x7b\x5b\x6c\x50\x7d\x4d\x5d\x5c\x4e\x6b\x60\x4b\x61\xf0\xf1\xf2\
    \xf3\xf4\xf5\xf6\xf7\xf8\xf9\x7a\x5e\x4c\x7e\x6e\x6f\x7c\xc1\xc2\xc3\xc4\xc5\
    \xc6\xc7\xc8\xc9\xd1\xd2\xd3\xd4\xd5\xd6\xd7\xd8\xd9\xe2\xe3\xe4\xe5\xe6\xe7\
    \xe8\xe9\xba\xe0\xbb\xb0\x6d\x79\x81\x82\x83\x84\x85\x86\x87\x88\x89\x91\x92\
    \x93\x94\x95\x96\x97\x98\x99\xa2\xa3\xa4\xa5\xa6\xa7\xa8\xa9\xc0\x4f\xd0\xa1";

/// A message. It has no `Debug`, because field 2 is a card's number.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Message {
    /// The message type indicator as a decimal number: 0200 is 200.
    pub(super) mti: u16,
    pub(super) fields: BTreeMap<u8, String>,
}

impl Message {
    /// Returns a field, or an empty string if it is absent.
    pub(super) fn get(&self, field: u8) -> &str {
        self.fields.get(&field).map_or("", String::as_str)
    }

    pub(super) fn with(mut self, field: u8, value: impl Into<String>) -> Self {
        self.fields.insert(field, value.into());
        self
    }
}

/// The number of a wrong or missing field. 0 is the MTI or the frame, and 1 is the bitmap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BadField(pub(super) u8);

/// The encoding and framing of a connection's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    /// ASCII text, after a two-byte length.
    Ascii,
    /// Packed digits, after a two-byte length and a TPDU.
    Bcd,
    /// EBCDIC text, after a four-byte length.
    Ebcdic,
}

/// The format of one field.
struct FieldSpec {
    is_numeric: bool,
    /// The number of digits in the length prefix, or 0 if the field has the fixed `length`.
    prefix: usize,
    length: usize,
}

fn field_spec(field: u8) -> Option<FieldSpec> {
    let (is_numeric, prefix, length) = match field {
        2 => (true, 2, 19),
        3 | 11 | 12 => (true, 0, 6),
        4 => (true, 0, 12),
        7 => (true, 0, 10),
        13 | 14 | 15 | 18 => (true, 0, 4),
        22 | 23 | 49 | 70 => (true, 0, 3),
        25 => (true, 0, 2),
        32 | 33 | 100 => (true, 2, 11),
        37 => (false, 0, 12),
        38 => (false, 0, 6),
        39 => (false, 0, 2),
        41 => (false, 0, 8),
        42 => (false, 0, 15),
        43 => (false, 0, 40),
        48 | 60..=63 => (false, 3, 999),
        54 => (false, 3, 120),
        90 => (true, 0, 42),
        _ => return None,
    };
    Some(FieldSpec { is_numeric, prefix, length })
}

const fn bit(field: u8) -> u128 {
    1 << (128 - field)
}

impl Dialect {
    /// Detects the dialect from a connection's first three bytes, which must begin a message.
    pub(super) const fn detect(first: [u8; 3]) -> Self {
        match first {
            [0, 0, _] => Self::Ebcdic,
            [_, _, 0x60] => Self::Bcd,
            _ => Self::Ascii,
        }
    }

    /// A frame of length zero.
    pub(super) const fn keep_alive(self) -> &'static [u8] {
        if matches!(self, Self::Ebcdic) { &[0; 4] } else { &[0; 2] }
    }

    /// Removes the first complete frame and returns its message, which is empty for a keep-alive.
    pub(super) fn unframe(self, received: &mut Vec<u8>) -> Result<Option<Vec<u8>>, BadField> {
        let head = self.keep_alive().len();
        let Some(length) = received.get(..head) else { return Ok(None) };
        let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        if length > FRAME_MAX {
            return Err(BadField(0));
        }
        let Some(frame) = received.get(head..head + length) else { return Ok(None) };
        let header: &[u8] = if self == Self::Bcd && length > 0 { &TPDU[0] } else { &[] };
        let message = frame.strip_prefix(header).ok_or(BadField(0))?.to_vec();
        received.drain(..head + length);
        Ok(Some(message))
    }

    /// The host's frame for an encoded message.
    pub(super) fn frame(self, message: &[u8]) -> Vec<u8> {
        let header: &[u8] = if self == Self::Bcd { &TPDU[1] } else { &[] };
        let length = ((header.len() + message.len()) as u32).to_be_bytes();
        [&length[4 - self.keep_alive().len()..], header, message].concat()
    }

    pub(super) fn decode(self, bytes: &[u8]) -> Result<Message, BadField> {
        let mut reader = Reader { dialect: self, rest: bytes };
        let mti = reader.digits(4).and_then(|mti| mti.parse().ok()).ok_or(BadField(0))?;
        let bitmap = reader.bitmap().ok_or(BadField(1))?;
        let present = (2..=128).filter(|field| bitmap & bit(*field) != 0);
        let fields = present.map(|at| reader.field(at).map(|it| (at, it)).ok_or(BadField(at)));
        let message = Message { mti, fields: fields.collect::<Result<_, _>>()? };
        reader.rest.is_empty().then_some(message).ok_or(BadField(0))
    }

    /// Encodes a message, whose fields must match their formats.
    pub(super) fn encode(self, message: &Message) -> Vec<u8> {
        let mut out = self.digits(&format!("{:04}", message.mti));
        let bitmap = message.fields.keys().fold(0, |bitmap, field| bitmap | bit(*field));
        match bitmap as u64 {
            0 => out.extend(&bitmap.to_be_bytes()[..8]),
            _ => out.extend((bitmap | bit(1)).to_be_bytes()),
        }
        for (field, value) in &message.fields {
            let Some(FieldSpec { is_numeric, prefix, .. }) = field_spec(*field) else { continue };
            if prefix > 0 {
                out.extend(self.digits(&format!("{:0prefix$}", value.len())));
            }
            out.extend(if is_numeric { self.digits(value) } else { self.text(value) });
        }
        out
    }

    fn digits(self, digits: &str) -> Vec<u8> {
        let packed = |pair: &[u8]| pair.iter().fold(0, |byte, digit| byte << 4 | digit & 15);
        match self {
            Self::Bcd => digits.as_bytes().rchunks(2).rev().map(packed).collect(),
            Self::Ascii | Self::Ebcdic => self.text(digits),
        }
    }

    fn text(self, text: &str) -> Vec<u8> {
        match self {
            Self::Ebcdic => text.bytes().map(|byte| EBCDIC[usize::from(byte - b' ')]).collect(),
            Self::Ascii | Self::Bcd => text.into(),
        }
    }
}

struct Reader<'a> {
    dialect: Dialect,
    rest: &'a [u8],
}

impl Reader<'_> {
    fn bitmap(&mut self) -> Option<u128> {
        let (mut bitmap, length) = ([0; 16], if *self.rest.first()? < 0x80 { 8 } else { 16 });
        bitmap[..length].copy_from_slice(self.rest.split_off(..length)?);
        Some(u128::from_be_bytes(bitmap))
    }

    fn field(&mut self, field: u8) -> Option<String> {
        let spec = field_spec(field)?;
        let length = match spec.prefix {
            0 => spec.length,
            prefix => self.digits(prefix)?.parse().ok().filter(|it| *it <= spec.length)?,
        };
        if spec.is_numeric { self.digits(length) } else { self.text(length) }
    }

    fn digits(&mut self, count: usize) -> Option<String> {
        let digits = match self.dialect {
            Dialect::Bcd => {
                let nibbles = hex(self.rest.split_off(..count.div_ceil(2))?);
                nibbles.strip_prefix(&"0"[..count % 2])?.to_owned()
            }
            Dialect::Ascii | Dialect::Ebcdic => self.text(count)?,
        };
        digits.bytes().all(|byte| byte.is_ascii_digit()).then_some(digits)
    }

    fn text(&mut self, count: usize) -> Option<String> {
        let ascii = |byte: &u8| match self.dialect {
            Dialect::Ebcdic => EBCDIC.iter().position(|it| it == byte).map(|at| b' ' + at as u8),
            Dialect::Ascii | Dialect::Bcd => (b' '..=b'~').contains(byte).then_some(*byte),
        };
        self.rest.split_off(..count)?.iter().map(|byte| ascii(byte).map(char::from)).collect()
    }
}
