//! `payswitch check`: validates everything that `serve` would read, without starting the site.

mod api_servers;
mod appids;
mod channels;
mod delayed;
mod files;
mod global;
mod growth;
mod history;
mod placeholders;
mod routes;
mod staff;

pub(super) use placeholders::require_filled;

use super::print;
use super::{Exit, Failure};
use crate::config::checkout::CheckoutSection;
use crate::config::http::{HttpConfig, HttpSection, Merchants};
use crate::config::merchants::format_range;
use crate::config::webhooks::WebhookSection;
use crate::config::{Config, LogBackend};
use crate::engine::merchant::Merchant;
use crate::secret::SecretError;
use crate::serve::empty_volume;
use crate::tls::{self, Audience, Certificate, Credentials, TlsError, date};
use files::SiteFiles;
use protocol::id::ShortText;
use std::fmt::Write;
use std::io::ErrorKind;
use std::path::Path;

/// Validates the file at `path` and prints the resolved configuration.
pub(super) fn check(out: &mut impl std::io::Write, path: &Path) -> Result<(), Failure> {
    if HttpConfig::is_standalone(path) {
        return check_api_server(out, path);
    }
    require_filled(path)?;
    let (files, unchecked) = files::site(path)?;
    let SiteFiles { config, kek, merchants, mut certificates } = files;
    let absent_operator = absent_operator(&config);
    if absent_operator.is_none() {
        certificates.extend(operator(&config).map_err(|error| Failure::new(Exit::Usage, error))?);
    }
    require_valid(&certificates)?;
    let mut warnings = channels::warnings(&config, &kek)?;
    warnings.extend(unknown_gateways(&config, &merchants));
    warnings.extend(routes::warnings(&config));
    warnings.extend(api_servers::client_address_warnings(&config));
    warnings.extend(api_servers::checkout_warning(&config));
    warnings.extend(appids::warnings(&config));
    warnings.extend(global::warnings(&config));
    warnings.extend(delayed::warnings(&config.channels));
    warnings.extend(api_servers::capacity_warnings(&config));
    warnings.extend(empty_volume::check(&config).err().map(|error| error.to_string()));
    warnings.extend(growth::without_copy(&config));
    warnings.extend(growth::disk_too_small(&config));
    warnings.extend(growth::books_without_archives(&config));
    warnings.extend(config.admin.console_warnings());
    warnings.extend(crate::link::iso8583::warnings(&config));
    warnings.extend(absent_operator);
    warnings.extend(unchecked);
    let staff = staff::review(&config);
    warnings.extend(staff.warnings);
    let text = summary(&config, merchants.len(), &certificates, &staff.notes, &warnings);
    print(out, format_args!("{text}"))
}

/// Validates the files of a site that will run on another machine, whose data and users are not here.
pub(super) fn check_files(path: &Path) -> Result<(), Failure> {
    require_valid(&files::site_as_is(path)?.certificates)
}

/// Validates and prints the configuration file of `payswitch http`.
fn check_api_server(out: &mut impl std::io::Write, path: &Path) -> Result<(), Failure> {
    let ((config, certificates), unchecked) = files::api_server(path)?;
    require_valid(&certificates)?;
    let mut text = Lines::default();
    text.line("file", format_args!("{}", config.path.display()));
    text.line("sites", format_args!("{}", config.sites.len()));
    text.payments(&config.http, config.tokens.len());
    text.webhooks(&config.webhooks);
    text.checkout(config.checkout.as_ref());
    text.certificates(&certificates);
    if let Some(warning) = unchecked {
        text.line("warning", format_args!("{warning}"));
    }
    text.line("result", format_args!("valid"));
    print(out, format_args!("{}", text.0))
}

fn require_valid(certificates: &[Certificate]) -> Result<(), Failure> {
    let rejected = certificates.iter().filter(|of| of.problem.is_some());
    let rejected: Vec<_> = rejected.map(ToString::to_string).collect();
    if rejected.is_empty() { Ok(()) } else { Err(Failure::new(Exit::Usage, rejected.join("\n"))) }
}

fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// The resolved configuration, as lines of text.
#[derive(Default)]
struct Lines(String);

impl Lines {
    fn checkout(&mut self, checkout: Option<&CheckoutSection>) {
        if let Some(CheckoutSection { listen, url, .. }) = checkout {
            self.line("checkout", format_args!("{listen}, reached by payers at {}", url.0));
        }
    }

    fn line(&mut self, key: &str, value: std::fmt::Arguments<'_>) {
        // Writing to a String cannot fail.
        let _ = writeln!(self.0, "{key:<12} {value}");
    }

    fn payments(&mut self, http: &HttpSection, callers: usize) {
        let scheme = if http.cert.is_some() { "HTTPS" } else { "HTTP" };
        self.line(
            "payments",
            format_args!("{} ({scheme}), {}", http.listen, counted(callers, "configured client")),
        );
        let (threads, limit, clients) =
            (counted(http.threads, "thread"), http.connections_max, http.clients_max());
        self.line(
            "http",
            format_args!("{threads}, up to {limit} client connections and {clients} to each site"),
        );
        if !http.proxies.is_empty() {
            let ranges: Vec<_> = http.proxies.iter().map(format_range).collect();
            self.line("proxies", format_args!("{}", ranges.join(", ")));
        }
    }

    /// Prints the webhooks without their URL paths, which may be secret.
    fn webhooks(&mut self, webhooks: &[WebhookSection]) {
        for WebhookSection { name, url, merchants, proxy, old_secret, .. } in webhooks {
            let host = url.0.authority().map_or("", |authority| authority.as_str());
            let whose = match merchants {
                Merchants::All => "all merchants".to_owned(),
                Merchants::Listed(these) => counted(these.len(), "merchant"),
            };
            let proxy = proxy.as_ref().map(|proxy| format!(", through {}", proxy.address));
            let secrets = if old_secret.is_some() { ", with two secrets" } else { "" };
            let proxy = proxy.unwrap_or_default();
            self.line("webhook", format_args!("{name} at {host} for {whose}{proxy}{secrets}"));
        }
    }

    fn certificates(&mut self, certificates: &[Certificate]) {
        for certificate in certificates {
            let (path, audience) = (certificate.path.display(), certificate.audience.description());
            let expires = certificate.expiry.map_or_else(|| "an unknown day".to_owned(), date);
            self.line("certificate", format_args!("{path} for {audience}, until {expires}"));
        }
    }
}

/// Warns of merchants that a first start would reject because they name an unknown gateway.
fn unknown_gateways(config: &Config, merchants: &[Merchant]) -> Option<String> {
    let exists = |name: &ShortText| config.gateways.iter().any(|of| of.name == name.as_str());
    let unknown =
        |merchant: &Merchant| merchant.gateways.iter().find(|name| !exists(name)).copied();
    let mut rejected = merchants.iter().filter_map(|merchant| Some((merchant, unknown(merchant)?)));
    let (first, name) = rejected.next()?;
    Some(format!(
        "gateway {name} is not in [[gateways]], but merchant {} refers to it. This merchant and \
         {} others with unknown gateways will be rejected, unless they already exist",
        first.mch_id,
        rejected.count()
    ))
}

/// The operator's certificate. The site does not need it, and the site's user cannot read the key.
fn operator(config: &Config) -> Result<Option<Certificate>, TlsError> {
    let admin = &config.admin;
    let (Some(cert), Some(key)) = (&admin.admin_cert, &admin.admin_key) else { return Ok(None) };
    let credentials = match Credentials::load(cert, key, &admin.ca) {
        Err(TlsError::Key(SecretError::Read { source, .. }))
            if source.kind() == ErrorKind::PermissionDenied =>
        {
            return Ok(None);
        }
        read => read?,
    };
    let client = credentials.client(tls::ALPN_ADMIN)?;
    Ok(Some(credentials.checked(client, Audience::AdminServer).certificate))
}

/// Warns of a missing operator's key. A site does not need it, and a container should lack it.
fn absent_operator(config: &Config) -> Option<String> {
    let key =
        config.admin.admin_key.as_ref().filter(|key| matches!(key.try_exists(), Ok(false)))?;
    Some(format!("{} is missing, so `payswitch admin` needs --cert and --key here", key.display()))
}

fn summary(
    config: &Config,
    merchants: usize,
    certificates: &[Certificate],
    staff: &[String],
    warnings: &[String],
) -> String {
    let mut text = Lines::default();
    text.line("file", format_args!("{}", config.path.display()));
    text.line("cluster", format_args!("{:016x}", config.cluster));
    text.line("site", format_args!("{} of {}", config.site, config.sites.len()));
    text.line("shards", format_args!("{}", config.shards));
    text.line("data", format_args!("{}", config.data_dir.display()));
    let backend = match config.log.backend {
        LogBackend::Auto => "auto",
        LogBackend::Uring => "uring",
        LogBackend::Blocking => "blocking",
    };
    let (segment, reserve) = (config.log.segment_mib, config.log.reserve_mib);
    text.line("log", format_args!("{backend}, segments of {segment} MiB, reserve {reserve} MiB"));
    // A site that never ran has no log. Errors in a log are left to `log verify`.
    if let Ok(Some(growth)) = growth::growth(config) {
        text.line("log", format_args!("{growth}"));
    }
    text.line("history", format_args!("{}", history::filters(config)));
    if let Some(books) = &config.books {
        let days = books.keep_days.map_or_else(|| "all".to_owned(), |days| days.to_string());
        text.line("books", format_args!("{}, {days} days are kept", books.dir.display()));
    }
    if config.sites.len() > 1 {
        let timing = config.timing();
        text.line(
            "replication",
            format_args!(
                "round trips of up to {} ms; heartbeat {} ms, election {} ms, lease {} ms",
                timing.round_trip_max_us() / 1_000,
                timing.heartbeat_us() / 1_000,
                timing.election_us() / 1_000,
                timing.lease_us() / 1_000
            ),
        );
    }
    let gateway = &config.gateway;
    text.line(
        "gateway",
        format_args!("{} (QUIC), {} connections", gateway.listen, gateway.connections_max),
    );
    text.line("admin", format_args!("{} (HTTP)", config.admin.listen));
    if let Some(address) = config.admin.tls_listen {
        text.line("admin", format_args!("{address} (HTTPS)"));
    }
    if let Some(address) = config.admin.console_listen {
        text.line("console", format_args!("{address} (HTTPS)"));
    }
    if let Some(http) = &config.http {
        text.payments(http, config.tokens.len());
        text.webhooks(&config.webhooks);
        text.checkout(config.checkout.as_ref());
    }
    if let Some(callbacks) = &config.callbacks {
        text.line(
            "callbacks",
            format_args!("{}, public callback URL {}", callbacks.listen, callbacks.public.0),
        );
    }
    for channel in &config.channels {
        let (id, name) = (channel.id, &channel.name);
        match channel.access.as_slice() {
            [] => text.line("channel", format_args!("{id} {name} at {}", channel.address)),
            access => {
                text.line("channel", format_args!("{id} {name} at {}", access.join(", ")));
            }
        }
    }
    let otherwise = match config.default_route.as_slice() {
        [] => "NO_ROUTE".to_owned(),
        route => format!("channels {route:?}"),
    };
    let (rules, digest) = (counted(config.routes.len(), "rule"), config.routes_digest());
    text.line("routes", format_args!("{rules}, then {otherwise}; digest {digest}"));
    for caller in &config.gateways {
        let trust = if caller.trust_certificate { ", unsigned requests accepted" } else { "" };
        let names = if caller.trust_caller_address {
            ", trusted to report client IP addresses"
        } else {
            ""
        };
        text.line("gateway", format_args!("{} {}{trust}{names}", caller.id, caller.name));
    }
    text.line("merchants", format_args!("{merchants} to bootstrap"));
    text.certificates(certificates);
    for note in staff {
        text.line("staff", format_args!("{note}"));
    }
    for warning in warnings {
        text.line("warning", format_args!("{warning}"));
    }
    text.line("result", format_args!("valid"));
    text.0
}
