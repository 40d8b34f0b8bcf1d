//! Operators' changes to merchants: a new entry is validated against the existing one, and a
//! suspension is kept apart from the entry.
//!
//! A record replaces the entry as a whole, so the leader copies into it what is kept. Tested
//! in `tests/merchants.rs`.

use super::check_limits;
use crate::merchant::{Amounts, CURRENCIES_MAX, Limits, Merchant, MerchantStatus, replaces};
use crate::record::{KEY_MATERIAL_MAX, KEYS_MAX, MerchantPut, RANGES_MAX, Record, Suspend};
use crate::{Engine, Ground, Now, Outputs, Rejection};
use protocol::id::{MchId, ShortText};

/// How a new entry treats an existing entry of the same merchant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// The existing entry stays.
    Kept,
    /// It is replaced: settings that the new entry omits return to their defaults.
    Replaced,
    /// As [`Self::Replaced`], unless the merchant would lose its keys, or its limits to
    /// an entry that names none. Omitted caps and maximums are kept.
    Guarded {
        /// The new entry names limits.
        names_limits: bool,
        /// They include the general `daily_cap`.
        names_cap: bool,
        /// They include the general `single_max`.
        names_max: bool,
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

/// An entry that this leader has proposed.
pub(crate) struct ProposedEntry {
    pub(crate) merchant: Merchant,
    /// The ticket of its command.
    pub(crate) ticket: u64,
    /// How many commands wait behind that ticket to hear that the entry is kept.
    pub(crate) kept: usize,
    /// The end of the response: what it keeps and removes.
    pub(crate) remarks: String,
}

impl Engine {
    /// Validates an entry and returns the effect that it would have behind those that are proposed.
    ///
    /// # Errors
    /// The reason why the entry is refused.
    pub fn judge_entry(
        &self,
        merchant: &Merchant,
        existing: Existing,
    ) -> Result<Effect, Rejection> {
        let known = self.newest_entry(&merchant.mch_id);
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
        if let Existing::Guarded { names_limits, .. } = existing
            && let Some(lost) = lost(known, merchant, names_limits)
        {
            return Err(Ground::Invalid.because(format!(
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

    /// Proposes an entry, unless the existing one is kept. `Ok(None)`: the answer comes with a
    /// record's commit.
    pub(super) fn put_entry(
        &mut self,
        mut put: MerchantPut,
        (existing, ticket): (Existing, u64),
        now: Now,
        out: &mut Outputs,
    ) -> Result<Option<String>, Rejection> {
        if self.judge_entry(&put.merchant, existing)? == Effect::Kept {
            return Ok(self.keep_entry(&put.merchant.mch_id, ticket));
        }
        let mut remarks = String::new();
        if let Some(known) = self.newest_entry(&put.merchant.mch_id) {
            let kept = keep_caps(&known.limits, &mut put.merchant.limits, existing);
            let removed = removed_guards(known, &put.merchant, now.wall_us / 1000);
            for (verb, names) in
                [("kept", kept.join(", ")), ("warning: removed", removed.join(", "))]
            {
                if !names.is_empty() {
                    remarks += &format!("; {verb} {names}");
                }
            }
        }
        let merchant = put.merchant.clone();
        self.leader.entries.push_back(ProposedEntry { merchant, ticket, kept: 0, remarks });
        self.leader.tickets.push_back(ticket);
        self.propose(now, &Record::MerchantPut(Box::new(put)), out);
        Ok(None)
    }

    /// Answers that a merchant is kept. If it is still being created, a change of leader can lose
    /// it, so the ticket waits behind that of its creation.
    fn keep_entry(&mut self, mch_id: &MchId, ticket: u64) -> Option<String> {
        if self.state.merchants.find(mch_id).is_some() {
            return Some(kept(mch_id));
        }
        let mut proposed = self.leader.entries.iter_mut();
        let creation = proposed.find(|entry| entry.merchant.mch_id == *mch_id)?;
        let at = self.leader.tickets.iter().position(|waiting| *waiting == creation.ticket)?;
        self.leader.tickets.insert(at + 1, ticket);
        creation.kept += 1;
        None
    }

    /// Proposes to suspend or resume a merchant. `Ok(None)`: the answer comes with the commit.
    pub(super) fn suspend(
        &mut self,
        wish: Suspend,
        ticket: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Result<Option<String>, Rejection> {
        let already = self.judge_suspend(&wish)?;
        if already.is_none() {
            self.leader.suspensions += 1;
            self.leader.tickets.push_back(ticket);
            self.propose(now, &Record::Suspend(wish), out);
        }
        Ok(already)
    }

    /// Refuses a freeze if an H record after block `read` is applied or proposed.
    pub(crate) fn judge_freeze(&self, read: u64) -> Result<(), Rejection> {
        let is_current = self.leader.suspensions == 0 && read >= self.state.last_suspension;
        if is_current { Ok(()) } else { Err(Ground::UnreadSuspension.into()) }
    }

    /// Validates a suspend or resume command. `Ok(Some)`: the merchant is already in that state.
    fn judge_suspend(&self, wish: &Suspend) -> Result<Option<String>, Rejection> {
        self.state.level.require(2)?;
        self.state.level.judge_note(&wish.note)?;
        let merchant = self.merchant(&wish.mch_id).ok_or(Ground::NoMerchant)?;
        Ok(match (&merchant.suspended, wish.suspended) {
            (Some(by), true) if !replaces(self.state.level, wish, by) => Some(format!(
                "merchant {} is suspended already, by {}: {}",
                wish.mch_id, by.operator, by.note
            )),
            (None, false) if merchant.status.pays() => {
                Some(format!("merchant {} is not suspended", wish.mch_id))
            }
            _ => None,
        })
    }
}

pub(crate) fn kept(mch_id: &MchId) -> String {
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

/// Copies the caps and maximums that a guarded entry omits, and names them.
fn keep_caps(known: &Limits, new: &mut Limits, existing: Existing) -> Vec<String> {
    let Existing::Guarded { names_cap, names_max, .. } = existing else { return Vec::new() };
    let given = new.clone();
    new.daily_cap = if names_cap { new.daily_cap } else { known.daily_cap };
    new.single_max = if names_max { new.single_max } else { known.single_max };
    for &(currency, old) in &known.own {
        let old = Amounts { second_signature_from: None, ..old };
        match new.own.binary_search_by_key(&currency, |(of, _)| *of) {
            Ok(at) => {
                let own = &mut new.own[at].1;
                own.daily_cap = own.daily_cap.or(old.daily_cap);
                own.single_max = own.single_max.or(old.single_max);
            }
            Err(_) if old == Amounts::default() || new.own.len() == CURRENCIES_MAX => {}
            Err(at) => new.own.insert(at, (currency, old)),
        }
    }
    new.changed(&given).into_iter().map(|(name, ..)| name).collect()
}

/// Names the protections that the new entry ends.
fn removed_guards(known: &Merchant, new: &Merchant, now_ms: u64) -> Vec<&'static str> {
    let signs_twice = |it: &Limits| {
        it.second_signature_from > 0 || it.own.iter().any(|it| it.1.second_signature_from > Some(0))
    };
    let is_gone = |currency| new.limits.own.iter().all(|(of, _)| *of != currency);
    let ends_zero = |rate: fn(&Limits) -> u32| rate(&known.limits) == 0 && rate(&new.limits) > 0;
    let is_active = |it: &Merchant| it.status == MerchantStatus::Active;
    let all = [
        ("the restricted status", !is_active(known) && is_active(new)),
        ("a rate of 0", ends_zero(|it| it.pay_per_minute) || ends_zero(|it| it.refund_per_minute)),
        ("utc_offset", known.limits.utc_offset_min != 0 && new.limits.utc_offset_min == 0),
        ("the gateway allowlist", !known.gateways.is_empty() && new.gateways.is_empty()),
        ("the address allowlist", !known.addresses.is_empty() && new.addresses.is_empty()),
        ("second_signature_from", signs_twice(&known.limits) && !signs_twice(&new.limits)),
        ("a currency's own limits", known.limits.own.iter().any(|(of, _)| is_gone(*of))),
        ("temporary limits", known.temporary.iter().any(|it| it.until_ms > now_ms)),
    ];
    all.into_iter().filter_map(|(name, is_removed)| is_removed.then_some(name)).collect()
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
