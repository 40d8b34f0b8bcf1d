//! `payswitch try` against the simulated providers, with the mistakes of a first deployment.

use std::fs;
use std::process::{Command, Output};

use tests::example::{Example, TOKEN};
use tests::{Deployment, Process, binaries, done, text, wait_until};

const PAY: [&str; 3] = ["--pay", "--merchant", "M000001"];
const BARCODE: &str = "281234567890123456";

/// A site whose channels are named after their products.
struct World(Deployment);

/// A finished run.
struct Run(Output);

impl Run {
    /// The text of each check with this verdict.
    fn checks(&self, verdict: &str) -> Vec<&str> {
        let lines = str::from_utf8(&self.0.stdout).unwrap().lines();
        lines.filter_map(|line| Some(line.strip_prefix(verdict)?.trim_start())).collect()
    }

    #[track_caller]
    fn passes(&self, checks: &[&str]) {
        let (printed, passed) = (done(&self.0), self.checks("passed"));
        for check in checks {
            assert!(
                passed.iter().any(|it| it.starts_with(&format!("{check}:"))),
                "{check}: {printed}"
            );
        }
    }

    /// The first failure is the one that a user acts on.
    #[track_caller]
    fn fails(&self, check: &str, cause: &str) {
        assert_eq!(self.0.status.code(), Some(1), "{}", text(&self.0));
        let first = self.checks("failed")[0];
        assert!(first.starts_with(check) && first.contains(cause), "{}", text(&self.0));
    }

    #[track_caller]
    fn hides(&self, secret: &str) {
        assert!(!text(&self.0).contains(secret), "{secret}: {}", text(&self.0));
    }
}

impl World {
    fn new() -> Self {
        let world = Self(Deployment::init(1));
        world.0.without_channel();
        let notices = world.address(40);
        world.add(&format!("[notices]\nlisten = '{notices}'\npublic = 'http://{notices}/notice'"));
        world
    }

    /// A simulated wallet whose files begin with `name`, and its address.
    fn with_wallet(kind: &str, name: &str, plan: &str) -> (Self, Process, String) {
        let world = Self::new();
        let (wallet, url) = world.0.service(kind, plan);
        let keys = format!("channels/{name}.toml");
        world.write(&keys, &world.read(&keys).replace("https://127.0.0.1:0", &url));
        let rest = format!(
            "kind = '{kind}'\nkeys = '{keys}'\naccess = ['{url}']\nca = 'channels/{name}-ca.pem'"
        );
        world.add_channel(2, "code", "MICROPAY", &rest);
        world.add_channel(3, "order", "QR_CODE", &rest);
        (world, wallet, url)
    }

    fn add_channel(&self, number: u8, product: &str, method: &str, rest: &str) {
        self.add(&format!(
            "[[channels]]\nnumber = {number}\nname = '{product}'\nproduct = '{product}'\n{rest}\n\
             reply_timeout_ms = 30000\nrefund_plan_ms = [300]\npayer_plan_ms = [1000]\n\
             [[routes]]\nmethods = ['{method}']\nchannels = [{number}]"
        ));
    }

    fn add(&self, tables: &str) {
        self.0.edit("[[gateways]]", &format!("{tables}\n\n[[gateways]]"));
    }

    fn address(&self, offset: u16) -> String {
        format!("127.0.0.1:{}", self.0.port_base() + offset)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.file(name)).unwrap()
    }

    fn write(&self, name: &str, content: &str) {
        fs::write(self.0.file(name), content).unwrap();
    }

    /// A value of a TOML file, by its JSON pointer.
    fn value(&self, file: &str, pointer: &str) -> String {
        let table: serde_json::Value = toml::from_str(&self.read(file)).unwrap();
        table.pointer(pointer).unwrap().as_str().unwrap().to_owned()
    }

    /// Starts the site, and assigns the account to all merchants.
    fn serve(&self, kind: &str, account: &str) -> Process {
        let site = self.0.serve();
        wait_until("the channels are up", || {
            let status = self.0.status().unwrap_or_default();
            status["channels"]
                .as_array()
                .is_some_and(|all| all[1..].iter().all(|it| it["up"] == true))
        });
        done(&self.0.admin(&["account", "*", kind, account]));
        site
    }

    /// A program on the site's clock.
    fn command(&self, program: &str) -> Command {
        let (mut command, site) = (Command::new(binaries().join(program)), self.0.site_command(1));
        command.envs(site.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command
    }

    fn try_command(&self, channel: &str, account: &str, args: &[&str]) -> Command {
        let mut command = self.command("payswitch");
        command.args(["try", channel, "--account", account, "--config"]);
        command.arg(self.0.site_file(1)).args(args);
        command
    }

    fn run(&self, channel: &str, account: &str, args: &[&str]) -> Run {
        self.without_secrets(self.try_command(channel, account, args).output().unwrap())
    }

    fn pay_by_token(&self, channel: &str, account: &str, token: &str) -> Run {
        self.write("payer", token);
        let input = fs::File::open(self.0.file("payer")).unwrap();
        let run = self.without_secrets(
            self.try_command(channel, account, &PAY).stdin(input).output().unwrap(),
        );
        run.hides(token);
        run
    }

    /// Every run is searched for keys, tokens, signatures and offers.
    fn without_secrets(&self, output: Output) -> Run {
        let run = Run(output);
        let files = fs::read_dir(self.0.file("channels")).into_iter().flatten();
        for file in files.map(|it| it.unwrap().path()).chain([self.0.file("http.token")]) {
            if file.extension().is_some_and(|it| it != "toml") {
                let content = fs::read_to_string(file).unwrap();
                content.lines().filter(|line| line.len() >= 16).for_each(|line| run.hides(line));
            }
        }
        let transcript = String::from_utf8_lossy(&run.0.stdout);
        for mark in ["weixin://", "https://qr.", "==", "%3D", "PLANTED"] {
            assert!(!transcript.contains(mark), "{mark}: {transcript}");
        }
        run
    }

    /// Runs with one file's content replaced.
    fn run_with(&self, file: &str, content: &str, account: &str) -> Run {
        let original = self.read(file);
        self.write(file, content);
        let run = self.run("order", account, &[]);
        self.write(file, &original);
        run
    }

    /// The faults that every provider over HTTP can have.
    fn names_faults_of_network_and_clock(&self, account: &str, url: &str) {
        let (site, closed) = (self.read("site-1.toml"), self.address(45));
        let standby = site.replace(&format!("'{url}'"), &format!("'https://{closed}', '{url}'"));
        let run = self.run_with("site-1.toml", &standby, account);
        run.fails("address", &format!("cannot reach {closed}: Connection refused"));
        assert_eq!(run.checks("failed").len(), 1, "the second address works");

        let clock = self.0.with_faults();
        for (step_s, cause) in [(600, "s ahead of the provider"), (-600, "s behind the provider")] {
            clock.step_clock(step_s).unwrap();
            self.run("order", account, &[]).fails("clock", cause);
        }
    }
}

#[test]
fn wechat_pay_passes_and_each_mistake_is_named() {
    let (world, _wallet, url) =
        World::with_wallet("wechatpay", "wechat", "--payers=1s\n--payers-never=100%\n");
    let [direct, partner, sub] = ["0", "1", "1/subs/0"]
        .map(|it| world.value("wechatpay.toml", &format!("/accounts/{it}/mchid")));
    for account in [&direct, &format!("{partner}/{sub}")] {
        world.run("order", account, &[]).passes(&[
            "clock",
            "callback key",
            "credentials",
            "query",
            "order",
            "close",
        ]);
        world.run("code", account, &[]).passes(&["query"]);
    }
    let ledger = world.read("data/channel/wechatpay.jsonl");
    assert!(ledger.contains("CLOSED") && !ledger.contains("SUCCESS"), "{ledger}");

    let stranger = world.run("order", &format!("{partner}/1234567890"), &[]);
    stranger.fails("query", "authorised for the sub-merchant 1234567890");
    assert!(text(&stranger.0).contains("NO_AUTH"));
    world.run("order", &partner, &[]).fails("query", "MCHID/SUB_MCHID");
    world.run("order", "1", &[]).fails("key files", "has no account 1");

    let (keys, site) = (world.read("channels/wechat.toml"), world.read("site-1.toml"));
    let proxy = format!("proxy = 'http://me:PLANTED@{}'\naccess = ['", world.address(45));
    for (file, content, check, cause) in [
        (
            "channels/wechat.toml",
            keys.replace("apiclient_", "partner_"),
            "credentials",
            "rejected the account's certificate",
        ),
        ("channels/wechat.toml", format!("{keys}api_key = \"PLANTED"), "key files", "wechat.toml"),
        ("channels/apiclient_apiv3.key", "PLANTED0".repeat(4), "callback key", "api_key is wrong"),
        ("site-1.toml", site.replace("channels/wechat-ca", "certs/ca"), "address", "TLS"),
        ("site-1.toml", site.replace("access = ['", &proxy), "address", "through the proxy"),
    ] {
        world.run_with(file, &content, &direct).fails(check, cause);
    }
    world.names_faults_of_network_and_clock(&direct, &url);
}

#[test]
fn a_wrong_appid_is_named() {
    let (world, _wallet, _) = World::with_wallet("wechatpay", "wechat", "");
    let file = "channels/wechat.toml";
    let keys = world.read(file).replace(&world.value(file, "/appid"), "wx0000000000000000");
    let account = world.value(file, "/accounts/0/mchid");
    world.run_with(file, &keys, &account).fails("order", "the `appid` in");
}

#[test]
fn root_is_told_of_a_key_that_the_service_cannot_read() {
    let (world, _wallet, _) = World::with_wallet("wechatpay", "wechat", "");
    let chown = |user: &str, name: &str| {
        Command::new("chown").args(["-R", user]).arg(world.0.file(name)).output().unwrap()
    };
    // Only root can give files away.
    if !chown("54321", "").status.success() {
        return;
    }
    let account = world.value("channels/wechat.toml", "/accounts/0/mchid");
    world.run("code", &account, &[]).passes(&["key files"]);
    done(&chown("0", "channels/apiclient_key.pem"));
    let run = world.run("code", &account, &[]);
    run.fails("key files", "apiclient_key.pem");
    run.fails("key files", "chown 54321");
}

#[test]
fn alipay_passes_and_each_mistake_is_named() {
    let plan = "--payers=1s\n--payers-never=100%\n--platform-certificate=2\n";
    let (world, _wallet, url) = World::with_wallet("alipay", "alipay", plan);
    let [plain, certified] =
        [0, 1].map(|at| world.value("alipay.toml", &format!("/accounts/{at}/app_id")));
    for account in [&plain, &certified] {
        world.run("order", account, &[]).passes(&["clock", "credentials", "query", "order"]);
    }
    let other_key = world.read("channels/app_cert_key.pem");
    world
        .run_with("channels/app_key.pem", &other_key, &plain)
        .fails("credentials", "rejected the account's app_id, key");
    // The third line is a part of the modulus.
    let public_key = world.read("channels/alipay_pub.pem");
    let wrong = public_key.replace(public_key.lines().nth(2).unwrap(), &"A".repeat(64));
    world
        .run_with("channels/alipay_pub.pem", &wrong, &plain)
        .fails("credentials", "check the provider's public key");
    world.names_faults_of_network_and_clock(&plain, &url);
}

#[test]
fn unionpay_passes_and_each_mistake_is_named() {
    let (world, _wallet, url) =
        World::with_wallet("unionpay", "unionpay", "--payers=1s\n--payers-never=100%\n");
    let account = world.value("channels/unionpay.toml", "/accounts/0/mer_id");
    world.run("order", &account, &[]).passes(&["clock", "credentials", "query", "order"]);
    world.run("code", &account, &[]).passes(&["query"]);
    let other = "777000000000009";
    let keys = world.read("channels/unionpay.toml").replace(&account, other);
    world
        .run_with("channels/unionpay.toml", &keys, other)
        .fails("credentials", "UnionPay rejected");
    world.names_faults_of_network_and_clock(&account, &url);
}

#[test]
fn a_payment_is_refunded_once_and_is_in_a_readable_bill() {
    let (world, wallet, _) = World::with_wallet("alipay", "alipay", "--payers=1s\n");
    let [account, other] =
        [0, 1].map(|at| world.value("alipay.toml", &format!("/accounts/{at}/app_id")));
    let site = world.serve("alipay", &account);
    world.pay_by_token("code", &other, BARCODE).fails("route", "does not use this account");
    world.pay_by_token("code", &account, "130061098828009406").fails("route", "skips this channel");
    world
        .run("order", &account, &[&PAY[..], &["--method=BANK"]].concat())
        .fails("route", "lacks this channel");

    let first =
        Process::start("try", world.try_command("order", &account, &PAY), &world.0.file("try.out"));
    first.says("Pay this offer: https://qr.");
    let printed = first.printed();
    first.kill();
    let id = printed.split_whitespace().rfind(|word| word.starts_with("try-")).unwrap();
    let resume = |id: &str| world.run("order", &account, &[&PAY[..], &["--number", id]].concat());
    for _ in 0..2 {
        resume(id).passes(&["payment", "refund", "account", "callback"]);
    }
    resume("try-0").fails("payment", "ORDER_NOT_FOUND");
    assert_eq!(resume("order-1001").0.status.code(), Some(2));
    drop((site, wallet));

    // The provider restarts at noon of the next day in Beijing, as a sandbox at another address.
    let second_of_day = (tests::gateway::now_ms() / 1_000 + 8 * 3_600) % 86_400;
    world.0.with_faults().step_clock(36 * 3_600 - second_of_day as i64).unwrap();
    world.write(
        "alipay.toml",
        &world.read("alipay.toml").replace("127.0.0.1:0", &world.address(41)),
    );
    let (url, keys) =
        (format!("https://{}", world.address(41)), world.0.file("channels/alipay.toml"));
    let sandbox = ["--access", &url, "--keys", keys.to_str().unwrap()];
    let next_day = |name: &str, faults: &[&str]| {
        let mut command = world.command("loadgen");
        command.args(["channel", "--config"]).arg(world.0.file("alipay.toml")).args(faults);
        let wallet = Process::start(name, command, &world.0.file(name));
        wallet.says("ready");
        world.run("code", &account, &sandbox)
    };
    next_day("sound.out", &[]).passes(&["bill"]);
    next_day("faulty.out", &["--bill-fault=summary"]).fails("bill", "rejected");
    assert_eq!(
        world.run("code", &account, &[&sandbox[..], &PAY].concat()).0.status.code(),
        Some(2)
    );
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_missing_callback_fails_although_polling_finds_the_payment() {
    let (world, _wallet, _) =
        World::with_wallet("wechatpay", "wechat", "--payers=1s\n--notice-lost=100%\n");
    let account = world.value("wechatpay.toml", "/accounts/0/mchid");
    let _site = world.serve("wechatpay", &account);
    world.run("order", &account, &PAY).fails("callback", "notices.public");
}

#[test]
fn an_acquirer_gets_a_sign_on_only_while_no_site_runs() {
    let (world, account) = (World::new(), "MERCHANT0000001/TERM0001/5411");
    let (file, listen) = (world.0.file("iso8583.toml"), world.address(41));
    let channel = ["channel", "--config", file.to_str().unwrap()];
    let made = done(
        &world.0.loadgen(&[&channel[..], &["--init", "iso8583", "--listen", &listen]].concat()),
    );
    world.add(&made[made.find("[[channels]]").unwrap()..]);
    let down = world.run("cards", account, &[]);
    down.fails("vault", "Connection refused");
    assert!(down.checks("failed")[1].starts_with("sign-on"));

    let _host = world.0.loadgen_ready("host.out", &channel);
    world.run("cards", account, &[]).passes(&["vault", "sign-on", "echo"]);
    world.run("cards", "OTHER/T9/5411", &[]).fails("key files", "`terminals`");
    let site = world.read("site-1.toml");
    world.write("site-1.toml", &site.replace("channels/acquirer-site-1", "certs/admin"));
    let stranger = world.run("cards", account, &[]);
    stranger.fails("vault", "certificate");
    assert_eq!(stranger.checks("failed").len(), 2);
    world.write("site-1.toml", &site);

    let _site = world.serve("iso8583", account);
    let run = world.pay_by_token("cards", account, "tok_PLANTED");
    run.passes(&["link", "payment", "refund", "account"]);
    run.hides("999100738264");
    assert!(run.checks("not tried")[0].starts_with("sign-on"));
}

#[test]
fn a_native_channel_is_queried() {
    let deployment = Deployment::init(1);
    Run(deployment.configured(1, "try", &["1"])).fails("address", "cannot reach");
    let _channel = deployment.channel(&[]);
    Run(deployment.configured(1, "try", &["1"])).passes(&["address", "query"]);
}

#[test]
#[ignore = "needs python3: .ci/run tests"]
fn a_provider_that_quotes_the_token_does_not_get_it_into_the_transcript() {
    let quote =
        "self.send_header('X-Request-Id', self.headers['Authorization']); self.end_headers()";
    let (world, service) = (World::new(), Example::start(&[("self.end_headers()", quote)]));
    for (name, content) in
        [("own.token", TOKEN), ("own.toml", "[[accounts]]\nid = 'shop'\ntoken = 'own.token'")]
    {
        // The copy keeps the private mode.
        fs::copy(world.0.file("http.token"), world.0.file(name)).unwrap();
        world.write(name, content);
    }
    let url = service.url();
    world.add_channel(
        2,
        "order",
        "QR_CODE",
        &format!("kind = 'http'\nkeys = 'own.toml'\naccess = ['{url}']"),
    );
    let run = world.run("order", "shop", &[]);
    run.passes(&["clock", "credentials", "query", "order", "close"]);
    run.hides(TOKEN);
    assert!(text(&run.0).contains("request [redacted]"));
    world
        .run_with("own.token", &"PLANTED0".repeat(4), "shop")
        .fails("credentials", "rejected the token");
    world.names_faults_of_network_and_clock("shop", &url);
}
