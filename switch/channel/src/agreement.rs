//! A payer's agreement to recurring charges, and the requests that query or end it at any wallet.
//!
//! An agreement's ID is enough to charge the payer, so nothing that holds one can be printed.

use crate::{Adapter, HostTime, HttpMessage, HttpRequest, Unsent, alipay, wechatpay};
use serde::Serialize;

/// Describes what [`provider_of`] accepts.
pub const SCENE_RULE: &str =
    "expected Alipay's scene, such as INDUSTRY|DIGITAL_MEDIA, or WeChat Pay's plan ID";

/// Returns the kind of provider whose scenes or plans have this form.
pub fn provider_of(scene: &str) -> Option<&'static str> {
    let alipay = alipay::terms::is_scene(scene).then_some(alipay::PROVIDER.kind);
    alipay.or(wechatpay::recurring::is_plan(scene.as_bytes()).then_some(wechatpay::PROVIDER.kind))
}

/// The state of an agreement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum State {
    /// Not found: not signed yet, ended, or of another scene.
    #[default]
    Absent,
    /// Ended for good.
    Ended,
    /// Incomplete or suspended.
    Inactive,
    /// In force.
    Active,
}

/// An agreement, as its provider reports it.
#[derive(Default, Serialize)]
pub struct Agreement {
    pub(crate) state: State,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) wallet: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) agreement_no: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next_date: Option<String>,
    /// The account at which an agreement without a payment was queried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// The ID by which the wallet knows such an agreement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The [offer](crate::signing) with which the payer can sign it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offer: Option<serde_json::Value>,
}

impl Agreement {
    pub(crate) fn in_state(state: State) -> Self {
        Self { state, ..Self::default() }
    }

    /// Whether the payer can still sign it.
    pub fn may_be_signed(&self) -> bool {
        matches!(self.state, State::Absent | State::Inactive)
    }

    /// Removes the number with which it can be charged.
    pub fn hide_number(&mut self) {
        self.agreement_no = None;
    }

    /// Combines the attempts' results, given oldest first. The payer may still sign with the newest
    /// attempt, so an earlier one counts only while it has an agreement.
    pub fn of_attempts(mut all: Vec<Self>) -> Option<Self> {
        let newest = all.pop();
        all.into_iter().filter(|it| it.state > State::Ended).chain(newest).max_by_key(|it| it.state)
    }
}

/// Why an agreement's state is not known.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// A retry may succeed.
    Unavailable(String),
    /// The account or the request must change first.
    Rejected(String),
    /// The request has this fault, as `FIELD: REASON`.
    Invalid(String),
}

/// The requests about one attempt's agreement.
#[derive(Clone)]
pub enum Inquiry {
    /// The attempt was at Alipay.
    Alipay(alipay::agreement::Inquiry),
    /// The attempt was at WeChat Pay.
    WechatPay(wechatpay::agreement::Inquiry),
}

impl Inquiry {
    pub(crate) fn is_served_by(&self, adapter: &dyn Adapter, account: &str) -> bool {
        match self {
            Self::Alipay(it) => it.is_served_by(adapter, account),
            Self::WechatPay(_) => wechatpay::agreement::Inquiry::is_served_by(adapter, account),
        }
    }

    pub(crate) fn request(
        &self,
        adapter: &dyn Adapter,
        account: &str,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<HttpRequest, Unsent> {
        match self {
            Self::Alipay(it) => it.request(adapter, account, now),
            Self::WechatPay(it) => it.request(adapter, account, now, nonce),
        }
    }

    /// Verifies a response. Returns its content for [`Self::advance`], or "" if it has none.
    pub(crate) fn verify(
        &self,
        adapter: &dyn Adapter,
        account: &str,
        response: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<String, String> {
        match self {
            Self::Alipay(it) => it.verify(adapter, account, response),
            Self::WechatPay(it) => it.verify(adapter, account, response, now),
        }
    }

    /// Processes a verified response. Returns `None` if another request is needed.
    ///
    /// # Errors
    /// The response does not show the state. A cancellation may still have taken effect.
    pub fn advance(&mut self, content: &str) -> Result<Option<Agreement>, Failure> {
        let (provider, agreement) = match self {
            Self::Alipay(it) => (&alipay::PROVIDER, it.advance(content)?),
            Self::WechatPay(it) => (&wechatpay::PROVIDER, it.advance(content)?),
        };
        Ok(agreement.map(|it| Agreement { wallet: Some(provider.kind), ..it }))
    }
}
