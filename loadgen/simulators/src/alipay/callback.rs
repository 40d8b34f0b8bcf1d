//! Alipay's callbacks: signed forms that notify a merchant of a payment, a refund or a close.
//!
//! A callback describes the state at the time of its creation, however late it is delivered.

use super::call::Pay;
use super::config::PlatformKey;
use super::gateway::sign_type;
use super::value::{time_text, yuan};
use super::view::{self, BUYER_ID, Status};
use crate::web::book::{Book, BookEvent, BookIndex};
use crate::web::entry::State;
use crate::web::form::Form;
use crate::web::keys::Suite;
use crate::web::keys::create::digits;
use crate::web::message::Callback;
use crate::web::{hash64, time};
use encoding_rs::Encoding;
use serde_json::json;

/// The fields that a callback's signature does not cover.
pub(super) const UNSIGNED: [&str; 3] = ["sign", "sign_type", "alipay_cert_sn"];
/// Another merchant's application, whose callbacks Alipay signs with the same key.
const OTHER_APP_ID: &str = "2021999999999999";
const OTHER_SELLER_ID: &str = "2088999999999999";

/// Builds the callback for a state change, if it causes one and the trade has a `notify_url`.
pub(super) fn for_change(
    book: &Book<Pay>,
    (target, state): BookEvent,
    now_ms: u64,
) -> Option<Callback> {
    let form = match (target, state) {
        (BookIndex::Order(at), State::Success) => trade_form(book, at, Status::Success, now_ms),
        (BookIndex::Order(at), State::Closed | State::Revoked) => {
            trade_form(book, at, Status::Closed, now_ms)
        }
        (BookIndex::Refund(at), State::Success) => {
            let (refund, order) = (book.refund(at), book.order_of(target));
            let mut form = trade_form(book, refund.order, Status::of(order, now_ms)?, now_ms);
            form.set("out_biz_no", &refund.terms.out_refund_no);
            form.set("refund_fee", yuan(order.refunded));
            form.set("gmt_refund", format!("{}.{:03}", time_text(now_ms), now_ms % 1_000));
            form
        }
        _ => return None,
    };
    build(book, target, &form)
}

/// The callback about a new agreement. It names neither the trade nor its seller.
pub(super) fn for_agreement(
    book: &Book<Pay>,
    at: u32,
    fields: &[(&str, String)],
    now_ms: u64,
) -> Option<Callback> {
    let (trade, mut form) = (trade_form(book, at, Status::Success, now_ms), Form::default());
    for name in ["notify_id", "version", "app_id", "auth_app_id"] {
        form.set(name, trade.get(name)?);
    }
    fields.iter().for_each(|(name, value)| form.set(name, value));
    form.set("notify_type", "dut_user_sign");
    form.set("alipay_user_id", BUYER_ID);
    let hash = hash64(form.get("agreement_no")?.as_bytes());
    Some(Callback { hash, ..build(book, BookIndex::Order(at), &form)? })
}

/// Builds a forged callback that reports a trade as paid. The receiver must not trust it.
pub(super) fn forged(book: &Book<Pay>, at: u32, flaw: u64, now_ms: u64) -> Option<Callback> {
    let form = trade_form(book, at, Status::Success, now_ms);
    Some(Callback { forged: Some(flaw), ..build(book, BookIndex::Order(at), &form)? })
}

/// Returns the body for a callback's next delivery. A removed account has no `key`.
pub(super) fn attempt(
    callback: &Callback,
    key: Option<&PlatformKey>,
    charset: &'static Encoding,
    now_ms: u64,
) -> String {
    // This module encoded the content, so it always parses.
    let mut form = Form::parse(callback.content.as_bytes()).unwrap_or_default();
    form.set("notify_time", time_text(now_ms));
    form.set("charset", charset.name().to_lowercase());
    form.set("sign_type", sign_type(key.map_or(Suite::Rsa, |key| key.signer.suite())));
    let mut signed = form.clone();
    let key = match callback.forged.map(|bits| bits % 3) {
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
        // Some callbacks omit the certificate's serial, so merchants cannot rely on it.
        let serial = key.serial.as_deref().filter(|_| callback.hash & 2 == 0);
        form.set("alipay_cert_sn", serial.unwrap_or_default());
    }
    form.encode_in(charset)
}

fn build(book: &Book<Pay>, target: BookIndex, form: &Form) -> Option<Callback> {
    let pay = &book.order_of(target).terms;
    // Each callback of a trade gets its own faults, so that they can overtake each other.
    let about = ["out_trade_no", "trade_status", "out_biz_no"].map(|name| form.get(name));
    Some(Callback {
        url: pay.notify_url.clone()?,
        index: target,
        content: form.encode(),
        forged: None,
        hash: hash64(about.map(Option::unwrap_or_default).join("/").as_bytes()),
        tries: 0,
    })
}

fn trade_form(book: &Book<Pay>, at: u32, status: Status, now_ms: u64) -> Form {
    let (order, mut form) = (book.order(at), Form::default());
    let (pay, total) = (&order.terms, yuan(order.terms.total));
    form.set("notify_type", "trade_status_sync");
    form.set("notify_id", time::digits(now_ms) + &digits(20));
    form.set("version", "1.0");
    form.set("app_id", &pay.app_id);
    form.set("auth_app_id", &pay.app_id);
    form.set("seller_id", format!("2088{:012}", hash64(pay.app_id.as_bytes()) % 10_u64.pow(12)));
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
    form.set("gmt_create", time_text(order.created_ms));
    if status == Status::Closed {
        form.set("gmt_close", time_text(now_ms));
    }
    if status == Status::Success || order.paid_ms > 0 {
        let bills = json!([{"amount": total, "fundChannel": "ALIPAYACCOUNT"}]);
        form.set("gmt_payment", time_text(order.paid_ms.max(order.created_ms)));
        form.set("buyer_pay_amount", view::buyer_pays(pay));
        form.set("receipt_amount", total);
        form.set("fund_bill_list", bills.to_string());
    }
    form
}
