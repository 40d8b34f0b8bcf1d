//! The share of a channel's recent charges that failed technically, at one site.
//!
//! Queries and probes can pass while charges fail, so only charges count. They are counted for the
//! merchant, its signer and the whole channel, so that a fault moves only the traffic that it hits.

use protocol::id::ShortText;
use std::collections::BTreeMap;

const SECOND_US: u64 = 1_000_000;
/// Counts halve every second, but not below this many charges.
const CHARGES_MIN: f32 = 40.0;
/// Unhealthy from this rate, which lies well between 2% and 20%, and healthy again below half of it.
const FAILING: f32 = 0.12;
/// The rate after a run of successes. That may have been luck, which two more failures then show.
const PROBATION: f32 = 0.09;
/// A lower rate is not worth a change of leader.
const SERIOUS: f32 = 0.2;
/// After a failure, so many payments avoid a channel before one tries it; after a run of trials,
/// twice as many.
const TRIAL_EVERY: i32 = 20;
/// So many successes in a row show a recovery.
const RUN: u8 = 12;
/// A busy channel has long runs of successes by chance, so a run must also last this long.
const RUN_MIN_US: u64 = 2 * SECOND_US;
/// Without traffic, failures expire: at first, at most, and the factor for each recurrence.
const EXPIRY_MIN_US: u64 = 30 * SECOND_US;
const EXPIRY_MAX_US: u64 = 600 * SECOND_US;
const EXPIRY_FACTOR: u64 = 4;
/// A link that is down for less than this may only be losing most of its probes.
const OUTAGE_MIN_US: u64 = 3 * SECOND_US;
/// Further merchants and signers count only towards the channel.
const PARTS_MAX: usize = 4_096;

/// A shard, and a merchant's index in it.
type Merchant = (u16, u32);

/// Who makes a charge. The signer is empty at a channel without keys.
#[derive(Clone, Copy)]
pub(super) struct Source {
    pub(super) signer: ShortText,
    pub(super) merchant: Merchant,
}

/// A signer's charges, or those of one of its merchants.
type Part = (ShortText, Option<Merchant>);

impl Source {
    /// The wider one first.
    fn parts(self) -> impl DoubleEndedIterator<Item = Part> {
        let signer = (!self.signer.is_empty()).then_some((self.signer, None));
        signer.into_iter().chain([(self.signer, Some(self.merchant))])
    }
}

/// Times are monotonic microseconds.
#[derive(Default)]
pub(super) struct FailureRates {
    whole: Window,
    /// Only those with a recent failure.
    parts: BTreeMap<Part, Window>,
    aged_us: u64,
    down_since_us: Option<u64>,
}

impl FailureRates {
    #[inline]
    pub(super) fn is_calm(&self) -> bool {
        self.parts.is_empty() && !self.whole.is_failing
    }

    /// Counts a success if its source does not matter. Returns whether it did.
    #[inline]
    pub(super) fn count_if_calm(&mut self) -> bool {
        self.whole.charges += f32::from(self.is_calm());
        self.is_calm()
    }

    pub(super) fn record(&mut self, source: Source, failed: bool, now_us: u64) {
        let mut narrower = None;
        for part in source.parts().rev() {
            if failed && self.parts.len() < PARTS_MAX {
                let first = self.whole.seen;
                self.parts.entry(part).or_insert_with(|| Window { first, ..Window::default() });
            }
            if let Some(window) = self.parts.get_mut(&part) {
                window.record(narrower, failed, now_us);
            }
            narrower = Some(part);
        }
        self.whole.record(narrower, failed, now_us);
    }

    /// The failure rate that applies to a source; `None` while it is healthy.
    pub(super) fn percent(&self, source: Source) -> Option<u8> {
        let windows = source.parts().filter_map(|part| self.parts.get(&part));
        [&self.whole].into_iter().chain(windows).find_map(Window::percent)
    }

    fn failing_mut(&mut self, source: Source) -> Option<&mut Window> {
        if self.whole.is_failing {
            return Some(&mut self.whole);
        }
        let part = source.parts().find(|it| self.parts.get(it).is_some_and(|it| it.is_failing))?;
        self.parts.get_mut(&part)
    }

    /// Counts a payment that avoids the channel, and returns whether it should try it instead.
    pub(super) fn admits_trial(&mut self, source: Source, timeout_us: u64, now_us: u64) -> bool {
        let Some(window) = self.failing_mut(source) else { return false };
        window.credit = (window.credit + 1).min(TRIAL_EVERY);
        // A success is followed up at once, so that a recovery does not take hundreds of payments.
        let may_borrow = window.has_tried && window.successes > 0;
        let is_due =
            (window.credit == TRIAL_EVERY || may_borrow) && now_us >= window.trial_until_us;
        if is_due {
            (window.credit, window.has_tried) = (window.credit - TRIAL_EVERY, true);
            window.trial_until_us = now_us + timeout_us;
        }
        is_due
    }

    /// Notes that a payment has no better channel.
    pub(super) fn note_unavoided(&mut self, source: Source) {
        let all = self.whole.seen;
        if let Some(window) = self.failing_mut(source) {
            // A merchant's failures may be the site's fault only if few others succeed beside it.
            let is_typical = window.last_failed.is_some() || 2 * window.seen >= all - window.first;
            window.is_unavoided |= is_typical && window.rate() >= SERIOUS;
        }
    }

    /// The rates that cost sales, by signer. The empty signer stands for the whole channel.
    pub(super) fn unavoided(&self) -> impl Iterator<Item = (ShortText, u8)> {
        let parts = self.parts.iter().map(|((signer, _), window)| (*signer, window));
        let all = [(ShortText::EMPTY, &self.whole)].into_iter().chain(parts);
        all.filter(|(_, it)| it.is_unavoided)
            .filter_map(|(signer, it)| Some((signer, it.percent()?)))
    }

    pub(super) fn worst(&self) -> u8 {
        self.parts.values().chain([&self.whole]).filter_map(Window::percent).max().unwrap_or(0)
    }

    pub(super) fn age(&mut self, is_down: bool, now_us: u64) {
        self.down_since_us = is_down.then(|| self.down_since_us.unwrap_or(now_us));
        if self.down_since_us.is_some_and(|since_us| now_us >= since_us + OUTAGE_MIN_US) {
            // Probes see this outage, and will see its end. Its failures must not outlast it.
            (self.whole, self.parts) = Default::default();
        }
        let elapsed_us = now_us.saturating_sub(std::mem::replace(&mut self.aged_us, now_us));
        let kept = 0.5_f32.powf(elapsed_us as f32 / SECOND_US as f32);
        self.whole.age(kept, now_us);
        // Whoever fails together recovers together, instead of by trials of their own.
        let mut failing_signer = None;
        self.parts.retain(|(signer, merchant), window| {
            window.age(kept, now_us);
            let is_covered = self.whole.is_failing || failing_signer == Some(*signer);
            if merchant.is_none() && window.is_failing {
                failing_signer = Some(*signer);
            }
            !is_covered && window.matters(now_us)
        });
    }
}

#[derive(Default)]
struct Window {
    charges: f32,
    failures: f32,
    /// Its charges without decay, and the channel's before the first of them.
    seen: u64,
    first: u64,
    last_failed: Option<Part>,
    failed_us: u64,
    /// The successes since the last failure, and their average between the last few.
    successes: u8,
    gap: f32,
    is_failing: bool,
    is_unavoided: bool,
    /// The payments that have avoided the channel, less what trials have cost.
    credit: i32,
    /// A trial has begun since the last failure.
    has_tried: bool,
    trial_until_us: u64,
    /// How long the previous failures took to expire; 0: none did recently.
    last_expiry_us: u64,
}

impl Window {
    fn record(&mut self, part: Option<Part>, failed: bool, now_us: u64) {
        (self.seen, self.trial_until_us) = (self.seen + 1, 0);
        if failed {
            (self.credit, self.has_tried) = (self.credit.clamp(-TRIAL_EVERY, 0), false);
        }
        // One part's failures say nothing about the others.
        if failed && part.is_some() && std::mem::replace(&mut self.last_failed, part) == part {
            self.successes = if self.is_failing { 0 } else { self.successes };
            return;
        }
        self.charges += 1.0;
        if failed {
            (self.failures, self.failed_us) = (self.failures + 1.0, now_us);
            let gap = std::mem::take(&mut self.successes).min(RUN);
            self.gap = (self.gap + f32::from(gap)) / 2.0;
            if !self.is_failing && self.failures >= FAILING * self.charges.max(CHARGES_MIN) {
                // The healthy time before must not dilute the rate, which few charges will update.
                self.is_failing = true;
                self.charges = self.charges.min(self.failures * (1.0 + self.gap));
            }
            return;
        }
        self.successes = self.successes.saturating_add(1);
        let has_run = self.successes >= RUN && now_us >= self.failed_us + RUN_MIN_US;
        if self.is_failing && (has_run || self.rate() < FAILING / 2.0) {
            self.reset(0, now_us);
            if has_run {
                (self.charges, self.failures) = (CHARGES_MIN, PROBATION * CHARGES_MIN);
            }
        }
    }

    fn age(&mut self, kept: f32, now_us: u64) {
        let kept = kept.max(CHARGES_MIN / self.charges.max(CHARGES_MIN));
        (self.charges, self.failures) = (self.charges * kept, self.failures * kept);
        let expiry_us = (self.last_expiry_us * EXPIRY_FACTOR).clamp(EXPIRY_MIN_US, EXPIRY_MAX_US);
        if self.is_failing && now_us >= self.failed_us + expiry_us {
            self.reset(expiry_us, now_us);
        } else if now_us >= self.failed_us + EXPIRY_MAX_US {
            self.last_expiry_us = 0;
        }
    }

    fn reset(&mut self, last_expiry_us: u64, now_us: u64) {
        let Self { seen, first, .. } = *self;
        *self = Self { seen, first, last_expiry_us, failed_us: now_us, ..Self::default() };
    }

    fn matters(&self, now_us: u64) -> bool {
        self.last_expiry_us > 0 || self.failures > 0.5 && now_us < self.failed_us + EXPIRY_MAX_US
    }

    fn rate(&self) -> f32 {
        self.failures / self.charges
    }

    /// In steps of ten, so that it seldom changes. 100 is reserved for what probes confirm.
    fn percent(&self) -> Option<u8> {
        self.is_failing.then(|| ((self.rate() * 10.0).round() as u8).clamp(1, 9) * 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(signer: u32, merchant: u32) -> Source {
        let signer = ShortText::new(signer.to_string().as_bytes()).unwrap();
        Source { signer, merchant: (0, merchant) }
    }

    /// The percentage of four merchants' payments that avoid a channel which fails at random.
    fn avoided(per_second: u64, failing_percent: u64) -> u64 {
        let (mut rates, mut random, mut avoided) = (FailureRates::default(), per_second, 0);
        for payment in 0..20_000 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let (from, now_us) =
                (source(0, (random >> 62) as u32), payment * SECOND_US / per_second);
            rates.age(false, now_us);
            if rates.percent(from).is_none() || rates.admits_trial(from, 0, now_us) {
                rates.record(from, (random >> 33) % 100 < failing_percent, now_us);
            } else {
                avoided += 1;
            }
        }
        avoided / 200
    }

    #[test]
    fn a_busy_account_leaves_at_twenty_percent_and_stays_at_two() {
        for per_second in [10, 40, 1_000] {
            let shares = [2, 20, 30].map(|percent| avoided(per_second, percent));
            assert!(
                shares[0] == 0 && shares[1] >= 75 && shares[2] >= 85,
                "{per_second}: {shares:?}"
            );
        }
    }

    #[test]
    fn failures_spread_only_to_those_who_share_their_cause() {
        let mut rates = FailureRates::default();
        let mut fail = |sources: [Source; 2]| {
            (0..20).for_each(|at| rates.record(sources[at % 2], true, 0));
            [source(0, 0), source(0, 9), source(9, 9)].map(|it| rates.percent(it).is_some())
        };
        assert_eq!(fail([source(0, 0); 2]), [true, false, false]);
        assert_eq!(fail([source(0, 0), source(0, 1)]), [true, true, false]);
        assert_eq!(fail([source(0, 0), source(1, 2)]), [true; 3]);
    }

    #[test]
    fn one_merchants_failures_move_a_leader_only_if_few_others_succeed() {
        for (others, reported) in [(0, 1), (3, 0)] {
            let mut rates = FailureRates::default();
            for charge in 0..40 {
                let merchant = charge % (others + 1);
                rates.record(source(0, merchant), merchant == 0, 0);
            }
            rates.note_unavoided(source(0, 0));
            assert_eq!(rates.unavoided().count(), reported);
        }
    }

    #[test]
    fn failures_do_not_outlast_an_outage_that_probes_have_seen() {
        let mut rates = FailureRates::default();
        (0..5).for_each(|_| rates.record(source(0, 0), true, 0));
        for (now_us, worst) in [(0, 90), (OUTAGE_MIN_US, 0)] {
            rates.age(true, now_us);
            assert_eq!(rates.worst(), worst);
        }
    }

    #[test]
    fn without_traffic_recurring_failures_last_longer_until_a_quiet_period() {
        let (mut rates, mut now_us) = (FailureRates::default(), 0);
        for (lasts_s, quiet_s) in [(30, 5), (120, 5), (480, 5), (600, 5), (600, 600), (30, 0)] {
            (0..5).for_each(|_| rates.record(source(0, 0), true, now_us));
            for (later_us, worst) in
                [(lasts_s * SECOND_US - 1, 90), (1, 0), (quiet_s * SECOND_US, 0)]
            {
                now_us += later_us;
                rates.age(false, now_us);
                assert_eq!(rates.worst(), worst);
            }
        }
    }

    #[test]
    fn a_single_failure_is_forgotten_after_a_quiet_period() {
        let mut rates = FailureRates::default();
        rates.record(source(0, 0), true, 0);
        for (now_us, is_calm) in [(EXPIRY_MAX_US - 1, false), (EXPIRY_MAX_US, true)] {
            rates.age(false, now_us);
            assert_eq!(rates.is_calm(), is_calm);
        }
    }
}
