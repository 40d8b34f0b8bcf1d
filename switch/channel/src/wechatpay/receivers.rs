//! Adds and removes an account's profit-sharing receivers.

use super::request::{self, Flow, Unsigned};
use super::{Account, Merchant, WechatPay, platform, rejection};
use crate::{Adapter, HostTime, HttpMessage, HttpRequest};
use data_encoding::BASE64;
use serde_json::{Value, json};

/// WeChat Pay's values of `relation_type`, except `CUSTOM`.
pub const RELATIONS: [&str; 10] = [
    "BRAND",
    "DISTRIBUTOR",
    "HEADQUARTER",
    "PARTNER",
    "SERVICE_PROVIDER",
    "STAFF",
    "STORE",
    "STORE_OWNER",
    "SUPPLIER",
    "USER",
];

/// RSA-OAEP with SHA-1, under an X.509 public key. It needs randomness, so the link supplies it.
pub type Encrypt = fn(key: &[u8], text: &[u8]) -> Option<Vec<u8>>;

/// A change to an account's receivers.
#[derive(Clone, PartialEq, Eq)]
pub struct ReceiverChange {
    /// The receiver, as `TYPE:ACCOUNT`.
    pub receiver: String,
    /// The details of a receiver to add, or `None` to remove it.
    pub details: Option<ReceiverDetails>,
}

/// What a wallet needs to add a receiver.
#[derive(Clone, PartialEq, Eq)]
pub struct ReceiverDetails {
    /// One of [`RELATIONS`]. Alipay needs none.
    pub relation: String,
    /// The legal name, which the wallet compares with the receiver's. A person's may be empty.
    pub name: String,
}

/// Returns the keys of an account, and the appids that its shares use.
pub(crate) fn caller<'a>(
    adapter: &'a dyn Adapter,
    account: &'a str,
) -> Result<(&'a Account, Merchant<'a>), String> {
    let wechat = adapter.downcast::<WechatPay>().ok_or("not a WeChat Pay channel")?;
    let (keys, merchant) = wechat.account(account).map_err(|why| why.to_string())?;
    if keys.is_global {
        return Err("a global account has no profit sharing".into());
    }
    let usual = keys.apps.choose(&wechat.shop.appid, merchant, Flow::Codepay, None);
    Ok((keys, usual.unwrap_or(Merchant { appid: keys.apps.first_listed(), ..merchant })))
}

impl ReceiverChange {
    pub(crate) fn request(
        &self,
        adapter: &dyn Adapter,
        account: &str,
        now: HostTime,
        nonce: &[u8; 16],
        encrypt: Encrypt,
    ) -> Result<HttpRequest, String> {
        let (keys, merchant) = caller(adapter, account)?;
        let merchant = keys.apps.for_receiver(merchant, &self.receiver).ok_or(
            "PERSONAL_SUB_OPENID needs a sub-merchant with its own appid: list one in the keys \
             file, or use PERSONAL_OPENID",
        )?;
        let (kind, id) = self.receiver.split_once(':').ok_or("expected TYPE:ACCOUNT")?;
        let mut body = json!({ "appid": merchant.appid, "type": kind, "account": id });
        for (field, value) in [("sub_mchid", merchant.sub_mchid), ("sub_appid", merchant.sub_appid)]
        {
            if let Some(value) = value {
                body[field] = value.into();
            }
        }
        if let Some(ReceiverDetails { relation, name }) = &self.details {
            body["relation_type"] = relation.as_str().into();
            if !name.is_empty() {
                body["name"] = encrypt_name(keys, name, encrypt)?.into();
            }
        }
        let action = if self.details.is_some() { "add" } else { "delete" };
        let unsigned = Unsigned::post(format!("/v3/profitsharing/receivers/{action}"), &body);
        Ok(request::signed(keys, unsigned, now, nonce))
    }

    pub(crate) fn confirm(
        &self,
        adapter: &dyn Adapter,
        account: &str,
        response: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<(), String> {
        let (keys, _) = caller(adapter, account)?;
        platform::verify(&keys.platform, response, now)
            .map_err(|why| rejection(&format!("the outcome is unknown: {why}"), response))?;
        let body: Value = serde_json::from_slice(response.body).unwrap_or_default();
        let named = body["type"].as_str().zip(body["account"].as_str());
        match response.status == 200 && named == self.receiver.split_once(':') {
            true => Ok(()),
            false => Err(rejection("WeChat Pay did not confirm the change", response)),
        }
    }
}

/// Encrypts a name with the key that the request specifies in `Wechatpay-Serial`.
fn encrypt_name(keys: &Account, name: &str, encrypt: Encrypt) -> Result<String, &'static str> {
    let key = keys.platform.first().ok_or("WeChat Pay's certificates have not been fetched yet")?;
    let key = key.key.rsa_der().filter(|_| !keys.is_sm2()).ok_or(
        "an account with an SM2 key cannot send a receiver's name: omit a person's, or add the \
         receiver in WeChat Pay's merchant console",
    )?;
    Ok(BASE64.encode(&encrypt(&key, name.as_bytes()).ok_or("the name is too long to encrypt")?))
}
