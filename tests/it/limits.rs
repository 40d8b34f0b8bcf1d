//! Limits that reject every new payment. The site warns once as it nears one, and raises one alarm
//! when it is reached.

use std::time::Duration;

use protocol::code::{Code, OrderState};
use protocol::message::{OrderReply, Pay};
use tests::gateway::{Gateway, Merchant, merchant, pay, signed_pay};
use tests::{Deployment, Process, wait_until};

use crate::{run, send_one};

/// Sends payments without waiting for their outcomes, and returns the responses' codes.
async fn pays(gateway: &mut Gateway, m: &Merchant, name: &str, count: usize) -> Vec<Code> {
    for at in 0..count {
        let order = Pay { wait_ms: 1, ..pay(m, &format!("{name}-{at}"), 100) };
        gateway.write(&signed_pay(m, &order, at as u64)).await;
    }
    let mut codes = Vec::with_capacity(count);
    for _ in 0..count {
        let (_, body) = gateway.read().await.unwrap();
        codes.push(OrderReply::decode(&body).unwrap().code);
    }
    codes
}

fn lines(switch: &Process, text: &str) -> usize {
    switch.printed().lines().filter(|line| line.contains(text)).count()
}

fn alarms(deployment: &Deployment) -> u64 {
    deployment.labelled_metric("alarms_total", "kind=\"limit_reached\"")
}

#[test]
fn a_filling_shard_warns_before_it_rejects_payments() {
    let deployment = Deployment::init(1);
    deployment.set("shards", 1);
    deployment.set("engine.orders_max_per_shard", 1_000);
    // Without checkpoints no payment leaves memory.
    deployment.set("log.checkpoint_mib", 0).unset("log.keep_mib").unset("log.archive_mib");
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    let of_shard = |name| deployment.labelled_metric(name, "shard=\"0\"");
    let ok = |codes: Vec<Code>| codes.iter().all(|code| *code == Code::Ok);
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        assert!(ok(pays(&mut gateway, &m, "first", 700).await));
        wait_until("they are counted", || of_shard("orders") == 700);
        assert_eq!((of_shard("orders_max"), lines(&switch, "limit=orders")), (1_000, 0));
        assert!(ok(pays(&mut gateway, &m, "then", 200).await));
        let near = "capacity limit nearly reached limit=orders shard=0";
        wait_until("it is said", || lines(&switch, near) == 1);
        assert_eq!(alarms(&deployment), 0);
        assert!(ok(pays(&mut gateway, &m, "last", 100).await));
        let rejected = pays(&mut gateway, &m, "beyond", 10).await;
        assert_eq!(rejected, [Code::CapacityReached; 10]);
        wait_until("there is an alarm", || alarms(&deployment) == 1);
        // The site checks its limits several times meanwhile.
        deployment.wait_booked(1, tests::gateway::now_ms() + 1_000);
        assert_eq!((alarms(&deployment), lines(&switch, "limit=orders")), (1, 2));
        assert_eq!(deployment.metric("limits_reached"), 1);
        switch.wait_log("alert=\"LimitReached");
        let status = tests::text(&deployment.admin(&["status"]));
        assert!(status.contains("site 1, engine.orders_max_per_shard, shard 0"), "{status}");
    });
    assert!(switch.stop().success());
    deployment.set("engine.orders_max_per_shard", 3_000);
    let _switch = deployment.serve();
    let reply = send_one(&deployment, &signed_pay(&m, &pay(&m, "beyond-0", 100), 1));
    assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Paid));
    assert_eq!(alarms(&deployment), 0);
}

/// They are evicted long before a checkpoint is due, and although `history.recent_mib` has space.
#[test]
fn final_payments_do_not_fill_a_shard() {
    let deployment = Deployment::init(1);
    deployment.set("shards", 1);
    deployment.set("engine.orders_max_per_shard", 1_000);
    let _running = (deployment.channel(&[]), deployment.serve());
    let m = merchant(&deployment, 0);
    let of_shard = |name| deployment.labelled_metric(name, "shard=\"0\"");
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        for round in 1..=10 {
            assert_eq!(pays(&mut gateway, &m, &format!("r{round}"), 200).await, [Code::Ok; 200]);
            wait_until("they are counted", || of_shard("orders") == 200 * round);
            wait_until("they have ended", || {
                deployment.status().unwrap()["shards"][0]["open"] == 0
            });
            wait_until("there is room", || of_shard("orders_in_memory") <= 600);
        }
    });
}

#[test]
fn an_unresponsive_channel_fills_up_and_empties_again() {
    let deployment = Deployment::init(1);
    deployment.set("channels[0].in_flight_max", 10);
    let channel = deployment.channel(&["--drop-reply", "100"]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        let codes = pays(&mut gateway, &m, "silent", 12).await;
        assert_eq!(codes.iter().filter(|code| **code == Code::ChannelUnavailable).count(), 2);
    });
    let full = "kind=LimitReached limit=channel_in_flight channel=1";
    wait_until("there is an alarm", || alarms(&deployment) > 0 && lines(&switch, full) > 0);
    channel.kill();
    let _channel = deployment.channel(&[]);
    wait_until("they get responses", || {
        lines(&switch, "below the capacity limit again limit=channel_in_flight") > 0
    });
}

#[test]
fn a_filling_disk_warns_before_it_is_full() {
    let deployment = Deployment::init(1);
    deployment.set("log.reserve_mib", 8);
    let faults = deployment.with_faults();
    // The host's own disk may be nearly full.
    let roomy = Some(100 << 30);
    faults.disk_capacity(roomy).unwrap();
    let switch = deployment.serve();
    let segments = || deployment.status().unwrap()["log"]["segments"].as_u64().unwrap();
    wait_until("the log has what it wants", || segments() >= 3);
    let used: u64 = std::fs::read_dir(deployment.log_dir())
        .unwrap()
        .map(|entry| {
            std::os::unix::fs::MetadataExt::blocks(&entry.unwrap().metadata().unwrap()) * 512
        })
        .sum();
    // One segment and what is left to others are enough.
    faults.disk_capacity(Some(used + (3 << 20))).unwrap();
    wait_until("it is said", || lines(&switch, "capacity limit nearly reached limit=disk") == 1);
    assert_eq!((alarms(&deployment), deployment.metric("disk_full")), (0, 0));
    let min = deployment.metric("disk_free_bytes_min");
    assert!(min > 0 && deployment.metric("disk_free_bytes") >= min);
    faults.disk_capacity(Some(used)).unwrap();
    wait_until("there is an alarm", || alarms(&deployment) == 1);
    wait_until("it is full", || deployment.metric("disk_full") == 1);
    faults.disk_capacity(roomy).unwrap();
    let over = "below the capacity limit again limit=disk";
    wait_until("it is over", || lines(&switch, over) == 1 && deployment.metric("disk_full") == 0);
}

#[test]
fn check_warns_of_a_disk_that_the_log_alone_would_fill() {
    let deployment = Deployment::init(1);
    let warns = || tests::done(&deployment.check(1)).contains("the log alone needs");
    assert!(!warns());
    deployment.set("log.keep_mib", 16_000_000);
    assert!(warns());
}

#[test]
fn a_merchants_limits_are_printed_and_every_site_names_one_that_keeps_hitting_them() {
    let mut cluster = tests::cluster::Cluster::init(3, 1);
    cluster.start();
    let created = cluster.admin(1, &["merchant", "create", "tea"]);
    assert!(created.contains("pay_per_minute         100\n"), "{created}");

    cluster.admin(1, &["limit", "set", "M000001", "--single-max", "1"]);
    let m = merchant(&cluster.deployment, 0);
    wait_until("every site names the merchant", || {
        send_one(&cluster.deployment, &signed_pay(&m, &pay(&m, "large", 2), 1));
        std::thread::sleep(Duration::from_millis(500));
        cluster.sites().all(|site| cluster.admin(site, &["status"]).contains("M000001: single_max"))
    });
}

#[test]
fn a_new_merchant_can_be_shown_at_once_at_a_follower() {
    let mut cluster = tests::cluster::Cluster::init(3, 1);
    cluster.start();
    for id in ["shop-a", "shop-b", "shop-c", "shop-d", "shop-e", "shop-f"] {
        cluster.admin(1, &["merchant", "create", id, "--name", "Tea"]);
        let shown = cluster.deployment.admin(&["merchant", "show", id]);
        assert!(shown.status.success(), "{}", tests::text(&shown));
    }
}
