//! How long a site that keeps failing waits before it gets its shards back.
//!
//! Its peers keep the count, because a site that crashes would forget it.

const SECOND: u64 = 1_000_000;
/// The wait after the first, second and later failures, counted from the site's return.
const WAITS_S: [u64; 10] = [0, 3, 6, 12, 24, 48, 96, 192, 384, 600];
/// A wait of this length or more doubles at most once in this time. Otherwise a few seconds of
/// trouble would cost a site its shards for ten minutes.
const SHORT_WAIT_US: u64 = 24 * SECOND;
/// Failures are forgotten this long after the wait.
const FORGET_US: u64 = 600 * SECOND;
/// From this many failures on, the site is reported as flapping.
const FLAPPING: usize = 3;
/// How long after the wait a site is still reported as flapping.
const REPORT_US: u64 = 60 * SECOND;

#[derive(Default)]
pub(super) struct Backoff {
    failures: usize,
    /// When `failures` last grew.
    counted_at_us: u64,
    returned_at_us: u64,
    until_us: u64,
}

impl Backoff {
    pub(super) fn note_failure(&mut self, now_us: u64) {
        if self.wait_us(now_us) < SHORT_WAIT_US || now_us >= self.counted_at_us + SHORT_WAIT_US {
            self.failures = (self.recent_failures(now_us) + 1).min(WAITS_S.len());
            self.counted_at_us = now_us;
        }
        self.until_us = now_us;
    }

    pub(super) fn note_return(&mut self, now_us: u64) {
        self.failures = self.recent_failures(now_us);
        (self.returned_at_us, self.until_us) = (now_us, now_us + self.wait_us(now_us));
    }

    pub(super) fn is_waiting(&self, now_us: u64) -> bool {
        now_us < self.until_us
    }

    /// Whether the site waits even if it reaches providers that the leader does not. Payments fail
    /// meanwhile, so this wait stays short.
    pub(super) fn waits_although_needed(&self, now_us: u64) -> bool {
        self.is_waiting(now_us) && now_us < self.returned_at_us + SHORT_WAIT_US
    }

    /// Whether the site's next return starts a wait.
    pub(super) fn will_wait(&self, now_us: u64) -> bool {
        self.wait_us(now_us) > 0
    }

    pub(super) fn is_flapping(&self, now_us: u64) -> bool {
        self.failures >= FLAPPING && now_us < self.until_us + REPORT_US
    }

    fn wait_us(&self, now_us: u64) -> u64 {
        WAITS_S[self.recent_failures(now_us).saturating_sub(1)] * SECOND
    }

    fn recent_failures(&self, now_us: u64) -> usize {
        if now_us < self.until_us + FORGET_US { self.failures } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails the site for 3 s after each of these stable times. Returns its waits in seconds.
    fn waits<const N: usize>(stable_s: [u64; N]) -> [u64; N] {
        let (mut backoff, mut now_us) = (Backoff::default(), 0);
        stable_s.map(|stable_s| {
            now_us += stable_s * SECOND;
            backoff.note_failure(now_us);
            now_us += 3 * SECOND;
            backoff.note_return(now_us);
            (0..).find(|s| !backoff.is_waiting(now_us + s * SECOND)).unwrap()
        })
    }

    #[test]
    fn the_wait_doubles_up_to_ten_minutes() {
        for stable_s in [32, 500] {
            assert_eq!(waits([stable_s; 11]), [0, 3, 6, 12, 24, 48, 96, 192, 384, 600, 600]);
        }
    }

    #[test]
    fn failures_are_forgotten_ten_minutes_after_the_wait() {
        assert_eq!(waits([0, 599, 602, 606]), [0, 3, 6, 0]);
    }

    #[test]
    fn a_short_burst_of_failures_causes_no_long_wait() {
        assert_eq!(waits([3; 10]), [0, 3, 6, 12, 24, 24, 24, 24, 48, 48]);
    }

    #[test]
    fn the_third_failure_is_reported_until_a_minute_after_its_wait() {
        let mut backoff = Backoff::default();
        for failures in 1..=3 {
            backoff.note_failure(0);
            backoff.note_return(0);
            assert_eq!(backoff.is_flapping(0), failures == 3);
        }
        assert_eq!([65, 66].map(|s| backoff.is_flapping(s * SECOND)), [true, false]);
    }
}
