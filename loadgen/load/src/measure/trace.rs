//! The outcome of every request of a phase. From it follow each shard's unavailability, the failed
//! requests and the latency of the others.
//!
//! Pure. Tested on hand-made traces.

use crate::plan::Op;
use protocol::code::{Code, Method};
use std::collections::BTreeMap;

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// With this answer.
    Answered(Code),
    /// Without one by its deadline.
    Unanswered,
    /// It was never sent.
    NotSent,
}

/// One request, nanoseconds since the phase began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Done {
    /// When it should have left.
    pub planned_ns: u64,
    /// When it ended.
    pub done_ns: u64,
    /// Shard that it is about.
    pub shard: u16,
    /// The payment that it is about, by its position in the plan.
    pub payment: u64,
    /// That payment's method.
    pub method: Method,
    /// Its operation.
    pub op: Op,
    /// How it ended.
    pub end: End,
    /// The response reported a payment that is paid, or that the payer can pay now.
    pub is_payable: bool,
}

impl Done {
    /// Whether it got the expected answer.
    pub fn is_ok(&self) -> bool {
        matches!(self.end, End::Answered(code) if crate::measure::as_asked(self.op, code))
    }

    /// The name of its failure, if it failed.
    pub(crate) fn failure(&self) -> Option<&'static str> {
        match self.end {
            End::Answered(code) => crate::measure::failure(self.op, code),
            End::Unanswered => Some("UNANSWERED"),
            End::NotSent => Some("NOT_SENT"),
        }
    }
}

/// A stretch in which a shard had requests but answered none, nanoseconds since the phase began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gap {
    /// When it began.
    pub from_ns: u64,
    /// When the next request succeeded.
    pub until_ns: u64,
}

impl Gap {
    /// How long it was.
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
    asked: Vec<u64>,
    /// When requests were planned, rising.
    planned: Vec<u64>,
    end_ns: u64,
}

impl Availability {
    /// The availability of `shard` in a phase that ended at `end_ns`. A request planned after that
    /// begins no gap, but its success ends one: otherwise a last request that waits for the channel
    /// would look like a shard that answers nothing.
    pub fn new(trace: &[Done], shard: u16, end_ns: u64) -> Self {
        Self::of(trace.iter().filter(|done| done.shard == shard), Done::is_ok, end_ns)
    }

    /// As [`Self::new`], for these requests and this meaning of success.
    pub fn of<'a>(
        requests: impl Iterator<Item = &'a Done> + Clone,
        succeeded: fn(&Done) -> bool,
        end_ns: u64,
    ) -> Self {
        let ok = requests.clone().filter(|done| succeeded(done));
        let mut completed: Vec<u64> = ok.map(|done| done.done_ns).collect();
        completed.sort_unstable();
        let mut asked = vec![u64::MAX; completed.len() + 1];
        let mut planned = Vec::new();
        for done in requests.filter(|done| done.planned_ns < end_ns) {
            let gap = completed.partition_point(|at| *at <= done.planned_ns);
            asked[gap] = asked[gap].min(done.planned_ns);
            planned.push(done.planned_ns);
        }
        planned.sort_unstable();
        Self { completed, asked, planned, end_ns }
    }

    /// The longest gap that overlaps this span. `None` if there is no data: no request succeeded in
    /// the whole phase, or the span has neither a gap nor a request.
    pub fn longest_gap(&self, span: (u64, u64)) -> Option<Gap> {
        if self.completed.is_empty() {
            return None;
        }
        let (from_ns, until_ns) = span;
        let meets = |gap: &Gap| gap.from_ns < until_ns && gap.until_ns > from_ns;
        let none = (self.asked_in(span) > 0).then(Gap::default);
        self.gaps().filter(meets).max_by_key(Gap::length_ns).or(none)
    }

    /// Mean time between the requests planned in this span, nanoseconds. Shorter gaps may go
    /// unnoticed. `None` without requests.
    pub fn spacing_ns(&self, span: (u64, u64)) -> Option<f64> {
        let count = self.asked_in(span);
        (count > 0).then(|| span.1.saturating_sub(span.0) as f64 / count as f64)
    }

    /// How many requests were planned in this span.
    fn asked_in(&self, (from_ns, until_ns): (u64, u64)) -> usize {
        let before = |bound: u64| self.planned.partition_point(|at| *at < bound);
        before(until_ns).saturating_sub(before(from_ns))
    }

    /// All gaps, in the order of time.
    pub fn gaps(&self) -> impl Iterator<Item = Gap> {
        let gap = |(at, asked_ns): (usize, &u64)| Gap {
            from_ns: *asked_ns,
            until_ns: self.completed.get(at).copied().unwrap_or(self.end_ns),
        };
        self.asked.iter().enumerate().map(gap).filter(|gap| gap.from_ns < gap.until_ns)
    }
}

/// The longest gaps of a shard, at most `count` of those that last for `least_ns` at
/// least, in the order of time.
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
    trace: impl Iterator<Item = &'a Done>,
    (from_ns, until_ns): (u64, u64),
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

    fn done(shard: u16, planned_ms: u64, done_ms: u64, end: End) -> Done {
        let (planned_ns, done_ns) = (planned_ms * MS, done_ms * MS);
        let (payment, method) = (0, Method::Wallet);
        Done { planned_ns, done_ns, shard, payment, method, op: Op::Pay, end, is_payable: false }
    }

    fn ok(planned_ms: u64, done_ms: u64) -> Done {
        done(0, planned_ms, done_ms, End::Answered(Code::Ok))
    }

    fn gap(trace: &[Done], span_ms: (u64, u64)) -> (u64, u64) {
        let span = (span_ms.0 * MS, span_ms.1 * MS);
        let gap = Availability::new(trace, 0, 1_000 * MS).longest_gap(span).unwrap();
        (gap.from_ns / MS, gap.until_ns / MS)
    }

    #[test]
    fn a_gap_runs_from_the_first_request_behind_an_answer_to_the_next_answer() {
        let trace = [ok(0, 1), ok(10, 11), ok(12, 90), ok(20, 91), ok(95, 96)];
        assert_eq!(gap(&trace, (0, 1_000)), (12, 90));
    }

    #[test]
    fn a_shard_that_nobody_asks_is_not_unavailable() {
        let trace = [ok(0, 3), ok(500, 501)];
        assert_eq!(gap(&trace, (0, 1_000)), (0, 3));
        // Nor one whose only open request waits for the channel.
        let trace = [ok(0, 3), ok(5, 900), ok(6, 7), ok(300, 304), ok(600, 603)];
        assert_eq!(gap(&trace, (0, 1_000)), (300, 304));
    }

    #[test]
    fn of_a_shard_that_nobody_asks_meanwhile_nothing_is_said() {
        let trace = [ok(0, 3), ok(500, 501), ok(700, 701)];
        let availability = Availability::new(&trace, 0, 1_000 * MS);
        assert_eq!(availability.longest_gap((100 * MS, 400 * MS)), None);
        assert_eq!(availability.spacing_ns((100 * MS, 400 * MS)), None);
        let found = availability.longest_gap((400 * MS, 1_000 * MS)).unwrap();
        assert_eq!(found.length_ns(), MS);
        assert_eq!(availability.spacing_ns((400 * MS, 1_000 * MS)), Some(300e6));
    }

    #[test]
    fn what_fails_holds_its_gap_open() {
        let lost = done(0, 20, 700, End::Unanswered);
        let trace = [ok(0, 1), lost, ok(400, 401), ok(402, 403)];
        assert_eq!(gap(&trace, (0, 1_000)), (20, 401));
        let refused = done(0, 500, 501, End::Answered(Code::NoLeader));
        assert_eq!(gap(&[ok(0, 1), refused], (0, 1_000)), (500, 1_000));
    }

    #[test]
    fn only_gaps_that_reach_into_the_span_count() {
        let trace = [ok(0, 1), ok(2, 200), ok(300, 301), ok(302, 340)];
        assert_eq!(gap(&trace, (0, 1_000)), (2, 200));
        assert_eq!(gap(&trace, (250, 1_000)), (302, 340));
        assert_eq!(gap(&trace, (190, 195)), (2, 200));
    }

    #[test]
    fn a_shard_without_any_answer_says_nothing() {
        let trace = [done(0, 1, 2, End::NotSent), ok(5, 6)];
        assert!(Availability::new(&trace, 1, MS).longest_gap((0, MS)).is_none());
        assert!(Availability::new(&trace[..1], 0, MS).longest_gap((0, MS)).is_none());
    }

    #[test]
    fn the_longest_gaps_are_told_in_the_order_of_time() {
        let trace = [ok(0, 30), ok(40, 45), ok(50, 100), ok(110, 190), ok(200, 201)];
        let availability = Availability::new(&trace, 0, 1_000 * MS);
        let found = longest_gaps(&availability, 20 * MS, 2);
        let found: Vec<_> = found.iter().map(|gap| (gap.from_ns / MS, gap.until_ns / MS)).collect();
        assert_eq!(found, [(50, 100), (110, 190)]);
    }

    #[test]
    fn failures_are_counted_by_their_plan_and_a_refused_conflict_is_none() {
        let conflict = |code| Done { op: Op::Conflict, ..done(0, 5, 6, End::Answered(code)) };
        let trace = [
            ok(1, 2),
            done(0, 5, 900, End::Unanswered),
            done(1, 5, 6, End::Answered(Code::Overloaded)),
            conflict(Code::IdempotencyConflict),
            conflict(Code::Ok),
            done(0, 50, 51, End::NotSent),
        ];
        let found = failures(trace.iter(), (0, 10 * MS));
        let expected = [("ACCEPTED", 1), ("OVERLOADED", 1), ("UNANSWERED", 1)];
        assert!(found.into_iter().eq(expected));
    }
}
