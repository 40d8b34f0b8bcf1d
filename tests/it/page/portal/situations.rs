//! Shared tabs, refunds that wait, limited browsers and files, in the portal and the console.

use super::{SHOP, SPY, Shop, start};
use crate::page::desk::story_of;
use serde_json::{Value, json};
use tests::wait_until;

/// As in an Android WebView inside WeChat. `copied` gets what the page copies.
const LIMITED_BROWSER: &str = "
    Object.defineProperty(window, 'localStorage', { value: null });
    Object.defineProperty(window, 'sessionStorage', { get() { throw new DOMException('denied'); } });
    Object.defineProperty(navigator, 'userAgent', { value: 'MicroMessenger' });
    Object.defineProperty(navigator, 'clipboard', { value: undefined });
    delete Crypto.prototype.randomUUID;
    document.execCommand = () => !!(window.copied = document.querySelector('textarea').value);";
const SOMEBODY_ELSE: &str = "Somebody else has tried to refund this payment here.";

impl Shop {
    fn enter_as(&mut self, who: &str) {
        self.load(&format!("location = '{}/{who}'", self.platform));
        self.page.shows("header", "Payments");
    }

    /// Logs in to the console in the present tab.
    fn work_as(&mut self, who: &str) {
        self.page.value(&format!("location = {:?}", self.cluster.deployment.login_link(who)));
        self.page.shows(".who", &format!("{who} until"));
    }

    /// Checks that the user is warned, and cannot send the other's refund.
    #[track_caller]
    fn assert_is_only_warned(&mut self) {
        self.page.shows("main", SOMEBODY_ELSE);
        assert!(!self.page.text("main").contains("Send again"));
    }

    fn pay_by_wallet(&self, id: &str) -> Value {
        self.caller.pay(id, json!({ "method": "QR_CODE", "scene": "WEB" }))
    }

    /// Opens a payment's screen until the books have what it shall show.
    fn open_until(&mut self, view: &str, text: &str) {
        wait_until(text, || {
            self.page.visit(view);
            self.page.text("main").contains(text)
        });
    }
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn only_its_user_resumes_a_refund_whose_session_has_ended() {
    let (mut shop, _wallet, _processes) = start();
    shop.page.shows(".who", "li.na");
    shop.page.value(SPY);
    shop.page.visit("payment?id=coffee");
    shop.review_refund("1.00");
    shop.cluster.admin(1, &["merchant", "token", "revoke", SHOP, &shop.token]);
    shop.page.click("Confirm the refund");
    shop.page.shows("main", "Your session has ended");
    let id = shop.page.value("posts.at(-1).out_refund_no");
    shop.enter_as("colleague");
    shop.page.visit("payment?id=coffee");
    shop.assert_is_only_warned();
    shop.enter_as("again");
    shop.page.visit("payment?id=coffee");
    shop.page.click("Send again");
    assert_eq!(shop.assert_refunded("coffee", 100)[0]["out_refund_no"], id);

    shop.work_as("admin");
    shop.page.visit(&story_of("coffee"));
    shop.page.value(
        "(real => { window.fetch = async (path, options) => {
            if (path != '/v1/refund') return real(path, options);
            Object.assign(window, { fetch: real, sent: JSON.parse(options.body) });
            return Response.json({ error: { code: 'session_ended' } }, { status: 401 });
        } })(fetch)",
    );
    shop.page.click("Refund");
    shop.page.fill("amount", "2");
    shop.page.click("Review");
    shop.page.click("Confirm the refund");
    shop.page.shows("main", "Your session has ended");
    let id = shop.page.value("sent.out_refund_no");
    shop.work_as("admin-2");
    shop.assert_is_only_warned();
    shop.work_as("admin");
    shop.page.click("Send again");
    shop.page.confirm("Confirm the refund", "The refund is accepted.");
    assert_eq!(shop.assert_refunded("coffee", 300)[1]["out_refund_no"], id);
    shop.page.until("!document.querySelector('main').innerText.includes('Send again')");
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn what_waits_or_has_failed_shows_its_cause_and_the_next_step() {
    let (mut shop, wallet, _processes) = start();
    shop.cluster.deployment.wait_providers();
    wallet.replan("--payer-after=1s\n--refund-unfunded=3600s\n");
    shop.pay_by_wallet("poor");
    shop.caller.ends("poor", "PAID");
    shop.page.shows(".who", "li.na");
    shop.open_until("payment?id=poor", "Receipt");
    shop.review_refund("3.00");
    shop.page.click("Confirm the refund");
    shop.page.shows("dialog > .told", "¥3.00 is requested, but not complete yet");
    shop.page.click("Close");
    shop.page.shows("main", "Refund ¥3.00 Your balance at the wallet is too low. Top it up");
    shop.assert_is_tidy();
    shop.open_until("operations", "Processing");

    shop.page.value(SPY);
    shop.page.value(
        "window.intercept = async (path, options) => {
            if (!path.includes('state=FAILED')) return real(path, options);
            const { lines } = await (await real('/m/api/payments?state=open', options)).json();
            const failure = { state: 'FAILED', reason: 'INSUFFICIENT_FUNDS', at: 1 };
            return Response.json({ lines: lines.map(it => ({ ...it, ...failure })) });
        }",
    );
    shop.page.visit("operations");
    shop.page.shows(".rows", "poor Failed Insufficient funds");

    wallet.replan("--payer-after=1s\n--payer-never=100%\n--refund-unfunded=3600s\n");
    shop.pay_by_wallet("slow");
    shop.open_until("payment?id=slow", "The customer has not paid yet.");
    // The shop's zone depends on the hour of the run. This time is on 4 March in all of them.
    shop.page.value(
        "window.intercept = (path, options) => path.endsWith('/advice')
            ? Response.json({ cause: 'NO_ACCEPTANCE', executes_by: Date.parse('2099-03-04T11:30Z') })
            : real(path, options)",
    );
    shop.page.click("Refresh");
    shop.page.shows("main", "this renewal. The wallet may charge this renewal until 4 Mar 2099");

    shop.work_as("admin");
    shop.page.visit(&story_of("poor"));
    shop.page.shows("main", "Refund of 3.00 CNY The merchant's balance at the provider is too low");
    shop.page.click("中文");
    shop.page.shows("main", "余额不足以退款，请充值");
    assert_eq!(shop.page.errors, Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn the_pages_need_no_storage_clipboard_or_hover() {
    let (mut shop, _wallet, _processes) = start();
    shop.page.shows(".who", "li.na");
    shop.page.run_first(LIMITED_BROWSER);
    shop.enter_as("again");
    shop.page.tap(".plot div[title*='00 ¥1,2']");
    let shown = "getComputedStyle(document.activeElement, '::after').content";
    shop.page.until(&format!("{shown}.includes(':00 ¥1,2')"));
    shop.page.visit("payment?id=coffee");
    shop.review_refund("1.00");
    shop.page.confirm("Confirm the refund", "¥1.00");
    shop.assert_refunded("coffee", 100);

    let created = shop.cluster.admin(1, &["merchant", "portal-link", "create", SHOP]);
    let link = created.lines().last().unwrap();
    shop.page.value(&format!("location = {link:?}"));
    shop.page.shows(".who", "View only");
    shop.page.visit("payments");
    shop.page.click("Export");
    shop.page.shows("main", "WeChat may not save files.");
    shop.page.click("Copy link");
    shop.page.shows("main", "Copied");
    assert_eq!(shop.page.value("[copied, location.hash]"), json!([link, "#/payments"]));
    shop.page.click("中文");
    shop.page.shows("h1", "交易明细");
    assert_eq!(shop.page.value("history.state"), Value::Null, "the session has left the history");
    shop.load("location.reload()");
    shop.page.shows("main", "If you came from WeChat, go back");
    shop.page.shows("main", "open your original link again");

    shop.work_as("admin");
    shop.page.visit(&story_of("coffee"));
    shop.page.click("Copy coffee");
    shop.page.until("window.copied == 'coffee'");
    shop.page.click("Log out");
    shop.page.shows("h1", "You have logged out");
    assert_eq!(shop.page.errors, Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn exports_and_statements_are_spreadsheets_in_english_too() {
    let (mut shop, _wallet, _processes) = start();
    let tags = json!({ "store": "Harbour", "checkout": "1" });
    let order = json!({ "method": "WALLET", "scene": "APP", "payer_token": "tok_1", "tags": tags });
    shop.caller.pay("JAN-08", order);
    shop.page.shows(".who", "li.na");
    shop.open_until("payments?view=paid&from=2020-01-01&to=2099-01-01", "JAN-08");
    shop.page.click("Export");
    let file = shop.saved(&format!("{SHOP}_2020-01-01_2099-01-01.csv"));
    for part in [",Scene,Link ID\r\n", ",Payment,Paid,\"Harbour\",", ",CNY,12.50,", "\"'JAN-08\""] {
        assert!(file.contains(part), "{part}: {file}");
    }

    shop.page.value(SPY);
    shop.page.value(
        "window.intercept = () => {
            const month = new Date().toISOString().slice(0, 7), day = `${month}-01`;
            const total = { payments: 9, paid: 1234567890, refunds: 1, refunded: 123456789,
                discounts: null, fees: 7407407, net: 1103703694 };
            const rows = [{ ...total, day, provider: 'wechatpay' }];
            return Response.json({ from: day, to: day, complete: false,
                incomplete_days: [{ day, provider: 'alipay' }],
                currencies: [{ currency: 'HKD', total, rows }] });
        }",
    );
    let month = &books::Day::of(tests::gateway::now_ms()).to_string()[..7];
    shop.page.resize(320);
    shop.page.visit(&format!("statement?month={month}"));
    shop.page.shows(".order", &format!("Period {month}-01"));
    let boxes = "[...document.querySelectorAll('html, .card, .table, td')]";
    let wide =
        format!("{boxes}.filter(it => it.scrollWidth > it.clientWidth).map(it => it.innerText)");
    assert_eq!(shop.page.value(&format!("[innerWidth, {wide}]")), json!([320, []]));
    shop.page.click("Export");
    let file = shop.saved(&format!("statement_{SHOP}_{month}.csv"));
    let rows = Vec::from_iter(file.lines());
    let start = format!("{month}-01,\"{SHOP}\"");
    assert!(rows[0].starts_with("\u{feff}\"Day\",\"Merchant ID\",\"Wallet\","), "{file}");
    assert_eq!(
        rows[1..],
        [
            format!("{start},\"WeChat Pay\",HKD,9,12345678.90,1,1234567.89,,74074.07,11037036.94,"),
            format!("{start},\"Alipay\",,,,,,,,,\"The bill is missing or not final\""),
        ]
    );
}
