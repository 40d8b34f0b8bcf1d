//! Bounded job and result queues for disk work that must not block the worker. A thread runs the
//! jobs. In the simulation the harness runs them, one at a time and when the seed says so.

#[cfg(test)]
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender, TrySendError};
use std::thread;

use crossbeam::queue::ArrayQueue;

use crate::queues::exchange::Exchange;

pub(super) trait Runner {
    type Job;
    type Done;
    /// Added to the nice value of its thread.
    const NICE: i32 = 0;
    fn run(&mut self, job: Self::Job) -> Option<Self::Done>;
}

#[derive(Debug)]
pub(super) enum SubmitError<O> {
    /// The queue is full. The caller gets the job back and can submit it again.
    Full(O),
    /// The runner's thread has ended.
    Closed,
}

enum Executor<L: Runner> {
    Thread(SyncSender<L::Job>),
    #[cfg(test)]
    Inline {
        runner: L,
        waiting: VecDeque<L::Job>,
        capacity: usize,
    },
}

pub(super) struct JobQueue<L: Runner> {
    executor: Executor<L>,
    done: Arc<ArrayQueue<L::Done>>,
}

impl<L> JobQueue<L>
where
    L: Runner + Send + 'static,
    L::Job: Send,
    L::Done: Send,
{
    /// Starts a thread that ends with the queue. At most `capacity` jobs wait.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub(super) fn thread(
        name: &str,
        mut runner: L,
        capacity: usize,
        exchange: &Arc<Exchange>,
    ) -> std::io::Result<Self> {
        let (jobs, inbox) = mpsc::sync_channel(capacity);
        // The results fit for all waiting jobs, the running one, and one spare.
        let done = Arc::new(ArrayQueue::new(capacity + 2));
        let (results, exchange) = (Arc::clone(&done), Arc::clone(exchange));
        thread::Builder::new().name(name.into()).spawn(move || {
            // Best effort: the lower priority only helps other threads.
            let _ = rustix::process::nice(L::NICE);
            while let Ok(job) = inbox.recv() {
                let mut result = runner.run(job);
                // The worker takes results before it submits more jobs, so there is space soon,
                // unless the worker has ended.
                while let Some(unsent) = result.take() {
                    result = results.push(unsent).err();
                    exchange.wake();
                    if result.is_some() {
                        thread::sleep(std::time::Duration::from_millis(1));
                        if Arc::strong_count(&results) == 1 {
                            return;
                        }
                    }
                }
                // The queue now has space, or a result is ready.
                exchange.wake();
            }
        })?;
        Ok(Self { executor: Executor::Thread(jobs), done })
    }
}

impl<L: Runner> JobQueue<L> {
    /// A queue without a thread: the caller runs the jobs with [`Self::work`].
    #[cfg(test)]
    pub(super) fn inline(runner: L, capacity: usize) -> Self {
        let done = Arc::new(ArrayQueue::new(capacity + 2));
        Self { executor: Executor::Inline { runner, waiting: VecDeque::new(), capacity }, done }
    }

    /// Submits a job. Never blocks.
    ///
    /// # Errors
    /// [`SubmitError`].
    pub(super) fn submit(&mut self, job: L::Job) -> Result<(), SubmitError<L::Job>> {
        match &mut self.executor {
            Executor::Thread(jobs) => jobs.try_send(job).map_err(|error| match error {
                TrySendError::Full(job) => SubmitError::Full(job),
                TrySendError::Disconnected(_) => SubmitError::Closed,
            }),
            #[cfg(test)]
            Executor::Inline { waiting, capacity, .. } if waiting.len() >= *capacity => {
                Err(SubmitError::Full(job))
            }
            #[cfg(test)]
            Executor::Inline { waiting, .. } => {
                waiting.push_back(job);
                Ok(())
            }
        }
    }

    pub(super) fn take(&mut self) -> Option<L::Done> {
        self.done.pop()
    }

    /// Runs one job; `false` if none is waiting.
    #[cfg(test)]
    pub(super) fn work(&mut self) -> bool {
        let Executor::Inline { runner, waiting, .. } = &mut self.executor else { return false };
        let Some(job) = waiting.pop_front() else { return false };
        // Throttling is disabled, because it sleeps in real time.
        let _unpaced =
            [storage::pace::Job::Checkpoint.hurry(), storage::pace::Job::Archive.hurry()];
        if let Some(done) = runner.run(job) {
            assert!(self.done.push(done).is_ok(), "results are taken every turn");
        }
        true
    }

    /// Whether a job is waiting for [`Self::work`].
    #[cfg(test)]
    pub(super) fn has_waiting(&self) -> bool {
        matches!(&self.executor, Executor::Inline { waiting, .. } if !waiting.is_empty())
    }
}
