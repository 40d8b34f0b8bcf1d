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
    let page = json!({ "200": answer("One page of results.", "application/json", "Lines") });
    let paging = vec![
        query(
            "limit",
            json!({ "type": "integer", "minimum": 1, "maximum": 1000, "default": 50 }),
            "The maximum number of records per page.",
        ),
        query("after", text(), "The `next` cursor of the previous page. Keep the same filters."),
    ];
    let totals = json!({ "200": answer("The totals.", "application/json", "Totals") });
    let by = vec![query(
        "by",
        text(),
        "Also group by `channel`, `account`, `method`, `receiver` or `tag.NAME`.",
    )];
    let format = vec![
        query("format", names(&["csv", "parquet", "jsonl"]), "The file format; `csv` by default."),
        query("excel", flag(), "CSV with a byte order mark and decimal amounts, and no formulas."),
    ];
    let refunds = json!({ "200": answer("All refunds of the payment, oldest first.", "application/json", "Lines") });
    let receipt = json!({
        "200": answer("The receipt.", "application/jose", "Receipt"),
        "202": answer("The receipt is not ready. Retry after `Retry-After`.", "application/json", "NoReceiptYet"),
    });
    let keys = json!({ "200": answer("A JWK set.", "application/jwk-set+json", "ReceiptKeys") });
    let mut keys = get("receiptKeys", "The keys that verify receipts.", Vec::new(), keys);
    keys["security"] = json!([]);
    [
        (PAYMENTS, get("list", "Payments and refunds, newest first.", with(paging), page)),
        (
            TOTALS,
            get("totals", "Totals by day and currency, for at most 92 days.", with(by), totals),
        ),
        (EXPORT, get("export", "Payments and refunds as a file.", with(format), file())),
        (
            REFUNDS,
            get(
                "listRefunds",
                "The payment's refunds, including those in progress.",
                Vec::new(),
                refunds,
            ),
        ),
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
        [always("final", flag(), "True if the state is final, but not yet recorded in the books.")];
    let key = vec![
        always("kty", text(), "`OKP`."),
        always("crv", text(), "`Ed25519`."),
        always("alg", text(), "`EdDSA`."),
        always("use", text(), "`sig`."),
        always("kid", text(), "The key's ID, as in a receipt's header."),
        always("x", text(), "The public key, in base64url."),
    ];
    let key = object_schema("A JSON Web Key.", key);
    let keys = [always("keys", list(key), "Ed25519 keys (RFC 8037), including retired ones.")];
    [
        ("Line", line()),
        ("Lines", lines()),
        ("Totals", totals()),
        ("Group", group()),
        ("Receipt", receipt),
        ("NoReceiptYet", object_schema("The receipt is not ready yet.", not_yet.into())),
        ("ReceiptKeys", object_schema("The keys that verify receipts.", keys.into())),
    ]
}

const KINDS: [&str; 6] = ["payment", "refund", "reversal", "orphan", "share", "finish"];
const STATES: [&str; 7] =
    ["PAID", "FAILED", "CLOSED", "SUCCESS", "PROCESSING", "WAIT_PAYER", "MANUAL"];

#[rustfmt::skip]
fn filters() -> Vec<Value> {
    vec![
        query("from", text(), "The start of the range: a day such as 2026-12-17, a month, `today`, `yesterday`, an RFC 3339 time or Unix milliseconds. The default range is seven days, or all days when filtering by an ID or an open state."),
        query("to", text(), "The end of the range, in the same formats as `from`. A day is inclusive; a time is exclusive."),
        query("day", text(), "A single day or month, instead of `from` and `to`."),
        query("utc_offset", text(), "The time zone for days, such as +08:00 or Europe/Berlin; the merchant's by default."),
        query("kind", names(&KINDS), "The type of record."),
        query("state", names(&[&STATES[..], &["open"]].concat()), "`open` matches every state that is not final. By default, only final records match."),
        query("currency", Currency::schema(), "The ISO 4217 currency code."),
        query("amount_min", whole(), "Minor units."),
        query("amount_max", whole(), "Minor units."),
        query("moved_min", whole(), "The minimum amount paid, captured or refunded, in minor units."),
        query("moved_max", whole(), "The maximum amount paid, captured or refunded, in minor units."),
        query("channel", whole(), "The channel ID."),
        query("account", text(), "The merchant's account at the provider."),
        query("method", Named::<Method>::schema(), "How the payer paid."),
        query("out_trade_no", text(), "The merchant's order ID."),
        query("out_refund_no", text(), "The merchant's refund ID."),
        query("transaction_id", text(), "The transaction ID that payswitch assigned."),
        query("ref", text(), "A `channel_ref`, `capture_ref`, `charge_no` or `refund_no`."),
        query("number", text(), "Matches an order ID, refund ID, transaction ID or `ref`."),
        query("tags", json!({ "type": "object", "propertyNames": { "pattern": r"^tag\." }, "additionalProperties": text() }), "Filter by tags, with one query parameter per tag, such as `tag.store=12`."),
    ]
}

fn file() -> Value {
    let kinds = ["text/csv", "application/vnd.apache.parquet", "application/jsonl"];
    let bytes = json!({ "schema": { "type": "string", "format": "binary" } });
    let content: serde_json::Map<_, _> =
        kinds.map(|kind| (kind.to_owned(), bytes.clone())).into_iter().collect();
    json!({ "200": {
        "description": "The file, with chunked encoding. If the export fails, the connection closes without the last chunk.",
        "headers": { "Payswitch-As-Of": { "schema": whole(), "description": AS_OF } },
        "content": content,
    } })
}

const AS_OF: &str = "The data is complete up to this time, in Unix milliseconds.";
const TAGS_MISSING: &str = "Whether the search encountered records whose tags are unknown.";

#[rustfmt::skip]
fn line() -> Value {
    let tags = json!({ "type": ["object", "null"], "additionalProperties": text() });
    object_schema("The record of a payment or refund. Once final, it never changes.", vec![
        always("kind", names(&KINDS), "The type of record. An `orphan` refunds a stray charge that does not count towards any payment."),
        maybe("at", whole(), "When it became final, Unix milliseconds."),
        always("created_at", whole(), "When it was accepted, Unix milliseconds."),
        always("transaction_id", text(), "The transaction ID that payswitch assigned."),
        always("ordinal", whole(), "0 for the payment itself. Together with `transaction_id`, it identifies the record."),
        always("mch_id", text(), "The merchant ID."),
        always("out_trade_no", text(), "The merchant's order ID."),
        maybe("out_refund_no", text(), "The merchant's refund ID."),
        always("state", names(&STATES), "The state of the payment or refund."),
        always("reason", Named::<Reason>::schema(), "The reason for the state."),
        always("method", Named::<Method>::schema(), "How the payer paid."),
        always("scene", Named::<Scene>::schema(), "Where the payment happened."),
        always("currency", Currency::schema(), "The ISO 4217 currency code."),
        always("amount", whole(), "The requested amount, in minor units."),
        always("moved", whole(), "The amount that the provider actually moved, in minor units."),
        always("net", whole(), "The effect on the merchant's revenue, in minor units; negative for refunds."),
        maybe("channel", whole(), "The channel ID."),
        maybe("account", text(), "The merchant's account at the provider."),
        maybe("charge_no", text(), "The charge ID sent to the provider."),
        maybe("refund_no", text(), "The refund ID sent to the provider."),
        maybe("channel_ref", text(), "The provider's transaction ID."),
        maybe("capture_ref", text(), "The provider's ID of the payment's capture."),
        maybe("refund_reason", text(), "The merchant's reason for the refund."),
        always("tags", tags, "The payment's tags, or null if they are unknown."),
        maybe("block", whole(), "The index of the log block that contains this record."),
        maybe("receiver", text(), "The receiver of a share."),
        maybe("origin", text(), "The source of an external refund: `PROVIDER`, `CHARGEBACK` or `LOST`."),
    ])
}

#[rustfmt::skip]
fn lines() -> Value {
    let days = object_schema("", vec![always("first", text(), "A date in UTC."), always("last", text(), "A date in UTC.")]);
    object_schema("One page of results. It may lag, so never use it to decide whether to charge again.", vec![
        always("lines", list(reference("Line")), "The records. May be empty even if more pages follow."),
        maybe("next", text(), "Pass this cursor as `after` to get the next page. Absent on the last page."),
        maybe("searched_back_to", whole(), "With `next`: the earliest time searched so far, in Unix milliseconds."),
        maybe("from", whole(), "The earliest time that the list covers, in Unix milliseconds."),
        maybe("deleted_before", whole(), "Present if the range includes deleted days: records before this time, in Unix milliseconds, may be missing."),
        maybe("days", days, "The range of stored days searched for this page."),
        maybe("as_of", whole(), AS_OF),
        maybe("tags_missing", flag(), TAGS_MISSING),
    ])
}

#[rustfmt::skip]
fn totals() -> Value {
    object_schema("Totals of the matching records.", vec![
        maybe("from", whole(), "The start of the range (inclusive), in Unix milliseconds."),
        maybe("to", whole(), "The end of the range (exclusive), in Unix milliseconds."),
        always("utc_offset", text(), "The UTC offset used for days. With `time_zone`, the offset of the first day."),
        maybe("time_zone", text(), "The named zone, if one was requested."),
        maybe("by", text(), "The requested grouping."),
        always("groups", list(reference("Group")), "One entry per day, currency and value of `by`."),
        maybe("as_of", whole(), AS_OF),
        maybe("tags_missing", flag(), TAGS_MISSING),
    ])
}

#[rustfmt::skip]
fn group() -> Value {
    object_schema("The totals of one day, currency and group, in minor units.", vec![
        always("day", text(), "The date, such as 2026-12-17."),
        always("currency", Currency::schema(), "The ISO 4217 currency code."),
        maybe("group", text(), "The value of `by`. Absent for records without one."),
        maybe("tags_unknown", flag(), "Whether this is the group of records whose tags are unknown."),
        always("paid_count", whole(), "The number of PAID payments."),
        always("failed_count", whole(), "The number of FAILED payments."),
        always("closed_count", whole(), "The number of CLOSED payments."),
        always("refund_count", whole(), "The number of refunds and reversals included in `refunded`."),
        always("paid", whole(), "Gross: the amount paid."),
        always("refunded", whole(), "The amount refunded from PAID payments."),
        always("net", whole(), "Net of refunds: `paid` minus `refunded`."),
        always("returned", whole(), "The amount that was charged and then refunded without ever counting as paid."),
        maybe("shared", whole(), "Paid to receivers of shares, including what refunds at Alipay took back. It is not deducted from `net`. Absent: 0."),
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
