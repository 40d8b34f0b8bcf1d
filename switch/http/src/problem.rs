//! Errors as `application/problem+json` (RFC 9457): what happened, whether money may have
//! moved, and what the caller does next.
//!
//! [`describe`] has a row for every code of the wire protocol. [`HTTP_ONLY`] lists the HTTP-only
//! codes.

use super::json::{Schema, object};
use super::reply::Payment;
use super::trace::Rejected;
use axum::body::Body;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use protocol::client::ClientError;
use protocol::code::Code;
use protocol::id::{MchId, OutTradeNo};
use serde::Serialize;
use serde_json::{Value, json};

/// The caller's next step after an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(super) enum Retry {
    /// The same request may be sent again, after `Retry-After`.
    #[serde(rename = "same")]
    Same,
    /// The same content may be sent again with a new signature.
    #[serde(rename = "signed anew")]
    SignedAnew,
    /// The request is invalid, or rejected permanently.
    #[serde(rename = "never")]
    Never,
    /// The caller sends a GET to learn the request's outcome.
    #[serde(rename = "ask first")]
    AskFirst,
}

impl Schema for Retry {
    fn schema() -> Value {
        json!({ "type": "string", "enum": [Self::Same, Self::SignedAnew, Self::Never, Self::AskFirst] })
    }
}

/// Whether this request may have moved money.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum MoneyMoved {
    No,
    Possibly,
}

impl Schema for MoneyMoved {
    fn schema() -> Value {
        json!({ "type": "string", "enum": [Self::No, Self::Possibly] })
    }
}

/// A kind of problem.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Kind {
    pub(super) code: &'static str,
    pub(super) status: u16,
    pub(super) again: Retry,
    pub(super) money: MoneyMoved,
    pub(super) title: &'static str,
}

impl Kind {
    const fn http(code: &'static str, status: u16, again: Retry, title: &'static str) -> Self {
        Self { code, status, again, money: MoneyMoved::No, title }
    }

    fn of(code: Code) -> Self {
        let (status, again, title) = describe(code);
        let money = if code.may_have_acted() { MoneyMoved::Possibly } else { MoneyMoved::No };
        Self { code: code.name(), status, again, money, title }
    }

    pub(super) fn all() -> impl Iterator<Item = Self> {
        let rejections = Code::ALL.iter().filter(|code| **code != Code::Ok);
        rejections.map(|code| Self::of(*code)).chain(HTTP_ONLY)
    }
}

pub(super) const UNAUTHORISED: Kind =
    Kind::http("UNAUTHORISED", 401, Retry::Never, "a valid API token is required");
pub(super) const OUTCOME_UNKNOWN: Kind = Kind {
    money: MoneyMoved::Possibly,
    ..Kind::http("OUTCOME_UNKNOWN", 504, Retry::Same, "no response before the deadline")
};
pub(super) const NO_RESPONSE: Kind =
    Kind::http("NO_ANSWER", 504, Retry::Same, "no response before the deadline");
pub(super) const NO_SITE: Kind =
    Kind::http("NO_SITE", 503, Retry::Same, "no site could be reached, and nothing was sent");
pub(super) const NO_SUCH_PATH: Kind =
    Kind::http("NO_SUCH_PATH", 404, Retry::Never, "there is no such path");
pub(super) const METHOD_NOT_ALLOWED: Kind =
    Kind::http("METHOD_NOT_ALLOWED", 405, Retry::Never, "this method is not allowed for this path");
pub(super) const REQUEST_TIMEOUT: Kind =
    Kind::http("REQUEST_TIMEOUT", 408, Retry::Same, "timed out reading the request body");
pub(super) const BODY_TOO_LARGE: Kind =
    Kind::http("BODY_TOO_LARGE", 413, Retry::Never, "the body exceeds 16 KiB");
pub(super) const UNSUPPORTED_ENCODING: Kind =
    Kind::http("UNSUPPORTED_ENCODING", 415, Retry::Never, "the body must not be compressed");
pub(super) const HEAD_TOO_LARGE: Kind =
    Kind::http("HEAD_TOO_LARGE", 431, Retry::Never, "the path and headers exceed 16 KiB");
pub(super) const NOT_FOUND: Kind =
    Kind::http("NOT_FOUND", 404, Retry::Never, "there is no such collection code or store");
pub(super) const NOT_POSSIBLE: Kind =
    Kind::http("NOT_POSSIBLE", 409, Retry::Never, "a limit or the current state prevents this");
pub(super) const NO_BOOKS: Kind = Kind::http(
    "NO_BOOKS",
    404,
    Retry::Never,
    "reports are not enabled: no site with books is configured for this server",
);
pub(super) const NOT_IN_BOOKS: Kind =
    Kind::http("NOT_IN_BOOKS", 404, Retry::Never, "this record is no longer stored in the books");
pub(super) const BOOKS_UNAVAILABLE: Kind =
    Kind::http("BOOKS_UNAVAILABLE", 503, Retry::Same, "reports are temporarily unavailable");
pub(super) const OLD_HTTP: Kind =
    Kind::http("OLD_HTTP", 400, Retry::Never, "an export needs HTTP/1.1");

/// The errors that have no code in the wire protocol.
pub(super) const HTTP_ONLY: [Kind; 16] = [
    UNAUTHORISED,
    OUTCOME_UNKNOWN,
    NO_RESPONSE,
    NO_SITE,
    NO_SUCH_PATH,
    METHOD_NOT_ALLOWED,
    REQUEST_TIMEOUT,
    BODY_TOO_LARGE,
    UNSUPPORTED_ENCODING,
    HEAD_TOO_LARGE,
    NOT_FOUND,
    NOT_POSSIBLE,
    NO_BOOKS,
    NOT_IN_BOOKS,
    BOOKS_UNAVAILABLE,
    OLD_HTTP,
];

/// Returns a code's HTTP status, next step and title.
fn describe(code: Code) -> (u16, Retry, &'static str) {
    use Retry::{AskFirst, Never, Same, SignedAnew};
    match code {
        Code::Ok => (500, AskFirst, "internal error: the site's response has no state"),
        Code::MalformedFrame => (400, Never, "invalid protocol frame header"),
        Code::FrameTooLarge => (400, Never, "the request is too long"),
        Code::UnknownKind => (400, Never, "the sites do not support this request type"),
        Code::MalformedBody => (400, Never, "the request body is malformed"),
        Code::InvalidField => (400, Never, "a field has an invalid value"),
        Code::InvalidAmount => (400, Never, "the amount is invalid"),
        Code::UnknownMerchant => (403, Never, "there is no such merchant"),
        Code::UnknownKey => (401, SignedAnew, "the merchant has no active key with this ID"),
        Code::BadSignature => (401, SignedAnew, "the signature does not match the request"),
        Code::StaleTimestamp => {
            (401, SignedAnew, "the signature's timestamp is too far from the server's time")
        }
        Code::GatewayNotAllowed => (403, Never, "the client is not authorised for this merchant"),
        Code::AddressNotAllowed => {
            (403, Never, "this IP address is not on the merchant's allowlist")
        }
        Code::MerchantNotActive => {
            (403, Never, "the merchant's status does not allow this operation")
        }
        Code::Expired => (422, Never, "time_expire has passed, or leaves no time to pay"),
        Code::IdempotencyConflict => (409, Never, "ID already used with different parameters"),
        Code::OrderNotFound => (404, Never, "there is no such payment"),
        Code::OrderNotFinal => (409, Same, "the payment has no final outcome yet"),
        Code::NotPaid => {
            (409, Never, "the payment is not paid: there is nothing to refund or capture")
        }
        Code::OrderPaid => (409, Never, "the payment is already paid: refund it instead"),
        Code::OrderCancelling => (409, Never, "the payment is being reversed"),
        Code::HasRefund => (409, Never, "the payment has refunds or shares: refund the rest"),
        Code::RefundExceedsPaid => (422, Never, "the refunds would exceed the payment"),
        Code::RefundTooMany => (422, Never, "the payment has its maximum number of refunds"),
        Code::WindowClosed => {
            (422, Never, "it is too late to capture, refund or reverse the payment")
        }
        Code::RefundNotFound => (404, Never, "there is no such refund"),
        Code::NoRoute => (422, Never, "no channel accepts this method, currency and amount"),
        Code::SecondSignatureRequired => (422, Never, "the amount needs a second signature"),
        Code::CurrencyMismatch => (422, Never, "the currency differs from the payment's"),
        Code::RiskRejected => (422, Never, "the risk rules reject the payment"),
        Code::RateLimited => (429, Same, "the merchant's rate limit is exceeded"),
        Code::DailyCapExceeded => (429, Same, "the merchant's daily cap would be exceeded"),
        Code::SingleLimitExceeded => {
            (422, Never, "the amount exceeds the merchant's limit per payment")
        }
        Code::Overloaded => (503, Same, "the sites are overloaded"),
        Code::TooManyInFlight => (503, Same, "too many requests are in progress"),
        Code::ChannelUnavailable => (503, Same, "no provider is available"),
        Code::StorageFull => (503, Same, "new payments are rejected because a disk is full"),
        Code::CapacityReached => (503, Same, "too many open payments"),
        Code::Draining => (503, Same, "the server is stopping"),
        Code::DeadlineUnreachable => {
            (503, Same, "the request cannot be completed before its deadline")
        }
        Code::NotLeader => (503, Same, "the site that serves this merchant is unreachable"),
        Code::NoLeader => (503, Same, "no site is currently serving this merchant"),
        Code::Internal => (500, AskFirst, "internal error"),
    }
}

object! {
    /// An error response (RFC 9457).
    #[derive(Clone, Serialize)]
    struct Problem {
        /// `urn:payswitch:code:` and the code.
        r#type: Box<str>,
        /// What the code means.
        title: &'static str,
        /// The HTTP status.
        status: u16,
        /// The machine-readable error code.
        code: &'static str,
        /// Whether this request may have moved money, or conflicts with a payment that is open or
        /// paid. It says nothing else about earlier requests with the same ID: use GET for those.
        money: MoneyMoved,
        /// How to retry. `same`: send the same request. `signed anew`: sign it again first.
        /// `never`: do not retry. `ask first`: GET the outcome first.
        again: Retry,
        /// Human-readable details. The wording may change.
        #[serde(skip_serializing_if = "Option::is_none")]
        detail: Option<Box<str>>,
        /// The name of the invalid field.
        #[serde(skip_serializing_if = "Option::is_none")]
        field: Option<Box<str>>,
        /// Milliseconds to wait before a retry; `Retry-After` has it in seconds.
        #[serde(skip_serializing_if = "Option::is_none")]
        retry_after_ms: Option<u64>,
        /// The current state of the payment, if the error concerns one.
        #[serde(skip_serializing_if = "Option::is_none")]
        payment: Option<Box<Payment>>,
        /// After `IDEMPOTENCY_CONFLICT`, the payment that has this order ID, without its offer.
        /// If this is absent, the order may still be paid.
        #[serde(skip_serializing_if = "Option::is_none")]
        existing: Option<Box<Payment>>,
    }
}

/// The standard detail text of a code, if it has one.
fn advice(code: Code) -> Option<&'static str> {
    match code {
        Code::OrderNotFound | Code::RefundNotFound => {
            Some("if your PUT got no response, retry that PUT")
        }
        Code::IdempotencyConflict => Some("use GET to see what was created with this ID"),
        Code::SecondSignatureRequired => Some(
            "a token is not enough for this amount: sign the request with two of the \
             merchant's keys",
        ),
        Code::CapacityReached => Some("retry later, or ask the operator to raise the limit"),
        _ => None,
    }
}

/// The default retry delay, used when the sites give none.
const RETRY_AFTER_MS: u64 = 1_000;

const UNKNOWN: &str =
    "the outcome is unknown: retry the same request, or GET it; never use a new ID";

impl From<Kind> for Problem {
    fn from(kind: Kind) -> Self {
        let Kind { code, status, again, money, title } = kind;
        Self {
            r#type: format!("urn:payswitch:code:{code}").into(),
            title,
            status,
            code,
            money,
            again,
            detail: (money == MoneyMoved::Possibly).then(|| UNKNOWN.into()),
            field: None,
            retry_after_ms: (again == Retry::Same).then_some(RETRY_AFTER_MS),
            payment: None,
            existing: None,
        }
    }
}

impl Problem {
    pub(super) fn of(code: Code) -> Self {
        let problem = Self::from(Kind::of(code));
        match advice(code) {
            Some(detail) => problem.because(detail),
            None => problem,
        }
    }

    /// Returns the conflict for a request that uses a payment link's ID for something else. It must
    /// not read as "unpaid", because one of the link's payments may have succeeded.
    pub(super) fn link_conflict(mch_id: &MchId, id: &OutTradeNo) -> Self {
        let path = format!("/v1/links/{mch_id}/{id}").replace('|', "%7C");
        let detail = format!("this ID is a payment link, which may be paid: use {path}");
        Self { money: MoneyMoved::Possibly, ..Self::of(Code::IdempotencyConflict).because(detail) }
    }

    /// The response to the query of a share that a restore may have lost. It must not read as
    /// "unpaid".
    pub(super) fn lost_share() -> Self {
        let detail = "a restore may have lost this share, and it may be paid: repeat its PUT to \
                      learn the outcome; never use a new ID";
        Self { money: MoneyMoved::Possibly, ..Self::of(Code::ChannelUnavailable).because(detail) }
    }

    pub(super) fn is(&self, code: Code) -> bool {
        self.code == code.name()
    }

    /// Sets the detail text.
    pub(super) fn because(mut self, detail: impl Into<Box<str>>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    /// Names the field at fault.
    pub(super) fn field(mut self, name: &str, why: &str) -> Self {
        self.field = Some(name.into());
        self.because(format!("{name}: {why}"))
    }

    /// Sets the retry delay, if a site has given one.
    pub(super) fn retry_in(mut self, retry_after_ms: u32) -> Self {
        if self.again == Retry::Same && retry_after_ms > 0 {
            self.retry_after_ms = Some(retry_after_ms.into());
        }
        self
    }

    /// Turns "nothing was sent" into "outcome unknown", for a call whose earlier steps were sent.
    pub(super) fn after_sending(self) -> Self {
        if self.code == NO_SITE.code { OUTCOME_UNKNOWN.into() } else { self }
    }

    /// Adjusts the problem for a read-only request, which cannot have moved money.
    pub(super) fn for_read(mut self) -> Self {
        if self.money == MoneyMoved::Possibly && !self.is(Code::IdempotencyConflict) {
            (self.money, self.detail) = (MoneyMoved::No, None);
        }
        self
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::OutcomeUnknown { .. } | ClientError::Unreadable => OUTCOME_UNKNOWN.into(),
            ClientError::NoAnswer => NO_RESPONSE.into(),
            ClientError::NotSent => NO_SITE.into(),
            ClientError::Full => Self::of(Code::TooManyInFlight),
            ClientError::Refused(code) => Self::of(code),
            ClientError::ShutDown => Self::of(Code::Draining),
            ClientError::Invalid(error) => {
                Self::of(error.code()).field(error.field(), "is not allowed")
            }
            // A request cannot cause the other errors: deadlines are validated at start.
            _ => Self::of(Code::Internal),
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        // Texts and numbers always serialise.
        let body = serde_json::to_vec(&self).unwrap_or_default();
        let mut response = Response::new(Body::from(body));
        *response.status_mut() =
            StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        response.extensions_mut().insert(Rejected(self.code));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if let Some(after_ms) = self.retry_after_ms {
            headers.insert(RETRY_AFTER, after_ms.div_ceil(1_000).into());
        }
        if self.status == 401 {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if self.status == UNSUPPORTED_ENCODING.status {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        response
    }
}
