//! A merchant's takings (sum and count of paid payments) on its last active days, in one currency.

use serde::{Deserialize, Serialize};

use super::rules::{MEAN_DAYS, Takings};
use super::{CurrencyCode, Figures, Means};

/// The days that the mean covers, plus today.
const DAYS: usize = MEAN_DAYS + 1;

/// Daily totals, newest first. A count of 0 marks a free slot. Separate arrays avoid padding.
#[derive(Serialize, Deserialize)]
pub(super) struct Days {
    pub(super) currency: CurrencyCode,
    days: [u16; DAYS],
    counts: [u32; DAYS],
    sums: [u64; DAYS],
}

/// The sums or the counts of a day and of those before it.
#[derive(Default)]
struct Series {
    today: u64,
    before: u128,
    days: u32,
}

impl Days {
    pub(super) fn new(currency: CurrencyCode) -> Self {
        Self { currency, days: [0; DAYS], counts: [0; DAYS], sums: [0; DAYS] }
    }

    /// Adds a payment to its day, which need not be the newest.
    pub(super) fn add(&mut self, day: u16, amount: u64) {
        let Some(at) = self.days.iter().position(|known| *known <= day) else { return };
        if self.days[at] != day {
            self.days[at..].rotate_right(1);
            self.counts[at..].rotate_right(1);
            self.sums[at..].rotate_right(1);
            (self.days[at], self.counts[at], self.sums[at]) = (day, 0, 0);
        }
        self.counts[at] = self.counts[at].saturating_add(1);
        self.sums[at] = self.sums[at].saturating_add(amount);
    }

    pub(super) fn check(&self, day: u16, rule: &Takings) -> Option<Figures> {
        let (currency, [sums, counts]) = (self.currency, self.series(day));
        if counts.days < rule.days_min || counts.today < rule.count_min.into() {
            return None;
        }
        if let Some(percent) = sums.percent_above(rule.percent) {
            return Some(Figures::Sum { currency, today: sums.today, mean: sums.mean(), percent });
        }
        let percent = counts.percent_above(rule.percent)?;
        Some(Figures::Count { currency, today: counts.today, mean: counts.mean(), percent })
    }

    pub(super) fn means(&self, day: u16) -> Means {
        let [sums, counts] = self.series(day);
        Means {
            currency: self.currency,
            sum: sums.today,
            count: counts.today,
            days: counts.days,
            mean_sum: sums.mean(),
            mean_count: counts.mean(),
        }
    }

    fn series(&self, day: u16) -> [Series; 2] {
        let mut both = [Series::default(), Series::default()];
        for at in (0..DAYS).take_while(|at| self.counts[*at] > 0) {
            for (series, value) in both.iter_mut().zip([self.sums[at], self.counts[at].into()]) {
                if self.days[at] == day {
                    series.today = value;
                } else if self.days[at] < day && (series.days as usize) < MEAN_DAYS {
                    series.before += u128::from(value);
                    series.days += 1;
                }
            }
        }
        both
    }
}

impl Series {
    fn mean(&self) -> u64 {
        let days = u128::from(self.days.max(1));
        ((self.before + days / 2) / days) as u64
    }

    /// Today as a percentage of the exact mean, if that is above `bound`.
    fn percent_above(&self, bound: u32) -> Option<u64> {
        let scaled = u128::from(self.today) * 100 * u128::from(self.days);
        let is_above = self.before > 0 && scaled > self.before * u128::from(bound);
        is_above.then(|| scaled.div_ceil(self.before).try_into().unwrap_or(u64::MAX))
    }
}
