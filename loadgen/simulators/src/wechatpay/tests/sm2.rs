//! Tests a key set with SM2 keys.

use super::*;
use crate::web::keys::Suite;
use crate::wechatpay::create_sm2;
use crate::wechatpay::keys::ApiKey;

#[test]
fn sm4_matches_the_vector_that_the_sdk_decrypts() {
    let key = ApiKey::new(b"0123456789abcdef0123456789abcdef", Suite::Sm2).unwrap();
    let sealed = key.seal_under("0123456789ab".to_owned(), "transaction", r#"{"attach":"茶"}"#);
    assert_eq!(sealed.ciphertext, "odN3HpCr8mr+h+v2t7n0bVP1qlZXVeGPflM0wXchxEc=");
    assert!(ApiKey::new(b"short", Suite::Sm2).is_none());
}

#[test]
fn requests_must_name_sm2_in_their_scheme_and_for_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wechatpay.toml");
    create_sm2(&path, "127.0.0.1:1".parse().unwrap()).unwrap();
    let (_, file) = config::load::<ProviderFile>(&path).unwrap();
    let mut sim = Fixture::new("");
    sim.provider.keys = file.keys(&path).unwrap();
    let Account { mchid, certificate, .. } = &*sim.provider.keys.accounts[0];
    let signer = Signer::load(&dir.path().join("channels/apiclient_key.pem")).unwrap();
    sim.merchant = Merchant { mchid: mchid.clone(), serial: certificate.serial.clone(), signer };

    let url = "/v3/certificates?algorithm_type=SM2";
    assert_eq!(code(&sim.get(url)), (401, "SIGN_ERROR"));
    sim.scheme = "WECHATPAY2-SM2-WITH-SM3";
    assert_eq!(code(&sim.get("/v3/certificates")), (400, "PARAM_ERROR"));
    assert_eq!(sim.get(url).1["data"][0]["encrypt_certificate"]["algorithm"], "AEAD_SM4_GCM");
}
