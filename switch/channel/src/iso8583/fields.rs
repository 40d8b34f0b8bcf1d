//! The table of fields: what each holds, and how long it is.

use super::types::Edition;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The number of a field that holds data: 2 to 128. Bits 1 and 65 announce further bitmaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct FieldNumber(pub(super) u8);

impl TryFrom<String> for FieldNumber {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.parse::<u8>() {
            Ok(number @ (2..=64 | 66..=128)) if number.to_string() == text => Ok(Self(number)),
            _ => Err(format!("{text:?} is not a field number; allowed: 2 to 128, except 65")),
        }
    }
}

/// What a field holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// `n`: digits.
    Digits,
    /// `z`: digits and the separator of a track.
    Track,
    /// `an`: letters, digits and blanks.
    Alphanumeric,
    /// `ans`: printable characters.
    Text,
    /// `b`: bytes.
    Bytes,
}

/// A field's format, written as in specifications: `n6`, `ans..25`, `b...255`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Format {
    pub(super) kind: Kind,
    /// The number of digits in the length prefix, or 0 if the length is fixed.
    pub(super) prefix: usize,
    /// The maximum number of digits, characters or bytes.
    pub(super) max: usize,
}

impl Format {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_at(text.find(|it: char| !it.is_ascii_lowercase())?);
        let kind = match kind {
            "n" => Kind::Digits,
            "z" => Kind::Track,
            "an" => Kind::Alphanumeric,
            "ans" => Kind::Text,
            "b" => Kind::Bytes,
            _ => return None,
        };
        let max = rest.trim_start_matches('.');
        let (prefix, max) = (rest.len() - max.len(), max.parse().ok()?);
        let limit = *[999, 255, 255, 999, 9_999, 99_999, 999_999].get(prefix)?;
        (1..=limit).contains(&max).then_some(Self { kind, prefix, max })
    }

    /// Whether the maximum length fits into the prefix only as a binary byte.
    pub(super) fn needs_binary_length(self) -> bool {
        self.prefix > 0 && self.max >= 10_usize.pow(self.prefix as u32)
    }
}

impl TryFrom<String> for Format {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text).ok_or_else(|| {
            format!(
                "{text:?} is not a field format; expected n, z, an, ans or b, up to 6 dots, and a \
                 length"
            )
        })
    }
}

/// The formats by field number: those of an edition, with a profile's changes.
#[derive(Clone, Debug)]
pub(super) struct Table(Vec<Option<Format>>);

impl Table {
    pub(super) fn new(edition: Edition, changes: &BTreeMap<FieldNumber, Format>) -> Self {
        let standard = match edition {
            Edition::Of1987 => STANDARD_1987,
            Edition::Of1993 => STANDARD_1993,
        };
        let mut formats: Vec<_> = standard.split_whitespace().map(Format::parse).collect();
        for (FieldNumber(number), format) in changes {
            formats[usize::from(*number)] = Some(*format);
        }
        Self(formats)
    }

    pub(super) fn format(&self, number: u8) -> Option<Format> {
        *self.0.get(usize::from(number))?
    }
}

impl Default for Table {
    fn default() -> Self {
        Self::new(Edition::Of1987, &BTreeMap::new())
    }
}

/// The formats, ten per line from field 0. Signed amounts (28 to 31, 97) are treated as text.
const STANDARD_1987: &str = "
    - - n..19 n6 n12 n12 n12 n10 n8 n8
    n8 n6 n6 n4 n4 n4 n4 n4 n4 n3
    n3 n3 n3 n3 n3 n2 n2 n1 an9 an9
    an9 an9 n..11 n..11 ans..28 z..37 z...104 an12 an6 an2
    an3 ans8 ans15 ans40 ans..25 ans..76 ans...999 ans...999 ans...999 n3
    n3 n3 b8 n16 ans...120 b...255 ans...999 ans...999 ans...999 ans...999
    ans...999 ans...999 ans...999 ans...999 b8 - n1 n2 n3 n3
    n3 n4 n4 n6 n10 n10 n10 n10 n10 n10
    n10 n10 n12 n12 n12 n12 n16 n16 n16 n16
    n42 an1 an2 an5 an7 an42 b8 an17 ans25 n..11
    n..11 ans..17 ans..28 ans..28 ans...100 ans...999 ans...999 ans...999 ans...999 ans...999
    ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999
    ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 b8";

const STANDARD_1993: &str = "
    - - n..19 n6 n12 n12 n12 n10 n8 n8
    n8 n6 n12 n4 n4 n6 n4 n4 n4 n3
    n3 n3 an12 n3 n3 n4 n4 n1 n6 n3
    n24 ans..99 n..11 n..11 ans..28 z..37 z...104 an12 an6 n3
    n3 ans8 ans15 ans..99 ans..99 ans..76 ans...204 ans...999 ans...999 n3
    n3 n3 b8 b..48 ans...120 b...255 n..35 n3 n..11 ans...999
    ans...999 ans...999 ans...999 ans...999 b8 - ans...204 n2 n3 n3
    n3 n8 ans...999 n6 n10 n10 n10 n10 n10 n10
    n10 n10 n10 n10 n10 n10 n16 n16 n16 n16
    n10 n3 n3 n..11 n..11 ans..99 b...999 an17 ans25 an..11
    n..11 ans..17 ans..28 ans..28 ans...100 n16 n16 n10 n10 ans..84
    ans..84 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999
    ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 b8";
