//! Collects a channel's keys from its files and from the log. If both have an account, the file
//! wins. Parsing takes about a millisecond per account, so it stays off the threads of payments.

use super::accounts::{self, Disk};
use crate::channel::stored::{self, SharedSettings};
use crate::channel::wechatpay::CODE_V2;
use crate::channel::{AccountCertificate, Adapter, FileError, KeysFile, Loaded, Product};
use crate::config::ChannelSection;
use crate::engine::keys::{KeyStore, Slot};
use crate::engine::signer;
use crate::secret::Kek;
use protocol::id::ShortText;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// The fault of stored keys that do not cover a channel's product. Most merchants never use it.
pub(super) const NO_V2_KEY: &str =
    "the stored keys have no api_v2_key, which product code-v2 needs";

/// One version of an account's keys.
#[derive(Clone)]
pub(super) struct Keys {
    /// `None`: they are from files.
    pub(super) version: Option<u64>,
    /// They may verify the provider's messages: they are from files, or a probe has proved them.
    pub(super) is_trusted: bool,
    pub(super) digest: Option<[u8; 32]>,
    /// An adapter with only this account, or why the keys are unusable.
    pub(super) adapter: Result<Arc<dyn Adapter>, String>,
    pub(super) certificates: Vec<AccountCertificate>,
}

impl Keys {
    pub(super) fn new(adapter: Result<Arc<dyn Adapter>, String>) -> Self {
        Self { version: None, is_trusted: true, digest: None, adapter, certificates: Vec::new() }
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        (self.version, self.digest) == (other.version, other.digest)
            && self.adapter.as_ref().err() == other.adapter.as_ref().err()
    }
}

/// Why a link is given its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::link) enum Cause {
    /// The stored keys will follow.
    Start,
    Reload,
    Store,
}

/// All keys that a channel should have.
#[derive(Clone)]
pub struct Configured {
    pub(super) cause: Cause,
    /// An adapter without accounts.
    pub(super) shared: Arc<dyn Adapter>,
    /// Each account's versions, the newest last.
    pub(super) accounts: BTreeMap<ShortText, Vec<Keys>>,
    /// The accounts whose stored keys are ignored.
    pub(super) in_both: BTreeSet<ShortText>,
}

impl From<Loaded> for Configured {
    fn from(Loaded { adapter, broken, certificates, digests }: Loaded) -> Self {
        let usable = adapter.accounts().into_iter().map(|id| {
            let alone = adapter.with_accounts(&[(&id, &*adapter)]);
            let digest = digests.0.get(&id).copied();
            (signer(&id), vec![Keys { digest, ..Keys::new(Ok(alone.into())) }])
        });
        let broken = broken.into_iter();
        let broken = broken.map(|(id, why)| (signer(&id), vec![Keys::new(Err(why.message))]));
        let mut accounts = BTreeMap::from_iter(usable.chain(broken));
        for certificate in certificates {
            if let Some(versions) = accounts.get_mut(&signer(&certificate.account)) {
                versions[0].certificates.push(certificate);
            }
        }
        let shared = adapter.with_accounts(&[]).into();
        Self { cause: Cause::Reload, shared, accounts, in_both: BTreeSet::new() }
    }
}

/// A channel's parsed keys.
pub(in crate::link) struct Sources {
    channel: ChannelSection,
    product: &'static Product,
    kek: Arc<Kek>,
    files: Configured,
    settings: SharedSettings,
    stored: BTreeMap<(ShortText, u64), Keys>,
}

impl Sources {
    /// Reads the key files.
    pub(in crate::link) fn read(
        channel: &ChannelSection,
        product: &'static Product,
        kek: &Arc<Kek>,
    ) -> Result<Self, FileError> {
        let files = accounts::load(channel, product)?.into();
        let settings = SharedSettings::read(&accounts::keys_file(channel, &Disk))?;
        let (channel, kek) = (channel.clone(), Arc::clone(kek));
        Ok(Self { channel, product, kek, files, settings, stored: BTreeMap::new() })
    }

    /// Reads them again. Unusable stored keys get another try, as `keys.kek` may have changed.
    pub(in crate::link) fn reload(&mut self) -> Result<(), FileError> {
        let Self { files, settings, .. } = Self::read(&self.channel, self.product, &self.kek)?;
        let is_same = settings == self.settings;
        self.stored.retain(|_, keys| is_same && keys.adapter.is_ok());
        (self.files, self.settings) = (files, settings);
        Ok(())
    }

    pub(in crate::link) fn signers(&self, store: &KeyStore) -> BTreeSet<ShortText> {
        let stored = store.accounts(self.product.kind).map(signer);
        self.files.accounts.keys().copied().chain(stored).collect()
    }

    /// Adds the stored keys to those of the files. Only new versions are parsed.
    pub(in crate::link) fn merge(&mut self, store: &KeyStore, cause: Cause) -> Configured {
        let mut all = Configured { cause, ..self.files.clone() };
        let (kind, mut parsed) = (self.product.kind, std::mem::take(&mut self.stored));
        for account in store.accounts(kind) {
            let id = signer(account);
            for (slot, is_trusted) in [(Slot::Current, true), (Slot::Pending, false)] {
                let Some(stored) = store.get(kind, account, slot) else { continue };
                if self.files.accounts.contains_key(&id) {
                    all.in_both.insert(id);
                    continue;
                }
                let keys = parsed.remove(&(id, stored.id)).unwrap_or_else(|| {
                    self.parse(account, stored.wrapped).unwrap_or_else(|why| Keys::new(Err(why)))
                });
                let keys = Keys { version: Some(stored.id), is_trusted, ..keys };
                all.accounts.entry(id).or_default().push(keys.clone());
                self.stored.insert((id, stored.id), keys);
            }
        }
        all
    }

    fn parse(&self, account: &str, wrapped: &[u8]) -> Result<Keys, String> {
        let service = self.product.service().ok_or("this product has no stored keys")?;
        let bundle = self.kek.unwrap_keys(service.kind, account, wrapped);
        let bundle = bundle.map_err(|_| "keys.kek cannot decrypt the stored keys")?;
        if *self.product == CODE_V2 && bundle.get("api_v2_key").is_none() {
            return Err(NO_V2_KEY.into());
        }
        let files = bundle.files(service.kind, account, &self.settings);
        let path = Path::new(stored::PATH);
        let file = KeysFile { path, ..accounts::keys_file(&self.channel, &files) };
        let loaded = (service.load)(self.product, &file).map_err(|error| error.message)?;
        let keys = Configured::from(loaded).accounts.into_values().flatten().next();
        keys.ok_or_else(|| "the stored keys name no account".into())
    }
}
