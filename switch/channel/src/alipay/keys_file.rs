//! Alipay's keys file: the applications through which this site takes payments, and their keys.

use super::account::{Account, AlipayKey};
use super::certificate::{self, Trust};
use super::{Alipay, Shop, bill, is_app_id, serial};
use crate::keys::{Certificate, KeyError, SigningKey, VerifyingKey};
use crate::{AccountCertificate, Digests, FileError, KeysFile, Loaded, Product};
use serde::Deserialize;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The longest `return_url` that Alipay accepts, in bytes.
const URL_MAX: usize = 256;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    #[serde(default = "subject")]
    subject: String,
    return_url: Option<String>,
    checkout_return_url: Option<String>,
    #[serde(default)]
    qr_product_code: QrProduct,
    #[serde(default)]
    agreement_product_code: AgreementProduct,
    sys_service_provider_id: Option<String>,
    #[serde(default)]
    accounts: Vec<Entry>,
}

/// The product under which the merchant's contract has QR orders.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum QrProduct {
    #[default]
    QrCodeOffline,
    FaceToFacePayment,
}

impl QrProduct {
    fn code(self) -> &'static str {
        match self {
            Self::QrCodeOffline => "QR_CODE_OFFLINE",
            Self::FaceToFacePayment => "FACE_TO_FACE_PAYMENT",
        }
    }
}

/// The product under which payers have signed their agreements.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum AgreementProduct {
    #[default]
    GeneralWithholding,
    CyclePayAuth,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    app_id: String,
    seller_id: Option<String>,
    #[serde(default)]
    service_provider: bool,
    qr_product_code: Option<QrProduct>,
    key: PathBuf,
    alipay_key: Option<PathBuf>,
    certificate: Option<PathBuf>,
    root: Option<PathBuf>,
    #[serde(default)]
    alipay_certificates: Vec<PathBuf>,
}

fn subject() -> String {
    "Order {out_trade_no}".into()
}

pub(super) fn load(product: &'static Product, file: &KeysFile<'_>) -> Result<Loaded, FileError> {
    let content: Content = file.parse()?;
    file.check_accounts("app_id", content.accounts.iter().map(|it| &*it.app_id), is_app_id)?;
    let shop = content.shop(file)?;
    let (mut accounts, mut broken, mut certificates) = (HashMap::new(), Vec::new(), Vec::new());
    let mut digests = Digests::default();
    for entry in content.accounts {
        let (listed, app_id) = (entry.alipay_certificates.len(), entry.app_id.clone());
        if entry.seller_id.as_deref().is_some_and(|id| bill::seller_id(id) != Some(id)) {
            return Err(file.invalid(format_args!(
                "app_id {app_id}: seller_id: expected 16 digits that begin with 2088"
            )));
        }
        let account = match (&entry.alipay_key, &entry.certificate, &entry.root, listed) {
            (Some(alipay_key), None, None, 0) => digests
                .record(&app_id, &entry, file, |file| entry.with_public_key(file, alipay_key)),
            (None, Some(certificate), Some(root), 1..) => {
                digests.record(&app_id, &entry, file, |file| {
                    entry.with_certificates(file, certificate, root, &mut certificates)
                })
            }
            _ => {
                return Err(file.invalid(format_args!(
                    "app_id {app_id}: expected either alipay_key, \
                     or certificate, root and alipay_certificates"
                )));
            }
        };
        match account {
            Ok(account) => drop(accounts.insert(app_id, Arc::new(account))),
            Err(error) => broken.push((app_id, error)),
        }
    }
    let adapter = Box::new(Alipay { product, shop, accounts });
    Ok(Loaded { adapter, broken, other_kind: Vec::new(), certificates, digests })
}

impl Content {
    fn shop(&self, file: &KeysFile<'_>) -> Result<Shop, FileError> {
        if self.subject.trim().is_empty() {
            return Err(file.invalid("subject: must not be empty"));
        }
        let is_url = |url: &String| {
            url.len() <= URL_MAX && (url.starts_with("https://") || url.starts_with("http://"))
        };
        if !self.return_url.iter().chain(&self.checkout_return_url).all(is_url) {
            return Err(file.invalid(format_args!(
                "return_url, checkout_return_url: expected an http or https URL of at most \
                 {URL_MAX} bytes"
            )));
        }
        if self.sys_service_provider_id.as_deref().is_some_and(|id| bill::seller_id(id) != Some(id))
        {
            return Err(
                file.invalid("sys_service_provider_id: expected 16 digits that begin with 2088")
            );
        }
        Ok(Shop {
            sys_service_provider_id: self.sys_service_provider_id.clone(),
            subject: self.subject.clone(),
            return_url: self.return_url.clone().unwrap_or_default(),
            checkout_return_url: self.checkout_return_url.clone(),
            qr_product_code: self.qr_product_code.code(),
            agreement_product_code: match self.agreement_product_code {
                AgreementProduct::GeneralWithholding => "GENERAL_WITHHOLDING",
                AgreementProduct::CyclePayAuth => "CYCLE_PAY_AUTH",
            },
            callbacks: file.callbacks.to_owned(),
            access: file.access.to_owned(),
        })
    }
}

impl Entry {
    fn with_public_key(&self, file: &KeysFile<'_>, name: &Path) -> Result<Account, FileError> {
        let key = file.read_secret(&self.key, SigningKey::from_pem)?;
        let alipay_key = file.read_public(name, VerifyingKey::from_pem)?;
        check_alipay_key(&key, &alipay_key, &file.path_of(name))?;
        Ok(Account {
            app_id: self.app_id.clone(),
            seller_id: self.seller_id.clone(),
            is_service_provider: self.service_provider,
            qr_product_code: self.qr_product_code.map(QrProduct::code),
            key: Arc::new(key),
            trust: None,
            app_cert_sn: String::new(),
            root_cert_sn: String::new(),
            alipay_keys: vec![AlipayKey { serial: None, key: alipay_key }],
        })
    }

    fn with_certificates(
        &self,
        file: &KeysFile<'_>,
        certificate: &Path,
        root: &Path,
        expiries: &mut Vec<AccountCertificate>,
    ) -> Result<Account, FileError> {
        let (_, key) = file.certified_key(&self.app_id, certificate, &self.key, expiries)?;
        Ok(Account {
            app_id: self.app_id.clone(),
            seller_id: self.seller_id.clone(),
            is_service_provider: self.service_provider,
            qr_product_code: self.qr_product_code.map(QrProduct::code),
            app_cert_sn: file.read_public(certificate, serial::of_first)?,
            root_cert_sn: file.read_public(root, |pem| serial::of_roots(pem, key.suite()))?,
            alipay_keys: self.alipay_keys(file, &key, expiries)?,
            trust: Some(Arc::new(self.trust(file, root)?)),
            key: Arc::new(key),
        })
    }

    fn trust(&self, file: &KeysFile<'_>, root: &Path) -> Result<Trust, FileError> {
        let listed =
            self.alipay_certificates.iter().map(|it| file.read_public(it, certificate::parse_all));
        Ok(Trust {
            roots: file.read_public(root, certificate::parse_all)?,
            listed: listed.collect::<Result<_, _>>()?,
        })
    }

    /// Returns the keys of Alipay's unexpired certificates. During a rotation the list has the old
    /// and the new one, so only the latest expiry is reported to operators.
    fn alipay_keys(
        &self,
        file: &KeysFile<'_>,
        own: &SigningKey,
        expiries: &mut Vec<AccountCertificate>,
    ) -> Result<Vec<AlipayKey>, FileError> {
        let (mut keys, mut listed) = (Vec::new(), Vec::new());
        for name in &self.alipay_certificates {
            let read = |pem: &[u8]| -> Result<_, KeyError> {
                Ok((Certificate::from_pem(pem)?, serial::of_first(pem)?))
            };
            let (Certificate { key, expiry_s: ends_s, .. }, serial) =
                file.read_public(name, read)?;
            let path = file.path_of(name);
            check_alipay_key(own, &key, &path)?;
            listed.push(AccountCertificate {
                account: self.app_id.clone(),
                path,
                expiry_s: ends_s,
            });
            if file.now_s <= ends_s {
                keys.push(AlipayKey { serial: Some(serial), key });
            }
        }
        let last = listed.into_iter().max_by_key(|certificate| certificate.expiry_s);
        expiries.extend(last.clone());
        match last.filter(|_| keys.is_empty()) {
            Some(expired) => Err(FileError::of_key(&expired.path, KeyError::Expired)),
            None => Ok(keys),
        }
    }
}

fn check_alipay_key(own: &SigningKey, key: &VerifyingKey, path: &Path) -> Result<(), FileError> {
    if key.suite() != own.suite() {
        return Err(FileError::of_key(path, KeyError::MixedSuites));
    }
    match key.verifies(b"", &own.sign(b"")) {
        true => Err(FileError::of_key(path, KeyError::IsOwnKey)),
        false => Ok(()),
    }
}
