//! Interference from the host during a run: CPU time stolen by other guests, and late wake-ups.
//!
//! On a throttled machine, latency percentiles measure the machine. These figures identify such a
//! run.

use serde::Serialize;
use std::fmt;
use std::fs::File;
use std::io::Read;

/// CPU time of the whole machine since its start, in the kernel's ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CpuTimes {
    cpus: u32,
    total: u64,
    steal: u64,
    /// The limit on an idle CPU's wake-up latency, microseconds, if a process has set one.
    wake_up_us: Option<u32>,
}

impl CpuTimes {
    /// Reads the current times. Returns `None` if the kernel does not report them.
    pub(crate) fn read() -> Option<Self> {
        let times = Self::of_stat(&std::fs::read_to_string("/proc/stat").ok()?)?;
        // PM QoS: a read returns the strictest limit among the processes that hold the file open.
        let mut bound = [0; 4];
        let read = File::open("/dev/cpu_dma_latency").and_then(|mut it| it.read_exact(&mut bound));
        Some(Self { wake_up_us: read.ok().and_then(|()| parse_limit(bound)), ..times })
    }

    /// Reads the lines `cpu` (all together) and `cpu0`, `cpu1`, .. of `/proc/stat`.
    fn of_stat(text: &str) -> Option<Self> {
        let mut lines = text.lines().take_while(|line| line.starts_with("cpu"));
        // The fields are user, nice, system, idle, iowait, irq, softirq and steal. Guest time
        // follows, but is already included in user time.
        let fields = lines.next()?.strip_prefix("cpu ")?.split_ascii_whitespace().take(8);
        let ticks = fields.map(str::parse).collect::<Result<Vec<u64>, _>>().ok()?;
        let (steal, cpus) = (*ticks.get(7)?, lines.count());
        let total = ticks.iter().fold(0_u64, |sum, ticks| sum.saturating_add(*ticks));
        let cpus = u32::try_from(cpus).ok()?;
        (cpus > 0).then_some(Self { cpus, total, steal, wake_up_us: None })
    }

    /// Share of the time since `earlier` that was stolen; `None` when no time went by.
    fn steal_since(&self, earlier: &Self) -> Option<f64> {
        let total = self.total.checked_sub(earlier.total).filter(|total| *total > 0)?;
        Some(self.steal.saturating_sub(earlier.steal) as f64 / total as f64)
    }
}

/// Parses the wake-up limit. The kernel's default of 2,000 seconds means that none is set.
fn parse_limit(bound: [u8; 4]) -> Option<u32> {
    u32::try_from(i32::from_ne_bytes(bound)).ok().filter(|us| *us < 1_000_000)
}

/// Late wake-ups of a thread that only sleeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Stalls {
    /// The total number of wake-ups measured.
    wake_ups: u64,
    over_1ms: u64,
    over_5ms: u64,
    over_10ms: u64,
    worst_us: u64,
}

impl Stalls {
    /// Records one wake-up that was `late_ns` late.
    pub(crate) fn record(&mut self, late_ns: u64) {
        self.wake_ups += 1;
        self.worst_us = self.worst_us.max(late_ns / 1_000);
        self.over_1ms += u64::from(late_ns > 1_000_000);
        self.over_5ms += u64::from(late_ns > 5_000_000);
        self.over_10ms += u64::from(late_ns > 10_000_000);
    }
}

/// The host's figures over a measured window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Host {
    /// The number of CPUs.
    cpus: Option<u32>,
    /// Share of all CPUs' time that went to other guests of the host, percent.
    steal_percent: Option<f64>,
    /// Late wake-ups of the pacer's thread, or `None` for a closed loop, which has no pacer.
    stalls: Option<Stalls>,
    /// The limit on an idle CPU's wake-up latency, which a loaded switch sets. At 0, idle CPUs
    /// spin. It is `None` if no process has set a limit, or it cannot be read.
    wake_up_us: Option<u32>,
}

impl Host {
    /// Adds the stalls of another pacing thread.
    pub(crate) fn add(&mut self, other: &Self) {
        if let (Some(all), Some(one)) = (&mut self.stalls, &other.stalls) {
            all.wake_ups += one.wake_ups;
            all.over_1ms += one.over_1ms;
            all.over_5ms += one.over_5ms;
            all.over_10ms += one.over_10ms;
            all.worst_us = all.worst_us.max(one.worst_us);
        }
    }

    /// Computes the figures from the CPU times at both ends of the window.
    pub(crate) fn new(
        before: Option<CpuTimes>,
        after: Option<CpuTimes>,
        stalls: Option<Stalls>,
    ) -> Self {
        let steal = before.zip(after).and_then(|(before, after)| after.steal_since(&before));
        let cpus = after.map(|after| after.cpus);
        let wake_up_us = after.and_then(|after| after.wake_up_us);
        Self { cpus, steal_percent: steal.map(|share| share * 100.0), stalls, wake_up_us }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.steal_percent, self.cpus) {
            (Some(percent), Some(cpus)) => write!(f, "steal {percent:.1} % of {cpus} CPUs; ")?,
            _ => f.write_str("CPU steal not known; ")?,
        }
        match &self.stalls {
            None => f.write_str("stalls not known")?,
            Some(stalls) => write!(
                f,
                "{} stalls over 1 ms, {} over 5 ms, {} over 10 ms, worst {:.1} ms",
                stalls.over_1ms,
                stalls.over_5ms,
                stalls.over_10ms,
                stalls.worst_us as f64 / 1_000.0
            )?,
        }
        match self.wake_up_us {
            None => Ok(()),
            Some(0) => f.write_str("; idle CPUs asked to stay awake"),
            Some(us) => write!(f, "; idle CPUs asked to wake within {us} us"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stat(user: u64, steal: u64) -> String {
        format!(
            "cpu  {user} 0 10 20 5 0 3 {steal} 7 0\ncpu0 1 0 1 1 1 0 1 1 0 0\n\
             cpu1 1 0 1 1 1 0 1 1 0 0\nintr 1 2 3\ncpufoo 9\n"
        )
    }

    #[test]
    fn steal_is_a_share_of_all_time_and_guests_are_not_counted_twice() {
        let before = CpuTimes::of_stat(&stat(100, 50)).unwrap();
        assert_eq!(before, CpuTimes { cpus: 2, total: 188, steal: 50, wake_up_us: None });
        let after = CpuTimes::of_stat(&stat(190, 60)).unwrap();
        assert_eq!(after.steal_since(&before), Some(0.1));
        assert_eq!(after.steal_since(&after), None);
        let line = Host::new(Some(before), Some(after), None).to_string();
        assert_eq!(line, "steal 10.0 % of 2 CPUs; stalls not known");
    }

    #[test]
    fn wake_up_limits_are_reported() {
        for (bound, known, suffix) in [
            (0, Some(0), "; idle CPUs asked to stay awake"),
            (2, Some(2), "; idle CPUs asked to wake within 2 us"),
            (2_000_000_000, None, "known"),
            (-1, None, "known"),
        ] {
            let wake_up_us = parse_limit(i32::to_ne_bytes(bound));
            assert_eq!(wake_up_us, known);
            let line = Host { wake_up_us, ..Host::default() }.to_string();
            assert!(line.ends_with(suffix), "{line}");
        }
    }

    #[test]
    fn malformed_stat_files_give_no_times() {
        for text in ["", "cpu", "cpu 1 2 3", "cpu  1 2 3 4 5 6 7 x 9 9\ncpu0 1\n", "intr 5"] {
            assert_eq!(CpuTimes::of_stat(text), None, "{text:?}");
        }
        let line = Host::new(None, None, Some(Stalls::default())).to_string();
        assert!(line.starts_with("CPU steal not known; 0 stalls over 1 ms"), "{line}");
    }

    #[test]
    fn stalls_are_counted_by_their_length() {
        let mut stalls = Stalls::default();
        for late in [0, 1_000_000, 1_000_001, 6_000_000, 11_234_000] {
            stalls.record(late);
        }
        let expected =
            Stalls { wake_ups: 5, over_1ms: 3, over_5ms: 2, over_10ms: 1, worst_us: 11_234 };
        assert_eq!(stalls, expected);
        let line = Host { stalls: Some(stalls), ..Host::default() }.to_string();
        let suffix = "3 stalls over 1 ms, 2 over 5 ms, 1 over 10 ms, worst 11.2 ms";
        assert_eq!(line, format!("CPU steal not known; {suffix}"));
    }
}
