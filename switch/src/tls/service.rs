//! TLS towards payment services: server certificates of public authorities, and none of ours.

use super::certificates;
use super::{ALPN_ADMIN, TlsError};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, RootCertStore};
use std::path::Path;
use std::sync::Arc;

/// Client settings that trust the authorities of a file, or else the public ones. TLS 1.2 is
/// allowed, because the service chooses the version.
///
/// # Errors
/// [`TlsError`] naming the file at fault.
pub fn service_client(ca: Option<&Path>) -> Result<Arc<ClientConfig>, TlsError> {
    let mut roots = RootCertStore::empty();
    match ca {
        None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
        Some(path) => {
            for authority in certificates(path)? {
                let refused = |source| TlsError::Authority { path: path.to_owned(), source };
                roots.add(authority).map_err(refused)?;
            }
        }
    }
    let mut config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap_or_else(|_| unreachable!("the provider has suites for both versions"))
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN_ADMIN.to_vec()];
    Ok(Arc::new(config))
}
