//! A merchant's daily sums, for checking its daily caps.
//!
//! From format level 2 on, a cap applies per currency and on the merchant's local day, and a
//! payment that ends unpaid frees its amount. Where clocks were wrong, this counts less than the
//! switch does, so it reports only certain violations.

use std::collections::HashMap;

const MINUTE_US: i64 = 60_000_000;
const DAY_US: i64 = 86_400_000_000;
const HOUR_US: i64 = 3_600_000_000;

/// A three-letter currency code.
pub(crate) type CurrencyCode = [u8; 3];

/// When a merchant's day began, Unix microseconds.
pub(super) fn day_of(at_us: u64, utc_offset_min: i64) -> i64 {
    let ahead = utc_offset_min * MINUTE_US;
    (at_us as i64 + ahead).div_euclid(DAY_US) * DAY_US - ahead
}

/// The sums of one merchant by day and currency.
#[derive(Default)]
pub(super) struct DailySums(HashMap<(i64, CurrencyCode), i64>);

impl DailySums {
    /// Adds a payment to a day and returns the day's sum.
    pub(crate) fn add(&mut self, day: i64, currency: CurrencyCode, amount: i64) -> i64 {
        let sum = self.0.entry((day, currency)).or_default();
        *sum = sum.saturating_add(amount);
        *sum
    }

    /// Frees the amount of a payment that ended unpaid.
    pub(crate) fn release(&mut self, day: i64, currency: CurrencyCode, amount: i64) {
        if let Some(sum) = self.0.get_mut(&(day, currency)) {
            *sum = sum.saturating_sub(amount);
        }
    }

    /// Forgets future days after the clock went back: a wrong clock counted them.
    pub(super) fn forget_after(&mut self, at_us: u64) {
        self.0.retain(|(day, _), _| *day <= at_us as i64 + HOUR_US);
    }
}
