//! The response to a lookup by any kind of ID.

use crate::api::{ListEntry, SilentLeader};
use serde::{Deserialize, Serialize};

/// The most payments that a lookup lists.
pub const HITS_MAX: usize = 50;

/// `GET /v1/lookup`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Lookup {
    /// The ID that was searched for, without any surrounding text.
    pub number: String,
    /// The merchant given in the query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mch_id: Option<String>,
    /// What kind of ID it is, or that nothing matches, as text.
    pub understood: String,
    /// The merchant with this ID, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merchant: Option<String>,
    /// The matching payments, newest first.
    pub hits: Vec<Hit>,
    /// The payment links with this ID that have no payment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<UnusedLink>,
    /// Whether more payments or links match than are listed.
    pub more: bool,
    /// What was and was not searched, as text.
    pub searched: String,
    /// Whether every source that could contain the ID was searched.
    pub complete: bool,
    /// The leaders that did not respond.
    pub silent: Vec<SilentLeader>,
}

/// A payment link that has no payment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnusedLink {
    /// Merchant.
    pub mch_id: String,
    /// `OPEN`, `CLOSED`, `EXPIRED`, or `RESTORED` if a restore made it invalid.
    pub state: String,
    /// Minor units.
    pub amount: i64,
    /// Currency.
    pub currency: String,
    /// What the payer buys.
    pub subject: String,
    /// Its tag `store`; may be empty.
    pub store: String,
    /// Unix milliseconds.
    pub created_at_ms: u64,
    /// Unix milliseconds.
    pub expires_ms: u64,
}

/// A payment that matches the ID.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Hit {
    /// Merchant.
    pub mch_id: String,
    /// Order ID.
    pub out_trade_no: String,
    /// Transaction ID.
    pub transaction_id: String,
    /// Shard.
    pub shard: u16,
    /// The payment's state.
    pub state: String,
    /// Requested amount, minor units.
    pub amount: i64,
    /// The amount paid, if it differs, as after a partial capture.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<i64>,
    /// Currency.
    pub currency: String,
    /// When it was accepted, Unix milliseconds.
    pub created_at_ms: u64,
    /// Which of the payment's IDs matched.
    pub by: NumberKind,
    /// The matching refund, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_refund_no: Option<String>,
}

/// The kinds of ID by which a payment can be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NumberKind {
    /// The merchant's order ID.
    OutTradeNo,
    /// The merchant's refund ID.
    OutRefundNo,
    /// payswitch's transaction ID.
    TransactionId,
    /// The charge ID sent to the provider.
    ChargeNo,
    /// The refund ID sent to the provider.
    RefundNo,
    /// The ID has the same prefix as those sent to the provider, but matches none of them.
    Digest,
    /// The provider's ID of a charge or refund.
    ChannelRef,
}

impl Hit {
    /// Describes which of the payment's IDs matched, to complete a sentence.
    pub fn describe(&self) -> &'static str {
        match (self.by, &self.out_refund_no) {
            (NumberKind::OutTradeNo, _) => "the merchant's order ID",
            (NumberKind::OutRefundNo, _) => "the merchant's refund or share ID",
            (NumberKind::TransactionId, _) => "our transaction ID",
            (NumberKind::ChargeNo, _) => "our ID of a charge at the provider",
            (NumberKind::RefundNo, _) => "our ID of a refund or share at the provider",
            (NumberKind::Digest, _) => {
                "an ID in this payment's format that matches none of its charges or refunds"
            }
            (NumberKind::ChannelRef, None) => "the provider's ID of a charge",
            (NumberKind::ChannelRef, Some(_)) => "the provider's ID of a refund or share",
        }
    }
}

impl ListEntry for Hit {
    fn rank(&self) -> u64 {
        self.created_at_ms
    }
}
