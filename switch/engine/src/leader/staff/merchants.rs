//! Operators' changes to merchants. A merchant's new *entry* (its keys, limits and other settings)
//! is validated against the existing one. A suspension is stored separately.
//!
//! A record replaces the whole entry, so the leader copies the values that are kept into it.

use super::check_limits;
use crate::merchant::{Amounts, CURRENCIES_MAX, Limits, Merchant, MerchantStatus, replaces_freeze};
use crate::record::{KEY_MATERIAL_MAX, KEYS_MAX, MerchantPut, RANGES_MAX, Record, Suspend};
use crate::{Engine, Now, Outputs, RejectKind, Rejection};
use protocol::id::{MchId, ShortText};

/// How a new entry treats an existing entry of the same merchant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfExists {
    /// The existing entry stays.
    Kept,
    /// The entry is replaced: settings that the new entry omits return to their defaults.
    Replaced,
    /// As [`Self::Replaced`], but rejected if the merchant would lose its keys or limits because
    /// the new entry has none. Omitted caps and maximums are kept.
    Guarded {
        /// Whether the new entry specifies limits.
        has_limits: bool,
        /// Whether it specifies the general `daily_cap`.
        has_cap: bool,
        /// Whether it specifies the general `single_max`.
        has_max: bool,
    },
}

/// The effect of putting an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The merchant is new.
    Created,
    /// The merchant has new settings.
    Replaced,
    /// The merchant is unchanged.
    Kept,
}

/// An entry that this leader has proposed.
pub(crate) struct ProposedEntry {
    pub(crate) merchant: Merchant,
    /// The ticket that identifies the command that proposed it.
    pub(crate) ticket: u64,
    /// How many later commands wait for this commit, to report that the entry is kept.
    pub(crate) waiting_commands: usize,
    /// The end of the response, which lists what was kept and removed.
    pub(crate) remarks: String,
}

impl Engine {
    /// Validates an entry and returns the effect that it would have after all proposed entries.
    ///
    /// # Errors
    /// The reason why the entry is rejected.
    pub fn check_merchant_entry(
        &self,
        merchant: &Merchant,
        existing: IfExists,
    ) -> Result<Effect, Rejection> {
        let known = self.newest_entry(&merchant.mch_id);
        if known.is_some() && existing == IfExists::Kept {
            return Ok(Effect::Kept);
        }
        check_merchant(merchant)?;
        if let Some(name) =
            merchant.gateways.iter().find(|name| !self.config.gateways.contains(name))
        {
            return Err(
                RejectKind::Invalid.because(format!("there is no gateway {name} in [[gateways]]"))
            );
        }
        self.check_limits_level(&merchant.limits)?;
        let Some(known) = known else { return Ok(Effect::Created) };
        if let IfExists::Guarded { has_limits, .. } = existing
            && let Some(lost) = lost_settings(known, merchant, has_limits)
        {
            return Err(RejectKind::Invalid.because(format!(
                "it would lose its {lost}, which the entry omits: include them, or use \
                 --replace"
            )));
        }
        Ok(Effect::Replaced)
    }

    fn newest_entry(&self, mch_id: &MchId) -> Option<&Merchant> {
        let mut proposed = self.leader.entries.iter().map(|entry| &entry.merchant);
        proposed.rfind(|known| known.mch_id == *mch_id).or_else(|| self.merchant(mch_id))
    }

    /// Proposes an entry, unless the existing one is kept. `Ok(None)` defers the response until a
    /// record commits.
    pub(super) fn put_entry(
        &mut self,
        mut put: MerchantPut,
        existing: IfExists,
        ticket: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Result<Option<String>, Rejection> {
        if self.check_merchant_entry(&put.merchant, existing)? == Effect::Kept {
            return Ok(self.keep_entry(&put.merchant.mch_id, ticket));
        }
        let mut remarks = String::new();
        if let Some(known) = self.newest_entry(&put.merchant.mch_id) {
            let kept = keep_caps(&known.limits, &mut put.merchant.limits, existing);
            let removed = removed_protections(known, &put.merchant, now.wall_us / 1000);
            for (verb, names) in
                [("kept", kept.join(", ")), ("warning: removed", removed.join(", "))]
            {
                if !names.is_empty() {
                    remarks += &format!("; {verb} {names}");
                }
            }
        }
        let merchant = put.merchant.clone();
        self.leader.entries.push_back(ProposedEntry {
            merchant,
            ticket,
            waiting_commands: 0,
            remarks,
        });
        self.leader.tickets.push_back(ticket);
        self.propose(now, &Record::MerchantPut(Box::new(put)), out);
        Ok(None)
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
        self.state.level.require(2)?;
        self.state.level.check_note(&request.note)?;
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

/// Names the settings that the merchant would lose because the new entry omits them.
fn lost_settings(known: &Merchant, new: &Merchant, has_limits: bool) -> Option<&'static str> {
    let keys = !known.keys.is_empty() && new.keys.is_empty();
    let limits = known.limits != new.limits || !known.temporary.is_empty();
    match (keys, limits && !has_limits) {
        (true, true) => Some("keys and limits"),
        (true, false) => Some("keys"),
        (false, true) => Some("limits"),
        (false, false) => None,
    }
}

/// Copies the caps and maximums that a guarded entry omits, and names them.
fn keep_caps(known: &Limits, new: &mut Limits, existing: IfExists) -> Vec<String> {
    let IfExists::Guarded { has_cap, has_max, .. } = existing else { return Vec::new() };
    let given = new.clone();
    new.daily_cap = if has_cap { new.daily_cap } else { known.daily_cap };
    new.single_max = if has_max { new.single_max } else { known.single_max };
    for &(currency, old) in &known.overrides {
        let old = Amounts { second_signature_from: None, ..old };
        match new.overrides.binary_search_by_key(&currency, |(of, _)| *of) {
            Ok(at) => {
                let own = &mut new.overrides[at].1;
                own.daily_cap = own.daily_cap.or(old.daily_cap);
                own.single_max = own.single_max.or(old.single_max);
            }
            Err(_) if old == Amounts::default() || new.overrides.len() == CURRENCIES_MAX => {}
            Err(at) => new.overrides.insert(at, (currency, old)),
        }
    }
    new.changed(&given).into_iter().map(|(name, ..)| name).collect()
}

/// Names the protections that the new entry ends.
fn removed_protections(known: &Merchant, new: &Merchant, now_ms: u64) -> Vec<&'static str> {
    let signs_twice = |it: &Limits| {
        it.second_signature_from > 0
            || it.overrides.iter().any(|it| it.1.second_signature_from > Some(0))
    };
    let is_gone = |currency| new.limits.overrides.iter().all(|(of, _)| *of != currency);
    let ends_zero = |rate: fn(&Limits) -> u32| rate(&known.limits) == 0 && rate(&new.limits) > 0;
    let is_active = |it: &Merchant| it.status == MerchantStatus::Active;
    let all = [
        ("the restricted status", !is_active(known) && is_active(new)),
        ("a rate of 0", ends_zero(|it| it.pay_per_minute) || ends_zero(|it| it.refund_per_minute)),
        ("utc_offset", known.limits.utc_offset_min != 0 && new.limits.utc_offset_min == 0),
        ("the gateway allowlist", !known.gateways.is_empty() && new.gateways.is_empty()),
        ("the address allowlist", !known.addresses.is_empty() && new.addresses.is_empty()),
        ("second_signature_from", signs_twice(&known.limits) && !signs_twice(&new.limits)),
        ("a currency's own limits", known.limits.overrides.iter().any(|(of, _)| is_gone(*of))),
        ("temporary limits", known.temporary.iter().any(|it| it.until_ms > now_ms)),
    ];
    all.into_iter().filter_map(|(name, is_removed)| is_removed.then_some(name)).collect()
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
