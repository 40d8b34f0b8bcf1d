//! The console's listener at a real site: old sessions, proxies, addresses and connection limits.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use rustix::net::{AddressFamily, SocketFlags, SocketType};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use switch::admin::api::SessionRole;
use switch::admin::auth::session::SessionStatement;
use switch::config::Config;
use switch::tls::Credentials;
use tests::{Deployment, done, http};

/// The token of an operator who logged in this many minutes ago.
pub(crate) fn token(deployment: &Deployment, minutes: u64) -> String {
    let config = Config::load(&deployment.site_file(1)).unwrap();
    let [cert, key] = ["pem", "key"].map(|end| deployment.file(&format!("certs/admin.{end}")));
    let (person, begins_ms) =
        (("admin", SessionRole::Operator), deployment.now_ms() - minutes * 60_000);
    let statement = SessionStatement::new(person, config.cluster, begins_ms, 8).unwrap();
    statement.sign(&Credentials::load(&cert, &key, &config.admin.ca).unwrap()).unwrap()
}

pub(crate) fn post(
    deployment: &Deployment,
    minutes: u64,
    path: &str,
    body: &serde_json::Value,
) -> u16 {
    let address = deployment.address("admin", "listen");
    let bearer = format!("Bearer {}", token(deployment, minutes));
    let headers = [("Authorization", bearer.as_str())];
    http::send(&address, "POST", path, &headers, &body.to_string()).unwrap().status
}

#[test]
fn an_old_session_cannot_create_a_token() {
    let (deployment, _channel, _site) = Deployment::serving(1);
    let request = json!({ "mch": "M000001", "label": "till" });
    let create = |minutes| post(&deployment, minutes, "/v1/merchant/token/create", &request);
    assert_eq!([120, 0].map(create), [403, 200]);
}

#[test]
fn a_proxied_request_sees_merchants_only_with_a_session() {
    let (deployment, _channel, _site) = Deployment::serving(1);
    let request = json!({ "mch": "M000001", "suspended": true, "note": "audit" });
    assert_eq!(post(&deployment, 0, "/v1/merchant/suspend", &request), 200);
    let sees = |head: &str| {
        let request = format!("GET /v1/live {head}\r\nConnection: close\r\n\r\n");
        let response = http::exchange(&deployment.address("admin", "listen"), &request).unwrap();
        assert_eq!(response.status, 200, "{response:?}");
        response.body.contains("M000001")
    };
    assert!(sees("HTTP/1.1\r\nHost: localhost"));
    for head in [
        "HTTP/1.1\r\nHost: localhost\r\nX-Forwarded-For: 192.0.2.1",
        "HTTP/1.1\r\nHost: localhost\r\nVia: 1.1 proxy",
        "HTTP/1.1\r\nHost: site-1.site.payswitch",
        "HTTP/1.0\r\nHost: localhost",
    ] {
        let with = |token: &str| sees(&format!("{head}\r\nAuthorization: Bearer {token}"));
        let seen = [sees(head), with("wrong"), with(&token(&deployment, 120))];
        assert_eq!(seen, [false, false, true], "{head}");
    }
}

#[test]
fn one_setting_enables_the_host_its_passkeys_and_its_link() {
    let deployment = Deployment::init(1);
    deployment.set("admin.console_urls", ["https://desk.example"]);
    let (_channel, _site) = (deployment.channel(&[]), deployment.serve());
    let request = "POST /v1/session/challenge HTTP/1.1\r\nHost: desk.example\r\n\
                   Origin: https://desk.example\r\nConnection: close\r\n\
                   Content-Length: 14\r\n\r\n{\"name\":\"mei\"}";
    let response = http::exchange(&deployment.address("admin", "listen"), request).unwrap();
    assert_eq!(response.json()["rp_id"], "desk.example", "{response:?}");
    let links = done(&deployment.admin(&["console"]));
    assert!(links.contains("http://localhost:"), "{links}");
    assert!(links.contains("https://desk.example/#login="), "{links}");
}

fn open(from: [u8; 4], to: SocketAddr) -> TcpStream {
    let socket = rustix::net::socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )
    .unwrap();
    rustix::net::bind(&socket, &SocketAddr::from((from, 0))).unwrap();
    rustix::net::connect(&socket, &to).unwrap();
    let mut stream = TcpStream::from(socket);
    // The site may have closed it already.
    drop(stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"));
    stream
}

fn is_served(mut stream: &TcpStream) -> bool {
    stream.read_exact(&mut [0]).is_ok()
}

#[test]
fn an_office_shares_one_address_but_cannot_take_all_connections() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let deployment = Deployment::init(1);
    let (_channel, site) = (deployment.channel(&[]), deployment.serve());
    let address: SocketAddr = deployment.address("admin", "listen").parse().unwrap();
    // All are opened first, or on a busy machine the earliest would time out meanwhile.
    let all = maximum.map_or(4_096, |files| (files / 16).min(4_096));
    let office = Vec::from_iter((0..all).map(|_| open([127, 0, 0, 2], address)));
    let served = office.iter().filter(|it| is_served(it)).count();
    assert!((400..office.len()).contains(&served), "{served}");
    // Two addresses rarely share a counter.
    assert!((3..5).any(|other| is_served(&open([127, 0, 0, other], address))));
    site.wait_log(&format!("rejected a connection from 127.0.0.2 to {address}: this address"));
}
