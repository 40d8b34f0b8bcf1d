//! Tells gateways to send less when the network thread stays behind.
//!
//! Rejecting a payment costs that thread up to a fifth as much as serving it, so rejections alone
//! cannot protect it. Also, a gateway with a full window queues requests where no site sees their
//! age. So the site announces how many outstanding requests it can use, and the gateway rejects the
//! rest itself.
//!
//! A throttle leaves a queue, measured in waiting time. It starts near the longest wait that the
//! site accepts, and shrinks while requests wait too long. The throttle ends when the allowed queue
//! has grown back and requests no longer wait.
//!
//! The module does no I/O: the caller supplies times and counts.

use protocol::message::Throttle;

/// The span over which waits are averaged, microseconds.
const SPAN_US: u64 = 100_000;
/// This many spans with a queue mean overload. A busy host is slow for a second or two and then
/// catches up: a throttle would turn that delay into rejections.
const OVERLOAD_SPANS: u8 = 50;
/// A span with a queue counts this many times if the request rate is over 1.5 times the usual one,
/// because load is then the cause, not a slow host.
const SURGE_WEIGHT: u8 = 10;
/// The usual rate is averaged over this time, microseconds.
const USUAL_US: u64 = 50 * SPAN_US;
/// A throttle lasts three spans, so two more can renew it. A stalled site renews nothing.
const DURATION_US: u64 = 3 * SPAN_US;
/// A mean wait above the longest accepted wait divided by this counts as a queue.
const QUEUE_DIVISOR: u64 = 50;
/// A mean wait above the longest accepted wait divided by this shrinks the allowed queue. In
/// overload a response takes about four times that mean, because log and channel work in larger
/// batches. The slowest take twice as long again.
const TOO_LONG_DIVISOR: u64 = 12;
/// The allowed queue is at least the longest accepted wait divided by this. A shorter queue makes
/// batches small, which costs throughput.
const SHORTEST_DIVISOR: u64 = 8;

/// How long requests wait for the network thread.
#[derive(Debug, Default)]
pub struct Backlog {
    /// The longest accepted wait (`worker.queue_delay_max_ms`), microseconds.
    wait_max_us: u64,
    span_start_us: u64,
    /// The frames in the current span, and the sum of their waits.
    frames: u64,
    wait_sum_us: u64,
    /// Frames in a second, on average.
    usual_rate: u64,
    /// Counts spans with a queue; one without halves it. In overload it stays at its maximum.
    spans: u8,
    /// The waiting time that a throttle still allows, in microseconds.
    queue_us: u64,
}

/// A measured span during overload, or during a possible start of one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    length_us: u64,
    queue_us: u64,
    pub(super) is_overload: bool,
}

impl Backlog {
    /// `wait_max_us` is the longest wait that the site accepts for a request.
    pub fn new(wait_max_us: u64) -> Self {
        Self { wait_max_us, queue_us: wait_max_us * 3 / 4, ..Self::default() }
    }

    /// Records `frames` that waited `waited_us`. Returns a finished span if queues are building.
    pub(super) fn record(&mut self, frames: u64, waited_us: u64, now_us: u64) -> Option<Span> {
        let length_us = now_us.saturating_sub(self.span_start_us);
        let ended = (length_us >= SPAN_US).then(|| self.end_span(length_us)).flatten();
        self.frames += frames;
        self.wait_sum_us += frames * waited_us;
        ended
    }

    fn end_span(&mut self, length_us: u64) -> Option<Span> {
        let mean_us = self.wait_sum_us / self.frames.max(1);
        let (rate, weight) = (self.frames * 1_000_000 / length_us, length_us.min(USUAL_US));
        let usual_rate = (self.usual_rate * (USUAL_US - weight) + rate * weight) / USUAL_US;
        let calm = Self {
            span_start_us: self.span_start_us + length_us,
            usual_rate,
            ..Self::new(self.wait_max_us)
        };
        let queue_us = match mean_us > self.wait_max_us / TOO_LONG_DIVISOR {
            true => (self.queue_us * 3 / 5).max(self.wait_max_us / SHORTEST_DIVISOR),
            false => (self.queue_us * 9 / 8).min(calm.queue_us),
        };
        let spans = match mean_us > self.wait_max_us / QUEUE_DIVISOR {
            // The gateways have paused, or this host has.
            _ if length_us > DURATION_US => 0,
            true if rate > usual_rate * 3 / 2 => OVERLOAD_SPANS.min(self.spans + SURGE_WEIGHT),
            true => OVERLOAD_SPANS.min(self.spans + 1),
            false if self.spans < OVERLOAD_SPANS => self.spans / 2,
            // The throttle itself may be why nothing waits.
            false if queue_us < calm.queue_us => OVERLOAD_SPANS,
            false => 0,
        };
        *self = if spans == 0 { calm } else { Self { spans, queue_us, ..calm } };
        (spans > 0).then_some(Span { length_us, queue_us, is_overload: spans == OVERLOAD_SPANS })
    }
}

impl Span {
    /// The throttle for a connection with `in_flight` requests in progress and `accepted` requests
    /// in this span. It allows those in progress plus the queue before them (Little's law), so a
    /// slow provider or a long round trip to the gateway does not reduce its throughput.
    pub(super) fn throttle(self, in_flight: u32, accepted: u64, round_trip_us: u64) -> Throttle {
        let queued = (accepted * (self.queue_us + round_trip_us)).div_ceil(self.length_us).max(1);
        let in_flight_max = in_flight.saturating_add(queued.try_into().unwrap_or(u32::MAX));
        Throttle { in_flight_max, duration_ms: (DURATION_US / 1_000) as u32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000;

    /// A site that takes 100 requests in a millisecond, and a gateway that obeys it.
    struct Site {
        backlog: Backlog,
        now_ms: u64,
        queued: u64,
        taken: u64,
        /// The gateway's window, and until which millisecond.
        throttle: (u64, u64),
    }

    #[derive(Debug, Default)]
    struct Seen {
        taken: u64,
        withheld: u64,
        longest_ms: u64,
        throttles: u64,
    }

    impl Site {
        fn new() -> Self {
            let backlog = Backlog::new(100 * MS);
            Self { backlog, now_ms: 0, queued: 0, taken: 0, throttle: (0, 0) }
        }

        /// `capacity` is 100 at most, and 0 while the site is stalled.
        fn run(&mut self, ms: u64, offered: u64, capacity: u64) -> Seen {
            let mut seen = Seen::default();
            for _ in 0..ms {
                self.now_ms += 1;
                let window = if self.now_ms < self.throttle.1 { self.throttle.0 } else { u64::MAX };
                let sent = offered.min(window.saturating_sub(self.queued));
                let taken = capacity.min(self.queued + sent);
                self.queued = self.queued + sent - taken;
                seen.withheld += offered - sent;
                seen.taken += taken;
                seen.longest_ms = seen.longest_ms.max(self.queued / 100);
                seen.throttles += u64::from(taken > 0 && self.take(taken));
            }
            seen
        }

        /// Returns whether the gateway was throttled.
        fn take(&mut self, frames: u64) -> bool {
            self.taken += frames;
            let waited_us = self.queued * MS / 100;
            let Some(span) = self.backlog.record(frames, waited_us, self.now_ms * MS) else {
                return false;
            };
            let limit = span.throttle(0, std::mem::take(&mut self.taken), 0);
            if span.is_overload {
                let until_ms = self.now_ms + u64::from(limit.duration_ms);
                self.throttle = (limit.in_flight_max.into(), until_ms);
            }
            span.is_overload
        }
    }

    #[test]
    fn overload_costs_no_throughput_and_leaves_a_short_queue() {
        for offered in [110, 300] {
            let mut site = Site::new();
            site.run(2_000, offered, 100);
            let seen = site.run(10_000, offered, 100);
            assert_eq!((seen.taken, seen.throttles), (1_000_000, 100), "{offered}");
            assert!(seen.longest_ms <= 15, "{offered}: {seen:?}");
        }
    }

    #[test]
    fn short_stalls_withhold_no_requests() {
        for (still_ms, runs_ms, offered) in [(25, 225, 80), (70, 930, 60)] {
            let mut site = Site::new();
            for _ in 0..40 {
                assert_eq!(site.run(still_ms, offered, 0).withheld, 0);
                assert_eq!(site.run(runs_ms, offered, 100).withheld, 0, "{still_ms} ms");
            }
        }
    }

    #[test]
    fn a_slow_host_is_overload_only_after_seconds() {
        let mut site = Site::new();
        site.run(20_000, 70, 100);
        for _ in 0..10 {
            assert_eq!(site.run(2_000, 70, 65).throttles, 0);
            assert_eq!(site.run(3_000, 70, 100).throttles, 0);
        }
        assert!(site.run(7_000, 70, 65).throttles > 0);
    }

    #[test]
    fn the_throttle_ends_with_the_overload() {
        let mut site = Site::new();
        site.run(3_000, 300, 100);
        assert_eq!(site.run(2_500, 50, 100).withheld, 0);
        assert_eq!(site.run(1_000, 50, 100).throttles, 0);
        assert_eq!(site.run(10, 700, 100).withheld, 0, "a burst is taken again");
    }

    #[test]
    fn a_pause_of_the_gateways_ends_it_too() {
        let mut site = Site::new();
        site.run(3_000, 300, 100);
        site.run(1_000, 0, 100);
        assert_eq!(site.run(1_000, 50, 100).throttles, 0);
    }

    #[test]
    fn the_limit_allows_for_a_slow_provider_and_a_long_round_trip() {
        let span = Span { length_us: 100 * MS, queue_us: 20 * MS, is_overload: true };
        assert_eq!(span.throttle(0, 1_000, 0).in_flight_max, 200);
        assert_eq!(span.throttle(3_000, 1_000, 0).in_flight_max, 3_200);
        assert_eq!(span.throttle(0, 1_000, 30 * MS).in_flight_max, 500);
        assert_eq!(span.throttle(0, 0, 0).in_flight_max, 1, "nobody is shut out");
    }
}
