//! Adds and removes the receivers of an account's shares.

use super::sellers::TOKEN;
use super::{Alipay, request, response, sharing};
use crate::wechatpay::receivers::ReceiverChange;
use crate::{Adapter, HostTime, HttpMessage, HttpRequest, Unsent};
use data_encoding::HEXUPPER;
use serde_json::json;

fn alipay(adapter: &dyn Adapter) -> Result<&Alipay, Unsent> {
    adapter.downcast::<Alipay>().ok_or(Unsent::NoKeys)
}

fn method(change: &ReceiverChange) -> &'static str {
    match change.details {
        Some(_) => "alipay.trade.royalty.relation.bind",
        None => "alipay.trade.royalty.relation.unbind",
    }
}

pub(crate) fn has_keys(adapter: &dyn Adapter, account: &str) -> bool {
    alipay(adapter).is_ok_and(|it| it.account(account).is_ok())
}

pub(crate) fn request(
    adapter: &dyn Adapter,
    account: &str,
    token: &str,
    change: &ReceiverChange,
    now: HostTime,
    nonce: &[u8; 16],
) -> Result<HttpRequest, Unsent> {
    let keys = alipay(adapter)?.acting_account(account, token)?;
    let id =
        sharing::user_id(&change.receiver).ok_or(Unsent::Unsupported("not an Alipay user ID"))?;
    let mut receiver = json!({ "type": "userId", "account": id });
    if let Some(details) = change.details.as_ref().filter(|it| !it.name.is_empty()) {
        receiver["name"] = details.name.as_str().into();
    }
    let content = json!({ "out_request_no": HEXUPPER.encode(nonce), "receiver_list": [receiver] });
    request::signed(keys, method(change), &content, &[(TOKEN, token)], now).map(request::post)
}

pub(crate) fn confirm(
    adapter: &dyn Adapter,
    account: &str,
    change: &ReceiverChange,
    response: &HttpMessage<'_>,
) -> Result<(), String> {
    let keys = alipay(adapter).and_then(|it| it.account(account)).map_err(|why| why.to_string())?;
    response::confirm_receiver(keys, method(change), response)
}
