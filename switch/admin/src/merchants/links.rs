//! `POST /v1/merchant/link/create`: staff create a payment link.
//!
//! Each request gets a new ID. A retry is harmless, because nobody has the first link's URL.

use crate::api::{CreateLinkRequest, LinkCreated};
use crate::auth::session::now_ms;
use crate::engine::input::AdminCommand;
use crate::engine::{LINK_LIFE_MAX_MS, StaffLink};
use crate::http::LinkKey;
use crate::shared::command::execute;
use crate::shared::request::{
    ApiError, ApiResult, Json, currency, json, label, mch_id, out_trade_no,
};
use crate::shared::{Operator, Site};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use data_encoding::BASE32_NOPAD;
use protocol::money::Amount;

pub(crate) async fn create(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<CreateLinkRequest>,
) -> ApiResult {
    let link = parse(&request)?;
    let (origin, key) =
        site.checkout_url.as_ref().zip(site.link_key.as_ref()).ok_or_else(|| {
            let message = "to create links, set admin.checkout_url and admin.link_key at all sites";
            ApiError::new(StatusCode::CONFLICT, "no_link_key", message)
        })?;
    // Read for each link, so that a new key needs no restart.
    let key = LinkKey::load(key).map_err(|error| internal(&error.to_string()))?;
    let created =
        execute(&site, operator, AdminCommand::CreateLink(Box::new(link.clone()))).await?;
    let path = created.parse().ok().and_then(|created_ms| key.path(&link, created_ms));
    let url = format!("{}{}", origin.0, path.ok_or_else(|| internal("cannot encrypt the link"))?);
    let svg = switch_base::qr::for_screen(&url).ok_or_else(|| internal("the URL is too long"))?;
    Ok(json(&LinkCreated { id: link.id.to_string(), url, svg, expires_ms: link.expire_ms }))
}

fn parse(request: &CreateLinkRequest) -> Result<StaffLink, ApiError> {
    let subject = label("subject", &request.subject)?;
    if subject.is_empty() {
        return Err(ApiError::bad_request("subject: must not be empty"));
    }
    if !(1..=LINK_LIFE_MAX_MS).contains(&request.valid_ms) {
        return Err(ApiError::bad_request("valid_ms: from 1 ms to 90 days"));
    }
    let mut random = [0; 15];
    aws_lc_rs::rand::fill(&mut random)
        .map_err(|_| internal("the random number generator failed"))?;
    Ok(StaffLink {
        mch_id: mch_id(&request.mch)?,
        id: out_trade_no(&format!("L{}", BASE32_NOPAD.encode(&random)))?,
        amount: Amount::new(request.amount)
            .ok_or_else(|| ApiError::bad_request("amount: 1 to 10^15 minor units"))?,
        currency: currency(&request.currency)?,
        expire_ms: now_ms() + request.valid_ms,
        subject: subject.to_owned(),
        store: label("store", &request.store)?.to_owned(),
    })
}

fn internal(message: &str) -> ApiError {
    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", message)
}
