//! API bodies for the calls that a site makes to a provider with its stored keys.

use serde::{Deserialize, Serialize};

/// `POST /v1/account/try`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TrialRequest {
    /// The wallet, as `KIND` or `KIND:SET`.
    #[serde(rename = "service")]
    pub provider: String,
    /// The account, with its sub-merchant or seller.
    pub account: String,
    /// Only this channel of the set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub channel: Option<u16>,
    /// An Alipay seller's token.
    #[serde(default)]
    pub app_auth_token: String,
    /// Needed by all but operators: a file that the caller has created in the site's `data_dir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_file: Option<String>,
}

/// The checks of `payswitch try` on one channel.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChannelTrial {
    /// The channel's name.
    pub channel: String,
    /// Correct the first failure first.
    pub checks: Vec<TrialCheck>,
}

/// The result of one check.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TrialCheck {
    /// Its name, such as `credentials`.
    pub check: String,
    /// `passed`, `failed` or `not tried`.
    pub verdict: String,
    /// The finding, or what to correct.
    pub text: String,
    /// The exchanges with the provider, without their values.
    pub details: Vec<String>,
}

/// An account with stored keys, and whose bill has its payments.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BillSigner {
    /// A channel that uses the keys.
    pub channel: u16,
    /// The `mchid` or `app_id`.
    pub account: String,
    /// The account of the bill.
    pub holder: String,
    /// Whether it is an Alipay service provider, which has sellers instead of bills.
    pub is_provider: bool,
    /// Why no channel can use its keys. Its holder is then unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
}

/// `POST /v1/bills/fetch`, for `payswitch reconcile` on the site's host.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FetchRequest {
    /// The channel.
    pub channel: u16,
    /// The account, with its seller.
    pub account: String,
    /// An Alipay seller's token.
    #[serde(default)]
    pub app_auth_token: String,
    /// The provider's day.
    pub day: String,
    /// The file for the bill, which the caller has created in the site's `data_dir`.
    pub bill_file: String,
    /// The same for the outcome.
    pub outcome_file: String,
}
