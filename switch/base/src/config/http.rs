//! The HTTP API server's configuration: `http.toml` for a separate process, or the same tables in a
//! site's file.

use super::check;
use super::checkout::CheckoutSection;
use super::merchants::{format_range, parse_range};
use super::sections::{WorkerConfig, address};
use super::webhooks::{self, WebhookSection};
use super::{Address, Config, ConfigError, Document, MessagesConfig, PlainFrom, Problem, Quotes};
use crate::engine::merchant::AddressRange;
use crate::hex;
use protocol::id::MchId;
use rustls_pki_types::ServerName;
use serde::Deserialize;
use serde::de::{Deserializer, Error as _};
use std::collections::HashSet;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The HTTP API server's gateway name in the files that `init` writes and in the manual.
pub const API_SERVER_NAME: &str = "http";

/// The most requests in flight on one connection to a site. Sites allow 4,096 by default, but also
/// count those that the API server no longer waits for.
pub const REQUESTS_PER_CLIENT: usize = 3_584;

/// An HTTP API server's configuration. Paths are resolved against the file's directory.
#[derive(Clone, Debug)]
pub struct HttpConfig {
    /// The path of the configuration file.
    pub path: PathBuf,
    /// The listener for API callers.
    pub http: HttpSection,
    /// The credentials that the API server presents to the sites.
    pub gateway: GatewaySection,
    /// The sites.
    pub sites: Vec<GatewaySite>,
    /// The callers that may send requests without a merchant's signature.
    pub tokens: Vec<TokenSection>,
    /// The receivers of outcome events.
    pub webhooks: Vec<WebhookSection>,
    /// The listener for payers.
    pub checkout: Option<CheckoutSection>,
    /// The format of the API server's log messages.
    pub messages: MessagesConfig,
    /// The connections to providers and staff that the same process may have open.
    pub site_connections: u64,
    /// How long a payment may wait for its thread. A site's longer limit applies to its server too.
    pub queue_delay_max_ms: u64,
}

/// `[http]`: the listener for API callers.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpSection {
    /// TCP address to listen on. Without `cert` or `plain_from`, a loopback address.
    #[serde(deserialize_with = "address")]
    pub listen: SocketAddr,
    /// Certificate chain, PEM.
    #[serde(default)]
    pub cert: Option<PathBuf>,
    /// Private key, PEM.
    #[serde(default)]
    pub key: Option<PathBuf>,
    /// The CAs of callers' certificates, PEM. A caller may present one instead of a token.
    #[serde(default)]
    pub ca: Option<PathBuf>,
    /// How long a request waits for a site's response before it gets `OUTCOME_UNKNOWN`.
    #[serde(default = "deadline_ms")]
    pub deadline_ms: u64,
    /// Threads that serve callers.
    #[serde(default = "threads")]
    pub threads: usize,
    /// The maximum number of open connections from callers. Further ones are closed.
    #[serde(default = "connections_max")]
    pub connections_max: usize,
    /// Addresses or ranges of trusted proxies, whose `X-Forwarded-For` names the caller.
    #[serde(default, deserialize_with = "proxies")]
    pub proxies: Vec<AddressRange>,
    /// The ranges that may connect with plain HTTP, besides loopback.
    #[serde(default)]
    pub plain_from: PlainFrom,
    /// The ranges that may read `/metrics`, besides loopback.
    #[serde(default, deserialize_with = "metrics_from")]
    pub metrics_from: Vec<AddressRange>,
    /// The sites that are queried for merchants' books, in this order. In a site's file the default
    /// is that site, then the others.
    #[serde(default)]
    pub books: Vec<BooksSite>,
    /// The non-public ranges that stored webhooks may point to.
    #[serde(default, deserialize_with = "webhooks::networks")]
    pub webhook_networks: Vec<AddressRange>,
    /// The CAs of stored webhooks, PEM, in place of the public ones.
    #[serde(default)]
    pub webhook_ca: Option<PathBuf>,
    /// The HTTP proxy for stored webhooks.
    #[serde(default)]
    pub webhook_proxy: Option<super::Proxy>,
    /// Concurrent requests to one stored webhook.
    #[serde(default = "webhook_requests_max")]
    pub webhook_requests_max: usize,
    /// The connection limit for all stored webhooks together. A fifth is for idle connections.
    #[serde(default = "webhook_connections_max")]
    pub webhook_connections_max: usize,
    /// In a site's file: the certificate chain that the API server presents to the sites, PEM.
    #[serde(default)]
    pub gateway_cert: Option<PathBuf>,
    /// In a site's file: the private key of `gateway_cert`, PEM.
    #[serde(default)]
    pub gateway_key: Option<PathBuf>,
}

/// An entry of `http.books`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BooksSite {
    /// The site's `admin.tls_listen`.
    pub address: Address,
    /// Name in its certificate.
    pub server_name: String,
}

impl BooksSite {
    /// The admin servers that a site's file names, its own first.
    fn of_sites(config: &Config) -> Vec<Self> {
        let mut sites: Vec<_> = config.sites.iter().collect();
        sites.sort_by_key(|site| site.id != config.site);
        let reachable = sites.into_iter().filter_map(|site| {
            let own = config.admin.tls_listen.filter(|_| site.id == config.site);
            let address = own.map(Address::from).or_else(|| site.admin.clone())?;
            Some(Self { address, server_name: site.server_name.clone() })
        });
        reachable.collect()
    }
}

fn deadline_ms() -> u64 {
    30_000
}

fn threads() -> usize {
    1
}

fn connections_max() -> usize {
    16_384
}

fn webhook_requests_max() -> usize {
    256
}

fn webhook_connections_max() -> usize {
    5_120
}

pub(super) fn proxies<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<AddressRange>, D::Error> {
    const EXPECTED: &str = "proxies: expected addresses or ranges, such as 10.0.0.7 or 10.0.0.0/24";
    let read = |text: &String| match parse_range(text) {
        // Every caller would be a proxy, and could name its own address.
        Some(range) if text.ends_with("/0") => Err(D::Error::custom(format_args!(
            "proxies: {} would let any client forge its address; list only your proxies",
            format_range(&range)
        ))),
        range => range.ok_or_else(|| D::Error::custom(EXPECTED)),
    };
    Vec::<String>::deserialize(deserializer)?.iter().map(read).collect()
}

fn metrics_from<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<AddressRange>, D::Error> {
    const EXPECTED: &str = "metrics_from: expected addresses or ranges, such as 10.0.0.0/24";
    let read = |text: &String| parse_range(text).ok_or_else(|| D::Error::custom(EXPECTED));
    Vec::<String>::deserialize(deserializer)?.iter().map(read).collect()
}

/// `[gateway]` of `http.toml`: the API server's credentials for connecting to the sites.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewaySection {
    /// Certificate chain, PEM: `NAME.gateway.payswitch`.
    pub cert: PathBuf,
    /// Private key, PEM.
    pub key: PathBuf,
    /// The CAs of the sites' certificates, PEM.
    pub ca: PathBuf,
}

/// `[[sites]]` of `http.toml`, as in `gateway.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewaySite {
    /// The site ID, starting at 1.
    pub id: u16,
    /// Where gateways reach it (QUIC).
    pub address: Address,
    /// Name in its certificate.
    pub server_name: String,
    /// The site's plain admin address, which the API server does not use.
    #[serde(default)]
    pub admin: Option<String>,
}

/// `[[tokens]]`: a caller and the merchants that it may act for.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenSection {
    /// The display name, which is also the name in the caller's certificate.
    pub name: String,
    /// SHA-256 of the token, hex. Without it the caller can authenticate only by certificate.
    #[serde(default)]
    pub sha256: Option<TokenHash>,
    /// Merchants' ids, or `["*"]`.
    pub merchants: Merchants,
}

/// The merchants that an entry applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Merchants {
    /// `["*"]`.
    All,
    /// The listed merchants.
    Listed(Vec<MchId>),
}

impl Merchants {
    /// Whether the entry applies to this merchant.
    pub fn covers(&self, mch_id: &MchId) -> bool {
        match self {
            Self::All => true,
            Self::Listed(ids) => ids.contains(mch_id),
        }
    }
}

/// SHA-256 of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TokenHash(pub [u8; 32]);

impl<'de> Deserialize<'de> for Merchants {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        const EXPECTED: &str = "merchants: expected merchant IDs, or [\"*\"] for all merchants";
        let names = Vec::<String>::deserialize(deserializer)?;
        if names == ["*"] {
            return Ok(Self::All);
        }
        let ids: Result<Vec<_>, _> =
            names.iter().map(|name| MchId::parse(name.as_bytes())).collect();
        ids.ok()
            .filter(|ids| !ids.is_empty())
            .map(Self::Listed)
            .ok_or_else(|| D::Error::custom(EXPECTED))
    }
}

impl<'de> Deserialize<'de> for TokenHash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let hash = hex::decode(&text).and_then(|bytes| bytes.try_into().ok());
        // The error omits the value, which may be the token itself.
        hash.map(Self).ok_or_else(|| D::Error::custom("sha256: expected 64 hex digits"))
    }
}

impl HttpConfig {
    /// Whether the file configures a separate HTTP API server rather than a site.
    pub fn is_standalone(path: &Path) -> bool {
        let table = super::read(path).ok().and_then(|text| text.parse::<toml::Table>().ok());
        table.is_some_and(|table| table.contains_key("http") && !table.contains_key("site"))
    }

    /// Whether this came from `http.toml`. Only a site's file may name `gateway_cert`.
    pub fn has_own_file(&self) -> bool {
        self.http.gateway_cert.is_none()
    }

    /// Reads and validates `http.toml`.
    ///
    /// # Errors
    /// As [`Config::load`].
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = super::read(path)?;
        let mut document = Document::parse(path, &text, Quotes::of_site(&text))?;
        let parts = (
            document.required::<HttpSection>("http"),
            document.required::<GatewaySection>("gateway"),
            document.list::<GatewaySite>("sites"),
            document.list::<TokenSection>("tokens"),
            document.list::<WebhookSection>("webhooks"),
            document.optional("messages", MessagesConfig::default),
        );
        let checkout = document.optional("checkout", || None).flatten();
        let mut problems = document.finish();
        let (Some(http), Some(gateway), Some(sites), Some(tokens), Some(webhooks), Some(messages)) =
            parts
        else {
            return Err(ConfigError::Invalid { path: path.to_owned(), problems });
        };
        let mut config = Self {
            path: path.to_owned(),
            http,
            gateway,
            sites,
            tokens,
            webhooks,
            checkout,
            messages,
            site_connections: 0,
            queue_delay_max_ms: WorkerConfig::default().queue_delay_max_ms,
        };
        config.check(&mut problems);
        if config.http.gateway_cert.is_some() || config.http.gateway_key.is_some() {
            reject(
                &mut problems,
                "http.gateway_cert",
                "allowed only in a site's configuration; use [gateway] in this file",
            );
        }
        if config.sites.is_empty() {
            reject(&mut problems, "sites", "missing; expected [[sites]] tables as in gateway.toml");
        }
        if !problems.is_empty() {
            return Err(ConfigError::Invalid { path: path.to_owned(), problems });
        }
        webhooks::require_private(path, &config.webhooks)?;
        config.resolve_paths(path.parent().unwrap_or(Path::new("")));
        Ok(config)
    }

    /// Reads and validates its file again, which is a site's or `http.toml`.
    ///
    /// # Errors
    /// As [`Config::load`], or the site's file no longer has `[http]`.
    pub fn reload(&self) -> Result<Self, ConfigError> {
        if super::changes::is_pipe(&self.path) {
            return Ok(self.clone());
        }
        if self.has_own_file() {
            return Self::load(&self.path);
        }
        Config::load(&self.path)?.api_server().ok_or_else(|| {
            let mut problems = Vec::new();
            reject(
                &mut problems,
                "http",
                "missing; removing the HTTP API server requires a restart",
            );
            ConfigError::Invalid { path: self.path.clone(), problems }
        })
    }

    /// The configuration of a site's built-in API server, if the site's file has `[http]`.
    pub(super) fn of_site(config: &Config) -> Option<Self> {
        let mut http = config.http.clone()?;
        if http.books.is_empty() {
            http.books = BooksSite::of_sites(config);
        }
        let gateway = GatewaySection {
            cert: http.gateway_cert.clone().unwrap_or_default(),
            key: http.gateway_key.clone().unwrap_or_default(),
            ca: config.gateway.ca.clone(),
        };
        let serving = config.sites.iter().filter(|site| !site.witness);
        let sites = serving.map(|site| GatewaySite {
            id: site.id,
            address: site.gateway.clone(),
            server_name: site.server_name.clone(),
            admin: None,
        });
        let default_ms = WorkerConfig::default().queue_delay_max_ms;
        Some(Self {
            path: config.path.clone(),
            http,
            gateway,
            sites: sites.collect(),
            tokens: config.tokens.clone(),
            webhooks: config.webhooks.clone(),
            checkout: config.checkout.clone(),
            messages: config.messages.clone(),
            site_connections: config.site_connections(),
            queue_delay_max_ms: config.worker.queue_delay_max_ms.max(default_ms),
        })
    }

    fn resolve_paths(&mut self, directory: &Path) {
        let resolve = |path: &mut PathBuf| *path = directory.join(&*path);
        self.http.paths().for_each(resolve);
        self.checkout.iter_mut().flat_map(CheckoutSection::paths).for_each(resolve);
        self.webhooks.iter_mut().filter_map(|webhook| webhook.ca.as_mut()).for_each(resolve);
        resolve(&mut self.gateway.cert);
        resolve(&mut self.gateway.key);
        resolve(&mut self.gateway.ca);
    }

    /// Validates the tables that a site's file and `http.toml` have in common.
    pub(super) fn check(&self, problems: &mut Vec<Problem>) {
        let HttpSection { listen, cert, key, ca, deadline_ms, threads, connections_max, .. } =
            &self.http;
        if cert.is_some() != key.is_some() {
            reject(problems, "http.cert", "set both http.cert and http.key, or neither");
        }
        problems.extend(self.http.plain_from.check("http", *listen, cert.is_some()));
        if ca.is_some() && cert.is_none() {
            reject(problems, "http.ca", "requires http.cert");
        }
        for (key, value, min, max) in [
            ("http.deadline_ms", *deadline_ms, 1_000, 240_000),
            ("http.threads", *threads as u64, 1, 64),
            ("http.connections_max", *connections_max as u64, 16, 65_536),
            ("http.webhook_requests_max", self.http.webhook_requests_max as u64, 1, 8_192),
            ("http.webhook_connections_max", self.http.webhook_connections_max as u64, 16, 65_536),
        ] {
            if !(min..=max).contains(&value) {
                reject(problems, key, format_args!("{value}; allowed: {min} to {max}"));
            }
        }
        for (at, BooksSite { server_name, .. }) in self.http.books.iter().enumerate() {
            if ServerName::try_from(server_name.as_str()).is_err() {
                let key = format!("http.books[{at}].server_name");
                reject(problems, key, format_args!("{server_name:?}; allowed: a DNS name"));
            }
        }
        self.check_tokens(problems);
        self.check_webhooks(problems);
        if let Some(checkout) = &self.checkout {
            checkout.check(problems);
        }
    }

    fn check_webhooks(&self, problems: &mut Vec<Problem>) {
        check_names(
            "webhooks",
            self.webhooks.iter().map(|webhook| webhook.name.as_str()),
            problems,
        );
        let mut covered = HashSet::new();
        for (at, webhook) in self.webhooks.iter().enumerate() {
            for key in webhook.without_https() {
                reject(problems, format_args!("webhooks[{at}].{key}"), "requires an https url");
            }
            if !(1..=8_192).contains(&webhook.requests_max) {
                let why = format!("{}; allowed: 1 to 8192", webhook.requests_max);
                reject(problems, format_args!("webhooks[{at}].requests_max"), why);
            }
            let is_new = match &webhook.merchants {
                Merchants::All => covered.insert("*"),
                Merchants::Listed(ids) => ids.iter().all(|mch_id| covered.insert(mch_id.as_str())),
            };
            if !is_new {
                let once =
                    "overlaps another webhook; each merchant ID, and \"*\", may appear in only one";
                reject(problems, format_args!("webhooks[{at}].merchants"), once);
            }
        }
    }

    fn check_tokens(&self, problems: &mut Vec<Problem>) {
        check_names("tokens", self.tokens.iter().map(|token| token.name.as_str()), problems);
        let mut hashes = HashSet::new();
        for (at, token) in self.tokens.iter().enumerate() {
            match token.sha256 {
                None if self.http.ca.is_none() => {
                    let needed =
                        "missing; required unless clients authenticate with certificates (http.ca)";
                    reject(problems, format_args!("tokens[{at}].sha256"), needed);
                }
                Some(hash) if !hashes.insert(hash) => {
                    reject(
                        problems,
                        format_args!("tokens[{at}].sha256"),
                        "duplicate; each token must be unique",
                    );
                }
                _ => {}
            }
        }
    }
}

impl HttpSection {
    /// The most gateway clients that the API server uses. Each has one connection to every site.
    pub fn clients_max(&self) -> usize {
        self.threads.max(self.connections_max.div_ceil(REQUESTS_PER_CLIENT))
    }

    pub(super) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let own = [&mut self.cert, &mut self.key, &mut self.ca, &mut self.webhook_ca];
        own.into_iter().chain([&mut self.gateway_cert, &mut self.gateway_key]).flatten()
    }
}

fn reject(problems: &mut Vec<Problem>, key: impl Display, message: impl Display) {
    problems.push(Problem { key: key.to_string(), message: message.to_string() });
}

fn check_names<'n>(list: &str, names: impl Iterator<Item = &'n str>, problems: &mut Vec<Problem>) {
    let mut seen = HashSet::new();
    for (at, name) in names.enumerate() {
        if !check::is_name(name) || !seen.insert(name) {
            let allowed = "a unique name, 1 to 32 characters of a-z, 0-9 and -";
            reject(
                problems,
                format_args!("{list}[{at}].name"),
                format_args!("{name:?}; allowed: {allowed}"),
            );
        }
    }
}
