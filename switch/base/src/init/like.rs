//! `payswitch init --production --like`: derives a site's files from another site's.
//!
//! The new site gets its own certificates, and a copy of every other file that it needs. Files
//! that no configuration names, such as the CA's key, are never copied.

use super::certificates::{self, Ca};
use super::first_start::{self, FirstStart};
use super::production::{KEK, SITE, SiteFiles, chown_to_daemon};
use super::{InitError, NewFile, RECEIPT_KEY, SiteOptions, now_s, read, write_bytes};
use crate::config::Config;
use crate::config::http::API_SERVER_NAME;
use crate::secret::{Secret, read_private};
use crate::tls::{Role, identity};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// The result of [`init_like`].
#[derive(Debug)]
pub struct Derived {
    /// The new site's configuration.
    pub config: Config,
    /// What the operator still has to do.
    pub warnings: Vec<String>,
}

/// Writes the files of another site of `like`'s cluster. `credentials` are the files that its keys
/// files name, and `ca` is the CA's directory.
///
/// # Errors
/// [`InitError`]; nothing is written unless the configuration is valid.
pub fn init_like(
    options: &SiteOptions,
    like: &Config,
    ca: &Path,
    credentials: Vec<PathBuf>,
) -> Result<Derived, InitError> {
    let text = with_site_id(&read(&like.path)?, options.site);
    let config = Config::parse(&options.dir.join(SITE), &text)?;
    let certs = like.path.with_file_name("certs");
    let issuer = certificates::load(ca)?;
    let mut new = SiteFiles::with_certificates(&config, &issuer, local_role(like))?;
    new.operator.push(NewFile::public("certs/ca.pem", read(&certs.join("ca.pem"))?));
    new.daemon.push(NewFile { path: SITE.into(), content: text, private: is_private(&like.path) });
    new.daemon.push(key(KEK, &like.keys.kek)?);
    if let Some(books) = &like.books {
        new.daemon.push(key(RECEIPT_KEY, &books.receipt_key)?);
    }
    new.daemon.extend(api_server_certificate(options, like, &issuer)?);
    let now_s = now_s();
    let gets_permit = !config.log.create && !first_start::may_have_run(like, &config);
    new.daemon.extend(gets_permit.then(|| FirstStart::issue(&config, now_s)));
    new.write(options)?;

    let mut warnings = Vec::new();
    for path in shared_files(like, credentials) {
        match relative(like, &path) {
            Some(name) if new.count(&name) > 0 || is_kept(options, &name) => {}
            Some(name) => warnings.extend(copy(&path, options.dir.join(name))?),
            None => warnings.push(format!(
                "{} is outside the site's directory: copy it yourself",
                path.display()
            )),
        }
    }
    if gets_permit {
        warnings.extend(first_start::register(like, config.site).err());
    } else if !config.log.create && FirstStart::find(&config, now_s).is_none() {
        warnings.push(format!(
            "site {} was set up before, so it will not start on an empty volume. If it has lost \
             its data, replace it (docs/operate/sites.md). Only if it has never run, run \
             `payswitch format` on its machine",
            config.site
        ));
    }
    Ok(Derived { config, warnings })
}

/// The role of `admin.admin_cert`. A new site gets an operator's key only where `like` expects one.
fn local_role(like: &Config) -> Role {
    let existing =
        like.admin.admin_cert.as_ref().and_then(|it| CertificateDer::from_pem_file(it).ok());
    let is_viewer =
        existing.is_some_and(|it| identity(&it).is_ok_and(|it| it.role == Role::Viewer));
    if is_viewer || like.admin.first_staff.is_some() { Role::Viewer } else { Role::Admin }
}

fn with_site_id(text: &str, site: u16) -> String {
    let site_line = format!("site = {site}");
    let is_site = |line: &str| line.split('=').next().is_some_and(|key| key.trim() == "site");
    text.lines()
        .flat_map(|line| [if is_site(line) { site_line.as_str() } else { line }, "\n"])
        .collect()
}

fn key(name: &str, path: &Path) -> Result<NewFile, InitError> {
    Ok(NewFile::private(name, String::from_utf8_lossy(read_private(path)?.expose()).into_owned()))
}

/// A certificate for the site's HTTP API server, with the name that `like`'s has.
fn api_server_certificate(
    options: &SiteOptions,
    like: &Config,
    ca: &Ca,
) -> Result<Vec<NewFile>, InitError> {
    let Some(server) = like.api_server() else { return Ok(Vec::new()) };
    let target = |path: &Path| {
        let name = relative(like, path).filter(|name| !is_kept(options, name))?;
        name.into_os_string().into_string().ok()
    };
    let Some(paths) = target(&server.gateway.cert).zip(target(&server.gateway.key)) else {
        return Ok(Vec::new());
    };
    let existing = CertificateDer::from_pem_file(&server.gateway.cert).ok();
    let owner = existing.and_then(|certificate| identity(&certificate).ok());
    let name = owner.as_ref().map_or(API_SERVER_NAME, |owner| owner.name.as_str());
    let [mut cert, mut key] = certificates::issue(ca, "", &Role::Gateway.of(name), &[])?;
    (cert.path, key.path) = paths;
    Ok(vec![cert, key])
}

/// The files that `like` reads, without those that identify it or its operator.
fn shared_files(like: &Config, credentials: Vec<PathBuf>) -> BTreeSet<PathBuf> {
    let (gateway, admin) = (&like.gateway, &like.admin);
    let mut own = vec![&gateway.cert, &gateway.key, &admin.cert, &admin.key];
    own.extend(admin.admin_cert.iter().chain(&admin.admin_key));
    like.files().into_iter().chain(credentials).filter(|path| !own.contains(&path)).collect()
}

/// Whether the operator has already put this file in place.
fn is_kept(options: &SiteOptions, name: &Path) -> bool {
    !options.force && options.dir.join(name).exists()
}

/// Returns a warning for an unreadable file: some deployments mount secrets only at the start.
fn copy(from: &Path, to: PathBuf) -> Result<Option<String>, InitError> {
    let bytes = match fs::read(from) {
        Ok(bytes) => Secret::new(bytes),
        Err(error) => return Ok(Some(format!("{} was not copied: {error}", from.display()))),
    };
    chown_to_daemon(write_bytes(to, bytes.expose(), is_private(from))?).map(|()| None)
}

fn is_private(path: &Path) -> bool {
    !fs::metadata(path).is_ok_and(|meta| meta.mode() & 0o004 != 0)
}

/// A file's path inside `like`'s directory, or `None` if it is elsewhere.
fn relative(like: &Config, path: &Path) -> Option<PathBuf> {
    let config = normalised(&like.path)?;
    normalised(path)?.strip_prefix(config.parent()?).ok().map(Path::to_owned)
}

/// An absolute path without `..`. Symbolic links keep their names, which the copies must have too.
pub(super) fn normalised(path: &Path) -> Option<PathBuf> {
    let mut normal = PathBuf::new();
    for component in std::path::absolute(path).ok()?.components() {
        match component {
            Component::ParentDir => _ = normal.pop(),
            other => normal.push(other),
        }
    }
    Some(normal)
}
