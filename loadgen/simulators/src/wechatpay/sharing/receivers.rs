//! The receivers of shares, which each merchant registers for itself. The fields are those of the
//! official Go SDK.

use crate::wechatpay::call::Party;
use crate::wechatpay::provider::{CallResult, WechatPay};
use crate::wechatpay::rejection::{INVALID_REQUEST, PARAM_ERROR, Rejected};
use serde::Deserialize;
use serde_json::json;
use std::collections::HashMap;

const RELATIONS: &str = "SERVICE_PROVIDER STORE STAFF STORE_OWNER PARTNER HEADQUARTER BRAND \
    DISTRIBUTOR USER SUPPLIER";

/// A request to add or delete a receiver.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Change {
    pub(crate) appid: String,
    pub(crate) sub_appid: Option<String>,
    pub(crate) sub_mchid: Option<String>,
    #[serde(rename = "type")]
    kind: String,
    account: String,
    name: Option<String>,
    relation_type: Option<String>,
    custom_relation: Option<String>,
    /// `Wechatpay-Serial`: the key that has encrypted the name.
    #[serde(skip)]
    pub(crate) serial: String,
}

impl Change {
    pub(crate) fn validate(&self, adds: bool) -> Result<(), Rejected> {
        let is_receiver = match &*self.kind {
            "MERCHANT_ID" => !adds || self.name.is_some(),
            "PERSONAL_SUB_OPENID" => self.sub_appid.is_some(),
            kind => kind == "PERSONAL_OPENID",
        };
        if !is_receiver || self.appid.is_empty() || !(1..=64).contains(&self.account.len()) {
            let issue = "appid, type and account, with the name or sub_appid that the type needs";
            return Err(Rejected::because(PARAM_ERROR, issue));
        }
        match (adds, self.relation_type.as_deref(), &self.custom_relation) {
            (false, None, None) if self.name.is_none() => Ok(()),
            (true, Some("CUSTOM"), Some(text)) if (1..=10).contains(&text.chars().count()) => {
                Ok(())
            }
            (true, Some(relation), None) if RELATIONS.split(' ').any(|it| it == relation) => Ok(()),
            _ => Err(Rejected::because(PARAM_ERROR, "relation_type, custom_relation or name")),
        }
    }
}

/// The registered receivers, each written as `TYPE:ACCOUNT`.
pub(crate) struct Receivers {
    /// Registered for every merchant at the start.
    initial: Vec<String>,
    /// The legal names of those that can be added.
    names: HashMap<String, String>,
    /// Whether a receiver was last added or deleted, by paying merchant and receiver.
    changed: HashMap<(String, String), bool>,
}

impl Receivers {
    pub(crate) fn new(initial: Vec<String>, names: HashMap<String, String>) -> Self {
        Self { initial, names, changed: HashMap::new() }
    }

    pub(crate) fn contains(&self, party: &Party, receiver: &str) -> bool {
        let changed = self.changed.get(&key(party, receiver)).copied();
        changed.unwrap_or_else(|| self.initial.iter().any(|it| it == receiver))
    }
}

fn key(party: &Party, receiver: &str) -> (String, String) {
    (party.sub_mchid.as_ref().unwrap_or(&party.mchid).clone(), receiver.to_owned())
}

impl WechatPay {
    pub(crate) fn change_receiver(
        &mut self,
        change: &Change,
        party: &Party,
    ) -> Result<CallResult, Rejected> {
        let receiver = format!("{}:{}", change.kind, change.account);
        let mut body = json!({ "type": change.kind, "account": change.account });
        if let Some(relation) = &change.relation_type {
            self.check_name(change, &receiver)?;
            body["relation_type"] = json!(relation);
        } else if !self.receivers.contains(party, &receiver) {
            return Err(Rejected::because(INVALID_REQUEST, "the receiver is not registered"));
        }
        if let Some(sub_mchid) = &party.sub_mchid {
            body["sub_mchid"] = json!(sub_mchid);
        }
        self.receivers.changed.insert(key(party, &receiver), change.relation_type.is_some());
        Ok(CallResult { new: true, ..CallResult::ok(&body) })
    }

    fn check_name(&self, change: &Change, receiver: &str) -> Result<(), Rejected> {
        let wrong = |issue| Err(Rejected::because(PARAM_ERROR, issue));
        let Some(legal) = self.receivers.names.get(receiver) else {
            return wrong("the receiver does not exist");
        };
        let Some(encrypted) = &change.name else { return Ok(()) };
        let key = self.keys.platform.iter().find(|key| key.serial == change.serial);
        match key.and_then(|key| key.signer.decrypt(encrypted)) {
            Some(name) if name == legal.as_bytes() => Ok(()),
            Some(_) => wrong("the name is not the receiver's"),
            None => wrong("the name is not encrypted with the key in Wechatpay-Serial"),
        }
    }
}
