//! Checks that two approvals really need two people, from the staff list and this machine's keys.

use crate::admin::api::{StaffList, StaffRole};
use crate::admin::client::Client;
use crate::config::Config;
use crate::inspect::offline::has_log;
use crate::tls::{Role, identity};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const ENFORCE_HINT: &str = "List everybody with `payswitch admin staff set`, then let two operators run \
                     `payswitch admin staff enforce NAME NAME...` \
                     (docs/back-office/staff.md#enforce-the-list)";
const TOO_FEW: &str = "fewer than two operators are enabled, so nothing can be approved \
                       (docs/back-office/staff.md#recover-access)";

pub(super) struct Review {
    pub(super) notes: Vec<String>,
    /// Set only if the list is enforced, because other clusters' scripts may fail on a new warning.
    pub(super) warnings: Vec<String>,
}

pub(super) fn review(config: &Config) -> Review {
    let (list, mut findings) = (running_list(config), misplaced_keys(config));
    if list.as_ref().map_or(config.admin.first_staff.is_some(), |list| list.enforced) {
        findings.extend(list.filter(lacks_operators).map(|_| TOO_FEW.to_owned()));
        return Review {
            notes: vec!["only names on the staff list have access".into()],
            warnings: findings,
        };
    }
    let caveat = if list.is_some() { "" } else { "unless the list is already enforced, " };
    findings.insert(
        0,
        format!("{caveat}every unlisted admin certificate is an operator. {ENFORCE_HINT}"),
    );
    Review { notes: findings, warnings: Vec::new() }
}

fn running_list(config: &Config) -> Option<StaffList> {
    let client = Client::new(config).ok().filter(|_| has_log(config))?;
    client.with_timeout(RESPONSE_TIMEOUT).get("/v1/staff").ok()
}

fn lacks_operators(list: &StaffList) -> bool {
    list.people.iter().filter(|it| !it.disabled && it.role == Some(StaffRole::Operator)).count() < 2
}

/// Warns of people's and the CA's keys beside the configuration or its CA file.
fn misplaced_keys(config: &Config) -> Vec<String> {
    let admin = &config.admin;
    let mut pairs = BTreeSet::from_iter(admin.admin_cert.clone().zip(admin.admin_key.clone()));
    let keys = [&config.path, &admin.ca].into_iter().flat_map(|file| keys_beside(file));
    pairs.extend(keys.map(|key| (key.with_extension("pem"), key)));
    let finding = |(cert, key): (PathBuf, PathBuf)| {
        let (who, key) = (person(&cert).filter(|_| key.exists())?, key.display());
        Some(format!("whoever reads {key} can act as {who}: move it off this machine"))
    };
    pairs.into_iter().filter_map(finding).collect()
}

fn keys_beside(file: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(file.with_file_name(".")).into_iter().flatten().flatten();
    let paths = entries.map(|entry| file.with_file_name(entry.file_name()));
    paths.filter(|path| path.extension().is_some_and(|it| it == "key")).collect()
}

/// Returns the person as whom a certificate's key can make changes.
fn person(cert: &Path) -> Option<String> {
    if cert.ends_with("ca.pem") {
        return Some("any operator".into());
    }
    let owner = identity(&CertificateDer::from_pem_file(cert).ok()?).ok()?;
    matches!(owner.role, Role::Admin | Role::Recovery).then_some(owner.name)
}
