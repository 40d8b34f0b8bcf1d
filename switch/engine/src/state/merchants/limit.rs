//! Exact integer rate limits (GCRA), and a merchant's usage of all its limits.
//!
//! Each merchant has two copies of this state. Applying a record updates the replicated copy, with
//! the record's timestamp. Admission updates the leader's volatile copy. Both see the same
//! timestamps, so a new leader, which starts from the replicated copy, continues exactly where the
//! log ends. This module reads no clock.

use super::daily::{DailySum, DailyTotals};
use super::merchant::Limits;
use crate::Level;
use protocol::money::Currency;

/// The retry delay for a rate of 0, which an operator may lift at any time.
const FORBIDDEN_RETRY_MS: u32 = 60_000;

/// A rate limiter: the theoretical arrival time of the next operation, Unix
/// nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gcra {
    pub(crate) tat_ns: u64,
}

/// Nanoseconds between two operations at this rate, rounded up so that the
/// rate is never exceeded; `None` for a forbidden operation.
fn interval_ns(per_minute: u32) -> Option<u64> {
    (per_minute > 0).then(|| 60_000_000_000_u64.div_ceil(u64::from(per_minute)))
}

impl Gcra {
    /// Checks whether an operation is allowed now, without counting it.
    ///
    /// # Errors
    /// The milliseconds to wait until it is allowed.
    pub(crate) fn check(&self, wall_us: u64, per_minute: u32, burst: u32) -> Result<(), u32> {
        self.check_leaving(0, wall_us, per_minute, burst)
    }

    /// As [`Self::check`], for an operation that must leave `spare` of the burst to others.
    #[inline]
    pub(crate) fn check_leaving(
        &self,
        spare: u32,
        wall_us: u64,
        per_minute: u32,
        burst: u32,
    ) -> Result<(), u32> {
        let interval = interval_ns(per_minute).ok_or(FORBIDDEN_RETRY_MS)?;
        let ahead = self.tat_ns.saturating_sub(wall_us.saturating_mul(1000));
        let allowed = interval.saturating_mul(u64::from(burst.max(1)) - 1);
        // If `tat_ns` is further ahead than a whole burst explains, the clock went back or the
        // limits changed. Allow one operation, after which `take` treats the burst as spent.
        // Otherwise the merchant would be locked out for as long as the clock went back. A step of
        // up to one interval is waited out, because any change of leader can cause one.
        if ahead > allowed.saturating_add(interval.saturating_mul(2)) {
            return Ok(());
        }
        match ahead.checked_sub(allowed.saturating_sub(interval.saturating_mul(spare.into()))) {
            None | Some(0) => Ok(()),
            Some(early) => Err(u32::try_from(early.div_ceil(1_000_000)).unwrap_or(u32::MAX)),
        }
    }

    /// Counts one operation that was allowed.
    pub(crate) fn take(&mut self, wall_us: u64, per_minute: u32, burst: u32) {
        let interval = interval_ns(per_minute).unwrap_or(0);
        let now_ns = wall_us.saturating_mul(1000);
        let full = now_ns.saturating_add(interval.saturating_mul(u64::from(burst.max(1))));
        self.tat_ns = self.tat_ns.max(now_ns).saturating_add(interval).min(full);
    }
}

/// One merchant's usage of its limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) pay: Gcra,
    pub(crate) refund: Gcra,
    pub(crate) daily: DailyTotals,
}

impl Usage {
    /// Zero usage, in the form that the level requires.
    pub(crate) fn zero(level: Level) -> Self {
        let mut daily = DailyTotals::Combined(DailySum::default());
        if level.has_currency_limits() {
            daily.split();
        }
        Self { pay: Gcra::default(), refund: Gcra::default(), daily }
    }

    /// Counts one accepted payment.
    pub(crate) fn take_pay(
        &mut self,
        wall_us: u64,
        amount: i64,
        currency: Currency,
        limits: &Limits,
    ) {
        self.pay.take(wall_us, limits.pay_per_minute, limits.burst);
        self.daily.add(wall_us, amount, currency, limits);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn burst_then_one_per_interval_with_exact_wait() {
        let (mut limiter, start) = (Gcra::default(), 1_700_000_000_000_000);
        for _ in 0..5 {
            limiter.check(start, 60, 5).expect("inside the burst");
            limiter.take(start, 60, 5);
        }
        assert_eq!(limiter.check(start, 60, 5), Err(1000));
        assert_eq!(limiter.check(start + 999_999, 60, 5), Err(1));
        assert_eq!(limiter.check(start + 1_000_000, 60, 5), Ok(()));
        assert_eq!(limiter.check(start, 0, 5), Err(60_000));
    }

    #[test]
    fn a_clock_set_back_causes_no_lockout_and_no_second_burst() {
        let (mut limiter, later) = (Gcra::default(), 1_700_003_600_000_000);
        for _ in 0..5 {
            limiter.check(later, 60, 5).expect("inside the burst");
            limiter.take(later, 60, 5);
        }
        let back = later - 3_600_000_000;
        limiter.check(back, 60, 5).expect("one operation");
        limiter.take(back, 60, 5);
        assert_eq!(limiter.check(back, 60, 5), Err(1000), "the burst stays spent");
        limiter.check(back + 1_000_000, 60, 5).expect("the rate goes on");
    }

    #[test]
    fn a_new_leader_whose_clock_is_slightly_behind_allows_no_extra_operation() {
        let (mut limiter, start) = (Gcra::default(), 1_700_000_000_000_000);
        (0..5).for_each(|_| limiter.take(start, 60, 5));
        assert_eq!(limiter.check(start - 14_000, 60, 5), Err(1014));
        assert_eq!(limiter.check(start - 1_000_000, 60, 5), Err(2000));
        assert_eq!(limiter.check(start - 1_000_001, 60, 5), Ok(()), "no longer wait than that");
    }

    proptest! {
        /// However operations are spaced, no window of a minute holds more
        /// than rate + burst, and waiting `retry_after` always helps.
        #[test]
        fn rate_holds_and_the_wait_is_exact(
            rate in 1_u32..2000, burst in 1_u32..20,
            gaps in prop::collection::vec(0_u64..200_000, 1..600),
        ) {
            let (mut limiter, mut now) = (Gcra::default(), 1_700_000_000_000_000_u64);
            let mut taken = Vec::new();
            for gap in gaps {
                now += gap;
                match limiter.check(now, rate, burst) {
                    Ok(()) => { limiter.take(now, rate, burst); taken.push(now); }
                    Err(wait) => prop_assert!(limiter.check(now + u64::from(wait) * 1000, rate, burst).is_ok()),
                }
            }
            for (at, &from) in taken.iter().enumerate() {
                let inside = taken[at..].iter().take_while(|&&t| t < from + 60_000_000).count();
                prop_assert!(inside <= (rate + burst) as usize);
            }
        }
    }
}
