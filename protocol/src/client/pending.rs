//! Requests that wait for an answer, by correlation id.
//!
//! A request keeps its id for life. Its copies on several connections carry the same bytes, so the
//! answer to any copy reaches the caller.

use super::reply::Reply;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// Most copies of one request that wait for an answer at a time.
pub(super) const COPIES_MAX: usize = 8;

/// An answer and the connection it came on.
pub(super) struct Answer {
    pub(super) link: u64,
    /// `None`: an answer came but could not be decoded.
    pub(super) reply: Option<Reply>,
}

/// For correlation IDs. The client chooses them, so no peer can cause collisions.
pub(super) type ById = BuildHasherDefault<IdHasher>;

#[derive(Default)]
pub(super) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u64(&mut self, id: u64) {
        self.0 = (self.0 ^ id).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The table of waiting requests. Its size is bounded by the client's permits.
#[derive(Default)]
pub(super) struct Pending {
    next: AtomicU64,
    waiting: Mutex<HashMap<u64, Waiting, ById>>,
}

#[derive(Default)]
struct Waiting {
    /// Kind of the request.
    asked: u8,
    /// At most one for each copy.
    answers: VecDeque<Answer>,
    /// The connections or leaders have changed since the caller last looked.
    has_changed: bool,
    waker: Option<Waker>,
}

impl Pending {
    /// A new correlation id, from 1.
    pub(super) fn correlation(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Adds a request under a new correlation id.
    pub(super) fn register(&self, asked: u8) -> Registered<'_> {
        let correlation = self.correlation();
        self.lock().insert(correlation, Waiting { asked, ..Waiting::default() });
        Registered { pending: self, correlation }
    }

    /// Delivers an answer to its caller, or drops it if no caller waits.
    pub(super) fn deliver(&self, correlation: u64, link: u64, kind: u8, body: &[u8]) {
        let waker = self.lock().get_mut(&correlation).and_then(|waiting| {
            let reply = Reply::decode(waiting.asked, kind, body);
            waiting.answers.reserve_exact(1);
            waiting.answers.push_back(Answer { link, reply });
            waiting.waker.take()
        });
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Makes every caller look at the connections and leaders again.
    pub(super) fn changed(&self) {
        let mut wakers = Vec::new();
        for waiting in self.lock().values_mut() {
            waiting.has_changed = true;
            wakers.extend(waiting.waker.take());
        }
        wakers.into_iter().for_each(Waker::wake);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Waiting, ById>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A waiting request; forgotten when dropped, also when the asker is cancelled.
pub(super) struct Registered<'a> {
    pending: &'a Pending,
    pub(super) correlation: u64,
}

impl Registered<'_> {
    /// The next answer, or else `None` after [`Pending::changed`].
    pub(super) fn poll_next(&self, context: &Context<'_>) -> Poll<Option<Answer>> {
        let mut table = self.pending.lock();
        let Some(waiting) = table.get_mut(&self.correlation) else { return Poll::Pending };
        if std::mem::take(&mut waiting.has_changed) || !waiting.answers.is_empty() {
            return Poll::Ready(waiting.answers.pop_front());
        }
        waiting.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        self.pending.lock().remove(&self.correlation);
    }
}
