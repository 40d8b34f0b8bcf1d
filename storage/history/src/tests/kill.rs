//! A process is killed in the middle of puts and merges. Every put that was reported durable
//! survives.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use super::{CLUSTER, SMALL, digest, dir, row, state};
use crate::{DiskHistory, History};

const DIR: &str = "HISTORY_TEST_DIR";
const MERGES: &str = "HISTORY_TEST_MERGES";
const FOLDS: &str = "HISTORY_TEST_ALLOWS_FOLDING";
const KILLS: u64 = 15;

/// Puts of different sizes. Each also changes payments of the one before.
fn rows(put: u64) -> std::ops::Range<u64> {
    let first = |put: u64| put * 50 + put % 7 * 5;
    first(put).saturating_sub(20)..first(put + 1)
}

/// The child process. It writes until it is killed, and prints a line after each durable put.
#[test]
fn child() {
    let Some(dir) = std::env::var_os(DIR) else { return };
    let history = Arc::new(super::open(Path::new(&dir)));
    if std::env::var(FOLDS).unwrap() == "true" {
        history.allow_folding();
    }
    if std::env::var(MERGES).unwrap() == "true" {
        let history = Arc::clone(&history);
        std::thread::spawn(move || {
            loop {
                super::merge_all(&history);
                std::thread::yield_now();
            }
        });
    }
    let done = (0..).find(|put| history.state(0, rows(*put).end - 1).unwrap().is_none()).unwrap();
    // The last put may be incomplete, so it is repeated, as the interface requires.
    for put in done.saturating_sub(1)..u64::MAX {
        history.put(0, 1, &mut rows(put).map(|sequence| row(0, sequence, put))).unwrap();
        println!("durable {put}");
    }
}

#[test]
fn killed_in_the_middle_of_puts() {
    let dir = dir();
    for kill in 0..KILLS {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "tests::kill::child", "--nocapture"])
            .env(DIR, dir.path())
            .env(MERGES, (kill >= KILLS / 3).to_string())
            .env(FOLDS, (kill >= 2 * KILLS / 3).to_string())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let mut puts = lines.filter_map(|line| line.rsplit_once("durable ")?.1.parse::<u64>().ok());
        let some = puts.by_ref().nth(3 + kill as usize).unwrap();
        // Kill the child at some point during the next put.
        std::thread::sleep(std::time::Duration::from_millis(kill * 3));
        child.kill().unwrap();
        let last = puts.last().unwrap_or(some);
        child.wait().unwrap();
        check(&DiskHistory::open_with(dir.path(), CLUSTER, SMALL).unwrap(), last);
    }
}

fn check(history: &DiskHistory, last: u64) {
    let end = rows(last).end;
    for put in 0..=last {
        for sequence in rows(put).filter(|sequence| *sequence < rows(put + 1).start) {
            let found = history.state(0, sequence).unwrap().unwrap();
            let version = u64::from_be_bytes(found[16..24].try_into().unwrap());
            assert_eq!(found, state(0, sequence, version));
            assert!(version >= put, "{sequence} is older than {put}");
            assert!(history.may_contain(&digest(0, sequence)));
            assert_eq!(history.find(&digest(0, sequence)).unwrap(), Some((0, sequence)));
        }
    }
    // Each payment counts once, however often it was put.
    let mut count = 0;
    history
        .rows(0, 0, 0, &mut |_, _| {
            count += 1;
            true
        })
        .unwrap();
    assert_eq!(history.extent(0).payments, count);
    assert!(count >= end);
}
