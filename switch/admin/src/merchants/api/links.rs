//! Payment links.

use serde::{Deserialize, Serialize};

/// `POST /v1/merchant/link/create`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateLinkRequest {
    /// Merchant.
    pub mch: String,
    /// Minor units.
    pub amount: i64,
    /// ISO 4217.
    pub currency: String,
    /// What the payer buys, at most 64 characters and 128 bytes.
    pub subject: String,
    /// The payment's tag `store`.
    #[serde(default)]
    pub store: String,
    /// How long it can be paid, at most 90 days.
    pub valid_ms: u64,
}

/// A new payment link.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinkCreated {
    /// Its random ID, by which staff and the merchant find its payment.
    pub id: String,
    /// The payment page.
    pub url: String,
    /// The URL as a QR code.
    pub svg: String,
    /// Unix milliseconds.
    pub expires_ms: u64,
}
