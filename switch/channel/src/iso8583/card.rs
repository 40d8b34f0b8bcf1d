//! The call to the vault, and the card in its answer.

use super::is_digits;
use super::request::{Call, Purpose};
use crate::HttpRequest;
use serde::Deserialize;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// Longest answer of the vault.
const ANSWER_MAX: usize = 16 << 10;

/// A card. It cannot be printed, and is erased when dropped.
#[derive(Deserialize)]
pub struct Card {
    pan: Erased,
    expiry: Erased,
    fields: Option<BTreeMap<u8, Erased>>,
}

#[derive(Deserialize)]
#[serde(from = "String")]
struct Erased(Zeroizing<String>);

impl From<String> for Erased {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl Card {
    /// The request for a call's card. Older vaults may reject the `details`.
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

    /// Reads the vault's answer.
    ///
    /// # Errors
    /// What is wrong, in our words: the parser's would quote the answer.
    pub fn parse(body: &[u8]) -> Result<Self, &'static str> {
        if body.len() > ANSWER_MAX {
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

    /// The longest number, for a trial of a profile.
    pub(super) fn sample() -> Self {
        Self { pan: "0".repeat(19).into(), expiry: "0".repeat(4).into(), fields: None }
    }

    pub(super) fn pan(&self) -> &str {
        &self.pan.0
    }

    pub(super) fn expiry(&self) -> &str {
        &self.expiry.0
    }

    /// The vault's entry for a field; empty if it has none.
    pub(super) fn field(&self, number: u8) -> &str {
        self.fields.as_ref().and_then(|fields| fields.get(&number)).map_or("", |it| &it.0)
    }
}
