//! When the certificates of operators and tools expire.
//!
//! A site reads those on its own host. It learns of the others when they are used at any site, and
//! remembers each name's latest expiry, so a renewal ends the alarm everywhere.

use crate::api::CertificateStatus;
use crate::auth::access::rights;
use crate::config::Config;
use crate::shared::Context;
use crate::tls::{self, Audience, Certificate, Identity, Role};
use rustls::pki_types::{CertificateDer, UnixTime, pem::PemObject};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::task::spawn_blocking;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const NAMES_MAX: usize = 1_024;
/// A certificate that is not renewed within this time after its expiry counts as abandoned.
const FORGET_AFTER_S: i64 = 14 * 86_400;

/// Expiry times in Unix seconds, by `NAME.ROLE.payswitch`.
type ExpiryMap = BTreeMap<String, i64>;

/// The latest expiry of each identity that has been used.
#[derive(Default)]
pub(crate) struct Expiries(Mutex<ExpiryMap>);

impl Expiries {
    pub(crate) fn record(&self, identity: &Identity, ends: i64) {
        if !matches!(identity.role, Role::Admin | Role::Viewer) {
            return;
        }
        let (mut all, name) = (self.lock(), identity.to_string());
        if all.len() < NAMES_MAX || all.contains_key(&name) {
            let known = all.entry(name).or_insert(ends);
            *known = ends.max(*known);
        }
    }

    /// Adds what another site reports.
    pub(crate) fn merge(&self, theirs: &[CertificateStatus]) {
        let start = Audience::Access(String::new()).to_string();
        for it in theirs {
            let identity = it.shown_to.strip_prefix(&start).and_then(Identity::parse);
            if let Some((identity, ends_ms)) = identity.zip(it.ends_at_ms) {
                self.record(&identity, ends_ms / 1_000);
            }
        }
    }

    fn in_use(&self, now: i64) -> ExpiryMap {
        let mut all = self.lock();
        all.retain(|_, ends| now - FORGET_AFTER_S <= *ends);
        all.clone()
    }

    fn lock(&self) -> MutexGuard<'_, ExpiryMap> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The files that the expiry check reads and writes.
#[derive(Clone)]
pub(crate) struct ExpiryFiles {
    /// The certificates of the site's local commands and of its timer for bills.
    own: Vec<PathBuf>,
    /// Keeps the [`Expiries`] across restarts, because some operators rarely connect.
    saved: PathBuf,
}

impl ExpiryFiles {
    pub(crate) fn new(Config { admin, data_dir, .. }: &Config) -> Self {
        let own = admin.admin_cert.iter().cloned().chain([admin.ca.with_file_name("bills.pem")]);
        Self { own: own.collect(), saved: data_dir.join("certificates.json") }
    }
}

/// Keeps the status and metrics up to date, forever.
pub(crate) async fn watch(site: Arc<Context>, files: ExpiryFiles) {
    let mut saved = None;
    loop {
        let (site, files) = (Arc::clone(&site), files.clone());
        saved = spawn_blocking(move || update(&site, &files, saved)).await.ok();
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Publishes and saves the expiries. Takes and returns the content of the saved file.
fn update(site: &Context, files: &ExpiryFiles, saved: Option<ExpiryMap>) -> ExpiryMap {
    let expiries = &site.staff.expiries;
    let saved = saved.unwrap_or_else(|| load(&files.saved, expiries));
    let used = expiries.in_use(UnixTime::now().as_secs().cast_signed());
    let settings = super::current(site).map(|(settings, _)| settings).unwrap_or_default();
    let mut all = certificates(&used, &files.own);
    all.retain(|(identity, _)| rights(identity, None, &settings).is_ok());
    site.control.set_client_certificates(all.into_iter().map(|(_, it)| it).collect());
    let bytes = serde_json::to_vec(&used).unwrap_or_default();
    // On a full disk, a later round retries.
    let is_saved = used == saved || books::write_atomically(&files.saved, &bytes).is_ok();
    if is_saved { used } else { saved }
}

fn load(path: &Path, expiries: &Expiries) -> ExpiryMap {
    let saved: ExpiryMap =
        serde_json::from_slice(&std::fs::read(path).unwrap_or_default()).unwrap_or_default();
    for (name, ends) in &saved {
        if let Some(identity) = Identity::parse(name) {
            expiries.record(&identity, *ends);
        }
    }
    saved
}

/// Lists the certificates to monitor. A local file overrides the expiry seen for its name, because
/// other sites' certificates have the same name.
fn certificates(used: &ExpiryMap, own: &[PathBuf]) -> Vec<(Identity, Certificate)> {
    let source = |name: &String| PathBuf::from(format!("the newest certificate of {name}"));
    let mut all =
        BTreeMap::from_iter(used.iter().map(|(name, ends)| (name.clone(), (*ends, source(name)))));
    all.extend(own.iter().filter_map(|path| {
        let certificate = CertificateDer::from_pem_file(path).ok()?;
        let name = tls::identity(&certificate).ok()?.to_string();
        Some((name, (tls::not_after(&certificate)?, path.clone())))
    }));
    let entry = |(name, (ends, path)): (String, (i64, PathBuf))| {
        let (identity, audience) = (Identity::parse(&name)?, Audience::Access(name));
        let (ends, cas) = (Some(ends), Vec::new());
        Some((
            identity,
            Certificate { audience, path, expiry: ends, ca_expiries: cas, problem: None },
        ))
    };
    all.into_iter().filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_at_any_site_counts_and_an_abandoned_certificate_is_forgotten() {
        let expiries = Expiries::default();
        for identity in [Role::Admin.of("mei"), Role::Viewer.of("mei"), Role::Gateway.of("gw")] {
            expiries.record(&identity, 100);
        }
        let shown_to = "access by mei.admin.payswitch".to_owned();
        expiries.merge(&[CertificateStatus {
            shown_to,
            ends_at_ms: Some(900_000),
            ..Default::default()
        }]);
        expiries.record(&Role::Admin.of("mei"), 100);
        let ends = |now| Vec::from_iter(expiries.in_use(now).into_values());
        assert_eq!(ends(100 + FORGET_AFTER_S), [900, 100]);
        assert_eq!(ends(101 + FORGET_AFTER_S), [900]);
    }
}
