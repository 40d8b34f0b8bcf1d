//! Decides whether the log's disk is slow or hangs, for the alarms. Does no I/O.
//!
//! A replica also detects a hanging write (`is_stalled`), and then gives up leadership. The alarms
//! cannot use that signal: it ends as soon as the write completes, and it is measured in Raft
//! ticks, which a cluster of one site does not have.

/// A write that takes this long is slow.
const SLOW_US: u64 = 250_000;
/// This many slow writes make the disk slow, if each is within `SLOW_WINDOW_US` of the last.
const SLOW_WRITES: u32 = 5;
const SLOW_WINDOW_US: u64 = 30_000_000;
/// A write that takes this long counts as hung.
const HUNG_US: u64 = 5_000_000;
/// The worker's loop runs every 50 ms. A longer gap is a process pause, not the disk's fault.
const TURN_MAX_US: u64 = 100_000;

#[derive(Default)]
pub(in crate::worker) struct DiskMonitor {
    now_us: u64,
    /// How long the current write has taken.
    waited_us: u64,
    slow_writes: u32,
    slow_until_us: u64,
    hung_until_us: u64,
}

impl DiskMonitor {
    /// Advances the time. Call this at the start of each turn of the worker's loop.
    pub(in crate::worker) fn advance(&mut self, is_writing: bool, now_us: u64) {
        let elapsed_us = now_us.saturating_sub(std::mem::replace(&mut self.now_us, now_us));
        self.waited_us = if is_writing { self.waited_us + elapsed_us.min(TURN_MAX_US) } else { 0 };
        if self.waited_us >= HUNG_US {
            // Keep the state until the next write could count as hung, so the alarm does not flap.
            self.hung_until_us = now_us + HUNG_US + SLOW_US;
        }
    }

    pub(in crate::worker) fn write_completed(&mut self) {
        if std::mem::take(&mut self.waited_us) >= SLOW_US {
            let earlier = if self.now_us < self.slow_until_us { self.slow_writes } else { 0 };
            self.slow_writes = SLOW_WRITES.min(earlier + 1);
            self.slow_until_us = self.now_us + SLOW_WINDOW_US;
        }
    }

    pub(in crate::worker) fn is_slow(&self) -> bool {
        self.slow_writes == SLOW_WRITES && self.now_us < self.slow_until_us
    }

    pub(in crate::worker) fn is_hung(&self) -> bool {
        self.now_us < self.hung_until_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the disk counted as hung in every turn.
    fn run_for(disk: &mut DiskMonitor, is_writing: bool, ms: u64) -> bool {
        (0..ms / 50).fold(true, |was_hung, _| {
            disk.advance(is_writing, disk.now_us + 50_000);
            was_hung && disk.is_hung()
        })
    }

    fn write(disk: &mut DiskMonitor, ms: u64) -> bool {
        let was_hung = run_for(disk, true, ms);
        disk.write_completed();
        was_hung
    }

    #[test]
    fn only_repeated_slow_writes_make_a_disk_slow() {
        let mut disk = DiskMonitor::default();
        for (write_ms, idle_ms) in [(200, 0), (800, 31_000)] {
            for _ in 0..20 {
                run_for(&mut disk, false, idle_ms);
                write(&mut disk, write_ms);
                assert!(!disk.is_slow(), "{write_ms} ms after {idle_ms} ms");
            }
        }
        for _ in 0..4 {
            write(&mut disk, 50);
            write(&mut disk, 800);
        }
        assert!(disk.is_slow() && !disk.is_hung());
        run_for(&mut disk, false, 30_000);
        assert!(!disk.is_slow());
    }

    #[test]
    fn a_disk_hangs_until_its_writes_are_prompt_again() {
        let mut disk = DiskMonitor::default();
        run_for(&mut disk, true, 4_900);
        assert!(!disk.is_hung());
        write(&mut disk, 200);
        assert!(write(&mut disk, 6_000) && write(&mut disk, 60_000));
        run_for(&mut disk, false, 6_000);
        assert!(!disk.is_hung());
    }

    #[test]
    fn a_paused_process_does_not_blame_its_disk() {
        let mut disk = DiskMonitor::default();
        for _ in 0..20 {
            disk.advance(true, disk.now_us + 10_000_000);
            disk.write_completed();
            assert!(!disk.is_slow() && !disk.is_hung());
        }
    }
}
