//! Checks the payments that the log accepted against the merchants' limits.
//!
//! The model is independent of the switch's: a token bucket of `burst` payments that refills at the
//! rate, and a sum per day, both driven by the log's timestamps. A changed rule does not apply to
//! requests already in flight, so for a while the old and the new rule may both be in use.

mod caps;

use super::log::Status;
use caps::{CurrencyCode, DailySums, day_of};
use protocol::id::MchId;
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap};

/// Those of a merchant's limits that apply to payments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Limits {
    /// The sustained rate, in payments per minute.
    pub(crate) pay_per_minute: u32,
    /// The number of payments that may arrive at once.
    pub(crate) burst: u32,
    /// The maximum sum per day in minor units, or 0 for no limit.
    pub(crate) daily_cap: i64,
    /// The maximum amount of a payment in minor units, or 0 for no limit.
    pub(crate) single_max: i64,
    /// Limits per currency, which override the two above.
    #[serde(default)]
    pub(crate) own: BTreeMap<String, Amounts>,
    /// Minutes that the merchant's clocks are ahead of UTC.
    #[serde(default)]
    pub(crate) utc_offset_min: i64,
}

/// One currency's overrides of the amount limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Amounts {
    daily_cap: Option<i64>,
    single_max: Option<i64>,
}

/// A partial update of the limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Change {
    pay_per_minute: Option<u32>,
    burst: Option<u32>,
    daily_cap: Option<i64>,
    single_max: Option<i64>,
    /// The currency that the amounts are for.
    currency: Option<String>,
    /// Clears the currency's existing amounts first.
    #[serde(default)]
    forget: bool,
    utc_offset_min: Option<i64>,
}

impl Limits {
    /// The day's cap and the largest payment in a currency.
    fn amounts(&self, currency: &str) -> (i64, i64) {
        let own = self.own.get(currency).copied().unwrap_or_default();
        (own.daily_cap.unwrap_or(self.daily_cap), own.single_max.unwrap_or(self.single_max))
    }

    fn with(mut self, change: &Change) -> Self {
        self.pay_per_minute = change.pay_per_minute.unwrap_or(self.pay_per_minute);
        self.burst = change.burst.unwrap_or(self.burst);
        self.utc_offset_min = change.utc_offset_min.unwrap_or(self.utc_offset_min);
        if let Some(currency) = &change.currency {
            let own = self.own.entry(currency.clone()).or_default();
            let before = if change.forget { Amounts::default() } else { *own };
            own.daily_cap = change.daily_cap.or(before.daily_cap);
            own.single_max = change.single_max.or(before.single_max);
        } else {
            self.daily_cap = change.daily_cap.unwrap_or(self.daily_cap);
            self.single_max = change.single_max.unwrap_or(self.single_max);
        }
        self
    }
}

/// A record's edit of the limits.
pub(super) enum Edit<'a> {
    /// Replaces all limits.
    Whole(&'a Limits),
    /// Changes some limits.
    Part(&'a Change),
}

/// An accepted payment.
#[derive(Clone, Copy)]
pub(super) struct Pay<'a> {
    pub(super) shard: u16,
    pub(super) sequence: u64,
    pub(super) mch_id: MchId,
    pub(super) amount: i64,
    pub(super) currency: &'a str,
    pub(super) at_us: u64,
    /// Whether the payment comes from the checkout, to which the API's rate limit does not apply.
    pub(super) is_try: bool,
}

/// How long after a rule change payments admitted under the old rule may arrive, microseconds.
const GRACE_US: u64 = 10_000_000;
/// Tolerated payments above the rate, because timestamps are rounded to whole microseconds.
const SLACK: f64 = 1.0;
const MINUTE_US: f64 = 60e6;
const DAY_US: u64 = 86_400_000_000;
const HOUR_US: u64 = 3_600_000_000;

struct Merchant {
    status: Status,
    /// Suspended by an operator, regardless of `status`.
    suspended: bool,
    /// The limits in force at the last payment.
    limits: Limits,
    /// The base limits, and the later changes in order, each with its expiry in Unix microseconds.
    base: Limits,
    changes: Vec<(Change, u64)>,
    changed_us: u64,
    tokens: f64,
    last_us: u64,
    /// For format level 1: the latest day, and its sum over all currencies.
    day: u64,
    sum: i64,
    days: DailySums,
}

/// Where a payment under a cap is counted.
struct Counted {
    mch_id: MchId,
    day: i64,
    currency: CurrencyCode,
    amount: i64,
}

/// A shard's format level and latest timestamp.
#[derive(Default)]
struct Shard {
    level: u16,
    last_us: u64,
}

/// All merchants' limits. They are kept per shard, since each shard's log defines its own.
#[derive(Default)]
pub(super) struct Merchants {
    known: HashMap<(u16, MchId), Merchant>,
    shards: HashMap<u16, Shard>,
    /// Payments under a cap that have not ended, by shard and sequence.
    open: HashMap<(u16, u64), Counted>,
}

impl Merchants {
    /// Returns a shard's format level, or 0 if its log has not set one yet.
    pub(super) fn level_of(&self, shard: u16) -> u16 {
        self.shards.get(&shard).map_or(0, |state| state.level)
    }

    /// Sets the format level whose rules apply from now on.
    pub(super) fn set_level(&mut self, shard: u16, level: u16) {
        self.shards.entry(shard).or_default().level = level;
    }

    /// Creates or replaces a merchant.
    pub(super) fn put(
        &mut self,
        shard: u16,
        mch_id: MchId,
        status: Status,
        limits: &Limits,
        at_us: u64,
    ) {
        let known = self.known.remove(&(shard, mch_id));
        // A merchant's first record needs no grace period: no earlier rule admitted payments.
        let changed_us = if known.is_some() { at_us } else { 0 };
        let suspended = known.as_ref().is_some_and(|known| known.suspended);
        let (day, sum, days) = known.map_or_else(Default::default, |m| (m.day, m.sum, m.days));
        let merchant = Merchant {
            status,
            suspended,
            limits: limits.clone(),
            base: limits.clone(),
            changes: Vec::new(),
            changed_us,
            tokens: f64::from(limits.burst.max(1)),
            last_us: at_us,
            day,
            sum,
            days,
        };
        self.known.insert((shard, mch_id), merchant);
    }

    /// Applies an operator's suspension or resumption. Resuming a merchant that is not suspended
    /// clears `Status::Blocked` instead, so one that is both must be resumed twice.
    pub(super) fn suspend(&mut self, shard: u16, mch_id: MchId, suspended: bool, at_us: u64) {
        let Some(merchant) = self.known.get_mut(&(shard, mch_id)) else { return };
        let was = std::mem::replace(&mut merchant.suspended, suspended);
        if !suspended && !was && merchant.status == Status::Blocked {
            merchant.status = Status::Active;
        }
        merchant.changed_us = at_us.max(1);
    }

    /// Applies a change of limits until `until_ms`, or permanently if that is 0.
    pub(super) fn set_limits(
        &mut self,
        shard: u16,
        mch_id: MchId,
        edit: Edit<'_>,
        until_ms: u64,
        at_us: u64,
    ) {
        let Some(merchant) = self.known.get_mut(&(shard, mch_id)) else { return };
        let until_us = if until_ms == 0 { u64::MAX } else { until_ms.saturating_mul(1_000) };
        match edit {
            Edit::Part(change) => merchant.changes.push((change.clone(), until_us)),
            Edit::Whole(limits) => {
                merchant.changes.clear();
                if until_ms == 0 {
                    merchant.base = limits.clone();
                } else {
                    merchant.changes.push((limits.into(), until_us));
                }
            }
        }
        merchant.change(merchant.limits_at(at_us), at_us);
    }

    /// Checks an accepted payment and returns the violation, if any.
    pub(super) fn check_payment(&mut self, pay: Pay<'_>) -> Option<String> {
        let Pay { shard, mch_id, amount, at_us, .. } = pay;
        let by_currency = self.note_time(shard, at_us) >= 2;
        // A log without merchant records says nothing about limits.
        let merchant = self.known.get_mut(&(shard, mch_id))?;
        merchant.expire(at_us);
        let (daily_cap, single_max) = merchant.limits.amounts(pay.currency);
        let over_rate = !pay.is_try && merchant.take(at_us);
        let mut sum = merchant.add(amount, at_us);
        if by_currency && daily_cap > 0 {
            let currency = letters(pay.currency);
            let day = day_of(at_us, merchant.limits.utc_offset_min);
            sum = merchant.days.add(day, currency, amount);
            self.open.insert((shard, pay.sequence), Counted { mch_id, day, currency, amount });
        }
        if at_us < merchant.changed_us.saturating_add(GRACE_US) && merchant.changed_us > 0 {
            return None;
        }
        let max = match merchant.status {
            _ if merchant.suspended => {
                return Some(format!("payment accepted from {mch_id}, which is suspended"));
            }
            Status::Blocked => {
                return Some(format!(
                    "payment accepted from {mch_id}, which is not allowed to take payments"
                ));
            }
            Status::Active => single_max,
            Status::Limited if single_max > 0 => (single_max / 2).max(1),
            Status::Limited => 0,
        };
        if max > 0 && amount > max {
            return Some(format!(
                "{amount} accepted from {mch_id}, whose limit per payment is {max}"
            ));
        }
        if daily_cap > 0 && sum > daily_cap {
            return Some(format!(
                "{sum} accepted from {mch_id} in a day, above its daily cap of {daily_cap}"
            ));
        }
        let Limits { pay_per_minute, burst, .. } = merchant.limits;
        over_rate.then(|| {
            format!(
                "{mch_id} exceeded its rate limit of {pay_per_minute} payments a minute (burst \
                 {burst})"
            )
        })
    }

    /// Notes the end of a payment, and frees its part of the daily cap if it was not paid.
    pub(super) fn note_end(&mut self, shard: u16, sequence: u64, paid: bool) {
        let Some(counted) = self.open.remove(&(shard, sequence)).filter(|_| !paid) else { return };
        if let Some(merchant) = self.known.get_mut(&(shard, counted.mch_id)) {
            merchant.days.release(counted.day, counted.currency, counted.amount);
        }
    }

    /// Notes the shard's time, and returns its level.
    fn note_time(&mut self, shard: u16, at_us: u64) -> u16 {
        let state = self.shards.entry(shard).or_default();
        let rewound = at_us.saturating_add(HOUR_US) < std::mem::replace(&mut state.last_us, at_us);
        if rewound {
            let in_shard = self.known.iter_mut().filter(|((of, _), _)| *of == shard);
            in_shard.for_each(|(_, merchant)| merchant.days.forget_after(at_us));
        }
        state.level
    }
}

fn letters(currency: &str) -> CurrencyCode {
    let mut letters = [0; 3];
    letters.iter_mut().zip(currency.bytes()).for_each(|(slot, byte)| *slot = byte);
    letters
}

impl From<&Limits> for Change {
    fn from(limits: &Limits) -> Self {
        Self {
            pay_per_minute: Some(limits.pay_per_minute),
            burst: Some(limits.burst),
            daily_cap: Some(limits.daily_cap),
            single_max: Some(limits.single_max),
            ..Self::default()
        }
    }
}

impl Merchant {
    /// The limits at a time: the base limits with all unexpired changes applied in order.
    fn limits_at(&self, at_us: u64) -> Limits {
        let last = self.changes.iter().filter(|(_, until)| at_us < *until);
        last.fold(self.base.clone(), |limits, (change, _)| limits.with(change))
    }

    fn change(&mut self, limits: Limits, at_us: u64) {
        self.tokens = f64::from(limits.burst.max(1));
        self.limits = limits;
        self.changed_us = at_us.max(1);
        self.last_us = at_us;
    }

    /// Drops expired changes, which restores the previous limits.
    fn expire(&mut self, at_us: u64) {
        let ends = self.changes.iter().map(|(_, until)| *until).filter(|until| *until <= at_us);
        if let Some(until_us) = ends.max() {
            let limits = self.limits_at(at_us);
            self.changes.retain(|(_, until)| at_us < *until);
            self.change(limits, until_us);
        }
    }

    /// Takes a token from the bucket, and returns whether the rate is exceeded.
    fn take(&mut self, at_us: u64) -> bool {
        let max = f64::from(self.limits.burst.max(1));
        if at_us < self.last_us {
            // The clock went back after a change of leader. One payment is let through, and the
            // rate counts on from there.
            self.tokens = self.tokens.max(1.0);
        }
        let passed = at_us.saturating_sub(self.last_us) as f64;
        let filled = passed * f64::from(self.limits.pay_per_minute) / MINUTE_US;
        self.last_us = at_us;
        self.tokens = (self.tokens + filled).min(max) - 1.0;
        let over = self.tokens < -SLACK;
        // Cap the deficit, so that an excess is reported only once.
        self.tokens = self.tokens.max(-SLACK);
        over
    }

    /// Adds to the day's sum. A clock that goes back never restarts a day.
    fn add(&mut self, amount: i64, at_us: u64) -> i64 {
        let day = at_us / DAY_US;
        if day > self.day {
            (self.day, self.sum) = (day, 0);
        }
        self.sum = self.sum.saturating_add(amount);
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON_US: u64 = 20_000 * DAY_US + DAY_US / 2;
    const SECOND_US: u64 = 1_000_000;

    fn id() -> MchId {
        MchId::parse(b"M1").unwrap()
    }

    fn merchants(status: Status, limits: Limits) -> Merchants {
        let mut merchants = Merchants::default();
        merchants.put(3, id(), status, &limits, NOON_US);
        merchants
    }

    fn limits() -> Limits {
        Limits { pay_per_minute: 60, burst: 5, ..Limits::default() }
    }

    fn pay(merchants: &mut Merchants, amount: i64, at_us: u64) -> Option<String> {
        let pay = Pay {
            shard: 3,
            sequence: 1,
            mch_id: id(),
            amount,
            currency: "CNY",
            at_us,
            is_try: false,
        };
        merchants.check_payment(pay)
    }

    #[test]
    fn the_rate_allows_a_burst_and_then_one_payment_per_interval() {
        let mut merchants = merchants(Status::Active, limits());
        let mut pay = |at_us| pay(&mut merchants, 1, NOON_US + at_us).is_some();
        assert!((0..5).all(|_| !pay(0)));
        for second in 1..100 {
            assert!(!pay(second * SECOND_US));
        }
        // One extra payment is tolerated for timestamp rounding; the next is a violation.
        assert!(!pay(99 * SECOND_US) && pay(99 * SECOND_US));
        assert!(!pay(100 * SECOND_US), "told once");
    }

    #[test]
    fn a_suspension_overrides_the_merchants_status() {
        let mut merchants = merchants(Status::Active, limits());
        let later = |minutes: u64| NOON_US + minutes * 60 * SECOND_US;
        merchants.suspend(3, id(), true, later(1));
        assert!(pay(&mut merchants, 1, later(1)).is_none(), "it may have been under way");
        merchants.put(3, id(), Status::Active, &limits(), later(2));
        assert!(pay(&mut merchants, 1, later(3)).is_some());
        merchants.suspend(3, id(), false, later(4));
        assert!(pay(&mut merchants, 1, later(5)).is_none());
        merchants.put(3, id(), Status::Blocked, &limits(), later(6));
        assert!(pay(&mut merchants, 1, later(7)).is_some());
        merchants.suspend(3, id(), false, later(8));
        assert!(pay(&mut merchants, 1, later(9)).is_none());
    }

    #[test]
    fn a_backward_clock_jump_is_not_a_violation() {
        let mut merchants = merchants(Status::Active, limits());
        let mut pay = |at_us| pay(&mut merchants, 1, at_us).is_some();
        assert!((0..5).all(|_| !pay(NOON_US)));
        let back = NOON_US - 3_600 * SECOND_US;
        assert!((0..10).all(|second| !pay(back + second * SECOND_US)));
        assert!(!pay(back + 9 * SECOND_US) && pay(back + 9 * SECOND_US));
    }

    #[test]
    fn a_day_has_one_cap() {
        let cap = Limits { daily_cap: 100, ..limits() };
        let mut merchants = merchants(Status::Active, cap);
        let mut pay = |amount, at_us| pay(&mut merchants, amount, at_us).is_some();
        assert!(!pay(60, NOON_US) && !pay(40, NOON_US + SECOND_US));
        assert!(pay(1, NOON_US + 2 * SECOND_US));
        assert!(pay(1, NOON_US - DAY_US), "a clock that goes back gives no second cap");
        assert!(!pay(100, NOON_US + DAY_US));
    }

    #[test]
    fn blocked_merchants_and_excessive_amounts_are_reported() {
        let single = Limits { single_max: 100, ..limits() };
        let pay =
            |status, amount| pay(&mut merchants(status, single.clone()), amount, NOON_US).is_some();
        assert!(!pay(Status::Active, 100) && pay(Status::Active, 101));
        assert!(!pay(Status::Limited, 50) && pay(Status::Limited, 51));
        assert!(pay(Status::Blocked, 1));
        let mut others = merchants(Status::Blocked, single.clone());
        let (mch_id, currency) = (id(), "CNY");
        let of_another = Pay {
            shard: 4,
            sequence: 1,
            mch_id,
            amount: 1,
            currency,
            at_us: NOON_US,
            is_try: false,
        };
        assert_eq!(others.check_payment(of_another), None, "another shard's log says nothing");
    }

    #[test]
    fn payments_in_flight_during_a_rule_change_are_allowed() {
        let mut merchants = merchants(Status::Active, limits());
        let later = NOON_US + 60 * SECOND_US;
        merchants.put(3, id(), Status::Blocked, &limits(), later);
        assert_eq!(pay(&mut merchants, 1, later + SECOND_US), None);
        assert!(pay(&mut merchants, 1, later + GRACE_US).is_some());
    }

    #[test]
    fn temporary_limits_expire_and_the_previous_ones_return() {
        let mut merchants = merchants(Status::Active, Limits { single_max: 10, ..limits() });
        let until_ms = (NOON_US + 100 * SECOND_US) / 1_000;
        let wide = Limits { single_max: 50, ..limits() };
        merchants.set_limits(3, id(), Edit::Whole(&wide), until_ms, NOON_US);
        let mut pay =
            |amount, second| pay(&mut merchants, amount, NOON_US + second * SECOND_US).is_some();
        assert!(!pay(50, 50) && pay(51, 52));
        assert!(!pay(50, 105), "admitted before");
        assert!(!pay(10, 120) && pay(50, 125));
    }

    /// Makes a payment in a currency, and returns whether it violates a limit.
    fn pay_in(merchants: &mut Merchants, sequence: u64, currency: &str, amount: i64) -> bool {
        let at_us = NOON_US + sequence * 60 * SECOND_US;
        merchants
            .check_payment(Pay {
                shard: 3,
                sequence,
                mch_id: id(),
                amount,
                currency,
                at_us,
                is_try: false,
            })
            .is_some()
    }

    #[test]
    fn caps_follow_the_format_level_of_the_log() {
        let cap = Limits { daily_cap: 100, ..limits() };
        for level in [1, 2] {
            let mut merchants = merchants(Status::Active, cap.clone());
            merchants.set_level(3, level);
            assert!(!pay_in(&mut merchants, 1, "CNY", 100));
            assert_eq!(pay_in(&mut merchants, 2, "KWD", 100), level == 1);
            merchants.note_end(3, 1, false);
            merchants.note_end(3, 2, true);
            assert_eq!(pay_in(&mut merchants, 3, "CNY", 100), level == 1, "given back");
            assert!(pay_in(&mut merchants, 4, "KWD", 1), "paid is paid");
            assert!(pay_in(&mut merchants, 5, "CNY", 1), "given back once");
        }
    }

    #[test]
    fn caps_use_the_merchants_day_and_survive_a_wrong_clock() {
        let cap = Limits { daily_cap: 100, utc_offset_min: 480, ..limits() };
        let mut merchants = merchants(Status::Active, cap);
        merchants.set_level(3, 2);
        let mut pay = |amount, at_us| pay(&mut merchants, amount, at_us).is_some();
        let midnight = NOON_US + 4 * HOUR_US;
        assert!(!pay(100, midnight - SECOND_US) && !pay(100, midnight));
        assert!(pay(1, midnight - SECOND_US) && pay(1, midnight + SECOND_US));
        assert!(!pay(100, midnight + 30 * DAY_US));
        assert!(!pay(100, midnight + DAY_US));
        assert!(!pay(100, midnight + 30 * DAY_US), "by a clock that is right");
    }

    #[test]
    fn limit_changes_stack_until_each_expires() {
        let mut merchants = merchants(Status::Active, Limits { single_max: 10, ..limits() });
        let mut change = |text: &str, hours: u64| {
            let change: Change = serde_json::from_str(text).unwrap();
            let until_ms = if hours == 0 { 0 } else { (NOON_US + hours * HOUR_US) / 1_000 };
            merchants.set_limits(3, id(), Edit::Part(&change), until_ms, NOON_US);
        };
        change(r#"{"single_max":100}"#, 2);
        change(r#"{"single_max":50}"#, 1);
        change(r#"{"single_max":5,"currency":"KWD"}"#, 0);
        let known = &merchants.known[&(3, id())];
        for (minutes, expected) in [(30, 50), (90, 100), (150, 10)] {
            let limits = known.limits_at(NOON_US + minutes * 60 * SECOND_US);
            assert_eq!((limits.amounts("CNY").1, limits.amounts("KWD").1), (expected, 5));
        }
    }
}
