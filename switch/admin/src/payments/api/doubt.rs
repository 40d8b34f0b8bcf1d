//! Payments in doubt, and manual decisions about them.

use super::CardIds;
use serde::{Deserialize, Serialize};

/// A payment that is in doubt or needs a manual decision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct InDoubt {
    /// Merchant.
    pub mch_id: String,
    /// Order ID.
    pub out_trade_no: String,
    /// Transaction ID.
    pub transaction_id: String,
    /// Shard.
    pub shard: u16,
    /// State of the attempt or refund.
    pub state: String,
    /// Channel ID.
    pub channel: String,
    /// Requested amount of the charge or refund, minor units.
    pub amount: i64,
    /// Currency.
    pub currency: String,
    /// Seconds since it began.
    pub age_s: u64,
    /// Refund ID; absent if the payment itself is in doubt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_refund_no: Option<String>,
    /// With `out_refund_no`: what it is, such as `MERCHANT`, `CAPTURE` or `SHARE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The reason code of the attempt or refund.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The latest evidence of whether money moved.
    #[serde(rename = "said", default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<LatestEvidence>,
    /// The channel's name in the log or in the site's configuration.
    pub channel_name: String,
    /// Why it is unresolved.
    pub why: String,
    /// `why` as a code, such as `MISMATCH` or `TIMEOUT`. Later versions may add codes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Whether the channel is down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub channel_down: bool,
    /// Whether the payment began as an authorisation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub authorisation: bool,
    /// What identifies it at a card acquirer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub card: Option<CardIds>,
    /// An operator's proposal; only the site that leads the shard knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proposed: Option<Proposed>,
    /// The charge or refund ID sent to the provider.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub number: String,
    /// The account at the provider.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub account: String,
    /// The request to the provider, as text.
    #[serde(rename = "asked", default, skip_serializing_if = "String::is_empty")]
    pub request: String,
    /// The provider's response, as text.
    #[serde(rename = "answered", default, skip_serializing_if = "String::is_empty")]
    pub response: String,
    /// What to look up at the provider, as text.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub look_up: String,
}

/// A decision that waits for a second operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Proposed {
    /// The proposing operator.
    pub operator: String,
    /// The decision, as the options of `payswitch admin decide`. Another operator's session gets
    /// it and the note empty, until that operator has made a choice.
    #[serde(rename = "word")]
    pub decision: String,
    /// Their evidence.
    pub note: String,
    /// Deadline for a second operator's confirmation, Unix milliseconds.
    pub until_ms: u64,
    /// Operators who chose a different decision.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disputed_by: Vec<String>,
}

/// The latest accepted evidence about a charge or refund.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Said"))]
pub struct LatestEvidence {
    /// The class of evidence, as recorded in the log; `OPERATORS` for a manual decision.
    pub statement: String,
    /// The amount reported as moved, minor units; absent if none or unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<i64>,
    /// The provider's transaction ID; may be empty.
    pub channel_ref: String,
}

/// `POST /v1/decide`. The first operator's request is a proposal (status 202);
/// it is executed when another operator sends the same decision.
/// `POST /v1/decide/check` only reports whether it would be accepted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DecideRequest {
    /// Merchant.
    pub mch: String,
    /// Order ID.
    pub out_trade_no: String,
    /// Refund, when the decision is about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_refund_no: Option<String>,
    /// Whether the money moved.
    pub success: bool,
    /// The amount that moved, minor units. Default: the amount that the provider reported, or else
    /// the requested amount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amount: Option<i64>,
    /// Return the money to the payer, and close the payment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub give_back: bool,
    /// Evidence, at most 32 characters (a ticket or file number).
    pub note: String,
}

/// `POST /v1/decide/check`: the effect that a decision would have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DecisionEffect {
    /// The effect, as text.
    pub done: String,
    /// The effect as a code, such as `paid` or `refunded`, followed by those of any warnings.
    pub codes: Vec<String>,
    /// The amount that moved, minor units.
    pub moved: i64,
}

/// `POST /v1/ask`: queries all open payments and refunds of a channel.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "AskRequest"))]
#[serde(deny_unknown_fields)]
pub struct QueryChannelRequest {
    /// Channel ID.
    pub channel: u16,
}
