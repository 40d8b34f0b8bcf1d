//! The encrypted keys of provider accounts, in shard 0. From format level 12 on.
//!
//! `SettingsPut` records change them as cluster settings, named `KIND/ID/SLOT`. They are stored
//! separately, by account, because thousands would exceed the size limit of settings.

use crate::codec::checkpoint::{self, Chunks, Sink};
use crate::record::Body;
use crate::settings::{Change, Kind, Setting, Settings};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

pub(crate) const ACCOUNTS_MAX: usize = 20_000;
/// The bytes of keys that count as one item when a checkpoint is written in steps: about a
/// payment's size.
const ITEM_BYTES: usize = 256;

/// The rollout stage of a version of keys. An account has at most one version in each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slot {
    /// Awaiting a second operator's approval.
    Proposed,
    /// Awaiting verification with the provider.
    Pending,
    /// Verified with the provider.
    Current,
}

impl Slot {
    /// All stages, in order.
    pub const ALL: [Self; 3] = [Self::Proposed, Self::Pending, Self::Current];

    fn name(self) -> &'static str {
        match self {
            Self::Proposed => "proposed",
            Self::Pending => "pending",
            Self::Current => "current",
        }
    }

    /// The change that fills or empties this slot of an account.
    pub fn change(self, kind: &str, id: &str, version: Option<Version<'_>>) -> Change {
        let name = format!("{kind}/{id}/{}", self.name());
        let Some(version) = version else { return Change::remove(Kind::ProviderKeys, &name) };
        let secret = [&version.id.to_le_bytes()[..], version.wrapped].concat();
        Change::set(Kind::ProviderKeys, &name, version.details, &secret)
    }
}

/// One set of an account's keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Version<'a> {
    /// The version's ID, which survives a change of slot or of key-encryption key.
    pub id: u64,
    /// The description that staff may see.
    pub details: &'a str,
    /// The encrypted keys.
    pub wrapped: &'a [u8],
}

/// The `KIND/ID` of a setting that is a slot.
pub(crate) fn account_of(setting: Setting<'_>) -> Option<&str> {
    let (account, slot) = setting.name.rsplit_once('/')?;
    let is_slot = setting.kind == Kind::ProviderKeys && Slot::ALL.map(Slot::name).contains(&slot);
    (is_slot && account.contains('/')).then_some(account)
}

/// The keys of all accounts. A clone is a cheap snapshot.
#[derive(Clone, Default)]
pub struct KeyStore(Arc<BTreeMap<Arc<str>, Settings>>);

impl KeyStore {
    /// The kind and ID of each account, in order.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.keys().filter_map(|account| account.split_once('/'))
    }

    /// The IDs of one provider's accounts, in order.
    pub fn accounts<'a>(&'a self, kind: &str) -> impl Iterator<Item = &'a str> {
        self.all().filter(move |(known, _)| *known == kind).map(|(_, id)| id)
    }

    /// The version in an account's slot.
    pub fn get(&self, kind: &str, id: &str, slot: Slot) -> Option<Version<'_>> {
        let slots = self.0.get(&*format!("{kind}/{id}"))?;
        let setting = slots.iter().find(|it| it.name.ends_with(slot.name()))?;
        let (id, wrapped) = setting.secret.split_first_chunk()?;
        Some(Version { id: u64::from_le_bytes(*id), details: setting.value, wrapped })
    }

    /// The current slots of the account `KIND/ID`, on which an edit must be based.
    pub fn slots(&self, account: &str) -> Settings {
        self.0.get(account).cloned().unwrap_or_default()
    }

    /// Whether both are the same snapshot.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Applies changes to one account's slots. Returns `false` if they concern other settings.
    pub fn apply(&mut self, changes: &[Change]) -> bool {
        let Some(account) = changes.first().and_then(|it| account_of(it.setting())) else {
            return false;
        };
        let (slots, all) = (self.slots(account).with(changes), Arc::make_mut(&mut self.0));
        match slots.is_empty() {
            true => all.remove(account),
            false => all.insert(account.into(), slots),
        };
        true
    }

    pub(crate) fn is_full(&self) -> bool {
        self.0.len() >= ACCOUNTS_MAX
    }

    pub(crate) fn freeze(&self) -> FrozenKeys {
        FrozenKeys { store: self.clone(), written: Arc::default() }
    }

    /// Reads the next account of a checkpoint.
    pub(crate) fn read_account(&mut self, b: &mut Body<'_>) -> Option<()> {
        let slots = Settings::read(b)?;
        let account = Arc::<str>::from(account_of(slots.iter().next()?)?);
        let is_in_order = self.0.last_key_value().is_none_or(|(last, _)| *last < account);
        is_in_order.then(|| drop(Arc::make_mut(&mut self.0).insert(account, slots)))
    }
}

/// The keys of a checkpoint that is being written.
pub(crate) struct FrozenKeys {
    store: KeyStore,
    /// The last account written.
    written: Arc<str>,
}

impl FrozenKeys {
    /// Writes about `items` items' worth of accounts. Returns whether all are written.
    pub(crate) fn write(&mut self, chunks: &mut Chunks, mut items: u64, out: Sink<'_>) -> bool {
        let rest = (Excluded(Arc::clone(&self.written)), Unbounded);
        for (account, slots) in self.store.0.range::<Arc<str>, _>(rest) {
            if items == 0 {
                return false;
            }
            chunks.item(checkpoint::Kind::Keys, out, |bytes| slots.encode(bytes));
            let bytes: usize = slots.iter().map(|it| it.bytes()).sum();
            items = items.saturating_sub(bytes.div_ceil(ITEM_BYTES) as u64);
            self.written = Arc::clone(account);
        }
        true
    }
}
