//! The merchants' portal in a phone's browser, on three sites.

mod situations;

use super::desk::{MARKUP, ORDER};
use crate::browser::Browser;
use crate::stores::{add_checkout, avoid_midnight};
use books::KeySet;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use tempfile::TempDir;
use tests::cluster::Cluster;
use tests::{Caller, Process, Wallet, browser, wait_until};

const SHOP: &str = "M000001";

/// Records the page's requests, and lets `window.intercept` respond to them instead of the server.
const SPY: &str = "(real => {
    Object.assign(window, { real, posts: [], reads: 0, most_reads: 0 });
    window.fetch = async (path, options) => {
        if (options.body) posts.push(JSON.parse(options.body));
        else most_reads = Math.max(most_reads, ++reads);
        try {
            return await (window.intercept ?? real)(path, options);
        } finally {
            if (!options.body) reads -= 1;
        }
    };
})(fetch.bind(window))";

struct Shop {
    page: Browser,
    cluster: Cluster,
    caller: Caller,
    /// The platform's origin.
    platform: String,
    /// The API token that issues the first session.
    token: String,
    downloads: TempDir,
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn an_owner_goes_from_the_platform_to_a_refund_a_receipt_and_a_new_code() {
    let (mut shop, _wallet, _processes) = start();

    today_has_the_sums(&mut shop);
    a_double_click_refunds_once(&mut shop);
    the_receipt_is_signed(&mut shop);
    a_code_is_replaced(&mut shop);
    reports_name_the_user(&mut shop);
    assert_eq!(shop.page.errors, Vec::<String>::new());

    an_unknown_outcome_keeps_its_refund_id(&mut shop);
    a_colleagues_refund_stops_this_one(&mut shop);
    a_site_without_scenes_keeps_the_other_breakdowns(&mut shop);
    reads_take_turns_and_outlast_overload(&mut shop);
    a_statement_outlasts_an_outage(&mut shop);
    a_rejected_copy_does_not_deny_the_refund(&mut shop);
    an_ended_session_leads_back_to_the_platform(&mut shop);
    a_clerk_and_a_link_are_offered_only_their_rights(&mut shop);
    shop.page.errors.retain(|error| !error.contains("responded with a status of 40"));
    assert_eq!(shop.page.errors, Vec::<String>::new());
}

fn start() -> (Shop, Wallet, [Process; 2]) {
    let cluster = Cluster::init(3, 2);
    add_checkout(&cluster.deployment, "http.toml");
    cluster.deployment.write("portal.key", &"6".repeat(64));
    cluster.deployment.settings("http.toml").set("checkout.portal_key", "portal.key");
    let wallet = cluster.deployment.wallet_for_codes();
    let (cluster, channel) = cluster.serve();
    cluster.admin(1, &["account", SHOP, "alipay", &wallet.account(0)]);
    let server = cluster.deployment.api_server();
    (Shop::open(cluster), wallet, [channel, server])
}

/// Redirects the browser to a new session, as a platform does for a user who is logged in.
fn redirect(mut stream: &TcpStream, origin: &str, first: &Caller, later: &Caller) -> Option<()> {
    let head = BufReader::new(stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty());
    let owner = json!({
        "user": "li.na", "refund_limits": { "CNY": 50_000 }, "codes": true,
        "return_url": format!("{origin}/again"),
    });
    let (issuer, request) = match Vec::from_iter(head).first()?.split(' ').nth(1)? {
        "/owner" => (first, owner),
        "/again" => (later, owner),
        "/colleague" => (later, json!({ "user": "zhao", "refund_limits": { "CNY": 50_000 } })),
        "/clerk" => (later, json!({ "user": "wang", "store": "望京店" })),
        _ => return None,
    };
    let issued = issuer.call("POST", &format!("/v1/portal-sessions/{SHOP}"), &request).json();
    let url = issued["url"].as_str().unwrap_or_else(|| panic!("{issued}"));
    write!(stream, "HTTP/1.1 303 See Other\r\nlocation: {url}\r\ncontent-length: 0\r\n\r\n").ok()
}

fn start_platform(first: Caller, later: Caller) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    let own = (origin.clone(), first, later);
    std::thread::spawn(move || {
        // Chromium opens connections on which it may never send.
        for stream in listener.incoming().flatten() {
            let (origin, first, later) = own.clone();
            std::thread::spawn(move || redirect(&stream, &origin, &first, &later));
        }
    });
    origin
}

impl Shop {
    fn open(cluster: Cluster) -> Self {
        let caller = Caller::new(&cluster.deployment);
        avoid_midnight(&cluster.deployment);
        cluster.admin(1, &["merchant", "rename", SHOP, MARKUP]);
        for (id, amount, currency, store) in [
            (ORDER, 123_450, "CNY", MARKUP),
            ("coffee", 2_580, "CNY", "望京店"),
            ("abroad", 700, "USD", "望京店"),
        ] {
            let order = tests::caller::payment(json!({
                "amount": amount, "currency": currency, "method": "WALLET", "scene": "APP",
                "payer_token": "tok_1", "tags": { "store": store, "subject": MARKUP },
            }));
            wait_until(id, || caller.put(id, &order)["state"] == "PAID");
            wait_until(id, || caller.send("GET", &format!("{id}/receipt"), "").status == 200);
        }
        let created = cluster.admin(1, &["merchant", "token", "create", SHOP]);
        let token = created.lines().last().unwrap().to_owned();
        let platform = start_platform(Caller::at(&caller.address, &token), caller.clone());
        let downloads = tempfile::tempdir().unwrap();
        let mut page = Browser::open(browser(), downloads.path(), &format!("{platform}/owner"));
        page.resize(375);
        Self { page, cluster, caller, platform, token, downloads }
    }

    /// Checks that the screen fits the phone, and shows markup as text.
    #[track_caller]
    fn assert_is_tidy(&mut self) {
        self.page.until("!document.querySelector('.loading')");
        let boxes = "[...document.querySelectorAll('html, dialog, .card, .table')]";
        let wide = format!(
            "{boxes}.filter(it => it.scrollWidth > it.clientWidth).map(it => it.innerText)"
        );
        assert_eq!(self.page.value(&wide), json!([]));
        assert_eq!(self.page.value("innerWidth"), 375);
        assert_eq!(self.page.value("document.querySelectorAll('img[src=x], #taken').length"), 0);
    }

    /// Goes to an address, and waits until its document has replaced this one.
    fn load(&mut self, statement: &str) {
        self.page.value(&format!("window.is_old = true; {statement}"));
        self.page.until("!window.is_old && !!document.querySelector('main')");
    }

    /// Refreshes the payment's screen until the books have caught up.
    #[track_caller]
    fn refresh_until(&mut self, text: &str) {
        wait_until(text, || {
            self.page.click("Refresh");
            self.page.until("!document.querySelector('.heading button').disabled");
            self.page.text("main").contains(text)
        });
    }

    fn review_refund(&mut self, amount: &str) {
        self.page.click("Refund");
        self.page.fill("amount", amount);
        self.page.click("Review");
        self.page.shows("dialog", &format!("¥{amount} will be returned"));
    }

    /// Waits until the leader has refunded this much of a payment, and is refunding no more.
    #[track_caller]
    fn assert_refunded(&self, order: &str, fen: i64) -> Value {
        let sum = |list: &Value| -> i64 {
            let refunds = list["lines"].as_array().into_iter().flatten();
            refunds.map(|it| it["amount"].as_i64().unwrap()).sum()
        };
        self.caller.until(order, |payment| payment["refunded"] == fen);
        self.caller.until(&format!("{order}/refunds"), |list| sum(list) == fen)["lines"].take()
    }

    fn saved(&self, name: &str) -> String {
        let path = self.downloads.path().join(name);
        wait_until(name, || path.metadata().is_ok_and(|it| it.len() > 0));
        std::fs::read_to_string(path).unwrap()
    }
}

fn today_has_the_sums(shop: &mut Shop) {
    shop.page.shows("[aria-label='Received today']", "¥1,260.30");
    shop.page.shows("[aria-label='Received today in USD']", "USD 7.00");
    shop.page.shows("[aria-label='By store']", &format!("{MARKUP} 1 payment ¥1,234.50"));
    shop.page.shows("header", MARKUP);
    shop.page.shows(".who", "li.na");
    assert_eq!(shop.page.value("location.hash"), "#/", "the ticket has left the address");
    shop.assert_is_tidy();

    shop.load("location.reload()");
    shop.page.shows(".who", "li.na");
    let files =
        "performance.getEntriesByType('resource').filter(it => it.name.includes('/assets/'))";
    let all_cached =
        format!("(all => all.length > 20 && all.every(it => !it.transferSize))({files})");
    assert_eq!(shop.page.value(&all_cached), true);
    let is_gzipped = format!("{files}.some(it => it.encodedBodySize < it.decodedBodySize / 2)");
    assert_eq!(shop.page.value(&is_gzipped), true);
    shop.page.value(SPY);
}

fn a_double_click_refunds_once(shop: &mut Shop) {
    shop.page.click("Payments");
    shop.page.shows("main", "coffee");
    shop.assert_is_tidy();
    shop.page.until("document.querySelector('[name=store]').textContent.includes('望京店')");
    shop.page.fill("amount", "1234.5");
    shop.page.press("Enter");
    shop.page.until("document.querySelectorAll('.rows a').length == 1");
    shop.page.value("document.querySelector('.rows a').click()");
    shop.page.click("Refund");
    shop.page.shows("dialog", "Your till or order system will not hear of this refund.");
    shop.page.fill("amount", "500.01");
    shop.page.click("Review");
    shop.page.shows("dialog", "You may refund at most ¥500.00");
    shop.page.fill("amount", "12.50");
    shop.page.fill("reason", MARKUP);
    shop.page.click("Review");
    shop.page.shows("dialog", "¥12.50 will be returned");
    shop.assert_is_tidy();
    shop.page.value("(it => (it.click(), it.click()))(document.querySelector('dialog .grave'))");
    shop.page.shows("dialog > .told :is(.good, .info)", "¥12.50");
    shop.page.click("Close");
    assert_eq!(shop.page.value("posts.length"), 1);
    let refunds = shop.assert_refunded(ORDER, 1_250);
    assert_eq!(refunds[0]["refund_reason"], MARKUP);
    shop.refresh_until("Partly refunded");
    shop.page.shows(".rows", MARKUP);
    shop.assert_is_tidy();
}

fn the_receipt_is_signed(shop: &mut Shop) {
    shop.page.click("Receipt");
    shop.page.shows(".sheet", "Payment receipt ¥1,234.50 Partly refunded");
    shop.page.shows(".sheet", "Refunded ¥12.50");
    shop.assert_is_tidy();
    shop.page.click("Save signed file");
    let signed = shop.saved(&format!("receipt_{SHOP}_{ORDER}.jws"));
    shop.page.click("Save the keys that verify it");
    let keys = KeySet::from_json(&shop.saved("receipt-keys.json")).unwrap();
    let receipt = json!(keys.verify_receipt(&signed).unwrap());
    let stated = ["out_trade_no", "moved", "refunded"].map(|name| &receipt[name]);
    assert_eq!(json!(stated), json!([ORDER, 123_450, 1_250]));

    shop.page.click("‹ Payment details");
    shop.page.click("Refund receipt");
    shop.page.shows(".sheet", "Refund receipt ¥12.50");
}

fn a_code_is_replaced(shop: &mut Shop) {
    let codes = |shop: &Shop| shop.caller.get(&format!("/v1/codes/{SHOP}"))["codes"].take();
    shop.page.click("Codes");
    shop.page.shows("main", "No collection codes yet");
    shop.page.click("New code");
    shop.page.fill("store", MARKUP);
    shop.page.confirm("Create", "The new code is ready.");
    let old = codes(shop)[0].take();
    shop.page.click(&format!("Replace: {MARKUP} ({})", old["id"].as_str().unwrap()));
    shop.page.click("Replace");
    shop.page.shows("dialog", "Choose when the old code stops working.");
    shop.page.choose("days", "0");
    shop.page.click("Replace");
    shop.page.click("Show poster");
    shop.page.until("document.querySelector('.poster')?.src.startsWith('data:image/png') == true");
    shop.assert_is_tidy();

    let scan = |code: &Value| {
        let (server, path) =
            code["url"].as_str().unwrap()["http://".len()..].split_once('/').unwrap();
        tests::http::get(server, &format!("/{path}")).unwrap().status
    };
    let new = codes(shop)[1].take();
    assert_eq!(
        shop.page.value("location.hash"),
        format!("#/poster?id={}", new["id"].as_str().unwrap())
    );
    assert_eq!((&new["store"], scan(&new)), (&json!(MARKUP), 200));
    wait_until("the old code stops", || scan(&old) != 200);
}

fn reports_name_the_user(shop: &mut Shop) {
    shop.page.click("Reports");
    shop.page.shows("[aria-label='By day']", "¥1,260.30 2 payments ¥1,247.80 refunded ¥12.50");
    shop.page.shows("[aria-label='From order to payment']", "Paid 2 100.0 %");
    shop.assert_is_tidy();
    shop.page.click("Statement");
    shop.page.shows("main", "No bills for ");
    wait_until("the log has the last change", || {
        shop.page.visit("operations");
        shop.page.text("main").contains("Code replaced")
    });
    shop.page.shows(".rows", &format!("Refund requested ¥12.50 {ORDER} li.na"));
    shop.assert_is_tidy();

    shop.page.visit("payments");
    shop.page.fill("id", "ｃｏｆ fee");
    shop.page.press("Enter");
    shop.page.until("location.hash == '#/payments?id=coffee'");

    shop.page.visit("payments?scene=RECURRING");
    shop.page.shows("main", "No payments found");

    shop.page.visit("payments?view=refunds&from=2020-01-01&to=2099-01-01");
    shop.page.click("Export");
    let file = shop.saved(&format!("{SHOP}_2020-01-01_2099-01-01.csv"));
    assert!(file.lines().count() == 2 && file.contains("12.50"), "{file}");
}

fn an_unknown_outcome_keeps_its_refund_id(shop: &mut Shop) {
    // The request is lost, and the page is reloaded.
    shop.page.visit("payment?id=coffee");
    shop.review_refund("1.00");
    shop.page.value("window.intercept = () => Promise.reject(new TypeError())");
    shop.page.confirm("Confirm the refund", "The outcome is unknown");
    shop.page.shows("main", "No connection. Check your network");
    let lost = shop.page.value("posts.at(-1).out_refund_no");
    shop.load("location.reload()");
    shop.page.shows("main", "The outcome of a refund of ¥1.00 is unknown.");
    assert!(!shop.page.controls().contains(&("button".into(), "Refund".into())));
    shop.page.value(SPY);

    // This rejection says nothing about the first request.
    shop.page
        .value("window.intercept = () => Response.json({ code: 'RATE_LIMITED' }, { status: 429 })");
    shop.page.click("Send again");
    shop.page.shows("main", "The service is busy.");

    // The refund is made, and its response is lost.
    shop.page.value(
        "window.intercept = (...all) => real(...all).then(() => Promise.reject(new TypeError()))",
    );
    shop.page.click("Send again");
    shop.page.shows("main", "No connection.");
    shop.assert_refunded("coffee", 100);
    shop.page.value("delete window.intercept");
    shop.page.click("Send again");
    shop.page.shows("main", "¥1.00 has been refunded.");
    assert_eq!(shop.page.value("posts.map(it => it.out_refund_no)"), json!([lost, lost, lost]));
    assert_eq!(shop.assert_refunded("coffee", 100)[0]["out_refund_no"], lost);
}

fn a_colleagues_refund_stops_this_one(shop: &mut Shop) {
    shop.review_refund("2.00");
    assert_eq!(shop.caller.refund("coffee/refunds/colleague", 200)["state"], "SUCCESS");
    shop.page.confirm("Confirm the refund", "Not refunded, because this payment's refunds have");
    shop.assert_refunded("coffee", 300);

    shop.page.visit("payment?id=abroad");
    shop.page.shows(".order", "USD 7.00");
    assert_eq!(shop.page.text(".order .actions").trim(), "Receipt", "the limit is for yuan only");
}

fn a_site_without_scenes_keeps_the_other_breakdowns(shop: &mut Shop) {
    shop.page.value(
        "window.intercept = (path, options) => path.includes('by=scene')
            ? Response.json({ code: 'INVALID_FIELD' }, { status: 400 })
            : real(path, options)",
    );
    shop.page.visit("");
    shop.page.shows("[aria-label='By store']", "望京店");
    shop.page.value("delete window.intercept");
    shop.page.visit("payment?id=abroad");
    shop.page.shows(".order", "USD 7.00");
}

fn reads_take_turns_and_outlast_overload(shop: &mut Shop) {
    shop.page.value(
        "most_reads = 0; window.intercept = () => {
            delete window.intercept;
            return Response.json({ code: 'OVERLOADED' }, { status: 503 });
        }",
    );
    shop.page.visit("");
    shop.page.shows("[aria-label='Received today']", "After refunds ¥1,244.80");
    shop.page.shows("[aria-label='By store']", "望京店");
    assert_eq!(shop.page.value("[most_reads, 'intercept' in window]"), json!([1, false]));
}

fn a_statement_outlasts_an_outage(shop: &mut Shop) {
    shop.page.value("window.intercept = () => Promise.reject(new TypeError())");
    shop.page.visit("statement");
    shop.page.shows("main", "No connection.");
    shop.page.value(
        "window.intercept = async (...all) =>
            Response.json({ ...await (await real(...all)).json(), complete: false, partial: true,
                currencies: [{ currency: 'CNY', rows: [],
                    total: { payments: 1, paid: 5, refunds: 0, refunded: 0, discounts: 0, fees: 0, net: 5 } }] })",
    );
    shop.page.shows("main", "Part of the service is not responding");
    assert_eq!(shop.page.value("document.querySelectorAll('main .actions button').length"), 0);
    assert!(!shop.page.text("main").to_lowercase().contains("no connection"));
    shop.page.value("delete window.intercept");
    shop.page.shows("main", "No bills for ");
    shop.page.visit("");
}

fn a_rejected_copy_does_not_deny_the_refund(shop: &mut Shop) {
    shop.page.visit("payment?id=coffee");
    shop.review_refund("4.00");
    // The browser resends the request by itself, and only the copy gets a response.
    shop.page.value(
        "window.intercept = (...all) =>
            real(...all).then(() => Response.json({ code: 'RATE_LIMITED' }, { status: 429 }))",
    );
    shop.page.confirm("Confirm the refund", "The outcome is unknown");
    shop.assert_refunded("coffee", 700);
    shop.page.value("delete window.intercept");
}

fn an_ended_session_leads_back_to_the_platform(shop: &mut Shop) {
    shop.page.visit("codes");
    shop.page.click("New code");
    shop.page.fill("store", "late");
    shop.cluster.admin(1, &["merchant", "token", "revoke", SHOP, &shop.token]);
    shop.page.click("Create");
    shop.page.shows("main", "Your session has ended Sign in again to continue.");
    assert_eq!(shop.page.value("document.querySelectorAll('dialog[open], header').length"), 0);
    shop.page.click("Sign in again");
    shop.page.shows("[aria-label='Received today']", "¥1,260.30");

    // Somebody else's failed attempt must not show the session that this tab had.
    shop.page.value("location.hash = 'not-a-ticket'");
    shop.page.shows("main", "This sign-in has expired Open the portal again from your platform");
}

fn a_clerk_and_a_link_are_offered_only_their_rights(shop: &mut Shop) {
    shop.load(&format!("location = '{}/clerk'", shop.platform));
    shop.page.shows("[aria-label='Received today']", "¥25.80");
    shop.page.shows("header", "Today Payments Reports wang · 望京店");
    shop.page.visit("reports");
    assert!(!shop.page.text("main").contains("Statement"));
    shop.page.visit(&format!("payment?id={ORDER}"));
    shop.page.shows("main", "No such payment");

    let created = shop.cluster.admin(1, &["merchant", "portal-link", "create", SHOP]);
    let link = created.lines().last().unwrap();
    shop.page.value(&format!("location = {link:?}"));
    shop.page.shows("header", "Today Payments Reports View only");
    shop.page.visit("payment?id=coffee");
    assert_eq!(shop.page.text(".order .actions").trim(), "Receipt");
    shop.page.click("中文");
    shop.page.shows(".order", "¥25.80 部分退款");
    shop.cluster.admin(1, &["merchant", "portal-link", "remove", SHOP]);
    shop.page.value(&format!("location = {link:?}"));
    shop.page.shows("main", "此链接已失效 请向平台索取新的链接。");
}
