//! Risk rules at a real site: from observing to a freeze and its release. `loadgen drill risk`
//! does it with three.

use protocol::code::{Code, Method, OrderState, Scene};
use protocol::message::Pay;
use serde_json::{Value, json};
use switch::admin::client::Client;
use switch::config::Config;
use tests::gateway::{merchant, now_ms, pay, signed_pay};
use tests::{Deployment, Process, browser, done, text, wait_until};

use crate::browser::Browser;
use crate::reload::reload;
use crate::{send_all, send_one};

const RULES: &str = "[risk.addresses]\nnetworks = 3\nmode = \"observe\"";
const FIGURES: &str = "payers from 3 networks in ten minutes";

fn watching() -> (Deployment, Process, Process) {
    let deployment = Deployment::init(8);
    deployment.add(RULES);
    let (channel, switch) = (deployment.channel(&[]), deployment.serve());
    (deployment, channel, switch)
}

fn start_freezing(deployment: &Deployment, switch: &Process) {
    deployment.set("risk.addresses.mode", "freeze");
    reload(switch, "the risk rules are now");
}

/// Pays from five networks, so that three fall into one window even if a window ends meanwhile.
fn plant(deployment: &Deployment, at: usize) {
    let shop = merchant(deployment, at);
    let payer = |network: u8| {
        let plain = pay(&shop, &format!("far-{network}"), 1_250);
        signed_pay(&shop, &Pay { scene: Scene::Pos, client_ip: [network; 16], ..plain }, 1)
    };
    send_all(deployment, (1..=5).map(payer));
}

fn report(deployment: &Deployment, mch: &str) -> Value {
    serde_json::from_str(&done(&deployment.admin(&["--json", "risk", mch]))).unwrap()
}

fn wait_for(deployment: &Deployment, mch: &str, outcome: &str) {
    wait_until(outcome, || report(deployment, mch)["findings"][0]["outcome"] == outcome);
}

fn wait_booked(deployment: &Deployment) {
    let now = Some(now_ms());
    wait_until("all is counted", || report(deployment, "M000001")["as_of"].as_u64() > now);
}

fn pays(deployment: &Deployment, at: usize, order_id: &str) -> bool {
    let shop = merchant(deployment, at);
    let reply = send_one(deployment, &signed_pay(&shop, &pay(&shop, order_id, 100), 1));
    assert!(reply.state == OrderState::Paid || reply.code == Code::MerchantNotActive, "{reply:?}");
    reply.state == OrderState::Paid
}

#[test]
fn declined_cards_from_one_address_are_found() {
    let deployment = Deployment::init(1);
    let (_channel, _switch) = (deployment.channel(&["--decline", "100"]), deployment.serve());
    let shop = merchant(&deployment, 0);
    let card = |nth| {
        let (method, plain) = (Method::Card, pay(&shop, &format!("card-{nth}"), 100));
        signed_pay(&shop, &Pay { method, scene: Scene::Web, client_ip: [9; 16], ..plain }, 1)
    };
    // Even if a window ends meanwhile, 20 of these fall into one.
    send_all(&deployment, (0..40).map(card));
    wait_for(&deployment, "M000001", "observed");
    assert_eq!(report(&deployment, "M000001")["findings"][0]["rule"], "cards");
    let client = Client::new(&Config::load(&deployment.site_file(1)).unwrap()).unwrap();
    let plain: Value = client.get("/v1/risk?limit=100").unwrap();
    assert_eq!(plain["findings"], json!([]), "this finding needs cards=true");
}

#[test]
fn a_rule_observes_then_freezes_and_only_an_operator_releases() {
    let (deployment, _channel, switch) = watching();
    let status = || done(&deployment.admin(&["status"]));
    plant(&deployment, 0);
    wait_for(&deployment, "M000001", "observed");
    let observed = "rule=\"addresses\",mode=\"observe\"";
    assert!(deployment.labelled_metric("risk_findings_total", observed) > 0);
    assert!(!status().contains("has found"));

    deployment.set("risk.addresses.networks", 99);
    reload(&switch, "risk.addresses.networks: 99; allowed: 2 to 64");
    assert!(status().contains("risk rules: "), "a slip does not lock operators out");
    deployment.set("risk.addresses.networks", 3);
    start_freezing(&deployment, &switch);
    plant(&deployment, 1);
    wait_for(&deployment, "M000002", "frozen");
    assert!(!pays(&deployment, 1, "frozen"));
    switch.wait_log(&format!("risk: rule addresses triggered for M000002, {FIGURES}"));
    let shown = status() + &done(&deployment.admin(&["risk", "M000002"]));
    assert!(shown.contains("are rejected: M000002, addresses 3 networks"), "{shown}");
    assert!(shown.contains(&format!("suspicious payments: M000002, {FIGURES}")), "{shown}");
    assert!(shown.contains(&format!("{FIGURES}  frozen")), "{shown}");
    assert!(text(&deployment.admin(&["risk", "nobody"])).contains("no merchant nobody"));

    // The start after a crash must not evaluate the observed payments by the new rules.
    let last_state = deployment.file("data/site-1/books/state/s011");
    wait_until("the books have saved their state", || last_state.exists());
    switch.kill();
    let switch = deployment.serve();
    wait_booked(&deployment);
    assert_eq!(report(&deployment, "M000001")["findings"], json!([]));
    assert!(pays(&deployment, 0, "observed") && !pays(&deployment, 1, "still-frozen"));
    assert!(switch.stop().success());
    let _switch = deployment.serve();
    wait_booked(&deployment);
    assert_eq!(deployment.metric("risk_frozen_merchants"), 1);

    done(&deployment.admin(&["merchant", "resume", "M000002", "--note", "OPS-7"]));
    wait_until("the alarm ends", || !status().contains("has frozen"));
    assert!(pays(&deployment, 1, "released"));
}

#[test]
fn declined_payments_count_for_no_rule() {
    let deployment = Deployment::init(8);
    deployment.add(RULES);
    let _running = (deployment.channel(&["--decline=100%"]), deployment.serve());
    plant(&deployment, 0);
    wait_until("they are booked", || deployment.metric("books_lines_total") == 5);
    let report = report(&deployment, "M000001");
    assert_eq!([&report["findings"], &report["means"]], [&json!([]); 2]);
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn the_console_shows_why_a_merchant_is_frozen_and_releases_it() {
    let (deployment, _channel, switch) = watching();
    start_freezing(&deployment, &switch);
    plant(&deployment, 0);
    let dir = tempfile::tempdir().unwrap();
    let mut page = Browser::open(browser(), dir.path(), &deployment.login_link("admin"));
    page.shows(".who", "Log out");
    page.resize(390);
    page.value("location.hash = '#/merchant?mch=M000001'");
    page.shows("main", "A risk rule froze it on");
    page.shows(".banner a", "M000001");
    for text in [FIGURES, "Frozen", "Gross today", "Addresses Freeze"] {
        page.shows("[aria-label='Risk rules']", text);
    }
    let boxes = "[...document.querySelectorAll('html, .card, .table')]";
    assert_eq!(page.value(&format!("{boxes}.some(it => it.scrollWidth > it.clientWidth)")), false);
    page.click("Resume");
    page.click("Resume M000001");
    page.shows("dialog", "can accept payments again");
    assert_eq!(page.errors, Vec::<String>::new());
}
