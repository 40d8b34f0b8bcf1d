//! The portal finds amounts in any currency and links by their ID, and the checkout outlasts an
//! outage.

use crate::browser::Browser;
use crate::stores::add_checkout;
use serde_json::json;
use tests::cluster::Cluster;
use tests::{Caller, wait_until};

const SHOP: &str = "M000001";

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn an_owner_finds_payments_and_a_payer_outlasts_an_outage() {
    let cluster = Cluster::init(3, 2);
    add_checkout(&cluster.deployment, "http.toml");
    cluster.deployment.write("portal.key", &"6".repeat(64));
    cluster.deployment.settings("http.toml").set("checkout.portal_key", "portal.key");
    let wallet = cluster.deployment.wallet_for_codes();
    let (mut cluster, _channel) = cluster.serve();
    cluster.admin(1, &["account", SHOP, "alipay", &wallet.account(0)]);
    let (_server, caller) = (cluster.deployment.api_server(), Caller::new(&cluster.deployment));
    for (id, amount, currency) in
        [("DJ7*1", 50_000, "CNY"), ("yen", 500, "JPY"), ("euro", 695, "EUR")]
    {
        let order = tests::caller::payment(json!({
            "amount": amount, "currency": currency, "method": "WALLET", "scene": "APP",
            "payer_token": "tok_1",
        }));
        wait_until(id, || caller.put(id, &order)["state"] == "PAID");
        wait_until(id, || caller.send("GET", &format!("{id}/receipt"), "").status == 200);
    }
    let link = cluster.admin(1, &["merchant", "portal-link", "create", SHOP]);
    let downloads = tempfile::tempdir().unwrap();
    let mut page = Browser::open(tests::browser(), downloads.path(), link.lines().last().unwrap());
    page.shows("main", "Received today");
    payments_are_found(&mut page);
    assert_eq!(page.errors, Vec::<String>::new());

    let code = cluster.admin(1, &["merchant", "code", "create", SHOP, "--amount", "1800"]);
    cluster.sites().for_each(|site| cluster.kill(site));
    // The page of a failed sign-in has `again`.
    page.open_tab(code.lines().last().unwrap());
    page.shows("main", "do not pay again");
    page.run_first("(parse => JSON.parse = it => ({ ...parse(it), again: '/' }))(JSON.parse)");
    page.value("location.reload()");
    page.until("!!document.querySelector('main a[href=\"/\"]')");
    assert!(!page.text("main").contains("by itself"));
    page.open_tab(code.lines().last().unwrap());
    page.shows("[data-state=unavailable] main", "do not pay again. This page updates by itself.");
    cluster.start();
    page.shows("[data-state=open] .price", "¥18.00");

    let owner = json!({ "user": "li.na", "refund_limits": { "EUR": 5_000 }, "codes": true });
    let mut session = json!({});
    wait_until("a session", || {
        session = caller.call("POST", &format!("/v1/portal-sessions/{SHOP}"), &owner).json();
        session["url"].is_string()
    });
    page.open_tab(session["url"].as_str().unwrap());
    page.shows(".who", "li.na");
    typed_amounts_are_confirmed(&mut page);
}

fn payments_are_found(page: &mut Browser) {
    for (query, expected) in [
        ("amount=500", json!(["yen", "DJ7*1"])),
        ("amount=5", json!([])),
        ("amount=500円", json!(["yen"])),
        ("amount=6,95", json!(["euro"])),
        ("id=DJ7", json!(["DJ7*1"])),
    ] {
        page.visit(&format!("payments?{query}"));
        let ids = "[...document.querySelectorAll('.rows a')]\
                   .map(it => new URLSearchParams(it.hash.split('?')[1]).get('id'))";
        page.until(&format!("JSON.stringify({ids}) == '{expected}'"));
    }
}

fn typed_amounts_are_confirmed(page: &mut Browser) {
    wait_until("the books have caught up", || {
        page.visit("payment?id=euro");
        page.text("main").contains("EUR")
    });
    page.click("Refund");
    for (typed, shown) in [("¥1.50", "is another currency"), ("1,5", "EUR 1.50 will be returned")]
    {
        page.fill("amount", typed);
        page.click("Review");
        page.shows("dialog", shown);
    }
    page.click("Cancel");

    // The last sale was in euros, which no wallet takes.
    page.visit("codes");
    page.click("New code");
    page.fill("store", "East");
    assert_eq!(page.text("select[name=currency]").trim(), "CNY");
    page.choose("kind", "amount");
    page.fill("amount", "6,95");
    page.shows("dialog", "Understood as 6.95 CNY");
    page.confirm("Create", "The new code is ready.");
}
