//! Forms show what will apply, and change only what their user has changed.

use serde_json::Value;
use tests::{Caller, Deployment, Provider, done, wait_until};

use crate::browser::Browser;

fn console(deployment: &Deployment) -> Browser {
    let mut page = Browser::open(tests::browser(), &deployment.file(""), "about:blank");
    page.log_in(&deployment.login_link("admin"));
    page
}

fn admin(deployment: &Deployment, line: &str) -> Value {
    done(&deployment.run(&format!("admin --json {line}"))).parse().unwrap_or_default()
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn each_operator_confirms_an_odd_amount() {
    let deployment = Deployment::init(1);
    let plan = deployment.file("channel.plan");
    std::fs::write(&plan, "--wrong-amount=100%\n").unwrap();
    let channel = deployment.channel(&["--plan", plan.to_str().unwrap()]);
    let _site = deployment.serve();
    let caller = Caller::new(&deployment);
    caller
        .pay("odd", serde_json::json!({ "amount": 444_444, "method": "QR_CODE", "scene": "WEB" }));
    wait_until("MANUAL", || caller.send("GET", "odd", "").json()["state"] == "MANUAL");
    channel.replan(&plan, "--drop-request=100%\n");

    let mut page = console(&deployment);
    for (operator, outcome) in [("admin", "Nothing is decided yet"), ("admin-2", "Decided")] {
        page.log_in(&deployment.login_link(operator));
        page.visit("decide");
        page.click("Decide");
        page.click("The money moved");
        page.fill("note", "T-1");
        page.until("document.querySelector('[name=amount]').value == ''");
        for usual in ["4444.44", "4444.45"] {
            page.fill("amount", usual);
            page.until("!document.querySelector('[name=confirmed]')");
        }
        // The first tick does not hold for the second amount.
        for (typed, shown) in [("444444", "444,444.00 CNY"), ("4000", "4,000.00 CNY")] {
            page.fill("amount", typed);
            page.click("Review");
            page.shows("dialog", "Tick this box");
            page.shows("dialog dl", "4,444.44 CNY Reported by the provider 4,444.45 CNY");
            page.shows("dialog dl", shown);
            page.value("document.querySelector('[name=confirmed]').click()");
        }
        page.click("Review");
        page.confirm("Send my decision", outcome);
    }
    assert_eq!(page.errors, Vec::<String>::new());
}

/// The keys file keeps only the partner's account. Returns the merchant's and the partner's ID.
fn with_stored_keys(deployment: &Deployment, wallet: &tests::Wallet) -> [String; 2] {
    deployment.receive_callbacks();
    wallet.keys().set("oauth_api", &*wallet.url);
    let keys = deployment.read("channels/wechat.toml");
    let parts = Vec::from_iter(keys.split("[[accounts]]"));
    deployment.write("channels/wechat.toml", &format!("{}[[accounts]]{}", parts[0], parts[2]));
    deployment.connect(wallet, "order");
    deployment.route(["QR_CODE"], [2]);
    [0, 1].map(|at| wallet.simulator().text(&format!("accounts[{at}].mchid")))
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn keys_keep_a_colleagues_change_and_are_ignored_beside_a_keys_file() {
    const IGNORED: &str = "are ignored until it is removed from that file";
    let deployment = &Deployment::init(1);
    let wallet = deployment.wallet(Provider::WeChat, "");
    let [own, partner] = with_stored_keys(deployment, &wallet);
    let _site = deployment.serve();
    let put = |fields: &str| admin(deployment, &format!("keys put wechatpay {own} {fields}"));
    put("certificate=channels/apiclient_cert.pem key=channels/apiclient_key.pem \
         api_key=channels/apiclient_apiv3.key appids.app=wxold");
    admin(deployment, &format!("merchant create tea --account wechatpay={own}"));
    let mut page = console(deployment);
    page.visit("merchant?mch=tea");
    page.click("Enter keys: WeChat Pay");
    page.click("Review");
    page.shows("dialog .told", "You have changed nothing");
    put("appids.app=wxcolleague");
    page.value("document.querySelectorAll('dialog details').forEach(it => it.open = true)");
    page.fill("wechatpay.appids.h5", "wxmine");
    page.click("Review");
    page.shows("dialog .told", "appids of H5: – → wxmine");
    page.confirm("Save", "has accepted the new keys");
    let keys = admin(deployment, &format!("keys show wechatpay {own}"));
    let settings = &keys["current"]["settings"];
    assert_eq!([&settings["appids.app"], &settings["appids.h5"]], ["wxcolleague", "wxmine"]);

    let sub = wallet.simulator().text("accounts[1].subs[0].mchid");
    admin(deployment, &format!("merchant create cake --account wechatpay={partner}/{sub}"));
    page.visit("merchant?mch=cake");
    page.click("Enter keys: WeChat Pay");
    page.choose("wechatpay.mode", "certificates");
    page.attach("wechatpay.certificate", &deployment.file("channels/partner_cert.pem"));
    page.attach("wechatpay.key", &deployment.file("channels/partner_key.pem"));
    page.fill("wechatpay.api_key", deployment.read("channels/partner_apiv3.key").trim());
    page.click("Review");
    page.shows("dialog .told", IGNORED);
    page.confirm("Save", IGNORED);
    page.shows(".account", IGNORED);
    assert!(!page.text(".account").contains("take over"));
    assert_eq!(page.errors, Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn an_open_form_restores_no_name_and_no_role() {
    let deployment = &Deployment::init(1);
    let _site = deployment.serve();
    admin(deployment, "staff set mei --role finance");
    let mut page = console(deployment);
    page.visit("staff");
    page.click("Change: mei");
    admin(deployment, "staff set mei --role viewer");
    page.click("Submit");
    page.shows("dialog .told", "mei has a role or limits that this form does not show");
    page.click("Cancel");

    page.visit("merchant?mch=M000001");
    page.click("Rename");
    admin(deployment, "merchant rename M000001 Colleague");
    page.click("Save");
    page.shows("dialog .told", "You have changed nothing");
    page.shows("h1", "Colleague");
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn forms_show_the_defaults_that_apply() {
    let deployment = &Deployment::init(1);
    deployment.set("admin.checkout_url", "http://127.0.0.1:1").set("books.utc_offset", "+09:00");
    let wallet = deployment.wallet_for_codes();
    let _site = deployment.serve();
    admin(deployment, &format!("account M000001 alipay {}", wallet.account(0)));
    let mut page = console(deployment);
    page.visit("merchants");
    page.click("New merchant");
    page.until("document.querySelector('[name=utc_offset]').placeholder == '+09:00 if empty'");
    page.click("Cancel");

    page.visit("merchant?mch=M000001");
    page.click("New code");
    page.shows("dialog", "Maximum (5,000.00 CNY if empty)");
    page.fill("store", "East");
    page.confirm("Create", "The new code");
    page.shows("[aria-label='Collection codes']", "up to 5,000.00 CNY");

    page.click("Change: Payments per minute");
    page.fill("value", "77");
    page.click("Review");
    page.shows("dialog .told", "The change does not expire");
    page.click("Cancel");

    // A date in another year has that year, also on a day like today.
    let in_a_year = "new Date().setFullYear(new Date().getFullYear() + 1)";
    page.value(&format!(
        "void load_module('format').then(it => window.shown = it.minute({in_a_year}))"
    ));
    page.until("window.shown?.includes(new Date().getFullYear() + 1) == true");
}
