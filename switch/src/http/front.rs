//! The state that a front's requests share: the client of the sites, the callers and the counters.

use super::books::Books;
use super::caller::Callers;
use super::counts::Counts;
use super::hold::Held;
use super::way::Way;
use super::webhooks::{Targets, Webhooks};
use crate::config::http::HttpConfig;
use crate::engine::merchant::AddressRange;
use crate::tls::Certificate;
use std::fmt::Write;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

pub(super) struct Front {
    pub(super) way: Way,
    pub(super) books: Books,
    pub(super) callers: Callers,
    /// The proxies whose `X-Forwarded-For` is believed.
    pub(super) proxies: Vec<AddressRange>,
    /// A request without an answer for this long gets a time-out error.
    pub(super) deadline: Duration,
    pub(super) counts: Counts,
    pub(super) held: Held,
    pub(super) webhooks: Webhooks,
    /// The certificates that it presents to callers and sites.
    certificates: Mutex<Vec<Certificate>>,
    stopping: watch::Sender<bool>,
}

impl Front {
    pub(super) fn new(config: &HttpConfig, way: Way, books: Books, webhooks: Targets) -> Self {
        Self {
            way,
            books,
            callers: Callers::new(config.tokens.clone()),
            proxies: config.http.proxies.clone(),
            deadline: Duration::from_millis(config.http.deadline_ms),
            counts: Counts::default(),
            held: Held::default(),
            webhooks: Webhooks::new(webhooks),
            certificates: Mutex::default(),
            stopping: watch::Sender::new(false),
        }
    }

    /// Records the certificates in use, for the metrics.
    pub(super) fn shows(&self, certificates: Vec<Certificate>) {
        *self.certificates.lock().unwrap_or_else(PoisonError::into_inner) = certificates;
    }

    /// Requests from now on are refused.
    pub(super) fn stop(&self) {
        self.stopping.send_replace(true);
    }

    pub(super) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Waits until the front stops.
    pub(super) async fn stopped(&self) {
        // The sender lives as long as `self`.
        drop(self.stopping.subscribe().wait_for(|stopping| *stopping).await);
    }

    pub(super) fn not_ready(&self) -> Option<&'static str> {
        match (self.is_stopping(), self.way.sites_up()) {
            (true, _) => Some("not ready: stopping\n"),
            (false, 0) => Some("not ready: no site can be reached\n"),
            _ => None,
        }
    }

    pub(super) fn render_metrics(&self) -> String {
        let mut text = self.counts.render();
        self.webhooks.render(&mut text);
        // Writing to a String cannot fail.
        let _ = write!(
            text,
            "# HELP payswitch_http_sites_up Sites that the front is connected to.\n\
             # TYPE payswitch_http_sites_up gauge\npayswitch_http_sites_up {}\n",
            self.way.sites_up()
        );
        let _ = write!(
            text,
            "# HELP payswitch_http_held Requests that are held until their state is final.\n\
             # TYPE payswitch_http_held gauge\npayswitch_http_held {}\n",
            self.held.count()
        );
        let name = "payswitch_http_certificate_end_timestamp_seconds";
        let _ = write!(text, "# HELP {name} When a certificate ends.\n# TYPE {name} gauge\n");
        for of in &*self.certificates.lock().unwrap_or_else(PoisonError::into_inner) {
            if let Some(ends) = of.ends {
                let _ = writeln!(text, "{name}{{shown_to=\"{}\"}} {ends}", of.audience);
            }
        }
        text
    }
}
