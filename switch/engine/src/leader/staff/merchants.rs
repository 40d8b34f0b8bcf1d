//! Operators' changes to merchants: a new entry is validated against the existing one, and a
//! suspension is kept apart from the entry.
//!
//! A new entry replaces the old one as a whole. Tested in `tests/merchants.rs`.

use super::directory::ProposedEntry;
use super::merchant::{Merchant, MerchantStatus, Suspension};
use crate::admin::check_limits;
use crate::apply::ApplyError;
use crate::input::Now;
use crate::output::Outputs;
use crate::record::{KEY_MATERIAL_MAX, KEYS_MAX, MerchantPut, RANGES_MAX, Record, Suspend};
use crate::rejection::{Ground, Rejection};
use crate::{Engine, Level};
use protocol::id::{MchId, ShortText};

/// The operator that the risk rules' freezes name.
pub const RISK_OPERATOR: &str = "risk.watcher";

/// How a new entry treats an existing entry of the same merchant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// The existing entry stays.
    Kept,
    /// It is replaced: settings that the new entry omits return to their defaults.
    Replaced,
    /// As [`Self::Replaced`], unless the merchant would lose its keys, or its limits to
    /// an entry that names none.
    Guarded {
        /// The new entry names limits.
        names_limits: bool,
    },
}

/// The effect of putting an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The merchant is new.
    Created,
    /// It has new settings.
    Replaced,
    /// It stays as it is.
    Kept,
}

impl Engine {
    /// A merchant as committed.
    pub fn merchant(&self, mch_id: &MchId) -> Option<&Merchant> {
        self.merchants.find(mch_id).map(|place| &self.merchants.at(place).merchant)
    }

    /// Validates an entry and returns the effect that it would have behind those that are proposed.
    ///
    /// # Errors
    /// The reason why the entry is refused.
    pub fn judge_entry(
        &self,
        merchant: &Merchant,
        existing: Existing,
    ) -> Result<Effect, Rejection> {
        let proposed = self.merchants.proposed.iter().map(|entry| &entry.merchant);
        let newest = proposed.rev().find(|known| known.mch_id == merchant.mch_id);
        let known = newest.or_else(|| self.merchant(&merchant.mch_id));
        if known.is_some() && existing == Existing::Kept {
            return Ok(Effect::Kept);
        }
        check_merchant(merchant)?;
        if let Some(name) =
            merchant.gateways.iter().find(|name| !self.config.gateways.contains(name))
        {
            return Err(
                Ground::Invalid.because(format!("there is no gateway {name} in [[gateways]]"))
            );
        }
        self.judge_level(&merchant.limits)?;
        let Some(known) = known else { return Ok(Effect::Created) };
        if let Existing::Guarded { names_limits } = existing
            && let Some(lost) = lost(known, merchant, names_limits)
        {
            return Err(Ground::Invalid.because(format!(
                "it would lose its {lost}, which the entry omits: include them, or use \
                 --replace"
            )));
        }
        Ok(Effect::Replaced)
    }

    /// Proposes an entry, unless the existing one is kept. `Ok(None)`: the answer comes with a
    /// record's commit.
    pub(crate) fn put_entry(
        &mut self,
        put: MerchantPut,
        (existing, ticket): (Existing, u64),
        now: Now,
        out: &mut Outputs,
    ) -> Result<Option<String>, Rejection> {
        if self.judge_entry(&put.merchant, existing)? == Effect::Kept {
            return Ok(self.keep_entry(&put.merchant.mch_id, ticket));
        }
        let merchant = put.merchant.clone();
        self.merchants.proposed.push_back(ProposedEntry { merchant, ticket, kept: 0 });
        self.leading.tickets.push_back(ticket);
        self.propose(now, &Record::MerchantPut(Box::new(put)), out);
        Ok(None)
    }

    /// Answers that a merchant is kept. If it is still being created, a change of leader can lose
    /// it, so the ticket waits behind that of its creation.
    fn keep_entry(&mut self, mch_id: &MchId, ticket: u64) -> Option<String> {
        if self.merchants.find(mch_id).is_some() {
            return Some(kept(mch_id));
        }
        let mut proposed = self.merchants.proposed.iter_mut();
        let creation = proposed.find(|entry| entry.merchant.mch_id == *mch_id)?;
        let at = self.leading.tickets.iter().position(|waiting| *waiting == creation.ticket)?;
        self.leading.tickets.insert(at + 1, ticket);
        creation.kept += 1;
        None
    }

    pub(crate) fn apply_merchant_put(&mut self, put: &MerchantPut, leads: bool, out: &mut Outputs) {
        let mch_id = put.merchant.mch_id;
        let before = self.merchants.find(&mch_id);
        let before = before.map(|place| &self.merchants.at(place).merchant);
        if before.is_some_and(|before| before.gateways != put.merchant.gateways) {
            self.outbox.look_again();
        }
        let answer = match before {
            None => "created",
            Some(before) if before.suspended.is_some() => "replaced; it stays suspended",
            Some(_) => "replaced",
        };
        let merchant = self.merchants.put(put.merchant.clone(), self.level);
        out.merchants.push(merchant.clone());
        self.need_keys_of_all();
        self.answer_ticket(leads, out, || format!("merchant {mch_id} {answer}"));
        let proposed = self.merchants.proposed.pop_front();
        for _ in 0..proposed.map_or(0, |entry| entry.kept) {
            self.answer_ticket(leads, out, || kept(&mch_id));
        }
    }

    /// Proposes to suspend or resume a merchant. `Ok(None)`: the answer comes with the commit.
    pub(crate) fn suspend(
        &mut self,
        wish: Suspend,
        ticket: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Result<Option<String>, Rejection> {
        let already = self.judge_suspend(&wish)?;
        if already.is_none() {
            self.leading.suspensions += 1;
            self.leading.tickets.push_back(ticket);
            self.propose(now, &Record::Suspend(wish), out);
        }
        Ok(already)
    }

    /// Refuses a freeze if an H record after block `read` is applied or proposed.
    pub(crate) fn judge_freeze(&self, read: u64) -> Result<(), Rejection> {
        let is_current = self.leading.suspensions == 0 && read >= self.last_suspension;
        if is_current { Ok(()) } else { Err(Ground::UnreadSuspension.into()) }
    }

    /// Validates a suspend or resume command. `Ok(Some)`: the merchant is already in that state.
    fn judge_suspend(&self, wish: &Suspend) -> Result<Option<String>, Rejection> {
        self.level.require(2)?;
        self.level.judge_note(&wish.note)?;
        let merchant = self.merchant(&wish.mch_id).ok_or(Ground::NoMerchant)?;
        Ok(match (&merchant.suspended, wish.suspended) {
            (Some(by), true) if !replaces(self.level, wish, by) => Some(format!(
                "merchant {} is suspended already, by {}: {}",
                wish.mch_id, by.operator, by.note
            )),
            (None, false) if merchant.status.pays() => {
                Some(format!("merchant {} is not suspended", wish.mch_id))
            }
            _ => None,
        })
    }

    pub(crate) fn apply_suspend(
        &mut self,
        wish: &Suspend,
        at_ms: u64,
        leads: bool,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        let place = self.merchants.find(&wish.mch_id).ok_or(ApplyError::UnknownMerchant)?;
        self.last_suspension = self.applied + 1;
        self.leading.suspensions = self.leading.suspensions.saturating_sub(leads.into());
        let merchant = &mut self.merchants.at_mut(place).merchant;
        let Suspend { operator, mch_id, note, suspended } = *wish;
        if suspended {
            let suspension = Suspension { operator, note, since_ms: at_ms };
            merchant.suspended.take_if(|by| replaces(self.level, wish, by));
            merchant.suspended.get_or_insert_with(|| Box::new(suspension));
        } else if merchant.suspended.take().is_none() && !merchant.status.pays() {
            // The entry's own status blocked payments.
            merchant.status = MerchantStatus::Active;
        }
        let (pays, status) = (merchant.status.pays(), merchant.status.name());
        self.answer_ticket(leads, out, || match (suspended, pays) {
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

/// Whether a person's suspension replaces a rule's freeze.
fn replaces(level: Level, new: &Suspend, old: &Suspension) -> bool {
    level.replaces_freezes()
        && old.operator.as_str() == RISK_OPERATOR
        && new.operator != old.operator
}

fn kept(mch_id: &MchId) -> String {
    format!("merchant {mch_id} kept as it is")
}

/// Names the settings that the merchant would lose because the new entry omits them.
fn lost(known: &Merchant, new: &Merchant, names_limits: bool) -> Option<&'static str> {
    let keys = !known.keys.is_empty() && new.keys.is_empty();
    let limits = known.limits != new.limits || !known.temporary.is_empty();
    match (keys, limits && !names_limits) {
        (true, true) => Some("keys and limits"),
        (true, false) => Some("keys"),
        (false, true) => Some("limits"),
        (false, false) => None,
    }
}

fn check_merchant(merchant: &Merchant) -> Result<(), Rejection> {
    check_limits(&merchant.limits)?;
    let keys = &merchant.keys;
    if keys.len() > KEYS_MAX {
        return Err(Ground::Invalid.because(format!("at most {KEYS_MAX} keys")));
    }
    if keys.iter().any(|key| key.key_id == 0 || key.material.len() > KEY_MATERIAL_MAX) {
        return Err(Ground::Invalid.because(format!(
            "key IDs start at 1, and a key has at most {KEY_MATERIAL_MAX} bytes"
        )));
    }
    if let [one, two] = keys.as_slice()
        && one.key_id == two.key_id
    {
        return Err(Ground::Invalid.because("two keys have the same ID"));
    }
    if merchant.gateways.len() > RANGES_MAX || merchant.addresses.len() > RANGES_MAX {
        return Err(Ground::Invalid
            .because(format!("at most {RANGES_MAX} gateways and {RANGES_MAX} address ranges")));
    }
    if merchant.gateways.iter().any(ShortText::is_empty) {
        return Err(Ground::Invalid.because("a gateway name is empty"));
    }
    if merchant.addresses.iter().any(|range| range.prefix_len > 128) {
        return Err(Ground::Invalid.because("an address prefix has at most 128 bits"));
    }
    Ok(())
}
