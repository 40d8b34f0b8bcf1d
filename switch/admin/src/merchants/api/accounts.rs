//! Receiving accounts and their proposals.

use crate::api::ListEntry;
use serde::{Deserialize, Serialize};

/// The maximum number of merchants that a response lists as sharing an account.
pub const HOLDERS_MAX: usize = 10;

/// The result of assigning or proposing an account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountChanged {
    /// The result, as text.
    pub done: String,
    /// Nothing has changed yet: a second operator must send the same request.
    pub pending: bool,
    /// Up to 10 other merchants that have this account.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared_with: Vec<String>,
    /// The effect on the changed set, then on the provider's other sets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<AccountEffect>,
}

/// Where new payments go after a change, in one set of accounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountEffect {
    /// Kind of the provider, or `KIND:SET` for a named set of accounts.
    #[serde(rename = "service")]
    pub provider: String,
    /// The account that is charged; empty: none.
    pub account: String,
    /// Whether a channel uses this set.
    pub has_channel: bool,
    /// The merchant shares this account with all merchants that have none of their own.
    pub is_default: bool,
    /// The merchant cannot use this wallet's default account, because it has its own at another.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_lost: bool,
    /// Up to 10 other merchants that have the same account, card terminal or seller.
    pub shared_with: Vec<String>,
    /// This site's `checkout.wechat_appid`, if the account does not list it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_appid: Option<String>,
    /// An API v2 channel takes none of the account's payments, because it has no API v2 key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_v2_key: bool,
    /// Shares fail until their receivers are added again, for this account.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_receivers: bool,
    /// Former accounts that a restore window queries. While one fails, new payments are rejected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub still_queried: Vec<String>,
    /// The account's keys mark it as one of WeChat Pay's global API.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_global: bool,
    /// Its store profile, without which a global account takes no payments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<StoreProfileView>,
}

/// What WeChat Pay's global API is told about the shop behind an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StoreProfileView {
    /// The merchant's category code.
    pub mcc: String,
    /// The store's name; empty: none, so H5 payments are rejected.
    pub store_name: String,
    /// The store's address; empty: none.
    pub store_address: String,
}

/// A change of account that one operator has requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountProposal {
    /// Merchant ID; absent for the shard's default account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mch: Option<String>,
    /// Shard.
    pub shard: u16,
    /// Kind of the provider, or `KIND:SET` for a named set of accounts.
    #[serde(rename = "service")]
    pub provider: String,
    /// The account that is replaced; empty: none.
    pub old: String,
    /// The proposed account; empty: none.
    pub account: String,
    /// Who proposed it.
    pub operator: String,
    /// The deadline for the second operator, Unix milliseconds.
    pub until_ms: u64,
    /// It can only be rejected or replaced. Its deadline has passed, its author has lost access, the
    /// account has changed, or the cluster was restored.
    pub expired: bool,
    /// Always `true`: it survives a failover.
    pub durable: bool,
    /// The effect of approving it now. Only each site's newest 50 have it, unless they have expired.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<AccountEffect>,
}

impl ListEntry for AccountProposal {
    fn rank(&self) -> u64 {
        self.until_ms
    }
}

/// `POST /v1/account/reject`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RejectAccountRequest {
    /// Merchant ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mch: Option<String>,
    /// Instead of `mch`: the shard whose default account was proposed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u16>,
    /// Kind of the provider, or `KIND:SET` for a named set of accounts.
    #[serde(rename = "service")]
    pub provider: String,
    /// The proposed account.
    pub account: String,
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
    /// Kind of the provider, or `KIND:SET` for a named set of accounts.
    #[serde(rename = "service")]
    pub provider: String,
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
    /// The merchant's four-digit category code, which a global WeChat Pay account needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mcc: Option<String>,
    /// With `mcc`, for H5 payments: the store's name, at most 64 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_name: Option<String>,
    /// With `store_name`: the store's address, at most 128 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_address: Option<String>,
}

/// `GET` and `POST /v1/policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Policy {
    /// Changing a receiving account takes two operators.
    pub account_approval: bool,
}

/// A seller's token, with which `payswitch reconcile` downloads the seller's bill.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WrappedGrant {
    /// `APP_ID/SELLER_ID`.
    pub account: String,
    /// Whether new payments use this account.
    pub current: bool,
    /// Encrypted with the key-encryption key, in hexadecimal.
    pub wrapped: String,
}

/// `POST /v1/merchant/receiver/add`.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddReceiverRequest {
    /// The merchant whose account pays the shares.
    pub mch: String,
    /// `TYPE:ACCOUNT`, as in a share.
    pub receiver: String,
    /// WeChat Pay's `relation_type`, such as `STORE`. Alipay needs none.
    #[serde(default)]
    pub relation: String,
    /// The receiver's legal name; required for `MERCHANT_ID`. It is not stored.
    pub name: Option<String>,
}

/// `POST /v1/merchant/receiver/remove`.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RemoveReceiverRequest {
    /// The merchant whose account pays the shares.
    pub mch: String,
    /// `TYPE:ACCOUNT`, as in a share.
    pub receiver: String,
    /// Alipay: also stop sending it the merchant's new payments with `profit_sharing`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub last: bool,
}
