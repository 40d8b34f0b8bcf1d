//! WeChat Pay's part of a `channel.toml`, and the keys that it names.
//!
//! Unknown keys are errors, and paths are relative to the file. No message reveals key material.

use super::account::{Account, Appid, SubMerchant};
use super::call::request::PUBLIC_KEY;
use super::keys::ApiKey;
use crate::web::config::unusable;
use crate::web::keys::{Certificate, Signer, Suite, random_hex};
use loadgen_common::Failure;
use loadgen_common::config::resolve_path;
use serde::Deserialize;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProviderFile {
    /// Accepts any text as a barcode, because `loadgen run` sends no 18-digit barcodes.
    #[serde(default)]
    pub(super) any_code: bool,
    /// The official accounts whose pages may identify payers.
    pub(super) oauth: Option<super::payer::oauth::OauthEntry>,
    /// The registered receivers of shares, as `TYPE:ACCOUNT`.
    #[serde(default)]
    pub(super) receivers: Vec<String>,
    /// The legal names of the receivers that can be added.
    #[serde(default)]
    pub(super) receiver_names: HashMap<String, String>,
    /// The provider's own keys.
    platform: Vec<PlatformEntry>,
    /// The merchants that may send requests.
    accounts: Vec<AccountEntry>,
}

/// A key that signs responses. It has either a certificate or a public key ID.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PlatformEntry {
    certificate: Option<PathBuf>,
    id: Option<String>,
    key: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccountEntry {
    mchid: String,
    appids: Vec<Appid>,
    certificate: PathBuf,
    api_key: PathBuf,
    api_v2_key: Option<PathBuf>,
    #[serde(default)]
    subs: Vec<SubMerchant>,
    #[serde(default)]
    public_key_only: bool,
    settlement_currency: Option<String>,
}

/// A key with which the provider signs responses and callbacks.
pub(super) struct PlatformKey {
    /// Its id in `Wechatpay-Serial`: the certificate's serial number, or `PUB_KEY_ID_...`.
    pub(super) serial: String,
    pub(super) signer: Signer,
    /// The certificate, or `None` in public-key mode, where merchants install the key manually.
    pub(super) certificate: Option<Certificate>,
}

pub(super) struct Keys {
    pub(super) platform: Vec<PlatformKey>,
    /// The key for `--notice-other-suite`.
    pub(super) other_suite: PlatformKey,
    pub(super) accounts: Vec<Rc<Account>>,
}

impl Keys {
    pub(super) fn account(&self, mchid: &str) -> Option<&Rc<Account>> {
        self.accounts.iter().find(|account| account.mchid == mchid)
    }

    /// The first `newest` certificates, with their serial numbers.
    pub(super) fn certificates(&self, newest: u32) -> impl Iterator<Item = (&str, &Certificate)> {
        let shown = self.platform.iter().filter_map(|key| {
            key.certificate.as_ref().map(|certificate| (key.serial.as_str(), certificate))
        });
        shown.take(newest as usize)
    }

    /// Returns the key of public-key mode if it is wanted, or else the newest certificate's key.
    pub(super) fn signing_key(&self, public_key: bool, newest: u32) -> &PlatformKey {
        let certified = |key: &&PlatformKey| key.certificate.is_some();
        let public = self.platform.iter().find(|key| public_key && !certified(key));
        let certificate = self.platform.iter().filter(certified).take(newest as usize).last();
        // Loading has checked that there is at least one key.
        public.or(certificate).unwrap_or(&self.platform[0])
    }
}

impl ProviderFile {
    /// Reads all keys. The file itself is at `path`.
    pub(super) fn keys(&self, path: &Path) -> Result<Keys, Failure> {
        let platform: Vec<PlatformKey> =
            self.platform.iter().map(|it| it.load(path)).collect::<Result<_, _>>()?;
        let accounts: Vec<Rc<Account>> =
            self.accounts.iter().map(|it| it.load(path).map(Rc::new)).collect::<Result<_, _>>()?;
        if platform.is_empty() || accounts.is_empty() {
            return Err(Failure::usage(
                "at least one [[platform]] and one [[accounts]] entry are required",
            ));
        }
        let first = &platform[0].signer;
        first.suite().check(platform.iter().map(|key| key.signer.suite()))?;
        first.suite().check(accounts.iter().map(|it| it.certificate.verifier.suite()))?;
        let (serial, signer) = (random_hex::<20>().to_uppercase(), first.of_other_suite()?);
        let other_suite = PlatformKey { serial, signer, certificate: None };
        Ok(Keys { platform, other_suite, accounts })
    }
}

impl PlatformEntry {
    fn load(&self, file: &Path) -> Result<PlatformKey, Failure> {
        let signer = Signer::load(&resolve_path(file, &self.key))?;
        match (&self.certificate, &self.id) {
            (None, Some(id)) if id.starts_with(PUBLIC_KEY) => {
                Ok(PlatformKey { serial: id.clone(), signer, certificate: None })
            }
            (Some(path), None) => {
                let path = &resolve_path(file, path);
                let cert = Certificate::load(path)?;
                if !signer.matches(&cert.verifier) {
                    return Err(unusable("the certificate of its key", path));
                }
                Ok(PlatformKey { serial: cert.serial.clone(), signer, certificate: Some(cert) })
            }
            _ => {
                let text =
                    "[[platform]]: set either a certificate, or an id that starts with PUB_KEY_ID_";
                Err(Failure::usage(text))
            }
        }
    }
}

impl AccountEntry {
    fn load(&self, file: &Path) -> Result<Account, Failure> {
        let certificate = Certificate::load(&resolve_path(file, &self.certificate))?;
        let suite = certificate.verifier.suite();
        if suite == Suite::Sm2 && (self.api_v2_key.is_some() || self.settlement_currency.is_some())
        {
            return Err(Failure::usage(
                "api_v2_key and settlement_currency need an RSA certificate",
            ));
        }
        let path = resolve_path(file, &self.api_key);
        let text = std::fs::read(&path).unwrap_or_default();
        let api_key = ApiKey::new(text.trim_ascii(), suite)
            .ok_or_else(|| unusable("an APIv3 key of 32 characters", &path))?;
        let api_v2_key = self.api_v2_key.as_ref().map(|name| {
            let path = resolve_path(file, name);
            let key = std::fs::read_to_string(&path).unwrap_or_default().trim().to_owned();
            if key.len() == 32 { Ok(key) } else { Err(unusable("a key of 32 characters", &path)) }
        });
        if let Some(currency) = &self.settlement_currency {
            if super::global::rate(currency).is_none() {
                return Err(Failure::usage(format_args!("{currency} is not simulated")));
            }
            if api_v2_key.is_some() {
                return Err(Failure::usage("an account with settlement_currency has no API v2"));
            }
        }
        Ok(Account {
            mchid: self.mchid.clone(),
            appids: self.appids.clone(),
            certificate,
            api_key,
            api_v2_key: api_v2_key.transpose()?,
            subs: self.subs.clone(),
            public_key_only: self.public_key_only,
            settlement_currency: self.settlement_currency.clone(),
        })
    }
}
