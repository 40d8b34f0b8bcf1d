//! Payments at Alipay: the switch and the simulated service, which share no code.

mod namespace;

use std::process::Command;

use protocol::channel::{charge_number, order_digest};
use protocol::id::{MchId, OutTradeNo};
use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::http::{get, send};
use tests::{Deployment, Process, done, text, wait_until};

/// The first merchant's account has Alipay's public key, the second one's has certificates.
const MERCHANTS: [&str; 2] = ["M000001", "M000002"];
const ALIPAY_CODE: &str = "287634438256643948";
const WECHAT_CODE: &str = "134567890123456789";
/// Payers do only what the test makes them do.
const BY_HAND: &str = "--payers=1s\n--payers-never=100%\n";

/// A site with both wallets behind one route for tills, and Alipay behind the route for orders.
struct World {
    deployment: Deployment,
    /// Alipay's address.
    base: String,
    services: [Process; 2],
}

impl World {
    fn new(plan: &str) -> Self {
        let deployment = Deployment::init(2);
        let (alipay, base) = deployment.service("alipay", plan);
        let (wechatpay, wechat_base) = deployment.wechatpay("");
        let channel = |number: u8, kind: &str, product: &str, files: &str, base: &str| {
            // No query asks about a waiting payer, so only a notice can report an order as paid.
            format!(
                "[[channels]]\nnumber = {number}\nname = \"{files}-{product}\"\nkind = \"{kind}\"\n\
                 product = \"{product}\"\nkeys = \"channels/{files}.toml\"\naccess = [\"{base}\"]\n\
                 ca = \"channels/{files}-ca.pem\"\nfirst_query_after_ms = 300\n\
                 query_plan_ms = [300]\npayer_plan_ms = [600000]\n\n"
            )
        };
        let notices = format!("127.0.0.1:{}", deployment.port_base() + 40);
        let entries = [
            channel(2, "wechatpay", "code", "wechat", &wechat_base),
            channel(3, "alipay", "code", "alipay", &base),
            channel(4, "alipay", "order", "alipay", &base),
            format!(
                "[[routes]]\nmethods = [\"MICROPAY\"]\nchannels = [2, 3]\n\n\
                 [[routes]]\nmethods = [\"QR_CODE\", \"WALLET\"]\nchannels = [4]\n\n\
                 [notices]\nlisten = \"{notices}\"\npublic = \"http://{notices}/notice\"\n\n\
                 [[gateways]]"
            ),
        ];
        deployment.edit("[[gateways]]", &entries.concat());
        Self { deployment, base, services: [alipay, wechatpay] }
    }

    /// Starts the switch, and waits until the services have confirmed keys for every channel.
    fn serve(&self) -> Process {
        let switch = self.deployment.serve();
        wait_until("the services have confirmed the keys", || {
            let status = self.deployment.status().unwrap_or_default();
            (1..4).all(|at| status["channels"][at]["up"] == true)
        });
        switch
    }

    /// Gives Alipay another plan of faults.
    fn replan(&self, plan: &str) {
        let taken = || self.services[0].printed().matches("plan taken over").count();
        let before = taken();
        std::fs::write(self.deployment.file("alipay.plan"), plan).unwrap();
        self.services[0].signal("HUP");
        wait_until("Alipay has the new plan", || taken() > before);
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.deployment.file(name)).unwrap()
    }

    fn append(&self, name: &str, text: &str) {
        std::fs::write(self.deployment.file(name), self.read(name) + text).unwrap();
    }

    /// A value of an account in a keys file.
    fn account(&self, file: &str, at: usize, key: &str) -> String {
        let keys: toml::Table = self.read(&format!("channels/{file}.toml")).parse().unwrap();
        keys["accounts"][at][key].as_str().unwrap().to_owned()
    }

    /// Gives a merchant the Alipay account at its place.
    fn name_account(&self, at: usize) {
        let app_id = self.account("alipay", at, "app_id");
        done(&self.deployment.admin(&["account", MERCHANTS[at], "alipay", &app_id]));
    }

    fn payment<'a>(&'a self, merchant: &'a str, no: &'a str) -> Payment<'a> {
        Payment { world: self, merchant, no }
    }

    /// Makes a request of a payer's to the simulated Alipay, which must take it.
    fn visit(&self, url: &str, body: Option<&str>) {
        assert!(url.starts_with(&format!("{}/", self.base)), "{url}");
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", url, "--cacert"]);
        curl.arg(self.deployment.file("channels/alipay-ca.pem"));
        curl.args(body.into_iter().flat_map(|body| ["--data-raw", body]));
        done(&curl.output().unwrap());
    }
}

struct Payment<'a> {
    world: &'a World,
    merchant: &'a str,
    no: &'a str,
}

impl Payment<'_> {
    fn ask(&self, method: &str, path: &str, body: &str) -> Value {
        let authorization = format!("Bearer {}", self.world.read("http.token").trim());
        let path = format!("/v1/payments/{}/{}{path}", self.merchant, self.no);
        let (address, headers) =
            (self.world.deployment.http_address(), [("Authorization", &*authorization)]);
        send(&address, method, &path, &headers, body).unwrap().json()
    }

    /// Asks for 12.50 yuan.
    fn put(&self, mut body: Value) -> Value {
        (body["amount"], body["currency"]) = (1_250.into(), "CNY".into());
        body["time_expire"] = (now_ms() + 600_000).into();
        self.ask("PUT", "", &body.to_string())
    }

    fn charge(&self, code: &str) -> Value {
        self.put(json!({ "method": "MICROPAY", "scene": "POS", "payer_token": code }))
    }

    /// Makes an order, and returns the text of its offer.
    fn order(&self, method: &str, scene: &str, tags: Value) -> String {
        let mut told = self.put(json!({ "method": method, "scene": scene, "tags": tags }));
        if told["state"] == "PROCESSING" {
            told = self.until("", |told| told["state"] != "PROCESSING");
        }
        assert_eq!(told["state"], "WAIT_PAYER", "{told}");
        told["offer"]["data"].as_str().unwrap().to_owned()
    }

    fn until(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let mut told = Value::Null;
        wait_until(&format!("{}{path} has got there", self.no), || {
            told = self.ask("GET", path, "");
            holds(&told)
        });
        told
    }

    #[track_caller]
    fn ends(&self, state: &str) -> Value {
        let told = self.until("", |told| told["final"] == true);
        assert_eq!(told["state"], state, "{told}");
        told
    }

    fn refund(&self, amount: i64, reason: &str) {
        let body = json!({ "amount": amount, "currency": "CNY", "reason": reason });
        self.ask("PUT", "/refunds/r-1", &body.to_string());
        let told = self.until("/refunds/r-1", |told| told["final"] == true);
        assert_eq!((&told["state"], &told["refunded"]), (&json!("SUCCESS"), &json!(amount)));
    }

    /// The number by which Alipay knows it.
    fn charge_no(&self) -> String {
        let merchant = MchId::parse(self.merchant.as_bytes()).unwrap();
        let no = OutTradeNo::parse(self.no.as_bytes()).unwrap();
        charge_number(&order_digest(&merchant, &no), 1).to_string()
    }

    /// Lets its payer `scan` or `pay`.
    fn payer(&self, act: &str) {
        self.world
            .visit(&format!("{}/payer/{act}/{}", self.world.base, self.charge_no()), Some(""));
    }

    /// Its lines in a service's ledger.
    fn ledger(&self, kind: &str) -> String {
        let (ledger, no) =
            (self.world.read(&format!("data/channel/{kind}.jsonl")), self.charge_no());
        ledger.lines().filter(|line| line.contains(&no)).collect()
    }

    fn is_booked(&self, words: &str) {
        wait_until(&format!("the ledger says {words}"), || self.ledger("alipay").contains(words));
    }
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn each_way_to_pay_works_in_both_key_modes() {
    let world = World::new(BY_HAND);
    done(&world.deployment.check(1));
    let switch = world.serve();
    for (at, merchant) in MERCHANTS.into_iter().enumerate() {
        world.name_account(at);
        a_code_is_confirmed_or_cancelled(&world, merchant);
        orders_are_paid_and_refunded(&world, merchant);
        an_order_is_closed_only_when_nobody_can_pay_it(&world, merchant);
    }
    a_forged_notice_changes_nothing(&world, &switch);
    no_secret_is_shown(&world, &switch);
}

#[test]
fn a_refund_outlasts_a_key_change_and_shows_an_inconclusive_code() {
    let world = World::new("");
    world.deployment.edit("number = 3", "number = 3\nrefund_plan_ms = [300]");
    let _switch = world.serve();
    world.name_account(0);
    let payment = world.payment(MERCHANTS[0], "paid");
    payment.charge(ALIPAY_CODE);
    payment.ends("PAID");
    world.replan(&format!("--revoked={}\n", world.account("alipay", 0, "app_id")));
    let refund = payment.ask("PUT", "/refunds/r-1", r#"{"amount":100,"currency":"CNY"}"#);
    assert_eq!(refund["state"], "PROCESSING", "{refund}");
    world.replan("--follow-up-code=ACQ.TRADE_SETTLE_ERROR\n");
    payment.until("/refunds/r-1", |it| it["channel_ref"] == "TRADE_SETTLE_ERROR");
    world.replan("");
    payment.until("/refunds/r-1", |it| it["state"] == "SUCCESS");
}

fn a_code_is_confirmed_or_cancelled(world: &World, merchant: &str) {
    let confirmed = world.payment(merchant, "confirmed");
    assert_eq!(confirmed.charge(ALIPAY_CODE)["state"], "PROCESSING");
    confirmed.payer("pay");
    assert_eq!(confirmed.ends("PAID")["channel_ref"].as_str().unwrap().len(), 28);
    confirmed.refund(1_250, "");

    let cancelled = world.payment(merchant, "cancelled");
    assert_eq!(cancelled.charge(ALIPAY_CODE)["state"], "PROCESSING");
    cancelled.ask("POST", "/close", "");
    assert_eq!(cancelled.ends("CLOSED")["reason"], "CANCELLED");
}

fn orders_are_paid_and_refunded(world: &World, merchant: &str) {
    let subject = json!({ "subject": "茶 & 点心 100%+税 1/2" });
    let qr = world.payment(merchant, "qr");
    qr.order("QR_CODE", "WEB", subject.clone());

    let app = world.payment(merchant, "app");
    let offer: Value = serde_json::from_str(&app.order("WALLET", "APP", subject.clone())).unwrap();
    world.visit(&format!("{}/payer/app", world.base), offer["order_string"].as_str());

    let [mobile, desktop] = ["mobile", "desktop"].map(|no| world.payment(merchant, no));
    for (page, tags, method) in [
        (&mobile, subject, "=alipay.trade.wap.pay&"),
        (&desktop, json!({ "page": "desktop" }), "=alipay.trade.page.pay&"),
    ] {
        let link = page.order("WALLET", "WEB", tags);
        assert!(link.contains(method), "{link}");
        world.visit(&link, None);
    }

    for order in [qr, app, mobile, desktop] {
        order.payer("pay");
        assert_eq!(order.ends("PAID")["amount"], 1_250);
        order.refund(250, "少了一杯茶，退还差价");
    }
}

fn an_order_is_closed_only_when_nobody_can_pay_it(world: &World, merchant: &str) {
    let scanned = world.payment(merchant, "scanned");
    scanned.order("QR_CODE", "WEB", json!({}));
    scanned.payer("scan");
    scanned.ask("POST", "/close", "");
    scanned.ends("CLOSED");

    let unscanned = world.payment(merchant, "unscanned");
    unscanned.order("QR_CODE", "WEB", json!({}));
    unscanned.ask("POST", "/close", "");
    wait_until("Alipay has refused the close", || {
        let explained = world.deployment.admin(&["explain", merchant, "unscanned"]);
        text(&explained).contains("ACQ.TRADE_NOT_EXIST")
    });
    let told = unscanned.ask("GET", "", "");
    assert_eq!((&told["state"], &told["offer"]), (&json!("PROCESSING"), &Value::Null), "{told}");
    unscanned.payer("pay");
    assert_eq!(unscanned.ends("CLOSED")["refunded"], 1_250);
    unscanned.is_booked("\"did\":\"refund\"");
}

fn a_forged_notice_changes_nothing(world: &World, switch: &Process) {
    let order = world.payment(MERCHANTS[0], "forged");
    let link = order.order("WALLET", "WEB", json!({}));
    // The payer can read the address of its notices, and has a signature of the merchant's.
    let field = |name: &str| link.split('&').find_map(|field| field.strip_prefix(name)).unwrap();
    let url = field("notify_url=").replace("%3A", ":").replace("%2F", "/");
    let address = world.deployment.address("notices", "listen");
    let path = url.strip_prefix(&format!("http://{address}")).unwrap();
    let claim = format!(
        "app_id={}&out_trade_no={}&total_amount=12.50&trade_no=1&trade_status=TRADE_SUCCESS",
        field("app_id="),
        order.charge_no()
    );
    for body in [format!("{claim}&sign_type=RSA2&sign={}", field("sign=")), claim] {
        let reply = send(&address, "POST", path, &[], &body).unwrap();
        assert!(reply.status == 401 && reply.body.starts_with("fail"), "{reply:?}");
    }
    switch.says("its signature is invalid");
    assert_eq!(order.ask("GET", "", "")["state"], "WAIT_PAYER");
}

fn no_secret_is_shown(world: &World, switch: &Process) {
    let deployment = &world.deployment;
    let shown = [
        done(&deployment.payswitch(&["log", "dump", deployment.log_dir().to_str().unwrap()])),
        done(&deployment.admin(&["explain", MERCHANTS[0], "confirmed"])),
        done(&deployment.admin(&["explain", MERCHANTS[0], "mobile"])),
        done(&deployment.check(1)),
        get(&deployment.address("admin", "listen"), "/metrics").unwrap().body,
        deployment.status().unwrap().to_string(),
        switch.printed(),
    ];
    let keys = [0, 1].map(|at| {
        let key = world.read(&format!("channels/{}", world.account("alipay", at, "key")));
        key.lines().collect::<String>()[400..420].to_owned()
    });
    // Every signed request and offer has a `biz_content`.
    for secret in [ALIPAY_CODE, &keys[0], &keys[1], "biz_content"] {
        assert_eq!(shown.iter().position(|text| text.contains(secret)), None, "{secret}");
    }
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn one_till_takes_the_codes_of_both_wallets() {
    let world = World::new("");
    let _switch = world.serve();
    world.name_account(0);
    let mchid = world.account("wechat", 0, "mchid");
    done(&world.deployment.admin(&["account", MERCHANTS[0], "wechatpay", &mchid]));
    for (no, code, taken, other) in
        [("a", ALIPAY_CODE, "alipay", "wechatpay"), ("w", WECHAT_CODE, "wechatpay", "alipay")]
    {
        let payment = world.payment(MERCHANTS[0], no);
        payment.charge(code);
        payment.ends("PAID");
        wait_until("its wallet has booked it", || payment.ledger(taken).contains("SUCCESS"));
        assert_eq!(payment.ledger(other), "");
    }
    let told = world.payment(MERCHANTS[0], "u").charge("6212345678901234567");
    assert_eq!(told["code"], "NO_ROUTE", "{told}");
}

#[test]
fn a_new_certificate_is_downloaded_and_a_mini_program_is_paid_by_a_callback_in_gbk() {
    let world = World::new("");
    let switch = world.serve();
    world.name_account(1);
    world.replan("--platform-certificate=2\n--older-forms=100%\n");
    let code = world.payment(MERCHANTS[1], "code");
    code.charge(ALIPAY_CODE);
    code.ends("PAID");

    switch.signal("HUP");
    switch.says("channel alipay-order: its key files are unchanged");
    // A reload of changed files forgets the downloaded certificate.
    world.append("channels/alipay.toml", "# changed\n");
    switch.signal("HUP");
    switch.says("channel alipay-order: now using the reloaded keys");
    world.replan("--platform-certificate=2\n--older-forms=100%\n--payers=3s\n");
    let mini = world.payment(MERCHANTS[1], "mini");
    let tags = json!({ "page": "miniprogram", "subject": "茶" });
    let told = mini.put(json!({ "method": "WALLET", "scene": "APP", "payer_token": "2088101117955611", "tags": tags }));
    let offer: Value = serde_json::from_str(told["offer"]["data"].as_str().unwrap()).unwrap();
    assert_eq!(mini.ends("PAID")["channel_ref"], offer["tradeNO"]);
}

#[test]
fn a_documented_code_declines_and_an_unknown_one_is_shown_and_counted() {
    let world = World::new("--decline=100%\n--decline-code=ACQ.MERCHANT_PERM_RECEIPT_DAY_LIMIT\n");
    let _switch = world.serve();
    world.name_account(0);
    let [known, unknown] = ["known", "unknown"].map(|no| world.payment(MERCHANTS[0], no));
    known.charge(ALIPAY_CODE);
    assert_eq!(known.ends("FAILED")["channel_ref"], "MERCHANT_PERM_RECEIPT_DAY_LIMIT");

    world.replan("--decline=100%\n--decline-code=ACQ.NEW_RULE\n");
    unknown.charge(ALIPAY_CODE);
    assert_eq!(unknown.until("", |told| told["channel_ref"] == "NEW_RULE")["state"], "PROCESSING");
    let story = done(&world.deployment.admin(&["explain", MERCHANTS[0], "unknown"]));
    assert!(story.contains("ACQ.NEW_RULE") && story.contains("does not know this code"), "{story}");
    let metrics = get(&world.deployment.address("admin", "listen"), "/metrics").unwrap().body;
    let mut counts = metrics.lines().filter(|it| it.starts_with("payswitch_channel_unknown_codes"));
    assert!(counts.any(|line| line.contains("alipay-code") && line.ends_with(" 1")), "{metrics}");
}

#[test]
fn a_bad_file_takes_one_account_out_and_a_reload_needs_alipays_word() {
    let world = World::new("");
    let deployment = &world.deployment;
    let file = |at, key| deployment.file(&format!("channels/{}", world.account("alipay", at, key)));
    let is_paid = |at: usize, no: &str| {
        let payment = world.payment(MERCHANTS[at], no);
        payment.charge(ALIPAY_CODE);
        payment.ends("PAID");
    };
    let certificate = std::fs::read(file(1, "certificate")).unwrap();
    std::fs::write(file(1, "certificate"), "lost").unwrap();
    let switch = world.serve();
    switch.says("contains no readable certificate");
    world.name_account(0);
    is_paid(0, "beside-a-bad-file");

    std::fs::write(file(1, "certificate"), certificate).unwrap();
    switch.signal("HUP");
    switch.says("channel alipay-code: now using the reloaded keys");
    world.name_account(1);
    is_paid(1, "mended");

    // A key that Alipay does not know for this application.
    std::fs::write(file(0, "key"), std::fs::read(file(1, "key")).unwrap()).unwrap();
    switch.signal("HUP");
    switch.says("isv.invalid-signature");
    switch.says("keeping the current keys");
    is_paid(0, "with-the-old-key");

    // Neither bad account holds up a new subject or the revocation of a token.
    let reloads = || switch.printed().matches("alipay-code: now using the reloaded keys").count();
    wait_until("the last reload has ended", || reloads() == 2);
    std::fs::write(file(1, "certificate"), "lost").unwrap();
    let keys = world.read("channels/alipay.toml").replace("Order {", "Reloaded {");
    std::fs::write(deployment.file("channels/alipay.toml"), keys).unwrap();
    switch.signal("HUP");
    wait_until("the rest is reloaded", || reloads() == 3);
    for (at, merchant) in MERCHANTS.into_iter().enumerate() {
        is_paid(at, "kept");
        world.payment(merchant, "kept").is_booked("Reloaded kept");
    }
    let hash = deployment.config()["tokens"][0]["sha256"].as_str().unwrap().to_owned();
    deployment.edit(&hash, &"1".repeat(64));
    switch.signal("HUP");
    world.payment(MERCHANTS[0], "kept").until("", |response| response["state"].is_null());
}
