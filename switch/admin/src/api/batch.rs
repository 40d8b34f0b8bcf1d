//! Lookups of many merchants or payments at once, for lists and exports.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `POST /v1/merchants/names`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NamesRequest {
    /// At most 1,000 merchant IDs.
    pub ids: Vec<String>,
}

/// The response to a [`NamesRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MerchantNames {
    /// By merchant ID; empty if it has no name. Unknown merchants are omitted.
    pub names: BTreeMap<String, String>,
}

/// `POST /v1/payments/refunded`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RefundedRequest {
    /// At most 100 transaction IDs.
    pub ids: Vec<String>,
}

/// The response to a [`RefundedRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RefundedAmounts {
    /// Minor units refunded or reversed so far, by transaction ID. Payments that this site does
    /// not know are omitted.
    pub refunded: BTreeMap<String, i64>,
}
