//! The portal's sessions: who gets one, what each kind reaches, and when it ends.

use crate::http::{Caller, order};
use loadgen_cluster::Setup;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tests::cluster::Cluster;
use tests::gateway::now_ms;
use tests::http::{Response, send};
use tests::{Deployment, Process, assert_fails, done, wait_for, wait_until};

const OWN: &str = "M000001";
const OTHER: &str = "M000002";
/// It would widen a query in which it were not encoded.
const STORE: &str = "望京 <b>+&tag.a=%41#";

/// The kinds of valid session.
const ALL: &str = "reader link clerk codes refunds";
const WHOLE_MERCHANT: &str = "reader link codes refunds";

/// Each route of the portal, and the kinds of session that it admits. `@` is a payment.
const EXPECTED: &[(&str, &str, &str)] = &[
    ("GET", "/merchant", ALL),
    ("GET", "/payments", ALL),
    ("GET", "/totals", ALL),
    ("GET", "/export", ALL),
    ("GET", "/receipt-keys", ALL),
    ("GET", "@/refunds", ALL),
    ("GET", "@/receipt", ALL),
    ("GET", "@/refunds/{out_refund_no}/receipt", ALL),
    ("GET", "@/advice", ALL),
    ("GET", "@/refunds/{out_refund_no}/advice", ALL),
    ("GET", "@/refundable", "refunds"),
    ("POST", "@/refunds", "refunds"),
    ("GET", "/statement", WHOLE_MERCHANT),
    ("GET", "/operations", WHOLE_MERCHANT),
    ("GET", "/codes", "codes"),
    ("POST", "/codes", "codes"),
    ("GET", "/codes/{code_id}/poster", "codes"),
    ("POST", "/codes/{code_id}/reset", "codes"),
    ("POST", "/codes/{code_id}/revoke", "codes"),
];

struct Route {
    method: &'static str,
    template: String,
    admits: &'static str,
}

/// Returns the server's own routes, each with what this file expects of it.
fn routes() -> Vec<Route> {
    let served = switch::http::session_routes();
    assert_eq!(served.len(), EXPECTED.len());
    let route = |(method, path): (&'static str, String)| {
        let template = path.strip_prefix("/m/api").unwrap().to_owned();
        let short = template.replace("/payments/{out_trade_no}", "@");
        let row = EXPECTED.iter().find(|row| (row.0, row.1) == (method, &short));
        let (.., admits) = row.unwrap_or_else(|| panic!("add {method} {short} to EXPECTED"));
        Route { method, template, admits }
    };
    served.into_iter().map(route).collect()
}

struct Platform {
    deployment: Deployment,
    /// Has the entry of `[[tokens]]` for all merchants.
    all: Caller,
    /// A collection code of [`OWN`].
    code_id: String,
    site: Process,
    _channel: Process,
    _wallet: tests::Wallet,
}

#[test]
fn a_session_reaches_only_its_merchant_and_store_and_only_while_its_issuer_could() {
    let platform = Platform::open();
    each_kind_of_session_has_its_routes(&platform);
    a_clerk_sees_only_its_store(&platform);
    long_users_stay_distinct_and_a_null_store_opens_nothing(&platform);
    another_merchant_sees_and_changes_nothing(&platform);
    invalid_sessions_have_no_route(&platform);
    sessions_end_with_their_issuer(&platform);
    the_allowlist_applies_to_the_issuer_or_a_links_browser(&platform);
    browsing_has_its_own_limits(&platform);
    sessions_end_with_their_key(&platform);
    sessions_end_after_an_hour(&platform);
}

fn token_of(deployment: &Deployment, mch: &str) -> Caller {
    let created = done(&deployment.admin(&["merchant", "token", "create", mch]));
    Caller::at(&deployment.http_address(), created.lines().last().unwrap())
}

fn revoke(deployment: &Deployment, mch: &str, caller: &Caller) {
    let token = caller.authorization.strip_prefix("Bearer ").unwrap();
    done(&deployment.admin(&["merchant", "token", "revoke", mch, token]));
}

/// Makes a payment and refunds a part as `r`, and waits until the books have both.
fn sell(caller: &Caller, payment: &str, store: &str) {
    let mut body: Value = serde_json::from_str(&order(1_000)).unwrap();
    body["tags"] = json!({ "store": store });
    let refund = json!({ "amount": 10, "currency": "CNY" });
    for (path, body) in [(payment.to_owned(), body), (format!("{payment}/refunds/r"), refund)] {
        wait_until(&path, || caller.call("PUT", &path, &body).status == 200);
    }
    let receipt = format!("{payment}/receipt");
    wait_until(&receipt, || caller.send("GET", &receipt, "").status == 200);
}

#[track_caller]
fn assert_status(response: &Response, status: u16) {
    assert_eq!(response.status, status, "{response:?}");
}

impl Platform {
    fn open() -> Self {
        let deployment = Deployment::init(4);
        deployment.share_clock();
        let url = format!("http://{}", deployment.local(5));
        deployment.write("a.key", &"5".repeat(64));
        deployment.write("b.key", &"6".repeat(64));
        deployment.set("admin.checkout_url", &*url).set("checkout.url", url);
        deployment.set("checkout.listen", deployment.local(5)).set("checkout.link_key", "a.key");
        deployment.set("checkout.proxies", ["127.0.0.1"]).set("http.proxies", ["127.0.0.1"]);
        deployment.set("checkout.portal_key", "a.key");
        assert_fails(&deployment.check(1), 2, "checkout.portal_key equals checkout.link_key");
        deployment.set("checkout.portal_key", "b.key");
        deployment.settings("merchants.toml").set("merchants[2].addresses", ["203.0.113.7"]);
        let wallet = deployment.wallet_for_codes();
        let (_channel, site, all) =
            (deployment.channel(&[]), deployment.serve(), Caller::new(&deployment));
        deployment.assign("*", &wallet);
        for (payment, store) in [("here", STORE), ("elsewhere", "望京"), ("M000002/theirs", STORE)]
        {
            sell(&all, payment, store);
        }
        let code = all.call("POST", &format!("/v1/codes/{OWN}"), &json!({ "request_id": "first" }));
        let code_id = code.json()["id"].as_str().unwrap().to_owned();
        Self { deployment, all, code_id, site, _channel, _wallet: wallet }
    }

    fn browse(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Response {
        let path = format!("/m/api{path}");
        let response = send(&self.deployment.local(5), method, &path, headers, body).unwrap();
        assert_eq!(response.header("cache-control"), Some("no-store"), "{path}");
        response
    }

    fn call(&self, token: &str, method: &str, path: &str, body: &str) -> Response {
        let bearer = format!("Bearer {token}");
        let header = [("Authorization", &*bearer)];
        self.browse(method, path, &header[..usize::from(!token.is_empty())], body)
    }

    fn get(&self, token: &str, path: &str) -> Response {
        self.call(token, "GET", path, "")
    }

    /// Sends a valid request to a route, about this payment and the platform's code.
    fn visit(&self, token: &str, route: &Route, payment: &str) -> Response {
        let path = route.template.replace("{out_trade_no}", payment);
        let path = path.replace("{out_refund_no}", "r").replace("{code_id}", &self.code_id);
        let month = &books::Day::of(now_ms() - 86_400_000).to_string()[..7];
        let (query, body) = match (route.method, path.rsplit('/').next().unwrap()) {
            ("GET", "statement" | "operations") => (format!("?month={month}"), ""),
            ("POST", "codes") => (String::new(), r#"{"request_id":"second"}"#),
            ("POST", "reset") => (String::new(), r#"{"grace_ms":60000}"#),
            ("POST", "refunds") => {
                (String::new(), r#"{"out_refund_no":"p","amount":1,"seen_refunded":10}"#)
            }
            _ => (String::new(), ""),
        };
        self.call(token, route.method, &format!("{path}{query}"), body)
    }

    #[track_caller]
    fn assert_has_no_route(&self, token: &str) {
        for route in routes() {
            assert_eq!(self.visit(token, &route, "here").status, 401, "{}", route.template);
        }
    }

    fn ticket(&self, issuer: &Caller, mch: &str, fields: Value) -> String {
        let request = tests::caller::with(json!({ "user": "li.na" }), fields);
        let issued = issuer.call("POST", &format!("/v1/portal-sessions/{mch}"), &request);
        assert_status(&issued, 200);
        let start = format!("http://{}/m/#", self.deployment.local(5));
        issued.json()["url"].as_str().unwrap().strip_prefix(&start).unwrap().to_owned()
    }

    fn exchange(&self, fragment: Value) -> Response {
        self.browse("POST", "/session", &[], &fragment.to_string())
    }

    fn token(&self, fragment: Value) -> String {
        let opened = self.exchange(fragment);
        assert_status(&opened, 200);
        opened.json()["token"].as_str().unwrap().to_owned()
    }

    fn session(&self, issuer: &Caller, mch: &str, fields: Value) -> String {
        self.token(json!({ "ticket": self.ticket(issuer, mch, fields) }))
    }

    fn link(&self, verb: &str, mch: &str) -> Value {
        let printed = done(&self.deployment.admin(&["merchant", "portal-link", verb, mch]));
        json!({ "link": printed.trim().split_once("/m/#link=").unwrap().1 })
    }
}

fn all_rights() -> Value {
    json!({ "codes": true, "refund_limits": { "CNY": 500 } })
}

fn each_kind_of_session_has_its_routes(platform: &Platform) {
    let session = |fields| platform.session(&platform.all, OWN, fields);
    for (kind, token) in [
        ("reader", session(json!({ "codes": false, "refund_limits": {} }))),
        ("link", platform.token(platform.link("create", OWN))),
        ("clerk", session(json!({ "store": STORE }))),
        ("refunds", session(json!({ "refund_limits": { "CNY": 500 } }))),
        ("codes", session(json!({ "codes": true }))),
    ] {
        for route in routes() {
            // A receipt is late for a moment after a refund.
            let response = wait_for("a final response", || {
                Some(platform.visit(&token, &route, "here")).filter(|it| it.status != 202)
            });
            let expected = if route.admits.contains(kind) { 200 } else { 403 };
            assert_eq!(response.status, expected, "{kind}, {}: {response:?}", route.template);
        }
    }
    let token = session(all_rights());
    for path in ["/stores", "/payments/here/agreement", "/payments/here"] {
        assert_eq!(platform.get(&token, path).json()["code"], "NO_SUCH_PATH");
    }
    let at_api = Caller::at(&platform.all.address, &token);
    assert_status(&at_api.send("GET", &format!("/v1/totals/{OWN}"), ""), 401);
    let merchant = platform.get(&token, "/merchant").json();
    assert_eq!((&merchant["mch_id"], &merchant["suspended"]), (&json!(OWN), &json!(false)));
    assert_eq!(platform.all.get(&format!("/v1/merchants/{OWN}")), merchant);
    for report in ["statements", "operations"] {
        let path = format!("/v1/{report}/{OWN}?month=2026-01");
        assert_status(&platform.all.send("GET", &path, ""), 200);
    }
}

fn long_users_stay_distinct_and_a_null_store_opens_nothing(platform: &Platform) {
    let issue =
        |body: Value| platform.all.call("POST", &format!("/v1/portal-sessions/{OWN}"), &body);
    assert_status(&issue(json!({ "user": "clerk", "store": null })), 400);
    let users = [
        "oAAAAAAAAAAAAAAAAAAAAAAAAAAA",
        "oAAAAAAAAAAAAAAAAAAAAAAAAAAB",
        "3f2b8c1e-9d4a-4f6b-8a7c-5e1d2b3a4c5d",
        "li.na@shop-platform.example",
    ];
    let names = users.map(|user| {
        let issued = issue(json!({ "user": user }));
        assert_status(&issued, 200);
        issued.json()["user"].as_str().unwrap().to_owned()
    });
    assert_eq!(BTreeSet::from_iter(&names).len(), users.len());
    for (at, (user, name)) in users.iter().zip(&names).take(2).enumerate() {
        let token = platform.session(&platform.all, OWN, json!({ "user": user, "codes": true }));
        let code = json!({ "request_id": format!("long-{at}") }).to_string();
        assert_status(&platform.call(&token, "POST", "/codes", &code), 200);
        let month = &books::Day::of(now_ms()).to_string()[..7];
        wait_until("the log names the user", || {
            let log = platform.all.get(&format!("/v1/operations/{OWN}?month={month}"));
            log["operations"][0]["user"] == name.as_str()
        });
    }
}

fn order_ids(page: &Response) -> BTreeSet<String> {
    let records = page.json()["lines"].as_array().unwrap().clone();
    records.iter().map(|it| it["out_trade_no"].as_str().unwrap().to_owned()).collect()
}

fn a_clerk_sees_only_its_store(platform: &Platform) {
    let fields = json!({ "store": STORE, "refund_limits": { "CNY": 500 } });
    let clerk = platform.session(&platform.all, OWN, fields);
    let owner = platform.session(&platform.all, OWN, Value::Null);
    assert_eq!(order_ids(&platform.get(&owner, "/payments")).len(), 2);
    assert_eq!(order_ids(&platform.get(&clerk, "/payments")), ["here".to_owned()].into());
    assert!(order_ids(&platform.get(&clerk, "/payments?out_trade_no=elsewhere")).is_empty());
    let totals = platform.get(&clerk, "/totals?by=tag.store").json();
    assert!(totals["groups"].as_array().unwrap().iter().all(|it| it["group"] == STORE), "{totals}");
    let export = platform.get(&clerk, "/export").body;
    assert!(export.contains(",here,") && !export.contains("elsewhere"), "{export}");
    for report in ["payments", "totals", "export"] {
        for query in ["tag.store=%E6%9C%9B%E4%BA%AC", "tag%2Estore=", "mch=M000002"] {
            assert_status(&platform.get(&clerk, &format!("/{report}?{query}")), 400);
        }
    }
    for route in routes().iter().filter(|it| it.template.contains("{out_trade_no}")) {
        let [hidden, missing] = ["elsewhere", "none"].map(|it| platform.visit(&clerk, route, it));
        assert_eq!((hidden.status, hidden.body), (404, missing.body), "{}", route.template);
    }
}

fn another_merchant_sees_and_changes_nothing(platform: &Platform) {
    let state = || [format!("/v1/codes/{OWN}"), "here".to_owned()].map(|it| platform.all.get(&it));
    let issuer = token_of(&platform.deployment, OTHER);
    let (before, token) = (state(), platform.session(&issuer, OTHER, all_rights()));
    for route in routes() {
        let response = platform.visit(&token, &route, "here");
        assert_status(&response, if route.template.contains('{') { 404 } else { 200 });
        assert!(!response.body.contains(OWN), "{}: {response:?}", route.template);
    }
    assert_eq!(order_ids(&platform.get(&token, "/payments")), ["theirs".to_owned()].into());
    assert_eq!(state(), before);
    let request = json!({ "user": "a" });
    assert_status(&issuer.call("POST", &format!("/v1/portal-sessions/{OWN}"), &request), 401);
    let link = platform.link("create", OTHER).to_string();
    for mch in [OWN, "M9"] {
        assert_status(&platform.browse("POST", "/session", &[], &link.replace(OTHER, mch)), 401);
    }
}

fn invalid_sessions_have_no_route(platform: &Platform) {
    let ticket = platform.ticket(&platform.all, OWN, all_rights());
    let token = platform.token(json!({ "ticket": ticket }));
    let forged = format!("{}{}", if token.starts_with('A') { 'B' } else { 'A' }, &token[1..]);
    let api_token = platform.all.authorization.strip_prefix("Bearer ").unwrap();
    for token in ["", &forged, &ticket, api_token] {
        platform.assert_has_no_route(token);
    }
    assert_status(&platform.exchange(json!({ "ticket": token })), 401);
    assert_status(&platform.exchange(json!({})), 400);
}

fn sessions_end_with_their_issuer(platform: &Platform) {
    let Platform { deployment, site, .. } = platform;
    let issuer = token_of(deployment, OWN);
    let ticket = json!({ "ticket": platform.ticket(&issuer, OWN, all_rights()) });
    let token = platform.token(ticket.clone());
    let link = platform.link("reset", OWN);
    let of_link = platform.token(link.clone());
    assert_status(&platform.get(&of_link, "/merchant"), 200);
    revoke(deployment, OWN, &issuer);
    platform.link("reset", OWN);
    // A change does not rely on the cached verdict, and replaces it.
    assert_status(&platform.call(&token, "POST", "/codes", r#"{"request_id":"late"}"#), 401);
    platform.assert_has_no_route(&token);
    assert_status(&platform.exchange(ticket), 401);
    assert_status(&platform.exchange(link), 401);

    let entry = deployment.site(1).push("tokens");
    let sha256_of_test = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";
    let issuer = Caller::at(&platform.all.address, "test");
    let reload_until = |status: u16| {
        site.signal("HUP");
        let path = format!("/v1/merchants/{OWN}");
        wait_until("the reload", || issuer.send("GET", &path, "").status == status);
    };
    for (key, value, status) in
        [("merchants", json!([OTHER]), 403), ("sha256", json!("0".repeat(64)), 401)]
    {
        entry.set("name", "shop").set("sha256", sha256_of_test).set("merchants", [OWN]);
        reload_until(200);
        let token = platform.session(&issuer, OWN, all_rights());
        entry.set(key, value);
        reload_until(status);
        platform.assert_has_no_route(&token);
    }
    wait_for("the verdict expires", || {
        std::thread::sleep(std::time::Duration::from_millis(500));
        (platform.get(&of_link, "/merchant").status == 401).then_some(())
    });
    platform.assert_has_no_route(&of_link);
}

fn the_allowlist_applies_to_the_issuer_or_a_links_browser(platform: &Platform) {
    let (mch, listed) = ("M000003", ("X-Forwarded-For", "203.0.113.7"));
    let path = format!("/v1/portal-sessions/{mch}");
    let issue = |headers| platform.all.send_with("POST", &path, headers, r#"{"user":"a"}"#);
    let headers = [listed];
    assert_eq!(issue(&[]).json()["code"], "ADDRESS_NOT_ALLOWED");
    let issued = issue(&headers).json();
    let ticket = issued["url"].as_str().unwrap().split_once('#').unwrap().1;
    assert_status(&platform.get(&platform.token(json!({ "ticket": ticket })), "/totals"), 200);

    let link = platform.link("create", mch);
    let opened = platform.browse("POST", "/session", &headers, &link.to_string()).json();
    assert_eq!(platform.exchange(link).json()["code"], "ADDRESS_NOT_ALLOWED");
    let token = opened["token"].as_str().unwrap();
    assert_eq!(platform.get(token, "/totals").json()["code"], "ADDRESS_NOT_ALLOWED");
    let bearer = format!("Bearer {token}");
    assert_status(
        &platform.browse("GET", "/totals", &[listed, ("Authorization", &bearer)], ""),
        200,
    );
}

fn browsing_has_its_own_limits(platform: &Platform) {
    let [busy, quiet] =
        ["M000004", OTHER].map(|it| platform.session(&platform.all, it, Value::Null));
    let admitted =
        (0..5_000).take_while(|_| platform.get(&busy, "/merchant").status == 200).count();
    assert!((299..5_000).contains(&admitted), "{admitted}");
    assert_status(&platform.get(&quiet, "/totals"), 200);
    assert_status(&platform.all.send("GET", "/v1/totals/M000004", ""), 200);

    let guess = json!({ "link": format!("{OTHER}.{}", "0".repeat(32)) }).to_string();
    let open = |from| platform.browse("POST", "/session", &[("X-Forwarded-For", from)], &guess);
    assert!((0..100).any(|_| open("192.0.2.1").status == 429));
    assert!(["192.0.2.2", "192.0.2.3"].iter().any(|from| open(from).status == 401));
}

fn sessions_end_with_their_key(platform: &Platform) {
    let Platform { deployment, site, all, .. } = platform;
    let token = platform.session(all, OTHER, all_rights());
    let reload_until = |status: u16| {
        site.signal("HUP");
        wait_until("the reload", || platform.get(&token, "/merchant").status == status);
    };
    let page = || tests::http::get(&deployment.local(5), "/m/").unwrap();
    assert_status(&page(), 200);
    deployment.unset("checkout.portal_key");
    reload_until(404);
    assert_status(&page(), 404);
    let issued = all.call("POST", &format!("/v1/portal-sessions/{OWN}"), &json!({ "user": "a" }));
    assert_eq!(issued.json()["code"], "NOT_POSSIBLE");
    deployment.set("checkout.portal_key", "b.key").write("b.key", &"7".repeat(64));
    reload_until(401);
    platform.assert_has_no_route(&token);
}

fn sessions_end_after_an_hour(platform: &Platform) {
    let back = "https://shop.example/portal";
    let fields = tests::caller::with(all_rights(), json!({ "return_url": back }));
    let ticket = json!({ "ticket": platform.ticket(&platform.all, OTHER, fields) });
    let token = platform.token(ticket.clone());
    platform.deployment.set_time(now_ms() + 61_000);
    let expired = wait_for("the ticket expires", || {
        Some(platform.exchange(ticket.clone())).filter(|it| it.status == 401)
    });
    assert_eq!(expired.json()["return_url"], back);
    assert_status(&platform.get(&token, "/merchant"), 200);
    platform.deployment.set_time(now_ms() + 3_601_000);
    wait_until("the session expires", || platform.get(&token, "/merchant").status == 401);
    platform.assert_has_no_route(&token);
}

#[test]
fn reports_leave_the_query_limit_to_the_tills() {
    let mut cluster = Cluster::init(3, 1);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let deployment = &cluster.deployment;
    let (_server, till) = (deployment.api_server(), token_of(deployment, OWN));
    sell(&Caller::new(deployment), "sale", STORE);
    done(&deployment.admin(&["limit", "set", OWN, "--query-per-minute", "1", "--burst", "3"]));
    let totals = format!("/v1/totals/{OWN}");
    for path in [&totals, "sale/refunds", "sale/receipt", "sale/refunds/r/receipt"].repeat(6) {
        assert_status(&till.send("GET", path, ""), 200);
    }
    assert_status(&till.send("GET", "sale", ""), 200);
    assert!((0..10).any(|_| till.send("GET", "sale", "").status == 429), "tills are still limited");
    assert_status(&till.send("GET", &totals, ""), 200);

    // The server rejects this query string itself, once the leader has verified the token.
    let (flooder, cheap) = (token_of(deployment, OWN), format!("/v1/merchants/{OWN}?a"));
    let exempt = (0..3_000).take_while(|_| flooder.send("GET", &cheap, "").status == 400).count();
    assert!((600..3_000).contains(&exempt), "{exempt}");
    assert_status(&till.send("GET", &totals, ""), 200);
    revoke(deployment, OWN, &till);
    assert_status(&till.send("GET", &totals, ""), 401);
}

#[test]
fn reports_through_an_ordinary_gateway_work_but_count_as_queries() {
    let deployment = Deployment::init(1);
    deployment.edit("front = true", "front = false");
    let (_channel, _site) = (deployment.channel(&[]), deployment.serve());
    let (caller, totals) = (token_of(&deployment, OWN), format!("/v1/totals/{OWN}"));
    wait_until("the books are ready", || caller.send("GET", &totals, "").status == 200);
    done(&deployment.admin(&["limit", "set", OWN, "--query-per-minute", "1", "--burst", "3"]));
    assert!((0..10).any(|_| caller.send("GET", &totals, "").status == 429));
    revoke(&deployment, OWN, &caller);
    assert_status(&caller.send("GET", &totals, ""), 401);
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn behind_the_last_release_reports_work_until_their_token_is_revoked() {
    let earlier = tests::last_release();
    let cluster = Cluster::of(Setup { earlier, founders: 3, merchants: 1, ..Setup::default() });
    let (cluster, _channel) = cluster.serve();
    let deployment = &cluster.deployment;
    let (_server, caller) = (deployment.api_server(), token_of(deployment, OWN));
    sell(&caller, "sale", STORE);
    assert_status(&caller.send("GET", "sale/refunds/r/receipt", ""), 200);
    // A leader that does not know the command is unavailable: the request is not at fault.
    let merchant = caller.get(&format!("/v1/merchants/{OWN}"));
    assert!(merchant["mch_id"] == OWN || merchant["code"] == "NO_LEADER", "{merchant}");
    revoke(deployment, OWN, &caller);
    assert_status(&caller.send("GET", "sale/receipt", ""), 401);
}
