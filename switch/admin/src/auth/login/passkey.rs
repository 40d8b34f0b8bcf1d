//! The two requests of a login with a passkey.

use super::BODY_MAX;
use crate::api::{ChallengeRequest, PasskeyLogin, SessionRole};
use crate::auth::session::{SessionStatement, now_ms};
use crate::auth::staff;
use crate::control::ControlError;
use crate::http::server::Peer;
use crate::shared::Site;
use crate::shared::request::{ApiError, ApiResult, Json, json};
use axum::extract::{Extension, State};
use axum::http::header::ORIGIN;
use axum::http::{HeaderMap, StatusCode};

const SESSION_HOURS: u8 = 8;

/// Returns a challenge. The site sets the session's times, so the browser's clock is irrelevant.
pub(crate) async fn challenge(
    State(site): Site,
    headers: HeaderMap,
    Json(ChallengeRequest { name }): Json<ChallengeRequest, BODY_MAX>,
) -> ApiResult {
    let (logins, name) = (&site.logins, staff::name(&name)?);
    let origin = headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
    let rp_id = logins.passkeys.id_at(origin).ok_or_else(|| {
        let message =
            "passkeys work only at the host names in admin.console_urls, or at localhost if it has none";
        ApiError::new(StatusCode::FORBIDDEN, "no_passkeys_here", message)
    })?;
    let person = (name.as_str(), SessionRole::Operator);
    let statement = SessionStatement::new(person, logins.cluster, now_ms(), SESSION_HOURS);
    Ok(json(&statement.map_err(|_| ControlError::Busy)?.challenge(rp_id)))
}

pub(crate) async fn log_in(
    State(site): Site,
    Extension(peer): Extension<Peer>,
    Json(PasskeyLogin { token }): Json<PasskeyLogin, BODY_MAX>,
) -> ApiResult {
    super::complete(&site, token, peer.address.ip()).await
}
