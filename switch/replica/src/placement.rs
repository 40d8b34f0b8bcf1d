//! Which site should lead a shard.
//!
//! Each shard has an order of preference. The orders rotate, so that every site leads its share. A
//! leader transfers leadership to a preferred site that has been live and caught up for a while.

use std::cmp::Reverse;

use super::core::ReplicaConfig;
use super::members::{self, Members};
use super::timing::Timing;

/// Longest election time-out, as a multiple of the shortest.
pub(super) const TIMEOUT_SPREAD: u32 = 4;
/// A site at most this many entries behind is caught up: under load, that many are in flight.
pub(super) const LAG_ENTRIES_MAX: u64 = 256;
/// A preferred site must have caught up for this long before it takes over.
pub(super) const HOLD_TICKS: u64 = 200;
/// Pause after a leadership transfer that did not work.
const RETRY_TICKS: u64 = 60;
/// How long a site does not lead after its disk hung, at first and at most.
const STALL_PAUSE_MIN_US: u64 = 5_000_000;
const STALL_PAUSE_MAX_US: u64 = 120_000_000;
/// A site that has been silent for this long is not made leader.
const SILENT_TICKS: u64 = 12;

/// Each site's leadership priority. Higher ones lead first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Priorities([u8; 64]);

impl Default for Priorities {
    fn default() -> Self {
        Self([0; 64])
    }
}

impl Priorities {
    pub fn set(&mut self, site: u64, priority: u8) {
        if let Some(slot) = self.0.get_mut(site as usize) {
            *slot = priority;
        }
    }

    pub fn of(&self, site: u64) -> u8 {
        self.0.get(site as usize).copied().unwrap_or(0)
    }

    /// The order in which these voters should lead a shard. Witnesses come last.
    ///
    /// The relative order of two sites depends only on their own priorities. Otherwise two sites
    /// that disagree about the priority of a third, which is down, could each prefer the other and
    /// pass the shard back and forth.
    pub fn preference(&self, shard: u16, voters: &[u64], witnesses: &[u64]) -> Vec<u64> {
        let mut order: Vec<u64> =
            voters.iter().filter(|site| !witnesses.contains(site)).copied().collect();
        let (shard, count) = (usize::from(shard), order.len().max(1));
        order.rotate_left(shard % count);
        order.sort_by_key(|site| Reverse(self.of(*site)));
        for equals in order.chunk_by_mut(|a, b| self.of(*a) == self.of(*b)) {
            // Rotation alone would give one of two preferred sites twice the other's share.
            if self.of(equals[0]) > 0 && shard / count % 2 == 1 {
                equals.reverse();
            }
        }
        order.extend(voters.iter().filter(|site| witnesses.contains(site)));
        order
    }
}

/// The [order of preference](Priorities::preference) when all priorities are equal.
pub fn preference(shard: u16, voters: &[u64], witnesses: &[u64]) -> Vec<u64> {
    Priorities::default().preference(shard, voters, witnesses)
}

/// How much of a leader's work a site can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fitness {
    /// The site can do all of it.
    Full,
    /// It cannot send some of the payments.
    Partial,
    /// It would reject all new payments.
    Unfit,
}

pub(super) struct Placement {
    order: Vec<u64>,
    priorities: Priorities,
    /// Slow and flapping sites.
    demoted: u64,
    /// Drained or stopping sites, which must not lead for now. Witnesses never lead.
    barred: u64,
    witnesses: u64,
    /// This site, while it cannot do all that a leader does.
    unfit: Option<u64>,
    seed: u64,
    election_ticks: u32,
    better_since: Option<(u64, u64)>,
    next_try_tick: u64,
}

impl Placement {
    pub(super) fn new(config: &ReplicaConfig, members: &Members) -> Self {
        Self {
            order: order(config, members, &Priorities::default()),
            priorities: Priorities::default(),
            demoted: 0,
            barred: 0,
            witnesses: members::mask(&config.witnesses),
            unfit: None,
            seed: mix(config.seed, u64::from(config.shard)),
            election_ticks: config.timing.election_ticks,
            better_since: None,
            next_try_tick: 0,
        }
    }

    pub(super) fn set_barred(&mut self, barred: u64) {
        self.barred = barred;
    }

    /// Returns whether the priorities have changed.
    pub(super) fn set_ranks(&mut self, priorities: &Priorities, demoted: u64) -> bool {
        self.demoted = demoted;
        std::mem::replace(&mut self.priorities, *priorities) != *priorities
    }

    pub(super) fn set_witnesses(&mut self, witnesses: u64) {
        self.witnesses = witnesses;
    }

    pub(super) fn set_unfit(&mut self, unfit: Option<u64>) {
        self.unfit = unfit;
    }

    fn is_unfit(&self, site: u64) -> bool {
        self.unfit == Some(site)
    }

    pub(super) fn set_members(&mut self, config: &ReplicaConfig, members: &Members) {
        self.order = order(config, members, &self.priorities);
        self.better_since = None;
    }

    fn is_barred(&self, site: u64) -> bool {
        members::has(self.barred | self.witnesses, site)
    }

    /// A site's position in the order. Sites that should not lead come last.
    fn rank(&self, site: u64) -> u32 {
        let index = self.order.iter().position(|other| *other == site);
        let index = index.unwrap_or(self.order.len()) as u32;
        let is_last = self.is_barred(site) || self.is_unfit(site);
        if is_last { index + self.order.len() as u32 } else { index }
    }

    /// The rank for transfers, in which demoted sites follow the others that may lead. Elections
    /// ignore demotions: sites may disagree about them, which would delay a failover.
    fn transfer_rank(&self, site: u64) -> (bool, bool, u32) {
        let rank = self.rank(site);
        (rank as usize >= self.order.len(), members::has(self.demoted, site), rank)
    }

    /// Whether `site` is the preferred leader once `gone` is excluded.
    pub(super) fn is_next(&self, site: u64, gone: u64) -> bool {
        let rest = self.order.iter().filter(|other| **other != gone);
        rest.min_by_key(|other| self.rank(**other)) == Some(&site)
    }

    /// Election time-out in ticks. Preferred sites campaign earlier, far enough apart that one
    /// election usually ends before the next begins.
    pub(super) fn timeout(&self, site: u64, term: u64) -> u32 {
        let base = self.election_ticks;
        let step = (base / 3).max(1);
        let jitter = mix(self.seed, term) % u64::from(step / 2 + 1);
        let max = base * TIMEOUT_SPREAD - 1;
        (base + step * self.rank(site).min(6) + jitter as u32).min(max)
    }

    /// Restarts the wait for a preferred site, because this site does not lead.
    pub(super) fn restart_wait(&mut self) {
        self.better_since = None;
    }

    /// Where `site`, which leads, should transfer leadership to now.
    pub(super) fn target(
        &mut self,
        site: u64,
        tick: u64,
        has_caught_up: impl Fn(u64) -> bool,
    ) -> Option<u64> {
        let own = self.transfer_rank(site);
        let better = self
            .order
            .iter()
            .filter(|other| self.transfer_rank(**other) < own && has_caught_up(**other));
        let Some(best) = better.min_by_key(|other| self.transfer_rank(**other)).copied() else {
            self.better_since = None;
            return None;
        };
        let since = match self.better_since {
            Some((found, since)) if found == best => since,
            _ => tick,
        };
        self.better_since = Some((best, since));
        // Leadership leaves a drained, removed, unfit or demoted site at once, and returns to a
        // preferred site only after a while.
        let is_urgent =
            self.must_hand_over(site) || self.is_unfit(site) || members::has(self.demoted, site);
        let ready = is_urgent || tick - since >= HOLD_TICKS;
        (ready && self.try_now(tick)).then_some(best)
    }

    pub(super) fn must_hand_over(&self, site: u64) -> bool {
        self.is_barred(site) || !self.order.contains(&site)
    }

    /// The best site for an immediate transfer, for example because the leader's disk hangs.
    pub(super) fn urgent_target(
        &mut self,
        site: u64,
        tick: u64,
        has_caught_up: impl Fn(u64) -> bool,
    ) -> Option<u64> {
        let others = self.order.iter().filter(|other| **other != site && has_caught_up(**other));
        let best = others.min_by_key(|other| self.transfer_rank(**other)).copied()?;
        self.try_now(tick).then_some(best)
    }

    fn try_now(&mut self, tick: u64) -> bool {
        let now = tick >= self.next_try_tick;
        if now {
            self.next_try_tick = tick + RETRY_TICKS;
        }
        now
    }
}

fn order(config: &ReplicaConfig, members: &Members, priorities: &Priorities) -> Vec<u64> {
    if members.voters == members::mask(&config.voters) && *priorities == Priorities::default() {
        return config.preference.clone();
    }
    let voters: Vec<u64> = members::sites(members.voters).collect();
    priorities.preference(config.shard, &voters, &config.witnesses)
}

/// Whether this site's disk hangs, and for how long after that the site does not want to lead. A
/// disk that hung is likely to hang again, and each time costs its shards a failover. The pause
/// doubles each time, and starts over after a long time without a stall.
pub(super) struct Stall {
    hangs: bool,
    /// In ticks: this pause, the shortest and the longest.
    pause: u64,
    pause_min: u64,
    pause_max: u64,
    until: u64,
}

impl Stall {
    pub(super) fn new(timing: &Timing) -> Self {
        let pause_min = STALL_PAUSE_MIN_US.div_ceil(timing.tick_us);
        let pause_max = STALL_PAUSE_MAX_US.div_ceil(timing.tick_us);
        Self { hangs: false, pause: 0, pause_min, pause_max, until: 0 }
    }

    pub(super) fn set(&mut self, hangs: bool, tick: u64) {
        if hangs && !self.hangs {
            let is_old = tick > self.until + self.pause_max;
            let longer = if is_old { 0 } else { self.pause * 2 };
            self.pause = longer.clamp(self.pause_min, self.pause_max);
        }
        if hangs {
            self.until = tick + self.pause;
        }
        self.hangs = hangs;
    }

    pub(super) fn hangs(&self) -> bool {
        self.hangs
    }

    pub(super) fn is_unwilling(&self, tick: u64) -> bool {
        self.hangs || tick < self.until
    }
}

/// When each site's last message arrived, and which sites do not want to lead.
#[derive(Default)]
pub(super) struct Health {
    last_seen: Vec<(u64, u64)>,
    unwilling: u64,
    /// The unwilling sites that can do part of a leader's work.
    partial: u64,
}

impl Health {
    pub(super) fn note_seen(&mut self, site: u64, tick: u64) {
        match self.last_seen.iter_mut().find(|(known, _)| *known == site) {
            Some((_, last)) => *last = tick,
            None => self.last_seen.push((site, tick)),
        }
    }

    pub(super) fn note_gone(&mut self, site: u64) {
        self.last_seen.retain(|(known, _)| *known != site);
    }

    pub(super) fn set_unwilling(&mut self, site: u64, unwilling: bool, partial: bool) {
        let bit = members::bit(site);
        self.unwilling = if unwilling { self.unwilling | bit } else { self.unwilling & !bit };
        self.partial = if partial { self.partial | bit } else { self.partial & !bit };
    }

    /// Only leaders learn which sites are willing, so a new leader assumes that none is.
    pub(super) fn forget_willing(&mut self) {
        (self.unwilling, self.partial) = (u64::MAX, 0);
    }

    pub(super) fn is_partial(&self, site: u64) -> bool {
        members::has(self.partial, site)
    }

    pub(super) fn is_unwilling(&self, site: u64) -> bool {
        members::has(self.unwilling, site)
    }

    pub(super) fn is_live(&self, site: u64, tick: u64) -> bool {
        let entry = self.last_seen.iter().find(|(known, _)| *known == site);
        entry.is_some_and(|(_, last)| tick - last <= SILENT_TICKS)
    }
}

/// Spreads two numbers over all 64 bits (SplitMix64's finaliser).
fn mix(a: u64, b: u64) -> u64 {
    let mut z = a.wrapping_add(b.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ z >> 31
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placement(shard: u16) -> Placement {
        Placement::new(&config(shard), &Members::new(&[1, 2, 3]))
    }

    fn config(shard: u16) -> ReplicaConfig {
        ReplicaConfig {
            shard,
            site: 1,
            voters: vec![1, 2, 3],
            witnesses: Vec::new(),
            preference: preference(shard, &[1, 2, 3], &[]),
            seed: 7,
            tail_bytes_max: 0,
            timing: Timing::default(),
        }
    }

    #[test]
    fn shards_are_spread_over_the_members_and_witnesses_come_last() {
        assert_eq!(preference(0, &[1, 2, 3], &[1]), [2, 3, 1]);
        assert_eq!(preference(5, &[1, 2, 3], &[1]), [3, 2, 1]);
        let mut config = config(1);
        config.witnesses = vec![4];
        let mut placement = Placement::new(&config, &Members::new(&[1, 2, 3]));
        placement.set_members(&config, &Members::new(&[1, 2, 4]));
        assert_eq!(placement.order, [2, 1, 4]);
        assert!(placement.is_next(1, 2) && !placement.is_next(4, 2));
        assert_eq!(placement.target(4, 7, |site| site == 1), Some(1), "at once");
    }

    #[test]
    fn every_site_is_the_first_choice_of_its_share() {
        let mut first = [0; 4];
        for shard in 0..12 {
            let order = preference(shard, &[1, 2, 3], &[]);
            first[order[0] as usize] += 1;
            let mut sorted = order.clone();
            sorted.sort_unstable();
            assert_eq!(sorted, [1, 2, 3]);
        }
        assert_eq!(first, [0, 4, 4, 4]);
    }

    #[test]
    fn two_preferred_sites_share_evenly_whatever_they_know_of_a_third() {
        let leaders = |third| {
            let mut priorities = Priorities::default();
            (1..).zip([1, 1, third]).for_each(|(site, priority)| priorities.set(site, priority));
            let orders = (0..12).map(|shard| priorities.preference(shard, &[1, 2, 3], &[]));
            orders.filter_map(|it| it.into_iter().find(|site| *site != 3)).collect::<Vec<_>>()
        };
        assert_eq!(leaders(0).iter().filter(|site| **site == 1).count(), 6);
        assert_eq!([leaders(1), leaders(2)], [leaders(0), leaders(0)]);
    }

    #[test]
    fn preferred_sites_campaign_earlier_in_every_term() {
        let placement = placement(1);
        assert_eq!(placement.order, [2, 3, 1]);
        for term in 0..1000 {
            let [a, b, c] = [2, 3, 1].map(|site| placement.timeout(site, term));
            let base = Timing::default().election_ticks;
            assert!(a >= base && a < b && b < c && c < TIMEOUT_SPREAD * base, "{a} {b} {c}");
        }
    }

    #[test]
    fn leadership_returns_after_a_delay_and_leaves_a_drained_site_at_once() {
        let mut placement = placement(0);
        assert_eq!(placement.order, [1, 2, 3]);
        assert_eq!(placement.target(2, 10, |_| true), None, "just came back");
        assert_eq!(placement.target(2, 100, |site| site != 1), None, "fell behind: anew");
        assert_eq!(placement.target(2, 110, |_| true), None);
        assert_eq!(placement.target(2, 110 + HOLD_TICKS - 1, |_| true), None);
        assert_eq!(placement.target(2, 110 + HOLD_TICKS, |_| true), Some(1));
        assert_eq!(placement.target(2, 111 + HOLD_TICKS, |_| true), None, "one try at a time");
        placement.set_barred(1 << 1);
        assert_eq!(placement.target(2, 10_000, |_| true), None, "home is drained");
        assert_eq!(placement.target(1, 20_000, |site| site != 2), Some(3));
        assert!(placement.is_next(2, 3) && !placement.is_next(1, 3) && placement.is_next(3, 2));
    }

    #[test]
    fn the_pause_doubles_with_each_stall_and_resets_later() {
        let mut stall = Stall::new(&Timing::default());
        assert!(!stall.is_unwilling(0));
        let mut tick = 10;
        for pause in [1_000, 2_000, 4_000, 8_000, 16_000, 24_000, 24_000] {
            stall.set(true, tick);
            stall.set(true, tick + 300);
            assert!(stall.hangs());
            stall.set(false, tick + 301);
            assert!(!stall.hangs() && stall.is_unwilling(tick + 300 + pause - 1));
            tick += 300 + pause;
            assert!(!stall.is_unwilling(tick), "{pause}");
        }
        tick += 24_000 + 1;
        stall.set(true, tick);
        stall.set(false, tick + 1);
        assert!(!stall.is_unwilling(tick + 1_000), "that was long ago");
    }

    #[test]
    fn the_pause_after_a_stall_does_not_depend_on_distance() {
        for round_trip_ms in 1..=200 {
            let timing = Timing::of_round_trip(round_trip_ms * 1_000);
            let mut stall = Stall::new(&timing);
            let mut pauses = Vec::new();
            let mut tick = 0;
            for _ in 0..8 {
                stall.set(true, tick);
                stall.set(false, tick + 1);
                let until = (tick..).find(|tick| !stall.is_unwilling(*tick)).unwrap();
                pauses.push((until - tick) * timing.tick_us);
                tick = until;
            }
            let tick_us = timing.tick_us;
            assert!((5_000_000..5_000_000 + tick_us).contains(&pauses[0]), "{pauses:?}");
            assert!((120_000_000..120_000_000 + tick_us).contains(&pauses[7]), "{pauses:?}");
        }
    }

    #[test]
    fn a_leader_with_a_hung_disk_hands_over_to_any_caught_up_site() {
        let mut placement = placement(0);
        assert_eq!(placement.urgent_target(1, 5, |site| site == 3), Some(3));
        assert_eq!(placement.urgent_target(1, 6, |_| true), None);
        assert_eq!(placement.urgent_target(1, 5 + RETRY_TICKS, |_| true), Some(2));
    }
}
