//! How fast a webhook gets events. A receiver that asks for a pause gets nothing until its end,
//! then one request at a time, and one more at a time for each that it takes. Reads no clock.
//!
//! Beyond [`WINDOW`], concurrency grows only while events wait and the receiver responds promptly.
//! More requests would only lengthen a saturated receiver's queue, until all of them time out.

use std::time::Duration;
use tokio::time::Instant;

/// The requests in flight that any receiver gets, unless its limit is lower.
pub(super) const WINDOW: usize = 64;
/// The pause of a receiver that names none. It doubles until the receiver takes an event.
const GUESS_MIN: Duration = Duration::from_secs(1);
const GUESS_MAX: Duration = Duration::from_secs(60);
/// The longest pause that a receiver can ask for. The sites give an event up after a day.
const ASKED_MAX: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy)]
pub(super) struct Pace {
    /// Most requests in flight, outside of a pause.
    window: usize,
    /// The configured bound of `window`.
    limit: usize,
    paused_until: Option<Instant>,
    guess: Duration,
    /// The window is still narrow because the receiver asked for a pause.
    is_throttled: bool,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            window: WINDOW,
            limit: WINDOW,
            paused_until: None,
            guess: GUESS_MIN,
            is_throttled: false,
        }
    }
}

impl Pace {
    /// One request at a time, until the receiver accepts events.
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

    /// The same, including requests that bypass the window.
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

    pub(super) fn taken(&mut self) {
        // In a pause the request is one from before it, and says nothing about the time after it.
        if self.paused_until.is_none() {
            self.window += usize::from(self.window < WINDOW.min(self.limit));
            self.is_throttled &= self.window < WINDOW;
            self.guess = GUESS_MIN;
        }
    }

    /// A request has ended. `wants_more`: it succeeded promptly, and other events wait.
    pub(super) fn adapt(&mut self, wants_more: bool) {
        if wants_more && self.window >= WINDOW {
            self.window = (self.window + 1).min(self.limit);
        } else if self.window > WINDOW {
            self.window -= 1;
        }
    }

    /// The receiver asks for a pause; zero: of no stated length. Returns whether one begins: the
    /// other requests that were in flight can only make it longer.
    pub(super) fn pause(&mut self, asked: Duration, now: Instant) -> bool {
        let begins = self.paused_until.is_none();
        let mut pause = asked.min(ASKED_MAX);
        if begins && pause.is_zero() {
            pause = self.guess;
            self.guess = (self.guess * 2).min(GUESS_MAX);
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
    fn a_pause_lasts_as_long_as_asked_and_the_window_opens_by_steps() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        assert!(pace.pause(7 * SECOND, now));
        assert!(!pace.pause(SECOND, now), "it is not made shorter");
        pace.taken();
        pace.resume(now + 6 * SECOND);
        assert_eq!(pace.window(), 0);
        pace.resume(now + 7 * SECOND);
        for window in (1..=WINDOW).chain([WINDOW]) {
            assert_eq!(pace.window(), window);
            pace.taken();
        }
        pace.pause(Duration::MAX, now);
        assert_eq!(pace.paused_until(), Some(now + ASKED_MAX));
    }

    #[test]
    fn pauses_of_no_stated_length_double_until_an_event_is_taken() {
        let (mut pace, mut now) = (Pace::default(), Instant::now());
        for (takes, seconds) in
            [1, 2, 4, 8, 16, 32, 60, 60].map(|it| (false, it)).into_iter().chain([(true, 1)])
        {
            if takes {
                pace.taken();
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
