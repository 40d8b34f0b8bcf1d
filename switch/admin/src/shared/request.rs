//! The handlers' extractors and responses: query strings, bodies and errors.

use crate::api::{ErrorBody, ErrorDetail, LIST_ITEMS_MAX};
use crate::channel::{FileError, percent};
use crate::config::{Problem, quotes_a_value};
use crate::control::{ControlError, PendingReply};
use crate::engine::text::{Note, Printable};
use crate::engine::{RejectKind, Rejection};
use crate::secret::Secret;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Extension, FromRequest, FromRequestParts, Request};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use http_body_util::LengthLimitError;
use protocol::id::{MchId, OutRefundNo, OutTradeNo, ShortText};
use protocol::money::Currency;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

/// The largest request body, in bytes.
pub(crate) const BODY_MAX: usize = 64 << 10;
/// The largest body of a bulk request for many merchants, in bytes.
pub(crate) const LARGE_BODY_MAX: usize = 4 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The default length of a list, if the request gives no limit.
const LIMIT_DEFAULT: usize = 100;

pub(crate) type ApiResult = Result<Response, ApiError>;

/// An error response, sent as JSON.
#[derive(Debug)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) code: &'static str,
    pub(crate) message: String,
    leader: Option<u16>,
    reason: Option<&'static str>,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into(), leader: None, reason: None }
    }

    pub(crate) fn has_reason(&self, reason: RejectKind) -> bool {
        self.reason == Some(reason.code())
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", message)
    }
}

impl From<ControlError> for ApiError {
    fn from(error: ControlError) -> Self {
        let (status, code) = match &error {
            ControlError::NotFound => (StatusCode::NOT_FOUND, "not_found"),
            ControlError::NotLeader { .. } => (StatusCode::MISDIRECTED_REQUEST, "not_leader"),
            ControlError::NoLeader => (StatusCode::SERVICE_UNAVAILABLE, "no_leader"),
            ControlError::Busy => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
            ControlError::Rejected(rejection) => return rejection.clone().into(),
            ControlError::Failed(_) => (StatusCode::CONFLICT, "refused"),
        };
        let leader = match &error {
            ControlError::NotLeader { leader } => Some(*leader),
            _ => None,
        };
        Self { leader, ..Self::new(status, code, error.to_string()) }
    }
}

impl From<Rejection> for ApiError {
    fn from(Rejection { kind: ground, message }: Rejection) -> Self {
        Self { reason: Some(ground.code()), ..Self::new(StatusCode::CONFLICT, "refused", message) }
    }
}

impl From<FileError> for ApiError {
    fn from(error: FileError) -> Self {
        Self { reason: error.code, ..Self::bad_request(error.message) }
    }
}

impl From<RejectKind> for ApiError {
    fn from(reason: RejectKind) -> Self {
        Rejection::from(reason).into()
    }
}

impl From<ApiError> for ErrorDetail {
    fn from(error: ApiError) -> Self {
        let ApiError { code, message, leader, reason, .. } = error;
        Self { code: code.to_owned(), leader, reason: reason.map(str::to_owned), message }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let (status, body) = (self.status, ErrorBody { error: self.into() });
        // The extension lets the relay read the error without parsing the body.
        (status, Extension(body.error.clone()), json(&body)).into_response()
    }
}

pub(crate) fn out_refund_no(text: &str) -> Result<OutRefundNo, ApiError> {
    OutRefundNo::parse(text.as_bytes()).map_err(|_| {
        ApiError::bad_request(format!(
            "out_refund_no: {text:?}; allowed: 1 to 32 of 0-9 A-Z a-z _ | * -"
        ))
    })
}

pub(crate) fn mch_id(text: &str) -> Result<MchId, ApiError> {
    MchId::parse(text.as_bytes()).map_err(|_| {
        ApiError::bad_request(format!("mch: {text:?}; allowed: 1 to 32 of 0-9 A-Z a-z _ -"))
    })
}

pub(crate) fn out_trade_no(text: &str) -> Result<OutTradeNo, ApiError> {
    OutTradeNo::parse(text.as_bytes()).map_err(|_| {
        ApiError::bad_request(format!(
            "out_trade_no: {text:?}; allowed: 1 to 32 of 0-9 A-Z a-z _ | * -"
        ))
    })
}

pub(crate) fn currency(code: &str) -> Result<Currency, ApiError> {
    let currency = code.as_bytes().try_into().ok().and_then(Currency::new);
    currency
        .ok_or_else(|| ApiError::bad_request("currency: expected an ISO 4217 code, such as CNY"))
}

pub(crate) fn parse_site_id(site: u16) -> Result<u8, ApiError> {
    u8::try_from(site).map_err(|_| ApiError::bad_request("site: no such site"))
}

pub(crate) fn text(key: &str, text: &str) -> Result<ShortText, ApiError> {
    ShortText::new(text.as_bytes()).filter(|text| !text.is_empty()).ok_or_else(|| {
        ApiError::bad_request(format!("{key}: expected 1 to 32 printable ASCII characters"))
    })
}

pub(crate) fn note(text: &str) -> Result<Note, ApiError> {
    Note::parse(text).ok_or_else(|| ApiError::bad_request(format!("note: {}", Note::ALLOWED)))
}

/// Validates and trims a display name, which may be empty.
pub(crate) fn label<'a>(key: &str, text: &'a str) -> Result<&'a str, ApiError> {
    label_within(key, text, 64)
}

/// As [`label`], with at most `max` characters.
pub(crate) fn label_within<'a>(key: &str, text: &'a str, max: usize) -> Result<&'a str, ApiError> {
    let text = text.trim();
    if text.chars().count() > max || Printable(text).to_string() != text {
        return Err(ApiError::bad_request(format!("{key}: at most {max} printable characters")));
    }
    Ok(text)
}

pub(crate) fn invalid(problems: &[Problem]) -> ApiError {
    let all: Vec<_> = problems.iter().map(ToString::to_string).collect();
    ApiError::bad_request(all.join("; "))
}

/// A JSON body. It may hold merchants' keys, so it is parsed from a buffer that is then zeroed.
pub(crate) struct Json<T, const BYTES_MAX: usize = BODY_MAX>(pub(crate) T);

impl<T: DeserializeOwned, S: Sync, const BYTES_MAX: usize> FromRequest<S> for Json<T, BYTES_MAX> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let body = read_body(request.into_body(), BYTES_MAX).await?;
        parse(&Secret::new(body.to_vec())).map(Self)
    }
}

/// Reads a body, bounded in size and time.
pub(crate) async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    read_body_within(body, bytes_max, BODY_TIMEOUT).await
}

pub(crate) async fn read_body_within(
    body: Body,
    bytes_max: usize,
    timeout: Duration,
) -> Result<Bytes, ApiError> {
    let read = tokio::time::timeout(timeout, to_bytes(body, bytes_max)).await.map_err(|_| {
        ApiError::new(
            StatusCode::REQUEST_TIMEOUT,
            "body_timeout",
            "timed out reading the request body",
        )
    })?;
    read.map_err(|error| match error.into_inner().is::<LengthLimitError>() {
        true => ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "body_too_large",
            format!("the body is longer than {bytes_max} bytes"),
        ),
        false => ApiError::bad_request("the body ended early"),
    })
}

/// serde's messages name fields and positions. They may also quote a value of the wrong type, which
/// could be a misplaced secret. In that case the error gives only the position.
fn parse<T: DeserializeOwned>(body: &Secret) -> Result<T, ApiError> {
    serde_json::from_slice(body.expose()).map_err(|error| {
        let message = error.to_string();
        let quoted = quotes_a_value(&message);
        let (line, column) = (error.line(), error.column());
        ApiError::bad_request(match quoted {
            true => format!("a value of the wrong type at line {line} column {column}"),
            false => format!("not the expected JSON: {message}"),
        })
    })
}

pub(crate) async fn wait<T>(response: PendingReply<T>) -> Result<T, ApiError> {
    match tokio::time::timeout(RESPONSE_TIMEOUT, response).await {
        Ok(Ok(response)) => Ok(response?),
        Ok(Err(_)) => {
            Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "stopping", "the site is stopping"))
        }
        Err(_) => Err(ApiError::new(
            StatusCode::GATEWAY_TIMEOUT,
            "no_answer",
            "timed out, but the command may still take effect; check before you retry",
        )),
    }
}

/// A request's query string.
pub(crate) struct Query(String);

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(parts.uri.query().unwrap_or_default().to_owned()))
    }
}

impl Query {
    pub(crate) fn optional(&self, key: &str) -> Result<Option<String>, ApiError> {
        let value =
            self.0.split('&').filter_map(|pair| pair.split_once('=')).find(|(k, _)| *k == key);
        match value {
            None => Ok(None),
            Some((_, value)) => percent::decode(value)
                .map(Some)
                .ok_or_else(|| ApiError::bad_request(format!("{key}: bad percent encoding"))),
        }
    }

    pub(crate) fn flag(&self, key: &str) -> Result<Option<bool>, ApiError> {
        match self.optional(key)?.as_deref() {
            None => Ok(None),
            Some("false") => Ok(Some(false)),
            Some("true") => Ok(Some(true)),
            Some(_) => Err(ApiError::bad_request(format!("{key}: expected true or false"))),
        }
    }

    /// The `since` parameter in Unix seconds, or 0 if it is absent.
    pub(crate) fn since(&self) -> Result<u64, ApiError> {
        let since = self.optional("since")?.map_or(Ok(0), |since| since.parse());
        since.map_err(|_| ApiError::bad_request("since: expected Unix seconds"))
    }

    /// The `shards` parameter: shard IDs, separated by commas.
    pub(crate) fn shards(&self) -> Result<Option<BTreeSet<u16>>, ApiError> {
        let Some(text) = self.optional("shards")? else { return Ok(None) };
        let shards = text.split(',').map(str::parse).collect::<Result<_, _>>();
        shards
            .map(Some)
            .map_err(|_| ApiError::bad_request("shards: expected comma-separated shard IDs"))
    }

    pub(crate) fn limit(&self) -> Result<usize, ApiError> {
        let Some(text) = self.optional("limit")? else { return Ok(LIMIT_DEFAULT) };
        let limit = text.parse().ok().filter(|limit| (1..=LIST_ITEMS_MAX).contains(limit));
        limit.ok_or_else(|| ApiError::bad_request(format!("limit: expected 1 to {LIST_ITEMS_MAX}")))
    }

    pub(crate) fn number<T: std::str::FromStr>(&self, key: &str) -> Result<T, ApiError> {
        let number = self.required(key)?.parse();
        number.map_err(|_| ApiError::bad_request(format!("{key}: expected a number")))
    }

    pub(crate) fn required(&self, key: &str) -> Result<String, ApiError> {
        self.optional(key)?
            .ok_or_else(|| ApiError::bad_request(format!("{key} is missing in the query")))
    }
}

pub(crate) const TEXT: &str = "text/plain; charset=utf-8";
pub(crate) const JSON: &str = "application/json";

/// Builds a JSON response.
pub(crate) fn json(body: &impl Serialize) -> Response {
    // Strings and numbers always serialise.
    let body = serde_json::to_string(body).unwrap_or_default();
    ([(CONTENT_TYPE, JSON)], body).into_response()
}
