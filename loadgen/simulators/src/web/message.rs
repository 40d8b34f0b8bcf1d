//! Requests, answers and notices, as they pass between a service and its sockets.
//!
//! Plain data.

use super::book::Place;
use hyper::HeaderMap;
use std::time::{Duration, Instant};

/// The error page of a proxy in front of a service that is away.
const BAD_GATEWAY: &str = "<html><head><title>502 Bad Gateway</title></head></html>";

/// The moment at which a request is judged.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    pub(crate) at: Instant,
    /// The wall clock.
    pub unix_ms: u64,
}

/// A request as it came.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub(crate) method: &'a str,
    /// Path and query, as they were sent.
    pub(crate) url: &'a str,
    pub(crate) headers: &'a HeaderMap,
    /// As it was received.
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

/// An answer, ready to leave.
#[derive(Clone, Debug)]
pub struct Reply {
    pub(crate) status: u16,
    /// With `Content-Type`.
    pub(crate) headers: Headers,
    pub(crate) body: Vec<u8>,
}

impl Reply {
    /// A response with this body.
    pub fn new(status: u16, content_type: &str, body: impl Into<Vec<u8>>) -> Self {
        Self { status, headers: vec![("Content-Type", content_type.to_owned())], body: body.into() }
    }

    /// What a proxy answers while the service behind it is away.
    pub(crate) fn bad_gateway() -> Self {
        Self::new(502, "text/html", BAD_GATEWAY)
    }

    /// The body, which must be text.
    #[cfg(test)]
    pub(crate) fn text(self) -> String {
        String::from_utf8(self.body).unwrap()
    }
}

/// The service's reaction to a request.
#[derive(Debug)]
pub enum Answer {
    /// A reply, sent after this delay.
    Reply(Reply, Duration),
    /// No reply is sent.
    Lost {
        /// The connection ends.
        ends: bool,
    },
}

/// A notice on its way.
#[derive(Clone, Debug)]
pub(crate) struct Notice {
    pub(crate) url: String,
    /// The order or refund that it tells of.
    pub(crate) place: Place,
    /// What every attempt says. The service signs it anew for each.
    pub(crate) content: String,
    /// Random bits that choose the flaw of a forged notice, which the merchant must reject.
    pub(crate) forged: Option<u64>,
    /// Selects the faults that hit it.
    pub(crate) number: u64,
    /// Attempts until now.
    pub(crate) tries: u8,
}
