//! `/ready` tells whether new payments are taken, `/ready?for=queries` whether queries are.

use protocol::code::{Code, OrderState};
use protocol::message::kind;
use tests::cluster::Cluster;
use tests::gateway::{Gateway, Merchant, by_id, merchant, pay, signed_order, signed_pay};
use tests::{Deployment, Process, done, http, text, wait_until};

use crate::cluster::wait_for_balanced_leaders;
use crate::full_disk::{is_full, used_bytes};
use crate::run;

/// Readiness of site 1, for payments and for queries.
fn ready(deployment: &Deployment) -> [String; 2] {
    let admin = deployment.address("admin", "listen");
    ["/ready", "/ready?for=queries"].map(|path| http::get(&admin, path).unwrap().body)
}

fn wait_for(deployment: &Deployment, payments: &str, queries: &str) {
    wait_until(&format!("{payments:?} and {queries:?}"), || {
        ready(deployment)
            == [payments, queries].map(|reason| match reason {
                "" => "ready\n".to_owned(),
                _ => format!("not ready: {reason}\n"),
            })
    });
}

/// Returns the result code of a new payment, and the queried state of an earlier one.
fn pay_and_query(deployment: &Deployment, m: &Merchant, order_id: &str) -> (Code, OrderState) {
    run(async {
        let mut gateway = Gateway::open(deployment).await;
        let paid = gateway.order(&signed_pay(m, &pay(m, order_id, 100), 1)).await;
        let early = by_id("early");
        let found = gateway.order(&signed_order(m, kind::QUERY, early, 2)).await;
        assert_eq!((found.code, found.state), (Code::Ok, OrderState::Paid), "{order_id}");
        (paid.code, paid.state)
    })
}

#[test]
fn a_site_is_ready_exactly_while_it_takes_payments() {
    const PAID: (Code, OrderState) = (Code::Ok, OrderState::Paid);
    let deployment = Deployment::init(20);
    deployment.set("log.reserve_mib", 4);
    let faults = deployment.with_faults();
    let channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    assert_eq!(pay_and_query(&deployment, &m, "early"), PAID);
    wait_for(&deployment, "", "");

    faults.hold_worker(true).unwrap();
    let hangs = "the worker thread has been stalled for over a second";
    wait_for(&deployment, hangs, hangs);
    faults.hold_worker(false).unwrap();
    wait_for(&deployment, "", "");

    faults.disk_capacity(Some(used_bytes(&deployment))).unwrap();
    wait_until("the full disk is noticed", || is_full(&deployment));
    wait_for(&deployment, "the disk is full", "");
    assert_eq!(pay_and_query(&deployment, &m, "full").0, Code::StorageFull);
    faults.disk_capacity(None).unwrap();
    wait_for(&deployment, "", "");
    assert_eq!(pay_and_query(&deployment, &m, "full"), PAID);

    channel.kill();
    wait_for(&deployment, "shard 0 has no reachable channel", "");
    assert_eq!(pay_and_query(&deployment, &m, "away").0, Code::ChannelUnavailable);
    let channel = deployment.channel(&[]);
    wait_for(&deployment, "", "");
    assert_eq!(pay_and_query(&deployment, &m, "away"), PAID);

    channel.kill();
    let switch = maintenance_keeps_the_site_ready_and_survives_a_crash(&deployment, switch);
    let channel = deployment.channel(&[]);
    wait_until("the channel is back", || deployment.channel_is_up());
    assert_eq!(pay_and_query(&deployment, &m, "planned").0, Code::ChannelUnavailable);
    done(&deployment.admin_line("channel undrain 1 --window now"));
    wait_for(&deployment, "", "");
    assert_eq!(pay_and_query(&deployment, &m, "planned"), PAID);
    // Tomorrow's window does not excuse today's outage.
    channel.kill();
    wait_for(&deployment, "shard 0 has no reachable channel", "");
    assert!(switch.stop().success());
}

/// The one exception, because no other site would do better. Returns the restarted site.
fn maintenance_keeps_the_site_ready_and_survives_a_crash(
    deployment: &Deployment,
    switch: Process,
) -> Process {
    wait_for(deployment, "shard 0 has no reachable channel", "");
    let until = books::rfc3339(deployment.now_ms() + 3_600_000, 0);
    done(&deployment.admin_line(&format!("channel drain 1 --from now --until {until} --nights 2")));
    wait_for(deployment, "", "");
    let windows = || deployment.status().unwrap()["channels"][0]["maintenance"].take();
    let both = tests::wait_for("both windows", || Some(windows()).filter(|it| it[1].is_object()));

    switch.kill();
    deployment.without_channel();
    let switch = deployment.serve();
    wait_for(deployment, "", "");
    assert_eq!(windows(), both);
    switch
}

#[test]
fn a_channel_that_no_route_names_makes_no_site_ready() {
    let deployment = Deployment::init(20);
    let wallet = deployment.wallet(tests::Provider::WeChat, "");
    deployment.connect(&wallet, "code");
    let _switch = deployment.serve_providers();
    wait_for(&deployment, "shard 0 has no reachable channel", "");
}

#[test]
fn a_site_with_a_full_disk_lets_others_lead_and_is_ready() {
    let mut cluster = Cluster::init(3, 20);
    cluster.deployment.site(1).set("log.reserve_mib", 4);
    let faults = cluster.deployment.with_faults();
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    wait_for_balanced_leaders(&cluster, 2);
    faults.disk_capacity(Some(used_bytes(&cluster.deployment))).unwrap();
    wait_until("the full disk is noticed", || is_full(&cluster.deployment));
    wait_until("site 1 leads nothing", || cluster.leads(1)[..2] == [0, 0]);
    wait_for(&cluster.deployment, "", "");
    let m = merchant(&cluster.deployment, 0);
    assert_eq!(pay_and_query(&cluster.deployment, &m, "early"), (Code::Ok, OrderState::Paid));
    let drain = |site| cluster.deployment.configured(1, "admin", &["drain", site]);
    assert!(drain("2").status.success());
    let last = drain("3");
    assert!(last.status.code() == Some(1) && text(&last).contains("free disk"), "{}", text(&last));
    cluster.admin(1, &["undrain", "2"]);
    wait_until("site 2 leads again", || cluster.leads(1)[2] > 0);
    let both = std::thread::scope(|scope| {
        ["2", "3"].map(|site| scope.spawn(move || drain(site))).map(|it| text(&it.join().unwrap()))
    });
    assert_eq!(both.iter().filter(|it| it.contains("free disk")).count(), 1, "{both:?}");
    assert_eq!(pay_and_query(&cluster.deployment, &m, "later"), (Code::Ok, OrderState::Paid));
    faults.disk_capacity(None).unwrap();
}
