//! TLS and QUIC settings: peer authentication, cipher suites and transport parameters.
//!
//! The settings use only TLS 1.3 with aws-lc-rs, and require client certificates from all but
//! browsers. Tickets and early data are off: a resumed session would outlive a withdrawn CA, and a
//! replayed early request would be a second payment.

mod admin;
mod certificate;
mod https;
mod identity;
mod peer;
mod provider;
mod site;
#[cfg(test)]
mod tests;
mod transport;

pub use admin::{AdminTls, Signature, SignatureError, Signer, Signers};
pub use certificate::{Audience, CertProblem, Certificate, CheckedTls, date, not_after};
pub use https::{ApiServerTls, http_server};
pub use identity::{Identity, IdentityError, Role, identity, peer_identity, peer_site};
pub use peer::{PeerTls, peer_endpoint, require_site_role};
pub use provider::{mutual_client, provider_client, system_client};
pub use site::SiteTls;
pub use transport::{
    EndpointKeys, channel_client, channel_endpoint, channel_transport, gateway_endpoint,
    gateway_server, gateway_transport, require_site_name,
};

use crate::secret::{SecretError, read_private};
use crate::text_file::{self, UnsupportedFormat};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// ALPN of the gateway protocol: its version.
pub const ALPN_GATEWAY: &[u8] = b"payswitch/1";
/// ALPN of the native channel protocol.
pub const ALPN_CHANNEL: &[u8] = b"payswitch-channel/1";
/// ALPN of the connections between sites.
pub const ALPN_PEER: &[u8] = b"payswitch-peer/1";
/// ALPN of the admin server.
pub const ALPN_ADMIN: &[u8] = b"http/1.1";

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A PEM file cannot be read or holds nothing of the kind.
    #[error("cannot read {what} from {}: {source}", path.display())]
    Pem {
        /// The kind of item that was expected.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: pem::Error,
    },
    /// A key or certificate in an unsupported format.
    #[error("{} {form}", path.display())]
    Form {
        /// The file.
        path: PathBuf,
        /// The detected format.
        form: UnsupportedFormat,
    },
    /// The file holds no certificate.
    #[error("{} contains no certificate", path.display())]
    Empty {
        /// The file.
        path: PathBuf,
    },
    /// The private key's file cannot be read or is readable by others.
    #[error(transparent)]
    Key(#[from] SecretError),
    /// A certificate in the CA file is not usable.
    #[error("{} contains an invalid CA certificate: {source}", path.display())]
    Ca {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: rustls::Error,
    },
    /// The key is another certificate's.
    #[error("the private key configured for {} belongs to another certificate", path.display())]
    KeyMismatch {
        /// The certificate's file.
        path: PathBuf,
    },
    /// Certificate or key cannot be used.
    #[error("cannot use certificate {} with its key: {source}", path.display())]
    Certificate {
        /// The certificate's file.
        path: PathBuf,
        /// The cause.
        source: rustls::Error,
    },
    /// A server's certificate that its clients would reject.
    #[error("{} is not valid for {expected}, the name that clients expect", path.display())]
    WrongName {
        /// The certificate's file.
        path: PathBuf,
        /// The name that clients look for.
        expected: String,
    },
    /// A certificate that other sites would reject.
    #[error("{} is not a site certificate (NAME.site.payswitch), which other sites require", path.display())]
    NotASite {
        /// The certificate's file.
        path: PathBuf,
    },
    /// The client verifier cannot be built from the CAs.
    #[error("cannot verify clients against {}: {source}", path.display())]
    Verifier {
        /// The CA file.
        path: PathBuf,
        /// The cause.
        source: rustls::server::VerifierBuilderError,
    },
    /// The settings would accept early data.
    #[error("TLS early data (0-RTT) must be disabled, because it lets requests be replayed")]
    EarlyData,
    /// The crypto provider has no cipher suite for QUIC's first packets.
    #[error("the crypto provider has no cipher suite for QUIC's first packets")]
    InitialSuite,
    /// The endpoint's persistent keys cannot be read or written.
    #[error("cannot read or write the QUIC endpoint keys in {}: {source}", path.display())]
    EndpointKeys {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The endpoint's persistent keys are damaged.
    #[error("{} is damaged; remove it (connections from before the restart will then time out)", path.display())]
    EndpointKeysDamaged {
        /// The file.
        path: PathBuf,
    },
    /// The system gives no random bytes.
    #[error("the system's random number generator failed")]
    Random,
}

/// The certificate chain, private key and trusted CAs of one end of a connection.
pub struct Credentials {
    path: PathBuf,
    ca_path: PathBuf,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    ca_certs: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
}

impl Credentials {
    /// Reads three PEM files; the key's must be private to its owner.
    ///
    /// # Errors
    /// [`TlsError`] naming the file at fault.
    pub fn load(cert: &Path, key: &Path, ca: &Path) -> Result<Self, TlsError> {
        let chain = certificates(cert)?;
        let private = private_key(key)?;
        let mut roots = RootCertStore::empty();
        let ca_certs = certificates(ca)?;
        for ca_cert in &ca_certs {
            roots
                .add(ca_cert.clone())
                .map_err(|source| TlsError::Ca { path: ca.to_owned(), source })?;
        }
        Ok(Self {
            path: cert.to_owned(),
            ca_path: ca.to_owned(),
            chain,
            key: private,
            ca_certs,
            roots: Arc::new(roots),
        })
    }

    /// This end's own certificate.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        // `load` rejects an empty chain.
        &self.chain[0]
    }

    /// Server settings that require a client certificate from one of the CAs.
    ///
    /// # Errors
    /// [`TlsError`]: certificate and key do not match, or early data would be on.
    pub fn server(&self, alpn: &[u8]) -> Result<ServerConfig, TlsError> {
        self.server_with(alpn, self.client_verifier()?)
    }

    fn server_with(
        &self,
        alpn: &[u8],
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<ServerConfig, TlsError> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|source| self.certificate_error(source))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(self.chain.clone(), self.key.clone_key())
            .map_err(|source| self.certificate_error(source))?;
        config.alpn_protocols = vec![alpn.to_vec()];
        config.send_tls13_tickets = 0;
        config.max_early_data_size = 0;
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        Ok(config)
    }

    /// Client settings that present this end's certificate.
    ///
    /// # Errors
    /// [`TlsError`]: certificate and key do not match.
    pub fn client(&self, alpn: &[u8]) -> Result<ClientConfig, TlsError> {
        let mut config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|source| self.certificate_error(source))?
            .with_root_certificates(self.roots.clone())
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())
            .map_err(|source| self.certificate_error(source))?;
        config.alpn_protocols = vec![alpn.to_vec()];
        config.enable_early_data = false;
        config.resumption = rustls::client::Resumption::disabled();
        Ok(config)
    }

    fn client_verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        WebPkiClientVerifier::builder_with_provider(self.roots.clone(), Arc::new(crypto_provider()))
            .build()
            .map_err(|source| TlsError::Verifier { path: self.ca_path.clone(), source })
    }

    fn certificate_error(&self, source: rustls::Error) -> TlsError {
        let path = self.path.clone();
        match source {
            rustls::Error::InconsistentKeys(_) => TlsError::KeyMismatch { path },
            source => TlsError::Certificate { path, source },
        }
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let error = |bytes, source| unreadable("certificates", path, bytes, source);
    let bytes = text_file::read(path).map_err(|source| error(&[], pem::Error::Io(source)))?;
    let chain = CertificateDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|source| error(&bytes, source))?;
    if chain.is_empty() {
        let path = path.to_owned();
        return Err(match UnsupportedFormat::of(&bytes) {
            Some(form) => TlsError::Form { path, form },
            None => TlsError::Empty { path },
        });
    }
    Ok(chain)
}

/// The error for a file that is not PEM. It names the format if that is recognised.
fn unreadable(what: &'static str, path: &Path, bytes: &[u8], source: pem::Error) -> TlsError {
    let path = path.to_owned();
    match UnsupportedFormat::of(bytes) {
        Some(form) => TlsError::Form { path, form },
        None => TlsError::Pem { what, path, source },
    }
}

/// Requires the certificate to be valid for `name`.
fn require_name(path: &Path, name: &str) -> Result<(), TlsError> {
    let chain = certificates(path)?;
    let wrong = || TlsError::WrongName { path: path.to_owned(), expected: name.to_owned() };
    let server_name = ServerName::try_from(name).map_err(|_| wrong())?;
    // `certificates` rejects an empty chain.
    let parsed = webpki::EndEntityCert::try_from(&chain[0]).map_err(|_| wrong())?;
    parsed.verify_is_valid_for_subject_name(&server_name).map_err(|_| wrong())
}

/// aws-lc-rs with TLS 1.3 suites only, AES-128-GCM first: the cheapest here,
/// and QUIC's first packets need it anyway.
pub fn crypto_provider() -> CryptoProvider {
    CryptoProvider {
        cipher_suites: vec![
            aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256,
            aws_lc_rs::cipher_suite::TLS13_AES_256_GCM_SHA384,
            aws_lc_rs::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        ..aws_lc_rs::default_provider()
    }
}

/// Rejects settings that would accept early data, wherever they come from.
///
/// # Errors
/// [`TlsError::EarlyData`].
pub fn reject_early_data(config: &ServerConfig) -> Result<(), TlsError> {
    let off = config.max_early_data_size == 0 && config.send_tls13_tickets == 0;
    if off { Ok(()) } else { Err(TlsError::EarlyData) }
}

/// Reads a PEM file that must be private to its owner.
fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let pem = read_private(path)?;
    PrivateKeyDer::from_pem_slice(pem.expose())
        .map_err(|source| unreadable("a private key", path, pem.expose(), source))
}
