//! Controls a webhook's *window*: its limit on concurrent requests. Reads no clock. A receiver that
//! requests a pause gets nothing until it ends. The window then starts at one, and grows by one
//! with each delivery.
//!
//! Beyond [`WINDOW`], concurrency grows only while events wait and the receiver responds promptly.
//! More requests would only lengthen a saturated receiver's queue, until all of them time out.

use std::time::Duration;
use tokio::time::Instant;

/// The requests in flight that any receiver gets, unless its limit is lower.
pub(super) const WINDOW: usize = 64;
/// The pause if the receiver names no length. It doubles until an event is delivered.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The longest pause that a receiver can request. The sites give up on an event after a day.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy)]
pub(super) struct Pace {
    /// The most requests in flight, except during a pause.
    window: usize,
    /// The configured bound of `window`.
    limit: usize,
    paused_until: Option<Instant>,
    backoff: Duration,
    /// Whether the window is still narrow because the receiver requested a pause.
    is_throttled: bool,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            window: WINDOW,
            limit: WINDOW,
            paused_until: None,
            backoff: BACKOFF_MIN,
            is_throttled: false,
        }
    }
}

impl Pace {
    /// Narrows the window to one request, until the receiver accepts events.
    pub(super) fn slowed(self) -> Self {
        Self { window: 1, is_throttled: self.paused_until.is_some(), ..self }
    }

    pub(super) fn set_limit(&mut self, limit: usize) {
        (self.window, self.limit) = (self.window.min(limit), limit);
    }

    /// How many requests may be in flight.
    pub(super) fn window(&self) -> usize {
        if self.paused_until.is_some() { 0 } else { self.window }
    }

    /// How many requests may be in flight, including those that bypass the window.
    pub(super) fn ceiling(&self) -> usize {
        if self.is_throttled { self.window() } else { self.limit }
    }

    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.paused_until
    }

    /// Ends a pause that is over.
    pub(super) fn resume(&mut self, now: Instant) {
        self.paused_until.take_if(|until| *until <= now);
    }

    pub(super) fn on_delivered(&mut self) {
        // A request that ends during a pause began before it, and says nothing about afterwards.
        if self.paused_until.is_none() {
            self.window += usize::from(self.window < WINDOW.min(self.limit));
            self.is_throttled &= self.window < WINDOW;
            self.backoff = BACKOFF_MIN;
        }
    }

    /// Adapts the window after a request. `wants_more` means a prompt success while events wait.
    pub(super) fn adapt(&mut self, wants_more: bool) {
        if wants_more && self.window >= WINDOW {
            self.window = (self.window + 1).min(self.limit);
        } else if self.window > WINDOW {
            self.window -= 1;
        }
    }

    /// Pauses for `requested`, or for the backoff if that is zero. Returns whether a new pause
    /// begins; other requests that were in flight can only extend it.
    pub(super) fn pause(&mut self, requested: Duration, now: Instant) -> bool {
        let begins = self.paused_until.is_none();
        let mut pause = requested.min(PAUSE_MAX);
        if begins && pause.is_zero() {
            pause = self.backoff;
            self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
        }
        (self.window, self.is_throttled) = (1, true);
        self.paused_until = self.paused_until.max(Some(now + pause));
        begins
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_pause_lasts_as_requested_and_the_window_reopens_in_steps() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        assert!(pace.pause(7 * SECOND, now));
        assert!(!pace.pause(SECOND, now), "it is not made shorter");
        pace.on_delivered();
        pace.resume(now + 6 * SECOND);
        assert_eq!(pace.window(), 0);
        pace.resume(now + 7 * SECOND);
        for window in (1..=WINDOW).chain([WINDOW]) {
            assert_eq!(pace.window(), window);
            pace.on_delivered();
        }
        pace.pause(Duration::MAX, now);
        assert_eq!(pace.paused_until(), Some(now + PAUSE_MAX));
    }

    #[test]
    fn pauses_without_a_length_double_until_a_delivery() {
        let (mut pace, mut now) = (Pace::default(), Instant::now());
        for (delivers, seconds) in
            [1, 2, 4, 8, 16, 32, 60, 60].map(|it| (false, it)).into_iter().chain([(true, 1)])
        {
            if delivers {
                pace.on_delivered();
            }
            for _in_flight in 0..3 {
                pace.pause(Duration::ZERO, now);
            }
            now += seconds * SECOND;
            assert_eq!(pace.paused_until(), Some(now));
            pace.resume(now);
        }
    }
}
