//! Answers of the sites as JSON.

use super::capture::PaymentState;
use super::fields::Named;
use super::hold::Told;
use super::json::object;
use super::problem::Problem;
use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use protocol::code::{Code, OrderState, Reason, RefundState};
use protocol::id::{MchId, OutRefundNo, OutTradeNo};
use protocol::message::{
    Existing, FieldAtFault, LinkTerms, Offer, OfferKind, OfferWallet, OrderReply, Parts,
    PayerAmount, RefundReply, RetryAdvice,
};
use serde::Serialize;

object! {
    /// A payment as it stands.
    #[derive(Clone, Serialize)]
    struct Payment {
        /// `PAID`, `FAILED` and `CLOSED` are final. A payment that was reversed stays `PAID`:
        /// `refunded` tells. `AUTHORISED` occurs only with `"capture":"manual"`.
        state: PaymentState,
        /// Why it is so.
        reason: Named<Reason>,
        /// Whether the state stays for ever.
        r#final: bool,
        /// Whether the same request came before, and this is what it led to.
        replayed: bool,
        /// The merchant.
        mch_id: String,
        /// The merchant's number.
        out_trade_no: String,
        /// The switch's number, 18 digits. Absent: the number was closed before its payment came.
        #[serde(skip_serializing_if = "Option::is_none")]
        transaction_id: Option<String>,
        /// Minor units of the currency; 0 without a `transaction_id`. After a capture, the captured
        /// amount.
        amount: i64,
        /// What the payer paid after discounts, minor units. Absent: unknown.
        #[serde(skip_serializing_if = "Option::is_none")]
        payer_amount: Option<i64>,
        /// ISO 4217.
        #[serde(skip_serializing_if = "Option::is_none")]
        currency: Option<String>,
        /// Given back so far, minor units.
        refunded: i64,
        /// Reserved by refunds under way, minor units.
        refunding: i64,
        /// What the payer must act on, while the state is `WAIT_PAYER` and the payment service
        /// says it. Show it to nobody else: whoever has it can pay.
        #[serde(skip_serializing_if = "Option::is_none")]
        offer: Option<ForPayer>,
        /// How to go on when the offer has ended before the payment, for people. Programs see that
        /// by the state `WAIT_PAYER` with the reason `EXPIRED`.
        #[serde(skip_serializing_if = "Option::is_none")]
        advice: Option<String>,
        /// When the state became final, Unix milliseconds.
        #[serde(skip_serializing_if = "Option::is_none")]
        finished_at: Option<u64>,
        /// Number of the payment service.
        #[serde(skip_serializing_if = "Option::is_none")]
        channel: Option<u16>,
        /// The provider's transaction ID, or its response code if the payment is not paid.
        #[serde(skip_serializing_if = "Option::is_none")]
        channel_ref: Option<String>,
        /// After a decline. `AUTHENTICATE`: authenticate the payer, then use a new order ID.
        /// `DO_NOT_RETRY`: never try this card again.
        #[serde(skip_serializing_if = "Option::is_none")]
        retry_advice: Option<String>,
        /// For developers: the request probably does not do what was meant.
        #[serde(skip_serializing_if = "Option::is_none")]
        warning: Option<&'static str>,
    }
}

object! {
    /// What the payer must act on.
    #[derive(Clone, Serialize)]
    struct ForPayer {
        /// 1: text of a QR code. 2: an address to open on the payer's device. 3: JSON for the
        /// wallet's SDK.
        kind: u16,
        /// The name of `kind`.
        kind_name: Named<OfferKind>,
        /// The text.
        data: String,
        /// Until when it works, Unix milliseconds.
        until: u64,
        /// The wallet that the payer needs, such as `wechatpay` or `alipay`. Absent: the channel
        /// names none.
        #[serde(skip_serializing_if = "Option::is_none")]
        wallet: Option<String>,
    }
}

object! {
    /// A refund as it stands.
    #[derive(Serialize)]
    struct Refund {
        /// `SUCCESS` and `FAILED` are final.
        state: Named<RefundState>,
        /// Why it is so.
        reason: Named<Reason>,
        /// Whether the state stays for ever.
        r#final: bool,
        /// Whether the same request came before, and this is what it led to.
        replayed: bool,
        /// The merchant.
        mch_id: String,
        /// The merchant's number of the payment.
        out_trade_no: String,
        /// The merchant's number of the refund.
        out_refund_no: String,
        /// The switch's number of the payment, 18 digits.
        #[serde(skip_serializing_if = "Option::is_none")]
        transaction_id: Option<String>,
        /// Of this refund, minor units.
        amount: i64,
        /// ISO 4217.
        #[serde(skip_serializing_if = "Option::is_none")]
        currency: Option<String>,
        /// Given back by all refunds of the payment, minor units.
        refunded: i64,
        /// Reserved by refunds under way, minor units.
        refunding: i64,
        /// When the state became final, Unix milliseconds.
        #[serde(skip_serializing_if = "Option::is_none")]
        finished_at: Option<u64>,
        /// The payment service's own number of the refund.
        #[serde(skip_serializing_if = "Option::is_none")]
        channel_ref: Option<String>,
    }
}

const DIFFERS: &str = "differs from the first request with this order ID; a retry must repeat it. GET shows the payment";
const OFFER_ENDED: &str =
    "the offer has ended: for a new one, close this payment and pay under a new out_trade_no";

impl Payment {
    pub(super) fn new(
        mch_id: &MchId,
        out_trade_no: &OutTradeNo,
        reply: &OrderReply,
        parts: Parts<'_>,
    ) -> Self {
        let offer = Offer::of(parts).map(|Offer { kind, until_ms, text }| ForPayer {
            kind: kind.wire().into(),
            kind_name: Named(kind),
            data: text,
            until: until_ms,
            wallet: OfferWallet::of(parts).map(|OfferWallet(name)| name.to_string()),
        });
        // A number that was closed before its payment came has no content. The wire repeats that
        // of a late pay, which no other route could tell.
        let exists = reply.transaction_id.is_some();
        let has_ended = (reply.state, reply.reason) == (OrderState::WaitPayer, Reason::Expired);
        Self {
            offer,
            warning: None,
            advice: has_ended.then(|| OFFER_ENDED.to_owned()),
            state: PaymentState::of(reply.state, parts),
            reason: Named(reply.reason),
            r#final: reply.state.is_final(),
            replayed: reply.replayed && exists,
            mch_id: mch_id.to_string(),
            out_trade_no: out_trade_no.to_string(),
            transaction_id: reply.transaction_id.map(|id| id.to_string()),
            amount: if exists { reply.amount } else { 0 },
            payer_amount: PayerAmount::of(parts).map(|paid| paid.0),
            currency: reply.currency.filter(|_| exists).map(|currency| currency.to_string()),
            refunded: reply.refunded,
            refunding: reply.refunding,
            finished_at: (reply.finished_at_ms > 0).then_some(reply.finished_at_ms),
            channel: (reply.channel > 0).then_some(reply.channel),
            channel_ref: text(reply.channel_ref.as_str()),
            retry_advice: RetryAdvice::of(parts).map(|advice| advice.name().to_owned()),
        }
    }
}

fn text(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Converts a site's reply about a payment into an HTTP response.
pub(super) fn payment(
    names: (&MchId, &OutTradeNo),
    reply: &OrderReply,
    parts: Parts<'_>,
) -> Result<Response, Problem> {
    payment_with_warning(None, names, reply, parts)
}

pub(super) fn payment_with_warning(
    warning: Option<&'static str>,
    (mch_id, out_trade_no): (&MchId, &OutTradeNo),
    reply: &OrderReply,
    parts: Parts<'_>,
) -> Result<Response, Problem> {
    let known = || Payment { warning, ..Payment::new(mch_id, out_trade_no, reply, parts) };
    if reply.code == Code::Ok {
        return Ok(json(reply.state.is_final(), reply.retry_after_ms, &known()));
    }
    if LinkTerms::of(parts).is_some() {
        return Err(Problem::of_link(mch_id, out_trade_no));
    }
    let mut problem = Problem::of(reply.code).after(reply.retry_after_ms);
    if let Some(FieldAtFault(name)) = FieldAtFault::of(parts) {
        let why = match reply.code {
            Code::IdempotencyConflict => DIFFERS,
            _ => refused_by_the_switch(name.as_str()),
        };
        problem = problem.field(name.as_str(), why);
    }
    if reply.state != OrderState::None {
        problem.payment = Some(Box::new(known()));
    }
    problem.existing = Existing::of(parts)
        .map(|it| Box::new(Payment::new(mch_id, out_trade_no, &it.reply, it.parts)));
    Err(problem)
}

/// The explanation for a field that the switch refused, rather than the front.
fn refused_by_the_switch(field: &str) -> &'static str {
    match field {
        "time_expire" => {
            "is further ahead than the switch allows (7 days at most), or than the channel keeps \
             an authorisation; it is in milliseconds"
        }
        "payer_token" => {
            "is missing, or has the form of a card number; expected a token of the payment service"
        }
        "currency" => {
            "is no currency with minor units in ISO 4217, or no payment service of the route takes it"
        }
        "method" | "scene" => "is taken by no payment service of the route",
        "client_ip" => "is missing; the payment service needs the payer's address for this payment",
        "tags" => {
            "`wallets` allows no wallet of the route, or `appid` is not listed for this way to pay; \
             or a `to.` tag is unknown to its provider, has an invalid value or needs another tag; \
             or a tag is too long for a switch below format level 6, where each byte that is not \
             printable ASCII counts as three (`payswitch admin level raise`); or a card payment's \
             tag contains a card number"
        }
        "capture" => "was not \"manual\" in this payment, so there is nothing to capture",
        "reason" => BAD_REASON,
        _ => "is not allowed",
    }
}

/// The front has checked the text's length, so the switch can only reject it for these causes.
const BAD_REASON: &str = "is too long for the switch below format level 6, where each byte that is \
     not printable ASCII counts as three; operators lift that with `payswitch admin level raise`; \
     or it contains a card number";

/// Converts a site's reply about a refund into an HTTP response.
pub(super) fn refund(
    (mch_id, out_trade_no): (&MchId, &OutTradeNo),
    out_refund_no: &OutRefundNo,
    reply: &RefundReply,
) -> Result<Response, Problem> {
    // The switch judges no other field of a refund that the client has let through.
    if reply.code == Code::InvalidField {
        return Err(Problem::of(reply.code).field("reason", refused_by_the_switch("reason")));
    }
    if reply.code != Code::Ok {
        return Err(Problem::of(reply.code).after(reply.retry_after_ms));
    }
    let is_final = reply.is_final();
    let refund = Refund {
        state: Named(reply.state),
        reason: Named(reply.reason),
        r#final: is_final,
        replayed: reply.replayed,
        mch_id: mch_id.to_string(),
        out_trade_no: out_trade_no.to_string(),
        out_refund_no: out_refund_no.to_string(),
        transaction_id: reply.transaction_id.map(|id| id.to_string()),
        amount: reply.amount,
        currency: reply.currency.map(|currency| currency.to_string()),
        refunded: reply.refunded,
        refunding: reply.refunding,
        finished_at: (reply.finished_at_ms > 0).then_some(reply.finished_at_ms),
        channel_ref: text(reply.channel_ref.as_str()),
    };
    Ok(json(is_final, reply.retry_after_ms, &refund))
}

/// Status 200 for a final state; otherwise 202, and the caller asks again.
pub(super) fn json(is_final: bool, retry_after_ms: u32, body: &impl Serialize) -> Response {
    // Texts and numbers always serialise.
    let mut text = Vec::with_capacity(512);
    let _ = serde_json::to_writer(&mut text, body);
    let mut response = Body::from(text).into_response();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if !is_final {
        *response.status_mut() = StatusCode::ACCEPTED;
        let after = retry_after_ms.div_ceil(1_000).max(1);
        response.headers_mut().insert(RETRY_AFTER, after.into());
    }
    response
}
