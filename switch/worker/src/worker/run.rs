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
            if !busy && let (timeout_us @ 1.., listen) = self.plan_sleep(clock.now()) {
                self.shared.exchange.park(timeout_us, listen);
            }
        }
    }

    /// As [`Self::run`], but the thread's other tasks run between turns. With the peer connections
    /// among them, a packet needs no wake-up to get to or from the socket.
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
                // One pass of the runtime sends packets and polls the socket. A second one reads
                // it, which a worker that is about to sleep need not wait for.
                tokio::task::yield_now().await;
                if was_busy {
                    tokio::task::yield_now().await;
                }
            } else {
                let now = clock.now();
                let (timeout_us, listen) = self.plan_sleep(now);
                sleeper.sleep(now.mono_us, timeout_us, listen).await.map_err(WorkerError::Sleep)?;
            }
            was_busy = busy;
        }
    }

    /// Updates the background jobs' budget. Not in a turn: simulated sites share one process.
    pub(super) fn update_budget(&mut self) {
        set_pressure(self.pressure);
        // Every job frees disk space when it ends.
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
