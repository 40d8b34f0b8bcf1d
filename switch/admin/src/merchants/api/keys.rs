//! Provider keys that the cluster stores.

use crate::channel::stored::Bundle;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `POST /v1/account/keys`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PutKeysRequest {
    /// `wechatpay`, `alipay` or `qfpay`.
    #[serde(rename = "service")]
    pub provider: String,
    /// The `mchid`, `app_id` or `app_code`.
    pub account: String,
    /// Settings and the text of files, 20 KiB in all. An omitted field keeps its stored value, and
    /// an empty one is deleted.
    #[cfg_attr(test, schemars(with = "BTreeMap<String, String>"))]
    pub fields: Bundle,
}

/// Names an account's stored keys.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct KeysRequest {
    /// `wechatpay`, `alipay` or `qfpay`.
    #[serde(rename = "service")]
    pub provider: String,
    /// The `mchid`, `app_id` or `app_code`.
    pub account: String,
    /// The version to approve or discard.
    #[serde(default)]
    pub version: String,
    /// Remove the keys although payments could still be refunded. Every site must report them as
    /// `revoked`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub abandon_refunds: bool,
}

/// The result of a change to stored keys.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeysChanged {
    /// The result, as text.
    pub done: String,
    /// Nothing has changed yet: a second operator must approve the version.
    pub pending: bool,
    /// The version that is now stored or proposed; empty: none.
    pub version: String,
}

/// An account's keys, as one site sees them.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountKeys {
    /// Kind of the provider.
    #[serde(rename = "service")]
    pub provider: String,
    /// The ID that the keys belong to.
    pub account: String,
    /// `active` if it takes payments; otherwise `pending`, `rejected` or `missing`.
    pub state: String,
    /// A keys file has the account, and overrides its stored keys.
    pub in_file: bool,
    /// When the first certificate in use expires, Unix milliseconds.
    pub expires_ms: Option<u64>,
    /// When WeChat Pay's last platform certificate expires, if the account has no public key.
    pub platform_expires_ms: Option<u64>,
    /// The provider rejects the stored keys at every channel, or their certificate has expired.
    pub revoked: bool,
    /// The API v3 key did not decrypt the account's last callback.
    pub undecryptable_callbacks: bool,
    /// The `errcode` with which WeChat rejects the account's AppSecret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_secret_errcode: Option<i64>,
    /// The `appid` at the top of WeChat Pay's keys file, for accounts that name none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_appid: Option<String>,
    /// The appid that an account without an AppSecret must accept, to be paid inside WeChat. A site
    /// without `checkout.wechat_appid` assumes `default_appid`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkout_appid: Option<String>,
    /// Why a channel cannot use its keys, or the pending ones.
    pub problems: Vec<String>,
    /// What else needs attention.
    pub warnings: Vec<String>,
    /// The version that the provider has accepted.
    pub current: Option<KeysVersion>,
    /// The version that takes over when the provider accepts it.
    pub pending: Option<KeysVersion>,
    /// The version that waits for a second operator.
    pub proposed: Option<KeysVersion>,
}

/// All that staff can see of stored keys. The log has it in this form.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeysVersion {
    /// A random ID.
    pub version: String,
    /// Who entered it.
    pub operator: String,
    /// When, Unix milliseconds.
    pub at_ms: u64,
    /// Identifies the newest restore at that time. A later one ends a proposal.
    pub restore: String,
    /// When its first certificate expires, Unix milliseconds.
    pub expires_ms: Option<u64>,
    /// By field: the start of the file's SHA-256, or for API keys of a keyed hash.
    pub fingerprints: BTreeMap<String, String>,
    /// The fields that are not keys.
    pub settings: BTreeMap<String, String>,
    /// The fields that a probe may be unable to prove.
    pub unprovable: Vec<String>,
    /// It proposes to remove the account's keys.
    pub removes: bool,
    /// That removal skips the check for refundable payments.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub abandons_refunds: bool,
}
