//! Percent-encoding of the parts of URLs and forms.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};

/// Encodes a text as a segment of a path or a value of a query.
pub fn encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Decodes a text in any character set. `None` if a `%` begins no escape.
pub fn decode_bytes(text: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    bytes.extend(percent_decode(text));
    // The library passes a broken escape on, so only a whole one shortens the text.
    let escapes = text.iter().filter(|byte| **byte == b'%').count();
    (bytes.len() + 2 * escapes == text.len()).then_some(bytes)
}

/// As [`decode_bytes`], and `None` unless the result is UTF-8.
pub fn decode(text: impl AsRef<[u8]>) -> Option<String> {
    String::from_utf8(decode_bytes(text.as_ref())?).ok()
}
