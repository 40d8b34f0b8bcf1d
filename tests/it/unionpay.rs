//! Payments at UnionPay: the switch and the simulated provider, which share no code.
//!
//! Orders expire and bills appear only with time. So all programs share a clock that tests advance.

use std::process::Output;

use books::Day;
use loadgen_cluster::Setup;
use protocol::channel::{charge_number, order_digest};
use protocol::id::{MchId, OutTradeNo};
use serde_json::{Value, json};
use tests::caller::barcode;
use tests::gateway::now_ms;
use tests::{Caller, Deployment, Process, Provider, Wallet, done, text, wait_until};

use crate::restore::{back_up, finish_channel, put_back, restore};

const MERCHANT: &str = "M000001";
const BARCODE: &str = "6220001234567890123";
const BEIJING_MIN: i16 = 8 * 60;
const HOUR_MS: u64 = 3_600_000;
/// A simulator plan in which payers act only when the test makes them.
const MANUAL_PAYERS: &str = "--payers=1s\n--payers-never=100%\n";

/// A site with UnionPay's barcode payments as channel 2, and its orders as channel 3.
struct World {
    site: Option<Process>,
    wallet: Wallet,
    caller: Caller,
    deployment: Deployment,
    /// The day of the payments.
    day: Day,
}

fn add_unionpay(deployment: &Deployment, plan: &str) -> Wallet {
    let wallet = deployment.wallet(Provider::UnionPay, plan);
    let fee = deployment.all_sites().push("fees");
    fee.set("service", "unionpay").set("account", wallet.account(0));
    fee.set("from", "2026-01-01").set("percent", "0.6");
    let add = |product: &str, methods: &[&str]| {
        let channel = deployment.connect(&wallet, product);
        channel.set("reply_timeout_ms", 30_000).set("query_plan_ms", [300]);
        // Waiting payments are never queried, so only a callback can report one as paid.
        channel.set("refund_plan_ms", [300]).set("payer_plan_ms", [600_000]);
        deployment.route(methods, [channel.get("number")]);
    };
    add("code", &["MICROPAY"]);
    let rejected = text(&deployment.check(1));
    assert!(rejected.contains("with product \"code\" needs it"), "{rejected}");
    add("order", &["QR_CODE", "WALLET", "BANK"]);
    deployment.receive_callbacks();
    wallet
}

impl World {
    /// Begins at noon.
    fn new(plan: &str) -> Self {
        let deployment = Deployment::init(2);
        deployment.share_clock();
        let (wallet, caller) = (add_unionpay(&deployment, plan), Caller::new(&deployment));
        let day = Day::local(now_ms(), BEIJING_MIN).plus(1);
        let mut world = Self { site: None, wallet, caller, deployment, day };
        world.start_at(12);
        world.deployment.assign("*", &world.wallet);
        world
    }

    /// Kills the site, and starts it this many hours after the day's beginning.
    fn start_at(&mut self, hour: u64) {
        self.site = None;
        let then_ms = self.day.local_start_ms(BEIJING_MIN) + hour * HOUR_MS;
        self.deployment.set_time(then_ms);
        self.site = Some(self.deployment.serve_providers());
        self.deployment.wait_booked(1, then_ms);
    }

    fn reconcile(&self) -> Output {
        let (account, day) = (self.wallet.account(0), self.day);
        self.deployment
            .run(&format!("reconcile --service=unionpay --account {account} --day {day} --json"))
    }

    /// Reconciles the day, which must have these findings. Returns the bill's sums.
    #[track_caller]
    fn bill_shows(&self, expected: &[&str]) -> [u64; 4] {
        let output = self.reconcile();
        assert_eq!(output.status.code(), Some((!expected.is_empty()).into()), "{}", text(&output));
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let findings = report["findings"].as_array().unwrap().iter();
        let mut found: Vec<_> = findings.map(|it| it["finding"].as_str().unwrap()).collect();
        found.sort_unstable();
        assert_eq!(found, expected, "{report}");
        ["payments", "paid", "refunds", "refunded"].map(|it| report["bill"][it].as_u64().unwrap())
    }

    /// Requests 12.50 yuan, to be paid within ninety minutes.
    fn put(&self, caller: &Caller, id: &str, mut body: Value) -> Value {
        body["time_expire"] = (self.deployment.now_ms() + HOUR_MS * 3 / 2).into();
        caller.pay(id, body)
    }

    fn charge(&self, id: &str) -> Value {
        self.put(&self.caller.impatient(), id, barcode(BARCODE))
    }

    /// Makes an order, and returns the text of its offer.
    fn order(&self, id: &str, method: &str, scene: &str) -> String {
        let tags = json!({ "subject": "茶 & [点心] 100%+" });
        let reply =
            self.put(&self.caller, id, json!({ "method": method, "scene": scene, "tags": tags }));
        assert_eq!(
            [&reply["state"], &reply["offer"]["wallet"]],
            ["WAIT_PAYER", "unionpay"],
            "{reply}"
        );
        reply["offer"]["data"].as_str().unwrap().to_owned()
    }

    /// Posts the form of an offer as its payer, and returns the page.
    fn post(&self, offer: &str) -> String {
        let form: Value = serde_json::from_str(offer).unwrap();
        let fields = form["fields"].as_object().unwrap().iter();
        let fields =
            Vec::from_iter(fields.map(|(name, it)| format!("{name}={}", it.as_str().unwrap())));
        let options =
            Vec::from_iter(fields.iter().flat_map(|it| ["--data-urlencode", it.as_str()]));
        self.wallet.visit(form["action"].as_str().unwrap(), &options)
    }

    /// Lets a payment's payer `pay` or `fail`.
    fn payer(&self, id: &str, act: &str) {
        let merchant = MchId::parse(MERCHANT.as_bytes()).unwrap();
        let digest = order_digest(&merchant, &OutTradeNo::parse(id.as_bytes()).unwrap());
        let charge_id = charge_number(&digest, 1);
        let is_known = || self.wallet.ledger().contains(charge_id.as_str());
        wait_until("UnionPay has the payment", is_known);
        self.wallet.post(&format!("payer/{act}/{charge_id}"));
    }
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn each_payment_method_works_and_the_bill_agrees() {
    let mut world = World::new(MANUAL_PAYERS);
    an_accepted_barcode_is_not_paid_yet(&world);
    orders_are_paid(&world);
    no_secret_is_shown(&world);
    an_order_stays_open_while_it_can_be_paid(&mut world);
    // Another process, an hour later.
    for path in ["code", "qr", "app", "page"].map(|id| format!("{id}/refunds/r-1")) {
        world.caller.refund(&path, 250);
        world.caller.ends(&path, "SUCCESS");
    }
    assert_eq!(world.reconcile().status.code(), Some(3), "the day is not over");

    world.start_at(35);
    for id in ["abandoned", "unposted", "opened"] {
        assert_eq!(world.caller.ends(id, "CLOSED")["reason"], "EXPIRED");
    }
    assert_eq!(world.bill_shows(&[]), [6, 7_500, 5, 2_250]);
    world.wallet.replan("--bill-fault=missing,missing-refund,extra,refund-amount");
    world.bill_shows(&["amount", "only_here", "only_here", "only_there"]);
    world.wallet.replan("--bill-fault=fee");
    world.bill_shows(&["fee"]);
}

fn an_accepted_barcode_is_not_paid_yet(world: &World) {
    for (id, act) in [("code", "pay"), ("empty", "fail")] {
        assert_eq!(world.charge(id)["state"], "PROCESSING");
        world.payer(id, act);
    }
    assert_eq!(world.caller.ends("code", "PAID")["channel_ref"].as_str().unwrap().len(), 21);
    assert_eq!(world.caller.ends("empty", "FAILED")["reason"], "INSUFFICIENT_FUNDS");
}

fn orders_are_paid(world: &World) {
    assert!(world.order("qr", "QR_CODE", "WEB").starts_with("https://qr."));
    assert!(world.order("app", "WALLET", "APP").starts_with(r#"{"tn":""#));
    let page = world.post(&world.order("page", "BANK", "WEB"));
    assert!(page.contains("Cashier"), "{page}");
    for id in ["qr", "app", "page"] {
        world.payer(id, "pay");
        world.caller.ends(id, "PAID");
    }
}

fn an_order_stays_open_while_it_can_be_paid(world: &mut World) {
    world.order("unposted", "WALLET", "WEB");
    world.post(&world.order("opened", "WALLET", "WEB"));
    for id in ["retried", "closed", "abandoned"] {
        world.order(id, "QR_CODE", "WEB");
        world.payer(id, "fail");
    }
    world.caller.impatient().post("closed/close");
    world
        .caller
        .until("closed", |reply| reply["state"] == "PROCESSING" && reply["offer"].is_null());
    // A new leader queries each of them, under the time at which it began.
    world.start_at(13);
    for (id, state) in [("retried", "WAIT_PAYER"), ("closed", "PROCESSING")] {
        let story = || text(&world.deployment.admin(&["explain", MERCHANT, id]));
        wait_until("a query has found the failure", || story().contains("query: HTTP 200, 64"));
        assert_eq!(world.caller.get(id)["state"], state);
        world.payer(id, "pay");
    }
    world.caller.ends("retried", "PAID");
    assert_eq!(world.caller.ends("closed", "CLOSED")["refunded"], 1_250);
}

fn no_secret_is_shown(world: &World) {
    let story = |id| done(&world.deployment.admin(&["explain", MERCHANT, id]));
    let shown = [story("empty"), story("page"), world.site.as_ref().unwrap().printed()];
    let key = std::fs::read_to_string(world.wallet.account_file(0, "key")).unwrap();
    // Every signed request and form has a `certId`.
    world.deployment.assert_hides(&[BARCODE, key.lines().nth(8).unwrap(), "certId"], &shown);
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_charge_that_no_query_finds_is_reversed_by_the_next_leader() {
    let mut world = World::new("--query-misses=100%\n--notice-lost=100%\n");
    assert_eq!(world.charge("missed")["state"], "PROCESSING");
    wait_until("the payer is charged", || world.wallet.ledger().contains("SUCCESS"));
    world.deployment.set("channels[1].reverse_after_ms", 1_000);
    world.start_at(13);
    world.caller.ends("missed", "FAILED");
    assert!(world.wallet.ledger().contains("REVOKED"));
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn the_refund_of_a_charge_that_operators_confirmed_looks_up_its_query_id() {
    let mut world = World::new("--query-misses=100%\n--notice-lost=100%\n");
    world
        .deployment
        .set("channels[1].reverse_after_ms", 0)
        .set("channels[1].in_doubt_alarm_ms", 5_000)
        .set("channels[1].manual_after_ms", 5_000);
    world.start_at(13);
    world.charge("decided");
    world.caller.until("decided", |reply| reply["state"] == "MANUAL");
    for who in ["admin", "admin-2"] {
        done(&world.deployment.admin_as(who, "decide M000001 decided --moved --note billed"));
    }
    assert_eq!(world.caller.ends("decided", "PAID")["channel_ref"], Value::Null);

    world.wallet.replan("");
    world.caller.refund("decided/refunds/r-1", 250);
    world.caller.ends("decided/refunds/r-1", "SUCCESS");
}

#[test]
fn a_restore_holds_the_channels_until_an_operator_has_reconciled() {
    channels_are_held_after(restore);
}

#[test]
fn a_forced_quorum_holds_the_channels_until_an_operator_has_reconciled() {
    channels_are_held_after(|deployment| {
        put_back(deployment);
        done(&deployment.run_confirmed("recover --force-quorum --hold"))
    });
}

#[test]
fn the_survivor_of_three_sites_starts_with_held_channels() {
    let deployment = Deployment::of(Setup { founders: 3, merchants: 2, ..Setup::default() });
    let _channel = deployment.channel(&[]);
    let sites = [1, 2, 3].map(|site| deployment.start_site(site));
    wait_until("site 1 is ready", || deployment.status().is_ok_and(|it| it["ready"] == true));
    drop(sites);
    let _wallet = add_unionpay(&deployment, "");
    let output = done(&deployment.run_confirmed("recover --force-quorum --hold"));
    assert!(output.contains("12 of 12 shards forced"), "{output}");

    let _site = deployment.serve();
    let held = || {
        let status = text(&deployment.admin(&["status"]));
        [1, 2, 3].map(|number| status.contains(&format!("channel {number} is held")))
    };
    wait_until("UnionPay's channels are held", || held() == [false, true, true]);
    let admin = |line: &str| drop(done(&deployment.admin_line(line)));
    admin("restore resume");
    finish_channel(&deployment, 2, admin);
    wait_until("one is released", || held() == [false, false, true]);
    finish_channel(&deployment, 3, admin);
    wait_until("all are released", || held() == [false; 3]);
}

/// `recover` restores the backup, and returns what its command prints.
fn channels_are_held_after(recover: fn(&Deployment) -> String) {
    let mut world = World::new("");
    world.charge("old");
    world.caller.ends("old", "PAID");
    // The hold must take the place of this drain.
    done(&world.deployment.admin(&["channel", "drain", "3"]));
    assert!(world.site.take().unwrap().stop().success());
    back_up(&world.deployment);
    world.start_at(13);
    world.charge("lost");
    world.caller.ends("lost", "PAID");
    world.caller.refund("old/refunds/lost", 250);
    world.caller.ends("old/refunds/lost", "SUCCESS");

    world.site = None;
    let output = recover(&world.deployment);
    assert!(
        output.contains("channel 2 (unionpay-code) is held") && !output.contains("channel 1"),
        "{output}"
    );
    world.start_at(35);
    let admin = |line: &str| drop(done(&world.deployment.run(&format!("admin {line}"))));
    admin("restore resume");
    for reply in [world.charge("lost"), world.caller.refund("old/refunds/lost", 250)] {
        assert_eq!(reply["code"], "CHANNEL_UNAVAILABLE", "{reply}");
    }
    assert_eq!(world.bill_shows(&["only_there"; 2]), [2, 2_500, 1, 250]);

    let (account, day) = (world.wallet.account(0), world.day);
    let list = format!("--account {account} --day {day} --lost lost.csv");
    world.deployment.run(&format!("reconcile --service unionpay {list}"));
    let finish = |channel| {
        admin(&format!("restore import {channel} lost.csv"));
        finish_channel(&world.deployment, channel, admin);
    };
    finish(2);
    let status = text(&world.deployment.admin(&["status"]));
    assert!(
        status.contains("channel 3 is held") && !status.contains("channel 2 is held"),
        "{status}"
    );
    finish(3);
    // The native channel does not run here, so it could not be queried about new orders.
    finish_channel(&world.deployment, 1, admin);
    assert!(text(&world.deployment.admin(&["status"])).contains("channel 3 is drained"));
    world.charge("new");
    world.caller.ends("new", "PAID");
    world.caller.refund("old/refunds/new", 250);
    world.caller.ends("old/refunds/new", "SUCCESS");
}
