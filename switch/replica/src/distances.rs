//! Measured round trips, and how a replica adapts to them.
//!
//! Timeouts are configured for healthy links. On slower ones no election would finish and no lease
//! would last, so both are extended in proportion to the round trip, up to a cap. Heartbeats keep
//! their rate, so sites need not agree on a measurement.

use raft::INVALID_ID;

use super::core::Replica;
use super::members::{Members, sites};
use super::placement::LAG_ENTRIES_MAX;
use super::timing::Timing;

/// A busy leader has one unconfirmed entry per this many microseconds of round trip. It proposes a
/// block about every 450 microseconds, and a block that must wait for space in the window takes two
/// round trips.
const ROUND_TRIP_PER_ENTRY_US: u64 = 200;

/// The round trips from this site to the sites that currently respond, in microseconds.
#[derive(Clone, Debug)]
pub struct Distances([Option<u32>; 64]);

impl Default for Distances {
    fn default() -> Self {
        Self([None; 64])
    }
}

impl Distances {
    pub fn set(&mut self, site: u64, round_trip_us: Option<u32>) {
        if let Some(slot) = self.0.get_mut(site as usize) {
            *slot = round_trip_us;
        }
    }

    pub fn to(&self, site: u64) -> Option<u32> {
        *self.0.get(site as usize)?
    }

    /// How many entries a site that keeps up may have left unconfirmed.
    pub(super) fn lag_max(&self, site: u64) -> u64 {
        LAG_ENTRIES_MAX + in_transit(self.to(site))
    }

    /// How long site `own` waits for the nearest majority, or `None` if no majority responds.
    pub fn to_majority(&self, own: u64, members: &Members) -> Option<u32> {
        let of = |set| if set == 0 { Some(0) } else { self.to_majority_of(own, set) };
        Some(of(members.voters)?.max(of(members.outgoing)?))
    }

    fn to_majority_of(&self, own: u64, set: u64) -> Option<u32> {
        let all = || sites(set).filter_map(|it| if it == own { Some(0) } else { self.to(it) });
        let within = |most: u32| all().filter(|other| *other <= most).count();
        all().filter(|most| within(*most) * 2 > set.count_ones() as usize).min()
    }
}

fn in_transit(round_trip_us: Option<u32>) -> u64 {
    u64::from(round_trip_us.unwrap_or(0)).min(Timing::ROUND_TRIP_CAP_US) / ROUND_TRIP_PER_ENTRY_US
}

/// Extends the library's timeouts, which are fixed numbers of ticks, by withholding ticks.
pub(super) struct ElectionClock {
    configured_us: u64,
    extended_us: u64,
    credit_us: u64,
}

impl ElectionClock {
    pub(super) fn new(election_us: u64) -> Self {
        Self { configured_us: election_us, extended_us: election_us, credit_us: 0 }
    }

    /// Whether the library gets this tick. Each failed term doubles the timeout, because a vote
    /// counts only after two writes, and slow disks would otherwise outlast every election.
    pub(super) fn tick(&mut self, failed_terms: u64) -> bool {
        let doubled_us = self.extended_us.saturating_mul(1 << failed_terms.min(63));
        let timeout_us = doubled_us.min(Timing::BACKOFF_MAX_US).max(self.extended_us);
        self.credit_us += self.configured_us;
        let is_due = self.credit_us >= timeout_us;
        self.credit_us %= timeout_us;
        is_due
    }
}

impl Replica {
    /// Extends the timeouts and the lease to fit the round trips. That is safe, because every
    /// successor allows for [`Timing::lease_max_us`].
    pub fn set_distances(&mut self, distances: &Distances) {
        let timing = self.config.timing;
        let majority_us = distances.to_majority(self.config.site, &self.members).unwrap_or(0);
        let awaited_us = distances.to(self.awaited_site()).unwrap_or(0);
        self.election_clock.extended_us =
            timing.extended_for(majority_us.max(awaited_us)).election_us();
        let lease_us = timing.extended_for(majority_us).lease_us();
        self.lease.set_length(lease_us);
        self.too_far_for_lease = u64::from(majority_us) >= lease_us;
        let farthest_us = sites(self.candidates()).filter_map(|site| distances.to(site)).max();
        self.in_transit_max = in_transit(farthest_us);
        self.distances.clone_from(distances);
    }

    /// Whether a lease would expire before a majority's responses arrive.
    pub fn is_too_far_for_lease(&self) -> bool {
        self.too_far_for_lease
    }

    /// The site whose silence would end in a timeout here. It may be farther than the majority.
    fn awaited_site(&self) -> u64 {
        let raft = &self.node.raft;
        let followed = if raft.leader_id == INVALID_ID { raft.vote } else { raft.leader_id };
        raft.lead_transferee.unwrap_or(followed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_majority_counts() {
        let (three, five) = (Members::new(&[1, 2, 3]), Members::new(&[1, 2, 3, 4, 5]));
        let mut distances = Distances::default();
        assert_eq!(distances.to_majority(1, &three), None);
        assert_eq!(distances.to_majority(1, &Members::new(&[1])), Some(0));
        for (site, round_trip_us) in [(2, 90), (3, 2), (5, 30)] {
            distances.set(site, Some(round_trip_us));
        }
        assert_eq!([three, five].map(|it| distances.to_majority(1, &it)), [Some(2), Some(30)]);
        let joint = Members { voters: 0b1_0110, outgoing: 0b1110, ..Members::default() };
        assert_eq!(distances.to_majority(1, &joint), Some(90));
    }

    #[test]
    fn links_within_the_configuration_change_no_timeout() {
        for round_trip_ms in 1..=200 {
            let timing = Timing::of_round_trip(round_trip_ms * 1_000);
            assert_eq!(timing.extended_for(timing.round_trip_max_us() as u32), timing);
        }
    }

    #[test]
    fn every_successor_allows_for_the_longest_lease_of_a_compatible_site() {
        let all = [50, 80, 160, 800, 1_600, 1_601, 3_000, 10_000];
        let all = all.map(|election_ms| Timing::of_election(election_ms * 1_000));
        for (old, new) in all.iter().flat_map(|old| all.iter().map(move |new| (old, new))) {
            if Timing::are_compatible(old.election_us(), new.election_us()) {
                assert!(
                    old.extended_for(u32::MAX).lease_us() <= new.lease_max_us(),
                    "{old:?} {new:?}"
                );
            }
        }
        assert_eq!(Timing::default().lease_max_us(), 1_440_000, "only a format level may raise it");
    }
}
