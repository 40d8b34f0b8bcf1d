//! `payswitch init --production`: the files of one site that has its own machine.
//!
//! The first site creates the cluster's CA and keys, and no merchant. `like` derives the other
//! sites' files from it.

use super::certificates::{self, Ca};
use super::first_start::{self, FirstStart};
use super::site_file::{CALLBACKS_PORT, site_toml};
use super::staff::{BILLS, NewStaff};
use super::{
    InitError, NewFile, Providers, check_range, files, new_cluster_id, now_s, random_hex,
    receipt_key, reject_existing, require_no_data, write,
};
use crate::config::Config;
use crate::config::http::API_SERVER_NAME;
use crate::engine::Cell;
use crate::secret::User;
use crate::tls::Role;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, chown};
use std::path::{Path, PathBuf};

pub(super) const SITE: &str = "site.toml";
pub(super) const KEK: &str = "kek.key";
/// The user that a site runs as when the Debian package starts it.
const DAEMON_USER: &str = "payswitch";
const MERCHANTS: &str = "\
# Your merchants, for `payswitch admin merchant put`. Delete this file afterwards: it holds
# unencrypted secrets.
#
# [[merchants]]
# id = \"M000001\"
# keys = [{ key_id = 1, kind = \"hmac-sha256\", secret = \"...\" }]  # openssl rand -hex 32
#
";

/// The operator's choices for a new cluster.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The cluster's cell.
    pub cell: Cell,
    /// IP addresses or names of its sites' machines, by site.
    pub hosts: Vec<String>,
    /// The first port that each site uses.
    pub port_base: u16,
    /// A native channel's name and `HOST:PORT`.
    pub native: Option<(String, String)>,
    /// The other channels. With any, the sites also serve the HTTP API.
    pub providers: Providers,
    /// The kinds of providers at which the platform has no account of its own.
    pub no_account: Vec<String>,
    /// Omits the HTTP API's token for all merchants.
    pub no_token: bool,
    /// The URL at which providers reach the sites.
    pub public: Option<String>,
    /// The URL of the checkout and the merchant portal, if the sites serve them.
    pub checkout: Option<String>,
    /// The address ranges of load balancers on other machines.
    pub plain_from: Vec<String>,
    /// Names of the gateways.
    pub gateways: Vec<String>,
    /// Everybody who has access. Their keys and the CA's are kept apart from the site's.
    pub staff: NewStaff,
    /// Where sites keep their data.
    pub data_dir: PathBuf,
}

/// Where the files of a site go.
#[derive(Clone, Debug)]
pub struct SiteOptions {
    /// The site's configuration directory.
    pub dir: PathBuf,
    /// The site ID.
    pub site: u16,
    /// Whether to replace existing files.
    pub force: bool,
}

/// Writes the files of a new cluster's first site.
///
/// # Errors
/// [`InitError`]; nothing is written unless the configuration is valid.
pub fn init_cluster(options: &SiteOptions, cluster: &NewCluster) -> Result<Config, InitError> {
    let last_port =
        if cluster.providers.is_empty() && cluster.public.is_none() { 3 } else { CALLBACKS_PORT };
    check_range("port-base", cluster.port_base, 1, u16::MAX - last_port)?;
    require_no_data(&cluster.data_dir)?;
    let cluster_id = new_cluster_id(cluster.cell)?;
    let has_http = !cluster.providers.is_empty();
    let token = (has_http && !cluster.no_token).then(random_hex::<32>).transpose()?;
    let text = site_toml(options.site, cluster_id, cluster, token.as_deref());
    let config = Config::parse(&options.dir.join(SITE), &text)?;
    // The volume may merely be unmounted, and backups need the old keys too.
    let has_permit = options.dir.join(first_start::FILE).metadata().is_ok_and(|it| it.len() > 0);
    if options.dir.join(KEK).exists() && !has_permit {
        return Err(InitError::HasRun { path: options.dir.clone() });
    }
    let (issuer, [ca, ca_key]) =
        certificates::create_ca(&format!("payswitch CA {cluster_id:016x}"))?;
    let mut new = SiteFiles::with_certificates(&config, &issuer, Role::Viewer)?;
    new.staff = (cluster.staff.dir.clone(), cluster.staff.files(&config, &issuer, &ca, ca_key)?);
    let (path, bills) = (format!("certs/{BILLS}"), Role::Viewer.of(BILLS));
    new.daemon.extend(certificates::issue(&issuer, &path, &bills, &[])?);
    new.operator.extend([
        ca,
        NewFile::private("merchants.toml", format!("{MERCHANTS}{}", files::MERCHANT_KEYS)),
        first_start::new_register(&config),
        timers_request(),
    ]);
    new.daemon.extend([
        // Webhook secrets will be added to a file with `[http]`.
        NewFile { path: SITE.into(), content: text, private: has_http },
        NewFile::private(KEK, format!("{}\n", random_hex::<32>()?)),
        receipt_key()?,
        FirstStart::issue(&config, now_s()),
    ]);
    new.daemon.extend(cluster.providers.templates(&cluster.no_account));
    if cluster.checkout.is_some() {
        for name in ["link.key", "portal.key"] {
            new.daemon.push(NewFile::private(name, format!("{}\n", random_hex::<32>()?)));
        }
    }
    new.operator.extend(token.map(|token| NewFile::private("http.token", format!("{token}\n"))));
    if has_http {
        let server = Role::Gateway.of(API_SERVER_NAME);
        new.daemon.extend(certificates::issue(&issuer, "certs/http", &server, &[])?);
    }
    new.write(options)?;
    Ok(config)
}

/// The file for which `payswitch-timers.service` enables backups and reconciliation. Only a new
/// cluster's first site gets it, because only one site may reconcile.
pub(super) fn timers_request() -> NewFile {
    let text = "The next start of payswitch.service enables backups and reconciliation here.\n";
    NewFile::public("enable-timers", text.into())
}

/// A site's new files, by owner.
pub(super) struct SiteFiles {
    pub(super) daemon: Vec<NewFile>,
    /// The operator's files. The daemon must not be able to change them or read the private ones.
    pub(super) operator: Vec<NewFile>,
    /// A directory outside the site's, and its files.
    staff: (PathBuf, Vec<NewFile>),
}

impl SiteFiles {
    /// Starts with the site's certificate, and `admin.admin_cert` in this role.
    pub(super) fn with_certificates(
        config: &Config,
        ca: &Ca,
        role: Role,
    ) -> Result<Self, InitError> {
        let site = Role::Site.of(&format!("site-{}", config.site));
        // HTTPS clients reach the site by its address, so the certificate must name that too.
        let host = config.this_site().gateway.host();
        let [cert, key] = certificates::issue(ca, "certs/site", &site, &[&host])?;
        let mut new = Self { daemon: vec![key], operator: vec![cert], staff: Default::default() };
        let operator = config.admin.admin_cert.as_ref().and_then(|cert| cert.file_stem()?.to_str());
        if let Some(name) = operator {
            let path = format!("certs/{name}");
            let files = if role == Role::Admin { &mut new.operator } else { &mut new.daemon };
            files.extend(certificates::issue(ca, &path, &role.of(name), &[])?);
        }
        Ok(new)
    }

    pub(super) fn count(&self, path: &Path) -> usize {
        self.daemon.iter().chain(&self.operator).filter(|it| Path::new(&it.path) == path).count()
    }

    pub(super) fn write(
        &self,
        SiteOptions { dir, force, .. }: &SiteOptions,
    ) -> Result<(), InitError> {
        if let Some(file) = self.operator.iter().find(|it| self.count(Path::new(&it.path)) > 1) {
            return Err(InitError::OperatorName { path: file.path.clone() });
        }
        reject_existing(dir, *force, &self.operator)?;
        reject_existing(dir, *force, &self.daemon)?;
        let (staff_dir, staff) = &self.staff;
        reject_existing(staff_dir, *force, staff)?;
        make_dir(dir).map_err(|source| InitError::Write { path: dir.clone(), source })?;
        staff.iter().try_for_each(|file| write(staff_dir, file).map(drop))?;
        self.operator.iter().try_for_each(|file| write(dir, file).map(drop))?;
        self.daemon.iter().try_for_each(|file| chown_to_daemon(write(dir, file)?))
    }
}

/// The daemon's user, if this process may make it the owner of files.
fn daemon_user() -> Option<User> {
    User::named(DAEMON_USER).filter(|_| rustix::process::geteuid().is_root())
}

/// Creates a missing directory, which the daemon may read.
fn make_dir(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o750).create(dir)?;
    daemon_user().map_or(Ok(()), |user| chown(dir, None, Some(user.group)))
}

pub(super) fn chown_to_daemon(path: PathBuf) -> Result<(), InitError> {
    let given = daemon_user().map_or(Ok(()), |user| chown(&path, Some(user.id), Some(user.group)));
    given.map_err(|source| InitError::Write { path, source })
}
