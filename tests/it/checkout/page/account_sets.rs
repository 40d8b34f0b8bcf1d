//! A second WeChat Pay merchant ID, from onboarding to the checkout.

use super::{Fixture, SHOP, World};
use serde_json::{Value, json};
use tests::{Deployment, assert_fails, done, json_of};

const ACCOUNTS: &str = "[aria-label='Accounts at providers']";

/// Channel 4 uses the set `wechatpay:b`.
fn add_second_channel(deployment: &Deployment) -> &Deployment {
    let first = |key: &str| deployment.site(1).text(&format!("channels[1].{key}"));
    let second = deployment.add_channel("second", "wechatpay", "order", &first("access[0]"));
    second.set("keys", first("keys")).set("ca", first("ca"));
    second.set("account_set", "b").set("query_plan_ms", [300]);
    deployment.set("routes[0].channels", [2, 3, 4])
}

/// A merchant's accounts, by set.
fn accounts(deployment: &Deployment, mch: &str) -> Value {
    let shown = json_of(&deployment.admin(&["--json", "merchant", "show", mch]));
    let all = shown["accounts"].as_array().unwrap().iter();
    all.map(|it| (it["service"].as_str().unwrap(), it["account"].clone())).collect()
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn a_named_set_is_onboarded_approved_and_sells_behind_one_button() {
    let mut it = Fixture::of(World::with(add_second_channel));
    it.world.deployment.wait_providers();
    let wechat = &it.world.wallets[0];
    let (first, second) = (wechat.account(0), wechat.partner().join("/"));
    a_merchant_is_created_with_both_accounts(&it.world.deployment, &first, &second);
    it.world.admin("policy account-approval on");
    an_approval_counts_only_for_its_set(&it.world.deployment, &first, &second);
    the_console_assigns_the_set(&mut it, &first, &second);
    either_channel_sells(&mut it, &first, &second);
    it.assert_no_errors();
}

fn a_merchant_is_created_with_both_accounts(deployment: &Deployment, first: &str, second: &str) {
    let create = |set: &str, account: &str| {
        let options = format!("--account wechatpay={first} --account wechatpay:{set}={account}");
        deployment.admin_line(&format!("merchant create tea {options}"))
    };
    assert_fails(&create("c", second), 1, "no channel has the account set wechatpay:c");
    // The keys file lacks this account.
    assert_fails(&create("b", "1234567890"), 1, "1234567890");
    done(&create("b", second));
    assert_eq!(accounts(deployment, "tea"), json!({ "wechatpay": first, "wechatpay:b": second }));
}

fn an_approval_counts_only_for_its_set(deployment: &Deployment, first: &str, second: &str) {
    let removal = |set: &str| format!("--json account tea {set} ");
    let is_pending = |who: &str, set: &str| {
        json_of(&deployment.admin_as(who, &(removal(set) + " --propose")))["pending"] == true
    };
    assert_fails(&deployment.admin_line(&removal("wechatpay:b")), 1, "approval_required");
    assert!(is_pending("admin", "wechatpay:b"));
    assert!(is_pending("admin", "wechatpay:b"), "nobody approves their own proposal");
    assert!(is_pending("admin-2", "wechatpay"));
    assert_eq!(accounts(deployment, "tea"), json!({ "wechatpay": first, "wechatpay:b": second }));
    assert!(!is_pending("admin-2", "wechatpay:b"));
    assert_eq!(accounts(deployment, "tea"), json!({ "wechatpay": first }));
    let left = json_of(&deployment.admin_line("--json account-proposals"));
    assert!(left[0]["service"] == "wechatpay" && left[1].is_null(), "{left}");
}

fn the_console_assigns_the_set(it: &mut Fixture, first: &str, second: &str) {
    let (page, deployment) = (&mut it.browser, &it.world.deployment);
    let shop = format!("merchant?mch={SHOP}");
    page.log_in(&deployment.login_link("admin"));
    // The forms take the sets from the status, which the overview waits for.
    page.visit("");
    page.shows("[aria-label=Channels]", "second");
    page.visit("merchants");
    page.click("New merchant");
    page.fill("name", "Bakery");
    page.fill("merchant", "bakery");
    page.fill("wechatpay:b", second);
    page.click("Review");
    page.confirm("Create the merchant", "Created merchant bakery.");
    assert_eq!(accounts(deployment, "bakery"), json!({ "wechatpay:b": second }));

    page.visit(&shop);
    page.click("Change: Account");
    page.choose("service", "wechatpay:b");
    page.fill("account", second);
    page.click("Review");
    page.shows("dialog", "already receives the payments of Bakery");
    page.confirm("Propose", "Nothing has changed yet.");

    page.log_in(&deployment.login_link("admin-2"));
    page.visit(&shop);
    let change = format!("WeChat Pay · b will go to {second}.");
    page.shows(ACCOUNTS, &change);
    page.click("Approve");
    page.shows("dialog", &change);
    page.confirm("Approve", &format!("from none to {second}"));
    page.shows(ACCOUNTS, &format!("WeChat Pay · b {second}"));
    page.shows(ACCOUNTS, &format!("WeChat Pay {first}"));
    assert_eq!(page.errors, Vec::<String>::new());
}

fn either_channel_sells(it: &mut Fixture, first: &str, second: &str) {
    let link = it.world.link("both", Value::Null);
    it.scan("browser", &link);
    it.reaches("open", "two-channels");
    let buttons = it.browser.value("[...document.querySelectorAll('[id^=pay-]')].map(it => it.id)");
    assert_eq!(buttons, json!(["pay-wechatpay", "pay-alipay"]));

    // Inside WeChat, the second account must also accept the payer's openid.
    for (app, drained, channel, account) in [("browser", 4, 2, first), ("wechat", 2, 4, second)] {
        it.world.admin(&format!("channel drain {drained}"));
        let link = it.world.link(app, Value::Null);
        it.scan(app, &link);
        it.tap("pay-wechatpay");
        it.confirm("68.50");
        tests::wait_until("the payment", || it.world.state(app)["state"] == "PAID");
        it.assert_paid(app, 1, channel);
        let story = done(&it.world.deployment.admin(&["explain", SHOP, &format!("{app}*1")]));
        assert!(story.contains(account), "{story}");
        it.world.admin(&format!("channel undrain {drained}"));
    }
}
