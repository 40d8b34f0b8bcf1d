//! Tests of profit sharing.

use super::requests::Signed;
use super::*;
use crate::AccountCall;
use crate::wechatpay::receivers::ReceiverChange;
use ChannelStatus::{Declined, NotFound, Pending, Success, Unavailable};

const USER: &str = "2088000000000110";
const RECEIVER: &str = "ALIPAY_USER_ID:2088000000000110";

fn sharing_call(op: u8, again: bool) -> ProviderCall<'static> {
    let (receiver, channel_ref) = (Some(RECEIVER), ShortText::new(TRADE_NO.as_bytes()).unwrap());
    let mut it = ProviderCall { receiver, channel_ref, is_repeat: again, ..call(kind::REFUND) };
    it.request.kind = op;
    it
}

fn reply(op: u8, again: bool, response: &Value) -> ProviderReply {
    let body = envelope(request::method(&BARCODE, op), response);
    adapter(&BARCODE, WITH_PUBLIC_KEY).response(
        &sharing_call(op, again),
        &message(body.as_bytes()),
        NOW,
        &[0; 16],
    )
}

#[test]
fn a_share_is_resent_under_its_own_id_and_a_finish_under_a_new_one() {
    let sent = |op, again| {
        let call = sharing_call(op, again);
        Signed::of(adapter(&BARCODE, WITH_PUBLIC_KEY).request(&call, NOW, &[0; 16]).unwrap())
            .content()
    };
    let share = json!({
        "trade_no": TRADE_NO, "out_request_no": REFUND_NO, "royalty_mode": "sync",
        "royalty_parameters": [{
            "royalty_type": "transfer", "trans_in_type": "userId", "trans_in": USER,
            "amount": "0.30", "desc": "till-7*42",
        }],
    });
    for again in [false, true] {
        assert_eq!(sent(kind::SHARE, again), share);
        let finish = sent(kind::FINISH, again);
        assert_eq!(finish["extend_params"]["royalty_finish"], "true");
        assert_eq!(finish.get("royalty_parameters"), None);
        assert_eq!(finish["out_request_no"] != REFUND_NO, again);
    }
}

#[test]
fn a_share_succeeds_only_for_its_trade() {
    for (trade_no, status) in [(TRADE_NO, Success), ("7", Unavailable), ("", Unavailable)] {
        let response = json!({ "code": "10000", "trade_no": trade_no, "settle_no": "9" });
        assert_eq!(reply(kind::SHARE, false, &response).status, status, "{trade_no}");
    }
}

#[test]
fn a_query_must_show_this_share_to_this_receiver() {
    let entry = |operation: &str, state: &str, amount: Value, to: &str| json!({ "operation_type": operation, "state": state, "amount": amount, "trans_in": to });
    let transfer = |state, to| entry("transfer", state, json!("0.30"), to);
    let paid = transfer("SUCCESS", USER);
    let returned = entry("transfer_refund", "SUCCESS", json!("0.10"), "");
    for (id, list, expected) in [
        (REFUND_NO, json!([returned, paid]), (Success, 30)),
        (REFUND_NO, json!([entry("transfer", "SUCCESS", json!(0.29), "")]), (Success, 29)),
        (REFUND_NO, json!([transfer("SUCCESS", "2088000000000111")]), (Success, 0)),
        (REFUND_NO, json!([paid, paid]), (Success, 0)),
        (REFUND_NO, json!([transfer("PROCESSING", USER)]), (Pending, 0)),
        (REFUND_NO, json!([transfer("FAIL", USER)]), (NotFound, 0)),
        (REFUND_NO, json!([transfer("NEW", USER)]), (Unavailable, 0)),
        ("other", json!([paid]), (Unavailable, 0)),
        ("", json!([paid]), (Unavailable, 0)),
        ("", Value::Null, (NotFound, 0)),
    ] {
        let response =
            json!({ "code": "10000", "out_request_no": id, "royalty_detail_list": list });
        let result = reply(kind::QUERY_SHARE, true, &response);
        assert_eq!((result.status, result.amount), expected, "{response}");
    }
}

#[test]
fn only_the_final_rejection_of_a_first_copy_is_a_decline() {
    for (op, again, code, status, is_rejection) in [
        (kind::SHARE, false, "ALLOC_AMOUNT_VALIDATE_ERROR", Declined, true),
        (kind::SHARE, true, "ALLOC_AMOUNT_VALIDATE_ERROR", Unavailable, true),
        (kind::SHARE, false, "DUP_OUT_REQUEST_NO", Unavailable, true),
        (kind::SHARE, false, "DISCORDANT_REPEAT_REQUEST", Unavailable, true),
        (kind::SHARE, false, "TRADE_SETTLE_ERROR", Unavailable, false),
        (kind::SHARE, false, "UNLISTED", Unavailable, false),
        (kind::SHARE, false, "ALREADY_FINISH_ALLOC", Declined, true),
        (kind::FINISH, true, "ALREADY_FINISH_ALLOC", Success, false),
        (kind::FINISH, false, "DUP_OUT_REQUEST_NO", Unavailable, false),
        (kind::CHARGE, false, "NOT_SUPPORT_ROYALTY", Declined, true),
    ] {
        let result = reply(op, again, &rejection("40004", &format!("ACQ.{code}")));
        assert_eq!((result.status, result.detail != 0), (status, is_rejection), "{op} {code}");
    }
    let early = reply(kind::SHARE, false, &rejection("40004", "ACQ.ALLOC_REFUSE_BEFORE_SETTLE"));
    assert!(early.unprocessed && !early.throttled);
}

#[test]
fn every_signed_error_of_a_query_leads_to_a_resend() {
    for op in [kind::QUERY_SHARE, kind::QUERY_FINISH] {
        for (code, sub_code) in [
            ("40004", "ACQ.INVALID_PARAMETER"),
            ("40004", "ACQ.SYSTEM_ERROR"),
            ("40004", "ACQ.MERCHANT_TRADE_NOT_MATCH"),
            ("40004", "ACQ.TRADE_NOT_EXIST"),
            ("40004", "ACQ.UNLISTED"),
            ("40005", "isv.app-call-limited"),
            ("40006", "isv.insufficient-isv-permissions"),
            ("20000", "isp.unknow-error"),
        ] {
            let error = rejection(code, sub_code);
            let signed = reply(op, true, &error);
            assert_eq!((signed.status, signed.detail), (NotFound, 0), "{sub_code}");
            assert_eq!((signed.failed, signed.throttled), (code == "20000", code == "40005"));

            let body = envelope(request::method(&BARCODE, op), &error).replace(sub_code, "OTHER");
            let (call, forged) = (sharing_call(op, true), message(body.as_bytes()));
            let unsigned =
                adapter(&BARCODE, WITH_PUBLIC_KEY).response(&call, &forged, NOW, &[0; 16]);
            assert_eq!(unsigned.status, Unavailable, "{sub_code}");
        }
    }
}

#[test]
fn an_unsigned_throttle_leaves_a_share_in_doubt() {
    let (call, response) =
        (sharing_call(kind::SHARE, false), HttpMessage { status: 429, ..message(b"") });
    let result = adapter(&BARCODE, WITH_PUBLIC_KEY).response(&call, &response, NOW, &[0; 16]);
    assert!(!result.throttled && !result.unprocessed);
}

#[test]
fn a_refund_that_cannot_debit_a_receiver_fails() {
    for code in [
        "ACQ.ALLOC_AMOUNT_VALIDATE_ERROR",
        "ACQ.REFUNDALLOC_UNAUTH_LIMIT",
        "ACQ.REFUND_ROYALTY_PAYEE_ACCOUNT_NOT_EXIST",
    ] {
        assert_eq!(
            reply(kind::REFUND, false, &rejection("40004", code)).status,
            Declined,
            "{code}"
        );
    }
}

#[test]
fn a_change_of_receivers_needs_a_signed_success() {
    let change = ReceiverChange { receiver: RECEIVER.into(), details: None };
    let call = AccountCall::AlipayReceiver(change, String::new());
    let [done, failed] = ["SUCCESS", "FAIL"].map(|result| {
        let content = json!({ "code": "10000", "result_code": result });
        envelope("alipay.trade.royalty.relation.unbind", &content)
    });
    let adapter = adapter(&BARCODE, WITH_PUBLIC_KEY);
    let results = [done, failed.replacen("FAIL", "SUCCESS", 1), failed]
        .map(|body| call.response(&*adapter, APP_ID, &message(body.as_bytes()), NOW).is_ok());
    assert_eq!(results, [true, false, false]);
}
