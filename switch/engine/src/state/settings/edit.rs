//! An operator's change to the settings and accounts of one *owner*: a merchant or a shard.

use super::{BYTES_MAX, Change, Owner, Settings};
use crate::merchant::{Merchant, MerchantKey};
use crate::record::EDIT_ITEMS_MAX;
use crate::{RejectKind, Rejection};
use protocol::id::ShortText;

/// The most bytes in one record's changes.
const CHANGES_BYTES_MAX: usize = 24 << 10;

/// A conditional, atomic change to one owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    /// Whose settings and accounts change.
    pub owner: Owner,
    /// The second operator who approves the edit, or empty if there is none.
    pub second: ShortText,
    /// The entry with which to create the merchant, if it is new.
    pub entry: Option<Merchant>,
    /// The settings that the owner must still have. For provider keys, those of the one account.
    pub seen: Settings,
    /// The owner must still have this account at this provider, or none if it is empty.
    pub seen_account: Option<(ShortText, Box<str>)>,
    /// New accounts, by provider. An empty one is removed.
    pub accounts: Vec<(ShortText, Box<str>)>,
    /// Changes to the settings.
    pub changes: Vec<Change>,
    /// Present if the edit only re-encrypts secrets.
    pub rewrapped: Option<RewrappedKeys>,
}

/// A merchant's signing keys under another key-encryption key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RewrappedKeys {
    /// The merchant must still have exactly these, or a revoked key would come back.
    pub seen: Vec<MerchantKey>,
    /// Their replacements.
    pub new: Vec<MerchantKey>,
}

impl Edit {
    /// One operator's change to settings.
    pub fn new(owner: Owner, seen: Settings, changes: Vec<Change>) -> Self {
        let (second, accounts) = (ShortText::EMPTY, Vec::new());
        Self {
            owner,
            second,
            entry: None,
            seen,
            seen_account: None,
            accounts,
            changes,
            rewrapped: None,
        }
    }

    pub(crate) fn check_sizes(&self) -> Result<(), Rejection> {
        let bytes = self.changes.iter().map(|it| it.name.len() + it.value.len() + it.secret.len());
        if self.changes.len().max(self.accounts.len()) > EDIT_ITEMS_MAX
            || self.changes.iter().any(|change| change.name.len() > usize::from(u8::MAX))
            || bytes.sum::<usize>() > CHANGES_BYTES_MAX
        {
            return Err(RejectKind::SettingsFull.into());
        }
        let after = self.seen.with(&self.changes);
        let exempt = after.acceptance_bytes().min(super::ACCEPTANCE_BYTES_MAX);
        if after.0.len() - exempt > BYTES_MAX {
            return Err(RejectKind::SettingsFull.because(format!(
                "the settings would exceed {} KiB: remove some",
                BYTES_MAX >> 10
            )));
        }
        Ok(())
    }
}
