//! Onboarding, refunds and reconciliation in the console, and its Chinese.

use serde_json::{Value, json};
use tests::http::send;
use tests::{text, wait_until};

use super::desk::{Desk, MARKUP, ORDER, story_of};
use crate::browser::Tab;
use crate::http::order;
use crate::shop::{ACCEPTED, Shop};

const SHOP: &str = "merchant?mch=shop";
const CAPTURED: &str = "captured-1";
const SELLER: &str = "20880000000000010156";
const BILL_DAY: &str = "2026-12-17";
/// The next refund reaches the site, and its response is lost.
const LOSE_A_RESPONSE: &str = "(real => { window.fetch = async (path, options) => {
    const response = await real(path, options);
    if (path != '/v1/refund') return response;
    window.fetch = real;
    throw new TypeError('Failed to fetch');
} })(fetch)";
/// The next refund gets the response to a login that is no longer recent.
const REJECT_AN_OLD_LOGIN: &str = "(real => { window.fetch = async (path, options) => {
    if (path != '/v1/refund') return real(path, options);
    window.fetch = real;
    return Response.json({ error: { code: 'session_too_old' } }, { status: 403 });
} })(fetch)";

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn clerks_and_operators_run_the_back_office_in_the_console() {
    let mut desk = Desk::with_a_refunded_payment();
    let operators = ["admin", "admin-2"].map(|name| desk.log_in(name));
    let clerks = [("mei", 2), ("lan", 3)].map(|it| a_clerk_is_enrolled(&mut desk, &operators, it));
    a_complaint_is_refunded_once(&mut desk, &clerks);
    an_old_login_is_renewed_and_shared_by_tabs(&mut desk, &clerks[0]);
    a_disabled_clerk_is_logged_out(&mut desk, &operators[0], &clerks[1]);
    a_mismatched_confirmation_is_reported(&mut desk, &operators);
    a_capture_is_shown_and_its_event_retried(&mut desk);
    a_merchant_is_created_and_its_token_revoked(&mut desk);
    h5_is_switched_off(&mut desk);
    a_collection_code_is_printed_and_revoked(&mut desk);
    a_store_is_created_reset_and_removed(&mut desk);
    a_portal_link_is_created_reset_and_removed(&mut desk);
    two_operators_change_an_account(&mut desk, &operators);
    a_day_of_another_site_is_accepted(&mut desk);
    two_operators_record_an_external_refund(&mut desk, &operators);
    the_pages_fit_a_phone_in_both_languages(&mut desk);
    assert_eq!(desk.page.errors, Vec::<String>::new());

    desk.cluster.kill(2);
    desk.visit("bills");
    desk.page.shows("main", "未能获取站点 2 的对账结果");
}

/// Each clerk uses another site, because tabs of one origin would share a session.
fn a_clerk_is_enrolled(desk: &mut Desk, operators: &[Tab; 2], (name, site): (&str, u8)) -> Tab {
    let host = desk.cluster.deployment.admin_address(site).replace("127.0.0.1", "localhost");
    let tab = desk.page.open_tab(&format!("http://{host}/#/login"));
    desk.page.fill("staff", name);
    desk.page.add_authenticator();
    desk.page.click("Create a passkey");
    desk.page.shows("main", "Public key");
    let key = desk.page.text("#passkey-public code");
    for (operator, outcome) in operators.iter().zip(["Nothing has changed yet.", "role support"]) {
        desk.page.switch_to(operator);
        desk.visit("staff");
        desk.page.click("Add a person");
        desk.page.fill("person", name);
        desk.page.choose("role", "support");
        desk.page.fill("limit0", "1,200");
        desk.page.fill("key", &key);
        desk.confirm("Submit", outcome);
    }
    desk.page.shows("main", &format!("{name} Support"));
    desk.page.shows("main", "admin-2 Operator Not listed");
    desk.page.switch_to(&tab);
    // The clerk's site may learn of the passkey a moment after the leader.
    wait_until("the passkey logs in", || {
        desk.page.value("document.getElementById('passkey-login')?.click()");
        desk.page.text(".who").starts_with(name)
    });
    desk.page.errors.retain(|error| !error.contains("/v1/session/passkey"));
    desk.page.until("location.hash == '#/payments'");
    tab
}

fn a_complaint_is_refunded_once(desk: &mut Desk, [first, second]: &[Tab; 2]) {
    for clerk in [second, first] {
        desk.page.switch_to(clerk);
        desk.page.fill("q", ORDER);
        desk.page.press("Enter");
        desk.page.click("Refund");
        for (amount, response) in [
            ("1234,567", "The comma is unclear"),
            ("1,232.01", "at most 1,232.00 CNY"),
            ("１，２００", "Your limit is 1,200.00 CNY"),
            ("100.5", "100.50 CNY will be refunded"),
        ] {
            desk.page.fill("amount", amount);
            desk.page.click("Review");
            desk.page.shows("dialog", response);
        }
    }
    desk.page.value(LOSE_A_RESPONSE);
    desk.page.value("(it => (it.click(), it.click()))(document.querySelector('dialog .grave'))");
    desk.page.shows("dialog", "The change may have been made");
    desk.page.click("Review");
    desk.confirm("Confirm the refund", "The refund is accepted.");
    desk.page.shows("[aria-label=Details]", "Refunded 103.00 CNY");
    desk.page.shows("[aria-label=Timeline]", "mei");

    desk.page.switch_to(second);
    desk.confirm("Confirm the refund", "This refund was not made");
    desk.expect_rejection("/v1/refund", 409);
    let story = desk.cluster.admin(1, &["--json", "explain", "M000001", ORDER]);
    let story: Value = serde_json::from_str(&story).unwrap();
    let refunds = story["refunds"].as_array().unwrap().iter();
    assert_eq!(Vec::from_iter(refunds.map(|it| it["amount"].as_i64().unwrap())), [250, 10_050]);
}

fn two_operators_record_an_external_refund(desk: &mut Desk, operators: &[Tab; 2]) {
    for (operator, outcome) in
        operators.iter().zip(["Nothing has changed yet.", "30.00 CNY as refund"])
    {
        desk.page.switch_to(operator);
        desk.visit(&story_of(ORDER));
        desk.page.click("Record an external refund");
        desk.page.fill("total", "30");
        desk.page.fill("note", MARKUP);
        desk.page.click("Review");
        desk.confirm("Record it", outcome);
    }
    desk.page.shows("[aria-label=Refunds]", "External refund of 30.00 CNY");
    desk.has_no_markup();
    desk.visit("merchant?mch=M000001");
    // The merchant's webhook has turned these events on.
    desk.page.click("Stop sending");
    desk.confirm("Stop sending", "are off");
    desk.page.click("Start sending");
    desk.confirm("Start sending", "are on");
    desk.page.shows("main", "Stop sending");
}

fn an_old_login_is_renewed_and_shared_by_tabs(desk: &mut Desk, clerk: &Tab) {
    desk.page.switch_to(clerk);
    desk.page.value(REJECT_AN_OLD_LOGIN);
    desk.page.click("Refund");
    desk.page.fill("amount", "7");
    desk.page.click("Review");
    desk.page.click("Confirm the refund");
    desk.page.shows("dialog + dialog", "last 30 minutes");
    desk.page.click("Log in with a passkey");
    desk.page.shows("dialog", "You are logged in again.");
    desk.page.shows("dialog .told", "7.00 CNY");
    desk.page.shows("dialog", "Earlier refunds 103.00 CNY");

    let url = desk.page.value("location.href");
    desk.page.open_tab(url.as_str().unwrap());
    desk.page.shows("h1", "1,234.50 CNY");
    desk.page.click("Log out");
    desk.page.switch_to(clerk);
    desk.page.shows("h1", "You have logged out");
    desk.page.until("!document.querySelector('dialog')");
}

fn a_disabled_clerk_is_logged_out(desk: &mut Desk, operator: &Tab, clerk: &Tab) {
    desk.page.switch_to(operator);
    desk.page.click("Disable: lan");
    desk.confirm("Disable", "disabled");
    desk.page.switch_to(clerk);
    desk.visit("staff");
    desk.page.shows(".who", "Log in");
    desk.expect_rejection("", 401);
    desk.page.switch_to(operator);
}

fn a_mismatched_confirmation_is_reported(desk: &mut Desk, [first, second]: &[Tab; 2]) {
    for (operator, role, outcome) in [
        (second, "finance", "Nothing has changed yet."),
        (first, "operator", "differs from admin-2"),
    ] {
        desk.page.switch_to(operator);
        desk.visit("staff");
        desk.page.click("Change: mei");
        desk.page.choose("role", role);
        desk.confirm("Submit", outcome);
    }
}

fn a_capture_is_shown_and_its_event_retried(desk: &mut Desk) {
    const EVENTS: &str = "[aria-label='Events to the merchant']";
    let shop = Shop::open();
    shop.respond_with("500 Internal Server Error");
    desk.visit("merchant?mch=M000001");
    desk.page.click("Set URL");
    desk.page.fill("url", &shop.url());
    desk.confirm("Save", "non-public address");

    let mut authorisation: Value = serde_json::from_str(&order(5_000)).unwrap();
    authorisation["capture"] = "manual".into();
    desk.put(CAPTURED, &authorisation, "AUTHORISED");
    desk.visit(&story_of(CAPTURED));
    desk.page.shows("h1", "50.00 CNY Authorised");
    let (path, body) = (format!("{CAPTURED}/capture"), r#"{"amount":3000,"currency":"CNY"}"#);
    wait_until("the capture", || desk.caller.send("POST", &path, body).json()["state"] == "PAID");
    desk.visit(&story_of(CAPTURED));
    desk.page.shows("[aria-label=Capture]", "Capture of 30.00 CNY Succeeded");
    desk.page.shows(EVENTS, "Rejected HTTP 500");
    desk.page.click("Retry now");
    shop.respond_with(ACCEPTED);
    desk.confirm("Retry now", "queued for delivery");
    shop.receive(CAPTURED);
}

fn a_merchant_is_created_and_its_token_revoked(desk: &mut Desk) {
    desk.visit("merchants");
    desk.page.click("New merchant");
    desk.page.fill("name", MARKUP);
    desk.page.fill("merchant", "shop");
    desk.page.click("Review");
    desk.page.click("Create the merchant");
    desk.page.shows("dialog", "shown only once");
    let (token, server) = (desk.page.text("dialog code"), desk.cluster.deployment.http_address());
    desk.page.click("Close");
    let bearer = format!("Bearer {token}");
    let query = || send(&server, "GET", "/v1/payments/shop/1", &[("Authorization", &bearer)], "");
    assert_eq!(query().unwrap().status, 404);

    // The page searches only once.
    wait_until("this site has the merchant, whose shard it may only follow", || {
        desk.cluster.admin(1, &["merchant", "list", "店"]).contains("shop")
    });
    desk.visit("search?q=店");
    desk.page.click(&format!("{MARKUP} shop"));
    desk.page.shows("h1", MARKUP);
    desk.page.shows("[aria-label='API tokens']", "admin");
    desk.has_no_markup();
    assert!(!desk.page.text("body").contains(&token));
    let id = desk.page.text("[aria-label='API tokens'] code");
    desk.page.click(&format!("Revoke: {id}"));
    desk.confirm("Revoke", "revoked");
    assert_eq!(query().unwrap().status, 401);
}

fn h5_is_switched_off(desk: &mut Desk) {
    desk.page.click("Disable: Alipay H5");
    desk.confirm("Disable", "H5 is off for alipay");
    desk.page.shows("[aria-label='H5 payments']", "Alipay H5 Disabled");
}

fn a_portal_link_is_created_reset_and_removed(desk: &mut Desk) {
    desk.page.click("Create link");
    desk.page.click("Create link");
    desk.page.shows("dialog", "/m/#link=");
    desk.page.click("Close");
    desk.page.click("Reset link");
    desk.page.fill("days", "30");
    desk.confirm("Reset link", "Expires");
    desk.page.shows("[aria-label='Portal link']", "Expires");
    desk.page.click("Remove link");
    desk.confirm("Remove link", "removed");
    desk.page.shows("[aria-label='Portal link']", "None.");
}

fn a_store_is_created_reset_and_removed(desk: &mut Desk) {
    desk.page.click("New store");
    desk.page.fill("name", "<一号店>");
    desk.page.click("Create");
    desk.page.until("document.querySelector('.private')?.naturalWidth > 0");
    desk.page.shows("dialog", "/t/");
    desk.page.click("Close");
    desk.page.click("Reset page: <一号店>");
    desk.confirm("Reset page", "The shopkeeper scans");
    desk.page.click("Remove: <一号店>");
    desk.confirm("Remove", "removed");
    desk.page.shows("[aria-label='Stores']", "None.");
}

fn a_collection_code_is_printed_and_revoked(desk: &mut Desk) {
    desk.assign_wallet("shop");
    desk.visit("merchant?mch=shop");
    desk.page.click("New code");
    desk.page.fill("store", "<一号店>");
    desk.page.fill("amount", "2,000");
    desk.page.click("Create");
    desk.page.click("Print");
    desk.page.until("document.querySelector('.poster')?.naturalWidth > 0");
    desk.page.click("Back");
    desk.page.shows("[aria-label='Collection codes']", "up to 2,000.00 CNY");
    desk.page.click("Revoke: <一号店>");
    desk.confirm("Revoke", "revoked");
    desk.page.shows("[aria-label='Collection codes']", "None.");
}

fn two_operators_change_an_account(desk: &mut Desk, [_, second]: &[Tab; 2]) {
    const ACCOUNTS: &str = "[aria-label='Accounts at providers']";
    desk.visit("merchants");
    desk.page.click("Turn on");
    desk.confirm("Turn on", "approval is on");
    desk.visit(SHOP);
    desk.page.click("Change: Account");
    desk.page.fill("account", "1900000109");
    desk.page.click("Review");
    desk.confirm("Propose", "Nothing has changed yet.");
    desk.page.shows(ACCOUNTS, "Proposed by admin: WeChat Pay changes from no account of its own");
    assert!(!desk.page.text(ACCOUNTS).contains("Approve"));
    desk.page.switch_to(second);
    desk.visit(SHOP);
    desk.page.click("Approve");
    desk.page.shows("dialog", "What will happen");
    desk.confirm("Approve", "from none to 1900000109");
    desk.page.shows(ACCOUNTS, "WeChat Pay 1900000109");
}

fn a_day_of_another_site_is_accepted(desk: &mut Desk) {
    let bill =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../switch/channel/src/bill/samples/made-alipay.zip");
    let args = ["--service", "alipay", "--account", SELLER, "--day", BILL_DAY, "--bill", bill];
    let reconcile = |desk: &Desk| text(&desk.cluster.deployment.configured(2, "reconcile", &args));
    let report = reconcile(desk);
    assert!(report.contains("only_there"), "{report}");
    desk.visit("month?month=2026-12");
    desk.page.shows("main", "Some bills have differences that nobody has accepted.");
    desk.visit("bills");
    desk.page.shows("tbody", &format!("Alipay {SELLER} Differs"));
    desk.page.click("17 Dec 2026");
    desk.page.shows("[aria-label=Findings]", "Only in the bill");
    desk.page.click("Reconcile again");
    desk.page.shows("main", "Reconciliation has finished.");
    desk.page.click("Accept");
    desk.page.fill("note", MARKUP);
    desk.confirm("Accept", "Accepted");
    desk.page.shows("main", "admin-2 accepted it");
    desk.has_no_markup();
    assert!(reconcile(desk).contains("Accepted by admin-2"));
    desk.visit("month?month=2026-12&accepted_from_books=true");
    desk.page.shows(".sums", "Difference (CNY)");
    wait_until("the changes show the acceptance", || {
        desk.visit("changes");
        desk.page.text("tbody").contains("Accepted the reconciliation of 17 Dec 2026")
    });
    desk.has_no_markup();
}

fn the_pages_fit_a_phone_in_both_languages(desk: &mut Desk) {
    let (story, receipt) = (story_of(ORDER), story_of(ORDER).replace("payment", "receipt"));
    let bill = format!("bill?site=2&service=alipay&account={SELLER}&day={BILL_DAY}");
    let (captured, statement) = (story_of(CAPTURED), "statement?mch=M000001");
    let views = [captured.as_str(), &receipt, &bill, SHOP, "bills", statement, "month", "staff"];
    // `work` checks these in English.
    let others = ["", "payments", "totals", "decide", "merchants", "routes", "sites", "changes"];
    desk.page.resize(390);
    for view in views {
        desk.visit(view);
        desk.fits_and_names_its_controls(view);
    }
    desk.page.click("中文");
    desk.page.shows("nav", "对账");
    // Finds the texts that never pass through the dictionary.
    let labels = "document.querySelectorAll('main :is(h2, th, button, .button, .badge, label, .lead, .line div)')";
    let english = format!(
        r"[...{labels}].map(it => it.innerText).filter(it => /[a-z]/.test(it) && !/\p{{sc=Han}}/u.test(it))"
    );
    for view in views.into_iter().chain(others) {
        desk.visit(view);
        desk.fits_and_names_its_controls(view);
        assert_eq!(desk.page.value(&english), json!([]), "{view}");
    }
    wait_until("the changes describe the code", || {
        desk.visit("changes?mch=shop");
        desk.page.text("tbody").contains("<一号店> · 不超过 2,000.00")
    });
    desk.page.shows("tbody", "申请变更");
    desk.visit(&story);
    desk.page.shows(".line", "mei 发起退款 100.50 CNY");
    desk.page.shows(".line", "登记外部退款 30.00 CNY");
    wait_until("the receipt has all three refunds", || {
        desk.visit(&receipt);
        desk.page.text(".sheet").contains("133.00")
    });
}
