//! The pacer: a precise timer that wakes the load driver when requests are due.
//!
//! The driver's own thread polls a timerfd along with its sockets. This avoids waking through
//! another thread, which costs an eighth of the generator's time. The driver sets each next
//! deadline. In spin mode the timer fires early, and the thread alternates between its sockets and
//! the clock until the deadline. A second thread only sleeps, to measure how late the host wakes
//! it. The runtime's timers are never used: their median lateness is half a millisecond.

use crate::measure::host::Stalls;
use crate::plan::schedule::Schedule;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::cell::Cell;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// How the pacer waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Pace {
    /// Send all due requests once per tick. Uses a few percent of a core.
    Tick,
    /// Sleep until each planned send time. Uses a whole core at high rates.
    Sleep,
    /// Like sleep, but spin for the last 50 us. Exact, and uses a whole core at high rates.
    Spin,
}

/// The default tick. Shorter ones make hypervisors pause a guest's cores, which adds more to the
/// tail than the wait for the tick does. That wait counts as latency.
pub const TICK: Duration = Duration::from_micros(TICK_US);
/// The default tick in microseconds.
pub const TICK_US: u64 = 1_000;
const SPIN_NS: u64 = 50_000;
/// Longest sleep, so that a stopped pacer ends soon.
const SLEEP_MAX: Duration = Duration::from_millis(20);
/// Sleep interval of the thread that watches the host. A stall is underreported by at most this.
const PROBE_NS: u64 = 1_000_000;

/// A running pacer; ends when dropped.
pub(crate) struct Pacer {
    timer: AsyncFd<OwnedFd>,
    start: Instant,
    /// Deadlines are rounded up to a multiple of this.
    tick_ns: u64,
    /// The timer fires this much before the deadline; the thread spins for the rest.
    early_ns: u64,
    /// The current deadline.
    due_ns: Cell<u64>,
    /// Whether the timer for this deadline has fired.
    has_fired: Cell<bool>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Stalls>>,
}

/// A pacer's settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pacing {
    pub(crate) pace: Pace,
    /// The interval between batches in [`Pace::Tick`].
    pub(crate) tick: Duration,
    /// Late wake-ups are recorded from this offset on.
    pub(crate) watch_from: Duration,
    /// The offset at which that recording ends.
    pub(crate) watch_until: Duration,
}

impl std::fmt::Display for Pacing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.pace {
            Pace::Tick => write!(f, "ticks of {} us", self.tick.as_micros()),
            Pace::Sleep => f.write_str("a sleep per request"),
            Pace::Spin => f.write_str("spinning"),
        }
    }
}

impl Pacer {
    /// Starts waking for the times of `schedule`, counted from `start`. Must run in a
    /// runtime with I/O.
    pub(crate) fn start(schedule: &Schedule, start: Instant, pacing: Pacing) -> io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let (from_ns, until_ns) = (nanos(pacing.watch_from), nanos(pacing.watch_until));
        let thread = std::thread::Builder::new().name("pacer".to_owned());
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = register(timerfd_create(TimerfdClockId::Monotonic, flags)?)?;
        let run = move || measure_stalls(start, from_ns, until_ns, &stopped);
        let thread = Some(thread.spawn(run)?);
        let tick_ns = if pacing.pace == Pace::Tick { nanos(pacing.tick).max(1) } else { 1 };
        let early_ns = if pacing.pace == Pace::Spin { SPIN_NS } else { 0 };
        let (due_ns, has_fired) = (Cell::new(u64::MAX), Cell::new(false));
        let pacer = Self { timer, start, tick_ns, early_ns, due_ns, has_fired, stop, thread };
        pacer.wait_for(schedule.peek())?;
        Ok(pacer)
    }

    /// Returns once when a request is due. The caller then sets the next deadline with
    /// [`Self::wait_for`]. Cancel-safe.
    pub(crate) async fn due(&self) {
        // Wait for the timer once even if the deadline has passed, or the sockets would starve.
        while !self.has_fired.get() {
            match self.timer.readable().await {
                Ok(mut readable) => readable.clear_ready(),
                // The runtime is shutting down and will drop this future.
                Err(_) => std::future::pending().await,
            }
            // The timer may have fired for the previous deadline.
            self.has_fired.set(self.left_ns() <= self.early_ns);
        }
        while self.left_ns() > 0 {
            tokio::task::yield_now().await;
        }
        self.has_fired.set(false);
    }

    fn left_ns(&self) -> u64 {
        self.due_ns.get().saturating_sub(elapsed_ns(self.start))
    }

    /// Sets the next deadline: the first tick at or after this offset.
    pub(crate) fn wait_for(&self, planned_ns: Option<u64>) -> io::Result<()> {
        self.has_fired.set(false);
        let Some(planned_ns) = planned_ns else {
            self.due_ns.set(u64::MAX);
            return Ok(());
        };
        self.due_ns.set(planned_ns.div_ceil(self.tick_ns).saturating_mul(self.tick_ns));
        // Zero would stop the timer.
        let left_ns = self.left_ns().saturating_sub(self.early_ns).max(1);
        let left = Duration::from_nanos(left_ns);
        let it_value =
            Timespec { tv_sec: left.as_secs() as i64, tv_nsec: left.subsec_nanos().into() };
        let it_interval = Timespec { tv_sec: 0, tv_nsec: 0 };
        let once = Itimerspec { it_interval, it_value };
        timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }

    /// Stops the pacer, and returns the host stalls that its second thread measured.
    pub(crate) fn finish(mut self) -> Stalls {
        // The thread does not panic. If it did, the stalls are reported as empty.
        self.end().unwrap_or_default()
    }

    fn end(&mut self) -> Option<Stalls> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take()?.join().ok()
    }
}

impl Drop for Pacer {
    fn drop(&mut self) {
        self.end();
    }
}

/// Registers a timer with the runtime.
#[allow(
    deprecated,
    reason = "its successor is unsafe code; what it asks for an owned descriptor gives"
)]
fn register(timer: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(timer, Interest::READABLE)
}

fn nanos(duration: Duration) -> u64 {
    duration.as_nanos() as u64
}

/// Sleeps repeatedly, and records how late each wake-up within the span is.
fn measure_stalls(start: Instant, from_ns: u64, until_ns: u64, stop: &AtomicBool) -> Stalls {
    let mut stalls = Stalls::default();
    // The default slack is 50 us. If the kernel denies this, wake-ups are a little later.
    let _ = rustix::thread::set_current_timer_slack(Some(NonZeroU64::MIN));
    let mut now_ns = elapsed_ns(start);
    while now_ns < until_ns && !stop.load(Ordering::Relaxed) {
        let sleep_ns = match from_ns.checked_sub(now_ns) {
            // Recording has not started yet.
            Some(left_ns) => left_ns.clamp(PROBE_NS, nanos(SLEEP_MAX)),
            None => PROBE_NS,
        };
        std::thread::sleep(Duration::from_nanos(sleep_ns));
        let due_ns = now_ns + sleep_ns;
        now_ns = elapsed_ns(start);
        if due_ns >= from_ns {
            stalls.record(now_ns.saturating_sub(due_ns));
        }
    }
    stalls
}

fn elapsed_ns(start: Instant) -> u64 {
    // The cast is safe: a u64 holds 584 years of nanoseconds.
    Instant::now().saturating_duration_since(start).as_nanos() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::schedule::Arrival;

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
    }

    #[test]
    fn the_pacer_never_wakes_early_and_its_thread_ends() {
        for pace in [Pace::Tick, Pace::Sleep, Pace::Spin] {
            runtime().block_on(async {
                let span = Duration::from_millis(100);
                let mut left = Schedule::new(Arrival::Constant, 1_000.0, span, 1);
                let start = Instant::now();
                let (watch_from, watch_until) = (Duration::ZERO, span);
                let pacing = Pacing { pace, tick: TICK, watch_from, watch_until };
                let pacer = Pacer::start(&left, start, pacing).unwrap();
                let mut wakes = 0;
                while let Some(planned_ns) = left.peek() {
                    pacer.due().await;
                    assert!(elapsed_ns(start) >= planned_ns);
                    left.skip_until(elapsed_ns(start));
                    pacer.wait_for(left.peek()).unwrap();
                    wakes += 1;
                }
                assert!((1..=101).contains(&wakes), "{wakes}");
                assert!(start.elapsed() >= Duration::from_millis(99));
                pacer.finish();
            });
        }
    }

    #[test]
    fn a_past_deadline_wakes_at_once_and_no_deadline_never_wakes() {
        for pace in [Pace::Tick, Pace::Sleep, Pace::Spin] {
            runtime().block_on(async {
                let none = Schedule::new(Arrival::Constant, 1.0, Duration::ZERO, 1);
                let (tick, watch_from) = (TICK, Duration::ZERO);
                let pacing = Pacing { pace, tick, watch_from, watch_until: watch_from };
                let pacer = Pacer::start(&none, Instant::now(), pacing).unwrap();
                let is_silent = async || {
                    tokio::time::timeout(Duration::from_millis(20), pacer.due()).await.is_err()
                };
                assert!(is_silent().await);
                for _ in 0..3 {
                    pacer.wait_for(Some(0)).unwrap();
                    pacer.due().await;
                }
                assert!(is_silent().await, "each moment is told once");
                pacer.wait_for(Some(0)).unwrap();
                pacer.due().await;
                pacer.wait_for(None).unwrap();
                assert!(is_silent().await, "nothing is left");
            });
        }
    }

    #[test]
    fn waiting_is_cancel_safe() {
        for pace in [Pace::Tick, Pace::Spin] {
            runtime().block_on(async {
                let span = Duration::from_millis(20);
                let left = Schedule::new(Arrival::Constant, 100.0, span, 1);
                let start = Instant::now();
                let pacing = Pacing { pace, tick: TICK, watch_from: span, watch_until: span };
                let pacer = Pacer::start(&left, start, pacing).unwrap();
                pacer.wait_for(Some(nanos(span))).unwrap();
                loop {
                    tokio::select! {
                        biased;
                        () = pacer.due() => break,
                        () = tokio::task::yield_now() => {}
                    }
                }
                assert!(start.elapsed() >= span);
            });
        }
    }
}
