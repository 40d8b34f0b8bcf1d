//! The clock that decides which days `keep_days` deletes. A wall clock that is wrongly ahead would
//! delete books too early. So this clock follows the wall clock backwards at once, but trusts a
//! jump ahead only after a probation of one day's running time. Downtime looks like such a jump.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::engine::Now;

const PROBATION_US: u64 = 86_400_000_000;
/// The interval between saves. Running time that a stop leaves unsaved only delays deletions.
const SAVE_EVERY_US: u64 = 600_000_000;

/// A clock that is safe to delete by.
pub struct RetentionClock {
    path: PathBuf,
    state: State,
    /// The monotonic time of the last reading. `save_due_us` is monotonic too.
    read_at_us: Option<u64>,
    save_due_us: u64,
}

/// Both times advance with the monotonic clock, and never pass the wall clock.
#[derive(Serialize, Deserialize)]
struct State {
    confirmed_us: u64,
    /// Replaces `confirmed_us` when its probation ends.
    candidate_us: u64,
    probation_left_us: u64,
}

impl RetentionClock {
    /// Loads the saved state. Without a readable file, no time is confirmed.
    pub fn open(path: PathBuf) -> Self {
        let saved = std::fs::read(&path).ok().and_then(|it| serde_json::from_slice(&it).ok());
        let new =
            State { confirmed_us: 0, candidate_us: u64::MAX, probation_left_us: PROBATION_US };
        Self { path, state: saved.unwrap_or(new), read_at_us: None, save_due_us: 0 }
    }

    /// Trusts the next reading at once.
    #[cfg(test)]
    pub(super) fn confirm(&mut self) {
        self.state.confirmed_us = u64::MAX;
    }

    /// The confirmed time, Unix milliseconds.
    pub fn read(&mut self, now: Now) -> u64 {
        if let Some(passed_us) = now.mono_us.checked_sub(self.read_at_us.unwrap_or(now.mono_us)) {
            self.read_at_us = Some(now.mono_us);
            self.state.advance(passed_us, now.wall_us);
        }
        if now.mono_us >= self.save_due_us {
            self.save_due_us = now.mono_us + SAVE_EVERY_US;
            let bytes = serde_json::to_vec(&self.state).expect("numbers are JSON");
            // A full disk must not prevent the deletion that frees space.
            drop(books::write_atomically(&self.path, &bytes));
        }
        self.state.confirmed_us / 1000
    }
}

impl State {
    fn advance(&mut self, passed_us: u64, wall_us: u64) {
        for time_us in [&mut self.confirmed_us, &mut self.candidate_us] {
            *time_us = time_us.saturating_add(passed_us).min(wall_us);
        }
        self.probation_left_us = self.probation_left_us.saturating_sub(passed_us);
        if self.probation_left_us == 0 {
            self.confirmed_us = std::mem::replace(&mut self.candidate_us, wall_us);
            self.probation_left_us = PROBATION_US;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_US: u64 = PROBATION_US / 24;

    #[test]
    fn only_a_jump_that_lasts_a_day_is_believed() {
        for correct_hours in [0, 1, 23, 30] {
            let (dir, mut true_us) = (tempfile::tempdir().unwrap(), 500_000 * HOUR_US);
            // Runs a process, and returns how many hours its confirmed time ends up ahead.
            let mut run = |hours: u64, ahead: u64| {
                let mut clock = RetentionClock::open(dir.path().join("clock"));
                let [_, _, confirmed_ms] = [0, hours / 2, hours].map(|hour| {
                    let wall_us = true_us + (ahead + hour) * HOUR_US;
                    clock.read(Now { mono_us: hour * HOUR_US, wall_us })
                });
                true_us += hours * HOUR_US;
                (confirmed_ms * 1000).saturating_sub(true_us) / HOUR_US
            };
            if correct_hours > 0 {
                run(correct_hours, 0);
            }
            assert_eq!([run(23, 2_400), run(2, 0), run(23, 2_400)], [0; 3]);
            assert_eq!([12; 4].map(|hours| run(hours, 2_400))[3], 2_400, "despite restarts");
            assert_eq!(run(0, 0), 0);
        }
    }
}
