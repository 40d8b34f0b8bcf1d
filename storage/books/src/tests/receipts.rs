//! Receipts and their keys.

use super::*;
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

fn receipt(site: &Site, record: &BookRecord, key: &ReceiptKey) -> Result<Option<String>, Error> {
    let BookRecord { mch_id, out_trade_no, out_refund_no, .. } = *record;
    let wanted = ReceiptQuery { mch_id, out_trade_no, out_refund_no, at: None };
    site.view().receipt(&wanted, "00c0ffee", key, &site.books.register_key(key).unwrap())
}

#[test]
fn keys_have_the_form_of_the_standards() {
    // RFC 8037, appendix A.
    let seed = BASE64URL_NOPAD.decode(b"nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A").unwrap();
    let key = ReceiptKey::from_seed(seed.try_into().unwrap());
    let kid = "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k";
    let mut keys = KeySet::default();
    assert_eq!([keys.insert(&key), keys.insert(&key)], [true, false]);
    let jwk = json!({"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "use": "sig", "kid": kid,
                     "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"});
    assert_eq!(serde_json::from_str::<Value>(&keys.to_json()).unwrap(), json!({"keys": [jwk]}));
    let mixed = json!({"keys": [{"kty": "RSA", "n": "AQAB"}, jwk]}).to_string();
    assert_eq!(KeySet::from_json(&mixed), Ok(keys));

    // RFC 8410, section 10.3.
    let pem = "-----BEGIN PRIVATE KEY-----\n\
               MC4CAQAwBQYDK2VwBCIEINTuctv5E1hK1bbY8fdp+K06/nwoy/HU++CXqI9EdVhC\n\
               -----END PRIVATE KEY-----\n";
    assert_eq!(ReceiptKey::from_pem(&pem.replace('\n', "\r\n")).unwrap().to_pem(), pem);
    assert_eq!(
        ReceiptKey::from_pem(&pem.replace("K2Vw", "K2Vu")).err(),
        Some(KeyError::NoPrivateKey)
    );
}

#[test]
fn a_receipt_states_its_record_and_outlives_its_key() {
    let mut site = Site::new();
    let paid = payment("M1", 1, MIDNIGHT);
    let refund_record = refund(&paid, 1, MIDNIGHT + 24 * HOUR);
    site.seal(1, std::slice::from_ref(&paid));
    site.live.growing.push(file(2, std::slice::from_ref(&refund_record)));
    let old = receipt(&site, &refund_record, &key()).unwrap().unwrap();
    let new = receipt(&site, &paid, &ReceiptKey::from_seed([2; 32])).unwrap().unwrap();
    let keys = site.books.keys().unwrap();
    let refunded_at = Some(refund_record.at);
    for (jws, record, refunded, as_of) in
        [(old, refund_record, None, None), (new, paid, Some(250), refunded_at)]
    {
        assert_eq!(
            keys.verify_receipt(&jws),
            Ok(Receipt { cluster: "00c0ffee".into(), record, refunded, as_of })
        );
    }
    assert_eq!(receipt(&site, &payment("M2", 1, MIDNIGHT), &key()).unwrap(), None);
}

#[test]
fn a_modified_receipt_or_a_seal_fails_receipt_verification() {
    let site = Site::new();
    let paid = payment("M1", 1, MIDNIGHT);
    let name = site.seal(1, std::slice::from_ref(&paid));
    let jws = receipt(&site, &paid, &key()).unwrap().unwrap();
    let keys = site.books.keys().unwrap();
    for at in 0..jws.len() {
        let mut changed = jws.clone();
        changed.replace_range(at..=at, if &jws[at..=at] == "A" { "B" } else { "A" });
        assert!(keys.verify_receipt(&changed).is_err(), "{at}");
    }
    let unsigned = format!(
        "{}.{}.",
        BASE64URL_NOPAD.encode(br#"{"alg":"none"}"#),
        jws.split('.').nth(1).unwrap()
    );
    let seal = std::fs::read_to_string(site.books.seal_path(name)).unwrap();
    assert_eq!(keys.verify_receipt(&unsigned), Err(JwsError::OtherKind));
    assert_eq!(keys.verify_receipt(&seal), Err(JwsError::OtherKind));
    assert_eq!(KeySet::default().verify_receipt(&jws), Err(JwsError::UnknownKey(key().kid())));
}

#[test]
fn no_receipt_is_issued_from_a_file_without_a_valid_seal() {
    let site = Site::new();
    let paid = payment("M1", 1, MIDNIGHT);
    let name = site.seal(1, std::slice::from_ref(&paid));
    let forged = file(1, &[BookRecord { amount: 99_999, ..paid.clone() }]);
    std::fs::write(site.books.path(name), forged.encode()).unwrap();
    assert!(matches!(receipt(&site, &paid, &key()), Err(Error::Damaged { .. })));
    std::fs::remove_file(site.books.seal_path(name)).unwrap();
    assert!(matches!(receipt(&site, &paid, &key()), Err(Error::Unsealed { .. })));
}

#[test]
fn a_receipt_states_all_refunds_or_no_sum() {
    let (mut site, now) = (Site::new(), MIDNIGHT + 99 * HOUR);
    site.live.as_of = Some(now);
    let paid = payment("M1", 1, MIDNIGHT);
    let stated = || {
        let jws = receipt(&site, &paid, &key()).unwrap().unwrap();
        let receipt = site.books.keys().unwrap().verify_receipt(&jws).unwrap();
        assert_eq!(receipt.record, paid);
        receipt.refunded.zip(receipt.as_of)
    };
    site.seal(1, std::slice::from_ref(&paid));
    assert_eq!(stated(), Some((0, now)));
    let later = MIDNIGHT + 30 * HOUR;
    let failed = BookRecord { state: State::Failed, moved: 0, net: 0, ..refund(&paid, 3, later) };
    let other = refund(&payment("M1", 2, MIDNIGHT), 1, later);
    site.seal(2, &[refund(&paid, 1, later), refund(&paid, 2, later), failed, other]);
    site.seal(3, &[refund(&paid, 4, MIDNIGHT - 1)]);
    assert_eq!(stated(), Some((750, now)));
    site.books.delete_before(Day::of(now)).unwrap();
    site.seal(1, std::slice::from_ref(&paid));
    assert_eq!(stated(), None, "only the payment's day was copied back");
}
