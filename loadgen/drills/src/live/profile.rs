//! Reads the sites' admin API with a *profile*: a staff member's certificate and settings.

use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper::header::HOST;
use loadgen_common::Failure;
use loadgen_common::config::{self, resolve_path};
use loadgen_common::tls::Credentials;
use loadgen_load::http::server::{Connection, Error, Server, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};

/// Enough for the largest routing table.
const RESPONSE_MAX: usize = 64 << 20;

/// A profile's `admin.toml`.
#[derive(Deserialize)]
struct File {
    profile: Identity,
    sites: Vec<Entry>,
}

#[derive(Deserialize)]
struct Identity {
    admin_cert: PathBuf,
    admin_key: PathBuf,
    ca: PathBuf,
}

#[derive(Deserialize)]
struct Entry {
    id: u16,
    server_name: String,
    admin: String,
}

/// A client of one site's admin API.
pub(super) struct Site {
    pub(super) id: u16,
    server: Server,
    idle: Option<Connection>,
}

/// The sites of a profile.
pub(super) fn load(path: &Path) -> Result<Vec<Site>, Failure> {
    let File { profile, sites } = config::read(path)?;
    let [cert, key, ca] =
        [profile.admin_cert, profile.admin_key, profile.ca].map(|file| resolve_path(path, &file));
    let tls = Credentials::load(&cert, &key, &ca)?.tls_client()?;
    let site = |Entry { id, server_name, admin }| {
        let url = Url::parse(&format!("https://{admin}")).map_err(|_| {
            Failure::usage(format_args!("{}: site {id}: expected HOST:PORT", path.display()))
        })?;
        Ok(Site { id, server: Server::with_tls(server_name, url, tls.clone())?, idle: None })
    };
    sites.into_iter().map(site).collect()
}

impl Site {
    /// Sends a GET, without a timeout. A connection is reused only after a complete response.
    pub(super) async fn get<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, Error> {
        let mut connection = match self.idle.take().filter(|it| !it.is_closed()) {
            Some(connection) => connection,
            None => self.server.connect().await?,
        };
        let request = Request::get(path).header(HOST, self.server.url().authority());
        let request = request.body(Full::default())?;
        connection.ready().await?;
        let (head, body) = connection.send_request(request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_MAX).collect().await?.to_bytes();
        self.idle = Some(connection);
        if !head.status.is_success() {
            let text = String::from_utf8_lossy(&body[..body.len().min(300)]);
            return Err(format!("{path}: status {}: {}", head.status, text.trim()).into());
        }
        Ok(serde_json::from_slice(&body)?)
    }
}
