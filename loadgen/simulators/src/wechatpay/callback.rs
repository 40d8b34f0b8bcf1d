//! Builds WeChat Pay's callbacks to merchants, encrypted with their APIv3 key.

use super::global::Reading;
use super::keys::{ApiKey, Sealed};
use super::rules::Book;
use super::view;
use crate::web::book::{BookEvent, BookIndex};
use crate::web::entry::State;
use crate::web::keys::random_hex;
use crate::web::message::Callback;
use crate::web::{hash64, time};
use serde_json::{Value, json};

const PAID: (&str, &str) = ("TRANSACTION.SUCCESS", "支付成功");

/// Builds the callback for an order's or refund's outcome, if it has a `notify_url`.
pub(super) fn for_event(
    book: &Book,
    (index, state): BookEvent,
    key: &ApiKey,
    now_ms: u64,
) -> Option<Callback> {
    match index {
        BookIndex::Order(at) => {
            let url =
                book.order(at).terms.notify_url.as_deref().filter(|_| state == State::Success)?;
            let sealed = seal_order(book, at, view::transaction(book, at, 0), key);
            Some(callback(book, index, url, PAID, sealed, now_ms))
        }
        BookIndex::Refund(at) => {
            let url = book.refund(at).terms.notify_url.as_deref()?;
            let event = match state {
                State::Success => ("REFUND.SUCCESS", "退款成功"),
                State::Closed => ("REFUND.CLOSED", "退款关闭"),
                State::Abnormal => ("REFUND.ABNORMAL", "退款异常"),
                _ => return None,
            };
            let sealed = key.seal("refund", &view::refund_callback(book, at).to_string());
            Some(callback(book, index, url, event, sealed, now_ms))
        }
    }
}

/// Builds a callback that falsely reports an order as paid.
pub(super) fn forged(
    book: &Book,
    at: u32,
    key: &ApiKey,
    now_ms: u64,
    flaw: u64,
) -> Option<Callback> {
    let url = book.order(at).terms.notify_url.as_deref()?;
    let sealed = seal_order(book, at, view::as_if_paid(book, at, now_ms), key);
    Some(Callback {
        forged: Some(flaw),
        ..callback(book, BookIndex::Order(at), url, PAID, sealed, now_ms)
    })
}

fn seal_order(book: &Book, at: u32, mut body: Value, key: &ApiKey) -> Sealed {
    book.order(at).terms.global.iter().for_each(|terms| terms.order_callback(&mut body));
    key.seal("transaction", &body.to_string())
}

fn callback(
    book: &Book,
    index: BookIndex,
    url: &str,
    (event_type, summary): (&str, &str),
    sealed: Sealed,
    now_ms: u64,
) -> Callback {
    let mut body = json!({
        "id": format!("EV-{}{}", &time::digits(now_ms)[..8], random_hex::<8>()),
        "create_time": time::text(now_ms),
        "resource_type": "encrypt-resource",
        "event_type": event_type,
        "summary": summary,
        "resource": sealed,
    });
    let global = book.order_of(index).terms.global.as_ref();
    if global.is_none_or(|terms| terms.reading == Reading::Alike) {
        body["resource"]["original_type"] = json!(sealed.associated_data);
    }
    Callback {
        url: url.to_owned(),
        index,
        content: body.to_string(),
        forged: None,
        hash: hash64(book.order_of(index).terms.out_trade_no.as_bytes()),
        tries: 0,
    }
}
