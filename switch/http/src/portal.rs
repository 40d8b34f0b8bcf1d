//! The merchants' portal: a page on the checkout's listener, and the routes behind it.
//!
//! payswitch stores no people. A platform that knows who is logged in requests a *ticket*, and
//! redirects the browser, which exchanges it for a *session*. Both are sealed with
//! `checkout.portal_key`, so the server stores nothing, and forged ones never reach a site.
//!
//! | file | what |
//! |---|---|
//! | `session` | what tickets and sessions contain, and when they expire |
//! | `api` | issuing tickets, on the API's listener |
//! | `exchange` | exchanging a ticket or the staff's link for a session |
//! | `routes` | the routes that need a session, each with its right |
//! | `admission` | the limits, and the check that a session's issuer still works |
//! | `page` | the page, whose scripts are in the folder of that name |

mod admission;
mod advice;
pub(crate) mod api;
mod exchange;
mod page;
mod refund;
mod routes;
mod session;

pub(crate) use admission::Admitted;
pub use routes::session_routes;
pub(crate) use session::{Issuer, Session};

use crate::api_server::ApiServer;
use crate::checkout::Checkout;
use crate::checkout::seal::Sealer;
use crate::config::checkout::CheckoutSection;
use crate::problem::{METHOD_NOT_ALLOWED, NO_SUCH_PATH, Problem};
use crate::{HttpError, proxies};
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{any, post};
use std::net::IpAddr;
use std::sync::Arc;

/// The state that the portal's requests share.
struct Portal {
    server: Arc<ApiServer>,
    checkout: Arc<Checkout>,
    limits: admission::Limits,
    link_limits: exchange::LinkLimits,
}

impl Portal {
    fn key(&self) -> Result<Arc<Sealer>, Problem> {
        self.checkout.portal_key().ok_or_else(|| NO_SUCH_PATH.into())
    }

    fn browser(&self, request: &Request) -> IpAddr {
        proxies::caller(self.checkout.proxies(), request.extensions().get(), request.headers())
    }
}

/// Reads `checkout.portal_key`, if it is set.
pub(crate) fn read_key(
    section: &CheckoutSection,
    link_key: &Sealer,
) -> Result<Option<Arc<Sealer>>, HttpError> {
    match section.portal_key.as_deref().map(Sealer::load).transpose()? {
        Some(key) if key.has_key_of(link_key) => Err(HttpError::ReusedPortalKey),
        key => Ok(key.map(Arc::new)),
    }
}

/// Returns everything below `/m`.
pub(crate) fn router<S>(server: &Arc<ApiServer>, checkout: &Arc<Checkout>) -> Router<S> {
    let portal = Arc::new(Portal {
        server: Arc::clone(server),
        checkout: Arc::clone(checkout),
        limits: admission::Limits::new(),
        link_limits: exchange::LinkLimits::new(),
    });
    routes::router(&portal)
        .merge(page::routes())
        .route("/m/api/session", post(exchange::exchange).with_state(Arc::clone(&portal)))
        .route("/m/api/{*unknown}", any(async || Problem::from(NO_SUCH_PATH)))
        .method_not_allowed_fallback(async || Problem::from(METHOD_NOT_ALLOWED))
        .route_layer(from_fn_with_state(portal, require_key))
        .with_state(Arc::clone(server))
}

/// Hides the portal unless it has a key, which a reload may add or remove.
async fn require_key(
    State(portal): State<Arc<Portal>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    portal.key()?;
    Ok(next.run(request).await)
}
