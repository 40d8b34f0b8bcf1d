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

/// A payment in doubt or in front of an operator.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct InDoubt {
    /// Merchant.
    pub mch_id: String,
    /// Its number.
    pub out_trade_no: String,
    /// Our number.
    pub transaction_id: String,
    /// Shard.
    pub shard: u16,
    /// State of the attempt or refund.
    pub state: String,
    /// Channel's number.
    pub channel: String,
    /// Amount asked of the charge or refund, minor units.
    pub amount: i64,
    /// Currency.
    pub currency: String,
    /// Seconds since it began.
    pub age_s: u64,
    /// The refund that it is about; absent: the payment itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_refund_no: Option<String>,
    /// With `out_refund_no`: what it is, such as `MERCHANT`, `CAPTURE` or `SHARE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The reason code of the attempt or refund.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The last statement about the money.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub said: Option<Said>,
    /// The channel's name in the log or in the site's configuration.
    #[serde(default)]
    pub channel_name: String,
    /// Why it waits.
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
    /// Our number of the charge or refund at the channel.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub number: String,
    /// The account there.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub account: String,
    /// What the channel was asked, in a sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub asked: String,
    /// What it said, in a sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub answered: String,
    /// What to look up there, in a sentence.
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
    /// Until when another operator can agree, Unix milliseconds.
    pub until_ms: u64,
    /// Operators who have chosen otherwise.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disputed_by: Vec<String>,
}

/// The last statement that counted about a charge or a refund.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Said {
    /// The statement, as the record in the log names its class; `OPERATORS`: theirs.
    pub statement: String,
    /// How much moved by it, minor units; absent: nothing, or the log does not know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<i64>,
    /// The channel's own number; may be empty.
    #[serde(default)]
    pub channel_ref: String,
}

/// An outcome event that was given up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GivenUpEvent {
    /// Its id: a text, because JavaScript's numbers do not hold it.
    pub event_id: String,
    /// Merchant.
    pub mch_id: String,
    /// The merchant's number of the payment.
    pub out_trade_no: String,
    /// The number of the refund that it tells of; empty: it tells of the payment.
    pub out_refund_no: String,
    /// Our number.
    pub transaction_id: String,
    /// Shard.
    pub shard: u16,
    /// Its number within the payment, from 1.
    pub sequence: u32,
    /// State of the payment.
    pub state: String,
    /// State of the refund; `NONE`: it tells of the payment.
    pub refund_state: String,
    /// Why it is so.
    pub reason: String,
    /// Amount of the payment or refund, minor units.
    pub amount: i64,
    /// Currency.
    pub currency: String,
    /// When the payment or refund ended, Unix milliseconds.
    pub at_ms: u64,
    /// When the event was given up, Unix milliseconds.
    pub given_up_at_ms: u64,
}

/// `POST /v1/events/resend`: which events that were given up are sent again. Exactly one
/// field says it.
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

/// A payment's time line.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Explain {
    /// Merchant.
    pub mch_id: String,
    /// Its number.
    pub out_trade_no: String,
    /// Our number.
    pub transaction_id: String,
    /// Shard.
    pub shard: u16,
    /// State.
    pub state: String,
    /// Why it is so.
    pub reason: String,
    /// Amount asked, minor units.
    pub amount: i64,
    /// Currency.
    pub currency: String,
    /// Given back, minor units.
    pub refunded: i64,
    /// Reserved by refunds under way, minor units.
    pub reserved: i64,
    /// The last statement about the newest attempt's money.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub said: Option<Said>,
    /// There is no payment: the number was cancelled before its pay came. A pay that was signed
    /// before the cancel is answered CLOSED until then, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shut_until_ms: Option<u64>,
    /// What people wrote: tags, refunds' reasons and operators' notes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub texts: Vec<ExplainText>,
    /// Records of the payment, in log order.
    pub records: Vec<ExplainRecord>,
    /// The log no longer reaches back to the payment's beginning: records are
    /// missing, the state is not.
    #[serde(default)]
    pub beginning_gone: bool,
    /// The log is long: only records from around the payment's own times are here.
    #[serde(default)]
    pub excerpt: bool,
    /// What payment services have lately answered this site about it, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub answers: Vec<ServiceAnswer>,
    /// The same and more in sentences.
    #[serde(flatten)]
    pub story: Story,
}

/// An answer in a payment service's own words.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceAnswer {
    /// When it came, Unix milliseconds.
    pub at_ms: u64,
    /// The channel's name.
    pub channel: String,
    /// The call, the HTTP status, and the service's code, message and id of the request.
    pub text: String,
}

/// A text about a payment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExplainText {
    /// `tag`, `reason` or `note`.
    pub kind: String,
    /// The tag's name, the refund's number, or the operator.
    pub of: String,
    /// As it was written, control characters included.
    pub text: String,
}

/// One record of a time line.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExplainRecord {
    /// Log index of its block.
    pub index: u64,
    /// Term.
    pub term: u64,
    /// Unix milliseconds, as the leader stamped it.
    pub at_ms: u64,
    /// Kind.
    pub kind: String,
    /// Its content, as text.
    pub text: String,
    /// What it says, in a sentence.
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
    /// Payment.
    pub out_trade_no: String,
    /// Refund, when the decision is about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_refund_no: Option<String>,
    /// Whether the money moved.
    pub success: bool,
    /// How much moved, minor units; absent: as much as the channel said, or else as
    /// was asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amount: Option<i64>,
    /// It goes back to the payer, and the payment is closed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub give_back: bool,
    /// Evidence, at most 32 characters (a ticket or file number).
    pub note: String,
}

/// `POST /v1/account` and `/v1/account/propose`: the account that a payment service charges.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AccountRequest {
    /// For this merchant's payments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mch: Option<String>,
    /// For those of all merchants of this shard that have no account of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u16>,
    /// Kind of the service.
    pub service: String,
    /// The account; empty: none.
    pub account: String,
    /// The request is rejected unless this is the present own account; empty: none.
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
    /// It shall not lead any shard from now on, or may again.
    pub drained: bool,
}

/// `POST /v1/ask`: ask a channel about everything that is open there.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AskRequest {
    /// Number of the channel.
    pub channel: u16,
}

/// `POST /v1/channel`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ChannelRequest {
    /// Its number.
    pub channel: u16,
    /// The name that its service has from now on.
    pub name: String,
}

/// `GET /v1/channel`: a number that the log knows, whether this site has it or not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KnownChannel {
    /// Number.
    pub channel: u16,
    /// Name in the log, or in this site's configuration where the log has none.
    pub name: String,
    /// Payments and refunds at it that have no final state.
    pub open: u64,
}

/// `POST /v1/transfer`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Shard.
    pub shard: u16,
    /// The site that is to lead it.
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
    /// It shall be a member that votes, or none at all.
    pub member: bool,
}

/// `POST /v1/member/step`: to be repeated until the answer says `done`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MemberStep {
    /// Shard.
    pub shard: u16,
    /// Site.
    pub site: u16,
    /// It shall be a member that votes, or none at all.
    pub member: bool,
}

/// The answer to a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MemberProgress {
    /// Shard.
    pub shard: u16,
    /// It is so, and the change has ended.
    pub done: bool,
    /// How far it is.
    pub text: String,
}

/// The answer to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Done {
    /// The result, as text.
    pub done: String,
}

/// Every answer that is not a success.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErrorBody {
    /// The error.
    pub error: ErrorDetail,
}

/// Code to branch on, text to read.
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
