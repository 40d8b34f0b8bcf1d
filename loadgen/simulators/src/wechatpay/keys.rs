//! The text that WeChat Pay's signatures cover, and the key that encrypts callbacks and
//! certificates.
//!
//! Keys do not implement `Debug`, so they cannot be printed by accident.

use crate::web::keys::{Suite, random_hex};
use aes_gcm::aead::consts::U12;
use aes_gcm::aead::{Aead, Payload};
use aes_gcm::{AesGcm, KeyInit};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use data_encoding::BASE64;
use serde::Serialize;
use sm3::{Digest, Sm3};
use sm4::Sm4;

/// The name of a suite's signatures in headers.
pub(super) const fn scheme(suite: Suite) -> &'static str {
    match suite {
        Suite::Rsa => "WECHATPAY2-SHA256-RSA2048",
        Suite::Sm2 => "WECHATPAY2-SM2-WITH-SM3",
    }
}

/// Builds the text to sign: each part ends with a newline, including the last.
pub(super) fn lines(parts: &[&[u8]]) -> Vec<u8> {
    let mut text = Vec::with_capacity(parts.iter().map(|part| part.len() + 1).sum());
    for part in parts {
        text.extend_from_slice(part);
        text.push(b'\n');
    }
    text
}

/// A merchant's APIv3 key, which encrypts the provider's data for that merchant.
pub(super) enum ApiKey {
    Aes(LessSafeKey),
    Sm4(Box<AesGcm<Sm4, U12>>),
}

impl ApiKey {
    /// Returns `None` unless the key has 32 characters.
    pub(super) fn new(text: &[u8], suite: Suite) -> Option<Self> {
        match suite {
            _ if text.len() != 32 => None,
            Suite::Rsa => {
                Some(Self::Aes(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, text).ok()?)))
            }
            Suite::Sm2 => {
                let cipher = AesGcm::<Sm4, U12>::new_from_slice(&Sm3::digest(text)[..16]).ok()?;
                Some(Self::Sm4(Box::new(cipher)))
            }
        }
    }

    /// Seals a text under a new nonce.
    pub(super) fn seal(&self, associated_data: &'static str, text: &str) -> Sealed {
        self.seal_under(random_hex::<6>(), associated_data, text)
    }

    /// Seals a text under a nonce of 12 characters that was not used before.
    pub(super) fn seal_under(
        &self,
        nonce: String,
        associated_data: &'static str,
        text: &str,
    ) -> Sealed {
        let mut bytes = [0_u8; 12];
        bytes.copy_from_slice(nonce.as_bytes());
        let (msg, aad) = (text.as_bytes(), associated_data.as_bytes());
        let (algorithm, sealed) = match self {
            Self::Aes(key) => {
                let (unique, mut sealed) = (Nonce::assume_unique_for_key(bytes), msg.to_vec());
                let done = key.seal_in_place_append_tag(unique, Aad::from(aad), &mut sealed);
                ("AEAD_AES_256_GCM", done.is_ok().then_some(sealed))
            }
            Self::Sm4(key) => {
                let unique = aes_gcm::Nonce::<U12>::from(bytes);
                ("AEAD_SM4_GCM", key.encrypt(&unique, Payload { msg, aad }).ok())
            }
        };
        // Sealing fails only for texts of gigabytes.
        let ciphertext = BASE64.encode(&sealed.unwrap_or_default());
        Sealed { algorithm, ciphertext, associated_data, nonce }
    }
}

/// Encrypted data in a callback or the certificate list. The ciphertext ends with the GCM tag.
#[derive(Serialize)]
pub(super) struct Sealed {
    pub(super) algorithm: &'static str,
    pub(super) ciphertext: String,
    pub(super) associated_data: &'static str,
    pub(super) nonce: String,
}
