//! Tests how injected faults appear in Alipay's responses.

use super::*;
use std::collections::BTreeSet;

fn order_ids() -> impl Iterator<Item = String> {
    (0..24).map(|n| format!("n{n}"))
}

#[test]
fn errors_hide_that_a_request_was_executed() {
    let mut it = Fixture::new("--system-error=100%");
    let codes: BTreeSet<_> = order_ids().map(|no| result(&it.call("pay", &barcode(&no)))).collect();
    let all = ["ACQ.SYSTEM_ERROR", "AQC.SYSTEM_ERROR", "aop.unknow-error", "isp.unknow-error"];
    assert!(codes.iter().eq(all), "{codes:?}");
    assert!(order_ids().all(|no| it.status(&no) == "TRADE_SUCCESS"));
    assert_eq!(it.call_for("cancel", "n0")["retry_flag"], "Y");
    assert_eq!(it.status("n0"), "TRADE_CLOSED");
    assert_eq!(it.refund("n1", "r", "1")["fund_change"], Value::Null);
    assert_eq!(it.refund("n1", "r", "1")["fund_change"], "N");
}

#[test]
fn a_duplicated_request_gets_the_second_response() {
    let mut it = Fixture::new("--heard-twice=100%");
    let codes: BTreeSet<_> = order_ids().map(|no| result(&it.call("pay", &barcode(&no)))).collect();
    assert!(codes.iter().eq(["10000", "ACQ.TRADE_HAS_SUCCESS"]), "{codes:?}");
    assert_eq!(it.refund("n0", "r", "1")["fund_change"], "N");
    assert_eq!(it.ledger(), [ChannelStatus::Success; 25]);
    assert_eq!(it.precreate("a", json!({})), "ACQ.APPLY_PC_MERCHANT_CODE_ERROR");
    it.advance(60_000);
    assert_eq!(it.status("a"), NOT_EXIST, "nobody has seen its code");
}

#[test]
fn an_unavailable_or_throttling_provider_executes_nothing() {
    let mut it = Fixture::new("--unavailable=0:3600");
    assert_eq!(it.call("pay", &barcode("a"))["code"], "20000");
    it.plan("--rate-limit=0");
    assert_eq!(it.call("pay", &barcode("a"))["code"], "40005");
    assert_eq!(it.ledger(), []);
}

#[test]
fn a_quota_throttles_only_its_class_and_its_account() {
    let mut it = Fixture::new("--quota=charges:1");
    assert_eq!(result(&it.call("pay", &barcode("a"))), "10000");
    assert_eq!(result(&it.call("pay", &barcode("b"))), "isv.app-call-limited");
    assert_eq!([it.status("a"), it.status("b")], ["TRADE_SUCCESS", NOT_EXIST]);
    it.account = 1;
    assert_eq!(result(&it.call("pay", &barcode("c"))), "10000");
}

#[test]
fn a_declined_barcode_leaves_no_trade_and_a_declined_payer_an_open_one() {
    let mut it = Fixture::new("--decline=100%");
    assert_eq!(result(&it.call("pay", &barcode("a"))), "ACQ.BUYER_BALANCE_NOT_ENOUGH");
    it.precreate("b", json!({}));
    it.advance(60_000);
    assert_eq!([it.status("a"), it.status("b")], [NOT_EXIST, "WAIT_BUYER_PAY"]);
}

#[test]
fn amounts_are_wrong_by_plan_and_payers_have_vouchers() {
    let mut it = Fixture::new("--wrong-amount=100%");
    let amounts = |paid: Value| format!("{} {}", paid["total_amount"], paid["buyer_pay_amount"]);
    let seen: BTreeSet<_> = order_ids().map(|no| amounts(it.call("pay", &barcode(&no)))).collect();
    assert!(seen.iter().eq([r#""10.01" "10.00""#, r#""10.01" "9.00""#]), "{seen:?}");
}

#[test]
fn slow_and_unfunded_refunds_are_not_final_until_done() {
    let mut it = Fixture::new("--refund-unfunded=5s --slow-refunds=20s");
    it.call("pay", &barcode("a"));
    assert_eq!(result(&it.refund("a", "r", "1")), "ACQ.SELLER_BALANCE_NOT_ENOUGH");
    it.advance(5_000);
    assert_eq!(result(&it.refund("a", "r", "1")), "ACQ.SYSTEM_ERROR");
    it.advance(19_999);
    assert_eq!(it.refund("a", "r", "1")["fund_change"], "N");
    assert!(!it.is_refunded("a", "r"));
    it.advance(1);
    assert!(it.is_refunded("a", "r"));
}

#[test]
fn flawed_responses_and_forged_callbacks_fail_verification() {
    let mut it = Fixture::new(&format!("{MANUAL} --bad-signature=100% --notice-forged=100%"));
    for no in order_ids() {
        let body = it.post(it.form("pay", &barcode(&no)));
        assert_eq!(it.verified("pay", &body), None);
    }
    let callbacks = it.callbacks();
    assert_eq!(callbacks.len(), order_ids().count());
    for (form, is_believed) in callbacks {
        assert_eq!((form.get("trade_status"), is_believed), (Some("TRADE_SUCCESS"), false));
    }
}

#[test]
fn another_certificate_signs_after_its_rotation() {
    let mut it = Fixture { account: 1, ..Fixture::new("") };
    for newest in [1, 2] {
        it.plan(&format!("--platform-certificate={newest}"));
        let body = it.post(it.form("pay", &barcode("a")));
        let pem = std::fs::read_to_string(file(&format!("channels/alipay_cert_{newest}.pem")));
        let serial = crate::alipay::serial::of_first(&pem.unwrap()).unwrap();
        assert!(body.contains(&format!(r#""alipay_cert_sn":"{serial}""#)), "{body}");
        assert!(it.verified("pay", &body).is_some());
    }
}
