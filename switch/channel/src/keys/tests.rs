//! Tests SM2 and SM4 against third-party vectors, and provides their keys to the adapters' tests.

use super::*;
use aes_gcm::KeyInit;
use aes_gcm::aead::consts::U12;
use aes_gcm::aead::{Aead, Payload};
use data_encoding::HEXLOWER;
use std::cell::Cell;

/// A time at which the certificates are valid, in Unix seconds.
pub(crate) const NOW_S: i64 = 1_800_000_000;
pub(crate) const MERCHANT_KEY: &str = include_str!("vectors/merchant_key.pem");
pub(crate) const MERCHANT_CERTIFICATE: &str = include_str!("vectors/merchant_cert.pem");
pub(crate) const PROVIDER_KEY: &str = include_str!("vectors/provider_key.pem");
pub(crate) const PROVIDER_PUBLIC: &str = include_str!("vectors/provider_pub.pem");
pub(crate) const PROVIDER_CERTIFICATE: &str = include_str!("vectors/provider_cert.pem");
pub(crate) const API_KEY: &str = "0123456789abcdef0123456789abcdef";
pub(crate) const NONCE: &str = "0123456789ab";

thread_local! {
    /// The number of SM2 verifications on this thread.
    pub(crate) static VERIFICATIONS: Cell<usize> = const { Cell::new(0) };
}

pub(crate) fn sign(key: &str, message: &str) -> String {
    SigningKey::from_pem(key.as_bytes()).unwrap().sign(message.as_bytes())
}

pub(crate) fn verifies(key: &str, message: &str, signature: &str) -> bool {
    VerifyingKey::from_pem(key.as_bytes()).unwrap().verifies(message.as_bytes(), signature)
}

/// Encrypts under the SM4 key that WeChat Pay's SDK derives from [`API_KEY`].
pub(crate) fn seal(associated: &str, text: &str) -> String {
    let key = HEXLOWER.decode(b"065dfd8c28a6bb56148a5a39e42b5c84").unwrap();
    let cipher = aes_gcm::AesGcm::<sm4::Sm4, U12>::new_from_slice(&key).unwrap();
    let nonce = aes_gcm::Nonce::<U12>::try_from(NONCE.as_bytes()).unwrap();
    let payload = Payload { msg: text.as_bytes(), aad: associated.as_bytes() };
    BASE64.encode(&cipher.encrypt(&nonce, payload).unwrap())
}

fn bare(pem: &str) -> String {
    String::from_iter(pem.lines().filter(|it| !it.starts_with('-')))
}

#[test]
fn sm2_vectors_verify_only_with_the_wallets_signer_id() {
    let response = "1767225600\nn1\n{\"code_url\":\"weixin://茶\"}\n";
    let valid = "MEUCIQCEyhyK9F7Go0HsqPtAoOyK6dzl/3E7OymhwVFoJK2S5gIgZ/Xgw4+vlT3KmtzqzqvvCK6tkbbPxSEyyCsukgFJoyk=";
    let empty_id = "MEYCIQCcaqEFPYgrQvjatjINmBvdNakesiBERwXhtWNA9yDSMwIhAJed3PukMgbiIsERxgBcFc2hxO8Zaa09KekhFjh7r8qD";
    let request = "app_id=1&method=alipay.trade.query&sign_type=SM2&subject=茶";
    let short_r = "MEMCHz9PxM5xf+c8kEuQciFq7aW+aBhKQ9SbLD9rHlxZ0foCIEp4uTR4kmuTlDTs0iOw/NCzpJkC3C4N5OwZyhXm0Bpz";
    for key in [PROVIDER_PUBLIC, &*bare(PROVIDER_PUBLIC), PROVIDER_CERTIFICATE] {
        assert!(verifies(key, response, valid) && verifies(key, request, short_r));
        assert!(verifies(key, request, &sign(PROVIDER_KEY, request)));
        // The last has r = s = 0.
        for wrong in [empty_id, short_r, &valid[..92], "", "MAYCAQACAQA="] {
            assert!(!verifies(key, response, wrong), "{wrong}");
        }
    }
}

#[test]
fn the_sm4_vector_opens_only_unchanged_and_in_its_suite() {
    let (text, sealed) = (r#"{"attach":"茶"}"#, "odN3HpCr8mr+h+v2t7n0bVP1qlZXVeGPflM0wXchxEc=");
    assert_eq!(seal("transaction", text), sealed);
    let [aes, sm4] =
        [Suite::Rsa, Suite::Sm2].map(|it| SealingKey::new(it, API_KEY.as_bytes()).unwrap());
    assert_eq!(sm4.open(NONCE, "transaction", sealed).unwrap(), text.as_bytes());
    assert_eq!(aes.open(NONCE, "transaction", sealed), None);
    assert_eq!(sm4.open(NONCE, "refund", sealed), None);
    assert_eq!(sm4.open(&NONCE[1..], "transaction", sealed), None);
    assert_eq!(sm4.open(NONCE, "transaction", &sealed[..8]), None);
    assert_eq!(SealingKey::new(Suite::Sm2, &[b'a'; 16]).err(), Some(KeyError::WrongLength));
}

#[test]
fn an_sm2_key_is_read_in_each_usual_form_and_signs_deterministically() {
    let sec1 = include_str!("vectors/merchant_key_sec1.pem");
    let [own, other] = [MERCHANT_CERTIFICATE, PROVIDER_CERTIFICATE]
        .map(|it| Certificate::from_pem(it.as_bytes()).unwrap());
    for pem in [MERCHANT_KEY, &*bare(MERCHANT_KEY), sec1, &*sec1.replace("SM2 P", "EC P")] {
        let key = SigningKey::from_pem(pem.as_bytes()).unwrap();
        assert!(key.matches(&own) && !key.matches(&other));
        assert_eq!(key.sign(b"text"), sign(MERCHANT_KEY, "text"));
    }
}

#[test]
fn a_wrong_key_is_rejected_with_its_cause() {
    let p256 = rcgen::KeyPair::generate().unwrap();
    // SEC1 with the scalar n - 1.
    let largest = "30310201010420fffffffeffffffffffffffffffffffff7203df6b21c6052b53bbf40939d54122\
                   a00a06082a811ccf5501822d";
    let largest = BASE64.encode(&HEXLOWER.decode(largest.as_bytes()).unwrap());
    for (pem, expected) in [
        (PROVIDER_PUBLIC, KeyError::IsPublicKey),
        (&*bare(PROVIDER_PUBLIC), KeyError::IsPublicKey),
        (MERCHANT_CERTIFICATE, KeyError::IsCertificate),
        (&*p256.serialize_pem(), KeyError::UnknownAlgorithm),
        (&*largest, KeyError::UnknownAlgorithm),
    ] {
        assert_eq!(SigningKey::from_pem(pem.as_bytes()).err(), Some(expected), "{pem}");
    }
    let error = |pem: &str| VerifyingKey::from_pem(pem.as_bytes()).err();
    assert_eq!(error(MERCHANT_KEY), Some(KeyError::IsPrivateKey));
    assert_eq!(error(&p256.public_key_pem()), Some(KeyError::UnknownAlgorithm));
}
