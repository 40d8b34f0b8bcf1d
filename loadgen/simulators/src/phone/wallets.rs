//! The simulated wallets as a payer's phone reaches them.

use crate::providers::{WALLETS, WalletKind};
use crate::web::Kind;
use crate::web::client::HttpSender;
use crate::web::message::Headers;
use crate::web::payer::offers::{Cashier, OPEN, SIGN};
use bytes::Bytes;
use loadgen_common::Failure;
use loadgen_common::config::{read, resolve_path};
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The part of a simulator's file that says how to reach it.
#[derive(Deserialize)]
struct WalletFile {
    kind: String,
    listen: SocketAddr,
    #[serde(default)]
    also_listen: Vec<SocketAddr>,
    cert: Option<PathBuf>,
}

/// A client of one simulated wallet.
pub struct Wallet {
    /// Its simulator.
    pub kind: &'static Kind,
    pub(super) origin: String,
    pub(super) prefixes: Vec<String>,
    pub(super) http: HttpSender,
}

impl Wallet {
    /// Reads a simulator's file.
    pub fn load(path: &Path) -> Result<Self, Failure> {
        let file: WalletFile = read(path)?;
        let wallet = WALLETS.iter().find(|wallet| wallet.kind.name == file.kind);
        let &&WalletKind { kind, offer_prefixes, .. } = wallet.ok_or_else(|| {
            Failure::usage(format_args!(
                "{} is not the configuration of a simulated wallet",
                path.display()
            ))
        })?;
        if file.listen.port() == 0 {
            return Err(Failure::usage(format_args!("{}: listen needs a port", path.display())));
        }
        let ca = file.cert.map(|_| resolve_path(path, Path::new(kind.ca)));
        let scheme = if ca.is_some() { "https" } else { "http" };
        let own = file.also_listen.iter().chain([&file.listen]).flat_map(|address| {
            [format!("{scheme}://{address}/"), format!("{scheme}://localhost:{}/", address.port())]
        });
        let listed = offer_prefixes.iter().map(ToString::to_string);
        Ok(Self {
            kind,
            origin: format!("{scheme}://{}", file.listen),
            prefixes: own.chain(listed).collect(),
            http: HttpSender::new(Vec::new(), ca.as_deref())?,
        })
    }

    /// Whether the offer is one of this wallet's.
    pub fn recognises(&self, offer: &str) -> bool {
        self.prefixes.iter().any(|prefix| offer.starts_with(prefix))
    }

    /// Opens an offer. The error is the message shown to the payer.
    pub async fn open(&self, offer: &str, headers: Headers) -> Result<Cashier, String> {
        let body = self.call(OPEN, headers, offer).await?;
        serde_json::from_slice(&body).map_err(|error| error.to_string())
    }

    /// Pays an opened order.
    pub async fn pay(&self, order_id: &str) -> Result<(), String> {
        self.call(&format!("/payer/pay/{order_id}"), Headers::new(), "").await.map(drop)
    }

    /// Signs the agreement of an offer that has no payment.
    pub(super) async fn sign(&self, offer: &str, headers: Headers) -> Result<(), String> {
        self.call(SIGN, headers, offer).await.map(drop)
    }

    async fn call(&self, path: &str, headers: Headers, body: &str) -> Result<Bytes, String> {
        let url = format!("{}{path}", self.origin);
        let response = super::request(&self.http, "POST", &url, headers, body.to_owned()).await;
        let response = response.ok_or("The wallet is unreachable")?;
        match response.status().is_success() {
            true => Ok(response.into_body()),
            false => Err(String::from_utf8_lossy(response.body()).into_owned()),
        }
    }
}
