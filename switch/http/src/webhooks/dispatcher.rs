//! The delivery loop: queues a subscription's events, sends them, and acknowledges them.

use super::acks::Acks;
use super::outcome::Outcome;
use super::queues::{Job, Queues};
use crate::api_server::ApiServer;
use protocol::client::{ClientError, Receipt, Subscription, WithParts};
use protocol::code::Code;
use protocol::message::Event;
use std::pin::pin;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// How often idle connections and queues are dropped.
const TICK: Duration = Duration::from_secs(1);

/// What differs between file and stored webhooks: finding an event's target, and accounting.
pub(super) trait Source {
    /// Whether each delivery attempt is reported to the leader, which keeps it.
    const REPORTS: bool;

    /// Whether to read more events. Unread ones wait at the sites.
    fn has_space(&self, queues: &Queues<Receipt>) -> bool;

    fn enqueue(&self, queues: &mut Queues<Receipt>, event: &WithParts<Event>, receipt: Receipt);

    /// Counts a request, and ends it with [`Queues::finish`].
    fn finish(
        &mut self,
        queues: &mut Queues<Receipt>,
        job: Job,
        outcome: &Outcome,
    ) -> Option<Receipt>;

    /// Handles a site's rejection of the subscription.
    fn on_rejected(code: Code);

    fn close_idle(&self, now: Instant);
}

/// A delivery loop. Each kind of webhook has its own, so neither uses up the other's limits.
pub(super) struct Dispatcher {
    pub(super) queues: Queues<Receipt>,
    sending: JoinSet<(Job, Outcome)>,
    acks: Acks<Receipt>,
    next_tick: Instant,
}

impl Dispatcher {
    pub(super) fn new(requests_max: usize) -> Self {
        let now = Instant::now();
        let queues = Queues::new(requests_max, now);
        Self { queues, sending: JoinSet::new(), acks: Acks::new(now), next_tick: now }
    }

    /// Runs until a reload replaces the subscription's client. Cancel-safe: requests in flight
    /// continue, and the next call ends them.
    pub(super) async fn deliver<S: Source>(
        &mut self,
        server: &ApiServer,
        source: &mut S,
        mut events: Subscription,
    ) {
        self.acks.drop_receipts();
        self.acks.expire(Instant::now());
        let mut timer = pin!(sleep_until(self.next_tick));
        let mut stopped = pin!(server.stopped());
        let mut is_stopping = false;
        loop {
            tokio::select! {
                received = events.next(), if source.has_space(&self.queues) => {
                    match received {
                        Ok((event, receipt)) => self.on_event(source, &event, receipt),
                        Err(ClientError::Refused(code)) => S::on_rejected(code),
                        Err(_) => return,
                    }
                }
                // A panic ends the process, and nothing aborts the tasks.
                Some(Ok((job, outcome))) = self.sending.join_next() => {
                    self.finish(source, job, &outcome);
                    while !self.acks.is_full()
                        && let Some(Ok((job, outcome))) = self.sending.try_join_next()
                    {
                        self.finish(source, job, &outcome);
                    }
                }
                () = &mut timer => self.tick(source),
                () = &mut stopped, if !is_stopping => is_stopping = true,
            }
            self.start_requests();
            let now = Instant::now();
            if self.acks.due().is_some_and(|due| is_stopping || due <= now) {
                self.acks.flush(&mut events, now).await;
            }
            let deadline = self.deadline();
            if deadline != timer.deadline() {
                timer.as_mut().reset(deadline);
            }
        }
    }

    fn on_event(&mut self, source: &impl Source, event: &WithParts<Event>, receipt: Receipt) {
        let event_id = event.reply.event_id;
        if self.acks.is_delivered(event_id) {
            self.acks.acknowledge(event_id, receipt, Instant::now());
        } else {
            source.enqueue(&mut self.queues, event, receipt);
        }
    }

    fn start_requests(&mut self) {
        while let Some(job) = self.queues.next_job() {
            self.sending.spawn(async move {
                let outcome = job.target.send(&job.payload).await;
                (job, outcome)
            });
        }
    }

    fn finish<S: Source>(&mut self, source: &mut S, job: Job, outcome: &Outcome) {
        let Some(receipt) = source.finish(&mut self.queues, job, outcome) else { return };
        if S::REPORTS {
            self.acks.report(receipt, outcome);
        }
        if outcome.is_delivered() {
            self.acks.acknowledge(outcome.attempt.event_id, receipt, Instant::now());
        }
    }

    fn tick(&mut self, source: &impl Source) {
        let now = Instant::now();
        self.queues.tick(now);
        if now >= self.next_tick {
            self.next_tick = now + TICK;
            self.acks.expire(now);
            source.close_idle(now);
        }
    }

    fn deadline(&self) -> Instant {
        self.acks
            .due()
            .into_iter()
            .chain(self.queues.next_resume())
            .fold(self.next_tick, Instant::min)
    }
}
