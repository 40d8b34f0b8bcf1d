//! A shard's merchants: keys, status, allowed gateways and addresses, limits. Part of the
//! replicated state; changed only by admin records.

use crate::record::Suspend;
use crate::settings::{Kind, Settings};
use crate::text::Note;
use crate::{Level, RejectKind, Rejection};
use books::offset_text;
use protocol::id::{MchId, ShortText};
use protocol::money::Currency;

/// The operations that a merchant is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum MerchantStatus {
    /// All operations.
    Active = 1,
    /// All operations, but the limit for a single payment is halved.
    Limited = 2,
    /// No new payments. Refunds, queries and closes still work.
    Suspended = 3,
    /// No new payments until an operator activates it. Refunds, queries and closes still work.
    Dormant = 4,
}

impl MerchantStatus {
    /// Whether new payments are possible.
    pub fn allows_payments(self) -> bool {
        matches!(self, Self::Active | Self::Limited)
    }

    /// The status's name in files and responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Limited => "limited",
            Self::Suspended => "suspended",
            Self::Dormant => "dormant",
        }
    }
}

/// An operator's suspension of a merchant: no new payments, regardless of the entry's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspension {
    /// The operator who suspended the merchant.
    pub operator: ShortText,
    /// The reason, such as a ticket number.
    pub note: Note,
    /// The start of the suspension, in Unix milliseconds.
    pub since_ms: u64,
}

/// A key's signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum KeyKind {
    /// HMAC-SHA256 with a shared secret.
    HmacSha256 = 1,
    /// Ed25519 public key.
    Ed25519 = 2,
}

/// One key of a merchant. Secrets are wrapped (encrypted) by the deployment's key-encryption key
/// before they get here: the engine and the log never hold them in clear.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MerchantKey {
    /// Key id on the wire; never 0.
    pub key_id: u32,
    /// The signature algorithm.
    pub kind: KeyKind,
    /// Wrapped secret or public key, at most 128 bytes.
    pub material: Vec<u8>,
}

/// An address range: `prefix_len` leading bits of `address` (IPv4 mapped).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    /// Address.
    pub address: [u8; 16],
    /// The prefix length in bits, from 0 to 128.
    pub prefix_len: u8,
}

/// Rates and caps. A zero rate forbids the operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Payments per minute.
    pub pay_per_minute: u32,
    /// Queries (and refund queries) per minute.
    pub query_per_minute: u32,
    /// Refunds, profit shares and reversals of paid payments per minute.
    pub refund_per_minute: u32,
    /// How many operations may arrive at once before the rate applies.
    pub burst: u32,
    /// The cap on a day's accepted payments per currency, in minor units, or 0 for no cap.
    pub daily_cap: i64,
    /// The largest single payment in minor units, or 0 for no limit.
    pub single_max: i64,
    /// The amount from which a second signature is required, or 0 for never.
    pub second_signature_from: i64,
    /// Overrides of the amount limits, sorted by currency. At most [`CURRENCIES_MAX`].
    pub overrides: Vec<(Currency, Amounts)>,
    /// The merchant's offset from UTC in minutes, which sets the start of its day.
    pub utc_offset_min: i16,
}

/// The maximum number of currencies with their own amount limits.
pub const CURRENCIES_MAX: usize = 16;
/// The maximum number of distinct end times among a merchant's temporary limits.
pub const TEMPORARY_MAX: usize = 8;

/// Optional amount limits in minor units, where 0 means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amounts {
    /// As [`Limits::daily_cap`].
    pub daily_cap: Option<i64>,
    /// As [`Limits::single_max`].
    pub single_max: Option<i64>,
    /// As [`Limits::second_signature_from`].
    pub second_signature_from: Option<i64>,
}

impl Amounts {
    /// These amounts, with the absent ones taken from `other`.
    pub(crate) fn or(self, other: Self) -> Self {
        Self {
            daily_cap: self.daily_cap.or(other.daily_cap),
            single_max: self.single_max.or(other.single_max),
            second_signature_from: self.second_signature_from.or(other.second_signature_from),
        }
    }
}

/// The amount limits in force for one currency, in minor units, where 0 means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) daily_cap: i64,
    pub(crate) single_max: i64,
    pub(crate) second_signature_from: i64,
}

impl Limits {
    /// The `utc_offset_min` of a new entry that states none. The leader replaces it with the
    /// cluster's offset, so no record contains it.
    pub const CLUSTER_OFFSET: i16 = i16::MIN;

    /// The limits after these changes.
    #[must_use]
    pub fn with(mut self, changes: &[LimitsChange]) -> Self {
        changes.iter().for_each(|change| change.apply(&mut self));
        self
    }

    /// A currency's overrides.
    #[inline]
    pub(crate) fn own(&self, currency: Currency) -> Amounts {
        let own = self.overrides.iter().find(|(of, _)| *of == currency);
        own.map_or(Amounts::default(), |(_, amounts)| *amounts)
    }

    /// The amount limits for a currency, with its overrides applied.
    #[inline]
    pub(crate) fn bounds(&self, currency: Currency) -> Bounds {
        let own = self.own(currency);
        Bounds {
            daily_cap: own.daily_cap.unwrap_or(self.daily_cap),
            single_max: own.single_max.unwrap_or(self.single_max),
            second_signature_from: own.second_signature_from.unwrap_or(self.second_signature_from),
        }
    }

    /// Every limit's name and value, for display. General amount limits are in minor units.
    pub fn rows(&self) -> Vec<(String, String)> {
        let general = |amount| match amount {
            0 => "none".to_owned(),
            amount => format!("{amount} minor units"),
        };
        let mut rows = vec![
            ("pay_per_minute".to_owned(), self.pay_per_minute.to_string()),
            ("query_per_minute".to_owned(), self.query_per_minute.to_string()),
            ("refund_per_minute".to_owned(), self.refund_per_minute.to_string()),
            ("burst".to_owned(), self.burst.to_string()),
            ("daily_cap".to_owned(), general(self.daily_cap)),
            ("single_max".to_owned(), general(self.single_max)),
            ("second_signature_from".to_owned(), general(self.second_signature_from)),
            ("utc_offset".to_owned(), offset_text(self.utc_offset_min)),
        ];
        for (currency, own) in &self.overrides {
            let own = [
                ("daily_cap", own.daily_cap),
                ("single_max", own.single_max),
                ("second_signature_from", own.second_signature_from),
            ];
            rows.extend(own.into_iter().filter_map(|(name, amount)| {
                let amount = match amount? {
                    0 => "none".to_owned(),
                    amount => currency.display(amount).to_string(),
                };
                Some((format!("{currency} {name}"), amount))
            }));
        }
        rows
    }

    /// The limits that differ from `before`, as name, old value and new value. A missing
    /// per-currency limit is shown as following the general one.
    pub fn changed(&self, before: &Self) -> Vec<(String, String, String)> {
        const FOR_ALL: &str = "same as the general limit";
        let (old, new) = (before.rows(), self.rows());
        let value = |rows: &[(String, String)], name: &String| {
            let row = rows.iter().find(|(known, _)| known == name);
            row.map_or(FOR_ALL.to_owned(), |(_, value)| value.clone())
        };
        let gone = old.iter().filter(|(name, _)| new.iter().all(|(known, _)| known != name));
        let names = new.iter().chain(gone).map(|(name, _)| name);
        let rows = names.map(|name| (name.clone(), value(&old, name), value(&new, name)));
        rows.filter(|(_, old, new)| old != new).collect()
    }

    /// Whether format level 1 can hold these limits.
    pub(crate) fn fits_level_1(&self) -> bool {
        self.overrides.is_empty() && self.utc_offset_min == 0
    }
}

/// An operator's change to some limits; the others stay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitsChange {
    /// As [`Limits::pay_per_minute`].
    pub pay_per_minute: Option<u32>,
    /// As [`Limits::query_per_minute`].
    pub query_per_minute: Option<u32>,
    /// As [`Limits::refund_per_minute`].
    pub refund_per_minute: Option<u32>,
    /// As [`Limits::burst`].
    pub burst: Option<u32>,
    /// Amounts: the general ones, or those of `currency`.
    pub amounts: Amounts,
    /// The currency that `amounts` are for.
    pub currency: Option<Currency>,
    /// Whether to clear the currency's overrides first.
    pub clear_overrides: bool,
    /// As [`Limits::utc_offset_min`].
    pub utc_offset_min: Option<i16>,
}

impl LimitsChange {
    fn apply(&self, limits: &mut Limits) {
        set(&mut limits.pay_per_minute, self.pay_per_minute);
        set(&mut limits.query_per_minute, self.query_per_minute);
        set(&mut limits.refund_per_minute, self.refund_per_minute);
        set(&mut limits.burst, self.burst);
        set(&mut limits.utc_offset_min, self.utc_offset_min);
        let Some(currency) = self.currency else {
            set(&mut limits.daily_cap, self.amounts.daily_cap);
            set(&mut limits.single_max, self.amounts.single_max);
            set(&mut limits.second_signature_from, self.amounts.second_signature_from);
            return;
        };
        let index = limits.overrides.partition_point(|(of, _)| *of < currency);
        let known = limits.overrides.get(index).is_some_and(|(of, _)| *of == currency);
        let before = if known { limits.overrides.remove(index).1 } else { Amounts::default() };
        let before = if self.clear_overrides { Amounts::default() } else { before };
        let amounts = self.amounts.or(before);
        if amounts != Amounts::default() {
            limits.overrides.insert(index, (currency, amounts));
        }
    }
}

fn set<T>(value: &mut T, change: Option<T>) {
    if let Some(change) = change {
        *value = change;
    }
}

/// Limits that expire automatically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TemporaryLimits {
    /// When they end, Unix milliseconds.
    pub until_ms: u64,
    /// The limits in force from the end of the previous set until `until_ms`.
    pub limits: Limits,
}

/// A merchant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merchant {
    /// The merchant ID.
    pub mch_id: MchId,
    /// The configured status, without regard to a suspension.
    pub status: MerchantStatus,
    /// At most two live keys.
    pub keys: Vec<MerchantKey>,
    /// The gateways that may act for the merchant, at most 16. If empty, all may.
    pub gateways: Vec<ShortText>,
    /// The address ranges that its gateways may connect from, at most 16. If empty, any.
    pub addresses: Vec<AddressRange>,
    /// The permanent limits.
    pub limits: Limits,
    /// Temporary limits, earliest end first. Empty in a new record.
    pub temporary: Vec<TemporaryLimits>,
    /// Its suspension. `None` in a new record: it is inherited from the replaced entry.
    pub suspended: Option<Box<Suspension>>,
    /// Its name, tokens, webhook and other settings. A new entry keeps them.
    pub settings: Settings,
}

impl Merchant {
    /// Its display name.
    pub fn name(&self) -> Option<&str> {
        self.settings.get(Kind::Name, "").map(|setting| setting.value)
    }

    /// The effective status, including a suspension.
    pub fn status_now(&self) -> MerchantStatus {
        if self.suspended.is_some() { MerchantStatus::Suspended } else { self.status }
    }

    /// The limits in force at a Unix time.
    #[inline]
    pub fn limits_at(&self, wall_ms: u64) -> &Limits {
        let temporary = self.temporary.iter().find(|temporary| wall_ms < temporary.until_ms);
        temporary.map_or(&self.limits, |temporary| &temporary.limits)
    }

    /// Shortens a limit's retry delay if temporary limits end sooner.
    pub(crate) fn retry_ms(&self, wait_ms: u32, wall_ms: u64) -> u32 {
        let next = self.temporary.iter().find(|temporary| wall_ms < temporary.until_ms);
        next.map_or(wait_ms, |it| (it.until_ms - wall_ms).min(wait_ms.into()) as u32)
    }

    /// Describes how the limits differ from `before`: the permanent limits for a permanent change,
    /// the limits in force for a temporary one.
    pub(crate) fn describe_limit_change(&self, before: &Self, until_ms: u64, at_ms: u64) -> String {
        let changed = match until_ms {
            0 => self.limits.changed(&before.limits),
            _ => self.limits_at(at_ms).changed(before.limits_at(at_ms)),
        };
        let changed: Vec<_> =
            changed.iter().map(|(name, old, new)| format!("{name} {new} (was {old})")).collect();
        match changed.as_slice() {
            [] => format!("limits of {} are unchanged", self.mch_id),
            changed => format!("limits of {}: {}", self.mch_id, changed.join(", ")),
        }
    }

    /// Sets complete limits, as in records of format level 1, and drops any temporary limits.
    pub(crate) fn put_limits(&mut self, limits: Limits, until_ms: u64) {
        self.temporary.clear();
        match until_ms {
            0 => self.limits = limits,
            _ => self.temporary.push(TemporaryLimits { until_ms, limits }),
        }
    }

    /// The merchant with a change that holds from now until `until_ms` (or permanently, if that is
    /// 0). Every limit is a function of time: a change affects only the limits that it names, and
    /// only while it lasts.
    ///
    /// # Errors
    /// There would be too many end times, or too many currencies.
    pub(crate) fn with_limits(
        &self,
        change: &LimitsChange,
        until_ms: u64,
        now_ms: u64,
    ) -> Result<Self, Rejection> {
        let mut changed = self.clone();
        let temporary = &mut changed.temporary;
        temporary.retain(|temporary| temporary.until_ms > now_ms);
        let end = match until_ms {
            0 => temporary.len(),
            _ => temporary.partition_point(|temporary| temporary.until_ms < until_ms),
        };
        let ends = temporary.get(end).is_some_and(|temporary| temporary.until_ms == until_ms);
        if until_ms != 0 && !ends {
            let limits = temporary.get(end).map_or(&changed.limits, |next| &next.limits).clone();
            temporary.insert(end, TemporaryLimits { until_ms, limits });
        }
        if until_ms == 0 {
            change.apply(&mut changed.limits);
        }
        let lasts = temporary.len().min(end + 1);
        temporary[..lasts].iter_mut().for_each(|temporary| change.apply(&mut temporary.limits));
        if temporary.len() > TEMPORARY_MAX {
            return Err(RejectKind::TooManyLimits
                .because(format!("temporary limits can have at most {TEMPORARY_MAX} end times")));
        }
        let too_many = |limits: &Limits| limits.overrides.len() > CURRENCIES_MAX;
        if too_many(&changed.limits)
            || temporary.iter().any(|temporary| too_many(&temporary.limits))
        {
            return Err(RejectKind::TooManyLimits.because(format!(
                "at most {CURRENCIES_MAX} currencies can have their own limits"
            )));
        }
        Ok(changed)
    }

    /// Suspends or resumes the merchant.
    pub(crate) fn suspend(&mut self, record: &Suspend, since_ms: u64, level: Level) {
        let Suspend { operator, note, suspended, .. } = *record;
        if suspended {
            self.suspended.take_if(|by| replaces_freeze(level, record, by));
            self.suspended.get_or_insert_with(|| Box::new(Suspension { operator, note, since_ms }));
        } else if self.suspended.take().is_none() && !self.status.allows_payments() {
            // The entry's own status blocked payments.
            self.status = MerchantStatus::Active;
        }
    }

    /// Whether the merchant gets events for refunds whose IDs it has never seen.
    pub fn wants_external_events(&self) -> bool {
        self.settings.get(Kind::Policy, EXTERNAL_REFUND_EVENTS).is_some()
    }
}

/// The name of the [`Kind::Policy`] setting that enables events for external refunds.
pub const EXTERNAL_REFUND_EVENTS: &str = "external_refund_events";
/// The operator name under which risk rules freeze a merchant.
pub const RISK_OPERATOR: &str = "risk.watcher";

/// Whether a person's suspension replaces a rule's freeze.
pub(crate) fn replaces_freeze(level: Level, new: &Suspend, old: &Suspension) -> bool {
    level.replaces_freezes()
        && old.operator.as_str() == RISK_OPERATOR
        && new.operator != old.operator
}
