//! Collection codes and payment links across a restore. Each choice of a wallet starts a payment,
//! called a *try*, whose order ID the merchant does not know.
//!
//! Nobody retries a lost try, so the site *adopts* it (records it again) from a callback or an
//! imported list. A charge stays *unclaimed* while its merchant may not know of it, until operators
//! *name* its order ID or *dismiss* it.

use super::*;
use crate::checkout::actions_path;
use crate::shop::Shop;
use tests::http::{Response, send};

const SHOP: &str = "M000001";

impl World {
    /// Adds the checkout. Simulated payers pay only when the test makes them.
    fn with_checkout(providers: &[Provider]) -> Self {
        let mut world = Self::new(providers);
        let plan = "--time-lapse=600\n--bill-early\n--manual-payers\n";
        world.wallets.iter().for_each(|wallet| wallet.replan(plan));
        let (deployment, url) = (&world.deployment, world.checkout_url());
        deployment.write("link.key", &"5a".repeat(32));
        deployment.set("checkout.listen", deployment.local(5)).set("checkout.url", &*url);
        deployment.set("checkout.link_key", "link.key").set("admin.checkout_url", url);
        deployment.set("http.webhook_networks", ["127.0.0.1"]);
        world.start_at(1);
        world
    }

    fn checkout_url(&self) -> String {
        format!("http://{}", self.deployment.local(5))
    }

    /// Restores at once, so that lost tries can still be paid.
    fn restore_quickly(&mut self) {
        self.site = None;
        self.deployment.restore_in_place();
        self.site = Some(self.deployment.serve_providers());
    }

    /// A desktop browser's request; a POST if it has a body.
    fn browse(&self, url: &str, body: &str) -> Response {
        let (origin, method) = (self.checkout_url(), if body.is_empty() { "GET" } else { "POST" });
        let path = url.trim_start_matches(&origin);
        send(&self.deployment.local(5), method, path, &[("Origin", &origin)], body).unwrap()
    }

    fn create_code(&self) -> String {
        let printed =
            self.admin(&format!("merchant code create {SHOP} --amount 1000 --store East"));
        printed.lines().last().unwrap().to_owned()
    }

    /// Returns the path of the purchase.
    fn scan(&self, code: &str) -> String {
        wait_for("a scan's page", || actions_path(&self.browse(code, "")).map(str::to_owned))
    }

    fn put_link(&self, id: &str) -> Value {
        let terms = json!({
            "amount": 1_000, "currency": "CNY", "subject": "Tea",
            "time_expire": self.noon_ms + 60 * MINUTE_MS,
        });
        self.caller.put(&format!("/v1/links/{SHOP}/{id}"), &terms)
    }

    /// Starts a try, and returns its QR code.
    fn offer(&self, link: &str, provider: Provider) -> String {
        let choice = json!({ "wallet": provider.kind() }).to_string();
        wait_for(&format!("an offer of {}", provider.kind()), || {
            let status = self.browse(&format!("{link}/pay"), &choice).json();
            status["offer"]["text"].as_str().map(str::to_owned)
        })
    }

    fn pay_link(&self, link: &str, provider: Provider) -> String {
        let charge = self.pay_offer(&self.offer(link, provider), provider);
        wait_until("the link is paid", || {
            self.browse(&format!("{link}/status"), "").json()["state"] == "paid"
        });
        charge
    }

    fn unclaimed(&self) -> Vec<Value> {
        let list: Value = self.admin("--json restore unclaimed").parse().unwrap();
        list["charges"].as_array().unwrap().clone()
    }
}

/// The events `payment.paid` that the shop has got.
fn paid(shop: &Shop) -> Vec<Value> {
    let events = shop.messages().into_iter().map(|it| it.body.parse::<Value>().unwrap());
    events.filter(|it| it["type"] == "payment.paid").map(|mut it| it["data"].take()).collect()
}

#[test]
fn a_lost_scan_that_is_paid_after_the_restore_reaches_its_merchant() {
    let providers = [WECHAT, ALIPAY, UNIONPAY];
    let (mut world, shop) = (World::with_checkout(&providers), Shop::open());
    let code = world.create_code();
    world.admin(&format!("merchant webhook set {SHOP} {}", shop.url()));
    done(&world.run("backup backups"));
    let offers = providers.map(|provider| world.offer(&world.scan(&code), provider));
    world.restore_quickly();
    for (offer, provider) in offers.iter().zip(providers) {
        world.pay_offer(offer, provider);
    }
    world.admin("restore resume");
    wait_until("the merchant hears of both wallets' payments", || paid(&shop).len() >= 2);
    // No query confirms a lost charge at UnionPay.
    wait_until("operators hear of the third", || world.admin("in-doubt").contains("MANUAL"));
    wait_until("nothing is unclaimed", || world.unclaimed().is_empty());
    assert!(paid(&shop).iter().all(|it| it["amount"] == 1_000), "{:?}", paid(&shop));
    assert_eq!(providers.map(|it| world.ledger_totals(it)), [[1_000, 0]; 3]);
}

#[test]
fn an_imported_charge_is_adopted_by_its_name_or_else_listed_with_an_alarm() {
    let (mut world, shop) = (World::with_checkout(&[WECHAT, ALIPAY]), Shop::open());
    let code = world.create_code();
    world.admin(&format!("merchant webhook set {SHOP} {}", shop.url()));
    done(&world.run("backup backups"));
    world.pay_link(&world.scan(&code), WECHAT);
    let [named, dismissed] = [(); 2].map(|()| world.pay_link(&world.scan(&code), ALIPAY));
    assert_eq!(world.pay("till-7", Some(ALIPAY)), "PAID");
    wait_until("the old cluster's events", || paid(&shop).len() >= 4);
    let orders = Vec::from_iter(paid(&shop).into_iter().map(|mut it| it["out_trade_no"].take()));
    world.restore();
    world.admin("restore resume");
    for (provider, channels) in [(WECHAT, [2, 3]), (ALIPAY, [4, 5])] {
        let file = format!("{}.csv", provider.kind());
        world.reconcile(provider, &format!("--lost {file}"));
        channels.iter().for_each(|it| drop(world.admin(&format!("restore import {it} {file}"))));
    }
    wait_until("the bills' order IDs lead to events", || paid(&shop).len() >= orders.len() + 2);

    // Alipay's bill has only the store's name for a scan.
    wait_until("two charges are unclaimed", || world.unclaimed().len() == 2);
    world.deployment.wait_alarm("UnclaimedCharges", true);
    let shown = world.admin("restore unclaimed");
    assert!(shown.contains(&named) && shown.contains(&dismissed), "{shown}");
    assert!(!world.run("admin restore dismiss 4 typo").status.success());
    world.admin(&format!("restore dismiss 4 {dismissed}"));
    assert_eq!(world.unclaimed().len(), 1);
    // One of these order IDs belongs to the charge `named`, and the others change nothing.
    for order in orders.iter().filter_map(Value::as_str).filter(|it| it.contains('*')) {
        let list = format!("kind,id,amount,currency,out_trade_no\ncharge,{named},1000,CNY,{order}");
        world.deployment.write("named.csv", &list);
        world.admin("restore import 4 named.csv");
    }
    world.deployment.wait_alarm("UnclaimedCharges", false);
    wait_until("its event", || paid(&shop).len() >= orders.len() + 3);
    world.start_at(30);
    assert_eq!(world.unclaimed(), [Value::Null; 0]);
    assert_eq!([WECHAT, ALIPAY].map(|it| world.ledger_totals(it)), [[1_000, 0], [3_000, 0]]);
}

#[test]
fn an_adopted_charge_stays_listed_if_its_merchant_gets_no_events() {
    let mut world = World::new(&[WECHAT]);
    done(&world.run("backup backups"));
    assert_eq!(world.pay("a", None), "PAID");
    world.restore();
    world.admin("restore resume");
    world.reconcile(WECHAT, "--lost lost.csv");
    world.admin("restore import 2 lost.csv");
    let charge =
        wait_for("it is adopted", || world.unclaimed().pop().filter(|it| it["adopted"] == true));
    assert!(charge["mch"] == SHOP && charge["out_trade_no"] == "a", "{charge}");
    world.deployment.wait_alarm("UnclaimedCharges", true);
    println!("{}", world.admin("restore unclaimed"));
    for (slip, why) in [(",10,CNY", "adopted with 10.00 CNY"), (",1000,USD", "currency: expected")]
    {
        let list = world.deployment.read("lost.csv").replace(",1000,CNY", slip);
        world.deployment.write("slip.csv", &list);
        tests::assert_fails(&world.run("admin restore import 2 slip.csv"), 1, why);
    }
    // A retry leaves no record, so only operators can end the listing.
    assert_eq!(world.pay("a", None), "PAID");
    world.admin(&format!("restore dismiss 2 {}", charge["id"].as_str().unwrap()));
    world.deployment.wait_alarm("UnclaimedCharges", false);
}

#[test]
fn new_scans_and_staff_links_do_not_wait_for_unionpays_list() {
    let mut world = World::with_checkout(&[WECHAT, UNIONPAY]);
    let code = world.create_code();
    done(&world.run("backup backups"));
    let lost = world.scan(&code);
    world.pay_link(&lost, UNIONPAY);
    world.restore_quickly();
    world.admin("restore resume");
    world.pay_link(&world.scan(&code), WECHAT);

    let bearer = format!("Bearer {}", crate::console_access::token(&world.deployment, 0));
    let terms = json!({
        "mch": SHOP, "amount": 1_000, "currency": "CNY", "subject": "Tea", "valid_ms": 600_000,
    });
    let (admin, path) = (world.deployment.address("admin", "listen"), "/v1/merchant/link/create");
    let created = send(&admin, "POST", path, &[("Authorization", &bearer)], &terms.to_string());
    let created = created.unwrap().json();
    let link = created["url"].as_str().unwrap_or_else(|| panic!("{created}"));
    // The link's ID is generated, so it cannot repeat a lost link. That must hold after a restart.
    world.site.take().unwrap().stop();
    world.site = Some(world.deployment.serve_providers());
    world.pay_link(link, WECHAT);

    assert_eq!(world.put_link("own")["code"], UNAVAILABLE);
    let again = world.browse(&format!("{lost}/pay"), r#"{"wallet":"wechatpay"}"#);
    assert_eq!(again.status, 503, "{again:?}");
    assert_eq!([WECHAT, UNIONPAY].map(|it| world.ledger_totals(it)), [[2_000, 0], [1_000, 0]]);
}

#[test]
fn a_lost_paid_link_is_not_closed_as_a_payment() {
    let mut world = World::with_checkout(&[WECHAT]);
    done(&world.run("backup backups"));
    let link = wait_for("a link", || world.put_link("tea")["url"].as_str().map(str::to_owned));
    world.pay_link(&link, WECHAT);
    world.restore();
    world.admin("restore resume");
    assert_eq!(world.outcome("POST", "tea/close", ""), "IDEMPOTENCY_CONFLICT");
    assert_eq!(world.outcome("GET", &format!("/v1/links/{SHOP}/tea"), ""), "PAID");
    crate::restore::finish(&world.deployment, 3, |line| drop(world.admin(line)));
    let problem = world.caller.post("tea/close");
    assert!(problem["detail"].as_str().unwrap().contains("/v1/links/"), "{problem}");
    assert_eq!(world.outcome("POST", "never/close", ""), "CLOSED");
}

#[test]
fn a_link_that_reuses_a_lost_paid_links_id_is_reported_neither_as_paid_nor_as_unpaid() {
    let mut world = World::with_checkout(&[WECHAT]);
    done(&world.run("backup backups"));
    let link = wait_for("a link", || world.put_link("tea")["url"].as_str().map(str::to_owned));
    world.pay_link(&link, WECHAT);
    world.restore();
    world.admin("restore resume");
    // These lists wrongly state that nothing was lost.
    crate::restore::finish(&world.deployment, 3, |line| drop(world.admin(line)));
    let path = format!("/v1/links/{SHOP}/tea");
    let terms = json!({
        "amount": 2_000, "currency": "CNY", "subject": "Tea",
        "time_expire": world.noon_ms + 60 * MINUTE_MS,
    });
    let created = world.caller.put(&path, &terms);
    assert!(created["url"].is_string(), "{created}");

    world.reconcile(WECHAT, "--lost lost.csv");
    world.admin("restore import 2 lost.csv");
    let problem = wait_for("the try is adopted", || {
        Some(world.caller.get(&path)).filter(|it| it["code"] == "IDEMPOTENCY_CONFLICT")
    });
    assert!(problem["money"] == "possibly" && problem["payment"]["amount"] == 1_000, "{problem}");
}
