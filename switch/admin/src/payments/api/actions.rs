//! What staff do to a payment on its merchant's behalf.

use serde::{Deserialize, Serialize};

/// Names a payment.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PaymentActionRequest {
    /// Merchant ID.
    pub mch: String,
    /// Order ID.
    pub out_trade_no: String,
}

/// `POST /v1/payment/capture`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct StaffCaptureRequest {
    /// Merchant ID.
    pub mch: String,
    /// Order ID.
    pub out_trade_no: String,
    /// Minor units, at most the authorised amount. The rest cannot be captured later.
    pub amount: i64,
    /// The payment's currency.
    pub currency: String,
}

/// `POST /v1/payment/resend`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ResendEventRequest {
    /// Merchant ID.
    pub mch: String,
    /// Order ID.
    pub out_trade_no: String,
    /// Resend this refund's event instead of the payment's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_refund_no: Option<String>,
    /// Required in a cluster that was restored, where a delivered event gets a new ID.
    #[serde(default)]
    pub allow_new_id: bool,
}

/// `POST /v1/merchant/link/close`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct StaffCloseLinkRequest {
    /// Merchant ID.
    pub mch: String,
    /// Link ID.
    pub id: String,
}
