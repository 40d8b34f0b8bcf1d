//! The console's sessions at three sites of real processes, as a browser uses them.

use std::sync::atomic::{AtomicUsize, Ordering};

use protocol::code::OrderState;
use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::gateway::{Merchant, pay, signed_pay};
use tests::http::{self, Response};
use tests::{Deployment, done, wait_until};

use crate::cluster::{connect, one_of_each_shard, paid, queried, wait_for_balanced_leaders};
use crate::{run, send_one};

/// A browser that has logged in.
struct Tab {
    address: String,
    authorization: String,
}

/// The code of the link that `payswitch admin console` prints at site 1.
fn code(deployment: &Deployment, name: &str, options: &[&str]) -> String {
    let file = |end| deployment.file(&format!("certs/{name}.{end}")).display().to_string();
    let args = ["console", "--cert", &file("pem"), "--key", &file("key")];
    let output = deployment.admin(&[&args[..], options].concat());
    done(&output);
    let link = String::from_utf8(output.stdout).unwrap();
    let start =
        format!("http://{}/#login=", deployment.admin_address(1).replace("127.0.0.1", "localhost"));
    link.strip_prefix(&start).expect(&link).trim_end().to_owned()
}

fn log_in(address: &str, code: &str) -> Response {
    http::send(address, "POST", "/v1/session", &[], &json!({ "code": code }).to_string()).unwrap()
}

#[track_caller]
fn assert_error(response: &Response, status: u16, code: &str) {
    let body = response.json();
    assert_eq!((response.status, body["error"]["code"].as_str()), (status, Some(code)), "{body}");
}

#[track_caller]
fn ok(response: &Response) -> Value {
    assert_eq!(response.status, 200, "{response:?}");
    response.json()
}

impl Tab {
    fn open(deployment: &Deployment, name: &str, options: &[&str]) -> Self {
        let address = deployment.admin_address(1);
        let login = ok(&log_in(&address, &code(deployment, name, options)));
        Self { address, authorization: format!("Bearer {}", login["token"].as_str().unwrap()) }
    }

    /// The same session at another site.
    fn at(&self, deployment: &Deployment, site: u8) -> Self {
        Self { address: deployment.admin_address(site), authorization: self.authorization.clone() }
    }

    fn get(&self, path: &str) -> Response {
        self.send("GET", path, "")
    }

    fn post(&self, path: &str, body: &Value) -> Response {
        self.send("POST", path, &body.to_string())
    }

    fn send(&self, method: &str, path: &str, body: &str) -> Response {
        let headers = [("Authorization", self.authorization.as_str())];
        http::send(&self.address, method, path, &headers, body).unwrap()
    }
}

#[test]
fn sessions_at_three_sites() {
    let mut cluster = Cluster::init(3, 40).with_fast_failback();
    // This channel leaves every payment to operators.
    let channel = cluster.deployment.channel(&["--wrong-amount", "100%"]);
    cluster.start();
    cluster.sites().for_each(|site| wait_for_balanced_leaders(&cluster, site));
    let merchants = one_of_each_shard(&cluster);
    a_code_works_once_and_at_its_site(&cluster.deployment);
    a_session_works_at_no_other_cluster(&cluster.deployment);
    any_site_carries_a_change_to_the_leader(&cluster, &merchants[..3]);
    two_operators_decide_and_one_cannot(&cluster, &merchants[2]);
    a_viewer_reads_at_any_site_and_changes_nothing(&cluster, &merchants[2]);
    a_viewer_sees_no_key_and_no_payer(&cluster.deployment, &merchants[2]);
    drop(channel);
    // Otherwise the dead connection could be taken for the new one.
    for site in cluster.sites() {
        wait_until("the channel is down", || cluster.status(site)["channels"][0]["up"] == false);
    }
    let _channel = cluster.deployment.channel(&[]);
    a_drain_under_load_fails_no_request(&cluster, &merchants);
    a_change_waits_for_the_next_leader(&mut cluster, &merchants[2]);
}

fn a_code_works_once_and_at_its_site(deployment: &Deployment) {
    let code = code(deployment, "admin", &["--hours", "2"]);
    assert_error(&log_in(&deployment.admin_address(2), &code), 401, "wrong_code");
    let session = &ok(&log_in(&deployment.admin_address(1), &code))["session"];
    assert_eq!((&session["name"], &session["role"]), (&json!("admin"), &json!("operator")));
    let at = |key: &str| session[key].as_u64().unwrap();
    assert_eq!(at("ends_ms") - at("begins_ms"), 2 * 3_600_000);
    assert_error(&log_in(&deployment.admin_address(1), &code), 401, "wrong_code");
    assert_eq!(deployment.admin(&["console", "--hours", "25"]).status.code(), Some(2));
}

fn a_session_works_at_no_other_cluster(deployment: &Deployment) {
    // It trusts the same operators, as two clusters of one company may.
    let other = Deployment::init(1);
    let read = |of: &Deployment| std::fs::read(of.file("certs/ca.pem")).unwrap();
    std::fs::write(other.file("certs/ca.pem"), [read(&other), read(deployment)].concat()).unwrap();
    let _site = other.start_switch();
    wait_until("the other cluster responds", || other.status().is_ok());
    let response = Tab::open(deployment, "admin", &[]).at(&other, 1).get("/v1/session");
    assert_error(&response, 401, "bad_session");
    assert!(response.body.contains("another cluster"), "{response:?}");
}

/// The merchants are led by three different sites.
fn any_site_carries_a_change_to_the_leader(cluster: &Cluster, merchants: &[Merchant]) {
    let first = Tab::open(&cluster.deployment, "admin-2", &[]);
    for site in cluster.sites() {
        let tab = first.at(&cluster.deployment, site);
        assert_eq!(ok(&tab.get("/v1/session"))["site"], site);
        for mch in merchants.iter().map(|merchant| merchant.id.to_string()) {
            let suspend = |suspended: bool| {
                let request = json!({ "mch": mch, "suspended": suspended, "note": "OPS-7" });
                ok(&tab.post("/v1/merchant/suspend", &request));
                ok(&tab.get(&format!("/v1/merchant?mch={mch}")))["suspended"]["operator"].take()
            };
            assert_eq!(suspend(true), "admin-2", "the log names the person, not the site");
            assert_eq!(suspend(false), Value::Null);
        }
    }
}

fn a_viewer_reads_at_any_site_and_changes_nothing(cluster: &Cluster, merchant: &Merchant) {
    let (deployment, mch) = (&cluster.deployment, merchant.id.to_string());
    let payment = json!({
        "mch": mch, "method": "WALLET", "scene": "APP", "amount": 100, "currency": "CNY",
    });
    for viewer in
        [Tab::open(deployment, "viewer", &[]), Tab::open(deployment, "admin", &["--viewer"])]
    {
        for tab in cluster.sites().map(|site| viewer.at(deployment, site)) {
            assert_eq!(ok(&tab.get("/v1/session"))["role"], "viewer");
            assert_eq!(ok(&tab.post("/v1/route", &payment))["channels"][0]["number"], 1);
            let request = json!({ "mch": mch, "pay_per_minute": 0 });
            assert_error(&tab.post("/v1/limit", &request), 403, "wrong_role");
        }
    }
}

fn a_viewer_sees_no_key_and_no_payer(deployment: &Deployment, merchant: &Merchant) {
    let file = deployment.read("gateway-merchants.toml");
    let keys = file.split('"').filter(|text| text.len() == 64);
    let token = pay(merchant, "d-1", 900).payer_token;
    let secrets: Vec<_> = keys.chain([str::from_utf8(token).unwrap()]).collect();
    assert_eq!(secrets.len(), 41);
    let (tab, mch) = (Tab::open(deployment, "viewer", &[]), merchant.id);
    let payment = format!("mch={mch}&out_trade_no=d-1");
    let paths = [
        format!("/v1/merchant?mch={mch}"),
        format!("/v1/merchants?q={mch}"),
        format!("/v1/explain?{payment}"),
        format!("/v1/story?{payment}"),
        format!("/v1/lookup?q=d-1&mch={mch}"),
    ];
    for path in paths {
        let shown = ok(&tab.get(&path)).to_string();
        assert!(shown.contains(mch.as_str()), "{path}: {shown}");
        assert!(!secrets.iter().any(|secret| shown.contains(secret)), "{path}: {shown}");
    }
}

fn two_operators_decide_and_one_cannot(cluster: &Cluster, merchant: &Merchant) {
    let deployment = &cluster.deployment;
    let order = pay(merchant, "d-1", 900);
    let state = || send_one(deployment, &signed_pay(merchant, &order, 1)).state;
    wait_until("it waits for operators", || state() == OrderState::Manual);
    let decision = json!({
        "mch": merchant.id.to_string(), "out_trade_no": "d-1", "success": true, "note": "OPS-8",
    });
    for site in cluster.sites() {
        let tab = Tab::open(deployment, "admin", &[]).at(deployment, site);
        assert_eq!(tab.post("/v1/decide", &decision).status, 202, "one person, in another tab");
    }
    assert_eq!(state(), OrderState::Manual);
    let second = Tab::open(deployment, "admin-2", &[]);
    for tab in cluster.sites().map(|site| second.at(deployment, site)) {
        let proposed = ok(&tab.get("/v1/cluster/in-doubt"))["items"][0]["proposed"].take();
        let fields = ["operator", "word", "note"].map(|key| proposed[key].as_str());
        assert_eq!(fields, [Some("admin"), Some(""), Some("")]);
    }
    ok(&second.post("/v1/decide", &decision));
    let reply = run(async { queried(&connect(cluster).await, merchant, "d-1").await });
    assert_eq!(reply.state, OrderState::Paid);
}

fn a_drain_under_load_fails_no_request(cluster: &Cluster, merchants: &[Merchant]) {
    for site in cluster.sites() {
        wait_until("the channel is back", || cluster.status(site)["channels"][0]["up"] == true);
    }
    wait_for_balanced_leaders(cluster, 2);
    let tab = Tab::open(&cluster.deployment, "admin", &[]).at(&cluster.deployment, 2);
    let rounds = AtomicUsize::new(0);
    let goes_on = || {
        let before = rounds.load(Ordering::Relaxed);
        wait_until("payments go on", || rounds.load(Ordering::Relaxed) > before + 1);
    };
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| {
            // Site 1 leads shard 0, which records the drain, and the request goes to another site.
            for (drained, leads) in [(true, 0), (false, 4)] {
                goes_on();
                let plan = ok(&tab.get(&format!("/v1/drain?site=1&drained={drained}")));
                assert_eq!(plan["moves"].as_array().unwrap().len(), 4, "{plan}");
                let request = json!({ "site": 1, "drained": drained });
                let outcome = ok(&tab.post("/v1/drain?wait=true", &request))["outcome"].take();
                let moved = outcome["moves"].as_array().unwrap().len();
                assert_eq!((moved, &outcome["left"]), (4, &json!(0)), "{outcome}");
                wait_until("all sites know it", || cluster.leads(2)[1] == leads);
            }
            goes_on();
        });
        run(async {
            let client = connect(cluster).await;
            while !operator.is_finished() {
                let no = format!("load-{}", rounds.load(Ordering::Relaxed));
                for merchant in merchants {
                    paid(&client, merchant, &no).await;
                }
                rounds.fetch_add(1, Ordering::Relaxed);
            }
        });
    });
}

fn a_change_waits_for_the_next_leader(cluster: &mut Cluster, merchant: &Merchant) {
    wait_for_balanced_leaders(cluster, 1);
    let tab = Tab::open(&cluster.deployment, "admin", &[]);
    assert_eq!(cluster.leader(1, merchant.id.shard(12)), 3);
    cluster.kill(3);
    let request =
        json!({ "mch": merchant.id.to_string(), "pay_per_minute": 9, "for_ms": 3_600_000 });
    let warning = ok(&tab.post("/v1/limit", &request))["warning"].take();
    assert!(warning.as_str().unwrap().contains("the limit of 9 a minute"), "{warning}");
    let now = ok(&tab.get(&format!("/v1/merchant?mch={}", merchant.id)));
    assert_eq!(now["limits"]["pay_per_minute"], 9);
    assert_ne!(now["later"][0]["limits"]["pay_per_minute"].as_u64().unwrap(), 9);
    wait_until("the payments of the two other sites are counted", || {
        let routes = ok(&tab.get("/v1/routes"));
        // Site 2 is listed too whenever it needs more than 500 ms to respond.
        let silent = routes["silent"].as_array().unwrap();
        assert!(silent.iter().any(|it| it["site"] == 3), "{routes}");
        silent.len() == 1 && routes["channels"][0]["share"] == 1.0
    });
}
