//! What the console and the commands say while an account, a provider or a site is out.

use books::Day;
use serde_json::json;
use tests::caller::barcode;
use tests::cluster::Cluster;
use tests::gateway::now_ms;
use tests::{Caller, Deployment, Provider, done, wait_until};

use crate::browser::Browser;

pub(super) fn console(deployment: &Deployment) -> Browser {
    let mut page = Browser::open(tests::browser(), &deployment.file(""), "about:blank");
    page.log_in(&deployment.login_link("admin"));
    page
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn an_open_breaker_is_shown_everywhere_until_an_undrain() {
    let deployment = Deployment::init(1);
    let _standby = deployment.channel(&[]);
    let wallet = deployment.wallet(Provider::WeChat, "");
    deployment.connect(&wallet, "code");
    deployment.route(["MICROPAY"], [2, 1]);
    let (_switch, caller) = (deployment.serve_providers(), Caller::new(&deployment));
    deployment.assign("*", &wallet);
    let (admin, mut sales) = (|line: &str| done(&deployment.admin_line(line)), 0);
    let mut sell_and_explain = || {
        sales += 1;
        caller.pay(&format!("M000001/s{sales}"), barcode(&Provider::WeChat.barcode(sales)));
        admin(&format!("explain M000001 s{sales}"))
    };
    wallet.replan(&format!("--blocked={}\n", wallet.account(0)));
    wait_until("a sale avoids it", || sell_and_explain().contains("wechat-code: unhealthy"));
    assert!(sell_and_explain().contains("breaker open for the merchant (account rejected)"));
    let line = "channel 2, site 1: breaker open for merchant M000001 (account rejected); good \
                charges needed: 20";
    for command in ["status", "routes"] {
        wait_until(command, || admin(command).contains(line));
    }
    assert!(admin("routes").contains("2 (0%, unhealthy), 1 (100%)"));
    let mut page = console(&deployment);
    page.visit("routes");
    page.shows("main", "The provider rejects the account");
    page.click("中文");
    page.shows("main", "支付机构拒绝该账户");
    admin("channel undrain 2");
    assert!(!sell_and_explain().contains("unhealthy"));
    assert_eq!(page.errors, Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn the_headline_names_the_payments_of_an_unreachable_wallet() {
    let mut cluster = Cluster::init(3, 1);
    let _others = cluster.deployment.channel(&[]);
    let wallet = cluster.deployment.wallet(Provider::WeChat, "");
    cluster.deployment.connect(&wallet, "order");
    cluster.deployment.route(["QR_CODE"], [2]);
    cluster.deployment.receive_callbacks();
    cluster.start();
    let deployment = &cluster.deployment;
    deployment.wait_providers();
    deployment.assign("*", &wallet);
    let (_api_server, mut page) = (deployment.api_server(), console(deployment));
    page.shows("h1", "Payments are operational.");
    drop(wallet);
    let (caller, mut sales) = (Caller::new(deployment).impatient(), 0..);
    wait_until("orders are rejected", || {
        let path = format!("M000001/s{}", sales.next().unwrap());
        caller.pay(&path, json!({"method": "QR_CODE", "scene": "WEB"}))["code"]
            == "CHANNEL_UNAVAILABLE"
    });
    page.shows("h1", "Some payments have no channel: WeChat Pay (QR code).");
    page.click("中文");
    page.shows(".verdict", "渠道 wechat-order 在站点 ");
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn an_upload_is_recorded_and_waits_for_the_site_that_reconciles() {
    let mut cluster = Cluster::init(3, 1);
    let day = Day::local(now_ms(), 8 * 60).plus(-3).to_string();
    let bill = cluster.deployment.all_sites().push("bills");
    bill.set("name", "bank").set("channels", [1]).set("currencies", ["CNY"]);
    bill.set("from", day.clone()).set("clearing_days", 0);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    crate::cluster::wait_for_balanced_leaders(&cluster, 1);
    cluster.deployment.write("bill.csv", "kind,reference,amount,currency,fee,time\n");
    let file = cluster.deployment.file("bill.csv");
    let first =
        ["--service=csv", "--account=bankCNY", "--day", &day, "--bill", file.to_str().unwrap()];
    done(&cluster.deployment.configured(2, "reconcile", &first));
    let upload = |page: &mut Browser| {
        page.visit(&format!("bills?day={day}"));
        page.click("Upload a CSV bill");
        page.attach("bill", &file);
        page.click("Upload");
    };
    let mut page = console(&cluster.deployment);
    upload(&mut page);
    page.click("View the report");
    page.shows("main", "admin uploaded the bill on ");
    page.shows("main", "It replaced an earlier file.");
    wait_until("the audit trail has it", || {
        page.visit("changes");
        page.text("main").contains("Uploaded the bill of ")
    });
    page.shows("main", "It replaced an earlier file.");
    cluster.kill(2);
    upload(&mut page);
    page.shows("dialog", "ite 2 may have the earlier bills of bankCNY");

    page.visit(&format!("statement?mch=M000001&from={day}&to={day}"));
    page.shows("main", "Results of site 2 are missing");
    let shown = page.text("main");
    assert!(!shown.contains("without a bill") && !shown.contains("Bill missing"), "{shown}");
    assert!(!shown.contains("Save as CSV"), "{shown}");
    cluster.bring_up(2);
    wait_until("the page recovers by itself", || !page.text("main").contains("site 2 are missing"));
}
