//! An HTTP client for callbacks to merchants, and for single requests to a deployment's servers.
//!
//! Sends only to loopback addresses and to hosts that the configuration names, so that a test
//! cannot leak payments to third parties.

use super::message::Headers;
use super::server::https;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST, USER_AGENT};
use hyper::{Method, Request, Response, Uri};
use hyper_util::rt::TokioIo;
use loadgen_common::Failure;
use rustls::pki_types::ServerName;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a response's body, in bytes.
const RESPONSE_MAX: usize = 64 << 10;

/// An HTTP client that opens one connection for each request.
pub struct HttpSender {
    hosts: Vec<String>,
    tls: Option<TlsConnector>,
}

impl HttpSender {
    /// Creates a client that trusts the roots in `ca`. Without them, HTTPS URLs are unreachable.
    pub fn new(hosts: Vec<String>, ca: Option<&Path>) -> Result<Self, Failure> {
        let tls = ca.map(https::client).transpose()?;
        Ok(Self { hosts, tls: tls.map(|config| TlsConnector::from(Arc::new(config))) })
    }

    /// Sends a POST. Returns the response's status and body, or `None` if none arrives in time.
    pub(crate) async fn post(
        &self,
        url: &str,
        headers: Headers,
        body: &str,
    ) -> Option<(u16, Bytes)> {
        self.request((Method::POST, url), headers, body).await
    }

    /// As [`Self::post`], with any method.
    pub async fn request(
        &self,
        target: (Method, &str),
        headers: Headers,
        body: &str,
    ) -> Option<(u16, Bytes)> {
        tokio::time::timeout(TIMEOUT, self.send(target, headers, body)).await.ok().flatten()
    }

    async fn send(
        &self,
        (method, url): (Method, &str),
        headers: Headers,
        body: &str,
    ) -> Option<(u16, Bytes)> {
        let uri: Uri = url.parse().ok()?;
        let mut request = Request::builder()
            .method(method)
            .uri(uri.path())
            .header(HOST, uri.authority()?.as_str())
            .header(CONNECTION, "close")
            .header(USER_AGENT, "Mozilla/4.0");
        for (name, value) in headers {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(Bytes::copy_from_slice(body.as_bytes()))).ok()?;
        let response = self.fetch(&uri, request).await?;
        Some((response.status().as_u16(), response.into_body()))
    }

    /// Sends a request as it is to the server of `uri`, without a time limit.
    pub(crate) async fn fetch(
        &self,
        uri: &Uri,
        request: Request<Full<Bytes>>,
    ) -> Option<Response<Bytes>> {
        let host = uri.host()?.trim_matches(['[', ']']);
        if !self.may_reach(host) {
            return None;
        }
        let secure = uri.scheme_str() == Some("https");
        let port = uri.port_u16().unwrap_or(if secure { 443 } else { 80 });
        let stream = TcpStream::connect((host, port)).await.ok()?;
        if !secure {
            return exchange(stream, request).await;
        }
        let name = ServerName::try_from(host.to_owned()).ok()?;
        exchange(self.tls.as_ref()?.connect(name, stream).await.ok()?, request).await
    }

    fn may_reach(&self, host: &str) -> bool {
        host == "localhost"
            || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
            || self.hosts.iter().any(|known| known == host)
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    request: Request<Full<Bytes>>,
) -> Option<Response<Bytes>> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.ok()?;
    // The task ends with the connection, and `sender` reports its errors.
    tokio::task::spawn_local(async move { drop(connection.await) });
    let response = sender.send_request(request).await.ok()?;
    let (head, body) = response.into_parts();
    // Only a complete response counts.
    let body = Limited::new(body, RESPONSE_MAX).collect().await.ok()?;
    Some(Response::from_parts(head, body.to_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};

    #[tokio::test]
    async fn a_callback_reaches_only_a_listed_host_and_has_no_query() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        // The resolver reads this host as 127.0.0.1, but to the client it is a name.
        let host = format!("127.1:{}", listener.local_addr().unwrap().port());
        let url = format!("http://{host}/notify?a=1");
        let server = std::thread::spawn(move || {
            let mut tcp = listener.accept().unwrap().0;
            let lines = BufReader::new(&tcp).lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            tcp.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
            head
        });
        for (hosts, expected) in [(vec![], None), (vec!["127.1".to_owned()], Some(204))] {
            let (http, tasks) =
                (HttpSender::new(hosts, None).unwrap(), tokio::task::LocalSet::new());
            let response = tasks.run_until(http.post(&url, Headers::new(), "")).await;
            assert_eq!(response.map(|(status, _)| status), expected);
        }
        let head = server.join().unwrap();
        assert_eq!(head[0], "POST /notify HTTP/1.1");
        assert!(head.contains(&format!("host: {host}")), "{head:?}");
    }
}
