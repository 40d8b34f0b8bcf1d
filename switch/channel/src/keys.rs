//! RSA and SM2 keys, certificates and authenticated encryption, as providers use them.
//!
//! Accepts PEM or bare Base64, as providers' consoles supply it, and never prints a private key.

mod sm;
#[cfg(test)]
pub(crate) mod tests;

use crate::text_file::UnsupportedFormat;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeyPair as RsaKeyPair;
use aws_lc_rs::signature::{
    KeyPair, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256,
};
use data_encoding::{BASE64, HEXUPPER};
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The algorithms that go with a key. Only keys select them, never a setting or a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suite {
    /// RSA, SHA-256 and AES.
    Rsa,
    /// China's national algorithms (国密): SM2, SM3 and SM4.
    Sm2,
}

/// Why a key or certificate is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// No private key in PEM.
    #[error("contains no private key in PEM")]
    NoPrivateKey,
    /// A public key where a private one belongs.
    #[error("is a public key, not a private key")]
    IsPublicKey,
    /// A certificate where a private key belongs.
    #[error("is a certificate, not a private key")]
    IsCertificate,
    /// A private key where the provider's public key belongs.
    #[error("is a private key, not the provider's public key")]
    IsPrivateKey,
    /// Alipay's console shows the application's public key beside Alipay's, and they look alike.
    #[error("is the application's own public key, not Alipay's")]
    IsOwnKey,
    /// A key of another algorithm, size or encoding.
    #[error("is neither an RSA key of 2048 bits nor an SM2 key in PKCS#8, SEC1 or X.509 form")]
    UnknownAlgorithm,
    /// An SM2 certificate at UnionPay, whose variant of SM2 differs from the wallets'.
    #[error("is SM2, but UnionPay accounts need RSA")]
    Sm2AtUnionPay,
    /// An SM2 certificate for TLS.
    #[error("is SM2, but barcodes over API v2 (code-v2, api_v2_key) need an RSA certificate")]
    Sm2ForTls,
    /// An SM2 key at WeChat Pay's global API.
    #[error("is SM2, but global accounts need RSA")]
    Sm2Abroad,
    /// A file of Alipay's that lacks the suite of the application's key.
    #[error("does not match the algorithm of the application's key; use all RSA or all SM2")]
    MixedSuites,
    /// Neither a certificate nor a public key in PEM.
    #[error("contains neither a certificate nor a public key in PEM")]
    NoPublicKey,
    /// A certificate that cannot be read.
    #[error("contains no readable certificate in PEM")]
    NoCertificate,
    /// A symmetric key of the wrong length.
    #[error("is not 32 characters long")]
    WrongLength,
    /// A bearer token that could be guessed, or does not fit into a header.
    #[error("is not a valid token; allowed: 16 to 512 ASCII characters without spaces")]
    NotToken,
    /// A malformed AppSecret of a WeChat service account.
    #[error("expected 32 letters and digits")]
    NotAppSecret,
    /// An AppSecret without the application that it belongs to.
    #[error("needs the service account in appid or appids.page")]
    NoServiceAccount,
    /// Not the file with which WeChat verifies a domain.
    #[error("expected WeChat's file MP_verify_….txt, whose content is 16 letters and digits")]
    NotDomainToken,
    /// A private key that does not belong to its certificate.
    #[error("does not match the certificate")]
    KeyMismatch,
    /// An expired certificate.
    #[error("the certificate has expired")]
    Expired,
    /// A certificate that is not valid yet.
    #[error("the certificate is not valid yet")]
    NotYetValid,
    /// A file in an unsupported format.
    #[error(transparent)]
    Format(UnsupportedFormat),
}

impl KeyError {
    /// Returns the error's name in the admin API, by which the console translates it.
    pub fn code(self) -> &'static str {
        match self {
            Self::NoPrivateKey => "key_not_private",
            Self::IsPublicKey => "key_is_public",
            Self::IsCertificate => "key_is_certificate",
            Self::IsPrivateKey => "key_is_private",
            Self::IsOwnKey => "key_is_own",
            Self::UnknownAlgorithm => "key_not_rsa_2048",
            Self::Sm2AtUnionPay => "key_sm2_unionpay",
            Self::Sm2ForTls => "key_sm2_api_v2",
            Self::Sm2Abroad => "key_sm2_global",
            Self::MixedSuites => "key_mixed_suites",
            Self::NoPublicKey => "key_not_public",
            Self::NoCertificate => "key_not_certificate",
            Self::WrongLength => "key_length",
            Self::NotToken => "key_not_token",
            Self::NotAppSecret => "key_not_app_secret",
            Self::NoServiceAccount => "key_no_service_account",
            Self::NotDomainToken => "key_not_domain_token",
            Self::KeyMismatch => "key_mismatch",
            Self::Expired => "key_expired",
            Self::NotYetValid => "key_not_yet_valid",
            Self::Format(UnsupportedFormat::Encrypted) => "key_encrypted",
            Self::Format(UnsupportedFormat::Pkcs12 | UnsupportedFormat::Der) => "key_binary",
        }
    }

    /// Returns this error, unless the file is in a recognised but unsupported format.
    fn or_format_of(self, file: &[u8]) -> Self {
        UnsupportedFormat::of(file).map_or(self, Self::Format)
    }
}

/// Decodes the first PEM section whose label ends with `label`, or a text without sections. White
/// space may appear anywhere, since keys are pasted from web pages.
fn pem_section(text: &[u8], label: &str) -> Option<Zeroizing<Vec<u8>>> {
    let text = std::str::from_utf8(text).ok()?;
    let base64 = match text.contains("-----") {
        false => text,
        true => {
            let is_head = |part: &&str| {
                part.starts_with("BEGIN ") && part.ends_with(label) && !part.contains("ENCRYPTED")
            };
            text.split("-----").skip_while(|part| !is_head(part)).nth(1)?
        }
    };
    let mut digits = Zeroizing::new(base64.as_bytes().to_vec());
    digits.retain(|byte| !byte.is_ascii_whitespace());
    BASE64.decode(&digits).ok().filter(|der| !der.is_empty()).map(Zeroizing::new)
}

fn is_public_key(pem: &[u8]) -> bool {
    pem_section(pem, "PUBLIC KEY").is_some_and(|der| VerifyingKey::from_der(&der).is_ok())
}

/// The length of a 2048-bit modulus, in bytes.
const MODULUS_LEN: usize = 256;

/// A merchant's private key.
pub struct SigningKey(Private);

enum Private {
    Rsa(RsaKeyPair),
    Sm2(Box<sm::SigningKey>),
}

impl SigningKey {
    /// Reads PKCS#8, PKCS#1 or SEC1.
    ///
    /// # Errors
    /// [`KeyError`].
    pub fn from_pem(pem: &[u8]) -> Result<Self, KeyError> {
        Self::parse(pem).map_err(|error| match error {
            KeyError::NoPrivateKey if Certificate::from_pem(pem).is_ok() => KeyError::IsCertificate,
            KeyError::NoPrivateKey | KeyError::UnknownAlgorithm if is_public_key(pem) => {
                KeyError::IsPublicKey
            }
            _ => error,
        })
    }

    fn parse(pem: &[u8]) -> Result<Self, KeyError> {
        let der =
            pem_section(pem, "PRIVATE KEY").ok_or(KeyError::NoPrivateKey.or_format_of(pem))?;
        let key = match RsaKeyPair::from_pkcs8(&der).or_else(|_| RsaKeyPair::from_der(&der)) {
            Ok(key) => (key.public_modulus_len() == MODULUS_LEN).then_some(Private::Rsa(key)),
            Err(_) => sm::SigningKey::from_der(&der).map(Private::Sm2),
        };
        key.map(Self).ok_or(KeyError::UnknownAlgorithm)
    }

    /// The key's suite.
    pub fn suite(&self) -> Suite {
        match self.0 {
            Private::Rsa(_) => Suite::Rsa,
            Private::Sm2(_) => Suite::Sm2,
        }
    }

    /// Returns the signature in Base64: RSASSA-PKCS1-v1_5 with SHA-256, or SM2 in DER. Both are
    /// deterministic.
    pub fn sign(&self, message: &[u8]) -> String {
        let signature = match &self.0 {
            Private::Rsa(key) => {
                let mut signature = [0; MODULUS_LEN];
                // The API requires a random source, but this scheme does not use it.
                let rng = SystemRandom::new();
                let signed = key.sign(&RSA_PKCS1_SHA256, &rng, message, &mut signature);
                signed.ok().map(|()| BASE64.encode(&signature))
            }
            Private::Sm2(key) => key.sign(message).map(|it| BASE64.encode(it.as_bytes())),
        };
        // SM2 fails for about one text in 2^254.
        signature.expect("a parsed key signs every text")
    }

    /// Whether the certificate belongs to this key.
    pub fn matches(&self, certificate: &Certificate) -> bool {
        match (&self.0, &certificate.key.0) {
            (Private::Rsa(key), Public::Rsa(_)) => {
                key.public_key().as_ref() == certificate.pkcs1_key
            }
            (Private::Sm2(key), Public::Sm2(public)) => key.matches(public),
            _ => false,
        }
    }
}

/// A merchant's certificate and key, for mutual TLS.
#[derive(Clone)]
pub struct ClientCertificate(Arc<SingleCertAndKey>);

impl ClientCertificate {
    /// Reads the certificate chain of `key`.
    ///
    /// # Errors
    /// [`KeyError`].
    pub fn new(chain_pem: &[u8], key: &SigningKey) -> Result<Self, KeyError> {
        let chain: Result<_, _> = CertificateDer::pem_slice_iter(chain_pem).collect();
        let chain = chain.map_err(|_| KeyError::NoCertificate)?;
        let Private::Rsa(key) = &key.0 else { return Err(KeyError::Sm2ForTls) };
        let der = key.as_der().map_err(|_| KeyError::UnknownAlgorithm)?;
        let key = any_supported_type(&PrivateKeyDer::Pkcs8(der.as_ref().into()));
        let key = key.map_err(|_| KeyError::UnknownAlgorithm)?;
        Ok(Self(Arc::new(CertifiedKey::new(chain, key).into())))
    }

    /// Returns a copy of `anonymous` that presents this certificate.
    pub fn added_to(&self, anonymous: &ClientConfig) -> Arc<ClientConfig> {
        let mut config = anonymous.clone();
        config.client_auth_cert_resolver = self.0.clone();
        // Copies share their sessions, and a resumed session keeps its first client's identity.
        config.resumption = rustls::client::Resumption::disabled();
        Arc::new(config)
    }
}

/// A public key that verifies a provider's signatures.
#[derive(Clone)]
pub struct VerifyingKey(Public);

#[derive(Clone)]
enum Public {
    Rsa(ParsedPublicKey),
    Sm2(Box<sm::VerifyingKey>),
}

impl VerifyingKey {
    /// Reads a public key, X.509 or PKCS#1, or takes it from a certificate.
    ///
    /// # Errors
    /// [`KeyError`].
    pub fn from_pem(pem: &[u8]) -> Result<Self, KeyError> {
        let key = match pem_section(pem, "PUBLIC KEY") {
            Some(der) => Self::from_der(&der),
            None => Certificate::from_pem(pem)
                .map(|certificate| certificate.key)
                .map_err(|_| KeyError::NoPublicKey.or_format_of(pem)),
        };
        key.map_err(|error| SigningKey::parse(pem).map_or(error, |_| KeyError::IsPrivateKey))
    }

    pub(crate) fn from_der(der: &[u8]) -> Result<Self, KeyError> {
        let rsa = ParsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, der).ok().map(Public::Rsa);
        let key = rsa.or_else(|| sm::VerifyingKey::from_der(der).map(Public::Sm2));
        key.map(Self).ok_or(KeyError::UnknownAlgorithm)
    }

    /// The key's suite.
    pub fn suite(&self) -> Suite {
        match self.0 {
            Public::Rsa(_) => Suite::Rsa,
            Public::Sm2(_) => Suite::Sm2,
        }
    }

    /// Whether both are the same key. Two encodings of an RSA key count as different.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Public::Rsa(key), Public::Rsa(other)) => key.as_ref() == other.as_ref(),
            (Public::Sm2(key), Public::Sm2(other)) => key.is_same(other),
            _ => false,
        }
    }

    /// The key in X.509 form, if it is RSA.
    pub(crate) fn rsa_der(&self) -> Option<Vec<u8>> {
        let Public::Rsa(key) = &self.0 else { return None };
        Some(key.as_der().ok()?.as_ref().to_vec())
    }

    /// Whether the Base64 signature of the message is valid under this key.
    pub fn verifies(&self, message: &[u8], signature: &str) -> bool {
        BASE64.decode(signature.as_bytes()).is_ok_and(|it| self.verifies_bytes(message, &it))
    }

    pub(crate) fn verifies_bytes(&self, message: &[u8], signature: &[u8]) -> bool {
        match &self.0 {
            Public::Rsa(key) => key.verify_sig(message, signature).is_ok(),
            Public::Sm2(key) => key.verifies(message, signature),
        }
    }
}

/// The fields of a certificate that the adapters need.
#[derive(Clone)]
pub struct Certificate {
    /// Serial number in upper-case hexadecimal digits.
    pub serial: String,
    /// The start of validity, in Unix seconds.
    pub not_before_s: i64,
    /// The expiry, in Unix seconds.
    pub expiry_s: i64,
    /// The public key.
    pub key: VerifyingKey,
    /// The public key in PKCS#1 encoding, if it is RSA.
    pkcs1_key: Vec<u8>,
}

impl Certificate {
    /// Reads the first certificate of a PEM text.
    ///
    /// # Errors
    /// [`KeyError`].
    pub fn from_pem(pem: &[u8]) -> Result<Self, KeyError> {
        let der = CertificateDer::from_pem_slice(pem)
            .map_err(|_| KeyError::NoCertificate.or_format_of(pem))?;
        let (_, certificate) =
            x509_parser::parse_x509_certificate(&der).map_err(|_| KeyError::NoCertificate)?;
        let key = certificate.public_key();
        // Strip the leading zero that keeps a number positive in DER.
        let serial = certificate.raw_serial();
        let serial = serial.strip_prefix(&[0]).unwrap_or(serial);
        Ok(Self {
            serial: HEXUPPER.encode(serial),
            not_before_s: certificate.validity().not_before.timestamp(),
            expiry_s: certificate.validity().not_after.timestamp(),
            key: VerifyingKey::from_der(key.raw)?,
            pkcs1_key: key.subject_public_key.data.to_vec(),
        })
    }

    /// Checks that the certificate is valid at `now_s`, in Unix seconds.
    ///
    /// # Errors
    /// [`KeyError::NotYetValid`], [`KeyError::Expired`].
    pub fn check_time(&self, now_s: i64) -> Result<(), KeyError> {
        if now_s < self.not_before_s {
            return Err(KeyError::NotYetValid);
        }
        if now_s > self.expiry_s { Err(KeyError::Expired) } else { Ok(()) }
    }
}

/// The length of the secret behind a [`SealingKey`], in bytes.
const SECRET_LEN: usize = 32;

/// The symmetric key with which a provider encrypts data, with AES-256 or SM4 in GCM.
pub struct SealingKey(Cipher);

enum Cipher {
    Aes(LessSafeKey),
    Sm4(Box<sm::SealingKey>),
}

impl SealingKey {
    /// Creates a key from its 32 characters.
    ///
    /// # Errors
    /// [`KeyError::WrongLength`].
    pub fn new(suite: Suite, secret: &[u8]) -> Result<Self, KeyError> {
        let cipher = match suite {
            _ if secret.len() != SECRET_LEN => None,
            Suite::Rsa => {
                UnboundKey::new(&AES_256_GCM, secret).ok().map(LessSafeKey::new).map(Cipher::Aes)
            }
            Suite::Sm2 => sm::SealingKey::derive(secret).map(Cipher::Sm4),
        };
        cipher.map(Self).ok_or(KeyError::WrongLength)
    }

    /// The key's suite.
    pub fn suite(&self) -> Suite {
        match self.0 {
            Cipher::Aes(_) => Suite::Rsa,
            Cipher::Sm4(_) => Suite::Sm2,
        }
    }

    /// Decrypts a Base64 ciphertext; `None` if it fails authentication.
    pub fn open(&self, nonce: &str, associated: &str, sealed: &str) -> Option<Vec<u8>> {
        let mut text = BASE64.decode(sealed.as_bytes()).ok()?;
        match &self.0 {
            Cipher::Aes(key) => {
                let nonce = Nonce::try_assume_unique_for_key(nonce.as_bytes()).ok()?;
                let len = key.open_in_place(nonce, Aad::from(associated), &mut text).ok()?.len();
                text.truncate(len);
                Some(text)
            }
            Cipher::Sm4(key) => key.open(nonce.as_bytes(), associated.as_bytes(), &text),
        }
    }
}
