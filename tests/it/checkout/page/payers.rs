//! Who sees success, and how payers continue when a wallet fails. Each app has its own cookies.

use super::super::WECHAT;
use super::{Fixture, SHOP, World};
use serde_json::{Value, json};
use tests::wait_until;

impl Fixture {
    fn code(&self) -> String {
        self.world.admin(&format!("merchant code create {SHOP} --store 望京店 --amount 1800"))
    }

    /// The URL that forwarding the page would share.
    fn address(&mut self) -> String {
        let path = self.browser.value("location.pathname + location.search");
        format!("{}{}", self.world.url, path.as_str().unwrap())
    }

    fn plan_wechat(&self, options: &str) {
        self.world.wallets[0].replan(&format!("--manual-payers\n{options}\n"));
    }

    /// The transaction ID on the success screen.
    #[track_caller]
    fn receipt(&mut self) -> String {
        self.browser.shows("h2", "Payment successful");
        self.browser.text("main dl div:last-child dd")
    }

    /// The wallet never opens the order, so Alipay cannot close it.
    fn keep_wallet_closed(&mut self) {
        self.browser.value(
            "navigation.addEventListener('navigate', \
             it => it.destination.url.includes('/phone/') && it.preventDefault())",
        );
    }

    /// Simulates the payer's return from another app.
    fn wake(&mut self) {
        self.browser.value("document.dispatchEvent(new Event('visibilitychange'))");
    }
}

#[test]
#[ignore = "needs Chromium and ZBar: .ci/run tests"]
fn everybody_pays_a_forwarded_code_and_nobody_waits_to_start_over() {
    let mut it = Fixture::new();
    let code = it.code();
    it.scan("wechat", &code);
    it.reaches("open", "code");
    let before = it.address();
    it.tap("pay-wechatpay");
    it.confirm("18.00");
    let first = it.receipt();
    let after = it.address();
    for address in [&after, &before] {
        it.scan("browser", address);
        it.reaches("open", "forwarded");
        assert!(address.starts_with(&code) && it.browser.text("#previous").is_empty(), "{address}");
    }
    it.tap("pay-alipay");
    it.browser.shows("#wallet-amount", "18.00");
    it.tap("wallet-leave");
    it.reaches("waiting", "left-alipay");
    let arrival = it.browser.value("performance.getEntriesByType('navigation')[0].redirectCount");
    assert_eq!(arrival, 1, "quit_url leads through /back");
    it.tap("resume");
    it.confirm("18.00");
    assert_ne!(it.receipt(), first);
    it.browser.shows("main dl", "Store 望京店 Time 20");
    it.reaches("paid", "receipt");

    it.browser.open_tab(&code);
    it.reaches("open", "code-desktop");
    assert_eq!(it.decode(), code);
    starting_over_shows_a_form_at_once(&mut it, &code);
    it.assert_no_errors();
}

fn starting_over_shows_a_form_at_once(it: &mut Fixture, code: &str) {
    it.scan("alipay", code);
    it.reaches("open", "code-alipay");
    it.keep_wallet_closed();
    it.tap("pay-alipay");
    it.browser.shows("#resume", "Alipay");
    it.tap("change");
    it.browser.shows("#previous", "¥18.00 is not confirmed");
    it.scan("alipay", code);
    it.tap("pay-alipay");
    it.browser.shows("h2", "Make another payment?");
    it.reaches("open", "pay-again");
    it.tap("proceed");
    it.browser.shows("#wallet-amount", "18.00");
}

#[test]
#[ignore = "needs Chromium and ZBar: .ci/run tests"]
fn a_failed_bridge_and_a_lost_callback_do_not_stall_the_payer() {
    // Without the callback, only the page can cause a query.
    let mut it = Fixture::of(World::with(|it| it.set("channels[1].payer_plan_ms", [600_000])));
    it.plan_wechat("--notice-lost=100%");
    let link = it.world.link("a", Value::Null);
    it.scan("wechat", &link);
    it.browser.until("!!(window.kept = window.WeixinJSBridge) && delete window.WeixinJSBridge");
    it.tap("pay-wechatpay");
    it.browser.shows("#error", "cannot open in this window");
    it.reaches("open", "no-bridge");
    assert_eq!(it.decode(), link);
    assert!(it.world.state("a")["payment"].is_null());

    it.browser.value("window.WeixinJSBridge = kept");
    for button in ["pay-wechatpay", "wallet-decline", "wallet-leave"] {
        it.tap(button);
    }
    it.browser.shows("#error", "get_brand_wcpay_request:fail");
    it.reaches("waiting", "bridge-failed");
    it.tap("resume");
    it.confirm("68.50");
    let shown = it.receipt();
    assert_eq!(it.world.state("a")["payment"]["transaction_id"], shown);

    let refund = json!({ "amount": 6_850, "currency": "CNY" });
    it.world.api("PUT", &format!("payments/{SHOP}/a*1/refunds/r"), &refund);
    wait_until("the receipt shows the refund", || {
        it.wake();
        std::thread::sleep(std::time::Duration::from_millis(200));
        it.browser.text("h2") == "Refunded"
    });
    it.browser.shows("main dl", "Refunded ¥68.50");
    it.reaches("paid", "refunded");
    it.assert_no_errors();
}

#[test]
#[ignore = "needs Chromium and ZBar: .ci/run tests"]
fn h5_is_not_offered_after_a_permanent_decline_or_when_switched_off() {
    let mut it = Fixture::new();
    it.plan_wechat(&format!("--blocked={}", it.world.wallets[0].account(0)));
    let link = it.world.link("a", Value::Null);
    it.scan("browser", &link);
    it.tap("pay-wechatpay");
    it.browser.shows("#pay-wechatpay:disabled", "Not available here");
    it.browser.shows("#error", "Nothing was charged");
    it.reaches("open", "withdrawn");
    it.scan("browser", &link);
    it.browser.shows("#pay-wechatpay:disabled", "Not available here");
    // A tab from before the decline still has the button.
    it.browser.value(&format!(
        "fetch(location.pathname + '/pay', {{ method: 'POST', body: '{WECHAT}' }})\
         .then(it => it.json()).then(it => window.rejected = it.error)"
    ));
    it.browser.until("window.rejected == 'withdrawn'");
    it.tap("pay-alipay");
    it.confirm("68.50");
    it.receipt();
    it.assert_paid("a", 2, 3);

    for (change, offered) in [("off", ""), ("on --wallet alipay", "pay-alipay")] {
        it.world.admin(&format!("merchant h5 {SHOP} {change}"));
        // No server has cached a new code's profile.
        let code = it.code();
        it.scan("browser", &code);
        it.reaches("open", &format!("without-h5-{offered}"));
        let buttons = "[...document.querySelectorAll('main button')].map(it => it.id).join()";
        assert_eq!(it.browser.value(buttons), offered);
        assert_eq!(it.decode(), code);
        it.scan("wechat", &code);
        it.browser.shows("#pay-wechatpay:enabled", "WeChat Pay");
    }
    it.assert_no_errors();
}

#[test]
#[ignore = "needs Chromium and ZBar: .ci/run tests"]
fn payers_are_warned_reminded_and_told_what_the_page_saw() {
    let mut it = Fixture::new();
    a_desktop_sees_the_payment(&mut it);
    a_reminder_outlasts_a_cancelled_purchase(&mut it);

    let link = it.world.link("slow", Value::Null);
    it.scan("browser", &link);
    it.reaches("open", "phone");
    it.browser.value("window.real = fetch; window.fetch = () => Promise.reject(new Error())");
    it.tap("pay-alipay");
    it.browser.shows("#error", "do not pay again");
    it.browser.value("void (window.fetch = real)");
    it.browser.shows("#error", "was interrupted");

    it.keep_wallet_closed();
    it.tap("pay-alipay");
    it.browser.shows("#resume", "Alipay");
    it.tap("change");
    it.browser.shows("main", "wait several minutes");
    it.reaches("waiting", "warning");
    it.tap("keep");
    it.browser.shows("#resume", "Alipay");
    // Without another wallet, starting over would gain nothing.
    it.world.admin(&format!("account {SHOP} wechatpay "));
    it.browser.until("!!document.querySelector('#resume') && !document.querySelector('#change')");
    it.assert_no_errors();
}

fn a_desktop_sees_the_payment(it: &mut Fixture) {
    let link = it.world.link("seen", Value::Null);
    let desktop = it.browser.open_tab(&link);
    it.reaches("open", "desktop");
    it.scan("wechat", &link);
    it.tap("pay-wechatpay");
    it.confirm("68.50");
    it.receipt();
    it.browser.switch_to(&desktop);
    it.browser.shows("h2", "Payment received");
    it.reaches("paid", "received");
    it.browser.value("location.reload()");
    it.browser.shows("h2", "Already paid");
}

fn a_reminder_outlasts_a_cancelled_purchase(it: &mut Fixture) {
    let code = it.code();
    it.scan("wechat", &code);
    it.tap("pay-wechatpay");
    it.confirm("18.00");
    let receipt = it.receipt();
    it.tap("again");
    it.browser.shows("#previous", "You already paid");
    for button in ["pay-wechatpay", "proceed"] {
        it.tap(button);
    }
    it.browser.shows("#wallet-amount", "18.00");
    for button in ["wallet-leave", "change"] {
        it.tap(button);
    }
    it.browser.shows("#previous1", "You already paid ¥18.00");
    it.reaches("open", "reminded");
    it.tap("view1");
    it.browser.shows("main dl", &receipt);
    assert!(it.address().starts_with(&code), "forwarding the page shares only the code");

    let data = "JSON.parse(document.getElementById('data').textContent)";
    let older = it.browser.value(&format!("{data}.path"));
    it.tap("again");
    it.browser.shows("#previous1", "You already paid");
    for button in ["pay-wechatpay", "proceed"] {
        it.tap(button);
    }
    it.confirm("18.00");
    it.receipt();
    let newer = it.browser.value(&format!("{data}.path"));
    let poll = format!("fetch({older} + '/status').then(it => it.json())");
    it.browser.value(&format!("void {poll}.then(it => window.older = it)"));
    it.browser.until("window.older?.own && older.state == 'paid'");
    it.tap("again");
    it.browser.shows("#previous", "You already paid");
    assert_eq!(it.browser.value(&format!("{data}.status.last_paid.path")), newer);
}
