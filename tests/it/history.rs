//! Payments that were evicted from memory, and the history store that holds them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use history::{DiskHistory, History, Row};
use protocol::code::{Code, OrderState, RefundState};
use protocol::message::kind;
use switch::config::Config;
use tests::gateway::{
    Gateway, Merchant, by_id, merchant, pay, signed_order, signed_pay, signed_refund,
};
use tests::{Deployment, done, wait_until};

use crate::full_disk::is_full;
use crate::http::{Caller, order};
use crate::{run, send_all, send_one};

/// The sum of a metric over all shards.
fn sum(deployment: &Deployment, metric: &str) -> u64 {
    let of_shard = |shard| deployment.labelled_metric(metric, &format!("shard=\"{shard}\""));
    (0..12).map(of_shard).sum()
}

/// Returns a site whose payment `old` is only in its history, and that payment's request.
fn with_old_payment() -> (Deployment, Merchant, Vec<u8>) {
    let deployment = Deployment::init(20);
    deployment.set("log.checkpoint_mib", 1);
    deployment.set("history.recent_mib", 0).set("history.generation_keys", 8_000);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    let old = signed_pay(&m, &pay(&m, "old", 100), 1);
    assert_eq!(send_one(&deployment, &old).state, OrderState::Paid);
    pay_until_evicted(&deployment, &m, "h");
    wait_until("its key is in a run", || has_runs(&deployment.file("data/site-1/history")));
    assert!(switch.stop().success());
    deployment.without_channel();
    (deployment, m, old)
}

/// Whether the oldest keys of a history have moved to its generations.
pub fn has_runs(history: &Path) -> bool {
    let mut files = fs::read_dir(history.join("store/generations")).into_iter().flatten().flatten();
    files.any(|file| file.file_name().to_string_lossy().starts_with("keys-0-"))
}

/// Pays until all earlier payments are in the history.
pub fn pay_until_evicted(deployment: &Deployment, m: &Merchant, prefix: &str) {
    let before = deployment.metric("checkpoints_total");
    let one = |number| signed_pay(m, &pay(m, &format!("{prefix}-{number}"), 10), number);
    let pay_all = |numbers: std::ops::Range<u64>| {
        let paid = send_all(deployment, numbers.map(one));
        assert!(paid.iter().all(|reply| reply.state == OrderState::Paid));
    };
    let mut next = 3_000;
    pay_all(2..next);
    wait_until("payments leave memory", || {
        next += 300;
        pay_all(next - 300..next);
        deployment.metric("checkpoints_total") > before + 2
    });
}

fn refund(deployment: &Deployment, m: &Merchant) {
    run(async {
        let mut gateway = Gateway::open(deployment).await;
        let reply = gateway.refund(&signed_refund(m, by_id("old"), "back", 40, 8)).await;
        assert_eq!((reply.state, reply.refunded), (RefundState::Success, 40));
    });
}

fn query(deployment: &Deployment, m: &Merchant) -> protocol::message::OrderReply {
    send_one(deployment, &signed_order(m, kind::QUERY, by_id("old"), 5))
}

#[test]
fn an_evicted_payment_is_queried_explained_and_refunded() {
    let (deployment, m, old) = with_old_payment();
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    assert!(sum(&deployment, "orders_in_memory") < sum(&deployment, "orders") / 2);
    assert_eq!(query(&deployment, &m).state, OrderState::Paid);
    let reads = deployment.metric("history_reads_total");
    assert!(reads > 0);
    let conflict = Caller::new(&deployment).send("PUT", "h-2", &order(11)).json();
    assert_eq!(conflict["existing"]["state"], "PAID", "{conflict}");
    wait_until("it came from the history", || deployment.metric("history_reads_total") > reads);
    let again = send_one(&deployment, &old);
    assert!(again.replayed && again.state == OrderState::Paid);
    let other = send_one(&deployment, &signed_pay(&m, &pay(&m, "old", 101), 7));
    assert_eq!(other.code, Code::IdempotencyConflict);
    switch.kill();

    let switch = deployment.serve();
    let explained = done(&deployment.admin(&["explain", &m.id.to_string(), "old"]));
    assert!(explained.contains("PAID"), "{explained}");
    refund(&deployment, &m);
    switch.kill();
    let _switch = deployment.serve();
    assert_eq!(query(&deployment, &m).refunded, 40);

    let reads = deployment.metric("history_reads_total");
    let by_staff = ["refund", m.id.as_str(), "h-2", "r", "--amount", "10", "--currency", "CNY"];
    assert!(done(&deployment.admin(&by_staff)).contains("is accepted"));
    assert!(deployment.metric("history_reads_total") > reads);
}

/// Adds more keys than 1 MiB of filters can hold, in a shard that the site does not have.
fn age(deployment: &Deployment) {
    let cluster = Config::load(&deployment.site_file(1)).unwrap().cluster;
    let history = DiskHistory::open(&deployment.file("data/site-1/history"), cluster).unwrap();
    let row = |sequence: u64| {
        let digest = u128::from(sequence).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        Row { sequence, digest: digest.to_be_bytes(), state: vec![0] }
    };
    history.put(99, 1, &mut (1..420_000).map(row)).unwrap();
}

pub fn assert_start_fails(deployment: &Deployment, why: &str) {
    let printed = deployment.start_switch().exits(2);
    assert!(printed.contains(why), "{printed}");
}

pub fn tables(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let (dirs, files): (Vec<_>, Vec<_>) = entries.partition(|path| path.is_dir());
    let is_table = |path: &PathBuf| path.parent().is_some_and(|dir| dir.ends_with("tables"));
    let below = dirs.iter().flat_map(|dir| tables(dir));
    files.into_iter().filter(is_table).chain(below).collect()
}

#[test]
fn a_missing_or_damaged_history_is_reported() {
    let (deployment, ..) = with_old_payment();
    let (store, aside) = (deployment.file("data/site-1/history"), deployment.file("aside"));
    fs::rename(&store, &aside).unwrap();
    assert_start_fails(&deployment, "final payments");
    let forced = tests::text(&deployment.run("recover --force-quorum --hold"));
    assert!(forced.contains("its history lacks final payments"), "{forced}");
    let data = deployment.file("data/site-1");
    let copied = deployment.configured(1, "history", &["copy", data.to_str().unwrap()]);
    assert!(tests::text(&copied).contains("it contains a log"));
    fs::remove_dir_all(&store).unwrap();
    fs::rename(&aside, &store).unwrap();

    for table in tables(&store) {
        let mut bytes = fs::read(&table).unwrap();
        let from = bytes.len() / 3;
        bytes[from..].iter_mut().take(64).for_each(|byte| *byte ^= 0x55);
        fs::write(&table, bytes).unwrap();
    }
    assert_start_fails(&deployment, "the history is damaged");
}

/// Flips a bit in the first page of the largest tables, which a start does not read. One table is
/// not enough: it may be an unfinished one that a killed process left.
pub fn damage_page(store: &Path) {
    let mut pages = tables(&store.join("store/keyspaces/1"));
    pages.sort_by_key(|table| fs::metadata(table).unwrap().len());
    for table in pages.iter().rev().take(3) {
        let mut bytes = fs::read(table).unwrap();
        bytes.iter_mut().skip(90).take(1).for_each(|byte| *byte ^= 1);
        fs::write(table, bytes).unwrap();
    }
}

/// Counts the payments in the log.
fn begun(deployment: &Deployment) -> usize {
    deployment.dump().matches("\"kind\":\"begin\"").count()
}

#[test]
fn a_payment_on_a_damaged_page_is_neither_denied_nor_charged_again() {
    let (deployment, m, _) = with_old_payment();
    // Disable scrubbing, so that a request is the first to find the damage.
    deployment.set("history.scrub_mib_s", 0);
    let payments = begun(&deployment);
    damage_page(&deployment.file("data/site-1/history"));
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();

    // This samples a few payments from each page.
    let ids: Vec<_> = (2..=payments).step_by(8).map(|number| format!("h-{number}")).collect();
    let queries = ids.iter().map(|no| signed_order(&m, kind::QUERY, by_id(no), 1));
    let mut unreadable = Vec::new();
    for (no, reply) in ids.iter().zip(send_all(&deployment, queries)) {
        match (reply.code, reply.state) {
            (Code::Ok, OrderState::Paid) => {}
            (Code::Internal, OrderState::None) => unreadable.push(no),
            _ => panic!("{no}: {reply:?}"),
        }
    }
    assert!(!unreadable.is_empty(), "no query met the damage");
    wait_until("the damage is told", || deployment.metric("history_damaged") == 1);
    let pays = unreadable.iter().map(|no| signed_pay(&m, &pay(&m, no, 10), 2));
    let again = send_all(&deployment, pays);
    assert!(again.iter().all(|reply| reply.code == Code::Internal), "{again:?}");
    assert!(switch.stop().success());
    assert_eq!(begun(&deployment), payments);
}

#[test]
fn a_full_disk_still_knows_the_payments_that_have_left_memory() {
    let (deployment, m, old) = with_old_payment();
    let faults = deployment.with_faults();
    let _running = (deployment.channel(&[]), deployment.serve());
    // Less than is used, so that the disk stays full even if the site deletes files.
    faults.disk_capacity(Some(1)).unwrap();
    wait_until("the full disk is noticed", || is_full(&deployment));
    let again = send_one(&deployment, &old);
    assert_eq!((again.code, again.state, again.replayed), (Code::Ok, OrderState::Paid, true));
    let other = send_one(&deployment, &signed_order(&m, kind::QUERY, by_id("h-2"), 2));
    assert_eq!((other.code, other.state), (Code::Ok, OrderState::Paid));
    assert!(deployment.metric("history_reads_total") >= 2, "they were in memory");
    let new = send_one(&deployment, &signed_pay(&m, &pay(&m, "new", 100), 3));
    assert_eq!(new.code, Code::StorageFull);
}

fn copy_dir(from: &Path, to: &Path) {
    drop(fs::remove_dir_all(to));
    crate::restore::copy(from, to);
}

#[test]
fn the_load_generator_uses_the_payments_of_an_earlier_run() {
    let deployment = Deployment::init(20);
    let _running = (deployment.channel(&[]), deployment.serve());
    let run = |more: &str| {
        let load = format!(
            "run --config gateway.toml --rate 200 --duration 1 --warmup 0 --run-id 7 {more}"
        );
        tests::text(&deployment.command("loadgen", &load).output().unwrap())
    };
    run("");
    let printed = run("--known 200 --mix pay=1,refund=1");
    assert!(printed.contains("refund") && !printed.contains("ORDER_NOT_FOUND"), "{printed}");
    wait_until("its own payments are new ones", || sum(&deployment, "orders") > 250);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: .ci/run long"]
    fn a_site_that_is_killed_while_it_folds_still_knows_every_order_id() {
        let (deployment, m, old) = with_old_payment();
        age(&deployment);
        deployment.set("history.filter_mib", 1).set("history.scrub_mib_s", 0);
        let check = || done(&deployment.configured(1, "check", &[]));
        assert!(check().contains("beyond 0.4 million payments"));
        let parts = || -> Vec<PathBuf> {
            let files =
                fs::read_dir(deployment.file("data/site-1/history/store/generations")).unwrap();
            let paths = files.map(|file| file.unwrap().path());
            paths.filter(|path| path.to_string_lossy().contains("/cold-keys-")).collect()
        };
        let _channel = deployment.channel(&[]);
        let switch = deployment.serve();
        pay_until_evicted(&deployment, &m, "later");
        wait_until("a fold begins", || !parts().is_empty());
        switch.kill();

        let switch = deployment.serve();
        wait_until("the fold ends", || deployment.metric("history_cold_keys") > 400_000);
        assert!(check().contains("keys have no filter"));
        assert!(send_one(&deployment, &old).replayed);
        let explained = done(&deployment.admin(&["explain", &m.id.to_string(), "h-2"]));
        assert!(explained.contains("PAID"), "{explained}");
        let pays = |prefix: &str| {
            let one = |number| signed_pay(&m, &pay(&m, &format!("{prefix}-{number}"), 11), number);
            send_all(&deployment, (2..500).map(one))
        };
        pays("h").iter().for_each(|reply| assert_eq!(reply.code, Code::IdempotencyConflict));
        let reads = deployment.metric("history_reads_total");
        assert!(pays("new").iter().all(|reply| reply.state == OrderState::Paid && !reply.replayed));
        assert!(deployment.metric("history_reads_total") >= reads + 498);
        switch.kill();

        let switch = deployment.serve();
        parts().iter().for_each(|part| fs::write(part, []).unwrap());
        assert_eq!(send_one(&deployment, &old).code, Code::Internal);
        switch.kill();
        assert_start_fails(&deployment, "the history is damaged");
    }

    #[test]
    #[ignore = "slow: .ci/run long"]
    fn a_site_alone_finds_damage_and_gets_its_history_back_from_a_copy_and_the_log() {
        let (deployment, m, old) = with_old_payment();
        let (store, copy) = (deployment.file("data/site-1/history"), deployment.file("copy"));
        let make_copy =
            || done(&deployment.configured(1, "history", &["copy", copy.to_str().unwrap()]));
        let _channel = deployment.channel(&[]);
        let switch = deployment.serve();
        wait_until("the scrub is through", || deployment.metric("history_scrubs_total") == 1);
        for after_ms in [5, 10, 20, 40, 80, 160] {
            let mut command = Command::new(tests::binaries().join("payswitch"));
            command
                .args(["history", "copy"])
                .arg(&copy)
                .arg("--config")
                .arg(deployment.site_file(1));
            let mut copying = command.stdout(Stdio::null()).spawn().unwrap();
            std::thread::sleep(Duration::from_millis(after_ms));
            copying.kill().and_then(|()| copying.wait()).unwrap();
        }
        make_copy();
        assert!(has_runs(&copy.join("history")));
        refund(&deployment, &m);
        pay_until_evicted(&deployment, &m, "later");
        switch.kill();

        damage_page(&store);
        let switch = deployment.serve();
        wait_until("the damage is found", || deployment.metric("history_damaged") == 1);
        switch.kill();

        copy_dir(&copy.join("history"), &store);
        assert_start_fails(&deployment, "is an older copy");
        make_copy();
        copy_dir(&copy.join("history"), &store);
        let _switch = deployment.serve();
        assert_eq!(query(&deployment, &m).refunded, 40);
        assert!(send_one(&deployment, &old).replayed);
    }
}
