//! Delivers to the webhooks that the sites store. Each event carries its endpoint, so this server
//! keeps no list of merchants.
//!
//! Failures are counted and reported to the leader, but not logged: they are the merchants' own.

use super::dispatcher::{Dispatcher, Source};
use super::health::Health;
use super::outage::Outage;
use super::outcome::Outcome;
use super::queues::{Job, Key, Queues};
use super::target::Target;
use super::{RESUBSCRIBE_PAUSE, Sender, age};
use crate::api_server::ApiServer;
use protocol::client::{Receipt, WithParts};
use protocol::code::Code;
use protocol::message::{Endpoint, Event};
use std::sync::Arc;
use tokio::time::{Instant, sleep};
use tracing::info;

struct StoredSource<'a> {
    sender: Arc<Sender>,
    health: &'a Health,
    outage: Outage,
}

/// Runs the deliveries, and subscribes again at once on every reload. A new subscription makes the
/// sites retry all waiting events. If it waited for the old client to close, which long polls
/// delay, it would also cut short the retry pauses of events that failed after the reload.
pub(super) async fn run(server: Arc<ApiServer>, sender: Sender) {
    let mut dispatcher = Dispatcher::new(sender.limits.requests);
    let health = &server.webhooks.stored;
    let mut source = StoredSource { sender: Arc::new(sender), health, outage: Outage::default() };
    let mut reloads = server.webhooks.list.subscribe();
    loop {
        // Only this subscription exists without `[[webhooks]]`, so it can announce their removal.
        let own = reloads.borrow_and_update().1.clone();
        let events = server.client.acquire_now().subscribe_webhooks(&own);
        health.stall().renew(Instant::now());
        tokio::select! {
            () = dispatcher.deliver(&server, &mut source, events) => sleep(RESUBSCRIBE_PAUSE / 10).await,
            // The channel lives as long as `server`.
            _ = reloads.changed() => {}
        }
    }
}

impl Source for StoredSource<'_> {
    const REPORTS: bool = true;

    /// Always true, because the next event may be for a merchant whose queue is empty.
    fn has_space(&self, _: &Queues<Receipt>) -> bool {
        true
    }

    fn enqueue(&self, queues: &mut Queues<Receipt>, event: &WithParts<Event>, receipt: Receipt) {
        let Some(endpoint) = Endpoint::of(event.parts()) else { return };
        let (key, now) = (Key::Stored(event.reply.mch_id), Instant::now());
        if !queues.target(key).is_some_and(|target| target.matches(&endpoint)) {
            queues.set_target(key, Arc::new(Target::stored(&endpoint, &self.sender)), now);
        }
        if !queues.add(key, event.into(), receipt, now) {
            self.health.deferred.add(1);
        }
    }

    fn finish(
        &mut self,
        queues: &mut Queues<Receipt>,
        job: Job,
        outcome: &Outcome,
    ) -> Option<Receipt> {
        let (event, now) = (&job.payload.event, Instant::now());
        if outcome.is_delivered() {
            self.health.delivered.add(1);
            self.outage.on_delivered(&mut self.health.stall(), now);
        } else {
            self.health.failed.add(1);
            self.health.pauses.add(outcome.pause.is_some().into());
            self.outage.on_failed(event.mch_id, age(event), &mut self.health.stall(), now);
        }
        queues.finish(job, outcome, now)
    }

    /// Logs a missing permission.
    fn on_rejected(code: Code) {
        if code == Code::GatewayNotAllowed {
            info!("stored webhooks need front = true for this server in every site's [[gateways]]");
        }
    }

    fn close_idle(&self, now: Instant) {
        self.sender.close_idle(now);
    }
}
