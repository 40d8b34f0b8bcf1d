//! The site's clocks. Only this module reads them.
//!
//! | clock | for |
//! |---|---|
//! | monotonic | leases, time-outs, waits |
//! | the host's | timestamps of requests, the time reported to gateways |
//! | slewed | expiry, rates, caps, timestamps of records |
//!
//! The slewed clock starts at the host's time, follows it gradually and never runs backwards. If
//! the host's clock jumps, request timestamps are checked against it at once, but no open payment
//! expires.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

use crate::engine::Now;

/// The slewed clock is corrected by at most the elapsed time divided by this.
const SLEW_DIVISOR: u64 = 10;

/// The boot-time clock and the host's clock at the process's first reading, microseconds.
static START: OnceLock<(u64, u64)> = OnceLock::new();

/// The total correction of the slewed clock since `START`, in microseconds.
static CORRECTION_US: AtomicI64 = AtomicI64::new(0);

/// Monotonic microseconds since the process started. Time in suspend counts, so that a lease also
/// expires while its holder's machine sleeps.
pub fn mono_us() -> u64 {
    since_boot_us().saturating_sub(start().0)
}

/// Reads the monotonic clock, and the slewed clock with the worker's latest correction.
pub fn now() -> Now {
    let mono_us = mono_us();
    let wall_us =
        (start().1 + mono_us).saturating_add_signed(CORRECTION_US.load(Ordering::Relaxed));
    Now { mono_us, wall_us }
}

/// Reads the monotonic clock and the host's clock.
pub fn host() -> Now {
    Now { mono_us: mono_us(), wall_us: system_us() }
}

/// How far the host's clock is ahead of the slewed one, in microseconds.
pub fn host_ahead_us() -> i64 {
    system_us().wrapping_sub(now().wall_us) as i64
}

/// The handle through which one worker corrects the slewed clock.
pub struct SlewedClock {
    last: Now,
    host_us: u64,
}

impl SlewedClock {
    /// Starts from the current value of the shared clock.
    pub fn start() -> Self {
        Self { last: now(), host_us: system_us() }
    }

    /// Corrects the slewed clock and returns it with the monotonic clock.
    pub fn now(&mut self) -> Now {
        let mono_us = mono_us();
        self.host_us = system_us();
        self.last = slew(self.last, mono_us, self.host_us);
        let correction_us = self.last.wall_us.wrapping_sub(start().1 + mono_us) as i64;
        CORRECTION_US.store(correction_us, Ordering::Relaxed);
        self.last
    }

    /// As [`host_ahead_us`], at the last reading.
    pub fn host_ahead_us(&self) -> i64 {
        self.host_us.wrapping_sub(self.last.wall_us) as i64
    }
}

/// Advances the slewed clock from `last` to `mono_us`, correcting it towards `host_us`.
fn slew(last: Now, mono_us: u64, host_us: u64) -> Now {
    let elapsed_us = mono_us.saturating_sub(last.mono_us);
    let (raw_us, max_us) = (last.wall_us + elapsed_us, elapsed_us / SLEW_DIVISOR);
    let wall_us = host_us.clamp(raw_us - max_us, raw_us + max_us);
    Now { mono_us, wall_us }
}

fn start() -> &'static (u64, u64) {
    START.get_or_init(|| (since_boot_us(), system_us()))
}

fn since_boot_us() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1_000
}

fn system_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SECOND_US: u64 = 1_000_000;
    const HOUR_US: u64 = 3_600 * SECOND_US;
    const START: Now = Now { mono_us: 5, wall_us: 500_000 * HOUR_US };

    /// Advances the slewed clock by `seconds` in steps of 20 ms, with the host's off by `off_us`.
    fn advance(mut clock: Now, seconds: u64, off_us: i64) -> Now {
        for _ in 0..seconds * 50 {
            let mono_us = clock.mono_us + 20_000;
            clock = slew(clock, mono_us, true_time(mono_us).saturating_add_signed(off_us));
        }
        clock
    }

    fn true_time(mono_us: u64) -> u64 {
        START.wall_us + mono_us - START.mono_us
    }

    #[test]
    fn a_brief_host_clock_jump_moves_the_slewed_clock_by_seconds() {
        let clock = advance(START, 60, 24 * HOUR_US as i64);
        assert_eq!(clock.wall_us - true_time(clock.mono_us), 6 * SECOND_US);
        let clock = advance(clock, 60, 0);
        assert_eq!(clock.wall_us, true_time(clock.mono_us), "and back");
    }

    proptest! {
        /// Holds for any jump of the host's clock.
        #[test]
        fn the_slewed_clock_is_monotonic_and_its_rate_is_bounded(
            turns in prop::collection::vec((0_u64..10 * SECOND_US, any::<i64>()), 1..50),
        ) {
            let mut last = START;
            for (passed_us, off_us) in turns {
                let mono_us = last.mono_us + passed_us;
                let next = slew(last, mono_us, true_time(mono_us).saturating_add_signed(off_us));
                let moved_us = next.wall_us - last.wall_us;
                prop_assert!(moved_us.abs_diff(passed_us) <= passed_us / SLEW_DIVISOR);
                last = next;
            }
        }
    }
}
