//! Why a payment or refund waits or has failed, which the leader knows and the books do not. The
//! causes are codes, which the page translates. No response has an offer, with which one could pay.

use crate::books::MerchantCall;
use crate::problem::Problem;
use crate::reply;
use axum::response::Response;
use protocol::code::{OrderState, Reason};
use protocol::message::{Authorised, Detail, ExecutesBy, RetryAdvice};
use serde_json::json;

pub(super) async fn payment(call: MerchantCall) -> Result<Response, Problem> {
    let found = call.query_payment(call.visible_payment().await?).await?;
    let parts = found.parts();
    let cause = match (found.reply.state, found.reply.reason) {
        _ if Authorised::of(parts).is_some() => Some("AUTHORISED"),
        (OrderState::WaitPayer, Reason::Expired) => Some("OFFER_ENDED"),
        // This is the only advice that a site gives about a payment.
        _ if Detail::of(parts).is_some() => Some("NO_ACCEPTANCE"),
        _ => RetryAdvice::of(parts).map(|it| it.name()),
    };
    let executes_by = ExecutesBy::of(parts).map(|time| time.0);
    Ok(reply::json(true, 0, &json!({ "cause": cause, "executes_by": executes_by })))
}

pub(super) async fn refund(call: MerchantCall) -> Result<Response, Problem> {
    let out_trade_no = call.visible_payment().await?;
    let found = call.query_refund(out_trade_no, call.params.out_refund_no()?).await?;
    let cause = Detail::of(found.parts()).and_then(|it| switch_channel::advice::code(&it.0));
    Ok(reply::json(true, 0, &json!({ "cause": cause })))
}
