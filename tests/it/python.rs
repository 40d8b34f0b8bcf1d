//! Clients in another language, written from docs/reference/quic-protocol.md and docs/integrate/
//! alone.

use std::path::Path;
use std::process::Command;

use tests::{Deployment, python};

/// A merchant's entry with its first key.
fn merchant(deployment: &Deployment) -> (String, toml::Table) {
    let text = deployment.read("gateway-merchants.toml");
    let table: toml::Table = text.parse().unwrap();
    let first = &table["merchants"].as_array().unwrap()[0];
    let key = first["keys"].as_array().unwrap()[0].as_table().unwrap().clone();
    (first["id"].as_str().unwrap().to_owned(), key)
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn the_python_client_pays_queries_and_refunds() {
    let python = python();
    let (deployment, _channel, _switch) = Deployment::serving(20);
    let gateway = deployment.address("gateway", "listen");
    let (host, port) = gateway.rsplit_once(':').unwrap();
    let (mch_id, key) = merchant(&deployment);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/test_client.py");
    let output = Command::new(python)
        .arg(script)
        .args(["--host", host, "--port", port, "--server-name", "site-1.site.payswitch"])
        .arg("--ca")
        .arg(deployment.file("certs/ca.pem"))
        .arg("--cert")
        .arg(deployment.file("certs/gw-1.pem"))
        .arg("--key")
        .arg(deployment.file("certs/gw-1.key"))
        .args(["--mch", &mch_id])
        .args(["--key-id", &key["key_id"].as_integer().unwrap().to_string()])
        .args(["--secret", key["secret"].as_str().unwrap()])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", tests::text(&output));
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn a_shop_in_python_pays_over_http_and_gets_every_webhook() {
    const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let python = python();
    let deployment = Deployment::init(20);
    let port = (deployment.port_base() + 7).to_string();
    let webhook = format!(
        "[[webhooks]]\nname = \"shop\"\nurl = \"http://127.0.0.1:{port}/in?a=b\"\n\
         secret = \"{SECRET}\"\nmerchants = [\"*\"]"
    );
    deployment.add(&webhook);
    deployment.set("engine.event_retry_ms", 500);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let (mch_id, key) = merchant(&deployment);
    let token = deployment.read("http.token");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/test_http.py");
    let output = Command::new(python)
        .arg(script)
        .args(["--address", &deployment.http_address(), "--token", token.trim(), "--mch", &mch_id])
        .args(["--secret", key["secret"].as_str().unwrap()])
        .args(["--webhook-port", &port, "--webhook-secret", SECRET])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}{}", tests::text(&output), switch.printed());
    // Delivery is at least once, and counted after the receiver has responded.
    tests::wait_until("every event is counted", || {
        let metrics = tests::http::get(&deployment.http_address(), "/metrics").unwrap().body;
        let name = "payswitch_http_webhooks_total{webhook=\"shop\",result=\"taken\"} ";
        let delivered =
            metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
        delivered >= Some(21)
    });
    let printed = switch.printed();
    assert!([SECRET, token.trim()].iter().all(|secret| !printed.contains(secret)));
}
