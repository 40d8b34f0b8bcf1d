//! The pool of connections that a link's requests share. Each address has its own.
//!
//! A signed request takes the most recently used idle connection. Without one, it takes the first
//! that is freed or opened. Connection attempts run in their own tasks and can outlive a request,
//! so an address gets its full time even if the request has used most of it in our queues.

use super::http::LinkThread;
use super::transport::ConnectionSlot;
use crate::link::send_by::SendBy;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

#[derive(Default)]
pub(super) struct Connections {
    idle: VecDeque<ConnectionSlot>,
    /// Slots without a connection, kept because they remember which IP address to try next.
    closed: Vec<ConnectionSlot>,
    waiters: VecDeque<oneshot::Sender<ConnectionSlot>>,
    /// Running connection attempts: at least one for each waiter.
    attempts: usize,
    /// When a connection last became available, unless a waiter has timed out since.
    available_at: Option<Instant>,
}

impl Connections {
    pub(super) fn put(&mut self, mut slot: ConnectionSlot) {
        if !slot.is_open() {
            slot.close();
            return self.closed.push(slot);
        }
        self.available_at = Some(Instant::now());
        match self.waiters.pop_front() {
            Some(waiter) => drop(waiter.send(slot)),
            None => self.idle.push_back(slot),
        }
    }

    pub(super) fn close_expired(&mut self) {
        while let Some(slot) = self.idle.pop_front_if(|slot| !slot.is_open()) {
            self.put(slot);
        }
    }
}

impl LinkThread {
    /// Takes a connection to the address with this index. Opening one may take `time_limit`.
    pub(super) async fn take_slot(
        self: &Rc<Self>,
        index: usize,
        until: SendBy,
        time_limit: Duration,
    ) -> Option<ConnectionSlot> {
        let opened = {
            let pool = &mut *self.connections[index].borrow_mut();
            if let Some(slot) =
                std::iter::from_fn(|| pool.idle.pop_back()).find(ConnectionSlot::is_open)
            {
                return Some(slot);
            }
            let (waiter, opened) = oneshot::channel();
            pool.waiters.push_back(waiter);
            self.connect_if_needed(pool, index, time_limit);
            opened
        };
        let slot = timeout_at(until.timer(), opened).await;
        if slot.is_err() {
            let mut pool = self.connections[index].borrow_mut();
            pool.waiters.retain(|waiter| !waiter.is_closed());
            pool.available_at = None;
        }
        slot.ok()?.ok()
    }

    fn connect_if_needed(
        self: &Rc<Self>,
        pool: &mut Connections,
        index: usize,
        time_limit: Duration,
    ) {
        if pool.attempts < pool.waiters.len() {
            pool.attempts += 1;
            let slot = pool.closed.pop().unwrap_or_else(|| ConnectionSlot::new(&self.settings));
            tokio::task::spawn_local(Rc::clone(self).attempt(slot, index, time_limit));
        }
    }

    async fn attempt(self: Rc<Self>, mut slot: ConnectionSlot, index: usize, time_limit: Duration) {
        self.evict_idle();
        let started = Instant::now();
        let outcome = slot.connect(&self.settings, index, started + time_limit).await;
        let pool = &mut *self.connections[index].borrow_mut();
        pool.attempts -= 1;
        pool.put(slot);
        let Err(why) = outcome else { return };
        // A connect timeout does not count as a failure if another connection to the address became
        // available meanwhile: the address is slow to accept, but still works.
        let has_timed_out = started.elapsed() >= time_limit;
        if !has_timed_out || pool.available_at <= Some(started) {
            self.record_outcome(index, Err(&why));
        }
        if has_timed_out {
            // A later request may be waiting, which has its own deadline.
            self.connect_if_needed(pool, index, time_limit);
        } else if pool.attempts < pool.waiters.len() {
            pool.waiters.pop_front();
        }
    }

    /// Closes an idle connection if the link is over its limit, which covers all addresses.
    fn evict_idle(&self) {
        let idle: usize = self.connections.iter().map(|it| it.borrow().idle.len()).sum();
        if idle + self.queue.busy() > self.settings.connections.into() {
            self.connections.iter().find_map(|it| it.borrow_mut().idle.pop_front());
        }
    }
}
