//! Lookup by any ID, a payment's story, and the list of merchants.

use std::fs;

use protocol::channel::{charge_number, order_digest};
use protocol::code::{OrderState, RefundState};
use protocol::id::OutTradeNo;
use protocol::message::{Ack, Event, Pay, Tags};
use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::gateway::{Gateway, Merchant, by_id, merchant, now_ms, pay, signed_pay, signed_refund};
use tests::{Deployment, done, json_of, text, wait_for, wait_until};

use crate::history::pay_until_evicted;
use crate::{run, send_all, send_one};

/// The tag `store=7` in its wire encoding.
const TAGS: Tags<'static> = Tags { count: 1, encoded: b"\x05store\x017" };

/// A payment's IDs, each with its kind. They come from the gateway's replies and the log.
struct PaymentIds {
    transaction_id: String,
    all: Vec<(&'static str, String)>,
}

/// Pays 12.50 CNY as `order-1` with a tag, and refunds 2.50 CNY as `back-1`.
fn pay_and_refund(deployment: &Deployment, m: &Merchant, notify: &'static [u8]) -> PaymentIds {
    let order = Pay { tags: TAGS, notify, ..pay(m, "order-1", 1250) };
    let paid = send_one(deployment, &signed_pay(m, &order, 1));
    assert_eq!(paid.state, OrderState::Paid);
    let refunded = run(async {
        let mut gateway = Gateway::open(deployment).await;
        gateway.refund(&signed_refund(m, by_id("order-1"), "back-1", 250, 2)).await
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
    PaymentIds { transaction_id, all }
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

fn is_found_by_each(deployment: &Deployment, site: u8, ids: &PaymentIds) {
    for (kind, id) in &ids.all {
        let found = admin_json(deployment, site, &["explain", id]);
        let hits = found["hits"].as_array().unwrap();
        assert_eq!((hits.len(), &hits[0]["by"]), (1, &json!(kind)), "site {site}: {found}");
        assert_eq!((&hits[0]["state"], &hits[0]["amount"]), (&json!("PAID"), &json!(1250)));
        let story = &found["story"];
        assert_eq!(story["transaction_id"], *ids.transaction_id, "{found}");
        assert_eq!(
            story["texts"],
            json!([{ "kind": "tag", "of": "store", "text": "7" }]),
            "{found}"
        );
        assert_eq!(story["attempts"][0]["charge_no"], *ids.all[2].1, "{found}");
        assert_eq!(story["refunds"][0]["refund_no"], *ids.all[3].1, "{found}");
        assert!(!found.to_string().contains("tok_test"), "the payer's token: {found}");
    }
}

/// Returns the output of an admin command that must exit with 1.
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
fn every_site_finds_a_payment_by_each_of_its_ids() {
    let mut cluster = Cluster::init(3, 30);
    without_books(&cluster.deployment, 3);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let deployment = &cluster.deployment;
    let [m, other] = [0, 1].map(|at| merchant(deployment, at));
    let ids = pay_and_refund(deployment, &m, b"");
    cluster.sites().for_each(|site| is_found_by_each(deployment, site, &ids));

    // Two merchants have used the same order ID.
    assert_eq!(
        send_one(deployment, &signed_pay(&other, &pay(&other, "order-1", 7), 3)).state,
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
    missed(deployment, 2, &["explain", "M000002", &ids.transaction_id]);

    let (id, charge_no) = (&ids.transaction_id, &ids.all[2].1);
    let wide: String = id.chars().filter_map(|it| char::from_u32(u32::from(it) + 0xfee0)).collect();
    let pasted: [&[&str]; 5] = [
        &[&format!("`{charge_no}\t")],
        &[&charge_no.to_lowercase()],
        &[&id[..9], &id[9..]],
        &[&format!("单号：{wide}")],
        &["“M000001  order-1”"],
    ];
    for args in pasted {
        let shown = cluster.admin(3, &[&["explain"], args].concat());
        assert!(
            shown.contains(&format!("M000001, order order-1 (transaction {id}")),
            "{args:?}: {shown}"
        );
    }
    assert!(cluster.admin(3, &["explain", "M000007"]).starts_with("M000007 is a merchant ID."));
    assert!(missed(deployment, 3, &["explain", "4.2E+27"]).contains("spreadsheet"));
    deployment.wait_booked(1, now_ms());
    for site in [1, 3] {
        // A search is incomplete while the books lag by 10 s, or another site's need 2 s to
        // respond.
        let printed = wait_for("a complete search", || {
            let printed = missed(deployment, site, &["explain", "4200001234"]);
            (!printed.contains("is incomplete")).then_some(printed)
        });
        assert!(
            printed.contains("Found no payment or refund") && printed.contains("the books from 20"),
            "{printed}"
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
fn an_evicted_payment_is_found_and_explained_without_its_log() {
    let deployment = Deployment::init(1);
    deployment.set("log.keep_mib", 1).set("log.checkpoint_mib", 1);
    deployment.set("history.recent_mib", 0);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    let mut ids = pay_and_refund(&deployment, &m, b"");
    ids.all.push(("out_trade_no", "order-1".to_owned()));
    pay_until_evicted(&deployment, &m, "later");
    // A story brings its payment back into memory, where the newest 4,096 are searched too.
    send_all(&deployment, (0..1_000).map(|at| signed_pay(&m, &pay(&m, &format!("n-{at}"), 1), at)));
    let first = deployment.log_dir().join(format!("{:016x}.wal", 1));
    wait_until("the first segment is archived", || !first.exists());
    deployment.wait_booked(1, now_ms());
    is_found_by_each(&deployment, 1, &ids);
    assert!(switch.stop().success());

    for file in fs::read_dir(deployment.log_dir()).unwrap().map(|entry| entry.unwrap().path()) {
        if file.to_string_lossy().ends_with(".wal.zst") {
            fs::remove_file(file).unwrap();
        }
    }
    let switch = deployment.serve();
    deployment.wait_booked(1, now_ms());
    is_found_by_each(&deployment, 1, &ids);
    let shown = done(&deployment.admin(&["explain", "back-1"]));
    for part in ["older records were deleted", "tag store: 7", "attempt 1: ", "refund back-1: "] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert!(switch.stop().success());

    // Our own IDs need no books. For other IDs, the site reports an incomplete search.
    without_books(&deployment, 1);
    let _switch = deployment.serve();
    for (_, id) in &ids.all[1..4] {
        let shown = done(&deployment.admin(&["explain", id]));
        assert!(
            shown.contains("The payer paid 12.50") && shown.contains("tags are unknown"),
            "{shown}"
        );
    }
    let printed = missed(&deployment, 1, &["explain", "back-1"]);
    assert!(
        printed.contains("incomplete") && printed.contains("books were not searched"),
        "{printed}"
    );
    let printed = missed(&deployment, 1, &["explain", "M000001", "never"]);
    assert!(printed.contains("Merchant M000001 has no order never."), "{printed}");
}

#[test]
fn the_id_of_a_link_finds_its_tries() {
    let (deployment, _channel, _switch) = Deployment::serving(1);
    let m = merchant(&deployment, 0);
    for (id, nonce) in [("link-7*1", 1), ("link-7*2", 2), ("link-70*1", 3)] {
        send_one(&deployment, &signed_pay(&m, &pay(&m, id, 1250), nonce));
    }
    for command in [&["explain", "link-7"][..], &["explain", "M000001", "link-7"]] {
        let found = done(&deployment.admin(command));
        assert!(found.contains("link-7*1") && found.contains("link-7*2"), "{found}");
        assert!(!found.contains("link-70"), "{found}");
    }
}

#[test]
fn a_story_shows_each_events_delivery() {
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
        crate::gateways::until("it is delivered", || events()[1]["delivery"] == "delivered").await;
    });
    let shown = done(&deployment.admin(&["explain", "order-1"]));
    assert!(shown.contains("The payment notification has not been delivered yet."), "{shown}");
    // The sentence appears among the events and in the timeline.
    assert_eq!(
        shown.matches("The notification of refund back-1 was delivered.").count(),
        2,
        "{shown}"
    );
    let records = done(&deployment.admin(&["explain", "--records", "order-1"]));
    assert!(records.contains(r#""taken":true"#), "{records}");
}
