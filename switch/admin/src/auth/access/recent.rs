//! Decides which routes need a recent login. Every change does, unless it is listed here, so that
//! an unattended browser can neither move money nor create a credential that does.

use super::Access;
use crate::auth::session::{RECENT_LOGIN_MS, Session};
use crate::shared::request::ApiError;
use axum::http::StatusCode;

/// Changes that neither move nor redirect money, and grant no access.
const EXEMPT_PATHS: &[&str] = &[
    // On-call work during an outage.
    "/v1/ask",
    "/v1/channel/drain",
    "/v1/drain",
    "/v1/transfer",
    // These only read the providers' bills.
    "/v1/bills/file",
    "/v1/bills/reconcile",
    // Events go only to the webhook that the merchant already has.
    "/v1/events/resend",
    "/v1/payment/resend",
    // Revoking access must never wait.
    "/v1/merchant/token/revoke",
    "/v1/staff/disable",
];

impl Access {
    pub(crate) fn needs_recent_login(self, path: &str) -> bool {
        self.is_change() && !EXEMPT_PATHS.contains(&path)
    }
}

pub(super) fn require(session: &Session, now_ms: u64) -> Result<(), ApiError> {
    if session.recent_until_ms().is_some_and(|end| now_ms < end) {
        return Ok(());
    }
    let message = format!(
        "this requires a login within the last {} minutes: log in again with your passkey, or with \
         a link from `payswitch admin console`",
        RECENT_LOGIN_MS / 60_000
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, "session_too_old", message))
}
