//! The worker's main loop, on a thread of its own or as a task. One iteration is a *turn*.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use storage::Space;
use storage::pace::{Job, set_pressure};

use super::{Worker, WorkerError};
use crate::clock::SlewedClock;
use crate::engine::Now;
use crate::queues::exchange::Sleeper;

impl Worker {
    /// Runs until stopped or failed. After a failure no more output is released.
    ///
    /// # Errors
    /// [`WorkerError`]; the caller ends the process.
    pub fn run(mut self) -> Result<(), WorkerError> {
        let mut clock = SlewedClock::start();
        loop {
            let now = clock.now();
            self.probes.host_ahead_us = clock.host_ahead_us();
            let busy = self.turn(now)?;
            self.update_budget();
            if self.may_stop() {
                return self.stop(now);
            }
            // Reads the clock again: the turn took time, and deadlines have not moved.
            if !busy && let (timeout_us @ 1.., wake_on) = self.plan_sleep(clock.now()) {
                self.shared.exchange.park(timeout_us, wake_on);
            }
        }
    }

    /// As [`Self::run`], but the thread's other tasks run between turns. If the peer connections
    /// are among those tasks, packets pass to and from the socket without waking another thread.
    ///
    /// # Errors
    /// [`WorkerError`]; the caller ends the process.
    pub async fn run_as_task(mut self) -> Result<(), WorkerError> {
        let exchange = Arc::clone(&self.shared.exchange);
        let mut sleeper = Sleeper::new(exchange).map_err(WorkerError::Sleep)?;
        let (mut clock, mut was_busy) = (SlewedClock::start(), false);
        loop {
            let now = clock.now();
            self.probes.host_ahead_us = clock.host_ahead_us();
            let busy = self.turn(now)?;
            self.update_budget();
            if self.may_stop() {
                return self.stop(now);
            }
            if busy {
                // The first yield lets the runtime send packets and find the socket readable.
                // Reading it takes a second yield. After a single busy turn the worker will
                // probably sleep, which allows that read anyway, so it yields twice only when it
                // stays busy.
                tokio::task::yield_now().await;
                if was_busy {
                    tokio::task::yield_now().await;
                }
            } else {
                let now = clock.now();
                let (timeout_us, wake_on) = self.plan_sleep(now);
                sleeper
                    .sleep(now.mono_us, timeout_us, wake_on)
                    .await
                    .map_err(WorkerError::Sleep)?;
            }
            was_busy = busy;
        }
    }

    /// Throttles background jobs by how long payments wait, unless disk space is low. The throttle
    /// is global to the process, which simulated sites share, so this is not part of `turn`.
    pub(super) fn update_budget(&mut self) {
        set_pressure(self.pressure);
        // Every job frees disk space when it ends, so none is throttled while space is low.
        let all = [Job::Books, Job::Checkpoint, Job::Merge, Job::Archive];
        self.low_disk_hurry = (self.log.space() != Space::Ok).then(|| all.map(Job::hurry));
    }

    fn may_stop(&self) -> bool {
        self.shared.stop.load(Ordering::Acquire) && self.is_idle()
    }

    fn stop(mut self, now: Now) -> Result<(), WorkerError> {
        set_pressure(0.0);
        self.deliver_last_blocks(now);
        self.resign(now);
        self.log.close()?;
        Ok(())
    }
}
