//! The shops' webhook receiver, which verifies Standard Webhooks signatures and counts events.

use super::shops;
use aws_lc_rs::hmac;
use bytes::Bytes;
use data_encoding::BASE64;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use loadgen_common::Failure;
use loadgen_simulators::web::keys::random_hex;
use serde_json::Value;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::net::IpAddr;
use std::rc::Rc;
use tokio::net::TcpListener;

/// The maximum body length in bytes.
const BODY_MAX: usize = 64 << 10;

/// Validates `--webhook` by the HTTP API server's rules, before any site has started.
pub(super) fn parse_url(text: &str) -> Result<String, &'static str> {
    const EXPECTED: &str = "expected http://127.0.0.1:PORT/PATH or https://HOST/PATH";
    let url: Uri = text.parse().map_err(|_| EXPECTED)?;
    let authority = url.authority().ok_or(EXPECTED)?;
    let address = authority.host().trim_matches(['[', ']']).parse::<IpAddr>();
    let is_allowed = match url.scheme_str() {
        Some("https") => true,
        Some("http") => address.is_ok_and(|address| address.is_loopback()),
        _ => false,
    };
    if !is_allowed || authority.as_str().contains('@') || text.contains(['"', '\\']) {
        return Err(EXPECTED);
    }
    Ok(text.to_owned())
}

pub(crate) struct Webhook {
    pub(crate) url: String,
    pub(crate) secret: String,
    receiver: Rc<Receiver>,
}

type Handler = Box<dyn Fn(&[u8])>;

struct Receiver {
    keys: RefCell<Vec<hmac::Key>>,
    received: Cell<u64>,
    handler: Handler,
    /// The merchant whose refund events get no response.
    hanging: RefCell<Option<String>>,
}

impl Webhook {
    /// Listens on a free loopback port.
    pub(super) async fn listen() -> Result<Self, Failure> {
        Self::listen_with(show).await
    }

    /// Passes the body of each event with a valid signature to `handler`.
    pub(crate) async fn listen_with(handler: impl Fn(&[u8]) + 'static) -> Result<Self, Failure> {
        let failed =
            |error| Failure::environment(format_args!("cannot open a port for webhooks: {error}"));
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(failed)?;
        let url = format!("http://{}/payswitch", listener.local_addr().map_err(failed)?);
        let secret = random_hex::<16>().into_bytes();
        let key = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        let receiver = Rc::new(Receiver {
            keys: RefCell::new(vec![key]),
            received: Cell::new(0),
            handler: Box::new(handler),
            hanging: RefCell::default(),
        });
        tokio::task::spawn_local(Rc::clone(&receiver).serve(listener));
        Ok(Self { url, secret: format!("whsec_{}", BASE64.encode(&secret)), receiver })
    }

    /// Also accepts the signatures of a stored webhook's secret.
    pub(crate) fn accept(&self, secret: &str) -> Result<(), Failure> {
        let bytes = BASE64.decode(secret.trim_start_matches("whsec_").as_bytes());
        let bytes = bytes.map_err(|_| Failure::environment("a webhook's secret is not Base64"))?;
        self.receiver.keys.borrow_mut().push(hmac::Key::new(hmac::HMAC_SHA256, &bytes));
        Ok(())
    }

    /// From now on, this merchant's refund events get no response.
    pub(crate) fn hang_on_refunds_of(&self, merchant: Option<&str>) {
        self.receiver.hanging.replace(merchant.map(str::to_owned));
    }

    /// Returns the number of events received with a valid signature.
    pub(super) fn received(&self) -> u64 {
        self.receiver.received.get()
    }
}

impl Receiver {
    async fn serve(self: Rc<Self>, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            let receiver = Rc::clone(&self);
            tokio::task::spawn_local(async move {
                let service = service_fn(|request| receiver.respond(request));
                // The HTTP API server redelivers events that are lost on a broken connection.
                drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await);
            });
        }
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Empty<Bytes>>, Infallible> {
        let (head, body) = request.into_parts();
        let body = Limited::new(body, BODY_MAX).collect().await.map(|body| body.to_bytes());
        let mut response = Response::new(Empty::new());
        match body.ok().filter(|body| self.is_signed(&head.headers, body)) {
            Some(body) if self.hangs_on(&body) => std::future::pending().await,
            Some(body) => {
                self.received.set(self.received.get() + 1);
                (self.handler)(&body);
            }
            None => *response.status_mut() = StatusCode::UNAUTHORIZED,
        }
        Ok(response)
    }

    fn hangs_on(&self, body: &[u8]) -> bool {
        self.hanging.borrow().as_deref().is_some_and(|merchant| {
            let event: Value = serde_json::from_slice(body).unwrap_or_default();
            event["type"] == "refund.success" && event["data"]["mch_id"] == merchant
        })
    }

    fn is_signed(&self, headers: &HeaderMap, body: &[u8]) -> bool {
        let header = |name| headers.get(name).map_or(&[][..], |value| value.as_bytes());
        let signed = [header("webhook-id"), header("webhook-timestamp"), body].join(&b'.');
        let signatures = header("webhook-signature").split(|byte| *byte == b' ');
        signatures.filter_map(|signature| BASE64.decode(signature.strip_prefix(b"v1,")?).ok()).any(
            |signature| {
                self.keys.borrow().iter().any(|key| hmac::verify(key, &signed, &signature).is_ok())
            },
        )
    }
}

/// Prints an event if it is about a payment that the user made.
fn show(body: &[u8]) {
    let message: Value = serde_json::from_slice(body).unwrap_or_default();
    let text = |at| message.pointer(at).and_then(Value::as_str).unwrap_or_default();
    let order_id = text("/data/out_trade_no");
    if !order_id.starts_with(shops::SALE_PREFIX) {
        println!("webhook: {} {} {order_id}", text("/type"), text("/data/mch_id"));
    }
}

#[cfg(test)]
mod tests {
    use super::parse_url;

    #[test]
    fn a_webhook_url_is_https_or_numeric_loopback() {
        for url in ["http://127.0.0.1:8000/webhook", "http://[::1]:8000", "https://localhost/a"] {
            assert_eq!(parse_url(url), Ok(url.to_owned()));
        }
        for url in ["", "127.0.0.1:80", "http://localhost/", "http://a@[::1]/", "http://[::1]/\""] {
            assert!(parse_url(url).is_err(), "{url}");
        }
    }
}
