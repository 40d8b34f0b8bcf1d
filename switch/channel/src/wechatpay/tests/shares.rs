//! Profit sharing, against the fields and codes of WeChat Pay's Go SDK.

use super::responses::{NOW, Recorded};
use super::*;
use protocol::channel::ChannelStatus::{self, Declined, NotFound, Pending, Success, Unavailable};
use serde_json::json;

const ID: &str = "RF20260101000000000001";

fn call(kind: u8) -> ProviderCall<'static> {
    let refund = call_of(kind::REFUND);
    ProviderCall {
        request: ChannelRequest { kind, ..refund.request },
        account: "1900000109/19",
        channel_ref: ShortText::new(b"4200").unwrap(),
        receiver: matches!(kind, kind::SHARE | kind::QUERY_SHARE).then_some("MERCHANT_ID:86"),
        ..refund
    }
}

fn sent(call: &ProviderCall<'_>) -> (String, Value) {
    let request = request_of(&adapter(&BARCODE), call, NOW, &[0; 16]);
    (request.path, serde_json::from_str(&request.body).unwrap_or_default())
}

fn meaning(call: &ProviderCall<'_>, status: u16, body: &Value) -> (ChannelStatus, i64) {
    let recorded = Recorded::signed(status, &body.to_string());
    let reply = recorded.view(|message| adapter(&BARCODE).response(call, message, NOW, &[0; 16]));
    (reply.status, reply.amount)
}

#[test]
fn requests_name_the_transaction_and_keep_the_rest_frozen() {
    let share = json!({
        "appid": "wxd678efh567hg6787", "sub_mchid": "19", "transaction_id": "4200",
        "out_order_no": ID, "unfreeze_unsplit": false,
        "receivers": [{ "type": "MERCHANT_ID", "account": "86", "amount": 30, "description": "门店" }],
    });
    let orders = "/v3/profitsharing/orders";
    assert_eq!(sent(&ProviderCall { reason: "门店", ..call(kind::SHARE) }), (orders.into(), share));
    let finish = json!({
        "sub_mchid": "19", "transaction_id": "4200", "out_order_no": ID, "description": "till-7*42",
    });
    assert_eq!(sent(&call(kind::FINISH)), (format!("{orders}/unfreeze"), finish));
    for kind in [kind::QUERY_SHARE, kind::QUERY_FINISH] {
        assert_eq!(sent(&call(kind)).0, format!("{orders}/{ID}?sub_mchid=19&transaction_id=4200"));
    }
    let decided = ProviderCall { channel_ref: ShortText::EMPTY, ..call(kind::SHARE) };
    assert!(decided.lacks_channel_ref() && !call(kind::SHARE).lacks_channel_ref());
}

#[test]
fn the_flag_freezes_a_payment_and_the_tag_alone_does_not() {
    let kept = content("130061098828009406", "", &[("profit_sharing", "true")]);
    let payer = Some(payer(Method::Micropay, Scene::Pos, &kept));
    for (freezes, expected) in [(true, json!({ "profit_sharing": true })), (false, Value::Null)] {
        assert_eq!(
            sent(&ProviderCall { freezes, payer, ..call_of(kind::CHARGE) }).1["settle_info"],
            expected
        );
    }
}

#[test]
fn only_the_receivers_result_makes_a_share_final() {
    for (kind, id, account, amount, result, expected) in [
        (kind::SHARE, ID, "86", 30, "SUCCESS", (Success, 30)),
        (kind::SHARE, ID, "86", 30, "PENDING", (Pending, 0)),
        (kind::QUERY_SHARE, ID, "86", 30, "CLOSED", (Declined, 0)),
        (kind::QUERY_SHARE, ID, "86", 31, "SUCCESS", (Success, 31)),
        (kind::QUERY_SHARE, ID, "87", 30, "SUCCESS", (Success, 0)),
        (kind::QUERY_SHARE, ID, "86", 30, "NEW", (Unavailable, 0)),
        (kind::QUERY_SHARE, "other", "86", 30, "SUCCESS", (Unavailable, 0)),
        (kind::QUERY_FINISH, ID, "19", 69, "SUCCESS", (Success, 30)),
    ] {
        let to = json!({ "type": "MERCHANT_ID", "account": account, "amount": amount, "result": result });
        let order =
            json!({ "out_order_no": id, "order_id": "3", "state": "FINISHED", "receivers": [to] });
        assert_eq!(meaning(&call(kind), 200, &order), expected, "{order}");
    }
}

#[test]
fn a_rejected_retry_is_inconclusive_and_an_empty_finish_succeeds() {
    for (kind, again, code, expected) in [
        (kind::SHARE, false, "NOT_ENOUGH", Declined),
        (kind::SHARE, true, "NOT_ENOUGH", Unavailable),
        (kind::SHARE, false, "SYSTEM_ERROR", Unavailable),
        (kind::SHARE, false, "RATELIMIT_EXCEED", Unavailable),
        (kind::FINISH, true, "NOT_ENOUGH", Success),
        (kind::FINISH, false, "NO_AUTH", Declined),
        (kind::QUERY_SHARE, true, "RESOURCE_NOT_EXISTS", NotFound),
        (kind::QUERY_SHARE, false, "PARAM_ERROR", Unavailable),
    ] {
        let call = ProviderCall { is_repeat: again, ..call(kind) };
        assert_eq!(meaning(&call, 403, &json!({ "code": code })).0, expected, "{kind:#x} {code}");
    }
}

#[test]
fn a_payment_still_processing_or_a_rejected_key_delays_a_follow_up() {
    for (kind, status, code, message, waits) in [
        (kind::FINISH, 400, "INVALID_REQUEST", "订单处理中，请稍后重试", true),
        (kind::FINISH, 400, "INVALID_REQUEST", "非分账订单不支持分账", false),
        (kind::SHARE, 400, "ORDER_NOT_READY", "", true),
        (kind::SHARE, 403, "RULE_LIMIT", "", false),
        (kind::SHARE, 401, "SIGN_ERROR", "", true),
        (kind::REFUND, 401, "SIGN_ERROR", "", true),
    ] {
        let (call, body) = (call(kind), json!({ "code": code, "message": message }));
        let reply = Recorded::signed(status, &body.to_string())
            .view(|it| adapter(&BARCODE).response(&call, it, NOW, &[0; 16]));
        match reply.evidence(&call) {
            switch_contract::Evidence::RetryLater { .. } => assert!(waits, "{body}"),
            _ => assert_eq!((waits, reply.status), (false, Declined), "{body}"),
        }
    }
}
