//! What shops are told about payments that were made after the last backup.
//!
//! Site and providers share a clock, which the tests advance to skip the waits.

use std::cell::Cell;
use std::fs;
use std::process::{Command, Output};

use books::Day;
use loadgen::cluster::SiteFaults;
use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::http::{get, send};
use tests::{Deployment, Process, binaries, done, text, wait_until};

const BEIJING_MIN: i16 = 8 * 60;
const MINUTE_MS: u64 = 60_000;
const UNAVAILABLE: &str = "CHANNEL_UNAVAILABLE";

/// The kind, the name of its files, the key of its account, and the start of a barcode.
type Provider = (&'static str, &'static str, &'static str, &'static str);
const WECHAT: Provider = ("wechatpay", "wechat", "mchid", "134567890123456");
const ALIPAY: Provider = ("alipay", "alipay", "app_id", "287634438256643");
const UNIONPAY: Provider = ("unionpay", "unionpay", "mer_id", "6220001234567890");

/// One site. Each provider has a channel for orders and one for barcodes, numbered from 2.
struct World {
    site: Option<Process>,
    providers: Vec<Process>,
    deployment: Deployment,
    clock: SiteFaults,
    noon_ms: u64,
    token: String,
    /// Whether the shop retries [`UNAVAILABLE`], which any slow probe causes.
    retries: Cell<bool>,
}

impl World {
    fn new(providers: &[Provider]) -> Self {
        let deployment = Deployment::init(1);
        let tomorrow_ms = Day::local(now_ms(), BEIJING_MIN).plus(1).local_start_ms(BEIJING_MIN);
        let mut world = Self {
            site: None,
            providers: Vec::new(),
            clock: deployment.with_faults(),
            noon_ms: tomorrow_ms + 12 * 60 * MINUTE_MS,
            token: fs::read_to_string(deployment.file("http.token")).unwrap().trim().to_owned(),
            retries: Cell::new(true),
            deployment,
        };
        world.start_provider("channel", "");
        let orders = Vec::from_iter((2..).step_by(2).take(providers.len()));
        orders.iter().zip(providers).for_each(|(number, it)| world.add(*it, *number));
        let codes = Vec::from_iter(orders.iter().map(|it| it + 1));
        let callbacks = format!("127.0.0.1:{}", world.deployment.port_base() + 40);
        world.configure(&format!(
            "[[routes]]\nmethods = ['QR_CODE']\nchannels = {orders:?}\nany_wallet = true\n\
             [[routes]]\nmethods = ['MICROPAY']\nchannels = {codes:?}\n\
             [notices]\nlisten = '{callbacks}'\npublic = 'http://{callbacks}/notice'"
        ));
        world.start_at(0);
        for provider in providers {
            world.admin(&format!("account * {} {}", provider.0, world.account(*provider)));
        }
        world
    }

    fn add(&mut self, (kind, files, ..): Provider, number: u16) {
        let address = format!("127.0.0.1:{}", self.deployment.port_base() + 50 + number);
        let init = format!("channel --config {kind}.toml --init {kind} --listen {address}");
        done(&self.command("loadgen", &init).output().unwrap());
        fs::write(self.deployment.file("plan"), "--time-lapse=600\n--bill-early").unwrap();
        self.start_provider(kind, "--plan plan");
        for (number, product) in (number..).zip(["order", "code"]) {
            self.configure(&format!(
                "[[channels]]\nnumber = {number}\nname = '{files}-{product}'\nkind = '{kind}'\n\
                 product = '{product}'\nkeys = 'channels/{files}.toml'\naccess = ['https://{address}']\n\
                 ca = 'channels/{files}-ca.pem'\nfirst_query_after_ms = 200\nquery_plan_ms = [200]\n\
                 payer_plan_ms = [200]\nrefund_plan_ms = [200]"
            ));
        }
    }

    fn configure(&self, entries: &str) {
        self.deployment.edit("[[gateways]]", &format!("{entries}\n\n[[gateways]]"));
    }

    fn start_provider(&mut self, kind: &str, options: &str) {
        let command = self.command("loadgen", &format!("channel --config {kind}.toml {options}"));
        let process = Process::start(kind, command, &self.deployment.file(&format!("{kind}.out")));
        process.says("ready");
        self.providers.push(process);
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.deployment.file(name)).unwrap()
    }

    fn account(&self, (_, files, key, _): Provider) -> String {
        let keys: toml::Table = self.read(&format!("channels/{files}.toml")).parse().unwrap();
        keys["accounts"][0][key].as_str().unwrap().to_owned()
    }

    fn command(&self, program: &str, line: &str) -> Command {
        let (mut command, site) =
            (Command::new(binaries().join(program)), self.deployment.site_command(1));
        command.envs(site.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.args(line.split_whitespace()).current_dir(self.deployment.file(""));
        command.env("PAYSWITCH_CONFIG", "site-1.toml");
        command
    }

    /// Types the confirmation if the command asks for it.
    fn run(&self, line: &str) -> Output {
        let (typed, config) = (self.deployment.file("typed"), self.deployment.config());
        let cluster = config["cluster"].as_str().unwrap();
        fs::write(&typed, format!("lose acknowledged payments of {cluster}\n")).unwrap();
        self.command("payswitch", line).stdin(fs::File::open(typed).unwrap()).output().unwrap()
    }

    #[track_caller]
    fn admin(&self, line: &str) -> String {
        done(&self.run(&format!("admin {line}")))
    }

    /// Starts the site so many minutes after noon.
    fn start_at(&mut self, minute: u64) {
        self.site = None;
        let ahead_ms = self.noon_ms + minute * MINUTE_MS - now_ms();
        self.clock.step_clock(ahead_ms.div_ceil(1_000).cast_signed()).unwrap();
        self.site = Some(self.deployment.serve());
        wait_until("the channels are up", || {
            let status = self.deployment.status().unwrap();
            status["channels"].as_array().unwrap().iter().all(|it| it["up"] == true)
        });
    }

    /// Destroys the site, restores its backup, and starts it twenty minutes after noon.
    fn restore(&mut self) {
        self.site = None;
        fs::remove_dir_all(self.deployment.file("data/site-1")).unwrap();
        done(&self.run("restore backups --like site-1.toml --dir new --data-dir data/site-1"));
        let (old, new) =
            (self.deployment.config(), self.read("new/site.toml").parse::<toml::Table>().unwrap());
        self.deployment.edit(old["cluster"].as_str().unwrap(), new["cluster"].as_str().unwrap());
        self.start_at(20);
    }

    /// Repeats a request until it has an error or a state that lasts, and returns that.
    fn outcome(&self, method: &str, path: &str, body: &str) -> String {
        let (address, bearer) = (self.deployment.http_address(), format!("Bearer {}", self.token));
        let (path, mut word) = (format!("/v1/payments/M000001/{path}"), String::new());
        wait_until(&format!("{method} {path}"), || {
            let headers = [("Authorization", &*bearer), ("Prefer", "wait=1")];
            let response = send(&address, method, &path, &headers, body).unwrap().json();
            response["code"].as_str().or(response["state"].as_str()).unwrap().clone_into(&mut word);
            !["PROCESSING", "WAIT_PAYER", "ORDER_NOT_FINAL", "RATE_LIMITED"].contains(&&*word)
                && (word != UNAVAILABLE || !self.retries.get())
        });
        word
    }

    /// Runs requests that are expected to get [`UNAVAILABLE`].
    fn once<T>(&self, requests: impl FnOnce() -> T) -> T {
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
        if let Some((.., start)) = barcode {
            let end = order.bytes().map(u32::from).sum::<u32>() % 1_000;
            (body["method"], body["payer_token"]) =
                ("MICROPAY".into(), format!("{start}{end:03}").into());
        }
        self.outcome("PUT", order, &body.to_string())
    }

    fn refund(&self, path: &str) -> String {
        self.outcome("PUT", path, r#"{"amount":300,"currency":"CNY"}"#)
    }

    /// What a provider has charged and refunded.
    fn moved(&self, (kind, ..): Provider) -> [i64; 2] {
        let ledger = self.read(&format!("data/channel/{kind}.jsonl"));
        ["charge", "refund"].map(|did| {
            let entries = ledger.lines().filter_map(|line| line.parse::<Value>().ok());
            let moved = entries.filter(|it| it["did"] == did && it["state"] == "SUCCESS");
            moved.map(|it| it["amount"].as_i64().unwrap()).sum()
        })
    }

    /// Reconciles the day so far, and returns the report.
    fn reconcile(&self, provider: Provider, options: &str) -> String {
        wait_until("the books are current", || {
            let books = &self.deployment.status().unwrap()["books"];
            books["state"] == "current"
                && books["as_of"].as_u64() >= Some(self.noon_ms + 20 * MINUTE_MS)
        });
        let (kind, account, day) =
            (provider.0, self.account(provider), Day::local(self.noon_ms, BEIJING_MIN));
        text(
            &self.run(&format!(
                "reconcile --service {kind} --account {account} --day {day} {options}"
            )),
        )
    }
}

#[test]
fn a_lost_payment_is_never_reported_as_unpaid() {
    let mut world = World::new(&[WECHAT, ALIPAY]);
    done(&world.run("backup backups"));
    let ways = [("qr", None), ("code", Some(ALIPAY))];
    for (way, barcode) in ways {
        for name in ["query", "close", "reverse", "late", "unclaimed"] {
            assert_eq!(world.pay(&format!("{name}-{way}"), barcode), "PAID");
        }
    }
    world.restore();
    world.admin("channel release --keep-held");
    for (way, barcode) in ways {
        let outcomes = [
            world.outcome("GET", &format!("query-{way}"), ""),
            world.outcome("POST", &format!("close-{way}/close"), ""),
            world.outcome("POST", &format!("reverse-{way}/reverse"), ""),
            world.pay(&format!("late-{way}"), barcode),
        ];
        assert_eq!(outcomes, ["PAID", "ORDER_PAID", "PAID", "PAID"], "{way}");
    }
    assert_eq!(world.outcome("GET", "never", ""), "ORDER_NOT_FOUND");
    for (provider, order) in [(WECHAT, "unclaimed-qr"), (ALIPAY, "Order unclaimed-code")] {
        wait_until("the reversal is paid", || world.moved(provider) == [5_000, 1_000]);
        let report = world.reconcile(provider, "");
        assert!(report.contains(&format!("a charge of 10.00 CNY for \"{order}\"")), "{report}");
    }
    drop(world.providers.pop());
    assert_eq!(
        world.once(|| world.outcome("POST", "unclaimed-code/close", "")),
        UNAVAILABLE,
        "Alipay is down"
    );
}

#[test]
fn a_retry_returns_the_lost_payment() {
    let mut world = World::new(&[WECHAT, ALIPAY]);
    done(&world.run("backup backups"));
    // Enough for each of WeChat Pay's responses to a changed retry.
    let orders = Vec::from_iter((0..8).map(|it| format!("order-{it}")));
    orders.iter().for_each(|order| assert_eq!(world.pay(order, None), "PAID"));
    assert_eq!(world.refund("order-0/refunds/r-1"), "SUCCESS");
    world.admin("channel drain 2");
    assert_eq!(world.pay("elsewhere", None), "PAID");
    world.restore();
    world.admin("channel release --keep-held");
    assert_eq!(world.pay("elsewhere", None), "PAID");
    orders.iter().for_each(|order| assert_eq!(world.pay(order, None), "PAID", "{order}"));
    assert_eq!(world.refund("order-0/refunds/r-1"), "SUCCESS");
    assert_eq!([WECHAT, ALIPAY].map(|it| world.moved(it)), [[8_000, 300], [1_000, 0]]);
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
    world.admin("channel release --keep-held");
    assert_eq!(world.once(|| requests(&world)), [UNAVAILABLE; 3]);
    assert_eq!(world.once(|| world.outcome("POST", "code/close", "")), UNAVAILABLE);
    assert_eq!(world.pay("wallet", Some(WECHAT)), "PAID", "UnionPay cannot have taken it");
    assert!(!world.run("admin restore finish 3").status.success(), "nothing is imported");

    let report = world.reconcile(UNIONPAY, "--lost lost.csv");
    assert_eq!(world.read("lost.csv").lines().count(), 5, "{report}");
    world.reconcile(WECHAT, "--lost other.csv");
    let rejected = text(&world.run("admin restore import 3 other.csv"));
    assert!(rejected.contains("needs `unionpay`"), "{rejected}");
    let (account, day) = (world.account(UNIONPAY), Day::local(world.noon_ms, BEIJING_MIN));
    let early = format!("--day {} --lost early.csv", day.plus(-1));
    world.run(&format!("reconcile --service unionpay --account {account} {early}"));
    world.admin("restore import 3 early.csv");
    let rejected = text(&world.run("admin restore finish 3"));
    assert!(rejected.contains(&format!("lacks a list from {day}T")), "{rejected}");
    for channel in [2, 3] {
        world.admin(&format!("restore import {channel} lost.csv"));
        world.admin(&format!("restore finish {channel}"));
    }
    assert_eq!(requests(&world), ["MANUAL", "MANUAL", "SUCCESS"]);
    for shown in [world.admin("in-doubt"), world.admin("explain M000001 code")] {
        assert!(shown.contains("no query can confirm") && !shown.contains("in time"), "{shown}");
    }
    assert_eq!([UNIONPAY, WECHAT].map(|it| world.moved(it)), [[3_000, 300], [1_000, 0]]);
    for second in ["", "--cert certs/admin-2.pem --key certs/admin-2.key"] {
        world.admin(&format!("decide M000001 code --moved --note billed {second}"));
    }
    assert_eq!(world.refund("code/refunds/r-1"), "SUCCESS");
    assert_eq!(world.moved(UNIONPAY), [3_000, 600]);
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

    let own = std::mem::replace(&mut world.token, token["token"].as_str().unwrap().to_owned());
    let reversal = || world.outcome("POST", "old/reverse", "");
    assert_eq!(
        world.once(|| [world.refund("old/refunds/r-1"), reversal(), world.pay("new", None)]),
        [UNAVAILABLE; 3]
    );
    assert!(!world.run(&by_staff("again")).status.success());
    assert_eq!(world.outcome("GET", "old", ""), "PAID");
    let admin = world.deployment.address("admin", "listen");
    assert_eq!(get(&admin, "/ready").unwrap().status, 503);
    assert!(text(&world.run("admin status")).contains("restore resume"));

    world.admin(&revoke);
    world.admin("restore resume");
    wait_until("the site is ready", || get(&admin, "/ready").unwrap().status == 200);
    assert_eq!(world.refund("old/refunds/r-1"), "UNAUTHORISED");
    assert!(!world.run(&by_staff("again")).status.success(), "the lost refunds are not imported");
    world.token = own;
    assert_eq!(world.pay("new", None), "PAID");
    assert_eq!(world.moved(WECHAT), [2_000, 300]);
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
    done(&world.run("recover --force-quorum --hold"));
    world.start_at(20);
    assert_eq!(world.once(|| world.pay("new", None)), UNAVAILABLE);
    world.admin("restore resume");
    assert_eq!(requests(&world), ["PAID", "PAID", "SUCCESS"]);
    assert_eq!(world.pay("new", None), "PAID");
    fs::create_dir(world.deployment.file("acks")).unwrap();
    let audit = text(&world.command("loadgen", "audit .").output().unwrap());
    assert!(audit.contains(": clean\n") && audit.contains("log: paid 3000 "), "{audit}");
}

#[test]
fn the_callback_of_a_lost_offer_outlasts_the_window() {
    let mut world = World::new(&[WECHAT]);
    fs::write(world.deployment.file("plan"), "--time-lapse=15\n--payers=600s").unwrap();
    world.providers[1].signal("HUP");
    world.providers[1].says("plan taken over");
    done(&world.run("backup backups"));
    let body = json!({
        "amount": 1_000, "currency": "CNY", "method": "QR_CODE", "scene": "WEB",
        "time_expire": world.noon_ms + 60 * MINUTE_MS,
    });
    let (address, bearer) = (world.deployment.http_address(), format!("Bearer {}", world.token));
    let headers = [("Authorization", &*bearer), ("Prefer", "wait-for-offer=30")];
    let offer = send(&address, "PUT", "/v1/payments/M000001/slow", &headers, &body.to_string());
    assert_eq!(offer.unwrap().json()["state"], "WAIT_PAYER");
    world.restore();
    wait_until("the charge is listed", || {
        world.deployment.status().unwrap()["restore"]["lost"] == 1
    });
    world.admin("restore resume");
    super::finish(&world.deployment, 3, |line| drop(world.admin(line)));
    assert_eq!(world.outcome("POST", "slow/close", ""), "ORDER_PAID");
}
