//! Bodies about external refunds.

use serde::{Deserialize, Serialize};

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
