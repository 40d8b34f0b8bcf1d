//! Sites that freeze while payments are at their providers.

use std::time::Duration;

use loadgen_cluster::Setup;
use serde_json::json;
use tests::cluster::Cluster;
use tests::gateway::merchant;
use tests::{Caller, Deployment, Process, done, wait_for, wait_until};

use super::SHARDS;
use crate::code_payments::retry_admin;

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_freeze_that_ends_the_connection_fails_and_rejects_no_payment() {
    let deployment = Deployment::init(1);
    deployment.set("channels[0].reply_timeout_ms", 1_000);
    let (_channel, site) = (deployment.channel(&[]), deployment.serve());
    let caller = Caller::new(&deployment);
    let pay = |till: u32| {
        for at in 0..20 {
            let id = format!("order-{till}-{at}");
            let response = wait_for("the HTTP server reaches the site", || {
                let response = caller.send("PUT", &id, &crate::http::order(100)).json();
                (response["code"] != "NO_SITE").then_some(response)
            });
            assert!(response["state"].is_string(), "{response}");
            caller.ends(&id, "PAID");
        }
    };
    pay(0);
    site.signal("STOP");
    // Longer than the connection's idle timeout.
    std::thread::sleep(Duration::from_millis(1_500));
    std::thread::scope(|scope| {
        (1..5).for_each(|till| drop(scope.spawn(move || pay(till))));
        site.signal("CONT");
    });
    site.wait_log("connection ended");
}

fn start_acquirer(deployment: &Deployment, faults: &[&str]) -> Process {
    let (config, listen) = (deployment.path("cards.toml"), deployment.local(40));
    let init = ["channel", "--config", &config, "--init=iso8583", "--listen", &listen];
    let printed = done(&deployment.loadgen(&init));
    deployment.add(&printed[printed.find("[[channels]]").unwrap()..]);
    deployment.set("channels[1].fence_on_cancel", true).set("engine.sync_wait_ms", 50);
    deployment.set("channels[1].reply_timeout_ms", 10_000);
    deployment.loadgen_ready("cards.out", &[&["channel", "--config", &config], faults].concat())
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn an_approval_outlasts_a_handover_and_a_freeze_during_an_upgrade() {
    let earlier = tests::last_release();
    let cluster = Cluster::of(Setup { earlier, founders: 3, merchants: 1, ..Setup::default() });
    let _acquirer = start_acquirer(&cluster.deployment, &["--latency=1s"]);
    let (mut cluster, _channel) = cluster.serve();
    retry_admin(&cluster, &["account", "*", "iso8583", "SHOP2/T2/5411"]);
    let (_api_server, caller) = (cluster.deployment.api_server(), Caller::new(&cluster.deployment));
    let shard = merchant(&cluster.deployment, 0).id.shard(SHARDS);
    let booked = |cluster: &Cluster, kind: &str| {
        cluster.deployment.read("data/channel/iso8583.jsonl").matches(kind).count()
    };
    let purchase = |cluster: &Cluster, id: &str| {
        let before = booked(cluster, "approved");
        caller.pay(id, json!({ "method": "CARD", "scene": "WEB", "payer_token": "tok_1" }));
        wait_until("the acquirer has it", || booked(cluster, "approved") > before);
    };
    // The frozen leader is first the only upgraded site, and then the only other one.
    for (upgraded, other, leader) in [(1, 2, 1), (2, 2, 3)] {
        cluster.upgrade(upgraded);
        cluster.deployment.wait_providers();
        let [planned, frozen] = ["planned", "frozen"].map(|it| format!("{it}-{leader}"));
        cluster.transfer(shard, other);
        purchase(&cluster, &planned);
        cluster.transfer(shard, leader);
        caller.ends(&planned, "PAID");

        purchase(&cluster, &frozen);
        cluster.process(leader).signal("STOP");
        cluster.wait_failover(other, shard, leader);
        cluster.process(leader).signal("CONT");
        let end = caller.until(&frozen, |it| it["final"] == true);
        assert_eq!(end["state"], "PAID", "{end}");
    }
    assert_eq!([booked(&cluster, "approved"), booked(&cluster, "reversed")], [4, 0]);
}

/// Site 3 runs the last release at first.
#[test]
#[ignore = "slow: .ci/run tests"]
fn requests_at_the_vault_outlast_a_handover_and_a_freeze_during_an_upgrade() {
    let earlier = tests::last_release();
    let cluster = Cluster::of(Setup { earlier, founders: 3, merchants: 1, ..Setup::default() });
    let _acquirer =
        start_acquirer(&cluster.deployment, &["--vault-late=100%:1500", "--latency=1ms"]);
    cluster.deployment.set("channels[1].refunds", "request");
    let (mut cluster, _channel) = cluster.serve();
    (1..=2).for_each(|site| cluster.upgrade(site));
    cluster.deployment.wait_providers();
    retry_admin(&cluster, &["account", "*", "iso8583", "SHOP2/T2/5411"]);
    let (_api_server, caller) = (cluster.deployment.api_server(), Caller::new(&cluster.deployment));
    let (caller, shard) = (caller.impatient(), merchant(&cluster.deployment, 0).id.shard(SHARDS));
    let refunded = |path: &str| assert_eq!(caller.processed(path)["state"], "SUCCESS", "{path}");

    cluster.transfer(shard, 1);
    caller.pay("a", json!({ "method": "CARD", "scene": "WEB", "payer_token": "tok_1" }));
    cluster.transfer(shard, 2);
    caller.ends("a", "PAID");
    caller.refund("a/refunds/planned", 1);
    cluster.transfer(shard, 3);
    refunded("a/refunds/planned");

    for (leader, path) in [(3, "a/refunds/earlier"), (2, "a/refunds/upgraded")] {
        cluster.transfer(shard, leader);
        caller.refund(path, 1);
        cluster.process(leader).signal("STOP");
        cluster.wait_failover(1, shard, leader);
        cluster.process(leader).signal("CONT");
        caller.until(path, |it| it["state"].is_string());
        refunded(path);
        if leader == 3 {
            cluster.upgrade(3);
            cluster.deployment.wait_providers();
        }
    }
    let ledger = cluster.deployment.read("data/channel/iso8583.jsonl");
    assert_eq!(ledger.matches("approved").count(), 4, "{ledger}");
}
