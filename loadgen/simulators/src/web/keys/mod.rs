//! RSA keys and certificates: they sign responses and verify merchants' signatures.
//!
//! Keys do not implement `Debug`, so they cannot be printed by accident.

pub(crate) mod create;
mod rsa_keys;

use super::config::unusable;
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::{self, SystemRandom};
use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPrivateDecryptingKey, PrivateDecryptingKey};
use aws_lc_rs::signature::{
    ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256, RsaKeyPair,
};
use data_encoding::{BASE64, HEXLOWER};
use loadgen_common::Failure;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;
use x509_parser::parse_x509_certificate;

/// An RSA private key.
pub(crate) struct Signer(RsaKeyPair);

impl Signer {
    /// Reads a PEM file.
    pub(crate) fn load(path: &Path) -> Result<Self, Failure> {
        let der = PrivateKeyDer::from_pem_file(path);
        let signer = der.ok().and_then(|der| Self::new(der.secret_der()));
        signer.ok_or_else(|| unusable("an RSA key of 2048 bits", path))
    }

    /// Parses PKCS#8 or PKCS#1. Returns `None` unless it is a 2048-bit RSA key.
    pub(crate) fn new(der: &[u8]) -> Option<Self> {
        let key = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der)).ok()?;
        (key.public_modulus_len() == 256).then_some(Self(key))
    }

    /// Returns the signature in base64, or an empty (invalid) one if the library fails.
    pub(crate) fn sign(&self, message: &[u8]) -> String {
        let mut signature = vec![0; self.0.public_modulus_len()];
        let random = SystemRandom::new();
        match self.0.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature) {
            Ok(()) => BASE64.encode(&signature),
            Err(_) => String::new(),
        }
    }

    /// Decrypts a field in base64 by RSA-OAEP with SHA-1.
    pub(crate) fn decrypt(&self, field: &str) -> Option<Vec<u8>> {
        let key = PrivateDecryptingKey::from_pkcs8(self.0.as_der().ok()?.as_ref()).ok()?;
        let key = OaepPrivateDecryptingKey::new(key).ok()?;
        let encrypted = BASE64.decode(field.as_bytes()).ok()?;
        let mut buffer = vec![0; key.min_output_size()];
        Some(key.decrypt(&OAEP_SHA1_MGF1SHA1, &encrypted, &mut buffer, None).ok()?.to_vec())
    }

    /// Whether `verifier` is this key's public key.
    pub(crate) fn matches(&self, verifier: &Verifier) -> bool {
        verifier.verifies(b"?", &self.sign(b"?"))
    }
}

/// An RSA public key.
pub(crate) struct Verifier(ParsedPublicKey);

impl Verifier {
    /// Parses a public key. Returns `None` unless it is an RSA key.
    pub(crate) fn new(der: &[u8]) -> Option<Self> {
        ParsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, der).ok().map(Self)
    }

    /// Whether the base64 `signature` is valid for this key and message.
    pub(crate) fn verifies(&self, message: &[u8], signature: &str) -> bool {
        let signature = BASE64.decode(signature.as_ref());
        signature.is_ok_and(|signature| self.0.verify_sig(message, &signature).is_ok())
    }
}

/// A certificate with an RSA key.
pub(crate) struct Certificate {
    /// Its serial number, upper-case hex.
    pub(crate) serial: String,
    pub(crate) verifier: Verifier,
    pub(crate) pem: String,
    pub(crate) effective_ms: u64,
    pub(crate) expires_ms: u64,
}

impl Certificate {
    /// Reads a PEM file.
    pub(crate) fn load(path: &Path) -> Result<Self, Failure> {
        let read = std::fs::read_to_string(path).ok().and_then(Self::parse);
        read.ok_or_else(|| unusable("a certificate with an RSA key", path))
    }

    pub(crate) fn parse(pem: String) -> Option<Self> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
        let (_, parsed) = parse_x509_certificate(&der).ok()?;
        let ms = |seconds: i64| u64::try_from(seconds).ok()?.checked_mul(1_000);
        Some(Self {
            serial: hex(&parsed.serial.to_bytes_be()).to_uppercase(),
            verifier: Verifier::new(parsed.public_key().raw)?,
            pem,
            effective_ms: ms(parsed.validity().not_before.timestamp())?,
            expires_ms: ms(parsed.validity().not_after.timestamp())?,
        })
    }
}

/// `2 * N` random hex digits.
pub fn random_hex<const N: usize>() -> String {
    let mut bytes = [0; N];
    // Fails only without a random source, where nothing else of this program works either.
    let _ = rand::fill(&mut bytes);
    hex(&bytes)
}

/// Bytes as hex digits.
pub(crate) fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}
