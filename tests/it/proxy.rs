//! A network without direct egress: payment services and webhooks behind Debian's tinyproxy.

use std::net::TcpStream;
use std::process::Command;

use serde_json::{Value, json};
use tests::caller::{barcode, payment, with};
use tests::{Deployment, Process, done, wait_until};

use crate::code_payments::add_till;
use crate::http::Caller;
use crate::shop::{Shop, pay};
use crate::webhooks::{Front, signed};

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

fn pay_by_code(caller: &Caller, number: &str) -> Value {
    let fields = json!({ "notify": true, "device_id": "POS-1", "client_ip": "203.0.113.7" });
    let order = payment(with(barcode("134567890123456789"), fields));
    let mut told = caller.ask("PUT", number, &order.to_string());
    wait_until("it has its outcome", || {
        if told.status == 202 {
            told = caller.ask("GET", number, "");
        }
        told.status != 202
    });
    told.json()
}

#[test]
#[ignore = "needs tinyproxy: .ci/run tests"]
fn payments_and_webhooks_go_through_a_proxy_and_a_refused_tunnel_is_not_sent() {
    let deployment = Deployment::init(1);
    let (wallet, channel) = add_till(&deployment, "");
    let (shop, caller) = (Shop::with_tls(&deployment), Caller::new(&deployment));
    let (port, service) = (deployment.port_base() + 41, wallet.url.rsplit(':').next().unwrap());
    let both = [shop.port, service.parse().unwrap()];
    let url = format!("http://switch:{PASSWORD}@127.0.0.1:{port}");
    channel.set("proxy", &*url);
    let proxy = tinyproxy(&deployment, port, &both);
    let (_channel, switch) = (deployment.channel(&[]), deployment.serve());
    let front = Front::new(&switch, deployment.site_file(1));
    let webhook =
        format!("{}ca = \"certs/ca.pem\"\nproxy = '{url}'\n", signed(&shop.table("shop", "*")));
    front.takes(&webhook);
    deployment.wait_providers();
    deployment.assign("*", &wallet);
    assert_eq!(pay_by_code(&caller, "through")["state"], "PAID");
    shop.takes("through");

    // Both could be reached directly, so only the proxy can keep these from them.
    proxy.kill();
    let proxy = tinyproxy(&deployment, port, &[port]);
    let told = pay_by_code(&caller, "refused");
    assert_eq!((&told["state"], &told["reason"]), (&json!("FAILED"), &json!("NOT_SENT")), "{told}");
    pay(&caller, "later");
    switch.says("webhook shop delivery failed");
    // The webhook names only its first failure, which may be the old proxy's end. The link names
    // its fifth.
    (0..5).for_each(|at| drop(pay_by_code(&caller, &format!("refused-{at}"))));
    switch.says("CONNECT returned 403");
    assert!(shop.messages().iter().all(|message| message.number == "through"));

    proxy.kill();
    let _proxy = tinyproxy(&deployment, port, &both);
    front.takes(&webhook);
    shop.takes("refused");
    shop.takes("later");
    let printed = switch.printed() + &done(&deployment.check(1));
    assert!(!printed.contains(PASSWORD), "{printed}");
}
