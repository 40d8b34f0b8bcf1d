//! Sites 1 and 2 in one city, and site 3 in another.
//!
//! `switch to` moves all votes to the named sites. A *forced quorum* restarts a survivor as the
//! only member, without the others' consent, and can lose the newest records.

use std::fs;

use protocol::code::OrderState;
use tests::caller::barcode;
use tests::cluster::Cluster;
use tests::gateway::Merchant;
use tests::{Caller, Process, done, wait_until};

use crate::cluster::{MERCHANTS, connect_to, one_of_each_shard, paid, queried};
use crate::reach::{control, wire};
use crate::run;

const PAGE: &str = include_str!("../../docs/operate/cities.md");
const BETWEEN_CITIES: [&str; 4] = ["1>3", "3>1", "2>3", "3>2"];

/// A running cluster with a round trip of 30 ms between its cities, and its relay and provider.
fn two_cities() -> (Cluster, [Process; 2]) {
    let mut cluster = Cluster::init(3, MERCHANTS).with_fast_failback();
    let deployment = &cluster.deployment;
    deployment.set("sites[0].leader_priority", 1).set("sites[1].leader_priority", 1);
    let [one, two, three] = [1, 11, 21].map(|offset| deployment.local(offset));
    let relay = wire(deployment, &[(1, 3, &three), (2, 3, &three), (3, 1, &one), (3, 2, &two)]);
    let provider = deployment.channel(&["--latency", "200ms"]);
    set_links(&cluster, "delay=15ms");
    cluster.start();
    (cluster, [relay, provider])
}

fn set_links(cluster: &Cluster, setting: &str) {
    BETWEEN_CITIES
        .iter()
        .for_each(|direction| control(cluster, &format!("set {direction} {setting}")));
}

/// Pays once in every shard, all at the same time.
async fn pay_all(client: &protocol::client::Client, merchants: &[Merchant], order: &str) {
    let mut all = Vec::from_iter(merchants.iter().map(|it| Box::pin(paid(client, it, order))));
    std::future::poll_fn(|context| {
        all.retain_mut(|payment| payment.as_mut().poll(context).is_pending());
        if all.is_empty() { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
}

fn force_quorum(cluster: &Cluster, site: u8) -> String {
    let line = format!("recover --force-quorum --hold --config site-{site}.toml");
    done(&cluster.deployment.run_confirmed(&line))
}

fn dump(cluster: &Cluster, site: u8) -> String {
    done(&cluster.deployment.run(&format!("log dump data/site-{site}/worker-0")))
}

fn pay_at(cluster: &Cluster, site: u8, order: &str) {
    wait_until("the channel is up", || cluster.status(site)["channels"][0]["up"] == true);
    let merchants = one_of_each_shard(cluster);
    run(async { pay_all(&connect_to(cluster, |it| it == site).await, &merchants, order).await });
}

#[test]
fn an_old_majority_stops_before_it_serves_and_keeps_its_log() {
    let (mut cluster, _provider) = Cluster::serving(3, MERCHANTS);
    pay_at(&cluster, 3, "before");
    cluster.sites().for_each(|site| cluster.kill(site));
    force_quorum(&cluster, 3);
    cluster.bring_up(3);
    cluster.admin(3, &["restore", "resume"]);
    pay_at(&cluster, 3, "after");
    let logs = [1, 2].map(|site| dump(&cluster, site));
    assert!(logs.iter().any(|log| log.contains("\"before\"")), "{logs:?}");
    for mut old in [1, 2].map(|site| cluster.deployment.start_site(site)) {
        let printed = old.exits(2);
        let printed = printed.rsplit("is starting").next().unwrap();
        let message = PAGE.lines().find(|line| line.starts_with("site 3 reports")).unwrap();
        assert!(printed.contains(message) && !printed.contains("serves gateways"), "{printed}");
    }
    assert_eq!([1, 2].map(|site| dump(&cluster, site)), logs);
    cluster.kill(3);
    assert!(cluster.deployment.start_site(1).exits(2).contains("forced-out"));

    // The survivor is lost too, and operators fall back to site 1. Then it returns after all.
    force_quorum(&cluster, 1);
    [1, 3].into_iter().for_each(|site| cluster.start_site(site));
    for (site, rival) in [(1, 3), (3, 1)] {
        cluster.wait_ready(site);
        let gauge = format!("payswitch_peer_second_cluster{{site=\"{site}\",peer=\"{rival}\"}} 1");
        wait_until("both page", || cluster.deployment.metrics(site).contains(&gauge));
    }
    assert!(cluster.process(1).is_running() && cluster.process(3).is_running());
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_site_without_a_vote_takes_over_and_the_single_voter_stops_when_the_cities_meet() {
    let (mut cluster, _others) = two_cities();
    cluster.admin(3, &["switch", "to", "3", "--single-voter"]);
    pay_at(&cluster, 3, "before");
    let applied = |site| cluster.deployment.of_shards(site, "applied");
    wait_until("site 1 has copied the payments", || applied(1) == applied(3));
    set_links(&cluster, "cut=on");
    [1, 2].into_iter().for_each(|site| cluster.kill(site));
    assert!(force_quorum(&cluster, 1).contains("12 of 12 shards forced"));
    cluster.bring_up(1);
    cluster.admin(1, &["restore", "resume"]);
    pay_at(&cluster, 1, "after");
    let merchant = &one_of_each_shard(&cluster)[0];
    let found = run(async {
        queried(&connect_to(&cluster, |site| site == 1).await, merchant, "before").await
    });
    assert_eq!(found.state, OrderState::Paid);
    assert_eq!(cluster.status(3)["ready"], true, "nothing has told it yet");
    set_links(&cluster, "cut=off");
    assert!(cluster.process(3).exits(2).contains("site 1 reports that a forced quorum"));
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_channel_that_no_payment_uses_does_not_stop_a_switch() {
    let mut cluster = Cluster::init(3, 1).with_fast_failback();
    cluster.deployment.site(3).set("channels[0].address", cluster.deployment.local(89));
    let _provider = cluster.deployment.channel(&[]);
    cluster.sites().for_each(|site| cluster.start_site(site));
    wait_until("site 3 lacks the channel, and leads nothing", || {
        cluster.status(1)["reach"][2]["unreachable_channels"][0].is_string()
            && matches!(cluster.leads(1)[..], [0, _, _, 0])
    });
    let printed = cluster.admin(1, &["switch", "to", "3", "--single-voter"]);
    assert!(printed.contains("all 12 shards are switched"), "{printed}");
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_stopping_single_voter_awaits_its_provider_but_no_successor() {
    let mut cluster = Cluster::init(3, 1).with_fast_failback();
    cluster.deployment.set("engine.sync_wait_ms", 100).set("channels[0].reply_timeout_ms", 20_000);
    let provider = cluster.deployment.channel(&["--latency", "5s"]);
    cluster.start();
    cluster.admin(3, &["switch", "to", "3", "--single-voter"]);
    cluster.deployment.settings("http.toml").set("http.deadline_ms", 2_000);
    let (_server, caller) = (cluster.deployment.api_server(), Caller::new(&cluster.deployment));
    assert_eq!(caller.pay("open", barcode("134567890123456789"))["state"], "PROCESSING");
    cluster.process(3).signal("TERM");
    cluster.process(3).wait_log("stopping: ");
    let late = caller.pay("late", barcode("134567890123456780"));
    assert!(late["state"].is_null(), "{late}");
    cluster.process(3).exits(0);
    provider.kill();
    cluster.start_site(3);
    caller.reaches("open", "PAID");
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_forced_quorum_on_hold_is_undone_without_a_loss() {
    let (mut cluster, _provider) = Cluster::serving(3, MERCHANTS);
    pay_at(&cluster, 3, "copied");
    cluster.stop(3);
    pay_at(&cluster, 1, "not-copied");
    force_quorum(&cluster, 3);
    cluster.start_site(3);
    for site in [1, 2] {
        cluster.process(site).exits(2);
    }

    cluster.kill(3);
    fs::remove_dir_all(cluster.deployment.file("data/site-3")).unwrap();
    for site in [1, 2] {
        fs::remove_file(cluster.deployment.file(&format!("data/site-{site}/forced-out"))).unwrap();
        cluster.start_site(site);
    }
    [1, 2].into_iter().for_each(|site| cluster.wait_ready(site));
    cluster.admin(1, &["member", "remove", "3"]);
    pay_at(&cluster, 1, "after");
    run(async {
        let client = connect_to(&cluster, |site| site == 1).await;
        for merchant in one_of_each_shard(&cluster) {
            assert_eq!(queried(&client, &merchant, "not-copied").await.state, OrderState::Paid);
        }
    });
}

/// The provider has the charge when its site loses the majority.
#[test]
#[ignore = "slow: .ci/run tests"]
fn a_cut_off_server_rejects_only_what_it_has_not_forwarded() {
    let mut cluster = Cluster::init(3, 1).with_fast_failback();
    cluster.deployment.set("engine.sync_wait_ms", 10_000);
    let _provider = cluster.deployment.channel(&["--latency", "5s"]);
    cluster.start();
    cluster.deployment.settings("http.toml").set("http.deadline_ms", 10_000);
    let (_server, caller) = (cluster.deployment.api_server(), Caller::new(&cluster.deployment));
    std::thread::scope(|scope| {
        let forwarded = scope.spawn(|| caller.pay("forwarded", barcode("134567890123456789")));
        caller.until("forwarded", |it| it["state"].is_string());
        [2, 3].into_iter().for_each(|site| cluster.kill(site));
        wait_until("it is cut off", || caller.send("GET", "/ready", "").status == 503);
        assert_eq!(caller.pay("new", barcode("134567890123456780"))["code"], "NO_SITE");
        let response = forwarded.join().unwrap();
        assert!(response["money"] == "possibly" || response["state"].is_string(), "{response}");
    });
    cluster.bring_up(2);
    caller.reaches("forwarded", "PAID");
    assert_eq!(caller.get("new")["code"], "ORDER_NOT_FOUND");
}
