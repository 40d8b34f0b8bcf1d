//! Converts the sites' replies about payments and refunds into JSON responses.

use super::capture::PaymentState;
use super::fields::{AsText, Named};
use super::hold::StateReply;
use super::json::object;
use super::problem::{MoneyMoved, Problem};
use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use protocol::client::WithParts;
use protocol::code::{Code, OrderState, Reason, RefundState};
use protocol::id::{MchId, OutRefundNo, OutTradeNo, ShortText, TransactionId};
use protocol::message::{
    Detail, ExecutesBy, Existing, FieldAtFault, LinkTerms, Offer, OfferKind, OfferWallet,
    OrderReply, Parts, PayerAmount, PayerWallet, RefundReply, RetryAdvice, RouteWallets,
    Unavailable,
};
use protocol::money::Currency;
use serde::Serialize;

object! {
    /// The current state of a payment.
    #[derive(Clone, Serialize)]
    struct Payment {
        /// `PAID`, `FAILED` and `CLOSED` are final. A reversed payment stays `PAID`; see
        /// `refunded`. `AUTHORISED` occurs only with `"capture":"manual"`.
        state: PaymentState,
        /// The reason for the state.
        reason: Named<Reason>,
        /// Whether the state can no longer change. For a reversal, also whether it has ended.
        r#final: bool,
        /// Whether this request is a retry, so that the response describes the original.
        replayed: bool,
        /// The merchant.
        mch_id: AsText<MchId>,
        /// The merchant's order ID.
        out_trade_no: AsText<OutTradeNo>,
        /// The transaction ID that payswitch assigned, 18 digits. Absent if the order ID was closed
        /// before any payment request arrived.
        #[serde(skip_serializing_if = "Option::is_none")]
        transaction_id: Option<AsText<TransactionId>>,
        /// Minor units of the currency; 0 without a `transaction_id`. After a capture, the captured
        /// amount.
        amount: i64,
        /// What the payer paid after discounts, minor units. Absent if unknown.
        #[serde(skip_serializing_if = "Option::is_none")]
        payer_amount: Option<i64>,
        /// The wallet that took a paid payment, such as `wechatpay` or `alipay`.
        #[serde(skip_serializing_if = "Option::is_none")]
        wallet: Option<String>,
        /// The ISO 4217 currency code.
        #[serde(skip_serializing_if = "Option::is_none")]
        currency: Option<AsText<Currency>>,
        /// The amount refunded so far, in minor units.
        refunded: i64,
        /// The amount reserved by refunds in progress, in minor units.
        refunding: i64,
        /// The QR code, URL or SDK parameters for the payer, if the state is `WAIT_PAYER` and the
        /// provider has returned them. Show it only to the payer: whoever has it can pay.
        #[serde(skip_serializing_if = "Option::is_none")]
        offer: Option<ForPayer>,
        /// Human-readable advice: the offer has expired before the payment (in code, check for the
        /// state `WAIT_PAYER` with the reason `EXPIRED`), or no acceptance of a renewal was seen.
        #[serde(skip_serializing_if = "Option::is_none")]
        advice: Option<String>,
        /// When the state became final, Unix milliseconds.
        #[serde(skip_serializing_if = "Option::is_none")]
        finished_at: Option<u64>,
        /// Until when the provider may execute a delayed charge, Unix milliseconds. Present only
        /// while the payment waits for that, which can be long after its `time_expire`.
        #[serde(skip_serializing_if = "Option::is_none")]
        executes_by: Option<u64>,
        /// The channel ID.
        #[serde(skip_serializing_if = "Option::is_none")]
        channel: Option<u16>,
        /// The provider's transaction ID, or its response code if the payment is not paid.
        #[serde(skip_serializing_if = "Option::is_none")]
        channel_ref: Option<AsText<ShortText>>,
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
        /// 1: text of a QR code. 2: a URL to open on the payer's device. 3: JSON for the wallet's
        /// SDK.
        kind: u16,
        /// The name of `kind`.
        kind_name: Named<OfferKind>,
        /// The content, as described by `kind`.
        data: String,
        /// When the offer expires, in Unix milliseconds.
        until: u64,
        /// The wallet that the payer needs, such as `wechatpay` or `alipay`. Absent: the channel
        /// names none.
        #[serde(skip_serializing_if = "Option::is_none")]
        wallet: Option<String>,
    }
}

object! {
    /// The current state of a refund.
    #[derive(Serialize)]
    struct Refund {
        /// `SUCCESS` and `FAILED` are final.
        state: Named<RefundState>,
        /// The reason for the state.
        reason: Named<Reason>,
        /// Whether the state can no longer change.
        r#final: bool,
        /// Whether this request is a retry, so that the response describes the original.
        replayed: bool,
        /// The merchant.
        mch_id: AsText<MchId>,
        /// The merchant's order ID.
        out_trade_no: AsText<OutTradeNo>,
        /// The merchant's refund ID.
        out_refund_no: AsText<OutRefundNo>,
        /// The transaction ID that payswitch assigned, 18 digits.
        #[serde(skip_serializing_if = "Option::is_none")]
        transaction_id: Option<AsText<TransactionId>>,
        /// The amount of this refund, in minor units.
        amount: i64,
        /// The ISO 4217 currency code.
        #[serde(skip_serializing_if = "Option::is_none")]
        currency: Option<AsText<Currency>>,
        /// The total refunded from the payment, in minor units.
        refunded: i64,
        /// The amount reserved by refunds in progress, in minor units.
        refunding: i64,
        /// When the state became final, Unix milliseconds.
        #[serde(skip_serializing_if = "Option::is_none")]
        finished_at: Option<u64>,
        /// Human-readable advice if the merchant's balance at the provider is too low.
        #[serde(skip_serializing_if = "Option::is_none")]
        advice: Option<String>,
        /// The provider's refund ID.
        #[serde(skip_serializing_if = "Option::is_none")]
        channel_ref: Option<AsText<ShortText>>,
    }
}

const DIFFERS: &str = "differs from the first request with this order ID; a retry must use the \
    same value. GET shows the payment";
const OFFER_ENDED: &str =
    "the offer has expired: close this payment, then create another with a new out_trade_no";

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
        // An order ID that was closed before its payment arrived has no amount or currency. The
        // site echoes those of a late payment request, but they are dropped so that PUT and GET
        // agree.
        let exists = reply.transaction_id.is_some();
        let has_ended = (reply.state, reply.reason) == (OrderState::WaitPayer, Reason::Expired);
        Self {
            offer,
            warning: None,
            advice: has_ended.then(|| OFFER_ENDED.to_owned()).or(Detail::of(parts).map(|it| it.0)),
            state: PaymentState::of(reply.state, parts),
            reason: Named(reply.reason),
            r#final: reply.state.is_final(),
            replayed: reply.replayed && exists,
            mch_id: AsText(*mch_id),
            out_trade_no: AsText(*out_trade_no),
            transaction_id: reply.transaction_id.map(AsText),
            amount: if exists { reply.amount } else { 0 },
            payer_amount: PayerAmount::of(parts).map(|paid| paid.0),
            wallet: PayerWallet::of(parts).map(|PayerWallet(name)| name.to_string()),
            currency: reply.currency.filter(|_| exists).map(AsText),
            refunded: reply.refunded,
            refunding: reply.refunding,
            finished_at: (reply.finished_at_ms > 0).then_some(reply.finished_at_ms),
            executes_by: ExecutesBy::of(parts).map(|time| time.0),
            channel: (reply.channel > 0).then_some(reply.channel),
            channel_ref: text(reply.channel_ref),
            retry_advice: RetryAdvice::of(parts).map(|advice| advice.name().to_owned()),
        }
    }
}

fn text(text: ShortText) -> Option<AsText<ShortText>> {
    (!text.is_empty()).then_some(AsText(text))
}

/// Converts a site's reply about a payment into an HTTP response.
pub(super) fn payment(
    mch_id: &MchId,
    out_trade_no: &OutTradeNo,
    reply: &OrderReply,
    parts: Parts<'_>,
) -> Result<Response, Problem> {
    payment_with_warning(None, mch_id, out_trade_no, reply, parts)
}

/// As [`payment`], for a close or reversal. A conflict here always means that the ID is a payment
/// link's, even if the reply lacks the link's terms because a restore has lost them.
pub(super) fn cancellation(
    mch_id: &MchId,
    out_trade_no: &OutTradeNo,
    reply: &OrderReply,
    parts: Parts<'_>,
) -> Result<Response, Problem> {
    match reply.code {
        Code::IdempotencyConflict => Err(Problem::link_conflict(mch_id, out_trade_no)),
        _ => payment(mch_id, out_trade_no, reply, parts),
    }
}

/// As [`cancellation`], for a reversal. That of a paid payment is final once the money is back.
pub(super) fn reversal(
    mch_id: &MchId,
    out_trade_no: &OutTradeNo,
    reply: &OrderReply,
    parts: Parts<'_>,
) -> Result<Response, Problem> {
    if reply.code == Code::OrderPaid {
        let why = "the provider has declined the refund that reverses it";
        return payment(mch_id, out_trade_no, reply, parts).map_err(|it| it.because(why));
    }
    let is_returned = reply.refunded > 0 && reply.refunding == 0;
    if (reply.code, reply.state) != (Code::Ok, OrderState::Paid) || is_returned {
        return cancellation(mch_id, out_trade_no, reply, parts);
    }
    let payment = Payment { r#final: false, ..Payment::new(mch_id, out_trade_no, reply, parts) };
    Ok(json(false, reply.retry_after_ms, &payment))
}

pub(super) fn payment_with_warning(
    warning: Option<&'static str>,
    mch_id: &MchId,
    out_trade_no: &OutTradeNo,
    reply: &OrderReply,
    parts: Parts<'_>,
) -> Result<Response, Problem> {
    let known = || Payment { warning, ..Payment::new(mch_id, out_trade_no, reply, parts) };
    if reply.code == Code::Ok {
        return Ok(json(reply.state.is_final(), reply.retry_after_ms, &known()));
    }
    if LinkTerms::of(parts).is_some() {
        return Err(Problem::link_conflict(mch_id, out_trade_no));
    }
    let mut problem = Problem::of(reply.code).retry_in(reply.retry_after_ms);
    if let Some(FieldAtFault(name)) = FieldAtFault::of(parts) {
        let why = match reply.code {
            Code::IdempotencyConflict => DIFFERS,
            _ => explain_field(name.as_str()),
        };
        problem = problem.field(name.as_str(), why);
    }
    problem = with_detail(problem, parts);
    if let Some(RouteWallets(wallets)) = RouteWallets::of(parts) {
        let valid = Vec::from_iter(wallets.iter().map(|it| it.as_str())).join(", ");
        let why = format!("`wallets` excludes every wallet on the route; valid wallets: {valid}");
        problem = problem.field("tags", &why);
    }
    if let Some(cause) = Unavailable::of(parts) {
        problem = problem.because(unavailable(cause));
    }
    if reply.state != OrderState::None {
        problem.payment = Some(Box::new(known()));
    }
    problem.existing = Existing::of(parts)
        .map(|it| Box::new(Payment::new(mch_id, out_trade_no, &it.reply, it.parts)));
    // A caller that reads "no money" would charge the payer again under a new order ID.
    let is_unpaid =
        |it: Existing<'_>| matches!(it.reply.state, OrderState::Failed | OrderState::Closed);
    if reply.code == Code::IdempotencyConflict && !Existing::of(parts).is_some_and(is_unpaid) {
        problem.money = MoneyMoved::Possibly;
    }
    Err(problem)
}

/// Prefers the site's own explanation, if it sent one.
pub(super) fn with_detail(problem: Problem, parts: Parts<'_>) -> Problem {
    match (Detail::of(parts), FieldAtFault::of(parts)) {
        (Some(Detail(why)), Some(FieldAtFault(name))) => problem.field(name.as_str(), &why),
        (Some(Detail(why)), None) => problem.because(why),
        (None, _) => problem,
    }
}

/// Explains why a channel is unavailable, without figures or names, as merchants share channels.
fn unavailable(cause: Unavailable) -> &'static str {
    match cause {
        Unavailable::Down => "the channel is down",
        Unavailable::Drained => "the channel is drained or under maintenance",
        Unavailable::Connections => "the channel is limited by its connections to the provider",
        Unavailable::Signing => "the channel is limited by the server's signing capacity",
        Unavailable::Quota => "the channel is limited by the provider's quota",
        Unavailable::Rate => "the channel is limited by its configured rate",
        Unavailable::InFlight => {
            "the channel is limited by the server's own limit on open requests \
             (`queue_budget_ms` or `in_flight_max`)"
        }
        Unavailable::TraceNumbers => "the channel is limited by its card trace numbers",
        Unavailable::Handover => "the channel is paused while another site takes over",
    }
}

/// Explains why a site, rather than this server, has rejected a field.
fn explain_field(field: &str) -> &'static str {
    match field {
        "time_expire" => {
            "is further ahead than payswitch allows (7 days at most), or than the channel keeps \
             an authorisation; expected Unix milliseconds"
        }
        "payer_token" => {
            "is missing, has the wrong length for the provider, or looks like a card number; \
             expected a token from the provider"
        }
        "currency" => {
            "is not an ISO 4217 currency with minor units, or no provider on the route supports it"
        }
        "method" | "scene" => "is not supported by any provider on the route",
        "client_ip" => "is missing; the provider needs the payer's IP address for this payment",
        "capture" => "was not \"manual\" in this payment, so there is nothing to capture",
        // This server has already checked its length.
        "reason" => "contains a card number",
        _ => switch_channel::alipay::terms::rule(field).unwrap_or("is not allowed"),
    }
}

/// Converts a site's reply about a refund into an HTTP response.
pub(super) fn refund(
    mch_id: &MchId,
    out_trade_no: &OutTradeNo,
    out_refund_no: &OutRefundNo,
    response: &WithParts<RefundReply>,
) -> Result<Response, Problem> {
    let reply = &response.reply;
    // Once the client has validated a refund, `reason` is the only field that a site rejects.
    if reply.code == Code::InvalidField {
        return Err(Problem::of(reply.code).field("reason", explain_field("reason")));
    }
    if reply.code == Code::NoRoute {
        let why = "the payment's channel takes no refunds, or is missing from the configuration";
        return Err(Problem::of(reply.code).because(why));
    }
    if reply.code != Code::Ok {
        return Err(Problem::of(reply.code).retry_in(reply.retry_after_ms));
    }
    let is_final = reply.is_final();
    let refund = Refund {
        state: Named(reply.state),
        reason: Named(reply.reason),
        r#final: is_final,
        replayed: reply.replayed,
        mch_id: AsText(*mch_id),
        out_trade_no: AsText(*out_trade_no),
        out_refund_no: AsText(*out_refund_no),
        transaction_id: reply.transaction_id.map(AsText),
        amount: reply.amount,
        currency: reply.currency.map(AsText),
        refunded: reply.refunded,
        refunding: reply.refunding,
        finished_at: (reply.finished_at_ms > 0).then_some(reply.finished_at_ms),
        advice: Detail::of(response.parts()).map(|Detail(advice)| advice),
        channel_ref: text(reply.channel_ref),
    };
    Ok(json(is_final, reply.retry_after_ms, &refund))
}

/// Responds with 200 for a final state, and otherwise with 202, so that the caller polls.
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
