//! A network without direct egress: providers and webhooks behind Debian's tinyproxy.

use std::net::TcpStream;
use std::process::Command;

use serde_json::{Value, json};
use tests::caller::{barcode, payment, with};
use tests::{Deployment, Process, done, wait_until};

use crate::code_payments::add_barcode_channel;
use crate::http::Caller;
use crate::shop::{Shop, pay};
use crate::webhooks::{Reloader, signed};

const PASSWORD: &str = "open-sesame";

/// A proxy on loopback that wants a password, and opens tunnels to these ports only.
fn tinyproxy(deployment: &Deployment, port: u16, allowed: &[u16]) -> Process {
    let mut lines = vec![
        format!("Port {port}\nListen 127.0.0.1\nTimeout 600\nMaxClients 100"),
        format!("BasicAuth switch {PASSWORD}"),
    ];
    lines.extend(allowed.iter().map(|port| format!("ConnectPort {port}")));
    let config = deployment.file("tinyproxy.conf");
    std::fs::write(&config, lines.join("\n") + "\n").unwrap();
    let mut command = Command::new("tinyproxy");
    command.args(["-d", "-c"]).arg(config);
    let proxy = Process::start("tinyproxy", command, &deployment.file("tinyproxy.out"));
    wait_until("the proxy listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
    proxy
}

fn pay_by_barcode(caller: &Caller, order_id: &str) -> Value {
    let fields = json!({ "notify": true, "device_id": "POS-1", "client_ip": "203.0.113.7" });
    let order = payment(with(barcode("134567890123456789"), fields));
    let mut response = caller.send("PUT", order_id, &order.to_string());
    wait_until("it has its outcome", || {
        if response.status == 202 {
            response = caller.send("GET", order_id, "");
        }
        response.status != 202
    });
    response.json()
}

#[test]
#[ignore = "needs tinyproxy: .ci/run tests"]
fn payments_and_webhooks_go_through_a_proxy_and_a_rejected_tunnel_is_not_sent() {
    let deployment = Deployment::init(1);
    let (wallet, channel) = add_barcode_channel(&deployment, "");
    let (shop, caller) = (Shop::with_tls(&deployment), Caller::new(&deployment));
    let (port, provider) = (deployment.port_base() + 41, wallet.url.rsplit(':').next().unwrap());
    let both = [shop.port, provider.parse().unwrap()];
    let url = format!("http://switch:{PASSWORD}@127.0.0.1:{port}");
    channel.set("proxy", &*url);
    let proxy = tinyproxy(&deployment, port, &both);
    let (_channel, switch) = (deployment.channel(&[]), deployment.serve());
    let server = Reloader::new(&switch, deployment.site_file(1));
    let webhook =
        format!("{}ca = \"certs/ca.pem\"\nproxy = '{url}'\n", signed(&shop.table("shop", "*")));
    server.apply(&webhook);
    deployment.wait_providers();
    deployment.assign("*", &wallet);
    assert_eq!(pay_by_barcode(&caller, "through")["state"], "PAID");
    shop.receive("through");

    // Both could be reached directly, so only the proxy can keep these from them.
    proxy.kill();
    let proxy = tinyproxy(&deployment, port, &[port]);
    let response = pay_by_barcode(&caller, "refused");
    assert_eq!(
        (&response["state"], &response["reason"]),
        (&json!("FAILED"), &json!("NOT_SENT")),
        "{response}"
    );
    pay(&caller, "later");
    switch.wait_log("webhook shop delivery failed");
    // The webhook logs only its first failure, which may come from killing the old proxy. The
    // channel's link logs its fifth.
    (0..5).for_each(|at| drop(pay_by_barcode(&caller, &format!("refused-{at}"))));
    switch.wait_log("CONNECT returned 403");
    assert!(shop.messages().iter().all(|message| message.order_id == "through"));

    proxy.kill();
    let _proxy = tinyproxy(&deployment, port, &both);
    server.apply(&webhook);
    shop.receive("refused");
    shop.receive("later");
    let printed = switch.printed() + &done(&deployment.check(1));
    assert!(!printed.contains(PASSWORD), "{printed}");
}
