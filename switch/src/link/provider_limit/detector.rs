//! Detects that requests queue at the provider. Does no I/O. Times and rates in `f32` have the
//! channel's timeout as their unit.
//!
//! Only the *fastest* of the recent requests matters, as in CoDel. If response times merely vary,
//! some requests are still fast, whereas a queue delays them all. There is a queue if the fastest
//! time
//! - is near the timeout, and still grows or has reached it;
//! - has grown steeply twice in a row, or steadily three times while all requests take about as
//!   long; or
//! - has grown beyond the target and then returned, as it does when sales move to a standby.

use super::{FAST, LIMIT_MIN, NEARLY_TIMED_OUT, Now, RETENTION};
use std::collections::VecDeque;

/// The minimum sample size. It is unlikely that all of these requests are slow by chance.
const RECENT_REQUESTS: usize = 12;
/// The sample's minimum time span. After this process stalls, it reads many responses at once and
/// all look slow, so one such batch must not fill the sample.
const RECENT_US: u64 = 500_000;
/// Growth is measured over at least this time, which outlasts our own usual stalls.
const GROWTH_US: u64 = 1_500_000;
/// A provisional limit applies once the response time rises by this factor. Until then there is
/// none.
const RISE: f32 = 1.2;
/// How fast response times grow, in seconds per second, at 1.4 and 1.15 times the capacity.
const STEEP_GROWTH: f32 = 0.3;
const STEADY_GROWTH: f32 = 0.13;
/// A queue delays all requests alike, so the fastest takes at least this part of the mean time.
const FASTEST_TO_MEAN: f32 = 0.85;
/// A small sample gives a noisy rate, so each evaluation keeps at least this part of the limit.
const LIMIT_DECAY: f32 = 0.95;

#[derive(Default)]
pub(super) struct Detector {
    pub(super) limit: Option<f32>,
    /// The end time (µs) and duration of each recent request since the last fast one.
    recent: VecDeque<(u64, f32)>,
    /// The time (µs) and the shortest duration from which growth is measured.
    baseline: Option<(u64, f32)>,
    /// The last growth rates, newest first.
    growths: [f32; 3],
    /// When the response time last grew beyond the target (µs), and the response rate then.
    suspected: Option<(u64, f32)>,
    /// By how many the fast requests have lately outnumbered the others.
    fast_lead: usize,
}

impl Detector {
    pub(super) fn record(&mut self, latency: f32, now: Now) {
        if latency < FAST {
            (self.limit, self.baseline, self.growths) = Default::default();
            self.fast_lead = (self.fast_lead + 1).min(RECENT_REQUESTS);
            return self.recent.clear();
        }
        self.fast_lead = self.fast_lead.saturating_sub(1);
        self.recent.push_back((now.us, latency));
        while self.recent.len() > RECENT_REQUESTS && now.us >= self.recent[1].0 + RECENT_US {
            self.recent.pop_front();
        }
    }

    /// If the provider queues, returns its rate of responses.
    pub(super) fn find_queue(&mut self, target: f32, now: Now) -> Option<f32> {
        let Some((fastest, rate)) = self.measure(now) else {
            self.limit = None;
            let (at_us, rate) = self.suspected?;
            return (self.fast_lead >= RECENT_REQUESTS / 2 && now.since(at_us) < RETENTION)
                .then_some(rate);
        };
        let limit = (rate + 2.0 * rate.sqrt()).max(LIMIT_MIN);
        let (since_us, before) = *self.baseline.get_or_insert((now.us, fastest));
        // Measure over at least one response time. A provider that merely became slower then shows
        // growth only once, whereas a queue keeps growing.
        if now.since(since_us) >= before && now.us >= since_us + GROWTH_US {
            self.growths.rotate_right(1);
            self.growths[0] = (fastest - before) / now.since(since_us);
            self.baseline = Some((now.us, fastest));
            if self.growths[0] > STEADY_GROWTH && fastest > target {
                self.suspected = Some((now.us, rate));
            }
        }
        let [a, b, c] = self.growths;
        let is_rising = fastest > RISE * before || a > STEADY_GROWTH;
        self.limit = is_rising.then(|| limit.max(self.limit.unwrap_or(0.0) * LIMIT_DECAY));
        let has_timeouts = || self.recent.iter().any(|it| it.1 >= 1.0);
        let mean = || self.recent.iter().map(|it| it.1).sum::<f32>() / self.recent.len() as f32;
        let is_growing = a.min(b) > STEEP_GROWTH
            || a.min(b).min(c) > STEADY_GROWTH && fastest > FASTEST_TO_MEAN * mean();
        (is_growing || fastest >= NEARLY_TIMED_OUT && (is_rising || has_timeouts())).then_some(rate)
    }

    /// Returns the sample's shortest duration and response rate, if the sample is large enough.
    fn measure(&self, now: Now) -> Option<(f32, f32)> {
        let (first_us, last_us) = (self.recent.front()?.0, self.recent.back()?.0);
        let span = Now { us: last_us, ..now }.since(first_us);
        if self.recent.len() < RECENT_REQUESTS
            || last_us < first_us + RECENT_US
            || now.since(first_us) > RETENTION
        {
            return None;
        }
        let times = self.recent.iter().map(|it| it.1);
        let responses = times.clone().skip(1).filter(|latency| *latency < 1.0).count();
        Some((times.fold(1.0, f32::min), responses as f32 / span))
    }
}
