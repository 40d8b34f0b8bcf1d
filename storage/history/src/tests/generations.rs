//! Tests the cost of lookups in a store with generations, and that merging never hides a payment.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::damage::{copy, create_store, files, look_up_all};
use super::scrub::{blames, flip, scrubbed, tables};
use super::{CLUSTER, SMALL, digest, dir, merge_all, mix, open, row, state};
use crate::manifest::{Kind, Manifest};
use crate::sizes::Sizes;
use crate::{
    Damage, DiskHistory, GENERATION_KEYS, History, HistoryError, HistoryLoader, Row, Scrub,
};

fn put(history: &DiskHistory, sequences: Range<u64>) {
    history.put(0, 1, &mut sequences.map(|sequence| row(0, sequence, 0))).unwrap();
}

fn runs(dir: &Path) -> Vec<PathBuf> {
    let files = files(&dir.join("store/generations")).into_iter();
    files.filter(|file| !file.ends_with("manifest")).collect()
}

/// Read calls of this thread, as the kernel counts them.
pub(super) fn reads() -> f64 {
    let counts = fs::read_to_string("/proc/thread-self/io").unwrap();
    counts.lines().find_map(|line| line.strip_prefix("syscr: ")).unwrap().parse().unwrap()
}

/// Average reads for a payment's key and state, without a cache. One payment in 20 was changed.
fn reads_per_lookup(epochs: u64, in_generations: bool) -> f64 {
    const ROWS: u64 = 400;
    let (epoch_bytes, generation_keys) = (ROWS * Sizes::row_bytes(Kind::Keys), 21 * ROWS);
    let sizes = Sizes { epoch_bytes, epoch_rows: ROWS, generation_keys, cache_bytes: 0, ..SMALL };
    let dir = dir();
    let history = DiskHistory::open_with(dir.path(), CLUSTER, sizes).unwrap();
    for first in (0..epochs * ROWS).step_by(200) {
        let rows = (first.saturating_sub(200)..first).step_by(20).chain(first..first + 200);
        history.put(0, 1, &mut rows.map(|sequence| row(0, sequence, 0))).unwrap();
        if in_generations {
            merge_all(&history);
        }
    }
    let lookups: Vec<_> = (0..epochs * ROWS).step_by(13).collect();
    let before = reads();
    for &sequence in &lookups {
        assert_eq!(history.find(&digest(0, sequence)).unwrap(), Some((0, sequence)));
        assert_eq!(history.state(0, sequence).unwrap(), Some(state(0, sequence, 0)));
    }
    (reads() - before) / lookups.len() as f64
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_lookup_at_100_epochs_takes_at_most_one_read_more_than_at_5() {
    let [few, many] = [5, 100].map(|epochs| reads_per_lookup(epochs, true));
    let legacy = reads_per_lookup(100, false);
    println!("{few:.2} reads at 5 epochs, {many:.2} at 100, {legacy:.2} without generations");
    assert!(many <= few + 1.0 && many < 6.0, "{many} against {few}");
    assert!(legacy > 5.0 * many, "the count misses reads: {legacy}");
}

#[test]
fn a_false_positive_of_an_older_filter_hides_no_payment() {
    for from_the_start in [false, true] {
        let dir = dir();
        let history = open(dir.path());
        put(&history, 0..600);
        if from_the_start {
            merge_all(&history);
        }
        // No filter looks at this bit.
        let mut twin = digest(0, 7);
        twin[15] ^= 0x80;
        assert!(history.may_contain(&twin) && history.find(&twin).unwrap().is_none());
        history.put(1, 1, &mut [Row { digest: twin, ..row(1, 1, 0) }].into_iter()).unwrap();
        put(&history, 600..1200);
        let check = |history: &DiskHistory| {
            assert_eq!(history.find(&twin).unwrap(), Some((1, 1)));
            assert_eq!(history.find(&digest(0, 7)).unwrap(), Some((0, 7)));
        };
        check(&history);
        history.allow_generations();
        while history.merge_step().unwrap() {
            check(&history);
        }
        drop(history);
        check(&open(dir.path()));
    }
}

/// After a restore a payment that is sent again has another sequence.
#[test]
fn the_newest_key_of_a_digest_survives_every_merge() {
    let dir = dir();
    let history = open(dir.path());
    for round in 0..12 {
        let again = Row { digest: [0xff; 16], ..row(1, round, 0) };
        history.put(1, 1, &mut [again].into_iter()).unwrap();
        put(&history, round * 150..(round + 1) * 150);
        merge_all(&history);
        assert_eq!(history.find(&[0xff; 16]).unwrap(), Some((1, round)));
    }
}

#[test]
fn a_generation_is_written_once_and_few_runs_follow_it() {
    let dir = dir();
    let sizes = Sizes { generation_keys: 3_200, ..SMALL };
    let history = DiskHistory::open_with(dir.path(), CLUSTER, sizes).unwrap();
    let mut generations = Vec::new();
    for round in 0..100 {
        put(&history, round * 105..(round + 1) * 105);
        merge_all(&history);
        let listed = Manifest::read(&dir.path().join("store/generations")).unwrap().unwrap().runs;
        assert_eq!(runs(dir.path()).len(), listed.len());
        assert!(listed.starts_with(&generations) && listed.len() <= generations.len() + 5);
        generations = listed.into_iter().filter(|run| run.keys >= 3_200).collect();
        assert!(history.keys_index().view().unsealed.len() <= 1);
        let tables = files(&dir.path().join("store/keyspaces/3"));
        assert!(tables.len() < 10, "sealed epochs keep their space: {tables:?}");
    }
    assert_eq!(generations.len(), 3);
}

#[test]
fn no_table_is_deleted_under_a_slow_lookup() {
    let dir = dir();
    let history = open(dir.path());
    merge_all(&history);
    put(&history, 0..300);
    std::thread::scope(|scope| {
        let slow = history.keys_index().view();
        let sealing = scope.spawn(|| history.merge_step().unwrap());
        while history.keys_index().view().sealed() == slow.sealed() {
            std::thread::yield_now();
        }
        // Give a step that wrongly continues time to finish.
        std::thread::sleep(std::time::Duration::from_millis(100));
        assert!(!sealing.is_finished());
    });
}

#[test]
fn a_step_that_fails_is_repeated_and_a_failed_put_enters_no_sealed_epoch() {
    let dir = dir();
    let history = open(dir.path());
    put(&history, 0..10);
    history.allow_generations();
    history.merge_step().unwrap();
    for name in ["run.new", "manifest.new"] {
        let obstacle = dir.path().join("store/generations").join(name);
        fs::create_dir(&obstacle).unwrap();
        assert!((0..3).any(|_| history.merge_step().is_err()) && !history.is_damaged());
        fs::remove_dir(obstacle).unwrap();
    }
    merge_all(&history);
    // The next put reopens the tables, which have no key by now.
    history.put(0, 1, &mut [11, 10].map(|sequence| row(0, sequence, 0)).into_iter()).unwrap_err();
    put(&history, 10..20);
    (0..20).for_each(|n| assert_eq!(history.find(&digest(0, n)).unwrap(), Some((0, n))));
}

#[test]
fn a_scrub_names_a_damaged_run_and_passes_a_merged_one() {
    let dir = dir();
    let history = open(dir.path());
    put(&history, 0..150);
    merge_all(&history);
    let (mut slow, old) = (Scrub::default(), runs(dir.path()).remove(0));
    history.scrub(&mut slow).unwrap();
    put(&history, 0..900);
    merge_all(&history);
    assert!(!old.exists());
    while history.scrub(&mut slow).unwrap().is_some() {}
    for file in files(&dir.path().join("store/generations")) {
        for at in [5, fs::metadata(&file).unwrap().len() - 1] {
            flip(&file, at);
            assert!(blames(&scrubbed(&history), &file));
            assert!(blames(&DiskHistory::verify(dir.path(), CLUSTER), &file));
            flip(&file, at);
        }
    }
}

#[test]
fn damage_in_a_run_is_never_a_missing_payment() {
    let dir = dir();
    create_store(dir.path());
    merge_all(&open(dir.path()));
    look_up_all(dir.path()).unwrap();
    for file in files(&dir.path().join("store/generations")) {
        let bytes = fs::read(&file).unwrap();
        for at in [0, 5, bytes.len() as u64 - 1] {
            flip(&file, at);
            assert!(blames(&look_up_all(dir.path()), &file), "{} at {at}", file.display());
            flip(&file, at);
        }
        fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
        assert!(blames(&look_up_all(dir.path()), &file));
        fs::remove_file(&file).unwrap();
        assert!(blames(&look_up_all(dir.path()), &file));
        fs::write(&file, bytes).unwrap();
    }
}

#[test]
fn lost_or_older_generations_are_rejected() {
    let (dir, older) = (dir(), dir());
    let grow = |sequences| {
        let history = open(dir.path());
        put(&history, sequences);
        merge_all(&history);
    };
    grow(0..300);
    copy(dir.path(), older.path());
    grow(300..900);
    let is_rejected = || {
        let opened = DiskHistory::open(dir.path(), CLUSTER);
        matches!(opened, Err(HistoryError::Damaged(Damage::Outdated(_))))
    };
    let generations = dir.path().join("store/generations");
    fs::remove_dir_all(&generations).unwrap();
    assert!(is_rejected());
    fs::rename(older.path().join("store/generations"), generations).unwrap();
    assert!(is_rejected());
}

#[test]
fn an_early_load_writes_nothing_and_is_repeated_if_the_store_has_changed() {
    let dir = dir();
    let before_creation = HistoryLoader::start(dir.path());
    assert!(files(dir.path()).is_empty());
    let history = open(dir.path());
    put(&history, 0..300);
    merge_all(&history);
    let before_merge = HistoryLoader::start(dir.path());
    put(&history, 300..900);
    merge_all(&history);
    drop(history);
    for opening in [before_creation, before_merge, HistoryLoader::start(dir.path())] {
        let history = opening.finish(CLUSTER, GENERATION_KEYS).unwrap();
        (0..900).for_each(|n| assert_eq!(history.find(&digest(0, n)).unwrap(), Some((0, n))));
    }
}

#[test]
fn reusing_a_deleted_tables_id_is_not_damage() {
    let dir = dir();
    let history = open(dir.path());
    (0..4).for_each(|n| put(&history, n..n + 1));
    let mut slow = Scrub::default();
    history.scrub(&mut slow).unwrap();
    merge_all(&history);
    // The next put reopens the tables of keys. None is left, so their IDs start again.
    history.put(0, 1, &mut [5, 4].map(|sequence| row(0, sequence, 0)).into_iter()).unwrap_err();
    (4..8).for_each(|n| put(&history, n..n + 1));
    while history.scrub(&mut slow).unwrap().is_some() {}
    assert!(!history.is_damaged());
}

/// Sealing deletes the tables, so a key that it skipped would appear never to have been stored.
#[test]
#[ignore = "slow: .ci/run tests"]
fn sealing_turns_no_damage_into_a_missing_payment() {
    let whole = dir();
    create_store(whole.path());
    let (uncached, mut rejected) = (Sizes { cache_bytes: 0, ..SMALL }, 0);
    // Damage the tables of `late` and `keys`.
    for table in [2, 3].into_iter().flat_map(|keyspace| tables(whole.path(), keyspace)).step_by(8) {
        for at in (0..fs::metadata(&table).unwrap().len()).step_by(401) {
            let dir = dir();
            copy(whole.path(), dir.path());
            let table = dir.path().join(table.strip_prefix(whole.path()).unwrap());
            // Startup would find most of the damage in such small tables.
            let history = DiskHistory::open_with(dir.path(), CLUSTER, uncached).unwrap();
            flip(&table, at);
            history.allow_generations();
            while history.merge_step().unwrap_or(false) {}
            rejected += u32::from(history.is_damaged());
            drop(history);
            if table.exists() {
                flip(&table, at);
            }
            look_up_all(dir.path()).unwrap();
        }
    }
    assert!(rejected > 0);
}

/// Large tables have an index of several blocks, and most epochs end within a put.
#[test]
#[ignore = "slow: .ci/run tests"]
fn large_tables_are_sealed_whole_while_the_sizes_change() {
    let (dir, mut next) = (dir(), 0);
    for (round, keys) in [GENERATION_KEYS, 500_000, 16_000, 1_000_000].into_iter().enumerate() {
        let history = HistoryLoader::start(dir.path()).finish(CLUSTER, keys).unwrap();
        for rows in [40_000, 1, 7_000] {
            let changed = (0..next).step_by(50).chain(next..next + rows);
            history.put(0, 1, &mut changed.map(|sequence| row(0, sequence, next))).unwrap();
            next += rows;
            if round > 0 {
                history.allow_generations();
                (0..mix(next) % 9).for_each(|_| _ = history.merge_step().unwrap());
            }
        }
    }
    let history = HistoryLoader::start(dir.path()).finish(CLUSTER, 16_000).unwrap();
    merge_all(&history);
    assert_eq!(history.extent(0).payments, next);
    (0..next).for_each(|n| assert_eq!(history.find(&digest(0, n)).unwrap(), Some((0, n))));
    for n in (0..next - 7_000).step_by(50) {
        assert_eq!(history.state(0, n).unwrap(), Some(state(0, n, next - 7_000)));
    }
}

/// A failed put has already added its rows to the filters. The next put reopens the tables.
#[test]
fn failed_puts_beside_a_merging_thread_hide_no_payment() {
    let dir = dir();
    let history = open(dir.path());
    let check = |history: &DiskHistory, round: u64| {
        for n in round.saturating_sub(1) * 70..(round + 1) * 70 {
            assert_eq!(history.state(0, n).unwrap(), Some(state(0, n, round)));
        }
        for n in 0..(round + 1) * 70 {
            assert_eq!(history.find(&digest(0, n)).unwrap(), Some((0, n)));
        }
    };
    std::thread::scope(|scope| {
        let puts = scope.spawn(|| {
            for round in 0..40_u64 {
                let rows = round.saturating_sub(1) * 70..(round + 1) * 70;
                let mut out_of_order = rows.clone().chain([0]).map(|n| row(0, n, 99));
                history.put(0, 1, &mut out_of_order).unwrap_err();
                history.put(0, 1, &mut rows.map(|n| row(0, n, round))).unwrap();
                check(&history, round);
            }
        });
        while !puts.is_finished() {
            merge_all(&history);
            std::thread::yield_now();
        }
    });
    drop(history);
    check(&open(dir.path()), 39);
}
