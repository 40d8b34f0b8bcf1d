//! The connections that a link's requests share, for each address.
//!
//! A signed request takes the most recently used idle connection. Without one, it takes the first
//! that is freed or opened. Connection attempts run in their own tasks and can outlive a request,
//! so an address gets its full time even if the request has used most of it in our queues.

use super::http::Link;
use super::transport::Line;
use crate::link::send_by::SendBy;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

#[derive(Default)]
pub(super) struct Connections {
    idle: VecDeque<Line>,
    /// They remember which IP address to try next.
    closed: Vec<Line>,
    waiters: VecDeque<oneshot::Sender<Line>>,
    /// Running connection attempts: at least one for each waiter.
    attempts: usize,
    /// When a connection last became available, unless a waiter has timed out since.
    served: Option<Instant>,
}

impl Connections {
    pub(super) fn put(&mut self, mut line: Line) {
        if !line.is_open() {
            line.close();
            return self.closed.push(line);
        }
        self.served = Some(Instant::now());
        match self.waiters.pop_front() {
            Some(waiter) => drop(waiter.send(line)),
            None => self.idle.push_back(line),
        }
    }

    pub(super) fn close_expired(&mut self) {
        while let Some(line) = self.idle.pop_front_if(|line| !line.is_open()) {
            self.put(line);
        }
    }
}

impl Link {
    /// A connection to an address. An attempt to open one may take `time`.
    pub(super) async fn take_line(
        self: &Rc<Self>,
        at: usize,
        until: SendBy,
        time: Duration,
    ) -> Option<Line> {
        let opened = {
            let own = &mut *self.connections[at].borrow_mut();
            if let Some(line) = std::iter::from_fn(|| own.idle.pop_back()).find(Line::is_open) {
                return Some(line);
            }
            let (waiter, opened) = oneshot::channel();
            own.waiters.push_back(waiter);
            self.connect_if_needed(own, at, time);
            opened
        };
        let line = timeout_at(until.timer(), opened).await;
        if line.is_err() {
            let mut own = self.connections[at].borrow_mut();
            own.waiters.retain(|waiter| !waiter.is_closed());
            own.served = None;
        }
        line.ok()?.ok()
    }

    fn connect_if_needed(self: &Rc<Self>, own: &mut Connections, at: usize, time: Duration) {
        if own.attempts < own.waiters.len() {
            own.attempts += 1;
            let line = own.closed.pop().unwrap_or_else(|| Line::new(&self.settings));
            tokio::task::spawn_local(Rc::clone(self).attempt(line, at, time));
        }
    }

    async fn attempt(self: Rc<Self>, mut line: Line, at: usize, time: Duration) {
        self.make_room();
        let started = Instant::now();
        let outcome = line.connect(&self.settings, at, started + time).await;
        let own = &mut *self.connections[at].borrow_mut();
        own.attempts -= 1;
        own.put(line);
        let Err(why) = outcome else { return };
        // An address that is slow to accept still works while its connections carry the traffic.
        let has_timed_out = started.elapsed() >= time;
        if !has_timed_out || own.served <= Some(started) {
            self.judge(at, Err(&why));
        }
        if has_timed_out {
            // A later request may be waiting, which has its own deadline.
            self.connect_if_needed(own, at, time);
        } else if own.attempts < own.waiters.len() {
            own.waiters.pop_front();
        }
    }

    /// Idle connections to other addresses count towards the link's limit too.
    fn make_room(&self) {
        let idle: usize = self.connections.iter().map(|it| it.borrow().idle.len()).sum();
        if idle + self.queue.busy() > self.settings.connections.into() {
            self.connections.iter().find_map(|it| it.borrow_mut().idle.pop_front());
        }
    }
}
