//! The keys file, the probe, and who may sign for UnionPay.

use super::*;
use switch_contract::testing::content;

/// After the end of all certificates.
const LATE: HostTime = HostTime(2_500_000_000_000);

fn proves(keys: &str, code: &str, signer: &str, now: HostTime) -> Result<(), Unproven> {
    let body = body(&call(kind::QUERY), &[("respCode", code), ("signPubKeyCert", signer)]);
    adapter(&CODE, keys).proves(MER_ID, &message(&body), now)
}

#[track_caller]
fn assert_refused(proof: Result<(), Unproven>, words: &str) {
    assert!(matches!(&proof, Err(Unproven::Refused(why)) if why.contains(words)), "{proof:?}");
}

#[test]
fn an_outage_never_looks_like_wrong_keys() {
    assert_eq!(proves(KEYS, "34", SIGNER, NOW), Ok(()));
    for code in ["02", "03", "06", "37", "99"] {
        assert_eq!(proves(KEYS, code, SIGNER, NOW), Err(Unproven::Unasked), "{code}");
    }
    assert_refused(proves(KEYS, "11", SIGNER, NOW), "rejected the account's key");
    assert_refused(proves(KEYS, "31", SIGNER, NOW), "rejected a test query (HTTP 200, 31)");
}

#[test]
fn a_signer_needs_its_chain_its_name_and_its_time() {
    let namesake = include_str!("../vectors/false_signer_cert.pem");
    assert_refused(proves(KEYS, "34", namesake, NOW), "was not issued by the keys file's `middle`");
    assert_refused(proves(KEYS, "34", SIGNER, LATE), "has expired");
    let old = include_str!("../vectors/old_signer_cert.pem").replace('\n', "\r\n");
    assert_refused(proves(KEYS, "34", &old, NOW), "signed by \"00040000:SIGN\"");
    let keys = format!("signer = '00040000:SIGN'{KEYS}");
    assert_eq!(proves(&keys, "34", &old, NOW), Ok(()));
    let in_2039 = HostTime(2_200_000_000_000);
    assert_refused(proves(&keys, "34", &old, in_2039), "signer: the certificate has expired");
}

#[test]
fn a_fault_in_the_keys_file_is_named() {
    for (right, wrong, words) in [
        (MER_ID, "777", "mer_id \"777\" is not a valid account ID"),
        ("00000001", "1", "term_id: expected 8"),
        ("https://shop", "shop", "return_url: expected"),
        ("root =", "bills = 'files'\nroot =", "bills: expected"),
        ("root =", "signer = ''\nroot =", "signer: expected"),
    ] {
        let error = load(&CODE, &KEYS.replace(right, wrong), NOW).err().unwrap();
        assert!(error.message.contains(words), "{error}");
    }
}

#[test]
fn a_fault_in_a_certificate_takes_its_accounts_out() {
    for (keys, now, words) in [
        (KEYS.replace("key.pem", "other.pem"), NOW, "does not match the certificate"),
        (KEYS.replace("root.cer", "middle.cer"), NOW, "middle.cer: was not issued by"),
        (KEYS.to_owned(), LATE, "has expired"),
    ] {
        let Loaded { adapter, broken, .. } = load(&CODE, &keys, now).unwrap();
        assert!(adapter.accounts().is_empty() && broken[0].1.message.contains(words), "{broken:?}");
    }
    let watched = load(&CODE, KEYS, NOW).unwrap().certificates;
    let names = watched.iter().map(|it| it.path.to_str().unwrap());
    assert!(names.eq(["cert.pem", "root.cer", "middle.cer"]));
}

#[test]
fn an_account_without_a_terminal_takes_no_codes() {
    let content = content("6220001234567890123", "", &[]);
    let payer = PayerDetails::read(Method::Micropay, Scene::Pos, [0; 16], &content).unwrap();
    let fits = |keys: &str| adapter(&CODE, keys).fits(MER_ID, &payer);
    assert_eq!([fits(KEYS), fits(&KEYS.replace("term_id", "#"))], [Ok(()), Err("method")]);
}
