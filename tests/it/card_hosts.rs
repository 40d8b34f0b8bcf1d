//! Card channels against programs of others: the host iso8583sim and the decoder pyiso8583.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::http::send;
use tests::{Deployment, Process, done, python, text, wait_until};

/// The example profiles, each with the host's options for it. Merchant n pays by the n-th.
const PROFILES: [(&str, &str); 3] = [
    ("ascii", "--format ascii-binary"),
    ("bcd", "--format bcd --tpdu 6000010002"),
    ("ebcdic", "--format ebcdic --header 4b"),
];
/// The host never answers a purchase of 7 cents, and takes a second for one of 8.
const RULES: &str = r#"{"rules": [
    {"match": {"mti": "0200", "amount_lt": 8}, "action": "drop"},
    {"match": {"mti": "0200", "amount_lt": 9}, "delay_ms": 1000}]}"#;

/// A deployment with a channel for each profile, and the port of the vault.
fn with_channels() -> (Deployment, u16) {
    let deployment = Deployment::init(3);
    let port = deployment.port_base() + 40;
    let tls = ["ca = 'certs/ca.pem'", "cert = 'certs/gw-1.pem'", "key = 'certs/gw-1.key'"];
    let (mut entries, lines, inline) = (String::new(), tls.join("\n"), tls.join(", "));
    for (at, (name, _)) in (1..).zip(PROFILES) {
        let file = format!("{name}.toml");
        let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/cards").join(&file);
        fs::copy(example, deployment.file(&file)).unwrap();
        entries += &format!(
            "[[channels]]\nnumber = {}\nname = '{name}'\nkind = 'iso8583'\nproduct = 'purchase'\n\
             keys = '{file}'\naccess = ['tls://127.0.0.1:{}']\nterminals = ['SHOP/{name}']\n\
             currencies.EUR = 978\nrefunds = 'advice'\nfence_on_cancel = true\n{lines}\n\
             reply_timeout_ms = 6000\nvault = {{ access = 'https://127.0.0.1:{port}', {inline} }}\n",
            at + 1,
            port + at,
        );
    }
    entries += "[[routes]]\nmethods = ['CARD']\nchannels = [2, 3, 4]\n[[gateways]]";
    deployment.edit("[[gateways]]", &entries);
    (deployment, port)
}

fn start_hosts(deployment: &Deployment, port: u16) -> (Process, Vec<Process>) {
    fs::write(deployment.file("rules.json"), RULES).unwrap();
    let host = |(port, (name, options)): (u16, (&str, &str))| {
        let mut command = Command::new(python().with_file_name("iso8583sim"));
        command.args(["serve", "--host", "127.0.0.1", "--port", &port.to_string()]);
        command.args(options.split(' ')).arg("--rules").arg(deployment.file("rules.json"));
        command.env("HOME", deployment.file(""));
        Process::start(name, command, &deployment.file(&format!("{name}.out")))
    };
    let mut relay = Command::new(python());
    relay.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python/cards.py"));
    relay.arg(deployment.file("certs")).arg(port.to_string());
    let relay = Process::start("the relay", relay, &deployment.file("relay.out"));
    (relay, (port + 4..).zip(PROFILES).map(host).collect())
}

fn ask(deployment: &Deployment, method: &str, path: &str, body: &str) -> Value {
    let token = fs::read_to_string(deployment.file("http.token")).unwrap();
    let (bearer, path) = (format!("Bearer {}", token.trim()), format!("/v1/payments/{path}"));
    let headers = [("Authorization", bearer.as_str())];
    send(&deployment.http_address(), method, &path, &headers, body).unwrap().json()
}

fn pay(deployment: &Deployment, path: &str, amount: i64) {
    let pay = json!({
        "amount": amount, "currency": "EUR", "method": "CARD", "scene": "RECURRING",
        "payer_token": "tok_1", "time_expire": now_ms() + 600_000,
    });
    let told = ask(deployment, "PUT", path, &pay.to_string());
    assert!(told["state"].is_string(), "{told}");
}

fn ends(deployment: &Deployment, path: &str, state: &str) -> Value {
    wait_until(&format!("{path} ends"), || ask(deployment, "GET", path, "")["final"] == true);
    let told = ask(deployment, "GET", path, "");
    assert_eq!(told["state"], state, "{told}");
    told
}

/// Checks what pyiso8583 has read in one profile.
fn check_messages(relay: &Process, profile: &str, paid: &Value) {
    let printed = relay.printed();
    let decoded = |line: &str| serde_json::from_str::<Value>(line.strip_prefix(profile)?).ok();
    let all: Vec<_> = printed.lines().filter_map(decoded).collect();
    let of = |mti: &str| all.iter().filter(|it| it["t"] == mti).collect::<Vec<_>>();
    let field = |message: &Value, number: &str| message[number].as_str().unwrap().to_owned();
    let ([lost, purchase], [reversal], [refund]) = (&*of("0200"), &*of("0420"), &*of("0220"))
    else {
        panic!("{printed}")
    };
    let sent = ["2", "4", "25", "49"].map(|number| field(purchase, number));
    assert_eq!(sent, ["9900000000000000008", "000000001250", "08", "978"]);
    assert_eq!(purchase["48"], String::from_iter(' '..='~'));
    assert_eq!(paid["channel_ref"], field(refund, "38") + "/" + &field(purchase, "37"));
    assert_eq!(refund["4"], "000000000250");
    for (message, original) in [(reversal, lost), (refund, purchase)] {
        let (trace, time) = (field(original, "11"), field(original, "7"));
        assert_eq!(message["90"], format!("0200{trace}{time}0001234567800000000000"));
    }
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn a_purchase_a_time_out_and_a_refund_run_in_each_example_profile() {
    let (deployment, port) = with_channels();
    deployment.edit("[engine]", "[engine]\nsync_wait_ms = 100");
    let (relay, _hosts) = start_hosts(&deployment, port);
    let switch = deployment.serve();
    wait_until("the hosts have accepted the sign-on", || {
        let status = deployment.status().unwrap_or_default();
        (1..=3).all(|at| status["channels"][at]["up"] == true)
    });
    let limits = fs::read_to_string(format!("/proc/{}/limits", switch.id())).unwrap();
    assert!(limits.split_whitespace().collect::<String>().contains("corefilesize00bytes"));
    let foreign = deployment.admin(&["account", "*", "iso8583", "SHOP/other/5411"]);
    assert!(text(&foreign).contains("in its `terminals`"), "{}", text(&foreign));

    let merchants = ["M000001", "M000002", "M000003"].into_iter().zip(PROFILES);
    for (mch_id, (name, _)) in merchants.clone() {
        done(&deployment.admin(&["account", mch_id, "iso8583", &format!("SHOP/{name}/5411")]));
        pay(&deployment, &format!("{mch_id}/lost"), 7);
    }
    for (mch_id, (name, _)) in merchants {
        ends(&deployment, &format!("{mch_id}/lost"), "FAILED");
        let (path, refund) = (format!("{mch_id}/paid"), format!("{mch_id}/paid/refunds/r"));
        pay(&deployment, &path, 1_250);
        let paid = ends(&deployment, &path, "PAID");
        ask(&deployment, "PUT", &refund, r#"{"amount": 250, "currency": "EUR"}"#);
        ends(&deployment, &refund, "SUCCESS");
        check_messages(&relay, name, &paid);
    }

    // A single site has nobody to hand over to, and still waits for the host.
    switch.signal("HUP");
    switch.says("reload: new connections use");
    pay(&deployment, "M000001/slow", 8);
    assert!(switch.stop().success());
    let _switch = deployment.serve();
    ends(&deployment, "M000001/slow", "PAID");
}

#[test]
fn check_encodes_the_profile_and_warns_of_card_like_tokens() {
    let (deployment, _) = with_channels();
    let (file, warning) = (deployment.file("bcd.toml"), "card_like_tokens = false");
    let profile = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("\u{feff}{}", profile.replace('\n', "\r\n"))).unwrap();
    let said = done(&deployment.check(1));
    assert!(said.contains("as client of the vault") && !said.contains(warning), "{said}");
    deployment.edit(warning, "");
    assert!(done(&deployment.check(1)).contains(warning));
    fs::write(&file, profile.replace("\"68\"", "\"068\"")).unwrap();
    let refused = deployment.check(1);
    assert!(!refused.status.success());
    assert!(text(&refused).contains("bcd.toml: [reversal]: field 39"), "{}", text(&refused));
}
