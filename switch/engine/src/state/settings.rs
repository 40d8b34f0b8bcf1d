//! Settings: named values of a merchant, or of the cluster. From format level 8 on. "Level" below
//! means the format level, and the *change history* is the audit trail of staff actions.
//!
//! Only a `SettingsPut` record changes settings, so replacing a merchant's entry keeps them.

pub mod codes;
mod edit;
mod h5;
pub(crate) mod sharing;
mod store_profiles;
pub mod stores;

pub use edit::{Edit, RewrappedKeys};

use crate::record::{Body, put_text, put_u16};
use protocol::id::MchId;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The most bytes of one owner's settings. They must fit into a checkpoint's chunk.
const BYTES_MAX: usize = 128 << 10;
/// Extra space for accepted reconciliation days, so that they never crowd out staff entries.
pub const ACCEPTANCE_BYTES_MAX: usize = 96 << 10;

/// The cluster's policy that rejects unlisted staff names. From level 9, because earlier
/// versions would admit them.
pub const LISTED_STAFF: &str = "listed_staff";

/// The owner of a set of settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Owner {
    /// One merchant.
    Merchant(MchId),
    /// A shard, which also owns its default accounts.
    Shard(u16),
}

impl Owner {
    /// Shard 0 holds the settings that apply to the whole cluster.
    pub const CLUSTER: Self = Self::Shard(0);

    /// The shard that stores the settings.
    pub fn shard(self, shards: u16) -> u16 {
        match self {
            Self::Merchant(mch_id) => mch_id.shard(shards),
            Self::Shard(shard) => shard,
        }
    }

    /// The merchant's ID, if the owner is a merchant.
    pub fn mch_id(self) -> Option<MchId> {
        match self {
            Self::Merchant(mch_id) => Some(mch_id),
            Self::Shard(_) => None,
        }
    }
}

/// What a setting is for. A new kind needs a new format level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Kind {
    /// A merchant's display name.
    Name = 1,
    /// The hash of an API token.
    Token = 2,
    /// A merchant's webhook.
    Webhook = 3,
    /// A seller's authorisation at Alipay.
    AlipayToken = 4,
    /// A collection code.
    Code = 5,
    /// A member of staff.
    Staff = 6,
    /// A rule for operators, or a merchant's option.
    Policy = 7,
    /// The latest request to change profit-sharing receivers, for the change history. From level 9.
    ReceiverRequest = 8,
    /// A store with a shopkeeper's page. From level 9.
    Store = 9,
    /// A day whose reconciliation differences staff have accepted. From level 9.
    Acceptance = 13,
    /// A receiving account that waits for a second operator. From level 9.
    AccountProposal = 14,
    /// A version of a provider account's [keys](crate::keys). From level 12.
    ProviderKeys = 15,
    /// A site's latest upload of a bill, for the change history. From level 13.
    BillUpload = 16,
    /// The category code and store behind a global WeChat Pay account. From level 14.
    StoreProfile = 17,
}

impl Kind {
    /// The kinds whose secret the key-encryption key wraps.
    pub const WRAPPED: [Self; 2] = [Self::Webhook, Self::AlipayToken];

    pub(crate) fn from_wire(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Name,
            2 => Self::Token,
            3 => Self::Webhook,
            4 => Self::AlipayToken,
            5 => Self::Code,
            6 => Self::Staff,
            7 => Self::Policy,
            8 => Self::ReceiverRequest,
            9 => Self::Store,
            13 => Self::Acceptance,
            14 => Self::AccountProposal,
            15 => Self::ProviderKeys,
            16 => Self::BillUpload,
            17 => Self::StoreProfile,
            _ => return None,
        })
    }

    /// The kind's name in dumps.
    pub fn name(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Token => "token",
            Self::Webhook => "webhook",
            Self::AlipayToken => "alipay_token",
            Self::Code => "code",
            Self::Staff => "staff",
            Self::Policy => "policy",
            Self::ReceiverRequest => "receiver_request",
            Self::Store => "store",
            Self::Acceptance => "acceptance",
            Self::AccountProposal => "account_proposal",
            Self::ProviderKeys => "provider_keys",
            Self::BillUpload => "bill_upload",
            Self::StoreProfile => "store_profile",
        }
    }
}

/// One setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting<'a> {
    /// What the setting is for.
    pub kind: Kind,
    /// The name, unique within the kind. It may be empty.
    pub name: &'a str,
    /// The public value, which appears in dumps and in the change history.
    pub value: &'a str,
    /// The hidden value. The log stores it as given, so it must be encrypted or hashed.
    pub secret: &'a [u8],
}

impl<'a> Setting<'a> {
    /// Its encoded size.
    pub fn bytes(&self) -> usize {
        6 + self.name.len() + self.value.len() + self.secret.len()
    }

    fn write(&self, b: &mut Vec<u8>) {
        b.push(self.kind as u8);
        put_text(b, self.name.as_bytes());
        for field in [self.value.as_bytes(), self.secret] {
            put_u16(b, field.len() as u16);
            b.extend_from_slice(field);
        }
    }

    fn read(b: &mut Body<'a>) -> Option<Self> {
        Self::decode(read_fields(b)?)
    }

    fn decode((kind, [name, value, secret]): Fields<'a>) -> Option<Self> {
        let (name, value) = (str::from_utf8(name).ok()?, str::from_utf8(value).ok()?);
        Some(Self { kind: Kind::from_wire(kind)?, name, value, secret })
    }
}

/// A setting's kind, name, value and secret, not yet validated.
type Fields<'a> = (u8, [&'a [u8]; 3]);

#[inline]
fn read_fields<'a>(b: &mut Body<'a>) -> Option<Fields<'a>> {
    let (kind, name) = (b.u8()?, b.text()?);
    let length = b.u16()?;
    let value = b.0.split_off(..usize::from(length))?;
    let length = b.u16()?;
    Some((kind, [name, value, b.0.split_off(..usize::from(length))?]))
}

/// Sets or removes one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    kind: Kind,
    name: Box<str>,
    value: Box<str>,
    secret: Box<[u8]>,
    removes: bool,
}

impl Change {
    /// Adds or replaces a setting.
    pub fn set(kind: Kind, name: &str, value: &str, secret: &[u8]) -> Self {
        Self { kind, name: name.into(), value: value.into(), secret: secret.into(), removes: false }
    }

    /// Removes a setting, if it exists.
    pub fn remove(kind: Kind, name: &str) -> Self {
        Self { removes: true, ..Self::set(kind, name, "", b"") }
    }

    /// The new setting. For a removal, only the kind and name are set.
    pub fn setting(&self) -> Setting<'_> {
        Setting { kind: self.kind, name: &self.name, value: &self.value, secret: &self.secret }
    }

    /// Whether it is a removal.
    pub fn removes(&self) -> bool {
        self.removes
    }

    pub(crate) fn write(&self, b: &mut Vec<u8>) {
        b.push(u8::from(self.removes));
        self.setting().write(b);
    }

    pub(crate) fn read(b: &mut Body<'_>) -> Option<Self> {
        let removes = b.u8().filter(|flag| *flag <= 1)? == 1;
        let Setting { kind, name, value, secret } = Setting::read(b)?;
        Some(Self { removes, ..Self::set(kind, name, value, secret) })
    }
}

/// An owner's settings, ordered by kind and name.
///
/// They stay encoded in one shared allocation: a request reads adjacent cache lines, threads share
/// one copy, and a checkpoint only copies bytes.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Settings(Arc<[u8]>);

impl Settings {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// How many bytes may be added.
    pub fn free_bytes(&self) -> usize {
        BYTES_MAX.saturating_sub(self.0.len() - self.acceptance_bytes())
    }

    /// The bytes that count towards [`ACCEPTANCE_BYTES_MAX`].
    pub fn acceptance_bytes(&self) -> usize {
        self.of(Kind::Acceptance).map(|it| it.bytes()).sum()
    }

    /// All settings.
    pub fn iter(&self) -> impl Iterator<Item = Setting<'_>> {
        self.fields().filter_map(Setting::decode)
    }

    /// The settings of one kind.
    pub fn of(&self, kind: Kind) -> impl Iterator<Item = Setting<'_>> {
        self.fields_of(kind).filter_map(Setting::decode)
    }

    /// One setting.
    pub fn get(&self, kind: Kind, name: &str) -> Option<Setting<'_>> {
        let found = self.fields_of(kind).find(|(_, [known, ..])| *known == name.as_bytes());
        Setting::decode(found?)
    }

    /// The secrets of one kind. Cheaper than [`Self::of`], which validates the texts.
    #[inline]
    pub fn secrets(&self, kind: Kind) -> impl Iterator<Item = &[u8]> {
        self.fields_of(kind).map(|(_, [.., secret])| secret)
    }

    /// The settings after these changes.
    #[must_use]
    pub fn with(&self, changes: &[Change]) -> Self {
        let mut all: BTreeMap<_, _> = self.iter().map(|it| ((it.kind, it.name), it)).collect();
        for change in changes {
            let key = (change.kind, &*change.name);
            match change.removes {
                true => all.remove(&key),
                false => all.insert(key, change.setting()),
            };
        }
        let mut bytes = Vec::new();
        all.values().for_each(|setting| setting.write(&mut bytes));
        Self(bytes.into())
    }

    #[inline]
    fn fields(&self) -> impl Iterator<Item = Fields<'_>> {
        let mut rest = Body(&self.0);
        std::iter::from_fn(move || read_fields(&mut rest))
    }

    #[inline]
    fn fields_of(&self, kind: Kind) -> impl Iterator<Item = Fields<'_>> {
        let later = self.fields().skip_while(move |(known, _)| *known < kind as u8);
        later.take_while(move |(known, _)| *known == kind as u8)
    }

    pub(crate) fn encode(&self, b: &mut Vec<u8>) {
        b.extend_from_slice(&(self.0.len() as u32).to_le_bytes());
        b.extend_from_slice(&self.0);
    }

    pub(crate) fn read(b: &mut Body<'_>) -> Option<Self> {
        let length = b.u32()? as usize;
        let bytes = b.0.split_off(..length)?;
        let (mut rest, mut last) = (Body(bytes), None);
        while !rest.0.is_empty() {
            let setting = Setting::read(&mut rest)?;
            let key = Some((setting.kind, setting.name));
            (last < key).then_some(())?;
            last = key;
        }
        Some(if bytes.is_empty() { Self::default() } else { Self(bytes.into()) })
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|it| ((it.kind, it.name), it.value))).finish()
    }
}
