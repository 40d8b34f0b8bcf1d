//! The responses that shops get about *lost* payments, which were made after the last backup.
//!
//! A restored site is on *hold*, and moves no money, until `restore resume`. It then queries the
//! providers about each unknown order, and *adopts* (records again) the payments that they have.
//! UnionPay and acquirers cannot be queried, so their requests wait until operators import a *list*
//! of the provider's transactions and *finish* the channel. See docs/reference/restore-window.md.
//!
//! Site and providers share a clock, which the tests advance to skip the waits.

mod account_sets;
mod cells;
mod checkout;
mod former_accounts;
mod lists;
mod open_offers;
mod stored_keys;

use std::cell::Cell;
use std::process::Output;

use books::Day;
use serde_json::{Value, json};
use switch::admin::client::{Client, ClientError};
use switch::config::Config;
use tests::gateway::now_ms;
use tests::http::get;
use tests::{
    Caller, Deployment, Process, Provider, Wallet, assert_fails, done, text, wait_for, wait_until,
};

const BEIJING_MIN: i16 = 8 * 60;
const MINUTE_MS: u64 = 60_000;
const UNAVAILABLE: &str = "CHANNEL_UNAVAILABLE";

const WECHAT: Provider = Provider::WeChat;
const ALIPAY: Provider = Provider::Alipay;
const UNIONPAY: Provider = Provider::UnionPay;

/// One site. Each provider has a channel for orders and one for barcodes, numbered from 2.
struct World {
    site: Option<Process>,
    wallets: Vec<Wallet>,
    _native: Process,
    caller: Caller,
    deployment: Deployment,
    noon_ms: u64,
    /// Whether the shop retries [`UNAVAILABLE`], which any slow query of a provider causes.
    retries: Cell<bool>,
}

impl World {
    fn new(providers: &[Provider]) -> Self {
        Self::with(providers, |_| {})
    }

    fn with(providers: &[Provider], prepare: fn(&Deployment)) -> Self {
        let deployment = Deployment::init(1);
        deployment.share_clock();
        providers.iter().for_each(|provider| deployment.init_wallet(*provider));
        prepare(&deployment);
        let start = |it: &Provider| deployment.start_wallet(*it, "--time-lapse=600\n--bill-early");
        let (wallets, _native) =
            (Vec::from_iter(providers.iter().map(start)), deployment.channel(&[]));
        for (wallet, product) in wallets.iter().flat_map(|it| [(it, "order"), (it, "code")]) {
            let channel = deployment.connect(wallet, product);
            channel.set("first_query_after_ms", 200).set("query_plan_ms", [200]);
            channel.set("payer_plan_ms", [200]).set("refund_plan_ms", [200]);
        }
        let channel_ids = |first: u16| Vec::from_iter((first..).step_by(2).take(providers.len()));
        deployment.route(["QR_CODE"], channel_ids(2)).set("any_wallet", true);
        deployment.route(["MICROPAY"], channel_ids(3));
        deployment.receive_callbacks();
        // During a restore the site takes no payments, so `serve` must not wait for that.
        deployment.without_channel();
        let tomorrow_ms = Day::local(now_ms(), BEIJING_MIN).plus(1).local_start_ms(BEIJING_MIN);
        let noon_ms = tomorrow_ms + 12 * 60 * MINUTE_MS;
        let (caller, retries) = (Caller::new(&deployment), Cell::new(true));
        let mut world = Self { site: None, wallets, _native, caller, deployment, noon_ms, retries };
        world.start_at(0);
        world.wallets.iter().for_each(|wallet| world.deployment.assign("*", wallet));
        world
    }

    fn wallet(&self, provider: Provider) -> &Wallet {
        self.wallets.iter().find(|it| it.provider == provider).unwrap()
    }

    /// Types the confirmation if the command asks for it.
    fn run(&self, line: &str) -> Output {
        self.deployment.run_confirmed(line)
    }

    #[track_caller]
    fn admin(&self, line: &str) -> String {
        done(&self.run(&format!("admin {line}")))
    }

    /// Starts the site this many minutes after noon.
    fn start_at(&mut self, minute: u64) {
        self.site = None;
        self.deployment.set_time(self.noon_ms + minute * MINUTE_MS);
        self.site = Some(self.deployment.serve_providers());
    }

    /// Destroys the site, restores its backup, and starts it twenty minutes after noon.
    fn restore(&mut self) {
        self.site = None;
        self.deployment.restore_in_place();
        self.start_at(20);
    }

    /// Repeats a request until it has an error or a state that lasts, and returns that.
    fn outcome(&self, method: &str, path: &str, body: &str) -> String {
        wait_for(&format!("{method} {path}"), || {
            let response =
                self.caller.send_with(method, path, &[("Prefer", "wait=1")], body).json();
            let outcome = response["code"].as_str().or(response["state"].as_str()).unwrap();
            let lasts = !["PROCESSING", "WAIT_PAYER", "ORDER_NOT_FINAL", "RATE_LIMITED"]
                .contains(&outcome)
                && (outcome != UNAVAILABLE || !self.retries.get());
            lasts.then(|| outcome.to_owned())
        })
    }

    /// Runs requests that are expected to get [`UNAVAILABLE`].
    fn without_retries<T>(&self, requests: impl FnOnce() -> T) -> T {
        self.retries.set(false);
        let outcomes = requests();
        self.retries.set(true);
        outcomes
    }

    /// Pays 1,000 by barcode, or else by QR code. An order named `late` expires before the restore.
    fn pay(&self, order: &str, barcode: Option<Provider>) -> String {
        let life_ms = if order.starts_with("late") { 10 } else { 60 } * MINUTE_MS;
        let mut body = json!({
            "amount": 1_000, "currency": "CNY", "method": "QR_CODE", "scene": "POS",
            "time_expire": self.noon_ms + life_ms,
        });
        if let Some(provider) = barcode {
            let code = provider.barcode(order.bytes().map(u64::from).sum::<u64>() % 1_000);
            (body["method"], body["payer_token"]) = ("MICROPAY".into(), code.into());
        }
        self.outcome("PUT", order, &body.to_string())
    }

    /// Scans and pays a QR code, and returns the charge's ID.
    fn pay_offer(&self, offer: &str, provider: Provider) -> String {
        let wallet = self.wallet(provider);
        let shown = wallet.visit(&format!("{}/payer/open", wallet.url), &["--data-raw", offer]);
        let id = shown.parse::<Value>().unwrap()["number"].as_str().unwrap().to_owned();
        wallet.post(&format!("payer/pay/{id}"));
        id
    }

    fn refund(&self, path: &str) -> String {
        self.outcome("PUT", path, r#"{"amount":300,"currency":"CNY"}"#)
    }

    /// What a provider has charged and refunded.
    fn ledger_totals(&self, provider: Provider) -> [i64; 2] {
        let ledger = self.wallet(provider).ledger();
        ["charge", "refund"].map(|did| {
            let entries = ledger.lines().filter_map(|line| line.parse::<Value>().ok());
            let moved = entries.filter(|it| it["did"] == did && it["state"] == "SUCCESS");
            moved.map(|it| it["amount"].as_i64().unwrap()).sum()
        })
    }

    /// Appends a `period` row to a list, which declares it complete for this account at all times.
    fn add_period(&self, file: &str, provider: &str, account: &str) {
        let list = self.deployment.read(file);
        let cells = list.lines().next().unwrap().split(',').map(|column| match column {
            "kind" => "period",
            "id" => provider,
            "from" => "2020-01-01T00:00Z",
            "to" => "2060-01-01T00:00Z",
            "account" => account,
            _ => "",
        });
        self.deployment.write(file, &format!("{list}{}\n", Vec::from_iter(cells).join(",")));
    }

    /// Reconciles the day so far, and returns the report.
    fn reconcile(&self, provider: Provider, options: &str) -> String {
        wait_until("the books are current", || {
            let books = &self.deployment.status().unwrap()["books"];
            books["state"] == "current"
                && books["as_of"].as_u64() >= Some(self.noon_ms + 20 * MINUTE_MS)
        });
        let (kind, day) = (provider.kind(), Day::local(self.noon_ms, BEIJING_MIN));
        let account = self.wallet(provider).account(0);
        let line = format!("reconcile --service {kind} --account {account} --day {day} {options}");
        text(&self.run(&line))
    }
}

#[test]
fn a_lost_payment_is_never_reported_as_unpaid() {
    let mut world = World::new(&[WECHAT, ALIPAY]);
    done(&world.run("backup backups"));
    let methods = [("qr", None), ("code", Some(ALIPAY))];
    for (kind, barcode) in methods {
        for name in ["query", "close", "reverse", "late", "unclaimed"] {
            assert_eq!(world.pay(&format!("{name}-{kind}"), barcode), "PAID");
        }
    }
    world.restore();
    world.admin("restore resume");
    for (kind, barcode) in methods {
        let outcomes = [
            world.outcome("GET", &format!("query-{kind}"), ""),
            world.outcome("POST", &format!("close-{kind}/close"), ""),
            world.outcome("POST", &format!("reverse-{kind}/reverse"), ""),
            world.pay(&format!("late-{kind}"), barcode),
        ];
        assert_eq!(outcomes, ["PAID", "ORDER_PAID", "PAID", "PAID"], "{kind}");
    }
    assert_eq!(world.outcome("GET", "never", ""), "ORDER_NOT_FOUND");
    for (provider, order) in [(WECHAT, "unclaimed-qr"), (ALIPAY, "Order unclaimed-code")] {
        wait_until("the reversal is paid", || world.ledger_totals(provider) == [5_000, 1_000]);
        let report = world.reconcile(provider, "");
        assert!(report.contains(&format!("a charge of 10.00 CNY for \"{order}\"")), "{report}");
    }
    drop(world.wallets.pop());
    assert_eq!(
        world.without_retries(|| world.outcome("POST", "unclaimed-code/close", "")),
        UNAVAILABLE,
        "Alipay is down"
    );
}

#[test]
fn retries_at_unionpay_wait_for_the_import_and_move_no_money() {
    let mut world = World::new(&[UNIONPAY, WECHAT]);
    assert_eq!(world.pay("old", Some(UNIONPAY)), "PAID");
    done(&world.run("backup backups"));
    let requests = |world: &World| {
        [world.pay("code", Some(UNIONPAY)), world.pay("qr", None), world.refund("old/refunds/r-1")]
    };
    assert_eq!(requests(&world), ["PAID", "PAID", "SUCCESS"]);
    world.restore();
    world.admin("restore resume");
    let undrained = text(&world.run("admin channel undrain 3"));
    assert!(undrained.contains("restore finish 3"), "{undrained}");
    // Nothing releases the channels without their lists.
    assert_fails(&world.run("admin channel release"), 2, "unrecognized subcommand");
    let client = Client::new(&Config::load(&world.deployment.site_file(1)).unwrap()).unwrap();
    let released = client.post::<Value>("/v1/channel/release", &json!({}));
    assert!(matches!(released, Err(ClientError::Rejected { status: 404, .. })), "{released:?}");
    assert_eq!(world.without_retries(|| requests(&world)), [UNAVAILABLE; 3]);
    assert_eq!(world.without_retries(|| world.outcome("POST", "code/close", "")), UNAVAILABLE);
    assert_eq!(world.pay("wallet", Some(WECHAT)), "PAID", "UnionPay cannot have taken it");
    assert!(!world.run("admin restore finish 3").status.success(), "nothing is imported");

    let report = world.reconcile(UNIONPAY, "--lost lost.csv");
    assert_eq!(world.deployment.read("lost.csv").lines().count(), 5, "{report}");
    world.reconcile(WECHAT, "--lost other.csv");
    let rejected = text(&world.run("admin restore import 3 other.csv"));
    assert!(rejected.contains("needs `unionpay`"), "{rejected}");
    let (account, day) =
        (world.wallet(UNIONPAY).account(0), Day::local(world.noon_ms, BEIJING_MIN));
    let early = format!("--day {} --lost early.csv", day.plus(-1));
    world.run(&format!("reconcile --service unionpay --account {account} {early}"));
    world.admin("restore import 3 early.csv");
    let rejected = text(&world.run("admin restore finish 3"));
    assert!(rejected.contains(&format!("lacks a list from {day}T")), "{rejected}");
    // The keys file has a second account, which has not traded.
    world.add_period("lost.csv", "unionpay", &world.wallet(UNIONPAY).account(1));
    for channel in [2, 3] {
        world.admin(&format!("restore import {channel} lost.csv"));
        world.admin(&format!("restore finish {channel} --offer-minutes 0"));
    }
    assert_eq!(requests(&world), ["MANUAL", "MANUAL", "SUCCESS"]);
    for shown in [world.admin("in-doubt"), world.admin("explain M000001 code")] {
        assert!(shown.contains("no query can confirm") && !shown.contains("in time"), "{shown}");
    }
    assert_eq!([UNIONPAY, WECHAT].map(|it| world.ledger_totals(it)), [[3_000, 300], [1_000, 0]]);
    for second in ["", "--cert certs/admin-2.pem --key certs/admin-2.key"] {
        world.admin(&format!("decide M000001 code --moved --note billed {second}"));
    }
    assert_eq!(world.refund("code/refunds/r-1"), "SUCCESS");
    assert_eq!(world.ledger_totals(UNIONPAY), [3_000, 600]);
}

#[test]
fn no_request_moves_money_until_operators_resume() {
    let mut world = World::new(&[WECHAT]);
    let token: Value = world.admin("--json merchant token create M000001").parse().unwrap();
    assert_eq!(world.pay("old", None), "PAID");
    done(&world.run("backup backups"));
    let revoke = format!("merchant token revoke M000001 {}", token["token_id"].as_str().unwrap());
    let by_staff = |id: &str| format!("admin refund M000001 old {id} --amount 300 --currency CNY");
    world.admin(&revoke);
    done(&world.run(&by_staff("first")));
    assert_eq!(world.outcome("GET", "old/refunds/first", ""), "SUCCESS");
    world.restore();
    // The hold survives a restart.
    world.start_at(21);

    let revoked = Caller::at(&world.caller.address, token["token"].as_str().unwrap());
    let own = std::mem::replace(&mut world.caller, revoked);
    let reversal = || world.outcome("POST", "old/reverse", "");
    assert_eq!(
        world.without_retries(|| [
            world.refund("old/refunds/r-1"),
            reversal(),
            world.pay("new", None)
        ]),
        [UNAVAILABLE; 3]
    );
    assert!(!world.run(&by_staff("again")).status.success());
    assert_eq!(world.outcome("GET", "old", ""), "PAID");
    let admin = world.deployment.address("admin", "listen");
    assert_eq!(get(&admin, "/ready").unwrap().status, 503);
    assert!(text(&world.run("admin status")).contains("restore resume"));

    let totals = || world.caller.send("GET", "/v1/totals/M000001", "").status;
    wait_until("reports work during the hold", || totals() == 200);
    world.admin(&revoke);
    assert_eq!(totals(), 401);
    world.admin("restore resume");
    wait_until("the site is ready", || get(&admin, "/ready").unwrap().status == 200);
    assert_eq!(world.refund("old/refunds/r-1"), "UNAUTHORISED");
    assert!(!world.run(&by_staff("again")).status.success(), "the lost refunds are not imported");
    world.caller = own;
    assert_eq!(world.pay("new", None), "PAID");
    assert_eq!(world.ledger_totals(WECHAT), [2_000, 300]);
}

#[test]
fn a_forced_quorum_with_a_hold_adopts_what_it_lost_and_passes_the_audit() {
    let mut world = World::new(&[WECHAT, ALIPAY]);
    assert!(world.site.take().unwrap().stop().success());
    super::back_up(&world.deployment);
    world.start_at(1);
    let requests = |world: &World| {
        [world.pay("qr", None), world.pay("code", Some(ALIPAY)), world.refund("qr/refunds/r-1")]
    };
    assert_eq!(requests(&world), ["PAID", "PAID", "SUCCESS"]);
    world.site = None;
    super::put_back(&world.deployment);
    // An operator repeats the command, which must not shorten the lost period.
    for _ in 0..2 {
        done(&world.run("recover --force-quorum --hold"));
    }
    let dump = world.deployment.dump();
    let records = dump.lines().flat_map(serde_json::from_str::<Value>);
    let opened = records.filter(|it| it["step"] == "open");
    let lost_from_ms = Vec::from_iter(opened.map(|it| it["lost_from_ms"].as_u64().unwrap()));
    assert_eq!(lost_from_ms, [lost_from_ms[0]; 2 * 12], "both runs, in each shard");
    world.start_at(20);
    assert_eq!(world.without_retries(|| world.pay("new", None)), UNAVAILABLE);
    world.admin("restore resume");
    assert_eq!(requests(&world), ["PAID", "PAID", "SUCCESS"]);
    assert_eq!(world.pay("new", None), "PAID");
    world.deployment.assert_audit("log: paid 3000 ");
}
