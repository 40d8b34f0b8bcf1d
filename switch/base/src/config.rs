//! The configuration: one strict TOML file, read and validated as a whole before a port opens.
//! Unknown keys, values out of range and contradictions are errors. Nothing is clamped, and all
//! problems are listed at once.
//!
//! This module only turns a file into values, and must not use sockets or running components.

mod address;
pub mod bills;
pub mod books;
pub mod callbacks;
pub mod cards;
mod changes;
mod check;
pub mod checkout;
mod engine;
pub mod fees;
mod first_staff;
pub mod http;
mod levels;
pub mod merchants;
mod origin;
mod per_site;
mod plain_from;
mod providers;
mod proxy;
mod risk;
mod routes;
mod sections;
mod shared;
mod site_changes;
#[cfg(test)]
mod tests;
mod views;
pub mod webhooks;

pub use address::{AccessUrl, Address};
pub use changes::FixedKeys;
pub use check::SITES_MAX;
pub use check::is_set_name;
pub use engine::LEASE_WAIT_US;
pub use first_staff::FirstStaff;
pub use levels::LevelSettings;
pub use origin::{origin_host, url_host};
pub use per_site::PerSite;
pub use plain_from::PlainFrom;
pub use proxy::Proxy;
pub use sections::*;
pub use views::{AdminSite, AdminView, BooksView, ClientFiles};

use crate::engine::{Cell, Level};
use crate::replica::Timing;
use crate::secret::SecretError;
use serde::de::DeserializeOwned;
use std::fmt;
use std::path::{Path, PathBuf};

/// The maximum number of streams on a gateway's connection.
pub const STREAMS_MAX: u32 = 1 << 10;
/// The directory of final payments in `data_dir`.
pub const HISTORY: &str = "history";
/// The approximate memory that a final payment takes, in bytes.
const PAYMENT_BYTES: u64 = 320;
/// A payment may wait for the log for at least this many round trips between sites.
pub const QUEUE_ROUND_TRIPS: u64 = 5;

/// The configuration of one site's process. Paths are resolved against the file's directory.
#[derive(Clone, Debug)]
pub struct Config {
    /// The path of the configuration file.
    pub path: PathBuf,
    /// The cluster ID. A log of another cluster is rejected.
    pub cluster: u64,
    /// This site's ID.
    pub site: u16,
    /// Where log and state live.
    pub data_dir: PathBuf,
    /// Number of shards; fixed when the cluster is created.
    pub shards: u16,
    /// The cell: which of the platform's independent clusters this is. Fixed at creation.
    pub cell: Cell,
    /// All sites, in order of ID.
    pub sites: Vec<SiteConfig>,
    /// The QUIC listener for gateways.
    pub gateway: GatewayConfig,
    /// The operators' HTTP server.
    pub admin: AdminConfig,
    /// The log.
    pub log: LogConfig,
    /// The round-trip time between sites, and the time-outs that follow from it.
    pub replication: ReplicationConfig,
    /// The worker.
    pub worker: WorkerConfig,
    /// The engine's settings that are not per channel.
    pub engine: EngineSection,
    /// The store of final payments.
    pub history: HistorySection,
    /// The channels, in order of ID.
    pub channels: Vec<ChannelSection>,
    /// Routing rules in order.
    pub routes: Vec<RouteSection>,
    /// The channels to use when no rule matches. If it is empty, such payments are rejected.
    pub default_route: Vec<u16>,
    /// The gateways that may connect, in order of ID.
    pub gateways: Vec<GatewayEntry>,
    /// The location of the key-encryption key.
    pub keys: KeysConfig,
    /// Data that is loaded into a new log.
    pub bootstrap: BootstrapConfig,
    /// The keys of the file that take effect only at start-up.
    pub fixed_keys: FixedKeys,
    /// The format of the site's log messages.
    pub messages: MessagesConfig,
    /// The HTTP API server, if the site runs one.
    pub http: Option<http::HttpSection>,
    /// The callers of the HTTP API.
    pub tokens: Vec<http::TokenSection>,
    /// The webhooks to which the HTTP API server sends outcomes.
    pub webhooks: Vec<webhooks::WebhookSection>,
    /// The HTTP API server's listener for payers.
    pub checkout: Option<checkout::CheckoutSection>,
    /// The listener for providers' callbacks.
    pub callbacks: Option<callbacks::CallbacksSection>,
    /// The books, if the site keeps them.
    pub books: Option<books::BooksSection>,
    /// The providers' fee rates, against which reconciliation checks the bills.
    pub fees: Vec<fees::FeeSection>,
    /// The channels that are reconciled from CSV files.
    pub bills: Vec<bills::BillSection>,
    /// `[risk]`, if the file has it: see [`Self::risk_rules`].
    pub risk: Option<crate::risk::Rules>,
}

/// Why a configuration was rejected.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file is not UTF-8 text, which TOML requires.
    #[error("{} is not saved as UTF-8 text: save it as UTF-8, not as UTF-16 (\"Unicode\")", path.display())]
    Encoding {
        /// The file.
        path: PathBuf,
    },
    /// The file is not TOML.
    #[error("{}: not valid TOML: {message}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The parser's message, with line and column.
        message: String,
    },
    /// Keys or values are invalid. The error lists all of them.
    #[error("{}: {}", path.display(), ProblemList(problems))]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The problems.
        problems: Vec<Problem>,
    },
    /// A placeholder that `init` wrote has not been filled in.
    #[error("{}: {line}", path.display())]
    Placeholder {
        /// The file.
        path: PathBuf,
        /// The line's number and key.
        line: String,
    },
    /// The file holds secrets that others can read.
    #[error(transparent)]
    Secret(#[from] SecretError),
}

/// One thing that is wrong in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Path of the key.
    pub key: String,
    /// The value found, and the allowed values.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.message)
    }
}

struct ProblemList<'a>(&'a [Problem]);

impl fmt::Display for ProblemList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            [one] => write!(f, "{one}"),
            all => {
                write!(f, "{} problems", all.len())?;
                all.iter().try_for_each(|problem| write!(f, "\n  {problem}"))
            }
        }
    }
}

impl Config {
    /// Reads and validates `path`.
    ///
    /// # Errors
    /// [`ConfigError`] if the file is unreadable, not TOML or invalid. It lists every problem.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = read(path)?;
        let config = Self::parse(path, &text)?;
        if let Some(line) = crate::channel::setup::unfilled(&text).next() {
            return Err(ConfigError::Placeholder { path: path.to_owned(), line });
        }
        webhooks::require_private(path, &config.webhooks)?;
        Ok(config)
    }

    /// As [`Config::load`], from the file's text.
    ///
    /// # Errors
    /// As [`Config::load`].
    pub fn parse(path: &Path, text: &str) -> Result<Self, ConfigError> {
        let mut document = Document::parse(path, text, Quotes::of_site(text))?;
        let config = Self::from_document(path, &mut document);
        let mut problems = document.finish();
        let Some(mut config) = config else {
            return Err(ConfigError::Invalid { path: path.to_owned(), problems });
        };
        check::check(&config, &mut problems);
        if !problems.is_empty() {
            return Err(ConfigError::Invalid { path: path.to_owned(), problems });
        }
        config.resolve_paths(path.parent().unwrap_or(Path::new("")));
        callbacks::set_channel_urls(&mut config);
        providers::size_pools(&mut config.channels, crate::open_files::hard_limit());
        Ok(config)
    }

    /// `None` if a section could not be read; the document holds the reasons. All sections are read
    /// before the first failure returns, so that all problems are reported.
    fn from_document(path: &Path, document: &mut Document) -> Option<Self> {
        let fixed_keys = FixedKeys::of(&document.table);
        let cluster = document.required::<String>("cluster");
        let cluster = cluster.and_then(|text| document.cluster(&text));
        let site = document.required("site");
        let data_dir = document.required("data_dir");
        let shards = document.optional("shards", || 12);
        let cell = document.optional("cell", || 0);
        let cell = cell.zip(cluster).and_then(|(cell, cluster)| document.cell(cell, cluster));
        let sites = document.list("sites");
        let gateway = document.required("gateway");
        let admin = document.required("admin");
        let log = document.optional("log", LogConfig::default);
        let replication = document.optional("replication", ReplicationConfig::default);
        let worker = document.optional("worker", WorkerConfig::default);
        let engine = document.optional("engine", EngineSection::default);
        let history = document.optional("history", HistorySection::default);
        let channels = document.list("channels");
        let routes = document.list("routes");
        let default_route = document.optional("default_route", Vec::new);
        let gateways = document.list("gateways");
        let keys = document.required("keys");
        let bootstrap = document.optional("bootstrap", BootstrapConfig::default);
        let messages = document.optional("messages", MessagesConfig::default);
        let http = document.optional("http", || None);
        let tokens = document.list("tokens");
        let webhooks = document.list("webhooks");
        let checkout = document.optional("checkout", || None);
        let callbacks = document.optional("notices", || None);
        let (fees, bills) = (document.list("fees"), document.list("bills"));
        let books = document.optional("books", || None);
        let risk = document.optional("risk", || None);
        Some(Self {
            path: path.to_owned(),
            cluster: cluster?,
            site: site?,
            data_dir: data_dir?,
            shards: shards?,
            cell: cell?,
            sites: sites?,
            gateway: gateway?,
            admin: admin?,
            log: log?,
            replication: replication?,
            worker: worker?,
            engine: engine?,
            history: history?,
            channels: channels?,
            routes: routes?,
            default_route: default_route?,
            gateways: gateways?,
            keys: keys?,
            bootstrap: bootstrap?,
            fixed_keys,
            messages: messages?,
            http: http?,
            tokens: tokens?,
            webhooks: webhooks?,
            checkout: checkout?,
            callbacks: callbacks?,
            fees: fees?,
            bills: bills?,
            books: books?,
            risk: risk?,
        })
    }

    fn resolve_paths(&mut self, directory: &Path) {
        self.data_dir = directory.join(&self.data_dir);
        self.books.iter_mut().for_each(|books| books.resolve_paths(directory, &self.data_dir));
        self.paths().into_iter().for_each(|path| *path = directory.join(&*path));
    }

    /// Every file that the configuration names, some more than once.
    pub fn files(&self) -> Vec<PathBuf> {
        let receipt_key = self.books.as_ref().map(|books| books.receipt_key.clone());
        self.clone().paths().into_iter().map(std::mem::take).chain(receipt_key).collect()
    }

    /// The files outside `[books]`.
    fn paths(&mut self) -> Vec<&mut PathBuf> {
        let gateway = &mut self.gateway;
        let mut all =
            vec![&mut gateway.cert, &mut gateway.key, &mut gateway.ca, &mut self.keys.kek];
        all.extend(self.admin.paths());
        all.extend(&mut self.bootstrap.merchants);
        all.extend(self.http.iter_mut().flat_map(http::HttpSection::paths));
        all.extend(self.checkout.iter_mut().flat_map(checkout::CheckoutSection::paths));
        all.extend(self.webhooks.iter_mut().filter_map(|webhook| webhook.ca.as_mut()));
        all.extend(self.callbacks.iter_mut().flat_map(callbacks::CallbacksSection::paths));
        for channel in &mut self.channels {
            let paths = [&mut channel.cert, &mut channel.key, &mut channel.ca, &mut channel.keys];
            let vault = channel.cards.iter_mut().flat_map(cards::CardSection::paths);
            // Native channels have no keys file, and adapters have no client certificate.
            all.extend(paths.into_iter().chain(vault).filter(|path| !path.as_os_str().is_empty()));
        }
        all
    }

    /// The storage settings of the worker's log.
    pub fn worker_log(&self) -> storage::LogConfig {
        storage::LogConfig {
            dir: self.data_dir.join("worker-0"),
            backend: match self.log.backend {
                LogBackend::Auto => storage::Backend::Auto,
                LogBackend::Uring => storage::Backend::Uring,
                LogBackend::Blocking => storage::Backend::Blocking,
            },
            cluster: self.cluster,
            worker: 0,
            segment_bytes: u64::from(self.log.segment_mib) << 20,
            batch_max_bytes: (self.log.batch_max_kib as usize) << 10,
            reserve_bytes: u64::from(self.log.reserve_mib) << 20,
            idle_seal_us: self.log.idle_seal_ms * 1000,
            evict_archives: self.log.archive_mib != Some(0),
        }
    }

    /// The number of final payments that stay in each shard's memory.
    pub fn recent_payments(&self) -> u64 {
        (u64::from(self.history.recent_mib) << 20) / PAYMENT_BYTES / u64::from(self.shards)
    }

    /// The most connections that the channels, callbacks and the admin server may have open.
    pub fn site_connections(&self) -> u64 {
        let channels: u64 = self.channels.iter().map(|it| u64::from(it.connections)).sum();
        let each = crate::open_files::for_console() as u64;
        let listeners = 1 + u64::from(self.admin.console_listen.is_some());
        let callbacks = self.callbacks.as_ref().map_or(0, |it| it.connections_max);
        let callbacks = crate::open_files::for_callbacks(callbacks) as u64;
        // Half as many again for the requests that sites forward to each other.
        channels + callbacks + listeners * each + each / 2
    }

    /// The most connections to this site from the HTTP API servers of all sites, if they are
    /// configured like its own. A reload opens new ones before the old ones close.
    pub fn http_server_connections(&self) -> usize {
        let servers = self.sites.iter().filter(|site| !site.witness).count();
        self.http.as_ref().map_or(0, |http| 2 * servers * http.clients_max())
    }

    /// The configuration of the site's HTTP API server, if it runs one.
    pub fn api_server(&self) -> Option<http::HttpConfig> {
        http::HttpConfig::of_site(self)
    }

    /// The URL that collection codes are printed with.
    pub fn checkout_url(&self) -> Option<&checkout::CheckoutUrl> {
        self.admin.checkout_url.as_ref().or(self.checkout.as_ref().map(|it| &it.url))
    }

    /// The key for payment links that staff create.
    pub fn link_key(&self) -> Option<&PathBuf> {
        self.admin.link_key.as_ref().or(self.checkout.as_ref().map(|it| &it.link_key))
    }

    /// The time-outs between the sites.
    pub fn timing(&self) -> Timing {
        let ReplicationConfig { round_trip_ms, election_ms, .. } = self.replication;
        match election_ms {
            0 => Timing::of_round_trip(round_trip_ms * 1_000),
            _ => Timing::of_election(election_ms * 1_000),
        }
    }

    /// How long a payment may wait for the log. Network delay is not queueing: with less than two
    /// round trips for each record, load shedding would reject almost everything at distant sites.
    pub fn queue_delay_max_us(&self) -> u64 {
        let distance_ms = if self.sites.len() > 1 {
            QUEUE_ROUND_TRIPS * self.replication.round_trip_ms
        } else {
            0
        };
        self.worker.queue_delay_max_ms.max(distance_ms) * 1_000
    }

    /// The settings for the log's format level.
    pub fn levels(&self) -> LevelSettings {
        // `check` rejects a level that this version does not know.
        LevelSettings {
            floor: Level::FLOOR,
            first: Level::known(self.log.first_level).unwrap_or(Level::NEWEST).max(Level::FLOOR),
            namespace: self.log.namespace.then(levels::random_namespace).unwrap_or_default(),
            after_us: self.replication.level_after_h * 3_600_000_000,
        }
    }

    /// The sites that vote when the cluster is created.
    pub fn first_voters(&self) -> Vec<u64> {
        self.sites.iter().filter(|site| site.voter).map(|site| u64::from(site.id)).collect()
    }

    /// The sites that never lead.
    pub fn witnesses(&self) -> Vec<u64> {
        self.sites.iter().filter(|site| site.witness).map(|site| u64::from(site.id)).collect()
    }

    /// This site's entry.
    pub fn this_site(&self) -> &SiteConfig {
        // `check` rejects a `site` that is not in the list.
        &self.sites[usize::from(self.site) - 1]
    }
}

fn read(path: &Path) -> Result<String, ConfigError> {
    let bytes = std::fs::read(path);
    decode_text(path, bytes.map_err(|source| ConfigError::Read { path: path.to_owned(), source })?)
}

/// Decodes a file as UTF-8. Zero bytes are rejected, because they indicate UTF-16.
fn decode_text(path: &Path, bytes: Vec<u8>) -> Result<String, ConfigError> {
    let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| ConfigError::Encoding { path: path.to_owned() })
}

/// A parsed file whose sections are taken out one by one, so that one bad
/// section does not hide the problems of the next.
pub(crate) struct Document {
    table: toml::Table,
    /// The keys that the file may contain.
    known: Vec<String>,
    problems: Vec<Problem>,
    quotes: Quotes,
}

/// Whether error messages may quote the file's text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quotes {
    /// Errors quote the text, which shows the operator what to look for.
    Text,
    /// Errors give only positions, because a quote could reveal a misplaced secret.
    Nothing,
}

impl Document {
    pub(crate) fn parse(path: &Path, text: &str, quotes: Quotes) -> Result<Self, ConfigError> {
        let table = text.parse().map_err(|error: toml::de::Error| ConfigError::Syntax {
            path: path.to_owned(),
            message: match quotes {
                Quotes::Text => error.to_string().trim_end().to_owned(),
                Quotes::Nothing => with_position(&error, text),
            },
        })?;
        Ok(Self { table, known: Vec::new(), problems: Vec::new(), quotes })
    }

    fn read<T: DeserializeOwned>(&mut self, key: &str, value: toml::Value) -> Option<T> {
        match value.try_into::<T>() {
            Ok(section) => Some(section),
            Err(error) => {
                let message = match self.quotes {
                    Quotes::Nothing if quotes_a_value(error.message()) => {
                        let full = flatten(&error);
                        let key = full.strip_prefix(error.message()).unwrap_or_default();
                        format!("a value of the wrong type{key}")
                    }
                    _ => flatten(&error),
                };
                self.problem(key, message);
                None
            }
        }
    }

    fn take(&mut self, key: &str) -> Option<toml::Value> {
        self.known.push(format!("`{key}`"));
        self.table.remove(key)
    }

    fn problem(&mut self, key: &str, message: String) {
        self.problems.push(Problem { key: key.to_owned(), message });
    }

    pub(crate) fn required<T: DeserializeOwned>(&mut self, key: &str) -> Option<T> {
        match self.take(key) {
            Some(value) => self.read(key, value),
            None => {
                self.problem(key, "missing; it has no default".to_owned());
                None
            }
        }
    }

    fn optional<T: DeserializeOwned>(&mut self, key: &str, default: fn() -> T) -> Option<T> {
        match self.take(key) {
            Some(value) => self.read(key, value),
            None => Some(default()),
        }
    }

    pub(crate) fn list<T: DeserializeOwned>(&mut self, key: &str) -> Option<Vec<T>> {
        let values = match self.take(key) {
            None => return Some(Vec::new()),
            Some(toml::Value::Array(values)) => values,
            Some(other) => {
                let kind = other.type_str();
                self.problem(key, format!("is a {kind}; expected [[{key}]] tables"));
                return None;
            }
        };
        let mut complete = true;
        let mut list = Vec::with_capacity(values.len());
        for (at, value) in values.into_iter().enumerate() {
            match self.read(&format!("{key}[{at}]"), value) {
                Some(entry) => list.push(entry),
                None => complete = false,
            }
        }
        complete.then_some(list)
    }

    fn cluster(&mut self, text: &str) -> Option<u64> {
        let digits = (1..=16).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_hexdigit());
        let value = digits.then(|| u64::from_str_radix(text, 16).ok()).flatten();
        let value = value.filter(|value| *value != 0);
        if value.is_none() {
            self.problem("cluster", format!("{text:?}; allowed: 1 to 16 hex digits, not zero"));
        }
        value
    }

    /// Checks `cell` against the cluster ID, which already contains it.
    fn cell(&mut self, number: u8, cluster: u64) -> Option<Cell> {
        let cell = Cell::of_cluster(cluster);
        let actual = cell.id();
        if number != actual {
            let why = "the cell cannot change after `payswitch init --cell`";
            self.problem("cell", format!("{number}; this cluster is cell {actual}, and {why}"));
        }
        (number == actual).then_some(cell)
    }

    /// Returns the problems found, plus one for each unknown key.
    pub(crate) fn finish(mut self) -> Vec<Problem> {
        let unknown: Vec<String> = self.table.keys().cloned().collect();
        // List the known keys only once: a file of another kind has many unknown keys.
        let mut known = format!("; expected one of {}", self.known.join(", "));
        for key in unknown {
            self.problem(&key, format!("unknown key{}", std::mem::take(&mut known)));
        }
        self.problems
    }
}

impl Quotes {
    /// Chooses the mode for a file that may contain webhook secrets, or a proxy's password.
    pub(crate) fn of_site(text: &str) -> Self {
        let has_password = |line: &str| line.contains("proxy") && line.contains('@');
        let has_secret = text.contains(webhooks::SECRET_PREFIX) || text.lines().any(has_password);
        if has_secret { Self::Nothing } else { Self::Text }
    }
}

/// Joins the parser's message into one line. The parser puts the key on a second one.
fn flatten(error: &toml::de::Error) -> String {
    error.to_string().lines().map(str::trim).filter(|l| !l.is_empty()).collect::<Vec<_>>().join(" ")
}

/// The parser's message with line and column, but without the quoted line.
fn with_position(error: &toml::de::Error, text: &str) -> String {
    let at = error.span().map_or(0, |span| span.start);
    let before = text.get(..at).unwrap_or(text);
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or(before).chars().count() + 1;
    format!("{} at line {line} column {column}", error.message())
}

/// Whether serde's message quotes a value, which could be a misplaced secret.
pub fn quotes_a_value(message: &str) -> bool {
    message.starts_with("invalid type") || message.starts_with("invalid value")
}
