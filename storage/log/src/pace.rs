//! Throttles a site's background work with a shared CPU and disk budget.
//!
//! A low priority does not keep that work out of the payments' latency: the scheduler lets a running
//! thread finish its time slice, and hosts throttle virtual cores that are never idle. So jobs run in
//! short slices, and `budget` decides when the next one may begin. The budget belongs to the process,
//! as the cores do. Work outside [`Job::run`], such as recovery, never waits.

mod budget;

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::disk::cpu_time;
use budget::{Budget, SLICE, Usage, must_yield};

/// The time between two checks whether payments still queue.
const YIELD_INTERVAL: Duration = Duration::from_millis(3);
/// A sleeping job detects within this time that it has become urgent.
const SLEEP_MAX: Duration = Duration::from_millis(10);
/// A job that was idle for this long has worked off its backlog.
const IDLE_GAP: Duration = Duration::from_millis(100);

/// Only jobs lock the budget. The worker thread uses the atomics below.
static BUDGET: LazyLock<Mutex<Budget>> = LazyLock::new(|| Mutex::new(Budget::new(Instant::now())));
static PRESSURE: AtomicU32 = AtomicU32::new(0);
static URGENT: [AtomicU32; 4] = [const { AtomicU32::new(0) }; 4];

thread_local! {
    static CURRENT: Cell<Option<Slice>> = const { Cell::new(None) };
}

/// Reports how long payments queue, as a fraction of the time at which they are rejected.
pub fn set_pressure(pressure: f32) {
    PRESSURE.store(pressure.to_bits(), Relaxed);
}

/// A kind of background work.
#[derive(Clone, Copy, Debug)]
pub enum Job {
    /// Encoding and writing the books' files.
    Books,
    /// Writing checkpoints, and their rows of the history.
    Checkpoint,
    /// Merging the history.
    Merge,
    /// Compressing log segments.
    Archive,
}

impl Job {
    /// The age of a backlog from which the job runs at full speed. It bounds the memory and disk
    /// space that waiting costs.
    fn delay_max(self) -> Duration {
        Duration::from_secs(match self {
            Job::Books | Job::Checkpoint => 6,
            Job::Merge => 15,
            Job::Archive => 20,
        })
    }

    /// Runs `work`, which waits for the budget at its [`pause_point`]s.
    pub fn run<T>(self, backlog: &Backlog, work: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(backlog.since.map(|since| Slice::begin(self, since)));
        let result = work();
        CURRENT.set(outer);
        result
    }

    /// Exempts the job from the budget while something waits for it.
    pub fn hurry(self) -> HurryGuard {
        URGENT[self as usize].fetch_add(1, Relaxed);
        HurryGuard(self)
    }
}

/// Exempts a job from the budget until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct HurryGuard(Job);

impl Drop for HurryGuard {
    fn drop(&mut self) {
        URGENT[self.0 as usize].fetch_sub(1, Relaxed);
    }
}

/// How long a job has had work without a break.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    since: Option<Instant>,
    ended: Option<Instant>,
}

impl Backlog {
    /// Notes that a task begins. One that directly follows another continues its backlog.
    pub fn begin(&mut self) {
        if self.ended.take().is_some_and(|ended| ended.elapsed() >= IDLE_GAP) {
            self.since = None;
        }
        self.since.get_or_insert_with(Instant::now);
    }

    /// Notes that the task has ended.
    pub fn end(&mut self) {
        self.ended = Some(Instant::now());
    }

    /// Creates a backlog from its size instead of its age. `debt` is 1 at the job's limit.
    pub fn from_debt(job: Job, debt: f32) -> Self {
        let age = job.delay_max().mul_f32(debt.min(1.0));
        Self { since: Instant::now().checked_sub(age), ended: None }
    }
}

#[derive(Clone, Copy)]
struct Slice {
    job: Job,
    backlog_since: Instant,
    start: Instant,
    cpu_before: Duration,
    disk_bytes: usize,
}

impl Slice {
    fn begin(job: Job, backlog_since: Instant) -> Self {
        let cpu_before = cpu_time(libc::CLOCK_THREAD_CPUTIME_ID);
        Self { job, backlog_since, start: Instant::now(), cpu_before, disk_bytes: 0 }
    }

    /// Returns the backlog's age as a fraction of its limit, or `None` if the job must not wait.
    fn debt(&self) -> Option<f32> {
        let debt = self.backlog_since.elapsed().div_duration_f32(self.job.delay_max());
        (debt < 1.0 && URGENT[self.job as usize].load(Relaxed) == 0).then_some(debt)
    }

    /// Sleeps until the next slice may begin.
    fn wait(&self) -> Option<()> {
        let debt = self.debt()?;
        let cpu = cpu_time(libc::CLOCK_THREAD_CPUTIME_ID).saturating_sub(self.cpu_before);
        budget().measure(Instant::now(), usage);
        let period = budget().charge(cpu, self.disk_bytes, debt);
        self.sleep_until(self.start + period)?;
        while must_yield(f32::from_bits(PRESSURE.load(Relaxed)), self.debt()?) {
            std::thread::sleep(YIELD_INTERVAL);
        }
        let turn = budget().reserve_turn(Instant::now(), debt);
        self.sleep_until(turn)
    }

    fn sleep_until(&self, end: Instant) -> Option<()> {
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            self.debt()?;
            std::thread::sleep(left.min(SLEEP_MAX));
        }
        Some(())
    }
}

fn budget() -> MutexGuard<'static, Budget> {
    BUDGET.lock().unwrap_or_else(PoisonError::into_inner)
}

fn usage() -> Usage {
    static CORES: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    let uptime = std::fs::read_to_string("/proc/uptime").unwrap_or_default();
    Usage {
        cores: *CORES as f64,
        process_s: cpu_time(libc::CLOCK_PROCESS_CPUTIME_ID).as_secs_f64(),
        idle_s: uptime
            .split_whitespace()
            .nth(1)
            .and_then(|idle| idle.parse().ok())
            .filter(|idle| *idle > 0.0),
    }
}

/// Marks a point where a job may sleep. Whoever waits for a lock that the caller holds must call
/// [`Job::hurry`].
pub fn pause_point() {
    if let Some(slice) = CURRENT.get().filter(|slice| slice.start.elapsed() >= SLICE) {
        slice.wait();
        CURRENT.set(Some(Slice::begin(slice.job, slice.backlog_since)));
    }
}

/// A [`pause_point`] after a transfer from or to the disk, which the log may share.
pub fn transferred(bytes: usize) {
    CURRENT.set(CURRENT.get().map(|it| Slice { disk_bytes: it.disk_bytes + bytes, ..it }));
    pause_point();
}

/// Adds [`pause_point`]s to a loop whose steps take about a microsecond.
pub fn pausing<T>(items: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    items.into_iter().zip(1_u64..).map(|(item, count)| {
        if count.is_multiple_of(128) {
            pause_point();
        }
        item
    })
}

/// An offset below `period`, so that shards and sites do not begin their periodic work together.
/// Multiples of an irrational number spread evenly, however many there are.
pub fn stagger(site: u64, shard: u16, period: u64) -> u64 {
    use std::f64::consts::{GOLDEN_RATIO, SQRT_2};
    ((f64::from(shard) * GOLDEN_RATIO + site as f64 * SQRT_2).fract() * period as f64) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_yields_to_payments_until_its_limit_or_until_it_is_urgent() {
        let slice = |job, debt| Slice::begin(job, Backlog::from_debt(job, debt).since.unwrap());
        set_pressure(f32::MAX);
        let late = slice(Job::Books, 0.99);
        assert_eq!((late.wait(), late.debt()), (None, None));

        let (merge, other) = (slice(Job::Merge, 0.0), slice(Job::Archive, 0.0));
        let waiting = std::thread::spawn(move || merge.wait());
        let hurry = Job::Merge.hurry();
        assert_eq!(waiting.join().unwrap(), None);
        assert!(other.debt().is_some());
        drop(hurry);
        set_pressure(0.0);
        assert_eq!(merge.wait(), Some(()));
    }

    #[test]
    fn a_backlog_ends_only_with_a_break() {
        let mut backlog = Backlog::from_debt(Job::Books, 0.5);
        let since = backlog.since;
        backlog.ended = Some(Instant::now() + Duration::from_secs(3600));
        backlog.begin();
        assert_eq!(backlog.since, since);
        backlog.ended = Some(Instant::now() - IDLE_GAP);
        backlog.begin();
        assert!(backlog.since > since);
    }
}
