//! `loadgen phone`: lets a desktop browser pay as WeChat, Alipay or a phone's browser would.
//!
//! Each app is a reverse proxy for the checkout (`proxy`), so the switch needs no test mode. Paths
//! below `/phone/` are the app's own: its scanner, and the wallets' payment sheet (`wallet.js`). It
//! listens and connects only on loopback.

mod proxy;
mod wallets;

pub use wallets::Wallet;

use crate::web::client::HttpSender;
use crate::web::form::Form;
use crate::web::keys::random_hex;
use crate::web::message::Headers;
use crate::web::payer::offers::PAYER;
use crate::web::server::listen;
use crate::wechatpay;
use bytes::Bytes;
use clap::Args;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue, LOCATION};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use loadgen_common::{Failure, Stop};
use serde::Deserialize;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::TcpListener;

/// How the User-Agent of every app begins.
pub const MOBILE: &str = "Mozilla/5.0 (iPhone; CPU iPhone OS 17_5 like Mac OS X) \
    AppleWebKit/605.1.15 (KHTML, like Gecko) Mobile/15E148";
const WECHAT: &str = "wechat";
/// Each app, its title, and how its User-Agent ends.
const APPS: [(&str, &str, &str); 3] = [
    (WECHAT, "WeChat", "MicroMessenger/8.0.50(0x18003237) NetType/WIFI"),
    ("alipay", "Alipay", "AliApp(AP/10.6.20.6000) AlipayClient/10.6.20.6000"),
    ("browser", "Browser", "Safari/604.1"),
];
const SCRIPT: &str = "/phone/wallet.js";
/// The path prefix for a wallet's pages. The wallet's URL follows, without its `:/`.
const WALLET_PATH: &str = "/phone/to/";
/// A suffix of a payment link's path: the app scans what the desktop shows for that link.
const SCREEN: &str = "/screen";
const BODY_MAX: usize = 16 << 10;
/// The response timeout, which is longer than the checkout's own deadline.
const RESPONSE_MAX: Duration = Duration::from_secs(40);

/// Arguments of `loadgen phone`.
#[derive(Args, Clone, Debug)]
pub struct PhoneArgs {
    /// The switch's `checkout.url`, such as `http://127.0.0.1:7405`.
    #[arg(long, value_name = "URL")]
    pub checkout: String,
    /// The configuration of a simulated wallet. May be repeated.
    #[arg(long, value_name = "FILE", required = true)]
    pub wallet: Vec<PathBuf>,
    /// The first of its three ports. Default: any free ones.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=65_533))]
    pub port: Option<u16>,
}

struct App {
    name: &'static str,
    title: &'static str,
    origin: String,
    user_agent: String,
    payer: String,
    checkout: String,
    http: HttpSender,
    wallets: Vec<Wallet>,
}

/// A request of the payment sheet.
#[derive(Deserialize)]
struct Tap {
    offer: String,
    referer: String,
    /// The ID of the order to pay. Without it or `signs`, the offer is only opened.
    number: Option<String>,
    /// Whether the payer signs the offer's agreement, which has no payment.
    #[serde(default)]
    signs: bool,
}

/// Runs the command.
pub async fn run(args: &PhoneArgs, stop: &Stop) -> Result<(), Failure> {
    let apps = start(args).await?;
    let apps: Vec<_> = apps.iter().map(|(name, origin)| format!("{name} {origin}")).collect();
    println!("ready: {}", apps.join(" "));
    stop.notified().await;
    Ok(())
}

/// Serves the apps. Returns their names and origins.
pub async fn start(args: &PhoneArgs) -> Result<Vec<(&'static str, String)>, Failure> {
    let checkout = args.checkout.trim_end_matches('/');
    let address = checkout.strip_prefix("http://").and_then(|it| it.parse::<SocketAddr>().ok());
    if !address.is_some_and(|address| address.ip().is_loopback()) {
        return Err(Failure::usage("--checkout: expected http://127.0.0.1:PORT"));
    }
    let mut origins = Vec::new();
    for (index, (name, title, product)) in (0..).zip(APPS) {
        let port = args.port.map_or(0, |first| first + index);
        let (address, listener) = listen(([127, 0, 0, 1], port).into()).await?;
        let app = App {
            name,
            title,
            origin: format!("http://{address}"),
            user_agent: format!("{MOBILE} {product}"),
            payer: random_hex::<8>(),
            checkout: checkout.to_owned(),
            http: HttpSender::new(Vec::new(), None)?,
            wallets: args.wallet.iter().map(|path| Wallet::load(path)).collect::<Result<_, _>>()?,
        };
        origins.push((name, app.origin.clone()));
        tokio::task::spawn_local(Rc::new(app).serve(listener));
    }
    Ok(origins)
}

/// Sends one request with exactly these headers. Returns `None` if there is no response.
pub async fn request(
    http: &HttpSender,
    method: &str,
    url: &str,
    headers: Headers,
    body: impl Into<Bytes>,
) -> Option<Response<Bytes>> {
    let mut request = Request::builder().method(method).uri(url);
    for (name, value) in headers {
        request = request.header(name, value);
    }
    let request = request.body(Full::new(body.into())).ok()?;
    tokio::time::timeout(RESPONSE_MAX, http.fetch(request)).await.ok()?
}

impl App {
    async fn serve(self: Rc<Self>, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            let app = Rc::clone(&self);
            tokio::task::spawn_local(async move {
                let service = service_fn(|request| app.respond(request));
                drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await);
            });
        }
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        let failed = || error(StatusCode::BAD_GATEWAY, "The page cannot be opened".to_owned());
        Ok(self.route(request).await.unwrap_or_else(failed).map(Full::new))
    }

    async fn route(&self, request: Request<Incoming>) -> Option<Response<Bytes>> {
        let (head, body) = request.into_parts();
        let body = Limited::new(body, BODY_MAX).collect().await.ok()?.to_bytes();
        let query = head.uri.query().unwrap_or_default();
        match head.uri.path() {
            "/" | "/phone/scan" => self.scan(Form::parse(query.as_bytes())?.get("text")),
            SCRIPT => {
                Some(content("text/javascript; charset=utf-8", include_str!("phone/wallet.js")))
            }
            "/phone/tap" => {
                let tapped = self.tap(serde_json::from_slice(&body).ok()?).await;
                Some(tapped.unwrap_or_else(|why| error(StatusCode::CONFLICT, why)))
            }
            path if path.ends_with(wechatpay::AUTHORIZE) => self.authorize(query).await,
            path if path.starts_with(WALLET_PATH) => Some(self.page()),
            path if path.ends_with(SCREEN) => {
                self.scan_screen(path.strip_suffix(SCREEN)?, &head.headers).await
            }
            _ => self.forward(&head, body).await,
        }
    }

    /// Opens a link or a collection code. The page handles any other text.
    fn scan(&self, text: Option<&str>) -> Option<Response<Bytes>> {
        let path =
            text.and_then(|text| text.trim().strip_prefix(&self.checkout)?.strip_prefix('/'));
        let Some(path) = path else { return Some(self.page()) };
        // The desktop's cookies are sent only with paths below its link.
        let screen = if path.starts_with("c/") { SCREEN } else { "" };
        self.redirect(&format!("/{path}{screen}"))
    }

    /// Scans what this browser shows for a link: a wallet's own QR code, or else the link.
    async fn scan_screen(&self, link: &str, headers: &HeaderMap) -> Option<Response<Bytes>> {
        let cookies = headers.get("cookie").and_then(|it| it.to_str().ok()).unwrap_or_default();
        let (url, headers) =
            (format!("{}{link}/status", self.checkout), vec![("cookie", cookies.to_owned())]);
        let response = request(&self.http, "GET", &url, headers, "").await?;
        let status: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let Some(offer) = status["offer"]["text"].as_str() else { return self.redirect(link) };
        let mut form = Form::default();
        form.set("text", offer);
        self.redirect(&format!("/phone/scan?{}", form.encode()))
    }

    fn redirect(&self, path: &str) -> Option<Response<Bytes>> {
        let response = Response::builder().status(StatusCode::SEE_OTHER);
        response.header(LOCATION, format!("{}{path}", self.origin)).body(Bytes::new()).ok()
    }

    fn page(&self) -> Response<Bytes> {
        let page = include_str!("phone/page.html").replace("{name}", self.name);
        content("text/html; charset=utf-8", page.replace("{title}", self.title))
    }

    async fn authorize(&self, query: &str) -> Option<Response<Bytes>> {
        let wallet = self.wallets.iter().find(|wallet| *wallet.kind == wechatpay::KIND)?;
        let url = format!("{}{}?{query}", wallet.origin, wechatpay::AUTHORIZE);
        self.adapt(request(&wallet.http, "GET", &url, self.identity(&self.payer), "").await?)
    }

    async fn tap(
        &self,
        Tap { offer, referer, number, signs }: Tap,
    ) -> Result<Response<Bytes>, String> {
        let opens = |wallet: &&Wallet| wallet.recognises(&offer) && self.can_open(wallet, &offer);
        let wallet = self.wallets.iter().find(opens).ok_or("This app cannot open that")?;
        if let Some(number) = number {
            return wallet.pay(&number).await.map(|()| content("application/json", "{}"));
        }
        // A payer can sign a plan only once, and one phone must serve for many members.
        let is_new_payer = wechatpay::is_offer_to_sign(offer.as_bytes());
        let payer = if is_new_payer { random_hex::<8>() } else { self.payer.clone() };
        let headers = [self.identity(&payer), vec![("referer", referer)]].concat();
        if signs {
            return wallet.sign(&offer, headers).await.map(|()| content("application/json", "{}"));
        }
        let cashier = serde_json::json!(wallet.open(&offer, headers).await?);
        Ok(content("application/json", self.rewrite_urls(&cashier.to_string())))
    }

    /// Wallets block each other, and a browser opens only web addresses.
    fn can_open(&self, wallet: &Wallet, offer: &str) -> bool {
        match self.name {
            "browser" => offer.starts_with("http"),
            name => wallet.kind.name.starts_with(name),
        }
    }

    fn identity(&self, payer: &str) -> Headers {
        vec![("user-agent", self.user_agent.clone()), (PAYER, payer.to_owned())]
    }
}

fn content(media_type: &'static str, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

fn error(status: StatusCode, text: String) -> Response<Bytes> {
    let mut response = content("text/plain; charset=utf-8", text);
    *response.status_mut() = status;
    response
}
