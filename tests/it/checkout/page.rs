//! Chromium pays through each flow with the simulated phone, and ZBar reads the QR codes.
//!
//! `PAYSWITCH_TEST_SHOTS=DIR` keeps a picture of every state.

mod account_sets;
mod links;
mod payers;
mod service_accounts;

use super::{OTHER, SHOP, World, code_id};
use crate::browser::Browser;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use tests::gateway::now_ms;
use tests::{Process, done};

struct Fixture {
    browser: Browser,
    phone: Process,
    world: World,
}

impl Fixture {
    fn new() -> Self {
        Self::of(World::new())
    }

    fn of(world: World) -> Self {
        let deployment = &world.deployment;
        done(&deployment.admin(&["merchant", "rename", SHOP, "Harbour Coffee"]));
        let [wechat, alipay] = ["wechatpay.toml", "alipay.toml"]
            .map(|name| format!("--wallet={}", deployment.file(name).display()));
        let args = ["phone", "--checkout", &world.url, &wechat, &alipay];
        let phone = deployment.loadgen_ready("phone.out", &args);
        let browser = Browser::open(tests::browser(), &deployment.file(""), "about:blank");
        Self { browser, phone, world }
    }

    /// Opens a text in one of the phone's apps.
    fn scan(&mut self, app: &str, text: &str) {
        let printed = self.phone.printed();
        let origin = printed.split_whitespace().skip_while(|token| *token != app).nth(1).unwrap();
        let text: String = text.bytes().map(|byte| format!("%{byte:02X}")).collect();
        self.browser.open_tab(&format!("{origin}/phone/scan?text={text}"));
    }

    #[track_caller]
    fn tap(&mut self, id: &str) {
        let control = format!("document.querySelector('#{id}:not(:disabled)')");
        self.browser.until(&format!("(it => (it?.click(), !!it))({control})"));
    }

    #[track_caller]
    fn confirm(&mut self, amount: &str) {
        self.browser.shows("#wallet-amount", amount);
        self.save_screenshot(&format!("sheet-{amount}"));
        self.tap("wallet-pay");
    }

    /// Waits for a state, which must fit a phone and a desktop.
    #[track_caller]
    fn reaches(&mut self, state: &str, picture: &str) {
        self.browser.until(&format!(
            "document.body.dataset.state == '{state}' && !document.querySelector('dialog') \
             && [...document.images].every(it => it.complete)"
        ));
        for width in [390, 1280] {
            self.browser.resize(width);
            self.browser.until(&format!("document.documentElement.scrollWidth == {width}"));
            self.save_screenshot(&format!("{state}-{picture}-{width}"));
        }
    }

    fn save_screenshot(&mut self, name: &str) {
        if let Some(dir) = std::env::var_os("PAYSWITCH_TEST_SHOTS") {
            self.browser.screenshot(&Path::new(&dir).join(format!("{name}.png")));
        }
    }

    /// The text of the QR code on the screen.
    fn decode(&mut self) -> String {
        let picture = self.world.deployment.file("screen.png");
        self.browser.screenshot(&picture);
        let options = ["--quiet", "--raw", "--nodbus", "-Sdisable", "-Sqrcode.enable"];
        let output = Command::new("zbarimg").args(options).arg(picture).output();
        done(&output.expect("ZBar is missing: `.ci/run tests` installs it")).trim().to_owned()
    }

    #[track_caller]
    fn assert_paid(&self, id: &str, ordinal: u8, channel: u8) {
        let link = self.world.state(id);
        assert!(link["state"] == "PAID" && link["payment"]["channel"] == channel, "{link}");
        assert_eq!(link["payment"]["out_trade_no"], format!("{id}*{ordinal}"));
    }

    /// The page's error responses are expected. Exceptions and blocked content are not.
    fn assert_no_errors(mut self) {
        self.browser.errors.retain(|error| !error.contains("the server responded with a status"));
        assert!(self.browser.errors.is_empty(), "{:#?}", self.browser.errors);
    }
}

#[test]
#[ignore = "needs Chromium and ZBar: .ci/run tests"]
fn links_are_paid_on_a_desktop_inside_wechat_and_in_a_phones_browser() {
    let mut it = Fixture::new();
    wechat_scans_the_desktop(&mut it);
    the_desktop_changes_wallet(&mut it);
    for (wallet, channel) in [("wechatpay", 2), ("alipay", 3)] {
        let link = it.world.link(wallet, Value::Null);
        it.scan("browser", &link);
        it.reaches("open", "phone");
        it.tap(&format!("pay-{wallet}"));
        it.confirm("68.50");
        it.reaches("paid", "phone");
        it.assert_paid(wallet, 1, channel);
        let arrival =
            it.browser.value("performance.getEntriesByType('navigation')[0].redirectCount");
        assert_eq!(arrival, 1, "the wallet returns through /back");
    }
    assert_eq!(it.world.close("alipay")["state"], "PAID");
    it.assert_no_errors();
}

fn wechat_scans_the_desktop(it: &mut Fixture) {
    let shop = format!("http://{}/ready?order=a", it.world.deployment.http_address());
    let link = it.world.link("a", json!({ "return_url": shop }));
    let desktop = it.browser.open_tab(&link);
    it.reaches("open", "desktop");
    assert_eq!(it.decode(), link);
    assert_eq!(it.browser.text(".wallet"), "", "no click can block the link");
    it.browser.value("document.querySelector('h2').id = 'first'");
    let requests = "performance.getEntriesByType('resource')";
    it.browser.until(&format!("{requests}.filter(it => it.name.endsWith('/status')).length > 1"));
    assert_eq!(it.browser.text("#first"), "Scan to pay", "a poll without news redraws nothing");
    it.browser.until(&format!("{requests}.every(it => it.name.startsWith(location.origin))"));
    it.scan("wechat", &link);
    it.reaches("open", "wechat");
    it.tap("pay-wechatpay");
    it.browser.until("!!document.querySelector('dialog[open]')");
    it.tap("wallet-leave");
    it.reaches("waiting", "wechat");
    it.tap("resume");
    it.confirm("68.50");
    tests::wait_until("the payment", || it.world.state("a")["state"] == "PAID");
    it.assert_paid("a", 1, 2);
    it.browser.switch_to(&desktop);
    it.browser.until(&format!("location.href == '{shop}'"));
    it.browser.open_tab(&link);
    it.reaches("paid", "desktop");
    assert_eq!([it.browser.text("h2"), it.browser.text("main dl")], ["Already paid", ""]);
}

fn the_desktop_changes_wallet(it: &mut Fixture) {
    let desktop = it.browser.open_tab(&it.world.link("b", Value::Null));
    it.tap("more");
    let offer = |it: &mut Fixture, wallet: &str, app: &str| {
        it.tap(&format!("pay-{wallet}"));
        if wallet == "alipay" {
            it.browser.shows("main", "can take several minutes");
            it.tap("proceed");
        }
        it.browser.shows("main", &format!("Open {app} on"));
        it.reaches("waiting", &format!("desktop-{wallet}"));
        it.decode()
    };
    let abandoned = offer(it, "wechatpay", "WeChat");
    it.tap("change");
    let current = offer(it, "alipay", "Alipay");
    // Alipay cannot close an order that nobody has scanned, so it can still be paid.
    it.tap("change");
    it.tap("proceed");
    it.browser.shows("main", "Time left");
    it.reaches("closing", "desktop");
    // The order lasts three minutes. Alipay's wait adds over two, and UnionPay's over five.
    let left = it.browser.text("#left");
    assert!(left.split(':').next().unwrap().parse::<u32>().unwrap() <= 5, "{left}");
    it.scan("wechat", &abandoned);
    it.browser.until("!!document.querySelector('dialog[open]')");
    assert_eq!(it.browser.text("#wallet-pay"), "");
    it.scan("alipay", &current);
    it.confirm("68.50");
    it.browser.switch_to(&desktop);
    it.reaches("paid", "late");
    it.assert_paid("b", 2, 3);
}

#[test]
#[ignore = "needs Chromium and ZBar: .ci/run tests"]
fn a_printed_code_is_paid_inside_alipay_and_dead_ends_are_explained() {
    let mut it = Fixture::of(World::with(|it| it.set("checkout.icp", "京ICP备12345678号-1")));
    let brief = it.world.link("brief", json!({ "time_expire": now_ms() + 5_000 }));
    let code = alipay_scans_the_poster(&mut it);

    let markup = "</script><img src=x>{data}$&";
    let link = it.world.link("a", json!({ "subject": markup }));
    it.scan("browser", &link);
    it.browser.shows(".subject", markup);
    it.world.admin("channel drain 2");
    it.browser.value("document.querySelector('#pay-wechatpay').click()");
    it.browser.shows("#pay-wechatpay:disabled", "Temporarily unavailable");
    it.browser.shows("#pay-alipay:enabled", "Alipay");
    it.reaches("open", "wallet-down-phone");
    it.scan("wechat", &link);
    it.browser.shows(".notice", "To pay with Alipay");
    it.reaches("open", "wallet-down-wechat");

    it.world.close("a");
    it.browser.open_tab(&link);
    it.reaches("cancelled", "desktop");
    let (unopened, mut payer) = (it.world.link("b", Value::Null), it.world.payer(1));
    payer.pay(&unopened, r#"{"wallet":"alipay"}"#);
    tests::wait_until("the offer", || payer.status(&unopened)["offer"].is_object());
    tests::Caller::new(&it.world.deployment).impatient().post(&format!("/v1/links/{SHOP}/b/close"));
    it.browser.open_tab(&unopened);
    it.browser.shows("[data-state=closing] h2", "was cancelled");
    let unpayable = it.world.admin(&format!("merchant code create {OTHER}"));
    it.world.admin(&format!("account {OTHER} wechatpay "));
    it.scan("wechat", &unpayable);
    it.browser.shows("#advice", "No payment method");
    it.browser.open_tab(&brief);
    it.reaches("expired", "desktop");
    it.scan("alipay", &format!("{code}?new"));
    it.browser.fill("amount", "1");
    it.world.admin(&format!("merchant code revoke {SHOP} {}", code_id(&code)));
    it.browser.press("Enter");
    it.tap("proceed");
    it.reaches("revoked", "alipay");
    it.scan("wechat", &code);
    it.reaches("revoked", "scan");
    it.browser.shows("footer a", "京ICP备12345678号-1");
    it.assert_no_errors();
}

/// Returns the code's URL.
fn alipay_scans_the_poster(it: &mut Fixture) -> String {
    let poster = it.world.deployment.path("code.svg");
    let options = format!("--store 望京店 --max-amount 100000 --svg {poster}");
    let code = it.world.admin(&format!("merchant code create {SHOP} {options}"));
    it.browser.open_tab(&format!("file://{poster}"));
    it.browser.until("document.readyState == 'complete' && !!document.querySelector('path')");
    assert_eq!(it.decode(), code);
    it.save_screenshot("poster");

    it.scan("alipay", &code);
    it.tap("language");
    it.reaches("open", "alipay");
    for (typed, message) in
        [("1,250", "逗号含义不明"), ("HK$12", "币种须为 CNY"), ("1000.01", "¥1,000.00")]
    {
        it.browser.fill("amount", typed);
        it.tap("pay-alipay");
        it.browser.shows("#error", message);
    }
    it.reaches("open", "wrong-amount");
    it.browser.fill("amount", "１２，５");
    it.tap("pay-alipay");
    it.confirm("12.50");
    tests::wait_until("the wallet's receipt", || {
        it.browser.text("#wallet-result") == "Paid" || it.browser.text("#wallet-amount").is_empty()
    });
    it.scan("alipay", &code);
    it.browser.shows("#previous", "You already paid ¥12.50");
    it.reaches("open", "scanned-again");
    it.tap("view");
    it.reaches("paid", "scanned-again");
    it.browser.shows("main", "¥12.50");
    it.tap("again");
    it.reaches("open", "again");
    code
}
