//! The staff list in shard 0: roles, passkeys, and who is disabled (docs/back-office/staff.md).

mod bootstrap;
pub(crate) mod enforce;
pub(crate) mod expiry;
mod person;
pub(crate) mod recover;
pub(crate) mod unlisted;

pub(crate) use bootstrap::{current, record_first};
pub(crate) use person::{Person, Rights};

use super::session::now_ms;
use crate::api::{
    DisableRequest, Done, StaffList, StaffProposal, StaffRequest, StaffRole, Unlisted,
};
use crate::config::AdminConfig;
use crate::control::ControlError;
use crate::engine::RejectKind;
use crate::engine::settings::{Change, Kind, LISTED_STAFF, Owner, Settings};
use crate::shared::approvals::{Approvals, Validity, in_effect, pending};
use crate::shared::request::{ApiError, ApiResult, Json, json};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use protocol::id::ShortText;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a site that is cut off from shard 0 may still accept a disabled person's changes.
pub(super) const STALE_AFTER: Duration = Duration::from_secs(10);
/// How long a request waits for a site that has just started or reconnected.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);
const CATCH_UP_POLL: Duration = Duration::from_millis(20);
/// The list's size limit. It leaves space in the settings, so disabling somebody always works.
const LIST_BYTES_MAX: usize = 112 << 10;
const LOCAL_DISABLED: &str =
    ". Commands run on the sites' hosts use this name, and fail until two operators enable it";
const NOT_LISTED: &str = ". This name was not listed: check its spelling";

/// A site's in-memory state about staff. The list itself is in the log.
#[derive(Default)]
pub(crate) struct Staff {
    /// Changes that wait for a second operator, by name: the entry before and after.
    approvals: Approvals<String, [Person; 2]>,
    /// The list that the first operator has agreed to enforce.
    enforcement: Approvals<(), Vec<Change>>,
    /// What `admin.first_staff` adds to a log that lists nobody.
    bootstrap: Vec<Change>,
    /// The person whose key this site holds.
    default_identity: Option<String>,
    pub(crate) seen: unlisted::SeenCertificates,
    pub(crate) expiries: expiry::Expiries,
}

impl Staff {
    pub(crate) fn new(admin: &AdminConfig) -> Self {
        Self {
            bootstrap: admin.first_staff.as_ref().map(bootstrap::changes).unwrap_or_default(),
            default_identity: unlisted::default_identity(admin),
            ..Self::default()
        }
    }
}

/// This site's copy of the cluster's settings, which is at most `age_max` behind.
pub(super) async fn settings(site: &Context, age_max: Duration) -> Result<Settings, ApiError> {
    let until = Instant::now() + CATCH_UP_MAX;
    loop {
        match current(site) {
            Some((settings, age)) if age <= age_max => return Ok(settings),
            _ if Instant::now() >= until => break,
            _ => sleep(CATCH_UP_POLL).await,
        }
    }
    // Clients retry this error.
    if let Err(error @ ControlError::NoLeader) = site.control.check_leads(Owner::CLUSTER) {
        return Err(error.into());
    }
    let message = "this site has not caught up with shard 0, so it cannot tell who is disabled: \
                   retry, or use another site";
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "site_behind", message))
}

/// Whether somebody who was admitted as an operator still is one.
pub(crate) fn is_operator(settings: &Settings, name: ShortText) -> bool {
    Person::named(name.as_str(), settings).is_operator()
}

/// Whether unlisted names are rejected.
fn is_enforced(settings: &Settings) -> bool {
    settings.get(Kind::Policy, LISTED_STAFF).is_some()
}

/// The enabled operators on the list.
fn listed_operators(settings: &Settings) -> Vec<&str> {
    let counts = |it: &Person| it.is_listed() && it.is_operator();
    Person::all(settings).filter(|(_, person)| counts(person)).map(|(name, _)| name).collect()
}

/// A name as certificates have it. Other spellings would make two people of one, or imitate the
/// names under which the switch itself acts.
pub(super) fn name(text: &str) -> Result<String, ApiError> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    match (1..=32).contains(&text.len()) && text.bytes().all(is_plain) {
        true => Ok(text.to_ascii_lowercase()),
        false => Err(ApiError::bad_request("name: 1 to 32 of a-z 0-9 _ -")),
    }
}

pub(crate) async fn list(State(site): Site) -> ApiResult {
    let settings = bootstrap::read_at_leader(&site).await?;
    let unlisted = unlisted::at_all_sites(&site, &settings).await;
    let open = site.staff.approvals.list(|_| true, &Validity::current(&site)).into_iter();
    let mut proposals: Vec<_> =
        open.map(|(name, it)| StaffProposal { name, operator: it.operator.to_string() }).collect();
    proposals.sort_by(|a, b| a.name.cmp(&b.name));
    let people = Person::all(&settings).map(|(name, person)| person.view(name)).collect();
    Ok(json(&StaffList { people, enforced: is_enforced(&settings), unlisted, proposals }))
}

pub(crate) async fn set(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<StaffRequest>,
) -> ApiResult {
    let name = name(&request.name)?;
    let snapshot = bootstrap::read_at_leader(&site).await?;
    let before = Person::named(&name, &snapshot);
    let after = before.with(&request)?;
    let (done, mut operators) = (after.describe(&name), [operator, ShortText::EMPTY]);
    if after == before {
        return Ok(in_effect(done));
    }
    check_fits(&snapshot, &name, &after)?;
    if after.exceeds(&before) {
        let proposal = (name.clone(), [before.clone(), after.clone()]);
        match site.staff.approvals.submit(proposal, operator, &Validity::current(&site))? {
            Some(first) => operators = [first, operator],
            None => return Ok(pending(&done)),
        }
    }
    let unlisted = successors(&site, &snapshot, &name, operator).await;
    let change = |now: &Settings| {
        check_operators(now, operators)?;
        if Person::named(&name, now) != before {
            return Err(RejectKind::StaffChanged
                .because(format!(
                    "the staff entry of {name} was changed by another request: check it and retry"
                ))
                .into());
        }
        let changes = vec![after.to_change(&name)];
        check_one_remains(&now.with(&changes), operator, &unlisted).map(|()| changes)
    };
    settings::update(&site, operators, Owner::CLUSTER, change).await?;
    // A misspelt name leaves the real one an operator.
    let is_unchecked = !is_enforced(&snapshot) && !before.is_listed() && after.keys.is_empty();
    let hint = if is_unchecked {
        NOT_LISTED
    } else {
        shortage_hint(&snapshot.with(&[after.to_change(&name)]))
    };
    Ok(in_effect(done + hint))
}

pub(crate) async fn disable(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<DisableRequest>,
) -> ApiResult {
    let (name, operators) = (name(&request.name)?, [operator, ShortText::EMPTY]);
    let snapshot = bootstrap::read_at_leader(&site).await?;
    let unlisted = successors(&site, &snapshot, &name, operator).await;
    let mut hint = "";
    let change = |now: &Settings| {
        check_operators(now, operators)?;
        let was_listed = check_known(now, &name)?;
        let changes = vec![Person::named(&name, now).disable(now_ms()).to_change(&name)];
        let after = now.with(&changes);
        hint = if was_listed { shortage_hint(&after) } else { NOT_LISTED };
        check_one_remains(&after, operator, &unlisted).map(|()| changes)
    };
    settings::update(&site, operators, Owner::CLUSTER, change).await?;
    let local = if name == crate::init::LOCAL { LOCAL_DISABLED } else { "" };
    let done = format!("{name} is disabled, with all certificates and sessions{hint}{local}");
    Ok(json(&Done { done }))
}

/// Whether a name has an entry. An unknown name is an error if the list is enforced.
fn check_known(settings: &Settings, name: &str) -> Result<bool, ApiError> {
    let is_known = settings.get(Kind::Staff, name).is_some();
    if !is_known && is_enforced(settings) {
        let message = format!("{name} is not on the staff list: check its spelling");
        return Err(ApiError::new(StatusCode::NOT_FOUND, "not_found", message));
    }
    Ok(is_known)
}

/// Returns the unlisted people who could succeed the caller. Other sites are queried only if the
/// caller changes their own entry.
async fn successors(
    site: &Context,
    snapshot: &Settings,
    name: &str,
    caller: ShortText,
) -> Unlisted {
    if name == caller.as_str() {
        unlisted::at_all_sites(site, snapshot).await
    } else {
        Unlisted::new()
    }
}

fn check_one_remains(
    after: &Settings,
    caller: ShortText,
    unlisted: &Unlisted,
) -> Result<(), ApiError> {
    let remains = |(name, role): (&String, &StaffRole)| {
        *role == StaffRole::Operator && Person::named(name, after).is_operator()
    };
    if is_operator(after, caller)
        || !listed_operators(after).is_empty()
        || unlisted.iter().any(remains)
    {
        return Ok(());
    }
    let message = format!(
        "{caller} is the last operator that the sites know. Ask another operator to do this, or \
         use the CA's key (docs/back-office/staff.md#recover-access)"
    );
    Err(ApiError::new(StatusCode::CONFLICT, "last_operator", message))
}

/// Returns a warning for the response, if too few operators remain to approve anything.
fn shortage_hint(after: &Settings) -> &'static str {
    if !is_enforced(after) || listed_operators(after).len() >= 2 {
        return "";
    }
    ". Only one operator remains, and approvals still need two \
     (docs/back-office/staff.md#recover-access)"
}

/// The edit commits only on these settings, so this check is atomic with it.
fn check_operators(settings: &Settings, operators: [ShortText; 2]) -> Result<(), ApiError> {
    match operators.into_iter().find(|name| !name.is_empty() && !is_operator(settings, *name)) {
        Some(name) => {
            Err(RejectKind::StaffChanged.because(format!("{name} is no longer an operator")).into())
        }
        None => Ok(()),
    }
}

fn check_fits(settings: &Settings, name: &str, person: &Person) -> Result<(), ApiError> {
    let bytes = |settings: &Settings| -> usize {
        settings.of(Kind::Staff).map(|it| it.name.len() + it.value.len()).sum()
    };
    if bytes(&settings.with(&[person.to_change(name)])) > LIST_BYTES_MAX.max(bytes(settings)) {
        return Err(RejectKind::SettingsFull
            .because("the staff list is full: remove the keys of former staff")
            .into());
    }
    let mut others = Person::all(settings).filter(|(other, _)| *other != name);
    match others.find(|(_, other)| other.keys.iter().any(|key| person.keys.contains(key))) {
        Some((owner, _)) => {
            Err(RejectKind::PasskeyTaken.because(format!("this passkey belongs to {owner}")).into())
        }
        None => Ok(()),
    }
}
