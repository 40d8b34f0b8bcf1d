//! `payswitch reconcile` against the bills of the simulated services, which share no code with it.
//!
//! A service hands a bill out only on the next day. So site, services and command run on one
//! clock, which the test moves on.

mod external;
mod finance;
mod namespace;
mod platform;

use std::process::{Command, Output};

use books::Day;
use loadgen::cluster::SiteFaults;
use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::http::send;
use tests::{Deployment, Process, binaries, done, text, wait_until};

const BEIJING_MIN: i16 = 8 * 60;
const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// Each service with its keys file, the key that names an account, and a payer's code.
const SERVICES: [(&str, &str, &str, &str); 2] = [
    ("wechatpay", "wechat", "mchid", "134567890123456"),
    ("alipay", "alipay", "app_id", "287634438256643"),
];
/// The services' clocks are three minutes ahead in their bills.
const SKEW: &str = "--bill-skew=180\n";

struct World {
    deployment: Deployment,
    clock: SiteFaults,
    ahead_ms: u64,
    /// The day of the payments.
    day: Day,
    services: Vec<Process>,
    /// The accounts that are charged, in the order of [`SERVICES`].
    accounts: Vec<String>,
    /// Their addresses.
    bases: Vec<String>,
    site: Option<Process>,
}

impl World {
    fn new() -> Self {
        Self::with(|_| {})
    }

    /// `prepare` may change Alipay's files before anything reads them.
    fn with(prepare: fn(&mut Self)) -> Self {
        let deployment = Deployment::init(2);
        let (clock, day) = (deployment.with_faults(), Day::local(now_ms(), BEIJING_MIN).plus(1));
        let (services, accounts, bases) = (Vec::new(), Vec::new(), Vec::new());
        let mut world =
            Self { deployment, clock, ahead_ms: 0, day, services, accounts, bases, site: None };
        let mut entries = String::new();
        for (number, (kind, files, key, _)) in (2..).zip(SERVICES) {
            let base = world.start_service(kind, prepare);
            entries += &format!(
                "[[channels]]\nnumber = {number}\nname = \"{files}\"\nkind = \"{kind}\"\n\
                 product = \"code\"\nkeys = \"channels/{files}.toml\"\naccess = [\"{base}\"]\n\
                 ca = \"channels/{files}-ca.pem\"\nfirst_query_after_ms = 100\n\
                 query_plan_ms = [100]\nrefund_plan_ms = [100]\n\n"
            );
            let keys: toml::Table = world.read(&format!("channels/{files}.toml")).parse().unwrap();
            world.accounts.push(keys["accounts"][0][key].as_str().unwrap().to_owned());
            entries += &format!(
                "[[fees]]\nservice = '{kind}'\naccount = {}\nfrom = '2026-01-01'\npercent = '0.6'\n\n",
                keys["accounts"][0][key]
            );
            world.bases.push(base);
        }
        entries += &platform::channels(&world);
        let route = "[[routes]]\nmethods = [\"MICROPAY\"]\nchannels = [2, 3]\n\n[[gateways]]";
        world.deployment.edit("[[gateways]]", &(entries + route));
        world.move_to(12 * HOUR_MS);
        for ((kind, ..), account) in SERVICES.iter().zip(&world.accounts) {
            done(&world.run("admin", &["account", "*", kind, account]));
        }
        world
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.deployment.file(name)).unwrap()
    }

    fn path(&self, name: &str) -> String {
        self.deployment.file(name).to_str().unwrap().to_owned()
    }

    /// A program on the site's clock.
    fn command(&self, program: &str) -> Command {
        let (mut command, site) =
            (Command::new(binaries().join(program)), self.deployment.site_command(1));
        command.envs(site.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command
    }

    fn start_service(&mut self, kind: &str, prepare: fn(&mut Self)) -> String {
        let [config, plan] = ["toml", "plan"].map(|ending| self.path(&format!("{kind}.{ending}")));
        let init = ["channel", "--config", &config, "--init", kind, "--listen", "127.0.0.1:0"];
        done(&self.deployment.loadgen(&init));
        if kind == "alipay" {
            prepare(self);
        }
        std::fs::write(&plan, SKEW).unwrap();
        let mut command = self.command("loadgen");
        command.args(["channel", "--config", &config, "--plan", &plan]);
        let service = Process::start(kind, command, &self.deployment.file(&format!("{kind}.out")));
        service.says("ready");
        let printed = service.printed();
        self.services.push(service);
        let base = printed.split_whitespace().find(|word| word.starts_with("https://"));
        base.unwrap().trim_end_matches(',').to_owned()
    }

    /// Sets the clock to so long after the day's beginning. A running site would follow slowly.
    fn move_to(&mut self, since_ms: u64) {
        assert!(self.site.take().is_none_or(|site| site.stop().success()));
        let then_ms = self.day.local_start_ms(BEIJING_MIN) + since_ms;
        let ahead_s = (then_ms - now_ms()).div_ceil(1_000);
        self.clock.step_clock(ahead_s as i64).unwrap();
        self.ahead_ms = ahead_s * 1_000;
        self.site = Some(self.deployment.serve());
        wait_until("channels and books are up", || {
            let status = self.deployment.status().unwrap_or_default();
            (1..6).all(|at| status["channels"][at]["up"] == true)
                && status["books"]["as_of"].as_u64() >= Some(then_ms)
        });
    }

    fn ask(&self, method: &str, path: &str, body: &Value) -> Value {
        let authorization = format!("Bearer {}", self.read("http.token").trim());
        let (path, headers) =
            (format!("/v1/payments/{path}"), [("Authorization", &*authorization)]);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        send(&self.deployment.http_address(), method, &path, &headers, &body).unwrap().json()
    }

    #[track_caller]
    fn ends(&self, path: &str, state: &str) {
        let mut told = Value::Null;
        wait_until(&format!("{path} is final"), || {
            told = self.ask("GET", path, &Value::Null);
            told["final"] == true
        });
        assert_eq!(told["state"], state, "{told}");
    }

    /// Makes payment `number` at a service, over 10 yuan and as many fen. Returns its path.
    fn pay(&self, service: usize, number: u64) -> String {
        let (kind, _, _, code) = SERVICES[service];
        let path = format!("M00000{}/{kind}-{number}", 1 + number % 2);
        let order = json!({
            "amount": 1_000 + number, "currency": "CNY", "method": "MICROPAY", "scene": "POS",
            "payer_token": format!("{code}{number:03}"), "tags": { "subject": "茶, \"大\"杯" },
            "time_expire": now_ms() + self.ahead_ms + 10 * MINUTE_MS,
        });
        self.ask("PUT", &path, &order);
        self.ends(&path, "PAID");
        path
    }

    /// Twelve payments, two refunds and a reversal.
    fn trade(&self, service: usize) {
        let paths: Vec<_> = (0..12).map(|number| self.pay(service, number)).collect();
        for path in paths[..2].iter().map(|path| format!("{path}/refunds/r-1")) {
            self.ask(
                "PUT",
                &path,
                &json!({ "amount": 250, "currency": "CNY", "reason": "冷, 了" }),
            );
            self.ends(&path, "SUCCESS");
        }
        self.ask("POST", &format!("{}/reverse", paths[2]), &Value::Null);
        wait_until("it is reversed", || {
            self.ask("GET", &paths[2], &Value::Null)["refunded"] == 1_002
        });
    }

    fn run(&self, command: &str, args: &[&str]) -> Output {
        let mut payswitch = self.command("payswitch");
        payswitch.args([command, "--config"]).arg(self.deployment.site_file(1)).args(args);
        payswitch.output().unwrap()
    }

    fn reconcile(&self, service: usize, day: Day, more: &[&str]) -> Output {
        let (kind, account, day) = (SERVICES[service].0, &self.accounts[service], day.to_string());
        let named = ["--service", kind, "--account", account, "--day", &day];
        self.run("reconcile", &[&named, more].concat())
    }

    #[track_caller]
    fn report(&self, service: usize, day: Day, code: i32) -> Value {
        let output = self.reconcile(service, day, &["--json"]);
        assert_eq!(output.status.code(), Some(code), "{}", text(&output));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    #[track_caller]
    fn statement(&self, merchant: &str, days: i32, code: i32) -> Value {
        let [from, to] = [0, days - 1].map(|later| self.day.plus(later).to_string());
        let output =
            self.run("statement", &["--mch", merchant, "--from", &from, "--to", &to, "--json"]);
        assert_eq!(output.status.code(), Some(code), "{}", text(&output));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn plant(&self, service: usize, faults: &str) {
        let option = if faults.is_empty() { "" } else { "--bill-fault=" };
        self.replan(service, &format!("{option}{faults}"));
    }

    fn replan(&self, service: usize, options: &str) {
        let (process, plan) =
            (&self.services[service], self.path(&format!("{}.plan", SERVICES[service].0)));
        let taken = || process.printed().matches("plan taken over").count();
        let before = taken();
        std::fs::write(plan, format!("{SKEW}{options}\n")).unwrap();
        process.signal("HUP");
        wait_until("the service has its plan", || taken() > before);
    }

    fn alarm_is(&self, name: &str, is_raised: bool) {
        wait_until(&format!("{name} is raised: {is_raised}"), || {
            let status = self.deployment.status().unwrap();
            status["alarms"].as_array().unwrap().iter().any(|it| it["name"] == name) == is_raised
        });
    }
}

#[track_caller]
fn fails(output: &Output, code: i32, words: &str) {
    let said = text(output);
    assert!(
        output.status.code() == Some(code) && said.contains(words),
        "{}: {said}",
        output.status
    );
    assert!(!said.contains("No differences"), "{said}");
}

#[test]
fn bills_are_downloaded_and_every_planted_difference_is_found() {
    let mut world = World::new();
    (0..2).for_each(|service| world.trade(service));
    // These stand in the next day's bills.
    world.move_to(24 * HOUR_MS - 3 * MINUTE_MS);
    (0..2).for_each(|service| drop(world.pay(service, 12)));
    (0..2).for_each(|service| fails(&world.reconcile(service, world.day, &[]), 3, "from 10:00"));
    world.move_to(59 * HOUR_MS);
    for service in 0..2 {
        clean_bills_have_no_difference(&world, service);
        planted_differences_are_found_and_accepted(&world, service);
        a_bad_bill_is_refused(&world, service);
    }
    statements_add_up_to_the_bills(&world);
    (0..2).for_each(|service| a_planted_fee_is_found(&world, service));
    bills_are_overdue_when_the_timer_stops(&mut world);
}

fn statements_add_up_to_the_bills(world: &World) {
    let bills = [(0, 0), (0, 1), (1, 0), (1, 1)]
        .map(|(service, later)| world.report(service, world.day.plus(later), 0)["bill"].take());
    let totals = ["M000001", "M000002"].map(|it| world.statement(it, 2, 0)["total"].take());
    let sum =
        |all: &[Value], key: &str| all.iter().map(|it| it[key].as_i64().unwrap()).sum::<i64>();
    for key in ["payments", "paid", "refunds", "refunded", "fees"] {
        assert_eq!(sum(&totals, key), sum(&bills, key), "{key}");
    }
    assert_eq!([&totals[1]["paid"], &totals[1]["refunded"]], [2 * 6_036, 2 * 250]);
    // The simulators take a tenth off some payments.
    let [paid, refunded, fees] = ["paid", "refunded", "fees"].map(|key| sum(&totals, key));
    let discounts = paid - refunded - fees - sum(&totals, "net");
    assert!((1..paid / 10).contains(&discounts), "{totals:?}");
    assert_eq!(sum(&totals, "discounts"), discounts);
    let gaps = world.statement("M000002", 3, 3)["gaps"].take();
    assert_eq!([&gaps[0]["why"], &gaps[1]["why"]], ["missing"; 2]);
}

fn a_planted_fee_is_found(world: &World, service: usize) {
    world.plant(service, "fee");
    let report = world.report(service, world.day, 1);
    assert_eq!(report["counts"], json!({ "fee": 1 }), "{report}");
    let [billed, expected] = ["billed", "booked"].map(|it| report["findings"][0][it].as_i64());
    assert_eq!(billed.unwrap() - expected.unwrap(), 2, "{report}");
    assert_eq!(world.statement("M000001", 1, 1)["gaps"][0]["why"], "differs");
    done(&world.reconcile(service, world.day, &["--accept", "--note", "credited"]));
    world.statement("M000001", 1, 0);
    world.plant(service, "");
}

fn clean_bills_have_no_difference(world: &World, service: usize) {
    let [first, second] = [0, 1].map(|later| world.report(service, world.day.plus(later), 0));
    let sums =
        |of: &Value| ["payments", "paid", "refunds", "refunded"].map(|it| of[it].as_u64().unwrap());
    assert_eq!(sums(&first["bill"]), [12, 12_066, 3, 1_502], "{first}");
    assert_eq!(sums(&second["bill"]), [1, 1_012, 0, 0], "{second}");
    assert_eq!([&first["findings"], &second["findings"]], [&json!([]); 2]);
    let again = world.reconcile(service, world.day, &["--bill", first["file"].as_str().unwrap()]);
    assert!(done(&again).ends_with("No differences.\n"));
}

fn planted_differences_are_found_and_accepted(world: &World, service: usize) {
    let faults = [
        ("missing", "only_here"),
        ("missing-refund", "only_here"),
        ("extra", "only_there"),
        ("attempt", "only_there"),
        ("amount", "amount"),
        ("refund-amount", "amount"),
        ("state", "state"),
        ("twice", "twice"),
        ("foreign", "foreign"),
    ];
    world.plant(service, &faults.map(|(fault, _)| fault).join(","));
    let (report, printed) =
        (world.report(service, world.day, 1), world.services[service].printed());
    let mut planted = faults.map(|(fault, finding)| {
        let begins = format!("planted {} {} {fault} ", world.accounts[service], world.day);
        let number = printed.lines().find_map(|line| line.strip_prefix(&begins));
        (finding, number.unwrap_or_else(|| panic!("{begins}is not in {printed}")))
    });
    let findings = report["findings"].as_array().unwrap().iter();
    let mut found: Vec<_> = findings
        .map(|it| (it["finding"].as_str().unwrap(), it["number"].as_str().unwrap()))
        .collect();
    found.sort_unstable();
    planted.sort_unstable();
    assert_eq!(found, planted);
    world.alarm_is("BillDiffers", true);
    let amount = report["findings"].as_array().unwrap().iter().find(|it| it["finding"] == "amount");
    let next: Vec<_> = amount.unwrap()["next"].as_str().unwrap().split(' ').collect();
    assert!(done(&world.run(next[1], &next[2..])).contains(SERVICES[service].0));

    done(&world.reconcile(service, world.day, &["--accept", "--note", "工单 7"]));
    world.alarm_is("BillDiffers", false);
    assert_eq!(world.report(service, world.day, 0)["accepted"]["note"], "工单 7");
    world.plant(service, "twice");
    fails(&world.reconcile(service, world.day, &[]), 1, "1 difference.");
    world.alarm_is("BillDiffers", true);
    world.plant(service, "");
    world.report(service, world.day, 0);
    world.alarm_is("BillDiffers", false);
}

fn a_bad_bill_is_refused(world: &World, service: usize) {
    let faults = [("summary", "but the lines above add up to"), ("hash", "SHA-1")];
    // Alipay names no hash.
    for (fault, cause) in &faults[..2 - service] {
        world.plant(service, fault);
        fails(&world.reconcile(service, world.day, &[]), 2, cause);
    }
    world.plant(service, "");
    let file = world.report(service, world.day, 0)["file"].as_str().unwrap().to_owned();
    fails(&world.reconcile(service, world.day.plus(1), &["--bill", &file]), 2, "line ");
    fails(&world.reconcile(1 - service, world.day, &["--bill", &file]), 2, "this is a bill of");
}

fn bills_are_overdue_when_the_timer_stops(world: &mut World) {
    let [certs, viewer] = ["certs", "certs/bills"].map(|name| world.path(name));
    let certificate = ["certificate", "bills.viewer.payswitch", "--ca", &certs, "--out", &viewer];
    done(&world.deployment.payswitch(&certificate));
    let [cert, key] = ["pem", "key"].map(|ending| format!("{viewer}.{ending}"));
    let timer = |world: &World| done(&world.run("reconcile", &["--cert", &cert, "--key", &key]));
    timer(world);
    assert_eq!(world.deployment.metric("bills_overdue_days"), 0);
    world.move_to(107 * HOUR_MS);
    world.alarm_is("BillOverdue", true);
    let missed = format!("WeChat Pay, account {}, {}", world.accounts[0], world.day.plus(2));
    assert!(timer(world).contains(&missed));
    world.alarm_is("BillOverdue", false);
}
