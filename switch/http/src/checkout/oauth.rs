//! WeChat's web authorisation (网页授权) with the silent scope `snsapi_base`.
//!
//! An openid is valid in one application. That is the merchant's own service account if the sites
//! have its AppSecret, and otherwise the checkout's.

use super::Checkout;
use super::cookies::{Payer, SignIn};
use super::limits::HEAVY_COST;
use super::public::Browser;
use super::rejection::Rejection;
use super::seal::random;
use super::visit::{DEADLINE, Visit};
use crate::config::Proxy;
use crate::config::checkout::CheckoutSection;
use crate::throttle::network;
use crate::tls::provider_client;
use crate::{HttpError, egress, hex};
use axum::http::Uri;
use axum::response::{IntoResponse, Redirect, Response};
use protocol::code::Code;
use protocol::id::ShortText;
use protocol::message::{Detail, OAuthCode, Openid, PageApp, PageApps};
use std::sync::{Arc, PoisonError};
use switch_base::secret::read_private;
use switch_channel::percent;
use switch_channel::wechatpay::oauth::{ServiceAccount, openid, secret_verdict};

const AUTHORIZE: &str = "https://open.weixin.qq.com/connect/oauth2/authorize";

/// The checkout's own service account.
pub(super) struct OAuth {
    account: ServiceAccount,
    host: String,
    port: u16,
    proxy: Option<Proxy>,
    tls: Arc<rustls::ClientConfig>,
}

/// The payer's openid, `None` if the code names no payer, or the cause of a failure.
type ExchangeResult = Result<Option<String>, String>;

impl OAuth {
    pub(super) fn load(config: &CheckoutSection) -> Result<Option<Self>, HttpError> {
        let (Some(appid), Some(path), Some((host, port))) =
            (&config.wechat_appid, &config.wechat_secret, config.wechat_server())
        else {
            return Ok(None);
        };
        let (secret, proxy) = (read_private(path)?, config.wechat_proxy.clone());
        if secret.expose().trim_ascii().is_empty() {
            return Err(switch_base::secret::SecretError::Empty { path: path.clone() }.into());
        }
        let account = ServiceAccount::new(appid, secret.expose(), &config.wechat_api);
        let tls = provider_client(config.wechat_ca.as_deref())?;
        Ok(Some(Self { account, host, port, proxy, tls }))
    }

    async fn exchange(&self, code: &str, checkout: &Checkout) -> ExchangeResult {
        let (server, path) = ((&*self.host, self.port), self.account.exchange_path(code));
        let body = egress::get(server, self.proxy.as_ref(), &self.tls, path).await?;
        if let Some(verdict) = secret_verdict(&body) {
            *checkout.rejected_secret.lock().unwrap_or_else(PoisonError::into_inner) =
                verdict.is_err().then(|| self.account.digest());
        }
        openid(&body)
    }
}

impl Checkout {
    /// Whether WeChat has rejected the AppSecret in use, and has not accepted it since.
    pub(crate) fn is_secret_rejected(&self) -> bool {
        let rejected = *self.rejected_secret.lock().unwrap_or_else(PoisonError::into_inner);
        self.keys().oauth.as_ref().is_some_and(|it| rejected == Some(it.account.digest()))
    }
}

/// Chooses among a merchant's applications. `own` is the checkout's appid.
fn choose(apps: Option<&PageApps>, own: Option<&str>) -> Option<PageApp> {
    let Some(PageApps(apps)) = apps else {
        // The shard's leader is still reading the keys.
        let appid = ShortText::new(own?.as_bytes())?;
        return Some(PageApp { appid, account: ShortText::EMPTY, is_up: true });
    };
    let usable = apps.iter().filter(|it| !it.account.is_empty() || Some(it.appid.as_str()) == own);
    usable.min_by_key(|it| !it.is_up).copied()
}

impl Visit {
    /// Returns the application that identifies payers, or `None` if they cannot pay in WeChat.
    pub(super) fn page_app(&self) -> Option<PageApp> {
        let keys = self.checkout().keys();
        choose(self.profile.page_apps.as_ref(), keys.oauth.as_ref().map(|it| &*it.account.appid))
    }

    async fn exchange(&self, app: PageApp, code: &str) -> Result<ExchangeResult, Rejection> {
        let PageApp { account, appid, .. } = app;
        if account.is_empty() {
            let keys = self.checkout().keys();
            let own = keys.oauth.as_ref().ok_or(Rejection::SignIn)?;
            return Ok(own.exchange(code, self.checkout()).await);
        }
        let client = self.browser.public.server.client.acquire().await?;
        let request = OAuthCode { account, appid, code };
        let response = client.exchange_code(&self.link.mch_id, &request, DEADLINE).await?;
        Ok(match (response.reply.code, Detail::of(response.parts())) {
            (Code::Ok, None) => Ok(Openid::of(response.parts()).map(|it| it.0)),
            (Code::Ok, Some(Detail(why))) => Err(format!("account {account}: {why}")),
            (Code::RateLimited | Code::Overloaded, _) => return Err(Rejection::Busy),
            (code, _) => Err(format!("the site responded with {}", code.name())),
        })
    }
}

/// Starts a sign-in.
pub(super) fn begin(visit: &Visit) -> Result<Response, Rejection> {
    authorise(visit, hex::encode(&random::<16>()?), false)
}

/// Redirects the browser to WeChat, which requires this order of parameters.
fn authorise(visit: &Visit, state: String, is_retry: bool) -> Result<Response, Rejection> {
    let (checkout, appid) = (visit.checkout(), visit.page_app().ok_or(Rejection::SignIn)?.appid);
    let back = percent::encode(&format!("{}/oauth", checkout.url()));
    let url = format!(
        "{AUTHORIZE}?appid={appid}&redirect_uri={back}&response_type=code&scope=snsapi_base\
         &state={state}#wechat_redirect"
    );
    let mut response = Redirect::to(&url).into_response();
    let cookie = SignIn { state, path: visit.path.clone(), is_retry };
    checkout.set_cookie(&mut response, "/oauth", &cookie)?;
    Ok(response)
}

/// Handles the redirect back from WeChat, and sends the browser on to its payment link.
pub(super) async fn finish(browser: Browser, uri: &Uri) -> Result<Response, Rejection> {
    let SignIn { state, path, is_retry } = browser.cookie().ok_or(Rejection::SignIn)?;
    let visit = Visit::open(browser, path).await?;
    let mut response = Redirect::to(&visit.link.page_url(&visit.path)).into_response();
    // An OAuth code works only once, but the back button sends it again.
    if visit.payer().is_some() {
        return Ok(response);
    }
    let (Some(code), true) =
        (parameter(uri, "code="), parameter(uri, "state=") == Some(state.as_str()))
    else {
        return Err(Rejection::SignIn);
    };
    visit.limits().lookups_per_address.take(network(visit.browser.address))?;
    visit.admit(HEAVY_COST)?;
    let app = visit.page_app().ok_or(Rejection::SignIn)?;
    let openid = visit.exchange(app, code).await?.map_err(|error| {
        // Warnings are rate-limited by cause, so the appid keeps one merchant from hiding
        // another's.
        visit.browser.public.warn(&format!("WeChat's OAuth failed for {}", app.appid), &error);
        Rejection::SignIn
    })?;
    let Some(openid) = openid else {
        // WeChat may request this URL twice and discard the first response, which used the code.
        return if is_retry { Err(Rejection::SignIn) } else { authorise(&visit, state, true) };
    };
    let payer = Payer { appid: app.appid.to_string(), openid };
    visit.limits().signed_in(&payer.openid, visit.browser.address);
    visit.checkout().set_cookie(&mut response, "/", &payer)?;
    Ok(response)
}

fn parameter<'a>(uri: &'a Uri, prefix: &str) -> Option<&'a str> {
    let value = uri.query()?.split('&').find_map(|pair| pair.strip_prefix(prefix));
    value.filter(|it| OAuthCode::is_word(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_healthy_application_whose_secret_is_known_is_chosen() {
        let short = |text: &str| ShortText::new(text.as_bytes()).unwrap();
        let app =
            |appid, account, is_up| PageApp { appid: short(appid), account: short(account), is_up };
        let (mini, ours) = (app("wxmini", "", true), app("wxours", "", true));
        let (theirs, down) = (app("wxtheirs", "19", true), app("wxtheirs", "19", false));
        for (apps, own, expected) in [
            (None, Some("wxours"), Some(ours)),
            (None, None, None),
            (Some(vec![mini]), Some("wxours"), None),
            (Some(vec![mini, ours]), Some("wxours"), Some(ours)),
            (Some(vec![theirs, ours]), Some("wxours"), Some(theirs)),
            (Some(vec![down, ours]), Some("wxours"), Some(ours)),
            (Some(vec![down, ours]), None, Some(down)),
        ] {
            assert_eq!(choose(apps.map(PageApps).as_ref(), own), expected);
        }
    }
}
