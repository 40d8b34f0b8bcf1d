//! Each case is correctly signed and breaks one check, so no other check can reject it.

use super::*;
use crate::api::SessionRole;
use crate::auth::session::{Session, SessionError, SessionStatement};
use crate::tls::Role;
use rcgen::{KeyPair, PublicKeyData, SigningKey};
use serde_json::{Value, json};

const CLUSTER: u64 = 7;
const NOW_MS: u64 = 1_800_000_000_000;

/// A browser and its authenticator.
pub(crate) struct Device {
    key: KeyPair,
    /// The client data. If it has no challenge, the statement's is filled in.
    client: Value,
    rp_id: &'static str,
    flags_and_counter: Vec<u8>,
}

impl Device {
    pub(crate) fn new() -> Self {
        let client = json!({ "type": "webauthn.get", "origin": "http://localhost:7402", "new": 1 });
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Self { key, client, rp_id: "localhost", flags_and_counter: vec![0x05, 0, 0, 0, 0] }
    }

    pub(crate) fn public_key(&self) -> String {
        format!("pk1.{}", BASE64.encode(&self.key.subject_public_key_info()))
    }

    pub(crate) fn token(&self, statement: &SessionStatement) -> String {
        let (statement, mut client) = (serde_json::to_vec(statement).unwrap(), self.client.clone());
        if client["challenge"].is_null() {
            let signed = [&b"payswitch console session 1\0"[..], &statement].concat();
            client["challenge"] = json!(BASE64.encode(&Sha256::digest(signed)));
        }
        let client = client.to_string().into_bytes();
        let data = [&Sha256::digest(self.rp_id)[..], &self.flags_and_counter].concat();
        let signature = self.key.sign(&[&data[..], &Sha256::digest(&client)[..]].concat()).unwrap();
        let parts = [statement, data, client, signature].map(|part| BASE64.encode(&part));
        format!("passkey.{}", parts.join("."))
    }

    /// Verifies a token at a site where this is the key of mei.
    fn verify(&self, party: &RelyingParty, token: &str) -> Result<Session, SessionError> {
        let key = PublicKey::parse(&self.public_key()).unwrap();
        let keys_of = |name: &str| if name == "mei" { vec![key] } else { Vec::new() };
        Session::verify_passkey(token, party, keys_of, CLUSTER, NOW_MS)
    }

    fn log_in(&self, party: &RelyingParty) -> Result<Session, SessionError> {
        self.verify(party, &self.token(&statement("mei", CLUSTER, NOW_MS, 8)))
    }
}

fn statement(name: &str, cluster: u64, begins_ms: u64, hours: u8) -> SessionStatement {
    SessionStatement::new((name, SessionRole::Operator), cluster, begins_ms, hours).unwrap()
}

#[test]
fn es256_and_rs256_keys_log_in_and_no_others_are_registered() {
    let device = |kind| Device { key: KeyPair::generate_for(kind).unwrap(), ..Device::new() };
    for kind in [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_RSA_SHA256] {
        let session = device(kind).log_in(&RelyingParty::default()).unwrap();
        assert_eq!(session.identity, Role::Admin.of("mei"));
    }
    for kind in [&rcgen::PKCS_ECDSA_P384_SHA384, &rcgen::PKCS_ED25519] {
        assert_eq!(PublicKey::parse(&device(kind).public_key()), None);
    }
    let text = Device::new().public_key();
    assert!((0..text.len()).all(|cut| PublicKey::parse(&text[..cut]).is_none()));
}

#[test]
fn each_check_of_an_assertion_rejects() {
    type Fault = fn(&mut Device);
    let cases: [(Fault, PasskeyError); 11] = [
        (|it| it.client["type"] = json!("webauthn.create"), PasskeyError::Type),
        (|it| it.client["challenge"] = json!(BASE64.encode(&[0; 32])), PasskeyError::Challenge),
        (|it| it.client["origin"] = json!("https://desk.example"), PasskeyError::Origin),
        (|it| it.client["origin"] = json!("https://localhost.example"), PasskeyError::Origin),
        (|it| it.client["origin"] = json!("http://localhost:1@desk.example"), PasskeyError::Origin),
        (|it| it.client["crossOrigin"] = json!(true), PasskeyError::Embedded),
        (|it| it.rp_id = "desk.example", PasskeyError::RelyingParty),
        (|it| it.flags_and_counter[0] = 0x04, PasskeyError::Presence),
        (|it| it.flags_and_counter[0] = 0x01, PasskeyError::Verification),
        (|it| it.flags_and_counter.truncate(4), PasskeyError::Malformed),
        (|it| it.client["origin"] = Value::Null, PasskeyError::Malformed),
    ];
    for (fault, expected) in cases {
        let mut device = Device::new();
        fault(&mut device);
        assert_eq!(device.log_in(&RelyingParty::default()), Err(expected.into()));
    }
}

#[test]
fn each_check_of_the_statement_rejects() {
    let (device, party) = (Device::new(), RelyingParty::default());
    let cases = [
        (statement("lee", CLUSTER, NOW_MS, 8), PasskeyError::Signature.into()),
        (statement("mei", CLUSTER + 1, NOW_MS, 8), SessionError::WrongCluster),
        (statement("mei", CLUSTER, NOW_MS + 60_001, 8), SessionError::NotYetValid),
        (statement("mei", CLUSTER, NOW_MS - 3_600_000, 1), SessionError::Expired),
        (statement("mei", CLUSTER, NOW_MS, 25), SessionError::Lifetime),
    ];
    for (statement, expected) in cases {
        assert_eq!(device.verify(&party, &device.token(&statement)), Err(expected));
    }
}

#[test]
fn the_registered_key_must_sign_every_byte() {
    let (device, party) = (Device::new(), RelyingParty::default());
    let statement = statement("mei", CLUSTER, NOW_MS, 8);
    let of_other = Device::new().token(&statement);
    assert_eq!(device.verify(&party, &of_other), Err(PasskeyError::Signature.into()));
    let token = device.token(&statement);
    for at in 0..token.len() {
        let mut changed = token.clone();
        changed.replace_range(at..=at, if &token[at..=at] == "A" { "B" } else { "A" });
        assert!(device.verify(&party, &changed).is_err(), "byte {at}");
        assert!(device.verify(&party, &token[..at]).is_err(), "cut at {at}");
    }
    assert_eq!(device.verify(&party, &token.repeat(30)), Err(SessionError::TooLong));
}

#[test]
fn configured_origins_replace_localhost_and_may_share_a_domain() {
    let origins =
        vec!["https://a.desk.example".to_owned(), "https://b.desk.example:7404".to_owned()];
    let party = RelyingParty { origins, id: Some("desk.example".to_owned()) };
    for (origin, rp_id, expected) in [
        ("https://a.desk.example", "desk.example", None),
        ("https://b.desk.example:7404", "desk.example", None),
        ("https://a.desk.example", "a.desk.example", Some(PasskeyError::RelyingParty)),
        ("https://b.desk.example", "desk.example", Some(PasskeyError::Origin)),
        ("https://c.desk.example", "desk.example", Some(PasskeyError::Origin)),
        ("http://a.desk.example", "desk.example", Some(PasskeyError::Origin)),
        ("http://localhost:7402", "desk.example", Some(PasskeyError::Origin)),
    ] {
        let mut device = Device { rp_id, ..Device::new() };
        device.client["origin"] = json!(origin);
        assert_eq!(device.log_in(&party).err(), expected.map(SessionError::from), "{origin}");
    }
}
