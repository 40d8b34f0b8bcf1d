//! The service's keys: they sign answers, verify merchants' signatures, and encrypt notices and
//! certificates.
//!
//! Pure but for nonces. Keys have no `Debug`: they cannot be printed by accident. Tested
//! against the published vectors.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::rand::{self, SystemRandom};
use aws_lc_rs::signature::{
    ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256, RsaKeyPair,
};
use data_encoding::BASE64;
use serde::Serialize;

/// The one kind of signature.
pub(super) const ALGORITHM: &str = "WECHATPAY2-SHA256-RSA2048";

/// The text under a signature: each part is a line, the last one, too.
pub(super) fn lines(parts: &[&[u8]]) -> Vec<u8> {
    let mut text = Vec::with_capacity(parts.iter().map(|part| part.len() + 1).sum());
    for part in parts {
        text.extend_from_slice(part);
        text.push(b'\n');
    }
    text
}

/// A key that signs.
pub(super) struct Signer(RsaKeyPair);

impl Signer {
    /// Reads an RSA key, PKCS#8 or PKCS#1; `None` when it is none of 2048 bits.
    pub(super) fn new(der: &[u8]) -> Option<Self> {
        let key = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der)).ok()?;
        (key.public_modulus_len() == 256).then_some(Self(key))
    }

    /// The signature in base64; empty when the library fails, which verifies nowhere.
    pub(super) fn sign(&self, message: &[u8]) -> String {
        let mut signature = vec![0; self.0.public_modulus_len()];
        let random = SystemRandom::new();
        match self.0.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature) {
            Ok(()) => BASE64.encode(&signature),
            Err(_) => String::new(),
        }
    }

    /// Whether `verifier` is its other half.
    pub(super) fn fits(&self, verifier: &Verifier) -> bool {
        verifier.verifies(b"?", &self.sign(b"?"))
    }
}

/// A key that verifies.
pub(super) struct Verifier(ParsedPublicKey);

impl Verifier {
    /// Reads a public key; `None` when it is no RSA key.
    pub(super) fn new(der: &[u8]) -> Option<Self> {
        ParsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, der).ok().map(Self)
    }

    /// Whether a signature in base64 is this key's, of this message.
    pub(super) fn verifies(&self, message: &[u8], signature: &str) -> bool {
        let signature = BASE64.decode(signature.as_ref());
        signature.is_ok_and(|signature| self.0.verify_sig(message, &signature).is_ok())
    }
}

/// A merchant's APIv3 key, which encrypts the service's data for that merchant.
pub(super) struct ApiKey(LessSafeKey);

impl ApiKey {
    /// Of 32 characters; `None` otherwise.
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

/// A sealed text as it stands in notices and beside certificates; the tag is at its end.
#[derive(Serialize)]
pub(super) struct Sealed {
    pub(super) algorithm: &'static str,
    pub(super) ciphertext: String,
    pub(super) associated_data: &'static str,
    pub(super) nonce: String,
}

/// `2 * N` random hex digits.
pub(super) fn random_hex<const N: usize>() -> String {
    let mut bytes = [0; N];
    // Fails only without a random source, where nothing else of this program works either.
    let _ = rand::fill(&mut bytes);
    hex(&bytes)
}

/// Bytes as hex digits.
pub(super) fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let pair = |byte: &u8| [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]];
    bytes.iter().flat_map(pair).map(char::from).collect()
}
