//! Volumes bound the number of tables, and never hide or revert a payment.

use std::fs;

use super::cold::{damage, expected, files_matching, grow, put};
use super::conversion::content;
use super::scrub::{flip, tables};
use super::{CLUSTER, SMALL, dir, fold_all, merge_all, row};
use crate::sizes::Sizes;
use crate::{DiskHistory, History};

#[test]
fn large_puts_leave_few_tables_and_a_short_outage_needs_few_rows() {
    let dir = dir();
    let sizes = Sizes { epoch_bytes: 1 << 20, filter_bytes: u64::MAX, ..SMALL };
    let history = DiskHistory::open_with(dir.path(), CLUSTER, sizes).unwrap();
    for block in 1..=60 {
        history.put(0, block, &mut (block * 150..(block + 1) * 150).map(|n| row(0, n, 0))).unwrap();
        fold_all(&history);
        assert!(tables(dir.path(), 1).len() <= 8, "after {block} puts");
    }
    for (since, counts) in [(0, 9_000..=9_000), (30, 4_500..=5_100), (59, 150..=150)] {
        let mut count = 0;
        let mut take = |n, state: &[u8]| {
            count += 1;
            state == row(0, n, 0).state
        };
        history.rows(0, since, 0, &mut take).unwrap();
        assert!(counts.contains(&count), "{count} since {since}");
    }
}

#[test]
fn a_damaged_truncated_swapped_or_missing_volume_hides_no_payment() {
    let dir = dir();
    drop(grow(dir.path(), 0..8));
    let [pages, late] =
        ["/volumes-pages/", "/volumes-late/"].map(|text| files_matching(dir.path(), text));
    let lists = (pages.last().unwrap(), late.last().unwrap());
    for (file, other) in [(&pages[0], &pages[1]), (&late[0], &late[1]), lists] {
        damage(dir.path(), 8, file, &[fs::read(other).unwrap()]);
    }
}

/// Packing deletes the tables, so a row that it skipped would be lost.
#[test]
fn packing_stops_at_a_damaged_table() {
    for keyspace in [1, 2] {
        let (dir, uncached) = (dir(), Sizes { cache_bytes: 0, ..SMALL });
        let history = DiskHistory::open_with(dir.path(), CLUSTER, uncached).unwrap();
        (0..6).for_each(|round| put(&history, round));
        merge_all(&history);
        let table = tables(dir.path(), keyspace).remove(0);
        flip(&table, 60);
        history.allow_folding();
        while history.merge_step().unwrap_or(false) {}
        assert!(history.is_damaged());
        flip(&table, 60);
        drop(history);
        assert!(content(&grow(dir.path(), 6..9)) == expected(9));
    }
}
