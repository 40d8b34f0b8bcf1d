//! Opens data directories that released versions wrote (`tests/released`). A site raises their
//! *format level* (the version of the log's records), serves from them, and opens them again.

mod agreements;
mod cards;
mod forced;
mod keys;
mod qfpay;
mod restore;
mod sets;
mod shares;
mod shops;
mod sites;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use protocol::code::{Code, OrderState, RefundState};
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{Ack, Event, OrderRef, Subscribe, kind};
use serde_json::Value;
use switch::engine::Level;
use tests::gateway::{Gateway, Merchant, merchant, pay, signed_order, signed_pay, signed_refund};
use tests::{Deployment, done, text, wait_until};

use crate::{run, send_all, send_one};

/// The number of shards in the released data directories up to level 7.
const SHARDS: u64 = 64;

fn unpack(archive: &str, into: &Path) {
    let archive = format!("{}/released/{archive}", env!("CARGO_MANIFEST_DIR"));
    let unpacked = Command::new("tar").args(["xzf", &archive, "-C"]).arg(into).status();
    assert!(unpacked.is_ok_and(|status| status.success()), "tar unpacks {archive}");
}

/// A deployment of the current version over the data of an earlier one.
pub fn released(archive: &str) -> Deployment {
    let deployment = Deployment::init(2);
    adopt(&deployment, archive);
    deployment
}

/// Gives a new deployment an archive's data and keys. The rest stays in `released/`.
fn adopt(deployment: &Deployment, archive: &str) {
    let old = deployment.file("released");
    fs::create_dir(&old).unwrap();
    unpack(archive, &old);
    for name in ["data", "kek.key", "merchants.toml", "gateway-merchants.toml"] {
        fs::rename(old.join(name), deployment.file(name)).unwrap();
    }
    if old.join("receipt.key").exists() {
        fs::rename(old.join("receipt.key"), deployment.file("receipt.key")).unwrap();
    }
    let config: toml::Table = fs::read_to_string(old.join("site-1.toml")).unwrap().parse().unwrap();
    deployment.set("cluster", config["cluster"].as_str().unwrap());
    deployment.set("shards", config["shards"].as_integer().unwrap());
}

/// The records of this kind, from segments and archives.
fn records(deployment: &Deployment, kind: &str) -> Vec<Value> {
    let log = deployment.log_dir();
    let dump = deployment.payswitch(&["log", "dump", log.to_str().unwrap()]);
    assert!(dump.status.success(), "{}", text(&dump));
    let records = String::from_utf8(dump.stdout).unwrap();
    let records = records.lines().map(serde_json::from_str::<Value>);
    records.map(Result::unwrap).filter(|record| record["kind"] == kind).collect()
}

/// The merchant and the order ID of a `begin` record.
fn names(begin: &Value) -> (MchId, OutTradeNo) {
    let name = |key| begin[key].as_str().unwrap().as_bytes();
    (MchId::parse(name("mch_id")).unwrap(), OutTradeNo::parse(name("out_trade_no")).unwrap())
}

/// Every payment of the log, with its merchant.
fn payments(deployment: &Deployment) -> Vec<(MchId, OutTradeNo)> {
    records(deployment, "begin").iter().map(names).collect()
}

fn owner(deployment: &Deployment, mch: MchId) -> Merchant {
    (0..2).map(|at| merchant(deployment, at)).find(|merchant| merchant.id == mch).unwrap()
}

fn query_all(
    deployment: &Deployment,
    payments: &[(MchId, OutTradeNo)],
) -> BTreeMap<String, (OrderState, i64)> {
    let query = |(number, (mch, no)): (u64, &(MchId, OutTradeNo))| {
        signed_order(&owner(deployment, *mch), kind::QUERY, OrderRef::OutTradeNo(*no), number)
    };
    let replies = send_all(deployment, (1..).zip(payments).map(query));
    assert!(replies.iter().all(|reply| reply.code == Code::Ok), "{replies:?}");
    let names = payments.iter().map(|(mch, no)| format!("{mch} {no}"));
    names.zip(replies.iter().map(|reply| (reply.state, reply.refunded))).collect()
}

fn sum(deployment: &Deployment, key: &str) -> u64 {
    let status = deployment.status().unwrap();
    status["shards"].as_array().unwrap().iter().map(|shard| shard[key].as_u64().unwrap()).sum()
}

fn in_memory(deployment: &Deployment) -> u64 {
    let held =
        |shard| deployment.labelled_metric("orders_in_memory", &format!("shard=\"{shard}\""));
    (0..SHARDS).map(held).sum()
}

/// Waits until every shard of a site has raised itself.
fn wait_raised(deployment: &Deployment, site: u8) {
    wait_until("every shard is at the last release's level", || {
        let levels = deployment.of_shards(site, "level");
        !levels.is_empty() && levels.iter().all(|level| *level == u64::from(Level::FLOOR.number()))
    });
}

#[test]
fn the_configurations_of_released_versions_are_accepted() {
    for archive in ["level-1.tar.gz", "level-4.tar.gz"] {
        let deployment = released(archive);
        fs::copy(deployment.file("released/site-1.toml"), deployment.site_file(1)).unwrap();
        done(&deployment.check(1));
    }
}

#[test]
fn the_data_of_the_first_released_version_is_opened_whole_raised_and_opened_again() {
    let deployment = released("level-1.tar.gz");
    let old = payments(&deployment);
    assert_eq!(old.len(), 153);
    deployment.set("history.recent_mib", 0);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    assert_eq!(sum(&deployment, "orders"), 153);
    assert!(sum(&deployment, "checkpoint") > 0, "it starts from checkpoints");
    wait_raised(&deployment, 1);
    wait_until("what was open has ended", || sum(&deployment, "open") == 0);
    let before = query_all(&deployment, &old);
    let count = |wanted| before.values().filter(|(state, _)| *state == wanted).count();
    assert!(count(OrderState::Paid) > 100 && count(OrderState::Failed) > 0, "{before:?}");
    assert!(before.values().any(|(_, refunded)| *refunded > 0));

    let output = done(&deployment.admin(&["level", "raise"]));
    assert!(output.contains("format level 14 is in force"), "{output}");
    wait_until("old payments leave memory", || in_memory(&deployment) < 50);
    let m = merchant(&deployment, 0);
    let new = pay(&m, "new-1", 900);
    let paid = send_one(&deployment, &signed_pay(&m, &new, 1));
    assert_eq!(paid.state, OrderState::Paid);
    assert!(switch.stop().success());

    let _switch = deployment.serve();
    assert_eq!(sum(&deployment, "orders"), 154);
    assert_eq!(query_all(&deployment, &old), before, "nothing of before is told otherwise");
}

/// The data of the release that introduced the history and compressed log segments (archives).
fn with_history() -> Deployment {
    let deployment = released("level-4.tar.gz");
    // The archived payments age with the real clock, and must stay refundable.
    deployment.set("history.recent_mib", 0);
    deployment.set("engine.refund_window_h", 87_600);
    deployment
}

/// Refunds one minor unit of a payment, and returns its refunded total.
fn refund(deployment: &Deployment, (mch, no): (MchId, OutTradeNo), refund_no: &str) -> i64 {
    let request = signed_refund(&owner(deployment, mch), OrderRef::OutTradeNo(no), refund_no, 1, 1);
    run(async {
        let mut gateway = Gateway::open(deployment).await;
        loop {
            let reply = gateway.refund(&request).await;
            if reply.state != RefundState::Processing {
                assert_eq!(reply.state, RefundState::Success, "{reply:?}");
                return reply.refunded;
            }
        }
    })
}

/// The payment of the log's first refund, which is one of the oldest.
fn first_refunded(deployment: &Deployment) -> (MchId, OutTradeNo) {
    let first = records(deployment, "refund").remove(0);
    let is_its = |begin: &&Value| ["shard", "sequence"].iter().all(|key| begin[key] == first[key]);
    names(records(deployment, "begin").iter().find(is_its).unwrap())
}

#[test]
fn released_history_is_opened_whole_raised_refunded_from_and_opened_again() {
    let deployment = with_history();
    let (old, oldest) = (payments(&deployment), first_refunded(&deployment));
    let amount = |refund: &Value| refund["amount"].as_i64().unwrap();
    let refund_total: i64 = records(&deployment, "refund").iter().map(amount).sum();
    let switch = deployment.serve();
    assert_eq!((old.len(), sum(&deployment, "orders"), sum(&deployment, "open")), (458, 458, 8));
    wait_raised(&deployment, 1);
    assert!(in_memory(&deployment) < 200, "most are only in the history");
    let _channel = deployment.channel(&[]);
    wait_until("what was open has ended", || sum(&deployment, "open") == 0);
    let mut before = query_all(&deployment, &old);
    let count = |wanted| before.values().filter(|(state, _)| *state == wanted).count();
    assert!(count(OrderState::Paid) >= 402 && count(OrderState::Failed) >= 48, "{before:?}");
    assert_eq!(before.values().map(|(_, refunded)| refunded).sum::<i64>(), refund_total);

    assert!(switch.stop().success());
    let switch = deployment.serve();
    let (_, refunded) = before.get_mut(&format!("{} {}", oldest.0, oldest.1)).unwrap();
    *refunded += 1;
    assert_eq!(refund(&deployment, oldest, "after-the-rise"), *refunded);
    assert!(deployment.metric("history_reads_total") > 0, "it had left memory");
    switch.kill();

    let _switch = deployment.serve();
    assert_eq!(query_all(&deployment, &old), before, "nothing else is told otherwise");
    wait_until("the scrub is through", || deployment.metric("history_scrubs_total") > 0);
    assert_eq!(deployment.metric("history_damaged"), 0);
    pay_more_and_audit(&deployment);
}

/// Crate `history` kills a process at every step of the same conversion.
#[test]
fn released_history_converts_while_it_serves() {
    let deployment = with_history();
    let generations = deployment.file("data/site-1/history/store/generations");
    assert!(!generations.exists());
    let old = payments(&deployment);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    wait_until("what was open has ended", || sum(&deployment, "open") == 0);
    let before = query_all(&deployment, &old);
    wait_until("the history is converted", || {
        assert_eq!(query_all(&deployment, &old), before);
        switch.printed().contains("history: converted to generations")
    });
    assert!(generations.join("keys-0-1").exists());
    switch.kill();

    let _switch = deployment.serve();
    let again = |(mch, no): &(MchId, OutTradeNo)| {
        let m = owner(&deployment, *mch);
        signed_pay(&m, &pay(&m, no.as_str(), 1), 1)
    };
    let replies = send_all(&deployment, old.iter().map(again));
    assert!(replies.iter().all(|reply| reply.code == Code::IdempotencyConflict), "{replies:?}");
    assert!(deployment.metric("history_reads_total") > 250, "they were in memory");
    assert_eq!(query_all(&deployment, &old), before);
}

#[test]
fn a_recovery_raises_released_data_whose_refund_ids_are_sequential() {
    let deployment = with_history();
    let (old, oldest) = (payments(&deployment), first_refunded(&deployment));
    let printed = done(&deployment.configured(1, "recover", &["--restored", "--hold"]));
    assert!(printed.contains("The format level rises to 14"), "{printed}");
    let _channel = deployment.channel(&[]);
    let _switch = crate::restore::serve_resumed(&deployment);
    wait_raised(&deployment, 1);
    crate::restore::finish(&deployment, 1, |line| drop(done(&deployment.admin_line(line))));
    let (_, refunded) = query_all(&deployment, &old)[&format!("{} {}", oldest.0, oldest.1)];
    assert_eq!(refund(&deployment, oldest, "after-the-recovery"), refunded + 1);
    done(&deployment.verify_log(1));
}

/// Adds payments and refunds, and audits the whole log against the provider's whole ledger.
fn pay_more_and_audit(deployment: &Deployment) {
    let [dir, gateway, acks] =
        ["", "gateway.toml", "acks"].map(|name| deployment.file(name).display().to_string());
    let config = fs::read_to_string(&gateway).unwrap();
    fs::write(&gateway, config.replace("shards = 12", &format!("shards = {SHARDS}"))).unwrap();
    let load = ["--mix=pay=3,refund=1", "--rate=40", "--duration=3", "--warmup=0"];
    let ran =
        deployment.loadgen(&[&["run", "--config", &gateway, "--acks", &acks], &load[..]].concat());
    // A busy machine may make the generator late.
    assert!(matches!(ran.status.code(), Some(0 | 5)), "{}", text(&ran));
    wait_until("every payment has ended", || sum(deployment, "open") == 0);
    done(&deployment.loadgen(&["audit", &dir]));
}

#[test]
fn released_archives_are_verified_explained_and_copied_from() {
    let deployment = with_history();
    let verified = done(&deployment.verify_log(1));
    assert!(verified.contains("archived segments 2"), "{verified}");
    let (mch, no) = first_refunded(&deployment);
    let old = payments(&deployment);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let explained = done(&deployment.admin(&["explain", mch.as_str(), no.as_str()]));
    let first = records(&deployment, "refund").remove(0);
    assert!(explained.contains(first["out_refund_no"].as_str().unwrap()), "{explained}");
    wait_until("what was open has ended", || sum(&deployment, "open") == 0);
    let before = query_all(&deployment, &old);
    assert!(switch.stop().success());

    // A copy is made of the log alone, so it has the oldest payments from the archives.
    let (copy, history) = (deployment.file("copy"), deployment.file("data/site-1/history"));
    done(&deployment.configured(1, "history", &["copy", copy.to_str().unwrap()]));
    fs::remove_dir_all(&history).unwrap();
    fs::rename(copy.join("history"), history).unwrap();
    let _switch = deployment.serve();
    assert_eq!(query_all(&deployment, &old), before);
}

#[test]
fn events_that_a_release_could_not_deliver_arrive_after_the_level_rises() {
    let deployment = with_history();
    let begun = records(&deployment, "begin");
    let wanted = begun.iter().filter(|begin| begin["notify"] == true);
    let mut due: BTreeSet<String> = wanted.map(|begin| names(begin).1.to_string()).collect();
    let _switch = deployment.serve();
    assert_eq!((due.len(), sum(&deployment, "events")), (9, 9));
    run(async {
        let (mut receiver, mut frame) = (Gateway::open(&deployment).await, Vec::new());
        Subscribe.encode_frame(9, &mut frame);
        receiver.write(&frame).await;
        receiver.read().await.unwrap();
        while !due.is_empty() {
            let (_, body) = receiver.read().await.unwrap();
            let event = Event::decode(&body).unwrap();
            due.remove(event.out_trade_no.as_str());
            frame.clear();
            Ack { event_id: event.event_id }.encode_frame(10, &mut frame);
            receiver.write(&frame).await;
        }
        crate::gateways::until("all were taken", || sum(&deployment, "events") == 0).await;
    });
}
