//! Encodes a plan's requests for the HTTP API, and parses the responses.

use crate::drive::SiteResponse;
use crate::measure::BusinessState;
use crate::plan::{Op, Plan, encode};
use loadgen_common::config::Merchant;
use protocol::code::{Code, OrderState, Reason, RefundState};
use protocol::message::Auth;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A request, without the caller's token.
pub(super) struct Call {
    pub(super) method: &'static str,
    pub(super) path: String,
    /// The request's own header lines. A merchant's signature here overrides the token.
    pub(super) headers: String,
    pub(super) body: String,
}

#[derive(Serialize)]
struct Payment<'a> {
    amount: i64,
    currency: &'a str,
    time_expire: u64,
    method: &'a str,
    scene: &'a str,
    payer_token: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    notify: bool,
}

/// Builds request `n`, which applies `op` to payment `k`. Times are in Unix milliseconds.
pub(super) fn call(
    plan: &Plan,
    merchant: &Merchant,
    n: u64,
    op: Op,
    k: u64,
    (now_ms, expire_ms): (u64, u64),
    notify: bool,
) -> Call {
    let path = format!("/v1/payments/{}/{}", merchant.id, plan.out_trade_no(k));
    let currency = plan.currency().to_string();
    let (method, path, body) = match op {
        Op::Pay | Op::Duplicate | Op::Conflict | Op::BadSignature => {
            let token = &mut [0; 19];
            let pay = encode::pay(plan, k, merchant, token, expire_ms, Auth::NONE);
            let amount = if op == Op::Conflict { plan.conflicting_amount(k) } else { pay.amount };
            let body = Payment {
                amount: amount.minor(),
                currency: &currency,
                time_expire: expire_ms,
                method: pay.method.name(),
                scene: pay.scene.name(),
                payer_token: &String::from_utf8_lossy(pay.payer_token),
                notify,
            };
            ("PUT", path, serde_json::to_string(&body).ok())
        }
        Op::Query => ("GET", path, None),
        Op::Close => ("POST", path + "/close", None),
        Op::Reverse => ("POST", path + "/reverse", None),
        Op::Refund => {
            let amount = plan.refund_amount(n, k).minor();
            let body = json!({ "amount": amount, "currency": currency, "reason": "load" });
            ("PUT", format!("{path}/refunds/{}", plan.out_refund_no(n)), Some(body.to_string()))
        }
    };
    let body = body.unwrap_or_default();
    let mut headers = format!("content-length: {}\r\n", body.len());
    if op == Op::BadSignature {
        let (key_id, wrong) = (merchant.key_id, "01".repeat(merchant.key.signature_len()));
        let fields = format!("key_id={key_id}, timestamp={now_ms}, nonce={n}, signature={wrong}");
        headers += &format!("payswitch-signature: {fields}\r\n");
    }
    Call { method, path, headers, body }
}

/// Reads a webhook event's `data` as the response to a query of its payment or refund.
pub fn event(data: &Value) -> Option<SiteResponse> {
    let (mut body, mut op) = (data.clone(), Op::Query);
    if let Some(state) = data.get("refund_state") {
        (body["state"], op) = (state.clone(), Op::Refund);
    }
    parse_response(op, body.to_string().as_bytes())
}

/// The code of an error response from payswitch; `None` for any other body.
pub(super) fn problem_code(body: &[u8]) -> Option<String> {
    let problem: Value = serde_json::from_slice(body).ok()?;
    Some(problem["type"].as_str()?.strip_prefix("urn:payswitch:code:")?.to_owned())
}

/// Parses the response to `op`; `None` if it does not give an outcome.
pub(super) fn parse_response(op: Op, body: &[u8]) -> Option<SiteResponse> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Body<'a> {
        state: Option<&'a str>,
        reason: Option<&'a str>,
        code: Option<&'a str>,
        transaction_id: Option<&'a str>,
        amount: i64,
        refunded: i64,
        replayed: bool,
    }
    let Body { state, reason, code, transaction_id, amount, refunded, replayed } =
        serde_json::from_slice(body).ok()?;
    if let Some(code) = code {
        return Code::ALL
            .iter()
            .copied()
            .find(|known| known.name() == code)
            .map(SiteResponse::bare);
    }
    let is_named = |known: &BusinessState| Some(known.name()) == state;
    let state = match op {
        Op::Refund => RefundState::ALL.iter().copied().map(BusinessState::Refund).find(is_named),
        _ => OrderState::ALL.iter().copied().map(BusinessState::Order).find(is_named),
    };
    let transaction = transaction_id.map_or(Ok(0), str::parse::<u64>).ok()?;
    let reason = Reason::ALL.iter().copied().find(|known| Some(known.name()) == reason);
    Some(SiteResponse {
        state: state?,
        reason: reason.unwrap_or(Reason::None),
        transaction,
        amount,
        refunded,
        replayed,
        ..SiteResponse::bare(Code::Ok)
    })
}
