//! The checkout's routes for payers. None takes an order ID, and no GET starts a payment.

use super::cookies::{Cookie, SignIn};
use super::device::Device;
use super::limits::HEAVY_COST;
use super::rejection::Rejection;
use super::status::{self, Action, Status};
use super::tries::Position;
use super::visit::{Progress, Visit};
use super::{Checkout, oauth, page, pay, purchase, verification};
use crate::api_server::ApiServer;
use crate::{portal, proxies};
use axum::Router;
use axum::extract::{FromRequestParts, State};
use axum::http::header::{self, CACHE_CONTROL, CONNECTION, CONTENT_TYPE, RETRY_AFTER};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::middleware::map_response_with_state;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use protocol::id::MchId;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use switch_base::qr;
use tracing::warn;

/// The content security policy. It allows child frames, which wallets' bridges may signal through.
pub(super) const POLICY: &str = "script-src 'self'; style-src 'self'; img-src 'self' data:; \
    connect-src 'self'; object-src 'none'; base-uri 'none'; frame-ancestors 'none'";

#[derive(Clone)]
pub(super) struct PublicState {
    pub(super) server: Arc<ApiServer>,
    pub(super) checkout: Arc<Checkout>,
}

impl PublicState {
    /// Logs each cause at most once a minute.
    pub(super) fn warn(&self, cause: &str, detail: &str) {
        if self.checkout.limits.warnings.take(cause).is_ok() {
            warn!("checkout: {cause}: {detail}");
        }
    }
}

/// The sender of a request.
#[derive(Clone)]
pub(super) struct Browser {
    pub(super) public: PublicState,
    pub(super) headers: HeaderMap,
    pub(super) address: IpAddr,
    pub(super) device: Device,
}

impl Browser {
    pub(super) fn of(parts: &Parts, public: &PublicState) -> Self {
        let (headers, peer) = (parts.headers.clone(), parts.extensions.get());
        let address = proxies::caller(&public.checkout.config.proxies, peer, &headers);
        // Check only payers' paths, because a proxy's health checks carry no client address.
        if ["/c/", "/q/"].iter().any(|start| parts.uri.path().starts_with(start))
            && let Some(fault) =
                proxies::misconfiguration(&public.checkout.config.proxies, peer, &headers)
        {
            public.warn(
                "all payers appear to come from one proxy address, and share its rate limits",
                &fault,
            );
        }
        Self { public: public.clone(), device: Device::of(&headers), headers, address }
    }

    pub(super) fn cookie<C: Cookie>(&self) -> Option<C> {
        self.public.checkout.cookie(&self.headers)
    }

    fn or_error_page(&self, result: Result<Response, Rejection>) -> Response {
        result.unwrap_or_else(|rejection| page::error(self, rejection, None))
    }
}

impl FromRequestParts<PublicState> for Browser {
    type Rejection = Infallible;

    async fn from_request_parts(
        parts: &mut Parts,
        public: &PublicState,
    ) -> Result<Self, Infallible> {
        Ok(Self::of(parts, public))
    }
}

pub(super) fn app(public: PublicState) -> Router {
    Router::new()
        .route("/c/{mch_id}/{sealed}", get(link_page))
        .route("/c/{mch_id}/{sealed}/status", get(link_status))
        .route("/c/{mch_id}/{sealed}/link.svg", get(link_qr))
        .route("/c/{mch_id}/{sealed}/offer.svg", get(offer_qr))
        .route("/c/{mch_id}/{sealed}/pay", post(pay::start))
        .route("/c/{mch_id}/{sealed}/abandon", post(pay::abandon))
        .route("/q/{mch_id}/{code}", get(code_page))
        .route("/oauth", get(signed_in))
        .route("/back", get(back))
        .route("/ready", get(ready))
        .route("/checkout.css", get(page::style))
        .merge(super::store::routes(&public))
        .merge(portal::router(&public.server, &public.checkout))
        .fallback(other_path)
        .layer(map_response_with_state(public.clone(), add_headers))
        .with_state(public)
}

async fn add_headers(
    State(PublicState { checkout, .. }): State<PublicState>,
    mut response: Response,
) -> Response {
    let is_limited = response.status() == StatusCode::TOO_MANY_REQUESTS;
    let headers = response.headers_mut();
    for (name, value) in [
        (CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        // WeChat's H5 page requires a Referer, but must not get the link.
        (header::REFERRER_POLICY, "strict-origin"),
    ] {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    if is_limited {
        checkout.limited.fetch_add(1, Relaxed);
        headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    // Idle connections count against no merchant's limit, so keep-alive ends once a quarter of the
    // slots (one merchant's part) is in use.
    if checkout.slots.in_use() > checkout.slots.total / 4 {
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

async fn link_page(browser: Browser, visit: Result<Visit, Rejection>) -> Response {
    browser.or_error_page(show_link(visit).await)
}

async fn show_link(visit: Result<Visit, Rejection>) -> Result<Response, Rejection> {
    let visit = visit?;
    let current = visit.status(&visit.cached_progress().await?);
    match visit.link.code {
        // Another browser opened this purchase, so it gets a new one.
        Some(code) if !current.own => show_form(&visit.browser, visit.link.mch_id, code).await,
        _ => show(&visit, &current),
    }
}

async fn code_page(browser: Browser, uri: Uri) -> Response {
    browser.or_error_page(show_code(&browser, &uri).await)
}

async fn show_code(browser: &Browser, uri: &Uri) -> Result<Response, Rejection> {
    let (mch_id, code) = purchase::parse_code(uri.path()).ok_or(Rejection::NotFound)?;
    let Some(path) = uri.query().and_then(|query| browser.resumed_purchase(code, query)) else {
        return show_form(browser, mch_id, code).await;
    };
    let visit = Visit::open(browser.clone(), path).await?;
    show(&visit, &visit.status(&visit.cached_progress().await?))
}

async fn show_form(
    browser: &Browser,
    mch_id: MchId,
    code: [u8; 16],
) -> Result<Response, Rejection> {
    let visit = Visit::open(browser.clone(), purchase::scan(browser, mch_id, code).await?).await?;
    show(&visit, &visit.status(&Progress { position: Position::Free(1), declined: Vec::new() }))
}

fn show(visit: &Visit, current: &Status) -> Result<Response, Rejection> {
    let may_pay = [status::State::Open, status::State::Waiting, status::State::Closing];
    let needs_openid = visit.browser.device == Device::WeChat
        && may_pay.contains(&current.state)
        && visit.routes(Device::WeChat).iter().any(|route| route.is_up)
        && visit.payer().is_none();
    if needs_openid { oauth::begin(visit) } else { Ok(page::for_link(visit, current)) }
}

async fn link_status(visit: Visit, uri: Uri) -> Result<Response, Rejection> {
    if visit.limits().queries.is_scarce(visit.link.party()) {
        return Err(Rejection::Busy);
    }
    let progress = visit.cached_progress().await?;
    let current = visit.status(&progress);
    if let (Position::Open(open), true, Some("refresh")) =
        (&progress.position, current.own, uri.query())
    {
        visit.refresh(open.ordinal).await?;
    }
    let has_paid = current.own && current.state == status::State::Paid;
    let mut response = current.into_response();
    if has_paid {
        visit.remember_paid(&mut response)?;
    }
    Ok(response)
}

async fn link_qr(visit: Visit) -> Result<Response, Rejection> {
    visit.admit(HEAVY_COST)?;
    let path = visit.link.code_path().unwrap_or_else(|| visit.path.clone());
    image(&format!("{}{path}", visit.checkout().url()))
}

async fn offer_qr(visit: Visit) -> Result<Response, Rejection> {
    visit.admit(HEAVY_COST)?;
    // Bypass the cache, because another server may have just started the try.
    match visit.status(&visit.progress().await?).offer {
        Some(Action::Qr(text)) => image(&text),
        _ => Err(Rejection::NotFound),
    }
}

fn image(text: &str) -> Result<Response, Rejection> {
    let svg = qr::for_screen(text).ok_or(Rejection::NotFound)?;
    Ok(([(CONTENT_TYPE, "image/svg+xml")], svg).into_response())
}

async fn signed_in(browser: Browser, uri: Uri) -> Response {
    oauth::finish(browser.clone(), &uri).await.unwrap_or_else(|rejection| {
        page::error(&browser, rejection, browser.cookie::<SignIn>().map(|it| it.path))
    })
}

async fn back(browser: Browser) -> Response {
    let response =
        browser.last_link().map(|(link, path)| Redirect::to(&link.page_url(&path)).into_response());
    browser.or_error_page(response.ok_or(Rejection::Returned))
}

async fn ready(State(public): State<PublicState>) -> StatusCode {
    public.server.not_ready().map_or(StatusCode::OK, |_| StatusCode::SERVICE_UNAVAILABLE)
}

async fn other_path(browser: Browser, uri: Uri) -> Response {
    browser.or_error_page(verification::get(&browser, uri.path()).await)
}
