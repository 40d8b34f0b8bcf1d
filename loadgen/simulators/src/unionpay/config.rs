//! UnionPay's part of a `channel.toml`, and the keys that it names.
//!
//! Unknown keys are errors, and paths are relative to the file.

use crate::web::config::unusable;
use crate::web::keys::{Certificate, Signer, Suite};
use loadgen_common::Failure;
use loadgen_common::config::resolve_path;
use serde::Deserialize;
use std::path::{Path, PathBuf};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProviderFile {
    platform: Vec<KeyEntry>,
    #[serde(default)]
    forgers: Vec<KeyEntry>,
    accounts: Vec<AccountEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyEntry {
    certificate: PathBuf,
    key: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccountEntry {
    mer_id: String,
    certificate: PathBuf,
}

/// A merchant.
pub(super) struct Account {
    pub(super) mer_id: String,
    /// The certificate's serial number, in decimal.
    pub(super) cert_id: String,
    pub(super) certificate: Certificate,
}

impl Account {
    /// Returns `None` if the serial number has more than 128 bits.
    pub(super) fn new(mer_id: &str, certificate: Certificate) -> Option<Self> {
        let cert_id = u128::from_str_radix(&certificate.serial, 16).ok()?.to_string();
        Some(Self { mer_id: mer_id.to_owned(), cert_id, certificate })
    }
}

/// A key that signs responses.
pub(super) struct Key {
    pub(super) signer: Signer,
    /// The certificate, formatted for `signPubKeyCert`.
    pub(super) pem: String,
}

pub(super) struct Keys {
    /// UnionPay's own keys. There is at least one.
    pub(super) platform: Vec<Key>,
    /// Keys whose signatures a merchant must reject.
    pub(super) forgers: Vec<Key>,
    pub(super) accounts: Vec<Account>,
}

impl ProviderFile {
    /// Reads all keys. `config` is the file's own path.
    pub(super) fn keys(&self, config: &Path) -> Result<Keys, Failure> {
        if self.platform.is_empty() || self.accounts.is_empty() {
            return Err(Failure::usage(
                "at least one [[platform]] and one [[accounts]] entry are required",
            ));
        }
        Ok(Keys {
            platform: self.platform.iter().map(|it| it.load(config)).collect::<Result<_, _>>()?,
            forgers: self.forgers.iter().map(|it| it.load(config)).collect::<Result<_, _>>()?,
            accounts: self.accounts.iter().map(|it| it.load(config)).collect::<Result<_, _>>()?,
        })
    }
}

impl KeyEntry {
    fn load(&self, config: &Path) -> Result<Key, Failure> {
        let path = resolve_path(config, &self.certificate);
        let certificate = load_rsa(&path)?;
        let signer = Signer::load(&resolve_path(config, &self.key))?;
        if !signer.matches(&certificate.verifier) {
            return Err(unusable("the certificate of its key", &path));
        }
        Ok(Key { signer, pem: certificate.pem.trim().lines().collect::<Vec<_>>().join("\r\n") })
    }
}

impl AccountEntry {
    fn load(&self, config: &Path) -> Result<Account, Failure> {
        let path = resolve_path(config, &self.certificate);
        let account = Account::new(&self.mer_id, load_rsa(&path)?);
        account.ok_or_else(|| unusable("a serial number of at most 128 bits", &path))
    }
}

/// UnionPay's variant of SM2 is not simulated.
fn load_rsa(path: &Path) -> Result<Certificate, Failure> {
    let certificate = Certificate::load(path).ok().filter(|it| it.verifier.suite() == Suite::Rsa);
    certificate.ok_or_else(|| unusable("a certificate with an RSA key", path))
}
