//! Operators act on payments and proposals in the console, also in Chinese.

use serde_json::Value;
use tests::wait_until;

use super::desk::{Desk, story_of};
use crate::http::order;
use crate::shop::Shop;

/// Simulates a site of another version, whose response has different wording.
const REWORD_DECISIONS: &str = "(real => { window.fetch = async (path, options) => {
    const response = await real(path, options);
    return path == '/v1/decide' ? Response.json({ done: 'noted' }, { status: response.status }) : response;
} })(fetch)";

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn operators_act_on_payments_and_proposals() {
    let mut desk = Desk::with_a_refunded_payment();
    desk.log_in("admin-2");
    desk.page.resize(390);
    authorisations_are_voided_and_captured(&mut desk);
    a_default_account_is_rejected(&mut desk);
    assigning_the_default_account_warns(&mut desk);
    evidence_and_rejections_are_translated(&mut desk);
    assert_eq!(desk.page.errors, Vec::<String>::new());
}

fn authorisations_are_voided_and_captured(desk: &mut Desk) {
    let shop = Shop::open();
    desk.cluster.admin(1, &["merchant", "webhook", "set", "M000001", &shop.url()]);
    let mut authorisation: Value = serde_json::from_str(&order(5_000)).unwrap();
    authorisation["capture"] = "manual".into();
    for id in ["voided", "captured"] {
        desk.put(id, &authorisation, "AUTHORISED");
    }
    desk.visit(&story_of("voided"));
    desk.page.click("Void");
    desk.confirm("Void", "The request is accepted.");
    assert!(shop.receive("voided").body.contains("CLOSED"));

    desk.visit(&story_of("captured"));
    desk.page.click("Capture");
    desk.page.fill("amount", "30");
    desk.page.click("Review");
    desk.confirm("Confirm the capture", "The request is accepted.");
    let first = shop.receive("captured");
    desk.page.shows("h1", "30.00 CNY Paid");
    desk.page.click("Resend");
    desk.confirm("Resend", "queued for delivery");
    wait_until("the same event arrives again", || {
        shop.messages().iter().filter(|it| it.id() == first.id() && it.body == first.body).count()
            > 1
    });
    wait_until("the changes list the actions", || {
        desk.visit("changes?mch=M000001");
        let text = desk.page.text("tbody");
        ["close or void", "a capture of", "Resent an event"].iter().all(|it| text.contains(it))
    });
}

fn a_default_account_is_rejected(desk: &mut Desk) {
    desk.cluster.admin(1, &["account", "M000002", "wechatpay", "1900000109"]);
    desk.cluster.admin(1, &["account", "*", "wechatpay", "1900000109", "--propose"]);
    desk.visit("decide");
    desk.page.shows("nav", "To decide 1");
    desk.fits_and_names_its_controls("decide");
    desk.page.click("Approve");
    desk.page.shows("dialog", "already receives the payments of M000002");
    desk.page.click("Cancel");
    desk.page.until("!document.querySelector('dialog')");
    desk.page.click("Reject");
    desk.confirm("Reject", "discarded");
    desk.page.shows("main", "Nothing needs a decision");
}

fn assigning_the_default_account_warns(desk: &mut Desk) {
    desk.cluster.admin(1, &["account", "*", "wechatpay", "1900000110"]);
    desk.visit("merchant?mch=M000002");
    desk.page.click("Change: Account");
    desk.page.fill("account", "1900000110");
    desk.page.click("Review");
    desk.page.shows("dialog", "1900000110 is the platform's default account");
    desk.page.shows("dialog", "no channel uses the accounts of WeChat Pay");
    desk.page.click("Cancel");
    desk.page.until("!document.querySelector('dialog')");
}

fn evidence_and_rejections_are_translated(desk: &mut Desk) {
    desk.leave_a_payment_in_doubt();
    desk.page.value(REWORD_DECISIONS);
    desk.decide("Decide", "The money moved", "T-1", "Nothing is decided yet.");
    desk.page.click("中文");
    for text in ["扣款 1,234.50", "与请求不符。其返回的金额为"] {
        desk.page.shows("main dl", text);
    }
    desk.page.value("document.querySelector('main .card .heading button').click()");
    desk.page.value("document.querySelector('[value=\"--not-moved\"]').click()");
    desk.page.fill("note", "T-2");
    desk.page.press("Enter");
    desk.page.shows("dialog", "不能判定为未扣款");
    desk.expect_rejection("/v1/decide/check", 409);
    desk.page.value("document.querySelector('[value=\"--give-back\"]').click()");
    desk.page.click("下一步");
    desk.page.shows("dialog .told", "将向付款人退回 1,234.5");
}
