//! `payswitch init`: a working deployment on loopback, with development
//! certificates, documented configuration files and demo merchants, or with `--production`
//! the files of a site on a machine of its own. `payswitch certificate` makes certificates.
//!
//! Neither touches a running system, and only `--force` replaces an existing deployment.

mod certificates;
mod files;
mod first_start;
mod http;
mod like;
mod production;
mod providers;
mod restored;
mod site_file;
mod staff;
pub mod testing;
#[cfg(test)]
mod tests;

pub use certificates::certificate_owner;
pub use first_start::FirstStart;
pub use like::{Derived, init_like};
pub use production::{NewCluster, SiteOptions, init_cluster};
pub use providers::Providers;
pub use restored::RestoredFiles;
pub use staff::{LOCAL, NewStaff, parse_staff, profile};

use crate::clock;
use crate::config::{Config, ConfigError};
use crate::engine::Cell;
use crate::hex;
use crate::secret::{SecretError, make_folder, replace};
use crate::tls::Identity;
use aws_lc_rs::rand;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use books::ReceiptKey;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// The options of `init`.
#[derive(Clone, Debug)]
pub struct InitOptions {
    /// Directory of the deployment; created when absent.
    pub dir: PathBuf,
    /// Number of sites, 1 to 9.
    pub sites: u16,
    /// Number of demo merchants, 1 to 100 000.
    pub merchants: u32,
    /// First port; site n uses base + 10 (n - 1) to + 3, the HTTP API server base + 6, the channel
    /// base + 90.
    pub port_base: u16,
    /// Whether the last site is a witness, which only votes and stores the log.
    pub witness: bool,
    /// The cluster's cell.
    pub cell: Cell,
    /// Replace an existing deployment's files.
    pub force: bool,
}

impl InitOptions {
    /// Where the HTTP API server listens on 127.0.0.1.
    pub fn http_port(&self) -> u16 {
        Ports { base: self.port_base }.http()
    }
}

/// Why `init` wrote nothing, or not everything.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// A number is out of its range.
    #[error("--{option} {value}: expected {min} to {max}")]
    Range {
        /// Name of the option.
        option: &'static str,
        /// The given value.
        value: u64,
        /// The smallest allowed value.
        min: u64,
        /// The largest allowed value.
        max: u64,
    },
    /// The hosts of a restore do not match the saved sites.
    #[error("--hosts: name {0} hosts, one for each [[sites]] entry")]
    HostCount(usize),
    /// There are too few sites for a witness.
    #[error("--witness: needs --sites 3 or more, including the witness")]
    Witness,
    /// A file already exists.
    #[error("{} exists: choose another directory, or pass --force to replace it", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// A new CA would replace another.
    #[error("{} has a CA already: choose another directory", path.display())]
    HasCa {
        /// The directory.
        path: PathBuf,
    },
    /// There is data that new keys could not read.
    #[error("{} holds data that new keys could not read; move it away first", path.display())]
    HasData {
        /// The directory.
        path: PathBuf,
    },
    /// New keys would replace those of a site that has run.
    #[error("{} has the keys of a site that may have run; move it away first", path.display())]
    HasRun {
        /// The directory.
        path: PathBuf,
    },
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A key cannot be read.
    #[error(transparent)]
    Key(#[from] SecretError),
    /// The options do not produce a valid configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No certificate can have this name.
    #[error("{name:?} is not a valid certificate name: use only a-z, 0-9 and -")]
    Name {
        /// The name.
        name: String,
    },
    /// The operator's certificate would overwrite another one.
    #[error("choose another operator name: {path} is needed for another certificate")]
    OperatorName {
        /// The file.
        path: String,
    },
    /// The staff's private keys would be stored in the site's directory.
    #[error("--staff-dir must be outside --dir, because a site must not keep people's keys")]
    StaffDir,
    /// The CA's key matches none of its certificates.
    #[error("no certificate in {} belongs to the ca.key beside it", path.display())]
    NoCa {
        /// The certificates.
        path: PathBuf,
    },
    /// A file cannot be written.
    #[error("cannot write {}: {source}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A certificate cannot be made.
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// The system gives no random bytes.
    #[error("the random number generator failed")]
    Random,
}

/// One file to be written.
struct NewFile {
    /// Relative to the deployment's directory.
    path: String,
    content: String,
    private: bool,
}

impl NewFile {
    fn public(path: impl Into<String>, content: String) -> Self {
        Self { path: path.into(), content, private: false }
    }

    fn private(path: impl Into<String>, content: String) -> Self {
        Self { path: path.into(), content, private: true }
    }
}

/// Ports of a deployment on loopback.
#[derive(Clone, Copy)]
struct Ports {
    base: u16,
}

impl Ports {
    fn gateway(self, site: u16) -> u16 {
        self.base + (site - 1) * 10
    }

    fn peer(self, site: u16) -> u16 {
        self.gateway(site) + 1
    }

    fn admin(self, site: u16) -> u16 {
        self.gateway(site) + 2
    }

    fn admin_tls(self, site: u16) -> u16 {
        self.gateway(site) + 3
    }

    fn http(self) -> u16 {
        self.base + 6
    }

    fn channel(self) -> u16 {
        self.base + 90
    }
}

const RECEIPT_KEY: &str = "receipt.key";
const SITES_MAX: u16 = 9;
const MERCHANTS_MAX: u32 = 100_000;
const PORT_MAX: u16 = u16::MAX - 100;

/// Writes a deployment and returns the paths of its files.
///
/// # Errors
/// [`InitError`]. All files are generated in memory and checked against existing files before the
/// first one is written.
pub fn init(options: &InitOptions) -> Result<Vec<PathBuf>, InitError> {
    check_range("sites", options.sites, 1, SITES_MAX)?;
    check_range("merchants", options.merchants, 1, MERCHANTS_MAX)?;
    check_range("port-base", options.port_base, 1, PORT_MAX)?;
    if options.witness && options.sites < 3 {
        return Err(InitError::Witness);
    }
    let mut new = certificates::for_development(options.sites)?;
    let token = random_hex::<32>()?;
    new.extend(configuration(options, &token)?);
    new.push(NewFile::private("http.token", format!("{token}\n")));
    let merchants = demo_merchants(options.merchants)?;
    new.push(NewFile::private("merchants.toml", merchants.switch));
    new.push(NewFile::private("gateway-merchants.toml", merchants.gateway));
    new.push(NewFile::private("kek.key", format!("{}\n", random_hex::<32>()?)));
    new.push(receipt_key()?);
    require_no_data(&options.dir.join("data"))?;
    reject_existing(&options.dir, options.force, &new)?;
    new.iter().map(|file| write(&options.dir, file)).collect()
}

/// Creates `PATH.pem` and `PATH.key`, signed with `ca.pem` and `ca.key` from `ca_dir`. `hosts` are
/// additional names. If it is empty, a renewed certificate keeps its old ones, because HTTPS
/// clients verify them.
///
/// # Errors
/// [`InitError`].
pub fn certificate(
    owner: &Identity,
    ca_dir: &Path,
    path: &str,
    hosts: &[String],
    force: bool,
) -> Result<(), InitError> {
    let previous = certificates::hosts(path, owner).unwrap_or_default();
    let hosts = if hosts.is_empty() { previous.as_slice() } else { hosts };
    let hosts = Vec::from_iter(hosts.iter().map(String::as_str));
    let new = certificates::issue(&certificates::load(ca_dir)?, path, owner, &hosts)?;
    let here = Path::new("");
    reject_existing(here, force, &new)?;
    new.iter().try_for_each(|file| write(here, file).map(drop))
}

/// Creates a CA, `ca.pem` and `ca.key` in a directory.
///
/// # Errors
/// [`InitError`]; an existing CA is never replaced.
pub fn new_ca(dir: &Path) -> Result<(), InitError> {
    // The old and the new CA share a file for a while, so their names must differ.
    let (_, mut new) = certificates::create_ca(&format!("payswitch CA {}", random_hex::<8>()?))?;
    (new[0].path, new[1].path) = ("ca.pem".into(), "ca.key".into());
    reject_existing(dir, false, &new).map_err(|_| InitError::HasCa { path: dir.to_owned() })?;
    new.iter().try_for_each(|file| write(dir, file).map(drop))
}

fn check_range(
    option: &'static str,
    value: impl Into<u64>,
    min: u64,
    max: impl Into<u64>,
) -> Result<(), InitError> {
    let (value, max) = (value.into(), max.into());
    if (min..=max).contains(&value) {
        return Ok(());
    }
    Err(InitError::Range { option, value, min, max })
}

fn configuration(options: &InitOptions, token: &str) -> Result<Vec<NewFile>, InitError> {
    let ports = Ports { base: options.port_base };
    let cluster = new_cluster_id(options.cell)?;
    let serving = options.sites - u16::from(options.witness);
    let sites = files::Sites { serving, all: options.sites };
    let mut new = Vec::new();
    for site in 1..=options.sites {
        let mut content = files::site(site, sites, cluster, ports);
        let (path, has_http) = (format!("site-{site}.toml"), options.sites == 1);
        content.extend(has_http.then(|| http::of_site(ports, token)));
        new.push(FirstStart::issue(&Config::parse(&options.dir.join(&path), &content)?, now_s()));
        // Webhook secrets will be added to a file with `[http]`.
        new.push(NewFile { path, content, private: has_http });
    }
    if options.sites > 1 {
        new.push(NewFile::private("http.toml", http::standalone(serving, ports, token)));
    }
    new.push(NewFile::public("gateway.toml", files::gateway(serving, ports)));
    new.push(NewFile::public("channel.toml", files::channel(ports)));
    Ok(new)
}

fn now_s() -> u64 {
    clock::now().wall_us / 1_000_000
}

fn new_cluster_id(cell: Cell) -> Result<u64, InitError> {
    let mut random = [0; 8];
    rand::fill(&mut random).map_err(|_| InitError::Random)?;
    Ok(cell.cluster_id(u64::from_le_bytes(random)))
}

fn require_no_data(data: &Path) -> Result<(), InitError> {
    match std::fs::read_dir(data).is_ok_and(|mut entries| entries.next().is_some()) {
        true => Err(InitError::HasData { path: data.to_owned() }),
        false => Ok(()),
    }
}

fn reject_existing(dir: &Path, force: bool, new: &[NewFile]) -> Result<(), InitError> {
    let existing = new.iter().map(|file| dir.join(&file.path)).find(|path| path.exists());
    match existing {
        Some(path) if !force => Err(InitError::Exists { path }),
        _ => Ok(()),
    }
}

fn read(path: &Path) -> Result<String, InitError> {
    std::fs::read_to_string(path)
        .map_err(|source| InitError::Read { path: path.to_owned(), source })
}

/// Writes a file, replacing any existing one. `reject_existing` has already allowed that.
fn write(dir: &Path, file: &NewFile) -> Result<PathBuf, InitError> {
    write_bytes(dir.join(&file.path), file.content.as_bytes(), file.private)
}

fn write_bytes(path: PathBuf, bytes: &[u8], private: bool) -> Result<PathBuf, InitError> {
    let made = path.parent().map_or(Ok(()), make_folder);
    match made.and_then(|()| replace(&path, bytes, private)) {
        Ok(()) => Ok(path),
        Err(source) => Err(InitError::Write { path, source }),
    }
}

/// A new key for the books' seals and receipts.
fn receipt_key() -> Result<NewFile, InitError> {
    Ok(NewFile::private(RECEIPT_KEY, ReceiptKey::from_seed(random()?).to_pem()))
}

fn random<const N: usize>() -> Result<[u8; N], InitError> {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).map_err(|_| InitError::Random)?;
    Ok(bytes)
}

fn random_hex<const N: usize>() -> Result<String, InitError> {
    random::<N>().map(|bytes| hex::encode(&bytes))
}

/// The two key files of the demo merchants: the switch's verification keys, and their gateway's
/// signing keys.
struct DemoMerchants {
    switch: String,
    gateway: String,
}

/// The number of demo merchants that sign with Ed25519. They are the last ones, because load is
/// skewed towards the first and Ed25519 costs about twenty times as much as an HMAC.
const ED25519_MERCHANTS: u32 = 5;

fn demo_merchants(count: u32) -> Result<DemoMerchants, InitError> {
    let mut switch = format!("{}{}", files::MERCHANTS_HEAD, files::MERCHANT_KEYS);
    let mut gateway = files::GATEWAY_MERCHANTS_HEAD.to_owned();
    let hmac_until = count - ED25519_MERCHANTS.min(count / 4);
    for number in 1..=count {
        let seed = random::<32>()?;
        let secret = hex::encode(&seed);
        let (kind, verifying) = if number <= hmac_until {
            ("hmac-sha256", format!("secret = \"{secret}\""))
        } else {
            let pair = Ed25519KeyPair::from_seed_unchecked(&seed).map_err(|_| InitError::Random)?;
            ("ed25519", format!("public_key = \"{}\"", hex::encode(pair.public_key().as_ref())))
        };
        // Writing to a String cannot fail.
        let _ = write!(
            switch,
            "\n[[merchants]]\nid = \"M{number:06}\"\n\
             keys = [{{ key_id = 1, kind = \"{kind}\", {verifying} }}]\nlimits = {}\n",
            files::DEMO_LIMITS
        );
        let _ = write!(
            gateway,
            "\n[[merchants]]\nid = \"M{number:06}\"\n\
             keys = [{{ key_id = 1, kind = \"{kind}\", secret = \"{secret}\" }}]\n"
        );
    }
    Ok(DemoMerchants { switch, gateway })
}
