//! The credentials that must leave the site: each person's profile, and the CA.

use super::certificates::{self, Ca};
use super::like::normalised;
use super::site_file::quoted;
use super::{InitError, NewFile, read, reject_existing, write};
use crate::config::{AdminSite, AdminView, Config, FirstStaff};
use crate::tls::{Identity, Role};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The viewer that commands on a site's machine use.
pub const LOCAL: &str = "local";
/// The viewer that the reconciliation timer uses.
pub(super) const BILLS: &str = "bills";
const SYSTEM_VIEWERS: [&str; 2] = [LOCAL, BILLS];
const CA: &str = "ca";

/// The staff of a new cluster.
#[derive(Clone, Debug)]
pub struct NewStaff {
    /// Their names and roles.
    pub roles: FirstStaff,
    /// The directory that gets a subdirectory for each person, and one for the CA.
    pub dir: PathBuf,
}

/// Parses `NAME[=ROLE],...`, and adds the viewers that the sites themselves use.
///
/// # Errors
/// What is wrong with the list.
pub fn parse_staff(text: &str) -> Result<FirstStaff, String> {
    let mut roles =
        BTreeMap::from(SYSTEM_VIEWERS.map(|name| (name.to_owned(), "viewer".to_owned())));
    for entry in text.to_ascii_lowercase().split(',').map(str::trim) {
        let (name, role) = entry.split_once('=').unwrap_or((entry, "operator"));
        if name == CA || SYSTEM_VIEWERS.contains(&name) {
            return Err(format!("the name {name} is reserved"));
        }
        if roles.insert(name.to_owned(), role.to_owned()).is_some() {
            return Err(format!("{name} is named twice"));
        }
    }
    roles.try_into()
}

impl NewStaff {
    /// The CA's directory.
    pub fn ca(&self) -> PathBuf {
        self.dir.join(CA)
    }

    /// The lines for `[admin]`.
    pub(super) fn toml(&self) -> String {
        let roles = self.roles.iter().map(|(name, role)| format!("{name} = \"{role}\""));
        let roles = Vec::from_iter(roles).join(", ");
        format!(
            "# For the first start only. Afterwards, use `payswitch admin staff`.\n\
             first_staff = {{ {roles} }}\n"
        )
    }

    /// The files in [`Self::dir`].
    pub(super) fn files(
        &self,
        config: &Config,
        issuer: &Ca,
        ca: &NewFile,
        ca_key: NewFile,
    ) -> Result<Vec<NewFile>, InitError> {
        let site_dir = normalised(&config.path.with_file_name("."));
        if normalised(&self.dir).zip(site_dir).is_none_or(|(own, site)| own.starts_with(site)) {
            return Err(InitError::StaffDir);
        }
        let mut new = vec![
            NewFile::public(format!("{CA}/ca.pem"), ca.content.clone()),
            NewFile::private(format!("{CA}/ca.key"), ca_key.content),
        ];
        let sites = AdminView::from(config).sites;
        for (name, role) in self.roles.iter().filter(|(name, _)| !SYSTEM_VIEWERS.contains(name)) {
            let role = if role == "viewer" { Role::Viewer } else { Role::Admin };
            new.extend(profile_files(&role.of(name), issuer, &ca.content, name, &sites)?);
        }
        Ok(new)
    }
}

/// Creates a profile in `dir`: a new certificate of the CA in `ca`, for the sites of `like`.
///
/// # Errors
/// [`InitError`].
pub fn profile(
    owner: &Identity,
    ca: &Path,
    dir: &str,
    like: &AdminView,
    force: bool,
) -> Result<(), InitError> {
    let (issuer, trusted) = (certificates::load(ca)?, read(&like.admin.ca)?);
    let new = profile_files(owner, &issuer, &trusted, dir, &like.sites)?;
    let here = Path::new("");
    reject_existing(here, force, &new)?;
    new.iter().try_for_each(|file| write(here, file).map(drop))
}

fn profile_files(
    owner: &Identity,
    issuer: &Ca,
    trusted: &str,
    dir: &str,
    sites: &[AdminSite],
) -> Result<[NewFile; 4], InitError> {
    let name = &owner.name;
    if name == CA {
        return Err(InitError::OperatorName { path: format!("{dir}/ca.pem") });
    }
    let [cert, key] = certificates::issue(issuer, &format!("{dir}/{name}"), owner, &[])?;
    let mut text = format!(
        r#"# For `payswitch admin --config`. Keep this directory off the sites.
[profile]
admin_cert = "{name}.pem"
admin_key = "{name}.key"
ca = "ca.pem"
"#
    );
    for AdminSite { id, admin, server_name } in sites {
        text += &format!("\n[[sites]]\nid = {id}\nserver_name = {}\n", quoted(server_name));
        text.extend(admin.as_ref().map(|address| format!("admin = \"{address}\"\n")));
    }
    let ca = NewFile::public(format!("{dir}/ca.pem"), trusted.to_owned());
    Ok([cert, key, ca, NewFile::public(format!("{dir}/admin.toml"), text)])
}
