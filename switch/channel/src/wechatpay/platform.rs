//! WeChat Pay's signing keys, and the verification of its signatures.
//!
//! A merchant has WeChat's public key, or fetches platform certificates. An old and a new
//! certificate can be valid at the same time. Both kinds of key may sign during a migration.

use crate::keys::{Certificate, KeyError, SealingKey, Suite, VerifyingKey};
use crate::{HostTime, HttpMessage, Unverified};
use serde::Deserialize;
use std::borrow::Cow;

const CLOCK_SKEW_MAX_S: u64 = 300;

/// A key with which WeChat Pay signs.
#[derive(Clone)]
pub struct PlatformKey {
    /// The key's ID in `Wechatpay-Serial`: `PUB_KEY_ID_...`, or a certificate's serial number.
    pub id: String,
    /// Expiry, Unix seconds. Public keys do not expire.
    pub expiry_s: Option<i64>,
    pub(super) key: VerifyingKey,
}

impl PlatformKey {
    /// Reads WeChat Pay's public key, as the merchant console supplies it.
    ///
    /// # Errors
    /// [`KeyError`].
    pub fn public(id: String, pem: &[u8]) -> Result<Self, KeyError> {
        Ok(Self { id, expiry_s: None, key: VerifyingKey::from_pem(pem)? })
    }

    /// Reads a platform certificate.
    ///
    /// # Errors
    /// [`KeyError`].
    pub fn certificate(pem: &[u8]) -> Result<Self, KeyError> {
        let Certificate { serial, expiry_s, key, .. } = Certificate::from_pem(pem)?;
        Ok(Self { id: serial, expiry_s: Some(expiry_s), key })
    }
}

/// Checks that WeChat Pay signed this message, and did so recently. The check covers the raw bytes,
/// because re-serialised JSON would not match the signature.
pub(super) fn verify(
    known: &[PlatformKey],
    received: &HttpMessage<'_>,
    now: HostTime,
) -> Result<(), Unverified> {
    let header = |name| received.header(name).ok_or(Unverified::Unsigned);
    let signature = header("Wechatpay-Signature")?;
    let (timestamp, nonce) = (header("Wechatpay-Timestamp")?, header("Wechatpay-Nonce")?);
    let serial = header("Wechatpay-Serial")?;
    let key = known.iter().find(|key| key.id == serial).ok_or(Unverified::UnknownKey)?;

    let mut message = format!("{timestamp}\n{nonce}\n").into_bytes();
    message.extend_from_slice(received.body);
    message.push(b'\n');
    if !key.key.verifies(&message, signature) {
        return Err(Unverified::Forged);
    }
    let signed_s: u64 = timestamp.parse().map_err(|_| Unverified::Unreadable)?;
    if signed_s.abs_diff(now.seconds()) >= CLOCK_SKEW_MAX_S {
        Err(Unverified::Clock)
    } else {
        Ok(())
    }
}

/// A text that is encrypted with the merchant's API v3 key.
#[derive(Deserialize)]
pub(super) struct Sealed<'a> {
    /// The type of the plaintext; only callbacks have it.
    #[serde(default)]
    pub(super) original_type: Option<String>,
    #[serde(borrow)]
    algorithm: Cow<'a, str>,
    #[serde(borrow)]
    nonce: Cow<'a, str>,
    #[serde(default)]
    associated_data: Option<String>,
    #[serde(borrow)]
    ciphertext: Cow<'a, str>,
}

impl Sealed<'_> {
    /// Decrypts the text with the key's cipher, which the text must name.
    pub(super) fn open(&self, seal: &SealingKey) -> Result<Vec<u8>, Unverified> {
        let associated = self.associated_data.as_deref().unwrap_or("");
        match (seal.suite(), &*self.algorithm) {
            (Suite::Rsa, "AEAD_AES_256_GCM") | (Suite::Sm2, "AEAD_SM4_GCM") => {
                let text = seal.open(&self.nonce, associated, &self.ciphertext);
                text.ok_or(Unverified::Undecryptable)
            }
            // A merchant may have both suites, so this says nothing about the API key.
            (Suite::Sm2, "AEAD_AES_256_GCM") => Err(Unverified::Unreadable),
            _ => Err(Unverified::Undecryptable),
        }
    }
}

#[derive(Deserialize)]
struct Certificates<'a> {
    #[serde(borrow)]
    data: Vec<Entry<'a>>,
}

#[derive(Deserialize)]
struct Entry<'a> {
    #[serde(borrow)]
    serial_no: Cow<'a, str>,
    #[serde(borrow)]
    encrypt_certificate: Sealed<'a>,
}

/// Reads the platform certificates in a response. On first contact a certificate verifies the
/// response that carries it. That is safe because encrypting it takes the merchant's symmetric key.
pub(super) fn certificates(
    seal: &SealingKey,
    known: &[PlatformKey],
    received: &HttpMessage<'_>,
    now: HostTime,
) -> Result<Vec<PlatformKey>, Unverified> {
    let list: Certificates<'_> =
        serde_json::from_slice(received.body).map_err(|_| Unverified::Unreadable)?;
    let mut fetched = Vec::new();
    for entry in &list.data {
        let pem = entry.encrypt_certificate.open(seal)?;
        let key = PlatformKey::certificate(&pem).map_err(|_| Unverified::Unreadable)?;
        if key.id != entry.serial_no {
            return Err(Unverified::Forged);
        }
        fetched.push(key);
    }
    let all: Vec<_> = known.iter().chain(&fetched).cloned().collect();
    verify(&all, received, now)?;
    fetched.retain(|key| key.expiry_s.is_none_or(|expiry| expiry > now.seconds() as i64));
    Ok(fetched)
}
