//! The budget's rules. Times and measurements come from the caller.
//!
//! A job's *debt* grows from 0 to 1 with the age of its backlog. Every allowance grows smoothly
//! with it, so that a steady load reaches a steady pace instead of alternating between rest and
//! burst.

use std::time::{Duration, Instant};

/// Shorter slices cost more CPU time, because each begins with a wake-up and cold caches.
pub(super) const SLICE: Duration = Duration::from_millis(1);
/// The cores that one job without debt gets if no core is idle, and that all such jobs share.
const JOB_CORES: f32 = 0.1;
const SITE_CORES: f32 = 0.3;
/// Idle cores that jobs leave to bursts of payments.
const RESERVED_CORES: f64 = 0.75;
/// The disk bandwidth of a job without debt.
const DISK_BYTES_PER_S: f32 = 25e6;
/// The queue pressure when payments merely wait for their own log write.
const ORDINARY_PRESSURE: f32 = 0.15;
/// The kernel counts idle time in steps of 10 ms.
const MEASURE_EVERY: Duration = Duration::from_millis(100);

/// Totals of CPU time.
#[derive(Clone, Copy)]
pub(super) struct Usage {
    /// The number of cores that the process may use, which a container can limit.
    pub(super) cores: f64,
    pub(super) process_s: f64,
    /// The whole host's idle time, or `None` if a sandbox hides it.
    pub(super) idle_s: Option<f64>,
}

pub(super) struct Budget {
    /// The cores that nothing but jobs would use.
    spare: f32,
    next_turn: Instant,
    measured: Option<(Instant, Usage)>,
    /// The CPU time that jobs have used since the last measurement.
    used: Duration,
}

impl Budget {
    pub(super) fn new(now: Instant) -> Self {
        Self { spare: 0.0, next_turn: now, measured: None, used: Duration::ZERO }
    }

    /// Updates the number of spare cores, if that is due.
    pub(super) fn measure(&mut self, now: Instant, read: impl FnOnce() -> Usage) {
        if self.measured.is_some_and(|(then, _)| now < then + MEASURE_EVERY) {
            return;
        }
        let (usage, used) = (read(), std::mem::take(&mut self.used));
        let Some((then, before)) = self.measured.replace((now, usage)) else { return };
        let span_s = (now - then).as_secs_f64();
        let unused_s = usage.cores * span_s - (usage.process_s - before.process_s);
        let idle_s = usage.idle_s.zip(before.idle_s).map_or(unused_s, |(new, old)| new - old);
        self.spare = ((idle_s.min(unused_s) + used.as_secs_f64()) / span_s - RESERVED_CORES) as f32;
    }

    /// Counts a slice. Returns the time from its start to the job's next one.
    pub(super) fn charge(&mut self, cpu: Duration, disk_bytes: usize, debt: f32) -> Duration {
        self.used += cpu;
        let disk =
            Duration::from_secs_f32(disk_bytes as f32 / scale_by_debt(DISK_BYTES_PER_S, debt));
        cpu.div_f32(self.cores(debt)).max(disk)
    }

    /// Returns when a job that is ready may begin its slice.
    pub(super) fn reserve_turn(&mut self, now: Instant, debt: f32) -> Instant {
        let turn = self.next_turn.max(now);
        self.next_turn = turn + SLICE.div_f32(self.cores(debt).max(SITE_CORES));
        turn
    }

    fn cores(&self, debt: f32) -> f32 {
        scale_by_debt(JOB_CORES, debt).max(self.spare)
    }
}

fn scale_by_debt(allowance: f32, debt: f32) -> f32 {
    allowance / (1.0 - debt).powi(2)
}

/// Whichever is nearer to its limit goes first: the payments' queue or the job's backlog.
pub(super) fn must_yield(pressure: f32, debt: f32) -> bool {
    pressure > ORDINARY_PRESSURE + debt
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The percentage of a core that each of these busy jobs gets, after a second of this usage.
    fn shares<const N: usize>(usage: Usage, debts: [f32; N]) -> [u32; N] {
        let start = Instant::now();
        let mut budget = Budget::new(start);
        budget.measure(start, || Usage { process_s: 0.0, idle_s: Some(0.0), ..usage });
        budget.measure(start + SECOND, || usage);
        let (mut ready, mut used) = ([start; N], [Duration::ZERO; N]);
        while let Some(job) =
            (0..N).min_by_key(|job| ready[*job]).filter(|job| ready[*job] < start + SECOND)
        {
            let turn = budget.reserve_turn(ready[job], debts[job]);
            ready[job] = turn + budget.charge(SLICE, 0, debts[job]).max(SLICE);
            used[job] += SLICE;
        }
        used.map(|used| (used.as_secs_f32() * 100.0).round() as u32)
    }

    const BUSY: Usage = Usage { cores: 8.0, process_s: 2.0, idle_s: Some(0.0) };

    #[test]
    fn jobs_take_turns_on_scarce_cores_and_debt_earns_more() {
        assert_eq!(shares(BUSY, [0.0]), [10]);
        assert_eq!(shares(BUSY, [0.0; 5]), [6; 5]);
        assert_eq!([shares(BUSY, [0.5]), shares(BUSY, [0.9])], [[40], [100]]);
        let [fresh, indebted] = shares(BUSY, [0.0, 0.6]);
        assert!(fresh >= 8 && indebted >= 40, "{fresh} and {indebted}");
    }

    #[test]
    fn idle_cores_are_used_unless_a_container_forbids_them() {
        let idle = Usage { idle_s: Some(6.0), ..BUSY };
        assert_eq!(shares(idle, [0.0; 4]), [100; 4]);
        assert_eq!(shares(Usage { idle_s: None, ..idle }, [0.0]), [100]);
        assert_eq!(shares(Usage { cores: 2.0, ..idle }, [0.0]), [10]);
    }

    #[test]
    fn idle_cores_do_not_lift_the_limit_on_the_disk() {
        let mut budget = Budget { spare: 8.0, ..Budget::new(Instant::now()) };
        let periods = [0.0, 0.5].map(|debt| budget.charge(SLICE, 25_000_000, debt));
        assert_eq!(periods, [SECOND, SECOND / 4]);
    }

    #[test]
    fn only_a_longer_queue_stops_a_job_with_more_debt() {
        assert!(!must_yield(0.05, 0.0) && must_yield(0.3, 0.0));
        assert!(!must_yield(0.3, 0.5) && must_yield(0.9, 0.5));
    }
}
