//! Crowds, domain setup, and the merchants' API for codes and stores.

use super::*;
use tests::cluster::Cluster;
use tests::http::get;
use tests::wait_for;

/// A merchant's API client.
struct Api {
    caller: Caller,
    merchant: &'static str,
}

impl Api {
    /// Sends a POST if there is a body, and otherwise a GET. `MCH` in the path stands for the
    /// merchant.
    fn send(&self, path: &str, body: &Value) -> Response {
        let method = if body.is_null() { "GET" } else { "POST" };
        let path = format!("/v1/{}", path.replace("MCH", self.merchant));
        wait_for("a leader", || {
            Some(self.caller.call(method, &path, body)).filter(|it| it.status < 503)
        })
    }

    #[track_caller]
    fn ok(&self, path: &str, body: &Value) -> Value {
        let response = self.send(path, body);
        assert_eq!(response.status, 200, "{response:?}");
        response.json()
    }

    /// Sends three copies at once, which must agree.
    fn retried(&self, path: &str, body: &Value) -> Value {
        let [first, second, third] = std::thread::scope(|scope| {
            [(); 3].map(|()| scope.spawn(|| self.ok(path, body))).map(|it| it.join().unwrap())
        });
        assert_eq!([&second, &third], [&first; 2]);
        first
    }

    fn error(&self, path: &str, body: &Value) -> Value {
        self.send(path, body).json()["code"].take()
    }
}

fn api_of(world: &World, merchant: &'static str) -> Api {
    let token = world.admin(&format!("merchant token create {merchant}"));
    Api { caller: Caller::at(&world.deployment.http_address(), &token), merchant }
}

fn path_of(code: &Value, action: &str) -> String {
    format!("codes/MCH/{}/{action}", code["id"].as_str().unwrap())
}

fn url_of(created: &Value) -> &str {
    created["url"].as_str().unwrap()
}

fn version(store: &Value) -> Value {
    json!({ "name": store["name"], "issued_ms": store["issued_ms"] })
}

#[test]
fn a_code_that_nobody_could_pay_is_not_created() {
    let world = World::with(|it| {
        let band = it.route(["QR_CODE"], [2]);
        band.set("amount_min", 1_000).set("amount_max", 2_000).set("merchants", [OTHER]);
        it.set("routes[0].merchants", [SHOP])
    });
    let create =
        |options: &str| world.deployment.admin_line(&format!("merchant code create {options}"));
    world.admin(&format!("limit set {SHOP} --single-max 5000"));
    for (options, cause) in [
        (format!("{SHOP} --currency JPY"), "no wallet for this currency"),
        (format!("{SHOP} --amount 5001"), "SINGLE_LIMIT_EXCEEDED"),
        (format!("{OTHER} --max-amount 999"), "NO_ROUTE"),
    ] {
        tests::assert_fails(&create(&options), 1, cause);
    }
    let path = format!("codes/{SHOP}");
    let rejected = world.api("POST", &path, &json!({ "request_id": "1", "currency": "USD" }));
    assert_eq!(rejected["code"], "NO_ROUTE", "{rejected}");
    assert_eq!(world.api("GET", &path, &Value::Null)["codes"], json!([]));

    // Some of their amounts can be paid.
    done(&create(OTHER));
    let code = world.api("POST", &path, &json!({ "request_id": "1" }));
    world.admin(&format!("merchant suspend {SHOP} --note leak"));
    world.admin(&format!("merchant code reset {SHOP} {} --grace 1m", code["id"].as_str().unwrap()));
}

#[test]
fn a_crowd_behind_one_address_gets_through() {
    let world = World::with(|it| it.set("checkout.queries_per_second", 100_000));
    let code = world.admin(&format!("merchant code create {SHOP} --amount 100"));
    let crowd = (0..180).map(|_| world.payer(1)).map(|mut payer| {
        let purchase = payer.scan(&code);
        payer.pay(&purchase, WECHAT)
    });
    assert_eq!(crowd.filter(|status| status["error"].is_string()).count(), 0);
}

#[test]
fn one_unpaid_scan_cannot_use_up_a_daily_cap() {
    let world = World::new();
    world.admin(&format!("limit set {SHOP} --daily-cap 500000"));
    let code = world.admin(&format!("merchant code create {SHOP}"));
    let errors = ["5000", "4500", "450", "50"].map(|amount| {
        let mut payer = world.payer(1);
        let (purchase, choice) =
            (payer.scan(&code), json!({ "wallet": "wechatpay", "amount": amount }));
        payer.pay(&purchase, &choice.to_string())["error"].take()
    });
    assert_eq!(json!(errors), json!(["over_limit", null, null, "busy"]));

    let order = json!({ "amount": 150_000, "method": "QR_CODE", "scene": "WEB", "subject": null });
    let (path, order) = (format!("payments/{SHOP}/till"), terms(order));
    assert_eq!(world.api("PUT", &path, &order)["code"], "DAILY_CAP_EXCEEDED");
    wait_until("the till's retry", || {
        world.api("PUT", &path, &order)["transaction_id"].is_string()
    });
}

#[test]
fn setup_faults_are_reported_and_verification_files_served() {
    let (world, name) = (World::new(), "MP_verify_AbCd0123.txt");
    let (site, server) = (&world.site, &world.url["http://".len()..]);
    get(server, &format!("/q/{SHOP}/{:032}", 0)).unwrap();
    site.wait_log("make 127.0.0.1 append its client's address to X-Forwarded-For");

    world.deployment.set("checkout.verification_files", [name]);
    let checked = world.deployment.check(1);
    assert!(!checked.status.success() && tests::text(&checked).contains(name));
    for name in [name, "MP_verify_other.txt"] {
        world.deployment.write(name, "AbCd0123");
    }
    site.signal("HUP");
    wait_until("the reload", || get(server, &format!("/{name}")).unwrap().body == "AbCd0123");
    for path in ["/MP_verify_other.txt", "/link.key", &format!("/{name}/../link.key")] {
        assert_eq!(get(server, path).unwrap().status, 404, "{path}");
    }
}

#[test]
fn a_merchant_manages_only_its_own_codes_and_stores() {
    let world = World::new();
    let api = api_of(&world, SHOP);
    codes_survive_retries_and_tag_their_payments(&world, &api);
    stores_survive_retries(&world, &api);
    for (field, value) in [
        ("request_id", json!("a b")),
        ("tags", json!({ "wallets": "alipay" })),
        ("tags", json!({ "to.alipay.sign_period": "1M" })),
        ("tags", json!({ "to.wechatpay.sign_plan": "1001" })),
        ("currency", json!("RMB")),
        ("mch", json!(OTHER)),
    ] {
        let body = json!({ "request_id": "bad", field: value });
        assert_eq!(api.send("codes/MCH", &body).json()["field"], field);
    }
    others_are_kept_out(&world, &api);
}

fn codes_survive_retries_and_tag_their_payments(world: &World, api: &Api) {
    let tags = json!({ "桌号": "7 & 8", "a": "1", "b": "2", "c": "3", "d": "4", "e": "5" });
    let request = json!({ "request_id": "r-1", "store": "望京店", "amount": 100, "tags": tags });
    let old = api.retried("codes/MCH", &request);
    assert_eq!(api.error("codes/MCH", &json!({ "request_id": "r-1" })), "IDEMPOTENCY_CONFLICT");
    let new = api.retried(&path_of(&old, "reset"), &json!({ "grace_ms": 3_600_000 }));
    assert_eq!(api.error(&path_of(&old, "reset"), &json!({ "grace_ms": 0 })), "NOT_POSSIBLE");
    for existed in [true, false] {
        assert_eq!(api.ok(&path_of(&old, "revoke"), &json!({}))["existed"], existed);
    }
    assert_eq!(api.error("codes/MCH", &request), "IDEMPOTENCY_CONFLICT");
    assert_eq!(api.ok("codes/MCH", &Value::Null), json!({ "codes": [new] }));
    let poster = api.ok(&path_of(&new, "poster"), &Value::Null).to_string();
    assert!(["望京店", "微信支付", "支付宝"].iter().all(|it| poster.contains(it)));

    let mut payer = world.payer(1);
    assert_eq!(payer.send(url_of(&old), "").status, 410);
    let purchase = payer.scan(url_of(&new));
    let status = payer.pay(&purchase, WECHAT);
    assert!(status["error"].is_null() && !status.to_string().contains("桌号"), "{status}");
    wait_until("the tags in the books", || {
        let open = api.ok("payments/MCH?state=open", &Value::Null);
        tags.as_object()
            .unwrap()
            .iter()
            .all(|(name, value)| open["lines"][0]["tags"][name] == *value)
    });
}

fn stores_survive_retries(world: &World, api: &Api) {
    let opens =
        |store: &Value| world.payer(2).send(&format!("{}/tally", url_of(store)), "").status == 200;
    let request = json!({ "name": "望京店 / 100%" });
    let old = api.retried("stores/MCH", &request);
    let new = api.retried("stores/MCH/reset", &version(&old));
    wait_until("the new page", || opens(&new));
    assert!(!opens(&old) && new["name"] == request["name"]);
    assert_eq!(api.error("stores/MCH", &request), "IDEMPOTENCY_CONFLICT");
    assert_eq!(api.error("stores/MCH/revoke", &version(&old)), "IDEMPOTENCY_CONFLICT");
    let listed = api.ok("stores/MCH", &Value::Null)["stores"][0].take();
    assert!(version(&listed) == version(&new) && listed["url"].is_null(), "{listed}");
    for existed in [true, false] {
        assert_eq!(api.ok("stores/MCH/revoke", &version(&new))["existed"], existed);
    }
    assert_eq!(api.error("stores/MCH/reset", &version(&new)), "NOT_FOUND");
    let again = api.ok("stores/MCH", &request);
    assert!(again["url"] != old["url"] && again["url"] != new["url"]);
}

fn others_are_kept_out(world: &World, api: &Api) {
    let lists = || ["codes/MCH", "stores/MCH"].map(|path| api.ok(path, &Value::Null));
    let before = lists();
    let (code, store) = (&before[0]["codes"][0], version(&before[1]["stores"][0]));
    let other = api_of(world, OTHER);
    assert_eq!(other.error(&path_of(code, "revoke"), &json!({})), "NOT_FOUND");
    assert_eq!(other.error("stores/MCH/reset", &store), "NOT_FOUND");
    let intruder = Api { merchant: SHOP, ..other };
    for (path, body) in [
        ("codes/MCH", Value::Null),
        ("codes/MCH", json!({ "request_id": "x" })),
        (path_of(code, "revoke").as_str(), json!({})),
        ("stores/MCH/reset", store),
    ] {
        assert_eq!(intruder.error(path, &body), "UNAUTHORISED", "{path}");
    }
    assert_eq!(lists(), before);
}

#[test]
fn a_standalone_server_finds_the_leader_and_retries_survive_its_crash() {
    let mut cluster = Cluster::init(3, 1);
    cluster.deployment.set("admin.checkout_url", "http://127.0.0.1:1");
    let wallet = cluster.deployment.wallet_for_codes();
    cluster.start();
    cluster.admin(1, &["account", SHOP, "alipay", &wallet.account(0)]);
    let _server = cluster.deployment.api_server();
    let printed = cluster.admin(1, &["merchant", "token", "create", SHOP]);
    let caller = Caller::at(&cluster.deployment.http_address(), printed.lines().last().unwrap());
    let api = Api { caller, merchant: SHOP };
    let create = |id: &str| {
        [
            api.ok("codes/MCH", &json!({ "request_id": id })),
            api.ok("stores/MCH", &json!({ "name": id })),
        ]
    };
    let first = create("a");
    let shards = cluster.status(1)["shards"].as_array().unwrap().len() as u16;
    cluster.kill(
        cluster.leader(1, protocol::id::MchId::parse(SHOP.as_bytes()).unwrap().shard(shards)),
    );
    assert_eq!(create("a"), first);
    assert_ne!(create("b"), first);
}
