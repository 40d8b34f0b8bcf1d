//! `POST /v1/staff/enforce`: an existing cluster begins to reject unlisted names.
//!
//! It takes two operators, which proves that two can still log in afterwards.

use super::{Person, bootstrap, check_operators, is_enforced, listed_operators, unlisted};
use crate::api::{EnforceRequest, SiteState};
use crate::engine::RejectKind;
use crate::engine::settings::{Change, Kind, LISTED_STAFF, Owner, Settings};
use crate::shared::approvals::{Validity, in_effect, pending};
use crate::shared::request::{ApiError, ApiResult, Json};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use axum::http::StatusCode;

pub(super) fn policy() -> Change {
    Change::set(Kind::Policy, LISTED_STAFF, "on", b"")
}

pub(crate) async fn enforce(
    State(site): Site,
    Extension(operator): Operator,
    Json(EnforceRequest { mut operators }): Json<EnforceRequest>,
) -> ApiResult {
    let snapshot = bootstrap::read_at_leader(&site).await?;
    let names = listed_operators(&snapshot).join(", ");
    let done = format!("unlisted names are rejected, and the operators are {names}");
    if is_enforced(&snapshot) {
        return Ok(in_effect(done));
    }
    check_sites(&site, &snapshot).await?;
    operators.sort_unstable();
    if operators != listed_operators(&snapshot) {
        return Err(not_ready(format!(
            "specify exactly the operators on the staff list, who are {names}"
        )));
    }
    let proposal = ((), entries(&snapshot));
    let Some(author) =
        site.staff.enforcement.submit(proposal, operator, &Validity::current(&site))?
    else {
        return Ok(pending(&done));
    };
    let change = |now: &Settings| {
        if entries(now) != entries(&snapshot) {
            return Err(RejectKind::StaffChanged.into());
        }
        check_operators(&now.with(&[policy()]), [author, operator]).map(|()| vec![policy()])
    };
    settings::update(&site, [author, operator], Owner::CLUSTER, change).await?;
    Ok(in_effect(done))
}

/// Nobody may be locked out by surprise, and no site may hold a key that still has access.
async fn check_sites(site: &Context, settings: &Settings) -> Result<(), ApiError> {
    let reports = unlisted::reports(site, settings).await;
    for member in site.control.status().sites {
        let id = member.site;
        let Some(report) = reports.get(&id) else {
            if matches!(member.state, SiteState::NoMember) {
                continue;
            }
            return Err(not_ready(format!(
                "site {id} did not report its users: start it, and check `admin` in its \
                 [[sites]] entry"
            )));
        };
        if let Some(name) = &report.default_identity
            && !Person::named(name, settings).disabled
        {
            return Err(not_ready(format!(
                "the key of {name} was stored on site {id}: disable this name first"
            )));
        }
    }
    match Vec::from_iter(unlisted::merge(reports, settings).into_keys()).join(", ").as_str() {
        "" => Ok(()),
        names => Err(not_ready(format!(
            "first add to the staff list, or disable, the names in use: {names}"
        ))),
    }
}

fn not_ready(message: String) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "staff_incomplete", message)
}

fn entries(settings: &Settings) -> Vec<Change> {
    Person::all(settings).map(|(name, person)| person.to_change(name)).collect()
}
