//! Continues the deployment and backup of version 0.3.0, with tokens, staff, collection codes,
//! payment links, captures and profit shares. The tests of later versions reuse `World`.
//!
//! Links, authorisations and certificates expire, so every process runs with its clock set to the
//! time at which the archive was made.

use std::fs::{self, File};
use std::process::{Command, Output};

use loadgen_cluster::SiteFaults;
use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::http::{Response, get, send};
use tests::{Deployment, Process, binaries, done, text, wait_until};

use super::{sum, unpack, wait_raised};

/// The first is in checkpoints and the history, the second only in the log.
const MERCHANTS: [&str; 2] = ["early", "late"];

/// An unpacked archive of `tests/released`, with its simulated providers running.
pub(super) struct World {
    providers: Vec<Process>,
    pub(super) deployment: Deployment,
    pub(super) config: &'static str,
    faults: SiteFaults,
    /// The offset of the processes' clocks from the real time.
    ahead_s: i64,
    /// The archive's ports begin with these digits.
    port_prefix: u16,
}

impl World {
    fn new() -> Self {
        // The archive has format level 8, and uses the ports 246xx.
        Self::unpack("level-8.tar.gz", 246)
    }

    /// Starts the providers of an archive, ten minutes after it was made.
    pub(super) fn unpack(archive: &str, port_prefix: u16) -> Self {
        let deployment = Deployment::init(1);
        let faults = deployment.with_faults();
        unpack(archive, &deployment.file(""));
        let mut world = Self {
            providers: Vec::new(),
            deployment,
            config: "site-1.toml",
            faults,
            ahead_s: 0,
            port_prefix,
        };
        let made_s: i64 = world.read("saved/time").parse().unwrap();
        world.skip(made_s + 600 - (now_ms() / 1_000).cast_signed());
        world.move_ports("site-1.toml");
        world.start_provider("channel", "");
        world.start_provider("wechatpay", "--time-lapse 600 --payers 100ms");
        world
    }

    /// Moves the clocks of all processes forward.
    pub(super) fn skip(&mut self, seconds: i64) {
        self.ahead_s += seconds;
        self.faults.step_clock(self.ahead_s).unwrap();
    }

    pub(super) fn start_provider(&mut self, name: &str, options: &str) {
        self.move_ports(&format!("{name}.toml"));
        let line = format!("channel --config {name}.toml {options}");
        let output = self.deployment.file(&format!("{name}.out"));
        let provider = Process::start(name, self.command("loadgen", &line), &output);
        provider.wait_log("ready");
        self.providers.push(provider);
    }

    /// A file of the archive, with its addresses moved to the deployment's ports.
    pub(super) fn read(&self, name: &str) -> String {
        let content = fs::read_to_string(self.deployment.file(name)).unwrap();
        let old = format!("127.0.0.1:{}", self.port_prefix);
        let mut parts = content.trim().split(&old);
        let start = parts.next().unwrap().to_owned();
        parts.fold(start, |text, part| {
            let port = self.deployment.port_base() + part[..2].parse::<u16>().unwrap();
            format!("{text}127.0.0.1:{port}{}", &part[2..])
        })
    }

    pub(super) fn move_ports(&self, name: &str) {
        fs::write(self.deployment.file(name), self.read(name)).unwrap();
    }

    pub(super) fn command(&self, program: &str, line: &str) -> Command {
        let mut command = Command::new(binaries().join(program));
        command.args(line.split_whitespace()).current_dir(self.deployment.file(""));
        let site = self.deployment.site_command(1);
        command.envs(site.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.env("PAYSWITCH_CONFIG", self.config);
        command
    }

    pub(super) fn payswitch(&self, line: &str) -> Output {
        self.command("payswitch", line).output().unwrap()
    }

    pub(super) fn admin_as(&self, name: &str, line: &str) -> Output {
        self.payswitch(&format!("admin --cert certs/{name}.pem --key certs/{name}.key {line}"))
    }

    /// Calls the admin API as `alice`, with further options for curl.
    pub(super) fn admin_api(&self, path: &str, options: &[&str]) -> Value {
        // By curl's clock, the site's certificate may have expired.
        let response = Command::new("curl")
            .args(["-fsSk", "--cert", "certs/alice.pem", "--key", "certs/alice.key"])
            .args(options)
            .arg(format!("https://{}/v1/{path}", self.deployment.address("admin", "tls_listen")))
            .current_dir(self.deployment.file(""))
            .output();
        done(&response.unwrap()).parse().unwrap()
    }

    pub(super) fn serve(&self) -> Process {
        let deployment = &self.deployment;
        let command = self.command("payswitch", "serve");
        let site = deployment.ready(Process::start("site", command, &deployment.file("site.out")));
        wait_until("the channels and listeners are up", || {
            let status = deployment.status().unwrap();
            let listeners = [deployment.http_address(), deployment.address("checkout", "listen")];
            (0..2).all(|at| status["channels"][at]["up"] == true)
                && listeners.iter().all(|address| get(address, "/ready").is_ok())
        });
        wait_raised(deployment, 1);
        site
    }

    /// Replaces the site by one that is restored from this directory.
    pub(super) fn restore(&mut self, backups: &str) {
        let deployment = &self.deployment;
        fs::remove_dir_all(deployment.file("data/site-1")).unwrap();
        let (phrase, config) = (deployment.file("phrase"), deployment.config());
        let cluster = config["cluster"].as_str().unwrap();
        fs::write(&phrase, format!("lose acknowledged payments of {cluster}\n")).unwrap();
        let mut restore =
            self.command("payswitch", &format!("restore {backups} --like site-1.toml --dir new"));
        done(&restore.stdin(File::open(phrase).unwrap()).output().unwrap());
        self.config = "new/site.toml";
    }

    pub(super) fn shops(&self) -> [Shop<'_>; 2] {
        MERCHANTS.map(|id| Shop { world: self, id })
    }

    /// A payer's request: a POST if it has a body.
    pub(super) fn visit(&self, url: &str, body: &str) -> Response {
        let [address, origin] = ["listen", "url"].map(|it| self.deployment.address("checkout", it));
        let method = if body.is_empty() { "GET" } else { "POST" };
        send(&address, method, url.trim_start_matches(&origin), &[("Origin", &origin)], body)
            .unwrap()
    }

    /// The checkout has no appid of its own, so only a stored AppSecret allows a sign-in.
    pub(super) fn assert_signs_in(&self, code: &str) {
        let [address, origin] = ["listen", "url"].map(|it| self.deployment.address("checkout", it));
        let (path, headers) = (code.replace(&origin, ""), [("User-Agent", "MicroMessenger")]);
        let scanned = send(&address, "GET", &path, &headers, "").unwrap();
        let sign_in = format!("authorize?appid={}&", self.read("saved/appid"));
        assert!(scanned.header("location").is_some_and(|it| it.contains(&sign_in)), "{scanned:?}");
    }

    pub(super) fn pay(&self, link: &str, amount: &str) {
        let started = self.visit(&format!("{link}/pay"), r#"{"wallet":"wechatpay"}"#).json();
        assert!(started["amount"] == amount && started["try"] == 1, "{started}");
        wait_until("the payer pays", || {
            std::thread::sleep(std::time::Duration::from_millis(100));
            self.visit(&format!("{link}/status"), "").json()["state"] == "paid"
        });
    }

    /// Everything that the release completed or revoked is unchanged.
    fn assert_preserved(&self) {
        let staff = done(&self.payswitch("admin --json staff list"));
        assert_includes(&staff.parse().unwrap(), &self.read("saved/staff.json").parse().unwrap());
        let disabled = text(&self.admin_as("gone", "merchant list"));
        assert!(disabled.contains("is disabled"), "{disabled}");
        for shop in self.shops() {
            for path in shop.assert_responses("responses") {
                assert_eq!(shop.send("revoked-token", "GET", &path, "").status, 401);
            }
            assert_eq!(self.visit(&shop.saved("revoked-code"), "").status, 410);
        }
    }

    /// Checks the books' sum of profit shares, and their sum of payments less refunds.
    pub(super) fn assert_totals(&self, shared: i64, net: i64) {
        let now = now_ms().cast_signed() + self.ahead_s * 1_000;
        wait_until("the books are complete", || {
            let books = &self.deployment.status().unwrap()["books"];
            books["state"] == "current" && books["as_of"].as_i64() > Some(now)
        });
        let totals = done(&self.payswitch("books totals --from yesterday --json"));
        let totals: Value = totals.parse().unwrap();
        let groups = totals["groups"].as_array().unwrap();
        let sum = |name: &str| groups.iter().filter_map(|it| it[name].as_i64()).sum::<i64>();
        assert_eq!(["shared", "net"].map(sum), [shared, net], "{totals}");
    }
}

/// Asserts that `new` contains all of `old`. Later versions may add fields.
pub(super) fn assert_includes(new: &Value, old: &Value) {
    fn includes(new: &Value, old: &Value) -> bool {
        match (new, old) {
            (_, Value::Object(old)) => old.iter().all(|(key, old)| includes(&new[key], old)),
            (Value::Array(new), Value::Array(old)) => {
                new.len() == old.len() && new.iter().zip(old).all(|(new, old)| includes(new, old))
            }
            _ => new == old,
        }
    }
    assert!(includes(new, old), "{new} differs from {old}");
}

pub(super) struct Shop<'a> {
    world: &'a World,
    pub(super) id: &'static str,
}

impl Shop<'_> {
    pub(super) fn saved(&self, name: &str) -> String {
        self.world.read(&format!("saved/{}/{name}", self.id))
    }

    pub(super) fn send(&self, token: &str, method: &str, path: &str, body: &str) -> Response {
        let bearer = format!("Bearer {}", self.saved(token));
        let address = self.world.deployment.http_address();
        send(&address, method, &format!("/v1/{path}"), &[("Authorization", &bearer)], body).unwrap()
    }

    /// Repeats the queries of a file and compares the responses. Returns their paths.
    pub(super) fn assert_responses(&self, file: &str) -> Vec<String> {
        let repeat = |line: &str| {
            let (path, old) = line.split_once(' ').unwrap();
            // `/v1/links` also reports an unrecorded link, once it has a payment.
            let path = path.replace("checkouts/", "links/");
            assert_includes(&self.query(&path), &old.parse().unwrap());
            path
        };
        self.saved(file).lines().map(repeat).collect()
    }

    /// Retries as the response advises.
    pub(super) fn query(&self, path: &str) -> Value {
        let mut response = Value::Null;
        wait_until(path, || {
            response = self.send("token", "GET", path, "").json();
            response["again"] != "same"
        });
        response
    }

    /// Retries a request until it has a final state or error, and returns that.
    pub(super) fn outcome(&self, method: &str, path: &str, body: &str) -> String {
        let (path, mut response) = (format!("payments/{}/{path}", self.id), Value::Null);
        wait_until(&path, || {
            response = self.send("token", method, &path, body).json();
            response["final"] != false
                && response["code"] != "ORDER_NOT_FINAL"
                && response["again"] != "same"
        });
        response["code"].as_str().or(response["state"].as_str()).unwrap().to_owned()
    }

    /// Captures and refunds the authorisation `held-n`, pays profit shares of `frozen-n`, and pays
    /// a collection code.
    fn trade(&self, n: u8) {
        let capture = |n: u8| {
            self.outcome("POST", &format!("held-{n}/capture"), r#"{"amount":700,"currency":"CNY"}"#)
        };
        assert_eq!([capture(0), capture(n)], ["IDEMPOTENCY_CONFLICT", "PAID"]);

        let refund = |amount: i64| {
            let line = format!("refund {} held-{n} new --amount {amount} --currency CNY", self.id);
            self.world.admin_as("admin-2", &line)
        };
        let excessive = refund(6);
        assert!(!excessive.status.success() && text(&excessive).contains("limit"), "{excessive:?}");
        done(&refund(5));
        assert_eq!(self.outcome("GET", &format!("held-{n}/refunds/new"), ""), "SUCCESS");

        for (n, id, amount, expected) in [
            (0, "new", 50, "WINDOW_CLOSED"),
            (n, "old", 100, "SUCCESS"),
            (n, "old", 50, "IDEMPOTENCY_CONFLICT"),
            (n, "new", 901, "REFUND_EXCEEDS_PAID"),
            (n, "new", 50, "SUCCESS"),
        ] {
            let receiver = "MERCHANT_ID:1900000110";
            let body = json!({ "amount": amount, "currency": "CNY", "receiver": receiver });
            let path = format!("frozen-{n}/shares/{id}");
            assert_eq!(self.outcome("PUT", &path, &body.to_string()), expected, "{path} {body}");
        }

        let scanned = self.world.visit(&self.saved("code"), "");
        self.world.pay(crate::checkout::actions_path(&scanned).expect("a payment page"), "18.00");
    }

    /// Pays the link `n`. Link 0 is already paid, and must start no second payment.
    fn pay_links(&self, n: u8) {
        for n in [0, n] {
            self.world.pay(&self.saved(&format!("link-{n}")), "10.00");
        }
    }
}

/// What the release booked for each merchant: three orders, a link, a capture and a refund.
const OLD_NET: i64 = 3_000 + 1_000 + 600 - 1;
/// What [`Shop::trade`] adds.
const TRADE_NET: i64 = 700 - 5 + 1_800;

#[test]
fn released_shops_work_before_and_after_a_crash() {
    let world = World::new();
    let use_all = |n| {
        world.assert_preserved();
        for shop in world.shops() {
            shop.trade(n);
            shop.pay_links(n);
        }
    };
    let site = world.serve();
    use_all(1);
    assert!(sum(&world.deployment, "checkpoint") > 0);
    wait_until("the history was read", || world.deployment.metric("history_reads_total") > 0);
    site.kill();

    let _site = world.serve();
    use_all(2);
    world.assert_totals(2 * 400, 2 * (OLD_NET + 2 * (TRADE_NET + 1_000)));

    // The release's backup directory continues across the level change.
    done(&world.payswitch("backup backups"));
    let verified = done(&world.payswitch("backup verify backups --scratch ."));
    assert!(verified.contains("is intact: 22 payments"), "{verified}");
}

#[test]
fn a_released_backup_is_restored() {
    let mut world = World::new();
    world.restore("backups");
    let _site = world.serve();
    done(&world.payswitch("admin restore resume"));
    let admin = |line: &str| drop(done(&world.payswitch(&format!("admin {line}"))));
    crate::restore::finish(&world.deployment, 2, admin);
    world.assert_preserved();
    for shop in world.shops() {
        shop.trade(1);
        // A restore voids links, because it may have lost their payments.
        world.visit(&format!("{}/pay", shop.saved("link-1")), r#"{"wallet":"wechatpay"}"#);
        assert_eq!(shop.outcome("GET", "link-1*1", ""), "ORDER_NOT_FOUND");
    }
    world.assert_totals(2 * 350, 2 * (OLD_NET + TRADE_NET));
}
