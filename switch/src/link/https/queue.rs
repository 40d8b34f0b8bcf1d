//! The requests that wait for a connection or for the provider's limit, by priority. Among new
//! charges, merchants take turns.

use super::priority_queues::PriorityQueues;
use crate::channel::ProviderReply;
use crate::engine::input::{Evidence, Obstacle, Operation, query_wait_max_us};
use crate::engine::output::{Priority, Send};
use crate::link::provider_limit::{OpenMax, Outcome};
use crate::link::send_by::SendBy;
use protocol::channel::ChannelStatus;
use protocol::id::MchId;
use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::ops::Deref;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::sleep;

/// How often the deadlines of waiting requests are checked.
const SWEEP: Duration = Duration::from_millis(50);
/// Bulk work that waits longer is returned to the engine, where it has no deadline.
const BULK_WAIT: Duration = Duration::from_secs(1);

/// A request from the engine.
pub(super) struct Job {
    pub(super) send: Send,
    /// The deadline for writing the request.
    pub(super) until: SendBy,
    /// The deadline for starting to sign, which is earlier than `until`. In a lasting overload, the
    /// next request is always about to expire, so without a margin it would expire while being
    /// signed.
    pub(super) sign_by: SendBy,
    /// When the charge was sent to the provider, on the monotonic clock.
    pub(super) charged_us: Cell<Option<u64>>,
    /// How the exchange with the provider ended.
    pub(super) outcome: Cell<Outcome>,
    /// The fair-queueing round, for normal priority. A round has at most one charge per merchant.
    round: u64,
}

impl Job {
    pub(super) fn new(send: Send, until: SendBy) -> Self {
        let mut sign_by = until.reserving(20);
        if send.priority == Priority::Bulk {
            sign_by = sign_by.min(SendBy::after(BULK_WAIT));
        }
        let (charged_us, outcome) = (Cell::new(None), Cell::new(Outcome::Unknown));
        Self { send, until, sign_by, charged_us, outcome, round: 0 }
    }

    /// Creates a further request on this one's connection. It is never returned to the backlog.
    pub(super) fn sub_job(&self, send: Send) -> Self {
        Self { sign_by: self.until.reserving(20), ..Self::new(send, self.until) }
    }

    /// Returns the time since the engine released the request.
    pub(super) fn age(&self) -> Duration {
        SendBy::of(&self.send, Duration::ZERO).elapsed()
    }

    /// Returns the evidence for a request that has waited too long.
    pub(super) fn too_late(&self) -> Evidence {
        match self.send.priority {
            Priority::Bulk => Evidence::Throttled { by_provider: false },
            _ => Obstacle::Busy.evidence(self.send.operation),
        }
    }

    /// Whether the reply should slow the engine's backlog.
    pub(super) fn is_throttled(&self, reply: &ProviderReply) -> bool {
        let is_paced = self.send.priority == Priority::Bulk
            || self.send.operation.operation == Operation::FollowUp;
        is_paced && reply.throttled && reply.status == ChannelStatus::Unavailable
    }

    pub(super) fn is_charge(&self) -> bool {
        self.send.operation.operation == Operation::Charge
    }
}

pub(super) struct Queue {
    waiting: RefCell<PriorityQueues<Job>>,
    /// The round of each merchant's last waiting charge (`true`) and other request (`false`).
    rounds: RefCell<HashMap<(MchId, bool), u64>>,
    connections: usize,
    /// The engine's timeout, which includes a request's wait in this queue.
    reply_timeout: Duration,
    /// The connections in use, by [`Priority`].
    busy: [Cell<usize>; 4],
    arrived: Notify,
    non_empty: Notify,
}

/// A request that reserves a connection until it is dropped.
pub(super) struct Running<'a> {
    job: Job,
    busy: &'a Cell<usize>,
}

impl Deref for Running<'_> {
    type Target = Job;

    fn deref(&self) -> &Job {
        &self.job
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.busy.update(|count| count - 1);
    }
}

impl Queue {
    pub(super) fn new(connections: u16, reply_timeout: Duration) -> Self {
        let (waiting, rounds, busy, arrived, non_empty) = Default::default();
        let connections = connections.into();
        Self { waiting, rounds, connections, reply_timeout, busy, arrived, non_empty }
    }

    pub(super) fn push(&self, mut job: Job) {
        let is_query = job.send.operation.operation == Operation::Query;
        // Urgent requests share a queue with queries. If they could wait longer than a query may,
        // the queries behind them would always expire unsent.
        let is_urgent = matches!(job.send.priority, Priority::Urgent | Priority::Recovery);
        if is_query || is_urgent && !job.is_charge() {
            job.sign_by = job.sign_by.min(SendBy::of(&job.send, self.reply_timeout / 5));
        }
        // Give up a query before the engine's timeout. The engine may reverse a charge whose query
        // times out, but does not if the query is reported as unsent.
        if is_query {
            let wait_us = query_wait_max_us(self.reply_timeout.as_micros() as u64);
            job.until = job.until.min(SendBy::of(&job.send, Duration::from_micros(wait_us)));
        }
        self.arrived.notify_last();
        self.non_empty.notify_one();
        match job.send.provider.as_ref().filter(|_| job.send.priority == Priority::Normal) {
            Some(request) => self.push_in_turn(request.mch_id, job),
            None => self.waiting.borrow_mut().push(job.send.priority, job),
        }
    }

    /// Queues a job so that merchants take turns. When a provider slows down, the jobs at the back
    /// expire, and those should belong to the merchants who filled the queue.
    fn push_in_turn(&self, merchant: MchId, job: Job) {
        let (mut waiting, mut rounds) = (self.waiting.borrow_mut(), self.rounds.borrow_mut());
        let jobs = &mut waiting.queues[Priority::Normal as usize];
        let first = jobs.front().map_or(0, |job| job.round);
        if jobs.is_empty() {
            rounds.clear();
        }
        let round = rounds.entry((merchant, job.is_charge())).or_default();
        *round = first.max(*round) + 1;
        jobs.insert(jobs.partition_point(|it| it.round <= *round), Job { round: *round, ..job });
    }

    /// Returns how many connections could be in use now.
    pub(super) fn connections_wanted(&self) -> usize {
        let waiting: usize = self.waiting.borrow().queues.iter().map(VecDeque::len).sum();
        (waiting + self.busy()).min(self.connections)
    }

    /// Returns the number of connections in use.
    pub(super) fn busy(&self) -> usize {
        self.busy.iter().map(Cell::get).sum()
    }

    /// Takes the next request that `open_max` lets start.
    pub(super) fn pop(&self, open_max: OpenMax) -> Option<Running<'_>> {
        if open_max.all.is_some_and(|max| self.busy() >= max as usize) {
            return None;
        }
        let mut waiting = self.waiting.borrow_mut();
        waiting.is_even = open_max.all.is_some_and(|max| (max as usize) < self.connections);
        let may_start = |class| self.may_start(class, open_max);
        let job = waiting.pop(may_start, |job| job.sign_by.has_passed())?;
        let busy = &self.busy[job.send.priority as usize];
        busy.update(|count| count + 1);
        // One freed connection may allow requests of two classes to start.
        if waiting.queues.iter().any(|jobs| !jobs.is_empty()) {
            self.arrived.notify_last();
        }
        Some(Running { job, busy })
    }

    /// Whether a request of this priority may take a connection. A running request cannot be
    /// interrupted, so lower priorities leave some connections free for urgent ones.
    fn may_start(&self, priority: Priority, open_max: OpenMax) -> bool {
        let [urgent, recovery, normal, bulk] = self.busy.each_ref().map(Cell::get);
        let (urgent, all) = (urgent + recovery, self.connections);
        match priority {
            Priority::Urgent => true,
            Priority::Recovery => open_max.allows_recovery(self.busy(), recovery),
            Priority::Normal => normal < all - all / 4,
            Priority::Bulk => bulk < (all.saturating_sub(urgent + normal) / 2).max(all / 10).max(1),
        }
    }

    pub(super) fn arrived(&self) -> Notified<'_> {
        self.arrived.notified()
    }

    /// Gives up each request at its deadline, even if no connection is free. The engine must learn
    /// of that before its own timeout, or the charge is in doubt. Never returns.
    pub(super) async fn sweep(&self, give_up: impl Fn(&Job)) {
        loop {
            if self.waiting.borrow().queues.iter().all(VecDeque::is_empty) {
                self.non_empty.notified().await;
            }
            sleep(SWEEP).await;
            self.expire(&give_up);
            // The provider's limit may have risen meanwhile.
            self.arrived.notify_last();
        }
    }

    /// Removes the requests whose deadline has passed.
    pub(super) fn expire(&self, mut give_up: impl FnMut(&Job)) {
        let now = SendBy::after(Duration::ZERO);
        for jobs in &mut self.waiting.borrow_mut().queues {
            jobs.iter().filter(|job| job.sign_by <= now).for_each(&mut give_up);
            jobs.retain(|job| now < job.sign_by);
        }
        let jobs = &self.waiting.borrow().queues[Priority::Normal as usize];
        let first = jobs.front().map_or(u64::MAX, |job| job.round);
        self.rounds.borrow_mut().retain(|_, round| *round > first);
    }
}
