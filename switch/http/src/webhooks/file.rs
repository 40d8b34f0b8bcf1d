//! The webhooks in this server's configuration file. Their failures are logged.

use super::dispatcher::{Dispatcher, Source};
use super::health::Health;
use super::outcome::Outcome;
use super::queues::{Job, Key, Queues};
use super::target::Target;
use super::{Budget, RESUBSCRIBE_PAUSE, Webhooks, age};
use crate::HttpError;
use crate::api_server::ApiServer;
use crate::config::http::{HttpConfig, Merchants};
use crate::config::webhooks::{WebhookSection, WebhookUrl};
use protocol::client::{Receipt, WithParts};
use protocol::code::Code;
use protocol::id::MchId;
use protocol::message::{Event, WebhookMerchants};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::warn;

const SUBSCRIBE_MAX: Duration = Duration::from_secs(60);
/// The age from which an event without a webhook is reported. Another gateway may still take a
/// younger one when the sites offer it again.
const UNCOVERED_FROM: Duration = Duration::from_secs(10);

/// The webhooks of a configuration, and the merchants that any of them serves.
pub(crate) struct Targets(pub(super) Vec<Webhook>, pub(super) WebhookMerchants);

pub(super) struct Webhook {
    pub(super) name: String,
    pub(super) health: Arc<Health>,
    key: Key,
    url: WebhookUrl,
    merchants: Merchants,
    target: Arc<Target>,
}

impl Targets {
    /// # Errors
    /// A webhook's CAs cannot be read.
    pub(crate) fn read(config: &HttpConfig) -> Result<Self, HttpError> {
        let budget = Budget::of(config);
        let read = |it: &WebhookSection| {
            Webhook::read(&WebhookSection { requests_max: budget.for_file(it), ..it.clone() })
        };
        let served = WebhookSection::served(&config.webhooks, config.has_own_file());
        Ok(Self(config.webhooks.iter().map(read).collect::<Result<_, _>>()?, served))
    }

    /// Carries state across a reload. A webhook with the same name keeps its counters. If its URL
    /// is also the same, it keeps its queue, pause and requests in flight.
    pub(super) fn inherit(&mut self, before: &Self) {
        for new in &mut self.0 {
            let Some(old) = before.0.iter().find(|old| old.name == new.name) else { continue };
            new.health = Arc::clone(&old.health);
            if new.url == old.url {
                new.key = old.key;
            }
        }
    }

    /// Finds a merchant's webhook. One that names the merchant overrides one for all merchants.
    fn find(&self, mch_id: &MchId) -> Option<&Webhook> {
        let covering = self.0.iter().filter(|it| it.merchants.covers(mch_id));
        covering.min_by_key(|it| it.merchants == Merchants::All)
    }
}

impl Webhook {
    fn read(section: &WebhookSection) -> Result<Self, HttpError> {
        static NEXT_KEY: AtomicU64 = AtomicU64::new(0);
        Ok(Self {
            name: section.name.clone(),
            health: Arc::default(),
            key: Key::File(NEXT_KEY.fetch_add(1, Ordering::Relaxed)),
            url: section.url.clone(),
            merchants: section.merchants.clone(),
            target: Arc::new(Target::for_file(section)?),
        })
    }

    /// Events that wait for the end of a pause count towards a stall.
    fn note_pause(&self, queues: &Queues<Receipt>) {
        if let Some(until) = queues.paused_until(self.key).filter(|_| queues.has_waiting(self.key))
        {
            self.health.stall().extend_to(until);
        }
    }
}

struct FileSource<'a> {
    webhooks: &'a Webhooks,
    list: Arc<Targets>,
}

/// Runs the deliveries. Every reload subscribes again, and the sites then offer all waiting events
/// at once, including those that had no webhook or were in a long pause.
pub(super) async fn run(server: Arc<ApiServer>) {
    let mut lists = server.webhooks.list.subscribe();
    // Each webhook's pace is the only limit.
    let mut dispatcher = Dispatcher::new(usize::MAX);
    loop {
        let list = lists.borrow_and_update().clone();
        let mut source = FileSource { webhooks: &server.webhooks, list };
        source.prepare(&mut dispatcher.queues);
        tokio::select! {
            () = subscribe(&server, &mut dispatcher, &mut source) => {}
            // The channel lives as long as `server`.
            _ = lists.changed() => {}
        }
    }
}

/// Runs one subscription to its end.
async fn subscribe(server: &ApiServer, dispatcher: &mut Dispatcher, source: &mut FileSource<'_>) {
    if source.list.0.is_empty() {
        // Do not subscribe: the sites would send here some events that other gateways could
        // deliver.
        return std::future::pending().await;
    }
    let client = server.client.acquire_now();
    let subscribed = client.subscribe(SUBSCRIBE_MAX).await;
    // Holding the client would keep it alive after it has been replaced.
    drop(client);
    match subscribed {
        Ok(events) => dispatcher.deliver(server, source, events).await,
        Err(error) => {
            warn!("cannot subscribe to webhook events, will retry: {error}");
            sleep(RESUBSCRIBE_PAUSE).await;
        }
    }
}

impl FileSource<'_> {
    fn prepare(&self, queues: &mut Queues<Receipt>) {
        let now = Instant::now();
        queues.restart(|key| self.list.0.iter().any(|it| it.key == key));
        for webhook in &self.list.0 {
            queues.set_target(webhook.key, Arc::clone(&webhook.target), now);
            webhook.health.stall().renew(now);
        }
        self.webhooks.uncovered().renew(now);
    }

    /// Records an event without a webhook, which stays in the sites' outbox.
    fn note_uncovered(&self, event: &Event) {
        if age(event) < UNCOVERED_FROM {
            return;
        }
        let (mut uncovered, now) = (self.webhooks.uncovered(), Instant::now());
        if !uncovered.is_active(now) {
            warn!(
                "merchant {} has pending events, but no webhook is configured for it",
                event.mch_id
            );
        }
        uncovered.expect_retry(age(event), now);
    }
}

impl Source for FileSource<'_> {
    const REPORTS: bool = false;

    /// One full queue must not hold up the other webhooks.
    fn has_space(&self, queues: &Queues<Receipt>) -> bool {
        self.list.0.iter().any(|it| queues.has_space(it.key))
    }

    fn enqueue(&self, queues: &mut Queues<Receipt>, event: &WithParts<Event>, receipt: Receipt) {
        let Some(webhook) = self.list.find(&event.reply.mch_id) else {
            return self.note_uncovered(&event.reply);
        };
        if !queues.add(webhook.key, event.into(), receipt, Instant::now()) {
            webhook.health.deferred.add(1);
        }
        webhook.note_pause(queues);
    }

    fn finish(
        &mut self,
        queues: &mut Queues<Receipt>,
        mut job: Job,
        outcome: &Outcome,
    ) -> Option<Receipt> {
        let (key, event, now) = (job.key, job.payload.event, Instant::now());
        let Some(webhook) = self.list.0.iter().find(|it| it.key == key) else {
            return queues.finish(job, outcome, now);
        };
        let Webhook { name, health, .. } = webhook;
        if outcome.is_delivered() {
            health.on_delivered(name, now);
        } else {
            health.on_failed(name, outcome, now);
            health.stall().expect_retry(age(&event), now);
            let begins_pause = outcome.pause.is_some() && queues.paused_until(key).is_none();
            health.pauses.add(begins_pause.into());
            // Do not retry at this webhook if a reload has moved the merchant to another.
            if self.list.find(&event.mch_id).is_none_or(|it| it.key != key) {
                job.retries = 0;
            }
        }
        let receipt = queues.finish(job, outcome, now);
        webhook.note_pause(queues);
        receipt
    }

    fn on_rejected(code: Code) {
        warn!("a site rejected the HTTP API server's event subscription: {}", code.name());
    }

    fn close_idle(&self, now: Instant) {
        self.list.0.iter().for_each(|it| it.target.sender.close_idle(now));
    }
}
