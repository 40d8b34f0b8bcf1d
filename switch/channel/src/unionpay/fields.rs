//! The fields of UnionPay's messages, the digest that their signature covers, and their times.

use crate::form;
use data_encoding::HEXLOWER;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use sha2::{Digest, Sha256};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The maximum number of fields in a message. UnionPay's have about thirty.
const FIELDS_MAX: usize = 256;
/// The fields that identify a transaction and its outcome.
const DECISIVE: [&str; 10] = [
    "merId",
    "orderId",
    "txnTime",
    "txnType",
    "txnAmt",
    "currencyCode",
    "settleAmt",
    "queryId",
    "respCode",
    "origRespCode",
];
const BEIJING: Offset = Offset::constant(8);
const TIME_FORMAT: &str = "%Y%m%d%H%M%S";

/// An unverified response or callback. It may hold a card number, so it is never printed.
#[derive(Default)]
pub(super) struct Fields<'a>(BTreeMap<Cow<'a, str>, Cow<'a, str>>);

impl<'a> Fields<'a> {
    /// Parses a response. Nothing in it is escaped, so a value has `&` only within brackets.
    pub(super) fn from_response(body: &'a [u8]) -> Option<Self> {
        let mut depth = 0_usize;
        let ends_field = |character| {
            match character {
                '{' | '[' => depth += 1,
                '}' | ']' => depth = depth.saturating_sub(1),
                _ => {}
            }
            character == '&' && depth == 0
        };
        let mut fields = Self::default();
        for field in std::str::from_utf8(body).ok()?.trim_ascii().split_terminator(ends_field) {
            let (name, value) = field.split_once('=')?;
            fields.add(name.into(), value.into())?;
        }
        fields.get("respCode").is_some().then_some(fields)
    }

    /// Parses a callback, which is a form.
    pub(super) fn from_callback(body: &[u8]) -> Option<Self> {
        let mut fields = Self::default();
        for (name, value) in form::decode(body)? {
            fields.add(name.into(), value.into())?;
        }
        Some(fields)
    }

    /// Rejects a field that would make the signed text ambiguous, such as a repeated name.
    fn add(&mut self, name: Cow<'a, str>, value: Cow<'a, str>) -> Option<()> {
        let fits = self.0.len() < FIELDS_MAX && !form::is_ambiguous(&name, &value, &DECISIVE);
        (fits && self.0.insert(name, value).is_none()).then_some(())
    }

    /// Returns a field's value, unless it is blank.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|value| !value.is_empty())
    }

    /// Returns a field's value, or an empty text if it is missing.
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |value| value.trim_ascii())
    }

    /// Returns all fields except the signature, untrimmed and sorted by name.
    pub(super) fn signed(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = self.0.iter().map(|(name, value)| (&**name, &**value));
        all.filter(|(name, _)| *name != "signature")
    }
}

/// Returns a field as it is signed: trimmed, or `None` if it is blank.
pub(super) fn trimmed<'a>(name: &'a str, value: &'a str) -> Option<(&'a str, &'a str)> {
    Some((name, value.trim_ascii())).filter(|(_, value)| !value.is_empty())
}

/// Returns the text that a signature covers: the hash of the sorted fields, in hex.
pub(super) fn digest<'a>(sorted: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut hash = Sha256::new();
    for (at, (name, value)) in sorted.enumerate() {
        for part in [if at == 0 { "" } else { "&" }, name, "=", value] {
            hash.update(part);
        }
    }
    HEXLOWER.encode(&hash.finalize())
}

/// Formats a time to the second, in Beijing time but without a zone.
pub(super) fn time(unix_ms: u64) -> String {
    let at = Timestamp::from_second((unix_ms / 1000) as i64).unwrap_or(Timestamp::MAX);
    BEIJING.to_datetime(at).strftime(TIME_FORMAT).to_string()
}

/// Reads what [`time`] writes, as Unix seconds.
pub(super) fn unix_s(text: &str) -> Option<u64> {
    let at = BEIJING.to_timestamp(DateTime::strptime(TIME_FORMAT, text).ok()?).ok()?;
    at.as_second().try_into().ok()
}
