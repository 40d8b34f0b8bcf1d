//! Connections to an HTTP or HTTPS server that is given by an address, a name or a URL.

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use loadgen_common::Failure;
use loadgen_common::tls::certificates;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// The longest response that is read, in bytes. The switch has the same limit for providers.
pub(super) const RESPONSE_MAX: usize = 256 << 10;
/// How long a DNS lookup is cached, because a load opens thousands of connections at once.
const LOOKUP_TTL: Duration = Duration::from_secs(1);
/// How long to try one address of a name before the next.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// An HTTP/1.1 connection, for one request at a time.
pub type Connection = SendRequest<Full<Bytes>>;
/// Why there is no response.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// A TCP connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// A server's scheme, host and port. Parsing does not resolve the name.
#[derive(Clone, Debug)]
pub struct Url {
    is_https: bool,
    authority: String,
    host: String,
    port: u16,
}

impl Url {
    /// Accepts `https://HOST[:PORT]`, and `http://HOST[:PORT]` with or without its scheme.
    pub fn parse(text: &str) -> Result<Self, String> {
        let invalid = || "expected HOST:PORT, http://HOST[:PORT] or https://HOST[:PORT]".to_owned();
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let uri: Uri = format!("{scheme}://{rest}").parse().map_err(|_| invalid())?;
        let is_https = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(invalid()),
        };
        let authority = uri.authority().ok_or_else(invalid)?;
        // What follows the host must be a port: `Uri` treats a malformed one as absent.
        let port = match authority.as_str().strip_prefix(authority.host()) {
            Some("") if is_https => 443,
            Some("") => 80,
            Some(_) => authority.port_u16().ok_or_else(invalid)?,
            None => return Err(invalid()),
        };
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let has_path = uri.path() != "/" || uri.query().is_some();
        if has_path || host.is_empty() || authority.as_str().contains('@') {
            return Err(invalid());
        }
        Ok(Self { is_https, authority: authority.to_string(), host, port })
    }

    /// Whether connections use TLS.
    pub fn is_https(&self) -> bool {
        self.is_https
    }

    /// Whether the server is on this machine.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// The host and port as they were given.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    async fn look_up(&self) -> io::Result<Vec<SocketAddr>> {
        if self.host != "localhost" {
            return Ok(lookup_host((&*self.host, self.port)).await?.collect());
        }
        // Bypass the resolver, so that `localhost` can never point to another machine.
        let own = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
        Ok(own.map(|ip| SocketAddr::new(ip, self.port)).into())
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.is_https { "https" } else { "http" }, self.authority)
    }
}

/// Opens connections to one server. It needs a `LocalSet`.
pub struct Server {
    url: Url,
    host: HeaderValue,
    tls: TlsConnector,
    /// The name that its certificate must have.
    name: String,
    /// The last lookup's result, which also serves while lookups fail.
    addresses: RefCell<Vec<SocketAddr>>,
    looked_up: Cell<Option<Instant>>,
    last_reached: Cell<Option<SocketAddr>>,
}

impl Server {
    /// Trusts the CAs in the PEM file `ca`, or else the system's and Mozilla's.
    pub fn new(url: Url, ca: Option<&Path>) -> Result<Self, Failure> {
        let mut roots = Self::roots(ca)?;
        if url.is_https && ca.is_none() {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        Self::trusting(url, roots)
    }

    /// The CAs in the PEM file `ca`, or else Mozilla's.
    pub fn roots(ca: Option<&Path>) -> Result<RootCertStore, Failure> {
        let Some(ca) = ca else {
            return Ok(RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() });
        };
        let mut roots = RootCertStore::empty();
        certificates(ca)?.into_iter().try_for_each(|ca| roots.add(ca)).map_err(unusable)?;
        Ok(roots)
    }

    /// Trusts exactly these CAs.
    pub fn trusting(url: Url, roots: RootCertStore) -> Result<Self, Failure> {
        let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(unusable)?;
        let config = builder.with_root_certificates(roots).with_no_client_auth();
        Self::with_tls(url.host.clone(), url, config)
    }

    /// Uses these TLS settings, and expects `name` in the server's certificate.
    pub fn with_tls(name: String, url: Url, config: ClientConfig) -> Result<Self, Failure> {
        Ok(Self {
            name,
            host: HeaderValue::from_str(&url.authority).map_err(Failure::usage)?,
            url,
            tls: Arc::new(config).into(),
            addresses: RefCell::default(),
            looked_up: Cell::default(),
            last_reached: Cell::default(),
        })
    }

    /// Returns the server's URL.
    pub fn url(&self) -> &Url {
        &self.url
    }

    /// Opens an HTTP connection. The caller must apply a timeout.
    pub async fn connect(&self) -> Result<Connection, Error> {
        let (sender, connection) = handshake(TokioIo::new(self.open().await?)).await?;
        // The request in flight reports any error of the connection.
        tokio::task::spawn_local(async move { drop(connection.await) });
        Ok(sender)
    }

    /// Sends a request with this server's `Host`, and reads the whole response.
    pub async fn send(
        &self,
        connection: &mut Connection,
        mut request: Request<Full<Bytes>>,
    ) -> Result<(StatusCode, Bytes), Error> {
        request.headers_mut().insert(HOST, self.host.clone());
        connection.ready().await?;
        let (head, body) = connection.send_request(request).await?.into_parts();
        Ok((head.status, Limited::new(body, RESPONSE_MAX).collect().await?.to_bytes()))
    }

    /// Opens a connection on which nothing has been sent yet.
    pub async fn open(&self) -> Result<Box<dyn Stream>, Error> {
        let stream = self.connect_tcp().await?;
        stream.set_nodelay(true)?;
        if !self.url.is_https {
            return Ok(Box::new(stream));
        }
        let name = ServerName::try_from(self.name.clone())?;
        Ok(Box::new(self.tls.connect(name, stream).await?))
    }

    async fn connect_tcp(&self) -> io::Result<TcpStream> {
        let mut addresses = self.addresses().await?;
        addresses.sort_by_key(|address| Some(*address) != self.last_reached.get());
        let last = addresses.pop().ok_or_else(|| io::Error::other("the name has no address"))?;
        for address in addresses {
            if let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                self.last_reached.set(Some(address));
                return Ok(stream);
            }
        }
        TcpStream::connect(last).await.inspect(|_| self.last_reached.set(Some(last)))
    }

    async fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        let is_known = !self.addresses.borrow().is_empty();
        if !is_known || self.looked_up.get().is_none_or(|at| at.elapsed() > LOOKUP_TTL) {
            self.looked_up.set(Some(Instant::now()));
            match self.url.look_up().await {
                Ok(found) => *self.addresses.borrow_mut() = found,
                Err(error) if !is_known => return Err(error),
                Err(_) => {}
            }
        }
        Ok(self.addresses.borrow().clone())
    }
}

fn unusable(error: rustls::Error) -> Failure {
    Failure::usage(format_args!("TLS: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_an_address_a_name_or_a_url() {
        for (text, host, port, shown) in [
            ("127.0.0.1:7406", "127.0.0.1", 7406, "http://127.0.0.1:7406"),
            ("[::1]:7406", "::1", 7406, "http://[::1]:7406"),
            ("pay.test", "pay.test", 80, "http://pay.test"),
            ("http://pay.test:8080/", "pay.test", 8080, "http://pay.test:8080"),
            ("https://pay.test", "pay.test", 443, "https://pay.test"),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!((&*url.host, url.port, &*url.to_string()), (host, port, shown));
        }
        for text in ["", ":80", "ftp://pay.test", "pay.test:x", "a@pay.test", "pay.test/v1", "::1"]
        {
            assert!(Url::parse(text).is_err(), "{text}");
        }
    }
}
