//! Creates, lists and revokes merchants' API tokens.

use crate::api::{Done, RevokeRequest, TokenCreated, TokenRequest, TokenView};
use crate::auth::session::now_ms;
use crate::engine::settings::{Change, Kind, Owner, Setting, Settings};
use crate::shared::request::{self, ApiError, ApiResult, Json, Query, json, mch_id};
use crate::shared::{Operator, Site, settings};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use protocol::id::ShortText;
use serde::{Deserialize, Serialize};
use switch_base::merchants::token::ApiToken;

/// The maximum number of tokens per merchant. Each request is compared with all of them.
const TOKENS_MAX: usize = 8;

/// The value of a token's setting, as JSON. Its name is the ID, and its secret the hash.
#[derive(Default, Serialize, Deserialize)]
struct TokenInfo {
    label: String,
    created_by: String,
    created_ms: u64,
}

/// A new token, and the change that makes it valid.
pub(super) fn generate(operator: ShortText, label: &str) -> Result<(ApiToken, Change), ApiError> {
    let label = request::label("label", label)?.to_owned();
    let stored = TokenInfo { label, created_by: operator.to_string(), created_ms: now_ms() };
    let token = ApiToken::generate().map_err(|error| {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", error.to_string())
    })?;
    // Strings and numbers always serialise.
    let value = serde_json::to_string(&stored).unwrap_or_default();
    let change = Change::set(Kind::Token, &token.id(), &value, &token.sha256());
    Ok((token, change))
}

pub(crate) async fn list(State(site): Site, query: Query) -> ApiResult {
    let owner = Owner::Merchant(mch_id(&query.required("mch")?)?);
    let settings = settings::read_at_leader(&site, owner).await?;
    let mut tokens: Vec<_> = settings.of(Kind::Token).map(view).collect();
    tokens.sort_by_key(|token| token.created_ms);
    Ok(json(&tokens))
}

/// A token whose description is unreadable is still valid, so it must be listed.
fn view(setting: Setting<'_>) -> TokenView {
    let TokenInfo { label, created_by, created_ms } =
        serde_json::from_str(setting.value).unwrap_or_default();
    TokenView { id: setting.name.to_owned(), label, created_by, created_ms }
}

pub(crate) async fn create(
    State(site): Site,
    Extension(operator): Operator,
    Json(TokenRequest { mch, label }): Json<TokenRequest>,
) -> ApiResult {
    let owner = Owner::Merchant(mch_id(&mch)?);
    let (token, change) = generate(operator, &label)?;
    let add = |settings: &Settings| {
        if settings.of(Kind::Token).count() >= TOKENS_MAX {
            let message = format!("a merchant has at most {TOKENS_MAX} tokens: revoke one first");
            return Err(ApiError::new(StatusCode::CONFLICT, "too_many_tokens", message));
        }
        Ok(vec![change.clone()])
    };
    settings::update(&site, [operator, ShortText::EMPTY], owner, add).await?;
    let done = format!("token {} of merchant {mch} created", token.id());
    Ok(json(&TokenCreated { done, token: token.expose(), token_id: token.id() }))
}

pub(crate) async fn revoke(
    State(site): Site,
    Extension(operator): Operator,
    Json(RevokeRequest { mch, id }): Json<RevokeRequest>,
) -> ApiResult {
    let owner = Owner::Merchant(mch_id(&mch)?);
    // Whoever finds a leaked token does not know its ID.
    let id = ApiToken::parse(&id).map_or(id, |token| token.id());
    let remove = |settings: &Settings| {
        if settings.get(Kind::Token, &id).is_none() {
            let message = format!("merchant {mch} has no such token");
            return Err(ApiError::new(StatusCode::NOT_FOUND, "not_found", message));
        }
        Ok(vec![Change::remove(Kind::Token, &id)])
    };
    settings::update(&site, [operator, ShortText::EMPTY], owner, remove).await?;
    Ok(json(&Done { done: format!("token {id} of merchant {mch} revoked") }))
}
