//! Describes exchanges with a provider without their secrets, for output that users share.
//!
//! A value is secret unless its field is on an allow-list. Providers quote requests in errors, in
//! full or cut short, so their texts are also searched for pieces of everything that was sent.

use crate::{HttpRequest, form, xml};
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};

const PUBLIC_HEADERS: [&str; 4] = ["accept", "cache-control", "content-type", "user-agent"];
/// Request fields that only select an operation.
const PUBLIC_SENT: [&str; 5] = ["bill_type", "method", "product", "product_code", "scene"];
/// Response fields whose values are shown.
const PUBLIC_RECEIVED: [&str; 10] = [
    "code",
    "err_code",
    "result_code",
    "origRespCode",
    "respCode",
    "respcd",
    "status",
    "sub_code",
    "trade_state",
    "trade_status",
];

/// Any run of this many characters of a secret is removed.
const PIECE_LEN: usize = 8;
/// A secret's minimum length. Shorter values are flags and amounts, and may match error codes.
const SECRET_MIN: usize = 4;
const NAME_MAX: usize = 48;
const FIELDS_MAX: usize = 48;
const MASK: &str = "[redacted]";

/// Remembers secrets, and removes them from text.
#[derive(Default)]
pub struct Redactor {
    pieces: HashSet<Vec<char>>,
}

impl Redactor {
    /// Remembers a secret.
    pub fn add(&mut self, secret: &str) {
        let secret: Vec<char> = secret.chars().collect();
        let width = secret.len().clamp(SECRET_MIN, PIECE_LEN);
        self.pieces.extend(secret.windows(width).map(<[char]>::to_vec));
    }

    /// Remembers the values in a request's headers, query and body.
    pub fn add_request(&mut self, request: &HttpRequest) {
        for (name, value) in &request.headers {
            if PUBLIC_HEADERS.iter().any(|public| public.eq_ignore_ascii_case(name)) {
                continue;
            }
            // Only the quoted values are secret. Their names are ordinary words, such as
            // `signature`.
            match value.contains('"') && !value.starts_with("Bearer ") {
                true => value.split('"').skip(1).step_by(2).for_each(|it| self.add(it)),
                false => self.add(value),
            }
        }
        self.add_document(request.path.split_once('?').map_or("", |(_, query)| query));
        self.add_document(&request.body);
    }

    fn add_document(&mut self, text: &str) {
        let decoded = structured_fields(text).or_else(|| form::decode(text.as_bytes()));
        let Some(fields) = decoded else { return self.add(text) };
        for (_, value) in fields.iter().filter(|(name, _)| !PUBLIC_SENT.contains(&&**name)) {
            if json_fields(value).is_some() {
                self.add_document(value);
            } else {
                self.add(value);
                self.add(&form::encode([("", &**value)])[1..]);
            }
        }
    }

    /// Returns the text without any piece of a secret.
    pub fn redact(&self, text: &str) -> String {
        let text: Vec<char> = text.chars().collect();
        let mut hidden = vec![false; text.len()];
        for width in SECRET_MIN..=PIECE_LEN {
            for (at, piece) in text.windows(width).enumerate() {
                if self.pieces.contains(piece) {
                    hidden[at..at + width].fill(true);
                }
            }
        }
        let mut redacted = String::new();
        for (character, is_hidden) in text.into_iter().zip(hidden) {
            match is_hidden {
                false => redacted.push(character),
                true if redacted.ends_with(MASK) => {}
                true => redacted.push_str(MASK),
            }
        }
        redacted
    }

    /// Lists the fields of a JSON, XML or form response, with values only from the allow-list.
    pub fn outline(&self, body: &[u8]) -> String {
        let text = String::from_utf8_lossy(body);
        let fields = structured_fields(&text).unwrap_or_else(|| unescaped_fields(&text));
        let show = |(name, value): (String, String)| match PUBLIC_RECEIVED.contains(&&*name)
            && is_name(&value)
        {
            true => format!("{name}={value}"),
            false => name,
        };
        let shown: BTreeSet<_> =
            fields.into_iter().filter(|(name, _)| is_name(name)).map(show).collect();
        self.redact(&shown.into_iter().take(FIELDS_MAX).collect::<Vec<_>>().join(" "))
    }
}

fn is_name(text: &str) -> bool {
    (1..=NAME_MAX).contains(&text.len())
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"_.-".contains(&it))
}

fn unescaped_fields(text: &str) -> Vec<(String, String)> {
    let fields = text.split('&').filter_map(|field| field.split_once('='));
    fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn structured_fields(text: &str) -> Option<Vec<(String, String)>> {
    json_fields(text).or_else(|| xml::decode(text.as_bytes()).map(Vec::from_iter))
}

/// Returns the innermost names and values of a JSON object.
fn json_fields(text: &str) -> Option<Vec<(String, String)>> {
    let object = serde_json::from_str(text).ok().filter(Value::is_object)?;
    let (mut pending, mut fields) = (vec![(String::new(), object)], Vec::new());
    while let Some((name, value)) = pending.pop() {
        match value {
            Value::Object(members) => pending.extend(members),
            Value::Array(items) => pending.extend(items.into_iter().map(|it| (name.clone(), it))),
            Value::String(text) => fields.push((name, text)),
            other => fields.push((name, other.to_string())),
        }
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_request_is_removed_in_any_form() {
        let content = r#"{"auth_code":"281234567890123456","product_code":"QR_CODE_OFFLINE"}"#;
        let mut redactor = Redactor::default();
        redactor.add_request(&HttpRequest {
            method: "POST",
            path: "/v3/certificates?token=tIcKeT".into(),
            headers: vec![
                ("authorization", r#"RSA signature="c2lnbmVkLWJ5LXVz""#.into()),
                ("Authorization", "Bearer planted-bearer-token".into()),
            ],
            body: form::encode([("biz_content", content), ("sign", "Zm9v+YmFy/YmF6==")]),
        });
        let quotes = "tIcKeT c2lnbmVkLWJ5LXVz planted-bear 281234567890123456 Zm9v+YmFy/YmF6== \
                      Zm9v%2BYmFy%2FYmF6%3D%3D";
        for quote in quotes.split(' ') {
            assert_eq!(redactor.redact(&format!("错误:{quote}!")), "错误:[redacted]!", "{quote}");
        }
        let harmless = "its certificates: no signature for QR_CODE_OFFLINE in auth_code";
        assert_eq!(redactor.redact(harmless), harmless);
    }

    #[test]
    fn only_listed_values_of_a_response_are_shown() {
        let mut redactor = Redactor::default();
        redactor.add("planted-token");
        for (body, outline) in [
            (
                r#"{"a":{"code":"10000","qr_code":"x"},"b":[{"openid":7}]}"#,
                "code=10000 openid qr_code",
            ),
            (r#"{"status":"planted-token","code":"free text"}"#, "code status=[redacted]"),
            ("respCode=34&accNo=6222000000000000", "accNo respCode=34"),
            ("<xml><err_code>NOAUTH</err_code><sign>a=b</sign></xml>", "err_code=NOAUTH sign"),
            ("<a href=secret>", ""),
        ] {
            assert_eq!(redactor.outline(body.as_bytes()), outline);
        }
    }
}
