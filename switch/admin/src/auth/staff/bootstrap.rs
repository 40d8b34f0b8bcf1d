//! Writes the initial staff list, `admin.first_staff`, to the log once. After that, editing a
//! site's configuration changes nobody's rights.

use super::{Person, enforce};
use crate::api::StaffRole;
use crate::config::FirstStaff;
use crate::engine::settings::{Change, Kind, Owner, Settings};
use crate::merchants::accounts::APPROVAL;
use crate::shared::request::ApiError;
use crate::shared::{Context, settings};
use protocol::id::ShortText;
use std::sync::Arc;
use std::time::Duration;

/// The author in the change history. No person's name has a dot.
const AUTHOR: &[u8] = b"admin.first_staff";
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(super) fn changes(staff: &FirstStaff) -> Vec<Change> {
    let entries = staff.iter().filter_map(|(name, role)| {
        let role = StaffRole::ALL.into_iter().find(|it| it.name() == role)?;
        Some(Person::default().appoint(role).to_change(name))
    });
    entries.chain([enforce::policy(), Change::set(Kind::Policy, APPROVAL, "on", b"")]).collect()
}

/// What is still to be recorded. Entries are never removed, so this happens at most once.
fn missing<'a>(site: &'a Context, settings: &Settings) -> &'a [Change] {
    if settings.of(Kind::Staff).next().is_some() { &[] } else { site.staff.bootstrap.as_slice() }
}

/// This site's copy of the cluster's settings, and its age. The first staff applies even before it
/// is recorded, so a new site never admits an unlisted name.
pub(crate) fn current(site: &Context) -> Option<(Settings, Duration)> {
    let (settings, age) = site.control.cluster_settings()?;
    Some(match missing(site, &settings) {
        [] => (settings, age),
        first => (settings.with(first), age),
    })
}

/// Returns the leader's settings. Records the first staff, which another entry would displace.
pub(super) async fn read_at_leader(site: &Context) -> Result<Settings, ApiError> {
    let author = ShortText::new(AUTHOR).unwrap_or_default();
    let change = |seen: &Settings| {
        let first = missing(site, seen);
        Ok((seen.with(first), first.to_vec()))
    };
    settings::transact(site, author, Owner::CLUSTER, change).await
}

/// Runs until some site has recorded the first staff.
pub(crate) async fn record_first(site: Arc<Context>) {
    let is_done =
        || site.control.cluster_settings().is_some_and(|(it, _)| missing(&site, &it).is_empty());
    while !site.staff.bootstrap.is_empty() && !is_done() && read_at_leader(&site).await.is_err() {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_knows_every_role() {
        assert_eq!(FirstStaff::ROLES, StaffRole::ALL.map(StaffRole::name));
    }
}
