//! Who has access without being listed. A site learns of a certificate only when it is used.

use super::{Person, is_enforced, settings};
use crate::api::{StaffRole, Unlisted};
use crate::engine::settings::Settings;
use crate::request::{Routed, json};
use crate::routes::{Context, Site};
use crate::tls::{Identity, Role};
use axum::extract::State;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(super) const PATH: &str = "/v1/staff/unlisted";
const NAMES_MAX: usize = 1_024;

/// The unlisted certificates that have used this site since it started.
#[derive(Default)]
pub(crate) struct Seen(Mutex<Unlisted>);

impl Seen {
    pub(crate) fn note(&self, Identity { role, name }: &Identity, settings: &Settings) {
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

fn still_unlisted(mut all: Unlisted, settings: &Settings) -> Unlisted {
    all.retain(|name, _| has_unlisted_access(name, settings));
    all
}

pub(super) async fn at_this_site(State(site): Site) -> Routed {
    let settings = settings(&site, Duration::MAX).await?;
    let seen = site.staff.seen.lock().clone();
    Ok(json(&still_unlisted(seen, &settings)))
}

/// Skips sites that are down or too old. It could not be complete anyway, and readers are told so.
pub(super) async fn at_all_sites(site: &Context, settings: &Settings) -> Unlisted {
    if is_enforced(settings) {
        return Unlisted::new();
    }
    let others = site.neighbours.ask(PATH).await.into_iter();
    let others = others.filter_map(|it| serde_json::from_value::<Unlisted>(it.sample?).ok());
    let mut all = site.staff.seen.lock().clone();
    others.flatten().for_each(|(name, role)| add(&mut all, name, role));
    still_unlisted(all, settings)
}
