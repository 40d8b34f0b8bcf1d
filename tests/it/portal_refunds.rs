//! Refunds from the portal, the operation log, and the staff's link on the command line.

use crate::http::{Caller, order};
use crate::shop::Shop;
use crate::webhooks::signed;
use protocol::id::MchId;
use serde_json::{Value, json};
use std::process::Command;
use std::thread;
use tests::caller::with;
use tests::cluster::Cluster;
use tests::gateway::now_ms;
use tests::http::{Response, send};
use tests::{Deployment, assert_fails, done, json_of, wait_for, wait_until};

const SHOP: &str = "M000001";

/// Enables the portal at the HTTP API server in this file.
fn add_portal(deployment: &Deployment, file: &str) {
    let url = format!("http://{}", deployment.local(5));
    deployment.set("admin.checkout_url", &*url).write("a.key", &"5".repeat(64));
    deployment.write("b.key", &"6".repeat(64));
    let server = deployment.settings(file);
    server.set("checkout.listen", deployment.local(5)).set("checkout.url", url);
    server.set("checkout.link_key", "a.key").set("checkout.portal_key", "b.key");
}

/// Makes a payment of 10 yuan.
fn sell(deployment: &Deployment, id: &str, fields: Value) {
    let body = with(serde_json::from_str(&order(1_000)).unwrap(), fields);
    wait_until(id, || Caller::new(deployment).put(id, &body)["state"] == "PAID");
}

/// A browser with a session.
struct User(Caller);

impl User {
    fn of(deployment: &Deployment, name: &str, fields: Value) -> Self {
        let (path, request) = (format!("/v1/portal-sessions/{SHOP}"), json!({ "user": name }));
        let issued = Caller::new(deployment).call("POST", &path, &with(request, fields)).json();
        Self::redirected(deployment, &issued)
    }

    fn redirected(deployment: &Deployment, issued: &Value) -> Self {
        let ticket =
            json!({ "ticket": issued["url"].as_str().unwrap().split_once('#').unwrap().1 });
        let portal = deployment.local(5);
        let opened = send(&portal, "POST", "/m/api/session", &[], &ticket.to_string()).unwrap();
        Self(Caller::at(&portal, opened.json()["token"].as_str().unwrap()))
    }

    fn with_limit(deployment: &Deployment, name: &str, fen: i64) -> Self {
        Self::of(deployment, name, json!({ "refund_limits": { "CNY": fen } }))
    }

    /// Sends a POST if there is a body, and repeats it for as long as the response asks for that.
    fn call(&self, path: &str, body: &Value) -> Response {
        let method = if body.is_null() { "GET" } else { "POST" };
        wait_for(path, || {
            let response = self.0.call(method, &format!("/m/api{path}"), body);
            (response.json()["again"] != "same").then_some(response)
        })
    }

    fn refundable(&self, payment: &str) -> Value {
        self.call(&format!("/payments/{payment}/refundable"), &Value::Null).json()
    }

    /// Returns the refund's final state, or the error's code and field.
    fn refund(&self, payment: &str, id: &str, amount: i64, seen: i64) -> String {
        let (path, body) = (format!("/payments/{payment}/refunds"), refund(id, amount, seen));
        let response = wait_for("a final state", || {
            Some(self.call(&path, &body).json()).filter(|it| it["state"] != "PROCESSING")
        });
        let texts = ["state", "code", "field"].map(|key| response[key].as_str());
        Vec::from_iter(texts.into_iter().flatten()).join(" ")
    }

    /// Waits until the month's log has this many operations, and reads it in pages of two.
    fn operations(&self, count: usize) -> Vec<Value> {
        let month = &books::Day::of(now_ms()).to_string()[..7];
        let page = |query: &str| {
            self.call(&format!("/operations?month={month}{query}"), &Value::Null).json()
        };
        wait_until("the log", || page("")["operations"].as_array().unwrap().len() >= count);
        let next = |it: &Value| Some(page(&format!("&limit=2&after={}", it["next"].as_str()?)));
        let pages = std::iter::successors(Some(page("&limit=2")), next);
        let mut all =
            Vec::from_iter(pages.flat_map(|it| it["operations"].as_array().unwrap().clone()));
        all.iter_mut().for_each(|it| assert!(it.as_object_mut().unwrap().remove("at").is_some()));
        all
    }
}

fn refund(id: &str, amount: i64, seen: i64) -> Value {
    json!({ "out_refund_no": id, "amount": amount, "seen_refunded": seen, "reason": "退货 & 1=1" })
}

fn at_once<T: Send>(work: impl Fn(usize) -> T + Sync) -> [T; 3] {
    let work = &work;
    thread::scope(|scope| {
        [0, 1, 2].map(|at| scope.spawn(move || work(at))).map(|it| it.join().unwrap())
    })
}

#[test]
fn a_refund_happens_once_within_its_limit_and_has_its_author() {
    let (deployment, shop) = (Deployment::init(2), Shop::open());
    add_portal(&deployment, "site-1.toml");
    deployment.set("http.webhook_networks", ["127.0.0.1"]).add(&signed(&shop.table("all", "*")));
    let wallet = deployment.wallet_for_codes();
    let (_channel, _site) = (deployment.channel(&[]), deployment.serve());
    deployment.assign("*", &wallet);
    the_log_names_users_but_no_staff(&deployment);
    the_limit_covers_all_refunds_of_a_payment(&deployment);
    a_clerk_refunds_only_in_its_store(&deployment);
    a_refund_has_an_event_if_its_payment_has(&deployment, &shop);
    a_merchant_has_one_link(&deployment);
}

fn the_log_names_users_but_no_staff(deployment: &Deployment) {
    let name = r#"li "na" 0123456789@ab.com"#;
    let user = User::of(deployment, name, json!({ "codes": true, "refund_limits": { "CNY": 9 } }));
    let (api, id_of) = (Caller::new(deployment), |it: Response| it.json()["id"].take());
    for payment in ["logged", "M000002/logged"] {
        sell(deployment, payment, Value::Null);
    }
    assert_eq!(user.refund("logged", "r", 5, 0), "SUCCESS");
    assert_eq!(api.refund("logged/refunds/by-api", 6)["state"], "SUCCESS");
    done(&deployment.admin_line("merchant code create M000002"));
    let first = id_of(user.call("/codes", &json!({ "request_id": "1", "store": "望京" })));
    let reset = format!("/codes/{}/reset", first.as_str().unwrap());
    let second = id_of(user.call(&reset, &json!({ "grace_ms": 0 })));
    user.call(&format!("/codes/{}/revoke", second.as_str().unwrap()), &json!({}));
    let third = id_of(api.call("POST", "/v1/codes/M000001", &json!({ "request_id": "2" })));
    done(&deployment.admin(&["merchant", "code", "revoke", SHOP, third.as_str().unwrap()]));
    let own = |fields| with(json!({ "by": "portal", "user": name }), fields);
    let expected = [
        json!({ "by": "platform", "action": "code_revoked", "code_id": third }),
        json!({ "by": "api", "action": "code_created", "code_id": third }),
        own(json!({ "action": "code_revoked", "code_id": second })),
        own(json!({ "action": "code_reset", "code_id": first, "store": "望京" })),
        own(json!({ "action": "code_created", "code_id": first, "store": "望京" })),
        own(json!({
            "action": "refund", "out_trade_no": "logged", "out_refund_no": "r",
            "amount": 5, "currency": "CNY",
        })),
    ];
    assert_eq!(user.operations(expected.len()), expected);
    assert!(
        deployment.dump().contains(r#""reason_text":"退货 & 1=1","operator":"portal:li \"na\""#)
    );
    let page = |query: &str| user.call(&format!("/operations?{query}"), &Value::Null);
    assert_eq!(page("month=2020-01").json(), json!({ "operations": [], "complete": true }));
    for query in ["", "month=2020-13", "month=2020-01&mch=M000002", "month=2020-01&after=1"] {
        assert_eq!(page(query).status, 400, "{query}");
    }
}

fn the_limit_covers_all_refunds_of_a_payment(deployment: &Deployment) {
    const CHANGED: &str = "IDEMPOTENCY_CONFLICT seen_refunded";
    const ABOVE: &str = "GATEWAY_NOT_ALLOWED amount";
    sell(deployment, "a", Value::Null);
    let user = User::with_limit(deployment, "li.na", 500);
    assert_eq!(at_once(|_| user.refund("a", "double", 200, 0)), ["SUCCESS"; 3]);
    let mut colleagues = at_once(|at| user.refund("a", &format!("c{at}"), 200, 200));
    colleagues.sort();
    assert_eq!(colleagues, [CHANGED, CHANGED, "SUCCESS"]);
    assert_eq!(user.refund("a", "more", 101, 400), ABOVE);
    assert_eq!(user.refund("a", "more", 101, 0), CHANGED);
    assert_eq!(user.refund("a", "more", 1, i64::MAX), "INVALID_FIELD seen_refunded");
    assert_eq!(user.refund("a", "double", 1, 400), "IDEMPOTENCY_CONFLICT out_refund_no");
    assert_eq!(user.refund("a", "a b", 1, 400), "INVALID_FIELD out_refund_no");
    assert_eq!(user.refund("none", "more", 1, 0), "ORDER_NOT_FOUND");
    let dollars = User::of(deployment, "sam", json!({ "refund_limits": { "USD": 900 } }));
    assert_eq!(dollars.refund("a", "more", 1, 400), ABOVE);
    assert_eq!(dollars.refund("a", "double", 200, 0), "SUCCESS");
    let owner = User::with_limit(deployment, "owner", 9_000);
    assert_eq!(owner.refund("a", "more", 601, 400), "REFUND_EXCEEDS_PAID");
    done(&deployment.admin_line("merchant suspend M000001 --note T-1"));
    assert_eq!(user.refund("a", "more", 100, 400), "SUCCESS");
    done(&deployment.admin_line("merchant resume M000001"));
    let amounts =
        json!({ "currency": "CNY", "paid": 1_000, "seen_refunded": 500, "refundable": 500 });
    assert_eq!(user.refundable("a"), with(amounts, json!({ "sends_events": false })));
}

fn a_clerk_refunds_only_in_its_store(deployment: &Deployment) {
    let fields = json!({ "store": "north", "refund_limits": { "CNY": 9 } });
    let clerk = User::of(deployment, "clerk", fields);
    for store in ["south", "north"] {
        sell(deployment, store, json!({ "tags": { "store": store } }));
    }
    deployment.wait_booked(1, now_ms());
    let outcomes = ["north", "south", "logged"].map(|payment| clerk.refund(payment, "c", 1, 0));
    assert_eq!(outcomes, ["SUCCESS", "ORDER_NOT_FOUND", "ORDER_NOT_FOUND"]);
    assert_eq!(Caller::new(deployment).get("south")["refunded"], 0);
}

fn a_refund_has_an_event_if_its_payment_has(deployment: &Deployment, of_file: &Shop) {
    let (user, stored) = (User::with_limit(deployment, "li.na", 9), Shop::open());
    let check = |payment: &str, shop: Option<&Shop>| {
        assert_eq!(user.refundable(payment)["sends_events"], shop.is_some(), "{payment}");
        assert_eq!(user.refund(payment, "e", 1, 0), "SUCCESS");
        let story = json_of(&deployment.admin(&["--json", "explain", SHOP, payment]));
        assert_eq!(story["events"].as_array().unwrap().len(), 2 * usize::from(shop.is_some()));
        let is_refund = |it: &crate::shop::Message| {
            it.order_id == payment && it.body.contains("refund.success")
        };
        wait_until(payment, || shop.is_none_or(|shop| shop.messages().iter().any(is_refund)));
    };
    sell(deployment, "notified", json!({ "notify": true }));
    check("notified", Some(of_file));
    sell(deployment, "earlier", Value::Null);
    done(&deployment.admin(&["merchant", "webhook", "set", SHOP, &stored.url()]));
    check("earlier", None);
    sell(deployment, "later", Value::Null);
    check("later", Some(&stored));
}

fn a_merchant_has_one_link(deployment: &Deployment) {
    let run = |line: &str| deployment.admin_line(&format!("merchant portal-link {line}"));
    assert_eq!(done(&run("show M000001")), "no portal link\n");
    assert_fails(&run("reset M000001"), 1, "has no portal link");
    assert_fails(&run("create M000001 --for 367d"), 1, "366 days");
    done(&run("create M000001 --for 1ms"));
    assert!(done(&run("show M000001")).contains("expired"));
    let created = done(&run("create M000001"));
    assert_fails(&run("create M000001"), 1, "already has a portal link");
    let link = json_of(&deployment.admin_line("--json merchant portal-link show M000001"));
    let [issued, expires] =
        ["issued_ms", "expires_ms"].map(|key| link["link"][key].as_u64().unwrap());
    assert_eq!(expires - issued, 90 * 86_400_000);
    deployment.assert_hides(&[created.trim().rsplit_once('.').unwrap().1], &[]);
    done(&run("remove M000001"));
    assert_fails(&run("remove M000001"), 1, "has no portal link");
}

#[test]
fn a_leader_that_is_killed_during_a_refund_causes_no_failure_and_no_second_refund() {
    let cluster = Cluster::init(3, 2);
    add_portal(&cluster.deployment, "http.toml");
    // The leader must still have its lease when its followers have stopped.
    cluster.deployment.set("replication.election_ms", 3_000);
    let (mut cluster, _channel) = cluster.serve();
    let _server = cluster.deployment.api_server();
    let shards = cluster.status(1)["shards"].as_array().unwrap().len() as u16;
    cluster.transfer(MchId::parse(SHOP.as_bytes()).unwrap().shard(shards), 1);
    sell(&cluster.deployment, "a", Value::Null);
    let user = User::with_limit(&cluster.deployment, "li.na", 900);
    assert_eq!(user.refundable("a")["refundable"], 1_000);

    let signal = |cluster: &mut Cluster, name| [2, 3].map(|it| cluster.process(it).signal(name));
    signal(&mut cluster, "STOP");
    let first = thread::scope(|scope| {
        let sent =
            scope.spawn(|| user.0.call("POST", "/m/api/payments/a/refunds", &refund("r", 300, 0)));
        wait_until("the leader logs it", || cluster.deployment.dump().contains("portal:li.na"));
        cluster.kill(1);
        signal(&mut cluster, "CONT");
        sent.join().unwrap()
    });
    assert!(first.status == 200 || first.json()["code"] == "OUTCOME_UNKNOWN", "{first:?}");
    assert_eq!(user.refund("a", "r", 300, 0), "SUCCESS");
    assert_eq!(user.refund("a", "colleague", 300, 0), "IDEMPOTENCY_CONFLICT seen_refunded");
    cluster.bring_up(1);
    let logged = user.operations(1);
    assert_eq!((logged.len(), &logged[0]["user"]), (1, &json!("li.na")));
    cluster.deployment.assert_audit("refunded 300;");
}

#[test]
fn a_replaced_leader_verifies_no_issuer() {
    let (mut cluster, _channel) = Cluster::serving(3, 1);
    let _server = cluster.deployment.api_server();
    let shards = cluster.status(1)["shards"].as_array().unwrap().len() as u16;
    let shard = MchId::parse(SHOP.as_bytes()).unwrap().shard(shards);
    cluster.transfer(shard, 1);
    let (api, path) = (Caller::new(&cluster.deployment), format!("/v1/merchants/{SHOP}"));
    api.until(&path, |it| it["mch_id"] == SHOP);
    cluster.process(1).signal("STOP");
    // This leader could revoke a token, of which site 1 would not know.
    wait_until("another site leads", || cluster.leader(2, shard) > 1);
    [2, 3].into_iter().for_each(|it| cluster.kill(it));
    let response = thread::spawn(move || api.get(&path));
    // The request should arrive before the site can notice anything.
    thread::sleep(std::time::Duration::from_millis(200));
    cluster.process(1).signal("CONT");
    assert_eq!(response.join().unwrap()["code"], "NO_LEADER");
}

#[test]
fn the_dialog_warns_once_the_webhook_is_removed() {
    let (deployment, shop) = (Deployment::init(1), Shop::open());
    add_portal(&deployment, "site-1.toml");
    deployment.set("http.webhook_networks", ["127.0.0.1"]);
    let (_channel, _site) = (deployment.channel(&[]), deployment.serve());
    done(&deployment.admin(&["merchant", "webhook", "set", SHOP, &shop.url()]));
    sell(&deployment, "a", Value::Null);
    let user = User::with_limit(&deployment, "li.na", 9);
    assert_eq!(user.refundable("a")["sends_events"], true);
    done(&deployment.admin(&["merchant", "webhook", "remove", SHOP]));
    assert_eq!(user.refundable("a")["sends_events"], false);
}

#[test]
fn the_logs_month_is_the_merchants() {
    let deployment = Deployment::init(2);
    deployment.share_clock();
    add_portal(&deployment, "site-1.toml");
    let month_of = |day: books::Day| day.to_string()[..7].to_owned();
    let today = books::Day::of(now_ms());
    let first = (2..).map(|it| today.plus(it)).find(|it| it.to_string().ends_with("-01")).unwrap();
    let months = [first.plus(-1), first].map(month_of);
    // An hour before the month ends in UTC, the next one has begun only in the east.
    deployment.set_time(first.start_ms() - 3_600_000);
    let wallet = deployment.wallet_for_codes();
    let (_channel, _site) = (deployment.channel(&[]), deployment.serve());
    deployment.assign("*", &wallet);
    let api = Caller::new(&deployment);
    for (mch, offset, expected) in [(SHOP, "+08:00", [0, 1]), ("M000002", "-05:00", [1, 0])] {
        done(&deployment.admin_line(&format!("limit set {mch} --utc-offset={offset}")));
        let code = json!({ "request_id": "1" });
        assert_eq!(api.call("POST", &format!("/v1/codes/{mch}"), &code).status, 200);
        let count = |month: &String| {
            let page = api.get(&format!("/v1/operations/{mch}?month={month}"));
            page["operations"].as_array().map(Vec::len)
        };
        // Until the books have the code, they may lack the offset too.
        wait_until("the log has it", || months.iter().any(|it| count(it) == Some(1)));
        let counts = wait_for("both months", || Some([count(&months[0])?, count(&months[1])?]));
        assert_eq!(counts, expected, "{mch}");
    }
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn a_certificates_session_ends_with_its_entry() {
    let deployment = Deployment::init(1);
    add_portal(&deployment, "site-1.toml");
    deployment.set("http.cert", "certs/site-1.pem").set("http.key", "certs/site-1.key");
    deployment.set("http.ca", "certs/ca.pem").set("tokens[0].name", "gw-1");
    deployment.unset("tokens[0].sha256");
    let (_channel, site) = (deployment.channel(&[]), deployment.serve());
    let url = format!("https://{}/v1/portal-sessions/{SHOP}", deployment.http_address());
    let mut curl = Command::new("curl");
    curl.current_dir(deployment.file("certs")).args(["-sS", &url, "-d", r#"{"user":"a"}"#]);
    curl.args(["--cacert", "ca.pem", "--cert", "gw-1.pem", "--key", "gw-1.key"]);
    let user = User::redirected(&deployment, &json_of(&curl.output().unwrap()));
    assert_eq!(user.call("/merchant", &Value::Null).json()["mch_id"], SHOP);
    deployment.set("tokens[0].name", "gw-2");
    site.signal("HUP");
    wait_until("the session ends", || user.0.send("GET", "/m/api/merchant", "").status == 401);
}

#[test]
fn a_session_for_an_unset_store_is_rejected() {
    let deployment = Deployment::init(1);
    add_portal(&deployment, "site-1.toml");
    let (_channel, _site) = (deployment.channel(&[]), deployment.serve());
    let (api, path) = (Caller::new(&deployment), format!("/v1/portal-sessions/{SHOP}"));
    let response = api.call("POST", &path, &json!({ "user": "li.na", "store": null }));
    assert_eq!((response.status, &response.json()["field"]), (400, &json!("store")));
}
