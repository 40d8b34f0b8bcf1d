//! A stand-in for a platform's login, which opens the merchant portal.
//!
//! A session's URL expires within a minute, so the sandbox prints the address of this server
//! instead. Each visit issues a session, and redirects to it.

use super::shops::{FIRST_SHOP, Shops};
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, LOCATION};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use loadgen_cluster::Deployment;
use loadgen_common::Failure;
use loadgen_simulators::web::keys::random_hex;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::rc::Rc;
use tokio::net::TcpListener;

/// The offset from the base port, after the phone's ports.
const PORT: u16 = 18;
/// The most that a session may refund of one payment, in minor units.
const REFUND_LIMIT: i64 = 5_000_000;

/// Sets `checkout.portal_key`, unless a resumed sandbox has it.
pub(super) fn enable(deployment: &Deployment) -> Result<(), Failure> {
    let config = deployment.read("http.toml")?;
    if config.contains("portal_key") {
        return Ok(());
    }
    deployment.write("portal.key", &random_hex::<32>())?;
    let with_key = "\n[checkout]\nportal_key = \"portal.key\"";
    deployment.write("http.toml", &config.replace("\n[checkout]", with_key))
}

pub(super) struct Portal {
    origin: String,
    shops: Rc<Shops>,
}

impl Portal {
    pub(super) async fn listen(port_base: u16, shops: Rc<Shops>) -> Result<Rc<Self>, Failure> {
        let address = format!("127.0.0.1:{}", port_base + PORT);
        let listener = TcpListener::bind(&address).await.map_err(|error| {
            Failure::environment(format_args!("cannot listen on {address}: {error}"))
        })?;
        let portal = Rc::new(Self { origin: format!("http://{address}"), shops });
        tokio::task::spawn_local(Rc::clone(&portal).serve(listener));
        Ok(portal)
    }

    pub(super) fn print(&self) {
        let origin = &self.origin;
        println!("Be the merchant. Each visit opens a new session of the merchant portal:");
        println!("  owner    {origin}/{FIRST_SHOP}");
        println!("  clerk    {origin}/{FIRST_SHOP}/harbour\n");
    }

    async fn serve(self: Rc<Self>, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            let portal = Rc::clone(&self);
            tokio::task::spawn_local(async move {
                let portal = &portal;
                let handler = service_fn(|request| async move {
                    Ok::<_, Infallible>(portal.respond(request.uri().path()).await)
                });
                // A browser that has left needs no response.
                drop(http1::Builder::new().serve_connection(TokioIo::new(stream), handler).await);
            });
        }
    }

    async fn respond(&self, path: &str) -> Response<Full<Bytes>> {
        let Some((merchant, request)) = session_request(&self.origin, path) else {
            return text(StatusCode::NOT_FOUND, "Open /MERCHANT or /MERCHANT/STORE.".to_owned());
        };
        let Some(issued) = self.shops.portal_session(merchant, &request).await else {
            return text(StatusCode::BAD_GATEWAY, "No session: are two sites running?".to_owned());
        };
        let Some(url) = issued["url"].as_str().and_then(|it| it.parse().ok()) else {
            return text(StatusCode::BAD_GATEWAY, format!("No session: {issued:#}"));
        };
        let mut response = text(StatusCode::SEE_OTHER, String::new());
        response.headers_mut().insert(LOCATION, url);
        response
    }
}

/// The merchant and the request for `/MERCHANT`, which is its owner, or `/MERCHANT/STORE`, a clerk.
fn session_request<'a>(origin: &str, path: &'a str) -> Option<(&'a str, Value)> {
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it))
    };
    let names = Vec::from_iter(path.trim_matches('/').split('/'));
    let mut request = match names[..] {
        [_] => json!({"user": "owner", "codes": true}),
        [_, store] => json!({"user": "clerk", "store": store}),
        _ => return None,
    };
    request["refund_limits"] =
        Value::from_iter(["CNY", "EUR", "HKD", "USD"].map(|it| (it, REFUND_LIMIT)));
    request["return_url"] = format!("{origin}{path}").into();
    names.iter().all(|name| is_name(name)).then_some((names[0], request))
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use super::session_request;

    #[test]
    fn a_path_names_a_merchant_and_at_most_one_store() {
        let (merchant, clerk) = session_request("http://a", "/M1/old-town").unwrap();
        assert_eq!((merchant, &clerk["store"]), ("M1", &"old-town".into()));
        assert_eq!(clerk["return_url"], "http://a/M1/old-town");
        assert!(clerk["codes"].is_null());
        for path in ["/", "/favicon.ico", "/../codes", "/M1//a", "/M1/a/b"] {
            assert_eq!(session_request("http://a", path), None, "{path}");
        }
    }
}
