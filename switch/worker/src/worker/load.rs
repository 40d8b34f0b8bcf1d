//! Load shedding: how many payments may wait for their first durable record.
//!
//! An accepted payment waits for the worker and the log, goes to its channel, and waits for both
//! again. The site estimates a new payment's wait from the number of payments ahead of it and the
//! log's throughput. It rejects new payments once that estimate exceeds the longest permitted wait,
//! called the callers' wait.
//!
//! A burst may use the callers' whole wait, so a brief stall rejects nothing. Under a standing
//! queue, however, a payment queues twice: for its first record, and for its outcome. Each of the
//! two may then take two fifths of the wait.
//!
//! This module does no I/O: the caller supplies time and counts.

use crate::config::QUEUE_ROUND_TRIPS;
use crate::replica::Timing;

/// Length of one measuring span, microseconds.
const SPAN_US: u64 = 100_000;
/// A queue counts as overload once it has lasted this many spans. A busy site needs more than one
/// span to drain the queue after a disk stall.
const OVERLOAD_SPANS: u8 = 5;
/// Initial estimate of the log's throughput, payments per second.
const INITIAL_RATE: u64 = 100_000;
/// This many payments may always wait: one iteration of the worker's loop handles as many.
const ALLOWED_MIN: u64 = 256;

#[derive(Clone, Debug)]
pub(super) struct LoadLimit {
    /// How long callers wait, microseconds.
    wait_us: u64,
    /// The value of `wait_us` while the peer connections are healthy.
    configured_us: u64,
    /// The log's estimated throughput, payments per second.
    rate: u64,
    /// Recent spans with a standing queue. At [`OVERLOAD_SPANS`] the site is overloaded.
    queued_spans: u8,
    span_start_us: u64,
    /// Payments that became durable in the current span.
    begun: u64,
    /// The shortest and the longest queue in the current span.
    fewest: u64,
    most: u64,
    /// The wait is sampled by marking all waiting payments at `marked_us`. This many still wait.
    marked: u64,
    marked_us: Option<u64>,
    /// How long the previously marked payments waited.
    last_sample_us: u64,
}

impl LoadLimit {
    pub(super) fn new(wait_us: u64) -> Self {
        Self {
            wait_us,
            configured_us: wait_us,
            rate: INITIAL_RATE,
            queued_spans: 0,
            span_start_us: 0,
            begun: 0,
            fewest: 0,
            most: 0,
            marked: 0,
            marked_us: None,
            last_sample_us: 0,
        }
    }

    /// Allows for slow networks: a payment that is being replicated is not queueing. The round trip
    /// must not include waits for busy workers, or overload would raise the limit.
    pub(super) fn set_round_trip(&mut self, round_trip_us: u64) {
        let distance_us = QUEUE_ROUND_TRIPS * round_trip_us.min(Timing::ROUND_TRIP_CAP_US);
        self.wait_us = self.configured_us.max(distance_us);
    }

    /// Counts payments whose first record has become durable.
    pub(super) fn count_durable(&mut self, payments: u64) {
        self.begun += payments;
        self.marked = self.marked.saturating_sub(payments);
    }

    /// How long payments wait at present, as a fraction of how long they may.
    pub(super) fn pressure(&mut self, waiting: u64, now_us: u64) -> f32 {
        let since_us = self.marked_us.filter(|_| waiting > 0);
        let age_us = since_us.map_or(0, |since_us| now_us.saturating_sub(since_us));
        // Queries, and proposals of a deposed leader, leave the queue without being written.
        self.marked = self.marked.min(waiting);
        if self.marked == 0 {
            (self.marked, self.last_sample_us) = (waiting, age_us);
            self.marked_us = (waiting > 0).then_some(now_us);
        }
        age_us.max(self.last_sample_us) as f32 / self.wait_us.max(1) as f32
    }

    #[cfg(test)]
    pub(super) fn counted(&self) -> u64 {
        self.begun
    }

    /// How many payments may wait, given that `waiting` are waiting.
    pub(super) fn allowed(&mut self, waiting: u64, now_us: u64) -> u64 {
        (self.fewest, self.most) = (self.fewest.min(waiting), self.most.max(waiting));
        let span_us = now_us.saturating_sub(self.span_start_us);
        if span_us >= SPAN_US {
            self.end_span(span_us);
            (self.span_start_us, self.begun, self.fewest, self.most) =
                (now_us, 0, waiting, waiting);
        }
        if self.queued_spans == OVERLOAD_SPANS {
            self.steady_limit()
        } else {
            self.steady_limit() * 5 / 2
        }
    }

    /// The number of payments that the log writes in two fifths of the callers' wait.
    fn steady_limit(&self) -> u64 {
        (self.rate.saturating_mul(self.wait_us) / 2_500_000).max(ALLOWED_MIN)
    }

    fn end_span(&mut self, span_us: u64) {
        // A stalled log, during a leader change for example, gives no measure of throughput.
        if self.begun == 0 && self.fewest > 0 {
            return;
        }
        let rate = self.begun.saturating_mul(1_000_000) / span_us;
        let steady = self.steady_limit();
        let had_queue = match self.queued_spans == OVERLOAD_SPANS {
            // Rejections keep the queue near the limit, not at it.
            true => self.fewest > steady / 2 && self.most > steady / 8 * 7,
            false => self.fewest > steady,
        };
        self.queued_spans = match had_queue {
            true => OVERLOAD_SPANS.min(self.queued_spans + 1),
            false => self.queued_spans.saturating_sub(1),
        };
        // Adapts at once to a far slower log, which would otherwise queue seconds of work.
        let is_slow = had_queue && rate < self.rate / 4;
        self.rate = match is_slow || self.queued_spans == OVERLOAD_SPANS {
            true => self.rate.midpoint(rate),
            // The log may have capacity beyond the offered load.
            false => self.rate.max(rate),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000;

    /// A model site with a given capacity and offered load per millisecond.
    struct Site {
        limit: LoadLimit,
        now_us: u64,
        waiting: u64,
        most: u64,
    }

    impl Site {
        fn new() -> Self {
            Self { limit: LoadLimit::new(100 * MS), now_us: 0, waiting: 0, most: 0 }
        }

        /// Runs `ms` milliseconds of load; returns how many payments were accepted and rejected.
        fn run(&mut self, ms: u64, offered: u64, capacity: u64) -> (u64, u64) {
            let (mut taken, mut rejected) = (0, 0);
            for _ in 0..ms {
                self.now_us += MS;
                let allowed = self.limit.allowed(self.waiting, self.now_us);
                let admitted = offered.min(allowed.saturating_sub(self.waiting));
                rejected += offered - admitted;
                self.waiting += admitted;
                let done = self.waiting.min(capacity);
                self.limit.count_durable(done);
                (self.waiting, taken) = (self.waiting - done, taken + done);
                self.most = self.most.max(self.waiting);
            }
            (taken, rejected)
        }
    }

    #[test]
    fn payments_in_transit_on_slow_links_are_not_shed() {
        // 20,000 payments a second, each of which takes 300 ms to commit.
        let allowed = |known_us| {
            let mut limit = LoadLimit::new(100 * MS);
            limit.set_round_trip(known_us);
            let limits = (1..=50).map(|span| {
                limit.count_durable(2_000);
                limit.allowed(6_000, span * SPAN_US)
            });
            limits.min().unwrap()
        };
        assert!(allowed(0) < 6_000 && allowed(300 * MS) > 6_000);
    }

    #[test]
    fn pressure_is_the_wait_in_the_queue_at_any_rate() {
        for per_ms in [1, 300] {
            let mut limit = LoadLimit::new(100 * MS);
            assert_eq!(limit.pressure(25 * per_ms, 1_000 * MS), 0.0, "idle time is no wait");
            for ms in 1..=100 {
                limit.count_durable(per_ms);
                let pressure = limit.pressure(25 * per_ms, (1_000 + ms) * MS);
                assert_eq!(pressure, ms.min(25) as f32 / 100.0);
            }
            assert_eq!(limit.pressure(25 * per_ms, 1_300 * MS), 2.0, "the log stalls");
            assert_eq!(limit.pressure(0, 1_301 * MS), 0.0, "the leader was deposed");
        }
    }

    #[test]
    fn overload_is_rejected_and_costs_no_throughput() {
        for capacity in [5, 50, 300] {
            let mut site = Site::new();
            site.run(2_000, 3 * capacity, capacity);
            site.most = 0;
            let (taken, rejected) = site.run(5_000, 3 * capacity, capacity);
            assert_eq!(taken, 5_000 * capacity);
            assert!(rejected.abs_diff(2 * taken) < 100 * capacity, "{rejected}");
            let longest_ms = site.most / capacity;
            assert!(longest_ms <= 45 || site.most <= ALLOWED_MIN, "{capacity}: {longest_ms} ms");
        }
    }

    #[test]
    fn a_brief_stall_rejects_nothing() {
        let mut site = Site::new();
        for _ in 0..20 {
            assert_eq!(site.run(50, 80, 0).1, 0, "it stands still");
            assert_eq!(site.run(200, 80, 150).1, 0);
        }
    }

    #[test]
    fn a_busy_site_works_off_the_queue_behind_a_pause() {
        let mut site = Site::new();
        for _ in 0..5 {
            assert_eq!(site.run(90, 100, 0).1, 0);
            assert_eq!(site.run(1_000, 100, 120).1, 0);
        }
    }

    /// With distant sites or a slow disk, many payments always wait, but none for too long.
    #[test]
    fn a_log_that_takes_long_and_keeps_up_rejects_nothing() {
        let (mut limit, per_ms, takes_ms) = (LoadLimit::new(100 * MS), 80, 30);
        for ms in 0..5_000 {
            limit.count_durable(per_ms);
            let allowed = limit.allowed(per_ms * takes_ms, ms * MS);
            assert!(allowed > per_ms * takes_ms, "room for {allowed} after {ms} ms");
        }
        limit.queued_spans = OVERLOAD_SPANS;
        for ms in 5_000..6_000 {
            limit.count_durable(per_ms);
            limit.allowed(per_ms * takes_ms, ms * MS);
        }
        assert_eq!(limit.queued_spans, 0, "an overload ends");
    }

    #[test]
    fn payments_during_a_leader_change_are_not_rejected() {
        let mut site = Site::new();
        for _ in 0..5 {
            assert_eq!(site.run(500, 10, 0).1, 0);
            assert_eq!(site.run(500, 10, 150).1, 0);
        }
    }

    #[test]
    fn after_overload_a_burst_is_taken_again() {
        let mut site = Site::new();
        site.run(3_000, 450, 150);
        site.run(300, 50, 150);
        assert_eq!(site.run(20, 500, 150).1, 0);
    }

    #[test]
    fn a_slower_log_is_noticed_and_a_faster_one_too() {
        let mut site = Site::new();
        site.run(2_000, 400, 200);
        site.run(2_000, 400, 20);
        site.most = 0;
        site.run(1_000, 400, 20);
        assert!(site.most <= 20 * 45, "{}", site.most);
        site.run(2_000, 400, 200);
        assert_eq!(site.run(1_000, 400, 200).0, 200_000);
    }
}
