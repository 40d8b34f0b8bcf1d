//! Handlers that show, search, put and suspend merchants.

use super::MerchantSearch;
use super::keys::health;
use crate::api::{
    EntryResponse, ErrorDetail, LimitDone, LimitRequest, MERCHANTS_MAX, MerchantsRequest, Status,
    SuspendRequest,
};
use crate::auth::access::Caller;
use crate::clock;
use crate::config::merchants::MerchantSpec;
use crate::control::{Control, ControlError, PendingReply};
use crate::engine::IfExists;
use crate::engine::input::AdminCommand;
use crate::engine::merchant::Merchant;
use crate::engine::settings::Owner;
use crate::engine::text::Note;
use crate::payments::search_key::tokenize;
use crate::shared::command::{Command, command, execute};
use crate::shared::request::{self, ApiError, ApiResult, Json, Query, invalid, json, mch_id, wait};
use crate::shared::{Context, Operator, Site};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use std::collections::VecDeque;

/// The most entries of one request that are in flight at once. This bounds how many entries a
/// payment waits behind.
const IN_FLIGHT_MAX: usize = 128;

/// How a request treats merchants that already exist.
#[derive(Clone, Copy)]
struct PutMode {
    keep: bool,
    replace: bool,
}

impl PutMode {
    fn parse(query: &Query) -> Result<Self, ApiError> {
        let keep = query.flag("only_if_absent")?.unwrap_or(false);
        Ok(Self { keep, replace: query.flag("replace")?.unwrap_or(false) })
    }

    fn for_spec(self, spec: &MerchantSpec) -> IfExists {
        match self {
            Self { keep: true, .. } => IfExists::Kept,
            Self { replace: true, .. } => IfExists::Replaced,
            _ => IfExists::Merged(Box::new(spec.given())),
        }
    }
}

/// A session gets the leader's copy, because its page reads it right after a change, and because
/// only the leader sees the provider reject the merchant's payments.
pub(crate) async fn show(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> ApiResult {
    let id = query.required("mch")?;
    if caller.session.is_some()
        && let Err(elsewhere @ ControlError::NotLeader { .. }) =
            site.control.check_leads(Owner::Merchant(mch_id(&id)?))
    {
        return Err(elsewhere.into());
    }
    let mut merchant = await_merchant(&id, site.control.merchant_in_use(mch_id(&id)?)).await?;
    for it in &mut merchant.accounts {
        it.rejections = health::rejections(&site, &it.provider, &it.account);
        it.is_global = health::is_global(&site, &it.provider, &it.account);
        it.lacks_v2_key = health::lacks_v2_key(&site, &it.provider, &it.account);
    }
    Ok(json(&merchant))
}

pub(crate) async fn list(State(site): Site, query: Query) -> ApiResult {
    let given = |key| Ok::<_, ApiError>(query.optional(key)?.filter(|text| !text.is_empty()));
    let status = given("status")?.map(|name| serde_json::from_value(name.into())).transpose();
    let status = status.map_err(|_| {
        ApiError::bad_request("status: expected active, limited, suspended or dormant")
    })?;
    let limit = query.limit().ok().filter(|limit| *limit <= MERCHANTS_MAX);
    let limit = limit
        .ok_or_else(|| ApiError::bad_request(format!("limit: expected 1 to {MERCHANTS_MAX}")))?;
    let text = given("q")?.unwrap_or_default().trim().to_owned();
    let exact = query.flag("exact")?.unwrap_or(false);
    let after = given("after")?.as_deref().map(mch_id).transpose()?;
    let search = MerchantSearch { text, exact, status, after, limit };
    let mut page = wait(site.control.merchants(search.clone())).await?;
    if let Some(text) = pasted_id(&search.text).filter(|_| page.total == 0 && !exact) {
        page = wait(site.control.merchants(MerchantSearch { text, ..search })).await?;
    }
    page.utc_offset = Some(books::offset_text(site.utc_offset_min));
    Ok(json(&page))
}

/// The ID or account in a text such as `商户号：1900 0001`. The digit in `7号店` is neither.
fn pasted_id(text: &str) -> Option<String> {
    let id = tokenize(text).ok()?.concat();
    let has_chinese = text.contains(|it| ('\u{4e00}'..='\u{9fff}').contains(&it));
    (id != text && (id.len() > 4 || !has_chinese || text.contains([':', '：']))).then_some(id)
}

pub(crate) async fn put(
    State(site): Site,
    Extension(operator): Operator,
    query: Query,
    Json(spec): Json<MerchantSpec>,
) -> ApiResult {
    let put = put_command(&site, PutMode::parse(&query)?, &spec)?;
    command(&site, operator, put).await
}

fn put_command(
    context: &Context,
    mode: PutMode,
    spec: &MerchantSpec,
) -> Result<AdminCommand, ApiError> {
    let merchant = spec.seal(&context.kek).map_err(|problems| invalid(&problems))?;
    Ok(AdminCommand::PutMerchant { merchant, existing: mode.for_spec(spec) })
}

/// Puts many merchants. Each entry succeeds or is rejected independently.
pub(crate) async fn put_many(
    State(site): Site,
    Extension(operator): Operator,
    query: Query,
    Json(MerchantsRequest { merchants }): Json<MerchantsRequest, { request::LARGE_BODY_MAX }>,
) -> ApiResult {
    let mode = PutMode::parse(&query)?;
    let mut responses = Vec::with_capacity(merchants.len());
    let mut open = VecDeque::new();
    for spec in merchants {
        if open.len() == IN_FLIGHT_MAX
            && let Some(first) = open.pop_front()
        {
            responses.push(await_entry(first).await);
        }
        let command = put_command(&site, mode, &spec);
        let pending = command.map(|command| site.control.command(operator, command));
        open.push_back((spec.id, pending));
    }
    for last in open {
        responses.push(await_entry(last).await);
    }
    let done = responses.iter().filter(|response| response.done.is_some()).count();
    site.live.add_event(&format!("recorded {done} merchants"));
    Ok(json(&responses))
}

async fn await_entry(
    (id, pending): (String, Result<PendingReply<String>, ApiError>),
) -> EntryResponse {
    let done = match pending {
        Ok(response) => wait(response).await,
        Err(rejection) => Err(rejection),
    };
    match done {
        Ok(done) => EntryResponse { id, done: Some(done), error: None },
        Err(rejection) => {
            EntryResponse { id, done: None, error: Some(ErrorDetail::from(rejection)) }
        }
    }
}

impl Command for SuspendRequest {
    fn command(self) -> Result<AdminCommand, ApiError> {
        let SuspendRequest { mch, suspended, note } = self;
        let note = match suspended || !note.is_empty() {
            true => request::note(&note)?,
            false => Note::EMPTY,
        };
        Ok(AdminCommand::SuspendMerchant { mch_id: mch_id(&mch)?, note, suspended })
    }
}

pub(crate) async fn limit(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<LimitRequest>,
) -> ApiResult {
    // A follower may not have a merchant that was just created.
    site.control.check_leads(Owner::Merchant(mch_id(&request.mch)?))?;
    let (merchant, now_ms) =
        (get_merchant(&*site.control, &request.mch).await?, clock::now().wall_us / 1000);
    let change = request.parse().map_err(|problems| invalid(&problems))?;
    let (mch_id, until_ms) = (merchant.mch_id, request.end_ms(now_ms));
    let done =
        execute(&site, operator, AdminCommand::ChangeLimits { mch_id, change, until_ms }).await?;
    let warning = request.burst_warning(merchant.limits_at(now_ms));
    Ok(json(&LimitDone { done, warning }))
}

/// Lists rate-limited merchants from all sites, as only leaders know. `/alarms` reports failed
/// sites.
pub(crate) async fn limited(State(site): Site) -> ApiResult {
    let others = site.neighbours.get_all("/status").await.into_iter();
    let others = others.filter_map(|other| serde_json::from_value::<Status>(other.sample?).ok());
    let all = others.chain([site.control.status()]).flat_map(|it| it.limited_merchants);
    let mut all = Vec::from_iter(all);
    all.sort_by(|a, b| a.mch.cmp(&b.mch));
    Ok(json(&all))
}

pub(super) async fn get_merchant(control: &dyn Control, id: &str) -> Result<Merchant, ApiError> {
    await_merchant(id, control.merchant(mch_id(id)?)).await
}

/// Waits for a response about a merchant, and adds its ID to a "not found" error.
async fn await_merchant<T>(id: &str, response: PendingReply<T>) -> Result<T, ApiError> {
    wait(response).await.map_err(|mut rejection| {
        if rejection.status == StatusCode::NOT_FOUND {
            rejection.message = format!("no merchant {id}");
        }
        rejection
    })
}
