//! TLS of the HTTP API server: towards its callers, and as a gateway towards the sites. The
//! listener for providers' callbacks is set up like the one for callers.

use super::{ALPN_ADMIN, Audience, Certificate, CheckedTls, Credentials, TlsError};
use crate::config::http::{GatewaySection, HttpConfig, HttpSection};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ServerConfig};
use std::path::Path;
use std::sync::Arc;

/// The TLS credentials that an HTTP API server presents.
pub struct ApiServerTls {
    /// For callers, or `None` if the port is plain HTTP.
    pub callers: Option<CheckedTls<Arc<ServerConfig>>>,
    /// For the checkout's payers, or `None` if the port is plain HTTP.
    pub payers: Option<CheckedTls<Arc<ServerConfig>>>,
    /// For the sites: the CAs, certificate chain and key, PEM.
    pub sites: CheckedTls<[Vec<u8>; 3]>,
    /// The same certificate, to the admin servers of the sites that keep books.
    pub books: Arc<ClientConfig>,
}

impl ApiServerTls {
    /// Reads and validates the files.
    ///
    /// # Errors
    /// [`TlsError`] naming the file at fault. As with a site, a certificate that would be rejected
    /// is not an error.
    pub fn read(HttpConfig { http, gateway, checkout, .. }: &HttpConfig) -> Result<Self, TlsError> {
        let callers = http_server(http, Audience::Callers)?;
        let (cert, key) = checkout.clone().map(|it| (it.cert, it.key)).unwrap_or_default();
        let public = HttpSection { cert, key, ca: None, ..http.clone() };
        let payers = http_server(&public, Audience::Payers)?;
        let credentials = Credentials::load(&gateway.cert, &gateway.key, &gateway.ca)?;
        // This also checks that the key fits, for the gateway client, which builds its own settings.
        let books = Arc::new(credentials.client(ALPN_ADMIN)?);
        Ok(Self { callers, payers, sites: gateway_pem(gateway, &credentials)?, books })
    }

    /// All certificates that the server presents.
    pub fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        let ports = self.callers.iter().chain(&self.payers).map(|part| &part.certificate);
        ports.chain([&self.sites.certificate])
    }
}

/// Settings of a public port, or `None` if it is plain HTTP. TLS 1.2 is allowed, because callers
/// choose their libraries. With `ca`, a client certificate is optional.
///
/// # Errors
/// [`TlsError`] naming the file at fault.
pub fn http_server(
    http: &HttpSection,
    audience: Audience,
) -> Result<Option<CheckedTls<Arc<ServerConfig>>>, TlsError> {
    let (Some(cert), Some(key)) = (&http.cert, &http.key) else { return Ok(None) };
    let mut credentials = Credentials::load(cert, key, http.ca.as_ref().unwrap_or(cert))?;
    if http.ca.is_none() {
        // No client certificate is requested.
        credentials.ca_certs.clear();
    }
    let provider = Arc::new(default_provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|source| credentials.certificate_error(source))?;
    let builder = match &http.ca {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let roots = Arc::clone(&credentials.roots);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider)
                .allow_unauthenticated()
                .build()
                .map_err(|source| TlsError::Verifier { path: path.clone(), source })?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    let mut server = builder
        .with_single_cert(credentials.chain.clone(), credentials.key.clone_key())
        .map_err(|source| credentials.certificate_error(source))?;
    server.alpn_protocols = vec![ALPN_ADMIN.to_vec()];
    // A resumed session would outlive a withdrawn CA.
    server.send_tls13_tickets = 0;
    server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    Ok(Some(credentials.checked(Arc::new(server), audience)))
}

/// The gateway client's input: CAs, certificate chain and key, PEM.
fn gateway_pem(
    gateway: &GatewaySection,
    credentials: &Credentials,
) -> Result<CheckedTls<[Vec<u8>; 3]>, TlsError> {
    let GatewaySection { cert, key, ca } = gateway;
    let read = |what: &'static str, path: &Path| {
        crate::text_file::read(path).map_err(|error| TlsError::Pem {
            what,
            path: path.to_owned(),
            source: pem::Error::Io(error),
        })
    };
    let pem = [read("authorities", ca)?, read("certificates", cert)?, read("a private key", key)?];
    Ok(credentials.checked(pem, Audience::ApiServerSites))
}
