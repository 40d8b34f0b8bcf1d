//! RSA and SM2 keys and certificates: they sign responses and verify merchants' signatures.
//!
//! Keys do not implement `Debug`, so they cannot be printed by accident.

pub(crate) mod create;
mod rsa_keys;
mod sm2_keys;

use super::config::unusable;
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::{self, SystemRandom};
use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPrivateDecryptingKey, PrivateDecryptingKey};
use aws_lc_rs::signature::{
    ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256, RsaKeyPair,
};
use data_encoding::{BASE64, HEXLOWER};
use loadgen_common::Failure;
use rsa_keys::RsaKeys;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;
use x509_parser::parse_x509_certificate;

/// The algorithms that go with a kind of key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suite {
    /// RSA-2048, SHA-256 and AES.
    Rsa,
    /// China's national algorithms: SM2, SM3 and SM4.
    Sm2,
}

impl Suite {
    /// Fails unless all of a simulator's keys have the same suite.
    pub(crate) fn check(self, mut keys: impl Iterator<Item = Self>) -> Result<(), Failure> {
        match keys.all(|suite| suite == self) {
            true => Ok(()),
            false => Err(Failure::usage("the keys must be all RSA or all SM2")),
        }
    }
}

/// A private key.
pub(crate) enum Signer {
    Rsa(RsaKeyPair),
    Sm2(sm2::dsa::SigningKey),
}

impl Signer {
    /// Reads a PEM file.
    pub(crate) fn load(path: &Path) -> Result<Self, Failure> {
        let der = PrivateKeyDer::from_pem_file(path);
        let signer = der.ok().and_then(|der| Self::new(der.secret_der()));
        signer.ok_or_else(|| unusable("an RSA key of 2048 bits, or an SM2 key", path))
    }

    /// Parses PKCS#8 or PKCS#1. Returns `None` unless it is a 2048-bit RSA key or an SM2 key.
    pub(crate) fn new(der: &[u8]) -> Option<Self> {
        match RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der)) {
            Ok(key) => (key.public_modulus_len() == 256).then_some(Self::Rsa(key)),
            Err(_) => sm2_keys::signing_key(der).map(Self::Sm2),
        }
    }

    pub(crate) fn suite(&self) -> Suite {
        match self {
            Self::Rsa(_) => Suite::Rsa,
            Self::Sm2(_) => Suite::Sm2,
        }
    }

    /// Generates a key of the other suite, which no merchant knows.
    pub(crate) fn of_other_suite(&self) -> Result<Self, Failure> {
        let key = match self {
            Self::Rsa(_) => sm2_keys::derive(random_hex::<32>().as_bytes()).map(Self::Sm2),
            Self::Sm2(_) => {
                let key = RsaKeys::of("Other suite").take().map_err(create::failed)?;
                Self::new(key.serialized_der())
            }
        };
        key.ok_or_else(|| Failure::environment("cannot generate a key"))
    }

    /// Returns the signature in base64, or an empty (invalid) one if the library fails.
    pub(crate) fn sign(&self, message: &[u8]) -> String {
        let signature = match self {
            Self::Rsa(key) => {
                let mut signature = vec![0; key.public_modulus_len()];
                let random = SystemRandom::new();
                let done = key.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature);
                done.is_ok().then_some(signature)
            }
            Self::Sm2(key) => sm2_keys::sign(key, message),
        };
        BASE64.encode(&signature.unwrap_or_default())
    }

    /// Decrypts a field in base64 by RSA-OAEP with SHA-1. SM2's encryption is not simulated.
    pub(crate) fn decrypt(&self, field: &str) -> Option<Vec<u8>> {
        let Self::Rsa(key) = self else { return None };
        let key = PrivateDecryptingKey::from_pkcs8(key.as_der().ok()?.as_ref()).ok()?;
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

/// A public key.
pub(crate) enum Verifier {
    Rsa(ParsedPublicKey),
    Sm2(sm2::dsa::VerifyingKey),
}

impl Verifier {
    /// Parses a public key. Returns `None` unless it is an RSA or SM2 key.
    pub(crate) fn new(der: &[u8]) -> Option<Self> {
        let rsa = || ParsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, der).ok().map(Self::Rsa);
        sm2_keys::verifying_key(der).map(Self::Sm2).or_else(rsa)
    }

    pub(crate) fn suite(&self) -> Suite {
        match self {
            Self::Rsa(_) => Suite::Rsa,
            Self::Sm2(_) => Suite::Sm2,
        }
    }

    /// Whether the base64 `signature` is valid for this key and message.
    pub(crate) fn verifies(&self, message: &[u8], signature: &str) -> bool {
        let signature = BASE64.decode(signature.as_ref());
        signature.is_ok_and(|signature| match self {
            Self::Rsa(key) => key.verify_sig(message, &signature).is_ok(),
            Self::Sm2(key) => sm2_keys::verifies(key, message, &signature),
        })
    }
}

/// A certificate with an RSA or SM2 key.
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
        read.ok_or_else(|| unusable("a certificate with an RSA or SM2 key", path))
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
