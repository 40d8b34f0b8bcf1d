//! Builds UnionPay's responses and callbacks.

use super::call::{COMMON, Product, Purchase};
use super::code::{
    ACCEPTED, Code, DEFECTIVE_SUCCESS, FAILED, NO_FUNDS, REVERSED, SUCCESS, UNCLEAR, UNKNOWN,
};
use super::transaction::order_id;
use crate::web::book::{Book, BookIndex};
use crate::web::entry::State;
use crate::web::form::Form;
use crate::web::message::Callback;
use crate::web::{hash64, time};

pub(super) const DAY_MS: u64 = 86_400_000;
/// How long before midnight a settlement day begins.
pub(super) const CUT_OFF_MS: u64 = 3_600_000;
/// How long before an order is paid queries report it as in progress.
const IN_PROGRESS_MS: u64 = 300;
/// One in this many purchases ends with code A6, "success with defects".
const DEFECTIVE: u64 = 8;
/// One in this many unpaid orders has been opened by a payer.
const OPENED: u64 = 3;
/// The fields of a request that its response repeats.
const ECHOED: [&str; 12] = [
    "merId",
    "txnType",
    "txnSubType",
    "bizType",
    "orderId",
    "txnTime",
    "txnAmt",
    "currencyCode",
    "origQryId",
    "reqReserved",
    "settleDate",
    "fileType",
];

/// Builds an unsigned response.
pub(super) fn response(request: &Form, result: Result<Form, Code>) -> Form {
    let mut form = Form::default();
    COMMON.into_iter().for_each(|(name, value)| form.set(name, value));
    ECHOED.into_iter().for_each(|name| form.set(name, request.get(name).unwrap_or_default()));
    result.iter().flat_map(Form::fields).for_each(|(name, value)| form.set(name, value));
    let code = result.err().unwrap_or(SUCCESS);
    form.set("respCode", code.code);
    form.set("respMsg", code.message());
    form
}

/// Formats a response's body, which is neither URL-encoded nor sorted.
pub(super) fn body(form: &Form) -> String {
    let mut fields: Vec<_> = form.fields().map(|(name, value)| format!("{name}={value}")).collect();
    fields.sort_by_cached_key(|field| hash64(field.as_bytes()));
    fields.join("&")
}

/// Builds the callback for a successful transaction. UnionPay sends none for failures.
pub(super) fn callback(
    book: &Book<Purchase>,
    index: BookIndex,
    forged: Option<u64>,
) -> Option<Callback> {
    let purchase = &book.order_of(index).terms;
    let (url, txn_type, sub_type) = match index {
        BookIndex::Order(_) => (purchase.back_url.clone(), "01", purchase.product.sub_type()),
        BookIndex::Refund(at) => (book.refund(at).terms.notify_url.clone()?, "04", "00"),
    };
    let (mut form, result) = (success_fields(book, index), success(book, index));
    COMMON.into_iter().for_each(|(name, value)| form.set(name, value));
    if let (BookIndex::Order(_), Some(remark)) = (index, &purchase.req_reserved) {
        form.set("reqReserved", remark);
    }
    form.set("merId", &purchase.name.mer_id);
    form.set("orderId", order_id(book_id(book, index)));
    form.set("txnTime", txn_time(book, index).to_string());
    form.set("txnType", txn_type);
    form.set("txnSubType", sub_type);
    form.set("bizType", purchase.product.biz_type());
    form.set("currencyCode", "156");
    form.set("respCode", result.code);
    form.set("respMsg", result.message());
    let hash = hash64(book_id(book, index).as_bytes());
    Some(Callback { url, index, content: form.encode(), forged, hash, tries: 0 })
}

/// Returns a transaction's current result, or `None` for an order that no payer has opened.
pub(super) fn result(book: &Book<Purchase>, index: BookIndex, now_ms: u64) -> Option<Code> {
    let order = book.order_of(index);
    let unknown = UNKNOWN[hash64(book_id(book, index).as_bytes()) as usize % UNKNOWN.len()];
    if let BookIndex::Refund(at) = index {
        return Some(match book.refund(at).state {
            State::Success => SUCCESS,
            State::Closed => FAILED,
            State::Abnormal => UNCLEAR,
            _ => unknown,
        });
    }
    let soon_ms = now_ms + IN_PROGRESS_MS;
    let is_paying = matches!(order.next[..], [(at_ms, State::Success)] if at_ms < soon_ms);
    match (order.terms.product, order.state) {
        (_, State::Success) => Some(success(book, index)),
        (_, State::Revoked) => Some(REVERSED),
        (Product::Code, State::Userpaying) => Some(unknown),
        (_, state) if state.is_open() && is_paying => Some(ACCEPTED),
        (_, State::Userpaying | State::Payerror) => Some(NO_FUNDS),
        // An opened order keeps this code, also after its `payTimeout`.
        _ if is_opened(&order.terms) => Some(ACCEPTED),
        _ => None,
    }
}

/// Whether a payer has opened the order: always for a page, and sometimes for other products.
fn is_opened(order: &Purchase) -> bool {
    order.product == Product::Page
        || (hash64(order.name.order_id.as_bytes()) >> 24).is_multiple_of(OPENED)
}

/// The code with which this transaction succeeds.
pub(super) fn success(book: &Book<Purchase>, index: BookIndex) -> Code {
    let is_drawn = (hash64(book_id(book, index).as_bytes()) >> 8).is_multiple_of(DEFECTIVE);
    if is_drawn && matches!(index, BookIndex::Order(_)) { DEFECTIVE_SUCCESS } else { SUCCESS }
}

/// The fields that only a successful transaction has.
pub(super) fn success_fields(book: &Book<Purchase>, index: BookIndex) -> Form {
    let mut form = Form::default();
    let (amount, at_ms) = match index {
        BookIndex::Order(at) => (book.order(at).terms.total, book.order(at).since_ms),
        BookIndex::Refund(at) => {
            let refund = book.refund(at);
            form.set("origQryId", query_id(book, BookIndex::Order(refund.order)));
            (refund.terms.amount, refund.since_ms)
        }
    };
    let query_id = query_id(book, index);
    form.set("traceNo", trace_no(&query_id));
    form.set("queryId", query_id);
    form.set("txnAmt", amount.to_string());
    form.set("settleAmt", amount.to_string());
    form.set("settleCurrencyCode", "156");
    form.set("settleDate", &time::digits(at_ms + CUT_OFF_MS)[4..8]);
    form.set("traceTime", &time::digits(at_ms)[4..]);
    // This value tests that the client's parser respects braces.
    form.set("reserved", "{discountAmt=0&activity={id=0&name=a+b}}");
    form
}

fn book_id(book: &Book<Purchase>, index: BookIndex) -> &str {
    match index {
        BookIndex::Order(at) => &book.order(at).terms.name.order_id,
        BookIndex::Refund(at) => &book.refund(at).terms.out_refund_no,
    }
}

pub(super) fn txn_time(book: &Book<Purchase>, index: BookIndex) -> u64 {
    match index {
        BookIndex::Order(at) => book.order(at).terms.name.txn_time,
        BookIndex::Refund(at) => book.refund(at).terms.digest,
    }
}

/// Returns the provider's transaction ID.
pub(super) fn query_id(book: &Book<Purchase>, index: BookIndex) -> String {
    match index {
        BookIndex::Order(at) => format_id("01", book.order(at).created_ms, at),
        BookIndex::Refund(at) => format_id("04", book.refund(at).created_ms, at),
    }
}

/// Formats a `queryId` of 21 digits: the day, the transaction type and the book index.
pub(super) fn format_id(txn_type: &str, created_ms: u64, at: u32) -> String {
    format!("{}{txn_type}{at:011}", &time::digits(created_ms)[..8])
}

pub(super) fn trace_no(query_id: &str) -> &str {
    &query_id[15..]
}

/// Returns the book index of the purchase with this `queryId`.
pub(super) fn purchase_of(book: &Book<Purchase>, wanted: &str) -> Option<u32> {
    let at: u32 = wanted.get(10..)?.parse().ok()?;
    ((at as usize) < book.len().0 && query_id(book, BookIndex::Order(at)) == wanted).then_some(at)
}
