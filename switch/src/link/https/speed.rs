//! The speed of one signing thread, from the wall time of its last signatures. No I/O.
//!
//! Wall time includes preemption, so the speed falls when other threads need the CPU. The longest
//! sample is ignored, because it may be a freeze of the process.

use std::time::Duration;

const SAMPLES: usize = 24;
/// The assumed duration of an RSA signature, until one is measured.
const ASSUMED: Duration = Duration::from_millis(1);

pub(super) struct Speed([Duration; SAMPLES]);

impl Speed {
    pub(super) fn new() -> Self {
        Self([ASSUMED; SAMPLES])
    }

    /// Records a duration. Work other than a signature is added to the last sample.
    pub(super) fn record(&mut self, elapsed: Duration, is_signature: bool) {
        if is_signature {
            self.0.rotate_right(1);
            self.0[0] = Duration::ZERO;
        }
        self.0[0] += elapsed;
    }

    pub(super) fn per_second(&self) -> u64 {
        let total = self.0.iter().sum::<Duration>() - self.0.into_iter().max().unwrap_or_default();
        (SAMPLES as u64 - 1) * 1_000_000 / (total.as_micros() as u64).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(jobs: &[(u64, bool)], times: usize) -> u64 {
        let mut speed = Speed::new();
        for (ms, is_signature) in jobs.repeat(times) {
            speed.record(Duration::from_millis(ms), is_signature);
        }
        speed.per_second()
    }

    #[test]
    fn preemption_and_verifications_lower_the_speed_but_a_freeze_does_not() {
        assert_eq!(after(&[(2, true)], SAMPLES), 500);
        assert_eq!(after(&[(2, true), (1, false), (1, false)], SAMPLES), 250);
        assert!((33..40).contains(&after(&[(1, true), (1, true), (88, true)], SAMPLES)));
        assert_eq!(after(&[(5_000, true)], 1), 1_000);
    }
}
