//! The routes that need a session. Most share their handlers with the API.
//!
//! Agreements and stores are absent on purpose: a session must never obtain a shopkeeper's
//! permanent URL.

use super::session::{Form, Session, ended};
use super::{Admitted, Portal, advice, refund};
use crate::api_server::ApiServer;
use crate::problem::Problem;
use crate::routes::now_ms;
use crate::{books, caller, shops};
use axum::Router;
use axum::extract::{Extension, Request, State};
use axum::handler::Handler;
use axum::http::header::AUTHORIZATION;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{self, MethodRouter};
use protocol::code::Code;
use std::sync::Arc;

/// What a route requires of a session.
#[derive(Clone, Copy)]
enum Right {
    /// Nothing. The handler confines a store's session to its store.
    Read,
    /// No store, because the response covers all of them.
    AllStores,
    Codes,
    /// A refund limit. The handler applies it, and the store.
    Refunds,
}

impl Right {
    fn check(self, session: &Session) -> Result<(), Problem> {
        let (is_granted, lack) = match self {
            Self::Read => return Ok(()),
            Self::AllStores => (session.store.is_none(), "is confined to one store"),
            Self::Codes => (session.codes && session.store.is_none(), "may not manage codes"),
            Self::Refunds => (!session.refund_limits.is_empty(), "may not refund"),
        };
        let denied = || Problem::of(Code::GatewayNotAllowed).because(format!("the session {lack}"));
        is_granted.then_some(()).ok_or_else(denied)
    }
}

#[rustfmt::skip]
fn table() -> Vec<Route> {
    vec![
        get("/merchant", Right::Read, merchant),
        get("/payments", Right::Read, books::payments),
        get("/totals", Right::Read, books::totals),
        get("/export", Right::Read, books::export),
        get("/receipt-keys", Right::Read, books::keys),
        get("/payments/{out_trade_no}/refunds", Right::Read, books::refunds),
        get("/payments/{out_trade_no}/receipt", Right::Read, books::receipt),
        get("/payments/{out_trade_no}/refunds/{out_refund_no}/receipt", Right::Read, books::refund_receipt),
        get("/payments/{out_trade_no}/advice", Right::Read, advice::payment),
        get("/payments/{out_trade_no}/refunds/{out_refund_no}/advice", Right::Read, advice::refund),
        get("/payments/{out_trade_no}/refundable", Right::Refunds, refund::refundable),
        post("/payments/{out_trade_no}/refunds", Right::Refunds, refund::refund),
        get("/statement", Right::AllStores, books::statement),
        get("/operations", Right::AllStores, books::operations),
        get("/codes", Right::Codes, shops::list_codes),
        post("/codes", Right::Codes, shops::create_code),
        get("/codes/{code_id}/poster", Right::Codes, shops::poster),
        post("/codes/{code_id}/reset", Right::Codes, shops::reset_code),
        post("/codes/{code_id}/revoke", Right::Codes, shops::revoke_code),
    ]
}

struct Route {
    method: &'static str,
    path: String,
    right: Right,
    handler: MethodRouter<Arc<ApiServer>>,
}

fn get<T: 'static>(path: &str, right: Right, handler: impl Handler<T, Arc<ApiServer>>) -> Route {
    Route { method: "GET", path: format!("/m/api{path}"), right, handler: routing::get(handler) }
}

fn post<T: 'static>(path: &str, right: Right, handler: impl Handler<T, Arc<ApiServer>>) -> Route {
    Route { method: "POST", path: format!("/m/api{path}"), right, handler: routing::post(handler) }
}

/// Returns the method and path of each portal route that needs a session, for tests of them all.
pub fn session_routes() -> Vec<(&'static str, String)> {
    table().into_iter().map(|route| (route.method, route.path)).collect()
}

pub(super) fn router(portal: &Arc<Portal>) -> Router<Arc<ApiServer>> {
    table().into_iter().fold(Router::new(), |router, Route { path, right, handler, .. }| {
        let guard = from_fn_with_state((Arc::clone(portal), right), guard);
        router.route(&path, handler.route_layer(guard))
    })
}

/// Admits the request, and passes the result on to [`books::MerchantCall`].
async fn guard(
    State((portal, right)): State<(Arc<Portal>, Right)>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let header = request.headers().get(AUTHORIZATION);
    let token = header.and_then(|it| caller::bearer(it.as_bytes())).ok_or_else(ended)?;
    let session = Session::open(&*portal.key()?, Form::Token, token)?;
    session.check_expiry(Form::Token, now_ms())?;
    let (browser, changes) = (portal.browser(&request), !request.method().is_safe());
    let admitted = portal.admit(session, browser, changes).await?;
    // This comes last, so that a session that has ended gets 401 on every route.
    right.check(&admitted.session)?;
    request.extensions_mut().insert(Arc::new(admitted));
    Ok(next.run(request).await)
}

async fn merchant(Extension(admitted): Extension<Arc<Admitted>>) -> books::Buffered {
    admitted.merchant.clone()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::portal::Issuer;

    #[test]
    fn only_a_session_with_a_refund_limit_may_refund() {
        let mut session = Session {
            mch_id: "M1".to_owned(),
            user: "li.na".to_owned(),
            store: None,
            refund_limits: [("CNY".to_owned(), 1)].into(),
            codes: true,
            return_url: None,
            issued_ms: 0,
            issuer: Issuer::Token { hash: "00".to_owned() },
            address: None,
        };
        assert!(Right::Refunds.check(&session).is_ok());
        session.refund_limits.clear();
        assert!(Right::Refunds.check(&session).is_err());
    }

    #[test]
    fn a_route_that_changes_something_needs_a_right_of_its_own() {
        let changes = Vec::from_iter(table().into_iter().filter(|it| it.method != "GET"));
        assert!(!changes.is_empty());
        for Route { path, right, .. } in changes {
            assert!(matches!(right, Right::Codes | Right::Refunds), "{path}");
        }
    }
}
