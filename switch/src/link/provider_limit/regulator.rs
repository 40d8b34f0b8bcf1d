//! Limits the open requests to a provider that queues, to hold its response time at a target. Does
//! no I/O. Times and rates in `f32` have the channel's timeout as their unit.
//!
//! By Little's law, each response suggests a limit: the requests that were open when it began, times
//! the target, divided by its time. The limit moves towards that, as in FAST TCP. In one response
//! time, it at most doubles or halves.
//!
//! The target must exceed the time that the provider needs without a queue. To measure that time,
//! the limit first drains the queue, until the mean time of a round is short or stops changing. It
//! is measured again if even the lowest limit misses the target.

use super::{LIMIT_MIN, NEARLY_TIMED_OUT, Now, RETENTION, Request};

/// A measuring round has at least this many responses, and lasts at least their mean time.
const ROUND_RESPONSES: f32 = 6.0;
/// Times within this factor of each other count as equal.
const TOLERANCE: f32 = 1.25;
/// The target as a multiple of the response time without a queue: initially, and at most.
const MARGIN: f32 = 1.75;
const MARGIN_MAX: f32 = 2.5;
/// Above this target, the margin shrinks to [`TOLERANCE`], to keep clear of the timeout.
const HIGH_TARGET: f32 = 0.55;

pub(super) struct Regulator {
    pub(super) limit: f32,
    pub(super) target: f32,
    /// When the limit was last reached.
    reached_us: u64,
    target_min: f32,
    /// When this limit began. Earlier requests waited in the old queue, and are ignored.
    since_us: u64,
    /// While the queue drains, the rate that the provider had before.
    draining: Option<f32>,
    round: Round,
}

#[derive(Default)]
struct Round {
    first_us: Option<u64>,
    responses: f32,
    total: f32,
    previous_mean: f32,
}

impl Regulator {
    /// Creates the limit from the current response `rate`, which is zero after an outage, and from
    /// `proven_rate`, the average while the provider still responded.
    pub(super) fn new(target: f32, rate: f32, proven_rate: f32, now: Now) -> Self {
        Self {
            limit: (rate * target / MARGIN).max(LIMIT_MIN),
            target,
            reached_us: now.us,
            target_min: target,
            since_us: now.us,
            draining: Some(proven_rate),
            round: Round::default(),
        }
    }

    /// Whether the limit is unused, or the provider too slow for any target even without a queue.
    pub(super) fn has_ended(&self, now: Now) -> bool {
        now.since(self.reached_us) > RETENTION || self.target >= NEARLY_TIMED_OUT
    }

    /// Whether the queue alone does not explain the time since the last response.
    pub(super) fn is_silent(&self, last_response_us: u64, now: Now) -> bool {
        now.since(last_response_us) > 2.0 * self.target
    }

    pub(super) fn record(&mut self, request: Request, latency: f32, now: Now) {
        if request.open >= self.limit as u32 {
            self.reached_us = now.us;
        }
        if request.begun_us < self.since_us {
            return;
        }
        let target = if self.draining.is_some() { self.target / MARGIN } else { self.target };
        // The added half lets a site with a small limit catch up with the others.
        let suggested =
            if latency < 1.0 { request.open as f32 * target / latency + 0.5 } else { 0.0 };
        // Never lower the limit after a timely response: a low suggestion then only reflects low
        // demand.
        let least = if latency < target { 0.0 } else { -0.5 };
        self.limit = (self.limit + (suggested / self.limit - 1.0).clamp(least, 1.0)).max(LIMIT_MIN);
        if latency < 1.0
            && let Some((mean, is_steady)) = self.round.record(latency, now)
        {
            self.adjust_target(mean, is_steady);
        }
    }

    fn adjust_target(&mut self, mean: f32, is_steady: bool) {
        let is_unqueued = match self.draining {
            Some(_) => is_steady || mean < self.target,
            None => is_steady && mean > self.target && self.limit < LIMIT_MIN + 1.0,
        };
        if !is_unqueued {
            self.target = (MARGIN_MAX * mean).clamp(self.target_min, self.target);
            return;
        }
        self.target = (MARGIN * mean).min(HIGH_TARGET.max(TOLERANCE * mean)).max(self.target_min);
        if let Some(rate) = self.draining.take() {
            self.limit = self.limit.max(rate * self.target);
        }
    }
}

impl Round {
    /// At the end of a round, returns its mean time, and whether that equals the previous one.
    fn record(&mut self, latency: f32, now: Now) -> Option<(f32, bool)> {
        (self.responses, self.total) = (self.responses + 1.0, self.total + latency);
        let (mean, previous) = (self.total / self.responses, self.previous_mean);
        if now.since(*self.first_us.get_or_insert(now.us)) < mean
            || self.responses < ROUND_RESPONSES
        {
            return None;
        }
        *self = Self { previous_mean: mean, ..Self::default() };
        Some((mean, mean.max(previous) < TOLERANCE * mean.min(previous)))
    }
}
