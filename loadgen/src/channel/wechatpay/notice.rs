//! Notices: callbacks to merchants, encrypted with their APIv3 key.
//!
//! Pure but for nonces. `post` sends them. Tested with the service.

use super::book::{Book, Place};
use super::call::Pay;
use super::entry::State;
use super::keys::{ApiKey, Sealed, random_hex};
use super::signature::Flaw;
use super::{fold, time, view};
use serde_json::json;
use std::time::Duration;

/// Waits between the attempts, seconds: 24 hours and 4 minutes in all.
const REPEATED_S: [u64; 15] = [
    15, 15, 30, 180, 600, 1_200, 1_800, 1_800, 1_800, 3_600, 10_800, 10_800, 10_800, 21_600, 21_600,
];

/// A notice on its way.
#[derive(Clone, Debug)]
pub(super) struct Notice {
    pub(super) url: String,
    pub(super) body: String,
    /// Signed with the public key, not by a certificate.
    pub(super) public_key: bool,
    /// The flaw of a forged notice, which the merchant must reject.
    pub(super) forged: Option<Flaw>,
    /// Selects the faults that hit it.
    pub(super) number: u64,
    /// Attempts until now.
    pub(super) tries: u8,
}

impl Notice {
    /// How long until it is sent again; `None`: never.
    pub(super) fn repeated_after(&self, time_lapse: u32) -> Option<Duration> {
        let wait_s = REPEATED_S.get(usize::from(self.tries).checked_sub(1)?)?;
        Some(Duration::from_secs(*wait_s) / time_lapse)
    }
}

const PAID: (&str, &str) = ("TRANSACTION.SUCCESS", "支付成功");

/// The notice of an order's or refund's outcome; `None` if it has no `notify_url`.
pub(super) fn about(book: &Book, place: Place, key: &ApiKey, now_ms: u64) -> Option<Notice> {
    match place {
        Place::Order(at) => {
            let pay = &book.order(at).pay;
            let sealed = key.seal("transaction", &view::transaction(book, at, 0).to_string());
            Some(notice(pay, pay.notify_url.as_deref()?, PAID, sealed, now_ms))
        }
        Place::Refund(at) => {
            let refund = book.refund(at);
            let event = match refund.state {
                State::Success => ("REFUND.SUCCESS", "退款成功"),
                State::Closed => ("REFUND.CLOSED", "退款关闭"),
                _ => ("REFUND.ABNORMAL", "退款异常"),
            };
            let sealed = key.seal("refund", &view::refund_notice(book, at).to_string());
            let pay = &book.order(refund.order).pay;
            Some(notice(pay, refund.notify_url.as_deref()?, event, sealed, now_ms))
        }
    }
}

/// A notice that an order is paid, which it is not.
pub(super) fn forged(
    book: &Book,
    at: u32,
    key: &ApiKey,
    (now_ms, flaw): (u64, Flaw),
) -> Option<Notice> {
    let pay = &book.order(at).pay;
    let sealed = key.seal("transaction", &view::pretended(book, at, now_ms).to_string());
    let notice = notice(pay, pay.notify_url.as_deref()?, PAID, sealed, now_ms);
    Some(Notice { forged: Some(flaw), ..notice })
}

fn notice(
    pay: &Pay,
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
        body: body.to_string(),
        public_key: pay.public_key,
        forged: None,
        number: fold(pay.out_trade_no.as_bytes()),
        tries: 0,
    }
}
