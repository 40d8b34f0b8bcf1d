//! The routes that read a merchant's books (its ledger): lists, totals, exports and receipts. Sites
//! produce the responses, and this server relays them.
//!
//! Callers need a token or a certificate. A merchant's signature is not accepted: this server
//! cannot verify it, and no engine sees these requests.

pub(super) mod openapi;
mod sites;
mod store;

use super::agreements::Lane;
use super::api_server::ApiServer;
use super::caller::bearer;
use super::checkout::limits::Rate;
use super::hold::{Limiter, RequestPermit};
use super::portal::{Admitted, Session};
use super::problem::{BOOKS_UNAVAILABLE, NO_RESPONSE, NO_SUCH_PATH, OLD_HTTP, Problem};
use super::routes::{self, PathParams};
use super::{proxies, stream};
use crate::config::http::HttpConfig;
use axum::Router;
use axum::body::Body;
use axum::extract::{FromRequestParts, State};
use axum::http::header::{AUTHORIZATION, CONTENT_DISPOSITION, CONTENT_TYPE, RETRY_AFTER};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode, Version};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use protocol::client::{ForcedOut, Signer, WithParts};
use protocol::code::{Code, OrderState};
use protocol::id::{MchId, OutRefundNo, OutTradeNo};
use protocol::message::{Auth, OrderRef, OrderReply, OrderRequest, QueryRefund, RefundReply};
use rustls::ClientConfig;
use sites::{FetchError, Sites};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use switch_channel::percent;
use tokio::time::timeout;

/// The header in which a gateway passes its caller's IP address to a site.
pub const CALLER: HeaderName = HeaderName::from_static("payswitch-caller");
/// The header with the time up to which an export is complete.
pub const AS_OF: HeaderName = HeaderName::from_static("payswitch-as-of");

const PAYMENTS: &str = "/v1/payments/{mch_id}";
const TOTALS: &str = "/v1/totals/{mch_id}";
const EXPORT: &str = "/v1/export/{mch_id}";
const REFUNDS: &str = "/v1/payments/{mch_id}/{out_trade_no}/refunds";
const RECEIPT: &str = "/v1/payments/{mch_id}/{out_trade_no}/receipt";
const REFUND_RECEIPT: &str = "/v1/payments/{mch_id}/{out_trade_no}/refunds/{out_refund_no}/receipt";
const MERCHANT: &str = "/v1/merchants/{mch_id}";
const STATEMENT: &str = "/v1/statements/{mch_id}";
const OPERATIONS: &str = "/v1/operations/{mch_id}";
const KEYS: &str = "/v1/receipt-keys";

/// The limits on concurrent requests to the sites, overall and per merchant. The sites run fewer at
/// once; these limits keep callers from using up the connections that operators need.
const IN_FLIGHT_MAX: usize = 16;
const PER_MERCHANT_MAX: usize = 4;
/// How many verifications of one API token a minute are exempt from `query_per_minute`.
const EXEMPT_PER_MINUTE: u32 = 600;
const QUERY_BYTES_MAX: usize = 4 << 10;
/// The size limit of a site's response, which exceeds the largest totals.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// How long the receipt keys are cached, because anybody may request them.
const KEYS_TTL: Duration = Duration::from_secs(1);

/// The client of the sites that keep books.
pub(super) struct Books {
    pub(super) sites: Sites,
    reports: Limiter,
    /// By token, because a stranger must not use up a merchant's exemptions.
    exemptions: Rate,
    /// The limits for requests about agreements, by [`Lane`].
    agreements: [Limiter; 4],
    /// The cached response with the receipt keys, and when it arrived.
    keys: tokio::sync::Mutex<Option<(Instant, Result<Buffered, Problem>)>>,
}

impl Books {
    pub(super) fn new(config: &HttpConfig, tls: Arc<ClientConfig>, forced_out: ForcedOut) -> Self {
        let reports = Limiter::new(IN_FLIGHT_MAX, PER_MERCHANT_MAX);
        let agreements = [(); 4].map(|()| Limiter::new(IN_FLIGHT_MAX / 2, PER_MERCHANT_MAX));
        Self {
            sites: Sites::new(config, tls, forced_out),
            reports,
            exemptions: Rate::new(EXEMPT_PER_MINUTE, 60, 1 << 16),
            agreements,
            keys: Default::default(),
        }
    }

    pub(super) fn set_sites(&self, config: &HttpConfig) {
        self.sites.set(config);
    }

    /// Presents this certificate on new connections.
    pub(super) fn replace_tls(&self, tls: Arc<ClientConfig>) {
        self.sites.replace_tls(tls);
    }
}

pub(super) fn routes() -> Router<Arc<ApiServer>> {
    Router::new()
        .route(PAYMENTS, get(payments))
        .route(TOTALS, get(totals))
        .route(EXPORT, get(export))
        .route(REFUNDS, get(refunds))
        .route(RECEIPT, get(receipt))
        .route(REFUND_RECEIPT, get(refund_receipt))
        .route(MERCHANT, get(merchant))
        .route(STATEMENT, get(statement))
        .route(OPERATIONS, get(operations))
        .route(KEYS, get(keys))
}

/// Rejects a list's path that had a trailing slash. Its caller meant a payment or refund but left
/// the ID empty, and would mistake the list's status 200 for a final state.
pub(super) fn reject_empty_id(trimmed_path: &str) -> Result<(), Problem> {
    let below = trimmed_path.strip_prefix("/v1/payments/").map(|rest| rest.split('/'));
    match below.map(Vec::from_iter).as_deref() {
        Some([_] | [_, _, "refunds"]) => Err(NO_SUCH_PATH.into()),
        _ => Ok(()),
    }
}

/// A call whose caller is authorised for a merchant: the one in its path, or in its portal session.
pub(super) struct MerchantCall {
    server: Arc<ApiServer>,
    pub(super) mch_id: MchId,
    pub(super) caller: IpAddr,
    pub(super) params: PathParams,
    pub(super) query: String,
    admission: Admission,
}

/// What counts a call against its limits.
enum Admission {
    Api { _permit: RequestPermit },
    Portal(Arc<Admitted>),
}

impl FromRequestParts<Arc<ApiServer>> for MerchantCall {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        server: &Arc<ApiServer>,
    ) -> Result<Self, Problem> {
        let params = PathParams::read(parts, server).await?;
        let (mch_id, caller, admission) = match parts.extensions.remove::<Arc<Admitted>>() {
            Some(admitted) => (admitted.mch_id, admitted.caller, Admission::Portal(admitted)),
            None => admit(server, parts, params.mch_id()?).await?,
        };
        let query = parts.uri.query().unwrap_or_default().to_owned();
        if query.len() > QUERY_BYTES_MAX {
            return Err(Problem::of(Code::InvalidField).because("the query string exceeds 4 KiB"));
        }
        Ok(Self { server: Arc::clone(server), mch_id, caller, params, query, admission })
    }
}

/// Authorises a call on the API's listener.
async fn admit(
    server: &ApiServer,
    parts: &Parts,
    mch_id: MchId,
) -> Result<(MchId, IpAddr, Admission), Problem> {
    let peer = parts.extensions.get();
    let caller = proxies::caller(&server.proxies, peer, &parts.headers);
    let auth = server.callers.authorise_unsigned(&parts.headers, peer, caller, &mch_id)?;
    if auth.is_api_token() {
        let token = parts.headers.get(AUTHORIZATION).and_then(|it| bearer(it.as_bytes()));
        let signer = match server.books.exemptions.take(token) {
            Ok(()) => auth.signer.clone().for_report(),
            Err(_) => auth.signer.clone(),
        };
        auth.finish(verify_at_leader(server, mch_id, &signer).await)?;
    }
    let full = || {
        Problem::of(Code::Overloaded)
            .because("too many report queries are in progress; retry later")
    };
    let _permit = server.books.reports.take(mch_id).ok_or_else(full)?;
    Ok((mch_id, caller, Admission::Api { _permit }))
}

/// Verifies an API token by querying a placeholder order ID at the shard's leader. The site that
/// serves the books may not know yet that the token is revoked, whereas the leader does.
async fn verify_at_leader(
    server: &ApiServer,
    mch_id: MchId,
    signer: &Signer,
) -> Result<(), Problem> {
    let order = OutTradeNo::parse(b"*").map_err(|_| Problem::of(Code::Internal))?;
    let order = OrderRef::OutTradeNo(order);
    let request = OrderRequest { mch_id, order, refresh: false, wait_ms: 0, auth: Auth::NONE };
    let response = server.client.acquire().await?.query(&request, signer, server.deadline).await;
    let response = response.map_err(|error| Problem::from(error).for_read())?;
    match response.code {
        // The conflict means that a payment link has this ID.
        Code::OrderNotFound | Code::IdempotencyConflict => Ok(()),
        code => require_ok(code, response.retry_after_ms),
    }
}

impl ApiServer {
    /// Runs a command at the merchant's shard leader, through its admin API.
    pub(super) async fn shop_command(
        &self,
        mch_id: MchId,
        caller: IpAddr,
        name: &str,
        fields: serde_json::Value,
        may_have_run: &mut bool,
    ) -> Result<Buffered, Problem> {
        let path = format!("/v1/shops/{mch_id}");
        let body = serde_json::json!({ name: fields }).to_string().into();
        let sent = timeout(
            self.deadline,
            self.books.sites.post_to_leader(&path, caller, body, may_have_run),
        );
        Buffered::read(sent.await.map_err(|_| NO_RESPONSE)??, self.deadline).await
    }
}

impl MerchantCall {
    /// Returns the portal session that makes this call, if one does.
    pub(super) fn session(&self) -> Option<&Session> {
        match &self.admission {
            Admission::Api { .. } => None,
            Admission::Portal(admitted) => Some(&admitted.session),
        }
    }

    /// Sends a GET. The site reads the merchant from the path, and rejects one in the query.
    async fn get(&self, resource: &str, query: &str) -> Result<SiteResponse, FetchError> {
        let path = format!("/v1/books/merchants/{}/{resource}?{query}", self.mch_id);
        self.server.books.sites.get(&path, Some(self.caller), self.server.deadline).await
    }

    async fn relay(&self, resource: &str, query: &str) -> Result<Buffered, Problem> {
        Buffered::read(self.get(resource, query).await?, self.server.deadline).await
    }

    /// Swaps the report permit for an agreement permit, so a slow provider blocks no reports.
    pub(super) fn for_agreement(self, lane: Lane) -> Result<Self, Problem> {
        let full = || Problem::of(Code::Overloaded).because("too many requests await the wallet");
        let permit = self.server.books.agreements[lane as usize].take(self.mch_id);
        Ok(Self { admission: Admission::Api { _permit: permit.ok_or_else(full)? }, ..self })
    }

    /// Runs a command for collection codes, stores or agreements at the merchant's shard leader.
    pub(super) async fn command(
        &self,
        name: &str,
        fields: serde_json::Value,
    ) -> Result<Buffered, Problem> {
        if !self.query.is_empty() {
            return Err(
                Problem::of(Code::InvalidField).because("this path accepts no query parameters")
            );
        }
        self.server.shop_command(self.mch_id, self.caller, name, fields, &mut false).await
    }

    /// Like [`Self::command`], and names a session's user as the author.
    pub(super) async fn command_by_user(
        &self,
        name: &str,
        mut fields: serde_json::Value,
    ) -> Result<Buffered, Problem> {
        if let Some(session) = self.session() {
            fields["user"] = session.user.as_str().into();
        }
        self.command(name, fields).await
    }

    /// Returns the order ID of a request about one payment, which accepts no filters.
    pub(super) async fn visible_payment(&self) -> Result<OutTradeNo, Problem> {
        if !self.query.is_empty() {
            return Err(
                Problem::of(Code::InvalidField).because("this path accepts no query parameters")
            );
        }
        let out_trade_no = self.params.out_trade_no()?;
        self.require_in_store(out_trade_no).await.map(|()| out_trade_no)
    }

    fn signer(&self) -> Signer {
        Signer::certificate().for_caller(self.caller).for_report()
    }

    /// Queries the leader for a payment.
    pub(super) async fn query_payment(
        &self,
        out_trade_no: OutTradeNo,
    ) -> Result<WithParts<OrderReply>, Problem> {
        let (mch_id, order) = (self.mch_id, OrderRef::OutTradeNo(out_trade_no));
        let request = OrderRequest { mch_id, order, refresh: false, wait_ms: 0, auth: Auth::NONE };
        let client = self.server.client.acquire().await?;
        let found = client.query(&request, &self.signer(), self.server.deadline).await;
        let found = found.map_err(|error| Problem::from(error).for_read())?;
        require_ok(found.reply.code, found.reply.retry_after_ms)?;
        if found.reply.transaction_id.is_none() {
            let why = "this order ID was closed before any payment request arrived";
            return Err(Problem::of(Code::OrderNotFound).because(why));
        }
        Ok(found)
    }

    /// Queries the leader for a refund.
    pub(super) async fn query_refund(
        &self,
        out_trade_no: OutTradeNo,
        out_refund_no: OutRefundNo,
    ) -> Result<WithParts<RefundReply>, Problem> {
        let (mch_id, order) = (self.mch_id, OrderRef::OutTradeNo(out_trade_no));
        let request = QueryRefund { mch_id, order, out_refund_no, auth: Auth::NONE };
        let (client, within) = (self.server.client.acquire().await?, self.server.deadline);
        let found = client.query_refund(&request, &self.signer(), within).await;
        let found = found.map_err(|error| Problem::from(error).for_read())?;
        require_ok(found.reply.code, found.reply.retry_after_ms)?;
        Ok(found)
    }

    /// Returns when the payment became final, or `None` if it is still open.
    pub(super) async fn payment_finished(
        &self,
        out_trade_no: OutTradeNo,
    ) -> Result<Option<Finished>, Problem> {
        let reply = self.query_payment(out_trade_no).await?.reply;
        let refunded = if reply.state == OrderState::Paid { reply.refunded } else { 0 };
        Ok(reply.state.is_final().then_some(Finished { at_ms: reply.finished_at_ms, refunded }))
    }

    /// Like [`Self::payment_finished`], for a refund.
    async fn refund_finished(
        &self,
        out_trade_no: OutTradeNo,
        out_refund_no: OutRefundNo,
    ) -> Result<Option<Finished>, Problem> {
        let reply = self.query_refund(out_trade_no, out_refund_no).await?.reply;
        Ok(super::hold::StateReply::is_final(&reply)
            .then_some(Finished { at_ms: reply.finished_at_ms, refunded: 0 }))
    }

    /// Returns the receipt for these IDs, or 202 until the record is final and in the books.
    async fn receipt(&self, ids: &str, finished: Option<Finished>) -> Result<Response, Problem> {
        let Some(Finished { at_ms: at, refunded }) = finished else {
            return Ok(no_receipt_yet(false));
        };
        match self.get("receipt", &format!("{ids}&at={at}")).await {
            Ok(response) => {
                let receipt = Buffered::read(response, self.server.deadline).await?;
                let is_stale = stated_refunds(&receipt.1).is_some_and(|stated| stated < refunded);
                Ok(if is_stale { no_receipt_yet(true) } else { receipt.into_response() })
            }
            Err(FetchError::NotBooked) => Ok(no_receipt_yet(true)),
            Err(FetchError::Problem(problem)) => Err(problem),
        }
    }
}

/// What the leader knows of a final payment or refund. The books may not have it all yet.
pub(super) struct Finished {
    at_ms: u64,
    refunded: i64,
}

/// Reads the field `refunded` of a receipt that a site has just signed.
fn stated_refunds(jws: &[u8]) -> Option<i64> {
    let payload =
        data_encoding::BASE64URL_NOPAD.decode(jws.split(|it| *it == b'.').nth(1)?).ok()?;
    serde_json::from_slice::<serde_json::Value>(&payload).ok()?["refunded"].as_i64()
}

fn require_ok(code: Code, retry_after_ms: u32) -> Result<(), Problem> {
    match code {
        Code::Ok => Ok(()),
        code => Err(Problem::of(code).retry_in(retry_after_ms).for_read()),
    }
}

fn no_receipt_yet(is_final: bool) -> Response {
    let headers = [(CONTENT_TYPE, "application/json"), (RETRY_AFTER, "1")];
    let body = serde_json::json!({ "final": is_final }).to_string();
    (StatusCode::ACCEPTED, headers, body).into_response()
}

/// Formats a query parameter.
fn parameter(name: &str, value: impl ToString) -> String {
    format!("{name}={}", percent::encode(&value.to_string()))
}

async fn merchant(call: MerchantCall) -> Result<Buffered, Problem> {
    call.command("describe", serde_json::json!({})).await
}

pub(super) async fn payments(call: MerchantCall) -> Result<Buffered, Problem> {
    call.relay("lines", &call.confined(&call.query)).await
}

pub(super) async fn totals(call: MerchantCall) -> Result<Buffered, Problem> {
    call.relay("totals", &call.confined(&call.query)).await
}

pub(super) async fn statement(call: MerchantCall) -> Result<Buffered, Problem> {
    call.relay("statement", &call.query).await
}

pub(super) async fn operations(call: MerchantCall) -> Result<Buffered, Problem> {
    call.relay("operations", &call.query).await
}

pub(super) async fn refunds(call: MerchantCall) -> Result<Buffered, Problem> {
    let out_trade_no = call.visible_payment().await?;
    // Refunds come after the payment is final, so the search skips earlier days. One extra day
    // allows for clock skew between leaders.
    let finished =
        call.payment_finished(out_trade_no).await?.map_or_else(routes::now_ms, |it| it.at_ms);
    let from = finished.saturating_sub(86_400_000);
    let query = format!("{}&from={from}", parameter("out_trade_no", out_trade_no));
    call.relay("refunds", &query).await
}

pub(super) async fn receipt(call: MerchantCall) -> Result<Response, Problem> {
    let out_trade_no = call.visible_payment().await?;
    let finished = call.payment_finished(out_trade_no).await?;
    call.receipt(&parameter("out_trade_no", out_trade_no), finished).await
}

pub(super) async fn refund_receipt(call: MerchantCall) -> Result<Response, Problem> {
    let (out_trade_no, out_refund_no) =
        (call.visible_payment().await?, call.params.out_refund_no()?);
    let finished = call.refund_finished(out_trade_no, out_refund_no).await?;
    let ids = [parameter("out_trade_no", out_trade_no), parameter("out_refund_no", out_refund_no)];
    call.receipt(&ids.join("&"), finished).await
}

pub(super) async fn export(version: Version, call: MerchantCall) -> Result<Response, Problem> {
    if !stream::supports_chunks(version) {
        return Err(Problem::from(OLD_HTTP).because(stream::NEEDS_CHUNKS));
    }
    let (head, file) = call.get("export", &call.confined(&call.query)).await?.into_parts();
    let within = if call.session().is_some() { PORTAL_EXPORT_MAX } else { Duration::MAX };
    Ok((relayed(&head.headers), relay_file(Body::new(file), within, call)).into_response())
}

/// Streams a file, and holds `permit` until it ends or `within` has passed.
fn relay_file(mut file: Body, within: Duration, permit: impl Send + 'static) -> Body {
    let (writer, body) = stream::open();
    // Every early return drops the writer, which breaks the caller's connection.
    tokio::spawn(timeout(within, async move {
        while let Some(frame) = timeout(SILENCE_MAX, file.frame()).await.ok()? {
            writer.write(frame.ok()?.into_data().unwrap_or_default()).await.ok()?;
        }
        drop(permit);
        writer.finish().await.ok()
    }));
    body
}

/// How long an export may send nothing. A narrow search scans many files between matches.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// How long a session's export may take, so that a slow phone frees the site's slot.
const PORTAL_EXPORT_MAX: Duration = Duration::from_secs(300);

pub(super) async fn keys(State(server): State<Arc<ApiServer>>) -> Result<Buffered, Problem> {
    let mut cached = server.books.keys.lock().await;
    if let Some((_, keys)) = cached.as_ref().filter(|(at, _)| at.elapsed() < KEYS_TTL) {
        return keys.clone();
    }
    let keys = match server.books.sites.get(KEYS, None, server.deadline).await {
        Ok(response) => Buffered::read(response, server.deadline).await,
        Err(error) => Err(error.into()),
    };
    cached.insert((Instant::now(), keys)).1.clone()
}

type SiteResponse = axum::http::Response<Incoming>;

/// Returns the headers of a site's response that are passed on to the caller.
fn relayed(headers: &HeaderMap) -> HeaderMap {
    let names = [CONTENT_TYPE, CONTENT_DISPOSITION, AS_OF].into_iter();
    names.filter_map(|name| Some((name.clone(), headers.get(name)?.clone()))).collect()
}

/// A site's response, read to its end.
#[derive(Clone)]
pub(super) struct Buffered(HeaderMap, Bytes);

impl Buffered {
    async fn read(response: SiteResponse, within: Duration) -> Result<Self, Problem> {
        let (head, body) = response.into_parts();
        match timeout(within, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await {
            Ok(Ok(body)) => Ok(Self(relayed(&head.headers), body.to_bytes())),
            _ => {
                Err(Problem::from(BOOKS_UNAVAILABLE).because("the site's response was interrupted"))
            }
        }
    }
}

impl IntoResponse for Buffered {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_cannot_add_parameters_to_a_query() {
        assert_eq!(parameter("out_trade_no", "a|b&store=c"), "out_trade_no=a%7Cb%26store%3Dc");
    }

    #[tokio::test]
    async fn an_export_that_takes_too_long_fails_and_frees_its_slots() {
        let ((site, file), permit) = (stream::open(), Arc::new(()));
        let relayed = relay_file(file, Duration::from_millis(20), Arc::clone(&permit));
        // The site is never silent, so only the limit can end this.
        let writes = async { while site.write("a".into()).await.is_ok() {} };
        assert!(tokio::join!(relayed.collect(), writes).0.is_err());
        assert_eq!(Arc::strong_count(&permit), 1);
    }
}
