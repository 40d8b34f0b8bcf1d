//! Collection codes.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A collection code.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CollectionCode {
    /// Its ID, which payments carry as the tag `code`.
    pub id: String,
    /// The store's label; may be empty.
    pub store: String,
    /// ISO 4217.
    pub currency: String,
    /// The fixed amount, minor units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amount: Option<i64>,
    /// The most that a payer may enter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_amount: Option<i64>,
    /// Unix milliseconds.
    pub created_ms: u64,
    /// When it stops working.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_ms: Option<u64>,
    /// The content of its QR code. Absent if this site has no checkout URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The tags of its payments.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

/// `POST /v1/merchant/code/create`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateCodeRequest {
    /// Merchant.
    pub mch: String,
    /// The store's label, at most 64 characters and 128 bytes.
    #[serde(default)]
    pub store: String,
    /// ISO 4217; by default CNY.
    pub currency: Option<String>,
    /// A fixed amount, minor units. Without it the payer enters one.
    pub amount: Option<i64>,
    /// The most that a payer may enter; by default 500000.
    pub max_amount: Option<i64>,
    /// When it stops working, Unix milliseconds.
    pub ends_ms: Option<u64>,
    /// Up to six tags for its payments.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

/// `POST /v1/merchant/code/reset`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ResetCodeRequest {
    /// Merchant.
    pub mch: String,
    /// The old code.
    pub id: String,
    /// How long it keeps working, at most 366 days.
    pub grace_ms: u64,
}

/// `POST /v1/merchant/code/revoke`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RevokeCodeRequest {
    /// Merchant.
    pub mch: String,
    /// The code.
    pub id: String,
}

/// A new collection code.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CodeCreated {
    /// The result, as text.
    pub done: String,
    /// The code.
    pub code: CollectionCode,
    /// The merchant's WeChat Pay accounts, if none of them can be paid inside WeChat.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without_oauth: Vec<String>,
}

/// A collection code for printing.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Poster {
    /// A self-contained A6 page.
    pub svg: String,
}
