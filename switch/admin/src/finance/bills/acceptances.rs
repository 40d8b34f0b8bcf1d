//! Records that staff have accepted a day's differences. Acceptances are cluster settings, so they
//! are replicated, audited and backed up. Each site copies them into its own results, which keep
//! them after the settings have dropped them.

use super::{BillError, details};
use crate::api::{AcceptBillRequest, AcceptedDay, BillAcceptance, BillId, BillState, Done};
use crate::auth::session::now_ms;
use crate::engine::record::EDIT_ITEMS_MAX;
use crate::engine::settings::{ACCEPTANCE_BYTES_MAX, Change, Kind, Owner, Setting, Settings};
use crate::engine::{RejectKind, Rejection};
use crate::shared::request::{ApiError, ApiResult, Json, Query, json};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use protocol::id::ShortText;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const NOTE_BYTES_MAX: usize = 1_000;
/// How long the response waits for the reconciling site to show the acceptance.
const COPY_TIMEOUT: Duration = Duration::from_secs(3);
const COPY_POLL: Duration = Duration::from_millis(20);

/// Validates and trims a note.
///
/// # Errors
/// The rule that it breaks.
pub fn parse_note(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("must not be empty".to_owned()),
        text if text.len() > NOTE_BYTES_MAX => {
            Err(format!("must not exceed {NOTE_BYTES_MAX} bytes"))
        }
        text if text.contains(char::is_control) => {
            Err("must not contain control characters".to_owned())
        }
        text => Ok(text.to_owned()),
    }
}

/// The acceptances in the cluster's settings, oldest day first.
pub fn all(settings: &Settings) -> Vec<AcceptedDay> {
    settings.of(Kind::Acceptance).filter_map(decode).collect()
}

/// The day comes first, because settings are ordered by name. The console parses this form too.
fn encode(AcceptedDay { provider, account, day, fingerprint, accepted }: &AcceptedDay) -> Change {
    let value = serde_json::to_string(accepted).expect("texts and numbers serialise");
    Change::set(Kind::Acceptance, &format!("{day} {provider} {account} {fingerprint}"), &value, b"")
}

fn decode(setting: Setting<'_>) -> Option<AcceptedDay> {
    let parts = Vec::from_iter(setting.name.split(' ').map(str::to_owned));
    let [day, provider, account, fingerprint] = <[String; 4]>::try_from(parts).ok()?;
    let accepted = serde_json::from_str(setting.value).ok()?;
    Some(AcceptedDay { provider, account, day, fingerprint, accepted })
}

/// Adds an acceptance, and drops those of the oldest days if it would not fit.
fn changes(settings: &Settings, new: &AcceptedDay) -> Result<Vec<Change>, Rejection> {
    let change = encode(new);
    if let Some(known) = settings.get(Kind::Acceptance, change.setting().name).and_then(decode) {
        let by = known.accepted.by;
        return Err(
            RejectKind::BillResolved.because(format!("{by} has already accepted {}", new.day))
        );
    }
    let mut bytes = settings.acceptance_bytes() + change.setting().bytes();
    let mut changes = vec![change];
    for old in settings.of(Kind::Acceptance).take(EDIT_ITEMS_MAX - 1) {
        if bytes > ACCEPTANCE_BYTES_MAX {
            bytes -= old.bytes();
            changes.push(Change::remove(Kind::Acceptance, old.name));
        }
    }
    Ok(changes)
}

pub(crate) async fn list(State(site): Site, query: Query) -> ApiResult {
    let day = crate::finance::statement::parse_day("day", &query.required("day")?)?;
    let settings = settings::read(&site, Owner::CLUSTER).await?;
    let mut found = all(&settings);
    found.retain(|it| it.day == day.to_string());
    // Full settings have dropped acceptances, which the audit trail still has.
    if settings.acceptance_bytes() > ACCEPTANCE_BYTES_MAX / 2 {
        let start = format!(r#""settings":[{{"kind":"acceptance","name":"{day} "#);
        for change in crate::finance::books::changes_containing(&site, day, start).await? {
            let [name, value] =
                ["name", "value"].map(|it| change["settings"][0][it].as_str().unwrap_or(""));
            let dropped = decode(Setting { kind: Kind::Acceptance, name, value, secret: b"" });
            found.extend(dropped.filter(|_| settings.get(Kind::Acceptance, name).is_none()));
        }
    }
    Ok(json(&found))
}

pub(crate) async fn accept(
    State(site): Site,
    Extension(person): Operator,
    Json(request): Json<AcceptBillRequest>,
) -> ApiResult {
    let note = parse_note(&request.note)
        .map_err(|why| RejectKind::BillInvalid.because(format!("note: {why}")))?;
    let request = AcceptBillRequest { note, ..request };
    let BillId { provider, account, day, .. } = &request.id;
    let done = format!("accepted {day} of {provider} account {account}");
    commit(&site, person, request).await?;
    site.live.add_event(&done);
    Ok(json(&Done { done }))
}

async fn commit(
    site: &Context,
    person: ShortText,
    AcceptBillRequest { id, fingerprint, note }: AcceptBillRequest,
) -> Result<(), ApiError> {
    site.control.check_leads(Owner::CLUSTER)?;
    let result = details(site, id.clone()).await?.result;
    if result.fingerprint != fingerprint {
        return Err(BillError::Changed.into());
    }
    let BillId { provider, account, day, .. } = result.id;
    // A day that was accepted only in a site's files may be accepted again, which replicates it.
    if matches!(result.state, BillState::Matched | BillState::Unfinished) {
        let why = format!("nothing to accept: {day} has no differences and is not overdue");
        return Err(RejectKind::BillResolved.because(why).into());
    }
    let accepted = BillAcceptance { at_ms: now_ms(), by: person.to_string(), note };
    let new = AcceptedDay { provider, account, day, fingerprint, accepted };
    let change = |now: &Settings| changes(now, &new).map_err(ApiError::from);
    settings::update(site, [person, ShortText::EMPTY], Owner::CLUSTER, change).await?;
    let copied = async {
        while details(site, id.clone()).await.is_ok_and(|it| it.result.accepted.is_none()) {
            sleep(COPY_POLL).await;
        }
    };
    // The acceptance is committed. A running reconciliation only delays the copy.
    let _ = timeout(COPY_TIMEOUT, copied).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use books::Day;

    fn accepted(day: i32, note: &str) -> AcceptedDay {
        let accepted = BillAcceptance { at_ms: now_ms(), by: "a".into(), note: note.into() };
        let (provider, account, day) = ("alipay".into(), "1".into(), Day(day).to_string());
        AcceptedDay { provider, account, day, fingerprint: String::new(), accepted }
    }

    #[test]
    fn the_largest_acceptance_replaces_the_oldest_of_the_smallest() {
        let count = ACCEPTANCE_BYTES_MAX / encode(&accepted(0, "x")).setting().bytes();
        let small = Vec::from_iter((0..count as i32).map(|day| encode(&accepted(day, "x"))));
        let full = Settings::default().with(&small);
        let new = accepted(9_000, &"\"".repeat(NOTE_BYTES_MAX));
        let after = full.with(&changes(&full, &new).unwrap());
        assert!(after.acceptance_bytes() <= ACCEPTANCE_BYTES_MAX);
        let mut kept = all(&after);
        assert_eq!(kept.pop().as_ref(), Some(&new));
        assert!(all(&full).ends_with(&kept));
        assert!(changes(&after, &new).is_err(), "the first person's acceptance stays");
    }
}
