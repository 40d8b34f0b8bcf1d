//! A reload replaces the HTTP API server's client, which long polls keep open.

use tests::http::get;
use tests::{Deployment, done, wait_until};

use crate::http::{Caller, order};
use crate::http_load::begin;
use crate::reload::reload;
use crate::shop::Shop;

/// A subscription that stayed on the old client would end with the poll, and so cause an early retry
/// of every event that had failed since the reload.
#[test]
fn stored_webhooks_leave_the_old_client_at_the_reload() {
    let (deployment, shop) = (Deployment::init(1), Shop::open());
    deployment.set("engine.event_retry_ms", 3_600_000);
    deployment.set("http.webhook_networks", ["127.0.0.1"]);
    let (_channel, switch) = (deployment.channel(&["--payers", "600s"]), deployment.serve());
    done(&deployment.admin(&["merchant", "webhook", "set", "M000001", &shop.url()]));
    shop.respond_with("500 Internal Server Error");
    let caller = Caller::new(&deployment);
    for id in ["polled", "closed"] {
        wait_until(id, || caller.send("PUT", id, &order(5)).body.contains("WAIT_PAYER"));
    }
    let _poll = begin(&caller, "GET", "M000001/polled", "");
    let is_held = || get(&caller.address, "/metrics").unwrap().body.contains("_http_held 1\n");
    wait_until("the poll is held", is_held);
    caller.send("POST", "closed/close", "");
    let attempts = || done(&deployment.admin(&["merchant", "webhook", "attempts", "M000001"]));
    wait_until("the first attempt", || attempts().contains("REJECTED"));

    reload(&switch, "reload: tokens and webhooks updated");
    wait_until("the retry", || shop.messages().len() > 1);
    assert!(is_held(), "the retry waited for the end of the poll");
}
