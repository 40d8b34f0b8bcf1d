//! Links with tags, and links that staff create.

use super::{Fixture, SHOP};
use serde_json::{Value, json};
use tests::wait_until;

#[test]
#[ignore = "needs Chromium and ZBar: .ci/run tests"]
fn links_carry_their_tags_and_staff_create_them_in_the_console() {
    let mut it = Fixture::new();
    a_frozen_link_offers_only_wechat_and_is_shared(&mut it);
    let id = staff_create_a_link(&mut it);
    it.assert_paid(&id, 1, 2);
    wait_until("the books have both payments with their store, and no link", || {
        let listed = it.world.api(
            "GET",
            &format!("payments/{SHOP}?kind=payment&from=yesterday"),
            &Value::Null,
        );
        let records = listed["lines"].as_array().cloned().unwrap_or_default();
        records.len() == 2 && records.iter().all(|record| record["tags"]["store"] == "north")
    });
    staff_find_and_close_an_unused_link(&mut it);
    it.assert_no_errors();
}

fn staff_find_and_close_an_unused_link(it: &mut Fixture) {
    it.world.link("unused", json!({ "subject": "<b>茶</b>" }));
    it.browser.open_tab(&it.world.deployment.login_link("admin"));
    it.browser.shows(".who", "Log out");
    it.browser.value("location.hash = '#/search?q=unused'");
    it.browser.shows("main dl", "Awaiting payer Amount 68.50 CNY Subject <b>茶</b>");
    it.browser.click("Close the link");
    it.browser.shows("dialog", "cannot be undone");
    it.browser.click("Close the link");
    it.browser.shows("main dl", "Closed");
}

fn pay_in_wechat(it: &mut Fixture, link: &str, amount: &str) {
    it.scan("wechat", link);
    it.tap("pay-wechatpay");
    it.confirm(amount);
    it.reaches("paid", "link");
}

fn a_frozen_link_offers_only_wechat_and_is_shared(it: &mut Fixture) {
    // With the checkout's own four tags, a try inside WeChat has the most tags possible.
    let mut tags: Value = (0..6).map(|name| (name.to_string(), "x")).collect();
    (tags["profit_sharing"], tags["store"]) = (json!("true"), json!("north"));
    let in_90_days = tests::gateway::now_ms() + 90 * 86_400_000;
    let link = it.world.link("frozen", json!({ "tags": tags, "time_expire": in_90_days }));
    assert_eq!(it.world.payer(1).status(&link)["scan"], json!(["wechatpay"]));
    pay_in_wechat(it, &link, "68.50");
    let path = format!("/v1/payments/{SHOP}/frozen*1/shares/s");
    let share = json!({ "amount": 300, "currency": "CNY", "receiver": "MERCHANT_ID:1900000110" });
    let response = tests::Caller::new(&it.world.deployment).impatient().put(&path, &share);
    assert!(response["state"] == "PROCESSING" || response["state"] == "SUCCESS", "{response}");
}

/// Creates a link in the console, pays it by its QR code, and returns its ID.
fn staff_create_a_link(it: &mut Fixture) -> String {
    let console = it.browser.open_tab(&it.world.deployment.login_link("admin"));
    it.browser.shows(".who", "Log out");
    it.browser.value(&format!("location.hash = '#/merchant?mch={SHOP}'"));
    it.browser.click("New link");
    for (field, text) in [("amount", "12.50"), ("subject", "<b>茶</b>"), ("store", "north")] {
        it.browser.fill(field, text);
    }
    it.browser.click("Create");
    it.browser.until("document.querySelector('.link-code')?.naturalWidth > 0");
    let (id, link) = (it.browser.text("dialog code"), it.decode());
    it.browser.shows("dialog", &link);
    it.browser.resize(390);
    it.save_screenshot("console-link");
    pay_in_wechat(it, &link, "12.50");
    it.browser.switch_to(&console);
    it.browser.click("Close");
    it.browser.click("Links that staff created");
    it.browser.shows("[aria-label='Changes']", &id);
    id
}
