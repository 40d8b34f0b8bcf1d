//! The threads that sign and verify for all links, one for each core.
//!
//! An RSA signature takes several times as long as the rest of a payment. Responses and callbacks
//! go first, because they are cheap and complete admitted payments. The queues have one entry per
//! waiting task, and admission limits those according to the threads' speed.

use super::priority_queues::PriorityQueues;
use super::speed::Speed;
use crate::engine::output::Priority;
use crate::link::send_by::SendBy;
use crate::metrics::Gauge;
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// A priority below the worker, on which leases depend, and above background work (10 or more).
const NICENESS: i32 = 5;
/// Anyone can send callbacks, so a signature gets its turn after this many of them.
const CALLBACKS_IN_A_ROW: usize = 8;
/// Callbacks stop overtaking once they have used this much more time than signatures. A count is not
/// enough: an SM2 verification costs more than a signature, and one callback may need several.
const CALLBACKS_LEAD_MAX: Duration = Duration::from_millis(2);
/// A thread that signs nothing for this long forgets its speed, which an overload may have lowered.
const SPEED_LIFE: Duration = Duration::from_secs(1);

type Work = Box<dyn FnOnce() + Send>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    First,
    Callback,
    Signature,
}

#[derive(Default)]
struct Queues {
    first: VecDeque<Work>,
    callbacks: VecDeque<Work>,
    callbacks_in_a_row: usize,
    /// How much more time callbacks have used than signatures.
    callbacks_lead: Duration,
    signatures: PriorityQueues<(SendBy, Work)>,
}

impl Queues {
    fn pop(&mut self) -> Option<(Work, Kind)> {
        if let Some(work) = self.first.pop_front() {
            return Some((work, Kind::First));
        }
        let may_overtake = self.callbacks_in_a_row < CALLBACKS_IN_A_ROW
            && self.callbacks_lead < CALLBACKS_LEAD_MAX;
        while (self.callbacks.is_empty() || !may_overtake)
            && let Some((deadline, work)) = self.signatures.pop(|_| true, |it| it.0.has_passed())
        {
            if !deadline.has_passed() {
                self.callbacks_in_a_row = 0;
                return Some((work, Kind::Signature));
            }
        }
        let work = self.callbacks.pop_front()?;
        self.callbacks_in_a_row += 1;
        // A greater lead means that no signature waits, so nobody has missed that time.
        self.callbacks_lead = self.callbacks_lead.min(CALLBACKS_LEAD_MAX);
        Some((work, Kind::Callback))
    }

    /// Records how long a work item took.
    fn record(&mut self, kind: Kind, elapsed: Duration) {
        match kind {
            Kind::First => {}
            Kind::Callback => self.callbacks_lead += elapsed,
            Kind::Signature => self.callbacks_lead = self.callbacks_lead.saturating_sub(elapsed),
        }
    }
}

#[derive(Default)]
pub(super) struct SignerThreads {
    queues: Mutex<Queues>,
    has_work: Condvar,
    /// The number of signatures per second that all threads together can make.
    pub(super) per_second: Arc<Gauge>,
}

impl SignerThreads {
    /// Returns the process's signer threads, which the first link starts.
    pub(super) fn shared() -> io::Result<Arc<Self>> {
        static SHARED: Mutex<Option<Arc<SignerThreads>>> = Mutex::new(None);
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(signers) = &*shared {
            return Ok(Arc::clone(signers));
        }
        let cores = thread::available_parallelism().map_or(1, usize::from);
        Ok(Arc::clone(shared.insert(Self::start(cores)?)))
    }

    /// Starts the threads, which end with the process.
    pub(super) fn start(threads: usize) -> io::Result<Arc<Self>> {
        let signers = Arc::new(Self::default());
        for index in 0..threads {
            let signers = Arc::clone(&signers);
            thread::Builder::new().name(format!("sign-{index}")).spawn(move || {
                // If the system does not allow this, the thread keeps its priority.
                let _ = rustix::process::nice(NICENESS);
                signers.serve();
            })?;
        }
        Ok(signers)
    }

    /// Queues a signature. The result is `None` if its turn comes after the `deadline`.
    pub(super) fn sign<T: Send + 'static>(
        &self,
        priority: Priority,
        deadline: SendBy,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>> {
        self.add(move |queues, work| queues.signatures.push(priority, (deadline, work)), work)
    }

    /// Queues work, such as verifying a response, ahead of everything else, because a response that
    /// is read too late leaves a payment in doubt. The number of requests in flight bounds this
    /// work.
    pub(super) fn run_first<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> {
        let done = self.add(|queues, work| queues.first.push_back(work), work);
        async { done.await.expect("only signatures expire") }
    }

    pub(super) fn run_callback<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> {
        let done = self.add(|queues, work| queues.callbacks.push_back(work), work);
        async { done.await.expect("only signatures expire") }
    }

    /// Queues `work` at once. It is skipped if the future is dropped before its turn. A panic is
    /// passed to the caller, and the thread survives.
    fn add<T: Send + 'static>(
        &self,
        push: impl FnOnce(&mut Queues, Work),
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>> {
        let (sender, receiver) = oneshot::channel();
        let work = Box::new(move || {
            if !sender.is_closed() {
                drop(sender.send(catch_unwind(AssertUnwindSafe(work))));
            }
        });
        push(&mut self.queues(), work);
        self.has_work.notify_one();
        async { Some(receiver.await.ok()?.unwrap_or_else(|panic| resume_unwind(panic))) }
    }

    fn serve(&self) {
        let (mut speed, mut reported) = (Speed::new(), 0);
        let (mut measured, mut done) = (Instant::now(), None);
        loop {
            if measured.elapsed() >= SPEED_LIFE {
                speed = Speed::new();
            }
            let per_second = speed.per_second();
            self.per_second.add(per_second);
            self.per_second.sub(std::mem::replace(&mut reported, per_second));
            let (started, mut queues) = (Instant::now(), self.queues());
            if let Some((kind, elapsed)) = done.take() {
                queues.record(kind, elapsed);
            }
            let Some((work, kind)) = queues.pop() else {
                drop(self.has_work.wait_timeout(queues, SPEED_LIFE));
                continue;
            };
            let delays_signature = queues.signatures.queues.iter().any(|it| !it.is_empty());
            drop(queues);
            work();
            let (ended, is_signature) = (Instant::now(), kind == Kind::Signature);
            done = Some((kind, ended - started));
            if is_signature || delays_signature {
                measured = ended;
                speed.record(ended - started, is_signature);
            }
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
        let signers = SignerThreads::start(1).unwrap();
        let ((release, held), (note, noted)) = (mpsc::channel(), mpsc::channel());
        let _busy = signers.run_first(move || held.recv());
        let queue = |priority, name: &'static str| {
            let note = note.clone();
            signers.sign(priority, SendBy::after(Duration::MAX), move || note.send(name).unwrap())
        };
        let (poll, _charge) = (queue(Priority::Bulk, "poll"), queue(Priority::Normal, "charge"));
        let _reversal = queue(Priority::Urgent, "reversal");
        drop(queue(Priority::Urgent, "abandoned"));
        let first = note.clone();
        let _response = signers.run_first(move || first.send("answer").unwrap());
        release.send(()).unwrap();
        poll.await;
        assert_eq!(noted.try_iter().collect::<Vec<_>>(), ["answer", "reversal", "charge", "poll"]);
    }

    /// Queues more work, and returns the next 13 turns. A signature takes a millisecond.
    fn turns(queues: &mut Queues, signatures: usize, callback: Duration) -> String {
        for _ in 0..13 {
            queues.callbacks.push_back(Box::new(|| ()));
        }
        for _ in 0..signatures {
            let work: Work = Box::new(|| ());
            queues.signatures.push(Priority::Normal, (SendBy::after(Duration::MAX), work));
        }
        String::from_iter((0..13).map(|_| {
            let (_, kind) = queues.pop().unwrap();
            let is_callback = kind == Kind::Callback;
            queues.record(kind, if is_callback { callback } else { Duration::from_millis(1) });
            if is_callback { 'c' } else { 'S' }
        }))
    }

    #[test]
    fn a_flood_of_callbacks_leaves_signatures_half_of_the_time() {
        let (cheap, dear) = (Duration::from_micros(40), Duration::from_millis(3));
        assert_eq!(turns(&mut Queues::default(), 13, cheap), "ccccccccScccc");
        assert_eq!(turns(&mut Queues::default(), 13, dear), "cSScSSScSSScS");
        // Callbacks owe nothing for time that no signature wanted.
        let queues = &mut Queues::default();
        assert_eq!(turns(queues, 0, dear), "ccccccccccccc");
        assert_eq!(turns(queues, 13, dear), "SSSScSSScSSSc");
    }

    #[tokio::test]
    async fn callbacks_overtake_charges_but_cannot_starve_them() {
        let signers = SignerThreads::start(1).unwrap();
        let ((release, held), (note, noted)) = (mpsc::channel(), mpsc::channel());
        let _busy = signers.run_first(move || held.recv());
        let job = |name| {
            let note = note.clone();
            move || {
                thread::sleep(CALLBACKS_LEAD_MAX);
                note.send(name).unwrap();
            }
        };
        let [late, charge] = [Duration::ZERO, Duration::MAX]
            .map(|time| signers.sign(Priority::Normal, SendBy::after(time), job('S')));
        let [_first, last] = ['c'; 2].map(|name| signers.run_callback(job(name)));
        release.send(()).unwrap();
        last.await;
        assert_eq!((late.await, charge.await), (None, Some(())));
        assert_eq!(String::from_iter(noted.try_iter()), "cSc");
    }

    #[tokio::test]
    async fn idle_threads_forget_an_overload() {
        let signers = SignerThreads::start(1).unwrap();
        for _ in 0..10 {
            let slow = || thread::sleep(Duration::from_millis(20));
            signers.sign(Priority::Normal, SendBy::after(Duration::MAX), slow).await;
        }
        let has_recovered = || signers.per_second.value() == Speed::new().per_second();
        crate::serve::testing::eventually_async("it recovers", has_recovered).await;
    }

    #[tokio::test]
    async fn a_panic_reaches_the_caller_and_the_thread_goes_on() {
        let signers = SignerThreads::start(1).unwrap();
        let same = Arc::clone(&signers);
        let caller = async move { same.run_first::<()>(|| panic!("on purpose")).await };
        assert!(tokio::spawn(caller).await.unwrap_err().is_panic());
        assert_eq!(signers.run_first(|| 7).await, 7);
    }
}
