//! A response's outer object: `{"..._response": {...}, "alipay_cert_sn": "...", "sign": "..."}`.
//!
//! The signature covers the raw bytes of the first member, including escapes and white space. The
//! JSON parser therefore only finds where members end, and nothing is serialised again.

use serde::de::IgnoredAny;
use serde_json::Deserializer;

/// A response that is not yet verified.
pub(super) struct Envelope<'a> {
    /// The name of the content: that of the method, or `error_response`.
    pub(super) name: String,
    /// The bytes that were signed.
    pub(super) content: &'a [u8],
    pub(super) sign: Option<String>,
    /// The SN of the signer's certificate.
    pub(super) serial: Option<String>,
}

impl<'a> Envelope<'a> {
    /// Returns `None` unless the body is a JSON object with exactly one `..._response` member.
    pub(super) fn parse(body: &'a [u8]) -> Option<Self> {
        let (mut content, mut sign, mut serial) = (None, None, None);
        let mut rest = body.trim_ascii_start().strip_prefix(b"{")?;
        loop {
            let name = text(take_value(&mut rest)?)?;
            rest = rest.strip_prefix(b":")?;
            let value = take_value(&mut rest)?;
            let is_repeated = match &*name {
                "sign" => sign.replace(value).is_some(),
                "alipay_cert_sn" => serial.replace(value).is_some(),
                _ => name.ends_with("_response") && content.replace((name, value)).is_some(),
            };
            if is_repeated {
                return None;
            }
            match rest.trim_ascii_end() {
                b"}" => break,
                more => rest = more.strip_prefix(b",")?,
            }
        }
        let (name, content) = content?;
        Some(Self { name, content, sign: sign.and_then(text), serial: serial.and_then(text) })
    }

    /// Whether this is a response to `method`. The gateway's own errors match any method.
    pub(super) fn is_for(&self, method: &str) -> bool {
        let named = self.name.strip_suffix("_response").unwrap_or_default();
        named == "error" || named.split('_').eq(method.split('.'))
    }
}

/// Takes the JSON value at the start of `rest`, and the white space around it.
fn take_value<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let from = rest.trim_ascii_start();
    let mut values = Deserializer::from_slice(from).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (value, after) = from.split_at_checked(values.byte_offset())?;
    *rest = after.trim_ascii_start();
    Some(value)
}

/// Returns the text of a JSON string, unless it is empty.
fn text(value: &[u8]) -> Option<String> {
    serde_json::from_slice(value).ok().filter(|text: &String| !text.is_empty())
}
