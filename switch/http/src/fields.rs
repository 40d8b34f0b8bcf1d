//! The field types of the JSON API: their allowed values and their conversion to the wire format.

use super::json::{FromJson, Json, Schema};
use crate::hex;
use protocol::code::{Code, Method, OrderState, Reason, RefundState, Scene};
use protocol::message::{OfferKind, TAGS_MAX, Tags as WireTags};
use protocol::money::{Amount, Currency};
use protocol::text::{self, TAG_NAME_MAX, TAG_VALUE_MAX};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::net::IpAddr;

/// Smaller times are seconds mistaken for milliseconds. This is 1973 in ms, and 5138 in seconds.
const MILLIS_MIN: u64 = 100_000_000_000;

type FieldError = Cow<'static, str>;

fn expected<T>(value: &Json<'_>, what: &str) -> Result<T, FieldError> {
    Err(format!("is {}; expected {what}", value.kind()).into())
}

impl Schema for Amount {
    fn schema() -> Value {
        json!({ "type": "integer", "minimum": 1, "maximum": Self::MAX })
    }
}

impl FromJson for Amount {
    const CODE: Code = Code::InvalidAmount;

    fn read(value: Json<'_>) -> Result<Self, FieldError> {
        match value {
            Json::Integer(minor) => i64::try_from(minor)
                .ok()
                .and_then(Self::new)
                .ok_or("is out of range; expected 1 to 10^15 minor units".into()),
            other => expected(&other, "a whole number of minor units, such as 1250 for 12.50"),
        }
    }
}

impl Schema for Currency {
    fn schema() -> Value {
        json!({ "type": "string", "pattern": "^[A-Z]{3}$" })
    }
}

impl FromJson for bool {
    fn read(value: Json<'_>) -> Result<Self, FieldError> {
        match value {
            Json::Bool(value) => Ok(value),
            other => expected(&other, "true or false"),
        }
    }
}

impl FromJson for Currency {
    fn read(value: Json<'_>) -> Result<Self, FieldError> {
        let code = match &value {
            Json::Text(text) => text.as_bytes().try_into().ok().and_then(Self::new),
            _ => None,
        };
        code.ok_or("expected an ISO 4217 code in capitals, such as CNY".into())
    }
}

/// An enum of the wire protocol, whose values appear by name in JSON.
pub(super) trait WireEnum: Copy + 'static {
    const ALL: &'static [Self];
    fn name(self) -> &'static str;
}

macro_rules! tables {
    ($($table:ty),*) => {$(
        impl WireEnum for $table {
            const ALL: &'static [Self] = <$table>::ALL;
            fn name(self) -> &'static str {
                <$table>::name(self)
            }
        }
    )*};
}

tables!(OfferKind, Method, Scene, OrderState, RefundState, Reason);

/// Returns a variant's name in lower case.
pub(super) fn lower(name: &str) -> String {
    name.to_ascii_lowercase()
}

/// An enum value that JSON represents by its name.
#[derive(Clone, Copy)]
pub(super) struct Named<T>(pub(super) T);

impl<T: WireEnum> Schema for Named<T> {
    fn schema() -> Value {
        let names: Vec<_> = T::ALL.iter().map(|value| value.name()).collect();
        json!({ "type": "string", "enum": names })
    }
}

impl<T: WireEnum> FromJson for Named<T> {
    fn read(value: Json<'_>) -> Result<Self, FieldError> {
        let named = match &value {
            Json::Text(text) => T::ALL.iter().find(|value| value.name() == text),
            _ => None,
        };
        named.copied().map(Self).ok_or_else(|| {
            let names: Vec<_> = T::ALL.iter().map(|value| value.name()).collect();
            format!("expected one of {}", names.join(", ")).into()
        })
    }
}

impl<T: WireEnum> Serialize for Named<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.name())
    }
}

/// An ID or a code, which a response shows as a string without copying it to the heap.
#[derive(Clone, Copy)]
pub(super) struct AsText<T>(pub(super) T);

impl<T> Schema for AsText<T> {
    fn schema() -> Value {
        String::schema()
    }
}

impl<T: std::fmt::Display> Serialize for AsText<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// A time in Unix milliseconds.
pub(super) struct Millis(pub(super) u64);

impl Schema for Millis {
    fn schema() -> Value {
        json!({ "type": "integer", "minimum": MILLIS_MIN, "maximum": Json::INTEGER_MAX })
    }
}

impl FromJson for Millis {
    fn read(value: Json<'_>) -> Result<Self, FieldError> {
        match value {
            Json::Integer(time) if time >= MILLIS_MIN => Ok(Self(time)),
            Json::Integer(_) => {
                Err("is too small; expected milliseconds since 1970, not seconds".into())
            }
            other => expected(&other, "milliseconds since 1970 as a number"),
        }
    }
}

/// The payer's IP address, in the usual notation or as the 32 hex digits that merchants sign.
pub(super) struct ClientIp(pub(super) [u8; 16]);

impl Schema for ClientIp {
    fn schema() -> Value {
        json!({ "type": "string", "examples": ["203.0.113.7", "2001:db8::7"] })
    }
}

impl FromJson for ClientIp {
    fn read(value: Json<'_>) -> Result<Self, FieldError> {
        let Json::Text(text) = &value else { return expected(&value, "an IP address as a string") };
        if let Some(bytes) = hex::decode(text).and_then(|bytes| bytes.try_into().ok()) {
            return Ok(Self(bytes));
        }
        match text.parse() {
            Ok(IpAddr::V4(v4)) => Ok(Self(v4.to_ipv6_mapped().octets())),
            Ok(IpAddr::V6(v6)) => Ok(Self(v6.octets())),
            Err(_) => Err("expected an IP address, such as 203.0.113.7".into()),
        }
    }
}

/// Printable ASCII without `&` and `=`, which is signed and sent to the sites unchanged.
pub(super) struct Signable<const MAX: usize>(pub(super) String);

impl<const MAX: usize> Schema for Signable<MAX> {
    fn schema() -> Value {
        json!({ "type": "string", "maxLength": MAX, "pattern": "^[ -%'-<>-~]*$" })
    }
}

impl<const MAX: usize> FromJson for Signable<MAX> {
    fn read(value: Json<'_>) -> Result<Self, FieldError> {
        match value {
            Json::Text(text) if text.len() <= MAX && text::is_plain(text.as_bytes()) => {
                Ok(Self(text.into_owned()))
            }
            Json::Text(_) => {
                Err(format!("expected up to {MAX} printable ASCII characters without & and =")
                    .into())
            }
            other => expected(&other, "a string"),
        }
    }
}

/// Whether webhooks are wanted, in the wire's form: any non-empty text means yes.
pub(super) struct Notify(pub(super) String);

impl Notify {
    /// Returns a warning if the text probably does not do what its sender expects.
    pub(super) fn warning(&self) -> Option<&'static str> {
        let is = |value: &&str| self.0.trim().eq_ignore_ascii_case(value);
        if ["false", "no", "off", "0", "null", "none"].iter().any(is) {
            return Some(
                "notify: any string enables webhooks; send false without quotes to disable them",
            );
        }
        self.0
            .contains("://")
            .then_some("notify: this URL is not called; events go to the merchant's webhook")
    }
}

type NotifyText = Signable<64>;

impl Schema for Notify {
    fn schema() -> Value {
        json!({ "oneOf": [bool::schema(), NotifyText::schema()] })
    }
}

impl FromJson for Notify {
    fn read(value: Json<'_>) -> Result<Self, FieldError> {
        match value {
            Json::Bool(wanted) => Ok(Self(if wanted { "yes" } else { "" }.to_owned())),
            Json::Text(_) => NotifyText::read(value).map(|text| Self(text.0)),
            other => expected(&other, "true, false or a string"),
        }
    }
}

/// Arbitrary text, encoded for the wire.
pub(super) struct FreeText<const MAX: usize>(pub(super) String);

impl<const MAX: usize> Schema for FreeText<MAX> {
    fn schema() -> Value {
        // JSON Schema counts characters, and has no keyword for bytes.
        json!({ "type": "string", "maxLength": MAX, "description": format!("A string of {}.", limit(MAX)) })
    }
}

impl<const MAX: usize> FromJson for FreeText<MAX> {
    fn read(value: Json<'_>) -> Result<Self, FieldError> {
        let Json::Text(text) = &value else { return expected(&value, "a string") };
        let too_long = || format!("is too long; allowed: {}", limit(MAX)).into();
        text::encode(text, MAX).map(Self).ok_or_else(too_long)
    }
}

/// A subject or reason, which is truncated to `MAX` bytes on the wire.
pub(super) struct Truncated<const MAX: usize> {
    pub(super) wire: String,
    is_truncated: bool,
}

/// The most characters that are accepted for truncation. A longer text is rejected.
const INPUT_CHARS_MAX: usize = 256;

impl<const MAX: usize> Truncated<MAX> {
    /// Returns the wire form. Fails if a signed text was truncated, which breaks the signature.
    pub(super) fn for_request(&self, is_signed: bool) -> Result<&[u8], String> {
        match self.is_truncated && is_signed {
            true => Err(format!("is too long; allowed: {}", limit(MAX))),
            false => Ok(self.wire.as_bytes()),
        }
    }
}

impl<const MAX: usize> Schema for Truncated<MAX> {
    fn schema() -> Value {
        let description = format!("A string that is cut to {}.", limit(MAX));
        json!({ "type": "string", "maxLength": INPUT_CHARS_MAX, "description": description })
    }
}

impl<const MAX: usize> FromJson for Truncated<MAX> {
    fn read(value: Json<'_>) -> Result<Self, FieldError> {
        let Json::Text(text) = &value else { return expected(&value, "a string") };
        let kept = truncate(text, MAX);
        let wire = text::encode(kept, MAX).filter(|_| text.chars().count() <= INPUT_CHARS_MAX);
        let too_long =
            || format!("is too long; allowed: {INPUT_CHARS_MAX} characters, cut to {}", limit(MAX));
        Ok(Self { wire: wire.ok_or_else(too_long)?, is_truncated: kept.len() < text.len() })
    }
}

/// Returns the prefix that fits into `max` bytes on the wire.
fn truncate(text: &str, max: usize) -> &str {
    /// The digits of an issuer's prefix, which may be stored.
    const PREFIX_DIGITS: usize = 8;
    let mut bytes = 0;
    let Some(end) = text.find(|it: char| {
        bytes += if matches!(it, '%' | '&' | '=') { 3 } else { it.len_utf8() };
        bytes > max
    }) else {
        return text;
    };
    // Do not cut inside a long run of digits. If it is a card number, the sites would no longer
    // recognise it as one, and would store what is left.
    let head = text[..end].trim_end_matches(|it: char| it.is_numeric() || it == ' ' || it == '-');
    let digits = text[head.len()..end].matches(char::is_numeric).count();
    if digits > PREFIX_DIGITS { head } else { &text[..end] }
}

fn limit(max: usize) -> String {
    format!("at most {max} bytes of UTF-8, where each of % & = counts as three")
}

/// The merchant's own names and values, encoded as a payment carries them.
#[derive(Default)]
pub(super) struct Tags {
    encoded: Vec<u8>,
    count: u8,
}

impl Tags {
    /// Adds the tag `subject`, so that the field and the tag give the same request on the wire.
    pub(super) fn with_subject(self, subject: &[u8]) -> Result<Self, &'static str> {
        let subject = text::decode(subject);
        let texts: Vec<_> = self.wire().texts().collect();
        let mut pairs: Vec<_> = texts.iter().map(|(name, value)| (&**name, &**value)).collect();
        match pairs.iter().find(|(name, _)| *name == "subject") {
            Some((_, value)) if **value != *subject => {
                return Err("differs from the tag `subject`");
            }
            Some(_) => {}
            None => pairs.push(("subject", &*subject)),
        }
        Self::from_texts(&pairs).ok_or("counts as a tag, and the request has too many tags")
    }

    fn from_texts(pairs: &[(&str, &str)]) -> Option<Self> {
        let mut encoded = Vec::new();
        let count = WireTags::from_texts(pairs, &mut encoded)?.count;
        // The first byte is the count.
        encoded.remove(0);
        Some(Self { encoded, count })
    }

    pub(super) fn wire(&self) -> WireTags<'_> {
        WireTags { count: self.count, encoded: &self.encoded }
    }
}

impl Schema for Tags {
    const OPTIONAL: bool = true;

    fn schema() -> Value {
        let mut names = FreeText::<TAG_NAME_MAX>::schema();
        names["minLength"] = 1.into();
        json!({
            "type": "object", "maxProperties": TAGS_MAX, "propertyNames": names,
            "additionalProperties": FreeText::<TAG_VALUE_MAX>::schema(),
        })
    }
}

impl FromJson for Tags {
    fn read(value: Json<'_>) -> Result<Self, FieldError> {
        let fields = match value {
            Json::Object(fields) => fields,
            Json::EmptyList => Vec::new(),
            other => return expected(&other, "an object with string values"),
        };
        let mut pairs = Vec::with_capacity(fields.len());
        for (name, value) in fields {
            let Json::Text(value) = value else {
                return Err(format!("{name:?} is {}; expected a string", value.kind()).into());
            };
            if name.is_empty() || text::encode(&name, TAG_NAME_MAX).is_none() {
                return Err(format!(
                    "a name is empty or too long; allowed: {}",
                    limit(TAG_NAME_MAX)
                )
                .into());
            }
            if text::encode(&value, TAG_VALUE_MAX).is_none() {
                return Err(
                    format!("{name:?} is too long; allowed: {}", limit(TAG_VALUE_MAX)).into()
                );
            }
            pairs.push((name, value));
        }
        pairs.sort_unstable();
        if pairs.windows(2).any(|two| two[0].0 == two[1].0) {
            return Err("a tag name appears more than once".into());
        }
        let pairs: Vec<_> = pairs.iter().map(|(name, value)| (&**name, &**value)).collect();
        Self::from_texts(&pairs).ok_or_else(|| {
            format!("has {} tags; at most {TAGS_MAX} are allowed", pairs.len()).into()
        })
    }

    fn absent() -> Option<Self> {
        Some(Self::default())
    }
}

macro_rules! schemas {
    ($($type:ty: $schema:expr;)*) => {
        $(impl Schema for $type { fn schema() -> Value { $schema } })*
    };
}

// These types occur in responses.
schemas! {
    bool: json!({ "type": "boolean" });
    String: json!({ "type": "string" });
    Box<str>: json!({ "type": "string" });
    i64: json!({ "type": "integer" });
    u64: json!({ "type": "integer", "minimum": 0 });
    u32: json!({ "type": "integer", "minimum": 0 });
    u16: json!({ "type": "integer", "minimum": 0 });
    &'static str: json!({ "type": "string" });
}

impl<T: Schema> Schema for Box<T> {
    fn schema() -> Value {
        T::schema()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_leaves_at_most_eight_digits_of_a_card_number() {
        for text in
            ["card 4111111111111111", "card 4111 1111 1111 1111", "card 4111-1111-1111-1111"]
        {
            assert_eq!(truncate(text, 18), "card", "{text}");
        }
        assert_eq!(truncate("card 4111111111111111", 13), "card 41111111");
        assert_eq!(truncate("card 4111111111111111", 14), "card");
    }
}
