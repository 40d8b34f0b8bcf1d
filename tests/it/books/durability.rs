//! How a site keeps its books: through kills, upgrades, restores and trouble with their disk.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use books::{BookRecord, Books, Filter, Kind, ListQuery, LiveState, State};
use protocol::code::{OrderState, RefundState};
use protocol::message::{Pay, Tags};
use serde_json::Value;
use tests::cluster::Cluster;
use tests::gateway::{Gateway, by_id, merchant, pay, signed_pay, signed_refund};
use tests::{Deployment, Process, done, wait_until};

use crate::released::released;
use crate::{run, send_one};

/// Returns the book records in a directory, oldest first.
fn read_books(dir: &Path) -> Vec<BookRecord> {
    Books::open(dir).unwrap().view(LiveState::default()).all(&Filter::default()).unwrap()
}

/// Returns each record's order ID and net amount.
fn nets(records: &[BookRecord]) -> Vec<(&str, i64)> {
    records.iter().map(|record| (record.out_trade_no.as_str(), record.net)).collect()
}

pub(super) fn paid(deployment: &Deployment, order_id: &str, amount: i64) {
    let m = merchant(deployment, 0);
    let tags = Tags { count: 1, encoded: b"\x05store\x0a%E9%97%A87" };
    let order = Pay { tags, ..pay(&m, order_id, amount) };
    let reply = send_one(deployment, &signed_pay(&m, &order, 1));
    assert_eq!(reply.state, OrderState::Paid, "{reply:?}");
}

pub(super) fn refunded(deployment: &Deployment, order_id: &str, amount: i64) {
    let refund = signed_refund(&merchant(deployment, 0), by_id(order_id), "r-1", amount, 1);
    let state = || run(async { Gateway::open(deployment).await.refund(&refund).await.state });
    wait_until("the refund has succeeded", || state() == RefundState::Success);
}

/// Waits until a site has booked all that is final now.
pub(crate) fn wait_booked(deployment: &Deployment, site: u8) {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    wait_until("the books are complete", || {
        deployment.site_status(site).is_ok_and(|it| it["books"]["as_of"].as_u64() > Some(now_ms))
    });
}

/// Stops the site when its books are complete.
fn stop(deployment: &Deployment, switch: Process) {
    wait_booked(deployment, 1);
    assert!(switch.stop().success());
}

pub(crate) fn is_raised(deployment: &Deployment, alarm: &str) -> bool {
    let status = deployment.status().unwrap();
    status["alarms"].as_array().into_iter().flatten().any(|raised| raised["name"] == alarm)
}

#[test]
fn every_record_is_booked_once_with_its_tags_through_kills_and_stops() {
    let (deployment, _channel, switch) = Deployment::serving(2);
    let dir = deployment.file("data/site-1/books");
    paid(&deployment, "first", 100);
    switch.kill();
    let switch = deployment.serve();
    paid(&deployment, "second", 200);
    stop(&deployment, switch);
    assert_eq!(nets(&read_books(&dir)), [("first", 100), ("second", 200)]);
    assert!(dir.join("state/stopped.json").exists());

    let switch = deployment.serve();
    refunded(&deployment, "first", 30);
    done(&deployment.admin(&["merchant", "suspend", "M000002", "--note", "工单-7"]));
    wait_booked(&deployment, 1);
    assert!(!dir.join("state/stopped.json").exists());
    let status = done(&deployment.admin(&["status"]));
    assert!(status.contains("books: current, complete up to 20"), "{status}");
    switch.kill();
    stop(&deployment, deployment.serve());

    let all = read_books(&dir);
    assert_eq!(nets(&all), [("first", 100), ("second", 200), ("first", -30)]);
    for record in &all {
        assert_eq!(record.tags.as_ref().unwrap().as_json(), r#"{"store":"门7"}"#);
        assert!(
            record.block.is_some() && record.channel == Some(1) && record.channel_ref.is_some()
        );
    }
    let months = fs::read_dir(dir.join("changes")).unwrap();
    let changes: String =
        months.map(|it| fs::read_to_string(it.unwrap().path()).unwrap()).collect();
    assert_eq!(changes.matches("工单-7").count(), 1, "{changes}");
    assert_eq!(changes.matches(r#""kind":"merchant""#).count(), 2, "{changes}");
}

#[test]
fn all_sites_derive_the_same_records() {
    let mut cluster = Cluster::init(3, 2);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    paid(&cluster.deployment, "before", 100);
    cluster.kill(3);
    paid(&cluster.deployment, "meanwhile", 200);
    refunded(&cluster.deployment, "before", 100);
    cluster.bring_up(3);
    cluster.sites().for_each(|site| wait_booked(&cluster.deployment, site));
    cluster.sites().for_each(|site| cluster.stop(site));
    let all = [1, 2, 3]
        .map(|site| read_books(&cluster.deployment.file(&format!("data/site-{site}/books"))));
    assert_eq!(nets(&all[0]), [("before", 100), ("meanwhile", 200), ("before", -100)]);
    assert!(all[1] == all[0] && all[2] == all[0], "{all:?}");
}

/// Returns the log's number of payments and their net amount, from its dump alone.
fn money_of_the_log(deployment: &Deployment) -> (usize, i64) {
    let dump = deployment.payswitch(&["log", "dump", deployment.log_dir().to_str().unwrap()]);
    assert!(dump.status.success());
    let records = dump.stdout.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let (mut begun, mut paid, mut net) = (BTreeMap::new(), Vec::new(), 0);
    for record in records.map(|line| serde_json::from_slice::<Value>(line).unwrap()) {
        let [shard, sequence, ordinal] =
            ["shard", "sequence", "ordinal"].map(|key| record[key].as_u64());
        let key = (shard, sequence, ordinal);
        match record["kind"].as_str() {
            Some("begin" | "refund") => drop(begun.insert(key, record["amount"].as_i64().unwrap())),
            Some("end") if record["order_state"] == "PAID" => {
                paid.push((shard, sequence));
                net += begun[&key];
            }
            Some("refund_end")
                if record["ending"] == "succeeded" && paid.contains(&(shard, sequence)) =>
            {
                net -= begun[&key];
            }
            _ => {}
        }
    }
    (begun.keys().filter(|(.., ordinal)| ordinal.is_none()).count(), net)
}

/// Lets the open payments in a release's data finish, and returns the site's book records.
fn books_of_release(deployment: &Deployment) -> Vec<BookRecord> {
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    wait_until("what was open has ended", || {
        deployment.status().unwrap()["shards"].as_array().unwrap().iter().all(|it| it["open"] == 0)
    });
    stop(deployment, switch);
    let records = read_books(&deployment.file("data/site-1/books"));
    let payments = records.iter().filter(|record| record.kind == Kind::Payment).count();
    assert!(records.iter().all(|record| record.tags.is_some()), "the log is whole");
    assert_eq!(
        (payments, records.iter().map(|record| record.net).sum()),
        money_of_the_log(deployment)
    );
    records
}

#[test]
fn the_first_released_data_gets_complete_books() {
    let records = books_of_release(&released("level-1.tar.gz"));
    assert!(records.iter().any(|it| it.state == State::Success) && records.len() > 153);
}

#[test]
fn released_data_gets_complete_books_and_reports_tags_lost_with_its_archives() {
    let deployment = released("level-4.tar.gz");
    let whole = books_of_release(&deployment);

    let dir = deployment.file("data/site-1/books");
    fs::remove_dir_all(&dir).unwrap();
    let files = fs::read_dir(deployment.log_dir()).unwrap().map(|entry| entry.unwrap().path());
    let archives = files.filter(|path| path.extension().is_some_and(|ending| ending == "zst"));
    assert!(archives.map(|path| fs::remove_file(path).unwrap()).count() >= 2);
    deployment.without_channel();
    stop(&deployment, deployment.serve());
    let filled = read_books(&dir);
    let money = |records: &[BookRecord]| -> Vec<_> {
        records.iter().map(|it| BookRecord { tags: None, block: None, ..it.clone() }).collect()
    };
    assert!(money(&filled) == money(&whole), "{} lines of {}", filled.len(), whole.len());
    let unknown = filled.iter().filter(|it| it.tags.is_none()).count();
    assert!((100..filled.len()).contains(&unknown), "{unknown}");
    let view = Books::open(&dir).unwrap().view(LiveState::default());
    let all = ListQuery { limit: 1_000, ..ListQuery::of(Filter::default()) };
    assert!(view.page(&all, None).unwrap().tags_missing);
    let day = filled.iter().find(|it| it.tags.is_none()).unwrap().day().to_string();
    let export = ["books", "export", "--tag", "store=7", "--day", &day, "--dir"];
    let output = deployment.payswitch(&[&export[..], &[dir.to_str().unwrap()]].concat());
    assert!(!output.status.success() && tests::text(&output).contains("tags are unknown"));

    let _switch = deployment.serve();
    wait_booked(&deployment, 1);
    let output = deployment.run(&export[..6].join(" "));
    assert!(
        tests::text(&output).contains("tags are unknown"),
        "an error, not an abort: {output:?}"
    );
}

#[test]
fn books_that_have_stopped_or_are_short_of_disk_raise_an_alarm_and_catch_up() {
    let deployment = Deployment::init(2);
    deployment.edit("[books]", "[books]\ndir = \"books\"");
    let (dir, faults) = (deployment.file("books"), deployment.with_faults());
    fs::write(&dir, "a file in the directory's place").unwrap();
    let _channel = deployment.channel(&[]);
    let mut command = deployment.site_command(1);
    command.env("PAYSWITCH_FAULT_DIR", &dir);
    let switch =
        deployment.ready(Process::start("payswitch serve", command, &deployment.file("out")));
    wait_until("the alarm is raised", || is_raised(&deployment, "BooksStopped"));
    paid(&deployment, "stopped", 100);
    assert!(done(&deployment.admin(&["status"])).contains("books: stopped ("));

    // The books must write successfully before they report that they have resumed.
    faults.disk_capacity(Some(1)).unwrap();
    fs::remove_file(&dir).unwrap();
    wait_until("the alarm is raised", || is_raised(&deployment, "BooksShortOfDisk"));
    paid(&deployment, "short", 200);
    assert_eq!(read_books(&dir), []);

    faults.disk_capacity(None).unwrap();
    let alarms = ["BooksStopped", "BooksShortOfDisk"];
    wait_until("the alarms end", || !alarms.iter().any(|alarm| is_raised(&deployment, alarm)));
    stop(&deployment, switch);
    assert_eq!(nets(&read_books(&dir)), [("stopped", 100), ("short", 200)]);
}

#[test]
fn books_whose_disk_hangs_raise_an_alarm_and_hold_up_no_payment() {
    let deployment = Deployment::init(2);
    let dir = deployment.file("data/site-1/books");
    fs::create_dir_all(dir.join("state")).unwrap();
    // Reading a pipe blocks until somebody writes to it.
    let pipe = dir.join("state/s000");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    paid(&deployment, "early", 100);
    wait_until("the alarm is raised", || {
        std::thread::sleep(Duration::from_millis(500));
        is_raised(&deployment, "BooksBehind")
    });
    let alarms = deployment.status().unwrap()["alarms"].to_string();
    let command = format!("curl -sS {}/metrics", deployment.admin_address(1));
    assert!(alarms.contains(&command), "{alarms}");
    paid(&deployment, "late", 200);
    assert_eq!(deployment.metric("books_lines_total"), 0);
    fs::write(&pipe, "no state").unwrap();
    wait_until("the alarm ends", || !is_raised(&deployment, "BooksBehind"));
    stop(&deployment, switch);
    assert_eq!(nets(&read_books(&dir)), [("early", 100), ("late", 200)]);
}

#[test]
fn books_that_survive_a_restore_report_what_it_lost() {
    let deployment = Deployment::init(2);
    deployment.edit("[books]", "[books]\ndir = \"books\"");
    let [dir, data, backup] = ["books", "data/site-1", "backup"].map(|name| deployment.file(name));
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    paid(&deployment, "kept", 100);
    stop(&deployment, switch);
    assert!(Command::new("cp").arg("-a").args([&data, &backup]).status().unwrap().success());
    let switch = deployment.serve();
    paid(&deployment, "lost", 200);
    refunded(&deployment, "kept", 30);
    stop(&deployment, switch);

    fs::remove_dir_all(&data).unwrap();
    fs::rename(&backup, &data).unwrap();
    done(&deployment.configured(1, "recover", &["--restored", "--hold"]));
    let switch = crate::restore::serve_resumed(&deployment);
    paid(&deployment, "new", 300);
    wait_until("the alarm is raised", || is_raised(&deployment, "BooksLost"));
    wait_booked(&deployment, 1);
    let shelved = deployment.file("shelved");
    fs::create_dir(&shelved).unwrap();
    let mut labels = fs::read_dir(dir.join("lost")).unwrap();
    fs::rename(labels.next().unwrap().unwrap().path(), shelved.join("lines")).unwrap();
    wait_until("the alarm ends", || !is_raised(&deployment, "BooksLost"));
    stop(&deployment, switch);
    assert_eq!(nets(&read_books(&shelved)), [("lost", 200), ("kept", -30)]);
    assert_eq!(nets(&read_books(&dir)), [("kept", 100), ("new", 300)]);
}
