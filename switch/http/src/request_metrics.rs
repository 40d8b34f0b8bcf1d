//! The HTTP API server's request metrics, as Prometheus text.

use axum::http::StatusCode;
use std::fmt::Write;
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

    fn render(&self, name: &str, class: &str, text: &mut String) {
        let bounds = BOUNDS_MS.iter().map(|bound_ms| (*bound_ms as f64 / 1e3).to_string());
        let mut count = 0;
        for (le, bucket) in bounds.chain(["+Inf".to_owned()]).zip(&self.buckets) {
            count += bucket.load(Ordering::Relaxed);
            let _ = writeln!(text, "{name}_bucket{{class=\"{class}\",le=\"{le}\"}} {count}");
        }
        let _ = writeln!(text, "{name}_sum{{class=\"{class}\"}} {}", self.sum_s());
        let _ = writeln!(text, "{name}_count{{class=\"{class}\"}} {count}");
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

    pub(super) fn render(&self) -> String {
        let mut text = String::new();
        let mut all = 0;
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "# HELP payswitch_http_requests_total Completed requests, by HTTP status.\n\
             # TYPE payswitch_http_requests_total counter"
        );
        for (status, count) in (100..).zip(&self.responses) {
            let count = count.load(Ordering::Relaxed);
            all += count;
            if count > 0 || ALWAYS_REPORTED.contains(&status) {
                let _ =
                    writeln!(text, "payswitch_http_requests_total{{status=\"{status}\"}} {count}");
            }
        }
        let name = "payswitch_http_latency_seconds";
        let help = "Time from the request's headers to the response's headers, including the \
            provider's time.";
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} histogram");
        for (class, latencies) in CLASSES.iter().zip(&self.latencies) {
            latencies.render(name, class, &mut text);
        }
        let sum_s: f64 = self.latencies.iter().map(Latencies::sum_s).sum();
        let _ = writeln!(
            text,
            "# HELP payswitch_http_request_seconds Time from request headers to response.\n\
             # TYPE payswitch_http_request_seconds summary\n\
             payswitch_http_request_seconds_sum {sum_s}\n\
             payswitch_http_request_seconds_count {all}\n\
             # HELP payswitch_http_in_flight Requests in progress.\n\
             # TYPE payswitch_http_in_flight gauge\n\
             payswitch_http_in_flight {}",
            self.in_flight.load(Ordering::Relaxed)
        );
        text
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let elapsed_us = self.since.elapsed().as_micros() as u64;
        self.counts.latencies[self.class as usize].record(elapsed_us);
        self.counts.in_flight.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Adds the label `site` to a line of Prometheus text, and ends the line.
pub(super) fn with_site(line: &str, site: u16) -> String {
    let (name, rest) = line.split_at(line.find(['{', ' ']).unwrap_or(0));
    match rest.strip_prefix('{') {
        Some(labels) => format!("{name}{{site=\"{site}\",{labels}\n"),
        None if name == "#" => format!("{line}\n"),
        None => format!("{name}{{site=\"{site}\"}}{rest}\n"),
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
        latencies.render("t", "read", &mut text);
        for (le, count) in [("0.001", 1), ("0.002", 2), ("30", 2), ("+Inf", 3)] {
            assert!(text.contains(&format!("le=\"{le}\"}} {count}\n")), "{text}");
        }
        assert!(text.contains("t_sum{class=\"read\"} 60.002001\n"), "{text}");
    }
}
