//! Access control for the admin API. Routes are added only through the [`RouteTable`], which
//! requires an [`Access`] level for each. One middleware enforces it on every listener.

pub(crate) mod clients;
mod recent;
mod redact;
#[cfg(test)]
mod tests;

use super::session::{Session, SessionError, now_ms};
use super::staff::{self, Person, Rights, STALE_AFTER};
use crate::api::StaffRole;
use crate::engine::settings::Settings;
use crate::finance::bills::upload;
use crate::http::server::Peer;
use crate::shared::request::{ApiError, ApiResult};
use crate::shared::{Context, relay};
use crate::tls::{Identity, Role};
use axum::Router;
use axum::extract::{Extension, Request, State};
use axum::handler::Handler;
use axum::http::header::{AUTHORIZATION, CONTENT_SECURITY_POLICY, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::routing::{MethodRouter, get, post};
use protocol::id::ShortText;
use std::sync::Arc;
use std::time::Duration;

/// Responses contain user-supplied text, which a browser must never render as a page.
const DATA_POLICY: &str = "default-src 'none'; frame-ancestors 'none'";

/// Who may use a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Anybody: the console's files.
    Public,
    /// Anybody whose request uses one of the site's host names.
    Login,
    /// This machine, any certificate and any session: status and metrics, which name no payment.
    /// Certificates without [`Self::Lists`], and proxied requests without a session, get them
    /// redacted.
    Local,
    /// As [`Self::Read`], and the other sites: a site's part of a list.
    Lists,
    /// Viewers, support, finance and operators.
    Read,
    /// Sites only: the data of backups.
    Sites,
    /// Gateways only.
    Gateways,
    /// Recovery certificates only.
    Recovery,
    /// Operators: general changes.
    Change,
    /// Operators: decisions about money.
    Decide,
    /// Operators: changing a merchant.
    Merchants,
    /// Operators and onboarding: creating a merchant.
    Onboard,
    /// Operators and finance: changing the result of a reconciliation.
    Reconcile,
    /// Operators and support: resending events.
    Resend,
    /// Operators and support: refunding a payment.
    Refund,
}

/// The listener that received a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listener {
    /// `admin.listen`.
    Loopback,
    /// `admin.tls_listen`.
    Certificates,
    /// `admin.console_listen`.
    Console,
}

/// The authenticated caller: a request extension for [`Access::Lists`] and later variants.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) identity: Identity,
    /// The login session, or `None` if the client certificate identifies the caller.
    pub(crate) session: Option<Session>,
    /// A person's rights from the staff list, which apply instead of the identity's role.
    pub(crate) rights: Rights,
}

/// The routes, each behind the guard.
#[derive(Default)]
pub(crate) struct RouteTable {
    router: Router<Arc<Context>>,
    /// For the tests, which try every route.
    #[cfg(test)]
    pub(crate) rows: Vec<(Method, &'static str, Access)>,
}

impl Access {
    /// A new variant counts as a change until it is listed here.
    fn is_change(self) -> bool {
        use Access::{Gateways, Lists, Local, Login, Public, Read, Sites};
        !matches!(self, Public | Login | Local | Lists | Read | Sites | Gateways)
    }

    /// Whether the staff list must be current. Other changes, such as drains, must work in outages.
    fn needs_current_list(self) -> bool {
        self.is_change() && !matches!(self, Self::Change | Self::Resend)
    }

    /// Returns the staff roles that have this access.
    pub(crate) fn staff(self) -> &'static [StaffRole] {
        use StaffRole::{Finance, Onboarding, Operator, Support, Viewer};
        match self {
            Self::Public | Self::Login | Self::Local | Self::Lists | Self::Read => {
                &[Operator, Support, Finance, Viewer]
            }
            Self::Sites | Self::Gateways | Self::Recovery => &[],
            Self::Change | Self::Decide | Self::Merchants => &[Operator],
            Self::Onboard => &[Operator, Onboarding],
            Self::Reconcile => &[Operator, Finance],
            Self::Resend | Self::Refund => &[Operator, Support],
        }
    }

    /// Returns the role of machine certificates that have this access.
    pub(crate) fn machine(self) -> Option<Role> {
        match self {
            Self::Lists | Self::Sites => Some(Role::Site),
            Self::Gateways => Some(Role::Gateway),
            Self::Recovery => Some(Role::Recovery),
            _ => None,
        }
    }

    fn admits(self, caller: &Caller) -> bool {
        self.machine() == Some(caller.identity.role)
            || caller.rights.role.is_some_and(|role| self.staff().contains(&role))
    }
}

impl RouteTable {
    /// Adds a `GET`, which never changes anything.
    pub(crate) fn get<T: 'static>(
        self,
        path: &'static str,
        access: Access,
        handler: impl Handler<T, Arc<Context>>,
    ) -> Self {
        assert!(!access.is_change(), "GET {path} must not change anything");
        self.route((Method::GET, path, access), get(handler))
    }

    /// Adds a `POST`. Only where `access` allows changes does the handler get the operator's name,
    /// without which the log takes no command. The exception is `shops`, which acts for a merchant.
    pub(crate) fn post<T: 'static>(
        self,
        path: &'static str,
        access: Access,
        handler: impl Handler<T, Arc<Context>>,
    ) -> Self {
        assert!(
            !matches!(access, Access::Lists | Access::Sites),
            "a site's certificate must not POST {path}"
        );
        self.route((Method::POST, path, access), post(handler))
    }

    /// Adds routes that only read. Any method but `GET` among them counts as a change.
    pub(crate) fn reads(mut self, access: Access, routes: Router<Arc<Context>>) -> Self {
        let check = async |State(access), site, listener, request: Request, next| {
            let reads = matches!(*request.method(), Method::GET | Method::HEAD);
            let access = if reads { access } else { Access::Change };
            guard(State(access), site, listener, request, next).await
        };
        self.router = self.router.merge(routes.route_layer(from_fn_with_state(access, check)));
        self
    }

    /// The routes. Their requests need the [`Context`] and the [`Listener`] as extensions.
    pub(crate) fn into_router(self) -> Router<Arc<Context>> {
        self.router
    }

    fn route(
        mut self,
        row: (Method, &'static str, Access),
        handler: MethodRouter<Arc<Context>>,
    ) -> Self {
        let guarded = handler.route_layer(from_fn_with_state(row.2, guard));
        self.router = self.router.route(row.1, guarded);
        #[cfg(test)]
        self.rows.push(row);
        self
    }
}

async fn guard(
    State(access): State<Access>,
    Extension(site): Extension<Arc<Context>>,
    Extension(listener): Extension<Listener>,
    mut request: Request,
    next: Next,
) -> ApiResult {
    if let Some(Peer { identity: Some(Ok(identity)), cert_expiry: Some(ends), .. }) =
        request.extensions().get::<Peer>()
    {
        site.staff.expiries.record(identity, *ends);
    }
    match (access, listener) {
        (Access::Public, Listener::Loopback)
        | (Access::Public | Access::Login, Listener::Certificates) => {
            return Ok(next.run(request).await);
        }
        (Access::Local, Listener::Loopback | Listener::Certificates) => {
            return serve_local(&site, listener, request, next).await;
        }
        (Access::Public | Access::Login, _) => {
            site.logins.check_origin(request.headers())?;
            return Ok(next.run(request).await);
        }
        _ => {}
    }
    let age_max = if access.needs_current_list() { STALE_AFTER } else { Duration::MAX };
    let settings = staff::settings(&site, age_max).await?;
    let caller = authenticate(&site, listener, &request, &settings)?;
    authorize(access, &caller)?;
    if let Some(session) = &caller.session
        && access.needs_recent_login(request.uri().path())
    {
        recent::require(session, now_ms())?;
    }
    if access.is_change() {
        request.extensions_mut().insert(operator(&caller)?);
    }
    request.extensions_mut().insert(caller);
    let _permit = upload::permit(request.uri().path()).await?;
    // The command line follows 421 by itself, and a request is forwarded only once.
    if listener == Listener::Certificates {
        return Ok(relay::with_location(&site.neighbours, request, next).await);
    }
    let mut response = relay::at_leader(&site.neighbours, request, next).await?;
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(DATA_POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Ok(response)
}

/// Whether a request to an [`Access::Local`] route may see data that names merchants.
fn sees_merchants(site: &Context, listener: Listener, request: &Request) -> Result<bool, ApiError> {
    if listener == Listener::Loopback && request.extensions().get::<clients::Direct>().is_some() {
        return Ok(true);
    }
    let Some((settings, _)) = staff::current(site) else { return Ok(false) };
    let identity = request.extensions().get::<Peer>().and_then(|peer| peer.identity.clone()?.ok());
    let caller = match identity {
        Some(identity) => Some(Caller::new(site, identity, None, &settings)?),
        // Probes and Prometheus send whatever headers they like, so a wrong token is no error.
        None => authenticate(site, listener, request, &settings).ok(),
    };
    Ok(caller.is_some_and(|caller| Access::Lists.admits(&caller)))
}

/// Serves an [`Access::Local`] route at a listener where it needs no session.
async fn serve_local(
    site: &Context,
    listener: Listener,
    request: Request,
    next: Next,
) -> ApiResult {
    let sees_all = sees_merchants(site, listener, &request)?;
    let uri = request.uri().clone();
    let response = next.run(request).await;
    if sees_all { Ok(response) } else { redact::response(uri.path(), response).await }
}

impl Caller {
    fn new(
        site: &Context,
        identity: Identity,
        session: Option<Session>,
        settings: &Settings,
    ) -> Result<Self, ApiError> {
        site.staff.seen.record(&identity, settings);
        Ok(Self { rights: rights(&identity, session.as_ref(), settings)?, identity, session })
    }
}

/// Applies the staff list to a verified certificate or session.
pub(super) fn rights(
    Identity { role, name }: &Identity,
    session: Option<&Session>,
    settings: &Settings,
) -> Result<Rights, ApiError> {
    if !matches!(role, Role::Admin | Role::Viewer) {
        return Ok(Rights::default());
    }
    let person = Person::named(name, settings);
    if person.disabled {
        let message = format!("{name} is disabled");
        return Err(ApiError::new(StatusCode::UNAUTHORIZED, "staff_disabled", message));
    }
    if person.highest_role().is_none() {
        let message = format!("{name} is not on the staff list: two operators must add this name");
        return Err(ApiError::new(StatusCode::UNAUTHORIZED, "staff_unlisted", message));
    }
    if session.is_some_and(|session| session.begins_ms <= person.disabled_ms) {
        return Err(SessionError::Expired.into());
    }
    Ok(person.rights(*role))
}

/// Authenticates the caller. Another site acts for the session whose token it forwards.
fn authenticate(
    site: &Context,
    listener: Listener,
    request: &Request,
    settings: &Settings,
) -> Result<Caller, ApiError> {
    let peer = request.extensions().get::<Peer>().ok_or_else(certificate_required)?;
    let token = match (listener, &peer.identity, bearer(request)) {
        (Listener::Certificates, Some(Ok(other)), Some(token)) if other.role == Role::Site => token,
        (Listener::Certificates, Some(identity), _) => {
            let identity = identity.clone().map_err(|error| wrong_role(error.to_string()))?;
            return Caller::new(site, identity, None, settings);
        }
        (Listener::Loopback | Listener::Console, _, Some(token)) => {
            site.logins.check_origin(request.headers())?;
            token
        }
        (Listener::Console, _, None) => {
            let message = "log in with a passkey, or with a link from `payswitch admin console`";
            return Err(ApiError::new(StatusCode::UNAUTHORIZED, "login_required", message));
        }
        _ => return Err(certificate_required()),
    };
    let session = site.logins.session(token, peer.address.ip(), settings)?;
    Caller::new(site, session.identity.clone(), Some(session), settings)
}

fn bearer(request: &Request) -> Option<&str> {
    let (scheme, token) = request.headers().get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn authorize(access: Access, caller: &Caller) -> Result<(), ApiError> {
    let Identity { role, name } = &caller.identity;
    if !access.admits(caller) {
        let what = if caller.session.is_some() { "session" } else { "certificate" };
        let has = caller.rights.role.map_or(role.label(), StaffRole::name);
        let staff = access.staff().iter().map(|role| role.name());
        let needed: Vec<_> = staff.chain(access.machine().map(Role::label)).collect();
        let needed = needed.join(" or ");
        let only_reads = *role == Role::Viewer && caller.session.is_none() && access.is_change();
        let hint = if only_reads {
            ": use your own profile (docs/back-office/staff.md#profiles)"
        } else {
            ""
        };
        return Err(wrong_role(format!(
            "the {what} of {name} has the role {has}, but this needs {needed}{hint}"
        )));
    }
    Ok(())
}

/// The name under which the log records a change.
fn operator(caller: &Caller) -> Result<ShortText, ApiError> {
    ShortText::new(caller.identity.name.as_bytes())
        .ok_or_else(|| wrong_role("the operator's name is not ASCII".to_owned()))
}

fn wrong_role(message: String) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, "wrong_role", message)
}

fn certificate_required() -> ApiError {
    let message = "authentication required: use a client certificate at admin.tls_listen, or log \
                   in to the console (`payswitch admin console`)";
    ApiError::new(StatusCode::FORBIDDEN, "client_certificate_required", message)
}
