//! Refunds in the providers' consoles, and chargebacks, from the callback to the bill.

use tests::cluster::Cluster;

use super::*;
use crate::code_payments::insist;
use crate::http::Caller;
use crate::shop::Shop;

const WECHAT: usize = 0;
const ALIPAY: usize = 1;

/// The ID by which the provider knows a payment of M000001.
fn charge_id(deployment: &Deployment, order: &str) -> String {
    let story = done(&deployment.admin(&["--json", "explain", "M000001", order]));
    let story: Value = serde_json::from_str(&story).unwrap();
    story["attempts"][0]["charge_no"].as_str().unwrap().to_owned()
}

fn post(deployment: &Deployment, service: usize, url: &str) {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "-d", "", url, "--cacert"]);
    curl.arg(deployment.file(&format!("channels/{}-ca.pem", SERVICES[service].1)));
    done(&curl.output().unwrap());
}

fn qr_order(now_ms: u64) -> Value {
    json!({
        "amount": 10_100, "currency": "CNY", "method": "QR_CODE", "scene": "WEB",
        "tags": { "wallets": "alipay" }, "time_expire": now_ms + 30 * MINUTE_MS,
    })
}

fn audit_is_clean(deployment: &Deployment, refunded: i64) {
    std::fs::create_dir(deployment.file("acks")).unwrap();
    let audit = text(&deployment.loadgen(&["audit", deployment.file("").to_str().unwrap()]));
    assert!(
        audit.contains(": clean\n") && audit.contains(&format!("refunded {refunded};")),
        "{audit}"
    );
}

impl World {
    fn refund_in_console(&self, service: usize, charge: &str, fen: i64) {
        post(
            &self.deployment,
            service,
            &format!("{}/console/refund/{charge}/{fen}", self.bases[service]),
        );
    }

    fn is_refunded(&self, path: &str, fen: i64) {
        wait_until(&format!("{fen} of {path} are refunded"), || {
            self.ask("GET", path, &Value::Null)["refunded"] == fen
        });
    }

    fn two_operators(&self, command: &str) {
        let words: Vec<_> = command.split(' ').skip(2).collect();
        for _ in 0..2 {
            assert!(done(&self.run("admin", &words)).starts_with("proposed: record"));
        }
        let [cert, key] = ["pem", "key"].map(|it| self.path(&format!("certs/admin-2.{it}")));
        let second = [&["--cert", &cert, "--key", &key], &words[..]].concat();
        assert!(done(&self.run("admin", &second)).starts_with("recorded"));
        assert!(text(&self.run("admin", &second)).contains("already recorded"));
    }
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn external_refunds_reach_the_payment_and_all_reports_agree() {
    let mut world = World::with(|world| {
        crate::namespace::as_in_production(&world.deployment, 1);
        world.deployment.set("http.webhook_networks", ["127.0.0.1"]);
    });
    let shop = Shop::open();
    done(&world.run("admin", &["merchant", "webhook", "set", "M000001", &shop.url()]));
    a_refund_response_reports_one(&world);
    a_callback_reports_one(&world, &shop);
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

    world.is_refunded(&wechat, 1_000);
    for day in [world.day, world.day.plus(1)] {
        assert_eq!(world.report(WECHAT, day, 0)["unfinished"], false);
    }
    let story = done(&world.run("admin", &["explain", "M000001", "wechatpay-0"]));
    assert!(story.contains("admin and admin-2 recorded a chargeback of 7.00 CNY"), "{story}");
    let books = world.ask("GET", &format!("{wechat}/refunds"), &Value::Null).to_string();
    assert!(["PROVIDER", "CHARGEBACK", "茶"].iter().all(|it| books.contains(it)), "{books}");
    audit_is_clean(&world.deployment, 4_550);
}

fn a_refund_response_reports_one(world: &World) {
    let path = world.pay(ALIPAY, 0);
    world.refund_in_console(ALIPAY, &charge_id(&world.deployment, "alipay-0"), 300);
    world.ask("PUT", &format!("{path}/refunds/r-1"), &json!({ "amount": 250, "currency": "CNY" }));
    world.is_refunded(&path, 550);
}

fn a_callback_reports_one(world: &World, shop: &Shop) {
    done(&world.run("admin", &["merchant", "events", "M000001", "--external-refunds", "on"]));
    world.ask("PUT", "M000001/qr", &qr_order(now_ms() + world.ahead_ms));
    world.ends("M000001/qr", "PAID");
    world.refund_in_console(ALIPAY, &charge_id(&world.deployment, "qr"), 3_000);
    let message =
        || shop.messages().into_iter().find(|it| it.body.contains(r#""origin":"PROVIDER""#));
    wait_until("the shop has the event", || message().is_some());
    let event: Value = serde_json::from_str(&message().unwrap().body).unwrap();
    assert!(event["type"] == "refund.success" && event["data"]["amount"] == 3_000, "{event}");
    let id = event["data"]["out_refund_no"].as_str().unwrap();
    world.ends(&format!("M000001/qr/refunds/{id}"), "SUCCESS");
    let again =
        world.ask("PUT", "M000001/qr/refunds/r", &json!({ "amount": 7_101, "currency": "CNY" }));
    assert!(again.to_string().contains("REFUND_EXCEEDS_PAID"), "{again}");
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn a_follower_forwards_refund_callbacks_and_loses_none_with_the_leader() {
    let mut cluster = Cluster::init(3, 1);
    let (_alipay, base) = cluster.deployment.service("alipay", "--time-lapse=200\n");
    let port = cluster.deployment.port_base() + 40;
    for site in cluster.sites() {
        let own = port + u16::from(site) - 1;
        let entries = format!(
            "[[channels]]\nnumber = 2\nname = 'alipay'\nkind = 'alipay'\nproduct = 'order'\n\
             keys = 'channels/alipay.toml'\naccess = ['{base}']\nca = 'channels/alipay-ca.pem'\n\n\
             [[routes]]\nmethods = ['QR_CODE']\nchannels = [2]\n\n[notices]\n\
             listen = '127.0.0.1:{own}'\npublic = 'http://127.0.0.1:{port}/notice'\n\n[[gateways]]"
        );
        crate::namespace::as_in_production(&cluster.deployment, site);
        cluster.deployment.edit_site(site, "[[gateways]]", &entries);
    }
    cluster.start();
    let keys = std::fs::read_to_string(cluster.deployment.file("channels/alipay.toml")).unwrap();
    let keys: toml::Table = keys.parse().unwrap();
    insist(
        &cluster,
        &["account", "M000001", "alipay", keys["accounts"][0]["app_id"].as_str().unwrap()],
    );
    insist(&cluster, &["drain", "1"]);
    let (_front, caller) = (cluster.deployment.http_front(), Caller::new(&cluster.deployment));
    let order = qr_order(now_ms()).to_string();
    wait_until("it is paid", || caller.ask("PUT", "qr", &order).json()["state"] == "PAID");
    let url = format!("{base}/console/refund/{}/3000", charge_id(&cluster.deployment, "qr"));
    let is_refunded = |fen: i64| {
        wait_until("it is recorded", || caller.ask("GET", "qr", "").json()["refunded"] == fen)
    };
    post(&cluster.deployment, ALIPAY, &url);
    is_refunded(3_000);

    [2, 3].into_iter().for_each(|site| cluster.kill(site));
    post(&cluster.deployment, ALIPAY, &url);
    [2, 3].into_iter().for_each(|site| cluster.start_site(site));
    is_refunded(6_000);
    audit_is_clean(&cluster.deployment, 6_000);
}
