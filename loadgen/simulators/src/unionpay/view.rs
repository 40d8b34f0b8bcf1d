//! How a transaction looks to its merchant, in answers and notices.
//!
//! Pure. Tested with the service.

use super::call::{COMMON, Product, Purchase};
use super::code::{
    ACCEPTED, Code, DEFECTIVE_SUCCESS, FAILED, NO_FUNDS, REVERSED, SUCCESS, UNCLEAR, UNKNOWN,
};
use super::transaction::order_id;
use crate::web::book::{Book, Place};
use crate::web::entry::State;
use crate::web::form::Form;
use crate::web::message::Notice;
use crate::web::{fold, time};

pub(super) const DAY_MS: u64 = 86_400_000;
/// A settlement day begins so long before midnight.
pub(super) const CUT_OFF_MS: u64 = 3_600_000;
/// An order's payment shows as under way for so long.
const AT_THE_ISSUER_MS: u64 = 300;
/// One purchase in so many ends as a defective success.
const DEFECTIVE: u64 = 8;
/// One unpaid order in so many has been opened.
const OPENED: u64 = 3;
/// The fields of a request that its answer repeats.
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

/// An answer without its signature.
pub(super) fn answer(request: &Form, result: Result<Form, Code>) -> Form {
    let mut form = Form::default();
    COMMON.into_iter().for_each(|(name, value)| form.set(name, value));
    ECHOED.into_iter().for_each(|name| form.set(name, request.get(name).unwrap_or_default()));
    result.iter().flat_map(Form::fields).for_each(|(name, value)| form.set(name, value));
    let code = result.err().unwrap_or(SUCCESS);
    form.set("respCode", code.code);
    form.set("respMsg", code.message());
    form
}

/// An answer's body: not encoded, and not sorted.
pub(super) fn body(form: &Form) -> String {
    let mut fields: Vec<_> = form.fields().map(|(name, value)| format!("{name}={value}")).collect();
    fields.sort_by_cached_key(|field| fold(field.as_bytes()));
    fields.join("&")
}

/// The notice that a transaction has succeeded. There are no others.
pub(super) fn notice(book: &Book<Purchase>, place: Place, forged: Option<u64>) -> Option<Notice> {
    let purchase = &book.order_of(place).terms;
    let (url, txn_type, sub_type) = match place {
        Place::Order(_) => (purchase.back_url.clone(), "01", purchase.product.sub_type()),
        Place::Refund(at) => (book.refund(at).terms.notify_url.clone()?, "04", "00"),
    };
    let (mut form, result) = (settled(book, place), success(book, place));
    COMMON.into_iter().for_each(|(name, value)| form.set(name, value));
    if let (Place::Order(_), Some(remark)) = (place, &purchase.req_reserved) {
        form.set("reqReserved", remark);
    }
    form.set("merId", &purchase.name.mer_id);
    form.set("orderId", order_id(number(book, place)));
    form.set("txnTime", txn_time(book, place).to_string());
    form.set("txnType", txn_type);
    form.set("txnSubType", sub_type);
    form.set("bizType", purchase.product.biz_type());
    form.set("currencyCode", "156");
    form.set("respCode", result.code);
    form.set("respMsg", result.message());
    let number = fold(number(book, place).as_bytes());
    Some(Notice { url, place, content: form.encode(), forged, number, tries: 0 })
}

/// A transaction's result until now; `None` for an order that no payer has opened.
pub(super) fn result(book: &Book<Purchase>, place: Place, now_ms: u64) -> Option<Code> {
    let order = book.order_of(place);
    let unknown = UNKNOWN[fold(number(book, place).as_bytes()) as usize % UNKNOWN.len()];
    if let Place::Refund(at) = place {
        return Some(match book.refund(at).state {
            State::Success => SUCCESS,
            State::Closed => FAILED,
            State::Abnormal => UNCLEAR,
            _ => unknown,
        });
    }
    let soon_ms = now_ms + AT_THE_ISSUER_MS;
    let is_paying = matches!(order.next[..], [(at_ms, State::Success)] if at_ms < soon_ms);
    match (order.terms.product, order.state) {
        (_, State::Success) => Some(success(book, place)),
        (_, State::Revoked) => Some(REVERSED),
        (Product::Code, State::Userpaying) => Some(unknown),
        (_, state) if state.is_open() && is_paying => Some(ACCEPTED),
        (_, State::Userpaying | State::Payerror) => Some(NO_FUNDS),
        // An opened order keeps this code, also after its `payTimeout`.
        _ if is_opened(&order.terms) => Some(ACCEPTED),
        _ => None,
    }
}

/// A page is booked when the payer opens it. Some payers of other orders also look and leave.
fn is_opened(order: &Purchase) -> bool {
    order.product == Product::Page
        || (fold(order.name.order_id.as_bytes()) >> 24).is_multiple_of(OPENED)
}

/// The code with which this transaction succeeds.
pub(super) fn success(book: &Book<Purchase>, place: Place) -> Code {
    let is_drawn = (fold(number(book, place).as_bytes()) >> 8).is_multiple_of(DEFECTIVE);
    if is_drawn && matches!(place, Place::Order(_)) { DEFECTIVE_SUCCESS } else { SUCCESS }
}

/// The fields that only a successful transaction has.
pub(super) fn settled(book: &Book<Purchase>, place: Place) -> Form {
    let mut form = Form::default();
    let (amount, at_ms) = match place {
        Place::Order(at) => (book.order(at).terms.total, book.order(at).since_ms),
        Place::Refund(at) => {
            let refund = book.refund(at);
            form.set("origQryId", query_id(book, Place::Order(refund.order)));
            (refund.terms.amount, refund.since_ms)
        }
    };
    let query_id = query_id(book, place);
    form.set("traceNo", trace_no(&query_id));
    form.set("queryId", query_id);
    form.set("txnAmt", amount.to_string());
    form.set("settleAmt", amount.to_string());
    form.set("settleCurrencyCode", "156");
    form.set("settleDate", &time::digits(at_ms + CUT_OFF_MS)[4..8]);
    form.set("traceTime", &time::digits(at_ms)[4..]);
    // Only a reader that respects brackets gets past this value.
    form.set("reserved", "{discountAmt=0&activity={id=0&name=a+b}}");
    form
}

fn number(book: &Book<Purchase>, place: Place) -> &str {
    match place {
        Place::Order(at) => &book.order(at).terms.name.order_id,
        Place::Refund(at) => &book.refund(at).terms.out_refund_no,
    }
}

pub(super) fn txn_time(book: &Book<Purchase>, place: Place) -> u64 {
    match place {
        Place::Order(at) => book.order(at).terms.name.txn_time,
        Place::Refund(at) => book.refund(at).terms.digest,
    }
}

/// UnionPay's own number of a transaction.
pub(super) fn query_id(book: &Book<Purchase>, place: Place) -> String {
    match place {
        Place::Order(at) => numbered("01", book.order(at).taken_ms, at),
        Place::Refund(at) => numbered("04", book.refund(at).taken_ms, at),
    }
}

/// 21 digits: the day, the type of transaction, and its place.
pub(super) fn numbered(txn_type: &str, taken_ms: u64, at: u32) -> String {
    format!("{}{txn_type}{at:011}", &time::digits(taken_ms)[..8])
}

pub(super) fn trace_no(query_id: &str) -> &str {
    &query_id[15..]
}

/// The place of the purchase with this `queryId`.
pub(super) fn purchase_of(book: &Book<Purchase>, wanted: &str) -> Option<u32> {
    let at: u32 = wanted.get(10..)?.parse().ok()?;
    ((at as usize) < book.len().0 && query_id(book, Place::Order(at)) == wanted).then_some(at)
}
