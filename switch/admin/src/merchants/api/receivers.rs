//! The receivers of shares.

use serde::{Deserialize, Serialize};

/// `POST /v1/merchant/receiver/add`.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddReceiverRequest {
    /// The merchant whose WeChat Pay account pays the shares.
    pub mch: String,
    /// `TYPE:ACCOUNT`, as in a share.
    pub receiver: String,
    /// WeChat Pay's `relation_type`, such as `STORE`.
    pub relation: String,
    /// The receiver's legal name; required for `MERCHANT_ID`. It is not stored.
    pub name: Option<String>,
}

/// `POST /v1/merchant/receiver/remove`.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RemoveReceiverRequest {
    /// The merchant whose WeChat Pay account pays the shares.
    pub mch: String,
    /// `TYPE:ACCOUNT`, as in a share.
    pub receiver: String,
}
