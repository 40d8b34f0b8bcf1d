//! The service's configuration, a `channel.toml` of `kind = "wechatpay"`, and the keys that it
//! names.
//!
//! Parsed strictly; paths are relative to the file. No message reveals key material. Tested on the
//! files that `create` writes.

use super::call::Party;
use super::keys::{ApiKey, Signer, Verifier, hex};
use super::refusal::{APPID_MCHID_NOT_MATCH, NO_AUTH, Refused};
use super::request::PUBLIC_KEY;
use crate::config::{beside, read};
use crate::exit::Failure;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use x509_parser::parse_x509_certificate;

/// The file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServiceFile {
    /// Always `wechatpay`; the caller has already read it to choose this service.
    #[serde(rename = "kind")]
    _kind: String,
    /// The channel's name.
    pub(super) name: String,
    /// Where it listens.
    pub(super) listen: SocketAddr,
    /// Certificate chain and private key, PEM. Without both: plain HTTP, on loopback only.
    pub(super) cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    /// Where its book is kept.
    pub(super) ledger_dir: PathBuf,
    /// Takes every text as a payer's code: `loadgen run` shows no codes of 18 digits.
    #[serde(default)]
    pub(super) any_code: bool,
    /// Authorities of the servers that hear notices by HTTPS, PEM.
    pub(super) notify_ca: Option<PathBuf>,
    /// Hosts that may be sent notices. Loopback addresses always may.
    #[serde(default)]
    pub(super) notify_hosts: Vec<String>,
    /// The service's own keys.
    platform: Vec<PlatformEntry>,
    /// Merchants that may ask.
    accounts: Vec<AccountEntry>,
}

/// A key that signs answers: one with a certificate, or one with an id.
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
    appids: Vec<String>,
    certificate: PathBuf,
    api_key: PathBuf,
    #[serde(default)]
    subs: Vec<Sub>,
}

/// A merchant for whom a partner may ask.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct Sub {
    pub(super) mchid: String,
    pub(super) appid: Option<String>,
}

/// A key of the service, by which answers can be verified.
pub(super) struct PlatformKey {
    /// Its id in `Wechatpay-Serial`: the certificate's serial number, or `PUB_KEY_ID_...`.
    pub(super) serial: String,
    pub(super) signer: Signer,
    /// `None`: merchants got the public key by hand.
    pub(super) certificate: Option<Certificate>,
}

/// A platform certificate, as merchants fetch it.
pub(super) struct Certificate {
    pub(super) pem: String,
    pub(super) effective_ms: u64,
    pub(super) expires_ms: u64,
}

/// A merchant, or a partner who asks for others.
pub(super) struct Account {
    pub(super) mchid: String,
    pub(super) appids: Vec<String>,
    /// Serial number of its certificate, upper-case hex.
    pub(super) serial: String,
    pub(super) verifier: Verifier,
    pub(super) api_key: ApiKey,
    pub(super) subs: Vec<Sub>,
}

/// All keys.
pub(super) struct Keys {
    pub(super) platform: Vec<PlatformKey>,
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

    /// The key that signs: the public key's, or that of the newest certificate.
    pub(super) fn signs(&self, public_key: bool, newest: u32) -> &PlatformKey {
        let certified = |key: &&PlatformKey| key.certificate.is_some();
        let public = self.platform.iter().find(|key| public_key && !certified(key));
        let certificate = self.platform.iter().filter(certified).take(newest as usize).last();
        // There is one at least.
        public.or(certificate).unwrap_or(&self.platform[0])
    }
}

impl Account {
    /// Whether the account may ask for these.
    pub(super) fn may_ask_for(&self, party: &Party) -> Result<(), Refused> {
        let mut appid_fits = party.appid.is_empty() || self.appids.contains(&party.appid);
        if let Some(sub_mchid) = &party.sub_mchid {
            let sub = self.subs.iter().find(|sub| sub.mchid == *sub_mchid).ok_or(NO_AUTH)?;
            appid_fits &= party.sub_appid.is_none() || party.sub_appid == sub.appid;
        }
        if appid_fits { Ok(()) } else { Err(APPID_MCHID_NOT_MATCH.into()) }
    }
}

impl ServiceFile {
    /// Reads the file and makes its paths absolute.
    pub(super) fn load(path: &Path) -> Result<Self, Failure> {
        let mut file: Self = read(path)?;
        let optional = [&mut file.cert, &mut file.key, &mut file.notify_ca];
        optional.into_iter().flatten().for_each(|target| *target = beside(path, target));
        file.ledger_dir = beside(path, &file.ledger_dir);
        for entry in &mut file.platform {
            entry.key = beside(path, &entry.key);
            entry.certificate = entry.certificate.take().map(|target| beside(path, &target));
        }
        for entry in &mut file.accounts {
            entry.certificate = beside(path, &entry.certificate);
            entry.api_key = beside(path, &entry.api_key);
        }
        if file.cert.is_some() != file.key.is_some() {
            return Err(Failure::usage("cert and key belong together"));
        }
        if file.cert.is_none() && !file.listen.ip().is_loopback() {
            return Err(Failure::usage("without cert and key it listens on loopback only"));
        }
        Ok(file)
    }

    /// Reads all keys.
    pub(super) fn keys(&self) -> Result<Keys, Failure> {
        let platform: Vec<_> =
            self.platform.iter().map(PlatformEntry::load).collect::<Result<_, _>>()?;
        let accounts: Vec<_> =
            self.accounts.iter().map(|it| it.load().map(Rc::new)).collect::<Result<_, _>>()?;
        if platform.is_empty() || accounts.is_empty() {
            return Err(Failure::usage("at least one of [[platform]] and one of [[accounts]]"));
        }
        Ok(Keys { platform, accounts })
    }
}

impl PlatformEntry {
    fn load(&self) -> Result<PlatformKey, Failure> {
        let der = PrivateKeyDer::from_pem_file(&self.key);
        let signer = der.ok().and_then(|der| Signer::new(der.secret_der()));
        let signer = signer.ok_or_else(|| unusable("an RSA key of 2048 bits", &self.key))?;
        match (&self.certificate, &self.id) {
            (None, Some(id)) if id.starts_with(PUBLIC_KEY) => {
                Ok(PlatformKey { serial: id.clone(), signer, certificate: None })
            }
            (Some(path), None) => {
                let shown = Shown::load(path)?;
                if !signer.fits(&shown.verifier) {
                    return Err(unusable("the certificate of its key", path));
                }
                let certificate = Some(shown.certificate);
                Ok(PlatformKey { serial: shown.serial, signer, certificate })
            }
            _ => {
                let text = "[[platform]]: either a certificate, or an id that begins PUB_KEY_ID_";
                Err(Failure::usage(text))
            }
        }
    }
}

impl AccountEntry {
    fn load(&self) -> Result<Account, Failure> {
        let shown = Shown::load(&self.certificate)?;
        let text = std::fs::read(&self.api_key).unwrap_or_default();
        let api_key = ApiKey::new(text.trim_ascii())
            .ok_or_else(|| unusable("an APIv3 key of 32 characters", &self.api_key))?;
        Ok(Account {
            mchid: self.mchid.clone(),
            appids: self.appids.clone(),
            serial: shown.serial,
            verifier: shown.verifier,
            api_key,
            subs: self.subs.clone(),
        })
    }
}

/// The parsed contents of a certificate.
struct Shown {
    serial: String,
    verifier: Verifier,
    certificate: Certificate,
}

impl Shown {
    fn load(path: &Path) -> Result<Self, Failure> {
        Self::read(path).ok_or_else(|| unusable("a certificate with an RSA key", path))
    }

    fn read(path: &Path) -> Option<Self> {
        let pem = std::fs::read_to_string(path).ok()?;
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
        let (_, parsed) = parse_x509_certificate(&der).ok()?;
        let ms = |seconds: i64| u64::try_from(seconds).ok()?.checked_mul(1_000);
        let validity = parsed.validity();
        let certificate = Certificate {
            pem,
            effective_ms: ms(validity.not_before.timestamp())?,
            expires_ms: ms(validity.not_after.timestamp())?,
        };
        let serial = hex(&parsed.serial.to_bytes_be()).to_uppercase();
        let verifier = Verifier::new(parsed.public_key().raw)?;
        Some(Self { serial, verifier, certificate })
    }
}

fn unusable(wanted: &str, path: &Path) -> Failure {
    Failure::usage(format_args!("{} does not hold {wanted}", path.display()))
}
