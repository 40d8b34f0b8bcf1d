//! Derives interruptions and periods of leadership from what a live drill observed.

use super::guard::Leadership;
use loadgen_load::measure::trace::{Availability, TraceEntry};
use loadgen_load::report::ShardOutage;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// A pause is an interruption if it exceeds twice the usual response time by this much.
const MARGIN_NS: u64 = 100_000_000;

/// A period in which at least one shard confirmed no payment, in time since the load began.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Interruption {
    pub(super) from_ms: f64,
    pub(super) until_ms: f64,
    pub(super) shards: BTreeSet<u16>,
    /// Whether all of these shards confirmed payments again.
    pub(super) recovered: bool,
}

/// A period in which a site led the same shards.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct LeaderPeriod {
    from_ms: u64,
    until_ms: u64,
    site: u16,
    shards: Vec<u16>,
}

/// Each shard's long pauses in a load that ended at `end_ns`, and the interruptions that they form.
pub(super) fn interruptions(
    trace: &[TraceEntry],
    end_ns: u64,
) -> (Vec<ShardOutage>, Vec<Interruption>) {
    let min_ns = MARGIN_NS + 2 * usual_response_ns(trace);
    let mut pauses = Vec::new();
    for shard in BTreeSet::from_iter(trace.iter().map(|done| done.shard)) {
        let own = trace.iter().filter(|done| done.shard == shard);
        let last_ns = own.clone().filter(|done| done.is_payable).map(|done| done.done_ns).max();
        let availability = Availability::of(own, |done| done.is_payable, end_ns);
        for gap in availability.gaps().filter(|gap| gap.length_ns() >= min_ns) {
            let [from_ms, until_ms] = [gap.from_ns, gap.until_ns].map(|ns| ns as f64 / 1e6);
            pauses.push((ShardOutage { shard, from_ms, until_ms }, last_ns >= Some(gap.until_ns)));
        }
    }
    pauses.sort_by(|a, b| a.0.from_ms.total_cmp(&b.0.from_ms));
    let mut all: Vec<Interruption> = Vec::new();
    for &(ShardOutage { shard, from_ms, until_ms }, recovered) in &pauses {
        match all.last_mut().filter(|last| from_ms <= last.until_ms) {
            Some(last) => {
                last.until_ms = last.until_ms.max(until_ms);
                last.shards.insert(shard);
                last.recovered &= recovered;
            }
            None => all.push(Interruption { from_ms, until_ms, shards: [shard].into(), recovered }),
        }
    }
    (pauses.into_iter().map(|(window, _)| window).collect(), all)
}

/// The response time that a tenth of the payments beat, without those that waited through the
/// longest pause. In a short drill, delayed payments can be the majority, and would hide a pause.
fn usual_response_ns(trace: &[TraceEntry]) -> u64 {
    let mut paid = Vec::from_iter(trace.iter().filter(|done| done.is_payable));
    paid.sort_unstable_by_key(|done| done.done_ns);
    let longest = paid.array_windows().max_by_key(|[a, b]| b.done_ns - a.done_ns);
    let end_ns = longest.map_or(0, |[_, first]| first.done_ns);
    paid.retain(|done| done.done_ns < end_ns || done.planned_ns >= end_ns);
    let mut times = Vec::from_iter(paid.iter().map(|it| it.done_ns.saturating_sub(it.planned_ns)));
    times.sort_unstable();
    times.get(times.len() / 10).copied().unwrap_or(0)
}

/// Who led during a load that began at `start` and took `end_ms`, in order of time.
pub(super) fn leader_periods(
    leaders: &BTreeMap<u16, Vec<Leadership>>,
    start: Instant,
    end_ms: u64,
) -> Vec<LeaderPeriod> {
    let ms = |at: &Instant| (at.saturating_duration_since(start).as_millis() as u64).min(end_ms);
    let mut periods = Vec::new();
    for (&site, history) in leaders {
        let ends = history.iter().skip(1).map(|(at, _)| ms(at)).chain([end_ms]);
        for ((at, shards), until_ms) in history.iter().zip(ends) {
            periods.push(LeaderPeriod { from_ms: ms(at), until_ms, site, shards: shards.clone() });
        }
    }
    periods.retain(|period| period.from_ms < period.until_ms && !period.shards.is_empty());
    periods.sort_by_key(|period| period.from_ms);
    periods
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadgen_load::measure::trace::End;
    use loadgen_load::plan::Op;
    use protocol::code::Method;
    use std::time::Duration;

    /// Ten seconds with a payment every 10 ms for each of three shards. Each takes 30 ms.
    fn interrupted(fails: impl Fn(u16, u64) -> bool) -> Vec<(f64, f64, Vec<u16>, bool)> {
        delayed(|ms| ms, fails)
    }

    fn delayed(
        start_ms: impl Fn(u64) -> u64,
        fails: impl Fn(u16, u64) -> bool,
    ) -> Vec<(f64, f64, Vec<u16>, bool)> {
        let all = (0..3).flat_map(|shard| (0..1_000).map(move |n| (shard, n * 10)));
        let trace = Vec::from_iter(all.map(|(shard, ms)| TraceEntry {
            planned_ns: ms * 1_000_000,
            done_ns: (start_ms(ms) + 30) * 1_000_000,
            shard,
            payment: 0,
            method: Method::Wallet,
            op: Op::Pay,
            end: End::TimedOut,
            is_payable: !fails(shard, ms),
        }));
        let found = interruptions(&trace, 10_000_000_000).1.into_iter();
        found.map(|it| (it.from_ms, it.until_ms, Vec::from_iter(it.shards), it.recovered)).collect()
    }

    #[test]
    fn overlapping_pauses_are_one_interruption() {
        assert_eq!(interrupted(|_, ms| ms == 500), []);
        let found = interrupted(|shard, ms| match shard {
            0 => (1_000..2_000).contains(&ms) || (5_000..5_500).contains(&ms),
            1 => (1_500..3_000).contains(&ms),
            _ => ms >= 9_000,
        });
        let expected = [
            (1_020.0, 3_030.0, vec![0, 1], true),
            (5_020.0, 5_530.0, vec![0], true),
            (9_020.0, 10_000.0, vec![2], false),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn a_pause_counts_although_most_payments_waited_for_its_end() {
        let found = delayed(|ms| if ms < 500 { ms } else { ms.max(9_500) }, |_, _| false);
        assert_eq!(found, [(520.0, 9_530.0, vec![0, 1, 2], true)]);
    }

    #[test]
    fn a_pause_counts_although_the_cluster_has_become_slow() {
        let start_ms = |ms: u64| ms + (4 * ms.saturating_sub(1_000)).min(2_000);
        let found = delayed(start_ms, |_, ms| (4_000..7_000).contains(&ms));
        assert_eq!(found, [(6_020.0, 9_030.0, vec![0, 1, 2], true)]);
    }

    #[test]
    fn leader_periods_are_clipped_to_the_load() {
        let zero = Instant::now();
        let at = |s| zero + Duration::from_secs(s);
        let first = vec![(at(0), vec![1]), (at(1), vec![0, 1]), (at(5), vec![])];
        let second = vec![(at(0), vec![]), (at(6), vec![0, 1]), (at(20), vec![1])];
        let period =
            |from_ms, until_ms, site| LeaderPeriod { from_ms, until_ms, site, shards: vec![0, 1] };
        let found = leader_periods(&[(1, first), (2, second)].into(), at(2), 8_000);
        assert_eq!(found, [period(0, 3_000, 1), period(4_000, 8_000, 2)]);
    }
}
