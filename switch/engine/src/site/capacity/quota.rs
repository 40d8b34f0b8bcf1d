//! An account's quota at its provider, learnt from throttled charges.
//!
//! The rate starts just below what the provider has accepted, and then rises (a *probe*) as in TCP
//! CUBIC: slowly near the known quota, because exceeding it may fail a payment, and ever faster
//! once that quota no longer holds.
//!
//! A quota throttles charges in runs, when the rate reaches it. A provider that sheds requests at
//! random throttles isolated ones at any rate. No limit helps against that, so ours is suspended.

use super::fair_shares::FairShares;
use super::rate::Rate;
use super::throttling::Throttled;
use protocol::id::MchId;

/// The rate right after a throttled charge: (fraction of the quota, extra charges per second). The
/// extra is needed because [`Rate`] admits only whole charges.
const BASE_RATE: (f32, f32) = (0.93, 1.0);
/// What a full probe adds to [`BASE_RATE`], in the same units.
const PROBE_GAIN: (f32, f32) = (0.05, 0.5);
/// The duration of a probe: after a first guess, and once the quota is confirmed.
const PROBE_US: (u64, u64) = (3_000_000, 6_500_000);
/// The response times added to a probe, or the rate would overshoot before a response arrives.
const PROBE_LATENCIES: u64 = 5;
/// The rate rises with this power of a probe's progress.
const STEEPNESS: i32 = 8;
/// The *plateau*: up to this part of a probe, the rate has hardly risen.
const PLATEAU: f32 = 0.8;
/// The quota is dropped after this many probe durations, when the rate is over ten times as high.
const PROBES_MAX: f32 = 2.0;
/// The lowest quota per second. Some charges must be sent to detect the provider's recovery.
const QUOTA_MIN: f32 = 2.0;
/// Throttled charges that are closer together than this are one episode, with one cause.
const EPISODE_US: u64 = 1_000_000;
/// A quota is confirmed if it is at least this part of the rate at which it was hit, and this
/// many charges per second. A provider that accepts none leaves it near [`QUOTA_MIN`].
const CONFIRMED: (f32, f32) = (0.5, 2.5);
/// How far an unreliable measurement moves the estimate.
const DAMPING: f32 = 0.25;
/// The provider's window stays full for about this long after the rate has fallen.
const COOLDOWN_US: u64 = 500_000;
/// The lowest `shedding_score`, in throttled charges. A quota with this score counts as proven.
const SHEDDING_SCORE_MIN: f32 = -4.0;
/// How long a suspended quota is kept. It is then dropped, because it could hide a mild overload.
const SUSPENDED_US: u64 = 60_000_000;
/// What each charge subtracts from `excess`, and what an isolated throttled one adds. A throttled
/// charge in a run adds 1. They balance at 30 % of random shedding.
const EXCESS: (f32, f32) = (0.18, 0.4);
/// The excess that ends a suspension: a base, and a factor for the square root of the rate, because
/// chance produces larger clusters at a higher rate.
const EXCESS_MAX: (f32, f32) = (3.0, 0.4);
/// The `shedding_score` that starts a suspension: a base, and a factor for the square root of the
/// rejected rate. The more charges a wrong suspension would fail, the more evidence it needs.
const SHEDDING_SCORE_MAX: (f32, f32) = (1.0, 0.8);
/// The rejected rate counts up to this multiple of the quota, as a low limit gives little evidence.
const HELD_BACK_MAX: f32 = 3.0;
const UNLIMITED: f32 = 1e9;

pub(super) struct Quota {
    pub(super) rate: Rate,
    /// The merchants that share the account.
    pub(super) shares: FairShares,
    per_second: f32,
    /// When the last throttled charge was counted.
    throttled_at_us: u64,
    latency_us: u64,
    /// The rate at which the last episode began.
    hit_rate: f32,
    /// The evidence for random shedding: isolated throttled charges on the plateau, less the probes
    /// that have hit the quota.
    shedding_score: f32,
    /// Charges that were sent before this time say nothing about the current limit.
    stable_from_us: u64,
    /// While the limit is suspended: the throttling that shedding does not explain (a CUSUM test).
    excess: Option<f32>,
}

impl Quota {
    pub(super) fn new(first: &Throttled, now_us: u64) -> Self {
        let per_second = (first.accepted as f32).max(QUOTA_MIN);
        Self {
            rate: Rate::spent(per_second * BASE_RATE.0, now_us),
            shares: FairShares::default(),
            per_second,
            throttled_at_us: now_us,
            latency_us: first.latency_us,
            hit_rate: f32::INFINITY,
            shedding_score: 0.0,
            stable_from_us: now_us + COOLDOWN_US,
            excess: None,
        }
    }

    pub(super) fn on_throttled(&mut self, charge: &Throttled, now_us: u64) {
        if let Some(excess) = &mut self.excess {
            *excess = (*excess - charge.newly_sent as f32 * EXCESS.0).max(0.0);
            *excess += if charge.is_isolated { EXCESS.1 } else { 1.0 };
            if *excess > EXCESS_MAX.0 + EXCESS_MAX.1 * (charge.accepted as f32).sqrt() {
                let shares = std::mem::take(&mut self.shares);
                *self = Self {
                    shares,
                    shedding_score: SHEDDING_SCORE_MIN,
                    ..Self::new(charge, now_us)
                };
            }
            return;
        }
        let sent_us = now_us.saturating_sub(charge.latency_us);
        if self.progress(sent_us) > PLATEAU {
            (self.shedding_score, self.stable_from_us) =
                ((self.shedding_score - 1.0).max(SHEDDING_SCORE_MIN), now_us + COOLDOWN_US);
        } else if charge.is_isolated && sent_us > self.stable_from_us {
            self.shedding_score += 1.0;
            self.excess = (self.shedding_score > self.shedding_score_max(now_us)).then_some(0.0);
        }
        self.estimate(charge, now_us);
    }

    /// The score above which the limit is suspended. It grows with the provider's latency, because
    /// a slow provider takes longer to reveal a wrong suspension.
    fn shedding_score_max(&mut self, now_us: u64) -> f32 {
        let held_back = (self.shares.demand(now_us) - self.per_second)
            .clamp(0.0, HELD_BACK_MAX * self.per_second);
        SHEDDING_SCORE_MAX.0
            + SHEDDING_SCORE_MAX.1 * held_back.sqrt() * (1.0 + self.latency_us as f32 / 1e6)
    }

    fn estimate(&mut self, charge: &Throttled, now_us: u64) {
        let begins_episode = now_us >= self.throttled_at_us + EPISODE_US;
        if begins_episode {
            self.hit_rate = self.allowed(now_us);
        }
        let change = (charge.accepted as f32).min(self.hit_rate).max(QUOTA_MIN) - self.per_second;
        // Within an episode, throttled charges count as accepted until their responses arrive.
        let is_reliable = if change > 0.0 {
            begins_episode
        } else {
            charge.is_heavy && self.shedding_score < 0.0
        };
        self.per_second += if is_reliable { change } else { change * DAMPING };
        (self.throttled_at_us, self.latency_us) = (now_us, charge.latency_us);
    }

    /// Counts a request, and brings the rate up to date for it.
    pub(super) fn record(&mut self, merchant: &MchId, now_us: u64) {
        self.shares.record(merchant, now_us);
        self.rate.set(self.allowed(now_us), now_us);
    }

    /// The part of the rate that the last second has used.
    pub(super) fn usage(&mut self, now_us: u64) -> f32 {
        self.rate.set(self.allowed(now_us), now_us);
        self.rate.usage(now_us)
    }

    pub(super) fn has_expired(&self, now_us: u64) -> bool {
        match self.excess {
            Some(_) => now_us >= self.throttled_at_us + SUSPENDED_US,
            None => self.progress(now_us) >= PROBES_MAX,
        }
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.excess.is_some()
    }

    fn allowed(&self, now_us: u64) -> f32 {
        let [used, probed] =
            [BASE_RATE, PROBE_GAIN].map(|(part, plus)| self.per_second * part + plus);
        if self.is_suspended() {
            UNLIMITED
        } else {
            used + probed * self.progress(now_us).powi(STEEPNESS)
        }
    }

    /// The time since the last throttled charge, in probe durations. An unconfirmed quota is probed
    /// faster, because it may only reflect a passing fault of the provider.
    fn progress(&self, now_us: u64) -> f32 {
        let is_confirmed = self.per_second >= (CONFIRMED.0 * self.hit_rate).max(CONFIRMED.1);
        let probe_us =
            if is_confirmed { PROBE_US.1 } else { PROBE_US.0 } + PROBE_LATENCIES * self.latency_us;
        now_us.saturating_sub(self.throttled_at_us) as f32 / probe_us as f32
    }
}
