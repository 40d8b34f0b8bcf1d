//! Validates and applies O records.
//!
//! One record holds a new merchant's entry, accounts and settings, because blocks can be split
//! between records. A merchant without its accounts would be paid into the default account.

use super::{BYTES_MAX, Change, Owner, Settings};
use crate::accounts::Accounts;
use crate::input::Now;
use crate::merchant::{Merchant, MerchantKey};
use crate::merchants::directory::ProposedEntry;
use crate::output::Outputs;
use crate::record::{AccountPut, EDIT_ITEMS_MAX, MerchantPut, Record, SettingsPut};
use crate::rejection::{Ground, Rejection};
use crate::{ApplyError, Effect, Engine, Existing};
use protocol::id::ShortText;

/// The most bytes in one record's changes.
const CHANGES_BYTES_MAX: usize = 24 << 10;

/// A conditional, atomic change to one owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    /// Whose settings and accounts change.
    pub owner: Owner,
    /// The second operator; empty: none.
    pub second: ShortText,
    /// Creates the owner with this entry.
    pub entry: Option<Merchant>,
    /// The owner must still have exactly these settings.
    pub seen: Settings,
    /// The owner must still have this account at this provider; empty: none of its own.
    pub seen_account: Option<(ShortText, Box<str>)>,
    /// New accounts, by provider. An empty one is removed.
    pub accounts: Vec<(ShortText, Box<str>)>,
    /// Changes to the settings.
    pub changes: Vec<Change>,
    /// Present if the edit only rewraps a merchant's secrets.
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

    fn check_sizes(&self) -> Result<(), Rejection> {
        let bytes = self.changes.iter().map(|it| it.name.len() + it.value.len() + it.secret.len());
        if self.changes.len().max(self.accounts.len()) > EDIT_ITEMS_MAX
            || self.changes.iter().any(|change| change.name.len() > usize::from(u8::MAX))
            || bytes.sum::<usize>() > CHANGES_BYTES_MAX
        {
            return Err(Ground::SettingsFull.into());
        }
        let after = self.seen.with(&self.changes);
        let exempt = after.acceptance_bytes().min(super::ACCEPTANCE_BYTES_MAX);
        if after.0.len() - exempt > BYTES_MAX {
            return Err(Ground::SettingsFull.because(format!(
                "the settings would exceed {} KiB: remove some",
                BYTES_MAX >> 10
            )));
        }
        Ok(())
    }
}

impl Engine {
    /// An owner's committed settings; `None`: there is no such merchant.
    pub fn settings(&self, owner: Owner) -> Option<&Settings> {
        self.owned_by(owner).map(|(settings, _)| settings)
    }

    /// An owner's own account at a provider.
    pub fn own_account(&self, owner: Owner, kind: &ShortText) -> Option<&str> {
        self.owned_by(owner)?.1.of(kind).map(|account| &**account)
    }

    fn owned_by(&self, owner: Owner) -> Option<(&Settings, &Accounts)> {
        let Some(mch_id) = owner.mch_id() else {
            return Some((&self.settings, &self.accounts_of_all));
        };
        let entry = self.merchants.at(self.merchants.find(&mch_id)?);
        Some((&entry.merchant.settings, &entry.accounts))
    }

    /// Proposes an edit. The ticket gets its response when the record commits.
    pub(crate) fn edit_settings(
        &mut self,
        mut edit: Edit,
        (operator, ticket): (ShortText, u64),
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        self.level.require(8)?;
        if edit.changes.iter().any(|change| change.kind >= super::Kind::ReceiverRequest) {
            self.level.require(9)?;
        }
        self.gate_external_events(&mut edit)?;
        if edit.changes.iter().any(|it| it.is_h5() || super::codes::needs_level_9(it)) {
            self.level.require(9)?;
        }
        if edit.changes.iter().any(|it| it.grants_finance() || it.enforces_staff()) {
            self.level.require(9)?;
        }
        edit.check_sizes()?;
        for (kind, account) in edit.accounts.iter().cloned() {
            self.judge_account(&AccountPut { operator, mch_id: None, kind, account })?;
        }
        match &edit.entry {
            Some(entry) => self.check_creation(edit.owner, entry)?,
            None => self.check_conditions(&edit)?,
        }
        if let Some(keys) = &edit.rewrapped {
            self.check_rewrap(edit.owner, keys)?;
        }
        let Edit { owner, second, entry, accounts, changes, rewrapped, .. } = edit;
        if let Some(merchant) = entry.clone() {
            self.merchants.proposed.push_back(ProposedEntry { merchant, ticket, kept: 0 });
        }
        let mch_id = owner.mch_id();
        self.leading.edits.push_back(mch_id);
        self.leading.tickets.push_back(ticket);
        let rewrapped_keys = rewrapped.map(|keys| keys.new);
        let put =
            SettingsPut { operator, second, mch_id, entry, accounts, changes, rewrapped_keys };
        self.propose(now, &Record::SettingsPut(Box::new(put)), out);
        Ok(())
    }

    fn check_creation(&self, owner: Owner, entry: &Merchant) -> Result<(), Rejection> {
        if owner != Owner::Merchant(entry.mch_id) {
            return Err(Ground::Invalid.because("the entry belongs to another merchant"));
        }
        match self.judge_entry(entry, Existing::Kept)? {
            Effect::Created => Ok(()),
            _ if self.merchant(&entry.mch_id).is_some() => Err(Ground::MerchantExists.into()),
            // A failover can still lose the other creation.
            _ => Err(Ground::Conflict.into()),
        }
    }

    fn check_rewrap(&self, owner: Owner, keys: &RewrappedKeys) -> Result<(), Rejection> {
        self.level.check_key_rotation()?;
        let merchant =
            owner.mch_id().and_then(|id| self.merchant(&id)).ok_or(Ground::NoMerchant)?;
        let mut proposed = self.merchants.proposed.iter();
        if merchant.keys != keys.seen || proposed.any(|it| it.merchant.mch_id == merchant.mch_id) {
            return Err(Ground::Conflict.into());
        }
        let shape = |key: &MerchantKey| (key.key_id, key.kind, key.material.len());
        let is_same = keys.seen.iter().map(shape).eq(keys.new.iter().map(shape));
        if is_same {
            Ok(())
        } else {
            Err(Ground::Invalid
                .because("re-encryption (rewrap) must not add, remove or change keys"))
        }
    }

    /// Only the leader checks conditions, so every record in the log has taken effect.
    fn check_conditions(&self, edit: &Edit) -> Result<(), Rejection> {
        let settings = self.settings(edit.owner).ok_or(Ground::NoMerchant)?;
        if *settings != edit.seen || self.leading.edits.contains(&edit.owner.mch_id()) {
            return Err(Ground::Conflict.into());
        }
        if let Some((kind, seen)) = &edit.seen_account
            && self.own_account(edit.owner, kind).unwrap_or_default() != &**seen
        {
            return Err(Ground::AccountChanged
                .because(format!("somebody else has changed the account at {kind}")));
        }
        Ok(())
    }

    pub(crate) fn apply_settings(
        &mut self,
        put: &SettingsPut,
        leads: bool,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        if leads {
            self.leading.edits.pop_front();
        }
        match put.entry.clone() {
            Some(merchant) => {
                let entry = MerchantPut { operator: put.operator, merchant };
                self.apply_merchant_put(&entry, leads, out);
                // It is reported below, with its settings.
                out.merchants.pop();
            }
            None => self.answer_ticket(leads, out, || "settings changed".into()),
        }
        if let Some(mch_id) = &put.mch_id
            && put.changes.iter().any(|change| change.kind == super::Kind::Webhook)
        {
            self.webhook_changed(mch_id);
        }
        let accounts = match &put.mch_id {
            Some(mch_id) => {
                let place = self.merchants.find(mch_id).ok_or(ApplyError::UnknownMerchant)?;
                let entry = self.merchants.at_mut(place);
                entry.merchant.settings = entry.merchant.settings.with(&put.changes);
                if let Some(keys) = &put.rewrapped_keys {
                    entry.merchant.keys.clone_from(keys);
                }
                out.merchants.push(entry.merchant.clone());
                &mut entry.accounts
            }
            None => {
                self.settings = self.settings.with(&put.changes);
                &mut self.accounts_of_all
            }
        };
        for (kind, account) in &put.accounts {
            accounts.put(*kind, account);
            self.channels.iter_mut().for_each(|channel| channel.signers.needs(account));
        }
        if let Some(place) = put.mch_id.and_then(|mch_id| self.merchants.find(&mch_id)) {
            self.merchants.reindex(place);
        }
        Ok(())
    }
}
