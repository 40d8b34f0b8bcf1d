//! Forms (`application/x-www-form-urlencoded`), and the text that their signature covers.

use encoding_rs::{Encoding, UTF_8};
use form_urlencoded::byte_serialize;
use std::collections::BTreeMap;

/// The media type of a form.
pub(crate) const MEDIA_TYPE: &str = "application/x-www-form-urlencoded";

/// Fields sorted by the bytes of their names. An empty value counts as absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Form(BTreeMap<String, String>);

impl Form {
    /// Returns `None` if an escape is invalid, a text is not UTF-8, or a name has two values.
    pub(crate) fn parse(encoded: &[u8]) -> Option<Self> {
        Self::default().merge(encoded)
    }

    /// Adds the fields of another encoded form, and fails as [`Self::parse`] does.
    pub(crate) fn merge(mut self, encoded: &[u8]) -> Option<Self> {
        // The parser would tolerate what this rejects.
        percent_decode(encoded)?;
        for (name, value) in form_urlencoded::parse(encoded) {
            if self.get(&name).is_some_and(|known| known != value) {
                return None;
            }
            self.set(&name, value);
        }
        Some(self)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn set(&mut self, name: &str, value: impl Into<String>) {
        let value = value.into();
        if !value.is_empty() {
            self.0.insert(name.to_owned(), value);
        }
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub(crate) fn is_ascii(&self) -> bool {
        self.0.values().all(|value| value.is_ascii())
    }

    /// Returns the text to sign: all fields except `unsigned`, with unencoded values.
    pub(crate) fn signed_text(&self, unsigned: &[&str]) -> String {
        let signed = self.0.iter().filter(|(name, _)| !unsigned.contains(&name.as_str()));
        signed.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
    }

    pub(crate) fn encode(&self) -> String {
        self.encode_in(UTF_8)
    }

    pub(crate) fn encode_in(&self, charset: &'static Encoding) -> String {
        let field = |(name, value): (&String, &String)| {
            format!("{name}={}", String::from_iter(byte_serialize(&charset.encode(value).0)))
        };
        self.0.iter().map(field).collect::<Vec<_>>().join("&")
    }
}

/// Decodes a part of a URL. Returns `None` if an escape is invalid or the text is not UTF-8.
pub(crate) fn percent_decode(encoded: &[u8]) -> Option<String> {
    let text = percent_encoding::percent_decode(encoded).decode_utf8().ok()?;
    // Only a valid escape shortens the text.
    let escapes = encoded.iter().filter(|byte| **byte == b'%').count();
    (text.len() + 2 * escapes == encoded.len()).then(|| text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_is_decoded_once_and_rejected_if_it_is_ambiguous() {
        let form = Form::parse(b"b=100%2525+%e8%8C%B6&a=x=y&empty=&b=100%2525+%E8%8C%B6").unwrap();
        assert_eq!(form.signed_text(&[]), "a=x=y&b=100%25 茶");
        assert_eq!(form.encode(), "a=x%3Dy&b=100%2525+%E8%8C%B6");
        for bad in ["a=%", "a=%4", "a=%zz", "a=%FF", "a=1&a=2"] {
            assert_eq!(Form::parse(bad.as_bytes()), None, "{bad}");
        }
    }
}
