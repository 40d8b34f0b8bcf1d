//! The front's request metrics, as Prometheus text.

use axum::http::StatusCode;
use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How often a stopping front looks for requests under way. A signal would cost each one a lock.
const SETTLE_PAUSE: Duration = Duration::from_millis(2);

/// Upper bounds of the latency buckets, milliseconds.
const BOUNDS_MS: [u64; 18] =
    [1, 2, 3, 5, 10, 20, 30, 50, 100, 200, 300, 500, 1_000, 2_000, 3_000, 5_000, 10_000, 30_000];
/// These are reported from zero, because `increase` misses the first value of a series.
const ALWAYS_REPORTED: [u16; 4] = [200, 500, 503, 504];

/// Requests whose latencies are comparable.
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
    /// Not cumulative. The last one has no bound.
    buckets: [AtomicU64; BOUNDS_MS.len() + 1],
    sum_us: AtomicU64,
}

impl Latencies {
    fn record(&self, took_us: u64) {
        let at = BOUNDS_MS.partition_point(|bound_ms| bound_ms * 1_000 < took_us);
        self.buckets[at].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(took_us, Ordering::Relaxed);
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

/// Requests under way and answered.
pub(super) struct Counts {
    under_way: AtomicU64,
    /// By the status from 100 to 599.
    answered: [AtomicU64; 500],
    latencies: [Latencies; CLASSES.len()],
}

/// A request, until it is dropped.
pub(super) struct UnderWay<'a> {
    counts: &'a Counts,
    class: Class,
    since: Instant,
}

impl Default for Counts {
    fn default() -> Self {
        let answered = std::array::from_fn(|_| AtomicU64::new(0));
        Self { under_way: AtomicU64::new(0), answered, latencies: Default::default() }
    }
}

impl Counts {
    pub(super) fn begin(&self, class: Class) -> UnderWay<'_> {
        self.under_way.fetch_add(1, Ordering::SeqCst);
        UnderWay { counts: self, class, since: Instant::now() }
    }

    pub(super) fn answered(&self, status: StatusCode) {
        let at = usize::from(status.as_u16()).wrapping_sub(100);
        if let Some(count) = self.answered.get(at) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until nothing is under way.
    pub(super) async fn settled(&self) {
        while self.under_way.load(Ordering::SeqCst) > 0 {
            tokio::time::sleep(SETTLE_PAUSE).await;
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
        for (status, count) in (100..).zip(&self.answered) {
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
        let took: f64 = self.latencies.iter().map(Latencies::sum_s).sum();
        let _ = writeln!(
            text,
            "# HELP payswitch_http_request_seconds Time from request headers to response.\n\
             # TYPE payswitch_http_request_seconds summary\n\
             payswitch_http_request_seconds_sum {took}\n\
             payswitch_http_request_seconds_count {all}\n\
             # HELP payswitch_http_in_flight Requests in progress.\n\
             # TYPE payswitch_http_in_flight gauge\n\
             payswitch_http_in_flight {}",
            self.under_way.load(Ordering::Relaxed)
        );
        text
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let took = self.since.elapsed().as_micros() as u64;
        self.counts.latencies[self.class as usize].record(took);
        self.counts.under_way.fetch_sub(1, Ordering::SeqCst);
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
        for took_us in [1_000, 1_001, 60_000_000] {
            latencies.record(took_us);
        }
        latencies.render("t", "read", &mut text);
        for (le, count) in [("0.001", 1), ("0.002", 2), ("30", 2), ("+Inf", 3)] {
            assert!(text.contains(&format!("le=\"{le}\"}} {count}\n")), "{text}");
        }
        assert!(text.contains("t_sum{class=\"read\"} 60.002001\n"), "{text}");
    }
}
