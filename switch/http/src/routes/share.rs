//! The routes of profit sharing, and their JSON.

use super::{ID_FORMAT, PaymentCall, invalid, read};
use crate::api_server::ApiServer;
use crate::fields::{Named, Signable, Truncated};
use crate::hold::{self, StateReply};
use crate::json::{object, request};
use crate::problem::Problem;
use crate::reply;
use axum::body::Body;
use axum::extract::{FromRequestParts, State};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::Response;
use protocol::client::Client;
use protocol::code::{Code, Reason, RefundState};
use protocol::id::OutRefundNo;
use protocol::message::{self, Auth, FieldAtFault, Payout, QueryRefund, Receiver, RefundReply};
use protocol::money::{Amount, Currency};
use protocol::text::REASON_MAX;
use serde::Serialize;
use serde_json::Value;
use std::sync::Arc;

pub(crate) const SHARE: &str = "/v1/payments/{mch_id}/{out_trade_no}/shares/{out_share_no}";

const RECEIVER_MAX: usize = Receiver::MAX;

request! {
    /// Either `amount`, `currency` and `receiver`, or `finish`.
    struct ShareRequest {
        /// The amount in minor units.
        amount: Option<Amount>,
        /// The payment's currency.
        currency: Option<Currency>,
        /// `TYPE:ACCOUNT`, as registered with the payment's wallet. The type is `MERCHANT_ID`,
        /// `PERSONAL_OPENID` or `PERSONAL_SUB_OPENID` at WeChat Pay, and `ALIPAY_USER_ID` at Alipay.
        receiver: Option<Signable<RECEIVER_MAX>>,
        /// `true` ends sharing, and unfreezes the rest for the merchant.
        finish: Option<bool>,
        /// For the provider's bill of shares. The default is `out_trade_no`.
        description: Option<Truncated<REASON_MAX>>,
    }
}

object! {
    /// The state of a share or finish.
    #[derive(Serialize)]
    struct Share {
        /// `SUCCESS` and `FAILED` are final.
        state: Named<RefundState>,
        /// The cause of that state.
        reason: Named<Reason>,
        /// Whether the state can no longer change.
        r#final: bool,
        /// Whether this request is a retry.
        replayed: bool,
        /// The merchant.
        mch_id: String,
        /// The order ID.
        out_trade_no: String,
        /// The merchant's ID of the share.
        out_share_no: String,
        /// Minor units; 0 for a finish.
        amount: i64,
        /// The ISO 4217 currency code.
        #[serde(skip_serializing_if = "Option::is_none")]
        currency: Option<String>,
        /// When the state became final, Unix milliseconds.
        #[serde(skip_serializing_if = "Option::is_none")]
        finished_at: Option<u64>,
        /// The provider's ID of the share, or its code for a failure.
        #[serde(skip_serializing_if = "Option::is_none")]
        channel_ref: Option<String>,
    }
}

/// The schemas of the request and of the response.
pub(crate) fn schemas() -> (Value, Value) {
    use crate::json::Schema;
    (ShareRequest::schema(), Share::schema())
}

impl ShareRequest {
    fn payout(&self) -> Result<Option<Payout<'_>>, Problem> {
        if self.finish == Some(true) {
            return match (self.amount, self.currency, &self.receiver) {
                (None, None, None) => Ok(None),
                _ => Err(invalid("finish", "cannot be combined with amount, currency or receiver")),
            };
        }
        let missing = |field| invalid(field, "is required unless finish is true");
        let amount = self.amount.ok_or_else(|| missing("amount"))?;
        let currency = self.currency.ok_or_else(|| missing("currency"))?;
        let receiver = self.receiver.as_ref().ok_or_else(|| missing("receiver"))?;
        let form = "expected MERCHANT_ID:, PERSONAL_OPENID: or PERSONAL_SUB_OPENID: followed by \
            an account, or ALIPAY_USER_ID: followed by 16 digits that start with 2088";
        let receiver =
            Receiver::parse(receiver.0.as_bytes()).ok_or_else(|| invalid("receiver", form))?;
        Ok(Some(Payout { amount, currency, receiver }))
    }
}

/// An authenticated request about one share.
pub(super) struct ShareCall(PaymentCall, OutRefundNo);

impl FromRequestParts<Arc<ApiServer>> for ShareCall {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        server: &Arc<ApiServer>,
    ) -> Result<Self, Problem> {
        let (call, params) = PaymentCall::read(parts, server).await?;
        let id = OutRefundNo::parse(params.raw("out_share_no"));
        Ok(Self(call, id.map_err(|_| invalid("out_share_no", ID_FORMAT))?))
    }
}

pub(super) async fn create(
    State(server): State<Arc<ApiServer>>,
    ShareCall(call, out_share_no): ShareCall,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let body: ShareRequest = read(&headers, body).await?;
    let share = message::Share {
        mch_id: call.mch_id,
        order: call.order(),
        out_share_no,
        payout: body.payout()?,
        description: call.text("description", body.description.as_ref())?,
        wait_ms: call.wait_ms(),
        auth: Auth::NONE,
    };
    let client = server.client.acquire().await?;
    let response = call.until_hangup(&client).share(&share, call.signer(), server.deadline).await?;
    call.rule_out_link(&server, response.reply.code).await?;
    call.finish(match FieldAtFault::of(response.parts()) {
        Some(FieldAtFault(name)) if name.as_str() == "receiver" => {
            Err(invalid("receiver", "must belong to the wallet that took the payment"))
        }
        _ => respond(&call, &out_share_no, &response.reply),
    })
}

pub(super) async fn query(
    State(server): State<Arc<ApiServer>>,
    ShareCall(call, id): ShareCall,
) -> Result<Response, Problem> {
    let (mch_id, signer, within) = (call.mch_id, call.signer(), server.deadline);
    let query = &QueryRefund { mch_id, order: call.order(), out_refund_no: id, auth: Auth::NONE };
    let until = hold::deadline(call.wait);
    let first = call
        .until_hangup(&*server.client.acquire().await?)
        .query_share(query, signer, within)
        .await;
    let first = first.map_err(|error| Problem::from(error).for_read())?;
    let watch = |client: Arc<Client>, poll| async move {
        client.long_poll_share(query, poll, signer).await
    };
    let response = hold::await_final(&server, mch_id, until, &call.hangup, first, watch).await;
    call.rule_out_link(&server, response.code).await?;
    // A query gets this code only if a restore may have lost the share.
    if response.code == Code::ChannelUnavailable {
        return call.finish(Err(Problem::lost_share().retry_in(response.retry_after_ms)));
    }
    call.finish(respond(&call, &id, &response)).map_err(Problem::for_read)
}

fn respond(
    call: &PaymentCall,
    id: &OutRefundNo,
    response: &RefundReply,
) -> Result<Response, Problem> {
    if response.code != Code::Ok {
        return Err(problem(response.code).retry_in(response.retry_after_ms));
    }
    let share = Share {
        state: Named(response.state),
        reason: Named(response.reason),
        r#final: response.is_final(),
        replayed: response.replayed,
        mch_id: call.mch_id.to_string(),
        out_trade_no: call.out_trade_no.to_string(),
        out_share_no: id.to_string(),
        amount: response.amount,
        currency: response.currency.map(|currency| currency.to_string()),
        finished_at: (response.finished_at_ms > 0).then_some(response.finished_at_ms),
        channel_ref: (!response.channel_ref.is_empty()).then(|| response.channel_ref.to_string()),
    };
    Ok(reply::json(share.r#final, response.retry_after_ms, &share))
}

/// Shares reuse the error codes of refunds, so the detail says what each means here.
fn problem(code: Code) -> Problem {
    Problem::of(code).because(match code {
        Code::InvalidField => {
            let why = "this payment cannot be shared: it must be created with this tag set to \
                       \"true\", on a channel with sharing = true";
            return invalid(message::Share::TAG.0, why);
        }
        Code::OrderNotFinal => {
            "the payment, a `finish` request, or a share that must precede this `finish` is still \
             in progress"
        }
        Code::RefundExceedsPaid => "shares and refunds together would exceed the payment",
        Code::RefundNotFound => "there is no such share",
        Code::RefundTooMany => "a payment allows at most 20 shares and 5 `finish` requests",
        Code::WindowClosed => "profit sharing is already finished for this payment",
        _ => return Problem::of(code),
    })
}
