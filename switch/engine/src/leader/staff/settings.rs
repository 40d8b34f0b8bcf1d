//! Validates edits of a merchant's or the cluster's settings, and proposes their records.
//!
//! One record holds a new merchant's entry (keys and limits), accounts and settings, because log
//! blocks can be split between records. A merchant without its accounts would be paid into the
//! default account.

use crate::keys::{ACCOUNTS_MAX, account_of};
use crate::merchant::{EXTERNAL_REFUND_EVENTS, Merchant, MerchantKey};
use crate::record::{AccountPut, Record, SettingsPut};
use crate::settings::codes::Code;
use crate::settings::{Change, Edit, Kind, Owner, RewrappedKeys};
use crate::{Engine, Now, Outputs, RejectKind, Rejection};
use protocol::id::ShortText;

impl Engine {
    /// Proposes an edit. The command with this ticket gets its response when the record commits.
    pub(super) fn edit_settings(
        &mut self,
        mut edit: Edit,
        operator: ShortText,
        ticket: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        add_external_events(&mut edit);
        edit.check_sizes()?;
        for (kind, account) in edit.accounts.iter().cloned() {
            self.check_account(&AccountPut { operator, mch_id: None, kind, account })?;
        }
        let has_keys = edit.changes.iter().any(|it| it.setting().kind == Kind::ProviderKeys);
        match &mut edit.entry {
            _ if has_keys => self.check_provider_keys(&edit)?,
            Some(entry) => self.check_creation(edit.owner, entry)?,
            None => self.check_conditions(&edit)?,
        }
        if let Some(keys) = edit.rewrapped.as_ref().filter(|_| !has_keys) {
            self.check_rewrap(edit.owner, keys)?;
        }
        self.check_new_code(&edit, now)?;
        let Edit { owner, second, entry, accounts, changes, rewrapped, .. } = edit;
        let mch_id = owner.mch_id();
        let with_keys = mch_id.zip(rewrapped.as_ref()).and_then(|(mch_id, keys)| {
            Some(Merchant { keys: keys.new.clone(), ..self.merchant(&mch_id)?.clone() })
        });
        if let Some(merchant) = entry.clone().or(with_keys) {
            self.expect_entry(merchant, ticket);
        }
        self.leader.edits.push_back(mch_id);
        self.leader.tickets.push_back(ticket);
        let rewrapped_keys = rewrapped.map(|keys| keys.new);
        let put =
            SettingsPut { operator, second, mch_id, entry, accounts, changes, rewrapped_keys };
        self.propose(now, &Record::SettingsPut(Box::new(put)), out);
        Ok(())
    }

    /// Checks the collection code that an edit creates. A reset also saves the old code, and is
    /// exempt: a merchant must be able to replace a leaked code while it is suspended.
    fn check_new_code(&mut self, edit: &Edit, now: Now) -> Result<(), Rejection> {
        let settings = edit.changes.iter().map(Change::setting).filter(|it| it.kind == Kind::Code);
        match (edit.owner, &*Vec::from_iter(settings.filter_map(Code::read))) {
            (Owner::Merchant(mch_id), [code])
                if edit.seen.get(Kind::Code, &code.id()).is_none() =>
            {
                self.check_code(&mch_id, code, now)
            }
            _ => Ok(()),
        }
    }

    fn check_creation(&self, owner: Owner, entry: &mut Merchant) -> Result<(), Rejection> {
        if owner != Owner::Merchant(entry.mch_id) {
            return Err(RejectKind::Invalid.because("the entry belongs to another merchant"));
        }
        match self.newest_entry(&entry.mch_id) {
            None => self.complete_entry(entry),
            _ if self.merchant(&entry.mch_id).is_some() => Err(RejectKind::MerchantExists.into()),
            // Another command's creation of this merchant is only proposed, and may yet be lost.
            _ => Err(RejectKind::Conflict.into()),
        }
    }

    fn check_provider_keys(&self, edit: &Edit) -> Result<(), Rejection> {
        let mut accounts = edit.changes.iter().map(|it| account_of(it.setting()));
        let account =
            accounts.next().flatten().filter(|first| accounts.all(|it| it == Some(*first)));
        let is_of_cluster = edit.owner == Owner::CLUSTER && edit.entry.is_none();
        let slots =
            self.state.keys.slots(account.filter(|_| is_of_cluster).ok_or(RejectKind::Invalid)?);
        if slots != edit.seen || self.leader.edits.contains(&None) {
            return Err(RejectKind::Conflict.into());
        }
        if slots.is_empty() && self.state.keys.is_full() {
            return Err(RejectKind::SettingsFull
                .because(format!("at most {ACCOUNTS_MAX} accounts can have stored keys")));
        }
        Ok(())
    }

    fn check_rewrap(&self, owner: Owner, keys: &RewrappedKeys) -> Result<(), Rejection> {
        let merchant =
            owner.mch_id().and_then(|id| self.merchant(&id)).ok_or(RejectKind::NoMerchant)?;
        if merchant.keys != keys.seen || self.proposed_entry(&merchant.mch_id).is_some() {
            return Err(RejectKind::Conflict.into());
        }
        let shape = |key: &MerchantKey| (key.key_id, key.kind, key.material.len());
        let is_same = keys.seen.iter().map(shape).eq(keys.new.iter().map(shape));
        if is_same {
            Ok(())
        } else {
            Err(RejectKind::Invalid
                .because("re-encryption (rewrap) must not add, remove or change keys"))
        }
    }

    /// Rejects an edit if the settings or account have changed since its sender read them. Replicas
    /// do not check this again, so every record in the log takes effect.
    fn check_conditions(&self, edit: &Edit) -> Result<(), Rejection> {
        let settings = self.settings(edit.owner).ok_or(RejectKind::NoMerchant)?;
        if *settings != edit.seen || self.leader.edits.contains(&edit.owner.mch_id()) {
            return Err(RejectKind::Conflict.into());
        }
        if let Some((kind, seen)) = &edit.seen_account
            && self.own_account(edit.owner, kind).unwrap_or_default() != &**seen
        {
            return Err(RejectKind::AccountChanged
                .because(format!("somebody else has changed the account at {kind}")));
        }
        Ok(())
    }
}

/// A merchant's first stored webhook turns on the events for external refunds. Its other receivers
/// may not expect refund IDs that they did not create.
fn add_external_events(edit: &mut Edit) {
    let option = (Kind::Policy, EXTERNAL_REFUND_EVENTS);
    if edit.changes.iter().all(|it| (it.setting().kind, it.setting().name) != option)
        && edit.changes.iter().any(|it| it.setting().kind == Kind::Webhook && !it.removes())
        && edit.seen.get(Kind::Webhook, "").is_none()
    {
        edit.changes.push(Change::set(Kind::Policy, EXTERNAL_REFUND_EVENTS, "on", b""));
    }
}
