//! Card channels against third-party programs: the host iso8583sim and the decoder pyiso8583.

use std::fs;
use std::path::Path;
use std::process::Command;

use loadgen_cluster::Setup;
use serde_json::{Value, json};
use tests::caller::{payment, with};
use tests::{Caller, Deployment, Process, assert_fails, done, python, text, wait_until};

/// The example profiles, each with the host's options for it. Merchant n pays by the n-th.
const PROFILES: [(&str, &str); 3] = [
    ("ascii", "--format ascii-binary"),
    ("bcd", "--format bcd --tpdu 6000010002"),
    ("ebcdic", "--format ebcdic --header 4b"),
];
/// The host never responds to a purchase of 7 cents, and takes a second for one of 8.
const RULES: &str = r#"{"rules": [
    {"match": {"mti": "0200", "amount_lt": 8}, "action": "drop"},
    {"match": {"mti": "0200", "amount_lt": 9}, "delay_ms": 1000}]}"#;

/// A deployment with a channel for each profile, and the port of the vault.
fn with_channels() -> (Deployment, u16) {
    with_profiles(PROFILES.map(|(name, _)| (name, name)), ["", ""])
}

/// Like `with_channels`, for these profiles and terminals, with extra channel and vault settings.
fn with_profiles(profiles: [(&str, &str); 3], extra: [&str; 2]) -> (Deployment, u16) {
    add_profiles(Deployment::init(3), profiles, extra)
}

fn add_profiles(
    deployment: Deployment,
    profiles: [(&str, &str); 3],
    [keys, vault]: [&str; 2],
) -> (Deployment, u16) {
    let port = deployment.port_base() + 40;
    let tls = ["ca = 'certs/ca.pem'", "cert = 'certs/gw-1.pem'", "key = 'certs/gw-1.key'"];
    let (mut entries, lines, inline) = (String::new(), tls.join("\n"), tls.join(", "));
    for (at, (name, terminal)) in (1..).zip(profiles) {
        let file = format!("{name}.toml");
        let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../switch/cards").join(&file);
        fs::copy(example, deployment.file(&file)).unwrap();
        entries += &format!(
            "[[channels]]\nnumber = {}\nname = '{name}'\nkind = 'iso8583'\nproduct = 'purchase'\n\
             keys = '{file}'\naccess = ['tls://127.0.0.1:{}']\nterminals = ['SHOP/{terminal}']\n\
             currencies.EUR = 978\nrefunds = 'advice'\nfence_on_cancel = true\n{lines}\n{keys}\n\
             trace_range = [{at}00001, {at}99999]\n\
             reply_timeout_ms = 6000\nvault = {{ access = 'https://127.0.0.1:{port}', {inline}{vault} }}\n",
            at + 1,
            port + at,
        );
    }
    deployment.add(&entries).route(["CARD"], [2, 3, 4]);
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

fn card(amount: i64) -> Value {
    json!({
        "amount": amount, "currency": "EUR", "method": "CARD", "scene": "RECURRING",
        "payer_token": "tok_1",
    })
}

fn pay(caller: &Caller, path: &str, amount: i64) {
    let response = caller.pay(path, card(amount));
    assert!(response["state"].is_string(), "{response}");
}

/// Checks what pyiso8583 has read in one profile.
fn check_messages(relay: &Process, profile: &str, paid: &Value, stories: &str) {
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
    for message in [lost, purchase, refund] {
        let [stan, rrn, time] = ["11", "37", "7"].map(|number| field(message, number));
        let ids = format!("STAN {stan}, RRN {rrn}, transmission time {time}");
        assert!(stories.contains(&ids), "{ids}: {stories}");
    }
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn a_purchase_a_time_out_and_a_refund_run_in_each_example_profile() {
    let (deployment, port) = with_channels();
    deployment.set("engine.sync_wait_ms", 100);
    let (relay, _hosts) = start_hosts(&deployment, port);
    let switch = deployment.serve_providers();
    let caller = Caller::new(&deployment);
    let limits = fs::read_to_string(format!("/proc/{}/limits", switch.id())).unwrap();
    assert!(limits.split_whitespace().collect::<String>().contains("corefilesize00bytes"));
    let foreign = deployment.admin(&["account", "*", "iso8583", "SHOP/other/5411"]);
    assert!(text(&foreign).contains("in its `terminals`"), "{}", text(&foreign));

    let merchants = ["M000001", "M000002", "M000003"].into_iter().zip(PROFILES);
    for (mch_id, (name, _)) in merchants.clone() {
        done(&deployment.admin(&["account", mch_id, "iso8583", &format!("SHOP/{name}/5411")]));
        pay(&caller, &format!("{mch_id}/lost"), 7);
    }
    for (mch_id, (name, _)) in merchants {
        caller.ends(&format!("{mch_id}/lost"), "FAILED");
        let (path, refund) = (format!("{mch_id}/paid"), format!("{mch_id}/paid/refunds/r"));
        pay(&caller, &path, 1_250);
        let paid = caller.ends(&path, "PAID");
        caller.send("PUT", &refund, r#"{"amount": 250, "currency": "EUR"}"#);
        caller.ends(&refund, "SUCCESS");
        let stories = ["lost", "paid"].map(|it| done(&deployment.admin(&["explain", mch_id, it])));
        check_messages(&relay, name, &paid, &stories.concat());
        let (approval, _) = paid["channel_ref"].as_str().unwrap().split_once('/').unwrap();
        let story = done(&deployment.admin(&["explain", &format!("{mch_id} {approval}")]));
        assert!(story.contains(paid["transaction_id"].as_str().unwrap()), "{story}");
    }

    // A single site has nobody to hand over to, and still waits for the host.
    switch.signal("HUP");
    switch.wait_log("reload: new connections use");
    pay(&caller, "M000001/slow", 8);
    assert!(switch.stop().success());
    let _switch = deployment.serve();
    caller.ends("M000001/slow", "PAID");
}

#[test]
fn check_encodes_the_profile() {
    let (deployment, _) = with_channels();
    let file = deployment.file("bcd.toml");
    let profile = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("\u{feff}{}", profile.replace('\n', "\r\n"))).unwrap();
    let output = done(&deployment.check(1));
    assert!(output.contains("as client of the vault"), "{output}");
    fs::write(&file, profile.replace("\"68\"", "\"068\"")).unwrap();
    let rejected = deployment.check(1);
    assert!(!rejected.status.success());
    assert!(text(&rejected).contains("bcd.toml: [reversal]: field 39"), "{}", text(&rejected));
}

#[test]
fn a_site_does_not_start_if_trace_numbers_may_collide() {
    let (deployment, port) = with_channels();
    let assert_rejected = || {
        let overlap = "the trace numbers of channels bcd and ebcdic overlap";
        assert!(deployment.start_switch().exits(2).contains(overlap));
        assert_fails(&deployment.check(1), 2, overlap);
    };
    deployment.set("channels[3].trace_range", [299_999, 990_000]);
    assert_rejected();

    let profile = deployment.read("bcd.toml");
    deployment.write("bcd.toml", &profile.replace("acquirer = \"1", "acquirer = \"7"));
    done(&deployment.check(1));
    assert!(deployment.serve().stop().success());

    deployment.set("channels[3].access", [format!("tls://127.0.0.1:{}", port + 2)]);
    assert_rejected();
}

#[test]
fn a_cell_without_a_trace_range_starts_and_raises_an_alarm() {
    let setup = Setup { founders: 1, merchants: 3, cell: Some(1), ..Setup::default() };
    let profiles = PROFILES.map(|(name, _)| (name, name));
    let (deployment, _) = add_profiles(Deployment::of(setup), profiles, ["", ""]);
    let profile = deployment.read("bcd.toml");
    deployment.write("bcd.toml", &profile.replace("acquirer = \"1", "acquirer = \"7"));
    deployment.unset("channels[2].trace_range");
    assert!(done(&deployment.check(1)).contains("channel bcd overlap with other cells"));
    let _switch = deployment.serve();
    let alarms = deployment.status().unwrap()["alarms"].to_string();
    let is_named = |(name, _)| alarms.contains(&format!("card channel {name} may overlap"));
    assert_eq!(PROFILES.map(is_named), [false, true, false], "{alarms}");
}

#[test]
fn check_names_wrong_currencies_and_terminals() {
    let (deployment, _) = with_channels();
    deployment.edit("EUR = 978", "RUB = 810");
    assert!(done(&deployment.check(1)).contains("ISO 4217 has 643"));
    deployment.edit("RUB = 810", "JPY = 978");
    deployment.edit("SHOP/bcd", "SHOP/TERMINAL9");
    let rejected = deployment.check(1);
    let output = text(&rejected);
    assert!(!rejected.status.success() && output.contains("would charge EUR"), "{output}");
    assert!(output.contains("TERMINAL9 exceeds the 8 characters"), "{output}");
}

/// Merchant, profile, terminal, and the host's decline, its advice and an unlisted code.
const DIALECTS: [(&str, &str, &str, [&str; 3]); 3] = [
    ("M000001", "postilion", "T1", ["1A", "AUTHENTICATE", "Q7"]),
    ("M000002", "base24", "TERMINAL00000002", ["1A", "AUTHENTICATE", "Q7"]),
    ("M000003", "iso1993", "T3", ["209", "DO_NOT_RETRY", "909"]),
];

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn each_dialect_pays_declines_reverses_and_refunds() {
    let keys = ["refund_plan_ms = [100]", ", details = true"];
    let (deployment, port) = with_profiles(DIALECTS.map(|it| (it.1, it.2)), keys);
    deployment.set("engine.sync_wait_ms", 100);
    let mut hosts = Command::new(python());
    hosts.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python/card_dialects.py"));
    hosts.arg(deployment.file("certs")).arg(port.to_string());
    let hosts = Process::start("the hosts", hosts, &deployment.file("hosts.out"));
    let switch = deployment.serve_providers();
    let caller = Caller::new(&deployment);
    for (range, (mch_id, _, terminal, _)) in ('1'..).zip(DIALECTS) {
        done(&deployment.admin(&["account", mch_id, "iso8583", &format!("SHOP/{terminal}/5411")]));
        for (order, amount) in
            [("lost", 7), ("declined", 8), ("unlisted", 9), ("undone", 10), ("paid", 1_250)]
        {
            pay(&caller, &format!("{mch_id}/{order}"), amount);
        }
        let paid = caller.ends(&format!("{mch_id}/paid"), "PAID");
        assert!(paid["channel_ref"].as_str().unwrap()[13..].starts_with(range), "{paid}");
        for amount in [7, 250] {
            let refund = json!({"amount": amount, "currency": "EUR"}).to_string();
            caller.send("PUT", &format!("{mch_id}/paid/refunds/{amount}"), &refund);
        }
    }
    for (mch_id, name, _, [code, advice, unlisted]) in DIALECTS {
        let end = |path: &str, state| caller.ends(&format!("{mch_id}/{path}"), state);
        end("lost", "FAILED");
        let (declined, reversed) = (end("declined", "FAILED"), end("unlisted", "FAILED"));
        assert_eq!([&declined["channel_ref"], &declined["retry_advice"]], [code, advice]);
        assert_eq!([&reversed["channel_ref"], &reversed["reason"]], [unlisted, "CHANNEL_DECLINED"]);
        end("paid/refunds/250", "SUCCESS");
        wait_until("the duplicate refund is MANUAL", || {
            caller.get(&format!("{mch_id}/paid/refunds/7"))["state"] == "MANUAL"
        });
        hosts.wait_log(&format!("{name} acknowledged"));
        switch.wait_log(&format!("channel {name}: the acquirer sent a reversal"));
    }
    wait_until("the alarm is raised", || {
        deployment.status().unwrap_or_default()["alarms"].to_string().contains("Conflict")
    });
    assert!(!switch.printed().contains("9900000000000000008"));
    rejects_card_numbers_in_texts(&caller);
}

fn rejects_card_numbers_in_texts(caller: &Caller) {
    let note = "卡号 4111 1111 1111 1111";
    let pay = payment(with(card(100), json!({"tags": {"note": note}})));
    let refund = json!({"amount": 1, "currency": "EUR", "reason": note});
    for (path, body, field) in [("tagged", pay, "tags"), ("paid/refunds/r", refund, "reason")] {
        let response = caller.put(path, &body).to_string();
        assert!(response.contains("INVALID_FIELD") && response.contains(field), "{response}");
        assert!(!response.contains("4111"), "{response}");
    }
}
