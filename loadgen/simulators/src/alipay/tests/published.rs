//! Tests the simulator against `vectors.json`: requests, responses and callbacks that other
//! programs produced and verified.

use crate::alipay::call::Call;
use crate::alipay::config::{Account, CertMode, QrProduct};
use crate::alipay::error::{
    CALL_LIMITED, DISCORDANT, INVALID_APP_ID, INVALID_SIGNATURE, UNAVAILABLE,
};
use crate::alipay::view::{self, Member};
use crate::alipay::{callback, gateway, serial};
use crate::web::form::Form;
use crate::web::keys::{Certificate, Suite, Verifier};
use serde_json::{Value, json};
use std::rc::Rc;

const NOW_MS: u64 = 1_767_225_600_000;

fn vector(name: &str) -> Value {
    serde_json::from_str::<Value>(include_str!("vectors.json")).unwrap()[name].take()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

fn verifier(certificate: &str) -> Verifier {
    Certificate::parse(text(&vector(certificate))).unwrap().verifier
}

#[test]
fn certificates_have_the_published_names() {
    let named = |name| json!(serial::of_first(&text(&vector(name))));
    assert_eq!(named("app_certificate"), vector("app_cert_sn"));
    assert_eq!(named("alipay_certificate"), vector("alipay_cert_sn"));
    let roots = serial::of_roots(&text(&vector("root")), Suite::Rsa);
    assert_eq!(json!(roots), vector("alipay_root_cert_sn"));
}

#[test]
fn published_requests_are_verified_and_parsed() {
    for request in vector("requests").as_array().unwrap() {
        let name = text(&request["name"]);
        let mut form = Form::parse(text(&request["form"]).as_bytes()).unwrap();
        let accounts = [Rc::new(Account {
            app_id: text(&vector("app_id")),
            verifier: verifier("app_certificate"),
            certified: name.ends_with("cert_mode").then(|| CertMode {
                app_cert_sn: text(&vector("app_cert_sn")),
                root_cert_sn: text(&vector("alipay_root_cert_sn")),
                expires_ms: NOW_MS,
            }),
            qr_product: QrProduct::QrCodeOffline,
        })];
        let rejection = |form: &Form, now_ms| gateway::account(&accounts, form, now_ms).err();
        assert_eq!(rejection(&form, NOW_MS), None, "{name}");
        let expired = rejection(&form, NOW_MS + 1).map(|rejection| rejection.sub_code);
        assert_eq!(expired, name.ends_with("cert_mode").then_some("isv.app-cert-expired"));
        // The first request has a subject that the real Alipay forbids too.
        let is_understood = Call::parse(&form, &accounts[0], NOW_MS).is_ok();
        assert_eq!(is_understood, name != "trade_pay", "{name}");
        form.set("biz_content", format!("{} ", form.get("biz_content").unwrap()));
        assert_eq!(rejection(&form, NOW_MS), Some(INVALID_SIGNATURE), "{name}");
    }
}

#[test]
fn responses_have_the_published_bytes() {
    let qr_code = "https://qr.alipay.com/bavh4wjlxf12tper3a";
    let ours = [
        Member::rejected(UNAVAILABLE),
        Member::success(json!({"out_trade_no": "SW20260101000000000012", "qr_code": qr_code})),
        Member::rejected(DISCORDANT),
        Member::success(json!({})),
        Member::rejected(CALL_LIMITED),
    ];
    for (at, member) in ours.iter().enumerate() {
        assert_eq!(member.text(), vector("members")[at]["text"]);
    }
    let name = view::member_name("alipay.trade.query");
    let unsigned = [(&*name, INVALID_APP_ID), ("error_response", INVALID_SIGNATURE)]
        .map(|(name, rejection)| view::unsigned(name, &Member::rejected(rejection)));
    assert_eq!(json!(unsigned), vector("unsigned"));
}

#[test]
fn callbacks_are_signed_over_the_published_text() {
    for published in vector("notices").as_array().unwrap() {
        let form = Form::parse(text(published).as_bytes()).unwrap();
        let (signed, sign) = (form.signed_text(&callback::UNSIGNED), form.get("sign").unwrap());
        assert!(verifier("alipay_certificate").verifies(signed.as_bytes(), sign));
    }
}
