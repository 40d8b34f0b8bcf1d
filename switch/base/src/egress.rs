//! TCP connections to providers and webhooks, directly or through a proxy's tunnel.
//!
//! An error proves that no byte of a request was sent.

mod get;
mod public;

pub use get::get;
pub use public::is_public;

use crate::config::{Address, Proxy};
use crate::lookup::{TCP_DNS_WAIT, Target};
use http_body_util::Empty;
use hyper::body::Bytes;
use hyper::client::conn::http1::handshake;
use hyper::{Request, header};
use hyper_util::rt::TokioIo;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use tokio::net::TcpStream;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

/// A connector for one host, which remembers the IP address that worked last.
pub struct Egress {
    host: Address,
    /// The first hop: the proxy, or else the host.
    target: Target,
    proxy: Option<Proxy>,
}

/// Why there is no connection.
#[derive(Debug)]
pub struct EgressError {
    /// The step that failed.
    pub kind: EgressErrorKind,
    /// A human-readable description.
    pub message: String,
}

/// The step that failed. Behind a proxy, `Lookup` and `Refused` concern the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EgressErrorKind {
    /// The name did not resolve.
    Lookup,
    /// Nothing listens on the port.
    Refused,
    /// The deadline has passed.
    Timeout,
    /// The proxy was reached, and opened no tunnel.
    Tunnel,
    /// Any other error, such as a missing route.
    Other,
}

impl EgressErrorKind {
    fn with(self, message: impl ToString) -> EgressError {
        EgressError { kind: self, message: message.to_string() }
    }
}

impl From<io::Error> for EgressError {
    fn from(error: io::Error) -> Self {
        let kind = match error.kind() {
            io::ErrorKind::ConnectionRefused => EgressErrorKind::Refused,
            io::ErrorKind::TimedOut => EgressErrorKind::Timeout,
            _ => EgressErrorKind::Other,
        };
        kind.with(error)
    }
}

impl Egress {
    /// Creates a connector without a DNS lookup. Behind a proxy, the proxy resolves `host`.
    pub fn new(host: &str, port: u16, proxy: Option<&Proxy>) -> Self {
        let host = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => Address::Ip(SocketAddr::new(ip, port)),
            Err(_) => Address::Name { name: host.to_owned(), port },
        };
        let target = Target::new(proxy.map_or(&host, |proxy| &proxy.address).clone());
        Self { host, target, proxy: proxy.cloned() }
    }

    /// Connects and runs `handshake`. If either fails or hangs, tries the next IP address until the
    /// deadline.
    ///
    /// # Errors
    /// What went wrong at the last IP address.
    pub async fn connect<T, F>(
        &mut self,
        deadline: Instant,
        handshake: impl Fn(TcpStream) -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<T, String>>,
    {
        self.try_addresses(deadline, handshake).await.map_err(|error| error.message)
    }

    /// As [`Self::connect`], without a handshake.
    ///
    /// # Errors
    /// What went wrong at the last IP address.
    pub async fn dial(&mut self, deadline: Instant) -> Result<TcpStream, EgressError> {
        self.try_addresses(deadline, |tcp| std::future::ready(Ok(tcp))).await
    }

    async fn try_addresses<T, F>(
        &mut self,
        deadline: Instant,
        handshake: impl Fn(TcpStream) -> F,
    ) -> Result<T, EgressError>
    where
        F: Future<Output = Result<T, String>>,
    {
        let mut tried = Vec::new();
        loop {
            let dns_wait = TCP_DNS_WAIT.min(deadline.saturating_duration_since(Instant::now()) / 4);
            let found = timeout_at(deadline, self.target.next_within(dns_wait)).await;
            let ip = found
                .unwrap_or_else(|_| Err(format!("DNS lookup of {} timed out", self.target)))
                .map_err(|why| EgressErrorKind::Lookup.with(why))?;
            tried.push(ip);
            let attempt = async {
                handshake(self.open(ip).await?)
                    .await
                    .map_err(|why| EgressErrorKind::Other.with(why))
            };
            let outcome = self.run_attempt(deadline, &tried, pin!(attempt)).await;
            let error = match outcome {
                Ok(Ok(open)) => {
                    self.target.mark_connected();
                    return Ok(open);
                }
                Ok(Err(error)) => error,
                Err(_) => EgressErrorKind::Timeout.with("connection timed out"),
            };
            if !self.target.has_other_than(&tried) {
                let why = error.message;
                return Err(error.kind.with(match &self.proxy {
                    Some(_) => format!("{} through the proxy {}: {why}", self.host, self.target),
                    None => format!("{}: {why}", self.target),
                }));
            }
        }
    }

    /// Leaves half of the remaining time to other addresses, if any are known by then.
    async fn run_attempt<F: Future>(
        &self,
        deadline: Instant,
        tried: &[SocketAddr],
        mut attempt: Pin<&mut F>,
    ) -> Result<F::Output, Elapsed> {
        let half = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
        match timeout_at(half, &mut attempt).await {
            Err(_) if !self.target.has_other_than(tried) => timeout_at(deadline, attempt).await,
            outcome => outcome,
        }
    }

    /// Makes the next connection start with another IP address.
    pub fn skip_address(&mut self) {
        self.target.skip_address();
    }

    async fn open(&self, ip: SocketAddr) -> Result<TcpStream, EgressError> {
        let tcp = TcpStream::connect(ip).await?;
        tcp.set_nodelay(true)?;
        match &self.proxy {
            Some(proxy) => tunnel(tcp, proxy, &self.host)
                .await
                .map_err(|why| EgressErrorKind::Tunnel.with(why)),
            None => Ok(tcp),
        }
    }
}

/// Opens a tunnel through a proxy with CONNECT.
async fn tunnel(
    tcp: TcpStream,
    proxy: &Proxy,
    host: &Address,
) -> Result<TcpStream, Box<dyn std::error::Error + Send + Sync>> {
    let host = host.to_string();
    let mut request = Request::connect(&host).header(header::HOST, &host);
    if let Some(authorization) = proxy.authorization() {
        request = request.header(header::PROXY_AUTHORIZATION, authorization);
    }
    let request = request.body(Empty::<Bytes>::new())?;
    let (mut sender, connection) = handshake(TokioIo::new(tcp)).await?;
    let upgraded = async {
        let response = sender.send_request(request).await?;
        if !response.status().is_success() {
            return Err(format!("CONNECT returned {}", response.status()).into());
        }
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>(hyper::upgrade::on(response).await?)
    };
    // A failure of the connection shows in the request.
    let driven = async {
        drop(connection.with_upgrades().await);
        Ok(())
    };
    let (upgraded, ()) = tokio::try_join!(upgraded, driven)?;
    let parts = upgraded
        .downcast::<TokioIo<TcpStream>>()
        .map_err(|_| "the tunnel is not a TCP connection")?;
    match parts.read_buf.is_empty() {
        true => Ok(parts.io.into_inner()),
        false => Err("unexpected data after the CONNECT response".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lookup::FakeDns;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Connects through a proxy that sends `response` and then echoes. Returns the request that the
    /// proxy received, and the echo.
    async fn via_proxy(response: &'static str) -> (String, Result<u8, String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy =
            Proxy::try_from(format!("http://a:b@{}", listener.local_addr().unwrap())).unwrap();
        let request = tokio::spawn(async move {
            let (mut tcp, mut head) = (listener.accept().await.unwrap().0, Vec::new());
            while !head.ends_with(b"\r\n\r\n") {
                head.push(tcp.read_u8().await.unwrap());
            }
            tcp.write_all(response.as_bytes()).await.unwrap();
            if let Ok(byte) = tcp.read_u8().await {
                tcp.write_u8(byte).await.unwrap();
            }
            String::from_utf8(head).unwrap()
        });
        let handshake = |mut tcp: TcpStream| async move {
            tcp.write_u8(7).await.unwrap();
            Ok(tcp.read_u8().await.unwrap())
        };
        let deadline = Instant::now() + Duration::from_secs(60);
        let echo = Egress::new("pay.invalid", 443, Some(&proxy)).connect(deadline, handshake).await;
        (request.await.unwrap(), echo)
    }

    #[tokio::test]
    async fn a_tunnel_carries_bytes_and_its_host_is_not_looked_up() {
        let (request, echo) = via_proxy("HTTP/1.0 200 Connection established\r\n\r\n").await;
        assert!(request.starts_with("CONNECT pay.invalid:443 HTTP/1.1\r\n"), "{request}");
        assert!(request.contains("proxy-authorization: Basic YTpi\r\n"), "{request}");
        assert_eq!(echo, Ok(7));
    }

    #[tokio::test]
    async fn a_late_lookup_rescues_a_connection_to_a_silent_address() {
        let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let [old, new] = listeners.each_ref().map(|it| it.local_addr().unwrap());
        let dns = &FakeDns::new();
        dns.respond(&[old]).await;
        dns.expire(TCP_DNS_WAIT);
        let handshake = |tcp: TcpStream| async move {
            if tcp.peer_addr().unwrap() == old {
                dns.respond(&[new]).await;
                std::future::pending::<()>().await;
            }
            Ok(tcp.peer_addr().unwrap())
        };
        let mut egress = Egress { target: dns.target(), ..Egress::new("pay.test", 7, None) };
        let deadline = Instant::now() + Duration::from_secs(4);
        assert_eq!(egress.connect(deadline, handshake).await, Ok(new));
    }

    #[tokio::test]
    async fn a_rejected_tunnel_is_named() {
        let (_, echo) = via_proxy("HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n").await;
        assert!(echo.unwrap_err().ends_with("CONNECT returned 403 Forbidden"));
    }
}
