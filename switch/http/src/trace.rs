//! Request IDs, and the log of rejected requests.
//!
//! Only validated IDs are logged. A query, a body or an error's detail may contain secrets.

use axum::http::uri::PathAndQuery;
use axum::http::{HeaderName, HeaderValue, Request};
use axum::response::Response;
use data_encoding::HEXLOWER;
use protocol::id::{MchId, OutTradeNo};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use switch_base::queues::card::contains_card_number;
use switch_channel::percent;
use tracing::info;

static REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

const ID_MAX: usize = 128;
/// The log limit for each error code, so that a flood of one does not hide the others.
const LOGGED_PER_WINDOW: u32 = 10;
const WINDOW: Duration = Duration::from_secs(1);

/// A response extension: the error's code.
#[derive(Clone, Copy)]
pub(super) struct Rejected(pub(super) &'static str);

/// The parts of a request that are kept for logging. They share the connection's read buffer.
pub(super) struct Trace {
    id: Option<HeaderValue>,
    parent: Option<HeaderValue>,
    target: Option<PathAndQuery>,
}

impl Trace {
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let id = request.headers().get(&REQUEST_ID).filter(|id| {
            (1..=ID_MAX).contains(&id.len()) && id.as_bytes().iter().all(u8::is_ascii_graphic)
        });
        Self {
            id: id.cloned(),
            parent: request.headers().get(&TRACEPARENT).cloned(),
            target: request.uri().path_and_query().cloned(),
        }
    }
}

#[derive(Default)]
pub(super) struct Tracer {
    /// The key that hashes a counter into request IDs. A plain counter would reveal the traffic
    /// volume.
    key: RandomState,
    created: AtomicU64,
    /// The log's rate limit for each error code.
    windows: Mutex<BTreeMap<&'static str, Window>>,
}

struct Window {
    start: Instant,
    logged: u32,
    suppressed: u64,
}

impl Tracer {
    /// Adds the request ID to the response, and logs a rejection.
    pub(super) fn finish(&self, mut trace: Trace, response: &mut Response) {
        let Some(id) = trace.id.take().or_else(|| self.new_id()) else { return };
        if let Some(&Rejected(code)) = response.extensions().get::<Rejected>() {
            self.log(&trace, &id, response.status().as_u16(), code);
        }
        response.headers_mut().insert(&REQUEST_ID, id);
    }

    fn new_id(&self) -> Option<HeaderValue> {
        let count = self.created.fetch_add(1, Ordering::Relaxed);
        let halves = [count, !count].map(|half| self.key.hash_one(half).to_le_bytes());
        let mut hex = [0; 32];
        HEXLOWER.encode_mut(halves.as_flattened(), &mut hex);
        HeaderValue::from_bytes(&hex).ok()
    }

    #[cold]
    fn log(&self, trace: &Trace, id: &HeaderValue, status: u16, code: &'static str) {
        let Some(suppressed) = self.admit(code, Instant::now()) else { return };
        let (merchant, order) = path_ids(trace.target.as_ref().map_or("", PathAndQuery::path));
        let request_id = id.to_str().ok().filter(|id| !contains_card_number(id.as_bytes(), b""));
        info!(
            request_id,
            trace_id = trace.parent.as_ref().and_then(|it| trace_id(it.to_str().ok()?)),
            merchant = merchant.as_ref().map(MchId::as_str),
            order = order.as_ref().map(OutTradeNo::as_str),
            status,
            code,
            suppressed = (suppressed > 0).then_some(suppressed),
            "HTTP error response"
        );
    }

    /// If a message may be logged, returns how many were suppressed since the code's last one.
    fn admit(&self, code: &'static str, now: Instant) -> Option<u64> {
        let mut windows = self.windows.lock().unwrap_or_else(PoisonError::into_inner);
        let window = windows.entry(code).or_insert(Window { start: now, logged: 0, suppressed: 0 });
        if now >= window.start + WINDOW {
            (window.start, window.logged) = (now, 0);
        }
        if window.logged == LOGGED_PER_WINDOW {
            window.suppressed += 1;
            return None;
        }
        window.logged += 1;
        Some(std::mem::take(&mut window.suppressed))
    }
}

/// Parses the merchant ID and order ID of `/v1/COLLECTION/MERCHANT/ORDER`.
fn path_ids(path: &str) -> (Option<MchId>, Option<OutTradeNo>) {
    let mut segments = path.trim_matches('/').strip_prefix("v1/").unwrap_or_default().split('/');
    let has_orders = matches!(segments.next(), Some("payments" | "links"));
    let merchant = segments.next().and_then(|id| MchId::parse(id.as_bytes()).ok());
    let order = segments.next().filter(|_| has_orders).and_then(percent::decode);
    (merchant, order.and_then(|id| OutTradeNo::parse(id.as_bytes()).ok()))
}

/// Reads W3C's `VERSION-TRACE-PARENT-FLAGS`.
fn trace_id(traceparent: &str) -> Option<&str> {
    let is_hex = |text: &str| text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let mut fields = traceparent.split('-');
    let mut next = |length: usize| fields.next().filter(|it| it.len() == length && is_hex(it));
    let (version, id, ..) = (next(2)?, next(32)?, next(16)?, next(2)?);
    (version != "ff" && id.bytes().any(|digit| digit != b'0')).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_and_hides_no_other_code() {
        let (tracer, now) = (Tracer::default(), Instant::now());
        assert_eq!((0..1_000).filter_map(|_| tracer.admit("UNAUTHORISED", now)).count(), 10);
        assert_eq!(tracer.admit("INTERNAL", now), Some(0));
        assert_eq!(tracer.admit("UNAUTHORISED", now + WINDOW), Some(990));
        assert_eq!(tracer.admit("UNAUTHORISED", now + WINDOW), Some(0));
    }

    #[test]
    fn an_invalid_traceparent_has_no_trace_id() {
        let (id, zero) = ("4bf92f3577b34da6a3ce929d0e0e4736", "0".repeat(32));
        let valid = format!("00-{id}-00f067aa0ba902b7-01");
        assert_eq!(trace_id(&valid), Some(id));
        for (from, to) in [("00-", "ff-"), ("4b", "4B"), ("4b", ""), ("-01", ""), (id, &*zero)] {
            assert_eq!(trace_id(&valid.replacen(from, to, 1)), None, "{from}");
        }
    }
}
