//! The requests, responses and callbacks that pass between a simulator and its HTTP server.

use super::book::BookIndex;
use hyper::HeaderMap;
use std::time::{Duration, Instant};

/// The error page of a proxy whose provider is unreachable.
const BAD_GATEWAY: &str = "<html><head><title>502 Bad Gateway</title></head></html>";

/// The time at which a request is handled, on the monotonic and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    pub(crate) at: Instant,
    /// The wall clock.
    pub unix_ms: u64,
}

/// A received HTTP request.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub(crate) method: &'a str,
    /// Path and query, as they were sent.
    pub(crate) url: &'a str,
    pub(crate) headers: &'a HeaderMap,
    /// The raw body.
    pub body: &'a [u8],
}

impl<'a> Request<'a> {
    /// A header's value; empty if it is missing.
    pub(crate) fn header(&self, name: &str) -> &'a str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

/// Headers by name.
pub type Headers = Vec<(&'static str, String)>;

/// An HTTP response.
#[derive(Clone, Debug)]
pub struct Reply {
    pub(crate) status: u16,
    /// The headers, including `Content-Type`.
    pub(crate) headers: Headers,
    pub(crate) body: Vec<u8>,
}

impl Reply {
    /// A response with this body.
    pub fn new(status: u16, content_type: &str, body: impl Into<Vec<u8>>) -> Self {
        Self { status, headers: vec![("Content-Type", content_type.to_owned())], body: body.into() }
    }

    /// Returns a proxy's response for an unreachable provider.
    pub(crate) fn bad_gateway() -> Self {
        Self::new(502, "text/html", BAD_GATEWAY)
    }

    /// The body, which must be text.
    #[cfg(test)]
    pub(crate) fn text(self) -> String {
        String::from_utf8(self.body).unwrap()
    }
}

/// What the server does about a request: reply, or stay silent.
#[derive(Debug)]
pub enum Reaction {
    /// A reply, sent after this delay.
    Reply(Reply, Duration),
    /// No reply is sent.
    Lost {
        /// Whether the connection is closed at once, instead of hanging.
        closes: bool,
    },
}

/// A callback that is waiting to be delivered to a merchant.
#[derive(Clone, Debug)]
pub(crate) struct Callback {
    pub(crate) url: String,
    /// The order or refund that it reports.
    pub(crate) index: BookIndex,
    /// The unsigned content, which the provider signs again for each attempt.
    pub(crate) content: String,
    /// Random bits that choose the flaw of a forged callback, which the merchant must reject.
    pub(crate) forged: Option<u64>,
    /// The hash of the order or refund ID, which selects the callback's faults.
    pub(crate) hash: u64,
    /// The number of attempts so far.
    pub(crate) tries: u8,
}
