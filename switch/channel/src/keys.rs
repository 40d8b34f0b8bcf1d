//! RSA keys, certificates and authenticated encryption, as providers use them.
//!
//! Accepts PEM or bare Base64, as providers' consoles supply it, and never prints a private key.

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
    /// Not an RSA key of 2048 bits.
    #[error("is not an RSA key of 2048 bits")]
    NotRsa2048,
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
            Self::NotRsa2048 => "key_not_rsa_2048",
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
fn pem_section(text: &[u8], label: &str) -> Option<Vec<u8>> {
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
    let digits: Vec<_> = base64.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    BASE64.decode(&digits).ok().filter(|der| !der.is_empty())
}

fn is_public_key(pem: &[u8]) -> bool {
    pem_section(pem, "PUBLIC KEY").is_some_and(|der| VerifyingKey::from_der(&der).is_ok())
}

/// The length of a 2048-bit modulus, in bytes.
const MODULUS_LEN: usize = 256;

/// A merchant's private key.
pub struct SigningKey(RsaKeyPair);

impl SigningKey {
    /// Reads PKCS#8 or PKCS#1.
    ///
    /// # Errors
    /// [`KeyError`].
    pub fn from_pem(pem: &[u8]) -> Result<Self, KeyError> {
        Self::parse(pem).map_err(|error| match error {
            KeyError::NoPrivateKey if Certificate::from_pem(pem).is_ok() => KeyError::IsCertificate,
            KeyError::NoPrivateKey | KeyError::NotRsa2048 if is_public_key(pem) => {
                KeyError::IsPublicKey
            }
            _ => error,
        })
    }

    fn parse(pem: &[u8]) -> Result<Self, KeyError> {
        let der =
            pem_section(pem, "PRIVATE KEY").ok_or(KeyError::NoPrivateKey.or_format_of(pem))?;
        let key = RsaKeyPair::from_pkcs8(&der).or_else(|_| RsaKeyPair::from_der(&der));
        let key = key.map_err(|_| KeyError::NotRsa2048)?;
        if key.public_modulus_len() != MODULUS_LEN {
            return Err(KeyError::NotRsa2048);
        }
        Ok(Self(key))
    }

    /// Returns the RSASSA-PKCS1-v1_5 SHA-256 signature in Base64. It is deterministic.
    pub fn sign(&self, message: &[u8]) -> String {
        let mut signature = [0; MODULUS_LEN];
        // The API requires a random source, but this scheme does not use it.
        let rng = SystemRandom::new();
        match self.0.sign(&RSA_PKCS1_SHA256, &rng, message, &mut signature) {
            Ok(()) => BASE64.encode(&signature),
            Err(_) => unreachable!("a key of 2048 bits signs every text"),
        }
    }

    /// Whether the certificate belongs to this key.
    pub fn matches(&self, certificate: &Certificate) -> bool {
        self.0.public_key().as_ref() == certificate.pkcs1_key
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
        let der = key.0.as_der().map_err(|_| KeyError::NotRsa2048)?;
        let key = any_supported_type(&PrivateKeyDer::Pkcs8(der.as_ref().into()));
        let key = key.map_err(|_| KeyError::NotRsa2048)?;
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
pub struct VerifyingKey(ParsedPublicKey);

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

    fn from_der(der: &[u8]) -> Result<Self, KeyError> {
        let key = ParsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, der);
        key.map(Self).map_err(|_| KeyError::NotRsa2048)
    }

    /// The key in X.509 form.
    pub(crate) fn to_der(&self) -> Option<Vec<u8>> {
        Some(self.0.as_der().ok()?.as_ref().to_vec())
    }

    /// Whether the Base64 signature of the message is valid under this key.
    pub fn verifies(&self, message: &[u8], signature: &str) -> bool {
        BASE64
            .decode(signature.as_bytes())
            .is_ok_and(|signature| self.0.verify_sig(message, &signature).is_ok())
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
    /// The public key in PKCS#1 encoding.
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

/// The symmetric key with which a provider encrypts data (AES-256-GCM).
pub struct SealingKey(LessSafeKey);

impl SealingKey {
    /// Creates a key from its 32 characters.
    ///
    /// # Errors
    /// [`KeyError::WrongLength`].
    pub fn new(key: &[u8]) -> Result<Self, KeyError> {
        let key = UnboundKey::new(&AES_256_GCM, key).map_err(|_| KeyError::WrongLength)?;
        Ok(Self(LessSafeKey::new(key)))
    }

    /// Decrypts a Base64 ciphertext; `None` if it fails authentication.
    pub fn open(&self, nonce: &str, associated: &str, sealed: &str) -> Option<Vec<u8>> {
        let nonce = Nonce::try_assume_unique_for_key(nonce.as_bytes()).ok()?;
        let mut text = BASE64.decode(sealed.as_bytes()).ok()?;
        let len = self.0.open_in_place(nonce, Aad::from(associated), &mut text).ok()?.len();
        text.truncate(len);
        Some(text)
    }
}
