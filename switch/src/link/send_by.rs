//! The deadline for sending a request, on the same clock as the leader's lease.
//!
//! `Instant` and tokio's timers stand still while the machine is suspended. Meanwhile another site
//! can take over and report that the request was never sent. So a timer may end a wait, but only
//! [`SendBy`] allows a write.

use std::future::poll_fn;
use std::ops::Add;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

#[cfg(not(test))]
use crate::clock::mono_us;
use crate::engine::output::Send;
#[cfg(test)]
use testing::mono_us;

/// The time from which a request must not be written, in monotonic microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SendBy(u64);

impl SendBy {
    /// Returns the deadline that is `wait` after the engine released the request.
    pub fn of(send: &Send, wait: Duration) -> Self {
        Self(send.since_us) + wait
    }

    /// Returns the deadline that is `time` from now.
    pub fn after(time: Duration) -> Self {
        Self(mono_us()) + time
    }

    /// The time until the deadline, or zero.
    pub fn remaining(self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(mono_us()))
    }

    /// The time since the deadline, or zero.
    pub fn elapsed(self) -> Duration {
        Duration::from_micros(mono_us().saturating_sub(self.0))
    }

    /// Whether it is too late to write.
    pub fn has_passed(self) -> bool {
        mono_us() >= self.0
    }

    /// Returns an earlier deadline, which keeps 1/`parts` of the remaining time in reserve.
    pub fn reserving(self, parts: u64) -> Self {
        Self(self.0 - self.0.saturating_sub(mono_us()) / parts)
    }

    /// Returns the deadline as an `Instant`. A timer that is set to it fires late after a suspend.
    pub fn timer(self) -> Instant {
        Instant::now() + self.remaining()
    }

    /// Runs `write` until the deadline. Unlike a timeout, it never polls `write` after that.
    pub async fn guard<T>(self, write: impl Future<Output = T>) -> Option<T> {
        let mut write = pin!(write);
        let guarded = poll_fn(|context| match self.has_passed() {
            true => Poll::Ready(None),
            false => write.as_mut().poll(context).map(Some),
        });
        timeout_at(self.timer(), guarded).await.ok()?
    }
}

impl Add<Duration> for SendBy {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time.as_micros().try_into().unwrap_or(u64::MAX)))
    }
}

/// Simulates virtual time, or a suspend, in which the lease's clock jumps but not `Instant`.
#[cfg(test)]
pub(super) mod testing {
    use std::cell::Cell;
    use std::process::Command;
    use std::sync::atomic::{AtomicU64, Ordering};

    static SUSPENDED_US: AtomicU64 = AtomicU64::new(0);

    thread_local!(static VIRTUAL_US: Cell<Option<u64>> = const { Cell::new(None) });

    pub(super) fn mono_us() -> u64 {
        VIRTUAL_US.get().unwrap_or_else(crate::clock::mono_us) + SUSPENDED_US.load(Ordering::SeqCst)
    }

    /// Sets the clock of this thread.
    pub fn set_virtual_time(now_us: u64) {
        VIRTUAL_US.set(Some(now_us));
    }

    /// A process that runs only one test, so that its clock may jump.
    pub struct Machine(());

    impl Machine {
        /// Runs the calling test again in its own process, and returns `Some` only there.
        pub fn isolate() -> Option<Self> {
            const MARK: &str = "PAYSWITCH_ISOLATED_TEST";
            if std::env::var_os(MARK).is_some() {
                return Some(Self(()));
            }
            let mut command = Command::new(std::env::current_exe().unwrap());
            command.args(["--exact", std::thread::current().name().unwrap()]).env(MARK, "1");
            let printed = String::from_utf8(command.output().unwrap().stdout).unwrap();
            assert!(printed.contains("ok. 1 passed"), "{printed}");
            None
        }

        pub fn suspend_for_an_hour(&self) {
            SUSPENDED_US.fetch_add(3_600_000_000, Ordering::SeqCst);
        }
    }
}
