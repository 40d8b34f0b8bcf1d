//! A client of our own HTTP API, for `--pay`.

use super::{TIMEOUT, usage};
use crate::channel::HttpRequest;
use crate::cli::Failure;
use crate::config::{AccessUrl, Config};
use crate::link::https::Client;
use crate::secret::read_private;
use crate::tls;
use clap::Args;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a request is retried. That covers a failover or a restart.
const RETRY_FOR: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
pub(super) struct ApiArgs {
    /// The HTTP API server. The default is the site's own, if that serves plain HTTP.
    #[arg(long, requires = "pay")]
    url: Option<String>,
    /// The CAs of its certificate. The default is the public ones.
    #[arg(long, value_name = "FILE", requires = "url")]
    ca: Option<PathBuf>,
    /// The file with the merchant's API token. The default is http.token beside the configuration.
    #[arg(long, value_name = "FILE", requires = "pay")]
    token: Option<PathBuf>,
}

/// The fields of a payment, a refund or an error that the command uses.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Resource {
    pub(super) state: String,
    pub(super) reason: String,
    #[serde(rename = "final")]
    pub(super) is_final: bool,
    pub(super) amount: i64,
    pub(super) currency: String,
    pub(super) offer: Option<Offer>,
    code: String,
    title: String,
    field: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Offer {
    pub(super) data: String,
}

pub(super) struct ApiClient {
    client: Client,
    access: AccessUrl,
    authorization: String,
}

impl ApiClient {
    pub(super) fn new(config: &Config, path: &Path, args: &ApiArgs) -> Result<Self, Failure> {
        let access = args.url.as_deref().map_or_else(|| own_server(config), AccessUrl::parse);
        let access = access.ok_or_else(|| {
            usage("--url: name the HTTP API server as https://NAME[:PORT], or http:// on loopback")
        })?;
        let file = args.token.clone().unwrap_or_else(|| path.with_file_name("http.token"));
        let token = read_private(&file).map_err(|error| usage(format!("--token: {error}")))?;
        let authorization = format!("Bearer {}", String::from_utf8_lossy(token.expose()).trim());
        let tls = tls::provider_client(args.ca.as_deref()).map_err(usage)?;
        Ok(Self { client: Client::new(tls, TIMEOUT), access, authorization })
    }

    /// All requests of the API are idempotent, so temporary failures are retried.
    pub(super) fn send(
        &self,
        method: &'static str,
        path: &str,
        body: String,
    ) -> Result<Resource, String> {
        let headers = vec![
            ("authorization", self.authorization.clone()),
            ("content-type", "application/json".to_owned()),
        ];
        let request = HttpRequest { method, path: path.to_owned(), headers, body };
        let until = Instant::now() + RETRY_FOR;
        let response = loop {
            match self.client.exchange(&self.access, &request) {
                Ok(response) if response.is_served() => break response,
                last if Instant::now() >= until => break last?,
                _ => std::thread::sleep(RETRY_PAUSE),
            }
        };
        let resource: Resource = serde_json::from_slice(&response.body).unwrap_or_default();
        if response.status < 300 && !resource.state.is_empty() {
            return Ok(resource);
        }
        let field = resource.field.map(|it| format!(" (field {it})")).unwrap_or_default();
        let error =
            self.client.redactor().redact(&format!("{} {}{field}", resource.code, resource.title));
        Err(format!("the HTTP API responds with {} {error}", response.status))
    }
}

/// The token travels without TLS only on loopback.
fn own_server(config: &Config) -> Option<AccessUrl> {
    let listen = config.http.as_ref().filter(|http| http.cert.is_none())?.listen;
    let host = match listen.ip() {
        ip if !ip.is_loopback() && !ip.is_unspecified() => return None,
        ip if ip.is_ipv6() => "[::1]".to_owned(),
        ip if ip.is_unspecified() => "127.0.0.1".to_owned(),
        ip => ip.to_string(),
    };
    Some(AccessUrl { host, port: listen.port(), is_plain: true })
}
