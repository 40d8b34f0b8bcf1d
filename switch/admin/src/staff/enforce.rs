//! `POST /v1/staff/enforce`: an existing cluster begins to reject unlisted names.
//!
//! It takes two operators, which proves that two can still log in afterwards.

use super::{Person, check_operators, first, is_enforced, listed_operators, unlisted};
use crate::api::EnforceRequest;
use crate::approvals::{Moment, in_effect, pending};
use crate::engine::Ground;
use crate::engine::settings::{Change, Kind, LISTED_STAFF, Owner, Settings};
use crate::request::{Json, Refusal, Routed};
use crate::routes::{Operator, Site};
use crate::settings;
use axum::extract::{Extension, State};
use axum::http::StatusCode;

pub(super) fn policy() -> Change {
    Change::set(Kind::Policy, LISTED_STAFF, "on", b"")
}

pub(super) async fn enforce(
    State(site): Site,
    Extension(operator): Operator,
    Json(EnforceRequest {}): Json<EnforceRequest>,
) -> Routed {
    let seen = first::read_at_leader(&site).await?;
    let names = listed_operators(&seen).join(", ");
    let done = format!("unlisted names are rejected, and the operators are {names}");
    if is_enforced(&seen) {
        return Ok(in_effect(done));
    }
    let in_use = Vec::from_iter(unlisted::at_all_sites(&site, &seen).await.into_keys()).join(", ");
    if !in_use.is_empty() {
        let message = format!("first list or disable these names, which are in use: {in_use}");
        return Err(Refusal::new(StatusCode::CONFLICT, "staff_incomplete", message));
    }
    let proposal = ((), entries(&seen));
    let Some(author) = site.staff.enforcement.submit(proposal, operator, &Moment::at(&site))?
    else {
        return Ok(pending(&done));
    };
    let change = |now: &Settings| {
        if entries(now) != entries(&seen) {
            return Err(Ground::StaffChanged.into());
        }
        check_operators(&now.with(&[policy()]), [author, operator]).map(|()| vec![policy()])
    };
    settings::update(&site, [author, operator], Owner::CLUSTER, change).await?;
    Ok(in_effect(done))
}

fn entries(settings: &Settings) -> Vec<Change> {
    Person::all(settings).map(|(name, person)| person.store(name)).collect()
}
