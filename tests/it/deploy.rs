//! Runs the commands of docs/operate/deploy.md against simulated wallets.
//!
//! A machine is a directory with its own loopback address, and absolute paths become relative to
//! it. The public URL leads to machine 2. The test makes the edits that the guide leaves to its
//! reader.

mod cities;
mod restore;
mod staff;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::{Caller, Deployment, Process, Provider, Wallet, binaries, http, text, wait_until};

use crate::documents::{blocks, page};

const SITE: &str = "etc/payswitch/site.toml";
const MACHINES: [u8; 3] = [1, 2, 3];
const WALLETS: [(&str, &str); 2] = [("wechatpay", "wechat"), ("alipay", "alipay")];
/// Stand-ins for the commands that need real machines or the site's system user.
const SHELL: &str = r#"set -euo pipefail
ssh() { (cd "../${1#root@}"; shift; eval "$*"); }
chown() { test -f "$2"; }
install() { shift 2; command install "$@"; }
run_wanted() {
  local unit=$UNITS/$(grep -oP '^Wants=.* \Kpayswitch\S+' "$UNITS/payswitch.service")
  [ ! -e "$(sed -n 's|^ConditionPathExists=/||p' "$unit")" ] ||
    eval "$(sed -n '/^ExecStart=/{s|^[^ ]*/||; s| /| |g; p}' "$unit")"
}
systemctl() {
  case "$*" in
    "enable --now payswitch") touch enabled; run_wanted ;;
    "enable --now "*.timer) shift 2; for timer; do cp "$UNITS/$timer" .; done ;;
    "start "*) eval "$(sed -n '/^ExecStart=/{s|^[^ ]*/||; s| /| |g; p}' "$UNITS/$2.service")" ;;
    *) false ;;
  esac
}
"#;

/// The guide from step 2 on. Step 1 builds and installs packages, which a test must not do.
fn guide() -> String {
    page("docs/operate/deploy.md").split_once("\n## 2.").unwrap().1.to_owned()
}

struct World {
    sites: Vec<Process>,
    /// In the order of `WALLETS`.
    wallets: [Wallet; 2],
    /// Supplies the directory, the ports and the simulators' files.
    deployment: Deployment,
}

impl World {
    fn new() -> Self {
        let deployment = Deployment::init(1);
        // Simulated payers also see the test order of `try`, which must be able to close it first.
        let wallets =
            [Provider::WeChat, Provider::Alipay].map(|it| deployment.wallet(it, "--payers=4s\n"));
        let world = Self { sites: Vec::new(), wallets, deployment };
        for machine in MACHINES {
            for dir in ["etc/payswitch", "var/lib/payswitch", "var/backups/payswitch"] {
                fs::create_dir_all(world.path(machine, dir)).unwrap();
            }
        }
        let alice = world.deployment.file("Alice's computer");
        fs::create_dir_all(&alice).unwrap();
        for file in fs::read_dir(world.deployment.file("channels")).unwrap().flatten() {
            let name = file.file_name().into_string().unwrap().replace("apiclient_apiv3", "apiv3");
            fs::copy(file.path(), alice.join(name)).unwrap();
        }
        world
    }

    fn path(&self, machine: u8, name: &str) -> PathBuf {
        self.deployment.file(&format!("127.0.0.{machine}/{name}"))
    }

    /// The address for one of the guide's ports.
    fn address(&self, machine: u8, port: u16) -> String {
        format!("127.0.0.{machine}:{}", self.deployment.port_base() + (port - 7_400))
    }

    /// The first value of a key in a simulator's own keys file.
    fn credential(&self, file: &str, key: &str) -> String {
        let keys = self.deployment.read(&format!("channels/{file}.toml"));
        keys.split_once(&format!("{key} = \"")).unwrap().1.split('"').next().unwrap().to_owned()
    }

    fn edit(&self, machine: u8, name: &str, change: impl FnOnce(String) -> String) {
        let path = self.path(machine, name);
        fs::write(&path, change(fs::read_to_string(&path).unwrap())).unwrap();
    }

    fn run(&self, commands: &str) -> String {
        let output = self.attempt(commands);
        assert!(output.status.success(), "{}", self.logs());
        text(&output)
    }

    /// Runs commands on the computer that their first line names, or else on the first machine.
    fn attempt(&self, commands: &str) -> Output {
        let computer = commands.lines().next().and_then(|line| line.strip_prefix("# On "));
        let dir = computer.map_or_else(|| self.path(1, ""), |name| self.deployment.file(name));
        fs::create_dir_all(&dir).unwrap();
        let (ports, data) = (self.deployment.port_base(), "../../var/lib/payswitch");
        let commands = commands
            .replace(" /etc/", " etc/")
            .replace(" /var/", " var/")
            .replace("10.0.0.", "127.0.0.")
            .replace("--hosts", &format!("--port-base {ports} --data-dir {data} --hosts"))
            .replace("127.0.0.1:7402", &self.address(1, 7_402))
            .replace("https://pay.example.com/", &format!("http://{}/", self.address(2, 7_406)))
            .replace("https://pay.example.com", &format!("http://{}", self.address(2, 7_480)))
            .replace("1900000109", &self.credential("wechat", "mchid"))
            .replace("wx8888888888888888", &self.credential("wechat", "appid"))
            .replace("PUB_KEY_ID_0123456789", &self.credential("wechat", "{ id"))
            .replace("2021013962408547", &self.credential("alipay", "app_id"));
        let path = format!("{}:{}", binaries().display(), std::env::var("PATH").unwrap());
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!("{SHELL}{commands}")]).current_dir(dir);
        bash.env_clear().env("PATH", path).env("PAYSWITCH_CONFIG", SITE);
        bash.env("UNITS", concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/debian"));
        let output = bash.output().unwrap();
        println!("{commands}\n{}", text(&output));
        output
    }

    fn logs(&self) -> String {
        self.sites.iter().map(Process::printed).collect()
    }

    fn fill_in(&self) {
        for (kind, file) in WALLETS {
            let ca = self.path(1, &format!("etc/payswitch/channels/{kind}-ca.pem"));
            fs::copy(self.deployment.file(&format!("channels/{file}-ca.pem")), ca).unwrap();
        }
        self.edit(1, SITE, |text| text.lines().map(|line| self.adapted(line) + "\n").collect());
    }

    /// Replaces every provider's address by a simulator's, and allows for a small, busy machine.
    fn adapted(&self, line: &str) -> String {
        match line.split(' ').next().unwrap() {
            "access" => {
                let at = usize::from(line.contains("alipay"));
                let (url, kind) = (&self.wallets[at].url, WALLETS[at].0);
                format!("access = ['{url}']\nca = 'channels/{kind}-ca.pem'\nrefund_plan_ms = [500]")
            }
            "round_trip_ms" => "round_trip_ms = 100".into(),
            "[log]" => "[worker]\nqueue_delay_max_ms = 10000\n[log]\nsegment_mib = 8".into(),
            _ => line.into(),
        }
    }

    /// Starts the sites that `systemctl` was just told to enable, each on its machine's address.
    fn start_enabled(&mut self) {
        for machine in MACHINES {
            if fs::remove_file(self.path(machine, "enabled")).is_err() {
                continue;
            }
            let own = format!("listen = \"127.0.0.{machine}");
            self.edit(machine, SITE, |text| {
                text.replace("listen = \"127.0.0.1", &own).replace("listen = \"0.0.0.0", &own)
            });
            let mut command = Command::new(binaries().join("payswitch"));
            command.args(["serve", "--config"]).arg(self.path(machine, SITE));
            let output = self.path(machine, "site.out");
            self.sites.push(Process::start("payswitch serve", command, &output));
        }
    }

    fn payment(&self, machine: u8, token: &str, order: &str, body: Option<Value>) -> Value {
        let (address, path) =
            (self.address(machine, 7_406), format!("/v1/payments/tea-shop/{order}"));
        let (method, body) = body.map_or(("GET", String::new()), |body| ("PUT", body.to_string()));
        Caller::at(&address, token).send_with(method, &path, &[("Prefer", "wait=30")], &body).json()
    }

    /// Waits for what the guide says that the status should show.
    fn wait_healthy(&self) {
        for machine in MACHINES {
            let mut last = Value::Null;
            wait_until("no alarm", || {
                let Ok(response) = http::get(&self.address(machine, 7_402), "/status") else {
                    return false;
                };
                let alarms = response.json()["alarms"].take();
                if alarms != last {
                    println!("site {machine}: {alarms}");
                    last = alarms;
                }
                last == json!([])
            });
        }
    }

    /// Some alarms show only after minutes, so their conditions are read from the metrics.
    fn assert_no_alarm_is_pending(&self, machine: u8) {
        let metrics = http::get(&self.address(machine, 7_402), "/metrics").unwrap().body;
        for name in ["events_unsubscribed{", "gateways_missing{"] {
            let samples = Vec::from_iter(metrics.lines().filter(|line| line.contains(name)));
            let is_zero = samples.iter().all(|sample| sample.ends_with(" 0"));
            assert!(is_zero && !samples.is_empty(), "{name} {samples:?}");
        }
    }
}

#[test]
#[ignore = "needs curl, openssl and rclone: .ci/run tests"]
fn the_guide_leads_to_three_sites_that_take_payments_and_raise_no_alarm() {
    let (guide, mut world) = (guide(), World::new());
    let mut steps = blocks(&guide).into_iter().map(|(_, commands)| commands);
    world.run(steps.next().unwrap());
    staff::issue_an_unlisted_certificate(&world);
    world.fill_in();
    let mut token = String::new();
    for commands in steps {
        world.run(commands);
        world.start_enabled();
        if let Ok(text) = fs::read_to_string(world.path(1, "tea-shop.token")) {
            token = text;
        }
        if commands.ends_with("admin status") {
            world.wait_healthy();
        }
    }

    let pay = |world: &World, machine: u8, order: &str, method: &str, payer: &str| {
        let body = json!({
            "amount": 100, "currency": "CNY", "method": method, "scene": "POS",
            "payer_token": payer, "time_expire": now_ms() + 600_000,
        });
        world.payment(machine, &token, order, Some(body))
    };
    pay(&world, 1, "wechat", "MICROPAY", "134567890123456789");
    pay(&world, 3, "alipay", "MICROPAY", "287634438256643948");
    assert_eq!(pay(&world, 2, "card", "CARD", "tok_1")["code"], "NO_ROUTE");
    for (order, channel) in [("wechat", 1), ("alipay", 3), ("order-1", 4)] {
        let payment = world.payment(2, &token, order, None);
        assert!(payment["state"] == "PAID" && payment["channel"] == channel, "{payment}");
    }
    for machine in MACHINES {
        assert!(!fs::read_to_string(world.path(machine, SITE)).unwrap().contains("[[tokens]]"));
    }
    for timer in ["payswitch-backup.timer", "payswitch-reconcile.timer"] {
        assert_eq!(MACHINES.map(|it| world.path(it, timer).exists()), [true, false, false]);
    }
    world.run("payswitch check");
    world.wait_healthy();
    MACHINES.into_iter().for_each(|machine| world.assert_no_alarm_is_pending(machine));
    assert!(!world.logs().contains("alert="), "{}", world.logs());
    restore::all_sites_are_lost_and_rebuilt(
        &mut world,
        |world| drop(pay(world, 1, "last", "MICROPAY", "134567890123456780")),
        |world| world.payment(1, &token, "last", None)["state"] == "PAID",
    );
    staff::two_approvals_need_two_people(&mut world);
}

#[test]
fn only_a_new_clusters_first_site_requests_the_timers_and_none_gets_an_operators_key() {
    let deployment = Deployment::init(1);
    let init = |options: &str| deployment.run(&format!("init --production {options}"));
    let first = "--site 1 --dir 1 --data-dir volume --hosts 127.0.0.1,127.0.0.2 \
                 --channel bank=127.0.0.1:1 --gateways shop";
    tests::assert_fails(&init(&format!("{first} --operator alice")), 2, "--operator");
    tests::assert_fails(&init(first), 2, "pass --staff");
    tests::done(&init(&format!("{first} --staff alice,bob")));
    tests::done(&init("--site 2 --dir 2 --like 1 --ca staff/ca"));
    let has = |name: &str| [1, 2].map(|site| deployment.file(&format!("{site}/{name}")).exists());
    assert_eq!(has("certs/alice.key"), [false, false]);
    assert_eq!(has("enable-timers"), [true, false]);
}

#[test]
fn the_reconciliation_timer_does_not_fail_where_no_channel_has_bills() {
    let (deployment, _channel, _site) = Deployment::serving(1);
    tests::assert_fails(&deployment.run("reconcile"), 3, "no configured channel has bills");
}
