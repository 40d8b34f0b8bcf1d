//! A latency distribution, in which failed requests count as infinite values.

use hdrhistogram::Histogram;

/// Histograms hold 1 us to 200 s with three significant digits.
pub(crate) const LOWEST_NS: u64 = 1_000;
/// The largest value that a histogram holds.
pub const HIGHEST_NS: u64 = 200_000_000_000;

/// How far rounding may push the product of a share and a count above the true rank.
const ROUNDING: f64 = 1e-6;

/// A latency distribution in nanoseconds, with its infinite values.
#[derive(Clone)]
pub struct Latency {
    histogram: Histogram<u64>,
    /// Number of infinite values.
    infinite: u64,
}

impl Default for Latency {
    fn default() -> Self {
        Self::new()
    }
}

impl Latency {
    /// An empty distribution.
    pub fn new() -> Self {
        Self::with_digits(3)
    }

    /// A distribution with less precision, small enough to stay in the CPU cache.
    pub fn small() -> Self {
        Self::with_digits(2)
    }

    /// As [`Self::small`], but it grows only as far as its values need.
    pub fn growing() -> Self {
        let mut histogram = Histogram::new_with_bounds(LOWEST_NS, 2 * LOWEST_NS, 2)
            .expect("constant bounds are legal");
        histogram.auto(true);
        Self { histogram, infinite: 0 }
    }

    fn with_digits(digits: u8) -> Self {
        let histogram = Histogram::new_with_bounds(LOWEST_NS, HIGHEST_NS, digits)
            .expect("constant bounds are legal");
        Self { histogram, infinite: 0 }
    }

    /// Adds a value.
    pub fn record(&mut self, ns: u64) {
        self.histogram.record(ns.min(HIGHEST_NS)).expect("within the bounds, or it grows");
    }

    /// Adds an infinite value.
    pub fn record_infinite(&mut self) {
        self.infinite += 1;
    }

    /// Adds all values of another distribution.
    pub fn add(&mut self, other: &Self) {
        self.histogram.add(&other.histogram).expect("same constant bounds");
        self.infinite += other.infinite;
    }

    /// Number of values, infinite ones included.
    pub fn count(&self) -> u64 {
        self.histogram.len() + self.infinite
    }

    /// Nanoseconds below which this share of the values lies; `None` when that
    /// is infinite or there are no values.
    pub fn quantile(&self, share: f64) -> Option<u64> {
        let finite = self.histogram.len();
        if finite == 0 {
            return None;
        }
        // The share is a rounded number, and so is the product.
        let rank = (share * self.count() as f64 - ROUNDING).ceil().max(1.0);
        if rank > finite as f64 {
            return None;
        }
        Some(self.histogram.value_at_quantile((rank / finite as f64).min(1.0)))
    }

    /// Largest value; `None` when infinite or absent.
    pub fn max(&self) -> Option<u64> {
        (self.infinite == 0 && !self.histogram.is_empty()).then(|| self.histogram.max())
    }

    /// Returns the histogram of the finite values, and the number of infinite ones.
    pub fn parts(&self) -> (&Histogram<u64>, u64) {
        (&self.histogram, self.infinite)
    }

    /// Number of infinite values.
    pub fn infinite(&self) -> u64 {
        self.infinite
    }

    /// A copy with `count` fewer infinite values.
    pub fn without_infinite(&self, count: u64) -> Self {
        Self { histogram: self.histogram.clone(), infinite: self.infinite.saturating_sub(count) }
    }

    /// Removes all values.
    pub fn clear(&mut self) {
        self.histogram.reset();
        self.infinite = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_without_a_response_are_infinitely_slow() {
        let mut latency = Latency::new();
        (1..=98).for_each(|ms| latency.record(ms * 1_000_000));
        latency.record_infinite();
        latency.record_infinite();
        let p98 = latency.quantile(0.98).unwrap();
        assert!((97_900_000..98_200_000).contains(&p98), "{p98}");
        assert_eq!((latency.quantile(0.99), latency.max()), (None, None));
        assert_eq!(Latency::new().quantile(0.5), None);
    }

    #[test]
    fn merged_distributions_hold_both() {
        let (mut a, mut b) = (Latency::new(), Latency::new());
        (0..50).for_each(|_| a.record(1_000_000));
        (0..50).for_each(|_| b.record(9_000_000));
        b.record_infinite();
        a.add(&b);
        assert_eq!(a.count(), 101);
        assert!(a.quantile(0.25).unwrap() < 1_100_000);
        assert!(a.quantile(0.75).unwrap() > 8_900_000);
        assert_eq!(a.quantile(1.0), None);
    }

    #[test]
    fn p99_is_finite_with_exactly_one_percent_infinite() {
        for hundreds in (1..3_000_u64).chain([12_345, 99_999, 1_234_567]) {
            let of = |infinite| {
                let mut latency = Latency::with_digits(1);
                latency.histogram.record_n(5_000_000, hundreds * 100 - infinite).unwrap();
                latency.infinite = infinite;
                latency.quantile(0.99)
            };
            assert!(of(hundreds).is_some(), "{hundreds}");
            assert_eq!(of(hundreds + 1), None, "{hundreds}");
        }
    }
}
