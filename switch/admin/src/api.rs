//! Bodies of the admin API, shared by server and command line.

mod accounts;
mod actions;
mod alipay;
mod batch;
mod bills;
mod codes;
mod drain;
mod kek;
mod links;
mod lists;
mod lookup;
mod merchant;
mod onboarding;
mod overview;
mod reach;
mod receivers;
mod restore;
mod returned;
mod risk;
mod route;
mod session;
mod shops;
mod staff;
mod statement;
mod status;
mod stores;
mod story;
mod webhooks;

pub use accounts::*;
pub use actions::*;
pub use alipay::*;
pub use batch::*;
pub use bills::*;
pub use codes::*;
pub use drain::*;
pub use kek::*;
pub use links::*;
pub use lists::*;
pub use lookup::*;
pub use merchant::*;
pub use onboarding::*;
pub use overview::*;
pub use reach::*;
pub use receivers::*;
pub use restore::*;
pub use returned::*;
pub use risk::*;
pub use route::*;
pub use session::*;
pub use shops::ShopCommand;
pub use staff::*;
pub use statement::*;
pub use status::*;
pub use stores::*;
pub use story::*;
pub use webhooks::*;

use serde::{Deserialize, Serialize};
use std::fmt::Write;

/// The most lines of a list that a site returns.
pub const LINES_MAX: usize = 10_000;

/// Percent-encodes a query value for the admin server.
pub fn percent_encode(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    text.bytes().fold(String::new(), |mut encoded, byte| {
        if plain(byte) {
            encoded.push(char::from(byte));
        } else {
            // Writing to a String cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        }
        encoded
    })
}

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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub said: Option<Said>,
    /// The channel's name in the log or in the site's configuration.
    #[serde(default)]
    pub channel_name: String,
    /// Why it is unresolved.
    #[serde(default)]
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
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub asked: String,
    /// The provider's response, as text.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub answered: String,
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
    pub word: String,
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
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Said {
    /// The class of evidence, as recorded in the log; `OPERATORS` for a manual decision.
    pub statement: String,
    /// The amount reported as moved, minor units; absent if none or unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<i64>,
    /// The provider's transaction ID; may be empty.
    #[serde(default)]
    pub channel_ref: String,
}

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

/// A payment's timeline.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Explain {
    /// Merchant.
    pub mch_id: String,
    /// Order ID.
    pub out_trade_no: String,
    /// Transaction ID.
    pub transaction_id: String,
    /// Shard.
    pub shard: u16,
    /// State.
    pub state: String,
    /// The reason code for the state.
    pub reason: String,
    /// Requested amount, minor units.
    pub amount: i64,
    /// Currency.
    pub currency: String,
    /// Amount refunded, minor units.
    pub refunded: i64,
    /// Amount reserved by pending refunds, minor units.
    pub reserved: i64,
    /// The latest evidence of whether the newest attempt moved money.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub said: Option<Said>,
    /// Set if the order was closed before its payment request arrived. Until this time (Unix
    /// milliseconds), a request that was signed before the close gets CLOSED.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shut_until_ms: Option<u64>,
    /// Free text: tags, refund reasons and operators' notes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub texts: Vec<ExplainText>,
    /// Records of the payment, in log order.
    pub records: Vec<ExplainRecord>,
    /// The payment's earliest records are no longer in the log. Its state is still complete.
    #[serde(default)]
    pub beginning_gone: bool,
    /// Only the parts of the log around the payment's timestamps were searched for records.
    #[serde(default)]
    pub excerpt: bool,
    /// Recent provider responses that this site received for the payment, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub answers: Vec<ServiceAnswer>,
    /// The payment's attempts, refunds and events, with explanations.
    #[serde(flatten)]
    pub story: Story,
}

/// A provider's response, with its original code and message.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceAnswer {
    /// When the response arrived, Unix milliseconds.
    pub at_ms: u64,
    /// The channel's name.
    pub channel: String,
    /// The call, the HTTP status, and the provider's code, message and request ID.
    pub text: String,
}

/// A text about a payment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExplainText {
    /// `tag`, `reason` or `note`.
    pub kind: String,
    /// The tag's name, the refund ID, or the operator.
    pub of: String,
    /// As it was written, control characters included.
    pub text: String,
}

/// One record of a timeline.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExplainRecord {
    /// Log index of its block.
    pub index: u64,
    /// Raft term.
    pub term: u64,
    /// Unix milliseconds, as the leader stamped it.
    pub at_ms: u64,
    /// Kind.
    pub kind: String,
    /// Its content, as text.
    pub text: String,
    /// An explanation of the record.
    #[serde(default)]
    pub sentence: String,
}

/// `POST /v1/channel/release`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReleaseRequest {
    /// Held channels stay held.
    #[serde(default)]
    pub keep_held: bool,
}

/// `POST /v1/level/raise`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RaiseRequest {}

/// `POST /v1/decide`. The first operator's request is a proposal (status 202);
/// it is carried out when another operator sends the same decision.
/// `POST /v1/decide/check` only tells whether it would be accepted.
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

/// `POST /v1/account` and `/v1/account/propose`: the provider account that receives payments.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AccountRequest {
    /// Set the account of this merchant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mch: Option<String>,
    /// Set the default account for this shard's merchants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u16>,
    /// Kind of the provider.
    pub service: String,
    /// The account; empty: none.
    pub account: String,
    /// The request is rejected unless this is the account being replaced; empty: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<String>,
    /// The seller's authorisation, for an Alipay account `APP_ID/SELLER_ID`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_auth_token: Option<String>,
    /// Instead of the token: the code from Alipay's redirect, which is exchanged for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_auth_code: Option<String>,
}

/// `POST /v1/drain`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// Site.
    pub site: u16,
    /// `true` drains the site, so that it leads no shards; `false` undrains it.
    pub drained: bool,
}

/// `POST /v1/ask`: queries all open payments and refunds of a channel.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AskRequest {
    /// Channel ID.
    pub channel: u16,
}

/// `POST /v1/channel`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ChannelRequest {
    /// Channel ID.
    pub channel: u16,
    /// The channel's new name.
    pub name: String,
}

/// `GET /v1/channel`: a channel recorded in the log, even if this site's configuration lacks it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KnownChannel {
    /// Channel ID.
    pub channel: u16,
    /// Name in the log, or in this site's configuration where the log has none.
    pub name: String,
    /// The number of its payments and refunds that are not final.
    pub open: u64,
}

/// `POST /v1/transfer`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Shard.
    pub shard: u16,
    /// The new leader's site ID.
    pub site: u16,
}

/// `POST /v1/member`: notes the operator's request in the log; the change itself is
/// made with `POST /v1/member/step`, shard by shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MemberRequest {
    /// Site.
    pub site: u16,
    /// `true` adds the site as a voting member; `false` removes it.
    pub member: bool,
}

/// `POST /v1/member/step`: repeat it until the response has `done`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MemberStep {
    /// Shard.
    pub shard: u16,
    /// Site.
    pub site: u16,
    /// `true` adds the site as a voting member; `false` removes it.
    pub member: bool,
}

/// The progress of one shard's membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MemberProgress {
    /// Shard.
    pub shard: u16,
    /// Whether the membership change is complete.
    pub done: bool,
    /// The progress, as text.
    pub text: String,
}

/// The response to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Done {
    /// The result, as text.
    pub done: String,
}

/// The body of every error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErrorBody {
    /// The error.
    pub error: ErrorDetail,
}

/// An error's machine-readable code and human-readable message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErrorDetail {
    /// Code in snake_case.
    pub code: String,
    /// With the code `not_leader`: the site to ask.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<u16>,
    /// Why a command was rejected, such as `already_paid`. Later versions may add reasons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Why, and what to do.
    pub message: String,
}
