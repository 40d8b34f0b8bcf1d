//! Events whose delivery was abandoned.

use serde::{Deserialize, Serialize};

/// An event whose delivery was abandoned.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GivenUpEvent {
    /// Event ID. It is a string because it is too large for a JavaScript number.
    pub event_id: String,
    /// Merchant.
    pub mch_id: String,
    /// Order ID.
    pub out_trade_no: String,
    /// Refund ID; empty for a payment event.
    pub out_refund_no: String,
    /// Transaction ID.
    pub transaction_id: String,
    /// Shard.
    pub shard: u16,
    /// The event's sequence number within the payment, from 1.
    pub sequence: u32,
    /// State of the payment.
    pub state: String,
    /// State of the refund; `NONE` for a payment event.
    pub refund_state: String,
    /// The reason code for the state.
    pub reason: String,
    /// Amount of the payment or refund, minor units.
    pub amount: i64,
    /// Currency.
    pub currency: String,
    /// When the payment or refund became final, Unix milliseconds.
    pub at_ms: u64,
    /// When delivery was abandoned, Unix milliseconds.
    pub given_up_at_ms: u64,
}

/// `POST /v1/events/resend`: selects the events to resend. Set exactly one field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ResendRequest {
    /// The event with this id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_id: Option<String>,
    /// All events of this merchant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mch: Option<String>,
    /// All events of this shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u16>,
}
