//! The shopkeeper's page, at an embedded and at a standalone HTTP API server.

use crate::browser::Browser;
use crate::http::{Caller, order};
use books::{Books, Day, FileName, Part};
use protocol::id::MchId;
use serde_json::{Value, json};
use std::process::Command;
use tests::cluster::Cluster;
use tests::gateway::now_ms;
use tests::http::{Response, get};
use tests::{Deployment, done, text, wait_until};

const SHOP: &str = "M000001";
const STORE: &str = "<b>南京路&店";

/// Adds the checkout to the HTTP API server in this file.
pub(crate) fn add_checkout(deployment: &Deployment, file: &str) {
    let url = format!("http://{}", deployment.local(5));
    deployment.set("admin.checkout_url", &*url).write("store.key", &"5".repeat(64));
    let server = deployment.settings(file);
    server.set("checkout.listen", deployment.local(5)).set("checkout.url", url);
    server.set("checkout.link_key", "store.key");
}

/// Makes it about noon for the merchant, so that no test spans its midnight.
pub(crate) fn avoid_midnight(deployment: &Deployment) {
    let hours = 12 - (now_ms() / 3_600_000 % 24) as i64;
    done(&deployment.admin(&["limit", "set", SHOP, &format!("--utc-offset={hours:+03}:00")]));
}

/// Returns the last line of the output.
fn store_command(deployment: &Deployment, verb: &str, options: &[&str]) -> String {
    let args = [&["merchant", "store", verb, SHOP, STORE][..], options].concat();
    done(&deployment.admin(&args)).lines().last().unwrap().to_owned()
}

fn poll(url: &str, query: &str) -> Response {
    let (server, path) = url["http://".len()..].split_once('/').unwrap();
    get(server, &format!("/{path}/tally{query}")).unwrap()
}

fn put(caller: &Caller, path: &str, body: &Value) {
    wait_until(path, || caller.send("PUT", path, &body.to_string()).status == 200);
}

/// The amount is also the order ID.
fn sell(caller: &Caller, store: &str, amount: u64) {
    let mut body: Value = serde_json::from_str(&order(amount)).unwrap();
    body["method"] = json!("CARD");
    body["tags"] = json!({ "store": store });
    put(caller, &amount.to_string(), &body);
}

fn refund(caller: &Caller, order: u64, amount: u64) {
    put(caller, &format!("{order}/refunds/r"), &json!({ "amount": amount, "currency": "CNY" }));
}

/// Waits for this many entries, and compares the total with the books'.
fn assert_equals_books(caller: &Caller, url: &str, entries: usize) -> Value {
    let (mut update, mut books) = (Value::Null, Value::Null);
    wait_until("the tally", || {
        update = poll(url, "").json();
        update["state"] == "complete" && update["tally"]["entries"][entries - 1].is_object()
    });
    wait_until("the books", || {
        books =
            caller.get(&format!("/v1/totals/{SHOP}?day=today&by=tag.store"))["groups"][0].take();
        let count = |name: &str| books[name].as_u64().unwrap_or(0) as usize;
        books["group"] == STORE && count("paid_count") + count("refund_count") >= entries
    });
    let tally = update["tally"].take();
    for name in ["paid_count", "paid", "refund_count", "refunded", "net"] {
        let shown = tally["totals"][0][name].to_string().replace(['"', '.'], "");
        assert_eq!(books[name], shown.parse::<u64>().unwrap(), "{name}: {tally}");
    }
    assert_eq!(tally["entries"][0]["wallet"], json!(["Bank card", "银行卡"]));
    assert!(tally["entries"][entries].is_null(), "{tally}");
    tally
}

#[test]
fn a_stores_total_equals_the_books_after_its_site_is_killed() {
    let mut cluster = Cluster::init(3, 2);
    add_checkout(&cluster.deployment, "http.toml");
    cluster.deployment.settings("merchants.toml").set("merchants[1].gateways", ["gw-1"]);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let (server, caller) = (cluster.deployment.api_server(), Caller::new(&cluster.deployment));
    avoid_midnight(&cluster.deployment);
    let elsewhere = cluster.admin(1, &["merchant", "store", "create", "M000002", STORE]);
    sell(&caller, STORE, 100);
    let url = store_command(&cluster.deployment, "create", &[]);
    // Otherwise the server would leave site 1 before it is killed.
    wait_until("site 1 has current books", || {
        text(&cluster.deployment.configured(1, "books", &["totals", "--json"]))
            .contains("\"as_of\"")
    });
    let first = assert_equals_books(&caller, &url, 1);
    let unchanged = poll(&url, &format!("?seen={}", first["version"])).json();
    assert!(unchanged["as_of"].is_u64() && unchanged["tally"].is_null(), "{unchanged}");
    for wrong in [url.replace(SHOP, "M000002"), url.replace(SHOP, "nobody"), format!("{url}00")] {
        assert_eq!(poll(&wrong, "").status, 410);
    }
    let again = cluster.deployment.admin(&["merchant", "store", "create", SHOP, STORE]);
    assert!(text(&again).contains("already exists"), "{again:?}");
    assert!(cluster.admin(1, &["merchant", "store", "list", SHOP]).contains(STORE));

    sell(&caller, "other", 999);
    std::thread::scope(|scope| {
        scope.spawn(|| (101..120).for_each(|amount| sell(&caller, STORE, amount)));
        cluster.kill(1);
        wait_until("another site responds", || poll(&url, "").status == 200);
    });
    refund(&caller, 100, 30);
    refund(&caller, 999, 1);
    assert_eq!(assert_equals_books(&caller, &url, 21)["totals"][0]["net"], "21.60");
    assert_eq!(poll(elsewhere.lines().last().unwrap(), "").status, 410, "another gateway's");
    damaged_books_give_another_sites_total_or_none(&cluster);

    cluster.admin(2, &["merchant", "store", "remove", SHOP, STORE]);
    wait_until("the URL is void", || poll(&url, "").status == 410);
    let logged = server.printed() + &cluster.process(2).printed();
    assert!(!logged.contains(url.rsplit('/').next().unwrap()));
}

fn damaged_books_give_another_sites_total_or_none(cluster: &Cluster) {
    let shard = MchId::parse(SHOP.as_bytes()).unwrap().shard(12);
    let name = FileName { day: Day::of(now_ms()), shard, part: Part::Backfill(9) };
    for (site, store, state, net) in
        [(2, "other", "complete", Some("9.98")), (3, "third", "incomplete", None)]
    {
        let dir = cluster.deployment.file(&format!("data/site-{site}/books"));
        let path = Books::open(dir).unwrap().path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "damaged").unwrap();
        let created = cluster.admin(2, &["merchant", "store", "create", SHOP, store]);
        wait_until(state, || {
            let update = poll(created.lines().last().unwrap(), "").json();
            update["state"] == state && update["tally"]["totals"][0]["net"].as_str() == net
        });
    }
}

/// Records each note's waveform and each utterance, and lets the test advance the phone's clock.
const INSTRUMENT: &str = "{
    window.notes = ''; window.skipped = 0; window.spoken = [];
    speechSynthesis.speak = it => spoken.push(`${it.lang} ${it.text}`);
    const start = OscillatorNode.prototype.start, now = Date.now;
    OscillatorNode.prototype.start = function (at) { notes += this.type + ' '; start.call(this, at); };
    Date.now = () => now() + skipped;
}";

#[track_caller]
fn reaches(page: &mut Browser, state: &str, chimes: usize) {
    page.until(&format!("document.body.dataset.state == '{state}'"));
    assert_eq!(page.value("notes.split('sine sine').length - 1"), chimes);
    assert_eq!(page.value("document.documentElement.scrollWidth"), 390);
}

/// Opens the URL in the QR code that the browser shows.
fn scan(page: &mut Browser, deployment: &Deployment) {
    let picture = deployment.file("screen.png");
    page.until("!!document.querySelector('text')");
    page.screenshot(&picture);
    let options = ["--quiet", "--raw", "--nodbus", "-Sdisable", "-Sqrcode.enable"];
    page.open_tab(
        done(&Command::new("zbarimg").args(options).arg(picture).output().unwrap()).trim(),
    );
    page.resize(390);
}

#[test]
#[ignore = "needs Chromium and ZBar: .ci/run tests"]
fn the_page_chimes_once_for_each_payment_and_warns_when_it_is_stale() {
    let deployment = Deployment::init(1);
    add_checkout(&deployment, "site-1.toml");
    let (_channel, site) = (deployment.channel(&[]), deployment.serve());
    let (caller, svg) = (Caller::new(&deployment), deployment.file("store.svg"));
    avoid_midnight(&deployment);
    store_command(&deployment, "create", &["--svg", svg.to_str().unwrap()]);
    sell(&caller, STORE, 1_250);
    let file = format!("file://{}", svg.display());
    let page = &mut Browser::open(tests::browser(), &deployment.file(""), &file);
    scan(page, &deployment);
    page.shows("h1", STORE);
    page.value(INSTRUMENT);
    // Sound needs a real gesture.
    page.value("document.querySelector('#sound').focus()");
    page.press("Enter");
    page.shows("#sound", "Sound is on");
    sell(&caller, STORE, 100_000);
    refund(&caller, 1_250, 250);
    page.shows("#summary", "¥1,012.50 2 payments · Refunded ¥2.50 · Net of refunds ¥1,010.00");
    page.shows("#latest", "¥1,000.00");
    page.shows("#latest", "Bank card");
    reaches(page, "complete", 1);
    page.until("spoken.join() == 'en-US Sound is on,en-US Received 1000 yuan'");
    page.shows(".yesterday", "0");

    site.kill();
    page.value("skipped += 10000");
    page.click("中文");
    reaches(page, "stale", 1);
    page.shows("#alert", "已停止更新");
    page.until("notes.includes('square') && !document.querySelector('.new, .live')");
    let _site = deployment.serve();
    sell(&caller, STORE, 5);
    page.shows("#summary", "¥1,012.55 共 3 笔");
    page.shows("#latest", "平台交易号 …");
    reaches(page, "complete", 2);
    page.until("spoken.slice(2).join() == 'zh-CN 收款 0.05 元'");
    page.value("delete window.speechSynthesis");
    sell(&caller, STORE, 45);
    page.shows("#summary", "共 4 笔");

    let url = store_command(&deployment, "reset", &[]);
    reaches(page, "revoked", 3);
    assert!(!page.text("body").contains('¥'));
    assert_equals_books(&caller, &url, 5);
    page.errors.retain(|error| !error.contains("Failed to load resource"));
    assert!(page.errors.is_empty(), "{:#?}", page.errors);
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn the_page_says_when_its_merchant_is_suspended() {
    let deployment = Deployment::init(1);
    add_checkout(&deployment, "site-1.toml");
    let (_channel, _site) = (deployment.channel(&[]), deployment.serve());
    avoid_midnight(&deployment);
    let url = store_command(&deployment, "create", &[]);
    sell(&Caller::new(&deployment), STORE, 1_250);
    let page = &mut Browser::open(tests::browser(), &deployment.file(""), &url);
    page.resize(390);
    page.shows("#summary", "¥12.50");
    page.shows(".live", "Live");
    page.value(INSTRUMENT);
    page.value("document.querySelector('#sound').focus()");
    page.press("Enter");
    page.shows("#sound", "Sound is on");

    done(&deployment.admin(&["merchant", "suspend", SHOP, "--note", "audit"]));
    page.shows("#alert", "Payments are paused");
    page.until("notes.includes('square') && !document.querySelector('.live')");
    page.click("中文");
    page.shows("#alert", "已暂停收款");
    page.shows("#summary", "¥12.50");
    reaches(page, "complete", 0);

    done(&deployment.admin(&["merchant", "resume", SHOP, "--note", "audit"]));
    page.shows(".live", "实时");
    assert_eq!(page.text("#alert"), "");
}
