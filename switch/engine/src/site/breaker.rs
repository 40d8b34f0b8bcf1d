//! A channel's circuit breakers at one site. They count charges, so the rate of sales is irrelevant.
//!
//! | state | payments | ends after |
//! |---|---|---|
//! | `Healthy` | all | 5 bad charges in a row, or a bad one that makes 8 of the last 64 |
//! | `Avoided` | those without a better channel, and trials | 20 good charges in a row |
//!
//! - A trial is due when 20 payments have passed the channel by. A bad charge adds 20, up to 40,
//!   and a good one allows the next trial at once. Each waits until the last has a response or is
//!   overdue, or quick successes would hide the charges that hang.
//! - Among avoided channels, the lower share of lost charges wins. At most 20 predate the trip.
//! - A merchant, its signer and the channel each have a breaker. The narrowest avoided one decides
//!   about a payment, and hides its charge from the wider ones.
//! - A healthy breaker's window takes only one bad charge from each narrower breaker, so a few
//!   broken accounts move only their own traffic.
//! - A recovery includes the narrower breakers, except for blamed accounts. An outage that probes
//!   see resets all of them.
//! - An avoided breaker with 5 technical failures has a [`Report`].

use protocol::id::ShortText;
use std::collections::BTreeMap;

const WINDOW: u32 = u64::BITS;
const BAD_IN_A_ROW: u32 = 5;
/// One in eight, which lies well between a normal 2% and a harmful 20%.
const BAD_IN_WINDOW: u32 = 8;
/// Few channels that fail a fifth pass so many charges, and one trial in so many costs at most 5%.
const SAMPLE: u32 = 20;
const BREAKERS_MAX: usize = 4_096;
/// A link that is down for less than this may only be losing most of its probes.
const OUTAGE_MIN_US: u64 = 3_000_000;
/// A lower failure rate is not worth a change of leader.
const SERIOUS_PERCENT: u32 = 20;
/// How long a report outlasts its last failure or diverted payment. Each recurrence takes the next
/// time, and a recovery the first, because a busy channel also recovers by chance.
const REPORT_S: [u64; 4] = [2, 30, 120, 600];

/// What a charge says about its channel.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Good,
    /// A technical error, or no response in time.
    Failed,
    /// The provider rejects the account.
    Blamed,
    /// Another decline, throttling, or our own delay.
    Neutral,
}

/// What became of a charge, however late.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Served,
    Lost,
    /// It was counted as lost, but has succeeded.
    Found,
}

/// What an admitted payment does about an avoided channel.
#[derive(Clone, Copy)]
pub(super) enum Payment {
    /// It would take another channel anyway.
    Ignores,
    Avoids,
    Trial {
        timeout_us: u64,
    },
    LastResort,
}

/// Whose charges a breaker counts. The default is the whole channel.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Scope {
    /// A shard, and a merchant's index in it.
    pub(super) merchant: Option<(u16, u32)>,
    /// Empty at a channel without keys.
    pub(super) signer: ShortText,
}

impl Scope {
    fn and_wider(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self), |it| match it.merchant {
            Some(_) => Some(Self { merchant: None, ..*it }),
            None => (!it.signer.is_empty()).then(Self::default),
        })
    }
}

/// Times are monotonic microseconds.
#[derive(Default)]
pub(super) struct Breakers {
    /// Only those with a bad charge in their window.
    all: BTreeMap<Scope, Breaker>,
    /// Which of the last charges were good, and had no avoided breaker.
    normal: u32,
    charges: u64,
    down_since_us: Option<u64>,
}

impl Breakers {
    /// Whether good charges need not be counted.
    #[inline]
    pub(super) fn is_calm(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn record(&mut self, source: Scope, verdict: Verdict, now_us: u64) {
        let is_avoided = self.avoided_mut(source).map(|(_, it)| it.trial_until_us = 0).is_some();
        let is_normal = verdict == Verdict::Good && !is_avoided;
        match verdict {
            Verdict::Neutral => return,
            Verdict::Blamed => {}
            _ if self.all.is_empty() => self.normal = 0,
            _ => self.normal = self.normal << 1 | u32::from(is_normal),
        }
        self.charges += 1;
        let mut narrower = None;
        for scope in source.and_wider() {
            if verdict != Verdict::Good && !self.takes_bad(scope, narrower.replace(scope)) {
                // An avoided breaker that saw only the good charges would recover.
                if is_avoided {
                    continue;
                }
                return;
            }
            let Some(breaker) = self.all.get_mut(&scope) else { continue };
            let was = breaker.state;
            breaker.record(verdict, now_us);
            match (was, breaker.state) {
                (State::Healthy, _) if breaker.bad == 0 => drop(self.all.remove(&scope)),
                (State::Healthy, _) => {}
                (_, State::Healthy) if scope.merchant.is_none() => return self.recover(scope),
                _ => return,
            }
        }
    }

    fn takes_bad(&mut self, scope: Scope, narrower: Option<Scope>) -> bool {
        // The charges before were good, so one unlucky run must not rank it as dead.
        let new = Breaker { position: self.charges, outcomes: BAD_IN_A_ROW, ..Breaker::default() };
        let Breaker { state, position, .. } = *self.all.entry(scope).or_insert(new);
        let Some(narrower) = narrower.and_then(|it| self.all.get_mut(&it)) else { return true };
        let takes = state != State::Healthy || position >= narrower.counted_until;
        if takes {
            narrower.counted_until = position + u64::from(WINDOW);
        }
        takes
    }

    fn recover(&mut self, wider: Scope) {
        for (scope, it) in &mut self.all {
            if !it.is_blamed && scope.and_wider().skip(1).any(|scope| scope == wider) {
                (it.state, it.bad, it.failed, it.lost, it.report) = Default::default();
            }
        }
    }

    pub(super) fn record_outcome(&mut self, source: Scope, outcome: Outcome) {
        for scope in source.and_wider() {
            let Some(it) = self.all.get_mut(&scope) else { continue };
            if outcome == Outcome::Found {
                it.lost &= it.lost.wrapping_sub(1);
            } else {
                it.lost = it.lost << 1 | u64::from(outcome == Outcome::Lost);
                it.outcomes = (it.outcomes + 1).min(WINDOW);
            }
            if it.state != State::Healthy {
                return;
            }
        }
    }

    fn avoided(&self, source: Scope) -> Option<(Scope, &Breaker)> {
        let mut breakers = source.and_wider().filter_map(|it| Some((it, self.all.get(&it)?)));
        breakers.find(|(_, it)| it.state != State::Healthy)
    }

    fn avoided_mut(&mut self, source: Scope) -> Option<(Scope, &mut Breaker)> {
        let (scope, _) = self.avoided(source)?;
        Some((scope, self.all.get_mut(&scope)?))
    }

    /// `None`: the channel is healthy for this source. 100 is reserved for what probes confirm.
    pub(super) fn lost_percent(&self, source: Scope) -> Option<u8> {
        self.avoided(source).map(|(_, it)| percent(it.lost, it.outcomes).min(99) as u8)
    }

    pub(super) fn is_trial_due(&self, source: Scope, now_us: u64) -> bool {
        self.avoided(source).is_some_and(|(_, it)| {
            now_us >= it.trial_until_us && it.state == State::Avoided { wait: 0 }
        })
    }

    pub(super) fn count_payment(&mut self, source: Scope, payment: Payment, now_us: u64) {
        // A merchant's failures may be the site's fault only if few others succeed beside it.
        let few_succeed = self.normal.count_ones() < BAD_IN_A_ROW;
        let Some((scope, it)) = self.avoided_mut(source) else { return };
        let State::Avoided { wait } = &mut it.state else { return };
        let (report, is_typical) = (&mut it.report, scope.merchant.is_none() || few_succeed);
        let is_serious = report.costs_sales || report.percent >= SERIOUS_PERCENT;
        *wait = wait.saturating_sub(1);
        match payment {
            Payment::Ignores => {}
            Payment::Avoids => report.renewed_us = now_us,
            Payment::Trial { timeout_us } => {
                (*wait, it.trial_until_us) = (SAMPLE, now_us + timeout_us)
            }
            Payment::LastResort => report.costs_sales = is_serious && is_typical,
        }
    }

    /// Each report's signer, its percentage in steps of ten so that it seldom changes, and whether
    /// it costs sales.
    pub(super) fn reports(&self) -> impl Iterator<Item = (ShortText, u8, bool)> {
        self.all.iter().filter(|(_, it)| it.report.percent > 0).map(|(scope, it)| {
            let tens = ((it.report.percent + 5) / 10).clamp(1, 9);
            (scope.signer, tens as u8 * 10, it.report.costs_sales)
        })
    }

    pub(super) fn age(&mut self, is_down: bool, now_us: u64) {
        self.down_since_us = is_down.then(|| self.down_since_us.unwrap_or(now_us));
        if self.down_since_us.is_some_and(|since_us| now_us >= since_us + OUTAGE_MIN_US) {
            self.all.clear();
        }
        if self.all.len() > BREAKERS_MAX {
            // The widest come first.
            let mut room = 0..BREAKERS_MAX / 2;
            self.all.retain(|_, it| it.state != State::Healthy && room.next().is_some());
        }
        for Breaker { report, .. } in self.all.values_mut() {
            if now_us >= report.renewed_us + REPORT_S[report.step] * 1_000_000 {
                (report.percent, report.costs_sales) = (0, false);
            }
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Healthy,
    /// So many payments must pass by before the next trial.
    Avoided { wait: u32 },
}

/// The technical failure rate, for the alarm and for leader placement. Unlike its breaker it
/// expires, because a site that has given up its shards gets no more charges.
#[derive(Default)]
struct Report {
    /// 0: there is no report.
    percent: u32,
    costs_sales: bool,
    renewed_us: u64,
    /// An index into [`REPORT_S`].
    step: usize,
}

/// Masks have the newest charge in their lowest bit.
#[derive(Default)]
struct Breaker {
    state: State,
    trial_until_us: u64,
    bad: u64,
    failed: u64,
    /// The last bad charge was [`Verdict::Blamed`].
    is_blamed: bool,
    /// A mask of so many `outcomes`.
    lost: u64,
    outcomes: u32,
    /// Counts its charges. It starts at the channel's count, which no predecessor has exceeded.
    position: u64,
    /// The wider breaker's position at which this one's bad charge leaves that window.
    counted_until: u64,
    report: Report,
}

impl Breaker {
    fn record(&mut self, verdict: Verdict, now_us: u64) {
        let is_bad = verdict != Verdict::Good;
        self.position += 1;
        self.bad = self.bad << 1 | u64::from(is_bad);
        self.failed = self.failed << 1 | u64::from(verdict == Verdict::Failed);
        self.is_blamed = if is_bad { verdict == Verdict::Blamed } else { self.is_blamed };
        let trips =
            self.bad.trailing_ones() >= BAD_IN_A_ROW || self.bad.count_ones() >= BAD_IN_WINDOW;
        self.state = match self.state {
            State::Healthy if is_bad && trips => {
                self.outcomes = self.outcomes.min(SAMPLE);
                State::Avoided { wait: SAMPLE }
            }
            State::Healthy => return,
            State::Avoided { wait } if is_bad => State::Avoided { wait: wait.min(SAMPLE) + SAMPLE },
            State::Avoided { .. } if self.bad.trailing_zeros() < SAMPLE => {
                State::Avoided { wait: 0 }
            }
            State::Avoided { .. } => {
                // The bad charges stay in the window, so that a relapse trips it sooner.
                (self.failed, self.report.step) = (0, 0);
                State::Healthy
            }
        };
        if self.failed.count_ones() >= BAD_IN_A_ROW {
            self.update_report(verdict, now_us);
        }
    }

    fn update_report(&mut self, verdict: Verdict, now_us: u64) {
        let (has_expired, report) = (self.report.percent == 0, &mut self.report);
        if verdict == Verdict::Failed {
            report.step = (report.step + usize::from(has_expired)).clamp(1, REPORT_S.len() - 1);
            // The healthy time before the first failure must not dilute the rate.
            report.percent = percent(self.failed, self.failed.ilog2() + 1);
            report.renewed_us = now_us;
        } else if has_expired {
            // The fault may be over, so a stray error must not revive its report.
            self.failed = 0;
        }
    }
}

/// The share of ones among the lowest bits of a mask.
fn percent(mask: u64, bits: u32) -> u32 {
    100 * mask.unbounded_shl(WINDOW - bits).count_ones() / bits.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_forgets_healthy_breakers_and_keeps_avoided_ones() {
        let scope = |index| Scope { merchant: Some((0, index)), ..Scope::default() };
        let mut breakers = Breakers::default();
        (0..BAD_IN_A_ROW).for_each(|_| breakers.record(scope(0), Verdict::Failed, 0));
        breakers.all.extend((1..).take(BREAKERS_MAX).map(|it| (scope(it), Breaker::default())));
        breakers.age(false, 0);
        assert!(breakers.lost_percent(scope(0)).is_some());
        assert_eq!(breakers.all.len(), 1);
    }
}
