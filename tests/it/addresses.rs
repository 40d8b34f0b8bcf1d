//! A merchant's IP allowlist (`addresses`) applies to callers of the HTTP API server.

use protocol::code::Code;
use protocol::frame;
use protocol::message::{Caller as CallerPart, kind};
use tests::cluster::Cluster;
use tests::gateway::{merchant, pay, signed_pay};
use tests::http::{Response, send};
use tests::{Deployment, done};

use crate::http::{Caller, order};
use crate::send_one;

const SHOP: &str = "203.0.113.7";

/// Lets the first merchant's requests come from this address only.
fn allow_only(deployment: &Deployment, address: &str) {
    deployment.settings("merchants.toml").set("merchants[0].addresses", [address]);
}

/// Sends a request as a local proxy would for `client`.
fn proxied(caller: &Caller, client: &str, method: &str, path: &str, body: &str) -> Response {
    caller.send_with(method, path, &[("X-Forwarded-For", client)], body)
}

#[track_caller]
fn assert_rejected(response: &Response) {
    let code = &response.json()["code"];
    assert_eq!((response.status, code.as_str()), (403, Some("ADDRESS_NOT_ALLOWED")));
}

#[test]
fn the_caller_behind_a_trusted_proxy_is_checked_even_when_forwarded() {
    let mut cluster = Cluster::init(3, 1);
    allow_only(&cluster.deployment, SHOP);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    // The HTTP API server knows one site, which leads no shard.
    cluster.admin(1, &["drain", "1"]);
    tests::wait_until("the others lead", || cluster.leads(1)[..2] == [0, 0]);
    let deployment = &cluster.deployment;
    let path = deployment.file("http.toml");
    let all = std::fs::read_to_string(&path).unwrap();
    let mut config: toml::Table = all.replace("# proxies = ", "proxies = ").parse().unwrap();
    let sites = config["sites"].clone();
    config["sites"].as_array_mut().unwrap().truncate(1);
    std::fs::write(&path, config.to_string()).unwrap();
    let process = deployment.api_server();
    let caller = Caller::new(deployment);

    let refund = r#"{"amount": 1, "currency": "CNY"}"#;
    let requests = [
        ("PUT", "o-1", &*order(100)),
        ("GET", "o-1", ""),
        ("PUT", "o-1/refunds/r-1", refund),
        ("GET", "o-1/refunds/r-1", ""),
        ("POST", "o-2/close", ""),
        ("POST", "o-3/reverse", ""),
    ];
    for (method, path, body) in requests {
        let response = tests::wait_for("it is final", || {
            Some(proxied(&caller, SHOP, method, path, body)).filter(|it| it.status != 202)
        });
        assert_eq!(response.status, 200, "{method} {path}: {response:?}");
    }
    assert!(process.stop().success());

    // Only the shard's leader gives a final rejection. The server is ready once it reaches any
    // site, and a request that another site has redirected first ends with an unknown outcome.
    config["sites"] = sites;
    std::fs::write(&path, config.to_string()).unwrap();
    let _process = deployment.api_server();
    tests::wait_until("it reaches the leader", || {
        caller.send("POST", "o-2/close", "").status != 504
    });
    for (method, path, body) in requests {
        assert_rejected(&proxied(&caller, &format!("{SHOP}, 198.51.100.9"), method, path, body));
        assert_rejected(&caller.send(method, path, body));
    }
    let metrics = |headers| send(&caller.address, "GET", "/metrics", headers, "").unwrap().status;
    assert_eq!(metrics(&[]), 200);
    assert_eq!(metrics(&[("X-Forwarded-For", SHOP)]), 404);
    assert_eq!(metrics(&[("Forwarded", "for=203.0.113.7")]), 404);
}

#[test]
fn by_default_a_gateways_own_address_counts_and_check_warns() {
    let deployment = Deployment::init(1);
    allow_only(&deployment, SHOP);
    assert!(!done(&deployment.check(1)).contains("trust_caller_address"));
    deployment.unset("gateways[1].trust_caller_address").set("http.proxies", ["127.0.0.1"]);
    let checked = done(&deployment.check(1));
    assert!(checked.contains("the HTTP API server http, not to its clients"), "{checked}");
    let _channel = deployment.channel(&[]);
    let _switch = deployment.serve();
    assert_rejected(&proxied(&Caller::new(&deployment), SHOP, "PUT", "o-1", &order(100)));

    let m = merchant(&deployment, 0);
    let (signed, mut named) = (signed_pay(&m, &pay(&m, "o-2", 100), 1), Vec::new());
    let start = frame::begin(&mut named, kind::PAY, 1);
    named.extend_from_slice(&signed[frame::HEADER_LEN..]);
    CallerPart(SHOP.parse().unwrap()).encode(&mut named);
    frame::end(&mut named, start);
    assert_eq!(send_one(&deployment, &named).code, Code::AddressNotAllowed);
}

#[test]
fn check_lists_the_checkout_and_warns_if_its_gateway_is_no_api_server() {
    let deployment = Deployment::init(1);
    let checkout = "[checkout]\nlisten = '127.0.0.1:1'\nurl = 'http://127.0.0.1:1'";
    deployment.add(checkout).set("checkout.link_key", "kek.key");
    let checked = done(&deployment.check(1));
    assert!(checked.contains("reached by payers") && !checked.contains("needs front"), "{checked}");
    deployment.set("gateways[1].front", false);
    assert!(done(&deployment.check(1)).contains("[checkout] needs front = true"));
}
