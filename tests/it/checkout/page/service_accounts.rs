//! A merchant with its own appid, before and after the console has stored its AppSecret.

use super::super::service_accounts::{APPID, MINI_PROGRAM, SECRET, TOKEN, WARNING};
use super::{Fixture, SHOP, World};
use serde_json::Value;
use tests::wait_until;

#[test]
#[ignore = "needs Chromium and ZBar: .ci/run tests"]
fn a_merchant_with_its_own_appid_is_paid_inside_wechat_once_its_secret_is_stored() {
    let mut it = Fixture::of(World::with_own_appid(|deployment| deployment));
    a_desktop_shows_wechat_pays_own_code(&mut it);
    the_page_inside_wechat_explains_what_works(&mut it);
    the_console_warns_and_takes_the_secret(&mut it);

    let code = it.world.new_code(SHOP).1;
    it.scan("wechat", &code);
    it.reaches("open", "own-appid");
    it.tap("pay-wechatpay");
    it.confirm("18.00");
    it.browser.shows("h2", "Payment successful");
    it.browser.open_tab(&format!("{}/MP_verify_{TOKEN}.txt", it.world.url));
    it.browser.shows("body", TOKEN);
    it.assert_no_errors();
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn the_form_keeps_shows_and_deletes_a_secrets_pair() {
    let mut it = Fixture::of(World::with_own_appid(|it| it));
    tests::done(&it.world.put_keys("app_secret=own.secret"));
    let console = it.browser.log_in(&it.world.deployment.login_link("admin"));
    let edit = |it: &mut Fixture| {
        it.browser.visit(&format!("merchant?mch={SHOP}"));
        it.browser.click("Enter keys: WeChat Pay");
        it.browser.shows("dialog", &format!("Stored AppSecret of {APPID}"));
        it.browser
            .value("document.querySelectorAll('dialog details').forEach(it => it.open = true)");
    };
    edit(&mut it);
    it.browser.fill("wechatpay.appids.page", MINI_PROGRAM);
    it.browser.click("Review");
    it.browser.confirm("Save", "has accepted the new keys");

    // A new secret stays with its appid, although another is first in `appids.page`.
    it.browser.visit("merchants");
    edit(&mut it);
    it.browser.fill("wechatpay.app_secret", SECRET);
    it.save_screenshot("secret-pair");
    it.browser.click("Review");
    it.browser.confirm("Save", "has accepted the new keys");
    let settings = it.world.keys()["current"]["settings"].take();
    assert!(settings["app_secret_appid"] == APPID && settings["appids.page"] == MINI_PROGRAM);
    let code = it.world.new_code(SHOP).1;
    it.scan("wechat", &code);
    it.tap("pay-wechatpay");
    it.confirm("18.00");
    it.browser.shows("h2", "Payment successful");

    it.browser.switch_to(&console);
    edit(&mut it);
    it.browser.choose("wechatpay.stored_secret", "delete");
    it.browser.click("Review");
    it.browser.confirm("Save", "has accepted the new keys");
    assert!(!it.world.keys()["current"].to_string().contains("app_secret"));
    it.assert_no_errors();
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn the_console_shows_a_rejected_secret_also_in_the_accounts_test() {
    let world = World::with_own_appid(|it| it);
    world.put_wrong_secret();
    assert_eq!(world.send_bad_code(1, SHOP), 403);
    let mut it = Fixture::of(world);
    it.browser.log_in(&it.world.deployment.login_link("admin"));
    it.browser.visit(&format!("merchant?mch={SHOP}"));
    it.browser.shows("main", "AppSecret rejected");
    it.save_screenshot("secret-rejected");
    it.browser.click("Test: WeChat Pay");
    it.browser.click("Test");
    it.browser.shows("dialog", "Failed wechat-order AppSecret:");
    it.browser.shows("dialog", "errcode 40125");
    it.assert_no_errors();
}

fn a_desktop_shows_wechat_pays_own_code(it: &mut Fixture) {
    it.browser.open_tab(&it.world.link("a", Value::Null));
    it.browser.shows("main", "Open Alipay on your phone");
    it.reaches("open", "no-secret-desktop");
    it.tap("pay-wechatpay");
    it.browser.shows("main", "Open WeChat on");
    it.reaches("waiting", "no-secret-desktop");
    let offer = it.decode();
    assert!(offer.starts_with("weixin://"), "{offer}");
    it.scan("wechat", &offer);
    it.confirm("68.50");
    wait_until("the payment", || it.world.state("a")["state"] == "PAID");
}

fn the_page_inside_wechat_explains_what_works(it: &mut Fixture) {
    let shows = |it: &mut Fixture, advice: &str| {
        let code = it.world.new_code(SHOP).1;
        it.scan("wechat", &code);
        it.browser.shows("#advice", advice);
        assert_eq!(it.browser.text("#pay-wechatpay"), "");
    };
    shows(it, "open this page in your browser");
    it.reaches("open", "no-secret-wechat");
    it.world.admin(&format!("merchant h5 {SHOP} off"));
    shows(it, "open it in Alipay");
    tests::done(&it.world.deployment.admin(&["account", SHOP, "alipay", ""]));
    shows(it, "No payment method works here");
}

fn the_console_warns_and_takes_the_secret(it: &mut Fixture) {
    let (page, deployment) = (&mut it.browser, &it.world.deployment);
    page.open_tab("about:blank");
    page.log_in(&deployment.login_link("admin"));
    page.visit(&format!("merchant?mch={SHOP}"));
    page.click("New code");
    page.fill("store", "Harbour");
    page.confirm("Create", WARNING);

    page.click("Enter keys: WeChat Pay");
    page.until("!!document.querySelector('dialog details')");
    page.value("document.querySelectorAll('dialog details').forEach(it => it.open = true)");
    page.fill("wechatpay.app_secret", SECRET);
    page.attach("wechatpay.verification_file", &deployment.file(&format!("MP_verify_{TOKEN}.txt")));
    page.click("Review");
    page.click("Save");
    wait_until("the secret is in use", || !it.world.new_code(SHOP).0.contains(WARNING));
    assert!(!it.browser.text("body").contains(SECRET));
}
