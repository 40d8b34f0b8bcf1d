//! Tests of the keys file, certificate SNs, and the probe that checks the keys.

use super::*;
use crate::keys::Suite;

/// The time at which the vectors' certificates expire, in Unix seconds.
const EXPIRY_S: i64 = 2_426_055_729;

fn loaded(keys: &str, more: &[(&str, &str)]) -> Result<Loaded, FileError> {
    load(&BARCODE, keys, more, CERTIFIED_S)
}

fn pem_body(pem: &str) -> String {
    pem.lines().filter(|line| !line.starts_with('-')).collect()
}

#[test]
fn certificates_have_the_sns_of_the_vectors() {
    let expected = vectors("certificates");
    let file = |name| FILES.into_iter().find(|(known, _)| *known == name).unwrap().1;
    for (name, serial) in [("app.crt", "app_cert_sn"), ("alipay.crt", "alipay_cert_sn")] {
        let chain = [file(name), ROOT].concat();
        assert_eq!(serial::of_first(chain.as_bytes()).unwrap(), text(&expected, serial));
    }
    let others = include_str!("../vectors/other_roots.pem");
    let roots = [others, ROOT, others, file("app.crt")].concat();
    let names = [text(&expected, "alipay_root_cert_sn"), text(&expected, "app_cert_sn")];
    assert_eq!(serial::of_roots(roots.as_bytes(), Suite::Rsa).unwrap(), names.join("_"));
    assert!(serial::of_roots(others.as_bytes(), Suite::Rsa).is_err());
}

#[test]
fn keys_are_read_as_alipays_tools_give_them() {
    let probe = |more: &[(&str, &str)]| {
        let adapter = loaded(WITH_PUBLIC_KEY, more).unwrap().adapter;
        let absent = envelope(request::QUERY, &rejection("40004", "ACQ.TRADE_NOT_EXIST"));
        assert_eq!(adapter.check_probe(APP_ID, &message(absent.as_bytes()), NOW), Ok(()));
        adapter.probe(APP_ID, NOW, &[0; 16]).unwrap().body
    };
    let (_, pkcs1) = FILES.into_iter().find(|(name, _)| name.contains("pkcs1")).unwrap();
    for key in [pkcs1.to_owned(), pem_body(pkcs1), pem_body(APP_KEY)] {
        let files = [("app_key.pem", &*key), ("alipay_pub.pem", &pem_body(ALIPAY_PUBLIC))];
        assert_eq!(probe(&files), probe(&[]));
    }
}

#[test]
fn a_bad_file_disables_only_its_account() {
    let (own, other) = ("is the application's own public key, not Alipay's", "2021000000000002");
    for (keys, good, bad, problem) in [
        (WITH_PUBLIC_KEY, "app_key.pem", "gone.pem", "no such file"),
        (WITH_PUBLIC_KEY, "app_key.pem", "app_pub.pem", "is a public key, not a private key"),
        (WITH_PUBLIC_KEY, "alipay_pub.pem", "app_pub.pem", own),
        (WITH_CERTIFICATES, "alipay.crt", "app.crt", own),
        (WITH_CERTIFICATES, "app_key.pem", "other.pem", "does not match the certificate"),
        (WITH_CERTIFICATES, "root.crt", "app_pub.pem", "contains no readable certificate"),
    ] {
        let keys = WITH_PUBLIC_KEY.to_owned() + &keys.replace(APP_ID, other).replace(good, bad);
        let Loaded { adapter, broken, .. } = loaded(&keys, &[("other.pem", ALIPAY_KEY)]).unwrap();
        assert_eq!(adapter.accounts(), [APP_ID]);
        let [(account, error)] = &broken[..] else { panic!("{broken:?}") };
        assert_eq!(account, other);
        assert!(error.message.starts_with(&format!("{bad}: {problem}")), "{error}");
    }
}

#[test]
fn an_invalid_keys_file_is_rejected() {
    for (keys, problem) in [
        (WITH_PUBLIC_KEY.repeat(2), "twice"),
        (WITH_PUBLIC_KEY.replace(APP_ID, "2021/2088"), "is not a valid account ID"),
        (format!("{WITH_PUBLIC_KEY}app_auth_token = \"t\""), "app_auth_token"),
        (format!("{WITH_PUBLIC_KEY}root = \"root.crt\""), "expected either alipay_key"),
        (WITH_CERTIFICATES.replace("\"alipay.crt\"", ""), "expected either alipay_key"),
        (format!("qr_product_code = \"QR\"{WITH_PUBLIC_KEY}"), "FACE_TO_FACE_PAYMENT"),
        (format!("return_url = \"shop.example\"{WITH_PUBLIC_KEY}"), "return_url"),
        (format!("subject = \"\"{WITH_PUBLIC_KEY}"), "subject"),
    ] {
        let error = loaded(&keys, &[]).err().unwrap().message;
        assert!(error.starts_with("alipay.toml: ") && error.contains(problem), "{error}");
    }
}

#[test]
fn the_expiry_of_both_certificates_is_reported() {
    let expiries = |loaded: &Loaded| -> Vec<_> {
        loaded.certificates.iter().map(|it| (it.path.display().to_string(), it.expiry_s)).collect()
    };
    let valid = loaded(WITH_CERTIFICATES, &[]).unwrap();
    assert_eq!(
        expiries(&valid),
        [("app.crt".to_owned(), EXPIRY_S), ("alipay.crt".to_owned(), EXPIRY_S)]
    );
    assert_eq!(expiries(&loaded(WITH_PUBLIC_KEY, &[]).unwrap()), []);
    let late = load(&BARCODE, WITH_CERTIFICATES, &[], EXPIRY_S + 1).unwrap();
    assert_eq!(late.broken[0].1.message, "app.crt: the certificate has expired");

    // An expired Alipay certificate matters only while no other one is listed.
    let mut params = rcgen::CertificateParams::default();
    params.not_after = rcgen::date_time_ymd(2026, 12, 1);
    let old = params.self_signed(&rcgen::KeyPair::from_pem(ALIPAY_KEY).unwrap()).unwrap().pem();
    let listing = |list: &str| {
        loaded(&WITH_CERTIFICATES.replace("\"alipay.crt\"", list), &[("old.crt", &old)]).unwrap()
    };
    let both = listing(r#""old.crt", "alipay.crt""#);
    assert_eq!((expiries(&both), both.broken), (expiries(&valid), vec![]));
    let ended = listing(r#""old.crt""#);
    assert_eq!(expiries(&ended)[1], ("old.crt".to_owned(), 1_796_083_200));
    assert_eq!(ended.broken[0].1.message, "old.crt: the certificate has expired");
}

#[test]
fn the_probe_distinguishes_wrong_keys_from_an_outage() {
    let adapter = adapter(&BARCODE, WITH_PUBLIC_KEY);
    let verdict = |body: &str| adapter.check_probe(APP_ID, &message(body.as_bytes()), NOW);
    let signed = |code, sub_code| envelope(request::QUERY, &rejection(code, sub_code));
    let unsigned =
        |code, sub_code| json!({ "error_response": rejection(code, sub_code) }).to_string();
    assert_eq!(verdict(text(&vector("responses", "query_not_exist"), "raw")), Ok(()));
    for outage in [
        signed("20000", "isp.unknow-error"),
        unsigned("20000", "aop.unknow-error"),
        signed("40004", "ACQ.SYSTEM_ERROR"),
        signed("40005", "isv.app-call-limited"),
        "<html>maintenance</html>".into(),
    ] {
        assert_eq!(verdict(&outage), Err(ProbeError::Unavailable), "{outage}");
    }
    for (body, why) in [
        (signed("40002", "isv.invalid-signature"), "key or certificate (HTTP 200, isv.invalid-sig"),
        (unsigned("40002", "isv.invalid-app-id"), "key or certificate (HTTP 200, isv.invalid-app"),
        (signed("40006", "isv.insufficient-isv-permissions"), "Alipay rejected a test query"),
        (unsigned("40004", "ACQ.TRADE_NOT_EXIST"), "it is not signed"),
        (signed("40004", "ACQ.TRADE_NOT_EXIST").replace("失败", "x"), "signature is invalid"),
    ] {
        let Err(ProbeError::Rejected(error)) = verdict(&body) else { panic!("{body}") };
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn an_empty_file_name_is_reported_with_its_key() {
    let keys = WITH_PUBLIC_KEY.replace("alipay_pub.pem", "");
    let (_, error) = load(&BARCODE, &keys, &[], CERTIFIED_S).unwrap().broken.remove(0);
    assert!(error.message.contains("line 5, alipay_key: is empty"), "{error}");
}
