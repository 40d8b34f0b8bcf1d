//! Builds WeChat Pay's JSON for orders and refunds, as used in responses and callbacks.

use super::call::Party;
use super::rules::{Book, Order};
use crate::web::book::BookRefund;
use crate::web::entry::State;
use crate::web::{hash64, time};
use serde_json::{Value, json};

/// One in this many payers has a coupon for a tenth of the price.
const COUPONS: u64 = 8;
/// Where refunds go.
const WALLET: &str = "支付用户零钱";

/// Returns the provider's transaction ID of an order, which ends with its book index.
pub(super) fn transaction_id(order: &Order, at: u32) -> String {
    format_id(order.paid_ms, at)
}

/// Formats the [`transaction_id`] of any charge that was paid at `paid_ms`.
pub(super) fn format_id(paid_ms: u64, serial: u32) -> String {
    format!("420000{}{serial:014}", &time::digits(paid_ms)[..8])
}

/// Returns the provider's ID of the refund at book index `at`.
pub(super) fn refund_id(refund: &BookRefund, at: u32) -> String {
    format!("503000{}{at:014}", &time::digits(refund.created_ms)[..8])
}

/// The amount that the payer pays; a coupon covers the rest.
pub(super) fn payer_total(order: &Order) -> i64 {
    let coupon = hash64(order.terms.out_trade_no.as_bytes()).is_multiple_of(COUPONS);
    order.terms.total - if coupon { order.terms.total / 10 } else { 0 }
}

/// Returns the merchant ID fields, whose names differ between direct merchants and partners.
fn party_fields(party: &Party) -> Value {
    match &party.sub_mchid {
        None => json!({"mchid": party.mchid}),
        Some(sub_mchid) => json!({"sp_mchid": party.mchid, "sub_mchid": sub_mchid}),
    }
}

/// An order's JSON, with its total overstated by `excess` fen.
pub(super) fn transaction(book: &Book, at: u32, excess: i64) -> Value {
    let order = book.order(at);
    order_json(order, at, order.state, order.paid_ms, excess)
}

/// An order's JSON as if it had been paid.
pub(super) fn as_if_paid(book: &Book, at: u32, now_ms: u64) -> Value {
    order_json(book.order(at), at, State::Success, now_ms, 0)
}

fn order_json(order: &Order, at: u32, state: State, paid_ms: u64, excess: i64) -> Value {
    let (pay, party) = (&order.terms, &order.terms.party);
    let (trade_state, trade_state_desc) = state_texts(order, state);
    let mut body = party_fields(party);
    body["out_trade_no"] = json!(pay.out_trade_no);
    body["trade_state"] = json!(trade_state);
    body["trade_state_desc"] = json!(trade_state_desc);
    body["amount"] = json!({"total": pay.total + excess, "currency": "CNY"});
    body[if party.sub_mchid.is_some() { "sp_appid" } else { "appid" }] = json!(party.appid);
    if let Some(sub_appid) = &party.sub_appid {
        body["sub_appid"] = json!(sub_appid);
    }
    if state == State::Success {
        add_payment(&mut body, order, at, paid_ms);
    }
    pay.global.iter().for_each(|terms| terms.order(&mut body, paid_ms > 0));
    body
}

/// Adds the fields that only a paid order has.
fn add_payment(body: &mut Value, order: &Order, at: u32, paid_ms: u64) {
    let pay = &order.terms;
    body["transaction_id"] = json!(transaction_id(order, at));
    body["trade_type"] = json!(pay.trade);
    body["bank_type"] = json!("OTHERS");
    body["success_time"] = json!(time::text(paid_ms));
    body["payer"] = payer(order);
    body["amount"]["payer_total"] = json!(payer_total(order));
    body["amount"]["payer_currency"] = json!("CNY");
    if let Some(attach) = &pay.attach {
        body["attach"] = json!(attach);
    }
}

pub(super) fn state_texts(order: &Order, state: State) -> (&'static str, &'static str) {
    match state {
        State::Success if order.refunded > 0 => ("REFUND", "订单发生过退款，退款详情请查询退款单"),
        State::Success => ("SUCCESS", "支付成功"),
        State::Userpaying => ("USERPAYING", "用户支付中，需要输入密码"),
        State::Accept => ("ACCEPT", "已接收，等待扣款"),
        State::Payerror => ("PAYERROR", "支付失败，请撤销订单后重新支付"),
        State::Closed => ("CLOSED", "订单已关闭"),
        State::Revoked => ("REVOKED", "订单已撤销"),
        _ => ("NOTPAY", "订单未支付"),
    }
}

/// The payer's id.
pub(super) fn openid(order: &Order) -> String {
    let drawn = || format!("oSim{:024x}", hash64(order.terms.out_trade_no.as_bytes()));
    order.terms.openid.clone().unwrap_or_else(drawn)
}

fn payer(order: &Order) -> Value {
    let openid = openid(order);
    match &order.terms.party {
        Party { sub_mchid: None, .. } => json!({"openid": openid}),
        Party { sub_appid: None, .. } => json!({"sp_openid": openid}),
        _ => json!({"sp_openid": openid, "sub_openid": openid}),
    }
}

/// The refund fields that responses and callbacks share.
fn refund_fields(order: &Order, refund: &BookRefund, at: u32) -> Value {
    // The refunded share of the amount that the payer paid.
    let paid = payer_total(order);
    let part = i128::from(refund.terms.amount) * i128::from(paid) / i128::from(order.terms.total);
    let mut body = json!({
        "refund_id": refund_id(refund, at),
        "out_refund_no": refund.terms.out_refund_no,
        "transaction_id": transaction_id(order, refund.order),
        "out_trade_no": order.terms.out_trade_no,
        "user_received_account": WALLET,
        "amount": {
            "total": order.terms.total,
            "refund": refund.terms.amount,
            "payer_total": paid,
            "payer_refund": part as i64,
        },
    });
    if refund.state == State::Success {
        body["success_time"] = json!(time::text(refund.since_ms));
    }
    body
}

/// A refund's JSON in a response.
pub(super) fn refund(book: &Book, at: u32) -> Value {
    let refund = book.refund(at);
    let order = book.order(refund.order);
    let mut body = refund_fields(order, refund, at);
    body["channel"] = json!("ORIGINAL");
    body["create_time"] = json!(time::text(refund.created_ms));
    body["status"] = json!(refund.state);
    body["funds_account"] = json!("AVAILABLE");
    body["amount"]["settlement_total"] = json!(order.terms.total);
    body["amount"]["settlement_refund"] = json!(refund.terms.amount);
    body["amount"]["currency"] = json!("CNY");
    order.terms.global.iter().for_each(|terms| terms.refund(&mut body));
    body
}

/// A refund's JSON in a callback, where the state field has another name.
pub(super) fn refund_callback(book: &Book, at: u32) -> Value {
    let refund = book.refund(at);
    let order = book.order(refund.order);
    let mut body = refund_fields(order, refund, at);
    body["refund_status"] = json!(refund.state);
    if let (Value::Object(body), Value::Object(names)) =
        (&mut body, party_fields(&order.terms.party))
    {
        body.extend(names);
    }
    order.terms.global.iter().for_each(|terms| terms.refund_callback(&mut body));
    body
}
