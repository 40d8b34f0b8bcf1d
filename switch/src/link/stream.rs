//! A TCP connection to a provider, with TLS unless it stays on this machine.

use crate::config::AccessUrl;
use rustls::CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A connection with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// Performs the TLS handshake. The kernel discards data that stays unacknowledged for
/// `write_timeout` or until the stream is dropped, so no request outlives its message life.
pub(super) async fn open(
    tcp: TcpStream,
    access: &AccessUrl,
    tls: Arc<ClientConfig>,
    write_timeout: Duration,
) -> Result<Box<dyn Stream>, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let options = tcp.set_zero_linger().and_then(|()| {
        let ms = write_timeout.as_millis() as u32;
        rustix::net::sockopt::set_tcp_user_timeout(&tcp, ms).map_err(Into::into)
    });
    options.map_err(|error| text(&error))?;
    if access.is_plain {
        return Ok(Box::new(tcp));
    }
    let name = ServerName::try_from(access.host.clone()).map_err(|error| text(&error))?;
    let secured = tokio_rustls::TlsConnector::from(tls).connect(name, tcp).await;
    Ok(Box::new(secured.map_err(|error| handshake_error(&error))?))
}

fn handshake_error(error: &std::io::Error) -> String {
    match error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(
            Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. },
        )) => format!("{error}; check this host's clock"),
        _ => error.to_string(),
    }
}
