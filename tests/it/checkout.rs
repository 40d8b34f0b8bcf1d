//! Payment links and collection codes, at a site with simulated wallets.

mod codes;
mod events;
mod expiry;
mod isolation;
mod links;
mod page;
mod qfpay;
mod service_accounts;

use serde_json::{Value, json};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use tests::caller::with;
use tests::gateway::now_ms;
use tests::http::{Response, send};
use tests::{Caller, Deployment, Process, Provider, Wallet, done, wait_until};

const SHOP: &str = "M000001";
const OTHER: &str = "M000002";
const WECHAT: &str = r#"{"wallet":"wechatpay"}"#;

/// A site with the checkout enabled. WeChat Pay is channel 2, and Alipay channel 3.
struct World {
    site: Process,
    wallets: [Wallet; 2],
    deployment: Deployment,
    /// The checkout's origin.
    url: String,
}

/// Enables the checkout behind this URL, and returns its address.
pub(crate) fn add_checkout(deployment: &Deployment, url: &str) -> String {
    deployment.write("link.key", &"5a".repeat(32));
    deployment.set("checkout.listen", deployment.local(5)).set("checkout.url", url);
    deployment.set("checkout.link_key", "link.key");
    deployment.local(5)
}

fn with_https() -> (Deployment, String) {
    let deployment = Deployment::init(1);
    let listen = add_checkout(&deployment, "https://localhost");
    deployment.set("checkout.cert", "certs/site-1.pem").set("checkout.key", "certs/site-1.key");
    (deployment, listen)
}

impl World {
    fn new() -> Self {
        Self::with(|deployment| deployment)
    }

    /// `configure` may change settings before the site starts.
    fn with(configure: impl FnOnce(&Deployment) -> &Deployment) -> Self {
        Self::prepared(|_| {}, configure)
    }

    /// `prepare` may also change the simulators' files before they start.
    fn prepared(
        prepare: impl FnOnce(&Deployment),
        configure: impl FnOnce(&Deployment) -> &Deployment,
    ) -> Self {
        let (deployment, providers) = (Deployment::init(2), [Provider::WeChat, Provider::Alipay]);
        providers.into_iter().for_each(|provider| deployment.init_wallet(provider));
        prepare(&deployment);
        let wallets = providers.map(|it| deployment.start_wallet(it, "--manual-payers\n"));
        let ([wechat, alipay], url) = (&wallets, format!("http://{}", deployment.local(5)));
        deployment.connect(wechat, "order").set("query_plan_ms", [300]).set("sharing", true);
        deployment.connect(alipay, "order").set("query_plan_ms", [300]);
        deployment.route(["QR_CODE", "WALLET"], [2, 3]);
        deployment.receive_callbacks();
        add_checkout(&deployment, &url);
        deployment
            .set("checkout.proxies", ["127.0.0.1"])
            .set("checkout.wechat_appid", wechat.keys().get("appid"))
            .set("checkout.wechat_api", &*wechat.url)
            .set("checkout.wechat_secret", "channels/wechat_app.secret")
            .set("checkout.wechat_ca", "channels/wechat-ca.pem");
        alipay.keys().set("checkout_return_url", format!("{url}/back"));
        let site = configure(&deployment).serve();
        for (merchant, wallet) in [(SHOP, wechat), (OTHER, wechat), (SHOP, alipay)] {
            deployment.assign(merchant, wallet);
        }
        let world = Self { site, wallets, deployment, url };
        wait_until("both wallets take orders", || {
            ["wechatpay", "alipay"].iter().all(|wallet| world.routes_to(wallet))
        });
        world
    }

    fn routes_to(&self, wallet: &str) -> bool {
        let line = format!(
            "route --merchant {SHOP} --method QR_CODE --scene WEB --amount 1 --currency CNY \
             --wallets {wallet}"
        );
        let shown = tests::text(&self.deployment.admin_line(&line));
        shown.contains("100.0") && !shown.contains("unhealthy")
    }

    /// Runs an admin command, and returns the last line of its output.
    fn admin(&self, line: &str) -> String {
        let printed = done(&self.deployment.admin_line(line));
        printed.lines().last().unwrap_or_default().to_owned()
    }

    fn api_as(&self, token: &str, method: &str, path: &str, body: &Value) -> Response {
        let caller = Caller::at(&self.deployment.http_address(), token);
        caller.call(method, &format!("/v1/{path}"), body)
    }

    fn api(&self, method: &str, path: &str, body: &Value) -> Value {
        self.api_as(&self.deployment.read("http.token"), method, path, body).json()
    }

    /// Creates a link with these changes to [`terms`], and returns its URL.
    fn link(&self, id: &str, changes: Value) -> String {
        let created = self.api("PUT", &format!("links/{SHOP}/{id}"), &terms(changes));
        created["url"].as_str().unwrap_or_else(|| panic!("{created}")).to_owned()
    }

    fn state(&self, id: &str) -> Value {
        self.api("GET", &format!("links/{SHOP}/{id}"), &Value::Null)
    }

    fn close(&self, id: &str) -> Value {
        self.api("POST", &format!("links/{SHOP}/{id}/close"), &Value::Null)
    }

    fn payer(&self, index: u32) -> Payer<'_> {
        let address = format!("2001:db8:{:x}::1", index % 65_536);
        Payer { url: &self.url, origin: &self.url, address, agent: "", cookies: String::new() }
    }
}

fn terms(changes: Value) -> Value {
    let terms = json!({
        "amount": 6_850, "currency": "CNY", "subject": "Yunnan beans, 250 g",
        "time_expire": now_ms() + 3_600_000,
    });
    with(terms, changes)
}

fn code_id(url: &str) -> &str {
    &url.rsplit('/').next().unwrap()[..8]
}

/// The path below which a page sends its requests.
pub(crate) fn actions_path(page: &Response) -> Option<&str> {
    page.body.split_once(r#""path":""#)?.1.split('"').next()
}

/// A payer's browser that runs no scripts, behind a proxy that reports `address`.
pub(crate) struct Payer<'a> {
    url: &'a str,
    origin: &'a str,
    address: String,
    agent: &'a str,
    cookies: String,
}

impl<'a> Payer<'a> {
    pub(crate) fn new(url: &'a str, agent: &'a str) -> Self {
        Self { url, origin: url, address: "2001:db8::1".to_owned(), agent, cookies: String::new() }
    }

    /// Sends a POST if there is a body, and otherwise a GET.
    pub(crate) fn send(&mut self, url: &str, body: &str) -> Response {
        let headers = [
            ("Origin", self.origin),
            ("X-Forwarded-For", self.address.as_str()),
            ("User-Agent", self.agent),
            ("Cookie", self.cookies.as_str()),
        ];
        let (server, path) = (&self.url["http://".len()..], url.trim_start_matches(self.url));
        let method = if body.is_empty() { "GET" } else { "POST" };
        let response = send(server, method, path, &headers, body).unwrap();
        for cookie in response.head.lines().filter_map(|line| line.strip_prefix("set-cookie: ")) {
            self.cookies.insert_str(0, cookie.split_inclusive(';').next().unwrap());
        }
        response
    }

    /// Returns the path of the purchase, or where the browser is redirected.
    fn scan(&mut self, code: &str) -> String {
        let response = self.send(code, "");
        let path = response.header("location").or_else(|| actions_path(&response));
        path.unwrap_or_else(|| panic!("{response:?}")).to_owned()
    }

    pub(crate) fn pay(&mut self, link: &str, body: &str) -> Value {
        self.send(&format!("{link}/pay"), body).json()
    }

    pub(crate) fn status(&mut self, link: &str) -> Value {
        self.send(&format!("{link}/status"), "").json()
    }
}

#[test]
fn other_browsers_and_bad_input_are_rejected() {
    let world = World::with(|it| it.set("checkout.lookups_per_address_minute", 3));
    creating_needs_valid_terms_and_a_valid_token(&world);
    only_its_browser_gets_an_offer_and_a_closed_link_stays_closed(&world);
    a_code_keeps_its_amount_and_is_revoked_at_once(&world);
    oauth_needs_the_browsers_own_state(&world);
    a_new_key_voids_links_but_not_codes(&world);
}

fn creating_needs_valid_terms_and_a_valid_token(world: &World) {
    let path = format!("links/{SHOP}/a");
    for (field, value) in [
        ("return_url", json!("javascript://a/%0Aalert(1)")),
        ("time_expire", json!(now_ms() + 91 * 86_400_000)),
        ("subject", json!("茶".repeat(257))),
    ] {
        assert_eq!(world.api("PUT", &path, &terms(json!({ field: value })))["field"], field);
    }
    assert_eq!(world.api("PUT", &path, &terms(json!({ "currency": "USD" })))["code"], "NO_ROUTE");
    let long = format!("{path}{}", "a".repeat(30));
    assert_eq!(world.api("PUT", &long, &terms(Value::Null))["field"], "id");
    for (merchant, status) in [(OTHER, 401), (SHOP, 200)] {
        let token = world.admin(&format!("merchant token create {merchant}"));
        for (method, rest, body) in [
            ("PUT", "", terms(Value::Null)),
            ("GET", "", Value::Null),
            ("POST", "/close", Value::Null),
        ] {
            let response = world.api_as(&token, method, &format!("{path}{rest}"), &body);
            assert_eq!(response.status, status, "{response:?}");
        }
    }
}

fn only_its_browser_gets_an_offer_and_a_closed_link_stays_closed(world: &World) {
    let link = world.link("b", Value::Null);
    let (mut payer, mut stranger) = (world.payer(1), world.payer(2));
    let page = payer.send(&link, "");
    assert_eq!(page.header("x-frame-options"), Some("DENY"));
    assert_eq!(page.header("cache-control"), Some("no-store"));
    let mut forged = Payer { origin: "http://127.0.0.1:1", ..world.payer(2) };
    assert_eq!(forged.pay(&link, WECHAT)["error"], "bad_request");
    assert_eq!(stranger.pay(&link, &format!("{WECHAT:2049}"))["error"], "bad_request");
    for path in [&link.replace(SHOP, OTHER), "/metrics", "/openapi.json"] {
        assert_eq!(stranger.send(path, "").status, 404, "{path}");
    }
    let untouched = world.state("b");
    assert!(untouched["state"] == "OPEN" && untouched["payment"].is_null(), "{untouched}");

    payer.pay(&link, WECHAT);
    wait_until("the offer", || payer.status(&link)["offer"]["kind"] == "qr");
    for seen in [stranger.status(&link), stranger.pay(&link, r#"{"wallet":"alipay"}"#)] {
        assert!(
            seen["state"] == "waiting" && seen["try"] == 1 && seen["offer"].is_null(),
            "{seen}"
        );
    }
    assert_eq!(stranger.send(&format!("{link}/offer.svg"), "").status, 404);

    world.close("b");
    wait_until("the close", || world.state("b")["state"] == "CANCELLED");
    assert_eq!(payer.pay(&link, WECHAT)["state"], "cancelled");
}

fn a_code_keeps_its_amount_and_is_revoked_at_once(world: &World) {
    let old = world.admin(&format!("merchant code create {SHOP} --amount 1800"));
    let new = world.admin(&format!("merchant code reset {SHOP} {} --grace 7d", code_id(&old)));
    let again = format!("merchant code reset {SHOP} {} --grace 7d", code_id(&old));
    let again = tests::text(&world.deployment.admin_line(&again));
    assert!(again.contains(&format!("code {} already replaces it", code_id(&new))), "{again}");
    let (mut payer, mut late) = (world.payer(3), world.payer(4));
    let (started, scanned) = (payer.scan(&old), late.scan(&old));
    let cheaper = r#"{"wallet":"wechatpay","amount":"0.01"}"#;
    assert_eq!(payer.pay(&started, cheaper)["amount"], "18.00");
    let (rescanned, resumed) = (payer.scan(&old), payer.scan("/back"));
    assert_eq!(payer.status(&rescanned)["previous"]["path"], started);
    // A browser may also have kept the purchase's own path.
    for address in [&resumed, &started] {
        assert_eq!(payer.scan(address), started);
        let forwarded = late.scan(address);
        assert_eq!(late.status(&forwarded)["state"], "open");
    }

    world.admin(&format!("merchant code revoke {SHOP} {}", code_id(&old)));
    late.pay(&scanned, WECHAT);
    assert_eq!(late.status(&scanned)["state"], "revoked");
    assert_eq!(late.send(&old, "").status, 410);
    assert_eq!(payer.status(&started)["state"], "waiting");
    let link = late.scan(&new);
    assert_eq!(late.pay(&link, WECHAT)["state"], "waiting");

    let mut guesser = world.payer(5);
    let mut guess = |merchant, at: u8| guesser.send(&format!("/q/{merchant}/{at:032}"), "").status;
    assert_eq!([guess(SHOP, 0), guess("nobody", 0)], [410, 410]);
    assert!((1..10).any(|at| guess(SHOP, at) == 429));
}

fn oauth_needs_the_browsers_own_state(world: &World) {
    let link = world.link("c", Value::Null);
    let mut payer = Payer { agent: "MicroMessenger", ..world.payer(6) };
    let location = payer.scan(&link);
    let state = location.split_once("&state=").unwrap().1.trim_end_matches("#wechat_redirect");
    let mut returns = |state| payer.send(&format!("/oauth?code=wrong&state={state}"), "").status;
    // Only exchanges count towards the address's limit, so this shows which requests cause one.
    assert!((0..10).all(|_| returns("other") == 403));
    assert!((0..10).any(|_| returns(state) == 429));
    assert_eq!(payer.pay(&link, WECHAT)["error"], "sign_in");
}

fn a_new_key_voids_links_but_not_codes(world: &World) {
    let code = world.admin(&format!("merchant code create {OTHER}"));
    let (link, mut payer) = (world.link("d", Value::Null), world.payer(7));
    assert_eq!(payer.send(&link, "").status, 200);
    world.deployment.write("link.key", &"6b".repeat(32));
    world.site.signal("HUP");
    wait_until("the reload", || payer.send(&link, "").status == 404);
    let scanned = payer.scan(&code);
    assert_eq!(payer.status(&scanned)["state"], "open");
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn the_listener_serves_https_and_limits_the_connections_of_an_address() {
    let (deployment, listen) = with_https();
    deployment.set("checkout.connections_max", 64);
    let _site = deployment.serve();
    let is_served = |from: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sf", "--interface", from, &format!("https://{listen}/checkout.css")]);
        curl.arg("--cacert").arg(deployment.file("certs/ca.pem")).output().unwrap().status.success()
    };
    wait_until("an eighth of the connections shuts out only their address", || {
        let _idle = [(); 8].map(|()| TcpStream::connect(&listen).unwrap());
        is_served("127.0.0.2") && !is_served("127.0.0.1")
    });
    wait_until("their end", || is_served("127.0.0.1"));
}

#[test]
fn a_flood_of_one_code_leaves_the_api_links_and_other_codes_working() {
    let world = World::with(|it| it.set("checkout.payments_per_second", 8));
    let rates = "--pay-per-minute 1 --query-per-minute 1 --refund-per-minute 1 --burst 2";
    world.admin(&format!("limit set {SHOP} {rates}"));
    let [flooded, other] =
        [SHOP, OTHER].map(|it| world.admin(&format!("merchant code create {it} --amount 100")));
    let (scans, accepted, url) = (AtomicU32::new(0), AtomicU32::new(0), world.url.as_str());
    let flood = || {
        let address = format!("2001:db8:0:{:x}::1", scans.fetch_add(1, Relaxed) % 65_536);
        let mut payer = Payer { url, origin: url, address, agent: "", cookies: String::new() };
        let scanned = payer.send(&flooded, "");
        let Some(link) = actions_path(&scanned) else { return assert_eq!(scanned.status, 429) };
        let response = payer.pay(link, WECHAT);
        if response["error"] != "busy" {
            assert_eq!(response["state"], "waiting", "{response}");
            payer.send(&format!("{link}/abandon"), r#"{"try":1}"#);
            accepted.fetch_add(1, Relaxed);
        }
    };
    std::thread::scope(|scope| {
        // The flood also ends if an assertion fails.
        let running = std::sync::Arc::new(());
        for running in [(); 4].map(|()| std::sync::Arc::downgrade(&running)) {
            scope.spawn(move || {
                while running.strong_count() > 0 {
                    flood();
                }
            });
        }
        wait_until("the codes' burst is spent", || {
            accepted.load(Relaxed) >= 2 && scans.load(Relaxed) >= 300
        });
        let path = format!("payments/{SHOP}/till-1");
        let order = terms(json!({ "method": "QR_CODE", "scene": "WEB", "subject": null }));
        // A retry does not count towards the rate limit.
        wait_until("the API payment", || {
            let response = world.api("PUT", &path, &order);
            assert!(response["transaction_id"].is_string(), "{response}");
            response["state"] == "PAID"
        });
        let refund = json!({ "amount": 1, "currency": "CNY" });
        for (method, rest, body) in [("GET", "", Value::Null), ("PUT", "/refunds/r-1", refund)] {
            let response = world.api(method, &format!("{path}{rest}"), &body);
            assert!(response["state"].is_string(), "{response}");
        }
        let mut payer = world.payer(1);
        for link in [payer.scan(&other), world.link("a", Value::Null)] {
            let response = payer.pay(&link, WECHAT);
            assert_eq!(response["state"], "waiting", "{response}");
        }
    });
}

#[test]
fn an_empty_wechat_secret_is_rejected() {
    let (deployment, _) = with_https();
    deployment.set("checkout.wechat_appid", "wx1").set("checkout.wechat_secret", "wechat.secret");
    deployment.set("checkout.wechat_api", "https://127.0.0.1");
    deployment.write("wechat.secret", "\n");
    let output = deployment.check(1);
    let printed = tests::text(&output);
    assert!(!output.status.success() && printed.contains("wechat.secret is empty"), "{printed}");
}

#[test]
fn an_account_without_the_checkouts_appid_is_warned_of() {
    let world = World::with(|it| it.set("checkout.wechat_appid", "wxplatform"));
    let assign = format!("account {SHOP} wechatpay {}", world.wallets[0].account(1));
    for output in [world.deployment.check(1), world.deployment.admin_line(&assign)] {
        let printed = done(&output);
        assert!(printed.contains("appids.page lists the checkout's wxplatform"), "{printed}");
    }
}
