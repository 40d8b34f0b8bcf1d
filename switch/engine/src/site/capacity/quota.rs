//! An account's quota at its provider, learnt from throttled charges.
//!
//! The rate starts just below what the provider has accepted, and then rises along a cubic curve,
//! as in TCP CUBIC: slowly near the known quota, because each probe beyond it fails a payment, and
//! ever faster once that quota no longer holds.

use super::fair_shares::FairShares;
use super::rate::Rate;
use super::throttling::{Extent, Throttled};
use protocol::id::MchId;

/// The part of the quota that is used right after a throttled charge.
const USED: f32 = 0.95;
/// Some charges must go on, or nobody would notice that the provider has recovered.
const QUOTA_MIN: f32 = 2.0;
/// Throttled charges with less time between them have one cause, microseconds.
const EPISODE_US: u64 = 1_000_000;
/// The time from [`USED`] to the whole quota: after a first guess, and once it is confirmed.
const PROBE_US: (u64, u64) = (1_000_000, 20_000_000);
/// A quota is confirmed if it is at least this part of the rate at which it was hit.
const CONFIRMED: f32 = 0.7;
/// The quota is dropped after so many such times, when the rate is seven times as high.
const PROBES_MAX: u64 = 5;
/// Mild throttling that goes on below this part of the first estimate does not depend on the rate.
const FUTILE: f32 = 0.8;

pub(super) struct Quota {
    pub(super) rate: Rate,
    /// The merchants that share the account.
    pub(super) shares: FairShares,
    per_second: f32,
    /// The last throttled charge that counted, and the last of all.
    throttled_us: u64,
    seen_us: u64,
    latency_us: u64,
    /// The rate at which the last episode began.
    hit_at: f32,
    /// How far mild throttling may lower the quota; `None`: that did not end it.
    floor: Option<f32>,
}

impl Quota {
    pub(super) fn new(first: &Throttled, now_us: u64) -> Self {
        let per_second = (first.accepted as f32).max(QUOTA_MIN);
        Self {
            rate: Rate::spent(per_second * USED, now_us),
            shares: FairShares::default(),
            per_second,
            throttled_us: now_us,
            seen_us: now_us,
            latency_us: first.latency_us,
            hit_at: f32::INFINITY,
            floor: Some(per_second * FUTILE),
        }
    }

    pub(super) fn throttled(&mut self, charge: &Throttled, now_us: u64) {
        let quiet_us = now_us.saturating_sub(std::mem::replace(&mut self.seen_us, now_us));
        // One charge shows the quota only if it ends a long probe. Otherwise chance would hold a
        // quota for ever.
        if charge.extent == Extent::Sporadic && quiet_us < PROBE_US.1 * 3 / 4 {
            return;
        }
        // A provider that throttles a few charges at any rate would drive the quota to nothing.
        self.floor = match charge.extent {
            Extent::Heavy => Some(charge.accepted as f32 * FUTILE),
            Extent::Mild => self.floor.filter(|floor| self.per_second >= *floor),
            Extent::Sporadic => self.floor,
        };
        if self.is_futile() {
            return;
        }
        if now_us >= self.throttled_us + EPISODE_US {
            self.hit_at = self.allowed(now_us);
        }
        let accepted = (charge.accepted as f32).min(self.hit_at).max(QUOTA_MIN);
        let is_chance = charge.extent == Extent::Sporadic;
        self.per_second = if is_chance { accepted.max(self.per_second) } else { accepted };
        (self.throttled_us, self.latency_us) = (now_us, charge.latency_us);
    }

    /// Counts a request, and brings the rate up to date for it.
    pub(super) fn ask(&mut self, merchant: &MchId, now_us: u64) {
        self.shares.ask(merchant, now_us);
        self.rate.set(self.allowed(now_us), now_us);
    }

    /// The part of the rate that the last second has used.
    pub(super) fn usage(&mut self, now_us: u64) -> f32 {
        self.rate.set(self.allowed(now_us), now_us);
        self.rate.usage(now_us)
    }

    pub(super) fn has_expired(&self, now_us: u64) -> bool {
        // A futile one stays, although it soon limits nothing, or it would be learnt again at once.
        let probe_us = if self.is_futile() { PROBE_US.1 } else { self.probe_us() };
        now_us >= self.throttled_us + PROBES_MAX * probe_us
    }

    pub(super) fn is_futile(&self) -> bool {
        self.floor.is_none()
    }

    fn allowed(&self, now_us: u64) -> f32 {
        let progress = now_us.saturating_sub(self.throttled_us) as f32 / self.probe_us() as f32;
        self.per_second * (USED + (1.0 - USED) * progress.powi(3))
    }

    /// A first or a deep drop may be a fault of the provider, which can end at any moment. But the
    /// rate must not run away before the provider has responded.
    fn probe_us(&self) -> u64 {
        let is_confirmed = !self.is_futile()
            && self.per_second > QUOTA_MIN
            && self.per_second >= CONFIRMED * self.hit_at;
        if is_confirmed { PROBE_US.1 } else { PROBE_US.0 + 2 * self.latency_us }
    }
}
