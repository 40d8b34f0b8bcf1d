//! Payments at QFPay: the switch and the simulated provider, which share no code.
//!
//! `checkout/qfpay.rs` tests payment links beside it.

use books::Day;
use serde_json::{Value, json};
use tests::caller::{barcode, with};
use tests::gateway::now_ms;
use tests::{
    Caller, Deployment, Process, Provider, Wallet, assert_fails, done, http, text, wait_until,
};

const BEIJING_MIN: i16 = 8 * 60;
const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// Queries lag by only 0.1 s, and refunds work at night.
const FAST: &str = "--time-lapse=100";
const NEVER_PAYS: &str = "--payers=1s --payers-never=100%";
const INTERVALS: [&str; 3] = ["query_plan_ms", "payer_plan_ms", "refund_plan_ms"];

/// A site with QFPay's barcode payments as channel 2, and its orders as channel 3. M000002 is the
/// merchant of an agent.
struct World {
    site: Option<Process>,
    wallet: Wallet,
    caller: Caller,
    deployment: Deployment,
}

impl World {
    /// `configure` may change the files before anything starts.
    fn prepared(plan: &str, configure: impl FnOnce(&Deployment)) -> Self {
        let deployment = Deployment::init(2);
        deployment.init_wallet(Provider::QfPay);
        for (product, method) in [("code", "MICROPAY"), ("order", "QR_CODE")] {
            let url = format!("https://{}", deployment.wallet_address(Provider::QfPay));
            let channel = deployment.add_channel(product, "qfpay", product, &url);
            channel.set("keys", "channels/qfpay.toml").set("ca", "channels/qfpay-ca.pem");
            channel.set("first_query_after_ms", 500);
            for interval in INTERVALS {
                channel.set(interval, [500]);
            }
            deployment.route([method], [channel.get("number")]).set("scenes", ["POS"]);
        }
        deployment.receive_callbacks();
        configure(&deployment);
        let wallet = deployment.start_wallet(Provider::QfPay, plan);
        Self { site: None, wallet, caller: Caller::new(&deployment), deployment }
    }

    fn serving(plan: &str, configure: impl FnOnce(&Deployment)) -> Self {
        let mut world = Self::prepared(&format!("{FAST} {plan}"), configure);
        world.site = Some(world.deployment.serve_providers());
        world.deployment.assign("M000001", &world.wallet);
        let mchid = world.wallet.simulator().text("accounts[1].mchids[0]");
        let account = format!("{}/{mchid}", world.wallet.account(1));
        done(&world.deployment.admin(&["account", "M000002", "qfpay", &account]));
        world
    }

    fn replan(&self, plan: &str) {
        self.wallet.replan(&format!("{FAST} {plan}"));
    }

    /// Kills the site, and starts it at a later time of the shared clock.
    fn restart_at(&mut self, time_ms: u64) {
        self.site = None;
        self.deployment.set_time(time_ms);
        self.site = Some(self.deployment.serve_providers());
    }

    /// Requests 12.50 HKD, to be paid within ten minutes.
    fn pay(&self, path: &str, fields: Value) -> Value {
        let time_expire = self.deployment.now_ms() + 10 * MINUTE_MS;
        let fields = with(fields, json!({ "currency": "HKD", "time_expire": time_expire }));
        self.caller.impatient().pay(path, fields)
    }

    fn charge(&self, path: &str) -> Value {
        // A barcode works once, so each payment has its own.
        let number = path.bytes().map(u64::from).sum::<u64>() % 1_000;
        self.pay(path, barcode(&Provider::QfPay.barcode(number)))
    }

    fn order(&self, path: &str) -> Value {
        self.pay(path, json!({ "method": "QR_CODE", "scene": "POS" }))
    }

    fn refund(&self, path: &str, cents: i64) {
        self.caller.impatient().put(path, &json!({ "amount": cents, "currency": "HKD" }));
        self.caller.ends(path, "SUCCESS");
    }

    fn ledger(&self) -> Vec<Value> {
        self.wallet.ledger().lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Pays a barcode and an order for each merchant, and returns their paths.
    fn sell(&self) -> Vec<String> {
        let sales = ["M000001", "M000002"].map(|it| [format!("{it}/code"), format!("{it}/qr")]);
        for [code, qr] in &sales {
            self.charge(code);
            self.order(qr);
        }
        let paths = sales.concat();
        for path in &paths {
            let paid = self.caller.ends(path, "PAID");
            assert!(matches!(paid["channel_ref"].as_str().map(str::len), Some(24 | 26)), "{paid}");
        }
        paths
    }
}

#[test]
fn callbacks_alone_report_barcodes_and_orders_as_paid() {
    let world = World::serving("--qfpay=notify-url --payers=500ms", |it| {
        for channel in [1, 2].map(|at| format!("channels[{at}]")) {
            it.set(&format!("{channel}.first_query_after_ms"), 600_000);
            for interval in INTERVALS {
                it.set(&format!("{channel}.{interval}"), [600_000]);
            }
        }
    });
    world.sell();
    world.deployment.assert_audit("log: paid 5000 refunded 0;");
}

#[test]
fn polls_alone_find_payments_whose_callbacks_go_to_the_registered_url() {
    let world = World::serving("--payers=500ms", |it| {
        let url = format!("{}/order", it.site(1).text("notices.public"));
        let simulator = it.settings("qfpay.toml");
        simulator.set("accounts[0].notify_url", &*url).set("accounts[1].notify_url", &*url);
    });
    world.sell();
    world.wallet.process.signal("TERM");
    world.wallet.process.wait_log("callbacks: accepted 0,");
}

#[test]
fn queries_prove_charges_and_refunds_whose_responses_are_errors() {
    let world = World::serving("", |_| {});
    let paths = world.sell();
    world.replan("--system-error=100%");
    world.charge("doubt");
    world.caller.ends("doubt", "PAID");
    world.refund("doubt/refunds/all", 1_250);
    world.replan("");
    for path in &paths {
        world.refund(&format!("{path}/refunds/part"), 250);
    }
    let queried = world.caller.get("doubt?refresh=true");
    assert!(queried["state"] == "PAID" && queried["refunded"] == 1_250, "{queried}");
    world.replan("--decline=100% --decline-code=1201");
    world.charge("poor");
    assert_eq!(world.caller.ends("poor", "FAILED")["reason"], "INSUFFICIENT_FUNDS");
    world.deployment.assert_audit("log: paid 6250 refunded 2250;");
}

#[test]
fn a_429_is_no_decline() {
    let world = World::serving("--log-requests", |_| {});
    let wait_throttled = |class: &str| {
        wait_until("a request about a payment is throttled", || {
            let log = world.deployment.read("data/channel/qfpay-requests.jsonl");
            let all = Vec::from_iter(log.lines().filter_map(|line| line.parse::<Value>().ok()));
            let charge = all.iter().rfind(|it| it["class"] == "charges");
            let mut own = all.iter().filter(|it| charge.is_some_and(|of| of["id"] == it["id"]));
            own.any(|it| it["class"] == class && it["throttled"] == true)
        });
    };
    world.replan("--system-error=100% --quota=queries:0");
    world.charge("paid");
    wait_throttled("queries");
    world.replan("--quota=charges:0");
    world.caller.get("paid?refresh=true");
    world.caller.ends("paid", "PAID");

    world.charge("throttled");
    wait_throttled("charges");
    // This waits for a second, in which the site handles the response.
    let response = world.caller.impatient().get("throttled");
    assert_eq!(response["state"], "PROCESSING", "{response}");
}

#[test]
fn a_barcode_that_stays_pending_becomes_manual_and_is_never_cancelled() {
    let mut world = World::serving(NEVER_PAYS, |it| {
        it.share_clock();
        it.set("channels[1].in_doubt_alarm_ms", 2_000).set("channels[1].manual_after_ms", 2_000);
        it.set("channels[1].reverse_after_ms", 500);
    });
    world.charge("pending");
    world.caller.reaches("pending", "WAIT_PAYER");
    world.restart_at(world.deployment.now_ms() + 20 * MINUTE_MS);
    world.caller.reaches("pending", "MANUAL");
    let ledger = world.wallet.ledger();
    assert!(ledger.contains("USERPAYING") && !ledger.contains("forbidden"), "{ledger}");
}

#[test]
fn abandoned_orders_end_without_an_operator_under_both_readings() {
    let mut world = World::serving(NEVER_PAYS, Deployment::share_clock);
    for (at, reading) in ["", "--qfpay=closes"].into_iter().enumerate() {
        world.replan(&format!("{NEVER_PAYS} {reading}"));
        let [abandoned, closed] = ["abandoned", "closed"].map(|it| format!("{it}-{at}"));
        for path in [&abandoned, &closed] {
            world.order(path);
            world.caller.reaches(path, "WAIT_PAYER");
        }
        world.caller.impatient().post(&format!("{closed}/close"));
        assert_ne!(world.caller.without_wait().get(&closed)["final"], true, "it can still be paid");
        world.restart_at(world.deployment.now_ms() + 20 * MINUTE_MS);
        assert_eq!(world.caller.ends(&abandoned, "CLOSED")["reason"], "EXPIRED");
        world.caller.ends(&closed, "CLOSED");
    }
    world.deployment.assert_audit("log: paid 0 ");
}

#[test]
fn stored_keys_sign_and_stay_secret() {
    let world = World::prepared(FAST, |_| {});
    let (deployment, account) = (&world.deployment, world.wallet.account(0));
    let file = deployment.read("channels/qfpay.toml");
    deployment.write("channels/qfpay.toml", file.split("[[accounts]]").next().unwrap());
    let site = deployment.serve();
    let put = deployment.run(&format!("admin keys put qfpay {account} key=channels/qfpay-1.key"));
    let put = done(&put);
    done(&deployment.admin(&["account", "M000001", "qfpay", &account]));
    wait_until("the site uses the keys", || world.charge("sale")["state"].is_string());
    world.caller.ends("sale", "PAID");
    let tried = done(&deployment.run(&format!("try code --account {account}")));
    assert!(tried.contains("passed     credentials"), "{tried}");
    let printed = [put, tried, site.printed()];
    deployment.assert_hides(&[&deployment.read("channels/qfpay-1.key")], &printed);
}

#[test]
fn try_passes_and_names_a_wrong_key() {
    let world = World::prepared("", |_| {});
    let (deployment, account) = (&world.deployment, world.wallet.account(0));
    let run = |channel: &str| deployment.run(&format!("try {channel} --account {account}"));
    let has = |printed: &str, verdict: &str, part: &str| {
        printed.lines().any(|line| line.starts_with(verdict) && line.contains(part))
    };
    for (channel, check) in [("code", "query:"), ("order", "order:")] {
        let printed = done(&run(channel));
        assert!(has(&printed, "passed", check), "{printed}");
    }
    assert!(world.ledger().iter().all(|it| it["state"] == "NOTPAY" && it["did"] != "forbidden"));
    deployment.write("channels/qfpay-1.key", &"0".repeat(32));
    let failed = run("order");
    assert_fails(&failed, 1, "credentials");
    assert!(has(&text(&failed), "failed", "key"), "{}", text(&failed));
}

#[test]
fn a_channel_cannot_name_another_wallet_than_that_of_its_orders() {
    let world = World::prepared("", |it| {
        it.set("channels[2].wallet", "wechatpay");
    });
    let printed = text(&world.deployment.configured(1, "check", &[]));
    assert!(printed.contains(r#"needs wallet = "alipayhk""#), "{printed}");
}

#[test]
fn a_csv_bill_reconciles() {
    let day = Day::local(now_ms(), BEIJING_MIN).plus(2);
    let at_hour = |hour: u64| day.local_start_ms(BEIJING_MIN) + hour * HOUR_MS;
    let mut world = World::serving("", |it| {
        it.share_clock();
        let bill = it.all_sites().push("bills");
        bill.set("name", "qf").set("channels", [2, 3]).set("currencies", ["HKD"]);
        bill.set("from", day.to_string()).set("clearing_days", 0);
    });
    world.restart_at(at_hour(12));
    world.sell();
    world.refund("code/refunds/r", 250);
    world.restart_at(at_hour(50));
    world.deployment.wait_booked(1, at_hour(50));

    let moved = world.ledger().into_iter().filter(|it| it["state"] == "SUCCESS");
    let rows = String::from_iter(moved.map(|it| {
        let id = it["out_refund_no"].as_str().or(it["out_trade_no"].as_str()).unwrap();
        format!("{},{id},,{},HKD,,{day}\n", it["did"].as_str().unwrap(), it["amount"])
    }));
    let reconcile = |rows: &str| {
        let header = "kind,id,reference,amount,currency,fee,time";
        world.deployment.write("bill.csv", &format!("{header}\n{rows}"));
        let line = format!("reconcile --service csv --account qfHKD --day {day} --bill bill.csv");
        world.deployment.run(&line)
    };
    let report = done(&reconcile(&rows));
    assert!(report.contains("4 payments of 50.00 HKD"), "{report}");
    assert_fails(&reconcile(&rows.replace(",250,", ",251,")), 1, "amount");
}

#[test]
fn the_audit_reports_any_cancellation() {
    let (deployment, _channel, _site) = Deployment::serving(1);
    deployment.init_wallet(Provider::QfPay);
    deployment.settings("qfpay.toml").unset("cert").unset("key");
    let _wallet = deployment.start_wallet(Provider::QfPay, "");
    let address = deployment.wallet_address(Provider::QfPay);
    http::get(&address, "/trade/v1/close?out_trade_no=unknown").unwrap();
    std::fs::create_dir(deployment.file("acks")).unwrap();
    let audit = text(&deployment.loadgen(&["audit", &deployment.path("")]));
    assert!(audit.contains("QFPay received a cancellation of \"unknown\""), "{audit}");
}
