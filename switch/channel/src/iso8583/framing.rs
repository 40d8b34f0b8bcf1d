//! Frames on a stream: a length, an optional header, a message and an optional trailer.

use data_encoding::HEXUPPER_PERMISSIVE;
use serde::Deserialize;

/// The maximum length of a header and its message, in bytes.
const BODY_MAX: usize = 8_192;
/// The maximum length of a frame, in bytes.
pub const FRAME_MAX: usize = 6 + BODY_MAX;

/// How a host frames its messages.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Framing {
    pub(super) length: Length,
    /// Whether the length includes its own bytes.
    #[serde(default)]
    pub(super) inclusive: bool,
    #[serde(default)]
    pub(super) header: Affix,
    /// Whether the header is a TPDU: an identifier, a destination and a source.
    #[serde(default)]
    pub(super) tpdu: bool,
    /// The bytes after the message, which the length includes.
    #[serde(default)]
    pub(super) trailer: Affix,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Length {
    Be16,
    Be32,
    Ascii4,
    Ascii5,
    Ascii6,
    Bcd2,
}

/// The bytes before or after each message of ours.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Affix(pub(super) Vec<u8>);

impl TryFrom<String> for Affix {
    type Error = &'static str;

    fn try_from(hex: String) -> Result<Self, Self::Error> {
        HEXUPPER_PERMISSIVE.decode(hex.as_bytes()).map(Self).map_err(|_| "expected bytes in hex")
    }
}

/// A received frame. A keep-alive has an empty header and message.
pub struct Frame<'a> {
    /// The number of bytes that the frame occupies in the stream.
    pub size: usize,
    /// The host's header.
    pub header: &'a [u8],
    /// The message.
    pub message: &'a [u8],
}

/// An invalid frame length, after which the start of the next frame cannot be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid frame: its length is unreadable, shorter than its header or above {BODY_MAX} bytes, \
     or its trailer is missing"
)]
pub struct BadLength;

impl Framing {
    /// Returns the first frame of a stream, or `None` if it is still incomplete.
    pub(super) fn split<'a>(&self, stream: &'a [u8]) -> Result<Option<Frame<'a>>, BadLength> {
        let width = self.length.width();
        let Some((length, rest)) = stream.split_at_checked(width) else { return Ok(None) };
        let length = match self.length.read(length).ok_or(BadLength)? {
            0 => 0,
            length => length.checked_sub(self.included_width()).ok_or(BadLength)?,
        };
        let header = if length == 0 { 0 } else { self.header.0.len() };
        if !(header..=BODY_MAX).contains(&length) {
            return Err(BadLength);
        }
        let Some(body) = rest.get(..length) else { return Ok(None) };
        let (header, mut message) = body.split_at(header);
        if length > 0 {
            message = message.strip_suffix(&*self.trailer.0).ok_or(BadLength)?;
        }
        Ok(Some(Frame { size: width + length, header, message }))
    }

    /// Begins a frame in an empty buffer. For a response, `reply_to` is the request's header.
    pub(super) fn begin(&self, reply_to: Option<&[u8]>, out: &mut Vec<u8>) {
        out.resize(self.length.width(), 0);
        match reply_to {
            Some(&[id, a, b, c, d]) if self.tpdu => out.extend([id, c, d, a, b]),
            _ => out.extend(reply_to.unwrap_or(&self.header.0)),
        }
    }

    /// Writes the trailer and the length of a frame that is complete.
    pub(super) fn finish(&self, frame: &mut Vec<u8>) -> Result<(), BadLength> {
        frame.extend(&self.trailer.0);
        let (prefix, body) = frame.split_at_mut(self.length.width());
        if body.len() > BODY_MAX {
            return Err(BadLength);
        }
        let length = (body.len() + self.included_width()) as u16;
        let digits @ [.., a, b, c, d] =
            [100_000, 10_000, 1_000, 100, 10, 1].map(|unit| (u32::from(length) / unit % 10) as u8);
        match self.length {
            Length::Be16 => prefix.copy_from_slice(&length.to_be_bytes()),
            Length::Be32 => prefix.copy_from_slice(&u32::from(length).to_be_bytes()),
            Length::Ascii4 | Length::Ascii5 | Length::Ascii6 => {
                prefix.copy_from_slice(&digits.map(|digit| b'0' + digit)[6 - self.length.width()..])
            }
            Length::Bcd2 => prefix.copy_from_slice(&[a << 4 | b, c << 4 | d]),
        }
        Ok(())
    }

    /// Returns how many of the length prefix's own bytes the length includes.
    fn included_width(&self) -> usize {
        if self.inclusive { self.length.width() } else { 0 }
    }
}

impl Length {
    fn width(self) -> usize {
        match self {
            Self::Be16 | Self::Bcd2 => 2,
            Self::Be32 | Self::Ascii4 => 4,
            Self::Ascii5 => 5,
            Self::Ascii6 => 6,
        }
    }

    fn read(self, bytes: &[u8]) -> Option<usize> {
        let append =
            |length: usize, digit: u8| (digit < 10).then(|| length * 10 + usize::from(digit));
        bytes.iter().try_fold(0, |length, byte| match self {
            Self::Be16 | Self::Be32 => Some(length << 8 | usize::from(*byte)),
            Self::Ascii4 | Self::Ascii5 | Self::Ascii6 => append(length, byte.wrapping_sub(b'0')),
            Self::Bcd2 => append(append(length, byte >> 4)?, byte & 0xf),
        })
    }
}
