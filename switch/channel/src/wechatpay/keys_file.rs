//! WeChat Pay's keys file: the accounts that receive this site's payments, and their keys.

use super::apps::{AppIds, Apps};
use super::global::NotFoundCodes;
use super::oauth::{API, ServiceAccount};
use super::{Account, BARCODE_V2, PlatformKey, Shop, WechatPay, v2};
use crate::keys::{ClientCertificate, KeyError, Suite};
use crate::{AccountCertificate, Digests, FileError, KeysFile, Loaded, Product};
use protocol::message::DomainToken;
use serde::Deserialize;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    #[serde(default)]
    appid: String,
    store: String,
    #[serde(default = "default_subject")]
    subject: String,
    server_ip: Option<IpAddr>,
    oauth_api: Option<String>,
    order_not_found: Option<String>,
    refund_not_found: Option<String>,
    #[serde(default)]
    accounts: Vec<Entry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    mchid: String,
    #[serde(default)]
    global: bool,
    certificate: PathBuf,
    key: PathBuf,
    api_key: PathBuf,
    api_v2_key: Option<PathBuf>,
    app_secret: Option<PathBuf>,
    app_secret_appid: Option<String>,
    verification_file: Option<PathBuf>,
    /// WeChat Pay's public keys.
    #[serde(default)]
    platform: Vec<PublicKey>,
    appid: Option<String>,
    #[serde(default)]
    appids: AppIds,
    /// A partner's merchants that have applications of their own.
    #[serde(default)]
    merchants: Vec<SubMerchant>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PublicKey {
    id: String,
    key: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SubMerchant {
    sub_mchid: String,
    appids: AppIds,
}

fn default_subject() -> String {
    "Order {out_trade_no}".into()
}

fn is_mchid(text: &str) -> bool {
    (1..=32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_origin(url: &str) -> bool {
    let Some(server) = url.strip_prefix("https://") else { return false };
    let (host, port) = server.split_once(':').unwrap_or((server, "443"));
    let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    is_name && !host.is_empty() && port.parse::<NonZeroU16>().is_ok()
}

pub(super) fn load(product: &'static Product, file: &KeysFile<'_>) -> Result<Loaded, FileError> {
    let Content {
        appid,
        store,
        subject,
        server_ip,
        oauth_api,
        order_not_found: order,
        refund_not_found: refund,
        accounts: entries,
    } = file.parse()?;
    let not_found = NotFoundCodes { order, refund };
    not_found.check().map_err(|why| file.invalid(why))?;
    let oauth_api = oauth_api.as_deref().unwrap_or(API);
    if !is_origin(oauth_api) {
        return Err(file.invalid("oauth_api: expected https://HOST[:PORT]"));
    }
    file.check_accounts("mchid", entries.iter().map(|entry| &*entry.mchid), is_mchid)?;
    let (entries, others): (Vec<_>, _) =
        entries.into_iter().partition(|entry| entry.global == product.is_global());
    let other_kind = others.into_iter().map(|entry| entry.mchid).collect();
    let (mut accounts, mut broken, mut certificates) = (Vec::new(), Vec::new(), Vec::new());
    let mut digests = Digests::default();
    for entry in entries {
        let apps = entry.apps(file, &appid)?;
        let v2_ip = || server_ip.ok_or_else(|| missing("server_ip", product, file));
        let v2_ip = product.needs_v2_key().then(v2_ip).transpose()?;
        let account = digests.record(&entry.mchid, (&entry, v2_ip, oauth_api), file, |file| {
            let account = entry.account(file, &mut certificates)?;
            let account = entry.with_service_account(
                Account { apps, is_global: entry.global, ..account },
                file,
                oauth_api,
            )?;
            match v2_ip {
                Some(server_ip) => entry.with_v2(product, account, file, server_ip),
                None => Ok(account),
            }
        });
        match account {
            Ok(account) => accounts.push(account),
            Err(error) => broken.push((entry.mchid, error)),
        }
    }
    let (callbacks, access) = (file.callbacks.to_owned(), file.access.to_owned());
    let shop = Shop { appid, store, subject, callbacks, access };
    let adapter = Box::new(WechatPay { not_found, ..WechatPay::new(product, shop, accounts) });
    Ok(Loaded { adapter, broken, other_kind, certificates, digests })
}

fn missing(key: &str, product: &Product, file: &KeysFile<'_>) -> FileError {
    file.invalid(format!("missing key {key}, which product {} needs", product.name))
}

impl Entry {
    fn apps(&self, file: &KeysFile<'_>, shared: &str) -> Result<Apps, FileError> {
        let ids = self.merchants.iter().map(|merchant| &*merchant.sub_mchid);
        file.check_accounts("sub_mchid", ids, is_mchid)?;
        let merchants = self.merchants.iter().map(|it| (it.sub_mchid.clone(), it.appids.clone()));
        let (default, own) = (self.appid.clone(), self.appids.clone());
        let paired = self.app_secret.as_ref().and(self.app_secret_appid.clone());
        let apps = Apps { default, own, paired, merchants: merchants.collect() };
        let invalid = |why| file.invalid(format!("mchid {}: {why}", self.mchid));
        apps.check(shared).map_err(invalid)?;
        if self.global {
            apps.check_refundable(shared).map_err(invalid)?;
        }
        Ok(apps)
    }

    fn with_service_account(
        &self,
        mut account: Account,
        file: &KeysFile<'_>,
        api: &str,
    ) -> Result<Account, FileError> {
        if let Some(name) = &self.app_secret {
            account.service_account = Some(file.read_secret(name, |text| {
                let (appid, text) = (account.apps.secret_appid(), text.trim_ascii());
                let appid = appid.ok_or(KeyError::NoServiceAccount)?;
                match text.len() == 32 && text.iter().all(u8::is_ascii_alphanumeric) {
                    true => Ok(Arc::new(ServiceAccount::new(appid, text, api))),
                    false => Err(KeyError::NotAppSecret),
                }
            })?);
        }
        if let Some(name) = &self.verification_file {
            account.domain_token = Some(file.read_public(name, |text| {
                DomainToken::parse(text.trim_ascii()).ok_or(KeyError::NotDomainToken)
            })?);
        }
        Ok(account)
    }

    fn with_v2(
        &self,
        product: &'static Product,
        account: Account,
        file: &KeysFile<'_>,
        server_ip: IpAddr,
    ) -> Result<Account, FileError> {
        let name = self.api_v2_key.as_ref().ok_or_else(|| missing("api_v2_key", product, file))?;
        let key = file.read_secret(name, v2::Key::new)?;
        let read =
            || file.read_public(&self.certificate, |pem| ClientCertificate::new(pem, &account.key));
        let certificate = (*product == BARCODE_V2).then(read).transpose()?;
        let credentials = v2::Credentials { product, key, certificate, server_ip };
        Ok(Account { v2: Some(Arc::new(credentials)), ..account })
    }

    fn account(
        &self,
        file: &KeysFile<'_>,
        expiries: &mut Vec<AccountCertificate>,
    ) -> Result<Account, FileError> {
        let (certificate, key) =
            file.certified_key(&self.mchid, &self.certificate, &self.key, expiries)?;
        if self.global && key.suite() == Suite::Sm2 {
            return Err(FileError::of_key(&file.path_of(&self.key), KeyError::Sm2Abroad));
        }
        let read = |known: &PublicKey| {
            file.read_public(&known.key, |pem| PlatformKey::public(known.id.clone(), pem))
        };
        let platform = self.platform.iter().map(read).collect::<Result<_, _>>()?;
        file.read_secret(&self.api_key, |text| {
            Account::new(self.mchid.clone(), certificate.serial, key, text.trim_ascii(), platform)
        })
    }
}
