//! Stored webhooks. Each event brings its endpoint, so this server keeps no list of merchants.
//!
//! Failures are counted and reported to the leader, but not logged: they are the merchants' own.

use super::courier::{Courier, Source};
use super::health::Health;
use super::outage::Outage;
use super::outcome::Outcome;
use super::queues::{Job, Key, Queues};
use super::target::Target;
use super::{PAUSE, Sender, age};
use crate::front::Front;
use protocol::client::{Receipt, WithParts};
use protocol::code::Code;
use protocol::message::{Endpoint, Event};
use std::sync::Arc;
use tokio::time::{Instant, sleep};
use tracing::info;

struct Stored<'a> {
    sender: Arc<Sender>,
    health: &'a Health,
    outage: Outage,
}

/// Every reload subscribes again, and the sites then retry all waiting events. Long polls keep a
/// replaced client open: a subscription that ended with it would cut short the pauses of later events.
pub(super) async fn run(front: Arc<Front>, sender: Sender) {
    let mut courier = Courier::new(sender.limits.requests);
    let health = &front.webhooks.stored;
    let mut source = Stored { sender: Arc::new(sender), health, outage: Outage::default() };
    let mut reloads = front.webhooks.list.subscribe();
    loop {
        reloads.mark_unchanged();
        let events = front.way.client_now().subscribe_webhooks();
        health.stall().renew(Instant::now());
        tokio::select! {
            () = courier.deliver(&front, &mut source, events) => sleep(PAUSE / 10).await,
            // The channel lives as long as `front`.
            _ = reloads.changed() => {}
        }
    }
}

impl Source for Stored<'_> {
    const REPORTS: bool = true;

    /// The next event may be for a merchant whose queue is empty.
    fn has_room(&self, _: &Queues<Receipt>) -> bool {
        true
    }

    fn offer(&self, queues: &mut Queues<Receipt>, event: &WithParts<Event>, receipt: Receipt) {
        let Some(endpoint) = Endpoint::of(event.parts()) else { return };
        let (key, now) = (Key::Stored(event.reply.mch_id), Instant::now());
        if !queues.target(key).is_some_and(|target| target.is(&endpoint)) {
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
        let (event, now) = (&job.full.event, Instant::now());
        if outcome.is_delivered() {
            self.health.taken.add(1);
            self.outage.delivered(&mut self.health.stall(), now);
        } else {
            self.health.not_taken.add(1);
            self.health.pauses.add(outcome.pause.is_some().into());
            self.outage.failed(event.mch_id, age(event), &mut self.health.stall(), now);
        }
        queues.finish(job, outcome, now)
    }

    /// Other codes come from earlier versions, which have no stored webhooks.
    fn rejected(code: Code) {
        if code == Code::GatewayNotAllowed {
            info!("stored webhooks need front = true for this server in every site's [[gateways]]");
        }
    }

    fn close_idle(&self, now: Instant) {
        self.sender.close_idle(now);
    }
}
