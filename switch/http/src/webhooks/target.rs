//! A webhook's URL and keys, prepared once for all of its requests.

use super::outcome::{Failure, Outcome};
use super::sender::{Origin, Sender};
use crate::HttpError;
use crate::config::webhooks::{WebhookSection, WebhookUrl};
use crate::message::{FullEvent, Message};
use crate::routes::now_ms;
use bytes::Bytes;
use data_encoding::BASE64;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HOST, HeaderName, HeaderValue, USER_AGENT};
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Request};
use protocol::message::Endpoint;
use protocol::sign::HmacKey;
use std::io::Write;
use std::sync::Arc;
use tokio::time::Instant;

static ID: HeaderName = HeaderName::from_static("webhook-id");
static TIMESTAMP: HeaderName = HeaderName::from_static("webhook-timestamp");
static SIGNATURE: HeaderName = HeaderName::from_static("webhook-signature");

pub(super) struct Target {
    pub(super) sender: Arc<Sender>,
    /// `None` if the URL is invalid, in which case every request fails.
    url: Option<Url>,
    /// The signing keys, each with its expiry in Unix milliseconds.
    keys: Box<[(HmacKey, u64)]>,
    /// A stored webhook's URL and the rest of its endpoint, to detect a change.
    endpoint: Option<(Box<str>, Endpoint<'static>)>,
}

struct Url {
    origin: Origin,
    host: HeaderValue,
    path: PathAndQuery,
}

impl Url {
    fn new(url: &WebhookUrl) -> Option<Self> {
        let default_port = if url.is_https() { 443 } else { 80 };
        let port = url.0.port_u16().unwrap_or(default_port);
        let host = if port == default_port { url.0.host()? } else { url.authority() };
        let path = url.0.path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string);
        Some(Self {
            origin: Origin { port, is_https: url.is_https(), host: url.host().into() },
            host: host.parse().ok()?,
            path: path.parse().ok()?,
        })
    }
}

impl Target {
    pub(super) fn for_file(section: &WebhookSection) -> Result<Self, HttpError> {
        Ok(Self {
            sender: Arc::new(Sender::for_file(section)?),
            url: Url::new(&section.url),
            keys: section.secrets().map(|it| (HmacKey::new(it.expose()), u64::MAX)).collect(),
            endpoint: None,
        })
    }

    pub(super) fn stored(endpoint: &Endpoint<'_>, sender: &Arc<Sender>) -> Self {
        let Endpoint { url, key, old_key, old_until_ms } = *endpoint;
        let keys = endpoint.keys(0).map(|key| HmacKey::new(key));
        Self {
            sender: Arc::clone(sender),
            url: url.parse::<WebhookUrl>().ok().as_ref().and_then(Url::new),
            keys: keys.zip([u64::MAX, old_until_ms]).collect(),
            endpoint: Some((url.into(), Endpoint { url: "", key, old_key, old_until_ms })),
        }
    }

    /// Whether this target was built from that endpoint.
    pub(super) fn matches(&self, other: &Endpoint<'_>) -> bool {
        self.endpoint.as_ref().is_some_and(|(url, rest)| *other == Endpoint { url, ..*rest })
    }

    pub(super) async fn send(&self, payload: &FullEvent) -> Outcome {
        let (at_ms, started) = (now_ms(), Instant::now());
        let response = match &self.url {
            Some(url) => self.sender.post(&url.origin, || self.request(url, payload, at_ms)).await,
            None => Err(Failure::blocked()),
        };
        Outcome::new(payload.event.event_id, at_ms, started.elapsed(), response)
    }

    fn request(&self, url: &Url, payload: &FullEvent, now_ms: u64) -> Request<Full<Bytes>> {
        let (id, timestamp) = (payload.event.event_id, now_ms / 1_000);
        // The body is the end of the signed text. Neither write can fail.
        let mut signed = Vec::with_capacity(512);
        let _ = write!(signed, "{id}.{timestamp}.");
        let body_start = signed.len();
        let _ = serde_json::to_writer(&mut signed, &Message::of(payload));
        let signatures = self.signatures(&signed, now_ms);

        let mut request = Request::new(Full::new(Bytes::from(signed).slice(body_start..)));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = url.path.clone().into();
        let headers = request.headers_mut();
        // hyper adds Content-Length.
        headers.reserve(7);
        headers.insert(HOST, url.host.clone());
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(USER_AGENT, HeaderValue::from_static("payswitch"));
        headers.insert(&ID, id.into());
        headers.insert(&TIMESTAMP, timestamp.into());
        if let Ok(signatures) = HeaderValue::try_from(signatures) {
            headers.insert(&SIGNATURE, signatures);
        }
        request
    }

    fn signatures(&self, signed: &[u8], now_ms: u64) -> String {
        let mut text = String::with_capacity(48 * self.keys.len());
        for (key, _) in self.keys.iter().filter(|(_, until_ms)| now_ms < *until_ms) {
            text.push_str(if text.is_empty() { "v1," } else { " v1," });
            BASE64.encode_append(key.sign(signed).as_ref(), &mut text);
        }
        text
    }
}
