//! One HTTPS GET on a connection of its own, for the exchange of an OAuth code.

use super::Egress;
use crate::config::Proxy;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::Request;
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_MAX: usize = 16 << 10;

/// Returns the response's body, whatever its status. It follows no redirect.
///
/// # Errors
/// A description of the failure. It never quotes `path`, which may contain a secret.
pub async fn get(
    (host, port): (&str, u16),
    proxy: Option<&Proxy>,
    tls: &Arc<ClientConfig>,
    path: String,
) -> Result<Bytes, String> {
    let deadline = Instant::now() + TIMEOUT;
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(text)?;
    let start_tls = |tcp| {
        let handshake = TlsConnector::from(Arc::clone(tls)).connect(name.clone(), tcp);
        async move { handshake.await.map_err(text) }
    };
    let stream = TokioIo::new(Egress::new(host, port, proxy).connect(deadline, start_tls).await?);
    let exchange = async {
        let (mut sender, connection) = http1::handshake(stream).await.map_err(text)?;
        tokio::spawn(timeout_at(deadline, connection));
        let host = format!("{host}:{port}");
        let request = Request::get(path).header(HOST, host.trim_end_matches(":443"));
        let request = request.header(CONNECTION, "close").body(Empty::<Bytes>::new());
        let response = sender.send_request(request.map_err(text)?).await.map_err(text)?;
        Limited::new(response.into_body(), RESPONSE_MAX).collect().await.map_err(text)
    };
    Ok(timeout_at(deadline, exchange).await.map_err(|_| "no response in time")??.to_bytes())
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::ServerConfig;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    /// The server sends the request back, which is no valid response.
    #[tokio::test]
    async fn no_error_quotes_the_path() {
        let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(issued.cert.der().clone()).unwrap();
        let provider = Arc::new(crate::tls::crypto_provider());
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let client = client.with_safe_default_protocol_versions().unwrap();
        let client = client.with_root_certificates(roots).with_no_client_auth();
        let server = ServerConfig::builder_with_provider(provider);
        let server = (server.with_safe_default_protocol_versions().unwrap().with_no_client_auth())
            .with_single_cert(vec![issued.cert.der().clone()], issued.signing_key.into());
        let (client, server) = (Arc::new(client), TlsAcceptor::from(Arc::new(server.unwrap())));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = ("127.0.0.1", listener.local_addr().unwrap().port());
        tokio::spawn(async move {
            while let Ok(mut tls) = server.accept(listener.accept().await.unwrap().0).await {
                let mut request = Vec::with_capacity(1_024);
                let _ = tls.read_buf(&mut request).await;
                let _ = tls.write_all(&request).await;
            }
        });
        for (path, expected) in [
            ("/?secret=s3cret", "invalid HTTP version parsed"),
            ("/?secret=s3cret word", "invalid uri character"),
        ] {
            assert_eq!(get(address, None, &client, path.to_owned()).await.unwrap_err(), expected);
        }
    }
}
