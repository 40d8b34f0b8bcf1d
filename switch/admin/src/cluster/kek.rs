//! Rotation of the key-encryption key (docs/operate/keys.md).

use crate::api::{RewrapProgress, RewrapRequest, SiteState, SiteStatus, Status};
use crate::control::ControlError;
use crate::engine::RejectKind;
use crate::engine::input::AdminCommand;
use crate::engine::settings::Owner;
use crate::shared::lists::silent_leader;
use crate::shared::request::{ApiError, ApiResult, Json, json, wait};
use crate::shared::{Context, Operator, Site};
use axum::extract::{Extension, State};
use std::time::Duration;

/// The number of merchants per batch. It bounds the log records that a payment waits behind.
const BATCH: usize = 128;
const SITE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn usage(State(site): Site) -> ApiResult {
    Ok(json(&wait(site.control.kek_usage()).await?))
}

/// Rewraps one batch. The caller moves on only once a batch needs no edit, which covers conflicts,
/// failovers and merchants with many secrets.
pub(crate) async fn rewrap(
    State(site): Site,
    Extension(operator): Operator,
    Json(RewrapRequest { shard, from }): Json<RewrapRequest>,
) -> ApiResult {
    site.control.check_leads(Owner::Shard(shard))?;
    require_same_keys(&site).await?;
    if (shard, from) == (0, 0) && crate::merchants::keys::upkeep::rewrap(&site, operator).await? {
        return Ok(json(&RewrapProgress { next: Some(from) }));
    }
    let merchants = wait(site.control.merchant_entries(shard, from, BATCH)).await?;
    let mut pending = Vec::new();
    for merchant in &merchants {
        if let Some(edit) = site.kek.rewrap(merchant).map_err(|it| rejected(it.to_string()))? {
            pending.push(site.control.command(operator, AdminCommand::EditSettings(edit.into())));
        }
    }
    let next = match pending.is_empty() {
        true => (merchants.len() == BATCH).then(|| from + BATCH),
        false => Some(from),
    };
    for response in pending {
        match wait(response).await {
            Err(rejection) if !rejection.has_reason(RejectKind::Conflict) => return Err(rejection),
            _ => {}
        }
    }
    Ok(json(&RewrapProgress { next }))
}

/// A site without the new key would reject every merchant, and one that still wraps with the old
/// key would undo the work.
async fn require_same_keys(site: &Context) -> Result<(), ApiError> {
    let own = site.control.status();
    for &SiteStatus { site: other, state, .. } in &own.sites {
        let is_witness = site.witnesses.contains(&other.into());
        if other == own.site || state == SiteState::NoMember || is_witness {
            continue;
        }
        let why = match site.neighbours.get::<Status>(other, "/status", SITE_TIMEOUT).await {
            Ok(theirs) if theirs.kek_check == own.kek_check => continue,
            Ok(_) => "give all sites the same keys.kek, and reload them".to_owned(),
            Err(error) => silent_leader(other, &error).why,
        };
        return Err(rejected(format!(
            "cannot confirm that site {other} has site {}'s key-encryption keys: {why}",
            own.site
        )));
    }
    Ok(())
}

fn rejected(why: String) -> ApiError {
    ControlError::Failed(why).into()
}
