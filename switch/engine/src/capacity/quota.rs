//! An account's quota at its provider, learnt from throttled charges.
//!
//! The rate starts just below what the provider has accepted, and then rises along a cubic curve,
//! as in TCP CUBIC: slowly near the known quota, because each probe beyond it fails a payment, and
//! ever faster once that quota no longer holds.

use super::rate::Rate;
use super::shares::Shares;
use protocol::id::MchId;
use std::sync::Arc;

/// The part of the quota that is used right after a throttled charge.
const USED: f32 = 0.95;
/// Some charges must go on, or nobody would notice that the provider has recovered.
const QUOTA_MIN: f32 = 2.0;
/// Throttled charges within this time have one cause, microseconds.
const EPISODE_US: u64 = 1_000_000;
/// The time from [`USED`] to the whole quota: after a first guess, and once it is confirmed.
const PROBE_US: (u64, u64) = (4_000_000, 20_000_000);
/// A quota is confirmed if it is at least this part of the rate at which it was hit.
const CONFIRMED: f32 = 0.7;
/// The quota is dropped after so many such times, when the rate is seven times as high.
const PROBES_MAX: u64 = 5;

/// A charge that the provider has throttled.
#[derive(Clone, Debug)]
pub struct Throttled {
    /// Its account, including any sub-merchant.
    pub account: Arc<str>,
    /// The account's charges that the provider has accepted in the second before it.
    pub accepted: u32,
    /// Too many are throttled for it to be chance.
    pub is_sustained: bool,
}

pub(super) struct Quota {
    pub(super) rate: Rate,
    /// The merchants that share the account.
    pub(super) shares: Shares,
    per_second: f32,
    throttled_us: u64,
    /// When the last episode began, and the rate at that time.
    episode: (u64, f32),
}

impl Quota {
    pub(super) fn new(first: &Throttled, now_us: u64) -> Self {
        let per_second = (first.accepted as f32).max(QUOTA_MIN);
        Self {
            rate: Rate::spent(per_second * USED, now_us),
            shares: Shares::default(),
            per_second,
            throttled_us: now_us,
            episode: (now_us, f32::INFINITY),
        }
    }

    pub(super) fn throttled(&mut self, charge: &Throttled, now_us: u64) {
        if now_us >= self.episode.0 + EPISODE_US {
            self.episode = (now_us, self.allowed(now_us));
        }
        let accepted = (charge.accepted as f32).min(self.episode.1).max(QUOTA_MIN);
        // A provider that throttles a few charges at any rate would drive the quota to nothing.
        self.per_second =
            if charge.is_sustained { accepted } else { accepted.max(self.per_second) };
        self.throttled_us = now_us;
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
        now_us >= self.throttled_us + PROBES_MAX * self.probe_us()
    }

    fn allowed(&self, now_us: u64) -> f32 {
        let progress = now_us.saturating_sub(self.throttled_us) as f32 / self.probe_us() as f32;
        self.per_second * (USED + (1.0 - USED) * progress.powi(3))
    }

    /// A provider that throttles nearly everything has a fault, which may end at any moment.
    fn probe_us(&self) -> u64 {
        let is_confirmed =
            self.per_second > QUOTA_MIN && self.per_second >= CONFIRMED * self.episode.1;
        if is_confirmed { PROBE_US.1 } else { PROBE_US.0 }
    }
}
