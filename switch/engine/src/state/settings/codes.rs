//! How a collection code (a reusable, printed QR code) is stored as a merchant's setting.
//!
//! The setting's secret is the code's 128 random bits. They are not encrypted, because they are
//! printed for the public. Its value is `[request=ID ][tags=NAME=VALUE&... ]TERMS`, or
//! `[request=ID ]revoked_ms=TIME` once the merchant has revoked it. Below format level 9 it is only
//! the terms.

use super::{Change, Kind, Setting};
use protocol::message::{CodeTags, CodeTerms};
use protocol::text;

/// A collection code that is not revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Code {
    /// The secret part of its URL.
    pub bits: [u8; 16],
    /// The terms on which the code accepts payments.
    pub terms: CodeTerms,
    /// The tags that its payments get.
    pub tags: CodeTags,
    /// Identifies the merchant's request that created it, without spaces; may be empty.
    pub request: String,
}

impl Code {
    /// Parses a code's setting, or returns `None` if the code is revoked.
    pub fn read(setting: Setting<'_>) -> Option<Self> {
        let (request, rest) = split(setting.value, "request=");
        let (tags, terms) = split(rest, "tags=");
        let decode = |wire: &str| text::decode(wire.as_bytes()).into_owned();
        let pairs = tags.split('&').filter_map(|pair| pair.split_once('='));
        Some(Self {
            bits: setting.secret.try_into().ok()?,
            terms: CodeTerms::parse(terms)?,
            tags: CodeTags(pairs.map(|(name, value)| (decode(name), decode(value))).collect()),
            request: request.to_owned(),
        })
    }

    /// The code's ID: the name of its setting, and the value of its payments' `code` tag.
    pub fn id(&self) -> String {
        CodeTerms::id(&self.bits)
    }

    /// The change that adds or replaces the code.
    pub fn save(&self) -> Change {
        let pairs = self.tags.pairs().map(|(name, value)| [name, value].map(escape).join("="));
        let tags = field("tags=", &Vec::from_iter(pairs).join("&"));
        let value = format!("{}{tags}{}", field("request=", &self.request), self.terms);
        Change::set(Kind::Code, &self.id(), &value, &self.bits)
    }

    /// The change that revokes the code, keeping only enough to recognise retried requests.
    pub fn revoke(&self, now_ms: u64) -> Change {
        let value = format!("{}revoked_ms={now_ms}", field("request=", &self.request));
        Change::set(Kind::Code, &self.id(), &value, b"")
    }
}

/// Reads [`Code::request`] from a setting, even if the code is revoked.
pub fn request_of(setting: Setting<'_>) -> &str {
    split(setting.value, "request=").0
}

/// When a code expires or was revoked.
pub fn end_ms(setting: Setting<'_>) -> Option<u64> {
    match split(setting.value, "request=").1.strip_prefix("revoked_ms=") {
        Some(time) => time.parse().ok(),
        None => Some(Code::read(setting)?.terms.ends_ms).filter(|ends_ms| *ends_ms > 0),
    }
}

fn split<'a>(value: &'a str, name: &str) -> (&'a str, &'a str) {
    value.strip_prefix(name).and_then(|rest| rest.split_once(' ')).unwrap_or(("", value))
}

fn field(name: &str, value: &str) -> String {
    if value.is_empty() { String::new() } else { format!("{name}{value} ") }
}

fn escape(text: &str) -> String {
    text.replace('%', "%25").replace('&', "%26").replace('=', "%3D").replace(' ', "%20")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_survives_and_plain_codes_keep_their_released_form() {
        let value = "currency=CNY min=1 max=9 created_ms=2 ends_ms=0 store=tags=a=b c";
        let released = Change::set(Kind::Code, "07070707", value, &[7; 16]);
        let mut code = Code::read(released.setting()).unwrap();
        assert!(code.save() == released);
        code.tags.0.insert("a currency".into(), "桌 & %41=".into());
        code.tags.0.insert("b".into(), "1".into());
        code.request = "r-1".into();
        assert_eq!(Code::read(code.save().setting()).as_ref(), Some(&code));
        let revoked = code.revoke(5);
        let left = revoked.setting();
        assert_eq!((Code::read(left), request_of(left), end_ms(left)), (None, "r-1", Some(5)));
    }
}
