//! A payment's *story*: its attempts, refunds and events, explained for the command line and the
//! console. The sentences contain no times, which each client shows in its own time zone.

use crate::api::{InDoubt, LatestEvidence, SilentLeader};
use serde::{Deserialize, Serialize};

/// The part of [`super::Explain`] that comes from the payment's state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Story {
    /// State and reason in sentences.
    pub sentence: String,
    /// How the payer pays.
    pub method: String,
    /// Where the payment happens.
    pub scene: String,
    /// When it was accepted, Unix milliseconds.
    pub created_at_ms: u64,
    /// When it became final, Unix milliseconds, or 0 if it is not final.
    pub finished_at_ms: u64,
    /// When it expires, Unix milliseconds.
    pub expires_at_ms: u64,
    /// Until when its delayed charge may execute, Unix milliseconds, while it waits for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub executes_by_ms: Option<u64>,
    /// Whether that charge waits although no response has shown that the provider accepted it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_acceptance: bool,
    /// What its last attempt charged, minor units.
    pub moved: i64,
    /// What the payer paid after discounts, minor units, if the provider has reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payer_amount: Option<i64>,
    /// Whether a cancellation has begun.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancelled: bool,
    /// Whether its amount is reserved and waits for a capture.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub authorised: bool,
    /// Whether it uses profit sharing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sharing: bool,
    /// The payment link that it was made through.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link_id: Option<String>,
    /// `false`: neither log nor books have its tags any more.
    pub tags_known: bool,
    /// Attempts, oldest first.
    pub attempts: Vec<StoryAttempt>,
    /// Refunds, oldest first.
    pub refunds: Vec<StoryRefund>,
    /// Outcome events, oldest first.
    pub events: Vec<StoryEvent>,
    /// The attempts and refunds that are in doubt or need a manual decision.
    pub waits: Vec<InDoubt>,
    /// The shard's leader, if it did not respond.
    pub silent: Vec<SilentLeader>,
}

/// An attempt to charge at one channel.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StoryAttempt {
    /// The attempt's sequence number, from 1.
    pub ordinal: u8,
    /// Channel ID.
    pub channel: u16,
    /// The channel's name.
    pub channel_name: String,
    /// The receiving account; empty if the channel has none.
    pub account: String,
    /// State.
    pub state: String,
    /// The reason code for the state.
    pub reason: String,
    /// The ID sent to the provider.
    pub charge_no: String,
    /// What identifies it at a card acquirer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub card: Option<CardIds>,
    /// The provider's transaction ID; may be empty.
    pub channel_ref: String,
    /// What it charged, minor units.
    pub moved: i64,
    /// State and reason in a sentence.
    pub sentence: String,
    /// The channels that routing skipped. Absent if no reachable site remembers them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<Vec<SkippedChannel>>,
}

/// A channel that could not take an attempt.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SkippedChannel {
    /// Channel ID.
    pub channel: u16,
    /// The channel's name.
    pub channel_name: String,
    /// The reason, as in `why` of `payswitch_route_passed_total`.
    pub why: String,
    /// The payment's field with `unfit`, the limit with `capacity`, or `maintenance`.
    pub detail: Option<String>,
    /// The open breaker, with `unhealthy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub breaker: Option<crate::api::Breaker>,
}

/// The ISO 8583 values by which an acquirer finds a transaction.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CardIds {
    /// Trace number (field 11).
    pub stan: String,
    /// Retrieval reference number (field 37). It is sent only if the card profile uses `{rrn}`.
    pub rrn: String,
    /// `MMDDhhmmss` in UTC (field 7).
    pub transmission_time: String,
}

impl CardIds {
    /// The values of the transaction that began at `unix_ms`.
    pub fn new(trace: u32, unix_ms: u64) -> Self {
        let stamp = crate::channel::iso8583::Stamp { trace, unix_ms };
        Self {
            stan: format!("{trace:06}"),
            rrn: stamp.rrn(),
            transmission_time: stamp.transmitted(),
        }
    }
}

impl std::fmt::Display for CardIds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { stan, rrn, transmission_time } = self;
        write!(f, "STAN {stan}, RRN {rrn}, transmission time {transmission_time} (MMDDhhmmss, UTC)")
    }
}

/// A refund, reversal or other follow-up operation on a payment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StoryRefund {
    /// Refund ID, chosen by the merchant or by payswitch.
    pub out_refund_no: String,
    /// Such as `MERCHANT`, `REVERSAL`, `ORPHAN` or `EXTERNAL`.
    pub kind: String,
    /// With `EXTERNAL`: `PROVIDER`, `CHARGEBACK` or `LOST`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// State.
    pub state: String,
    /// The reason code for the state.
    pub reason: String,
    /// Minor units.
    pub amount: i64,
    /// The attempt that is refunded.
    pub attempt: u8,
    /// The name of that attempt's channel.
    pub channel_name: String,
    /// The ID sent to the provider.
    pub refund_no: String,
    /// What identifies it at a card acquirer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub card: Option<CardIds>,
    /// The provider's transaction ID; may be empty.
    pub channel_ref: String,
    /// The merchant's reason, as it was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refund_reason: Option<String>,
    /// The receiver of a share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receiver: Option<String>,
    /// When it was accepted, Unix milliseconds.
    pub created_at_ms: u64,
    /// When it became final, Unix milliseconds, or 0 if it is not final.
    pub finished_at_ms: u64,
    /// State and reason in a sentence.
    pub sentence: String,
}

/// An outcome event.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StoryEvent {
    /// Event ID. After a restore, it is absent once the event is no longer pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_id: Option<String>,
    /// The event's sequence number within the payment, from 1.
    pub sequence: u32,
    /// Refund ID; absent for a payment event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_refund_no: Option<String>,
    /// The delivery status.
    pub delivery: Delivery,
    /// Recent requests to the stored webhook, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<crate::api::WebhookAttemptView>,
    /// The next retry, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_retry_ms: Option<u64>,
    /// `delivery` in a sentence.
    pub sentence: String,
}

/// An event's delivery status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Delivery {
    /// No gateway has acknowledged it yet.
    Waiting,
    /// A gateway has acknowledged it.
    Delivered,
    /// Delivery was abandoned. The event can be resent.
    GivenUp,
    /// Delivery was abandoned, and the event is no longer stored.
    Dropped,
    /// The event is no longer pending, but the available records do not show its outcome.
    Unknown,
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
    #[serde(rename = "said", default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<LatestEvidence>,
    /// Set if the order was closed before its payment request arrived. Until this time (Unix
    /// milliseconds), a payment request gets CLOSED. The year 9999 stands for "for ever".
    #[serde(rename = "shut_until_ms", default, skip_serializing_if = "Option::is_none")]
    pub closed_until_ms: Option<u64>,
    /// Free text: tags, refund reasons and operators' notes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub texts: Vec<ExplainText>,
    /// Records of the payment, in log order.
    pub records: Vec<ExplainRecord>,
    /// The payment's earliest records are no longer in the log. Its state is still complete.
    pub beginning_gone: bool,
    /// Only the parts of the log around the payment's timestamps were searched for records.
    pub excerpt: bool,
    /// Recent provider responses that this site received for the payment, oldest first.
    #[serde(rename = "answers", default, skip_serializing_if = "Vec::is_empty")]
    pub responses: Vec<ProviderResponse>,
    /// The payment's attempts, refunds and events, with explanations.
    #[serde(flatten)]
    pub story: Story,
}

/// A provider's response, with its original code and message.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ServiceAnswer"))]
pub struct ProviderResponse {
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
    pub sentence: String,
}
