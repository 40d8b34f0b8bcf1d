//! Orders at WeChat Pay, whose payers act on what the switch shows them: the switch and the
//! simulated service, which share no code.

use std::process::Command;

use data_encoding::BASE64;
use rustls::SignatureScheme;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::http::send;
use tests::{Deployment, Process, done, wait_until};

/// Payments by these methods become orders at the simulated service.
pub fn route(deployment: &Deployment, base: &str, methods: &[&str]) {
    let notices = deployment.port_base() + 40;
    // Payers who are quick are asked about soon.
    let entry = format!(
        "[[channels]]\nnumber = 2\nname = \"wechat-order\"\nkind = \"wechatpay\"\n\
         product = \"order\"\nkeys = \"channels/wechat.toml\"\naccess = [\"{base}\"]\n\
         ca = \"channels/wechat-ca.pem\"\npayer_plan_ms = [500]\n\n\
         [[routes]]\nmethods = {methods:?}\nchannels = [2]\n\n\
         [notices]\nlisten = \"127.0.0.1:{notices}\"\n\
         public = \"http://127.0.0.1:{notices}/notice\"\n\n"
    );
    deployment.edit("[[gateways]]", &format!("{entry}[[gateways]]"));
    done(&deployment.check(1));
}

/// Lets all merchants take orders, once the service has confirmed the keys. Returns the account's
/// `mchid`.
pub fn take(deployment: &Deployment) -> String {
    wait_until("the service has confirmed the keys", || {
        deployment.status().is_ok_and(|status| status["channels"][1]["up"] == true)
    });
    let mchid = keys(deployment)["accounts"][0]["mchid"].as_str().unwrap().to_owned();
    done(&deployment.admin(&["account", "*", "wechatpay", &mchid]));
    mchid
}

fn keys(deployment: &Deployment) -> toml::Table {
    std::fs::read_to_string(deployment.file("channels/wechat.toml")).unwrap().parse().unwrap()
}

/// One site that sends its orders to the simulated service, and the service.
pub struct World {
    pub deployment: Deployment,
    pub service: Process,
}

impl World {
    /// `plan` says what payers do.
    pub fn start(plan: &str) -> Self {
        let deployment = Deployment::init(1);
        let (service, base) = deployment.wechatpay(plan);
        route(&deployment, &base, &["QR_CODE", "WALLET"]);
        Self { deployment, service }
    }

    /// Payers do something else from now on.
    pub fn plan(&self, plan: &str) {
        std::fs::write(self.deployment.file("wechatpay.plan"), plan).unwrap();
        let taken = || self.service.printed().matches("plan taken over").count();
        let before = taken();
        self.service.signal("HUP");
        wait_until("the plan counts", || taken() > before);
    }

    pub fn ask(&self, method: &str, path: &str, body: &str) -> Value {
        let token = std::fs::read_to_string(self.deployment.file("http.token")).unwrap();
        let authorization = format!("Bearer {}", token.trim());
        let (address, path) =
            (self.deployment.http_address(), format!("/v1/payments/M000001/{path}"));
        let headers = [("Authorization", &*authorization)];
        send(&address, method, &path, &headers, body).unwrap().json()
    }

    pub fn order(&self, no: &str, method: &str, life_ms: u64) -> Value {
        let expire = now_ms() + life_ms;
        let order = json!({
            "amount": 1_250, "currency": "CNY", "method": method, "scene": "APP",
            "time_expire": expire,
        });
        self.ask("PUT", no, &order.to_string())
    }

    /// An order from a web page, with one more field about the payer.
    fn web_order(&self, no: &str, (field, value): (&str, &str)) -> Value {
        let order = json!({
            "amount": 1_250, "currency": "CNY", "method": "WALLET", "scene": "WEB",
            "time_expire": now_ms() + 600_000, field: value,
        });
        self.ask("PUT", no, &order.to_string())
    }

    /// The service's ledger.
    pub fn ledger(&self) -> String {
        std::fs::read_to_string(self.deployment.file("data/channel/wechatpay.jsonl")).unwrap()
    }

    /// The payment once it has ended.
    pub fn end(&self, no: &str) -> Value {
        let mut told = Value::Null;
        wait_until("the payment ends", || {
            told = self.ask("GET", no, "");
            told["final"] == true
        });
        told
    }
}

#[test]
fn an_order_is_paid_by_what_the_payer_is_shown_or_not_at_all() {
    let world = World::start("--payer-after=1s\n--payer-never=100%\n");
    let switch = world.deployment.serve();
    take(&world.deployment);

    let shown = world.order("kept", "QR_CODE", 600_000);
    let offer = &shown["offer"];
    assert_eq!((&shown["state"], &offer["kind"]), (&json!("WAIT_PAYER"), &json!(1)), "{shown}");
    assert!(offer["data"].as_str().unwrap().starts_with("weixin://"), "{shown}");
    assert!(offer["until"].as_u64().unwrap() > now_ms(), "{shown}");
    assert_eq!(world.ask("GET", "kept", "")["offer"], *offer);
    switch.kill();
    let _switch = world.deployment.serve();
    assert_eq!(world.ask("GET", "kept", "")["offer"], *offer, "the same after a crash");
    world.ask("POST", "kept/close", "");
    let closed = world.end("kept");
    assert_eq!((&closed["state"], &closed["offer"]), (&json!("CLOSED"), &Value::Null));

    assert_eq!(world.order("never", "QR_CODE", 3_000)["state"], "WAIT_PAYER");
    let never = world.end("never");
    assert_eq!((&never["state"], &never["reason"]), (&json!("CLOSED"), &json!("EXPIRED")));

    world.plan("--payer-after=1s\n--payers-last=100%\n");
    assert_eq!(world.order("late", "QR_CODE", 4_000)["state"], "WAIT_PAYER");
    let late = world.end("late");
    assert_eq!((&late["state"], &late["offer"]), (&json!("PAID"), &Value::Null), "{late}");
    assert!(late["channel_ref"].is_string(), "the service's own number");

    // Only the payment that was reported as paid was charged.
    assert!(world.service.stop().success());
    let ledger = world.deployment.file("data/channel/wechatpay.jsonl");
    let ledger = std::fs::read_to_string(ledger).unwrap();
    assert_eq!(ledger.matches("\"state\":\"SUCCESS\"").count(), 1, "{ledger}");
}

#[test]
fn a_refund_that_needs_a_person_is_shown_with_its_amount_and_what_to_do() {
    let world = World::start("--refund-unfunded=3600s\n");
    let mut switch = world.deployment.serve();
    take(&world.deployment);
    world.order("paid", "QR_CODE", 600_000);
    assert_eq!(world.end("paid")["state"], "PAID");
    let admin = |words: &[&str]| done(&world.deployment.admin(words));
    let is_stuck = || admin(&["status"]).contains("refunds are blocked");
    assert!(!is_stuck());

    let refund = json!({"amount": 340, "currency": "CNY"}).to_string();
    std::thread::scope(|scope| {
        // The request waits for an outcome that does not come.
        scope.spawn(|| world.ask("PUT", "paid/refunds/r", &refund));
        wait_until("the alarm is raised", is_stuck);
    });
    switch.kill();
    switch = world.deployment.serve();
    wait_until("the new leader raises it too", is_stuck);
    let listed = admin(&["in-doubt"]);
    assert!(listed.contains(" 3.40 ") && listed.contains("top it up"), "{listed}");

    world.plan("");
    wait_until("the refund is paid out", || {
        admin(&["ask", "--channel", "2"]);
        world.ask("GET", "paid/refunds/r", "")["state"] == "SUCCESS"
    });
    wait_until("the alarm is over", || !is_stuck());
    assert!(switch.stop().success());
}

/// Each request holds a connection until it is answered, and each connection is an open file.
#[test]
fn a_slow_service_gets_all_orders_whatever_the_soft_limit_on_open_files() {
    let world = World::start("--latency=2s\n--payer-after=1s\n--payer-never=100%\n");
    let (deployment, mut limited) = (&world.deployment, Command::new("sh"));
    let site = deployment.site_command(1);
    limited.args(["-c", "ulimit -Sn 100 && exec \"$@\"", "sh"]);
    limited.arg(site.get_program()).args(site.get_args());
    let _switch = deployment.ready(Process::start("site", limited, &deployment.file("switch.out")));
    take(deployment);

    let numbers: Vec<String> = (0..100).map(|at| format!("slow-{at}")).collect();
    std::thread::scope(|scope| {
        for no in &numbers {
            scope.spawn(|| world.order(no, "QR_CODE", 600_000));
        }
    });
    for no in &numbers {
        let mut told = Value::Null;
        wait_until("the service has answered", || {
            told = world.ask("GET", no, "");
            told["state"] != "PROCESSING"
        });
        assert_eq!(told["state"], "WAIT_PAYER", "{told}");
    }
}

#[test]
fn an_application_gets_parameters_that_its_wallet_verifies() {
    let world = World::start("--payer-after=1s\n--payer-never=100%\n");
    let _switch = world.deployment.serve();
    let mchid = take(&world.deployment);

    let shown = world.order("app", "WALLET", 600_000);
    assert_eq!(shown["offer"]["kind"], 3, "{shown}");
    let wallet: Value = serde_json::from_str(shown["offer"]["data"].as_str().unwrap()).unwrap();
    let field = |name: &str| wallet[name].as_str().unwrap_or_else(|| panic!("{name}: {wallet}"));
    assert_eq!((field("partnerid"), field("package")), (&*mchid, "Sign=WXPay"));
    let appids = &keys(&world.deployment)["accounts"][0]["appids"];
    assert_eq!(field("appid"), appids["app"][0].as_str().unwrap());
    let signed = ["appid", "timestamp", "noncestr", "prepayid"].map(field).join("\n") + "\n";
    assert_eq!(field("sign"), signature(&world.deployment, &signed));
}

#[test]
fn a_page_inside_wechat_gets_parameters_that_the_wallet_verifies() {
    let world = World::start("--payer-after=3s\n");
    let _switch = world.deployment.serve();
    take(&world.deployment);

    let openid = "oUpF8uMuAJO_M2pxb1Q9zNjWeS6o";
    let shown = world.web_order("jsapi", ("payer_token", openid));
    assert_eq!(shown["offer"]["kind"], 3, "{shown}");
    let wallet: Value = serde_json::from_str(shown["offer"]["data"].as_str().unwrap()).unwrap();
    let field = |name: &str| wallet[name].as_str().unwrap_or_else(|| panic!("{name}: {wallet}"));
    assert_eq!(field("appId"), keys(&world.deployment)["appid"].as_str().unwrap());
    assert!(field("package").starts_with("prepay_id=wx") && field("signType") == "RSA", "{wallet}");
    let signed = ["appId", "timeStamp", "nonceStr", "package"].map(field).join("\n") + "\n";
    assert_eq!(field("paySign"), signature(&world.deployment, &signed));
    assert_eq!(world.end("jsapi")["state"], "PAID");
    assert!(world.ledger().contains(openid), "the service has heard who pays");
}

#[test]
fn a_page_outside_wechat_gets_an_address_to_open() {
    let world = World::start("--payer-after=3s\n");
    let _switch = world.deployment.serve();
    take(&world.deployment);

    let shown = world.web_order("h5", ("client_ip", "203.0.113.9"));
    let offer = &shown["offer"];
    assert_eq!((&shown["state"], &offer["kind"]), (&json!("WAIT_PAYER"), &json!(2)), "{shown}");
    assert!(offer["data"].as_str().unwrap().starts_with("https://h5.example/pay?"), "{shown}");
    assert!(offer["until"].as_u64().unwrap() <= now_ms() + 300_000, "five minutes: {shown}");
    assert_eq!(world.end("h5")["state"], "PAID");
}

/// The merchant's signature. It is deterministic, so another library must produce the same.
fn signature(deployment: &Deployment, signed: &str) -> String {
    let key = deployment.file("channels/apiclient_key.pem");
    let key = any_supported_type(&PrivateKeyDer::from_pem_file(key).unwrap()).unwrap();
    let signer = key.choose_scheme(&[SignatureScheme::RSA_PKCS1_SHA256]).unwrap();
    BASE64.encode(&signer.sign(signed.as_bytes()).unwrap())
}
