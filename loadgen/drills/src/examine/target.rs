//! An HTTP client for the provider under examination. Each request has its own connection.

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST};
use loadgen_common::Failure;
pub(super) use loadgen_load::http::server::Error as Broke;
use loadgen_load::http::server::{Server, Url};
use std::path::Path;
use tokio::io::AsyncWriteExt;

/// Parses the provider's URL, which needs its scheme.
pub(super) fn parse(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).ok().filter(|_| text.contains("://"));
    let url = url.ok_or("expected https://HOST[:PORT] or http://127.0.0.1:PORT")?;
    if !url.is_https() && !url.is_loopback() {
        return Err("http:// would show the token to the network; use https://".into());
    }
    Ok(url)
}

/// A request of the switch.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) token: Option<String>,
    pub(super) body: String,
}

pub(super) struct Target {
    server: Server,
}

impl Target {
    /// Trusts the CAs in `ca`, or else the public ones.
    pub(super) fn new(url: Url, ca: Option<&Path>) -> Result<Self, Failure> {
        Ok(Self { server: Server::trusting(url, Server::roots(ca)?)? })
    }

    /// Sends a request, and returns the response's HTTP status and body.
    pub(super) async fn exchange(&self, call: &Call) -> Result<(u16, Bytes), Broke> {
        let mut request = Request::builder().method(call.method).uri(&call.path);
        for (name, value) in self.headers(call) {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(Bytes::from(call.body.clone())))?;
        let (status, body) = self.server.send(&mut self.server.connect().await?, request).await?;
        Ok((status.as_u16(), body))
    }

    /// Sends a whole request and hangs up, like a site that crashes.
    pub(super) async fn hang_up(&self, call: &Call) -> Result<(), Broke> {
        let mut text = format!("{} {} HTTP/1.1\r\n", call.method, call.path);
        for (name, value) in self.headers(call) {
            text += &format!("{name}: {value}\r\n");
        }
        let mut stream = self.server.open().await?;
        stream.write_all(format!("{text}\r\n{}", call.body).as_bytes()).await?;
        Ok(stream.shutdown().await?)
    }

    fn headers(&self, call: &Call) -> Vec<(hyper::header::HeaderName, String)> {
        let mut headers = vec![(HOST, self.server.url().authority().to_owned())];
        headers.extend(call.token.iter().map(|token| (AUTHORIZATION, format!("Bearer {token}"))));
        if call.method != "GET" {
            headers.push((CONTENT_TYPE, "application/json".into()));
            headers.push((CONTENT_LENGTH, call.body.len().to_string()));
        }
        headers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_is_loopback() {
        let is_loopback = |url| parse(url).ok().map(|address| address.is_loopback());
        for own in ["http://127.0.0.1:1", "http://localhost/", "https://[::1]:2"] {
            assert_eq!(is_loopback(own), Some(true), "{own}");
        }
        for other in ["https://127.0.0.1.invalid", "https://localhost.invalid", "https://0.0.0.0"] {
            assert_eq!(is_loopback(other), Some(false), "{other}");
        }
        for rejected in [
            "http://pay.invalid",
            "https://127.0.0.1@pay.invalid",
            "127.0.0.1:1",
            "http://127.0.0.1:99999",
            "http://127.0.0.1:1/path",
        ] {
            assert_eq!(is_loopback(rejected), None, "{rejected}");
        }
    }
}
