//! Payment links that are recorded in the log, beside payments and links that exist only in a URL.

use super::{SHOP, WECHAT, World, terms};
use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::wait_until;

const CONFLICT: &str = "IDEMPOTENCY_CONFLICT";

// Links without a marker, as `/v1/checkouts` issued them, for 20.00 CNY until the year 2100. Their
// IDs are `paid`, `closed` and `priced`.
const UNRECORDED_PAID: &str = "/c/M000001/ySVxhlHSUSksd7gpzoInQijPBWha-f1XkeAl6LQh5hs1RhQmCu-OrEIUAAO\
    5AyZoyTrTM2z-oKuORa3C_OBqeEEWKw3tVR5mvdS_lBx5UAEBAQEBAQEBAQEBAQ";
const UNRECORDED_CLOSED: &str = "/c/M000001/tABoXk6EPysuHv5E6OYMrSA0EB6-ySsqZiY13QpxDOg087QH1b3pyWaKfaZ\
    NEeyE1huDI-xJb-yUUsMCY2sYkYJRAsTIsuyiIZPVSfhlk5KWAgICAgICAgICAgIC";
const UNRECORDED_PRICED: &str = "/c/M000001/c6MqwxtFD8fk2bwXu5_om9W-6z2kCcy31eqGq1M5LBQu3kFooeUTnTC9CEa\
    sV45CgwNTqUUxCtgk741XUfwGAqQUqgzFSRwl6ImUDmHaNZ0JAwMDAwMDAwMDAwMD";

impl World {
    fn call(&self, method: &str, route: &str, id: &str, body: &Value) -> Value {
        self.api(method, &format!("{route}/{SHOP}/{id}"), body)
    }

    #[track_caller]
    fn assert_cancelled(&self, id: &str, reason: &str) {
        let link = self.state(id);
        assert!(link["state"] == "CANCELLED" && link["reason"] == reason, "{link}");
    }
}

#[test]
fn a_recorded_link_keeps_its_terms() {
    let world = World::new();
    world.link("brief", json!({ "time_expire": now_ms() + 3_000 }));
    only_the_expiry_may_differ_in_a_retry(&world);
    bad_terms_create_nothing(&world);
    let in_90_days = now_ms() + 90 * 86_400_000;
    world.link("long", json!({ "time_expire": in_90_days }));
    assert_eq!(world.state("long")["time_expire"], in_90_days);
    payment_routes_point_to_the_link(&world);
    every_kind_of_close_is_permanent(&world);
    an_operator_closes_a_link_and_its_open_try(&world);
    wait_until("the expiry", || world.state("brief")["state"] != "OPEN");
    world.link("brief", Value::Null);
    world.close("brief");
    world.assert_cancelled("brief", "EXPIRED");
    staff_find_links_without_a_payment(&world);
}

fn staff_find_links_without_a_payment(world: &World) {
    for (id, state) in [("a", "OPEN"), ("b", "CLOSED"), ("brief", "EXPIRED")] {
        for merchant in ["", SHOP] {
            let row = world.admin(format!("explain {merchant} {id}").replace("  ", " ").as_str());
            assert!(
                [SHOP, state, "68.50 CNY", "Yunnan"].iter().all(|it| row.contains(it)),
                "{row}"
            );
        }
    }
    let tried = tests::done(&world.deployment.admin(&["--json", "explain", "e"]));
    assert!(tried.contains("e*1") && !tried.contains("\"links\""), "{tried}");
    assert_eq!(world.deployment.admin(&["explain", super::OTHER, "a"]).status.code(), Some(1));
}

fn only_the_expiry_may_differ_in_a_retry(world: &World) {
    let first =
        terms(json!({ "tags": { "store": "望京" }, "return_url": "http://127.0.0.1:1/?a=1" }));
    let put = |field: &str, value: Value| {
        let mut body = first.clone();
        body[field] = value;
        world.call("PUT", "links", "a", &body)
    };
    for expiry in [first["time_expire"].clone(), json!(now_ms() + 60_000), json!(now_ms() - 1)] {
        assert_eq!(put("time_expire", expiry)["time_expire"], first["time_expire"]);
    }
    for (field, value) in [
        ("amount", json!(9_000)),
        ("currency", json!("USD")),
        ("subject", json!("Tea")),
        ("return_url", json!("http://127.0.0.1:1/?a=2")),
        ("tags", json!({})),
    ] {
        let response = put(field, value);
        assert!(response["code"] == CONFLICT && response["field"] == field, "{response}");
    }
    let shown = world.state("a");
    for field in ["amount", "currency", "subject", "tags", "time_expire"] {
        assert_eq!(shown[field], first[field], "{shown}");
    }
}

fn bad_terms_create_nothing(world: &World) {
    let nine: Value = (0..9).map(|name| (name.to_string(), "x")).collect();
    for (field, value) in [
        ("tags", nine),
        ("tags", json!({ "wallets": "alipay" })),
        ("tags", json!({ "to.wechatpay.unknown": "1", "to.alipay.unknown": "1" })),
        ("time_expire", json!(now_ms() + 91 * 86_400_000)),
    ] {
        let response = world.call("PUT", "links", "bad", &terms(json!({ field: value })));
        assert_eq!(response["field"], field, "{response}");
    }
    let token = world.admin(&format!("merchant token create {}", super::OTHER));
    for (method, path, body) in [
        ("PUT", "bad", terms(Value::Null)),
        ("GET", "a", Value::Null),
        ("POST", "a/close", Value::Null),
    ] {
        assert_eq!(
            world.api_as(&token, method, &format!("links/{SHOP}/{path}"), &body).status,
            401
        );
    }
    assert!(world.close("bad")["status"] == 404 && world.state("bad")["status"] == 404);
}

fn payment_routes_point_to_the_link(world: &World) {
    let money = json!({ "amount": 1, "currency": "CNY" });
    for (method, path, body) in [
        ("PUT", "a", terms(json!({ "method": "QR_CODE", "scene": "WEB" }))),
        ("GET", "a", Value::Null),
        ("POST", "a/close", Value::Null),
        ("POST", "a/reverse", Value::Null),
        ("POST", "a/capture", money.clone()),
        ("PUT", "a/refunds/r", money),
        ("GET", "a/refunds/r", Value::Null),
        ("PUT", "a/shares/s", json!({ "finish": true })),
    ] {
        let response = world.call(method, "payments", path, &body);
        assert!(response["status"] == 409 && response["money"] == "possibly", "{path}: {response}");
        assert!(
            response["detail"].as_str().unwrap().ends_with("/v1/links/M000001/a"),
            "{response}"
        );
    }
}

fn every_kind_of_close_is_permanent(world: &World) {
    let links = ["b", "tried"].map(|id| (id, world.link(id, Value::Null)));
    world.close("b");
    world.call("POST", "payments", "tried*1/close", &Value::Null);
    for (id, link) in links {
        world.assert_cancelled(id, "CLOSED");
        assert_eq!(world.payer(1).pay(&link, WECHAT)["state"], "cancelled");
    }
}

fn an_operator_closes_a_link_and_its_open_try(world: &World) {
    let (link, mut payer) = (world.link("e", Value::Null), world.payer(3));
    payer.pay(&link, WECHAT);
    assert_eq!(world.state("e")["payment"]["out_trade_no"], "e*1");
    for _ in 0..2 {
        world.admin(&format!("payment close-link {SHOP} e"));
    }
    wait_until("the close", || world.state("e")["state"] != "OPEN");
    world.assert_cancelled("e", "CLOSED");
    assert_eq!(payer.pay(&link, WECHAT)["state"], "cancelled");
    let unknown = world.deployment.admin(&["payment", "close-link", SHOP, "unknown"]);
    assert_eq!(unknown.status.code(), Some(1));
}

#[test]
fn an_unrecorded_link_can_be_paid_unless_its_id_is_closed_or_recorded() {
    let world = World::new();
    world.wallets[0].replan("--payers=100ms");
    let mut payer = world.payer(1);
    assert_eq!(payer.send(UNRECORDED_PAID, "").status, 200);
    assert_eq!(payer.pay(UNRECORDED_PAID, WECHAT)["amount"], "20.00");
    wait_until("the payment", || world.state("paid")["state"] == "PAID");
    assert_eq!(world.call("PUT", "links", "paid", &terms(Value::Null))["code"], CONFLICT);

    // In the log, a closed link is the closed order ID of its next try.
    world.call("POST", "payments", "closed*1/close", &Value::Null);
    assert_eq!(payer.pay(UNRECORDED_CLOSED, WECHAT)["state"], "cancelled");

    let recorded = world.link("priced", json!({ "amount": 9_000 }));
    assert_eq!(payer.pay(UNRECORDED_PRICED, WECHAT)["error"], "expired");
    assert_eq!(payer.pay(&recorded, WECHAT)["amount"], "90.00");
}

#[test]
fn a_paid_link_names_its_wallet() {
    let world = World::new();
    world.wallets[0].replan("--payers=100ms");
    let url = world.link("a", Value::Null);
    world.payer(1).pay(&url, WECHAT);
    wait_until("the payment", || world.state("a")["state"] == "PAID");
    for link in [world.state("a"), world.close("a")] {
        assert_eq!(link["payment"]["wallet"], "wechatpay", "{link}");
    }
}

#[test]
fn a_link_cannot_sign_an_agreement() {
    let world = World::with(|deployment| {
        let orders = deployment.site(1);
        let url = orders.get("channels[2].access")[0].as_str().unwrap().to_owned();
        let channel = deployment.add_channel("agreements", "alipay", "agreement", &url);
        channel.set("keys", orders.get("channels[2].keys")).set("ca", orders.get("channels[2].ca"));
        deployment
    });
    let tags = json!({
        "to.alipay.sign_scene": "INDUSTRY|MOBILE", "to.alipay.sign_period": "1M",
        "to.alipay.sign_first_date": "2099-01-01", "to.alipay.sign_max_amount": "1000",
    });
    for tags in [tags, json!({ "to.wechatpay.sign_plan": "1001" })] {
        let response = world.call("PUT", "links", "a", &terms(json!({ "tags": tags })));
        assert!(response["code"] == "INVALID_FIELD" && response["field"] == "tags", "{response}");
        assert!(response.to_string().contains("cannot sign an agreement"), "{response}");
    }
}
