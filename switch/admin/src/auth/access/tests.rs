//! Tests access control over real connections, for every route in the table.

mod listed;
mod proxies;
mod recent;
mod staff;

use super::Access;
use crate::api::{LinkRequest, LoginLink, SessionRole};
use crate::auth::session::{SessionStatement, now_ms};
use crate::routes::table;
use crate::testing::{Site, site};
use crate::tls::{ALPN_ADMIN, AdminTls, Credentials};
use axum::http::Method;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use SessionRole::{Operator, Viewer};

/// The `POST`s that change nothing. A new one belongs here only if a viewer may send it.
const HARMLESS_POSTS: [&str; 10] = [
    "/v1/session/link",
    LOGINS[0],
    LOGINS[1],
    LOGINS[2],
    "/v1/route",
    "/v1/account/try",
    "/v1/bills/fetch",
    "/v1/books/tallies",
    "/v1/merchants/names",
    "/v1/payments/refunded",
];
const LOGINS: [&str; 3] = ["/v1/session", "/v1/session/challenge", "/v1/session/passkey"];

#[derive(Clone, Copy, Debug)]
enum Port {
    Loopback,
    Console,
    /// `admin.tls_listen`, with the certificate of this name.
    Certificate(&'static str),
}

/// Sends requests as a browser does.
#[derive(Clone)]
struct User<'a> {
    site: &'a Site,
    port: Port,
    headers: String,
}

#[derive(Debug)]
struct TestResponse {
    status: u16,
    /// Head and body.
    text: String,
}

impl TestResponse {
    fn json(&self) -> Value {
        serde_json::from_str(self.text.split_once("\r\n\r\n").unwrap().1).unwrap_or_default()
    }

    fn rejection(&self) -> (u16, String) {
        (self.status, self.json()["error"]["code"].as_str().unwrap_or_default().to_owned())
    }
}

impl<'a> User<'a> {
    fn at(site: &'a Site, port: Port) -> Self {
        Self { site, port, headers: "host: localhost\r\n".to_owned() }
    }

    fn with(mut self, header: &str) -> Self {
        self.headers += &format!("{header}\r\n");
        self
    }

    fn with_host(mut self, host: &str) -> Self {
        self.headers = self.headers.replace("host: localhost", &format!("host: {host}"));
        self
    }

    /// Adds the token of a new session.
    fn session(self, name: &str, role: SessionRole) -> Self {
        let token = token(self.site, name, role, now_ms());
        self.with(&format!("authorization: Bearer {token}"))
    }

    fn get(&self, path: &str) -> TestResponse {
        self.send(&Method::GET, path, "")
    }

    fn post(&self, path: &str, body: &Value) -> TestResponse {
        self.send(&Method::POST, path, &body.to_string())
    }

    fn send(&self, method: &Method, path: &str, body: &str) -> TestResponse {
        let request = format!(
            "{method} {path} HTTP/1.1\r\n{}connection: close\r\ncontent-length: {}\r\n\r\n{body}",
            self.headers,
            body.len()
        );
        let (server, request) = (&self.site.server, request.as_bytes());
        let text = match self.port {
            Port::Loopback => self.site.plain(request),
            // The console asks for no certificate, so this one is not sent.
            Port::Console => over_tls(self.site, server.console_address(), "admin", request),
            Port::Certificate(name) => over_tls(self.site, server.tls_address(), name, request),
        };
        TestResponse { status: text[9..12].parse().unwrap(), text }
    }
}

fn over_tls(site: &Site, at: Option<std::net::SocketAddr>, name: &str, request: &[u8]) -> String {
    let tls = Arc::new(credentials(site, name).client(ALPN_ADMIN).unwrap());
    let tls = rustls::ClientConnection::new(tls, "localhost".try_into().unwrap()).unwrap();
    let socket = TcpStream::connect(at.unwrap()).unwrap();
    socket.set_nodelay(true).unwrap();
    let mut stream = rustls::StreamOwned::new(tls, socket);
    stream.write_all(request).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn credentials(site: &Site, name: &str) -> Credentials {
    let [cert, key] = ["pem", "key"].map(|end| site.dir.path().join(format!("certs/{name}.{end}")));
    Credentials::load(&cert, &key, &site.config.admin.ca).unwrap()
}

fn token(site: &Site, name: &str, role: SessionRole, begins_ms: u64) -> String {
    let statement = SessionStatement::new((name, role), site.config.cluster, begins_ms, 8).unwrap();
    statement.sign(&credentials(site, name)).unwrap()
}

fn rejected(status: u16, code: &str) -> (u16, String) {
    (status, code.to_owned())
}

/// The rows of the table, with a value for each parameter of a path.
fn rows(wanted: impl Fn(&Method, &str, Access) -> bool) -> Vec<(Method, String)> {
    let rows = table().rows.into_iter().filter(|(method, path, it)| wanted(method, path, *it));
    let rows: Vec<_> =
        rows.map(|(method, path, _)| (method, path.replace(['{', '}'], ""))).collect();
    assert!(!rows.is_empty());
    rows
}

fn decision(success: bool, note: &str) -> Value {
    json!({ "mch": "M1", "out_trade_no": "1", "success": success, "note": note })
}

#[test]
fn only_operators_test_an_account_from_another_host() {
    let (site, request) = (site(), json!({ "service": "alipay", "account": "1" }));
    let is_denied = |user: User<'_>| user.post("/v1/account/try", &request).status == 403;
    assert!(is_denied(User::at(&site, Port::Console).session("viewer", Viewer)));
    assert!(!is_denied(User::at(&site, Port::Console).session("admin", Operator)));
    assert!(is_denied(User::at(&site, Port::Certificate("viewer"))));
}

#[test]
fn only_operators_pass_a_route_that_changes_something() {
    let site = site();
    let others = [
        User::at(&site, Port::Certificate("viewer")),
        User::at(&site, Port::Certificate("site-1")),
        User::at(&site, Port::Certificate("gw-1")),
        // A certificate adds no rights to a token, and only a site may forward tokens.
        User::at(&site, Port::Certificate("site-1")).session("viewer", Viewer),
        User::at(&site, Port::Certificate("gw-1")).session("admin", Operator),
        User::at(&site, Port::Loopback).session("viewer", Viewer),
        User::at(&site, Port::Loopback).session("admin", Viewer),
        User::at(&site, Port::Console).session("admin", Viewer),
    ];
    let operators = [
        User::at(&site, Port::Certificate("admin")),
        User::at(&site, Port::Certificate("site-1")).session("admin", Operator),
        User::at(&site, Port::Loopback).session("admin", Operator),
        User::at(&site, Port::Console).session("admin", Operator),
    ];
    // Select routes by method, not by their declared access level.
    for (method, path) in rows(|it, path, _| it != Method::GET && !HARMLESS_POSTS.contains(&path)) {
        if ["/v1/shops/mch_id", "/v1/staff/recover"].contains(&path.as_str()) {
            // These need an HTTP API server, which `gw-1` is not, or a recovery certificate.
            for user in others.iter().chain(&operators) {
                assert_eq!(user.send(&method, &path, "no JSON").status, 403, "{:?}", user.port);
            }
            continue;
        }
        for user in &others {
            let response = user.send(&method, &path, "{}");
            assert_eq!(response.rejection(), rejected(403, "wrong_role"), "{path} {:?}", user.port);
        }
        for user in &operators {
            let response = user.send(&method, &path, "no JSON");
            assert_eq!(
                response.rejection(),
                rejected(400, "bad_request"),
                "{path} {:?}",
                user.port
            );
        }
    }
    assert_eq!(site.commands(), 0);
}

#[test]
fn without_a_session_only_the_open_routes_are_served() {
    let site = site();
    let (loopback, console) = (User::at(&site, Port::Loopback), User::at(&site, Port::Console));
    let open =
        ["/ready", "/status", "/alarms", "/metrics", "/v1/receipt-keys", "/v1/live", "/v1/sample"];
    for (method, path) in rows(|_, path, _| !open.contains(&path) && !LOGINS.contains(&path)) {
        let response = loopback.send(&method, &path, "");
        assert_eq!(response.rejection(), rejected(403, "client_certificate_required"), "{path}");
    }
    for (method, path) in rows(|method, path, _| method == Method::GET || !LOGINS.contains(&path)) {
        let response = console.send(&method, &path, "");
        assert_eq!(response.rejection(), rejected(401, "login_required"), "{path}");
    }
    let page = console.clone().with("accept: text/html").get("/");
    assert!(page.text.contains("content-security-policy: default-src 'none'"), "{page:?}");
    assert_eq!(console.session("viewer", Viewer).get("/v1/live").status, 200);
    let probe = loopback.with_host("probe.example").with("authorization: Bearer of-prometheus");
    for path in ["/", "/ready", "/status", "/alarms", "/metrics", "/v1/live", "/v1/sample"] {
        assert_eq!(probe.get(path).status, 200, "{path}");
    }
}

#[test]
fn sites_read_only_lists_and_gateways_only_their_own_routes() {
    let site = site();
    for (name, own) in
        [("site-1", &[Access::Lists, Access::Sites][..]), ("gw-1", &[Access::Gateways][..])]
    {
        let user = User::at(&site, Port::Certificate(name));
        let closed =
            |access| ![Access::Login, Access::Local].contains(&access) && !own.contains(&access);
        for (method, path) in rows(|_, _, access| closed(access)) {
            let response = user.send(&method, &path, "");
            assert_eq!(response.rejection(), rejected(403, "wrong_role"), "{name} {path}");
        }
    }
    assert_eq!(User::at(&site, Port::Certificate("site-1")).get("/v1/in-doubt").status, 200);
}

#[test]
fn only_sites_read_backups() {
    let site = site();
    let own = User::at(&site, Port::Certificate("site-1"));
    let others = [
        User::at(&site, Port::Certificate("admin")),
        User::at(&site, Port::Certificate("viewer")),
        own.clone().session("admin", Operator),
    ];
    for (_, path) in rows(|_, path, _| path.starts_with("/v1/backup/")) {
        assert_ne!(own.get(&path).status, 403, "{path}");
        for user in &others {
            assert_eq!(user.get(&path).rejection(), rejected(403, "wrong_role"), "{path}");
        }
    }
}

#[test]
fn a_link_logs_in_once_and_only_its_signer_gets_one() {
    let site = site();
    let request = LinkRequest { token: token(&site, "admin", Operator, now_ms()) };
    let link: LoginLink = site.operator().post("/v1/session/link", &request).unwrap();
    let (plain, console) = (site.server.plain_address(), site.server.console_address().unwrap());
    assert_eq!(link.url, format!("http://localhost:{}/#login={}", plain.port(), link.code));
    assert_eq!(
        link.console_url,
        Some(format!("https://127.0.0.1:{}/#login={}", console.port(), link.code))
    );
    let (browser, code) = (User::at(&site, Port::Console), json!({ "code": link.code }));
    assert_eq!(browser.post("/v1/session", &code).json()["token"], request.token);
    assert_eq!(browser.post("/v1/session", &code).rejection(), rejected(401, "wrong_code"));
    let browser = browser.with(&format!("authorization: Bearer {}", request.token));
    let me = browser.get("/v1/session");
    assert_eq!((&me.json()["name"], &me.json()["role"]), (&json!("admin"), &json!("operator")));
    assert!(me.text.contains("content-security-policy: default-src 'none'"), "{me:?}");

    let request = json!({ "token": request.token });
    assert_eq!(browser.post("/v1/session/link", &request).status, 403);
    let colleague = User::at(&site, Port::Certificate("admin-2"));
    assert_eq!(
        colleague.post("/v1/session/link", &request).rejection(),
        rejected(401, "bad_session")
    );
}

#[test]
fn wrong_codes_and_tokens_are_slowed_down() {
    let wrong: [fn(User<'_>) -> TestResponse; 2] = [
        |user| user.post("/v1/session", &json!({ "code": "wrong" })),
        |user| user.with("authorization: Bearer wrong").get("/v1/session"),
    ];
    for attempt in wrong {
        let site = site();
        let mut statuses = (0..2_000).map(|_| attempt(User::at(&site, Port::Loopback)).status);
        assert!(statuses.by_ref().take(10).all(|status| status == 401));
        assert_eq!(statuses.find(|status| *status != 401), Some(429));
        assert_eq!(User::at(&site, Port::Loopback).get("/ready").status, 200);
    }
}

#[test]
fn a_foreign_host_or_origin_is_rejected() {
    let urls = vec!["https://desk.example:8443".to_owned()];
    let site = crate::testing::site_with(|admin| admin.console_urls = urls);
    for port in [Port::Loopback, Port::Console] {
        let user = User::at(&site, port).session("admin", Operator);
        let cases = [
            (user.clone().with_host("other.example"), "foreign_host"),
            (user.clone().with("origin: https://other.example"), "foreign_origin"),
        ];
        for (stranger, code) in cases {
            assert_eq!(stranger.get("/v1/in-doubt").rejection(), rejected(403, code));
            let login = stranger.post("/v1/session", &json!({ "code": "any" }));
            assert_eq!(login.rejection(), rejected(403, code));
        }
        let named = user.with_host("desk.example:8443").with("origin: https://desk.example:8443");
        assert_eq!(named.get("/v1/in-doubt").status, 200);
    }
    assert_eq!(User::at(&site, Port::Console).with_host("other.example").get("/").status, 403);
}

#[test]
fn an_old_session_drains_but_decides_nothing() {
    let site = site();
    let aged = |minutes: u64| {
        let token = token(&site, "admin", Operator, now_ms() - minutes * 60_000);
        User::at(&site, Port::Loopback).with(&format!("authorization: Bearer {token}"))
    };
    for path in ["/v1/decide", "/v1/decide/check"] {
        let response = aged(30).post(path, &decision(true, "n"));
        assert_eq!(response.rejection(), rejected(403, "session_too_old"));
    }
    assert_eq!(aged(25).post("/v1/decide", &decision(true, "n")).status, 202);
    let drain = json!({ "channel": 1, "drained": true });
    assert_eq!(aged(30).post("/v1/channel/drain", &drain).status, 200);
    assert_eq!(aged(8 * 60).get("/v1/session").rejection(), rejected(401, "session_ended"));
}

#[test]
fn sessions_end_when_a_reload_withdraws_their_ca() {
    let (other, site) = (site(), site());
    let user = User::at(&site, Port::Loopback).session("admin", Operator);
    assert_eq!(user.get("/v1/session").status, 200);
    site.keys.replace(&AdminTls::read(&other.config.admin).unwrap());
    assert_eq!(user.get("/v1/session").rejection(), rejected(401, "bad_session"));
}

#[test]
fn the_second_operator_sees_the_first_choice_only_after_their_own() {
    let site = site();
    let session = |name, role| User::at(&site, Port::Loopback).session(name, role);
    let (ann, lee) = (session("admin", Operator), session("admin-2", Operator));
    let reveals = |user: &User<'_>| {
        let paths = rows(|method, _, _| method == Method::GET).into_iter().map(|(_, path)| path);
        let responses =
            paths.map(|path| user.get(&format!("{path}?mch=M1&out_trade_no=1&q=1")).text);
        let all: String = responses.collect();
        [all.contains("--moved"), all.contains("what ann saw")]
    };
    assert_eq!(ann.post("/v1/decide", &decision(true, "what ann saw")).status, 202);
    assert_eq!(reveals(&ann), [true; 2]);
    for success in [true, false] {
        assert_eq!(lee.post("/v1/decide/check", &decision(success, "n")).status, 200);
    }
    assert_eq!(reveals(&lee), [false; 2]);
    assert_eq!(reveals(&session("admin-2", Viewer)), [false; 2]);
    assert_eq!(lee.get("/v1/in-doubt").json()[1]["proposed"]["operator"], "admin");

    let response = lee.post("/v1/decide", &decision(false, "n"));
    assert_eq!(response.rejection(), rejected(409, "contradicted"));
    assert_eq!(reveals(&lee), [true; 2]);
    assert_eq!(ann.get("/v1/in-doubt").json()[1]["proposed"]["disputed_by"], json!(["admin-2"]));
    // A new proposal is hidden again.
    assert_eq!(ann.post("/v1/decide", &decision(true, "what ann saw")).status, 202);
    assert_eq!(reveals(&lee), [false; 2]);
}
