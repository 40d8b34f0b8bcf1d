//! The settings that the `channel.toml` of every HTTPS simulator has.
//!
//! Unknown keys are errors, and paths are relative to the file.

use loadgen_common::Failure;
use loadgen_common::config::{read, resolve_path};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The keys that are removed before the provider parses its own part.
const COMMON_KEYS: [&str; 10] = [
    "kind",
    "name",
    "listen",
    "also_listen",
    "cert",
    "key",
    "client_ca",
    "ledger_dir",
    "notify_ca",
    "notify_hosts",
];

#[derive(Deserialize)]
pub(crate) struct CommonConfig {
    /// The channel's name.
    pub(super) name: String,
    pub(super) listen: SocketAddr,
    /// Further addresses of the same provider.
    #[serde(default)]
    pub(super) also_listen: Vec<SocketAddr>,
    /// Certificate chain and private key, PEM. Without both: plain HTTP, on loopback only.
    pub(super) cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    /// If set, clients may present a certificate from this CA.
    pub(super) client_ca: Option<PathBuf>,
    pub(super) ledger_dir: PathBuf,
    /// The CAs to trust for HTTPS callback URLs, in PEM.
    pub(super) notify_ca: Option<PathBuf>,
    /// Hosts that may be sent callbacks. Loopback addresses always may.
    #[serde(default)]
    pub(super) notify_hosts: Vec<String>,
}

impl CommonConfig {
    pub(super) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        std::iter::once(self.listen).chain(self.also_listen.iter().copied())
    }
}

/// Reads the common settings, with resolved paths, and the provider's. `F` rejects unknown keys.
pub(crate) fn load<F: DeserializeOwned>(path: &Path) -> Result<(CommonConfig, F), Failure> {
    let (mut common, mut rest): (CommonConfig, toml::Table) = (read(path)?, read(path)?);
    rest.retain(|key, _| !COMMON_KEYS.contains(&key));
    let own = rest.try_into().map_err(|error: toml::de::Error| {
        let reason = error.to_string().trim().replace('\n', " ");
        Failure::usage(format_args!("{}: {reason}", path.display()))
    })?;
    let optional =
        [&mut common.cert, &mut common.key, &mut common.client_ca, &mut common.notify_ca];
    optional.into_iter().flatten().for_each(|target| *target = resolve_path(path, target));
    common.ledger_dir = resolve_path(path, &common.ledger_dir);
    if common.cert.is_some() != common.key.is_some() {
        return Err(Failure::usage("cert and key must be set together"));
    }
    if common.cert.is_none() && !common.addresses().all(|address| address.ip().is_loopback()) {
        return Err(Failure::usage("cert and key are required unless the address is loopback"));
    }
    Ok((common, own))
}

/// Returns the error for a file that lacks the `wanted` content. It reveals no key material.
pub(crate) fn unusable(wanted: &str, path: &Path) -> Failure {
    Failure::usage(format_args!("{} does not contain {wanted}", path.display()))
}
