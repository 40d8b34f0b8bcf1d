//! What a leader does during a *lapse* of its lease. The lease is the short time after a majority's
//! response in which a leader may send to providers.
//!
//! The leader first rejects new payments as a non-leader would, so that they wait for the lease or
//! the next leader without using up their order IDs. If the lease does not return, it hands the
//! shard over. Time is counted in Raft ticks, so a pause of this process is no lapse.

use tracing::warn;

use super::shard::Shard;
use crate::engine::Now;
use crate::engine::mutation::Mutation;
use crate::replica::Timing;

/// Requests to providers simply wait through a lapse of up to this many heartbeats.
const BRIDGED_HEARTBEATS: u64 = 2;
/// The length of a lapse that causes a handover.
const HAND_OVER_US: u64 = 300_000;
/// How long the site declines to lead the shard after such a handover. The time is fixed, because a
/// follower cannot test whether it would get a lease.
const DECLINE_US: u64 = 5_000_000;

#[derive(Default)]
pub(super) struct LeaseLapse {
    /// How long the shard has led without a lease.
    length_us: u64,
    /// How much longer the site is unfit to lead the shard.
    unfit_left_us: u64,
}

impl LeaseLapse {
    fn tick(&mut self, leads: bool, has_lease: bool, timing: &Timing) {
        self.length_us = if leads && !has_lease { self.length_us + timing.tick_us } else { 0 };
        self.unfit_left_us = if has_lease {
            0
        } else if self.length_us > HAND_OVER_US.max(timing.election_us()) {
            DECLINE_US
        } else {
            self.unfit_left_us.saturating_sub(timing.tick_us)
        };
    }

    pub(super) fn is_unfit(&self) -> bool {
        self.unfit_left_us > 0
    }
}

impl Shard {
    /// Tracks how long the shard has led without a lease. Call it once a tick.
    pub(super) fn watch_lease(&mut self, now: Now) {
        if self.engine.mutated(Mutation::LeadsWithoutLease) {
            return;
        }
        let (timing, was_unfit) = (self.replica.timing(), self.lapse.is_unfit());
        let has_lease = now.mono_us < self.may_send_until();
        self.lapse.tick(self.replica.leads(), has_lease, &timing);
        let is_bridged = self.lapse.length_us <= BRIDGED_HEARTBEATS * timing.heartbeat_us();
        // Followers set this too, so that it applies from the first request after an election.
        let is_unobtainable = !has_lease && self.replica.is_too_far_for_lease();
        self.engine.set_lacks_lease(!is_bridged || is_unobtainable);
        if self.lapse.is_unfit() && !was_unfit {
            let shard = self.replica.shard();
            warn!(
                shard,
                "shard {shard}: a majority of sites did not respond in time: looking for another \
                 leader"
            );
        }
    }
}
