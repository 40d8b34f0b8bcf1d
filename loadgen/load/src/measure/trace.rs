//! A trace holds the outcome of every request of a phase. This module derives each shard's outages
//! and the failure counts from it.

use crate::plan::Op;
use protocol::code::{Code, Method};
use std::collections::BTreeMap;

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// A response arrived with this result code.
    Responded(Code),
    /// No response arrived by the deadline.
    TimedOut,
    /// The request was never sent.
    NotSent,
}

/// One finished request. Times are in nanoseconds since the phase began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceEntry {
    /// The scheduled send time.
    pub planned_ns: u64,
    /// The time at which the request ended.
    pub done_ns: u64,
    /// The shard of the request's payment.
    pub shard: u16,
    /// The payment's index in the plan.
    pub payment: u64,
    /// The payment's method.
    pub method: Method,
    /// The request's operation.
    pub op: Op,
    /// How the request ended.
    pub end: End,
    /// Whether the response reported a payment that is paid, or that the payer can pay now.
    pub is_payable: bool,
}

impl TraceEntry {
    /// Whether the request got the expected response.
    pub fn is_ok(&self) -> bool {
        matches!(self.end, End::Responded(code) if crate::measure::is_expected(self.op, code))
    }

    /// The name of its failure, if it failed.
    pub(crate) fn failure(&self) -> Option<&'static str> {
        match self.end {
            End::Responded(code) => crate::measure::failure(self.op, code),
            End::TimedOut => Some("UNANSWERED"),
            End::NotSent => Some("NOT_SENT"),
        }
    }
}

/// A period in which a shard had requests but served none, in nanoseconds since the phase began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gap {
    /// The planned time of the first request that had to wait.
    pub from_ns: u64,
    /// When the next request succeeded.
    pub until_ns: u64,
}

impl Gap {
    /// Returns the length of the gap.
    pub fn length_ns(&self) -> u64 {
        self.until_ns - self.from_ns
    }
}

/// The completions of one shard and the gaps between them.
///
/// A gap ends when a request succeeds. It begins with the first request planned after the previous
/// success, because no client waited for the shard before that. Older requests that are still open
/// do not count: they may be waiting for the channel.
pub struct Availability {
    /// Completion times of the successful requests, ascending.
    completed: Vec<u64>,
    /// For each gap, when its first request was planned. Gap `i` ends at `completed[i]`; one more
    /// gap follows the last completion.
    gap_starts: Vec<u64>,
    /// The planned times of all requests, ascending.
    planned: Vec<u64>,
    end_ns: u64,
}

impl Availability {
    /// The availability of `shard` in a phase that ended at `end_ns`. A request planned after that
    /// begins no gap, but its success ends one: otherwise a last request that waits for the channel
    /// would look like a shard that serves nothing.
    pub fn new(trace: &[TraceEntry], shard: u16, end_ns: u64) -> Self {
        Self::of(trace.iter().filter(|done| done.shard == shard), TraceEntry::is_ok, end_ns)
    }

    /// As [`Self::new`], for these requests and this meaning of success.
    pub fn of<'a>(
        requests: impl Iterator<Item = &'a TraceEntry> + Clone,
        succeeded: fn(&TraceEntry) -> bool,
        end_ns: u64,
    ) -> Self {
        let ok = requests.clone().filter(|done| succeeded(done));
        let mut completed: Vec<u64> = ok.map(|done| done.done_ns).collect();
        completed.sort_unstable();
        let mut gap_starts = vec![u64::MAX; completed.len() + 1];
        let mut planned = Vec::new();
        for done in requests.filter(|done| done.planned_ns < end_ns) {
            let gap = completed.partition_point(|at| *at <= done.planned_ns);
            gap_starts[gap] = gap_starts[gap].min(done.planned_ns);
            planned.push(done.planned_ns);
        }
        planned.sort_unstable();
        Self { completed, gap_starts, planned, end_ns }
    }

    /// The longest gap that overlaps this span. `None` if there is no data: no request succeeded in
    /// the whole phase, or the span has neither a gap nor a request.
    pub fn longest_gap(&self, span: (u64, u64)) -> Option<Gap> {
        if self.completed.is_empty() {
            return None;
        }
        let (from_ns, until_ns) = span;
        let meets = |gap: &Gap| gap.from_ns < until_ns && gap.until_ns > from_ns;
        let none = (self.planned_in(span) > 0).then(Gap::default);
        self.gaps().filter(meets).max_by_key(Gap::length_ns).or(none)
    }

    /// Mean time between the requests planned in this span, nanoseconds. Shorter gaps may go
    /// unnoticed. `None` without requests.
    pub fn spacing_ns(&self, span: (u64, u64)) -> Option<f64> {
        let count = self.planned_in(span);
        (count > 0).then(|| span.1.saturating_sub(span.0) as f64 / count as f64)
    }

    /// How many requests were planned in this span.
    fn planned_in(&self, (from_ns, until_ns): (u64, u64)) -> usize {
        let before = |bound: u64| self.planned.partition_point(|at| *at < bound);
        before(until_ns).saturating_sub(before(from_ns))
    }

    /// All gaps, in the order of time.
    pub fn gaps(&self) -> impl Iterator<Item = Gap> {
        let gap = |(at, start_ns): (usize, &u64)| Gap {
            from_ns: *start_ns,
            until_ns: self.completed.get(at).copied().unwrap_or(self.end_ns),
        };
        self.gap_starts.iter().enumerate().map(gap).filter(|gap| gap.from_ns < gap.until_ns)
    }
}

/// Returns the `count` longest gaps that last at least `least_ns`, in chronological order.
pub fn longest_gaps(availability: &Availability, least_ns: u64, count: usize) -> Vec<Gap> {
    let mut gaps: Vec<Gap> =
        availability.gaps().filter(|gap| gap.length_ns() >= least_ns).collect();
    gaps.sort_unstable_by_key(|gap| std::cmp::Reverse(gap.length_ns()));
    gaps.truncate(count);
    gaps.sort_unstable_by_key(|gap| gap.from_ns);
    gaps
}

/// Failed requests that were planned in this span, by cause.
pub fn failures<'a>(
    trace: impl Iterator<Item = &'a TraceEntry>,
    from_ns: u64,
    until_ns: u64,
) -> BTreeMap<&'static str, u64> {
    let mut failures = BTreeMap::new();
    for done in trace.filter(|done| (from_ns..until_ns).contains(&done.planned_ns)) {
        if let Some(name) = done.failure() {
            *failures.entry(name).or_default() += 1;
        }
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn done(shard: u16, planned_ms: u64, done_ms: u64, end: End) -> TraceEntry {
        let (planned_ns, done_ns) = (planned_ms * MS, done_ms * MS);
        let (payment, method) = (0, Method::Wallet);
        TraceEntry {
            planned_ns,
            done_ns,
            shard,
            payment,
            method,
            op: Op::Pay,
            end,
            is_payable: false,
        }
    }

    fn ok(planned_ms: u64, done_ms: u64) -> TraceEntry {
        done(0, planned_ms, done_ms, End::Responded(Code::Ok))
    }

    fn gap(trace: &[TraceEntry], span_ms: (u64, u64)) -> (u64, u64) {
        let span = (span_ms.0 * MS, span_ms.1 * MS);
        let gap = Availability::new(trace, 0, 1_000 * MS).longest_gap(span).unwrap();
        (gap.from_ns / MS, gap.until_ns / MS)
    }

    #[test]
    fn a_gap_runs_from_the_first_request_after_a_success_to_the_next_success() {
        let trace = [ok(0, 1), ok(10, 11), ok(12, 90), ok(20, 91), ok(95, 96)];
        assert_eq!(gap(&trace, (0, 1_000)), (12, 90));
    }

    #[test]
    fn an_idle_shard_is_not_unavailable() {
        let trace = [ok(0, 3), ok(500, 501)];
        assert_eq!(gap(&trace, (0, 1_000)), (0, 3));
        // Nor is a shard whose only open request waits for the channel.
        let trace = [ok(0, 3), ok(5, 900), ok(6, 7), ok(300, 304), ok(600, 603)];
        assert_eq!(gap(&trace, (0, 1_000)), (300, 304));
    }

    #[test]
    fn a_span_without_requests_has_no_data() {
        let trace = [ok(0, 3), ok(500, 501), ok(700, 701)];
        let availability = Availability::new(&trace, 0, 1_000 * MS);
        assert_eq!(availability.longest_gap((100 * MS, 400 * MS)), None);
        assert_eq!(availability.spacing_ns((100 * MS, 400 * MS)), None);
        let found = availability.longest_gap((400 * MS, 1_000 * MS)).unwrap();
        assert_eq!(found.length_ns(), MS);
        assert_eq!(availability.spacing_ns((400 * MS, 1_000 * MS)), Some(300e6));
    }

    #[test]
    fn a_failed_request_does_not_end_its_gap() {
        let lost = done(0, 20, 700, End::TimedOut);
        let trace = [ok(0, 1), lost, ok(400, 401), ok(402, 403)];
        assert_eq!(gap(&trace, (0, 1_000)), (20, 401));
        let rejected = done(0, 500, 501, End::Responded(Code::NoLeader));
        assert_eq!(gap(&[ok(0, 1), rejected], (0, 1_000)), (500, 1_000));
    }

    #[test]
    fn only_gaps_that_reach_into_the_span_count() {
        let trace = [ok(0, 1), ok(2, 200), ok(300, 301), ok(302, 340)];
        assert_eq!(gap(&trace, (0, 1_000)), (2, 200));
        assert_eq!(gap(&trace, (250, 1_000)), (302, 340));
        assert_eq!(gap(&trace, (190, 195)), (2, 200));
    }

    #[test]
    fn a_shard_without_any_success_has_no_data() {
        let trace = [done(0, 1, 2, End::NotSent), ok(5, 6)];
        assert!(Availability::new(&trace, 1, MS).longest_gap((0, MS)).is_none());
        assert!(Availability::new(&trace[..1], 0, MS).longest_gap((0, MS)).is_none());
    }

    #[test]
    fn the_longest_gaps_are_in_chronological_order() {
        let trace = [ok(0, 30), ok(40, 45), ok(50, 100), ok(110, 190), ok(200, 201)];
        let availability = Availability::new(&trace, 0, 1_000 * MS);
        let found = longest_gaps(&availability, 20 * MS, 2);
        let found: Vec<_> = found.iter().map(|gap| (gap.from_ns / MS, gap.until_ns / MS)).collect();
        assert_eq!(found, [(50, 100), (110, 190)]);
    }

    #[test]
    fn failures_count_by_planned_time_and_exclude_rejected_conflicts() {
        let conflict =
            |code| TraceEntry { op: Op::Conflict, ..done(0, 5, 6, End::Responded(code)) };
        let trace = [
            ok(1, 2),
            done(0, 5, 900, End::TimedOut),
            done(1, 5, 6, End::Responded(Code::Overloaded)),
            conflict(Code::IdempotencyConflict),
            conflict(Code::Ok),
            done(0, 50, 51, End::NotSent),
        ];
        let found = failures(trace.iter(), 0, 10 * MS);
        let expected = [("ACCEPTED", 1), ("OVERLOADED", 1), ("UNANSWERED", 1)];
        assert!(found.into_iter().eq(expected));
    }
}
