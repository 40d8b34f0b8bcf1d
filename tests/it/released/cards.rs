//! The data of the release that brought books and card channels.

use std::fs;

use protocol::code::OrderState;
use serde_json::Value;
use tests::{Deployment, Process, done, wait_until};

use super::{first_refunded, in_memory, payments, query_all, refund, released, sum, wait_raised};
use crate::books::durability::wait_booked;
use crate::history::assert_start_fails;

/// The UTC day on which the data was made.
const DAY: &str = "2026-12-28";
/// Purchases that the acquirer had received when the site was killed.
const OPEN: usize = 8;

/// The released data under the released configuration, moved to the deployment's ports.
fn with_cards() -> Deployment {
    let deployment = released("level-7.tar.gz");
    let config = fs::read_to_string(deployment.file("released/site-1.toml")).unwrap();
    let ports = format!("127.0.0.1:{}", deployment.port_base() / 100);
    fs::write(deployment.site_file(1), config.replace("127.0.0.1:275", &ports)).unwrap();
    // The archived payments age with the real clock, and must stay refundable.
    deployment.set("engine.refund_window_h", 87_600);
    let (host, listen) = (deployment.file("iso8583.toml"), format!("--listen={ports}40"));
    let config = format!("--config={}", host.display());
    done(&deployment.loadgen(&["channel", &config, "--init=iso8583", &listen]));
    done(&deployment.check(1));
    deployment
}

fn acquirer(deployment: &Deployment) -> Process {
    let config = format!("--config={}", deployment.file("iso8583.toml").display());
    deployment.loadgen_ready("iso8583.out", &["channel", &config])
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn file_lines(deployment: &Deployment, name: &str) -> Vec<Value> {
    json_lines(&fs::read_to_string(deployment.file(name)).unwrap())
}

fn exported(deployment: &Deployment, filter: &[&str]) -> Vec<Value> {
    wait_booked(deployment, 1);
    let args = [&["export", "--format=jsonl"], filter].concat();
    json_lines(&done(&deployment.configured(1, "books", &args)))
}

/// Compares the books with the release's own export. Later versions may add fields.
fn assert_books_are_whole(deployment: &Deployment) {
    let old = file_lines(deployment, "released/books.jsonl");
    assert!(old.len() == 457 && old.iter().any(|line| line["tags"]["store"] == "门7"));
    let end = old.iter().map(|line| line["at"].as_u64()).max().unwrap();
    let mut now = exported(deployment, &["--day", DAY]);
    now.retain(|line| line["at"].as_u64() <= end);
    assert_eq!(now.len(), old.len());
    for line in &old {
        let fields = line.as_object().unwrap();
        let is_same = |new: &Value| fields.iter().all(|(key, value)| new[key] == *value);
        assert!(now.iter().any(is_same), "{line}");
    }
}

#[test]
fn released_books_and_card_payments_are_opened_whole_raised_and_refunded_from() {
    let deployment = with_cards();
    let (old, oldest) = (payments(&deployment), first_refunded(&deployment));
    let ledger = || file_lines(&deployment, "data/channel/iso8583.jsonl");
    let bookings = ledger().len();
    let switch = deployment.serve();
    assert_eq!((old.len(), sum(&deployment, "orders")), (366, 366));
    assert_eq!(sum(&deployment, "open"), OPEN as u64);
    assert!(in_memory(&deployment) < 150, "most are only in the history");
    assert_books_are_whole(&deployment);

    // The open purchases keep their trace numbers through the rise of the format level and a crash.
    wait_raised(&deployment, 1);
    switch.kill();
    let (_acquirer, switch) = (acquirer(&deployment), deployment.serve());
    wait_until("the open purchases are reversed", || sum(&deployment, "open") == 0);
    let mut before = query_all(&deployment, &old);
    assert_eq!(before.values().filter(|(state, _)| *state == OrderState::Paid).count(), 328);
    let (_, refunded) = before.get_mut(&format!("{} {}", oldest.0, oldest.1)).unwrap();
    *refunded += 1;
    assert_eq!(refund(&deployment, oldest, "after-the-rise"), *refunded);
    assert!(switch.stop().success());

    // The acquirer has matched each message to a purchase that the release sent.
    let new = ledger().split_off(bookings);
    let count = |did: &str| new.iter().filter(|entry| entry["did"] == did).count();
    assert!(count("reversed") >= OPEN && count("approved") == 1, "{new:?}");
    assert_eq!(count("reversed") + 1, new.len(), "{new:?}");

    let _switch = deployment.serve();
    assert_eq!(query_all(&deployment, &old), before);
    assert_books_are_whole(&deployment);
    assert_eq!(exported(&deployment, &["--out-refund-no=after-the-rise"]).len(), 1);
    // The books continue the release's. Books rebuilt from the history would lack `block` and
    // `tags`.
    let all = exported(&deployment, &["--from", DAY, "--kind=payment"]);
    assert_eq!(all.len(), old.len());
    assert!(all.iter().all(|line| line["block"].is_u64() && line["tags"].is_object()));
    let verified = deployment.configured(1, "books", &["verify"]);
    assert!(done(&verified).contains(" 0 problems.\n"), "{verified:?}");
}

#[test]
fn a_released_history_with_older_keys_is_damaged() {
    let deployment = with_cards();
    let [history, whole, empty] =
        ["data/site-1/history", "whole", "empty"].map(|dir| deployment.file(dir));
    // A start without a history leaves an empty one.
    fs::rename(&history, &whole).unwrap();
    assert_start_fails(&deployment, "lacks final payments");
    fs::rename(&history, &empty).unwrap();
    fs::rename(whole, &history).unwrap();
    let keys = history.join("store/keyspaces/3");
    fs::remove_dir_all(&keys).unwrap();
    fs::rename(empty.join("store/keyspaces/3"), keys).unwrap();
    assert_start_fails(&deployment, "its keys are older than the rest");
}
