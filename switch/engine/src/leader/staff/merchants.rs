//! Operators' changes to merchants. A merchant's *entry* is its status, keys, allowlists and limits.
//! A suspension is stored separately.
//!
//! A record replaces the whole entry, so the leader copies the values that are kept into it. It
//! takes them from the entry as it will be after all proposed records, or it would undo those.

use super::check_limits;
use super::merge::{Given, temporary_changes};
use crate::merchant::{Limits, Merchant, replaces_freeze};
use crate::record::{
    KEY_MATERIAL_MAX, KEYS_MAX, LimitsEdit, MerchantPut, RANGES_MAX, Record, Suspend,
};
use crate::{Engine, Now, Outputs, RejectKind, Rejection};
use protocol::id::{MchId, ShortText};

/// How a new entry treats an existing entry of the same merchant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IfExists {
    /// The existing entry stays.
    Kept,
    /// The entry is replaced: omitted fields return to their defaults, and temporary limits end.
    Replaced,
    /// Only these fields change.
    Merged(Box<Given>),
}

/// A merchant's entry as it will be after a record that this leader has proposed.
pub(crate) struct ProposedEntry {
    merchant: Merchant,
    /// The ticket that identifies the command that proposed it.
    ticket: u64,
    /// How many later commands wait for this commit, to report that the entry is kept.
    pub(crate) waiting_commands: usize,
}

impl Engine {
    /// Gives an entry without an offset the cluster's, and validates it.
    pub(super) fn complete_entry(&self, merchant: &mut Merchant) -> Result<(), Rejection> {
        if merchant.limits.utc_offset_min == Limits::CLUSTER_OFFSET {
            merchant.limits.utc_offset_min = self.config.utc_offset_min;
        }
        check_merchant(merchant)?;
        if let Some(name) =
            merchant.gateways.iter().find(|name| !self.config.gateways.contains(name))
        {
            return Err(
                RejectKind::Invalid.because(format!("there is no gateway {name} in [[gateways]]"))
            );
        }
        Ok(())
    }

    /// A merchant's entry after all proposed records.
    pub(super) fn newest_entry(&self, mch_id: &MchId) -> Option<&Merchant> {
        self.proposed_entry(mch_id).or_else(|| self.merchant(mch_id))
    }

    pub(super) fn proposed_entry(&self, mch_id: &MchId) -> Option<&Merchant> {
        let mut proposed = self.leader.entries.iter().map(|entry| &entry.merchant);
        proposed.rfind(|known| known.mch_id == *mch_id)
    }

    /// Must accompany each proposed record that changes an entry. Applying the record removes it.
    pub(super) fn expect_entry(&mut self, merchant: Merchant, ticket: u64) {
        self.leader.entries.push_back(ProposedEntry { merchant, ticket, waiting_commands: 0 });
    }

    /// Proposes an entry, unless the existing one is kept. `Ok(None)` defers the response until a
    /// record commits.
    pub(super) fn put_entry(
        &mut self,
        mut put: MerchantPut,
        existing: &IfExists,
        ticket: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Result<Option<String>, Rejection> {
        let (operator, mch_id, now_ms) = (put.operator, put.merchant.mch_id, now.wall_us / 1000);
        let known = self.newest_entry(&mch_id);
        if known.is_some() && *existing == IfExists::Kept {
            return Ok(self.keep_entry(&mch_id, ticket));
        }
        self.complete_entry(&mut put.merchant)?;
        let mut temporary = Vec::new();
        if let (Some(known), IfExists::Merged(given)) = (known, existing) {
            put.merchant = given.merge(known, &put.merchant);
            // The command of version 0.9.0 sends an empty list if its file has no keys.
            if put.merchant.keys.is_empty() && !known.keys.is_empty() {
                return Err(RejectKind::Invalid
                    .because("removing a merchant's last signing key needs --replace"));
            }
            // A stated limit applies at once, so it overrides a temporary value of its field.
            let changed = given
                .limits
                .iter()
                .try_fold(known.clone(), |it, change| it.with_limits(change, 0, now_ms))?;
            temporary = temporary_changes(&changed, now_ms);
            // Nothing may be rejected once the first record is proposed.
            check_limits(&put.merchant.limits)?;
            temporary.iter().try_fold(put.merchant.clone(), |it, (change, until_ms)| {
                it.with_limits(change, *until_ms, now_ms)
            })?;
        }
        let suspended = known.and_then(|it| it.suspended.clone());
        self.expect_entry(Merchant { suspended, ..put.merchant.clone() }, ticket);
        self.leader.tickets.push_back(ticket);
        self.propose(now, &Record::MerchantPut(Box::new(put)), out);
        // That record ends the temporary limits, so they are set again.
        for (change, until_ms) in temporary {
            self.change_limits(
                LimitsEdit { operator, mch_id, change, until_ms },
                ticket,
                now,
                out,
            )?;
        }
        Ok(None)
    }

    /// Proposes a change of limits.
    pub(super) fn change_limits(
        &mut self,
        edit: LimitsEdit,
        ticket: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        let changed = self.check_limits_edit(&edit, now.wall_us / 1000)?;
        self.expect_entry(changed, ticket);
        self.leader.tickets.push_back(ticket);
        self.propose(now, &Record::LimitsEdit(edit), out);
        Ok(())
    }

    /// Validates a change of limits, and returns the entry after it.
    fn check_limits_edit(&self, edit: &LimitsEdit, now_ms: u64) -> Result<Merchant, Rejection> {
        let merchant = self.newest_entry(&edit.mch_id).ok_or(RejectKind::NoMerchant)?;
        if edit.until_ms != 0 && edit.until_ms <= now_ms {
            return Err(
                RejectKind::Invalid.because("the end time of the temporary limits has passed")
            );
        }
        if edit.until_ms != 0 && edit.change.utc_offset_min.is_some() {
            return Err(RejectKind::Invalid.because("utc_offset cannot be changed temporarily"));
        }
        let changed = merchant.with_limits(&edit.change, edit.until_ms, now_ms)?;
        check_limits(changed.limits_at(now_ms))?;
        Ok(changed)
    }

    /// Responds that a merchant is kept. If it is still being created, a change of leader can lose
    /// it, so the ticket waits behind that of its creation.
    fn keep_entry(&mut self, mch_id: &MchId, ticket: u64) -> Option<String> {
        if self.state.merchants.find(mch_id).is_some() {
            return Some(kept_message(mch_id));
        }
        let mut proposed = self.leader.entries.iter_mut();
        let creation = proposed.find(|entry| entry.merchant.mch_id == *mch_id)?;
        let at = self.leader.tickets.iter().position(|waiting| *waiting == creation.ticket)?;
        self.leader.tickets.insert(at + 1, ticket);
        creation.waiting_commands += 1;
        None
    }

    /// Proposes to suspend or resume a merchant. `Ok(None)` defers the response until the commit.
    pub(super) fn suspend(
        &mut self,
        request: Suspend,
        ticket: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Result<Option<String>, Rejection> {
        let already = self.check_suspend(&request)?;
        if already.is_none() {
            let mut after =
                self.newest_entry(&request.mch_id).ok_or(RejectKind::NoMerchant)?.clone();
            after.suspend(&request, now.wall_us / 1000, self.state.level);
            self.expect_entry(after, ticket);
            self.leader.suspensions += 1;
            self.leader.tickets.push_back(ticket);
            self.propose(now, &Record::Suspend(request), out);
        }
        Ok(already)
    }

    /// Rejects a freeze (a risk rule's suspension) that is based on outdated state: a suspension
    /// record is proposed, or was applied after log block `read`, the caller's latest.
    pub(crate) fn check_freeze(&self, read: u64) -> Result<(), Rejection> {
        let is_current = self.leader.suspensions == 0 && read >= self.state.last_suspension;
        if is_current { Ok(()) } else { Err(RejectKind::UnreadSuspension.into()) }
    }

    /// Validates a suspend or resume command. Returns a response if it would change nothing.
    fn check_suspend(&self, request: &Suspend) -> Result<Option<String>, Rejection> {
        let merchant = self.merchant(&request.mch_id).ok_or(RejectKind::NoMerchant)?;
        Ok(match (&merchant.suspended, request.suspended) {
            (Some(by), true) if !replaces_freeze(self.state.level, request, by) => Some(format!(
                "merchant {} is suspended already, by {}: {}",
                request.mch_id, by.operator, by.note
            )),
            (None, false) if merchant.status.allows_payments() => {
                Some(format!("merchant {} is not suspended", request.mch_id))
            }
            _ => None,
        })
    }
}

pub(crate) fn kept_message(mch_id: &MchId) -> String {
    format!("merchant {mch_id} kept as it is")
}

fn check_merchant(merchant: &Merchant) -> Result<(), Rejection> {
    check_limits(&merchant.limits)?;
    let keys = &merchant.keys;
    if keys.len() > KEYS_MAX {
        return Err(RejectKind::Invalid.because(format!("at most {KEYS_MAX} keys")));
    }
    if keys.iter().any(|key| key.key_id == 0 || key.material.len() > KEY_MATERIAL_MAX) {
        return Err(RejectKind::Invalid.because(format!(
            "key IDs start at 1, and a key has at most {KEY_MATERIAL_MAX} bytes"
        )));
    }
    if let [one, two] = keys.as_slice()
        && one.key_id == two.key_id
    {
        return Err(RejectKind::Invalid.because("two keys have the same ID"));
    }
    if merchant.gateways.len() > RANGES_MAX || merchant.addresses.len() > RANGES_MAX {
        return Err(RejectKind::Invalid
            .because(format!("at most {RANGES_MAX} gateways and {RANGES_MAX} address ranges")));
    }
    if merchant.gateways.iter().any(ShortText::is_empty) {
        return Err(RejectKind::Invalid.because("a gateway name is empty"));
    }
    if merchant.addresses.iter().any(|range| range.prefix_len > 128) {
        return Err(RejectKind::Invalid.because("an address prefix has at most 128 bits"));
    }
    Ok(())
}
