//! With damaged or missing files, a lookup returns the right result or an error.

use std::fs;
use std::path::{Path, PathBuf};

use super::{CLUSTER, SMALL, digest, dir, mix, row, state};
use crate::{Damage, DiskHistory, History, HistoryError, Scrub};

const PAYMENTS: u64 = 1500;

/// Creates and closes a store that has tables of every kind.
pub(super) fn create_store(dir: &Path) {
    let history = DiskHistory::open_with(dir, CLUSTER, SMALL).unwrap();
    for first in (0..PAYMENTS).step_by(100) {
        let late = (first.saturating_sub(150)..first).step_by(7);
        let rows = late.chain(first..first + 100);
        history.put(3, 1, &mut rows.map(|sequence| row(3, sequence, first))).unwrap();
    }
}

fn newest(sequence: u64) -> u64 {
    let puts = (0..PAYMENTS).step_by(100);
    let changed = |first: &u64| {
        let from = first.saturating_sub(150);
        (from..*first).contains(&sequence) && (sequence - from).is_multiple_of(7)
    };
    puts.filter(changed).last().unwrap_or(sequence / 100 * 100)
}

/// Looks up every payment. Errors are acceptable, but wrong results are not.
pub(super) fn look_up_all(dir: &Path) -> Result<(), HistoryError> {
    let history = DiskHistory::open_with(dir, CLUSTER, SMALL)?;
    let mut result = Ok(());
    for sequence in 0..PAYMENTS {
        let digest = digest(3, sequence);
        assert!(history.may_contain(&digest), "{sequence} was never stored");
        match history.find(&digest) {
            Ok(found) => assert_eq!(found, Some((3, sequence))),
            Err(error) => result = Err(error),
        }
        match history.state(3, sequence) {
            Ok(found) => assert_eq!(found, Some(state(3, sequence, newest(sequence)))),
            Err(error) => result = Err(error),
        }
    }
    assert_eq!(history.extent(3).payments, PAYMENTS);
    let mut next = 0;
    let rows = history.rows(3, 0, 0, &mut |sequence, found| {
        assert_eq!((sequence, found), (next, &state(3, sequence, newest(sequence))[..]));
        next += 1;
        true
    });
    assert!(rows.is_err() || next == PAYMENTS);
    rows.and(result)
}

pub(super) fn files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        match entry.file_type().unwrap().is_dir() {
            true => files.extend(self::files(&entry.path())),
            false => files.push(entry.path()),
        }
    }
    files.sort();
    files
}

pub(super) fn copy(from: &Path, to: &Path) {
    for file in files(from).iter().filter(|file| !file.ends_with("0.jnl")) {
        let to = to.join(file.strip_prefix(from).unwrap());
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::copy(file, to).unwrap();
    }
    // The journal is 64 MiB long but has no content, so an empty file replaces it.
    fs::write(to.join("store/0.jnl"), []).unwrap();
    for keyspace in 0..5 {
        fs::create_dir_all(to.join(format!("store/keyspaces/{keyspace}/tables"))).unwrap();
    }
}

/// Runs `damage` on a copy of each file.
fn each_file(rounds: u64, damage: impl Fn(&Path, u64) -> bool) -> (u64, u64) {
    let (whole, damaged) = (dir(), dir());
    create_store(whole.path());
    look_up_all(whole.path()).unwrap();
    let (mut harmless, mut found) = (0, 0);
    for file in files(whole.path()) {
        for round in 0..rounds {
            let dir = damaged.path().join("one");
            copy(whole.path(), &dir);
            let file = dir.join(file.strip_prefix(whole.path()).unwrap());
            if damage(&file, round) {
                match look_up_all(&dir) {
                    Ok(()) => harmless += 1,
                    Err(HistoryError::Damaged(_)) => found += 1,
                    Err(error) => panic!("{}: {error}", file.display()),
                }
            }
            fs::remove_dir_all(dir).unwrap();
        }
    }
    (harmless, found)
}

#[test]
fn flipped_bits_are_found() {
    let (harmless, found) = each_file(2, |file, round| {
        let mut bytes = fs::read(file).unwrap();
        let bits = bytes.len() as u64 * 8;
        if bits == 0 {
            return false;
        }
        let bit = mix(bits ^ (round + 1) << 32) % bits;
        bytes[bit as usize / 8] ^= 1 << (bit % 8);
        fs::write(file, bytes).unwrap();
        true
    });
    println!("{harmless} harmless, {found} found");
    assert!(found > harmless);
}

#[test]
fn missing_files_are_found() {
    let (harmless, found) = each_file(1, |file, _| fs::remove_file(file).is_ok());
    println!("{harmless} harmless, {found} found");
    assert!(found > harmless);
}

#[test]
fn short_files_are_found() {
    let (harmless, found) = each_file(2, |file, round| {
        let bytes = fs::read(file).unwrap();
        fs::write(file, &bytes[..bytes.len() * round as usize / 2]).unwrap();
        !bytes.is_empty()
    });
    println!("{harmless} harmless, {found} found");
    assert!(found > harmless);
}

#[test]
fn a_scrub_finds_damage_that_no_lookup_reads() {
    let dir = dir();
    let history = DiskHistory::open(dir.path(), CLUSTER).unwrap();
    history.put(0, 1, &mut (0..50_000).map(|sequence| row(0, sequence, 0))).unwrap();
    drop(history);
    let scrubbed = || -> Result<usize, HistoryError> {
        let (history, mut scrub) =
            (DiskHistory::open(dir.path(), CLUSTER).unwrap(), Scrub::default());
        std::iter::from_fn(|| history.scrub(&mut scrub).transpose()).sum()
    };
    let bytes = scrubbed().unwrap();
    let all =
        files(dir.path()).into_iter().filter(|file| file.parent().unwrap().ends_with("tables"));
    assert_eq!(bytes as u64, all.map(|table| fs::metadata(table).unwrap().len()).sum::<u64>());
    let table = files(&dir.path().join("store/keyspaces/1/tables")).remove(0);
    let mut bytes = fs::read(&table).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(table, bytes).unwrap();
    assert!(scrubbed().unwrap_err().is_damage());
}

#[test]
fn a_missing_list_is_named() {
    let dir = dir();
    create_store(dir.path());
    let list = dir.path().join("store/keyspaces/1/current");
    fs::remove_file(&list).unwrap();
    let Err(HistoryError::Damaged(Damage::Missing(file))) = look_up_all(dir.path()) else {
        panic!()
    };
    assert_eq!(file, list);
}

#[test]
fn a_store_cannot_be_opened_twice() {
    let dir = dir();
    let _one = DiskHistory::open(dir.path(), CLUSTER).unwrap();
    assert!(matches!(DiskHistory::open(dir.path(), CLUSTER), Err(HistoryError::Locked)));
}

#[test]
fn another_clusters_store_is_rejected() {
    let dir = dir();
    create_store(dir.path());
    assert!(matches!(DiskHistory::open(dir.path(), 8), Err(HistoryError::OtherCluster(CLUSTER))));
}
