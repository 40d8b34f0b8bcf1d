//! With a cold run, memory is bounded and no used order ID ever looks new.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};

use super::conversion::{POINTS_LEFT, content, payment};
use super::damage::{copy, files};
use super::generations::reads;
use super::scrub::{blames, flip};
use super::{CLUSTER, SMALL, digest, dir, fold_all, merge_all, open};
use crate::cold::PARTS;
use crate::manifest::{Kind, Part};
use crate::run::{Run, RunWriter, entry};
use crate::sizes::Sizes;
use crate::{DiskHistory, History, HistoryError, Row};

const DIR: &str = "HISTORY_TEST_FOLDS";
const POINT: &str = "HISTORY_TEST_CRASH_POINT";
/// The number of new payments per round.
const ROUND: u64 = 150;

/// A round adds payments to one of two shards, and changes those of that shard's previous round.
fn rows(round: u8) -> (u16, impl Iterator<Item = Row>) {
    let (shard, first) = (u16::from(round % 2), u64::from(round / 2) * ROUND);
    let sequences = first.saturating_sub(ROUND - 10)..first + ROUND;
    let row = move |sequence| {
        let mut row = payment(shard, sequence, round);
        row.state.resize(if sequence < first { 90 } else { 18 }, 0);
        row
    };
    (shard, sequences.map(row))
}

pub(super) fn put(history: &DiskHistory, round: u8) {
    let ((shard, mut rows), block) = (rows(round), u64::from(round) + 1);
    history.put(shard, block, &mut rows).unwrap();
    history.cover(shard, block).unwrap();
}

pub(super) fn expected(rounds: u8) -> BTreeMap<(u16, u64), Vec<u8>> {
    let mut all = BTreeMap::new();
    for (shard, rows) in (0..rounds).map(rows) {
        all.extend(rows.map(|row| ((shard, row.sequence), row.state)));
    }
    all
}

pub(super) fn grow(dir: &Path, rounds: Range<u8>) -> DiskHistory {
    let history = open(dir);
    for round in rounds {
        fold_all(&history);
        put(&history, round);
    }
    fold_all(&history);
    history
}

/// The files whose path contains a text.
pub(super) fn files_matching(dir: &Path, text: &str) -> Vec<PathBuf> {
    files(dir).into_iter().filter(|file| file.to_string_lossy().contains(text)).collect()
}

/// Looks up every payment. Errors are fine, wrong results are not.
fn look_up(history: &DiskHistory, rounds: u8) -> Result<(), HistoryError> {
    let mut result = Ok(());
    for ((shard, sequence), state) in expected(rounds) {
        let digest = digest(shard, sequence);
        assert!(history.may_contain(&digest));
        let key = history.find(&digest).map(|found| assert_eq!(found, Some((shard, sequence))));
        let row = history.state(shard, sequence).map(|found| assert_eq!(found, Some(state)));
        result = result.and(key).and(row);
    }
    result
}

/// Applies each kind of damage to a file, both before startup and while the store is open.
pub(super) fn damage(dir: &Path, rounds: u8, file: &Path, others: &[Vec<u8>]) {
    let intact = fs::read(file).unwrap();
    let flipped = [0, intact.len() / 2, intact.len() - 1].map(|at| {
        let mut bytes = intact.clone();
        bytes[at] ^= 1;
        bytes
    });
    let cut = [0, intact.len() - 1].map(|length| intact[..length].to_vec());
    let restart = || look_up(&DiskHistory::open_with(dir, CLUSTER, SMALL)?, rounds);
    for bytes in flipped.iter().chain(&cut).chain(others).chain([&vec![0; intact.len()]]) {
        let history = open(dir);
        fs::write(file, bytes).unwrap();
        assert_eq!(look_up(&history, rounds).is_err(), history.is_damaged());
        drop(history);
        let found = restart();
        // No lookup reads rows that have been replaced.
        assert!(blames(&found, file) || found.is_ok() && bytes.len() == intact.len(), "{found:?}");
        assert!(blames(&DiskHistory::verify(dir, CLUSTER), file));
        fs::write(file, &intact).unwrap();
    }
    fs::remove_file(file).unwrap();
    assert!(blames(&DiskHistory::open_with(dir, CLUSTER, SMALL), file));
    fs::write(file, intact).unwrap();
}

#[test]
fn filters_stay_within_the_limit_at_any_age() {
    let dir = dir();
    for round in (0..40).step_by(5) {
        let status = grow(dir.path(), round..round + 5).status().unwrap();
        // Each keyspace also has an open epoch, and the fences of its cold run.
        assert!(status.filter_bytes <= SMALL.filter_bytes + 1_000, "{status:?}");
        assert_eq!((status.backlog_keys, status.unsealed_epochs), (0, 0));
        assert_eq!(DiskHistory::cold_keys(dir.path()).unwrap(), status.cold_keys);
    }
    let history = open(dir.path());
    assert!(content(&history) == expected(40));
    assert!((5_000..=6_000).contains(&history.status().unwrap().cold_keys));
    assert_eq!(files_matching(dir.path(), "/cold-").len(), 2 * PARTS);
    (0..1_000).for_each(|n| assert_eq!(history.find(&digest(9, n)).unwrap(), None));
}

#[test]
fn nothing_is_folded_or_packed_before_it_is_allowed() {
    let dir = dir();
    let history = open(dir.path());
    merge_all(&history);
    (0..8).for_each(|round| put(&history, round));
    assert!(history.status().unwrap().unsealed_epochs > 8);
    merge_all(&history);
    drop(history);
    // A store whose end rows had the new format would enable folding by itself.
    let history = open(dir.path());
    merge_all(&history);
    assert!(!history.may_contain(&digest(9, 1)));
    assert!(
        files_matching(dir.path(), "/cold-").is_empty()
            && files_matching(dir.path(), "/volumes-").is_empty()
    );
    assert_eq!(history.status().unwrap().backlog_keys, 0);
    history.allow_folding();
    assert!(history.status().unwrap().backlog_keys > 1_000);
}

/// Folds and packs until it is killed.
#[test]
fn child() {
    let Some(dir) = std::env::var_os(DIR) else { return };
    let history = open(Path::new(&dir));
    POINTS_LEFT.store(std::env::var(POINT).unwrap().parse().unwrap(), SeqCst);
    fold_all(&history);
}

/// Kills the folding that is due after the last of these rounds at each point in turn.
fn kill_at_every_point(rounds: Range<u8>) {
    let (due, end) = (dir(), rounds.end);
    drop(grow(due.path(), 0..rounds.start));
    let sealing = Sizes { filter_bytes: u64::MAX, volume_epochs: [1_000; 2], ..SMALL };
    let history = DiskHistory::open_with(due.path(), CLUSTER, sealing).unwrap();
    rounds.for_each(|round| put(&history, round));
    merge_all(&history);
    drop(history);
    let survives = |point: &usize| {
        let dir = dir();
        copy(due.path(), dir.path());
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "tests::cold::child"]).env(DIR, dir.path());
        let ended = child.env(POINT, point.to_string()).output().unwrap();
        assert!(ended.status.success() || ended.status.signal() == Some(9), "{ended:?}");
        // Larger generations would merge the runs of the interrupted fold with newer ones.
        let sizes = Sizes { generation_keys: 5_000, ..SMALL };
        let history = DiskHistory::open_with(dir.path(), CLUSTER, sizes).unwrap();
        look_up(&history, end).unwrap();
        put(&history, end);
        fold_all(&history);
        assert!(content(&history) == expected(end + 1), "resumed after the kill at {point}");
        assert_eq!(files_matching(dir.path(), "/cold-keys").len(), PARTS);
        DiskHistory::verify(dir.path(), CLUSTER).unwrap();
        ended.status.success()
    };
    let points = (1..).find(survives).unwrap() - 1;
    println!("{points} crash points");
    assert!(points > 2 * 6 * PARTS, "both keyspaces fold");
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn the_first_fold_survives_a_kill_at_every_step() {
    kill_at_every_point(0..6);
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_later_fold_survives_a_kill_at_every_step() {
    kill_at_every_point(5..9);
}

#[test]
fn a_damaged_truncated_swapped_or_missing_part_hides_no_payment() {
    let dir = dir();
    drop(grow(dir.path(), 0..6));
    let older = fs::read(&files_matching(dir.path(), "/cold-keys")[0]).unwrap();
    drop(grow(dir.path(), 6..10));
    for kind in ["/cold-keys", "/cold-late"] {
        let parts = files_matching(dir.path(), kind);
        let [own, neighbor] = [0, 1].map(|at| fs::read(&parts[at]).unwrap());
        let with_block = |of: &[u8]| [&of[..4096], &own[4096..]].concat();
        let others = [with_block(&older), with_block(&neighbor), older.clone(), neighbor];
        damage(dir.path(), 10, &parts[0], &others);
    }
}

#[test]
fn a_fold_stops_at_damage_and_at_a_failed_commit_and_then_resumes() {
    let dir = dir();
    let history = grow(dir.path(), 0..6);
    let part = files_matching(dir.path(), "/cold-keys").remove(2);
    flip(&part, 100);
    (6..10).for_each(|round| put(&history, round));
    while history.merge_step().unwrap_or(false) {}
    assert!(blames(&history.merge_step(), &part));
    flip(&part, 100);
    let obstacle = dir.path().join("store/generations/manifest.new");
    fs::create_dir(&obstacle).unwrap();
    history.merge_step().unwrap_err();
    look_up(&history, 10).unwrap();
    fs::remove_dir(obstacle).unwrap();
    fold_all(&history);
    assert!(!part.exists() && content(&history) == expected(10));
}

#[test]
fn puts_and_lookups_go_on_while_the_store_folds_and_packs() {
    let dir = dir();
    let (history, stored) = (&grow(dir.path(), 0..4), AtomicU8::new(4));
    std::thread::scope(|scope| {
        let puts = scope.spawn(|| {
            for round in 4..30 {
                put(history, round);
                stored.store(round + 1, SeqCst);
                history.merge_step().unwrap();
            }
        });
        let folds = scope.spawn(move || {
            while !puts.is_finished() {
                fold_all(history);
                std::thread::yield_now();
            }
        });
        while !folds.is_finished() {
            let all = expected(stored.load(SeqCst));
            for (&(shard, n), state) in all.iter().step_by(7) {
                assert!(history.may_contain(&digest(shard, n)));
                assert_eq!(history.find(&digest(shard, n)).unwrap(), Some((shard, n)));
                assert!(history.state(shard, n).unwrap().unwrap()[0] >= state[0]);
            }
            let mut wanted = all.range(..(1, 0)).map(|((_, n), _)| *n);
            let mut take = |n, _: &[u8]| wanted.next().inspect(|it| assert_eq!(n, *it)).is_some();
            history.rows(0, 0, 0, &mut take).unwrap();
            assert_eq!(wanted.next(), None);
        }
    });
    assert!(content(history) == expected(30));
}

/// Checks the lookups in a part with these digests, and returns their average number of reads.
fn reads_per_lookup(keys: &BTreeSet<u128>, stride: u64) -> f64 {
    let (dir, part) = (dir(), Part { index: 0, seed: 1, stride });
    let mut writer = RunWriter::cold(dir.path(), keys.len() as u64, part).unwrap();
    keys.iter().for_each(|key| writer.push(&entry(&key.to_be_bytes(), 1, *key as u64)).unwrap());
    let run = Run::open(dir.path(), &writer.finish(Kind::Keys, 0..1).unwrap().meta).unwrap();
    let some = keys.iter().step_by(53).flat_map(|key| [key - 1, *key, key + 1]);
    let (lookups, before) = (Vec::from_iter(some.chain([0, u128::MAX])), reads());
    for key in &lookups {
        let stored = keys.contains(key).then_some((1, *key as u64));
        assert_eq!(run.find(&key.to_be_bytes()).unwrap(), stored);
    }
    (reads() - before) / lookups.len() as f64
}

#[test]
fn a_cold_lookup_takes_about_one_read_and_few_if_digests_cluster() {
    let key = |n: u64| u128::from_be_bytes(digest(0, n));
    let uniform = (0..81_000).map(key).collect();
    for stride in [16, 256] {
        let reads = reads_per_lookup(&uniform, stride);
        assert!((0.99..1.1).contains(&reads), "{reads} at a stride of {stride}");
    }
    let clustered = (0..81_000).map(|n| key(n) >> (n % 90)).collect();
    assert!(reads_per_lookup(&clustered, 256) < 10.0);
    reads_per_lookup(&BTreeSet::new(), 16);
}
