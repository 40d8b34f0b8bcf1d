//! The planned faults, in Alipay's words.

use super::*;
use std::collections::BTreeSet;

fn numbers() -> impl Iterator<Item = String> {
    (0..24).map(|n| format!("n{n}"))
}

#[test]
fn errors_hide_what_was_carried_out() {
    let mut it = Bench::new("--system-error=100%");
    let words: BTreeSet<_> = numbers().map(|no| word(&it.ask("pay", &code(&no)))).collect();
    let all = ["ACQ.SYSTEM_ERROR", "AQC.SYSTEM_ERROR", "aop.unknow-error", "isp.unknow-error"];
    assert!(words.iter().eq(all), "{words:?}");
    assert!(numbers().all(|no| it.status(&no) == "TRADE_SUCCESS"));
    assert_eq!(it.about("cancel", "n0")["retry_flag"], "Y");
    assert_eq!(it.status("n0"), "TRADE_CLOSED");
    assert_eq!(it.refund("n1", "r", "1")["fund_change"], Value::Null);
    assert_eq!(it.refund("n1", "r", "1")["fund_change"], "N");
}

#[test]
fn a_request_that_is_heard_twice_gets_the_second_answer() {
    let mut it = Bench::new("--heard-twice=100%");
    let words: BTreeSet<_> = numbers().map(|no| word(&it.ask("pay", &code(&no)))).collect();
    assert!(words.iter().eq(["10000", "ACQ.TRADE_HAS_SUCCESS"]), "{words:?}");
    assert_eq!(it.refund("n0", "r", "1")["fund_change"], "N");
    assert_eq!(it.ledger(), [ChannelStatus::Success; 25]);
    assert_eq!(it.precreate("a", json!({})), "ACQ.APPLY_PC_MERCHANT_CODE_ERROR");
    it.passes(60_000);
    assert_eq!(it.status("a"), NOT_EXIST, "nobody has seen its code");
}

#[test]
fn an_unavailable_or_limited_service_carries_nothing_out() {
    let mut it = Bench::new("--unavailable=0:3600");
    assert_eq!(it.ask("pay", &code("a"))["code"], "20000");
    it.plan("--rate-limit=0");
    assert_eq!(it.ask("pay", &code("a"))["code"], "40005");
    assert_eq!(it.ledger(), []);
}

#[test]
fn a_quota_throttles_only_its_class_and_its_account() {
    let mut it = Bench::new("--quota=charges:1");
    assert_eq!(word(&it.ask("pay", &code("a"))), "10000");
    assert_eq!(word(&it.ask("pay", &code("b"))), "isv.app-call-limited");
    assert_eq!([it.status("a"), it.status("b")], ["TRADE_SUCCESS", NOT_EXIST]);
    it.account = 1;
    assert_eq!(word(&it.ask("pay", &code("c"))), "10000");
}

#[test]
fn a_declined_code_leaves_no_trade_and_a_declined_payer_an_open_one() {
    let mut it = Bench::new("--decline=100%");
    assert_eq!(word(&it.ask("pay", &code("a"))), "ACQ.BUYER_BALANCE_NOT_ENOUGH");
    it.precreate("b", json!({}));
    it.passes(60_000);
    assert_eq!([it.status("a"), it.status("b")], [NOT_EXIST, "WAIT_BUYER_PAY"]);
}

#[test]
fn amounts_are_wrong_by_plan_and_payers_have_vouchers() {
    let mut it = Bench::new("--wrong-amount=100%");
    let amounts = |paid: Value| format!("{} {}", paid["total_amount"], paid["buyer_pay_amount"]);
    let told: BTreeSet<_> = numbers().map(|no| amounts(it.ask("pay", &code(&no)))).collect();
    assert!(told.iter().eq([r#""10.01" "10.00""#, r#""10.01" "9.00""#]), "{told:?}");
}

#[test]
fn slow_and_unfunded_refunds_settle_nothing_until_they_are_done() {
    let mut it = Bench::new("--refund-unfunded=5s --slow-refunds=20s");
    it.ask("pay", &code("a"));
    assert_eq!(word(&it.refund("a", "r", "1")), "ACQ.SELLER_BALANCE_NOT_ENOUGH");
    it.passes(5_000);
    assert_eq!(word(&it.refund("a", "r", "1")), "ACQ.SYSTEM_ERROR");
    it.passes(19_999);
    assert_eq!(it.refund("a", "r", "1")["fund_change"], "N");
    assert!(!it.is_refunded("a", "r"));
    it.passes(1);
    assert!(it.is_refunded("a", "r"));
}

#[test]
fn no_flawed_answer_and_no_forged_notice_can_be_believed() {
    let mut it = Bench::new(&format!("{BY_HAND} --bad-signature=100% --notice-forged=100%"));
    for no in numbers() {
        let body = it.post(it.form("pay", &code(&no)));
        assert_eq!(it.believed("pay", &body), None);
    }
    let notices = it.notices();
    assert_eq!(notices.len(), numbers().count());
    for (form, is_believed) in notices {
        assert_eq!((form.get("trade_status"), is_believed), (Some("TRADE_SUCCESS"), false));
    }
}

#[test]
fn another_certificate_signs_after_its_rotation() {
    let mut it = Bench { account: 1, ..Bench::new("") };
    for newest in [1, 2] {
        it.plan(&format!("--platform-certificate={newest}"));
        let body = it.post(it.form("pay", &code("a")));
        let pem = std::fs::read_to_string(file(&format!("channels/alipay_cert_{newest}.pem")));
        let serial = crate::alipay::serial::of_first(&pem.unwrap()).unwrap();
        assert!(body.contains(&format!(r#""alipay_cert_sn":"{serial}""#)), "{body}");
        assert!(it.believed("pay", &body).is_some());
    }
}
