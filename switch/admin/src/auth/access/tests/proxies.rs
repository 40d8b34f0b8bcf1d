//! Staff and strangers who share a proxy or an address.

use super::*;
use crate::config::merchants::parse_range;
use crate::testing::site_with;
use switch_base::open_files;

fn behind_a_proxy() -> Site {
    site_with(|admin| admin.console_proxies = vec![parse_range("127.0.0.1").unwrap()])
}

fn client<'a>(site: &'a Site, address: &str) -> User<'a> {
    User::at(site, Port::Loopback).with(&format!("x-forwarded-for: {address}"))
}

#[test]
fn a_configured_or_implied_proxy_needs_no_header_to_get_redacted_responses() {
    redacts_without_a_session(behind_a_proxy());
    redacts_without_a_session(site_with(|admin| {
        admin.console_listen = None;
        admin.console_urls = vec!["https://desk.example".to_owned()];
    }));
}

fn redacts_without_a_session(site: Site) {
    *site.control.not_ready.lock().unwrap() = Some("merchant M77 is not recorded".to_owned());
    let stranger = User::at(&site, Port::Loopback);
    let viewer = stranger.clone().session("viewer", Viewer);
    for path in ["/ready", "/status", "/alarms", "/v1/live", "/v1/sample"] {
        let [hidden, full] = [&stranger, &viewer].map(|user| user.get(path));
        assert_eq!(hidden.status, full.status, "{path}");
        assert!(!hidden.text.contains("M77") && full.text.contains("M77"), "{path}");
    }
}

#[test]
fn failed_logins_stop_neither_sessions_at_that_address_nor_logins_from_others() {
    let site = behind_a_proxy();
    let guesser = client(&site, "192.0.2.1").with("authorization: Bearer wrong");
    let colleague = client(&site, "192.0.2.1").session("viewer", Viewer);
    assert_eq!(colleague.get("/v1/session").status, 200);
    for user in [colleague, client(&site, "192.0.2.2").session("viewer", Viewer)] {
        assert!((0..2_000).any(|_| guesser.get("/v1/session").status == 429));
        assert_eq!(user.get("/v1/session").status, 200);
    }
}

#[test]
fn one_client_cannot_occupy_all_connections_of_the_proxy() {
    open_files::raise(0);
    let site = behind_a_proxy();
    let head = "POST /v1/session HTTP/1.1\r\nhost: localhost\r\nx-forwarded-for: 192.0.2.1\r\n\
                content-length: 1\r\nexpect: 100-continue\r\n\r\n";
    let open = |_| {
        let mut stream = TcpStream::connect(site.server.plain_address()).unwrap();
        stream.write_all(head.as_bytes()).unwrap();
        stream
    };
    let is_served = |mut stream: &TcpStream| {
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        &status != b"HTTP/1.1 503"
    };
    // All are opened first, or on a busy machine the earliest would time out meanwhile.
    let held = Vec::from_iter((0..open_files::for_console() / 3 * 2).map(open));
    let served = held.iter().filter(|it| is_served(it)).count();
    assert!((400..held.len()).contains(&served), "{served}");
    // Two addresses rarely share a counter.
    let others = ["192.0.2.2", "192.0.2.3"].map(|it| client(&site, it).get("/ready").status);
    assert!(others.contains(&200));
}
