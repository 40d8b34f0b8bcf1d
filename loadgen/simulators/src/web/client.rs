//! An HTTP client for callbacks to merchants, and for single requests to a deployment's servers.
//!
//! Sends only to loopback addresses and to hosts that the configuration names, so that a test
//! cannot leak payments to third parties.

use super::message::Headers;
use super::server::https;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{CONNECTION, USER_AGENT};
use hyper::{Method, Request, Response};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use loadgen_common::Failure;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a response's body, in bytes.
const RESPONSE_MAX: usize = 64 << 10;

/// An HTTP client that opens one connection for each request, and so never repeats one.
pub struct HttpSender {
    hosts: Vec<String>,
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
}

impl HttpSender {
    /// Creates a client that trusts the roots in `ca`. Without them, HTTPS URLs are unreachable.
    pub fn new(hosts: Vec<String>, ca: Option<&Path>) -> Result<Self, Failure> {
        let tls = HttpsConnectorBuilder::new().with_tls_config(https::client(ca)?);
        let connector = tls.https_or_http().enable_http1().build();
        let client =
            Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector);
        Ok(Self { hosts, client })
    }

    /// Sends a POST without the URL's query. Returns the response's status and body, or `None` if
    /// none arrives in time.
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
        (method, url): (Method, &str),
        headers: Headers,
        body: &str,
    ) -> Option<(u16, Bytes)> {
        let mut request = Request::builder()
            .method(method)
            .uri(url.split('?').next()?)
            .header(CONNECTION, "close")
            .header(USER_AGENT, "Mozilla/4.0");
        for (name, value) in headers {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(Bytes::copy_from_slice(body.as_bytes()))).ok()?;
        let response = tokio::time::timeout(TIMEOUT, self.fetch(request)).await.ok()??;
        Some((response.status().as_u16(), response.into_body()))
    }

    /// Sends a request with only `Host` added, and without a time limit.
    pub(crate) async fn fetch(&self, request: Request<Full<Bytes>>) -> Option<Response<Bytes>> {
        if !self.may_reach(request.uri().host()?.trim_matches(['[', ']'])) {
            return None;
        }
        let (head, body) = self.client.request(request).await.ok()?.into_parts();
        // Only a complete response counts.
        let body = Limited::new(body, RESPONSE_MAX).collect().await.ok()?;
        Some(Response::from_parts(head, body.to_bytes()))
    }

    fn may_reach(&self, host: &str) -> bool {
        host == "localhost"
            || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
            || self.hosts.iter().any(|known| known == host)
    }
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
            let http = HttpSender::new(hosts, None).unwrap();
            let response = http.post(&url, Headers::new(), "").await;
            assert_eq!(response.map(|(status, _)| status), expected);
        }
        let head = server.join().unwrap();
        assert_eq!(head[0], "POST /notify HTTP/1.1");
        assert!(head.contains(&format!("host: {host}")), "{head:?}");
    }
}
