//! Creates, lists, resets and removes stores.

use crate::api::{Done, MerchantStore, StorePage, StoreRequest};
use crate::auth::session::now_ms;
use crate::engine::RejectKind;
use crate::engine::settings::stores::{self, Command, Error};
use crate::engine::settings::{Owner, Settings};
use crate::shared::request::{ApiError, ApiResult, Json, Query, json, mch_id, wait};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use protocol::id::ShortText;
use switch_base::merchants::StoreSecret;
use switch_base::qr;

pub(crate) async fn list(State(site): Site, query: Query) -> ApiResult {
    let owner = Owner::Merchant(mch_id(&query.required("mch")?)?);
    let settings = settings::read_at_leader(&site, owner).await?;
    let all = Vec::from_iter(stores::list(&settings).map(|store| MerchantStore {
        name: store.name.to_owned(),
        created_ms: store.created_ms,
        issued_ms: store.issued_ms,
    }));
    Ok(json(&all))
}

pub(crate) async fn find(State(site): Site, query: Query) -> ApiResult {
    let text = query.required("q")?.trim().to_owned();
    Ok(json(&wait(site.control.find_stores(text, query.limit()?)).await?))
}

pub(crate) async fn create(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<StoreRequest>,
) -> ApiResult {
    let (page, hash) = new_page(&site, &request, "created")?;
    commit(&site, operator, &request.mch, Command::Create { name: &page.name, hash }).await?;
    Ok(json(&page))
}

pub(crate) async fn reset(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<StoreRequest>,
) -> ApiResult {
    let (page, hash) = new_page(&site, &request, "reset")?;
    commit(&site, operator, &request.mch, Command::Reset { name: &page.name, hash }).await?;
    Ok(json(&page))
}

pub(crate) async fn remove(
    State(site): Site,
    Extension(operator): Operator,
    Json(StoreRequest { mch, name }): Json<StoreRequest>,
) -> ApiResult {
    let name = name.trim();
    commit(&site, operator, &mch, Command::Remove { name }).await?;
    Ok(json(&Done { done: format!("store {name} of merchant {mch} removed") }))
}

/// Creates a store page's URL and the hash of its secret. This precedes the change, because a
/// secret that could not be shown would be lost.
fn new_page(
    site: &Context,
    request: &StoreRequest,
    verb: &str,
) -> Result<(StorePage, [u8; 32]), ApiError> {
    let (mch, name) = (mch_id(&request.mch)?, request.name.trim().to_owned());
    let secret = StoreSecret::generate().ok_or_else(|| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal",
            "the random number generator failed",
        )
    })?;
    let url = site.checkout_url.as_ref().map(|origin| secret.url(&origin.0, mch.as_str()));
    let svg = url.as_deref().and_then(card);
    let (url, svg) = url.zip(svg).ok_or_else(|| {
        ApiError::from(
            RejectKind::CheckoutUrl.because("stores need admin.checkout_url at all sites"),
        )
    })?;
    let done = format!("store {name} of merchant {mch} {verb}");
    Ok((StorePage { done, name, url, svg }, secret.hash()))
}

/// Renders the URL as a QR code. The caption warns staff not to display it as a collection code.
fn card(url: &str) -> Option<String> {
    let code = qr::for_screen(url)?;
    Some(format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="260" height="310" viewBox="0 0 260 310"
 font-family="sans-serif" text-anchor="middle" fill="#a01826">
<rect width="260" height="310" fill="#fff"/>
<svg width="260" height="260">{code}</svg>
<text x="130" y="274" font-size="17" font-weight="700">店员专用，请勿张贴</text>
<text x="130" y="296" font-size="14">Staff only. Do not display.</text>
</svg>
"##
    ))
}

async fn commit(
    site: &Context,
    operator: ShortText,
    mch: &str,
    command: Command<'_>,
) -> Result<(), ApiError> {
    let owner = Owner::Merchant(mch_id(mch)?);
    let change = |settings: &Settings| command.changes(settings, now_ms()).map_err(rejection);
    settings::update(site, [operator, ShortText::EMPTY], owner, change).await
}

pub(super) fn rejection(error: Error) -> ApiError {
    let (status, code) = match error {
        Error::InvalidName => (StatusCode::BAD_REQUEST, "bad_request"),
        Error::NotFound => (StatusCode::NOT_FOUND, "not_found"),
        Error::Exists => return RejectKind::StoreExists.because(error.to_string()).into(),
        Error::TooMany => return RejectKind::SettingsFull.because(error.to_string()).into(),
    };
    ApiError::new(status, code, error.to_string())
}
