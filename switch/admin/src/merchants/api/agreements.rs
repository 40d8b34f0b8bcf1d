//! Payers' agreements to recurring charges.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A merchant's request about an agreement. Without `cancel`, `reminder` or `offer`, it is a query.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AgreementCommand {
    /// The payment that was to sign it.
    pub out_trade_no: Option<String>,
    /// Its ID, if it is signed without a payment.
    pub signing_id: Option<String>,
    /// The account at which such an agreement was offered; by default the current one.
    pub account: Option<String>,
    /// Its scene at Alipay, or its plan at WeChat Pay. An offer's tags name it instead.
    #[serde(default)]
    pub sign_scene: String,
    /// Whether to end it.
    #[serde(default)]
    pub cancel: bool,
    /// The amount of an advance notice, in fen.
    pub reminder: Option<i64>,
    /// The terms of an offer to sign it.
    pub offer: Option<OfferTerms>,
}

/// The body of the payment API's `PUT /v1/agreements/{mch_id}/{signing_id}`.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct OfferTerms {
    /// Whether the payer signs from a mini program, instead of on a page.
    pub miniprogram: bool,
    /// One wallet's tags `to.*.sign_*`.
    pub tags: BTreeMap<String, String>,
    /// WeChat Pay's `appid`.
    pub appid: Option<String>,
    /// WeChat Pay's `outerid`.
    pub outerid: Option<String>,
}

/// Names an agreement for staff, by `out_trade_no` or by `signing_id`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct StaffAgreementRequest {
    /// Merchant.
    pub mch: String,
    /// The agreement's scene at Alipay, or its plan at WeChat Pay.
    pub sign_scene: String,
    /// The payment that was to sign it.
    pub out_trade_no: Option<String>,
    /// Its ID, if it is signed without a payment.
    pub signing_id: Option<String>,
    /// The account at which such an agreement was offered; by default the current one.
    pub account: Option<String>,
}

/// An agreement as staff see it, without the number that can be charged.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AgreementView {
    /// `ACTIVE`, `INACTIVE`, `ENDED` or `ABSENT`.
    pub state: String,
    /// `alipay` or `wechatpay`.
    pub wallet: String,
    /// The account that was queried, unless a payment has determined it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// Alipay: the next charge's date in Beijing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_date: Option<String>,
}
