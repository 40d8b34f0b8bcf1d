//! The text that WeChat Pay's signatures cover, and the key that encrypts callbacks and
//! certificates.
//!
//! Keys do not implement `Debug`, so they cannot be printed by accident.

use crate::web::keys::random_hex;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use data_encoding::BASE64;
use serde::Serialize;

/// The only signature scheme.
pub(super) const ALGORITHM: &str = "WECHATPAY2-SHA256-RSA2048";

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
pub(super) struct ApiKey(LessSafeKey);

impl ApiKey {
    /// Returns `None` unless the key has 32 characters.
    pub(super) fn new(text: &[u8]) -> Option<Self> {
        UnboundKey::new(&AES_256_GCM, text).ok().map(|key| Self(LessSafeKey::new(key)))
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
        let mut bytes = [0; 12];
        bytes.copy_from_slice(nonce.as_bytes());
        let mut sealed = text.as_bytes().to_vec();
        let aad = Aad::from(associated_data.as_bytes());
        let unique = Nonce::assume_unique_for_key(bytes);
        // Fails only for texts of gigabytes.
        let done = self.0.seal_in_place_append_tag(unique, aad, &mut sealed);
        let ciphertext = done.map_or_else(|_| String::new(), |()| BASE64.encode(&sealed));
        Sealed { algorithm: "AEAD_AES_256_GCM", ciphertext, associated_data, nonce }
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
