//! Notices: signed forms that tell a merchant of a payment, a refund or a close.
//!
//! A notice says what was true when it was made, however late it comes. Pure but for its id. Tested
//! against the published vectors, and with the service.

use super::call::Pay;
use super::config::PlatformKey;
use super::value::{time_text, yuan};
use super::view::{self, BUYER_ID, Status};
use crate::web::book::{Book, News, Place};
use crate::web::entry::State;
use crate::web::form::Form;
use crate::web::keys::create::digits;
use crate::web::message::Notice;
use crate::web::{fold, time};
use encoding_rs::Encoding;
use serde_json::json;

/// The fields that a notice's signature does not cover.
pub(super) const UNSIGNED: [&str; 3] = ["sign", "sign_type", "alipay_cert_sn"];
/// An application of somebody else, for which Alipay signs with the same key.
const OTHER_APP_ID: &str = "2021999999999999";
const OTHER_SELLER_ID: &str = "2088999999999999";

/// The notice that a change causes; `None` if the trade has no `notify_url`, or nothing is told.
pub(super) fn about(book: &Book<Pay>, (place, state): News, now_ms: u64) -> Option<Notice> {
    let form = match (place, state) {
        (Place::Order(at), State::Success) => trade(book, at, Status::Success, now_ms),
        (Place::Order(at), State::Closed | State::Revoked) => {
            trade(book, at, Status::Closed, now_ms)
        }
        (Place::Refund(at), State::Success) => {
            let (refund, order) = (book.refund(at), book.order_of(place));
            let mut form = trade(book, refund.order, Status::of(order, now_ms)?, now_ms);
            form.set("out_biz_no", &refund.terms.out_refund_no);
            form.set("refund_fee", yuan(order.refunded));
            form.set("gmt_refund", format!("{}.{:03}", time_text(now_ms), now_ms % 1_000));
            form
        }
        _ => return None,
    };
    notice(book, place, &form)
}

/// The callback about a new agreement. It names neither the trade nor its seller.
pub(super) fn signing(
    book: &Book<Pay>,
    at: u32,
    fields: &[(&str, String)],
    now_ms: u64,
) -> Option<Notice> {
    let (trade, mut form) = (trade(book, at, Status::Success, now_ms), Form::default());
    for name in ["notify_id", "version", "app_id", "auth_app_id"] {
        form.set(name, trade.get(name)?);
    }
    fields.iter().for_each(|(name, value)| form.set(name, value));
    form.set("notify_type", "dut_user_sign");
    form.set("alipay_user_id", BUYER_ID);
    let number = fold(form.get("agreement_no")?.as_bytes());
    Some(Notice { number, ..notice(book, Place::Order(at), &form)? })
}

/// A notice that a trade is paid, which nobody may believe.
pub(super) fn forged(book: &Book<Pay>, at: u32, flaw: u64, now_ms: u64) -> Option<Notice> {
    let form = trade(book, at, Status::Success, now_ms);
    Some(Notice { forged: Some(flaw), ..notice(book, Place::Order(at), &form)? })
}

/// The body of a notice's next attempt. An account that is no longer configured has no `key`.
pub(super) fn attempt(
    notice: &Notice,
    key: Option<&PlatformKey>,
    charset: &'static Encoding,
    now_ms: u64,
) -> String {
    // The content is a form of our own.
    let mut form = Form::parse(notice.content.as_bytes()).unwrap_or_default();
    form.set("notify_time", time_text(now_ms));
    form.set("charset", charset.name().to_lowercase());
    form.set("sign_type", "RSA2");
    let mut signed = form.clone();
    let key = match notice.forged.map(|bits| bits % 3) {
        None => key,
        Some(0) => None,
        Some(1) => {
            signed.set("trade_status", Status::WaitBuyerPay.name());
            key
        }
        Some(_) => {
            form.set("app_id", OTHER_APP_ID);
            form.set("auth_app_id", OTHER_APP_ID);
            form.set("seller_id", OTHER_SELLER_ID);
            signed = form.clone();
            key
        }
    };
    if let Some(key) = key {
        form.set("sign", key.signer.sign(&charset.encode(&signed.signed_text(&UNSIGNED)).0));
        // A merchant cannot count on being told which certificate has signed.
        let serial = key.serial.as_deref().filter(|_| notice.number & 2 == 0);
        form.set("alipay_cert_sn", serial.unwrap_or_default());
    }
    form.encode_in(charset)
}

fn notice(book: &Book<Pay>, place: Place, form: &Form) -> Option<Notice> {
    let pay = &book.order_of(place).terms;
    // Each notice of a trade has faults of its own, so that they overtake each other.
    let about = ["out_trade_no", "trade_status", "out_biz_no"].map(|name| form.get(name));
    Some(Notice {
        url: pay.notify_url.clone()?,
        place,
        content: form.encode(),
        forged: None,
        number: fold(about.map(Option::unwrap_or_default).join("/").as_bytes()),
        tries: 0,
    })
}

fn trade(book: &Book<Pay>, at: u32, status: Status, now_ms: u64) -> Form {
    let (order, mut form) = (book.order(at), Form::default());
    let (pay, total) = (&order.terms, yuan(order.terms.total));
    form.set("notify_type", "trade_status_sync");
    form.set("notify_id", time::digits(now_ms) + &digits(20));
    form.set("version", "1.0");
    form.set("app_id", &pay.app_id);
    form.set("auth_app_id", &pay.app_id);
    form.set("seller_id", format!("2088{:012}", fold(pay.app_id.as_bytes()) % 10_u64.pow(12)));
    if let Some((provider, seller_id)) = pay.app_id.split_once('/') {
        // Sources disagree on whose application a callback names, so both occur.
        let own = super::seller::own_app(seller_id);
        form.set("app_id", if at.is_multiple_of(2) { provider } else { own.as_str() });
        form.set("auth_app_id", own);
        form.set("seller_id", seller_id);
    }
    form.set("buyer_id", BUYER_ID);
    form.set("out_trade_no", &pay.out_trade_no);
    form.set("trade_no", view::trade_no(order, at));
    form.set("trade_status", status.name());
    form.set("subject", &pay.subject);
    if let Some(body) = &pay.body {
        form.set("body", body);
    }
    form.set("total_amount", &total);
    form.set("gmt_create", time_text(order.taken_ms));
    if status == Status::Closed {
        form.set("gmt_close", time_text(now_ms));
    }
    if status == Status::Success || order.paid_ms > 0 {
        let bills = json!([{"amount": total, "fundChannel": "ALIPAYACCOUNT"}]);
        form.set("gmt_payment", time_text(order.paid_ms.max(order.taken_ms)));
        form.set("buyer_pay_amount", view::buyer_pays(pay));
        form.set("receipt_amount", total);
        form.set("fund_bill_list", bills.to_string());
    }
    form
}
