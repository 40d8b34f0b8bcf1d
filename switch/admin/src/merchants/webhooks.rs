//! Sets, rotates, removes and shows a merchant's stored webhook.
//!
//! The setting's wrapped secret holds the keys and the URL, whose path may be a secret too. Its
//! public value is only the URL's origin.

use crate::api::{StaffRole, WebhookChanged, WebhookOfRequest, WebhookSetRequest, WebhookView};
use crate::auth::access::Caller;
use crate::clock;
use crate::config::webhooks::{SECRET_PREFIX, WebhookUrl};
use crate::engine::settings::{Change, Kind, Owner, Settings};
use crate::secret::Secret;
use crate::shared::request::{ApiError, ApiResult, Json, Query, json, mch_id, wait};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use data_encoding::BASE64;
use protocol::id::{MchId, ShortText};
use protocol::message::Endpoint;
use rustls::pki_types::ServerName;
use switch_base::egress::is_public;

/// How long the previous secret signs after a rotation.
const OVERLAP_MS: u64 = 24 * 3_600_000;

/// The setting of a merchant's first webhook, and its secret.
pub(super) fn first_setting(
    site: &Context,
    mch_id: &MchId,
    url: &str,
) -> Result<(Change, String), ApiError> {
    let (key, secret) = new_key()?;
    let endpoint = Endpoint { url, key, old_key: [0; 32], old_until_ms: 0 };
    Ok((setting(site, mch_id, &endpoint)?, secret))
}

pub(crate) async fn show(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> ApiResult {
    let id = mch_id(&query.required("mch")?)?;
    let stored =
        unwrapped(&site, &id, &settings::read_at_leader(&site, Owner::Merchant(id)).await?)?;
    let state = wait(site.control.webhook_state(id)).await?;
    let endpoint = endpoint_of(stored.as_ref());
    Ok(json(&WebhookView {
        url: endpoint.map(|it| visible_url(it.url, caller.rights.role)),
        old_secret_until_ms: endpoint.map(|it| it.old_until_ms).filter(|ms| *ms > now_ms()),
        waiting: state.waiting,
        next_retry_ms: state.next_retry_ms,
        attempts: state.attempts.iter().map(Into::into).collect(),
    }))
}

/// Only those who may change the URL see its path, with which others could post to the merchant.
fn visible_url(url: &str, role: Option<StaffRole>) -> String {
    match role {
        Some(StaffRole::Operator) => url.to_owned(),
        _ => url.parse::<WebhookUrl>().map(|url| url.origin()).unwrap_or_default(),
    }
}

/// Sets the webhook's URL. An existing webhook keeps its secrets.
pub(crate) async fn set(
    State(site): Site,
    Extension(operator): Operator,
    Json(WebhookSetRequest { mch, url }): Json<WebhookSetRequest>,
) -> ApiResult {
    let (id, parsed, mut webhook_secret) = (mch_id(&mch)?, parse_url(&url)?, None);
    update(&site, operator, id, |now| {
        let stored = unwrapped(&site, &id, now)?;
        webhook_secret = None;
        if let Some(old) = endpoint_of(stored.as_ref()) {
            return setting(&site, &id, &Endpoint { url: &url, ..old });
        }
        let (change, secret) = first_setting(&site, &id, &url)?;
        webhook_secret = Some(secret);
        Ok(change)
    })
    .await?;
    let mut done = format!("events of {id} go to {}", parsed.origin());
    if parsed.host().parse().is_ok_and(|address| !is_public(address)) {
        done += ", if http.webhook_networks allows that non-public address";
    }
    Ok(json(&WebhookChanged { done, webhook_secret }))
}

pub(crate) async fn rotate(
    State(site): Site,
    Extension(operator): Operator,
    Json(WebhookOfRequest { mch }): Json<WebhookOfRequest>,
) -> ApiResult {
    let (id, (key, secret)) = (mch_id(&mch)?, new_key()?);
    update(&site, operator, id, |now| {
        let stored = unwrapped(&site, &id, now)?;
        let old = endpoint_of(stored.as_ref()).ok_or_else(|| {
            ApiError::new(StatusCode::NOT_FOUND, "not_found", format!("{id} has no stored webhook"))
        })?;
        let old_until_ms = now_ms() + OVERLAP_MS;
        setting(&site, &id, &Endpoint { url: old.url, key, old_key: old.key, old_until_ms })
    })
    .await?;
    let done = format!("{id} has a new webhook secret; the previous one also signs for 24 hours");
    Ok(json(&WebhookChanged { done, webhook_secret: Some(secret) }))
}

pub(crate) async fn remove(
    State(site): Site,
    Extension(operator): Operator,
    Json(WebhookOfRequest { mch }): Json<WebhookOfRequest>,
) -> ApiResult {
    let id = mch_id(&mch)?;
    update(&site, operator, id, |_| Ok(Change::remove(Kind::Webhook, ""))).await?;
    Ok(json(&WebhookChanged {
        done: format!("{id} has no stored webhook now"),
        webhook_secret: None,
    }))
}

async fn update(
    site: &Context,
    operator: ShortText,
    id: MchId,
    mut change: impl FnMut(&Settings) -> Result<Change, ApiError>,
) -> Result<(), ApiError> {
    let (operators, owner) = ([operator, ShortText::EMPTY], Owner::Merchant(id));
    settings::update(site, operators, owner, |now| Ok(vec![change(now)?])).await
}

/// The errors do not quote the URL.
fn parse_url(text: &str) -> Result<WebhookUrl, ApiError> {
    if text.len() > Endpoint::URL_MAX || !text.is_ascii() {
        let most = Endpoint::URL_MAX;
        return Err(ApiError::bad_request(format!("url: at most {most} ASCII characters")));
    }
    let url = text.parse::<WebhookUrl>().map_err(ApiError::bad_request)?;
    let has_port = Some(url.authority()) != url.0.host();
    if ServerName::try_from(url.host()).is_err() || has_port && url.0.port_u16().unwrap_or(0) == 0 {
        return Err(ApiError::bad_request("url: invalid host or port"));
    }
    Ok(url)
}

fn setting(site: &Context, id: &MchId, endpoint: &Endpoint<'_>) -> Result<Change, ApiError> {
    let origin = parse_url(endpoint.url)?.origin();
    let mut content = Vec::new();
    endpoint.write_content(&mut content);
    let wrapped = site.kek.wrap_setting(id, Kind::Webhook, "", &Secret::new(content));
    Ok(Change::set(Kind::Webhook, "", &origin, &wrapped.map_err(internal)?))
}

fn unwrapped(site: &Context, id: &MchId, settings: &Settings) -> Result<Option<Secret>, ApiError> {
    let stored = settings.get(Kind::Webhook, "");
    stored.map(|it| site.kek.unwrap_setting(id, &it)).transpose().map_err(internal)
}

fn endpoint_of(stored: Option<&Secret>) -> Option<Endpoint<'_>> {
    Endpoint::from_content(stored?.expose())
}

/// A signing key, and its text for Standard Webhooks libraries.
fn new_key() -> Result<([u8; 32], String), ApiError> {
    let mut key = [0; 32];
    aws_lc_rs::rand::fill(&mut key).map_err(internal)?;
    Ok((key, format!("{SECRET_PREFIX}{}", BASE64.encode(&key))))
}

fn internal(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", format!("webhook secret: {error}"))
}

fn now_ms() -> u64 {
    clock::now().wall_us / 1000
}

#[cfg(test)]
mod tests {
    use super::{StaffRole, parse_url, visible_url};

    #[test]
    fn only_operators_see_the_path_of_a_url() {
        let url = "https://shop.example/hook?key=secret";
        assert_eq!(visible_url(url, Some(StaffRole::Operator)), url);
        assert_eq!(visible_url(url, Some(StaffRole::Support)), "https://shop.example");
    }

    #[test]
    fn a_url_needs_https_and_a_valid_host_and_port() {
        for url in ["https://shop.example", "https://[::1]:8443/a?b=c", "http://127.0.0.1:80/"] {
            assert!(parse_url(url).is_ok(), "{url}");
        }
        let long = format!("https://shop.example/{}", "a".repeat(1_024));
        for url in [
            "",
            "shop.example",
            "http://shop.example/",
            "https://a:b@shop.example/",
            "https://:443/",
            "https://shop.example:99999/",
            "https://2130706433/",
            "https://shop.example/茶",
            &long,
        ] {
            assert!(parse_url(url).is_err(), "{url}");
        }
    }
}
