//! The simulated card vault. It derives a card from any token, always the same for each token.

use super::host::Host;
use super::plan::stream;
use crate::web::hash64;
use crate::web::message::{Reply, Request};
use serde::Deserialize;
use serde_json::json;
use std::num::NonZeroU64;
use std::time::Duration;

/// The prefix of all card numbers and one-time values, so that one search finds any leak.
const PREFIX: &str = "999100738264";
const JSON: &str = "application/json";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CardRequest {
    token: String,
    mch_id: String,
    purpose: Purpose,
    out_trade_no: Option<String>,
    amount: Option<NonZeroU64>,
    currency: Option<String>,
    scene: Option<String>,
}

impl CardRequest {
    /// Whether the payment's details are all present or all absent.
    fn is_complete(&self) -> bool {
        let texts = [&self.out_trade_no, &self.currency, &self.scene];
        texts.iter().all(|text| text.is_some() == self.amount.is_some())
    }
}

#[derive(Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum Purpose {
    Charge,
    Capture,
    Reverse,
    Refund,
}

impl Host {
    /// Returns the vault's response, and the delay before it is sent.
    pub(super) fn vault(&mut self, request: &Request<'_>) -> (Reply, Duration) {
        let bits = self.draw();
        let (status, body) = match serde_json::from_slice::<CardRequest>(request.body) {
            _ if (request.method, request.url) != ("POST", "/card") => (405, String::new()),
            _ if !request.header("content-type").starts_with(JSON) => (415, String::new()),
            Ok(query) if !query.is_complete() => (400, json!({"error": "details"}).to_string()),
            Ok(query) => self.card(&query, bits),
            Err(error) => (400, json!({"error": error.to_string()}).to_string()),
        };
        let after = self.delay(stream::VAULT_LATE, bits, self.plan.cards.vault_late);
        (Reply::new(status, JSON, body), after)
    }

    fn card(&self, query: &CardRequest, bits: u64) -> (u16, String) {
        let card = hash64(format!("{}/{}", query.mch_id, query.token).as_bytes());
        let plan = &self.plan.cards;
        if query.token.is_empty() || self.hit(stream::VAULT_UNKNOWN, card, plan.vault_unknown) {
            return (404, json!({"error": "no such token"}).to_string());
        }
        let pan = pan(card);
        let mut response = json!({"pan": pan, "expiry": "4912"});
        if query.purpose == Purpose::Charge && card & 2 == 0 {
            response["fields"] = json!({"48": format!("{PREFIX}+{:x}/3ds=", bits >> 32)});
        }
        // Each faulty response contains the card number, to catch a client that quotes it.
        match self.hit(stream::VAULT_ERROR, bits, plan.vault_error).then_some(bits % 4) {
            None => (200, response.to_string()),
            Some(0) => (503, response.to_string()),
            Some(1) => (200, format!(r#"{{"pan": {pan}, "expiry": "4912"}}"#)),
            Some(2) => (200, format!(r#"{{"pan": "{pan}?", "expiry": "4912"}}"#)),
            Some(_) => (200, format!(r#""{pan}""#)),
        }
    }
}

/// Returns a PAN of 16 or 19 digits. The odd length exercises BCD padding.
fn pan(card: u64) -> String {
    let own = format!("{:06}", (card >> 8) % 1_000_000);
    let body = format!("{PREFIX}{}", &own[..if card & 1 == 0 { 3 } else { 6 }]);
    format!("{body}{}", (10 - luhn(&format!("{body}0"))) % 10)
}

pub(super) fn has_check_digit(pan: &str) -> bool {
    luhn(pan) == 0
}

fn luhn(digits: &str) -> usize {
    let weighted =
        digits.bytes().rev().enumerate().map(|(at, it)| usize::from(it & 15) << (at % 2));
    weighted.map(|value| value / 10 + value % 10).sum::<usize>() % 10
}
