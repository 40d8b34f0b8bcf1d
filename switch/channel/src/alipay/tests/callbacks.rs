//! Tests of which callbacks verify, and which report a payment.

use super::*;

fn read(keys: &str, body: &str) -> Result<Callback, Unverified> {
    adapter(&ORDER, keys).callback(&message(body.as_bytes()), NOW)
}

/// Returns a payment's callback with these changes, signed again.
pub(super) fn changed(changes: &[(&str, &str)]) -> String {
    let mut params = vector("notifications", "trade_success")["params"].take();
    for (name, value) in changes {
        params[name] = (*value).into();
    }
    let fields = || {
        let fields = params.as_object().unwrap().iter();
        let fields = fields.map(|(name, value)| (&**name, value.as_str().unwrap()));
        fields.filter(|(name, _)| !name.starts_with("sign"))
    };
    let sign = signed_by_alipay(&form::signed_text(fields()));
    form::encode(fields().chain([("sign_type", "RSA2"), ("sign", &sign)]))
}

#[test]
fn callback_vectors_are_read_correctly_in_both_modes() {
    let expected = [
        // Its subject has a `%` and a `+`, so it verifies only if it is decoded once.
        ("trade_success", Ok(true)),
        ("partial_refund", Ok(false)),
        ("full_refund_closed", Ok(false)),
        ("signed_with_sign_type", Err(Unverified::Forged)),
        ("amount_tampered", Err(Unverified::Forged)),
        ("wrong_app", Err(Unverified::UnknownKey)),
        ("signed_by_other_key", Err(Unverified::Forged)),
    ];
    assert_eq!(vectors("notifications").as_array().unwrap().len(), expected.len());
    for (name, reports_payment) in expected {
        let vector = vector("notifications", name);
        assert_eq!(vector["expect"] == "accept", reports_payment.is_ok());
        for keys in [WITH_PUBLIC_KEY, WITH_CERTIFICATES] {
            let callback = read(keys, text(&vector, "form_body"));
            assert_eq!(callback.map(|it| it.reports_payment()), reports_payment, "{name}");
        }
    }
}

#[test]
fn a_callback_names_application_charge_and_total() {
    let body = changed(&[("buyer_pay_amount", "0.38"), ("refund_fee", "0.00"), ("body", "")]);
    let callback = read(WITH_PUBLIC_KEY, &body).unwrap();
    assert!(callback.reports_payment());
    assert_eq!((callback.charge_no, callback.outcome.amount), (id_of(CHARGE_NO), 88));
    assert_eq!(callback.outcome.discount, switch_contract::Discount::new(50));
    assert_eq!(callback.outcome.channel_ref, crate::message::short_text(TRADE_NO));
    assert!((PROVIDER.is_same_account)(&callback.account, APP_ID));
    assert!(!(PROVIDER.is_same_account)(&callback.account, "2021000000000002"));
}

#[test]
fn a_callback_in_gbk_is_verified_as_it_was_signed() {
    let head = format!("app_id={APP_ID}&charset=GBK&out_trade_no={CHARGE_NO}&subject=");
    let tail = "&total_amount=0.88&trade_status=TRADE_SUCCESS";
    let signed = [head.as_bytes(), b"\xb2\xe8", tail.as_bytes()].concat();
    let sign = SigningKey::from_pem(ALIPAY_KEY.as_bytes()).unwrap().sign(&signed);
    let with = |subject| {
        let body = format!("{head}{subject}{tail}&{}", form::encode([("sign", &*sign)]));
        read(WITH_PUBLIC_KEY, &body).map(|callback| callback.reports_payment())
    };
    assert_eq!(with("%B2%E8"), Ok(true));
    assert_eq!(with("%B2%E9"), Err(Unverified::Forged));
    assert_eq!(with("%B2%26trade_no%3D1"), Err(Unverified::Unreadable));
}

#[test]
fn an_open_or_closed_trade_is_no_payment() {
    for (state, is_payment) in
        [("WAIT_BUYER_PAY", false), ("TRADE_CLOSED", false), ("TRADE_FINISHED", true)]
    {
        let callback = read(WITH_PUBLIC_KEY, &changed(&[("trade_status", state)])).unwrap();
        assert_eq!(callback.reports_payment(), is_payment, "{state}");
    }
}

#[test]
fn the_certificates_sn_may_be_signed_or_not() {
    let serial = text(&vectors("certificates"), "alipay_cert_sn").to_owned();
    let beside = |serial: &str| format!("{}&alipay_cert_sn={serial}", changed(&[]));
    assert!(read(WITH_CERTIFICATES, &beside(&serial)).is_ok());
    assert!(read(WITH_CERTIFICATES, &changed(&[("alipay_cert_sn", &serial)])).is_ok());
    assert_eq!(read(WITH_CERTIFICATES, &beside("00")), Err(Unverified::UnknownKey));
}

#[test]
fn a_callback_with_an_added_repeated_or_malformed_field_is_rejected() {
    let genuine = changed(&[]);
    let (unsigned, _) = genuine.split_once("&sign=").unwrap();
    for (body, why) in [
        (unsigned.to_owned(), Unverified::Unsigned),
        (format!("{genuine}&refund_fee=0.88"), Unverified::Forged),
        (format!("total_amount=8.80&{genuine}"), Unverified::Unreadable),
        (format!("{genuine}&x=%E9"), Unverified::Forged),
        (format!("{genuine}&x=%4"), Unverified::Unreadable),
        ("{}".to_owned(), Unverified::Unreadable),
        (changed(&[("total_amount", "0.888")]), Unverified::Unreadable),
    ] {
        assert_eq!(read(WITH_PUBLIC_KEY, &body), Err(why), "{body}");
    }
}

#[test]
fn only_the_acknowledgement_has_the_body_success() {
    let (accepted, rejected) =
        ((PROVIDER.callback_reply)(Ok(())), (PROVIDER.callback_reply)(Err((503, "x"))));
    assert_eq!((accepted.status, &*accepted.body), (200, "success"));
    assert_eq!((rejected.status, &*rejected.body), (503, "fail: x"));
}

#[test]
fn another_applications_callback_cannot_be_split_into_one_of_ours() {
    let ours = [
        ("app_id", APP_ID),
        ("out_trade_no", CHARGE_NO),
        ("total_amount", "0.88"),
        ("trade_no", TRADE_NO),
        ("trade_status", "TRADE_SUCCESS"),
    ];
    let body = format!("x&{}&z=", form::signed_text(ours));
    let theirs =
        [("agreement_no", "1"), ("app_id", "2"), ("body", &*body), ("total_amount", "0.01")];
    let sign = signed_by_alipay(&form::signed_text(theirs));
    for head in [("agreement_no", "1&app_id=2&body=x"), ("agreement_no=1&app_id=2&body", "x")] {
        let split = ours.into_iter().chain([head, ("z", "&total_amount=0.01")]);
        assert_eq!(form::signed_text(split.clone()), form::signed_text(theirs));
        let forged = form::encode(split.chain([("sign", &*sign)]));
        assert_eq!(read(WITH_PUBLIC_KEY, &forged), Err(Unverified::Unreadable));
    }
    assert!(read(WITH_PUBLIC_KEY, &changed(&[("subject", "tea&milk=2")])).is_ok());
}

#[test]
fn a_refund_callback_reports_the_running_total() {
    for (name, total) in
        [("trade_success", None), ("partial_refund", Some(30)), ("full_refund_closed", Some(88))]
    {
        let callback = read(WITH_PUBLIC_KEY, text(&vector("notifications", name), "form_body"));
        assert_eq!(callback.unwrap().outcome.refunded_total, total);
    }
}
