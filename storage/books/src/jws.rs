//! Signatures of receipts and seals: compact JWS (RFC 7515) with Ed25519 (RFC 8037).
//!
//! A seal signs a whole file. Both use one key, so the header's `typ` distinguishes them.

use data_encoding::{BASE64, BASE64URL_NOPAD};
use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};
use hashing::Sha256;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The private key that signs receipts and seals.
#[derive(Clone)]
pub struct ReceiptKey(SigningKey);

impl ReceiptKey {
    /// Creates a key from 32 random bytes.
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self(SigningKey::from_bytes(&seed))
    }

    /// Reads PKCS #8 in PEM, as `openssl genpkey -algorithm ed25519` writes it.
    pub fn from_pem(text: &str) -> Result<Self, KeyError> {
        let seed = || {
            let (body, _) = text.split_once(PEM_BEGIN)?.1.split_once(PEM_END)?;
            let der = BASE64.decode(body.split_whitespace().collect::<String>().as_bytes()).ok()?;
            der.strip_prefix(PKCS8_HEAD)?.try_into().ok()
        };
        seed().map(Self::from_seed).ok_or(KeyError::NoPrivateKey)
    }

    /// The key as [`Self::from_pem`] reads it.
    pub fn to_pem(&self) -> String {
        let der = [PKCS8_HEAD, self.0.as_bytes()].concat();
        format!("{PEM_BEGIN}\n{}\n{PEM_END}\n", BASE64.encode(&der))
    }

    /// Returns the key ID: the thumbprint (RFC 7638) of the public key.
    pub fn kid(&self) -> String {
        thumbprint(&self.0.verifying_key())
    }

    pub(crate) fn sign(&self, typ: &str, payload: &impl Serialize) -> String {
        let header = Header { alg: ALGORITHM.into(), kid: self.kid(), typ: typ.into(), crit: None };
        let signed = format!("{}.{}", encode(&header), encode(payload));
        let signature = self.0.sign(signed.as_bytes()).to_bytes();
        format!("{signed}.{}", BASE64URL_NOPAD.encode(&signature))
    }
}

impl fmt::Debug for ReceiptKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReceiptKey({})", self.kid())
    }
}

/// Why keys cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text is not an Ed25519 private key in PEM.
    #[error(
        "expected a private Ed25519 key in PEM, as created by `openssl genpkey -algorithm ed25519`"
    )]
    NoPrivateKey,
    /// The text is not a valid JWK set.
    #[error("expected a JWK set, as returned by /v1/receipt-keys: {0}")]
    NoKeySet(String),
}

/// The public keys that have ever signed, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(Vec<(String, VerifyingKey)>);

impl KeySet {
    /// Adds the public half of a key, and returns whether it was new.
    pub fn insert(&mut self, key: &ReceiptKey) -> bool {
        let entry = (key.kid(), key.0.verifying_key());
        let new = !self.0.contains(&entry);
        self.0.extend(new.then_some(entry));
        new
    }

    /// Reads a JWK set (RFC 7517). As that standard recommends, keys of other kinds are ignored.
    pub fn from_json(json: &str) -> Result<Self, KeyError> {
        let set: JwkSet = serde_json::from_str(json.trim_start_matches('\u{feff}'))
            .map_err(|error| KeyError::NoKeySet(error.to_string()))?;
        let ours = set.keys.into_iter().filter(|jwk| jwk.kty == "OKP" && jwk.crv == "Ed25519");
        let keys = ours.map(|jwk| {
            let bytes = BASE64URL_NOPAD.decode(jwk.x.as_bytes()).ok()?;
            let key = VerifyingKey::from_bytes(&bytes.try_into().ok()?).ok()?;
            Some((thumbprint(&key), key))
        });
        let keys = keys.collect::<Option<_>>().map(Self);
        keys.ok_or_else(|| KeyError::NoKeySet("a key's `x` is not an Ed25519 public key".into()))
    }

    /// The JWK set.
    pub fn to_json(&self) -> String {
        let jwk = |(kid, key): &(String, VerifyingKey)| Jwk {
            kty: "OKP".into(),
            crv: "Ed25519".into(),
            alg: ALGORITHM.into(),
            r#use: "sig".into(),
            kid: kid.clone(),
            x: BASE64URL_NOPAD.encode(key.as_bytes()),
        };
        let set = JwkSet { keys: self.0.iter().map(jwk).collect() };
        serde_json::to_string(&set).expect("strings have a JSON form")
    }

    /// Verifies a JWS of this `typ` against the keys, and returns its payload.
    pub(crate) fn verify<T: DeserializeOwned>(&self, typ: &str, jws: &str) -> Result<T, JwsError> {
        let jws = jws.trim_start_matches('\u{feff}').trim();
        let (signed, signature) = jws.rsplit_once('.').ok_or(JwsError::Malformed)?;
        let (header, payload) = signed.split_once('.').ok_or(JwsError::Malformed)?;
        let header: Header = decode(header).ok_or(JwsError::Malformed)?;
        if header.alg != ALGORITHM || header.typ != typ || header.crit.is_some() {
            return Err(JwsError::OtherKind);
        }
        let key = self.0.iter().find(|(kid, _)| *kid == header.kid);
        let (_, key) = key.ok_or(JwsError::UnknownKey(header.kid))?;
        let signature = BASE64URL_NOPAD.decode(signature.as_bytes()).unwrap_or_default();
        Signature::from_slice(&signature)
            .and_then(|signature| key.verify_strict(signed.as_bytes(), &signature))
            .map_err(|_| JwsError::BadSignature)?;
        decode(payload).ok_or(JwsError::OtherKind)
    }
}

/// Why a receipt or a seal is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwsError {
    /// Not a compact JWS.
    #[error("expected three parts in base64url, separated by dots")]
    Malformed,
    /// The JWS has another type, algorithm or payload.
    #[error("it has an unexpected JWS type, algorithm or payload")]
    OtherKind,
    /// The JWS names this key ID, which is not in the set.
    #[error("its signing key {0:.64?} is not in the key set")]
    UnknownKey(String),
    /// The JWS was modified, or was not signed with the key that it names.
    #[error("the signature does not match the content")]
    BadSignature,
}

#[derive(Serialize, Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
    #[serde(default)]
    typ: String,
    /// Extensions that a reader must understand. We support none.
    #[serde(skip_serializing_if = "Option::is_none")]
    crit: Option<serde_json::Value>,
}

#[derive(Serialize, Deserialize)]
struct JwkSet {
    keys: Vec<Jwk>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Jwk {
    kty: String,
    crv: String,
    alg: String,
    r#use: String,
    kid: String,
    x: String,
}

fn thumbprint(key: &VerifyingKey) -> String {
    let x = BASE64URL_NOPAD.encode(key.as_bytes());
    BASE64URL_NOPAD.encode(&Sha256::digest(format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{x}"}}"#)))
}

fn encode(value: &impl Serialize) -> String {
    BASE64URL_NOPAD.encode(&serde_json::to_vec(value).expect("headers and claims have a JSON form"))
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&BASE64URL_NOPAD.decode(part.as_bytes()).ok()?).ok()
}

const ALGORITHM: &str = "EdDSA";
const PEM_BEGIN: &str = "-----BEGIN PRIVATE KEY-----";
const PEM_END: &str = "-----END PRIVATE KEY-----";
/// The bytes that precede the seed in a PKCS #8 Ed25519 key (RFC 8410, section 7).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
