//! The staff's link: a merchant's one read-only link to its portal, for platforms without a login.
//!
//! The link's setting holds the hash of its secret, which is [`StoreSecret::hash`].

use crate::api::{
    Done, MerchantPortalLink, PortalLink, PortalLinkIssued, PortalLinkOfRequest, PortalLinkRequest,
};
use crate::auth::session::now_ms;
use crate::engine::RejectKind;
use crate::engine::settings::{Change, Kind, Owner, Setting, Settings};
use crate::shared::request::{ApiError, ApiResult, Json, Query, json, mch_id};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use protocol::id::ShortText;
use switch_base::merchants::StoreSecret;

/// The name of the [`Kind::Policy`] setting.
const NAME: &str = "portal-link";
const DAY_MS: u64 = 86_400_000;
const VALID_DEFAULT_MS: u64 = 90 * DAY_MS;
const VALID_MAX_MS: u64 = 366 * DAY_MS;

/// Whether the secret with this hash opens the portal of the merchant with these settings.
pub(super) fn is_valid(settings: &Settings, hash: &[u8; 32], now_ms: u64) -> bool {
    let setting = settings.get(Kind::Policy, NAME).filter(|it| it.secret == hash);
    setting.and_then(read).is_some_and(|link| now_ms < link.expires_ms)
}

fn find(settings: &Settings) -> Option<PortalLink> {
    settings.get(Kind::Policy, NAME).and_then(read)
}

fn read(setting: Setting<'_>) -> Option<PortalLink> {
    let (issued, expires) = setting.value.strip_prefix("issued_ms=")?.split_once(" expires_ms=")?;
    Some(PortalLink { issued_ms: issued.parse().ok()?, expires_ms: expires.parse().ok()? })
}

fn save(PortalLink { issued_ms, expires_ms }: PortalLink, hash: &[u8; 32]) -> Change {
    Change::set(Kind::Policy, NAME, &format!("issued_ms={issued_ms} expires_ms={expires_ms}"), hash)
}

fn require(settings: &Settings) -> Result<(), ApiError> {
    let none =
        || ApiError::new(StatusCode::NOT_FOUND, "not_found", "the merchant has no portal link");
    find(settings).map(drop).ok_or_else(none)
}

pub(crate) async fn show(State(site): Site, query: Query) -> ApiResult {
    let owner = Owner::Merchant(mch_id(&query.required("mch")?)?);
    Ok(json(&MerchantPortalLink { link: find(&settings::read_at_leader(&site, owner).await?) }))
}

pub(crate) async fn create(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<PortalLinkRequest>,
) -> ApiResult {
    let require_none = |settings: &Settings| match find(settings) {
        Some(link) if now_ms() < link.expires_ms => Err(RejectKind::PortalLinkExists.into()),
        _ => Ok(()),
    };
    issue(&site, operator, request, "created", require_none).await
}

pub(crate) async fn reset(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<PortalLinkRequest>,
) -> ApiResult {
    issue(&site, operator, request, "reset", require).await
}

pub(crate) async fn remove(
    State(site): Site,
    Extension(operator): Operator,
    Json(PortalLinkOfRequest { mch }): Json<PortalLinkOfRequest>,
) -> ApiResult {
    let owner = Owner::Merchant(mch_id(&mch)?);
    let remove = |seen: &Settings| require(seen).map(|()| vec![Change::remove(Kind::Policy, NAME)]);
    settings::update(&site, [operator, ShortText::EMPTY], owner, remove).await?;
    Ok(json(&Done { done: format!("portal link of merchant {mch} removed") }))
}

/// Stores a new secret's hash, if the merchant's settings pass `check`.
async fn issue(
    site: &Context,
    operator: ShortText,
    PortalLinkRequest { mch, valid_ms }: PortalLinkRequest,
    verb: &str,
    check: impl Fn(&Settings) -> Result<(), ApiError>,
) -> ApiResult {
    let (owner, valid_ms) = (Owner::Merchant(mch_id(&mch)?), valid_ms.unwrap_or(VALID_DEFAULT_MS));
    if !(1..=VALID_MAX_MS).contains(&valid_ms) {
        return Err(ApiError::bad_request("valid_ms: from 1 ms to 366 days"));
    }
    let origin = site.checkout_url.as_ref().ok_or(RejectKind::CheckoutUrl)?;
    let secret = StoreSecret::generate().ok_or(RejectKind::Internal)?;
    let issued_ms = now_ms();
    let link = PortalLink { issued_ms, expires_ms: issued_ms + valid_ms };
    let change = |seen: &Settings| check(seen).map(|()| vec![save(link, &secret.hash())]);
    settings::update(site, [operator, ShortText::EMPTY], owner, change).await?;
    let (done, url) =
        (format!("portal link of merchant {mch} {verb}"), secret.portal_url(&origin.0, &mch));
    Ok(json(&PortalLinkIssued { done, url, expires_ms: link.expires_ms }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_current_secret_is_valid_and_only_until_it_expires() {
        let (old, new, link) = ([1; 32], [2; 32], PortalLink { issued_ms: 5, expires_ms: 9 });
        let store = Change::set(Kind::Store, NAME, "issued_ms=5 expires_ms=9", &old);
        let settings = Settings::default().with(&[store]);
        assert!(!is_valid(&settings, &old, 5));
        let settings = settings.with(&[save(link, &old)]);
        assert_eq!([8, 9].map(|now_ms| is_valid(&settings, &old, now_ms)), [true, false]);
        let settings = settings.with(&[save(link, &new)]);
        assert_eq!([old, new].map(|hash| is_valid(&settings, &hash, 8)), [false, true]);
        assert!(!is_valid(&settings.with(&[Change::remove(Kind::Policy, NAME)]), &new, 8));
    }
}
