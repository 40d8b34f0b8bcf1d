//! The HTTP API server's request metrics.

use crate::metrics::page::{Buckets, Page, Series, by, counter, gauge, histogram};
use axum::http::StatusCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How often a stopping server checks for open requests. Notifying it would cost every request a
/// lock.
const IDLE_POLL: Duration = Duration::from_millis(2);

/// The upper bounds of the latency buckets.
const BOUNDS_MS: [u64; 18] =
    [1, 2, 3, 5, 10, 20, 30, 50, 100, 200, 300, 500, 1_000, 2_000, 3_000, 5_000, 10_000, 30_000];
/// The statuses reported even at zero, because Prometheus's `increase` misses a series' first
/// value.
const ALWAYS_REPORTED: [u16; 4] = [200, 500, 503, 504];

/// A class of requests whose latencies are comparable.
#[derive(Clone, Copy)]
pub(super) enum Class {
    Write,
    Read,
    LongPoll,
    /// Outside of `/v1`, such as health checks.
    Other,
}

/// The labels of [`Class`], in its order.
const CLASSES: [&str; 4] = ["write", "read", "long_poll", "other"];

#[derive(Default)]
struct Latencies {
    /// The count in each bucket, not cumulative. The last bucket has no upper bound.
    buckets: [AtomicU64; BOUNDS_MS.len() + 1],
    sum_us: AtomicU64,
}

impl Latencies {
    fn record(&self, elapsed_us: u64) {
        let at = BOUNDS_MS.partition_point(|bound_ms| bound_ms * 1_000 < elapsed_us);
        self.buckets[at].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(elapsed_us, Ordering::Relaxed);
    }

    fn sum_s(&self) -> f64 {
        self.sum_us.load(Ordering::Relaxed) as f64 / 1e6
    }

    fn series(&self) -> Series<Buckets> {
        let counts = self.buckets.iter().map(|count| count.load(Ordering::Relaxed));
        histogram(BOUNDS_MS.map(|bound_ms| bound_ms as f64 / 1e3), counts, self.sum_s())
    }
}

pub(super) struct RequestMetrics {
    in_flight: AtomicU64,
    /// The number of responses with each HTTP status, from 100 to 599.
    responses: [AtomicU64; 500],
    latencies: [Latencies; CLASSES.len()],
}

/// A guard that counts a request as in flight, and records its latency when dropped.
pub(super) struct InFlight<'a> {
    counts: &'a RequestMetrics,
    class: Class,
    since: Instant,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        let responses = std::array::from_fn(|_| AtomicU64::new(0));
        Self { in_flight: AtomicU64::new(0), responses, latencies: Default::default() }
    }
}

impl RequestMetrics {
    pub(super) fn begin(&self, class: Class) -> InFlight<'_> {
        self.in_flight.fetch_add(1, Ordering::SeqCst);
        InFlight { counts: self, class, since: Instant::now() }
    }

    pub(super) fn count_response(&self, status: StatusCode) {
        let at = usize::from(status.as_u16()).wrapping_sub(100);
        if let Some(count) = self.responses.get(at) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) async fn wait_until_idle(&self) {
        while self.in_flight.load(Ordering::SeqCst) > 0 {
            tokio::time::sleep(IDLE_POLL).await;
        }
    }

    pub(super) fn export(&self, page: &mut Page) {
        let counts = self.responses.each_ref().map(|count| count.load(Ordering::Relaxed));
        let statuses = (100_u16..)
            .zip(counts)
            .filter(|(status, n)| *n > 0 || ALWAYS_REPORTED.contains(status));
        let help = "Completed requests, by HTTP status.";
        page.add("requests", help, by("status", statuses).each(counter));
        let classes = by("class", CLASSES.into_iter().zip(&self.latencies));
        let help = "Time from the request's headers to the response's headers, including the \
            provider's time.";
        page.add("latency_seconds", help, classes.each(Latencies::series));
        let sum_s: f64 = self.latencies.iter().map(Latencies::sum_s).sum();
        let all = histogram([], [counts.iter().sum::<u64>()], sum_s);
        page.add("request_seconds", "Time from request headers to response.", all);
        let in_flight = self.in_flight.load(Ordering::Relaxed);
        page.add("in_flight", "Requests in progress.", gauge(in_flight));
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let elapsed_us = self.since.elapsed().as_micros() as u64;
        self.counts.latencies[self.class as usize].record(elapsed_us);
        self.counts.in_flight.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_include_their_bounds() {
        let (latencies, mut text) = (Latencies::default(), String::new());
        for elapsed_us in [1_000, 1_001, 60_000_000] {
            latencies.record(elapsed_us);
        }
        let mut page = Page::new("t", None);
        page.add("read", "Reads.", latencies.series());
        page.write(&mut text);
        for (le, count) in [("0.001", 1), ("0.002", 2), ("30", 2), ("+Inf", 3)] {
            assert!(text.contains(&format!("le=\"{le}\"}} {count}\n")), "{text}");
        }
        assert!(text.contains("t_read_sum 60.002001\n"), "{text}");
    }
}
