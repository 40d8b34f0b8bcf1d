//! Refunds by staff, external refunds, and refunded amounts.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `POST /v1/returned`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReturnedRequest {
    /// Merchant.
    pub mch: String,
    /// Order ID.
    pub out_trade_no: String,
    /// `PROVIDER`, `CHARGEBACK` or `LOST`.
    pub origin: String,
    /// The payment's total of this origin, including what is already recorded, in minor units. With
    /// `LOST`: the amount of that refund.
    pub total: i64,
    /// Only with `LOST`: the refund's original ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_refund_no: Option<String>,
    /// The operator's evidence, at most 32 characters.
    pub note: String,
}

/// `POST /v1/merchant/events`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MerchantEventsRequest {
    /// Merchant.
    pub mch: String,
    /// Whether refunds at the provider and chargebacks produce `refund.success`.
    pub external_refunds: bool,
}

/// `POST /v1/refund`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RefundRequest {
    /// Merchant.
    pub mch: String,
    /// Order ID.
    pub out_trade_no: String,
    /// Refund ID. Retry with the same one.
    pub out_refund_no: String,
    /// Minor units.
    pub amount: i64,
    /// The payment's currency.
    pub currency: String,
    /// The payment's `refunded` plus `reserved`, as the sender saw them.
    pub seen_refunded: i64,
    /// At most 80 bytes. The provider may show it to the payer.
    #[serde(default)]
    pub reason: String,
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
