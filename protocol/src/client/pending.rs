//! The table of requests that wait for a response, by correlation ID.
//!
//! A request keeps its ID across retries. Its copies on several connections carry the same bytes,
//! so the response to any copy reaches the caller.

use super::reply::Reply;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// The maximum number of outstanding copies of one request.
pub(super) const COPIES_MAX: usize = 8;

/// A response and the ID of the connection that it came on.
pub(super) struct Response {
    pub(super) conn: u64,
    /// The reply, or `None` if it could not be decoded.
    pub(super) reply: Option<Reply>,
}

/// A cheap hasher for correlation IDs. The client chooses them, so no peer can cause collisions.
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
    request_kind: u8,
    /// The undelivered responses, at most one for each copy.
    responses: VecDeque<Response>,
    /// Whether the connections or leaders have changed since the caller last polled.
    has_changed: bool,
    waker: Option<Waker>,
}

impl Pending {
    /// A new correlation id, from 1.
    pub(super) fn correlation(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Adds a request under a new correlation id.
    pub(super) fn register(&self, request_kind: u8) -> Registered<'_> {
        let correlation = self.correlation();
        self.lock().insert(correlation, Waiting { request_kind, ..Waiting::default() });
        Registered { pending: self, correlation }
    }

    /// Delivers a response to its caller, or drops it if no caller waits.
    pub(super) fn deliver(&self, correlation: u64, conn: u64, kind: u8, body: &[u8]) {
        let waker = self.lock().get_mut(&correlation).and_then(|waiting| {
            let reply = Reply::decode(waiting.request_kind, kind, body);
            waiting.responses.reserve_exact(1);
            waiting.responses.push_back(Response { conn, reply });
            waiting.waker.take()
        });
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Wakes every caller to check the connections and leaders again.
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

/// A guard that removes its request from the table when dropped, including on cancellation.
pub(super) struct Registered<'a> {
    pending: &'a Pending,
    pub(super) correlation: u64,
}

impl Registered<'_> {
    /// Returns the next response, or `None` after [`Pending::changed`].
    pub(super) fn poll_next(&self, context: &Context<'_>) -> Poll<Option<Response>> {
        let mut table = self.pending.lock();
        let Some(waiting) = table.get_mut(&self.correlation) else { return Poll::Pending };
        if std::mem::take(&mut waiting.has_changed) || !waiting.responses.is_empty() {
            return Poll::Ready(waiting.responses.pop_front());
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
