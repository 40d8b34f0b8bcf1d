//! The keys file, the probe, and who may sign for UnionPay.

use super::*;
use crate::keys::tests as sm;
use switch_contract::testing::content;

/// A time at which all certificates have expired.
const LATE: HostTime = HostTime(2_500_000_000_000);

fn check_probe(keys: &str, code: &str, signer: &str, now: HostTime) -> Result<(), ProbeError> {
    let body = body(&call(kind::QUERY), &[("respCode", code), ("signPubKeyCert", signer)]);
    adapter(&BARCODE, keys).check_probe(MER_ID, &message(&body), now)
}

#[track_caller]
fn assert_rejected(proof: Result<(), ProbeError>, expected: &str) {
    assert!(
        matches!(&proof, Err(ProbeError::Rejected(why)) if why.contains(expected)),
        "{proof:?}"
    );
}

#[test]
fn an_outage_never_looks_like_wrong_keys() {
    assert_eq!(check_probe(KEYS, "34", SIGNER, NOW), Ok(()));
    for code in ["02", "03", "06", "37", "99"] {
        assert_eq!(check_probe(KEYS, code, SIGNER, NOW), Err(ProbeError::Unavailable), "{code}");
    }
    assert_rejected(check_probe(KEYS, "11", SIGNER, NOW), "rejected the account's key");
    assert_rejected(check_probe(KEYS, "31", SIGNER, NOW), "rejected a test query (HTTP 200, 31)");
}

#[test]
fn a_signer_needs_a_valid_chain_name_and_validity_period() {
    let namesake = include_str!("../vectors/false_signer_cert.pem");
    assert_rejected(
        check_probe(KEYS, "34", namesake, NOW),
        "was not issued by the keys file's `middle`",
    );
    assert_rejected(check_probe(KEYS, "34", SIGNER, LATE), "has expired");
    let old = include_str!("../vectors/old_signer_cert.pem").replace('\n', "\r\n");
    assert_rejected(check_probe(KEYS, "34", &old, NOW), "signed by \"00040000:SIGN\"");
    let keys = format!("signer = '00040000:SIGN'{KEYS}");
    assert_eq!(check_probe(&keys, "34", &old, NOW), Ok(()));
    let in_2039 = HostTime(2_200_000_000_000);
    assert_rejected(check_probe(&keys, "34", &old, in_2039), "signer: the certificate has expired");
}

#[test]
fn an_error_in_the_keys_file_is_described() {
    for (right, wrong, expected) in [
        (MER_ID, "777", "mer_id \"777\" is not a valid account ID"),
        ("00000001", "1", "term_id: expected 8"),
        ("https://shop", "shop", "return_url: expected"),
        ("root =", "bills = 'files'\nroot =", "bills: expected"),
        ("root =", "signer = ''\nroot =", "signer: expected"),
    ] {
        let error = load(&BARCODE, &KEYS.replace(right, wrong), NOW).err().unwrap();
        assert!(error.message.contains(expected), "{error}");
    }
}

#[test]
fn a_bad_certificate_disables_its_accounts() {
    for (keys, now, expected) in [
        (KEYS.replace("key.pem", "other.pem"), NOW, "does not match the certificate"),
        (KEYS.replace("root.cer", "middle.cer"), NOW, "middle.cer: was not issued by"),
        (KEYS.to_owned(), LATE, "has expired"),
    ] {
        let Loaded { adapter, broken, .. } = load(&BARCODE, &keys, now).unwrap();
        assert!(
            adapter.accounts().is_empty() && broken[0].1.message.contains(expected),
            "{broken:?}"
        );
    }
    let watched = load(&BARCODE, KEYS, NOW).unwrap().certificates;
    let names = watched.iter().map(|it| it.path.to_str().unwrap());
    assert!(names.eq(["cert.pem", "root.cer", "middle.cer"]));
}

#[test]
fn neither_a_merchant_nor_a_signer_may_use_sm2() {
    let sm2 = [("cert.pem", sm::MERCHANT_CERTIFICATE), ("key.pem", sm::MERCHANT_KEY)];
    let files = sm2.into_iter().chain(FILES).chain([("keys", KEYS)]);
    let files: Vec<(&str, Vec<u8>)> = files.map(|(name, text)| (name, text.into())).collect();
    let (path, now_s) = (Path::new("keys"), sm::NOW_S);
    let file = KeysFile { path, callbacks: "", access: "", now_s, files: &files };
    let (_, error) = (PROVIDER.load)(&BARCODE, &file).unwrap().broken.remove(0);
    assert_eq!(error.message, "cert.pem: is SM2, but UnionPay accounts need RSA");
    assert_rejected(check_probe(KEYS, "34", sm::PROVIDER_CERTIFICATE, NOW), "is SM2");
}

#[test]
fn an_account_without_a_terminal_accepts_no_barcodes() {
    let content = content("6220001234567890123", "", &[]);
    let payer = PayerDetails::read(Method::Micropay, Scene::Pos, [0; 16], &content).unwrap();
    let fits = |keys: &str| adapter(&BARCODE, keys).fits(MER_ID, &payer);
    assert_eq!([fits(KEYS), fits(&KEYS.replace("term_id", "#"))], [Ok(()), Err("method")]);
}
