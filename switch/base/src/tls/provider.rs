//! TLS towards providers, whose certificates mostly come from public CAs.

use super::{ALPN_ADMIN, TlsError};
use super::{certificates, private_key};
use rustls::client::WantsClientCert;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use std::path::Path;
use std::sync::Arc;

/// Client settings that trust the CAs in a file, or else the public ones. TLS 1.2 is allowed,
/// because the provider chooses the version.
///
/// # Errors
/// [`TlsError`] naming the file at fault.
pub fn provider_client(ca: Option<&Path>) -> Result<Arc<ClientConfig>, TlsError> {
    trusting(ca).map(http_client)
}

/// As [`provider_client`], trusting the system's CAs beside the bundled ones. It blocks to read
/// them.
pub fn system_client() -> Arc<ClientConfig> {
    let system = rustls_native_certs::load_native_certs();
    if let Some(error) = system.errors.first() {
        tracing::warn!("cannot read all of the system's CAs: {error}");
    }
    let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
    roots.add_parsable_certificates(system.certs);
    http_client(with_roots(roots))
}

fn http_client(builder: ConfigBuilder<ClientConfig, WantsClientCert>) -> Arc<ClientConfig> {
    let mut config = builder.with_no_client_auth();
    config.alpn_protocols = vec![ALPN_ADMIN.to_vec()];
    Arc::new(config)
}

/// As [`provider_client`], without an application protocol, and with our certificate and key if
/// they are given. Also returns that certificate's expiry, in Unix seconds.
///
/// # Errors
/// [`TlsError`] naming the file at fault.
pub fn mutual_client(
    ca: Option<&Path>,
    own: Option<(&Path, &Path)>,
) -> Result<(Arc<ClientConfig>, Option<i64>), TlsError> {
    let builder = trusting(ca)?;
    let Some((cert, key)) = own else { return Ok((Arc::new(builder.with_no_client_auth()), None)) };
    let chain = certificates(cert)?;
    let parsed = chain.first().and_then(|der| x509_parser::parse_x509_certificate(der).ok());
    let expiry_s = parsed.map(|(_, own)| own.validity().not_after.timestamp());
    let config = builder.with_client_auth_cert(chain, private_key(key)?);
    let config =
        config.map_err(|source| TlsError::Certificate { path: cert.to_owned(), source })?;
    Ok((Arc::new(config), expiry_s))
}

fn trusting(ca: Option<&Path>) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
    let mut roots = RootCertStore::empty();
    match ca {
        None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
        Some(path) => {
            for ca_cert in certificates(path)? {
                let invalid = |source| TlsError::Ca { path: path.to_owned(), source };
                roots.add(ca_cert).map_err(invalid)?;
            }
        }
    }
    Ok(with_roots(roots))
}

fn with_roots(roots: RootCertStore) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap_or_else(|_| unreachable!("the provider has suites for both versions"))
        .with_root_certificates(roots)
}
