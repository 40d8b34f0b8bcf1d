//! Payments at UnionPay: the switch and the simulated service, which share no code.
//!
//! Orders end and bills come only with time. So all programs run on one clock, which tests move on.

use std::process::{Command, Output};

use books::Day;
use loadgen::cluster::{Setup, SiteFaults};
use protocol::channel::{charge_number, order_digest};
use protocol::id::{MchId, OutTradeNo};
use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::http::{get, send};
use tests::{Deployment, Process, binaries, done, text, wait_until};

use crate::restore::{back_up, put_back, restore};

const MERCHANT: &str = "M000001";
const PAYERS_CODE: &str = "6220001234567890123";
const BEIJING_MIN: i16 = 8 * 60;
const HOUR_MS: u64 = 3_600_000;
/// Payers do only what the test makes them do.
const BY_HAND: &str = "--payers=1s\n--payers-never=100%\n";

/// A site with UnionPay's code payments as channel 2, and its orders as channel 3.
struct World {
    site: Option<Process>,
    service: Process,
    deployment: Deployment,
    clock: SiteFaults,
    ahead_ms: u64,
    /// The day of the payments.
    day: Day,
    /// UnionPay's address.
    base: String,
}

/// A program on the site's clock.
fn command(deployment: &Deployment, program: &str) -> Command {
    let (mut command, site) = (Command::new(binaries().join(program)), deployment.site_command(1));
    command.envs(site.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command
}

fn start_service(deployment: &Deployment, plan: &str) -> (Process, String) {
    let [config, plan_file] = ["unionpay.toml", "unionpay.plan"].map(|it| deployment.file(it));
    let channel = ["channel", "--config", config.to_str().unwrap()];
    let init = ["--init", "unionpay", "--listen", "127.0.0.1:0"];
    done(&deployment.loadgen(&[&channel[..], &init].concat()));
    std::fs::write(&plan_file, plan).unwrap();
    let mut serve = command(deployment, "loadgen");
    serve.args(channel).arg("--plan").arg(plan_file);
    let service = Process::start("unionpay", serve, &deployment.file("unionpay.out"));
    service.says("ready");
    let printed = service.printed();
    let base = printed.split_whitespace().find(|word| word.starts_with("https://"));
    let base = base.unwrap().trim_end_matches(',').to_owned();
    let keys = deployment.file("channels/unionpay.toml");
    let with_port = std::fs::read_to_string(&keys).unwrap().replace("https://127.0.0.1:0", &base);
    std::fs::write(keys, with_port).unwrap();
    (service, base)
}

fn configure(deployment: &Deployment, base: &str) {
    let add = |entries: String| deployment.edit("[[gateways]]", &(entries + "\n[[gateways]]"));
    let keys = std::fs::read_to_string(deployment.file("channels/unionpay.toml")).unwrap();
    let account = keys.parse::<toml::Table>().unwrap()["accounts"][0]["mer_id"].clone();
    add(format!(
        "[[fees]]\nservice = 'unionpay'\naccount = {account}\nfrom = '2026-01-01'\npercent = '0.6'\n"
    ));
    // No query asks about a waiting payer, so only a notice can report an order as paid.
    let channel = |number: u8, product: &str, methods: &[&str]| {
        add(format!(
            "[[channels]]\nnumber = {number}\nname = \"unionpay-{product}\"\nkind = \"unionpay\"\n\
             product = \"{product}\"\nkeys = \"channels/unionpay.toml\"\naccess = [\"{base}\"]\n\
             ca = \"channels/unionpay-ca.pem\"\nreply_timeout_ms = 30000\nquery_plan_ms = [300]\n\
             refund_plan_ms = [300]\npayer_plan_ms = [600000]\n\n\
             [[routes]]\nmethods = {methods:?}\nchannels = [{number}]\n"
        ));
    };
    channel(2, "code", &["MICROPAY"]);
    let refused = text(&deployment.check(1));
    assert!(refused.contains("with product \"code\" needs it"), "{refused}");
    channel(3, "order", &["QR_CODE", "WALLET", "BANK"]);
    let notices = format!("127.0.0.1:{}", deployment.port_base() + 40);
    add(format!("[notices]\nlisten = \"{notices}\"\npublic = \"http://{notices}/notice\"\n"));
}

impl World {
    /// Begins at noon.
    fn new(plan: &str) -> Self {
        let deployment = Deployment::init(2);
        let (clock, day) = (deployment.with_faults(), Day::local(now_ms(), BEIJING_MIN).plus(1));
        let (service, base) = start_service(&deployment, plan);
        configure(&deployment, &base);
        let mut world = Self { site: None, service, deployment, clock, ahead_ms: 0, day, base };
        world.start_at(12);
        done(&world.run("admin", &["account", "*", "unionpay", &world.account("mer_id")]));
        world
    }

    /// Kills the site, and starts it so many hours after the day's beginning.
    fn start_at(&mut self, hour: u64) {
        self.site = None;
        let then_ms = self.day.local_start_ms(BEIJING_MIN) + hour * HOUR_MS;
        let ahead_s = (then_ms - now_ms()).div_ceil(1_000);
        self.clock.step_clock(ahead_s as i64).unwrap();
        self.ahead_ms = ahead_s * 1_000;
        self.site = Some(self.deployment.serve());
        wait_until("channels and books are up", || {
            let status = self.deployment.status().unwrap_or_default();
            (1..3).all(|at| status["channels"][at]["up"] == true)
                && status["books"]["as_of"].as_u64() >= Some(then_ms)
        });
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.deployment.file(name)).unwrap()
    }

    /// A value of the first account in the keys file.
    fn account(&self, key: &str) -> String {
        let keys: toml::Table = self.read("channels/unionpay.toml").parse().unwrap();
        keys["accounts"][0][key].as_str().unwrap().to_owned()
    }

    fn run(&self, name: &str, args: &[&str]) -> Output {
        let mut payswitch = command(&self.deployment, "payswitch");
        payswitch.args([name, "--config"]).arg(self.deployment.site_file(1)).args(args);
        payswitch.output().unwrap()
    }

    fn reconcile(&self) -> Output {
        let (account, day) = (self.account("mer_id"), self.day.to_string());
        self.run(
            "reconcile",
            &["--service=unionpay", "--account", &account, "--day", &day, "--json"],
        )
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

    fn ask(&self, method: &str, path: &str, body: &str) -> Value {
        let authorization = format!("Bearer {}", self.read("http.token").trim());
        let (path, headers) =
            (format!("/v1/payments/{MERCHANT}/{path}"), [("Authorization", &*authorization)]);
        send(&self.deployment.http_address(), method, &path, &headers, body).unwrap().json()
    }

    /// Asks for 12.50 yuan, to be paid within ninety minutes.
    fn put(&self, no: &str, mut body: Value) -> Value {
        (body["amount"], body["currency"]) = (1_250.into(), "CNY".into());
        body["time_expire"] = (now_ms() + self.ahead_ms + HOUR_MS * 3 / 2).into();
        self.ask("PUT", no, &body.to_string())
    }

    fn charge(&self, no: &str) -> Value {
        self.put(no, json!({ "method": "MICROPAY", "scene": "POS", "payer_token": PAYERS_CODE }))
    }

    /// Makes an order, and returns the text of its offer.
    fn order(&self, no: &str, method: &str, scene: &str) -> String {
        let tags = json!({ "subject": "茶 & [点心] 100%+" });
        self.put(no, json!({ "method": method, "scene": scene, "tags": tags }));
        let told = self.until(no, |told| told["state"] != "PROCESSING");
        assert_eq!(
            [&told["state"], &told["offer"]["wallet"]],
            ["WAIT_PAYER", "unionpay"],
            "{told}"
        );
        told["offer"]["data"].as_str().unwrap().to_owned()
    }

    /// Asks for 2.50 yuan back.
    fn refund(&self, path: &str) -> Value {
        self.ask("PUT", path, r#"{"amount":250,"currency":"CNY"}"#)
    }

    fn until(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let mut told = Value::Null;
        wait_until(&format!("{path} has got there"), || {
            told = self.ask("GET", path, "");
            holds(&told)
        });
        told
    }

    #[track_caller]
    fn ends(&self, path: &str, state: &str) -> Value {
        let told = self.until(path, |told| told["final"] == true);
        assert_eq!(told["state"], state, "{told}");
        told
    }

    /// Posts a payer's form to the simulated UnionPay, and returns the page.
    fn post(&self, url: &str, fields: &Value) -> String {
        assert!(url.starts_with(&format!("{}/", self.base)), "{url}");
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "-XPOST", "--noproxy", "*", url, "--cacert"]);
        curl.arg(self.deployment.file("channels/unionpay-ca.pem"));
        for (name, value) in fields.as_object().unwrap() {
            curl.args(["--data-urlencode", &format!("{name}={}", value.as_str().unwrap())]);
        }
        done(&curl.output().unwrap())
    }

    /// Lets a payment's payer `pay` or `fail`.
    fn payer(&self, no: &str, act: &str) {
        let merchant = MchId::parse(MERCHANT.as_bytes()).unwrap();
        let digest = order_digest(&merchant, &OutTradeNo::parse(no.as_bytes()).unwrap());
        let number = charge_number(&digest, 1);
        let is_known = || self.read("data/channel/unionpay.jsonl").contains(number.as_str());
        wait_until("UnionPay has the payment", is_known);
        self.post(&format!("{}/payer/{act}/{number}", self.base), &json!({}));
    }
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn each_way_to_pay_works_and_the_bill_agrees() {
    let mut world = World::new(BY_HAND);
    an_accepted_code_is_not_paid_yet(&world);
    orders_are_paid(&world);
    no_secret_is_shown(&world);
    an_order_stays_open_while_it_can_be_paid(&mut world);
    // Another process, an hour later.
    for path in ["code", "qr", "app", "page"].map(|no| format!("{no}/refunds/r-1")) {
        world.refund(&path);
        world.ends(&path, "SUCCESS");
    }
    assert_eq!(world.reconcile().status.code(), Some(3), "the day is not over");

    world.start_at(35);
    for no in ["abandoned", "unposted", "opened"] {
        assert_eq!(world.ends(no, "CLOSED")["reason"], "EXPIRED");
    }
    assert_eq!(world.bill_shows(&[]), [6, 7_500, 5, 2_250]);
    plant(&world, "missing,missing-refund,extra,refund-amount");
    world.bill_shows(&["amount", "only_here", "only_here", "only_there"]);
    plant(&world, "fee");
    world.bill_shows(&["fee"]);
}

fn plant(world: &World, faults: &str) {
    let taken = || world.service.printed().matches("plan taken over").count();
    let (before, plan) = (taken(), format!("--bill-fault={faults}\n"));
    std::fs::write(world.deployment.file("unionpay.plan"), plan).unwrap();
    world.service.signal("HUP");
    wait_until("UnionPay has its plan", || taken() > before);
}

fn an_accepted_code_is_not_paid_yet(world: &World) {
    for (no, act) in [("code", "pay"), ("empty", "fail")] {
        assert_eq!(world.charge(no)["state"], "PROCESSING");
        world.payer(no, act);
    }
    assert_eq!(world.ends("code", "PAID")["channel_ref"].as_str().unwrap().len(), 21);
    assert_eq!(world.ends("empty", "FAILED")["reason"], "INSUFFICIENT_FUNDS");
}

fn orders_are_paid(world: &World) {
    assert!(world.order("qr", "QR_CODE", "WEB").starts_with("https://qr."));
    assert!(world.order("app", "WALLET", "APP").starts_with(r#"{"tn":""#));
    let form: Value = serde_json::from_str(&world.order("page", "BANK", "WEB")).unwrap();
    let page = world.post(form["action"].as_str().unwrap(), &form["fields"]);
    assert!(page.contains("Cashier"), "{page}");
    for no in ["qr", "app", "page"] {
        world.payer(no, "pay");
        world.ends(no, "PAID");
    }
}

fn an_order_stays_open_while_it_can_be_paid(world: &mut World) {
    world.order("unposted", "WALLET", "WEB");
    let form: Value = serde_json::from_str(&world.order("opened", "WALLET", "WEB")).unwrap();
    world.post(form["action"].as_str().unwrap(), &form["fields"]);
    for no in ["retried", "closed", "abandoned"] {
        world.order(no, "QR_CODE", "WEB");
        world.payer(no, "fail");
    }
    world.ask("POST", "closed/close", "");
    world.until("closed", |told| told["state"] == "PROCESSING" && told["offer"].is_null());
    // A new leader queries each of them, under the time at which it began.
    world.start_at(13);
    for (no, state) in [("retried", "WAIT_PAYER"), ("closed", "PROCESSING")] {
        let story = || text(&world.run("admin", &["explain", MERCHANT, no]));
        wait_until("a query has found the failure", || story().contains("query: HTTP 200, 64"));
        assert_eq!(world.ask("GET", no, "")["state"], state);
        world.payer(no, "pay");
    }
    world.ends("retried", "PAID");
    assert_eq!(world.ends("closed", "CLOSED")["refunded"], 1_250);
}

fn no_secret_is_shown(world: &World) {
    let deployment = &world.deployment;
    let shown = [
        done(&deployment.payswitch(&["log", "dump", deployment.log_dir().to_str().unwrap()])),
        done(&world.run("admin", &["explain", MERCHANT, "empty"])),
        done(&world.run("admin", &["explain", MERCHANT, "page"])),
        done(&world.run("check", &[])),
        get(&deployment.address("admin", "listen"), "/metrics").unwrap().body,
        world.site.as_ref().unwrap().printed(),
    ];
    let key = world.read(&format!("channels/{}", world.account("key")));
    // Every signed request and form has a `certId`.
    for secret in [PAYERS_CODE, key.lines().nth(8).unwrap(), "certId"] {
        assert_eq!(shown.iter().position(|text| text.contains(secret)), None, "{secret}");
    }
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_charge_that_no_query_finds_is_reversed_by_the_next_leader() {
    let mut world = World::new("--query-misses=100%\n--notice-lost=100%\n");
    assert_eq!(world.charge("missed")["state"], "PROCESSING");
    let ledger = |world: &World| world.read("data/channel/unionpay.jsonl");
    wait_until("the payer is charged", || ledger(&world).contains("SUCCESS"));
    world.deployment.edit("product = \"code\"", "product = \"code\"\nreverse_after_ms = 1000");
    world.start_at(13);
    world.ends("missed", "FAILED");
    assert!(ledger(&world).contains("REVOKED"));
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn the_refund_of_a_charge_that_operators_confirmed_looks_up_its_query_id() {
    let mut world = World::new("--query-misses=100%\n--notice-lost=100%\n");
    let impatient = "reverse_after_ms = 0\nin_doubt_alarm_ms = 5000\nmanual_after_ms = 5000";
    world.deployment.edit("product = \"code\"", &format!("product = \"code\"\n{impatient}"));
    world.start_at(13);
    world.charge("decided");
    world.until("decided", |told| told["state"] == "MANUAL");
    let decide = ["decide", MERCHANT, "decided", "--moved", "--note", "on the bill"];
    done(&world.run("admin", &decide));
    let [cert, key] =
        ["pem", "key"].map(|it| world.deployment.file(&format!("certs/admin-2.{it}")));
    let second = ["--cert", cert.to_str().unwrap(), "--key", key.to_str().unwrap()];
    done(&world.run("admin", &[&decide[..], &second].concat()));
    assert_eq!(world.ends("decided", "PAID")["channel_ref"], Value::Null);

    std::fs::write(world.deployment.file("unionpay.plan"), "").unwrap();
    world.service.signal("HUP");
    world.service.says("plan taken over");
    world.refund("decided/refunds/r-1");
    world.ends("decided/refunds/r-1", "SUCCESS");
}

#[test]
fn a_restore_holds_the_channels_until_an_operator_has_reconciled() {
    channels_are_held_after(restore);
}

#[test]
fn a_forced_quorum_holds_the_channels_until_an_operator_has_reconciled() {
    channels_are_held_after(|deployment| {
        put_back(deployment);
        force_quorum(deployment)
    });
}

#[test]
fn the_survivor_of_three_sites_starts_with_held_channels() {
    let deployment = Deployment::of(Setup { founders: 3, merchants: 2, ..Setup::default() });
    let _channel = deployment.channel(&[]);
    let sites = [1, 2, 3].map(|site| deployment.start_site(site));
    wait_until("site 1 is ready", || deployment.status().is_ok_and(|it| it["ready"] == true));
    drop(sites);
    let (_service, base) = start_service(&deployment, "");
    configure(&deployment, &base);
    let said = force_quorum(&deployment);
    assert!(said.contains("12 of 12 shards forced"), "{said}");

    let _site = deployment.serve();
    let held = || {
        let status = text(&deployment.admin(&["status"]));
        [1, 2, 3].map(|number| status.contains(&format!("channel {number} is held")))
    };
    wait_until("UnionPay's channels are held", || held() == [false, true, true]);
    done(&deployment.admin(&["channel", "undrain", "2"]));
    wait_until("one is released", || held() == [false, false, true]);
}

/// Makes site 1 the only voter, and returns what the command prints.
fn force_quorum(deployment: &Deployment) -> String {
    let (config, file) = (deployment.config(), deployment.site_file(1));
    let phrase =
        format!("lose acknowledged payments of {:0>16}\n", config["cluster"].as_str().unwrap());
    let recover = ["recover", "--force-quorum", "--config", file.to_str().unwrap()];
    done(&deployment.payswitch_typed(&recover, &phrase))
}

/// `recover` goes back to the backup, and returns what its command prints.
fn channels_are_held_after(recover: fn(&Deployment) -> String) {
    let mut world = World::new("");
    world.charge("old");
    world.ends("old", "PAID");
    // The hold must take the place of this drain.
    done(&world.run("admin", &["channel", "drain", "3"]));
    assert!(world.site.take().unwrap().stop().success());
    back_up(&world.deployment);
    world.start_at(13);
    world.charge("lost");
    world.ends("lost", "PAID");
    world.refund("old/refunds/lost");
    world.ends("old/refunds/lost", "SUCCESS");

    world.site = None;
    let said = recover(&world.deployment);
    assert!(
        said.contains("channel 2 (unionpay-code) is held") && !said.contains("channel 1"),
        "{said}"
    );
    world.start_at(35);
    for told in [world.charge("lost"), world.refund("old/refunds/lost")] {
        assert_eq!(told["code"], "CHANNEL_UNAVAILABLE", "{told}");
    }
    assert_eq!(world.bill_shows(&["only_there"; 2]), [2, 2_500, 1, 250]);

    done(&world.run("admin", &["channel", "undrain", "2"]));
    let status = text(&world.run("admin", &["status"]));
    assert!(
        status.contains("channel 3 is held") && !status.contains("channel 2 is held"),
        "{status}"
    );
    world.charge("new");
    world.ends("new", "PAID");
    world.refund("old/refunds/new");
    world.ends("old/refunds/new", "SUCCESS");
}
