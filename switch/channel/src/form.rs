//! Forms (`application/x-www-form-urlencoded`), and the text of a form that a provider signs.

use crate::percent;
use form_urlencoded::Serializer;

/// Writes names and values as a form. Only letters, digits and `-._` stay as they are.
pub(super) fn encode<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    Serializer::new(String::new()).extend_pairs(fields).finish().replace('*', "%2A")
}

/// Reads a form, and decodes each name and value once. `None` if it is malformed or not UTF-8.
pub(super) fn decode(form: &[u8]) -> Option<Vec<(String, String)>> {
    let text = |(name, value)| Some((name, String::from_utf8(value).ok()?));
    decode_bytes(form)?.into_iter().map(text).collect()
}

/// As [`decode`], for values in any encoding. `form_urlencoded::parse` would damage GBK.
pub(super) fn decode_bytes(form: &[u8]) -> Option<Vec<(String, Vec<u8>)>> {
    let field = |field: &[u8]| {
        let at = field.iter().position(|byte| *byte == b'=')?;
        Some((percent::decode(&field[..at])?, percent::decode_bytes(&field[at + 1..])?))
    };
    let form = Vec::from_iter(form.iter().map(|&byte| if byte == b'+' { b' ' } else { byte }));
    form.split(|byte| *byte == b'&').filter(|field| !field.is_empty()).map(field).collect()
}

/// Returns the text that a signature covers: the fields sorted by name, without escaping.
pub(super) fn signed_text<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut fields: Vec<_> = fields.into_iter().collect();
    fields.sort_unstable();
    let mut text = String::new();
    for (name, value) in fields {
        text.extend([if text.is_empty() { "" } else { "&" }, name, "=", value]);
    }
    text
}

/// Whether a field lets a signed text be parsed with another value for a `decisive` field.
///
/// A provider signs for many merchants with one key, and echoes their texts unescaped. So a
/// merchant could write our ID into its own callback, and move its real ID into another field.
pub(super) fn is_ambiguous(name: &str, value: &str, decisive: &[&str]) -> bool {
    let mut hidden = value.split('&').skip(1).filter_map(|field| field.split_once('='));
    name.contains(['&', '=']) || hidden.any(|(name, _)| decisive.contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_has_these_bytes_and_only_whole_escapes_are_read() {
        assert_eq!(encode([("a b", "*~+-._茶"), ("", "")]), "a+b=%2A%7E%2B-._%E8%8C%B6&=");
        let fields = vec![("a b".to_owned(), b"+ \xb2\xe8%41=".to_vec())];
        assert_eq!(decode_bytes(b"&a+b=%2b+%B2%e8%2541="), Some(fields));
        for bad in ["a", "a=%", "a=%4", "a=%+1", "a=%%41", "%FF=1"] {
            assert_eq!(decode_bytes(bad.as_bytes()), None, "{bad}");
        }
    }
}
