//! The books' part of the OpenAPI document. A site writes these answers, so the system tests hold
//! them against it.

use super::super::fields::Named;
use super::super::json::{Schema, object_schema};
use super::{EXPORT, KEYS, PAYMENTS, RECEIPT, REFUND_RECEIPT, REFUNDS, TOTALS};
use protocol::code::{Method, Reason, Scene};
use protocol::money::Currency;
use serde_json::{Value, json};

/// The `GET` of each path, with its good answers only.
pub(crate) fn operations() -> [(&'static str, Value); 7] {
    let get = |id: &str, about: &str, parameters: Vec<Value>, responses: Value| {
        json!({
            "operationId": id, "summary": about, "parameters": parameters, "responses": responses,
            "security": [{ "token": [] }, { "certificate": [] }],
        })
    };
    let with = |own: Vec<Value>| [filters(), own].concat();
    let page = json!({ "200": answer("A page.", "application/json", "Lines") });
    let paging = vec![
        query(
            "limit",
            json!({ "type": "integer", "minimum": 1, "maximum": 1000, "default": 50 }),
            "Most lines.",
        ),
        query("after", text(), "The last page's `next`. The filters stay the same."),
    ];
    let totals = json!({ "200": answer("The sums.", "application/json", "Totals") });
    let by = vec![query(
        "by",
        text(),
        "Groups by `channel`, `account`, `method`, `receiver` or `tag.NAME`, too.",
    )];
    let format = vec![
        query("format", names(&["csv", "parquet", "jsonl"]), "Of the file; `csv` if absent."),
        query("excel", flag(), "CSV with a byte order mark and decimal amounts, and no formulas."),
    ];
    let refunds =
        json!({ "200": answer("All of them, oldest first.", "application/json", "Lines") });
    let receipt = json!({
        "200": answer("The receipt.", "application/jose", "Receipt"),
        "202": answer("Not yet: GET it after `Retry-After`.", "application/json", "NoReceiptYet"),
    });
    let keys = json!({ "200": answer("A JWK set.", "application/jwk-set+json", "ReceiptKeys") });
    let mut keys = get("receiptKeys", "The keys that verify receipts.", Vec::new(), keys);
    keys["security"] = json!([]);
    [
        (PAYMENTS, get("list", "Payments and refunds, newest first.", with(paging), page)),
        (TOTALS, get("totals", "Sums by day and currency, of 92 days at most.", with(by), totals)),
        (EXPORT, get("export", "Payments and refunds as a file.", with(format), file())),
        (REFUNDS, get("listRefunds", "The payment's refunds, open ones too.", Vec::new(), refunds)),
        (RECEIPT, get("receipt", "Signed proof of the payment.", Vec::new(), receipt.clone())),
        (REFUND_RECEIPT, get("refundReceipt", "Signed proof of the refund.", Vec::new(), receipt)),
        (KEYS, keys),
    ]
}

/// The schemas that [`operations`] name.
pub(crate) fn schemas() -> [(&'static str, Value); 7] {
    let receipt = json!({
        "type": "string", "pattern": r"^[\w-]+\.[\w-]+\.[\w-]+$",
        "description": "A compact JWS (EdDSA). Its payload is a `Line` with `cluster`, and for a payment `refunded` and `as_of`.",
    });
    let not_yet =
        [always("final", flag(), "Whether the state is final, and only its line is missing.")];
    let key = vec![
        always("kty", text(), "`OKP`."),
        always("crv", text(), "`Ed25519`."),
        always("alg", text(), "`EdDSA`."),
        always("use", text(), "`sig`."),
        always("kid", text(), "The key's ID, as in a receipt's header."),
        always("x", text(), "The public key, in base64url."),
    ];
    let key = object_schema("A JSON Web Key.", key);
    let keys = [always("keys", list(key), "Ed25519 keys (RFC 8037), retired ones too.")];
    [
        ("Line", line()),
        ("Lines", lines()),
        ("Totals", totals()),
        ("Group", group()),
        ("Receipt", receipt),
        ("NoReceiptYet", object_schema("The receipt comes later.", not_yet.into())),
        ("ReceiptKeys", object_schema("The keys that verify receipts.", keys.into())),
    ]
}

const KINDS: [&str; 6] = ["payment", "refund", "reversal", "orphan", "share", "finish"];
const STATES: [&str; 7] =
    ["PAID", "FAILED", "CLOSED", "SUCCESS", "PROCESSING", "WAIT_PAYER", "MANUAL"];

#[rustfmt::skip]
fn filters() -> Vec<Value> {
    vec![
        query("from", text(), "A day such as 2026-12-17, a month, `today`, `yesterday`, an RFC 3339 time or Unix milliseconds. If absent: seven days, or all days when a number or an open state is asked for."),
        query("to", text(), "Likewise. A day is included, a time is not."),
        query("day", text(), "`from` and `to` at once."),
        query("utc_offset", text(), "Where days begin, such as +08:00 or Europe/Berlin. If absent: the merchant's."),
        query("kind", names(&KINDS), "The line's kind."),
        query("state", names(&[&STATES[..], &["open"]].concat()), "`open` is whatever is not final. If absent: whatever is final."),
        query("currency", Currency::schema(), "ISO 4217."),
        query("amount_min", whole(), "Minor units."),
        query("amount_max", whole(), "Minor units."),
        query("moved_min", whole(), "The least amount paid, captured or refunded; minor units."),
        query("moved_max", whole(), "The greatest such amount."),
        query("channel", whole(), "Number of the payment service."),
        query("account", text(), "The account at the payment service."),
        query("method", Named::<Method>::schema(), "How the payer paid."),
        query("out_trade_no", text(), "The merchant's number of the payment."),
        query("out_refund_no", text(), "The merchant's number of the refund."),
        query("transaction_id", text(), "The switch's number of the payment."),
        query("ref", text(), "A `channel_ref`, `capture_ref`, `charge_no` or `refund_no`."),
        query("number", text(), "Any of these numbers."),
        query("tags", json!({ "type": "object", "propertyNames": { "pattern": r"^tag\." }, "additionalProperties": text() }), "Each member is a parameter of its own, such as `tag.store=12`."),
    ]
}

fn file() -> Value {
    let kinds = ["text/csv", "application/vnd.apache.parquet", "application/jsonl"];
    let bytes = json!({ "schema": { "type": "string", "format": "binary" } });
    let content: serde_json::Map<_, _> =
        kinds.map(|kind| (kind.to_owned(), bytes.clone())).into_iter().collect();
    json!({ "200": {
        "description": "The file, in chunks. If it breaks off, the connection ends without the last chunk.",
        "headers": { "Payswitch-As-Of": { "schema": whole(), "description": AS_OF } },
        "content": content,
    } })
}

const AS_OF: &str = "Whatever became final before this time is booked, Unix milliseconds.";
const TAGS_MISSING: &str = "Whether the search passed lines whose tags are unknown.";

#[rustfmt::skip]
fn line() -> Value {
    let tags = json!({ "type": ["object", "null"], "additionalProperties": text() });
    object_schema("A payment or refund. Once it is final, its line never changes.", vec![
        always("kind", names(&KINDS), "An `orphan` gives back a charge that no payment counts."),
        maybe("at", whole(), "When it became final, Unix milliseconds."),
        always("created_at", whole(), "When it was accepted, Unix milliseconds."),
        always("transaction_id", text(), "The switch's number of the payment."),
        always("ordinal", whole(), "0 for the payment. With `transaction_id` it names the line."),
        always("mch_id", text(), "The merchant."),
        always("out_trade_no", text(), "The merchant's number of the payment."),
        maybe("out_refund_no", text(), "The merchant's number of the refund."),
        always("state", names(&STATES), "As of a payment or a refund."),
        always("reason", Named::<Reason>::schema(), "Why it is so."),
        always("method", Named::<Method>::schema(), "How the payer paid."),
        always("scene", Named::<Scene>::schema(), "Where the payment happened."),
        always("currency", Currency::schema(), "ISO 4217."),
        always("amount", whole(), "Asked for, minor units."),
        always("moved", whole(), "Moved at the payment service, minor units."),
        always("net", whole(), "What the merchant gained by it, minor units; negative for money given back."),
        maybe("channel", whole(), "Number of the payment service."),
        maybe("account", text(), "The account at the payment service."),
        maybe("charge_no", text(), "The number of the charge that the payment service was given."),
        maybe("refund_no", text(), "The number of the refund that the payment service was given."),
        maybe("channel_ref", text(), "The payment service's own number."),
        maybe("capture_ref", text(), "The provider's ID of the payment's capture."),
        maybe("refund_reason", text(), "The merchant's reason for the refund."),
        always("tags", tags, "The payment's tags. Null: they are unknown."),
        maybe("block", whole(), "Where it stands in the switch's log."),
        maybe("receiver", text(), "The receiver of a share."),
        maybe("origin", text(), "Of an external refund: `PROVIDER`, `CHARGEBACK` or `LOST`."),
    ])
}

#[rustfmt::skip]
fn lines() -> Value {
    let days = object_schema("", vec![always("first", text(), "UTC."), always("last", text(), "UTC.")]);
    object_schema("A page of a list. It may lag: never decide by it whether to pay again.", vec![
        always("lines", list(reference("Line")), "May be empty although more follow."),
        maybe("next", text(), "The `after` of the next page. Only its absence means the end."),
        maybe("searched_back_to", whole(), "With `next`: how far the search has come, Unix milliseconds."),
        maybe("from", whole(), "Where the list ends, Unix milliseconds."),
        maybe("days", days, "The kept days that this page searched."),
        maybe("as_of", whole(), AS_OF),
        maybe("tags_missing", flag(), TAGS_MISSING),
    ])
}

#[rustfmt::skip]
fn totals() -> Value {
    object_schema("Sums of the lines that match.", vec![
        maybe("from", whole(), "Included, Unix milliseconds."),
        maybe("to", whole(), "Not included, Unix milliseconds."),
        always("utc_offset", text(), "Where its days begin; with `time_zone`, the first one."),
        maybe("time_zone", text(), "The named zone, if one was requested."),
        maybe("by", text(), "As asked."),
        always("groups", list(reference("Group")), "By day, currency and `by`."),
        maybe("as_of", whole(), AS_OF),
        maybe("tags_missing", flag(), TAGS_MISSING),
    ])
}

#[rustfmt::skip]
fn group() -> Value {
    object_schema("The sums of one day, currency and group, in minor units.", vec![
        always("day", text(), "Such as 2026-12-17."),
        always("currency", Currency::schema(), "ISO 4217."),
        maybe("group", text(), "The value of `by`. Absent: these lines have none."),
        maybe("tags_unknown", flag(), "Whether this is the group of lines whose tags are unknown."),
        always("paid_count", whole(), "Payments that are PAID."),
        always("failed_count", whole(), "Payments that are FAILED."),
        always("closed_count", whole(), "Payments that are CLOSED."),
        always("refund_count", whole(), "Refunds and reversals that count in `refunded`."),
        always("paid", whole(), "Taken."),
        always("refunded", whole(), "Given back from payments that are PAID."),
        always("net", whole(), "`paid` less `refunded`."),
        always("returned", whole(), "Charged and given back without ever counting as paid."),
        maybe("shared", whole(), "Paid to receivers of shares, and not deducted from `net`. Absent: 0."),
    ])
}

type Field = (&'static str, Value, String, bool);

fn always(name: &'static str, schema: Value, about: &str) -> Field {
    (name, schema, about.to_owned(), false)
}

fn maybe(name: &'static str, schema: Value, about: &str) -> Field {
    (name, schema, about.to_owned(), true)
}

fn query(name: &str, schema: Value, about: &str) -> Value {
    json!({ "name": name, "in": "query", "schema": schema, "description": about })
}

fn answer(about: &str, kind: &str, schema: &str) -> Value {
    json!({ "description": about, "content": { kind: { "schema": reference(schema) } } })
}

fn reference(schema: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{schema}") })
}

fn list(items: Value) -> Value {
    json!({ "type": "array", "items": items })
}

fn names(names: &[&str]) -> Value {
    json!({ "type": "string", "enum": names })
}

fn text() -> Value {
    json!({ "type": "string" })
}

fn whole() -> Value {
    json!({ "type": "integer" })
}

fn flag() -> Value {
    json!({ "type": "boolean" })
}
