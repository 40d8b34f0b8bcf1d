//! Mistakes with an account's keys, and how the console names them.

use protocol::id::MchId;
use tests::caller::barcode;
use tests::cluster::Cluster;
use tests::{Caller, Deployment, Provider, Wallet, done, wait_until};

use crate::browser::Browser;
use crate::cluster::wait_for_balanced_leaders;

const ACCOUNTS: &str = "[aria-label='Accounts at providers']";
/// The beginning of every PKCS#12 file.
const P12: [u8; 9] = [0x30, 0x82, 0x0a, 0xc2, 2, 1, 3, 0x30, 0x82];

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn one_operator_corrects_a_new_accounts_keys_in_chinese() {
    let deployment = Deployment::init(1);
    let wallet = configure(&deployment, "code-v2");
    let _site = deployment.serve();
    done(&deployment.admin_line("policy account-approval on"));
    let mut page = Browser::open(tests::browser(), &deployment.file(""), "about:blank");
    page.log_in(&deployment.login_link("admin"));
    page.click("中文");
    page.shows("nav", "对账");
    onboard(&mut page, &deployment, &wallet);
    page.visit("merchant?mch=tea");
    page.shows("main .account", "未录入 APIv2 密钥");
    page.errors.retain(|it| !["status of 400", "status of 409"].iter().any(|of| it.contains(of)));
    assert_eq!(page.errors, Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn an_approved_mistake_fails_the_test_and_shows_on_the_merchants_page() {
    let mut cluster = Cluster::init(3, 2);
    let wallet = configure(&cluster.deployment, "code");
    cluster.start();
    wait_for_balanced_leaders(&cluster, 1);
    let (deployment, account) = (&cluster.deployment, wallet.simulator().text("accounts[0].mchid"));
    // The console's site then sends none of the merchant's payments.
    let is_elsewhere =
        |id: &String| cluster.leader(1, MchId::parse(id.as_bytes()).unwrap().shard(12)) != 1;
    let merchant = (0..).map(|it| format!("M0tea{it}")).find(is_elsewhere).unwrap();
    done(&deployment.run(&format!(
        "admin keys put wechatpay {account} certificate=channels/apiclient_cert.pem \
         key=channels/apiclient_key.pem api_key=channels/apiclient_apiv3.key"
    )));
    let create = format!("admin merchant create {merchant} --account wechatpay={account}");
    wait_until("the leader has the keys", || deployment.run(&create).status.success());
    done(&deployment.admin_line("policy account-approval on"));
    let _api_server = deployment.api_server();
    let mut page = Browser::open(tests::browser(), &deployment.file(""), "about:blank");
    let [second, first] = ["admin-2", "admin"].map(|it| page.log_in(&deployment.login_link(it)));

    page.visit(&format!("merchant?mch={merchant}"));
    page.shows(ACCOUNTS, "Active");
    propose_in_two_steps(&mut page, deployment);
    page.switch_to(&second);
    page.visit("decide");
    page.click("Approve");
    page.shows("dialog", "wxmistyped");
    let changes = page.text("dialog");
    page.click("Approve");
    page.shows("dialog > .told .bad", "the account fails its test");
    page.shows("dialog", "enter an `appid` that is bound to this account");
    assert!(changes.contains("API v2 key"), "the first step is kept: {changes}");

    page.switch_to(&first);
    let (caller, mut number) = (Caller::new(deployment), 0);
    wait_until("the page shows the rejections", || {
        number += 1;
        let fields = barcode(&Provider::WeChat.barcode(number));
        caller.pay(&format!("{merchant}/sale-{number}"), fields);
        // This stays within a new merchant's rate limit.
        std::thread::sleep(std::time::Duration::from_millis(600));
        page.text(ACCOUNTS).contains("Payments rejected")
    });
    page.shows(ACCOUNTS, "payments rejected with APPID_MCHID_NOT_MATCH");
    assert!(!page.text(ACCOUNTS).contains("Active"));
    assert_eq!(page.errors, Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn one_operator_adds_a_service_account_to_an_unused_account() {
    const WARNING: &str = "cannot be paid inside WeChat";
    const STOPS: &str = "Payments inside WeChat stop";
    let deployment = Deployment::init(1);
    let wallet = configure(&deployment, "code");
    deployment.write("link.key", &"5a".repeat(32));
    deployment
        .set("checkout.listen", deployment.local(5))
        .set("checkout.url", format!("http://{}", deployment.local(5)))
        .set("checkout.link_key", "link.key")
        .set("checkout.wechat_appid", "wxplatform")
        .set("checkout.wechat_api", &*wallet.url)
        .set("checkout.wechat_secret", "channels/wechat_app.secret");
    let _site = deployment.serve();
    let (account, appid) =
        (wallet.simulator().text("accounts[0].mchid"), wallet.keys().text("appid"));
    done(&deployment.run(&format!(
        "admin keys put wechatpay {account} certificate=channels/apiclient_cert.pem \
         key=channels/apiclient_key.pem api_key=channels/apiclient_apiv3.key appid={appid}"
    )));
    done(&deployment.admin_line("policy account-approval on"));
    let mut page = Browser::open(tests::browser(), &deployment.file(""), "about:blank");
    page.log_in(&deployment.login_link("admin"));
    page.visit("merchants");
    page.click("New merchant");
    page.fill("name", "Tea");
    page.fill("merchant", "tea");
    page.fill("wechatpay", &account);
    page.click("Review");
    page.shows("dialog .told", WARNING);

    page.choose("wechatpay.mode", "certificates");
    page.attach("wechatpay.certificate", &deployment.file("channels/apiclient_cert.pem"));
    page.attach("wechatpay.key", &deployment.file("channels/apiclient_key.pem"));
    page.fill("wechatpay.api_key", deployment.read("channels/apiclient_apiv3.key").trim());
    page.value("document.querySelectorAll('dialog details').forEach(it => it.open = true)");
    page.fill("wechatpay.app_secret", deployment.read("channels/wechat_app.secret").trim());
    deployment.write("MP_verify.txt", "AbCdEf0123456789");
    page.attach("wechatpay.verification_file", &deployment.file("MP_verify.txt"));
    page.click("Review");
    page.shows("dialog .told", "will be created");
    let preview = page.text("dialog .told");
    page.click("Create the merchant");
    page.shows("dialog .told", "Created merchant");
    assert!(!(preview + &page.text("dialog")).contains(WARNING));
    page.click("Close");

    // Now a merchant uses the account.
    page.visit("merchant?mch=tea");
    page.click("Enter keys: WeChat Pay");
    page.choose("wechatpay.stored_secret", "delete");
    page.click("Review");
    page.shows("dialog .told", STOPS);
    page.confirm("Save", "A second operator must approve");
    page.shows(ACCOUNTS, &format!("Stored AppSecret of {appid}"));
    page.log_in(&deployment.login_link("admin-2"));
    page.visit("merchant?mch=tea");
    page.click("Approve");
    page.shows("dialog", STOPS);
    page.confirm("Approve", STOPS);
}

fn configure(deployment: &Deployment, barcodes: &str) -> Wallet {
    let wallet = deployment.wallet(Provider::WeChat, "");
    deployment.receive_callbacks();
    wallet.keys().set("server_ip", "127.0.0.1").set("oauth_api", &*wallet.url);
    let file = "channels/wechat.toml";
    deployment.write(file, deployment.read(file).split("[[accounts]]").next().unwrap());
    for product in [barcodes, "order"] {
        deployment.connect(&wallet, product);
    }
    deployment.route(["MICROPAY"], [2]);
    deployment.route(["QR_CODE"], [3]);
    wallet
}

fn onboard(page: &mut Browser, deployment: &Deployment, wallet: &Wallet) {
    let file = |name: &str| deployment.file(&format!("channels/{name}"));
    let submit = |page: &mut Browser, outcome: &str| {
        page.click("下一步");
        page.shows("dialog .told", "未录入 APIv2 密钥");
        page.click("确认新建");
        page.shows("dialog :is(.told, .problem)", outcome);
    };
    page.visit("merchants");
    page.click("新建商户");
    page.fill("name", "朝阳咖啡");
    page.fill("merchant", "tea");
    page.fill("wechatpay", &wallet.simulator().text("accounts[0].mchid"));
    page.shows("dialog", "商户 API 私钥");
    assert!(!page.text("dialog").contains("商户号"), "only the provider's ID has that name");

    std::fs::write(file("apiclient_cert.p12"), P12).unwrap();
    page.attach("wechatpay.certificate", &file("apiclient_cert.p12"));
    page.attach("wechatpay.key", &file("wx_pub.pem"));
    page.attach("wechatpay.public_key", &file("wx_pub.pem"));
    page.fill("wechatpay.public_key_id", "1");
    page.fill("wechatpay.api_key", &"x".repeat(32));
    page.fill("wechatpay.appid", "wxmistyped");
    submit(page, "（apiclient_cert.pem）: 这是 PKCS#12 文件");
    page.attach("wechatpay.certificate", &file("apiclient_cert.pem"));
    submit(page, "微信支付公钥 ID: 应以 PUB_KEY_ID_ 开头");
    let id = deployment.settings("wechatpay.toml").text("platform[2].id");
    page.fill("wechatpay.public_key_id", &id);
    submit(page, "（apiclient_key.pem）: 这是公钥，不是私钥");
    page.attach("wechatpay.key", &file("apiclient_key.pem"));
    submit(page, "密钥验证失败");
    page.fill("wechatpay.api_key", deployment.read("channels/apiclient_apiv3.key").trim());
    submit(page, "请核对 AppID");
    page.fill("wechatpay.appid", "wxwithoutqr");
    submit(page, "未通过检测");
    // A merchant may not need what fails.
    submit(page, "商户 tea 已创建");
    page.shows("dialog .trial", "请核对 AppID");
    page.shows("dialog .trial", "未录入 APIv2 密钥");
    page.click("关闭");
}

fn propose_in_two_steps(page: &mut Browser, deployment: &Deployment) {
    page.click("Enter keys: WeChat Pay");
    page.fill("wechatpay.api_v2_key", deployment.read("channels/apiclient_apiv2.key").trim());
    page.click("Review");
    page.confirm("Save", "A second operator must approve");
    page.shows(ACCOUNTS, "Proposed by admin");
    page.click("Enter keys: WeChat Pay");
    page.fill("wechatpay.appid", "wxmistyped");
    page.click("Review");
    page.confirm("Save", "A second operator must approve");
    wait_until("the console's site has the second proposal", || {
        done(&deployment.admin_line("keys waiting")).contains("wxmistyped")
    });
}
