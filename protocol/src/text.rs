//! Free texts: tags and refunds' reasons, in any script (`docs/reference/quic-protocol.md`).
//!
//! On the wire a free text is UTF-8 without `&` and `=`, in which `%XX` stands for a byte. Its
//! *plain* form escapes all but printable ASCII. Its
//! *long* form escapes only `%`, `&` and `=`. [`encode`] chooses the plain
//! form wherever it fits, so that a text's fingerprint and signature do not depend on the version.

use std::borrow::Cow;

/// The maximum bytes of a tag's name on the wire.
pub const TAG_NAME_MAX: usize = 32;
/// The maximum bytes of a tag's value on the wire.
pub const TAG_VALUE_MAX: usize = 128;
/// The maximum bytes of a refund's reason on the wire.
pub const REASON_MAX: usize = 80;

/// The wire form of `text` for a field of `max` bytes. `None` if its UTF-8 is longer than that,
/// with `%`, `&` and `=` counted three times.
///
/// ```
/// use protocol::text::{REASON_MAX, encode};
///
/// assert_eq!(encode("太小", REASON_MAX).unwrap(), "%E5%A4%AA%E5%B0%8F");
/// assert_eq!(encode("商品质量问题，退款 100%", REASON_MAX).unwrap(), "商品质量问题，退款 100%25");
/// ```
pub fn encode(text: &str, max: usize) -> Option<String> {
    let (plain, complete) = encode_plain(text, max);
    if complete {
        return Some(plain);
    }
    let (long, complete) = escape(text, max, |_| true);
    complete.then_some(long)
}

/// The plain form of as many characters as fit into `max` bytes, and whether those are all.
pub(crate) fn encode_plain(text: &str, max: usize) -> (String, bool) {
    escape(text, max, |character| matches!(character, ' '..='~'))
}

fn escape(text: &str, max: usize, is_literal: impl Fn(char) -> bool) -> (String, bool) {
    const HEX: &[u8; 16] = b"0123456789ABCDEF";
    let mut wire = String::with_capacity(text.len().min(max));
    for character in text.chars() {
        let before = wire.len();
        if is_literal(character) && !matches!(character, '%' | '&' | '=') {
            wire.push(character);
        } else {
            for byte in character.encode_utf8(&mut [0; 4]).bytes().map(usize::from) {
                wire.extend([b'%', HEX[byte >> 4], HEX[byte & 15]].map(char::from));
            }
        }
        if wire.len() > max {
            wire.truncate(before);
            return (wire, false);
        }
    }
    (wire, true)
}

/// The text that a wire form stands for. It is never longer than that form.
///
/// Clients that know nothing of escapes may send a `%` of their own. It stays, unless two hex
/// digits follow and the whole result is UTF-8.
pub fn decode(wire: &[u8]) -> Cow<'_, str> {
    if !wire.contains(&b'%') {
        return String::from_utf8_lossy(wire);
    }
    let (mut bytes, mut rest) = (Vec::with_capacity(wire.len()), wire);
    while let Some((&first, tail)) = rest.split_first() {
        let (byte, tail) = escaped_byte(rest).unwrap_or((first, tail));
        bytes.push(byte);
        rest = tail;
    }
    String::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(wire), Cow::Owned)
}

/// The byte of the escape that `wire` begins with, and what follows it.
fn escaped_byte(wire: &[u8]) -> Option<(u8, &[u8])> {
    let [b'%', high, low, tail @ ..] = wire else { return None };
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    Some(((digit(high)? << 4 | digit(low)?) as u8, tail))
}

/// Whether the bytes are printable ASCII without `&` and `=`, as a plain form is.
#[inline]
pub fn is_plain(wire: &[u8]) -> bool {
    wire.iter().all(|byte| (0x20..0x7f).contains(byte) && !is_separator(*byte))
}

/// Whether the bytes are a free text in either form.
#[inline]
pub(crate) fn is_free(wire: &[u8]) -> bool {
    is_plain(wire) || !wire.iter().any(|byte| is_separator(*byte)) && str::from_utf8(wire).is_ok()
}

/// The separators of a canonical form.
#[inline]
fn is_separator(byte: u8) -> bool {
    byte == b'&' || byte == b'='
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Encodes as released HTTP API servers do, and therefore as merchants sign.
    fn released(text: &str) -> String {
        let form = |byte: u8| match byte {
            b'%' | b'&' | b'=' | ..0x20 | 0x7f.. => format!("%{byte:02X}"),
            _ => char::from(byte).to_string(),
        };
        text.bytes().map(form).collect()
    }

    proptest! {
        #[test]
        fn a_text_round_trips_and_keeps_the_released_form_where_that_fits(
            text in "(?s)(.|[%&=0-9A-F\n]){0,60}", max in 0..=TAG_VALUE_MAX,
        ) {
            let length = text.len() + 2 * text.matches(['%', '&', '=']).count();
            let wire = encode(&text, max);
            prop_assert_eq!(wire.is_some(), length <= max);
            if let Some(wire) = wire {
                prop_assert!(wire.len() <= max && is_free(wire.as_bytes()));
                prop_assert_eq!(decode(wire.as_bytes()), &*text);
                let fits = released(&text).len() <= max;
                prop_assert_eq!((wire == released(&text), is_plain(wire.as_bytes())), (fits, fits));
            }
        }

        #[test]
        fn a_cut_text_ends_between_two_characters(text in "(?s).{0,60}", max in 0..=TAG_VALUE_MAX) {
            let (plain, complete) = encode_plain(&text, max);
            let read = decode(plain.as_bytes());
            prop_assert!(plain.len() <= max && text.starts_with(&*read));
            prop_assert_eq!(complete, read == text);
        }
    }

    #[test]
    fn a_percent_sign_that_is_no_escape_stays() {
        for text in ["100%", "5% off", "%", "%4", "%+1", "50%ab", "%E5%A4", "九折 10%"] {
            assert_eq!(decode(text.as_bytes()), text);
        }
        assert_eq!(decode(b"%e5%a4%aa 5% %2541"), "太 5% %41");
    }

    #[test]
    fn separators_and_broken_characters_are_no_text() {
        for wire in [&b"a&b"[..], b"a=b", "店&".as_bytes(), &"店".as_bytes()[..2], b"\xb5\xea"] {
            assert!(!is_free(wire), "{wire:?}");
        }
    }
}
