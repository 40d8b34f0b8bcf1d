//! The service under examination: its address, and one HTTP exchange on a connection of its own.

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST};
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use loadgen_common::Failure;
use loadgen_common::tls::certificates;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use std::error::Error;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The longest answer that the switch reads, bytes.
const ANSWER_MAX: usize = 256 << 10;

/// Why an exchange brought no answer.
pub(super) type Broke = Box<dyn Error + Send + Sync>;

/// Where a service is. Parsing looks no name up.
#[derive(Clone, Debug)]
pub(super) struct Address {
    secure: bool,
    authority: String,
    host: String,
    port: u16,
}

impl Address {
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let wrong = || "expected https://HOST[:PORT] or http://127.0.0.1:PORT".to_owned();
        let uri: Uri = url.parse().map_err(|_| wrong())?;
        let secure = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(wrong()),
        };
        let authority = uri.authority().ok_or_else(wrong)?;
        // What follows the host must be a port: `Uri` takes a malformed one for none.
        let port = match authority.as_str().strip_prefix(authority.host()) {
            Some("") if secure => 443,
            Some("") => 80,
            Some(_) => authority.port_u16().ok_or_else(wrong)?,
            None => return Err(wrong()),
        };
        if uri.path() != "/" || uri.query().is_some() || authority.as_str().contains('@') {
            return Err(wrong());
        }
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let address = Self { secure, authority: authority.to_string(), host, port };
        if !secure && !address.is_loopback() {
            return Err("http:// would show the token to the network; use https://".into());
        }
        Ok(address)
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    pub(super) fn authority(&self) -> &str {
        &self.authority
    }

    async fn connect(&self) -> std::io::Result<TcpStream> {
        if self.host != "localhost" {
            return TcpStream::connect((&*self.host, self.port)).await;
        }
        // No resolver may lead this name away from the machine.
        let own = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
        TcpStream::connect(&own.map(|ip| SocketAddr::new(ip, self.port))[..]).await
    }
}

/// A request of the switch.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) token: Option<String>,
    pub(super) body: String,
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// A client of the service.
pub(super) struct Target {
    address: Address,
    tls: TlsConnector,
}

impl Target {
    /// Trusts the authorities in `ca`, or else the public ones.
    pub(super) fn new(address: Address, ca: Option<&Path>) -> Result<Self, Failure> {
        let unusable = |error: rustls::Error| Failure::usage(format_args!("TLS: {error}"));
        let mut roots = RootCertStore::empty();
        match ca {
            Some(ca) => {
                for authority in certificates(ca)? {
                    roots.add(authority).map_err(unusable)?;
                }
            }
            None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(unusable)?;
        let config = builder.with_root_certificates(roots).with_no_client_auth();
        Ok(Self { address, tls: Arc::new(config).into() })
    }

    /// The HTTP status and the body of the answer.
    pub(super) async fn exchange(&self, call: &Call) -> Result<(u16, Bytes), Broke> {
        let mut request = Request::builder().method(call.method).uri(&call.path);
        for (name, value) in self.headers(call) {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(Bytes::from(call.body.clone())))?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(self.open().await?)).await?;
        // Ends with the connection, and its errors are the sender's.
        tokio::task::spawn_local(async move { drop(connection.await) });
        let answer = sender.send_request(request).await?;
        let status = answer.status().as_u16();
        Ok((status, Limited::new(answer.into_body(), ANSWER_MAX).collect().await?.to_bytes()))
    }

    /// Sends a whole request and hangs up, as a site does that dies.
    pub(super) async fn hang_up(&self, call: &Call) -> Result<(), Broke> {
        let mut text = format!("{} {} HTTP/1.1\r\n", call.method, call.path);
        for (name, value) in self.headers(call) {
            text += &format!("{name}: {value}\r\n");
        }
        let mut stream = self.open().await?;
        stream.write_all(format!("{text}\r\n{}", call.body).as_bytes()).await?;
        Ok(stream.shutdown().await?)
    }

    fn headers(&self, call: &Call) -> Vec<(hyper::header::HeaderName, String)> {
        let mut headers = vec![(HOST, self.address.authority.clone())];
        headers.extend(call.token.iter().map(|token| (AUTHORIZATION, format!("Bearer {token}"))));
        if call.method != "GET" {
            headers.push((CONTENT_TYPE, "application/json".into()));
            headers.push((CONTENT_LENGTH, call.body.len().to_string()));
        }
        headers
    }

    async fn open(&self) -> Result<Box<dyn Stream>, Broke> {
        let stream = self.address.connect().await?;
        stream.set_nodelay(true)?;
        if !self.address.secure {
            return Ok(Box::new(stream));
        }
        let name = ServerName::try_from(self.address.host.clone())?;
        Ok(Box::new(self.tls.connect(name, stream).await?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_is_loopback() {
        let is_loopback = |url| Address::parse(url).ok().map(|address| address.is_loopback());
        for own in ["http://127.0.0.1:1", "http://localhost/", "https://[::1]:2"] {
            assert_eq!(is_loopback(own), Some(true), "{own}");
        }
        for other in ["https://127.0.0.1.invalid", "https://localhost.invalid", "https://0.0.0.0"] {
            assert_eq!(is_loopback(other), Some(false), "{other}");
        }
        for refused in [
            "http://pay.invalid",
            "https://127.0.0.1@pay.invalid",
            "127.0.0.1:1",
            "http://127.0.0.1:99999",
            "http://127.0.0.1:1/path",
        ] {
            assert_eq!(is_loopback(refused), None, "{refused}");
        }
    }
}
