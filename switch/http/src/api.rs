//! The entry point of all API requests: head size limit, routing, metrics and common headers.
//!
//! This is one function, because each of axum's layers costs several allocations per request.

use super::api_server::ApiServer;
use super::books;
use super::hold;
use super::problem::{HEAD_TOO_LARGE, Problem};
use super::request_metrics::Class;
use super::routes::{self, PaymentCall};
use super::server::{App, Peer};
use super::trace::{Trace, Tracer};
use axum::Router;
use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONNECTION, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderValue, Method};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use protocol::id::{MchId, OutTradeNo};
use std::sync::Arc;
use tower::ServiceExt;
use tower_http::normalize_path::NormalizePath;

type Request = hyper::Request<Incoming>;

/// The size limit of a request's path and headers together, in bytes.
const HEAD_MAX: usize = 16 << 10;

pub(super) struct Api {
    server: Arc<ApiServer>,
    router: NormalizePath<Router>,
    tracer: Tracer,
}

impl Api {
    pub(super) fn new(server: Arc<ApiServer>) -> Arc<Self> {
        let router = NormalizePath::trim_trailing_slash(routes::router(Arc::clone(&server)));
        Arc::new(Self { server, router, tracer: Tracer::default() })
    }

    async fn route(&self, mut request: Request, peer: &Peer) -> Response {
        request.extensions_mut().insert(peer.clone());
        let Ok(response) = self.router.clone().oneshot(request.map(Body::new)).await;
        response
    }

    fn finish(&self, trace: Trace, response: &mut Response) {
        self.server.metrics.count_response(response.status());
        self.tracer.finish(trace, response);
        let headers = response.headers_mut();
        headers.insert(CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
        headers.insert(X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
        if self.server.is_stopping() {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

impl App for Arc<Api> {
    async fn respond(self, request: Request, peer: Arc<Peer>) -> Response {
        let server = &*self.server;
        let _in_flight = server.metrics.begin(class(&request));
        let trace = Trace::of(&request);
        let result = async {
            check_head(&request)?;
            let Some((mch_id, out_trade_no)) =
                fast_path_ids(&request).filter(|_| !server.is_stopping())
            else {
                return Ok(self.route(request, &peer).await);
            };
            let call =
                PaymentCall::new(server, mch_id, out_trade_no, Some(&*peer), request.headers())?;
            let (headers, body) = {
                let (parts, body) = request.into_parts();
                (parts.headers, Body::new(body))
            };
            routes::put_payment(server, &call, headers, body).await
        };
        let mut response = result.await.unwrap_or_else(Problem::into_response);
        self.finish(trace, &mut response);
        response
    }
}

/// Returns the IDs if the request is a payment's PUT, which skips the router for speed. A path with
/// a trailing slash or percent-encoding does not parse here, and takes the router to the same
/// handler.
fn fast_path_ids(request: &Request) -> Option<(MchId, OutTradeNo)> {
    let path = (request.method() == Method::PUT).then(|| request.uri().path())?;
    let (mch_id, order) = path.strip_prefix("/v1/payments/")?.split_once('/')?;
    Some((MchId::parse(mch_id.as_bytes()).ok()?, OutTradeNo::parse(order.as_bytes()).ok()?))
}

fn class(request: &Request) -> Class {
    let headers = request.headers();
    if !request.uri().path().starts_with("/v1/") {
        Class::Other
    } else if !request.method().is_safe() {
        Class::Write
    } else if hold::preferred_wait(headers).or(hold::preferred_offer_wait(headers)).is_some() {
        Class::LongPoll
    } else {
        Class::Read
    }
}

fn check_head(request: &Request) -> Result<(), Problem> {
    if head_bytes(request) > HEAD_MAX {
        return Err(HEAD_TOO_LARGE.into());
    }
    match request.uri().path().strip_suffix('/') {
        Some(path) => books::reject_empty_id(&format!("/{}", path.trim_matches('/'))),
        None => Ok(()),
    }
}

fn head_bytes(request: &Request) -> usize {
    let path = request.uri().path_and_query().map_or(0, |path| path.as_str().len());
    let headers = request.headers().iter();
    path + headers.map(|(name, value)| name.as_str().len() + value.len() + 4).sum::<usize>()
}
