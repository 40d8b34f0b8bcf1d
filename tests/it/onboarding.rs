//! A platform's merchants: created in one call, authenticated by stored tokens, and protected by
//! the approval of accounts.

use std::fs;
use std::path::Path;
use std::process::Command;

use data_encoding::{BASE64, HEXLOWER};
use serde_json::{Value, json};
use tests::caller::{barcode, payment, with};
use tests::cluster::Cluster;
use tests::http::{Response, get};
use tests::{Deployment, Process, binaries, done, json_of, text, wait_for, wait_until};

use crate::code_payments::add_barcode_channel;
use crate::http::{Caller, order};
use crate::shop::Shop;

fn admin(deployment: &Deployment, line: &str) -> Value {
    json_of(&deployment.admin_line(&format!("--json {line}")))
}

fn rejected(deployment: &Deployment, line: &str) -> String {
    let output = deployment.admin_line(line);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    text(&output)
}

/// A PUT if there is a body, else a GET. It is retried while its address is throttled, or its
/// shard changes its leader.
fn request(server: &str, token: &str, path: &str, body: &str) -> Response {
    let (method, path) = (if body.is_empty() { "GET" } else { "PUT" }, format!("/v1/{path}"));
    wait_for("a definite response", || {
        let response =
            Caller::at(server, token).send_with(method, &path, &[("Prefer", "wait=30")], body);
        Some(response).filter(|it| !matches!(it.status, 429 | 503 | 504))
    })
}

#[track_caller]
fn assert_unauthorised(server: &str, token: &str, path: &str, body: &str) {
    let response = request(server, token, path, body);
    assert_eq!(
        (response.status, &response.json()["code"]),
        (401, &json!("UNAUTHORISED")),
        "{path}"
    );
}

/// An HTTP API server that may deliver webhooks to loopback, and its address.
fn start_server(deployment: &Deployment, port_offset: u16) -> (Process, String) {
    let (address, name) = (deployment.local(port_offset), format!("http-{port_offset}.toml"));
    deployment.write(&name, &deployment.read("http.toml"));
    deployment
        .settings(&name)
        .set("http.listen", &*address)
        .set("http.webhook_networks", ["127.0.0.1"]);
    let path = deployment.file(&name);
    let mut command = Command::new(binaries().join("payswitch"));
    command.args(["http", "--config"]).arg(&path);
    let process = Process::start("payswitch http", command, &path.with_extension("out"));
    wait_until("the server is ready", || get(&address, "/ready").is_ok_and(|it| it.status == 200));
    (process, address)
}

/// Calls `visit` with each file below a directory, except the log's large, empty reserve. Sites
/// may delete files meanwhile.
pub(crate) fn walk(path: &Path, visit: &mut impl FnMut(&Path, &[u8])) {
    if path.is_dir() {
        fs::read_dir(path).unwrap().flatten().for_each(|entry| walk(&entry.path(), visit));
    } else if !path.ends_with("reserve")
        && let Ok(bytes) = fs::read(path)
    {
        visit(path, &bytes);
    }
}

/// Searches logs, checkpoints, change histories, log messages, a dump and metrics.
fn assert_nothing_leaks(cluster: &mut Cluster, servers: &[String], created: &Value) {
    let [token, id, secret] = ["token", "token_id", "webhook_secret"]
        .map(|key| created[key].as_str().unwrap().as_bytes());
    let (token, secret) = (&token["psk_".len()..], &secret["whsec_".len()..]);
    let raw = [HEXLOWER.decode(token).unwrap(), BASE64.decode(secret).unwrap()];
    let deployment = &cluster.deployment;
    let changes = deployment.log_dir().with_file_name("books").join("changes");
    wait_until("the change history has the revocation", || {
        let mut history = String::new();
        walk(&changes, &mut |_, bytes| history += &String::from_utf8_lossy(bytes));
        history.contains("\"removed\":true")
    });
    let site = |site| deployment.admin_address(site);
    let addresses = cluster.sites().map(site).chain(servers.iter().cloned());
    let metrics: String = addresses.map(|it| get(&it, "/metrics").unwrap().body).collect();
    fs::write(deployment.file("all.metrics"), metrics).unwrap();
    cluster.stop(1);
    let deployment = &cluster.deployment;
    deployment.write("log.dump", &deployment.dump());

    // Finding the public ID proves that the search sees these files' content.
    let mut with_id = Vec::new();
    walk(&deployment.file(""), &mut |path, bytes| {
        let has = |wanted: &[u8]| memchr::memmem::find(bytes, wanted).is_some();
        assert!(![token, secret, &raw[0], &raw[1]].into_iter().any(has), "{}", path.display());
        with_id.extend(path.extension().filter(|_| has(id)).map(ToOwned::to_owned));
    });
    for kind in ["wal", "dump", "jsonl"] {
        assert!(with_id.iter().any(|found| found == kind), "{kind}: {with_id:?}");
    }
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn one_call_creates_a_merchant_at_all_sites_and_servers_and_one_revokes_its_token() {
    let (mut cluster, shop) = (Cluster::init(3, 1), Shop::open());
    let (wallet, _) = add_barcode_channel(&cluster.deployment, "");
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    cluster.deployment.wait_providers();
    crate::cluster::wait_for_balanced_leaders(&cluster, 1);
    let deployment = &cluster.deployment;
    let (_processes, servers): (Vec<_>, Vec<_>) =
        [6, 16].into_iter().map(|port| start_server(deployment, port)).unzip();

    let webhook = format!("--webhook http://127.0.0.1:{}/in", shop.port);
    let create = format!("merchant create tea --name 朝阳咖啡 {webhook} --account wechatpay=");
    assert!(rejected(deployment, &format!("{create}1234567890")).contains("1234567890"));
    let create = create + &wallet.account(0);
    let created = admin(deployment, &create);
    let [token, id, secret] =
        ["token", "token_id", "webhook_secret"].map(|key| created[key].as_str().unwrap());
    for (at, server) in servers.iter().enumerate() {
        let barcode =
            payment(with(barcode(&format!("13456789012345678{at}")), json!({"amount": 100})));
        let paid = request(server, token, &format!("payments/tea/o{at}"), &barcode.to_string());
        assert_eq!(paid.json()["state"], "PAID", "{paid:?}");
    }
    assert!(["o0", "o1"].iter().all(|order| shop.receive(order).is_signed_with(secret)));
    wait_until("the report lists the payment", || {
        request(&servers[0], token, "payments/tea", "").body.contains("\"o1\"")
    });
    for path in ["payments/M000001/o0", "payments/nobody/o0", "totals/M000001", "export/nobody"] {
        assert_unauthorised(&servers[0], token, path, "");
    }
    assert!(rejected(deployment, &create).contains("merchant_exists"));
    assert_eq!(admin(deployment, "merchant list 咖啡")["merchants"][0]["name"], "朝阳咖啡");

    let next = admin(deployment, "merchant token create tea --label till");
    admin(deployment, &format!("merchant token revoke tea {id}"));
    for server in &servers {
        assert_unauthorised(server, token, "payments/tea", "");
        assert_unauthorised(server, token, "payments/tea/late", &order(100));
        let refund = r#"{"amount":1,"currency":"CNY"}"#;
        assert_unauthorised(server, token, "payments/tea/o0/refunds/r", refund);
        let late = request(server, next["token"].as_str().unwrap(), "payments/tea/late", "");
        assert_eq!(late.json()["code"], "ORDER_NOT_FOUND");
    }
    assert_eq!(admin(deployment, "merchant token list tea")[0]["label"], "till");
    assert_nothing_leaks(&mut cluster, &servers, &created);
}

#[test]
fn with_approval_on_only_two_operators_change_an_account() {
    let deployment = &Deployment::init(1);
    let (wallet, _) = add_barcode_channel(deployment, "");
    let switch = deployment.serve();
    let [cert, key] = ["pem", "key"].map(|it| deployment.file(&format!("certs/admin-2.{it}")));
    let second = format!("--cert {} --key {}", cert.display(), key.display());
    let (pending, partner) =
        (|line: &str| admin(deployment, line)["pending"] == true, wallet.account(0));
    let account = |mch: &str| {
        admin(deployment, &format!("merchant show {mch}"))["accounts"][0]["account"].clone()
    };

    assert!(!pending("policy account-approval on"));
    let created = admin(deployment, &format!("merchant create tea --account wechatpay={partner}"));
    assert!(switch.stop().success());
    let _switch = deployment.serve();
    let (server, token) = (deployment.http_address(), created["token"].as_str().unwrap());
    assert_eq!(request(&server, token, "payments/tea/none", "").json()["code"], "ORDER_NOT_FOUND");

    // A first account, a removal, and the default.
    for (owner, new, affected) in
        [("M000001", &*partner, "M000001"), ("tea", "", "tea"), ("*", &*partner, "tea")]
    {
        let (change, old) = (format!("account {owner} wechatpay {new}"), account(affected));
        assert!(rejected(deployment, &change).contains("approval_required"));
        let propose = format!("{change} --propose");
        assert_eq!([pending(&propose), pending(&propose)], [true; 2]);
        assert_eq!(account(affected), old);
        assert!(!pending(&format!("{second} {propose}")));
        assert_eq!(account(affected).as_str().unwrap_or_default(), new);
    }

    let (off, remove) = ("policy account-approval off", "account M000001 wechatpay ");
    assert_eq!([pending(off), pending(off)], [true; 2]);
    assert!(rejected(deployment, remove).contains("approval_required"));
    assert!(!pending(&format!("{second} {off}")));
    admin(deployment, remove);
    let dump = deployment.dump();
    assert!(dump.contains(r#""operator":"admin","second":"admin-2","mch_id":"tea""#), "{dump}");
}

#[test]
fn new_merchants_get_the_clusters_offset() {
    let deployment = Deployment::init(1);
    deployment.set("books.utc_offset", "+08:00");
    let _switch = deployment.serve();
    let put = |text: &str| {
        deployment.write("entry.toml", &format!("[[merchants]]\n{text}"));
        let file = deployment.file("entry.toml");
        done(&deployment.admin(&["merchant", "put", file.to_str().unwrap()]));
    };
    let created = done(&deployment.admin_line("merchant create created"));
    done(&deployment.admin_line("merchant create london --utc-offset +00:00"));
    put("id = 'put'");
    put("id = 'london'\nlimits.burst = 5");
    for (id, offset) in
        [("M000001", "+08:00"), ("created", "+08:00"), ("put", "+08:00"), ("london", "+00:00")]
    {
        let shown = done(&deployment.admin(&["merchant", "show", id]));
        let line = shown.lines().find(|line| line.starts_with("utc_offset"));
        assert!(line.is_some_and(|it| it.ends_with(offset)), "{shown}");
    }
    assert!(created.contains("+08:00"), "{created}");
}
