//! The request to the vault, which exchanges a token for a card, and the card in its response.

use super::is_digits;
use super::request::{Call, Purpose};
use crate::HttpRequest;
use serde::Deserialize;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The maximum length of the vault's response, in bytes.
const RESPONSE_MAX: usize = 16 << 10;

/// A card. It cannot be printed, and is erased when dropped.
#[derive(Deserialize)]
pub struct Card {
    pan: SecretText,
    expiry: SecretText,
    fields: Option<BTreeMap<u8, SecretText>>,
}

#[derive(Deserialize)]
#[serde(from = "String")]
struct SecretText(Zeroizing<String>);

impl From<String> for SecretText {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl Card {
    /// Builds the request for a call's card. `details` adds order data, which older vaults may
    /// reject.
    pub fn request(call: &Call<'_>, details: bool) -> HttpRequest {
        let purpose = match call.purpose {
            Purpose::Charge => "charge",
            Purpose::Reverse => "reverse",
            Purpose::Capture => "capture",
            Purpose::Refund => "refund",
        };
        let (token, mch_id) = (call.token, call.mch_id);
        let mut body = serde_json::json!({ "token": token, "mch_id": mch_id, "purpose": purpose });
        if details {
            body["out_trade_no"] = call.order.into();
            body["amount"] = call.amount.into();
            body["currency"] = call.currency.into();
            body["scene"] = call.scene.name().into();
        }
        let headers = vec![("content-type", "application/json".to_owned())];
        HttpRequest { method: "POST", path: "/card".to_owned(), headers, body: body.to_string() }
    }

    /// Parses the vault's response.
    ///
    /// # Errors
    /// A fixed description of the problem, because the parser's would quote the response.
    pub fn parse(body: &[u8]) -> Result<Self, &'static str> {
        if body.len() > RESPONSE_MAX {
            return Err("its response is longer than 16 KiB");
        }
        let card: Self = serde_json::from_slice(body)
            .map_err(|_| "its response is not JSON with string values in pan, expiry and fields")?;
        match (is_digits(card.pan(), 12..=19), is_digits(card.expiry(), 4..=4)) {
            (false, _) => Err("its pan is not 12 to 19 digits"),
            (_, false) => Err("its expiry is not YYMM"),
            _ => Ok(card),
        }
    }

    /// Returns a card with the longest possible number, for validating a profile.
    pub(super) fn sample() -> Self {
        Self { pan: "0".repeat(19).into(), expiry: "0".repeat(4).into(), fields: None }
    }

    pub(super) fn pan(&self) -> &str {
        &self.pan.0
    }

    pub(super) fn expiry(&self) -> &str {
        &self.expiry.0
    }

    /// Returns the vault's value for a field, or an empty text if it has none.
    pub(super) fn field(&self, number: u8) -> &str {
        self.fields.as_ref().and_then(|fields| fields.get(&number)).map_or("", |it| &it.0)
    }
}
