//! `POST /v1/staff/recover`: the holder of the CA's key appoints operators.
//!
//! That key can already act as any enabled operator, so no second approval could add anything.

use super::{Person, bootstrap, check_known, listed_operators, name, shortage_hint};
use crate::api::{Done, RecoverRequest, StaffRole};
use crate::auth::session::now_ms;
use crate::engine::settings::{Owner, Settings};
use crate::shared::request::{ApiError, ApiResult, Json, json};
use crate::shared::{Operator, Site, settings};
use axum::extract::{Extension, State};
use protocol::id::ShortText;

/// The author in the change history. No person's name has a dot.
const AUTHOR: &[u8] = b"ca.recovery";
const NAMES_MAX: usize = 8;

pub(crate) async fn recover(
    State(site): Site,
    Extension(holder): Operator,
    Json(request): Json<RecoverRequest>,
) -> ApiResult {
    let (operators, disabled) =
        (names("operators", &request.operators)?, names("disable", &request.disable)?);
    if operators.is_empty() || operators.iter().any(|name| disabled.contains(name)) {
        return Err(ApiError::bad_request(
            "operators: expected at least one name, and none that is also in `disable`",
        ));
    }
    bootstrap::read_at_leader(&site).await?;
    // Use one record, or a hostile operator could disable the new ones before being disabled.
    let change = |now: &Settings| {
        let appoint =
            |name: &String| Person::named(name, now).appoint(StaffRole::Operator).to_change(name);
        let mut changes = Vec::from_iter(operators.iter().map(appoint));
        for name in &disabled {
            check_known(now, name)?;
            changes.push(Person::named(name, now).disable(now_ms()).to_change(name));
        }
        Ok((now.with(&changes), changes))
    };
    let author = ShortText::new(AUTHOR).unwrap_or_default();
    let after = settings::transact(&site, author, Owner::CLUSTER, change).await?;
    let done = format!("the listed operators are now {}", listed_operators(&after).join(", "));
    tracing::warn!(%holder, "a recovery certificate was used: {done}");
    Ok(json(&Done { done: done + shortage_hint(&after) }))
}

fn names(field: &str, texts: &[String]) -> Result<Vec<String>, ApiError> {
    if texts.len() > NAMES_MAX {
        return Err(ApiError::bad_request(format!("{field}: at most {NAMES_MAX} names")));
    }
    texts.iter().map(|text| name(text)).collect()
}
