//! Daily totals of a merchant's accepted payments, for the daily cap.
//!
//! From format level 2 on there is a sum for each day and currency, and a payment that ends unpaid
//! is subtracted again. Sums are keyed by the day of their payments' timestamps. So a clock that
//! goes back over midnight, as at a change of leader, finds the previous day's sum unchanged.
//!
//! The current time is trusted. A sum whose day begins more than an hour from now came from a wrong
//! clock, and counts for today. It also counts for its own day once that comes, because the current
//! clock may be the wrong one, and a cap must not be spent twice. This module reads no clock.

#[cfg(test)]
mod tests;

use super::merchant::Limits;
use crate::Level;
use protocol::money::Currency;
use smallvec::SmallVec;

const DAY_MS: u64 = 86_400_000;
const HOUR_MS: u64 = 3_600_000;
/// Sums kept for a currency: today, yesterday, and two for wrong clocks.
const SUMS_MAX: usize = 4;

/// The start of the local day that contains `at_ms`, in Unix milliseconds.
fn day_start(at_ms: u64, utc_offset_min: i16) -> u64 {
    let offset_ms = i64::from(utc_offset_min) * 60_000;
    let local = at_ms.saturating_add_signed(offset_ms);
    (local - local % DAY_MS).saturating_add_signed(-offset_ms)
}

/// Milliseconds until the merchant's next day.
pub(crate) fn until_tomorrow_ms(wall_us: u64, limits: &Limits) -> u32 {
    let now_ms = wall_us / 1000;
    (day_start(now_ms, limits.utc_offset_min) + DAY_MS).saturating_sub(now_ms) as u32
}

/// A merchant's daily totals, in the form that the shard's format level ("level") requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DailyTotals {
    /// One total for all currencies, at level 1.
    Combined(DailySum),
    /// From level 2 on.
    ByCurrency(Sums),
}

impl DailyTotals {
    /// Whether `amount` fits under `cap`. A cap of 0 means no limit.
    pub(crate) fn fits(
        &mut self,
        wall_us: u64,
        amount: i64,
        currency: Currency,
        cap: i64,
        limits: &Limits,
    ) -> bool {
        cap == 0 || self.used(wall_us, currency, limits).saturating_add(amount) <= cap
    }

    /// The amount that counts towards today's cap.
    pub(crate) fn used(&mut self, wall_us: u64, currency: Currency, limits: &Limits) -> i64 {
        match self {
            Self::Combined(sum) => sum.on(wall_us).1,
            Self::ByCurrency(sums) => {
                let today = sums.realign(wall_us / 1000, limits.utc_offset_min);
                sums.on(today, currency)
            }
        }
    }

    /// Today's sum in each currency that has one or has limits of its own, as [`Self::fits`] counts
    /// it. `None` marks a level 1 sum, which counts for every currency.
    pub(crate) fn today(&self, wall_us: u64, limits: &Limits) -> Vec<(Option<Currency>, i64)> {
        let mut sums = match self {
            Self::Combined(sum) => return vec![(None, sum.on(wall_us).1)],
            Self::ByCurrency(sums) => sums.clone(),
        };
        let today = sums.realign(wall_us / 1000, limits.utc_offset_min);
        let counted = sums.0.iter().filter(|sum| sum.day == today);
        let own = limits.overrides.iter().map(|(currency, _)| Some(*currency));
        let mut currencies: Vec<_> = counted.clone().map(|sum| sum.currency).chain(own).collect();
        currencies.sort_by_key(|currency| currency.map(Currency::bytes));
        currencies.dedup();
        let combined = counted.filter(|sum| sum.currency.is_none()).map(|sum| sum.sum);
        let combined = combined.fold(0, i64::saturating_add);
        let used = |currency: Option<Currency>| currency.map_or(combined, |it| sums.on(today, it));
        currencies.into_iter().map(|currency| (currency, used(currency))).collect()
    }

    /// Adds an accepted payment.
    pub(crate) fn add(&mut self, wall_us: u64, amount: i64, currency: Currency, limits: &Limits) {
        match self {
            Self::Combined(sum) => sum.add(wall_us, amount),
            Self::ByCurrency(sums) => {
                sums.add(wall_us / 1000, amount, currency, limits.utc_offset_min)
            }
        }
    }

    /// Subtracts a payment that was accepted at `created_ms` and ended unpaid.
    pub(crate) fn release(
        &mut self,
        created_ms: u64,
        amount: i64,
        currency: Currency,
        level: Level,
    ) {
        let Self::ByCurrency(sums) = self else { return };
        if level.frees_caps_where_counted() {
            sums.release(created_ms, amount, currency);
        } else {
            sums.release_by_stamp(created_ms, amount, currency);
        }
    }

    /// Converts to sums by currency. The old sum's currencies are unknown, so it counts for each.
    pub(crate) fn split(&mut self) {
        if let Self::Combined(DailySum { day, sum }) = *self {
            let day = day.saturating_mul(DAY_MS);
            let combined = Sum { stamped_day_ms: day, day, currency: None, sum };
            let sums = if sum == 0 { Vec::new() } else { vec![combined] };
            *self = Self::ByCurrency(Sums(sums.into()));
        }
    }
}

/// Amount accepted on one UTC day, all currencies added up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DailySum {
    pub(crate) day: u64,
    pub(crate) sum: i64,
}

impl DailySum {
    /// The day that counts, and its sum. A clock that falls back over midnight resets no cap.
    fn on(&self, wall_us: u64) -> (u64, i64) {
        let day = wall_us / 1000 / DAY_MS;
        if day > self.day { (day, 0) } else { (self.day, self.sum) }
    }

    fn add(&mut self, wall_us: u64, amount: i64) {
        let (day, sum) = self.on(wall_us);
        *self = Self { day, sum: sum.saturating_add(amount) };
    }
}

/// The total of one day's payments in one currency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sum {
    /// Start of the day in which the payments were stamped, Unix milliseconds.
    pub(crate) stamped_day_ms: u64,
    /// Start of the day that they count for. It differs from `stamped_day_ms` if the clock was
    /// wrong or the merchant's UTC offset changed.
    pub(crate) day: u64,
    /// The currency, or `None` for a level 1 sum, which counts for every currency.
    pub(crate) currency: Option<Currency>,
    pub(crate) sum: i64,
}

impl Sum {
    fn covers(&self, currency: Currency) -> bool {
        self.currency.is_none_or(|own| own == currency)
    }

    /// Whether a payment with this timestamp can be part of the sum.
    fn spans(&self, at_ms: u64) -> bool {
        at_ms.checked_sub(self.stamped_day_ms).is_some_and(|since| since < DAY_MS)
    }

    fn is_over(&self, at_ms: u64) -> bool {
        self.day.saturating_add(DAY_MS) <= at_ms
    }
}

/// The sums of a merchant, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sums(pub(crate) SmallVec<Sum, SUMS_MAX>);

impl Sums {
    fn on(&self, day: u64, currency: Currency) -> i64 {
        let counts = self.0.iter().filter(|sum| sum.day == day && sum.covers(currency));
        counts.fold(0, |total, sum| total.saturating_add(sum.sum))
    }

    /// Returns today, and moves to today every sum whose day is neither over nor about to begin: a
    /// wrong clock counted it, or the merchant's UTC offset has changed. A sum stamped today always
    /// counts for today, even if a wrong clock moved it in between.
    fn realign(&mut self, now_ms: u64, utc_offset_min: i16) -> u64 {
        let today = day_start(now_ms, utc_offset_min);
        for sum in &mut self.0 {
            let begins_soon = sum.day > now_ms && sum.day - now_ms <= HOUR_MS;
            if sum.stamped_day_ms == today || !sum.is_over(now_ms) && !begins_soon {
                sum.day = today;
            }
        }
        today
    }

    fn add(&mut self, at_ms: u64, amount: i64, currency: Currency, utc_offset_min: i16) {
        let today = self.realign(at_ms, utc_offset_min);
        let matches = |sum: &&mut Sum| {
            (sum.stamped_day_ms, sum.day, sum.currency) == (today, today, Some(currency))
        };
        if let Some(sum) = self.0.iter_mut().find(matches) {
            sum.sum = sum.sum.saturating_add(amount);
            return;
        }
        let known = self.0.iter().enumerate().filter(|(_, sum)| sum.covers(currency));
        if known.clone().count() >= SUMS_MAX
            && let Some((oldest, _)) = known.min_by_key(|(_, sum)| sum.day)
        {
            self.0.remove(oldest);
        }
        let sum = Sum { stamped_day_ms: today, day: today, currency: Some(currency), sum: amount };
        self.0.push(sum);
    }

    /// Subtracts a payment from the day that counted it.
    ///
    /// After a change of the UTC offset several sums span its timestamp. Those that were over at
    /// that time did not count it, unless its clock was wrong. The oldest of the others counts for
    /// the same day as the payment's own sum, because [`Self::realign`] moved them together. Within
    /// that day only the total matters.
    fn release(&mut self, created_ms: u64, amount: i64, currency: Currency) {
        let spanning = self.0.iter().filter(|sum| sum.covers(currency) && sum.spans(created_ms));
        let oldest = spanning.min_by_key(|sum| sum.is_over(created_ms));
        let Some(day) = oldest.map(|sum| sum.day) else { return };
        let left = self.subtract(amount, currency, |sum| sum.day == day && sum.spans(created_ms));
        self.subtract(left, currency, |sum| sum.day == day);
    }

    /// The rule before level 5: subtracts from the oldest sum that spans the timestamp.
    fn release_by_stamp(&mut self, created_ms: u64, amount: i64, currency: Currency) {
        self.subtract(amount, currency, |sum| sum.spans(created_ms));
    }

    /// Subtracts from the chosen sums: first from the currency's own, then from the level 1 sum.
    /// The sums of other currencies stay untouched. Returns what is left of the amount.
    fn subtract(&mut self, amount: i64, currency: Currency, chosen: impl Fn(&Sum) -> bool) -> i64 {
        let mut left = amount;
        for own in [Some(currency), None] {
            for sum in self.0.iter_mut().filter(|sum| sum.currency == own && chosen(sum)) {
                let part = left.min(sum.sum).max(0);
                (sum.sum, left) = (sum.sum - part, left - part);
            }
        }
        left
    }
}
