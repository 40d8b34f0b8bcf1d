//! Profit sharing: the requests for a share and a finish, and the order that both create.

use super::Merchant;
use super::answer::Of;
use super::request::{Unsigned, accepted};
use crate::message::short;
use crate::{ServiceCall, ServiceReply, Unsent};
use protocol::channel::{ChannelStatus, kind};
use protocol::code::Reason;
use serde::Deserialize;
use serde_json::json;

const ORDERS: &str = "/v3/profitsharing/orders";
const DESCRIPTION_MAX: usize = 80;

/// These calls name the payment only by WeChat Pay's transaction ID.
pub(super) fn request(
    merchant: &Merchant<'_>,
    asked: &ServiceCall<'_>,
) -> Result<Unsigned, Unsent> {
    let id = asked.request.refund_no.ok_or(Unsent::Unfit("the share has no ID"))?;
    let transaction = asked.channel_ref.as_str();
    if matches!(asked.request.kind, kind::QUERY_SHARE | kind::QUERY_FINISH) {
        let sub = merchant.sub_mchid.map(|sub| format!("sub_mchid={sub}&")).unwrap_or_default();
        return Ok(Unsigned::get(format!("{ORDERS}/{id}?{sub}transaction_id={transaction}")));
    }
    // WeChat Pay requires one.
    let description = match asked.reason.trim() {
        "" => asked.out_trade_no.to_string(),
        text => accepted(text, DESCRIPTION_MAX),
    };
    let mut body = json!({ "transaction_id": transaction, "out_order_no": id.as_str() });
    if let Some(sub_mchid) = merchant.sub_mchid {
        body["sub_mchid"] = sub_mchid.into();
    }
    if asked.request.kind == kind::FINISH {
        body["description"] = description.into();
        return Ok(Unsigned::post(format!("{ORDERS}/unfreeze"), &body));
    }
    let (kind, account) = receiver(asked).ok_or(Unsent::Unfit("the share has no receiver"))?;
    let amount = asked.request.amount.minor();
    body["appid"] = merchant.appid.into();
    if let Some(sub_appid) = merchant.sub_appid {
        body["sub_appid"] = sub_appid.into();
    }
    body["receivers"] =
        json!([{ "type": kind, "account": account, "amount": amount, "description": description }]);
    body["unfreeze_unsplit"] = false.into();
    Ok(Unsigned::post(ORDERS.to_owned(), &body))
}

/// The receiver that this call pays; empty for any call but a share.
pub(super) fn paid_receiver<'a>(asked: &ServiceCall<'a>) -> &'a str {
    asked.receiver.filter(|_| asked.request.kind == kind::SHARE).unwrap_or_default()
}

/// Rejects a share as WeChat Pay would. An earlier copy may have left under another keys file, so
/// only a query settles a retry.
pub(super) fn without_sub_appid(asked: &ServiceCall<'_>) -> ServiceReply {
    let declined = ServiceReply::declined(asked.request.currency, Reason::ChannelDeclined);
    let status = if asked.again { ChannelStatus::Unavailable } else { declined.status };
    ServiceReply { status, channel_ref: short("NO_SUB_APPID"), ..declined }
}

fn receiver<'a>(asked: &ServiceCall<'a>) -> Option<(&'a str, &'a str)> {
    asked.receiver?.split_once(':')
}

#[derive(Deserialize)]
struct Order {
    out_order_no: String,
    order_id: String,
    state: String,
    #[serde(default)]
    receivers: Vec<Transfer>,
    #[serde(flatten)]
    of: Of,
}

#[derive(Deserialize)]
struct Transfer {
    #[serde(rename = "type")]
    kind: String,
    account: String,
    amount: i64,
    result: String,
    fail_reason: Option<String>,
}

/// Interprets a 2xx body; `None` if it does not respond to this request.
///
/// A `FINISHED` order may have failed, so only its receivers' results count.
pub(super) fn response(
    merchant: &Merchant<'_>,
    asked: &ServiceCall<'_>,
    body: &[u8],
) -> Option<ServiceReply> {
    let (order, request) = (serde_json::from_slice::<Order>(body).ok()?, &asked.request);
    if order.out_order_no != request.refund_no?.as_str() || !order.of.is(merchant) {
        return None;
    }
    let reply = |status, amount| ServiceReply {
        status,
        amount,
        channel_ref: short(&order.order_id),
        ..ServiceReply::nothing(request.currency)
    };
    let is_finish = matches!(request.kind, kind::FINISH | kind::QUERY_FINISH);
    let done = reply(ChannelStatus::Success, request.amount.minor());
    // A success without an amount goes to operators.
    let mismatch = reply(ChannelStatus::Success, 0);
    let transfer = match (&order.receivers[..], &*order.state) {
        ([only], _) => only,
        (_, "PROCESSING") => return Some(reply(ChannelStatus::Pending, 0)),
        ([], "FINISHED") if is_finish => return Some(done),
        ([], _) => return None,
        _ => return Some(mismatch),
    };
    let is_ours = receiver(asked) == Some((&*transfer.kind, &*transfer.account));
    match &*transfer.result {
        "PENDING" => Some(reply(ChannelStatus::Pending, 0)),
        "SUCCESS" if is_finish => Some(done),
        "SUCCESS" if is_ours => Some(reply(ChannelStatus::Success, transfer.amount)),
        "SUCCESS" => Some(mismatch),
        "CLOSED" => Some(ServiceReply {
            channel_ref: short(transfer.fail_reason.as_ref().unwrap_or(&order.order_id)),
            ..ServiceReply::declined(request.currency, Reason::ChannelDeclined)
        }),
        _ => None,
    }
}
