//! Service-provider mode: the account `APP_ID/SELLER_ID` uses the platform's keys with the seller's
//! `app_auth_token`.
//!
//! Only the token tells Alipay which seller is meant. Another seller's token would divert charges,
//! and its queries would miss paid trades. So a token is verified before it is stored.

use super::account::Account;
use super::envelope::Envelope;
use super::{Alipay, bill, is_app_id, request, response};
use crate::message::short_text;
use crate::{Adapter, HostTime, HttpMessage, HttpRequest, Unsent};
use serde_json::{Value, json};

pub(super) const TOKEN: &str = "app_auth_token";
const EXCHANGE: &str = "alipay.open.auth.token.app";
pub(super) const TOKEN_QUERY: &str = "alipay.open.auth.token.app.query";

/// Returns the seller in an account of the form `APP_ID/SELLER_ID`.
pub fn seller_of(account: &str) -> Option<&str> {
    let (app_id, seller) = account.split_once('/')?;
    (is_app_id(app_id) && bill::seller_id(seller) == Some(seller)).then_some(seller)
}

pub(super) fn app_of(account: &str) -> &str {
    account.split_once('/').map_or(account, |(app_id, _)| app_id)
}

/// A trade is identified by its seller and order ID, whichever application a callback names.
pub(super) fn is_same_account(named: &str, account: &str) -> bool {
    match seller_of(account) {
        Some(seller) => seller_of(named) == Some(seller),
        None => app_of(named) == account,
    }
}

/// Whether an account uses the keys of a service provider in this adapter.
pub fn is_service_provider(adapter: &dyn Adapter, account: &str) -> bool {
    platform_keys(adapter, account).is_ok()
}

fn platform_keys<'a>(adapter: &'a dyn Adapter, account: &str) -> Result<&'a Account, String> {
    let keys = adapter.downcast::<Alipay>().and_then(|alipay| alipay.account(account).ok());
    keys.filter(|it| it.is_service_provider).ok_or_else(|| {
        format!("no keys file has app_id {} with service_provider = true", app_of(account))
    })
}

/// Builds the query for the seller to whom a token belongs.
///
/// # Errors
/// The adapter has no service provider for the account.
pub fn verification(
    adapter: &dyn Adapter,
    account: &str,
    token: &str,
    now: HostTime,
) -> Result<HttpRequest, String> {
    token_query(platform_keys(adapter, account)?, token, now).map_err(|why| why.to_string())
}

/// Checks that the response to [`verification`] names the account's seller.
///
/// # Errors
/// Returns why the token must not be used, without quoting it.
pub fn confirm(
    adapter: &dyn Adapter,
    account: &str,
    response: &HttpMessage<'_>,
) -> Result<(), String> {
    let seller = response::authorising_seller(platform_keys(adapter, account)?, response)?;
    match seller_of(account) == Some(&*seller) {
        true => Ok(()),
        false => Err(format!("it belongs to another seller, {seller:?}")),
    }
}

/// Builds the request that exchanges a single-use `app_auth_code` for a token.
pub(crate) fn exchange(
    adapter: &dyn Adapter,
    account: &str,
    code: &str,
    now: HostTime,
) -> Result<HttpRequest, String> {
    let content = json!({ "grant_type": "authorization_code", "code": code });
    let form = request::signed(platform_keys(adapter, account)?, EXCHANGE, &content, &[], now);
    form.map(request::post).map_err(|why| why.to_string())
}

/// Returns the token in the response to [`exchange`]. The token is untrusted until [`confirm`]
/// accepts it. This response's signature is not checked: after Alipay changes its certificate the
/// check would fail, and the single-use code would already be spent.
pub(crate) fn exchanged_token(response: &HttpMessage<'_>) -> Result<String, String> {
    let envelope = Envelope::parse(response.body).filter(|it| it.is_for(EXCHANGE));
    let text = crate::bill::decode(envelope.ok_or("Alipay's response is unreadable")?.content);
    let content: Value = serde_json::from_str(&text).unwrap_or_default();
    let grant = match content["tokens"].as_array().map(Vec::as_slice) {
        None | Some([]) => &content,
        Some([only]) => only,
        Some(_) => return Err("the seller must authorise a single application".to_owned()),
    };
    // Report only the code, because the message may quote the request.
    let code = short_text(content["sub_code"].as_str().unwrap_or_default());
    grant[TOKEN].as_str().map(str::to_owned).ok_or_else(|| format!("Alipay rejects it: {code}"))
}

pub(super) fn token_query(
    account: &Account,
    token: &str,
    now: HostTime,
) -> Result<HttpRequest, Unsent> {
    request::signed(account, TOKEN_QUERY, &json!({ TOKEN: token }), &[], now).map(request::post)
}

impl Alipay {
    /// Returns the keys for a request. Without a seller's token, Alipay would act for the platform.
    pub(super) fn acting_account(&self, account: &str, token: &str) -> Result<&Account, Unsent> {
        let keys = self.account(account)?;
        match (account.contains('/'), token.is_empty()) {
            (true, true) => Err(Unsent::Unsupported("the seller has no app_auth_token")),
            (false, false) => Err(Unsent::Unsupported("only a seller has an app_auth_token")),
            (false, _) if keys.is_service_provider => {
                Err(Unsent::Unsupported("a service provider's accounts are APP_ID/SELLER_ID"))
            }
            _ => Ok(keys),
        }
    }
}
