//! `[[webhooks]]`: the receivers of outcome events.

use super::http::Merchants;
use super::merchants::parse_range;
use super::{ConfigError, Proxy};
use crate::engine::merchant::AddressRange;
use crate::secret::{Secret, check_private};
use data_encoding::BASE64;
use hyper::Uri;
use protocol::message::WebhookMerchants;
use serde::Deserialize;
use serde::de::{Deserializer, Error as _};
use std::fmt;
use std::fs::File;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A receiver of outcome events.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebhookSection {
    /// Name for people and metrics.
    pub name: String,
    /// Where events are posted to.
    pub url: WebhookUrl,
    /// The key that signs the events.
    pub secret: WebhookSecret,
    /// The key that `secret` replaces. It signs the events too, until the receiver has the new one.
    #[serde(default)]
    pub old_secret: Option<WebhookSecret>,
    /// The CAs of the receiver's certificate, PEM, in place of the default ones.
    #[serde(default)]
    pub ca: Option<PathBuf>,
    /// The HTTP proxy through which the receiver is reached.
    #[serde(default)]
    pub proxy: Option<Proxy>,
    /// The merchants whose events it gets. `["*"]`: all that no other webhook names.
    pub merchants: Merchants,
    /// Concurrent requests from each server.
    #[serde(default = "requests_max")]
    pub requests_max: usize,
}

fn requests_max() -> usize {
    1_024
}

/// An `https` address; `http` on a loopback address only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookUrl(pub Uri);

/// A signing key of Standard Webhooks: `whsec_` and 24 to 64 bytes in base64.
#[derive(Clone)]
pub struct WebhookSecret(Arc<Secret>);

/// The prefix of a [`WebhookSecret`].
pub const SECRET_PREFIX: &str = "whsec_";

/// Rejects a file that holds webhooks' secrets and that others may read.
pub(super) fn require_private(path: &Path, found: &[WebhookSection]) -> Result<(), ConfigError> {
    if found.is_empty() {
        return Ok(());
    }
    let file =
        File::open(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    Ok(check_private(path, &file)?)
}

pub(super) fn networks<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<AddressRange>, D::Error> {
    const EXPECTED: &str = "webhook_networks: expected addresses or ranges, such as 10.0.0.0/24";
    let read = |text: &String| parse_range(text).ok_or_else(|| D::Error::custom(EXPECTED));
    Vec::<String>::deserialize(from)?.iter().map(read).collect()
}

impl WebhookSection {
    /// The merchants that any of a server's webhooks serves.
    pub fn served(all: &[Self], is_standalone: bool) -> WebhookMerchants {
        let mut served = WebhookMerchants { is_standalone, ..WebhookMerchants::default() };
        for webhook in all {
            match &webhook.merchants {
                Merchants::All => served.is_all = true,
                Merchants::Listed(ids) => served.listed.extend(ids),
            }
        }
        served
    }

    /// The keys that sign each event.
    pub fn secrets(&self) -> impl Iterator<Item = &WebhookSecret> {
        std::iter::once(&self.secret).chain(&self.old_secret)
    }

    /// The keys that are set although they need an `https` URL.
    pub(super) fn without_https(&self) -> impl Iterator<Item = &'static str> {
        let keys = [("ca", self.ca.is_some()), ("proxy", self.proxy.is_some())];
        keys.into_iter().filter(|(_, is_set)| *is_set && !self.url.is_https()).map(|(key, _)| key)
    }
}

impl WebhookUrl {
    /// Its host, without the brackets of an IPv6 address.
    pub fn host(&self) -> &str {
        self.0.host().unwrap_or_default().trim_matches(['[', ']'])
    }

    /// Its host and port, as written.
    pub fn authority(&self) -> &str {
        self.0.authority().map_or("", |authority| authority.as_str())
    }

    /// The URL without path and query, which may hold a secret.
    pub fn origin(&self) -> String {
        format!("{}://{}", self.0.scheme_str().unwrap_or_default(), self.authority())
    }

    /// Whether it is reached with TLS.
    pub fn is_https(&self) -> bool {
        self.0.scheme_str() == Some("https")
    }
}

impl WebhookSecret {
    /// The key's bytes.
    pub fn expose(&self) -> &[u8] {
        self.0.expose()
    }
}

impl fmt::Debug for WebhookSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WebhookSecret")
    }
}

impl<'de> Deserialize<'de> for WebhookUrl {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse::<Self>().map_err(D::Error::custom)
    }
}

impl std::str::FromStr for WebhookUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "url: expected https://HOST/PATH without a user name or password; \
            http is allowed only with a loopback IP address";
        let url = text.parse::<Uri>().ok().filter(|url| {
            let Some(authority) = url.authority() else { return false };
            let address = authority.host().trim_matches(['[', ']']).parse::<IpAddr>();
            let allowed = match url.scheme_str() {
                Some("https") => true,
                Some("http") => address.is_ok_and(|address| address.is_loopback()),
                _ => false,
            };
            allowed && !authority.as_str().contains('@')
        });
        // The error omits the URL, whose path may be a secret.
        url.map(Self).ok_or(EXPECTED)
    }
}

impl<'de> Deserialize<'de> for WebhookSecret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Secret::new(String::deserialize(deserializer)?.into_bytes());
        let encoded = text.expose().strip_prefix(SECRET_PREFIX.as_bytes());
        let bytes = encoded.and_then(|encoded| BASE64.decode(encoded).ok()).map(Secret::new);
        let key = bytes.filter(|bytes| (24..=64).contains(&bytes.expose().len()));
        let expected = "secret: expected whsec_ and 24 to 64 bytes in base64";
        key.map(|key| Self(Arc::new(key))).ok_or_else(|| D::Error::custom(expected))
    }
}
