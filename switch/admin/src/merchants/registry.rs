//! Handlers that show, search, put and suspend merchants.

use super::MerchantSearch;
use super::keys::health;
use crate::api::{
    EntryAnswer, ErrorDetail, LimitDone, LimitRequest, MERCHANTS_MAX, MerchantsRequest, Status,
    SuspendRequest,
};
use crate::auth::access::Caller;
use crate::clock;
use crate::config::merchants::MerchantSpec;
use crate::control::{Answer, Control, ControlError};
use crate::engine::Existing;
use crate::engine::input::AdminCommand;
use crate::engine::merchant::Merchant;
use crate::engine::settings::Owner;
use crate::engine::text::Note;
use crate::payments::number::words;
use crate::shared::command::{Command, command, execute};
use crate::shared::request::{self, Json, Query, Refusal, Routed, invalid, json, mch_id, wait};
use crate::shared::{Context, Operator, Site};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use std::collections::VecDeque;

/// The most entries of one request that are in flight at once. This bounds how many entries a
/// payment waits behind.
const AT_ONCE: usize = 128;

/// How a request treats merchants that already exist.
#[derive(Clone, Copy)]
struct PutMode {
    keep: bool,
    replace: bool,
}

impl PutMode {
    /// By default, a request replaces whole entries.
    fn of(query: &Query) -> Result<Self, Refusal> {
        let keep = query.flag("only_if_absent")?.unwrap_or(false);
        Ok(Self { keep, replace: query.flag("replace")?.unwrap_or(true) })
    }

    fn about(self, spec: &MerchantSpec) -> Existing {
        match self {
            Self { keep: true, .. } => Existing::Kept,
            Self { replace: true, .. } => Existing::Replaced,
            _ => Existing::Guarded {
                has_limits: spec.limits.is_some(),
                has_cap: spec.limits.as_ref().is_some_and(|it| it.daily_cap.is_some()),
                has_max: spec.limits.as_ref().is_some_and(|it| it.single_max.is_some()),
            },
        }
    }
}

/// A session gets the leader's copy, because its page reads it right after a change, and because
/// only the leader sees the provider reject the merchant's payments.
pub(crate) async fn show(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Routed {
    let id = query.required("mch")?;
    if caller.session.is_some()
        && let Err(elsewhere @ ControlError::NotLeader { .. }) =
            site.control.check_leads(Owner::Merchant(mch_id(&id)?))
    {
        return Err(elsewhere.into());
    }
    let mut merchant = named(&id, site.control.merchant_in_use(mch_id(&id)?)).await?;
    for it in &mut merchant.accounts {
        it.rejections = health::rejections(&site, &it.service, &it.account);
        it.lacks_v2_key = health::lacks_v2_key(&site, &it.service, &it.account);
    }
    Ok(json(&merchant))
}

pub(crate) async fn list(State(site): Site, query: Query) -> Routed {
    let given = |key| Ok::<_, Refusal>(query.optional(key)?.filter(|text| !text.is_empty()));
    let status = given("status")?.map(|name| serde_json::from_value(name.into())).transpose();
    let status = status.map_err(|_| {
        Refusal::bad_request("status: expected active, limited, suspended or dormant")
    })?;
    let limit = query.limit().ok().filter(|limit| *limit <= MERCHANTS_MAX);
    let limit = limit
        .ok_or_else(|| Refusal::bad_request(format!("limit: expected 1 to {MERCHANTS_MAX}")))?;
    let text = given("q")?.unwrap_or_default().trim().to_owned();
    let exact = query.flag("exact")?.unwrap_or(false);
    let after = given("after")?.as_deref().map(mch_id).transpose()?;
    let search = MerchantSearch { text, exact, status, after, limit };
    let page = wait(site.control.merchants(search.clone())).await?;
    let Some(text) = pasted_id(&search.text).filter(|_| page.total == 0 && !exact) else {
        return Ok(json(&page));
    };
    Ok(json(&wait(site.control.merchants(MerchantSearch { text, ..search })).await?))
}

/// The ID or account in a text such as `商户号：1900 0001`. The digit in `7号店` is neither.
fn pasted_id(text: &str) -> Option<String> {
    let id = words(text).ok()?.concat();
    let has_chinese = text.contains(|it| ('\u{4e00}'..='\u{9fff}').contains(&it));
    (id != text && (id.len() > 4 || !has_chinese || text.contains([':', '：']))).then_some(id)
}

pub(crate) async fn put(
    State(site): Site,
    Extension(operator): Operator,
    query: Query,
    Json(spec): Json<MerchantSpec>,
) -> Routed {
    let put = sealed(&site, PutMode::of(&query)?, &spec)?;
    command(&site, operator, put).await
}

fn sealed(context: &Context, wish: PutMode, spec: &MerchantSpec) -> Result<AdminCommand, Refusal> {
    let merchant = spec.seal(&context.kek).map_err(|problems| invalid(&problems))?;
    Ok(AdminCommand::PutMerchant { merchant, existing: wish.about(spec) })
}

/// Puts many merchants. Each entry succeeds or is refused independently.
pub(crate) async fn put_many(
    State(site): Site,
    Extension(operator): Operator,
    query: Query,
    Json(MerchantsRequest { merchants }): Json<MerchantsRequest, { request::LARGE_BODY_MAX }>,
) -> Routed {
    let wish = PutMode::of(&query)?;
    let mut answers = Vec::with_capacity(merchants.len());
    let mut open = VecDeque::new();
    for spec in merchants {
        if open.len() == AT_ONCE
            && let Some(first) = open.pop_front()
        {
            answers.push(answer(first).await);
        }
        let command = sealed(&site, wish, &spec);
        let under_way = command.map(|command| site.control.command(operator, command));
        open.push_back((spec.id, under_way));
    }
    for last in open {
        answers.push(answer(last).await);
    }
    let done = answers.iter().filter(|answer| answer.done.is_some()).count();
    site.live.note(&format!("recorded {done} merchants"));
    Ok(json(&answers))
}

async fn answer((id, under_way): (String, Result<Answer<String>, Refusal>)) -> EntryAnswer {
    let done = match under_way {
        Ok(answer) => wait(answer).await,
        Err(refusal) => Err(refusal),
    };
    match done {
        Ok(done) => EntryAnswer { id, done: Some(done), error: None },
        Err(refusal) => EntryAnswer { id, done: None, error: Some(ErrorDetail::from(refusal)) },
    }
}

impl Command for SuspendRequest {
    fn command(self) -> Result<AdminCommand, Refusal> {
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
) -> Routed {
    // A follower may not have a merchant that was just created.
    site.control.check_leads(Owner::Merchant(mch_id(&request.mch)?))?;
    let (merchant, now_ms) =
        (known(&*site.control, &request.mch).await?, clock::now().wall_us / 1000);
    let change = request.parse().map_err(|problems| invalid(&problems))?;
    let (mch_id, until_ms) = (merchant.mch_id, request.end_ms(now_ms));
    let done =
        execute(&site, operator, AdminCommand::ChangeLimits { mch_id, change, until_ms }).await?;
    let warning = request.burst_warning(&merchant.limits_at(now_ms).into());
    Ok(json(&LimitDone { done, warning }))
}

/// Only leaders reject requests, so this asks all sites. `/alarms` reports one that is silent.
pub(crate) async fn limited(State(site): Site) -> Routed {
    let others = site.neighbours.ask("/status").await.into_iter();
    let others = others.filter_map(|other| serde_json::from_value::<Status>(other.sample?).ok());
    let all = others.chain([site.control.status()]).flat_map(|it| it.limited_merchants);
    let mut all = Vec::from_iter(all);
    all.sort_by(|a, b| a.mch.cmp(&b.mch));
    Ok(json(&all))
}

pub(super) async fn known(control: &dyn Control, id: &str) -> Result<Merchant, Refusal> {
    named(id, control.merchant(mch_id(id)?)).await
}

/// Waits for an answer about a merchant. "Not found" names the merchant.
async fn named<T>(id: &str, answer: Answer<T>) -> Result<T, Refusal> {
    wait(answer).await.map_err(|mut refusal| {
        if refusal.status == StatusCode::NOT_FOUND {
            refusal.message = format!("no merchant {id}");
        }
        refusal
    })
}
