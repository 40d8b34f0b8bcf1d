//! Webhooks that are stored with their merchant.

use serde_json::Value;
use tests::http::get;
use tests::{Deployment, Process, done, text, wait_until};

use crate::http::{Caller, order};
use crate::shop::{ACCEPTED, Shop, pay};
use crate::webhooks::{Reloader, signed, sum};

fn webhook(deployment: &Deployment, command: &str, more: &[&str]) -> Value {
    let args = [&["--json", "merchant", "webhook", command, "M000001"], more].concat();
    serde_json::from_str(&done(&deployment.admin(&args))).unwrap()
}

fn last_attempt_is(deployment: &Deployment, result: &str) {
    wait_until(result, || webhook(deployment, "attempts", &[])["attempts"][0]["result"] == result);
}

#[test]
fn a_webhook_is_set_retried_rotated_moved_and_removed() {
    let deployment = Deployment::init(1);
    let (shop, of_file) = (Shop::with_tls(&deployment), Shop::open());
    deployment.set("engine.event_retry_ms", 3_600_000);
    deployment.set("http.webhook_networks", ["127.0.0.1"]).set("http.webhook_ca", "certs/ca.pem");
    deployment.add(&signed(&of_file.table("all", "*")));
    let (_channel, switch) = (deployment.channel(&[]), deployment.serve());
    let caller = Caller::new(&deployment);
    let secret = |response: Value| response["webhook_secret"].as_str().unwrap().to_owned();

    let url = shop.url() + "?key=hunter2";
    let first = secret(webhook(&deployment, "set", &[&url]));
    shop.respond_with("500 Internal Server Error");
    let paid = caller.send("PUT", "without-notify", &order(100)).json();
    last_attempt_is(&deployment, "REJECTED");
    let story = done(&deployment.admin(&["explain", "M000001", "without-notify"]));
    assert!(story.contains("REJECTED (500)") && story.contains("next retry"), "{story}");
    shop.respond_with(ACCEPTED);
    done(&deployment.admin(&["events", "resend", "--mch", "M000001"]));
    let message = shop.receive("without-notify");
    let event: Value = serde_json::from_str(&message.body).unwrap();
    assert!(message.is_signed_with(&first));
    assert_eq!(event["data"]["channel_ref"], paid["channel_ref"].as_str().unwrap());
    last_attempt_is(&deployment, "DELIVERED");

    let second = secret(webhook(&deployment, "rotate", &[]));
    let blocked = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
    webhook(&deployment, "set", &[&format!("http://{}/", blocked.local_addr().unwrap())]);
    pay(&caller, "moved");
    last_attempt_is(&deployment, "ADDRESS_BLOCKED");
    assert!(webhook(&deployment, "set", &[&url])["webhook_secret"].is_null());
    let message = shop.receive("moved");
    assert!(first != second && message.is_signed_with(&first) && message.is_signed_with(&second));

    assert!(of_file.messages().is_empty());
    webhook(&deployment, "remove", &[]);
    pay(&caller, "removed");
    of_file.receive("removed");

    let dump = deployment.dump();
    assert!(dump.contains("\"webhook\""), "{dump}");
    let visible = [dump, switch.printed(), get(&caller.address, "/metrics").unwrap().body].concat();
    assert!([&first[6..], &second[6..], "hunter2"].iter().all(|it| !visible.contains(it)));
}

#[test]
fn a_delivered_event_is_resent_from_the_history_and_across_a_restart() {
    let (deployment, shop) = (Deployment::init(1), Shop::open());
    deployment.set("log.checkpoint_mib", 1);
    deployment.set("history.recent_mib", 0);
    deployment.set("http.webhook_networks", ["127.0.0.1"]);
    let (_channel, switch) = (deployment.channel(&[]), deployment.serve());
    webhook(&deployment, "set", &[&shop.url()]);
    pay(&Caller::new(&deployment), "old");
    let first = shop.receive("old");
    let story = || done(&deployment.admin(&["explain", "M000001", "old"]));
    wait_until("the acknowledgement", || story().contains("was delivered"));
    webhook(&deployment, "remove", &[]);
    crate::history::pay_until_evicted(&deployment, &tests::gateway::merchant(&deployment, 0), "h");

    done(&deployment.admin(&["payment", "resend", "M000001", "old"]));
    assert!(switch.stop().success());
    let (_switch, shop) = (deployment.serve(), Shop::open());
    webhook(&deployment, "set", &[&shop.url()]);
    let second = shop.receive("old");
    assert_eq!((second.id(), &second.body), (first.id(), &first.body));
}

/// Starts a site whose system store has only the CAs in its file `system.pem`.
fn serve_with_system_store(deployment: &Deployment, pem: &[u8]) -> Process {
    std::fs::write(deployment.file("system.pem"), pem).unwrap();
    deployment.set("http.webhook_networks", ["127.0.0.1"]);
    let mut command = deployment.site_command(1);
    command.env("SSL_CERT_FILE", deployment.file("system.pem")).env_remove("SSL_CERT_DIR");
    deployment.ready(Process::start("payswitch serve", command, &deployment.file("switch.out")))
}

#[test]
fn both_kinds_of_webhook_trust_the_system_cas_which_a_reload_rereads() {
    let deployment = Deployment::init(1);
    let (shop, caller) = (Shop::with_tls(&deployment), Caller::new(&deployment));
    let (_channel, switch) = (deployment.channel(&[]), serve_with_system_store(&deployment, b""));
    webhook(&deployment, "set", &[&shop.url()]);
    pay(&caller, "stored");
    last_attempt_is(&deployment, "TLS");

    std::fs::copy(deployment.file("certs/ca.pem"), deployment.file("system.pem")).unwrap();
    Reloader::new(&switch, deployment.site_file(1)).apply(&signed(&shop.table("all", "*")));
    shop.receive("stored");
    webhook(&deployment, "remove", &[]);
    pay(&caller, "file");
    shop.receive("file");
}

#[test]
fn a_configured_ca_replaces_the_system_cas_and_both_kinds_name_the_cause() {
    const CAUSE: &str = "TLS (CERTIFICATE_UNTRUSTED)";
    let deployment = Deployment::init(1);
    let shop = Shop::with_tls(&deployment);
    // This certificate has issued no other.
    deployment.set("http.webhook_ca", "certs/admin.pem");
    deployment.add(&signed(&shop.table("all", "*"))).set("webhooks[0].ca", "certs/admin.pem");
    let pem = std::fs::read(deployment.file("certs/ca.pem")).unwrap();
    let (_channel, switch) = (deployment.channel(&[]), serve_with_system_store(&deployment, &pem));
    pay(&Caller::new(&deployment), "a");
    switch.wait_log("webhook all delivery failed");
    webhook(&deployment, "set", &[&shop.url()]);
    last_attempt_is(&deployment, "TLS");
    let attempts = done(&deployment.admin(&["merchant", "webhook", "attempts", "M000001"]));
    assert!(attempts.contains(CAUSE), "{attempts}");
    switch.wait_log(CAUSE);
}

#[test]
fn a_gateway_that_is_no_api_server_gets_no_endpoint() {
    let deployment = Deployment::init(1);
    deployment.unset("gateways[1].front");
    let (_channel, switch) = (deployment.channel(&[]), deployment.serve());
    switch.wait_log("stored webhooks need front = true");
    webhook(&deployment, "set", &[&Shop::open().url()]);
    pay(&Caller::new(&deployment), "waits");
    wait_until("the alarm's gauge", || sum(&deployment, 1, &["_events_unsubscribed{"]) == 1);
}

#[test]
fn the_failure_of_all_webhooks_is_reported_to_the_site() {
    // Loopback is not among the allowed networks.
    let ((deployment, _channel, _switch), shop) = (Deployment::serving(2), Shop::open());
    let caller = Caller::new(&deployment);
    for merchant in ["M000001", "M000002"] {
        done(&deployment.admin(&["merchant", "webhook", "set", merchant, &shop.url()]));
        caller.send("PUT", &format!("{merchant}/o"), &order(100));
    }
    wait_until("the alarm's gauge", || sum(&deployment, 1, &["_webhook_stalled{", "_stored"]) == 1);
    assert!(shop.messages().is_empty());
}

#[test]
fn a_site_that_cannot_unwrap_the_webhooks_is_not_ready() {
    let (deployment, shop) = (Deployment::init(1), Shop::open());
    std::fs::write(deployment.file("merchants.toml"), "[[merchants]]\nid = 'M000001'").unwrap();
    let switch = deployment.serve();
    webhook(&deployment, "set", &[&shop.url()]);
    assert!(switch.stop().success());
    std::fs::write(deployment.file("kek.key"), "ab".repeat(32)).unwrap();
    let reason = "1 of 1 merchants have no key that";
    assert!(text(&deployment.check(1)).contains(reason));

    let (switch, admin) = (deployment.start_switch(), deployment.address("admin", "listen"));
    wait_until(reason, || get(&admin, "/ready").is_ok_and(|it| it.body.contains(reason)));
    webhook(&deployment, "remove", &[]);
    webhook(&deployment, "set", &[&shop.url()]);
    let _switch = deployment.ready(switch);
    assert_eq!(deployment.metric("merchants_locked_out"), 0);
}

#[test]
fn a_webhook_that_is_added_later_gets_external_refunds() {
    let deployment = Deployment::init(1);
    let _switch = deployment.serve();
    webhook(&deployment, "set", &["http://127.0.0.1:1/"]);
    let shown = done(&deployment.admin_line("merchant show M000001"));
    assert!(shown.contains("also for external refunds"), "{shown}");
}
