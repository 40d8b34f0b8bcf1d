//! The threads that sign and verify for all links, one for each core.
//!
//! An RSA signature takes several times as long as the rest of a payment. The pool knows nothing of
//! what it runs. Its queues are as long as the number of tasks that wait for it.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use tokio::sync::oneshot;

/// The worker goes first, because leases depend on it. Background work, at 10 and more, goes after.
const NICENESS: i32 = 5;

/// Which queue a piece of work joins.
#[derive(Clone, Copy)]
pub(super) enum Priority {
    /// It settles what has begun: an answer that is read too late leaves a payment in doubt.
    High,
    /// New charges, and notices, which anybody can send.
    Low,
}

type Work = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(super) struct Pool {
    /// By [`Priority`].
    queues: Mutex<[VecDeque<Work>; 2]>,
    filled: Condvar,
    pub(super) threads: usize,
}

impl Pool {
    /// The pool of the process. The first link starts it.
    pub(super) fn shared() -> io::Result<Arc<Self>> {
        static SHARED: Mutex<Option<Arc<Pool>>> = Mutex::new(None);
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pool) = &*shared {
            return Ok(Arc::clone(pool));
        }
        let cores = thread::available_parallelism().map_or(1, usize::from);
        Ok(Arc::clone(shared.insert(Self::start(cores)?)))
    }

    /// Its threads end with the process.
    pub(super) fn start(threads: usize) -> io::Result<Arc<Self>> {
        let pool = Arc::new(Self { threads, ..Self::default() });
        for number in 0..threads {
            let pool = Arc::clone(&pool);
            thread::Builder::new().name(format!("sign-{number}")).spawn(move || {
                // Where the system refuses, the thread keeps its priority.
                let _ = rustix::process::nice(NICENESS);
                loop {
                    pool.next()();
                }
            })?;
        }
        Ok(pool)
    }

    /// Queues `work` at once. It is skipped if the future is dropped before its turn. Its panic is
    /// the caller's, and costs the pool no thread.
    pub(super) fn run<T: Send + 'static>(
        &self,
        priority: Priority,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> {
        let (tell, told) = oneshot::channel();
        let work = Box::new(move || {
            if !tell.is_closed() {
                drop(tell.send(catch_unwind(AssertUnwindSafe(work))));
            }
        });
        self.queues()[priority as usize].push_back(work);
        self.filled.notify_one();
        async {
            let done = told.await.expect("the pool runs all work that is waited for");
            done.unwrap_or_else(|panic| resume_unwind(panic))
        }
    }

    fn next(&self) -> Work {
        let mut queues = self.queues();
        loop {
            if let Some(work) = queues.iter_mut().find_map(VecDeque::pop_front) {
                return work;
            }
            queues = self.filled.wait(queues).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn queues(&self) -> MutexGuard<'_, [VecDeque<Work>; 2]> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[tokio::test]
    async fn high_priority_overtakes_and_abandoned_work_is_skipped() {
        let pool = Pool::start(1).unwrap();
        let ((release, held), (note, noted)) = (mpsc::channel(), mpsc::channel());
        let _busy = pool.run(Priority::High, move || held.recv());
        let queue = |priority, name: &'static str| {
            let note = note.clone();
            pool.run(priority, move || note.send(name).unwrap())
        };
        drop(queue(Priority::High, "abandoned"));
        let (charge, _answer) = (queue(Priority::Low, "charge"), queue(Priority::High, "answer"));
        release.send(()).unwrap();
        charge.await;
        assert_eq!(noted.try_iter().collect::<Vec<_>>(), ["answer", "charge"]);
    }

    #[tokio::test]
    async fn a_panic_reaches_the_caller_and_the_thread_goes_on() {
        let pool = Pool::start(1).unwrap();
        let same = Arc::clone(&pool);
        let caller = async move { same.run::<()>(Priority::Low, || panic!("on purpose")).await };
        assert!(tokio::spawn(caller).await.unwrap_err().is_panic());
        assert_eq!(pool.run(Priority::Low, || 7).await, 7);
    }
}
