//! The reports' part of the OpenAPI document. Sites produce these responses, so the system tests
//! validate them against it.

use super::super::fields::Named;
use super::super::json::{Schema, object_schema};
use super::{
    EXPORT, KEYS, MERCHANT, OPERATIONS, PAYMENTS, RECEIPT, REFUND_RECEIPT, REFUNDS, STATEMENT,
    TOTALS,
};
use protocol::code::{Method, Reason, Scene};
use protocol::money::Currency;
use serde_json::{Value, json};

/// Returns the `GET` operation of each path, with its successful responses only.
pub(crate) fn operations() -> [(&'static str, Value); 10] {
    let get = |id: &str, about: &str, parameters: Vec<Value>, responses: Value| {
        json!({
            "operationId": id, "summary": about, "parameters": parameters, "responses": responses,
            "security": [{ "token": [] }, { "certificate": [] }],
        })
    };
    let with = |own: Vec<Value>| [filters(), own].concat();
    let page = json!({ "200": response("One page of results.", "application/json", "Lines") });
    let paging = vec![
        query(
            "limit",
            json!({ "type": "integer", "minimum": 1, "maximum": 1000, "default": 50 }),
            "The maximum number of records per page.",
        ),
        query("after", text(), "The `next` cursor of the previous page. Keep the same filters."),
    ];
    let totals = json!({ "200": response("The totals.", "application/json", "Totals") });
    let by = vec![query(
        "by",
        text(),
        "Also group by `channel`, `provider`, `account`, `method`, `scene`, `reason`, `hour` (`00` to `23`), `receiver` or `tag.NAME`.",
    )];
    let format = vec![
        query(
            "format",
            one_of(&["csv", "parquet", "jsonl", "sheet"]),
            "The file format; `csv` by default. `sheet`: CSV in words and major units, in the language `lang`.",
        ),
        query("excel", flag(), "CSV with a byte order mark and decimal amounts, and no formulas."),
        query("lang", one_of(&["en", "zh"]), "`zh`: CSV for spreadsheets, in Chinese and yuan."),
    ];
    let refunds = json!({ "200": response("All refunds of the payment, oldest first.", "application/json", "Lines") });
    let receipt = json!({
        "200": response("The receipt.", "application/jose", "Receipt"),
        "202": response("The receipt is not ready. Retry after `Retry-After`.", "application/json", "NoReceiptYet"),
    });
    let keys = json!({ "200": response("A JWK set.", "application/jwk-set+json", "ReceiptKeys") });
    let mut keys = get("receiptKeys", "The keys that verify receipts.", Vec::new(), keys);
    keys["security"] = json!([]);
    let ok = |schema: &str| json!({ "200": response("Success.", "application/json", schema) });
    let mut month = query("month", text(), "The month, such as 2026-12.");
    month["required"] = true.into();
    let limit = query("limit", integer(), "The most operations per page; 100 by default.");
    let log = vec![
        month.clone(),
        limit,
        query("after", text(), "The `next` cursor of the previous page."),
    ];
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
        (MERCHANT, get("merchant", "The merchant's name and status.", Vec::new(), ok("Merchant"))),
        (STATEMENT, get("statement", "A month's sums and fees.", vec![month], ok("Statement"))),
        (OPERATIONS, get("listOperations", "A month's operation log.", log, ok("Operations"))),
    ]
}

/// Returns the schemas that [`operations`] refers to.
pub(crate) fn schemas() -> [(&'static str, Value); 14] {
    let receipt = json!({
        "type": "string", "pattern": r"^[\w-]+\.[\w-]+\.[\w-]+$",
        "description": "A compact JWS (EdDSA). Its payload is a `Line` with `cluster`, and for a payment `refunded` and `as_of`.",
    });
    let not_yet = [required(
        "final",
        flag(),
        "True if the state is final, but not yet recorded in the books.",
    )];
    let key = vec![
        required("kty", text(), "`OKP`."),
        required("crv", text(), "`Ed25519`."),
        required("alg", text(), "`EdDSA`."),
        required("use", text(), "`sig`."),
        required("kid", text(), "The key's ID, as in a receipt's header."),
        required("x", text(), "The public key, in base64url."),
    ];
    let key = object_schema("A JSON Web Key.", key);
    let keys = [required("keys", list(key), "Ed25519 keys (RFC 8037), including retired ones.")];
    [
        ("Line", record()),
        ("Lines", records()),
        ("Totals", totals()),
        ("Group", group()),
        ("Receipt", receipt),
        ("NoReceiptYet", object_schema("The receipt is not ready yet.", not_yet.into())),
        ("ReceiptKeys", object_schema("The keys that verify receipts.", keys.into())),
        ("Merchant", merchant()),
        ("Statement", statement()),
        ("StatementCurrency", statement_currency()),
        ("StatementSums", object_schema("The sums of a month, in minor units.", sums())),
        ("StatementRow", statement_row()),
        ("Operations", operation_log()),
        ("Operation", operation()),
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
        query("kind", one_of(&KINDS), "The type of record."),
        query("state", one_of(&[&STATES[..], &["open"]].concat()), "`open` matches every state that is not final. By default, only final records match."),
        query("currency", Currency::schema(), "The ISO 4217 currency code."),
        query("amount_min", integer(), "Minor units."),
        query("amount_max", integer(), "Minor units."),
        query("moved_min", integer(), "The minimum amount paid, captured or refunded, in minor units."),
        query("moved_max", integer(), "The maximum amount paid, captured or refunded, in minor units."),
        query("amount_decimal", text(), "The exact amount in major units of any currency: `500` matches 500 JPY and 500.00 CNY."),
        query("moved_decimal", text(), "As `amount_decimal`, for the amount paid, captured or refunded."),
        query("channel", integer(), "The channel ID."),
        query("account", text(), "The merchant's account at the provider."),
        query("method", Named::<Method>::schema(), "How the payer paid."),
        query("scene", Named::<Scene>::schema(), "Where the payment happened. `RECURRING` matches renewals and their refunds."),
        query("out_trade_no", text(), "The merchant's order ID."),
        query("out_refund_no", text(), "The merchant's refund ID."),
        query("transaction_id", text(), "The transaction ID that payswitch assigned."),
        query("ref", text(), "A `channel_ref`, `capture_ref`, `charge_no` or `refund_no`."),
        query("number", text(), "Matches an order ID, refund ID, transaction ID or `ref`. A payment link's ID matches its tries."),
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
        "headers": { "Payswitch-As-Of": { "schema": integer(), "description": AS_OF } },
        "content": content,
    } })
}

const AS_OF: &str = "The data is complete up to this time, in Unix milliseconds.";
const TAGS_MISSING: &str = "Whether the search encountered records whose tags are unknown.";

#[rustfmt::skip]
fn record() -> Value {
    let tags = json!({ "type": ["object", "null"], "additionalProperties": text() });
    object_schema("The record of a payment or refund. Once final, it never changes.", vec![
        required("kind", one_of(&KINDS), "The type of record. An `orphan` refunds a stray charge that does not count towards any payment."),
        optional("at", integer(), "When it became final, Unix milliseconds."),
        required("created_at", integer(), "When it was accepted, Unix milliseconds."),
        required("transaction_id", text(), "The transaction ID that payswitch assigned."),
        required("ordinal", integer(), "0 for the payment itself. Together with `transaction_id`, it identifies the record."),
        required("mch_id", text(), "The merchant ID."),
        required("out_trade_no", text(), "The merchant's order ID."),
        optional("out_refund_no", text(), "The merchant's refund ID."),
        required("state", one_of(&STATES), "The state of the payment or refund."),
        required("reason", Named::<Reason>::schema(), "The reason for the state."),
        required("method", Named::<Method>::schema(), "How the payer paid."),
        required("scene", Named::<Scene>::schema(), "Where the payment happened."),
        required("currency", Currency::schema(), "The ISO 4217 currency code."),
        required("amount", integer(), "The requested amount, in minor units."),
        required("moved", integer(), "The amount that the provider actually moved, in minor units."),
        required("net", integer(), "The effect on the merchant's revenue, in minor units; negative for refunds."),
        optional("channel", integer(), "The channel ID."),
        optional("account", text(), "The merchant's account at the provider."),
        optional("charge_no", text(), "The charge ID sent to the provider."),
        optional("refund_no", text(), "The refund ID sent to the provider."),
        optional("channel_ref", text(), "The provider's transaction ID."),
        optional("capture_ref", text(), "The provider's ID of the payment's capture."),
        optional("refund_reason", text(), "The merchant's reason for the refund."),
        required("tags", tags, "The payment's tags, or null if they are unknown."),
        optional("block", integer(), "The index of the log block that contains this record."),
        optional("receiver", text(), "The receiver of a share."),
        optional("origin", text(), "The source of an external refund: `PROVIDER`, `CHARGEBACK` or `LOST`."),
        optional("provider", text(), "The wallet, such as `wechatpay`, or else `card`, `other` or `unknown`. Absent without a channel."),
    ])
}

#[rustfmt::skip]
fn records() -> Value {
    let days = object_schema("", vec![required("first", text(), "A date in UTC."), required("last", text(), "A date in UTC.")]);
    object_schema("One page of results. It may lag, so never use it to decide whether to charge again.", vec![
        required("lines", list(reference("Line")), "The records. May be empty even if more pages follow."),
        optional("next", text(), "Pass this cursor as `after` to get the next page. Absent on the last page."),
        optional("searched_back_to", integer(), "With `next`: the earliest time searched so far, in Unix milliseconds."),
        optional("from", integer(), "The earliest time that the list covers, in Unix milliseconds."),
        optional("deleted_before", integer(), "Present if the range includes deleted days: records before this time, in Unix milliseconds, may be missing."),
        optional("days", days, "The range of stored days searched for this page."),
        optional("as_of", integer(), AS_OF),
        optional("tags_missing", flag(), TAGS_MISSING),
    ])
}

#[rustfmt::skip]
fn totals() -> Value {
    object_schema("Totals of the matching records.", vec![
        optional("from", integer(), "The start of the range (inclusive), in Unix milliseconds."),
        optional("to", integer(), "The end of the range (exclusive), in Unix milliseconds."),
        required("utc_offset", text(), "The UTC offset used for days. With `time_zone`, the offset of the first day."),
        optional("time_zone", text(), "The named zone, if one was requested."),
        optional("by", text(), "The requested grouping."),
        required("groups", list(reference("Group")), "One entry per day, currency and value of `by`."),
        optional("as_of", integer(), AS_OF),
        optional("tags_missing", flag(), TAGS_MISSING),
    ])
}

#[rustfmt::skip]
fn group() -> Value {
    object_schema("The totals of one day, currency and group, in minor units.", vec![
        required("day", text(), "The date, such as 2026-12-17."),
        required("currency", Currency::schema(), "The ISO 4217 currency code."),
        optional("group", text(), "The value of `by`. Absent for records without one."),
        optional("provider", text(), "With `by=channel`: the channel's wallet, or else `card`, `other` or `unknown`."),
        optional("tags_unknown", flag(), "Whether this is the group of records whose tags are unknown."),
        required("paid_count", integer(), "The number of PAID payments."),
        required("failed_count", integer(), "The number of FAILED payments."),
        required("closed_count", integer(), "The number of CLOSED payments."),
        required("refund_count", integer(), "The number of refunds and reversals included in `refunded`."),
        required("paid", integer(), "Gross: the amount paid."),
        required("refunded", integer(), "The amount refunded from PAID payments."),
        required("net", integer(), "Net of refunds: `paid` minus `refunded`."),
        required("returned", integer(), "The amount that was charged and then refunded without ever counting as paid."),
        optional("shared", integer(), "Paid to receivers of shares, including what refunds at Alipay took back. It is not deducted from `net`. Absent: 0."),
    ])
}

const PROVIDER: &str = "The wallet, such as `wechatpay`, or else `card`, `other` or `unknown`.";

#[rustfmt::skip]
fn merchant() -> Value {
    let channel = object_schema("", vec![required("channel", integer(), "The channel ID."), required("provider", text(), PROVIDER)]);
    object_schema("A merchant.", vec![
        required("mch_id", text(), "The merchant ID."),
        required("name", text(), "Its display name, which may be empty."),
        required("suspended", flag(), "Whether it is suspended or dormant, and so takes no new payments."),
        required("utc_offset", text(), "The UTC offset of its days, such as +08:00."),
        optional("currencies", list(Currency::schema()), "The currencies in which its links and codes can be paid."),
        required("channels", list(channel), "All configured channels, including those that it does not use."),
    ])
}

#[rustfmt::skip]
fn statement() -> Value {
    let day = object_schema("", vec![required("day", text(), "The day of the bill."), required("provider", text(), PROVIDER)]);
    object_schema("A month according to the providers' bills. Payments through channels without bills are absent.", vec![
        required("mch_id", text(), "The merchant ID."),
        required("month", text(), "The month, such as 2026-12."),
        required("from", text(), "The month's first day."),
        required("to", text(), "The month's last day, or yesterday if that is earlier."),
        required("complete", flag(), "False if a day is incomplete, or a site did not respond."),
        optional("partial", flag(), "True if a site did not respond, so that bills may seem to be missing. Ask again later."),
        required("incomplete_days", list(day), "The days whose bill is missing or not final, so that their sums may change."),
        required("currencies", list(reference("StatementCurrency")), "The currencies that have rows."),
    ])
}

#[rustfmt::skip]
fn statement_currency() -> Value {
    object_schema("One currency of a statement.", vec![
        required("currency", Currency::schema(), "The ISO 4217 currency code."),
        required("total", reference("StatementSums"), "The sum of the rows."),
        required("rows", list(reference("StatementRow")), "One row per day and provider."),
    ])
}

#[rustfmt::skip]
fn statement_row() -> Value {
    let key = vec![required("day", text(), "The day of the bill."), required("provider", text(), PROVIDER)];
    object_schema("The sums of one day and provider, in minor units.", [key, sums()].concat())
}

#[rustfmt::skip]
fn sums() -> Vec<Field> {
    vec![
        required("payments", integer(), "The number of payments."),
        required("paid", integer(), "The amount paid."),
        required("refunds", integer(), "The number of refunds."),
        required("refunded", integer(), "The amount refunded."),
        required("discounts", json!({ "type": ["integer", "null"] }), "The discounts that the merchant funded, or null if they are unknown."),
        required("fees", integer(), "The providers' fees."),
        required("net", integer(), "`paid` minus `refunded`, `discounts` and `fees`."),
    ]
}

#[rustfmt::skip]
fn operation_log() -> Value {
    object_schema("One page of the operation log. It omits the refunds that were requested through the API.", vec![
        required("operations", list(reference("Operation")), "Newest first. May be empty even if more pages follow."),
        required("complete", flag(), "False if operations of this month may be missing, as after a restore."),
        optional("next", text(), "Pass this cursor as `after` to get the next page. Absent on the last page."),
    ])
}

#[rustfmt::skip]
fn operation() -> Value {
    object_schema("A refund, or a change to a collection code.", vec![
        required("at", integer(), "When it happened, Unix milliseconds."),
        required("by", one_of(&["portal", "api", "platform"]), "Its origin. `platform` is the operator's staff."),
        optional("user", text(), "The `user` of the portal session."),
        required("action", one_of(&["refund", "code_created", "code_reset", "code_revoked"]), "What happened."),
        optional("out_trade_no", text(), "The order ID of a refund's payment."),
        optional("out_refund_no", text(), "The refund ID."),
        optional("amount", integer(), "The refund's amount, in minor units."),
        optional("currency", Currency::schema(), "The ISO 4217 currency code."),
        optional("code_id", text(), "The collection code's ID. For a reset, that of the replaced code."),
        optional("store", text(), "The code's store."),
    ])
}

type Field = (&'static str, Value, String, bool);

fn required(name: &'static str, schema: Value, about: &str) -> Field {
    (name, schema, about.to_owned(), false)
}

fn optional(name: &'static str, schema: Value, about: &str) -> Field {
    (name, schema, about.to_owned(), true)
}

fn query(name: &str, schema: Value, about: &str) -> Value {
    json!({ "name": name, "in": "query", "schema": schema, "description": about })
}

fn response(about: &str, kind: &str, schema: &str) -> Value {
    json!({ "description": about, "content": { kind: { "schema": reference(schema) } } })
}

fn reference(schema: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{schema}") })
}

fn list(items: Value) -> Value {
    json!({ "type": "array", "items": items })
}

fn one_of(names: &[&str]) -> Value {
    json!({ "type": "string", "enum": names })
}

fn text() -> Value {
    json!({ "type": "string" })
}

fn integer() -> Value {
    json!({ "type": "integer" })
}

fn flag() -> Value {
    json!({ "type": "boolean" })
}
