//! API bodies for the restore window: the time after a restore from a backup, in which the lost
//! charges and refunds are imported from the providers' records.

use serde::{Deserialize, Serialize};

/// `POST /v1/restore/resume`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreResumeRequest {}

/// `POST /v1/restore/import` and `/v1/restore/check`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreImportRequest {
    /// Channel ID.
    pub channel: u16,
    /// At most 1,000. A card refund must not precede the batch with its lost charge.
    pub entries: Vec<LostRow>,
    /// Whether this is the last batch.
    pub complete: bool,
    /// What the whole list covers; at most 100,000. Those of the last batch count. In other
    /// batches they only check the provider.
    #[serde(default)]
    pub periods: Vec<LostPeriod>,
}

/// A period for which a list is complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LostPeriod {
    /// `wechatpay`, `alipay`, `unionpay`, `qfpay`, or `channel N`.
    pub provider: String,
    /// An account as `GET /v1/restore/plan` names it; empty: all. `MCHID/SUB_MCHID` or `ID/`
    /// covers only that former account, and does not count for `finish`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub account: String,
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
    /// Cards: the account, or its beginning; empty: any. WeChat Pay: `MCHID/SUB_MCHID`, if the row
    /// may be another cell's.
    #[serde(default)]
    pub account: String,
    /// The provider's ID.
    #[serde(default)]
    pub reference: String,
    /// Cards: the merchant, if the order is known.
    #[serde(default)]
    pub mch: String,
    /// The order ID, if known. Only cards also need `mch`.
    #[serde(default)]
    pub out_trade_no: String,
}

/// A row that an import would reject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RowProblem {
    /// Its index in `entries`.
    pub row: usize,
    /// It is a card refund, and becomes valid once its charge is imported.
    pub needs_charge: bool,
    /// The cause and the remedy.
    pub message: String,
}

/// `GET /v1/restore/plan`: the lists that the open windows need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RestorePlan {
    /// The time of the restore, Unix milliseconds, or 0 if there was none.
    pub since_ms: u64,
    /// When every lost offer has expired by `engine.expire_max_h`, Unix milliseconds.
    pub offers_end_ms: u64,
    /// The channels that are not finished.
    pub channels: Vec<ChannelPlan>,
}

/// The list that one channel needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChannelPlan {
    /// Channel ID.
    pub channel: u16,
    /// The wallet's kind; empty for a channel that no wallet's bill covers.
    #[serde(rename = "service")]
    pub provider: String,
    /// Until when the imports have no gap at any account, Unix milliseconds.
    pub covered_ms: u64,
    /// Until when a lost charge can execute, Unix milliseconds, if the channel delays charges. Its
    /// imports must reach that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub executes_by_ms: Option<u64>,
    /// The accounts that need periods. A seller appears once for each merchant.
    pub accounts: Vec<ListAccount>,
    /// The accounts that merchants have left since the backup, and that are still queried.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_accounts: Vec<String>,
    /// An import is running or was interrupted, so the list lacks some of its entries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub importing: bool,
    /// The channel makes offers, so a lost order can still be paid after the restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub offers: bool,
}

impl ChannelPlan {
    /// Until when a lost order can be paid at this channel, if offers end at `offers_end_ms`.
    pub fn end_ms(&self, offers_end_ms: u64) -> u64 {
        self.executes_by_ms.unwrap_or_default().max(offers_end_ms)
    }
}

/// An account at which money may have moved since the backup.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListAccount {
    /// The ID in the keys file, or `APP_ID/SELLER_ID`.
    pub account: String,
    /// The merchant that has this seller's token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mch: Option<String>,
    /// Until when its imports have no gap, Unix milliseconds.
    pub covered_ms: u64,
}

/// `POST /v1/restore/bills`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreBillsRequest {
    /// The wallet's kind.
    #[serde(rename = "service")]
    pub provider: String,
}

/// `POST /v1/restore/finish`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreFinishRequest {
    /// Channel ID.
    pub channel: u16,
}

/// `POST /v1/restore/dismiss`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreDismissRequest {
    /// Channel ID.
    pub channel: u16,
    /// The charge's ID in the list.
    pub id: String,
}

/// The listed charges that no merchant was told about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Unclaimed {
    /// Their number.
    pub count: u64,
    /// The first 1,000.
    pub charges: Vec<UnclaimedCharge>,
    /// Further charges, which `count` omits. Do not refund them.
    pub foreign: Vec<ForeignCharges>,
}

/// The listed charges of a sub-merchant that is another cell's, unless its onboarding was lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ForeignCharges {
    /// `MCHID/SUB_MCHID`.
    pub account: String,
    /// Their number.
    pub count: u64,
    /// Their sum, fen.
    pub amount: i64,
    /// The ID of one, to look up in the other cells.
    pub example: String,
}

/// Money that a provider has taken, and that no merchant was told about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnclaimedCharge {
    /// Channel ID.
    pub channel: u16,
    /// Its ID in the list.
    pub id: String,
    /// Minor units.
    pub amount: i64,
    /// ISO 4217 code.
    pub currency: String,
    /// The provider's ID; may be empty.
    pub reference: String,
    /// The merchant; empty if unknown.
    pub mch: String,
    /// The order ID; empty if unknown.
    pub out_trade_no: String,
    /// Whether it has a payment by now, for which no receiver of events was found.
    pub adopted: bool,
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
    /// Whether `payswitch admin restore bills` finishes it.
    pub has_bills: bool,
}
