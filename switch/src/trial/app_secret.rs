//! The check `AppSecret`: whether payers inside WeChat can sign in to pay the account.
//!
//! It exchanges an invented OAuth code. Fetching an access token would test the secret too, but
//! would end the token that the merchant's other systems use.

use super::https::Provider;
use super::transcript::Transcript;
use super::{TIMEOUT, Trial, text};
use crate::channel::wechatpay::oauth::{ServiceAccount, openid};
use crate::channel::wechatpay::{has_sm2_key, lacks_page_appid, shared_appid};
use crate::config::AccessUrl;
use crate::hex;
use crate::link::https::Client;
use crate::secret::read_private;

/// Tests the account's own AppSecret, or else the checkout's. Adds no check if neither is used.
pub(super) fn check(trial: &Trial<'_>, provider: &Provider, transcript: &mut Transcript<'_>) {
    if has_sm2_key(&*provider.adapter, trial.account) {
        let reason = "unavailable with an SM2 key, so links and codes do not offer it";
        return transcript.skip("paying inside WeChat", reason);
    }
    let result = match ServiceAccount::of(&*provider.adapter, trial.account) {
        Some(own) => Some(exchange(trial, &provider.client, own)),
        None => exchange_as_checkout(trial, provider),
    };
    if let Some(result) = result {
        transcript.report(
            "AppSecret",
            result,
            "WeChat rejects only the invented code, as expected",
        );
    }
}

fn exchange_as_checkout(trial: &Trial<'_>, provider: &Provider) -> Option<Result<(), String>> {
    let (adapter, checkout) = (&*provider.adapter, trial.config.checkout.as_ref()?);
    let (appid, file) = (checkout.wechat_appid.as_ref()?, checkout.wechat_secret.as_ref()?);
    shared_appid(adapter).filter(|_| !lacks_page_appid(adapter, trial.account, appid))?;
    let result = read_private(file).map_err(text).and_then(|secret| {
        let account = ServiceAccount::new(appid, secret.expose(), &checkout.wechat_api);
        let (ca, proxy) = (checkout.wechat_ca.as_deref(), checkout.wechat_proxy.clone());
        exchange(trial, &Client::with(ca, proxy, TIMEOUT)?.until(trial.deadline), &account)
    });
    Some(result.map_err(|why| format!("checkout.wechat_secret: {why}")))
}

fn exchange(trial: &Trial<'_>, client: &Client, account: &ServiceAccount) -> Result<(), String> {
    let api = AccessUrl::parse(&account.api).ok_or("the OAuth address is invalid")?;
    let body = client.get((&api.host, api.port), account.exchange_path(&hex::encode(&trial.seed)));
    let body = body.map_err(|why| format!("cannot reach {api}: {why}"))?;
    openid(&body).map(drop).map_err(|why| format!("{}: {why}", account.appid))
}
