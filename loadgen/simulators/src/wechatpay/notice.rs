//! Notices: callbacks to merchants, encrypted with their APIv3 key.
//!
//! Pure but for nonces. The frame sends them. Tested with the service.

use super::keys::{ApiKey, Sealed};
use super::rules::Book;
use super::view;
use crate::web::book::{News, Place};
use crate::web::entry::State;
use crate::web::keys::random_hex;
use crate::web::message::Notice;
use crate::web::{fold, time};
use serde_json::json;

const PAID: (&str, &str) = ("TRANSACTION.SUCCESS", "支付成功");

/// The notice of an order's or refund's outcome; `None` if it has no `notify_url`.
pub(super) fn about(
    book: &Book,
    (place, state): News,
    key: &ApiKey,
    now_ms: u64,
) -> Option<Notice> {
    match place {
        Place::Order(at) => {
            let url =
                book.order(at).terms.notify_url.as_deref().filter(|_| state == State::Success)?;
            let sealed = key.seal("transaction", &view::transaction(book, at, 0).to_string());
            Some(notice((book, place), url, PAID, sealed, now_ms))
        }
        Place::Refund(at) => {
            let url = book.refund(at).terms.notify_url.as_deref()?;
            let event = match state {
                State::Success => ("REFUND.SUCCESS", "退款成功"),
                State::Closed => ("REFUND.CLOSED", "退款关闭"),
                State::Abnormal => ("REFUND.ABNORMAL", "退款异常"),
                _ => return None,
            };
            let sealed = key.seal("refund", &view::refund_notice(book, at).to_string());
            Some(notice((book, place), url, event, sealed, now_ms))
        }
    }
}

/// A notice that an order is paid, which it is not.
pub(super) fn forged(
    book: &Book,
    at: u32,
    key: &ApiKey,
    (now_ms, flaw): (u64, u64),
) -> Option<Notice> {
    let url = book.order(at).terms.notify_url.as_deref()?;
    let sealed = key.seal("transaction", &view::pretended(book, at, now_ms).to_string());
    Some(Notice {
        forged: Some(flaw),
        ..notice((book, Place::Order(at)), url, PAID, sealed, now_ms)
    })
}

fn notice(
    (book, place): (&Book, Place),
    url: &str,
    (event_type, summary): (&str, &str),
    sealed: Sealed,
    now_ms: u64,
) -> Notice {
    let mut body = json!({
        "id": format!("EV-{}{}", &time::digits(now_ms)[..8], random_hex::<8>()),
        "create_time": time::text(now_ms),
        "resource_type": "encrypt-resource",
        "event_type": event_type,
        "summary": summary,
        "resource": sealed,
    });
    body["resource"]["original_type"] = json!(sealed.associated_data);
    Notice {
        url: url.to_owned(),
        place,
        content: body.to_string(),
        forged: None,
        number: fold(book.order_of(place).terms.out_trade_no.as_bytes()),
        tries: 0,
    }
}
