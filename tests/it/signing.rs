//! Agreements that payers sign without paying, and advance notices, at both wallets.
//!
//! The simulator's day has its real length, so the tests skip days by restarting the site.

use std::sync::mpsc;
use std::thread;

use books::Day;
use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::{Caller, Deployment, Provider, Wallet, assert_fails, done, wait_for, wait_until};

use crate::browser::Browser;
use crate::code_payments::retry_admin;

const DAY_MS: u64 = 86_400_000;
const SELLER: &str = "2088000000000001";
const TRIAL: &str = "/v1/agreements/M000001/trial";
/// The simulator's plan whose renewals need a notice.
const PLAN: &str = "1003";

struct World {
    wallet: Wallet,
    caller: Caller,
    cluster: Cluster,
}

impl World {
    /// Starts at 08:00 in Beijing, because WeChat Pay takes no notices at night. No merchant has an
    /// account yet.
    fn new(provider: Provider) -> Self {
        let mut cluster = Cluster::init(1, 2);
        let deployment = &cluster.deployment;
        deployment.set("log.expect_backups", false).share_clock();
        deployment.set_time(deployment.now_ms().next_multiple_of(DAY_MS));
        let wallet = match provider {
            Provider::WeChat => wechat_pay(deployment),
            _ => alipay(deployment),
        };
        deployment.receive_callbacks();
        cluster.start();
        cluster.deployment.wait_providers();
        Self { wallet, caller: Caller::new(&cluster.deployment).impatient(), cluster }
    }

    fn deployment(&self) -> &Deployment {
        &self.cluster.deployment
    }

    /// Gives the first merchant an account, which options may follow.
    fn assign(&self, account: &str) {
        let line = format!("account M000001 {} {account}", self.wallet.provider.kind());
        retry_admin(&self.cluster, &Vec::from_iter(line.split(' ')));
    }

    fn sub_merchant(&self) -> String {
        self.wallet.partner().join("/")
    }

    /// Retries a request for as long as its error says so.
    #[track_caller]
    fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let send = || self.caller.call(method, path, body).json();
        wait_for(path, || Some(send()).filter(|it| it["again"] != "same"))
    }

    fn terms(&self, offer: &str) -> Value {
        let first_date = Day::local(self.deployment().now_ms(), 8 * 60).plus(2).to_string();
        let tags = match self.wallet.provider {
            Provider::WeChat => {
                json!({ "to.wechatpay.sign_plan": PLAN, "to.wechatpay.sign_account": "安娜 1+" })
            }
            _ => json!({
                "to.alipay.sign_scene": "INDUSTRY|MOBILE", "to.alipay.sign_period": "7D",
                "to.alipay.sign_first_date": first_date, "to.alipay.sign_max_amount": "1500",
            }),
        };
        json!({ "offer": offer, "tags": tags })
    }

    /// Has the payer `open` or `sign` an offer, in WeChat and from the merchant's page.
    #[track_caller]
    fn payer(&self, action: &str, offered: &Value) {
        let data = offered["offer"]["data"].as_str().unwrap_or_else(|| panic!("{offered}"));
        let options = ["--data-raw", data, "-A", "MicroMessenger", "-e", "https://shop.example/"];
        self.wallet.visit(&format!("{}/payer/{action}", self.wallet.url), &options);
    }

    fn skip_days(&mut self, days: u64) {
        self.cluster.kill(1);
        self.deployment().set_time(self.deployment().now_ms() + days * DAY_MS);
        self.cluster.start();
        self.deployment().wait_providers();
    }

    #[track_caller]
    fn renew(&self, id: &str, number: &str, state: &str) {
        let charge = json!({
            "amount": 1_500, "currency": "CNY", "method": "WALLET", "scene": "RECURRING",
            "payer_token": number, "time_expire": self.deployment().now_ms() + 600_000,
        });
        self.call("PUT", id, &charge);
        self.caller.ends(id, state);
    }
}

fn wechat_pay(deployment: &Deployment) -> Wallet {
    let plan = format!("--payer-after=300ms\n--recurring-delay-ms={DAY_MS}");
    let wallet = deployment.wallet(Provider::WeChat, &plan);
    for product in ["agreement", "sign"] {
        deployment.connect(&wallet, product).set("keys", "channels/wechat-v2.toml");
    }
    deployment.route(["WALLET"], [2]).set("scenes", ["RECURRING"]);
    deployment.route(["WALLET"], [3]);
    wallet
}

/// The first application is a service provider with one seller.
fn alipay(deployment: &Deployment) -> Wallet {
    deployment.init_wallet(Provider::Alipay);
    let keys = deployment.settings("channels/alipay.toml");
    keys.set("accounts[0].service_provider", true);
    let seller = deployment.settings("alipay.toml").push("sellers");
    seller.set("provider", keys.text("accounts[0].app_id")).set("seller_id", SELLER);
    seller.set("tokens", ["202612BBtoken"]).set("codes", ["code1"]);
    let wallet = deployment.start_wallet(Provider::Alipay, "");
    deployment.connect(&wallet, "agreement");
    deployment.route(["WALLET"], [2]).set("scenes", ["RECURRING"]);
    wallet
}

/// An agreement that is in force.
struct Member {
    scene: String,
    account: String,
    number: String,
}

impl Member {
    /// Signs after the payer has once left the offer.
    fn sign(world: &World, offer: &str) -> Self {
        let terms = world.terms(offer);
        let first = world.call("PUT", TRIAL, &terms);
        world.payer("open", &first);
        let second = world.call("PUT", TRIAL, &terms);
        assert_eq!((&second["state"], &second["code"]), (&json!("ABSENT"), &first["code"]));
        world.payer("sign", &second);
        let put = || Some(world.call("PUT", TRIAL, &terms));
        let active = wait_for("it is in force", || put().filter(|it| it["state"] == "ACTIVE"));
        assert_eq!(active["offer"], Value::Null);
        let [scene, account, number] = ["sign_scene", "account", "agreement_no"]
            .map(|name| active[name].as_str().unwrap().to_owned());
        Self { scene, account, number }
    }

    fn path(&self, base: &str, action: &str) -> String {
        let scene = self.scene.replace('|', "%7C");
        format!("{base}{action}?account={}&sign_scene={scene}", self.account.replace('/', "%2F"))
    }

    fn query(&self, world: &World) -> Value {
        world.call("GET", &self.path(TRIAL, ""), &Value::Null)
    }

    fn remind(&self, world: &World, fen: i64) -> Value {
        world.call("POST", &self.path(TRIAL, "/notice"), &json!({ "amount": fen }))
    }

    /// Runs `admin agreement`.
    fn staff(&self, world: &World, action: &str) -> String {
        let Self { scene, account, .. } = self;
        let line = format!(
            "agreement {action} M000001 --signing trial --scene {scene} --account {account}"
        );
        done(&world.deployment().admin_line(&line))
    }
}

fn another_merchant_cannot_reach_it(world: &World, member: &Member) {
    // At Alipay, the other merchant also lacks the seller's token.
    let expected =
        if world.wallet.provider == Provider::WeChat { "ABSENT" } else { "NOT_POSSIBLE" };
    for (method, action) in [("GET", ""), ("POST", "/cancel")] {
        let path = member.path("/v1/agreements/M000002/trial", action);
        let response = world.call(method, &path, &Value::Null);
        assert_eq!(response.get("state").unwrap_or(&response["code"]), expected, "{response}");
    }
    assert_eq!(member.query(world)["agreement_no"], member.number);
}

fn reminders_are_sent_once(world: &World, member: &Member) {
    if world.wallet.provider == Provider::Alipay {
        assert_eq!(member.remind(world, 1_500)["field"], "sign_scene");
        return;
    }
    assert_eq!([(); 2].map(|()| member.remind(world, 1_500)["state"].take()), ["ACTIVE"; 2]);
    let other = member.remind(world, 1_600);
    assert_eq!(other["code"], "NOT_POSSIBLE");
    assert!(!other.to_string().contains(&member.number), "{other}");
}

/// The agreement stays at its account, where it can be ended but no longer charged.
fn the_account_changes(world: &World, member: &Member, account: &str) {
    world.assign(account);
    let former = member.query(world);
    assert_eq!((&former["state"], &former["agreement_no"]), (&json!("ACTIVE"), &Value::Null));
    assert!(member.remind(world, 1_500)["status"].is_u64());
    let anew = world.call("PUT", TRIAL, &world.terms("page"));
    assert_eq!([&anew["state"], &anew["account"]], ["ABSENT", account]);
    let cancel =
        || world.call("POST", &member.path(TRIAL, "/cancel"), &Value::Null)["state"].take();
    assert_eq!([cancel(), cancel()], ["ENDED"; 2]);
}

fn a_free_trial(mut world: World, offer: &str, [first, second]: [&str; 2]) {
    assert_eq!(world.call("PUT", TRIAL, &world.terms(offer))["code"], "NO_ROUTE");
    world.assign(first);
    let member = Member::sign(&world, offer);
    another_merchant_cannot_reach_it(&world, &member);
    reminders_are_sent_once(&world, &member);
    world.renew("early", &member.number, "FAILED");
    world.skip_days(2);
    world.renew("due", &member.number, "PAID");
    let shown = member.staff(&world, "show");
    assert!(shown.starts_with("ACTIVE at "), "{shown}");
    the_account_changes(&world, &member, second);

    let printed = world.cluster.process(1).printed();
    assert!(!printed.contains("callback failed"), "{printed}");
    let as_json = member.staff(&world, "show --json");
    world.deployment().assert_hides(&[&member.number], &[printed, shown, as_json]);
    world.deployment().assert_audit("provider: charged 1500 refunded 0");
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn a_direct_merchants_member_signs_on_wechat_pays_page() {
    let world = World::new(Provider::WeChat);
    let accounts = [world.wallet.account(0), world.sub_merchant()];
    a_free_trial(world, "page", [&accounts[0], &accounts[1]]);
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn a_sub_merchants_member_signs_in_a_mini_program() {
    let world = World::new(Provider::WeChat);
    let accounts = [world.sub_merchant(), world.wallet.account(0)];
    a_free_trial(world, "miniprogram", [&accounts[0], &accounts[1]]);
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn a_sellers_member_signs_on_alipays_page() {
    let world = World::new(Provider::Alipay);
    let seller = format!("{}/{SELLER} --app-auth-code code1", world.wallet.account(0));
    let own = world.wallet.account(1);
    a_free_trial(world, "page", [&seller, &own]);
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn an_operator_ends_an_agreement_of_a_suspended_merchant() {
    let world = World::new(Provider::WeChat);
    world.assign(&world.sub_merchant());
    let mut forging = world.terms("page");
    forging["tags"]["to.wechatpay.sign_account"] = "a&result_code=SUCCESS".into();
    assert_eq!(world.call("PUT", TRIAL, &forging)["field"], "tags");
    assert_eq!(
        world.call("GET", &format!("{TRIAL}?sign_scene={PLAN}"), &Value::Null)["field"],
        "account"
    );
    let member = Member::sign(&world, "page");

    done(&world.deployment().admin_line("merchant suspend M000001 --note T-1"));
    assert_eq!(world.call("PUT", TRIAL, &world.terms("page"))["code"], "MERCHANT_NOT_ACTIVE");
    assert!(member.staff(&world, "cancel").starts_with("ENDED at wechatpay"));
    assert_eq!(member.query(&world)["state"], "ENDED");
    assert_eq!(member.remind(&world, 1_500)["code"], "NOT_POSSIBLE");
    let log = world.deployment().dump();
    let record = log.lines().find(|it| it.contains("agreement-cancellation")).expect("a record");
    assert!(record.contains("\"operator\":\"admin\"") && record.contains("trial"), "{record}");
}

#[test]
#[ignore = "needs curl and Chromium: .ci/run tests"]
fn staff_learn_that_a_cancellation_under_another_plan_has_cancelled_nothing() {
    let world = World::new(Provider::WeChat);
    world.assign(&world.wallet.account(0));
    let (member, deployment) = (Member::sign(&world, "page"), world.deployment());
    let output = deployment.admin_line("agreement cancel M000001 --signing trial --scene 1002");
    assert_fails(&output, 1, "nothing was cancelled");

    let link = deployment.login_link("admin");
    let mut page = Browser::open(tests::browser(), &deployment.file(""), &link);
    page.shows(".who", "Log out");
    page.value("location.hash = '#/merchant?mch=M000001'");
    page.click("Cancel an agreement");
    page.fill("key", "trial");
    page.fill("sign_scene", "1002");
    page.click("Review");
    page.confirm("Cancel the agreement", "Nothing was cancelled.");
    assert_eq!(member.query(&world)["state"], "ACTIVE");
}

#[test]
fn queries_that_await_the_wallet_do_not_keep_out_an_offer() {
    let world = World::new(Provider::WeChat);
    let (account, terms) = (world.wallet.account(0), world.terms("page"));
    world.assign(&account);
    assert_eq!(world.call("PUT", TRIAL, &terms)["state"], "ABSENT");
    world.wallet.replan("--latency=2s\n");
    let query = format!("{TRIAL}?sign_scene={PLAN}&account={account}");
    let is_full = |response: Value| response.to_string().contains("await the wallet");
    let (sender, responses) = mpsc::channel();
    thread::scope(|scope| {
        wait_until("no further query is admitted", || {
            let (caller, query, sender) = (world.caller.clone(), query.clone(), sender.clone());
            scope.spawn(move || {
                sender.send(caller.call("GET", &query, &Value::Null).json()).unwrap();
            });
            responses.try_iter().any(is_full)
        });
        assert!(!is_full(world.caller.call("PUT", TRIAL, &terms).json()));
    });
}

#[test]
fn a_payments_agreement_takes_reminders_and_staff_see_it() {
    let world = World::new(Provider::WeChat);
    world.assign(&world.wallet.account(0));
    let order = json!({
        "amount": 100, "currency": "CNY", "method": "WALLET", "scene": "WEB",
        "payer_token": "oAnna", "time_expire": world.deployment().now_ms() + 600_000,
        "tags": world.terms("")["tags"],
    });
    world.call("PUT", "join", &order);
    world.caller.ends("join", "PAID");
    let path = |action: &str| format!("join/agreement{action}?sign_scene={PLAN}");
    let active = world.caller.until(&path(""), |it| it["state"] == "ACTIVE");
    let number = active["agreement_no"].as_str().unwrap();
    assert_eq!(
        world.call("POST", &path("/notice"), &json!({ "amount": 1_500 }))["state"],
        "ACTIVE"
    );
    // Without the notice, a contract this new would be charged at once.
    world.renew("early", number, "FAILED");

    let show = |id: &str| {
        world
            .deployment()
            .admin_line(&format!("agreement show M000001 --order {id} --scene {PLAN}"))
    };
    assert_eq!(done(&show("join")), "ACTIVE at wechatpay: it is in force\n");
    assert_fails(&show("early"), 1, "is a renewal, which signs nothing");
    assert_fails(&show("unknown"), 1, "no such payment");
}
