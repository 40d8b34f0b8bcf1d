//! `loadgen sandbox` as a newcomer uses it.

use serde_json::{Value, json};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use switch::channel::wechatpay::oauth;
use switch::config::{Config, http::HttpConfig};
use tests::{Ports, Process, done, http, wait_until};

/// The sandbox, and the file that is its standard input. It reads EOF between commands.
struct Sandbox {
    process: Process,
    keyboard: PathBuf,
}

impl Sandbox {
    /// Waits for the greeting. The sandbox itself waits for as long as its processes live.
    fn start(command: Command, keyboard: PathBuf) -> Self {
        let mut process = Process::start("sandbox", command, &keyboard.with_extension("out"));
        while !process.printed().contains("quit") {
            assert!(process.is_running(), "{}", process.printed());
            std::thread::sleep(Duration::from_millis(100));
        }
        Self { process, keyboard }
    }

    /// Types a command, and returns what is printed from then on, up to `last` at least.
    fn types(&self, command: &str, last: &str) -> String {
        let before = self.process.printed().len();
        let mut keyboard = std::fs::File::options().append(true).open(&self.keyboard).unwrap();
        keyboard.write_all(format!("{command}\n").as_bytes()).unwrap();
        wait_until(last, || self.process.printed()[before..].contains(last));
        self.process.printed()[before..].to_owned()
    }
}

/// Checks that a response has the fields of an abridged example, except its transaction ID.
fn assert_shown(response: &Value, example: &str) {
    let example: Value = example.replace(", ...}", "}").parse().unwrap();
    for (key, value) in example.as_object().unwrap().iter().filter(|it| it.0 != "transaction_id") {
        assert_eq!(&response[key], value, "{key} in {response}");
    }
}

/// The printed `curl` commands.
fn curls(printed: &str) -> Vec<String> {
    let joined = printed.replace("\\\n", "");
    joined.lines().filter(|line| line.starts_with("  curl ")).map(str::to_owned).collect()
}

fn shell(line: &str) -> Value {
    let output = Command::new("sh").args(["-c", line]).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", tests::text(&output)))
}

/// The URL that the sandbox prints after a label.
fn labelled<'a>(printed: &'a str, label: &str) -> &'a str {
    let mut rests = printed.lines().filter_map(|line| line.trim().strip_prefix(label));
    rests.find(|rest| rest.trim().starts_with("http")).expect(label).trim()
}

/// A browser's cookies, which all ports share.
#[derive(Default)]
struct Payer(Vec<String>);

impl Payer {
    /// Sends a POST if there is a body, and otherwise a GET.
    fn send(&mut self, url: &str, body: &str) -> http::Response {
        let rest = &url["http://".len()..];
        let (server, path) = rest.split_at(rest.find('/').unwrap());
        let (origin, jar) = (format!("http://{server}"), self.0.join("; "));
        let method = if body.is_empty() { "GET" } else { "POST" };
        let headers = [("Origin", origin.as_str()), ("Cookie", jar.as_str())];
        let response = http::send(server, method, path, &headers, body).unwrap();
        let set = response.head.lines().filter_map(|line| line.strip_prefix("set-cookie: "));
        set.for_each(|cookie| self.0.insert(0, cookie.split(';').next().unwrap().to_owned()));
        assert!(response.status < 400, "{path}: {response:?}");
        response
    }

    /// Returns the URL at which the app arrives.
    fn scan(&mut self, app: &str, text: &str) -> String {
        let (mut url, mut redirects) = (format!("{app}/phone/scan?text={text}"), 0..9);
        while let Some(next) = self.send(&url, "").header("location") {
            redirects.next().expect("a loop of redirects");
            url = format!("{app}{}", next.trim_start_matches(app).split('#').next().unwrap());
        }
        url
    }

    /// Returns the offer.
    fn choose(&mut self, page: &str, wallet: &str) -> Value {
        self.send(&format!("{page}/pay"), &json!({"wallet": wallet, "amount": "12.5"}).to_string());
        let mut offer = Value::Null;
        wait_until("the offer", || {
            offer = self.send(&format!("{page}/status"), "").json()["offer"]["text"].clone();
            offer.is_string()
        });
        offer
    }

    fn confirm(&mut self, app: &str, offer: &Value) {
        let (url, mut tap) = (format!("{app}/phone/tap"), json!({"referer": "", "offer": offer}));
        tap["number"] = self.send(&url, &tap.to_string()).json()["number"].clone();
        self.send(&url, &tap.to_string());
    }
}

/// Scans a link or code with the sandbox's phone, and pays as the page and the sheet would.
fn pay_in_wechat(greeting: &str, url: &str) {
    let (app, mut payer) = (labelled(greeting, "wechat"), Payer::default());
    let page = payer.scan(app, url);
    let page = payer.send(&page, "");
    let path = crate::checkout::actions_path(&page).expect("a payment page");
    let offer = payer.choose(&format!("{app}{path}"), "wechatpay");
    payer.confirm(app, &offer);
}

fn pay_unionpays_code_on_the_desktop(greeting: &str, link: &str) {
    let (app, mut payer) = (labelled(greeting, "browser"), Payer::default());
    let offer = payer.choose(link, "unionpay");
    let scanned = payer.scan(app, link);
    assert!(scanned.contains("unionpay"), "{scanned}");
    payer.confirm(app, &offer);
}

/// Follows a printed link to the merchant portal as its page would, and returns the session.
fn open_portal(link: &str) -> Value {
    let redirect = Payer::default().send(link, "");
    let (page, ticket) = redirect.header("location").unwrap().split_once('#').unwrap();
    let exchange = json!({"ticket": ticket}).to_string();
    let session = Payer::default().send(&format!("{page}api/session"), &exchange).json();
    assert_eq!(session["return_url"], link);
    session
}

/// The hosts of the URLs and `HOST:PORT` pairs in a text.
fn hosts(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && !".:/-_".contains(it));
    words.filter_map(|word| match word.split_once("://") {
        Some((_, rest)) => rest.split([':', '/']).next(),
        None => {
            let (host, port) = word.rsplit_once(':')?;
            let is_name = host.contains(|it: char| !it.is_ascii_digit());
            (is_name && port.parse::<u16>().is_ok_and(|it| it > 0)).then_some(host)
        }
    })
}

/// Reads the configuration as the sites and the HTTP API server do, with its defaults. It calls
/// nothing, so it must pass before a test enters a secret.
fn assert_stays_on_loopback(folder: &Path) {
    let mut settings = format!("{:?}", HttpConfig::load(&folder.join("http.toml")).unwrap());
    for site in 1..=3 {
        let mut config = Config::load(&folder.join(format!("site-{site}.toml"))).unwrap();
        // An adapter connects through `access`, and its `address` is only a placeholder.
        for channel in config.channels.iter_mut().filter(|it| !it.access.is_empty()) {
            channel.address = config.sites[0].gateway.clone();
        }
        settings += &format!("{config:?}");
        for channel in config.channels.iter().filter(|it| it.keys.is_file()) {
            let text = std::fs::read_to_string(&channel.keys).unwrap();
            let mut keys: toml::Table = text.parse().unwrap();
            if channel.kind == "wechatpay" {
                keys.entry("oauth_api").or_insert(oauth::API.into());
            }
            settings += &format!("{keys:?}");
        }
    }
    assert!(settings.contains("oauth_api") && settings.contains("wechat_api"));
    let hosts = std::collections::BTreeSet::from_iter(hosts(&settings));
    assert_eq!(hosts, ["127.0.0.1"].into());
}

#[test]
fn a_sandbox_that_cannot_start_leaves_no_ready_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sandbox.json");
    std::fs::write(&file, "{}").unwrap();
    let mut command = Command::new(tests::binaries().join("loadgen"));
    command.args(["sandbox", "--no-yesterday", "--port-base", "65535", "--ready-file"]).arg(&file);
    assert_eq!(command.output().unwrap().status.code(), Some(3));
    assert!(!file.exists());
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_killed_sandbox_resumes_and_refunds_its_earlier_payments() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let command = |options: &[&str]| {
        let mut command = Command::new(tests::binaries().join("loadgen"));
        command.current_dir(&dir).args(["sandbox", "--dir=kept"]).args(options);
        command
    };
    let start = |name: &str, options: &[&str]| {
        let (file, command) =
            (dir.path().join(name), command(&[options, &["--ready-file", name]].concat()));
        let mut process = Process::start("sandbox", command, &file.with_extension("out"));
        while !file.exists() {
            assert!(process.is_running(), "{}", process.printed());
            std::thread::sleep(Duration::from_millis(100));
        }
        let mut ready: Value = std::fs::read_to_string(file).unwrap().parse().unwrap();
        (ready["pid"], ready["http"]["pid"]) = (Value::Null, Value::Null);
        (process, ready)
    };
    let output = dir.path().join("interrupted.out");
    let mut interrupted = Process::start("sandbox", command(&[&ports.option()]), &output);
    while !interrupted.printed().contains("Onboarding") {
        assert!(interrupted.is_running(), "{}", interrupted.printed());
        std::thread::sleep(Duration::from_millis(100));
    }
    interrupted.signal("INT");
    assert_eq!(interrupted.wait(Duration::from_secs(180)).code(), Some(5));

    let shop = crate::shop::Shop::open();
    let (first, ready) =
        start("first", &[&ports.option(), "--no-yesterday", "--webhook", &shop.url()]);
    let [url, token] = ["url", "token"].map(|key| ready["http"][key].as_str().unwrap());
    let put = |path: &str, body: Value, state: &str| {
        let (path, token) = (format!("/v1/payments/M000005/{path}"), format!("Bearer {token}"));
        let (server, headers) = (&url["http://".len()..], [("Authorization", &*token)]);
        wait_until(&path, || {
            let response = http::send(server, "PUT", &path, &headers, &body.to_string());
            response.unwrap().json()["state"] == state
        });
    };
    let payers = ["tok_1", "134567890123456789", "284567890123456789", "6245678901234567890"];
    for (at, payer) in payers.iter().enumerate() {
        let order = json!({
            "amount": 1_250, "currency": "CNY", "method": if at == 0 { "CARD" } else { "MICROPAY" },
            "scene": "POS", "payer_token": payer, "time_expire": tests::gateway::now_ms() + 600_000,
        });
        put(&format!("o-{at}"), order, "PAID");
    }
    tests::assert_fails(&command(&[]).output().unwrap(), 3, "are in use");
    let greeting = first.printed();
    assert!(greeting.contains("Beginning again"), "{greeting}");
    first.kill();
    // Earlier releases left this address at its default. No account here has an AppSecret.
    let file = dir.path().join("kept/channels/wechat-global.toml");
    let mut keys: toml::Table = std::fs::read_to_string(&file).unwrap().parse().unwrap();
    keys.remove("oauth_api");
    std::fs::write(file, keys.to_string()).unwrap();

    let (mut second, resumed) = start("second", &[]);
    assert_stays_on_loopback(&dir.path().join("kept"));
    assert!(ready["webhook_secret"].is_string());
    assert_eq!(resumed, ready);
    assert_eq!(labelled(&second.printed(), "store"), labelled(&greeting, "store"));
    assert_eq!(open_portal(labelled(&greeting, "owner"))["user"], "owner");
    for at in 0..payers.len() {
        put(&format!("o-{at}/refunds/r"), json!({"amount": 250, "currency": "CNY"}), "SUCCESS");
    }
    wait_until("an event", || shop.messages().iter().any(|it| it.body.contains("refund.success")));
    second.signal("INT");
    let (ended, printed) = (second.wait(Duration::from_secs(180)), second.printed());
    assert!(ended.success() && printed.contains("\nclean: "), "{printed}");

    tests::assert_fails(&command(&["--port-base=65535"]).output().unwrap(), 2, "its --port-base");
    std::fs::remove_file(dir.path().join("kept/resume.json")).unwrap();
    tests::assert_fails(&command(&[]).output().unwrap(), 2, "use an empty --dir");
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn the_readmes_payment_survives_the_kill_of_its_site() {
    let blocks = crate::documents::steps("README.md", "Quick start");
    assert_eq!(blocks, crate::documents::steps("README.zh-CN.md", "快速开始"));
    let [start, pay, paid, replayed, verdict, _] = &blocks[..] else { panic!("{blocks:?}") };
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let (keyboard, folder) = (dir.path().join("keyboard"), dir.path().join("sandbox"));
    std::fs::write(&keyboard, "").unwrap();
    let local = |commands: &str| {
        (commands.replace("/tmp/sandbox", folder.to_str().unwrap()))
            .replace("target/debug", tests::binaries().to_str().unwrap())
            .replace(":7406", &format!(":{}", ports.base + 6))
    };
    let start = local(start.strip_prefix("cargo build\n").unwrap());
    let mut command = Command::new("sh");
    command.args(["-c", &format!(r#"exec {start} --no-yesterday {} < "$0""#, ports.option())]);
    command.arg(&keyboard);
    let mut it = Sandbox::start(command, keyboard);
    wait_until("site 2 leads", || it.types("status", "more ").contains("site 2    leads 4"));

    // The reader's shell keeps `expire` between the two calls.
    let pay = local(pay).replace("$(date +%s)", &(tests::gateway::now_ms() / 1000).to_string());
    let first = shell(&pay);
    assert_shown(&first, paid);
    let status = http::get(&format!("127.0.0.1:{}", ports.base + 2), "/status").unwrap().json();
    let shard: usize = first["transaction_id"].as_str().unwrap()[1..3].parse().unwrap();
    assert_eq!(status["shards"][shard]["leader"], 2);
    it.types("kill 2", "is killed");
    let second = shell(&pay);
    assert_shown(&second, replayed);
    assert_eq!(second["transaction_id"], first["transaction_id"]);

    it.process.signal("INT");
    let (ended, printed) = (it.process.wait(Duration::from_secs(180)), it.process.printed());
    assert!(ended.success() && printed.contains(verdict), "{printed}");
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn what_it_prints_works_and_it_ends_with_a_clean_audit() {
    let dir = tempfile::tempdir().unwrap();
    let (keyboard, temporary) = (dir.path().join("keyboard"), dir.path().join("it's temporary"));
    std::fs::write(&keyboard, "").unwrap();
    std::fs::create_dir(&temporary).unwrap();
    let mut command = Command::new("sh");
    let (start, ports) = (r#"exec "$0" sandbox "$2" < "$1""#, Ports::reserve());
    command.args(["-c", start]).env("TMPDIR", &temporary);
    command.arg(tests::binaries().join("loadgen")).arg(&keyboard).arg(ports.option());
    let mut it = Sandbox::start(command, keyboard);
    let folder = std::fs::read_dir(&temporary).unwrap().next().unwrap().unwrap().path();
    assert_stays_on_loopback(&folder);
    let greeting = it.process.printed();
    let links: Vec<&str> =
        greeting.split_whitespace().filter(|it| it.contains("#login=")).collect();
    assert_eq!(links.len(), 2, "{greeting}");
    let operator = |link: &&str| {
        let (address, code) = link["http://".len()..].split_once("/#login=").unwrap();
        let (json, body) =
            ([("Content-Type", "application/json")], format!(r#"{{"code":"{code}"}}"#));
        let response = http::send(address, "POST", "/v1/session", &json, &body).unwrap();
        response.json()["session"]["name"].as_str().unwrap().to_owned()
    };
    assert_eq!(links.iter().map(operator).collect::<Vec<_>>(), ["admin", "admin-2"]);

    it.types("doubt", "To decide");
    let [pay, wait] = &curls(&greeting)[..] else { panic!("{greeting}") };
    assert_eq!(shell(pay)["channel"], 2);
    wait_until("the payer", || shell(wait)["state"] == "PAID");
    it.process.wait_log("webhook: payment.paid M000001 order-1");
    let abroad = |curl: &str| shell(&curl.replace("M000001", "hk-shop").replace("CNY", "HKD"));
    assert_eq!(abroad(pay)["channel"], 10);
    wait_until("the payer in Hong Kong", || abroad(wait)["state"] == "PAID");
    let refund = r#"order-1/refunds/r -X PUT -d '{"amount":250,"currency":"HKD"}'"#;
    wait_until("its refund", || abroad(&wait.replace("order-1", refund))["state"] == "SUCCESS");
    pay_in_wechat(&greeting, labelled(&greeting, "code"));
    pay_unionpays_code_on_the_desktop(&greeting, labelled(&greeting, "link"));
    wait_until("both tries' webhooks", || it.process.printed().matches("*1\n").count() >= 2);
    let tally = format!("{}/tally", labelled(&greeting, "store"));
    wait_until("the shopkeeper's page", || {
        let (server, path) = tally["http://".len()..].split_once('/').unwrap();
        http::get(server, &format!("/{path}")).is_ok_and(|it| {
            it.body.contains(r#":"12.50""#) && it.json()["tally"]["utc_offset_min"] == 480
        })
    });

    let owner = open_portal(labelled(&greeting, "owner"));
    assert!(owner["codes"] == true && owner["refund_limits"]["CNY"].is_i64(), "{owner}");
    assert!(owner["refund_limits"]["HKD"].is_i64(), "{owner}");
    assert_eq!(open_portal(labelled(&it.types("portal", "/harbour"), "clerk"))["store"], "harbour");

    let payswitch = |args: &[&str]| {
        let mut command = Command::new(tests::binaries().join("payswitch"));
        command.args(args).arg("--config").arg(folder.join("site-1.toml"));
        done(&command.output().unwrap())
    };
    let shop = payswitch(&["admin", "--json", "merchant", "show", "M000001"]);
    assert_eq!(serde_json::from_str::<Value>(&shop).unwrap()["limits"]["pay_per_minute"], 600);
    let totals = ["books", "totals", "--mch", "M000001", "--day", "yesterday", "--json"];
    let takings = || serde_json::from_str::<Value>(&payswitch(&totals)).unwrap();
    wait_until("yesterday's takings", || takings()["groups"][0]["paid"].as_i64() > Some(0));
    let bill = it.types("bill", "by either number");
    let reference = bill.split_whitespace().find(|token| token.starts_with("420000")).unwrap();
    let found = || payswitch(&["books", "list", "--ref", reference]).contains("PAID");
    wait_until("the payment on the wallet's bill", found);
    assert!(bill.contains("UnionPay: paid "), "{bill}");

    let shop = payswitch(&["admin", "--json", "merchant", "show", "hk-shop"]);
    assert_eq!(shop.parse::<Value>().unwrap()["limits"]["utc_offset"], "+08:00");
    let reconciled = it.types("reconcile", "3 payments of 520.50 HKD");
    let day = &reconciled.split_once("--day=").unwrap().1[..10];
    let statement = payswitch(&["statement", "--mch", "hk-shop", "--from", day, "--to", day]);
    assert!(statement.contains("in HKD") && statement.contains("520.50"), "{statement}");

    let spare = it.types("keys", "of the appid");
    let last_word = |label| {
        let line = spare.lines().find(|it| it.trim().starts_with(label)).unwrap();
        line.rsplit(' ').next().unwrap()
    };
    let partner = last_word("account").split('/').next().unwrap();
    let files = [
        ("certificate", "partner_cert.pem"),
        ("key", "partner_key.pem"),
        ("api_key", "partner_apiv3.key"),
        ("app_secret", "wechat_app.secret"),
    ];
    let files = files.map(|(name, file)| format!("{name}={}/channels/{file}", folder.display()));
    let appid = format!("appid={}", last_word("AppSecret"));
    let put = ["admin", "--json", "keys", "put", "wechatpay", partner, &appid];
    payswitch(&[&put[..], &files.each_ref().map(String::as_str)].concat());
    let keys = payswitch(&["admin", "--json", "keys", "show", "wechatpay", partner]);
    let keys: Value = keys.parse().unwrap();
    assert!(keys["state"] == "active" && keys["in_file"] == false, "{keys}");

    it.types("kill 9", "Which site");
    it.types("kill 3", "is killed");
    it.types("away wechat", "refuses all connections");
    let mut order = 1;
    wait_until("a QR order at Alipay", || {
        order += 1;
        shell(&pay.replace("order-1", &format!("order-{order}")))["offer"]["wallet"] == "alipay"
    });
    wait_until("the doubt", || payswitch(&["admin", "in-doubt"]).contains("MANUAL"));
    assert!(it.types("status", "more ").contains("site 3    is down"));

    it.process.signal("INT");
    let (ended, printed) = (it.process.wait(Duration::from_secs(180)), it.process.printed());
    assert!(ended.success() && printed.contains("\nclean: "), "{printed}");
    assert!(printed.contains("Both operators decided doubt-"), "{printed}");
    assert_eq!(printed.matches(" records checked").count(), 3, "{printed}");
    assert!(printed.contains(" purchases sent, "), "{printed}");
    assert!(!folder.exists());
}
