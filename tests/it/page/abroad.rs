//! A merchant with a global WeChat Pay account, whose prices are in Hong Kong dollars.

use tests::{done, wait_until};

use crate::browser::Browser;
use crate::proposals::with_global_account;

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn staff_set_up_a_merchant_abroad() {
    let deployment = &with_global_account();
    deployment.set("admin.checkout_url", "http://127.0.0.1:1");
    deployment.route(["QR_CODE"], [2, 3]);
    let _switch = deployment.serve();
    let mut page = Browser::open(tests::browser(), &deployment.file(""), "about:blank");
    page.log_in(&deployment.login_link("admin"));

    page.visit("merchants");
    page.click("New merchant");
    for (field, text) in [("name", "Tea"), ("merchant", "tea"), ("wechatpay", "1900000200")] {
        page.fill(field, text);
    }
    page.click("Review");
    page.shows("dialog", "takes no payments without a merchant category code");
    page.choose("wechatpay.global", "true");
    page.fill("wechatpay.mcc", "5812");
    page.choose("wechatpay.global", "");
    page.click("Review");
    page.shows("dialog", "takes no H5 payments");
    page.confirm("Create the merchant", "Created merchant");

    page.visit("merchant?mch=tea");
    page.shows("[aria-label='Accounts at providers']", "MCC 5812");
    page.click("New code");
    for (field, text) in [("store", "Kowloon"), ("amount", "HK$2,000")] {
        page.fill(field, text);
    }
    let list = "document.querySelector('select[name=currency]')";
    page.until(&format!("{list}.value == '' && !{list}.querySelector('[value=KWD]')"));
    page.choose("currency", "HKD");
    page.shows("dialog", "Understood as 2,000.00 HKD");
    page.confirm("Create", "The new code");
    page.shows("[aria-label='Collection codes']", "up to 2,000.00 HKD");

    page.click("Change: Daily limit, in each currency");
    page.fill("currency", "HKD");
    page.fill("value", "5,000.50");
    page.click("Review");
    page.shows("dialog", "5,000.50 HKD");
    page.click("Change the limit");
    wait_until("the limit is set", || {
        done(&deployment.admin_line("--json merchant show tea")).contains("500050")
    });
    assert_eq!(page.errors, Vec::<String>::new());
}
