//! Tests applications whose key is SM2.

use super::*;
use crate::keys::tests as sm;
use data_encoding::BASE64;

const SM2_ROOT: &str = include_str!("../../keys/vectors/root_cert.pem");
const LATER: HostTime = HostTime(CERTIFIED_S as u64 * 1000);

/// Loads an SM2 application, with the RSA vector in place of the file `rsa`.
fn load_sm2(keys: &str, rsa: &str) -> Loaded {
    let roots = [ROOT, SM2_ROOT].concat();
    let mut files = vec![
        ("app_key.pem", sm::MERCHANT_KEY),
        ("app.crt", sm::MERCHANT_CERTIFICATE),
        ("alipay_pub.pem", sm::PROVIDER_PUBLIC),
        ("alipay.crt", sm::PROVIDER_CERTIFICATE),
        ("root.crt", &*roots),
    ];
    files.retain(|it| it.0 != rsa);
    load(&ORDER, keys, &files, CERTIFIED_S).unwrap()
}

#[test]
fn a_request_names_sm2_and_only_the_sm2_roots() {
    let request = load_sm2(WITH_CERTIFICATES, "").adapter.probe(APP_ID, NOW, &[0; 16]).unwrap();
    let fields = form::decode(format!("{}&charset=utf-8", request.body).as_bytes()).unwrap();
    let field = |name: &str| fields.iter().find(|it| it.0 == name).unwrap().1.as_str();
    assert_eq!(field("sign_type"), "SM2");
    // The MD5 hashes of `CN=Test SM2 Root1` and `CN=Test SM2 Root2`.
    assert_eq!(field("alipay_root_cert_sn"), "36ea4159afc713e96145f32f78a99075");
    assert_eq!(field("app_cert_sn"), "2c969dc509a1683b7253278c8000b5ae");
    let signed = fields.iter().filter(|it| it.0 != "sign").map(|it| (&*it.0, &*it.1));
    assert!(sm::verifies(sm::MERCHANT_CERTIFICATE, &form::signed_text(signed), field("sign")));
}

#[test]
fn alipays_key_selects_the_suite_whatever_a_callback_names() {
    let fields = [
        ("app_id", APP_ID),
        ("out_trade_no", CHARGE_NO),
        ("trade_status", "TRADE_SUCCESS"),
        ("total_amount", "0.88"),
    ];
    for keys in [WITH_PUBLIC_KEY, WITH_CERTIFICATES] {
        let (sm2, rsa) = (load_sm2(keys, "").adapter, adapter(&ORDER, keys));
        for named in ["SM2", "RSA2"] {
            let read = |adapter: &dyn Adapter, key: &str| {
                let sign = sm::sign(key, &form::signed_text(fields));
                let all = fields.into_iter().chain([("sign_type", named), ("sign", &*sign)]);
                let callback = adapter.callback(&message(form::encode(all).as_bytes()), NOW);
                callback.map(|it| it.reports_payment())
            };
            assert_eq!(read(&*sm2, sm::PROVIDER_KEY), Ok(true));
            assert_eq!(read(&*rsa, ALIPAY_KEY), Ok(true));
            assert_eq!(read(&*sm2, ALIPAY_KEY), Err(Unverified::Forged));
            assert_eq!(read(&*rsa, sm::PROVIDER_KEY), Err(Unverified::Forged));
        }
    }
}

#[test]
fn mixed_suites_and_the_applications_own_key_are_rejected() {
    for (keys, rsa, blamed) in [
        (WITH_PUBLIC_KEY, "alipay_pub.pem", "alipay_pub.pem"),
        (WITH_PUBLIC_KEY, "app_key.pem", "alipay_pub.pem"),
        (WITH_CERTIFICATES, "alipay.crt", "alipay.crt"),
        (WITH_CERTIFICATES, "root.crt", "root.crt"),
    ] {
        let (_, error) = load_sm2(keys, rsa).broken.remove(0);
        assert_eq!(error.code, Some("key_mixed_suites"), "{error}");
        assert!(error.message.starts_with(blamed), "{error}");
    }
    let own = load_sm2(&WITH_PUBLIC_KEY.replace("alipay_pub.pem", "app.crt"), "");
    assert_eq!(own.broken[0].1.code, Some("key_is_own"));
}

#[test]
fn a_downloaded_certificate_needs_an_sm2_key_and_chain() {
    let adapter = load_sm2(WITH_CERTIFICATES, "").adapter;
    let download = |pem: &str| {
        let content = json!({ "alipay_cert_content": BASE64.encode(pem.as_bytes()) });
        let body = envelope("alipay.open.app.alipaycert.download", &content);
        adapter.with_keys(APP_ID, &message(body.as_bytes()), LATER)
    };
    let next = include_str!("../../keys/vectors/provider_next_cert.pem");
    let content = rejection("40004", "ACQ.TRADE_NOT_EXIST");
    let probed = json!({
        "alipay_cert_sn": serial::of_first(next.as_bytes()).unwrap(),
        "sign": sm::sign(sm::PROVIDER_KEY, &content.to_string()),
        "alipay_trade_query_response": content,
    });
    let probed = probed.to_string();
    let probed = message(probed.as_bytes());
    assert!(adapter.check_probe(APP_ID, &probed, LATER).is_err());
    assert_eq!(download(next).unwrap().check_probe(APP_ID, &probed, LATER), Ok(()));
    for (pem, why) in [
        (include_str!("../../keys/vectors/provider_false_cert.pem"), "no valid chain"),
        (include_str!("../vectors/ali_platform_cert.pem"), "all RSA or all SM2"),
    ] {
        let error = download(pem).err().unwrap();
        assert!(error.contains(why), "{error}");
    }
}
