//! Executes merchants' own commands for their collection codes and stores. An HTTP API server has
//! authenticated the merchant, as for the books.
//!
//! Each command is a function of the merchant's settings, which also tell whether it is a retry.

mod describe;
mod refunds;
mod stores;
#[cfg(test)]
mod tests;

use super::codes::{self, conflict};
use crate::api::{CreateCodeRequest, ShopCommand};
use crate::auth::session::now_ms;
use crate::control::ControlError;
use crate::engine::RejectKind;
use crate::engine::settings::codes::{Code, request_of};
use crate::engine::settings::{Change, Kind, Owner, Settings};
use crate::finance::books::scope::Delegate;
use crate::shared::request::{ApiError, ApiResult, Json, json};
use crate::shared::{Context, Site, settings};
use axum::extract::{FromRequestParts, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use protocol::id::{MchId, OutTradeNo, ShortText};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The author in the change history. No certificate can have this name.
pub(crate) const API_AUTHOR: &str = "merchant:api";
/// What precedes the name of the portal's user in the change history.
pub(crate) const PORTAL_AUTHOR: &str = "portal:";
/// The part of a merchant's settings that stays free for its tokens and webhook.
const RESERVED_BYTES: usize = 16 << 10;
const SHORT_TERM: Rate =
    Rate { interval: Duration::from_secs(1), burst: 60, text: "60 changes a minute" };
/// The change history is kept for ever, and read a month at a time. The burst covers setting up all
/// codes and stores.
const LONG_TERM: Rate =
    Rate { interval: Duration::from_secs(300), burst: 600, text: "600 changes, then 12 an hour" };
/// Each request takes signatures and connections from a channel that merchants share.
const AGREEMENTS: Rate =
    Rate { interval: Duration::from_millis(200), burst: 60, text: "60 requests, then 5 a second" };

/// A response, and the changes that must commit before it is sent.
type Plan<T> = Result<(T, Vec<Change>), ApiError>;

struct Rate {
    interval: Duration,
    burst: u32,
    text: &'static str,
}

impl Rate {
    /// Counts one request (GCRA). Takes and returns the time at which the allowance is full again.
    fn advance(&self, full: Instant, now: Instant) -> Result<Instant, ApiError> {
        let full = full.max(now) + self.interval;
        if full > now + self.interval * self.burst {
            let message = format!("rate limit exceeded: {}", self.text);
            return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, "rate_limited", message));
        }
        Ok(full)
    }
}

/// When the two allowances of each recently active merchant are full again.
#[derive(Default)]
pub(crate) struct RateLimiter(Mutex<HashMap<MchId, [Instant; 2]>>);

impl RateLimiter {
    /// Counts a change. Revocations skip the long-term limit: they must work after a leak, and
    /// creations already bound their number.
    fn take(&self, mch_id: MchId, revokes: bool, now: Instant) -> Result<(), ApiError> {
        self.update(mch_id, now, [Some(&SHORT_TERM), (!revokes).then_some(&LONG_TERM)])
    }

    /// Counts a request about an agreement.
    pub(super) fn take_agreement(&self, mch_id: MchId, now: Instant) -> Result<(), ApiError> {
        self.update(mch_id, now, [Some(&AGREEMENTS), None])
    }

    fn update(&self, mch_id: MchId, now: Instant, by: [Option<&Rate>; 2]) -> Result<(), ApiError> {
        let mut rates = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        rates.retain(|_, full| full.iter().any(|full| *full > now));
        let full = rates.get(&mch_id).copied().unwrap_or([now; 2]);
        let advance = |at: usize| by[at].map_or(Ok(full[at]), |it| it.advance(full[at], now));
        rates.insert(mch_id, [advance(0)?, advance(1)?]);
        Ok(())
    }
}

/// The merchant in the path, which this site leads and the gateway may act for.
pub(crate) struct Shop(MchId);

impl FromRequestParts<Arc<Context>> for Shop {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, site: &Arc<Context>) -> Result<Self, ApiError> {
        let delegate = Delegate::extract(parts, site).await?;
        if !delegate.gateway.api_server {
            let message = "this server lacks front = true in [[gateways]]";
            return Err(ApiError::new(StatusCode::FORBIDDEN, "gateway_not_allowed", message));
        }
        // Another site's copy of the merchant may be outdated.
        site.control.check_leads(Owner::Merchant(delegate.mch_id))?;
        delegate.authorise(site).await.map(Self)
    }
}

pub(crate) async fn execute(
    State(site): Site,
    Shop(mch_id): Shop,
    Json(command): Json<ShopCommand>,
) -> ApiResult {
    // The restore may have revived a revoked token.
    if site.control.status().restore.is_some_and(|restore| restore.held) {
        let message = "the service is paused after a restore; retry later";
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "busy", message));
    }
    match command {
        ShopCommand::Describe { token_hash, link_hash } => {
            describe::execute(&site, mch_id, token_hash.as_deref(), link_hash.as_deref()).await
        }
        ShopCommand::Agreement(command) => super::agreements::execute(&site, mch_id, command).await,
        ShopCommand::Refundable { out_trade_no } => {
            refunds::refundable(&site, mch_id, &out_trade_no).await
        }
        ShopCommand::Refund(command) => refunds::refund(&site, mch_id, command).await,
        command => edit_settings(&site, mch_id, &command).await,
    }
}

fn portal_author(user: &str) -> Result<ShortText, ApiError> {
    let author = ShortText::new(format!("{PORTAL_AUTHOR}{user}").as_bytes());
    let invalid = || ApiError::bad_request("user: expected 1 to 25 printable ASCII characters");
    author.filter(|_| !user.is_empty()).ok_or_else(invalid)
}

async fn edit_settings(site: &Context, mch_id: MchId, command: &ShopCommand) -> ApiResult {
    let author = match command {
        ShopCommand::CreateCode { user: Some(user), .. }
        | ShopCommand::ResetCode { user: Some(user), .. }
        | ShopCommand::RevokeCode { user: Some(user), .. } => portal_author(user)?,
        _ => ShortText::new(API_AUTHOR.as_bytes()).unwrap_or(ShortText::EMPTY),
    };
    let mut is_counted = false;
    let change = |seen: &Settings| -> Plan<Value> {
        let (response, changes) = plan(site, mch_id.as_str(), command, seen)?;
        if !changes.is_empty() {
            check_capacity(seen, &changes)?;
            if !std::mem::replace(&mut is_counted, true) {
                site.shop_rates.take(mch_id, response == revoked(true), Instant::now())?;
            }
        }
        Ok((response, changes))
    };
    match settings::transact(site, author, Owner::Merchant(mch_id), change).await {
        Err(rejection) if rejection.has_reason(RejectKind::Conflict) => {
            Err(ControlError::Busy.into())
        }
        result => Ok(json(&result?)),
    }
}

fn check_capacity(seen: &Settings, changes: &[Change]) -> Result<(), ApiError> {
    match seen.with(changes).free_bytes() < seen.free_bytes().min(RESERVED_BYTES) {
        true => Err(conflict(
            RejectKind::SettingsFull,
            "the merchant's codes and stores exceed the storage limit: revoke some",
        )),
        false => Ok(()),
    }
}

fn plan(site: &Context, mch: &str, command: &ShopCommand, seen: &Settings) -> Plan<Value> {
    let unset = || {
        conflict(RejectKind::CheckoutUrl, "the operator must set admin.checkout_url at all sites")
    };
    let checkout_url = &site.checkout_url.as_ref().ok_or_else(unset)?.0;
    let stores = stores::Stores { kek: &site.kek, checkout_url, mch, seen, now_ms: now_ms() };
    let show = |(code, changes): (Code, Vec<Change>)| {
        (serde_json::json!(codes::view(&code, site, mch)), changes)
    };
    let read = |response: Value| (response, Vec::new());
    Ok(match command {
        ShopCommand::ListCodes {} => {
            read(serde_json::json!({ "codes": codes::views(seen, site, mch) }))
        }
        ShopCommand::CodePoster { id } => {
            read(serde_json::json!(codes::poster_of(seen, site, mch, id)?))
        }
        ShopCommand::CreateCode { request_id, terms, .. } => {
            show(create_code(seen, request_id, terms)?)
        }
        ShopCommand::ResetCode { id, grace_ms, .. } => show(reset_code(seen, id, *grace_ms)?),
        ShopCommand::RevokeCode { id, .. } => revoke_code(seen, id)?,
        ShopCommand::ListStores {} => read(stores.list()),
        ShopCommand::CreateStore { name } => stores.issue(name, None)?,
        ShopCommand::ResetStore { name, issued_ms } => stores.issue(name, Some(*issued_ms))?,
        ShopCommand::RevokeStore { name, issued_ms } => stores.revoke(name, *issued_ms)?,
        ShopCommand::Describe { .. }
        | ShopCommand::Agreement(_)
        | ShopCommand::Refundable { .. }
        | ShopCommand::Refund(_) => {
            return Err(ApiError::bad_request("not a setting"));
        }
    })
}

/// The code that an earlier copy of the request created.
fn created_by(seen: &Settings, request: &str) -> Result<Option<Code>, ApiError> {
    let known = seen.of(Kind::Code).find(|setting| request_of(*setting) == request);
    known
        .map(|it| {
            Code::read(it)
                .ok_or_else(|| reused("the code created with this request_id was revoked"))
        })
        .transpose()
}

fn create_code(seen: &Settings, request_id: &str, terms: &CreateCodeRequest) -> Plan<Code> {
    if OutTradeNo::parse(request_id.as_bytes()).is_err() {
        return Err(ApiError::bad_request("request_id: expected 1 to 32 of 0-9 A-Z a-z _ - | *"));
    }
    let code = Code { request: request_id.to_owned(), ..codes::generate(terms)? };
    match created_by(seen, request_id)? {
        Some(known) if codes::same_terms(&known, &code) => Ok((known, Vec::new())),
        Some(known) => Err(reused(&format!(
            "code {} was created with this request_id and different parameters",
            known.id()
        ))),
        None => codes::add(&code, seen).map(|changes| (code, changes)),
    }
}

fn reset_code(seen: &Settings, id: &str, grace_ms: u64) -> Plan<Code> {
    // No `request_id` contains a colon.
    let request = format!("reset:{id}:{grace_ms}");
    match created_by(seen, &request)? {
        Some(successor) => Ok((successor, Vec::new())),
        None => codes::replace(seen, id, grace_ms, request),
    }
}

fn revoke_code(seen: &Settings, id: &str) -> Plan<Value> {
    match seen.get(Kind::Code, id).map(Code::read) {
        Some(None) => Ok((revoked(false), Vec::new())),
        _ => Ok((revoked(true), vec![codes::find(seen, id)?.revoke(now_ms())])),
    }
}

fn revoked(existed: bool) -> Value {
    serde_json::json!({ "existed": existed })
}

fn reused(message: &str) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "idempotency_conflict", message)
}
