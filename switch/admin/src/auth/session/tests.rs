use super::*;
use crate::config::Config;
use crate::init::{InitOptions, init};
use crate::tls::AdminTls;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::path::PathBuf;

use SessionRole::{Operator, Viewer};

const DAY_MS: u64 = 24 * HOUR_MS;

struct Cluster {
    dir: tempfile::TempDir,
    id: u64,
    signers: Signers,
}

impl Cluster {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        init(&InitOptions::for_test(dir.path(), 1)).unwrap();
        let config = Config::load(&dir.path().join("site-1.toml")).unwrap();
        Self { dir, id: config.cluster, signers: AdminTls::read(&config.admin).unwrap().signers }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join("certs").join(name)
    }

    fn statement(&self, name: &str, role: SessionRole) -> SessionStatement {
        SessionStatement::new((name, role), self.id, now_ms(), 8).unwrap()
    }

    fn sign(&self, signer: &str, statement: &SessionStatement) -> String {
        let [cert, key] = ["pem", "key"].map(|end| self.file(&format!("{signer}.{end}")));
        statement.sign(&Credentials::load(&cert, &key, &self.file("ca.pem")).unwrap()).unwrap()
    }

    fn verify(&self, token: &str, now_ms: u64) -> Result<Session, SessionError> {
        Session::verify(token, &self.signers, self.id, now_ms)
    }
}

#[test]
fn name_and_role_come_from_the_certificate() {
    let cluster = Cluster::new();
    let cases = [
        ("admin", "admin", Operator, Ok(Role::Admin)),
        ("admin", "admin", Viewer, Ok(Role::Viewer)),
        ("viewer", "viewer", Viewer, Ok(Role::Viewer)),
        ("viewer", "viewer", Operator, Err(SessionError::Role(Role::Viewer))),
        ("admin", "admin-2", Operator, Err(SessionError::WrongName)),
        ("gw-1", "gw-1", Operator, Err(SessionError::Role(Role::Gateway))),
        ("gw-1", "gw-1", Viewer, Err(SessionError::Role(Role::Gateway))),
        ("gw-1", "admin", Operator, Err(SessionError::Role(Role::Gateway))),
        ("site-1", "site-1", Operator, Err(SessionError::Role(Role::Site))),
        ("site-1", "site-1", Viewer, Err(SessionError::Role(Role::Site))),
    ];
    for (signer, name, role, expected) in cases {
        let token = cluster.sign(signer, &cluster.statement(name, role));
        let identity = cluster.verify(&token, now_ms()).map(|session| session.identity);
        assert_eq!(identity, expected.map(|role| role.of(name)), "{signer} as {name} {role:?}");
    }
}

#[test]
fn a_session_is_for_one_cluster() {
    let (ours, other) = (Cluster::new(), Cluster::new());
    // Two clusters may share a CA.
    let token = ours.sign("admin", &other.statement("admin", Operator));
    assert_eq!(ours.verify(&token, now_ms()), Err(SessionError::WrongCluster));
    let token = other.sign("admin", &ours.statement("admin", Operator));
    let rejected = ours.verify(&token, now_ms());
    assert!(matches!(rejected, Err(SessionError::Signature(SignatureError::Certificate(_)))));
}

#[test]
fn a_session_has_a_beginning_and_an_end() {
    let cluster = Cluster::new();
    let statement = cluster.statement("admin", Operator);
    let (token, begins_ms) = (cluster.sign("admin", &statement), statement.begins_ms);
    let session = cluster.verify(&token, begins_ms + 8 * HOUR_MS - 1).unwrap();
    assert_eq!(session.recent_until_ms(), Some(begins_ms + 30 * 60_000));
    assert_eq!(cluster.verify(&token, begins_ms + 8 * HOUR_MS), Err(SessionError::Expired));
    assert!(cluster.verify(&token, begins_ms - 60_000).is_ok());
    assert_eq!(cluster.verify(&token, begins_ms - 60_001), Err(SessionError::NotYetValid));
    for (life_ms, rejected) in [(DAY_MS, None), (DAY_MS + 1, Some(SessionError::Lifetime))] {
        let long = SessionStatement { ends_ms: begins_ms + life_ms, ..statement.clone() };
        assert_eq!(cluster.verify(&cluster.sign("admin", &long), begins_ms).err(), rejected);
    }
}

#[test]
fn a_session_ends_with_its_certificate() {
    let cluster = Cluster::new();
    // The certificates of `init` last 730 days.
    let begins_ms = now_ms() + 730 * DAY_MS - HOUR_MS;
    let statement = SessionStatement::new(("admin", Operator), cluster.id, begins_ms, 8).unwrap();
    let token = cluster.sign("admin", &statement);
    let ends_ms = cluster.verify(&token, begins_ms).unwrap().ends_ms;
    assert!(ends_ms <= begins_ms + HOUR_MS, "it tells the earlier end");
    let Err(SessionError::Signature(SignatureError::Certificate(why))) =
        cluster.verify(&token, ends_ms + 1_000)
    else {
        panic!("it outlives its certificate")
    };
    assert!(matches!(
        why,
        rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { .. })
    ));
}

#[test]
fn a_token_that_was_changed_is_rejected() {
    let cluster = Cluster::new();
    let token = cluster.sign("admin", &cluster.statement("admin", Viewer));
    let parts: Vec<_> = token.split('.').collect();
    let with = |at: usize, part: &str| {
        let mut parts: Vec<&str> = parts.clone();
        parts[at] = part;
        cluster.verify(&parts.join("."), now_ms())
    };
    let statement = String::from_utf8(BASE64.decode(parts[0].as_bytes()).unwrap()).unwrap();
    let raised = BASE64.encode(statement.replace("viewer", "operator").as_bytes());
    assert_eq!(with(0, &raised), Err(SignatureError::Invalid.into()));
    let colleague = cluster.sign("admin-2", &cluster.statement("admin", Viewer));
    assert_eq!(with(2, colleague.split('.').nth(2).unwrap()), Err(SignatureError::Invalid.into()));
    for (at, part) in parts.iter().enumerate() {
        let bytes = BASE64.decode(part.as_bytes()).unwrap();
        for place in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[place] ^= 1;
            assert!(with(at, &BASE64.encode(&changed)).is_err(), "part {at}, byte {place}");
        }
    }
    for cut in 0..token.len() {
        assert!(cluster.verify(&token[..cut], now_ms()).is_err(), "cut at {cut}");
    }
    assert_eq!(cluster.verify(&"A".repeat(TOKEN_MAX + 1), now_ms()), Err(SessionError::TooLong));
}

#[test]
fn every_kind_of_key_signs() {
    let cluster = Cluster::new();
    let key = KeyPair::from_pem(&std::fs::read_to_string(cluster.file("ca.key")).unwrap()).unwrap();
    let ca = CertificateDer::from_pem_file(cluster.file("ca.pem")).unwrap();
    let ca = Issuer::from_ca_cert_der(&ca, key).unwrap();
    let kinds = [
        &rcgen::PKCS_ECDSA_P384_SHA384,
        &rcgen::PKCS_ECDSA_P521_SHA512,
        &rcgen::PKCS_ED25519,
        &rcgen::PKCS_RSA_SHA256,
    ];
    for kind in kinds {
        let key = KeyPair::generate_for(kind).unwrap();
        let mut params = CertificateParams::new(["ann.admin.payswitch".to_owned()]).unwrap();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &ca).unwrap().pem();
        for (name, pem) in [("ann.pem", certificate), ("ann.key", key.serialize_pem())] {
            crate::secret::replace(&cluster.file(name), pem.as_bytes(), true).unwrap();
        }
        let token = cluster.sign("ann", &cluster.statement("ann", Operator));
        let identity = cluster.verify(&token, now_ms()).map(|session| session.identity);
        assert_eq!(identity, Ok(Role::Admin.of("ann")), "{kind:?}");
    }
}
