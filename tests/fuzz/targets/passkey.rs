//! WebAuthn assertions, signed after mutation. Input: the length of the authenticator data, that
//! data, and the client data.
#![no_main]

#[path = "../../../switch/admin/src/auth"]
mod auth {
    pub mod passkey;
}
#[path = "../../../switch/base/src/config"]
mod config {
    mod origin;
    pub use origin::origin_host;

    /// The keys that the included files read.
    pub struct AdminConfig {
        pub console_listen: Option<std::net::SocketAddr>,
        pub console_urls: Vec<String>,
        pub passkey_domain: Option<String>,
    }
}

use auth::passkey;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};
use data_encoding::BASE64URL_NOPAD;
use passkey::{Assertion, PasskeyError, PublicKey, RelyingParty};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::sync::LazyLock;

fuzz::target!(check, seeds);

const CHALLENGE: &str = "Y2hhbGxlbmdl";
/// The SubjectPublicKeyInfo of a P-256 key, up to its point.
const KEY_HEADER: &str = "3059301306072a8648ce3d020106082a8648ce3d030107034200";

static PAIR: LazyLock<EcdsaKeyPair> =
    LazyLock::new(|| EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING).unwrap());
static KEYS: LazyLock<[PublicKey; 1]> = LazyLock::new(|| [parse_key(&key_der()).unwrap()]);

fn key_der() -> Vec<u8> {
    let mut der = fuzz::unhex(KEY_HEADER);
    der.extend_from_slice(PAIR.public_key().as_ref());
    der
}

fn parse_key(der: &[u8]) -> Option<PublicKey> {
    PublicKey::parse(&format!("pk1.{}", BASE64URL_NOPAD.encode(der)))
}

fn check(data: &[u8]) -> bool {
    let Some((&length, rest)) = data.split_first() else { return false };
    let parts = rest.split_at_checked(length.into());
    parse_key(data).is_some() || parts.is_some_and(|(first, second)| log_in(first, second))
}

fn log_in(authenticator: &[u8], client: &[u8]) -> bool {
    let verify = |signature: &[u8]| {
        let (authenticator_data, client_data) = (authenticator.to_vec(), client.to_vec());
        let assertion =
            Assertion { authenticator_data, client_data, signature: signature.to_vec() };
        RelyingParty::default().verify(&assertion, CHALLENGE, &KEYS[..])
    };
    if verify(client).expect_err("accepted without a signature") != PasskeyError::Signature {
        return false;
    }
    let signed = [authenticator, &Sha256::digest(client)[..]].concat();
    assert_eq!(verify(PAIR.sign(&SystemRandom::new(), &signed).unwrap().as_ref()), Ok(()));
    assert!(authenticator.starts_with(&Sha256::digest("localhost")[..]));
    assert!(authenticator.len() >= 37 && authenticator[32] & 5 == 5);
    // `Value` is stricter about the content of ignored fields.
    if let Some(client) = serde_json::from_slice::<Value>(client).ok().filter(Value::is_object) {
        assert!(client["type"] == "webauthn.get" && client["challenge"] == CHALLENGE);
        assert_ne!(client["crossOrigin"], true);
        let origin = client["origin"].as_str().unwrap();
        assert!(origin.split(':').nth(1) == Some("//localhost") && !origin.contains('@'));
    }
    true
}

fn seeds() -> Vec<Vec<u8>> {
    let assertion = |origin: &str| {
        let client = json!({
            "type": "webauthn.get", "challenge": CHALLENGE, "origin": origin, "crossOrigin": false,
        });
        let mut seed = fuzz::prefixed(37, &Sha256::digest("localhost")[..]);
        seed.extend_from_slice(&[5, 0, 0, 0, 0]);
        seed.extend_from_slice(client.to_string().as_bytes());
        seed
    };
    vec![assertion("http://localhost:7402"), assertion("https://localhost"), key_der()]
}
