//! The example biller of docs/integrate/memberships.md, as a SaaS under a WeChat Pay partner runs
//! it. The biller has its own clock, so a month takes no time.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use protocol::id::MchId;
use serde_json::{Value, json};
use tests::caller::{barcode, with};
use tests::cluster::Cluster;
use tests::{Caller, Process, Provider, Wallet, done, python, wait_for, wait_until};

use crate::code_payments::retry_admin;

const MERCHANTS: usize = 10;
const MEMBERS_EACH: usize = 100;
const MEMBERS: usize = MERCHANTS * MEMBERS_EACH;
/// A renewal under this plan executes a simulated day after its request.
const PLAN: &str = "1002";
/// The biller sends renewals faster than this allows, so it would leave the tills nothing.
const LIMITS: [&str; 4] = ["--pay-per-minute", "480", "--burst", "20"];
const TILL_PAUSE: Duration = Duration::from_millis(100);
const CALM: &str = "--time-lapse=200\n--recurring-delay-ms=1000\n";
const FAULTS: &str = "--system-error=2%\n--reject=charges:2%:throttle\n--drop-request=0.5%\n\
                      --drop-reply=0.5%\n--decline=5%\n--notice-never=20\n";
/// After this time, a renewal that the wallet never accepted has ended unpaid.
const PAST_DEADLINE_MS: u64 = 37 * 3_600_000;

fn merchants() -> impl Iterator<Item = String> {
    (1..=MERCHANTS).map(|it| format!("M{it:06}"))
}

fn sub_merchant(index: usize) -> String {
    format!("18000000{index:02}")
}

struct Biller {
    url: String,
    token: String,
    database: String,
}

impl Biller {
    fn output(&self, line: &str) -> Output {
        let mut command = Command::new(python());
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/biller/biller.py"));
        command.env("PAYSWITCH_URL", &self.url).env("PAYSWITCH_TOKEN", &self.token);
        command.args(["--database", &self.database]).args(line.split(' ')).output().unwrap()
    }

    /// Repeats a command until all its requests have succeeded, and returns what it printed last.
    fn finish(&self, line: &str) -> String {
        let attempt = |_| {
            let output = self.output(line);
            eprint!("{}", String::from_utf8_lossy(&output.stderr));
            output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
        };
        (0..10).find_map(attempt).expect("a run without errors")
    }

    /// Counts the members whose line in the list has this text.
    fn count(&self, text: &str) -> usize {
        done(&self.output("list")).matches(text).count()
    }

    fn run(&self, month: usize, day: u8) {
        self.finish(&format!("run --now 2027-{month:02}-{day:02}T10:00"));
    }

    /// Runs until the day's renewals have ended.
    fn complete(&self, month: usize, day: u8) {
        wait_until("no renewal is open", || {
            self.run(month, day);
            self.count(" RENEWAL ") == 0
        });
    }
}

struct World {
    wallet: Wallet,
    caller: Caller,
    _api_server: Process,
    cluster: Cluster,
}

impl World {
    fn new() -> Self {
        let mut cluster = Cluster::init(3, MERCHANTS as u32);
        let deployment = &cluster.deployment;
        deployment.set("log.expect_backups", false).share_clock();
        deployment.init_wallet(Provider::WeChat);
        let subs = Vec::from_iter((0..MERCHANTS).map(sub_merchant));
        let entries: String =
            subs.iter().flat_map(|it| ["{ mchid = \"", it.as_str(), "\" }, "]).collect();
        let file = deployment.read("wechatpay.toml");
        let file = file.replacen("subs = [", &format!("subs = [{entries}"), 1);
        deployment.write("wechatpay.toml", &file);
        let wallet = deployment.start_wallet(Provider::WeChat, CALM);
        for product in ["agreement", "code"] {
            deployment.connect(&wallet, product).set("keys", "channels/wechat-v2.toml");
        }
        deployment.route(["WALLET"], [2]).set("scenes", ["RECURRING"]);
        deployment.route(["MICROPAY"], [3]);
        deployment.receive_callbacks();
        cluster.start();
        cluster.deployment.wait_providers();
        let [partner, _] = wallet.partner();
        for (mch, sub) in merchants().zip(subs) {
            retry_admin(&cluster, &["account", &mch, "wechatpay", &format!("{partner}/{sub}")]);
            retry_admin(&cluster, &[["limit", "set", &mch].as_slice(), &LIMITS].concat());
        }
        let _api_server = cluster.deployment.api_server();
        Self {
            wallet,
            caller: Caller::new(&cluster.deployment).without_wait(),
            _api_server,
            cluster,
        }
    }

    fn biller(&self) -> Biller {
        let deployment = &self.cluster.deployment;
        Biller {
            url: format!("http://{}", deployment.http_address()),
            token: deployment.read("http.token").trim().to_owned(),
            database: deployment.path("biller.db"),
        }
    }

    fn enrol(&self, biller: &Biller) {
        // This creates the database, before the processes below share it.
        assert_eq!(biller.count("\n"), 0);
        let ids = Vec::from_iter((0..MEMBERS_EACH).map(|it| format!("m{it}"))).join(" ");
        let terms = format!("{ids} --amount 1500 --plan {PLAN} --first-due 2027-01-01");
        let offers = thread::scope(|scope| {
            let lines = merchants().map(|mch| format!("join {mch} {terms}"));
            let joins = Vec::from_iter(lines.map(|it| scope.spawn(move || biller.finish(&it))));
            Vec::from_iter(joins.into_iter().map(|it| it.join().unwrap()))
        });
        for of_merchant in &offers {
            self.sign(of_merchant);
        }
        let (mch, id) = (merchants().last().unwrap(), MEMBERS_EACH - 1);
        let account = format!("{}/{}", self.wallet.partner()[0], sub_merchant(MERCHANTS - 1));
        let last = format!("/v1/agreements/{mch}/m{id}?sign_scene={PLAN}&account={account}");
        self.caller.until(&last, |it| it["state"] == "ACTIVE");
    }

    /// Has a different payer sign each offer that `join` has printed, all over one connection.
    fn sign(&self, offers: &str) {
        let ca = self.cluster.deployment.path("channels/wechat-ca.pem");
        let mut curl = Command::new("curl");
        curl.arg("--fail-early");
        for (at, line) in offers.lines().enumerate() {
            let (payer, offer) = line.rsplit_once(' ').unwrap();
            curl.args((at > 0).then_some("--next"));
            curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "--cacert", &ca]);
            curl.args(["--user-agent", "MicroMessenger", "--referer", "http://127.0.0.1/join"]);
            curl.args(["-H", &format!("payer-id: {}", payer.replace(' ', "")), "-d", offer]);
            curl.arg(format!("{}/payer/sign", self.wallet.url));
        }
        done(&curl.output().unwrap());
    }

    /// Sends a month's first renewals amid faults, while the tills are open and a leader dies.
    fn billing_day(&mut self, biller: &Biller, month: usize) {
        self.wallet.replan(&format!("{CALM}{FAULTS}"));
        let (caller, before) = (self.caller.clone(), self.renewal_entries());
        thread::scope(|scope| {
            // A panic drops the sender too, and so closes the tills.
            let (is_open, closing) = mpsc::channel::<()>();
            scope.spawn(move || pay_at_tills(&caller, month, &closing));
            let run = scope.spawn(|| biller.run(month, 1));
            wait_until("the run is under way", || self.renewal_entries() > before + MEMBERS / 4);
            self.kill_leader_of(&merchants().nth(month).unwrap());
            run.join().unwrap();
            drop(is_open);
        });
        self.wallet.replan(CALM);
    }

    fn kill_leader_of(&mut self, mch: &str) {
        let shards = self.cluster.deployment.of_shards(1, "shard").len() as u16;
        let shard = MchId::parse(mch.as_bytes()).unwrap().shard(shards);
        let site =
            wait_for("a leader", || Some(self.cluster.leader(1, shard)).filter(|it| *it > 0));
        self.cluster.kill(site);
        self.cluster.wait_failover(site % 3 + 1, shard, site);
        self.cluster.bring_up(site);
    }

    /// Restarts all sites on a later clock. A short deadline would instead race with the wallet.
    fn skip_past_deadlines(&mut self) {
        self.cluster.sites().for_each(|site| self.cluster.kill(site));
        self.cluster.deployment.set_time(self.cluster.deployment.now_ms() + PAST_DEADLINE_MS);
        self.cluster.start();
        self.cluster.deployment.wait_providers();
    }

    fn renewal_entries(&self) -> usize {
        self.wallet.ledger().matches("\"charges\":").count()
    }

    /// How often each contract has been charged, by the wallet's ledger.
    fn charges(&self) -> BTreeMap<String, usize> {
        let (mut contracts, mut charges) = (BTreeMap::new(), BTreeMap::new());
        for entry in self.wallet.ledger().lines().filter_map(|it| it.parse::<Value>().ok()) {
            let order = entry["out_trade_no"].to_string();
            if let Some(contract) = entry["order"]["papay"]["charges"].as_str() {
                contracts.insert(order.clone(), contract.to_owned());
            }
            let Some(contract) = contracts.get(&order) else { continue };
            assert_ne!(entry["did"], "refund", "{entry}");
            let is_paid = entry["did"] == "charge" && entry["state"] == "SUCCESS";
            *charges.entry(contract.clone()).or_default() += usize::from(is_paid);
        }
        charges
    }
}

/// Takes barcodes at each merchant in turn. The wallet's faults may fail them, but no limit may.
fn pay_at_tills(caller: &Caller, month: usize, closing: &Receiver<()>) {
    let (merchants, mut accepted) = (Vec::from_iter(merchants()), 0);
    for (sale, mch) in merchants.iter().cycle().enumerate() {
        let fields = barcode(&format!("13{month}{sale:015}"));
        let body = with(json!({ "amount": 800, "currency": "CNY" }), fields);
        let response = caller.put(&format!("{mch}/till-{month}-{sale}"), &body);
        assert_ne!(response["code"], "RATE_LIMITED", "{response}");
        accepted += usize::from(response["state"].is_string());
        if closing.recv_timeout(TILL_PAUSE) != Err(RecvTimeoutError::Timeout) {
            break;
        }
    }
    assert!(accepted > 0, "no barcode was accepted");
}

#[test]
#[ignore = "slow, and needs Python and curl: .ci/run tests"]
fn a_thousand_members_pay_once_a_month_despite_errors_and_killed_leaders() {
    let mut world = World::new();
    let biller = world.biller();
    world.enrol(&biller);
    for month in 1..=3 {
        let paid_up = format!(" IDLE 2027-{:02}-01", month + 1);
        world.billing_day(&biller, month);
        world.skip_past_deadlines();
        biller.complete(month, 1);
        assert!(biller.count(&paid_up) < MEMBERS, "no renewal has failed");
        biller.complete(month, 2);
        biller.complete(month, 3);
        assert_eq!(biller.count(&paid_up), MEMBERS);

        let mut charges = world.charges();
        assert_eq!(charges.len(), MEMBERS);
        charges.retain(|_, count| *count != month);
        assert!(charges.is_empty(), "after {month} months: {charges:?}");
    }
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn crashes_lost_responses_and_a_second_copy_charge_no_period_twice() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/test_biller.py");
    done(&Command::new(python()).arg(script).output().unwrap());
}
