//! A merge that fails in the background is reported.

use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use super::scrub::{blames, flip, scrubbed, tables};
use super::{CLUSTER, dir, row};
use crate::page::PAGE;
use crate::store::L0_MERGE_AT;
use crate::{DiskHistory, History, HistoryWarning};

fn put(history: &DiskHistory, sequence: u64) {
    history.put(0, 1, &mut [row(0, sequence * PAGE, 0)].into_iter()).unwrap();
}

/// A store whose merge has met damage, and its damaged tables of pages and keys.
fn stopped(dir: &Path) -> (DiskHistory, [PathBuf; 2]) {
    let history = DiskHistory::open(dir, CLUSTER).unwrap();
    // fjall may move the first tables to other levels, where no merge reads them soon.
    (0..20).for_each(|sequence| put(&history, sequence));
    let damaged = [1, 3].map(|keyspace| tables(dir, keyspace).remove(0).with_file_name("15"));
    damaged.iter().for_each(|table| flip(table, 40));
    let is_due = || history.l0_tables() >= usize::from(L0_MERGE_AT);
    (20..).take_while(|_| !is_due()).for_each(|sequence| put(&history, sequence));
    for _ in 0..6_000 {
        if !history.is_merging() {
            return (history, damaged);
        }
        sleep(Duration::from_millis(10));
    }
    panic!("no merge failed");
}

#[test]
fn a_failed_merge_is_reported_once_and_a_scrub_names_its_cause() {
    let dir = dir();
    let (history, damaged) = stopped(dir.path());
    assert_eq!(history.take_warnings(), [HistoryWarning::MergeFailed]);
    assert_eq!(history.take_warnings(), []);
    let found = scrubbed(&history);
    assert!(damaged.iter().any(|table| blames(&found, table)), "{found:?}");
    assert!(history.is_damaged());
}

#[test]
fn a_failed_merge_is_reported_even_after_a_put_restarts_it() {
    let dir = dir();
    let (history, damaged) = stopped(dir.path());
    damaged.iter().for_each(|table| flip(table, 40));
    put(&history, 1_000);
    assert!(history.is_merging());
    assert_eq!(history.take_warnings(), [HistoryWarning::MergeFailed]);
}
