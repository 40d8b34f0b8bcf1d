//! Compares how much of a shard's demand (its recent payments) two sites would serve. No I/O.
//!
//! A shard moves voluntarily only if no more demand goes unserved, so it cannot move in circles.

use crate::engine::{ALL_FAIL, Engine};
use crate::queues::reach::{Health, Table};
use protocol::id::ShortText;
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// A difference counts after this long. When a provider fails for all sites, they detect it up to
/// one probe interval apart, and that must move no shard.
const CONFIRM_US: u64 = 3_000_000;
/// Replaces `CONFIRM_US` for failure rates that another site has too, and for a provider that
/// queues. Each site measures its own traffic, so they detect its start and end further apart.
pub(super) const COMMON_FAULT_US: u64 = 20_000_000;
/// How long a site that could not reach a channel waits to get its shards back. One response makes
/// a channel look reachable for less than this, so a path that rarely works attracts no shards.
const PROBATION_US: u64 = 10_000_000;
/// A move must gain this multiple of the demand that it loses. With a fixed margin instead, a fault
/// that affects only a small merchant would never cause a move.
const GAIN_MIN: f64 = 1.25;

/// Returns `Greater` if the other site is better. `eligible` has all sites that could lead.
pub(super) fn by_demand(
    engine: &Engine,
    own: &Health,
    theirs: &Health,
    eligible: &[&Health],
) -> Ordering {
    let (mut gain, mut loss) = (0.0, 0.0);
    let mut add = |weight: f64, rate: &dyn Fn(&Health) -> u8| {
        let best = eligible.iter().map(|health| rate(health)).min().unwrap_or(0);
        let difference = weight * (excess(rate(own), best) - excess(rate(theirs), best));
        gain += difference.max(0.0);
        loss -= difference.min(0.0);
    };
    for (target, weight) in engine.demand() {
        add(weight, &|health| health.failure_rate(target));
    }
    // An idle shard's next payment may need anything.
    if engine.demand().len() == 0 {
        for channel in engine.routed_channels() {
            add(1.0, &|health| health.failure_rate((channel, ShortText::EMPTY)));
        }
        add(1.0, &|it| {
            if it.shards_without_keys.contains(&engine.shard()) { ALL_FAIL } else { 0 }
        });
    }
    order(gain > GAIN_MIN * loss, loss > gain)
}

/// Returns the site-specific part of a failure rate. Similar rates indicate a common fault.
fn excess(rate: u8, best: u8) -> f64 {
    if rate > best.saturating_mul(2) { f64::from(rate - best) } else { 0.0 }
}

/// Whether some of a channel's charges fail both at this site and at another.
pub(super) fn shares_a_fault(table: &Table, own: u8) -> bool {
    let channels = |site| {
        let failing = table.row(site).into_iter().flat_map(|row| &row.health.failing);
        failing.filter(|(_, rate)| **rate < ALL_FAIL).map(|((channel, _), _)| *channel)
    };
    let ours = BTreeSet::from_iter(channels(own));
    table.rows().any(|(site, _)| site != own && channels(site).any(|it| ours.contains(&it)))
}

/// Whether the other site lacks every channel and key that this one lacks.
pub(super) fn differ_in_rates_only(own: &Health, theirs: &Health) -> bool {
    own.failing.iter().all(|(it, rate)| *rate < ALL_FAIL || theirs.failure_rate(*it) == ALL_FAIL)
}

fn order(is_better: bool, is_worse: bool) -> Ordering {
    match (is_better, is_worse) {
        (_, true) => Ordering::Less,
        (true, false) => Ordering::Greater,
        (false, false) => Ordering::Equal,
    }
}

/// The recent comparisons with one site, for one shard.
#[derive(Default)]
pub(super) struct Ranking {
    better_since_us: Option<u64>,
    /// The start and end of a period in which the other site was better, apart from short breaks.
    mostly_better_us: Option<(u64, u64)>,
    worse_since_us: Option<u64>,
    probation_until_us: u64,
}

impl Ranking {
    /// Only a lost channel starts `PROBATION_US`: keys do not flap, and failure rates expire
    /// slowly.
    pub(super) fn update(&mut self, theirs: Ordering, lacks_channel: bool, now_us: u64) {
        self.better_since_us = theirs.is_gt().then(|| self.better_since_us.unwrap_or(now_us));
        self.mostly_better_us.take_if(|(_, last_us)| has_lasted(Some(*last_us), now_us));
        if theirs.is_gt() {
            self.mostly_better_us.get_or_insert((now_us, now_us)).1 = now_us;
        }
        self.worse_since_us = theirs.is_lt().then(|| self.worse_since_us.unwrap_or(now_us));
        if lacks_channel && has_lasted(self.worse_since_us, now_us) {
            self.probation_until_us = now_us + PROBATION_US;
        }
    }

    pub(super) fn is_worth_a_move(&self, may_be_common: bool, now_us: u64) -> bool {
        let has_waited = |(first_us, _)| now_us >= first_us + COMMON_FAULT_US;
        self.is_better(now_us) && (!may_be_common || self.mostly_better_us.is_some_and(has_waited))
    }

    fn is_better(&self, now_us: u64) -> bool {
        has_lasted(self.better_since_us, now_us)
    }

    /// Whether the other site would serve less than this one, or recently would have.
    pub(super) fn is_worse(&self, now_us: u64) -> bool {
        self.worse_since_us.is_some() || now_us < self.probation_until_us && !self.is_better(now_us)
    }
}

fn has_lasted(since_us: Option<u64>, now_us: u64) -> bool {
    since_us.is_some_and(|since_us| now_us >= since_us + CONFIRM_US)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_break_restarts_the_wait_for_a_common_fault() {
        let first_move_s = |break_s: u64| {
            let mut ranking = Ranking::default();
            (0..100).find(|second| {
                let is_better = second % 12 >= break_s;
                ranking.update(order(is_better, false), false, second * 1_000_000);
                ranking.is_worth_a_move(true, second * 1_000_000)
            })
        };
        assert_eq!([0, 1, 5].map(first_move_s), [Some(20), Some(21), None]);
    }
}
