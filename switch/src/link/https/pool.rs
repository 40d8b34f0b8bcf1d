//! The threads that sign and verify for all links, one for each core.
//!
//! An RSA signature takes several times as long as the rest of a payment. The pool knows nothing of
//! what it runs. Its queues are as long as the number of tasks that wait for it.

use super::priority_queues::PriorityQueues;
use crate::engine::output::Priority;
use crate::link::send_by::SendBy;
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use tokio::sync::oneshot;

/// The worker goes first, because leases depend on it. Background work, at 10 and more, goes after.
const NICENESS: i32 = 5;

type Work = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Queues {
    first: VecDeque<Work>,
    /// Each with the time from which it returns at once.
    others: PriorityQueues<(Option<SendBy>, Work)>,
}

#[derive(Default)]
pub(super) struct Pool {
    queues: Mutex<Queues>,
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
    /// the caller's, and costs the pool no thread. After its `deadline`, it must do nothing slow.
    pub(super) fn run<T: Send + 'static>(
        &self,
        priority: Priority,
        deadline: Option<SendBy>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> {
        self.add(move |queues, work| queues.others.push(priority, (deadline, work)), work)
    }

    /// As [`Self::run`], ahead of all that. A response that is read too late leaves a payment in
    /// doubt, and the requests in flight bound this work.
    pub(super) fn run_first<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> {
        self.add(|queues, work| queues.first.push_back(work), work)
    }

    fn add<T: Send + 'static>(
        &self,
        push: impl FnOnce(&mut Queues, Work),
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> {
        let (tell, told) = oneshot::channel();
        let work = Box::new(move || {
            if !tell.is_closed() {
                drop(tell.send(catch_unwind(AssertUnwindSafe(work))));
            }
        });
        push(&mut self.queues(), work);
        self.filled.notify_one();
        async {
            let done = told.await.expect("the pool runs all work that is waited for");
            done.unwrap_or_else(|panic| resume_unwind(panic))
        }
    }

    fn next(&self) -> Work {
        let mut queues = self.queues();
        loop {
            let Queues { first, others } = &mut *queues;
            let mut other = || others.pop(|_| true, |it| it.0.is_some_and(SendBy::has_passed));
            if let Some(work) = first.pop_front().or_else(|| other().map(|it| it.1)) {
                return work;
            }
            queues = self.filled.wait(queues).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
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
        let _busy = pool.run_first(move || held.recv());
        let queue = |priority, name: &'static str| {
            let note = note.clone();
            pool.run(priority, None, move || note.send(name).unwrap())
        };
        let (poll, _charge) = (queue(Priority::Bulk, "poll"), queue(Priority::Normal, "charge"));
        let _reversal = queue(Priority::Urgent, "reversal");
        drop(queue(Priority::Urgent, "abandoned"));
        let first = note.clone();
        let _answer = pool.run_first(move || first.send("answer").unwrap());
        release.send(()).unwrap();
        poll.await;
        assert_eq!(noted.try_iter().collect::<Vec<_>>(), ["answer", "reversal", "charge", "poll"]);
    }

    #[tokio::test]
    async fn a_panic_reaches_the_caller_and_the_thread_goes_on() {
        let pool = Pool::start(1).unwrap();
        let same = Arc::clone(&pool);
        let caller = async move { same.run_first::<()>(|| panic!("on purpose")).await };
        assert!(tokio::spawn(caller).await.unwrap_err().is_panic());
        assert_eq!(pool.run_first(|| 7).await, 7);
    }
}
