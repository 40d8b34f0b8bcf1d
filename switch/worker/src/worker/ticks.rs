//! Schedules the Raft ticks of the replicas.
//!
//! Wake-ups are most of a quiet site's CPU time, so this avoids them in two ways:
//!
//! - While all shards are stable, the ticks between two heartbeats only advance counters. The
//!   worker sleeps through them, and runs them before it reads its next packets. This delays no
//!   election.
//! - Heartbeats drift towards fixed times of the wall clock. All sites then exchange theirs at once,
//!   and share wake-ups and QUIC acknowledgements. A wrong clock only loses that saving.
//!
//! Other missed ticks are not made up: a paused process must not wake up to many timeouts.

use super::common_tick::INTERVAL_MAX_US;
use crate::engine::Now;
use crate::replica::Timing;

/// A heartbeat moves by at most its interval divided by this.
const DRIFT_DIVISOR: u64 = 100;

pub(super) struct Ticks {
    timing: Timing,
    due_us: u64,
    /// Ticks since the last heartbeat. The replicas count the same.
    phase: u32,
    /// Whether the ticks before the next heartbeat need no wake-up.
    is_quiet: bool,
}

impl Ticks {
    pub(super) fn new(timing: Timing) -> Self {
        Self { timing, due_us: 0, phase: 0, is_quiet: false }
    }

    pub(super) fn set_quiet(&mut self, is_quiet: bool) {
        self.is_quiet = is_quiet;
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.is_quiet
    }

    /// Returns the time of the next *common tick*, at which all sites wake up together. That is the
    /// next heartbeat or, if their interval is long, the end of one of its equal parts.
    pub(super) fn next_common_us(&self, now: Now) -> u64 {
        let interval_us = self.timing.heartbeat_us();
        let ticks = u64::from(self.timing.heartbeat_ticks - 1 - self.phase);
        let heartbeat_us = self.due_us + ticks * self.timing.tick_us;
        let parts = interval_us.div_ceil(INTERVAL_MAX_US);
        let part_us = interval_us / parts;
        let before = heartbeat_us.saturating_sub(now.mono_us + 1) / part_us;
        heartbeat_us - before.min(parts - 1) * part_us
    }

    fn skippable(&self) -> u64 {
        if self.is_quiet { u64::from(self.timing.heartbeat_ticks - 1 - self.phase) } else { 0 }
    }

    pub(super) fn wake_us(&self) -> u64 {
        self.due_us + self.skippable() * self.timing.tick_us
    }

    /// Takes a tick that the worker slept through on purpose, and returns when it was due.
    pub(super) fn take_skipped(&mut self, now: Now) -> Option<Now> {
        let mono_us = self.due_us;
        (mono_us <= now.mono_us && self.skippable() > 0).then(|| {
            (self.due_us, self.phase) = (mono_us + self.timing.tick_us, self.phase + 1);
            Now { mono_us, ..now }
        })
    }

    /// Whether [`Self::take`] would give a tick that sends heartbeats.
    pub(super) fn is_heartbeat_due(&self, now: Now) -> bool {
        self.due_us <= now.mono_us && self.phase + 1 == self.timing.heartbeat_ticks
    }

    /// Takes the next tick if it is due.
    pub(super) fn take(&mut self, now: Now) -> bool {
        if now.mono_us < self.due_us {
            return false;
        }
        let tick_us = self.timing.tick_us;
        self.due_us = (self.due_us + tick_us).max(now.mono_us + tick_us / 2);
        self.phase = (self.phase + 1) % self.timing.heartbeat_ticks;
        if self.phase == 0 {
            self.align(now);
        }
        true
    }

    fn align(&mut self, now: Now) {
        let interval_us = self.timing.heartbeat_us();
        let late_us = (now.wall_us + self.due_us - now.mono_us) % interval_us;
        let (early_us, max_us) = (interval_us - late_us, interval_us / DRIFT_DIVISOR);
        match late_us <= early_us {
            true => self.due_us -= late_us.min(max_us),
            false => self.due_us += early_us.min(max_us),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs one turn, and returns its number of ticks.
    fn turn(ticks: &mut Ticks, now: Now) -> usize {
        std::iter::from_fn(|| ticks.take_skipped(now)).count() + usize::from(ticks.take(now))
    }

    /// Runs 300 ticks. Returns the wake-ups, and the time of the last tick.
    fn run(ticks: &mut Ticks, wall_us: u64) -> (usize, Now) {
        let (mut count, mut wake_ups, mut now) = (0, 0, Now::default());
        while count < 300 {
            now = Now { mono_us: ticks.wake_us(), wall_us: wall_us + ticks.wake_us() };
            (count, wake_ups) = (count + turn(ticks, now), wake_ups + 1);
        }
        (wake_ups, now)
    }

    #[test]
    fn a_quiet_site_counts_the_same_time_with_a_third_of_the_wake_ups() {
        let [busy, quiet] = [false, true].map(|is_quiet| {
            let (wake_ups, end) = run(&mut Ticks { is_quiet, ..Ticks::new(Timing::default()) }, 0);
            (wake_ups, end.mono_us)
        });
        assert_eq!((busy, quiet), ((300, 1_495_000), (100, 1_495_000)));
    }

    #[test]
    fn common_ticks_include_the_heartbeats_and_are_frequent_at_any_distance() {
        for election_ms in [80, 320] {
            let mut ticks = Ticks::new(Timing::of_election(election_ms * 1_000));
            let mut now = Now::default();
            ticks.set_quiet(true);
            let times = [(); 4].map(|()| {
                turn(&mut ticks, now);
                let next_us = ticks.next_common_us(now);
                now = Now { mono_us: next_us, wall_us: next_us };
                next_us / 1_000
            });
            assert_eq!(times, [10, 25, 40, 55], "{election_ms}");
        }
    }

    #[test]
    fn a_pause_counts_as_one_heartbeat_at_most() {
        for (is_quiet, expected) in [(false, 1), (true, 3)] {
            let mut ticks = Ticks { is_quiet, ..Ticks::new(Timing::default()) };
            let now = Now { mono_us: 60_000_000, wall_us: 0 };
            assert_eq!([turn(&mut ticks, now), turn(&mut ticks, now)], [expected, 0]);
        }
    }

    #[test]
    fn sites_that_start_at_any_time_send_their_heartbeats_together() {
        for started_us in (0..30_000).step_by(731) {
            let (_, end) = run(&mut Ticks::new(Timing::default()), started_us);
            assert_eq!(end.wall_us % 15_000, 10_000);
            assert!(end.mono_us.abs_diff(1_495_000) <= 7_500);
        }
    }

    #[test]
    fn a_site_is_quiet_only_while_it_sleeps_through_ticks() {
        let mut ticks = Ticks::new(Timing::default());
        for (is_quiet, wake_us) in [(true, 10_000), (false, 0)] {
            ticks.set_quiet(is_quiet);
            assert_eq!((ticks.is_quiet(), ticks.wake_us()), (is_quiet, wake_us));
        }
    }
}
