//! The node's clocks: the one place that reads them.
//!
//! | clock | for |
//! |---|---|
//! | monotonic | leases, time-outs, waits |
//! | the host's | timestamps of requests, the time that gateways are told |
//! | carried | expiry, rates, caps, stamps of records |
//!
//! The carried clock starts at the host's time, slews towards it and never goes back. If the host's
//! clock is set, request timestamps are checked against it at once, but no open payment expires.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

use crate::engine::Now;

/// The carried clock slews towards the host's by at most one second in this many.
const SLEW: u64 = 10;

/// The boot-time clock and the host's clock at the process's first reading, microseconds.
static START: OnceLock<(u64, u64)> = OnceLock::new();

/// The total slew of the carried clock since `START`, microseconds.
static STEERED_US: AtomicI64 = AtomicI64::new(0);

/// Monotonic microseconds since the process started. Time in suspend counts, so that a lease also
/// expires while its holder's machine sleeps.
pub fn mono_us() -> u64 {
    since_boot_us().saturating_sub(start().0)
}

/// The monotonic clock, and the carried clock with the worker's latest correction.
pub fn now() -> Now {
    let mono_us = mono_us();
    let wall_us = (start().1 + mono_us).saturating_add_signed(STEERED_US.load(Ordering::Relaxed));
    Now { mono_us, wall_us }
}

/// The monotonic and the host's clock.
pub fn host() -> Now {
    Now { mono_us: mono_us(), wall_us: system_us() }
}

/// How far the host's clock is ahead of the carried one, microseconds.
pub fn host_ahead_us() -> i64 {
    system_us().wrapping_sub(now().wall_us) as i64
}

/// The handle through which one worker steers the carried clock.
pub struct SlewedClock {
    last: Now,
    host_us: u64,
}

impl SlewedClock {
    /// Starts from the current value of the shared clock.
    pub fn start() -> Self {
        Self { last: now(), host_us: system_us() }
    }

    /// The monotonic and the carried clock.
    pub fn now(&mut self) -> Now {
        let mono_us = mono_us();
        self.host_us = system_us();
        self.last = follow(self.last, mono_us, self.host_us);
        let steered_us = self.last.wall_us.wrapping_sub(start().1 + mono_us) as i64;
        STEERED_US.store(steered_us, Ordering::Relaxed);
        self.last
    }

    /// As [`host_ahead_us`], at the last reading.
    pub fn host_ahead_us(&self) -> i64 {
        self.host_us.wrapping_sub(self.last.wall_us) as i64
    }
}

/// The carried clock at `mono_us`, when it was `last` and the host's is `host_us`.
fn follow(last: Now, mono_us: u64, host_us: u64) -> Now {
    let passed_us = mono_us.saturating_sub(last.mono_us);
    let (unsteered_us, most_us) = (last.wall_us + passed_us, passed_us / SLEW);
    let wall_us = host_us.clamp(unsteered_us - most_us, unsteered_us + most_us);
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

    /// Advances the carried clock by `seconds` in steps of 20 ms, with the host's off by `off_us`.
    fn carry(mut clock: Now, seconds: u64, off_us: i64) -> Now {
        for _ in 0..seconds * 50 {
            let mono_us = clock.mono_us + 20_000;
            clock = follow(clock, mono_us, truth(mono_us).saturating_add_signed(off_us));
        }
        clock
    }

    fn truth(mono_us: u64) -> u64 {
        START.wall_us + mono_us - START.mono_us
    }

    #[test]
    fn a_clock_that_jumps_a_day_ahead_for_a_minute_moves_it_by_seconds() {
        let clock = carry(START, 60, 24 * HOUR_US as i64);
        assert_eq!(clock.wall_us - truth(clock.mono_us), 6 * SECOND_US);
        let clock = carry(clock, 60, 0);
        assert_eq!(clock.wall_us, truth(clock.mono_us), "and back");
    }

    proptest! {
        /// Holds for any jump of the host's clock.
        #[test]
        fn it_never_goes_back_nor_faster_than_allowed(
            turns in prop::collection::vec((0_u64..10 * SECOND_US, any::<i64>()), 1..50),
        ) {
            let mut last = START;
            for (passed_us, off_us) in turns {
                let mono_us = last.mono_us + passed_us;
                let next = follow(last, mono_us, truth(mono_us).saturating_add_signed(off_us));
                let moved_us = next.wall_us - last.wall_us;
                prop_assert!(moved_us.abs_diff(passed_us) <= passed_us / SLEW);
                last = next;
            }
        }
    }
}
