//! Offers with which a payer signs an agreement without paying. They are signed locally, and the
//! wallet knows nothing of one until the payer opens it.

use crate::agreement::Failure;
use crate::{Adapter, HostTime, alipay, wechatpay};
use protocol::id::ChannelNo;
use protocol::message::OfferKind;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use switch_contract::{Operation, OperationId, Phase};

/// How long an offer lasts. WeChat Pay accepts a timestamp for about this long.
pub(crate) const LIFE_S: u64 = 300;

/// Where the payer signs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// On the wallet's page.
    Page,
    /// From the merchant's mini program.
    MiniProgram,
}

/// What the payer is asked to sign.
#[derive(Clone)]
pub struct Terms {
    /// Where the payer signs.
    pub form: Form,
    /// One wallet's tags `to.*.sign_*`.
    pub tags: BTreeMap<String, String>,
    /// WeChat Pay: the application in which the payer signs, unless it is the usual one.
    pub appid: Option<String>,
    /// WeChat Pay: tells apart one payer's contracts under one plan.
    pub outerid: Option<String>,
}

impl Terms {
    /// Validates the terms. Returns their scene at Alipay, or their plan at WeChat Pay.
    ///
    /// # Errors
    /// `FIELD: REASON`.
    pub fn check(&self) -> Result<&str, String> {
        let options = [("appid", &self.appid), ("outerid", &self.outerid)];
        let options = options.into_iter().filter_map(|(field, it)| Some((field, it.as_ref()?)));
        let mut texts = self.tags.values().map(|it| ("tags", it)).chain(options);
        // Signed texts are not escaped, and WeChat Pay signs callbacks with the same key. With
        // these characters, an offer's signature could also fit a forged callback.
        if let Some((field, _)) = texts.find(|(_, text)| text.contains(['&', '='])) {
            return Err(format!("{field}: & and = are not allowed"));
        }
        let has_only = |names: &[&str]| self.tags.keys().all(|it| names.contains(&it.as_str()));
        match (has_only(&wechatpay::signing::TAGS), has_only(&alipay::signing::TAGS)) {
            (true, false) => wechatpay::signing::check(self),
            (false, true) => alipay::signing::check(self),
            _ => Err("tags: expected the tags `to.*.sign_*` of one wallet, and no others".into()),
        }
    }

    pub(crate) fn tag(&self, name: &str) -> Option<&str> {
        self.tags.get(name).map(String::as_str)
    }
}

/// A request for an offer. It may hold a seller's token, so it cannot be printed.
#[derive(Clone)]
pub struct Signing {
    /// The kind of provider.
    pub kind: &'static str,
    /// The [checked](Terms::check) terms.
    pub terms: Terms,
    /// The ID by which the wallet finds the agreement.
    pub code: ChannelNo,
    /// A seller's `app_auth_token` at Alipay, or empty.
    pub token: String,
}

impl Signing {
    /// Only the channel of the later charges serves it, because the offer must match its settings.
    pub(crate) fn is_served_by(&self, adapter: &dyn Adapter, account: &str) -> bool {
        let has_keys = match self.kind == alipay::PROVIDER.kind {
            true => alipay::receivers::has_keys(adapter, account),
            false => wechatpay::agreement::Inquiry::is_served_by(adapter, account),
        };
        has_keys && adapter.product().is_recurring()
    }

    /// Signs the offer. Returns it, or the fault in the terms, as a text for [`Self::read`].
    pub fn sign(&self, adapter: &dyn Adapter, account: &str, now: HostTime) -> String {
        let data = match self.kind == alipay::PROVIDER.kind {
            true => alipay::signing::offer(adapter, account, self, now),
            false => wechatpay::signing::offer(adapter, account, self, now),
        };
        let kind = match self.terms.form {
            Form::Page => OfferKind::Link,
            Form::MiniProgram => OfferKind::Wallet,
        };
        let until = (now.seconds() + LIFE_S) * 1000;
        let offer = |data: String| {
            json!({
                "kind": kind.wire(), "kind_name": kind.name(), "data": data, "until": until,
                "wallet": self.kind,
            })
        };
        json!(data.map(offer)).to_string()
    }

    /// Reads the result of [`Self::sign`]. The offer has the same fields as a payment's.
    ///
    /// # Errors
    /// The terms do not suit the account.
    pub fn read(content: &str) -> Result<Value, Failure> {
        serde_json::from_str::<Result<Value, String>>(content)
            .map_err(|_| Failure::Unavailable("the offer is unreadable".to_owned()))?
            .map_err(Failure::Invalid)
    }
}

/// Returns the URL for the signing's callback, which the site verifies and drops. Its path must
/// name a charge, so it names an arbitrary one. Returns "" if the site takes no callbacks.
pub(crate) fn notify_url(callbacks: &str) -> String {
    if callbacks.is_empty() {
        return String::new();
    }
    let (operation, phase) = (Operation::Charge, Phase::Open);
    let charge = OperationId { shard: 0, sequence: 0, operation, ordinal: 1, phase };
    format!("{callbacks}/{}", crate::encode_operation(charge))
}
