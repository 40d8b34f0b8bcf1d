//! Console logins: passes a session from the command line to a browser, and verifies its token.
//!
//! A login link holds a one-time code, not the token, as links stay in terminals and histories.

mod attempts;
mod codes;
mod hosts;
pub(crate) mod passkey;

pub(super) use hosts::is_for_loopback;

use super::access::{Caller, rights};
use super::passkey::{PasskeyError, RelyingParty};
use super::session::{PASSKEY_PREFIX, Session, SessionError, cluster_id, now_ms};
use super::staff::{self, Person, Rights};
use crate::api::{LinkRequest, Login, LoginLink, LoginRequest, SessionView, StaffRole};
use crate::config::Config;
use crate::engine::settings::Settings;
use crate::http::server::{Peer, WarningLimiter};
use crate::server::AdminKeys;
use crate::shared::request::{ApiError, ApiResult, Json, json};
use crate::shared::{Context, Site};
use attempts::Attempts;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, StatusCode};
use codes::{CODE_TTL, LoginCodes};
use data_encoding::BASE64URL_NOPAD;
use hosts::Hosts;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const NEW_LINK_HINT: &str = "run `payswitch admin console` for a new link";
/// The size limit of a login request, which anybody may send in bulk. The longest token fits.
const BODY_MAX: usize = 16 << 10;

/// A site's state for authenticating browsers.
pub(crate) struct Logins {
    site: u16,
    cluster: u64,
    keys: AdminKeys,
    hosts: Hosts,
    passkeys: RelyingParty,
    /// The bound addresses of `admin.listen` and `admin.console_listen`.
    ports: (SocketAddr, Option<SocketAddr>),
    codes: Mutex<LoginCodes>,
    attempts: Mutex<Attempts>,
    warning_pause: Mutex<WarningLimiter>,
}

impl Logins {
    pub(crate) fn new(
        config: &Config,
        keys: AdminKeys,
        ports: (SocketAddr, Option<SocketAddr>),
    ) -> Self {
        let (site, cluster, hosts) = (config.site, config.cluster, Hosts::new(config));
        let (codes, attempts, warning_pause) = Default::default();
        let passkeys = RelyingParty::new(&config.admin);
        Self { site, cluster, keys, hosts, passkeys, ports, codes, attempts, warning_pause }
    }

    /// Rejects a browser's request with a foreign `Host` or `Origin`.
    pub(super) fn check_origin(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        self.hosts.check(headers)
    }

    /// Verifies a token and returns its session. Failures are rate-limited by address.
    pub(super) fn session(
        &self,
        token: &str,
        from: IpAddr,
        settings: &Settings,
    ) -> Result<Session, ApiError> {
        // Colleagues behind one address must keep working while somebody there guesses.
        let was_valid = lock(&self.attempts).was_valid(token);
        let verify = || self.verify(token, settings).map_err(ApiError::from);
        let session = if was_valid { verify() } else { self.rate_limited(from, verify) };
        if session.is_ok() != was_valid {
            lock(&self.attempts).set_valid(token, session.is_ok());
        }
        session
    }

    fn verify(&self, token: &str, settings: &Settings) -> Result<Session, SessionError> {
        if token.starts_with(PASSKEY_PREFIX) {
            let keys_of = |name: &str| Person::named(name, settings).keys;
            return Session::verify_passkey(token, &self.passkeys, keys_of, self.cluster, now_ms());
        }
        Session::verify(token, &self.keys.signers(), self.cluster, now_ms())
    }

    /// Verifies a code or token, unless the address has recently sent too many wrong ones.
    fn rate_limited<T>(
        &self,
        from: IpAddr,
        verify: impl FnOnce() -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        if !lock(&self.attempts).allows(from, Instant::now()) {
            if lock(&self.warning_pause).try_acquire() {
                tracing::warn!("console: rejected a login from {from}: too many failed attempts");
            }
            let message = "too many failed logins from this address: retry in a second";
            return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too_many_attempts", message));
        }
        verify().inspect_err(|_| lock(&self.attempts).record_failure(from, Instant::now()))
    }

    fn view(&self, session: &Session, rights: Rights) -> Result<SessionView, ApiError> {
        let role = rights.role.filter(|role| *role != StaffRole::Onboarding).ok_or_else(|| {
            ApiError::new(StatusCode::FORBIDDEN, "wrong_role", "this role cannot use the console")
        })?;
        Ok(SessionView {
            name: session.identity.name.clone(),
            role,
            refund_limits: rights.refund_limits,
            passkey: session.by_passkey,
            cluster: cluster_id(self.cluster),
            site: self.site,
            begins_ms: session.begins_ms,
            ends_ms: session.ends_ms,
            decides_until_ms: session.recent_until_ms().filter(|_| role != StaffRole::Viewer),
            now_ms: now_ms(),
        })
    }

    /// Stores a token, and returns a new one-time code for it.
    fn issue_code(&self, name: &str, token: String) -> Result<String, ApiError> {
        let mut random = [0; 32];
        aws_lc_rs::rand::fill(&mut random).map_err(|_| {
            ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "busy",
                "the random number generator failed",
            )
        })?;
        let code = BASE64URL_NOPAD.encode(&random);
        lock(&self.codes).insert(&code, name, token, Instant::now());
        Ok(code)
    }
}

impl From<SessionError> for ApiError {
    fn from(invalid: SessionError) -> Self {
        let (code, message) = match invalid {
            SessionError::Expired => (
                "session_ended",
                format!("the session has expired: log in with your passkey, or {NEW_LINK_HINT}"),
            ),
            SessionError::Passkey(why @ PasskeyError::Signature) => {
                ("unknown_passkey", why.to_string())
            }
            other => ("bad_session", format!("invalid session token: {other}")),
        };
        Self::new(StatusCode::UNAUTHORIZED, code, message)
    }
}

/// Stores a token for the person who signed it, and responds with a login link.
pub(crate) async fn create_link(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    Json(LinkRequest { token }): Json<LinkRequest>,
) -> ApiResult {
    let logins = &site.logins;
    if caller.session.is_some() {
        let message = "creating a login link requires a client certificate";
        return Err(ApiError::new(StatusCode::FORBIDDEN, "client_certificate_required", message));
    }
    let settings = staff::settings(&site, Duration::MAX).await?;
    let session = logins.verify(&token, &settings)?;
    if session.identity.name != caller.identity.name {
        return Err(SessionError::WrongName.into());
    }
    let (code, (plain, console)) = (logins.issue_code(&caller.identity.name, token)?, logins.ports);
    Ok(json(&LoginLink {
        url: format!("{}/#login={code}", hosts::local_url(plain)),
        console_url: logins.hosts.remote_url(console).map(|url| format!("{url}/#login={code}")),
        code,
        code_ends_ms: now_ms() + CODE_TTL.as_millis() as u64,
        session: logins.view(&session, rights(&session.identity, Some(&session), &settings)?)?,
    }))
}

pub(crate) async fn log_in(
    State(site): Site,
    Extension(peer): Extension<Peer>,
    Json(LoginRequest { code }): Json<LoginRequest, BODY_MAX>,
) -> ApiResult {
    let (logins, from) = (&site.logins, peer.address.ip());
    let token = logins.rate_limited(from, || {
        lock(&logins.codes).take(&code, Instant::now()).ok_or_else(|| {
            let message =
                format!("this link is expired, already used, or for another site: {NEW_LINK_HINT}");
            ApiError::new(StatusCode::UNAUTHORIZED, "wrong_code", message)
        })
    })?;
    complete(&site, token, from).await
}

/// Verifies a new session, and logs it.
async fn complete(site: &Context, token: String, from: IpAddr) -> ApiResult {
    let (logins, settings) = (&site.logins, staff::settings(site, Duration::MAX).await?);
    let session = logins.session(&token, from, &settings)?;
    let view = logins.view(&session, rights(&session.identity, Some(&session), &settings)?)?;
    let who = if view.passkey { view.name.clone() } else { session.identity.to_string() };
    tracing::info!(role = view.role.name(), "console: {who} logs in from {from}");
    Ok(json(&Login { session: view, token }))
}

pub(crate) async fn who_am_i(State(site): Site, Extension(caller): Extension<Caller>) -> ApiResult {
    let none = || ApiError::new(StatusCode::NOT_FOUND, "not_found", "this request has no session");
    Ok(json(&site.logins.view(&caller.session.ok_or_else(none)?, caller.rights)?))
}

/// Ignores poisoning: a panic under the lock loses at most a code or a count.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
