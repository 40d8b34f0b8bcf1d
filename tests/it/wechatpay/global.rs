//! Payments over WeChat Pay's global API, beside the mainland's.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::caller::{barcode, with};
use tests::{Caller, Deployment, Process, Provider, Wallet, done};

const KEYS: &str = "channels/wechat-global.toml";
const DIRECT: &str = "M000001";
const SUB: &str = "M000002";
const MAINLAND: &str = "M000003";
const KINDS: [&str; 5] = ["MICROPAY", "NATIVE", "JSAPI", "APP", "MWEB"];
const NEVER_PAYS: &str = "--payer-after=1s\n--payer-never=100%\n";

struct World {
    wallet: Wallet,
    caller: Caller,
    /// The simulator's option that selects the reading.
    reading: String,
    deployment: Deployment,
}

impl World {
    /// The simulator speaks plain HTTP, so that a proxy can read the requests.
    fn new(reading: &str) -> Self {
        let deployment = Deployment::init(3);
        deployment.share_clock();
        deployment.init_wallet(Provider::WeChat);
        deployment.settings("wechatpay.toml").unset("cert").unset("key").unset("client_ca");
        if reading == "alike" {
            let keys = deployment.settings(KEYS);
            keys.set("refund_not_found", "RESOURCE_NOT_EXISTS");
            // The last account uses WeChat Pay's public key.
            let id = keys.get("accounts[0].platform[0].id");
            keys.add(&format!("platform = [{{ id = {id}, key = 'wx_pub.pem' }}]"));
        }
        let reading = format!("--global-reading={reading}\n");
        let wallet = deployment.start_wallet(Provider::WeChat, &reading);
        let url = wallet.url.replace("https", "http");
        for product in ["code", "global-code", "order", "global-order"] {
            let channel = deployment.add_channel(product, "wechatpay", product, &url);
            channel.set("keys", KEYS).set("first_query_after_ms", 300);
            for plan in ["query_plan_ms", "payer_plan_ms", "refund_plan_ms"] {
                channel.set(plan, [500]);
            }
        }
        deployment.route(["MICROPAY"], [2, 3]);
        deployment.route(["QR_CODE", "WALLET"], [4, 5]);
        deployment.receive_callbacks();
        Self { wallet, caller: Caller::new(&deployment), reading, deployment }
    }

    fn serve(&self) -> Process {
        let site = self.deployment.serve_providers();
        let id = |key: &str| self.wallet.simulator().text(&format!("accounts{key}.mchid"));
        let store = ["--mcc=5812", "--store-name=海港茶室", "--store-address=1 Queen's Road"];
        let sub = format!("{}/{}", id("[3]"), id("[3].subs[0]"));
        for (merchant, account) in [(DIRECT, id("[2]")), (SUB, sub)] {
            let assign = ["account", merchant, "wechatpay", &account];
            done(&self.deployment.admin(&[&assign[..], &store].concat()));
        }
        self.deployment.assign(MAINLAND, &self.wallet);
        site
    }

    fn replan(&self, plan: &str) {
        self.wallet.replan(&format!("{}{plan}", self.reading));
    }

    /// Restarts the site and the simulator, on a clock that is six minutes later.
    fn skip_six_minutes(mut self, site: Process) -> (Self, Process) {
        site.kill();
        self.wallet.process.kill();
        self.deployment.set_time(self.deployment.now_ms() + 360_000);
        self.wallet = self.deployment.start_wallet(Provider::WeChat, &self.reading);
        let site = self.deployment.serve_providers();
        (self, site)
    }

    /// Sends a payment of one of the [`KINDS`].
    fn pay(&self, path: &str, kind: &str, currency: &str) -> Value {
        let fields = match kind {
            "MICROPAY" => barcode(&Provider::WeChat.barcode(self.ledger().len() as u64)),
            "NATIVE" => json!({ "method": "QR_CODE", "scene": "WEB" }),
            "JSAPI" => json!({ "method": "WALLET", "scene": "WEB", "payer_token": "oPayer" }),
            "APP" => json!({ "method": "WALLET", "scene": "APP" }),
            _ => json!({ "method": "WALLET", "scene": "WEB", "client_ip": "203.0.113.9" }),
        };
        self.caller.impatient().pay(path, with(fields, json!({ "currency": currency })))
    }

    fn ledger(&self) -> Vec<Value> {
        self.wallet.ledger().lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Counts the ledger's entries of an operation that have a state.
    fn count(&self, did: &str, state: &str) -> usize {
        self.ledger().iter().filter(|it| it["did"] == did && it["state"] == state).count()
    }

    /// Takes every kind of payment abroad, and some in CNY, and refunds a part of each.
    fn sell_and_refund(&self) {
        let abroad = [DIRECT, SUB].into_iter().flat_map(|it| KINDS.map(|kind| (it, kind, "HKD")));
        let in_yuan = [DIRECT, MAINLAND].map(|it| [(it, KINDS[0], "CNY"), (it, KINDS[1], "CNY")]);
        let sales: Vec<_> = abroad.chain(in_yuan.concat()).collect();
        let path = |(merchant, kind, currency): (&str, &str, &str)| {
            format!("{merchant}/{kind}-{currency}")
        };
        for &sale in &sales {
            let response = self.pay(&path(sale), sale.1, sale.2);
            assert!(response["state"].is_string(), "{sale:?}: {response}");
            self.caller.processed(&path(sale));
        }
        for &sale in &sales {
            let paid = self.caller.ends(&path(sale), "PAID");
            assert_eq!((&paid["amount"], &paid["currency"]), (&json!(1_250), &json!(sale.2)));
            assert_eq!(paid["channel_ref"].as_str().map(str::len), Some(28), "{paid}");
            let refund = json!({ "amount": 250, "currency": sale.2 });
            self.caller.put(&format!("{}/refunds/r", path(sale)), &refund);
        }
        for &sale in &sales {
            self.caller.ends(&format!("{}/refunds/r", path(sale)), "SUCCESS");
        }
        // The provider has booked each as its kind, at the API of its merchant's account.
        let orders = self.ledger().into_iter().map(|mut it| it["order"].take());
        let booked = orders.filter(Value::is_object).map(|it| {
            json!([it["trade"], it["global"]["currency"], it["party"]["sub_mchid"].is_string()])
        });
        let expected = sales.iter().map(|&(merchant, kind, currency)| {
            json!([kind, (merchant != MAINLAND).then_some(currency), merchant == SUB])
        });
        assert_eq!(Vec::from_iter(booked), Vec::from_iter(expected));
        assert_eq!(self.count("refund", "SUCCESS"), sales.len());
        let rejected = self.pay("M000003/abroad", "NATIVE", "HKD");
        assert_eq!([&rejected["code"], &rejected["field"]], ["INVALID_FIELD", "currency"]);
    }

    /// Closes an unpaid order and reverses an unconfirmed barcode payment, for both merchants.
    fn cancel(self, site: Process) -> Self {
        self.replan(NEVER_PAYS);
        let open = [DIRECT, SUB].map(|it| {
            [("NATIVE", "WAIT_PAYER"), ("MICROPAY", "PROCESSING")].map(|(kind, state)| {
                let path = format!("{it}/unpaid-{kind}");
                self.pay(&path, kind, "HKD");
                self.caller.reaches(&path, state);
                self.caller.impatient().post(&format!("{path}/close"));
                path
            })
        });
        let ends_unpaid = |world: &Self, path: &str| {
            let end = world.caller.until(path, |it| it["final"] == true);
            assert!(end["state"] == "CLOSED" || end["state"] == "FAILED", "{end}");
        };
        // The provider has confirmed these charges, so no delayed copy can follow their reversal.
        open.iter().for_each(|[_, barcode]| ends_unpaid(&self, barcode));
        assert_eq!(self.count("cancel", "CLOSED"), 0, "an order is not closed early");
        let (world, _site) = self.skip_six_minutes(site);
        open.iter().for_each(|[order, _]| ends_unpaid(&world, order));
        assert_eq!([world.count("cancel", "CLOSED"), world.count("cancel", "REVOKED")], [2, 2]);
        world
    }
}

#[test]
fn every_kind_is_paid_refunded_and_cancelled_where_the_api_is_unlike_the_mainlands() {
    let world = World::new("unlike");
    let site = world.serve();
    world.sell_and_refund();
    world.cancel(site);
}

#[test]
fn every_kind_is_paid_refunded_and_cancelled_where_the_api_is_like_the_mainlands() {
    let world = World::new("alike");
    let site = world.serve();
    world.sell_and_refund();
    world.cancel(site);
}

/// The simulator's code is the mainland's here, which must not be assumed.
#[test]
fn check_warns_of_an_unset_code_and_try_prints_it() {
    let world = World::new("alike");
    world.deployment.settings(KEYS).unset("refund_not_found");
    let checked = tests::text(&world.deployment.check(1));
    assert!(checked.contains("refund_not_found") && !checked.contains("order_not_found"));
    let account = world.wallet.simulator().text("accounts[2].mchid");
    let tried =
        tests::text(&world.deployment.run(&format!("try global-order --account {account}")));
    assert!(tried.contains("refund_not_found = \"RESOURCE_NOT_EXISTS\""), "{tried}");
    assert!(!tried.contains("order_not_found"), "{tried}");
}

#[test]
fn low_funds_decline_a_barcode_without_a_reversal() {
    let world = World::new("unlike");
    let _site = world.serve();
    world.replan("--decline=100%");
    world.pay("M000001/poor", "MICROPAY", "HKD");
    assert_eq!(world.caller.ends("M000001/poor", "FAILED")["reason"], "INSUFFICIENT_FUNDS");
    assert_eq!(world.count("cancel", "REVOKED"), 0);
}

#[test]
fn a_failed_refund_is_repeated_without_a_code_for_not_found() {
    let world = World::new("unlike");
    world.deployment.settings(KEYS).unset("refund_not_found");
    let _site = world.serve();
    world.pay("M000001/tea", "MICROPAY", "HKD");
    world.caller.ends("M000001/tea", "PAID");
    world.replan("--follow-up-code=BIZERR_NEED_RETRY");
    let refund = "M000001/tea/refunds/r";
    world.caller.impatient().put(refund, &json!({ "amount": 250, "currency": "HKD" }));
    world.caller.until(refund, |it| it["channel_ref"] == "BIZERR_NEED_RETRY");
    world.replan("");
    world.caller.ends(refund, "SUCCESS");
    assert_eq!(world.count("refund", "SUCCESS"), 1);
}

#[test]
#[ignore = "needs Maven: .ci/run tests"]
fn wechat_pays_java_sdk_verifies_every_call() {
    let world = World::new("unlike");
    let (deployment, folder) =
        (&world.deployment, Path::new(env!("CARGO_MANIFEST_DIR")).join("java"));
    let output = format!("-Dmdep.outputFile={}", deployment.path("classpath"));
    let mut maven = Command::new("mvn");
    maven.args(["-B", "-q", "dependency:build-classpath", &output]).current_dir(&folder);
    done(&maven.output().unwrap());
    let (mut java, address) = (Command::new("java"), deployment.local(53));
    java.args(["-cp", &deployment.read("classpath")]).arg(folder.join("VerifyingProxy.java"));
    java.args([address.split_once(':').unwrap().1, &world.wallet.url.replace("https", "http")]);
    java.args(
        ["global", "institution"].map(|it| deployment.file(&format!("channels/{it}_cert.pem"))),
    );
    let proxy = Process::start("proxy", java, &deployment.file("proxy.out"));
    proxy.wait_log("ready");
    for channel in [2, 4] {
        deployment.set(&format!("channels[{channel}].access"), [format!("http://{address}")]);
    }
    let site = world.serve();
    world.sell_and_refund();
    let _world = world.cancel(site);
    let printed = proxy.printed();
    assert!(!printed.contains("INVALID"), "{printed}");
    let calls =
        "/pay /native /jsapi /app /mweb /close /reverse /refunds /out-refund-no/ /certificates";
    for call in calls.split(' ').chain(["GET /v3/global/transactions/out-trade-no/"]) {
        assert!(printed.contains(call), "{call}: {printed}");
    }
}
