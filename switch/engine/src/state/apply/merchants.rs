//! Applies the records about merchants' entries, limits, accounts and settings.

use super::{Applied, Stamp};
use crate::leader::staff::merchants::kept_message;
use crate::record::{AccountPut, LimitsEdit, LimitsPut, MerchantPut, SettingsPut, Suspend};
use crate::settings::Kind;
use crate::{Engine, Outputs};
use protocol::id::{MchId, ShortText};

impl Engine {
    pub(super) fn apply_account(
        &mut self,
        put: &AccountPut,
        at: Stamp,
        out: &mut Outputs,
    ) -> Applied {
        self.remember_account(put.mch_id, put.kind);
        let accounts = match &put.mch_id {
            Some(mch_id) => {
                let index = self.state.merchant_index(mch_id)?;
                &mut self.state.inner.merchants.at_mut(index).accounts
            }
            None => &mut self.state.inner.default_accounts,
        };
        accounts.put(put.kind, &put.account);
        if let Some(index) = put.mch_id.and_then(|mch_id| self.state.merchants.find(&mch_id)) {
            self.state.inner.merchants.reindex(index);
        }
        self.site.channels.iter_mut().for_each(|channel| channel.signers.mark_needed(&put.account));
        self.complete_ticket(at.leads, out, || {
            let owner = match put.mch_id {
                Some(mch_id) => format!("merchant {mch_id}"),
                None => "merchants without an account of their own".to_owned(),
            };
            match put.account.is_empty() {
                true => format!("{} has no account for {owner}", put.kind),
                false => format!("{} uses account {} for {owner}", put.kind, put.account),
            }
        });
        Ok(())
    }

    pub(super) fn apply_limits(
        &mut self,
        edit: &LimitsEdit,
        at: Stamp,
        out: &mut Outputs,
    ) -> Applied {
        self.leader.entries.pop_front_if(|_| at.leads);
        let index = self.state.merchant_index(&edit.mch_id)?;
        let merchant = &mut self.state.inner.merchants.at_mut(index).merchant;
        let Stamp { us, leads, .. } = at;
        match merchant.with_limits(&edit.change, edit.until_ms, us / 1000) {
            Ok(changed) => {
                let before = std::mem::replace(merchant, changed);
                let after = merchant.clone();
                self.complete_ticket(leads, out, || {
                    after.describe_limit_change(&before, edit.until_ms, us / 1000)
                });
                out.merchants.push(after);
            }
            // Older leaders did not check it against the changes that they had proposed before it.
            Err(reason) => {
                self.state.inner.counters.ignored_records += 1;
                self.complete_ticket_with(leads, out, || Err(reason));
            }
        }
        Ok(())
    }

    pub(super) fn replace_limits(
        &mut self,
        put: &LimitsPut,
        at: Stamp,
        out: &mut Outputs,
    ) -> Applied {
        self.leader.entries.pop_front_if(|_| at.leads);
        let index = self.state.merchant_index(&put.mch_id)?;
        let merchant = &mut self.state.inner.merchants.at_mut(index).merchant;
        let before = merchant.clone();
        merchant.put_limits(put.limits.clone(), put.until_ms);
        let after = merchant.clone();
        self.complete_ticket(at.leads, out, || {
            after.describe_limit_change(&before, put.until_ms, at.us / 1000)
        });
        out.merchants.push(after);
        Ok(())
    }

    pub(super) fn apply_settings(
        &mut self,
        put: &SettingsPut,
        at: Stamp,
        out: &mut Outputs,
    ) -> Applied {
        if at.leads {
            self.leader.edits.pop_front();
        }
        match put.entry.clone() {
            Some(merchant) => {
                let entry = MerchantPut { operator: put.operator, merchant };
                self.apply_merchant_put(&entry, at.leads, out);
                // The merchant is reported below, with its settings.
                out.merchants.pop();
            }
            None => self.complete_ticket(at.leads, out, || "settings changed".into()),
        }
        if let Some(mch_id) = &put.mch_id
            && put.changes.iter().any(|change| change.setting().kind == Kind::Webhook)
        {
            self.webhook_changed(mch_id);
        }
        for (set, _) in put.accounts.iter().filter(|_| put.entry.is_none()) {
            self.remember_account(put.mch_id, *set);
        }
        let accounts = match &put.mch_id {
            Some(mch_id) => {
                let index = self.state.merchant_index(mch_id)?;
                let entry = self.state.inner.merchants.at_mut(index);
                entry.merchant.settings = entry.merchant.settings.with(&put.changes);
                if let Some(keys) = &put.rewrapped_keys {
                    entry.merchant.keys.clone_from(keys);
                    self.leader.entries.pop_front_if(|_| at.leads);
                }
                out.merchants.push(entry.merchant.clone());
                &mut entry.accounts
            }
            None => {
                if !self.state.inner.keys.apply(&put.changes) {
                    self.state.inner.settings = self.state.inner.settings.with(&put.changes);
                }
                &mut self.state.inner.default_accounts
            }
        };
        for (kind, account) in &put.accounts {
            accounts.put(*kind, account);
            self.site.channels.iter_mut().for_each(|channel| channel.signers.mark_needed(account));
        }
        if let Some(index) = put.mch_id.and_then(|mch_id| self.state.merchants.find(&mch_id)) {
            self.state.inner.merchants.reindex(index);
        }
        Ok(())
    }

    /// Saves an account that is about to change, as payments lost in a restore may have used it.
    fn remember_account(&mut self, owner: Option<MchId>, set: ShortText) {
        let is_kept =
            self.state.ids.has_lost_log() && self.state.level.keeps_accounts_without_window();
        let recovered_ms = is_kept.then(|| self.restored_ms());
        let Some(restored_ms) = self.state.restore.since_ms().or(recovered_ms) else { return };
        self.leader.probes.swept.clear();
        if self.state.level.keeps_former_accounts() {
            let account = self.state.assigned(owner, &set).cloned().unwrap_or_default();
            self.state.inner.former_accounts.add(owner, (set, account), restored_ms);
        }
    }

    pub(super) fn apply_merchant_put(&mut self, put: &MerchantPut, leads: bool, out: &mut Outputs) {
        let mch_id = put.merchant.mch_id;
        let before = self.state.inner.merchants.find(&mch_id);
        let before = before.map(|index| &self.state.inner.merchants.at(index).merchant);
        let outcome = match before {
            None => "created",
            Some(before) if before.suspended.is_some() => "updated; it stays suspended",
            Some(_) => "updated",
        };
        if before.is_some_and(|before| before.gateways != put.merchant.gateways) {
            self.rescan_events();
        }
        let merchant = self.state.inner.merchants.put(put.merchant.clone(), self.state.level);
        out.merchants.push(merchant.clone());
        self.need_default_keys();
        let proposed = self.leader.entries.pop_front();
        self.complete_ticket(leads, out, || format!("merchant {mch_id} {outcome}"));
        for _ in 0..proposed.map_or(0, |entry| entry.waiting_commands) {
            self.complete_ticket(leads, out, || kept_message(&mch_id));
        }
    }

    pub(super) fn apply_suspend(
        &mut self,
        record: &Suspend,
        at: Stamp,
        out: &mut Outputs,
    ) -> Applied {
        self.leader.entries.pop_front_if(|_| at.leads);
        let index = self.state.merchant_index(&record.mch_id)?;
        self.state.inner.last_suspension = self.state.inner.applied + 1;
        self.leader.suspensions = self.leader.suspensions.saturating_sub(at.leads.into());
        let merchant = &mut self.state.inner.merchants.at_mut(index).merchant;
        let Suspend { mch_id, suspended, .. } = *record;
        merchant.suspend(record, at.us / 1000, self.state.inner.level);
        let (pays, status) = (merchant.status.allows_payments(), merchant.status.name());
        self.complete_ticket(at.leads, out, || match (suspended, pays) {
            (true, _) => format!(
                "merchant {mch_id} is suspended: new payments are rejected; queries, refunds and \
                 closes still work"
            ),
            (false, true) => format!("merchant {mch_id} can accept payments again"),
            (false, false) => format!(
                "merchant {mch_id} is no longer suspended by an operator, but its configured \
                 status is {status}, so payments are still rejected: resume it again to activate \
                 it"
            ),
        });
        Ok(())
    }
}
