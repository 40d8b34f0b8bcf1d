//! Forwards a browser's request, with its session token, to the leader, so that any site's address
//! works. The leader verifies the token, so this site needs no write permission.

use super::neighbours::Neighbours;
use super::request::{ApiError, ApiResult, JSON, LARGE_BODY_MAX, read_body};
use crate::api::{ErrorBody, ErrorDetail};
use crate::client::{AdminRequest, ClientError, ELECTION_MAX, ELECTION_POLL};
use crate::control::ControlError;
use crate::finance::bills::upload;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use tokio::time::{Instant, sleep};

/// Executes a request here, or at the site that the handler names as the leader. Like the command
/// line, it retries during an election.
pub(crate) async fn at_leader(neighbours: &Neighbours, request: Request, next: Next) -> ApiResult {
    let (head, body) = request.into_parts();
    let body = match head.uri.path() {
        upload::PATH => upload::read(body).await?,
        _ => read_body(body, LARGE_BODY_MAX).await?,
    };
    let deadline = Instant::now() + ELECTION_MAX;
    loop {
        let local = Request::from_parts(head.clone(), body.clone().into());
        let mut response = next.clone().run(local).await;
        if let Some(leader) = error_detail(&response).and_then(|rejection| rejection.leader) {
            response = forward(neighbours, leader, &head, body.clone()).await.into_response();
        }
        let is_transient = |it: &ErrorDetail| matches!(&*it.code, "no_leader" | "site_unreachable");
        if !error_detail(&response).is_some_and(is_transient) || Instant::now() >= deadline {
            return Ok(response);
        }
        sleep(ELECTION_POLL).await;
    }
}

/// Executes a request here. If the response names a leader, adds its URL as `Location`.
pub(crate) async fn with_location(
    neighbours: &Neighbours,
    request: Request,
    next: Next,
) -> Response {
    let target = request.uri().path_and_query().cloned();
    let mut response = next.run(request).await;
    let address = error_detail(&response).and_then(|it| neighbours.address(it.leader?));
    if let Some((address, target)) = address.zip(target)
        && let Ok(location) = format!("https://{address}{target}").parse()
    {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

fn error_detail(response: &Response) -> Option<&ErrorDetail> {
    response.extensions().get()
}

/// Of the browser's headers, only `Authorization` is kept.
async fn forward(neighbours: &Neighbours, site: u16, head: &Parts, body: Bytes) -> ApiResult {
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    let token = head.headers.get(AUTHORIZATION);
    let request = AdminRequest { method: head.method.clone(), path, token, body };
    let sent = neighbours.forward(site, &request).await.map_err(|error| {
        let message = format!("site {site} must handle this request, but is unreachable: {error}");
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "site_unreachable", message)
    })?;
    let (status, body) = sent.map_err(|error| no_response(site, &error))?;
    let rejected = (!status.is_success()).then(|| serde_json::from_slice::<ErrorBody>(&body).ok());
    match rejected.flatten().map(|body| body.error) {
        Some(error) if matches!(&*error.code, "not_leader" | "no_leader") => {
            Err(ControlError::NoLeader.into())
        }
        _ => Ok((status, [(CONTENT_TYPE, JSON)], body).into_response()),
    }
}

/// The error for a request that was sent, and so must not be retried automatically.
fn no_response(site: u16, error: &ClientError) -> ApiError {
    let message = format!(
        "site {site} did not respond ({error}). The command may still take effect; check before \
         you retry"
    );
    ApiError::new(StatusCode::GATEWAY_TIMEOUT, "no_answer", message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, SiteConfig};
    use crate::init::{InitOptions, init};
    use crate::testing::StubNode;
    use crate::tls::{ALPN_ADMIN, Credentials};
    use hyper::server::conn::http1::Builder;
    use hyper_util::rt::TokioIo;
    use std::sync::{Arc, mpsc};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    /// Responds to reads and hangs up on changes. Reports each with the number of its connection.
    async fn serve(listener: TcpListener, tls: TlsAcceptor, seen: mpsc::Sender<String>) {
        for number in 1..u8::MAX {
            let stream = tls.accept(listener.accept().await.unwrap().0).await.unwrap();
            let seen = seen.clone();
            let respond = hyper::service::service_fn(move |it: Request<hyper::body::Incoming>| {
                seen.send(format!("{} {number}", it.method())).unwrap();
                let response = it.method().is_safe().then(|| StatusCode::OK.into_response());
                std::future::ready(response.ok_or(std::fmt::Error))
            });
            tokio::spawn(Builder::new().serve_connection(TokioIo::new(stream), respond));
        }
    }

    #[tokio::test]
    async fn reads_share_a_connection_and_a_change_is_sent_once_on_a_new_one() {
        let dir = tempfile::tempdir().unwrap();
        init(&InitOptions::for_test(dir.path(), 1)).unwrap();
        let mut config = Config::load(&dir.path().join("site-1.toml")).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let admin = Some(listener.local_addr().unwrap().into());
        let other = SiteConfig { id: 2, admin, ..config.sites[0].clone() };
        config.sites.push(other);
        let tls = Credentials::load(&config.admin.cert, &config.admin.key, &config.admin.ca);
        let tls = Arc::new(tls.unwrap().server(ALPN_ADMIN).unwrap());
        let (sender, seen) = mpsc::channel();
        let server = tokio::spawn(serve(listener, tls.into(), sender));
        let neighbours = Neighbours::new(&config, Arc::new(StubNode::default()));
        let failure = async |method: &str| {
            let head = hyper::Request::builder().method(method).body(()).unwrap().into_parts().0;
            forward(&neighbours, 2, &head, Bytes::new()).await.err().map(|error| error.code)
        };
        assert_eq!([failure("GET").await, failure("GET").await], [None, None]);
        assert_eq!(failure("POST").await, Some("no_answer"));
        server.abort();
        server.await.unwrap_err();
        assert_eq!(failure("POST").await, Some("site_unreachable"));
        assert_eq!(Vec::from_iter(seen.try_iter()), ["GET 1", "GET 1", "POST 2"]);
    }
}
