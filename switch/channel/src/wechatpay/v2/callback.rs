//! API v2 callbacks, about recurring charges, orders that sign a contract, and contracts.

use super::response::Response;
use crate::wechatpay::{AGREEMENT, WechatPay, codes};
use crate::{
    Callback, CallbackReply, HttpMessage, Product, ProviderReply, Unverified, order_id_in,
};
use protocol::id::ChannelNo;
use protocol::money::Currency;
use switch_contract::Evidence;

/// Builds the reply to a callback, which WeChat Pay repeats until it gets `SUCCESS`.
pub(crate) fn reply(outcome: Result<(), (u16, &str)>) -> CallbackReply {
    let (status, fields) = match outcome {
        Ok(()) => (200, "<return_code>SUCCESS</return_code>".to_owned()),
        Err((status, why)) => {
            (status, format!("<return_code>FAIL</return_code><return_msg>{why}</return_msg>"))
        }
    };
    CallbackReply { status, content_type: "text/xml", body: format!("<xml>{fields}</xml>") }
}

/// Verifies a callback with the key of the merchant ID that it names.
pub(in crate::wechatpay) fn read(
    wechat: &WechatPay,
    message: &HttpMessage<'_>,
) -> Result<Callback, Unverified> {
    let (fields, unreadable) = (Response::of(message), Unverified::Unreadable);
    let mchid = fields.get("mch_id").ok_or(Unverified::Unsigned)?;
    let credentials = wechat.accounts.get(mchid).and_then(|it| it.v2.as_deref());
    credentials.ok_or(Unverified::UnknownKey)?.verify(&fields)?;
    let account = fields.get("sub_mch_id").map_or(mchid.to_owned(), |it| format!("{mchid}/{it}"));
    let currency = Currency::new(*b"CNY").ok_or(unreadable)?;
    let charge_no = match fields.get("out_trade_no") {
        None if fields.get("change_type").is_some() => {
            return Callback::about_agreement(account, currency).ok_or(unreadable);
        }
        id => ChannelNo::parse(id.unwrap_or_default().as_bytes()).map_err(|_| unreadable)?,
    };
    let detail = if *wechat.product == AGREEMENT { Evidence::FOUND } else { 0 };
    let unclear = ProviderReply { detail, ..ProviderReply::inconclusive(currency) };
    Ok(Callback {
        account,
        charge_no,
        refund_no: None,
        begun_s: None,
        order: fields.get("attach").and_then(|it| order_id_in(it.as_bytes())),
        outcome: outcome(wechat.product, &fields, currency).unwrap_or(unclear),
    })
}

/// Returns `None` if the callback is incomplete or contradicts itself. A query then decides.
fn outcome(product: &Product, fields: &Response, currency: Currency) -> Option<ProviderReply> {
    let (state, code) = (fields.get("trade_state"), fields.error_code());
    // A failure can have `result_code=SUCCESS` too.
    if fields.get("result_code") == Some("SUCCESS")
        && fields.get("transaction_id").and(fields.get("total_fee")).is_some()
        && matches!(state, None | Some("SUCCESS"))
    {
        return fields.paid().filter(|_| code.is_none());
    }
    let has_failed = match state {
        // The charge may still be open.
        _ if code.is_some_and(|it| it.replace('_', "") == "SYSTEMERROR") => false,
        Some(state) => codes::is_failed_state(state),
        None => code.and_then(codes::failure_reason).is_some(),
    };
    // The payer of an order can try again.
    (has_failed && *product == AGREEMENT).then(|| fields.failure(currency))
}
