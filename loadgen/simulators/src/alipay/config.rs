//! The simulated Alipay's part of a `channel.toml`, and the keys that it refers to.
//!
//! Unknown settings are rejected, and paths are relative to the file.

use super::agreement::Agreement;
use super::seller::Seller;
use super::serial;
use crate::web::config::unusable;
use crate::web::keys::{Certificate, Signer, Verifier};
use loadgen_common::Failure;
use loadgen_common::config::resolve_path;
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The settings as they appear in the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProviderFile {
    /// The key that signs responses to accounts in public-key mode.
    platform_key: PathBuf,
    /// The root certificates, as merchants download them.
    root: PathBuf,
    /// The keys and certificates that sign responses to accounts in certificate mode.
    platform: Vec<PlatformEntry>,
    accounts: Vec<AccountEntry>,
    #[serde(default)]
    sellers: Vec<Seller>,
    #[serde(default)]
    agreements: Vec<Agreement>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PlatformEntry {
    certificate: PathBuf,
    key: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccountEntry {
    app_id: String,
    public_key: Option<PathBuf>,
    certificate: Option<PathBuf>,
    #[serde(default)]
    qr_product_code: QrProduct,
}

/// The product under which a merchant's contract allows QR orders.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum QrProduct {
    #[default]
    QrCodeOffline,
    FaceToFacePayment,
}

/// A merchant's application.
pub(super) struct Account {
    /// `APP_ID/SELLER_ID` while a service provider acts for a seller, whose trades are separate.
    pub(super) app_id: String,
    pub(super) verifier: Verifier,
    /// The details of certificate mode, or `None` in public-key mode.
    pub(super) certified: Option<CertMode>,
    pub(super) qr_product: QrProduct,
}

/// The certificate serials that an account's requests must carry, and when its own expires.
pub(super) struct CertMode {
    pub(super) app_cert_sn: String,
    pub(super) root_cert_sn: String,
    pub(super) expires_ms: u64,
}

/// One of Alipay's own signing keys.
pub(super) struct PlatformKey {
    pub(super) signer: Signer,
    /// `alipay_cert_sn`; `None` in public-key mode.
    pub(super) serial: Option<String>,
    /// The certificate with its issuers; empty in public-key mode.
    pem: String,
}

/// Alipay's signing keys, and the accounts, sellers and agreements that it knows.
pub(super) struct Keys {
    public: PlatformKey,
    /// The keys for certificate mode, oldest first. There is at least one.
    certified: Vec<PlatformKey>,
    /// The key for `--notice-other-suite`.
    pub(super) other_suite: PlatformKey,
    pub(super) accounts: Vec<Rc<Account>>,
    pub(super) sellers: Vec<(Seller, Rc<Account>)>,
    pub(super) agreements: Vec<Agreement>,
}

impl Keys {
    pub(super) fn account(&self, app_id: &str) -> Option<&Rc<Account>> {
        self.with_sellers().find(|account| account.app_id == app_id)
    }

    pub(super) fn with_sellers(&self) -> impl Iterator<Item = &Rc<Account>> {
        self.accounts.iter().chain(self.sellers.iter().map(|(_, account)| account))
    }

    /// The certificate with this serial, if it is among the first `newest`.
    pub(super) fn certificate(&self, serial: &str, newest: u32) -> Option<&str> {
        let mut issued = self.certified.iter().take(newest as usize);
        issued.find(|key| key.serial.as_deref() == Some(serial)).map(|key| &*key.pem)
    }

    /// Returns the key that signs for an account, once `newest` certificates have been issued.
    pub(super) fn key_for(&self, account: &Account, newest: u32) -> &PlatformKey {
        let certified = self.certified.iter().take(newest as usize).next_back();
        certified.filter(|_| account.certified.is_some()).unwrap_or(&self.public)
    }
}

impl ProviderFile {
    /// Reads all keys. `config` is the file's own path.
    pub(super) fn keys(&self, config: &Path) -> Result<Keys, Failure> {
        if self.platform.is_empty() || self.accounts.is_empty() {
            return Err(Failure::usage(
                "at least one [[platform]] and one [[accounts]] entry are required",
            ));
        }
        let signer = Signer::load(&resolve_path(config, &self.platform_key))?;
        let (suite, root) = (signer.suite(), resolve_path(config, &self.root));
        let pem = std::fs::read_to_string(&root).unwrap_or_default();
        let roots = serial::of_roots(&pem, suite)
            .ok_or_else(|| unusable("a root certificate with platform_key's algorithm", &root))?;
        let accounts = self.accounts.iter().map(|it| it.load(config, &roots).map(Rc::new));
        let sellers = self.sellers.iter().map(|seller| {
            let provider = self.accounts.iter().find(|it| it.app_id == seller.provider);
            let provider =
                provider.ok_or_else(|| Failure::usage("[[sellers]]: unknown provider"))?;
            let app_id = format!("{}/{}", seller.provider, seller.seller_id);
            Ok((seller.clone(), Rc::new(Account { app_id, ..provider.load(config, &roots)? })))
        });
        let keys = Keys {
            sellers: sellers.collect::<Result<_, Failure>>()?,
            agreements: self.agreements.clone(),
            other_suite: PlatformKey {
                signer: signer.of_other_suite()?,
                serial: None,
                pem: String::new(),
            },
            public: PlatformKey { signer, serial: None, pem: String::new() },
            certified: self.platform.iter().map(|it| it.load(config)).collect::<Result<_, _>>()?,
            accounts: accounts.collect::<Result<_, _>>()?,
        };
        suite.check(keys.certified.iter().map(|key| key.signer.suite()))?;
        suite.check(keys.accounts.iter().map(|account| account.verifier.suite()))?;
        Ok(keys)
    }
}

impl PlatformEntry {
    fn load(&self, config: &Path) -> Result<PlatformKey, Failure> {
        let path = resolve_path(config, &self.certificate);
        let (certificate, serial) = load_with_serial(&path)?;
        let signer = Signer::load(&resolve_path(config, &self.key))?;
        if !signer.matches(&certificate.verifier) {
            return Err(unusable("the certificate of its key", &path));
        }
        Ok(PlatformKey { signer, serial: Some(serial), pem: certificate.pem })
    }
}

impl AccountEntry {
    fn load(&self, config: &Path, roots: &str) -> Result<Account, Failure> {
        let (verifier, certified) = match (&self.public_key, &self.certificate) {
            (Some(path), None) => (public_key(&resolve_path(config, path))?, None),
            (None, Some(path)) => {
                let (certificate, app_cert_sn) = load_with_serial(&resolve_path(config, path))?;
                let (root_cert_sn, expires_ms) = (roots.to_owned(), certificate.expires_ms);
                (certificate.verifier, Some(CertMode { app_cert_sn, root_cert_sn, expires_ms }))
            }
            _ => return Err(Failure::usage("[[accounts]]: set either public_key or certificate")),
        };
        let (app_id, qr_product) = (self.app_id.clone(), self.qr_product_code);
        Ok(Account { app_id, verifier, certified, qr_product })
    }
}

fn public_key(path: &Path) -> Result<Verifier, Failure> {
    let der = SubjectPublicKeyInfoDer::from_pem_file(path).ok();
    der.and_then(|der| Verifier::new(&der)).ok_or_else(|| unusable("a public RSA or SM2 key", path))
}

fn load_with_serial(path: &Path) -> Result<(Certificate, String), Failure> {
    let certificate = Certificate::load(path)?;
    let serial = serial::of_first(&certificate.pem);
    Ok((certificate, serial.ok_or_else(|| unusable("a certificate with a plain issuer", path))?))
}
