//! How a request to a webhook ended, and why.

use crate::egress::{EgressError, EgressErrorKind};
use hyper::StatusCode;
use hyper::header::{DATE, HeaderMap, RETRY_AFTER};
use hyper::http::response::Parts;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use protocol::message::{DeliveryAttempt, DeliveryCause, DeliveryResult};
use rustls::CertificateError;
use std::error::Error;
use std::time::Duration;
use std::{fmt, io};

pub(super) struct Outcome {
    pub(super) attempt: DeliveryAttempt,
    pub(super) cause: Option<DeliveryCause>,
    /// The pause that the receiver requests, or zero if it names no length.
    pub(super) pause: Option<Duration>,
    /// The text for the log. It never contains the URL's path, which may be secret.
    detail: String,
}

/// Why there was no response.
pub(super) struct Failure {
    result: DeliveryResult,
    cause: Option<DeliveryCause>,
    detail: String,
}

impl Outcome {
    pub(super) fn new(
        event_id: u64,
        at_ms: u64,
        duration: Duration,
        response: Result<Parts, Failure>,
    ) -> Self {
        let duration_ms = duration.as_millis() as u32;
        let attempt =
            |result, status| DeliveryAttempt { event_id, at_ms, duration_ms, status, result };
        match response {
            Ok(Parts { status, headers, .. }) => {
                let (result, pause) = match status.is_success() {
                    true => (DeliveryResult::Delivered, None),
                    false => (DeliveryResult::Rejected, pause(status, &headers, Timestamp::now())),
                };
                let attempt = attempt(result, status.as_u16());
                Self { attempt, cause: None, pause, detail: String::new() }
            }
            Err(Failure { result, cause, detail }) => {
                Self { attempt: attempt(result, 0), cause, pause: None, detail }
            }
        }
    }

    pub(super) fn is_delivered(&self) -> bool {
        self.attempt.result == DeliveryResult::Delivered
    }

    /// Whether the receiver may have seen the event.
    pub(super) fn is_sent(&self) -> bool {
        use DeliveryResult::{AddressBlocked, Connect, Dns, Tls};
        !matches!(self.attempt.result, AddressBlocked | Connect | Dns | Tls)
    }
}

/// The text begins with what `admin merchant webhook attempts` shows.
impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (result, detail) = (self.attempt.result.name(), &self.detail);
        match (self.attempt.status, self.cause) {
            (0, Some(cause)) => write!(f, "{result} ({}): {detail}", cause.name()),
            (0, None) => write!(f, "{result}: {detail}"),
            (status, _) => write!(f, "{result} ({status})"),
        }
    }
}

impl Failure {
    pub(super) fn new(result: DeliveryResult, detail: impl fmt::Display) -> Self {
        Self { result, cause: None, detail: detail.to_string() }
    }

    pub(super) fn blocked() -> Self {
        Self::new(DeliveryResult::AddressBlocked, "the address is not allowed")
    }

    pub(super) fn connect(error: EgressError, is_proxied: bool) -> Self {
        let cause = match error.kind {
            EgressErrorKind::Tunnel => DeliveryCause::ProxyRejected,
            EgressErrorKind::Timeout if is_proxied => DeliveryCause::ProxyTimeout,
            _ if is_proxied => DeliveryCause::ProxyUnreachable,
            EgressErrorKind::Lookup => return Self::new(DeliveryResult::Dns, error.message),
            EgressErrorKind::Refused => DeliveryCause::Refused,
            EgressErrorKind::Timeout => DeliveryCause::Timeout,
            EgressErrorKind::Other => DeliveryCause::Unreachable,
        };
        Self { result: DeliveryResult::Connect, cause: Some(cause), detail: error.message }
    }

    pub(super) fn tls(error: io::Error) -> Self {
        let cause = match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidCertificate(invalid)) => Some(certificate_cause(invalid)),
            _ => None,
        };
        Self { cause, ..Self::new(DeliveryResult::Tls, error) }
    }
}

impl From<hyper::Error> for Failure {
    fn from(error: hyper::Error) -> Self {
        // hyper's own message is generic.
        Self::new(DeliveryResult::Broken, error.source().unwrap_or(&error))
    }
}

fn certificate_cause(error: &CertificateError) -> DeliveryCause {
    use CertificateError as E;
    match error {
        E::Expired | E::ExpiredContext { .. } => DeliveryCause::CertificateExpired,
        E::NotValidYet | E::NotValidYetContext { .. } => DeliveryCause::CertificateNotYetValid,
        E::NotValidForName | E::NotValidForNameContext { .. } => {
            DeliveryCause::CertificateWrongName
        }
        _ => DeliveryCause::CertificateUntrusted,
    }
}

/// Returns the pause requested by status 429, or by `Retry-After` in seconds or as a date.
fn pause(status: StatusCode, headers: &HeaderMap, now: Timestamp) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |text: &str| DateTimeParser::new().parse_timestamp(text).ok();
    let requested = text(RETRY_AFTER).and_then(|after| {
        if let Ok(seconds) = after.parse() {
            return Some(Duration::from_secs(seconds));
        }
        // A date is relative to the receiver's clock.
        let left = date(after)?.duration_since(text(DATE).and_then(date).unwrap_or(now));
        Some(left.try_into().unwrap_or_default())
    });
    requested.or((status == StatusCode::TOO_MANY_REQUESTS).then_some(Duration::ZERO))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_429_or_retry_after_requests_a_pause() {
        const NOW: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
        const LATER: &str = "Sun, 06 Nov 1994 08:50:07 GMT";
        let cases = [
            (500, None, None, None),
            (503, None, None, None),
            (503, Some("soon"), None, None),
            (429, None, None, Some(0)),
            (429, Some("-1"), None, Some(0)),
            (429, Some("7"), None, Some(7)),
            (503, Some("120"), None, Some(120)),
            (503, Some(LATER), None, Some(30)),
            (503, Some(LATER), Some("Sun, 06 Nov 1994 08:50:02 GMT"), Some(5)),
            (503, Some(NOW), Some(LATER), Some(0)),
        ];
        let now = DateTimeParser::new().parse_timestamp(NOW).unwrap();
        for (status, after, date, expected) in cases {
            let headers = [(RETRY_AFTER, after), (DATE, date)].into_iter();
            let headers = headers.filter_map(|(name, value)| Some((name, value?.parse().ok()?)));
            let found = pause(StatusCode::from_u16(status).unwrap(), &headers.collect(), now);
            assert_eq!(found, expected.map(Duration::from_secs), "{status} {after:?} {date:?}");
        }
    }
}
