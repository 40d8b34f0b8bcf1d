//! The parts of a site's file that operators' commands use.
//!
//! Operators edit the file while the site runs. A mistake in another section must not lock them
//! out, so a view validates only its own keys.

use super::books::BooksSection;
use super::{Address, AdminConfig, Config, ConfigError, Document, Quotes, SiteConfig, read};
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// What a client of the admin API needs, from a site's file or from a person's profile.
#[derive(Clone, Debug)]
pub struct AdminView {
    /// The cluster ID. A profile has none, so that it still works after a restore.
    pub cluster: Option<u64>,
    /// The site on this machine, at its `admin.tls_listen`. A profile has none.
    pub this_site: Option<AdminSite>,
    /// All sites.
    pub sites: Vec<AdminSite>,
    /// The client's credentials.
    pub admin: ClientFiles,
}

/// A site's admin server.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdminSite {
    /// The site ID.
    pub id: u16,
    /// Its address.
    pub admin: Option<Address>,
    /// The name in its certificate.
    pub server_name: String,
}

/// A profile's `[profile]`, or the same keys of a site's `[admin]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientFiles {
    /// The certificate chain.
    pub admin_cert: Option<PathBuf>,
    /// Its private key.
    pub admin_key: Option<PathBuf>,
    /// The CAs of the sites.
    pub ca: PathBuf,
}

impl AdminView {
    /// Reads a profile, or a site's `cluster`, `site`, `[[sites]]` and `[admin]`.
    ///
    /// # Errors
    /// The file is not TOML, or one of these is invalid.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        load(path, |document, directory| match document.table.contains_key("profile") {
            true => Self::read_profile(document, directory),
            false => Self::read_site(document, directory),
        })
    }

    fn read_profile(document: &mut Document, directory: &Path) -> Option<Self> {
        let sites = document.list::<AdminSite>("sites");
        let mut admin = document.required::<ClientFiles>("profile")?;
        let paths = admin.admin_cert.iter_mut().chain(&mut admin.admin_key).chain([&mut admin.ca]);
        paths.for_each(|path| *path = directory.join(&*path));
        Some(Self { cluster: None, this_site: None, sites: sites?, admin })
    }

    fn read_site(document: &mut Document, directory: &Path) -> Option<Self> {
        let cluster = cluster(document)?;
        let site = document.required::<u16>("site");
        let sites = document.list::<SiteConfig>("sites");
        let mut admin = document.required::<AdminConfig>("admin")?;
        admin.paths().for_each(|path| *path = directory.join(&*path));
        let (site, sites) = site.zip(sites)?;
        let Some(this_site) = sites.iter().find(|entry| entry.id == site) else {
            let allowed = format!("the id of one of the {} [[sites]]", sites.len());
            document.problem("site", format!("{site}; allowed: {allowed}"));
            return None;
        };
        Some(Self::of_site(cluster, this_site, &sites, admin))
    }

    fn of_site(cluster: u64, own: &SiteConfig, sites: &[SiteConfig], admin: AdminConfig) -> Self {
        let AdminConfig { tls_listen, admin_cert, admin_key, ca, .. } = admin;
        let server = |site: &SiteConfig| AdminSite {
            id: site.id,
            admin: site.admin.clone(),
            server_name: site.server_name.clone(),
        };
        Self {
            cluster: Some(cluster),
            this_site: Some(AdminSite { admin: tls_listen.map(Address::from), ..server(own) }),
            sites: sites.iter().map(server).collect(),
            admin: ClientFiles { admin_cert, admin_key, ca },
        }
    }
}

impl From<&Config> for AdminView {
    fn from(config: &Config) -> Self {
        Self::of_site(config.cluster, config.this_site(), &config.sites, config.admin.clone())
    }
}

impl AdminConfig {
    pub(super) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let operator = [&mut self.admin_cert, &mut self.admin_key];
        let optional = operator.into_iter().chain([&mut self.console_cert, &mut self.console_key]);
        let optional = optional.chain([&mut self.link_key]);
        [&mut self.cert, &mut self.key, &mut self.ca].into_iter().chain(optional.flatten())
    }
}

/// What a reader of the site's books needs.
#[derive(Clone, Debug)]
pub struct BooksView {
    /// The cluster ID.
    pub cluster: u64,
    /// `[books]`, if the site keeps them.
    pub books: Option<BooksSection>,
}

impl BooksView {
    /// Reads `cluster`, `data_dir` and `[books]`.
    ///
    /// # Errors
    /// The file is not TOML, or one of these is invalid.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        load(path, |document, directory| {
            let cluster = cluster(document)?;
            let data_dir = directory.join(document.required::<PathBuf>("data_dir")?);
            let mut books: Option<BooksSection> = document.optional("books", || None)?;
            if let Some(books) = &mut books {
                books.resolve_paths(directory, &data_dir);
            }
            Some(Self { cluster, books })
        })
    }
}

fn cluster(document: &mut Document) -> Option<u64> {
    document.required::<String>("cluster").and_then(|id| document.cluster(&id))
}

/// Parses the file and passes it to `view`, together with its directory.
fn load<T>(
    path: &Path,
    view: impl FnOnce(&mut Document, &Path) -> Option<T>,
) -> Result<T, ConfigError> {
    let text = read(path)?;
    let mut document = Document::parse(path, &text, Quotes::of_site(&text))?;
    let directory = path.parent().unwrap_or(Path::new(""));
    let view = view(&mut document, directory);
    view.ok_or_else(|| ConfigError::Invalid { path: path.to_owned(), problems: document.problems })
}
