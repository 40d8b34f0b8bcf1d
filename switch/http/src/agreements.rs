//! The routes about an agreement: a payer's consent to recurring charges. One family names the
//! agreement by its payment, and the other offers it without a payment.
//!
//! Callers are authenticated as for reports. The merchant's shard leader calls the provider.

pub(super) mod openapi;

use crate::api_server::ApiServer;
use crate::books::{Buffered, MerchantCall};
use crate::fields::{FreeText, Named, Signable, Tags, WireEnum};
use crate::json::request;
use crate::problem::Problem;
use crate::routes::{Nothing, read};
use axum::Router;
use axum::body::Body;
use axum::http::HeaderMap;
use axum::routing::{get, post};
use protocol::code::Code;
use protocol::id::OutTradeNo;
use protocol::money::Amount;
use protocol::text;
use serde_json::{Value, json};
use std::sync::Arc;

const AGREEMENT: &str = "/v1/payments/{mch_id}/{out_trade_no}/agreement";
const CANCEL: &str = "/v1/payments/{mch_id}/{out_trade_no}/agreement/cancel";
const REMIND: &str = "/v1/payments/{mch_id}/{out_trade_no}/agreement/notice";
const SIGNING: &str = "/v1/agreements/{mch_id}/{signing_id}";
const SIGNING_CANCEL: &str = "/v1/agreements/{mch_id}/{signing_id}/cancel";
const SIGNING_REMIND: &str = "/v1/agreements/{mch_id}/{signing_id}/notice";

request! {
    /// Asks a payer to sign an agreement without paying.
    struct SigningRequest {
        /// Where the payer signs.
        offer: Named<Form>,
        /// One wallet's tags `to.wechatpay.sign_*` or `to.alipay.sign_*`, without & and =.
        tags: Tags,
        /// WeChat Pay: the application in which the payer signs, unless it is the usual one.
        appid: Option<Signable<32>>,
        /// WeChat Pay: lets a payer sign one plan several times, once for each value.
        outerid: Option<FreeText<32>>,
    }
}

request! {
    /// The advance notice of a renewal at WeChat Pay.
    struct ReminderRequest {
        /// The most that the renewal will charge, in fen.
        amount: Amount,
    }
}

/// Where the payer signs.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    Page,
    MiniProgram,
}

impl WireEnum for Form {
    const ALL: &'static [Self] = &[Self::Page, Self::MiniProgram];

    fn name(self) -> &'static str {
        match self {
            Self::Page => "page",
            Self::MiniProgram => "miniprogram",
        }
    }
}

/// The requests that share a limit on concurrency. A billing run must not keep payers from signing,
/// and neither must keep them from cancelling.
#[derive(Clone, Copy)]
pub(super) enum Lane {
    Queries,
    Cancellations,
    Reminders,
    Offers,
}

/// The ID by which a path names an agreement. Handlers check it before they read the body.
enum PathId {
    Order(OutTradeNo),
    Signing(OutTradeNo),
}

impl PathId {
    fn of(call: &MerchantCall) -> Result<Self, Problem> {
        match call.params.raw("signing_id") {
            [] => call.params.out_trade_no().map(Self::Order),
            _ => call.params.signing_id().map(Self::Signing),
        }
    }
}

pub(super) fn routes() -> Router<Arc<ApiServer>> {
    Router::new()
        .route(AGREEMENT, get(query))
        .route(CANCEL, post(cancel))
        .route(REMIND, post(remind))
        .route(SIGNING, get(query).put(offer))
        .route(SIGNING_CANCEL, post(cancel))
        .route(SIGNING_REMIND, post(remind))
}

async fn offer(call: MerchantCall, headers: HeaderMap, body: Body) -> Result<Buffered, Problem> {
    let id = call.params.signing_id()?;
    let request: SigningRequest = read(&headers, body).await?;
    let terms = json!({
        "miniprogram": request.offer.0 == Form::MiniProgram,
        "tags": Value::from_iter(request.tags.wire().texts()),
        "appid": request.appid.map(|it| it.0),
        "outerid": request.outerid.map(|it| text::decode(it.0.as_bytes()).into_owned()),
    });
    let fields = json!({ "signing_id": id.as_str(), "offer": terms });
    call.for_agreement(Lane::Offers)?.command("agreement", fields).await
}

async fn query(call: MerchantCall) -> Result<Buffered, Problem> {
    let id = PathId::of(&call)?;
    relay(call, id, Lane::Queries, json!({ "cancel": false })).await
}

async fn cancel(call: MerchantCall, headers: HeaderMap, body: Body) -> Result<Buffered, Problem> {
    let id = PathId::of(&call)?;
    let Nothing {} = read(&headers, body).await?;
    relay(call, id, Lane::Cancellations, json!({ "cancel": true })).await
}

async fn remind(call: MerchantCall, headers: HeaderMap, body: Body) -> Result<Buffered, Problem> {
    let id = PathId::of(&call)?;
    let ReminderRequest { amount } = read(&headers, body).await?;
    relay(call, id, Lane::Reminders, json!({ "reminder": amount.minor() })).await
}

/// Adds the agreement's names to a command, and sends it. Leaders of an earlier release reject
/// unknown fields, so it has none that it does not need.
async fn relay(
    mut call: MerchantCall,
    id: PathId,
    lane: Lane,
    mut fields: Value,
) -> Result<Buffered, Problem> {
    let query = std::mem::take(&mut call.query);
    match id {
        PathId::Order(id) => {
            let why = "is required, as the only query parameter; send the payment's tag \
                       `to.wechatpay.sign_plan` or `to.alipay.sign_scene`";
            copy_parameters(&query, &["sign_scene"], why, &mut fields)?;
            // Query the payment first, because a query passes the leader's read barrier (so it sees
            // no stale state), and finds a payment that a restore has lost.
            call.payment_finished(id).await?;
            fields["out_trade_no"] = id.as_str().into();
        }
        PathId::Signing(id) => {
            // At another account, a cancellation would find nothing, and so end nothing.
            let why =
                "the query must have exactly `sign_scene` and `account`, as the PUT returned them";
            copy_parameters(&query, &["sign_scene", "account"], why, &mut fields)?;
            fields["signing_id"] = id.as_str().into();
        }
    }
    call.for_agreement(lane)?.command("agreement", fields).await
}

/// Copies the parameters of a query that must have exactly these names.
fn copy_parameters(query: &str, names: &[&str], why: &str, to: &mut Value) -> Result<(), Problem> {
    let invalid = |name: &str| Problem::of(Code::InvalidField).field(name, why);
    for &name in names {
        let value = query.split('&').find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
        to[name] = text::decode(value.ok_or_else(|| invalid(name))?.as_bytes()).into_owned().into();
    }
    if query.split('&').count() == names.len() { Ok(()) } else { Err(invalid(names[0])) }
}
