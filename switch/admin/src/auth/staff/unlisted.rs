//! Who has access without being listed. A site learns of a certificate only when it is used.

use super::{Person, is_enforced, settings};
use crate::api::{SiteAccess, StaffRole, Unlisted};
use crate::config::AdminConfig;
use crate::engine::settings::Settings;
use crate::shared::request::{ApiResult, json};
use crate::shared::{Context, Site};
use crate::tls::{Identity, Role, identity};
use axum::extract::State;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(crate) const PATH: &str = "/v1/staff/unlisted";
const NAMES_MAX: usize = 1_024;

/// The unlisted certificates that have used this site since it started.
#[derive(Default)]
pub(crate) struct SeenCertificates(Mutex<Unlisted>);

impl SeenCertificates {
    pub(crate) fn record(&self, Identity { role, name }: &Identity, settings: &Settings) {
        let role = match role {
            Role::Admin => StaffRole::Operator,
            Role::Viewer => StaffRole::Viewer,
            _ => return,
        };
        if has_unlisted_access(name, settings) {
            add(&mut self.lock(), name.clone(), role);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Unlisted> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn has_unlisted_access(name: &str, settings: &Settings) -> bool {
    let person = Person::named(name, settings);
    !person.is_listed() && person.is_operator()
}

/// A name with both kinds of certificate is an operator.
fn add(all: &mut Unlisted, name: String, role: StaffRole) {
    if all.len() < NAMES_MAX && all.get(&name) != Some(&StaffRole::Operator) {
        all.insert(name, role);
    }
}

pub(super) fn default_identity(admin: &AdminConfig) -> Option<String> {
    let owner = identity(&CertificateDer::from_pem_file(admin.admin_cert.as_ref()?).ok()?).ok()?;
    (owner.role == Role::Admin).then_some(owner.name)
}

fn local_report(site: &Context, settings: &Settings) -> SiteAccess {
    let mut unlisted = site.staff.seen.lock().clone();
    unlisted.retain(|name, _| has_unlisted_access(name, settings));
    SiteAccess { unlisted, default_identity: site.staff.default_identity.clone() }
}

pub(crate) async fn at_this_site(State(site): Site) -> ApiResult {
    let settings = settings(&site, Duration::MAX).await?;
    Ok(json(&local_report(&site, &settings)))
}

/// The report of each site that is up and new enough, by site ID.
pub(super) async fn reports(site: &Context, settings: &Settings) -> BTreeMap<u16, SiteAccess> {
    let others = site.neighbours.get_all(PATH).await.into_iter();
    let others = others
        .filter_map(|it| Some((it.site, serde_json::from_value::<SiteAccess>(it.sample?).ok()?)));
    others.chain([(site.control.status().site, local_report(site, settings))]).collect()
}

pub(super) fn merge(reports: BTreeMap<u16, SiteAccess>, settings: &Settings) -> Unlisted {
    let mut all = Unlisted::new();
    for SiteAccess { unlisted, default_identity } in reports.into_values() {
        let names = unlisted.into_iter().chain(default_identity.zip(Some(StaffRole::Operator)));
        names
            .filter(|(name, _)| has_unlisted_access(name, settings))
            .for_each(|(name, role)| add(&mut all, name, role));
    }
    all
}

/// Merges the reports of the reachable sites. The result is documented as incomplete anyway.
pub(super) async fn at_all_sites(site: &Context, settings: &Settings) -> Unlisted {
    if is_enforced(settings) {
        return Unlisted::new();
    }
    merge(reports(site, settings).await, settings)
}
