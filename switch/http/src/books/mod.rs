//! A merchant's books: lists, totals, export and receipts. A site makes every answer.
//!
//! Only a token or a certificate opens them. A merchant's signature does not: the front cannot
//! verify it, and no switch sees these requests.

pub(super) mod openapi;
mod sites;

use super::front::Front;
use super::hold::{Held, Place};
use super::problem::{BOOKS_UNAVAILABLE, NO_ANSWER, NO_SUCH_PATH, OLD_HTTP, Problem};
use super::routes::{self, Names};
use super::{proxies, stream};
use crate::config::http::HttpConfig;
use axum::Router;
use axum::extract::{FromRequestParts, State};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, RETRY_AFTER};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode, Version};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use protocol::client::ForcedOut;
use protocol::client::Signer;
use protocol::code::{Code, OrderState};
use protocol::id::{MchId, OutRefundNo, OutTradeNo};
use protocol::message::{Auth, OrderRef, OrderRequest, QueryRefund};
use rustls::ClientConfig;
use sites::{Sites, Unanswered};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The header in which a gateway names its caller to a site.
pub const CALLER: HeaderName = HeaderName::from_static("payswitch-caller");
/// The header of an export that says up to when it is complete.
pub const AS_OF: HeaderName = HeaderName::from_static("payswitch-as-of");

const PAYMENTS: &str = "/v1/payments/{mch_id}";
const TOTALS: &str = "/v1/totals/{mch_id}";
const EXPORT: &str = "/v1/export/{mch_id}";
const REFUNDS: &str = "/v1/payments/{mch_id}/{out_trade_no}/refunds";
const RECEIPT: &str = "/v1/payments/{mch_id}/{out_trade_no}/receipt";
const REFUND_RECEIPT: &str = "/v1/payments/{mch_id}/{out_trade_no}/refunds/{out_refund_no}/receipt";
const KEYS: &str = "/v1/receipt-keys";

/// Most requests under way to the sites, and most of one merchant. The sites have fewer places; these
/// bounds keep callers from using up the connections that operators need there.
const ASKING_MAX: usize = 16;
const OF_MERCHANT_MAX: usize = 4;
const QUERY_BYTES_MAX: usize = 4 << 10;
/// Above the longest totals.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// Anybody may ask for the keys, so a site is asked for them only this often.
const KEYS_KEPT: Duration = Duration::from_secs(1);

/// The front's way to the books.
pub(super) struct Books {
    pub(super) sites: Sites,
    asking: Held,
    /// Queries of agreements, and their cancellations.
    agreements: [Held; 2],
    /// The sites' last word about the keys, and when it came.
    keys: tokio::sync::Mutex<Option<(Instant, Result<Whole, Problem>)>>,
}

impl Books {
    pub(super) fn new(config: &HttpConfig, tls: Arc<ClientConfig>, forced_out: ForcedOut) -> Self {
        let asking = Held::new(ASKING_MAX, OF_MERCHANT_MAX);
        let agreements = [(); 2].map(|()| Held::new(ASKING_MAX / 2, OF_MERCHANT_MAX));
        Self {
            sites: Sites::new(config, tls, forced_out),
            asking,
            agreements,
            keys: Default::default(),
        }
    }

    pub(super) fn set_sites(&self, config: &HttpConfig) {
        self.sites.set(config);
    }

    /// Connections from now on show this certificate.
    pub(super) fn replace(&self, tls: Arc<ClientConfig>) {
        self.sites.replace(tls);
    }
}

pub(super) fn routes() -> Router<Arc<Front>> {
    Router::new()
        .route(PAYMENTS, get(async |asked: Asked| asked.relay("lines", &asked.query).await))
        .route(TOTALS, get(async |asked: Asked| asked.relay("totals", &asked.query).await))
        .route(EXPORT, get(export))
        .route(REFUNDS, get(refunds))
        .route(RECEIPT, get(receipt))
        .route(REFUND_RECEIPT, get(refund_receipt))
        .route(KEYS, get(keys))
}

/// Refuses the path of a list that came with a slash at its end. That is the path of a payment or
/// refund whose number is empty, and its caller would take status 200 for an outcome.
pub(super) fn refuse_empty_number(trimmed_path: &str) -> Result<(), Problem> {
    let below = trimmed_path.strip_prefix("/v1/payments/").map(|rest| rest.split('/'));
    match below.map(Vec::from_iter).as_deref() {
        Some([_] | [_, _, "refunds"]) => Err(NO_SUCH_PATH.into()),
        _ => Ok(()),
    }
}

/// A request of a caller who may speak for its merchant.
pub(super) struct Asked {
    front: Arc<Front>,
    mch_id: MchId,
    caller: IpAddr,
    pub(super) names: Names,
    pub(super) query: String,
    _place: Place,
}

impl FromRequestParts<Arc<Front>> for Asked {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, front: &Arc<Front>) -> Result<Self, Problem> {
        let names = Names::read(parts, front).await?;
        let (mch_id, peer) = (names.mch_id()?, parts.extensions.get());
        let caller = proxies::caller(&front.proxies, peer, &parts.headers);
        let authority =
            front.callers.authorise_unsigned(&parts.headers, (peer, caller), &mch_id)?;
        if authority.is_api_token() {
            authority.finish(verify_at_leader(front, mch_id, &authority.signer).await)?;
        }
        let query = parts.uri.query().unwrap_or_default().to_owned();
        if query.len() > QUERY_BYTES_MAX {
            return Err(Problem::of(Code::InvalidField).because("the query string exceeds 4 KiB"));
        }
        let full = || {
            Problem::of(Code::Overloaded)
                .because("too many report queries are in progress; retry later")
        };
        let _place = front.books.asking.take(mch_id).ok_or_else(full)?;
        Ok(Self { front: Arc::clone(front), mch_id, caller, names, query, _place })
    }
}

/// Verifies an API token by querying an arbitrary order with it. The site that keeps the books
/// cannot decide: it may lag behind a revocation, while a query passes the leader's read barrier.
async fn verify_at_leader(front: &Front, mch_id: MchId, signer: &Signer) -> Result<(), Problem> {
    let order = OutTradeNo::parse(b"*").map_err(|_| Problem::of(Code::Internal))?;
    let order = OrderRef::OutTradeNo(order);
    let request = OrderRequest { mch_id, order, refresh: false, wait_ms: 0, auth: Auth::NONE };
    let response = front.way.client().await?.query(&request, signer, front.deadline).await;
    let response = response.map_err(|error| Problem::from(error).of_reading())?;
    match response.code {
        // The conflict means that a payment link has this ID.
        Code::OrderNotFound | Code::IdempotencyConflict => Ok(()),
        code => require_ok(code, response.retry_after_ms),
    }
}

impl Asked {
    /// The site takes the merchant from the path alone, and refuses one in the query.
    async fn get(&self, what: &str, query: &str) -> Result<Answer, Unanswered> {
        let path = format!("/v1/books/merchants/{}/{what}?{query}", self.mch_id);
        self.front.books.sites.get(&path, Some(self.caller), self.front.deadline).await
    }

    async fn relay(&self, what: &str, query: &str) -> Result<Whole, Problem> {
        Whole::read(self.get(what, query).await?, self.front.deadline).await
    }

    /// Frees its place among the reports, which a slow provider must not block.
    pub(super) fn for_agreement(self, cancels: bool) -> Result<Self, Problem> {
        let full = || Problem::of(Code::Overloaded).because("too many requests await Alipay");
        let place = self.front.books.agreements[usize::from(cancels)].take(self.mch_id);
        Ok(Self { _place: place.ok_or_else(full)?, ..self })
    }

    /// Has the merchant's leader execute a command for its codes, stores or agreements.
    pub(super) async fn command(
        &self,
        name: &str,
        fields: serde_json::Value,
    ) -> Result<Whole, Problem> {
        if !self.query.is_empty() {
            return Err(
                Problem::of(Code::InvalidField).because("this path accepts no query parameters")
            );
        }
        let (path, deadline) = (format!("/v1/shops/{}", self.mch_id), self.front.deadline);
        let body = serde_json::json!({ name: fields }).to_string().into();
        let sent =
            timeout(deadline, self.front.books.sites.post_to_leader(&path, self.caller, body));
        Whole::read(sent.await.map_err(|_| NO_ANSWER)??, deadline).await
    }

    /// The number of a request about one payment. Such a request has no filters.
    fn out_trade_no(&self) -> Result<OutTradeNo, Problem> {
        if !self.query.is_empty() {
            return Err(
                Problem::of(Code::InvalidField).because("this path accepts no query parameters")
            );
        }
        self.names.out_trade_no()
    }

    fn signer(&self) -> Signer {
        Signer::certificate().for_caller(self.caller)
    }

    /// The payment's end, as its leader says; `None`: not yet.
    pub(super) async fn payment_finished(
        &self,
        out_trade_no: OutTradeNo,
    ) -> Result<Option<Finished>, Problem> {
        let (mch_id, order) = (self.mch_id, OrderRef::OutTradeNo(out_trade_no));
        let request = OrderRequest { mch_id, order, refresh: false, wait_ms: 0, auth: Auth::NONE };
        let client = self.front.way.client().await?;
        let told = client.query(&request, &self.signer(), self.front.deadline).await;
        let told = told.map_err(|error| Problem::from(error).of_reading())?;
        require_ok(told.code, told.retry_after_ms)?;
        if told.transaction_id.is_none() {
            let why = "this order ID was closed before any payment request arrived";
            return Err(Problem::of(Code::OrderNotFound).because(why));
        }
        let refunded = if told.state == OrderState::Paid { told.refunded } else { 0 };
        Ok(told.state.is_final().then_some(Finished { at: told.finished_at_ms, refunded }))
    }

    /// Likewise of a refund.
    async fn refund_finished(
        &self,
        out_trade_no: OutTradeNo,
        out_refund_no: OutRefundNo,
    ) -> Result<Option<Finished>, Problem> {
        let (mch_id, order) = (self.mch_id, OrderRef::OutTradeNo(out_trade_no));
        let request = QueryRefund { mch_id, order, out_refund_no, auth: Auth::NONE };
        let client = self.front.way.client().await?;
        let told = client.query_refund(&request, &self.signer(), self.front.deadline).await;
        let told = told.map_err(|error| Problem::from(error).of_reading())?;
        require_ok(told.code, told.retry_after_ms)?;
        Ok(super::hold::Told::is_final(&told)
            .then_some(Finished { at: told.finished_at_ms, refunded: 0 }))
    }

    /// The receipt of what has these `numbers`, or 202 while it is not final or not booked.
    async fn receipt(
        &self,
        numbers: &str,
        finished: Option<Finished>,
    ) -> Result<Response, Problem> {
        let Some(Finished { at, refunded }) = finished else { return Ok(no_receipt_yet(false)) };
        match self.get("receipt", &format!("{numbers}&at={at}")).await {
            Ok(answer) => {
                let receipt = Whole::read(answer, self.front.deadline).await?;
                let is_stale = stated_refunds(&receipt.1).is_some_and(|stated| stated < refunded);
                Ok(if is_stale { no_receipt_yet(true) } else { receipt.into_response() })
            }
            Err(Unanswered::NotBooked) => Ok(no_receipt_yet(true)),
            Err(Unanswered::Problem(problem)) => Err(problem),
        }
    }
}

/// What the leader knows of a final payment or refund. The books may not have it all yet.
pub(super) struct Finished {
    at: u64,
    refunded: i64,
}

/// The `refunded` of a receipt that a site has just signed.
fn stated_refunds(jws: &[u8]) -> Option<i64> {
    let payload =
        data_encoding::BASE64URL_NOPAD.decode(jws.split(|it| *it == b'.').nth(1)?).ok()?;
    serde_json::from_slice::<serde_json::Value>(&payload).ok()?["refunded"].as_i64()
}

fn require_ok(code: Code, retry_after_ms: u32) -> Result<(), Problem> {
    match code {
        Code::Ok => Ok(()),
        code => Err(Problem::of(code).after(retry_after_ms).of_reading()),
    }
}

fn no_receipt_yet(is_final: bool) -> Response {
    let headers = [(CONTENT_TYPE, "application/json"), (RETRY_AFTER, "1")];
    let body = serde_json::json!({ "final": is_final }).to_string();
    (StatusCode::ACCEPTED, headers, body).into_response()
}

/// A number as a query's parameter. Of a number's characters only `|` must be encoded.
fn parameter(name: &str, number: impl ToString) -> String {
    format!("{name}={}", number.to_string().replace('|', "%7C"))
}

async fn refunds(asked: Asked) -> Result<Whole, Problem> {
    let out_trade_no = asked.out_trade_no()?;
    // Refunds follow the payment's end, which spares the search all earlier days. One day more
    // allows for leaders' clocks.
    let finished =
        asked.payment_finished(out_trade_no).await?.map_or_else(routes::now_ms, |it| it.at);
    let from = finished.saturating_sub(86_400_000);
    let query = format!("{}&from={from}", parameter("out_trade_no", out_trade_no));
    asked.relay("refunds", &query).await
}

async fn receipt(asked: Asked) -> Result<Response, Problem> {
    let out_trade_no = asked.out_trade_no()?;
    let finished = asked.payment_finished(out_trade_no).await?;
    asked.receipt(&parameter("out_trade_no", out_trade_no), finished).await
}

async fn refund_receipt(asked: Asked) -> Result<Response, Problem> {
    let (out_trade_no, out_refund_no) = (asked.out_trade_no()?, asked.names.out_refund_no()?);
    let finished = asked.refund_finished(out_trade_no, out_refund_no).await?;
    let numbers =
        [parameter("out_trade_no", out_trade_no), parameter("out_refund_no", out_refund_no)];
    asked.receipt(&numbers.join("&"), finished).await
}

async fn export(version: Version, asked: Asked) -> Result<Response, Problem> {
    if !stream::has_chunks(version) {
        return Err(Problem::from(OLD_HTTP).because(stream::NEEDS_CHUNKS));
    }
    let (head, mut file) = asked.get("export", &asked.query).await?.into_parts();
    let (writer, body) = stream::open();
    // Every early return drops the writer, which breaks the caller's connection.
    tokio::spawn(async move {
        while let Some(frame) = timeout(SILENCE_MAX, file.frame()).await.ok()? {
            writer.write(frame.ok()?.into_data().unwrap_or_default()).await.ok()?;
        }
        drop(asked);
        writer.finish().await.ok()
    });
    Ok((relayed(&head.headers), body).into_response())
}

/// How long an export may bring nothing. A search for few lines passes many files between them.
const SILENCE_MAX: Duration = Duration::from_secs(120);

async fn keys(State(front): State<Arc<Front>>) -> Result<Whole, Problem> {
    let mut kept = front.books.keys.lock().await;
    if let Some((_, keys)) = kept.as_ref().filter(|(at, _)| at.elapsed() < KEYS_KEPT) {
        return keys.clone();
    }
    let keys = match front.books.sites.get(KEYS, None, front.deadline).await {
        Ok(answer) => Whole::read(answer, front.deadline).await,
        Err(unanswered) => Err(unanswered.into()),
    };
    kept.insert((Instant::now(), keys)).1.clone()
}

type Answer = axum::http::Response<Incoming>;

/// The headers of a site's answer that the caller gets.
fn relayed(headers: &HeaderMap) -> HeaderMap {
    let names = [CONTENT_TYPE, CONTENT_DISPOSITION, AS_OF].into_iter();
    names.filter_map(|name| Some((name.clone(), headers.get(name)?.clone()))).collect()
}

/// A site's answer, read to its end.
#[derive(Clone)]
pub(super) struct Whole(HeaderMap, Bytes);

impl Whole {
    async fn read(answer: Answer, within: Duration) -> Result<Self, Problem> {
        let (head, body) = answer.into_parts();
        match timeout(within, Limited::new(body, ANSWER_BYTES_MAX).collect()).await {
            Ok(Ok(body)) => Ok(Self(relayed(&head.headers), body.to_bytes())),
            _ => {
                Err(Problem::from(BOOKS_UNAVAILABLE).because("the site's response was interrupted"))
            }
        }
    }
}

impl IntoResponse for Whole {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}
