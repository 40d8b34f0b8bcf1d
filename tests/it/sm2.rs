//! Accounts with SM2 keys, at the simulated WeChat Pay and Alipay.

mod openssl;

use serde_json::{Value, json};
use std::sync::Arc;
use tests::caller::{barcode, payment};
use tests::http::send;
use tests::{Caller, Deployment, Provider, Wallet, done, wait_until};

use crate::checkout::{Payer, add_checkout};

const WALLETS: [Provider; 2] = [Provider::WeChat, Provider::Alipay];
const PAYERS: &str = "--payers=500ms\n";
const NO_PAYERS: &str = "--payers=1s\n--payers-never=100%\n";
/// Intervals between the queries of a QR order. With the second, only a callback reports a payment.
const POLLS_MS: u32 = 500;
const NO_POLLS_MS: u32 = 600_000;

/// A wallet with SM2 keys, whose barcodes are channel 2 and whose orders are channel 3.
struct World {
    wallet: Wallet,
    caller: Caller,
    deployment: Deployment,
}

impl World {
    fn new(provider: Provider, plan: &str, polls_ms: u32) -> Self {
        let deployment = Deployment::init(2);
        deployment.init_wallet_with(provider, &["--sm2"]);
        let wallet = deployment.start_wallet(provider, plan);
        for (product, polls_ms) in [("code", POLLS_MS), ("order", polls_ms)] {
            let channel = deployment.connect(&wallet, product);
            channel.set("payer_plan_ms", [polls_ms]).set("refund_plan_ms", [300]);
            channel.set("reply_timeout_ms", 30_000);
        }
        deployment.route(["MICROPAY"], [2]);
        deployment.route(["QR_CODE", "WALLET"], [3]);
        deployment.receive_callbacks();
        Self { wallet, caller: Caller::new(&deployment), deployment }
    }

    /// An account that has the wallet's public key, and one that downloads its certificates.
    fn accounts(&self) -> [String; 2] {
        match self.wallet.provider {
            Provider::WeChat => [self.wallet.account(0), self.wallet.partner().join("/")],
            _ => [0, 1].map(|at| self.wallet.account(at)),
        }
    }

    fn assign(&self, merchant: &str, account: &str) {
        done(&self.deployment.admin(&["account", merchant, self.wallet.provider.kind(), account]));
    }

    /// Retries until the account's keys are confirmed, and waits until the payer has paid.
    fn pay(&self, path: &str, fields: Value) {
        let body = payment(fields);
        wait_until("the payment exists", || {
            self.caller.put(path, &body)["transaction_id"].is_string()
        });
        self.caller.ends(path, "PAID");
    }

    /// Takes 12.50 by barcode and by QR code, and refunds 1.00.
    fn sell(&self, merchant: &str, barcode_id: u64) {
        self.pay(&format!("{merchant}/till"), barcode(&self.wallet.provider.barcode(barcode_id)));
        self.pay(&format!("{merchant}/qr"), qr_order());
        let refund = format!("{merchant}/qr/refunds/r-1");
        self.caller.refund(&refund, 100);
        self.caller.ends(&refund, "SUCCESS");
    }

    /// Counts the rejected callbacks whose cause begins with this text.
    fn rejected_callbacks(&self, cause: &str) -> u64 {
        let (page, label) = (self.deployment.metrics(1), format!("cause=\"{cause}"));
        let lines = page.lines().filter(|it| it.starts_with("payswitch_notices_refused_total{"));
        let counts = lines.filter(|it| it.contains(&label)).map(|it| it.rsplit(' ').next());
        counts.map(|it| it.unwrap().parse::<u64>().unwrap()).sum()
    }
}

fn qr_order() -> Value {
    json!({ "method": "QR_CODE", "scene": "WEB", "tags": { "subject": "茶" } })
}

#[test]
fn accounts_in_keys_files_take_payments_and_refund() {
    for provider in WALLETS {
        // The keys file lacks this certificate, so the site must download and verify it.
        let plan = format!("{PAYERS}--platform-certificate=2\n");
        let world = World::new(provider, &plan, NO_POLLS_MS);
        let site = world.deployment.serve_providers();
        for (id, account) in (1..).zip(world.accounts()) {
            let merchant = format!("M{id:06}");
            world.assign(&merchant, &account);
            world.sell(&merchant, id);
        }
        assert!(site.stop().success());
        world.deployment.assert_audit("log: paid 5000 refunded 200;");
    }
}

#[test]
fn accounts_with_stored_keys_take_payments_and_refund() {
    let wechat = "certificate=channels/apiclient_cert.pem key=channels/apiclient_key.pem \
        api_key=channels/apiclient_apiv3.key";
    let alipay = "key=channels/app_cert_key.pem certificate=channels/app_cert.pem \
        root=channels/alipay_root.pem alipay_certificate=channels/alipay_cert_1.pem";
    for (provider, at, fields) in [(Provider::WeChat, 0, wechat), (Provider::Alipay, 1, alipay)] {
        // Nobody may pay the order with which `keys put` tests the account.
        let world = World::new(provider, NO_PAYERS, NO_POLLS_MS);
        let (deployment, account) = (&world.deployment, world.wallet.account(at));
        let file = format!("channels/{}.toml", provider.files());
        deployment.write(&file, deployment.read(&file).split("[[accounts]]").next().unwrap());
        let _site = deployment.serve();
        done(&deployment.run(&format!("admin keys put {} {account} {fields}", provider.kind())));
        world.wallet.replan(PAYERS);
        world.assign("M000001", &account);
        world.sell("M000001", 1);
    }
}

#[test]
fn polls_find_a_payment_whose_callback_has_the_other_suite() {
    for provider in WALLETS {
        let world = World::new(provider, &format!("{PAYERS}--notice-other-suite=100%\n"), POLLS_MS);
        let _site = world.deployment.serve_providers();
        world.deployment.assign("*", &world.wallet);
        world.pay("qr", qr_order());
        wait_until("the callback is rejected", || world.rejected_callbacks("") > 0);
        assert!(world.wallet.process.stop().success());
        let printed = world.deployment.read(&format!("{}.out", provider.kind()));
        assert!(printed.contains("callbacks: accepted 0,"), "{printed}");
    }
}

#[test]
fn try_passes_and_says_that_paying_inside_wechat_is_unavailable() {
    for provider in WALLETS {
        let world = World::new(provider, NO_PAYERS, POLLS_MS);
        for account in world.accounts() {
            let line = format!("try {}-order --account {account}", provider.files());
            let printed = done(&world.deployment.run(&line));
            assert!(
                ["credentials", "query", "order"].iter().all(|it| passed(&printed, it)),
                "{printed}"
            );
            let says_so =
                printed.lines().any(|it| it.contains("inside WeChat") && it.contains("SM2"));
            assert_eq!(says_so, provider == Provider::WeChat, "{printed}");
        }
    }
}

/// Whether a check of `payswitch try` has passed.
fn passed(printed: &str, check: &str) -> bool {
    let mut checks = printed.lines().filter_map(|it| it.strip_prefix("passed")?.split_once(':'));
    checks.any(|(name, _)| name.trim() == check)
}

#[test]
fn a_link_offers_wechat_pay_by_qr_code_but_not_inside_wechat() {
    let World { wallet, caller, deployment } = &World::new(Provider::WeChat, NO_PAYERS, POLLS_MS);
    let url = format!("http://{}", deployment.local(5));
    add_checkout(deployment, &url);
    deployment
        .set("checkout.proxies", ["127.0.0.1"])
        .set("checkout.wechat_appid", wallet.keys().get("appid"))
        .set("checkout.wechat_api", &*wallet.url)
        .set("checkout.wechat_secret", "channels/wechat_app.secret")
        .set("checkout.wechat_ca", "channels/wechat-ca.pem");
    let _site = deployment.serve_providers();
    deployment.assign("*", wallet);
    let created = caller.put("/v1/links/M000001/a", &payment(json!({ "subject": "Tea" })));
    let link = created["url"].as_str().unwrap_or_else(|| panic!("{created}"));

    let mut in_wechat = Payer::new(&url, "MicroMessenger");
    assert_eq!(in_wechat.send(link, "").status, 200, "there is no redirect to OAuth");
    assert_eq!(in_wechat.status(link)["wallets"], json!([]));

    let mut desktop = Payer::new(&url, "");
    desktop.send(link, "");
    wait_until("the payment", || {
        desktop.pay(link, r#"{"wallet":"wechatpay"}"#)["state"] == "waiting"
    });
    wait_until("WeChat Pay's own QR code", || desktop.status(link)["offer"]["kind"] == "qr");
}

#[test]
fn a_flood_of_forged_callbacks_leaves_sales_completing() {
    // It is well-formed, so only the full computation shows that it is wrong.
    const SIGNATURE: &str = "MEYCIQCcaqEFPYgrQvjatjINmBvdNakesiBERwXhtWNA9yDSMwIhAJed3PukMgbiIsERxgBc\
        Fc2hxO8Zaa09KekhFjh7r8qD";
    for provider in WALLETS {
        let world = World::new(provider, PAYERS, POLLS_MS);
        let _site = world.deployment.serve_providers();
        world.deployment.assign("*", &world.wallet);
        let (serial, app_id) =
            (world.wallet.keys().get("accounts[0].platform[0].id"), world.wallet.account(0));
        let now_s = (world.deployment.now_ms() / 1_000).to_string();
        let headers = [
            ("Wechatpay-Serial", serial.as_str().unwrap_or("none")),
            ("Wechatpay-Timestamp", now_s.as_str()),
            ("Wechatpay-Nonce", "n"),
            ("Wechatpay-Signature", SIGNATURE),
        ];
        let body = format!("app_id={app_id}&sign_type=SM2&sign={SIGNATURE}");
        let address = world.deployment.address("notices", "listen");
        // The last part names a charge of shard 0.
        let path = format!("/notice/{}-order/AAAAAAAAAAAAA", provider.files());
        let forge = || {
            let response = send(&address, "POST", &path, &headers, &body).unwrap();
            assert!(matches!(response.status, 401 | 503), "{response:?}");
        };
        std::thread::scope(|scope| {
            // The flood also ends if an assertion fails.
            let running = Arc::new(());
            for running in [(); 16].map(|()| Arc::downgrade(&running)) {
                scope.spawn(move || {
                    while running.strong_count() > 0 {
                        forge();
                    }
                });
            }
            wait_until("the flood is verified", || world.rejected_callbacks("bad_signature") >= 50);
            world.sell("M000001", 1);
        });
    }
}
