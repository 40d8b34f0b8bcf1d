//! TLS of the admin server, and signatures that operators make with their certificates' keys.

use super::certificate::not_after;
use super::{
    ALPN_ADMIN, Audience, Certificate, CheckedTls, Credentials, Identity, IdentityError, TlsError,
    crypto_provider, identity, reject_early_data,
};
use crate::config::AdminConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ServerConfig, SignatureScheme};
use std::path::Path;
use std::sync::Arc;

/// The schemes of signatures: one for each kind of key that TLS 1.3 takes.
const SCHEMES: [SignatureScheme; 5] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ECDSA_NISTP521_SHA512,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
];

/// The admin server's settings. Those of ports that the configuration does not open are absent.
pub struct AdminTls {
    /// For `admin.tls_listen`.
    pub operators: Option<CheckedTls<Arc<ServerConfig>>>,
    /// For `admin.console_listen`.
    pub console: Option<CheckedTls<Arc<ServerConfig>>>,
    /// The verifier of operators' signatures.
    pub signers: Signers,
}

/// A signature, with the certificates that identify the signer.
#[derive(Clone, Debug)]
pub struct Signature {
    /// The signature scheme.
    pub scheme: SignatureScheme,
    /// The signature itself.
    pub bytes: Vec<u8>,
    /// The signer's certificate, then those that lead to a CA.
    pub chain: Vec<CertificateDer<'static>>,
}

/// Accepts the signatures of exactly those certificates that `admin.tls_listen` accepts.
#[derive(Clone)]
pub struct Signers(Arc<dyn ClientCertVerifier>);

/// Who made a valid signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signer {
    /// The certificate's owner.
    pub identity: Identity,
    /// The earliest expiry of a certificate in the chain, in Unix seconds.
    pub expiry: Option<i64>,
}

/// Why a signature was rejected.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum SignatureError {
    /// A handshake would reject the certificate.
    #[error("its certificate was rejected ({0})")]
    Certificate(rustls::Error),
    /// The certificate has no valid identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The certificate's key did not sign this message.
    #[error("its signature is invalid")]
    Invalid,
}

impl AdminTls {
    /// Reads and validates the files.
    ///
    /// # Errors
    /// [`TlsError`]: files, certificate, or early data.
    pub fn read(admin: &AdminConfig) -> Result<Self, TlsError> {
        let credentials = Credentials::load(&admin.cert, &admin.key, &admin.ca)?;
        let server = credentials.server(ALPN_ADMIN)?;
        reject_early_data(&server)?;
        let operators = credentials.checked(Arc::new(server), Audience::Operators);
        let files = admin.console_cert.as_ref().zip(admin.console_key.as_ref());
        let console = files.map(|(cert, key)| console(cert, key));
        Ok(Self {
            operators: admin.tls_listen.map(|_| operators),
            console: console.transpose()?,
            signers: Signers(credentials.client_verifier()?),
        })
    }

    /// The certificates of both ports.
    pub fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.operators.iter().chain(&self.console).map(|part| &part.certificate)
    }
}

/// Browsers present no certificate, so this port needs no CA.
fn console(cert: &Path, key: &Path) -> Result<CheckedTls<Arc<ServerConfig>>, TlsError> {
    let mut credentials = Credentials::load(cert, key, cert)?;
    credentials.ca_certs.clear();
    let server = credentials.server_with(ALPN_ADMIN, WebPkiClientVerifier::no_client_auth())?;
    Ok(credentials.checked(Arc::new(server), Audience::Browsers))
}

impl Credentials {
    /// Signs with the certificate's key. The message must begin with a distinct prefix, so that the
    /// signature cannot be used in a handshake.
    ///
    /// # Errors
    /// [`TlsError::Certificate`]: the key cannot sign.
    pub fn sign(&self, message: &[u8]) -> Result<Signature, TlsError> {
        let failed = |source| self.certificate_error(source);
        let key = crypto_provider().key_provider.load_private_key(self.key.clone_key());
        let signer = key.map_err(failed)?.choose_scheme(&SCHEMES);
        let signer = signer.ok_or_else(|| {
            failed(rustls::Error::General("the key has no supported signature scheme".into()))
        })?;
        let bytes = signer.sign(message).map_err(failed)?;
        Ok(Signature { scheme: signer.scheme(), bytes, chain: self.chain.clone() })
    }
}

impl Signers {
    /// Verifies a signature and its certificates.
    ///
    /// # Errors
    /// [`SignatureError`].
    pub fn verify(
        &self,
        message: &[u8],
        signature: &Signature,
        now: UnixTime,
    ) -> Result<Signer, SignatureError> {
        let Signature { scheme, bytes, chain } = signature;
        let (leaf, issuers) = chain.split_first().ok_or(IdentityError::Malformed)?;
        self.0.verify_client_cert(leaf, issuers, now).map_err(SignatureError::Certificate)?;
        let known = crypto_provider().signature_verification_algorithms.mapping.iter();
        let mut known = known.filter(|(of, _)| of == scheme && SCHEMES.contains(of));
        // As in TLS 1.3, a scheme stands for the first of its algorithms.
        let algorithm = known.next().and_then(|(_, all)| all.first());
        let algorithm = algorithm.ok_or(SignatureError::Invalid)?;
        let parsed = webpki::EndEntityCert::try_from(leaf).map_err(|_| IdentityError::Malformed)?;
        parsed.verify_signature(*algorithm, message, bytes).map_err(|_| SignatureError::Invalid)?;
        let expiry =
            chain.iter().filter_map(not_after).filter(|end| *end >= now.as_secs() as i64).min();
        Ok(Signer { identity: identity(leaf)?, expiry })
    }
}
