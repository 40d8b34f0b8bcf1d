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
use protocol::client::{ClientError, Receipt, Subscription};
use protocol::id::MchId;
use protocol::message::Event;
use protocol::sign::HmacKey;
use rustls::crypto::aws_lc_rs::default_provider;
use std::collections::{HashMap, VecDeque};
use std::fmt::Write;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// Limits per webhook on requests in flight and on waiting events, so that a slow webhook holds up
/// no other. An event that finds no room is redelivered later.
const REQUESTS_MAX: usize = 64;
const WAITING_MAX: usize = 131_072;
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
    taken: AtomicU64,
    not_taken: AtomicU64,
    /// Events that found no room to wait.
    deferred: AtomicU64,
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

    /// The index of a merchant's webhook: one that names it comes before one for all.
    fn of(&self, mch_id: &MchId) -> Option<usize> {
        let covering = (0..self.list.len()).filter(|at| self.list[*at].merchants.cover(mch_id));
        covering.min_by_key(|at| self.list[*at].merchants == Merchants::All)
    }

    pub(super) fn render(&self, text: &mut String) {
        if self.is_empty() {
            return;
        }
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "# HELP payswitch_http_webhooks_total Events for webhooks: taken with a 2xx, not taken, or deferred for lack of room.\n\
             # TYPE payswitch_http_webhooks_total counter"
        );
        for webhook in &self.list {
            let results = [
                ("taken", &webhook.taken),
                ("not_taken", &webhook.not_taken),
                ("deferred", &webhook.deferred),
            ];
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
    let mut deliveries = Deliveries::new(webhooks);
    loop {
        tokio::select! {
            event = events.next_with_receipt(), if deliveries.has_room() => match event {
                Ok((event, receipt)) => deliveries.add(&event, receipt),
                Err(ClientError::Refused(code)) => {
                    warn!("a site does not tell the HTTP front events: {}", code.name());
                }
                Err(_) => return,
            },
            Some(Ok(sent)) = deliveries.sending.join_next() => {
                if let Some(receipt) = deliveries.end(sent) {
                    // If this fails, the event is redelivered, and receivers deduplicate by its id.
                    let _ = events.acknowledge_receipt(receipt).await;
                }
            }
        }
    }
}

/// The events of one subscription that wait for their webhook or are being sent.
struct Deliveries<'a> {
    webhooks: &'a Webhooks,
    /// One for each webhook.
    queues: Vec<Queue>,
    /// By event id.
    receipts: HashMap<u64, Receipt>,
    sending: JoinSet<Sent>,
}

#[derive(Clone, Default)]
struct Queue {
    waiting: VecDeque<Event>,
    in_flight: usize,
}

#[derive(Clone, Copy)]
struct Sent {
    webhook: usize,
    event_id: u64,
    is_taken: bool,
}

impl<'a> Deliveries<'a> {
    fn new(webhooks: &'a Webhooks) -> Self {
        let queues = vec![Queue::default(); webhooks.list.len()];
        Self { webhooks, queues, receipts: HashMap::new(), sending: JoinSet::new() }
    }

    /// While no webhook has room the front reads nothing, and the sites keep the events. One full
    /// queue does not stop it, because that would hold up the other webhooks.
    fn has_room(&self) -> bool {
        self.queues.iter().any(|queue| queue.waiting.len() < WAITING_MAX)
    }

    fn add(&mut self, event: &Event, receipt: Receipt) {
        // An event of another front's merchant stays in the switch's outbox.
        let Some(at) = self.webhooks.of(&event.mch_id) else { return };
        if let Some(known) = self.receipts.get_mut(&event.event_id) {
            // A repeat, perhaps by a new leader.
            *known = receipt;
        } else if self.queues[at].waiting.len() >= WAITING_MAX {
            self.webhooks.list[at].deferred.fetch_add(1, Ordering::Relaxed);
        } else {
            self.receipts.insert(event.event_id, receipt);
            self.queues[at].waiting.push_back(*event);
            self.send_next(at);
        }
    }

    /// Returns the receipt of an event that its webhook took.
    fn end(&mut self, sent: Sent) -> Option<Receipt> {
        self.queues[sent.webhook].in_flight -= 1;
        self.send_next(sent.webhook);
        self.receipts.remove(&sent.event_id).filter(|_| sent.is_taken)
    }

    fn send_next(&mut self, at: usize) {
        let queue = &mut self.queues[at];
        if queue.in_flight < REQUESTS_MAX
            && let Some(event) = queue.waiting.pop_front()
        {
            queue.in_flight += 1;
            let (webhook, http) = (Arc::clone(&self.webhooks.list[at]), self.webhooks.http.clone());
            self.sending.spawn(async move {
                let is_taken = webhook.send(&http, &event).await;
                Sent { webhook: at, event_id: event.event_id, is_taken }
            });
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
            taken: AtomicU64::new(0),
            not_taken: AtomicU64::new(0),
            deferred: AtomicU64::new(0),
            is_failing: AtomicBool::new(false),
        }
    }

    /// Sends an event; whether it was taken.
    async fn send(&self, http: &Http, event: &Event) -> bool {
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
