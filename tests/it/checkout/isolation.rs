//! One use of the checkout must not lock out another.

use super::*;
use std::io::Write;
use std::net::TcpListener;
use tests::http::get;

#[test]
fn shopkeepers_who_wait_for_a_hung_site_leave_connections_for_payers() {
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let books = format!(
        "[[http.books]]\naddress = '{}'\nserver_name = 'localhost'",
        hung.local_addr().unwrap()
    );
    let world = World::with(|it| it.set("checkout.connections_max", 64).add(&books));
    let (server, mut polls) = (&world.url["http://".len()..], Vec::new());
    for page in 0..200 {
        let request = format!("GET /t/{SHOP}/{page:032}/tally HTTP/1.0\r\n\r\n");
        let mut poll = TcpStream::connect(server).unwrap();
        poll.write_all(request.as_bytes()).unwrap();
        polls.push(poll);
        assert!(get(server, "/checkout.css").is_ok(), "no connection beside {} polls", polls.len());
    }
}

#[test]
fn a_link_with_the_id_that_verifies_tokens_locks_nobody_out() {
    let world = World::new();
    world.link("*", Value::Null);
    for (merchant, status) in [(SHOP, 200), (OTHER, 401)] {
        let token = world.admin(&format!("merchant token create {merchant}"));
        let response = world.api_as(&token, "GET", &format!("codes/{SHOP}"), &Value::Null);
        assert_eq!(response.status, status, "{response:?}");
    }
}

#[test]
fn one_address_cannot_use_up_the_rate_of_a_merchants_codes() {
    let world = World::new();
    world.admin(&format!("limit set {SHOP} --pay-per-minute 1 --burst 8"));
    let code = world.admin(&format!("merchant code create {SHOP} --amount 100"));
    let error_of = |index| {
        let mut payer = world.payer(index);
        let purchase = payer.scan(&code);
        payer.pay(&purchase, WECHAT)["error"].take()
    };
    assert!((0..6).all(|_| error_of(1).is_null()));
    assert!((0..6).any(|_| error_of(1) == "busy"));
    assert_eq!(error_of(2), Value::Null);
}
