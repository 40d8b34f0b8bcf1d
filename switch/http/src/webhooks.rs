//! Delivers final outcomes to merchants' webhooks, following Standard Webhooks. A *file* webhook is
//! in this server's configuration, and a *stored* one is kept by the sites.
//!
//! The sites' outbox is the only store of events. An event is acknowledged when a webhook responds
//! with a 2xx. Otherwise the sites offer it again, with growing pauses.
//!
//! | file | what |
//! |---|---|
//! | `file`, `stored` | the two kinds of webhook: which one gets an event, and what is counted |
//! | `dispatcher` | the delivery loop of both |
//! | `queues`, `pace`, `backoff`, `bypass` | which event is sent when |
//! | `target` | a webhook's URL and keys; the signed request |
//! | `sender`, `trust`, `budget` | connections |
//! | `outcome` | how a request ended, and why |
//! | `acks` | acknowledgements and reports to the sites |
//! | `health`, `outage` | counters, log messages and stalls |

mod acks;
mod backoff;
mod budget;
mod bypass;
mod dispatcher;
mod file;
mod health;
mod outage;
mod outcome;
mod pace;
mod queues;
mod sender;
mod stored;
mod target;
#[cfg(test)]
mod tests;
mod trust;

pub(super) use budget::Budget;
pub(super) use file::Targets;
pub(super) use sender::Sender;

use super::api_server::ApiServer;
use crate::metrics::page::{Page, by, counter};
use crate::routes::now_ms;
use health::{Health, Stall};
use protocol::id::ShortText;
use protocol::message::{Event, Stalled};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use trust::Trust;

const RESUBSCRIBE_PAUSE: Duration = Duration::from_secs(1);

/// The server's webhooks. A reload replaces them all at once.
pub(super) struct Webhooks {
    list: watch::Sender<Arc<Targets>>,
    /// Tracks the waiting events of merchants that no webhook covers.
    uncovered: Mutex<Stall>,
    /// The counters of all stored webhooks.
    stored: Health,
}

impl Webhooks {
    pub(super) fn new(targets: Targets) -> Self {
        let list = watch::Sender::new(Arc::new(targets));
        Self { list, uncovered: Mutex::default(), stored: Health::default() }
    }

    /// Sends further events to these webhooks. Requests in flight are not affected.
    pub(super) fn replace(&self, mut targets: Targets) {
        Trust::reload_system();
        self.list.send_modify(|list| {
            targets.inherit(list);
            *list = Arc::new(targets);
        });
    }

    fn uncovered(&self) -> MutexGuard<'_, Stall> {
        self.uncovered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn by_name<'a>(&'a self, list: &'a Targets) -> impl Iterator<Item = (&'a str, &'a Health)> {
        let listed = list.0.iter().map(|it| (it.name.as_str(), &*it.health));
        // No configured name has an underscore.
        listed.chain([("_stored", &self.stored)])
    }

    /// Returns the stalled webhooks. The sites raise an alarm if a stall lasts.
    fn stalled(&self, now: Instant) -> Stalled {
        let list = self.list.borrow().clone();
        let stalled = self.by_name(&list).filter(|(_, health)| health.stall().is_active(now));
        let names = stalled.filter_map(|(name, _)| ShortText::new(name.as_bytes()));
        Stalled::new(names, self.uncovered().is_active(now))
    }

    pub(super) fn export(&self, page: &mut Page) {
        let list = self.list.borrow().clone();
        let all = by("webhook", self.by_name(&list));
        let help = "Webhook events: accepted with a 2xx, failed, or deferred at a capacity limit.";
        page.add("webhooks", help, all.each(|it| by("result", it.results())).each(counter));
        let help = "Pauses that a webhook asked for, with 429 or Retry-After.";
        page.add("webhook_pauses", help, all.each(|it| counter(it.pauses.value())));
    }
}

/// Delivers events for as long as the current runtime runs. `sender` is for stored webhooks.
pub(super) fn start(server: &Arc<ApiServer>, sender: Sender) {
    tokio::spawn(stored::run(Arc::clone(server), sender));
    tokio::spawn(file::run(Arc::clone(server)));
    tokio::spawn(report_stalls(Arc::clone(server)));
}

/// How long ago the event's payment or refund ended.
fn age(event: &Event) -> Duration {
    Duration::from_millis(now_ms().saturating_sub(event.at_ms))
}

/// Periodically reports the stalled webhooks to a site. The sites raise the alarms, because
/// operators and Prometheus watch them, and not every HTTP API server.
async fn report_stalls(server: Arc<ApiServer>) {
    loop {
        let stalled = server.webhooks.stalled(Instant::now());
        let next = Instant::now() + Stalled::REPEAT;
        if stalled != Stalled::default() {
            // The next report makes up for one that is lost.
            let _ = server.client.acquire_now().report(&stalled, Stalled::REPEAT).await;
        }
        sleep_until(next).await;
    }
}
