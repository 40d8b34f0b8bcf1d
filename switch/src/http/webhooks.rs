//! Outcome events, sent to the merchants' webhooks as Standard Webhooks defines it.
//!
//! The switch's outbox is the only store of events. An event is acknowledged when a webhook answers
//! with a 2xx. Otherwise it is redelivered, with growing pauses.

use super::front::Front;
use super::message::Message;
use crate::config::http::Merchants;
use crate::config::webhooks::WebhookSection;
use bytes::Bytes;
use data_encoding::BASE64;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{CONTENT_TYPE, USER_AGENT};
use hyper::{Request, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use protocol::client::{ClientError, Subscription};
use protocol::id::MchId;
use protocol::message::Event;
use protocol::sign::HmacKey;
use rustls::crypto::aws_lc_rs::default_provider;
use std::collections::HashSet;
use std::fmt::Write;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// Limits per webhook on requests in flight and on waiting events, so that a slow webhook holds up
/// no other. An event that finds no room is redelivered later.
const REQUESTS_MAX: usize = 64;
const WAITING_MAX: usize = 4_096;
/// How long a webhook may take. The sites repeat an event later than that.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Limits for reading an answer's body, which is read only so that the connection can be reused.
const BODY_MAX: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
const SUBSCRIBE_MAX: Duration = Duration::from_secs(60);
/// Pause between subscriptions.
const PAUSE: Duration = Duration::from_secs(1);

/// The webhooks of a front, with their connections.
pub(super) struct Webhooks {
    list: Vec<Arc<Webhook>>,
    http: Http,
}

type Http = HttpClient<HttpsConnector<HttpConnector>, Full<Bytes>>;

struct Webhook {
    name: String,
    url: Uri,
    key: HmacKey,
    merchants: Merchants,
    room: Arc<Semaphore>,
    turns: Semaphore,
    taken: AtomicU64,
    not_taken: AtomicU64,
    /// Whether the last delivery failed. Only changes are logged.
    is_failing: AtomicBool,
}

impl Webhooks {
    /// # Errors
    /// The system has no certificate authorities, and a webhook needs them.
    pub(super) fn new(sections: &[WebhookSection]) -> io::Result<Self> {
        let list = sections.iter().map(|section| Arc::new(Webhook::new(section))).collect();
        let is_secure = sections.iter().any(|one| one.url.0.scheme_str() == Some("https"));
        let http = HttpClient::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(REQUESTS_MAX)
            .build(connector(is_secure)?);
        Ok(Self { list, http })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The webhook of a merchant: one that names it comes before one for all.
    fn of(&self, mch_id: &MchId) -> Option<&Arc<Webhook>> {
        let covering = self.list.iter().filter(|webhook| webhook.merchants.cover(mch_id));
        covering.min_by_key(|webhook| webhook.merchants == Merchants::All)
    }

    pub(super) fn render(&self, text: &mut String) {
        if self.is_empty() {
            return;
        }
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "# HELP payswitch_http_webhooks_total Events sent to webhooks: taken with a 2xx, or not.\n\
             # TYPE payswitch_http_webhooks_total counter"
        );
        for webhook in &self.list {
            let results = [("taken", &webhook.taken), ("not_taken", &webhook.not_taken)];
            for (result, count) in results {
                let (name, count) = (&webhook.name, count.load(Ordering::Relaxed));
                let labels = format!("webhook=\"{name}\",result=\"{result}\"");
                let _ = writeln!(text, "payswitch_http_webhooks_total{{{labels}}} {count}");
            }
        }
    }
}

fn connector(is_secure: bool) -> io::Result<HttpsConnector<HttpConnector>> {
    let builder = HttpsConnectorBuilder::new();
    let builder = match is_secure {
        true => builder.with_provider_and_native_roots(default_provider())?,
        false => {
            let tls = rustls::ClientConfig::builder_with_provider(Arc::new(default_provider()))
                .with_safe_default_protocol_versions()
                .map_err(io::Error::other)?
                .with_root_certificates(rustls::RootCertStore::empty());
            builder.with_tls_config(tls.with_no_client_auth())
        }
    };
    // The configuration allows http on loopback addresses only.
    Ok(builder.https_or_http().enable_http1().build())
}

/// Passes events on for as long as the front runs.
pub(super) async fn run(front: Arc<Front>) {
    loop {
        let client = front.way.client_now();
        let subscribed = client.subscribe(SUBSCRIBE_MAX).await;
        // Holding the client would keep it alive after it has been replaced.
        drop(client);
        match subscribed {
            Ok(events) => pass_on(&front.webhooks, events).await,
            Err(error) => warn!("no events for webhooks: {error}"),
        }
        sleep(PAUSE).await;
    }
}

/// Sends events until their client is gone.
async fn pass_on(webhooks: &Webhooks, mut events: Subscription) {
    let mut sending = JoinSet::new();
    let mut under_way = HashSet::new();
    loop {
        tokio::select! {
            event = events.next() => match event {
                Ok(event) => {
                    // An event of another front's merchant stays in the switch's outbox.
                    let Some(webhook) = webhooks.of(&event.mch_id) else { continue };
                    let Ok(room) = Arc::clone(&webhook.room).try_acquire_owned() else { continue };
                    // Skip a redelivery of an event that is still being sent.
                    if under_way.insert(event.event_id) {
                        let (webhook, http) = (Arc::clone(webhook), webhooks.http.clone());
                        sending.spawn(async move {
                            let _room = room;
                            (event.event_id, webhook.send(&http, &event).await)
                        });
                    }
                }
                Err(ClientError::Refused(code)) => {
                    warn!("a site does not tell the HTTP front events: {}", code.name());
                }
                Err(_) => return,
            },
            Some(Ok((event_id, is_taken))) = sending.join_next() => {
                under_way.remove(&event_id);
                if is_taken {
                    // If this fails, the event is redelivered, and receivers deduplicate by its id.
                    let _ = events.acknowledge(event_id).await;
                }
            }
        }
    }
}

impl Webhook {
    fn new(section: &WebhookSection) -> Self {
        Self {
            name: section.name.clone(),
            url: section.url.0.clone(),
            key: HmacKey::new(section.secret.expose()),
            merchants: section.merchants.clone(),
            room: Arc::new(Semaphore::new(WAITING_MAX)),
            turns: Semaphore::new(REQUESTS_MAX),
            taken: AtomicU64::new(0),
            not_taken: AtomicU64::new(0),
            is_failing: AtomicBool::new(false),
        }
    }

    /// Sends an event; whether it was taken.
    async fn send(&self, http: &Http, event: &Event) -> bool {
        // The semaphore is never closed.
        let _turn = self.turns.acquire().await;
        let asking = async {
            let answer = http.request(self.request(event)).await.map_err(|error| {
                // hyper's own message is generic. Its source names the actual failure.
                let cause = std::error::Error::source(&error);
                cause.map_or_else(|| error.to_string(), ToString::to_string)
            })?;
            let status = answer.status();
            let body = Limited::new(answer.into_body(), BODY_MAX).collect();
            drop(timeout(BODY_TIMEOUT, body).await);
            if status.is_success() { Ok(()) } else { Err(format!("it answered {status}")) }
        };
        let answer = timeout(ANSWER_MAX, asking).await;
        self.note(answer.unwrap_or_else(|_| Err("no answer within 10 s".to_owned())))
    }

    fn request(&self, event: &Event) -> Request<Full<Bytes>> {
        // Texts and numbers always serialise.
        let body = serde_json::to_vec(&Message::of(event)).unwrap_or_default();
        let (id, now) = (event.event_id, SystemTime::now().duration_since(UNIX_EPOCH));
        let timestamp = now.map_or(0, |now| now.as_secs());
        let signed = [format!("{id}.{timestamp}.").as_bytes(), &body].concat();
        let signature = format!("v1,{}", BASE64.encode(self.key.sign(&signed).as_ref()));
        let mut request = Request::new(Full::new(Bytes::from(body)));
        *request.method_mut() = hyper::Method::POST;
        *request.uri_mut() = self.url.clone();
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, hyper::header::HeaderValue::from_static("application/json"));
        headers.insert(USER_AGENT, hyper::header::HeaderValue::from_static("payswitch"));
        headers.insert("webhook-id", id.into());
        headers.insert("webhook-timestamp", timestamp.into());
        if let Ok(signature) = signature.parse() {
            headers.insert("webhook-signature", signature);
        }
        request
    }

    /// Counts an answer, and says when a webhook begins or ceases to fail.
    fn note(&self, answer: Result<(), String>) -> bool {
        let is_taken = answer.is_ok();
        let count = if is_taken { &self.taken } else { &self.not_taken };
        count.fetch_add(1, Ordering::Relaxed);
        let was_failing = self.is_failing.swap(!is_taken, Ordering::Relaxed);
        match answer {
            Ok(()) if was_failing => info!("webhook {} takes events again", self.name),
            Err(why) if !was_failing => {
                warn!("webhook {} takes no event: {why}; the switch sends it again", self.name);
            }
            _ => {}
        }
        is_taken
    }
}
