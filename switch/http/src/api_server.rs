//! The state that the HTTP API server's requests share: site clients, callers and metrics.

use super::books::Books;
use super::caller::Callers;
use super::checkout::Checkout;
use super::hold::Limiter;
use super::request_metrics::RequestMetrics;
use super::server::Slots;
use super::site_client::SiteClient;
use super::webhooks::{Targets, Webhooks};
use crate::config::http::HttpConfig;
use crate::engine::merchant::AddressRange;
use crate::metrics::Counter;
use crate::metrics::page::{Page, by, counter, flag, gauge};
use crate::tls::Certificate;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

pub(super) struct ApiServer {
    pub(super) client: SiteClient,
    pub(super) books: Books,
    pub(super) callers: Callers,
    /// The proxies whose `X-Forwarded-For` is trusted.
    pub(super) proxies: Vec<AddressRange>,
    pub(super) metrics_from: Vec<AddressRange>,
    /// How long a request waits for a site's response before it times out.
    pub(super) deadline: Duration,
    pub(super) metrics: RequestMetrics,
    /// The payments that [`shedding`](super::shedding) has rejected.
    pub(super) shed: Counter,
    pub(super) held_requests: Limiter,
    /// The queries that sites may be holding, including those whose callers have left.
    pub(super) long_polls: Limiter,
    pub(super) webhooks: Webhooks,
    pub(super) checkout: Option<Arc<Checkout>>,
    /// The certificates that the server presents to callers and sites.
    certificates: Mutex<Vec<Certificate>>,
    slots: Arc<Slots>,
    stopping: watch::Sender<bool>,
}

impl ApiServer {
    pub(super) fn new(
        config: &HttpConfig,
        client: SiteClient,
        books: Books,
        webhooks: Targets,
        slots: Arc<Slots>,
        checkout: Option<Arc<Checkout>>,
    ) -> Self {
        Self {
            client,
            books,
            callers: Callers::new(config.tokens.clone()),
            proxies: config.http.proxies.clone(),
            metrics_from: config.http.metrics_from.clone(),
            deadline: Duration::from_millis(config.http.deadline_ms),
            metrics: RequestMetrics::default(),
            shed: Counter::default(),
            held_requests: Limiter::for_connections(slots.total),
            long_polls: Limiter::for_connections(slots.total),
            slots,
            checkout,
            webhooks: Webhooks::new(webhooks),
            certificates: Mutex::default(),
            stopping: watch::Sender::new(false),
        }
    }

    /// Records the certificates in use, for the metrics.
    pub(super) fn set_certificates(&self, certificates: Vec<Certificate>) {
        *self.certificates.lock().unwrap_or_else(PoisonError::into_inner) = certificates;
    }

    /// Rejects all further requests.
    pub(super) fn stop(&self) {
        self.stopping.send_replace(true);
    }

    pub(super) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Waits until the server begins to stop.
    pub(super) async fn stopped(&self) {
        // The sender lives as long as `self`.
        drop(self.stopping.subscribe().wait_for(|stopping| *stopping).await);
    }

    pub(super) fn not_ready(&self) -> Option<&'static str> {
        match (self.is_stopping(), self.client.sites_up()) {
            (true, _) => Some("not ready: stopping\n"),
            (false, 0) => Some("not ready: no site can be reached\n"),
            _ if !self.client.reaches_leader() => {
                Some("not ready: no connected site reaches a leader\n")
            }
            _ => None,
        }
    }

    /// Returns the metrics as Prometheus text. A server inside a site adds the label `site`.
    pub(super) fn render_metrics(&self, site: Option<u16>) -> String {
        let (mut page, mut text) = (Page::new("payswitch_http", site), String::new());
        self.metrics.export(&mut page);
        self.webhooks.export(&mut page);
        self.export(&mut page);
        page.write(&mut text);
        text
    }

    fn export(&self, page: &mut Page) {
        let help = "Sites that the HTTP API server is connected to.";
        page.add("sites_up", help, gauge(self.client.sites_up()));
        let help = "Long-polling requests that are waiting for a final state.";
        page.add("held", help, gauge(self.held_requests.count()));
        page.add("connections", "Open client connections.", gauge(self.slots.in_use()));
        page.add("connections_max", "The limit on client connections.", gauge(self.slots.total));
        let help = "Connections that were closed at the limit.";
        page.add("connections_refused", help, counter(self.slots.rejected()));
        let help = "Payments that the server rejected itself, because it was overloaded.";
        page.add("shed", help, counter(self.shed.value()));
        if let Some(checkout) = &self.checkout {
            let help = "Open connections of payers.";
            page.add("checkout_connections", help, gauge(checkout.slots.in_use()));
            let help = "Requests and connections of payers that were rejected at a limit.";
            let limited = checkout.limited.load(Relaxed) + checkout.slots.rejected();
            page.add("checkout_limited", help, counter(limited));
        }
        let help = "1 if WeChat rejects the checkout's own AppSecret.";
        let is_rejected = self.checkout.as_ref().is_some_and(|it| it.is_secret_rejected());
        page.add("checkout_secret_rejected", help, flag(is_rejected));
        let all = self.certificates.lock().unwrap_or_else(PoisonError::into_inner);
        let ends = by("shown_to", all.iter().filter_map(|it| Some((&it.audience, it.expiry?))));
        page.add("certificate_end_timestamp_seconds", "Certificate expiry time.", ends.each(gauge));
    }
}
