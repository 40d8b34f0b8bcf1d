//! A merchant with its own keys, from onboarding to the bill, without a shell on any site.

use std::hash::BuildHasher;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use books::Day;
use serde_json::json;
use tests::caller::barcode;
use tests::cluster::Cluster;
use tests::gateway::now_ms;
use tests::{Caller, Deployment, Provider, Wallet, done, wait_until};

use crate::browser::{Browser, Tab};
use crate::cluster::wait_for_balanced_leaders;

const MERCHANT: &str = "M0tea";
const ACCOUNTS: &str = "[aria-label='Accounts at providers']";

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn a_merchant_brings_its_own_keys() {
    let mut cluster = Cluster::init(3, 2);
    let wallets = [Provider::WeChat, Provider::Alipay]
        .map(|it| cluster.deployment.wallet(it, "--payers=60s"));
    configure(&cluster.deployment, &wallets);
    cluster.start();
    wait_for_balanced_leaders(&cluster, 1);
    let deployment = &cluster.deployment;
    done(&deployment.admin_line("policy account-approval on"));
    let _api_server = deployment.api_server();
    let mut page = Browser::open(tests::browser(), &deployment.file(""), "about:blank");
    let operators = ["admin-2", "admin"].map(|it| page.log_in(&deployment.login_link(it)));

    let token = onboard(&mut page, deployment, &wallets);
    let caller = Caller::at(&deployment.http_address(), &token);
    wallets.iter().for_each(|it| it.replan(""));
    wallets.iter().for_each(|it| sell(&caller, it.provider, 0));
    let [_wechat, alipay] = wallets;
    under_load(&caller, || rotate(&mut page, deployment, &operators));
    // The merchant registers the new key at Alipay.
    alipay.simulator().set("accounts[0].public_key", "channels/wx_pub.pem");
    drop(alipay);
    let _alipay = deployment.start_wallet(Provider::Alipay, "");
    page.shows("main", "Nothing needs a decision");
    let mut index = 500;
    wait_until("a sale with the new key", || {
        index += 1;
        let fields = barcode(&Provider::Alipay.barcode(index));
        caller.pay(&format!("{MERCHANT}/new-{index}"), fields)["state"] == "PAID"
    });

    wait_until("the audit trail has the keys", || {
        page.visit("changes");
        page.text("main").contains("Proposed a change to the keys of Alipay")
    });
    upload_a_bill(&mut page, deployment);
    for expected in [["status of 400", "/v1/account/keys"], ["status of 409", "/merchant/create"]] {
        page.errors.retain(|error| !expected.iter().all(|it| error.contains(it)));
    }
    assert_eq!(page.errors, Vec::<String>::new());
}

fn configure(deployment: &Deployment, wallets: &[Wallet; 2]) {
    deployment.receive_callbacks();
    for wallet in wallets {
        let file = format!("channels/{}.toml", wallet.provider.files());
        deployment.write(&file, deployment.read(&file).split("[[accounts]]").next().unwrap());
        for product in ["code", "order"] {
            deployment.connect(wallet, product).set("reply_timeout_ms", 30_000);
        }
    }
    deployment.route(["MICROPAY"], [2, 4]);
    deployment.route(["QR_CODE"], [3, 5]);
    let bill = deployment.all_sites().push("bills");
    bill.set("name", "bank").set("channels", [1]).set("currencies", ["CNY"]);
    bill.set("from", Day::local(now_ms(), 8 * 60).plus(-3).to_string()).set("clearing_days", 0);
}

fn sell(caller: &Caller, provider: Provider, index: u64) {
    let path = format!("{MERCHANT}/{}-{index}", provider.kind());
    caller.pay(&path, barcode(&provider.barcode(index)));
    caller.ends(&path, "PAID");
}

/// Every sale must succeed. Their rate is within a new merchant's limit.
fn under_load(caller: &Caller, work: impl FnOnce()) {
    std::thread::scope(|scope| {
        let (_running, ended) = channel::<()>();
        scope.spawn(move || {
            let pause = || ended.recv_timeout(Duration::from_millis(600));
            for index in (1..500).take_while(|_| pause() == Err(RecvTimeoutError::Timeout)) {
                sell(caller, [Provider::WeChat, Provider::Alipay][index as usize % 2], index);
            }
        });
        work();
    });
}

/// Onboards the merchant, with three mistakes. Returns the merchant's token.
fn onboard(page: &mut Browser, deployment: &Deployment, [wechat, alipay]: &[Wallet; 2]) -> String {
    let file = |name: &str| deployment.file(&format!("channels/{name}"));
    let submit = |page: &mut Browser, outcome: &str| {
        page.click("Review");
        page.click("Create the merchant");
        page.shows("dialog :is(.told, .problem)", outcome);
    };
    page.visit("merchants");
    page.click("New merchant");
    page.fill("name", "朝阳咖啡");
    page.fill("merchant", MERCHANT);
    page.fill("wechatpay", &wechat.simulator().text("accounts[0].mchid"));
    page.choose("wechatpay.mode", "certificates");
    page.attach("wechatpay.certificate", &file("apiclient_cert.pem"));
    page.attach("wechatpay.key", &file("apiclient_cert.pem"));
    page.fill("wechatpay.api_key", deployment.read("channels/apiclient_apiv3.key").trim());
    page.fill("wechatpay.appid", "wxmistyped");
    page.fill("alipay", &alipay.simulator().text("accounts[0].app_id"));
    page.attach("alipay.key", &file("app_key.pem"));
    page.attach("alipay.alipay_key", &file("wx_pub.pem"));
    submit(page, "WeChat Pay: Private key (apiclient_key.pem): is a certificate");
    page.attach("wechatpay.key", &file("apiclient_key.pem"));
    submit(page, "Alipay: the keys do not work");
    page.attach("alipay.alipay_key", &file("alipay_pub.pem"));
    submit(page, "enter an `appid` that is bound to this account");
    page.fill("wechatpay.appid", " ");
    submit(page, "Created merchant");
    for channel in ["wechat-code", "wechat-order", "alipay-code", "alipay-order"] {
        page.shows("dialog", &format!("Passed {channel}"));
    }
    let token = page.text("dialog code");
    wait_until("this site has the merchant, whose shard it may only follow", || {
        done(&deployment.admin_line("merchant list")).contains(MERCHANT)
    });
    page.visit(&format!("merchant?mch={MERCHANT}"));
    page.shows(ACCOUNTS, "Active Valid until");
    token
}

/// WeChat Pay's new key takes over at once. Alipay does not know its new one yet.
fn rotate(page: &mut Browser, deployment: &Deployment, [second, first]: &[Tab; 2]) {
    let approve = |page: &mut Browser, change: &str, outcome: &str| {
        page.click("Review");
        page.confirm("Save", "A second operator must approve");
        page.switch_to(second);
        page.visit("decide");
        page.click("Approve");
        page.shows("dialog", change);
        page.confirm("Approve", outcome);
    };
    page.click("Enter keys: WeChat Pay");
    page.choose("wechatpay.mode", "key");
    page.attach("wechatpay.public_key", &deployment.file("channels/wx_pub.pem"));
    page.fill(
        "wechatpay.public_key_id",
        &deployment.settings("wechatpay.toml").text("platform[2].id"),
    );
    approve(page, "PUB_KEY_ID_", "has accepted the new keys");

    page.switch_to(first);
    page.click("Enter keys: Alipay");
    page.attach("alipay.key", &deployment.file("wechatpay/public.key"));
    approve(page, "Application's private key", "The new keys are pending");
}

/// Site 1 relays the file to the site with the earlier bills. Even compressed, it is larger than
/// any other request may be.
fn upload_a_bill(page: &mut Browser, deployment: &Deployment) {
    let from = deployment.all_sites().text("bills[0].from");
    let (day, file) = (from.parse::<Day>().unwrap().plus(1), deployment.file("bill.csv"));
    let header = "kind,reference,amount,currency,fee,time,unread\n";
    deployment.write("bill.csv", header);
    let earlier =
        ["--service=csv", "--account=bankCNY", "--day", &from, "--bill", file.to_str().unwrap()];
    done(&deployment.configured(2, "reconcile", &earlier));

    page.visit("bills");
    page.click("Upload a CSV bill");
    page.value(&format!("document.querySelector('dialog [name=day]').value = {}", json!(day)));
    deployment.write("wrong.csv", &format!("{header}charge,r,1.23E+11,CNY,,{day},\n"));
    page.attach("bill", &deployment.file("wrong.csv"));
    page.click("Upload");
    page.shows("dialog", "The bill was not reconciled: line 2");
    let hasher = std::hash::RandomState::new();
    let noise =
        |row| String::from_iter((0..3_000).map(|it| format!("{:x}", hasher.hash_one((row, it)))));
    let rows =
        String::from_iter((0..200).map(|it| format!("charge,r{it},5,CNY,,{day},{}\n", noise(it))));
    deployment.write("bill.csv", &format!("{header}{rows}"));
    page.attach("bill", &file);
    page.click("Upload");
    page.click("View the report");
    page.shows("main", "bankCNY · Site 2");
    page.shows("[aria-label=Totals]", "10.00 200 payments");
}
