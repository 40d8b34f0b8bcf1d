//! Creates, lists, resets and revokes collection codes: merchants' reusable, printed QR codes.

mod poster;
#[cfg(test)]
mod tests;

use crate::api::{
    CodeCreated, CollectionCode, CreateCodeRequest, Done, Poster, ResetCodeRequest,
    RevokeCodeRequest,
};
use crate::auth::session::now_ms;
use crate::channel::wechatpay::{self, has_sm2_key, lacks_page_appid, shared_appid};
use crate::engine::CHECKOUT_TAGS;
use crate::engine::RejectKind;
use crate::engine::routing::is_sign_tag;
use crate::engine::settings::codes::{Code, end_ms};
use crate::engine::settings::{Change, Kind, Owner, Settings};
use crate::engine::text::Printable;
use crate::shared::request::{self, ApiError, ApiResult, Json, Query, json, mch_id, wait};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use protocol::id::ShortText;
use protocol::message::{CodeTags, CodeTerms};
use protocol::money::{Amount, Currency};
use protocol::text::{self, TAG_NAME_MAX, TAG_VALUE_MAX};
use switch_base::hex;

const CODES_MAX: usize = 256;
/// The maximum number of tags on a code. The checkout adds six of its own.
const TAGS_MAX: usize = 6;
/// 5,000 yuan.
const MAX_AMOUNT_DEFAULT: i64 = 500_000;
const GRACE_MAX_MS: u64 = 366 * 86_400_000;

fn random_bits() -> Result<[u8; 16], ApiError> {
    let mut bits = [0; 16];
    aws_lc_rs::rand::fill(&mut bits).map_err(|_| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal",
            "the random number generator failed",
        )
    })?;
    Ok(bits)
}

/// Validates the request, and creates a code with a random ID.
pub(super) fn generate(request: &CreateCodeRequest) -> Result<Code, ApiError> {
    let (terms, tags) = (terms(request)?, tags(request)?);
    Ok(Code { bits: random_bits()?, terms, tags, request: String::new() })
}

pub(super) fn find(settings: &Settings, id: &str) -> Result<Code, ApiError> {
    settings.get(Kind::Code, id).and_then(Code::read).ok_or_else(|| {
        ApiError::new(StatusCode::NOT_FOUND, "not_found", "the merchant has no such code")
    })
}

fn find_valid(settings: &Settings, id: &str) -> Result<Code, ApiError> {
    let code = find(settings, id)?;
    match code.terms.has_ended(now_ms()) {
        true => Err(conflict(RejectKind::CodeEnded, "the code has expired: create a new one")),
        false => Ok(code),
    }
}

/// Whether two codes have the same terms and tags, apart from the times.
pub(super) fn same_terms(one: &Code, other: &Code) -> bool {
    let CodeTerms { created_ms, ends_ms, .. } = one.terms;
    one.tags == other.tags && one.terms == CodeTerms { created_ms, ends_ms, ..other.terms.clone() }
}

fn replaces(new: &Code, old: &Code) -> bool {
    let CodeTerms { created_ms, ends_ms, .. } = old.terms;
    ends_ms > 0
        && new.terms.created_ms >= created_ms
        && !new.terms.has_ended(ends_ms)
        && same_terms(new, old)
}

/// Returns the changes that add a code. At the limit, the code that expired first is evicted.
pub(super) fn add(code: &Code, settings: &Settings) -> Result<Vec<Change>, ApiError> {
    if settings.get(Kind::Code, &code.id()).is_some() {
        return Err(conflict(RejectKind::Busy, "the generated code ID is already in use: retry"));
    }
    let mut changes = vec![code.save()];
    if settings.of(Kind::Code).count() >= CODES_MAX {
        let ends = settings.of(Kind::Code).filter_map(|it| Some((end_ms(it)?, it.name)));
        let ended = ends.min().filter(|(end_ms, _)| *end_ms <= code.terms.created_ms);
        let (_, id) = ended.ok_or_else(|| {
            conflict(
                RejectKind::SettingsFull,
                &format!("a merchant has at most {CODES_MAX} codes: revoke one first"),
            )
        })?;
        changes.push(Change::remove(Kind::Code, id));
    }
    Ok(changes)
}

/// Returns a successor with the code's terms and expiry, and the changes that add it.
pub(super) fn replace(
    settings: &Settings,
    id: &str,
    grace_ms: u64,
    request: String,
) -> Result<(Code, Vec<Change>), ApiError> {
    if grace_ms > GRACE_MAX_MS {
        return Err(ApiError::bad_request("grace_ms: at most 366 days"));
    }
    let (mut old, created_ms) = (find_valid(settings, id)?, now_ms());
    // A second successor would end with the grace period, perhaps after it was printed.
    if let Some(new) = settings.of(Kind::Code).filter_map(Code::read).find(|it| replaces(it, &old))
    {
        return Err(conflict(
            RejectKind::CodeEnded,
            &format!("code {} already replaces it: use that one", new.id()),
        ));
    }
    let terms = CodeTerms { created_ms, ..old.terms.clone() };
    let new = Code { bits: random_bits()?, terms, tags: old.tags.clone(), request };
    if !old.terms.has_ended(created_ms + grace_ms) {
        old.terms.ends_ms = created_ms + grace_ms;
    }
    let changes = [add(&new, settings)?, vec![old.save()]].concat();
    Ok((new, changes))
}

fn url(code: &Code, site: &Context, mch: &str) -> Option<String> {
    Some(format!("{}/q/{mch}/{}", site.checkout_url.as_ref()?.0, hex::encode(&code.bits)))
}

pub(super) fn view(code: &Code, site: &Context, mch: &str) -> CollectionCode {
    let (terms, amount) = (&code.terms, code.terms.fixed_amount());
    CollectionCode {
        id: code.id(),
        store: terms.store.clone(),
        currency: terms.currency.to_string(),
        amount,
        max_amount: amount.is_none().then_some(terms.max),
        created_ms: terms.created_ms,
        ends_ms: (terms.ends_ms > 0).then_some(terms.ends_ms),
        url: url(code, site, mch),
        tags: code.tags.0.clone(),
    }
}

/// Lists the merchant's codes, oldest first.
pub(super) fn views(settings: &Settings, site: &Context, mch: &str) -> Vec<CollectionCode> {
    let codes = settings.of(Kind::Code).filter_map(Code::read);
    let mut codes: Vec<_> = codes.map(|code| view(&code, site, mch)).collect();
    codes.sort_by_key(|code| code.created_ms);
    codes
}

pub(super) fn poster_of(
    settings: &Settings,
    site: &Context,
    mch: &str,
    id: &str,
) -> Result<Poster, ApiError> {
    let code = find_valid(settings, id)?;
    let name = settings.get(Kind::Name, "").map_or(mch, |name| name.value);
    let svg = url(&code, site, mch).and_then(|url| poster::svg(&url, name, id, &code.terms));
    let svg = svg.ok_or_else(|| {
        conflict(RejectKind::CheckoutUrl, "to print codes, set admin.checkout_url at all sites")
    })?;
    Ok(Poster { svg })
}

pub(super) fn conflict(reason: RejectKind, message: &str) -> ApiError {
    reason.because(message).into()
}

pub(crate) async fn list(State(site): Site, query: Query) -> ApiResult {
    let mch = query.required("mch")?;
    let settings = settings::read_at_leader(&site, Owner::Merchant(mch_id(&mch)?)).await?;
    Ok(json(&views(&settings, &site, &mch)))
}

pub(crate) async fn print(State(site): Site, query: Query) -> ApiResult {
    let (mch, id) = (query.required("mch")?, query.required("id")?);
    let settings = settings::read_at_leader(&site, Owner::Merchant(mch_id(&mch)?)).await?;
    Ok(json(&poster_of(&settings, &site, &mch, &id)?))
}

fn tags(request: &CreateCodeRequest) -> Result<CodeTags, ApiError> {
    let invalid = |why: String| Err(ApiError::bad_request(format!("tags: {why}")));
    if request.tags.len() > TAGS_MAX {
        return invalid(format!("a code has at most {TAGS_MAX} tags"));
    }
    let fits = |it: &str, max| {
        !it.is_empty() && text::encode(it, max).is_some() && Printable(it).to_string() == it
    };
    for (name, value) in &request.tags {
        if !fits(name, TAG_NAME_MAX) || !fits(value, TAG_VALUE_MAX) {
            return invalid(format!(
                "expected printable names of 1 to {TAG_NAME_MAX} bytes, values of 1 to {TAG_VALUE_MAX}"
            ));
        }
        if is_sign_tag(name.as_bytes()) {
            return invalid(format!("the checkout cannot sign an agreement, so remove {name}"));
        }
        if name == "store" || CHECKOUT_TAGS.contains(&name.as_bytes()) {
            return invalid(format!("the checkout reserves the name {name}"));
        }
    }
    Ok(CodeTags(request.tags.clone()))
}

fn terms(request: &CreateCodeRequest) -> Result<CodeTerms, ApiError> {
    let store = request::label("store", &request.store)?.to_owned();
    if text::encode(&store, TAG_VALUE_MAX).is_none() {
        return Err(ApiError::bad_request(format!("store: at most {TAG_VALUE_MAX} bytes")));
    }
    let letters = request.currency.as_deref().unwrap_or("CNY").as_bytes().try_into().ok();
    let currency = letters.and_then(Currency::new).filter(|it| it.exponent().is_some());
    let currency = currency.ok_or_else(|| ApiError::bad_request("currency: not in ISO 4217"))?;
    let (min, max) = match (request.amount, request.max_amount) {
        (Some(_), Some(_)) => {
            return Err(ApiError::bad_request("amount: cannot be combined with max_amount"));
        }
        (Some(amount), None) => (amount, amount),
        (None, max) => (1, max.unwrap_or(MAX_AMOUNT_DEFAULT)),
    };
    if Amount::new(max).is_none() {
        return Err(ApiError::bad_request("amount, max_amount: 1 to 10^15 minor units"));
    }
    let created_ms = now_ms();
    if request.ends_ms.is_some_and(|ends_ms| ends_ms <= created_ms) {
        return Err(ApiError::bad_request("ends_ms: expected a future time in Unix milliseconds"));
    }
    Ok(CodeTerms { currency, min, max, created_ms, ends_ms: request.ends_ms.unwrap_or(0), store })
}

/// The merchant's WeChat Pay accounts, if none of them can be paid inside WeChat: those with an SM2
/// key, and those that cannot identify payers.
async fn outside_wechat(site: &Context, owner: Owner) -> Result<[Vec<String>; 2], ApiError> {
    let kind = ShortText::new(wechatpay::PROVIDER.kind.as_bytes()).unwrap_or_default();
    let own = wait(site.control.own_account(owner, kind)).await?;
    let sets = wait(site.control.accounts_after(owner, kind, &own)).await?;
    let used = sets.into_iter().filter(|it| it.is_used).filter_map(|it| it.account);
    let accounts = Vec::from_iter(used.map(|it| it.to_string()));
    let channels = (1..).map_while(|id| site.control.metrics().channel(id));
    let adapters = Vec::from_iter(channels.filter_map(|it| it.provider.adapter()));
    let lacks = |account: &String| {
        adapters.iter().any(|it| {
            // Only standalone servers may know the checkout's appid. It is usually the default.
            let appid = site.checkout_appid.as_deref().or(shared_appid(&**it));
            lacks_page_appid(&**it, account, appid.unwrap_or_default())
        })
    };
    let is_sm2 = |account: &String| adapters.iter().any(|it| has_sm2_key(&**it, account));
    let (sm2, rsa): (Vec<_>, Vec<_>) = accounts.into_iter().partition(is_sm2);
    Ok(if rsa.iter().all(lacks) { [sm2, rsa] } else { Default::default() })
}

async fn created(site: &Context, mch: &str, code: &Code, mut done: String) -> ApiResult {
    // The code exists, so the request must not fail for a warning.
    let accounts = outside_wechat(site, Owner::Merchant(mch_id(mch)?)).await;
    let [sm2, without_oauth] = accounts.unwrap_or_default();
    if !without_oauth.is_empty() {
        done += &format!(
            ". Warning: it cannot be paid inside WeChat until account {} has an app_secret, or \
             its appids.page lists the checkout's appid",
            without_oauth.join(" or ")
        );
    } else if let Some(account) = sm2.first() {
        done += &format!(". Warning: it cannot be paid inside WeChat, as {account} has an SM2 key");
    }
    Ok(json(&CodeCreated { done, code: view(code, site, mch), without_oauth }))
}

pub(crate) async fn create(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<CreateCodeRequest>,
) -> ApiResult {
    let owner = Owner::Merchant(mch_id(&request.mch)?);
    let code = generate(&request)?;
    let change = |settings: &Settings| add(&code, settings);
    settings::update(&site, [operator, ShortText::EMPTY], owner, change).await?;
    let done = format!("code {} of merchant {} created", code.id(), request.mch);
    created(&site, &request.mch, &code, done).await
}

pub(crate) async fn reset(
    State(site): Site,
    Extension(operator): Operator,
    Json(ResetCodeRequest { mch, id, grace_ms }): Json<ResetCodeRequest>,
) -> ApiResult {
    let owner = Owner::Merchant(mch_id(&mch)?);
    let change = |settings: &Settings| replace(settings, &id, grace_ms, String::new());
    let new = settings::transact(&site, operator, owner, change).await?;
    let inherits = if new.terms.ends_ms > 0 { ", and inherits its expiry date" } else { "" };
    let done = format!("code {} of merchant {mch} replaces {id}{inherits}", new.id());
    created(&site, &mch, &new, done).await
}

pub(crate) async fn revoke(
    State(site): Site,
    Extension(operator): Operator,
    Json(RevokeCodeRequest { mch, id }): Json<RevokeCodeRequest>,
) -> ApiResult {
    let owner = Owner::Merchant(mch_id(&mch)?);
    let remove =
        |settings: &Settings| find(settings, &id).map(|_| vec![Change::remove(Kind::Code, &id)]);
    settings::update(&site, [operator, ShortText::EMPTY], owner, remove).await?;
    Ok(json(&Done { done: format!("code {id} of merchant {mch} revoked") }))
}
