//! The log record that changes settings and accounts (kind `O`), and its encoding.

use super::read::{read_keys, read_list};
use super::write::write_keys;
use super::{Body, put_text, read_extra_limits, read_merchant, write_extra_limits, write_merchant};
use crate::merchant::{Merchant, MerchantKey};
use crate::settings::Change;
use protocol::id::{MchId, ShortText};

/// The maximum number of accounts, and of changes, in one record.
pub const EDIT_ITEMS_MAX: usize = 32;

/// Changes to settings and accounts, which may also create the merchant. From format level 8.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsPut {
    /// Operator.
    pub operator: ShortText,
    /// The second operator, or empty if there is none.
    pub second: ShortText,
    /// The merchant, or `None` for the shard's settings and default accounts.
    pub mch_id: Option<MchId>,
    /// The entry of a new merchant.
    pub entry: Option<Merchant>,
    /// New accounts, by provider. An empty one is removed.
    pub accounts: Vec<(ShortText, Box<str>)>,
    /// Changes to the settings.
    pub changes: Vec<Change>,
    /// The merchant's signing keys, if the record only re-encrypts secrets. From format level 9 on.
    pub rewrapped_keys: Option<Vec<MerchantKey>>,
}

impl SettingsPut {
    /// Writes the body, and returns the flags.
    pub(super) fn write(&self, b: &mut Vec<u8>) -> u8 {
        put_text(b, self.operator.as_bytes());
        put_text(b, self.second.as_bytes());
        match &self.entry {
            Some(entry) => {
                write_merchant(b, entry, &entry.limits);
                write_extra_limits(b, &entry.limits);
            }
            None => put_text(b, self.mch_id.as_ref().map_or(b"", MchId::as_bytes)),
        }
        b.push(self.accounts.len() as u8);
        for (kind, account) in &self.accounts {
            put_text(b, kind.as_bytes());
            put_text(b, account.as_bytes());
        }
        b.push(self.changes.len() as u8);
        self.changes.iter().for_each(|change| change.write(b));
        if let Some(keys) = &self.rewrapped_keys {
            write_keys(b, keys);
        }
        u8::from(self.entry.is_some()) | (u8::from(self.rewrapped_keys.is_some()) << 1)
    }

    pub(super) fn read(flags: u8, b: &mut Body<'_>) -> Option<Self> {
        let (operator, second) = (b.short()?, b.short()?);
        let (mch_id, entry) = if flags & 1 != 0 {
            let mut entry = read_merchant(b)?;
            read_extra_limits(b, &mut entry.limits)?;
            (Some(entry.mch_id), Some(entry))
        } else {
            let text = Some(b.text()?).filter(|text| !text.is_empty());
            (text.map(MchId::parse).transpose().ok()?, None)
        };
        let accounts = read_list(b, EDIT_ITEMS_MAX, |b| {
            Some((b.short().filter(|kind| !kind.is_empty())?, Box::<str>::from(b.account()?)))
        })?;
        let changes = read_list(b, EDIT_ITEMS_MAX, Change::read)?;
        let rewrapped_keys = if flags & 2 != 0 { Some(read_keys(b)?) } else { None };
        Some(Self { operator, second, mch_id, entry, accounts, changes, rewrapped_keys })
    }
}
