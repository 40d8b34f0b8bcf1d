//! Shares each *turn* (one pass over the network thread's tasks) among the gateways' streams.
//!
//! A payment needs seven turns of the thread to pass through the site. So a turn must not grow with
//! the gateways' backlog, on however many streams. Excess requests wait here in arrival order,
//! where their age is known and rejecting them is cheap.

use tokio::sync::{Notify, Semaphore};

/// The bytes that all streams together may process in one turn: about 300 payments.
pub(super) const BYTES_PER_TURN: usize = 64 << 10;
/// The most bytes that one stream processes before the next stream runs.
const SHARE_MAX: usize = 4 << 10;

/// The byte budget of the current turn.
pub struct Turns {
    bytes: Semaphore,
    begun: Notify,
}

impl Default for Turns {
    fn default() -> Self {
        Self { bytes: Semaphore::new(BYTES_PER_TURN), begun: Notify::new() }
    }
}

impl Turns {
    /// Waits for a stream's turn and returns how many of `bytes` it may process. Requests that have
    /// waited too long (*late* ones) will only be rejected, so they use none of the budget. In
    /// overload most requests that waited are late, and they would otherwise leave little for the
    /// others.
    pub(super) async fn share(&self, bytes: usize, is_late: impl Fn() -> bool) -> usize {
        if is_late() {
            return bytes;
        }
        let share = bytes.min(SHARE_MAX);
        self.acquire(share).await;
        if !is_late() {
            return share;
        }
        self.bytes.add_permits(share.min(BYTES_PER_TURN - self.bytes.available_permits()));
        bytes
    }

    /// Waits until the turn's budget allows `bytes`.
    async fn acquire(&self, bytes: usize) {
        if self.bytes.available_permits() == BYTES_PER_TURN {
            self.begun.notify_one();
        }
        if let Ok(share) = self.bytes.try_acquire_many(bytes as u32) {
            return share.forget();
        }
        // The task must be in the semaphore's queue by the time that `run` checks.
        let queued = tokio::task::unconstrained(self.bytes.acquire_many(bytes as u32));
        if let Ok(share) = queued.await {
            share.forget();
        }
    }

    /// Ends a turn when all other tasks have run. Each turn starts with the full budget: a leftover
    /// would split a small batch in two, and each half would cost a log write.
    pub(super) async fn run(&self) {
        loop {
            self.begun.notified().await;
            while self.bytes.available_permits() < BYTES_PER_TURN {
                tokio::task::yield_now().await;
                self.bytes.add_permits(BYTES_PER_TURN - self.bytes.available_permits());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::pin::pin;
    use std::rc::Rc;
    use std::task::{Context, Poll, Waker};
    use tokio::task::{LocalSet, spawn_local, yield_now};

    #[test]
    fn other_tasks_go_on_however_many_streams_wait() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let shared = Rc::new((Turns::default(), Cell::new(0)));
            for _ in 0..1_000 {
                let shared = Rc::clone(&shared);
                spawn_local(async move {
                    shared.0.acquire(SHARE_MAX).await;
                    shared.1.update(|taken| taken + SHARE_MAX);
                });
            }
            let own = Rc::clone(&shared);
            spawn_local(async move { own.0.run().await });
            while shared.1.get() < 1_000 * SHARE_MAX {
                let before = shared.1.get();
                yield_now().await;
                assert!(shared.1.get() - before <= 2 * BYTES_PER_TURN);
            }
        });
    }

    #[test]
    fn streams_that_became_late_in_the_queue_leave_the_turn_to_others() {
        let mut context = Context::from_waker(Waker::noop());
        let (turns, late) = (Turns::default(), Cell::new(false));
        assert!(pin!(turns.acquire(BYTES_PER_TURN)).poll(&mut context).is_ready());
        let stream = |_| Box::pin(turns.share(2 * SHARE_MAX, || late.get()));
        let mut ahead: Vec<_> = (0..100).map(stream).collect();
        assert!(ahead.iter_mut().all(|stream| stream.as_mut().poll(&mut context).is_pending()));
        let mut fresh = pin!(turns.share(2 * SHARE_MAX, || false));
        assert!(fresh.as_mut().poll(&mut context).is_pending());

        late.set(true);
        // The next turn.
        turns.bytes.add_permits(BYTES_PER_TURN);
        for stream in &mut ahead {
            assert_eq!(stream.as_mut().poll(&mut context), Poll::Ready(2 * SHARE_MAX));
        }
        assert_eq!(fresh.poll(&mut context), Poll::Ready(SHARE_MAX));
        assert_eq!(turns.bytes.available_permits(), BYTES_PER_TURN - SHARE_MAX);
    }

    #[test]
    fn a_batch_that_fits_into_a_turn_is_never_cut() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let turns = Rc::new(Turns::default());
            let own = Rc::clone(&turns);
            spawn_local(async move { own.run().await });
            for _ in 0..10 {
                for _ in 0..BYTES_PER_TURN / SHARE_MAX - 1 {
                    let mut context = Context::from_waker(Waker::noop());
                    assert!(pin!(turns.acquire(SHARE_MAX)).poll(&mut context).is_ready());
                }
                for _ in 0..3 {
                    yield_now().await;
                }
            }
        });
    }
}
