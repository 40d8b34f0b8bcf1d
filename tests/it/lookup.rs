//! One lookup by any number, a payment's story, and the list of merchants.

use std::fs;

use protocol::channel::{charge_number, order_digest};
use protocol::code::{OrderState, RefundState};
use protocol::id::OutTradeNo;
use protocol::message::{Ack, Event, Pay, Tags};
use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::gateway::{Gateway, Merchant, by_no, merchant, now_ms, pay, signed_pay, signed_refund};
use tests::{Deployment, done, json_of, text, wait_for, wait_until};

use crate::history::pay_until_forgotten;
use crate::{ask, ask_all, run};

/// `store=7`, as it travels.
const TAGS: Tags<'static> = Tags { count: 1, encoded: b"\x05store\x017" };

/// A payment's numbers, each with its kind. They come from the gateway's replies and the log.
struct Numbers {
    transaction_id: String,
    all: Vec<(&'static str, String)>,
}

/// Pays `order-1` over 12.50 CNY with a tag, and gives 2.50 CNY back as `back-1`.
fn pay_and_refund(deployment: &Deployment, m: &Merchant, notify: &'static [u8]) -> Numbers {
    let order = Pay { tags: TAGS, notify, ..pay(m, "order-1", 1250) };
    let paid = ask(deployment, &signed_pay(m, &order, 1));
    assert_eq!(paid.state, OrderState::Paid);
    let refunded = run(async {
        let mut gateway = Gateway::open(deployment).await;
        gateway.refund(&signed_refund(m, by_no("order-1"), "back-1", 250, 2)).await
    });
    assert_eq!(refunded.state, RefundState::Success);
    let digest = order_digest(&m.id, &OutTradeNo::parse(b"order-1").unwrap());
    let transaction_id = paid.transaction_id.unwrap().to_string();
    let all = vec![
        ("out_refund_no", "back-1".to_owned()),
        ("transaction_id", transaction_id.clone()),
        ("charge_no", charge_number(&digest, 1).to_string()),
        ("refund_no", logged_refund_no(deployment)),
        ("channel_ref", paid.channel_ref.to_string()),
        ("channel_ref", refunded.channel_ref.to_string()),
    ];
    Numbers { transaction_id, all }
}

fn logged_refund_no(deployment: &Deployment) -> String {
    wait_for("site 1 has the refund in its log", || {
        let dump = deployment.payswitch(&["log", "dump", deployment.log_dir().to_str().unwrap()]);
        let records: Vec<Value> = text(&dump).lines().flat_map(serde_json::from_str).collect();
        records.iter().find_map(|it| it["refund_no"].as_str().map(str::to_owned))
    })
}

fn admin_json(deployment: &Deployment, site: u8, args: &[&str]) -> Value {
    json_of(&deployment.configured(site, "admin", &[&["--json"], args].concat()))
}

fn is_found_by_each(deployment: &Deployment, site: u8, numbers: &Numbers) {
    for (kind, number) in &numbers.all {
        let found = admin_json(deployment, site, &["explain", number]);
        let hits = found["hits"].as_array().unwrap();
        assert_eq!((hits.len(), &hits[0]["by"]), (1, &json!(kind)), "site {site}: {found}");
        assert_eq!((&hits[0]["state"], &hits[0]["amount"]), (&json!("PAID"), &json!(1250)));
        let story = &found["story"];
        assert_eq!(story["transaction_id"], *numbers.transaction_id, "{found}");
        assert_eq!(
            story["texts"],
            json!([{ "kind": "tag", "of": "store", "text": "7" }]),
            "{found}"
        );
        assert_eq!(story["attempts"][0]["charge_no"], *numbers.all[2].1, "{found}");
        assert_eq!(story["refunds"][0]["refund_no"], *numbers.all[3].1, "{found}");
        assert!(!found.to_string().contains("tok_test"), "the payer's token: {found}");
    }
}

/// What a command says that ends with 1.
fn missed(deployment: &Deployment, site: u8, args: &[&str]) -> String {
    let output = deployment.configured(site, "admin", args);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    text(&output)
}

fn without_books(deployment: &Deployment, site: u8) {
    let mut config = deployment.site_config(site);
    config.remove("books").expect("init writes [books]");
    fs::write(deployment.site_file(site), config.to_string()).unwrap();
}

#[test]
fn every_site_finds_a_payment_by_each_of_its_numbers() {
    let mut cluster = Cluster::init(3, 30);
    without_books(&cluster.deployment, 3);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let deployment = &cluster.deployment;
    let [m, other] = [0, 1].map(|at| merchant(deployment, at));
    let numbers = pay_and_refund(deployment, &m, b"");
    cluster.sites().for_each(|site| is_found_by_each(deployment, site, &numbers));

    // Two merchants have used one order number.
    assert_eq!(
        ask(deployment, &signed_pay(&other, &pay(&other, "order-1", 7), 3)).state,
        OrderState::Paid
    );
    let both = cluster.admin(2, &["explain", "order-1"]);
    assert!(both.starts_with("2 payments match the ID order-1."), "{both}");
    assert!(both.contains("\nM000001 ") && both.contains("\nM000002 "), "{both}");
    let one = cluster.admin(2, &["explain", "M000001", "order-1"]);
    assert!(one.lines().nth(1).unwrap().starts_with("PAID: "), "{one}");
    assert!(
        one.contains("\nThe payer paid 12.50 CNY through ") && one.contains("Refunded 2.50 CNY.")
    );
    assert!(cluster.admin(2, &["explain", "M000001", "back-1"]).contains("refund or share ID"));
    missed(deployment, 2, &["--json", "explain", "M000001", "back-1"]);
    missed(deployment, 2, &["explain", "M000002", &numbers.transaction_id]);

    let (id, charge_no) = (&numbers.transaction_id, &numbers.all[2].1);
    let wide: String = id.chars().filter_map(|it| char::from_u32(u32::from(it) + 0xfee0)).collect();
    let pasted: [&[&str]; 5] = [
        &[&format!("`{charge_no}\t")],
        &[&charge_no.to_lowercase()],
        &[&id[..9], &id[9..]],
        &[&format!("单号：{wide}")],
        &["“M000001  order-1”"],
    ];
    for words in pasted {
        let told = cluster.admin(3, &[&["explain"], words].concat());
        assert!(
            told.contains(&format!("M000001, order order-1 (transaction {id}")),
            "{words:?}: {told}"
        );
    }
    assert!(cluster.admin(3, &["explain", "M000007"]).starts_with("M000007 is a merchant ID."));
    assert!(missed(deployment, 3, &["explain", "4.2E+27"]).contains("spreadsheet"));
    deployment.wait_booked(1, now_ms());
    for site in [1, 3] {
        // It is incomplete while the books lag by 10 s, or another site's need 2 s to respond.
        let said = wait_for("a complete search", || {
            let said = missed(deployment, site, &["explain", "4200001234"]);
            (!said.contains("is incomplete")).then_some(said)
        });
        assert!(
            said.contains("Found no payment or refund") && said.contains("the books from 20"),
            "{said}"
        );
    }

    merchants_are_searched_and_paged(&cluster);
}

fn merchants_are_searched_and_paged(cluster: &Cluster) {
    let list =
        |args: &[&str]| admin_json(&cluster.deployment, 2, &[&["merchant", "list"], args].concat());
    let ids = |page: &Value| -> Vec<String> {
        let merchants = page["merchants"].as_array().unwrap();
        merchants.iter().map(|it| it["id"].as_str().unwrap().to_owned()).collect()
    };
    let mut page = list(&["--limit", "7"]);
    let mut all = ids(&page);
    while let Some(next) = page["next"].as_str() {
        page = list(&["--limit", "7", "--after", next]);
        assert_eq!(page["total"], 30);
        all.extend(ids(&page));
    }
    assert_eq!(all, (1..=30).map(|at| format!("M{at:06}")).collect::<Vec<_>>());
    assert_eq!(ids(&list(&["m00003"])), ["M000030"]);

    cluster.admin(1, &["limit", "set", "M000001", "--daily-cap", "10000"]);
    cluster.admin(1, &["merchant", "suspend", "M000009", "--note", "OPS-7"]);
    wait_until("site 2 has both changes", || {
        ids(&list(&["--status", "suspended"])) == ["M000009"]
            && cluster.admin(2, &["merchant", "show", "M000001"]).contains("12.50 of 100.00 CNY")
    });
    let first = cluster.admin(2, &["merchant", "list", "--limit", "1"]);
    assert!(first.contains("12.50 of 100.00 CNY"), "{first}");
    assert!(first.ends_with("1 of 30; the next page: --after M000001\n"), "{first}");
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_payment_is_found_and_told_when_it_has_left_memory_and_the_log_is_gone() {
    let deployment = Deployment::init(1);
    deployment.set("log.keep_mib", 1).set("log.checkpoint_mib", 1);
    deployment.set("history.recent_mib", 0);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    let mut numbers = pay_and_refund(&deployment, &m, b"");
    numbers.all.push(("out_trade_no", "order-1".to_owned()));
    pay_until_forgotten(&deployment, &m, "later");
    // A story brings its payment back into memory, where the newest 4,096 are searched too.
    ask_all(&deployment, (0..1_000).map(|at| signed_pay(&m, &pay(&m, &format!("n-{at}"), 1), at)));
    let first = deployment.log_dir().join(format!("{:016x}.wal", 1));
    wait_until("the first segment is archived", || !first.exists());
    deployment.wait_booked(1, now_ms());
    is_found_by_each(&deployment, 1, &numbers);
    assert!(switch.stop().success());

    for file in fs::read_dir(deployment.log_dir()).unwrap().map(|entry| entry.unwrap().path()) {
        if file.to_string_lossy().ends_with(".wal.zst") {
            fs::remove_file(file).unwrap();
        }
    }
    let switch = deployment.serve();
    deployment.wait_booked(1, now_ms());
    is_found_by_each(&deployment, 1, &numbers);
    let told = done(&deployment.admin(&["explain", "back-1"]));
    for part in ["older records were deleted", "tag store: 7", "attempt 1: ", "refund back-1: "] {
        assert!(told.contains(part), "{part}: {told}");
    }
    assert!(switch.stop().success());

    // Our own numbers need no books. About the others the site does not pretend.
    without_books(&deployment, 1);
    let _switch = deployment.serve();
    for (_, number) in &numbers.all[1..4] {
        let told = done(&deployment.admin(&["explain", number]));
        assert!(
            told.contains("The payer paid 12.50") && told.contains("tags are unknown"),
            "{told}"
        );
    }
    let said = missed(&deployment, 1, &["explain", "back-1"]);
    assert!(said.contains("incomplete") && said.contains("books were not searched"), "{said}");
    let said = missed(&deployment, 1, &["explain", "M000001", "never"]);
    assert!(said.contains("Merchant M000001 has no order never."), "{said}");
}

#[test]
fn the_id_of_a_link_finds_its_tries() {
    let (deployment, _channel, _switch) = Deployment::serving(1);
    let m = merchant(&deployment, 0);
    for (id, nonce) in [("link-7*1", 1), ("link-7*2", 2), ("link-70*1", 3)] {
        ask(&deployment, &signed_pay(&m, &pay(&m, id, 1250), nonce));
    }
    for command in [&["explain", "link-7"][..], &["explain", "M000001", "link-7"]] {
        let found = done(&deployment.admin(command));
        assert!(found.contains("link-7*1") && found.contains("link-7*2"), "{found}");
        assert!(!found.contains("link-70"), "{found}");
    }
}

#[test]
fn a_story_tells_what_became_of_each_event() {
    let (deployment, _channel, _switch) = Deployment::serving(1);
    pay_and_refund(&deployment, &merchant(&deployment, 0), b"shop");
    let events =
        || admin_json(&deployment, 1, &["explain", "M000001", "order-1"])["events"].clone();
    let waiting = events();
    assert_eq!([&waiting[0]["delivery"], &waiting[1]["delivery"]], ["waiting"; 2], "{waiting}");
    run(async {
        let (mut receiver, mut frame) = (crate::events::subscribe(&deployment).await, Vec::new());
        let of_refund = loop {
            let event = Event::decode(&receiver.read().await.unwrap().1).unwrap();
            if !event.out_refund_no.is_empty() {
                break event;
            }
        };
        assert_eq!(waiting[1]["event_id"], *of_refund.event_id.to_string());
        Ack { event_id: of_refund.event_id }.encode_frame(10, &mut frame);
        receiver.write(&frame).await;
        crate::front::until("it is delivered", || events()[1]["delivery"] == "delivered").await;
    });
    let told = done(&deployment.admin(&["explain", "order-1"]));
    assert!(told.contains("The payment notification has not been delivered yet."), "{told}");
    // Among the events, and in the time line.
    assert_eq!(
        told.matches("The notification of refund back-1 was delivered.").count(),
        2,
        "{told}"
    );
    let records = done(&deployment.admin(&["explain", "--records", "order-1"]));
    assert!(records.contains(r#""taken":true"#), "{records}");
}
