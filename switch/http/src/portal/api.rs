//! Issues tickets, on the API's listener. Callers are authenticated as for reports.

use super::session::{Form, Session};
use crate::api_server::ApiServer;
use crate::books::MerchantCall;
use crate::checkout::api::ReturnUrl;
use crate::engine::merchant::CURRENCIES_MAX;
use crate::fields::{FreeText, Signable};
use crate::json::{FromJson, Json, Schema, object, request};
use crate::openapi::content;
use crate::problem::{NOT_POSSIBLE, Problem};
use crate::reply;
use crate::routes::{now_ms, read};
use crate::server::Peer;
use aws_lc_rs::digest::{SHA256, digest};
use axum::Router;
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use axum::routing::post;
use data_encoding::BASE32_NOPAD;
use protocol::code::Code;
use protocol::money::{Amount, Currency};
use protocol::text::{self, TAG_VALUE_MAX};
use serde::Serialize;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

const SESSIONS: &str = "/v1/portal-sessions/{mch_id}";
/// The longest email address.
const USER_MAX: usize = 254;
/// What `portal:` leaves of an author's 32 bytes.
const RECORDED_MAX: usize = 25;
/// How much of a longer name is recorded. `~` and 65 bits of its hash fill the rest.
const RECORDED_START: usize = 11;

request! {
    /// Who opens the portal, and what they may do. Every session may read.
    struct PortalSessionRequest {
        /// Your name for the person: 1 to 254 printable ASCII characters without & and =. It is
        /// recorded as the author of refunds and of changes to codes.
        user: Signable<USER_MAX>,
        /// Allows refunds: the most that all refunds of one payment may total, in minor units by
        /// currency.
        refund_limits: Option<RefundLimits>,
        /// Confines the session to the payments with this tag `store`.
        store: Option<Store>,
        /// Allows managing collection codes. It cannot be combined with `store`.
        codes: Option<bool>,
        /// Your page that issues another session: HTTPS, or HTTP on loopback.
        return_url: Option<ReturnUrl>,
    }
}

object! {
    /// The way into a new session.
    #[derive(Serialize)]
    struct PortalSession {
        /// Where to redirect the browser. Whoever opens it gets the session.
        url: String,
        /// When the URL stops working, Unix milliseconds. The session lasts an hour.
        expires_ms: u64,
        /// The name that the portal shows and records: `user`, or its start and a hash of the
        /// whole if it has more than 25 characters.
        user: String,
    }
}

pub(super) struct RefundLimits(BTreeMap<String, i64>);

impl Schema for RefundLimits {
    fn schema() -> Value {
        json!({
            "type": "object", "maxProperties": CURRENCIES_MAX,
            "propertyNames": Currency::schema(), "additionalProperties": Amount::schema(),
        })
    }
}

impl FromJson for RefundLimits {
    fn read(value: Json<'_>) -> Result<Self, Cow<'static, str>> {
        let fields = match value {
            Json::Object(fields) if fields.len() <= CURRENCIES_MAX => fields,
            Json::EmptyList => Vec::new(),
            _ => {
                return Err(format!("expected amounts of up to {CURRENCIES_MAX} currencies").into());
            }
        };
        let mut limits = BTreeMap::new();
        for (currency, amount) in fields {
            let currency = Currency::read(Json::Text(currency.into()))?.to_string();
            if limits.insert(currency, Amount::read(amount)?.minor()).is_some() {
                return Err("a currency appears more than once".into());
            }
        }
        Ok(Self(limits))
    }
}

pub(crate) fn routes() -> Router<Arc<ApiServer>> {
    Router::new().route(SESSIONS, post(issue))
}

/// Returns the OpenAPI operation with its path and method, without the error responses.
pub(crate) fn operation() -> (&'static str, &'static str, Value) {
    let mut operation = json!({
        "operationId": "createPortalSession",
        "summary": "Get a URL that opens the merchant's portal. A retry returns another.",
        "requestBody": content("application/json", "PortalSessionRequest"),
        "responses": { "200": content("application/json", "PortalSession") },
        "security": [{ "token": [] }, { "certificate": [] }],
    });
    operation["requestBody"]["required"] = true.into();
    operation["responses"]["200"]["description"] = "The URL.".into();
    (SESSIONS, "post", operation)
}

/// Returns the named schemas. `request` adjusts those of request bodies.
pub(crate) fn schemas(request: impl Fn(Value) -> Value) -> [(&'static str, Value); 2] {
    let new_session = request(PortalSessionRequest::schema());
    [("PortalSessionRequest", new_session), ("PortalSession", PortalSession::schema())]
}

async fn issue(
    State(server): State<Arc<ApiServer>>,
    Extension(peer): Extension<Peer>,
    call: MerchantCall,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let request: PortalSessionRequest = read(&headers, body).await?;
    request.check()?;
    let enabled = server.checkout.as_ref().and_then(|it| Some((it.url(), it.portal_key()?)));
    let (origin, key) = enabled.ok_or_else(|| {
        Problem::from(NOT_POSSIBLE).because("the operator must set checkout.portal_key")
    })?;
    // Whatever would keep the session from working, the platform learns it now.
    call.command("describe", json!({})).await?;
    let session = Session {
        mch_id: call.mch_id.to_string(),
        user: recorded_name(request.user.0),
        store: request.store.map(|it| it.0),
        refund_limits: request.refund_limits.map(|it| it.0).unwrap_or_default(),
        codes: request.codes == Some(true),
        return_url: request.return_url.map(|it| it.0),
        issued_ms: now_ms(),
        issuer: server.callers.issuer(&headers, &peer)?,
        address: Some(call.caller),
    };
    let url = format!("{origin}/m/#{}", session.seal(&key, Form::Ticket)?);
    let expires_ms = session.expires_ms(Form::Ticket);
    Ok(reply::json(true, 0, &PortalSession { url, expires_ms, user: session.user }))
}

/// Shortens an ASCII name to what the log can store. One that looks shortened is hashed too, so
/// that nobody can choose the recorded name of somebody else.
fn recorded_name(user: String) -> String {
    let looks_shortened = user.len() == RECORDED_MAX && user.as_bytes()[RECORDED_START] == b'~';
    if user.len() <= RECORDED_MAX && !looks_shortened {
        return user;
    }
    let hash = BASE32_NOPAD.encode(digest(&SHA256, user.as_bytes()).as_ref()).to_lowercase();
    format!("{}~{}", &user[..RECORDED_START], &hash[..RECORDED_MAX - RECORDED_START - 1])
}

impl PortalSessionRequest {
    fn check(&self) -> Result<(), Problem> {
        let (field, why) = if self.user.0.trim().is_empty() {
            ("user", "is empty")
        } else if self.store.is_some() && self.codes == Some(true) {
            ("codes", "cannot be combined with store")
        } else if self.return_url.as_ref().is_some_and(|it| !is_secure(&it.0)) {
            ("return_url", "expected https, or http on loopback")
        } else {
            return Ok(());
        };
        Err(Problem::of(Code::InvalidField).field(field, why))
    }
}

/// A store's name. An unset variable, which is sent as `""` or `null`, must not open all stores.
pub(super) struct Store(String);

impl Schema for Store {
    fn schema() -> Value {
        FreeText::<TAG_VALUE_MAX>::schema()
    }
}

impl FromJson for Store {
    const NULL_IS_ABSENT: bool = false;

    fn read(value: Json<'_>) -> Result<Self, Cow<'static, str>> {
        if matches!(value, Json::Null) || matches!(&value, Json::Text(name) if name.is_empty()) {
            return Err("is empty; name a store, or leave it out".into());
        }
        let wire = FreeText::<TAG_VALUE_MAX>::read(value)?;
        Ok(Self(text::decode(wire.0.as_bytes()).into_owned()))
    }
}

fn is_secure(url: &str) -> bool {
    let is_loopback = |host: &str| {
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host == "localhost" || address.is_ok_and(|it| it.is_loopback())
    };
    url.parse::<Uri>().is_ok_and(|uri| match (uri.scheme_str(), uri.host()) {
        (Some("https"), Some(host)) => !host.is_empty(),
        (Some("http"), Some(host)) => is_loopback(host),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{Body as _, Fields};

    fn invalid_field(fields: &str) -> Option<Box<str>> {
        let body = format!("{{{fields}}}");
        let request = Fields::parse(body.as_bytes()).and_then(PortalSessionRequest::read);
        request.and_then(|it| it.check()).err().map(|it| it.field.unwrap())
    }

    #[test]
    fn a_return_url_is_https_or_on_loopback() {
        let is_valid =
            |url| invalid_field(&format!(r#""user":"a","return_url":"{url}""#)).is_none();
        for url in
            ["https://a.example/b?c#d", "http://localhost:1/", "http://127.0.0.1", "http://[::1]:1"]
        {
            assert!(is_valid(url), "{url}");
        }
        for url in [
            "",
            "/back",
            "//a.example",
            "https://",
            "javascript:alert(1)",
            "http://a.example",
            "http://localhost.a.example",
            "http://localhost@a.example",
            "http://127.0.0.1:1@a.example",
            r"http://a.example\\@localhost",
        ] {
            assert!(!is_valid(url), "{url}");
        }
    }

    #[test]
    fn a_long_name_is_recorded_as_its_start_and_a_hash() {
        let recorded = |user: &str| recorded_name(user.to_owned());
        assert_eq!(recorded(&"a".repeat(25)), "a".repeat(25));
        let name = recorded("li.na@shop-platform.example");
        assert_eq!(name, "li.na@shop-~67pi7dblnmhq5");
        assert_ne!(recorded("li.na@shop-platform.example.org"), name);
        assert_ne!(recorded(&name), name);
    }

    #[test]
    fn an_invalid_request_names_its_field() {
        assert_eq!(invalid_field(r#""user":"a","store":"b","refund_limits":{"CNY":1}"#), None);
        for user in ["", " ", "李娜", &"a".repeat(255)] {
            assert_eq!(invalid_field(&format!(r#""user":"{user}""#)).as_deref(), Some("user"));
        }
        for (name, value) in [
            ("store", r#""""#),
            ("store", "null"),
            ("codes", r#"true,"store":"b""#),
            ("refund_limits", "100"),
            ("refund_limits", r#"{"CNY":0}"#),
            ("refund_limits", r#"{"cny":1}"#),
            ("refund_limits", r#"{"CNY":1,"CNY":2}"#),
        ] {
            let field = invalid_field(&format!(r#""user":"a","{name}":{value}"#));
            assert_eq!(field.as_deref(), Some(name), "{value}");
        }
    }
}
