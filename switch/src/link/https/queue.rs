//! The requests that wait for a connection: queries, reversals and refunds before new charges.

use crate::engine::input::Operation;
use crate::engine::output::Send;
use crate::link::send_by::SendBy;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, sleep};

/// How often the deadlines of waiting requests are checked.
const SWEEP: Duration = Duration::from_millis(50);

/// A request of the engine.
pub(super) struct Job {
    pub(super) send: Send,
    pub(super) since: Instant,
    /// The deadline for writing the request.
    pub(super) until: SendBy,
    /// The deadline for beginning its signature. In lasting overload the oldest request is always
    /// about to expire. Without this margin, every signature would come too late.
    pub(super) sign_by: SendBy,
    /// When a charge left for the provider.
    pub(super) charged_us: Cell<Option<u64>>,
}

impl Job {
    pub(super) fn new(send: Send, until: SendBy) -> Self {
        Self {
            send,
            since: Instant::now(),
            until,
            sign_by: until.reserving(20),
            charged_us: Cell::new(None),
        }
    }

    pub(super) fn is_charge(&self) -> bool {
        self.send.operation.operation == Operation::Charge
    }
}

#[derive(Default)]
pub(super) struct Queue {
    /// Index 1 for new charges, index 0 for the rest.
    waiting: RefCell<[VecDeque<Job>; 2]>,
    /// Wake-ups: index 0 for tasks that take no new charges, index 1 for the others.
    arrived: [Notify; 2],
    filled: Notify,
}

impl Queue {
    pub(super) fn push(&self, job: Job) {
        // The most recently idle task is the most likely to have an open connection.
        self.arrived[1].notify_last();
        if !job.is_charge() {
            self.arrived[0].notify_last();
        }
        self.filled.notify_one();
        self.waiting.borrow_mut()[usize::from(job.is_charge())].push_back(job);
    }

    pub(super) fn pop(&self, takes_charges: bool) -> Option<Job> {
        let [others, charges] = &mut *self.waiting.borrow_mut();
        others.pop_front().or_else(|| charges.pop_front_if(|_| takes_charges))
    }

    pub(super) fn arrived(&self, takes_charges: bool) -> Notified<'_> {
        self.arrived[usize::from(takes_charges)].notified()
    }

    /// Gives up each request at its deadline, although no connection is free. The engine must hear
    /// of that before its own time-out, or the charge is in doubt. Never returns.
    pub(super) async fn sweep(&self, give_up: impl Fn(&Job)) {
        loop {
            if self.waiting.borrow().iter().all(VecDeque::is_empty) {
                self.filled.notified().await;
            }
            sleep(SWEEP).await;
            let now = SendBy::after(Duration::ZERO);
            for jobs in &mut *self.waiting.borrow_mut() {
                jobs.iter().filter(|job| job.until <= now).for_each(&give_up);
                jobs.retain(|job| now < job.until);
            }
        }
    }
}
