//! TLS of HTTPS: from 1.2 on, and only servers show a certificate.
//!
//! Tested over loopback.

use loadgen_common::Failure;
use loadgen_common::tls::certificates;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::path::Path;
use std::sync::Arc;

/// Settings of a server with this certificate and key.
pub(crate) fn server(cert: &Path, key: &Path) -> Result<ServerConfig, Failure> {
    let private = PrivateKeyDer::from_pem_file(key).map_err(|error| {
        Failure::usage(format_args!("cannot use the private key of {}: {error}", key.display()))
    })?;
    let chain = certificates(cert)?;
    ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, private))
        .map_err(|error| failed(&error))
}

/// Settings of a client that trusts these authorities.
pub(crate) fn client(ca: &Path) -> Result<ClientConfig, Failure> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(ca)? {
        roots.add(authority).map_err(|error| failed(&error))?;
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| failed(&error))?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

fn failed(error: &rustls::Error) -> Failure {
    Failure::usage(format_args!("TLS: {error}"))
}
