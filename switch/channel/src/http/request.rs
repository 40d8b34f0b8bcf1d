//! Builds the requests to your own provider (docs/own_service/openapi.yaml).

use super::OwnProvider;
use super::keys_file::Token;
use crate::{HostTime, HttpRequest, ProviderCall, Unsent, encode_operation};
use protocol::channel::kind;
use protocol::text::decode;
use serde::Serialize;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use switch_contract::payer::PayerDetails;

/// A charge ID that never exists, because attempts count from 1.
pub(super) const PROBE_ID: &str = "00000000000000000000000000P00";

#[derive(Serialize)]
struct Charge<'a> {
    product: &'a str,
    amount: i64,
    currency: String,
    time_expire: u64,
    sent_at: u64,
    method: &'a str,
    scene: &'a str,
    mch_id: &'a str,
    out_trade_no: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    payer_token: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_ip: Option<IpAddr>,
    #[serde(skip_serializing_if = "str::is_empty")]
    device_id: &'a str,
    tags: BTreeMap<Cow<'a, str>, Cow<'a, str>>,
    #[serde(rename = "notice", skip_serializing_if = "Option::is_none")]
    callback: Option<String>,
}

#[derive(Serialize)]
struct Capture {
    amount: i64,
    currency: String,
}

#[derive(Serialize)]
struct Refund<'a> {
    amount: i64,
    currency: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
}

pub(super) fn write(
    provider: &OwnProvider,
    token: &Token,
    call: &ProviderCall<'_>,
    now: HostTime,
) -> Result<HttpRequest, Unsent> {
    let request = &call.request;
    let charge = format!("/charges/{}", request.charge_no.as_str());
    let refund = |no: &str| format!("{charge}/refunds/{no}");
    let (method, path, body) = match (request.kind, request.refund_no) {
        (kind::CHARGE | kind::AUTHORISE, None) => {
            ("PUT", charge, charge_body(provider, call, now)?)
        }
        (kind::QUERY, None) => ("GET", charge, String::new()),
        // Some servers reject a POST without a length, or JSON without a value.
        (kind::REVERSE, None) => ("POST", charge + "/reverse", "{}".into()),
        (kind::CAPTURE, None) => {
            let (amount, currency) = (request.amount.minor(), request.currency.to_string());
            ("PUT", charge + "/capture", json(&Capture { amount, currency })?)
        }
        (kind::QUERY_CAPTURE, None) => ("GET", charge + "/capture", String::new()),
        (kind::REFUND, Some(no)) => {
            let (amount, currency) = (request.amount.minor(), request.currency.to_string());
            ("PUT", refund(no.as_str()), json(&Refund { amount, currency, reason: call.reason })?)
        }
        (kind::QUERY_REFUND, Some(no)) => ("GET", refund(no.as_str()), String::new()),
        _ => return Err(Unsent::Unsupported("unsupported operation")),
    };
    Ok(with_headers(token, method, path, body))
}

pub(super) fn probe(token: &Token) -> HttpRequest {
    with_headers(token, "GET", format!("/charges/{PROBE_ID}"), String::new())
}

fn charge_body(
    provider: &OwnProvider,
    call: &ProviderCall<'_>,
    now: HostTime,
) -> Result<String, Unsent> {
    let payer = call
        .payer
        .as_ref()
        .ok_or(Unsent::Unsupported("the payer's details are not available at this site"))?;
    let (request, callbacks) = (&call.request, &provider.callbacks);
    json(&Charge {
        product: if request.kind == kind::AUTHORISE { "authorise" } else { provider.product.name },
        amount: request.amount.minor(),
        currency: request.currency.to_string(),
        time_expire: request.time_expire_ms,
        sent_at: now.0,
        method: payer.method.name(),
        scene: payer.scene.name(),
        mch_id: call.mch_id.as_str(),
        out_trade_no: call.out_trade_no.as_str(),
        payer_token: payer.payer_token,
        client_ip: payer.client_ip.map(|ip| ip.to_canonical()),
        device_id: payer.device_id,
        tags: tags(payer),
        callback: (!callbacks.is_empty())
            .then(|| format!("{callbacks}/{}", encode_operation(call.id))),
    })
}

/// Returns the tags as the merchant wrote them. `subject2` only continues `subject`.
fn tags<'a>(payer: &PayerDetails<'a>) -> BTreeMap<Cow<'a, str>, Cow<'a, str>> {
    let pairs = payer.tags.pairs().map(|(name, value)| (decode(name), decode(value)));
    let mut tags: BTreeMap<_, _> = pairs.collect();
    if let Some(subject) = payer.subject() {
        tags.remove("subject2");
        tags.insert("subject".into(), subject.into());
    }
    tags
}

fn json(body: &impl Serialize) -> Result<String, Unsent> {
    serde_json::to_string(body)
        .map_err(|_| Unsent::Unsupported("the request cannot be encoded as JSON"))
}

fn with_headers(token: &Token, method: &'static str, path: String, body: String) -> HttpRequest {
    let mut headers = vec![
        ("Authorization", token.header()),
        ("Accept", "application/json".into()),
        ("User-Agent", "payswitch".into()),
    ];
    headers.push(match body.is_empty() {
        // A cached "not found" could end a charge that has moved money.
        true => ("Cache-Control", "no-cache".into()),
        false => ("Content-Type", "application/json".into()),
    });
    HttpRequest { method, path, headers, body }
}
