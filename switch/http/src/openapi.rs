//! Builds the OpenAPI document from the fields, error codes and paths that the server itself uses.
//! It is served at `/openapi.json`, and a test compares it with `docs/openapi.json`.

pub mod portable;
pub(super) mod reference;

use super::capture::CaptureRequest;
use super::checkout::api::{self as links, LINK, LINK_CLOSE};
use super::json::Schema;
use super::message::Message;
use super::problem::{Kind, Problem};
use super::reply::{Payment, Refund};
use super::routes::share::{self, SHARE};
use super::routes::{CAPTURE, CLOSE, PAYMENT, PayRequest, REFUND, REVERSE, RefundRequest};
use super::{agreements, books, portal, shops, signature};
use protocol::id::ShortText;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const ABOUT: &str = "Payments, refunds and their outcomes. Your order ID or refund ID is the \
    idempotency key: retry with the same ID and parameters until you get a response. Responses \
    can gain fields and enumerated values.";

/// The groups of operations. Generators make a class of each.
const TAGS: [(&str, &str); 9] = [
    ("Payments", "Create, query and cancel payments."),
    ("Refunds", "Refund all or part of a payment."),
    ("Shares", "Split a payment among receivers."),
    ("Agreements", "Offer, query and cancel agreements to recurring charges."),
    ("Links", "Let the payer pay on a hosted page."),
    ("Shops", "Manage collection codes and stores."),
    ("Reports", "Get lists, totals, exports and receipts."),
    ("Portal", "Open the merchants' portal for your users."),
    ("Webhooks", "Requests that payswitch sends to your server."),
];

/// One method on one path.
struct Operation {
    path: &'static str,
    method: &'static str,
    id: &'static str,
    about: &'static str,
    /// The request body's schema. A body is never optional, or generated Go would send `null`.
    body: Option<&'static str>,
    /// The response's schema.
    response: &'static str,
}

#[rustfmt::skip]
const OPERATIONS: &[Operation] = &[
    Operation { path: PAYMENT, method: "put", id: "pay", about: "Create a payment. A retry returns its current state.", body: Some("PayRequest"), response: "Payment" },
    Operation { path: PAYMENT, method: "get", id: "query", about: "Get a payment. With `Prefer: wait`, wait for its final state.", body: None, response: "Payment" },
    Operation { path: CAPTURE, method: "post", id: "capture", about: "Capture all or part of an authorised amount, once. A retry reports the outcome.", body: Some("CaptureRequest"), response: "Payment" },
    Operation { path: CLOSE, method: "post", id: "close", about: "Cancel a payment that is not paid.", body: None, response: "Payment" },
    Operation { path: REVERSE, method: "post", id: "reverse", about: "Cancel a payment, or refund it in full if it was just paid.", body: None, response: "Payment" },
    Operation { path: REFUND, method: "put", id: "refund", about: "Create a refund. A retry returns its current state.", body: Some("RefundRequest"), response: "Refund" },
    Operation { path: REFUND, method: "get", id: "queryRefund", about: "Get a refund. With `Prefer: wait`, wait for its final state.", body: None, response: "Refund" },
    Operation { path: SHARE, method: "put", id: "share", about: "Pay part of a payment's frozen funds to a profit-sharing receiver, or unfreeze the rest. A retry reports the outcome.", body: Some("ShareRequest"), response: "Share" },
    Operation { path: SHARE, method: "get", id: "queryShare", about: "Get a share. With `Prefer: wait`, wait for its final state.", body: None, response: "Share" },
    Operation { path: LINK, method: "put", id: "putLink", about: "Create a payment link. A retry returns the same link.", body: Some("PutLinkRequest"), response: "NewLink" },
    Operation { path: LINK, method: "get", id: "getLink", about: "The link's terms, whether it is paid, and by which payment.", body: None, response: "PaymentLink" },
    Operation { path: LINK_CLOSE, method: "post", id: "cancelLink", about: "Cancel a link permanently, unless it is paid. Money that arrives later is refunded.", body: None, response: "PaymentLink" },
];

fn paths() -> BTreeMap<&'static str, Map<String, Value>> {
    let mut paths = BTreeMap::<_, Map<_, _>>::new();
    for operation in OPERATIONS {
        let path = paths.entry(operation.path).or_insert_with(|| {
            let wait = (!operation.is_about_link()).then(prefer);
            let parameters: Vec<_> = parameters(operation.path).chain(wait).collect();
            let parameters = json!({ "parameters": parameters });
            parameters.as_object().cloned().unwrap_or_default()
        });
        path.insert(operation.method.to_owned(), add_common(operation.describe(), operation.tag()));
    }
    let reports = books::openapi::operations().map(|(path, get)| ("Reports", (path, "get", get)));
    let shops = shops::openapi::operations().map(|operation| ("Shops", operation));
    let agreements = agreements::openapi::operations().map(|operation| ("Agreements", operation));
    let others = shops.into_iter().chain(agreements).chain([("Portal", portal::api::operation())]);
    for (tag, (path, method, operation)) in reports.into_iter().chain(others) {
        let operation = add_common(operation, tag);
        let item =
            [("parameters".to_owned(), parameters(path).collect()), (method.to_owned(), operation)];
        paths.entry(path).or_default().extend(item);
    }
    paths
}

/// Adds what all operations have: a tag, response headers and errors.
fn add_common(mut operation: Value, tag: &str) -> Value {
    operation["tags"] = json!([tag]);
    if let Some(responses) = operation["responses"].as_object_mut() {
        responses.iter_mut().for_each(|(status, it)| add_headers(it, status == "202"));
        responses.extend(error_responses());
    }
    operation
}

fn add_headers(response: &mut Value, may_retry: bool) {
    for name in ["X-Request-Id"].into_iter().chain(may_retry.then_some("Retry-After")) {
        response["headers"][name] = json!({ "$ref": format!("#/components/headers/{name}") });
    }
}

pub(super) fn document() -> Value {
    let rejections = problems().into_iter().map(|(status, about)| {
        let mut response = content("application/problem+json", "Problem");
        response["description"] = about.into();
        add_headers(&mut response, true);
        (format!("Problem{status}"), response)
    });
    let rejections: Map<_, _> = rejections.collect();
    let mut document = json!({
        "openapi": "3.1.0",
        "info": { "title": "payswitch", "version": "1", "description": ABOUT },
        "servers": [{ "url": "http://127.0.0.1:7406" }],
        "security": [{ "token": [] }, { "signature": [] }, { "certificate": [] }],
        "tags": TAGS.map(|(name, about)| json!({ "name": name, "description": about })),
        "paths": paths(),
        "webhooks": { "outcome": { "post": webhook() } },
        "components": {
            "schemas": schemas(),
            "responses": rejections,
            "parameters": { "RequestId": {
                "name": "X-Request-Id", "in": "header", "schema": { "type": "string" },
                "description": "Identifies the request in the server's log. It is not an \
                    idempotency key.",
            } },
            "headers": response_headers(),
            "securitySchemes": security_schemes(),
        },
    });
    portable::adapt(&mut document);
    document
}

fn webhook() -> Value {
    let headers = [
        ("webhook-id", "The event's ID, which is the same in every delivery."),
        ("webhook-timestamp", "When this delivery was signed, Unix seconds."),
        ("webhook-signature", "One or more signatures, separated by spaces."),
    ];
    let parameters = headers.map(|(name, about)| {
        json!({
            "name": name, "in": "header", "required": true, "schema": { "type": "string" },
            "description": about,
        })
    });
    json!({
        "operationId": "outcome",
        // In generated code, a webhook overwrites the operations that share its tag.
        "tags": ["Webhooks"],
        "summary": "A payment or refund reached a final state. The signature follows Standard Webhooks.",
        "security": [],
        "parameters": parameters,
        "requestBody": content("application/json", "Message"),
        "responses": {
            "2XX": { "description": "Acknowledges the event. After any other response, delivery is retried." },
            "429": { "description": "Pauses delivery until `Retry-After`. It then resumes, one event at a time at first." },
        },
    })
}

fn response_headers() -> Value {
    json!({
        "X-Request-Id": {
            "schema": { "type": "string" },
            "description": "Echoes the request's ID if it has 1 to 128 visible ASCII characters; \
             otherwise a new ID. Errors are logged with it and with the trace ID from \
             `traceparent`.",
        },
        "Retry-After": {
            "schema": { "type": "integer" },
            "description": "Seconds to wait, after status 202 or an error whose `again` is `same`.",
        },
    })
}

fn security_schemes() -> Value {
    let signature = format!(
        "The merchant's own signature, in the header `{}`: \
         docs/integrate/authentication.md#merchant-signatures.",
        signature::FIRST
    );
    json!({
        "token": {
            "type": "http", "scheme": "bearer",
            "description": "An API token: `Authorization: Bearer TOKEN`.",
        },
        "signature": {
            "type": "apiKey", "in": "header", "name": signature::FIRST, "description": signature,
        },
        "certificate": { "type": "mutualTLS", "description": "A TLS client certificate." },
    })
}

impl Operation {
    fn tag(&self) -> &'static str {
        match self.path {
            REFUND => "Refunds",
            SHARE => "Shares",
            _ if self.is_about_link() => "Links",
            _ => "Payments",
        }
    }

    fn is_about_link(&self) -> bool {
        self.path.starts_with(LINK)
    }

    fn describe(&self) -> Value {
        let response = |about: &str| {
            let mut response = content("application/json", self.response);
            response["description"] = about.into();
            response
        };
        let mut responses = Map::new();
        responses.insert("200".to_owned(), response("The state is final."));
        let not_final = "The state is not final yet. Poll with GET after `Retry-After`.";
        responses.insert("202".to_owned(), response(not_final));
        if self.path == LINK {
            responses = Map::from_iter([("200".to_owned(), response("The link."))]);
        }
        let mut described = json!({
            "operationId": self.id, "summary": self.about, "responses": responses,
        });
        if let Some(body) = self.body {
            described["requestBody"] = content("application/json", body);
            described["requestBody"]["required"] = true.into();
        }
        if self.is_about_link() {
            described["security"] = json!([{ "token": [] }, { "certificate": [] }]);
        }
        if self.path == REVERSE {
            described["description"] = json!(
                "While the refund of a paid payment is open, the status is 202: repeat this \
                 request. If the provider declines that refund, the error is `ORDER_PAID`."
            );
        }
        if self.id == "query" {
            described["parameters"] = json!([{
                "name": "refresh", "in": "query", "schema": { "type": "boolean" },
                "description": "Whether to also query the provider.",
            }]);
        }
        described
    }
}

/// Returns the error responses that any request may get.
fn error_responses() -> impl Iterator<Item = (String, Value)> {
    problems().into_keys().map(|status| {
        (status.to_string(), json!({ "$ref": format!("#/components/responses/Problem{status}") }))
    })
}

pub(super) fn content(kind: &str, schema: &str) -> Value {
    let schema = json!({ "$ref": format!("#/components/schemas/{schema}") });
    json!({ "content": { kind: { "schema": schema } } })
}

/// The parameters of all operations on a path.
fn parameters(path: &str) -> impl Iterator<Item = Value> {
    path_parameters(path).chain([json!({ "$ref": "#/components/parameters/RequestId" })])
}

fn path_parameters(path: &str) -> impl Iterator<Item = Value> {
    let names = path.split('{').skip(1).filter_map(|rest| rest.split_once('}'));
    names.map(|(name, _)| {
        let more = if name == "mch_id" { "" } else { "|*" };
        // The order IDs of a link's payments append two characters to its ID.
        let longest = ShortText::MAX - if name == "id" { 2 } else { 0 };
        let pattern = format!("^[0-9A-Za-z_{more}-]{{1,{longest}}}$");
        json!({
            "name": name, "in": "path", "required": true,
            "schema": { "type": "string", "pattern": pattern },
        })
    })
}

fn prefer() -> Value {
    json!({
        "name": "Prefer", "in": "header", "schema": { "type": "string" }, "example": "wait=2",
        "description": "How many seconds to wait for a final state: at most 30 for a GET, and for \
         other methods at most the configured limit, 2 by default. `wait-for-offer=10` makes a \
         payment's PUT or GET wait, for at most 30 seconds, until the payer must act.",
    })
}

fn schemas() -> Value {
    let request = |mut schema: Value| {
        // Requests are parsed strictly. Responses may gain fields.
        schema["additionalProperties"] = false.into();
        schema
    };
    let mut problem = Problem::schema();
    let codes: Vec<_> = Kind::all().map(|kind| kind.code).collect();
    problem["properties"]["code"]["enum"] = codes.into();
    let (share_request, share) = share::schemas();
    let mut schemas = json!({
        "PayRequest": request(PayRequest::schema()),
        "CaptureRequest": request(CaptureRequest::schema()),
        "RefundRequest": request(RefundRequest::schema()),
        "Payment": Payment::schema(),
        "Refund": Refund::schema(),
        "ShareRequest": request(share_request),
        "Share": share,
        "Message": Message::schema(),
        "Problem": problem,
    });
    for (name, schema) in books::openapi::schemas().into_iter().chain(links::schemas(request)) {
        schemas[name] = schema;
    }
    for (name, schema) in
        shops::openapi::schemas(request).into_iter().chain(portal::api::schemas(request))
    {
        schemas[name] = schema;
    }
    for (name, schema) in agreements::openapi::schemas(request) {
        schemas[name] = schema;
    }
    refer_to_payment(&mut schemas);
    schemas
}

/// Replaces the copies of `Payment` in other schemas, which would each become a separate type.
fn refer_to_payment(schemas: &mut Value) {
    let payment = schemas["Payment"].take();
    portable::each_object(schemas, &mut |schema| {
        if schema.get("properties") == payment.get("properties") {
            schema.retain(|key, _| key == "description");
            schema.insert("$ref".into(), "#/components/schemas/Payment".into());
        }
    });
    schemas["Payment"] = payment;
}

/// The possible error codes of each HTTP status.
fn problems() -> BTreeMap<u16, String> {
    let mut problems = BTreeMap::<_, String>::new();
    for Kind { code, status, title, .. } in Kind::all() {
        let about = problems.entry(status).or_default();
        if !about.is_empty() {
            about.push_str("; ");
        }
        about.push_str(&format!("`{code}`: {title}"));
    }
    problems
}
