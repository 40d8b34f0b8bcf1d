//! TLS settings for HTTPS: version 1.2 or later, with optional client certificates.

use loadgen_common::Failure;
use loadgen_common::tls::certificates;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::path::Path;
use std::sync::Arc;

/// Settings of a server with this certificate and key.
pub(crate) fn server(
    cert: &Path,
    key: &Path,
    client_ca: Option<&Path>,
) -> Result<ServerConfig, Failure> {
    let private = PrivateKeyDer::from_pem_file(key).map_err(|error| {
        Failure::usage(format_args!("cannot use the private key of {}: {error}", key.display()))
    })?;
    let chain = certificates(cert)?;
    let provider = Arc::new(default_provider());
    let clients = match client_ca {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(ca) => {
            WebPkiClientVerifier::builder_with_provider(roots(ca)?.into(), provider.clone())
                .allow_unauthenticated()
                .build()
                .map_err(Failure::usage)?
        }
    };
    ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|builder| {
            builder.with_client_cert_verifier(clients).with_single_cert(chain, private)
        })
        .map_err(|error| failed(&error))
}

/// Settings of a client that trusts these CAs, or none.
pub(crate) fn client(ca: Option<&Path>) -> Result<ClientConfig, Failure> {
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| failed(&error))?;
    let roots = ca.map_or_else(|| Ok(RootCertStore::empty()), roots)?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

fn roots(ca: &Path) -> Result<RootCertStore, Failure> {
    let mut roots = RootCertStore::empty();
    for root in certificates(ca)? {
        roots.add(root).map_err(|error| failed(&error))?;
    }
    Ok(roots)
}

fn failed(error: &rustls::Error) -> Failure {
    Failure::usage(format_args!("TLS: {error}"))
}
