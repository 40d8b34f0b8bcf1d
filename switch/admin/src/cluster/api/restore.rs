//! Bodies about the restore window.

use serde::{Deserialize, Serialize};

/// `POST /v1/restore/resume`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreResumeRequest {}

/// `POST /v1/restore/import`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreImportRequest {
    /// Channel ID.
    pub channel: u16,
    /// At most 100.
    pub entries: Vec<LostRow>,
    /// Whether this is the last batch.
    pub complete: bool,
    /// What the whole list covers; at most 100. Send them with every batch.
    #[serde(default)]
    pub periods: Vec<LostPeriod>,
}

/// A period for which a list is complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LostPeriod {
    /// `wechatpay`, `alipay`, `unionpay`, or `channel N`.
    pub provider: String,
    /// Its start, Unix milliseconds.
    pub from_ms: u64,
    /// Its end, Unix milliseconds.
    pub to_ms: u64,
}

/// A charge or refund in a provider's records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LostRow {
    /// `charge` or `refund`.
    pub kind: String,
    /// The ID that payswitch sent. For cards, any unique text.
    pub id: String,
    /// Minor units; 0 removes the entry.
    pub amount: i64,
    /// ISO 4217 code.
    pub currency: String,
    /// Cards: the account, or its beginning; empty: any.
    #[serde(default)]
    pub account: String,
    /// The provider's ID.
    #[serde(default)]
    pub reference: String,
    /// Cards: the merchant, if the order is known.
    #[serde(default)]
    pub mch: String,
    /// Cards: the order ID, if known.
    #[serde(default)]
    pub out_trade_no: String,
}

/// `POST /v1/restore/finish`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreFinishRequest {
    /// Channel ID.
    pub channel: u16,
}

/// The newest restore with a hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RestoreStatus {
    /// Its time, Unix milliseconds.
    pub since_ms: u64,
    /// Whether requests that move money are rejected.
    pub held: bool,
    /// Entries in the list of lost charges and refunds.
    pub lost: u64,
    /// The channels that are not finished.
    pub windows: Vec<WindowStatus>,
}

/// A channel's open restore window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WindowStatus {
    /// Channel ID.
    pub channel: u16,
    /// Whether its imports are complete and cover the lost period.
    pub imported: bool,
}
