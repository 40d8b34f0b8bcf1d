//! The routes with which merchants create, read and close payment links.
//!
//! A *recorded* link (`/v1/links`) has its terms in the log, in a record called its *marker*. An
//! unrecorded link (the deprecated `/v1/checkouts`) exists only in its URL. This file has the
//! latter, and what both kinds share. A *try* is one payment for a link.

mod recorded;

use super::link::CheckoutLink;
use super::terms;
use super::tries::{self, Position, TRIES_MAX, Try};
use crate::api_server::ApiServer;
use crate::caller::CallerAuth;
use crate::engine::LINK_LIFE_MAX_MS;
use crate::fields::{Millis, Named, Truncated, WireEnum};
use crate::json::{FromJson, Json, Schema, object, request};
use crate::problem::{NO_SUCH_PATH, Problem};
use crate::proxies;
use crate::reply::{Payment, json};
use crate::routes::{PathParams, now_ms, read};
use axum::Router;
use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use axum::routing::{post, put};
use protocol::client::Signer;
use protocol::code::Code;
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{Checkout, CheckoutRole, LinkTerms, Profile};
use protocol::money::{Amount, Currency};
use protocol::text::{self, TAG_VALUE_MAX};
use serde::Serialize;
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;

pub(crate) const LINK: &str = "/v1/links/{mch_id}/{id}";
pub(crate) const LINK_CLOSE: &str = "/v1/links/{mch_id}/{id}/close";
pub(crate) const CHECKOUT: &str = "/v1/checkouts/{mch_id}/{id}";
pub(crate) const CHECKOUT_CLOSE: &str = "/v1/checkouts/{mch_id}/{id}/close";
/// The limit on `return_url`. A link must fit a QR code, and a cookie path's 1,024 bytes.
const URL_MAX: usize = 256;

request! {
    /// A payment link. All links with one `id` are paid once in total, so a new price needs a new
    /// `id`.
    struct LinkRequest {
        /// The amount in minor units.
        amount: Amount,
        /// The ISO 4217 currency code.
        currency: Currency,
        /// What the payer buys, cut to 128 bytes of UTF-8, where each of % & = counts as three.
        subject: Truncated<TAG_VALUE_MAX>,
        /// Unix milliseconds, at most 24 hours ahead. Keep it: closing the link requires it.
        time_expire: Millis,
        /// Where the page sends the payer afterwards. A visit is not proof of payment.
        return_url: Option<ReturnUrl>,
    }
}

request! {
    /// Cancels the links with this `id`.
    struct CloseLinkRequest {
        /// The latest `time_expire` of those links. Their `id` stays closed even after it.
        time_expire: Millis,
    }
}

object! {
    /// A new payment link.
    #[derive(Serialize)]
    struct NewLink {
        /// The merchant's link ID.
        id: String,
        /// The payment page.
        url: String,
        /// Unix milliseconds.
        time_expire: u64,
    }
}

object! {
    /// The state of the links with one `id`.
    #[derive(Serialize)]
    struct LinkStatus {
        /// The merchant's link ID.
        id: String,
        /// Only `PAID` is permanent. Links are not stored, so an expired or unknown one is `OPEN`.
        state: Named<LinkState>,
        /// The attempt that is paid or in progress. Refunds need its `out_trade_no`.
        #[serde(skip_serializing_if = "Option::is_none")]
        payment: Option<Payment>,
    }
}

#[derive(Clone, Copy)]
pub(super) enum LinkState {
    Open,
    Paid,
    Cancelled,
}

impl WireEnum for LinkState {
    const ALL: &'static [Self] = &[Self::Open, Self::Paid, Self::Cancelled];

    fn name(self) -> &'static str {
        match self {
            Self::Open => "OPEN",
            Self::Paid => "PAID",
            Self::Cancelled => "CANCELLED",
        }
    }
}

pub(crate) struct ReturnUrl(pub(crate) String);

impl Schema for ReturnUrl {
    fn schema() -> Value {
        serde_json::json!({ "type": "string", "maxLength": URL_MAX, "pattern": "^https?://" })
    }
}

impl FromJson for ReturnUrl {
    fn read(value: Json<'_>) -> Result<Self, Cow<'static, str>> {
        let is_valid = |url: &str| {
            url.len() <= URL_MAX
                && url.bytes().all(|it| it.is_ascii_graphic() && !b"\"\\".contains(&it))
                && url
                    .parse::<Uri>()
                    .is_ok_and(|it| matches!(it.scheme_str(), Some("http" | "https")))
        };
        match value {
            Json::Text(url) if is_valid(&url) => Ok(Self(url.into_owned())),
            _ => {
                Err(format!("expected an http or https URL of at most {URL_MAX} ASCII characters")
                    .into())
            }
        }
    }
}

/// The schemas of the OpenAPI document. `request` adjusts those of request bodies.
pub(crate) fn schemas(request: impl Fn(Value) -> Value) -> [(&'static str, Value); 6] {
    [
        ("PutLinkRequest", request(recorded::request_schema())),
        ("PaymentLink", recorded::PaymentLink::schema()),
        ("LinkRequest", request(LinkRequest::schema())),
        ("CloseLinkRequest", request(CloseLinkRequest::schema())),
        ("NewLink", NewLink::schema()),
        ("LinkStatus", LinkStatus::schema()),
    ]
}

pub(crate) fn routes() -> Router<Arc<ApiServer>> {
    Router::new()
        .route(LINK, put(recorded::create).get(recorded::show))
        .route(LINK_CLOSE, post(recorded::close))
        .route(CHECKOUT, put(create).get(show))
        .route(CHECKOUT_CLOSE, post(close))
}

/// A merchant's API call about a payment link. Only a site can verify its credentials.
struct LinkCall {
    server: Arc<ApiServer>,
    mch_id: MchId,
    id: String,
    auth: CallerAuth,
}

impl FromRequestParts<Arc<ApiServer>> for LinkCall {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        server: &Arc<ApiServer>,
    ) -> Result<Self, Problem> {
        let params = PathParams::read(parts, server).await?;
        let (mch_id, id) =
            (params.mch_id()?, String::from_utf8_lossy(params.raw("id")).into_owned());
        let peer = parts.extensions.get();
        let caller = proxies::caller(&server.proxies, peer, &parts.headers);
        // Signatures are not accepted, because they would cover none of a link's fields.
        let auth = server.callers.authorise_unsigned(&parts.headers, peer, caller, &mch_id)?;
        Ok(Self { server: Arc::clone(server), mch_id, id, auth })
    }
}

impl LinkCall {
    fn signer(&self, time_ms: u64, profile: Option<Currency>) -> Signer {
        let checkout = Checkout { role: CheckoutRole::Merchant, time_ms, code: [0; 16], profile };
        self.auth.signer.clone().for_checkout(checkout)
    }

    fn checkout(&self) -> Result<&super::Checkout, Problem> {
        let absent =
            || Problem::from(NO_SUCH_PATH).because("this server has no [checkout] section");
        self.server.checkout.as_deref().ok_or_else(absent)
    }

    /// Returns the order ID of the marker that records the link. A try's suffix must also fit.
    fn marker_id(&self) -> Result<OutTradeNo, Problem> {
        tries::order_id(&self.id, 1)?;
        OutTradeNo::parse(self.id.as_bytes())
            .map_err(|_| Problem::of(Code::InvalidField).field("id", "is empty"))
    }

    async fn query(&self, ordinal: u8, signer: &Signer) -> Result<Try, Problem> {
        let request = tries::request(self.mch_id, &self.id, ordinal)?;
        let client = self.server.client.acquire().await?;
        let response = client.query_with_parts(&request, signer, self.server.deadline).await;
        Ok(Try::new(ordinal, &response.map_err(|error| Problem::from(error).for_read())?))
    }

    /// Verifies the credentials, and reads the profile and any recorded link.
    async fn terms(
        &self,
        currency: Option<Currency>,
    ) -> Result<(Profile, Option<LinkTerms>), Problem> {
        terms::read(&self.server, self.mch_id, self.marker_id()?, &self.signer(0, currency)).await
    }

    /// Closes an unrecorded link until its expiry, and a recorded one permanently.
    async fn close_either(&self, expire_ms: u64) -> Result<Position, Problem> {
        let recorded = terms::find(&self.server, self.mch_id, self.marker_id()?).await?;
        self.close(recorded.map_or(expire_ms, |_| Checkout::FOREVER)).await
    }

    /// Closes the link's tries in order. If a try is still closing, the next order ID is closed
    /// too. Otherwise the payer could use that ID once the try ends, unless the merchant repeated
    /// the request.
    async fn close(&self, expire_ms: u64) -> Result<Position, Problem> {
        let (client, signer) = (self.server.client.acquire().await?, self.signer(expire_ms, None));
        let mut result = Position::Closed;
        for ordinal in 1..=TRIES_MAX {
            let request = tries::request(self.mch_id, &self.id, ordinal)?;
            let response = client.close_with_parts(&request, &signer, self.server.deadline).await;
            let response = response.map_err(|error| Problem::from(error).after_sending())?;
            match Try::new(ordinal, &response).position()? {
                None => {}
                Some(open @ Position::Open(_)) => result = open,
                Some(Position::Closed) => break,
                Some(other) => return Ok(other),
            }
        }
        Ok(result)
    }

    fn status(&self, position: Position) -> Result<LinkStatus, Problem> {
        let (state, current) = match position {
            Position::Free(_) => (LinkState::Open, None),
            Position::Open(current) => (LinkState::Open, Some(current)),
            Position::Paid(current) => (LinkState::Paid, Some(current)),
            Position::Closed | Position::Exhausted => (LinkState::Cancelled, None),
            Position::Conflict => {
                let detail =
                    "another payment already uses an order ID reserved for this link's attempts";
                return Err(Problem::of(Code::IdempotencyConflict).because(detail));
            }
        };
        let payment = |it: Try| {
            // An open try's offer is only for the payer's browser.
            let parts = if it.reply.state.is_final() { it.parts() } else { Default::default() };
            tries::order_id(&self.id, it.ordinal)
                .map(|order_id| Payment::new(&self.mch_id, &order_id, &it.reply, parts))
        };
        let payment = current.map(payment).transpose()?;
        Ok(LinkStatus { id: self.id.clone(), state: Named(state), payment })
    }
}

/// Checks that the merchant can be paid in the profile's currency.
fn check_merchant(profile: &Profile) -> Result<(), Problem> {
    if !profile.is_active {
        return Err(Problem::of(Code::MerchantNotActive));
    }
    if profile.wallets.is_empty() {
        let detail = "the merchant has no wallet for QR_CODE or WALLET orders in this currency";
        return Err(Problem::of(Code::NoRoute).because(detail));
    }
    Ok(())
}

fn printable(subject: &Truncated<TAG_VALUE_MAX>) -> String {
    text::decode(subject.wire.as_bytes()).replace(char::is_control, " ")
}

fn respond_with(checkout: &super::Checkout, link: CheckoutLink) -> Result<Response, Problem> {
    let url = format!("{}{}", checkout.url(), link.seal(&checkout.keys().sealer)?);
    Ok(json(true, 0, &NewLink { id: link.id, url, time_expire: link.expire_ms }))
}

fn check_expiry(Millis(expire_ms): Millis) -> Result<u64, Problem> {
    // The caller's clock may be a little ahead.
    if expire_ms > now_ms() + LINK_LIFE_MAX_MS + 60_000 {
        let why = "is more than 24 hours ahead";
        return Err(Problem::of(Code::InvalidField).field("time_expire", why));
    }
    Ok(expire_ms)
}

async fn create(call: LinkCall, headers: HeaderMap, body: Body) -> Result<Response, Problem> {
    let checkout = call.checkout()?;
    let body: LinkRequest = read(&headers, body).await?;
    let link = CheckoutLink {
        mch_id: call.mch_id,
        id: call.id.clone(),
        amount: Some(body.amount.minor()),
        currency: body.currency,
        subject: printable(&body.subject),
        return_url: body.return_url.map(|url| url.0),
        issued_ms: now_ms(),
        expire_ms: check_expiry(body.time_expire)?,
        code: None,
        recorded: None,
    };
    if link.expire_ms <= link.issued_ms {
        return Err(Problem::of(Code::Expired));
    }
    let (profile, recorded) = call.auth.finish(call.terms(Some(link.currency)).await)?;
    if recorded.is_some() {
        return Err(Problem::link_conflict(&call.mch_id, &call.marker_id()?));
    }
    check_merchant(&profile)?;
    respond_with(checkout, link)
}

async fn show(call: LinkCall) -> Result<Response, Problem> {
    let signer = call.signer(0, None);
    let position = tries::locate(|ordinal| call.query(ordinal, &signer)).await;
    let position = call.auth.finish(position).map_err(Problem::for_read)?;
    Ok(json(true, 0, &call.status(position)?))
}

async fn close(call: LinkCall, headers: HeaderMap, body: Body) -> Result<Response, Problem> {
    let CloseLinkRequest { time_expire } = read(&headers, body).await?;
    let position = call.auth.finish(call.close_either(check_expiry(time_expire)?).await)?;
    let is_final = !matches!(position, Position::Open(_));
    Ok(json(is_final, 0, &call.status(position)?))
}
