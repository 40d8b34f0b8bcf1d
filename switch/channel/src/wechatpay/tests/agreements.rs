//! Queries and cancellations of contracts.

use super::v2::{FILE, KEY, failure, fields, load, message};
use super::*;
use crate::agreement::{Failure, Inquiry};
use crate::wechatpay::v2::Key;
use crate::xml;

const ACCOUNT: &str = "1900000109";
pub(super) const CONTRACT_ID: &str = "202701010000000001";

fn inquiry(cancels: bool, is_paid: bool) -> Inquiry {
    let mut inquiry = agreement::Inquiry::new(ChannelNo::parse(b"P1").unwrap(), "123", cancels);
    inquiry.is_paid = is_paid;
    Inquiry::WechatPay(inquiry)
}

pub(super) fn signed(text: &str) -> String {
    let mut fields = fields(&format!("return_code=SUCCESS {text}"));
    fields.insert("sign".into(), Key::new(KEY).unwrap().sign_md5(&fields));
    xml::encode(&fields)
}

fn unsigned(text: &str) -> String {
    xml::encode(&fields(&format!("return_code=SUCCESS {text}")))
}

pub(super) fn found(state: u8) -> String {
    let ended = if state == 1 { "2027-01-01" } else { "" };
    format!(
        "result_code=SUCCESS mch_id={ACCOUNT} contract_code=P1 contract_id={CONTRACT_ID} \
         contract_state={state} contract_terminated_time={ended}"
    )
}

/// Runs an inquiry that needs exactly these responses. Returns the state and the ID, or the error.
fn run(mut inquiry: Inquiry, responses: &[&str]) -> String {
    let adapter = load(&SIGN_ORDER, FILE).unwrap().adapter;
    let mut results = Vec::from_iter(responses.iter().map(|body| {
        let content = inquiry.verify(&*adapter, ACCOUNT, &message(body), HostTime(0));
        inquiry.advance(&content.map_err(Failure::Unavailable)?)
    }));
    let last = results.pop().unwrap();
    assert!(results.iter().all(|it| matches!(it, Ok(None))));
    match last.map(|it| serde_json::json!(it.unwrap())) {
        Ok(it) => {
            assert_eq!(it["wallet"], "wechatpay");
            String::from_iter(["state", "agreement_no"].iter().filter_map(|at| it[at].as_str()))
        }
        Err(Failure::Unavailable(why) | Failure::Rejected(why)) if why.contains(CONTRACT_ID) => why,
        Err(Failure::Unavailable(_)) => "unavailable".into(),
        Err(_) => "rejected".into(),
    }
}

#[test]
fn requests_name_the_appid_of_charges_and_have_no_nonce() {
    let file = format!("{FILE}\nappids = {{ app = 'wxapp' }}");
    let [sign, barcodes] = [&SIGN_ORDER, &BARCODE_V2].map(|it| load(it, &file).unwrap().adapter);
    let sent = |inquiry: &Inquiry| {
        let request = inquiry.request(&*sign, ACCOUNT, HostTime(0), &[0; 16]).unwrap();
        let mut fields = xml::decode(request.body.as_bytes()).unwrap();
        assert_eq!(fields.remove("sign"), Some(Key::new(KEY).unwrap().sign_md5(&fields)));
        (request.path, fields)
    };
    let with =
        |more| fields(&format!("contract_code=P1 mch_id={ACCOUNT} plan_id=123 version=1.0 {more}"));
    let query = "/papay/querycontract".to_owned();
    assert_eq!(sent(&inquiry(false, true)), (query.clone(), with("appid=wx1")));
    let mut cancel = inquiry(true, true);
    let expected = with("appid=wx1 contract_termination_remark=商户解约");
    assert_eq!(sent(&cancel), ("/papay/deletecontract".into(), expected));
    assert!(matches!(cancel.advance(""), Ok(None)));
    assert_eq!(sent(&cancel), (query, with("appid=wx1")));
    assert!(cancel.is_served_by(&*sign, ACCOUNT) && !cancel.is_served_by(&*barcodes, ACCOUNT));
}

#[test]
fn only_a_paid_payment_reveals_its_contracts_id() {
    for (state, name, id) in
        [(0, "ACTIVE", CONTRACT_ID), (9, "INACTIVE", CONTRACT_ID), (1, "ENDED", "")]
    {
        let response = signed(&found(state));
        assert_eq!(run(inquiry(false, false), &[&response]), name);
        assert_eq!(run(inquiry(false, true), &[&response]), [name, id].concat());
    }
}

#[test]
fn only_a_signed_response_about_this_contract_gives_its_state() {
    let (active, absent) = (found(0), "result_code=FAIL err_code=-25");
    for (response, expected) in [
        (unsigned(absent), "ABSENT"),
        (signed(absent), "ABSENT"),
        (unsigned(&active), "unavailable"),
        (unsigned(&found(1)), "unavailable"),
        (unsigned(&format!("{} {absent}", found(1))), "ABSENT"),
        (unsigned(&format!("{} sign=00", found(1))), "unavailable"),
        (unsigned("result_code=FAIL err_code=NO_AUTH"), "unavailable"),
        (failure(CONTRACT_ID), "unavailable"),
        (signed(&format!("{active} contract_code=P2")), "unavailable"),
        (signed(&format!("{active} mch_id=1")), "unavailable"),
        (signed(&format!("{active} contract_id=")), "unavailable"),
        (signed(&found(2)), "unavailable"),
        (signed(&format!("result_code=FAIL err_code={CONTRACT_ID}")), "unavailable"),
        (signed("result_code=FAIL err_code=NO_AUTH"), "rejected"),
    ] {
        assert_eq!(run(inquiry(false, true), &[&response]), expected, "{response}");
    }
}

#[test]
fn state_1_without_a_termination_time_is_final_only_for_a_paid_payment() {
    let response = signed(&format!("{} contract_terminated_time=", found(1)));
    for (is_paid, expected) in [(true, "ENDED"), (false, "ABSENT")] {
        assert_eq!(run(inquiry(false, is_paid), &[&response]), expected);
        assert_eq!(run(inquiry(true, is_paid), &[&response, &response]), expected);
    }
}

#[test]
fn only_a_query_confirms_a_cancellation() {
    let [active, ended, signing] = [0, 1, 9].map(|it| signed(&found(it)));
    let error = |code| signed(&format!("result_code=FAIL err_code={code}"));
    let absent = unsigned("result_code=FAIL err_code=-25");
    for (cancellation, query, expected) in [
        (&ended, &active, "unavailable"),
        (&ended, &failure("busy"), "unavailable"),
        (&error("CONTRACTERROR"), &ended, "ENDED"),
        (&failure("busy"), &ended, "ENDED"),
        (&error("CONTRACTERROR"), &signing, "INACTIVE"),
        (&error("NO_AUTH"), &active, "rejected"),
        (&absent, &absent, "ABSENT"),
    ] {
        assert_eq!(run(inquiry(true, true), &[cancellation, query]), expected, "{query}");
    }
}
