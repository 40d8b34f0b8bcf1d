//! Refunds in the providers' consoles, and chargebacks, from the callback to the bill.

use tests::cluster::Cluster;
use tests::json_of;

use super::*;
use crate::code_payments::retry_admin;
use crate::shop::Shop;

/// The ID by which the provider knows a payment of M000001.
fn charge_id(deployment: &Deployment, order: &str) -> String {
    let story = json_of(&deployment.admin(&["--json", "explain", "M000001", order]));
    story["attempts"][0]["charge_no"].as_str().unwrap().to_owned()
}

fn qr_order(now_ms: u64) -> Value {
    json!({
        "amount": 10_100, "currency": "CNY", "method": "QR_CODE", "scene": "WEB",
        "tags": { "wallets": "alipay" }, "time_expire": now_ms + 30 * MINUTE_MS,
    })
}

impl World {
    fn refund_in_console(&self, provider: usize, charge: &str, fen: i64) {
        self.wallets[provider].post(&format!("console/refund/{charge}/{fen}"));
    }

    fn wait_refunded(&self, path: &str, fen: i64) {
        self.caller.until(path, |payment| payment["refunded"] == fen);
    }

    fn two_operators(&self, command: &str) {
        let args: Vec<_> = command.split(' ').skip(2).collect();
        for _ in 0..2 {
            assert!(done(&self.run("admin", &args)).starts_with("proposed: record"));
        }
        let [cert, key] =
            ["pem", "key"].map(|it| self.deployment.path(&format!("certs/admin-2.{it}")));
        let second = [&["--cert", &cert, "--key", &key], &args[..]].concat();
        assert!(done(&self.run("admin", &second)).starts_with("recorded"));
        assert!(text(&self.run("admin", &second)).contains("already recorded"));
    }
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn external_refunds_reach_the_payment_and_all_reports_agree() {
    let mut world = World::with(|deployment| {
        crate::namespace::as_in_production(deployment, 1);
        deployment.set("http.webhook_networks", ["127.0.0.1"]);
    });
    let shop = Shop::open();
    done(&world.run("admin", &["merchant", "webhook", "set", "M000001", &shop.url()]));
    a_refund_response_reports_an_external_refund(&world);
    a_callback_reports_an_external_refund(&world, &shop);
    let wechat = world.pay(WECHAT, 0);
    world.refund_in_console(WECHAT, &charge_id(&world.deployment, "wechatpay-0"), 300);

    world.site.take().unwrap().kill();
    world.move_to(35 * HOUR_MS);
    let report = world.report(ALIPAY, world.day, 0);
    assert_eq!([&report["bill"]["refunded"], &report["books"]["refunded"]], [3_550; 2]);
    let report = world.report(WECHAT, world.day, 1);
    world.two_operators(report["findings"][0]["next"].as_str().unwrap());
    world.two_operators(
        "payswitch admin returned M000001 wechatpay-0 --total 700 --origin chargeback --note T-2",
    );
    world.site.take().unwrap().kill();
    world.move_to(59 * HOUR_MS);

    world.wait_refunded(&wechat, 1_000);
    for day in [world.day, world.day.plus(1)] {
        assert_eq!(world.report(WECHAT, day, 0)["unfinished"], false);
    }
    let story = done(&world.run("admin", &["explain", "M000001", "wechatpay-0"]));
    assert!(story.contains("admin and admin-2 recorded a chargeback of 7.00 CNY"), "{story}");
    let books = world.caller.get(&format!("{wechat}/refunds")).to_string();
    assert!(["PROVIDER", "CHARGEBACK", "茶"].iter().all(|it| books.contains(it)), "{books}");
    world.deployment.assert_audit("refunded 4550;");
}

fn a_refund_response_reports_an_external_refund(world: &World) {
    let path = world.pay(ALIPAY, 0);
    world.refund_in_console(ALIPAY, &charge_id(&world.deployment, "alipay-0"), 300);
    world.caller.put(&format!("{path}/refunds/r-1"), &json!({ "amount": 250, "currency": "CNY" }));
    world.wait_refunded(&path, 550);
}

fn a_callback_reports_an_external_refund(world: &World, shop: &Shop) {
    world.caller.put("M000001/qr", &qr_order(world.deployment.now_ms()));
    world.caller.ends("M000001/qr", "PAID");
    world.refund_in_console(ALIPAY, &charge_id(&world.deployment, "qr"), 3_000);
    let message = || {
        shop.messages()
            .into_iter()
            .find(|it| it.order_id == "qr" && it.body.contains(r#""origin":"PROVIDER""#))
    };
    wait_until("the shop has the event", || message().is_some());
    let event: Value = serde_json::from_str(&message().unwrap().body).unwrap();
    assert!(event["type"] == "refund.success" && event["data"]["amount"] == 3_000, "{event}");
    let id = event["data"]["out_refund_no"].as_str().unwrap();
    world.caller.ends(&format!("M000001/qr/refunds/{id}"), "SUCCESS");
    let again =
        world.caller.put("M000001/qr/refunds/r", &json!({ "amount": 7_101, "currency": "CNY" }));
    assert!(again.to_string().contains("REFUND_EXCEEDS_PAID"), "{again}");
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn a_follower_forwards_refund_callbacks_and_loses_none_with_the_leader() {
    let mut cluster = Cluster::init(3, 1);
    let alipay = cluster.deployment.wallet(Provider::Alipay, "--time-lapse=200\n");
    cluster.deployment.connect(&alipay, "order");
    cluster.deployment.route(["QR_CODE"], [2]);
    cluster.deployment.receive_callbacks();
    cluster.sites().for_each(|site| crate::namespace::as_in_production(&cluster.deployment, site));
    cluster.start();
    retry_admin(&cluster, &["account", "M000001", "alipay", &alipay.account(0)]);
    retry_admin(&cluster, &["drain", "1"]);
    let (_api_server, caller) = (cluster.deployment.api_server(), Caller::new(&cluster.deployment));
    let order = qr_order(now_ms()).to_string();
    wait_until("it is paid", || caller.send("PUT", "qr", &order).json()["state"] == "PAID");
    let refund = format!("console/refund/{}/3000", charge_id(&cluster.deployment, "qr"));
    let is_refunded = |fen: i64| drop(caller.until("qr", |payment| payment["refunded"] == fen));
    alipay.post(&refund);
    is_refunded(3_000);

    [2, 3].into_iter().for_each(|site| cluster.kill(site));
    alipay.post(&refund);
    [2, 3].into_iter().for_each(|site| cluster.start_site(site));
    is_refunded(6_000);
    cluster.deployment.assert_audit("refunded 6000;");
}
