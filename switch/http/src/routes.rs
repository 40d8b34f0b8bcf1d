//! The HTTP API's routes, and the handlers that pass payments and refunds to the sites.

mod hints;
pub(super) mod share;

use super::api_server::ApiServer;
use super::caller::CallerAuth;
use super::capture::{CaptureMode, CaptureRequest};
use super::checkout::terms;
use super::fields::{ClientIp, Millis, Named, Notify, Signable, Tags, Truncated};
use super::hangup::Hangup;
use super::json::{self, Body as _, Fields, request};
use super::problem::{
    BODY_TOO_LARGE, METHOD_NOT_ALLOWED, NO_SUCH_PATH, Problem, REQUEST_TIMEOUT,
    UNSUPPORTED_ENCODING,
};
use super::server::Peer;
use super::{books, hold, openapi, proxies, reply, shedding};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Extension, FromRequestParts, Path, Request, State};
use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use bytes::Bytes;
use http_body_util::LengthLimitError;
use protocol::client::{Client, Signer};
use protocol::code::{Code, Method, Scene};
use protocol::id::{MchId, OutRefundNo, OutTradeNo};
use protocol::message::{Auth, Capture, Offer, OrderRef, OrderRequest, Pay, QueryRefund, Refund};
use protocol::money::{Amount, Currency};
use protocol::text::{REASON_MAX, TAG_VALUE_MAX};
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The size limit of a request's body, in bytes.
const BODY_MAX: usize = 16 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);

request! {
    /// A payment request. Retries with the same order ID and parameters never create a second
    /// payment.
    struct PayRequest {
        /// The amount in minor units: 1250 is 12.50 CNY.
        amount: Amount,
        /// The ISO 4217 currency code.
        currency: Currency,
        /// How the payer pays.
        method: Named<Method>,
        /// Where the payment happens.
        scene: Named<Scene>,
        /// The provider's token for the payer; never a card number. A `QR_CODE` payment needs none:
        /// whoever scans it pays.
        payer_token: Option<Signable<128>>,
        /// When the payment expires, in Unix milliseconds; at most 7 days ahead. The default is in
        /// 30 minutes. Authorisations and signed requests must state it.
        time_expire: Option<Millis>,
        /// `manual` only reserves the amount, until it is captured or closed, or `time_expire`.
        capture: Option<Named<CaptureMode>>,
        /// The description that the payer sees, cut to 128 bytes. It is signed, stored and compared
        /// as the tag `subject`. A signed request is rejected instead of cut.
        subject: Option<Truncated<TAG_VALUE_MAX>>,
        /// Whether to send webhook events. A short non-empty string also enables them; `true`
        /// equals the string `yes`. A merchant's stored webhook receives them regardless.
        notify: Option<Notify>,
        /// The paying device.
        device_id: Option<Signable<64>>,
        /// The payer's IP address.
        client_ip: Option<ClientIp>,
        /// Your own metadata, as names and values.
        tags: Tags,
    }
}

request! {
    /// A refund request. Retries with the same refund ID and amount never create a second refund.
    struct RefundRequest {
        /// The amount in minor units.
        amount: Amount,
        /// The payment's currency.
        currency: Currency,
        /// The reason for the refund, shown to the payer and to operators. It is cut to 80 bytes of
        /// UTF-8, where each of % & = counts as three. A signed request is rejected instead.
        reason: Option<Truncated<REASON_MAX>>,
    }
}

request! {
    /// Nothing.
    struct Nothing {}
}

pub(super) const PAYMENT: &str = "/v1/payments/{mch_id}/{out_trade_no}";
pub(super) const CAPTURE: &str = "/v1/payments/{mch_id}/{out_trade_no}/capture";
pub(super) const CLOSE: &str = "/v1/payments/{mch_id}/{out_trade_no}/close";
pub(super) const REVERSE: &str = "/v1/payments/{mch_id}/{out_trade_no}/reverse";
pub(super) const REFUND: &str = "/v1/payments/{mch_id}/{out_trade_no}/refunds/{out_refund_no}";

pub(super) fn router(server: Arc<ApiServer>) -> Router {
    Router::new()
        .route(PAYMENT, put(pay).get(query))
        .route(CAPTURE, post(capture))
        .route(CLOSE, post(close))
        .route(REVERSE, post(reverse))
        .route(REFUND, put(refund).get(query_refund))
        .route(share::SHARE, put(share::create).get(share::query))
        .merge(super::shops::routes())
        .merge(super::agreements::routes())
        .merge(books::routes())
        .merge(super::checkout::api::routes())
        .merge(super::portal::api::routes())
        .route("/openapi.json", get(openapi_json))
        .route("/docs", get(openapi::reference::page))
        .route("/ready", get(ready))
        .route("/metrics", get(metrics))
        .method_not_allowed_fallback(async |it: Request| hints::reject(METHOD_NOT_ALLOWED, &it))
        .fallback(async |it: Request| hints::reject(NO_SUCH_PATH, &it))
        .with_state(server)
}

/// An API call about a payment: its IDs, the caller's credentials, and how long it may wait.
pub(super) struct PaymentCall {
    mch_id: MchId,
    out_trade_no: OutTradeNo,
    auth: CallerAuth,
    wait: Option<Duration>,
    /// Whether the wait also ends when the payer must act.
    for_offer: bool,
    hangup: Hangup,
}

struct RefundCall {
    call: PaymentCall,
    out_refund_no: OutRefundNo,
}

pub(super) struct PathParams(HashMap<String, String>);

const ID_FORMAT: &str = "expected 1 to 32 characters of 0-9 A-Z a-z _ - | *";

impl PathParams {
    /// Extracts the parameters, or rejects the request if the server is stopping.
    pub(super) async fn read(parts: &mut Parts, server: &ApiServer) -> Result<Self, Problem> {
        if server.is_stopping() {
            return Err(Problem::of(Code::Draining));
        }
        match Path::from_request_parts(parts, &()).await {
            Ok(Path(params)) => Ok(Self(params)),
            Err(_) => Err(Problem::of(Code::InvalidField).because("the path is not UTF-8")),
        }
    }

    pub(super) fn mch_id(&self) -> Result<MchId, Problem> {
        MchId::parse(self.raw("mch_id"))
            .map_err(|_| invalid("mch_id", "expected 1 to 32 characters of 0-9 A-Z a-z _ -"))
    }

    pub(super) fn out_trade_no(&self) -> Result<OutTradeNo, Problem> {
        OutTradeNo::parse(self.raw("out_trade_no")).map_err(|_| invalid("out_trade_no", ID_FORMAT))
    }

    pub(super) fn out_refund_no(&self) -> Result<OutRefundNo, Problem> {
        OutRefundNo::parse(self.raw("out_refund_no"))
            .map_err(|_| invalid("out_refund_no", ID_FORMAT))
    }

    pub(super) fn signing_id(&self) -> Result<OutTradeNo, Problem> {
        OutTradeNo::parse(self.raw("signing_id")).map_err(|_| invalid("signing_id", ID_FORMAT))
    }

    pub(super) fn raw(&self, name: &str) -> &[u8] {
        self.0.get(name).map_or(b"", |value| value.as_bytes())
    }
}

impl PaymentCall {
    async fn read(parts: &mut Parts, server: &ApiServer) -> Result<(Self, PathParams), Problem> {
        let params = PathParams::read(parts, server).await?;
        let (mch_id, out_trade_no) = (params.mch_id()?, params.out_trade_no()?);
        Ok((
            Self::new(server, mch_id, out_trade_no, parts.extensions.get(), &parts.headers)?,
            params,
        ))
    }

    pub(super) fn new(
        server: &ApiServer,
        mch_id: MchId,
        out_trade_no: OutTradeNo,
        peer: Option<&Peer>,
        headers: &HeaderMap,
    ) -> Result<Self, Problem> {
        let caller = proxies::caller(&server.proxies, peer, headers);
        let auth = server.callers.authorise(headers, peer, caller, &mch_id)?;
        let offer_wait = hold::preferred_offer_wait(headers);
        let (wait, for_offer) =
            (offer_wait.or_else(|| hold::preferred_wait(headers)), offer_wait.is_some());
        let hangup = peer.map(|peer| peer.hangup.clone()).unwrap_or_default();
        Ok(Self { mch_id, out_trade_no, auth, wait, for_offer, hangup })
    }

    /// Returns a client that stops retrying once the caller has disconnected, because the caller
    /// may have collected the money by other means.
    fn until_hangup(&self, client: &Client) -> Client {
        let caller = self.hangup.enable_probe();
        client.retrying_while(move || !caller.has_left())
    }

    /// Returns the wait for the wire, where 0 means the site's own limit.
    fn wait_ms(&self) -> u32 {
        self.wait.map_or(0, |wait| wait.as_millis().try_into().unwrap_or(u32::MAX).max(1))
    }

    /// The wire form of an optional text.
    fn text<'a, const MAX: usize>(
        &self,
        field: &str,
        text: Option<&'a Truncated<MAX>>,
    ) -> Result<&'a [u8], Problem> {
        let Some(text) = text else { return Ok(b"") };
        text.for_request(self.auth.signed_at_ms.is_some()).map_err(|why| invalid(field, &why))
    }

    fn signer(&self) -> &Signer {
        &self.auth.signer
    }

    /// Records the outcome of authentication, and adds the signer's clock offset, which only this
    /// server knows, to a stale-timestamp error.
    fn finish(&self, result: Result<Response, Problem>) -> Result<Response, Problem> {
        self.auth.finish(result).map_err(|problem| match self.auth.signed_at_ms {
            Some(signed_ms) if problem.is(Code::StaleTimestamp) => {
                let (now_ms, signed_ms) = (i128::from(now_ms()), i128::from(signed_ms));
                let (off_ms, side) = ((signed_ms - now_ms).abs(), signed_ms > now_ms);
                let side = if side { "ahead of" } else { "behind" };
                problem.because(format!("the timestamp is {off_ms} ms {side} the server's clock"))
            }
            _ => problem,
        })
    }

    /// Fails if a refund or share conflicts because its order ID is a payment link's. This takes an
    /// extra query, because the QUIC client drops the link's terms from such replies.
    async fn rule_out_link(&self, server: &ApiServer, code: Code) -> Result<(), Problem> {
        if code == Code::IdempotencyConflict
            && let Ok(Some(_)) = Box::pin(terms::find(server, self.mch_id, self.out_trade_no)).await
        {
            return Err(Problem::link_conflict(&self.mch_id, &self.out_trade_no));
        }
        Ok(())
    }

    fn order(&self) -> OrderRef {
        OrderRef::OutTradeNo(self.out_trade_no)
    }
}

pub(super) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as u64)
}

fn invalid(field: &str, why: &str) -> Problem {
    Problem::of(Code::InvalidField).field(field, why)
}

impl FromRequestParts<Arc<ApiServer>> for PaymentCall {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        server: &Arc<ApiServer>,
    ) -> Result<Self, Problem> {
        Self::read(parts, server).await.map(|(call, _)| call)
    }
}

impl FromRequestParts<Arc<ApiServer>> for RefundCall {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        server: &Arc<ApiServer>,
    ) -> Result<Self, Problem> {
        let (call, params) = PaymentCall::read(parts, server).await?;
        Ok(Self { call, out_refund_no: params.out_refund_no()? })
    }
}

fn is_compressed(headers: &HeaderMap) -> bool {
    let values = headers.get_all(CONTENT_ENCODING).iter().chain(headers.get_all(TRANSFER_ENCODING));
    let mut codings = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    // Other values are ignored: some clients put a character set there.
    let known = ["gzip", "x-gzip", "deflate", "br", "zstd", "compress", "x-compress"];
    codings.any(|it| known.iter().any(|name| it.trim_ascii().eq_ignore_ascii_case(name.as_bytes())))
}

/// Reads and parses a JSON body.
pub(super) async fn read<T: json::Body>(headers: &HeaderMap, body: Body) -> Result<T, Problem> {
    T::read(Fields::parse(&receive(headers, body).await?)?)
}

/// Reads a body, within the limits on its size and time.
async fn receive(headers: &HeaderMap, body: Body) -> Result<Bytes, Problem> {
    if is_compressed(headers) {
        return Err(UNSUPPORTED_ENCODING.into());
    }
    let announced =
        headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    // Reject before a client that waits for 100 Continue sends the body.
    if announced.is_some_and(|length: u64| length > BODY_MAX as u64) {
        return Err(BODY_TOO_LARGE.into());
    }
    let body = tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, BODY_MAX)).await;
    body.map_err(|_| REQUEST_TIMEOUT)?.map_err(|error| {
        match error.into_inner().is::<LengthLimitError>() {
            true => BODY_TOO_LARGE.into(),
            false => Problem::of(Code::MalformedBody).because("the request body is incomplete"),
        }
    })
}

async fn pay(
    State(server): State<Arc<ApiServer>>,
    call: PaymentCall,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    put_payment(&server, &call, headers, body).await
}

pub(super) async fn put_payment(
    server: &ApiServer,
    call: &PaymentCall,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    // Even a payment that is shed is read, because an unread body would close its connection.
    let bytes = receive(&headers, body).await?;
    // The next request can then reuse this memory while it is in the CPU's cache.
    drop(headers);
    if shedding::rejects(&call.mch_id) {
        server.shed.add(1);
        let detail = "the HTTP API server is overloaded; an earlier request may have succeeded";
        return Err(Problem::of(Code::Overloaded).because(detail));
    }
    let mut body = PayRequest::read(Fields::parse(&bytes)?)?;
    drop(bytes);
    if let Some(subject) = &body.subject {
        let subject = call.text("subject", Some(subject))?;
        body.tags = body.tags.with_subject(subject).map_err(|why| invalid("subject", why))?;
    }
    if body.time_expire.is_none() && call.auth.signed_at_ms.is_some() {
        return Err(invalid("time_expire", "is required in a signed request"));
    }
    let pay = Pay {
        mch_id: call.mch_id,
        out_trade_no: call.out_trade_no,
        amount: body.amount,
        currency: body.currency,
        method: body.method.0,
        scene: body.scene.0,
        payer_token: body.payer_token.as_ref().map_or(b"", |token| token.0.as_bytes()),
        device_id: body.device_id.as_ref().map_or(b"", |device| device.0.as_bytes()),
        client_ip: body.client_ip.map_or([0; 16], |address| address.0),
        time_expire_ms: body.time_expire.map_or(0, |time| time.0),
        notify: body.notify.as_ref().map_or(b"", |notify| notify.0.as_bytes()),
        wait_ms: call.wait_ms(),
        tags: body.tags.wire(),
        auth: Auth::NONE,
        second: Auth::NONE,
    };
    let (pay, signer, within) = (&pay, call.signer(), server.deadline);
    let capture = body.capture.map_or(CaptureMode::Automatic, |mode| mode.0);
    let send = |sender: Client| async move {
        match capture {
            CaptureMode::Automatic => sender.pay(pay, signer, within).await,
            CaptureMode::Manual => sender.authorise(pay, signer, within).await,
        }
    };
    let until = hold::deadline(call.wait);
    let client = server.client.acquire().await?;
    let mut response = send(call.until_hangup(&client)).await?;
    shedding::record(&call.mch_id, response.reply.code);
    if call.for_offer {
        // Poll by repeating the idempotent payment, because its signature is not valid for a query.
        let (replayed, retry) =
            (response.reply.replayed, |it: Arc<Client>, _| send(call.until_hangup(&it)));
        response =
            Box::pin(hold::await_offer(server, call.mch_id, until, &call.hangup, response, retry))
                .await;
        response.reply.replayed = replayed;
    }
    let warning = body.notify.as_ref().and_then(Notify::warning);
    call.finish(reply::payment_with_warning(
        warning,
        &call.mch_id,
        &call.out_trade_no,
        &response.reply,
        response.parts(),
    ))
}

async fn query(
    State(server): State<Arc<ApiServer>>,
    call: PaymentCall,
    uri: Uri,
) -> Result<Response, Problem> {
    let (until, signer) = (hold::deadline(call.wait), call.signer());
    let request = &OrderRequest { wait_ms: hold::ROUND_MS, ..order_request(&call, refresh(&uri)?) };
    let (server, call, within) = (&*server, &call, server.deadline);
    let fetch = || async move {
        let client = server.client.acquire().await?;
        let response = call.until_hangup(&client).query(request, signer, within).await;
        response.map_err(|error| Problem::from(error).for_read())
    };
    let watch =
        |client: Arc<Client>, poll| async move { client.long_poll(request, poll, signer).await };
    let (first, first_ms) = (fetch().await?, now_ms());
    let mut response = match call.for_offer {
        true => hold::await_offer(server, call.mch_id, until, &call.hangup, first, watch).await,
        false => hold::await_final(server, call.mch_id, until, &call.hangup, first, watch).await,
    };
    // The offer may have expired since the newest response.
    if Offer::of(response.parts()).is_some_and(|it| (first_ms..now_ms()).contains(&it.until_ms)) {
        response = fetch().await?;
    }
    let payment =
        reply::payment(&call.mch_id, &call.out_trade_no, &response.reply, response.parts());
    call.finish(payment).map_err(Problem::for_read)
}

async fn capture(
    State(server): State<Arc<ApiServer>>,
    call: PaymentCall,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let CaptureRequest { amount, currency } = read(&headers, body).await?;
    let (mch_id, order, wait_ms) = (call.mch_id, call.order(), call.wait_ms());
    let capture = Capture { mch_id, order, amount, currency, wait_ms, auth: Auth::NONE };
    let client = server.client.acquire().await?;
    let response =
        call.until_hangup(&client).capture(&capture, call.signer(), server.deadline).await?;
    call.finish(reply::payment(&call.mch_id, &call.out_trade_no, &response.reply, response.parts()))
}

async fn close(
    State(server): State<Arc<ApiServer>>,
    call: PaymentCall,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let Nothing {} = read(&headers, body).await?;
    let request = order_request(&call, false);
    let client = server.client.acquire().await?;
    let response =
        call.until_hangup(&client).close(&request, call.signer(), server.deadline).await?;
    call.finish(reply::cancellation(
        &call.mch_id,
        &call.out_trade_no,
        &response.reply,
        response.parts(),
    ))
}

async fn reverse(
    State(server): State<Arc<ApiServer>>,
    call: PaymentCall,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let Nothing {} = read(&headers, body).await?;
    let request = order_request(&call, false);
    let client = server.client.acquire().await?;
    let response =
        call.until_hangup(&client).reverse(&request, call.signer(), server.deadline).await?;
    call.finish(reply::reversal(
        &call.mch_id,
        &call.out_trade_no,
        &response.reply,
        response.parts(),
    ))
}

fn order_request(call: &PaymentCall, refresh: bool) -> OrderRequest<'static> {
    let (mch_id, order, wait_ms) = (call.mch_id, call.order(), call.wait_ms());
    OrderRequest { mch_id, order, refresh, wait_ms, auth: Auth::NONE }
}

/// Parses `?refresh=true`, which makes the site query the provider too.
fn refresh(uri: &Uri) -> Result<bool, Problem> {
    match uri.query() {
        None | Some("" | "refresh=false") => Ok(false),
        Some("refresh=true") => Ok(true),
        Some(_) => Err(Problem::of(Code::InvalidField)
            .because("the only allowed query parameter is refresh=true or refresh=false")),
    }
}

async fn refund(
    State(server): State<Arc<ApiServer>>,
    RefundCall { call, out_refund_no }: RefundCall,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let body: RefundRequest = read(&headers, body).await?;
    let refund = Refund {
        mch_id: call.mch_id,
        order: call.order(),
        out_refund_no,
        amount: body.amount,
        currency: body.currency,
        reason: call.text("reason", body.reason.as_ref())?,
        wait_ms: call.wait_ms(),
        auth: Auth::NONE,
    };
    let client = server.client.acquire().await?;
    let response =
        call.until_hangup(&client).refund(&refund, call.signer(), server.deadline).await?;
    call.rule_out_link(&server, response.reply.code).await?;
    call.finish(reply::refund(&call.mch_id, &call.out_trade_no, &out_refund_no, &response))
}

async fn query_refund(
    State(server): State<Arc<ApiServer>>,
    RefundCall { call, out_refund_no }: RefundCall,
) -> Result<Response, Problem> {
    let (mch_id, order, auth) = (call.mch_id, call.order(), Auth::NONE);
    let query = &QueryRefund { mch_id, order, out_refund_no, auth };
    let (until, signer, within) = (hold::deadline(call.wait), call.signer(), server.deadline);
    let first = call
        .until_hangup(&*server.client.acquire().await?)
        .query_refund(query, signer, within)
        .await;
    let first = first.map_err(|error| Problem::from(error).for_read())?;
    let watch = |client: Arc<Client>, poll| async move {
        client.long_poll_refund(query, poll, signer).await
    };
    let response = hold::await_final(&server, mch_id, until, &call.hangup, first, watch).await;
    call.rule_out_link(&server, response.reply.code).await?;
    call.finish(reply::refund(&call.mch_id, &call.out_trade_no, &out_refund_no, &response))
        .map_err(Problem::for_read)
}

async fn ready(State(server): State<Arc<ApiServer>>) -> (StatusCode, &'static str) {
    match server.not_ready() {
        None => (StatusCode::OK, "ready\n"),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, why),
    }
}

async fn openapi_json() -> Response {
    static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| openapi::document().to_string().into());
    let kind = HeaderValue::from_static("application/json");
    ([(CONTENT_TYPE, kind)], DOCUMENT.clone()).into_response()
}

/// Serves only this machine and `http.metrics_from`, and no request that a proxy has relayed.
async fn metrics(
    State(server): State<Arc<ApiServer>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    if !proxies::comes_directly_from(&server.metrics_from, &peer, &headers) {
        return Err(Problem::from(NO_SUCH_PATH)
            .because("/metrics is available only from localhost and http.metrics_from"));
    }
    let kind = HeaderValue::from_static(crate::metrics::page::CONTENT_TYPE);
    Ok(([(CONTENT_TYPE, kind)], server.render_metrics(None)).into_response())
}
