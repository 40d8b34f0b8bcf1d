//! A legacy store stays usable while it converts to generations, and survives a kill at any step.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::SeqCst};

use rustix::process::{Signal, getpid, kill_process};

use super::damage::{copy, create_store, files, look_up_all};
use super::scrub::scrubbed;
use super::{SMALL, digest, dir, merge_all, open, row};
use crate::{DiskHistory, History, Row};

const DIR: &str = "HISTORY_TEST_CONVERTS";
const POINT: &str = "HISTORY_TEST_CRASH_POINT";
/// The shard for payments added during a conversion. The released store uses the lower shards.
const NEW_SHARD: u16 = 64;
const PUT_ROWS: u64 = 20;

/// Crash points until this process is killed. Only the child sets it.
pub(super) static POINTS_LEFT: AtomicI64 = AtomicI64::new(0);

pub(crate) fn count_down() {
    if POINTS_LEFT.fetch_sub(1, SeqCst) == 1 {
        kill_process(getpid(), Signal::KILL).unwrap();
    }
}

fn open_any(dir: &Path) -> DiskHistory {
    let covered = fs::read(dir.join("store/covered")).unwrap();
    DiskHistory::open_with(dir, u64::from_le_bytes(*covered.first_chunk().unwrap()), SMALL).unwrap()
}

/// Returns a row whose state has its digest at offset 2, like the switch's rows.
pub(super) fn payment(shard: u16, sequence: u64, version: u8) -> Row {
    let digest = digest(shard, sequence);
    Row { sequence, digest, state: [&[version, 0][..], &digest].concat() }
}

/// All rows. Each must also be found by its digest and by its sequence.
pub(super) fn content(history: &DiskHistory) -> BTreeMap<(u16, u64), Vec<u8>> {
    let mut all = BTreeMap::new();
    for shard in 0..=NEW_SHARD {
        let mut take =
            |sequence, state: &[u8]| all.insert((shard, sequence), state.to_vec()).is_none();
        history.rows(shard, 0, 0, &mut take).unwrap();
    }
    for (&(shard, sequence), state) in &all {
        let digest = state[2..].first_chunk().unwrap();
        assert!(history.may_contain(digest));
        assert_eq!(history.find(digest).unwrap(), Some((shard, sequence)));
        assert_eq!(history.state(shard, sequence).unwrap().as_ref(), Some(state));
    }
    assert_eq!(
        (0..=NEW_SHARD).map(|shard| history.extent(shard).payments).sum::<u64>(),
        all.len() as u64
    );
    all
}

fn put_new(history: &DiskHistory) {
    let next = history.extent(NEW_SHARD).payments;
    history
        .put(NEW_SHARD, 1, &mut (next..next + PUT_ROWS).map(|n| payment(NEW_SHARD, n, 0)))
        .unwrap();
}

/// Converts, with a put after each step, until it is killed.
#[test]
fn child() {
    let Some(dir) = std::env::var_os(DIR) else { return };
    let history = open_any(Path::new(&dir));
    POINTS_LEFT.store(std::env::var(POINT).unwrap().parse().unwrap(), SeqCst);
    history.allow_generations();
    while history.merge_step().unwrap() {
        put_new(&history);
        println!("durable");
    }
}

/// Returns how many crash points the conversion has.
fn kill_at_every_point(legacy: &Path) -> u64 {
    let before = content(&open_any(legacy));
    // Runs a child that is killed at this crash point, and checks the store that it leaves. Returns
    // true if the child finishes instead, which means that every point has been tried.
    let survives = |point: &u64| {
        let dir = dir();
        copy(legacy, dir.path());
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "tests::conversion::child", "--nocapture"]);
        let ended = child.env(DIR, dir.path()).env(POINT, point.to_string()).output().unwrap();
        assert!(ended.status.success() || ended.status.signal() == Some(9), "{ended:?}");
        let puts = String::from_utf8_lossy(&ended.stdout).matches("durable").count() as u64 + 1;
        let mut expected = before.clone();
        expected
            .extend((0..puts * PUT_ROWS).map(|n| ((NEW_SHARD, n), payment(NEW_SHARD, n, 0).state)));

        let history = open_any(dir.path());
        put_new(&history);
        assert!(content(&history) == expected, "after the kill at {point}");
        merge_all(&history);
        drop(history);
        let history = open_any(dir.path());
        assert!(content(&history) == expected, "converted after the kill at {point}");
        assert!(!history.is_converting() && history.keys_index().view().legacy.is_none());
        // `scrubbed` counts the bytes that a scrub reads. These stores exceed 1 MiB only with the
        // legacy saved filter, so a smaller count shows that no such filter is left.
        assert!(scrubbed(&history).unwrap() < 1 << 20, "the saved filter stays after {point}");
        ended.status.success()
    };
    let points = (1..).find(survives).unwrap() - 1;
    println!("{points} crash points");
    points
}

#[test]
fn a_released_store_survives_a_kill_at_every_step() {
    let dir = dir();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/level-4.tar.gz");
    let mut tar = Command::new("tar");
    tar.args(["xzf", archive, "--strip-components=3", "data/site-1/history"]);
    assert!(tar.current_dir(dir.path()).status().unwrap().success());
    assert!(content(&open_any(dir.path())).len() > 250);
    assert!(kill_at_every_point(dir.path()) > 20);
}

/// The released store is too small to have several epochs, or a saved filter.
#[test]
#[ignore = "slow: .ci/run tests"]
fn a_store_with_a_saved_filter_survives_a_kill_at_every_step() {
    let dir = dir();
    let history = open(dir.path());
    for put in 0..4_u8 {
        let first = u64::from(put) * 80;
        history.put(0, 1, &mut (first..first + 100).map(|n| payment(0, n, put))).unwrap();
    }
    assert!(scrubbed(&history).unwrap() > 1 << 20, "no filter is saved");
    drop(history);
    assert!(kill_at_every_point(dir.path()) > 50);
}

#[test]
fn nothing_is_converted_before_it_is_allowed() {
    let dir = dir();
    create_store(dir.path());
    assert!(!open(dir.path()).merge_step().unwrap());
    assert!(!dir.path().join("store/generations").exists());
}

#[test]
fn puts_and_lookups_go_on_during_a_conversion() {
    let dir = dir();
    create_store(dir.path());
    let (history, stored) = (open(dir.path()), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let puts = scope.spawn(|| {
            for first in (0..3_000).step_by(50) {
                history
                    .put(NEW_SHARD, 1, &mut (first..first + 50).map(|n| row(NEW_SHARD, n, 0)))
                    .unwrap();
                stored.store(first + 50, SeqCst);
            }
        });
        let history = &history;
        let merges = scope.spawn(move || {
            while !puts.is_finished() {
                merge_all(history);
                std::thread::yield_now();
            }
            merge_all(history);
        });
        while !merges.is_finished() {
            let new = (0..stored.load(SeqCst)).map(|sequence| (NEW_SHARD, sequence));
            for (shard, n) in (0..1_500).map(|sequence| (3, sequence)).chain(new).step_by(17) {
                assert!(history.may_contain(&digest(shard, n)));
                assert_eq!(history.find(&digest(shard, n)).unwrap(), Some((shard, n)));
            }
        }
    });
    assert!(!history.is_converting());
    let saved = files(&dir.path().join("store/keyspaces/4"));
    let bytes: u64 = saved.iter().flat_map(fs::metadata).map(|file| file.len()).sum();
    assert!(bytes < 1 << 20, "the saved filter keeps {bytes} bytes");
    drop(history);
    look_up_all(dir.path()).unwrap();
}
