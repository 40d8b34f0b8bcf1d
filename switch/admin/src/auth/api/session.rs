//! API bodies for console sessions. Those with a token or login code do not implement `Debug`.

use crate::api::{RefundLimits, StaffRole};
use serde::{Deserialize, Serialize};

/// The most that a session may do. The staff list can lower it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SessionRole {
    /// Read and write.
    Operator,
    /// Read-only.
    Viewer,
}

/// `GET /v1/session`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SessionView {
    /// The name of the certificate or passkey.
    pub name: String,
    /// What it may do.
    pub role: StaffRole,
    /// For support: the most that may be refunded of one payment, in minor units by currency.
    #[serde(default, skip_serializing_if = "RefundLimits::is_empty")]
    pub refund_limits: RefundLimits,
    /// A passkey signed it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub passkey: bool,
    /// The cluster's id.
    pub cluster: String,
    /// The responding site.
    pub site: u16,
    /// When it began, Unix milliseconds.
    pub begins_ms: u64,
    /// When it expires, Unix milliseconds.
    pub ends_ms: u64,
    /// Until when it counts as a recent login, which most changes require; absent for a viewer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decides_until_ms: Option<u64>,
    /// The site's current time, Unix milliseconds.
    pub now_ms: u64,
}

/// `POST /v1/session/link`: leaves a token at a site, for a browser to fetch.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LinkRequest {
    /// The signed statement.
    pub token: String,
}

/// How a browser logs in.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LoginLink {
    /// The login link at `admin.listen`.
    pub url: String,
    /// For remote browsers, at `admin.console_urls` or `admin.console_listen`, with the same code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console_url: Option<String>,
    /// The one-time code in the links.
    pub code: String,
    /// Until when the code works, Unix milliseconds.
    pub code_ends_ms: u64,
    /// The session that the link opens.
    pub session: SessionView,
}

/// `POST /v1/session`: trades a code for its token.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LoginRequest {
    /// The code of a login link.
    pub code: String,
}

/// The response to a login.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Login {
    /// To be sent as `Authorization: Bearer`.
    pub token: String,
    /// The session that the token represents.
    pub session: SessionView,
}

/// `POST /v1/session/challenge`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ChallengeRequest {
    /// Who wants to log in. The response does not reveal whether they are listed.
    pub name: String,
}

/// What a passkey must sign. The site does not store it.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Challenge {
    /// The session's statement, base64url.
    pub statement: String,
    /// The WebAuthn challenge, base64url.
    pub challenge: String,
    /// The WebAuthn RP ID for the request's `Origin`.
    pub rp_id: String,
}

/// `POST /v1/session/passkey`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PasskeyLogin {
    /// `passkey.STATEMENT.AUTHENTICATOR_DATA.CLIENT_DATA.SIGNATURE`, each part in base64url.
    pub token: String,
}
