//! Compares this site's clock with the other voters' (docs/operate/production.md#clocks). A site
//! whose clock disagrees with the majority should not lead. Each site reports its host's clock, and
//! the *site clock*, which payswitch uses and slews towards the host's. Another clock's "side" is
//! whether it is behind, level with, or ahead of this site's. Ties go by seniority, which derives
//! from a site's running time.

use std::cmp::Ordering;

use tracing::{info, warn};

use super::packet::ClockReading;
use super::{Peer, Probes};
use crate::engine::Now;
use crate::worker::shard::Shard;
use crate::worker::watermark::SKEW_MAX_MS;

const SKEW_MAX_US: i64 = SKEW_MAX_MS as i64 * 1_000;
/// A silent site's clock counts for this long, so that its restart changes no majority.
const REMEMBERED_US: u64 = 60_000_000;
/// Sites that started within this time of each other have equal seniority.
const SAME_START_US: u64 = 2_000_000;
/// How far apart machines may boot after a power cut. This is subtracted from a site's seniority
/// until a majority has confirmed its clock, so that booting first wins no tie.
const BOOT_SPREAD_US: u64 = 300_000_000;

/// How far another site's clocks are ahead of this site's clock, at least.
#[derive(Clone, Copy)]
pub(super) struct Offset {
    seniority_us: u64,
    wall_us: i64,
    host_us: i64,
    /// The uncertainty: the clocks may be this much further ahead.
    round_trip_us: i64,
    at_us: u64,
}

impl Offset {
    pub(super) fn measured(reading: ClockReading, round_trip_us: u64, now: Now) -> Self {
        Self {
            seniority_us: reading.seniority_us,
            wall_us: reading.wall_us.wrapping_sub(now.wall_us) as i64,
            host_us: reading.host_us.wrapping_sub(now.wall_us) as i64,
            round_trip_us: round_trip_us as i64,
            at_us: now.mono_us,
        }
    }

    fn side(&self) -> Ordering {
        self.side_of(self.wall_us)
    }

    fn side_of(&self, ahead_us: i64) -> Ordering {
        match ahead_us {
            _ if ahead_us > SKEW_MAX_US => Ordering::Greater,
            _ if ahead_us < -SKEW_MAX_US - self.round_trip_us => Ordering::Less,
            _ => Ordering::Equal,
        }
    }
}

impl Probes {
    pub(super) fn read_clocks(&self, Now { mono_us, wall_us }: Now) -> ClockReading {
        // The running time breaks ties, but must not favour a clock that is known to be wrong.
        let seniority_us = match self.is_clock_confirmed {
            Some(true) => mono_us,
            Some(false) => 0,
            None => mono_us.saturating_sub(BOOT_SPREAD_US),
        };
        ClockReading {
            seniority_us,
            wall_us,
            host_us: wall_us.saturating_add_signed(self.host_ahead_us),
        }
    }

    fn clocks_of(&self, sites: u64, now: Now) -> impl Iterator<Item = (&Peer, Offset)> {
        let peers = (1..).zip(&self.peers).filter(move |(site, _)| sites >> *site & 1_u64 == 1);
        let clocks = peers.filter_map(|(_, peer): (u32, _)| Some((peer, peer.clock?)));
        clocks.filter(move |(_, clock)| now.mono_us < clock.at_us + REMEMBERED_US)
    }

    /// Tells the replicas whose clocks are wrong. Without a majority, the last result stands.
    pub(super) fn compare_clocks(&mut self, shards: &mut [Shard], witnesses: &[u64], now: Now) {
        let live = self.live();
        let is_majority = |voters: u64| (voters & live).count_ones() * 2 > voters.count_ones();
        if shards.iter().any(|shard| is_majority(shard.replica.members().voters)) {
            let voters = voters(shards);
            let eligible =
                witnesses.iter().fold(voters & live, |eligible, site| eligible & !(1 << site));
            let is_wrong = self.prevailing_side(voters, now).is_some_and(|side| {
                self.clocks_of(eligible, now).any(|(Peer { condition, .. }, clock)| {
                    clock.side() == side && !condition.wrong_clock && !condition.cannot_lead
                })
            });
            self.set_wrong_clock(is_wrong);
        }
        let wrong = (1..).zip(&self.peers).filter(|(_, peer)| peer.condition.wrong_clock);
        let own = u64::from(self.own.wrong_clock) << self.site;
        let wrong = wrong.fold(own, |sites, (site, _)| sites | 1 << site);
        for shard in shards {
            shard.replica.set_clocks(wrong, self.is_clock_compared);
        }
    }

    /// The side of this site's clock on which most voters are. A tie goes to the site that has run
    /// longest, and then to the earlier clock, which can expire nothing too soon.
    fn prevailing_side(&mut self, voters: u64, now: Now) -> Option<Ordering> {
        let own_us = self.read_clocks(now).seniority_us;
        let sides = [Ordering::Less, Ordering::Equal, Ordering::Greater].map(|side| {
            let group = self.clocks_of(voters, now).filter(|(_, clock)| clock.side() == side);
            let ages = group.map(|(_, it)| it.seniority_us).chain(side.is_eq().then_some(own_us));
            ages.fold((0, 0_u64), |(count, oldest), it| (count + 1, oldest.max(it)))
        });
        if let Some(side) = sides.iter().position(|(count, _)| count * 2 > voters.count_ones()) {
            self.is_clock_confirmed = Some(side == 1);
        }
        let [behind, same, ahead] = sides;
        if (behind.0, behind.1.saturating_add(SAME_START_US)) > (same.0 + ahead.0, same.1) {
            return Some(Ordering::Less);
        }
        (ahead > (same.0 + behind.0, same.1.saturating_add(SAME_START_US)))
            .then_some(Ordering::Greater)
    }

    fn set_wrong_clock(&mut self, is_wrong: bool) {
        self.is_clock_compared = true;
        match (std::mem::replace(&mut self.own.wrong_clock, is_wrong), is_wrong) {
            (false, true) => warn!(
                kind = "ClockOff",
                "this site does not lead, because its clock differs from the other voters'. \
                 Correct the host's clock, and restart the site"
            ),
            (true, false) => info!("this site's clock no longer prevents it from leading"),
            _ => {}
        }
    }

    /// How far the host's clock is ahead of the site clock, as after a pause of the machine. It is
    /// 0 if at least half of the voters' hosts contradict that.
    #[inline]
    pub(in crate::worker) fn clock_lag_us(&self, shards: &[Shard], now: Now) -> u64 {
        if self.host_ahead_us <= SKEW_MAX_US {
            return 0;
        }
        let votes = self.clocks_of(voters(shards), now).map(|(_, clock)| {
            let side = clock.side_of(clock.host_us.saturating_sub(self.host_ahead_us));
            if side.is_lt() { -1 } else { 1 }
        });
        if votes.sum::<i32>() >= 0 { self.host_ahead_us as u64 } else { 0 }
    }
}

/// Returns the voters of any shard, because a membership change reaches them one by one.
fn voters(shards: &[Shard]) -> u64 {
    shards.iter().fold(0, |all, shard| all | shard.replica.members().voters)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::init::testing::Cluster;
    use crate::worker::WorkerSettings;
    use Ordering::{Greater, Less};

    /// An unconfirmed clock has a seniority of 100 seconds.
    const NOW: Now = Now { mono_us: BOOT_SPREAD_US + 100_000_000, wall_us: 0 };

    #[test]
    fn the_majority_of_clocks_prevails_then_the_oldest_then_the_earliest() {
        let mut probes = Probes::new(&WorkerSettings::of(Cluster::new(3).config(1)));
        // The other voters' hours ahead, and their seniority in seconds.
        for (others, side, is_confirmed) in [
            (vec![(0, 0), (1, 999)], None, Some(true)),
            (vec![(0, 0), (-1, 999)], None, Some(true)),
            (vec![(1, 0), (1, 0)], Some(Greater), Some(false)),
            (vec![(-1, 0), (-1, 0)], Some(Less), Some(false)),
            (vec![(-1, 999), (1, 999)], None, None),
            (vec![(1, 102)], None, None),
            (vec![(1, 103)], Some(Greater), None),
            (vec![(-1, 98)], None, None),
            (vec![(-1, 99)], Some(Less), None),
        ] {
            probes.is_clock_confirmed = None;
            for (peer, &(hours, seconds)) in probes.peers[1..].iter_mut().zip(&others) {
                let wall_us = NOW.wall_us.wrapping_add_signed(hours * 3_600_000_000);
                let seniority_us = seconds * 1_000_000;
                let reading = ClockReading { seniority_us, wall_us, host_us: wall_us };
                peer.clock = Some(Offset::measured(reading, 0, NOW));
            }
            let voters = if others.len() == 2 { 0b1110 } else { 0b110 };
            assert_eq!(probes.prevailing_side(voters, NOW), side, "{others:?}");
            assert_eq!(probes.is_clock_confirmed, is_confirmed, "{others:?}");
        }
    }
}
