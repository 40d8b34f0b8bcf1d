//! Validates the files that a site or an HTTP API server reads, with the permissions of the user
//! that runs it. Root can read files that this user cannot.

use super::{Exit, Failure};
use crate::bookkeeper::{KeyFileError, read_key};
use crate::channel::FileError;
use crate::config::http::HttpConfig;
use crate::config::{Config, ConfigError, merchants};
use crate::engine::merchant::Merchant;
use crate::http::{HttpError, ReloadedSettings};
use crate::link::iso8583::check_traces;
use crate::secret::{Kek, SecretError, User};
use crate::serve;
use crate::tls::{ApiServerTls, Certificate, EndpointKeys, SiteTls, TlsError};
use rustls::pki_types::pem;
use std::io::ErrorKind;
use std::path::Path;

/// The contents of a site's files.
pub(super) struct SiteFiles {
    pub(super) config: Config,
    pub(super) kek: Kek,
    pub(super) merchants: Vec<Merchant>,
    pub(super) certificates: Vec<Certificate>,
}

/// The result of reading, and a warning if that user's permissions could not be used.
type Checked<T> = (T, Option<String>);

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error(transparent)]
    Accounts(#[from] FileError),
    #[error(transparent)]
    ReceiptKey(#[from] KeyFileError),
}

/// Reads a site's configuration and all that it names.
pub(super) fn site(path: &Path) -> Result<Checked<SiteFiles>, Failure> {
    // The owner of the data directory is taken as the user that runs the site.
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let config = Config::parse(path, &text).ok();
    let user = config.and_then(|config| User::owner_of(&config.data_dir));
    as_user(user.or_else(|| User::owner_of(path)), || read_site(path))
}

/// As [`site`], with this process's permissions.
pub(super) fn site_as_is(path: &Path) -> Result<SiteFiles, Failure> {
    read_site(path).map_err(|cause| Failure::new(Exit::Usage, cause))
}

fn read_site(path: &Path) -> Result<SiteFiles, ReadError> {
    let config = Config::load(path)?;
    let kek = Kek::load(&config.keys.kek)?;
    let merchants = match &config.bootstrap.merchants {
        Some(path) => merchants::load(path, &kek)?,
        None => Vec::new(),
    };
    let mut certificates = SiteTls::read(&config, &EndpointKeys::ephemeral()?)?.certificates();
    certificates.extend(serve::check_keys(&config.channels)?);
    check_traces(&config)?;
    config.api_server().as_ref().map(ReloadedSettings::read).transpose()?;
    config.books.as_ref().map(|books| read_key(&books.receipt_key)).transpose()?;
    Ok(SiteFiles { config, kek, merchants, certificates })
}

/// Reads the file of an HTTP API server and its certificates.
pub(super) fn api_server(path: &Path) -> Result<Checked<(HttpConfig, Vec<Certificate>)>, Failure> {
    as_user(User::owner_of(path), || {
        let config = HttpConfig::load(path)?;
        let tls = ApiServerTls::read(&config)?;
        ReloadedSettings::read(&config)?;
        let certificates = tls.certificates().cloned().collect();
        Ok((config, certificates))
    })
}

fn as_user<T: Send>(
    user: Option<User>,
    read: impl Fn() -> Result<T, ReadError> + Sync,
) -> Result<Checked<T>, Failure> {
    let Some(user) = user else {
        let read = read().map_err(|cause| Failure::new(Exit::Usage, cause))?;
        return Ok((read, None));
    };
    let read = || read().map_err(|cause| Failure::new(Exit::Usage, cause.message_for(&user)));
    match user.run(read) {
        Ok(read) => Ok((read?, None)),
        // Containers often withhold the right to become another user.
        Err(error) => {
            let name = &user.name;
            let warning = format!(
                "cannot switch to user {name} ({error}), so file permissions were not checked. \
                 Make sure that {name} can read these files"
            );
            Ok((read()?, Some(warning)))
        }
    }
}

impl ReadError {
    /// The error's text, with a remedy if the site's user lacks permission to read a file.
    fn message_for(&self, user: &User) -> String {
        let is_user = rustix::process::geteuid().as_raw() == user.id;
        let name = &user.name;
        match self.denied().filter(|_| is_user) {
            // If the folder is not searchable, even the file's metadata cannot be read.
            Some(path) if path.metadata().is_err() => {
                format!("{self}. The site runs as {name}, which cannot access the directory")
            }
            Some(path) => {
                format!("{self}. The site runs as {name}: chown {name} {}", path.display())
            }
            None => self.to_string(),
        }
    }

    /// The file for which permission was denied.
    fn denied(&self) -> Option<&Path> {
        let (path, source) = match self {
            Self::Config(
                ConfigError::Read { path, source }
                | ConfigError::Secret(SecretError::Read { path, source }),
            )
            | Self::Secret(SecretError::Read { path, source })
            | Self::ReceiptKey(KeyFileError::Secret(SecretError::Read { path, source }))
            | Self::Http(HttpError::Tls(TlsError::Pem {
                path,
                source: pem::Error::Io(source),
                ..
            }))
            | Self::Tls(
                TlsError::Key(SecretError::Read { path, source })
                | TlsError::Pem { path, source: pem::Error::Io(source), .. },
            ) => (path, source),
            Self::Accounts(error) => return error.denied.as_deref(),
            _ => return None,
        };
        (source.kind() == ErrorKind::PermissionDenied).then_some(path.as_path())
    }
}

#[cfg(test)]
mod tests {
    use super::super::check;
    use super::*;
    use crate::init::{NewCluster, NewStaff, SiteOptions, certificate, init_cluster, parse_staff};
    use crate::tls::Role;
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, chown};

    const SITE_UID: u32 = 54_321;

    /// Needs root, which alone can act both as the site's user and as the user who renews its keys.
    #[test]
    #[ignore = "needs root: .ci/run tests"]
    fn keys_are_checked_with_the_rights_of_the_site_user_as_root() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let (site, data_dir) = (dir.path().join("site"), dir.path().join("data"));
        let staff =
            NewStaff { roles: parse_staff("anna,bo").unwrap(), dir: dir.path().join("staff") };
        let cluster = NewCluster {
            hosts: vec!["127.0.0.1".into()],
            port_base: 21_000,
            native: Some(("bank".into(), "127.0.0.1:21090".into())),
            gateways: vec!["shop".into()],
            data_dir: data_dir.clone(),
            staff,
            cell: Default::default(),
            providers: Default::default(),
            no_account: Vec::new(),
            no_token: false,
            public: None,
            checkout: None,
            plain_from: Vec::new(),
        };
        init_cluster(&SiteOptions { dir: site.clone(), site: 1, force: false }, &cluster).unwrap();
        fs::create_dir(&data_dir).unwrap();
        let (path, certs) = (site.join("site.toml"), site.join("certs"));
        // As in a cluster that was created without staff: an operator's key, which root owns.
        let ca = dir.path().join("staff/ca");
        let anna = certs.join("anna");
        certificate(&Role::Admin.of("anna"), &ca, anna.to_str().unwrap(), &[], false).unwrap();
        fs::write(&path, fs::read_to_string(&path).unwrap().replace("certs/local", "certs/anna"))
            .unwrap();
        let (key, receipts) = (certs.join("site.key"), site.join("receipt.key"));
        for file in [&data_dir, &site, &path, &site.join("kek.key"), &receipts, &key] {
            chown(file, Some(SITE_UID), Some(SITE_UID)).unwrap();
        }
        let checked = || {
            let mut out = Vec::new();
            check(&mut out, &path).map(|()| String::from_utf8(out).unwrap())
        };
        assert!(checked().unwrap().contains("anna.pem"));

        let renewed = certs.join("site");
        certificate(&Role::Site.of("site-1"), &ca, renewed.to_str().unwrap(), &[], true).unwrap();
        checked().unwrap();
        let output = User::owner_of(&data_dir).unwrap().run(checked).unwrap().unwrap();
        assert!(output.ends_with("valid\n") && !output.contains("anna.pem"));

        chown(&key, Some(0), Some(0)).unwrap();
        let cause = checked().unwrap_err().message;
        let remedy = format!("chown {SITE_UID} {}", key.display());
        assert!(cause.contains(&remedy), "{cause}");
    }
}
